//! Creates a backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::archive::{self, BackupManifest, MAX_FILE_BYTES};
use super::entry_path::EntryPath;
use super::last_good;
use super::owner::FileOwnership;
use super::server_dirs::ServerDirs;
use steerdns_config::diagnostic::render;
use steerdns_core::authority::plan::input::{GitCommit, VERSION};
use steerdns_core::base::time::duration_to_millis;
use steerdns_io::clock::unix_now;
use steerdns_io::load::ConfigLoader;
use steerdns_io::state;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupSummary {
    /// The number of configuration files and GeoIP databases.
    pub config_files: usize,
    /// The number of files from the state directory.
    pub state_files: usize,
    /// The number of GeoIP databases that steerdns.toml references but the backup omits.
    pub omitted_databases: usize,
    /// The path of a listener's TLS key, if the key or its certificate is unreadable. The backup then omits
    /// both.
    pub omitted_tls_key: Option<PathBuf>,
    /// The other referenced files that cannot be read.
    pub unreadable: Vec<PathBuf>,
}

/// Collects the files for a new backup in memory.
pub(super) struct FileCollector {
    pub(super) dirs: ServerDirs,
    pub(super) files: BTreeMap<EntryPath, (FileOwnership, Vec<u8>)>,
}

/// Backs up the steerdns.toml at `config`, the files that it references, and the state directory. The server
/// may be running.
///
/// The backup is written atomically to `output`, a new file that only its owner can read, or to standard
/// output if `output` is `None`. If the configuration is invalid, the error has all diagnostics.
pub fn create_backup(
    config: &Path,
    output: Option<&Path>,
    with_databases: bool,
) -> Result<BackupSummary, String> {
    if let Some(output) = output.filter(|output| output.symlink_metadata().is_ok()) {
        return Err(format!("`{}` already exists; choose a new file name for the backup", output.display()));
    }

    // Another server could not start with unusable GeoIP files, so back up their last good versions, which
    // this server is using.
    let loader = ConfigLoader::new(config);
    let named = loader.read_referenced_files_consistent().or_else(|diagnostics| {
        let retried = last_good::with_last_good_data(loader, &diagnostics, |loader| {
            loader.read_referenced_files_consistent()
        });
        retried.and_then(Result::ok).ok_or(diagnostics)
    });
    let named = named.map_err(|diagnostics| {
        let diagnostics = render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full);
        format!("cannot back up an invalid configuration:\n{diagnostics}")
    })?;

    let server = &named.server;
    let dirs = ServerDirs::new(config, server);
    let mut collector = FileCollector { dirs, files: BTreeMap::new() };
    let key = server
        .tls_identities()
        .map(|(_, _, identity)| &identity.key)
        .find(|key| !named.files.contains_key(*key));
    let omitted_tls_key = key.cloned();
    for (path, bytes) in named.files {
        collector.add_content(&path, bytes)?;
    }

    let databases = server.geoip.databases.iter().map(|path| &*path.value);
    let (databases, omitted_databases) =
        if with_databases { (databases.collect(), 0) } else { (Vec::new(), databases.count()) };
    for path in databases {
        if !collector.add_file(path)? {
            return Err(format!("GeoIP database `{}` not found", path.display()));
        }
    }

    if let Some(tree) = collector.dirs.working_copy.clone() {
        // Save all of it, because an existing working copy is assumed to be complete.
        collector.add_directory(&tree)?;
    }

    for name in state::persistent_files() {
        collector.add_file(&server.state.join(name))?;
    }
    collector.add_directory(&server.state.join(state::KEYS_DIR))?;
    // Save only keys from the key directory. A restore, or anything else, may have left other files there.
    collector.files.retain(|entry_path, _| match entry_path {
        EntryPath::StateDir(name) => !name.starts_with(state::KEYS_DIR) || state::is_key_path(name),
        _ => true,
    });

    let state_files =
        collector.files.keys().filter(|entry_path| matches!(entry_path, EntryPath::StateDir(_))).count();
    let summary = BackupSummary {
        config_files: collector.files.len() - state_files,
        state_files,
        omitted_databases,
        omitted_tls_key,
        unreadable: named.unreadable,
    };
    write_backup(collector, None, output).map_err(|error| match output {
        Some(output) => format!("cannot write `{}`: {error}", output.display()),
        None => format!("cannot write the backup to standard output: {error}"),
    })?;
    Ok(summary)
}

impl FileCollector {
    /// Does nothing if `path` has already been added.
    pub(super) fn add_content(&mut self, path: &Path, bytes: Vec<u8>) -> Result<(), String> {
        let display_path = path.display();
        let entry_path = self.dirs.entry_path(path).ok_or_else(|| {
            format!(
                "cannot back up `{display_path}`: Git's internal files and paths with control characters are \
                 not supported"
            )
        })?;
        // A deleted file that is saved in its last good version gets the owner of steerdns.toml.
        let metadata = fs::metadata(path).or_else(|_| fs::metadata(&self.dirs.config));
        let metadata = metadata.map_err(|error| format!("cannot read `{display_path}`: {error}"))?;
        self.files.entry(entry_path).or_insert_with(|| (FileOwnership::from_metadata(&metadata), bytes));
        Ok(())
    }

    /// Reads the file at `path` and adds it to the backup. Returns `false` if it does not exist.
    pub(super) fn add_file(&mut self, path: &Path) -> Result<bool, String> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(format!("cannot read `{}`: {error}", path.display())),
            Ok(read) if read as u64 > MAX_FILE_BYTES => Err(format!(
                "cannot back up `{}`: the file is larger than {} MiB",
                path.display(),
                MAX_FILE_BYTES >> 20
            )),
            Ok(_) => self.add_content(path, bytes).map(|()| true),
        }
    }

    /// Adds all files under `directory` to the backup, recursively.
    fn add_directory(&mut self, directory: &Path) -> Result<(), String> {
        let found = list_files_recursively(directory);
        let found = found.map_err(|error| format!("cannot read `{}`: {error}", directory.display()))?;
        found.iter().try_for_each(|path| self.add_file(path).map(drop))
    }
}

/// Lists the files under `directory` recursively, or none if it does not exist. Follows symlinks to files,
/// but not to directories.
fn list_files_recursively(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in walkdir::WalkDir::new(directory).min_depth(1) {
        match entry {
            Err(error) if error.io_error().is_some_and(|error| error.kind() == io::ErrorKind::NotFound) => {}
            entry => found.push(entry?.into_path()),
        }
    }
    found.retain(|path| path.is_file());
    Ok(found)
}

/// Writes the archive atomically to `output`, readable only by its owner, or to standard output if `output`
/// is `None`. `commit` is the git commit of the configuration.
pub(super) fn write_backup(
    collector: FileCollector,
    commit: Option<&GitCommit>,
    output: Option<&Path>,
) -> io::Result<()> {
    let now_ms = duration_to_millis(unix_now());
    let mut manifest = BackupManifest::new(VERSION, collector.dirs.config.to_string_lossy().into(), now_ms);
    manifest.commit = commit.cloned();
    let files: Vec<_> =
        collector.files.into_iter().map(|(entry_path, (owner, bytes))| (entry_path, owner, bytes)).collect();
    let Some(output) = output else {
        return archive::write_archive(manifest, &files, &mut io::stdout().lock());
    };
    // Another user may have left a file or a symlink under the temporary name.
    let create = |path: &Path| {
        let _ = fs::remove_file(path);
        File::options().write(true).create_new(true).mode(0o600).open(path)
    };
    state::replace_file(output, create, |file| archive::write_archive(manifest, &files, file))
}
