//! Attributes the failures of healthy nodes to the reload that changed their health check.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{HealthTable, HealthTableEntry};
use crate::base::text::{format_count, join_truncated};
use crate::health::target::{ProbeSpec, TargetKey};
use crate::health::verdict::Verdict;

/// How long after a reload an outage still counts as its result. The members of a fleet that probe the nodes may
/// fetch the commit a minute later, and then need time to detect the failure.
const ATTRIBUTION_PERIOD: Duration = Duration::from_mins(2);
const MAX_NAMED_CHECKS: usize = 3;

/// The targets whose address was up when a reload changed or added their check, and that have not passed it yet.
#[derive(Clone, Debug, Default)]
pub struct ChangedChecks(Arc<HashMap<TargetKey, CheckChange>>);

#[derive(Clone, Debug)]
pub(crate) struct CheckChange {
    pub(crate) commit: Option<Arc<str>>,
    time: Instant,
    last_passed: Arc<ProbeSpec>,
}

/// This server's results for the [`ChangedChecks`] of one reload, when it became active. Counts nodes.
#[derive(Debug)]
pub struct ChangedCheckResults {
    total: usize,
    pub failed: usize,
    pending: usize,
    /// The checks with failures, or else those with pending results.
    checks: BTreeSet<Arc<str>>,
    first_cause: Option<String>,
}

impl ChangedChecks {
    /// Returns `None` if all changed checks have passed.
    pub(crate) fn record_reload(
        &mut self,
        old: &HealthTable,
        new: &HealthTable,
        commit: Option<&Arc<str>>,
        now: Instant,
    ) -> Option<ChangedCheckResults> {
        let mut by_address: HashMap<_, Vec<&HealthTableEntry>> = HashMap::new();
        for entry in &old.entries {
            by_address.entry(entry.target.spec.key.address).or_default().push(entry);
        }

        let mut changed = Vec::new();
        for entry in &new.entries {
            let spec = &entry.target.spec;
            if old.matching_targets(spec).next().is_some() {
                continue;
            }

            // The edited check decides whether the address was healthy. For a new name, the worst check does.
            let candidates = by_address.get(&spec.key.address).into_iter().flatten();
            let predecessor = candidates
                .filter(|old| old.target.spec.named_host == spec.named_host)
                .max_by_key(|old| (old.target.spec.key.check == spec.key.check, !is_healthy(old)));
            let Some(predecessor) = predecessor else { continue };
            let earlier = self.0.get(&predecessor.target.spec.key);
            if is_healthy(predecessor) || earlier.is_some() {
                changed.push(entry);
            }

            let change = match earlier {
                // The change was reverted, so a failure now has another cause.
                Some(earlier) if earlier.last_passed.has_same_probe(spec) => None,
                // Excludes a suspect address, which started to fail before the reload.
                _ if predecessor.record.status.verdict == Verdict::Up => Some(CheckChange {
                    commit: commit.cloned(),
                    time: now,
                    last_passed: Arc::clone(&predecessor.target.spec),
                }),
                // An attempt to fix a broken check is not the cause of the outage.
                Some(earlier) => Some(CheckChange { time: now, ..earlier.clone() }),
                None => None,
            };
            match change {
                Some(change) => Arc::make_mut(&mut self.0).insert(spec.key.clone(), change),
                None => Arc::make_mut(&mut self.0).remove(&spec.key),
            };
        }
        ChangedCheckResults::from_entries(&changed)
    }

    /// Drops the targets that have passed their check or were removed.
    pub(crate) fn prune(&mut self, table: &HealthTable, now: Instant) {
        let is_unproven = |key: &TargetKey, change: &CheckChange| {
            let Some(entry) = table.by_key.get(key).map(|id| table.entry(*id)) else { return false };
            // At first, the fleet's status may still come from the old check.
            let is_up_in_fleet = is_healthy(entry) && now > change.time + ATTRIBUTION_PERIOD;
            entry.status.tracker.verdict() != Verdict::Up && !is_up_in_fleet
        };
        if !self.0.iter().all(|(key, change)| is_unproven(key, change)) {
            Arc::make_mut(&mut self.0).retain(|key, change| is_unproven(key, change));
        }
    }

    /// Returns the change to a failing target's check that explains an outage since `outage_start`.
    pub(crate) fn find_cause(&self, key: &TargetKey, outage_start: Instant) -> Option<&CheckChange> {
        self.0.get(key).filter(|change| outage_start <= change.time + ATTRIBUTION_PERIOD)
    }
}

impl ChangedCheckResults {
    fn from_entries(entries: &[&HealthTableEntry]) -> Option<ChangedCheckResults> {
        let mut all = BTreeSet::new();
        let mut failed = BTreeSet::new();
        let mut pending = BTreeSet::new();
        let mut failed_checks = BTreeSet::new();
        let mut pending_checks = BTreeSet::new();
        let mut first_cause = None;
        for HealthTableEntry { target, status, .. } in entries {
            let node = (target.cluster, target.node);
            all.insert(node);

            let cause = status.tracker.raw_verdict().cause.as_ref();
            let is_awaiting_progress = cause.is_some_and(|cause| cause.is_awaiting_progress);
            if status.tracker.verdict() == Verdict::Down && !is_awaiting_progress {
                failed.insert(node);
                failed_checks.insert(Arc::clone(&target.spec.key.check));
                first_cause = first_cause.or(cause);
            } else if is_awaiting_progress || status.is_awaiting_first_result() {
                pending.insert(node);
                pending_checks.insert(Arc::clone(&target.spec.key.check));
            }
        }

        let checks = if failed.is_empty() { pending_checks } else { failed_checks };
        if checks.is_empty() {
            return None;
        }
        Some(ChangedCheckResults {
            total: all.len(),
            failed: failed.len(),
            pending: pending.difference(&failed).count(),
            checks,
            first_cause: first_cause.map(ToString::to_string),
        })
    }
}

impl fmt::Display for ChangedCheckResults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ChangedCheckResults { total, failed, pending, checks, first_cause } = self;
        let nodes = format_count(*total, "previously healthy node");
        let plural = if checks.len() > 1 { "s" } else { "" };
        let names = join_truncated(checks.iter().map(|check| format!("`{check}`")), MAX_NAMED_CHECKS);
        let subject = format!("the changed health check{plural} {names}");

        if *failed == 0 {
            write!(f, "{pending} of {nodes} had no result yet for {subject}")?;
        } else {
            write!(f, "{failed} of {nodes} failed {subject}")?;
            if let Some(cause) = first_cause {
                write!(f, " ({cause})")?;
            }
            if *pending > 0 {
                write!(f, ", and {pending} had no result yet")?;
            }
        }
        f.write_str("; run `steerdns nodes` for the current status")
    }
}

fn is_healthy(entry: &HealthTableEntry) -> bool {
    matches!(entry.record.status.verdict, Verdict::Up | Verdict::Suspect { .. })
}
