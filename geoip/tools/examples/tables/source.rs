//! Reads the GeoIP databases from which the tables are generated.

use std::collections::HashMap;
use std::path::PathBuf;

use anyhow::Context;
use steerdns_core::topology::geo::database::GeoDatabase;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::geofeed::{Geofeed, GeofeedEntry};
use steerdns_core::topology::geo::location::Prefix;
use steerdns_core::topology::geo::location_table::{LocationRange, LocationTable};
use steerdns_core::topology::geo::region_table::{UNIT_BITS_V4, UNIT_BITS_V6};

/// Special-purpose blocks (RFC 6890), which sources may assign to countries although they have no clients.
const NEVER_ROUTED: [&str; 21] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "224.0.0.0/3",
    "::/16",
    "64:ff9b::/32",
    "100::/64",
    "2001::/32",
    "2001:db8::/32",
    "2002::/16",
    "fc00::/6",
];

/// A location with more unallocated IPv6 space than a /22 (in /56s) is a placeholder rather than a recent
/// allocation.
const PLACEHOLDER_LEN_MIN: u64 = 1 << (56 - 22);
/// Unallocated ranges smaller than a /32 keep their location: they add few clients, and would take many
/// bytes.
const UNALLOCATED_LEN_MIN: u64 = 1 << (56 - 32);

/// The merged content of one or more databases.
pub struct SourceData {
    /// The location of every address; special-purpose blocks have none.
    pub locations: LocationTable,
    /// The build time of the oldest database, as Unix time in seconds.
    pub build_epoch: u64,
    /// The total size of the database files.
    pub total_bytes: usize,
}

/// Consecutive /24s (IPv6: /56s) with one location.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LocatedRange {
    /// The number of the first /24 or /56.
    pub start: u64,
    /// The number of /24s or /56s.
    pub len: u64,
    /// An index into [`LocationTable::locations`].
    pub location: u32,
}

impl LocatedRange {
    /// Returns the number of the first /24 or /56 after the range.
    fn end(&self) -> u64 {
        self.start + self.len
    }
}

impl SourceData {
    /// Reads and merges databases as steerdns does.
    pub fn read(paths: &[PathBuf]) -> anyhow::Result<SourceData> {
        let read = |path: &PathBuf| {
            let bytes = std::fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?;
            Ok(GeoDatabase::parse(&path.to_string_lossy(), bytes)?)
        };
        let databases = paths.iter().map(read).collect::<anyhow::Result<Vec<_>>>()?;
        let entries = NEVER_ROUTED.map(|prefix| GeofeedEntry {
            prefix: Prefix::parse(prefix).expect("a valid prefix"),
            country: None,
            subdivision: None,
            city: None,
        });
        let unrouted = Geofeed { name: "RFC 6890".into(), entries: entries.to_vec(), skipped_lines: 0 };
        Ok(SourceData {
            locations: LocationTable::from_sources(&databases, &[unrouted]),
            build_epoch: databases.iter().map(|database| database.info().build_epoch).min().unwrap_or(0),
            total_bytes: databases.iter().map(|database| database.info().size_bytes).sum(),
        })
    }

    /// Returns the IPv4 and IPv6 ranges, at the resolution that responses use (/24 and /56).
    pub fn ranges(&self) -> [Vec<LocatedRange>; 2] {
        let registered = quantize_ranges(&BuiltinTable::Countries.load_locations().v6, 64, UNIT_BITS_V6);
        let v6 = clear_unallocated(quantize_ranges(&self.locations.v6, 64, UNIT_BITS_V6), &registered);
        [quantize_ranges(&self.locations.v4, 32, UNIT_BITS_V4), v6]
    }

    /// Returns, for each of `ranges`, whether the registries' country table has the same country at its start.
    pub fn confirm_countries(&self, ranges: &[Vec<LocatedRange>; 2]) -> [Vec<bool>; 2] {
        let registry = BuiltinTable::Countries.load_locations();
        let registered = [
            quantize_ranges(&registry.v4, 32, UNIT_BITS_V4),
            quantize_ranges(&registry.v6, 64, UNIT_BITS_V6),
        ];
        [0_usize, 1].map(|family| {
            let is_confirmed = |range: &LocatedRange| {
                let index = registered[family].partition_point(|other| other.end() <= range.start);
                let country = registry.locations[registered[family][index].location as usize].country;
                country == self.locations.locations[range.location as usize].country
            };
            ranges[family].iter().map(is_confirmed).collect()
        })
    }
}

