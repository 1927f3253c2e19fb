//! Background work after a load, which can take seconds: saves the compiled maps and the last good
//! configuration, and verifies databases.

use std::sync::Arc;

use crate::audit_log::AuditLog;
use crate::backup::last_good;
use crate::process::memory::release_free_memory;
use crate::process::threads::spawn_background;
use crate::requests::PublisherSender;
use crate::state_writer::StateWriter;
use crate::write_permit::WritePermit;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::map_cache::{MapCacheError, MapCacheUpdate};

/// The active configuration, to be saved as a fallback for a start that finds errors.
#[derive(Debug)]
pub(crate) struct LastGoodSource {
    /// steerdns.toml.
    pub(crate) config: Arc<ServerConfig>,
    /// The state of the files at load time.
    pub(crate) file_versions: FileStamps,
    pub(crate) commit: Option<GitCommit>,
    /// GeoIP files whose last good versions are in use.
    pub(crate) unusable_sources: Vec<FileFault>,
}

/// Caches the compiled maps and locations (`work`), archives the last good configuration (`source`), and
/// frees memory. Also verifies that GeoIP databases that the load did not reread are unchanged, and reloads
/// if they are not.
pub(crate) fn spawn_post_load_work(
    work: Option<MapCacheUpdate>,
    source: Option<LastGoodSource>,
    last_good_writer: &StateWriter,
    requests: PublisherSender,
    audit_log: Arc<AuditLog>,
) {
    // A demo persists neither maps nor state.
    if work.is_some()
        && let Some(LastGoodSource { config, file_versions, commit, unusable_sources }) = source
    {
        let permit = Arc::clone(&last_good_writer.permit);
        last_good_writer.enqueue(last_good::LAST_GOOD_FILE, move |_| {
            let save =
                || last_good::save_last_good(&config, &file_versions, commit.as_ref(), &unusable_sources);
            let result = permit.run(save).unwrap_or(Ok(()));
            release_free_memory();
            result.map_err(std::io::Error::other)
        });
    }
    let permit = Arc::clone(&last_good_writer.permit);
    let body = move || {
        if let Some(work) = work {
            // Run one at a time, because all runs write the same files.
            let lock = work.write_lock();
            let _guard = lock.lock();
            run_map_maintenance(work, &permit, &requests, &audit_log);
        }
        release_free_memory();
    };
    if let Err(error) = spawn_background("upkeep", body) {
        tracing::warn!("failed to start the thread that caches compiled routing maps: {error}");
    }
}

/// Saves the compiled maps for the next start, and reloads if a database has changed unnoticed. Logs a failed
/// write. Does nothing if `permit` to write the state directory has been revoked.
fn run_map_maintenance(
    work: MapCacheUpdate,
    permit: &WritePermit,
    requests: &PublisherSender,
    audit_log: &AuditLog,
) {
    match permit.run(|| work.run()).unwrap_or(Ok(())) {
        Ok(()) => {}
        Err(MapCacheError::WriteFailed(error)) => {
            tracing::warn!(
                "failed to cache the compiled routing maps, so the next start will recompile them: {error}"
            );
        }
        Err(MapCacheError::DatabaseChanged(path)) => {
            tracing::warn!(
                "the contents of `{}` changed although its size and modification time did not; reloading \
                 the file",
                path.display()
            );
            let _ = audit_log.reload_and_record(requests, None);
        }
    }
}
