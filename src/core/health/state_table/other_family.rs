//! Lets an address without a current result follow the result of the same node and check in the other address
//! family. Otherwise a nameserver without IPv6 would keep a failed node in its AAAA answers.

use std::time::Instant;

use super::records::PeerDetails;
use super::{FleetVerdict, HealthTable, HealthTableEntry};
use crate::health::isolation_detector::FAILURE_WINDOW;
use crate::health::target::TargetId;
use crate::health::target_status::MAX_VERDICT_AGE;
use crate::health::unprobeable::{Connectivity, VOTE_GRACE};
use crate::health::verdict::Verdict;
use crate::topology::cluster::IpFamily;

impl HealthTable {
    /// Records and returns whether no nameserver can probe the target.
    pub(crate) fn update_unprobeable(&mut self, id: TargetId, peers: &PeerDetails, now: Instant) -> bool {
        let entry = &mut self.entries[id.0 as usize];
        let tracker = &entry.status.tracker;
        let is_cut_off =
            tracker.connectivity() != Connectivity::Working && tracker.raw_verdict().verdict != Verdict::Up;
        let has_own_result = tracker.has_result() && !tracker.is_unprobeable() && !is_cut_off;

        if entry.has_peer_result {
            // A failure just before the last vote may have been that of the peer's network.
            let status = &entry.record.status;
            let is_confirmed = now >= status.since + FAILURE_WINDOW + entry.target.spec.check.interval;
            entry.peer_failure_at = (status.verdict == Verdict::Down && is_confirmed).then_some(status.since);
            entry.peer_result_at = Some(now);
        } else if entry.peer_result_at.is_some_and(|time| now >= time + MAX_VERDICT_AGE) {
            entry.peer_failure_at = None;
        }

        entry.followed_status = None;
        entry.has_peer_result = peers.has_result;
        let has_restored_failure = entry.failure_restored_at.is_some();
        entry.has_been_probed |= has_own_result || peers.has_result || has_restored_failure;
        entry.is_unprobeable = !peers.has_result && (tracker.is_unprobeable() || is_cut_off);
        entry.is_unprobeable
    }

    /// Returns until when the votes of peers that have just lost their results decide, because the error may be brief.
    pub(crate) fn peer_vote_deadline(&self, id: TargetId, now: Instant) -> Option<Instant> {
        let deadline = self.entry(id).peer_result_at? + VOTE_GRACE;
        (now < deadline).then_some(deadline)
    }

    /// Returns when a failure that only peers have seen no longer keeps the target from following the other family.
    pub(crate) fn peer_failure_deadline(&self, id: TargetId) -> Option<Instant> {
        let entry = self.entry(id);
        entry.peer_failure_at.and(entry.peer_result_at).map(|time| time + MAX_VERDICT_AGE)
    }

    pub(crate) fn has_peer_result_in(&self, family: IpFamily) -> bool {
        self.entries.iter().any(|entry| entry.has_peer_result && entry.target.family() == family)
    }

    /// Call this after counting the votes on the cluster's other targets. Returns `false` if the other family says
    /// nothing about the address.
    pub(crate) fn follow_other_family(&mut self, id: TargetId) -> bool {
        let known = self.other_family_entries(id).filter(|other| !other.is_unprobeable);
        let best = known.max_by_key(|other| other.member_verdict().verdict != Verdict::Down);
        let Some(other) = best else { return false };
        let member = other.member_verdict();

        if !self.entry(id).may_follow(other) {
            // An address that left with its node returns with the node's slow start.
            let entry = &mut self.entries[id.0 as usize];
            if entry.record.follows_other_family && entry.record.status.verdict == Verdict::Down {
                entry.released_at = entry.released_at.max(member.recovered_at);
            }
            return false;
        }

        let record = other.record.clone();
        let first_success = other.first_success;

        let entry = &mut self.entries[id.0 as usize];
        entry.fleet_verdict = Some(FleetVerdict { member, split_since: None });
        entry.record.copy_symptom(&record);
        entry.followed_status = Some(record.status);
        entry.first_success = first_success;
        true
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
    fn may_follow(&self, other: &HealthTableEntry) -> bool {
        let tracker = &self.status.tracker;
        let other_verdict = other.member_verdict();
        let has_other_failed = other_verdict.verdict == Verdict::Down;
        let lacks_route = tracker.local_errors().is_some_and(|errors| errors.lacks_route);

        match tracker.connectivity() {
            Connectivity::Lost => return false,
            // This server reaches the family, so the cause may be the address's own, such as a null route. A broken
            // script may affect all addresses, which would leave one by one if they followed only failures.
            Connectivity::Working if self.has_been_probed && !(lacks_route && has_other_failed) => {
                return false;
            }
            Connectivity::Working | Connectivity::FamilySuspected | Connectivity::FamilyLost => {}
        }

        // If the addresses already differed at the last result, one says nothing about the other.
        let Some(last_success) = tracker.failure_timeline().last_success else {
            return has_other_failed || other_verdict.recovered_at >= self.peer_failure_at;
        };
        match (self.status.up_or_down(), has_other_failed) {
            (Some(Verdict::Up), true) => other.record.status.since >= last_success,
            (Some(Verdict::Down), false) => other_verdict.recovered_at >= Some(tracker.stable_since()),
            _ => true,
        }
    }
}
