//! Predicts what a running server answers after a failure, by running the real load balancer until it has
//! redistributed clients over the remaining clusters.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Publisher;
use crate::authority::capacity::capacity_in_rotation;
use crate::authority::impact::baseline::{DemandModel, ImpactBaseline};
use crate::authority::plan::Plan;
use crate::authority::rerank::{RerankMeasurements, Reranker};
use crate::authority::snapshot::Snapshot;
use crate::health::check::LoadSupport;
use crate::health::quality::ReportedLoad;
use crate::health::target::ProbeTarget;
use crate::steering::balance::input::UTILIZATION_MAX;
use crate::steering::balance::settings::BalanceConfig;
use crate::topology::cluster::ClusterId;
use crate::topology::geo::location_table::LocationTable;

/// Maximum number of steps before the failure, and again after it. Each step can move up to an eighth of a
/// full cluster's slots, so a balancer that converges does so much earlier.
const STEPS_MAX: usize = 120;
/// Maximum number of short steps after a failure.
const SHORT_STEPS_MAX: usize = 40;
/// Number of steps without a change after which the balancer is considered converged.
const STABLE_STEPS: usize = 3;
/// A cluster's demand counts as unchanged if it changes by less than this fraction of its capacity.
const DEMAND_TOLERANCE: f64 = 1e-3;

/// Predicts the snapshot a few minutes after the targets that match `is_down` failed, with all others up. If
/// clusters report load, each one with clients is assumed to have been at `peak_utilization` of its capacity.
pub fn predict_snapshot(
    plan: &Arc<Plan>,
    is_down: impl Fn(&ProbeTarget) -> bool,
    locations: &LocationTable,
    peak_utilization: f64,
    now: Instant,
) -> Snapshot {
    let mut publisher = Publisher::new_simulated(Arc::clone(plan), |_| false, now);
    let before = publisher.publish(now).0.unwrap_or_default();
    predict_from_state(&publisher, &before, is_down, locations, peak_utilization, now)
}

/// Like `predict_snapshot`, but starts from the health and overrides in `publisher`, whose latest snapshot is
/// `before`.
pub fn predict_from_state(
    publisher: &Publisher,
    before: &Snapshot,
    is_down: impl Fn(&ProbeTarget) -> bool,
    locations: &LocationTable,
    peak_utilization: f64,
    now: Instant,
) -> Snapshot {
    let after = publisher.simulate_failure(is_down, now);
    if !is_load_known(&before.plan) {
        return after; // The balancer never moves clients based on assumed load.
    }
    let baseline = ImpactBaseline::new(before, locations, &DemandModel::ClusterSize, peak_utilization);
    simulate_rebalance(&baseline, before, &after, now).unwrap_or(after)
}

/// Returns whether load balancing is enabled and any cluster is configured to report load.
pub fn is_load_known(plan: &Plan) -> bool {
    plan.balance.is_some() && load_reporting_clusters(plan).contains(&true)
}

/// Describes how many clusters report load, or returns `None` if load balancing is disabled.
pub fn describe_load_reporting(plan: &Plan) -> Option<String> {
    plan.balance?;
    let reporting = load_reporting_clusters(plan);
    let count = reporting.iter().filter(|reports| **reports).count();
    Some(match count {
        0 => "no cluster reports load, so load balancing has no effect".into(),
        _ => format!("load balancing is enabled ({count}/{} clusters report load)", reporting.len()),
    })
}

/// Returns, by cluster ID, whether the cluster's nodes are expected to report their load: its health checks
/// read the load, or an API token for pushing load reports is configured.
pub fn load_reporting_clusters(plan: &Plan) -> Vec<bool> {
    let reports = |id: ClusterId| {
        let reads_load = |target: &ProbeTarget| {
            plan.is_load_source(target) || target.spec.check.kind.properties().load != LoadSupport::None
        };
        let mut targets = plan.targets.iter().filter(|target| target.cluster == id);
        plan.is_balanced(id) && (plan.settings.access.has_push_token() || targets.any(reads_load))
    };
    plan.inventory.ids().map(reports).collect()
}

/// Returns the snapshot in which the balancer has converged after the failure, or `None` if load balancing is
/// disabled. See [`SimulatedBalancer`].
pub fn simulate_rebalance(
    baseline: &ImpactBaseline<'_>,
    before: &Snapshot,
    after: &Snapshot,
    now: Instant,
) -> Option<Snapshot> {
    Some(SimulatedBalancer::new(baseline, before, now)?.rebalance_snapshot(baseline, after))
}

/// A converged load balancer that has learned client demand from the loads that the baseline computes.
///
/// Each step lasts as long as a slot is held, so all clients have followed it and clusters report its effect
/// before the next step. While a failure still has effects, steps are short, because where a cluster settles after
/// it was full depends on the reports in between.
#[derive(Clone, Debug)]
pub struct SimulatedBalancer {
    settings: BalanceConfig,
    reporting: Vec<bool>,
    reranker: Reranker,
    /// The load of each cluster in the last step.
    cluster_loads: Vec<f64>,
    now: Instant,
}

