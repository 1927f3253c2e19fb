//! Reports clusters that stay full or are far above their capacity, according to their nodes.

use std::sync::Arc;
use std::time::Duration;

use super::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::Snapshot;
use crate::steering::balance::output::BalanceRole;
use crate::steering::rerank::RankAdjustments;

/// `all_clusters` is indexed by cluster ID.
pub(super) fn overload_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    unix_time: Duration,
) -> Vec<AlertCondition> {
    let RankAdjustments { overloads, cluster_balances, shortage, .. } = &*snapshot.rank_adjustments;
    let condition = |(index, affected): (usize, &AffectedCluster)| {
        let key = &affected.cluster;
        let utilization = overloads.get(key)?;
        // `CapacityShort` already reports that no other cluster has spare capacity.
        if *shortage > 0.0
            && cluster_balances.get(index).is_some_and(|cluster| cluster.role == BalanceRole::Overloaded)
        {
            return None;
        }
        let state = if *utilization > 1.0 { "overloaded" } else { "full" };
        Some(AlertCondition {
            place: Some(affected.clone()),
            ..AlertCondition::new(
                AlertKey {
                    kind: AlertKind::ClusterOverloaded,
                    labels: vec![(AlertLabel::Cluster, Arc::clone(key))],
                },
                sanitize_line(&format!(
                    "cluster {key} is {state}: its nodes report a load of {:.0}% of capacity",
                    100.0 * utilization
                )),
                unix_time,
            )
        })
    };
    all_clusters.iter().enumerate().filter_map(condition).collect()
}
