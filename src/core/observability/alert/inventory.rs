//! The alert for an inventory whose list of nodes is unreachable, oversized or invalid.

use std::sync::Arc;
use std::time::Duration;

use super::condition::{AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};

/// Returns the alert condition for a `cluster` whose external inventory did not provide a fully usable list
/// of nodes. `problem` says why, and `since` is the Unix time of the first fetch that had a problem.
pub fn unusable_inventory_condition(cluster: &Arc<str>, problem: &str, since: Duration) -> AlertCondition {
    AlertCondition {
        identity: AlertKey {
            kind: AlertKind::InventoryUnusable,
            labels: vec![(AlertLabel::Cluster, Arc::clone(cluster))],
        },
        summary: sanitize_line(problem),
        since,
        place: None,
        is_inhibited: false,
    }
}
