//! A geofeed in little memory, where it stays as long as it is in force: 8 octets for each IPv4 prefix, 20 for each of IPv6.
//!
//! An explanation needs the few entries that decide one address, and a reload need not parse a file that has not changed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use hashbrown::HashMap;

use super::geofeed::{Entry, Geofeed};
use super::place::{Country, Prefix, Subdivision};
use super::vicinity::cell;

/// A [`Geofeed`], sorted for lookups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackedGeofeed {
    /// The name by which operators know the geofeed.
    pub name: String,
    /// How many invalid lines were skipped.
    pub left_out: usize,
    /// Each location that an entry has, once.
    locations: Vec<Location>,
    v4: Vec<OfLength<Ipv4Addr>>,
    v6: Vec<OfLength<Ipv6Addr>>,
}

type Location = (Option<Country>, Option<Subdivision>);

/// The entries whose prefixes have the same length, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct OfLength<A> {
    bits: u8,
    addresses: Vec<A>,
    /// The location of each entry, as an index into [`PackedGeofeed::locations`].
    locations: Vec<u32>,
}

impl PackedGeofeed {
    /// Packs all entries.
    pub fn new(feed: &Geofeed) -> PackedGeofeed {
        let (mut locations, mut ids) = (Vec::new(), HashMap::new());
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for Entry { prefix, country, subdivision } in &feed.entries {
            let location: Location = (*country, *subdivision);
            let id = *ids.entry(location).or_insert_with(|| {
                locations.push(location);
                locations.len() as u32 - 1
            });
            match prefix.address() {
                IpAddr::V4(address) => v4.push((prefix.bits(), address, id)),
                IpAddr::V6(address) => v6.push((prefix.bits(), address, id)),
            }
        }
        let (name, left_out) = (feed.name.clone(), feed.left_out);
        PackedGeofeed { name, left_out, locations, v4: by_length(v4), v6: by_length(v6) }
    }

    /// How many entries the geofeed has.
    pub fn entries(&self) -> usize {
        let (v4, v6) =
            (self.v4.iter().map(|of| of.addresses.len()), self.v6.iter().map(|of| of.addresses.len()));
        v4.chain(v6).sum()
    }

    /// The geofeed with only those entries that decide the places in the /24 or /56 of `address`: those around it, and all within it.
    pub fn around(&self, address: IpAddr) -> Geofeed {
        let mut entries = Vec::new();
        match address {
            IpAddr::V4(_) => self.v4.iter().for_each(|of| of.around(address, &self.locations, &mut entries)),
            IpAddr::V6(_) => self.v6.iter().for_each(|of| of.around(address, &self.locations, &mut entries)),
        }
        self.of(entries)
    }

    /// The geofeed with all entries, in another order.
    pub fn whole(&self) -> Geofeed {
        let mut entries = Vec::new();
        self.v4.iter().for_each(|of| of.unpack(0..of.addresses.len(), &self.locations, &mut entries));
        self.v6.iter().for_each(|of| of.unpack(0..of.addresses.len(), &self.locations, &mut entries));
        self.of(entries)
    }

    fn of(&self, entries: Vec<Entry>) -> Geofeed {
        Geofeed { name: self.name.clone(), entries, left_out: self.left_out }
    }
}

/// Sorts entries by length and address.
fn by_length<A: Copy + Ord>(mut entries: Vec<(u8, A, u32)>) -> Vec<OfLength<A>> {
    entries.sort_unstable();
    let of_length = |of: &[(u8, A, u32)]| OfLength {
        bits: of[0].0,
        addresses: of.iter().map(|entry| entry.1).collect(),
        locations: of.iter().map(|entry| entry.2).collect(),
    };
    entries.chunk_by(|a, b| a.0 == b.0).map(of_length).collect()
}

impl<A: Copy + Into<IpAddr>> OfLength<A> {
    fn around(&self, address: IpAddr, locations: &[Location], into: &mut Vec<Entry>) {
        let around = Prefix::around(address, self.bits.min(cell(address).bits()));
        let start = self.addresses.partition_point(|of| (*of).into() < around.address());
        let count = self.addresses[start..].partition_point(|of| around.contains((*of).into()));
        self.unpack(start..start + count, locations, into);
    }

