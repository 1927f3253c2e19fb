//! Bends ranked lists over a whole Plan: applies penalties of degraded paths, and divides clients among clusters by load.
//!
//! Steps once a second, with the Snapshot in force and the latest measurements. Runs outside the publisher's thread.

mod kin;
mod there;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::kin::Kin;
pub use self::kin::carried;
use self::there::{reports, there};
use crate::health::quality::{PathQualityByFamily, ReportedLoad};
use crate::places::cluster::{Cluster, ClusterId};
use crate::serving::plan::{Group, Plan};
use crate::serving::snapshot::Snapshot;
use crate::steering::balance::balancer::{LearnedDemand, LoadBalancer, PreviousList};
use crate::steering::balance::input::{BalanceInput, ClusterCapacity as Carrier, RANKS_MAX, WeightedList};
use crate::steering::balance::output::{
    BalanceRole, BalanceSummary, ClusterBalance, StartRanks, share_if_modified,
};
use crate::steering::balance::settings::BalanceConfig;
use crate::steering::choose::PoolStatus;
use crate::steering::client_classes::RankedList;
use crate::steering::rerank::{PathPenalty, RankAdjustments, RerankedGroup, RerankedList, rerank};
use crate::steering::rules::Policy;
use crate::steering::slots::SLOTS;

/// Computes the current state of ranked lists, and keeps the history that damps changes.
#[derive(Clone, Debug, Default)]
pub struct Bending {
    plan: Arc<Plan>,
    balance: Option<LoadBalancer>,
    stepped: Option<Instant>,
    /// The penalty of each cluster, by group.
    penalties: Vec<Vec<PathPenalty>>,
    /// In a fleet, the penalties for the clients of each vantage region, by region, group and cluster.
    apart: Vec<Vec<Vec<PathPenalty>>>,
    /// The weight of each list's clients, by group.
    weights: Vec<Vec<f64>>,
    /// A reload that the next step passes on to the balance.
    reloaded: Option<Reloaded>,
    /// The load of clusters that an earlier run learnt, by key; kept until the first Plan.
    recalled: HashMap<Arc<str>, LearnedDemand>,
}

/// The list of the old Plan that a list continues after a reload.
#[derive(Clone, Copy, Debug)]
struct Origin {
    /// The old list's row in the balance's table.
    row: usize,
    group: usize,
    list: usize,
    /// The old weight of the list's group divided by the new one. Weights are shares of all demand, so they change when
    /// other services come or go, though this group's own demand does not.
    more: f64,
}

/// How lists and clusters of the new Plan correspond to those of the old one.
#[derive(Clone, Debug)]
struct Reloaded {
    settings: BalanceConfig,
    old: Arc<Plan>,
    /// For each row of the balance's new table, the list that it continues.
    lists: Vec<Option<Origin>>,
    clusters: Vec<Option<ClusterId>>,
}

/// Measurements of one instant.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// Path measurements by cluster. Clusters beyond the end of this list have none.
    pub ways: Vec<PathQualityByFamily>,
    /// In a fleet, what the vantages of each region measured, by region and cluster. Empty: only `ways` count, for all clients.
    pub apart: Vec<Vec<PathQualityByFamily>>,
    /// The loads that nodes reported.
    pub loads: Vec<ReportedLoad>,
}

impl Bending {
    /// Begins with the load of clusters that an earlier run learnt.
    pub fn recalling(learnt: HashMap<Arc<str>, LearnedDemand>) -> Bending {
        Bending { recalled: learnt, ..Bending::default() }
    }

