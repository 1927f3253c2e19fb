//! Restoring a backup: it is read and checked completely before anything is written.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use nix::fcntl::OFlag;
use serde_json::Value;

use super::archive::Archive;
use super::laid::Laid;
use super::last_good;
use super::owner::Owner;
use super::place::{Place, STATE};
use super::roots::Roots;
use super::with_ending;
use crate::files::diagnostic::SourceFile;
use crate::files::diagnostic::render;
use crate::files::document::normalize_path;
use crate::files::read::{FileSystem, has_config_extension};
use crate::files::server::git::CURRENT_LINK;
use crate::files::server::{self, ServerConfig};
use crate::files::text::wording::format_value;
use crate::io::admin::control;
use crate::io::git::mirror::GitMirror;
use crate::io::load::disk::list_files;
use crate::io::load::{ConfigFileSet, ConfigLoader};
use crate::io::state;

/// The ending of files that a restore put aside, with a number if an earlier restore did so, too.
const ASIDE: &str = ".before-restore";
/// The ending of files that a restore is writing.
const FRESH: &str = ".restoring";

/// A checked backup, and the paths of its files here.
#[derive(Debug)]
pub struct Plan {
    archive: Archive,
    /// The path of each file of the archive.
    paths: Vec<PathBuf>,
    server: ServerConfig,
    state: PathBuf,
    /// The working copy that will be in force.
    commit: Option<(GitMirror, String)>,
    /// Whether the certificate of `[https]` or its key would go to a directory that was not allowed.
    is_certificate_outside: bool,
}

/// Reads and checks a backup, and finds the path of each file. `config` becomes the path of steerdns.toml; the other
/// files go beside it or where it names them, but only into its directory, `/var/lib/steerdns`, and `into`. Writes
/// nothing.
///
/// # Errors
/// The backup cannot be restored: a sentence.
pub fn plan(backup: &Path, config: &Path, into: &[PathBuf]) -> Result<Plan, String> {
    let planned = || {
        let archive = Archive::open(backup)?;
        let (server, commit) = named_by(&archive, config)?;
        let roots = Roots::new(config, &server);
        let (paths, is_certificate_outside) = paths(&archive, &roots, into, &identity(&server))?;
        let server = loaded(&archive, &paths, &roots, server.working_copy.as_deref())?;
        Ok(Plan { state: roots.state, archive, paths, server, commit, is_certificate_outside })
    };
    planned().map_err(|what: String| format!("`{}` cannot be restored: {what}", backup.display()))
}

/// Reads the steerdns.toml of an archive as it will be at `config`; and the mirror and commit of its working copy, if it has one.
pub(super) fn named_by(
    archive: &Archive,
    config: &Path,
) -> Result<(ServerConfig, Option<(GitMirror, String)>), String> {
    let number = archive.files.iter().position(|(place, _)| *place == Place::Config);
    let text = archive.octets(number.ok_or("it has no steerdns.toml")?).map_err(|error| error.to_string())?;
    let text = String::from_utf8(text).map_err(|_| "its steerdns.toml is not UTF-8 text")?;
    let source = SourceFile { path: config.to_string_lossy().into(), text };
    // Its errors are reported with those of the other files.
    let mut server = server::parse_server_config(&Arc::new(source), &mut Vec::new());
    let id = archive.files.iter().find_map(|(place, _)| match place {
        Place::Tree(id, _) => Some(id.clone()),
        _ => None,
    });
    let commit = server.git.as_ref().zip(id).map(|(git, id)| (GitMirror::new(git.value.clone(), None), id));
    server.working_copy = commit.as_ref().map(|(mirror, id)| mirror.working_copy_path(id));
    Ok((server, commit))
}

/// The certificate of `[https]` and its key, if there are any.
fn identity(server: &ServerConfig) -> Vec<PathBuf> {
    server
        .tls_identity()
        .map_or_else(Vec::new, |own| [&own.certificate, &own.key].map(|path| normalize_path(path)).into())
}

