//! Finds the clients that move to another cluster, by overlaying the maps of two plans.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use super::answer::{KeyedAssignment, ListAnswer};
use super::{ConfigMove, DiffSide, OriginShare, ServiceMoves, SpreadChange};
use crate::authority::impact::assignment::{ClientAssignment, assign_slot};
use crate::authority::impact::client_weights::{ClientShare, list_address_share};
use crate::authority::impact::cluster_sizes::compute_size_factors;
use crate::authority::impact::map_overlay::{MapOverlay, MapOverlays, Overlap};
use crate::authority::impact::report::{ShareBreakdown, WeightedPercentiles};
use crate::authority::impact::route_succession::{
    Continuation, RoutePair, is_same_map, pair_routes, steered_routes,
};
use crate::authority::plan::{ChoiceKey, RouteRole, RoutingMap, ServiceRoute};
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::steering::address_weights::count_clients;
use crate::steering::path_cost::PathCosts;
use crate::steering::rules::{Policy, RttRow};
use crate::topology::cluster::{ClusterId, Inventory, IpFamily};
use crate::topology::geo::location_table::{LocationRange, LocationTable};
use crate::topology::succession::ClusterSuccession;

/// Maximum number of countries, and of autonomous systems, listed for a move.
const ORIGINS_MAX: usize = 5;

/// Covers the old names that still lead to a service. Services that give each client the same clusters share one
/// entry.
pub(super) fn compute_moves(
    before: &DiffSide<'_>,
    after: &DiffSide<'_>,
    overlays: &mut MapOverlays<'_>,
) -> Vec<ServiceMoves> {
    let records = before.zones.iter().flat_map(|(_, records)| records);
    let aliases: Vec<&Name> =
        records.filter(|record| record.rtype == rtype::CNAME).map(|record| &record.owner).collect();
    let pairs = pair_routes(&before.snapshot.plan, &after.snapshot.plan, &aliases);

    let mut assigner = DiffAssigner::new([before, after]);
    let mut groups: BTreeMap<MoveGroupKey, GroupedServices<'_>> = BTreeMap::new();
    for RoutePair { name, old, new, continuation } in pairs {
        if continuation == Continuation::Substitute {
            continue;
        }

        let assignments = [assigner.assign_lists(0, old), assigner.assign_lists(1, new)];
        let spread = SpreadChange { before: before.spread_answers(old), after: after.spread_answers(new) };
        // A service that becomes a backup name does move its clients.
        let role = if old.is_steering() { old.role } else { new.role };
        let is_noncritical =
            !before.snapshot.plan.is_critical_route(old) && !after.snapshot.plan.is_critical_route(new);
        let key = MoveGroupKey {
            maps: [old.map, new.map],
            assignments,
            spread,
            continuation,
            role,
            is_noncritical,
        };
        let (_, services) = groups.entry(key).or_insert((new, BTreeMap::new()));
        services.entry(name.to_string()).or_default().push(new.rtype_name());
    }

    let mut moves = Vec::new();
    for (key, (route, services)) in groups {
        let MoveGroupKey {
            maps,
            assignments: [old_assignments, new_assignments],
            spread,
            continuation,
            role,
            is_noncritical,
        } = key;
        let old = before.snapshot.plan.map(maps[0]);
        let new = after.snapshot.plan.map(maps[1]);
        if old_assignments == new_assignments && is_same_map(old, new) {
            continue;
        }

        let mut path_costs = [before.path_costs(old), after.path_costs(new)];
        let mut sweep = MapSweep {
            old_assignments: &old_assignments,
            new_assignments: &new_assignments,
            path_costs: &path_costs,
            locations: after.locations,
            old_list_shares: vec![ClientShare::default(); old_assignments.len()],
            flows: BTreeMap::new(),
        };
        let has_clients = overlays.by_family().each_ref().map(|overlay| overlay.total > 0.0);
        for overlay in overlays.by_family() {
            let MapOverlay { family, total, .. } = *overlay;
            overlay.for_each_overlap([&old.policy_map, &new.policy_map], |lists, overlap, fraction| {
                // Scale the share down by scaling the total up.
                sweep.compare_answers(family, lists, overlap, total / fraction);
            });
        }

        let MapSweep { mut flows, old_list_shares, .. } = sweep;
        flows.retain(|(from, to), _| !assigner.is_split_or_merge(*from, *to));
        if continuation == Continuation::AddedIpv6BehindCname {
            flows.retain(|(from, _), _| assigner.lacks_ipv6(*from));
        }
        if matches!(continuation, Continuation::AddedIpv6 | Continuation::AddedIpv6BehindCname) {
            // Clients without a healthy IPv6 node keep using IPv4.
            flows.retain(|(_, to), _| matches!(to, ClientAssignment::Healthy(_)));
        }
        if flows.is_empty() {
            continue;
        }

        let list_shares: Vec<f64> =
            old_list_shares.iter().map(|share| share.combined_share(has_clients)).collect();
        let homes = find_homes(&old_assignments);
        let size_factors =
            compute_size_factors(&old.policy_map, &homes, &list_shares, &before.snapshot.plan.inventory);
        let route = &ServiceRoute { role, ..*route };
        let summary = ServiceMoves {
            is_noncritical,
            shares_before: assigner.cluster_shares(old, &old_assignments),
            because: describe_rtt_change([(before, old), (after, new)]),
            spread_answers: (spread.before.max(spread.after) > 1).then_some(spread),
            ..summarize_flows(flows, &mut path_costs, (after, route), &assigner, &size_factors, has_clients)
        };

        // Most services have both types; those with only one are reported separately.
        let mut by_types: BTreeMap<Vec<&'static str>, Vec<String>> = BTreeMap::new();
        for (name, types) in services {
            by_types.entry(types).or_default().push(name);
        }
        for (types, services) in by_types {
            moves.push(ServiceMoves { services, types, ..summary.clone() });
        }
    }
    moves
}

