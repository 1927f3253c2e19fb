//! Tries the files of `steerdns init` before they exist, and writes them without losing any other.
#![allow(clippy::disallowed_methods)] // A shell: it writes files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::files::diagnostic::{Diagnostic, Severity, render};
use crate::files::read::FileSystem;
use crate::files::text::wording::format_list;
use crate::io::load::ConfigLoader;
use crate::io::load::disk::local_file_system;

/// Refuses if one of the paths exists in the directory `into`.
pub(super) fn are_new<'p>(into: &Path, paths: impl IntoIterator<Item = &'p Path>) -> Result<(), String> {
    let there = paths.into_iter().map(|path| within(into, path)).filter(|path| exists(path));
    let there: Vec<String> = there.map(|path| path.display().to_string()).collect();
    match there.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "{} would be overwritten: choose another `--into`, or use `--force`, which keeps a copy of each",
            format_list(&there, "and")
        )),
    }
}

/// Loads the files as `check --strict` would once they stand in `into`, beside the zones that are there. Returns the notes.
pub(super) fn tried(into: &Path, files: &[(PathBuf, String)]) -> Result<Vec<Diagnostic>, String> {
    let files: Vec<(PathBuf, &String)> =
        files.iter().map(|(path, text)| (within(into, path), text)).collect();
    let file = |wanted: &Path| match files.iter().find(|(path, _)| path == wanted) {
        Some((_, text)) => Ok(text.as_bytes().to_vec()),
        None => (local_file_system().read_file)(wanted),
    };
    let names = |directory: &Path| {
        let own = files.iter().filter(|(path, _)| path.parent() == Some(directory));
        let mut names: Vec<String> =
            own.filter_map(|(path, _)| Some(path.file_name()?.to_str()?.into())).collect();
        names.extend((local_file_system().list_dir)(directory).unwrap_or_default());
        names.sort();
        names.dedup();
        Ok(names)
    };
    let issues =
        match ConfigLoader::from_file_system(FileSystem { read_file: &file, list_dir: &names }, &files[0].0)
            .load()
        {
            Ok(loaded) => [loaded.diagnostics, loaded.expectations.failures].concat(),
            Err(issues) => issues,
        };
    if issues.iter().all(|issue| issue.severity == Severity::Note) {
        return Ok(issues);
    }
    let is_own = |issue: &Diagnostic| {
        issue
            .span
            .as_ref()
            .is_some_and(|at| files.iter().any(|(path, _)| *path == Path::new(&*at.source.path)))
    };
    let remedy = match issues.iter().all(is_own) {
        true => "",
        false => "; move the files of other zones away, or choose another `--into`",
    };
    let shown = render::render_diagnostics(&issues, render::DiagnosticFormat::Full);
    Err(format!(
        "nothing was written, since the files would not pass `steerdns check --strict`{remedy}\n\n{shown}"
    ))
}

/// Writes the files, and returns a line for each. A file that exists is renamed first.
pub(super) fn write(into: &Path, files: &[(PathBuf, String)]) -> Result<String, String> {
    let mut report = String::new();
    for (path, text) in files {
        let path = within(into, path);
        let unwritten = |error| format!("`{}` cannot be written: {error}\n{report}", path.display());
        let directory = path.parent().unwrap_or(into);
        let kept = fs::create_dir_all(directory).and_then(|()| set_aside(&path)).map_err(unwritten)?;
        let kept = kept.map(|kept| format!(" (the earlier one is {})", kept.display())).unwrap_or_default();
        create(&path, text).map_err(|error| unwritten(io::Error::other(format!("{error}{kept}"))))?;
        report += &format!("wrote {}{kept}\n", path.display());
    }
    Ok(report)
}

/// Keeps the state directory, which holds secrets, out of git: writes a .gitignore, or says what the existing one lacks.
pub(super) fn ignore_state(into: &Path) -> Result<String, String> {
    let path = within(into, Path::new(".gitignore"));
    let shown = path.display();
    if !exists(&path) {
        create(&path, "/state/\n").map_err(|error| format!("`{shown}` cannot be written: {error}"))?;
        return Ok(format!("wrote {shown}\n"));
    }
    let text = fs::read_to_string(&path).unwrap_or_default();
    Ok(match text.lines().any(|line| line.trim().trim_matches('/') == "state") {
        true => String::new(),
        false => format!("add `/state/` to {shown}: the server keeps secrets there\n"),
    })
}

/// Renames a file that exists to the first free one of `NAME.bak`, `NAME.2.bak` and so on, which a load passes over.
fn set_aside(path: &Path) -> io::Result<Option<PathBuf>> {
    if !exists(path) {
        return Ok(None);
    }
    let copy = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(if number == 1 { ".bak".into() } else { format!(".{number}.bak") });
        PathBuf::from(name)
    };
    let free = (1..u32::MAX).map(copy).find(|copy| !exists(copy)).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &free).map(|()| Some(free))
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    File::create_new(path)?.write_all(text.as_bytes())
}

/// Whether anything has this name, even a link that leads nowhere.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// A path in the directory `into`, without a leading `./`.
fn within(into: &Path, path: &Path) -> PathBuf {
    into.strip_prefix(".").unwrap_or(into).join(path)
}
