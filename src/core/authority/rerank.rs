//! Reranks the ranked lists of a whole plan: applies penalties for degraded paths, and balances clients
//! across clusters by load.
//!
//! Runs once a second with the current snapshot and the latest measurements, outside the publisher thread.

mod failing_open;
mod implausible_loads;
mod missing_loads;
mod omitted_nodes;
mod overloads;
pub mod quality_moves;
mod remap;
pub mod reports;
mod reserves;
pub mod shedding;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::failing_open::{FailOpenLists, FailOpenTracker};
use self::implausible_loads::ImplausibleLoadTracker;
pub use self::missing_loads::LoadSourceKind;
use self::missing_loads::MissingLoadTracker;
use self::overloads::OverloadTracker;
use self::remap::PlanRemap;
pub(crate) use self::remap::remap_reranking;
use self::reports::{ClusterReports, NodeReports};
use self::reserves::{FinishedStep, ReserveTracker};
use crate::authority::capacity::{CapacityTracker, ClusterAvailability};
use crate::authority::plan::{Plan, ServiceGroup};
use crate::authority::snapshot::Snapshot;
use crate::health::quality::{PathQualityByFamily, ReportedLoad};
use crate::steering::balance::balancer::{LoadBalancer, PreviousList};
use crate::steering::balance::demand::LearnedDemand;
use crate::steering::balance::input::{BalanceInput, ClusterCapacity, RANKS_MAX, WeightedList};
use crate::steering::balance::output::{
    BalanceRole, BalanceSummary, ClusterBalance, StartRanks, share_if_modified,
};
use crate::steering::balance::settings::BalanceConfig;
use crate::steering::client_classes::RankedList;
use crate::steering::rerank::{
    PathPenalty, RankAdjustments, RerankedGroup, RerankedList, SecondChoicesByList, rerank,
    sort_slots_by_rank,
};
use crate::steering::reserve::ReserveLevel;
use crate::steering::rules::Policy;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId, Node};

/// Computes the current order of the ranked lists, and holds the history that dampens changes.
#[derive(Clone, Debug, Default)]
pub struct Reranker {
    plan: Arc<Plan>,
    balancer: Option<LoadBalancer>,
    last_step: Option<Instant>,
    capacity_tracker: CapacityTracker,
    fail_open_tracker: FailOpenTracker,
    fail_open_lists: FailOpenLists,
    reserve_tracker: ReserveTracker,
    /// Predictions do not cover backup names, and so need no second choices.
    is_prediction: bool,
    overload_tracker: OverloadTracker,
    missing_load_tracker: MissingLoadTracker,
    implausible_load_tracker: ImplausibleLoadTracker,
    /// The full capacity of each cluster in the last step.
    nominal_capacities: Vec<Option<f64>>,
    /// The slots that the last step found open, by cluster and pool kind.
    open_slots: Vec<Vec<u64>>,
    /// The penalty of each cluster, by group.
    penalties: Vec<Vec<PathPenalty>>,
    /// In a fleet, the penalties for the clients of each vantage region, indexed by region, group and
    /// cluster.
    regional_penalties: Vec<Vec<Vec<PathPenalty>>>,
    /// The weight of each list's clients, by group.
    weights: Vec<Vec<f64>>,
    /// A reload that the next step passes on to the balancer.
    pending_remap: Option<BalancerRemap>,
    /// Cluster demand that a previous run learned, by cluster key. Held until the first plan is loaded.
    restored_demand: HashMap<Arc<str>, LearnedDemand>,
}

/// The list in the old plan that a list corresponds to after a reload.
#[derive(Clone, Copy, Debug)]
struct ListOrigin {
    /// The old list's row in the balancer's table.
    row: usize,
    group: usize,
    list: usize,
    /// The old weight of the list's group divided by its new weight. Weights are shares of total demand, so
    /// they change when other services are added or removed, even if this group's demand does not.
    weight_ratio: f64,
}

/// How the lists and clusters of the new plan correspond to those of the old plan.
#[derive(Clone, Debug)]
struct BalancerRemap {
    settings: BalanceConfig,
    old_plan: Arc<Plan>,
    /// For each row of the balancer's new table, the corresponding old list.
    lists: Vec<Option<ListOrigin>>,
    clusters: Vec<Option<ClusterId>>,
}

