//! Tracks which files of the state directory cannot be written.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::file_faults::FileFault;

/// The state files by name. A file that is missing here was never written by this process.
#[derive(Debug, Default)]
pub struct Unwritten(Mutex<BTreeMap<&'static str, Standing>>);

#[derive(Debug, Default)]
struct Standing {
    /// The time of the state that is on the disk.
    written: Option<Instant>,
    /// When writing began to fail, as the time since 1970, and why.
    fault: Option<(Duration, Arc<str>)>,
}

impl Unwritten {
    /// Records that the state as of `taken` is on the disk. `true` if writing had failed before.
    pub fn written(&self, file: &'static str, taken: Instant) -> bool {
        let mut files = lock_ignore_poison(&self.0);
        let standing = files.entry(file).or_default();
        standing.written = Some(taken);
        standing.fault.take().is_some()
    }

    /// Records that a file cannot be written, at `now` since 1970. `true` if it could be before.
    pub fn failed(&self, file: &'static str, what: &str, now: Duration) -> bool {
        let mut files = lock_ignore_poison(&self.0);
        let standing = files.entry(file).or_default();
        let since = standing.fault.as_ref().map(|(since, _)| *since);
        standing.fault = Some((since.unwrap_or(now), what.into()));
        since.is_none()
    }

    /// The files that cannot be written.
    pub fn faults(&self) -> Vec<FileFault> {
        let fault = |(file, standing): (&&str, &Standing)| {
            let (since, what) = standing.fault.clone()?;
            Some(FileFault { file: (*file).into(), since, reason: what })
        };
        lock_ignore_poison(&self.0).iter().filter_map(fault).collect()
    }

    /// Whether a change made `at` this time is missing in a file.
    pub fn lacks(&self, file: &str, at: Instant) -> bool {
        let files = lock_ignore_poison(&self.0);
        let standing = files.get(file).filter(|standing| standing.fault.is_some());
        standing.is_some_and(|standing| standing.written.is_none_or(|written| at > written))
    }
}
