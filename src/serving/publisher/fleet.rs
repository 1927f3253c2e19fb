//! The other nameservers of a fleet: their votes decide on each target together with this one's, and they share the probes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use super::Publisher;
use super::pools::{World, pools_of};
use super::relief::Relief;
use super::reloads::spans;
use crate::health::quorum::{
    ClusterVotes, PROBERS_PER_REGION, ProbeAssignment, Quorum, QuorumPeer, QuorumResult, RegionIndexes,
    TargetVote, VoteStatus, fingerprint_targets, is_drilled, tally_votes,
};
use crate::health::target::TargetId;
use crate::places::cluster::ClusterId;
use crate::serving::plan::Plan;
use crate::serving::snapshot::ClusterPools;

/// What the publisher knows of a fleet. The default: there is none.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    pub(super) council: Arc<Quorum>,
    seats: RegionIndexes,
    /// Which targets this nameserver probes.
    pub(super) shares: ProbeAssignment,
    /// Identifies the targets of each cluster; empty: not computed yet.
    rolls: Vec<u64>,
    /// Pools that differ for the clients of a region, by region and cluster.
    apart: BTreeMap<(u8, ClusterId), Arc<ClusterPools>>,
}

impl Fleet {
    /// Follows a reload.
    pub(super) fn reload(&mut self, plan: &Plan) {
        self.seats = self.council.region_indexes(&plan.settings.vantages);
        self.rolls.clear();
        self.share(plan);
        self.apart.clear();
    }

    /// Finds out which targets this nameserver probes.
    fn share(&mut self, plan: &Plan) {
        if self.rolls.is_empty() && !self.council.peers.is_empty() {
            self.rolls = rolls(plan);
        }
        self.shares = shares(&self.council, plan, &self.rolls);
    }

    /// Which targets this nameserver probes of a Plan that is not in force yet.
    pub(super) fn shares_of(&self, plan: &Plan) -> ProbeAssignment {
        let rolls =
            if self.council.region_probers.len() > PROBERS_PER_REGION { rolls(plan) } else { Vec::new() };
        shares(&self.council, plan, &rolls)
    }
}

/// Identifies the targets of each cluster.
fn rolls(plan: &Plan) -> Vec<u64> {
    let of = |targets: Range<u32>| &plan.targets[targets.start as usize..targets.end as usize];
    spans(plan).into_iter().map(|targets| fingerprint_targets(of(targets).iter())).collect()
}

/// Which targets of a Plan this nameserver probes.
fn shares(council: &Quorum, plan: &Plan, rolls: &[u64]) -> ProbeAssignment {
    let clusters = plan.inventory.clusters.iter().map(|cluster| &cluster.key);
    council.assign_probes(clusters.zip(rolls.iter().copied()))
}

impl Publisher {
    /// Takes the votes of the other nameservers.
    pub(super) fn convene(&mut self, council: Arc<Quorum>, now: Instant) {
        let last = std::mem::replace(&mut self.fleet.council, council);
        let council = Arc::clone(&self.fleet.council);
        self.fleet.seats = council.region_indexes(&self.plan.settings.vantages);
        let is_as_before =
            |one: &QuorumPeer, other: &QuorumPeer| one.name == other.name && one.region == other.region;
        let same = last.peers.len() == council.peers.len()
            && last.peers.iter().zip(&council.peers).all(|(one, other)| is_as_before(one, other));
        let before = self.dirty.len();
        if !same || last.region != council.region {
            self.dirty.extend(self.plan.inventory.ids());
        } else {
            let changed = last.peers.iter().zip(&council.peers);
            for (last, voice) in
                changed.filter(|(last, voice)| !Arc::ptr_eq(&last.cluster_votes, &voice.cluster_votes))
            {
                let voted_anew = |id: &ClusterId| {
                    let key = &self.plan.inventory.cluster(*id).key;
                    last.cluster_votes.get(key) != voice.cluster_votes.get(key)
                };
                self.dirty.extend(self.plan.inventory.ids().filter(voted_anew));
            }
        }
        self.changed |= self.dirty.len() > before;
        self.confer(now);
        let before = self.fleet.shares.clone();
        self.fleet.share(&self.plan);
        if before != self.fleet.shares {
            self.resign(now);
            self.news.shared = true;
        }
    }

