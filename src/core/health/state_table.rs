//! The publisher's table of the health of all targets of a Plan, as reported by the probe scheduler
//! ([`ProbeScheduler`](super::scheduler::ProbeScheduler)).

pub mod changed_checks;
mod coverage;
mod other_family;
pub(crate) mod records;
mod reload;
pub mod transfer;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::coverage::ResultCoverage;
use self::records::PeerDetails;
use super::certificate::CertificateExpiry;
use super::check::{CheckKind, HealthCheck};
use super::composite::combine_verdicts;
use super::first_success::{FirstSuccess, UpHistory};
use super::probe_details::{ProbeDetail, SelfReport};
use super::quorum::{MAX_VOTE_PROPAGATION, QuorumResult, TargetVote, VoteStatus, is_drilled};
use super::record::HealthRecord;
use super::scheduler::ProbeListEntry;
use super::state_machine::VerdictTracker;
use super::target::{ProbeSpec, ProbeTarget, TargetId, TargetKey};
use super::target_status::{StoredVerdict, TargetVerdict};
use super::verdict::{DatedVerdict, Verdict};
use crate::topology::cluster::{CheckId, ClusterId, IpFamily};
use crate::topology::member_set::MemberSet;

/// The health status of every probe target.
#[derive(Clone, Debug, Default)]
pub struct HealthTable {
    entries: Vec<HealthTableEntry>,
    by_key: HashMap<TargetKey, TargetId>,
    by_probe_addr: HashMap<SocketAddr, Vec<TargetId>>,
    pools: HashMap<(ClusterId, CheckId, IpFamily), Vec<TargetId>>,
}

#[derive(Clone, Debug)]
struct HealthTableEntry {
    target: ProbeTarget,
    record: HealthRecord,
    /// Whether the status in `record` is the fleet's, or was until the other voters left.
    has_fleet_record: bool,
    /// Whether the target was starting when `record` was last updated.
    was_starting: bool,
    /// This nameserver's own results, like the next two fields.
    status: TargetVerdict,
    certificate: Option<CertificateExpiry>,
    self_report: SelfReport,
    /// Replaces this nameserver's own verdict. `None` unless the fleet has voted on the target.
    fleet_verdict: Option<FleetVerdict>,
    /// When the fleet last voted the target from up to down.
    failed_at: Option<Instant>,
    /// When a down status was restored from the previous run.
    failure_restored_at: Option<Instant>,
    coverage: ResultCoverage,
    /// The status of the node's address in the [other family](other_family), if the target follows it.
    followed_status: Option<DatedVerdict>,
    /// If other nameservers have taken over probing the target: when this nameserver's last verdict expires.
    /// `None` if this nameserver probes the target.
    handoff_expiry: Option<Instant>,
    /// Whether the target has ever been up.
    first_success: FirstSuccess,
    /// Whether the target passes its probes, but a hold-down or a partial failure keeps it out of rotation.
    is_held_out: bool,
    /// When that last ended.
    released_at: Option<Instant>,
    /// Whether a reload put this target in place of one with another probe.
    is_replacement: bool,
    /// When the address recovered from a failure under an earlier check, which the tracker has not seen.
    inherited_recovery: Option<Instant>,
}

/// How long this nameserver's last verdict stays valid after a handoff, if no other nameserver votes on the
/// target.
const HANDOFF_GRACE: Duration = Duration::from_secs(30);
const RESTORED_HANDOFF_GRACE: Duration = Duration::from_secs(5);
/// How long after a failure the votes from before it may still count: they must arrive, or their member must time out.
const OUTDATED_VOTE_PERIOD: Duration = Duration::from_secs(7);
/// Peers that are seen within this time after startup are assumed to have been running before this server. Their votes
/// count at once, although they are outdated if the peer has just resumed from a pause.
pub(crate) const DISCOVERY_PERIOD: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct FleetVerdict {
    member: MemberVerdict,
    /// Since when some vantage point has seen the target as down while the fleet's verdict is up.
    split_since: Option<Instant>,
}

