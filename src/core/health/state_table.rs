//! The publisher's table of the health of all targets of a Plan, as reported by the probe scheduler
//! ([`ProbeScheduler`](super::scheduler::ProbeScheduler)).

pub mod changed_checks;
mod coverage;
mod decide;
mod other_family;
pub(crate) mod peer_reports;
mod persistence;
mod records;
mod reload;
pub mod transfer;

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::coverage::ResultCoverage;
use super::certificate::CertificateExpiry;
use super::check::{CheckKind, CompositeCheck, HealthCheck, leaf_checks};
use super::composite::combine_verdicts;
use super::first_success::FirstSuccess;
use super::probe_details::{ProbeDetail, SelfReport};
use super::quorum::{TargetVote, is_drilled};
use super::record::HealthRecord;
use super::scheduler::ProbeListEntry;
use super::state_machine::VerdictTracker;
use super::target::{ProbeSpec, ProbeTarget, TargetId, TargetKey};
use super::target_status::TargetVerdict;
use super::verdict::{DatedVerdict, Verdict};
use super::verdict_source::VerdictSource;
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
    /// Replaces this nameserver's own verdict.
    adopted: Option<AdoptedVerdict>,
    /// When the fleet last voted the target from up to down.
    failed_at: Option<Instant>,
    /// When a down status was restored from the previous run.
    failure_restored_at: Option<Instant>,
    coverage: ResultCoverage,
    /// `None` if this nameserver probes the target.
    handoff: Option<Handoff>,
    /// Whether the target has ever been up.
    first_success: FirstSuccess,
    /// Whether the target was added to a cluster that already had clients, as in a renumbering.
    joined_established_cluster: bool,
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
/// Peers that are seen within this time after startup are assumed to have been running before this server. Their votes
/// count at once, although they are outdated if the peer has just resumed from a pause.
pub(crate) const DISCOVERY_PERIOD: Duration = Duration::from_secs(5);

/// The last verdict on a target that other nameservers have taken over.
#[derive(Clone, Copy, Debug)]
struct Handoff {
    verdict: Verdict,
    expires_at: Instant,
}

/// A verdict from the fleet, or from the node's address in the other family.
#[derive(Clone, Copy, Debug)]
struct AdoptedVerdict {
    source: VerdictSource,
    member: MemberVerdict,
    /// Since when some vantage point has seen the target as down while the fleet's verdict is up.
    split_since: Option<Instant>,
}

/// The status that a target had before [`HealthTable::simulate_verdict`] replaced it.
#[derive(Debug)]
pub(crate) struct SavedTargetStatus(TargetId, HealthTableEntry);