    /// Computes the state of lists at `now`.
    pub fn step(&mut self, snapshot: &Snapshot, measured: &Measured, now: Instant) -> RankAdjustments {
        if !Arc::ptr_eq(&self.plan, &snapshot.plan) {
            self.load(&snapshot.plan);
        }
        let plan = Arc::clone(&self.plan);
        let mut own = std::mem::take(&mut self.penalties);
        let penalties = follow(&plan, &mut own, &measured.ways, snapshot.doubting.is_some(), now);
        // A region that joins begins with the common penalties.
        self.apart.resize(measured.apart.len(), own.clone());
        self.penalties = own;
        let apart = self.apart.iter_mut().zip(&measured.apart);
        let apart: Vec<_> = apart.map(|(own, ways)| follow(&plan, own, ways, false, now)).collect();
        let none = |of_group: &Vec<f32>| of_group.iter().all(|ms| *ms == 0.0);
        let mut bends = RankAdjustments { penalties, vantage_penalties: apart, ..RankAdjustments::default() };
        let mut ranks = vec![0; plan.inventory.clusters.len()];
        let lists: Vec<Vec<Bent>> = plan
            .groups
            .iter()
            .enumerate()
            .map(|(at, group)| {
                let mapped = &plan.maps[usize::from(group.map)].mapped;
                let calm = none(&bends.penalties[at]);
                let calm_apart: Vec<bool> =
                    bends.vantage_penalties.iter().map(|apart| none(&apart[at])).collect();
                let bent = |(list, number)| {
                    let vantage = mapped.vantage_for_list(number);
                    let is_calm = vantage.and_then(|vantage| calm_apart.get(usize::from(vantage)));
                    if *is_calm.unwrap_or(&calm) {
                        return Bent::default();
                    }
                    let of_group = &bends.penalties_for(vantage)[at];
                    Bent::new(list, |id| of_group[usize::from(id.0)], &mut ranks)
                };
                mapped.lists.iter().zip(0..).map(bent).collect()
            })
            .collect();
        let summary = self.divide(snapshot, &lists, &measured.loads, now);
        let groups = self.written(&plan, lists);
        if bends.penalties.iter().all(none) {
            bends.penalties = Vec::new();
        }
        if bends.vantage_penalties.iter().flatten().all(none) && bends.penalties.is_empty() {
            bends.vantage_penalties = Vec::new();
        }
        let BalanceSummary { clusters, shortage: short, .. } = summary.unwrap_or_default();
        RankAdjustments { groups, cluster_balances: clusters, shortage: short, ..bends }
    }

    /// Switches to another Plan, and keeps the state of lists and clusters that operators would consider the same.
    fn load(&mut self, plan: &Arc<Plan>) {
        let weights = match plan.balance {
            Some(_) => weights(plan),
            None => Vec::new(),
        };
        let kin = Kin::new(&self.plan, plan);
        self.penalties = kin.by_policy(&self.penalties);
        self.apart.iter_mut().for_each(|apart| *apart = kin.by_policy(apart));
        self.reloaded = plan.balance.filter(|_| self.balance.is_some()).map(|settings| Reloaded {
            settings,
            lists: origins(&kin, (&self.plan, &self.weights), (plan, &weights)),
            clusters: kin.clusters,
            old: Arc::clone(&self.plan),
        });
        if self.reloaded.is_none() {
            self.balance = plan.balance.map(LoadBalancer::new);
            let recalled = std::mem::take(&mut self.recalled);
            if let Some(balance) = self.balance.as_mut().filter(|_| !recalled.is_empty()) {
                let clusters = plan.inventory.clusters.iter();
                balance.restore_demand(clusters.map(|cluster| recalled.get(&cluster.key).copied()).collect());
            }
        }
        self.weights = weights;
        self.plan = Arc::clone(plan);
    }

    /// Divides clients among clusters by capacity; `None` where load is not balanced.
    fn divide(
        &mut self,
        snapshot: &Snapshot,
        bent: &[Vec<Bent>],
        loads: &[ReportedLoad],
        now: Instant,
    ) -> Option<BalanceSummary> {
        let plan = &*self.plan;
        let balance = self.balance.as_mut()?;
        let there = there(snapshot);
        let reports = reports(plan, &there, loads, plan.balance?.report_expiry, now);
        let opens: Vec<Vec<u64>> = snapshot
            .pools
            .iter()
            .map(|pools| {
                let open = |pool: &crate::serving::snapshot::LivePool| match pool.pool.status {
                    PoolStatus::Up => pool.pool.open_slots,
                    _ => 0,
                };
                pools.pools.iter().map(open).collect()
            })
            .collect();
        let clusters: Vec<Carrier<'_>> = plan
            .inventory
            .clusters
            .iter()
            .zip(&opens)
            .zip(there.iter().zip(reports))
            .map(|((cluster, open), (there, report))| {
                Some(
                    Carrier::new(cluster.capacity? as f64, open, report)?
                        .with_available_fraction(there.share),
                )
            })
            .collect::<Option<_>>()?;
        let mut lists = Vec::new();
        for ((group, bent), weights) in plan.groups.iter().zip(bent).zip(&self.weights) {
            for ((list, bent), weight) in lists_of(plan, group).iter().zip(bent).zip(weights) {
                let as_always =
                    WeightedList::new(&list.clusters, &list.costs_ms, *weight, usize::from(group.kind))?;
                lists.push(match &bent.today {
                    Some(today) => as_always.with_current_costs(&today.costs_ms, &today.order)?,
                    None => as_always,
                });
            }
        }
        let world = BalanceInput::new(&lists, &clusters)?;
        if let Some(reloaded) = self.reloaded.take() {
            let was = |was: &Option<Origin>| {
                let Origin { row, group, list, more } = (*was)?;
                let clusters = &lists_of(&reloaded.old, &reloaded.old.groups[group])[list].clusters;
                Some(PreviousList { index: row, clusters, demand_scale: more })
            };
            let lists: Vec<_> = reloaded.lists.iter().map(was).collect();
            balance.migrate(reloaded.settings, &world, &lists, &reloaded.clusters);
        }
        let elapsed = self.stepped.map(|last| now.saturating_duration_since(last)).unwrap_or_default();
        self.stepped = Some(now);
        Some(balance.step(&world, elapsed))
    }

