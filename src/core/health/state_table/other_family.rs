//! Lets an address without a current result follow the result of the same node and check in the other address
//! family. Otherwise a nameserver without IPv6 would keep a failed node in its AAAA answers.

use std::collections::HashSet;
use std::time::Instant;

use super::records::PeerDetails;
use super::{FleetVerdict, HealthTable, HealthTableEntry};
use crate::health::isolation_detector::FAILURE_WINDOW;
use crate::health::target::TargetId;
use crate::health::unprobeable::Connectivity;
use crate::health::verdict::Verdict;
use crate::topology::cluster::IpFamily;

impl HealthTable {
    /// Records and returns whether no nameserver can probe the target.
    pub(crate) fn update_unprobeable(&mut self, id: TargetId, peers: &PeerDetails, now: Instant) -> bool {
        let entry = &mut self.entries[id.0 as usize];
        let min_failure_age = FAILURE_WINDOW + entry.target.spec.check.interval;
        entry.coverage.remember_peer_result(&entry.record.status, min_failure_age, now);
        entry.coverage.confirm_lone_failure(min_failure_age, now);
        entry.coverage.update_source(&entry.status.tracker, peers.has_result);

        entry.followed_status = None;
        entry.coverage.is_unprobeable()
    }

    /// Returns `None` once the votes of peers that have lost their results no longer decide.
    pub(crate) fn peer_vote_deadline(&self, id: TargetId, now: Instant) -> Option<Instant> {
        self.entry(id).coverage.peer_vote_deadline().filter(|deadline| now < *deadline)
    }

    pub(crate) fn peer_failure_deadline(&self, id: TargetId) -> Option<Instant> {
        self.entry(id).coverage.peer_failure_deadline()
    }

    pub(crate) fn has_peer_result_in(&self, family: IpFamily) -> bool {
        self.entries.iter().any(|entry| entry.coverage.has_peer_result() && entry.target.family() == family)
    }

    /// Call this after counting the votes on the cluster's other targets. Returns `false` if the other family says
    /// nothing about the address.
    pub(crate) fn follow_other_family(&mut self, id: TargetId) -> bool {
        let known = self.other_family_entries(id).filter(|other| !other.coverage.is_unprobeable());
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

    /// Call this after counting the votes on all of the cluster's targets.
    pub(crate) fn update_lone_failure(&mut self, id: TargetId, now: Instant) {
        let is_down = self.entry(id).member_verdict().without_hold_down == Verdict::Down;
        let is_other_family_up = is_down
            && self.other_family_entries(id).any(|other| other.member_verdict().verdict != Verdict::Down);
        self.entries[id.0 as usize].coverage.update_lone_failure(is_down, is_other_family_up, now);
    }

    /// Call this after restoring the verdicts. If a whole family was down, the cause may be this nameserver's network.
    pub(super) fn restore_lone_failures(&mut self) {
        let passing = self.entries.iter().filter(|entry| entry.status.tracker.is_passing());
        let working_families: HashSet<IpFamily> = passing.map(|entry| entry.target.family()).collect();

        for index in 0..self.entries.len() {
            let entry = &self.entries[index];
            if entry.failure_restored_at.is_none() || !working_families.contains(&entry.target.family()) {
                continue;
            }

            let down_since = entry.status.tracker.stable_since();
            let id = TargetId(index as u32);
            if self.other_family_entries(id).any(|other| other.member_verdict().is_passing()) {
                self.entries[index].coverage.restore_lone_failure(down_since);
            }
        }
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
            Connectivity::Working
                if self.coverage.has_been_probed() && !(lacks_route && has_other_failed) =>
            {
                return false;
            }
            Connectivity::Working | Connectivity::FamilySuspected | Connectivity::FamilyLost => {}
        }

        // If the addresses already differed at the last result, one says nothing about the other.
        let recovered_at = if self.coverage.has_failed_alone() { None } else { other_verdict.recovered_at };
        let Some(last_success) = tracker.failure_timeline().last_success else {
            let has_restored_failure =
                self.failure_restored_at.is_some() && self.status.up_or_down() == Some(Verdict::Down);
            if has_restored_failure && self.coverage.has_failed_alone() {
                return has_other_failed;
            }
            return has_other_failed || recovered_at >= self.coverage.peer_failure_at();
        };
        match (self.status.up_or_down(), has_other_failed) {
            (Some(Verdict::Up), true) => other.record.status.since >= last_success,
            (Some(Verdict::Down), false) => recovered_at >= Some(tracker.stable_since()),
            _ => true,
        }
    }
}
