//! Opens [reserves](crate::steering::reserve) while clients fit nowhere else, and closes them afterward.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::authority::snapshot::{ClusterPools, PoolSnapshot, Snapshot};
use crate::steering::balance::balancer::LoadBalancer;
use crate::steering::balance::input::{BalanceInput, WeightedList};
use crate::steering::balance::output::BalanceSummary;
use crate::steering::reserve::{OpenReserve, OpenReserves, ReserveLevel};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId};

/// How often an open reserve is reviewed after its hold. Each review computes a fair assignment of all clients.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// Each step opens one more slot of a slow start, or this many for each unit of the neighbors' load above
/// [`MILD_OVERLOAD`]. A neighbor at twice its capacity opens all of them in four steps.
const SLOTS_PER_EXCESS_LOAD: f64 = 20.0;
/// A lower load does not justify warming a cold cache faster than the default `ramp` does.
const MILD_OVERLOAD: f64 = 1.15;

/// The open reserves, by cluster key.
#[derive(Clone, Debug, Default)]
pub(super) struct ReserveTracker(BTreeMap<Arc<str>, TrackedReserve>);

#[derive(Clone, Copy, Debug)]
struct TrackedReserve {
    open: OpenReserve,
    review_at: Instant,
}

/// A balancing step that has just finished.
#[derive(Clone, Copy)]
pub(super) struct FinishedStep<'a> {
    pub snapshot: &'a Snapshot,
    pub balancer: &'a LoadBalancer,
    pub input: &'a BalanceInput<'a>,
    pub summary: &'a BalanceSummary,
    pub now: Instant,
}

impl ReserveTracker {
    /// Returns whether more capacity is about to open.
    pub(super) fn update(&mut self, step: FinishedStep<'_>) -> bool {
        let FinishedStep { snapshot, summary, .. } = step;
        let is_applied = self.open_reserves() == snapshot.rank_adjustments.open_reserves;

        // The next precaution of a cluster applies again.
        self.0.retain(|key, reserve| {
            let id = snapshot.plan.inventory.find_id(key);
            id.is_some_and(|id| {
                summary.clusters[usize::from(id.0)].is_load_known
                    && has_effect(&snapshot.pools[id], reserve.open.level)
            })
        });
        if !is_applied {
            return !self.0.is_empty();
        }

        self.close_unneeded(step);
        self.open_needed(step)
    }

    pub(super) fn open_reserves(&self) -> OpenReserves {
        self.0.iter().map(|(key, reserve)| (Arc::clone(key), reserve.open)).collect()
    }

    /// Opens the first reserve of each list whose clients do not fit, but only those of the lowest level. Returns whether
    /// there was any.
    fn open_needed(&mut self, step: FinishedStep<'_>) -> bool {
        let FinishedStep { snapshot, balancer, input, summary, now } = step;
        let config = snapshot.plan.balance.unwrap_or_default();
        let high = config.watermarks.high();
        let has_reserve =
            snapshot.pools.iter().flat_map(|pools| &pools.pools).any(|pool| pool.reserves.is_some());
        let is_any_full = summary
            .clusters
            .iter()
            .any(|cluster| cluster.is_load_known && cluster.peak_load() > high * cluster.capacity);
        // The first cluster to recover from a total outage must not get all clients.
        if !has_reserve || !is_any_full || !snapshot.recovering.is_empty() {
            return false;
        }

        let mut crowded: Vec<_> = balancer.find_crowded_lists(input, high).collect();
        // Relief is slow once the other clusters are above the low watermark.
        let is_overloaded = |id: &ClusterId| {
            let cluster = &summary.clusters[usize::from(id.0)];
            cluster.reported > cluster.capacity
        };
        if snapshot.plan.inventory.ids().any(|id| is_overloaded(&id)) {
            let busy = balancer.find_crowded_lists(input, config.watermarks.low());
            crowded.extend(busy.filter(|list| list.clusters().iter().any(is_overloaded)));
        }

        // By reserve, the highest reported load among the clusters of the clients that need it.
        let mut needed: BTreeMap<(ReserveLevel, ClusterId), f64> = BTreeMap::new();
        for list in crowded {
            let Some(reserve) = self.find_first_reserve(step, list) else { continue };
            let clusters = list.clusters().iter().map(|id| &summary.clusters[usize::from(id.0)]);
            let highest = needed.entry(reserve).or_default();
            *highest = clusters.map(|cluster| cluster.reported / cluster.capacity).fold(*highest, f64::max);
        }
        let Some(&(lowest, _)) = needed.keys().next() else { return false };

        for (&(level, id), load) in needed.iter().filter(|((level, _), _)| *level == lowest) {
            let key = Arc::clone(&snapshot.plan.inventory.cluster(id).key);
            let mut open = OpenReserve::fully_open(level);
            if level == ReserveLevel::SlowStart {
                let opened = self.0.get(&key).map_or(0, |reserve| reserve.open.min_slots);
                let added = (SLOTS_PER_EXCESS_LOAD * (load - MILD_OVERLOAD)).max(1.0) as u8;
                open.min_slots =
                    count_fewest_slots(&snapshot.pools[id]).max(opened).saturating_add(added).min(SLOTS);
            }
            self.0.insert(key, TrackedReserve { open, review_at: now + config.hold_time });
        }
        true
    }

