//! Which of the operator's files held anything when they were read, so that a file that was emptied differs from one that always was empty.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::files::diagnostic::Diagnostic;
use crate::files::read::FileSystem;
use crate::files::read::empty_file::has_content;
use crate::files::text::wording::format_value;

/// For each file whether it held anything. Files of a repository have their paths within it, so that commits can be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents(BTreeMap<PathBuf, bool>);

impl Contents {
    /// Reads from a disk, and records which files hold anything.
    pub(super) fn reading<T>(disk: FileSystem<'_>, read: impl FnOnce(FileSystem<'_>) -> T) -> (T, Contents) {
        let held = RefCell::<BTreeMap<PathBuf, bool>>::default();
        let file = |path: &Path| {
            let octets = (disk.read_file)(path)?;
            held.borrow_mut().insert(path.to_owned(), has_content(&octets));
            Ok(octets)
        };
        let read = read(FileSystem { read_file: &file, list_dir: disk.list_dir });
        (read, Contents(held.into_inner()))
    }

    /// Names the files of a working copy by their paths within it. Leaves out unusable files that other programs write,
    /// since servers keep the last good contents of these.
    pub(super) fn of(mut self, tree: Option<&Path>, issues: &[Diagnostic]) -> Contents {
        for issue in issues {
            issue.external_file.as_ref().and_then(|path| self.0.remove(Path::new(&**path)));
        }
        let within = |path: PathBuf| match tree.and_then(|tree| path.strip_prefix(tree).ok()) {
            Some(within) => within.to_owned(),
            None => path,
        };
        Contents(self.0.into_iter().map(|(path, is_there)| (within(path), is_there)).collect())
    }

    /// Whether this file held anything.
    pub fn held(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|is_there| *is_there)
    }

    /// An error for each file that holds nothing, and `held` something before.
    pub(super) fn emptied(&self, held: impl Fn(&Path) -> bool) -> Vec<Diagnostic> {
        let emptied = self.0.iter().filter(|(path, is_there)| !**is_there && held(path));
        let emptied = emptied.map(|(path, _)| {
            let what =
                format!("`{}` is empty now, and was not before", format_value(&path.to_string_lossy()));
            Diagnostic::global_error(what)
                .with_hint("a copy that failed may have left it; `steerdns reload --accept-losses` takes it")
        });
        emptied.collect()
    }
}
