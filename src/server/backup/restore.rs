//! Restores a backup. The archive is fully read and verified before anything is written.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use nix::fcntl::OFlag;
use serde_json::Value;

use super::append_suffix;
use super::archive::BackupArchive;
use super::archive_fs::ArchiveFs;
use super::entry_path::{EntryPath, PACKAGED_STATE_DIR};
use super::last_good;
use super::owner::FileOwnership;
use super::server_dirs::ServerDirs;
use steerdns_config::diagnostic::SourceFile;
use steerdns_config::diagnostic::render;
use steerdns_config::document::normalize_path;
use steerdns_config::read::{FileSystem, has_config_extension};
use steerdns_config::server::git::CURRENT_LINK;
use steerdns_config::server::{self, ServerConfig};
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_and_more;
use steerdns_io::git::mirror::GitMirror;
use steerdns_io::load::disk::list_files;
use steerdns_io::load::{ConfigFileSet, ConfigLoader};
use steerdns_io::state;

/// The suffix of existing files that a restore moves aside. A number is added if an earlier restore already
/// used it.
const DISPLACED_SUFFIX: &str = ".before-restore";
/// The suffix of files that a restore is still writing.
const TEMP_SUFFIX: &str = ".restoring";
/// Where `steerdns-rtt` delivers the RTT table by default.
const RTT_JOB_DIR: &str = "/var/lib/steerdns-rtt";

/// A verified backup, and the local paths to restore its files to.
#[derive(Debug)]
pub struct RestorePlan {
    archive: BackupArchive,
    /// The destination of each file in the archive.
    paths: Vec<PathBuf>,
    server: ServerConfig,
    state_dir: PathBuf,
    /// The git mirror and commit ID of the working copy to activate.
    commit: Option<(GitMirror, String)>,
    /// Whether a listener's certificate or key would be written outside the allowed directories.
    is_certificate_outside: bool,
}

/// Verifies the archive and resolves the destination of each file, without writing anything.
///
/// steerdns.toml is restored to `config`. The other files go next to it or to the paths that it specifies,
/// but only inside its directory, `/var/lib/steerdns`, `/var/lib/steerdns-rtt`, and `allowed_dirs`.
pub fn plan_restore(backup: &Path, config: &Path, allowed_dirs: &[PathBuf]) -> Result<RestorePlan, String> {
    let try_plan = || {
        let archive = BackupArchive::open(backup)?;
        let (server, commit) = read_server_config(&archive, config)?;
        let roots = ServerDirs::new(config, &server);
        let (paths, is_certificate_outside) =
            resolve_destinations(&archive, &roots, allowed_dirs, &tls_file_paths(&server))?;
        let server = load_and_validate(&archive, &paths, &roots, server.working_copy.as_deref())?;
        Ok(RestorePlan { state_dir: roots.state_dir, archive, paths, server, commit, is_certificate_outside })
    };
    try_plan().map_err(|reason: String| format!("cannot restore `{}`: {reason}", backup.display()))
}

/// Parses the archive's steerdns.toml as if it were at `config`. Also returns the git mirror and commit ID of
/// the archived working copy, if any.
pub(super) fn read_server_config(
    archive: &BackupArchive,
    config: &Path,
) -> Result<(ServerConfig, Option<(GitMirror, String)>), String> {
    let index = archive.files.iter().position(|(entry_path, _)| *entry_path == EntryPath::Config);
    let text = archive
        .read_file(index.ok_or("the archive does not contain steerdns.toml")?)
        .map_err(|error| error.to_string())?;
    let text = String::from_utf8(text).map_err(|_| "the archived steerdns.toml is not valid UTF-8")?;
    let source = SourceFile { path: config.to_string_lossy().into(), text };
    // Errors in this file are reported later, with those of the other files.
    let mut server = server::parse_server_config(&Arc::new(source), &mut Vec::new());
    let id = archive.files.iter().find_map(|(entry_path, _)| match entry_path {
        EntryPath::WorkingCopy(id, _) => Some(id.clone()),
        _ => None,
    });
    let commit = server.git.as_ref().zip(id).map(|(git, id)| (GitMirror::new(git.value.clone(), None), id));
    server.working_copy = commit.as_ref().map(|(mirror, id)| mirror.working_copy_path(id));
    Ok((server, commit))
}

/// Returns the absolute paths of the listeners' certificates and keys.
fn tls_file_paths(server: &ServerConfig) -> Vec<PathBuf> {
    let paths = server.tls_identities().flat_map(|(_, _, tls)| [&tls.certificate, &tls.key]);
    paths.map(|path| normalize_path(path)).collect()
}

