//! The wall clock, for the I/O layers. `tests/core/layering.rs` prevents the core from importing it.
#![allow(clippy::disallowed_methods)] // It reads the clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the time since the Unix epoch by the system clock, or zero if the clock is set before 1970.
pub fn unix_now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Converts a Unix time to whole milliseconds, the unit of state files and fleet messages. Saturates on
/// overflow.
pub fn duration_to_millis(unix_time: Duration) -> u64 {
    u64::try_from(unix_time.as_millis()).unwrap_or(u64::MAX)
}
