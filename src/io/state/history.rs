//! The files of the history: `history/NUMBER.jsonl`, a new one each day or once the last one is full. Only the newest one grows.
//!
//! Lines are appended without `fsync`, which could delay the files that an operator's command waits for. They survive the end of the
//! process, however it comes; a power failure takes those of the last seconds.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::audit::{last, open};
use super::octets;
use crate::base::private_dir;
use crate::insight::history::entry::{HistoryEntry, HistoryEvent};
use crate::insight::history::period::ReportPeriod;

/// The directory of the history, within the state directory. Backups leave it out: earlier releases would refuse them.
pub const HISTORY: &str = "history";
/// A file is deleted this long after its last entry.
const KEPT: Duration = Duration::from_secs(7 * DAY_S);
/// The most octets of all files. Beyond that the oldest ones are deleted, however young they are.
pub const HISTORY_MAX: u64 = 64 << 20;
/// The size of a full file, in octets: as much of the history is deleted at a time.
const FILE_MAX: u64 = 2 << 20;
const DAY_S: u64 = 86_400;

/// A file of the history.
struct Segment {
    number: u32,
    path: PathBuf,
    size: u64,
    /// When the file was last written, since 1970.
    written: Duration,
}

/// The files of a history, the oldest first.
fn segments(directory: &Path) -> io::Result<Vec<Segment>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let all = entries.filter_map(|entry| {
        let entry = entry.ok()?;
        let number = entry.file_name().to_str()?.strip_suffix(".jsonl")?.parse().ok()?;
        let about = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        let written = about.modified().ok()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        Some(Segment { number, path: entry.path(), size: about.len(), written })
    });
    let mut all: Vec<Segment> = all.collect();
    all.sort_by_key(|segment| segment.number);
    Ok(all)
}

/// Appends whole lines to the history in `directory`, and removes from `lines` those that are written. `header` begins each new file;
/// `now` is the time since 1970.
pub fn add_history(directory: &Path, header: &[u8], lines: &mut Vec<u8>, now: Duration) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    while !lines.is_empty() {
        let mut all = segments(directory)?;
        let next = all.last().map_or(1, |newest| newest.number.saturating_add(1));
        let is_today = |segment: &Segment| segment.written.as_secs() / DAY_S == now.as_secs() / DAY_S;
        let (path, size) = match all.pop_if(|newest| newest.size < FILE_MAX && is_today(newest)) {
            Some(newest) => (newest.path, newest.size),
            None => (directory.join(format!("{next:08}.jsonl")), 0),
        };
        let room = usize::try_from(FILE_MAX - size).unwrap_or(usize::MAX).min(lines.len());
        let count = lines[room - 1..]
            .iter()
            .position(|octet| *octet == b'\n')
            .map_or(lines.len(), |more| room + more);
        prune(&all, size + (header.len() + count) as u64, now)?;
        let mut file = open(&path)?;
        let before = match size {
            0 => header,
            // The last life ended in the middle of a line.
            _ if last(&mut file)? != b'\n' => b"\n",
            _ => b"",
        };
        // Removes what was written of the lines, since the caller writes them again.
        file.write_all(&[before, &lines[..count]].concat()).inspect_err(|_| _ = file.set_len(size))?;
        lines.drain(..count);
    }
    Ok(())
}

/// Deletes those of the earlier files that are too old, or leave no room for a newest one of `size` octets.
fn prune(earlier: &[Segment], size: u64, now: Duration) -> io::Result<()> {
    let mut total = earlier.iter().map(|segment| segment.size).sum::<u64>() + size;
    for segment in earlier {
        if total > HISTORY_MAX || now.saturating_sub(segment.written) > KEPT {
            fs::remove_file(&segment.path)?;
            total -= segment.size;
        }
    }
    Ok(())
}

/// A part of the lines that a report needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// Whole lines.
    pub lines: String,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<u64>,
}

/// What selects an entry.
#[derive(Deserialize)]
struct Head<'l> {
    ms: u64,
    kind: &'l str,
}

/// Reads the lines that a report of a period needs from the history in `directory`, beginning at `from`: 0, or the
/// [`next`](HistoryPage::next) of a page. The page ends before the line that would make it longer than `most` octets.
///
/// # Errors
/// A sentence.
pub fn read_history(
    directory: &Path,
    period: ReportPeriod,
    from: u64,
    most: usize,
) -> Result<HistoryPage, String> {
    let unread =
        |path: &Path, why: &dyn std::fmt::Display| format!("`{}` cannot be read: {why}", path.display());
    let all = segments(directory).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            unread(directory, &"use sudo, or be the user that the server runs as")
        }
        _ => unread(directory, &error),
    })?;
    let (mut page, mut ms) = (HistoryPage::default(), 0);
    for Segment { number, path, .. } in all.iter().filter(|segment| u64::from(segment.number) >= from >> 32) {
        // The server may have deleted the file meanwhile.
        let Some(octets) = octets(path).map_err(|why| unread(path, &why))? else { continue };
        let mut at = if u64::from(*number) == from >> 32 { from as u32 as usize } else { 0 };
        let lines = octets.get(at..).unwrap_or_default().split_inclusive(|octet| *octet == b'\n');
        // A last line without its end is being written, or was torn when the server ended.
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            let text = std::str::from_utf8(line).ok().filter(|text| text.len() <= most);
            let head = text.and_then(|text| serde_json::from_str::<Head<'_>>(text).ok());
            ms = head.as_ref().map_or(ms, |head| head.ms);
            if period.needs_entry(head.as_ref().map_or("damaged", |head| head.kind), ms) {
                let damaged = || {
                    String::from_utf8_lossy(&HistoryEntry { ms, what: HistoryEvent::Damaged }.to_json_line())
                        .into_owned()
                };
                let text = text.filter(|_| head.is_some()).map_or_else(damaged, str::to_owned);
                if page.lines.len() + text.len() > most {
                    return Ok(HistoryPage { next: Some(u64::from(*number) << 32 | at as u64), ..page });
                }
                page.lines += &text;
            }
            at += line.len();
        }
    }
    Ok(page)
}
