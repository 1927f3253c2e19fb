//! Estimates where clients go immediately after nodes leave rotation. Uses only ranked lists, because a
//! running server does not keep the location table in memory and needs a fast result.

use std::collections::BTreeMap;

use super::assignment::{ClientAssignment, SlotAssigner};
use super::client_weights::ClientShare;
use super::displaced::ClientGroup;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily};

/// Where the clients of failing nodes go.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FailoverEstimate {
    /// Other clusters that take over clients, largest share first.
    pub takeovers: Vec<ClusterEstimate>,
    /// Clusters that stay in rotation with fewer nodes.
    pub degraded: Vec<ClusterEstimate>,
}

/// A cluster that serves the clients of failing nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterEstimate {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster's share of the clients that change cluster, 0..=1.
    pub share: f64,
    /// The cluster's load before rebalancing, as a fraction of its capacity. `None` if load balancing is
    /// disabled, or if this cluster or one that loses clients to it does not report load.
    pub utilization: Option<f64>,
}

/// Estimates which clusters clients fail over to when the serving state `before` becomes `after`. `after`
/// must have the same configuration and fewer nodes in rotation.
pub fn estimate_failover(before: &Snapshot, after: &Snapshot) -> FailoverEstimate {
    let plan = &*before.plan;
    let client_groups =
        [ClientGroup::collect_static(plan), ClientGroup::collect_dynamic(&[before, after])].concat();
    let mut cluster_clients = vec![0.0; plan.inventory.clusters.len()];
    let mut moves: BTreeMap<(ClusterId, ClusterId), f64> = BTreeMap::new();
    for client_group in &client_groups {
        let policy_map = &plan.maps[usize::from(client_group.route.map)].policy_map;
        let (old, new) = (
            SlotAssigner::from_service(client_group.view(before)),
            SlotAssigner::from_service(client_group.view(after)),
        );
        for (list_index, list) in (0..).zip(&policy_map.lists) {
            let family_share = |family: IpFamily| {
                policy_map.list_weights[family as usize].get(list_index as usize).copied().unwrap_or(0.0)
            };
            let share = ClientShare { v4: family_share(IpFamily::V4), v6: family_share(IpFamily::V6) }
                .combined_share([true, true]);
            let slot_demand = share * client_group.demand / f64::from(SLOTS);
            let mut from = [ClientAssignment::ServFail; SLOTS as usize];
            old.for_each_slot((list, list_index), u64::MAX, |slot, assignment, _| {
                from[usize::from(slot)] = assignment
            });
            new.for_each_slot((list, list_index), u64::MAX, |slot, to, _| {
                let ClientAssignment::Healthy(from) = from[usize::from(slot)] else { return };
                cluster_clients[usize::from(from.0)] += slot_demand;
                if let Some(to) = to.cluster().filter(|to| *to != from) {
                    *moves.entry((from, to)).or_default() += slot_demand;
                }
            });
        }
    }
    let load = |id: ClusterId| {
        before.rank_adjustments.cluster_balances.get(usize::from(id.0)).filter(|load| load.is_load_known)
    };
    let mut incoming: BTreeMap<ClusterId, (f64, Option<f64>)> = BTreeMap::new();
    for ((from, to), clients) in &moves {
        let (total, added_load) = incoming.entry(*to).or_insert((0.0, Some(0.0)));
        *total += clients;
        let moved_load =
            load(*from).map(|load| load.assigned * clients / cluster_clients[usize::from(from.0)]);
        *added_load = added_load.zip(moved_load).map(|(added_load, moved_load)| added_load + moved_load);
    }
    let total: f64 = moves.values().sum();
    let to_estimate = |(cluster, (clients, added_load)): (ClusterId, (f64, Option<f64>))| {
        let utilization = load(cluster)
            .zip(added_load)
            .map(|(load, added_load)| (load.assigned + added_load) / load.capacity);
        ClusterEstimate { cluster, share: clients / total, utilization }
    };
    let mut takeovers: Vec<ClusterEstimate> =
        incoming.into_iter().filter(|(_, incoming)| incoming.0 > 0.0).map(to_estimate).collect();
    takeovers.sort_by(|a, b| b.share.total_cmp(&a.share));
    let degraded = plan.inventory.ids().filter_map(|id| {
        let index = usize::from(id.0);
        let (cluster, [old, new]) =
            (plan.inventory.cluster(id), [before, after].map(|snapshot| &*snapshot.pools[index]));
        let [old, new] = [old, new].map(|pools| weight_in_rotation(cluster, pools));
        let utilization =
            load(id).map(|load| load.assigned / load.capacity * f64::from(old) / f64::from(new));
        (cluster_clients[index] > 0.0 && 0 < new && new < old).then_some(ClusterEstimate {
            cluster: id,
            share: 0.0,
            utilization,
        })
    });
    FailoverEstimate { degraded: degraded.collect(), takeovers }
}

/// Returns the sum of the configured weights of a cluster's nodes that currently appear in DNS answers,
/// according to its health state `pools`.
fn weight_in_rotation(cluster: &Cluster, pools: &ClusterPools) -> u32 {
    let nodes = cluster.nodes.iter().enumerate();
    let is_in_rotation =
        |index: usize| pools.pools.iter().any(|pool| pool.slots.get(index).is_some_and(|slots| *slots > 0));
    nodes.filter(|(index, _)| is_in_rotation(*index)).map(|(_, node)| node.weight).sum()
}
