//! Parses and validates APL records, which list address prefixes (RFC 3123).

use std::net::IpAddr;

use crate::zonefile::lexer::{ZoneSyntaxError, parse_decimal};
use crate::zonefile::rdata::fields::RdataCursor;

/// Parses `[!]family:address/length` items up to the end of the record (RFC 3123 §5), and appends them to
/// `out`.
pub(super) fn parse_apl(fields: &mut RdataCursor<'_>, out: &mut Vec<u8>) -> Result<(), ZoneSyntaxError> {
    while fields.peek().is_some() {
        let text = fields.require_text("prefix")?;
        let item = encode_item(text).ok_or_else(|| {
            fields
                .error_at_last_token("invalid address prefix `%`")
                .with_hint("use the form `1:192.0.2.0/24` or `!2:2001:db8::/32`")
        })?;
        out.extend(item);
        fields.check_rdata_len(out)?;
    }
    Ok(())
}

fn encode_item(text: &str) -> Option<Vec<u8>> {
    let (negated, text) = match text.strip_prefix('!') {
        Some(text) => (0x80, text),
        None => (0, text),
    };
    let (family, prefix) = text.split_once(':')?;
    let (address, bits) = prefix.split_once('/')?;
    let (family, bytes, bits_max) = match (family, address.parse().ok()?) {
        ("1", IpAddr::V4(address)) => (1u16, address.octets().to_vec(), 32),
        ("2", IpAddr::V6(address)) => (2u16, address.octets().to_vec(), 128),
        _ => return None,
    };
    let bits = u8::try_from(parse_decimal(bits)?).ok().filter(|&bits| bits <= bits_max)?;
    // Trailing zero bytes are omitted (RFC 3123 §4).
    let len = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let mut wire = family.to_be_bytes().to_vec();
    wire.push(bits);
    wire.push(negated | u8::try_from(len).ok()?);
    wire.extend(&bytes[..len]);
    Some(wire)
}

/// Validates APL RDATA (RFC 3123).
pub(super) fn is_valid_apl(mut wire: &[u8]) -> bool {
    while !wire.is_empty() {
        let [_, _, _, len, rest @ ..] = wire else { return false };
        let len = usize::from(len & 0x7f);
        if rest.len() < len || rest[..len].last() == Some(&0) {
            return false;
        }
        wire = &rest[len..];
    }
    true
}
