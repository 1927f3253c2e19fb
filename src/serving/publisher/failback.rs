//! Manual failback: the clients of a cluster that failed stay where they are until an operator lets them back.

use std::collections::BTreeSet;
use std::time::Instant;

use super::Publisher;
use super::news::FailbackNews;
use crate::health::failback::{FailbackRecords, FailbackTracker, PoolName, PoolSufficiency, StoredFailback};
use crate::health::overrides::NodeSelector;
use crate::places::cluster::{Cluster, ClusterId, FailbackMode};
use crate::serving::plan::{Plan, PoolKind};

/// The name of a cluster's pool, if an operator must let its clients back; `None`: they return by themselves.
pub(super) fn by_hand(plan: &Plan, cluster: &Cluster, kind: &PoolKind) -> Option<PoolName> {
    let is_manual = [cluster.failback, kind.failback].contains(&FailbackMode::Manual);
    let check = kind.check_in(cluster).filter(|_| is_manual)?;
    let (cluster, check) = (cluster.key.clone(), plan.checks[usize::from(check.0)].key.clone());
    Some(PoolName { cluster, check, family: kind.family })
}

impl Publisher {
    /// Restores which clusters had failed in an earlier run.
    pub fn restore_failbacks(&mut self, kept: Vec<StoredFailback>, now: Instant) {
        self.failbacks.restore(kept, now);
        self.retain_failbacks();
        self.dirty = self.plan.inventory.ids().collect();
    }

    /// Which clusters have failed, as far as operators must let their clients back.
    pub fn failbacks(&self) -> &FailbackTracker {
        &self.failbacks
    }

    /// The clusters whose clients a `clear` of this target lets back.
    pub fn lets_back(&self, target: &NodeSelector) -> Vec<ClusterId> {
        let failed = self.failbacks.failed_clusters();
        let is_meant = |id: &ClusterId| {
            let cluster = self.plan.inventory.cluster(*id);
            failed.contains(&cluster.key)
                && target.selects_entire_clusters()
                && target.matches_cluster(cluster)
        };
        self.plan.inventory.ids().filter(is_meant).collect()
    }

    /// Whether a cluster is up while its clients must wait for an operator.
    pub fn is_held_back(&self, id: ClusterId) -> bool {
        self.pools[usize::from(id.0)].held_back().is_some()
    }

    /// Lets the clients of the clusters back that `target` matches.
    pub(super) fn let_back(&mut self, target: &NodeSelector, now: Instant) {
        let meant: Vec<ClusterId> = self.lets_back(target);
        let inventory = &self.plan.inventory;
        let is_meant = |key: &str| meant.iter().any(|id| *inventory.cluster(*id).key == *key);
        self.news.remembers |= !self.failbacks.clear_failed(is_meant, now).is_empty();
        self.changed |= !meant.is_empty();
        self.dirty.extend(meant);
    }

    /// Takes over what most nameservers of the fleet remember of failed clusters.
    pub(super) fn confer(&mut self, now: Instant) {
        let others: Vec<&FailbackRecords> =
            self.fleet.council.peers.iter().map(|voice| &*voice.failbacks).collect();
        if others.is_empty() {
            return;
        }
        let changed = self.failbacks.sync_with_peers(&others, now);
        let ids = self.plan.inventory.ids();
        self.dirty.extend(ids.filter(|id| changed.contains(&self.plan.inventory.cluster(*id).key)));
        self.changed |= !changed.is_empty();
        self.news.remembers |= !changed.is_empty();
    }

    /// Takes the strengths of a cluster's new pools, and reports whether its clients must wait, or return.
    pub(super) fn remember(
        &mut self,
        id: ClusterId,
        strengths: &[(PoolName, PoolSufficiency)],
        now: Instant,
    ) {
        for (pool, strength) in strengths {
            self.news.remembers |= self.failbacks.update_pool(pool, *strength, now);
        }
        let cluster = &self.plan.inventory.cluster(id).key;
        let is_held_back = self.is_held_back(id);
        let has_changed = match is_held_back {
            true => self.held_back.insert(cluster.clone()),
            // If it has failed again, its outage is reported already.
            false => self.held_back.remove(cluster) && !self.failbacks.failed_clusters().contains(cluster),
        };
        if has_changed {
            self.news.failbacks.push(FailbackNews { cluster: cluster.clone(), is_held_back });
        }
    }

    /// Forgets the pools whose clients return by themselves, as the files in force say.
    pub(super) fn retain_failbacks(&mut self) {
        let (plan, mut pools) = (&self.plan, BTreeSet::new());
        for cluster in &plan.inventory.clusters {
            pools.extend(plan.kinds.iter().filter_map(|kind| by_hand(plan, cluster, kind)));
        }
        self.news.remembers |= self.failbacks.retain_pools(&pools);
    }
}