/// The verdict of a pool's check on one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberVerdict {
    /// The verdict that responses use.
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
        self.entry(id).own_verdict().up_or_down()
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

    /// `is_withdrawn` returns whether an operator has taken an address's node out of rotation.
    pub fn probe_list_entries<'b>(
        &'b self,
        is_withdrawn: impl Fn(&ProbeTarget) -> bool + 'b,
    ) -> impl Iterator<Item = ProbeListEntry> + 'b {
        self.entries.iter().map(move |entry| {
            let mut status = entry.own_status();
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
        let composite = self.effective_composite(checks, cluster, composite, family);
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

    /// Returns the addresses that were added when their cluster already had clients.
    pub(crate) fn late_members(
        &self,
        checks: &[Arc<HealthCheck>],
        cluster: ClusterId,
        check: CheckId,
        family: IpFamily,
    ) -> MemberSet {
        let layers = leaf_checks(checks, check).into_iter();
        let ids = layers.filter_map(|layer| self.pools.get(&(cluster, layer, family))).flatten();
        let late = ids.map(|id| self.entry(*id)).filter(|entry| entry.joined_established_cluster);
        late.map(|entry| usize::from(entry.target.member)).collect()
    }

    pub(crate) fn assume_has_been_up(&mut self, id: TargetId) {
        let entry = &mut self.entries[id.0 as usize];
        entry.first_success = FirstSuccess::Seen;
        entry.was_starting = false;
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

        let composite = self.effective_composite(checks, cluster, composite, family);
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

    /// Omits the components that a [hostname's check](CompositeCheck::is_for_hostname) currently ignores.
    fn effective_composite<'c>(
        &self,
        checks: &[Arc<HealthCheck>],
        cluster: ClusterId,
        composite: &'c CompositeCheck,
        family: IpFamily,
    ) -> Cow<'c, CompositeCheck> {
        if !composite.is_for_hostname {
            return Cow::Borrowed(composite);
        }

        let mut components = composite.components.clone();
        components.retain(|check| {
            let verdicts = self.pool_verdicts(checks, cluster, *check, family);
            verdicts.iter().any(|member| member.verdict != Verdict::Down)
        });
        if components.is_empty() {
            return Cow::Borrowed(composite);
        }
        Cow::Owned(CompositeCheck { min_up: components.len() as u8, components, is_for_hostname: true })
    }

    /// Returns `None` if the change affects neither DNS responses nor displayed details.
    pub fn update_status(&mut self, target: TargetId, status: &TargetVerdict) -> Option<ChangeEffect> {
        let entry = &mut self.entries[target.0 as usize];
        let previous = entry.own_status();
        entry.set_status(status.clone(), None);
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
        entry.set_status(simulated, None);
        entry.adopted = None;
        entry.inherited_recovery = None;
        entry.use_local_status();
        saved
    }

    pub(crate) fn undo_simulation(&mut self, SavedTargetStatus(target, before): SavedTargetStatus) {
        self.entries[target.0 as usize] = before;
    }

    pub(crate) fn local_vote(&self, target: TargetId) -> TargetVote {
        self.entry(target).local_vote()
    }

    pub(crate) fn verdict_source(&self, target: TargetId) -> VerdictSource {
        self.entry(target).source()
    }

    pub(crate) fn target_verdict(&self, target: TargetId) -> MemberVerdict {
        self.entry(target).member_verdict()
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
        if entry.handoff.is_some() {
            return;
        }
        // A verdict from before a restart is not worth more than the time that the peers need for a vote.
        let grace =
            if entry.status.tracker.is_unconfirmed() { RESTORED_HANDOFF_GRACE } else { HANDOFF_GRACE };
        let handoff = Handoff { verdict: entry.member_verdict().verdict, expires_at: now + grace };
        entry.set_status(TargetVerdict::unknown(now), Some(handoff));
        entry.has_fleet_record = true;
        (entry.certificate, entry.self_report) = Default::default();
    }

    /// Starts from the fleet's verdict if the target is up, so that it takes the usual number of probes to go down.
    pub(crate) fn take_over_target(&mut self, target: TargetId) {
        let entry = &mut self.entries[target.0 as usize];
        let DatedVerdict { verdict, since, .. } = entry.record.status;
        if entry.handoff.is_some() && verdict == Verdict::Up {
            let tracker = VerdictTracker::from_verdict(verdict, since, None);
            entry.set_status(TargetVerdict::from_tracker(tracker), None);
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
    fn set_status(&mut self, status: TargetVerdict, handoff: Option<Handoff>) {
        self.status = status;
        self.handoff = handoff;
    }

    /// Returns the verdict that applies unless one is adopted.
    fn own_verdict(&self) -> Verdict {
        self.handoff.map_or(self.status.effective, |handoff| handoff.verdict)
    }

    fn own_status(&self) -> TargetVerdict {
        let source = if self.handoff.is_some() { VerdictSource::Handoff } else { self.status.source };
        TargetVerdict { tracker: self.status.tracker.clone(), effective: self.own_verdict(), source }
    }

    fn source(&self) -> VerdictSource {
        match (self.adopted, self.status.source) {
            (Some(adopted), _) => adopted.source,
            _ if self.own_verdict() == Verdict::Unknown => VerdictSource::Probes,
            _ if self.handoff.is_some() => VerdictSource::Handoff,
            (None, VerdictSource::Probes) if self.status.tracker.is_unconfirmed() => VerdictSource::Restored,
            (None, source) => source,
        }
    }

    /// Abstains while a discovered node is still booting, or if this server has no result that the fleet can use.
    fn local_vote(&self) -> TargetVote {
        if self.is_starting() || self.coverage.must_abstain(self.status.tracker.connectivity()) {
            return TargetVote::default();
        }
        TargetVote::from_tracker(&self.status.tracker, self.self_report.drain)
    }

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

    fn probed_verdict(&self) -> MemberVerdict {
        let is_responding = self.record.is_responding == Some(true);
        if let Some(adopted) = &self.adopted {
            return MemberVerdict { is_responding, is_slow: self.record.is_slow, ..adopted.member };
        }

        let tracker = &self.status.tracker;
        let effective = self.own_verdict();
        let is_held = effective == Verdict::Down && tracker.is_passing();
        // A verdict restored after a restart counts as suspect until a probe confirms it, which shortens the
        // TTL. After a late or failed probe it counts as unknown, so that nodes known to be up are preferred.
        let unconfirmed_since = if tracker.is_unconfirmed() { tracker.last_result_at() } else { None };
        let downgrade_restored = |verdict| match (unconfirmed_since, verdict) {
            (Some(until), Verdict::Up) => Verdict::Suspect { until },
            (Some(_), Verdict::Suspect { .. }) => Verdict::Unknown,
            (_, verdict) => verdict,
        };

        let without_hold_down =
            downgrade_restored(if is_held { tracker.raw_verdict().verdict } else { effective });
        let recovered_at = match without_hold_down {
            Verdict::Down => None,
            _ => tracker.recovered_at().or(self.inherited_recovery),
        };

        MemberVerdict {
            verdict: downgrade_restored(effective),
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
