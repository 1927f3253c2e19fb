//! Decides which route of a new plan continues each route of the old one. Moves and loads are both derived from that.
//!
//! Load follows the query, through its own name, a CNAME or a wildcard, or else goes to an added service that ranks the
//! clusters alike. Otherwise it is [dropped](find_dropped_services).

use std::collections::{BTreeMap, BTreeSet};

use crate::authority::plan::{Plan, RouteAnswer, RouteRole, RoutingMap, ServiceRoute};
use crate::dns::wire::name::Name;
use crate::topology::cluster::IpFamily;

pub(super) struct RoutePair<'p> {
    /// The name that clients query.
    pub(super) name: &'p Name,
    pub(super) old: &'p ServiceRoute,
    pub(super) new: &'p ServiceRoute,
    pub(super) continuation: Continuation,
}

/// How the clients of an old route get to a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Continuation {
    /// The query for the route's own name leads there, directly or through a CNAME or a wildcard.
    SameQuery,
    /// The query for another name, which led to the old route through a CNAME or a wildcard, leads there.
    Redirect,
    /// The name has gained AAAA records, which dual-stack clients prefer to the old A records.
    AddedIpv6,
    /// The same for a service with a CDN. The new route decides only if the cluster of the CNAME has no IPv6.
    AddedIpv6BehindCname,
    /// The query leads to no route. Its clients have no answer to compare, but their load will probably go there.
    Substitute,
}

impl Continuation {
    /// Returns whether all clients of the old route continue this way, which is so for at most one of its pairs.
    pub(super) fn is_complete(self) -> bool {
        matches!(self, Continuation::SameQuery | Continuation::Substitute)
    }
}

/// Returns the services whose load no route of `new_plan` takes over, in at least one address family.
pub fn find_dropped_services<'p>(old_plan: &'p Plan, new_plan: &'p Plan) -> BTreeSet<&'p Name> {
    let mut routes = steered_routes(old_plan);
    for pair in pair_routes(old_plan, new_plan, &[]).iter().filter(|pair| pair.continuation.is_complete()) {
        routes.remove(&(pair.name.clone(), pair.old.family as u8));
    }
    routes.into_values().filter(|route| route.is_steering()).map(|route| old_plan.route_name(route)).collect()
}

/// `aliases` are the owners of the old plan's CNAME records. They only add pairs that are not [complete](Continuation::is_complete).
pub(super) fn pair_routes<'p>(
    old_plan: &'p Plan,
    new_plan: &'p Plan,
    aliases: &[&'p Name],
) -> Vec<RoutePair<'p>> {
    let before = RouteIndex::new(old_plan);
    let after = RouteIndex::new(new_plan);
    let added = after.find_added(&before);

    let mut pairs = Vec::new();
    for &old in before.routes.values() {
        let name = old_plan.route_name(old);
        let mut successors = after.find_own(name);
        // A removed backup name moves no traffic, even if it now leads to a service.
        if successors.iter().all(Option::is_none)
            && let Some(target) = after.resolve(name)
            && (old.is_steering() || target.role == old.role)
        {
            successors = after.find_own(new_plan.route_name(target));
        }

        let [v4, v6] = successors;
        if let Some(new) = successors[old.family as usize] {
            pairs.push(RoutePair { name, old, new, continuation: Continuation::SameQuery });
        } else if let Some(new) = v4.or(v6).or_else(|| find_twin((old_plan, old), (new_plan, &added[..]))) {
            pairs.push(RoutePair { name, old, new, continuation: Continuation::Substitute });
        }
        pairs.extend(pair_added_ipv6(name, (&before, old), (&after, successors)));
    }

    let services = after.routes.values().filter(|route| route.is_steering());
    let mut names: BTreeSet<&Name> = services.map(|route| new_plan.route_name(route)).collect();
    names.extend(aliases.iter().copied());
    for name in names {
        pairs.extend(pair_redirects(name, &before, &after));
    }
    pairs
}

/// Returns nothing if `name` had a route of its own, or still follows the name to which it led.
fn pair_redirects<'p>(name: &'p Name, before: &RouteIndex<'p>, after: &RouteIndex<'p>) -> Vec<RoutePair<'p>> {
    let Some(old_name) = before.resolve_name(name) else { return Vec::new() };
    let Some(new_name) = after.resolve_name(name) else { return Vec::new() };
    if old_name == name || after.resolve_name(old_name) == Some(new_name) {
        return Vec::new();
    }

    let successors = after.find_own(new_name);
    let mut pairs = Vec::new();
    for old in before.find_own(old_name).into_iter().flatten() {
        if let Some(new) = successors[old.family as usize] {
            pairs.push(RoutePair { name, old, new, continuation: Continuation::Redirect });
        }
        pairs.extend(pair_added_ipv6(name, (before, old), (after, successors)));
    }
    pairs
}

