//! Decides how much load the clients of a baseline cause.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{BaselineGroup, ImpactBaseline};
use crate::authority::impact::assignment::{ClientAssignment, assign_slot, iter_slots};
use crate::authority::impact::cluster_sizes::{
    estimate_sizes, fill_fraction, find_filled_cluster, find_reference_clusters,
};
use crate::authority::impact::map_overlay::MapOverlays;
use crate::authority::impact::route_succession::{is_same_map, pair_routes};
use crate::authority::plan::groups::MINOR_DEMAND_RATIO;
use crate::authority::plan::{Plan, RouteRole, RoutingMap, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::topology::cluster::{ClusterId, Inventory};

/// How clients are weighted. Each service is also weighted by its `demand`.
#[derive(Clone, Debug, PartialEq)]
pub enum DemandModel {
    /// With all nodes up and without traffic shares, each cluster that has its own nodes and clients is at the peak
    /// utilization, unless a tiny rule or a small `demand` shows that it has less. If none of them has a capacity, all
    /// client addresses count equally, and the busiest cluster is at the peak utilization.
    ClusterSize,
    /// By a server's answer counts per cluster key. A cluster's count is divided among its clients, and the busiest
    /// cluster is at the peak utilization.
    AnswerCounts(BTreeMap<Arc<str>, u64>),
}

/// What a baseline's clients are weighted by, once its [`DemandModel`] has been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DemandBasis {
    Addresses,
    ClusterSize,
    Queries,
}

