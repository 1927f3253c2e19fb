//! Copies the health that a running server's responses are based on into the health table of a simulation.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{AdoptedVerdict, HealthTable, HealthTableEntry, MemberVerdict};
use crate::health::first_success::FirstSuccess;
use crate::health::state_machine::VerdictTracker;
use crate::health::target::TargetKey;
use crate::health::target_status::TargetVerdict;
use crate::health::verdict::{FailureCause, Verdict};
use crate::health::verdict_source::VerdictSource;

/// A health status without its deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LiveVerdict {
    Up,
    /// A failure is being confirmed. Counts as up.
    Suspect,
    Down,
    /// There is no recent probe result.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The health of one node address under one health check, as a running server's responses use it. In a fleet,
/// this is the result of the vote.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveTargetHealth {
    pub cluster: Arc<str>,
    pub node: Arc<str>,
    /// The address, or the name by which clients reach the node.
    pub address: String,
    pub check: Arc<str>,
    /// The status that responses use.
    pub status: LiveVerdict,
    /// The status without hold-down for flapping or intermittent failures.
    pub without_hold_down: LiveVerdict,
    /// The time until a suspect address is declared up or down.
    pub decided_in_ms: u64,
    /// How long ago the address recovered, which is when its slow start began.
    pub recovered_ms_ago: Option<u64>,
    /// Whether the node has requested no new clients.
    pub draining: bool,
    /// Whether the address is in hold-down and fails most of its probes.
    pub mostly_failing: bool,
    /// Whether the address has never passed its health check.
    pub never_up: bool,
    /// The probe regions that see the opposite of `without_hold_down`.
    pub dissenting_regions: Vec<Arc<str>>,
    /// The age of the status.
    pub age_s: u64,
    /// Why the probes fail, as `layer: message`.
    pub cause: Option<String>,
}

/// Returns 0 if `later` comes first.
pub(crate) fn millis_between(earlier: Instant, later: Instant) -> u64 {
    u64::try_from(later.saturating_duration_since(earlier).as_millis()).unwrap_or(u64::MAX)
}

impl HealthTable {
    /// `regions` has the names of the configured probe regions, in order.
    pub(crate) fn export_health(&self, regions: &[Arc<str>], now: Instant) -> Vec<LiveTargetHealth> {
        let export_verdict = |verdict: Verdict| match verdict {
            Verdict::Up => LiveVerdict::Up,
            Verdict::Suspect { .. } => LiveVerdict::Suspect,
            Verdict::Down => LiveVerdict::Down,
            Verdict::Unknown => LiveVerdict::Unknown,
        };

        let export = |entry: &HealthTableEntry| {
            let spec = &entry.target.spec;
            let member = entry.member_verdict();
            let status = &entry.record.status;
            let dissenting = regions.iter().zip(0..u64::BITS);
            let dissenting = dissenting.filter(|(_, bit)| member.dissenting_regions >> bit & 1 == 1);
            LiveTargetHealth {
                cluster: Arc::clone(&spec.key.cluster),
                node: Arc::clone(&spec.key.node),
                address: spec.format_address(),
                check: Arc::clone(&spec.key.check),
                status: export_verdict(member.verdict),
                without_hold_down: export_verdict(member.without_hold_down),
                decided_in_ms: match member.without_hold_down {
                    Verdict::Suspect { until } => millis_between(now, until),
                    _ => 0,
                },
                recovered_ms_ago: member.recovered_at.map(|since| millis_between(since, now)),
                draining: member.is_draining,
                mostly_failing: member.is_mostly_failing,
                never_up: !entry.first_success.has_been_up(),
                dissenting_regions: dissenting.map(|(region, _)| Arc::clone(region)).collect(),
                age_s: now.saturating_duration_since(status.since).as_secs(),
                cause: status.current_cause().map(ToString::to_string),
            }
        };

        self.entries.iter().map(export).collect()
    }

    /// Gives each probed address the health that it has on a running server, according to `live`. `regions`
    /// has the names of the configured probe regions, in order.
    ///
    /// If a node, cluster or health check has another name on that server, uses the entry for the same
    /// address. Leaves addresses without any entry unchanged, and returns the keys of their clusters.
    pub(crate) fn import_health(
        &mut self,
        live: &[LiveTargetHealth],
        regions: &[Arc<str>],
        now: Instant,
    ) -> BTreeSet<Arc<str>> {
        let mut by_address: HashMap<&str, Vec<&LiveTargetHealth>> = HashMap::new();
        for health in live {
            by_address.entry(health.address.as_str()).or_default().push(health);
        }
        let mut unmatched = BTreeSet::new();
        for entry in &mut self.entries {
            let spec = Arc::clone(&entry.target.spec);
            let candidates = by_address.get(spec.format_address().as_str()).into_iter().flatten();
            match candidates.max_by_key(|health| health.similarity_to(&spec.key)) {
                Some(health) => health.apply_to(entry, regions, now),
                None => _ = unmatched.insert(Arc::clone(&spec.key.cluster)),
            }
        }
        unmatched
    }
}

impl LiveTargetHealth {
    /// Returns `[same check, same cluster, same node, record is up]` for a target with the same address. The
    /// lexicographically greatest array is the best match, so, as in a reload, being up only breaks ties.
    fn similarity_to(&self, key: &TargetKey) -> [bool; 4] {
        [
            self.check == key.check,
            self.cluster == key.cluster,
            self.node == key.node,
            self.status == LiveVerdict::Up,
        ]
    }

    /// `regions` has the names of the configured probe regions, in order.
    fn apply_to(&self, entry: &mut HealthTableEntry, regions: &[Arc<str>], now: Instant) {
        let ago = |age: Duration| now.checked_sub(age).unwrap_or(now);
        let import_verdict = |verdict: LiveVerdict| match verdict {
            LiveVerdict::Up => Verdict::Up,
            LiveVerdict::Suspect => {
                Verdict::Suspect { until: now + Duration::from_millis(self.decided_in_ms) }
            }
            LiveVerdict::Down => Verdict::Down,
            LiveVerdict::Unknown => Verdict::Unknown,
        };

        let dissenting = regions.iter().zip(0..u64::BITS);
        let dissenting = dissenting.filter(|(region, _)| self.dissenting_regions.contains(region));
        let member = MemberVerdict {
            verdict: import_verdict(self.status),
            without_hold_down: import_verdict(self.without_hold_down),
            recovered_at: self.recovered_ms_ago.map(Duration::from_millis).map(ago),
            is_draining: self.draining,
            is_mostly_failing: self.mostly_failing,
            dissenting_regions: dissenting.fold(0, |mask, (_, bit)| mask | 1 << bit),
            ..MemberVerdict::default()
        };

        let parts = self.cause.as_deref().and_then(|cause| cause.split_once(": "));
        let cause = parts.and_then(|(layer, message)| FailureCause::from_stored(layer, message));
        let since = ago(Duration::from_secs(self.age_s));

        let tracker = VerdictTracker::from_verdict(member.verdict, since, cause);
        entry.set_status(TargetVerdict::from_tracker(tracker), None);
        entry.adopted = Some(AdoptedVerdict::new(VerdictSource::Votes, member));
        entry.self_report.drain = self.draining;
        entry.record = entry.local_record();
        entry.first_success = FirstSuccess::from_history(!self.never_up);
    }
}
