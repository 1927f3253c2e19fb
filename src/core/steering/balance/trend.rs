//! Follows the load that a cluster reports over time, to distinguish a surge from a short peak or a small excess.

use std::time::Duration;

use super::input::ClusterCapacity;
use super::settings::BalanceConfig;
use super::slot_state::to_millis;

/// The reports at or above the low watermark must span this long before relief starts. A shorter peak, such as a
/// scheduled job, is not an audience.
const MIN_BUSY_MS: u64 = 4_000;
/// The time constant of the moving average. The *rise* of a load is its distance above that average.
const AVERAGE_TIME: Duration = Duration::from_secs(5);
/// A smaller rise is noise.
const MIN_RISE: f64 = 0.02;
/// The rise of a load that grows by 1.6 percentage points a second.
const SURGE_RISE: f64 = 0.08;
/// A smaller excess over the full watermark is no sign of a surge, however fast it came.
const MIN_SURGE_EXCESS: f64 = 0.02;
/// A saturated node may report no larger excess, so a load that stops rising here does not show that a surge has ended.
const SATURATED_EXCESS: f64 = 0.04;
/// The weighted excess at which the severity is 1.0.
const SEVERE_EXCESS: f64 = 0.05;
/// After this time, an excess counts in full. A small move shows in the reports before that.
const FULL_WEIGHT_MS: f64 = 30_000.0;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadTrend {
    /// The moving average of the utilization; `None` without a report.
    average: Option<f64>,
    rise: f64,
    /// When the first of the consecutive reports at or above the low watermark was measured.
    busy_since_ms: Option<u64>,
    overload: Option<Overload>,
    /// From 0.0 to 1.0, at which half of the cluster's slots leave. It is 0.0 unless this step has a new report that
    /// confirms an overload.
    pub severity: f64,
}

/// Consecutive reports at or above the full watermark.
#[derive(Clone, Copy, Debug)]
struct Overload {
    since_ms: u64,
    /// When the last report was counted. Nodes report in turn, so a report is new only if it was measured later.
    counted_ms: u64,
    /// The excess in that report.
    excess: f64,
    /// Whether a surge has reached [`SATURATED_EXCESS`].
    is_saturated: bool,
}

impl LoadTrend {
    pub(super) fn update(
        &mut self,
        cluster: &ClusterCapacity<'_>,
        config: &BalanceConfig,
        now_ms: u64,
        elapsed: Duration,
    ) {
        let Some(report) = cluster.node_load(config.report_expiry) else {
            *self = LoadTrend::default();
            return;
        };
        let load = report.utilization;
        let measured_ms = now_ms.saturating_sub(to_millis(report.age));

        let average = self.average.get_or_insert(load);
        *average += (load - *average) * elapsed.div_duration_f64(elapsed + AVERAGE_TIME);
        self.rise = (load - *average).max(0.0);

        let is_busy = load >= config.watermarks.low();
        self.busy_since_ms = is_busy.then(|| self.busy_since_ms.unwrap_or(measured_ms));
        let busy_ms = self.busy_since_ms.map_or(0, |since_ms| measured_ms.saturating_sub(since_ms));

        self.severity = 0.0;
        let excess = load - config.watermarks.full();
        if excess < 0.0 {
            self.overload = None;
            return;
        }

        let first = Overload { since_ms: now_ms, counted_ms: now_ms, excess, is_saturated: false };
        let overload = self.overload.get_or_insert(first);
        if measured_ms <= overload.counted_ms {
            return;
        }
        if busy_ms >= MIN_BUSY_MS {
            self.severity = overload.update_severity(excess, self.rise, now_ms);
        }
        overload.counted_ms = now_ms;
        overload.excess = excess;
    }

    pub(super) fn is_rising(&self) -> bool {
        self.rise >= MIN_RISE
    }

    pub(super) fn is_full(&self) -> bool {
        self.overload.is_some()
    }
}

impl Overload {
    /// Weighs the `excess` in a new report by how fast it came and how long it has lasted. The result is squared, because
    /// reports repeat a small excess for many seconds after enough clients have been moved.
    fn update_severity(&mut self, excess: f64, rise: f64, now_ms: u64) -> f64 {
        self.is_saturated |= excess >= SATURATED_EXCESS && rise >= SURGE_RISE;
        if self.is_saturated {
            return 1.0;
        }

        let mut by_speed = 0.0;
        if excess >= MIN_SURGE_EXCESS {
            let two_reports_ahead = excess + 2.0 * (excess - self.excess).max(0.0);
            by_speed = (two_reports_ahead - MIN_SURGE_EXCESS) * rise / SURGE_RISE;
        }
        let by_duration = excess * (now_ms - self.since_ms) as f64 / FULL_WEIGHT_MS;
        let ratio = ((by_speed + by_duration) / SEVERE_EXCESS).min(1.0);
        ratio * ratio
    }
}
