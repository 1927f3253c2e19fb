//! Tracks which files in the state directory cannot be written.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::condition::file_faults::FileFault;

/// The write status of each state file, by name. A file that is not listed has never been written by this
/// process.
#[derive(Debug, Default)]
pub(crate) struct WriteErrorTracker(Mutex<BTreeMap<&'static str, FileWriteStatus>>);

#[derive(Debug, Default)]
struct FileWriteStatus {
    /// The time of the state that is on disk.
    persisted_as_of: Option<Instant>,
    /// The Unix time at which writes started failing, and the error.
    fault: Option<(Duration, Arc<str>)>,
}

impl WriteErrorTracker {
    /// The content as of `as_of` is on disk. Returns `true` if writes of `file` were failing until now.
    pub(crate) fn record_success(&self, file: &'static str, as_of: Instant) -> bool {
        let mut files = lock_ignore_poison(&self.0);
        let status = files.entry(file).or_default();
        status.persisted_as_of = Some(as_of);
        status.fault.take().is_some()
    }

    /// `now` is Unix time. Returns `true` if writes of `file` were not already failing.
    pub(crate) fn record_failure(&self, file: &'static str, message: &str, now: Duration) -> bool {
        let mut files = lock_ignore_poison(&self.0);
        let status = files.entry(file).or_default();
        let since = status.fault.as_ref().map(|(since, _)| *since);
        status.fault = Some((since.unwrap_or(now), message.into()));
        since.is_none()
    }

    pub(crate) fn faults(&self) -> Vec<FileFault> {
        let fault = |(file, status): (&&str, &FileWriteStatus)| {
            let (since, message) = status.fault.clone()?;
            Some(FileFault { file: (*file).into(), since, reason: message })
        };
        lock_ignore_poison(&self.0).iter().filter_map(fault).collect()
    }

    /// Returns whether a change made at `changed_at` is missing from a file, because its write is pending or has failed.
    pub(crate) fn is_change_unsaved(&self, file: &str, changed_at: Instant) -> bool {
        let files = lock_ignore_poison(&self.0);
        let status = files.get(file);
        status.is_some_and(|status| status.persisted_as_of.is_none_or(|persisted| changed_at > persisted))
    }
}
