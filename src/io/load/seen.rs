//! Records the files that a load read and how they looked, so that a second look shows whether a new load would differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::disk::names;
use crate::files::read::has_config_extension;

/// Files in git's directory that change with each commit and each checkout.
const GIT_HEADS: [&str; 2] = ["HEAD", "logs/HEAD"];
/// The lock file that git keeps while it changes a working tree.
const GIT_LOCK: &str = "index.lock";
/// Older locks were left behind by a git that died.
const GIT_LOCK_AGE_MAX: Duration = Duration::from_secs(300);

/// The files and directories that a load read, present or not, with links resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// How each file looked; `None` where it could not be read.
    files: BTreeMap<PathBuf, Option<Stamp>>,
    /// The names in each directory that matter to a load; `None` where it could not be listed.
    directories: BTreeMap<PathBuf, Option<BTreeSet<String>>>,
    /// Git's files that show the current commit of the surrounding working trees.
    heads: BTreeMap<PathBuf, Option<Stamp>>,
}

/// Properties of a file that change with its contents. The inode number is none of them, since some file systems number
/// files anew at each look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    octets: u64,
    modified: Option<SystemTime>,
    /// When the file's contents, name or permissions last changed (ctime, which nobody can set): seconds, nanoseconds.
    changed: (i64, i64),
}

impl Stamp {
    fn of(path: &Path) -> Option<Stamp> {
        fs::metadata(path).ok().map(|about| Stamp {
            octets: about.len(),
            modified: about.modified().ok(),
            changed: (about.ctime(), about.ctime_nsec()),
        })
    }
}

impl Seen {
    /// Records how a file looks before it is read. If it is read twice, the first look counts.
    pub(super) fn file(&mut self, path: &Path) {
        if !self.files.contains_key(path) {
            self.files.insert(path.to_owned(), Stamp::of(path));
        }
    }

    /// Records the names in a directory.
    pub(super) fn directory(&mut self, path: &Path, names: Option<&[String]>) {
        let names =
            names.map(|names| names.iter().filter(|name| has_config_extension(name)).cloned().collect());
        self.directories.entry(path.to_owned()).or_insert(names);
    }

    /// Records the current commits of the surrounding working trees.
    pub(super) fn heads(&mut self) {
        let files = self.gits().into_iter().flat_map(|git| GIT_HEADS.map(|name| git.join(name)));
        self.heads = files.map(|path| (path.clone(), Stamp::of(&path))).collect();
    }

    /// The files that could be read.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(|(_, stamp)| stamp.is_some()).map(|(path, _)| &**path)
    }

    /// Looks at the same files and directories again.
    pub fn again(&self) -> Seen {
        let mut seen = Seen::default();
        for path in self.files.keys() {
            seen.file(path);
        }
        for path in self.directories.keys() {
            seen.directory(path, names(path).ok().as_deref());
        }
        seen.heads();
        seen
    }

    /// The first path that differs from `earlier`; `None` where none does, though working trees may have other commits.
    pub fn other_than(&self, earlier: &Seen) -> Option<&Path> {
        self.others(earlier).next()
    }

    /// All paths that differ from `earlier`.
    pub fn others(&self, earlier: &Seen) -> impl Iterator<Item = &Path> {
        let files = self.files.iter().filter(|(path, stamp)| earlier.files.get(*path) != Some(stamp));
        let directories =
            self.directories.iter().filter(|(path, names)| earlier.directories.get(*path) != Some(names));
        files.map(|(path, _)| &**path).chain(directories.map(|(path, _)| &**path))
    }

    /// Whether git is changing one of the surrounding working trees.
    pub fn is_in_work(&self, now: SystemTime) -> bool {
        self.gits().iter().any(|git| {
            let locked = fs::metadata(git.join(GIT_LOCK)).and_then(|about| about.modified());
            locked.is_ok_and(|since| now.duration_since(since).is_ok_and(|age| age < GIT_LOCK_AGE_MAX))
        })
    }

    /// Git's directories for the surrounding working trees.
    fn gits(&self) -> BTreeSet<PathBuf> {
        let parents = self.files.keys().filter_map(|path| path.parent());
        let directories: BTreeSet<&Path> =
            parents.chain(self.directories.keys().map(|path| &**path)).collect();
        directories.into_iter().filter_map(git_directory).collect()
    }
}

/// Git's directory for the working tree around a directory.
fn git_directory(directory: &Path) -> Option<PathBuf> {
    let real = fs::canonicalize(directory).ok()?;
    real.ancestors().find_map(|above| {
        let git = above.join(".git");
        let about = fs::metadata(&git).ok()?;
        if about.is_dir() {
            return Some(git);
        }
        // A linked working tree has a file that names the directory.
        let text = fs::read_to_string(&git).ok()?;
        Some(above.join(text.strip_prefix("gitdir:")?.trim()))
    })
}