/// The status that a target had before [`HealthTable::simulate_verdict`] replaced it.
#[derive(Debug)]
pub(crate) struct SavedTargetStatus(TargetId, HealthTableEntry);

/// The verdict of a pool's check on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberVerdict {
    /// The [verdict that responses use](super#verdicts).
    pub verdict: Verdict,
    pub without_hold_down: Verdict,
    /// When the member recovered from down. `None` if it was not down before, or if this server's own network
    /// caused the failure.
    pub recovered_at: Option<Instant>,
    /// Whether `recovered_at` is instead the end of a hold-down that kept the member out of rotation.
    pub is_released: bool,
    /// Whether the node has asked not to receive new clients.
    pub is_draining: bool,
    /// Whether the member is held down and fails most of its probes.
    pub is_mostly_failing: bool,
    /// Whether any nameserver that probes the member finds it [slow](VerdictTracker::is_slow).
    pub is_slow: bool,
    /// See [`HealthRecord::is_responding`].
    pub is_responding: bool,
    pub is_drilled: bool,
    /// Bit n is set if the vantage points of region n see the opposite of `without_hold_down`. 0 without a
    /// fleet.
    pub dissenting_regions: u64,
}

impl MemberVerdict {
    /// Returns whether the probes pass, even if the member is held down for flapping or partial failure.
    fn is_passing(&self) -> bool {
        matches!(self.without_hold_down, Verdict::Up | Verdict::Suspect { .. })
    }

    fn to_quorum_result(self) -> QuorumResult {
        QuorumResult {
            is_down: self.without_hold_down == Verdict::Down,
            is_held: self.verdict == Verdict::Down,
            is_split: false,
            is_mostly_failing: self.is_mostly_failing,
            is_draining: self.is_draining,
            dissenting_regions: self.dissenting_regions,
        }
    }

    /// Returns the verdict of the nameservers in the region with this index, ignoring hold-down.
    fn verdict_in_region(&self, region: u32) -> Verdict {
        match (self.dissenting_regions >> region & 1, self.is_passing()) {
            (0, _) => self.without_hold_down,
            (_, true) => Verdict::Down,
            (_, false) => Verdict::Up,
        }
    }
}

/// What a change to a target affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeEffect {
    Answers,
    Display,
}

impl HealthTable {
    /// Returns `None` if the target was removed or is now probed differently.
    pub(crate) fn find_target(&self, spec: &ProbeSpec) -> Option<TargetId> {
        let id = *self.by_key.get(&spec.key)?;
        self.target(id).spec.is_same_target(spec).then_some(id)
    }

    /// Returns the target with the key of `spec` or, since a reload may have renamed it, all that are probed
    /// the same way.
    pub fn matching_targets(&self, spec: &ProbeSpec) -> impl Iterator<Item = TargetId> + use<> {
        let exact = self.find_target(spec);
        let mut renamed = Vec::new();
        if exact.is_none() {
            let candidates = self.by_probe_addr.get(&spec.probe_addr).into_iter().flatten().copied();
            renamed.extend(candidates.filter(|id| self.target(*id).spec.has_same_probe(spec)));
        }
        exact.into_iter().chain(renamed)
    }

    pub fn target_ids(&self) -> impl Iterator<Item = TargetId> + use<> {
        (0..u32::try_from(self.entries.len()).expect("the number of probe targets fits in u32")).map(TargetId)
    }

    pub fn target(&self, id: TargetId) -> &ProbeTarget {
        &self.entry(id).target
    }

    /// Returns the verdict that responses use, or that a reload carries over. Suspect counts as up.
    pub(crate) fn up_or_down(&self, id: TargetId) -> Option<Verdict> {
        self.entry(id).status.up_or_down()
    }

    /// Returns `false` if this nameserver cannot probe the target.
    pub(crate) fn is_awaiting_first_result(&self, id: TargetId) -> bool {
        self.entry(id).status.is_awaiting_first_result()
    }

    /// See [`VerdictTracker::is_unconfirmed`].
    pub(crate) fn is_unconfirmed(&self, id: TargetId) -> bool {
        self.entry(id).status.tracker.is_unconfirmed()
    }

