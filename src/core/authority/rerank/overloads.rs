//! Finds the clusters that are far above their capacity or stay full, and the nodes that stay full while the rest of
//! their cluster has spare capacity.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::reports::NodeReports;
use crate::authority::snapshot::Snapshot;
use crate::steering::balance::settings::LoadWatermarks;

/// The utilization at which a cluster counts as overloaded at once.
const OVERLOAD_THRESHOLD: f64 = 1.2;
/// How long a cluster or node may be full. This exceeds the default lifetime of one report, and gives load balancing time.
const MAX_FULL_TIME: Duration = Duration::from_secs(40);
/// How long connected viewers may keep some nodes full after their whole cluster was.
const SURGE_DECAY_TIME: Duration = Duration::from_mins(5);

/// The recent history of each cluster that reports its load, by key.
#[derive(Clone, Debug, Default)]
pub(super) struct OverloadTracker(HashMap<Arc<str>, ClusterLoadHistory>);

/// The utilization of each overloaded cluster, by key, and of each full node, by cluster and node key.
#[derive(Default)]
pub(super) struct Overloads {
    pub(super) clusters: BTreeMap<Arc<str>, f64>,
    pub(super) nodes: BTreeMap<(Arc<str>, Arc<str>), f64>,
}

#[derive(Clone, Debug, Default)]
struct ClusterLoadHistory {
    period: FullPeriod,
    /// Whether the utilization has reached [`OVERLOAD_THRESHOLD`], and stayed above 1.0 since.
    is_overloaded: bool,
    /// What remains of [`SURGE_DECAY_TIME`].
    surge_time: Duration,
    node_periods: HashMap<Arc<str>, FullPeriod>,
}

#[derive(Clone, Copy, Debug, Default)]
struct FullPeriod {
    /// The time at or above the watermark less the time below it, up to [`MAX_FULL_TIME`]. The period ends when this
    /// is zero, so a dip does not end it, and occasional peaks do not add up.
    full_time: Duration,
    /// The last utilization at or above the watermark, once `full_time` has reached its maximum.
    sustained_load: Option<f64>,
}

impl OverloadTracker {
    /// A node in slow start counts with its full capacity.
    pub(super) fn update(
        &mut self,
        snapshot: &Snapshot,
        reports: &NodeReports<'_>,
        elapsed: Duration,
    ) -> Overloads {
        let watermarks = snapshot.plan.balance.unwrap_or_default().watermarks;
        let mut previous = std::mem::take(&mut self.0);
        let mut overloads = Overloads::default();
        for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
            if !pools.has_node_in_rotation() {
                continue;
            }
            let Some(utilization) = reports.cluster_load(cluster, pools) else { continue };

            let mut node_loads = Vec::new();
            for (index, node) in cluster.nodes.iter().enumerate() {
                if pools.is_node_in_rotation(index)
                    && let Some(report) = reports.get(&cluster.key, &node.key)
                {
                    node_loads.push((&node.key, report.utilization));
                }
            }

            let mut history = previous.remove(&cluster.key).unwrap_or_default();
            history.update_cluster(utilization, watermarks.high(), elapsed);
            history.update_nodes(&node_loads, watermarks, elapsed);

            if history.is_overloaded {
                overloads.clusters.insert(Arc::clone(&cluster.key), utilization);
            } else if let Some(load) = history.period.sustained_load {
                overloads.clusters.insert(Arc::clone(&cluster.key), load);
            }
            for (node, period) in &history.node_periods {
                let Some(load) = period.sustained_load else { continue };
                overloads.nodes.insert((Arc::clone(&cluster.key), Arc::clone(node)), load);
            }
            self.0.insert(Arc::clone(&cluster.key), history);
        }
        overloads
    }
}

impl ClusterLoadHistory {
    fn update_cluster(&mut self, utilization: f64, high: f64, elapsed: Duration) {
        self.period.update(utilization, high, elapsed);
        self.is_overloaded = utilization >= OVERLOAD_THRESHOLD || self.is_overloaded && utilization > 1.0;
        self.surge_time =
            if utilization >= high { SURGE_DECAY_TIME } else { self.surge_time.saturating_sub(elapsed) };
    }

    /// A full node is not counted after a surge, or while all other nodes are nearly full too, unless it has already
    /// been reported.
    fn update_nodes(&mut self, loads: &[(&Arc<str>, f64)], watermarks: LoadWatermarks, elapsed: Duration) {
        let is_uneven = self.surge_time.is_zero() && loads.iter().any(|(_, load)| *load < watermarks.low());

        let previous = std::mem::take(&mut self.node_periods);
        for &(node, load) in loads {
            let mut period = previous.get(node).copied().unwrap_or_default();
            period.update(load, watermarks.high(), elapsed);
            let is_counted =
                is_uneven || previous.get(node).is_some_and(|last| last.sustained_load.is_some());
            if is_counted && !period.full_time.is_zero() {
                self.node_periods.insert(Arc::clone(node), period);
            }
        }
    }
}

impl FullPeriod {
    fn update(&mut self, utilization: f64, high: f64, elapsed: Duration) {
        if utilization < high {
            self.full_time = self.full_time.saturating_sub(elapsed);
            if self.full_time.is_zero() {
                self.sustained_load = None;
            }
            return;
        }

        self.full_time = (self.full_time + elapsed).min(MAX_FULL_TIME);
        if self.full_time == MAX_FULL_TIME || self.sustained_load.is_some() {
            self.sustained_load = Some(utilization);
        }
    }
}
