//! Converts the table to and from the verdicts in the state file.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Instant;

use super::{AdoptedVerdict, HealthTable, HealthTableEntry};
use crate::health::first_success::{EstablishedClusters, FirstSuccess, UpHistory};
use crate::health::state_machine::VerdictTracker;
use crate::health::target_status::{StoredVerdict, TargetVerdict};
use crate::health::verdict::{DatedVerdict, Verdict};
use crate::health::verdict_source::VerdictSource;
use crate::topology::cluster::IpFamily;

impl HealthTable {
    /// Returns the verdicts of all addresses that were ever probed or up.
    pub fn to_stored(&self, now: Instant) -> Vec<StoredVerdict> {
        // If a whole family is down, the cause may be this nameserver's network.
        let passing = self.entries.iter().filter(|entry| entry.member_verdict().is_passing());
        let working_families: HashSet<IpFamily> = passing.map(|entry| entry.target.family()).collect();

        self.entries.iter().filter_map(|entry| entry.to_stored(&working_families, now)).collect()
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
        let established =
            EstablishedClusters::new(stored.iter().filter(|old| old.has_been_up).map(|old| &old.key));
        for entry in &mut self.entries {
            let spec = &entry.target.spec;
            let is_assumed_up = stored.is_empty() && !entry.target.is_discovered;
            let has_been_up = history.has_been_up(&spec.key);
            entry.first_success = FirstSuccess::from_history(has_been_up.unwrap_or(is_assumed_up));
            entry.joined_established_cluster = has_been_up.is_none() && established.has_cluster_of(&spec.key);
            entry.was_starting = entry.is_starting();

            if let Some(candidates) = by_probe_addr.get(&(spec.probe_addr, spec.check.kind.as_str())) {
                let old = candidates.iter().find(|old| old.key == spec.key).unwrap_or(&candidates[0]);
                entry.restore(old, now);
            }
        }
    }
}

impl HealthTableEntry {
    fn to_stored(&self, working_families: &HashSet<IpFamily>, now: Instant) -> Option<StoredVerdict> {
        let spec = &self.target.spec;
        let has_been_up = self.first_success.has_been_up();
        let has_failed_alone =
            self.coverage.has_lone_failure() && working_families.contains(&self.target.family());
        let is_followed = self.source() == VerdictSource::OtherFamily;

        // An adopted status that differs from this server's own applies after a restart, until there is a new one.
        let is_adopted = self.adopted.is_some_and(|AdoptedVerdict { member, .. }| match is_followed {
            _ if self.status.tracker.verdict() == Verdict::Unknown => true,
            true => member.verdict.up_or_down() != self.own_verdict().up_or_down() && !has_failed_alone,
            false => member.is_passing() != self.status.tracker.is_passing(),
        });
        let stored = if is_adopted {
            let DatedVerdict { verdict, since, cause } = self.record.status.clone();
            let tracker = VerdictTracker::from_verdict(verdict, since, cause).into_unconfirmed(now, None);
            TargetVerdict::from_tracker(tracker).to_stored(spec, has_been_up, now)
        } else {
            self.status.to_stored(spec, has_been_up, now)
        };

        match stored {
            Some(stored) => {
                Some(StoredVerdict { is_followed: is_adopted && is_followed, has_failed_alone, ..stored })
            }
            None => has_been_up.then(|| StoredVerdict::without_result(spec)),
        }
    }

    fn restore(&mut self, stored: &StoredVerdict, now: Instant) {
        let Some(status) = stored.to_target_verdict(now) else { return };
        if self.status.tracker.verdict() != Verdict::Unknown {
            return;
        }

        if status.tracker.raw_verdict().verdict == Verdict::Down {
            self.failure_restored_at = Some(now);
            self.coverage
                .record_restored_failure(stored.has_failed_alone.then(|| status.tracker.stable_since()));
        }
        self.set_status(status, None);
        self.use_local_status();
    }
}