    pub(crate) fn is_drilled(&self, id: TargetId) -> bool {
        is_drilled(&self.entry(id).status.tracker)
    }

    /// Returns the status in the target's record.
    pub fn dated_verdict(&self, id: TargetId) -> DatedVerdict {
        self.entry(id).record.status.clone()
    }

    /// `is_withdrawn` returns whether an operator has taken an address's node out of rotation.
    pub fn probe_list_entries<'b>(
        &'b self,
        is_withdrawn: impl Fn(&ProbeTarget) -> bool + 'b,
    ) -> impl Iterator<Item = ProbeListEntry> + 'b {
        self.entries.iter().map(move |entry| {
            let mut status = entry.status.clone();
            if entry.is_starting() {
                status.tracker.mark_starting();
            }
            ProbeListEntry {
                spec: entry.target.spec.clone(),
                status,
                is_withdrawn: is_withdrawn(&entry.target),
            }
        })
    }

    /// Returns whether the target's node comes from an inventory and is still booting, so that failed probes
    /// are not an outage.
    pub(crate) fn is_starting(&self, id: TargetId) -> bool {
        self.entry(id).is_starting()
    }

    /// Returns the addresses that have not passed `check` since they were added.
    pub(crate) fn never_up_members(
        &self,
        checks: &[Arc<HealthCheck>],
        cluster: ClusterId,
        check: CheckId,
        family: IpFamily,
    ) -> MemberSet {
        let CheckKind::Composite(composite) = &checks[usize::from(check.0)].kind else {
            let ids = self.pools.get(&(cluster, check, family)).into_iter().flatten();
            let never_up = ids.map(|id| self.entry(*id)).filter(|entry| !entry.first_success.has_been_up());
            return never_up.map(|entry| usize::from(entry.target.member)).collect();
        };
        let layers = composite.components.iter();
        let layers: Vec<MemberSet> =
            layers.map(|layer| self.never_up_members(checks, cluster, *layer, family)).collect();
        if layers.iter().all(|never_up| never_up.is_empty()) {
            return MemberSet::EMPTY;
        }

        let has_too_few_layers = |member: &usize| {
            layers.iter().filter(|never_up| !never_up.contains(*member)).count()
                < usize::from(composite.min_up)
        };
        MemberSet::ALL.iter().filter(has_too_few_layers).collect()
    }

    /// Records that the target has been up, if local probes or the fleet's votes now show that. Call it after
    /// counting the votes. If only other nameservers have seen a newly discovered node come up, returns when
    /// to call [`HealthTable::expire_startup_grace`].
    pub(crate) fn record_first_success(&mut self, id: TargetId, now: Instant) -> Option<Instant> {
        let entry = &mut self.entries[id.0 as usize];
        if entry.status.tracker.is_passing() {
            entry.first_success = FirstSuccess::Seen;
        }
        if let (FirstSuccess::Pending, Some(fleet)) = (entry.first_success, &mut entry.fleet_verdict) {
            if entry.target.is_discovered && entry.handoff_expiry.is_some() {
                entry.first_success = FirstSuccess::Seen;
            } else if entry.target.is_discovered {
                // Nameservers vote on such a node only once it has been up, so any vote is proof of that.
                let check = &entry.target.spec.check;
                let rise_time = check.interval * (check.rise + 1) + check.timeout;
                entry.first_success = FirstSuccess::SeenByPeers(now + rise_time);
                if fleet.member.is_passing() && entry.status.tracker.verdict() == Verdict::Down {
                    // The slow start begins on all nameservers that saw the node boot.
                    fleet.member.recovered_at = Some(now);
                }
            } else if fleet.member.is_passing() {
                entry.first_success = FirstSuccess::Seen;
            }
        }
        match entry.first_success {
            FirstSuccess::SeenByPeers(deadline) => Some(deadline),
            FirstSuccess::Pending | FirstSuccess::Seen => None,
        }
    }

    /// Stops ignoring local failures of a node that may still be booting. Does nothing until other
    /// nameservers saw the node come up long enough ago for local probes to have confirmed that.
    pub(crate) fn expire_startup_grace(&mut self, id: TargetId, now: Instant) {
        let entry = &mut self.entries[id.0 as usize];
        if matches!(entry.first_success, FirstSuccess::SeenByPeers(deadline) if deadline <= now) {
            entry.first_success = FirstSuccess::Seen;
        }
    }

    pub(crate) fn assume_has_been_up(&mut self, id: TargetId) {
        let entry = &mut self.entries[id.0 as usize];
        entry.first_success = FirstSuccess::Seen;
        entry.was_starting = false;
    }

    /// Treats every probed address as having been up, so that a simulated failure is not mistaken for a node
    /// that is still booting.
    pub(crate) fn assume_all_have_been_up(&mut self) {
        self.entries.iter_mut().for_each(|entry| entry.first_success = FirstSuccess::Seen);
    }

    /// Returns the verdicts in the order of [`Cluster::members`](crate::topology::cluster::Cluster::members).
    pub(crate) fn pool_verdicts(
        &self,
        checks: &[Arc<HealthCheck>],
        cluster: ClusterId,
        check: CheckId,
        family: IpFamily,
    ) -> Vec<MemberVerdict> {
        let CheckKind::Composite(composite) = &checks[usize::from(check.0)].kind else {
            let ids = self.pools.get(&(cluster, check, family)).into_iter().flatten();
            return ids.map(|id| self.entry(*id).member_verdict()).collect();
        };

        let layers =
            composite.components.iter().map(|layer| self.pool_verdicts(checks, cluster, *layer, family));
        let layers: Vec<_> = layers.collect();
        let members = layers.iter().map(Vec::len).min().unwrap_or(0);

        let combine_member = |member: usize| {
            let layers = || layers.iter().map(|layer| layer[member]);
            let combined = MemberVerdict {
                verdict: combine_verdicts(composite.min_up, layers().map(|layer| layer.verdict)),
                without_hold_down: combine_verdicts(
                    composite.min_up,
                    layers().map(|layer| layer.without_hold_down),
                ),
                recovered_at: composite_recovery_time(composite.min_up, layers()),
                is_released: layers().any(|layer| layer.is_released),
                is_draining: layers().any(|layer| layer.is_draining),
                is_mostly_failing: layers().any(|layer| layer.is_mostly_failing),
                is_slow: layers().any(|layer| layer.is_slow),
                is_responding: is_composite_responding(composite.min_up, layers()),
                is_drilled: layers().any(|layer| layer.is_drilled),
                dissenting_regions: 0,
            };

            let dissenting = layers().fold(0, |dissenting, layer| dissenting | layer.dissenting_regions);
            if dissenting == 0 {
                return combined;
            }

            let is_dissenting = |region: &u32| {
                let regional = combine_verdicts(
                    composite.min_up,
                    layers().map(|layer| layer.verdict_in_region(*region)),
                );
                dissenting >> region & 1 == 1 && (regional == Verdict::Down) == combined.is_passing()
            };
            let dissenting_regions = (0..64).filter(is_dissenting).fold(0, |mask, region| mask | 1 << region);
            MemberVerdict { dissenting_regions, ..combined }
        };

        (0..members).map(combine_member).collect()
    }

    /// Returns `None` if the change affects neither DNS responses nor displayed details.
    pub fn update_status(&mut self, target: TargetId, status: &TargetVerdict) -> Option<ChangeEffect> {
        let entry = &mut self.entries[target.0 as usize];
        entry.handoff_expiry = None;
        let previous = std::mem::replace(&mut entry.status, status.clone());
        if !entry.has_fleet_record {
            entry.use_local_status();
        }

        let had_inherited_failure =
            previous.effective == Verdict::Down && previous.tracker.verdict() == Verdict::Unknown;
        if had_inherited_failure && status.tracker.is_passing() {
            entry.inherited_recovery = Some(status.tracker.stable_since());
        } else if status.tracker.verdict() == Verdict::Down {
            entry.inherited_recovery = None;
        }

        if !previous.has_same_routing(&status.tracker, status.effective) {
            return Some(ChangeEffect::Answers);
        }
        let has_same_display = previous.tracker.flap_state() == status.tracker.flap_state()
            && previous.tracker.local_errors() == status.tracker.local_errors()
            && previous.tracker.dated_verdict().current_cause()
                == status.tracker.dated_verdict().current_cause();
        (!has_same_display).then_some(ChangeEffect::Display)
    }

    /// `verdict` is up or down. Returns the previous status, for [`HealthTable::undo_simulation`].
    pub(crate) fn simulate_verdict(
        &mut self,
        target: TargetId,
        verdict: Verdict,
        now: Instant,
    ) -> SavedTargetStatus {
        let simulated = TargetVerdict::from_tracker(VerdictTracker::from_verdict(verdict, now, None));
        let entry = &mut self.entries[target.0 as usize];
        let saved = SavedTargetStatus(target, entry.clone());
        entry.status = simulated;
        entry.fleet_verdict = None;
        entry.inherited_recovery = None;
        entry.use_local_status();
        saved
    }

    pub(crate) fn undo_simulation(&mut self, SavedTargetStatus(target, before): SavedTargetStatus) {
        self.entries[target.0 as usize] = before;
    }

    /// Call this before counting the votes. Returns when to count again.
    pub(crate) fn withdraw_outdated_vote(
        &mut self,
        target: TargetId,
        peers: &PeerDetails,
        now: Instant,
    ) -> Option<Instant> {
        let entry = &mut self.entries[target.0 as usize];
        entry.coverage.withdraw_outdated_vote(&entry.status.tracker, &entry.self_report, peers, now);
        entry.coverage.withdrawal_expiry()
    }

    /// Abstains while a discovered node is still booting, or if this server has no result that the fleet can use.
    pub(crate) fn local_vote(&self, target: TargetId) -> TargetVote {
        let entry = self.entry(target);
        if entry.is_starting() || entry.coverage.must_abstain(entry.status.tracker.connectivity()) {
            return TargetVote::default();
        }
        TargetVote::from_tracker(&entry.status.tracker, entry.self_report.drain)
    }

    /// Returns the fleet's verdict if there is one, otherwise this nameserver's own.
    pub(crate) fn target_verdict(&self, target: TargetId) -> MemberVerdict {
        self.entry(target).member_verdict()
    }

    /// Returns until when one vote is enough to keep the target down. A member that joins or leaves just after a
    /// failure could otherwise give outdated votes the majority.
    ///
    /// A restored failure may be long over, so it yields once two members reach the target: this one, or the
    /// `passing_peers`.
    pub(crate) fn recovery_veto_deadline(
        &self,
        target: TargetId,
        passing_peers: usize,
        now: Instant,
    ) -> Option<Instant> {
        let entry = self.entry(target);
        // A process that has never reached the target may have been outvoted since before its start.
        let tracker = &entry.status.tracker;
        let has_reached = tracker.failure_timeline().last_success.is_some();
        let seen_at = if has_reached { tracker.went_down_at() } else { None };
        let restored_at =
            if passing_peers + usize::from(has_reached) < 2 { entry.failure_restored_at } else { None };
        let failed_at = entry.failed_at.max(seen_at).max(restored_at.map(|at| at + DISCOVERY_PERIOD))?;
        Some(failed_at + OUTDATED_VOTE_PERIOD)
            .filter(|until| now < *until && entry.member_verdict().without_hold_down == Verdict::Down)
    }

    /// If `quorum` is `None`, this nameserver's own verdict applies, unless it has withdrawn its vote.
    ///
    /// Returns when to call this again: disagreement between nameservers makes an address suspect only
    /// temporarily, and this nameserver's last verdict on an address that others probe expires.
    pub(crate) fn apply_quorum_result(
        &mut self,
        target: TargetId,
        quorum: Option<QuorumResult>,
        now: Instant,
    ) -> Option<Instant> {
        let entry = &mut self.entries[target.0 as usize];
        let previous = entry.fleet_verdict.take();
        let last_result = match previous {
            Some(previous) if entry.coverage.is_vote_withdrawn() => Some(previous.member.to_quorum_result()),
            _ => None,
        };
        let Some(QuorumResult {
            is_down,
            is_held,
            is_split,
            is_mostly_failing,
            is_draining,
            dissenting_regions,
        }) = quorum.or(last_result)
        else {
            if let (Some(until), Some(_)) = (&mut entry.handoff_expiry, previous) {
                // The nameservers that probed this target are gone. Their verdict applies until this one has
                // its own.
                *until = now + HANDOFF_GRACE;
            }
            let expiry = entry.handoff_expiry.filter(|until| *until > now);
            if entry.handoff_expiry.is_some() && expiry.is_none() {
                entry.status.effective = Verdict::Unknown;
            }
            return expiry;
        };

        let local = entry.member_verdict();
        let before = previous.map(|previous| previous.member);
        if is_down && before.unwrap_or(local).is_passing() {
            entry.failed_at = Some(now);
        }

        let suspect_until = match entry.status.effective {
            Verdict::Suspect { until }
                if TargetVote::from_tracker(&entry.status.tracker, false).status == VoteStatus::Up =>
            {
                Some(until)
            }
            _ => None,
        };
        let split_since = is_split.then(|| previous.and_then(|previous| previous.split_since).unwrap_or(now));
        let until = split_since.map(|since| since + MAX_VOTE_PROPAGATION).filter(|until| *until > now);
        let without_hold_down = match (is_down, suspect_until.or(until)) {
            (true, _) => Verdict::Down,
            (false, Some(until)) => Verdict::Suspect { until },
            (false, None) => Verdict::Up,
        };

        let recovered_at = match before {
            _ if is_down => None,
            Some(before) if before.without_hold_down == Verdict::Down => Some(now),
            Some(before) => before.recovered_at,
            // A node that only peers probe has passed an edited check. It gets a slow start, like the others.
            None if entry.is_replacement && local.without_hold_down == Verdict::Down => Some(now),
            None => local.recovered_at,
        };

        let verdict = if is_held { Verdict::Down } else { without_hold_down };
        let member_verdict = MemberVerdict {
            verdict,
            without_hold_down,
            recovered_at,
            is_released: false,
            is_draining,
            is_mostly_failing,
            is_slow: local.is_slow,
            is_responding: local.is_responding,
            is_drilled: false,
            dissenting_regions,
        };

        if entry.handoff_expiry.is_some() {
            entry.status.effective = verdict;
        }
        entry.fleet_verdict = Some(FleetVerdict { member: member_verdict, split_since });
        until
    }

    /// Restarts the slow start of a target that a hold-down has kept out of rotation until now. A target that its
    /// cluster needed in the meantime already has its clients.
    pub(crate) fn release_if_due(&mut self, target: TargetId, now: Instant) {
        let entry = &mut self.entries[target.0 as usize];
        if entry.is_held_out && entry.member_verdict().verdict != Verdict::Down {
            entry.released_at = Some(now);
        }
    }

    /// Records the verdict that responses use for the target, given the needs of its cluster.
    pub(crate) fn record_served_verdict(&mut self, target: TargetId, verdict: Verdict) {
        let entry = &mut self.entries[target.0 as usize];
        entry.is_held_out = verdict == Verdict::Down && entry.member_verdict().is_passing();
    }

    /// Discards the local results for a target that other nameservers now probe. Responses keep using the verdict
    /// briefly, until those report theirs.
    pub(crate) fn hand_off_target(&mut self, target: TargetId, now: Instant) {
        let entry = &mut self.entries[target.0 as usize];
        if entry.handoff_expiry.is_some() {
            return;
        }
        // A verdict from before a restart is not worth more than the time that the peers need for a vote.
        let grace =
            if entry.status.tracker.is_unconfirmed() { RESTORED_HANDOFF_GRACE } else { HANDOFF_GRACE };
        entry.status =
            TargetVerdict { effective: entry.member_verdict().verdict, ..TargetVerdict::unknown(now) };
        entry.handoff_expiry = Some(now + grace);
        entry.has_fleet_record = true;
        (entry.certificate, entry.self_report) = Default::default();
    }

    /// Starts from the fleet's verdict if the target is up, so that it takes the usual number of probes to go down.
    pub(crate) fn take_over_target(&mut self, target: TargetId) {
        let entry = &mut self.entries[target.0 as usize];
        let DatedVerdict { verdict, since, .. } = entry.record.status;
        if entry.handoff_expiry.is_some() && verdict == Verdict::Up {
            entry.status = TargetVerdict::from_tracker(VerdictTracker::from_verdict(verdict, since, None));
            entry.handoff_expiry = None;
        }
    }

    /// Returns `None` if the target was removed, is now probed differently, or reported the same detail
    /// before. Loads are compared as whole percentages.
    pub(crate) fn record_detail(
        &mut self,
        spec: &ProbeSpec,
        detail: &ProbeDetail,
        now: Instant,
    ) -> Option<TargetId> {
        let id = self.find_target(spec)?;
        let entry = &mut self.entries[id.0 as usize];
        let before = entry.self_report.clone();

        match detail {
            ProbeDetail::Certificate(validity) => {
                let expires_within = spec.check.kind.tls()?.expires_within;
                entry.certificate = Some(CertificateExpiry::detect_change(
                    entry.certificate,
                    *validity,
                    expires_within,
                    now,
                )?);
                return Some(id);
            }
            // Loads expire and have other sources, so `QualityMonitor` collects them.
            ProbeDetail::Load { .. } => return None,
            ProbeDetail::Clients(clients) => entry.self_report.clients = *clients,
            ProbeDetail::Drain(drain) => entry.self_report.drain = *drain,
            // Clock offsets are used to check this machine's clock. They say nothing about the target.
            ProbeDetail::Clock { .. } => return None,
            // Segments matter only in comparison with other targets, which `SegmentTracker` provides.
            ProbeDetail::Segments(_) => return None,
            ProbeDetail::Warning(warning) => entry.self_report.warning.clone_from(warning),
            ProbeDetail::StaleLookup(error) => entry.self_report.stale_lookup.clone_from(error),
        }

        (entry.self_report != before).then_some(id)
    }

    /// Returns the verdicts of all addresses that were ever probed or up.
    pub fn to_stored(&self, now: Instant) -> Vec<StoredVerdict> {
        let to_stored = |entry: &HealthTableEntry| {
            let spec = &entry.target.spec;
            let has_been_up = entry.first_success.has_been_up();
            // The fleet's status is stored if peers probe the target or outvote this server. It then applies after a
            // restart, until their votes arrive.
            let differs = |fleet: &FleetVerdict| {
                entry.handoff_expiry.is_some()
                    || fleet.member.is_passing() != entry.status.tracker.is_passing()
            };
            let voted = entry.fleet_verdict.filter(differs).map(|_| {
                let DatedVerdict { verdict, since, cause } = entry.record.status.clone();
                TargetVerdict::from_tracker(
                    VerdictTracker::from_verdict(verdict, since, cause).into_unconfirmed(now, None),
                )
            });
            let stored = voted.as_ref().unwrap_or(&entry.status).to_stored(spec, has_been_up, now);
            stored.or_else(|| has_been_up.then(|| StoredVerdict::without_result(spec)))
        };
        self.entries.iter().filter_map(to_stored).collect()
    }

    /// Restores health verdicts from the state file for the probe targets whose health is still unknown. A
    /// stored entry must match the target's probed address, port and check kind. If several match, the one
    /// with the same cluster, node, address and check name is preferred.
    ///
    /// Also restores which targets have ever been up. Without any stored entries, configured nodes are
    /// assumed to have been.
    pub(crate) fn restore_verdicts(&mut self, stored: &[StoredVerdict], now: Instant) {
        let mut by_probe_addr: HashMap<(SocketAddr, &str), Vec<&StoredVerdict>> = HashMap::new();
        for old in stored {
            by_probe_addr.entry((old.probe_addr, &old.kind)).or_default().push(old);
        }
        let history = UpHistory::new(stored.iter().map(|old| (&old.key, old.has_been_up)));
        for entry in &mut self.entries {
            let spec = &entry.target.spec;
            let is_assumed_up = stored.is_empty() && !entry.target.is_discovered;
            entry.first_success =
                FirstSuccess::from_history(history.has_been_up(&spec.key).unwrap_or(is_assumed_up));
            entry.was_starting = entry.is_starting();
            let Some(candidates) = by_probe_addr.get(&(spec.probe_addr, spec.check.kind.as_str())) else {
                continue;
            };
            let old = candidates.iter().find(|old| old.key == spec.key).or(candidates.first());
            if let Some(status) = old.and_then(|old| old.to_target_verdict(now))
                && entry.status.tracker.verdict() == Verdict::Unknown
            {
                if !status.tracker.is_passing() {
                    entry.failure_restored_at = Some(now);
                    entry.coverage.record_restored_failure();
                }
                entry.status = status;
                entry.use_local_status();
            }
        }

        self.restore_lone_failures();
    }

    /// `id` must come from the configuration for which this table was built.
    fn entry(&self, id: TargetId) -> &HealthTableEntry {
        &self.entries[id.0 as usize]
    }
}