impl ImpactBaseline<'_> {
    pub(super) fn apply_demand_model(&mut self, model: &DemandModel, peak_utilization: f64) {
        let peak_percent = peak_utilization * 100.0;
        if *model == DemandModel::ClusterSize && self.weight_by_size() {
            self.update_cluster_demand();
            self.load_per_demand = Some(peak_utilization);
            self.demand_source = format!(
                "estimated by assuming that each of your clusters with clients of its own is at \
                 {peak_percent:.0}% of its `capacity` while all nodes are up (`--live` uses a running \
                 server's queries instead)"
            );
            return;
        }

        self.update_cluster_demand();
        let source = match model {
            DemandModel::ClusterSize => {
                "estimated from each service's `demand`, with all client addresses weighted equally"
            }
            DemandModel::AnswerCounts(counts) => {
                self.weight_by_answers(counts);
                self.update_cluster_demand();
                "based on the number of queries that the running server routed to each cluster"
            }
        };

        let clusters = self.before.plan.inventory.clusters.iter().zip(&self.cluster_demand);
        let ratios = clusters.filter_map(|(cluster, demand)| Some(demand / cluster.total_capacity()? as f64));
        let max_ratio = ratios.fold(0.0, f64::max);
        if max_ratio > 0.0 {
            self.load_per_demand = Some(peak_utilization / max_ratio);
            self.demand_source =
                format!("{source}; the busiest cluster is assumed to be at {peak_percent:.0}% of capacity");
        } else {
            self.demand_source =
                format!("{source}; `capacity` is not set on any cluster that receives traffic");
        }
    }

    /// Gives each client the demand that it has in `old`. A new name or address family, or another `demand`, adds no clients,
    /// and so changes no load.
    pub(super) fn copy_demand_from(&mut self, old: &ImpactBaseline<'_>, overlays: &mut MapOverlays<'_>) {
        let inherited = self.inherit_demand(old);
        for (group, sources) in self.groups.iter_mut().zip(&inherited) {
            group.demand = sources.values().sum();
        }

        let unit_factor = find_unit_factor(&old.before.plan.inventory, &self.before.plan.inventory);
        self.load_per_demand = old.load_per_demand.map(|load| load * unit_factor);
        if old.basis == DemandBasis::ClusterSize {
            self.basis = DemandBasis::ClusterSize;
            let before = self.before;
            for (group, sources) in self.groups.iter_mut().zip(&inherited) {
                group.list_rates = old.translate_rates(group, sources, &before.plan, overlays);
            }
        }
        self.update_cluster_demand();
    }

    /// Returns, for each group, the demand that it takes over from the groups of `old`, by their index.
    fn inherit_demand(&self, old: &ImpactBaseline<'_>) -> Vec<BTreeMap<usize, f64>> {
        let mut inherited = vec![BTreeMap::<usize, f64>::new(); self.groups.len()];
        for pair in pair_routes(&old.before.plan, &self.before.plan, &[]) {
            // It is unknown how many clients have IPv6 or use an alias, so their load stays with the service's A records.
            if pair.old.is_steering()
                && pair.continuation.is_complete()
                && let (Some(source), Some(heir)) = (old.find_group(pair.old), self.find_group(pair.new))
            {
                *inherited[heir].entry(source).or_default() +=
                    old.before.plan.service(pair.old.service).demand;
            }
        }
        inherited
    }

    /// The route of a backup name belongs to the group of its service.
    fn find_group(&self, route: &ServiceRoute) -> Option<usize> {
        let key = self.before.plan.choice_key(&ServiceRoute { role: RouteRole::Steering, ..*route });
        self.group_indexes.get(&(key, route.sticky)).copied()
    }

    /// Returns the list rates for `new_group`, which belongs to `new_plan` and has inherited the demand in `sources`.
    fn translate_rates(
        &self,
        new_group: &BaselineGroup<'_>,
        sources: &BTreeMap<usize, f64>,
        new_plan: &Plan,
        overlays: &mut MapOverlays<'_>,
    ) -> Vec<f64> {
        let old_plan = &*self.before.plan;
        let new_map = new_group.map(new_plan);

        let mut rates = vec![0.0; new_group.list_rates.len()];
        for (old_index, demand) in sources {
            let group = &self.groups[*old_index];
            let translated = average_rates(&group.list_rates, [group.map(old_plan), new_map], overlays);
            for (rate, translated) in rates.iter_mut().zip(translated) {
                *rate += translated * demand / new_group.demand;
            }
        }
        rates
    }

    /// Sets the list rates so that the demand of each cluster's market is at most its size. Returns `false`, and changes
    /// nothing, if no cluster with its own nodes has both clients and a capacity.
    fn weight_by_size(&mut self) -> bool {
        let before = self.before;
        let plan = &*before.plan;
        let inventory = &plan.inventory;
        let healthy = Snapshot::all_up(Arc::clone(&before.plan));
        let homes: Vec<Vec<Option<ClusterId>>> =
            self.groups.iter().map(|group| group.find_homes(&healthy)).collect();

        let spaces = self.sum_demand_by_cluster(&homes);
        let has_sizes = inventory.clusters.iter().zip(&spaces).any(|(cluster, space)| {
            *space > 0.0 && !cluster.is_external() && cluster.total_capacity().is_some()
        });
        if !has_sizes {
            return false;
        }

        let mut references = Vec::new();
        let mut filled: Vec<Vec<Option<ClusterId>>> = Vec::new();
        for (group, homes) in self.groups.iter().zip(&homes) {
            let group_references = find_reference_clusters(&group.map(plan).policy_map, homes, inventory);
            let lists = homes.iter().zip(&group_references);
            filled.push(
                lists.map(|(home, reference)| find_filled_cluster(*home, *reference, inventory)).collect(),
            );
            references.push(group_references);
        }

        let markets = self.sum_demand_by_cluster(&filled);
        let mut rates = estimate_sizes(inventory);
        let fills = self.estimate_fills(&filled).into_iter().zip(self.limit_fills_by_demand(&rates));
        for ((rate, (fill, limit)), market) in rates.iter_mut().zip(fills).zip(markets) {
            *rate = if market > 0.0 { *rate * fill * limit / market } else { 0.0 };
        }

        for (group, references) in self.groups.iter_mut().zip(references) {
            for (rate, reference) in group.list_rates.iter_mut().zip(references) {
                *rate = reference.map_or(0.0, |id| rates[usize::from(id.0)]);
            }
        }
        self.basis = DemandBasis::ClusterSize;
        true
    }

    /// Returns the demand without list rates by cluster ID. `clusters` has, for each group, the cluster that each list counts for.
    fn sum_demand_by_cluster(&self, clusters: &[Vec<Option<ClusterId>>]) -> Vec<f64> {
        let mut demand = vec![0.0; self.query_rates.len()];
        for (group, clusters) in self.groups.iter().zip(clusters) {
            for (list, cluster) in clusters.iter().enumerate() {
                if let Some(id) = cluster {
                    demand[usize::from(id.0)] += group.address_share(list, u64::MAX) * group.demand;
                }
            }
        }
        demand
    }

    /// Returns the fraction of each cluster that its own clients fill. It is below 1 for a standby whose only clients
    /// are a few networks, or those of a service with less `demand` than the one that it stands by for.
    fn estimate_fills(&self, filled: &[Vec<Option<ClusterId>>]) -> Vec<f64> {
        let mut served = vec![0.0_f64; self.query_rates.len()];
        let mut largest = vec![f64::MIN_POSITIVE; served.len()];
        for (group, filled) in self.groups.iter().zip(filled) {
            let mut shares = vec![0.0; served.len()];
            for (list, cluster) in filled.iter().enumerate() {
                if let Some(id) = cluster {
                    shares[usize::from(id.0)] += group.address_share(list, u64::MAX);
                }
            }

            for (served, share) in served.iter_mut().zip(shares) {
                *served = served.max(group.demand * fill_fraction(share));
            }
            for id in group.map(&self.before.plan).candidates.iter() {
                let index = usize::from(id.0);
                largest[index] = largest[index].max(group.demand);
            }
        }
        served.iter().zip(largest).map(|(served, largest)| (served / largest).min(1.0)).collect()
    }

    /// Returns the fraction of each cluster that the `demand` of its services can fill, if the service with the highest
    /// one fills its own clusters. An ingest role has the links of the edges, but not their traffic. Any other cluster
    /// is taken to be sized for its services, unless they are minor.
    fn limit_fills_by_demand(&self, sizes: &[f64]) -> Vec<f64> {
        let plan = &*self.before.plan;
        let own_clusters = |map: u16| {
            plan.map(map).candidates.iter().filter(|id| !plan.inventory.cluster(**id).is_external())
        };

        // By map, the highest `demand` of a service, and the size of its clusters.
        let mut uses: BTreeMap<u16, (f64, f64)> = BTreeMap::new();
        for route in plan.routes.iter().filter(|route| route.is_steering()) {
            let size = || own_clusters(route.map).map(|id| sizes[usize::from(id.0)]).sum();
            let (demand, _) = uses.entry(route.map).or_insert_with(|| (0.0, size()));
            *demand = demand.max(plan.service(route.service).demand);
        }
        let (top_demand, top_size) =
            uses.values().copied().fold((0.0, 0.0), |top, other| if other > top { other } else { top });

        let mut limits = vec![0.0_f64; sizes.len()];
        for (map, (demand, size)) in uses {
            let limit = if demand < top_demand && top_size > 0.0 {
                demand / top_demand * top_size / size
            } else {
                1.0
            };
            for id in own_clusters(map) {
                let is_limited =
                    plan.inventory.cluster(*id).role.is_some() || demand <= MINOR_DEMAND_RATIO * top_demand;
                let highest = &mut limits[usize::from(id.0)];
                *highest = highest.max(if is_limited { limit.min(1.0) } else { 1.0 });
            }
        }
        limits
    }

    /// `cluster_demand` must be that of the address space.
    fn weight_by_answers(&mut self, counts: &BTreeMap<Arc<str>, u64>) {
        let total_count: u64 = counts.values().sum();
        let total_space: f64 = self.cluster_demand.iter().sum();
        let mean = total_space / (total_count as f64).max(1.0);

        let clusters = self.before.plan.inventory.clusters.iter().zip(&self.cluster_demand);
        for (rate, (cluster, space)) in self.query_rates.iter_mut().zip(clusters) {
            let count = counts.get(&cluster.key).copied().unwrap_or(0) as f64;
            *rate = if *space > 0.0 { count * mean / space } else { 0.0 };
        }
        self.basis = DemandBasis::Queries;
    }

    /// Derives the demand of groups and clusters from the list rates and the query rates.
    pub(super) fn update_cluster_demand(&mut self) {
        let before = self.before;
        self.cluster_demand = vec![0.0; self.query_rates.len()];
        for group in &mut self.groups {
            group.relative_demand = 0.0;
            for id in before.plan.inventory.ids() {
                let index = usize::from(id.0);
                let demand = group.weighted_share(id) * self.query_rates[index];
                group.relative_demand += demand;
                self.cluster_demand[index] += demand * group.demand;
            }
        }
    }
}

