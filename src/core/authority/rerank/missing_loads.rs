//! Finds the [sources](crate::health::quality::ReportedLoad) that should report a cluster's load, but do not.
//!
//! A check with a `load` key must always report. Any other source must once it has reported steadily, until an operator
//! reloads or its check changes. One node's report is enough.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::reports::NodeReports;
use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::health::check::{CheckKind, HealthCheck, leaf_checks};
use crate::steering::rerank::MissingLoad;
use crate::topology::cluster::Cluster;

/// How long a source may be without a load, in addition to two intervals of its check. The first rate of a slow counter
/// can take 40 seconds.
const GRACE_PERIOD: Duration = Duration::from_secs(45);
/// How much longer than one report a load must last to count as steady. This excludes a manual test of the API.
const STEADY_REPORTING_TIME: Duration = Duration::from_secs(60);

/// A check's key, or `None` for pushed reports.
type SourceKey = Option<Arc<str>>;

#[derive(Clone, Debug, Default)]
pub(super) struct MissingLoadTracker {
    /// By cluster key and source.
    histories: HashMap<(Arc<str>, SourceKey), SourceHistory>,
    /// The clusters that had the alert before a restart, and no load since.
    restored: HashMap<Arc<str>, LoadSourceKind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadSourceKind {
    Check,
    Push,
}

/// One source of a cluster in the current step.
struct SourceState {
    check: Option<Arc<HealthCheck>>,
    /// Whether a node is in rotation for a service that uses the source.
    is_in_use: bool,
    is_reporting: bool,
}

#[derive(Clone, Debug, Default)]
struct SourceHistory {
    check: Option<Arc<HealthCheck>>,
    /// The duration of the current period with a load.
    reporting_time: Duration,
    has_reported_steadily: bool,
    /// The duration of the current period without a load, while one was expected.
    missing_time: Duration,
}

impl MissingLoadTracker {
    pub(super) fn restore(&mut self, cluster: Arc<str>, source: LoadSourceKind) {
        self.restored.insert(cluster, source);
    }

    pub(super) fn forget_past_reports(&mut self) {
        self.restored.clear();
        self.histories.values_mut().for_each(SourceHistory::forget_reports);
    }

    /// Returns one source that has been missing for too long, by cluster key.
    pub(super) fn update(
        &mut self,
        snapshot: &Snapshot,
        reports: &NodeReports<'_>,
        elapsed: Duration,
    ) -> BTreeMap<Arc<str>, MissingLoad> {
        let mut previous = std::mem::take(&mut self.histories);
        let mut missing = BTreeMap::new();
        let Some(balance) = snapshot.plan.balance else { return missing };

        for id in snapshot.plan.inventory.ids().filter(|id| snapshot.plan.is_balanced(*id)) {
            let cluster = snapshot.plan.inventory.cluster(id);
            let pools = &snapshot.pools[id];
            // An isolated server has another alert.
            let is_watched =
                !cluster.is_external() && snapshot.isolated_since.is_none() && pools.has_node_in_rotation();
            let has_other_source = reports.cluster_load(cluster, pools).is_some();
            let is_restored = is_watched && self.restored.contains_key(&cluster.key);
            if has_other_source {
                self.restored.remove(&cluster.key);
            } else if is_restored && self.restored[&cluster.key] == LoadSourceKind::Push {
                missing.insert(Arc::clone(&cluster.key), MissingLoad { check: None, has_other_source });
            }

            for (check, source) in collect_sources(&snapshot.plan, cluster, pools, reports) {
                let key = (Arc::clone(&cluster.key), check.clone());
                let mut history = previous.remove(&key).unwrap_or_default();
                if is_restored {
                    history.missing_time = Duration::MAX;
                }

                let is_needed = is_watched && (source.is_in_use || !has_other_source);
                history.update(source, is_needed, balance.report_expiry, elapsed);
                if history.is_overdue() {
                    missing.insert(Arc::clone(&cluster.key), MissingLoad { check, has_other_source });
                }
                self.histories.insert(key, history);
            }
        }
        missing
    }
}

impl SourceHistory {
    fn forget_reports(&mut self) {
        self.reporting_time = Duration::ZERO;
        self.has_reported_steadily = false;
    }

    fn update(&mut self, source: SourceState, is_needed: bool, expiry: Duration, elapsed: Duration) {
        if self.check != source.check {
            self.forget_reports();
        }
        self.check = source.check;

        self.reporting_time =
            if source.is_reporting { self.reporting_time + elapsed } else { Duration::ZERO };
        self.has_reported_steadily |= self.reporting_time >= expiry + STEADY_REPORTING_TIME;

        let has_load_key = self.check.as_ref().is_some_and(|check| check.kind.has_load_source());
        let is_missing = is_needed && !source.is_reporting && (has_load_key || self.has_reported_steadily);
        self.missing_time =
            if is_missing { self.missing_time.saturating_add(elapsed) } else { Duration::ZERO };
    }

    fn is_overdue(&self) -> bool {
        let interval = self.check.as_ref().map_or(Duration::ZERO, |check| check.interval);
        self.missing_time >= GRACE_PERIOD + 2 * interval
    }
}

/// Omits agents, which report no load while they are idle.
fn collect_sources(
    plan: &Plan,
    cluster: &Cluster,
    pools: &ClusterPools,
    reports: &NodeReports<'_>,
) -> BTreeMap<SourceKey, SourceState> {
    let mut used_checks = Vec::new();
    for (kind, pool) in plan.pool_kinds.iter().zip(&pools.pools) {
        if let Some(check) = kind.effective_check(cluster)
            && pool.slots.iter().any(|slots| *slots > 0)
        {
            used_checks.extend(leaf_checks(&plan.checks, check));
        }
    }

    let has_report = |node: usize, check: Option<&str>| {
        pools.is_node_in_rotation(node) && reports.has_source(&cluster.key, &cluster.nodes[node].key, check)
    };
    let is_reporting = (0..cluster.nodes.len()).any(|node| has_report(node, None));
    let mut sources = BTreeMap::from([(None, SourceState { check: None, is_in_use: true, is_reporting })]);

    for state in
        pools.targets.iter().filter(|state| !matches!(state.target.spec.check.kind, CheckKind::Agent))
    {
        let check = &state.target.spec.check;
        let source = sources.entry(Some(Arc::clone(&check.key))).or_insert_with(|| SourceState {
            check: Some(Arc::clone(check)),
            is_in_use: used_checks.contains(&state.target.check) || plan.is_load_source(&state.target),
            is_reporting: false,
        });

        source.is_reporting |= has_report(usize::from(state.target.node), Some(&check.key));
    }
    sources
}
