//! Decides whether other clusters can take over the clients of a cluster whose nodes all fail most, but not
//! all, requests.

use std::sync::Arc;

use crate::authority::snapshot::{ClusterPools, PoolSnapshot};
use crate::steering::choose::PoolStatus;
use crate::steering::rerank::RankAdjustments;
use crate::topology::cluster::{ClusterId, Inventory};

/// All clients must fit within this fraction of the other clusters' capacity.
const UTILIZATION_MAX: f64 = 0.9;
/// The limit once the other clusters have taken over. It is higher, so that noisy load reports do not move
/// clients back and forth.
const UTILIZATION_MAX_AFTER_TAKEOVER: f64 = 1.0;

/// The state and load of all clusters, for checking spare capacity.
#[derive(Clone, Copy)]
pub(super) struct SpareCapacity<'p> {
    pub(super) inventory: &'p Inventory,
    pub(super) pools: &'p [Arc<ClusterPools>],
    pub(super) reranking: &'p RankAdjustments,
}

impl SpareCapacity<'_> {
    /// At least one other cluster must be healthy and in rotation and, if nodes report load, the healthy
    /// clusters together must have capacity for all clients. `kind` is the index of the pools to consider.
    pub(super) fn can_take_over(&self, id: ClusterId, kind: usize) -> bool {
        let is_healthy = |pool: &PoolSnapshot| {
            pool.pool.status == PoolStatus::Up && pool.pool.open_slots != 0 && !pool.is_mostly_failing
        };
        // Dynamic addresses serve different names from static nodes, and do not report load.
        let is_dynamic = |index: usize| self.inventory.clusters[index].writer.is_some();
        let id = usize::from(id.0);
        let others = self.pools.iter().enumerate().filter(|(index, pools)| {
            *index != id
                && is_dynamic(*index) == is_dynamic(id)
                && pools.pools.get(kind).is_some_and(is_healthy)
        });
        let others: Vec<usize> = others.map(|(index, _)| index).collect();
        let shares = &self.reranking.cluster_balances;
        if is_dynamic(id) || !shares.iter().any(|share| share.is_load_known) {
            // No cluster reports load, so the others take over the clients, as they do when nodes go down.
            return !others.is_empty();
        }
        let capacity: f64 = others.iter().filter_map(|index| Some(shares.get(*index)?.capacity)).sum();
        let pool = self.pools.get(id).and_then(|pools| pools.pools.get(kind));
        let has_taken_over = pool.is_some_and(|pool| pool.is_mostly_failing && pool.pool.open_slots == 0);
        let limit = if has_taken_over { UTILIZATION_MAX_AFTER_TAKEOVER } else { UTILIZATION_MAX };
        shares.iter().map(|share| share.assigned).sum::<f64>() <= limit * capacity
    }
}

/// Returns the clusters with a pool whose usable nodes all fail most of their probes.
pub(super) fn mostly_failing_clusters(pools: &[Arc<ClusterPools>]) -> Vec<ClusterId> {
    let is_mostly_failing = |pools: &Arc<ClusterPools>| pools.pools.iter().any(|pool| pool.is_mostly_failing);
    (0..)
        .zip(pools)
        .filter(|(_, pools)| is_mostly_failing(pools))
        .map(|(index, _)| ClusterId(index))
        .collect()
}
