//! Estimates where clients go immediately after nodes leave or enter rotation. Uses only ranked lists, because
//! a running server does not keep the location table in memory and needs a fast result.

use std::collections::BTreeMap;

use super::assignment::{ClientAssignment, SlotAssigner};
use super::client_weights::list_address_share;
use super::displaced::ClientGroup;
use super::flow::added_cost_ms;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId};

/// Where the clients of failing nodes go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FailoverEstimate {
    /// Other clusters that take over clients, largest share first.
    pub takeovers: Vec<ClusterEstimate>,
    /// Clusters that keep some of their clients with fewer nodes.
    pub degraded: Vec<ClusterEstimate>,
    /// All clients that get other nodes, by their old and new cluster.
    pub moves: Vec<EstimatedMove>,
}

/// Clients that have the same old and new cluster. If that is one cluster, they move between its nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct EstimatedMove {
    /// The old cluster, or `None` if the clients had no healthy one.
    pub from: Option<ClusterId>,
    /// The new cluster, or `None` if the clients have no healthy one.
    pub to: Option<ClusterId>,
    /// The clients' share of all geolocated address space, 0..=1. Services count by their demand.
    pub share: f64,
    /// The clients' share of the address space that `from` served, 0..=1.
    pub source_fraction: f64,
    /// The mean added cost in ms, or `None` if the lists have no costs or the cluster stays the same.
    pub added_ms: Option<f64>,
}

/// The running totals for clients that have the same old and new cluster.
#[derive(Clone, Copy, Default)]
struct MoveTotals {
    demand: f64,
    /// The part of `demand` whose added cost is known.
    costed_demand: f64,
    /// The sum of demand times added cost in ms.
    weighted_cost: f64,
}

/// Totals by old and new healthy cluster, including the clients that keep their cluster.
type TotalsByClusters = BTreeMap<(Option<ClusterId>, Option<ClusterId>), MoveTotals>;

/// A cluster that serves the clients of failing nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterEstimate {
    pub cluster: ClusterId,
    /// The cluster's share of the clients that change cluster, 0..=1.
    pub share: f64,
    /// The cluster's load once the clients have moved, as a fraction of its capacity. `None` if load balancing is
    /// disabled, or if this cluster or one that loses clients to it does not report load.
    pub utilization: Option<f64>,
}

/// Both snapshots must have the same configuration.
pub fn estimate_failover(before: &Snapshot, after: &Snapshot) -> FailoverEstimate {
    let plan = &*before.plan;
    let client_groups = ClientGroup::collect_steering(&[before, after]);
    let mut cluster_clients = vec![0.0; plan.inventory.clusters.len()];
    let mut moves: BTreeMap<(ClusterId, ClusterId), f64> = BTreeMap::new();
    let mut totals = TotalsByClusters::new();
    // Most clients keep their cluster, so they are counted without a map lookup.
    let mut staying = vec![MoveTotals::default(); plan.inventory.clusters.len()];

    for client_group in &client_groups {
        let policy_map = &plan.map(client_group.route.map).policy_map;
        let old = SlotAssigner::from_service(client_group.view(before));
        let new = SlotAssigner::from_service(client_group.view(after));
        for (list_index, list) in (0..).zip(&policy_map.lists) {
            let share = list_address_share(policy_map, list_index);
            let slot_demand = share * client_group.demand / f64::from(SLOTS);
            for (from, to, slot_count) in pair_assignments(&old, &new, (list, list_index)) {
                let demand = slot_demand * f64::from(slot_count);
                match from.healthy_cluster().filter(|_| from == to) {
                    Some(cluster) => staying[usize::from(cluster.0)].demand += demand,
                    None => {
                        let entry = totals.entry((from.healthy_cluster(), to.healthy_cluster())).or_default();
                        entry.demand += demand;
                        if let Some(ms) = added_cost_ms(list, from, to) {
                            entry.costed_demand += demand;
                            entry.weighted_cost += demand * ms;
                        }
                    }
                }
                let ClientAssignment::Healthy(from) = from else { continue };
                cluster_clients[usize::from(from.0)] += demand;
                if let Some(to) = to.cluster().filter(|to| *to != from) {
                    *moves.entry((from, to)).or_default() += demand;
                }
            }
        }
    }
    totals.extend(plan.inventory.ids().map(|id| (Some(id), Some(id))).zip(staying));

    let load = |id: ClusterId| {
        before.rank_adjustments.cluster_balances.get(usize::from(id.0)).filter(|load| load.is_load_known)
    };
    let mut incoming: BTreeMap<ClusterId, (f64, Option<f64>)> = BTreeMap::new();
    for ((from, to), clients) in &moves {
        let (total, added_load) = incoming.entry(*to).or_insert((0.0, Some(0.0)));
        *total += clients;
        let moved_load =
            load(*from).map(|load| load.peak_load() * clients / cluster_clients[usize::from(from.0)]);
        *added_load = added_load.zip(moved_load).map(|(added_load, moved_load)| added_load + moved_load);
    }

    let total: f64 = moves.values().sum();
    let to_estimate = |(cluster, (clients, added_load)): (ClusterId, (f64, Option<f64>))| {
        let utilization = load(cluster).zip(added_load).and_then(|(load, added_load)| {
            let definition = plan.inventory.cluster(cluster);
            let [old_weight, new_weight] =
                [before, after].map(|snapshot| weight_in_rotation(definition, &snapshot.pools[cluster]));
            if new_weight <= old_weight {
                return Some((load.peak_load() + added_load) / load.capacity);
            }

            // Reports have shown what the returning clients need, which their address space only suggests.
            let demand = if load.confirmed_demand > 0.0 {
                load.confirmed_demand
            } else {
                load.peak_load() + added_load
            };
            let total_weight: u32 = definition.nodes.iter().map(|node| node.weight).sum();
            Some(
                demand * f64::from(total_weight)
                    / (definition.total_capacity()? as f64 * f64::from(new_weight)),
            )
        });
        ClusterEstimate { cluster, share: clients / total, utilization }
    };
    let mut takeovers: Vec<ClusterEstimate> =
        incoming.into_iter().filter(|(_, incoming)| incoming.0 > 0.0).map(to_estimate).collect();
    takeovers.sort_by(|a, b| b.share.total_cmp(&a.share));

    let mut degraded = Vec::new();
    for id in plan.inventory.ids() {
        let cluster = plan.inventory.cluster(id);
        let old_weight = weight_in_rotation(cluster, &before.pools[id]);
        let new_weight = weight_in_rotation(cluster, &after.pools[id]);
        let staying = totals[&(Some(id), Some(id))].demand;
        if staying <= 0.0 || new_weight == 0 || new_weight >= old_weight {
            continue;
        }

        let growth =
            staying / cluster_clients[usize::from(id.0)] * f64::from(old_weight) / f64::from(new_weight);
        let utilization = load(id).map(|load| load.peak_load() / load.capacity * growth);
        degraded.push(ClusterEstimate { cluster: id, share: 0.0, utilization });
    }
    FailoverEstimate { degraded, takeovers, moves: collect_moves(&totals, before, after) }
}

