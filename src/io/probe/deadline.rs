//! The deadline of a probe.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::fmt;
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::fault::Fault;

/// The least time for which a probe keeps a stream that it has published. It exceeds SRT's latency of 120 ms.
const HOLD_MIN: Duration = Duration::from_millis(250);

/// The deadline of a probe. Connecting extends it: a server that accepts a connection and answers slowly is busy, not dead.
#[derive(Debug)]
pub(super) struct Deadline {
    started: Instant,
    allowed: Duration,
    once_connected: Duration,
    is_connected: AtomicBool,
}

impl Deadline {
    /// A deadline `allowed` from now.
    pub(super) fn from_now(allowed: Duration) -> Deadline {
        Deadline {
            started: Instant::now(),
            allowed,
            once_connected: allowed,
            is_connected: AtomicBool::new(false),
        }
    }

    /// A deadline that starts now, with the time that this one allows at present.
    pub(super) fn anew(&self) -> Deadline {
        Deadline::from_now(self.allowed())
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

    /// The time since the probe started.
    pub(super) fn passed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Waits for a future; `None` if the deadline comes first.
    pub(super) async fn wait<T>(&self, something: impl Future<Output = T>) -> Option<T> {
        tokio::time::timeout_at((self.started + self.allowed()).into(), something).await.ok()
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
