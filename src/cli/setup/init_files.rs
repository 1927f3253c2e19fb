//! Validates the files of `steerdns init` in memory, and writes them without destroying existing files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::cli::support::output::format_full_diagnostics;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::read::FileSystem;
use steerdns_config::validate::PLACEHOLDER_ADDRESS_CODE;
use steerdns_core::base::text::format_list;
use steerdns_io::load::ConfigLoader;
use steerdns_io::load::disk::local_file_system;

pub(crate) fn ensure_absent<'p>(dir: &Path, paths: impl IntoIterator<Item = &'p Path>) -> Result<(), String> {
    let existing = paths.into_iter().map(|path| join_path(dir, path)).filter(|path| path_exists(path));
    let existing: Vec<String> = existing.map(|path| path.display().to_string()).collect();
    match existing.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "{} would be overwritten: choose another directory with `--output-dir`, or use `--force` to back up \
             and replace existing files, including all clusters. To add a zone to this configuration, see \
             docs/zones.md",
            format_list(&existing, "and")
        )),
    }
}

/// Validates the generated configuration `files` as `check --strict` would if they were in `dir`, together
/// with any zones already there. Returns the notes, and the warnings about the placeholder addresses that
/// `init` itself writes. Fails on any other diagnostic.
pub(crate) fn validate_files(dir: &Path, files: &[(PathBuf, String)]) -> Result<Vec<Diagnostic>, String> {
    let files: Vec<(PathBuf, &String)> =
        files.iter().map(|(path, text)| (join_path(dir, path), text)).collect();
    let file = |wanted: &Path| match files.iter().find(|(path, _)| path == wanted) {
        Some((_, text)) => Ok(text.as_bytes().to_vec()),
        None => (local_file_system().read_file)(wanted),
    };
    let names = |directory: &Path| {
        let generated = files.iter().filter(|(path, _)| path.parent() == Some(directory));
        let mut names: Vec<String> =
            generated.filter_map(|(path, _)| Some(path.file_name()?.to_str()?.into())).collect();
        names.extend((local_file_system().list_dir)(directory).unwrap_or_default());
        names.sort();
        names.dedup();
        Ok(names)
    };

    let diagnostics =
        match ConfigLoader::from_file_system(FileSystem { read_file: &file, list_dir: &names }, &files[0].0)
            .load()
        {
            Ok(loaded) => [loaded.diagnostics, loaded.expectations.failures].concat(),
            Err(diagnostics) => diagnostics,
        };
    if diagnostics.iter().all(|diagnostic| {
        diagnostic.severity == Severity::Note || diagnostic.code == Some(PLACEHOLDER_ADDRESS_CODE)
    }) {
        return Ok(diagnostics);
    }

    let is_in_generated_file = |diagnostic: &Diagnostic| {
        diagnostic
            .span
            .as_ref()
            .is_some_and(|span| files.iter().any(|(path, _)| *path == Path::new(&*span.source.path)))
    };
    let hint = match diagnostics.iter().all(is_in_generated_file) {
        true => "",
        false => {
            "; move the existing zone files out of the directory, or choose another directory with `--output-dir`"
        }
    };
    let rendered = format_full_diagnostics(&diagnostics);
    Err(format!(
        "no files were written because the configuration would fail `steerdns check --strict`{hint}\n\n\
         {rendered}"
    ))
}

/// Returns a "wrote …" line for each file. An existing file is first renamed as a backup.
pub(crate) fn write_files(dir: &Path, files: &[(PathBuf, String)]) -> Result<String, String> {
    let mut report = String::new();
    for (path, text) in files {
        let path = join_path(dir, path);
        let write_error = |error| format!("cannot write `{}`: {error}\n{report}", path.display());
        let directory = path.parent().unwrap_or(dir);
        let backup =
            fs::create_dir_all(directory).and_then(|()| back_up_existing(&path)).map_err(write_error)?;
        let backup = backup
            .map(|backup| format!(" (previous version saved as {})", backup.display()))
            .unwrap_or_default();
        create_new_file(&path, text)
            .map_err(|error| write_error(io::Error::other(format!("{error}{backup}"))))?;
        report += &format!("wrote {}{backup}\n", path.display());
    }
    Ok(report)
}

/// Keeps the state directory, which holds secrets, out of git. Writes a .gitignore, or says what to add to
/// the existing one. Returns the text to print.
pub(crate) fn gitignore_state_dir(dir: &Path) -> Result<String, String> {
    let path = join_path(dir, Path::new(".gitignore"));
    let display_path = path.display();
    if !path_exists(&path) {
        create_new_file(&path, "/state/\n")
            .map_err(|error| format!("cannot write `{display_path}`: {error}"))?;
        return Ok(format!("wrote {display_path}\n"));
    }
    let text = fs::read_to_string(&path).unwrap_or_default();
    Ok(match text.lines().any(|line| line.trim().trim_matches('/') == "state") {
        true => String::new(),
        false => format!("add `/state/` to {display_path}, because the state directory contains secrets\n"),
    })
}

/// Renames an existing file to the first unused name of `NAME.bak`, `NAME.2.bak` and so on, which the loader
/// ignores. Returns the new path, if any.
fn back_up_existing(path: &Path) -> io::Result<Option<PathBuf>> {
    if !path_exists(path) {
        return Ok(None);
    }
    let backup_path = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(if number == 1 { ".bak".into() } else { format!(".{number}.bak") });
        PathBuf::from(name)
    };
    let free = (1..u32::MAX)
        .map(backup_path)
        .find(|candidate| !path_exists(candidate))
        .ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &free).map(|()| Some(free))
}

/// Fails if `path` already exists.
fn create_new_file(path: &Path, text: &str) -> io::Result<()> {
    File::create_new(path)?.write_all(text.as_bytes())
}

/// Returns whether anything exists at `path`, including a dangling symlink.
fn path_exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Joins `dir` and `path`, without a leading `./`.
fn join_path(dir: &Path, path: &Path) -> PathBuf {
    dir.trim_prefix(".").join(path)
}
