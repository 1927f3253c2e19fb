//! Decodes the built-in region table, which `geoip/tools` generates from a City database.
//!
//! A text header and an empty line are followed by seven Zstandard frames. Each column has its own frame,
//! which compresses best.
//!
//! ```text
//! list        10 bytes per region, sorted by country: `US-CA ` or `DE    `, then latitude and longitude
//!             in hundredths of a degree (16 bits each, big-endian)
//! IPv4, then IPv6, as ranges of units (/24s or /56s):
//!   starts    for each range but the first, a byte `zeros << 2 | skipped`: the range starts at an odd multiple of 2^zeros
//!             units, the first after the previous start except for `skipped` such multiples; if that is 3, add the LEB128
//!             number that follows
//!   countries a byte per range: the country's number in the list, SAME_COUNTRY, SAME_AS_SECOND_LAST or UNKNOWN
//!   regions   a byte per range with a country's number or SAME_COUNTRY: the region's number within the country
//! ```

use std::ops::RangeInclusive;

use super::location::{Country, GeoLocation, GeoPoint, Subdivision};
use super::location_table::{LocationRange, LocationTable};
use super::subnet_locations::{SUBNET_LEN_V4, SUBNET_LEN_V6};
use super::table_file::{
    ALL_ADDRESSES, AddressWindows, RangeCollector, decompress_frames, read_leb128, split_header,
};
use crate::base::parallel::join;

/// The prefix length of the smallest IPv4 range.
pub const UNIT_BITS_V4: u32 = SUBNET_LEN_V4 as u32;
/// The prefix length of the smallest IPv6 range.
pub const UNIT_BITS_V6: u32 = SUBNET_LEN_V6 as u32;
/// In the country column: the same country as the last one that the column named.
pub const SAME_COUNTRY: u8 = 253;
/// In the country column: the same location as the range before the previous one.
pub const SAME_AS_SECOND_LAST: u8 = 254;
/// In the country column: the location is unknown.
pub const UNKNOWN: u8 = 255;

/// The first line of the header.
const FORMAT: &str = "steerdns region table 1";
/// The size of a region in the list.
const REGION_BYTES: usize = 10;
/// The bits of a [`LocationRange::start`] within one unit, in both families.
const HOST_BITS: u32 = 8;

/// Returns `None` if the table is corrupt.
pub fn decode_table(table: &[u8]) -> Option<LocationTable> {
    split_header(table).filter(|(header, _)| header.lines().next() == Some(FORMAT))?;
    decode_frames(&decompress_frames(table)?, ALL_ADDRESSES)
}

/// Decodes the ranges that overlap the windows from the table's decompressed frames.
pub(super) fn decode_frames(
    frames: &[Vec<u8>],
    [window_v4, window_v6]: AddressWindows,
) -> Option<LocationTable> {
    let (list, columns) = frames.split_first()?;
    let ([v4, v6], []) = columns.as_chunks() else { return None };
    let mut locations = vec![GeoLocation::default()];
    // For each country, the index of its first region in `locations`.
    let mut country_offsets = Vec::new();
    for bytes in list.chunks(REGION_BYTES) {
        let region = decode_region(bytes.try_into().ok()?)?;
        if locations.last()?.country != region.country {
            country_offsets.push(u32::try_from(locations.len()).ok()?);
        }
        locations.push(region);
    }
    let count = locations.len();
    let (v4, v6) = join(
        || decode_ranges(v4, &country_offsets, count, window_v4),
        || decode_ranges(v6, &country_offsets, count, window_v6),
    );
    Some(LocationTable { locations, v4: v4?.into(), v6: v6?.into() })
}

/// Decodes one region of the built-in GeoIP table: a space-padded country or subdivision code, then latitude
/// and longitude in hundredths of a degree.
fn decode_region(
    &[ref code @ .., lat_high, lat_low, lon_high, lon_low]: &[u8; REGION_BYTES],
) -> Option<GeoLocation> {
    let code = std::str::from_utf8(code).ok()?.trim_end();
    let degrees = |bytes| f64::from(i16::from_be_bytes(bytes)) / 100.0;
    Some(GeoLocation {
        country: Some(Country::parse(code.get(..2)?)?),
        subdivision: Subdivision::parse(code),
        point: Some(GeoPoint::new(degrees([lat_high, lat_low]), degrees([lon_high, lon_low]))?),
        ..GeoLocation::default()
    })
}

/// `country_offsets` holds the location ID of each country's first region. Returns `None` if the data is
/// corrupt, such as an ID that is not below `location_count`.
fn decode_ranges<A: TryFrom<u64>>(
    [starts, countries, regions]: &[Vec<u8>; 3],
    country_offsets: &[u32],
    location_count: usize,
    window: RangeInclusive<u64>,
) -> Option<Vec<LocationRange<A>>> {
    let mut starts = &starts[..];
    let mut regions = regions.iter();
    let mut ranges = RangeCollector::new(window);
    let mut unit = 0;
    let mut country_offset = 0;
    let mut second_last = 0;
    let mut last = 0;
    for (index, &country) in countries.iter().enumerate() {
        if index > 0 {
            unit = read_next_start(&mut starts, unit)?;
        }
        let location_id = match country {
            UNKNOWN => 0,
            SAME_AS_SECOND_LAST => second_last,
            _ => {
                if country != SAME_COUNTRY {
                    country_offset = *country_offsets.get(usize::from(country))?;
                }
                country_offset + u32::from(*regions.next()?)
            }
        };
        if location_id as usize >= location_count {
            return None;
        }
        if !ranges.push(unit << HOST_BITS, location_id)? {
            return ranges.finish();
        }
        second_last = last;
        last = location_id;
    }
    let is_fully_read = starts.is_empty() && regions.len() == 0;
    if is_fully_read { ranges.finish() } else { None }
}

/// Decodes the start of the next address range from `starts`, given the start of the `previous` one, and
/// advances past it. Both count /24s in IPv4 and /56s in IPv6.
fn read_next_start(starts: &mut &[u8], previous: u64) -> Option<u64> {
    let &[byte, ref rest @ ..] = *starts else { return None };
    let zeros = byte >> 2;
    let mut skipped = u128::from(byte & 3);
    *starts = rest;
    if skipped == 3 {
        skipped += u128::from(read_leb128(starts)?);
    }
    let multiple = (u128::from((previous >> zeros) + 1) | 1) + 2 * skipped;
    (multiple < 1 << UNIT_BITS_V6 >> zeros).then_some((multiple as u64) << zeros)
}
