//! The journal of written records: an append-only file of deltas as JSON lines, which is compacted once most of it is outdated.
//!
//! A change costs one append, and a backup may copy the file at any moment: an incomplete last delta was never confirmed.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use super::{SIZE_MAX, private, read_json, write_json};
use crate::base::private_dir;
use crate::dns::dynamic::delta::JournalDelta;
use crate::dns::dynamic::dots::EncodedDot;
use crate::dns::dynamic::draft::JournalDraft;
use crate::dns::dynamic::journal::RecordJournal;
use crate::dns::dynamic::journal_entry::{DeltaDecoder, encode_delta, encode_snapshot, parse_legacy};
use crate::dns::dynamic::replica::DotIssuer;
use crate::dns::dynamic::rrset_write::{RrsetKey, RrsetWrite};

/// The file of written records.
pub const RECORDS: &str = "records.jsonl";
/// The file that proves that there was a journal, and has an upper bound of its head. It is not part of backups.
const HEAD_LIMIT: &str = "records-serial.json";
/// The version of the format.
const VERSION: u32 = 2;
/// The version of the format with whole RRsets, which is migrated.
const LEGACY_VERSION: u32 = 1;
/// The legacy journal as it was before its migration.
const BEFORE_UPGRADE: &str = "records.jsonl.before-upgrade";

/// The first line of the file.
#[derive(Serialize, Deserialize)]
struct Header {
    version: u32,
    /// In the legacy format, the number of writes before those of the file.
    #[serde(default, skip_serializing)]
    before: u64,
    /// The fleet name of the server that created the file.
    #[serde(default)]
    server: String,
    /// The [`file_identity`] of the file when it was created.
    #[serde(default)]
    file: String,
}

/// A line that names the identity under which this server made the following changes.
#[derive(Serialize, Deserialize)]
struct ReplicaLine {
    replica: EncodedDot,
}

/// The content of the file of written records.
#[derive(Debug, Default)]
pub struct KeptRecords {
    /// The result of all valid lines.
    pub journal: RecordJournal,
    /// Whether there is a file.
    pub exists: bool,
    /// How many entries and deletions the file has, outdated ones included.
    pub stored: usize,
    /// What is damaged, in a sentence; `None`: nothing is.
    pub damage: Option<String>,
    /// Whether the last delta is incomplete, so that no line may follow it.
    pub is_torn: bool,
    /// Whether the file has the legacy format.
    pub is_legacy: bool,
    /// The fleet name of the server that created the file; `None` if it is a copy, such as a restored one.
    pub creator: Option<String>,
    /// The identity under which the last local change was made.
    pub replica: Option<DotIssuer>,
}

/// Reads all valid lines of the journal; it is empty if there is no file.
pub fn read_records(directory: &Path) -> KeptRecords {
    let (path, mut kept) = (directory.join(RECORDS), KeptRecords::default());
    if let Err(what) = read(&path, &mut kept) {
        kept.damage = Some(format!("{}: {what}", path.display()));
    }
    kept
}

fn read(path: &Path, kept: &mut KeptRecords) -> Result<(), String> {
    let metadata = match fs::metadata(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        metadata => metadata.map_err(|error| error.to_string())?,
    };
    kept.exists = true;
    // Opening a pipe would wait for its writer.
    if !metadata.is_file() {
        return Err("not a regular file".into());
    }
    let mut file = BufReader::new(File::open(path).map_err(|error| error.to_string())?);
    let (mut line, mut damaged, mut replay) = (Vec::new(), Vec::new(), Replay::default());
    let mut outcome = Ok(());
    for number in 1.. {
        line.clear();
        if let Err(error) = (&mut file).take(SIZE_MAX as u64).read_until(b'\n', &mut line) {
            outcome = Err(error.to_string());
            break;
        }
        if line.is_empty() {
            // The first line is written with the file.
            damaged.extend((number == 1).then_some(number));
            break;
        }
        kept.is_torn = line.last() != Some(&b'\n');
        if let Some(header) = (number == 1).then(|| serde_json::from_slice::<Header>(&line).ok()).flatten() {
            if ![LEGACY_VERSION, VERSION].contains(&header.version) {
                return Err(format!("records of version {}, not {VERSION}", header.version));
            }
            (replay.version, replay.legacy_head) = (Some(header.version), header.before);
            kept.is_legacy = header.version == LEGACY_VERSION;
            kept.creator = (header.file == file_identity(&metadata)).then_some(header.server);
            continue;
        }
        let is_interrupted_append = kept.is_torn && number > 1 && line.len() < SIZE_MAX;
        if !replay.read(&line, kept) && !is_interrupted_append {
            damaged.push(number);
        }
    }
    replay.finish(kept, &damaged);
    match damaged[..] {
        [] => outcome,
        [only] => Err(format!("line {only} is damaged")),
        [first, ..] => Err(format!("{} lines are damaged, the first is line {first}", damaged.len())),
    }
}

/// Rebuilds a journal from the lines of its file.
#[derive(Default)]
struct Replay {
    /// `None` if the header is damaged: then lines of both formats are accepted.
    version: Option<u32>,
    decoder: DeltaDecoder,
    replica: Option<EncodedDot>,
    /// The last legacy write of each subject, and its position. A write was appended only if it won, so the later line counts, whatever
    /// its timestamp.
    legacy: HashMap<RrsetKey, (u64, RrsetWrite)>,
    legacy_head: u64,
}

