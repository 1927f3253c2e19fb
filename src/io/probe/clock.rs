//! The record of this nameserver's [`StallDetector`], shared between the prober, which sends the heartbeats,
//! and its probes.
#![allow(clippy::disallowed_methods, reason = "a shell knows the time")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::base::lock::lock_ignore_poison;
use crate::health::stalls::{ProbeFailureKind, StallDetector};

/// A clock that also counts the time for which this nameserver was stalled. Without heartbeats, it counts none.
#[derive(Clone, Debug, Default)]
pub(super) struct StallClock(Arc<Mutex<StallDetector>>);

/// A reading of a [`StallClock`].
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockReading {
    pub(super) at: Instant,
    /// The sum of all stalls before `at`.
    pub(super) stalled: Duration,
}

impl StallClock {
    /// Reads the clock.
    pub(super) fn read(&self) -> ClockReading {
        let (mut stalls, at) = (lock_ignore_poison(&self.0), Instant::now());
        ClockReading { at, stalled: stalls.total_stall_time(at) }
    }

    /// Records a heartbeat, and reads the clock.
    pub(super) fn beat(&self) -> ClockReading {
        let (mut stalls, at) = (lock_ignore_poison(&self.0), Instant::now());
        stalls.record_heartbeat(at);
        ClockReading { at, stalled: stalls.total_stall_time(at) }
    }

    /// Stops counting stalls until the next heartbeat.
    pub(super) fn suspend(&self) {
        lock_ignore_poison(&self.0).suspend();
    }

    /// Whether a stall since `started` may have caused a failure.
    pub(super) fn may_have_caused(&self, failure: ProbeFailureKind, started: Instant) -> bool {
        lock_ignore_poison(&self.0).may_have_caused(failure, started, Instant::now())
    }
}
