//! Computes the share of clients in each ranked list and slot of a map.

use crate::steering::address_weights::{
    count_clients, for_each_list_range, last_key_in_prefix, located_ranges,
};
use crate::steering::compile::PolicyMap;
use crate::steering::shares::bucket_fraction;
use crate::steering::slots::{
    RESOLVER_PREFIX_LEN_V4, RESOLVER_PREFIX_LEN_V6, SLOTS, node_slot_v4, node_slot_v6, slot_of,
};
use crate::topology::cluster::IpFamily;
use crate::topology::geo::location_table::LocationTable;

/// A prefix with at least this many networks is assumed to be spread evenly over the slots. By the law of
/// large numbers, that is nearly true.
const NETWORKS_MAX: u64 = 1 << 12;

/// A share of the clients of each family, 0..=1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ClientShare {
    /// The share of IPv4 clients, counted by address.
    pub v4: f64,
    /// The share of IPv6 clients, counted by /48.
    pub v6: f64,
}

impl ClientShare {
    /// Each family counts for half. A family without `has_clients` is ignored.
    pub(crate) fn combined_share(self, has_clients: [bool; 2]) -> f64 {
        match has_clients {
            [true, true] => (self.v4 + self.v6) / 2.0,
            [_, false] => self.v4,
            [false, true] => self.v6,
        }
    }

    pub(crate) fn add(&mut self, other: ClientShare) {
        self.v4 += other.v4;
        self.v6 += other.v6;
    }
}

/// How the clients of one map are distributed over its ranked lists and slots.
///
/// The [address weights](crate::steering::address_weights) determine which addresses count as clients.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClientWeights {
    /// Shares by list and slot. They add up to 1 in each family.
    pub lists: Vec<[ClientShare; SLOTS as usize]>,
    /// For IPv4 and IPv6, whether any clients are known.
    pub has_clients: [bool; 2],
}

/// Which address of a client determines its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotSource {
    /// The client subnet, truncated to the scope prefix length.
    ClientSubnet,
    /// The address of the client's resolver.
    ResolverAddress,
}

impl ClientWeights {
    pub(crate) fn new(
        policy_map: &PolicyMap,
        slot_source: SlotSource,
        locations: &LocationTable,
    ) -> ClientWeights {
        let mut weights = ClientWeights {
            lists: vec![[ClientShare::default(); SLOTS as usize]; policy_map.lists.len()],
            has_clients: [false; 2],
        };
        for family in IpFamily::ALL {
            let total =
                weights.add_ranges(policy_map, slot_source, family, &located_ranges(family, locations));
            weights.has_clients[family as usize] = total > 0.0;
            for share in weights.lists.iter_mut().flatten() {
                let value = share.family_mut(family);
                *value = if total > 0.0 { *value / total } else { 0.0 };
            }
        }
        weights
    }

    /// Returns the number of clients added.
    fn add_ranges(
        &mut self,
        policy_map: &PolicyMap,
        slot_source: SlotSource,
        family: IpFamily,
        ranges: &[(u64, u64)],
    ) -> f64 {
        let mut total = 0.0;
        for_each_list_range(policy_map, family, ranges, |list, first, last| {
            let hashed_len = match (slot_source, family) {
                (SlotSource::ResolverAddress, IpFamily::V4) => RESOLVER_PREFIX_LEN_V4,
                (SlotSource::ResolverAddress, IpFamily::V6) => RESOLVER_PREFIX_LEN_V6,
                (SlotSource::ClientSubnet, IpFamily::V4) => {
                    policy_map.lookup_v4((first >> 32) as u32).scope_len
                }
                (SlotSource::ClientSubnet, IpFamily::V6) => policy_map.lookup_v6(first).scope_len,
            };
            for (parts, list) in policy_map.bucket_lists(list) {
                let slots = &mut self.lists[list as usize];
                total +=
                    distribute_over_slots(slots, family, (first, last), hashed_len, bucket_fraction(&parts));
            }
        });
        total
    }
}

impl ClientShare {
    pub(super) fn family_mut(&mut self, family: IpFamily) -> &mut f64 {
        match family {
            IpFamily::V4 => &mut self.v4,
            IpFamily::V6 => &mut self.v6,
        }
    }
}

