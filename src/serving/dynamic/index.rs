//! The steered names of a zone, indexed by their nodes.
//!
//! Thousands of names share an ingress, so health is evaluated for each distinct [`NodeSet`]. A zone may have tens of thousands of those,
//! so the index also finds the sets that contain a given node, and summarizes all sets by [`Footprint`].

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use super::nodes::{Endpoint, Footprint, NodeSet};
use crate::dns::wire::name::Name;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::plan::dynamic::Dynamic;

type NodeSets = RedBlackTreeSetSync<Arc<NodeSet>>;

/// The steered names of a zone by their nodes.
#[derive(Clone, Debug, Default)]
pub struct NameIndex {
    names: RedBlackTreeMapSync<Arc<NodeSet>, RedBlackTreeSetSync<Name>>,
    /// The sets that contain an endpoint, by service and cluster.
    by_endpoint: RedBlackTreeMapSync<(usize, Arc<str>, Endpoint), NodeSets>,
    /// The sets with a footprint, and the number of their names.
    by_footprint: RedBlackTreeMapSync<Footprint, (NodeSets, usize)>,
}

impl NameIndex {
    /// The first names with these nodes in ascending order, and the number of all.
    pub fn names(&self, nodes: &NodeSet) -> (impl Iterator<Item = &Name> + use<'_>, usize) {
        let names = self.names.get(nodes);
        (names.into_iter().flat_map(|names| names.iter()), names.map_or(0, |names| names.size()))
    }

    /// Each footprint with its sets, and the number of their names.
    pub fn footprints(
        &self,
    ) -> impl Iterator<Item = (&Footprint, impl Iterator<Item = &Arc<NodeSet>>, usize)> {
        self.by_footprint.iter().map(|(footprint, (sets, count))| (footprint, sets.iter(), *count))
    }

    /// The endpoints that a cluster wrote for the names of a service, each with the sets that contain it.
    pub fn endpoints<'i>(
        &'i self,
        service: usize,
        cluster: &'i Arc<str>,
    ) -> impl Iterator<Item = (&'i Endpoint, impl Iterator<Item = &'i Arc<NodeSet>>)> {
        let least = Endpoint { ip: Ipv4Addr::UNSPECIFIED.into(), target: None, host: None };
        let all = self.by_endpoint.range((service, Arc::clone(cluster), least)..);
        let own = all.take_while(move |((of, key, _), _)| *of == service && key == cluster);
        own.map(|((_, _, endpoint), sets)| (endpoint, sets.iter()))
    }

    /// The endpoints that are the nodes of a cluster of the inventory.
    pub fn endpoints_in<'i>(&'i self, dynamic: &'i Dynamic, id: ClusterId) -> BTreeSet<&'i Endpoint> {
        let mut all = BTreeSet::new();
        for (number, service) in dynamic.services.iter().enumerate() {
            for (key, _) in service.clusters.iter().filter(|(_, own)| *own == id) {
                all.extend(self.endpoints(number, key).map(|(endpoint, _)| endpoint));
            }
        }
        all
    }

    /// The number of members in the largest pool of a family that a cluster has written.
    pub fn largest_pool(&self, dynamic: &Dynamic, cluster: &str, family: IpFamily) -> usize {
        let ids = dynamic.inventory_clusters().into_iter().filter(|(_, key)| ***key == *cluster);
        let size = |id| self.endpoints_in(dynamic, id).iter().filter(|own| own.family() == family).count();
        ids.map(|(id, _)| size(id)).max().unwrap_or(0)
    }

    /// Moves a name from one set of nodes to another. Returns the shared copy of the new set, and whether an endpoint came or went.
    pub(super) fn replace(
        &mut self,
        name: &Name,
        before: Option<&Arc<NodeSet>>,
        after: Option<NodeSet>,
    ) -> (Option<Arc<NodeSet>>, bool) {
        if before.map(|nodes| &**nodes) == after.as_ref() {
            return (before.cloned(), false);
        }
        // Adding comes first, so that an endpoint that stays is never without a name.
        let count = self.by_endpoint.size();
        let after = after.map(|nodes| self.add(name, nodes));
        let most = self.by_endpoint.size();
        if let Some(nodes) = before {
            self.remove(name, nodes);
        }
        (after, most != count || most != self.by_endpoint.size())
    }

    fn add(&mut self, name: &Name, nodes: NodeSet) -> Arc<NodeSet> {
        let known = self.names.get_key_value(&nodes).map(|(nodes, names)| (Arc::clone(nodes), names.clone()));
        let (nodes, names) = known.unwrap_or_else(|| (Arc::new(nodes), RedBlackTreeSetSync::new_sync()));
        let footprint = nodes.footprint();
        let (mut sets, count) = self.by_footprint.get(&footprint).cloned().unwrap_or_default();
        if names.is_empty() {
            sets.insert_mut(Arc::clone(&nodes));
            for key in keys(&nodes) {
                let sets = self.by_endpoint.get(&key).cloned().unwrap_or_default();
                self.by_endpoint.insert_mut(key, sets.insert(Arc::clone(&nodes)));
            }
        }
        self.by_footprint.insert_mut(footprint, (sets, count + 1));
        self.names.insert_mut(Arc::clone(&nodes), names.insert(name.clone()));
        nodes
    }

    fn remove(&mut self, name: &Name, nodes: &Arc<NodeSet>) {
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
        for key in keys(nodes) {
            match self.by_endpoint.get(&key).map(|sets| sets.remove(nodes)).filter(|sets| !sets.is_empty()) {
                Some(sets) => self.by_endpoint.insert_mut(key, sets),
                None => _ = self.by_endpoint.remove_mut(&key),
            }
        }
    }
}

fn keys(nodes: &NodeSet) -> impl Iterator<Item = (usize, Arc<str>, Endpoint)> {
    nodes.endpoints.iter().map(|(cluster, endpoint)| (nodes.service, Arc::clone(cluster), endpoint.clone()))
}
