//! Detects a system clock that is behind, using the newest file in the state directory as a lower bound for
//! the current time. Machines without a clock battery and restored snapshots boot with a time in the past.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::stats::ServerStats;
use steerdns_core::base::text::format_count;
use steerdns_io::clock::unix_now;
use steerdns_io::state;

/// How often the current time is recorded in the state directory. The first write is delayed by the same
/// interval, so that a clock that was briefly ahead at startup leaves no trace.
const TIMESTAMP_INTERVAL: Duration = Duration::from_secs(60);

/// Reads when the state directory was last written, and logs an error if the system clock is behind that
/// time. Call this before the server writes anything there.
pub(crate) fn check_clock_at_startup(state_dir: &Path, stats: &ServerStats) {
    let Some(newest) = state::latest_mtime(state_dir) else { return };
    let mut clocks = stats.state.clock_monitor();
    clocks.set_newest_file_time(newest, Instant::now());
    let behind = clocks.lag_behind_files(Instant::now(), unix_now());
    if !behind.is_zero() {
        let lag = format_count((behind.as_secs() / 3600) as usize, "hour");
        tracing::error!(
            "the system clock is {lag} behind the newest file in `{}`; check the clock",
            state_dir.display()
        );
    }
}

/// Periodically records the current time in the state directory, so that the next run can detect a system
/// clock that is behind. Skips the write while the clock already appears to be behind, so that the suspicion
/// does not outlive its cause.
pub(crate) async fn record_time_periodically(state_dir: PathBuf, stats: Arc<ServerStats>) {
    loop {
        tokio::time::sleep(TIMESTAMP_INTERVAL).await;
        let now = unix_now();
        let state_dir = state_dir.clone();
        if stats.state.clock_monitor().lag_behind_files(Instant::now(), now).is_zero() {
            // If this fails, other state files fail too and raise the `StateUnwritten` alert.
            let _ = tokio::task::spawn_blocking(move || state::record_current_time(&state_dir, now)).await;
        }
    }
}
