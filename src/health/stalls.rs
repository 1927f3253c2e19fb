//! Stalls: times in which this nameserver could not run its probes, because it was stopped, swapped out, throttled or paused.
//!
//! The prober sends a heartbeat while probes are in flight. A gap between heartbeats is a stall.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::lag::BEHIND_MAX;

/// The time between heartbeats.
pub const HEARTBEAT: Duration = Duration::from_millis(10);
/// A longer gap between heartbeats is a stall. Shorter ones are the ordinary jitter of timers and of the kernel's scheduler.
const GAP_MAX: Duration = Duration::from_millis(30);
/// The shortest stall that can provoke an error: a node closes an idle connection, or a plugin's own timeout expires.
pub const LONG_STALL: Duration = BEHIND_MAX;
/// The shortest stall that can provoke silence after it has ended: a node drops an idle session, or backs off its retransmissions.
const VERY_LONG_STALL: Duration = Duration::from_secs(2);
/// How many long stalls are kept. Together they last over a minute, the longest `timeout`.
const LONG_STALLS_MAX: usize = 128;

/// The stalls so far.
#[derive(Debug, Default)]
pub struct Stalls {
    /// The last heartbeat, or the end of the last stall; `None` while no heartbeat is expected.
    alive: Option<Instant>,
    total: Duration,
    /// The end and the length of the last stalls of at least [`LONG_STALL`], oldest first.
    long: VecDeque<(Instant, Duration)>,
}

/// How a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The target was silent for all of the probe's time, stalls not counted.
    Timeout,
    /// Any other failure.
    Error,
}

impl Stalls {
    /// Records a heartbeat. The next one is due [`HEARTBEAT`] later.
    pub fn beat(&mut self, now: Instant) {
        self.record_gap(now);
        self.alive = Some(now);
    }

    /// Expects no heartbeat until the next call of [`Stalls::beat`].
    pub fn suspend(&mut self) {
        self.alive = None;
    }

    /// The sum of all stalls. It includes one that has just ended, since a probe may resume before the heartbeat does.
    pub fn total(&mut self, now: Instant) -> Duration {
        self.record_gap(now);
        self.total
    }

    /// Whether a stall since `started` may have caused a probe's failure. Short stalls cannot, however many there were: they extend the
    /// probe's deadline. So a machine that is always a little late still detects failures.
    pub fn may_have_caused(&mut self, failure: FailureKind, started: Instant, now: Instant) -> bool {
        self.record_gap(now);
        let least = match failure {
            FailureKind::Timeout => VERY_LONG_STALL,
            FailureKind::Error => LONG_STALL,
        };
        self.long.iter().rev().take_while(|(ended, _)| *ended > started).any(|(_, length)| *length >= least)
    }

    fn record_gap(&mut self, now: Instant) {
        let gap = self.alive.map(|alive| now.saturating_duration_since(alive));
        let Some(gap) = gap.filter(|gap| *gap > GAP_MAX) else { return };
        // One heartbeat's time counts as running, so that deadlines expire even if every heartbeat is late.
        let length = gap.saturating_sub(HEARTBEAT);
        self.alive = Some(now);
        self.total += length;
        if length >= LONG_STALL {
            if self.long.len() == LONG_STALLS_MAX {
                self.long.pop_front();
            }
            self.long.push_back((now, length));
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn beating(start: Instant, beats_ms: impl IntoIterator<Item = u64>) -> Stalls {
        let mut stalls = Stalls::default();
        beats_ms.into_iter().for_each(|at| stalls.beat(start + ms(at)));
        stalls
    }

    #[test]
    fn jitter_and_idle_time_are_not_stalls() {
        let start = Instant::now();
        let mut stalls = beating(start, [0, 11, 39, 50]);
        stalls.suspend();
        stalls.beat(start + ms(5000));
        assert_eq!(stalls.total(start + ms(5005)), Duration::ZERO);
    }

    #[test]
    fn a_stall_counts_once_even_if_a_probe_resumes_before_the_heartbeat() {
        let start = Instant::now();
        let mut stalls = beating(start, [0, 10]);
        assert_eq!(stalls.total(start + ms(1420)), ms(1400));
        stalls.beat(start + ms(1421));
        assert_eq!(stalls.total(start + ms(1422)), ms(1400));
    }

    #[test]
    fn a_machine_that_is_always_late_still_runs_out_deadlines_and_trusts_failures() {
        let start = Instant::now();
        let mut stalls = beating(start, (0..=100).map(|beat| beat * 100));
        let now = start + ms(10_000);
        assert_eq!(stalls.total(now), ms(9000));
        assert!(!stalls.may_have_caused(FailureKind::Error, start, now));
    }

    #[test]
    fn a_long_stall_excuses_only_the_probes_that_it_interrupted() {
        let start = Instant::now();
        let mut stalls = beating(start, [0, 3000, 3010, 4000]);
        let mut excuses = |started_ms| {
            [FailureKind::Error, FailureKind::Timeout]
                .map(|failure| stalls.may_have_caused(failure, start + ms(started_ms), start + ms(4005)))
        };
        assert_eq!(excuses(0), [true, true]);
        assert_eq!(excuses(3005), [true, false]);
        assert_eq!(excuses(4000), [false, false]);
    }
}
