//! Persists the journal of dynamic records: an append-only file of deltas as JSON lines, compacted once most
//! of it is obsolete.
//!
//! A change costs one append. A backup may copy the file at any time, because an incomplete last delta was
//! never acknowledged. A [`JournalMark`] reveals the loss of changes that were.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use super::journal_mark::JournalMark;
use super::{MAX_FILE_BYTES, create_private_file, read_json, replace_file, write_json};
use crate::private_dir;
use steerdns_core::dns::dynamic::delta::JournalDelta;
use steerdns_core::dns::dynamic::dots::EncodedDot;
use steerdns_core::dns::dynamic::draft::JournalDraft;
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::dynamic::journal_entry::{DeltaDecoder, encode_delta, encode_snapshot, parse_legacy};
use steerdns_core::dns::dynamic::replica::DotIssuer;
use steerdns_core::dns::dynamic::rrset_write::{RrsetKey, RrsetWrite};

pub const JOURNAL_FILE: &str = "records.jsonl";
/// The file that stores an upper bound for the journal's head. Its presence shows that a journal existed. It
/// is excluded from backups.
const HEAD_LIMIT_FILE: &str = "records-serial.json";
/// The version of the journal format.
const JOURNAL_VERSION: u32 = 2;
/// The version of the legacy format, which stores whole RRsets and is migrated.
const LEGACY_VERSION: u32 = 1;
/// A copy of the legacy journal from before its migration.
const LEGACY_BACKUP_FILE: &str = "records.jsonl.before-upgrade";

/// The first line of the journal file, after the fields of its [`JournalMark`].
#[derive(Serialize, Deserialize)]
struct JournalHeader {
    version: u32,
    /// In the legacy format, the number of writes that precede those in the file.
    #[serde(default, skip_serializing)]
    before: u64,
    /// The fleet name of the server that created the file.
    #[serde(default)]
    server: String,
    /// The [`file_identity`] of the file when it was created.
    #[serde(default)]
    file: String,
}

/// A line that gives the replica identity under which this server made the following changes.
#[derive(Serialize, Deserialize)]
struct ReplicaLine {
    replica: EncodedDot,
}

/// The contents and condition of the journal file.
#[derive(Debug, Default)]
pub struct StoredJournal {
    /// The result of replaying all valid lines.
    pub journal: RecordJournal,
    pub exists: bool,
    /// The number of entries and deletions in the file, including obsolete ones.
    pub entry_count: usize,
    /// A message that describes the corruption, if there is any.
    pub corruption: Option<String>,
    /// Whether nothing may be appended, because the last delta is incomplete or the mark is missing or outdated.
    pub needs_rewrite: bool,
    /// Whether the file has the legacy format.
    pub is_legacy: bool,
    /// The fleet name of the server that created the file, or `None` if the file is a copy, for example from
    /// a restore.
    pub creator: Option<String>,
    /// The replica identity under which the last local change was made.
    pub replica: Option<DotIssuer>,
}

/// Replays all valid lines. The journal is empty if the file does not exist.
pub fn read_journal(directory: &Path) -> StoredJournal {
    let path = directory.join(JOURNAL_FILE);
    let mut stored = StoredJournal::default();
    if let Err(reason) = replay_file(&path, &mut stored) {
        stored.corruption = Some(format!("error reading {}: {reason}", path.display()));
    }
    stored
}

