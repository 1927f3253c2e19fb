//! Computes the minimum-cost assignment of clients to clusters. This is a transportation problem, solved
//! exactly by successive shortest paths (Ford and Fulkerson 1962; Ahuja, Magnanti, Orlin: "Network Flows",
//! 1993, §9.7).

use super::fixtures::TestTopology;

const EPSILON: f64 = 1e-9;

/// Returns the minimum sum of demand × cost over all clients, or `None` if they do not fit. `demands` is
/// indexed by list, and `capacities` by cluster (0 means down).
pub fn min_total_cost(topology: &TestTopology, demands: &[f64], capacities: &[f64]) -> Option<f64> {
    let (lists, clusters) = (demands.len(), capacities.len());
    let (source, sink) = (lists + clusters, lists + clusters + 1);
    let mut graph = FlowGraph { outgoing: vec![Vec::new(); lists + clusters + 2], edges: Vec::new() };
    for (list, &demand) in demands.iter().enumerate() {
        graph.add_edge(source, list, demand, 0.0);
        let ranked = &topology.lists[list];
        for (id, &cost) in ranked.clusters.iter().zip(&ranked.costs_ms) {
            graph.add_edge(list, lists + usize::from(id.0), f64::INFINITY, f64::from(cost));
        }
    }
    for (cluster, &capacity) in capacities.iter().enumerate() {
        graph.add_edge(lists + cluster, sink, capacity, 0.0);
    }
    let (mut flow, mut total) = (0.0, 0.0);
    while let Some((path, cost)) = graph.cheapest_path(source, sink) {
        let residual = path.iter().map(|&edge| graph.edges[edge].residual).fold(f64::INFINITY, f64::min);
        for &edge in &path {
            graph.edges[edge].residual -= residual;
            graph.edges[edge ^ 1].residual += residual;
        }
        flow += residual;
        total += residual * cost;
    }
    (flow >= demands.iter().sum::<f64>() - 1e-6).then_some(total)
}

struct FlowEdge {
    to: usize,
    residual: f64,
    cost: f64,
}

/// A residual graph. Edges are stored in pairs, so the reverse of edge `i` is `i ^ 1`.
struct FlowGraph {
    outgoing: Vec<Vec<usize>>,
    edges: Vec<FlowEdge>,
}

impl FlowGraph {
    /// Adds an edge with the capacity `residual`, and its reverse edge.
    fn add_edge(&mut self, from: usize, to: usize, residual: f64, cost: f64) {
        self.outgoing[from].push(self.edges.len());
        self.edges.push(FlowEdge { to, residual, cost });
        self.outgoing[to].push(self.edges.len());
        self.edges.push(FlowEdge { to: from, residual: 0.0, cost: -cost });
    }

    /// Returns the edge indexes and cost of the cheapest path that has residual capacity (Bellman-Ford).
    fn cheapest_path(&self, source: usize, sink: usize) -> Option<(Vec<usize>, f64)> {
        let mut min_cost = vec![f64::INFINITY; self.outgoing.len()];
        let mut via_edge = vec![usize::MAX; self.outgoing.len()];
        min_cost[source] = 0.0;
        loop {
            let mut changed = false;
            for from in 0..self.outgoing.len() {
                for &edge_index in &self.outgoing[from] {
                    let edge = &self.edges[edge_index];
                    if min_cost[from].is_finite()
                        && edge.residual > EPSILON
                        && min_cost[from] + edge.cost < min_cost[edge.to] - EPSILON
                    {
                        min_cost[edge.to] = min_cost[from] + edge.cost;
                        via_edge[edge.to] = edge_index;
                        changed = true;
                    }
                }
            }
            if !changed {
                break;
            }
        }
        let mut path = Vec::new();
        let mut node = sink;
        while node != source {
            let edge = *via_edge.get(node).filter(|&&edge| edge != usize::MAX)?;
            path.push(edge);
            node = self.edges[edge ^ 1].to;
        }
        Some((path, min_cost[sink]))
    }
}