    /// Converts the results into the form that queries read.
    fn written(&self, plan: &Plan, bent: Vec<Vec<Bent>>) -> Vec<RerankedGroup> {
        let table = self.balance.as_ref().map(LoadBalancer::table);
        let mut row = 0;
        let group = |(group, bent): (&Group, Vec<Bent>)| {
            let lists = lists_of(plan, group).iter().zip(bent).map(|(list, bent)| {
                let row_now = table.and_then(|table| table.start_ranks(row));
                row += 1;
                let first = match (&bent.today, table) {
                    (Some(today), Some(_)) if bent.order.is_some() => today.first(row_now.map(|row| &**row)),
                    _ => row_now.cloned(),
                };
                if bent.order.is_none() && first.is_none() {
                    return None;
                }
                let costs_ms = bent.costs_ms.unwrap_or_else(|| list.costs_ms.clone());
                Some(RerankedList { clusters: bent.order, costs_ms, start_ranks: first })
            });
            let lists: Vec<_> = lists.collect();
            RerankedGroup { lists: if lists.iter().all(Option::is_none) { Vec::new() } else { lists } }
        };
        let groups: Vec<_> = plan.groups.iter().zip(bent).map(group).collect();
        if groups.iter().all(|group| group.lists.is_empty()) { Vec::new() } else { groups }
    }
}

/// Updates penalties; returns them in ms, by group and cluster. While the server doubts its own network, they stay as they are.
fn follow(
    plan: &Plan,
    penalties: &mut [Vec<PathPenalty>],
    ways: &[PathQualityByFamily],
    doubting: bool,
    now: Instant,
) -> Vec<Vec<f32>> {
    let of_group = |(group, penalties): (&Group, &mut Vec<PathPenalty>)| {
        let quality = policy_of(plan, group).quality;
        let family = plan.kinds[usize::from(group.kind)].family as usize;
        let follow = |(at, penalty): (usize, &mut PathPenalty)| {
            let way = ways.get(at).and_then(|ways| ways[family]);
            match quality {
                // A policy without `quality` drops its penalties.
                None => *penalty = PathPenalty::default(),
                Some(_) if doubting => penalty.reset_pending(),
                Some(quality) => penalty.update(way.map(|way| way.rise_ms), quality, now),
            }
            penalty.ms
        };
        penalties.iter_mut().enumerate().map(follow).collect()
    };
    plan.groups.iter().zip(penalties).map(of_group).collect()
}

/// The load of clusters that the next run should know: of those that are up and whose nodes report it.
pub fn learnt(plan: &Plan, bends: &RankAdjustments) -> Vec<(Arc<str>, LearnedDemand)> {
    let clusters = plan.inventory.clusters.iter().zip(&bends.cluster_balances);
    let known = clusters.filter(|(_, share)| share.is_load_known && share.role != BalanceRole::Down);
    let of = |(cluster, share): (&Cluster, &ClusterBalance)| {
        let demand = share.home_demand / cluster.capacity? as f64;
        let is_sound = demand.is_finite() && demand > 0.0;
        is_sound.then(|| (Arc::clone(&cluster.key), LearnedDemand { demand, age: Duration::ZERO }))
    };
    known.filter_map(of).collect()
}

/// A list with current penalties.
#[derive(Default)]
struct Bent {
    order: Option<Box<[ClusterId]>>,
    /// Costs in the current order.
    costs_ms: Option<Box<[f32]>>,
    /// Costs and ranks for the balance; `None` where nothing changed.
    today: Option<Today>,
}

/// Current costs by the list's permanent ranks, which the balance needs, since a client's home cluster does not change with
/// penalties.
struct Today {
    /// Costs by permanent rank.
    costs_ms: Box<[f32]>,
    /// The permanent ranks, the cheapest first.
    order: Box<[u8]>,
}

