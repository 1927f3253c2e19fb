//! Maintains the modification times of state files. The newest one gives the next run a lower bound for the
//! current time.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use super::KEYS_DIR;

/// An empty file whose modification time records when the server last ran, because it may write nothing else
/// for weeks.
const CLOCK_FILE: &str = "clock";
/// How far the modification time of [`CLOCK_FILE`] may lag behind the wall clock, and how far that of any
/// file may be ahead of it.
const MTIME_TOLERANCE: Duration = Duration::from_mins(10);

/// Returns the regular files in the state directory and its key directory, each with its modification time as
/// Unix time.
fn list_mtimes(directory: &Path) -> impl Iterator<Item = (PathBuf, Duration)> {
    let directories = [directory.to_owned(), directory.join(KEYS_DIR)];
    let entries = directories.into_iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten();
    entries.filter_map(|entry| {
        let (metadata, path) = entry.and_then(|entry| Ok((entry.metadata()?, entry.path()))).ok()?;
        let mtime = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?;
        metadata.is_file().then_some((path, mtime))
    })
}

/// Returns the latest modification time in the state directory as Unix time, or `None` if there are no files.
pub fn latest_mtime(directory: &Path) -> Option<Duration> {
    list_mtimes(directory).map(|(_, mtime)| mtime).max()
}

/// Sets the modification time of [`CLOCK_FILE`] to Unix time `now`. Files dated in the future, left by a
/// clock that was ahead, are reset to `now`.
pub fn record_current_time(directory: &Path, now: Duration) -> io::Result<()> {
    let set_mtime = |file: File| file.set_modified(UNIX_EPOCH + now);
    for (path, _) in list_mtimes(directory).filter(|(_, mtime)| *mtime > now + MTIME_TOLERANCE) {
        set_mtime(File::options().write(true).open(path)?)?;
    }
    let clock = directory.join(CLOCK_FILE);
    let mtime = fs::metadata(&clock).and_then(|metadata| metadata.modified());
    if mtime.is_ok_and(|mtime| mtime + MTIME_TOLERANCE > UNIX_EPOCH + now) {
        return Ok(());
    }
    set_mtime(super::create_private_file(&clock)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_mtime_tracks_the_clock_and_future_mtimes_are_reset() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path();
        let day = Duration::from_secs(86_400);
        assert_eq!(latest_mtime(state_dir), None);
        record_current_time(state_dir, day * 20_000).unwrap();
        assert_eq!(latest_mtime(state_dir), Some(day * 20_000));
        record_current_time(state_dir, day * 20_000 + MTIME_TOLERANCE).unwrap();
        assert_eq!(latest_mtime(state_dir), Some(day * 20_000 + MTIME_TOLERANCE));
        fs::create_dir(state_dir.join(KEYS_DIR)).unwrap();
        let key = File::create(state_dir.join(KEYS_DIR).join("K1")).unwrap();
        key.set_modified(UNIX_EPOCH + day * 30_000).unwrap();
        assert_eq!(latest_mtime(state_dir), Some(day * 30_000));
        record_current_time(state_dir, day * 20_001).unwrap();
        assert_eq!(latest_mtime(state_dir), Some(day * 20_001));
    }
}
