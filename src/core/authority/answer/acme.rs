//! Answers TXT queries for ACME challenge names.

use super::body::{AnswerCursor, RECORD_HEADER_LEN, RecordHeader, ResponseBody};
use super::context::QueryContext;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::acme_challenge::{CHALLENGE_TTL_SECS, ChallengeName, PLACEHOLDER_RDATA};
use crate::dns::zone::record::rtype;

/// Writes the TXT records of an ACME challenge name at `cursor`. If they do not fit, returns no records and
/// sets TC.
#[cold]
pub(super) fn answer_acme_challenge(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    challenge: &ChallengeName,
    cursor: AnswerCursor,
) -> ResponseBody {
    let tokens = ctx.snapshot.acme_challenges.tokens_for(&challenge.owner);
    let placeholder = tokens.is_empty().then_some(PLACEHOLDER_RDATA);
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative();
    let mut offset = cursor.offset;
    let mut answers = cursor.answer_count;
    for rdata in tokens.iter().map(|token| &*token.rdata).chain(placeholder) {
        let end = offset + RECORD_HEADER_LEN + rdata.len();
        if end > ctx.size_limit.records_end {
            return ResponseBody::new_unsteered(ctx.query.question_end, header.with_truncated());
        }
        let rdata_len = rdata.len() as u16;
        let rr_header =
            RecordHeader { owner: cursor.owner, rtype: rtype::TXT, ttl_secs: CHALLENGE_TTL_SECS, rdata_len }
                .to_bytes();
        buf[offset..offset + RECORD_HEADER_LEN].copy_from_slice(&rr_header);
        buf[offset + RECORD_HEADER_LEN..end].copy_from_slice(rdata);
        offset = end;
        answers += 1;
    }
    ResponseBody::new_unsteered(offset, header.with_counts(answers, 0, 0))
}
