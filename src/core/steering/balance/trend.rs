//! Follows the load that a cluster reports over time, to distinguish a surge from a short peak or a small excess.
//!
//! The *excess* is the load above the full watermark. If that watermark is above 95%, the excess is measured from 95%,
//! because many nodes cannot report more than 100%. The *severity* of an overload says how many of the cluster's slots
//! [relief](super::relief) moves: none at 0.0, half at 1.0 and all at 2.0. One report gives at most 1.0, and only a
//! restart gives more.
//!
//! The values of the constants were chosen in a model of viewers, to balance the time in overload against needless moves.

use std::time::Duration;

use super::cluster_view::ClusterView;
use super::input::UtilizationReport;
use super::settings::BalanceConfig;
use crate::base::time::duration_to_millis;

/// The reports at or above the low watermark must span this long before relief starts. A shorter peak, such as a
/// scheduled job, is not an audience.
const MIN_BUSY_MS: u64 = 4_000;
/// A shorter dip below the low watermark does not end that span. Viewers fetch their segments in bursts.
const MAX_DIP_MS: u64 = 2_000;
/// The time constant of the moving average. The *rise* of a load is its distance above that average.
const AVERAGE_TIME: Duration = Duration::from_secs(5);
/// The longest time between reports for which the severity is sized.
const USUAL_REPORT_MS: f64 = 2_000.0;
/// The rise of a load that grows by 1.6 percentage points a second.
const SURGE_RISE: f64 = 0.08;
/// The weighted excess at which the severity is 1.0.
const SEVERE_EXCESS: f64 = 0.05;
/// A smaller excess does not indicate a surge, however fast it came.
const MIN_SURGE_EXCESS: f64 = 0.02;
/// An excess that lasts counts as at least this much, because some nodes saturate just above the watermark.
const MIN_LASTING_EXCESS: f64 = 0.03;
/// After this time, an excess counts in full. A small move shows in the reports before that.
const FULL_WEIGHT_TIME: Duration = Duration::from_secs(35);
/// The time in which relief moves all the slots that it can, and the average shows the effect.
const RELIEF_TIME: Duration = Duration::from_secs(15);
/// A load must rise for this long to be a growing audience. Nodes report one step in turn, and noise rises briefly.
const MIN_GROWTH_MS: u64 = 6_000;
/// A smaller change is not a rise.
const MIN_GROWTH_STEP: f64 = 0.005;
/// A load that has fallen for a while loses this multiple of its distance below the average in another 30 seconds.
const PROJECTED_FALL: f64 = 6.0;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadTrend {
    /// The moving average of the utilization; `None` without a report.
    average: Option<f64>,
    /// When the first and the last report of the current span at or above the low watermark were measured.
    busy_ms: Option<(u64, u64)>,
    /// The time at or above the full watermark, less the time below it.
    full_time: Duration,
    /// `None` while the load is below the full watermark.
    last_full: Option<FullReport>,
    last_load: f64,
    /// When the load first and last rose since it last fell or paused.
    growth_ms: Option<(u64, u64)>,
}

/// A report at or above the full watermark.
#[derive(Clone, Copy, Debug)]
struct FullReport {
    /// Nodes report in turn, so the next report is new only if it was measured after this time.
    counted_ms: u64,
    excess: f64,
}

impl LoadTrend {
    /// Returns the severity, which is 0.0 unless a new report confirms an overload.
    pub(super) fn update(
        &mut self,
        cluster: &ClusterView,
        config: &BalanceConfig,
        now_ms: u64,
        elapsed: Duration,
    ) -> f64 {
        let Some(report) = cluster.node_load else {
            *self = LoadTrend::default();
            return 0.0;
        };
        let load = report.utilization;
        let measured_ms = now_ms.saturating_sub(duration_to_millis(report.age));
        let watermarks = &config.watermarks;
        let rise = self.update_average(report, watermarks.low(), elapsed);
        self.update_growth(load, measured_ms);
        let busy_ms = self.update_busy_span(load, watermarks.low(), measured_ms);

        if load < watermarks.full() {
            self.full_time = self.full_time.min(FULL_WEIGHT_TIME).saturating_sub(elapsed);
            self.last_full = None;
            return 0.0;
        }

        let current =
            FullReport { counted_ms: now_ms, excess: load - watermarks.full().min(1.0 - SEVERE_EXCESS) };
        let Some(previous) = self.last_full else {
            self.last_full = Some(current);
            return 0.0;
        };
        self.full_time += elapsed;
        if measured_ms <= previous.counted_ms {
            return 0.0;
        }

        self.last_full = Some(current);
        if busy_ms < MIN_BUSY_MS { 0.0 } else { current.severity(previous, rise, self.full_time) }
    }

