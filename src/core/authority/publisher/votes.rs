//! Combines this nameserver's health votes with those of the other fleet members, and updates the health records.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::changes::CertificateExpiryEvent;
use crate::base::time::CurrentTime;
use crate::health::certificate::CertificateChange;
use crate::health::quorum::{
    Quorum, QuorumResult, TargetVote, VoteStatus, hash_each_target, is_drain_requested, tally_votes,
};
use crate::health::shared_details::{ClusterDetails, SharedDetails};
use crate::health::state_table::records::PeerDetails;
use crate::health::target::TargetId;
use crate::topology::cluster::ClusterId;

/// What the peers with the same checks report on one cluster. Targets are identified by their position in it.
#[derive(Default)]
struct PeerReports<'q> {
    peers: Vec<PeerReport<'q>>,
    target_hashes: Vec<u64>,
}

struct PeerReport<'q> {
    region: u8,
    /// `None` if the peer's targets cannot be matched to this nameserver's.
    votes: Option<Cow<'q, [TargetVote]>>,
    details: Option<&'q ClusterDetails>,
}

impl Publisher {
    /// Returns when to count again, or `None` if no timer is pending.
    pub(super) fn count_votes(&mut self, cluster: ClusterId, now: Instant) -> Option<Instant> {
        let quorum = Arc::clone(&self.fleet.quorum);
        let reports = self.collect_peer_reports(&quorum, cluster);
        let targets = self.target_ranges[usize::from(cluster.0)].clone().map(TargetId);

        let mut deadlines = Vec::new();
        let mut unprobeable = Vec::new();
        for (position, id) in targets.clone().enumerate() {
            let peers = reports.details(position, quorum.built_at);
            self.health.expire_startup_grace(id, now);
            deadlines.extend(self.health.withdraw_outdated_vote(id, &peers, now));

            let (result, veto_end) = self.tally_target(id, &reports, position, now);
            deadlines.extend(veto_end);

            let is_unprobeable = self.health.update_unprobeable(id, &peers, now);
            let grace_end = if is_unprobeable && result.is_some() {
                self.health.peer_vote_deadline(id, now)
            } else {
                None
            };
            deadlines.extend(grace_end);

            if is_unprobeable && grace_end.is_none() {
                deadlines.extend(self.health.peer_failure_deadline(id));
                unprobeable.push((id, result, peers));
            } else {
                deadlines.extend(self.apply_vote(id, result, &peers, now));
            }
        }

        // These depend on the results for the other address family.
        for (id, result, peers) in unprobeable {
            if self.health.follow_other_family(id) {
                self.update_record(id, &peers, now);
            } else {
                deadlines.extend(self.apply_vote(id, result, &peers, now));
            }
        }

        for id in targets {
            self.health.update_lone_failure(id, now);
        }
        deadlines.into_iter().min()
    }

    fn collect_peer_reports<'q>(&self, quorum: &'q Quorum, cluster: ClusterId) -> PeerReports<'q> {
        if quorum.peers.is_empty() {
            return PeerReports::default();
        }

        let index = usize::from(cluster.0);
        let range = &self.target_ranges[index];
        let target_hashes =
            hash_each_target(self.plan.targets[range.start as usize..range.end as usize].iter());
        let fingerprint = self.fleet.fingerprints[index];
        let key = &self.plan.inventory.cluster(cluster).key;

        let mut peers = Vec::new();
        for (peer, region) in quorum.peers.iter().zip(&self.fleet.voter_regions.peers) {
            if peer.has_same_requests(key, fingerprint.requests) {
                let votes = peer.cluster_votes.get(key).and_then(|votes| {
                    votes.match_to_targets(fingerprint.targets, &target_hashes, target_hashes.len())
                });
                let details = peer.cluster_details.get(key).map(Arc::as_ref);
                peers.push(PeerReport { region: *region, votes, details });
            }
        }
        PeerReports { peers, target_hashes }
    }

    /// The result is `None` if this nameserver's own verdict applies. Also returns when a veto against it ends.
    fn tally_target(
        &self,
        id: TargetId,
        reports: &PeerReports<'_>,
        position: usize,
        now: Instant,
    ) -> (Option<QuorumResult>, Option<Instant>) {
        if !reports.has_voters() || self.health.is_drilled(id) {
            return (None, None);
        }

        let own = (self.fleet.voter_regions.local, self.health.local_vote(id));
        let votes = reports.votes(position).chain([own]);
        let Some(mut result) = tally_votes(votes.clone().map(|(region, vote)| (region, vote.status))) else {
            return (None, None);
        };

        let passing_peers = reports.votes(position).filter(|(_, vote)| vote.is_passing()).count();
        let veto_end =
            if result.is_split { self.health.recovery_veto_deadline(id, passing_peers, now) } else { None };
        if veto_end.is_some() {
            result = QuorumResult::DOWN;
        }

        let votes = votes.map(|(_, vote)| vote);
        result.is_mostly_failing = result.is_held && votes.clone().any(TargetVote::is_mostly_failing);
        result.is_draining = is_drain_requested(votes);
        (Some(result), veto_end)
    }

    /// Returns when to count again.
    fn apply_vote(
        &mut self,
        id: TargetId,
        result: Option<QuorumResult>,
        peers: &PeerDetails,
        now: Instant,
    ) -> Option<Instant> {
        let starting = if result.is_none() { self.health.follow_starting_peers(id, peers) } else { None };
        let next_count = self.health.apply_quorum_result(id, result.or(starting), now);
        let grace_end = if starting.is_none() { self.health.record_first_success(id, now) } else { None };
        self.update_record(id, peers, now);
        next_count.into_iter().chain(grace_end).min()
    }

    fn update_record(&mut self, id: TargetId, peers: &PeerDetails, now: Instant) {
        let (verdict, certificate) = self.health.update_record(id, peers, now);
        self.changes.verdicts.extend(verdict);
        if let Some((change, expiry)) = certificate.zip(self.health.record(id).certificate) {
            self.changes.certificates.push(CertificateExpiryEvent {
                spec: Arc::clone(&self.health.target(id).spec),
                remaining: expiry.expires_at().saturating_duration_since(now),
                profile: expiry.profile,
                renewed: change == CertificateChange::Renewed,
            });
        }
    }
}

impl PeerReports<'_> {
    fn has_voters(&self) -> bool {
        self.peers.iter().any(|peer| peer.votes.is_some())
    }

    /// Returns each vote with the index of its region.
    fn votes(&self, position: usize) -> impl Iterator<Item = (u8, TargetVote)> + Clone {
        self.peers.iter().filter_map(move |peer| Some((peer.region, peer.votes.as_ref()?[position])))
    }

    /// `built_at` is the quorum's.
    fn details(&self, position: usize, built_at: Option<CurrentTime>) -> PeerDetails {
        let mut details = PeerDetails::default();
        for peer in &self.peers {
            let shared = peer.details.and_then(|details| details.get(self.target_hashes[position]));
            let has_vote =
                peer.votes.as_ref().is_some_and(|votes| votes[position].status != VoteStatus::Abstain);
            if has_vote && shared.is_none_or(|shared| !shared.is_unprobeable) {
                details.has_result = true;
                details.has_failed_lookup |= shared.is_some_and(SharedDetails::has_failed_lookup);
            }

            if let (Some(shared), Some(time)) = (shared, built_at) {
                details.add(shared, time);
            }
        }
        details
    }
}
