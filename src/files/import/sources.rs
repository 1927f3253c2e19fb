//! The files of a peer: its configuration, and those that it names.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::moved::Moves;
use super::raw;
use crate::files::issue::{Issue, Source};
use crate::files::read::{Disk, directory_of};
use crate::files::text::words::shown;
use crate::files::zone::octets;

/// The most files that an import reads: files that include one another could multiply.
const FILES_MAX: usize = 10_000;

/// The names in a directory; `None`: it cannot be read.
type Listing = Option<Rc<BTreeSet<String>>>;

/// Reads a peer's files from the disk that the shell hands in. Full paths may be those of another machine: see [`Moves`].
pub(super) struct Sources<'a> {
    disk: Disk<'a>,
    read: Cell<usize>,
    moves: RefCell<Moves>,
    /// The directories that were listed: one may hold thousands of zones, each of which is looked for.
    listings: RefCell<HashMap<PathBuf, Listing>>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(disk: Disk<'a>, root: Option<PathBuf>) -> Sources<'a> {
        Sources { disk, read: Cell::new(0), moves: Moves::new(root).into(), listings: RefCell::default() }
    }

    /// Begins with a configuration: the files that it names are looked for beside it. `here` is the current directory.
    pub(super) fn begin(&self, config: &Path, here: &Path) {
        let is_directory = self.listing(config).is_some_and(|names| !names.is_empty());
        self.moves.borrow_mut().begin(if is_directory { config } else { directory_of(config) }, here);
    }

    /// Remarks on the files that were not read where the configuration names them, or that may be another machine's.
    pub(super) fn remarks(&self) -> Vec<Issue> {
        self.moves.borrow().remarks().collect()
    }

    fn listing(&self, directory: &Path) -> Listing {
        let list = || (self.disk.names)(directory).ok().map(|names| Rc::new(names.into_iter().collect()));
        self.listings.borrow_mut().entry(directory.to_owned()).or_insert_with(list).clone()
    }

    fn is_listed(&self, path: &Path) -> bool {
        let name = path.file_name().map(|name| name.to_string_lossy());
        name.is_some_and(|name| self.listing(directory_of(path)).is_some_and(|names| names.contains(&*name)))
    }

    /// Where the file is that the configuration calls `path`.
    pub(super) fn file(&self, path: &Path) -> PathBuf {
        self.moves.borrow().find(path, |path| self.is_listed(path))
    }

    fn directory(&self, path: &Path) -> PathBuf {
        self.moves.borrow().find_directory(path, |path| self.listing(path).is_some())
    }

    /// The octets of a file, and where it was found; the error is a sentence.
    pub(super) fn octets(&self, path: &Path) -> Result<(Vec<u8>, PathBuf), String> {
        self.read.set(self.read.get() + 1);
        if self.read.get() > FILES_MAX {
            return Err(format!("more than {FILES_MAX} files are read: do they include one another?"));
        }
        let found = self.file(path);
        let octets = (self.disk.file)(&found)
            .map_err(|error| format!("`{}` cannot be read: {error}", shown(&found.to_string_lossy())))?;
        let mut moves = self.moves.borrow_mut();
        moves.note(path, &found);
        if found != path {
            moves.settle_in(directory_of(&found));
        }
        Ok((octets, found))
    }

    /// The text of a file; the error is a sentence. A zone in BIND's raw format becomes a master file.
    pub(super) fn text(&self, path: &Path) -> Result<Arc<Source>, String> {
        let (octets, found) = self.octets(path)?;
        let written = found.to_string_lossy();
        let read = match raw::text(&octets) {
            Some(text) => text.map(|text| Arc::new(Source { path: written.as_ref().into(), text })),
            None => octets::master(&written, octets).map(|(source, _)| source),
        };
        read.map_err(|what| format!("`{}` {what}", shown(&written)))
    }

    /// Whether a path is a directory that can be read.
    pub(super) fn is_directory(&self, path: &Path) -> bool {
        self.listing(&self.directory(path)).is_some()
    }

    /// The names of the files in a directory but hidden ones, sorted; none where it cannot be read.
    pub(super) fn names(&self, directory: &Path) -> Vec<String> {
        let names = self.listing(&self.directory(directory)).unwrap_or_default();
        names.iter().filter(|name| !name.starts_with('.')).cloned().collect()
    }

    /// Whether a file is there.
    pub(super) fn has(&self, path: &Path) -> bool {
        self.is_listed(&self.file(path))
    }

    /// The files that a pattern means (`*` and `?` in its last part), written in the file `parent`; a directory means all in it. A pattern
    /// that matches nothing in a directory means no file, as an empty `conf.d` is usual.
    ///
    /// # Errors
    /// The directory of a pattern cannot be read.
    pub(super) fn glob(&self, parent: &str, pattern: &str) -> Result<Vec<PathBuf>, String> {
        let path = beside(Path::new(parent), pattern);
        let last = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if !last.contains(['*', '?']) {
            let within = self.listing(&self.file(&path));
            return Ok(match within {
                Some(names) => names.iter().map(|name| path.join(name)).collect(),
                None => vec![path],
            });
        }
        if !self.is_directory(directory_of(&path)) {
            return Err(format!("no file is like `{}`: its directory cannot be read", shown(pattern)));
        }
        let names = self.names(directory_of(&path));
        Ok(names.iter().filter(|name| is_like(name, &last)).map(|name| path.with_file_name(name)).collect())
    }
}

/// The path that `written` means in the file `parent`: relative to that file's directory.
pub(super) fn beside(parent: &Path, written: &str) -> PathBuf {
    directory_of(parent).join(written).components().collect()
}

/// Whether a name matches a pattern with `*` and `?`.
pub(super) fn is_like(name: &str, pattern: &str) -> bool {
    // `star`: the place of the last `*`, and the end of what it matches so far. A mismatch lets it match one character more, without
    // recursion.
    let (name, pattern): (Vec<char>, Vec<char>) = (name.chars().collect(), pattern.chars().collect());
    let (mut at, mut of, mut star) = (0, 0, None);
    while at < name.len() {
        match pattern.get(of) {
            Some('*') => {
                star = Some((of, at));
                of += 1;
            }
            Some(&wanted) if wanted == '?' || wanted == name[at] => {
                at += 1;
                of += 1;
            }
            _ => {
                let Some((began, eaten)) = star else { return false };
                star = Some((began, eaten + 1));
                (of, at) = (began + 1, eaten + 1);
            }
        }
    }
    pattern[of..].iter().all(|rest| *rest == '*')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_means_what_a_shell_would_find() {
        for (name, pattern, is) in [
            ("a.cfg", "*.cfg", true),
            ("a.cfg.old", "*.cfg", false),
            ("ab", "a?", true),
            ("aXbXc", "a*b*c", true),
        ] {
            assert_eq!(is_like(name, pattern), is, "{name} {pattern}");
        }
    }
}
