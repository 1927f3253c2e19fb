//! Reads and writes the backup archive format.
//!
//! An archive contains `manifest.json`, which lists all files with their sizes and SHA-256 digests;
//! `manifest.sha256`, the manifest's own checksum in `sha256sum` format; and then the files.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use nix::unistd::Uid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use super::entry_path::EntryPath;
use super::owner::FileOwnership;
use steerdns_config::text::file_kind::FileKind;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::base::text::encode_hex;

/// The archive format version. No other version is read or written.
const FORMAT_VERSION: u32 = 1;
/// The name of the archive's first file, which lists the saved files.
const MANIFEST_FILE: &str = "manifest.json";
/// The name of the archive's second file, which holds the SHA-256 of the manifest.
const CHECKSUM_FILE: &str = "manifest.sha256";
/// The maximum manifest size, enough for about 200,000 files.
const MAX_MANIFEST_BYTES: u64 = 64 << 20;
/// The maximum size of one file: five times the size of the largest GeoIP databases.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 30;
/// The maximum total size of all files.
const MAX_TOTAL_BYTES: u64 = 8 << 30;

/// An archive's metadata and file list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BackupManifest {
    steerdns_backup: u32,
    /// The program and version that created the archive, such as `steerdns 1.2.3`.
    pub(super) made_by: String,
    /// The path of steerdns.toml when the archive was created.
    pub(super) config: String,
    /// When the archive was created, in Unix milliseconds.
    pub(super) made_unix_ms: u64,
    /// The git commit of the configuration, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) commit: Option<GitCommit>,
    /// The saved files, in archive order.
    pub(super) files: Vec<ManifestEntry>,
}

/// The manifest's description of one file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ManifestEntry {
    name: String,
    /// The file's name in the archive, if the real name is too long for tar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    entry: Option<String>,
    #[serde(rename = "octets")]
    size_bytes: u64,
    sha256: String,
    #[serde(flatten)]
    pub(super) owner: FileOwnership,
}

impl BackupManifest {
    pub(super) fn new(made_by: &str, config: String, made_unix_ms: u64) -> BackupManifest {
        BackupManifest {
            steerdns_backup: FORMAT_VERSION,
            made_by: made_by.into(),
            config,
            made_unix_ms,
            commit: None,
            files: Vec::new(),
        }
    }
}

/// Fills in the manifest's file list first. Fails if the files exceed the archive's size limits.
pub(super) fn write_archive(
    mut manifest: BackupManifest,
    files: &[(EntryPath, FileOwnership, Vec<u8>)],
    writer: &mut dyn Write,
) -> io::Result<()> {
    let describe_file =
        |((entry_path, owner, bytes), index): (&(EntryPath, FileOwnership, Vec<u8>), usize)| {
            let name = entry_path.to_string();
            ManifestEntry {
                entry: Header::new_ustar().set_path(&name).err().map(|_| placeholder_name(index)),
                name,
                size_bytes: bytes.len() as u64,
                sha256: sha256_hex(bytes),
                owner: owner.clone(),
            }
        };
    manifest.files = files.iter().zip(0..).map(describe_file).collect();
    let mut manifest_json = serde_json::to_string_pretty(&manifest)?;
    manifest_json.push('\n');

    let total_bytes: u64 = manifest.files.iter().map(|manifest_entry| manifest_entry.size_bytes).sum();
    if total_bytes > MAX_TOTAL_BYTES || manifest_json.len() as u64 > MAX_MANIFEST_BYTES {
        // `verify_archive` would reject the archive.
        let message = format!(
            "the backup size limit was exceeded: found {} files totaling {} MiB",
            files.len(),
            total_bytes >> 20
        );
        return Err(io::Error::other(message));
    }

    let mut builder = Builder::new(writer);
    let mut append = |name: &str, mode: u32, bytes: &[u8]| {
        let mut header = Header::new_ustar();
        header.set_path(name)?;
        header.set_size(bytes.len() as u64);
        header.set_mode(mode);
        header.set_mtime(manifest.made_unix_ms / 1000);
        header.set_cksum();
        builder.append(&header, bytes)
    };

    append(MANIFEST_FILE, 0o600, manifest_json.as_bytes())?;
    append(CHECKSUM_FILE, 0o600, checksum_line(manifest_json.as_bytes()).as_bytes())?;
    for ((_, owner, bytes), manifest_entry) in files.iter().zip(&manifest.files) {
        append(manifest_entry.entry.as_ref().unwrap_or(&manifest_entry.name), owner.mode, bytes)?;
    }
    builder.into_inner()?.flush()
}

