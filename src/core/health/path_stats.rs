//! Current and baseline latency and loss of the network path to one target, as measured by its probes.
//! Metrics and JSON call a path a *way*.
//!
//! A late probe has lost a packet, unless the next probes show that the whole path has become slow:
//!
//! | a probe                                            | counts as                                                   |
//! | -------------------------------------------------- | ----------------------------------------------------------- |
//! | succeeds                                           | not lost                                                    |
//! | is late, and a newer one succeeds before it ends   | lost                                                        |
//! | is late, and succeeds                              | lost, if the next success takes no more than half its time  |
//! | fails after the check's full `timeout`             | lost                                                        |
//! | fails otherwise (refused, a status, an old stream) | nothing: the response arrived over this path                |
//!
//! Consecutive losses count once, since a lost probe makes the target suspect, which starts extra probes.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::baseline::{BaselineStats, PathBaseline, median};
use super::verdict::{ProbeResult, TimedProbeResult};

/// The maximum number of latency samples kept for a path.
pub(crate) const MAX_LATENCY_SAMPLES: usize = 15;
/// The minimum number of latency samples needed for a median.
pub(crate) const MIN_LATENCY_SAMPLES: usize = 5;
/// The maximum age of a latency sample, in seconds.
pub(crate) const MAX_LATENCY_AGE_SECS: i32 = 300;
/// How long a loss is taken into account, in seconds.
pub(crate) const LOSS_WINDOW_SECS: i32 = 180;
/// The length, in seconds, of the buckets in which losses are counted.
const LOSS_BUCKET_SECS: i32 = 30;

/// Latency and loss statistics of the network path to a target. Times are seconds since an arbitrary epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct PathStats {
    /// The end time and duration, in ms, of recent successful probes, oldest first.
    latencies: VecDeque<(i32, f32)>,
    /// Loss counts, oldest bucket first.
    loss_buckets: VecDeque<LossBucket>,
    /// Whether a probe was lost since the last success.
    lost_since_success: bool,
    /// The last late probe, until later probes show whether it was lost or slow.
    pending_late: Option<LateProbe>,
    pub(super) baseline: PathBaseline,
}

#[derive(Clone, Copy, Debug)]
struct LossBucket {
    start_secs: i32,
    probes: u32,
    lost: u32,
}

#[derive(Clone, Copy, Debug)]
struct LateProbe {
    started: Instant,
    /// The late probe's final duration in ms, once it has succeeded.
    latency_ms: Option<f32>,
}

/// A snapshot of a path's recent latency and loss.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct RecentPathStats {
    latencies_ms: [f32; MAX_LATENCY_SAMPLES],
    sample_count: u8,
    /// The number of probes within the last [`LOSS_WINDOW_SECS`].
    pub probes: u32,
    /// How many of `probes` lost a packet.
    pub lost: u32,
    /// The baseline latency and loss.
    pub baseline: BaselineStats,
}

impl PathStats {
    /// A failed probe counts as lost only if it ran for `timeout`, the check's full timeout.
    pub(super) fn record_result(&mut self, timed: &TimedProbeResult, timeout: Duration, now_secs: i32) {
        match timed.result {
            ProbeResult::Succeeded(latency) => self.record_success(timed.started, latency, now_secs),
            ProbeResult::SucceededUntimed => {
                self.lost_since_success = false;
                // A late probe is already counted as lost.
                if self.pending_late.take().is_none_or(|late| late.started != timed.started) {
                    self.record_probe(false, now_secs);
                }
            }
            ProbeResult::Late => {
                if self.record_loss(now_secs) {
                    self.pending_late = Some(LateProbe { started: timed.started, latency_ms: None });
                }
            }
            ProbeResult::Failed(_) if timed.timestamp.saturating_duration_since(timed.started) >= timeout => {
                self.record_loss(now_secs);
            }
            ProbeResult::Failed(_)
            | ProbeResult::Local(_)
            | ProbeResult::NoRoute(_)
            | ProbeResult::Interrupted => {}
        }
    }