/// Returns the path to which each file in the backup `archive` is restored, and whether any of `tls_paths`
/// (the certificate and key) is outside the allowed directories. In that case the restore skips the TLS files
/// instead of failing.
///
/// Hidden files must be inside `allowed_dirs`, because the configuration may be in a home directory, where
/// `.ssh` or `.profile` would give an attacker control.
fn resolve_destinations(
    archive: &BackupArchive,
    roots: &ServerDirs,
    allowed_dirs: &[PathBuf],
    tls_paths: &[PathBuf],
) -> Result<(Vec<PathBuf>, bool), String> {
    let default_dirs = [&*roots.config_dir, Path::new(PACKAGED_STATE_DIR)];
    let allowed_dirs: Vec<PathBuf> = allowed_dirs.iter().map(|directory| normalize_path(directory)).collect();

    let mut paths = Vec::new();
    let mut is_certificate_outside = false;
    for (entry_path, _) in &archive.files {
        let path = roots.local_path(entry_path).ok_or_else(|| {
            format!("`{entry_path}` belongs to a Git repository that is not configured in steerdns.toml")
        })?;

        // A working copy may contain hidden files, because it has its own directory.
        let allow_hidden = matches!(entry_path, EntryPath::Config | EntryPath::WorkingCopy(..));
        let is_permitted = |relative: &Path| allow_hidden || !is_hidden(relative);
        let is_allowed = default_dirs.iter().any(|root| path.strip_prefix(root).is_ok_and(is_permitted));
        let is_allowed = is_allowed
            || is_rtt_table_path(&path)
            || allowed_dirs.iter().any(|root| path.starts_with(root))
            || is_mounted_copy(archive, paths.len(), &path);

        if !is_allowed && tls_paths.contains(&path) {
            is_certificate_outside = true;
        } else if !is_allowed && is_unwritable(&path) && is_readable_file(&path) {
            return Err(describe_unwritable(&path, "differs from the backup"));
        } else if !is_allowed {
            let directory = path.parent().unwrap_or(Path::new("/")).display();
            let path = path.display();
            return Err(format!(
                "`{path}` is hidden or outside the allowed directories; to restore this file, add \
                 `--into {directory}`"
            ));
        }
        paths.push(path);
    }

    if paths.iter().collect::<BTreeSet<_>>().len() < paths.len() {
        return Err("two files in the archive have the same destination".into());
    }
    Ok((paths, is_certificate_outside))
}

/// Returns whether `path` is a visible file directly in [`RTT_JOB_DIR`]. The subdirectories hold the job's SSH
/// keys and working files, and its user could replace one with a symlink, which root would follow.
fn is_rtt_table_path(path: &Path) -> bool {
    path.parent() == Some(Path::new(RTT_JOB_DIR)) && !is_hidden(path)
}

/// Returns whether `path` is in a read-only directory, such as a ConfigMap, and equals the archive's file `index`.
fn is_mounted_copy(archive: &BackupArchive, index: usize, path: &Path) -> bool {
    let directory = path.parent().unwrap_or(Path::new("/"));
    let is_read_only = fs::metadata(directory).is_ok_and(|metadata| metadata.permissions().readonly())
        || is_unwritable(path);
    is_read_only
        && path.is_file()
        && fs::read(path).is_ok_and(|bytes| archive.read_file(index).is_ok_and(|saved| saved == bytes))
}

/// Returns whether this user cannot replace the existing file `path`. Even on a read-only mount, the error can be EACCES.
fn is_unwritable(path: &Path) -> bool {
    rustix::fs::access(path.parent().unwrap_or(Path::new("/")), rustix::fs::Access::WRITE_OK).is_err()
}

fn is_readable_file(path: &Path) -> bool {
    path.is_file() && File::open(path).is_ok()
}

fn describe_unwritable(path: &Path, problem: &str) -> String {
    format!(
        "`{}` {problem}, and its directory is not writable; make the directory match the backup, or run the \
         command with write access",
        path.display()
    )
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|part| part.as_encoded_bytes().starts_with(b"."))
}

