//! Archives the last known good configuration in the state directory, as a fallback for a start with an
//! invalid configuration.
//!
//! ```text
//! active configuration -> save -> last-good.tar -> find, load -> the same answers after a restart, whatever happened to the files
//! ```
//!
//! The archive excludes GeoIP databases and the git working copy: they are large, and are read from their
//! original locations.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::unistd::Uid;

use super::archive::BackupArchive;
use super::archive_fs::ArchiveFs;
use super::entry_path::PACKAGED_STATE_DIR;
use super::save::{FileCollector, write_backup};
use super::server_dirs::ServerDirs;
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile};
use steerdns_config::document::normalize_path;
use steerdns_config::read::FileSystem;
use steerdns_config::read::empty_file::has_content;
use steerdns_config::server::{self, ServerConfig};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::GitCommit;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_io::load::disk::{list_files, read_file};
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

/// The name of the last known good archive in the state directory.
pub(crate) const LAST_GOOD_FILE: &str = "last-good.tar";

/// `seen` describes the files as they were loaded, and `unusable` lists those whose last good version is
/// being served. An error usually means that a file has changed since it was loaded; the old archive is then
/// left in place.
pub(crate) fn save_last_good(
    server: &ServerConfig,
    seen: &FileStamps,
    commit: Option<&GitCommit>,
    unusable: &[FileFault],
) -> Result<(), String> {
    let config = config_path(server);
    let path = server.state.join(LAST_GOOD_FILE);
    let mut collector = FileCollector { dirs: ServerDirs::new(&config, server), files: BTreeMap::new() };
    let is_archived = |path: &Path| !is_geoip_database(server, path) && !is_in_repository(server, path);
    let ensure_unchanged = || match seen.rescan().changed_paths(seen).find(|path| is_archived(path)) {
        Some(changed) => Err(format!("`{}` has changed since it was loaded", changed.display())),
        None => Ok(()),
    };

    // Check before reading, so that a retry does not read everything for nothing. Check again afterward,
    // because files may change in between.
    ensure_unchanged()?;

    // The last good version of an unusable file is being served, and only the old archive has it.
    let unusable = unusable.iter().map(|fault| Path::new(&*fault.file));
    let mut unusable = unusable.filter(|path| is_archived(path)).peekable();
    if unusable.peek().is_some() {
        let previous = open_last_good(&path, &config)?
            .ok_or("some configuration files are unusable, and no last known good versions are available")?;
        for path in unusable {
            let bytes = previous.read_file(path).ok_or_else(|| {
                format!("the last known good version of `{}` is not available", path.display())
            })?;
            collector.add_content(path, bytes)?;
        }
    }

    for path in seen.readable_files().filter(|path| is_archived(path)) {
        collector.add_file(path)?;
    }
    ensure_unchanged()?;

    write_backup(collector, commit, Some(&path))
        .map_err(|error| format!("cannot write `{}`: {error}", path.display()))?;

    // If the state directory has moved, the next start must not find the archive in the old one.
    let stale = candidate_state_dirs(&config, String::new()).map(|state| state.join(LAST_GOOD_FILE));
    for stale in stale.iter().filter(|stale| normalize_path(stale) != normalize_path(&path)) {
        if matches!(open_last_good(stale, &config), Ok(Some(_))) {
            let _ = fs::remove_file(stale);
        }
    }
    Ok(())
}

fn config_path(server: &ServerConfig) -> PathBuf {
    PathBuf::from(&*server.zones.span.source.path)
}

/// Returns whether `server` lists exactly this path as a GeoIP database. Does not read the file.
fn is_geoip_database(server: &ServerConfig, path: &Path) -> bool {
    server.geoip.databases.iter().any(|database| database.value == path)
}

/// Returns whether `path` is inside the git repository's directory. Compares against the canonical path,
/// because loading resolves symlinks in the path of a working copy.
fn is_in_repository(server: &ServerConfig, path: &Path) -> bool {
    let directory = server.git.as_ref().and_then(|git| fs::canonicalize(&git.value.directory).ok());
    directory.is_some_and(|directory| path.starts_with(directory))
}