impl BaselineGroup<'_> {
    pub(super) fn map<'p>(&self, plan: &'p Plan) -> &'p RoutingMap {
        plan.map(self.route.map)
    }

    fn find_homes(&self, healthy: &Snapshot) -> Vec<Option<ClusterId>> {
        let lists = self.map(&healthy.plan).policy_map.lists.iter().zip(0..);
        lists.map(|list| assign_slot(healthy.service_view(self.route), list, 0).0.healthy_cluster()).collect()
    }

    /// Bit n of `slots` selects slot n.
    fn address_share(&self, list: usize, slots: u64) -> f64 {
        let shares = &self.weights.lists[list];
        iter_slots(slots).map(|slot| shares[usize::from(slot)].combined_share(self.weights.has_clients)).sum()
    }

    /// Returns the share of the clients that get healthy nodes of `cluster`, weighted by their list rates.
    fn weighted_share(&self, cluster: ClusterId) -> f64 {
        let mut share = 0.0;
        for assigned in self.assignments.assigned_slots(cluster) {
            if assigned.assignment == ClientAssignment::Healthy(cluster) {
                let list = assigned.list as usize;
                share += self.address_share(list, assigned.slots) * self.list_rates[list];
            }
        }
        share
    }
}

/// Returns the factor that converts a load in the unit of the `old` capacities. If only one version has link speeds, the
/// typical node is taken to be unchanged.
fn find_unit_factor(old: &Inventory, new: &Inventory) -> f64 {
    let has_link_speed =
        |inventory: &Inventory| inventory.clusters.iter().any(|cluster| cluster.has_link_speed);
    if has_link_speed(old) == has_link_speed(new) {
        return 1.0;
    }

    let [old_capacities, new_capacities] = [old, new].map(list_machine_capacities);
    let mut pairs: Vec<(f64, f64)> = old_capacities
        .iter()
        .filter_map(|(name, old)| Some((new_capacities.get(name)? / old, *old)))
        .collect();
    pairs.sort_by(|a, b| a.0.total_cmp(&b.0));

    // The median is weighted, because the small machines of another role would otherwise decide it.
    let mut remaining = pairs.iter().map(|(_, weight)| weight).sum::<f64>() / 2.0;
    for (ratio, weight) in pairs {
        remaining -= weight;
        if remaining <= 0.0 {
            return ratio;
        }
    }

    let total = |inventory: &Inventory| estimate_sizes(inventory).iter().sum::<f64>();
    total(new) / total(old)
}

