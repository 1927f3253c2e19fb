//! Compiles a policy and the location table into a map from address to ranked list.
//!
//! ```text
//! location ranges + policy prefixes -> client profiles -> classes -> ranked lists
//!                                   \-> a list per address -> a list per /24 or /56 -> runs
//! ```

use std::net::IpAddr;
use std::sync::Arc;

use super::address_weights::{LocatedRangesCache, list_weights, prefix_key_range};
use super::client_classes::{ClientProfiles, RankedList, RankedProfiles, SegmentMap};
use super::exact_prefixes::{ExactLists, ExactRuns};
use super::prefix_match::{PrefixMatchTable, policy_prefixes};
use super::ranker::{ClassGranularity, ClusterRanker, NO_VANTAGE};
use super::rules::{Policy, SpreadPrefixLen};
use super::segments::{for_each_segment, last_address};
use super::shares::ShareSplit;
use super::subnets::{SCOPE_MAX_V4, SCOPE_MAX_V6, SUBNET_SHIFT_V4, SUBNET_SHIFT_V6, SubnetListBuilder};
use super::unused_rules::UnusedRules;
use crate::base::parallel::join;
use crate::topology::cluster::{ClusterId, Inventory, IpFamily};
use crate::topology::geo::location::Prefix;
use crate::topology::geo::location_table::LocationTable;
use crate::topology::geo::prefix_map::PrefixMap;
use crate::topology::geo::prefix_map::runs::RunList;

/// A policy compiled for one set of candidates: the ranked list of every client. Does not depend on health.
#[derive(Clone, Debug)]
pub struct PolicyMap {
    pub lists: Vec<RankedList>,
    /// For each list, the vantage point of its clients: see [`Policy::vantages`]. Empty if there are none.
    pub vantages: Arc<[u8]>,
    /// For each list, the share that splits its clients, as an index into [`Policy::shares`]. Empty if the
    /// policy has no shares.
    pub shares: Arc<[u8]>,
    /// The lists into which shares split clients; `None` if no shares are applied.
    pub split: Option<Arc<ShareSplit>>,
    /// Maps IPv4 clients to indices into `lists`.
    pub v4: PrefixMap,
    /// Maps IPv6 clients to indices into `lists`.
    pub v6: PrefixMap,
    /// Exact lists for resolver addresses in subnets that contain a longer policy prefix.
    pub exact: ExactLists,
    /// Each list's fraction of the clients, by family and list.
    pub list_weights: [Arc<[f64]>; 2],
    /// The minimum prefix length for choosing a slot and for the scope.
    pub spread: SpreadPrefixLen,
    /// The policy's prefixes that are longer than the maximum scope, and so apply only approximately to
    /// client subnets.
    pub long_prefixes: Vec<LongPrefix>,
    /// How finely clients are classified; coarser than [`ClassGranularity::FINEST`] only if there would be
    /// too many lists.
    pub granularity: ClassGranularity,
    /// Rules of the policy that apply to no client.
    pub unused_rules: UnusedRules,
}

/// A [`PolicyMap`] before [`share_tries`](super::map_sharing::share_tries) gives it its final prefix maps.
#[derive(Debug)]
pub struct PendingMap {
    pub(super) map: PolicyMap,
    pub(super) tries: PendingTries,
}

#[derive(Debug)]
pub(super) enum PendingTries {
    /// The runs of each family of a map that was just compiled. Its prefix maps are placeholders.
    Unbuilt([RunList; 2]),
    /// The map's prefix maps are merged with those of the other maps.
    Unmerged,
    /// The map's prefix maps are used as they are.
    Final,
}

impl PendingMap {
    /// For a map whose tries stay in memory anyway, so that merging them would only cost time.
    pub fn with_final_tries(map: PolicyMap) -> PendingMap {
        PendingMap { map, tries: PendingTries::Final }
    }
}

impl From<PolicyMap> for PendingMap {
    fn from(map: PolicyMap) -> PendingMap {
        PendingMap { map, tries: PendingTries::Unmerged }
    }
}

/// The minimum IPv6 scope, regardless of the policy's spread. 6to4 (2002::/16) is steered by its embedded
/// IPv4 addresses, and a wider scope would include it.
pub(crate) const SCOPE_MIN_V6: u8 = 16;

