//! Making a backup.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::archive::{self, FILE_MAX, Manifest};
use super::last_good;
use super::owner::Owner;
use super::place::Place;
use super::roots::Roots;
use crate::files::diagnostic::render;
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::load::ConfigLoader;
use crate::io::state;
use crate::serving::plan::input::{GitCommit, VERSION};

/// Counts of a finished backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Files that operators wrote, and GeoIP databases.
    pub files: usize,
    /// Files of the state directory.
    pub state: usize,
    /// GeoIP databases that steerdns.toml names and the backup lacks.
    pub databases_left: usize,
    /// The key of `[https]`, if it or its certificate cannot be read: then the backup lacks both.
    pub key_left: Option<PathBuf>,
}

/// The files of a backup that is being made.
pub(super) struct Collected {
    pub(super) roots: Roots,
    pub(super) files: BTreeMap<Place, (Owner, Vec<u8>)>,
}

/// Saves `config`, the files that it names, and the state directory of its server, which may run meanwhile. The backup is a new file that
/// only its owner can read, complete or absent; without a path it goes to standard output.
///
/// # Errors
/// A sentence, or all errors of the files: files that no server could start with are not saved.
pub fn save(config: &Path, to: Option<&Path>, with_databases: bool) -> Result<Saved, String> {
    if let Some(to) = to.filter(|to| to.symlink_metadata().is_ok()) {
        return Err(format!("`{}` exists already: a backup needs a new file", to.display()));
    }
    // A server elsewhere could not start with unusable GeoIP files: the backup gets their last good version, which serves here.
    let load = ConfigLoader::new(config);
    let named = load.read_referenced_files_consistent().or_else(|issues| {
        let again = last_good::with_earlier(load, &issues, |load| load.read_referenced_files_consistent());
        again.and_then(Result::ok).ok_or(issues)
    });
    let named = named.map_err(|issues| {
        let issues = render::render_diagnostics(&issues, render::DiagnosticFormat::Full);
        format!("no server could start with these files, so they are not saved:\n{issues}")
    })?;
    let server = &named.server;
    let roots = Roots::new(config, server);
    let mut all = Collected { roots, files: BTreeMap::new() };
    let key =
        server.tls_identity().map(|identity| &identity.key).filter(|key| !named.files.contains_key(*key));
    let key_left = key.cloned();
    for (path, octets) in named.files {
        all.take(&path, octets)?;
    }
    let databases = server.geoip.databases.iter().map(|path| &*path.value);
    let (databases, left) =
        if with_databases { (databases.collect(), 0) } else { (Vec::new(), databases.count()) };
    for path in databases {
        if !all.read(path)? {
            return Err(format!("`{}` is not there", path.display()));
        }
    }
    if let Some(tree) = all.roots.tree.clone() {
        // All of it, since a working copy that exists counts as complete.
        all.read_below(&tree)?;
    }
    for name in state::PERSISTENT_FILES {
        all.read(&server.state.join(name))?;
    }
    all.read_below(&server.state.join(state::KEYS_DIR))?;
    // Of the directory of keys, only keys: a restore, or anybody else, may have left other files there.
    all.files.retain(|place, _| match place {
        Place::State(name) => !name.starts_with(state::KEYS_DIR) || state::is_key_path(name),
        _ => true,
    });
    let state = all.files.keys().filter(|place| matches!(place, Place::State(_))).count();
    let saved = Saved { files: all.files.len() - state, state, databases_left: left, key_left };
    write(all, None, to).map_err(|error| match to {
        Some(to) => format!("`{}` cannot be written: {error}", to.display()),
        None => format!("the backup cannot be written: {error}"),
    })?;
    Ok(saved)
}

impl Collected {
    /// Adds a file with its content.
    pub(super) fn take(&mut self, path: &Path, octets: Vec<u8>) -> Result<(), String> {
        let shown = path.display();
        let place = self.roots.place(path).ok_or_else(|| {
            format!(
                "`{shown}` cannot be saved: a backup holds nothing of git's own, and no control characters"
            )
        })?;
        // A file that is gone, and saved in its last good version, gets the owner of steerdns.toml.
        let about = fs::metadata(path).or_else(|_| fs::metadata(&self.roots.config));
        let about = about.map_err(|error| format!("`{shown}` cannot be read: {error}"))?;
        self.files.entry(place).or_insert_with(|| (Owner::of(&about), octets));
        Ok(())
    }

    /// Reads and adds a file. `false`: it does not exist.
    pub(super) fn read(&mut self, path: &Path) -> Result<bool, String> {
        let mut octets = Vec::new();
        let read = File::open(path).and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut octets));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(format!("`{}` cannot be read: {error}", path.display())),
            Ok(read) if read as u64 > FILE_MAX => {
                Err(format!("`{}` is larger than {} MiB", path.display(), FILE_MAX >> 20))
            }
            Ok(_) => self.take(path, octets).map(|()| true),
        }
    }

    /// Adds all files below a directory.
    fn read_below(&mut self, directory: &Path) -> Result<(), String> {
        let found = files_below(directory);
        let found = found.map_err(|error| format!("`{}` cannot be read: {error}", directory.display()))?;
        found.iter().try_for_each(|path| self.read(path).map(drop))
    }
}

/// The files below a directory, none if it does not exist. Follows links to files, not to directories.
fn files_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut open) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = open.pop() {
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let path = entry.path();
            if entry.file_type()?.is_dir() {
                open.push(path);
            } else if path.is_file() {
                found.push(path);
            }
        }
    }
    Ok(found)
}

/// Writes the archive to a file that only its owner can read, complete or not at all; or to standard output. `commit`: that of the files.
pub(super) fn write(all: Collected, commit: Option<&GitCommit>, to: Option<&Path>) -> io::Result<()> {
    let now_ms = duration_to_millis(unix_now());
    let mut manifest = Manifest::new(VERSION, all.roots.config.to_string_lossy().into(), now_ms);
    manifest.commit = commit.map(Into::into);
    let files: Vec<_> =
        all.files.into_iter().map(|(place, (owner, octets))| (place, owner, octets)).collect();
    let Some(to) = to else { return archive::write(manifest, &files, &mut io::stdout().lock()) };
    let fresh = super::with_ending(to, ".new");
    let _ = fs::remove_file(&fresh);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
    let written = archive::write(manifest, &files, &mut file)
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&fresh, to));
    written.inspect_err(|_| _ = fs::remove_file(&fresh))
}
