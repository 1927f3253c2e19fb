//! Answers `_why.<service>` TXT queries with the explanation that the cold lane has made.

use super::asking::Asking;
use super::body::{Body, FIXED, Fixed};
use super::worker::Why;
use crate::dns::wire::query::rcode;
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::precompiled::OwnerPointer;
use crate::dns::zone::record::rtype;

/// The longest TXT string.
const STRING_MAX: usize = 255;

/// Writes an explanation, with a record for each line.
///
/// Leaves out lines at the end that do not fit, and sets TC. The TTL is 0, since the explanation is only valid now.
#[cold]
pub(super) fn explained(asking: &Asking<'_>, buf: &mut [u8], why: &Why) -> Body {
    let (mut at, mut laid) = (asking.query.question_end, 0);
    for line in &why.lines {
        let text = &line.as_bytes()[..line.len().min(STRING_MAX)];
        let end = at + FIXED + 1 + text.len();
        if end > asking.room.records {
            break;
        }
        let (owner, rdata_len) = (OwnerPointer::QUESTION.bytes, text.len() as u16 + 1);
        let fixed = Fixed { owner, rtype: rtype::TXT, ttl_s: 0, rdata_len }.octets();
        buf[at..at + FIXED].copy_from_slice(&fixed);
        buf[at + FIXED] = text.len() as u8;
        buf[at + FIXED + 1..end].copy_from_slice(text);
        (at, laid) = (end, laid + 1);
    }
    let header = ResponseHeader::new(rcode::NOERROR).with_authoritative().with_counts(laid, 0, 0);
    let header = if usize::from(laid) < why.lines.len() { header.with_truncated() } else { header };
    Body { scope: why.scope, ..Body::unsteered(at, header) }
}
