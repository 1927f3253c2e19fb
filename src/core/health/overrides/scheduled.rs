//! The start time of a scheduled override.

use std::time::{Duration, Instant};

use crate::health::clock_step::WallClock;

/// When a scheduled override starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduledStart {
    /// The wall-clock time that the operator specified, as Unix time in milliseconds.
    pub unix_ms: u64,
    /// The start on the monotonic clock. It is adjusted when the wall clock is set.
    pub instant: Instant,
}

impl ScheduledStart {
    /// The wall clock shows `unix_now` at `now`.
    pub fn new(unix_ms: u64, unix_now: Duration, now: Instant) -> ScheduledStart {
        ScheduledStart {
            unix_ms,
            instant: WallClock::new(now, unix_now).instant_at(Duration::from_millis(unix_ms)),
        }
    }
}