/// Path and load measurements at one point in time.
#[derive(Clone, Debug, Default)]
pub struct RerankMeasurements {
    /// Path measurements by cluster. Clusters beyond the end of this list have none.
    pub paths: Vec<PathQualityByFamily>,
    /// In a fleet, the measurements of each region's vantage points, by region and cluster. If empty, `paths`
    /// applies to all clients.
    pub regional_paths: Vec<Vec<PathQualityByFamily>>,
    /// The loads that nodes reported.
    pub loads: Vec<ReportedLoad>,
}

impl Reranker {
    /// `learned` is each cluster's demand from before the restart, by cluster key.
    pub fn from_learned_demand(learned: HashMap<Arc<str>, LearnedDemand>) -> Reranker {
        Reranker { restored_demand: learned, ..Reranker::default() }
    }

    pub(crate) fn for_prediction() -> Reranker {
        Reranker { is_prediction: true, ..Reranker::default() }
    }

    /// Returns `snapshot`, which has a simulated change, with the answers that follow the next step. `measurements` are
    /// those of the last one.
    pub fn predict_next_step(
        mut self,
        mut snapshot: Snapshot,
        measurements: &RerankMeasurements,
    ) -> Snapshot {
        let Some(now) = self.last_step else { return snapshot };
        self.is_prediction = true;

        // Each step opens one level of reserves.
        for _ in 0..=ReserveLevel::ALL.len() {
            let adjustments = self.rerank_lists(&snapshot, measurements, now);
            let is_final = adjustments.open_reserves == snapshot.rank_adjustments.open_reserves;
            snapshot.assume_adjustments(adjustments);
            if is_final {
                break;
            }
        }
        snapshot
    }

    /// Continues the alert of an earlier run about the missing load of `cluster`. An alert about a check continues only if
    /// the configuration still has a `load`.
    pub fn restore_missing_load(&mut self, cluster: Arc<str>, source: LoadSourceKind) {
        self.missing_load_tracker.restore(cluster, source);
    }

    /// Stops expecting the load reports that no `load` key requires, until they have been steady again.
    pub fn forget_past_reports(&mut self) {
        self.missing_load_tracker.forget_past_reports();
    }

    /// Returns whether a cluster has closed since the last step. Until the next one, all of its clients get the
    /// nearest other cluster, where they then stay.
    pub fn has_unbalanced_failover(&self, snapshot: &Snapshot) -> bool {
        let clusters = self.open_slots.iter().zip(&snapshot.pools);
        let mut pools = clusters.flat_map(|(before, pools)| before.iter().zip(&pools.pools));
        self.balancer.is_some() && pools.any(|(before, pool)| *before != 0 && pool.pool.open_slots == 0)
    }

