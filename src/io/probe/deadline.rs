//! A probe's deadline, which is paused while this server is stalled.

use std::future::{Future, pending};
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::error::ProbeError;
use super::stall_clock::{StallClock, StallClockReading};
use steerdns_core::health::stalls::ProbeFailureKind;

/// Minimum time that a probe keeps a published stream open. It exceeds SRT's default latency of 120 ms.
const MIN_STREAM_HOLD: Duration = Duration::from_millis(250);
/// A probe that notices its deadline later than this was itself stalled without the heartbeat noticing, for
/// example because its thread waited for swap.
const MAX_OVERSHOOT: Duration = Duration::from_millis(100);

/// The deadline of a probe. Connecting extends it, because a server that accepts a connection and responds
/// slowly is busy, not down.
#[derive(Debug, derive_more::Display)]
#[display("within {} ms", self.current_timeout().as_millis())]
pub(super) struct ProbeDeadline {
    clock: StallClock,
    started: StallClockReading,
    timeout: Duration,
    connected_timeout: Duration,
    is_connected: AtomicBool,
    /// Time that is not counted because the probe overshot its deadline. It is granted only once, so every
    /// probe terminates.
    overshoot_credit: OnceLock<Duration>,
}

impl ProbeDeadline {
    /// This deadline is not extended when the process stalls.
    pub(super) fn from_now(timeout: Duration) -> ProbeDeadline {
        ProbeDeadline::with_clock(StallClock::default(), timeout)
    }

    /// This deadline is extended by any time for which the process stalls, as measured by `clock`.
    pub(super) fn with_clock(clock: StallClock, timeout: Duration) -> ProbeDeadline {
        ProbeDeadline {
            started: clock.read(),
            clock,
            timeout,
            connected_timeout: timeout,
            is_connected: AtomicBool::new(false),
            overshoot_credit: OnceLock::new(),
        }
    }

    /// Returns a new deadline that starts now and allows as much time as this one currently does in total.
    pub(super) fn restart(&self) -> ProbeDeadline {
        ProbeDeadline::with_clock(self.clock.clone(), self.current_timeout())
    }

    pub(super) fn with_connected_timeout(self, timeout: Duration) -> ProbeDeadline {
        ProbeDeadline { connected_timeout: timeout, ..self }
    }

    /// Switches to the longer timeout for connected probes.
    pub(super) fn mark_connected(&self) {
        self.is_connected.store(true, Relaxed);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.is_connected.load(Relaxed)
    }

    fn current_timeout(&self) -> Duration {
        if self.is_connected() { self.connected_timeout } else { self.timeout }
    }

    /// Returns the time since the probe started, excluding stalls.
    pub(super) fn elapsed(&self) -> Duration {
        let now = self.clock.read();
        now.time.saturating_duration_since(self.started.time).saturating_sub(self.stall_time_at(now))
    }

    /// Returns how long this process has been stalled since the probe started.
    pub(super) fn stall_time(&self) -> Duration {
        self.stall_time_at(self.clock.read())
    }

    /// Includes the extra time granted once to a probe that noticed its deadline late.
    fn stall_time_at(&self, now: StallClockReading) -> Duration {
        now.total_stalled.saturating_sub(self.started.total_stalled)
            + self.overshoot_credit.get().copied().unwrap_or_default()
    }

    /// Returns whether the failure that just occurred may be due to a stall of this process rather than to
    /// the probed node.
    pub(super) fn may_have_failed_from_stall(&self) -> bool {
        let failure =
            if self.remaining().is_zero() { ProbeFailureKind::Timeout } else { ProbeFailureKind::Error };
        self.clock.may_have_caused(failure, self.started.time)
    }

    /// Awaits `future`. Returns `None` if the deadline expires first.
    pub(super) async fn wait<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            if let Some(output) = self.wait_until(self.current_timeout(), &mut future).await {
                return Some(output);
            }
            // It is unknown when the probe's own stall started, so the probe gets its full timeout again.
            let elapsed = self.elapsed();
            if elapsed <= self.current_timeout() + MAX_OVERSHOOT
                || self.overshoot_credit.set(elapsed).is_err()
            {
                return None;
            }
        }
    }

    /// Awaits `future` for at most `duration`, not counting stalls, regardless of the probe's deadline.
    /// Returns `None` on timeout.
    pub(super) async fn wait_for<T>(&self, duration: Duration, future: impl Future<Output = T>) -> Option<T> {
        self.wait_until(self.elapsed() + duration, future).await
    }

    /// Sleeps for `duration`, not counting stalls.
    pub(super) async fn sleep(&self, duration: Duration) {
        self.wait_for(duration, pending::<()>()).await;
    }

    /// Awaits `future` until the probe's elapsed time reaches `limit`. Returns `None` on timeout.
    async fn wait_until<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            let remaining = limit.saturating_sub(self.elapsed());
            match tokio::time::timeout(remaining, &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if self.elapsed() >= limit => return None,
                Err(_) => {}
            }
        }
    }

    pub(super) fn remaining(&self) -> Duration {
        self.current_timeout().saturating_sub(self.elapsed())
    }

    pub(super) fn remaining_once_connected(&self) -> Duration {
        self.connected_timeout.saturating_sub(self.elapsed())
    }

    /// Returns how long a probe keeps its published test stream open, so that a media server that rejects it
    /// only after it starts has time to do so. That is a quarter of the elapsed time (more than a round trip)
    /// and at least 250 ms, but at most half of the remaining time, because the rest is reserved for ending
    /// the stream.
    pub(super) fn stream_hold_time(&self) -> Duration {
        (self.elapsed() / 4).max(MIN_STREAM_HOLD).min(self.remaining() / 2)
    }

    /// If the deadline expires first, fails with a timeout attributed to `layer`, such as `tls`.
    pub(super) async fn run_step<T>(
        &self,
        layer: &'static str,
        step: impl Future<Output = Result<T, ProbeError>>,
    ) -> Result<T, ProbeError> {
        match self.wait(step).await {
            Some(result) => result,
            None => Err(ProbeError::at_layer(layer, format!("no response {self}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocked_probe_thread_gets_its_timeout_again_only_once() {
        let deadline = ProbeDeadline::from_now(Duration::from_millis(50));
        let blocked = || async {
            std::thread::sleep(Duration::from_millis(200));
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        assert_eq!(deadline.wait(blocked()).await, Some(()));
        assert!(!deadline.stall_time().is_zero());
        assert_eq!(deadline.wait(async { (blocked().await, pending::<()>().await) }).await, None);
    }
}