    /// A cluster without load reports has no reserve, because nothing would limit its clients.
    fn find_first_reserve(
        &self,
        step: FinishedStep<'_>,
        list: &WeightedList<'_>,
    ) -> Option<(ReserveLevel, ClusterId)> {
        let reporting =
            list.clusters().iter().filter(|id| step.summary.clusters[usize::from(id.0)].is_load_known);
        let reserves = reporting.filter_map(|&id| {
            let reserves = step.snapshot.pools[id].pools[list.pool_kind()].reserves.as_ref()?;
            let open = self.0.get(&step.snapshot.plan.inventory.cluster(id).key);
            let exhausted = open.filter(|reserve| reserve.open.min_slots == SLOTS);
            Some((reserves.next_level(exhausted.map_or_default(|reserve| reserve.open.level))?, id))
        });
        reserves.min_by_key(|(level, _)| *level)
    }

    /// Reviews one cluster, because two reserves may each be unneeded only while the other is open. A slow start is not
    /// reviewed. It ends by itself, and resuming it would take clients from caches that they have warmed.
    fn close_unneeded(&mut self, step: FinishedStep<'_>) {
        let reviewed = self.0.iter_mut().filter(|(_, reserve)| reserve.open.level > ReserveLevel::SlowStart);
        let due = reviewed.min_by_key(|(_, reserve)| reserve.review_at);
        let Some((key, reserve)) = due.filter(|(_, reserve)| reserve.review_at <= step.now) else { return };
        reserve.review_at = step.now + REVIEW_INTERVAL;

        let key = Arc::clone(key);
        if step.snapshot.plan.inventory.find_id(&key).is_none_or(|id| !is_needed(step, id)) {
            self.0.remove(&key);
        }
    }
}

/// Returns the lowest number of slots that a pool or a node in rotation has.
fn count_fewest_slots(pools: &ClusterPools) -> u8 {
    let node_slots = pools.pools.iter().flat_map(|pool| pool.slots.iter().copied());
    let pool_slots = pools.pools.iter().map(|pool| pool.pool.open_slots.count_ones() as u8);
    node_slots.chain(pool_slots).filter(|slots| *slots > 0).min().unwrap_or(0)
}

fn has_effect(pools: &ClusterPools, level: ReserveLevel) -> bool {
    let mut first_levels =
        pools.pools.iter().filter_map(|pool| pool.reserves.as_ref()?.next_level(ReserveLevel::Closed));
    first_levels.any(|first| first <= level)
}

/// Returns whether some clients of the cluster's open reserves would not fit below the low watermark without them.
fn is_needed(step: FinishedStep<'_>, id: ClusterId) -> bool {
    let FinishedStep { snapshot, balancer, input, .. } = step;
    let cluster = snapshot.plan.inventory.cluster(id);
    let pools = &snapshot.pools[id].pools;

    let mut open_slots = Vec::new();
    let mut fraction: f64 = 1.0;
    for pool in pools {
        let closed = pool.reserves.as_ref().map(|reserves| reserves.capacity_at(ReserveLevel::Closed));
        open_slots.push(closed.map_or(pool.pool.open_slots, |closed| closed.open_slots));
        if let Some(closed) = closed {
            fraction =
                fraction.min(weigh_slots(cluster, &closed.node_slots) / weigh_slots(cluster, &pool.slots));
        }
    }

    let mut clusters = input.clusters().to_vec();
    clusters[usize::from(id.0)] =
        clusters[usize::from(id.0)].with_open_slots(&open_slots).scaled_by(fraction);
    let Some(without_reserves) = BalanceInput::new(input.lists(), &clusters) else { return false };

    let low = snapshot.plan.balance.unwrap_or_default().watermarks.low();
    let has_reserve = |pool: &PoolSnapshot| pool.reserves.is_some();
    let mut crowded = balancer.find_crowded_lists(&without_reserves, low);
    crowded.any(|list| has_reserve(&pools[list.pool_kind()]) && list.clusters().contains(&id))
}

fn weigh_slots(cluster: &Cluster, node_slots: &[u8]) -> f64 {
    cluster.nodes.iter().zip(node_slots).map(|(node, slots)| f64::from(node.weight) * f64::from(*slots)).sum()
}
