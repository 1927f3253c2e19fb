//! A reload that waits for its first probe results, while the old plan stays active.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::WARMUP_MAX;
use crate::authority::dynamic::DynamicZones;
use crate::authority::plan::Plan;
use crate::health::probe_assignment::ProbeAssignment;
use crate::health::state_table::HealthTable;
use crate::health::target::TargetId;
use crate::health::verdict::Verdict;
use crate::topology::cluster::{Cluster, ClusterId};

/// A plan that is waiting for its first probe results.
#[derive(Debug)]
pub(super) struct PendingReload {
    pub(super) plan: Arc<Plan>,
    /// The dynamic zone records, as this plan serves them.
    pub(super) dynamic: Arc<DynamicZones>,
    /// The current health of the plan's targets.
    pub(super) health: HealthTable,
    /// Which of the plan's targets this nameserver probes.
    pub(super) probe_shares: ProbeAssignment,
    /// The latest time at which the plan is activated.
    deadline: Instant,
}

impl PendingReload {
    /// Holds `plan` back for at most `WARMUP_MAX`.
    pub(super) fn new(
        plan: Arc<Plan>,
        dynamic: Arc<DynamicZones>,
        health: HealthTable,
        probe_shares: ProbeAssignment,
        now: Instant,
    ) -> PendingReload {
        PendingReload { plan, dynamic, health, probe_shares, deadline: now + WARMUP_MAX }
    }

    /// Returns whether the plan changes how an address is probed. If the first results took effect one by one, the
    /// last node to fail a wrong check would get all clients.
    pub(super) fn replaces_checks(&self) -> bool {
        self.health.target_ids().any(|id| self.health.is_unconfirmed_replacement(id))
    }

    /// Returns whether activating the reloaded configuration now would replace a healthy cluster with one of
    /// the same name or location that has no health probe results yet.
    pub(super) fn would_replace_healthy_cluster(
        &self,
        active_plan: &Plan,
        active_health: &HealthTable,
    ) -> bool {
        let unprobed = clusters_matching(&self.health, |id| self.health.up_or_down(id).is_none());
        if unprobed.is_empty() {
            return false;
        }
        let healthy =
            clusters_matching(active_health, |id| active_health.up_or_down(id) == Some(Verdict::Up));
        let replaces_healthy = |id: &ClusterId| {
            let new = self.plan.inventory.cluster(*id);
            let is_same_site = |old: &Cluster| old.key == new.key || old.location == new.location;
            healthy.iter().any(|old| is_same_site(active_plan.inventory.cluster(*old)))
        };
        let probed = clusters_matching(&self.health, |id| self.health.up_or_down(id).is_some());
        unprobed.iter().filter(|id| !probed.contains(id)).any(replaces_healthy)
    }

    /// Returns whether every address that this nameserver probes has a result, or the deadline has passed.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        let is_probed_here = |id: &TargetId| self.probe_shares.should_probe(&self.health.target(*id).spec);
        now >= self.deadline
            || !self
                .health
                .target_ids()
                .filter(is_probed_here)
                .any(|id| self.health.is_awaiting_first_result(id))
    }
}

fn clusters_matching(health: &HealthTable, predicate: impl Fn(TargetId) -> bool) -> BTreeSet<ClusterId> {
    health.target_ids().filter(|id| predicate(*id)).map(|id| health.target(id).cluster).collect()
}
