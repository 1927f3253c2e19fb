//! Clusters, their nodes, and the addresses of the nodes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Word;
use crate::health::quality::PathQuality;
use crate::insight::alert::state::State;
use crate::places::cluster::OverrideKind;

/// A cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// The cluster's key.
    pub cluster: Arc<str>,
    /// The cluster's region.
    pub region: Option<Arc<str>>,
    /// Latitude and longitude.
    pub place: Option<[f64; 2]>,
    /// The name by which viewers reach the cluster in place of addresses.
    pub target: Option<String>,
    /// What the cluster can carry, as the files say.
    pub capacity: Option<u64>,
    /// How long ago the cluster failed, if it is up again and its viewers wait for an operator.
    pub held_back_s: Option<u64>,
    /// The paths to the cluster, by record type.
    pub ways: Option<BTreeMap<Word, Option<PathQuality>>>,
    /// The cluster's load; `None`: load is not balanced.
    pub load: Option<Load>,
    /// The cluster's state.
    pub state: State,
    /// Whether a service chooses the cluster.
    pub used: bool,
    /// The cluster's nodes.
    pub nodes: Vec<Node>,
    /// The addresses of the cluster's nodes, by check.
    pub targets: Vec<Target>,
}

/// The load of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// The demand of the viewers who have this cluster first.
    pub demand: f64,
    /// The demand that load balancing assigns to the cluster.
    pub assigned: f64,
    /// What the nodes that are up can carry.
    pub capacity: f64,
    /// How much farther the cluster counts, in ms, because it is full.
    pub price_ms: f64,
    /// Slots of viewers who have this cluster first, but get another one.
    pub shed_slots: u32,
    /// Slots of viewers who have another cluster first, but get this one.
    pub taken_slots: u32,
    /// Whether the nodes report their load; else it is assumed.
    pub known: bool,
    /// The cluster's role in balancing: `own`, `takes`, `sheds`, `short` or `down`.
    pub why: Word,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// The node's key.
    pub node: Arc<str>,
    /// The node's state.
    pub state: State,
}

/// An address of a node under a check.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Target {
    /// The cluster, in `/nodes` alone.
    #[serde(skip_serializing_if = "is_empty")]
    pub cluster: Arc<str>,
    /// The cluster's region, in `/nodes` alone, where it is `null` without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<Option<Arc<str>>>,
    /// The node.
    pub node: Arc<str>,
    /// The address, or the name by which viewers reach it.
    pub address: String,
    /// The check.
    pub check: Arc<str>,
    /// Where probes are sent: an address or a host name, and a port.
    pub probe: String,
    /// This nameserver's own verdict, from its probes.
    pub verdict: State,
    /// The verdict that answers are based on.
    pub counts_as: State,
    /// How old this nameserver's own verdict is.
    pub age_s: u64,
    /// When a suspect address is up or down at the latest.
    pub decided_within_s: Option<f64>,
    /// The failure that keeps the address from being up.
    pub cause: Option<String>,
    /// How many times in a row the address failed soon after it had recovered.
    pub relapses: u32,
    /// For how much longer hold-down keeps the address down although it answers, since it keeps failing.
    pub held_down_for_s: Option<u64>,
    /// The override of the node.
    #[serde(rename = "override")]
    pub pinned: Option<PinnedNode>,
    /// The days until the certificate expires that the address shows.
    pub certificate_days_left: Option<u64>,
    /// Whether the certificate expires within the check's `expires_within`.
    pub certificate_ends_soon: Option<bool>,
    /// The used share of what the node can carry, as it reports.
    pub load: Option<f64>,
    /// Whether the node itself wants no new clients.
    pub drain: bool,
    /// The node's own warning.
    pub warning: Option<String>,
}

fn is_empty(text: &Arc<str>) -> bool {
    text.is_empty()
}

/// The override in force for a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PinnedNode {
    /// `drain`, `down` or `up`.
    pub verdict: Word,
    /// The operator's reason.
    pub why: Arc<str>,
}

/// How many nodes are up, and how many are in each other state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    /// The nodes that are up, also by an override.
    pub up: usize,
    /// All nodes.
    pub all: usize,
    /// The nodes in other states than `up`: `1 down, 2 drained`. Nodes that an override holds up count here, too.
    pub rest: String,
}

impl Cluster {
    /// The cluster's nodes with their states. An older server tells only the addresses.
    pub fn nodes(&self) -> Cow<'_, [Node]> {
        if !self.nodes.is_empty() {
            return Cow::Borrowed(&self.nodes);
        }
        let nodes = self.targets.chunk_by(|one, other| one.node == other.node).map(|targets| {
            let pinned = targets[0].pinned.as_ref().and_then(|own| OverrideKind::parse(&own.verdict));
            // With an override `up`, `counts_as` may be up although the checks fail, so that `verdict` decides.
            let of = |target: &Target| if pinned.is_some() { target.verdict } else { target.counts_as };
            let addresses: Vec<State> = targets.iter().map(of).collect();
            let state = State::of_node(&addresses, pinned, targets.iter().any(|target| target.drain));
            Node { node: Arc::clone(&targets[0].node), state }
        });
        Cow::Owned(nodes.collect())
    }

    /// The cluster's state.
    pub fn state(&self) -> State {
        match self.nodes.is_empty() {
            true => State::of_cluster(&self.nodes().iter().map(|node| node.state).collect::<Vec<_>>()),
            false => self.state,
        }
    }

    /// How many of the cluster's nodes are up.
    pub fn count(&self) -> Count {
        let nodes = self.nodes();
        let is_up = |state| matches!(state, State::Up | State::HeldUp);
        let mut others: Vec<(State, usize)> = Vec::new();
        for node in nodes.iter().filter(|node| node.state != State::Up) {
            match others.iter_mut().find(|(state, _)| *state == node.state) {
                Some((_, count)) => *count += 1,
                None => others.push((node.state, 1)),
            }
        }
        let rest: Vec<String> =
            others.iter().map(|(state, count)| format!("{count} {}", state.word())).collect();
        let up = nodes.iter().filter(|node| is_up(node.state)).count();
        Count { up, all: nodes.len(), rest: rest.join(", ") }
    }
}
