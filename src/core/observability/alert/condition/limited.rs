//! The alert for clusters with a prolonged [client limit](crate::steering::admission).

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::impact::diversions::find_diversions;
use crate::authority::snapshot::Snapshot;
use crate::steering::admission::PROLONGED_AFTER;
use crate::topology::cluster::ClusterId;

/// Leaves space for the suggested fix at the end of a summary.
const MAX_NAMED_CLUSTERS: usize = 3;

/// `all_clusters` is indexed by cluster ID.
pub(super) fn prolonged_limit_conditions(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    now: Instant,
    to_unix_time: impl Fn(Instant) -> Duration,
) -> Vec<AlertCondition> {
    let diversions = LazyCell::new(|| find_diversions(snapshot));
    let condition = |(id, affected): (ClusterId, &AffectedCluster)| {
        let pools = &snapshot.pools[id];
        let since = pools.pools.iter().filter_map(|pool| pool.limited_since).min();
        let since = since.filter(|since| now >= *since + PROLONGED_AFTER)?;
        let key = &affected.cluster;
        let percent = 100.0 * pools.client_limit()?;

        let mut sources = BTreeMap::new();
        let mut targets = BTreeMap::new();
        let limited =
            || diversions.iter().filter(|diversion| pools.pools[usize::from(diversion.kind)].pool.is_limited);
        for diversion in limited().filter(|diversion| diversion.to == id && diversion.is_failover) {
            *sources.entry(diversion.from).or_default() += diversion.share;
        }
        // A standby cluster is nobody's first choice, so it turns away only the clients of failed clusters.
        let is_standby = !limited().any(|diversion| diversion.from == id);
        for diversion in limited().filter(|diversion| diversion.to != id) {
            if diversion.from == id || is_standby && sources.contains_key(&diversion.from) {
                *targets.entry(diversion.to).or_default() += diversion.share;
            }
        }

        let rest = match name_largest(all_clusters, &targets) {
            Some(targets) => format!("the rest go to {targets}"),
            None => "no other cluster takes the rest".to_owned(),
        };
        let restore = name_largest(all_clusters, &sources).map(|sources| format!("restore {sources}, or "));
        Some(AlertCondition {
            place: Some(affected.clone()),
            ..AlertCondition::new(
                AlertKey {
                    kind: AlertKind::ClusterLimited,
                    labels: vec![(AlertLabel::Cluster, Arc::clone(key))],
                },
                sanitize_line(&format!(
                    "cluster {key} is limited to {percent:.0}% of its clients to prevent an overload, and {rest}; \
                 {}add capacity to {key}",
                    restore.unwrap_or_default()
                )),
                to_unix_time(since),
            )
        })
    };

    snapshot.plan.inventory.ids().zip(all_clusters).filter_map(condition).collect()
}

fn name_largest(all_clusters: &[AffectedCluster], shares: &BTreeMap<ClusterId, f64>) -> Option<String> {
    let mut ids: Vec<&ClusterId> = shares.keys().collect();
    ids.sort_by(|a, b| shares[b].total_cmp(&shares[a]));
    let keys: Vec<&str> =
        ids.iter().take(MAX_NAMED_CLUSTERS).map(|id| &*all_clusters[usize::from(id.0)].cluster).collect();
    let others = if ids.len() > keys.len() { " and others" } else { "" };
    (!keys.is_empty()).then(|| keys.join(", ") + others)
}