    /// Updates the path penalties, advances the load balancer by one step, and returns the resulting
    /// adjustments.
    pub fn rerank_lists(
        &mut self,
        snapshot: &Snapshot,
        measurements: &RerankMeasurements,
        now: Instant,
    ) -> RankAdjustments {
        let reports = NodeReports::new(snapshot, &measurements.loads, now);
        let node_load =
            |cluster: &Cluster, node: &Node| Some(reports.get(&cluster.key, &node.key)?.utilization);
        self.fail_open_lists = self.fail_open_tracker.update(snapshot, now);
        let pools = self.fail_open_lists.assume_served_nodes_up(snapshot);
        let availability = match snapshot.plan.balance {
            Some(_) => self.capacity_tracker.compute_availability(&snapshot.plan, &pools, node_load),
            None => Vec::new(),
        };
        let capacities: Vec<_> = availability.iter().map(|cluster| cluster.nominal_capacity).collect();
        // The balancer derives its assumed demand from the capacities, so a cluster that grows with
        // `capacity_per_node` is handled like a reload that raises `capacity`.
        if !Arc::ptr_eq(&self.plan, &snapshot.plan) || capacities != self.nominal_capacities {
            self.nominal_capacities = capacities;
            self.switch_plan(&snapshot.plan);
        }

        let plan = Arc::clone(&self.plan);
        let mut state = std::mem::take(&mut self.penalties);
        let penalties =
            update_penalties(&plan, &mut state, &measurements.paths, snapshot.isolated_since.is_some(), now);
        // A new region starts with the fleet-wide penalties.
        self.regional_penalties.resize(measurements.regional_paths.len(), state.clone());
        self.penalties = state;
        let regional = self.regional_penalties.iter_mut().zip(&measurements.regional_paths);
        let regional: Vec<_> =
            regional.map(|(state, paths)| update_penalties(&plan, state, paths, false, now)).collect();

        let is_all_zero = |group_penalties: &Vec<f32>| group_penalties.iter().all(|ms| *ms == 0.0);
        let mut reranking =
            RankAdjustments { penalties, vantage_penalties: regional, ..RankAdjustments::default() };
        let mut ranks = vec![0; plan.inventory.clusters.len()];
        let lists: Vec<Vec<PenalizedList>> = plan
            .steering_groups()
            .iter()
            .enumerate()
            .map(|(index, group)| {
                let policy_map = &plan.map(group.map).policy_map;
                let is_unpenalized = is_all_zero(&reranking.penalties[index]);
                let unpenalized_regions: Vec<bool> = reranking
                    .vantage_penalties
                    .iter()
                    .map(|regional| is_all_zero(&regional[index]))
                    .collect();
                let penalize = |(list, list_index)| {
                    let vantage = policy_map.vantage_for_list(list_index);
                    let is_region_unpenalized =
                        vantage.and_then(|vantage| unpenalized_regions.get(usize::from(vantage)));
                    if *is_region_unpenalized.unwrap_or(&is_unpenalized) {
                        return PenalizedList::default();
                    }
                    let group_penalties = &reranking.penalties_for(vantage)[index];
                    PenalizedList::new(list, |id| group_penalties[usize::from(id.0)], &mut ranks)
                };
                policy_map.lists.iter().zip(0..).map(penalize).collect()
            })
            .collect();

        let elapsed =
            self.last_step.replace(now).map(|last| now.saturating_duration_since(last)).unwrap_or_default();
        let balance = self.balance_load(snapshot, &availability, &lists, &reports, elapsed, now);
        let groups = self.build_reranked_groups(&plan, lists);

        if reranking.penalties.iter().all(is_all_zero) {
            reranking.penalties = Vec::new();
        }
        if reranking.vantage_penalties.iter().flatten().all(is_all_zero) && reranking.penalties.is_empty() {
            reranking.vantage_penalties = Vec::new();
        }

        let (summary, second_choices) = balance.unwrap_or_default();
        let shares = plan.inventory.clusters.iter().zip(summary.shed_shares);
        let shed_shares =
            shares.filter_map(|(cluster, share)| Some((Arc::clone(&cluster.key), share?))).collect();
        let is_spread_limited = summary.spread_limits.iter().any(|limit| *limit < SLOTS)
            && plan.steering_groups().iter().any(|group| has_spread_answers(&plan, group));
        let overloads = self.overload_tracker.update(snapshot, &reports, elapsed);
        let node_relief = omitted_nodes::relieve_nodes(snapshot, &reports, now);
        RankAdjustments {
            groups,
            cluster_balances: summary.clusters,
            shortage: summary.shortage,
            open_reserves: self.reserve_tracker.open_reserves(),
            second_choices,
            spread_limits: if is_spread_limited { summary.spread_limits } else { Vec::new() },
            shed_shares,
            overloads: overloads.clusters,
            full_nodes: overloads.nodes,
            omitted_nodes: node_relief.omitted_nodes,
            cut_slow_starts: node_relief.cut_slow_starts,
            implausible_loads: self.implausible_load_tracker.update(snapshot, &reports, elapsed, now),
            missing_loads: self.missing_load_tracker.update(snapshot, &reports, elapsed),
            ..reranking
        }
    }