/// The result of looking up a client in a policy map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PolicyMapEntry {
    /// The client's ranked list, as an index into [`PolicyMap::lists`].
    pub list: u32,
    /// The length of the matching prefix, whose clients all have this list.
    pub prefix_len: u8,
    /// The prefix length that determines the slot and the ECS scope (RFC 7871 §7.2.1): the longer of
    /// `prefix_len` and the policy's spread, and in IPv6 at least [`SCOPE_MIN_V6`].
    pub scope_len: u8,
}

/// A policy prefix that is longer than the maximum scope (/24 or /56).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongPrefix {
    /// The prefix as written in the policy.
    pub prefix: Prefix,
    /// The enclosing /24 or /56, which is all that a client subnet reveals.
    pub subnet: Prefix,
    /// Whether ECS clients in `subnet` get the prefix's list, because most addresses in `subnet` do.
    pub applies_to_subnet: bool,
}

impl PolicyMap {
    /// `prefix_map` is used for both families, and must be [`PrefixMap::new_zeroed`].
    pub fn single_cluster(cluster: ClusterId, spread: SpreadPrefixLen, prefix_map: &PrefixMap) -> PolicyMap {
        let list = RankedList {
            clusters: [cluster].into(),
            costs_ms: [0.0].into(),
            path_ms: [f32::INFINITY].into(),
            ..RankedList::default()
        };
        let v4 = prefix_map.clone();
        let v6 = prefix_map.clone();
        let exact = ExactLists::default();
        let list_weights = IpFamily::ALL.map(|_| [1.0].into());
        PolicyMap {
            lists: vec![list],
            vantages: Arc::default(),
            shares: Arc::default(),
            split: None,
            v4,
            v6,
            exact,
            list_weights,
            spread,
            long_prefixes: Vec::new(),
            granularity: ClassGranularity::FINEST,
            unused_rules: UnusedRules::default(),
        }
    }

    pub(crate) fn prefix_map(&self, family: IpFamily) -> &PrefixMap {
        match family {
            IpFamily::V4 => &self.v4,
            IpFamily::V6 => &self.v6,
        }
    }

    #[inline]
    pub(crate) fn lookup_v4(&self, address: u32) -> PolicyMapEntry {
        let (list, prefix_len) = self.v4.get_v4(address);
        PolicyMapEntry { list, prefix_len, scope_len: prefix_len.max(self.spread.ipv4) }
    }

    /// `upper` is the upper 64 bits of the client's address.
    #[inline]
    pub(crate) fn lookup_v6(&self, upper: u64) -> PolicyMapEntry {
        let (list, prefix_len) = self.v6.get_v6(upper);
        PolicyMapEntry { list, prefix_len, scope_len: prefix_len.max(self.spread.ipv6).max(SCOPE_MIN_V6) }
    }

    #[inline(always)]
    pub(crate) fn lookup(&self, address: IpAddr) -> PolicyMapEntry {
        match address {
            IpAddr::V4(v4) => self.lookup_v4(v4.into()),
            IpAddr::V6(v6) => self.lookup_v6((u128::from(v6) >> 64) as u64),
        }
    }

    /// Returns the list index for a resolver that sent no client subnet. It is exact even for policy prefixes
    /// longer than /24 or /56.
    #[inline]
    pub(crate) fn list_for_resolver(&self, address: IpAddr) -> u32 {
        let exact = if self.exact.is_empty() { None } else { self.exact.lookup(address) };
        exact.unwrap_or_else(|| match address {
            IpAddr::V4(v4) => self.v4.get_value(u64::from(v4.to_bits()) << 32),
            IpAddr::V6(v6) => self.v6.get_value((v6.to_bits() >> 64) as u64),
        })
    }

    /// Returns the index of the vantage point nearest to the clients of `list`, if they have one.
    #[inline]
    pub(crate) fn vantage_for_list(&self, list: u32) -> Option<u8> {
        self.vantages.get(list as usize).copied().filter(|vantage| *vantage != NO_VANTAGE)
    }

    pub fn memory_bytes(&self) -> usize {
        let list_bytes = |list_bytes: &RankedList| {
            size_of::<RankedList>()
                + size_of_val(&*list_bytes.clusters)
                + size_of_val(&*list_bytes.costs_ms)
                + size_of_val(&*list_bytes.path_ms)
        };
        self.v4.size_bytes() + self.v6.size_bytes() + self.lists.iter().map(list_bytes).sum::<usize>()
    }
}