/// Returns what the slots of `list` get before and after a change, each pair with its number of slots.
fn pair_assignments(
    old: &SlotAssigner<'_>,
    new: &SlotAssigner<'_>,
    list: (&RankedList, u32),
) -> Vec<(ClientAssignment, ClientAssignment, u32)> {
    let mut pairs = Vec::new();
    old.for_each_slot_range(list, u64::MAX, |slots, from, _| {
        new.for_each_slot_range(list, slots, |slots, to, _| pairs.push((from, to, slots.count_ones())));
    });
    pairs
}

/// Clients that keep their cluster count as moving between its nodes, in proportion to the node weight that
/// it loses or gains.
fn collect_moves(totals: &TotalsByClusters, before: &Snapshot, after: &Snapshot) -> Vec<EstimatedMove> {
    let mut demand_by_source: BTreeMap<Option<ClusterId>, f64> = BTreeMap::new();
    for ((from, _), entry) in totals {
        *demand_by_source.entry(*from).or_default() += entry.demand;
    }
    let all_demand: f64 = demand_by_source.values().sum();
    let reassigned_fraction = |id: ClusterId| {
        let cluster = before.plan.inventory.cluster(id);
        let [old, new] = [before, after].map(|snapshot| weight_in_rotation(cluster, &snapshot.pools[id]));
        if old.min(new) == 0 { 0.0 } else { f64::from(old.abs_diff(new)) / f64::from(old.max(new)) }
    };
    let moves = totals.iter().filter_map(|(&(from, to), entry)| {
        let demand = entry.demand * if from == to { reassigned_fraction(from?) } else { 1.0 };
        (demand > 0.0).then(|| EstimatedMove {
            from,
            to,
            share: demand / all_demand,
            source_fraction: demand / demand_by_source[&from],
            added_ms: (entry.costed_demand > 0.0).then(|| entry.weighted_cost / entry.costed_demand),
        })
    });
    moves.collect()
}

/// Sums the configured weights of the nodes in rotation.
fn weight_in_rotation(cluster: &Cluster, pools: &ClusterPools) -> u32 {
    let nodes = cluster.nodes.iter().enumerate();
    let is_in_rotation =
        |index: usize| pools.pools.iter().any(|pool| pool.slots.get(index).is_some_and(|slots| *slots > 0));
    nodes.filter(|(index, _)| is_in_rotation(*index)).map(|(_, node)| node.weight).sum()
}
