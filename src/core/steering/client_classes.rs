//! Groups clients into the profiles that a policy can distinguish, and builds the ranked lists that they
//! share.

use hashbrown::HashMap;

use super::prefix_match::PrefixMatchTable;
use super::ranker::{ClassGranularity, ClientClass, ClientCosts, ClusterRanker};
use super::segments::{AddressSegment, for_each_segment};
use crate::base::parallel::join;
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::geo::location::GeoLocation;
use crate::topology::geo::location_table::LocationTable;

/// The maximum number of ranked lists per policy. If more are needed, clients are classified more coarsely.
/// Only the coarsest granularity may exceed this, since its lists cannot be merged further.
pub(crate) const LISTS_MAX: usize = 65_535;
/// The maximum total number of entries in a policy's ranked lists (40 MiB); enforced like [`LISTS_MAX`].
pub(crate) const LIST_ENTRIES_MAX: usize = 1 << 22;

/// The clusters for a class of clients, best first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RankedList {
    pub clusters: Box<[ClusterId]>,
    /// The clusters' costs in ms, averaged over the list's clients; ascending.
    pub costs_ms: Box<[f32]>,
    /// The mean RTT to each cluster in ms, or infinity if it is unknown. Unlike `costs_ms`, these are not
    /// adjusted to the order that rules and shares impose.
    pub path_ms: Box<[f32]>,
    /// The clusters that the list's clients may use in any address family.
    pub allowed: AllowedClusters,
    /// Whether the order is only the default one, because no location, rule or measurement applies to the
    /// list's clients. Never set in a map that gives all clients the same order.
    pub is_unlocated: bool,
    /// Whether the list has a CDN that is meant for its clients' overflow: see [`cdn_ranks`](super::cdn_ranks).
    pub has_overflow_cdn: bool,
    /// The number of clusters at the end of the list that its clients cannot reach.
    pub unreachable_count: u16,
    /// The *tier* of each cluster, ascending: a rule ranks it before all clusters of later tiers, whatever they cost.
    /// Empty if no rule orders the list.
    pub tiers: Box<[u8]>,
}

impl RankedList {
    /// Returns the number of clusters before the unreachable ones. It also applies to the list's current order, because
    /// no penalty moves a cluster behind them.
    #[inline]
    pub(crate) fn reachable_len(&self) -> usize {
        self.clusters.len().saturating_sub(self.unreachable_count.into())
    }

    pub(crate) fn tier_at(&self, rank: usize) -> u8 {
        self.tiers.get(rank).copied().unwrap_or(0)
    }

    /// Returns the mean RTT from the list's clients to `cluster`, if it is known.
    pub(crate) fn rtt_ms(&self, cluster: ClusterId) -> Option<f64> {
        let rank = self.clusters.iter().position(|id| *id == cluster)?;
        self.path_ms.get(rank).copied().filter(|ms| ms.is_finite()).map(f64::from)
    }
}

/// The clusters that a client may use. A ranked list contains only those with addresses in its own family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AllowedClusters {
    /// All clusters of the policy.
    #[default]
    Policy,
    /// The clusters of the list: an `only` rule applies, and all of its clusters have the list's family.
    Listed,
    /// The clusters of the `only` rule with this index, some of which lack the list's family.
    Rule(u32),
}

/// The profile of a location that no address has.
const NO_PROFILE: u32 = u32::MAX;

/// The client profiles that a policy can distinguish: one per combination of location and prefix match.
/// Locations that are equivalent under the policy stay separate, since finding them takes longer than ranking
/// each one.
pub(super) struct ClientProfiles<'a> {
    locations: &'a [GeoLocation],
    /// The location index, prefix match index and segment count of each profile.
    profiles: Vec<(u32, u32, u32)>,
    segment_profiles: SegmentMap,
}

/// Maps each address segment to a number: its profile or its list.
pub(super) struct SegmentMap {
    /// By location, for segments outside all policy prefixes.
    by_location: Vec<u32>,
    /// By location and prefix match.
    by_location_and_match: HashMap<(u32, u32), u32>,
}