/// Loads the configuration from `archive` the way a server will after the restore. `tree` is the git working
/// copy, if any. Also fails if the archive has a file that is neither referenced by the configuration nor a
/// known state file.
fn load_and_validate(
    archive: &BackupArchive,
    paths: &[PathBuf],
    roots: &ServerDirs,
    tree: Option<&Path>,
) -> Result<ServerConfig, String> {
    let archive_fs = ArchiveFs::new(archive, paths);
    let file = |path: &Path| archive_fs.read_file(path);
    let names = |directory: &Path| archive_fs.list_dir(directory);
    let disk = FileSystem { read_file: &file, list_dir: &names };

    let referenced =
        ConfigLoader { working_copy: tree, ..ConfigLoader::from_file_system(disk, &roots.config) }
            .read_referenced_files();
    let ConfigFileSet { server, files, .. } = referenced.map_err(|diagnostics| {
        let diagnostics = render::render_diagnostics(&diagnostics, render::DiagnosticFormat::Full);
        let original_path = Path::new(&archive.manifest.config);
        let hint = match original_path == roots.config {
            true => String::new(),
            false => {
                format!(
                    "the configuration was backed up from `{}`; check for absolute paths that need updating",
                    format_value(&original_path.to_string_lossy())
                )
            }
        };
        format!("the archived configuration is invalid:\n{diagnostics}{hint}")
    })?;

    let databases = server.geoip.databases.iter().map(|path| normalize_path(&path.value));
    let referenced: BTreeSet<PathBuf> =
        files.keys().map(|path| normalize_path(path)).chain(databases).collect();
    let mut destinations = archive.files.iter().map(|(entry_path, _)| entry_path).zip(paths);
    let unreferenced = destinations.find(|(entry_path, path)| {
        let is_expected = match entry_path {
            EntryPath::Config | EntryPath::WorkingCopy(..) => true,
            EntryPath::StateDir(name) => {
                state::persistent_files().any(|file| file == name) || state::is_key_path(name)
            }
            EntryPath::ConfigDir(_) | EntryPath::Absolute(_) => false,
        };
        !is_expected && !referenced.contains(*path)
    });
    match unreferenced {
        Some((entry_path, _)) => Err(format!(
            "unexpected file `{entry_path}` in the archive (not a state file and not referenced by the \
             configuration)"
        )),
        None => Ok(server),
    }
}

impl RestorePlan {
    /// Counts the files that will be restored. `replace` affects whether the TLS certificate and key are
    /// skipped.
    pub fn file_count(&self, replace: bool) -> usize {
        self.paths.len() - self.skipped_tls_files(replace).len()
    }

    /// Returns the paths of the archived certificates and keys if the restore will skip them.
    ///
    /// Both are skipped if their directory is not allowed, or if either already exists and `replace` is
    /// false, because certificates are then managed by other means.
    pub fn skipped_tls_files(&self, replace: bool) -> Vec<&Path> {
        let tls_paths = tls_file_paths(&self.server);
        let archived = || self.paths.iter().filter(|path| tls_paths.contains(path));
        let skip =
            self.is_certificate_outside || !replace && archived().any(|path| path.symlink_metadata().is_ok());
        if skip { archived().map(|path| &**path).collect() } else { Default::default() }
    }

    /// Returns the paths that the restore neither writes nor moves aside.
    fn untouched_files(&self, replace: bool) -> BTreeSet<&Path> {
        let mounted = self
            .paths
            .iter()
            .enumerate()
            .filter(|(index, path)| is_mounted_copy(&self.archive, *index, path));
        mounted.map(|(_, path)| &**path).chain(self.skipped_tls_files(replace)).collect()
    }

    /// Returns when the backup was created, as Unix time.
    pub fn created_at(&self) -> Duration {
        Duration::from_millis(self.archive.manifest.made_unix_ms)
    }

    pub fn created_by(&self) -> &str {
        &self.archive.manifest.made_by
    }

    /// Returns the GeoIP databases that the archived steerdns.toml references, but that are neither in the
    /// backup nor on this machine.
    pub fn missing_databases(&self) -> Vec<&Path> {
        let databases = self.server.geoip.databases.iter().map(|path| &*path.value);
        databases.filter(|path| !path.exists() && !self.paths.contains(&normalize_path(path))).collect()
    }

    /// Returns a user who owned archived files but does not exist on this machine. Those files will belong to
    /// the user who restores them.
    pub fn unknown_user(&self) -> Option<&str> {
        self.archive.manifest.files.iter().find_map(|file| file.owner.unknown_user())
    }

