//! The network path to one target (a *way* in metrics and JSON), as its probes measure it: latency, now and usually, and loss.
//!
//! A late probe has lost a packet, unless the whole path has become slow, which the next probes show:
//!
//! | a probe                                            | counts as                                                   |
//! | -------------------------------------------------- | ----------------------------------------------------------- |
//! | succeeds                                           | not lost                                                    |
//! | is late, and a newer one succeeds before it ends   | lost                                                        |
//! | is late, and succeeds                              | lost, if the next success takes no more than half its time  |
//! | fails when the check's whole `timeout` is over     | lost                                                        |
//! | fails otherwise (refused, a status, an old stream) | nothing: the answer arrived over this path                  |
//!
//! Consecutive losses count once: a doubt starts extra probes because one was lost.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::baseline::{Baseline, UsualWay, median};
use super::verdict::{Outcome, TimedOutcome};

/// The most latencies of a path that are kept.
pub const TIMES: usize = 15;
/// The fewest latencies from which a median is taken.
pub const TIMES_MIN: usize = 5;
/// The greatest age of a latency, in seconds.
pub const TIMES_AGE_MAX_S: i32 = 300;
/// How long a loss counts, in seconds.
pub const LOSS_AGE_MAX_S: i32 = 180;
/// The length, in seconds, of the slices of time in which losses are counted.
const SLICE_S: i32 = 30;

/// The network path to a target. Times are seconds since any fixed moment.
#[derive(Clone, Debug, Default)]
pub(super) struct Way {
    /// The last successful probes: when they ended, and their duration in ms; oldest first.
    times: VecDeque<(i32, f32)>,
    /// Losses, oldest slice first.
    slices: VecDeque<Slice>,
    /// Whether a probe was lost since the last success.
    losing: bool,
    /// The last late probe, until later ones show whether it was lost or slow.
    late: Option<Late>,
    pub(super) baseline: Baseline,
}

#[derive(Clone, Copy, Debug)]
struct Slice {
    begun_s: i32,
    probes: u32,
    lost: u32,
}

#[derive(Clone, Copy, Debug)]
struct Late {
    started: Instant,
    /// The late probe's final duration in ms, once it has succeeded.
    took_ms: Option<f32>,
}

/// The state of a path at one moment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Recent {
    times: [f32; TIMES],
    count: u8,
    /// Probes of the last [`LOSS_AGE_MAX_S`].
    pub probes: u32,
    /// How many of `probes` lost a packet.
    pub lost: u32,
    /// The usual latency and loss.
    pub usual: UsualWay,
}

impl Way {
    /// Takes the outcome of a probe; `timeout` is the check's.
    pub(super) fn observe(&mut self, seen: &TimedOutcome, timeout: Duration, at_s: i32) {
        match seen.outcome {
            Outcome::Succeeded(took) => self.succeeded(seen.started, took, at_s),
            Outcome::SucceededUntimed => {
                self.losing = false;
                // A late probe is already counted as lost.
                if self.late.take().is_none_or(|late| late.started != seen.started) {
                    self.probed(false, at_s);
                }
            }
            Outcome::Late => {
                if self.lost(at_s) {
                    self.late = Some(Late { started: seen.started, took_ms: None });
                }
            }
            Outcome::Failed(_) if seen.at.saturating_duration_since(seen.started) >= timeout => {
                self.lost(at_s);
            }
            Outcome::Failed(_) | Outcome::Local(_) | Outcome::Unsent(_) | Outcome::Interrupted => {}
        }
    }

    /// The current state; `None` with fewer than [`TIMES_MIN`] latencies.
    pub(super) fn recent(&mut self, now_s: i32) -> Option<Recent> {
        while self.times.front().is_some_and(|(at_s, _)| now_s - at_s > TIMES_AGE_MAX_S) {
            self.times.pop_front();
        }
        while self.slices.front().is_some_and(|slice| now_s - slice.begun_s > LOSS_AGE_MAX_S) {
            self.slices.pop_front();
        }
        if self.times.len() < TIMES_MIN {
            return None;
        }
        let mut times = [0.0; TIMES];
        times.iter_mut().zip(&self.times).for_each(|(to, (_, ms))| *to = *ms);
        let probes = self.slices.iter().map(|slice| slice.probes).sum();
        let lost = self.slices.iter().map(|slice| slice.lost).sum();
        Some(Recent { times, count: self.times.len() as u8, probes, lost, usual: self.baseline.usual() })
    }

    /// Forgets recent latencies and losses. The baseline stays.
    pub(super) fn forget(&mut self) {
        self.times.clear();
        self.slices.clear();
        (self.losing, self.late) = (false, None);
        self.baseline.forget_fresh();
    }

    fn succeeded(&mut self, started: Instant, took: Duration, at_s: i32) {
        let ms = took.as_secs_f32() * 1000.0;
        self.losing = false;
        match self.late.take() {
            // Already counted as lost; the next success shows whether it was.
            Some(late) if late.took_ms.is_none() && late.started == started => {
                self.late = Some(Late { started, took_ms: Some(ms) });
            }
            late => {
                if late.and_then(|late| late.took_ms).is_some_and(|late_ms| ms > late_ms / 2.0) {
                    self.found();
                }
                self.probed(false, at_s);
            }
        }
        if self.times.len() == TIMES {
            self.times.pop_front();
        }
        self.times.push_back((at_s, ms));
        self.baseline.took(ms, at_s);
    }