impl SegmentMap {
    #[inline]
    pub(super) fn get(&self, segment: AddressSegment) -> u32 {
        match segment.match_id {
            0 => self.by_location[segment.location as usize],
            match_id => self.by_location_and_match[&(segment.location, match_id)],
        }
    }

    /// Counts the segments of a family for each combination of location and prefix match.
    fn count_segments(
        family: IpFamily,
        locations: &LocationTable,
        prefix_matches: &PrefixMatchTable,
    ) -> SegmentMap {
        let mut counts = SegmentMap {
            by_location: vec![0; locations.locations.len()],
            by_location_and_match: HashMap::default(),
        };
        for_each_segment(family, locations, prefix_matches, |segment| {
            let count = match segment.match_id {
                0 => &mut counts.by_location[segment.location as usize],
                match_id => counts.by_location_and_match.entry((segment.location, match_id)).or_insert(0),
            };
            *count = count.saturating_add(1);
        });
        counts
    }
}

impl<'a> ClientProfiles<'a> {
    pub(super) fn new(locations: &'a LocationTable, prefix_matches: &PrefixMatchTable) -> ClientProfiles<'a> {
        let count = |family| move || SegmentMap::count_segments(family, locations, prefix_matches);
        let (v4, v6) = join(count(IpFamily::V4), count(IpFamily::V6));
        let mut profiles: Vec<(u32, u32, u32)> = Vec::with_capacity(locations.locations.len());
        let mut add_profile = |location: u32, match_id: u32, segment_count: u32| {
            profiles.push((location, match_id, segment_count));
            u32::try_from(profiles.len() - 1).expect("the number of client profiles fits in u32")
        };
        let mut by_location = v4.by_location;
        for ((location, segment_count), v6_count) in (0..).zip(&mut by_location).zip(v6.by_location) {
            let total = segment_count.saturating_add(v6_count);
            *segment_count = if total > 0 { add_profile(location, 0, total) } else { NO_PROFILE };
        }
        let mut by_location_and_match = v4.by_location_and_match;
        for (key, segment_count) in v6.by_location_and_match {
            let total = by_location_and_match.entry(key).or_insert(0);
            *total = total.saturating_add(segment_count);
        }
        let mut entries: Vec<_> = by_location_and_match.iter_mut().collect();
        entries.sort_unstable_by_key(|(key, _)| **key);
        for (&(location, match_id), segment_count) in entries {
            *segment_count = add_profile(location, match_id, *segment_count);
        }
        ClientProfiles {
            locations: &locations.locations,
            profiles,
            segment_profiles: SegmentMap { by_location, by_location_and_match },
        }
    }

    pub(super) fn into_segment_lists(self, profile_lists: &[u32]) -> SegmentMap {
        let replace_with_list = |profile: &mut u32| {
            *profile = profile_lists.get(*profile as usize).copied().unwrap_or(NO_PROFILE)
        };
        let mut map = self.segment_profiles;
        map.by_location.iter_mut().for_each(replace_with_list);
        map.by_location_and_match.values_mut().for_each(replace_with_list);
        map
    }

    /// Returns the ranked lists and each profile's list index. Similar profiles share a list, and are told
    /// apart as finely as the limit on the number of lists allows. That limit falls as `candidate_count`
    /// rises.
    pub(super) fn rank_all(
        &self,
        ranker: &ClusterRanker<'_>,
        prefix_matches: &PrefixMatchTable,
        candidate_count: usize,
    ) -> RankedProfiles {
        let max_lists = LISTS_MAX.min(LIST_ENTRIES_MAX / candidate_count.max(1));
        let [finer @ .., coarsest] = ClassGranularity::ALL;
        let within_limit = finer
            .into_iter()
            .find_map(|granularity| self.rank_at_granularity(ranker, prefix_matches, granularity, max_lists));
        within_limit.unwrap_or_else(|| {
            self.rank_at_granularity(ranker, prefix_matches, coarsest, usize::MAX)
                .expect("ranking clusters cannot fail when the number of rankings is unlimited")
        })
    }

    /// Returns `None` if `granularity` needs more than `max_lists` lists.
    fn rank_at_granularity(
        &self,
        ranker: &ClusterRanker<'_>,
        prefix_matches: &PrefixMatchTable,
        granularity: ClassGranularity,
        max_lists: usize,
    ) -> Option<RankedProfiles> {
        let classify = |profiles| {
            move || {
                RankedListsBuilder::new(
                    ranker,
                    prefix_matches,
                    granularity,
                    self.locations,
                    profiles,
                    max_lists,
                )
            }
        };

        let (first, second) = self.profiles.split_at(self.profiles.len() / 2);
        let (first, second) = join(classify(first), classify(second));
        let mut first = first?;
        let second = second?;
        first.append(second);
        if first.sums.len() > max_lists {
            return None;
        }

        let vantages = first.sums.iter().map(|sum| sum.class.vantage).collect();
        let shares: Vec<u8> = first.sums.iter().map(|sum| sum.class.share).collect();
        let mut lists: Vec<RankedList> =
            first.sums.into_iter().map(|sum| sum.into_ranked_list(ranker)).collect();
        let has_one_order = lists.iter().all(|list| list.clusters == lists[0].clusters);
        if has_one_order && shares.iter().all(|share| *share == shares[0]) {
            lists.iter_mut().for_each(|list| list.is_unlocated = false);
        }

        Some(RankedProfiles {
            lists,
            vantages,
            shares,
            profile_lists: first.profile_lists,
            granularity,
            is_rule_used: first.is_rule_used,
        })
    }

    /// Yields each profile's location and prefix match index.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a GeoLocation, u32)> {
        self.profiles.iter().map(|&(location, match_id, _)| (&self.locations[location as usize], match_id))
    }
}