impl Replay {
    /// Reads a line, and returns whether it is valid.
    fn read(&mut self, line: &[u8], kept: &mut KeptRecords) -> bool {
        if self.version != Some(LEGACY_VERSION) {
            if let Ok(delta) = self.decoder.decode_line(line) {
                if let Some(delta) = delta {
                    kept.stored += delta.storage_weight();
                    kept.journal.apply(&delta);
                }
                return true;
            }
            if let Ok(ReplicaLine { replica }) = serde_json::from_slice(line) {
                self.replica = Some(replica);
                return true;
            }
        }
        let Some(writes) = parse_legacy(line).filter(|_| self.version != Some(VERSION)) else { return false };
        for write in writes {
            self.legacy_head = self.legacy_head.saturating_add(1);
            self.legacy.insert(write.key.clone(), (self.legacy_head, write));
        }
        true
    }

    fn finish(self, kept: &mut KeptRecords, damaged: &[usize]) {
        let incomplete = self.decoder.into_incomplete();
        kept.is_torn |= !incomplete.is_empty();
        if !damaged.is_empty() {
            kept.journal.apply(&incomplete);
        }
        let mut writes: Vec<(u64, RrsetWrite)> = self.legacy.into_values().collect();
        writes.sort_unstable_by_key(|(position, _)| *position);
        let (mut writes, mut replica) =
            (writes.into_iter().map(|(_, write)| write), DotIssuer::new(replica_seed()));
        while writes.len() > 0 {
            let batch = writes.by_ref().take(1024).collect();
            let delta = JournalDraft::default().stage_legacy_writes(&kept.journal, &mut replica, batch);
            kept.journal.apply(&delta);
        }
        kept.journal.raise_head(self.legacy_head);
        kept.replica = self.replica.and_then(|dot| DotIssuer::resume(dot.decode()?, kept.journal.context()));
    }
}

/// A random number for a new [`DotIssuer`].
pub fn replica_seed() -> u64 {
    getrandom::u64().unwrap_or_else(|_| RandomState::new().hash_one(std::time::SystemTime::now()))
}

/// Distinguishes a file from its copies: by its inode and its creation time, as far as the system has them.
fn file_identity(metadata: &Metadata) -> String {
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(metadata);
    #[cfg(not(unix))]
    let inode = 0;
    let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    format!("{inode}-{}", created.unwrap_or_default().as_nanos())
}

/// The lines of deltas, after one that names `replica`, if given.
fn lines(replica: Option<DotIssuer>, deltas: &[&JournalDelta]) -> io::Result<String> {
    let replica = replica.map(|replica| ReplicaLine { replica: EncodedDot::new(replica.peek_dot()) });
    let mut text = replica
        .map(|line| serde_json::to_string(&line))
        .transpose()?
        .map_or_else(String::new, |line| line + "\n");
    text.extend(deltas.iter().flat_map(|delta| encode_delta(delta)));
    Ok(text)
}

/// Appends deltas to the file, which must exist, and this server's `replica` if it is new. When this returns, they are on the disk.
pub fn add_records(directory: &Path, replica: Option<DotIssuer>, deltas: &[&JournalDelta]) -> io::Result<()> {
    let mut file = File::options().append(true).open(directory.join(RECORDS))?;
    let (size, text) = (file.metadata()?.len(), lines(replica, deltas)?);
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_data());
    // The changes are rejected, so the next start must not find them.
    written.inspect_err(|_| _ = file.set_len(size))
}

/// Replaces the file atomically by one with a snapshot of the journal and further deltas. `server` is this server's fleet name.
pub fn write_records(
    directory: &Path,
    server: &str,
    replica: Option<DotIssuer>,
    snapshot: &JournalDelta,
    deltas: &[&JournalDelta],
) -> io::Result<()> {
    private_dir::create_private_dir(directory)?;
    let fresh = directory.join(format!("{RECORDS}.new"));
    let write = || {
        let file = private(&fresh)?;
        let header = Header {
            version: VERSION,
            before: 0,
            server: server.into(),
            file: file_identity(&file.metadata()?),
        };
        let mut file = BufWriter::new(file);
        writeln!(file, "{}", serde_json::to_string(&header)?)?;
        encode_snapshot(snapshot).try_for_each(|line| file.write_all(line.as_bytes()))?;
        file.write_all(lines(replica, deltas)?.as_bytes())?;
        file.into_inner()?.sync_all()?;
        fs::rename(&fresh, directory.join(RECORDS))
    };
    write().inspect_err(|_| _ = fs::remove_file(&fresh))?;
    File::open(directory)?.sync_all()
}

/// Keeps the legacy journal under another name, for a downgrade. Returns that name.
pub fn keep_legacy_records(directory: &Path) -> io::Result<&'static str> {
    let _ = fs::remove_file(directory.join(BEFORE_UPGRADE));
    fs::hard_link(directory.join(RECORDS), directory.join(BEFORE_UPGRADE)).map(|()| BEFORE_UPGRADE)
}

/// Reads the upper bound of the journal's head; `None` if this directory has never had a journal, or the file is unusable.
pub fn read_head_limit(directory: &Path) -> Option<u64> {
    read_json(directory, HEAD_LIMIT, "it is written again", |limit| Ok(Some(limit))).ok()?
}

/// Writes the upper bound of the journal's head.
pub fn write_head_limit(directory: &Path, limit: u64) -> io::Result<()> {
    write_json(directory, HEAD_LIMIT, &limit)
}
