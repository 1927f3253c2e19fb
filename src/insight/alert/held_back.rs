//! Clusters that are up again, but whose clients wait for an operator (`failback = "manual"`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label, Place, one_line};
use crate::serving::snapshot::{ClusterPools, PoolSnapshot, Snapshot};
use crate::steering::choose::PoolStatus;

/// A condition for each cluster whose clients wait. `ago` converts times to those since 1970.
pub(super) fn held_back(
    snapshot: &Snapshot,
    places: &[Place],
    ago: impl Fn(Instant) -> Duration,
) -> Vec<Condition> {
    let clusters = snapshot.pools.iter().zip(places);
    let condition = |(pools, place): (&Arc<ClusterPools>, &Place)| {
        let since = pools.failback_pending_since()?;
        // Another check may have held, and some services may let their clients return by themselves.
        let is_open =
            |pool: &PoolSnapshot| pool.failback_pending.is_none() && pool.pool.status == PoolStatus::Up;
        let whose = if pools.pools.iter().any(is_open) { "some of its" } else { "its" };
        let key = &place.cluster;
        Some(Condition {
            identity: Identity {
                kind: Kind::ClusterHeldBack,
                labels: vec![(Label::Cluster, Arc::clone(key))],
            },
            summary: one_line(&format!(
                "{key} is up again, but {whose} clients stay elsewhere until an operator runs `steerdns clear {key}`"
            )),
            since: ago(since),
            place: Some(place.clone()),
            is_inhibited: false,
        })
    };
    clusters.filter_map(condition).collect()
}