/// The ranked lists that client profiles share.
pub(super) struct RankedProfiles {
    pub(super) lists: Vec<RankedList>,
    /// The vantage point of each list's clients.
    pub(super) vantages: Vec<u8>,
    /// The share that splits each list's clients, or [`NO_SHARE`](super::ranker::NO_SHARE).
    pub(super) shares: Vec<u8>,
    /// Each profile's list index.
    pub(super) profile_lists: Vec<u32>,
    /// How finely clients were classified.
    pub(super) granularity: ClassGranularity,
    /// Whether each rule applies to any client.
    pub(super) is_rule_used: Vec<bool>,
}

/// Ranked lists under construction, and the list of each profile.
struct RankedListsBuilder {
    classes: HashMap<ClientClass, u32>,
    sums: Vec<ListCostSum>,
    profile_lists: Vec<u32>,
    /// Whether each rule applies to any of these profiles.
    is_rule_used: Vec<bool>,
    cost_buffer: Vec<f64>,
}

impl RankedListsBuilder {
    /// Groups `profiles` into classes that can share a ranked list, and sums each class's RTTs per cluster.
    /// Each profile is (location index, prefix match index, segment count). Returns `None` if there are more
    /// than `max_lists` classes.
    fn new(
        ranker: &ClusterRanker<'_>,
        prefix_matches: &PrefixMatchTable,
        granularity: ClassGranularity,
        locations: &[GeoLocation],
        profiles: &[(u32, u32, u32)],
        max_lists: usize,
    ) -> Option<RankedListsBuilder> {
        let mut builder = RankedListsBuilder {
            classes: HashMap::default(),
            sums: Vec::new(),
            profile_lists: Vec::with_capacity(profiles.len()),
            is_rule_used: (0..ranker.rule_count()).map(|rule| ranker.is_idle_avoid(rule)).collect(),
            cost_buffer: Vec::new(),
        };

        let mut client_costs = ClientCosts::default();
        let mut class = ClientClass::default();
        // Profiles with the same location are adjacent here. Most share their costs.
        let mut costed_location = None;
        let mut weights = HashMap::default();
        for &(location_index, match_id, segment_count) in profiles {
            let location = &locations[location_index as usize];
            let prefix_match = &prefix_matches.matches[match_id as usize];
            let has_own_costs = ranker.has_own_costs(prefix_match);
            if costed_location != Some(location_index) || has_own_costs {
                builder.flush_costs(ranker, &client_costs, &mut weights);
                ranker.compute_costs(location, prefix_match, &mut client_costs);
                costed_location = (!has_own_costs).then_some(location_index);
                for (rule, _) in ranker.find_avoiding_rules(location, prefix_match) {
                    builder.is_rule_used[*rule] = true;
                }
            } else {
                ranker.sort_by_cost(&mut client_costs);
            }

            let rule = ranker.find_rule(location, prefix_match);
            if let Some(rule) = rule {
                builder.is_rule_used[rule] = true;
            }
            ranker.classify(rule, &mut client_costs, granularity, &mut class);
            let list = builder.get_or_create_list(&class, || ranker.candidate_order(&class));
            if builder.sums.len() > max_lists {
                return None;
            }
            *weights.entry(list).or_insert(0.0) += f64::from(segment_count);
            builder.profile_lists.push(list);
        }

        builder.flush_costs(ranker, &client_costs, &mut weights);
        Some(builder)
    }

