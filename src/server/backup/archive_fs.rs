//! A read-only file system view of an archive, with each file at its local path.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::archive::BackupArchive;
use steerdns_config::document::normalize_path;

/// The files of an archive, indexed by their local paths.
pub(super) struct ArchiveFs<'a> {
    archive: &'a BackupArchive,
    index_by_path: BTreeMap<&'a Path, usize>,
}

impl<'a> ArchiveFs<'a> {
    /// `paths` has the absolute path at which each archived file appears, in archive order.
    pub(super) fn new(archive: &'a BackupArchive, paths: &'a [PathBuf]) -> ArchiveFs<'a> {
        ArchiveFs { archive, index_by_path: paths.iter().map(|path| &**path).zip(0..).collect() }
    }

    pub(super) fn read_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let index = self.index_by_path.get(&*normalize_path(path)).ok_or(io::ErrorKind::NotFound)?;
        self.archive.read_file(*index)
    }

    /// Returns the names of the archived files directly in `directory`.
    pub(super) fn list_dir(&self, directory: &Path) -> io::Result<Vec<String>> {
        let directory = normalize_path(directory);
        let children = self.index_by_path.keys().filter(|path| path.parent() == Some(&directory));
        Ok(children.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }
}