    /// Preserves the penalties and the balancer state of the clusters and lists that an operator would
    /// consider unchanged.
    fn switch_plan(&mut self, plan: &Arc<Plan>) {
        let weights = match plan.balance {
            Some(_) => compute_list_weights(plan),
            None => Vec::new(),
        };
        let remap = PlanRemap::new(&self.plan, plan);
        self.penalties = remap.remap_penalties(&self.penalties);
        self.regional_penalties.iter_mut().for_each(|regional| *regional = remap.remap_penalties(regional));

        self.pending_remap = plan.balance.filter(|_| self.balancer.is_some()).map(|settings| BalancerRemap {
            settings,
            lists: find_list_origins(&remap, (&self.plan, &self.weights), (plan, &weights)),
            clusters: remap.clusters,
            old_plan: Arc::clone(&self.plan),
        });
        if self.pending_remap.is_none() {
            self.balancer = plan.balance.map(LoadBalancer::new);
            self.reserve_tracker = ReserveTracker::default();
            let restored = std::mem::take(&mut self.restored_demand);
            if let Some(balancer) = self.balancer.as_mut()
                && !restored.is_empty()
            {
                // The saved demand is relative to the capacity of all nodes, including those that are
                // booting.
                let rescale = |(cluster, nominal): (&Cluster, &Option<f64>)| {
                    let learned = *restored.get(&cluster.key)?;
                    let scale = cluster.total_capacity()? as f64 / (*nominal)?;
                    Some(LearnedDemand { demand: learned.demand * scale, ..learned })
                };
                let clusters = plan.inventory.clusters.iter().zip(&self.nominal_capacities);
                balancer.restore_demand(clusters.map(rescale).collect());
            }
        }

        self.weights = weights;
        self.plan = Arc::clone(plan);
    }

    /// Advances the load balancer. Returns `None` if load balancing is disabled.
    fn balance_load(
        &mut self,
        snapshot: &Snapshot,
        availability: &[ClusterAvailability],
        penalized: &[Vec<PenalizedList>],
        reports: &NodeReports<'_>,
        elapsed: Duration,
        now: Instant,
    ) -> Option<(BalanceSummary, SecondChoicesByList)> {
        let plan = &*self.plan;
        let balancer = self.balancer.as_mut()?;
        let watermarks = plan.balance?.watermarks;

        self.open_slots = self.fail_open_lists.list_open_slots(snapshot);
        let mut clusters = Vec::new();
        for ((id, open), availability) in plan.inventory.ids().zip(&self.open_slots).zip(availability) {
            let cluster = plan.inventory.cluster(id);
            if !plan.is_balanced(id) {
                clusters.push(ClusterCapacity::new(1.0, open, None)?);
                continue;
            }

            let reports = reports.for_cluster(cluster, |node| availability.nodes[node]);
            let omitted = snapshot.rank_adjustments.omitted_nodes.get(&cluster.key);
            let total_load = reports.as_ref().map(ClusterReports::total_load);
            let capacity = ClusterCapacity::new(availability.nominal_capacity?, open, total_load)?
                .with_available_fraction(availability.share)
                .with_node_load(reports.as_ref().map(|reports| reports.node_load(watermarks, omitted)));
            clusters.push(if cluster.is_elastic && reports.is_none() {
                capacity.into_elastic()
            } else {
                capacity
            });
        }

        let mut lists = Vec::new();
        for (group_index, group) in plan.steering_groups().iter().enumerate() {
            let is_spread = has_spread_answers(plan, group);
            let is_balanced = group.candidates.iter().all(|id| plan.is_balanced(*id));
            for (index, list) in group_lists(plan, group).iter().enumerate() {
                if !is_balanced {
                    lists.push(WeightedList::new(&[], &[], 0.0, usize::from(group.kind))?);
                    continue;
                }

                let len = balanced_len(list);
                let mut base_list = WeightedList::new(
                    &list.clusters[..len],
                    &list.costs_ms[..len],
                    self.weights[group_index].get(index).copied().unwrap_or(0.0),
                    usize::from(group.kind),
                )?
                .with_tiers(&list.tiers);
                if let Some(kind) = self.fail_open_lists.pool_kind(plan, group_index, index) {
                    base_list = base_list.into_failing_open(kind);
                }
                if self.fail_open_lists.is_frozen(group_index, index) {
                    base_list = base_list.into_frozen();
                }
                if group.is_minor {
                    base_list = base_list.into_minor();
                }
                if list.has_overflow_cdn {
                    base_list = base_list.with_overflow_cdn();
                }
                if is_spread {
                    base_list = base_list.into_spread();
                }
                lists.push(match &penalized[group_index][index].current {
                    Some(current) => base_list.with_current_costs(&current.costs_ms, &current.order)?,
                    None => base_list,
                });
            }
        }
        let input = BalanceInput::new(&lists, &clusters)?;

        if let Some(remap) = self.pending_remap.take() {
            let origin = |origin: &Option<ListOrigin>| {
                let ListOrigin { row, group, list, weight_ratio } = (*origin)?;
                let clusters = &group_lists(&remap.old_plan, &remap.old_plan.groups[group])[list].clusters;
                Some(PreviousList { index: row, clusters, demand_scale: weight_ratio })
            };
            let lists: Vec<_> = remap.lists.iter().map(origin).collect();
            balancer.migrate(remap.settings, &input, &lists, &remap.clusters);
        }

        let mut summary = balancer.step(&input, elapsed);
        if self.reserve_tracker.update(FinishedStep {
            snapshot,
            balancer,
            input: &input,
            summary: &summary,
            now,
        }) {
            summary.discard_shortage();
        }

        let rows = if self.is_prediction { &[] } else { balancer.choose_seconds(&input, elapsed) };
        Some((summary, split_by_group(plan, rows)))
    }

