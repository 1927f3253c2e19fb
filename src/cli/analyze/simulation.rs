//! Simulates node failures for `drill`, `diff` and `explain`. A simulation starts either with all nodes up or
//! from the state of a running server. The nodes given with --down are down in both cases.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use steerdns_config::validate::ValidatedConfig;
use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::impact::report::{ImpactReport, ImpactScore};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::simulate_balance::{
    SimulatedBalancer, describe_load_reporting, load_reporting_clusters, predict_from_state,
};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::state_table::HealthTable;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::topology::cluster::ClusterId;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::machines::count_machines;

/// The limit on the number of rebalanced failures times the number of ranked lists. Run time grows with both.
const REBALANCE_BUDGET: usize = 1 << 16;
/// The maximum number of failures for which load is rebalanced, however few ranked lists there are.
const MAX_REBALANCED_FAILURES: usize = 64;

/// The default utilization of the clusters before a failure, where 1 is full capacity.
pub(crate) const DEFAULT_PEAK_UTILIZATION: f64 = 0.7;

/// A [`ConfigLoader::adjust`](steerdns_io::load::ConfigLoader::adjust) for commands that do not report expectations, each of
/// which is a simulation.
pub(crate) fn skip_expectations(validated: &mut ValidatedConfig) {
    validated.expectations.clear();
}

/// The simulated state of a configuration before any failure.
pub(crate) struct SimulationBaseline {
    publisher: Publisher,
    pub(crate) snapshot: Snapshot,
    down: Vec<NodeSelector>,
    now: Instant,
}

impl SimulationBaseline {
    /// The nodes that `down` selects are down, and all others are up.
    pub(crate) fn new(plan: &Arc<Plan>, down: &[NodeSelector]) -> SimulationBaseline {
        let now = Instant::now();
        SimulationBaseline::from_publisher(
            Publisher::new_simulated(Arc::clone(plan), |_| false, now),
            down,
            now,
        )
    }

    /// The nodes that `down` selects are marked down as well.
    pub(super) fn from_publisher(
        mut publisher: Publisher,
        down: &[NodeSelector],
        now: Instant,
    ) -> SimulationBaseline {
        let inventory = publisher.plan().inventory.clone();
        publisher.assume_down(|target| down.iter().any(|down| down.matches_target(&inventory, target)), now);
        let (before, _) = publisher.publish(now);
        SimulationBaseline { publisher, snapshot: before.unwrap_or_default(), down: down.to_vec(), now }
    }

    /// Predicts the snapshot after `kill` has failed and load balancing has settled. Also returns the instant
    /// that its ages and deadlines refer to.
    pub(super) fn predict_snapshot(
        &self,
        kill: &[NodeSelector],
        locations: &LocationTable,
    ) -> (Snapshot, Instant) {
        let SimulationBaseline { publisher, snapshot: before, now, .. } = self;
        // Without a failure, no load is assumed, so there is nothing to balance.
        if kill.is_empty() {
            return (publisher.simulate_no_change(*now), *now);
        }

        let is_down = |target: &ProbeTarget| {
            kill.iter().any(|kill| kill.matches_target(&before.plan.inventory, target))
        };
        (predict_from_state(publisher, before, is_down, locations, DEFAULT_PEAK_UTILIZATION, *now), *now)
    }

    /// Converts past query `counts` by cluster to what they would have been in this baseline: the traffic of
    /// a cluster that is out of rotation counts for those that have taken it over.
    pub(crate) fn reassign_answer_counts(
        &self,
        counts: &BTreeMap<Arc<str>, u64>,
        locations: &LocationTable,
    ) -> BTreeMap<Arc<str>, u64> {
        let healthy = SimulationBaseline::new(&self.snapshot.plan, &[]);
        let demand = DemandModel::AnswerCounts(counts.clone());
        let baseline = ImpactBaseline::new(&healthy.snapshot, locations, &demand, DEFAULT_PEAK_UTILIZATION);
        baseline.reassign_answer_counts(counts, &self.snapshot)
    }

    pub(crate) fn failure_simulator<'p>(&'p self, stage: &'p ImpactBaseline<'p>) -> FailureSimulator<'p> {
        let health = RefCell::new(self.publisher.health_table().clone());
        FailureSimulator { baseline: self, stage, health, equilibrium: OnceCell::new() }
    }
}

/// Computes the impact of different failures on the same baseline.
pub(crate) struct FailureSimulator<'p> {
    baseline: &'p SimulationBaseline,
    stage: &'p ImpactBaseline<'p>,
    health: RefCell<HealthTable>,
    /// The balanced load before any failure, or `None` if load is not balanced.
    equilibrium: OnceCell<Option<SimulatedBalancer>>,
}

/// A failure, and its impact before load is rebalanced.
#[derive(Clone)]
pub(crate) struct SimulatedFailure {
    pub(crate) target: NodeSelector,
    pub(crate) sums: ImpactScore,
}

/// Returns `None` unless `target` is a single node.
pub(crate) fn cluster_of_node(target: &NodeSelector) -> Option<&str> {
    match target {
        NodeSelector::Nodes { cluster, .. } if !target.selects_entire_clusters() => Some(&**cluster),
        _ => None,
    }
}

