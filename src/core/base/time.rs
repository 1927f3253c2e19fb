//! Time as an argument, for code that reads no clock.

use std::time::{Duration, Instant};

/// One moment on both of a server's clocks.
#[derive(Clone, Copy, Debug)]
pub struct CurrentTime {
    /// The monotonic clock.
    pub instant: Instant,
    /// The wall clock, which can be wrong and can step.
    pub unix_time: Duration,
}

impl CurrentTime {
    pub(crate) fn unix_ms(self) -> u64 {
        duration_to_millis(self.unix_time)
    }

    pub(crate) fn unix_micros(self) -> u64 {
        u64::try_from(self.unix_time.as_micros()).unwrap_or(u64::MAX)
    }
}

/// Converts to whole milliseconds, the unit of state files and fleet messages. Saturates on overflow.
pub fn duration_to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