/// Corrupt lines are skipped, and are reported in the error after all valid lines have been applied.
fn replay_file(path: &Path, stored: &mut StoredJournal) -> Result<(), String> {
    let metadata = match fs::metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        metadata => metadata.map_err(|error| error.to_string())?,
    };
    stored.exists = true;
    // Opening a pipe would block until it has a writer.
    if !metadata.is_file() {
        return Err("not a regular file".into());
    }

    let mut file = BufReader::new(File::open(path).map_err(|error| error.to_string())?);
    let mut line = Vec::new();
    let mut corrupt_lines = Vec::new();
    let mut replay = JournalReplay::default();
    // `actual` describes the lines so far, and `at_mark` those up to the length in `mark`.
    let mut mark = None;
    let mut actual = JournalMark::default();
    let mut at_mark = JournalMark::default();
    let mut outcome = Ok(());

    for line_number in 1.. {
        line.clear();
        if let Err(error) = (&mut file).take(MAX_FILE_BYTES as u64).read_until(b'\n', &mut line) {
            outcome = Err(error.to_string());
            break;
        }
        if line.is_empty() {
            // The header is written when the file is created, so an empty file is corrupt.
            if line_number == 1 {
                corrupt_lines.push(line_number);
            }
            break;
        }

        if line_number == 1 {
            mark = JournalMark::read(&line[..]);
            actual = JournalMark::after_header(line.len());
        } else {
            actual.add_line(&line);
        }
        if mark.is_some_and(|mark: JournalMark| actual.length <= mark.length) {
            at_mark = actual;
        }
        if let Some(header) =
            (line_number == 1).then(|| serde_json::from_slice::<JournalHeader>(&line).ok()).flatten()
        {
            if ![LEGACY_VERSION, JOURNAL_VERSION].contains(&header.version) {
                return Err(format!(
                    "unsupported journal format version {} (expected {JOURNAL_VERSION})",
                    header.version
                ));
            }
            replay.version = Some(header.version);
            replay.legacy_head = header.before;
            stored.is_legacy = header.version == LEGACY_VERSION;
            stored.creator = (header.file == file_identity(&metadata)).then_some(header.server);
            continue;
        }

        let is_interrupted_append =
            line.last() != Some(&b'\n') && line_number > 1 && line.len() < MAX_FILE_BYTES;
        if !replay.apply_line(&line, stored) && !is_interrupted_append || line_number == 1 {
            corrupt_lines.push(line_number);
        }
    }

    replay.finish(stored, &corrupt_lines);
    stored.needs_rewrite = mark != Some(actual);
    stored.journal.raise_head(mark.unwrap_or_default().unsaved_head);

    match corrupt_lines[..] {
        [] => outcome.and(match mark {
            Some(JournalMark { length, .. }) if actual.length < length => {
                Err(format!("the file was truncated from {length} to {} bytes", actual.length))
            }
            Some(mark) if (mark.length, mark.checksum) != (at_mark.length, at_mark.checksum) => {
                Err("the file does not match its checksum".into())
            }
            _ => Ok(()),
        }),
        [only] => Err(format!("line {only} is corrupt")),
        [first, ..] => Err(format!("{} lines are corrupt, starting at line {first}", corrupt_lines.len())),
    }
}

/// Rebuilds a journal from the lines of its file.
#[derive(Default)]
struct JournalReplay {
    /// `None` if the header is corrupt, in which case lines of both formats are accepted.
    version: Option<u32>,
    decoder: DeltaDecoder,
    replica: Option<EncodedDot>,
    /// The last legacy write of each subject, with its position. A write was appended only if it won, so the
    /// later line wins regardless of its timestamp.
    legacy_writes: HashMap<RrsetKey, (u64, RrsetWrite)>,
    legacy_head: u64,
}

impl JournalReplay {
    /// Returns whether the line is valid.
    fn apply_line(&mut self, line: &[u8], stored: &mut StoredJournal) -> bool {
        if self.version != Some(LEGACY_VERSION) {
            if let Ok(delta) = self.decoder.decode_line(line) {
                if let Some(delta) = delta {
                    stored.entry_count += delta.storage_weight();
                    stored.journal.apply(&delta);
                }
                return true;
            }
            if let Ok(ReplicaLine { replica }) = serde_json::from_slice(line) {
                self.replica = Some(replica);
                return true;
            }
        }
        let Some(writes) = parse_legacy(line).filter(|_| self.version != Some(JOURNAL_VERSION)) else {
            return false;
        };
        for write in writes {
            self.legacy_head = self.legacy_head.saturating_add(1);
            self.legacy_writes.insert(write.key.clone(), (self.legacy_head, write));
        }
        true
    }

    /// Imports legacy changes, and restores the replica identity. A partly written last delta is discarded,
    /// unless the journal has `corrupt_lines`, in which case its readable part is applied.
    fn finish(self, stored: &mut StoredJournal, corrupt_lines: &[usize]) {
        if !corrupt_lines.is_empty() {
            stored.journal.apply(&self.decoder.into_incomplete());
        }
        let mut writes: Vec<(u64, RrsetWrite)> = self.legacy_writes.into_values().collect();
        writes.sort_unstable_by_key(|(position, _)| *position);
        let mut writes = writes.into_iter().map(|(_, write)| write);
        let mut replica = DotIssuer::new(random_replica_seed());
        while writes.len() > 0 {
            let batch = writes.by_ref().take(1024).collect();
            let delta = JournalDraft::default().stage_legacy_writes(&stored.journal, &mut replica, batch);
            stored.journal.apply(&delta);
        }
        stored.journal.raise_head(self.legacy_head);
        stored.replica =
            self.replica.and_then(|dot| DotIssuer::resume(dot.decode()?, stored.journal.context()));
    }
}

pub fn random_replica_seed() -> u64 {
    getrandom::u64().expect("the operating system should provide random numbers")
}

