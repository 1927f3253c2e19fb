//! Tracks which of the operator's files were non-empty when read, to distinguish a file that was emptied from
//! one that was always empty.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::read::FileSystem;
use steerdns_config::read::empty_file::has_content;
use steerdns_config::text::wording::format_file_path;

/// Records for each file whether it had any content. Repository files are keyed by their path in the
/// repository, so that commits can be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileEmptiness(BTreeMap<PathBuf, bool>);

impl FileEmptiness {
    /// Calls `result` with a wrapper around `file_system` that records whether each file read is empty.
    pub(super) fn record_reads<T>(
        file_system: FileSystem<'_>,
        result: impl FnOnce(FileSystem<'_>) -> T,
    ) -> (T, FileEmptiness) {
        let had_content = RefCell::<BTreeMap<PathBuf, bool>>::default();
        let read_file = |path: &Path| {
            let bytes = (file_system.read_file)(path)?;
            had_content.borrow_mut().insert(path.to_owned(), has_content(&bytes));
            Ok(bytes)
        };
        let result = result(FileSystem { read_file: &read_file, list_dir: file_system.list_dir });
        (result, FileEmptiness(had_content.into_inner()))
    }

    /// Makes the paths inside `working_copy` relative to it, so that commits can be compared. Also drops
    /// generated files (GeoIP databases, geofeeds, RTT tables) that `diagnostics` report as unusable, because
    /// a running server keeps using their last good contents.
    pub(super) fn normalize_paths(
        mut self,
        working_copy: Option<&Path>,
        diagnostics: &[Diagnostic],
    ) -> FileEmptiness {
        for diagnostic in diagnostics {
            diagnostic.external_file.as_ref().and_then(|path| self.0.remove(Path::new(&**path)));
        }
        let relative = |path: PathBuf| match working_copy
            .and_then(|working_copy| path.strip_prefix(working_copy).ok())
        {
            Some(relative) => relative.to_owned(),
            None => path,
        };
        FileEmptiness(self.0.into_iter().map(|(path, has_content)| (relative(path), has_content)).collect())
    }

    /// Returns `false` if the file was not recorded.
    pub fn has_content(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|has_content| *has_content)
    }

    /// Returns an error for each file that is now empty although it `had_content`, as may happen after a
    /// failed copy.
    pub(super) fn report_emptied_files(&self, had_content: impl Fn(&Path) -> bool) -> Vec<Diagnostic> {
        let emptied = self.0.iter().filter(|(path, has_content)| !**has_content && had_content(path));
        let emptied = emptied.map(|(path, _)| {
            let message = format!("`{}` has become empty", format_file_path(path));
            Diagnostic::global_error(message).with_hint(
                "a failed copy may have truncated the file; if the change is intended, run `steerdns \
                 reload --accept-losses`",
            )
        });
        emptied.collect()
    }
}
