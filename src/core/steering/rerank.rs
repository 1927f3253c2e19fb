//! Reranks lists for current conditions: demotes clusters with a degraded path, and lets slots of full
//! clusters start further down the list.
//!
//! Only whole lists change, never the prefix map, so ECS scopes stay the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::balance::output::{ClusterBalance, ShedShare, StartRanks};
use super::balance::second_choice::SecondChoices;
use super::client_classes::RankedList;
use super::reserve::OpenReserves;
use super::rules::QualityWeight;
use super::slots::SLOTS;
use crate::topology::cluster::ClusterId;

/// How long a path must be degraded before its penalty rises. When all paths degrade together, some are
/// measured earlier than others; the delay avoids moving clients in the meantime.
pub const PENALTY_HOLD: Duration = Duration::from_secs(30);
/// The minimum change of a penalty, in ms. [`PENALTY_STEP_FRACTION`] applies instead if it is larger.
pub(crate) const PENALTY_STEP_MS: f32 = 5.0;
/// The minimum change of a penalty, as a fraction of its current value. [`PENALTY_STEP_MS`] applies instead
/// if it is larger.
pub(crate) const PENALTY_STEP_FRACTION: f32 = 0.25;
/// The maximum penalty, in ms. A cluster that far away is effectively unreachable.
pub(crate) const PENALTY_MAX_MS: f32 = 10_000.0;
/// How long a path must be better before its penalty falls. A cluster without clients responds quickly, so a
/// short delay would bring clients back too early.
pub const PENALTY_RELEASE: Duration = Duration::from_mins(5);
/// The maximum release delay. The delay starts at [`PENALTY_RELEASE`] and doubles whenever a penalty rises
/// again within this time after it fell.
pub(crate) const PENALTY_RELEASE_MAX: Duration = Duration::from_hours(1);

/// A cluster's penalty under one policy: how much worse than its baseline the path is, with damping. It rises
/// quickly and falls slowly.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct PathPenalty {
    /// The penalty in whole milliseconds.
    pub ms: f32,
    pending_increase: Option<PendingPenalty>,
    pending_decrease: Option<PendingPenalty>,
    /// When the penalty last fell; cleared when it rises again.
    last_decrease: Option<Instant>,
    /// How many times in a row the penalty rose again soon after it fell.
    flaps: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct PendingPenalty {
    since: Instant,
    /// Of the target values seen in this period, the one closest to the current penalty, in ms.
    target_ms: f32,
}

impl PathPenalty {
    /// `rise_ms` is the path's latency above its baseline; `None` means unknown and counts as no rise. The
    /// penalty changes only once the change has lasted for a while.
    pub(crate) fn update(&mut self, rise_ms: Option<f32>, quality: QualityWeight, now: Instant) {
        let latest_ms = undamped_penalty_ms(rise_ms.unwrap_or(0.0), quality);
        let step = (self.ms * PENALTY_STEP_FRACTION).max(PENALTY_STEP_MS);
        self.pending_increase = self.pending_increase.filter(|_| latest_ms >= self.ms + step);
        self.pending_decrease = self.pending_decrease.filter(|_| latest_ms <= self.ms - step);
        if latest_ms >= self.ms + step {
            let pending =
                self.pending_increase.get_or_insert(PendingPenalty { since: now, target_ms: latest_ms });
            pending.target_ms = pending.target_ms.min(latest_ms);
            let PendingPenalty { since, target_ms } = *pending;
            if now.saturating_duration_since(since) >= PENALTY_HOLD {
                self.increase_to(target_ms, now);
            }
        } else if latest_ms <= self.ms - step {
            let release = self.release_delay();
            let pending =
                self.pending_decrease.get_or_insert(PendingPenalty { since: now, target_ms: latest_ms });
            pending.target_ms = pending.target_ms.max(latest_ms);
            if now.saturating_duration_since(pending.since) >= release {
                self.ms = pending.target_ms;
                self.pending_decrease = None;
                self.last_decrease = Some(now);
            }
        }
    }

