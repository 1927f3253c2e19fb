//! Simulates setting or clearing an override, using the same code as for a real one.

use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::all_down::is_group_down;
use super::pools::{PoolInputs, build_cluster_pools};
use super::spare_capacity::{SpareCapacity, mostly_failing_clusters};
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::health::overrides::{ClearScope, OverrideChange};
use crate::health::target::TargetId;
use crate::topology::cluster::ClusterId;

impl Publisher {
    /// Returns the snapshots before and after `change`, which sets or clears an operator's override such as a
    /// drain. Both have the current node health and all other overrides. Does not modify the publisher.
    ///
    /// If the change releases a cluster that awaits manual failback, the second snapshot shows the state after
    /// all of its clients have returned.
    pub fn simulate_override_change(&self, change: &OverrideChange, now: Instant) -> [Snapshot; 2] {
        let (plan, inventory) = (&*self.plan, &self.plan.inventory);
        let (mut overrides, mut failbacks) = (self.overrides.clone(), self.failbacks.clone());
        overrides.apply_change(change.clone(), &mut Vec::new());
        if let OverrideChange::Clear(target, ClearScope::All) = change {
            for cluster in self.releasable_clusters(target).into_iter().map(|id| inventory.cluster(id)) {
                let released_at = now.checked_sub(cluster.slow_start).unwrap_or(now);
                failbacks.clear_failed(|key| key == &*cluster.key, released_at);
            }
        }
        let rebuild = |pools: &[Arc<ClusterPools>], cluster: ClusterId, region: Option<u8>| {
            let input = PoolInputs {
                plan,
                health_table: &self.health,
                overrides: &overrides,
                failbacks: &failbacks,
                probe_shares: &self.fleet.probe_shares,
                spare_capacity: SpareCapacity { inventory, pools, reranking: &self.reranking },
                region,
                now,
            };
            let targets = self.target_ranges[usize::from(cluster.0)].clone().map(TargetId);
            Arc::new(build_cluster_pools(&input, cluster, targets).pools)
        };
        let before = self.simulate_failure(|_| false, now);
        let mut pools = before.pools.clone();
        for cluster in inventory.ids().filter(|id| change.target().matches_cluster(inventory.cluster(*id))) {
            pools[usize::from(cluster.0)] = rebuild(&pools, cluster, None);
        }
        for cluster in mostly_failing_clusters(&pools) {
            pools[usize::from(cluster.0)] = rebuild(&pools, cluster, None);
        }
        let mut regional_pools = before.regional_pools.clone();
        for (view, region) in regional_pools.iter_mut().zip(0u8..) {
            for (regional, id) in view.iter_mut().zip(inventory.ids()) {
                let index = usize::from(id.0);
                if !Arc::ptr_eq(&pools[index], &before.pools[index]) {
                    *regional = rebuild(&pools, id, Some(region));
                }
            }
        }
        let after = Snapshot {
            all_down: plan.groups.iter().map(|group| is_group_down(plan, group, &pools)).collect(),
            pools,
            regional_pools,
            overrides: overrides.active_overrides().cloned().collect(),
            ..before.clone()
        };
        [before, after]
    }
}