/// The path of each file; and whether one of `identity` is outside the allowed directories: the restore then leaves
/// those files out, and is not refused. Hidden files need `into`: the directory may be a home, where `.ssh` and
/// `.profile` would give an attacker control.
fn paths(
    archive: &Archive,
    roots: &Roots,
    into: &[PathBuf],
    identity: &[PathBuf],
) -> Result<(Vec<PathBuf>, bool), String> {
    let own = [&*roots.beside, Path::new(STATE)];
    let into: Vec<PathBuf> = into.iter().map(|directory| normalize_path(directory)).collect();
    let (mut paths, mut is_certificate_outside) = (Vec::new(), false);
    for (place, _) in &archive.files {
        let path = roots.path(place).ok_or_else(|| format!("`{place}` is of no repository that it names"))?;
        // A working copy may have hidden files, since it is in a directory of its own.
        let may_hide = matches!(place, Place::Config | Place::Tree(..));
        let is_own = |below: &Path| may_hide || !is_hidden(below);
        let is_allowed = own.iter().any(|root| path.strip_prefix(root).is_ok_and(is_own));
        let is_allowed = is_allowed || into.iter().any(|root| path.starts_with(root));
        if !is_allowed && identity.contains(&path) {
            is_certificate_outside = true;
        } else if !is_allowed {
            let (path, directory) = (path.display(), path.parent().unwrap_or(Path::new("/")).display());
            return Err(format!(
                "`{path}` is of another directory, or hidden; if that is right, add `--into {directory}`"
            ));
        }
        paths.push(path);
    }
    if paths.iter().collect::<BTreeSet<_>>().len() < paths.len() {
        return Err("two of its files come to the same place".into());
    }
    Ok((paths, is_certificate_outside))
}

/// Whether a file, or a directory that it is in, is hidden.
fn is_hidden(path: &Path) -> bool {
    path.iter().any(|part| part.as_encoded_bytes().starts_with(b"."))
}

/// Loads the files from the archive as a server will once they are restored.
fn loaded(
    archive: &Archive,
    paths: &[PathBuf],
    roots: &Roots,
    tree: Option<&Path>,
) -> Result<ServerConfig, String> {
    let laid = Laid::new(archive, paths);
    let (file, names) = (|path: &Path| laid.file(path), |directory: &Path| laid.names(directory));
    let disk = FileSystem { read_file: &file, list_dir: &names };
    let named = ConfigLoader { working_copy: tree, ..ConfigLoader::from_file_system(disk, &roots.config) }
        .read_referenced_files();
    let ConfigFileSet { server, files } = named.map_err(|issues| {
        let issues = render::render_diagnostics(&issues, render::DiagnosticFormat::Full);
        let was = Path::new(&archive.manifest.config);
        let moved = match was == roots.config {
            true => String::new(),
            false => {
                format!(
                    "it was `{}`: does it name files from the root on?",
                    format_value(&was.to_string_lossy())
                )
            }
        };
        format!("no server could start with it:\n{issues}{moved}")
    })?;
    let databases = server.geoip.databases.iter().map(|path| normalize_path(&path.value));
    let named: BTreeSet<PathBuf> = files.keys().map(|path| normalize_path(path)).chain(databases).collect();
    let mut written = archive.files.iter().map(|(place, _)| place).zip(paths);
    let unnamed = written.find(|(place, path)| {
        let is_kept = match place {
            Place::Config | Place::Tree(..) => true,
            Place::State(name) => state::PERSISTENT_FILES.contains(&&**name) || state::is_key_path(name),
            Place::Beside(_) | Place::Machine(_) => false,
        };
        !is_kept && !named.contains(*path)
    });
    match unnamed {
        Some((place, _)) => {
            Err(format!("it holds `{place}`, which its steerdns.toml does not lead to, and no server keeps"))
        }
        None => Ok(server),
    }
}

