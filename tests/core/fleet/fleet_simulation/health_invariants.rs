//! What a fleet guarantees about the health status of the configured nodes. Answers have a node that is down only if
//! the service fails open or an operator forces that.

use steerdns_core::authority::snapshot::{Snapshot, TargetState};
use steerdns_core::fleet::members::LIVENESS_TIMEOUT;
use steerdns_core::health::quorum::{MAX_VOTE_PROPAGATION, VoteStatus};
use steerdns_core::health::verdict::Verdict;

use super::config::NODES;
use super::simulation::Simulation;
use super::violation::{Invariant, InvariantResult};

/// A member needs five probes to detect a failure, and probes once in a step.
pub(super) const FALL_SECS: u64 = 5;
const DETECTION_SECS: u64 = FALL_SECS + MAX_VOTE_PROPAGATION.as_secs();
/// How long it may take until the votes of a member that has started or reconnected count.
const REJOIN_SECS: u64 = 14;

#[derive(Clone, Default)]
struct HostHealth {
    /// The last second in which the host had no member, or was paused, partitioned or isolated.
    disturbed_at: u64,
    /// Whether the host has seen each node go down since it died.
    has_seen_down: [bool; NODES.len()],
    is_up: [bool; NODES.len()],
    /// Since when each node has worked and been reachable, and the host has had no result to the contrary.
    working_since: [Option<u64>; NODES.len()],
}

pub(super) struct HealthObservations {
    hosts: Vec<HostHealth>,
    /// The last second in which each node worked.
    worked_at: [u64; NODES.len()],
}

impl HealthObservations {
    pub(super) fn new(count: usize) -> HealthObservations {
        HealthObservations { hosts: vec![HostHealth::default(); count], worked_at: Default::default() }
    }

    pub(super) fn note_disturbance(&mut self, index: usize, second: u64) {
        self.hosts[index].disturbed_at = second;
    }

    pub(super) fn note_state_loss(&mut self, index: usize) {
        self.hosts[index] =
            HostHealth { disturbed_at: self.hosts[index].disturbed_at, ..HostHealth::default() };
    }
}

impl Simulation {
    /// Checks every snapshot of the last step.
    pub(super) fn check_health(&mut self) -> InvariantResult {
        self.observe_faults();
        for index in 0..self.hosts.len() {
            let process = self.hosts[index].process.as_ref().filter(|_| !self.is_paused(index));
            let Some(process) = process else { continue };
            let (published, last) = (process.published.clone(), process.snapshot.clone());
            for node in 0..NODES.len() {
                for snapshot in published.iter().chain([&last]) {
                    self.check_status(index, node, snapshot)?;
                }
                self.check_detection_time(index, node, &last)?;
            }
        }
        Ok(())
    }

    /// A node recovers while a member that has it as down is stopped. That member must follow its peers as soon as it
    /// has their votes.
    pub(super) fn run_recovery_during_downtime(&mut self) -> InvariantResult {
        let index = self.rng.next_below(self.hosts.len());
        let node = self.rng.next_below(NODES.len());
        self.log(format!("{} fails, and recovers while ns{index} is stopped", NODES[node].0));
        self.site_observed.calm_since = None;
        self.is_node_up[node] = false;
        (0..DETECTION_SECS + 2).try_for_each(|_| self.step())?;
        self.take_offline(index, 2 * REJOIN_SECS);
        self.is_node_up[node] = true;
        // Its own probes would otherwise end the failure before the votes arrive.
        self.hosts[index].unreachable_node = Some(node);
        for _ in 0..3 * REJOIN_SECS {
            self.step()?;
            let Some(process) = &self.hosts[index].process else { continue };
            let voters = process.snapshot.quorum.peers.iter().filter(|peer| !peer.cluster_votes.is_empty());
            let processes = self.hosts.iter().flat_map(|host| &host.process);
            // A node that has flapped may still be held down.
            let is_held = processes
                .map(|process| find_target(&process.snapshot, node))
                .any(|state| state.vote.status == VoteStatus::HeldDown);
            if voters.count() + 1 == self.hosts.len()
                && !is_held
                && !is_up(find_target(&process.snapshot, node))
            {
                return Invariant::RecoveredNodeReturns
                    .violated(format!("ns{index} overrules all peers on {}", NODES[node].0));
            }
        }
        Ok(())
    }

