//! Finds clusters that carry far more than their capacity, by the loads that their nodes report.

use std::sync::Arc;
use std::time::Duration;

use super::condition::{Condition, Identity, Kind, Label, Place, one_line};
use crate::serving::snapshot::{ClusterPools, Snapshot};
use crate::steering::balance::output::BalanceRole;

/// The load from which on a cluster is far over its capacity. Balancing brings one that is a little over it back within a minute.
const FAR_OVER: f64 = 1.2;

/// A condition for each cluster whose load is at least [`FAR_OVER`].
pub(super) fn overloaded(snapshot: &Snapshot, places: &[Place], unix: Duration) -> Vec<Condition> {
    let clusters = snapshot.pools.iter().zip(places).enumerate();
    let condition = |(at, (pools, place)): (usize, (&Arc<ClusterPools>, &Place))| {
        let used = match snapshot.rank_adjustments.cluster_balances.get(at) {
            // `CapacityShort` tells that no other cluster has room.
            Some(share)
                if !share.is_load_known || share.role == BalanceRole::Overloaded || share.capacity <= 0.0 =>
            {
                return None;
            }
            Some(share) => share.assigned / share.capacity,
            // Without `[balance]`, nodes may report their load all the same.
            None => mean(pools)?,
        };
        if used < FAR_OVER {
            return None;
        }
        let key = &place.cluster;
        Some(Condition {
            identity: Identity {
                kind: Kind::ClusterOverloaded,
                labels: vec![(Label::Cluster, Arc::clone(key))],
            },
            summary: one_line(&format!(
                "{key} carries {:.0} % of its capacity, by the loads that its nodes report",
                100.0 * used
            )),
            since: unix,
            place: Some(place.clone()),
            is_inhibited: false,
        })
    };
    clusters.filter_map(condition).collect()
}

/// The mean load of the nodes that report one.
fn mean(pools: &ClusterPools) -> Option<f64> {
    let loads: Vec<f64> = pools.targets.iter().filter_map(|held| held.self_report.load).collect();
    (!loads.is_empty()).then(|| loads.iter().sum::<f64>() / loads.len() as f64)
}