/// Returns each machine's highest capacity in any role, by site and name.
fn list_machine_capacities(inventory: &Inventory) -> BTreeMap<(&str, &str), f64> {
    let mut capacities = BTreeMap::new();
    for (cluster, node) in inventory.nodes().filter(|(cluster, _)| !cluster.is_external()) {
        let Some(capacity) = cluster.node_capacity(node) else { continue };
        let highest = capacities.entry((&**cluster.site_key(), &*node.key)).or_insert(capacity);
        *highest = capacity.max(*highest);
    }
    capacities
}

/// Returns, for each list of the `new` map, the mean rate that its clients have in the `old` one.
fn average_rates(
    old_rates: &[f64],
    [old, new]: [&RoutingMap; 2],
    overlays: &mut MapOverlays<'_>,
) -> Vec<f64> {
    if is_same_map(old, new) {
        return old_rates.to_vec();
    }

    let mut shares = vec![0.0_f64; new.policy_map.lists.len()];
    let mut demands = shares.clone();
    for overlay in overlays.by_family() {
        let total = overlay.total;
        overlay.for_each_overlap([&old.policy_map, &new.policy_map], |[from, to], overlap, fraction| {
            let share = overlap.count * fraction / total;
            shares[to as usize] += share;
            demands[to as usize] += share * old_rates[from as usize];
        });
    }
    demands.iter().zip(shares).map(|(demand, share)| if share > 0.0 { demand / share } else { 0.0 }).collect()
}