/// `answers` must be those of the old plan, whose cluster IDs equal the shared indexes.
fn find_homes(answers: &[ListAnswer]) -> Vec<Option<ClusterId>> {
    answers.iter().map(|answer| answer.first.healthy_cluster().map(ClusterId)).collect()
}

/// Returns a message if the two maps have different RTTs for the clusters that both use.
fn describe_rtt_change(sides: [(&DiffSide<'_>, &RoutingMap); 2]) -> Option<String> {
    let [old, new] = sides.map(|(side, map)| (&side.snapshot.plan.inventory, side.policy(map)));
    let is_shared = |key: &str| {
        [old, new]
            .iter()
            .all(|(inventory, policy)| inventory.find_id(key).is_some_and(|id| policy.clusters.contains(&id)))
    };
    let rows = |(inventory, policy): (&'_ Inventory, &'_ Policy)| {
        let row = |row: &RttRow| {
            (
                row.source,
                row.country_filter,
                Arc::clone(&inventory.cluster(row.cluster).key),
                row.current_ms(),
            )
        };
        policy.rtt_rows.iter().map(row).filter(|(_, _, key, _)| is_shared(key)).collect::<Vec<_>>()
    };
    let count = new.1.rtt_rows.len();
    let file = new.1.learned_table.as_ref().map(|table| format!(" in {}", table.file));
    (rows(old) != rows(new)).then(|| match count {
        0 => "measured RTTs are no longer used".into(),
        1 => format!("the RTT table changed and now has 1 row{}", file.unwrap_or_default()),
        _ => format!("the RTT table changed and now has {count} rows{}", file.unwrap_or_default()),
    })
}

impl DiffSide<'_> {
    fn spread_answers(&self, route: &ServiceRoute) -> u8 {
        self.snapshot.plan.service(route.service).spread_answers
    }

    fn policy(&self, map: &RoutingMap) -> &Policy {
        let mut policies = self.snapshot.plan.policies.iter();
        policies
            .find(|policy| policy.key == map.policy)
            .expect("every map is compiled from a policy in the plan")
    }

    fn path_costs<'m>(&'m self, map: &'m RoutingMap) -> PathCosts<'m> {
        PathCosts::new(self.policy(map), &map.candidates, &self.snapshot.plan.inventory)
    }
}

/// What services must share for their clients to move identically: both maps, the clusters that serve
/// each list, and `spread_answers`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct MoveGroupKey {
    role: RouteRole,
    maps: [u16; 2],
    assignments: [Rc<[ListAnswer]>; 2],
    spread: SpreadChange,
    continuation: Continuation,
    is_noncritical: bool,
}