/// Returns the placeholder name for a file whose real name is too long for the ustar format. The manifest has
/// the real name.
fn placeholder_name(index: usize) -> String {
    format!("long/{index}")
}

/// An open archive whose contents have been verified against its manifest.
#[derive(Debug)]
pub(super) struct BackupArchive {
    file: File,
    pub(super) manifest: BackupManifest,
    /// Each file's entry path and the byte offset of its content.
    pub(super) files: Vec<(EntryPath, u64)>,
}

impl BackupArchive {
    /// Verifies all of the archive, without keeping file contents in memory. An error does not include the
    /// path.
    pub(super) fn open(path: &Path) -> Result<BackupArchive, String> {
        let file = File::open(path).map_err(|error| error.to_string())?;
        let (manifest, files) =
            verify_archive(&file).map_err(|reason| describe_wrong_kind(&file).unwrap_or(reason))?;
        Ok(BackupArchive { file, manifest, files })
    }

    pub(super) fn owner_uid(&self) -> Result<Uid, String> {
        self.file.metadata().map(|metadata| Uid::from_raw(metadata.uid())).map_err(|error| error.to_string())
    }

    /// Reads the content of the file at `index` in the manifest.
    pub(super) fn read_file(&self, index: usize) -> io::Result<Vec<u8>> {
        let manifest_entry = &self.manifest.files[index];
        let mut bytes = vec![0; usize::try_from(manifest_entry.size_bytes).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, self.files[index].1)?;
        // Verify again, because the archive may have changed since `open`.
        let is_intact = sha256_hex(&bytes) == manifest_entry.sha256;
        is_intact
            .then_some(bytes)
            .ok_or_else(|| io::Error::other("the archive changed while it was being read"))
    }
}

/// Returns what a `file` that is not a valid backup really is and what to do, if its first bytes show that.
fn describe_wrong_kind(file: &File) -> Option<String> {
    let mut start = [0; 1024];
    let len = file.read_at(&mut start, 0).ok()?;
    match FileKind::detect(&start[..len])? {
        FileKind::Tar => None,
        FileKind::Gzip | FileKind::Binary("xz" | "zst" | "bz2") => {
            Some("the file is compressed, but a backup is a plain tar archive; decompress it first".into())
        }
        kind => Some(format!("the file {}", kind.error_message())),
    }
}

