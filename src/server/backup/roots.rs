//! The directories of a server on this machine.

use std::path::{Path, PathBuf};

use super::place::Place;
use crate::files::document::normalize_path;
use crate::files::read::parent_directory;
use crate::files::server::ServerConfig;

/// The directories of a server.
#[derive(Debug)]
pub(super) struct Roots {
    pub(super) config: PathBuf,
    /// The directory of steerdns.toml.
    pub(super) beside: PathBuf,
    pub(super) state: PathBuf,
    /// The working copy in force, where zones come from a repository.
    pub(super) tree: Option<PathBuf>,
}

impl Roots {
    pub(super) fn new(config: &Path, server: &ServerConfig) -> Roots {
        Roots {
            config: normalize_path(config),
            beside: normalize_path(parent_directory(config)),
            state: normalize_path(&server.state),
            tree: server.working_copy.as_deref().map(normalize_path),
        }
    }

    /// The place of a file in a backup. `None`: its path is not UTF-8, has control characters, or leads into `.git`.
    pub(super) fn place(&self, path: &Path) -> Option<Place> {
        let path = normalize_path(path);
        let below = |root: &Path| path.strip_prefix(root).ok()?.to_str().map(str::to_owned);
        let of_tree = || {
            let tree = self.tree.as_deref()?;
            Some(Place::Tree(tree.file_name()?.to_str()?.to_owned(), below(tree)?))
        };
        let place = if path == self.config {
            Place::Config
        } else {
            of_tree()
                .or_else(|| below(&self.state).map(Place::State))
                .or_else(|| below(&self.beside).map(Place::Beside))
                .or_else(|| below(Path::new("/")).map(Place::Machine))?
        };
        place.is_fit().then_some(place)
    }

    /// The path of a place. `None`: it is in a repository, and steerdns.toml names none.
    pub(super) fn path(&self, place: &Place) -> Option<PathBuf> {
        Some(match place {
            Place::Config => self.config.clone(),
            Place::Beside(path) => self.beside.join(path),
            Place::State(path) => self.state.join(path),
            Place::Tree(_, path) => self.tree.as_ref()?.join(path),
            Place::Machine(path) => Path::new("/").join(path),
        })
    }
}
