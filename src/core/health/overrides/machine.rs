//! Binds the override of one inventory node to its machine, because autoscalers reuse names and addresses.
//!
//! The override follows the machine's addresses, whatever its name. It ends once the machine has been absent from
//! the list for the inventory's `drain` time and is no longer a node of its cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use super::{NodeSelector, OverrideChange, OverrideEntry, OverrideStore, RuntimeOverride};
use crate::topology::cluster::{Cluster, Inventory, Node, key_for_address};
use crate::topology::node_list::NodeList;

/// The maximum number of addresses that an override records, so that it fits into a fleet command.
const ADDRESSES_MAX: usize = 16;

/// A machine that has an override and is absent from its inventory's list.
#[derive(Clone, Debug)]
pub(super) struct MachineAbsence {
    cluster: Arc<str>,
    addresses: Vec<IpAddr>,
    deadline: Instant,
}

impl RuntimeOverride {
    pub fn matches_node(&self, cluster: &Cluster, node: &Node) -> bool {
        match self.addresses.is_empty() {
            true => self.current_targets().any(|target| target.matches_node(cluster, node)),
            false => self.is_bound_in(cluster) && node.has_any_address(&self.addresses),
        }
    }

    pub fn matches_cluster(&self, cluster: &Cluster) -> bool {
        match self.addresses.is_empty() {
            true => self.current_targets().any(|target| target.matches_cluster(cluster)),
            false => self.is_bound_in(cluster) && has_machine(cluster, &self.addresses),
        }
    }

    /// Returns whether `selector` is the override's target, the bare name of its node, or its machine's address.
    pub fn is_named_by(&self, selector: &NodeSelector) -> bool {
        match (selector, &self.target) {
            (NodeSelector::Address(ip), _) => self.addresses.contains(ip),
            _ if *selector == self.target => true,
            // A bare name parses as a cluster.
            (NodeSelector::Nodes { cluster: name, .. }, NodeSelector::Nodes { node, .. }) => {
                selector.is_exact_name()
                    && selector.selects_entire_clusters()
                    && name.eq_ignore_ascii_case(node)
            }
            _ => false,
        }
    }

    fn is_bound_in(&self, cluster: &Cluster) -> bool {
        !self.addresses.is_empty()
            && self.current_targets().any(|target| target.single_node_in(cluster).is_some())
    }

    /// Returns the addresses to bind the override to, if it has none and names one node of an inventory.
    fn find_machine(&self, inventory: &Inventory) -> Option<Vec<IpAddr>> {
        if !self.addresses.is_empty() {
            return None;
        }
        let mut clusters = inventory.clusters.iter().filter(|cluster| cluster.discovery.is_some());
        let node = clusters.find_map(|cluster| {
            let name = self.target.single_node_in(cluster)?;
            cluster
                .nodes
                .iter()
                .find(|node| node.origin.is_discovered() && node.key.eq_ignore_ascii_case(name))
        })?;
        Some(node.addresses.iter().map(|address| address.ip).take(ADDRESSES_MAX).collect())
    }
}

impl OverrideChange {
    /// Binds a new override to its machine, unless the nameserver that it came from has done so.
    pub(crate) fn bind_to_machine(mut self, inventory: &Inventory) -> OverrideChange {
        if let OverrideChange::Set(runtime) = &mut self
            && let Some(addresses) = runtime.find_machine(inventory)
        {
            runtime.addresses = addresses;
        }
        self
    }
}

impl OverrideStore {
    /// Binds an operator's new override to its machine, if it names one node of an inventory.
    ///
    /// An override replaces the one with the same target. If the machine that had the name before is still a
    /// node and has an override, the new target is therefore derived from the address.
    pub fn bind_new_override(&self, mut runtime: RuntimeOverride, inventory: &Inventory) -> RuntimeOverride {
        runtime.coverage.addresses = runtime.find_own_addresses(inventory);
        let Some(addresses) = runtime.find_machine(inventory) else { return runtime };

        let is_for_predecessor = |other: &RuntimeOverride| {
            other.target == runtime.target
                && !other.addresses.iter().any(|ip| addresses.contains(ip))
                && inventory
                    .clusters
                    .iter()
                    .any(|cluster| other.is_bound_in(cluster) && other.matches_cluster(cluster))
        };
        if self.current.iter().any(|entry| is_for_predecessor(&entry.runtime))
            && let NodeSelector::Nodes { node, .. } = &mut runtime.target
        {
            *node = key_for_address(addresses[0]).into();
        }
        RuntimeOverride { addresses, ..runtime }
    }

