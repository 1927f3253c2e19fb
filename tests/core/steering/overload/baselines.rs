//! The routers that the scoreboard compares steerdns with.

use std::time::{Duration, Instant};

use steerdns_core::health::verdict::ProbeResult;

use super::node::{Node, NodeModel, NodeProber};
use crate::support::seeded_rng::SeededRng;

// The timing that `steerdns init` configures.
pub(super) const TTL_SECS: u64 = 5;
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_millis(2200);
const FALL: u32 = 5;
const RISE: u32 = 10;

/// For each cluster's nearest viewers, all clusters from near to far.
pub(super) type Rankings = Vec<Vec<usize>>;

/// Returns the nearest cluster with a node that passes its probes, or else the nearest cluster.
pub(super) struct PlainRouter {
    rankings: Rankings,
    prober: NodeProber,
    next_probe_at: Option<Instant>,
    /// When each running probe ends, its node, and whether it succeeds.
    probes: Vec<(Instant, usize, bool)>,
    /// Whether each node is up, and the number of consecutive probes that contradict that.
    health: Vec<(bool, u32)>,
    /// The nodes for each cluster's nearest viewers.
    pub(super) answers: Vec<Vec<usize>>,
}

impl PlainRouter {
    pub(super) fn new(rankings: Rankings, node_count: usize, rng: SeededRng) -> PlainRouter {
        PlainRouter {
            rankings,
            prober: NodeProber::new(node_count, rng),
            next_probe_at: None,
            probes: Vec::new(),
            health: vec![(true, 0); node_count],
            answers: Vec::new(),
        }
    }

    pub(super) fn step(&mut self, nodes: &[Node], model: NodeModel, now: Instant) {
        if self.next_probe_at <= Some(now) {
            self.next_probe_at = Some(now + INTERVAL);
            for node in 0..nodes.len() {
                let (duration, result) = self.prober.probe(nodes, node, model, TIMEOUT);
                self.probes.push((now + duration, node, matches!(result, ProbeResult::Succeeded(_))));
            }
        }
        for (_, node, has_passed) in self.probes.extract_if(.., |(ends_at, ..)| *ends_at <= now) {
            let (is_up, streak) = &mut self.health[node];
            *streak = if has_passed == *is_up { 0 } else { *streak + 1 };
            if *streak == if *is_up { FALL } else { RISE } {
                self.health[node] = (has_passed, 0);
                self.answers.clear();
            }
        }
        if self.answers.is_empty() {
            self.answers = self.rankings.iter().map(|ranking| self.choose_nodes(nodes, ranking)).collect();
        }
    }

    fn choose_nodes(&self, nodes: &[Node], ranking: &[usize]) -> Vec<usize> {
        let up = |cluster: &usize| -> Vec<usize> {
            nodes_in(nodes, *cluster).filter(|node| self.health[*node].0).collect()
        };
        let nearest = ranking.iter().map(up).find(|up| !up.is_empty());
        nearest.unwrap_or_else(|| nodes_in(nodes, ranking[0]).collect())
    }
}

/// Has all faults and capacities as its input. Its viewers still cache answers.
pub(super) struct IdealRouter {
    rankings: Rankings,
    /// The node for each viewer.
    pub(super) answers: Vec<usize>,
}

impl IdealRouter {
    pub(super) fn new(rankings: Rankings) -> IdealRouter {
        IdealRouter { rankings, answers: Vec::new() }
    }

    /// Fills working nodes to 85%, nearest viewers first. Viewers who fit nowhere keep their node. `homes` has each
    /// viewer's nearest cluster.
    pub(super) fn assign_viewers(&mut self, nodes: &[Node], homes: &[usize]) {
        let mut spare: Vec<usize> =
            nodes.iter().map(|node| usize::from(node.is_working()) * node.capacity * 85 / 100).collect();
        let mut waiting: Vec<usize> = (0..homes.len()).collect();
        self.answers.resize(homes.len(), 0);
        for rank in 0..self.rankings.len() {
            waiting.retain(|&viewer| {
                let candidates = nodes_in(nodes, self.rankings[homes[viewer]][rank]);
                let node = candidates.filter(|node| spare[*node] > 0).max_by_key(|node| spare[*node]);
                if let Some(node) = node {
                    spare[node] -= 1;
                    self.answers[viewer] = node;
                }
                node.is_none()
            });
        }
    }
}

fn nodes_in(nodes: &[Node], cluster: usize) -> impl Iterator<Item = usize> {
    (0..nodes.len()).filter(move |node| nodes[*node].cluster == cluster)
}
