//! Shows on a terminal how much of the access logs has been read.

use crate::cli::print_stderr;
use std::io::{self, IsTerminal, Read};
use std::time::{Duration, Instant};

/// Shorter runs show no progress.
const FIRST_UPDATE_DELAY: Duration = Duration::from_secs(1);
const UPDATE_INTERVAL: Duration = Duration::from_millis(250);
/// Moves the cursor to the start of the line, and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";

/// A progress line on standard error, which is erased when this is dropped.
#[derive(Debug)]
pub(super) struct LogProgress {
    /// The size of all logs, unless one is a pipe.
    total_bytes: Option<u64>,
    read_bytes: u64,
    /// `None` if standard error is not a terminal.
    next_update: Option<Instant>,
    is_visible: bool,
}

/// Reads from a log, and adds the bytes to the progress line.
pub(super) struct ProgressReader<'p> {
    pub(super) log: Box<dyn Read>,
    pub(super) progress: &'p mut LogProgress,
}

impl LogProgress {
    pub(super) fn new(total_bytes: Option<u64>) -> LogProgress {
        let next_update = io::stderr().is_terminal().then(|| Instant::now() + FIRST_UPDATE_DELAY);
        LogProgress { total_bytes, read_bytes: 0, next_update, is_visible: false }
    }

    /// Counts `bytes` as read. Returns the new progress line if an update is due at `now`.
    fn advance(&mut self, bytes: usize, now: Instant) -> Option<String> {
        self.read_bytes += bytes as u64;
        if now < self.next_update? {
            return None;
        }
        self.next_update = Some(now + UPDATE_INTERVAL);
        let read_mb = self.read_bytes / 1_000_000;
        // A log can grow while it is being read.
        Some(match self.total_bytes.map(|total| total.max(self.read_bytes).max(1)) {
            Some(total) => {
                let percent = self.read_bytes * 100 / total;
                format!("reading logs: {read_mb} of {} MB ({percent}%)", total / 1_000_000)
            }
            None => format!("reading logs: {read_mb} MB"),
        })
    }
}

impl Drop for LogProgress {
    fn drop(&mut self) {
        if self.is_visible {
            print_stderr(ERASE_LINE);
        }
    }
}

impl Read for ProgressReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.log.read(buffer)?;
        if let Some(line) = self.progress.advance(length, Instant::now()) {
            print_stderr(format_args!("{ERASE_LINE}{line}"));
            self.progress.is_visible = true;
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_rate_limited_and_shown_only_on_a_terminal() {
        let start = Instant::now();
        let due = start + FIRST_UPDATE_DELAY;
        let new = |total_bytes, next_update| LogProgress {
            total_bytes,
            read_bytes: 0,
            next_update,
            is_visible: false,
        };
        let mut progress = new(Some(8_000_000), Some(due));
        assert_eq!(progress.advance(1_000_000, start), None);
        assert_eq!(progress.advance(1_000_000, due).unwrap(), "reading logs: 2 of 8 MB (25%)");
        assert_eq!(progress.advance(7_000_000, due), None);
        assert_eq!(progress.advance(0, due + UPDATE_INTERVAL).unwrap(), "reading logs: 9 of 9 MB (100%)");
        assert_eq!(new(None, Some(due)).advance(3_000_000, due).unwrap(), "reading logs: 3 MB");
        assert_eq!(new(None, None).advance(3_000_000, due), None);
    }
}