    /// Restores all files except [`RestorePlan::skipped_tls_files`] and identical ones in read-only directories.
    ///
    /// Writes each to a temporary file, and renames them once all are on disk, steerdns.toml last. With
    /// `replace`, first moves conflicting files aside: those at the destination paths, and others that a
    /// server would read as zones or state. Appends `audit_entry` to the restored audit log, unless the
    /// backup has no state files.
    ///
    /// # Errors
    /// Nothing has changed, unless the message says otherwise.
    pub fn execute(&self, replace: bool, audit_entry: &Value) -> Result<(), String> {
        // The lock also keeps a server from starting meanwhile.
        let state_lock = state::StateDirLock::acquire_exclusive(&self.state_dir);
        if state_lock.is_err() {
            return Err(format!(
                "a running server or another restore is using the state directory {:?}; stop the server first",
                self.state_dir
            ));
        }
        if let Some(link) = self.find_symlinked_dir() {
            let link = link.display();
            return Err(format!(
                "`{link}` is a symlink and could point to another user's files; remove it first"
            ));
        }

        let conflicts =
            self.find_conflicts(replace).map_err(|error| format!("cannot list existing files: {error}"))?;
        if let Some(path) = conflicts.iter().find(|path| is_unwritable(path)) {
            let problem = match self.paths.contains(path) {
                true if is_readable_file(path) => "differs from the backup",
                true => "cannot be read",
                false => "is not in the backup",
            };
            return Err(describe_unwritable(path, problem));
        }
        if let (Some(first), false) = (conflicts.first(), replace) {
            let more = format_and_more(conflicts.len() - 1);
            let first = first.display();
            return Err(format!(
                "`{first}` already exists{more}; use `--replace` to rename existing files to \
                 `*{DISPLACED_SUFFIX}` and continue"
            ));
        }

        let mut created = CreatedPaths::default();
        if let Err(reason) = self.write_temp_files(replace, audit_entry, &mut created) {
            created.remove_all();
            return Err(format!("{reason}; nothing was changed"));
        }

        let displaced_suffix = unused_suffix(&conflicts);
        let move_into_place = || -> io::Result<()> {
            for path in &conflicts {
                fs::rename(path, append_suffix(path, &displaced_suffix))?;
            }
            if let Some((mirror, id)) = &self.commit {
                mirror.set_active_commit(id)?;
            }
            fs::create_dir_all(&self.server.zones.value)?;
            // steerdns.toml is first in the archive. Rename it last, because no server starts without it.
            for path in created.files.iter().rev() {
                fs::rename(append_suffix(path, TEMP_SUFFIX), path)?;
                File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()?;
            }
            Ok(())
        };
        move_into_place().map_err(|error| {
            format!(
                "the backup was only partially restored: {error}; the original files were renamed to \
                 `*{displaced_suffix}`; to finish restoring, run the command again with `--replace`"
            )
        })
    }