impl FailureSimulator<'_> {
    /// Simulates each failure on its own, in order. Skips targets whose nodes are all down already.
    pub(crate) fn simulate_each(&self, targets: Vec<NodeSelector>) -> Vec<SimulatedFailure> {
        let simulate = |target: NodeSelector| {
            let kill = std::slice::from_ref(&target);
            let sums = (self.count_affected_nodes(kill) > 0)
                .then(|| self.stage.compute_score(&self.snapshot_after_failure(kill)))?;
            Some(SimulatedFailure { target, sums })
        };
        targets.into_iter().filter_map(simulate).collect()
    }

    /// Returns the most severe failures in their original order. Rebalancing is slow, so their number is
    /// limited by a work budget.
    pub(crate) fn most_severe(&self, failures: Vec<SimulatedFailure>) -> Vec<NodeSelector> {
        let limit = (REBALANCE_BUDGET / self.stage.list_count().max(1)).clamp(1, MAX_REBALANCED_FAILURES);
        let mut ranked: Vec<(usize, SimulatedFailure)> = failures.into_iter().enumerate().collect();
        ranked.sort_by(|(_, a), (_, b)| b.sums.cmp_severity(&a.sums));
        ranked.truncate(limit);
        ranked.sort_by_key(|(index, _)| *index);
        ranked.into_iter().map(|(_, failure)| failure.target).collect()
    }

    /// Returns the impact on clients if all nodes that `kill` selects fail together, after load is
    /// rebalanced.
    pub(crate) fn compute_impact(&self, kill: &[NodeSelector]) -> ImpactReport {
        self.compute_impact_with(kill, SimulatedBalancer::rebalance_snapshot)
    }

    /// Like [`Self::compute_impact`], but faster. The loads are final only if an overload remains.
    pub(crate) fn screen_failure(&self, kill: &[NodeSelector]) -> ImpactReport {
        self.compute_impact_with(kill, SimulatedBalancer::relieve_snapshot)
    }

    /// Returns the [headroom](ImpactBaseline::find_headroom) after each of `failures`.
    pub(crate) fn find_headrooms<'k>(&self, failures: impl Iterator<Item = &'k [NodeSelector]>) -> Vec<f64> {
        let reporting = load_reporting_clusters(&self.baseline.snapshot.plan);
        failures
            .map(|kill| self.stage.find_headroom(&self.snapshot_after_failure(kill), &reporting))
            .collect()
    }

    fn compute_impact_with(
        &self,
        kill: &[NodeSelector],
        rebalance: fn(&SimulatedBalancer, &ImpactBaseline<'_>, &Snapshot) -> Snapshot,
    ) -> ImpactReport {
        let SimulationBaseline { snapshot: before, down, now, .. } = self.baseline;
        let mut after = self.snapshot_after_failure(kill);
        let equilibrium = self.equilibrium.get_or_init(|| SimulatedBalancer::new(self.stage, before, *now));
        let rebalanced = equilibrium.as_ref().map(|equilibrium| rebalance(equilibrium, self.stage, &after));
        if let Some(rebalanced) = &rebalanced {
            after.assume_reserves_of(rebalanced);
        }

        let mut impact = self.stage.compute_impact(&after, rebalanced.as_ref());
        if let Some(load_note) = describe_load_reporting(&before.plan) {
            impact.demand = format!("{}; {load_note}", impact.demand);
        }
        let to_strings = |selectors: &[NodeSelector]| selectors.iter().map(ToString::to_string).collect();
        ImpactReport {
            killed: to_strings(kill),
            down: to_strings(down),
            nodes: self.count_affected_nodes(kill),
            ..impact
        }
    }

    fn snapshot_after_failure(&self, kill: &[NodeSelector]) -> Snapshot {
        let inventory = &self.baseline.snapshot.plan.inventory;
        let is_down =
            |target: &ProbeTarget| kill.iter().any(|selector| selector.matches_target(inventory, target));
        let health = &mut *self.health.borrow_mut();
        let clusters = self.affected_clusters(kill);
        self.baseline.publisher.simulate_failure_in_clusters(health, &clusters, is_down, self.baseline.now)
    }

    fn affected_clusters(&self, kill: &[NodeSelector]) -> Vec<ClusterId> {
        let inventory = &self.baseline.snapshot.plan.inventory;
        let is_affected =
            |id: &ClusterId| kill.iter().any(|selector| selector.matches_cluster(inventory.cluster(*id)));
        inventory.ids().filter(is_affected).collect()
    }

    /// Counts a machine once, and not at all if it is already down.
    fn count_affected_nodes(&self, kill: &[NodeSelector]) -> usize {
        let SimulationBaseline { snapshot, down, .. } = self.baseline;
        let mut failing = Vec::new();
        for id in self.affected_clusters(kill) {
            let cluster = snapshot.plan.inventory.cluster(id);
            for (index, node) in cluster.nodes.iter().enumerate() {
                let selects = |selector: &NodeSelector| selector.matches_node(cluster, node);
                if !kill.iter().any(selects) || down.iter().any(selects) {
                    continue;
                }

                let targets = snapshot.pools[id].targets.iter();
                let mut targets = targets.filter(|state| usize::from(state.target.node) == index).peekable();
                if targets.peek().is_none() || targets.any(|state| state.effective_verdict != Verdict::Down) {
                    failing.push((cluster, node));
                }
            }
        }
        count_machines(failing.into_iter())
    }
}