impl Plan {
    /// The number of files that are restored.
    pub fn files(&self, replaces: bool) -> usize {
        self.paths.len() - self.left(replaces).len()
    }

    /// The certificate of `[https]` and its key, if the backup has them and the restore leaves both out: their
    /// directory was not allowed; or one of them exists, since other means manage certificates here, and `replaces` is
    /// false.
    pub fn left(&self, replaces: bool) -> Vec<&Path> {
        let identity = identity(&self.server);
        let own = || self.paths.iter().filter(|path| identity.contains(path));
        let stay =
            self.is_certificate_outside || !replaces && own().any(|path| path.symlink_metadata().is_ok());
        own().filter(|_| stay).map(|path| &**path).collect()
    }

    /// When the backup was made, since 1970-01-01 UTC.
    pub fn made(&self) -> Duration {
        Duration::from_millis(self.archive.manifest.made_unix_ms)
    }

    /// The version of steerdns that made the backup.
    pub fn made_by(&self) -> &str {
        &self.archive.manifest.made_by
    }

    /// GeoIP databases that the backup's steerdns.toml names, and that are neither in the backup nor on this machine.
    pub fn missing(&self) -> Vec<&Path> {
        let databases = self.server.geoip.databases.iter().map(|path| &*path.value);
        databases.filter(|path| !path.exists() && !self.paths.contains(&normalize_path(path))).collect()
    }

    /// A user who owned files of the backup, and is unknown here: these files then belong to whoever restores them.
    pub fn unknown_user(&self) -> Option<&str> {
        self.archive.manifest.files.iter().find_map(|file| file.owner.unknown_user())
    }

    /// Restores all files but [`Plan::left`]: writes each beside its path, and once all are on the disk, renames them,
    /// steerdns.toml last. With `replaces`, puts aside before that what is in the way: files at these paths, and others
    /// that a server would read as zones or as state. Adds `entry` to the restored audit log, unless the backup has
    /// nothing of the state directory.
    ///
    /// # Errors
    /// A sentence. Unless it says otherwise, nothing has changed.
    pub fn carry_out(&self, replaces: bool, entry: &Value) -> Result<(), String> {
        if control::is_server_reachable(&self.state) {
            return Err(format!("a server runs with `state = {:?}`: stop it first", self.state));
        }
        if let Some(link) = self.link() {
            let link = link.display();
            return Err(format!("`{link}` is a link, which may lead to files of others: remove it first"));
        }
        let there =
            self.there(replaces).map_err(|error| format!("existing files cannot be listed: {error}"))?;
        if let (Some(first), false) = (there.first(), replaces) {
            let more =
                if there.len() > 1 { format!(" (and {} more)", there.len() - 1) } else { String::new() };
            let first = first.display();
            return Err(format!(
                "`{first}` exists already{more}; `--replace` renames existing files to `*{ASIDE}`"
            ));
        }
        let mut made = Made::default();
        if let Err(what) = self.write_all(replaces, entry, &mut made) {
            made.undo();
            return Err(format!("{what}; nothing was changed"));
        }
        let aside = aside(&there);
        let in_place = || -> io::Result<()> {
            for path in &there {
                fs::rename(path, with_ending(path, &aside))?;
            }
            if let Some((mirror, id)) = &self.commit {
                mirror.set_active_commit(id)?;
            }
            fs::create_dir_all(&self.server.zones.value)?;
            // The archive begins with steerdns.toml, without which no server starts: it comes last.
            for path in made.files.iter().rev() {
                fs::rename(with_ending(path, FRESH), path)?;
                File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()?;
            }
            Ok(())
        };
        in_place().map_err(|error| {
            format!(
                "it is restored only in part: {error}; the former files are now `*{aside}`; restore it again, with `--replace`"
            )
        })
    }

