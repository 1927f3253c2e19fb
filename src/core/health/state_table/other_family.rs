//! Lets an address without a current result follow the result of the same node and check in the other address
//! family. Otherwise a nameserver without IPv6 would keep a failed node in its AAAA answers.

use std::time::Instant;

use super::{HealthTable, HealthTableEntry};
use crate::health::target::TargetId;
use crate::health::unprobeable::Connectivity;
use crate::health::verdict::Verdict;
use crate::health::verdict_source::VerdictSource;
use crate::topology::cluster::IpFamily;

impl HealthTable {
    pub(crate) fn has_peer_result_in(&self, family: IpFamily) -> bool {
        self.entries.iter().any(|entry| entry.coverage.has_peer_result() && entry.target.family() == family)
    }

    /// Returns `None` if the other family says nothing about the address.
    pub(super) fn find_followed(&mut self, id: TargetId) -> Option<HealthTableEntry> {
        let known = self.other_family_entries(id).filter(|other| !other.coverage.has_no_prober());
        let other = known.max_by_key(|other| other.member_verdict().verdict != Verdict::Down)?;
        if self.entry(id).may_follow(other) {
            return Some(other.clone());
        }

        // An address that left with its node returns with the node's slow start.
        let recovered_at = other.member_verdict().recovered_at;
        let entry = &mut self.entries[id.0 as usize];
        if entry.source() == VerdictSource::OtherFamily && entry.record.status.verdict == Verdict::Down {
            entry.released_at = entry.released_at.max(recovered_at);
        }
        None
    }

    pub(super) fn update_lone_failure(&mut self, id: TargetId, now: Instant) {
        let is_down = self.entry(id).member_verdict().without_hold_down == Verdict::Down;
        let is_other_family_up = is_down
            && self.other_family_entries(id).any(|other| other.member_verdict().verdict != Verdict::Down);
        self.entries[id.0 as usize].coverage.update_lone_failure(is_down, is_other_family_up, now);
    }

    /// Skips the addresses whose status is unknown. A pool has at most 128 addresses.
    fn other_family_entries(&self, id: TargetId) -> impl Iterator<Item = &HealthTableEntry> {
        let target = self.target(id);
        let pool = self.pools.get(&(target.cluster, target.check, target.family().other()));
        pool.into_iter().flatten().map(|id| self.entry(*id)).filter(|other| {
            other.target.node == target.node && other.member_verdict().verdict != Verdict::Unknown
        })
    }
}

impl HealthTableEntry {
    /// Returns whether the status of `other`, the node's address in the other family, says more than this one's last.
    fn may_follow(&self, other: &HealthTableEntry) -> bool {
        let tracker = &self.status.tracker;
        let other_verdict = other.member_verdict();
        let has_other_failed = other_verdict.verdict == Verdict::Down;
        let lacks_route = tracker.local_errors().is_some_and(|errors| errors.lacks_route);

        match tracker.connectivity() {
            Connectivity::Lost => return false,
            // This server reaches the family, so the cause may be the address's own, such as a null route. A broken
            // script may affect all addresses, which would leave one by one if they followed only failures.
            Connectivity::Working
                if self.coverage.has_been_probed() && !(lacks_route && has_other_failed) =>
            {
                return false;
            }
            Connectivity::Working | Connectivity::FamilySuspected | Connectivity::FamilyLost => {}
        }

        // If the addresses already differed at the last result, one says nothing about the other.
        let has_failed_alone = self.coverage.has_failed_alone();
        let recovered_at = if has_failed_alone { None } else { other_verdict.recovered_at };
        let has_recovered_since = |failed_at: Instant| recovered_at.is_some_and(|at| at >= failed_at);

        let last_success = tracker.failure_timeline().last_success;
        match (last_success, self.own_verdict().up_or_down(), has_other_failed) {
            (Some(passed_at), Some(Verdict::Up), true) => other.record.status.since >= passed_at,
            (_, _, true) => true,
            (Some(_), Some(Verdict::Down), false) => has_recovered_since(tracker.stable_since()),
            (Some(_), _, false) => true,
            (None, Some(Verdict::Down), false) if has_failed_alone => false,
            (None, _, false) => self.coverage.peer_failure_at().is_none_or(has_recovered_since),
        }
    }
}
