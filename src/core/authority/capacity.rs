//! Computes how much of each cluster's capacity is available, for load balancing and for predictions.

use std::collections::HashMap;
use std::sync::Arc;

use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, PoolSnapshot, Snapshot};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily, Node, NodeOrigin};

/// A cluster's capacity, and the available fraction of it.
pub(super) struct ClusterAvailability {
    /// The available fraction of each node's capacity, 0 to 1.
    pub(super) nodes: Vec<f64>,
    /// The cluster's `capacity`, or `capacity_per_node` times the number of nodes that have been up. `None`
    /// if neither key is set.
    pub(super) nominal_capacity: Option<f64>,
    /// The available fraction of `nominal_capacity`.
    pub(super) share: f64,
}

/// Computes the available capacity of clusters, in which nodes that have never been up count neither as
/// gained nor as lost.
#[derive(Clone, Debug, Default)]
pub(super) struct CapacityTracker {
    /// By cluster key, the part of a fixed `capacity` that was last attributed to nodes that have been up.
    started_capacities: HashMap<Arc<str>, f64>,
}

/// Fractions, 0 to 1, of one node's capacity.
#[derive(Clone, Copy)]
struct NodeAvailability {
    /// The fraction that is in rotation.
    available: f64,
    /// The lowest and the highest of the fractions that are in rotation for each kind of pool.
    range: (f64, f64),
    /// The fraction that has been up at some time.
    started: f64,
}

impl CapacityTracker {
    /// The result is indexed by cluster ID. `node_load` returns a node's reported utilization.
    pub(super) fn compute_availability(
        &mut self,
        plan: &Plan,
        pools: &[Arc<ClusterPools>],
        node_load: impl Fn(&Cluster, &Node) -> Option<f64>,
    ) -> Vec<ClusterAvailability> {
        // For each cluster, the pool kinds that use it, with their demand.
        let mut kinds: Vec<Vec<(usize, f64)>> = vec![Vec::new(); plan.inventory.clusters.len()];
        for group in plan.steering_groups() {
            for id in &group.candidates {
                kinds[usize::from(id.0)].push((usize::from(group.kind), group.demand));
            }
        }
        let previous = std::mem::take(&mut self.started_capacities);
        let mut clusters = Vec::new();
        for ((cluster, pools), kinds) in plan.inventory.clusters.iter().zip(pools).zip(kinds) {
            let mut nodes = compute_node_availability(plan, cluster, pools, &kinds);
            measure_partly_available_nodes(cluster, &mut nodes, |node| node_load(cluster, node));
            let mut availability = self.combine_nodes(cluster, &nodes, previous.get(&cluster.key).copied());
            // A cluster that no pool uses counts with its full configured capacity, and so does one that has
            // no dynamic addresses yet.
            if kinds.is_empty() || nodes.is_empty() && cluster.discovery.is_none() {
                availability.share = 1.0;
            }
            clusters.push(availability);
        }
        clusters
    }

    /// Weights `nodes` by node weight. For a fixed `capacity`, `previous` is how much the last call
    /// attributed to the nodes that had finished booting; they keep that much when new nodes are added.
    fn combine_nodes(
        &mut self,
        cluster: &Cluster,
        nodes: &[NodeAvailability],
        previous: Option<f64>,
    ) -> ClusterAvailability {
        let [mut available, mut started, mut total] = [0.0_f64; 3];
        for (node, availability) in cluster.nodes.iter().zip(nodes) {
            let weight = f64::from(node.weight);
            available += availability.available * weight;
            started += availability.started * weight;
            total += weight;
        }

        let mut share = if started > 0.0 { available / started } else { 0.0 };
        let mut nominal_capacity = cluster.total_capacity().map(|capacity| capacity as f64);
        if let Some(capacity) = cluster.capacity.map(|capacity| capacity as f64) {
            // The operator may or may not have raised `capacity` for the nodes that are booting. Either way,
            // the other nodes keep the capacity that they had.
            let started_capacity = match started > 0.0 {
                true => previous.unwrap_or(capacity).max(capacity * (started / total)).min(capacity),
                false => 0.0,
            };
            self.started_capacities.insert(Arc::clone(&cluster.key), started_capacity);
            share *= started_capacity / capacity;
        } else if let Some(capacity) = &mut nominal_capacity {
            // The balancer requires a positive capacity, so a cluster that has not started counts as one
            // node.
            let count =
                if started > 0.0 { cluster.sum_by_machine(|index| nodes[index].started) } else { 1.0 };
            *capacity = *capacity * count / cluster.sum_by_machine(|_| 1.0).max(1.0);
        }

        ClusterAvailability {
            nodes: nodes.iter().map(|node| node.available).collect(),
            nominal_capacity,
            share,
        }
    }
}

