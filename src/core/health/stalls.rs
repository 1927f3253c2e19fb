//! Detects stalls: periods in which this nameserver could not run its probes because it was stopped, swapped
//! out, throttled or paused.
//!
//! The prober records a heartbeat while probes are in flight. A gap between heartbeats is a stall.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::probe_lag::LAG_ALERT_THRESHOLD;

/// The time between heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(10);
/// A longer gap between heartbeats is a stall. Shorter gaps are normal jitter from timers and the kernel
/// scheduler.
const MAX_HEARTBEAT_GAP: Duration = Duration::from_millis(30);
/// The shortest stall that can cause a probe error: a node closes an idle connection, or a plugin's own
/// timeout expires.
pub const LONG_STALL: Duration = LAG_ALERT_THRESHOLD;
/// The shortest stall that can cause a timeout after it has ended: a node drops an idle session, or backs off
/// its retransmissions.
const VERY_LONG_STALL: Duration = Duration::from_secs(2);
/// How many long stalls are recorded. Together they span over a minute, which is the maximum `timeout`.
const MAX_LONG_STALLS: usize = 128;

/// Detects and records stalls of this process.
#[derive(Debug, Default)]
pub struct StallDetector {
    /// The last heartbeat, or the end of the last stall. `None` while no heartbeat is expected.
    last_heartbeat: Option<Instant>,
    total: Duration,
    /// The end time and length of recent stalls of at least [`LONG_STALL`], oldest first.
    long_stalls: VecDeque<(Instant, Duration)>,
}

/// How a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeFailureKind {
    /// The target did not respond within the probe's timeout, not counting stalls.
    Timeout,
    /// Any other failure.
    Error,
}

impl StallDetector {
    /// An overdue call counts as a stall. The next call is due [`HEARTBEAT_INTERVAL`] later.
    pub fn record_heartbeat(&mut self, now: Instant) {
        self.record_gap(now);
        self.last_heartbeat = Some(now);
    }

    /// Ignores gaps until the next [`StallDetector::record_heartbeat`]. Call this when no probes are in
    /// flight.
    pub fn suspend(&mut self) {
        self.last_heartbeat = None;
    }

    /// Includes a stall that has just ended, since a probe may resume before the heartbeat does.
    pub fn total_stall_time(&mut self, now: Instant) -> Duration {
        self.record_gap(now);
        self.total
    }

    /// Short stalls cannot cause a failure, however many there were, because they extend the probe's
    /// deadline. So a machine that always runs slightly late still detects failures.
    pub fn may_have_caused(&mut self, failure: ProbeFailureKind, started: Instant, now: Instant) -> bool {
        self.record_gap(now);
        let min_length = match failure {
            ProbeFailureKind::Timeout => VERY_LONG_STALL,
            ProbeFailureKind::Error => LONG_STALL,
        };
        self.long_stalls
            .iter()
            .rev()
            .take_while(|(ended, _)| *ended > started)
            .any(|(_, length)| *length >= min_length)
    }

    /// Records a stall if the heartbeat is overdue.
    fn record_gap(&mut self, now: Instant) {
        let gap = self.last_heartbeat.map(|last| now.saturating_duration_since(last));
        let Some(gap) = gap.filter(|gap| *gap > MAX_HEARTBEAT_GAP) else { return };
        // One heartbeat interval counts as running time, so that deadlines expire even if every heartbeat is
        // late.
        let length = gap.saturating_sub(HEARTBEAT_INTERVAL);
        self.last_heartbeat = Some(now);
        self.total += length;
        if length >= LONG_STALL {
            if self.long_stalls.len() == MAX_LONG_STALLS {
                self.long_stalls.pop_front();
            }
            self.long_stalls.push_back((now, length));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn detector_with_heartbeats(start: Instant, beats_ms: impl IntoIterator<Item = u64>) -> StallDetector {
        let mut stalls = StallDetector::default();
        beats_ms.into_iter().for_each(|time_ms| stalls.record_heartbeat(start + ms(time_ms)));
        stalls
    }

    #[test]
    fn jitter_and_idle_time_are_not_stalls() {
        let start = Instant::now();
        let mut stalls = detector_with_heartbeats(start, [0, 11, 39, 50]);
        stalls.suspend();
        stalls.record_heartbeat(start + ms(5000));
        assert_eq!(stalls.total_stall_time(start + ms(5005)), Duration::ZERO);
    }

    #[test]
    fn a_stall_counts_once_even_if_a_probe_resumes_before_the_heartbeat() {
        let start = Instant::now();
        let mut stalls = detector_with_heartbeats(start, [0, 10]);
        assert_eq!(stalls.total_stall_time(start + ms(1420)), ms(1400));
        stalls.record_heartbeat(start + ms(1421));
        assert_eq!(stalls.total_stall_time(start + ms(1422)), ms(1400));
    }

    #[test]
    fn machine_that_always_stalls_still_times_out_probes_and_trusts_failures() {
        let start = Instant::now();
        let mut stalls = detector_with_heartbeats(start, (0..=100).map(|beat| beat * 100));
        let now = start + ms(10_000);
        assert_eq!(stalls.total_stall_time(now), ms(9000));
        assert!(!stalls.may_have_caused(ProbeFailureKind::Error, start, now));
    }

    #[test]
    fn a_long_stall_excuses_only_the_probes_that_it_interrupted() {
        let start = Instant::now();
        let mut stalls = detector_with_heartbeats(start, [0, 3000, 3010, 4000]);
        let mut excuses = |started_ms| {
            [ProbeFailureKind::Error, ProbeFailureKind::Timeout]
                .map(|failure| stalls.may_have_caused(failure, start + ms(started_ms), start + ms(4005)))
        };
        assert_eq!(excuses(0), [true, true]);
        assert_eq!(excuses(3005), [true, false]);
        assert_eq!(excuses(4000), [false, false]);
    }
}