/// The archived last known good configuration for one steerdns.toml.
#[derive(Debug)]
pub(crate) struct LastGoodConfig {
    archive: BackupArchive,
    /// The local path of each file, in archive order.
    paths: Vec<PathBuf>,
    server: ServerConfig,
}

/// Returns the possible state directories: the one set in `text` (the content of steerdns.toml, as far as it
/// parses), the default, and the one that packages use.
fn candidate_state_dirs(config: &Path, text: String) -> [PathBuf; 3] {
    let state_dir = |text: String| {
        server::parse_server_config(
            &Arc::new(SourceFile { path: config.to_string_lossy().into(), text }),
            &mut Vec::new(),
        )
        .state
    };
    [state_dir(text), state_dir(String::new()), PACKAGED_STATE_DIR.into()]
}

/// Reads steerdns.toml, replacing invalid UTF-8. Returns an empty string if the file cannot be read.
fn read_config_lossy(config: &Path) -> String {
    read_file(config).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
}

/// Names the state directories in which [`find_last_good`] looked. Returns `None` if `config` is missing or sets
/// the state directory explicitly.
pub(crate) fn search_hint(config: &Path) -> Option<String> {
    let source = SourceFile { path: config.to_string_lossy().into(), text: read_config_lossy(config) };
    if !config.exists() || server::extract_state_dir(&source).is_some() {
        return None;
    }
    let [_, default_dir, packaged] = candidate_state_dirs(config, String::new());
    let default_dir = default_dir.display();
    let packaged = packaged.display();
    Some(format!(
        "no last known good configuration found in `{default_dir}` or `{packaged}`; if you use a different \
         state directory, restore the `state = …` line in steerdns.toml"
    ))
}

