//! Clusters that fail again and again. Each fall may be too short for an alert of its own. A single node that does so
//! needs no such alert: it is held down ([`HoldDown`](crate::health::check::HoldDown)), so that its `NodeDown` stands.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::condition::{Condition, Identity, Kind, Label};
use super::desk::Kept;
use crate::health::verdict::DRILL_LAYER;
use crate::places::cluster::OverrideKind;
use crate::serving::snapshot::{ClusterPools, Snapshot};

/// A cluster keeps failing if it went down [`FALLS`] times within this time, and until it has stayed up for as long.
const WITHIN: Duration = Duration::from_secs(1800);
const FALLS: usize = 3;

/// Counts how often clusters go down, over many calls of [`Flapping::see`]. A reload keeps the counts.
#[derive(Debug, Default)]
pub struct Flapping {
    /// Pools that fell lately or are down, by the labels of [`Kind::ClusterDown`]: cluster, family and check.
    pools: BTreeMap<Vec<(Label, Arc<str>)>, Pool>,
    /// Clusters that keep failing, by key.
    clusters: BTreeMap<Arc<str>, Flapper>,
    /// Whether [`Flapping::see`] was called before: pools that are down at the first call fell earlier.
    has_looked: bool,
}

#[derive(Debug, Default)]
struct Pool {
    is_down: bool,
    /// When the pool fell, within the last half hour.
    falls: VecDeque<Instant>,
}

#[derive(Debug)]
struct Flapper {
    condition: Condition,
    /// When the cluster was last seen down.
    down: Instant,
}

impl Flapping {
    /// Goes on with the alerts that were reported before a restart: their clusters may have fallen a moment ago.
    pub fn restored(reported: &[Kept], now: Instant) -> Flapping {
        let flapper = |kept: &Kept| {
            let condition = kept.condition.clone();
            let cluster = condition.identity.label(Label::Cluster).cloned()?;
            let is_flapping = condition.identity.kind == Kind::ClusterFlapping;
            is_flapping.then_some((cluster, Flapper { condition, down: now }))
        };
        Flapping { clusters: reported.iter().filter_map(flapper).collect(), ..Flapping::default() }
    }

    /// Takes the conditions of a Snapshot; returns those of clusters that keep failing. `now` and `unix` are the same moment.
    pub fn see(
        &mut self,
        snapshot: &Snapshot,
        conditions: &[Condition],
        now: Instant,
        unix: Duration,
    ) -> Vec<Condition> {
        let of_labels = |labels: &[(Label, Arc<str>)]| {
            let cluster = labels.iter().find(|(label, _)| *label == Label::Cluster)?;
            pools_of(snapshot, &cluster.1)
        };
        let is_lost = |condition: &&Condition| {
            matches!(condition.identity.kind, Kind::ClusterDown | Kind::ClusterShort)
        };
        let lost: BTreeMap<_, _> = conditions
            .iter()
            .filter(is_lost)
            .map(|condition| (&condition.identity.labels, condition))
            .collect();
        for (labels, condition) in &lost {
            let Some(cluster) = condition.identity.label(Label::Cluster) else { continue };
            let pool = self.pools.entry((*labels).clone()).or_default();
            let fell = !std::mem::replace(&mut pool.is_down, true) && self.has_looked;
            if fell && !of_labels(labels).is_some_and(is_drilled) {
                pool.falls.push_back(now);
                if pool.falls.len() >= FALLS {
                    let condition = keeps_failing(cluster, pool.falls.len(), condition, unix);
                    self.clusters.insert(Arc::clone(cluster), Flapper { condition, down: now });
                }
            }
            if let Some(flapper) = self.clusters.get_mut(cluster) {
                flapper.down = now;
            }
        }
        self.has_looked = true;
        let is_recent = |then: Instant| now.saturating_duration_since(then) < WITHIN;
        self.pools.retain(|labels, pool| {
            let Some(pools) = of_labels(labels) else { return false };
            // Viewers do not return to a cluster that waits for an operator, so its next fall moves nobody.
            pool.is_down =
                lost.contains_key(labels) || pool.is_down && pools.failback_pending_since().is_some();
            pool.falls.retain(|fall| is_recent(*fall));
            (pool.is_down || !pool.falls.is_empty()) && !is_taken_out(pools)
        });
        self.clusters.retain(|cluster, flapper| {
            is_recent(flapper.down) && pools_of(snapshot, cluster).is_some_and(|pools| !is_taken_out(pools))
        });
        self.clusters.values().map(|flapper| flapper.condition.clone()).collect()
    }
}

fn keeps_failing(cluster: &Arc<str>, falls: usize, last: &Condition, unix: Duration) -> Condition {
    Condition {
        identity: Identity {
            kind: Kind::ClusterFlapping,
            labels: vec![(Label::Cluster, Arc::clone(cluster))],
        },
        summary: format!(
            "{cluster} keeps failing: it went down {falls} times within half an hour, and its viewers change over each time"
        ),
        since: unix,
        place: last.place.clone(),
        is_inhibited: false,
    }
}

/// The pools of a cluster; `None` if the files no longer have it.
fn pools_of<'s>(snapshot: &'s Snapshot, cluster: &str) -> Option<&'s ClusterPools> {
    let at = snapshot.plan.inventory.clusters.iter().position(|other| *other.key == *cluster)?;
    snapshot.pools.get(at).map(|pools| &**pools)
}

fn is_drilled(pools: &ClusterPools) -> bool {
    pools
        .targets
        .iter()
        .any(|held| held.local_verdict.current_cause().is_some_and(|cause| cause.layer == DRILL_LAYER))
}

/// Whether overrides keep all nodes of a cluster out of the answers.
fn is_taken_out(pools: &ClusterPools) -> bool {
    let is_out = |kind| matches!(kind, OverrideKind::Drain | OverrideKind::Down);
    !pools.overrides.is_empty()
        && pools.overrides.iter().all(|own| own.as_ref().is_some_and(|own| is_out(own.kind)))
}