    /// A directory below the state directory that is a link. The server's user owns the state directory and may have
    /// led the link anywhere, and root would follow it. The state directory itself may be a link, as systemd makes it
    /// for its `DynamicUser`.
    fn link(&self) -> Option<PathBuf> {
        let git = self.state.join("git");
        let of_git = fs::read_dir(&git).into_iter().flatten().flatten().map(|entry| entry.path());
        let of_git = of_git.filter(|path| !path.ends_with(CURRENT_LINK));
        let is_below = |path: &&Path| path.starts_with(&self.state) && **path != *self.state;
        let above = self.paths.iter().flat_map(|path| path.ancestors().skip(1)).filter(is_below);
        let own = [self.state.join(state::KEYS_DIR), git.clone()].into_iter().chain(of_git);
        own.chain(above.map(Path::to_owned))
            .find(|path| path.symlink_metadata().is_ok_and(|about| about.is_symlink()))
    }

    /// Existing files at the paths of the backup's files, and others that a server would read as zones or as state.
    fn there(&self, replaces: bool) -> io::Result<BTreeSet<PathBuf>> {
        let left = self.left(replaces);
        let restored = self.paths.iter().filter(|path| !left.contains(&&***path));
        let mut there: BTreeSet<PathBuf> =
            restored.filter(|path| path.symlink_metadata().is_ok()).cloned().collect();
        let zones = normalize_path(&self.server.zones.value);
        let of_zones =
            list_files(&zones).unwrap_or_default().into_iter().filter(|name| has_config_extension(name));
        there.extend(of_zones.map(|name| zones.join(name)));
        // The last good files of before must not come back, either.
        let of_state =
            state::PERSISTENT_FILES.iter().chain([&last_good::FILE]).map(|name| self.state.join(name));
        there.extend(of_state.filter(|path| path.symlink_metadata().is_ok()));
        // Keys of before would sign beside those of the backup.
        let keys = self.state.join(state::KEYS_DIR);
        there.extend(list_files(&keys).unwrap_or_default().into_iter().map(|name| keys.join(name)));
        Ok(there)
    }

    /// Writes all files beside their paths, and adds `entry` to the audit log.
    fn write_all(&self, replaces: bool, entry: &Value, made: &mut Made) -> Result<(), String> {
        let left = self.left(replaces);
        let mut write = |number: usize, path: &Path, octets: io::Result<Vec<u8>>| {
            let owner = &self.archive.manifest.files[number].owner;
            let written = octets.and_then(|octets| self.write(path, &octets, owner, made));
            written.map_err(|error| format!("`{}` cannot be written: {error}", path.display()))
        };
        let log = self.state.join(state::AUDIT);
        for (number, path) in self.paths.iter().enumerate().filter(|(_, path)| !left.contains(&&***path)) {
            let mut octets = self.archive.octets(number);
            if *path == log {
                octets = octets.map(|saved| with_entry(saved, entry));
            }
            write(number, path, octets)?;
        }
        if self.paths.contains(&log) {
            return Ok(());
        }
        // A new log belongs to whoever owns the other state.
        match self.paths.iter().position(|path| path.starts_with(&self.state)) {
            Some(number) => write(number, &log, Ok(with_entry(Vec::new(), entry))),
            None => Ok(()),
        }
    }

    /// Writes a file beside its path.
    fn write(&self, path: &Path, octets: &[u8], owner: &Owner, made: &mut Made) -> io::Result<()> {
        if path.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let directory = path.parent().unwrap_or(Path::new("/"));
        let missing: Vec<&Path> = directory.ancestors().take_while(|directory| !directory.exists()).collect();
        for directory in missing.into_iter().rev() {
            let mode = if directory.starts_with(&self.state) { 0o700 } else { 0o755 };
            DirBuilder::new().mode(mode).create(directory)?;
            made.directories.push(directory.to_owned());
            // Somebody may have replaced the new directory with a link.
            let made_now =
                File::options().read(true).custom_flags(OFlag::O_NOFOLLOW.bits()).open(directory)?;
            owner.give(&made_now)?;
        }
        let fresh = with_ending(path, FRESH);
        let _ = fs::remove_file(&fresh);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
        made.files.push(path.to_owned());
        file.write_all(octets)?;
        if path.starts_with(&self.state) {
            // In a fleet the newest version of a key wins, and others may have gone on with it since. And a start compares this machine's clock with
            // the newest of these files.
            file.set_modified(UNIX_EPOCH + self.made())?;
        }
        owner.give(&file)?;
        // Permissions come after the owner, so that no other user can read the file in between.
        owner.permit(&file)?;
        file.sync_all()
    }
}

