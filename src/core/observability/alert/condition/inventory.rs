//! The alert for an inventory whose list of nodes is unreachable, oversized or invalid, or has no working node.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::topology::cluster::NodeOrigin;

/// `since` is the Unix time of the first fetch that had a problem.
pub fn unusable_inventory_condition(cluster: &Arc<str>, problem: &str, since: Duration) -> AlertCondition {
    AlertCondition::new(
        AlertKey {
            kind: AlertKind::InventoryUnusable,
            labels: vec![(AlertLabel::Cluster, Arc::clone(cluster))],
        },
        sanitize_line(problem),
        since,
    )
}

/// Adds a condition for each cluster that has retained nodes for longer than its `drain` time, unless `conditions`
/// already has one for its inventory. `now` and `unix_time` must be the same moment.
pub fn add_retention_conditions(
    conditions: &mut Vec<AlertCondition>,
    snapshot: &Snapshot,
    now: Instant,
    unix_time: Duration,
) {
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
    for condition in overdue {
        if conditions.iter().all(|other| other.identity != condition.identity) {
            conditions.push(condition);
        }
    }
}
