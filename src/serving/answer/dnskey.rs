//! Answers queries for the keys of a signed zone (DNSKEY, CDS, CDNSKEY), and for its NSEC3PARAM.

use super::asking::Asking;
use super::body::{Body, FIXED, Fixed, Head};
use super::trouble;
use crate::dns::dnssec::signer::DNSKEY_TTL_SECS;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;

/// Writes the records behind the head of the answer: all, or none and TC.
#[cold]
pub(super) fn dnskey(asking: &Asking<'_>, buf: &mut [u8], zone: u32, head: Head) -> Body {
    let Asking { snapshot, query, room, .. } = *asking;
    let Some(signer) = snapshot.signing.signer(zone) else {
        return Body { zone, ..Body::bare(query, rcode::SERVFAIL).because(&trouble::NO_KEYS) };
    };
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let (mut at, mut answers) = (head.at, head.answers);
    for rdata in signer.apex_rdatas(query.qtype) {
        let end = at + FIXED + rdata.len();
        if end > room.records {
            return Body { zone, ..Body::unsteered(query.question_end, header.with_truncated()) };
        }
        let rdata_len = rdata.len() as u16;
        let fixed =
            Fixed { owner: head.owner, rtype: query.qtype, ttl_s: DNSKEY_TTL_SECS, rdata_len }.octets();
        buf[at..at + FIXED].copy_from_slice(&fixed);
        buf[at + FIXED..end].copy_from_slice(&rdata);
        (at, answers) = (end, answers + 1);
    }
    Body { zone, ..Body::unsteered(at, header.with_counts(answers, 0, 0)) }
}
