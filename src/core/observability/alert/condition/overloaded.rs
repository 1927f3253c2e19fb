//! Reports clusters and nodes whose reported load is too high, and clusters whose load is missing.

use std::sync::Arc;
use std::time::Duration;

use super::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::observability::full_nodes::is_target_full;
use crate::steering::balance::output::BalanceRole;
use crate::steering::rerank::{MissingLoad, RankAdjustments};
use crate::topology::cluster::ClusterId;

/// `all_clusters` is indexed by cluster ID.
pub(super) fn overload_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let RankAdjustments { overloads, cluster_balances, shortage, .. } = &*snapshot.rank_adjustments;
    let condition = |(index, affected): (usize, &AffectedCluster)| {
        let key = &affected.cluster;
        let utilization = overloads.get(key)?;
        // `CapacityShort` already reports that no other cluster has spare capacity.
        let is_inhibited = *shortage > 0.0
            && cluster_balances.get(index).is_some_and(|cluster| cluster.role == BalanceRole::Overloaded);
        let state = if *utilization > 1.0 { "overloaded" } else { "full" };
        Some(AlertCondition {
            place: Some(affected.clone()),
            is_inhibited,
            ..AlertCondition::new(
                AlertKey::with_label(AlertKind::ClusterOverloaded, AlertLabel::Cluster, Arc::clone(key)),
                sanitize_line(&format!(
                    "cluster {key} is {state}: its nodes report a load of {:.0}% of capacity",
                    100.0 * utilization
                )),
                unix_time,
            )
        })
    };
    all_clusters.iter().enumerate().filter_map(condition).collect()
}

/// `all_clusters` is indexed by cluster ID.
pub(super) fn full_node_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut conditions = Vec::new();
    for ((cluster, node), utilization) in &snapshot.rank_adjustments.full_nodes {
        let Some(id) = snapshot.plan.inventory.find_id(cluster) else { continue };
        let labels = vec![(AlertLabel::Cluster, Arc::clone(cluster)), (AlertLabel::Node, Arc::clone(node))];
        let identity = AlertKey { kind: AlertKind::ClusterOverloaded, labels };
        let summary = format!(
            "node {node} in cluster {cluster} stays full at a load of {:.0}% while other nodes have spare capacity, \
             so {}",
            100.0 * utilization,
            suggest_full_node_fix(snapshot, id, node)
        );
        conditions.push(AlertCondition {
            is_inhibited: snapshot.rank_adjustments.overloads.contains_key(cluster),
            place: Some(all_clusters[usize::from(id.0)].clone()),
            ..AlertCondition::new(identity, sanitize_line(&summary), unix_time)
        });
    }
    conditions
}

/// Omitting the node from answers has not helped, or is not possible.
fn suggest_full_node_fix(snapshot: &Snapshot, cluster: ClusterId, node: &str) -> &'static str {
    let plan = &snapshot.plan;
    let groups = plan.groups.iter().filter(|group| group.candidates.contains(&cluster));
    if groups.flat_map(|group| &group.services).any(|id| plan.service(*id).sticky) {
        return "check whether `sticky` sends it all clients of a large resolver";
    }

    // The only node with an address family stays in the answers for that.
    let targets = snapshot.pools[cluster].targets.iter().map(|state| &state.target);
    let mut targets = targets.filter(|target| *target.spec.key.node == *node).peekable();
    if targets.peek().is_some() && targets.all(|target| is_target_full(snapshot, target)) {
        "look for long sessions or other work on it, because it already gets no new clients"
    } else {
        "check its capacity or add nodes, because it still gets new clients"
    }
}

/// `all_clusters` is indexed by cluster ID.
pub(super) fn missing_load_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let mut conditions = Vec::new();
    for (cluster, MissingLoad { check, has_other_source }) in &snapshot.rank_adjustments.missing_loads {
        let Some(id) = snapshot.plan.inventory.find_id(cluster) else { continue };
        let identity = AlertKey::with_label(AlertKind::CheckBlind, AlertLabel::Cluster, Arc::clone(cluster));
        let cause = check
            .as_ref()
            .map(|check| describe_unreadable_load(&snapshot.pools[id], check))
            .unwrap_or_default();
        let state = match (has_other_source, check) {
            (false, _) => "has no valid load reports, so an overload would",
            (true, Some(_)) => "lacks one of its sources of load, so an overload may",
            (true, None) => "no longer pushes load reports, so an overload may",
        };
        let summary = format!("cluster {cluster} {state} go undetected{cause}");
        conditions.push(AlertCondition {
            is_check_load: check.is_some(),
            place: Some(all_clusters[usize::from(id.0)].clone()),
            ..AlertCondition::new(identity, sanitize_line(&summary), unix_time)
        });
    }
    conditions
}

/// Returns the name of `check` and its first error, in parentheses.
fn describe_unreadable_load(pools: &ClusterPools, check: &str) -> String {
    let mut states = pools.targets.iter().filter(|state| *state.target.spec.key.check == *check);
    let error = states.find_map(|state| {
        let error = match state.health.cause() {
            Some(cause) => cause.to_string(),
            None => state.health.self_report.warning.as_deref()?.to_owned(),
        };
        Some(format!(" on {}: {error}", state.target.spec.key.node))
    });
    format!(" (health check \"{check}\"{})", error.unwrap_or_default())
}
