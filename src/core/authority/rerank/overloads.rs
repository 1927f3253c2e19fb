//! Finds the clusters that are far above their capacity, or that stay full.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::reports::NodeReports;
use crate::authority::snapshot::Snapshot;

/// The utilization at which a cluster counts as overloaded at once.
const OVERLOAD_THRESHOLD: f64 = 1.2;
/// How long a cluster may be full. This exceeds the default lifetime of one report, and gives load balancing time.
const MAX_FULL_TIME: Duration = Duration::from_secs(40);

/// The recent history of each cluster that has been at or above the high watermark, by key.
#[derive(Clone, Debug, Default)]
pub(super) struct OverloadTracker(HashMap<Arc<str>, FullPeriod>);

#[derive(Clone, Copy, Debug, Default)]
struct FullPeriod {
    /// The time at or above the watermark less the time below it, up to [`MAX_FULL_TIME`]. The period ends when this
    /// is zero, so a dip does not end it, and occasional peaks do not add up.
    full_time: Duration,
    /// The last utilization at or above the watermark, once `full_time` has reached its maximum.
    sustained_load: Option<f64>,
}

impl OverloadTracker {
    /// Returns the utilization of each overloaded cluster. A node in slow start counts with its full capacity.
    pub(super) fn update(
        &mut self,
        snapshot: &Snapshot,
        reports: &NodeReports<'_>,
        elapsed: Duration,
    ) -> BTreeMap<Arc<str>, f64> {
        let high = snapshot.plan.balance.unwrap_or_default().watermarks.high();
        let previous = std::mem::take(&mut self.0);
        let mut overloads = BTreeMap::new();
        for (cluster, pools) in snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools) {
            let reports = reports
                .for_cluster(cluster, |node| f64::from(pools.pools.iter().any(|pool| pool.slots[node] > 0)));
            let Some(reports) = reports else { continue };
            let utilization = reports.total_load().utilization;

            let mut period = previous.get(&cluster.key).copied().unwrap_or_default();
            period.update(utilization, high, elapsed);
            if !period.full_time.is_zero() {
                self.0.insert(Arc::clone(&cluster.key), period);
            }

            let overload =
                if utilization >= OVERLOAD_THRESHOLD { Some(utilization) } else { period.sustained_load };
            if let Some(overload) = overload {
                overloads.insert(Arc::clone(&cluster.key), overload);
            }
        }
        overloads
    }
}

impl FullPeriod {
    fn update(&mut self, utilization: f64, high: f64, elapsed: Duration) {
        if utilization < high {
            self.full_time = self.full_time.saturating_sub(elapsed);
            return;
        }

        self.full_time = (self.full_time + elapsed).min(MAX_FULL_TIME);
        if self.full_time == MAX_FULL_TIME || self.sustained_load.is_some() {
            self.sustained_load = Some(utilization);
        }
    }
}
