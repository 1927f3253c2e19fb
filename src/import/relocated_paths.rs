//! Resolves the absolute paths in a configuration that was copied from another machine.
//!
//! This machine may have different files at the same paths, such as the `/etc/bind` of a fresh installation.
//! The copy therefore takes precedence, and a warning says which files were read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use super::{format_truncated_list, global_warning};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::document::remove_parent_components;
use steerdns_config::read::parent_directory;

/// The system configuration directories, and the subdirectories where packages install a nameserver's
/// configuration.
const ETC_DIRS: [&str; 2] = ["/etc", "/usr/local/etc"];
const PACKAGE_SUBDIRS: [&str; 9] =
    ["", "bind", "named", "namedb", "knot", "nsd", "powerdns", "pdns", "gdnsd"];
/// How many levels above the configuration the root of a copy can be, such as `backup/` for
/// `backup/usr/local/etc/namedb`.
const MAX_PARENT_LEVELS: usize = 4;

/// Finds the files that a configuration names by absolute path, and records where they were found.
#[derive(Default)]
pub(super) struct PathRelocator {
    /// `--root`: the directory that represents `/` on the old machine.
    root: Option<PathBuf>,
    /// The configuration directory, as given and as an absolute path. `None` if the source references no
    /// files.
    config_dir: Option<(PathBuf, PathBuf)>,
    /// Directories whose paths already refer to this machine.
    local_dirs: BTreeSet<PathBuf>,
    /// The names of the files that were read, keyed by the configured directory and the actual one.
    files_read: BTreeMap<(PathBuf, PathBuf), BTreeSet<String>>,
}

impl PathRelocator {
    pub(super) fn new(root: Option<PathBuf>) -> PathRelocator {
        PathRelocator { root, ..PathRelocator::default() }
    }

    pub(super) fn set_config_dir(&mut self, directory: &Path, current_dir: &Path) {
        let absolute = remove_parent_components(&current_dir.join(directory));
        let given = [directory.to_owned(), absolute.clone()].into_iter().chain(self.root.clone());
        // Every absolute path starts with `/`, so that prefix proves nothing.
        self.local_dirs = given.filter(|dir| dir.parent().is_some()).collect();
        self.config_dir = Some((directory.to_owned(), absolute));
    }

    /// Returns whether the configuration is where a package installs it, and so belongs to this machine
    /// instead of being a copy.
    fn is_installed(&self) -> bool {
        let is_config_dir =
            |path: PathBuf| self.config_dir.as_ref().is_some_and(|(_, absolute)| *absolute == path);
        ETC_DIRS.iter().any(|etc| PACKAGE_SUBDIRS.iter().any(|name| is_config_dir(Path::new(etc).join(name))))
    }

    /// Returns whether `path` is absolute, and not inside a directory known to be local.
    fn may_be_foreign(&self, path: &Path) -> bool {
        self.config_dir.is_some()
            && path.is_absolute()
            && !path.ancestors().any(|ancestor| self.local_dirs.contains(ancestor))
    }

    /// Looks for a copy under `--root`, or else in and above the configuration's directory. Returns `path`
    /// unchanged if there is none.
    pub(super) fn resolve_path(&self, path: &Path, exists: impl Fn(&Path) -> bool) -> PathBuf {
        let Some((given, absolute)) = self.config_dir.as_ref().filter(|_| self.may_be_foreign(path)) else {
            return path.to_owned();
        };
        let parts: Vec<Component<'_>> = path.components().skip(1).collect();
        let suffix = |start: usize| parts[start..].iter().collect::<PathBuf>();
        if let Some(root) = &self.root {
            return root.join(suffix(0));
        }
        if self.is_installed() && exists(path) {
            return path.to_owned();
        }
        let in_config_dir = (0..parts.len()).map(|start| given.join(suffix(start)));
        // Above the configuration directory, a file name alone is not enough to identify the copy.
        let ancestors = absolute
            .ancestors()
            .skip(1)
            .take(MAX_PARENT_LEVELS)
            .filter(|ancestor| ancestor.parent().is_some());
        let in_ancestors = ancestors.flat_map(|ancestor| {
            (0..parts.len().saturating_sub(1)).map(move |start| ancestor.join(suffix(start)))
        });
        let found = in_config_dir.chain(in_ancestors).find(|copy| copy != path && exists(copy));
        found.unwrap_or_else(|| path.to_owned())
    }

    /// For a copied configuration, a directory such as `/etc/knot` maps to the one that holds the copy,
    /// whatever its name is now.
    pub(super) fn resolve_directory(&self, path: &Path, exists: impl Fn(&Path) -> bool) -> PathBuf {
        let found = self.resolve_path(path, exists);
        let is_etc = path.parent().is_some_and(|parent| ETC_DIRS.iter().any(|etc| parent == Path::new(etc)));
        let is_copied = found == path && is_etc && self.root.is_none() && !self.is_installed();
        let config_dir = if is_copied && self.may_be_foreign(path) { self.config_dir.as_ref() } else { None };
        config_dir.map_or(found, |(given, _)| given.clone())
    }

    pub(super) fn record_read(&mut self, path: &Path, found: &Path) {
        let should_report = path != found || self.may_be_foreign(path) && !self.is_installed();
        if should_report && self.root.is_none() {
            let configured = parent_directory(path).to_owned();
            let actual = parent_directory(found).to_owned();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            self.files_read.entry((configured, actual)).or_default().insert(name);
        }
    }

    /// Paths inside `directory` are then read as they are. This matters because a file found there may refer
    /// to its siblings.
    pub(super) fn mark_local(&mut self, directory: &Path) {
        self.local_dirs.extend(directory.parent().map(|_| directory.to_owned()));
    }

    /// Warns about each directory whose files were read from a different path, or from this machine although
    /// the configuration may be a copy.
    pub(super) fn diagnostics(&self) -> impl Iterator<Item = Diagnostic> {
        self.files_read.iter().map(|((configured, actual), names)| {
            let names = format_truncated_list(names.iter());
            let is_moved = configured != actual;
            let configured = configured.display();
            let actual = actual.display();
            match is_moved {
                true => global_warning(format!(
                    "using {names} from `{actual}` instead of the configured directory \
         `{configured}`"
                ))
                .with_hint(
                    "if the old server's files are elsewhere, set `--root` to the directory that \
                     corresponds to `/` on that server",
                ),
                false => global_warning(format!(
                    "using {names} from `{configured}` on this machine, because no copy was found \
         next to the imported configuration"
                ))
                .with_hint(
                    "if the configuration comes from another machine, copy the files that it references \
             into the same directory as the configuration; to use this machine's files and \
             suppress this warning, pass `--root /`",
                ),
            }
        })
    }
}
