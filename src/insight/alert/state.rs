//! The state of a node and of a cluster, in the words of the page, of `status`, `nodes` and `top`, and of `/status`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::judged::Judged;
use crate::health::verdict::Verdict;
use crate::places::cluster::{Cluster, OverrideKind};
use crate::serving::snapshot::{ClusterPools, Snapshot};

/// The state of a node or of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The node or cluster is in answers.
    Up,
    /// The node is in answers by an override, though its checks fail.
    HeldUp,
    /// The node is in answers, while a failure is being examined.
    Suspect,
    /// The node is down at some of its addresses, or by some of the checks; of a cluster: some of its nodes are down,
    /// or held up.
    PartlyDown,
    /// The node is not in answers, since its checks fail.
    Down,
    /// The node asks for no new clients, and gets none while others are up.
    Draining,
    /// An override keeps new clients away from the node.
    Drained,
    /// An override takes the node out of all answers.
    TakenOut,
    /// Some nodes of a cluster are out by overrides, and the others are up.
    PartlyOut,
    /// No service chooses the cluster, and nothing probes its nodes.
    Unused,
    /// No probe has ended yet.
    #[default]
    #[serde(other)]
    Unknown,
}

impl State {
    const ALL: [(State, &str); 11] = [
        (State::Up, "up"),
        (State::HeldUp, "held up"),
        (State::Suspect, "suspect"),
        (State::PartlyDown, "partly down"),
        (State::Down, "down"),
        (State::Draining, "draining"),
        (State::Drained, "drained"),
        (State::TakenOut, "taken out"),
        (State::PartlyOut, "partly out"),
        (State::Unused, "not used"),
        (State::Unknown, "unknown"),
    ];

    /// The state in words, for people.
    pub fn word(self) -> &'static str {
        State::ALL[self as usize].1
    }

    /// The state of a node from those of its addresses under each check that services use. `pinned` is the override in force, and `drains`
    /// whether the node itself wants no new clients.
    pub fn of_node(addresses: &[State], pinned: Option<OverrideKind>, drains: bool) -> State {
        let holds = |state| addresses.contains(&state);
        match pinned {
            _ if addresses.is_empty() => State::Unused,
            Some(OverrideKind::Drain) => State::Drained,
            Some(OverrideKind::Down) => State::TakenOut,
            Some(OverrideKind::Up) if holds(State::Down) => State::HeldUp,
            Some(OverrideKind::Up) => State::Up,
            None if addresses.iter().all(|state| *state == State::Down) => State::Down,
            None if holds(State::Down) => State::PartlyDown,
            None if holds(State::Suspect) => State::Suspect,
            None if holds(State::Unknown) => State::Unknown,
            None if drains => State::Draining,
            None => State::Up,
        }
    }

    /// The state of a cluster from those of its nodes.
    pub fn of_cluster(nodes: &[State]) -> State {
        let holds = |states: &[State]| nodes.iter().any(|state| states.contains(state));
        match nodes {
            [] => State::Unused,
            [first, others @ ..] if others.iter().all(|other| other == first) => *first,
            _ if !holds(&[State::Up, State::HeldUp, State::Suspect, State::PartlyDown, State::Draining]) => {
                State::Down
            }
            _ if holds(&[State::Down, State::PartlyDown, State::HeldUp]) => State::PartlyDown,
            _ if holds(&[State::Suspect]) => State::Suspect,
            _ if holds(&[State::Drained, State::TakenOut, State::Draining]) => State::PartlyOut,
            _ => State::Up,
        }
    }
}

impl From<Verdict> for State {
    fn from(verdict: Verdict) -> State {
        match verdict {
            Verdict::Up => State::Up,
            Verdict::Suspect { .. } => State::Suspect,
            Verdict::Down => State::Down,
            Verdict::Unknown => State::Unknown,
        }
    }
}

/// The states of the nodes of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nodes {
    /// Whether a service chooses the cluster.
    pub is_used: bool,
    /// The state of each node, in the order of the files.
    pub states: Vec<State>,
}

/// The states of all nodes, by cluster.
pub fn states(snapshot: &Snapshot) -> Vec<Nodes> {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let (mut is_used, mut addresses) = (vec![false; snapshot.pools.len()], HashMap::<_, Vec<State>>::new());
    for judged in Judged::all(snapshot) {
        let id = usize::from(judged.id.0);
        is_used[id] |= judged.is_used;
        for member in judged.members() {
            let verdict = judged.verdict(&member).map(State::from);
            addresses.entry((id, member.at)).or_default().extend(verdict);
        }
    }
    let of_cluster = |(id, (cluster, pools)): (usize, (&Cluster, &Arc<ClusterPools>))| {
        let draining = pools.targets.iter().filter(|held| held.self_report.drain);
        let draining: HashSet<usize> = draining.map(|held| usize::from(held.target.node)).collect();
        let state = |at: usize| {
            let pinned = pools.overrides.get(at).and_then(Option::as_ref).map(|own| own.kind);
            let addresses = addresses.get(&(id, at)).map_or(&[][..], Vec::as_slice);
            State::of_node(addresses, pinned, draining.contains(&at))
        };
        Nodes { is_used: is_used[id], states: (0..cluster.nodes.len()).map(state).collect() }
    };
    clusters.enumerate().map(of_cluster).collect()
}