    /// Returns the target of the override whose machine or cluster `selector` identifies by its address or its current
    /// name.
    pub fn find_bound_target(&self, selector: &NodeSelector, inventory: &Inventory) -> Option<&NodeSelector> {
        let is_selected = |runtime: &&Arc<RuntimeOverride>| match selector {
            NodeSelector::Address(ip) => runtime.addresses.contains(ip),
            _ if runtime.was_renamed_to(selector) => true,
            _ => inventory.clusters.iter().any(|cluster| {
                let mut nodes = cluster.nodes.iter().filter(|node| runtime.matches_node(cluster, node));
                runtime.is_bound_in(cluster)
                    && selector.single_node_in(cluster).is_some()
                    && nodes.any(|node| selector.matches_node(cluster, node))
            }),
        };
        self.current.iter().map(|entry| &entry.runtime).find(is_selected).map(|runtime| &runtime.target)
    }

    /// Binds the overrides that name an inventory node but have no addresses. Returns their number.
    pub(crate) fn bind_to_machines(&mut self, inventory: &Inventory) -> usize {
        let mut count = 0;
        for entry in &mut self.current {
            if let Some(addresses) = entry.runtime.find_machine(inventory) {
                Arc::make_mut(&mut entry.runtime).addresses = addresses;
                count += 1;
            }
        }
        count
    }

    /// Records which machines with an override are absent from `list`, which `cluster` does not reflect yet.
    /// Only a valid list starts an absence, so a nameserver that cannot reach the inventory ends no override.
    pub(crate) fn follow_list(&mut self, cluster: &Cluster, list: &NodeList, now: Instant) {
        let Some(discovery) = &cluster.discovery else { return };
        let previous: Vec<_> =
            self.absences.extract_if(.., |absence| absence.cluster == cluster.key).collect();
        for runtime in
            self.current.iter().map(|entry| &entry.runtime).filter(|runtime| runtime.is_bound_in(cluster))
        {
            let addresses = &runtime.addresses;
            if list.nodes().iter().any(|node| addresses.iter().any(|ip| node.addresses.contains_key(ip))) {
                continue;
            }
            // The override's author may have fetched a newer list than this one.
            let lag = if has_machine(cluster, addresses) { 0 } else { 2 };
            let known = previous.iter().find(|absence| absence.addresses == *addresses);
            let deadline =
                known.map_or(now + discovery.drain_time + discovery.interval * lag, |known| known.deadline);
            self.absences.push(MachineAbsence {
                cluster: Arc::clone(&cluster.key),
                addresses: addresses.clone(),
                deadline,
            });
        }
    }

    /// Removes and returns the overrides whose machines are gone.
    pub(crate) fn end_with_machines(
        &mut self,
        inventory: &Inventory,
        now: Instant,
    ) -> Vec<Arc<RuntimeOverride>> {
        let mut ended = Vec::new();
        self.absences.retain(|MachineAbsence { cluster, addresses, deadline }| {
            if now < *deadline {
                return true;
            }
            let Some(cluster) = inventory.find_id(cluster).map(|id| inventory.cluster(id)) else {
                return false;
            };
            if has_machine(cluster, addresses) {
                return true;
            }
            let is_bound = |entry: &mut OverrideEntry| {
                entry.runtime.addresses == *addresses && entry.runtime.is_bound_in(cluster)
            };
            ended.extend(self.current.extract_if(.., is_bound).map(|entry| entry.runtime));
            false
        });
        ended
    }
}

fn has_machine(cluster: &Cluster, addresses: &[IpAddr]) -> bool {
    cluster.nodes.iter().any(|node| node.has_any_address(addresses))
}
