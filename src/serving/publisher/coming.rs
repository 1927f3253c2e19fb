//! A reload that has to wait: a cluster in the answers gets only new addresses, and no probe of them has ended yet. The old Plan
//! stays in force until the first outcomes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::WARMING_MAX;
use crate::health::quorum::ProbeAssignment;
use crate::health::state_table::HealthTable;
use crate::health::target::TargetId;
use crate::health::verdict::Verdict;
use crate::places::cluster::{Cluster, ClusterId};
use crate::serving::dynamic::DynamicZones;
use crate::serving::plan::Plan;

/// A Plan that waits for first outcomes.
#[derive(Debug)]
pub(super) struct Coming {
    pub(super) plan: Arc<Plan>,
    /// The records of dynamic zones, as the Plan serves them.
    pub(super) dynamic: Arc<DynamicZones>,
    /// The current state of the Plan's targets.
    pub(super) board: HealthTable,
    /// Which of the Plan's targets this nameserver probes.
    pub(super) shares: ProbeAssignment,
    /// When the Plan comes into force at the latest.
    until: Instant,
}

impl Coming {
    pub(super) fn new(
        plan: Arc<Plan>,
        dynamic: Arc<DynamicZones>,
        board: HealthTable,
        shares: ProbeAssignment,
        now: Instant,
    ) -> Coming {
        Coming { plan, dynamic, board, shares, until: now + WARMING_MAX }
    }

    /// Whether the reload would replace a cluster that is in answers now by one without any outcome, at the same place or with the
    /// same name.
    pub(super) fn would_lose_a_cluster(&self, last: &Plan, known: &HealthTable) -> bool {
        let strange = clusters_of(&self.board, |id| self.board.status(id).effective == Verdict::Unknown);
        if strange.is_empty() {
            return false;
        }
        let answered = clusters_of(known, |id| known.status(id).up_or_down() == Some(Verdict::Up));
        let lost = |id: &ClusterId| {
            let new = self.plan.inventory.cluster(*id);
            let stood = |old: &Cluster| old.key == new.key || old.location == new.location;
            answered.iter().any(|old| stood(last.inventory.cluster(*old)))
        };
        let known = clusters_of(&self.board, |id| self.board.status(id).effective != Verdict::Unknown);
        strange.iter().filter(|id| !known.contains(id)).any(lost)
    }

    /// Whether the Plan may come into force: every target that this nameserver probes has an outcome, or the time is
    /// over.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        let is_ours = |id: &TargetId| self.shares.should_probe(&self.board.target(*id).spec.key);
        now >= self.until
            || !self
                .board
                .target_ids()
                .filter(is_ours)
                .any(|id| self.board.status(id).is_awaiting_first_result())
    }
}

/// The clusters that have a target for which `is` holds.
fn clusters_of(board: &HealthTable, is: impl Fn(TargetId) -> bool) -> BTreeSet<ClusterId> {
    board.target_ids().filter(|id| is(*id)).map(|id| board.target(id).cluster).collect()
}
