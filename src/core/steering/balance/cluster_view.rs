//! What one balancing step knows about a cluster's load.

use super::input::{BalanceInput, ClusterCapacity, UtilizationReport};
use super::settings::BalanceConfig;

/// A cluster has three loads, and each has its own use. The reports are `None` once they have expired.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ClusterView {
    /// What all nodes carry, relative to the available capacity. Use it to count clients.
    pub total_load: Option<UtilizationReport>,
    /// What the node carries that a new client can expect to get. Use it to decide whether the cluster is full now.
    pub node_load: Option<UtilizationReport>,
    /// The demand once clients have followed this step's moves, in capacity units. Use it to decide whether more fit.
    pub planned_load: f64,
    /// The demand of the cluster's home clients, wherever they are now. Home clients have the cluster first
    /// in their list, and a slot for which it is open.
    pub home_demand: f64,
    /// See [`DemandEstimator::is_load_known`](super::demand::DemandEstimator::is_load_known).
    pub is_load_known: bool,
    /// A cluster that reports less than the low watermark keeps its clients, whatever the plan expects.
    pub is_below_low: bool,
    /// The [predicted](super::forecast) `node_load`; `None` unless the cluster's audience is growing.
    pub forecast: Option<f64>,
}

impl ClusterView {
    /// Returns the views of all clusters, with only their reports.
    pub(super) fn collect(input: &BalanceInput<'_>, config: &BalanceConfig) -> Vec<ClusterView> {
        let mut views = Vec::new();
        for cluster in input.clusters() {
            let is_valid = |report: &UtilizationReport| report.is_valid(config.report_expiry);
            let mut view = ClusterView {
                total_load: cluster.total_load.filter(is_valid),
                node_load: cluster.node_load.filter(is_valid),
                ..ClusterView::default()
            };
            view.is_below_low = view.is_below(cluster, config.watermarks.low());
            views.push(view);
        }
        views
    }

    /// Returns whether the cluster's load is known to be below `utilization`, or is unknown but bounded by a slow
    /// start or a client limit.
    pub(super) fn is_below(&self, cluster: &ClusterCapacity<'_>, utilization: f64) -> bool {
        if cluster.is_fully_open() {
            return self.total_load.is_some_and(|report| report.utilization < utilization);
        }

        // A closed slot scales down the capacity, but the nodes can still carry as much for the other slots and pools.
        match self.node_load {
            Some(report) => report.utilization < utilization,
            None => cluster.is_partly_open(),
        }
    }

    pub(super) fn has_node_load_of(&self, min_utilization: f64) -> bool {
        self.node_load.is_some_and(|report| report.utilization >= min_utilization)
    }
}