    fn observe_faults(&mut self) {
        for (index, host) in self.hosts.iter().enumerate() {
            let is_voting = (host.process.as_ref()).is_some_and(|process| {
                process.membership.is_some() && process.snapshot.isolated_since.is_none()
            });
            let is_partitioned = (0..self.hosts.len()).any(|peer| peer != index && self.links[index][peer].0);
            if !is_voting || is_partitioned || self.is_paused(index) {
                self.health_observed.note_disturbance(index, self.second);
            }
            let observed = &mut self.health_observed.hosts[index];
            for (node, is_up) in self.is_node_up.into_iter().enumerate() {
                observed.has_seen_down[node] &= !is_up;
                observed.working_since[node].take_if(|_| !is_up || host.unreachable_node == Some(node));
            }
        }
        for node in (0..NODES.len()).filter(|node| self.is_node_up[*node]) {
            self.health_observed.worked_at[node] = self.second;
        }
    }

    fn check_status(&mut self, index: usize, node: usize, snapshot: &Snapshot) -> InvariantResult {
        let (state, name) = (find_target(snapshot, node), NODES[node].0);
        let HealthObservations { hosts, worked_at } = &mut self.health_observed;
        let is_working = hosts.iter().all(|host| {
            host.working_since[node].is_some_and(|since| self.second > since + LIVENESS_TIMEOUT.as_secs())
        });
        let is_down = state.effective_verdict == Verdict::Down;
        if is_working && is_down {
            return Invariant::WorkingNodeStaysUp.violated(format!("ns{index} has {name} as down"));
        }
        let observed = &mut hosts[index];
        let was_up = std::mem::replace(&mut observed.is_up[node], is_up(state));
        if snapshot.isolated_since.is_some() {
            // An isolated member fails open, to the statuses from before its probes failed.
            observed.has_seen_down[node] = false;
        } else if observed.has_seen_down[node] && is_up(state) {
            return Invariant::DeadNodeStaysDown.violated(format!("ns{index} returns {name} again"));
        }
        // An earlier status dates from a previous failure, whose end other members may have seen.
        observed.has_seen_down[node] |= is_down && self.second >= worked_at[node] + FALL_SECS && was_up;
        if self.is_node_up[node]
            && self.hosts[index].unreachable_node != Some(node)
            && state.health.status.verdict == Verdict::Up
            && (state.vote.status == VoteStatus::Up || state.is_probed_by_peers)
        {
            observed.working_since[node].get_or_insert(self.second);
        }
        Ok(())
    }

    /// Two members of a region outvote a third, whatever happens to that one.
    fn check_detection_time(&self, index: usize, node: usize, snapshot: &Snapshot) -> InvariantResult {
        let HealthObservations { hosts, worked_at } = &self.health_observed;
        let is_disturbed = |host: &HostHealth| host.disturbed_at + REJOIN_SECS + DETECTION_SECS > self.second;
        let has_majority =
            hosts.len() >= 3 && self.hosts.iter().all(|host| host.region == self.hosts[0].region);
        let is_due = self.second >= worked_at[node] + DETECTION_SECS
            && !is_disturbed(&hosts[index])
            && hosts.iter().filter(|host| is_disturbed(host)).count() <= usize::from(has_majority);
        match is_due && is_up(find_target(snapshot, node)) {
            true => Invariant::DeadNodeLeavesInTime.violated(format!(
                "ns{index} returns {}, which died after {} s",
                NODES[node].0, worked_at[node]
            )),
            false => Ok(()),
        }
    }
}

fn find_target(snapshot: &Snapshot, node: usize) -> &TargetState {
    let mut targets = snapshot.pools.iter().flat_map(|pools| &pools.targets);
    targets.find(|state| state.target.spec.key.address == NODES[node].1).unwrap()
}

fn is_up(state: &TargetState) -> bool {
    matches!(state.effective_verdict, Verdict::Up | Verdict::Suspect { .. })
}
