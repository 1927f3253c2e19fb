//! A compact in-memory form of a geofeed, retained while the geofeed is active: 8 bytes per IPv4 prefix and
//! 20 per IPv6 prefix.
//!
//! It gives an explanation the few entries that affect one address, and lets a reload skip parsing an
//! unchanged file.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use hashbrown::HashMap;

use super::cities::DataCenterCity;
use super::geofeed::{Geofeed, GeofeedEntry};
use super::location::{Country, Prefix, Subdivision};
use super::subnet_locations::enclosing_subnet;

/// A [`Geofeed`] in compact form, sorted for lookups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactGeofeed {
    /// The name that identifies the geofeed in messages.
    pub name: String,
    /// Number of invalid lines that were skipped.
    pub skipped_lines: usize,
    /// The distinct locations of all entries.
    locations: Vec<EntryLocation>,
    v4: Vec<LengthBucket<Ipv4Addr>>,
    v6: Vec<LengthBucket<Ipv6Addr>>,
}

type EntryLocation = (Option<Country>, Option<Subdivision>, Option<&'static DataCenterCity>);

/// All entries with the same prefix length, sorted by address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LengthBucket<A> {
    prefix_len: u8,
    addresses: Vec<A>,
    /// The location of each entry, as an index into [`CompactGeofeed::locations`].
    location_ids: Vec<u32>,
}

impl CompactGeofeed {
    pub fn new(feed: &Geofeed) -> CompactGeofeed {
        let mut locations = Vec::new();
        let mut ids = HashMap::new();
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for GeofeedEntry { prefix, country, subdivision, city } in &feed.entries {
            let location: EntryLocation = (*country, *subdivision, *city);
            let id = *ids.entry(location).or_insert_with(|| {
                locations.push(location);
                locations.len() as u32 - 1
            });
            match prefix.address() {
                IpAddr::V4(address) => v4.push((prefix.prefix_len(), address, id)),
                IpAddr::V6(address) => v6.push((prefix.prefix_len(), address, id)),
            }
        }
        let name = feed.name.clone();
        let skipped_lines = feed.skipped_lines;
        CompactGeofeed { name, skipped_lines, locations, v4: group_by_length(v4), v6: group_by_length(v6) }
    }

    pub fn entry_count(&self) -> usize {
        let (v4, v6) = (
            self.v4.iter().map(|bucket| bucket.addresses.len()),
            self.v6.iter().map(|bucket| bucket.addresses.len()),
        );
        v4.chain(v6).sum()
    }

    /// Counts the distinct locations that have a city.
    pub fn city_count(&self) -> usize {
        self.locations.iter().filter(|(_, _, city)| city.is_some()).count()
    }

    /// Extracts the entries that affect the /24 or /56 of `address`: those that contain it and those inside
    /// it.
    pub fn extract_subnet(&self, address: IpAddr) -> Geofeed {
        let mut entries = Vec::new();
        match address {
            IpAddr::V4(_) => self
                .v4
                .iter()
                .for_each(|bucket| bucket.collect_overlapping(address, &self.locations, &mut entries)),
            IpAddr::V6(_) => self
                .v6
                .iter()
                .for_each(|bucket| bucket.collect_overlapping(address, &self.locations, &mut entries)),
        }
        self.build_geofeed(entries)
    }

    /// Expands all entries. Their original order is not preserved.
    pub fn to_geofeed(&self) -> Geofeed {
        let mut entries = Vec::new();
        self.v4.iter().for_each(|bucket| {
            bucket.expand_entries(0..bucket.addresses.len(), &self.locations, &mut entries)
        });
        self.v6.iter().for_each(|bucket| {
            bucket.expand_entries(0..bucket.addresses.len(), &self.locations, &mut entries)
        });
        self.build_geofeed(entries)
    }

    fn build_geofeed(&self, entries: Vec<GeofeedEntry>) -> Geofeed {
        Geofeed { name: self.name.clone(), entries, skipped_lines: self.skipped_lines }
    }
}

/// Groups `(prefix length, address, location ID)` entries by length, each group sorted by address.
fn group_by_length<A: Copy + Ord>(mut entries: Vec<(u8, A, u32)>) -> Vec<LengthBucket<A>> {
    entries.sort_unstable();
    let to_bucket = |chunk: &[(u8, A, u32)]| LengthBucket {
        prefix_len: chunk[0].0,
        addresses: chunk.iter().map(|entry| entry.1).collect(),
        location_ids: chunk.iter().map(|entry| entry.2).collect(),
    };
    entries.chunk_by(|a, b| a.0 == b.0).map(to_bucket).collect()
}

impl<A: Copy + Into<IpAddr>> LengthBucket<A> {
    /// Appends to `out` the entries that overlap the /24 or /56 of `address`.
    fn collect_overlapping(&self, address: IpAddr, locations: &[EntryLocation], out: &mut Vec<GeofeedEntry>) {
        let prefix = Prefix::new_masked(address, self.prefix_len.min(enclosing_subnet(address).prefix_len()));
        let start = self.addresses.partition_point(|first| (*first).into() < prefix.address());
        let count = self.addresses[start..].partition_point(|first| prefix.contains((*first).into()));
        self.expand_entries(start..start + count, locations, out);
    }

