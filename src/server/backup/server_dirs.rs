//! Maps between local paths and backup entry paths, using a server's directories.

use std::path::{Path, PathBuf};

use super::entry_path::EntryPath;
use steerdns_config::document::normalize_path;
use steerdns_config::read::parent_directory;
use steerdns_config::server::ServerConfig;

/// The absolute paths that a server's files are relative to.
#[derive(Debug)]
pub(super) struct ServerDirs {
    pub(super) config: PathBuf,
    pub(super) config_dir: PathBuf,
    pub(super) state_dir: PathBuf,
    /// The active working copy, if zones come from a git repository.
    pub(super) working_copy: Option<PathBuf>,
}

impl ServerDirs {
    pub(super) fn new(config: &Path, server: &ServerConfig) -> ServerDirs {
        ServerDirs {
            config: normalize_path(config),
            config_dir: normalize_path(parent_directory(config)),
            state_dir: normalize_path(&server.state),
            working_copy: server.working_copy.as_deref().map(normalize_path),
        }
    }

    /// Returns `None` if `path` is not UTF-8, has control characters, or enters `.git`.
    pub(super) fn entry_path(&self, path: &Path) -> Option<EntryPath> {
        let path = normalize_path(path);
        let relative_to = |root: &Path| path.strip_prefix(root).ok()?.to_str().map(str::to_owned);
        let in_working_copy = || {
            let tree = self.working_copy.as_deref()?;
            Some(EntryPath::WorkingCopy(tree.file_name()?.to_str()?.to_owned(), relative_to(tree)?))
        };
        let entry_path = if path == self.config {
            EntryPath::Config
        } else {
            in_working_copy()
                .or_else(|| relative_to(&self.state_dir).map(EntryPath::StateDir))
                .or_else(|| relative_to(&self.config_dir).map(EntryPath::ConfigDir))
                .or_else(|| relative_to(Path::new("/")).map(EntryPath::Absolute))?
        };
        entry_path.is_valid().then_some(entry_path)
    }

    /// Returns `None` if the file belongs to a git working copy but steerdns.toml configures no repository.
    pub(super) fn local_path(&self, entry_path: &EntryPath) -> Option<PathBuf> {
        Some(match entry_path {
            EntryPath::Config => self.config.clone(),
            EntryPath::ConfigDir(path) => self.config_dir.join(path),
            EntryPath::StateDir(path) => self.state_dir.join(path),
            EntryPath::WorkingCopy(_, path) => self.working_copy.as_ref()?.join(path),
            EntryPath::Absolute(path) => Path::new("/").join(path),
        })
    }
}
