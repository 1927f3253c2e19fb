//! Answers `_why.<service>` TXT queries with the explanation that the slow path produced.

use super::body::{RECORD_HEADER_LEN, RecordHeader, ResponseBody};
use super::context::QueryContext;
use super::exchange::WhyExplanation;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::precompiled::OwnerPointer;
use crate::dns::zone::record::rtype;

/// Maximum length of a TXT string, in bytes.
const TXT_STRING_MAX: usize = 255;

/// Writes one TXT record per line. Omits trailing lines that do not fit, and sets TC in that case. The TTL is
/// 0 because the explanation is only valid now.
#[cold]
pub(super) fn answer_why(
    ctx: &QueryContext<'_>,
    buf: &mut [u8],
    explanation: &WhyExplanation,
) -> ResponseBody {
    let mut offset = ctx.query.question_end;
    let mut line_count = 0;
    for line in &explanation.lines {
        let text = &line.as_bytes()[..line.len().min(TXT_STRING_MAX)];
        let end = offset + RECORD_HEADER_LEN + 1 + text.len();
        if end > ctx.size_limit.records_end {
            break;
        }
        let owner = OwnerPointer::QUESTION.bytes;
        let rdata_len = text.len() as u16 + 1;
        let rr_header = RecordHeader { owner, rtype: rtype::TXT, ttl_secs: 0, rdata_len }.to_bytes();
        buf[offset..offset + RECORD_HEADER_LEN].copy_from_slice(&rr_header);
        buf[offset + RECORD_HEADER_LEN] = text.len() as u8;
        buf[offset + RECORD_HEADER_LEN + 1..end].copy_from_slice(text);
        offset = end;
        line_count += 1;
    }
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_counts(line_count, 0, 0);
    let header =
        if usize::from(line_count) < explanation.lines.len() { header.with_truncated() } else { header };
    ResponseBody { scope_len: explanation.scope_len, ..ResponseBody::new_unsteered(offset, header) }
}