    /// Records a loss. `true` if it counts, as the first since the last success.
    fn lost(&mut self, at_s: i32) -> bool {
        let is_first = !std::mem::replace(&mut self.losing, true);
        if is_first {
            self.late = None;
            self.probed(true, at_s);
        }
        is_first
    }

    fn probed(&mut self, was_lost: bool, at_s: i32) {
        if self.slices.back().is_none_or(|slice| at_s - slice.begun_s >= SLICE_S) {
            if self.slices.len() > (LOSS_AGE_MAX_S / SLICE_S) as usize {
                self.slices.pop_front();
            }
            self.slices.push_back(Slice { begun_s: at_s, probes: 0, lost: 0 });
        }
        if let Some(slice) = self.slices.back_mut() {
            slice.probes += 1;
            slice.lost += u32::from(was_lost);
        }
        self.baseline.probed(was_lost, at_s);
    }

    /// Takes back the last loss: the path is slow.
    fn found(&mut self) {
        if let Some(slice) = self.slices.iter_mut().rfind(|slice| slice.lost > 0) {
            slice.lost -= 1;
            self.baseline.found();
        }
    }
}

impl Recent {
    /// The median of the last durations, in ms.
    pub(super) fn time_ms(&self) -> f32 {
        let mut times = self.times;
        median(&mut times[..usize::from(self.count)])
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests {
    use super::*;
    use crate::health::verdict::Cause;

    const TIMEOUT: Duration = Duration::from_millis(2500);

    struct Bench {
        way: Way,
        start: Instant,
    }

    impl Bench {
        /// A path with this latency, probed each second for a minute.
        fn calm(ms: u64) -> Bench {
            let mut bench = Bench { way: Way::default(), start: Instant::now() };
            (0..60).for_each(|second| bench.succeeds(second * 1000, ms));
            bench
        }

        fn observe(&mut self, started_ms: u64, ended_ms: u64, outcome: Outcome) {
            let at = |ms| self.start + Duration::from_millis(ms);
            let seen =
                TimedOutcome { outcome, started: at(started_ms), at: at(ended_ms), decided_by: at(ended_ms) };
            self.way.observe(&seen, TIMEOUT, (ended_ms / 1000) as i32);
        }

        fn succeeds(&mut self, started_ms: u64, took_ms: u64) {
            self.observe(
                started_ms,
                started_ms + took_ms,
                Outcome::Succeeded(Duration::from_millis(took_ms)),
            );
        }

        fn fails(&mut self, started_ms: u64, after_ms: u64) {
            let cause = Cause { layer: "connect", what: "what was seen".into() };
            self.observe(started_ms, started_ms + after_ms, Outcome::Failed(cause));
        }

        fn late(&mut self, started_ms: u64, after_ms: u64) {
            self.observe(started_ms, started_ms + after_ms, Outcome::Late);
        }

        fn lost(&mut self, now_s: i32) -> u32 {
            self.way.recent(now_s).unwrap().lost
        }
    }

    #[test]
    fn a_late_probe_that_a_newer_one_overtakes_is_lost_once() {
        let mut bench = Bench::calm(10);
        bench.late(60_000, 200);
        bench.succeeds(60_200, 10);
        assert_eq!(bench.lost(60), 1);
        (61..70).for_each(|second| bench.succeeds(second * 1000, 10));
        assert_eq!(bench.lost(70), 1);
    }

    #[test]
    fn a_late_probe_that_ends_well_is_lost_if_the_next_is_fast_and_else_the_way_is_slow() {
        for (next_ms, lost) in [(200, 1), (450, 0)] {
            let mut bench = Bench::calm(200);
            bench.late(60_000, 400);
            bench.succeeds(60_000, 500);
            bench.succeeds(60_400, next_ms);
            assert_eq!(bench.lost(61), lost, "{next_ms} ms");
        }
    }

    #[test]
    fn all_that_is_lost_in_one_doubt_is_lost_once() {
        let mut bench = Bench::calm(10);
        bench.late(60_000, 200);
        for probe in 0..4 {
            bench.fails(60_000 + 200 * probe, 2500);
        }
        assert_eq!(bench.lost(63), 1);
        bench.succeeds(63_500, 10);
        bench.fails(64_000, 2500);
        assert_eq!(bench.lost(66), 2);
    }

    #[test]
    fn an_answer_that_is_a_failure_is_no_loss() {
        let mut bench = Bench::calm(10);
        // Refused, status 503, an old playlist: the answer arrived.
        (60..90).for_each(|second| bench.fails(second * 1000, 30));
        assert_eq!(bench.lost(90), 0);
    }

    #[test]
    fn times_and_losses_grow_old() {
        let mut bench = Bench::calm(10);
        bench.late(60_000, 200);
        bench.succeeds(60_200, 10);
        assert_eq!(bench.lost(60 + LOSS_AGE_MAX_S + SLICE_S), 0);
        assert!(bench.way.recent(45 + TIMES_AGE_MAX_S).is_some());
        assert_eq!(bench.way.recent(60 + TIMES_AGE_MAX_S), None, "no probe can be made here any more");
    }

    #[test]
    fn a_probe_a_minute_is_enough_to_know_a_way() {
        let mut bench = Bench { way: Way::default(), start: Instant::now() };
        for minute in 0..20 {
            bench.succeeds(minute * 60_000, 10);
            let known = bench.way.recent((minute * 60 + 59) as i32).is_some();
            assert_eq!(known, minute >= 4, "minute {minute}");
        }
    }
}
