//! How much of each cluster is available to clients, and what load its nodes report.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::health::quality::ReportedLoad;
use crate::places::cluster::{Cluster, IpFamily};
use crate::serving::plan::Plan;
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::balance::input::{UTILIZATION_MAX, UtilizationReport};
use crate::steering::slots::SLOTS;

/// The available part of a cluster.
pub(super) struct There {
    /// The available share of each node's capacity, 0 to 1.
    nodes: Vec<f64>,
    /// The available share of the whole cluster, by the nodes' weights.
    pub(super) share: f64,
}

/// The available part of each cluster.
pub(super) fn there(snapshot: &Snapshot) -> Vec<There> {
    let plan = &*snapshot.plan;
    // For each cluster, the kinds of pools that use it, and their demand.
    let mut kinds: Vec<Vec<(usize, f64)>> = vec![Vec::new(); plan.inventory.clusters.len()];
    for group in &plan.groups {
        for id in &group.candidates {
            kinds[usize::from(id.0)].push((usize::from(group.kind), group.demand));
        }
    }
    let clusters = plan.inventory.clusters.iter().zip(&snapshot.pools).zip(kinds);
    clusters.map(|((cluster, pools), kinds)| There::new(plan, cluster, pools, &kinds)).collect()
}

impl There {
    fn new(plan: &Plan, cluster: &Cluster, pools: &ClusterPools, kinds: &[(usize, f64)]) -> There {
        let node = |at: usize| {
            // Weighs each pool for which the node has addresses. A node whose addresses of one family are dead still serves the
            // other family's clients.
            let (mut there, mut all) = (0.0, 0.0);
            for &(kind, demand) in kinds {
                let family = plan.kinds[kind].family;
                if cluster.nodes[at].addresses.iter().any(|own| IpFamily::from_address(own.ip) == family) {
                    let slots = pools.pools.get(kind).and_then(|pool| pool.slots.get(at)).copied();
                    there += demand * f64::from(slots.unwrap_or(0)) / f64::from(SLOTS);
                    all += demand;
                }
            }
            if all > 0.0 { there / all } else { 0.0 }
        };
        let nodes: Vec<f64> = (0..cluster.nodes.len()).map(node).collect();
        let weights = || cluster.nodes.iter().map(|node| f64::from(node.weight));
        let there: f64 = nodes.iter().zip(weights()).map(|(there, weight)| there * weight).sum();
        let all: f64 = weights().sum();
        // A cluster that no pool uses counts with the capacity in its file.
        There { nodes, share: if all > 0.0 && !kinds.is_empty() { there / all } else { 1.0 } }
    }
}

/// The reported load of each cluster, by the nodes' weights. Of several reports of a node, the newest counts.
///
/// Ignores nodes that are not available, and reports that are older than `expiry` or out of range. Nodes without a
/// report count as being as busy as the reporting nodes of their cluster.
pub(super) fn reports(
    plan: &Plan,
    there: &[There],
    loads: &[ReportedLoad],
    expiry: Duration,
    now: Instant,
) -> Vec<Option<UtilizationReport>> {
    let age = |load: &ReportedLoad| now.saturating_duration_since(load.reported_at);
    let mut newest: HashMap<(&str, &str), &ReportedLoad> = HashMap::new();
    for load in
        loads.iter().filter(|load| (0.0..=UTILIZATION_MAX).contains(&load.used) && age(load) <= expiry)
    {
        let last = newest.entry((&load.cluster, &load.node)).or_insert(load);
        if load.reported_at > last.reported_at {
            *last = load;
        }
    }
    let of = |(cluster, there): (&Cluster, &There)| {
        let (mut used, mut room, mut oldest) = (0.0, 0.0, Duration::ZERO);
        for (node, there) in cluster.nodes.iter().zip(&there.nodes).filter(|(_, there)| **there > 0.0) {
            if let Some(load) = newest.get(&(&*cluster.key, &*node.key)) {
                used += load.used * f64::from(node.weight);
                room += there * f64::from(node.weight);
                oldest = oldest.max(age(load));
            }
        }
        (room > 0.0)
            .then(|| UtilizationReport { utilization: (used / room).min(UTILIZATION_MAX), age: oldest })
    };
    plan.inventory.clusters.iter().zip(there).map(of).collect()
}
