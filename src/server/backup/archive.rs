//! The archive: `manifest.json`, which lists all files with their sizes and SHA-256; `manifest.sha256`, the manifest's own sum as
//! `sha256sum` writes it; then the files.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use nix::unistd::Uid;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use super::owner::Owner;
use super::place::Place;
use crate::serving::plan::input::GitCommit;

/// The version of the archive's format that is written, and the only one that is read.
const VERSION: u32 = 1;
/// The name of the archive's first file, which lists the saved files.
const MANIFEST: &str = "manifest.json";
/// The name of the archive's second file: the SHA-256 of the first.
const SUM: &str = "manifest.sha256";
/// The largest manifest, in octets: some 200,000 files.
const MANIFEST_MAX: u64 = 64 << 20;
/// The largest file, in octets: five times the largest GeoIP databases.
pub(super) const FILE_MAX: u64 = 1 << 30;
/// The most octets of all files together.
const ALL_MAX: u64 = 8 << 30;

/// The list of an archive's files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    steerdns_backup: u32,
    /// The program and its version, `steerdns 1.2.3`.
    pub(super) made_by: String,
    /// The former path of steerdns.toml.
    pub(super) config: String,
    /// When the archive was made, in milliseconds since 1970-01-01 UTC.
    pub(super) made_unix_ms: u64,
    /// The commit of the files, if it was known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) commit: Option<OfCommit>,
    /// The saved files, in the order of the archive.
    pub(super) files: Vec<Listed>,
}

/// A commit as the manifest has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OfCommit {
    id: String,
    modified: bool,
}

impl From<&GitCommit> for OfCommit {
    fn from(commit: &GitCommit) -> OfCommit {
        OfCommit { id: commit.id.to_string(), modified: commit.is_modified }
    }
}

impl From<OfCommit> for GitCommit {
    fn from(OfCommit { id, modified }: OfCommit) -> GitCommit {
        GitCommit { id: id.into(), is_modified: modified }
    }
}

/// A file as the manifest has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    name: String,
    /// The file's name in the archive, if the real one is too long for a tar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    entry: Option<String>,
    octets: u64,
    sha256: String,
    #[serde(flatten)]
    pub(super) owner: Owner,
}

impl Manifest {
    pub(super) fn new(made_by: &str, config: String, made_unix_ms: u64) -> Manifest {
        Manifest {
            steerdns_backup: VERSION,
            made_by: made_by.into(),
            config,
            made_unix_ms,
            commit: None,
            files: Vec::new(),
        }
    }
}

/// Writes an archive.
///
/// # Errors
/// `to` cannot be written, or the files are more than an archive may hold.
pub(super) fn write(
    mut manifest: Manifest,
    files: &[(Place, Owner, Vec<u8>)],
    to: &mut dyn Write,
) -> io::Result<()> {
    let listed = |((place, owner, octets), number): (&(Place, Owner, Vec<u8>), usize)| {
        let name = place.to_string();
        Listed {
            entry: Header::new_ustar().set_path(&name).err().map(|_| numbered(number)),
            name,
            octets: octets.len() as u64,
            sha256: sha256(octets),
            owner: owner.clone(),
        }
    };
    manifest.files = files.iter().zip(0..).map(listed).collect();
    let mut text = serde_json::to_string_pretty(&manifest)?;
    text.push('\n');
    let all: u64 = manifest.files.iter().map(|listed| listed.octets).sum();
    if all > ALL_MAX || text.len() as u64 > MANIFEST_MAX {
        // `check` would reject the archive.
        let what = format!("{} files with {} MiB are more than a backup holds", files.len(), all >> 20);
        return Err(io::Error::other(what));
    }
    let mut builder = Builder::new(to);
    let mut append = |name: &str, mode: u32, octets: &[u8]| {
        let mut header = Header::new_ustar();
        header.set_path(name)?;
        header.set_size(octets.len() as u64);
        header.set_mode(mode);
        header.set_mtime(manifest.made_unix_ms / 1000);
        header.set_cksum();
        builder.append(&header, octets)
    };
    append(MANIFEST, 0o600, text.as_bytes())?;
    append(SUM, 0o600, summed(text.as_bytes()).as_bytes())?;
    for ((_, owner, octets), listed) in files.iter().zip(&manifest.files) {
        append(listed.entry.as_ref().unwrap_or(&listed.name), owner.mode, octets)?;
    }
    builder.into_inner()?.flush()
}

/// The name in the archive of a file whose real name is too long for the ustar format; the manifest has the real one.
fn numbered(number: usize) -> String {
    format!("long/{number}")
}

/// An archive that matches its manifest octet by octet.
#[derive(Debug)]
pub(super) struct Archive {
    file: File,
    pub(super) manifest: Manifest,
    /// The files, and the offsets of their content.
    pub(super) files: Vec<(Place, u64)>,
}

