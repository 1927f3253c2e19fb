//! The audit log: an append-only file with a line of JSON for each change, and its predecessor.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use serde_json::Value;

use super::octets;
use crate::base::private_dir;

/// The file of the audit log.
pub const FILE: &str = "audit.jsonl";
/// The file of the previous log. A full log is renamed to it, and replaces the one before.
pub(super) const EARLIER: &str = "audit.1.jsonl";
/// The size of a full log, in octets: some 15,000 changes.
const SIZE_MAX: u64 = 4 << 20;

/// Appends a change. When this returns, it is on the disk.
pub fn add_audit(directory: &Path, change: &Value) -> io::Result<()> {
    let path = directory.join(FILE);
    let mut line = change.to_string();
    line.push('\n');
    private_dir::create_private_dir(directory)?;
    let mut file = open(&path)?;
    let mut size = file.metadata()?.len();
    if size > 0 && size + line.len() as u64 > SIZE_MAX {
        fs::rename(&path, directory.join(EARLIER))?;
        file = open(&path)?;
        size = 0;
    }
    if size > 0 && last(&mut file)? != b'\n' {
        // A power failure has left an incomplete line.
        line.insert(0, '\n');
    }
    let written = file.write_all(line.as_bytes()).and_then(|()| file.sync_data());
    // Removes what was written of the line, since the caller writes the change again.
    written.inspect_err(|_| _ = file.set_len(size))
}

/// The latest `count` changes, oldest first.
pub fn read_audit(directory: &Path, count: usize) -> io::Result<Vec<Value>> {
    let mut newest = Vec::new();
    for name in [FILE, EARLIER] {
        let Some(octets) = octets(&directory.join(name)).map_err(io::Error::other)? else { continue };
        let lines =
            octets.rsplit(|octet| *octet == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        newest.extend(lines.take(count - newest.len()));
    }
    newest.reverse();
    Ok(newest)
}

/// Opens a log for appending. Only the server's user can read it.
pub(super) fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// The last octet of a file that is not empty.
pub(super) fn last(file: &mut File) -> io::Result<u8> {
    let mut octet = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut octet)?;
    Ok(octet[0])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changes_are_read_as_they_came_though_a_line_was_torn() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path().join("state");
        assert_eq!(read_audit(&state, 10).unwrap(), [] as [Value; 0]);
        for number in 0..3 {
            add_audit(&state, &json!({ "number": number })).unwrap();
        }
        let path = state.join(FILE);
        let whole = fs::read(&path).unwrap();
        fs::write(&path, &whole[..whole.len() - 3]).unwrap();
        add_audit(&state, &json!({ "number": 3 })).unwrap();
        let numbers = |count| -> Vec<u64> {
            read_audit(&state, count)
                .unwrap()
                .iter()
                .map(|change| change["number"].as_u64().unwrap())
                .collect()
        };
        assert_eq!(numbers(10), [0, 1, 3]);
        assert_eq!(numbers(1), [3]);
        assert!(numbers(0).is_empty());
    }

    #[test]
    fn the_disk_holds_two_full_files_at_most() {
        let directory = tempfile::tempdir().unwrap();
        let outcome = "x".repeat(SIZE_MAX as usize / 4);
        for number in 0..20 {
            add_audit(directory.path(), &json!({ "number": number, "outcome": outcome })).unwrap();
        }
        let sizes =
            fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len());
        assert!(sizes.sum::<u64>() <= 2 * SIZE_MAX);
        let kept = read_audit(directory.path(), 100).unwrap();
        assert!(kept.len() >= 4 && kept.last().unwrap()["number"] == 19, "{}", kept.len());
    }
}
