//! Groups the names of dynamic zones by the state of their clusters, so that each group can be evaluated like one service.
//!
//! The work grows with the number of footprints, and with the number of distinct node sets that contain an impaired node. It does not
//! depend on the number of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Snapshot;
use super::view::{ClusterState, ServiceView};
use crate::dns::wire::name::Name;
use crate::places::cluster::{ClusterId, IpFamily};
use crate::serving::dynamic::index::NameIndex;
use crate::serving::dynamic::nodes::{Endpoint, Footprint, NodeSet};
use crate::serving::plan::Route;
use crate::serving::plan::dynamic::{Dynamic, DynamicService};

/// How many names of a group are listed; the others are counted.
pub const LISTED_MAX: usize = 3;

/// Dynamic names whose clients are at the same clusters in one address family.
#[derive(Clone, Debug)]
pub struct NameGroup {
    /// The route of the names.
    pub route: Route,
    /// The nodes of one of the names, which stands for all.
    pub nodes: Arc<NodeSet>,
    /// Up to [`LISTED_MAX`] of the names, sorted; at least one.
    pub names: Vec<Name>,
    /// The number of all names.
    pub count: usize,
    /// Whether any node of the names is impaired: see
    /// [`PoolHealth::impaired_members`](crate::steering::pool::PoolHealth::impaired_members).
    pub is_impaired: bool,
}

impl NameGroup {
    /// The names as a service of a Snapshot.
    pub fn view<'s>(&'s self, snapshot: &'s Snapshot) -> ServiceView<'s> {
        ServiceView { snapshot, route: &self.route, nodes: Some(&self.nodes) }
    }
}

/// The first name of some groups, and the number of the other names; `None` without groups.
pub fn first_and_others<'g>(groups: impl IntoIterator<Item = &'g NameGroup>) -> Option<(&'g Name, usize)> {
    let each = groups.into_iter().filter_map(|group| Some((group.names.first()?, group.count)));
    let (first, count) = each.reduce(|(first, count), (name, more)| (first.min(name), count + more))?;
    Some((first, count - 1))
}

/// All steered names of dynamic zones. The names of a group are alike in each of the Snapshots, which must have the same Plan and records.
pub fn name_groups(snapshots: &[&Snapshot]) -> Vec<NameGroup> {
    let mut groups = Vec::new();
    for zone in zones(snapshots) {
        let impaired = zone.sets_with(None, |service, id, endpoint| zone.is_impaired(service, id, endpoint));
        let mut counts: BTreeMap<Footprint, usize> = BTreeMap::new();
        for ((footprint, _), alike) in zone.by_state(&impaired) {
            *counts.entry(footprint).or_default() += alike.count;
            groups.extend(zone.groups(&alike, true));
        }
        for (footprint, sets, count) in zone.index.footprints() {
            let mut healthy = sets.filter(|nodes| !impaired.contains(nodes)).take(LISTED_MAX).peekable();
            let Some(mut alike) = healthy.peek().map(|nodes| Alike::new(nodes)) else { continue };
            healthy.for_each(|nodes| alike.add(nodes, zone.index));
            alike.count = count - counts.get(footprint).copied().unwrap_or(0);
            groups.extend(zone.groups(&alike, false));
        }
    }
    groups
}

/// The dynamic names that use a node of a cluster, in the node's family.
pub fn name_groups_at(snapshot: &Snapshot, cluster: ClusterId, node: &Endpoint) -> Vec<NameGroup> {
    let mut groups = Vec::new();
    for zone in zones(&[snapshot]) {
        let sets = zone.sets_with(Some(cluster), |_, _, endpoint| endpoint == node);
        groups.extend(zone.by_state(&sets).values().flat_map(|alike| zone.groups(alike, true)));
    }
    groups.retain(|group| group.route.family == node.family());
    groups
}

/// A dynamic zone in some Snapshots.
struct ZoneNames<'s> {
    /// At least one.
    snapshots: &'s [&'s Snapshot],
    dynamic: &'s Dynamic,
    index: &'s NameIndex,
}

