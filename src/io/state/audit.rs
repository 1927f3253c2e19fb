//! Reads and writes the audit log: an append-only file with one JSON line per change, plus one rotated file.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use rustix::io::retry_on_intr;
use serde_json::Value;

use super::read_bytes;
use crate::private_dir;

pub const AUDIT_FILE: &str = "audit.jsonl";
/// The previous audit log file. A full log is renamed to this, replacing the older one.
pub(super) const ROTATED_FILE: &str = "audit.1.jsonl";
/// The size at which the log is rotated: about 15,000 changes.
const MAX_LOG_BYTES: u64 = 4 << 20;
/// How often the log is opened again because another process has just rotated it.
const MAX_LOCK_ATTEMPTS: usize = 10;

/// Appends an entry to the audit log and syncs it to disk.
pub fn append_audit_entry(directory: &Path, entry: &Value) -> io::Result<()> {
    append_audit_entries(directory, std::slice::from_ref(entry))
}

/// Appends all entries or none.
pub fn append_audit_entries(directory: &Path, entries: &[Value]) -> io::Result<()> {
    let path = directory.join(AUDIT_FILE);
    let mut lines: String = entries.iter().map(|entry| entry.to_string() + "\n").collect();

    private_dir::create_private_dir(directory)?;
    let mut file = open_and_lock(&path)?;
    let mut size = file.metadata()?.len();
    if size > 0 && size + lines.len() as u64 > MAX_LOG_BYTES {
        fs::rename(&path, directory.join(ROTATED_FILE))?;
        file = open_and_lock(&path)?;
        size = file.metadata()?.len();
    }
    if size > 0 && read_last_byte(&mut file)? != b'\n' {
        // A power failure left an incomplete line.
        lines.insert(0, '\n');
    }

    let result = file.write_all(lines.as_bytes()).and_then(|()| file.sync_data());
    // On failure, remove what was written, because the caller writes the entries again.
    result.inspect_err(|_| _ = file.set_len(size))
}

/// Reads the `count` most recent audit log entries, oldest first.
pub fn read_audit_entries(directory: &Path, count: usize) -> io::Result<Vec<Value>> {
    let mut entries = Vec::new();
    for name in [AUDIT_FILE, ROTATED_FILE] {
        let Some(bytes) = read_bytes(&directory.join(name)).map_err(io::Error::other)? else { continue };
        let lines = bytes.rsplit(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        entries.extend(lines.take(count - entries.len()));
    }
    entries.reverse();
    Ok(entries)
}

/// Opens the audit log at `path` for appending, and locks it until the file is closed. Commands such as
/// `steerdns key roll` append to the log while the server is running.
fn open_and_lock(path: &Path) -> io::Result<File> {
    for _ in 0..MAX_LOCK_ATTEMPTS {
        let file = open_for_append(path)?;
        // If the file system has no locks, an unlocked write is better than a lost entry.
        let _ = retry_on_intr(|| flock(&file, FlockOperation::LockExclusive));
        // The previous holder of the lock may have rotated the file.
        let inode = file.metadata()?.ino();
        if fs::metadata(path).is_ok_and(|current| current.ino() == inode) {
            return Ok(file);
        }
    }
    Err(io::Error::other("the file was replaced repeatedly while it was being opened"))
}

/// Opens or creates a log file for appending. A new file is readable only by the server's user.
pub(super) fn open_for_append(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).append(true).create(true);
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Reads the last byte of a non-empty file.
pub(super) fn read_last_byte(file: &mut File) -> io::Result<u8> {
    let mut byte = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut byte)?;
    Ok(byte[0])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn entries_are_read_in_order_despite_a_torn_line() {
        let directory = tempfile::tempdir().unwrap();
        let state_dir = directory.path().join("state");
        assert_eq!(read_audit_entries(&state_dir, 10).unwrap(), [] as [Value; 0]);
        for number in 0..3 {
            append_audit_entry(&state_dir, &json!({ "number": number })).unwrap();
        }
        let path = state_dir.join(AUDIT_FILE);
        let contents = fs::read(&path).unwrap();
        fs::write(&path, &contents[..contents.len() - 3]).unwrap();
        append_audit_entry(&state_dir, &json!({ "number": 3 })).unwrap();
        let numbers = |count| -> Vec<u64> {
            read_audit_entries(&state_dir, count)
                .unwrap()
                .iter()
                .map(|entry| entry["number"].as_u64().unwrap())
                .collect()
        };
        assert_eq!(numbers(10), [0, 1, 3]);
        assert_eq!(numbers(1), [3]);
        assert!(numbers(0).is_empty());
    }

    #[test]
    fn concurrent_writers_lose_no_entry_across_a_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let entry = json!({ "outcome": "x".repeat(MAX_LOG_BYTES as usize / 10) });
        std::thread::scope(|scope| {
            for _ in 0..16 {
                scope.spawn(|| append_audit_entry(directory.path(), &entry).unwrap());
            }
        });
        assert_eq!(read_audit_entries(directory.path(), 100).unwrap().len(), 16);
    }

    #[test]
    fn rotation_retains_at_most_two_full_files() {
        let directory = tempfile::tempdir().unwrap();
        let outcome = "x".repeat(MAX_LOG_BYTES as usize / 4);
        for number in 0..20 {
            append_audit_entry(directory.path(), &json!({ "number": number, "outcome": outcome })).unwrap();
        }
        let sizes =
            fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
        assert!(sizes.sum::<u64>() <= 2 * MAX_LOG_BYTES);
        let entries = read_audit_entries(directory.path(), 100).unwrap();
        assert!(entries.len() >= 4 && entries.last().unwrap()["number"] == 19, "{}", entries.len());
    }
}
