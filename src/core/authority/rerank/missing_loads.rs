//! Finds the clusters that should report their load, but do not.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::reports::NodeReports;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::health::check::CheckKind;

/// How long a cluster may be without a load, in addition to two probe intervals. A rate needs two updates of the
/// node's counter, which may be 20 seconds apart.
const GRACE_PERIOD: Duration = Duration::from_secs(45);
/// How much longer than one report a load must last before further reports are expected, although no check has a
/// `load` key. This excludes a manual test of the API.
const STEADY_REPORTING_TIME: Duration = Duration::from_secs(60);

/// By cluster key.
#[derive(Clone, Debug, Default)]
pub(super) struct MissingLoadTracker(HashMap<Arc<str>, ReportingHistory>);

#[derive(Clone, Copy, Debug, Default)]
struct ReportingHistory {
    /// The duration of the current period with a load.
    reporting_time: Duration,
    has_reported_steadily: bool,
    /// The duration of the current period without a load, while one was expected.
    missing_time: Duration,
}

impl MissingLoadTracker {
    /// Call this after a reload, which may have ended the reports on purpose.
    pub(super) fn forget_past_reports(&mut self) {
        for history in self.0.values_mut() {
            history.reporting_time = Duration::ZERO;
            history.has_reported_steadily = false;
        }
    }

    /// Returns the keys of the clusters whose load has been missing for too long.
    pub(super) fn update(
        &mut self,
        snapshot: &Snapshot,
        reports: &NodeReports<'_>,
        elapsed: Duration,
    ) -> BTreeSet<Arc<str>> {
        let previous = std::mem::take(&mut self.0);
        let mut missing = BTreeSet::new();
        let Some(balance) = snapshot.plan.balance else { return missing };

        for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
            let mut history = previous.get(&cluster.key).copied().unwrap_or_default();
            if reports.cluster_load(cluster, pools).is_some() {
                history.reporting_time += elapsed;
                history.has_reported_steadily |=
                    history.reporting_time >= balance.report_expiry + STEADY_REPORTING_TIME;
                history.missing_time = Duration::ZERO;
            } else {
                // An isolated server has another alert.
                let is_expected = cluster.target.is_none()
                    && snapshot.isolated_since.is_none()
                    && pools.has_node_in_rotation()
                    && history.expects_reports(pools);
                history.reporting_time = Duration::ZERO;
                history.missing_time =
                    if is_expected { history.missing_time + elapsed } else { Duration::ZERO };

                let interval = pools.targets.iter().map(|state| state.target.spec.check.interval).max();
                if history.missing_time >= GRACE_PERIOD + 2 * interval.unwrap_or_default() {
                    missing.insert(Arc::clone(&cluster.key));
                }
            }
            self.0.insert(Arc::clone(&cluster.key), history);
        }
        missing
    }
}

impl ReportingHistory {
    fn expects_reports(&self, pools: &ClusterPools) -> bool {
        let mut kinds = pools.targets.iter().map(|state| &state.target.spec.check.kind);
        // An idle agent reports a weight of 100%, which is not a load.
        let has_agent = kinds.clone().any(|kind| matches!(kind, CheckKind::Agent));
        kinds.any(CheckKind::has_load_source) || self.has_reported_steadily && !has_agent
    }
}