/// `candidates` are the policy's clusters that have addresses in the answer's family, in policy order.
pub(crate) fn compile_policy(
    policy: &Policy,
    candidates: &[ClusterId],
    inventory: &Inventory,
    locations: &LocationTable,
    located_ranges: &LocatedRangesCache,
) -> PendingMap {
    let ranker = ClusterRanker::new(policy, candidates, inventory);
    let prefix_matches = PrefixMatchTable::new(policy);
    let profiles = ClientProfiles::new(locations, &prefix_matches);
    let RankedProfiles { lists, vantages, shares, profile_lists, granularity, is_rule_used } =
        profiles.rank_all(&ranker, &prefix_matches, candidates.len());
    let unused_rules = UnusedRules::new(&ranker, &profiles, &prefix_matches, &is_rule_used);
    let segment_lists = profiles.into_segment_lists(&profile_lists);

    let builder = FamilyMapBuilder {
        policy,
        locations,
        located_ranges,
        prefix_matches: &prefix_matches,
        segment_lists: &segment_lists,
        list_count: lists.len(),
    };
    let ((v4, exact_v4, weights_v4), (v6, exact_v6, weights_v6)) =
        join(|| builder.build::<SUBNET_SHIFT_V4>(), || builder.build::<SUBNET_SHIFT_V6>());

    let exact = ExactLists::new(exact_v4, exact_v6);

    let vantages = if policy.vantages.is_empty() { Arc::default() } else { vantages.into() };
    let shares = if policy.shares.is_empty() { Arc::default() } else { shares.into() };
    let runs = [v4, v6];
    let placeholder = PrefixMap::new_zeroed();
    let map = PolicyMap {
        lists,
        vantages,
        shares,
        split: None,
        v4: placeholder.clone(),
        v6: placeholder,
        long_prefixes: collect_long_prefixes(policy, &runs, &exact),
        exact,
        list_weights: [weights_v4, weights_v6],
        spread: policy.spread,
        granularity,
        unused_rules,
    };
    PendingMap { map, tries: PendingTries::Unbuilt(runs) }
}

struct FamilyMapBuilder<'a> {
    policy: &'a Policy,
    locations: &'a LocationTable,
    located_ranges: &'a LocatedRangesCache,
    prefix_matches: &'a PrefixMatchTable,
    segment_lists: &'a SegmentMap,
    list_count: usize,
}

impl FamilyMapBuilder<'_> {
    /// Returns the list of each /24 or /56, the exact lists in subnets that contain longer
    /// policy prefixes, and each list's fraction of the clients.
    fn build<const SHIFT: u32>(&self) -> (RunList, ExactRuns, Arc<[f64]>) {
        let mut subnets = SubnetListBuilder::<SHIFT>::new(self.policy);
        let family = SubnetListBuilder::<SHIFT>::FAMILY;
        let mut current_run: Option<(u128, u32)> = None;
        for_each_segment(family, self.locations, self.prefix_matches, |segment| {
            let list = self.segment_lists.get(segment);
            match current_run {
                Some((_, previous)) if previous == list => return,
                Some((start, previous)) => subnets.add_range(start, segment.start - 1, previous),
                None => {}
            }
            current_run = Some((segment.start, list));
        });
        let (start, list) = current_run.expect("the routing map has a segment that starts at address 0");
        subnets.add_range(start, last_address(family), list);
        let (runs, exact) = subnets.finish();
        let weights = list_weights(
            self.list_count,
            family,
            runs.iter(),
            self.located_ranges.get(family, self.locations),
        );
        (runs, exact, weights.into())
    }
}

