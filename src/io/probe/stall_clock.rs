//! A clock that tracks this server's [`StallDetector`]. The prober records heartbeats on it, and its probes
//! read it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::stalls::{ProbeFailureKind, StallDetector};

/// A clock that also measures how long this server was stalled. Without heartbeats, it measures no stalls.
#[derive(Clone, Debug, Default)]
pub(super) struct StallClock(Arc<Mutex<StallDetector>>);

#[derive(Clone, Copy, Debug)]
pub(super) struct StallClockReading {
    pub(super) time: Instant,
    /// The total duration of all stalls before `time`.
    pub(super) total_stalled: Duration,
}

impl StallClock {
    pub(super) fn read(&self) -> StallClockReading {
        let mut stalls = lock_ignore_poison(&self.0);
        let time = Instant::now();
        StallClockReading { time, total_stalled: stalls.total_stall_time(time) }
    }

    /// A long gap between heartbeats counts as a stall.
    pub(super) fn record_heartbeat(&self) -> StallClockReading {
        let mut stalls = lock_ignore_poison(&self.0);
        let time = Instant::now();
        stalls.record_heartbeat(time);
        StallClockReading { time, total_stalled: stalls.total_stall_time(time) }
    }

    /// Stops counting gaps as stalls until the next heartbeat. Call it when no probes are in flight.
    pub(super) fn suspend(&self) {
        lock_ignore_poison(&self.0).suspend();
    }

    /// Returns whether a stall since `started` may have caused this kind of failure.
    pub(super) fn may_have_caused(&self, failure: ProbeFailureKind, started: Instant) -> bool {
        lock_ignore_poison(&self.0).may_have_caused(failure, started, Instant::now())
    }
}
