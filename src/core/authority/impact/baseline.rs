//! Simulates failures against a baseline: a snapshot with all of its clients assigned to clusters.

mod audience;
mod demand;
mod headroom;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

pub use self::audience::{AudienceImpact, EventAudience};
use self::demand::DemandBasis;
pub use self::demand::DemandModel;
use super::assignment::{
    AssignedSlots, ClientAssignment, RouteAssignments, SlotAssigner, compute_node_shares,
};
use super::client_weights::{ClientShare, ClientWeights, SlotSource};
use super::flow::{ClientFlow, added_cost_ms};
use super::map_overlay::MapOverlays;
use super::report::{
    ClusterLoadImpact, DegradedCluster, ImpactReport, ImpactScore, NodeShare, QueryImpact, ServiceImpact,
    ShareBreakdown, causes_overload,
};
use super::route_succession::is_same_map;
use super::rtt_sample::{RttSample, sample_clients};
use crate::authority::capacity::capacity_in_rotation;
use crate::authority::plan::{ChoiceKey, Plan, RoutingMap, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::steering::address_weights::located_ranges;
use crate::steering::choose::PoolStatus;
use crate::steering::service::AllDownAction;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily};
use crate::topology::geo::location_table::LocationTable;
use crate::topology::traffic::Traffic;

/// Tolerance for rounding errors in sums of many shares.
const ROUNDING_TOLERANCE: f64 = 1e-9;

/// The baseline for simulated failures: a snapshot with all of its clients assigned to clusters.
pub struct ImpactBaseline<'s> {
    before: &'s Snapshot,
    groups: Vec<BaselineGroup<'s>>,
    /// By the choice of a route, and whether it is sticky.
    group_indexes: HashMap<(ChoiceKey, bool), usize>,
    /// The number of services, with each family counted separately.
    service_count: usize,
    /// The same for the critical services. Only they count toward an [`ImpactScore`].
    critical_count: usize,
    /// The clusters that cannot be over capacity: see [`ClusterLoadImpact::is_exempt`].
    exempt_clusters: BTreeSet<ClusterId>,
    /// For each cluster, the query rate of its clients relative to the average client. 1 without counters
    /// from a server.
    query_rates: Vec<f64>,
    /// The demand at each cluster.
    cluster_demand: Vec<f64>,
    /// Each cluster's [`capacity_in_rotation`].
    capacities: Vec<Option<f64>>,
    /// The load, in units of `capacity`, per unit of demand. `None` if no cluster with a capacity has demand.
    load_per_demand: Option<f64>,
    /// A description of the source of the demand figures.
    demand_source: String,
    basis: DemandBasis,
    /// Whether the last group is an [`EventAudience`].
    has_audience: bool,
}

/// Services that have the same answers.
struct BaselineGroup<'s> {
    route: &'s ServiceRoute,
    names: Vec<String>,
    /// How many of them are critical.
    critical_count: usize,
    /// The total `demand` of these services. For a [comparable](ImpactBaseline::build_comparable) baseline, it is what they
    /// inherit from the old version.
    demand: f64,
    /// For each ranked list, the demand of its clients per share of address space. 1 unless clients are weighted by
    /// cluster size.
    list_rates: Vec<f64>,
    /// The demand of all answered clients of the group, divided by `demand`.
    relative_demand: f64,
    /// The demand of the group's clients by list and slot. Computed on first use.
    slot_demand: OnceCell<Vec<(u32, [f64; SLOTS as usize])>>,
    rtts: Arc<RttSample>,
    weights: Arc<ClientWeights>,
    assignments: RouteAssignments,
    /// Each cluster's share of the group's clients.
    cluster_shares: Vec<f64>,
}

