//! Keeps the publisher's view of the fleet: the quorum, this nameserver's share of the probes, and the pools of
//! dissenting regions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::pools::build_cluster_pools;
use super::reloads::target_ranges;
use crate::authority::plan::Plan;
use crate::authority::snapshot::ClusterPools;
use crate::health::drill::NodeKeys;
use crate::health::probe_assignment::{PROBERS_PER_REGION, ProbeAssignment};
use crate::health::quorum::{
    ClusterFingerprint, Quorum, QuorumPeer, RegionIndexes, digest_requests, fingerprint_targets,
};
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
    pub(super) voter_regions: RegionIndexes,
    /// Which targets this nameserver probes.
    pub(super) probe_shares: ProbeAssignment,
    drilled_nodes: NodeKeys,
    /// A fingerprint of each cluster's targets. Empty until computed.
    pub(super) fingerprints: Vec<ClusterFingerprint>,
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
    ProbeAssignment::new(quorum, clusters.zip(fingerprints.iter().copied()))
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
            if !fleet.probe_shares.should_probe(&health.target(id).spec) {
                health.hand_off_target(id, now);
            }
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
                let input = self.pool_inputs(&self.pools, Some(region_index), now);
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
