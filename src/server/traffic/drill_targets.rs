//! Resolves the nodes whose failure a drill simulates.

use crate::overrides::resolve_target;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::topology::cluster::{ClusterId, Inventory, Node};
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

/// The nodes that a drill fails. An address can be in several clusters.
pub(crate) struct DrilledAddresses<'p>(pub(crate) BTreeMap<IpAddr, Vec<(ClusterId, &'p Node)>>);

impl<'p> DrilledAddresses<'p> {
    pub(crate) fn find(inventory: &'p Inventory, kill: &[NodeSelector]) -> DrilledAddresses<'p> {
        let mut matched: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in inventory.ids() {
            let cluster = inventory.cluster(id);
            let is_drilled = |node: &&Node| kill.iter().any(|selector| selector.matches_node(cluster, node));
            for node in cluster.nodes.iter().filter(is_drilled) {
                for address in &node.addresses {
                    matched.entry(address.ip).or_default().push((id, node));
                }
            }
        }
        DrilledAddresses(matched)
    }

    pub(crate) fn clusters(&self) -> BTreeSet<ClusterId> {
        self.0.values().flatten().map(|(id, _)| *id).collect()
    }

    /// Returns the keys of the clusters in which `address` fails.
    pub(crate) fn cluster_keys(&self, inventory: &Inventory, address: IpAddr) -> Vec<Arc<str>> {
        self.0[&address].iter().map(|(id, _)| Arc::clone(&inventory.cluster(*id).key)).collect()
    }

    /// Returns `cluster/node` for the machine that has `address`, with the site's name if several roles fail.
    pub(crate) fn format_machine(&self, inventory: &Inventory, address: IpAddr) -> String {
        let nodes = &self.0[&address];
        let (id, node) = nodes[0];
        let cluster = inventory.cluster(id);
        let name = if nodes.len() > 1 { cluster.site_key() } else { &cluster.key };
        format!("{name}/{}", node.key)
    }
}
