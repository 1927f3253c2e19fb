//! Decides which route of a new plan continues each route of the old one. Moves and loads are both derived from that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use crate::authority::plan::{Plan, RouteAnswer, RouteRole, RoutingMap, ServiceRoute};
use crate::dns::wire::name::Name;
use crate::topology::cluster::IpFamily;
use crate::topology::succession::all_addresses;

/// An added service with a smaller fraction of a removed one's `demand` probably has other clients, as ingest does next to
/// playback.
const MIN_DEMAND_AFTER_RENAME: f64 = 0.25;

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

/// `aliases` are the owners of the old plan's CNAME records. They only add pairs that are not [complete](Continuation::is_complete).
pub(super) fn pair_routes<'p>(
    old_plan: &'p Plan,
    new_plan: &'p Plan,
    aliases: &[&'p Name],
) -> Vec<RoutePair<'p>> {
    let before = RouteIndex::new(old_plan);
    let after = RouteIndex::new(new_plan);

    let mut pairs = Vec::new();
    let mut removed = Vec::new();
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
        match (successors[old.family as usize], v4.or(v6)) {
            (Some(new), _) => pairs.push(RoutePair { name, old, new, continuation: Continuation::SameQuery }),
            (None, Some(new)) => {
                pairs.push(RoutePair { name, old, new, continuation: Continuation::Substitute });
            }
            (None, None) if old.is_steering() => removed.push(old),
            (None, None) => {}
        }
        pairs.extend(pair_added_ipv6(name, (&before, old), (&after, successors)));
    }

    let substitutes = find_substitutes(&removed, &pairs, old_plan, new_plan);
    pairs.extend(substitutes);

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

/// A service whose name is gone was probably renamed, so it passes to the most similar added service. Without any, it passes
/// to one with the same map, or else to one that had the same map before the change. No existing service inherits from a name
/// that now leads elsewhere, such as to a CDN.
fn find_substitutes<'p>(
    removed: &[&'p ServiceRoute],
    pairs: &[RoutePair<'p>],
    old_plan: &'p Plan,
    new_plan: &'p Plan,
) -> Vec<RoutePair<'p>> {
    let continued: HashSet<_> = pairs.iter().map(|pair| pair.new.service.0).collect();
    let mut seen = HashSet::new();
    let mut candidates = Vec::new();
    for new in new_plan.routes.iter().filter(|route| route.is_steering()) {
        let is_added = !continued.contains(&new.service.0);
        let added_demand = is_added.then(|| get_demand(new_plan, new).to_bits());
        if seen.insert((new.map, new.family, added_demand)) {
            let has_twin = removed.iter().any(|&old| are_twins((old_plan, old), (new_plan, new)));
            candidates.push((new, is_added, has_twin));
        }
    }

    let survivors = find_largest_survivors(pairs, old_plan);
    let node_addresses = all_addresses(&new_plan.inventory);

    let mut substitutes = Vec::new();
    for &old in removed {
        let name = old_plan.route_name(old);
        let leads_elsewhere = new_plan.leads_to_other_hosts(name, &node_addresses);
        let min_demand = MIN_DEMAND_AFTER_RENAME * get_demand(old_plan, old);
        let old_keys = collect_cluster_keys(old_plan, old);
        let mut ranked = Vec::new();
        for &(new, is_added, has_twin) in &candidates {
            let is_twin = are_twins((old_plan, old), (new_plan, new));
            if !is_added && (!is_twin || leads_elsewhere) {
                continue;
            }

            let new_keys = collect_cluster_keys(new_plan, new);
            let shared_count = old_keys.intersection(&new_keys).count();
            let distance = (Reverse(shared_count), old_keys.len().abs_diff(new_keys.len()));
            let is_likely_rename =
                is_added && (is_twin || shared_count > 0) && get_demand(new_plan, new) >= min_demand;
            // The twin of another removed service probably continues that one.
            let rank = (!is_likely_rename, !is_added, !is_twin, has_twin, distance, new.family != old.family);
            ranked.push((rank, new));
        }

        let mut heir = ranked.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, new)| new);
        if heir.is_none() && !leads_elsewhere {
            heir = follow_former_twin(old, &survivors, old_plan, new_plan);
        }
        if let Some(new) = heir {
            substitutes.push(RoutePair { name, old, new, continuation: Continuation::Substitute });
        }
    }
    substitutes
}

/// Returns one continued service for each combination of old map, new map and family, the largest `demand` first.
fn find_largest_survivors<'a, 'p>(pairs: &'a [RoutePair<'p>], old_plan: &Plan) -> Vec<&'a RoutePair<'p>> {
    let mut survivors: Vec<_> =
        pairs.iter().filter(|pair| pair.old.is_steering() && pair.continuation.is_complete()).collect();
    survivors.sort_by(|a, b| get_demand(old_plan, b.old).total_cmp(&get_demand(old_plan, a.old)));

    let mut seen = HashSet::new();
    survivors.retain(|pair| seen.insert((pair.old.map, pair.new.map, pair.new.family)));
    survivors
}

/// Returns the new route of a service that [ranked clusters like](are_twins) `removed` in the old plan. The new plan cannot show
/// that after an edit of a rule or a geofeed, which changes the map's fingerprint. Skips services with less `demand`, such as
/// ingest next to playback, because they probably have other clients.
fn follow_former_twin<'p>(
    removed: &ServiceRoute,
    survivors: &[&RoutePair<'p>],
    old_plan: &Plan,
    new_plan: &Plan,
) -> Option<&'p ServiceRoute> {
    let demand = get_demand(old_plan, removed);
    let large_enough = survivors.iter().take_while(|pair| get_demand(old_plan, pair.old) >= demand);
    let twins = large_enough.filter(|pair| are_twins((old_plan, removed), (old_plan, pair.old)));

    let policy = &old_plan.map(removed.map).policy;
    twins
        .map(|pair| pair.new)
        .min_by_key(|new| (new_plan.map(new.map).policy != *policy, new.family != removed.family))
}

fn get_demand(plan: &Plan, route: &ServiceRoute) -> f64 {
    plan.service(route.service).demand
}

fn collect_cluster_keys<'p>(plan: &'p Plan, route: &ServiceRoute) -> BTreeSet<&'p str> {
    plan.map(route.map).candidates.iter().map(|id| &*plan.inventory.cluster(*id).key).collect()
}

/// Returns whether the routes rank the same clusters alike. A map with only one cluster has no fingerprint.
fn are_twins((old_plan, old): (&Plan, &ServiceRoute), (new_plan, new): (&Plan, &ServiceRoute)) -> bool {
    let old_map = old_plan.map(old.map);
    let new_map = new_plan.map(new.map);
    match (&old_map.candidates[..], &new_map.candidates[..]) {
        ([a], [b]) => old_plan.inventory.cluster(*a).key == new_plan.inventory.cluster(*b).key,
        _ => is_same_map(old_map, new_map),
    }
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