    /// Drops expired samples. Returns `None` if fewer than [`MIN_LATENCY_SAMPLES`] latency samples remain.
    pub(super) fn recent_stats(&mut self, now_secs: i32) -> Option<RecentPathStats> {
        while self
            .latencies
            .front()
            .is_some_and(|(sampled_secs, _)| now_secs - sampled_secs > MAX_LATENCY_AGE_SECS)
        {
            self.latencies.pop_front();
        }
        while self.loss_buckets.front().is_some_and(|bucket| now_secs - bucket.start_secs > LOSS_WINDOW_SECS)
        {
            self.loss_buckets.pop_front();
        }
        if self.latencies.len() < MIN_LATENCY_SAMPLES {
            return None;
        }
        let mut latencies_ms = [0.0; MAX_LATENCY_SAMPLES];
        latencies_ms.iter_mut().zip(&self.latencies).for_each(|(sample, (_, ms))| *sample = *ms);
        let probes = self.loss_buckets.iter().map(|bucket| bucket.probes).sum();
        let lost = self.loss_buckets.iter().map(|bucket| bucket.lost).sum();
        Some(RecentPathStats {
            latencies_ms,
            sample_count: self.latencies.len() as u8,
            probes,
            lost,
            baseline: self.baseline.stats(),
        })
    }

    /// Keeps the baseline.
    pub(super) fn clear_recent(&mut self) {
        self.latencies.clear();
        self.loss_buckets.clear();
        (self.lost_since_success, self.pending_late) = (false, None);
        self.baseline.discard_open_bucket();
    }

    /// If an earlier probe was counted as lost for being late and this one takes more than half as long, the
    /// path is only slow, so that loss is retracted.
    fn record_success(&mut self, started: Instant, latency: Duration, now_secs: i32) {
        let ms = latency.as_secs_f32() * 1000.0;
        self.lost_since_success = false;
        match self.pending_late.take() {
            // Already counted as lost. The next success shows whether it really was.
            Some(late) if late.latency_ms.is_none() && late.started == started => {
                self.pending_late = Some(LateProbe { started, latency_ms: Some(ms) });
            }
            late => {
                if late.and_then(|late| late.latency_ms).is_some_and(|late_ms| ms > late_ms / 2.0) {
                    self.retract_loss();
                }
                self.record_probe(false, now_secs);
            }
        }
        if self.latencies.len() == MAX_LATENCY_SAMPLES {
            self.latencies.pop_front();
        }
        self.latencies.push_back((now_secs, ms));
        self.baseline.record_latency(ms, now_secs);
    }

    /// Counts a loss only if it is the first since the last success. Returns whether it was counted.
    fn record_loss(&mut self, now_secs: i32) -> bool {
        let is_first = !std::mem::replace(&mut self.lost_since_success, true);
        if is_first {
            self.pending_late = None;
            self.record_probe(true, now_secs);
        }
        is_first
    }

    /// Counts the probe toward both the recent loss and the baseline.
    fn record_probe(&mut self, was_lost: bool, now_secs: i32) {
        if self.loss_buckets.back().is_none_or(|bucket| now_secs - bucket.start_secs >= LOSS_BUCKET_SECS) {
            if self.loss_buckets.len() > (LOSS_WINDOW_SECS / LOSS_BUCKET_SECS) as usize {
                self.loss_buckets.pop_front();
            }
            self.loss_buckets.push_back(LossBucket { start_secs: now_secs, probes: 0, lost: 0 });
        }
        if let Some(bucket) = self.loss_buckets.back_mut() {
            bucket.probes += 1;
            bucket.lost += u32::from(was_lost);
        }
        self.baseline.record_probe(was_lost, now_secs);
    }

    /// Removes the last loss, because that probe was only slow.
    fn retract_loss(&mut self) {
        if let Some(bucket) = self.loss_buckets.iter_mut().rfind(|bucket| bucket.lost > 0) {
            bucket.lost -= 1;
            self.baseline.retract_loss();
        }
    }
}

