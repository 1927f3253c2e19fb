//! A copy of the files in force, for a start that finds files with errors: an archive in the state directory.
//!
//! ```text
//! files in force -> keep -> last-good.tar -> find, load -> the same answers after a restart, whatever happened to the files
//! ```
//!
//! The archive holds neither databases nor the working copy of a repository: they are large, and still in their places.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::Uid;

use super::archive::Archive;
use super::laid::Laid;
use super::place::STATE;
use super::roots::Roots;
use super::save::{Collected, write};
use crate::files::diagnostic::{Diagnostic, Severity, SourceFile};
use crate::files::document::normalize_path;
use crate::files::read::FileSystem;
use crate::files::read::empty_file::has_content;
use crate::files::server::{self, ServerConfig};
use crate::insight::alert::file_faults::FileFault;
use crate::io::load::disk::{list_files, read_file};
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::{ConfigLoader, LoadedConfig};
use crate::serving::plan::input::GitCommit;

/// The name of the archive with the last good files, in the state directory.
pub const FILE: &str = "last-good.tar";

/// Writes the archive with the files in force.
///
/// # Errors
/// A sentence: most often the files have changed since they were loaded. Then the old archive stays.
pub fn keep(
    server: &ServerConfig,
    seen: &FileStamps,
    commit: Option<&GitCommit>,
    unusable: &[FileFault],
) -> Result<(), String> {
    let config = config_of(server);
    let path = server.state.join(FILE);
    let mut all = Collected { roots: Roots::new(&config, server), files: BTreeMap::new() };
    let is_here = |path: &Path| !is_database(server, path) && !is_of_repository(server, path);
    let unchanged = || match seen.rescan().changed_paths(seen).find(|path| is_here(path)) {
        Some(changed) => Err(format!("`{}` changed since it was loaded", changed.display())),
        None => Ok(()),
    };
    // Checked before reading, so that a retry does not read everything in vain; and again after it, since files may change meanwhile.
    unchanged()?;
    // An unusable file serves in its last good version, which is only in the old archive.
    let unusable = unusable.iter().map(|fault| Path::new(&*fault.file));
    let mut unusable = unusable.filter(|path| is_here(path)).peekable();
    if unusable.peek().is_some() {
        let earlier = open(&path, &config)?.ok_or("what they held before is gone")?;
        for path in unusable {
            let octets = earlier
                .octets(path)
                .ok_or_else(|| format!("what `{}` held before is gone", path.display()))?;
            all.take(path, octets)?;
        }
    }
    for path in seen.readable_files().filter(|path| is_here(path)) {
        all.read(path)?;
    }
    unchanged()?;
    write(all, commit, Some(&path))
        .map_err(|error| format!("`{}` cannot be written: {error}", path.display()))?;
    // If the state directory has moved, a start must not find the archive in the old one.
    let earlier = states(&config, String::new()).map(|state| state.join(FILE));
    for earlier in earlier.iter().filter(|earlier| normalize_path(earlier) != normalize_path(&path)) {
        if matches!(open(earlier, &config), Ok(Some(_))) {
            let _ = fs::remove_file(earlier);
        }
    }
    Ok(())
}

/// The path of steerdns.toml.
fn config_of(server: &ServerConfig) -> PathBuf {
    PathBuf::from(&*server.zones.span.source.path)
}

fn is_database(server: &ServerConfig, path: &Path) -> bool {
    server.geoip.databases.iter().any(|database| database.value == path)
}

/// Whether a path is in the directory of the repository. Compares it with the resolved path of that directory, since a
/// load resolves the links in the path of a working copy.
fn is_of_repository(server: &ServerConfig, path: &Path) -> bool {
    let directory = server.git.as_ref().and_then(|git| fs::canonicalize(&git.value.directory).ok());
    directory.is_some_and(|directory| path.starts_with(directory))
}

/// The last good files of a steerdns.toml, in their archive.
#[derive(Debug)]
pub struct LastGood {
    archive: Archive,
    /// The path of each file on this machine, in the order of the archive.
    paths: Vec<PathBuf>,
    server: ServerConfig,
}

/// Possible state directories: the one in this text of steerdns.toml, as far as that can be read; the default; that of packages.
fn states(config: &Path, text: String) -> [PathBuf; 3] {
    let named = |text: String| {
        server::parse_server_config(
            &Arc::new(SourceFile { path: config.to_string_lossy().into(), text }),
            &mut Vec::new(),
        )
        .state
    };
    [named(text), named(String::new()), STATE.into()]
}

/// The text of steerdns.toml; invalid UTF-8 is replaced.
fn text(config: &Path) -> String {
    read_file(config).map(|octets| String::from_utf8_lossy(&octets).into_owned()).unwrap_or_default()
}

/// A sentence about where [`find`] looked; `None`: steerdns.toml names the state directory, so it looked there.
pub fn guessed(config: &Path) -> Option<String> {
    let source = SourceFile { path: config.to_string_lossy().into(), text: text(config) };
    if server::extract_state_dir(&source).is_some() {
        return None;
    }
    let [_, beside, packaged] = states(config, String::new());
    let (beside, packaged) = (beside.display(), packaged.display());
    Some(format!(
        "the last good files were searched in `{beside}` and `{packaged}`: if the state directory is another one, restore the line `state = …` of \
         steerdns.toml"
    ))
}