    /// Returns whether the cluster has been full for a while, and will not stop being so soon.
    pub(super) fn is_stuck(&self, cluster: &ClusterView, config: &BalanceConfig) -> bool {
        let Some((report, average)) = cluster.node_load.zip(self.average) else {
            return false;
        };
        let fall = PROJECTED_FALL * (average - report.utilization);
        self.full_time >= RELIEF_TIME && report.utilization - fall >= config.watermarks.full()
    }

    pub(super) fn average(&self) -> Option<f64> {
        self.average
    }

    pub(super) fn is_growing(&self) -> bool {
        self.growth_ms.is_some_and(|(first_ms, last_ms)| last_ms >= first_ms + MIN_GROWTH_MS)
    }

    fn update_growth(&mut self, load: f64, measured_ms: u64) {
        let previous = std::mem::replace(&mut self.last_load, load);
        if load > previous + MIN_GROWTH_STEP {
            self.growth_ms.get_or_insert((measured_ms, measured_ms)).1 = measured_ms;
        } else {
            self.growth_ms.take_if(|(_, last_ms)| load < previous || measured_ms > *last_ms + MAX_DIP_MS);
        }
    }

    /// Returns the rise, at least 0.0.
    fn update_average(&mut self, report: UtilizationReport, low: f64, elapsed: Duration) -> f64 {
        let load = report.utilization;
        // A cluster that is full in its first report, as after a restart, has probably had a surge.
        let average = self.average.get_or_insert(load.min(low));
        // With rare reports, a rise must still show when the next one confirms it.
        *average += (load - *average) * elapsed.div_duration_f64(elapsed + AVERAGE_TIME + 2 * report.age);
        (load - *average).max(0.0)
    }

    /// Returns the length of the span, in ms.
    fn update_busy_span(&mut self, load: f64, low: f64, measured_ms: u64) -> u64 {
        if load >= low {
            self.busy_ms.get_or_insert((measured_ms, measured_ms)).1 = measured_ms;
        } else {
            self.busy_ms.take_if(|(_, last_ms)| measured_ms > *last_ms + MAX_DIP_MS);
        }
        self.busy_ms.map_or(0, |(first_ms, last_ms)| last_ms.saturating_sub(first_ms))
    }
}

impl FullReport {
    /// Weighs the excess by how fast it came and how long it has lasted. The result is squared, because
    /// reports repeat a small excess for many seconds after enough clients have been moved.
    fn severity(self, previous: FullReport, rise: f64, full_time: Duration) -> f64 {
        let excess = self.excess;
        let mut by_speed = 0.0;
        if excess >= MIN_SURGE_EXCESS {
            let two_reports_ahead = excess + 2.0 * (excess - previous.excess).max(0.0);
            by_speed = (two_reports_ahead - MIN_SURGE_EXCESS) * rise / SURGE_RISE;
        }
        let by_duration = excess.max(MIN_LASTING_EXCESS) * full_time.div_duration_f64(FULL_WEIGHT_TIME);
        let ratio = (by_speed + by_duration) / SEVERE_EXCESS;

        // A rare report stands for several frequent ones.
        let reports = ((self.counted_ms - previous.counted_ms) as f64 / USUAL_REPORT_MS).max(1.0);
        (reports * ratio * ratio).min(1.0)
    }
}
