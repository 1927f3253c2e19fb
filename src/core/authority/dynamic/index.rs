//! Indexes the steered names of a zone by their nodes.
//!
//! Thousands of names can share an ingress, so health is evaluated per distinct [`NodeSet`]. A zone may have
//! tens of thousands of those, so the index also finds the sets that contain a given node, and summarizes all
//! sets by [`ClusterFootprint`].

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::change_log::NodeSetChangeLog;
use super::nodes::{ClusterFootprint, NodeEndpoint, NodeSet};
use crate::authority::plan::dynamic::DynamicZoneConfig;
use crate::dns::wire::name::Name;
use crate::topology::cluster::{ClusterId, IpFamily};

type NodeSets = RedBlackTreeSetSync<Arc<NodeSet>>;

/// The steered names of a zone, indexed by their nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameIndex {
    names: RedBlackTreeMapSync<Arc<NodeSet>, RedBlackTreeSetSync<Name>>,
    /// The sets that contain an endpoint, by service and cluster.
    by_endpoint: RedBlackTreeMapSync<(usize, Arc<str>, NodeEndpoint), NodeSets>,
    /// For each footprint, its sets and their total number of names.
    by_footprint: RedBlackTreeMapSync<ClusterFootprint, (NodeSets, usize)>,
    change_log: NodeSetChangeLog,
}

impl NameIndex {
    pub(crate) fn change_log(&self) -> &NodeSetChangeLog {
        &self.change_log
    }

    /// Returns the names with exactly these `nodes`, in ascending order, and their count.
    pub(crate) fn names_with_nodes(&self, nodes: &NodeSet) -> (impl Iterator<Item = &Name> + use<'_>, usize) {
        let names = self.names.get(nodes);
        (names.into_iter().flat_map(|names| names.iter()), names.map_or(0, |names| names.size()))
    }

    /// Yields each footprint, its distinct node sets, and the number of their names.
    pub(crate) fn footprints(
        &self,
    ) -> impl Iterator<Item = (&ClusterFootprint, impl Iterator<Item = &Arc<NodeSet>>, usize)> {
        self.by_footprint.iter().map(|(footprint, (sets, count))| (footprint, sets.iter(), *count))
    }

    /// Returns each endpoint that `cluster` wrote for `service`, with the distinct sets that include it.
    pub(crate) fn service_endpoints<'i>(
        &'i self,
        service: usize,
        cluster: &'i Arc<str>,
    ) -> impl Iterator<Item = (&'i NodeEndpoint, impl Iterator<Item = &'i Arc<NodeSet>>)> {
        let lowest = NodeEndpoint { ip: Ipv4Addr::UNSPECIFIED.into(), target: None, host: None };
        let range = self.by_endpoint.range((service, Arc::clone(cluster), lowest)..);
        let matching =
            range.take_while(move |((entry_service, key, _), _)| *entry_service == service && key == cluster);
        matching.map(|((_, _, endpoint), sets)| (endpoint, sets.iter()))
    }

    /// Returns the distinct endpoints of cluster `id`, across all services of the zone.
    pub(crate) fn cluster_endpoints<'i>(
        &'i self,
        config: &'i DynamicZoneConfig,
        id: ClusterId,
    ) -> BTreeSet<&'i NodeEndpoint> {
        let mut endpoints = BTreeSet::new();
        for (index, service) in config.services.iter().enumerate() {
            for (key, _) in service.clusters.iter().filter(|(_, cluster_id)| *cluster_id == id) {
                endpoints.extend(self.service_endpoints(index, key).map(|(endpoint, _)| endpoint));
            }
        }
        endpoints
    }

    /// Returns the size of the largest pool of `cluster` in `family`, for comparison with the limit on nodes
    /// per cluster. Name patterns with their own check have separate pools.
    pub(crate) fn largest_pool_size(
        &self,
        config: &DynamicZoneConfig,
        cluster: &str,
        family: IpFamily,
    ) -> usize {
        let ids = config.inventory_clusters().into_iter().filter(|(_, key)| ***key == *cluster);
        let size = |id| {
            self.cluster_endpoints(config, id).iter().filter(|endpoint| endpoint.family() == family).count()
        };
        ids.map(|(id, _)| size(id)).max().unwrap_or(0)
    }

    /// Reindexes `name` from `before` to `after`; `None` means no nodes. Returns the shared copy of the new
    /// set, and whether any endpoint was added to or removed from the index.
    pub(super) fn replace_nodes(
        &mut self,
        name: &Name,
        before: Option<&Arc<NodeSet>>,
        after: Option<NodeSet>,
    ) -> (Option<Arc<NodeSet>>, bool) {
        if before.map(|nodes| &**nodes) == after.as_ref() {
            return (before.cloned(), false);
        }
        // Add first, so that an endpoint in both sets is never left without a name.
        let initial_count = self.by_endpoint.size();
        let after = after.map(|nodes| self.add_name(name, nodes));
        let peak_count = self.by_endpoint.size();
        if let Some(nodes) = before {
            self.remove_name(name, nodes);
        }
        self.change_log.record_change(before.into_iter().chain(&after).cloned().collect());
        (after, peak_count != initial_count || peak_count != self.by_endpoint.size())
    }

    /// Returns the copy of `nodes` that all names with the same nodes share.
    fn add_name(&mut self, name: &Name, nodes: NodeSet) -> Arc<NodeSet> {
        let existing =
            self.names.get_key_value(&nodes).map(|(nodes, names)| (Arc::clone(nodes), names.clone()));
        let (nodes, names) = existing.unwrap_or_else(|| (Arc::new(nodes), RedBlackTreeSetSync::new_sync()));
        let footprint = nodes.footprint();
        let (mut sets, count) = self.by_footprint.get(&footprint).cloned().unwrap_or_default();
        if names.is_empty() {
            sets.insert_mut(Arc::clone(&nodes));
            for key in endpoint_keys(&nodes) {
                let sets = self.by_endpoint.get(&key).cloned().unwrap_or_default();
                self.by_endpoint.insert_mut(key, sets.insert(Arc::clone(&nodes)));
            }
        }
        self.by_footprint.insert_mut(footprint, (sets, count + 1));
        self.names.insert_mut(Arc::clone(&nodes), names.insert(name.clone()));
        nodes
    }

    /// Drops the set from the index if no name is left.
    fn remove_name(&mut self, name: &Name, nodes: &Arc<NodeSet>) {
        let footprint = nodes.footprint();
        let (Some(names), Some((sets, count))) =
            (self.names.get_mut(nodes), self.by_footprint.get_mut(&footprint))
        else {
            return;
        };
        names.remove_mut(name);
        *count -= 1;
        if !names.is_empty() {
            return;
        }
        sets.remove_mut(nodes);
        if sets.is_empty() {
            self.by_footprint.remove_mut(&footprint);
        }
        self.names.remove_mut(nodes);
        for key in endpoint_keys(nodes) {
            match self.by_endpoint.get(&key).map(|sets| sets.remove(nodes)).filter(|sets| !sets.is_empty()) {
                Some(sets) => self.by_endpoint.insert_mut(key, sets),
                None => _ = self.by_endpoint.remove_mut(&key),
            }
        }
    }
}

/// Returns the `by_endpoint` key of each node.
fn endpoint_keys(nodes: &NodeSet) -> impl Iterator<Item = (usize, Arc<str>, NodeEndpoint)> {
    nodes.endpoints.iter().map(|(cluster, endpoint)| (nodes.service, Arc::clone(cluster), endpoint.clone()))
}
