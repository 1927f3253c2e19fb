//! Resolves paths that appear in configuration files.

use std::path::{Component, Path, PathBuf};

/// Resolves `text` relative to the directory of the file `config_path`.
pub(crate) fn resolve_relative_path(config_path: &str, text: &str) -> PathBuf {
    Path::new(config_path).parent().unwrap_or(Path::new("")).join(text)
}

/// Makes a path absolute and lexically removes `.` and `..`.
pub fn normalize_path(path: &Path) -> PathBuf {
    remove_parent_components(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
}

/// Returns the absolute `path` with each `..` and the component before it removed.
pub fn remove_parent_components(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => _ = normalized.pop(),
            part => normalized.push(part),
        }
    }
    normalized
}
