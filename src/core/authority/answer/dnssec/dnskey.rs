//! Answers queries for the keys of a signed zone (DNSKEY, CDS, CDNSKEY), and for its NSEC3PARAM.

use crate::authority::answer::body::{
    AnswerCursor, RECORD_HEADER_LEN, RecordHeader, RecordWriter, ResponseBody,
};
use crate::authority::answer::context::QueryContext;
use crate::authority::answer::ede;
use crate::authority::answer::outage::answer_nodata;
use crate::dns::dnssec::signer::DNSKEY_TTL_SECS;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;

/// Writes the zone's DNSKEY, CDS, CDNSKEY or NSEC3PARAM RRset at `cursor`. If it does not fit, returns no
/// records and sets TC.
#[cold]
pub(in crate::authority::answer) fn answer_dnskey(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    zone: u32,
    cursor: AnswerCursor,
) -> ResponseBody {
    let QueryContext { snapshot, query, size_limit, .. } = *ctx;
    let Some(signer) = snapshot.signing.signer(zone) else {
        return ResponseBody {
            zone,
            ..ResponseBody::from_rcode(query, rcode::SERVFAIL).with_error(&ede::NO_KEYS)
        };
    };
    let rdatas = signer.apex_rdatas(query.qtype);
    if rdatas.is_empty() {
        let out = RecordWriter { buf, offset: cursor.offset, limit: size_limit.records_end };
        return answer_nodata(snapshot, query, out, cursor, zone);
    }

    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let mut offset = cursor.offset;
    let mut answers = cursor.answer_count;
    for rdata in rdatas {
        let end = offset + RECORD_HEADER_LEN + rdata.len();
        if end > size_limit.records_end {
            return ResponseBody {
                zone,
                ..ResponseBody::new_unsteered(query.question_end, header.with_truncated())
            };
        }
        let rdata_len = rdata.len() as u16;
        let rr_header =
            RecordHeader { owner: cursor.owner, rtype: query.qtype, ttl_secs: DNSKEY_TTL_SECS, rdata_len }
                .to_bytes();
        buf[offset..offset + RECORD_HEADER_LEN].copy_from_slice(&rr_header);
        buf[offset + RECORD_HEADER_LEN..end].copy_from_slice(&rdata);
        offset = end;
        answers += 1;
    }
    ResponseBody { zone, ..ResponseBody::new_unsteered(offset, header.with_counts(answers, 0, 0)) }
}