/// A representative route of a group, and the record types of each service by name.
type GroupedServices<'s> = (&'s ServiceRoute, BTreeMap<String, Vec<&'static str>>);

/// Determines which cluster serves each list, with cluster indexes that are comparable across both plans.
struct DiffAssigner<'s> {
    sides: [&'s DiffSide<'s>; 2],
    /// The keys of the clusters of both plans. A renamed cluster occurs once, under its new key.
    keys: Vec<Arc<str>>,
    /// For each plan and cluster, the index of its key.
    key_indexes: [Vec<u16>; 2],
    /// Cached results, by side, route and `spread_answers`. Most services have the same answers.
    cache: HashMap<(usize, ChoiceKey, u8), Rc<[ListAnswer]>>,
}

impl<'s> DiffAssigner<'s> {
    fn new(sides: [&'s DiffSide<'s>; 2]) -> DiffAssigner<'s> {
        let [old, new] = sides.map(|side| &side.snapshot.plan.inventory);
        let succession = ClusterSuccession::new(old, new);
        let mut keys: Vec<Arc<str>> = old.clusters.iter().map(|cluster| Arc::clone(&cluster.key)).collect();

        let new_indexes = new.ids().map(|id| {
            let key = Arc::clone(&new.cluster(id).key);
            if let Some(ClusterId(index)) = succession.predecessor(id) {
                keys[usize::from(index)] = key;
                return index;
            }
            keys.push(key);
            keys.len() as u16 - 1
        });
        let key_indexes = [old.ids().map(|id| id.0).collect(), new_indexes.collect()];
        DiffAssigner { sides, keys, key_indexes, cache: HashMap::new() }
    }

    /// Returns the answer for each ranked list, under the old (`side` 0) or new (1) plan. Without slow
    /// starts, all clients of a list get the same clusters.
    fn assign_lists(&mut self, side: usize, route: &ServiceRoute) -> Rc<[ListAnswer]> {
        let DiffAssigner { sides, key_indexes, cache, .. } = self;
        let snapshot = sides[side].snapshot;
        let spread = sides[side].spread_answers(route);
        let assignments = cache.entry((side, snapshot.plan.choice_key(route), spread)).or_insert_with(|| {
            let lists = &snapshot.plan.map(route.map).policy_map.lists;
            let key_index = |id: ClusterId| key_indexes[side][usize::from(id.0)];
            let answers = lists.iter().zip(0..).map(|list| {
                let others = snapshot.clusters_in_answer(route, list).into_iter().skip(1);
                ListAnswer {
                    first: assign_slot(snapshot.service_view(route), list, 0).0.map_cluster(key_index),
                    others: others.map(|id| ClientAssignment::Healthy(key_index(id))).collect(),
                }
            });
            answers.collect()
        });
        Rc::clone(assignments)
    }

    fn assigned_cluster_name(&self, assignment: KeyedAssignment) -> Option<String> {
        assignment.cluster().map(|index| self.keys[usize::from(index)].to_string())
    }

    /// Returns the name that a cluster of the old plan has there.
    fn old_cluster_name(&self, assignment: KeyedAssignment) -> Option<String> {
        let id = ClusterId(assignment.cluster()?);
        Some(self.sides[0].snapshot.plan.inventory.cluster(id).key.to_string())
    }

    /// Converts a shared cluster index to the ID in the old (`side` 0) or new (1) plan. Returns `ServFail` if
    /// that plan lacks the cluster.
    fn resolve_in_plan(&self, side: usize, assignment: KeyedAssignment) -> ClientAssignment {
        let id = |key_index| {
            self.key_indexes[side]
                .iter()
                .position(|other| *other == key_index)
                .map(|index| ClusterId(index as u16))
        };
        assignment
            .cluster()
            .and_then(id)
            .map_or(ClientAssignment::ServFail, |id| assignment.map_cluster(|_| id))
    }

    /// Returns whether the cluster has nodes of its own in the new plan, but no IPv6 address.
    fn lacks_ipv6(&self, assignment: KeyedAssignment) -> bool {
        let Some(id) = self.resolve_in_plan(1, assignment).cluster() else { return false };
        let cluster = self.sides[1].snapshot.plan.inventory.cluster(id);
        !cluster.is_external() && !cluster.has_family(IpFamily::V6)
    }

    /// Returns whether clients stay at a site that only one of the plans splits into roles.
    fn is_split_or_merge(&self, from: KeyedAssignment, to: KeyedAssignment) -> bool {
        let (ClientAssignment::Healthy(old), ClientAssignment::Healthy(new)) =
            (self.resolve_in_plan(0, from), self.resolve_in_plan(1, to))
        else {
            return false;
        };

        let old = self.sides[0].snapshot.plan.inventory.cluster(old);
        let new = self.sides[1].snapshot.plan.inventory.cluster(new);
        old.site_key() == new.site_key() && old.part_of != new.part_of
    }

    fn has_same_location(&self, assignment: KeyedAssignment) -> bool {
        let location = |side: usize| {
            let id = self.resolve_in_plan(side, assignment).cluster()?;
            Some(self.sides[side].snapshot.plan.inventory.cluster(id).location)
        };
        location(0) == location(1)
    }

    /// Returns each cluster's share by name, counting only the first cluster of each answer. The shares add
    /// up to 1 unless some clients get no healthy cluster.
    fn cluster_shares(&self, map: &RoutingMap, assignments: &[ListAnswer]) -> BTreeMap<String, f64> {
        let mut shares = BTreeMap::new();
        for (list, answer) in (0..).zip(assignments) {
            if let (ClientAssignment::Healthy(_), Some(key)) =
                (answer.first, self.old_cluster_name(answer.first))
            {
                *shares.entry(key).or_default() += list_address_share(&map.policy_map, list);
            }
        }
        shares
    }
}

