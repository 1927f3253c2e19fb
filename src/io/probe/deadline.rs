//! The deadline of a probe. Its time stands still while this nameserver is stalled.

use std::fmt;
use std::future::{Future, pending};
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::clock::{ClockReading, StallClock};
use super::fault::Fault;
use crate::health::stalls::ProbeFailureKind;

/// The least time for which a probe keeps a stream that it has published. It exceeds SRT's default latency of 120 ms.
const HOLD_MIN: Duration = Duration::from_millis(250);
/// A probe that notices its deadline later than this was stalled on its own, unseen by the heartbeat: its thread waited for swap, say.
const OVERSHOOT_MAX: Duration = Duration::from_millis(100);

/// The deadline of a probe. Connecting extends it: a server that accepts a connection and answers slowly is busy, not dead.
#[derive(Debug)]
pub(super) struct Deadline {
    clock: StallClock,
    started: ClockReading,
    allowed: Duration,
    once_connected: Duration,
    is_connected: AtomicBool,
    /// The time that does not count because the probe overshot its deadline. It is granted once, so that every probe ends.
    forgiven: OnceLock<Duration>,
}

impl Deadline {
    /// A deadline `allowed` from now, which stalls do not extend.
    pub(super) fn from_now(allowed: Duration) -> Deadline {
        Deadline::on_clock(StallClock::default(), allowed)
    }

    /// A deadline `allowed` from now, extended by the stalls that `clock` counts.
    pub(super) fn on_clock(clock: StallClock, allowed: Duration) -> Deadline {
        Deadline {
            started: clock.read(),
            clock,
            allowed,
            once_connected: allowed,
            is_connected: AtomicBool::new(false),
            forgiven: OnceLock::new(),
        }
    }

    /// A deadline that starts now, with the time that this one allows at present.
    pub(super) fn anew(&self) -> Deadline {
        Deadline::on_clock(self.clock.clone(), self.allowed())
    }

    /// Sets the deadline that applies once the probe has connected.
    pub(super) fn once_connected(self, allowed: Duration) -> Deadline {
        Deadline { once_connected: allowed, ..self }
    }

    /// Records that the probe has connected.
    pub(super) fn connected(&self) {
        self.is_connected.store(true, Relaxed);
    }

    fn allowed(&self) -> Duration {
        if self.is_connected.load(Relaxed) { self.once_connected } else { self.allowed }
    }

    /// The time since the probe started, without stalls.
    pub(super) fn passed(&self) -> Duration {
        let now = self.clock.read();
        now.at.saturating_duration_since(self.started.at).saturating_sub(self.stalled_until(now))
    }

    /// For how long this nameserver was stalled since the probe started.
    pub(super) fn stalled(&self) -> Duration {
        self.stalled_until(self.clock.read())
    }

    fn stalled_until(&self, now: ClockReading) -> Duration {
        now.stalled.saturating_sub(self.started.stalled) + self.forgiven.get().copied().unwrap_or_default()
    }

    /// Whether a stall of this nameserver may be why the probe has just failed.
    pub(super) fn is_failure_excused(&self) -> bool {
        let failure = if self.left().is_zero() { ProbeFailureKind::Timeout } else { ProbeFailureKind::Error };
        self.clock.may_have_caused(failure, self.started.at)
    }

    /// Waits for a future; `None` if the deadline comes first.
    pub(super) async fn wait<T>(&self, something: impl Future<Output = T>) -> Option<T> {
        let mut something = pin!(something);
        loop {
            if let Some(done) = self.wait_until(self.allowed(), &mut something).await {
                return Some(done);
            }
            // When the probe's own stall began is unknown, so it gets all of its time again.
            let passed = self.passed();
            if passed <= self.allowed() + OVERSHOOT_MAX || self.forgiven.set(passed).is_err() {
                return None;
            }
        }
    }

    /// Waits for a future for at most `span` without stalls, whatever the deadline.
    pub(super) async fn wait_for<T>(&self, span: Duration, something: impl Future<Output = T>) -> Option<T> {
        self.wait_until(self.passed() + span, something).await
    }

    /// Sleeps for `span` without stalls.
    pub(super) async fn sleep(&self, span: Duration) {
        self.wait_for(span, pending::<()>()).await;
    }

    /// Waits for a future until the probe's time has reached `limit`.
    async fn wait_until<T>(&self, limit: Duration, something: impl Future<Output = T>) -> Option<T> {
        let mut something = pin!(something);
        loop {
            let left = limit.saturating_sub(self.passed());
            match tokio::time::timeout(left, &mut something).await {
                Ok(done) => return Some(done),
                Err(_) if self.passed() >= limit => return None,
                Err(_) => {}
            }
        }
    }

    /// The remaining time.
    pub(super) fn left(&self) -> Duration {
        self.allowed().saturating_sub(self.passed())
    }

    /// How long to keep a published stream open, so that a server which refuses it only after its start can say so. A quarter of the
    /// probe's time so far is more than a round trip. Half of the remaining time is left for the end of the stream.
    pub(super) fn hold(&self) -> Duration {
        (self.passed() / 4).max(HOLD_MIN).min(self.left() / 2)
    }

    /// Runs one step of a probe. If it has not ended by the deadline, the probe has failed at `layer`.
    pub(super) async fn step<T>(
        &self,
        layer: &'static str,
        step: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        match self.wait(step).await {
            Some(ended) => ended,
            None => Err(Fault::at(layer, format!("no answer {self}"))),
        }
    }
}

/// In words: `within 400 ms`.
impl fmt::Display for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "within {} ms", self.allowed().as_millis())
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "blocking the thread simulates a stall")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_probe_whose_own_thread_blocks_past_the_deadline_gets_its_time_again_once() {
        let deadline = Deadline::from_now(Duration::from_millis(50));
        let blocked = || async {
            std::thread::sleep(Duration::from_millis(200));
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        assert_eq!(deadline.wait(blocked()).await, Some(()));
        assert!(!deadline.stalled().is_zero());
        assert_eq!(deadline.wait(async { (blocked().await, pending::<()>().await) }).await, None);
    }
}