    /// Combines the `penalized` lists with the balancer's choice of the cluster that clients try first.
    fn build_reranked_groups(&self, plan: &Plan, penalized: Vec<Vec<PenalizedList>>) -> Vec<RerankedGroup> {
        let table = self.balancer.as_ref().map(LoadBalancer::table);
        let mut row = 0;
        let group = |(group_index, (group, penalized)): (usize, (&ServiceGroup, Vec<PenalizedList>))| {
            let lists = group_lists(plan, group).iter().zip(penalized).enumerate().map(
                |(index, (list, penalized))| {
                    let table_row = table.and_then(|table| table.start_ranks(row));
                    row += 1;
                    let first = match (&penalized.current, table) {
                        (Some(current), Some(_)) if penalized.order.is_some() => {
                            current.translate_row(table_row.map(|row| &**row))
                        }
                        _ => table_row.cloned(),
                    };
                    if penalized.order.is_none() && first.is_none() {
                        return None;
                    }
                    let costs_ms = penalized.costs_ms.unwrap_or_else(|| list.costs_ms.clone());
                    let order = penalized.order.as_deref().unwrap_or(&list.clusters);
                    let kind =
                        self.fail_open_lists.pool_kind(plan, group_index, index).unwrap_or(group.kind.into());
                    let divided_slots = first
                        .as_deref()
                        .filter(|ranks| self.skips_open_cluster(order, kind, ranks))
                        .and_then(sort_slots_by_rank);
                    Some(RerankedList {
                        clusters: penalized.order,
                        costs_ms,
                        start_ranks: first,
                        divided_slots,
                    })
                },
            );
            let lists: Vec<_> = lists.collect();
            RerankedGroup { lists: if lists.iter().all(Option::is_none) { Vec::new() } else { lists } }
        };
        let groups: Vec<_> = plan.steering_groups().iter().zip(penalized).enumerate().map(group).collect();
        if groups.iter().all(|group| group.lists.is_empty()) { Vec::new() } else { groups }
    }

    /// Returns whether a slot starts after a cluster of `order` that accepts it.
    fn skips_open_cluster(&self, order: &[ClusterId], kind: usize, start_ranks: &StartRanks) -> bool {
        start_ranks.iter().enumerate().any(|(slot, rank)| {
            let mut skipped = order.iter().take(usize::from(*rank));
            skipped.any(|id| self.open_slots[usize::from(id.0)][kind] >> slot & 1 == 1)
        })
    }
}

/// Returns how many of the list's clusters the balancer may use. An unreachable one has no capacity for these clients.
fn balanced_len(list: &RankedList) -> usize {
    if list.reachable_len() > 0 { list.reachable_len() } else { list.clusters.len() }
}