/// Clients that have the same old and new assignment.
#[derive(Default)]
struct DiffFlow {
    share: ClientShare,
    /// Shares by location ID and by the marks in both plans ([`PathCosts::prefix_match_id`]), which together
    /// determine path costs.
    by_path: HashMap<(u32, [u32; 2]), ClientShare>,
    /// Shares by location, as an index into [`LocationTable::locations`].
    by_location: HashMap<u32, ClientShare>,
    /// Shares by the cluster that came first in the old answer.
    by_first_cluster: BTreeMap<KeyedAssignment, ClientShare>,
    by_old_list: BTreeMap<u32, ClientShare>,
}

/// Accumulates the clients whose assignment differs between the old and the new map.
struct MapSweep<'s> {
    old_assignments: &'s [ListAnswer],
    new_assignments: &'s [ListAnswer],
    path_costs: &'s [PathCosts<'s>; 2],
    locations: &'s LocationTable,
    /// The clients of each old list, whether or not they move.
    old_list_shares: Vec<ClientShare>,
    flows: BTreeMap<(KeyedAssignment, KeyedAssignment), DiffFlow>,
}

impl MapSweep<'_> {
    /// `from` and `to` index the old and new ranked lists of `clients`. `total` is the family's client count.
    fn compare_answers(&mut self, family: IpFamily, [from, to]: [u32; 2], clients: &Overlap, total: f64) {
        *self.old_list_shares[from as usize].family_mut(family) += clients.count / total;

        let old = &self.old_assignments[from as usize];
        let new = &self.new_assignments[to as usize];
        if old != new {
            for (key, fraction) in old.moves_to(new) {
                for range in &clients.ranges {
                    self.add_range(family, key, from, *range, total / fraction);
                }
            }
        }
    }

    /// Records that `first..=last` moves between the assignments in `key`. `old_list` indexes its ranked
    /// list in the old map.
    fn add_range(
        &mut self,
        family: IpFamily,
        key: (KeyedAssignment, KeyedAssignment),
        old_list: u32,
        (first, last): (u64, u64),
        total: f64,
    ) {
        let first_cluster = self.old_assignments[old_list as usize].first;
        let flow = self.flows.entry(key).or_default();
        let range_share = |first, last| {
            let mut share = ClientShare::default();
            *share.family_mut(family) = count_clients(family, first, last) / total;
            share
        };
        let share = range_share(first, last);
        flow.share.add(share);
        flow.by_first_cluster.entry(first_cluster).or_default().add(share);
        flow.by_old_list.entry(old_list).or_default().add(share);
        let mut add_location = |location_id, first, last| {
            let share = range_share(first, last);
            let marks =
                self.path_costs.each_ref().map(|path_costs| path_costs.prefix_match_id(family, first));
            flow.by_location.entry(location_id).or_default().add(share);
            flow.by_path.entry((location_id, marks)).or_default().add(share);
        };
        match family {
            IpFamily::V4 => for_each_location_range(
                &self.locations.v4,
                |start| u64::from(start) << 32,
                (first, last),
                &mut add_location,
            ),
            IpFamily::V6 => {
                for_each_location_range(&self.locations.v6, |start| start, (first, last), &mut add_location)
            }
        }
    }
}