impl Bent {
    /// `ranks` is scratch space with an entry for each cluster.
    fn new(list: &RankedList, penalty_ms: impl Fn(ClusterId) -> f32, ranks: &mut [usize]) -> Bent {
        let costs_ms = list.clusters.iter().zip(&list.costs_ms).take(RANKS_MAX);
        let costs_ms = costs_ms.map(|(id, cost)| cost + penalty_ms(*id)).collect();
        let (order, sorted_ms) = rerank(list, penalty_ms);
        list.clusters.iter().enumerate().for_each(|(rank, id)| ranks[usize::from(id.0)] = rank);
        let of = order.as_deref().unwrap_or(&list.clusters).iter();
        let by_cost = of.filter_map(|id| u8::try_from(ranks[usize::from(id.0)]).ok()).collect();
        Bent { order, costs_ms: Some(sorted_ms), today: Some(Today { costs_ms, order: by_cost }) }
    }
}

impl Today {
    /// Converts a row of the balance's table to ranks in the current order; `None` where all slots begin at the first.
    fn first(&self, row: Option<&StartRanks>) -> Option<Arc<StartRanks>> {
        let mut of_rank = [0; RANKS_MAX];
        self.order.iter().zip(0u8..=u8::MAX).for_each(|(rank, now)| of_rank[usize::from(*rank)] = now);
        let now = row.copied().unwrap_or([0; SLOTS as usize]).map(|rank| of_rank[usize::from(rank)]);
        share_if_modified(&now)
    }
}

/// For each row of the balance's table, the list of the old Plan that its list continues.
fn origins(kin: &Kin, old: (&Plan, &[Vec<f64>]), new: (&Plan, &[Vec<f64>])) -> Vec<Option<Origin>> {
    let ((old, old_weights), (new, new_weights)) = (old, new);
    let mut rows = Vec::new();
    let mut next = 0;
    for group in &old.groups {
        rows.push(next);
        next += lists_of(old, group).len();
    }
    let of = |weights: &[Vec<f64>], at: usize| weights.get(at).map_or(0.0, |lists| lists.iter().sum());
    let mut origins = Vec::new();
    for (at, now) in new.groups.iter().enumerate() {
        let more = kin.groups[at].map(|was| of(old_weights, was) / of(new_weights, at));
        let more = more.filter(|more: &f64| more.is_finite() && *more > 0.0).unwrap_or(1.0);
        for number in 0..lists_of(new, now).len() {
            let list = kin.lists[at].get(number).copied().flatten();
            let was = kin.groups[at].zip(list);
            origins.push(was.map(|(group, list)| Origin { row: rows[group] + list, group, list, more }));
        }
    }
    origins
}

/// The policy of a group, which all its services share.
fn policy_of<'p>(plan: &'p Plan, group: &Group) -> &'p Policy {
    let service = &plan.services[group.services[0].0 as usize];
    &plan.policies[usize::from(service.policy.0)]
}

/// The ranked lists of a group's clients.
fn lists_of<'p>(plan: &'p Plan, group: &Group) -> &'p [RankedList] {
    &plan.maps[usize::from(group.map)].mapped.lists
}

/// Whether two Plans have the same groups of services, with the same ranked lists of the same clusters.
pub fn same_lists(one: &Plan, other: &Plan) -> bool {
    let (clusters, others) = (&one.inventory.clusters, &other.inventory.clusters);
    let same = |(group, other_group): (&Group, &Group)| {
        let kinds = |plan: &Plan, group: &Group| plan.kinds[usize::from(group.kind)];
        policy_of(one, group).key == policy_of(other, other_group).key
            && kinds(one, group) == kinds(other, other_group)
            && lists_of(one, group) == lists_of(other, other_group)
    };
    clusters.iter().map(|cluster| &cluster.key).eq(others.iter().map(|cluster| &cluster.key))
        && one.groups.len() == other.groups.len()
        && one.groups.iter().zip(&other.groups).all(same)
}

/// The weight of each list's clients, by group; all add up to 1. A list has its share of all clients, multiplied by its group's
/// demand.
fn weights(plan: &Plan) -> Vec<Vec<f64>> {
    let total: f64 = plan.groups.iter().map(|group| group.demand).sum();
    let of_group = |group: &Group| {
        // The load of written names is not known.
        let is_written = group.candidates.iter().any(|id| plan.inventory.cluster(*id).writer.is_some());
        let demand = if total > 0.0 && !is_written { group.demand / total } else { 0.0 };
        group.parts.iter().map(|part| part * demand).collect()
    };
    plan.groups.iter().map(of_group).collect()
}
