//! Combines this nameserver's health votes with those of the other fleet members, and divides the probes
//! among them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::changes::CertificateExpiryEvent;
use super::pools::{PoolInputs, build_cluster_pools};
use super::reloads::target_ranges;
use super::spare_capacity::SpareCapacity;
use crate::authority::plan::Plan;
use crate::authority::snapshot::ClusterPools;
use crate::health::certificate::CertificateChange;
use crate::health::drill::NodeKeys;
use crate::health::quorum::{
    ClusterFingerprint, PROBERS_PER_REGION, ProbeAssignment, Quorum, QuorumPeer, QuorumResult, RegionIndexes,
    TargetVote, VoteStatus, digest_requests, fingerprint_targets, hash_each_target, hash_target, tally_votes,
};
use crate::health::state_table::records::PeerDetails;
use crate::health::target::TargetId;
use crate::topology::cluster::ClusterId;

/// How long the peers' votes last without a renewal of the quorum. They last as long in a partition.
const QUORUM_LIFETIME_SECS: u32 = 5;

/// The publisher's view of the fleet. The default is a standalone server.
#[derive(Debug, Default)]
pub(super) struct PublisherFleet {
    pub(super) quorum: Arc<Quorum>,
    /// Counts only the seconds in which the publisher ran, so that a pause of the whole process expires nothing.
    quorum_age_secs: u32,
    voter_regions: RegionIndexes,
    /// Which targets this nameserver probes.
    pub(super) probe_shares: ProbeAssignment,
    drilled_nodes: NodeKeys,
    /// A fingerprint of each cluster's targets. Empty until computed.
    fingerprints: Vec<ClusterFingerprint>,
    /// Pools that differ for the clients of a region, by region and cluster.
    regional_pools: BTreeMap<(u8, ClusterId), Arc<ClusterPools>>,
}

impl PublisherFleet {
    /// Recomputes each voter's region and this nameserver's probe shares, and discards the regional pools.
    pub(super) fn apply_plan(&mut self, plan: &Plan) {
        self.voter_regions = self.quorum.region_indexes(&plan.settings.vantages);
        self.fingerprints.clear();
        self.update_probe_shares(plan);
        self.regional_pools.clear();
    }

    fn update_probe_shares(&mut self, plan: &Plan) {
        if self.fingerprints.is_empty() && !self.quorum.peers.is_empty() {
            self.fingerprints = fingerprint_clusters(plan);
        }
        self.probe_shares = compute_probe_shares(&self.quorum, plan, &self.fingerprints)
            .with_drilled_nodes(self.drilled_nodes.clone());
    }

    /// Returns the probe shares under a `plan` that is not active yet.
    pub(super) fn preview_probe_shares(&self, plan: &Plan) -> ProbeAssignment {
        let fingerprints = if self.quorum.region_probers.len() > PROBERS_PER_REGION {
            fingerprint_clusters(plan)
        } else {
            Vec::new()
        };
        compute_probe_shares(&self.quorum, plan, &fingerprints)
    }
}

/// Hashes each cluster's probe targets, in cluster order. Nameservers compare these fingerprints to tell
/// whether they probe the same addresses in the same way.
fn fingerprint_clusters(plan: &Plan) -> Vec<ClusterFingerprint> {
    let fingerprint = |range: Range<u32>| {
        let targets = &plan.targets[range.start as usize..range.end as usize];
        ClusterFingerprint {
            targets: fingerprint_targets(targets.iter()),
            requests: digest_requests(targets.iter()),
        }
    };
    target_ranges(plan).into_iter().map(fingerprint).collect()
}

fn compute_probe_shares(
    quorum: &Quorum,
    plan: &Plan,
    fingerprints: &[ClusterFingerprint],
) -> ProbeAssignment {
    let clusters = plan.inventory.clusters.iter().map(|cluster| &cluster.key);
    // Client counts are not gossiped, and an operator can wait for a drain on any nameserver.
    let counting = plan.checks.iter().filter(|check| check.kind.counts_clients());
    quorum
        .assign_probes(clusters.zip(fingerprints.iter().copied()))
        .with_unshared_checks(counting.map(|check| Arc::clone(&check.key)).collect())
}

