//! Decides which route of a new plan continues each route of the old one. Moves and loads are both derived from that.

use std::collections::{BTreeMap, HashSet};

use crate::authority::plan::{Plan, RouteRole, RoutingMap, ServiceRoute};
use crate::dns::wire::name::Name;
use crate::topology::cluster::IpFamily;

pub(super) struct RoutePair<'p> {
    pub(super) old: &'p ServiceRoute,
    pub(super) new: &'p ServiceRoute,
    pub(super) continuation: Continuation,
}

/// How the clients of an old route get to a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Continuation {
    /// The same query leads there, directly or through a CNAME or a wildcard.
    SameQuery,
    /// The name has gained AAAA records, which dual-stack clients prefer to the old A records.
    AddedIpv6,
    /// The query leads to no route. Its clients have no answer to compare, but their load will probably go there.
    Substitute,
}

/// Each old route has at most one pair, apart from that for [`Continuation::AddedIpv6`].
pub(super) fn pair_routes<'p>(old_plan: &'p Plan, new_plan: &'p Plan) -> Vec<RoutePair<'p>> {
    let old_routes = steered_routes(old_plan);
    let new_routes = steered_routes(new_plan);

    let mut pairs = Vec::new();
    let mut removed = Vec::new();
    for ((name, _), &old) in &old_routes {
        let mut successors = find_by_family(&new_routes, name);
        // A removed backup name moves no traffic, even if it now leads to a service.
        if successors.iter().all(Option::is_none)
            && let Some(target) =
                IpFamily::ALL.into_iter().find_map(|family| new_plan.find_route(name, family).ok())
            && (old.is_steering() || target.role == old.role)
        {
            successors = find_by_family(&new_routes, new_plan.route_name(target));
        }

        let [v4, v6] = successors;
        match (successors[old.family as usize], v4.or(v6)) {
            (Some(new), _) => pairs.push(RoutePair { old, new, continuation: Continuation::SameQuery }),
            (None, Some(new)) => pairs.push(RoutePair { old, new, continuation: Continuation::Substitute }),
            (None, None) if old.is_steering() => removed.push(old),
            (None, None) => {}
        }

        let [_, old_v6] = find_by_family(&old_routes, name);
        if let (None, Some(new)) = (old_v6, v6) {
            pairs.push(RoutePair { old, new, continuation: Continuation::AddedIpv6 });
        }
    }

    let substitutes = find_substitutes(&removed, &pairs, old_plan, new_plan);
    pairs.extend(substitutes);
    pairs
}

/// A service whose name is gone was probably renamed, so it passes to the most similar added service. Without any, it passes
/// to one with the same map.
fn find_substitutes<'p>(
    removed: &[&'p ServiceRoute],
    pairs: &[RoutePair<'p>],
    old_plan: &Plan,
    new_plan: &'p Plan,
) -> Vec<RoutePair<'p>> {
    let continued: HashSet<_> = pairs.iter().map(|pair| pair.new.service.0).collect();
    let mut seen = HashSet::new();
    let mut candidates = Vec::new();
    for new in new_plan.routes.iter().filter(|route| route.is_steering()) {
        let is_added = !continued.contains(&new.service.0);
        if seen.insert((new.map, new.family, is_added)) {
            let has_twin = removed.iter().any(|&old| are_twins((old_plan, old), (new_plan, new)));
            candidates.push((new, is_added, has_twin));
        }
    }

    let mut substitutes = Vec::new();
    for &old in removed {
        let old_map = old_plan.map(old.map);
        let mut ranked = Vec::new();
        for &(new, is_added, has_twin) in &candidates {
            let new_map = new_plan.map(new.map);
            let is_twin = are_twins((old_plan, old), (new_plan, new));
            let size_difference = old_map.candidates.len().abs_diff(new_map.candidates.len());
            if is_added || is_twin {
                // The twin of another removed service probably continues that one.
                ranked
                    .push(((!is_added, !is_twin, has_twin, size_difference, new.family != old.family), new));
            }
        }

        if let Some((_, new)) = ranked.into_iter().min_by_key(|(rank, _)| *rank) {
            substitutes.push(RoutePair { old, new, continuation: Continuation::Substitute });
        }
    }
    substitutes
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
    let routes = plan.routes.iter().filter(|route| route.role != RouteRole::Passive);
    routes.map(|route| ((plan.route_name(route).clone(), route.family as u8), route)).collect()
}

fn find_by_family<'p>(
    routes: &BTreeMap<(Name, u8), &'p ServiceRoute>,
    name: &Name,
) -> [Option<&'p ServiceRoute>; 2] {
    IpFamily::ALL.map(|family| routes.get(&(name.clone(), family as u8)).copied())
}

/// Returns whether the maps are known to give each client the same list index.
pub(super) fn is_same_map(a: &RoutingMap, b: &RoutingMap) -> bool {
    a.fingerprint.is_some() && a.fingerprint == b.fingerprint && a.policy_map.split == b.policy_map.split
}
