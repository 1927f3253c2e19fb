//! Tracks targets across snapshots, and reports each change to an [`TargetOutage`].

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::entry::TargetOutage;
use super::period::ClockReading;
use crate::authority::snapshot::{ClusterPools, PoolSnapshot, Snapshot, TargetState};
use crate::base::time::duration_to_millis;
use crate::health::check::leaf_checks;
use crate::health::target::{ProbeSpec, TargetKey, carry_over_state};
use crate::health::verdict::DRILL_LAYER;
use crate::health::verdict::{FailureTimeline, Verdict};
use crate::observability::alert::condition::sanitize_line;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{ClusterId, OverrideKind};

/// How long a failure report is kept for the snapshot that shows it. A verdict that changes no answer is
/// published up to a second later.
const FAILURE_RETENTION: Duration = Duration::from_secs(10);
/// The note on an outage that ended without a recovery.
const REMOVED_TARGET_NOTE: &str =
    "the outage ended when the node was removed or its health check was changed";
const FAIL_OPEN_REASON: &str = " because no healthy cluster was available to its clients (fail open)";

/// The pools whose nodes are served although they are down, by cluster and pool kind.
pub type FailOpenPools = BTreeSet<(ClusterId, u16)>;

#[derive(Debug, Default)]
pub struct OutageTracker {
    last: Option<Arc<Snapshot>>,
    fail_open_pools: FailOpenPools,
    /// For each cluster, one tracker per target.
    clusters: Vec<Vec<TargetOutageTracker>>,
    detection_bounds: HashMap<Arc<str>, Duration>,
    failures: HashMap<TargetKey, FailureTimeline>,
}

/// What the previous snapshots showed about one target.
#[derive(Debug, Default)]
struct TargetOutageTracker {
    /// Whether clients could get the target's address.
    was_in_rotation: bool,
    /// When the target's status last changed.
    status_since: Option<Instant>,
    /// When the target became suspect.
    suspect_since_ms: Option<u64>,
    /// Since when only failing open has kept the address from its first removal.
    fail_open_since_ms: Option<u64>,
    outage: Option<TargetOutage>,
}

impl OutageTracker {
    /// Stores the failures until a snapshot shows their targets as down. Discards stale entries.
    pub fn record_failures(&mut self, failures: Vec<(Arc<ProbeSpec>, FailureTimeline)>, now: Instant) {
        self.failures
            .retain(|_, failure| now.saturating_duration_since(failure.detected_at) < FAILURE_RETENTION);
        self.failures.extend(failures.into_iter().map(|(spec, failure)| (spec.key.clone(), failure)));
    }

    /// Returns the outages that started, changed or ended with `snapshot`, which became active at `time`.
    /// Examines only changed clusters.
    pub fn observe_snapshot(
        &mut self,
        snapshot: &Arc<Snapshot>,
        fail_open_pools: &FailOpenPools,
        time: ClockReading,
    ) -> Vec<TargetOutage> {
        let last = self.last.replace(Arc::clone(snapshot));
        let is_same_plan = last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.plan, &snapshot.plan));
        let mut changed =
            if is_same_plan { Vec::new() } else { self.remap_targets(last.as_deref(), snapshot, time) };
        let last = if is_same_plan && self.fail_open_pools == *fail_open_pools { last } else { None };
        self.fail_open_pools.clone_from(fail_open_pools);
        for (index, (pools, trackers)) in snapshot.pools.iter().zip(&mut self.clusters).enumerate() {
            if last.as_ref().is_some_and(|last| Arc::ptr_eq(&last.pools[index], pools)) {
                continue;
            }
            for (state, tracker) in pools.targets.iter().zip(trackers) {
                let observation = TargetObservation { snapshot, pools, state, fail_open_pools, time };
                changed.extend(tracker.update(&observation, &mut self.failures, &self.detection_bounds));
            }
        }
        changed
    }

    pub fn ongoing_outages(&self) -> impl Iterator<Item = &TargetOutage> {
        self.clusters.iter().flatten().filter_map(|tracker| tracker.outage.as_ref())
    }

    /// Carries the outage state over a reload, even if a target was renamed. Returns the outages of removed
    /// targets, marked as ended.
    fn remap_targets(
        &mut self,
        last: Option<&Snapshot>,
        snapshot: &Snapshot,
        time: ClockReading,
    ) -> Vec<TargetOutage> {
        fn probe_specs(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<ProbeSpec>> + Clone {
            snapshot.pools.iter().flat_map(|pools| &pools.targets).map(|state| &state.target.spec)
        }
        let mut old: Vec<TargetOutageTracker> = self.clusters.drain(..).flatten().collect();
        let numbered = last.into_iter().flat_map(probe_specs).cloned().zip(0_usize..);
        let mut old_indices = carry_over_state(numbered, probe_specs(snapshot)).into_iter();
        for pools in &snapshot.pools {
            let old_indices = old_indices.by_ref().take(pools.targets.len());
            let trackers = old_indices
                .map(|old_index| old_index.map(|index| std::mem::take(&mut old[index])).unwrap_or_default());
            self.clusters.push(trackers.collect());
        }
        self.detection_bounds = snapshot.plan.detection_deadlines();
        let removed = old.into_iter().filter_map(|tracker| tracker.outage).map(|mut outage| {
            outage.notes.push(REMOVED_TARGET_NOTE.into());
            TargetOutage { up_ms: Some(time.unix_ms), removed: true, ..outage }
        });
        removed.collect()
    }
}