    /// Forgets this nameserver's verdicts on targets that only others probe: no outcome renews these verdicts any more,
    /// and they must not remain its vote.
    pub(super) fn resign(&mut self, now: Instant) {
        let Publisher { board, fleet, .. } = self;
        for id in board.target_ids() {
            if !fleet.shares.should_probe(&board.target(id).spec.key) {
                board.hand_off_target(id, now);
            }
        }
    }

    /// Counts the votes on the targets of a cluster. Returns when to count again.
    pub(super) fn agree(&mut self, cluster: ClusterId, now: Instant) -> Option<Instant> {
        let at = usize::from(cluster.0);
        let (targets, council) = (self.targets[at].clone(), Arc::clone(&self.fleet.council));
        let mut ballots: Vec<(u8, &ClusterVotes)> = Vec::new();
        if !council.peers.is_empty() {
            let own = &self.plan.targets[targets.start as usize..targets.end as usize];
            let roll = self.fleet.rolls[at];
            let key = &self.plan.inventory.cluster(cluster).key;
            for (voice, seat) in council.peers.iter().zip(&self.fleet.seats.peers) {
                let ballot = voice.cluster_votes.get(key).filter(|ballot| ballot.targets_fingerprint == roll);
                ballots.extend(
                    ballot.filter(|ballot| ballot.votes.len() == own.len()).map(|ballot| (*seat, &**ballot)),
                );
            }
        }
        let mut next = None;
        for (id, nth) in targets.map(TargetId).zip(0..) {
            let own = self.board.local_vote(id);
            // A vantage that doubts its own network abstains.
            let sight = if self.doubting.is_some() { VoteStatus::Abstain } else { own.status };
            let votes = || ballots.iter().map(|(seat, ballot)| (*seat, ballot.votes[nth]));
            let sights =
                votes().map(|(seat, vote)| (seat, vote.status)).chain([(self.fleet.seats.local, sight)]);
            let is_alone = ballots.is_empty() || is_drilled(&self.board.status(id).tracker);
            let judgement = if is_alone { None } else { tally_votes(sights) };
            let mostly_fails = votes().map(|(_, vote)| vote).chain([own]).any(TargetVote::is_mostly_failing);
            let judgement =
                judgement.map(|of| QuorumResult { is_mostly_failing: mostly_fails && of.is_held, ..of });
            let drains = self.board.self_report(id).drain || votes().any(|(_, vote)| vote.is_draining());
            let again = self.board.apply_quorum_result(id, judgement, drains, now);
            next = [next, again].into_iter().flatten().min();
        }
        next
    }

    /// Makes the pools of a cluster for the clients of each vantage region that finds other nodes up than most regions do.
    pub(super) fn set_apart(&mut self, cluster: ClusterId, now: Instant) {
        let targets = self.targets[usize::from(cluster.0)].clone().map(TargetId);
        let apart =
            targets.clone().fold(0, |apart, id| apart | self.board.target_verdict(id).dissenting_regions);
        if apart == 0 && self.fleet.apart.is_empty() {
            return;
        }
        let regions = 0..u8::try_from(self.plan.settings.vantages.len()).unwrap_or(u8::MAX);
        for number in regions {
            self.fleet.apart.remove(&(number, cluster));
            if apart >> number & 1 == 1 {
                let (plan, board, overrides) = (&self.plan, &self.board, &self.overrides);
                let (failbacks, shares) = (&self.failbacks, &self.fleet.shares);
                let relief =
                    Relief { inventory: &self.plan.inventory, pools: &self.pools, bends: &self.bends };
                let region = Some(number);
                let world = World { plan, board, overrides, failbacks, shares, relief, region, now };
                let pools = pools_of(&world, cluster, std::iter::empty()).pools;
                self.fleet.apart.insert((number, cluster), Arc::new(pools));
            }
        }
    }

    /// For each vantage region, the pools of all clusters for its clients; see [`Snapshot::regional`](crate::serving::snapshot::Snapshot::regional).
    pub(super) fn regional(&self) -> Vec<Vec<Arc<ClusterPools>>> {
        let apart = &self.fleet.apart;
        let Some(((last, _), _)) = apart.last_key_value() else { return Vec::new() };
        let of_region = |region: u8| {
            let mut own = apart.range((region, ClusterId(0))..=(region, ClusterId(u16::MAX))).peekable();
            let mut pools = if own.peek().is_some() { self.pools.clone() } else { Vec::new() };
            own.for_each(|((_, cluster), apart)| pools[usize::from(cluster.0)] = Arc::clone(apart));
            pools
        };
        (0..=*last).map(of_region).collect()
    }
}
