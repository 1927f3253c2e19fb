//! Simulates node failures from the configuration, for `drill` and `diff`. All nodes start up, except those
//! given with --down.
#![allow(clippy::disallowed_methods)] // I/O layer: reads the clock.

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use steerdns_core::authority::impact::baseline::ImpactBaseline;
use steerdns_core::authority::impact::report::{ImpactReport, ImpactScore};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::publisher::simulate_balance::{SimulatedBalancer, describe_load_reporting};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::state_table::HealthTable;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::topology::cluster::{Cluster, ClusterId, Node};

/// The limit on the number of rebalanced failures times the number of ranked lists. Run time grows with both.
const REBALANCE_BUDGET: usize = 1 << 16;
/// The maximum number of failures for which load is rebalanced, however few ranked lists there are.
const MAX_REBALANCED_FAILURES: usize = 64;

/// The default utilization of the busiest cluster before a failure, where 1 is full capacity.
pub(crate) const DEFAULT_PEAK_UTILIZATION: f64 = 0.7;

/// The simulated state of a configuration before any failure.
pub(crate) struct SimulationBaseline {
    publisher: Publisher,
    pub(crate) snapshot: Snapshot,
    down: Vec<NodeSelector>,
    now: Instant,
}

impl SimulationBaseline {
    /// Creates the starting state for failure simulations of the compiled configuration `plan`: the nodes
    /// that `down` selects are down, and all others are up.
    pub(crate) fn new(plan: &Arc<Plan>, down: &[NodeSelector]) -> SimulationBaseline {
        let now = Instant::now();
        let is_down = |target: &ProbeTarget| {
            down.iter().any(|selector| selector.matches_target(&plan.inventory, target))
        };
        let mut publisher = Publisher::new_simulated(Arc::clone(plan), is_down, now);
        let (before, _) = publisher.publish(now);
        SimulationBaseline { publisher, snapshot: before.unwrap_or_default(), down: down.to_vec(), now }
    }

    /// Returns a simulator that computes how further node failures affect clients. `stage` holds the
    /// assignment of clients to clusters before those failures.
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
pub(crate) struct SimulatedFailure {
    pub(crate) target: NodeSelector,
    pub(crate) sums: ImpactScore,
}

impl FailureSimulator<'_> {
    /// Simulates the failure of each of `targets` (a node, cluster or region) on its own, in order, and
    /// scores its impact on clients. Skips targets whose nodes are all down already.
    pub(crate) fn simulate_each(&self, targets: Vec<NodeSelector>) -> Vec<SimulatedFailure> {
        let simulate = |target: NodeSelector| {
            let kill = std::slice::from_ref(&target);
            let sums = (self.count_affected_nodes(kill) > 0)
                .then(|| self.stage.compute_score(&self.snapshot_after_failure(kill)))?;
            Some(SimulatedFailure { target, sums })
        };
        targets.into_iter().filter_map(simulate).collect()
    }

    /// Returns the selectors of the most severe of `failures`, in their original order. Simulating load
    /// rebalancing for a failure is slow, so this returns only as many as a fixed work budget allows.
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
        let SimulationBaseline { snapshot: before, down, now, .. } = self.baseline;
        let after = self.snapshot_after_failure(kill);
        let equilibrium = self.equilibrium.get_or_init(|| SimulatedBalancer::new(self.stage, before, *now));
        let rebalanced =
            equilibrium.as_ref().map(|equilibrium| equilibrium.rebalance_snapshot(self.stage, &after));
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

    /// Returns the snapshot (the health and routing state that queries are answered from) that would result
    /// if the nodes that `kill` selects failed, in addition to those already down.
    fn snapshot_after_failure(&self, kill: &[NodeSelector]) -> Snapshot {
        let inventory = &self.baseline.snapshot.plan.inventory;
        let is_down =
            |target: &ProbeTarget| kill.iter().any(|selector| selector.matches_target(inventory, target));
        let (health, clusters) = (&mut *self.health.borrow_mut(), self.affected_clusters(kill));
        self.baseline.publisher.simulate_failure_in_clusters(health, &clusters, is_down, self.baseline.now)
    }

    /// Returns the clusters that contain any of the nodes to fail, which `kill` selects.
    fn affected_clusters(&self, kill: &[NodeSelector]) -> Vec<ClusterId> {
        let inventory = &self.baseline.snapshot.plan.inventory;
        let is_affected =
            |id: &ClusterId| kill.iter().any(|selector| selector.matches_cluster(inventory.cluster(*id)));
        inventory.ids().filter(is_affected).collect()
    }

    /// Returns how many nodes would newly fail in a simulation: those that the `kill` selectors match and
    /// that are not already down.
    fn count_affected_nodes(&self, kill: &[NodeSelector]) -> usize {
        let is_down = |cluster: &Cluster, node: &Node| {
            self.baseline.down.iter().any(|selector| selector.matches_node(cluster, node))
        };
        let fails = |cluster: &Cluster, node: &Node| {
            kill.iter().any(|selector| selector.matches_node(cluster, node)) && !is_down(cluster, node)
        };
        let inventory = &self.baseline.snapshot.plan.inventory;
        let clusters = self.affected_clusters(kill).into_iter().map(|id| inventory.cluster(id));
        clusters.map(|cluster| cluster.nodes.iter().filter(|node| fails(cluster, node)).count()).sum()
    }
}
