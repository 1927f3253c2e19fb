//! The mark at the start of the journal file, which tells lost changes from an interrupted append.
//!
//! The mark has a fixed width, and is overwritten in place after each append is on disk. So it may lag behind
//! the file but never runs ahead, and needs no sync of its own. It consists of fields of the header line,
//! which earlier releases ignore.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use serde::Deserialize;

use steerdns_core::dns::wire::digest::stable_digest;

/// Describes the part of the journal file that was completely written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct JournalMark {
    /// The size in bytes, including the header.
    pub(super) length: u64,
    /// The chained hash of the lines after the header.
    pub(super) checksum: u64,
    /// The journal's head while the file could not take the peers' changes, or else 0.
    pub(super) unsaved_head: u64,
}

impl JournalMark {
    /// Returns the mark of a file that has only a header of `length` bytes.
    pub(super) fn after_header(length: usize) -> JournalMark {
        JournalMark { length: length as u64, ..JournalMark::default() }
    }

    /// Extends the mark over the next line, which includes its newline.
    pub(super) fn add_line(&mut self, line: &[u8]) {
        self.length += line.len() as u64;
        self.checksum = stable_digest([&self.checksum.to_be_bytes()[..], line]);
    }

    /// Returns the start of the header line: a JSON object without its closing brace.
    pub(super) fn encode(self) -> String {
        let JournalMark { length, checksum, unsaved_head } = self;
        format!(r#"{{"length":{length:20},"checksum":{checksum:20},"unsaved_head":{unsaved_head:20}"#)
    }

    /// Reads the mark from the start of a journal file. Returns `None` if there is none.
    pub(super) fn read(mut start: impl Read) -> Option<JournalMark> {
        let mut bytes = JournalMark::default().encode().into_bytes();
        start.read_exact(&mut bytes).ok()?;
        bytes.push(b'}');
        serde_json::from_slice(&bytes).ok()
    }

    /// Overwrites the mark of `file`, which must have one. On most file systems, this needs no free space.
    pub(super) fn write(self, file: &mut File) -> io::Result<()> {
        file.rewind()?;
        file.write_all(self.encode().as_bytes())
    }
}
