//! Work after a load that may take seconds, in the background: writes compiled maps and the last good files, and checks databases.
#![allow(unsafe_code)]

use std::sync::Arc;

use super::clerk::Clerk;
use super::keeping::Keeper;
use super::requests::Requests;
use super::threads::idle;
use crate::files::server::ServerConfig;
use crate::insight::alert::file_faults::FileFault;
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::map_cache::{MapCacheError, MapCacheUpdate};
use crate::server::backup::last_good;
use crate::serving::plan::input::GitCommit;

/// From this size in octets on, an allocation is a mapping of its own.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const LARGE: libc::c_int = 1 << 20;

/// The files in force, of which a copy is written for a start that finds files with errors.
#[derive(Debug)]
pub(super) struct Served {
    /// steerdns.toml.
    pub(super) server: Arc<ServerConfig>,
    /// The files, as the load saw them.
    pub(super) seen: FileStamps,
    /// The commit of the files.
    pub(super) commit: Option<GitCommit>,
    /// GeoIP files whose last good versions serve.
    pub(super) unusable: Vec<FileFault>,
}

/// Finishes a load that is in force: writes its compiled maps, places and files, frees its memory, and checks that databases which were not
/// read are unchanged, else it reloads.
pub(super) fn keep(
    upkeep: Option<MapCacheUpdate>,
    served: Option<Served>,
    last_good: &Keeper,
    requests: Requests,
    clerk: Arc<Clerk>,
) {
    // A demo keeps neither maps nor state.
    if let Some(Served { server, seen, commit, unusable }) = served.filter(|_| upkeep.is_some()) {
        last_good.keep(last_good::FILE, move || {
            let kept = last_good::keep(&server, &seen, commit.as_ref(), &unusable);
            trim();
            kept
        });
    }
    let body = move || {
        if let Some(upkeep) = upkeep {
            // One at a time, since all write the same files.
            let turns = upkeep.write_lock();
            let _turn = turns.lock();
            run(upkeep, &requests, &clerk);
        }
        trim();
    };
    if let Err(error) = idle("upkeep", body) {
        tracing::warn!("compiled maps are not written: no thread for it: {error}");
    }
}

/// Runs the upkeep of maps. Logs a failed write, and reloads the files if a database has changed unnoticed.
fn run(upkeep: MapCacheUpdate, requests: &Requests, clerk: &Clerk) {
    match upkeep.run() {
        Ok(()) => {}
        Err(MapCacheError::WriteFailed(error)) => {
            tracing::warn!("compiled maps cannot be written, so the next start compiles them again: {error}");
        }
        Err(MapCacheError::DatabaseChanged(path)) => {
            tracing::warn!(
                "`{}` changed, though its size, modification time and end are the same: it is read again",
                path.display()
            );
            let _ = clerk.reload(requests, "files");
        }
    }
}

/// Has large allocations go back to the system as soon as they are freed. By default glibc would keep them after the first load.
pub(super) fn thrift() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: they set two numbers of the allocator, which may be set at any time.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE);
        libc::mallopt(libc::M_TRIM_THRESHOLD, LARGE);
    }
}

/// Gives all free memory back to the system.
pub(super) fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: it has no precondition, and changes nothing that is in use.
    unsafe {
        libc::malloc_trim(0);
    }
}
