//! Relief: whether other clusters can take the viewers of one whose nodes all fail most requests, but not every one.

use std::sync::Arc;

use crate::places::cluster::{ClusterId, Inventory};
use crate::serving::snapshot::{ClusterPools, LivePool};
use crate::steering::choose::PoolStatus;
use crate::steering::rerank::RankAdjustments;

/// The other clusters must have room for all viewers within this share of their capacity.
const FULL: f64 = 0.9;

/// All clusters, and what they carry.
#[derive(Clone, Copy)]
pub(super) struct Relief<'p> {
    pub(super) inventory: &'p Inventory,
    pub(super) pools: &'p [Arc<ClusterPools>],
    pub(super) bends: &'p RankAdjustments,
}

impl Relief<'_> {
    /// Whether another cluster has nodes that are well and answer clients of this kind, and, as far as nodes report their load, whether such
    /// clusters together have room for everybody.
    pub(super) fn is_there(&self, id: ClusterId, kind: usize) -> bool {
        let is_well = |pool: &LivePool| {
            pool.pool.status == PoolStatus::Up && pool.pool.open_slots != 0 && !pool.is_mostly_failing
        };
        // Written addresses serve other names than the nodes of the files, and report no load.
        let writes = |at: usize| self.inventory.clusters[at].writer.is_some();
        let id = usize::from(id.0);
        let others = self.pools.iter().enumerate().filter(|(at, pools)| {
            *at != id && writes(*at) == writes(id) && pools.pools.get(kind).is_some_and(is_well)
        });
        let others: Vec<usize> = others.map(|(at, _)| at).collect();
        let shares = &self.bends.cluster_balances;
        if writes(id) || !shares.iter().any(|share| share.is_load_known) {
            // No cluster reports its load: the others take over the viewers, as they do when nodes die.
            return !others.is_empty();
        }
        let room: f64 = others.iter().filter_map(|at| Some(shares.get(*at)?.capacity)).sum();
        shares.iter().map(|share| share.assigned).sum::<f64>() <= FULL * room
    }
}

/// The clusters whose viewers go elsewhere for as long as there is relief.
pub(super) fn needing(pools: &[Arc<ClusterPools>]) -> Vec<ClusterId> {
    let is_needing = |pools: &Arc<ClusterPools>| pools.pools.iter().any(|pool| pool.is_mostly_failing);
    (0..).zip(pools).filter(|(_, pools)| is_needing(pools)).map(|(at, _)| ClusterId(at)).collect()
}
