//! The share of clients that each ranked list and slot of a map has.

use crate::places::cluster::IpFamily;
use crate::places::geo::location_table::LocationTable;
use crate::steering::address_weights::{
    count_clients, for_each_list_range, last_key_in_prefix, located_ranges,
};
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::steering::slots::{RESOLVER_PREFIX_LEN_V4, RESOLVER_PREFIX_LEN_V6, SLOTS, slot_v4, slot_v6};

/// A tile with at least this many networks counts as spread evenly over the slots, which the law of large numbers makes nearly
/// true.
const NETWORKS_MAX: u64 = 1 << 12;

/// A share of the clients of each family: 0..=1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Share {
    /// The share of IPv4 clients, counted by address.
    pub v4: f64,
    /// The share of IPv6 clients, counted by /48.
    pub v6: f64,
}

impl Share {
    /// The share of all clients. Each family counts for a half; one without known clients does not count.
    pub fn of_all(self, known: [bool; 2]) -> f64 {
        match known {
            [true, true] => (self.v4 + self.v6) / 2.0,
            [_, false] => self.v4,
            [false, true] => self.v6,
        }
    }

    /// Adds another share.
    pub fn add(&mut self, other: Share) {
        self.v4 += other.v4;
        self.v6 += other.v6;
    }
}

/// How the clients of one map are spread over its ranked lists and slots.
///
/// The [census](crate::steering::address_weights) decides which addresses count as clients.
#[derive(Clone, Debug, PartialEq)]
pub struct Ground {
    /// Shares by list and slot; they add up to 1 in each family.
    pub lists: Vec<[Share; SLOTS as usize]>,
    /// Whether any IPv4 clients are known, and any IPv6 clients.
    pub known: [bool; 2],
}

/// Which address of a client determines its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KnownBy {
    /// The client subnet, as long as the scope of its tile.
    Subnets,
    /// The address of the client's resolver.
    Resolvers,
}

impl Ground {
    /// Measures the ground of a map.
    pub fn new(mapped: &PolicyMap, by: KnownBy, places: &LocationTable) -> Ground {
        let mut ground =
            Ground { lists: vec![[Share::default(); SLOTS as usize]; mapped.lists.len()], known: [false; 2] };
        for family in IpFamily::ALL {
            let total = ground.lay(mapped, by, family, &located_ranges(family, places));
            ground.known[family as usize] = total > 0.0;
            for share in ground.lists.iter_mut().flatten() {
                let of = share.of(family);
                *of = if total > 0.0 { *of / total } else { 0.0 };
            }
        }
        ground
    }

    /// Adds the clients in ranges of addresses; returns how many there are.
    fn lay(&mut self, mapped: &PolicyMap, by: KnownBy, family: IpFamily, ranges: &[(u64, u64)]) -> f64 {
        let mut total = 0.0;
        for_each_list_range(mapped, family, ranges, |list, first, last| {
            let hashed = match (by, family) {
                (KnownBy::Resolvers, IpFamily::V4) => RESOLVER_PREFIX_LEN_V4,
                (KnownBy::Resolvers, IpFamily::V6) => RESOLVER_PREFIX_LEN_V6,
                (KnownBy::Subnets, IpFamily::V4) => mapped.lookup_v4((first >> 32) as u32).scope_len,
                (KnownBy::Subnets, IpFamily::V6) => mapped.lookup_v6(first).scope_len,
            };
            for (parts, list) in mapped.bucket_lists(list) {
                let slots = &mut self.lists[list as usize];
                total += spread(slots, family, (first, last), hashed, bucket_fraction(&parts));
            }
        });
        total
    }
}

impl Share {
    /// The share of one family.
    pub(super) fn of(&mut self, family: IpFamily) -> &mut f64 {
        match family {
            IpFamily::V4 => &mut self.v4,
            IpFamily::V6 => &mut self.v6,
        }
    }
}

