//! An archive as a disk: its files at their paths on this machine.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::archive::Archive;
use crate::files::document::normalize_path;

/// The files of an archive by their paths on this machine.
pub(super) struct Laid<'a> {
    archive: &'a Archive,
    by_path: BTreeMap<&'a Path, usize>,
}

impl<'a> Laid<'a> {
    /// `paths` are absolute, one for each file of the archive.
    pub(super) fn new(archive: &'a Archive, paths: &'a [PathBuf]) -> Laid<'a> {
        Laid { archive, by_path: paths.iter().map(|path| &**path).zip(0..).collect() }
    }

    /// The content of a file.
    pub(super) fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let number = self.by_path.get(&*normalize_path(path)).ok_or(io::ErrorKind::NotFound)?;
        self.archive.octets(*number)
    }

    /// The names of the files in a directory.
    pub(super) fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        let directory = normalize_path(directory);
        let within = self.by_path.keys().filter(|path| path.parent() == Some(&directory));
        Ok(within.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }
}
