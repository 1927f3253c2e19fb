//! Resolves the nodes whose failure a drill simulates.

use crate::overrides::resolve_target;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use steerdns_core::authority::plan::Plan;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::Inventory;
use steerdns_io::admin::error::AdminError;

/// Maximum number of targets in one request.
const MAX_KILL_TARGETS: usize = 100;

/// Parses `kill`, and resolves it against `inventory`, for example `sin-1` to `sin/sin-1`.
pub(crate) fn resolve_selectors(
    kill: &[String],
    inventory: &Inventory,
) -> Result<Vec<NodeSelector>, AdminError> {
    match kill.len() {
        0 => Err(AdminError::invalid("a target is required (for example, `--kill sin/sin-1`)")),
        1..=MAX_KILL_TARGETS => kill.iter().map(|target| resolve_target(target, inventory)).collect(),
        _ => Err(AdminError::invalid(format!(
            "too many targets (maximum {MAX_KILL_TARGETS}); use a pattern to match several nodes"
        ))),
    }
}

/// Maps each address of the nodes that `kill` selects to its cluster key and node key.
pub(crate) fn matching_addresses(
    plan: &Plan,
    kill: &[NodeSelector],
) -> BTreeMap<IpAddr, (Arc<str>, Arc<str>)> {
    let mut matched = BTreeMap::new();
    for cluster in &plan.inventory.clusters {
        for node in cluster
            .nodes
            .iter()
            .filter(|node| kill.iter().any(|selector| selector.matches_node(cluster, node)))
        {
            let keys = (Arc::clone(&cluster.key), Arc::clone(&node.key));
            matched.extend(node.addresses.iter().map(|address| (address.ip, keys.clone())));
        }
    }
    matched
}
