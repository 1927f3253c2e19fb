//! Decodes the built-in country table, which `geoip/tools` generates.
//!
//! ```text
//! steerdns country table 1            text header: format, source, date and license
//! source: ...
//!                                     an empty line, then one Zstandard frame (RFC 8878):
//! n (1 byte), n country codes         the locations; location 0 is unknown
//! IPv4, then IPv6 (upper 64 bits):
//!   count (4 bytes, big-endian)       number of ranges
//!   count lengths                     LEB128; the last one, which ends the family, is 0
//!   count location IDs (1 byte each)
//! ```

use std::ops::RangeInclusive;

use super::location::{Country, GeoLocation, Precision};
use super::location_table::{LocationRange, LocationTable};
use super::table_file::{AddressWindows, RangeCollector, read_leb128};

/// Decodes the ranges that overlap the windows from the table's decompressed frame. Returns `None` if it is
/// corrupt.
pub(super) fn decode_frames(
    frames: &[Vec<u8>],
    [window_v4, window_v6]: AddressWindows,
) -> Option<LocationTable> {
    let [decompressed] = frames else { return None };
    let (codes, rest) =
        decompressed.split_first().and_then(|(&n, rest)| rest.split_at_checked(usize::from(n) * 2))?;
    let mut locations = vec![GeoLocation::default()];
    for code in codes.as_chunks::<2>().0 {
        let country = Country::parse(std::str::from_utf8(code).ok()?);
        locations.push(GeoLocation {
            country,
            precision: Precision::RegisteredCountry,
            ..GeoLocation::default()
        });
    }
    let (v4, rest) = decode_ranges(rest, locations.len(), window_v4)?;
    let (v6, rest) = decode_ranges(rest, locations.len(), window_v6)?;
    rest.is_empty().then(|| LocationTable { locations, v4: v4.into(), v6: v6.into() })
}

/// Returns one family's ranges and the remaining bytes, or `None` if the data is corrupt, such as an ID not
/// below `location_count`.
fn decode_ranges<A: TryFrom<u64>>(
    bytes: &[u8],
    location_count: usize,
    window: RangeInclusive<u64>,
) -> Option<(Vec<LocationRange<A>>, &[u8])> {
    let (count, mut lengths) = bytes.split_first_chunk()?;
    let count = u32::from_be_bytes(*count) as usize;
    let mut rest = lengths;
    for _ in 0..count {
        read_leb128(&mut rest)?;
    }
    let (ids, rest) = rest.split_at_checked(count)?;
    let mut ranges = RangeCollector::new(window);
    let mut start = 0;
    for &id in ids {
        if usize::from(id) >= location_count {
            return None;
        }
        if !ranges.push(start, id.into())? {
            break;
        }
        start = start.checked_add(read_leb128(&mut lengths)?)?;
    }
    Some((ranges.finish()?, rest))
}
