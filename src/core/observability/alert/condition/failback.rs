//! The alert for recovered clusters that are waiting for a manual failback (`failback = "manual"`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::snapshot::{ClusterPools, PoolSnapshot, Snapshot};
use crate::steering::choose::PoolStatus;

/// `all_clusters` is indexed by cluster ID.
pub(super) fn pending_failback_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    to_unix_time: impl Fn(Instant) -> Duration,
) -> Vec<AlertCondition> {
    let clusters = snapshot.pools.iter().zip(all_clusters);
    let condition = |(pools, affected): (&Arc<ClusterPools>, &AffectedCluster)| {
        let since = pools.failback_pending_since()?;
        // Another check may have kept passing, and some services may fail back automatically.
        let is_serving =
            |pool: &PoolSnapshot| pool.failback_pending.is_none() && pool.pool.status == PoolStatus::Up;
        let qualifier = if pools.pools.iter().any(is_serving) { "some of its" } else { "its" };
        let key = &affected.cluster;
        Some(AlertCondition {
            place: Some(affected.clone()),
            ..AlertCondition::new(
                AlertKey::with_label(AlertKind::ClusterHeldBack, AlertLabel::Cluster, Arc::clone(key)),
                sanitize_line(&format!(
                    "cluster {key} has recovered and is awaiting manual failback; {qualifier} traffic stays on \
                 other clusters until you run `steerdns clear {key}`"
                )),
                to_unix_time(since),
            )
        })
    };
    clusters.filter_map(condition).collect()
}
