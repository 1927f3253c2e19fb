//! Computes the clusters' shares from the answers of the last minute.
//!
//! The query counters record which cluster an answer pointed to, and whether it was the client's first
//! choice, but not which cluster the client preferred. Rerouted answers are therefore attributed to a failed
//! cluster only if no other cluster sends its clients to the same destinations.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::{
    ClusterFailover, ClusterShare, ClusterShareBasis, ClusterShares, FailoverDestination, MIN_SHARE_QUERIES,
    QueryShareWindow, is_in_rotation, is_out_of_rotation,
};
use crate::authority::impact::address_shares::{AddressSpaceShares, ServiceShare};
use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::topology::cluster::IpFamily;

/// The period over which shares of queries are measured.
const SHARE_WINDOW: Duration = Duration::from_secs(60);
/// How far the period is extended while it has too few queries.
const MAX_SHARE_WINDOW: Duration = Duration::from_mins(5);
/// The minimum time between two computations of the shares of address space, unless the configuration changes
/// or a cluster leaves or enters rotation. With thousands of nodes, there is a new snapshot every second.
const ADDRESS_REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of destinations listed for one cluster.
const MAX_DESTINATIONS: usize = 10;

/// The answers that pointed to one cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterAnswers {
    pub total: u64,
    /// The answers for clients whose first choice was another cluster or was not usable.
    pub rerouted: u64,
}

type AnswersByCluster = HashMap<Arc<str>, ClusterAnswers>;
type ClusterNames = BTreeSet<Arc<str>>;

/// Tracks each cluster's share of traffic, and the traffic of the clusters that are out of rotation.
#[derive(Debug, Default)]
pub(crate) struct ShareTracker {
    /// The recent answers, oldest first.
    window: VecDeque<WindowSlice>,
    out_of_rotation: ClusterNames,
    address_space: AddressSpaceShares,
    /// The snapshot and plan for which `address_space` was computed, and when.
    address_source: Option<(Weak<Snapshot>, Weak<Plan>, Instant)>,
    outages: BTreeMap<Arc<str>, OutageTraffic>,
}

/// The answers between two readings of the counters.
#[derive(Debug)]
struct WindowSlice {
    start: Instant,
    answers: AnswersByCluster,
    total: u64,
    /// The clusters that were in rotation at the end. Slices share the set as long as it does not change.
    in_rotation: Arc<ClusterNames>,
}

/// The traffic of one cluster that is out of rotation.
#[derive(Debug)]
struct OutageTraffic {
    before: ClusterShare,
    /// Includes the clients that the cluster had taken over. `None` if it was not seen to have any clients.
    most_affected: Option<ServiceShare>,
    /// The clusters that serve its clients, including itself. `None` until the first answers are attributed.
    destinations: Option<ClusterNames>,
    /// The answers that each destination has taken over since the destinations last changed.
    moved: BTreeMap<Arc<str>, u64>,
}

impl ShareTracker {
    /// Records the `answers` of `period`, which ended with `snapshot`. `recorded_share` looks up the share of
    /// queries that a cluster had when it was last in rotation, for outages that began before a restart or at
    /// a time with few queries.
    pub(crate) fn update_shares(
        &mut self,
        snapshot: &Arc<Snapshot>,
        answers: AnswersByCluster,
        period: Range<Instant>,
        recorded_share: impl Fn(&str) -> Option<f64>,
    ) -> ClusterShares {
        let out = select_clusters(snapshot, is_out_of_rotation);
        let has_rotation_changed = out != self.out_of_rotation;
        let previous =
            (has_rotation_changed || self.is_address_space_stale(snapshot, period.end)).then(|| {
                self.address_source =
                    Some((Arc::downgrade(snapshot), Arc::downgrade(&snapshot.plan), period.end));
                std::mem::replace(&mut self.address_space, AddressSpaceShares::new(snapshot))
            });

        if has_rotation_changed {
            self.outages.retain(|name, _| out.contains(name));
            for name in out.difference(&self.out_of_rotation) {
                if is_unbooted(snapshot, name) {
                    continue;
                }

                let before = match self.share_while_in_rotation(name).or_else(|| recorded_share(name)) {
                    Some(fraction) => ClusterShare { fraction, of: ClusterShareBasis::Queries },
                    None => {
                        let served = previous.as_ref().and_then(|previous| previous.served.get(name));
                        let served = served.filter(|share| **share > 0.0);
                        let fraction =
                            served.or(self.address_space.preferred.get(name)).copied().unwrap_or(0.0);
                        ClusterShare { fraction, of: ClusterShareBasis::AddressSpace }
                    }
                };
                // A cluster that no client gets, such as an unused one, has no traffic to follow.
                if before.fraction > 0.0 || self.address_space.moves.contains_key(name) {
                    let most_affected =
                        previous.as_ref().and_then(|previous| previous.largest_served.get(name)).cloned();
                    let outage =
                        OutageTraffic { before, most_affected, destinations: None, moved: BTreeMap::new() };
                    self.outages.insert(Arc::clone(name), outage);
                }
            }
            self.out_of_rotation = out;
        }

        self.attribute_rerouted_answers(&answers);
        self.extend_window(answers, select_clusters(snapshot, is_in_rotation), &period);
        self.collect_shares(&snapshot.plan, period.end)
    }

