//! The state of nodes and clusters as shown by the dashboard, `status`, `nodes`, `top` and `/status`.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::condition::node_health::PoolEvaluation;
use crate::authority::snapshot::Snapshot;
use crate::health::verdict::Verdict;
use crate::topology::cluster::OverrideKind;

/// The state of a node or cluster, as shown to operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub enum DisplayState {
    /// The node or cluster is in rotation.
    Up,
    /// An override keeps the node in rotation although its checks fail.
    #[strum(serialize = "forced up")]
    HeldUp,
    /// The node is still in rotation while a failure is being confirmed.
    Suspect,
    /// The node is down at some of its addresses or under some checks. For a cluster, some of its nodes are
    /// down or forced up.
    #[strum(serialize = "partially down")]
    PartlyDown,
    /// The node is out of rotation because its checks fail.
    Down,
    /// The node has requested no new clients, and gets none while other nodes are up.
    Draining,
    /// An override keeps new clients away from the node.
    Drained,
    /// An override removes the node from all DNS responses.
    #[strum(serialize = "forced down")]
    TakenOut,
    /// Overrides remove some nodes of a cluster, and the others are up.
    #[strum(serialize = "partially out of rotation")]
    PartlyOut,
    /// No service uses the cluster, and nothing probes its nodes.
    Unused,
    /// The node comes from an inventory, and gets no clients until it first passes its health check.
    Starting,
    /// No probe has finished yet.
    #[default]
    #[serde(other)]
    Unknown,
}

impl DisplayState {
    pub fn display_name(self) -> &'static str {
        self.into()
    }

    /// Derives a node's state from the states of its addresses under each check that services use.
    pub fn from_address_states(
        addresses: &[DisplayState],
        override_kind: Option<OverrideKind>,
        is_draining: bool,
    ) -> DisplayState {
        let has_any = |state| addresses.contains(&state);
        match override_kind {
            _ if addresses.is_empty() => DisplayState::Unused,
            Some(OverrideKind::Drain) => DisplayState::Drained,
            Some(OverrideKind::Down) => DisplayState::TakenOut,
            Some(OverrideKind::Up) if has_any(DisplayState::Down) => DisplayState::HeldUp,
            Some(OverrideKind::Up) => DisplayState::Up,
            None if addresses.iter().all(|state| *state == DisplayState::Down) => DisplayState::Down,
            None if has_any(DisplayState::Down) => DisplayState::PartlyDown,
            // The node is in rotation for some services or addresses.
            None if has_any(DisplayState::Starting) && has_any(DisplayState::Up) => DisplayState::PartlyDown,
            None if has_any(DisplayState::Suspect) => DisplayState::Suspect,
            None if has_any(DisplayState::Starting) => DisplayState::Starting,
            None if has_any(DisplayState::Unknown) => DisplayState::Unknown,
            None if is_draining => DisplayState::Draining,
            None => DisplayState::Up,
        }
    }

    /// Returns the nodes' common state, or else a summary such as "partly down". Starting nodes count only if
    /// there are no others.
    pub fn from_node_states(nodes: &[DisplayState]) -> DisplayState {
        let started: Vec<DisplayState> =
            nodes.iter().copied().filter(|state| *state != DisplayState::Starting).collect();
        let nodes = if started.is_empty() { nodes } else { started.as_slice() };
        let has_any = |states: &[DisplayState]| nodes.iter().any(|state| states.contains(state));
        match nodes {
            [] => DisplayState::Unused,
            [first, others @ ..] if others.iter().all(|other| other == first) => *first,
            _ if !has_any(&[
                DisplayState::Up,
                DisplayState::HeldUp,
                DisplayState::Suspect,
                DisplayState::PartlyDown,
                DisplayState::Draining,
            ]) =>
            {
                DisplayState::Down
            }
            _ if has_any(&[DisplayState::Down, DisplayState::PartlyDown, DisplayState::HeldUp]) => {
                DisplayState::PartlyDown
            }
            _ if has_any(&[DisplayState::Suspect]) => DisplayState::Suspect,
            _ if has_any(&[DisplayState::Drained, DisplayState::TakenOut, DisplayState::Draining]) => {
                DisplayState::PartlyOut
            }
            _ => DisplayState::Up,
        }
    }
}

impl From<Verdict> for DisplayState {
    fn from(verdict: Verdict) -> DisplayState {
        match verdict {
            Verdict::Up => DisplayState::Up,
            Verdict::Suspect { .. } => DisplayState::Suspect,
            Verdict::Down => DisplayState::Down,
            Verdict::Unknown => DisplayState::Unknown,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterNodeStates {
    /// Whether any service uses the cluster.
    pub is_used: bool,
    /// The state of each node, in configuration order.
    pub states: Vec<DisplayState>,
}

/// The result is indexed by cluster ID.
pub fn collect_node_states(snapshot: &Snapshot) -> Vec<ClusterNodeStates> {
    let clusters = &snapshot.plan.inventory.clusters;
    let mut is_used = vec![false; clusters.len()];
    // The states of each node's addresses, by cluster and node index.
    let mut address_states: Vec<Vec<Vec<DisplayState>>> =
        clusters.iter().map(|cluster| vec![Vec::new(); cluster.nodes.len()]).collect();
    for pool in PoolEvaluation::evaluate_all(snapshot) {
        let id = usize::from(pool.id.0);
        is_used[id] |= pool.is_used;
        for member in pool.all_members() {
            let verdict = match pool.is_starting(&member) {
                true => Some(DisplayState::Starting),
                false => pool.verdict(&member).map(DisplayState::from),
            };
            address_states[id][member.node_index].extend(verdict);
        }
    }

    let mut results = Vec::new();
    for ((nodes, pools), is_used) in address_states.iter().zip(&snapshot.pools).zip(is_used) {
        let draining = pools.targets.iter().filter(|state| state.health.self_report.drain);
        let draining: HashSet<usize> = draining.map(|state| usize::from(state.target.node)).collect();
        let states = nodes.iter().enumerate().map(|(index, addresses)| {
            let effective = pools.overrides.get(index).and_then(Option::as_ref);
            let override_kind = effective.map(|effective| effective.kind);
            DisplayState::from_address_states(addresses, override_kind, draining.contains(&index))
        });
        results.push(ClusterNodeStates { is_used, states: states.collect() });
    }
    results
}
