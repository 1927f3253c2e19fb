//! Applies the prober's reports and probe details to the health table, and marks the affected clusters dirty.

use std::collections::HashSet;
use std::time::Instant;

use super::Publisher;
use super::pending_reload::PendingReload;
use crate::health::probe_details::ProbeDetail;
use crate::health::scheduler::{HealthReport, VerdictChange};
use crate::health::state_table::ChangeEffect;
use crate::health::target::ProbeSpec;
use crate::health::verdict::Verdict;

impl Publisher {
    /// Skips targets that were removed or are now probed differently.
    pub(super) fn apply_health_report(&mut self, mut report: HealthReport, now: Instant) {
        self.changes.results_changed |= !report.verdict_changes.is_empty();
        let is_decided_locally = |spec: &ProbeSpec| {
            self.health.find_target(spec).is_none_or(|id| !self.health.has_fleet_record(id))
        };
        report.verdict_changes.retain(|change| is_decided_locally(&change.spec));
        report.deferred_failures.retain(|(spec, _)| is_decided_locally(spec));
        self.mark_starting_nodes(&mut report.verdict_changes);

        for (spec, state) in &report.statuses {
            for id in self.health.matching_targets(spec) {
                let target = self.health.target(id);
                // Another fleet member may have taken over this probe. No later result would correct this
                // one, so it must not become a vote.
                if !self.fleet.probe_shares.should_probe(&target.spec) {
                    continue;
                }
                let cluster = target.cluster;
                match self.health.update_status(id, state) {
                    Some(ChangeEffect::Answers) => _ = self.dirty.insert(cluster),
                    Some(ChangeEffect::Display) => _ = self.status_dirty.insert(cluster),
                    None => {}
                }
            }

            if let Some(PendingReload { health, probe_shares, .. }) = &mut self.pending_reload {
                for id in health.matching_targets(spec) {
                    if probe_shares.should_probe(&health.target(id).spec) {
                        health.update_status(id, state);
                    }
                }
            }
        }

        if self.isolation.since.is_some() != report.isolated_since.is_some() {
            self.dirty.extend(self.plan.inventory.ids());
        }
        if let (Some(since), None) = (self.isolation.since, report.isolated_since) {
            self.isolation.last = Some(since..now);
        }
        self.needs_publish |= self.isolation.levels != report.isolation;
        self.needs_publish |= self.isolation.blocked_canaries != report.blocked_canaries;
        self.isolation.blocked_canaries = report.blocked_canaries;
        self.isolation.since = report.isolated_since;
        self.isolation.connectivity_loss = report.connectivity_loss;
        self.isolation.levels = report.isolation;

        self.changes.verdicts.extend(report.verdict_changes);
        self.changes.isolation.extend(report.isolation_events);
        self.changes.deferred_failures.extend(report.deferred_failures);
    }

    /// Sets `was_starting` on the `changes` of nodes that were still booting, so that they are shown as
    /// `starting` rather than `down`. Call this before applying the changes.
    fn mark_starting_nodes(&self, changes: &mut [VerdictChange]) {
        let pending = self.pending_reload.as_ref().map(|pending| &pending.health);
        let mut started = HashSet::new();
        for change in changes {
            let mut tables = std::iter::once(&self.health).chain(pending);
            let is_starting =
                tables.find_map(|health| Some(health.is_starting(health.find_target(&change.spec)?)));
            change.was_starting = is_starting == Some(true) && !started.contains(&change.spec.key);
            if change.was_starting && change.to == Verdict::Up {
                started.insert(change.spec.key.clone());
            }
        }
    }

    pub(super) fn apply_probe_detail(&mut self, spec: &ProbeSpec, detail: &ProbeDetail, now: Instant) {
        if let Some(PendingReload { health, .. }) = &mut self.pending_reload {
            // A node that requests a drain while a reload is pending must stay drained once the reload is
            // active.
            let _ = health.record_detail(spec, detail, now);
        }
        // A late probe of a target that has been handed off would leave a detail that nothing corrects.
        if !self.fleet.probe_shares.should_probe(spec) {
            return;
        }
        let Some(id) = self.health.record_detail(spec, detail, now) else { return };
        let cluster = self.health.target(id).cluster;
        if let ProbeDetail::Clients(_) | ProbeDetail::Warning(_) | ProbeDetail::StaleLookup(_) = detail {
            // Client counts and warnings do not change any pool, and thousands of nodes may send them every
            // second.
            self.status_dirty.insert(cluster);
            return;
        }
        self.dirty.insert(cluster);
    }
}