    /// Keeps the current penalty, and discards any pending change. Call while the path cannot be measured.
    pub(crate) fn reset_pending(&mut self) {
        self.pending_increase = None;
        self.pending_decrease = None;
    }

    /// If the penalty fell recently, counts a flap, which makes it slower to fall again.
    fn increase_to(&mut self, ms: f32, now: Instant) {
        let is_recent = |fell_at: Instant| now.saturating_duration_since(fell_at) < PENALTY_RELEASE_MAX;
        match self.last_decrease.take() {
            Some(fell_at) if is_recent(fell_at) => self.flaps += 1,
            Some(_) => self.flaps = 0,
            None => {}
        }
        self.ms = ms;
        self.pending_increase = None;
    }

    /// Returns how long the path must be better before the penalty falls. This doubles with each flap, up to
    /// a limit.
    fn release_delay(&self) -> Duration {
        PENALTY_RELEASE.saturating_mul(1 << self.flaps.min(8)).min(PENALTY_RELEASE_MAX)
    }
}

/// Returns the penalty in whole ms for a latency of `rise_ms` above the baseline, before
/// [`PathPenalty::update`] damps the change.
pub(crate) fn undamped_penalty_ms(rise_ms: f32, quality: QualityWeight) -> f32 {
    let excess = (rise_ms - quality.tolerate_ms).max(0.0);
    (excess * quality.weight).min(PENALTY_MAX_MS).round()
}

/// The current state of one reranked list.
#[derive(Clone, Debug, PartialEq)]
pub struct RerankedList {
    /// The clusters by current cost, best first; `None` if the order is unchanged.
    pub clusters: Option<Box<[ClusterId]>>,
    /// The clusters' costs with current penalties, in ms, in the order of the clusters.
    pub costs_ms: Box<[f32]>,
    /// The rank at which each slot starts; `None` if all start at rank 0.
    pub start_ranks: Option<Arc<StartRanks>>,
    /// The slots, sorted by their start rank, if load divides them among several clusters. A slow start or a client
    /// limit does not count, because it has the same effect without load balancing.
    pub divided_slots: Option<Box<[u8; SLOTS as usize]>>,
}

/// Returns [`RerankedList::divided_slots`], or `None` if all slots start at the same rank.
pub fn sort_slots_by_rank(start_ranks: &StartRanks) -> Option<Box<[u8; SLOTS as usize]>> {
    if start_ranks.iter().all(|rank| *rank == start_ranks[0]) {
        return None;
    }

    let mut slots: Box<[u8; SLOTS as usize]> = Box::new(std::array::from_fn(|slot| slot as u8));
    slots.sort_by_key(|slot| start_ranks[usize::from(*slot)]);
    Some(slots)
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RerankedGroup {
    /// The reranked lists by index, with `None` for an unchanged list. Empty if all are unchanged.
    pub lists: Vec<Option<RerankedList>>,
}

/// The keys of a cluster, one of its nodes, and a check.
pub type NodeLoadSource = (Arc<str>, Arc<str>, Arc<str>);

/// All current changes to ranked lists.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RankAdjustments {
    /// The plan's groups, by index.
    pub groups: Vec<RerankedGroup>,
    /// Penalties in ms, by group and cluster. Empty if there are none.
    pub penalties: Vec<Vec<f32>>,
    /// In a fleet, the penalties by vantage region, group and cluster. Empty if all clients get the same
    /// penalties.
    pub vantage_penalties: Vec<Vec<Vec<f32>>>,
    /// Each cluster's load balancing state, by index. Empty if load is not balanced.
    pub cluster_balances: Vec<ClusterBalance>,
    /// The demand that no cluster can carry, in capacity units.
    pub shortage: f64,
    pub open_reserves: OpenReserves,
    pub second_choices: SecondChoicesByList,
    /// By cluster, for how many slots it may be an additional address of `spread_answers`. Empty if none is limited.
    pub spread_limits: Vec<u8>,
    /// The clusters that shed clients, by key.
    pub shed_shares: BTreeMap<Arc<str>, ShedShare>,
    /// The reported utilization of each cluster that is far above its capacity or stays full, by key. Also set
    /// without `[balance]`.
    pub overloads: BTreeMap<Arc<str>, f64>,
    /// The same for each node that stays full although its cluster had spare capacity, by cluster and node key.
    pub full_nodes: BTreeMap<(Arc<str>, Arc<str>), f64>,
    /// The nodes that get no new clients because they are full, and the rest of their cluster is not. They stay in rotation
    /// for every other purpose.
    pub omitted_nodes: OmittedNodes,
    /// The keys of the clusters whose nodes in slow start get their full share of its clients, because another node was full.
    pub cut_slow_starts: BTreeSet<Arc<str>>,
    /// The counters that count as unreported, because they read almost nothing next to busy nodes.
    pub implausible_loads: BTreeSet<NodeLoadSource>,
    /// By cluster key.
    pub missing_loads: BTreeMap<Arc<str>, MissingLoad>,
}