    /// Returns a directory under the state directory that is a symlink, if any.
    ///
    /// The server's user owns the state directory and could point the link anywhere, and root would follow
    /// it. The state directory itself may be a symlink, as with systemd's `DynamicUser`.
    fn find_symlinked_dir(&self) -> Option<PathBuf> {
        let git = self.state_dir.join("git");
        let git_entries =
            fs::read_dir(&git).into_iter().flatten().flatten().map(|dir_entry| dir_entry.path());
        let git_entries = git_entries.filter(|path| !path.ends_with(CURRENT_LINK));
        let is_in_state_dir = |path: &&Path| path.starts_with(&self.state_dir) && **path != *self.state_dir;
        let ancestors = self.paths.iter().flat_map(|path| path.ancestors().skip(1)).filter(is_in_state_dir);
        let known_dirs = [self.state_dir.join(state::KEYS_DIR), git.clone()].into_iter().chain(git_entries);
        known_dirs
            .chain(ancestors.map(Path::to_owned))
            .find(|path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_symlink()))
    }

    /// Returns the files at the destination paths, and others that a server would read as zones or state.
    /// `replace` affects whether the TLS certificate and key are skipped.
    fn find_conflicts(&self, replace: bool) -> io::Result<BTreeSet<PathBuf>> {
        let mut conflicts: BTreeSet<PathBuf> =
            self.paths.iter().filter(|path| path.symlink_metadata().is_ok()).cloned().collect();
        let zones = normalize_path(&self.server.zones.value);
        let zone_files =
            list_files(&zones).unwrap_or_default().into_iter().filter(|name| has_config_extension(name));
        conflicts.extend(zone_files.map(|name| zones.join(name)));
        // The previous last known good configuration must not come back either.
        let state_files = state::persistent_files()
            .chain([last_good::LAST_GOOD_FILE])
            .map(|name| self.state_dir.join(name));
        conflicts.extend(state_files.filter(|path| path.symlink_metadata().is_ok()));
        // Leftover DNSSEC keys would sign alongside those from the backup.
        let keys = self.state_dir.join(state::KEYS_DIR);
        let key_files = list_files(&keys).unwrap_or_default().into_iter().map(|name| keys.join(name));
        conflicts.extend(key_files.filter(|path| !is_left_by_restore(path)));

        let untouched = self.untouched_files(replace);
        conflicts.retain(|path| !untouched.contains(&**path));
        Ok(conflicts)
    }

    /// Also appends `audit_entry` to the restored audit log. Records the new paths in `created`, for cleanup
    /// after a failure.
    fn write_temp_files(
        &self,
        replace: bool,
        audit_entry: &Value,
        created: &mut CreatedPaths,
    ) -> Result<(), String> {
        let skipped = self.untouched_files(replace);
        let mut write = |index: usize, path: &Path, bytes: io::Result<Vec<u8>>| {
            let owner = &self.archive.manifest.files[index].owner;
            let result = bytes.and_then(|bytes| self.write_temp_file(path, &bytes, owner, created));
            result.map_err(|error| format!("cannot write `{}`: {error}", path.display()))
        };
        let log = self.state_dir.join(state::AUDIT_FILE);
        for (index, path) in self.paths.iter().enumerate().filter(|(_, path)| !skipped.contains(&***path)) {
            let mut bytes = self.archive.read_file(index);
            if *path == log {
                bytes = bytes.map(|saved| append_audit_entry(saved, audit_entry));
            }
            write(index, path, bytes)?;
        }
        if self.paths.contains(&log) {
            return Ok(());
        }
        // A new audit log gets the owner of the other state files.
        match self.paths.iter().position(|path| path.starts_with(&self.state_dir)) {
            Some(index) => write(index, &log, Ok(append_audit_entry(Vec::new(), audit_entry))),
            None => Ok(()),
        }
    }

    /// Writes next to the destination `path`, creating missing directories. Records the new paths in
    /// `created`, for cleanup after a failure.
    fn write_temp_file(
        &self,
        path: &Path,
        bytes: &[u8],
        owner: &FileOwnership,
        created: &mut CreatedPaths,
    ) -> io::Result<()> {
        if path.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let directory = path.parent().unwrap_or(Path::new("/"));
        let missing: Vec<&Path> = directory.ancestors().take_while(|directory| !directory.exists()).collect();
        for directory in missing.into_iter().rev() {
            let mode = if directory.starts_with(&self.state_dir) { 0o700 } else { 0o755 };
            DirBuilder::new().mode(mode).create(directory)?;
            created.directories.push(directory.to_owned());
            // Someone may have replaced the new directory with a symlink.
            let new_dir =
                File::options().read(true).custom_flags(OFlag::O_NOFOLLOW.bits()).open(directory)?;
            owner.apply_owner(&new_dir)?;
        }
        let temp_path = append_suffix(path, TEMP_SUFFIX);
        let _ = fs::remove_file(&temp_path);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temp_path)?;
        created.files.push(path.to_owned());
        file.write_all(bytes)?;
        if path.starts_with(&self.state_dir) {
            // Backdate state files. In a fleet the newest version of a key wins, and other servers may have
            // changed it since the backup. Also, startup compares the system clock with the newest state
            // file.
            file.set_modified(UNIX_EPOCH + self.created_at())?;
        }
        owner.apply_owner(&file)?;
        // Set permissions after the owner, so that no other user can read the file in between.
        owner.apply_permissions(&file)?;
        file.sync_all()
    }
}

/// Returns `log` with `audit_entry` appended. Starts a new line first if a power failure left the last one
/// incomplete.
fn append_audit_entry(mut log: Vec<u8>, audit_entry: &Value) -> Vec<u8> {
    if log.last().is_some_and(|last| *last != b'\n') {
        log.push(b'\n');
    }
    log.extend(format!("{audit_entry}\n").into_bytes());
    log
}

fn is_left_by_restore(path: &Path) -> bool {
    let suffix = format!(".{}", path.extension().unwrap_or_default().display());
    suffix.starts_with(DISPLACED_SUFFIX) || suffix == TEMP_SUFFIX
}