/// Verifies an archive, and returns its manifest and each file's entry path and content offset.
///
/// Rejects any archive that [`write_archive`] would not produce: other entry types (links, devices, sparse
/// files), other names, a different order, or extra or missing files.
fn verify_archive(file: &File) -> Result<(BackupManifest, Vec<(EntryPath, u64)>), String> {
    let mut archive = tar::Archive::new(file);
    // In raw mode, format extensions appear as entries and are rejected.
    let mut entries = archive.entries().map_err(|error| error.to_string())?.raw(true);
    let not_a_backup = || "not a steerdns backup".to_owned();
    let corrupt = |error: io::Error| format!("corrupt archive ({error})");

    let mut first = entries.next().ok_or_else(not_a_backup)?.map_err(|_| not_a_backup())?;
    if &*first.path_bytes() != MANIFEST_FILE.as_bytes() || first.size() > MAX_MANIFEST_BYTES {
        return Err(not_a_backup());
    }
    let mut manifest_json = Vec::new();
    first.read_to_end(&mut manifest_json).map_err(corrupt)?;

    let mut checksum = String::new();
    let second = entries.next().ok_or_else(not_a_backup)?.map_err(corrupt)?;
    let is_checksum = &*second.path_bytes() == CHECKSUM_FILE.as_bytes();
    second.take(MAX_MANIFEST_BYTES).read_to_string(&mut checksum).map_err(corrupt)?;
    if !is_checksum || checksum != checksum_line(&manifest_json) {
        return Err("corrupt archive (manifest checksum mismatch)".into());
    }

    let manifest: serde_json::Value = serde_json::from_slice(&manifest_json).map_err(|_| not_a_backup())?;
    match manifest["steerdns_backup"].as_u64() {
        Some(version) if version == u64::from(FORMAT_VERSION) => {}
        Some(version) => {
            return Err(format!("unsupported backup format version {version} (expected {FORMAT_VERSION})"));
        }
        None => return Err(not_a_backup()),
    }
    let manifest: BackupManifest = serde_json::from_value(manifest)
        .map_err(|error| format!("corrupt archive (invalid manifest: {error})"))?;

    let mut files = Vec::new();
    let mut total_bytes = 0;
    for (manifest_entry, index) in manifest.files.iter().zip(0..) {
        let name = &manifest_entry.name;
        let entry_name =
            manifest_entry.entry.as_ref().map_or_else(|| name.clone(), |_| placeholder_name(index));
        let entry_path = EntryPath::parse(name)
            .ok_or_else(|| format!("the archive contains an invalid path: {name:?}"))?;
        let mut entry = entries
            .next()
            .ok_or_else(|| format!("corrupt archive (`{name}` is missing)"))?
            .map_err(corrupt)?;

        total_bytes = manifest_entry.size_bytes.saturating_add(total_bytes);
        if manifest_entry.size_bytes > MAX_FILE_BYTES || total_bytes > MAX_TOTAL_BYTES {
            return Err(format!(
                "cannot read `{name}` from the archive: the backup size limit would be exceeded"
            ));
        }
        let matches_manifest = entry.header().entry_type() == EntryType::Regular
            && *entry.path_bytes() == *entry_name.as_bytes()
            && entry.size() == manifest_entry.size_bytes;
        if !matches_manifest
            || hash_stream(&mut entry).map_err(corrupt)?
                != (manifest_entry.size_bytes, manifest_entry.sha256.clone())
        {
            return Err(format!("corrupt archive (`{name}` does not match the manifest)"));
        }
        files.push((entry_path, entry.raw_file_position()));
    }

    if entries.next().is_some() {
        return Err("corrupt archive (contains files that are not in the manifest)".into());
    }
    let mut entry_paths: Vec<&EntryPath> = files.iter().map(|(entry_path, _)| entry_path).collect();
    entry_paths.sort_unstable();
    if entry_paths.array_windows().any(|[a, b]| a == b) {
        return Err("corrupt archive (contains a duplicate file)".into());
    }
    Ok((manifest, files))
}

/// Reads to the end, and returns the number of bytes and their SHA-256 in hex.
fn hash_stream(reader: &mut impl Read) -> io::Result<(u64, String)> {
    let mut hash = Sha256::new();
    let mut total_bytes = 0;
    let mut buffer = vec![0; 64 << 10];
    loop {
        match reader.read(&mut buffer)? {
            0 => return Ok((total_bytes, encode_hex(hash.finalize()))),
            len => {
                hash.update(&buffer[..len]);
                total_bytes += len as u64;
            }
        }
    }
}

/// Returns the manifest's checksum line, in the format that `sha256sum --check` reads.
fn checksum_line(manifest: &[u8]) -> String {
    format!("{}  {MANIFEST_FILE}\n", sha256_hex(manifest))
}

fn sha256_hex(bytes: &[u8]) -> String {
    encode_hex(Sha256::digest(bytes))
}
