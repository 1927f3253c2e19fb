//! Reads and writes the files of the [map cache](super::map_cache). A binary file consists of eight bytes that
//! identify its format, the CRC-32 of the payload, and the payload.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Mutex;

use super::database_file::FileChecksum;
use super::database_file::compute_checksum;
use super::disk::{open_regular_file, read_with_limit};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::topology::geo::codec::ByteSink;
use steerdns_core::topology::geo::mmdb_file::RandomAccessFile;

/// The maximum total size of the maps and location table on disk. Whatever does not fit is rebuilt at each
/// start.
pub(super) const MAX_CACHE_BYTES: u64 = 1 << 30;
/// The size of a binary file's magic and CRC-32.
const HEADER_BYTES: u64 = 12;

/// Reads a cache file. Rejects a file larger than the limit for the whole cache, which a corrupt file system
/// may report.
pub(super) fn read_cache_file(path: &Path) -> io::Result<Vec<u8>> {
    read_with_limit(MAX_CACHE_BYTES, open_regular_file(path)?)
}

/// Reads a binary file, if it exists, verifies its magic and CRC-32, and decodes it. Deletes a file that is
/// corrupt or has another format, so that it is rewritten.
pub(super) fn read_checksummed<T>(
    path: &Path,
    magic: [u8; 8],
    decode: impl FnOnce(&[u8]) -> Option<T>,
) -> Option<T> {
    if !path.exists() {
        return None;
    }
    let bytes = read_cache_file(path).unwrap_or_default();
    let verified_payload = || {
        let (crc, payload) = bytes.strip_prefix(&magic)?.split_first_chunk()?;
        (crc32fast::hash(payload) == u32::from_le_bytes(*crc)).then_some(payload)
    };
    let decoded = verified_payload().and_then(decode);
    if decoded.is_none() {
        let _ = fs::remove_file(path);
    }
    decoded
}

/// An open binary file whose magic and CRC-32 were verified. Offsets are relative to its payload.
#[derive(Debug)]
pub(super) struct ChecksummedFile {
    file: Mutex<File>,
    crc: u32,
    size_bytes: u64,
}

impl ChecksummedFile {
    pub(super) fn open(path: &Path, magic: [u8; 8]) -> io::Result<ChecksummedFile> {
        let mut file = open_regular_file(path)?;
        let mut header = [0; HEADER_BYTES as usize];
        file.read_exact(&mut header)?;
        let [found_magic @ .., a, b, c, d] = header;
        let crc = u32::from_le_bytes([a, b, c, d]);
        let size_bytes = file.metadata()?.len().saturating_sub(HEADER_BYTES);
        let is_valid = found_magic == magic
            && size_bytes <= MAX_CACHE_BYTES
            && compute_checksum(&file, HEADER_BYTES)?
                == FileChecksum::pack_checksum(crc, size_bytes as usize);
        is_valid
            .then_some(ChecksummedFile { file: Mutex::new(file), crc, size_bytes })
            .ok_or(io::ErrorKind::InvalidData.into())
    }

    /// Reads the whole payload, and verifies it again.
    pub(super) fn read_payload(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.size_bytes as usize];
        self.read_exact_at(&mut bytes, 0)?;
        (crc32fast::hash(&bytes) == self.crc).then_some(bytes).ok_or(io::ErrorKind::InvalidData.into())
    }
}

impl RandomAccessFile for ChecksummedFile {
    fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut file = lock_ignore_poison(&self.file);
        file.seek(SeekFrom::Start(HEADER_BYTES + offset))?;
        file.read_exact(buffer)
    }
}

/// Atomically writes a binary file with the payload that `encode` produces.
pub(super) fn write_checksummed(
    path: &Path,
    magic: [u8; 8],
    encode: impl FnOnce(ByteSink<'_>),
) -> io::Result<()> {
    replace_without_sync(path, |file| {
        let mut crc = crc32fast::Hasher::new();
        let mut result = file.write_all(&[&magic[..], &[0; 4]].concat());
        encode(&mut |chunk| {
            if result.is_ok() {
                crc.update(chunk);
                result = file.write_all(chunk);
            }
        });
        result?;
        file.seek(SeekFrom::Start(magic.len() as u64))?;
        file.write_all(&crc.finalize().to_le_bytes())
    })
}

/// Replaces a cache file, atomically for readers. Does not sync it to disk, because lost or corrupt cache files
/// are simply rebuilt.
pub(super) fn replace_without_sync(
    path: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    write(&mut File::create(&temp_path)?)?;
    fs::rename(&temp_path, path)
}
