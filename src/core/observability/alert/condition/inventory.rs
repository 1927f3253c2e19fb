//! The alert for an inventory whose list of nodes is unreachable, oversized or invalid, or has no working node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::node_health::{PoolEvaluation, PoolMember};
use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::inventories::BOOT_TIME_MAX;
use crate::base::text::format_count;
use crate::topology::cluster::NodeOrigin;

/// `since` is the Unix time of the first fetch that had a problem.
pub fn unusable_inventory_condition(cluster: &Arc<str>, problem: &str, since: Duration) -> AlertCondition {
    AlertCondition::new(
        AlertKey::with_label(AlertKind::InventoryUnusable, AlertLabel::Cluster, Arc::clone(cluster)),
        sanitize_line(problem),
        since,
    )
}

/// Adds a condition for each cluster whose listed nodes do not work, unless `conditions` already has one for its
/// inventory. `now` and `unix_time` must be the same moment.
pub fn add_node_list_conditions(
    conditions: &mut Vec<AlertCondition>,
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) {
    let unstarted = unstarted_pool_conditions(snapshot, now, unix_time);
    for condition in unstarted.into_iter().chain(retention_conditions(snapshot, now, unix_time)) {
        if conditions.iter().all(|other| other.identity != condition.identity) {
            conditions.push(condition);
        }
    }
}

/// A pool that has lost its clients is reported at once, and one that starts from zero after [`BOOT_TIME_MAX`].
fn unstarted_pool_conditions(snapshot: &Snapshot, now: Instant, unix_time: Duration) -> Vec<AlertCondition> {
    let unstarted_pools = &snapshot.inventories.unstarted_pools;
    if unstarted_pools.is_empty() {
        return Vec::new();
    }

    let mut conditions = Vec::new();
    for pool in PoolEvaluation::evaluate_all(snapshot).into_iter().filter(|pool| pool.is_used) {
        let key = (Arc::clone(&pool.cluster.key), Arc::clone(pool.check_key()), pool.family);
        let Some(unstarted) = unstarted_pools.get(&key) else { continue };

        let age = now.saturating_duration_since(unstarted.since);
        if (unstarted.was_up || age >= BOOT_TIME_MAX)
            && let Some(problem) = describe_unstarted_nodes(&pool)
        {
            conditions.push(unusable_inventory_condition(
                &pool.cluster.key,
                &problem,
                unix_time.saturating_sub(age),
            ));
        }
    }
    conditions
}

/// Returns `None` if an override or a failed node explains the outage, or if no starting node has failed a probe.
/// Those have other alerts.
fn describe_unstarted_nodes(pool: &PoolEvaluation<'_>) -> Option<String> {
    if pool.unavailable_nodes().iter().any(|(_, node)| !node.origin.is_expected_to_stop()) {
        return None;
    }

    let is_awaited = |member: &PoolMember<'_>| {
        pool.is_starting(member) && !member.is_withdrawn() && !member.node.origin.is_delisted()
    };
    let starting: Vec<PoolMember<'_>> = pool.all_members().filter(is_awaited).collect();
    let cause = starting
        .iter()
        .find_map(|member| pool.failing_layers(member).find_map(|state| state.health.cause()))?;
    Some(format!(
        "cluster {} is out of rotation for {}, because {} in its inventory never passed health check \"{}\": {cause}",
        pool.cluster.key,
        pool.family.name(),
        format_count(starting.chunk_by(|a, b| a.node_index == b.node_index).count(), "node"),
        pool.check_key()
    ))
}

/// Covers the clusters that have retained nodes for longer than their `drain` time.
fn retention_conditions(snapshot: &Snapshot, now: Instant, unix_time: Duration) -> Vec<AlertCondition> {
    let inventory = &snapshot.plan.inventory;
    let overdue = snapshot.inventories.retained_since.iter().filter_map(|(key, since)| {
        let cluster = inventory.cluster(inventory.find_id(key)?);
        let overdue_for = now.checked_duration_since(*since + cluster.discovery.as_ref()?.drain_time)?;
        let count = cluster.nodes.iter().filter(|node| node.origin == NodeOrigin::Retained).count();
        let nodes = if count == 1 {
            "1 node that it no longer lists is".into()
        } else {
            format!("{count} nodes that it no longer lists are")
        };
        let problem = format!(
            "the inventory of cluster {key} lists too few working nodes, so {nodes} still retained after the \
             `drain` time"
        );
        Some(unusable_inventory_condition(key, &problem, unix_time.saturating_sub(overdue_for)))
    });
    overdue.collect()
}