impl Publisher {
    /// Also marks the affected clusters dirty, and updates the probe shares.
    pub(super) fn apply_quorum(&mut self, quorum: Arc<Quorum>, now: Instant) {
        self.fleet.quorum_age_secs = 0;
        if Arc::ptr_eq(&self.fleet.quorum, &quorum) {
            return;
        }

        let previous = std::mem::replace(&mut self.fleet.quorum, quorum);
        let quorum = Arc::clone(&self.fleet.quorum);
        self.fleet.voter_regions = quorum.region_indexes(&self.plan.settings.vantages);
        let is_same_peer = |a: &QuorumPeer, b: &QuorumPeer| a.name == b.name && a.region == b.region;
        let has_same_peers = previous.peers.len() == quorum.peers.len()
            && previous.peers.iter().zip(&quorum.peers).all(|(a, b)| is_same_peer(a, b));
        if !has_same_peers || previous.region != quorum.region {
            self.dirty.extend(self.plan.inventory.ids());
        } else {
            let has_changed = |(previous, peer): &(&QuorumPeer, &QuorumPeer)| {
                !Arc::ptr_eq(&previous.cluster_votes, &peer.cluster_votes)
                    || !Arc::ptr_eq(&previous.cluster_details, &peer.cluster_details)
            };
            for (previous, peer) in previous.peers.iter().zip(&quorum.peers).filter(has_changed) {
                let has_new_votes = |id: &ClusterId| {
                    let key = &self.plan.inventory.cluster(*id).key;
                    previous.cluster_votes.get(key) != peer.cluster_votes.get(key)
                        || previous.cluster_details.get(key) != peer.cluster_details.get(key)
                };
                self.dirty.extend(self.plan.inventory.ids().filter(has_new_votes));
            }
        }
        self.reconcile_failbacks(now);
        self.reassign_probes(now);
    }

    /// Call this once a second. If the fleet's task has stopped, this server's own probes decide, as in a partition.
    pub(super) fn age_quorum(&mut self, now: Instant) {
        let Quorum { name, region, built_at: Some(_), .. } = &*self.fleet.quorum else { return };
        self.fleet.quorum_age_secs += 1;
        if self.fleet.quorum_age_secs <= QUORUM_LIFETIME_SECS {
            return;
        }

        let without_peers = Quorum {
            name: Arc::clone(name),
            region: Arc::clone(region),
            peers: Vec::new(),
            region_probers: vec![Arc::clone(name)],
            built_at: None,
        };
        self.apply_quorum(Arc::new(without_peers), now);
    }

    /// Makes this nameserver probe the nodes of a drill until they have recovered, even if that is otherwise left to
    /// its peers.
    pub fn set_drilled_nodes(&mut self, nodes: &NodeKeys, now: Instant) {
        if self.fleet.drilled_nodes == *nodes
            || nodes.is_empty() && self.health.target_ids().any(|id| self.health.is_drilled(id))
        {
            return;
        }
        for id in self.health.target_ids() {
            let key = &self.health.target(id).spec.key;
            if nodes.contains(&(Arc::clone(&key.cluster), Arc::clone(&key.node))) {
                self.health.take_over_target(id);
            }
        }
        self.fleet.drilled_nodes.clone_from(nodes);
        self.reassign_probes(now);
    }

    fn reassign_probes(&mut self, now: Instant) {
        let before = self.fleet.probe_shares.clone();
        self.fleet.update_probe_shares(&self.plan);
        if before != self.fleet.probe_shares {
            self.clear_delegated_verdicts(now);
            self.dirty.extend(self.plan.inventory.ids());
            self.changes.probe_list_changed = true;
        }
    }

    /// Discards the verdicts on addresses that only peers probe. No probe result refreshes them anymore, so
    /// they must not remain this nameserver's vote.
    pub(super) fn clear_delegated_verdicts(&mut self, now: Instant) {
        let Publisher { health, fleet, .. } = self;
        for id in health.target_ids() {
            if !fleet.probe_shares.should_probe(&health.target(id).spec.key) {
                health.hand_off_target(id, now);
            }
        }
    }

