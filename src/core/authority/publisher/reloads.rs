//! Activates new plans and zone versions, preserving the publisher's state.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::pending_reload::PendingReload;
use crate::authority::dynamic::DynamicZones;
use crate::authority::plan::Plan;
use crate::authority::plan::market_drains::MarketMaps;
use crate::authority::plan::zones::ServedZone;
use crate::authority::rerank::{has_same_lists, remap_reranking};
use crate::authority::snapshot::ClusterPools;
use crate::dns::zone::version::{ZoneVersion, is_newer_serial};
use crate::health::state_table::HealthTable;
use crate::topology::succession::copy_renamed_memberships;

impl Publisher {
    /// Activates `plan` with the next snapshot. If it replaces a health check, or a cluster that is up with
    /// one that has never been probed, waits for the first probe results instead.
    pub(super) fn load_plan(&mut self, plan: Arc<Plan>, now: Instant) {
        let mut dynamic = DynamicZones::clone(&self.dynamic);
        dynamic.apply_plan(&plan);
        copy_renamed_memberships(&mut self.memberships.clusters, &self.plan.inventory, &plan.inventory);
        let plan = dynamic.plan_with_dynamic_nodes(&plan).with_served_memberships(&self.memberships.clusters);
        let health = self.health.rebuild_for_targets(plan.targets.clone(), now);
        let probe_shares = self.fleet.preview_probe_shares(&plan);
        let pending = PendingReload::new(plan, Arc::new(dynamic), health, probe_shares, now);

        let must_wait =
            pending.replaces_checks() || pending.would_replace_healthy_cluster(&self.plan, &self.health);
        if must_wait && self.warmup_deadline.is_none() {
            self.pending_reload = Some(pending);
            return;
        }

        self.pending_reload = None;
        self.dynamic = pending.dynamic;
        self.activate_plan(pending.plan, pending.health, now);
    }

    /// Also activates the plan's zone versions, git commit and DNSSEC keys.
    pub(super) fn activate_plan(&mut self, plan: Arc<Plan>, health: HealthTable, now: Instant) {
        let commit = plan.settings.commit.as_ref().filter(|commit| !commit.is_modified);
        let commit = commit.map(|commit| &commit.id);
        self.changes.changed_checks = self.changed_checks.record_reload(&self.health, &health, commit, now);

        let versions = self.select_zone_versions(&plan);
        let is_published = |version: &Arc<ZoneVersion>| {
            self.zone_versions.iter().flatten().any(|current| Arc::ptr_eq(current, version))
        };
        self.changes
            .zone_versions
            .extend(versions.iter().flatten().filter(|version| !is_published(version)).cloned());
        self.zone_versions = versions;
        self.commit.clone_from(&plan.settings.commit);
        self.signing = Arc::clone(&plan.signing);
        if !Arc::ptr_eq(&self.plan, &plan) {
            Arc::make_mut(&mut self.earlier_answers).record_replacement(&self.plan, &plan, now);
        }
        self.transfer_pool_state(&plan);
        self.install_topology(plan, health, now);
        self.prune_memberships();
        self.changes.plan_activated = true;
        self.expire_acme_challenges(now);
    }

    pub(super) fn apply_market_maps(&mut self, maps: MarketMaps, now: Instant) {
        if maps.applies_to(&self.plan) {
            let plan = Arc::new(self.plan.with_market_maps(maps));
            let health = self.health.rebuild_for_targets(plan.targets.clone(), now);
            self.install_topology(plan, health, now);
        }
    }

    /// Activates the clusters, nodes and services of `plan`, and marks every cluster dirty.
    pub(super) fn install_topology(&mut self, plan: Arc<Plan>, health: HealthTable, now: Instant) {
        self.health = health;
        self.pools = plan.inventory.ids().map(|_| Arc::new(ClusterPools::default())).collect();
        self.dirty = plan.inventory.ids().collect();
        self.status_dirty.clear();
        self.next_steps.clear();
        self.target_ranges = target_ranges(&plan);
        self.fleet.apply_plan(&plan);
        self.clear_delegated_verdicts(now);
        self.transfer_outages(&plan);
        // Preserve the current order of the ranked lists, so that a reload does not move clients.
        if !has_same_lists(&self.plan, &plan) {
            self.reranking = Arc::new(remap_reranking(&self.reranking, &self.plan, &plan));
        }
        self.changes.overrides_bound |= self.overrides.follow_edit(&self.plan.inventory, &plan.inventory);
        self.plan = plan;
        self.prune_failbacks();
        self.prune_admissions();
        self.node_returns.prune(&self.plan);
        self.needs_publish = true;
    }

    /// For a zone with generated serials, a newer version may have become active while `plan` was compiled.
    /// That version stays, because serials must not decrease.
    fn select_zone_versions(&self, plan: &Plan) -> Vec<Option<Arc<ZoneVersion>>> {
        let newest = |(version, served): (&Option<Arc<ZoneVersion>>, &ServedZone)| {
            let version = version.as_ref()?;
            let current = self.plan.apexes.get(&served.origin);
            let current = current.and_then(|&zone| self.zone_versions.get(zone as usize)?.as_ref());
            let current = current.filter(|current| is_newer_serial(current.serial(), version.serial()));
            Some(Arc::clone(current.filter(|_| served.has_generated_serials()).unwrap_or(version)))
        };
        plan.zone_versions.iter().zip(&plan.served_zones).map(newest).collect()
    }

    /// Does nothing if the zone was removed or already has a newer version.
    pub(super) fn apply_zone_version(&mut self, version: Arc<ZoneVersion>) {
        let Some(&zone) = self.plan.apexes.get(version.origin()) else { return };
        // A reload has switched the zone to the serial in its file, which replaces the ones that steerdns
        // assigned.
        if !self.plan.served_zones[zone as usize].has_generated_serials() {
            return;
        }
        let current = &mut self.zone_versions[zone as usize];
        if current.as_ref().is_none_or(|current| is_newer_serial(version.serial(), current.serial())) {
            *current = Some(Arc::clone(&version));
            self.changes.zone_versions.push(version);
            self.needs_publish = true;
        }
    }
}

/// Returns each cluster's range in `plan.targets`, which is sorted by cluster.
pub(super) fn target_ranges(plan: &Plan) -> Vec<Range<u32>> {
    let mut ranges = vec![0..0; plan.inventory.clusters.len()];
    for (target, index) in plan.targets.iter().zip(0u32..) {
        let range = &mut ranges[usize::from(target.cluster.0)];
        range.start = if range.end == 0 { index } else { range.start };
        range.end = index + 1;
    }
    ranges
}
