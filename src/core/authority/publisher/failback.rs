//! Manual failback: the clients of a failed cluster stay where they are until an operator releases the
//! cluster.

use std::collections::BTreeSet;
use std::time::Instant;

use super::Publisher;
use super::changes::FailbackEvent;
use crate::authority::plan::{Plan, PoolKind};
use crate::health::failback::{FailbackRecords, FailbackTracker, PoolName, PoolSufficiency, StoredFailback};
use crate::health::overrides::NodeSelector;
use crate::topology::cluster::{Cluster, ClusterId, FailbackMode};

/// Returns `None` if clients return automatically, or if there is no health check.
pub(super) fn manual_failback_pool(plan: &Plan, cluster: &Cluster, kind: &PoolKind) -> Option<PoolName> {
    if ![cluster.failback, kind.failback].contains(&FailbackMode::Manual) {
        return None;
    }

    let check = kind.effective_check(cluster)?;
    let cluster = cluster.key.clone();
    let check = plan.check(check).key.clone();
    Some(PoolName { cluster, check, family: kind.family })
}

impl Publisher {
    pub fn restore_failbacks(&mut self, saved: Vec<StoredFailback>, now: Instant) {
        self.failbacks.restore(saved, now);
        self.prune_failbacks();
        self.dirty = self.plan.inventory.ids().collect();
    }

    pub fn failbacks(&self) -> &FailbackTracker {
        &self.failbacks
    }

    /// Returns the clusters that `steerdns clear` on `target` would release. Empty unless `target` selects
    /// entire clusters.
    pub fn releasable_clusters(&self, target: &NodeSelector) -> Vec<ClusterId> {
        let failed = self.failbacks.failed_clusters();
        let is_selected = |id: &ClusterId| {
            let cluster = self.plan.inventory.cluster(*id);
            let mut names = std::iter::once(target).chain(self.overrides.new_names(target));
            failed.contains(&cluster.key)
                && names.any(|name| name.selects_entire_clusters() && name.matches_cluster(cluster))
        };
        self.plan.inventory.ids().filter(is_selected).collect()
    }

    /// Returns whether the cluster has recovered but waits for an operator to release it.
    pub fn is_held_back(&self, id: ClusterId) -> bool {
        self.pools[id].failback_pending_since().is_some()
    }

    /// Lets clients return to the held-back clusters that `target` selects.
    pub(super) fn release_failback(&mut self, target: &NodeSelector, now: Instant) {
        let selected: Vec<ClusterId> = self.releasable_clusters(target);
        let inventory = &self.plan.inventory;
        let is_selected = |key: &str| selected.iter().any(|id| *inventory.cluster(*id).key == *key);
        self.changes.failbacks_changed |= !self.failbacks.clear_failed(is_selected, now).is_empty();
        self.dirty.extend(selected);
    }

    /// Adopts the fleet majority's view of which clusters must wait for an operator.
    pub(super) fn reconcile_failbacks(&mut self, now: Instant) {
        let others: Vec<&FailbackRecords> =
            self.fleet.quorum.peers.iter().map(|peer| &*peer.failbacks).collect();
        if others.is_empty() {
            return;
        }
        let changed = self.failbacks.sync_with_peers(&others, now);
        let ids = self.plan.inventory.ids();
        self.dirty.extend(ids.filter(|id| changed.contains(&self.plan.inventory.cluster(*id).key)));
        self.needs_publish |= !changed.is_empty();
        self.changes.failbacks_changed |= !changed.is_empty();
    }

    /// Records an event if the wait starts or ends. `strengths` says whether each pool has enough working
    /// nodes.
    pub(super) fn update_failback_state(
        &mut self,
        id: ClusterId,
        strengths: &[(PoolName, PoolSufficiency)],
        now: Instant,
    ) {
        for (pool, strength) in strengths {
            self.changes.failbacks_changed |= self.failbacks.update_pool(pool, *strength, now);
        }
        let cluster = &self.plan.inventory.cluster(id).key;
        let is_held_back = self.is_held_back(id);
        let has_changed = match is_held_back {
            true => self.held_back.insert(cluster.clone()),
            // If it has failed again, that outage has already been reported.
            false => self.held_back.remove(cluster) && !self.failbacks.failed_clusters().contains(cluster),
        };
        if has_changed {
            self.changes.failbacks.push(FailbackEvent { cluster: cluster.clone(), is_held_back });
        }
    }

    /// Discards the state of pools that no longer have manual failback.
    pub(super) fn prune_failbacks(&mut self) {
        let plan = &self.plan;
        let mut pools = BTreeSet::new();
        for cluster in &plan.inventory.clusters {
            pools.extend(plan.pool_kinds.iter().filter_map(|kind| manual_failback_pool(plan, cluster, kind)));
        }
        self.changes.failbacks_changed |= self.failbacks.retain_pools(&pools);
    }
}
