//! Lets an address that no nameserver can probe follow the result of the same node and check in the other address
//! family. Otherwise a nameserver without IPv6 would keep a failed node in its AAAA answers.

use super::records::PeerDetails;
use super::{FleetVerdict, HealthTable, HealthTableEntry};
use crate::health::target::TargetId;
use crate::health::verdict::Verdict;
use crate::topology::cluster::IpFamily;

impl HealthTable {
    /// Records and returns whether no nameserver can probe the target.
    pub(crate) fn update_unprobeable(&mut self, id: TargetId, has_votes: bool, peers: &PeerDetails) -> bool {
        let entry = &mut self.entries[id.0 as usize];
        entry.followed_status = None;
        entry.has_peer_result = peers.has_result;
        entry.is_unprobeable = !has_votes
            && (entry.status.tracker.is_unprobeable()
                || entry.handoff_expiry.is_some() && peers.is_unprobeable);
        entry.is_unprobeable
    }

    /// Call this after counting the votes on the cluster's other targets. Returns `false` if the node's status in the
    /// other family is unknown.
    pub(crate) fn follow_other_family(&mut self, id: TargetId) -> bool {
        let known = self.other_family_entries(id).filter(|other| !other.is_unprobeable);
        let best = known.max_by_key(|other| other.member_verdict().verdict != Verdict::Down);
        let Some(other) = best else { return false };
        let member = other.member_verdict();
        let record = other.record.clone();
        let first_success = other.first_success;

        let entry = &mut self.entries[id.0 as usize];
        entry.fleet_verdict = Some(FleetVerdict { member, split_since: None });
        entry.record.copy_symptom(&record);
        entry.followed_status = Some(record.status);
        entry.first_success = first_success;
        true
    }

    pub(super) fn is_probed_only_in_other_family(&self, id: TargetId) -> bool {
        self.entry(id).status.tracker.is_unprobeable()
            && self.other_family_entries(id).any(|other| !other.status.tracker.is_unprobeable())
    }

    /// Skips the addresses whose status is unknown.
    fn other_family_entries(&self, id: TargetId) -> impl Iterator<Item = &HealthTableEntry> {
        let target = self.target(id);
        let family = if target.family() == IpFamily::V4 { IpFamily::V6 } else { IpFamily::V4 };
        let pool = self.pools.get(&(target.cluster, target.check, family)).into_iter().flatten();
        pool.map(|id| self.entry(*id)).filter(|other| {
            other.target.node == target.node && other.member_verdict().verdict != Verdict::Unknown
        })
    }
}
