//! Finds the [nodes that get no new clients](crate::steering::rerank::RankAdjustments::omitted_nodes).
//!
//! A node is omitted if it is nearly full and above the rest of its cluster, or busy and far above it. In a rolling restart,
//! the second kind would next get a stopped neighbor's clients all at once. The rest must keep spare capacity and half of
//! the weight, which limits the harm of a false report.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::reports::NodeReports;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::balance::settings::LoadWatermarks;
use crate::steering::rerank::OmittedNodes;
use crate::topology::cluster::Cluster;

/// How far above the mean of the rest a nearly full node must be.
const MIN_EXCESS: f64 = 0.05;
/// The same for a busy node. It returns at half of this.
const WIDE_EXCESS: f64 = 0.2;
/// How far below the low watermark a node is busy, and how far below it an omitted one stays so.
const BUSY_MARGIN: f64 = 0.1;
const RETURN_MARGIN: f64 = 0.15;

struct NodeLoad<'c> {
    key: &'c Arc<str>,
    load: f64,
    weight: f64,
}

pub(super) fn find_omitted_nodes(snapshot: &Snapshot, reports: &NodeReports<'_>) -> OmittedNodes {
    let mut omitted = OmittedNodes::new();
    if snapshot.plan.is_balancing_turned_off {
        return omitted;
    }

    let watermarks = snapshot.plan.balance.unwrap_or_default().watermarks;
    for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
        let previous = snapshot.rank_adjustments.omitted_nodes.get(&cluster.key);
        let nodes = select_nodes(&list_loads(cluster, pools, reports), previous, watermarks);
        if !nodes.is_empty() {
            omitted.insert(Arc::clone(&cluster.key), nodes);
        }
    }
    omitted
}

/// Returns the nodes in rotation that report a load, fullest first.
fn list_loads<'c>(
    cluster: &'c Cluster,
    pools: &ClusterPools,
    reports: &NodeReports<'_>,
) -> Vec<NodeLoad<'c>> {
    let mut loads = Vec::new();
    for (index, node) in cluster.nodes.iter().enumerate() {
        if let Some(report) = reports.get(&cluster.key, &node.key)
            && pools.is_node_in_rotation(index)
        {
            loads.push(NodeLoad { key: &node.key, load: report.utilization, weight: node.weight.into() });
        }
    }
    loads.sort_by(|a, b| b.load.total_cmp(&a.load));
    loads
}

fn select_nodes(
    loads: &[NodeLoad<'_>],
    previous: Option<&BTreeSet<Arc<str>>>,
    watermarks: LoadWatermarks,
) -> BTreeSet<Arc<str>> {
    let total_weight: f64 = loads.iter().map(|node| node.weight).sum();
    let mut rest_weight = total_weight;
    let mut rest_used: f64 = loads.iter().map(|node| node.load * node.weight).sum();

    // One node that reports too little would make all others look full. Only an overloaded node relies on its report.
    let unconfirmed_room = match loads {
        [_, .., next, emptiest] => (next.load - emptiest.load) * emptiest.weight,
        _ => 0.0,
    };

    let mut omitted = BTreeSet::new();
    for &NodeLoad { key, load, weight } in loads {
        if 2.0 * (rest_weight - weight) < total_weight {
            continue;
        }
        let doubt = if load < watermarks.high() { unconfirmed_room } else { 0.0 };
        let rest_load = (rest_used + doubt - load * weight) / (rest_weight - weight);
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

        // Sparing one busy node must not leave another with too many of a stopped neighbor's clients.
        let burst = loads[0].load * loads[0].weight;
        let next = loads.iter().find(|other| other.key != key && !omitted.contains(other.key));
        let next_peak = next.map_or(0.0, |next| next.load + burst / (rest_weight - weight));
        let is_affordable = next_peak <= f64::max(1.0, load + burst / rest_weight);

        if is_nearly_full || is_busy && is_affordable {
            rest_weight -= weight;
            rest_used -= load * weight;
            omitted.insert(Arc::clone(key));
        }
    }
    omitted
}