/// Adds `fraction` of the clients in `first..=last` to `slots`. Each network of `prefix_len` bits hashes to
/// one slot. Returns the number of clients added.
fn distribute_over_slots(
    slots: &mut [ClientShare; SLOTS as usize],
    family: IpFamily,
    (first, last): (u64, u64),
    prefix_len: u8,
    fraction: f64,
) -> f64 {
    let shift = 64 - u32::from(prefix_len.min(64));
    let network_index = |key: u64| key.checked_shr(shift).unwrap_or(0);
    let networks = network_index(last) - network_index(first);
    let total = count_clients(family, first, last) * fraction;
    if networks >= NETWORKS_MAX {
        slots.iter_mut().for_each(|share| *share.family_mut(family) += total / f64::from(SLOTS));
        return total;
    }
    let mut start = first;
    loop {
        let end = last_key_in_prefix(start, prefix_len).min(last);
        let slot = match family {
            IpFamily::V4 => slot_of(node_slot_v4((start >> 32) as u32, prefix_len)),
            IpFamily::V6 => slot_of(node_slot_v6(start, prefix_len)),
        };
        *slots[usize::from(slot)].family_mut(family) += count_clients(family, start, end) * fraction;
        if end == last {
            return total;
        }
        start = end + 1;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::steering::client_classes::RankedList;
    use crate::steering::exact_prefixes::ExactLists;
    use crate::steering::ranker::ClassGranularity;
    use crate::steering::rules::SpreadPrefixLen;
    use crate::topology::cluster::ClusterId;
    use crate::topology::geo::location_table::LocationRange;
    use crate::topology::geo::prefix_map::PrefixMap;

    fn ipv4_key(address: [u8; 4]) -> u64 {
        u64::from(u32::from(Ipv4Addr::from(address))) << 32
    }

    /// Builds a map with two lists: list 1 starts at 32.0.0.0 (and 3000::), and list 0 has everything below.
    fn two_list_map(spread: SpreadPrefixLen) -> PolicyMap {
        let list =
            RankedList { clusters: [ClusterId(0)].into(), costs_ms: [0.0].into(), ..RankedList::default() };
        let v4 = PrefixMap::new([(0, 0), (ipv4_key([32, 0, 0, 0]), 1)], 24);
        let v6 = PrefixMap::new([(0, 0), (0x3000 << 48, 1)], 56);
        let lists = vec![list.clone(), list];
        let exact = ExactLists::default();
        let parts = Default::default();
        let idle = Default::default();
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

    fn location_table(v4: &[(u32, u32)]) -> LocationTable {
        let ranges = v4.iter().map(|&(start, location_id)| LocationRange { start, location_id });
        LocationTable {
            locations: vec![Default::default(); 2],
            v4: ranges.collect::<Vec<_>>().into(),
            ..LocationTable::new_empty()
        }
    }

    fn list_share(weights: &ClientWeights, list: usize) -> ClientShare {
        weights.lists[list].iter().fold(ClientShare::default(), |mut total, share| {
            total.add(*share);
            total
        })
    }

    #[test]
    fn counts_only_geolocated_public_addresses() {
        // The range from 16.0.0.0 to 48.0.0.0 is geolocated: half below 32.0.0.0, half above.
        let locations = location_table(&[(0, 0), (16 << 24, 1), (48 << 24, 0)]);
        let weights = ClientWeights::new(
            &two_list_map(SpreadPrefixLen::default()),
            SlotSource::ClientSubnet,
            &locations,
        );
        let [first, second] = [0, 1].map(|list| list_share(&weights, list));
        assert!((first.v4 - 0.5).abs() < 1e-9 && (second.v4 - 0.5).abs() < 1e-9, "{first:?} {second:?}");
        // No IPv6 address is geolocated, so all of 2000::/3 counts except a few small blocks. Half of it is
        // below 3000::.
        assert!((first.v6 - 0.5).abs() < 1e-4 && (first.v6 + second.v6 - 1.0).abs() < 1e-9);
        assert_eq!(weights.has_clients, [true, true]);
        // 10.0.0.0/8 is geolocated too, but private.
        let private =
            self::location_table(&[(0, 0), (10 << 24, 1), (11 << 24, 0), (40 << 24, 1), (41 << 24, 0)]);
        let weights =
            ClientWeights::new(&two_list_map(SpreadPrefixLen::default()), SlotSource::ClientSubnet, &private);
        assert_eq!((list_share(&weights, 0).v4, list_share(&weights, 1).v4.round()), (0.0, 1.0));
    }

    #[test]
    fn each_network_counts_toward_its_slot() {
        // 40.0.0.0/15 contains two /16s, and /16 is the policy's spread.
        let locations = location_table(&[(0, 0), (40 << 24, 1), (40 << 24 | 2 << 16, 0)]);
        let weights = ClientWeights::new(
            &two_list_map(SpreadPrefixLen::default()),
            SlotSource::ClientSubnet,
            &locations,
        );
        let mut slots = [0.0; SLOTS as usize];
        for second in [0, 1] {
            slots[usize::from(slot_of(node_slot_v4(40 << 24 | second << 16, 16)))] += 0.5;
        }
        for (share, slot) in weights.lists[1].iter().zip(slots) {
            assert!((share.v4 - slot).abs() < 1e-9);
        }
        // Resolvers are hashed by /24, so there are 512 networks.
        let weights = ClientWeights::new(
            &two_list_map(SpreadPrefixLen::default()),
            SlotSource::ResolverAddress,
            &locations,
        );
        assert!(weights.lists[1].iter().filter(|share| share.v4 > 0.0).count() > 60);
    }
}