    fn expand_entries(
        &self,
        indexes: Range<usize>,
        locations: &[EntryLocation],
        out: &mut Vec<GeofeedEntry>,
    ) {
        let entries = self.addresses[indexes.clone()].iter().zip(&self.location_ids[indexes]);
        out.extend(entries.map(|(address, id)| {
            let (country, subdivision, city) = locations[*id as usize];
            GeofeedEntry {
                prefix: Prefix::new_masked((*address).into(), self.prefix_len),
                country,
                subdivision,
                city,
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use proptest::prelude::*;

    use super::*;
    use crate::topology::geo::embedded::BuiltinTable;
    use crate::topology::geo::location::GeoLocation;
    use crate::topology::geo::location_table::LocationTable;
    use crate::topology::geo::sources::lookup_in_each_source;

    /// Generates entries with unique prefixes that are close together, so that they nest and share /64s. They
    /// are in networks that the built-in table covers.
    fn arb_geofeed() -> impl Strategy<Value = Geofeed> {
        let v4 = (0..32_u32, 20..=32_u8)
            .prop_map(|(offset, prefix_len)| (IpAddr::V4((0xC100_0600 + offset).into()), prefix_len));
        let v6 = (0..4_u128, 0..4_u128, 40..=128_u8).prop_map(|(upper, lower, prefix_len)| {
            (IpAddr::V6((0x2001_067c_02e8_u128 << 80 | upper << 64 | lower << 62).into()), prefix_len)
        });
        let country = prop::option::of(prop::sample::select(vec!["MY", "BR", "US"]));
        let entry =
            (prop_oneof![v4, v6], country).prop_map(|((address, prefix_len), country)| GeofeedEntry {
                prefix: Prefix::new_masked(address, prefix_len),
                country: country.and_then(Country::parse),
                subdivision: None,
                city: None,
            });
        prop::collection::vec(entry, 0..20).prop_map(|mut entries| {
            entries.sort_by_key(|entry| entry.prefix);
            entries.dedup_by_key(|entry| entry.prefix);
            Geofeed { name: "feed.csv".into(), entries, skipped_lines: 1 }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        // The entries that overlap an address's subnet give it the same location as the whole geofeed.
        #[test]
        fn subnet_extract_gives_the_same_location_as_the_full_geofeed(feeds in prop::collection::vec(arb_geofeed(), 1..3)) {
            let compact: Vec<CompactGeofeed> = feeds.iter().map(CompactGeofeed::new).collect();
            for (feed, compact) in feeds.iter().zip(&compact) {
                let mut expanded = compact.to_geofeed();
                expanded.entries.sort_by_key(|entry| entry.prefix);
                prop_assert_eq!(&expanded, feed);
                prop_assert_eq!(compact.entry_count(), feed.entries.len());
            }
            let embedded = BuiltinTable::Countries.load_database();
            let decompressed = BuiltinTable::Countries.decompress();
            let locations = LocationTable::from_sources(slice::from_ref(&embedded), &feeds);
            for address in feeds.iter().flat_map(|feed| &feed.entries).map(|entry| entry.prefix.address()) {
                let extracts: Vec<Geofeed> = compact.iter().map(|compact| compact.extract_subnet(address)).collect();
                let database = [decompressed.read_subnet(address)];
                let location = *LocationTable::from_sources(&database, &extracts).lookup(address);
                prop_assert_eq!(location, *locations.lookup(address), "{}", address);
                let expected = lookup_in_each_source(slice::from_ref(&embedded), &feeds, address);
                prop_assert_eq!(lookup_in_each_source(&database, &extracts, address), expected, "{}", address);
            }
        }
    }

    #[test]
    fn million_entries_take_8_bytes_each_and_a_lookup_extracts_one() {
        let country = Country::parse("SG");
        let entry = |n: u32| GeofeedEntry {
            prefix: Prefix::new_masked(IpAddr::V4((n << 8).into()), 24),
            country,
            subdivision: None,
            city: None,
        };
        let feed =
            Geofeed { name: "feed.csv".into(), entries: (0..1 << 20).map(entry).collect(), skipped_lines: 0 };
        let compact = CompactGeofeed::new(&feed);
        let extract = compact.extract_subnet("0.1.2.3".parse().unwrap());
        assert_eq!(extract.entries.len(), 1);
        assert_eq!(extract.entries[0].location(), GeoLocation { country, ..extract.entries[0].location() });
        let bytes = compact
            .v4
            .iter()
            .map(|bucket| 4 * bucket.addresses.capacity() + 4 * bucket.location_ids.capacity());
        assert_eq!(bytes.sum::<usize>(), 8 << 20);
    }
}