/// Returns when the `min_up`-th of an address's checks recovered. Checks that were never down count as the
/// earliest.
fn composite_recovery_time(min_up: u8, layers: impl Iterator<Item = MemberVerdict>) -> Option<Instant> {
    let up = layers.filter(|layer| matches!(layer.without_hold_down, Verdict::Up | Verdict::Suspect { .. }));
    let mut times: Vec<_> = up.map(|layer| layer.recovered_at).collect();
    times.sort_unstable();
    times.get(usize::from(min_up).saturating_sub(1)).copied().flatten()
}

/// Returns whether the address would be up if its responding checks passed.
fn is_composite_responding(min_up: u8, layers: impl Iterator<Item = MemberVerdict> + Clone) -> bool {
    layers.clone().any(|layer| layer.is_responding)
        && layers.filter(|layer| layer.is_responding || layer.is_passing()).count() >= usize::from(min_up)
}

impl HealthTableEntry {
    /// Returns whether a discovered node is still booting: it fails local probes, and has never been up or
    /// only just came up for other nameservers.
    fn is_starting(&self) -> bool {
        self.target.is_discovered
            && self.first_success != FirstSuccess::Seen
            && !self.status.tracker.is_passing()
    }

    fn member_verdict(&self) -> MemberVerdict {
        let member = self.probed_verdict();
        match member.is_passing() && self.released_at > member.recovered_at {
            true => MemberVerdict { recovered_at: self.released_at, is_released: true, ..member },
            false => member,
        }
    }

