//! Records the metadata of the files that a load read, to detect whether a new load would differ.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::disk::{list_files, read_file};
use steerdns_config::read::{has_config_extension, is_document_name};

/// Files in the git directory that change with every commit and checkout.
const GIT_HEAD_FILES: [&str; 2] = ["HEAD", "logs/HEAD"];
/// The lock file that git holds while it modifies a working tree.
const GIT_LOCK_FILE: &str = "index.lock";
/// An older lock file was left behind by a git process that died.
const MAX_GIT_LOCK_AGE: Duration = Duration::from_mins(5);

/// The state of the files and directories that a load read or tried to read, following symlinks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileStamps {
    /// The stamp of each file, or `None` if it could not be read.
    files: BTreeMap<PathBuf, Option<FileStamp>>,
    /// The names in each directory that affect a load, or `None` if it could not be listed.
    directories: BTreeMap<PathBuf, Option<BTreeSet<String>>>,
    /// The git files that track the current commit of the enclosing working trees.
    git_heads: BTreeMap<PathBuf, Option<FileStamp>>,
}

/// File metadata that changes with the contents. The inode number is excluded because it is not stable on
/// some file systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    size_bytes: u64,
    modified: Option<SystemTime>,
    /// When the file's contents, name or permissions last changed, in seconds and nanoseconds. Unlike mtime,
    /// ctime cannot be set.
    ctime: (i64, i64),
}

impl FileStamp {
    fn from_path(path: &Path) -> Option<FileStamp> {
        fs::metadata(path).ok().map(|metadata| FileStamp {
            size_bytes: metadata.len(),
            modified: metadata.modified().ok(),
            ctime: (metadata.ctime(), metadata.ctime_nsec()),
        })
    }
}

impl FileStamps {
    /// Call before the file is read. If it is read twice, the first record is retained.
    pub fn record_file(&mut self, path: &Path) {
        if !self.files.contains_key(path) {
            self.files.insert(path.to_owned(), FileStamp::from_path(path));
        }
    }

    /// Records the names in a directory. `None` means that it could not be listed.
    pub(super) fn record_directory(&mut self, path: &Path, names: Option<&[String]>) {
        self.directories.entry(path.to_owned()).or_insert(names.map(select_config_names));
    }

    /// Records the [`GIT_HEAD_FILES`] of each working tree that contains recorded files, so that a new commit
    /// can be detected.
    pub(super) fn record_git_heads(&mut self) {
        let files = self
            .git_directories()
            .into_iter()
            .flat_map(|git_dir| GIT_HEAD_FILES.map(|name| git_dir.join(name)));
        self.git_heads = files.map(|path| (path.clone(), FileStamp::from_path(&path))).collect();
    }

    /// Returns the recorded files, except those whose metadata could not be read.
    pub fn readable_files(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().filter(|(_, stamp)| stamp.is_some()).map(|(path, _)| &**path)
    }

    /// Returns the current state of the recorded files and directories, for comparison with `self`.
    pub fn rescan(&self) -> FileStamps {
        let mut stamps = FileStamps::default();
        for path in self.files.keys() {
            stamps.record_file(path);
        }
        for path in self.directories.keys() {
            stamps.record_directory(path, list_files(path).ok().as_deref());
        }
        stamps.record_git_heads();
        stamps
    }

    /// Ignores changes of a git working tree's commit.
    pub fn first_changed_path(&self, earlier: &FileStamps) -> Option<&Path> {
        self.changed_paths(earlier).next()
    }

    pub fn changed_paths(&self, earlier: &FileStamps) -> impl Iterator<Item = &Path> {
        let files = self.files.iter().filter(|(path, stamp)| earlier.files.get(*path) != Some(stamp));
        let directories =
            self.directories.iter().filter(|(path, names)| earlier.directories.get(*path) != Some(names));
        files.map(|(path, _)| &**path).chain(directories.map(|(path, _)| &**path))
    }

    /// Returns whether the load, which read the working copy `tree`, would have found the same configuration in `other`.
    pub fn has_same_contents(&self, tree: &Path, other: &Path) -> bool {
        for (path, names) in &self.directories {
            let Ok(relative) = path.strip_prefix(tree) else { continue };
            let other_names = list_files(&other.join(relative)).unwrap_or_default();
            if select_config_names(&other_names) != names.clone().unwrap_or_default() {
                return false;
            }
        }

        let mut has_compared = false;
        for (path, stamp) in &self.files {
            let Ok(relative) = path.strip_prefix(tree) else { continue };
            // These are read only for diagnostics.
            let name = relative.file_name().unwrap_or_default().to_string_lossy();
            if is_document_name(&name) || relative == Path::new("steerdns.toml") {
                continue;
            }

            let other_path = other.join(relative);
            if stamp.is_none() && !other_path.exists() {
                continue;
            }

            match (read_file(path), read_file(&other_path)) {
                (Ok(contents), Ok(other_contents)) if contents == other_contents => has_compared = true,
                _ => return false,
            }
        }
        has_compared
    }

    /// Returns whether a working tree that contains recorded files has a recent git lock file.
    pub fn is_git_busy(&self, now: SystemTime) -> bool {
        self.git_directories().iter().any(|git_dir| {
            let lock_mtime =
                fs::metadata(git_dir.join(GIT_LOCK_FILE)).and_then(|metadata| metadata.modified());
            lock_mtime.is_ok_and(|mtime| now.duration_since(mtime).is_ok_and(|age| age < MAX_GIT_LOCK_AGE))
        })
    }

    fn git_directories(&self) -> BTreeSet<PathBuf> {
        let parents = self.files.keys().filter_map(|path| path.parent());
        let directories: BTreeSet<&Path> =
            parents.chain(self.directories.keys().map(|path| &**path)).collect();
        directories.into_iter().filter_map(find_git_directory).collect()
    }
}

fn select_config_names(names: &[String]) -> BTreeSet<String> {
    names.iter().filter(|name| has_config_extension(name)).cloned().collect()
}

fn find_git_directory(directory: &Path) -> Option<PathBuf> {
    let canonical = fs::canonicalize(directory).ok()?;
    canonical.ancestors().find_map(|ancestor| {
        let git_dir = ancestor.join(".git");
        let metadata = fs::metadata(&git_dir).ok()?;
        if metadata.is_dir() {
            return Some(git_dir);
        }
        // In a linked working tree, `.git` is a file that points to the directory.
        let text = fs::read_to_string(&git_dir).ok()?;
        Some(ancestor.join(text.strip_prefix("gitdir:")?.trim()))
    })
}
