//! Matches the peers' votes and details to this nameserver's targets.

use std::borrow::Cow;

use crate::base::time::CurrentTime;
use crate::health::quorum::{
    ClusterFingerprint, Quorum, RegionIndexes, TargetVote, VoteStatus, hash_each_target,
};
use crate::health::record::HealthRecord;
use crate::health::responsiveness::is_true_for_most;
use crate::health::shared_details::{ClusterDetails, SharedDetails};
use crate::health::target::ProbeTarget;

/// What the peers with the same checks report on one cluster. Targets are identified by their position in it.
#[derive(Default)]
pub(crate) struct ClusterVoters<'q> {
    peers: Vec<PeerVoter<'q>>,
    target_hashes: Vec<u64>,
    built_at: Option<CurrentTime>,
    pub(super) local_region: u8,
}

struct PeerVoter<'q> {
    region: u8,
    /// `None` if the peer's targets cannot be matched to this nameserver's.
    votes: Option<Cow<'q, [TargetVote]>>,
    details: Option<&'q ClusterDetails>,
}

/// What the peers that probe a target report about it, in the order of their names.
#[derive(Default)]
pub(super) struct PeerDetails {
    pub(super) records: Vec<HealthRecord>,
    /// Whether a peer can probe the target, and has never seen it up.
    pub(super) is_starting: bool,
    /// Whether a peer can probe the target, and votes on it or has it as starting.
    pub(super) has_result: bool,
    /// Whether such a peer has the target as down because its hostname does not resolve.
    pub(super) has_failed_lookup: bool,
}

impl<'q> ClusterVoters<'q> {
    pub(crate) fn new(
        quorum: &'q Quorum,
        regions: &RegionIndexes,
        cluster: &str,
        fingerprint: ClusterFingerprint,
        targets: &[ProbeTarget],
    ) -> ClusterVoters<'q> {
        let target_hashes = hash_each_target(targets.iter());
        let mut peers = Vec::new();
        for (peer, region) in quorum.peers.iter().zip(&regions.peers) {
            if peer.has_same_requests(cluster, fingerprint.requests) {
                let votes = peer.cluster_votes.get(cluster).and_then(|votes| {
                    votes.match_to_targets(fingerprint.targets, &target_hashes, target_hashes.len())
                });
                let details = peer.cluster_details.get(cluster).map(|details| &**details);
                peers.push(PeerVoter { region: *region, votes, details });
            }
        }
        ClusterVoters { peers, target_hashes, built_at: quorum.built_at, local_region: regions.local }
    }

    /// Returns each vote with the index of its region.
    pub(super) fn votes(&self, position: usize) -> impl Iterator<Item = (u8, TargetVote)> + Clone {
        self.peers.iter().filter_map(move |peer| Some((peer.region, peer.votes.as_ref()?[position])))
    }

    pub(super) fn details(&self, position: usize) -> PeerDetails {
        let mut details = PeerDetails::default();
        for peer in &self.peers {
            let shared = peer.details.and_then(|details| details.get(self.target_hashes[position]));
            let has_vote =
                peer.votes.as_ref().is_some_and(|votes| votes[position].status != VoteStatus::Abstain);
            let is_starting = shared.is_some_and(|shared| shared.is_starting);
            if (has_vote || is_starting) && shared.is_none_or(|shared| !shared.is_unprobeable) {
                details.is_starting |= is_starting;
                details.has_result = true;
                details.has_failed_lookup |= shared.is_some_and(SharedDetails::has_failed_lookup);
            }

            if let (Some(shared), Some(time)) = (shared, self.built_at) {
                details.records.push(shared.to_record(time));
            }
        }
        details
    }
}

impl PeerDetails {
    /// Replaces the local symptom in `record` with the fleet's. If no member reports one, the `previous` one stays.
    pub(super) fn merge_symptom(&self, record: &mut HealthRecord, previous: &HealthRecord) {
        let records = || std::iter::once(&*record).chain(&self.records);
        let is_responding = is_true_for_most(records().filter_map(|record| record.is_responding));
        let accepts_connections = is_true_for_most(records().filter_map(|record| record.accepts_connections));
        let response = records().filter_map(HealthRecord::cause).find(|cause| cause.has_response);

        let has_server_error = response.map_or(previous.has_server_error, |cause| cause.is_server_error);
        record.may_lack_stream =
            response.map_or(previous.may_lack_stream, |cause| cause.may_be_missing_stream());
        record.has_server_error = has_server_error;
        record.is_responding = is_responding.or(previous.is_responding);
        record.accepts_connections = accepts_connections.or(previous.accepts_connections);
    }
}