fn collect_long_prefixes(policy: &Policy, runs: &[RunList; 2], exact: &ExactLists) -> Vec<LongPrefix> {
    let mut long_prefixes: Vec<Prefix> = policy_prefixes(policy)
        .map(|entry| entry.0)
        .filter(|prefix| prefix.prefix_len() > max_scope_len(*prefix))
        .collect();
    long_prefixes.sort_unstable();
    long_prefixes.dedup();
    let described = long_prefixes.into_iter().map(|prefix| {
        let subnet = Prefix::new_masked(prefix.address(), max_scope_len(prefix));
        let (key, _) = prefix_key_range(subnet.address(), subnet.prefix_len());
        let subnet_list = runs[IpFamily::from_address(subnet.address()) as usize].value_at(key);
        let applies_to_subnet = exact.lookup(prefix.address()).is_none_or(|list| list == subnet_list);
        LongPrefix { prefix, subnet, applies_to_subnet }
    });
    described.collect()
}

fn max_scope_len(prefix: Prefix) -> u8 {
    if prefix.address().is_ipv4() { SCOPE_MAX_V4 } else { SCOPE_MAX_V6 }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;
    use crate::steering::distance::DistanceModel;
    use crate::steering::map_sharing::tests::build_tries;
    use crate::steering::prefix_match::tests::{prefix_rule, test_policy};
    use crate::steering::rank::rank_clusters;
    use crate::steering::rank::tests::{cluster_id, location_at, test_inventory};
    use crate::steering::rules::{ClientMatch, PolicyRule, RttRow, RttSource, RuleOrder};
    use crate::topology::geo::location::{Continent, Country, GeoLocation};
    use crate::topology::geo::location_table::LocationRange;

    /// Returns four locations: unknown, Kuala Lumpur, Rio and Lyon.
    fn sample_locations() -> Vec<GeoLocation> {
        vec![
            GeoLocation::default(),
            location_at("MY", Continent::Asia, 3.139, 101.687),
            location_at("BR", Continent::SouthAmerica, -22.91, -43.17),
            location_at("FR", Continent::Europe, 45.76, 4.84),
        ]
    }

    fn location_table(v4: &[(&str, u32)], v6: &[(&str, u32)]) -> LocationTable {
        let to_bits = |address: &str| match address.parse().unwrap() {
            IpAddr::V4(v4) => u128::from(u32::from(v4)) << 96,
            IpAddr::V6(v6) => u128::from(v6),
        };
        let v4 = v4.iter().map(|&(address, location)| LocationRange {
            start: (to_bits(address) >> 96) as u32,
            location_id: location,
        });
        let v6 = v6.iter().map(|&(address, location)| LocationRange {
            start: (to_bits(address) >> 64) as u64,
            location_id: location,
        });
        LocationTable {
            locations: sample_locations(),
            v4: v4.collect::<Vec<_>>().into(),
            v6: v6.collect::<Vec<_>>().into(),
        }
    }

    fn compile_for_test(policy: &Policy, locations: &LocationTable) -> PolicyMap {
        build_tries(compile_policy(
            policy,
            &policy.clusters,
            &test_inventory(),
            locations,
            &Default::default(),
        ))
    }

    fn first_cluster(map: &PolicyMap, list: u32) -> ClusterId {
        map.lists[list as usize].clusters[0]
    }

    fn prefix(text: &str) -> Prefix {
        Prefix::parse(text).unwrap()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Generates a location table with few ranges, and a policy whose prefixes and RTT rows are close
    /// together.
    fn arb_locations_and_policy() -> impl Strategy<Value = (LocationTable, Policy)> {
        let near = prop_oneof![0..0x1000u32, (0..64u32).prop_map(|low| 0x400 + low * 32)];
        let v4 = prop::collection::btree_map(near, 0..4u32, 1..12);
        let v6 = prop::collection::btree_map(0..0x1000u64, 0..4u32, 1..12);
        let v4_prefix = (0..0x1000u32, 18..=32u8)
            .prop_map(|(address, prefix_len)| Prefix::new_masked(IpAddr::V4(address.into()), prefix_len));
        let v6_prefix = (0..0x1000u128, 0..4u128, 50..=128u8).prop_map(|(upper, low, prefix_len)| {
            Prefix::new_masked(IpAddr::V6((upper << 64 | low << 62).into()), prefix_len)
        });
        let prefix = prop_oneof![v4_prefix, v6_prefix];
        let rule = (prop::collection::vec(prefix.clone(), 0..4), 0..4usize, 0..6u16, any::<(bool, bool)>());
        let row = (prefix, 0..6u16, 0..100u32);
        let inputs = (v4, v6, prop::collection::vec(rule, 0..4), prop::collection::vec(row, 0..8), 0..2usize);
        inputs.prop_map(|(v4, v6, rules, rows, model)| {
            let starts4 = [(0, 0)].into_iter().chain(v4);
            let mut v4: Vec<_> =
                starts4.map(|(start, location)| LocationRange { start, location_id: location }).collect();
            v4.dedup_by_key(|range| range.start);
            let starts6 = [(0, 0)].into_iter().chain(v6);
            let mut v6: Vec<_> =
                starts6.map(|(start, location)| LocationRange { start, location_id: location }).collect();
            v6.dedup_by_key(|range| range.start);
            let mut policy = Policy { distance: DistanceModel::ALL[model].1, ..test_policy(6) };
            policy.rules = rules
                .into_iter()
                .map(|(prefixes, country, cluster, (is_only, is_near))| {
                    let named = vec![ClusterId(cluster), ClusterId((cluster + 1) % 6)];
                    let order = if is_only { RuleOrder::Only(named) } else { RuleOrder::Prefer(named) };
                    let mut rule = prefix_rule(prefixes, order);
                    rule.clients.countries.extend(sample_locations()[country].country);
                    rule.distance_groups.extend(is_near.then_some(0..2));
                    rule
                })
                .collect();
            let row = |(prefix, to, ms): (_, _, u32)| {
                RttRow::new(RttSource::Prefix(prefix), ClusterId(to), f64::from(ms))
            };
            policy.rtt_rows = rows.into_iter().map(row).collect();
            (LocationTable { locations: sample_locations(), v4: v4.into(), v6: v6.into() }, policy)
        })
    }

    /// Returns whether the /24 (or /56) of an address contains a longer policy prefix.
    fn is_in_split_subnet(policy: &Policy, address: IpAddr) -> bool {
        let longer = policy_prefixes(policy)
            .map(|entry| entry.0)
            .filter(|prefix| prefix.prefix_len() > max_scope_len(*prefix));
        longer
            .map(|prefix| Prefix::new_masked(prefix.address(), max_scope_len(prefix)))
            .any(|subnet| subnet.contains(address))
    }

    fn rank_address(locations: &LocationTable, policy: &Policy, address: IpAddr) -> Vec<ClusterId> {
        let location = match address {
            IpAddr::V4(v4) => {
                locations.v4.iter().rev().find(|s| s.start <= u32::from(v4)).unwrap().location_id
            }
            IpAddr::V6(v6) => {
                locations
                    .v6
                    .iter()
                    .rev()
                    .find(|s| s.start <= (u128::from(v6) >> 64) as u64)
                    .unwrap()
                    .location_id
            }
        };
        let location = &locations.locations[location as usize];
        let ranking = rank_clusters(policy, &policy.clusters, &test_inventory(), location, address);
        ranking.order.iter().map(|ranked| ranked.cluster).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(20))]

        // In a /24 that contains a longer policy prefix, a resolver gets exactly its own list, and the map
        // has the majority list. In any other /24, all addresses get the list of one of them.
        #[test]
        fn compiled_map_agrees_with_ranking_each_address((locations, policy) in arb_locations_and_policy()) {
            let map = compile_for_test(&policy, &locations);
            for subnet in 0..0x11u32 {
                let addresses = (0..256).map(|host| IpAddr::V4((subnet << 8 | host).into()));
                let subnet_list = map.lookup_v4(subnet << 8).list;
                let mut expected = Vec::new();
                let mut counts = HashMap::from([(subnet_list, 0)]);
                for address in addresses {
                    let list = map.list_for_resolver(address);
                    *counts.entry(list).or_insert(0) += 1;
                    expected.push(rank_address(&locations, &policy, address));
                    if is_in_split_subnet(&policy, address) {
                        prop_assert_eq!(&*map.lists[list as usize].clusters, &*expected[expected.len() - 1]);
                    }
                }
                prop_assert_eq!(counts.values().max(), counts.get(&subnet_list));
                prop_assert!(expected.contains(&map.lists[subnet_list as usize].clusters.to_vec()));
            }
            for upper in (0..0x1100u64).step_by(37) {
                let address = IpAddr::V6((u128::from(upper) << 64 | 3 << 62).into());
                let expected = rank_address(&locations, &policy, address);
                if is_in_split_subnet(&policy, address) {
                    let list = map.list_for_resolver(address);
                    prop_assert_eq!(&*map.lists[list as usize].clusters, &expected[..]);
                }
            }
        }

        // Each prefix has one list throughout, and the next wider prefix does not. Costs within a list never
        // decrease.
        #[test]
        fn sibling_prefixes_have_different_lists((locations, policy) in arb_locations_and_policy()) {
            let map = compile_for_test(&policy, &locations);
            for prefix_map in [&map.v4, &map.v6] {
                let entries: Vec<_> = prefix_map.prefixes().collect();
                for pair in entries.windows(2) {
                    let are_siblings = pair[0].prefix_len == pair[1].prefix_len
                        && (pair[0].key ^ pair[1].key) == 1 << (64 - pair[0].prefix_len);
                    prop_assert!(!are_siblings || pair[0].value != pair[1].value);
                }
            }
            for list in &map.lists {
                prop_assert!(list.costs_ms.is_sorted() && list.costs_ms.len() == list.clusters.len());
            }
        }
    }

    #[test]
    fn locations_become_prefixes_and_spread_narrows_wide_scopes() {
        let locations = location_table(
            &[("0.0.0.0", 0), ("200.0.0.0", 2), ("203.0.113.0", 1), ("203.0.114.0", 2)],
            &[("::", 0), ("2001:db8::", 1), ("2001:db9::", 0)],
        );
        let map = compile_for_test(&test_policy(6), &locations);
        let entry = map.lookup(ip("203.0.113.7"));
        assert_eq!(
            (first_cluster(&map, entry.list), entry.prefix_len, entry.scope_len),
            (cluster_id("sin"), 24, 24)
        );
        let entry = map.lookup(ip("201.1.1.1"));
        assert_eq!(
            (first_cluster(&map, entry.list), entry.prefix_len, entry.scope_len),
            (cluster_id("gru"), 7, 16)
        );
        let entry = map.lookup(ip("2001:db8:1::"));
        assert_eq!(
            (first_cluster(&map, entry.list), entry.prefix_len, entry.scope_len),
            (cluster_id("sin"), 32, 40)
        );
        assert_eq!(map.lists.len(), 3, "unknown, Rio, Kuala Lumpur");
        assert!(map.long_prefixes.is_empty() && map.exact.is_empty());
    }

    #[test]
    fn slash_24_gets_the_list_of_most_of_its_addresses() {
        let locations = location_table(
            &[("0.0.0.0", 0), ("192.0.2.0", 1), ("192.0.2.96", 2), ("192.0.3.0", 0)],
            &[("::", 0)],
        );
        let map = compile_for_test(&test_policy(6), &locations);
        assert_eq!(
            first_cluster(&map, map.lookup(ip("192.0.2.1")).list),
            cluster_id("gru"),
            "160 of 256 are in Rio"
        );
        assert_eq!(
            first_cluster(&map, map.list_for_resolver(ip("192.0.2.1"))),
            cluster_id("gru"),
            "no rule splits the /24"
        );
    }

    #[test]
    fn long_prefix_applies_exactly_to_resolvers_and_is_reported() {
        let mut policy = test_policy(6);
        policy.rules = vec![
            prefix_rule(vec![prefix("192.0.2.64/26")], RuleOrder::Only(vec![cluster_id("gru")])),
            prefix_rule(
                vec![prefix("198.51.100.0/25"), prefix("198.51.100.128/26")],
                RuleOrder::Only(vec![cluster_id("par")]),
            ),
            prefix_rule(vec![prefix("2001:db8::53/128")], RuleOrder::Only(vec![cluster_id("fra")])),
        ];
        let locations = location_table(&[("0.0.0.0", 1)], &[("::", 1)]);
        let map = compile_for_test(&policy, &locations);
        let resolver = |address| first_cluster(&map, map.list_for_resolver(ip(address)));
        let subnet = |address| first_cluster(&map, map.lookup(ip(address)).list);
        assert_eq!((resolver("192.0.2.64"), resolver("192.0.2.63")), (cluster_id("gru"), cluster_id("sin")));
        assert_eq!(subnet("192.0.2.64"), cluster_id("sin"), "a quarter of the /24");
        assert_eq!(
            (resolver("198.51.100.191"), resolver("198.51.100.192")),
            (cluster_id("par"), cluster_id("sin"))
        );
        assert_eq!(subnet("198.51.100.192"), cluster_id("par"), "three quarters of the /24");
        assert_eq!(
            (resolver("2001:db8::53"), resolver("2001:db8::54")),
            (cluster_id("fra"), cluster_id("sin"))
        );
        let formatted: Vec<String> = map
            .long_prefixes
            .iter()
            .map(|long| format!("{} in {}: {}", long.prefix, long.subnet, long.applies_to_subnet))
            .collect();
        assert_eq!(
            formatted,
            [
                "192.0.2.64/26 in 192.0.2.0/24: false",
                "198.51.100.0/25 in 198.51.100.0/24: true",
                "198.51.100.128/26 in 198.51.100.0/24: true",
                "2001:db8::53/128 in 2001:db8::/56: false",
            ]
        );
    }

    #[test]
    fn clients_share_a_list_unless_a_rule_distinguishes_them() {
        let mut locations = location_table(&[("0.0.0.0", 0), ("10.0.0.0", 1), ("11.0.0.0", 4)], &[("::", 0)]);
        locations.locations.push(GeoLocation { asn: Some(64500), ..sample_locations()[1] });
        let mut policy = test_policy(6);
        assert_eq!(compile_for_test(&policy, &locations).lookup(ip("11.0.0.0")).prefix_len, 7);
        policy.rules = vec![PolicyRule {
            clients: ClientMatch { asns: vec![64500], ..ClientMatch::default() },
            order: RuleOrder::Only(vec![cluster_id("fra")]),
            distance_groups: Vec::new(),
            share: None,
            ..PolicyRule::default()
        }];
        let map = compile_for_test(&policy, &locations);
        let entry = map.lookup(ip("11.0.0.0"));
        assert_eq!((first_cluster(&map, entry.list), entry.prefix_len >= 8), (cluster_id("fra"), true));
    }

    #[test]
    fn clients_are_classified_by_cost_gap_to_next_clusters() {
        // Two locations with the same cluster order. Jakarta costs 18 ms more than Singapore from one, and 1
        // ms more from the other.
        let mut locations = location_table(&[("0.0.0.0", 4), ("128.0.0.0", 5)], &[("::", 4)]);
        locations.locations.push(location_at("ID", Continent::Asia, 1.1, 104.0));
        locations.locations.push(location_at("ID", Continent::Asia, -2.2, 105.2));
        let map = compile_for_test(&test_policy(6), &locations);
        let lists = ["1.0.0.0", "129.0.0.0"].map(|address| &map.lists[map.lookup(ip(address)).list as usize]);
        assert_eq!(lists[0].clusters, lists[1].clusters);
        let gaps_ms = lists.map(|list| list.costs_ms[1] - list.costs_ms[0]);
        assert!(gaps_ms[0] > 5.0 && gaps_ms[1] < 5.0, "{gaps_ms:?}");
    }

    #[test]
    fn without_candidates_there_is_one_empty_list() {
        let locations = location_table(&[("0.0.0.0", 1)], &[("::", 0)]);
        let map = build_tries(compile_policy(
            &test_policy(6),
            &[],
            &test_inventory(),
            &locations,
            &Default::default(),
        ));
        assert!(map.lists.iter().all(|list| list.clusters.is_empty()));
        assert_eq!(map.lookup(ip("192.0.2.1")).scope_len, 16);
    }

    #[test]
    fn country_rtt_rows_apply_only_to_that_country() {
        let locations = location_table(&[("0.0.0.0", 0), ("10.0.0.0", 1), ("11.0.0.0", 3)], &[("::", 0)]);
        let mut policy = test_policy(6);
        let malaysia = Country::parse("MY").unwrap();
        let row = |to, ms| RttRow::new(RttSource::Country(malaysia), cluster_id(to), ms);
        policy.rtt_rows = vec![row("sin", 90.0), row("bkk", 30.0)];
        let map = compile_for_test(&policy, &locations);
        assert_eq!(first_cluster(&map, map.lookup(ip("10.1.1.1")).list), cluster_id("bkk"));
        assert_eq!(first_cluster(&map, map.lookup(ip("11.1.1.1")).list), cluster_id("par"));
    }
}
