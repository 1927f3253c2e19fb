//! Keeps an index of the history on disk for the dashboard's event list and health timeline.

use std::path::Path;
use std::sync::{Arc, Mutex};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::history::activity::ActivityIndex;
use steerdns_io::admin::error::AdminError;
use steerdns_io::state::{HISTORY_DIR, HistoryTail};

/// How much of the history one request parses. A quiet week is about 3 MiB, and the largest possible history
/// takes four requests.
const MAX_BYTES_PER_REQUEST: u64 = 16 << 20;

/// The index of the history, and how far the history has been read. It stays empty until the dashboard is
/// first viewed. Only the threads that build the dashboard take the lock.
#[derive(Debug, Default)]
pub(super) struct ActivityCache(Mutex<(HistoryTail, Arc<ActivityIndex>)>);

impl ActivityCache {
    /// First adds what the server has written to its history since the previous call. Blocks on the disk.
    pub(super) fn read_index(&self, state_dir: &Path) -> Result<Arc<ActivityIndex>, AdminError> {
        let directory = state_dir.join(HISTORY_DIR);
        let mut state = lock_ignore_poison(&self.0);
        let (tail, index) = &mut *state;
        // `make_mut` copies the index only if another request is still rendering it.
        let is_complete = tail
            .read_new_lines(&directory, MAX_BYTES_PER_REQUEST, |lines| Arc::make_mut(index).add_lines(lines))
            .map_err(|error| {
                AdminError::storage(format!("cannot read `{}`: {error}", directory.display()))
            })?;
        if index.is_behind == is_complete {
            Arc::make_mut(index).is_behind = !is_complete;
        }
        Ok(Arc::clone(index))
    }
}