/// `rows` is empty, or has one entry for each list of each group.
fn split_by_group<T: Clone>(plan: &Plan, mut rows: &[T]) -> Vec<Vec<T>> {
    let groups = plan.steering_groups().iter();
    groups.map_while(|group| Some(rows.split_off(..group_lists(plan, group).len())?.to_vec())).collect()
}

/// Returns the penalties in ms, by group and cluster. They are frozen while the server `is_isolated`.
fn update_penalties(
    plan: &Plan,
    penalties: &mut [Vec<PathPenalty>],
    paths: &[PathQualityByFamily],
    is_isolated: bool,
    now: Instant,
) -> Vec<Vec<f32>> {
    let update_group = |(group, penalties): (&ServiceGroup, &mut Vec<PathPenalty>)| {
        let quality = group_policy(plan, group).quality;
        let family = plan.pool_kinds[usize::from(group.kind)].family as usize;
        let update_one = |(index, penalty): (usize, &mut PathPenalty)| {
            let path = paths.get(index).and_then(|paths| paths[family]);
            match quality {
                // A policy without `quality` drops its penalties.
                None => *penalty = PathPenalty::default(),
                Some(_) if is_isolated => penalty.reset_pending(),
                Some(quality) => penalty.update(path.map(|path| path.rise_ms), quality, now),
            }
            penalty.ms
        };
        penalties.iter_mut().enumerate().map(update_one).collect()
    };
    plan.steering_groups().iter().zip(penalties).map(update_group).collect()
}

/// Returns each cluster's learned demand as a fraction of its capacity, to be saved across a restart.
/// Includes the clusters that report their load, and closed ones whose clients show in the reports of others.
pub fn collect_learned_demand(plan: &Plan, reranking: &RankAdjustments) -> Vec<(Arc<str>, LearnedDemand)> {
    let clusters = plan.inventory.clusters.iter().zip(&reranking.cluster_balances);
    let reporting = clusters.filter(|(_, share)| share.is_load_known || share.role == BalanceRole::Down);
    let to_entry = |(cluster, share): (&Cluster, &ClusterBalance)| {
        let demand = share.confirmed_demand / cluster.total_capacity()? as f64;
        let is_valid = demand.is_finite() && demand > 0.0;
        is_valid.then(|| (Arc::clone(&cluster.key), LearnedDemand { demand, age: Duration::ZERO }))
    };
    reporting.filter_map(to_entry).collect()
}

/// A ranked list with the current penalties applied.
#[derive(Default)]
struct PenalizedList {
    order: Option<Box<[ClusterId]>>,
    /// Costs in the current order.
    costs_ms: Option<Box<[f32]>>,
    /// Costs and ranks for the balancer, or `None` if nothing changed.
    current: Option<CurrentCosts>,
}

/// Current costs, indexed by the list's static ranks. The balancer needs this form because penalties do not
/// change a client's home cluster.
struct CurrentCosts {
    /// Costs by static rank.
    costs_ms: Box<[f32]>,
    /// The static ranks, cheapest first.
    order: Box<[u8]>,
}

impl PenalizedList {
    /// Reorders `list` after adding `penalty_ms` to each cluster's cost. `ranks` is scratch space with one
    /// entry per cluster.
    fn new(list: &RankedList, penalty_ms: impl Fn(ClusterId) -> f32, ranks: &mut [usize]) -> PenalizedList {
        let (order, sorted_ms) = rerank(list, penalty_ms);
        list.clusters.iter().enumerate().for_each(|(rank, id)| ranks[usize::from(id.0)] = rank);
        let sorted = order.as_deref().unwrap_or(&list.clusters).iter();

        let mut costs_ms = list.costs_ms.clone();
        sorted.clone().zip(&sorted_ms).for_each(|(id, cost)| costs_ms[ranks[usize::from(id.0)]] = *cost);
        let sorted = sorted.take(balanced_len(list));
        let by_cost = sorted.filter_map(|id| u8::try_from(ranks[usize::from(id.0)]).ok()).collect();
        PenalizedList {
            order,
            costs_ms: Some(sorted_ms),
            current: Some(CurrentCosts { costs_ms, order: by_cost }),
        }
    }
}

