//! Decides which checks only read the load of a cluster, and which clusters take part in load balancing.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::Plan;
use crate::health::check::{HealthCheck, leaf_checks};
use crate::health::target::ProbeTarget;
use crate::steering::rules::Policy;
use crate::steering::service::Service;
use crate::topology::cluster::{CheckId, ClusterId, Inventory};

impl Plan {
    /// Returns whether load balancing can move clients to and from the cluster.
    pub fn is_balanced(&self, id: ClusterId) -> bool {
        let cluster = self.inventory.cluster(id);
        let has_capacity = cluster.capacity.is_some() || cluster.capacity_per_node.is_some();
        self.balance.is_some() && has_capacity && !self.unbalanced_clusters.contains(&id)
    }

    /// Returns whether a service names the target's check in `load`.
    pub(crate) fn is_load_source(&self, target: &ProbeTarget) -> bool {
        self.load_checks.contains(&(target.cluster, target.check))
    }

    /// Returns the checks of the cluster's services that have none which counts clients.
    pub(crate) fn checks_without_client_count(&self, id: ClusterId) -> BTreeSet<CheckId> {
        let cluster = self.inventory.cluster(id);
        let services = self.services.iter().filter(|service| !service.is_exposed);
        let uses = services.map(|service| {
            (service.policy, service.all_down.fallback_cluster(), service.check, service.load)
        });

        let mut found = BTreeSet::new();
        for (policy, fallback, check, load) in uses.collect::<HashSet<_>>() {
            let checks = check.or(cluster.check).into_iter().chain(load);
            let leaves: Vec<CheckId> = checks.flat_map(|check| leaf_checks(&self.checks, check)).collect();
            let is_used = fallback == Some(id) || self.policy(policy).clusters.contains(&id);
            if is_used && !leaves.iter().any(|leaf| self.check(*leaf).kind.counts_clients()) {
                found.extend(leaves);
            }
        }
        found
    }

    /// Returns whether the target's result says nothing about its node's health.
    pub(crate) fn is_only_load_source(&self, target: &ProbeTarget) -> bool {
        let cluster = self.inventory.cluster(target.cluster);
        let mut health_checks = self.pool_kinds.iter().filter_map(|kind| kind.effective_check(cluster));
        self.is_load_source(target)
            && !health_checks.any(|check| leaf_checks(&self.checks, check).contains(&target.check))
    }
}

/// Returns the checks that send the probes for each service's `load`. CDNs have none.
pub(super) fn collect_load_checks(
    services: &[Service],
    policies: &[Policy],
    inventory: &Inventory,
    checks: &[Arc<HealthCheck>],
) -> BTreeSet<(ClusterId, CheckId)> {
    let uses = services.iter().filter_map(|service| Some((service.policy, service.all_down, service.load?)));

    let mut pairs = BTreeSet::new();
    for (policy, all_down, load) in uses.collect::<HashSet<_>>() {
        let clusters =
            policies[usize::from(policy.0)].clusters.iter().copied().chain(all_down.fallback_cluster());
        let leaves = leaf_checks(checks, load);
        for id in clusters.filter(|id| !inventory.cluster(*id).is_external()) {
            pairs.extend(leaves.iter().map(|leaf| (id, *leaf)));
        }
    }
    pairs
}
