//! The file format shared by both built-in tables: a text header, Zstandard frames (RFC 8878) and LEB128
//! integers.

use std::io::Read;
use std::ops::RangeInclusive;

use ruzstd::decoding::StreamingDecoder;

use super::location_table::{LocationRange, push_range};

/// Limit on the decompressed size of a frame. Real frames are smaller: a million ranges of a few bytes each.
const FRAME_BYTES_MAX: u64 = 16 << 20;

/// Splits a built-in GeoIP table at the first empty line into its text header and its Zstandard frames.
pub(super) fn split_header(table: &[u8]) -> Option<(&str, &[u8])> {
    let end = table.windows(2).position(|pair| pair == b"\n\n")?;
    Some((std::str::from_utf8(&table[..end]).ok()?, &table[end + 2..]))
}

/// Decompresses all Zstandard frames of a built-in table.
pub(super) fn decompress_frames(table: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut compressed = split_header(table)?.1;
    let mut frames = Vec::new();
    while !compressed.is_empty() {
        let mut frame = Vec::new();
        StreamingDecoder::new(&mut compressed).ok()?.take(FRAME_BYTES_MAX).read_to_end(&mut frame).ok()?;
        frame.shrink_to_fit();
        frames.push(frame);
    }
    Some(frames)
}

/// The addresses to decode in IPv4 and in IPv6, in the unit of [`LocationRange::start`].
pub(super) type AddressWindows = [RangeInclusive<u64>; 2];

/// The windows that cover all addresses.
pub(super) const ALL_ADDRESSES: AddressWindows = [0..=u64::MAX, 0..=u64::MAX];

/// Collects those ranges of one family that overlap a window. All other addresses are unknown.
pub(super) struct RangeCollector<A> {
    window: RangeInclusive<u64>,
    /// The last range that starts at or before the window, until a later range is seen.
    first: Option<(u64, u32)>,
    ranges: Vec<LocationRange<A>>,
}

impl<A: TryFrom<u64>> RangeCollector<A> {
    pub(super) fn new(window: RangeInclusive<u64>) -> RangeCollector<A> {
        RangeCollector { window, first: None, ranges: Vec::new() }
    }

    /// Adds the next range, and returns whether more are needed. Returns `None` if `start` is too large.
    #[inline]
    pub(super) fn push(&mut self, start: u64, location_id: u32) -> Option<bool> {
        if start <= *self.window.start() {
            self.first = Some((start, location_id));
            return Some(true);
        }
        self.flush_first()?;
        let is_inside = start <= *self.window.end();
        push_range(&mut self.ranges, A::try_from(start).ok()?, if is_inside { location_id } else { 0 });
        Some(is_inside)
    }

    /// Returns the ranges, or `None` if there are none.
    pub(super) fn finish(mut self) -> Option<Vec<LocationRange<A>>> {
        self.flush_first()?;
        self.ranges.shrink_to_fit();
        (!self.ranges.is_empty()).then_some(self.ranges)
    }

    #[inline]
    fn flush_first(&mut self) -> Option<()> {
        if let Some((start, location_id)) = self.first.take() {
            if start > 0 {
                push_range(&mut self.ranges, A::try_from(0).ok()?, 0);
            }
            push_range(&mut self.ranges, A::try_from(start).ok()?, location_id);
        }
        Some(())
    }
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
