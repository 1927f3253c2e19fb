//! Decides which nodes a cluster has, given the successive lists of its inventory.
//!
//! ```text
//!           left the list                            the drain time passed, or its checks failed
//! listed ---------------------------> draining ---------------------------------------------------> removed
//!    |      the list is empty, or                    its checks failed
//!    +------------------------------> retained ---------------------------------------------------> removed
//!           lost over half its nodes
//! ```
//!
//! A retained node stays in rotation, as in Envoy, so a broken inventory cannot empty a cluster. A node that
//! returns to the list is listed again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::topology::cluster::{
    Cluster, FAMILY_ADDRESSES_MAX, IpFamily, Node, NodeAddress, NodeOrigin, OverrideKind, StaticOverride,
    WEIGHT_MAX,
};
use crate::topology::node_list::{ListedNode, NodeList, key_for_address};

/// The reason that is shown for the drain of a node that left its inventory's list.
const DRAIN_REASON: &str = "removed from the inventory";

/// The nodes that inventories gave each cluster, by cluster key. This is what a server stores.
pub type Memberships = BTreeMap<String, ClusterMembership>;

/// The nodes that one cluster has from its inventory. Each list is in the order in which its nodes joined it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterMembership {
    /// The nodes of the last valid list.
    pub listed: Vec<ListedNode>,
    /// Nodes that left the list together with most others. They stay in rotation until their checks fail.
    pub retained: Vec<ListedNode>,
    /// Nodes that left the list and get no new clients.
    pub draining: Vec<ListedNode>,
}

impl ClusterMembership {
    /// Returns the number of nodes that the cluster's external inventory (service discovery source) no longer
    /// lists, but that have not been removed from the cluster yet.
    pub(crate) fn departing_count(&self) -> usize {
        self.retained.len() + self.draining.len()
    }

    /// Updates the cluster's nodes to a new `list` from its external inventory (service discovery source).
    /// Nodes that are no longer listed are drained, unless they are more than half of the previous list: then
    /// the inventory may be faulty, so they stay in rotation.
    ///
    /// Nodes are compared by address, so a node that is only renamed does not count as absent.
    pub(crate) fn apply_list(&mut self, list: &NodeList) {
        let addresses: BTreeSet<&IpAddr> =
            list.nodes().iter().flat_map(|node| node.addresses.keys()).collect();
        let is_present = |node: &ListedNode| node.addresses.keys().any(|ip| addresses.contains(ip));
        // If retained nodes return, the inventory has recovered, and this list is compared with the one from
        // before its failure.
        if self.retained.iter().any(is_present) {
            self.listed.splice(..0, std::mem::take(&mut self.retained));
        }
        self.draining.retain(|node| !is_present(node));
        let (present, absent): (Vec<ListedNode>, Vec<ListedNode>) =
            std::mem::take(&mut self.listed).into_iter().partition(is_present);
        if absent.len() > present.len() {
            self.retained.extend(absent);
        } else {
            self.draining.extend(absent);
        }
        // Existing nodes come first, so that new ones cannot displace them from a full cluster.
        let seniority = |node: &ListedNode| {
            present.iter().position(|old| old.shares_address_with(node)).unwrap_or(usize::MAX)
        };
        self.listed = list.nodes().to_vec();
        self.listed.sort_by_cached_key(seniority);
        // A replacement machine may have taken over the name of an absent node.
        for node in self.retained.iter_mut().chain(&mut self.draining) {
            if let Some(ip) = node.addresses.keys().next()
                && self.listed.iter().any(|listed| listed.key == node.key)
            {
                node.key = key_for_address(*ip);
            }
        }
    }

    /// Returns all nodes of `cluster`: its configured ones, followed by those from its external inventory
    /// (service discovery source) in the order of their addresses.
    ///
    /// Skips discovered addresses that the cluster's current settings do not allow, because the settings may
    /// have changed since they were listed. If the cluster has reached its limit of addresses, nodes in
    /// rotation take precedence over new and draining ones.
    pub(crate) fn build_nodes(&self, cluster: &Cluster) -> Vec<Node> {
        let mut nodes: Vec<Node> = cluster.configured_nodes().cloned().collect();
        let Some(discovery) = &cluster.discovery else { return nodes };
        let configured_count = nodes.len();
        let mut used: BTreeSet<IpAddr> =
            nodes.iter().flat_map(|node| &node.addresses).map(|address| address.ip).collect();
        let retained = self.retained.iter().map(|node| (node, NodeOrigin::Retained));
        let listed = self.listed.iter().map(|node| (node, NodeOrigin::Listed));
        let draining = self.draining.iter().map(|node| (node, NodeOrigin::Draining));
        for (member, origin) in retained.chain(listed).chain(draining) {
            let addresses: Vec<NodeAddress> = member
                .addresses
                .iter()
                .filter(|(ip, _)| discovery.is_address_allowed(**ip) && !used.contains(*ip))
                .map(|(ip, port)| NodeAddress {
                    probe_port: port.filter(|_| discovery.probes_listed_port),
                    ..NodeAddress::new(*ip)
                })
                .collect();
            let fits = |family: IpFamily| {
                let all = used.iter().copied().chain(addresses.iter().map(|address| address.ip));
                all.filter(|ip| IpFamily::from_address(*ip) == family).count() <= FAMILY_ADDRESSES_MAX
            };
            if addresses.is_empty()
                || !IpFamily::ALL.into_iter().all(fits)
                || nodes.iter().any(|node| node.key.eq_ignore_ascii_case(&member.key))
            {
                continue;
            }
            used.extend(addresses.iter().map(|address| address.ip));
            // A drained node can still be a last resort, so a drain must not replace the cluster's `down`.
            let is_forced_down =
                cluster.static_override.as_ref().is_some_and(|forced| forced.kind == OverrideKind::Down);
            let static_override = (origin == NodeOrigin::Draining && !is_forced_down)
                .then(|| StaticOverride { kind: OverrideKind::Drain, reason: DRAIN_REASON.into() });
            let weight = member.weight.clamp(1, WEIGHT_MAX);
            nodes.push(Node { key: member.key.as_str().into(), addresses, weight, static_override, origin });
        }
        nodes[configured_count..].sort_by_key(|node| node.addresses[0].ip);
        nodes
    }
}
