//! What the files of both built-in tables have in common: a text header, Zstandard frames (RFC 8878) and LEB128 numbers.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;

/// More than any frame decompresses to: a million ranges of a few bytes each.
const FRAME_BYTES_MAX: u64 = 16 << 20;

/// Splits a table into the lines of its header and the frames after the empty line.
pub(super) fn split(table: &[u8]) -> Option<(&str, &[u8])> {
    let end = table.windows(2).position(|pair| pair == b"\n\n")?;
    Some((std::str::from_utf8(&table[..end]).ok()?, &table[end + 2..]))
}

/// Decompresses the first of `frames`, and advances past it.
pub(super) fn next_frame(frames: &mut &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    StreamingDecoder::new(frames).ok()?.take(FRAME_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Reads a LEB128 number: 7 bits an octet, the lowest first.
pub(super) fn leb128(octets: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&octet, rest) = octets.split_first()?;
        *octets = rest;
        number |= u64::from(octet & 0x7f) << shift;
        if octet & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}