/// Returns the capacity of the cluster's nodes that are in rotation, which its utilization is relative to. Returns the configured
/// capacity, if any, for a cluster without such nodes, and for one whose inventory list is not available.
pub(crate) fn capacity_in_rotation(snapshot: &Snapshot, id: ClusterId) -> Option<f64> {
    let plan = &*snapshot.plan;
    let cluster = plan.inventory.cluster(id);
    let configured = cluster.total_capacity()? as f64;
    if cluster.nodes.iter().any(|node| node.origin == NodeOrigin::Placeholder) {
        return Some(configured);
    }

    let groups = plan.steering_groups().iter().filter(|group| group.candidates.contains(&id));
    let kinds: Vec<(usize, f64)> = groups.map(|group| (usize::from(group.kind), group.demand)).collect();
    let nodes = compute_node_availability(plan, cluster, &snapshot.pools[id], &kinds);
    let availability = CapacityTracker::default().combine_nodes(cluster, &nodes, None);

    let capacity = availability.nominal_capacity? * availability.share;
    Some(if capacity > 0.0 { capacity } else { configured })
}

/// A node that is down for only some services or in one address family has its whole link for the others. Its load, next to
/// that of the other nodes, shows whether it has lost the clients that matter.
fn measure_partly_available_nodes(
    cluster: &Cluster,
    nodes: &mut [NodeAvailability],
    node_load: impl Fn(&Node) -> Option<f64>,
) {
    if nodes.iter().all(|node| node.range.0 == node.range.1) {
        return;
    }

    let loads: Vec<Option<f64>> = cluster.nodes.iter().map(node_load).collect();
    let mean_load = |is_included: fn(&NodeAvailability) -> bool| {
        let included =
            nodes.iter().zip(&loads).filter(|(node, _)| is_included(node)).filter_map(|(_, load)| *load);
        let count = included.clone().count();
        (count > 0).then(|| included.sum::<f64>() / count as f64)
    };
    let Some(full_load) =
        mean_load(|node| node.range.0 == 1.0).or_else(|| mean_load(|node| node.range.1 > 0.0))
    else {
        return;
    };

    for (node, load) in nodes.iter_mut().zip(loads) {
        let (lowest, highest) = node.range;
        if let Some(load) = load
            && lowest < highest
        {
            node.started = 1.0;
            if full_load > 0.0 {
                node.available = (load / full_load).clamp(lowest, highest);
            }
        }
    }
}

/// A node's health can differ by kind of pool, so the fractions are means weighted by traffic. `kinds` has
/// the index and traffic of each kind. A pool that accepts no clients does not count, unless none does.
fn compute_node_availability(
    plan: &Plan,
    cluster: &Cluster,
    pools: &ClusterPools,
    kinds: &[(usize, f64)],
) -> Vec<NodeAvailability> {
    // For each node, the demand that it serves, that it has been up for, and that it has addresses for.
    let mut sums = vec![[0.0_f64; 3]; cluster.nodes.len()];
    let mut ranges = vec![(1.0_f64, 0.0_f64); cluster.nodes.len()];
    let is_open = |kind: usize| pools.pools.get(kind).is_some_and(|pool| pool.pool.open_slots != 0);
    let is_any_open = kinds.iter().any(|(kind, _)| is_open(*kind));

    for &(kind, demand) in kinds.iter().filter(|(kind, _)| is_open(*kind) || !is_any_open) {
        let family = plan.pool_kinds[kind].family;
        let pool = pools.pools.get(kind);
        let has_been_up = pool.filter(|pool| !pool.never_up.is_empty()).map(|pool| {
            PoolSnapshot::slots_per_node(cluster, family, |member| u8::from(!pool.never_up.contains(member)))
        });
        for (index, (node, [available, started, total])) in cluster.nodes.iter().zip(&mut sums).enumerate() {
            // A node that is down in one family still serves clients of the other.
            if node.addresses.iter().any(|address| IpFamily::from_address(address.ip) == family) {
                let slots = pool.and_then(|pool| pool.slots.get(index)).copied().unwrap_or(0);
                let fraction = f64::from(slots) / f64::from(SLOTS);
                *available += demand * fraction;
                ranges[index] = (ranges[index].0.min(fraction), ranges[index].1.max(fraction));
                if slots > 0 || has_been_up.as_ref().is_none_or(|has_been_up| has_been_up[index] > 0) {
                    *started += demand;
                }
                *total += demand;
            }
        }
    }

    let mut nodes = Vec::new();
    for (([available, started, total], range), node) in sums.into_iter().zip(ranges).zip(&cluster.nodes) {
        if total > 0.0 {
            nodes.push(NodeAvailability { available: available / total, range, started: started / total });
            continue;
        }

        // The machine may serve with its other address, so an unused one is not lost capacity.
        let is_unused = !kinds.is_empty() && cluster.unpaired_family(node).is_some();
        nodes.push(NodeAvailability { available: 0.0, range: (0.0, 0.0), started: f64::from(!is_unused) });
    }
    nodes
}
