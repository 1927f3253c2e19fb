//! Groups the names of dynamic zones by the state of their clusters, so that each group can be evaluated like
//! one service.
//!
//! The work grows with the number of footprints, and with the number of distinct node sets that contain an
//! impaired node. It does not depend on the number of names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Snapshot;
use super::view::{ClusterState, ServiceView};
use crate::authority::dynamic::index::NameIndex;
use crate::authority::dynamic::nodes::{ClusterFootprint, NodeEndpoint, NodeSet};
use crate::authority::plan::ServiceRoute;
use crate::authority::plan::dynamic::{DynamicService, DynamicZoneConfig};
use crate::dns::wire::name::Name;
use crate::topology::cluster::{ClusterId, IpFamily};

/// Number of names that a group lists; the rest are only counted.
pub(crate) const LISTED_NAMES_MAX: usize = 3;

/// Dynamic names that send their clients to the same clusters in one address family.
#[derive(Clone, Debug)]
pub struct NameGroup {
    /// The route of the names.
    pub route: ServiceRoute,
    /// The nodes of one representative name.
    pub nodes: Arc<NodeSet>,
    /// Up to [`LISTED_NAMES_MAX`] of the names, sorted; at least one.
    pub names: Vec<Name>,
    /// The total number of names.
    pub count: usize,
    /// Whether any node of the names is impaired: see
    /// [`PoolHealth::impaired_members`](crate::steering::pool::PoolHealth::impaired_members).
    pub is_impaired: bool,
}

impl NameGroup {
    /// Returns a handle for choosing the clusters and addresses of this group of names, which were registered
    /// by DNS UPDATE and are steered alike, using the health data in `snapshot`. The group can thus be
    /// evaluated like one configured service.
    pub(crate) fn service_view<'s>(&'s self, snapshot: &'s Snapshot) -> ServiceView<'s> {
        ServiceView { snapshot, route: &self.route, nodes: Some(&self.nodes) }
    }
}

/// Returns the lowest DNS name in `groups` (sets of dynamic names that are steered alike) and the number of
/// all other names in them, or `None` if there are no groups.
pub(crate) fn first_name_and_remainder<'g>(
    groups: impl IntoIterator<Item = &'g NameGroup>,
) -> Option<(&'g Name, usize)> {
    let firsts = groups.into_iter().filter_map(|group| Some((group.names.first()?, group.count)));
    let (first, count) =
        firsts.reduce(|(first, count), (name, group_count)| (first.min(name), count + group_count))?;
    Some((first, count - 1))
}

/// Groups all steered names (those answered by client location and health) of dynamic zones, so that each
/// group can be evaluated once. The names in a group behave the same in each of `snapshots`, which must share
/// one `Plan` (compiled configuration) and the same records.
pub fn collect_name_groups(snapshots: &[&Snapshot]) -> Vec<NameGroup> {
    let mut groups = Vec::new();
    for zone in zone_groupers(snapshots) {
        let impaired =
            zone.find_node_sets(None, |service, id, endpoint| zone.is_impaired(service, id, endpoint));
        let mut counts: BTreeMap<ClusterFootprint, usize> = BTreeMap::new();
        for ((footprint, _), merged_names) in zone.merge_by_state(&impaired) {
            *counts.entry(footprint).or_default() += merged_names.count;
            groups.extend(zone.build_groups(&merged_names, true));
        }
        for (footprint, sets, count) in zone.index.footprints() {
            let mut healthy =
                sets.filter(|nodes| !impaired.contains(nodes)).take(LISTED_NAMES_MAX).peekable();
            let Some(mut merged_names) = healthy.peek().map(|nodes| EquivalentNames::new(nodes)) else {
                continue;
            };
            healthy.for_each(|nodes| merged_names.add_names(nodes, zone.index));
            merged_names.count = count - counts.get(footprint).copied().unwrap_or(0);
            groups.extend(zone.build_groups(&merged_names, false));
        }
    }
    groups
}

/// Returns the names registered by DNS UPDATE that use `node` of `cluster`, in the node's address family.
/// Names that send their clients to the same clusters form one group.
pub(crate) fn name_groups_using_node(
    snapshot: &Snapshot,
    cluster: ClusterId,
    node: &NodeEndpoint,
) -> Vec<NameGroup> {
    let mut groups = Vec::new();
    for zone in zone_groupers(&[snapshot]) {
        let sets = zone.find_node_sets(Some(cluster), |_, _, endpoint| endpoint == node);
        groups.extend(
            zone.merge_by_state(&sets)
                .values()
                .flat_map(|merged_names| zone.build_groups(merged_names, true)),
        );
    }
    groups.retain(|group| group.route.family == node.family());
    groups
}

/// The steered names of one dynamic zone, as seen in one or more Snapshots.
struct ZoneNameGrouper<'s> {
    /// Never empty.
    snapshots: &'s [&'s Snapshot],
    config: &'s DynamicZoneConfig,
    index: &'s NameIndex,
}

/// Returns, for each dynamic (DNS UPDATE) zone, a helper that groups the zone's names by the health of their
/// clusters, so that each group can be evaluated once. `snapshots` are the serving states being compared; the
/// zones come from the first.
fn zone_groupers<'s>(snapshots: &'s [&'s Snapshot]) -> impl Iterator<Item = ZoneNameGrouper<'s>> {
    snapshots.first().into_iter().flat_map(move |first| {
        (0..first.plan.served_zones.len() as u32).filter_map(move |zone| {
            Some(ZoneNameGrouper {
                snapshots,
                config: first.plan.dynamic_config(zone)?,
                index: first.dynamic_zone(zone)?.index(),
            })
        })
    })
}

/// Names that behave the same in both address families.
struct EquivalentNames<'s> {
    nodes: &'s Arc<NodeSet>,
    names: BTreeSet<&'s Name>,
    count: usize,
}

