//! Puts new Plans and editions in force, and carries over what the publisher knows.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::coming::Coming;
use crate::dns::zone::version::{ZoneVersion, is_newer_serial};
use crate::health::state_table::HealthTable;
use crate::serving::bending::{carried, same_lists};
use crate::serving::dynamic::DynamicZones;
use crate::serving::plan::Plan;
use crate::serving::plan::served::ServedZone;
use crate::serving::snapshot::ClusterPools;

impl Publisher {
    /// Puts a Plan in force with the next Snapshot. If it replaces a cluster that is up by one that was never probed,
    /// the Plan waits for the first outcomes.
    pub(super) fn load(&mut self, plan: Arc<Plan>, now: Instant) {
        let mut dynamic = DynamicZones::clone(&self.dynamic);
        dynamic.follow(&plan);
        let plan = dynamic.seated(&plan);
        let board = self.board.rebuild_for_targets(plan.targets.clone(), now);
        let shares = self.fleet.shares_of(&plan);
        let coming = Coming::new(plan, Arc::new(dynamic), board, shares, now);
        match self.warming.is_none() && coming.would_lose_a_cluster(&self.plan, &self.board) {
            true => self.coming = Some(coming),
            false => {
                (self.coming, self.dynamic) = (None, coming.dynamic);
                self.take(coming.plan, coming.board, now);
            }
        }
    }

    /// Puts the Plan of a load in force.
    pub(super) fn take(&mut self, plan: Arc<Plan>, board: HealthTable, now: Instant) {
        let editions = self.following(&plan);
        let known = |edition: &Arc<ZoneVersion>| {
            self.editions.iter().flatten().any(|last| Arc::ptr_eq(last, edition))
        };
        self.news.edited.extend(editions.iter().flatten().filter(|edition| !known(edition)).cloned());
        self.editions = editions;
        self.commit.clone_from(&plan.settings.commit);
        self.signing = Arc::clone(&plan.signing);
        self.seat(plan, board, now);
        self.news.loaded = true;
        self.expire_proofs(now);
    }

    /// Puts the clusters, nodes and services of a Plan in force.
    pub(super) fn seat(&mut self, plan: Arc<Plan>, board: HealthTable, now: Instant) {
        self.board = board;
        self.pools = plan.inventory.ids().map(|_| Arc::new(ClusterPools::default())).collect();
        self.dirty = plan.inventory.ids().collect();
        self.noted.clear();
        self.steps.clear();
        self.targets = spans(&plan);
        self.fleet.reload(&plan);
        self.resign(now);
        self.carry_outages(&plan);
        // The current order of ranked lists stays in force, so that a reload moves no clients.
        if !same_lists(&self.plan, &plan) {
            self.bends = Arc::new(carried(&self.bends, &self.plan, &plan));
        }
        self.plan = plan;
        self.retain_failbacks();
        self.changed = true;
    }

    /// The editions of a new Plan. Where steerdns assigns a zone's serials, a newer edition may have come into force
    /// while the Plan was compiled. That one stays, since serials must not go back.
    fn following(&self, plan: &Plan) -> Vec<Option<Arc<ZoneVersion>>> {
        let newest = |(edition, served): (&Option<Arc<ZoneVersion>>, &ServedZone)| {
            let edition = edition.as_ref()?;
            let last = self.plan.apexes.get(&served.origin);
            let last = last.and_then(|&zone| self.editions.get(zone as usize)?.as_ref());
            let last = last.filter(|last| is_newer_serial(last.serial(), edition.serial()));
            Some(Arc::clone(last.filter(|_| served.has_own_serials()).unwrap_or(edition)))
        };
        plan.editions.iter().zip(&plan.served).map(newest).collect()
    }

    /// Puts an edition in force, unless its zone is gone or has a newer one.
    pub(super) fn edit(&mut self, edition: Arc<ZoneVersion>) {
        let Some(&zone) = self.plan.apexes.get(edition.origin()) else { return };
        // A reload has given the zone the serial of its file, which replaces the ones that steerdns assigned.
        if !self.plan.served[zone as usize].has_own_serials() {
            return;
        }
        let last = &mut self.editions[zone as usize];
        if last.as_ref().is_none_or(|last| is_newer_serial(edition.serial(), last.serial())) {
            *last = Some(Arc::clone(&edition));
            self.news.edited.push(edition);
            self.changed = true;
        }
    }
}

/// The range of each cluster's targets. `targets` is sorted by cluster.
pub(super) fn spans(plan: &Plan) -> Vec<Range<u32>> {
    let mut spans = vec![0..0; plan.inventory.clusters.len()];
    for (target, at) in plan.targets.iter().zip(0u32..) {
        let span = &mut spans[usize::from(target.cluster.0)];
        span.start = if span.end == 0 { at } else { span.start };
        span.end = at + 1;
    }
    spans
}
