//! The file format shared by both built-in tables: a text header, Zstandard frames (RFC 8878) and LEB128
//! integers.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;

/// Limit on the decompressed size of a frame. Real frames are smaller: a million ranges of a few bytes each.
const FRAME_BYTES_MAX: u64 = 16 << 20;

/// Splits a built-in GeoIP table at the first empty line into its text header and its Zstandard frames.
pub(super) fn split_header(table: &[u8]) -> Option<(&str, &[u8])> {
    let end = table.windows(2).position(|pair| pair == b"\n\n")?;
    Some((std::str::from_utf8(&table[..end]).ok()?, &table[end + 2..]))
}

/// Decompresses the first Zstandard frame in `frames`, and advances past it.
pub(super) fn decompress_next_frame(frames: &mut &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    StreamingDecoder::new(frames).ok()?.take(FRAME_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Reads a LEB128 integer (7 bits per byte, least significant first) and advances past it.
pub(super) fn read_leb128(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}
