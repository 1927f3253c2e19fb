//! Stores the history in segments named `history/NUMBER.jsonl`. A new segment starts each day or when the
//! last one is full. Only the newest one grows.
//!
//! Lines are appended without `fsync`, which could delay writes that an operator's command is waiting for.
//! They survive any termination of the process, but a power failure loses the last few seconds.
//!
//! A day without incidents adds about 0.4 MB, and an outage of 10,000 targets about 5 MB.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;

use super::audit::{open_for_append, read_last_byte};
use super::read_bytes;
use crate::private_dir;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::observability::history::entry::HistoryPage;
use steerdns_core::observability::history::entry::{HistoryEntry, HistoryEvent};
use steerdns_core::observability::history::period::ReportPeriod;

/// The history directory within the state directory. Backups exclude it, because earlier releases would
/// reject them otherwise.
pub const HISTORY_DIR: &str = "history";
/// A segment is deleted this long after its last entry.
const RETENTION: Duration = Duration::from_secs(7 * SECS_PER_DAY);
/// The maximum total size of all segments. Beyond it, some are deleted regardless of their age.
pub const MAX_HISTORY_BYTES: u64 = 64 << 20;
/// This much of the oldest history is deleted only by age, so that hours of flapping do not erase the week before.
const PROTECTED_BYTES: u64 = MAX_HISTORY_BYTES / 4;
/// The size of a full segment, which is also how much history is deleted at a time.
const MAX_SEGMENT_BYTES: u64 = 2 << 20;
const SECS_PER_DAY: u64 = 86_400;

/// One file of the history.
pub(super) struct HistorySegment {
    pub(super) number: u32,
    pub(super) path: PathBuf,
    pub(super) size: u64,
    /// The file's modification time, as Unix time.
    pub(super) mtime: Duration,
}

/// Oldest first.
pub(super) fn list_segments(directory: &Path) -> io::Result<Vec<HistorySegment>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let segments = entries.filter_map(|entry| {
        let entry = entry.ok()?;
        let number = entry.file_name().to_str()?.strip_suffix(".jsonl")?.parse().ok()?;
        let metadata = entry.metadata().ok().filter(fs::Metadata::is_file)?;
        let mtime = metadata.modified().ok()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        Some(HistorySegment { number, path: entry.path(), size: metadata.len(), mtime })
    });
    let mut segments: Vec<HistorySegment> = segments.collect();
    segments.sort_by_key(|segment| segment.number);
    Ok(segments)
}

/// Appends complete lines, and drains from `lines` what has been written. Each segment starts with `header`.
/// `now` is Unix time.
pub fn append_history(directory: &Path, header: &[u8], lines: &mut Vec<u8>, now: Duration) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    while !lines.is_empty() {
        let mut segments = list_segments(directory)?;
        let next = segments.last().map_or(1, |newest| newest.number.saturating_add(1));
        let is_today =
            |segment: &HistorySegment| segment.mtime.as_secs() / SECS_PER_DAY == now.as_secs() / SECS_PER_DAY;
        let (path, size) = match segments.pop_if(|newest| newest.size < MAX_SEGMENT_BYTES && is_today(newest))
        {
            Some(newest) => (newest.path, newest.size),
            None => (directory.join(format!("{next:08}.jsonl")), 0),
        };
        let capacity = usize::try_from(MAX_SEGMENT_BYTES - size).unwrap_or(usize::MAX).min(lines.len());
        let count = lines[capacity - 1..]
            .iter()
            .position(|byte| *byte == b'\n')
            .map_or(lines.len(), |extra| capacity + extra);
        prune_segments(&segments, size + (header.len() + count) as u64, now)?;
        let mut file = open_for_append(&path)?;
        let prefix = match size {
            0 => header,
            // The previous run stopped in the middle of a line.
            _ if read_last_byte(&mut file)? != b'\n' => b"\n",
            _ => b"",
        };
        // On failure, remove the partial write, because the caller writes the lines again.
        file.write_all(&[prefix, &lines[..count]].concat()).inspect_err(|_| _ = file.set_len(size))?;
        lines.drain(..count);
    }
    Ok(())
}