/// Calls `visit` with the location ID, first key and last key of each geolocated address range that overlaps
/// `first..=last`. A key is the leading 64 bits of an address.
fn for_each_location_range<A: Copy>(
    ranges: &[LocationRange<A>],
    key: impl Fn(A) -> u64,
    (first, last): (u64, u64),
    visit: &mut impl FnMut(u32, u64, u64),
) {
    let mut index = ranges.partition_point(|range| key(range.start) <= first).saturating_sub(1);
    let mut from = first;
    while from <= last {
        let end = ranges.get(index + 1).map_or(last, |next| (key(next.start) - 1).min(last));
        visit(ranges[index].location_id, from, end);
        match end.checked_add(1) {
            Some(next) => from = next,
            None => break,
        }
        index += 1;
    }
}

/// Builds one group's report from `flows`. `route` is one of its services in the new plan. `size_factors` is
/// indexed by old list. The caller fills in the service names.
fn summarize_flows(
    flows: BTreeMap<(KeyedAssignment, KeyedAssignment), DiffFlow>,
    path_costs: &mut [PathCosts<'_>; 2],
    (after, route): (&DiffSide<'_>, &ServiceRoute),
    assigner: &DiffAssigner<'_>,
    size_factors: &[f64],
    has_clients: [bool; 2],
) -> ServiceMoves {
    let plan = &*after.snapshot.plan;
    let service = plan.service(route.service);
    let to_report_share = |share: ClientShare, by_size: f64| ShareBreakdown {
        share: share.combined_share(has_clients),
        ipv4: share.v4,
        ipv6: share.v6,
        queries: None,
        by_size: Some(by_size.min(1.0)),
    };
    let mut moved = ClientShare::default();
    let mut moved_by_size = 0.0_f64;
    let mut unanswered = ClientShare::default();
    let mut unanswered_by_size = 0.0_f64;
    let mut moves: Vec<ConfigMove> = flows
        .into_iter()
        .map(|((from, to), flow)| {
            let mut by_size = 0.0_f64;
            for (list, share) in &flow.by_old_list {
                by_size += share.combined_share(has_clients) * size_factors[*list as usize];
            }
            match (from, to) {
                (ClientAssignment::Healthy(_), ClientAssignment::Healthy(_)) => {
                    moved.add(flow.share);
                    moved_by_size += by_size;
                }
                (ClientAssignment::Healthy(_), _) => {
                    unanswered.add(flow.share);
                    unanswered_by_size += by_size;
                }
                _ => {}
            }
            let locations = &after.locations.locations;
            let has_same_location = assigner.has_same_location(from);
            let mut cost_ms =
                |side: usize, assignment, (location_id, marks): (&u32, &[u32; 2])| match assigner
                    .resolve_in_plan(side, assignment)
                {
                    ClientAssignment::Healthy(id) => {
                        path_costs[side].rtt_ms(&locations[*location_id as usize], marks[side], id)
                    }
                    _ => None,
                };
            let deltas = flow.by_path.iter().filter_map(|((location_id, marks), share)| {
                // Use the new configuration for the cost of the old path, unless it changes the old cluster's
                // location. In that case use the old configuration: a typo in the new location would make the
                // old path look long and the move look like a gain.
                let new_config_cost =
                    if has_same_location { cost_ms(1, from, (location_id, marks)) } else { None };
                let old_cost = new_config_cost.or_else(|| cost_ms(0, from, (location_id, marks)))?;
                Some((cost_ms(1, to, (location_id, marks))? - old_cost, share.combined_share(has_clients)))
            });
            let top = |name: &dyn Fn(u32) -> Option<String>| top_origins(&flow, has_clients, name);
            let first_clusters = flow.by_first_cluster.iter().filter_map(|(first, share)| {
                Some((assigner.old_cluster_name(*first)?, share.combined_share(has_clients)))
            });
            ConfigMove {
                shares_by_first_cluster: first_clusters.collect(),
                from: assigner.old_cluster_name(from),
                to: assigner.assigned_cluster_name(to),
                gets: to.outcome_label(),
                part: to_report_share(flow.share, by_size),
                added_ms: WeightedPercentiles::from_samples(&mut deltas.collect::<Vec<_>>()),
                countries: top(&|location_id| {
                    locations[location_id as usize].country.map(|country| country.code().to_string())
                }),
                asns: top(&|location_id| locations[location_id as usize].asn.map(|asn| format!("AS{asn}"))),
            }
        })
        .collect();
    moves.sort_by(|a, b| b.part.share.total_cmp(&a.part.share));
    ServiceMoves {
        services: Vec::new(),
        types: Vec::new(),
        policy: service.policy_key.to_string(),
        moved: to_report_share(moved, moved_by_size),
        unanswered: to_report_share(unanswered, unanswered_by_size),
        moves,
        shares_before: BTreeMap::new(),
        because: None,
        spread_answers: None,
        is_backup: route.role == RouteRole::Backup,
        is_noncritical: false,
    }
}

/// Returns the countries or autonomous systems with the most clients in `flow`, largest first. `name` maps a
/// location ID to one.
fn top_origins(
    flow: &DiffFlow,
    has_clients: [bool; 2],
    name: &dyn Fn(u32) -> Option<String>,
) -> Vec<OriginShare> {
    let mut by_name: BTreeMap<String, f64> = BTreeMap::new();
    for (location_id, share) in &flow.by_location {
        if let Some(name) = name(*location_id) {
            *by_name.entry(name).or_default() += share.combined_share(has_clients);
        }
    }
    let total = flow.share.combined_share(has_clients).max(f64::MIN_POSITIVE);
    let mut origins: Vec<OriginShare> =
        by_name.into_iter().map(|(name, share)| OriginShare { name, part: share / total }).collect();
    origins.sort_by(|a, b| b.part.total_cmp(&a.part));
    origins.truncate(ORIGINS_MAX);
    origins
}

/// Sums each cluster's share over all services. The clients of each service count as 1 per address family.
pub(super) fn total_cluster_shares(side: &DiffSide<'_>) -> BTreeMap<String, f64> {
    let plan = &*side.snapshot.plan;
    let mut assigner = DiffAssigner::new([side, side]);
    let mut totals = BTreeMap::new();
    for route in steered_routes(plan).values().filter(|route| route.is_steering()) {
        let assignments = assigner.assign_lists(0, route);
        for (key, share) in assigner.cluster_shares(plan.map(route.map), &assignments) {
            *totals.entry(key).or_default() += share;
        }
    }
    totals
}