/// Removes placeholder locations from IPv6 ranges that no registry has allocated. `registered` holds the
/// ranges of the country table.
///
/// DB-IP locates all of 2000::/3, most of it in Switzerland. steerdns counts located addresses as clients, so
/// these would dominate `diff`, drills and load balancing.
fn clear_unallocated(ranges: Vec<LocatedRange>, registered: &[LocatedRange]) -> Vec<LocatedRange> {
    let gaps = |range: LocatedRange| {
        let first = registered.partition_point(|other| other.end() <= range.start);
        let overlapping = registered[first..].iter().take_while(move |other| other.start < range.end());
        let unknown = overlapping.filter(|other| other.location == 0).map(move |gap| {
            let start = gap.start.max(range.start);
            LocatedRange { start, len: gap.end().min(range.end()) - start, location: 0 }
        });
        unknown.filter(|gap| gap.len >= UNALLOCATED_LEN_MIN)
    };
    let mut unallocated = HashMap::<u32, u64>::new();
    for range in &ranges {
        gaps(*range).for_each(|gap| *unallocated.entry(range.location).or_default() += gap.len);
    }
    unallocated.retain(|_, len| *len > PLACEHOLDER_LEN_MIN);
    let mut result = Vec::with_capacity(ranges.len());
    for range in ranges {
        let mut start = range.start;
        for gap in gaps(range).filter(|_| unallocated.contains_key(&range.location)) {
            result.extend([LocatedRange { start, len: gap.start - start, ..range }, gap]);
            start = gap.end();
        }
        result.push(LocatedRange { start, len: range.end() - start, ..range });
    }
    result.retain(|range| range.len > 0);
    result
}

/// Gives each unit (a prefix of length `unit_bits`) the location of most of its addresses, and merges
/// adjacent units with the same location.
fn quantize_ranges<A: Copy + Into<u64>>(
    address_ranges: &[LocationRange<A>],
    address_bits: u32,
    unit_bits: u32,
) -> Vec<LocatedRange> {
    let shift = address_bits - unit_bits;
    let start = |index: usize| {
        address_ranges.get(index).map_or(1 << address_bits, |next| u128::from(next.start.into()))
    };
    let mut ranges: Vec<LocatedRange> = Vec::new();
    let (mut unit, mut index, mut shares) = (0_u64, 0, Vec::<(u32, u128)>::new());
    while unit < 1 << unit_bits {
        let (first, end) = (u128::from(unit) << shift, u128::from(unit + 1) << shift);
        while start(index + 1) <= first {
            index += 1;
        }
        shares.clear();
        for part in (index..address_ranges.len()).take_while(|part| start(*part) < end) {
            let (location, size) =
                (address_ranges[part].location_id, start(part + 1).min(end) - start(part).max(first));
            match shares.iter_mut().find(|share| share.0 == location) {
                Some(share) => share.1 += size,
                None => shares.push((location, size)),
            }
        }
        let location = shares
            .iter()
            .max_by_key(|(location, size)| (*size, *location != 0))
            .map_or(0, |largest| largest.0);
        let len = ((start(index + 1) >> shift) as u64 - unit).max(1);
        match ranges.last_mut().filter(|last| last.location == location) {
            Some(last) => last.len += len,
            None => ranges.push(LocatedRange { start: unit, len, location }),
        }
        unit += len;
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unallocated_space_loses_a_placeholder_location_but_a_recent_allocation_keeps_its_own() {
        let in_slash_32s = |(start, len, location): (u64, u64, u32)| LocatedRange {
            start: start << 24,
            len: len << 24,
            location,
        };
        let registered = [(0, 1, 7), (1, 9999, 0)].map(in_slash_32s);
        let source = [(0, 2, 1), (2, 8, 2), (10, 9990, 1)].map(in_slash_32s);
        let result = clear_unallocated(source.to_vec(), &registered);
        assert_eq!(result, [(0, 1, 1), (1, 1, 0), (2, 8, 2), (10, 9990, 0)].map(in_slash_32s));
    }

    #[test]
    fn split_slash_24_gets_the_location_of_most_of_its_addresses() {
        let address_ranges = [(0_u32, 0), (0x100, 1), (0x250, 2), (0x2a0, 1), (0x310, 3)];
        let found = quantize_ranges(
            &address_ranges.map(|(start, location)| LocationRange { start, location_id: location }),
            32,
            24,
        );
        let found: Vec<_> = found.iter().map(|range| (range.start, range.len, range.location)).collect();
        assert_eq!(found, [(0, 1, 0), (1, 2, 1), (3, (1 << 24) - 3, 3)]);
    }
}