/// Deletes the `earlier` segments that have expired at Unix time `now`. To make space for a newest one of `size`
/// bytes, also deletes the oldest after the first [`PROTECTED_BYTES`].
fn prune_segments(earlier: &[HistorySegment], size: u64, now: Duration) -> io::Result<()> {
    let mut total = earlier.iter().map(|segment| segment.size).sum::<u64>() + size;
    let mut kept = 0;
    for segment in earlier {
        let is_protected = kept + segment.size <= PROTECTED_BYTES;
        if (total > MAX_HISTORY_BYTES && !is_protected) || now.saturating_sub(segment.mtime) > RETENTION {
            fs::remove_file(&segment.path)?;
            total -= segment.size;
        } else {
            kept += segment.size;
        }
    }
    Ok(())
}

/// Returns the segment that precedes the one at `index`, if others between them were deleted.
pub(super) fn find_segment_before_gap(segments: &[HistorySegment], index: usize) -> Option<&HistorySegment> {
    segments[..index].last().filter(|previous| segments[index].number - previous.number > 1)
}

/// Returns a line that stands for the deleted segments between `previous` and Unix time `ms`.
pub(super) fn format_deletion(previous: &HistorySegment, ms: u64) -> String {
    let since_ms = duration_to_millis(previous.mtime).min(ms);
    let entry = HistoryEntry { ms, event: HistoryEvent::Dropped { since_ms, count: 0 } };
    String::from_utf8_lossy(&entry.to_json_line()).into_owned()
}

/// The fields of an entry that decide whether it is selected.
#[derive(Deserialize)]
struct HistoryEntryHeader<'l> {
    ms: u64,
    kind: &'l str,
}

/// Reads the lines that a report on `period` needs. `cursor` is 0 or the [`next`](HistoryPage::next) of the
/// previous page. The page ends before the line that would make it exceed `max_bytes`.
pub fn read_history_page(
    directory: &Path,
    period: ReportPeriod,
    cursor: u64,
    max_bytes: usize,
) -> Result<HistoryPage, String> {
    let read_error =
        |path: &Path, reason: &dyn std::fmt::Display| format!("cannot read `{}`: {reason}", path.display());
    let segments = list_segments(directory).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            read_error(directory, &"permission denied; use sudo or run as the server's user")
        }
        _ => read_error(directory, &error),
    })?;

    let mut page = HistoryPage::default();
    let mut ms = 0;
    for (index, HistorySegment { number, path, .. }) in segments.iter().enumerate() {
        if u64::from(*number) < cursor >> 32 {
            continue;
        }
        let before_gap = find_segment_before_gap(&segments, index);

        // The server may have deleted the file in the meantime.
        let Some(bytes) = read_bytes(path).map_err(|reason| read_error(path, &reason))? else { continue };
        let mut offset = if u64::from(*number) == cursor >> 32 { cursor as u32 as usize } else { 0 };
        let lines = bytes.get(offset..).unwrap_or_default().split_inclusive(|byte| *byte == b'\n');
        // An unterminated last line is still being written, or was torn when the server stopped.
        for line in lines.filter(|line| line.ends_with(b"\n")) {
            let text = std::str::from_utf8(line).ok().filter(|text| text.len() <= max_bytes);
            let header = text.and_then(|text| serde_json::from_str::<HistoryEntryHeader<'_>>(text).ok());
            ms = header.as_ref().map_or(ms, |header| header.ms);
            if period.needs_entry(header.as_ref().map_or("damaged", |header| header.kind), ms) {
                let damaged_entry = || {
                    String::from_utf8_lossy(&HistoryEntry { ms, event: HistoryEvent::Damaged }.to_json_line())
                        .into_owned()
                };
                let mut text = text.filter(|_| header.is_some()).map_or_else(damaged_entry, str::to_owned);
                if offset == 0
                    && let Some(previous) = before_gap
                {
                    text += &format_deletion(previous, ms);
                }
                if page.lines.len() + text.len() > max_bytes {
                    return Ok(HistoryPage { next: Some(u64::from(*number) << 32 | offset as u64), ..page });
                }
                page.lines += &text;
            }
            offset += line.len();
        }
    }
    Ok(page)
}