/// Finds the last good files of this steerdns.toml; `None`: there is no archive.
///
/// # Errors
/// The archive cannot be used: a sentence.
pub fn find(config: &Path) -> Result<Option<LastGood>, String> {
    for path in states(config, text(config)).map(|state| state.join(FILE)) {
        let found = open(&path, config);
        let found = found.map_err(|what| format!("`{}` cannot be used: {what}", path.display()))?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Opens an archive. `None`: it does not exist, or belongs to another steerdns.toml.
fn open(path: &Path, config: &Path) -> Result<Option<LastGood>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let archive = Archive::open(path)?;
    // The archived files name commands to run, and the user to run them as. So only root's archive, or our own, is
    // trusted.
    if ![Uid::from_raw(0), Uid::effective()].contains(&archive.owner()?) {
        return Err("it belongs to another user than the one who starts this".into());
    }
    if Path::new(&archive.manifest.config) != normalize_path(config) {
        return Ok(None);
    }
    let (server, _) = super::restore::named_by(&archive, config)?;
    let roots = Roots::new(config, &server);
    let paths = archive.files.iter().map(|(place, _)| roots.path(place)).collect::<Option<_>>();
    Ok(Some(LastGood { paths: paths.ok_or("it holds files of a repository")?, archive, server }))
}

/// Calls `read` with a load of the last good versions of those GeoIP databases, geofeeds and RTT tables that cannot be
/// used now. `None`: the operator's own files have errors, too, or no other version of these files is kept.
pub fn with_earlier<T>(
    load: ConfigLoader<'_>,
    issues: &[Diagnostic],
    read: impl FnOnce(ConfigLoader<'_>) -> T,
) -> Option<T> {
    let is_own = |issue: &Diagnostic| issue.severity == Severity::Error && issue.external_file.is_none();
    let unusable: BTreeSet<&Path> =
        issues.iter().filter_map(|issue| Some(Path::new(&**issue.external_file.as_ref()?))).collect();
    if unusable.is_empty() || issues.iter().any(is_own) {
        return None;
    }
    let last = find(load.config_path).ok()??;
    let databases = unusable.iter().any(|path| is_database(&last.server, path));
    let mut files = BTreeMap::new();
    for path in unusable.into_iter().filter(|path| !is_database(&last.server, path)) {
        let before = last.octets(path)?;
        if read_file(path).is_ok_and(|now| now == before) {
            continue;
        }
        files.insert(path.to_owned(), before);
    }
    if files.is_empty() && !databases {
        return None;
    }
    if databases {
        // Compiled maps were made of databases and geofeeds together, so the geofeeds must be the old ones, too.
        let feeds = last.server.geoip.geofeeds.iter().map(|feed| &feed.value);
        files.extend(feeds.filter_map(|feed| Some((feed.clone(), last.octets(feed)?))));
    }
    let file = |path: &Path| files.get(path).map_or_else(|| read_file(path), |octets| Ok(octets.clone()));
    let disk = FileSystem { read_file: &file, ..load.file_system };
    Some(read(ConfigLoader { file_system: disk, assume_databases_unchanged: databases, ..load }))
}

impl LastGood {
    /// The content of a file.
    fn octets(&self, path: &Path) -> Option<Vec<u8>> {
        let number = self.paths.iter().position(|known| *known == normalize_path(path))?;
        self.archive.octets(number).ok()
    }

    /// Whether the last good version of a file held anything.
    pub fn held(&self, path: &Path) -> bool {
        self.octets(path).is_some_and(|octets| has_content(&octets))
    }

    /// When the archive was written, since 1970-01-01 UTC.
    pub fn made(&self) -> Duration {
        Duration::from_millis(self.archive.manifest.made_unix_ms)
    }

    /// Reads and compiles the files. The compiled maps of a missing or damaged database still serve.
    ///
    /// # Errors
    /// Errors of the files, e.g. after an upgrade, or without their repository.
    pub fn load(&self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        let (laid, server) = (Laid::new(&self.archive, &self.paths), &self.server);
        let file = |path: &Path| match is_database(server, path) || is_of_repository(server, path) {
            true => read_file(path),
            false => laid.file(path),
        };
        let listed = |directory: &Path| match is_of_repository(server, directory) {
            true => list_files(directory),
            false => laid.names(directory),
        };
        let disk = FileSystem { read_file: &file, list_dir: &listed };
        let (config, kept) = (config_of(server), Arc::default());
        let load = ConfigLoader { file_system: disk, map_cache: Some(&kept), ..ConfigLoader::new(&config) };
        let trusting =
            |issues| ConfigLoader { assume_databases_unchanged: true, ..load }.load().map_err(|_| issues);
        let mut loaded = load.load().or_else(trusting)?;
        // With a repository, its commit in force now, even if it was another one when the archive was written.
        let of_tree = loaded.server.working_copy.as_ref().and_then(|tree| tree.file_name());
        let of_tree = of_tree.map(|id| GitCommit { id: id.to_string_lossy().into(), is_modified: false });
        let kept = || self.archive.manifest.commit.clone().map(Into::into);
        loaded.plan.settings.commit = of_tree.or_else(kept);
        Ok(loaded)
    }
}
