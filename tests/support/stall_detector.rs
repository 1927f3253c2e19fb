//! Detects stalls of the test machine: a thread wakes every few milliseconds and records how late it is. No
//! nameserver can meet its deadlines on a machine that is starved of CPU time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use super::is_timed_run;

const TICK_INTERVAL: Duration = Duration::from_millis(5);
/// Shorter delays are normal.
const STALL_THRESHOLD: Duration = Duration::from_millis(20);

/// The end time and duration of each stall, and when the next tick is due (possibly in the past).
type StallLog = (Vec<(Instant, Duration)>, Option<Instant>);

/// A background thread that records stalls until it is dropped.
#[derive(Debug)]
pub(crate) struct StallDetector {
    log: Arc<Mutex<StallLog>>,
    stop: Arc<AtomicBool>,
}

impl StallDetector {
    pub(crate) fn start() -> StallDetector {
        let detector = StallDetector { log: Arc::default(), stop: Arc::default() };
        let (log, stop) = (Arc::clone(&detector.log), Arc::clone(&detector.stop));
        thread::spawn(move || {
            let mut due = Instant::now() + TICK_INTERVAL;
            while !stop.load(Ordering::Relaxed) {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let now = Instant::now();
                let delay = now.saturating_duration_since(due);
                let mut log = log.lock().unwrap();
                if delay > STALL_THRESHOLD {
                    log.0.push((now, delay));
                }
                due = now + TICK_INTERVAL;
                log.1 = Some(due);
            }
        });
        detector
    }

    /// Returns the total duration of the stalls that overlap `from..to`, including one in progress.
    pub(crate) fn stall_time(&self, from: Instant, to: Instant) -> Duration {
        let (stalls, due) = &*self.log.lock().unwrap();
        let now = Instant::now();
        let delay =
            due.map(|due| now.saturating_duration_since(due)).filter(|delay| *delay > STALL_THRESHOLD);
        let all = stalls.iter().copied().chain(delay.map(|delay| (now, delay)));
        all.filter(|(end, delay)| *end > from && *end - *delay < to).map(|(_, delay)| delay).sum()
    }
}

impl Drop for StallDetector {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// A limit on real time, which grows by the machine's stalls. Only a [timed run](is_timed_run) enforces it,
/// because tests that run together slow each other down. Add the test to `TIMED_TESTS` in `check`.
pub(crate) struct Deadline {
    detector: StallDetector,
    started: Instant,
    limit: Duration,
}

impl Deadline {
    pub(crate) fn start(limit: Duration) -> Deadline {
        Deadline { detector: StallDetector::start(), started: Instant::now(), limit }
    }

    #[track_caller]
    pub(crate) fn assert_met(self, action: &str) {
        let elapsed = self.started.elapsed();
        let stalled = self.detector.stall_time(self.started, Instant::now());
        assert!(
            !is_timed_run() || elapsed < self.limit + stalled,
            "{action} took {elapsed:?}, including {stalled:?} of machine stalls"
        );
    }
}