/// Adds a `part` of the addresses from first to last to the slots of their networks of `bits` bits; returns how many clients that are.
fn spread(
    slots: &mut [Share; SLOTS as usize],
    family: IpFamily,
    (first, last): (u64, u64),
    bits: u8,
    part: f64,
) -> f64 {
    let shift = 64 - u32::from(bits.min(64));
    let number = |key: u64| key.checked_shr(shift).unwrap_or(0);
    let networks = number(last) - number(first);
    let all = count_clients(family, first, last) * part;
    if networks >= NETWORKS_MAX {
        slots.iter_mut().for_each(|share| *share.of(family) += all / f64::from(SLOTS));
        return all;
    }
    let mut at = first;
    loop {
        let end = last_key_in_prefix(at, bits).min(last);
        let slot = match family {
            IpFamily::V4 => slot_v4((at >> 32) as u32, bits),
            IpFamily::V6 => slot_v6(at, bits),
        };
        *slots[usize::from(slot)].of(family) += count_clients(family, at, end) * part;
        if end == last {
            return all;
        }
        at = end + 1;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::places::cluster::ClusterId;
    use crate::places::geo::location_table::LocationRange;
    use crate::places::geo::prefix_map::PrefixMap;
    use crate::steering::client_classes::RankedList;
    use crate::steering::exact_prefixes::ExactLists;
    use crate::steering::ranker::ClassGranularity;
    use crate::steering::rules::SpreadPrefixLen;

    fn v4(address: [u8; 4]) -> u64 {
        u64::from(u32::from(Ipv4Addr::from(address))) << 32
    }

    /// Two lists: list 1 begins at 32.0.0.0 (and 3000::), list 0 has everything before.
    fn mapped(spread: SpreadPrefixLen) -> PolicyMap {
        let list =
            RankedList { clusters: [ClusterId(0)].into(), costs_ms: [0.0].into(), ..RankedList::default() };
        let v4 = PrefixMap::new([(0, 0), (v4([32, 0, 0, 0]), 1)], 24);
        let v6 = PrefixMap::new([(0, 0), (0x3000 << 48, 1)], 56);
        let lists = vec![list.clone(), list];
        let (exact, parts, idle) = (ExactLists::default(), Default::default(), Default::default());
        PolicyMap {
            lists,
            vantages: [].into(),
            shares: [].into(),
            split: None,
            v4,
            v6,
            exact,
            list_weights: parts,
            spread,
            long_prefixes: Vec::new(),
            granularity: ClassGranularity::FINEST,
            unused_rules: idle,
        }
    }

    fn places(v4: &[(u32, u32)]) -> LocationTable {
        let stretches = v4.iter().map(|&(start, place)| LocationRange { start, location_id: place });
        LocationTable {
            locations: vec![Default::default(); 2],
            v4: stretches.collect::<Vec<_>>().into(),
            ..LocationTable::new_empty()
        }
    }

    fn of_list(ground: &Ground, list: usize) -> Share {
        ground.lists[list].iter().fold(Share::default(), |mut all, share| {
            all.add(*share);
            all
        })
    }

    #[test]
    fn only_what_is_placed_and_public_counts() {
        // The range from 16.0.0.0 to 48.0.0.0 is placed: half of it before 32.0.0.0, half behind.
        let places = places(&[(0, 0), (16 << 24, 1), (48 << 24, 0)]);
        let ground = Ground::new(&mapped(SpreadPrefixLen::default()), KnownBy::Subnets, &places);
        let [first, second] = [0, 1].map(|list| of_list(&ground, list));
        assert!((first.v4 - 0.5).abs() < 1e-9 && (second.v4 - 0.5).abs() < 1e-9, "{first:?} {second:?}");
        // No IPv6 address is placed, so all of 2000::/3 counts except some small blocks. Half of it lies before 3000::.
        assert!((first.v6 - 0.5).abs() < 1e-4 && (first.v6 + second.v6 - 1.0).abs() < 1e-9);
        assert_eq!(ground.known, [true, true]);
        // 10.0.0.0/8 is placed too, but private.
        let private = self::places(&[(0, 0), (10 << 24, 1), (11 << 24, 0), (40 << 24, 1), (41 << 24, 0)]);
        let ground = Ground::new(&mapped(SpreadPrefixLen::default()), KnownBy::Subnets, &private);
        assert_eq!((of_list(&ground, 0).v4, of_list(&ground, 1).v4.round()), (0.0, 1.0));
    }

    #[test]
    fn a_network_stands_in_its_slot() {
        // 40.0.0.0/15 has two networks of 16 bits, the policy's spread.
        let places = places(&[(0, 0), (40 << 24, 1), (40 << 24 | 2 << 16, 0)]);
        let ground = Ground::new(&mapped(SpreadPrefixLen::default()), KnownBy::Subnets, &places);
        let mut slots = [0.0; SLOTS as usize];
        for second in [0, 1] {
            slots[usize::from(slot_v4(40 << 24 | second << 16, 16))] += 0.5;
        }
        for (share, slot) in ground.lists[1].iter().zip(slots) {
            assert!((share.v4 - slot).abs() < 1e-9);
        }
        // Resolvers are known by 24 bits, so there are 512 networks.
        let ground = Ground::new(&mapped(SpreadPrefixLen::default()), KnownBy::Resolvers, &places);
        assert!(ground.lists[1].iter().filter(|share| share.v4 > 0.0).count() > 60);
    }
}
