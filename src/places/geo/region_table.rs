//! Decodes the built-in region table, which `geoip/tools` generates from a City database.
//!
//! A text header and an empty line are followed by seven Zstandard frames. Each column has its own frame, which compresses best.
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

use super::place::{Country, Place, Point, Subdivision};
use super::places::{Places, Stretch};
use super::table_file::{leb128, next_frame, split};
use super::vicinity::{CELL_BITS_V4, CELL_BITS_V6};
use crate::base::parallel::join;

/// The prefix length of the smallest IPv4 range.
pub const UNIT_BITS_V4: u32 = CELL_BITS_V4 as u32;
/// The prefix length of the smallest IPv6 range.
pub const UNIT_BITS_V6: u32 = CELL_BITS_V6 as u32;
/// In the column of countries: the country that the column named last.
pub const SAME_COUNTRY: u8 = 253;
/// In the column of countries: the location of the range before the previous one.
pub const SAME_AS_SECOND_LAST: u8 = 254;
/// In the column of countries: the location is unknown.
pub const UNKNOWN: u8 = 255;

/// The first line of the header.
const FORMAT: &str = "steerdns region table 1";
/// The size of a region in the list.
const REGION_BYTES: usize = 10;
/// The bits of a [`Stretch::start`] within one unit, in both families.
const HOST_BITS: u32 = 8;

/// The region of every address; `None` if the table is damaged.
pub fn decode(table: &[u8]) -> Option<Places> {
    let (_, mut frames) = split(table).filter(|(header, _)| header.lines().next() == Some(FORMAT))?;
    let mut known = vec![Place::default()];
    // For each country, the index of its first region in `known`.
    let mut firsts = Vec::new();
    for bytes in next_frame(&mut frames)?.chunks(REGION_BYTES) {
        let region = region(bytes.try_into().ok()?)?;
        if known.last()?.country != region.country {
            firsts.push(u32::try_from(known.len()).ok()?);
        }
        known.push(region);
    }
    let mut columns = || Some([next_frame(&mut frames)?, next_frame(&mut frames)?, next_frame(&mut frames)?]);
    let (v4, v6, count) = (columns()?, columns()?, known.len());
    let (v4, v6) = join(|| stretches(&v4, &firsts, count), || stretches(&v6, &firsts, count));
    Some(Places { known, v4: v4?.into(), v6: v6?.into() })
}

fn region(&[ref code @ .., lat_high, lat_low, lon_high, lon_low]: &[u8; REGION_BYTES]) -> Option<Place> {
    let code = std::str::from_utf8(code).ok()?.trim_end();
    let degrees = |bytes| f64::from(i16::from_be_bytes(bytes)) / 100.0;
    Some(Place {
        country: Some(Country::parse(code.get(..2)?)?),
        subdivision: Subdivision::parse(code),
        point: Some(Point::new(degrees([lat_high, lat_low]), degrees([lon_high, lon_low]))?),
        ..Place::default()
    })
}

/// Decodes the columns of one family, whose addresses have type `A`.
fn stretches<A: TryFrom<u64>>(
    [starts, countries, regions]: &[Vec<u8>; 3],
    firsts: &[u32],
    place_count: usize,
) -> Option<Vec<Stretch<A>>> {
    let (mut starts, mut regions) = (&starts[..], regions.iter());
    let mut stretches = Vec::with_capacity(countries.len());
    let (mut unit, mut first, mut second_last, mut last) = (0, 0, 0, 0);
    for &country in countries {
        if !stretches.is_empty() {
            unit = next_start(&mut starts, unit)?;
        }
        let place = match country {
            UNKNOWN => 0,
            SAME_AS_SECOND_LAST => second_last,
            _ => {
                if country != SAME_COUNTRY {
                    first = *firsts.get(usize::from(country))?;
                }
                first + u32::from(*regions.next()?)
            }
        };
        if place as usize >= place_count {
            return None;
        }
        stretches.push(Stretch { start: A::try_from(unit << HOST_BITS).ok()?, place });
        (second_last, last) = (last, place);
    }
    (!stretches.is_empty() && starts.is_empty() && regions.len() == 0).then_some(stretches)
}

/// Reads the start of the range after the one that starts at `previous`, in units.
fn next_start(starts: &mut &[u8], previous: u64) -> Option<u64> {
    let &[byte, ref rest @ ..] = *starts else { return None };
    let (zeros, mut skipped) = (byte >> 2, u128::from(byte & 3));
    *starts = rest;
    if skipped == 3 {
        skipped += u128::from(leb128(starts)?);
    }
    let multiple = (u128::from((previous >> zeros) + 1) | 1) + 2 * skipped;
    (multiple < 1 << UNIT_BITS_V6 >> zeros).then_some((multiple as u64) << zeros)
}
