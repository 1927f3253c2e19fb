//! Locates, decompresses and lowercases the domain names embedded in RDATA.

use std::ops::Range;

use super::name::{decompress_name, wire_len};

/// Returns the offset of the first name in RDATA and the number of consecutive names. Covers the types listed
/// in RFC 4034 §6.2, except those removed by RFC 6840 §5.1. Senders compress names only in these types
/// (RFC 3597 §4).
fn embedded_name_layout(rtype: u16, rdata: &[u8]) -> (usize, usize) {
    match rtype {
        // NS, MD, MF, CNAME, MB, MG, MR, PTR, DNAME.
        2..=5 | 7..=9 | 12 | 39 => (0, 1),
        // SOA, MINFO, RP.
        6 | 14 | 17 => (0, 2),
        // MX, AFSDB, RT, KX.
        15 | 18 | 21 | 36 => (2, 1),
        // PX.
        26 => (2, 2),
        // SRV.
        33 => (6, 1),
        // NAPTR.
        35 => (skip_character_strings(rdata, 4, 3), 1),
        _ => (rdata.len(), 0),
    }
}

/// Returns the offset just past `count` character-strings that start at `offset`.
fn skip_character_strings(rdata: &[u8], offset: usize, count: usize) -> usize {
    (0..count)
        .fold(offset, |offset, _| offset + 1 + usize::from(rdata.get(offset).copied().unwrap_or_default()))
}

/// Returns the RDATA with its names in lowercase (RFC 4034 §6.2), the form used for signing and comparison.
pub(crate) fn canonicalize_rdata(rtype: u16, rdata: &[u8]) -> Vec<u8> {
    let (mut offset, name_count) = embedded_name_layout(rtype, rdata);
    let mut canonical = rdata.to_vec();
    for _ in 0..name_count {
        let Some(len) = canonical.get(offset..).and_then(wire_len) else { break };
        canonical[offset..offset + len].make_ascii_lowercase();
        offset += len;
    }
    canonical
}

/// Returns whether two RDATA values of the same type are equal, ignoring the case of embedded names
/// (RFC 2136 §1.1.1).
pub(crate) fn is_same_rdata(rtype: u16, a: &[u8], b: &[u8]) -> bool {
    a == b || a.eq_ignore_ascii_case(b) && canonicalize_rdata(rtype, a) == canonicalize_rdata(rtype, b)
}

/// Returns the decompressed RDATA at `span` in a message, or `None` if it contains a malformed name. Empty
/// RDATA stays empty, since it has a special meaning in an UPDATE.
pub(crate) fn decompress_rdata(message: &[u8], rtype: u16, span: Range<usize>) -> Option<Box<[u8]>> {
    let message = message.get(..span.end)?;
    let raw = message.get(span.clone())?;
    if raw.is_empty() {
        return Some(Box::default());
    }
    let (prefix_len, name_count) = embedded_name_layout(rtype, raw);
    let mut rdata = raw.get(..prefix_len)?.to_vec();
    let mut offset = span.start + prefix_len;
    for _ in 0..name_count {
        rdata.extend(decompress_name(message, &mut offset)?);
    }
    rdata.extend(message.get(offset..)?);
    Some(rdata.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decompresses_srv_target_as_sent_by_dnspython() {
        let message = b"\x07Example\0\0\x01\0\x02\0\x03\x01a\xc0\0";
        assert_eq!(*decompress_rdata(message, 33, 9..19).unwrap(), *b"\0\x01\0\x02\0\x03\x01a\x07Example\0");
        assert_eq!(decompress_rdata(message, 33, 9..18), None, "a name must end within its RDATA");
    }

    #[test]
    fn comparison_is_case_sensitive_for_txt_but_not_names() {
        assert!(is_same_rdata(5, b"\x01A\0", b"\x01a\0") && !is_same_rdata(16, b"\x01A", b"\x01a"));
    }
}
