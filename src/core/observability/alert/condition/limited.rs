//! The alert for clusters with a prolonged [client limit](crate::steering::admission).

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AffectedCluster, AlertCondition, AlertKey, AlertKind, AlertLabel, sanitize_line};
use crate::authority::impact::diversions::{Diversion, find_diversions};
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
    let mut conditions = Vec::new();
    for (id, affected) in snapshot.plan.inventory.ids().zip(all_clusters) {
        let pools = &snapshot.pools[id];
        let Some(since) = pools.pools.iter().filter_map(|pool| pool.limited_since).min() else { continue };
        if now < since + PROLONGED_AFTER {
            continue;
        }
        let Some(limit) = pools.client_limit() else { continue };

        let key = AlertKey::with_label(
            AlertKind::ClusterLimited,
            AlertLabel::Cluster,
            Arc::clone(&affected.cluster),
        );
        let summary = describe_limit(snapshot, all_clusters, &diversions, id, 100.0 * limit);
        conditions.push(AlertCondition {
            place: Some(affected.clone()),
            ..AlertCondition::new(key, sanitize_line(&summary), to_unix_time(since))
        });
    }
    conditions
}

/// Says where the other clients of cluster `id` go, and suggests a fix.
fn describe_limit(
    snapshot: &Snapshot,
    all_clusters: &[AffectedCluster],
    diversions: &[Diversion],
    id: ClusterId,
    percent: f64,
) -> String {
    let pools = &snapshot.pools[id];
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
    let key = &all_clusters[usize::from(id.0)].cluster;
    format!(
        "cluster {key} is limited to {percent:.0}% of its clients to prevent an overload, and {rest}; \
         {}add capacity to {key}",
        restore.unwrap_or_default()
    )
}

fn name_largest(all_clusters: &[AffectedCluster], shares: &BTreeMap<ClusterId, f64>) -> Option<String> {
    let mut ids: Vec<&ClusterId> = shares.keys().collect();
    ids.sort_by(|a, b| shares[b].total_cmp(&shares[a]));
    let keys: Vec<&str> =
        ids.iter().take(MAX_NAMED_CLUSTERS).map(|id| &*all_clusters[usize::from(id.0)].cluster).collect();
    let others = if ids.len() > keys.len() { " and others" } else { "" };
    (!keys.is_empty()).then(|| keys.join(", ") + others)
}