    /// Adds `client_costs` to the sums of the lists in `weights`, which maps a list's index to how many of
    /// its segments have these RTTs, and is drained.
    fn flush_costs(
        &mut self,
        ranker: &ClusterRanker<'_>,
        client_costs: &ClientCosts,
        weights: &mut HashMap<u32, f64>,
    ) {
        for (list, weight) in weights.drain() {
            let sum = &mut self.sums[list as usize];
            ranker.fill_ordered_costs(&sum.class, &sum.order, client_costs, &mut self.cost_buffer);
            sum.segment_count += weight;
            for ((total, cost), &position) in sum.totals.iter_mut().zip(&self.cost_buffer).zip(&sum.order) {
                total.cost_ms += cost * weight;
                if let Some(ms) = ranker.path_ms(position, client_costs) {
                    total.path_ms += ms * weight;
                    total.path_weight += weight;
                }
            }
        }
    }

    fn get_or_create_list(&mut self, class: &ClientClass, order: impl FnOnce() -> Vec<usize>) -> u32 {
        if let Some(&list) = self.classes.get(class) {
            return list;
        }
        let list = u32::try_from(self.sums.len()).expect("the number of client classes fits in u32");
        let order = order();
        let totals = vec![CostTotal::default(); order.len()];
        self.classes.insert(class.clone(), list);
        self.sums.push(ListCostSum { class: class.clone(), order, totals, segment_count: 0.0 });
        list
    }

    /// `other` was built from the next batch of profiles.
    fn append(&mut self, other: RankedListsBuilder) {
        let lists: Vec<u32> = other
            .sums
            .into_iter()
            .map(|sum| {
                let list = self.get_or_create_list(&sum.class, || sum.order);
                self.sums[list as usize].merge(sum.segment_count, &sum.totals);
                list
            })
            .collect();
        self.profile_lists.extend(other.profile_lists.iter().map(|&list| lists[list as usize]));
        self.is_rule_used.iter_mut().zip(other.is_rule_used).for_each(|(is_used, other)| *is_used |= other);
    }
}

/// A ranked list under construction, with the weighted sums of its clients' costs.
struct ListCostSum {
    class: ClientClass,
    order: Vec<usize>,
    totals: Vec<CostTotal>,
    segment_count: f64,
}

/// The sums for one cluster of a list, weighted by the number of address ranges.
#[derive(Clone, Copy, Default)]
struct CostTotal {
    cost_ms: f64,
    path_ms: f64,
    /// The weight of the clients whose RTT is known.
    path_weight: f64,
}

impl ListCostSum {
    fn merge(&mut self, segment_count: f64, totals: &[CostTotal]) {
        self.segment_count += segment_count;
        for (total, other) in self.totals.iter_mut().zip(totals) {
            total.cost_ms += other.cost_ms;
            total.path_ms += other.path_ms;
            total.path_weight += other.path_weight;
        }
    }