fn pair_added_ipv6<'p>(
    name: &'p Name,
    (before, old): (&RouteIndex<'p>, &'p ServiceRoute),
    (after, successors): (&RouteIndex<'p>, RoutesByFamily<'p>),
) -> Option<RoutePair<'p>> {
    let [old_v4, old_v6] = before.find_own(before.plan.route_name(old));
    if old_v6.is_some() || old_v4.is_some_and(|route| before.find_aaaa_behind_cname(route).is_some()) {
        return None;
    }

    match successors {
        [_, Some(new)] => Some(RoutePair { name, old, new, continuation: Continuation::AddedIpv6 }),
        [Some(route), None] if route.is_steering() => {
            let new = after.find_aaaa_behind_cname(route)?;
            Some(RoutePair { name, old, new, continuation: Continuation::AddedIpv6BehindCname })
        }
        _ => None,
    }
}

type RoutesByFamily<'p> = [Option<&'p ServiceRoute>; 2];

/// A plan with its [`steered_routes`].
struct RouteIndex<'p> {
    plan: &'p Plan,
    routes: BTreeMap<(Name, u8), &'p ServiceRoute>,
}

impl<'p> RouteIndex<'p> {
    fn new(plan: &'p Plan) -> RouteIndex<'p> {
        RouteIndex { plan, routes: steered_routes(plan) }
    }

    fn find_own(&self, name: &Name) -> RoutesByFamily<'p> {
        IpFamily::ALL.map(|family| self.routes.get(&(name.clone(), family as u8)).copied())
    }

    /// Returns the routes of the services that `before` lacks, one for each map and family.
    fn find_added(&self, before: &RouteIndex<'_>) -> Vec<&'p ServiceRoute> {
        let mut added = BTreeMap::new();
        for ((name, family), &route) in &self.routes {
            if route.is_steering() && before.find_own(name).iter().all(Option::is_none) {
                added.entry((route.map, *family)).or_insert(route);
            }
        }
        added.into_values().collect()
    }

    /// Follows CNAMEs and wildcards.
    fn resolve(&self, name: &Name) -> Option<&'p ServiceRoute> {
        let plan = self.plan;
        IpFamily::ALL.into_iter().find_map(|family| plan.lookup_route(name, family))
    }

    fn resolve_name(&self, name: &Name) -> Option<&'p Name> {
        Some(self.plan.route_name(self.resolve(name)?))
    }

    /// Returns `None` unless `route` answers with a CNAME, and its service has IPv6.
    fn find_aaaa_behind_cname(&self, route: &ServiceRoute) -> Option<&'p ServiceRoute> {
        if route.answer != RouteAnswer::Alias {
            return None;
        }
        Some(self.plan.route(self.plan.find_service_alias(route.service)?.aaaa?))
    }
}

/// Returns an added route that ranks the clusters like `old`, in the same family if possible.
fn find_twin<'p>(
    (old_plan, old): (&Plan, &ServiceRoute),
    (new_plan, added): (&Plan, &[&'p ServiceRoute]),
) -> Option<&'p ServiceRoute> {
    let old_map = old_plan.map(old.map);
    let twins = added.iter().copied().filter(|new| {
        let new_map = new_plan.map(new.map);
        match (&old_map.candidates[..], &new_map.candidates[..]) {
            // A map with only one cluster has no fingerprint.
            ([a], [b]) => old_plan.inventory.cluster(*a).key == new_plan.inventory.cluster(*b).key,
            _ => is_same_map(old_map, new_map),
        }
    });
    twins.min_by_key(|new| new.family != old.family)
}

/// Returns the routes that choose a cluster, by service name or backup name, and family.
pub(super) fn steered_routes(plan: &Plan) -> BTreeMap<(Name, u8), &ServiceRoute> {
    let routes =
        plan.routes.iter().filter(|route| matches!(route.role, RouteRole::Steering | RouteRole::Backup));
    routes.map(|route| ((plan.route_name(route).clone(), route.family as u8), route)).collect()
}

/// Returns whether the maps are known to give each client the same list index.
pub(super) fn is_same_map(a: &RoutingMap, b: &RoutingMap) -> bool {
    a.fingerprint.is_some() && a.fingerprint == b.fingerprint && a.policy_map.split == b.policy_map.split
}
