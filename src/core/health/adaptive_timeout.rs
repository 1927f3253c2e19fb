//! Adaptive probe timeouts, derived from the typical duration of a target's probes.

use std::time::Duration;

/// How many successful probes are recorded. The estimate follows a new latency after nine of them.
pub(crate) const HISTORY_LEN: usize = 12;
/// A probe is late after this multiple of the typical duration, but not before [`MIN_LATE_THRESHOLD`].
pub(crate) const LATE_FACTOR: u32 = 2;
/// The minimum time after which a probe is late, however short the typical duration.
pub(crate) const MIN_LATE_THRESHOLD: Duration = Duration::from_millis(200);
/// A probe times out after this multiple of the typical duration, but not before [`MIN_TIMEOUT`].
pub(crate) const TIMEOUT_FACTOR: u32 = 4;
/// The minimum timeout of a probe, however short the typical duration, unless the check's timeout is shorter.
pub(crate) const MIN_TIMEOUT: Duration = Duration::from_millis(750);

/// The number of probes for which a [`PeakDuration`] lasts at least, which spans several HLS segments.
const PEAK_WINDOW: u8 = 60;

/// Derives timeouts from a target's typical probe duration: the lower tercile of recent successes.
/// Retransmissions only ever lengthen a probe. At 5% loss in each direction, every third RTMP probe has one,
/// which could affect the median but not the lower tercile.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AdaptiveTimeout {
    /// A ring buffer of recent durations. `oldest` is overwritten next.
    durations: Vec<Duration>,
    oldest: usize,
}

impl AdaptiveTimeout {
    pub(crate) fn record_latency(&mut self, latency: Duration) {
        if self.durations.len() < HISTORY_LEN {
            self.durations.push(latency);
        } else {
            self.durations[self.oldest] = latency;
            self.oldest = (self.oldest + 1) % HISTORY_LEN;
        }
    }

    /// Discards all durations, since a target that was down may come back slower.
    pub(crate) fn reset(&mut self) {
        *self = AdaptiveTimeout::default();
    }

    /// Returns `None` before the first success.
    pub(crate) fn typical_duration(&self) -> Option<Duration> {
        let mut sorted = self.durations.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 3).copied()
    }

    /// Never exceeds `max_timeout`, and equals it before the first success.
    pub(crate) fn probe_timeout(&self, max_timeout: Duration) -> Duration {
        let adaptive =
            self.typical_duration().map(|time| (time.saturating_mul(TIMEOUT_FACTOR)).max(MIN_TIMEOUT));
        adaptive.unwrap_or(max_timeout).min(max_timeout)
    }

    /// Returns `None` before the first success, or if the probe would time out first.
    pub(crate) fn late_threshold(&self, max_timeout: Duration) -> Option<Duration> {
        let late = self.typical_duration()?.saturating_mul(LATE_FACTOR).max(MIN_LATE_THRESHOLD);
        (late < self.probe_timeout(max_timeout)).then_some(late)
    }
}

/// The longest of a target's recent successful probes. That is the duration of a cache miss, or of the wait for a
/// keyframe.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeakDuration {
    /// The maximums of the current and the previous [`PEAK_WINDOW`].
    maximums: [Duration; 2],
    count: u8,
}

impl PeakDuration {
    pub(crate) fn record(&mut self, duration: Duration) {
        self.count = (self.count + 1) % PEAK_WINDOW;
        let [current, previous] = self.maximums;
        self.maximums = if self.count == 0 { [duration, current] } else { [current.max(duration), previous] };
    }

    pub(crate) fn maximum(&self) -> Duration {
        self.maximums[0].max(self.maximums[1])
    }

    pub(crate) fn late_threshold(&self) -> Duration {
        self.maximum() * 3 / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(2500);

    fn with_latencies(latencies_ms: &[u64]) -> AdaptiveTimeout {
        let mut adaptive = AdaptiveTimeout::default();
        for ms in latencies_ms {
            adaptive.record_latency(Duration::from_millis(*ms));
        }
        adaptive
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn full_timeout_applies_and_nothing_is_late_before_the_first_success() {
        assert_eq!(with_latencies(&[]).probe_timeout(TIMEOUT), TIMEOUT);
        assert_eq!(with_latencies(&[]).late_threshold(TIMEOUT), None);
    }

    #[test]
    fn nearby_address_is_late_after_200_ms_and_times_out_after_750() {
        assert_eq!(with_latencies(&[3, 4, 5]).late_threshold(TIMEOUT), Some(ms(200)));
        assert_eq!(with_latencies(&[3, 4, 5]).probe_timeout(TIMEOUT), ms(750));
    }

    #[test]
    fn distant_address_gets_two_and_four_times_its_typical_duration() {
        assert_eq!(with_latencies(&[300]).late_threshold(TIMEOUT), Some(ms(600)));
        assert_eq!(with_latencies(&[300]).probe_timeout(TIMEOUT), ms(1200));
    }

    #[test]
    fn the_timeout_caps_both() {
        assert_eq!(with_latencies(&[2000]).probe_timeout(TIMEOUT), TIMEOUT);
        assert_eq!(with_latencies(&[2000]).late_threshold(TIMEOUT), None);
        assert_eq!(with_latencies(&[1]).probe_timeout(ms(100)), ms(100));
        assert_eq!(with_latencies(&[1]).late_threshold(ms(100)), None);
    }

    #[test]
    fn occasional_retransmissions_do_not_affect_the_estimate() {
        assert_eq!(with_latencies(&[1003, 3]).typical_duration(), Some(ms(3)));
        assert_eq!(with_latencies(&[3, 1003, 4, 3, 1004, 3, 1003]).typical_duration(), Some(ms(3)));
    }

    #[test]
    fn estimate_follows_a_latency_increase() {
        let mut adaptive = with_latencies(&[10; 100]);
        for _ in 0..9 {
            adaptive.record_latency(ms(150));
        }
        assert_eq!(adaptive.typical_duration(), Some(ms(150)));
    }
}
