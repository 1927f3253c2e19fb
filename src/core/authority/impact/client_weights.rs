//! Computes the share of clients in each ranked list and slot of a map.

use crate::authority::plan::ServiceRoute;
use crate::steering::address_weights::{
    count_clients, count_clients_in_ranges, for_each_run_part, last_key_in_prefix,
};
use crate::steering::compile::{PolicyMap, SCOPE_MIN_V6};
use crate::steering::shares::bucket_fraction;
use crate::steering::slots::{
    RESOLVER_PREFIX_LEN_V4, RESOLVER_PREFIX_LEN_V6, SLOTS, node_slot_v4, node_slot_v6, slot_of,
};
use crate::topology::cluster::IpFamily;
use crate::topology::geo::prefix_map::runs::prefix_len_in_run;

/// A list with more clients than fit into this many networks counts as spread evenly over the slots. The
/// standard error for half of the slots is then at most 0.2% of the list's clients. Hashing every network would
/// take seconds for each map, because each IPv6 /32 has 256 networks with the default spread.
const NETWORKS_MAX: u32 = 1 << 16;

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

/// Returns the share of a map's address space that has this ranked list. IPv4 and IPv6 each count for half.
pub(crate) fn list_address_share(policy_map: &PolicyMap, list_index: u32) -> f64 {
    let shares = policy_map.list_weights.iter().filter_map(|shares| shares.get(list_index as usize));
    shares.sum::<f64>() / 2.0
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

impl SlotSource {
    pub(super) fn for_route(route: &ServiceRoute) -> SlotSource {
        if route.ecs { SlotSource::ClientSubnet } else { SlotSource::ResolverAddress }
    }
}

impl ClientWeights {
    /// `other` is for the same map, and its clients become `fraction` of these.
    pub(super) fn add_ipv4_clients(&mut self, other: &ClientWeights, fraction: f64) {
        self.has_clients[IpFamily::V4 as usize] = true;
        for (share, added) in self.lists.iter_mut().flatten().zip(other.lists.iter().flatten()) {
            share.v4 += added.v4 * fraction;
        }
    }

    /// `ranges` are the [located ranges](crate::steering::address_weights::located_ranges) of each family.
    pub(super) fn new(
        policy_map: &PolicyMap,
        slot_source: SlotSource,
        ranges: &[Vec<(u64, u64)>; 2],
    ) -> ClientWeights {
        let mut lists = vec![[ClientShare::default(); SLOTS as usize]; policy_map.lists.len()];
        let mut has_clients = [false; 2];
        for (family, ranges) in IpFamily::ALL.into_iter().zip(ranges) {
            let total = count_clients_in_ranges(family, ranges);
            has_clients[family as usize] = total > 0.0;

            let by_list = SlotCounter { policy_map, slot_source, family }.count_by_list(ranges, total);
            for (clients, list) in by_list.iter().zip(0..).filter(|(clients, _)| clients.total > 0.0) {
                let counts = clients.by_slot.unwrap_or([clients.total / f64::from(SLOTS); SLOTS as usize]);
                for (buckets, list) in policy_map.bucket_lists(list) {
                    for (share, count) in lists[list as usize].iter_mut().zip(counts) {
                        *share.family_mut(family) = count * bucket_fraction(&buckets) / total;
                    }
                }
            }
        }
        ClientWeights { lists, has_clients }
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

struct SlotCounter<'m> {
    policy_map: &'m PolicyMap,
    slot_source: SlotSource,
    family: IpFamily,
}

#[derive(Clone)]
struct ListClients {
    total: f64,
    /// `None` above [`NETWORKS_MAX`].
    by_slot: Option<[f64; SLOTS as usize]>,
}

impl SlotCounter<'_> {
    /// `total` is the number of clients in `ranges`.
    fn count_by_list(&self, ranges: &[(u64, u64)], total: f64) -> Vec<ListClients> {
        let largest_network = count_clients(self.family, 0, last_key_in_prefix(0, self.min_prefix_len()));
        let max_count = largest_network * f64::from(NETWORKS_MAX);

        let empty = ListClients { total: 0.0, by_slot: Some([0.0; SLOTS as usize]) };
        let mut lists = vec![empty; self.policy_map.lists.len()];
        // The map's weights show in advance which lists will reach the limit, unless `ranges` come from other GeoIP data.
        let weights = &self.policy_map.unsplit_list_weights()[self.family as usize];
        for (clients, weight) in lists.iter_mut().zip(weights.iter()) {
            if weight * total > max_count {
                clients.by_slot = None;
            }
        }

        let runs = self.policy_map.prefix_map(self.family).runs();
        for_each_run_part(runs, ranges, |list, run, (first, last)| {
            let clients = &mut lists[list as usize];
            clients.total += count_clients(self.family, first, last);
            if clients.total > max_count {
                clients.by_slot = None;
            } else if let Some(counts) = &mut clients.by_slot {
                self.count_networks(run, (first, last), counts);
            }
        });
        lists
    }

    /// `first..=last` is a part of `run`.
    fn count_networks(
        &self,
        run: (u64, u64),
        (mut first, last): (u64, u64),
        counts: &mut [f64; SLOTS as usize],
    ) {
        let min_prefix_len = self.min_prefix_len();
        loop {
            let prefix_len = match self.slot_source {
                SlotSource::ClientSubnet => prefix_len_in_run(first, run).max(min_prefix_len),
                SlotSource::ResolverAddress => min_prefix_len,
            };
            let node_slot = match self.family {
                IpFamily::V4 => node_slot_v4((first >> 32) as u32, prefix_len),
                IpFamily::V6 => node_slot_v6(first, prefix_len),
            };

            let end = last_key_in_prefix(first, prefix_len).min(last);
            counts[usize::from(slot_of(node_slot))] += count_clients(self.family, first, end);
            if end == last {
                break;
            }
            first = end + 1;
        }
    }

    fn min_prefix_len(&self) -> u8 {
        match (self.slot_source, self.family) {
            (SlotSource::ResolverAddress, IpFamily::V4) => RESOLVER_PREFIX_LEN_V4,
            (SlotSource::ResolverAddress, IpFamily::V6) => RESOLVER_PREFIX_LEN_V6,
            (SlotSource::ClientSubnet, IpFamily::V4) => self.policy_map.spread.ipv4,
            (SlotSource::ClientSubnet, IpFamily::V6) => self.policy_map.spread.ipv6.max(SCOPE_MIN_V6),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::steering::address_weights::located_ranges;
    use crate::steering::client_classes::RankedList;
    use crate::steering::exact_prefixes::ExactLists;
    use crate::steering::map_sharing::share_tries;
    use crate::steering::ranker::ClassGranularity;
    use crate::steering::rules::SpreadPrefixLen;
    use crate::topology::cluster::ClusterId;
    use crate::topology::geo::location_table::{LocationRange, LocationTable};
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

    fn client_ranges(v4: &[(u32, u32)]) -> [Vec<(u64, u64)>; 2] {
        let ranges = v4.iter().map(|&(start, location_id)| LocationRange { start, location_id });
        let locations = LocationTable {
            locations: vec![Default::default(); 2],
            v4: ranges.collect::<Vec<_>>().into(),
            ..LocationTable::new_empty()
        };
        IpFamily::ALL.map(|family| located_ranges(family, &locations))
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
        let ranges = client_ranges(&[(0, 0), (16 << 24, 1), (48 << 24, 0)]);
        let weights =
            ClientWeights::new(&two_list_map(SpreadPrefixLen::default()), SlotSource::ClientSubnet, &ranges);
        let [first, second] = [0, 1].map(|list| list_share(&weights, list));
        assert!((first.v4 - 0.5).abs() < 1e-9 && (second.v4 - 0.5).abs() < 1e-9, "{first:?} {second:?}");
        // No IPv6 address is geolocated, so all of 2000::/3 counts except a few small blocks. Half of it is
        // below 3000::.
        assert!((first.v6 - 0.5).abs() < 1e-4 && (first.v6 + second.v6 - 1.0).abs() < 1e-9);
        assert_eq!(weights.has_clients, [true, true]);
        // 10.0.0.0/8 is geolocated too, but private.
        let private = client_ranges(&[(0, 0), (10 << 24, 1), (11 << 24, 0), (40 << 24, 1), (41 << 24, 0)]);
        let weights =
            ClientWeights::new(&two_list_map(SpreadPrefixLen::default()), SlotSource::ClientSubnet, &private);
        assert_eq!((list_share(&weights, 0).v4, list_share(&weights, 1).v4.round()), (0.0, 1.0));
    }

    #[test]
    fn each_network_counts_toward_its_slot() {
        // 40.0.0.0/15 contains two /16s, and /16 is the policy's spread.
        let ranges = client_ranges(&[(0, 0), (40 << 24, 1), (40 << 24 | 2 << 16, 0)]);
        let weights =
            ClientWeights::new(&two_list_map(SpreadPrefixLen::default()), SlotSource::ClientSubnet, &ranges);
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
            &ranges,
        );
        assert!(weights.lists[1].iter().filter(|share| share.v4 > 0.0).count() > 60);
    }

    #[test]
    fn slots_of_a_fragmented_map_agree_with_lookups() {
        let runs = (0..400)
            .map(|index: u64| (ipv4_key([40, 0, 0, 0]) + ((index * index / 7) << 40), index as u32 % 2));
        let mut runs: Vec<(u64, u32)> = [(0, 1)].into_iter().chain(runs).collect();
        runs.dedup_by_key(|run| run.0);
        let map = PolicyMap { v4: PrefixMap::new(runs, 24), ..two_list_map(SpreadPrefixLen::default()) };
        let first = 40 << 24 | 3 << 8;
        let end = first + (30_000 << 8);
        let ranges = client_ranges(&[(0, 0), (first, 1), (end, 0)]);

        let mut expected = [[0.0; SLOTS as usize]; 2];
        for subnet in (first..end).step_by(256) {
            let entry = map.lookup_v4(subnet);
            let slot = slot_of(node_slot_v4(subnet, entry.scope_len));
            expected[entry.list as usize][usize::from(slot)] += 1.0 / 30_000.0;
        }

        let weights = ClientWeights::new(&map, SlotSource::ClientSubnet, &ranges);
        for (share, expected) in weights.lists.iter().flatten().zip(expected.as_flattened()) {
            assert!((share.v4 - expected).abs() < 1e-9, "{share:?} instead of {expected}");
        }
    }

    #[test]
    fn maps_that_share_a_trie_keep_their_weights() {
        let first = two_list_map(SpreadPrefixLen::default());
        let v4 = PrefixMap::new([(0, 1), (ipv4_key([20, 1, 2, 0]), 0)], 24);
        let separate = [PolicyMap { v4, ..first.clone() }, first];
        let shared = share_tries(separate.iter().map(|map| Some(map.clone().into()))).unwrap();

        let ranges = client_ranges(&[(0, 0), (16 << 24, 1), (48 << 24, 0)]);
        let weigh = |map| ClientWeights::new(map, SlotSource::ClientSubnet, &ranges);
        assert_ne!(weigh(&shared[0]), weigh(&shared[1]));
        for (separate, shared) in separate.iter().zip(&shared) {
            assert_eq!(weigh(separate), weigh(shared));
        }
    }

    #[test]
    fn estimate_for_a_large_list_is_close_and_a_small_list_stays_exact() {
        let network = |first, prefix_len| (first, last_key_in_prefix(first, prefix_len));
        let small = 0x3001 << 48;
        // 256 allocations of a /32 are the most that are hashed.
        for (count, tolerance) in [(256, 1e-9), (257, 0.005), (2000, 0.002)] {
            let starts = (0..count).map(|index: u64| 0x2a00 << 48 | index << 35);
            let v6 = starts.clone().map(|first| network(first, 32)).chain([network(small, 48)]).collect();
            let map = two_list_map(SpreadPrefixLen::default());
            let ranges = [Vec::new(), v6];
            let weights = ClientWeights::new(&map, SlotSource::ClientSubnet, &ranges);

            let networks = starts.flat_map(|first| (0..256).map(move |index| first | index << 24));
            let in_lower_half = networks.filter(|key| slot_of(node_slot_v6(*key, 40)) < 32).count();
            let actual = in_lower_half as f64 / (count * 256) as f64;
            let lower_half: f64 = weights.lists[0][..32].iter().map(|share| share.v6).sum();
            let predicted = lower_half / list_share(&weights, 0).v6;
            assert!((predicted - actual).abs() < tolerance, "{count}: {predicted} instead of {actual}");

            let occupied = (0..SLOTS).filter(|slot| weights.lists[1][usize::from(*slot)].v6 > 0.0);
            assert_eq!(occupied.collect::<Vec<_>>(), [slot_of(node_slot_v6(small, 40))]);
        }
    }
}
