//! Reads the lines that were appended to the history since the previous read.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use super::history::{find_segment_before_gap, format_deletion, list_segments};
use steerdns_core::base::time::duration_to_millis;

/// A reader's position in the history log. The default is the start of the oldest file.
#[derive(Clone, Copy, Debug, Default)]
pub struct HistoryTail {
    segment: u32,
    offset: u64,
}

impl HistoryTail {
    /// Passes the new complete lines to `consume`, one file at a time. Starts no further file after reading
    /// `max_bytes`, and returns whether it reached the end of the log. After an error, the next call
    /// continues after the lines that were consumed.
    pub fn read_new_lines(
        &mut self,
        directory: &Path,
        max_bytes: u64,
        mut consume: impl FnMut(&[u8]),
    ) -> io::Result<bool> {
        let segments = list_segments(directory)?;
        if segments.last().is_some_and(|newest| (newest.number, newest.size) < (self.segment, self.offset)) {
            // The history was deleted, and its numbering has started again.
            *self = HistoryTail::default();
        }
        let mut read_bytes = 0;
        for (index, segment) in segments.iter().enumerate() {
            let offset = if segment.number == self.segment { self.offset } else { 0 };
            if segment.number < self.segment || offset >= segment.size {
                continue;
            }
            if read_bytes >= max_bytes {
                return Ok(false);
            }
            let mut file = match File::open(&segment.path) {
                // The server has deleted the file in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            file.seek(SeekFrom::Start(offset))?;
            let mut bytes = Vec::new();
            read_bytes += file.take(super::MAX_HISTORY_BYTES).read_to_end(&mut bytes)? as u64;

            // The deleted files matter only if this reader has not seen them.
            if let Some(previous) = find_segment_before_gap(&segments, index)
                && previous.number == self.segment
            {
                consume(format_deletion(previous, duration_to_millis(previous.mtime)).as_bytes());
            }

            // An unterminated last line is still being written, or was torn when the server stopped.
            let length = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            consume(&bytes[..length]);
            *self = HistoryTail { segment: segment.number, offset: offset + length as u64 };
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_complete_line_is_read_once_and_a_call_is_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let mut tail = HistoryTail::default();
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
        let mut read = |max_bytes| {
            let mut text = String::new();
            let append = |lines: &[u8]| text.push_str(str::from_utf8(lines).unwrap());
            let is_complete = tail.read_new_lines(directory.path(), max_bytes, append).unwrap();
            (text, is_complete)
        };
        write("00000001.jsonl", "a\ntorn");
        write("00000002.jsonl", "b\nc");
        assert_eq!(read(1), ("a\n".into(), false));
        assert_eq!(read(100), ("b\n".into(), true));
        assert_eq!(read(100), (String::new(), true));
        write("00000002.jsonl", "b\ncd\n");
        assert_eq!(read(100), ("cd\n".into(), true));
        std::fs::remove_file(directory.path().join("00000002.jsonl")).unwrap();
        write("00000001.jsonl", "new\n");
        assert_eq!(read(100), ("new\n".into(), true), "a deleted history is followed from its new start");

        write("00000003.jsonl", "later\n");
        let (text, _) = read(100);
        assert!(text.contains("dropped") && text.ends_with("\nlater\n"), "{text}");
    }
}
