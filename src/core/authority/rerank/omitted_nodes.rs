//! Finds the [nodes that get no new clients](crate::steering::rerank::RankAdjustments::omitted_nodes).
//!
//! A node is omitted if it is nearly full and above the rest of its cluster, or busy and far above it. In a rolling restart,
//! the second kind would next get a stopped neighbor's clients all at once.
//!
//! An empty node may be broken, so a load below the cluster's median counts only if the node is still refilling. The rest
//! must keep most of the weight. Reports and TTLs lag, so two halves would overload each other in turn.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::implausible_loads::PLAUSIBLE_FRACTION;
use super::reports::NodeReports;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::balance::settings::LoadWatermarks;
use crate::steering::rerank::OmittedNodes;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::Cluster;

/// How far above the mean of the rest a nearly full node must be.
const MIN_EXCESS: f64 = 0.05;
/// The same for a busy node. It returns at half of this.
const WIDE_EXCESS: f64 = 0.2;
/// How far below the low watermark a node is busy, and how far below it an omitted one stays so.
const BUSY_MARGIN: f64 = 0.1;
const RETURN_MARGIN: f64 = 0.15;

/// See the fields of the same names in [`RankAdjustments`](crate::steering::rerank::RankAdjustments).
#[derive(Default)]
pub(super) struct NodeRelief {
    pub(super) omitted_nodes: OmittedNodes,
    pub(super) cut_slow_starts: BTreeSet<Arc<str>>,
}

struct NodeLoad<'c> {
    key: &'c Arc<str>,
    load: f64,
    weight: f64,
    is_refilling: bool,
    is_in_slow_start: bool,
}

pub(super) fn relieve_nodes(snapshot: &Snapshot, reports: &NodeReports<'_>, now: Instant) -> NodeRelief {
    let mut relief = NodeRelief::default();
    if snapshot.plan.is_balancing_turned_off {
        return relief;
    }

    let watermarks = snapshot.plan.balance.unwrap_or_default().watermarks;
    let previous = &snapshot.rank_adjustments;
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        let mut loads = list_loads(cluster, pools, reports, now);

        // A slow start that resumed would fill the other nodes again.
        let needs_cold_nodes = previous.cut_slow_starts.contains(&cluster.key)
            || loads.iter().any(|node| !node.is_in_slow_start && node.load >= watermarks.high());
        if needs_cold_nodes && (0..cluster.nodes.len()).any(|node| is_in_slow_start(pools, node)) {
            relief.cut_slow_starts.insert(Arc::clone(&cluster.key));
        } else {
            loads.retain(|node| !node.is_in_slow_start);
        }

        let nodes = select_nodes(&loads, previous.omitted_nodes.get(&cluster.key), watermarks);
        if !nodes.is_empty() {
            relief.omitted_nodes.insert(Arc::clone(&cluster.key), nodes);
        }
    }
    relief
}

fn is_in_slow_start(pools: &ClusterPools, node: usize) -> bool {
    pools.pools.iter().any(|pool| (1..SLOTS).contains(&pool.slots[node]))
}

/// Returns the nodes in rotation that report a load, fullest first.
fn list_loads<'c>(
    cluster: &'c Cluster,
    pools: &ClusterPools,
    reports: &NodeReports<'_>,
    now: Instant,
) -> Vec<NodeLoad<'c>> {
    let mut loads = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        if let Some(report) = reports.get(&cluster.key, &node.key)
            && pools.is_node_in_rotation(index)
        {
            loads.push(NodeLoad {
                key: &node.key,
                load: report.utilization,
                weight: node.weight.into(),
                is_refilling: pools.is_node_refilling(index, now),
                is_in_slow_start: is_in_slow_start(pools, index),
            });
        }
    }
    loads.sort_by(|a, b| b.load.total_cmp(&a.load));
    loads
}

/// Returns the weighted median, rounded up.
fn find_median(loads: &[NodeLoad<'_>], total_weight: f64) -> f64 {
    let mut weight = 0.0;
    for node in loads {
        weight += node.weight;
        if 2.0 * weight >= total_weight {
            return node.load;
        }
    }
    0.0
}

impl NodeLoad<'_> {
    /// A node may also return broken, so it must show that it has some clients.
    fn believed_load(&self, median: f64) -> f64 {
        let is_explained = self.is_refilling && self.load >= PLAUSIBLE_FRACTION * median;
        if is_explained { self.load } else { self.load.max(median) }
    }
}

fn select_nodes(
    loads: &[NodeLoad<'_>],
    previous: Option<&BTreeSet<Arc<str>>>,
    watermarks: LoadWatermarks,
) -> BTreeSet<Arc<str>> {
    let total_weight: f64 = loads.iter().map(|node| node.weight).sum();
    let median = find_median(loads, total_weight);
    let mut rest_weight = total_weight;
    let mut rest_used: f64 = loads.iter().map(|node| node.believed_load(median) * node.weight).sum();

    let mut omitted = BTreeSet::new();
    for node in loads {
        let NodeLoad { key, load, weight, .. } = *node;
        if 2.0 * (rest_weight - weight) <= total_weight {
            continue;
        }
        let used = node.believed_load(median) * weight;
        let rest_load = (rest_used - used) / (rest_weight - weight);
        if rest_load >= watermarks.middle() {
            break;
        }

        let excess = load - rest_load;
        let was_omitted = previous.is_some_and(|previous| previous.contains(key));
        let is_nearly_full = match was_omitted {
            true => load >= watermarks.low() && excess > 0.0,
            false => load >= watermarks.middle() && excess >= MIN_EXCESS,
        };
        let is_busy = match was_omitted {
            true => load >= watermarks.low() - RETURN_MARGIN && excess >= WIDE_EXCESS / 2.0,
            false => load >= watermarks.low() - BUSY_MARGIN && excess >= WIDE_EXCESS,
        };

        if is_nearly_full || is_busy {
            rest_weight -= weight;
            rest_used -= used;
            omitted.insert(Arc::clone(key));
        }
    }
    omitted
}
