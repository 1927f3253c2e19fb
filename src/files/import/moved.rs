//! Configurations that were copied from another machine, and still name their files by that machine's full paths.
//!
//! This machine may have other files at the same paths, such as the `/etc/bind` of a fresh installation. So the copy comes first, and a
//! remark says which files were read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use super::{remark, some};
use crate::files::issue::Issue;
use crate::files::read::directory_of;

/// The directories of configurations, and those within them where packages install a nameserver's.
const ETC: [&str; 2] = ["/etc", "/usr/local/etc"];
const INSTALLED: [&str; 9] = ["", "bind", "named", "namedb", "knot", "nsd", "powerdns", "pdns", "gdnsd"];
/// How many directories above the configuration a copy may begin, as `backup/` does for `backup/usr/local/etc/namedb`.
const ABOVE_MAX: usize = 4;

/// Finds the files that a configuration names by full paths, and remembers where they were found.
#[derive(Default)]
pub(super) struct Moves {
    /// `--root`: the directory that stands for the old machine's `/`.
    root: Option<PathBuf>,
    /// The directory of the configuration, as it was given and as a full path. `None`: the source names no files.
    home: Option<(PathBuf, PathBuf)>,
    /// The directories whose paths are those of this machine already.
    own: BTreeSet<PathBuf>,
    /// The names of the files that were read, by the directory that the configuration names and the one that has them.
    read: BTreeMap<(PathBuf, PathBuf), BTreeSet<String>>,
}

impl Moves {
    pub(super) fn new(root: Option<PathBuf>) -> Moves {
        Moves { root, ..Moves::default() }
    }

    /// Begins with the configuration in `directory`. `here` is the current directory.
    pub(super) fn begin(&mut self, directory: &Path, here: &Path) {
        let mut full = PathBuf::new();
        for part in here.join(directory).components() {
            if part == Component::ParentDir { _ = full.pop() } else { full.push(part) }
        }
        let given = [directory.to_owned(), full.clone()].into_iter().chain(self.root.clone());
        // All paths begin with `/`: it tells nothing.
        self.own = given.filter(|own| own.parent().is_some()).collect();
        self.home = Some((directory.to_owned(), full));
    }

    /// Whether the configuration is where a package installs it, and so is that of this machine.
    fn is_installed(&self) -> bool {
        let is_home = |path: PathBuf| self.home.as_ref().is_some_and(|(_, full)| *full == path);
        ETC.iter().any(|etc| INSTALLED.iter().any(|name| is_home(Path::new(etc).join(name))))
    }

    /// Whether a path may be one of another machine.
    fn is_foreign(&self, path: &Path) -> bool {
        self.home.is_some() && path.is_absolute() && !path.ancestors().any(|above| self.own.contains(above))
    }

    /// Where the file or directory is that the configuration calls `path`.
    pub(super) fn find(&self, path: &Path, is_there: impl Fn(&Path) -> bool) -> PathBuf {
        let Some((given, full)) = self.home.as_ref().filter(|_| self.is_foreign(path)) else {
            return path.to_owned();
        };
        let parts: Vec<Component<'_>> = path.components().skip(1).collect();
        let end = |from: usize| parts[from..].iter().collect::<PathBuf>();
        if let Some(root) = &self.root {
            return root.join(end(0));
        }
        if self.is_installed() && is_there(path) {
            return path.to_owned();
        }
        let beside = (0..parts.len()).map(|from| given.join(end(from)));
        // Above the configuration, a name alone is too little to tell the copy from any other file.
        let above = full.ancestors().skip(1).take(ABOVE_MAX).filter(|above| above.parent().is_some());
        let above =
            above.flat_map(|above| (0..parts.len().saturating_sub(1)).map(move |from| above.join(end(from))));
        let found = beside.chain(above).find(|copy| copy != path && is_there(copy));
        found.unwrap_or_else(|| path.to_owned())
    }

    /// Like `find`, for a directory. One such as `/etc/knot` is the directory of the copied configuration, whatever that is called now.
    pub(super) fn find_directory(&self, path: &Path, is_there: impl Fn(&Path) -> bool) -> PathBuf {
        let found = self.find(path, is_there);
        let is_etc = path.parent().is_some_and(|parent| ETC.iter().any(|etc| parent == Path::new(etc)));
        let is_copied = found == path && is_etc && self.root.is_none() && !self.is_installed();
        let home = self.home.as_ref().filter(|_| is_copied && self.is_foreign(path));
        home.map_or(found, |(given, _)| given.clone())
    }

    /// Remembers that the file which the configuration calls `path` was read from `found`.
    pub(super) fn note(&mut self, path: &Path, found: &Path) {
        let is_told = path != found || self.is_foreign(path) && !self.is_installed();
        if is_told && self.root.is_none() {
            let (named, has) = (directory_of(path).to_owned(), directory_of(found).to_owned());
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            self.read.entry((named, has)).or_default().insert(name);
        }
    }

    /// Takes the paths in a directory as they are from now on: the file that was found there may name its neighbours.
    pub(super) fn settle_in(&mut self, directory: &Path) {
        self.own.extend(directory.parent().map(|_| directory.to_owned()));
    }

    /// A remark for each directory whose files were read elsewhere, or on this machine although the configuration may be a copy.
    pub(super) fn remarks(&self) -> impl Iterator<Item = Issue> {
        self.read.iter().map(|((named, has), names)| {
            let (names, is_moved) = (some(names.iter()), named != has);
            let (named, has) = (named.display(), has.display());
            match is_moved {
                true => remark(format!("the configuration names {names} in `{named}`: read from `{has}`, beside it"))
                    .remedy("if the old machine's files are elsewhere, name the directory that stands for its `/` by `--root`"),
                false => remark(format!("{names} in `{named}`: read from this machine, since no copy is beside the configuration"))
                    .remedy("if the configuration is another machine's, copy that machine's files beside it; `--root /` says that it is not"),
            }
        })
    }
}