/// Returns `None` if there is no archive for the steerdns.toml at `config`.
pub(crate) fn find_last_good(config: &Path) -> Result<Option<LastGoodConfig>, String> {
    for path in
        candidate_state_dirs(config, read_config_lossy(config)).map(|state| state.join(LAST_GOOD_FILE))
    {
        let found = open_last_good(&path, config);
        let found = found.map_err(|reason| format!("cannot use `{}`: {reason}", path.display()))?;
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns the plan of the last good configuration, without its maps, if a TOML file has changed since.
pub(crate) fn load_replaced_plan(server: &ServerConfig) -> Option<Plan> {
    let last_good = open_last_good(&server.state.join(LAST_GOOD_FILE), &config_path(server)).ok()??;
    let mut settings =
        last_good.paths.iter().filter(|path| path.extension().is_some_and(|end| end == "toml"));
    if settings.all(|path| read_file(path).ok() == last_good.read_file(path)) {
        return None;
    }
    last_good.with_loader(|loader| loader.load_without_geo_data()).map(|(_, plan)| plan)
}

/// Returns `None` if the archive does not exist or belongs to a steerdns.toml other than `config`.
fn open_last_good(path: &Path, config: &Path) -> Result<Option<LastGoodConfig>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let archive = BackupArchive::open(path)?;
    // The archived files specify commands to run and the user to run them as, so trust only an archive owned
    // by root or by us.
    if ![Uid::from_raw(0), Uid::effective()].contains(&archive.owner_uid()?) {
        return Err("the archive must be owned by root or the current user".into());
    }
    if Path::new(&archive.manifest.config) != normalize_path(config) {
        return Ok(None);
    }
    let (server, _) = super::restore::read_server_config(&archive, config)?;
    let roots = ServerDirs::new(config, &server);
    let paths =
        archive.files.iter().map(|(entry_path, _)| roots.local_path(entry_path)).collect::<Option<_>>();
    Ok(Some(LastGoodConfig {
        paths: paths.ok_or("the archive unexpectedly contains Git repository files")?,
        archive,
        server,
    }))
}

/// Calls `read` with a loader that substitutes the last good versions of the GeoIP databases, geofeeds and
/// RTT tables that `diagnostics` reports as unusable.
///
/// Returns `None` if the operator's own files also have errors, or if no different version of the unusable
/// files is stored.
pub(crate) fn with_last_good_data<T>(
    loader: ConfigLoader<'_>,
    diagnostics: &[Diagnostic],
    read: impl FnOnce(ConfigLoader<'_>) -> T,
) -> Option<T> {
    let is_operator_error = |diagnostic: &Diagnostic| {
        diagnostic.severity == Severity::Error && diagnostic.external_file.is_none()
    };
    let unusable: BTreeSet<&Path> = diagnostics
        .iter()
        .filter_map(|diagnostic| Some(Path::new(&**diagnostic.external_file.as_ref()?)))
        .collect();
    if unusable.is_empty() || diagnostics.iter().any(is_operator_error) {
        return None;
    }

    let last_good = find_last_good(loader.config_path).ok()??;
    let has_bad_database = unusable.iter().any(|path| is_geoip_database(&last_good.server, path));
    let mut files = BTreeMap::new();
    for path in unusable.into_iter().filter(|path| !is_geoip_database(&last_good.server, path)) {
        let archived = last_good.read_file(path)?;
        if read_file(path).is_ok_and(|current| current == archived) {
            continue;
        }
        files.insert(path.to_owned(), archived);
    }
    if files.is_empty() && !has_bad_database {
        return None;
    }

    if has_bad_database {
        // Compiled maps were built from the databases and geofeeds together, so the old geofeeds must be used
        // too.
        let feeds = last_good.server.geoip.geofeeds.iter().map(|feed| &feed.value);
        files.extend(feeds.filter_map(|feed| Some((feed.clone(), last_good.read_file(feed)?))));
    }

    let file = |path: &Path| files.get(path).map_or_else(|| read_file(path), |bytes| Ok(bytes.clone()));
    let disk = FileSystem { read_file: &file, ..loader.file_system };
    Some(read(ConfigLoader { file_system: disk, assume_databases_unchanged: has_bad_database, ..loader }))
}

impl LastGoodConfig {
    /// Returns `None` if the archive lacks the file or cannot be read.
    fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        let index = self.paths.iter().position(|known| *known == normalize_path(path))?;
        self.archive.read_file(index).ok()
    }

    /// Returns whether the archived file has any content other than whitespace.
    pub(crate) fn has_content(&self, path: &Path) -> bool {
        self.read_file(path).is_some_and(|bytes| has_content(&bytes))
    }

    /// Returns Unix time.
    pub(crate) fn created_at(&self) -> Duration {
        Duration::from_millis(self.archive.manifest.made_unix_ms)
    }

    /// If a GeoIP database is missing or corrupt, the cached maps that were compiled from it are still used.
    /// The configuration can be invalid, for example after an upgrade or because its repository is gone.
    pub(crate) fn load(&self) -> Result<LoadedConfig, Vec<Diagnostic>> {
        let cache = Arc::default();
        let mut loaded = self.with_loader(|loader| {
            let loader = ConfigLoader { map_cache: Some(&cache), ..loader };
            let trusting = ConfigLoader { assume_databases_unchanged: true, ..loader };
            loader.load().or_else(|diagnostics| trusting.load().map_err(|_| diagnostics))
        })?;

        // With a repository, report the commit that is active now, even if the archive was written at a
        // different one.
        let tree_commit = loaded.server.working_copy.as_ref().and_then(|tree| tree.file_name());
        let tree_commit =
            tree_commit.map(|id| GitCommit { id: id.to_string_lossy().into(), is_modified: false });
        loaded.plan.settings.commit = tree_commit.or_else(|| self.archive.manifest.commit.clone());
        Ok(loaded)
    }

    fn with_loader<T>(&self, load: impl FnOnce(ConfigLoader<'_>) -> T) -> T {
        let archive_fs = ArchiveFs::new(&self.archive, &self.paths);
        let server = &self.server;
        let file = |path: &Path| match is_geoip_database(server, path) || is_in_repository(server, path) {
            true => read_file(path),
            false => archive_fs.read_file(path),
        };
        let list_dir = |directory: &Path| match is_in_repository(server, directory) {
            true => list_files(directory),
            false => archive_fs.list_dir(directory),
        };
        let disk = FileSystem { read_file: &file, list_dir: &list_dir };
        let config = config_path(server);
        load(ConfigLoader { file_system: disk, ..ConfigLoader::new(&config) })
    }
}