    /// Each cluster's cost is the mean over the segments that share the list.
    fn into_ranked_list(self, ranker: &ClusterRanker<'_>) -> RankedList {
        let mean_path_ms = |total: &CostTotal| {
            if total.path_weight > 0.0 { (total.path_ms / total.path_weight) as f32 } else { f32::INFINITY }
        };

        let mut entries = Vec::new();
        for (&position, total) in self.order.iter().zip(&self.totals) {
            entries.push((
                (ranker.cluster_at(position), mean_path_ms(total)),
                total.cost_ms / self.segment_count,
            ));
        }
        self.class.cdns.reorder(&mut entries);

        RankedList {
            tiers: self.class.tiers(self.order.len()),
            clusters: entries.iter().map(|((cluster, _), _)| *cluster).collect(),
            costs_ms: entries.iter().map(|(_, cost_ms)| *cost_ms as f32).collect(),
            path_ms: entries.iter().map(|((_, path_ms), _)| *path_ms).collect(),
            has_overflow_cdn: self.class.cdns.has_overflow_cdn,
            allowed: self.class.allowed,
            is_unlocated: self.class.is_unlocated,
            unreachable_count: self.class.unreachable.len() as u16,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steering::prefix_match::tests::{prefix_rule, test_policy};
    use crate::steering::rank::tests::{cluster_id, test_inventory};
    use crate::steering::rules::RuleOrder;
    use crate::topology::geo::location::GeoPoint;
    use crate::topology::geo::location_table::LocationRange;

    /// Returns locations all over the globe, each with its own address range.
    fn global_grid() -> LocationTable {
        let grid = (-8..=8).flat_map(|lat| {
            (-17..=17).map(move |lon| GeoPoint::new(f64::from(lat) * 10.0, f64::from(lon) * 10.0))
        });
        let on_grid = grid.map(|point| GeoLocation { point, ..GeoLocation::default() });
        let distinct: Vec<GeoLocation> = [GeoLocation::default()].into_iter().chain(on_grid).collect();
        let count = distinct.len() as u32;
        let v4 = (0..count)
            .map(|location| LocationRange { start: location << 12, location_id: location })
            .collect();
        LocationTable { locations: distinct, v4: Vec::into(v4), v6: Vec::new().into() }
    }

    #[test]
    fn coarser_granularity_is_used_when_there_are_too_many_lists() {
        let policy = test_policy(6);
        let inventory = test_inventory();
        let locations = global_grid();
        let ranker = ClusterRanker::new(&policy, &policy.clusters, &inventory);
        let prefix_matches = PrefixMatchTable::new(&policy);
        let profiles = ClientProfiles::new(&locations, &prefix_matches);
        let lists = |granularity, max_lists| {
            profiles.rank_at_granularity(&ranker, &prefix_matches, granularity, max_lists)
        };
        let counts: Vec<usize> = ClassGranularity::ALL[..4]
            .iter()
            .map(|&granularity| lists(granularity, LISTS_MAX).unwrap().lists.len())
            .collect();
        assert!(counts.is_sorted_by(|a, b| a > b), "{counts:?}");
        assert_eq!(counts[3], 7, "one list per cluster, plus one for locations without coordinates");
        assert!(
            lists(ClassGranularity::FINEST, counts[0]).is_some()
                && lists(ClassGranularity::FINEST, counts[0] - 1).is_none()
        );
        // The first cluster is the nearest one at any granularity.
        let firsts = ClassGranularity::ALL.map(|granularity| {
            let RankedProfiles { lists, profile_lists, .. } = lists(granularity, LISTS_MAX).unwrap();
            profile_lists.iter().map(|&list| lists[list as usize].clusters[0]).collect::<Vec<ClusterId>>()
        });
        assert!(firsts.iter().all(|clusters| *clusters == firsts[0]));
    }

    #[test]
    fn rule_has_one_list_at_coarsest_granularity() {
        let mut policy = test_policy(6);
        let inventory = test_inventory();
        let locations = global_grid();
        policy.rules = vec![prefix_rule(vec![], RuleOrder::Prefer(vec![cluster_id("bkk")]))];
        let ranker = ClusterRanker::new(&policy, &policy.clusters, &inventory);
        let prefix_matches = PrefixMatchTable::new(&policy);
        let profiles = ClientProfiles::new(&locations, &prefix_matches);
        let RankedProfiles { lists, .. } = profiles
            .rank_at_granularity(&ranker, &prefix_matches, ClassGranularity::ALL[4], LISTS_MAX)
            .unwrap();
        // Plus one list for locations without coordinates.
        assert_eq!(lists.len(), 2);
        assert!(lists.iter().all(|list| list.clusters[0] == cluster_id("bkk") && list.clusters.len() == 6));
    }
}