pub(super) fn is_drill_cause(cause: &str) -> bool {
    cause.split(':').next() == Some(DRILL_LAYER)
}

impl TargetOutageTracker {
    /// Returns the outage if it started, changed or ended.
    fn update(
        &mut self,
        observation: &TargetObservation<'_>,
        failures: &mut HashMap<TargetKey, FailureTimeline>,
        detection_bounds: &HashMap<Arc<str>, Duration>,
    ) -> Option<TargetOutage> {
        let TargetObservation { state, time, .. } = *observation;
        if state.is_starting {
            return None;
        }

        let is_same_verdict =
            self.status_since.replace(state.health.status.since) == Some(state.health.status.since);
        let is_up = state.effective_verdict != Verdict::Down
            && (state.health.status.verdict != Verdict::Down || state.is_needed);
        if is_up || state.has_recovered {
            self.fail_open_since_ms = None;
            self.was_in_rotation = is_up
                && state.effective_verdict != Verdict::Unknown
                && !observation.is_withdrawn_by_override();
            self.suspect_since_ms = match (state.health.status.verdict, state.effective_verdict) {
                (Verdict::Suspect { .. }, _) => Some(time.unix_ms_at(state.health.status.since)),
                (_, Verdict::Suspect { .. }) => self.suspect_since_ms.or(Some(time.unix_ms)),
                _ => None,
            };
            return self.outage.take().map(|outage| TargetOutage { up_ms: Some(time.unix_ms), ..outage });
        }

        let before = self.outage.clone();
        let mut outage =
            self.outage.take().unwrap_or_else(|| self.start_outage(observation, is_same_verdict));
        let key = &state.target.spec.key;
        outage.promise_ms =
            outage.promise_ms.or(detection_bounds.get(&key.check).copied().map(duration_to_millis));

        if let Some(failure) = failures.remove(key)
            && outage.out_ms.is_none()
        {
            outage.alive_ms = failure.last_success.map(|alive| time.unix_ms_at(alive));
            outage.failed_ms = Some(time.unix_ms_at(failure.first_failure));
        }
        if let Some(cause) = state.health.cause()
            && is_drill_cause(&outage.cause)
            && !state.health.is_drilled()
        {
            outage.cause = sanitize_line(&cause.to_string());
            outage.notes.push("failed during a drill".into());
        }

        let is_out_of_rotation = outage.out_ms.is_some() || outage.was_out;
        outage.optional |= !is_out_of_rotation && observation.is_check_optional();
        let reason = observation.still_served_reason();
        if !is_out_of_rotation && reason == Some(FAIL_OPEN_REASON) {
            self.fail_open_since_ms.get_or_insert(time.unix_ms);
        } else if let Some(since_ms) = self.fail_open_since_ms.take() {
            *outage.fail_open_ms.get_or_insert(0) += time.unix_ms.saturating_sub(since_ms);
        }

        let note = match reason {
            Some(reason) if !is_out_of_rotation => Some(format!("remained in rotation{reason}")),
            Some(reason) if state.effective_verdict == Verdict::Down => {
                Some(format!("returned to rotation{reason}"))
            }
            Some(_) => None,
            None => {
                if !is_out_of_rotation && !outage.optional {
                    outage.out_ms = Some(time.unix_ms);
                }
                None
            }
        };
        outage.notes.extend(note.filter(|note| !outage.notes.contains(note)));

        self.outage = Some(outage);
        if self.outage != before { self.outage.clone() } else { None }
    }

