//! Parses and validates type bitmaps, which encode a set of record types in windows (RFC 4034 §4.1.2).

use std::collections::BTreeMap;

use crate::zonefile::lexer::ZoneSyntaxError;
use crate::zonefile::rdata::fields::RdataCursor;
use crate::zonefile::rdata::types::parse_rtype;

/// Parses type mnemonics up to the end of the record, and appends their bitmap to `out`.
pub(super) fn parse_type_bitmap(
    fields: &mut RdataCursor<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ZoneSyntaxError> {
    let mut windows: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    while fields.peek().is_some() {
        let type_name = fields.require_text("type")?;
        let [window, bit] = parse_rtype(type_name)
            .ok_or_else(|| fields.error_at_last_token("unknown record type `%`"))?
            .to_be_bytes();
        let bits = windows.entry(window).or_default();
        let byte_index = usize::from(bit / 8);
        if bits.len() <= byte_index {
            bits.resize(byte_index + 1, 0);
        }
        bits[byte_index] |= 0x80 >> (bit % 8);
    }
    for (window, bits) in windows {
        out.push(window);
        out.push(u8::try_from(bits.len()).expect("a type bitmap window should be at most 32 bytes long"));
        out.extend(bits);
    }
    Ok(())
}

/// Returns whether `wire` is a valid type bitmap: windows in increasing order, each with 1 to 32 bytes.
pub(super) fn is_valid_type_bitmap(mut wire: &[u8]) -> bool {
    let mut previous_window = None;
    while !wire.is_empty() {
        let [window, len, rest @ ..] = wire else { return false };
        let len = usize::from(*len);
        if previous_window >= Some(*window) || !(1..=32).contains(&len) || rest.len() < len {
            return false;
        }
        previous_window = Some(*window);
        wire = &rest[len..];
    }
    true
}
