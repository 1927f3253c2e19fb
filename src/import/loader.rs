//! Loads the source configuration and the files it references.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use super::bind_raw;
use super::ledger::{ImportLedger, LedgerRules};
use super::relocated_paths::PathRelocator;
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::foreign::yaml::YamlIncludes;
use steerdns_config::read::{FileSystem, parent_directory};
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::encoding;

/// The maximum number of files read in one import. Mutual includes could otherwise multiply.
const MAX_FILES: usize = 10_000;

/// The file names in a directory, or `None` if it cannot be read.
type DirListing = Option<Rc<BTreeSet<String>>>;

/// Reads source files through the file system that the caller provides. Absolute paths may refer to another
/// machine; see [`PathRelocator`].
pub(super) struct ImportFileLoader<'a> {
    fs: FileSystem<'a>,
    read_count: Cell<usize>,
    relocator: RefCell<PathRelocator>,
    /// Cached directory listings. One directory can hold thousands of zones, and each is looked up.
    listings: RefCell<HashMap<PathBuf, DirListing>>,
    /// The parsed files, whose unread parts are reported when the import ends.
    pub(super) ledger: ImportLedger,
}

impl<'a> ImportFileLoader<'a> {
    /// `root` is the local directory that represents `/` on the source machine, if the files were copied from
    /// there.
    pub(super) fn new(fs: FileSystem<'a>, root: Option<PathBuf>) -> ImportFileLoader<'a> {
        ImportFileLoader {
            fs,
            read_count: Cell::new(0),
            relocator: PathRelocator::new(root).into(),
            listings: RefCell::default(),
            ledger: ImportLedger::default(),
        }
    }

    /// Referenced files are also looked for at `config`, a file or a directory, because it may have been
    /// copied from another machine.
    pub(super) fn set_config_path(&self, config: &Path, current_dir: &Path) {
        let is_directory = self.list_directory(config).is_some_and(|names| !names.is_empty());
        self.relocator
            .borrow_mut()
            .set_config_dir(if is_directory { config } else { parent_directory(config) }, current_dir);
    }

    /// Warns about files that were read from a different path than the source gives, or that may belong to
    /// another machine.
    pub(super) fn diagnostics(&self) -> Vec<Diagnostic> {
        self.relocator.borrow().diagnostics().map(Diagnostic::advisory).collect()
    }

    /// Cached. Uses the path as given, without relocating it.
    fn list_directory(&self, directory: &Path) -> DirListing {
        let list = || (self.fs.list_dir)(directory).ok().map(|names| Rc::new(names.into_iter().collect()));
        self.listings.borrow_mut().entry(directory.to_owned()).or_insert_with(list).clone()
    }

    /// Uses the path as given, without relocating it.
    fn exists_locally(&self, path: &Path) -> bool {
        let name = path.file_name().map(|name| name.to_string_lossy());
        name.is_some_and(|name| {
            self.list_directory(parent_directory(path)).is_some_and(|names| names.contains(&*name))
        })
    }

    /// Differs from `path` if the files were copied from the source machine.
    pub(super) fn resolve_file(&self, path: &Path) -> PathBuf {
        self.relocator.borrow().resolve_path(path, |path| self.exists_locally(path))
    }

    /// Differs from `path` if the files were copied from the source machine.
    fn resolve_directory(&self, path: &Path) -> PathBuf {
        self.relocator.borrow().resolve_directory(path, |path| self.list_directory(path).is_some())
    }

    /// Returns the contents of a file and the path where it was found. The error is a complete message.
    pub(super) fn read_bytes(&self, path: &Path) -> Result<(Vec<u8>, PathBuf), String> {
        self.read_count.set(self.read_count.get() + 1);
        if self.read_count.get() > MAX_FILES {
            return Err(format!(
                "too many files to read (more than {MAX_FILES}); check for circular includes"
            ));
        }
        let found = self.resolve_file(path);
        let bytes = (self.fs.read_file)(&found)
            .map_err(|error| format!("cannot read `{}`: {error}", format_value(&found.to_string_lossy())))?;
        let mut relocator = self.relocator.borrow_mut();
        relocator.record_read(path, &found);
        if found != path {
            relocator.mark_local(parent_directory(&found));
        }
        Ok((bytes, found))
    }

    /// Reads a file as text, converting a zone in BIND's raw format to a master file. The error is a complete
    /// message.
    pub(super) fn read_text(&self, path: &Path) -> Result<Arc<SourceFile>, String> {
        let (bytes, found) = self.read_bytes(path)?;
        let display_path = found.to_string_lossy();
        let decoded = match bind_raw::decode_to_master_file(&bytes) {
            Some(text) => text.map(|text| Arc::new(SourceFile { path: display_path.as_ref().into(), text })),
            None => encoding::decode_zone_file(&display_path, without_bom(&bytes)).map(|(source, _)| source),
        };
        decoded.map_err(|message| format!("`{}` {message}", format_value(&display_path)))
    }

    pub(super) fn is_directory(&self, path: &Path) -> bool {
        self.list_directory(&self.resolve_directory(path)).is_some()
    }

    /// Returns the sorted names of the non-hidden files in `directory`, or none if it cannot be read.
    pub(super) fn file_names(&self, directory: &Path) -> Vec<String> {
        let names = self.list_directory(&self.resolve_directory(directory)).unwrap_or_default();
        names.iter().filter(|name| !name.starts_with('.')).cloned().collect()
    }

    pub(super) fn exists(&self, path: &Path) -> bool {
        self.exists_locally(&self.resolve_file(path))
    }

    /// Returns the files that match `pattern`, relative to the file `parent`. The last component can be
    /// a shell pattern, and a directory matches all files in it.
    ///
    /// An unreadable directory is an error, but a pattern without matches is not, because an empty `conf.d`
    /// is common.
    pub(super) fn expand_glob(&self, parent: &str, pattern: &str) -> Result<Vec<PathBuf>, String> {
        let path = resolve_relative_to(Path::new(parent), pattern);
        let file_pattern =
            path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if !is_glob(&file_pattern) {
            let listing = self.list_directory(&self.resolve_file(&path));
            return Ok(match listing {
                Some(names) => names.iter().map(|name| path.join(name)).collect(),
                None => vec![path],
            });
        }
        if file_pattern.contains("[:") {
            return Err(format!(
                "cannot expand `{}`: write a range such as `[0-9]` instead",
                format_value(pattern)
            ));
        }
        if !self.is_directory(parent_directory(&path)) {
            return Err(format!("cannot expand `{}`: the directory is not readable", format_value(pattern)));
        }
        let names = self.file_names(parent_directory(&path));
        Ok(names
            .iter()
            .filter(|name| matches_glob(name, &file_pattern))
            .map(|name| path.with_file_name(name))
            .collect())
    }
}

impl YamlIncludes for ImportFileLoader<'_> {
    fn read_include(&self, parent: &SourceFile, path: &str) -> Result<Arc<SourceFile>, String> {
        self.read_text(&resolve_relative_to(Path::new(&*parent.path), path))
    }