    /// `is_same_verdict` is true if the target's status is unchanged since the last snapshot.
    fn start_outage(&mut self, observation: &TargetObservation<'_>, is_same_verdict: bool) -> TargetOutage {
        let TargetObservation { state, time, .. } = *observation;
        let spec = &state.target.spec;
        let status = &state.health.status;
        let cause = status.current_cause().map(|cause| sanitize_line(&cause.to_string()));
        let is_down = status.verdict == Verdict::Down;

        // The target was served although some of its probes fail, and other nodes of its cluster have now recovered.
        let is_released = is_down && is_same_verdict && status.is_partially_failing();
        let note = match (is_released, state.health.hold_down_until.filter(|until| *until > time.instant)) {
            (true, _) => Some("removed from rotation again after other nodes in the cluster recovered"),
            (false, Some(_)) => Some("in hold-down because of flapping"),
            (false, None) => None,
        };

        TargetOutage {
            cluster: spec.key.cluster.to_string(),
            site: spec.site.as_deref().map(str::to_owned),
            node: spec.key.node.to_string(),
            address: spec.format_address(),
            check: spec.key.check.to_string(),
            cause: cause.unwrap_or_else(|| "marked down by a quorum of nameservers".into()),
            failed_ms: self.suspect_since_ms.take().filter(|_| !status.is_partially_failing()),
            // A verdict from before a restart keeps its age.
            down_ms: if is_down && !self.was_in_rotation && !is_same_verdict {
                time.unix_ms_at(status.since)
            } else {
                time.unix_ms
            },
            was_out: !self.was_in_rotation,
            notes: note.into_iter().map(String::from).collect(),
            ..TargetOutage::default()
        }
    }
}

/// A target as seen in one snapshot.
#[derive(Clone, Copy)]
struct TargetObservation<'s> {
    snapshot: &'s Snapshot,
    pools: &'s ClusterPools,
    state: &'s TargetState,
    fail_open_pools: &'s FailOpenPools,
    time: ClockReading,
}

impl TargetObservation<'_> {
    fn override_kind(&self) -> Option<OverrideKind> {
        self.pools
            .overrides
            .get(usize::from(self.state.target.node))?
            .as_ref()
            .map(|effective| effective.kind)
    }

    fn is_withdrawn_by_override(&self) -> bool {
        self.override_kind().is_some_and(OverrideKind::is_withdrawal)
    }

    /// Returns the pools whose health depends on the target, each with the index of its kind.
    fn dependent_pools(&self) -> Vec<(&PoolSnapshot, u16)> {
        let plan = &self.snapshot.plan;
        let target = &self.state.target;
        let cluster = plan.inventory.cluster(target.cluster);

        let mut pools = Vec::new();
        for ((kind, live), index) in plan.pool_kinds.iter().zip(&self.pools.pools).zip(0..) {
            let Some(check) = kind.effective_check(cluster) else { continue };
            if kind.family == target.family() && leaf_checks(&plan.checks, check).contains(&target.check) {
                pools.push((live, index));
            }
        }
        pools
    }

    /// Ignores failing open.
    fn is_served_from(&self, live: &PoolSnapshot) -> bool {
        let target = &self.state.target;
        if matches!(live.pool.status, PoolStatus::Down | PoolStatus::Withdrawn) {
            return false;
        }

        match &live.health {
            // Several nodes may have this address, one for each dynamic name.
            Some(health) => {
                let drained_but_up = health.overrides.drained & health.check_results.up;
                (health.state_for_all_members().working | drained_but_up).contains(target.member.into())
            }
            None => {
                target.spec.named_host.is_some() || live.sets_in_rotation().contains(target.spec.key.address)
            }
        }
    }

    /// Returns whether the target is down, but its address is healthy for all services that depend on it.
    fn is_check_optional(&self) -> bool {
        let pools = self.dependent_pools();
        let member = usize::from(self.state.target.member);
        self.state.effective_verdict == Verdict::Down
            && self.override_kind() != Some(OverrideKind::Up)
            && !pools.is_empty()
            && pools.iter().all(|(live, _)| !live.down.contains(member))
    }

    /// Returns why this down address is still in DNS responses that depend on its check, as the end of a
    /// sentence, or `None` if it is not.
    fn still_served_reason(&self) -> Option<&'static str> {
        let mut is_chosen = false;
        let mut is_last_resort = false;
        for (live, kind) in self.dependent_pools() {
            is_chosen |= self.is_served_from(live);
            is_last_resort |= self.fail_open_pools.contains(&(self.state.target.cluster, kind))
                && !self.is_withdrawn_by_override();
        }

        Some(match (is_chosen, is_last_resort) {
            (false, false) => return None,
            (false, true) => FAIL_OPEN_REASON,
            _ if self.override_kind() == Some(OverrideKind::Up) => " because an override forced it up",
            _ if self.state.effective_verdict == Verdict::Down => {
                " because the node was still considered healthy based on its other health checks"
            }
            _ => " while the nameserver was possibly isolated from the network",
        })
    }
}