    /// Returns the fleet's verdict if there is one, otherwise this nameserver's own.
    fn probed_verdict(&self) -> MemberVerdict {
        let is_responding = self.record.is_responding == Some(true);
        if let Some(fleet) = &self.fleet_verdict {
            return MemberVerdict { is_responding, ..fleet.member };
        }

        let TargetVerdict { tracker, effective } = &self.status;
        let is_held = *effective == Verdict::Down && tracker.is_passing();
        // A verdict restored after a restart counts as suspect until a probe confirms it, which shortens the
        // TTL. After a late or failed probe it counts as unknown, so that nodes known to be up are preferred.
        let unconfirmed_since = if tracker.is_unconfirmed() { tracker.last_result_at() } else { None };
        let downgrade_restored = |verdict| match (unconfirmed_since, verdict) {
            (Some(until), Verdict::Up) => Verdict::Suspect { until },
            (Some(_), Verdict::Suspect { .. }) => Verdict::Unknown,
            (_, verdict) => verdict,
        };

        let without_hold_down =
            downgrade_restored(if is_held { tracker.raw_verdict().verdict } else { *effective });
        let recovered_at = match without_hold_down {
            Verdict::Down => None,
            _ => tracker.recovered_at().or(self.inherited_recovery),
        };

        MemberVerdict {
            verdict: downgrade_restored(*effective),
            without_hold_down,
            recovered_at,
            is_released: false,
            is_draining: self.self_report.drain,
            is_mostly_failing: is_held && tracker.is_mostly_failing(),
            is_slow: tracker.is_slow(),
            is_responding,
            is_drilled: is_drilled(tracker),
            dissenting_regions: 0,
        }
    }
}

#[cfg(test)]
mod tests;