impl CurrentCosts {
    /// Translates each slot's start rank from the static order to the penalized one. `None` means rank 0 for
    /// all, in the result too.
    fn translate_row(&self, row: Option<&StartRanks>) -> Option<Arc<StartRanks>> {
        let mut current_ranks = [0; RANKS_MAX];
        self.order
            .iter()
            .zip(0u8..=u8::MAX)
            .for_each(|(rank, current)| current_ranks[usize::from(*rank)] = current);
        let current =
            row.copied().unwrap_or([0; SLOTS as usize]).map(|rank| current_ranks[usize::from(rank)]);
        share_if_modified(&current)
    }
}

/// Returns one entry per new list, in the balancer's order. `old` and `new` pair a plan with each list's
/// share of demand.
fn find_list_origins(
    remap: &PlanRemap,
    old: (&Plan, &[Vec<f64>]),
    new: (&Plan, &[Vec<f64>]),
) -> Vec<Option<ListOrigin>> {
    let (old, old_weights) = old;
    let (new, new_weights) = new;
    let mut rows = Vec::new();
    let mut next = 0;
    for group in old.steering_groups() {
        rows.push(next);
        next += group_lists(old, group).len();
    }
    let group_weight =
        |weights: &[Vec<f64>], index: usize| weights.get(index).map_or(0.0, |lists| lists.iter().sum());
    let mut origins = Vec::new();
    for (index, new_group) in new.steering_groups().iter().enumerate() {
        let weight_ratio = remap.groups[index]
            .map(|old_index| group_weight(old_weights, old_index) / group_weight(new_weights, index));
        let weight_ratio = weight_ratio
            .filter(|weight_ratio: &f64| weight_ratio.is_finite() && *weight_ratio > 0.0)
            .unwrap_or(1.0);
        for list_index in 0..group_lists(new, new_group).len() {
            let list = remap.lists[index].get(list_index).copied().flatten();
            let old_index = remap.groups[index].zip(list);
            origins.push(old_index.map(|(group, list)| ListOrigin {
                row: rows[group] + list,
                group,
                list,
                weight_ratio,
            }));
        }
    }
    origins
}

fn group_policy<'p>(plan: &'p Plan, group: &ServiceGroup) -> &'p Policy {
    let service = plan.service(group.services[0]);
    plan.policy(service.policy)
}

fn has_spread_answers(plan: &Plan, group: &ServiceGroup) -> bool {
    group.services.iter().any(|id| plan.service(*id).spread_answers > 1)
}

fn group_lists<'p>(plan: &'p Plan, group: &ServiceGroup) -> &'p [RankedList] {
    &plan.map(group.map).policy_map.lists
}

/// Returns whether both plans have the same clusters, groups and lists, so that adjustments for one also
/// apply to the other.
pub(crate) fn has_same_lists(a: &Plan, b: &Plan) -> bool {
    let clusters = &a.inventory.clusters;
    let others = &b.inventory.clusters;
    let is_same = |(group, other_group): (&ServiceGroup, &ServiceGroup)| {
        let kinds = |plan: &Plan, group: &ServiceGroup| plan.pool_kinds[usize::from(group.kind)];
        group_policy(a, group).key == group_policy(b, other_group).key
            && group.is_minor == other_group.is_minor
            && kinds(a, group) == kinds(b, other_group)
            && group_lists(a, group) == group_lists(b, other_group)
    };
    clusters.iter().map(|cluster| &cluster.key).eq(others.iter().map(|cluster| &cluster.key))
        && a.steering_groups().len() == b.steering_groups().len()
        && a.steering_groups().iter().zip(b.steering_groups()).all(is_same)
}

/// Returns each list's share of all demand, by group and list. The weights add up to 1.
fn compute_list_weights(plan: &Plan) -> Vec<Vec<f64>> {
    let total: f64 = plan.steering_groups().iter().map(|group| group.demand).sum();
    let group_weights = |group: &ServiceGroup| {
        // The load on dynamic names is unknown.
        let is_dynamic = group.candidates.iter().any(|id| plan.inventory.cluster(*id).writer.is_some());
        let demand = if total > 0.0 && !is_dynamic { group.demand / total } else { 0.0 };
        group.list_shares.iter().map(|share| share * demand).collect()
    };
    plan.steering_groups().iter().map(group_weights).collect()
}
