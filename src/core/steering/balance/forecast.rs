//! Predicts the load of a cluster whose audience is growing.
//!
//! Reports and cached answers together lag by about ten seconds, in which a kickoff can add a third of a cluster's capacity.
//! A forecast can be wrong, so it moves only clients that a CDN could take, and never changes the demand estimate.
//!
//! The values of the constants were chosen in a model of viewers.

use std::time::Duration;

use super::cluster_view::ClusterView;
use super::settings::BalanceConfig;
use crate::base::time::duration_to_millis;

const LEAD_SECS: f64 = 10.0;
/// The time constant of the moving average. A steadily growing load is above it by the growth in this time.
const AVERAGE_TIME: Duration = Duration::from_secs(3);
/// Slower growth, as a fraction of the capacity, is left to the reports.
const MIN_GROWTH_PER_SEC: f64 = 0.002;
/// Noise and scheduled jobs raise a load for less than this.
const MIN_GROWTH_TIME: Duration = Duration::from_secs(6);
/// The time in which the clients of a closed cluster reconnect, and the reports of its neighbors show them.
const FAILOVER_MS: u64 = 15_000;
/// The predicted load above the full watermark at which the severity is 1.0.
const SEVERE_EXCESS: f64 = 0.1;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadForecast {
    /// The moving average of the utilization; `None` without a report.
    average: Option<f64>,
    /// For how long the load has been above its average.
    growth_time: Duration,
    /// When the cluster last got clients of a closed one.
    failover_ms: Option<u64>,
    /// When the last report was counted.
    counted_ms: u64,
}

impl LoadForecast {
    /// Sets [`ClusterView::forecast`]. Returns the [severity](super::trend) of the overload that it predicts, which is 0.0
    /// without a new report.
    pub(super) fn update(
        &mut self,
        cluster: &mut ClusterView,
        config: &BalanceConfig,
        now_ms: u64,
        elapsed: Duration,
    ) -> f64 {
        let Some(report) = cluster.node_load else {
            *self = LoadForecast::default();
            return 0.0;
        };

        let load = report.utilization;
        if self.failover_ms.is_some_and(|failover_ms| now_ms < failover_ms + FAILOVER_MS) {
            // An average that lags behind the step would show growth long after it.
            self.average = None;
        }

        let average = self.average.get_or_insert(load);
        *average += (load - *average) * elapsed.div_duration_f64(elapsed + AVERAGE_TIME);
        let growth_per_sec = (load - *average) / AVERAGE_TIME.as_secs_f64();

        let is_growing = growth_per_sec >= MIN_GROWTH_PER_SEC;
        self.growth_time = if is_growing { self.growth_time + elapsed } else { Duration::ZERO };
        if self.growth_time < MIN_GROWTH_TIME {
            return 0.0;
        }

        let forecast = load + growth_per_sec * LEAD_SECS;
        cluster.forecast = Some(forecast);
        if now_ms.saturating_sub(duration_to_millis(report.age)) <= self.counted_ms {
            return 0.0;
        }

        self.counted_ms = now_ms;
        ((forecast - config.watermarks.full()) / SEVERE_EXCESS).clamp(0.0, 1.0)
    }

    /// The clients of a closed cluster arrive all at once, which must not count as growth.
    pub(super) fn record_failover(&mut self, now_ms: u64) {
        self.failover_ms = Some(now_ms);
    }
}
