//! Combines the loads that nodes report into the load of their cluster.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crate::authority::plan::Plan;
use crate::health::quality::{MAX_LOAD_AGE, ReportedLoad};
use crate::steering::balance::input::{UTILIZATION_MAX, UtilizationReport};
use crate::topology::cluster::Cluster;

/// Each node's newest report that is in range and has not expired, by cluster and node key.
pub struct NodeReports<'a>(HashMap<(&'a str, &'a str), UtilizationReport>);

/// The reports of a cluster's available nodes, at least one. Nodes without a report are assumed to be as busy.
pub(super) struct ClusterReports(Vec<WeightedReport>);

struct WeightedReport {
    report: UtilizationReport,
    weight: f64,
    /// The part of `weight` that is in rotation; above 0.
    available_weight: f64,
}

impl<'a> NodeReports<'a> {
    pub fn new(plan: &Plan, loads: &'a [ReportedLoad], now: Instant) -> NodeReports<'a> {
        let expiry = plan.balance.map_or(MAX_LOAD_AGE, |balance| balance.report_expiry);
        let mut newest = HashMap::new();
        for load in loads {
            let age = now.saturating_duration_since(load.reported_at);
            let report = UtilizationReport { utilization: load.used, age };
            if !report.is_valid(expiry) {
                continue;
            }
            let last = newest.entry((&*load.cluster, &*load.node)).or_insert(report);
            if age < last.age {
                *last = report;
            }
        }
        NodeReports(newest)
    }

    pub fn get(&self, cluster: &str, node: &str) -> Option<UtilizationReport> {
        self.0.get(&(cluster, node)).copied()
    }

    /// `availability` maps the index of a node to the fraction of its capacity that is in rotation.
    pub(super) fn for_cluster(
        &self,
        cluster: &Cluster,
        availability: impl Fn(usize) -> f64,
    ) -> Option<ClusterReports> {
        let mut reports = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let Some(report) = self.get(&cluster.key, &node.key) else { continue };
            let weight = f64::from(node.weight);
            let available_weight = weight * availability(index);
            if available_weight > 0.0 {
                reports.push(WeightedReport { report, weight, available_weight });
            }
        }
        (!reports.is_empty()).then_some(ClusterReports(reports))
    }
}

impl ClusterReports {
    /// Returns the load of all nodes, as a fraction of the available capacity.
    pub(super) fn total_load(&self) -> UtilizationReport {
        let used: f64 = self.0.iter().map(|node| node.report.utilization * node.weight).sum();
        UtilizationReport {
            utilization: (used / self.available_weight()).min(UTILIZATION_MAX),
            age: self.0.iter().map(|node| node.report.age).max().unwrap_or_default(),
        }
    }

    /// Returns the load of the node that a new client can expect to get.
    ///
    /// A load above 100% counts only as far as a second node confirms it, because one node may use a wrong unit. The
    /// age ignores the oldest quarter of the reports, because a saturated link loses some.
    pub(super) fn node_load(&self) -> UtilizationReport {
        let mut loads: Vec<f64> = self.0.iter().map(|node| node.report.utilization).collect();
        loads.sort_by(|a, b| b.total_cmp(a));
        let ceiling = loads.get(1).map_or(UTILIZATION_MAX, |second| second.max(1.0));
        let used: f64 =
            self.0.iter().map(|node| node.report.utilization.min(ceiling) * node.available_weight).sum();
        // Rounding must not put the mean of equal loads below a watermark that they reach.
        let utilization = (used / self.available_weight()).clamp(loads[loads.len() - 1], ceiling);

        let mut ages: Vec<Duration> = self.0.iter().map(|node| node.report.age).collect();
        ages.sort_by(|a, b| b.cmp(a));
        UtilizationReport { utilization, age: ages[ages.len() / 4] }
    }

    fn available_weight(&self) -> f64 {
        self.0.iter().map(|node| node.available_weight).sum()
    }
}