/// By group and list. Empty without load reports.
pub type SecondChoicesByList = Vec<Vec<Option<Arc<SecondChoices>>>>;

/// Node keys by cluster key. No set is empty.
pub type OmittedNodes = BTreeMap<Arc<str>, BTreeSet<Arc<str>>>;

/// A source that should report a cluster's load, but has long had none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingLoad {
    /// `None` for pushed reports.
    pub check: Option<Arc<str>>,
    pub has_other_source: bool,
}

impl RankAdjustments {
    /// See [`RankAdjustments::omitted_nodes`].
    pub fn is_node_omitted(&self, cluster: &str, node: &str) -> bool {
        self.omitted_nodes.get(cluster).is_some_and(|nodes| nodes.contains(node))
    }

    /// Returns `None` if the list is unchanged. `group` is the index of the service group that uses it.
    #[inline]
    pub(crate) fn reranked_list(&self, group: u16, list: u32) -> Option<&RerankedList> {
        self.groups.get(usize::from(group))?.lists.get(list as usize)?.as_ref()
    }

    /// Returns the cluster that the load balancer expects a slot to get if its current one fails. It may be ten seconds
    /// old, and so be closed, or be the current one.
    pub(crate) fn second_choice(&self, group: u16, list: u32, slot: u8) -> Option<ClusterId> {
        let choices = self.second_choices.get(usize::from(group))?.get(list as usize)?.as_ref()?;
        Some(choices[usize::from(slot % SLOTS)])
    }

    /// Returns the penalty in ms. `vantage` is the region nearest to the clients; `None` selects the
    /// penalties that are not specific to one.
    pub fn penalty_for(&self, vantage: Option<u8>, group: u16, cluster: ClusterId) -> f32 {
        let group_penalties = self.penalties_for(vantage).get(usize::from(group));
        group_penalties.and_then(|penalties| penalties.get(usize::from(cluster.0))).copied().unwrap_or(0.0)
    }

    /// Returns the penalties in ms, by group and cluster. `vantage` is as for `penalty_for`.
    pub(crate) fn penalties_for(&self, vantage: Option<u8>) -> &[Vec<f32>] {
        vantage
            .and_then(|vantage| self.vantage_penalties.get(usize::from(vantage)))
            .unwrap_or(&self.penalties)
    }
}