impl SimulatedBalancer {
    /// Runs the balancer on `before` until it converges. Returns `None` if load balancing is disabled.
    pub fn new(baseline: &ImpactBaseline<'_>, before: &Snapshot, now: Instant) -> Option<SimulatedBalancer> {
        let settings = before.plan.balance?;
        let mut balancer = SimulatedBalancer {
            settings,
            reporting: load_reporting_clusters(&before.plan),
            reranker: Reranker::for_prediction(),
            cluster_loads: baseline.cluster_loads(before),
            now,
        };
        balancer.run_steps(baseline, before, 0, None);
        Some(balancer)
    }

    /// `after` must have the same configuration.
    pub fn rebalance_snapshot(&self, baseline: &ImpactBaseline<'_>, after: &Snapshot) -> Snapshot {
        self.clone().run_steps(baseline, after, SHORT_STEPS_MAX, None)
    }

    /// Like [`Self::rebalance_snapshot`], but stops as soon as no cluster is above its capacity. That takes a fraction of the
    /// steps, and clients move only to spare capacity afterward.
    pub fn relieve_snapshot(&self, baseline: &ImpactBaseline<'_>, after: &Snapshot) -> Snapshot {
        let inventory = &after.plan.inventory;
        let mut limits = Vec::new();
        for id in inventory.ids() {
            let capacity =
                if inventory.cluster(id).is_elastic { None } else { capacity_in_rotation(after, id) };
            limits.push(capacity.unwrap_or(f64::INFINITY));
        }
        self.clone().run_steps(baseline, after, SHORT_STEPS_MAX, Some(&limits))
    }

    /// Steps the balancer until no more clients move, or no cluster exceeds its `load_limits`, up to a step limit.
    fn run_steps(
        &mut self,
        baseline: &ImpactBaseline<'_>,
        snapshot: &Snapshot,
        short_steps: usize,
        load_limits: Option<&[f64]>,
    ) -> Snapshot {
        let mut snapshot = snapshot.clone();
        let clusters = &snapshot.plan.inventory.clusters;
        let mut capacities: Vec<f64> =
            clusters.iter().map(|cluster| cluster.total_capacity().unwrap_or(1) as f64).collect();

        let mut stable_steps = 0;
        for step in 0..short_steps + STEPS_MAX {
            let BalanceConfig { hold_time, follow_time, .. } = self.settings;
            let is_short = step < short_steps && stable_steps == 0;
            let wait = if is_short { follow_time / 3 } else { hold_time.max(follow_time) };
            self.now += wait.max(Duration::from_secs(1));

            let loads = self.simulate_load_reports(&snapshot, &self.cluster_loads, &capacities);
            let measurements = RerankMeasurements {
                paths: vec![[None; 2]; capacities.len()],
                regional_paths: Vec::new(),
                loads,
            };
            let reranking = self.reranker.rerank_lists(&snapshot, &measurements, self.now);

            let last = &snapshot.rank_adjustments.cluster_balances;
            let is_demand_stable = last.len() == reranking.cluster_balances.len()
                && last.iter().zip(&reranking.cluster_balances).all(|(last, share)| {
                    (last.home_demand - share.home_demand).abs() <= DEMAND_TOLERANCE * share.capacity
                });
            let has_moves = reranking.groups != snapshot.rank_adjustments.groups
                || reranking.open_reserves != snapshot.rank_adjustments.open_reserves;
            stable_steps = if is_demand_stable && !has_moves { stable_steps + 1 } else { 0 };

            // The capacities of the nodes that are up.
            capacities = reranking.cluster_balances.iter().map(|share| share.capacity).collect();
            snapshot.assume_adjustments(reranking);
            // As on a server, the first step after a failure comes before any report shows its effect.
            if has_moves || step == 0 {
                self.cluster_loads = baseline.cluster_loads(&snapshot);
            }

            let is_relieved = load_limits.is_some_and(|limits| {
                self.cluster_loads.iter().zip(limits).all(|(load, limit)| load <= limit)
            });
            if is_relieved || stable_steps == STABLE_STEPS || capacities.is_empty() {
                break;
            }
        }
        snapshot
    }

    /// Skips clusters that are not configured to report load.
    fn simulate_load_reports(
        &self,
        snapshot: &Snapshot,
        cluster_loads: &[f64],
        capacities: &[f64],
    ) -> Vec<ReportedLoad> {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(cluster_loads.iter().zip(capacities));
        let reporting = clusters.zip(&self.reporting).filter(|(_, reports)| **reports);
        let loads = reporting.flat_map(|((cluster, (load, capacity)), _)| {
            let used = (load / capacity).min(UTILIZATION_MAX);
            cluster.nodes.iter().map(move |node| ReportedLoad {
                cluster: Arc::clone(&cluster.key),
                node: Arc::clone(&node.key),
                check: None,
                used,
                reported_at: self.now,
            })
        });
        loads.collect()
    }
}
