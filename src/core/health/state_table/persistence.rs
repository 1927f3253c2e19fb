//! Converts the table to and from the verdicts in the state file.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Instant;

use super::{HealthTable, HealthTableEntry};
use crate::health::first_success::{FirstSuccess, UpHistory};
use crate::health::state_machine::VerdictTracker;
use crate::health::target_status::{StoredVerdict, TargetVerdict};
use crate::health::verdict::{DatedVerdict, Verdict};

impl HealthTable {
    /// Returns the verdicts of all addresses that were ever probed or up.
    pub fn to_stored(&self, now: Instant) -> Vec<StoredVerdict> {
        self.entries.iter().filter_map(|entry| entry.to_stored(now)).collect()
    }

    /// Restores the verdicts of the targets whose health is still unknown. A stored entry must match the target's
    /// probed address, port and check kind. If several match, the one with the same key is preferred.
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

            if let Some(candidates) = by_probe_addr.get(&(spec.probe_addr, spec.check.kind.as_str())) {
                let old = candidates.iter().find(|old| old.key == spec.key).unwrap_or(&candidates[0]);
                entry.restore(old, now);
            }
        }

        self.restore_lone_failures();
    }
}

impl HealthTableEntry {
    fn to_stored(&self, now: Instant) -> Option<StoredVerdict> {
        let spec = &self.target.spec;
        let has_been_up = self.first_success.has_been_up();

        // An adopted status that differs from this server's own applies after a restart, until there is a new one.
        let differs = self.adopted.is_some_and(|adopted| {
            self.handoff.is_some() || adopted.member.is_passing() != self.status.tracker.is_passing()
        });
        let stored = if differs {
            let DatedVerdict { verdict, since, cause } = self.record.status.clone();
            let tracker = VerdictTracker::from_verdict(verdict, since, cause).into_unconfirmed(now, None);
            TargetVerdict::from_tracker(tracker).to_stored(spec, has_been_up, now)
        } else {
            self.status.to_stored(spec, has_been_up, now)
        };
        stored.or_else(|| has_been_up.then(|| StoredVerdict::without_result(spec)))
    }

    fn restore(&mut self, stored: &StoredVerdict, now: Instant) {
        let Some(status) = stored.to_target_verdict(now) else { return };
        if self.status.tracker.verdict() != Verdict::Unknown {
            return;
        }

        if !status.tracker.is_passing() {
            self.failure_restored_at = Some(now);
            self.coverage.record_restored_failure();
        }
        self.set_status(status, None);
        self.use_local_status();
    }
}