/// An audit log with one more entry. A power failure may have left the log with an incomplete line: the entry then begins a new one.
fn with_entry(mut log: Vec<u8>, entry: &Value) -> Vec<u8> {
    if log.last().is_some_and(|last| *last != b'\n') {
        log.push(b'\n');
    }
    log.extend(format!("{entry}\n").into_bytes());
    log
}

/// An ending for files to put aside that overwrites none of an earlier restore.
fn aside(there: &BTreeSet<PathBuf>) -> String {
    let is_free =
        |ending: &String| there.iter().all(|path| with_ending(path, ending).symlink_metadata().is_err());
    let numbered = (2..).map(|number: u32| format!("{ASIDE}-{number}"));
    std::iter::once(ASIDE.to_owned()).chain(numbered).find(is_free).expect("numbers do not end")
}

/// Files and directories that a restore has made so far.
#[derive(Default)]
struct Made {
    /// The final path of each file. Until all are written, its name ends in [`FRESH`].
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
}

impl Made {
    /// Deletes these files and directories.
    fn undo(&self) {
        self.files.iter().for_each(|path| _ = fs::remove_file(with_ending(path, FRESH)));
        self.directories.iter().rev().for_each(|path| _ = fs::remove_dir(path));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use serde_json::json;

    use super::*;
    use crate::server::backup::save;

    /// The files of a server in a directory, and the paths of its steerdns.toml and its backup.
    fn saved(directory: &Path) -> [PathBuf; 2] {
        let path = |name: &str| directory.join(name);
        fs::create_dir(path("zones")).unwrap();
        fs::create_dir(path("state")).unwrap();
        let zone = "@ SOA ns1 ops 1 1h 15m 1w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
        fs::write(path("zones/live.example.com.zone"), zone).unwrap();
        fs::write(path("steerdns.toml"), "listen = [\"127.0.0.1:0\"]\n").unwrap();
        fs::write(path("state/audit.jsonl"), "{\"number\": 1}\n{\"numb").unwrap();
        let (config, backup) = (path("steerdns.toml"), path("backup.tar"));
        save(&config, Some(&backup), false).unwrap();
        [config, backup]
    }

    #[test]
    fn a_restore_follows_no_link_below_the_state_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let [config, backup] = saved(directory.path());
        fs::create_dir(path("etc")).unwrap();
        fs::write(path("etc/passwd"), "x").unwrap();
        let restored = || plan(&backup, &config, &[]).unwrap().carry_out(true, &json!({}));
        fs::create_dir(path("state/git")).unwrap();
        for name in ["state/keys", "state/git/trees"] {
            symlink(path("etc"), path(name)).unwrap();
            let told = restored().unwrap_err();
            assert!(told.contains(name) && told.contains("is a link"), "{told}");
            assert!(path("etc/passwd").exists());
            fs::remove_file(path(name)).unwrap();
        }
        fs::rename(path("state"), path("elsewhere")).unwrap();
        symlink(path("elsewhere"), path("state")).unwrap();
        restored().unwrap();
    }

    #[test]
    fn a_restore_is_in_the_audit_log_though_the_saved_one_ends_in_half_a_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let [config, backup] = saved(directory.path());
        let entry = json!({ "number": 2 });
        plan(&backup, &config, &[]).unwrap().carry_out(true, &entry).unwrap();
        assert_eq!(state::read_audit_entries(&path("state"), 10).unwrap(), [json!({ "number": 1 }), entry]);
    }
}
