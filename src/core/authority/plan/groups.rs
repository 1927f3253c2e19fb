//! Sorts the routes into [`ServiceGroup`]s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{NO_GROUP, Plan, RouteRole, RoutingMap, ServiceGroup, ServiceRoute};
use crate::steering::service::{Service, ServiceId};
use crate::topology::cluster::{ClusterId, Inventory};

/// See [`ServiceGroup::is_minor`].
pub(crate) const MINOR_DEMAND_RATIO: f64 = 0.05;

impl Plan {
    pub(crate) fn is_critical_route(&self, route: &ServiceRoute) -> bool {
        self.service(route.service).is_critical
    }

    pub(crate) fn is_critical_group(&self, group: &ServiceGroup) -> bool {
        self.service(group.services[0]).is_critical
    }

    /// Returns the clusters that only services with `critical = false` use.
    pub(crate) fn find_noncritical_clusters(&self) -> BTreeSet<ClusterId> {
        let mut critical = BTreeSet::new();
        let mut noncritical = BTreeSet::new();
        for route in self.distinct_routes().filter(|route| route.is_serving()) {
            let clusters = if self.is_critical_route(route) { &mut critical } else { &mut noncritical };
            clusters.extend(self.map(route.map).candidates.iter().copied());
            clusters.extend(route.all_down.fallback_cluster());
        }
        noncritical.difference(&critical).copied().collect()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    /// The map and kind of pool of the preceding CNAME, if any. The steering groups therefore sort first.
    cname: Option<(u16, u16)>,
    map: u16,
    kind: u16,
    is_minor: bool,
}

impl GroupKey {
    fn new(route: &ServiceRoute, routes: &[ServiceRoute], minor: &BTreeSet<ServiceId>) -> GroupKey {
        let cname = match (route.role, route.other_family) {
            (RouteRole::AfterCname, Some(id)) => Some(&routes[id.0 as usize]),
            _ => None,
        };
        GroupKey {
            cname: cname.map(|cname| (cname.map, cname.kind)),
            map: route.map,
            kind: route.kind,
            is_minor: minor.contains(&route.service),
        }
    }
}

/// Also stores the group's index in each route that is not passive. If `is_balanced`, each group records its `list_shares`.
pub(super) fn build_service_groups(
    services: &[Service],
    routes: &mut [ServiceRoute],
    maps: &[Arc<RoutingMap>],
    inventory: &Inventory,
    is_balanced: bool,
) -> Vec<ServiceGroup> {
    let minor =
        if is_balanced { find_minor_services(services, routes, maps, inventory) } else { BTreeSet::new() };
    let mut groups: BTreeMap<GroupKey, ServiceGroup> = BTreeMap::new();
    // Outages at a cluster's own name show up in the verdicts of its nodes.
    for route in routes.iter().filter(|route| route.is_serving()) {
        let group = groups
            .entry(GroupKey::new(route, routes, &minor))
            .or_insert_with(|| new_group(route, &maps[usize::from(route.map)], inventory, is_balanced));
        group.services.push(route.service);
        if route.is_steering() {
            group.demand += services[route.service.0 as usize].demand;
        }
    }

    let keys: Vec<GroupKey> = groups.keys().copied().collect();
    for index in 0..routes.len() {
        if routes[index].role != RouteRole::Passive {
            routes[index].group =
                find_index(&keys, GroupKey::new(&routes[index], routes, &minor)).unwrap_or(NO_GROUP);
        }
    }
    for (key, group) in &mut groups {
        group.services.sort_by_key(|id| !services[id.0 as usize].is_critical);
        group.is_minor = key.is_minor;
        group.cname_group =
            key.cname.and_then(|(map, kind)| find_index(&keys, GroupKey { cname: None, map, kind, ..*key }));
    }
    groups.into_values().collect()
}

fn find_minor_services(
    services: &[Service],
    routes: &[ServiceRoute],
    maps: &[Arc<RoutingMap>],
    inventory: &Inventory,
) -> BTreeSet<ServiceId> {
    let steering = routes.iter().filter(|route| route.is_steering());
    let demand = |route: &ServiceRoute| services[route.service.0 as usize].demand;

    // The largest demand of a single service: first by map, then by cluster, and then among each map's clusters.
    let mut by_map = vec![0.0_f64; maps.len()];
    for route in steering.clone() {
        let largest = &mut by_map[usize::from(route.map)];
        *largest = largest.max(demand(route));
    }
    let mut by_cluster = vec![0.0_f64; inventory.clusters.len()];
    for (map, demand) in maps.iter().zip(&by_map) {
        for id in &map.candidates {
            let largest = &mut by_cluster[usize::from(id.0)];
            *largest = largest.max(*demand);
        }
    }
    for (map, largest) in maps.iter().zip(&mut by_map) {
        *largest = map.candidates.iter().map(|id| by_cluster[usize::from(id.0)]).fold(0.0, f64::max);
    }

    let minor = steering.filter(|route| demand(route) <= MINOR_DEMAND_RATIO * by_map[usize::from(route.map)]);
    minor.map(|route| route.service).collect()
}

fn new_group(
    route: &ServiceRoute,
    map: &RoutingMap,
    inventory: &Inventory,
    is_balanced: bool,
) -> ServiceGroup {
    // A cluster that writes to a dynamic zone is in its ranked lists before it has written any address. A cluster with
    // an inventory stays a candidate while it is empty, like one that is forced down.
    let mut candidates = map.candidates.clone();
    candidates.retain(|id| inventory.cluster(*id).may_have_family(route.family));

    let list_shares = if is_balanced {
        Arc::clone(&map.policy_map.list_weights[route.family as usize])
    } else {
        Arc::default()
    };
    ServiceGroup {
        map: route.map,
        kind: route.kind,
        candidates,
        services: Vec::new(),
        demand: 0.0,
        is_minor: false,
        list_shares,
        cname_group: None,
    }
}

fn find_index(sorted_keys: &[GroupKey], key: GroupKey) -> Option<u16> {
    u16::try_from(sorted_keys.binary_search(&key).ok()?).ok()
}

impl Plan {
    /// Returns the clusters of the services whose `demand` is not negligible beside the highest one.
    pub fn find_major_clusters(&self) -> BTreeSet<ClusterId> {
        let routes = || self.routes.iter().filter(|route| route.is_steering());
        let demand = |route: &ServiceRoute| self.service(route.service).demand;
        let limit = MINOR_DEMAND_RATIO * routes().map(demand).fold(0.0, f64::max);

        let maps: BTreeSet<u16> =
            routes().filter(|route| demand(route) > limit).map(|route| route.map).collect();
        maps.into_iter().flat_map(|map| self.map(map).candidates.iter().copied()).collect()
    }
}
