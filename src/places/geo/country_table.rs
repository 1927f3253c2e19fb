//! Decodes the built-in country table, which `geoip/tools` generates.
//!
//! ```text
//! steerdns country table 1            lines of text: what it is, from whom, of when, under which licence
//! source: ...
//!                                     an empty line, then one Zstandard frame (RFC 8878):
//! n (1 octet), n country codes        the places; place 0 is nothing known
//! IPv4, then IPv6 by upper halves:
//!   count (4 octets, big-endian)      of stretches
//!   count lengths                     LEB128; the last one, which ends the family, is 0
//!   count places (1 octet each)
//! ```

use super::place::{Country, Place};
use super::places::{Places, Stretch, extend};
use super::table_file::{leb128, next_frame, split};

/// The country of every address; `None` if the table is damaged.
pub(super) fn decode(table: &[u8]) -> Option<Places> {
    let (_, mut frames) = split(table)?;
    let unpacked = next_frame(&mut frames)?;
    let (codes, rest) =
        unpacked.split_first().and_then(|(&n, rest)| rest.split_at_checked(usize::from(n) * 2))?;
    let mut known = vec![Place::default()];
    for code in codes.chunks_exact(2) {
        let country = Country::parse(std::str::from_utf8(code).ok()?);
        known.push(Place { country, ..Place::default() });
    }
    let (v4, rest) = stretches(rest, known.len())?;
    let (v6, rest) = stretches(rest, known.len())?;
    rest.is_empty().then(|| Places { known, v4: v4.into(), v6: v6.into() })
}

/// Reads the stretches of one family, whose addresses have type `A`; returns them and the remaining octets.
fn stretches<A: TryFrom<u64>>(octets: &[u8], places: usize) -> Option<(Vec<Stretch<A>>, &[u8])> {
    let (count, mut rest) = octets.split_first_chunk()?;
    let count = u32::from_be_bytes(*count) as usize;
    let mut starts = Vec::with_capacity(count.min(octets.len()));
    let mut next: u64 = 0;
    for _ in 0..count {
        starts.push(A::try_from(next).ok()?);
        next = next.checked_add(leb128(&mut rest)?)?;
    }
    let (ids, rest) = rest.split_at_checked(count)?;
    let mut stretches = Vec::with_capacity(count);
    for (start, &id) in starts.into_iter().zip(ids) {
        (usize::from(id) < places).then(|| extend(&mut stretches, start, id.into()))?;
    }
    (!stretches.is_empty()).then_some((stretches, rest))
}
