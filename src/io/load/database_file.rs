//! Opens a GeoIP database on disk, so that only the parts in use are in memory.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::disk::MAX_DATABASE_BYTES;
use steerdns_config::text::file_kind::{FileKind, MMDB_MARKER_WINDOW_BYTES};
use steerdns_core::topology::geo::mmdb_file::RandomAccessFile;

/// How much of the start of a file tells a database from an archive.
const HEAD_BYTES: u64 = 512;
/// The read buffer size for computing a checksum.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileChecksum {
    pub path: PathBuf,
    /// The CRC-32 of the file's contents (upper 32 bits) and their length (lower 32 bits).
    #[serde(rename = "number")]
    pub checksum: u64,
}

impl FileChecksum {
    pub(super) fn new(path: &Path, bytes: &[u8]) -> FileChecksum {
        FileChecksum {
            path: path.to_owned(),
            checksum: FileChecksum::pack_checksum(crc32fast::hash(bytes), bytes.len()),
        }
    }

    pub(super) fn pack_checksum(crc: u32, len: usize) -> u64 {
        u64::from(crc) << 32 | len as u64 & u64::from(u32::MAX)
    }
}

/// An open .mmdb file.
pub(super) struct DiskDatabase {
    file: File,
    size_bytes: u64,
}

impl DiskDatabase {
    /// Returns `None` unless `file` is an uncompressed database of a permitted size. Reading any other file in
    /// full will unpack it or report what is wrong.
    pub(super) fn new(file: File) -> Option<DiskDatabase> {
        let size_bytes = file.metadata().ok()?.len();
        let database = DiskDatabase { file, size_bytes };
        let head_len = size_bytes.min(HEAD_BYTES);
        let tail_len = size_bytes.min(MMDB_MARKER_WINDOW_BYTES);
        let mut ends = vec![0; (head_len + tail_len) as usize];
        let (head, tail) = ends.split_at_mut(head_len as usize);
        database.read_exact_at(head, 0).ok()?;
        database.read_exact_at(tail, size_bytes - tail_len).ok()?;
        let is_database = matches!(FileKind::detect(&ends), Some(FileKind::GeoipDatabase));
        (is_database && size_bytes <= MAX_DATABASE_BYTES).then_some(database)
    }

    /// Computes the file's [`FileChecksum::checksum`].
    pub(super) fn compute_checksum(&self) -> io::Result<u64> {
        compute_checksum(&self.file, 0)
    }
}

impl RandomAccessFile for DiskDatabase {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (&self.file).seek(SeekFrom::Start(offset))?;
        (&self.file).read_exact(buffer)
    }
}

/// Computes the [`FileChecksum::checksum`] of the bytes from `start` on, without holding them in memory.
pub(super) fn compute_checksum(mut file: &File, start: u64) -> io::Result<u64> {
    file.seek(SeekFrom::Start(start))?;
    let mut hasher = crc32fast::Hasher::new();
    let mut len = 0;
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(FileChecksum::pack_checksum(hasher.finalize(), len)),
            count => {
                hasher.update(&chunk[..count]);
                len += count;
            }
        }
    }
}
