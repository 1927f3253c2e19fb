//! Follows the load that a cluster reports over time, to distinguish a surge from a short peak or a small excess.
//!
//! The *excess* is the load above the full watermark. If that watermark is above 95%, the excess is measured from 95%,
//! because many nodes cannot report more than 100%.

use std::time::Duration;

use super::input::ClusterCapacity;
use super::settings::BalanceConfig;
use super::slot_state::to_millis;

/// The reports at or above the low watermark must span this long before relief starts. A shorter peak, such as a
/// scheduled job, is not an audience.
const MIN_BUSY_MS: u64 = 4_000;
/// A shorter dip below the low watermark does not end that span. Viewers fetch their segments in bursts.
const MAX_DIP_MS: u64 = 2_000;
/// The time constant of the moving average. The *rise* of a load is its distance above that average.
const AVERAGE_TIME: Duration = Duration::from_secs(5);
/// A smaller rise or fall is noise.
const MIN_RISE: f64 = 0.02;
/// The rise of a load that grows by 1.6 percentage points a second.
const SURGE_RISE: f64 = 0.08;
/// The weighted excess at which the severity is 1.0.
const SEVERE_EXCESS: f64 = 0.05;
/// A smaller excess does not indicate a surge, however fast it came.
const MIN_SURGE_EXCESS: f64 = 0.02;
/// A saturated node may report no larger excess, so a load that stops rising here does not show that a surge has ended.
const SATURATED_EXCESS: f64 = 0.04;
/// An excess that lasts counts as at least this much, because some nodes saturate just above the watermark.
const MIN_LASTING_EXCESS: f64 = 0.03;
/// After this time, an excess counts in full. A small move shows in the reports before that.
const FULL_WEIGHT_TIME: Duration = Duration::from_secs(35);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LoadTrend {
    /// The moving average of the utilization; `None` without a report.
    average: Option<f64>,
    rise: f64,
    /// When the first and the last report of the current span at or above the low watermark were measured.
    busy_ms: Option<(u64, u64)>,
    /// The time at or above the full watermark, less the time below it.
    full_time: Duration,
    overload: Option<Overload>,
    /// From 0.0 to 1.0, at which half of the cluster's slots leave. It is 0.0 unless this step has a new report that
    /// confirms an overload.
    pub severity: f64,
}

/// Consecutive reports at or above the full watermark.
#[derive(Clone, Copy, Debug)]
struct Overload {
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
        let watermarks = &config.watermarks;

        // A cluster that is full in its first report, as after a restart, has probably had a surge.
        let average = self.average.get_or_insert(load.min(watermarks.low()));
        *average += (load - *average) * elapsed.div_duration_f64(elapsed + AVERAGE_TIME);
        self.rise = load - *average;

        if load >= watermarks.low() {
            self.busy_ms.get_or_insert((measured_ms, measured_ms)).1 = measured_ms;
        } else {
            self.busy_ms.take_if(|(_, last_ms)| measured_ms > *last_ms + MAX_DIP_MS);
        }

        self.severity = 0.0;
        if load < watermarks.full() {
            self.full_time = self.full_time.min(FULL_WEIGHT_TIME).saturating_sub(elapsed);
            self.overload = None;
            return;
        }

        let excess = load - watermarks.full().min(1.0 - SEVERE_EXCESS);
        let Some(overload) = &mut self.overload else {
            self.overload = Some(Overload { counted_ms: now_ms, excess, is_saturated: false });
            return;
        };
        self.full_time += elapsed;
        if measured_ms <= overload.counted_ms {
            return;
        }

        if self.busy_ms.is_some_and(|(first_ms, last_ms)| last_ms >= first_ms + MIN_BUSY_MS) {
            self.severity = overload.update_severity(excess, self.rise.max(0.0), self.full_time);
        }
        overload.counted_ms = now_ms;
        overload.excess = excess;
    }

    pub(super) fn is_rising(&self) -> bool {
        self.rise >= MIN_RISE
    }

    pub(super) fn is_falling(&self) -> bool {
        self.rise <= -MIN_RISE
    }

    pub(super) fn is_full(&self) -> bool {
        self.overload.is_some()
    }
}

impl Overload {
    /// Weighs the `excess` in a new report by how fast it came and how long it has lasted. The result is squared, because
    /// reports repeat a small excess for many seconds after enough clients have been moved.
    fn update_severity(&mut self, excess: f64, rise: f64, full_time: Duration) -> f64 {
        self.is_saturated |= excess >= SATURATED_EXCESS && rise >= SURGE_RISE;
        if self.is_saturated {
            return 1.0;
        }

        let mut by_speed = 0.0;
        if excess >= MIN_SURGE_EXCESS {
            let two_reports_ahead = excess + 2.0 * (excess - self.excess).max(0.0);
            by_speed = (two_reports_ahead - MIN_SURGE_EXCESS) * rise / SURGE_RISE;
        }
        let by_duration = excess.max(MIN_LASTING_EXCESS) * full_time.div_duration_f64(FULL_WEIGHT_TIME);

        let ratio = ((by_speed + by_duration) / SEVERE_EXCESS).min(1.0);
        ratio * ratio
    }
}
