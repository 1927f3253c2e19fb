//! Computes how much of each cluster's capacity is available, and aggregates the load that its nodes report.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::health::quality::ReportedLoad;
use crate::steering::balance::input::{UTILIZATION_MAX, UtilizationReport};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, IpFamily};

/// The available fraction of a cluster's capacity.
pub(super) struct ClusterAvailability {
    /// The available fraction of each node's capacity, 0 to 1.
    nodes: Vec<f64>,
    /// The available fraction of the whole cluster, weighted by node weight.
    pub(super) share: f64,
}

/// Computes the fraction of each cluster's capacity that is currently in rotation, indexed by cluster ID.
pub(super) fn compute_availability(snapshot: &Snapshot) -> Vec<ClusterAvailability> {
    let plan = &*snapshot.plan;
    // For each cluster, the pool kinds that use it, with their demand.
    let mut kinds: Vec<Vec<(usize, f64)>> = vec![Vec::new(); plan.inventory.clusters.len()];
    for group in &plan.groups {
        for id in &group.candidates {
            kinds[usize::from(id.0)].push((usize::from(group.kind), group.demand));
        }
    }
    let clusters = plan.inventory.clusters.iter().zip(&snapshot.pools).zip(kinds);
    clusters.map(|((cluster, pools), kinds)| ClusterAvailability::new(plan, cluster, pools, &kinds)).collect()
}

impl ClusterAvailability {
    /// Computes the fraction of a cluster's capacity that is in rotation, per node and overall, from its
    /// health state `pools`. A node's health can differ by health check and address family, so this is a mean
    /// over the combinations that services use, weighted by traffic. `kinds` has the index and client traffic
    /// of each combination.
    fn new(
        plan: &Plan,
        cluster: &Cluster,
        pools: &ClusterPools,
        kinds: &[(usize, f64)],
    ) -> ClusterAvailability {
        let node = |index: usize| {
            // Weight each pool that the node has addresses for. A node that is down in one family still
            // serves clients of the other.
            let (mut available, mut total) = (0.0, 0.0);
            for &(kind, demand) in kinds {
                let family = plan.pool_kinds[kind].family;
                if cluster.nodes[index]
                    .addresses
                    .iter()
                    .any(|address| IpFamily::from_address(address.ip) == family)
                {
                    let slots = pools.pools.get(kind).and_then(|pool| pool.slots.get(index)).copied();
                    available += demand * f64::from(slots.unwrap_or(0)) / f64::from(SLOTS);
                    total += demand;
                }
            }
            if total > 0.0 { available / total } else { 0.0 }
        };
        let nodes: Vec<f64> = (0..cluster.nodes.len()).map(node).collect();
        let weights = || cluster.nodes.iter().map(|node| f64::from(node.weight));
        let available: f64 = nodes.iter().zip(weights()).map(|(available, weight)| available * weight).sum();
        let total: f64 = weights().sum();
        // A cluster that no pool uses counts with its full configured capacity.
        ClusterAvailability {
            nodes,
            share: if total > 0.0 && !kinds.is_empty() { available / total } else { 1.0 },
        }
    }
}

/// Aggregates node load reports into one report per cluster, weighted by node weight. Uses the newest report
/// of each node.
///
/// Ignores unavailable nodes and reports that are out of range or older than `expiry`. Nodes without a report
/// are assumed to be as busy as the reporting nodes of their cluster.
pub(super) fn aggregate_load_reports(
    plan: &Plan,
    availability: &[ClusterAvailability],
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
    let aggregate = |(cluster, availability): (&Cluster, &ClusterAvailability)| {
        let (mut used, mut capacity, mut oldest) = (0.0, 0.0, Duration::ZERO);
        for (node, availability) in
            cluster.nodes.iter().zip(&availability.nodes).filter(|(_, availability)| **availability > 0.0)
        {
            if let Some(load) = newest.get(&(&*cluster.key, &*node.key)) {
                used += load.used * f64::from(node.weight);
                capacity += availability * f64::from(node.weight);
                oldest = oldest.max(age(load));
            }
        }
        (capacity > 0.0)
            .then(|| UtilizationReport { utilization: (used / capacity).min(UTILIZATION_MAX), age: oldest })
    };
    plan.inventory.clusters.iter().zip(availability).map(aggregate).collect()
}