impl RecentPathStats {
    /// Returns the median of the recent latencies, in ms.
    pub(super) fn median_latency_ms(&self) -> f32 {
        let mut times = self.latencies_ms;
        median(&mut times[..usize::from(self.sample_count)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::verdict::FailureCause;

    const TIMEOUT: Duration = Duration::from_millis(2500);

    struct PathFixture {
        path: PathStats,
        start: Instant,
    }

    impl PathFixture {
        /// Creates a path with this latency that has been probed every second for a minute.
        fn with_steady_latency(ms: u64) -> PathFixture {
            let mut fixture = PathFixture { path: PathStats::default(), start: Instant::now() };
            (0..60).for_each(|second| fixture.record_success(second * 1000, ms));
            fixture
        }

        fn record_result(&mut self, started_ms: u64, ended_ms: u64, result: ProbeResult) {
            let at = |ms| self.start + Duration::from_millis(ms);
            let timed = TimedProbeResult {
                result,
                started: at(started_ms),
                timestamp: at(ended_ms),
                decision_deadline: at(ended_ms),
            };
            self.path.record_result(&timed, TIMEOUT, (ended_ms / 1000) as i32);
        }

        fn record_success(&mut self, started_ms: u64, latency_ms: u64) {
            self.record_result(
                started_ms,
                started_ms + latency_ms,
                ProbeResult::Succeeded(Duration::from_millis(latency_ms)),
            );
        }

        fn record_failure(&mut self, started_ms: u64, after_ms: u64) {
            let cause = FailureCause::new("connect", "test failure");
            self.record_result(started_ms, started_ms + after_ms, ProbeResult::Failed(cause));
        }

        fn record_late(&mut self, started_ms: u64, after_ms: u64) {
            self.record_result(started_ms, started_ms + after_ms, ProbeResult::Late);
        }

        fn lost_count(&mut self, now_secs: i32) -> u32 {
            self.path.recent_stats(now_secs).unwrap().lost
        }
    }

    #[test]
    fn late_probe_superseded_by_a_newer_one_counts_as_one_loss() {
        let mut fixture = PathFixture::with_steady_latency(10);
        fixture.record_late(60_000, 200);
        fixture.record_success(60_200, 10);
        assert_eq!(fixture.lost_count(60), 1);
        (61..70).for_each(|second| fixture.record_success(second * 1000, 10));
        assert_eq!(fixture.lost_count(70), 1);
    }

    #[test]
    fn late_success_counts_as_loss_only_if_the_next_probe_is_fast() {
        for (next_ms, lost) in [(200, 1), (450, 0)] {
            let mut fixture = PathFixture::with_steady_latency(200);
            fixture.record_late(60_000, 400);
            fixture.record_success(60_000, 500);
            fixture.record_success(60_400, next_ms);
            assert_eq!(fixture.lost_count(61), lost, "{next_ms} ms");
        }
    }

    #[test]
    fn consecutive_losses_count_once() {
        let mut fixture = PathFixture::with_steady_latency(10);
        fixture.record_late(60_000, 200);
        for probe in 0..4 {
            fixture.record_failure(60_000 + 200 * probe, 2500);
        }
        assert_eq!(fixture.lost_count(63), 1);
        fixture.record_success(63_500, 10);
        fixture.record_failure(64_000, 2500);
        assert_eq!(fixture.lost_count(66), 2);
    }

    #[test]
    fn error_response_is_not_a_loss() {
        let mut fixture = PathFixture::with_steady_latency(10);
        // Refused, status 503, or a stale playlist: the response arrived.
        (60..90).for_each(|second| fixture.record_failure(second * 1000, 30));
        assert_eq!(fixture.lost_count(90), 0);
    }

    #[test]
    fn latencies_and_losses_expire() {
        let mut fixture = PathFixture::with_steady_latency(10);
        fixture.record_late(60_000, 200);
        fixture.record_success(60_200, 10);
        assert_eq!(fixture.lost_count(60 + LOSS_WINDOW_SECS + LOSS_BUCKET_SECS), 0);
        assert!(fixture.path.recent_stats(45 + MAX_LATENCY_AGE_SECS).is_some());
        assert_eq!(
            fixture.path.recent_stats(60 + MAX_LATENCY_AGE_SECS),
            None,
            "all latency samples have expired"
        );
    }

    #[test]
    fn one_probe_per_minute_is_enough_to_measure_a_path() {
        let mut fixture = PathFixture { path: PathStats::default(), start: Instant::now() };
        for minute in 0..20 {
            fixture.record_success(minute * 60_000, 10);
            let is_measured = fixture.path.recent_stats((minute * 60 + 59) as i32).is_some();
            assert_eq!(is_measured, minute >= 4, "minute {minute}");
        }
    }
}
