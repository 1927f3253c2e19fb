//! Detects clusters that fail repeatedly, even if each failure is too short for an alert of its own. A single
//! flapping node needs no such alert: it is held down ([`HoldDown`](crate::health::check::HoldDown)), so its
//! `NodeDown` alert stays active.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{AlertCondition, AlertKey, AlertKind, AlertLabel};
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::observability::alert::manager::StoredAlert;

/// A cluster is flapping once it has gone down [`FLAP_THRESHOLD`] times within this window, and until it has
/// stayed up for as long.
const FLAP_WINDOW: Duration = Duration::from_mins(30);
const FLAP_THRESHOLD: usize = 3;

/// Counts how often clusters go down, across calls to [`FlapMonitor::update`]. The counts survive a reload.
#[derive(Debug, Default)]
pub struct FlapMonitor {
    /// Pools that are down or failed recently, keyed by the labels of [`AlertKind::ClusterDown`]: cluster,
    /// family and check.
    pools: BTreeMap<Vec<(AlertLabel, Arc<str>)>, PoolFailureHistory>,
    /// The flapping clusters, by key.
    clusters: BTreeMap<Arc<str>, FlappingCluster>,
    /// Whether [`FlapMonitor::update`] has been called. Pools that are down at the first call failed earlier,
    /// and are not counted.
    is_initialized: bool,
}

#[derive(Debug, Default)]
struct PoolFailureHistory {
    is_down: bool,
    /// When the pool went down during the last half hour.
    failures: VecDeque<Instant>,
}

#[derive(Debug)]
struct FlappingCluster {
    condition: AlertCondition,
    /// When the cluster was last seen down.
    last_down: Instant,
}

impl FlapMonitor {
    /// Resumes the flapping alerts among those `reported` before a restart, assuming that each cluster last
    /// failed at `now`.
    pub fn from_stored(reported: &[StoredAlert], now: Instant) -> FlapMonitor {
        let restore = |stored: &StoredAlert| {
            let condition = stored.condition.clone();
            let cluster = condition.identity.label(AlertLabel::Cluster).cloned()?;
            let is_flapping = condition.identity.kind == AlertKind::ClusterFlapping;
            is_flapping.then_some((cluster, FlappingCluster { condition, last_down: now }))
        };
        FlapMonitor { clusters: reported.iter().filter_map(restore).collect(), ..FlapMonitor::default() }
    }

    /// Records the outages among `conditions`, and returns a condition per flapping cluster. `now` and
    /// `unix_time` must be the same moment.
    pub fn update(
        &mut self,
        snapshot: &Snapshot,
        conditions: &[AlertCondition],
        now: Instant,
        unix_time: Duration,
    ) -> Vec<AlertCondition> {
        let pools_for_labels = |labels: &[(AlertLabel, Arc<str>)]| {
            let cluster = labels.iter().find(|(label, _)| *label == AlertLabel::Cluster)?;
            find_cluster_pools(snapshot, &cluster.1)
        };
        let is_outage = |condition: &&AlertCondition| {
            matches!(condition.identity.kind, AlertKind::ClusterDown | AlertKind::ClusterShort)
        };
        let outages: BTreeMap<_, _> = conditions
            .iter()
            .filter(is_outage)
            .map(|condition| (&condition.identity.labels, condition))
            .collect();

        for (labels, condition) in &outages {
            let Some(cluster) = condition.identity.label(AlertLabel::Cluster) else { continue };
            let pool = self.pools.entry((*labels).clone()).or_default();
            let just_failed = !std::mem::replace(&mut pool.is_down, true) && self.is_initialized;
            if just_failed && !pools_for_labels(labels).is_some_and(is_in_drill) {
                pool.failures.push_back(now);
                if pool.failures.len() >= FLAP_THRESHOLD {
                    let condition = flapping_condition(cluster, pool.failures.len(), condition, unix_time);
                    self.clusters.insert(Arc::clone(cluster), FlappingCluster { condition, last_down: now });
                }
            }
            if let Some(flapping) = self.clusters.get_mut(cluster) {
                flapping.last_down = now;
            }
        }
        self.is_initialized = true;

        let is_recent = |time: Instant| now.saturating_duration_since(time) < FLAP_WINDOW;
        self.pools.retain(|labels, pool| {
            let Some(pools) = pools_for_labels(labels) else { return false };
            // Viewers do not return to a cluster that is waiting for a manual failback, so its next failure
            // moves no traffic.
            pool.is_down =
                outages.contains_key(labels) || pool.is_down && pools.failback_pending_since().is_some();
            pool.failures.retain(|failure| is_recent(*failure));
            (pool.is_down || !pool.failures.is_empty()) && !is_withdrawn_by_override(pools)
        });
        self.clusters.retain(|cluster, flapping| {
            is_recent(flapping.last_down)
                && find_cluster_pools(snapshot, cluster).is_some_and(|pools| !is_withdrawn_by_override(pools))
        });
        self.clusters.values().map(|flapping| flapping.condition.clone()).collect()
    }
}

fn flapping_condition(
    cluster: &Arc<str>,
    failure_count: usize,
    last_outage: &AlertCondition,
    unix_time: Duration,
) -> AlertCondition {
    let services = last_outage.facts.as_ref().and_then(|facts| facts.services.as_ref());
    let services = services.map(|services| format!(" for {services}")).unwrap_or_default();
    AlertCondition {
        place: last_outage.place.clone(),
        ..AlertCondition::new(
            AlertKey::with_label(AlertKind::ClusterFlapping, AlertLabel::Cluster, Arc::clone(cluster)),
            format!(
                "cluster {cluster} is flapping{services}: it went down {failure_count} times within 30 minutes, and its \
             traffic fails over each time"
            ),
            unix_time,
        )
    }
}

fn find_cluster_pools<'s>(snapshot: &'s Snapshot, cluster: &str) -> Option<&'s ClusterPools> {
    let index = snapshot.plan.inventory.clusters.iter().position(|other| *other.key == *cluster)?;
    snapshot.pools.get(index).map(|pools| &**pools)
}

fn is_in_drill(pools: &ClusterPools) -> bool {
    pools.targets.iter().any(|state| state.health.is_drilled())
}

fn is_withdrawn_by_override(pools: &ClusterPools) -> bool {
    !pools.overrides.is_empty()
        && pools
            .overrides
            .iter()
            .all(|effective| effective.as_ref().is_some_and(|effective| effective.kind.is_withdrawal()))
}
