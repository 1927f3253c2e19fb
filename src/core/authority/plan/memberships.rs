//! Puts the nodes that inventories list into a Plan.
//!
//! The configuration gives a cluster with an inventory placeholder nodes, so maps, ranked lists and ECS scopes
//! do not depend on any list. A running server always replaces them. Other commands replace them if they have
//! a stored list.

use std::sync::Arc;

use super::Plan;
use super::runtime_nodes::RuntimeNodes;
use crate::topology::membership::{ClusterMembership, Memberships};

impl Plan {
    /// A cluster without an entry in `memberships` keeps its placeholder nodes, so the result is for analysis
    /// and must not be served.
    pub fn with_memberships(self: &Arc<Self>, memberships: &Memberships) -> Arc<Plan> {
        self.replace_inventory_nodes(memberships, None)
    }

    /// Returns the plan as a server serves it: with the configured nodes and those in `memberships`, and no
    /// placeholders.
    pub fn with_served_memberships(self: &Arc<Self>, memberships: &Memberships) -> Arc<Plan> {
        self.replace_inventory_nodes(memberships, Some(&ClusterMembership::default()))
    }

    /// Returns whether a service of `zone` can choose a cluster that has an inventory.
    pub(crate) fn has_inventory_services(&self, zone: u32) -> bool {
        self.routes.iter().filter(|route| route.zone == zone).any(|route| {
            let candidates = self.map(route.map).candidates.iter().copied();
            let mut clusters = candidates.chain(route.all_down.fallback_cluster());
            clusters.any(|id| self.inventory.cluster(id).discovery.is_some())
        })
    }

    /// Gives each cluster with an inventory its nodes from `memberships`, or else `default`, if any. Returns
    /// the same `Arc` if nothing changes.
    fn replace_inventory_nodes(
        self: &Arc<Self>,
        memberships: &Memberships,
        default: Option<&ClusterMembership>,
    ) -> Arc<Plan> {
        let changes = self.inventory.ids().filter_map(|id| {
            let cluster = self.inventory.cluster(id);
            let networks = cluster.discovery.as_ref()?.networks.as_slice().into();
            let nodes = memberships.get(&*cluster.key).or(default)?.build_nodes(cluster);
            Some(RuntimeNodes { cluster: id, nodes, networks })
        });
        self.with_nodes(changes.collect()).map_or_else(|| Arc::clone(self), Arc::new)
    }
}