/// Returns a suffix with which `conflicts` can be moved aside without overwriting any that an earlier restore
/// moved.
fn unused_suffix(conflicts: &BTreeSet<PathBuf>) -> String {
    let is_free = |suffix: &String| {
        conflicts.iter().all(|path| append_suffix(path, suffix).symlink_metadata().is_err())
    };
    let numbered = (2..).map(|index: u32| format!("{DISPLACED_SUFFIX}-{index}"));
    std::iter::once(DISPLACED_SUFFIX.to_owned())
        .chain(numbered)
        .find(is_free)
        .expect("an unused file name suffix should exist")
}

#[derive(Default)]
struct CreatedPaths {
    /// The final path of each file. Until all files are written, its name ends in [`TEMP_SUFFIX`].
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
}

impl CreatedPaths {
    /// Ignores errors.
    fn remove_all(&self) {
        self.files.iter().for_each(|path| _ = fs::remove_file(append_suffix(path, TEMP_SUFFIX)));
        self.directories.iter().rev().for_each(|path| _ = fs::remove_dir(path));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use serde_json::json;

    use super::*;
    use crate::backup::create_backup;

    /// Creates a server's files in `directory` and backs them up. Returns the paths of steerdns.toml and the
    /// backup.
    fn create_test_backup(directory: &Path) -> [PathBuf; 2] {
        let path = |name: &str| directory.join(name);
        fs::create_dir(path("zones")).unwrap();
        fs::create_dir(path("state")).unwrap();
        let zone = "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
        fs::write(path("zones/live.example.com.zone"), zone).unwrap();
        fs::write(path("steerdns.toml"), "listen = [\"127.0.0.1:0\"]\n").unwrap();
        fs::write(path("state/audit.jsonl"), "{\"number\": 1}\n{\"numb").unwrap();
        let config = path("steerdns.toml");
        let backup = path("backup.tar");
        create_backup(&config, Some(&backup), false).unwrap();
        [config, backup]
    }

    #[test]
    fn restore_does_not_follow_symlinks_in_the_state_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let [config, backup] = create_test_backup(directory.path());
        fs::create_dir(path("etc")).unwrap();
        fs::write(path("etc/passwd"), "x").unwrap();
        let restore = || plan_restore(&backup, &config, &[]).unwrap().execute(true, &json!({}));
        fs::create_dir(path("state/git")).unwrap();
        for name in ["state/keys", "state/git/trees"] {
            symlink(path("etc"), path(name)).unwrap();
            let message = restore().unwrap_err();
            assert!(message.contains(name) && message.contains("is a symlink"), "{message}");
            assert!(path("etc/passwd").exists());
            fs::remove_file(path(name)).unwrap();
        }
        fs::rename(path("state"), path("elsewhere")).unwrap();
        symlink(path("elsewhere"), path("state")).unwrap();
        restore().unwrap();
    }

    #[test]
    fn rtt_table_may_be_restored_but_not_the_private_files_of_its_job() {
        assert!(is_rtt_table_path(Path::new("/var/lib/steerdns-rtt/rtt.csv")));

        for path in [
            "/var/lib/steerdns-rtt",
            "/var/lib/steerdns-rtt/.gitconfig",
            "/var/lib/steerdns-rtt/.ssh/authorized_keys",
            "/var/lib/steerdns-rtt/work/rtt.csv",
            "/var/lib/steerdns-rtt2/rtt.csv",
        ] {
            assert!(!is_rtt_table_path(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn restore_displaces_keys_but_not_the_files_of_earlier_restores() {
        let directory = tempfile::tempdir().unwrap();
        let [config, backup] = create_test_backup(directory.path());
        let keys = directory.path().join("state/keys");
        fs::create_dir(&keys).unwrap();
        fs::write(keys.join("K.key.restoring"), "").unwrap();
        for _ in 0..2 {
            fs::write(keys.join("K.key"), "").unwrap();
            plan_restore(&backup, &config, &[]).unwrap().execute(true, &json!({})).unwrap();
        }
        let mut names = list_files(&keys).unwrap();
        names.sort();
        assert_eq!(names, ["K.key.before-restore", "K.key.before-restore-2", "K.key.restoring"]);
    }

    #[test]
    fn restore_is_audited_even_if_the_saved_log_ends_mid_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let [config, backup] = create_test_backup(directory.path());
        let audit_entry = json!({ "number": 2 });
        plan_restore(&backup, &config, &[]).unwrap().execute(true, &audit_entry).unwrap();
        assert_eq!(
            state::read_audit_entries(&path("state"), 10).unwrap(),
            [json!({ "number": 1 }), audit_entry]
        );
    }
}