    /// Returns `true` if there is no estimate, the configuration has changed, or `snapshot` is newer and the
    /// refresh interval has passed.
    fn is_address_space_stale(&self, snapshot: &Arc<Snapshot>, now: Instant) -> bool {
        self.address_source.as_ref().is_none_or(|(source, plan, computed_at)| {
            let is_due = now.saturating_duration_since(*computed_at) >= ADDRESS_REFRESH_INTERVAL;
            plan.as_ptr() != Arc::as_ptr(&snapshot.plan) || is_due && source.as_ptr() != Arc::as_ptr(snapshot)
        })
    }

    /// Returns the fraction of recent queries that `cluster` got while it was in rotation, or `None` if there
    /// were too few queries at those times.
    fn share_while_in_rotation(&self, cluster: &str) -> Option<f64> {
        let slices = || self.window.iter().filter(|slice| slice.in_rotation.contains(cluster));
        let total: u64 = slices().map(|slice| slice.total).sum();
        let own: u64 = slices().filter_map(|slice| slice.answers.get(cluster)).map(|own| own.total).sum();
        (total >= MIN_SHARE_QUERIES).then(|| own as f64 / total as f64)
    }

    /// Attributes the answers for rerouted clients to the unavailable cluster that they prefer, where that is
    /// unambiguous.
    fn attribute_rerouted_answers(&mut self, answers: &AnswersByCluster) {
        let moves = &self.address_space.moves;
        let destinations_of = |name: &Arc<str>| -> ClusterNames {
            moves.get(name).into_iter().flat_map(|to| to.keys()).cloned().collect()
        };

        // For each cluster, those whose rerouted clients it may get, including its own if it fails open.
        let mut sources: HashMap<Arc<str>, ClusterNames> = HashMap::new();
        let flows = moves.iter().flat_map(|(from, to)| to.keys().map(move |to| (from, to)));
        for (from, to) in flows.chain(self.outages.keys().map(|name| (name, name))) {
            sources.entry(Arc::clone(to)).or_default().insert(Arc::clone(from));
        }

        let is_only_outage = self.outages.len() == 1;
        for (name, outage) in &mut self.outages {
            let mut destinations = destinations_of(name);
            destinations.insert(Arc::clone(name));
            let is_exclusive =
                destinations.iter().all(|to| sources.get(to).is_some_and(|from| from.len() == 1));
            let destinations = if is_exclusive { destinations } else { ClusterNames::new() };
            // After a change, the latest answers are a mix of the old and the new routing.
            if is_exclusive && outage.destinations.as_ref().is_none_or(|known| *known == destinations) {
                // Clients without a location have no address space, so their destination may be unlisted.
                let is_attributable =
                    |to: &Arc<str>| destinations.contains(to) || is_only_outage && !sources.contains_key(to);
                for (to, count) in
                    answers.iter().filter(|(to, count)| count.rerouted > 0 && is_attributable(to))
                {
                    *outage.moved.entry(Arc::clone(to)).or_default() += count.rerouted;
                }
            } else {
                outage.moved.clear();
            }
            outage.destinations = Some(destinations);
        }
    }

    /// Also drops slices that are no longer needed. `in_rotation` names the clusters that were usable at the
    /// end of `period`.
    fn extend_window(
        &mut self,
        answers: AnswersByCluster,
        in_rotation: ClusterNames,
        period: &Range<Instant>,
    ) {
        let in_rotation = match self.window.back() {
            Some(last) if *last.in_rotation == in_rotation => Arc::clone(&last.in_rotation),
            _ => Arc::new(in_rotation),
        };
        self.window.push_back(WindowSlice {
            start: period.start,
            total: answers.values().map(|count| count.total).sum(),
            answers,
            in_rotation,
        });
        let mut total: u64 = self.window.iter().map(|slice| slice.total).sum();
        while let Some(oldest) = self.window.front() {
            let age = period.end.saturating_duration_since(oldest.start);
            let is_needed = age <= SHARE_WINDOW || total - oldest.total < MIN_SHARE_QUERIES;
            if is_needed && age <= MAX_SHARE_WINDOW {
                break;
            }
            total -= oldest.total;
            self.window.pop_front();
        }
    }

