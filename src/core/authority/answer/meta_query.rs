//! Answers meta queries: classes other than IN, and meta-types.

use super::body::ResponseBody;
use super::context::QueryContext;
use super::ede;
use super::transfer::{MetaResponse, answer_transfer};
use crate::dns::wire::query::{HEADER_LEN, Query, rcode};
use crate::dns::wire::response::ResponseHeader;
use crate::dns::zone::record::{CLASS_IN, rtype};

const CLASS_CHAOS: u16 = 3;

/// Returns whether a query has a class other than IN, a meta-type (RFC 6895 §3.1) other than ANY, or type
/// OPT.
#[inline]
pub(super) fn is_meta_query(query: &Query) -> bool {
    let is_meta_type = query.qtype == rtype::OPT || (128..rtype::ANY).contains(&query.qtype);
    is_meta_type || query.qclass != CLASS_IN
}

/// Answers a query with a class other than IN, or a meta-type. `len` is the query's length in `buf`.
#[cold]
pub(super) fn answer_meta(ctx: &QueryContext<'_>, buf: &mut [u8], len: usize) -> MetaResponse {
    let QueryContext { query, .. } = *ctx;
    let body = match (query.qclass, query.qtype) {
        (CLASS_IN, rtype::AXFR | rtype::IXFR) => return answer_transfer(ctx, buf, len),
        (CLASS_IN, rtype::OPT) => ResponseBody::from_rcode(query, rcode::FORMERR),
        (CLASS_IN, _) => {
            ResponseBody::from_rcode(query, rcode::NOTIMP).with_error(&ede::UNSUPPORTED_META_TYPE)
        }
        (CLASS_CHAOS, rtype::TXT | rtype::ANY) => answer_chaos(ctx, buf),
        _ => ResponseBody::from_rcode(query, rcode::REFUSED).with_error(&ede::UNSUPPORTED_CLASS),
    };
    MetaResponse::Single(body)
}

/// Answers CHAOS TXT queries with the server's identity (RFC 4892) or the commit of its configuration.
fn answer_chaos(ctx: &QueryContext<'_>, buf: &mut [u8]) -> ResponseBody {
    let QueryContext { snapshot, query, name, .. } = *ctx;
    let name_is_any = |names: [&[u8]; 2]| names.iter().any(|wire_name| name.equals_wire(wire_name));
    let settings = &snapshot.plan.settings;
    let commit;
    let text: &[u8] = if name_is_any([b"\x07version\x04bind\0", b"\x07version\x06server\0"]) {
        settings.version.as_bytes()
    } else if name_is_any([b"\x08hostname\x04bind\0", b"\x02id\x06server\0"]) {
        &settings.nsid
    } else if name.equals_wire(b"\x06commit\x06server\0") {
        commit = snapshot.commit.as_ref().map_or_default(ToString::to_string);
        commit.as_bytes()
    } else {
        &[]
    };
    if text.is_empty() {
        return ResponseBody::from_rcode(query, rcode::REFUSED).with_error(&ede::UNSUPPORTED_CLASS);
    }

    let len = text.len().min(255);
    let offset = query.question_end;
    let rr_header = [
        0xc0,
        HEADER_LEN as u8,
        0,
        rtype::TXT as u8,
        0,
        CLASS_CHAOS as u8,
        0,
        0,
        0,
        0,
        0,
        len as u8 + 1,
        len as u8,
    ];
    buf[offset..offset + rr_header.len()].copy_from_slice(&rr_header);
    let end = offset + rr_header.len() + len;
    buf[offset + rr_header.len()..end].copy_from_slice(&text[..len]);
    ResponseBody::new_unsteered(
        end,
        ResponseHeader::new(rcode::NOERROR).with_authoritative().with_counts(1, 0, 0),
    )
}