impl<'s> EquivalentNames<'s> {
    /// Creates an empty group for names registered by DNS UPDATE that send their clients to the same
    /// clusters. `nodes`, the servers behind one of the names, represents the group.
    fn new(nodes: &'s Arc<NodeSet>) -> EquivalentNames<'s> {
        EquivalentNames { nodes, names: BTreeSet::new(), count: 0 }
    }

    /// Adds to this group the names that were registered by DNS UPDATE with exactly these `nodes` (servers),
    /// according to `index`. Counts all of them, but keeps only the first `LISTED_NAMES_MAX` for display.
    fn add_names(&mut self, nodes: &NodeSet, index: &'s NameIndex) {
        let (names, count) = index.names_with_nodes(nodes);
        self.names.extend(names.take(LISTED_NAMES_MAX));
        while self.names.len() > LISTED_NAMES_MAX {
            self.names.pop_last();
        }
        self.count += count;
    }
}

impl<'s> ZoneNameGrouper<'s> {
    /// Searches the servers that were registered by DNS UPDATE for the zone's names. Returns each `NodeSet`
    /// (all servers behind one name) that has an address or load balancer that `predicate` accepts. Considers
    /// only those in `cluster`, or those in all clusters if it is `None`.
    fn find_node_sets(
        &self,
        cluster: Option<ClusterId>,
        predicate: impl Fn(&DynamicService, ClusterId, &NodeEndpoint) -> bool,
    ) -> BTreeSet<&'s Arc<NodeSet>> {
        let mut found = BTreeSet::new();
        for (index, service) in self.config.services.iter().enumerate() {
            for (key, id) in service.clusters.iter().filter(|(_, id)| cluster.is_none_or(|only| only == *id))
            {
                let matching = self
                    .index
                    .service_endpoints(index, key)
                    .filter(|(endpoint, _)| predicate(service, *id, endpoint));
                found.extend(matching.flat_map(|(_, sets)| sets));
            }
        }
        found
    }

    /// Returns whether `endpoint`, an address or load balancer that cluster `id` registered by DNS UPDATE, is
    /// not fully healthy for some client in any of the snapshots being compared. Also `true` if it is not
    /// served because the cluster has too many addresses.
    fn is_impaired(&self, service: &DynamicService, id: ClusterId, endpoint: &NodeEndpoint) -> bool {
        let member = endpoint.member_index(self.snapshots[0].plan.inventory.cluster(id));
        let (Some(member), Some(route)) = (member, self.service_route(service, endpoint.family())) else {
            return true;
        };
        self.snapshots.iter().flat_map(|snapshot| snapshot.all_regional_pools()).any(|pools| {
            let health = pools[usize::from(id.0)].pools[usize::from(route.kind)].health.as_ref();
            health.is_none_or(|health| health.impaired_members() >> member & 1 == 1)
        })
    }

    /// Groups the names registered by DNS UPDATE for these `sets` of nodes (servers), so that each group can
    /// be evaluated once. Names are grouped if they have the same service, clusters and address families, and
    /// the same health state in each of those clusters.
    fn merge_by_state(
        &self,
        sets: &BTreeSet<&'s Arc<NodeSet>>,
    ) -> BTreeMap<(ClusterFootprint, Vec<ClusterState>), EquivalentNames<'s>> {
        let mut merged = BTreeMap::new();
        for &nodes in sets {
            let (footprint, mut states) = (nodes.footprint(), Vec::new());
            let service = &self.config.services[nodes.service];
            for (key, family) in &footprint.pools {
                let (Some(id), Some(route)) =
                    (service.cluster_for_writer(key), self.service_route(service, *family))
                else {
                    continue;
                };
                for snapshot in self.snapshots {
                    let view = ServiceView { snapshot, route, nodes: Some(nodes) };
                    states.extend(snapshot.all_regional_pools().map(|pools| view.cluster_state(pools, id)));
                }
            }
            merged
                .entry((footprint, states))
                .or_insert_with(|| EquivalentNames::new(nodes))
                .add_names(nodes, self.index);
        }
        merged
    }

    /// Converts `merged_names`, names registered by DNS UPDATE that send their clients to the same clusters,
    /// into one `NameGroup` per address family in which they have nodes. `is_impaired` marks groups with a
    /// node that is not fully healthy.
    fn build_groups(&self, merged_names: &EquivalentNames<'_>, is_impaired: bool) -> Vec<NameGroup> {
        let service = &self.config.services[merged_names.nodes.service];
        let families = IpFamily::ALL.into_iter().filter(|family| merged_names.nodes.has_family(*family));
        let group = |route: &ServiceRoute| NameGroup {
            route: *route,
            nodes: Arc::clone(merged_names.nodes),
            names: merged_names.names.iter().copied().cloned().collect(),
            count: merged_names.count,
            is_impaired,
        };
        families.filter_map(|family| self.service_route(service, family)).map(group).collect()
    }

    /// Returns the route (the compiled steering settings for one address family) of a dynamic zone's
    /// `service` for `family`, if it has one. Uses the first of the snapshots being compared.
    fn service_route(&self, service: &DynamicService, family: IpFamily) -> Option<&'s ServiceRoute> {
        Some(self.snapshots[0].plan.route(service.routes[family as usize]?))
    }
}
