//! Where the clients of the world are, by cells of the grid and by countries.

use std::collections::HashMap;
use std::net::IpAddr;

use super::ground::Share;
use crate::places::cluster::IpFamily;
use crate::places::geo::grid::WorldGridCell;
use crate::places::geo::location::{Country, GeoLocation};
use crate::places::geo::location_table::LocationTable;
use crate::places::geo::prefix_map::PrefixMap;
use crate::steering::address_weights::{
    count_clients, for_each_list_range, last_key_in_prefix, located_ranges, location_starts,
};
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;

/// The longest networks that are told apart, in bits: IPv4 client subnets have at most 24, and IPv6 clients are counted by /48.
const BITS: [u8; 2] = [24, 48];

/// A part of the world whose clients are counted together: one cell within one country.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Spot {
    /// The country; `None` if unknown.
    pub country: Option<Country>,
    /// The cell; `None` if unknown or beyond the grid.
    pub cell: Option<WorldGridCell>,
}

impl Spot {
    fn of(place: &GeoLocation) -> Spot {
        Spot { country: place.country, cell: place.point.and_then(WorldGridCell::from_point) }
    }
}

/// The country and grid cell of each address. The [census](crate::steering::address_weights) decides which
/// addresses count as clients.
#[derive(Clone, Debug)]
pub struct Whereabouts {
    /// All distinct spots.
    spots: Vec<Spot>,
    /// For each family, a map from addresses to 0 for no client, else the index in `spots` plus one.
    of: [PrefixMap; 2],
}

/// Clients of one spot who share a ranked list.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Residents {
    /// The spot, as an index into [`Whereabouts::spots`].
    pub spot: u32,
    /// The ranked list, as an index into [`PolicyMap::lists`].
    pub list: u32,
    /// The residents' share of all clients, 0..=1: the mean of both families' shares.
    pub share: f64,
}

impl Whereabouts {
    /// Computes the spots of all placed addresses.
    pub fn new(places: &LocationTable) -> Whereabouts {
        let (mut spots, mut known) = (Vec::new(), HashMap::new());
        let mut number = |place: &GeoLocation| -> u32 {
            let spot = Spot::of(place);
            *known.entry(spot).or_insert_with(|| {
                spots.push(spot);
                spots.len() as u32
            })
        };
        let numbers: Vec<u32> = places.locations.iter().map(&mut number).collect();
        let of = IpFamily::ALL.map(|family| {
            let numbers =
                location_starts(family, places).map(|(start, place)| (start, numbers[place as usize]));
            numbered(numbers, &located_ranges(family, places), BITS[family as usize])
        });
        Whereabouts { spots, of }
    }

    /// All spots.
    pub fn spots(&self) -> &[Spot] {
        &self.spots
    }

    /// The spot of an address, as an index into [`spots`](Whereabouts::spots); `None` where it is not a client's.
    pub fn spot(&self, address: IpAddr) -> Option<u32> {
        let (number, _) = match address {
            IpAddr::V4(v4) => self.of[0].get_v4(v4.into()),
            IpAddr::V6(v6) => self.of[1].get_v6((u128::from(v6) >> 64) as u64),
        };
        number.checked_sub(1)
    }

    /// The clients by spot and by ranked list of a map.
    pub fn residents(&self, mapped: &PolicyMap) -> Vec<Residents> {
        let mut all: HashMap<(u32, u32), Share> = HashMap::new();
        let mut totals = Share::default();
        for family in IpFamily::ALL {
            let tiles = self.of[family as usize].prefixes();
            for tile in tiles.filter(|tile| tile.value > 0) {
                let range = (tile.key, last_key_in_prefix(tile.key, tile.prefix_len));
                for_each_list_range(mapped, family, &[range], |list, first, last| {
                    let count = count_clients(family, first, last);
                    for (parts, list) in mapped.bucket_lists(list) {
                        *all.entry((tile.value - 1, list)).or_default().of(family) +=
                            count * bucket_fraction(&parts);
                    }
                    *totals.of(family) += count;
                });
            }
        }
        let known = [totals.v4 > 0.0, totals.v6 > 0.0];
        let part = |of: f64, all: f64| if all > 0.0 { of / all } else { 0.0 };
        let residents = all.into_iter().map(|((spot, list), share)| {
            let share = Share { v4: part(share.v4, totals.v4), v6: part(share.v6, totals.v6) };
            Residents { spot, list, share: share.of_all(known) }
        });
        let mut residents: Vec<Residents> = residents.collect();
        residents.sort_by_key(|of| (of.spot, of.list));
        residents
    }
}

/// Builds a map from numbers by first key, which count only within `ranges`; elsewhere the value is 0. Rounds starts down to
/// networks of `bits` bits; of two starts in one network, the later one wins.
fn numbered(numbers: impl Iterator<Item = (u64, u32)>, ranges: &[(u64, u64)], bits: u8) -> PrefixMap {
    let mut runs: Vec<(u64, u32)> = vec![(0, 0)];
    let mut put = |start: u64, number: u32| {
        let start = start >> (64 - bits) << (64 - bits);
        match runs.last_mut() {
            Some((last, before)) if *last == start => *before = number,
            Some((_, before)) if *before == number => {}
            _ => runs.push((start, number)),
        }
    };
    let mut ranges = ranges.iter().copied().peekable();
    let mut numbers = numbers.peekable();
    while let Some((start, number)) = numbers.next() {
        let last = numbers.peek().map_or(u64::MAX, |next| next.0 - 1);
        while let Some(&(first, end)) = ranges.peek().filter(|range| range.0 <= last) {
            put(first.max(start), number);
            if end > last {
                break; // it goes on in the next one
            }
            if let Some(behind) = end.checked_add(1) {
                put(behind, 0);
            }
            ranges.next();
        }
    }
    PrefixMap::new(runs, bits)
}