/// Adds each cluster's penalty to its cost, and sorts each [tier](RankedList::tiers) by the sums. Returns the new order
/// (`None` if unchanged) and the sums in that order, raised so that they never decrease.
pub(crate) fn rerank(
    list: &RankedList,
    penalty_ms: impl Fn(ClusterId) -> f32,
) -> (Option<Box<[ClusterId]>>, Box<[f32]>) {
    let entries = list.clusters.iter().zip(&list.costs_ms).enumerate();
    let mut entries: Vec<(u8, f32, ClusterId)> =
        entries.map(|(rank, (id, cost))| (list.tier_at(rank), cost + penalty_ms(*id), *id)).collect();
    let is_sorted = entries.is_sorted_by_key(|(tier, cost, _)| (*tier, *cost));
    if !is_sorted {
        // The sort is stable, so clusters with equal costs keep their order.
        entries.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
    }

    let order = (!is_sorted).then(|| entries.iter().map(|(_, _, id)| *id).collect());
    let mut highest = f32::MIN;
    let costs_ms = entries.iter().map(|(_, cost, _)| {
        highest = highest.max(*cost);
        highest
    });
    (order, costs_ms.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUALITY: QualityWeight = QualityWeight { weight: 1.0, tolerate_ms: 10.0 };

    fn list_with_costs(costs: &[f32]) -> RankedList {
        let clusters = (0..costs.len() as u16).map(ClusterId).collect();
        RankedList { clusters, costs_ms: costs.into(), ..RankedList::default() }
    }

    #[test]
    fn penalized_cluster_ranks_only_behind_cheaper_clusters() {
        let list = list_with_costs(&[10.0, 30.0, 60.0]);
        let order = |penalty: f32| {
            let (order, costs) = rerank(&list, |id| if id.0 == 0 { penalty } else { 0.0 });
            (order.map(|order| order.iter().map(|id| id.0).collect::<Vec<_>>()), costs)
        };
        assert_eq!(order(0.0), (None, [10.0, 30.0, 60.0].into()));
        assert_eq!(order(20.0), (None, [30.0, 30.0, 60.0].into()), "equal costs keep their order");
        assert_eq!(order(21.0), (Some(vec![1, 0, 2]), [30.0, 31.0, 60.0].into()));
        assert_eq!(order(200.0).0, Some(vec![1, 2, 0]));
    }

    #[test]
    fn penalty_reorders_only_clusters_of_the_same_tier() {
        let list = RankedList { tiers: [0, 1, 1].into(), ..list_with_costs(&[10.0, 10.0, 60.0]) };
        let order = |penalized: u16| rerank(&list, |id| if id.0 == penalized { 200.0 } else { 0.0 });
        assert_eq!(order(0), (None, [210.0; 3].into()));
        assert_eq!(order(1), (Some([0, 2, 1].map(ClusterId).into()), [10.0, 60.0, 210.0].into()));
    }

    #[test]
    fn penalty_is_rise_above_tolerance_times_weight() {
        let start = Instant::now();
        let penalty_for = |rise, quality| {
            let mut penalty = PathPenalty::default();
            penalty.update(rise, quality, start);
            penalty.update(rise, quality, start + PENALTY_HOLD);
            penalty.ms
        };
        assert_eq!(penalty_for(Some(10.0), QUALITY), 0.0);
        assert_eq!(penalty_for(Some(14.0), QUALITY), 0.0, "below the minimum penalty step");
        assert_eq!(penalty_for(Some(50.0), QUALITY), 40.0);
        assert_eq!(penalty_for(Some(50.0), QualityWeight { weight: 0.5, ..QUALITY }), 20.0);
        assert_eq!(penalty_for(Some(f32::MAX), QUALITY), PENALTY_MAX_MS);
        assert_eq!(penalty_for(None, QUALITY), 0.0);
    }

    /// Applies one latency rise per second, and returns each change of the penalty as (second, new value).
    fn simulate_penalty(
        penalty: &mut PathPenalty,
        start: Instant,
        seconds: std::ops::Range<u64>,
        rise: impl Fn(u64) -> f32,
    ) -> Vec<(u64, f32)> {
        let mut changes = Vec::new();
        for second in seconds {
            let before = penalty.ms;
            penalty.update(Some(rise(second)), QUALITY, start + Duration::from_secs(second));
            if before != penalty.ms {
                changes.push((second, penalty.ms));
            }
        }
        changes
    }

    #[test]
    fn penalty_changes_at_most_once_per_hold_time() {
        let rise = |second: u64| if second % 397 < 350 { 10.0 + (second / 40 % 13 * 20) as f32 } else { 0.0 };
        let changes = simulate_penalty(&mut PathPenalty::default(), Instant::now(), 0..86_400, rise);
        assert!(
            changes.windows(2).all(|pair| pair[1].0 - pair[0].0 >= PENALTY_HOLD.as_secs()),
            "{changes:?}"
        );
    }

    #[test]
    fn sustained_rise_is_penalized_once_and_released_after_five_minutes() {
        let rise = |second| match second {
            60..300 => 40.0 + (second % 5) as f32,
            _ => 0.0,
        };
        let changes = simulate_penalty(&mut PathPenalty::default(), Instant::now(), 0..3600, rise);
        assert_eq!(changes, [(90, 30.0), (600, 0.0)]);
    }

    #[test]
    fn growing_penalty_increases_once_per_hold_time() {
        let rise = |second| if second < 10 { 30.0 } else { 130.0 };
        let changes = simulate_penalty(&mut PathPenalty::default(), Instant::now(), 0..120, rise);
        assert_eq!(changes, [(30, 20.0), (61, 120.0)]);
    }

    #[test]
    fn penalty_falls_to_highest_value_seen_during_release_delay() {
        let rise = |second| match second {
            0..60 => 110.0,
            60..200 => 10.0,
            200..210 => 40.0,
            _ => 10.0,
        };
        let changes = simulate_penalty(&mut PathPenalty::default(), Instant::now(), 0..1200, rise);
        assert_eq!(changes, [(30, 100.0), (360, 30.0), (661, 0.0)]);
    }

    #[test]
    fn flapping_path_is_retried_with_exponential_backoff() {
        // The clients themselves slow the probes down: from 30 s after they arrive, and not while they are
        // away.
        let mut penalty = PathPenalty::default();
        let start = Instant::now();
        let mut returned_at = 0;
        let mut changes = Vec::new();
        for second in 0..8 * 3600u64 {
            let before = penalty.ms;
            let rise = if penalty.ms == 0.0 && second - returned_at >= 30 { 50.0 } else { 0.0 };
            penalty.update(Some(rise), QUALITY, start + Duration::from_secs(second));
            if before > 0.0 && penalty.ms == 0.0 {
                returned_at = second;
            }
            if before != penalty.ms {
                changes.push(second);
            }
        }
        let away: Vec<u64> = changes.as_chunks().0.iter().map(|[left, back]| back - left).collect();
        assert_eq!(away[..5], [301, 601, 1201, 2401, 3601], "5, 10, 20, 40 minutes, and then an hour");
        assert!(away[5..].iter().all(|seconds| *seconds == 3601), "{away:?}");
    }

    #[test]
    fn hour_without_flap_resets_backoff() {
        let rise = |second| if second % 6000 < 60 { 50.0 } else { 0.0 };
        let changes = simulate_penalty(&mut PathPenalty::default(), Instant::now(), 0..18_000, rise);
        assert_eq!(changes.as_chunks().0.iter().map(|[a, b]| b.0 - a.0).collect::<Vec<_>>(), [330; 3]);
    }

    #[test]
    fn penalty_is_unchanged_while_path_is_unmeasured() {
        let mut penalty = PathPenalty::default();
        let start = Instant::now();
        simulate_penalty(&mut penalty, start, 0..60, |_| 50.0);
        simulate_penalty(&mut penalty, start, 60..200, |_| 0.0);
        penalty.reset_pending();
        assert_eq!(simulate_penalty(&mut penalty, start, 2000..2600, |_| 0.0), [(2300, 0.0)]);
    }
}