/// Returns a string that distinguishes a file from its copies: its inode number and creation time, where the
/// file system provides them.
fn file_identity(metadata: &Metadata) -> String {
    let inode = std::os::unix::fs::MetadataExt::ino(metadata);
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    format!("{inode}-{}", created.unwrap_or_default().as_nanos())
}

/// If `replica` is given, a first line records its next ID.
fn encode_lines(replica: Option<DotIssuer>, deltas: &[&JournalDelta]) -> io::Result<Vec<String>> {
    let replica = replica.map(|replica| ReplicaLine { replica: EncodedDot::new(replica.peek_dot()) });
    let first = replica.map(|line| serde_json::to_string(&line)).transpose()?.map(|line| line + "\n");
    Ok(first.into_iter().chain(deltas.iter().flat_map(|delta| encode_delta(delta))).collect())
}

/// Appends `deltas` to the existing file and syncs them to disk. Pass `replica` if it is new. `NotFound` and
/// `InvalidData` mean that the file was deleted or truncated, and must be rewritten.
pub fn append_to_journal(
    directory: &Path,
    replica: Option<DotIssuer>,
    deltas: &[&JournalDelta],
) -> io::Result<()> {
    let (mut file, mut mark) = open_with_mark(directory)?;
    let size = file.seek(SeekFrom::End(0))?;
    let lines = encode_lines(replica, deltas)?;
    if size != mark.length {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let result = file.write_all(lines.concat().as_bytes()).and_then(|()| file.sync_data());
    // On failure the changes are rejected, so the next start must not find them.
    result.inspect_err(|_| _ = file.set_len(size))?;
    lines.iter().for_each(|line| mark.add_line(line.as_bytes()));
    // The changes are durable either way, and an outdated mark makes the next change rewrite the file.
    let _ = mark.write(&mut file);
    Ok(())
}

/// Records the `head` of a journal whose changes do not fit on the disk, so that SOA serials do not go
/// backward after a restart.
pub fn record_unsaved_head(directory: &Path, head: u64) -> io::Result<()> {
    let (mut file, mark) = open_with_mark(directory)?;
    JournalMark { unsaved_head: head, ..mark }.write(&mut file)
}

fn open_with_mark(directory: &Path) -> io::Result<(File, JournalMark)> {
    let file = File::options().read(true).write(true).open(directory.join(JOURNAL_FILE))?;
    // Reading from a pipe would block.
    let mark = file.metadata()?.is_file().then(|| JournalMark::read(&file)).flatten();
    Ok((file, mark.ok_or(io::ErrorKind::InvalidData)?))
}

/// Atomically replaces the journal with `snapshot` (the full state) followed by `deltas`. `server` is this
/// server's name in the fleet.
pub fn rewrite_journal(
    directory: &Path,
    server: &str,
    replica: Option<DotIssuer>,
    snapshot: &JournalDelta,
    deltas: &[&JournalDelta],
) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    replace_file(&directory.join(JOURNAL_FILE), create_private_file, |file| {
        let header = JournalHeader {
            version: JOURNAL_VERSION,
            before: 0,
            server: server.into(),
            file: file_identity(&file.metadata()?),
        };
        let header =
            format!("{},{}\n", JournalMark::default().encode(), &serde_json::to_string(&header)?[1..]);
        let mut file = BufWriter::new(file);
        let mut mark = JournalMark::after_header(header.len());
        file.write_all(header.as_bytes())?;
        for line in encode_snapshot(snapshot).chain(encode_lines(replica, deltas)?) {
            mark.add_line(line.as_bytes());
            file.write_all(line.as_bytes())?;
        }
        mark.write(file.into_inner()?)
    })
}

/// Hard-links the legacy journal under another name to allow a downgrade. Returns that name.
pub fn back_up_legacy_journal(directory: &Path) -> io::Result<&'static str> {
    let _ = fs::remove_file(directory.join(LEGACY_BACKUP_FILE));
    fs::hard_link(directory.join(JOURNAL_FILE), directory.join(LEGACY_BACKUP_FILE))
        .map(|()| LEGACY_BACKUP_FILE)
}

/// SOA serials are based on the journal's head, so this bound is needed if the journal is lost. Returns
/// `None` if the state directory has never had a journal or the file is unusable.
pub fn read_head_limit(directory: &Path) -> Option<u64> {
    read_json(directory, HEAD_LIMIT_FILE, "the file will be recreated", |limit| Ok(Some(limit))).ok()?
}

pub fn write_head_limit(directory: &Path, limit: u64) -> io::Result<()> {
    write_json(directory, HEAD_LIMIT_FILE, &limit)
}