    fn unpack(&self, which: Range<usize>, locations: &[Location], into: &mut Vec<Entry>) {
        let entries = self.addresses[which.clone()].iter().zip(&self.locations[which]);
        into.extend(entries.map(|(address, id)| {
            let (country, subdivision) = locations[*id as usize];
            Entry { prefix: Prefix::around((*address).into(), self.bits), country, subdivision }
        }));
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use proptest::prelude::*;

    use super::*;
    use crate::places::geo::embedded::BuiltinTable;
    use crate::places::geo::place::Place;
    use crate::places::geo::places::Places;
    use crate::places::geo::sources::sources;

    /// Entries near one another, in networks that the embedded table knows, so that they nest and share /64s; no prefix twice.
    fn some_feed() -> impl Strategy<Value = Geofeed> {
        let v4 = (0..32_u32, 20..=32_u8).prop_map(|(at, bits)| (IpAddr::V4((0xC100_0600 + at).into()), bits));
        let v6 = (0..4_u128, 0..4_u128, 40..=128_u8).prop_map(|(upper, lower, bits)| {
            (IpAddr::V6((0x2001_067c_02e8_u128 << 80 | upper << 64 | lower << 62).into()), bits)
        });
        let country = prop::option::of(prop::sample::select(vec!["MY", "BR", "US"]));
        let entry = (prop_oneof![v4, v6], country).prop_map(|((address, bits), country)| Entry {
            prefix: Prefix::around(address, bits),
            country: country.and_then(Country::parse),
            subdivision: None,
        });
        prop::collection::vec(entry, 0..20).prop_map(|mut entries| {
            entries.sort_by_key(|entry| entry.prefix);
            entries.dedup_by_key(|entry| entry.prefix);
            Geofeed { name: "feed.csv".into(), entries, left_out: 1 }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        // The entries around an address give it the same place as all entries do.
        #[test]
        fn an_address_needs_only_what_is_around_it(feeds in prop::collection::vec(some_feed(), 1..3)) {
            let packed: Vec<PackedGeofeed> = feeds.iter().map(PackedGeofeed::new).collect();
            for (feed, packed) in feeds.iter().zip(&packed) {
                let mut whole = packed.whole();
                whole.entries.sort_by_key(|entry| entry.prefix);
                prop_assert_eq!(&whole, feed);
                prop_assert_eq!(packed.entries(), feed.entries.len());
            }
            let embedded = BuiltinTable::Countries.database();
            let places = Places::new(slice::from_ref(&embedded), &feeds);
            for address in feeds.iter().flat_map(|feed| &feed.entries).map(|entry| entry.prefix.address()) {
                let around: Vec<Geofeed> = packed.iter().map(|packed| packed.around(address)).collect();
                let database = [embedded.clone().only(address)];
                let place = *Places::new(&database, &around).at(address);
                prop_assert_eq!(place, *places.at(address), "{}", address);
                let known = sources(slice::from_ref(&embedded), &feeds, address);
                prop_assert_eq!(sources(&database, &around, address), known, "{}", address);
            }
        }
    }

    #[test]
    fn of_a_million_entries_an_address_needs_one_and_each_takes_8_octets() {
        let country = Country::parse("SG");
        let entry = |n: u32| Entry {
            prefix: Prefix::around(IpAddr::V4((n << 8).into()), 24),
            country,
            subdivision: None,
        };
        let feed =
            Geofeed { name: "feed.csv".into(), entries: (0..1 << 20).map(entry).collect(), left_out: 0 };
        let packed = PackedGeofeed::new(&feed);
        let around = packed.around("0.1.2.3".parse().unwrap());
        assert_eq!(around.entries.len(), 1);
        assert_eq!(around.entries[0].place(), Place { country, ..around.entries[0].place() });
        let octets = packed.v4.iter().map(|of| 4 * of.addresses.capacity() + 4 * of.locations.capacity());
        assert_eq!(octets.sum::<usize>(), 8 << 20);
    }
}
