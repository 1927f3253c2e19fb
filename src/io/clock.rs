//! The wall clock, for the I/O layers. `tests/core/repository/layering.rs` prevents the core from importing it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use steerdns_core::base::time::CurrentTime;

/// Returns the time since the Unix epoch by the system clock, or zero if the clock is set before 1970.
pub fn unix_now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Reads the monotonic clock and the system clock.
pub fn read_clocks() -> CurrentTime {
    CurrentTime { instant: Instant::now(), unix_time: unix_now() }
}
