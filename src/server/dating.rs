//! Compares this machine's clock with the state directory, whose newest file tells what time it is at least: machines without a battery, and
//! restored snapshots, begin in the past.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::io::clock::unix_now;
use crate::io::state;
use crate::server::stats::Stats;

/// How often the current time is noted in the state directory. The first time comes this long after the start, so that
/// a clock that was ahead for a moment leaves no trace.
const EACH: Duration = Duration::from_secs(60);

/// Reads when the state directory was last written, before this server writes anything there. Logs an error if this
/// machine's clock is behind that.
pub(super) fn begin(directory: &Path, stats: &Stats) {
    let Some(newest) = state::latest_mtime(directory) else { return };
    let mut clocks = stats.clocks();
    clocks.set_newest_file_time(newest, Instant::now());
    let behind = clocks.lag_behind_files(Instant::now(), unix_now());
    if !behind.is_zero() {
        let hours = behind.as_secs() / 3600;
        tracing::error!(
            "this machine's clock is {hours} hours behind the newest file in `{}`: set it",
            directory.display()
        );
    }
}

/// Notes the current time in the state directory, for the next start; not while the clock is in doubt, so that no doubt
/// outlives its cause.
pub(super) async fn run(directory: PathBuf, stats: Arc<Stats>) {
    loop {
        tokio::time::sleep(EACH).await;
        let (now, directory) = (unix_now(), directory.clone());
        if stats.clocks().lag_behind_files(Instant::now(), now).is_zero() {
            // If this fails, other files cannot be written either, and raise the alert `StateUnwritten`.
            let _ = tokio::task::spawn_blocking(move || state::record_current_time(&directory, now)).await;
        }
    }
}