impl Archive {
    /// Reads and checks the whole archive, and keeps no file's content in memory.
    ///
    /// # Errors
    /// The file is no backup, or is damaged: words that continue a sentence about the archive.
    pub(super) fn open(path: &Path) -> Result<Archive, String> {
        let file = File::open(path).map_err(|error| error.to_string())?;
        let (manifest, files) = check(&file)?;
        Ok(Archive { file, manifest, files })
    }

    /// The owner of the archive.
    pub(super) fn owner(&self) -> Result<Uid, String> {
        self.file.metadata().map(|about| Uid::from_raw(about.uid())).map_err(|error| error.to_string())
    }

    /// The content of the file with this number in the manifest.
    pub(super) fn octets(&self, number: usize) -> io::Result<Vec<u8>> {
        let listed = &self.manifest.files[number];
        let mut octets = vec![0; usize::try_from(listed.octets).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut octets, self.files[number].1)?;
        // Checked again, since the archive may have changed after `open`.
        let is_same = sha256(&octets) == listed.sha256;
        is_same.then_some(octets).ok_or_else(|| io::Error::other("the archive changed while it was read"))
    }
}

/// Rejects every archive that [`write`] would not write: with other kinds of entries (links, devices, sparse files), other names, another
/// order, more files or fewer.
fn check(file: &File) -> Result<(Manifest, Vec<(Place, u64)>), String> {
    let mut archive = tar::Archive::new(file);
    // Raw: extensions of the format appear as entries, and are rejected.
    let mut entries = archive.entries().map_err(|error| error.to_string())?.raw(true);
    let strange = || "it is no backup of steerdns".to_owned();
    let cut = |error: io::Error| format!("it is damaged: {error}");
    let mut first = entries.next().ok_or_else(strange)?.map_err(|_| strange())?;
    if &*first.path_bytes() != MANIFEST.as_bytes() || first.size() > MANIFEST_MAX {
        return Err(strange());
    }
    let mut text = Vec::new();
    first.read_to_end(&mut text).map_err(cut)?;
    let mut sum = String::new();
    let second = entries.next().ok_or_else(strange)?.map_err(cut)?;
    let is_sum = &*second.path_bytes() == SUM.as_bytes();
    second.take(MANIFEST_MAX).read_to_string(&mut sum).map_err(cut)?;
    if !is_sum || sum != summed(&text) {
        return Err("it is damaged: its manifest is not what its sum says".into());
    }
    let manifest: serde_json::Value = serde_json::from_slice(&text).map_err(|_| strange())?;
    match manifest["steerdns_backup"].as_u64() {
        Some(version) if version == u64::from(VERSION) => {}
        Some(version) => return Err(format!("it is a backup of version {version}, not {VERSION}")),
        None => return Err(strange()),
    }
    let manifest: Manifest =
        serde_json::from_value(manifest).map_err(|error| format!("it is damaged: {error}"))?;
    let mut files = Vec::new();
    let mut all = 0;
    for (listed, number) in manifest.files.iter().zip(0..) {
        let name = &listed.name;
        let called = listed.entry.as_ref().map_or_else(|| name.clone(), |_| numbered(number));
        let place = Place::parse(name).ok_or_else(|| format!("it holds {name:?}, which no backup does"))?;
        let mut entry =
            entries.next().ok_or_else(|| format!("it is damaged: `{name}` is missing"))?.map_err(cut)?;
        all = listed.octets.saturating_add(all);
        if listed.octets > FILE_MAX || all > ALL_MAX {
            return Err(format!("`{name}` makes it larger than any backup is"));
        }
        let is_listed = entry.header().entry_type() == EntryType::Regular
            && *entry.path_bytes() == *called.as_bytes()
            && entry.size() == listed.octets;
        if !is_listed || hashed(&mut entry).map_err(cut)? != (listed.octets, listed.sha256.clone()) {
            return Err(format!("it is damaged: `{name}` is not what the manifest says"));
        }
        files.push((place, entry.raw_file_position()));
    }
    if entries.next().is_some() {
        return Err("it is damaged: it holds more than the manifest says".into());
    }
    let mut places: Vec<&Place> = files.iter().map(|(place, _)| place).collect();
    places.sort_unstable();
    if places.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("it is damaged: it holds a file twice".into());
    }
    Ok((manifest, files))
}

/// Reads to the end: the number of octets, and their SHA-256.
fn hashed(from: &mut impl Read) -> io::Result<(u64, String)> {
    let (mut hash, mut all, mut part) = (Sha256::new(), 0, vec![0; 64 << 10]);
    loop {
        match from.read(&mut part)? {
            0 => return Ok((all, shown(hash))),
            octets => {
                hash.update(&part[..octets]);
                all += octets as u64;
            }
        }
    }
}

/// The line that `sha256sum --check` reads.
fn summed(manifest: &[u8]) -> String {
    format!("{}  {MANIFEST}\n", sha256(manifest))
}

fn sha256(octets: &[u8]) -> String {
    shown(Sha256::new().chain_update(octets))
}

fn shown(hash: Sha256) -> String {
    hash.finalize().iter().map(|octet| format!("{octet:02x}")).collect()
}
