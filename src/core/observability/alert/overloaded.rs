//! Detects clusters whose load, as reported by their nodes, is far above their capacity.

use std::sync::Arc;
use std::time::Duration;

use super::condition::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::steering::balance::output::BalanceRole;

/// The utilization at which a cluster counts as overloaded. Load balancing corrects a small excess within a
/// minute.
const OVERLOAD_THRESHOLD: f64 = 1.2;

/// `all_clusters` is indexed by cluster ID.
pub(super) fn overload_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let clusters = snapshot.pools.iter().zip(all_clusters).enumerate();
    let condition = |(index, (pools, affected)): (usize, (&Arc<ClusterPools>, &AffectedCluster))| {
        let utilization = match snapshot.rank_adjustments.cluster_balances.get(index) {
            // `CapacityShort` already reports that no other cluster has spare capacity.
            Some(share)
                if !share.is_load_known || share.role == BalanceRole::Overloaded || share.capacity <= 0.0 =>
            {
                return None;
            }
            Some(share) => share.assigned / share.capacity,
            // Nodes may report their load even without `[balance]`.
            None => mean_reported_load(pools)?,
        };
        if utilization < OVERLOAD_THRESHOLD {
            return None;
        }
        let key = &affected.cluster;
        Some(AlertCondition {
            facts: None,
            identity: AlertKey {
                kind: AlertKind::ClusterOverloaded,
                labels: vec![(AlertLabel::Cluster, Arc::clone(key))],
            },
            summary: sanitize_line(&format!(
                "cluster {key} is overloaded: its nodes report a load of {:.0}% of capacity",
                100.0 * utilization
            )),
            since: unix_time,
            place: Some(affected.clone()),
            is_inhibited: false,
        })
    };
    clusters.filter_map(condition).collect()
}

/// 1.0 is full. Returns `None` if no node reports a load.
fn mean_reported_load(pools: &ClusterPools) -> Option<f64> {
    let loads: Vec<f64> = pools.targets.iter().filter_map(|state| state.health.self_report.load).collect();
    (!loads.is_empty()).then(|| loads.iter().sum::<f64>() / loads.len() as f64)
}
