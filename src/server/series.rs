//! The task that samples the counters once per second for the dashboard's graphs and the clusters' shares of
//! traffic, and saves the graphs' time series.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::{JoinHandle, block_in_place, spawn_blocking};

use crate::context::ServerContext;
use crate::process::threads::delaying_interval;
use crate::stats::ServerStats;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::series::sampler::SeriesSampler;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{SERIES_FILE, SeriesFile};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between saves, which is how much of the graphs a crash can lose.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Loads the saved series before it returns. The task adds a sample once per second until shutdown, and saves the series
/// once per minute and at shutdown.
pub(crate) fn resume_series(context: ServerContext) -> impl Future<Output = ()> {
    let (file, store, warning) = SeriesFile::load(&context.state_dir);
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }

    let sampler = context.stats.resume_series(store);
    record_series(context, file, sampler)
}

async fn record_series(context: ServerContext, file: SeriesFile, mut sampler: SeriesSampler) {
    let ServerContext { snapshot_cell, stats, state_writer, mut shutdown, .. } = context;
    let saver = Arc::new(SeriesSaver {
        file: Mutex::new(file),
        stats: Arc::clone(&stats),
        is_failing: AtomicBool::new(false),
    });

    let mut tick = delaying_interval(SAMPLE_INTERVAL);
    let mut saved_at = Instant::now();
    let mut saving: Option<JoinHandle<Option<()>>> = None;
    loop {
        let is_last = tokio::select! {
            _ = tick.tick() => false,
            _ = shutdown.wait_for(|shutdown| *shutdown) => true,
        };
        block_in_place(|| {
            let snapshot = arc_swap::Guard::into_inner(snapshot_cell.load());
            stats.sample_series(&mut sampler, &snapshot, Instant::now(), unix_now());
        });
        if is_last {
            break;
        }

        // On its own thread, a large write delays neither samples nor the files that commands wait for.
        if saved_at.elapsed() >= SAVE_INTERVAL && saving.as_ref().is_none_or(JoinHandle::is_finished) {
            let saver = Arc::clone(&saver);
            let permit = Arc::clone(&state_writer.permit);
            saving = Some(spawn_blocking(move || permit.run(|| saver.save_or_warn())));
            saved_at = Instant::now();
        }
    }

    // A handover has revoked the permit by now, but waits for the state writer before the new process starts.
    state_writer.enqueue(SERIES_FILE, move |_| saver.save());
}

/// Saves the time series from any thread, one save at a time.
struct SeriesSaver {
    file: Mutex<SeriesFile>,
    stats: Arc<ServerStats>,
    /// Whether the last periodic save failed.
    is_failing: AtomicBool,
}

impl SeriesSaver {
    fn save(&self) -> io::Result<()> {
        let mut file = lock_ignore_poison(&self.file);
        file.save(&self.stats.series()).map(drop)
    }

    /// Logs the first of consecutive failures. Losing the graphs affects no client, so it raises no alert.
    fn save_or_warn(&self) {
        let result = self.save();
        if let (false, Err(error)) = (self.is_failing.swap(result.is_err(), Ordering::Relaxed), result) {
            tracing::warn!(
                "failed to write `{SERIES_FILE}`: {error}; the dashboard's graphs will have a gap if the \
                 server restarts before a retry succeeds"
            );
        }
    }
}
