//! Recognizes a reload that removes many nodes as routine if an operator has taken them out of rotation.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::authority::snapshot::Snapshot;
use crate::health::overrides::RuntimeOverride;
use crate::topology::cluster::{Cluster, IpFamily, Node, OverrideKind};

/// What the guard against destructive reloads stores about one configured node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BaselineNode {
    /// The number of IPv4 and IPv6 addresses.
    addresses: [usize; 2],
    /// Whether the configuration drains the node or forces it down.
    #[serde(default, rename = "withdrawn", skip_serializing_if = "std::ops::Not::not")]
    is_withdrawn: bool,
}

/// The configured nodes of one cluster, by key.
pub(super) type BaselineNodes = BTreeMap<Arc<str>, BaselineNode>;

/// The runtime state that decides which nodes are in service when a configuration is loaded.
#[derive(Clone, Debug, Default)]
pub struct RotationState {
    /// The active runtime overrides, newest last.
    overrides: Vec<Arc<RuntimeOverride>>,
    /// The keys of the clusters that have no healthy node in rotation.
    unavailable_clusters: Vec<Arc<str>>,
}

impl RotationState {
    pub fn from_snapshot(snapshot: &Snapshot) -> RotationState {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
        let unavailable = clusters
            .filter(|(_, pools)| pools.pools.iter().flat_map(|pool| &pool.slots).all(|slots| *slots == 0));
        RotationState {
            overrides: snapshot.overrides.clone(),
            unavailable_clusters: unavailable.map(|(cluster, _)| Arc::clone(&cluster.key)).collect(),
        }
    }

    /// Creates the state of a server that has not probed any node yet. `overrides` are newest last.
    pub fn from_overrides(overrides: Vec<Arc<RuntimeOverride>>) -> RotationState {
        RotationState { overrides, unavailable_clusters: Vec::new() }
    }

    /// Returns whether `cluster`, as a new configuration defines it, keeps at least half of the addresses in
    /// `family` that were in service, and at least one. `old` has its previous nodes. A node is in service
    /// unless an override drains it or forces it down.
    pub(super) fn keeps_most_in_service(
        &self,
        cluster: &Cluster,
        old: &BaselineNodes,
        family: IpFamily,
    ) -> bool {
        let [old, new] =
            [old, &summarize_nodes(cluster)].map(|nodes| self.count_in_service(cluster, nodes, family));
        new > 0 && new * 2 >= old && !self.unavailable_clusters.contains(&cluster.key)
    }

    /// Counts the addresses in `family` of those `nodes` of `cluster` that no override drains or forces down.
    fn count_in_service(&self, cluster: &Cluster, nodes: &BaselineNodes, family: IpFamily) -> usize {
        let in_service = nodes.iter().filter(|(key, stored)| {
            // Overrides select configured nodes only by name.
            let node = Node::new(key, Vec::new());
            let newest = self.overrides.iter().rfind(|runtime| runtime.matches_node(cluster, &node));
            newest.map_or(!stored.is_withdrawn, |runtime| runtime.kind == OverrideKind::Up)
        });
        in_service.map(|(_, stored)| stored.addresses[family as usize]).sum()
    }
}

pub(super) fn summarize_nodes(cluster: &Cluster) -> BaselineNodes {
    let summarize = |node: &Node| {
        let count = |family: IpFamily| {
            node.addresses.iter().filter(|address| IpFamily::from_address(address.ip) == family).count()
        };
        let configured = node.static_override.as_ref().or(cluster.static_override.as_ref());
        let is_withdrawn = configured.is_some_and(|configured| configured.kind.is_withdrawal());
        (Arc::clone(&node.key), BaselineNode { addresses: IpFamily::ALL.map(count), is_withdrawn })
    };
    cluster.configured_nodes().map(summarize).collect()
}

pub(super) fn count_addresses(nodes: &BaselineNodes, family: IpFamily) -> usize {
    nodes.values().map(|node| node.addresses[family as usize]).sum()
}