impl<'s> BaselineGroup<'s> {
    /// Returns a group with the one service of `route`.
    fn new(
        plan: &Plan,
        route: &'s ServiceRoute,
        weights: Arc<ClientWeights>,
        assignments: RouteAssignments,
        rtts: Arc<RttSample>,
    ) -> BaselineGroup<'s> {
        let service = plan.service(route.service);
        let shares =
            plan.inventory.ids().map(|id| assignments.cluster_share(id).combined_share(weights.has_clients));
        BaselineGroup {
            route,
            rtts,
            names: vec![service.owner.to_string()],
            critical_count: usize::from(service.is_critical),
            demand: service.demand,
            list_rates: vec![1.0; weights.lists.len()],
            relative_demand: 0.0,
            slot_demand: OnceCell::new(),
            cluster_shares: shares.collect(),
            weights,
            assignments,
        }
    }
}

impl<'s> ImpactBaseline<'s> {
    /// `peak_utilization` is a fraction of a cluster's capacity. [`DemandModel`] says which clusters have it.
    pub fn new(
        before: &'s Snapshot,
        locations: &LocationTable,
        demand: &DemandModel,
        peak_utilization: f64,
    ) -> ImpactBaseline<'s> {
        let mut baseline =
            ImpactBaseline::with_cached_weights(before, &before.plan.routes, locations, |_, _| None);
        baseline.apply_demand_model(demand, peak_utilization);
        baseline
    }

    /// Builds the baseline of another configuration, in which each client causes the same load as in `self`. `new`
    /// would derive the load from that configuration's own capacities. Ignores a server's answer counts.
    pub fn build_comparable<'o>(
        &self,
        other: &'o Snapshot,
        overlays: &mut MapOverlays<'_>,
    ) -> ImpactBaseline<'o> {
        let find_weights = |map: &RoutingMap, ecs: bool| {
            let mut groups = self.groups.iter();
            let same = groups
                .find(|group| group.route.ecs == ecs && is_same_map(group.map(&self.before.plan), map))?;
            Some(Arc::clone(&same.weights))
        };
        let mut baseline =
            ImpactBaseline::with_cached_weights(other, &other.plan.routes, overlays.locations, find_weights);
        baseline.copy_demand_from(self, overlays);
        baseline
    }

    /// Leaves the demand unset. Reuses the [`ClientWeights`] that `find_weights` returns from
    /// another baseline. The callback's second argument is whether the map is for queries with ECS.
    fn with_cached_weights(
        before: &'s Snapshot,
        routes: &'s [ServiceRoute],
        locations: &LocationTable,
        find_weights: impl Fn(&RoutingMap, bool) -> Option<Arc<ClientWeights>>,
    ) -> ImpactBaseline<'s> {
        let plan = &*before.plan;
        let mut weight_cache: HashMap<(u16, bool), Arc<ClientWeights>> = HashMap::new();
        let mut groups: Vec<BaselineGroup<'s>> = Vec::new();
        let mut service_count = 0;
        let mut group_indexes: HashMap<(ChoiceKey, bool), usize> = HashMap::new();
        let ranges = IpFamily::ALL.map(|family| located_ranges(family, locations));
        let clients = sample_clients(&ranges);
        let mut rtt_cache = HashMap::new();

        for route in routes {
            let service = plan.service(route.service);
            // Skip routes that do not choose a cluster: the name identifies one, or a CNAME has already
            // chosen it.
            if !route.is_steering() {
                continue;
            }

            service_count += 1;
            let index = *group_indexes.entry((plan.choice_key(route), route.sticky)).or_insert(groups.len());
            if index < groups.len() {
                groups[index].names.push(service.owner.to_string());
                groups[index].critical_count += usize::from(service.is_critical);
                groups[index].demand += service.demand;
                continue;
            }

            let weights = weight_cache.entry((route.map, route.ecs)).or_insert_with(|| {
                let slot_source = SlotSource::for_route(route);
                let map = plan.map(route.map);
                find_weights(map, route.ecs)
                    .unwrap_or_else(|| Arc::new(ClientWeights::new(&map.policy_map, slot_source, &ranges)))
            });
            let assignments = RouteAssignments::new(before, route, weights);
            let rtts = rtt_cache
                .entry(route.map)
                .or_insert_with(|| Arc::new(RttSample::new(plan, route, locations, &clients)));
            groups.push(BaselineGroup::new(plan, route, Arc::clone(weights), assignments, Arc::clone(rtts)));
        }

        let mut exempt_clusters = plan.find_noncritical_clusters();
        exempt_clusters.extend(plan.inventory.ids().filter(|id| plan.inventory.cluster(*id).is_elastic));

        ImpactBaseline {
            before,
            critical_count: groups.iter().map(|group| group.critical_count).sum(),
            exempt_clusters,
            groups,
            group_indexes,
            service_count,
            query_rates: vec![1.0; plan.inventory.clusters.len()],
            cluster_demand: Vec::new(),
            capacities: plan.inventory.ids().map(|id| capacity_in_rotation(before, id)).collect(),
            load_per_demand: None,
            demand_source: String::new(),
            basis: DemandBasis::Addresses,
            has_audience: false,
        }
    }

    /// Returns each cluster's load in the unit of `capacity`. `snapshot` must have the baseline's
    /// configuration. Empty if no cluster with a capacity has demand.
    pub fn cluster_loads(&self, snapshot: &Snapshot) -> Vec<f64> {
        let Some(load_per_demand) = self.load_per_demand else { return Vec::new() };
        self.compute_cluster_demand(snapshot).iter().map(|demand| demand * load_per_demand).collect()
    }

    /// Redistributes `counts`, which this baseline was built from, to the clusters that serve the same
    /// clients in `current`.
    ///
    /// The counts cover a past period, so a cluster that is down now may still have the count of clients that
    /// have failed over. A cluster without clients in the model, such as a standby, keeps its count.
    pub fn reassign_answer_counts(
        &self,
        counts: &BTreeMap<Arc<str>, u64>,
        current: &Snapshot,
    ) -> BTreeMap<Arc<str>, u64> {
        let clusters = self.before.plan.inventory.clusters.iter().zip(&self.cluster_demand);
        let count = |cluster: &Cluster| counts.get(&cluster.key).copied().unwrap_or(0);
        let movable: u64 =
            clusters.clone().filter(|(_, usual)| **usual > 0.0).map(|(cluster, _)| count(cluster)).sum();
        let total_demand = self.cluster_demand.iter().sum::<f64>().max(f64::MIN_POSITIVE);
        let reassigned =
            clusters.zip(self.compute_cluster_demand(current)).map(|((cluster, usual), demand)| {
                let kept = if *usual > 0.0 { 0 } else { count(cluster) };
                (Arc::clone(&cluster.key), kept + (demand / total_demand * movable as f64).round() as u64)
            });
        reassigned.collect()
    }

    /// Returns the demand by cluster ID, with the health in `snapshot`.
    fn compute_cluster_demand(&self, snapshot: &Snapshot) -> Vec<f64> {
        let plan = &*self.before.plan;
        let mut demand = vec![0.0; plan.inventory.clusters.len()];
        for group in &self.groups {
            let lists = &plan.map(group.route.map).policy_map.lists;
            let assigner = SlotAssigner::new(snapshot, group.route);
            for (list_index, slots) in group.slot_demand.get_or_init(|| self.compute_slot_demand(group)) {
                assigner.for_each_slot(
                    (&lists[*list_index as usize], *list_index),
                    u64::MAX,
                    |slot, assignment, _| {
                        if let ClientAssignment::Healthy(to) = assignment {
                            demand[usize::from(to.0)] += slots[usize::from(slot)];
                        }
                    },
                );
            }
        }
        demand
    }

    /// Returns the group's demand by list index and slot. Counts only clients that get an answer before the
    /// failure.
    fn compute_slot_demand(&self, group: &BaselineGroup<'_>) -> Vec<(u32, [f64; SLOTS as usize])> {
        let lists = self.before.plan.map(group.route.map).policy_map.lists.iter().zip(0..);
        let assigner = SlotAssigner::new(self.before, group.route);
        let list_demand = |((list, list_index), shares): ((_, u32), &[ClientShare; SLOTS as usize])| {
            let mut slot_demand = [0.0; SLOTS as usize];
            assigner.for_each_slot((list, list_index), u64::MAX, |slot, assignment, _| {
                if let ClientAssignment::Healthy(from) = assignment {
                    let share = shares[usize::from(slot)].combined_share(group.weights.has_clients);
                    let rate = group.list_rates[list_index as usize] * self.query_rate(from);
                    slot_demand[usize::from(slot)] = share * group.demand * rate;
                }
            });
            (list_index, slot_demand)
        };
        let all = lists.zip(&group.weights.lists).map(list_demand);
        all.filter(|(_, slot_demand)| slot_demand.iter().any(|demand| *demand > 0.0)).collect()
    }

    /// Returns the query rate of the cluster's clients relative to the average client.
    fn query_rate(&self, cluster: ClusterId) -> f64 {
        self.query_rates[usize::from(cluster.0)]
    }

    /// `after` has the baseline's configuration with more nodes down. `rebalanced` is that snapshot after
    /// load balancing, or `None` if that is disabled.
    pub fn compute_impact(&self, after: &Snapshot, rebalanced: Option<&Snapshot>) -> ImpactReport {
        let plan = &*self.before.plan;
        let changed = self.changed_clusters(after);
        let mut score = ImpactScore::default();
        let mut immediate = self.cluster_demand.clone();
        let mut services = Vec::new();

        for group in &self.groups {
            let flows = self.compute_flows(group, after, &changed);
            self.accumulate_flows(group, &flows, &mut score, &mut immediate);
            let affected = self.build_service_impact(group, after, flows, &changed);
            let degraded = affected.thinned.iter().any(|degraded| degraded.lost > 0.0);
            if !affected.moves.is_empty() || degraded || !affected.short.is_empty() {
                services.push(affected);
            }
        }

        let total: f64 = self.cluster_demand.iter().sum();
        let mut settled = rebalanced
            .map_or_else(|| immediate.clone(), |rebalanced| self.compute_cluster_demand(rebalanced));
        [&mut immediate, &mut settled].into_iter().for_each(|demand| clear_rounding_errors(demand, total));

        let capacities = self.capacities_after(after, &changed);
        let share = |demand: f64| if total > 0.0 { demand / total } else { 0.0 };
        let mut clusters = Vec::new();
        for (index, id) in plan.inventory.ids().enumerate() {
            clusters.push(ClusterLoadImpact {
                cluster: plan.inventory.cluster(id).key.to_string(),
                share_before: share(self.cluster_demand[index]),
                share_after: share(settled[index]),
                full_before: self.utilization_before(index),
                full_at_once: self.utilization(immediate[index], capacities[index]),
                full_after: self.utilization(settled[index], capacities[index]),
                traffic_before: self.to_traffic(self.cluster_demand[index], id),
                traffic_after: self.to_traffic(settled[index], id),
                capacity_after: capacities[index].filter(|_| !plan.inventory.cluster(id).is_elastic),
                is_cdn: plan.inventory.cluster(id).is_external(),
                is_exempt: self.exempt_clusters.contains(&id),
            });
        }

        let audience = self.measure_audience(rebalanced.unwrap_or(after));
        ImpactReport {
            audience,
            killed: Vec::new(),
            down: Vec::new(),
            nodes: 0,
            services,
            answered: self.service_count,
            moved: score.moved,
            unanswered: audience.map_or(0.0, |audience| audience.unanswered).max(score.unanswered),
            added_ms: score.added_ms,
            queries: (self.basis == DemandBasis::Queries).then_some(score.weighted),
            by_size: (self.basis == DemandBasis::ClusterSize).then_some(score.weighted),
            fullest: clusters.iter().filter_map(|cluster| cluster.full_after).max_by(f64::total_cmp),
            clusters,
            balanced: rebalanced.is_some(),
            demand: self.demand_source.clone(),
        }
    }

    /// Computes only the severity figures of [`compute_impact`](ImpactBaseline::compute_impact), before
    /// rebalancing. Fast enough to evaluate thousands of failures.
    pub fn compute_score(&self, after: &Snapshot) -> ImpactScore {
        let changed = self.changed_clusters(after);
        let mut score = ImpactScore::default();
        let mut immediate = self.cluster_demand.clone();
        let mut removed: HashMap<(u16, ClusterId), Vec<u8>> = HashMap::new();

        for group in &self.groups {
            let flows = self.compute_flows(group, after, &changed);
            self.accumulate_flows(group, &flows, &mut score, &mut immediate);
            if group.critical_count == 0 {
                continue;
            }

            for id in changed.iter().filter(|id| group.cluster_shares[usize::from(id.0)] > 0.0) {
                let removed = removed
                    .entry((group.route.kind, *id))
                    .or_insert_with(|| self.removed_addresses(group.route, *id, after));
                if !removed.is_empty() && after.pool(*id, group.route).pool.is_up_or_needed() {
                    score.failed_answer_share = score.failed_answer_share.max(Self::failed_answer_share(
                        self.before,
                        group,
                        *id,
                        removed,
                    ));
                }
            }
        }

        clear_rounding_errors(&mut immediate, self.cluster_demand.iter().sum());
        let capacities = self.capacities_after(after, &changed);
        for (index, id) in self.before.plan.inventory.ids().enumerate() {
            let full_before = self.utilization_before(index);
            let full_after = self.utilization(immediate[index], capacities[index]);
            if !self.exempt_clusters.contains(&id) && causes_overload(full_before, full_after) {
                score.overload = score.overload.max(full_after.unwrap_or(0.0));
            }
        }
        score
    }

    fn capacities_after(&self, after: &Snapshot, changed: &[ClusterId]) -> Vec<Option<f64>> {
        let mut capacities = self.capacities.clone();
        for id in changed {
            capacities[usize::from(id.0)] = capacity_in_rotation(after, *id);
        }
        capacities
    }

    /// A CDN has the unit of the own clusters.
    fn to_traffic(&self, demand: f64, id: ClusterId) -> Option<Traffic> {
        let inventory = &self.before.plan.inventory;
        let cluster = inventory.cluster(id);
        let is_speed = cluster.has_link_speed
            || cluster.is_external() && inventory.clusters.iter().any(|own| own.has_link_speed);
        Some(Traffic::from_load(demand * self.load_per_demand?, is_speed))
    }

    /// Returns `None` for an audience, so that any overload counts, whatever its cause.
    fn utilization_before(&self, index: usize) -> Option<f64> {
        self.utilization(self.cluster_demand[index], self.capacities[index]).filter(|_| !self.has_audience)
    }

    fn utilization(&self, demand: f64, capacity: Option<f64>) -> Option<f64> {
        Some(demand * self.load_per_demand? / capacity?)
    }

    /// Returns the number of ranked lists over all groups. The time to simulate rebalancing grows with it.
    pub fn list_count(&self) -> usize {
        self.groups.iter().map(|group| group.weights.lists.len()).sum()
    }

    /// Returns the clusters whose pools were rebuilt for `after`, and so may differ from the baseline.
    fn changed_clusters(&self, after: &Snapshot) -> Vec<ClusterId> {
        let pools = |snapshot: &'_ Snapshot, id: &ClusterId| Arc::as_ptr(&snapshot.pools[*id]);
        self.before.plan.inventory.ids().filter(|id| pools(self.before, id) != pools(after, id)).collect()
    }

    /// Omits the groups without a critical service.
    fn sum_critical_demand(&self) -> f64 {
        let noncritical = self.groups.iter().filter(|group| group.critical_count == 0);
        let omitted: f64 = noncritical.map(|group| group.demand * group.relative_demand).sum();
        self.cluster_demand.iter().sum::<f64>() - omitted
    }

    /// Adds `flows` to `score`, and moves their demand in `immediate`, each cluster's demand right after the
    /// failure.
    fn accumulate_flows(
        &self,
        group: &BaselineGroup<'_>,
        flows: &[ClientFlow],
        score: &mut ImpactScore,
        immediate: &mut [f64],
    ) {
        if flows.is_empty() {
            return;
        }

        let total = self.sum_critical_demand();
        let service_count = (self.critical_count as f64).max(1.0);
        let ratio = |amount: f64, denominator: f64| amount / denominator.max(f64::MIN_POSITIVE);
        let count = group.critical_count as f64;
        let mut lost = 0.0;
        let mut weighted = QueryImpact::default();

        for flow in flows {
            let share = flow.share.combined_share(group.weights.has_clients);
            let delta = flow.deltas.iter().map(|(delta, weight)| delta * weight).sum::<f64>();
            score.added_ms += delta * count / service_count;

            let ClientAssignment::Healthy(from) = flow.from else { continue };
            let client_rate = ratio(flow.weighted_share, share) * self.query_rate(from);
            let rate = group.demand * client_rate;
            immediate[usize::from(from.0)] -= share * rate;
            if let ClientAssignment::Healthy(to) = flow.to {
                immediate[usize::from(to.0)] += share * rate;
                score.moved += share * count / service_count;
                weighted.moved += ratio(share * rate, total);
                weighted.added_ms += ratio(delta * rate, total);
            } else {
                lost += share;
                weighted.unanswered += ratio(share * client_rate, group.relative_demand);
            }
        }

        if group.critical_count == 0 {
            return;
        }
        score.unanswered = score.unanswered.max(lost);
        if self.basis != DemandBasis::Addresses {
            score.weighted.moved += weighted.moved;
            score.weighted.added_ms += weighted.added_ms;
            score.weighted.unanswered = score.weighted.unanswered.max(weighted.unanswered);
        }
    }

    /// Normally reevaluates only the clients of the `changed` clusters. Reevaluates all if one of them now
    /// accepts more clients, because it has put nodes in hold-down back in rotation.
    fn compute_flows(
        &self,
        group: &BaselineGroup<'_>,
        after: &Snapshot,
        changed: &[ClusterId],
    ) -> Vec<ClientFlow> {
        let route = group.route;
        let plan = &*self.before.plan;
        // The cluster's availability before and after, fleet-wide and for each probe region that disagrees.
        let views = |id: ClusterId| {
            self.before
                .all_regional_pools()
                .zip(after.all_regional_pools())
                .map(move |(old, new)| [old, new].map(|pools| pools[id].pool(route.kind).pool))
        };
        let has_opened =
            changed.iter().any(|id| views(*id).any(|[old, new]| new.open_slots & !old.open_slots != 0));
        // Limited clusters divide the clients that none accepts, so any change can move those.
        let has_limit = self.before.pools.iter().any(|pools| pools.client_limit().is_some());
        let affected: Vec<ClusterId> = match has_opened || has_limit {
            true => plan.inventory.ids().collect(),
            false => changed.iter().copied().filter(|id| views(*id).any(|[old, new]| old != new)).collect(),
        };

        let served = affected.iter().flat_map(|id| group.assignments.assigned_slots(*id));
        let mut served = served.peekable();
        if served.peek().is_none() {
            return Vec::new();
        }

        let mut flows: BTreeMap<(ClientAssignment, ClientAssignment), ClientFlow> = BTreeMap::new();
        let lists = &plan.map(route.map).policy_map.lists;
        let assigner = SlotAssigner::new(after, route);
        for AssignedSlots { list: list_index, slots, assignment: from } in served {
            let list = &lists[*list_index as usize];
            let shares = &group.weights.lists[*list_index as usize];
            let mut moved: BTreeMap<ClientAssignment, ClientShare> = BTreeMap::new();
            assigner.for_each_slot((list, *list_index), *slots, |slot, to, _| {
                moved.entry(to).or_default().add(shares[usize::from(slot)]);
            });
            for (to, share) in moved.into_iter().filter(|(to, _)| to != from) {
                let flow = flows.entry((*from, to)).or_insert_with(|| ClientFlow::new(*from, to));
                let weight = share.combined_share(group.weights.has_clients);
                flow.share.add(share);
                flow.weighted_share += weight * group.list_rates[*list_index as usize];
                let (Some(mean_ms), Some(from), Some(to)) =
                    (added_cost_ms(list, *from, to), from.cluster(), to.cluster())
                else {
                    continue;
                };
                let sampled = group.rtts.added_ms(*list_index, from, to);
                if sampled.is_empty() {
                    flow.deltas.push((mean_ms, weight));
                }
                flow.deltas.extend(sampled.into_iter().map(|(ms, fraction)| (ms, fraction * weight)));
            }
        }
        flows.into_values().collect()
    }

    fn build_service_impact(
        &self,
        group: &BaselineGroup<'_>,
        after: &Snapshot,
        mut flows: Vec<ClientFlow>,
        changed: &[ClusterId],
    ) -> ServiceImpact {
        let before = self.before;
        let route = group.route;
        let has_clients = group.weights.has_clients;
        let plan = &*before.plan;
        let service = plan.service(route.service);
        let policy = plan.policy(service.policy);
        let group_demand = group.relative_demand;

        let query_share = |share: ClientShare, from: ClientAssignment| match from {
            ClientAssignment::Healthy(from) if group_demand > 0.0 => {
                share.combined_share(has_clients) * self.query_rate(from) / group_demand
            }
            _ => 0.0,
        };
        let breakdown = |share: ClientShare, queries: f64| ShareBreakdown {
            share: share.combined_share(has_clients),
            ipv4: share.v4,
            ipv6: share.v6,
            queries: (self.basis == DemandBasis::Queries).then_some(queries),
            by_size: None,
        };
        let sum = |predicate: fn(&ClientFlow) -> bool| {
            let mut sum = ClientShare::default();
            let mut query_sum = 0.0;
            for flow in flows.iter().filter(|flow| predicate(flow)) {
                sum.add(flow.share);
                query_sum += query_share(flow.share, flow.from);
            }
            breakdown(sum, query_sum)
        };

        let moved = sum(ClientFlow::is_cluster_change);
        let unanswered = sum(ClientFlow::loses_answer);

        flows.sort_by(|a, b| {
            b.share.combined_share(has_clients).total_cmp(&a.share.combined_share(has_clients))
        });
        let moves = flows.into_iter().map(|flow| {
            let breakdown = breakdown(flow.share, query_share(flow.share, flow.from));
            flow.into_move(plan, breakdown, policy)
        });
        let moves = moves.collect();

        let key = |id: ClusterId| plan.inventory.cluster(id).key.to_string();
        let short = changed.iter().copied().filter(|id| {
            let status = |snapshot: &Snapshot| snapshot.pool(*id, route).pool.status;
            policy.clusters.contains(id)
                && status(after) == PoolStatus::BelowMinNodes
                && status(before) != PoolStatus::BelowMinNodes
        });

        ServiceImpact {
            services: group.names.clone(),
            is_critical: group.critical_count > 0,
            family: route.rtype_name(),
            policy: service.policy_key.to_string(),
            moved,
            moves,
            unanswered,
            all_down: match route.all_down {
                AllDownAction::ServeAll => "serve-all".into(),
                AllDownAction::ServFail => "servfail".into(),
                AllDownAction::Fallback(cluster) => format!("fallback to {}", key(cluster)),
            },
            short: short.map(key).collect(),
            thinned: self.find_degraded_clusters(group, after, changed),
        }
    }

    /// Returns the `changed` clusters that still serve clients of `group`, each with its nodes' shares before
    /// and after.
    fn find_degraded_clusters(
        &self,
        group: &BaselineGroup<'_>,
        after: &Snapshot,
        changed: &[ClusterId],
    ) -> Vec<DegradedCluster> {
        let before = self.before;
        let route = group.route;
        let has_clients = group.weights.has_clients;
        let inventory = &before.plan.inventory;
        let touched = changed.iter().copied().filter(|id| group.cluster_shares[usize::from(id.0)] > 0.0);
        let touched: Vec<ClusterId> = touched.collect();
        if touched.is_empty() {
            return Vec::new();
        }
        let assignments = RouteAssignments::new(after, route, &group.weights);
        let describe = |id: ClusterId| {
            if assignments.cluster_share(id).combined_share(has_clients) <= 0.0 {
                return None;
            }

            // A full node is in no answer, but its connected clients are lost with it.
            let loses_full_node = !before.pool(id, route).omitted.is_subset(after.pool(id, route).omitted);
            let with_full_nodes = loses_full_node.then(|| before.with_omitted_nodes());
            let before = with_full_nodes.as_ref().unwrap_or(before);

            let lost =
                Self::failed_answer_share(before, group, id, &self.removed_addresses(route, id, after));
            let shares =
                [(before, &group.assignments), (after, &assignments)].map(|(snapshot, assignments)| {
                    compute_node_shares(assignments, snapshot, route, id, has_clients)
                });
            let cluster = inventory.cluster(id);
            let nodes = cluster.nodes.iter().zip(shares[0].iter().zip(&shares[1]));
            let nodes = nodes.map(|(node, (before, after))| NodeShare {
                node: node.key.to_string(),
                before: *before,
                after: *after,
            });
            Some(DegradedCluster { cluster: cluster.key.to_string(), lost, nodes: nodes.collect() })
        };
        touched.into_iter().filter_map(describe).collect()
    }

    /// Returns the addresses of cluster `id` that are no longer served `after` the failure, as concatenated
    /// bytes.
    fn removed_addresses(&self, route: &ServiceRoute, id: ClusterId, after: &Snapshot) -> Vec<u8> {
        let [old, new] = [self.before, after].map(|snapshot| snapshot.pool(id, route).sets_in_rotation());
        let members = self.before.plan.inventory.cluster(id).members(route.family);
        let removed = members.filter(|(_, address)| old.contains(address.ip) && !new.contains(address.ip));
        removed
            .flat_map(|(_, address)| match address.ip {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            })
            .collect()
    }

    /// Returns the share of the answers from cluster `id` that contained one of the `removed` addresses
    /// (concatenated bytes).
    fn failed_answer_share(
        before: &Snapshot,
        group: &BaselineGroup<'_>,
        id: ClusterId,
        removed: &[u8],
    ) -> f64 {
        let mut lost = 0.0;
        let mut total = 0.0;
        let address_len = if group.route.family == IpFamily::V4 { 4 } else { 16 };
        group.assignments.for_each_answer(
            before,
            group.route,
            id,
            group.weights.has_clients,
            |bytes, share| {
                total += share;
                let is_removed =
                    |address| removed.chunks_exact(address_len).any(|removed| removed == address);
                lost += if bytes.chunks_exact(address_len).any(is_removed) { share } else { 0.0 };
            },
        );
        if total > 0.0 { lost / total } else { 0.0 }
    }
}

/// Zeroes each value that is so small relative to `total` that it can only be a rounding error.
fn clear_rounding_errors(demand: &mut [f64], total: f64) {
    demand.iter_mut().filter(|demand| **demand < ROUNDING_TOLERANCE * total).for_each(|demand| *demand = 0.0);
}