fn zones<'s>(snapshots: &'s [&'s Snapshot]) -> impl Iterator<Item = ZoneNames<'s>> {
    snapshots.first().into_iter().flat_map(move |first| {
        (0..first.plan.served.len() as u32).filter_map(move |zone| {
            Some(ZoneNames {
                snapshots,
                dynamic: first.plan.dynamic(zone)?,
                index: first.written(zone)?.index(),
            })
        })
    })
}

/// Names that are alike in both families.
struct Alike<'s> {
    nodes: &'s Arc<NodeSet>,
    names: BTreeSet<&'s Name>,
    count: usize,
}

impl<'s> Alike<'s> {
    fn new(nodes: &'s Arc<NodeSet>) -> Alike<'s> {
        Alike { nodes, names: BTreeSet::new(), count: 0 }
    }

    /// Adds the names with these nodes.
    fn add(&mut self, nodes: &NodeSet, index: &'s NameIndex) {
        let (names, count) = index.names(nodes);
        self.names.extend(names.take(LISTED_MAX));
        while self.names.len() > LISTED_MAX {
            self.names.pop_last();
        }
        self.count += count;
    }
}

impl<'s> ZoneNames<'s> {
    /// The sets that contain an endpoint which `is_meant` accepts, in one cluster or in any.
    fn sets_with(
        &self,
        cluster: Option<ClusterId>,
        is_meant: impl Fn(&DynamicService, ClusterId, &Endpoint) -> bool,
    ) -> BTreeSet<&'s Arc<NodeSet>> {
        let mut found = BTreeSet::new();
        for (number, service) in self.dynamic.services.iter().enumerate() {
            for (key, id) in service.clusters.iter().filter(|(_, id)| cluster.is_none_or(|only| only == *id))
            {
                let meant = self.index.endpoints(number, key).filter(|(own, _)| is_meant(service, *id, own));
                found.extend(meant.flat_map(|(_, sets)| sets));
            }
        }
        found
    }

    /// Whether an endpoint is impaired for any client, or did not become a node since its pool is full.
    fn is_impaired(&self, service: &DynamicService, id: ClusterId, endpoint: &Endpoint) -> bool {
        let member = endpoint.member_in(self.snapshots[0].plan.inventory.cluster(id));
        let (Some(member), Some(route)) = (member, self.route(service, endpoint.family())) else {
            return true;
        };
        self.snapshots.iter().flat_map(|snapshot| snapshot.pools_of_all_regions()).any(|pools| {
            let health = pools[usize::from(id.0)].pools[usize::from(route.kind)].health.as_ref();
            health.is_none_or(|health| health.impaired_members() >> member & 1 == 1)
        })
    }

    /// Merges sets that have the same footprint, and the same state in each of its pools.
    fn by_state(
        &self,
        sets: &BTreeSet<&'s Arc<NodeSet>>,
    ) -> BTreeMap<(Footprint, Vec<ClusterState>), Alike<'s>> {
        let mut merged = BTreeMap::new();
        for &nodes in sets {
            let (footprint, mut states) = (nodes.footprint(), Vec::new());
            let service = &self.dynamic.services[nodes.service];
            for (key, family) in &footprint.pools {
                let (Some(id), Some(route)) = (service.cluster(key), self.route(service, *family)) else {
                    continue;
                };
                for snapshot in self.snapshots {
                    let view = ServiceView { snapshot, route, nodes: Some(nodes) };
                    states.extend(snapshot.pools_of_all_regions().map(|pools| view.state(pools, id)));
                }
            }
            merged.entry((footprint, states)).or_insert_with(|| Alike::new(nodes)).add(nodes, self.index);
        }
        merged
    }

    /// A group for each family of the names.
    fn groups(&self, alike: &Alike<'_>, is_impaired: bool) -> Vec<NameGroup> {
        let service = &self.dynamic.services[alike.nodes.service];
        let families = IpFamily::ALL.into_iter().filter(|family| alike.nodes.has(*family));
        let group = |route: &Route| NameGroup {
            route: *route,
            nodes: Arc::clone(alike.nodes),
            names: alike.names.iter().copied().cloned().collect(),
            count: alike.count,
            is_impaired,
        };
        families.filter_map(|family| self.route(service, family)).map(group).collect()
    }

    fn route(&self, service: &DynamicService, family: IpFamily) -> Option<&'s Route> {
        Some(self.snapshots[0].plan.route(service.routes[family as usize]?))
    }
}