    /// Also updates the health records. Returns when to count again, or `None` if no timer is pending.
    pub(super) fn count_votes(&mut self, cluster: ClusterId, now: Instant) -> Option<Instant> {
        let index = usize::from(cluster.0);
        let targets = self.target_ranges[index].clone();
        let quorum = Arc::clone(&self.fleet.quorum);

        let mut ballots: Vec<(u8, Cow<'_, [TargetVote]>, _)> = Vec::new();
        let key = &self.plan.inventory.cluster(cluster).key;
        let mut details = Vec::new();
        if !quorum.peers.is_empty() {
            let own = &self.plan.targets[targets.start as usize..targets.end as usize];
            let fingerprint = self.fleet.fingerprints[index];
            let has_inventory = self.plan.inventory.cluster(cluster).discovery.is_some();
            let hashes = if has_inventory { hash_each_target(own.iter()) } else { Vec::new() };
            for (peer, region) in quorum.peers.iter().zip(&self.fleet.voter_regions.peers) {
                if !peer.has_same_requests(key, fingerprint.requests) {
                    continue;
                }
                details.extend(peer.cluster_details.get(key));
                let ballot = peer.cluster_votes.get(key);
                let votes = ballot
                    .and_then(|ballot| ballot.match_to_targets(fingerprint.targets, &hashes, own.len()));
                ballots.extend(votes.map(|votes| (*region, votes, peer.cluster_details.get(key))));
            }
        }

        let mut next = None;
        let mut unprobeable = Vec::new();
        for (id, position) in targets.map(TargetId).zip(0_usize..) {
            self.health.expire_startup_grace(id, now);
            let own = self.health.local_vote(id);
            // An isolated vantage point abstains.
            let observation = if self.isolation.since.is_some() { VoteStatus::Abstain } else { own.status };

            let votes = || ballots.iter().map(|(region, ballot, _)| (*region, ballot[position]));
            let observations = votes()
                .map(|(region, vote)| (region, vote.status))
                .chain([(self.fleet.voter_regions.local, observation)]);
            let is_decided_locally = ballots.is_empty() || self.health.is_drilled(id);
            let mut result = if is_decided_locally { None } else { tally_votes(observations) };

            let passing =
                votes().filter(|(_, vote)| matches!(vote.status, VoteStatus::Up | VoteStatus::HeldDown));
            if result.is_some_and(|result| result.is_split)
                && let Some(deadline) = self.health.recovery_veto_deadline(id, passing.count(), now)
            {
                result = Some(QuorumResult::DOWN);
                next = next.into_iter().chain([deadline]).min();
            }

            let mostly_fails = votes().map(|(_, vote)| vote).chain([own]).any(TargetVote::is_mostly_failing);
            let result = result
                .map(|result| QuorumResult { is_mostly_failing: mostly_fails && result.is_held, ..result });

            let mut peers = match quorum.built_at {
                Some(time) if !details.is_empty() => {
                    let hash = hash_target(self.health.target(id));
                    PeerDetails::new(details.iter().filter_map(|details| details.get(hash)), time)
                }
                _ => PeerDetails::default(),
            };
            peers.has_result = ballots.iter().any(|(_, ballot, details)| {
                let details = details.and_then(|details| details.get(hash_target(self.health.target(id))));
                ballot[position].status != VoteStatus::Abstain
                    && details.is_none_or(|details| !details.is_unprobeable)
            });
            let drains = votes().any(|(_, vote)| vote.is_draining());
            if self.health.update_unprobeable(id, !ballots.is_empty(), &peers) {
                unprobeable.push((id, result, drains, peers));
            } else {
                next = next.into_iter().chain(self.apply_vote(id, result, drains, &peers, now)).min();
            }
        }

        for (id, result, drains, peers) in unprobeable {
            if self.health.follow_other_family(id) {
                self.update_record(id, &peers, now);
            } else {
                next = next.into_iter().chain(self.apply_vote(id, result, drains, &peers, now)).min();
            }
        }
        next
    }

    /// Returns when to count again.
    fn apply_vote(
        &mut self,
        id: TargetId,
        result: Option<QuorumResult>,
        is_draining: bool,
        peers: &PeerDetails,
        now: Instant,
    ) -> Option<Instant> {
        let starting = if result.is_none() { self.health.follow_starting_peers(id, peers) } else { None };
        let next_count = self.health.apply_quorum_result(id, result.or(starting), is_draining, now);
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

    /// Rebuilds the cluster's pools for each vantage region that disagrees with the majority about which
    /// nodes are up.
    pub(super) fn rebuild_regional_pools(&mut self, cluster: ClusterId, now: Instant) {
        let targets = self.target_ranges[usize::from(cluster.0)].clone().map(TargetId);
        let dissenting = targets
            .clone()
            .fold(0, |dissenting, id| dissenting | self.health.target_verdict(id).dissenting_regions);
        if dissenting == 0 && self.fleet.regional_pools.is_empty() {
            return;
        }

        let regions = 0..u8::try_from(self.plan.settings.vantages.len()).unwrap_or(u8::MAX);
        for region_index in regions {
            self.fleet.regional_pools.remove(&(region_index, cluster));
            if dissenting >> region_index & 1 == 1 {
                let spare_capacity = SpareCapacity {
                    plan: &self.plan,
                    pools: &self.pools,
                    reranking: &self.reranking,
                    answers: &self.service_answers,
                };
                let input = PoolInputs {
                    plan: &self.plan,
                    health_table: &self.health,
                    overrides: &self.overrides,
                    failbacks: &self.failbacks,
                    admissions: &self.admissions,
                    probe_shares: &self.fleet.probe_shares,
                    spare_capacity,
                    region: Some(region_index),
                    now,
                };
                let pools = build_cluster_pools(&input, cluster, std::iter::empty()).pools;
                self.fleet.regional_pools.insert((region_index, cluster), Arc::new(pools));
            }
        }
    }

    /// Builds [`Snapshot::regional_pools`](crate::authority::snapshot::Snapshot::regional_pools).
    pub(super) fn collect_regional_pools(&self) -> Vec<Vec<Arc<ClusterPools>>> {
        let regional = &self.fleet.regional_pools;
        let Some(((last, _), _)) = regional.last_key_value() else { return Vec::new() };
        let region_pools = |region: u8| {
            let mut entries =
                regional.range((region, ClusterId(0))..=(region, ClusterId(u16::MAX))).peekable();
            let mut pools = if entries.peek().is_some() { self.pools.clone() } else { Vec::new() };
            entries.for_each(|((_, cluster), regional)| pools[usize::from(cluster.0)] = Arc::clone(regional));
            pools
        };
        (0..=*last).map(region_pools).collect()
    }
}
