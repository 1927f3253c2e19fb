//! The world of the files with all nodes up except those that --down names: drills and diffs fail nodes in it.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::cell::{OnceCell, RefCell};
use std::sync::Arc;
use std::time::Instant;

use crate::health::overrides::NodeSelector;
use crate::health::state_table::HealthTable;
use crate::health::target::ProbeTarget;
use crate::places::cluster::{Cluster, ClusterId, Node};
use crate::serving::impact::baseline::ImpactBaseline;
use crate::serving::impact::report::{ImpactReport, ImpactScore};
use crate::serving::plan::Plan;
use crate::serving::publisher::Publisher;
use crate::serving::publisher::simulate_balance::{SimulatedBalancer, describe_load_reporting};
use crate::serving::snapshot::Snapshot;

/// The most failures for which a command balances load again, times the number of ranked lists: the time that it takes grows with both.
const RESTS_OF_LISTS: usize = 1 << 16;
/// The most failures for which a command balances load again, however few ranked lists there are.
const RESTS_MAX: usize = 64;

/// How full the fullest cluster is before a failure, where the command line does not say: 1 is full.
pub(super) const PEAK: f64 = 0.7;

/// The world of the files before a failure.
pub(super) struct Paper {
    publisher: Publisher,
    pub(super) before: Snapshot,
    down: Vec<NodeSelector>,
    now: Instant,
}

impl Paper {
    /// The world with these nodes down, and all others up.
    pub(super) fn new(plan: &Arc<Plan>, down: &[NodeSelector]) -> Paper {
        let now = Instant::now();
        let dead = |target: &ProbeTarget| {
            down.iter().any(|selector| selector.matches_target(&plan.inventory, target))
        };
        let mut publisher = Publisher::new_simulated(Arc::clone(plan), dead, now);
        let (before, _) = publisher.publish(now);
        Paper { publisher, before: before.unwrap_or_default(), down: down.to_vec(), now }
    }

    /// Prepares to compute failures, as the clients of `stage` notice them.
    pub(super) fn failing<'p>(&'p self, stage: &'p ImpactBaseline<'p>) -> Failing<'p> {
        let board = RefCell::new(self.publisher.health_table().clone());
        Failing { paper: self, stage, board, resting: OnceCell::new() }
    }
}

/// Computes the effect of each failure on the same world.
pub(super) struct Failing<'p> {
    paper: &'p Paper,
    stage: &'p ImpactBaseline<'p>,
    board: RefCell<HealthTable>,
    /// Balanced load before any failure; `None`: load is not balanced.
    resting: OnceCell<Option<SimulatedBalancer>>,
}

/// A failure, and its effect before load is balanced again.
pub(super) struct Failure {
    pub(super) target: NodeSelector,
    pub(super) sums: ImpactScore,
}

impl Failing<'_> {
    /// The effect of each target's failure alone, in the order of `targets`. Leaves out targets whose nodes are all down already.
    pub(super) fn each(&self, targets: Vec<NodeSelector>) -> Vec<Failure> {
        let fails = |target: NodeSelector| {
            let kill = std::slice::from_ref(&target);
            let sums = (self.nodes(kill) > 0).then(|| self.stage.compute_score(&self.after(kill)))?;
            Some(Failure { target, sums })
        };
        targets.into_iter().filter_map(fails).collect()
    }

    /// The gravest failures, as many as load may be balanced for, in the order of `failures`.
    pub(super) fn gravest(&self, failures: Vec<Failure>) -> Vec<NodeSelector> {
        let most = (RESTS_OF_LISTS / self.stage.list_count().max(1)).clamp(1, RESTS_MAX);
        let mut ranked: Vec<(usize, Failure)> = failures.into_iter().enumerate().collect();
        ranked.sort_by(|(_, a), (_, b)| b.sums.cmp_severity(&a.sums));
        ranked.truncate(most);
        ranked.sort_by_key(|(at, _)| *at);
        ranked.into_iter().map(|(_, failure)| failure.target).collect()
    }

    /// The effect of these targets failing together, after load is balanced again.
    pub(super) fn impact(&self, kill: &[NodeSelector]) -> ImpactReport {
        let Paper { before, down, now, .. } = self.paper;
        let after = self.after(kill);
        let resting = self.resting.get_or_init(|| SimulatedBalancer::new(self.stage, before, *now));
        let rest = resting.as_ref().map(|resting| resting.rebalance_snapshot(self.stage, &after));
        let mut impact = self.stage.compute_impact(&after, rest.as_ref());
        if let Some(known) = describe_load_reporting(&before.plan) {
            impact.demand = format!("{}; {known}", impact.demand);
        }
        let words = |selectors: &[NodeSelector]| selectors.iter().map(ToString::to_string).collect();
        ImpactReport { killed: words(kill), down: words(down), nodes: self.nodes(kill), ..impact }
    }

    /// The world with these targets down, too.
    fn after(&self, kill: &[NodeSelector]) -> Snapshot {
        let inventory = &self.paper.before.plan.inventory;
        let dead =
            |target: &ProbeTarget| kill.iter().any(|selector| selector.matches_target(inventory, target));
        let (board, clusters) = (&mut *self.board.borrow_mut(), self.reached(kill));
        self.paper.publisher.simulate_failure_in_clusters(board, &clusters, dead, self.paper.now)
    }

    /// The clusters in which these targets match nodes.
    fn reached(&self, kill: &[NodeSelector]) -> Vec<ClusterId> {
        let inventory = &self.paper.before.plan.inventory;
        let is_reached = |id: &ClusterId| kill.iter().any(|of| of.matches_cluster(inventory.cluster(*id)));
        inventory.ids().filter(is_reached).collect()
    }

    /// How many nodes these targets match that are not down already.
    fn nodes(&self, kill: &[NodeSelector]) -> usize {
        let is_down = |cluster: &Cluster, node: &Node| {
            self.paper.down.iter().any(|selector| selector.matches_node(cluster, node))
        };
        let falls = |cluster: &Cluster, node: &Node| {
            kill.iter().any(|of| of.matches_node(cluster, node)) && !is_down(cluster, node)
        };
        let inventory = &self.paper.before.plan.inventory;
        let clusters = self.reached(kill).into_iter().map(|id| inventory.cluster(id));
        clusters.map(|cluster| cluster.nodes.iter().filter(|node| falls(cluster, node)).count()).sum()
    }
}