    fn report_extra_document(&self, document: &SourceValue) {
        self.ledger.track(document, &LedgerRules::STRICT);
    }
}

pub(super) fn resolve_relative_to(parent: &Path, path: &str) -> PathBuf {
    parent_directory(parent).join(path).components().collect()
}

pub(super) fn without_bom(bytes: &[u8]) -> Vec<u8> {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).to_vec()
}

pub(super) fn is_glob(pattern: &str) -> bool {
    pattern.contains(['*', '?', '['])
}

/// As in a shell, `**` acts like `*`, `[^` like `[!`, and an invalid pattern matches only itself.
pub(super) fn matches_glob(name: &str, pattern: &str) -> bool {
    let mut characters: Vec<char> = pattern.replace("[^", "[!").chars().collect();
    characters.dedup_by(|a, b| [*a, *b] == ['*'; 2]);
    name == pattern
        || glob::Pattern::new(&String::from_iter(characters)).is_ok_and(|pattern| pattern.matches(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glob_matches_like_a_shell() {
        for (name, pattern, expected) in [
            ("a.cfg", "*.cfg", true),
            ("a.cfg.old", "*.cfg", false),
            ("ab", "a?", true),
            ("aXbXc", "a*b*c", true),
            ("10-a.conf", "[0-9]*.conf", true),
            ("a.conf", "[0-9]*.conf", false),
            ("a.conf", "[^0-9]***", true),
            ("a[", "a[", true),
        ] {
            assert_eq!(matches_glob(name, pattern), expected, "{name} {pattern}");
        }
    }
}