    /// Shares are measured in recent queries, or estimated from address space if there were too few.
    fn collect_shares(&self, plan: &Plan, now: Instant) -> ClusterShares {
        let mut counts: HashMap<&str, u64> = HashMap::new();
        for (name, count) in self.window.iter().flat_map(|slice| &slice.answers) {
            *counts.entry(name).or_default() += count.total;
        }
        // Omits the answers for clusters that a reload has removed, so that the shares add up.
        let names = || plan.inventory.clusters.iter().map(|cluster| &cluster.key);
        let count_of = |name: &Arc<str>| counts.get(&**name).copied().unwrap_or(0);
        let queries: u64 = names().map(count_of).sum();

        let start = self.window.front().map_or(now, |oldest| oldest.start);
        let seconds = now.saturating_duration_since(start).as_secs_f64().round() as u64;
        let recent_queries = QueryShareWindow { seconds, queries };
        let window = (queries >= MIN_SHARE_QUERIES).then_some(recent_queries);

        let share_of = |name: &Arc<str>| match window {
            Some(_) => ClusterShare {
                fraction: count_of(name) as f64 / queries as f64,
                of: ClusterShareBasis::Queries,
            },
            None => ClusterShare {
                fraction: self.address_space.served.get(name).copied().unwrap_or(0.0),
                of: ClusterShareBasis::AddressSpace,
            },
        };
        let failovers = self
            .outages
            .iter()
            .map(|(name, outage)| (Arc::clone(name), self.describe_failover(name, outage)));
        let shed = self.address_space.shed.iter();
        let shed_to = shed.map(|(name, to)| (Arc::clone(name), rank_destinations(name, to, 0.0)));
        ClusterShares {
            window,
            recent_queries,
            current: names().map(|name| (Arc::clone(name), share_of(name))).collect(),
            most_affected: self.address_space.largest.clone(),
            failovers: failovers.collect(),
            shed_to: shed_to.collect(),
        }
    }

    /// The split is measured in queries if enough were attributed to `outage`, and otherwise estimated from
    /// address space.
    fn describe_failover(&self, name: &Arc<str>, outage: &OutageTraffic) -> ClusterFailover {
        let (to, to_of) = if outage.moved.values().sum::<u64>() >= MIN_SHARE_QUERIES {
            let moved = outage.moved.iter().map(|(to, count)| (Arc::clone(to), *count as f64));
            (rank_destinations(name, &moved.collect(), 0.0), ClusterShareBasis::Queries)
        } else {
            let preferred = self.address_space.preferred.get(name).copied().unwrap_or(1.0);
            let moves = self.address_space.moves.get(name);
            (
                moves.map_or_default(|moves| rank_destinations(name, moves, preferred)),
                ClusterShareBasis::AddressSpace,
            )
        };
        let most_affected = outage.most_affected.as_ref().or(self.address_space.largest.get(name)).cloned();
        ClusterFailover { before: outage.before, most_affected, to, to_of }
    }
}

/// Returns the largest destinations other than `source`. Their fractions are of all that has `moved`, or of
/// `min_total` if that is more.
fn rank_destinations(
    source: &str,
    moved: &BTreeMap<Arc<str>, f64>,
    min_total: f64,
) -> Vec<FailoverDestination> {
    let total = moved.values().sum::<f64>().max(min_total);
    let mut destinations = Vec::new();
    for (cluster, amount) in moved {
        if **cluster != *source {
            destinations.push(FailoverDestination { cluster: Arc::clone(cluster), fraction: amount / total });
        }
    }

    destinations.sort_by(|a, b| b.fraction.total_cmp(&a.fraction));
    destinations.truncate(MAX_DESTINATIONS);
    destinations
}

/// Returns whether the cluster is new and none of its addresses has been up, so that it has never had traffic.
fn is_unbooted(snapshot: &Snapshot, name: &str) -> bool {
    let plan = &*snapshot.plan;
    let Some(id) = plan.inventory.find_id(name) else { return false };
    let cluster = plan.inventory.cluster(id);

    let mut unbooted = [0_usize; 2];
    for (kind, live) in plan.pool_kinds.iter().zip(&snapshot.pools[id].pools) {
        let count = &mut unbooted[kind.family as usize];
        *count = live.unbooted.len().max(*count);
    }
    unbooted != [0, 0] && unbooted == IpFamily::ALL.map(|family| cluster.members(family).count())
}

fn select_clusters(snapshot: &Snapshot, predicate: fn(&ClusterPools) -> bool) -> ClusterNames {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    clusters.filter(|(_, pools)| predicate(pools)).map(|(cluster, _)| Arc::clone(&cluster.key)).collect()
}
