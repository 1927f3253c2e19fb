//! Reports files in the zone directory that the operator probably expects to be loaded, but that are ignored
//! because of their names.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use super::zone_filename::{
    ZoneGuess, is_backup_name, is_copy_name, looks_like_zone_file_name, normalize_toml_name,
};
use crate::diagnostic::{Diagnostic, Severity, SourceFile};
use crate::document::SpannedValue;
use crate::read::filesystem::{CLUSTERS_FILE, FileSystem, has_config_extension};
use crate::schema::EXPECTATIONS_SUFFIX;
use crate::tables::csv;
use crate::text::idn;
use crate::text::wording::{closest_match, format_file_path, format_value};
use steerdns_core::base::text::format_and_more;
use steerdns_core::dns::wire::name::Name;

/// A zone file has one of these among its first tokens, including comments.
const ZONE_FILE_KEYWORDS: [&str; 3] = ["SOA", INCLUDE, "$ORIGIN"];
const INCLUDE: &str = "$INCLUDE";
/// A warning requires a keyword within this many tokens, and a note requires one within `SCAN_BYTES_MAX`
/// bytes.
const SCAN_TOKENS_MAX: usize = 1000;
const SCAN_BYTES_MAX: usize = 64 << 10;
/// A clusters.toml or a zone's TOML file has a line that starts with one of these.
const TOML_HEADERS: [&str; 6] = ["[service.", "[cluster.", "[check.", "[policy.", "[dnssec]", "[[expect"];
/// Suffixes of documentation files, which may quote configuration.
const DOCUMENT_SUFFIXES: [&str; 4] = [".md", ".rst", ".adoc", "readme"];
/// File extensions that are not top-level domains.
const NON_TLD_EXTENSIONS: [&str; 4] = ["txt", "db", "hosts", "rev"];
/// The maximum number of directories listed per subdirectory of the zone directory. Symbolic links can form a
/// cycle.
const DIRECTORIES_MAX: usize = 64;

/// Returns whether `name` is that of a documentation file. A load may inspect one, but takes no settings from it.
pub fn is_document_name(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    DOCUMENT_SUFFIXES.iter().any(|suffix| lower.ends_with(suffix)) && !lower.starts_with("db.")
}

/// Returns an error for each TOML file among the directory entries `names` that has no matching zone file.
pub(super) fn find_orphaned_toml_files(
    directory: &SpannedValue<PathBuf>,
    names: &BTreeSet<String>,
) -> Vec<Diagnostic> {
    let stems: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix(".zone")).collect();
    let diagnose = |name: &String| {
        let stem = name.strip_suffix(EXPECTATIONS_SUFFIX).or_else(|| name.strip_suffix(".toml"));
        let stem = stem.filter(|stem| *name != CLUSTERS_FILE && !stems.contains(stem))?;
        let diagnostic =
            Diagnostic::global_error(format!("`{}` has no matching zone file", format_path(directory, name)));

        let suffix = &name[stem.len()..];
        let vacant = stems.iter().copied().filter(|other| !names.contains(&format!("{other}{suffix}")));
        Some(match closest_match(stem, vacant.chain(["clusters"])) {
            Some("clusters") => diagnostic.with_hint("did you mean `clusters.toml`?"),
            Some(suggestion) => diagnostic.with_hint(format!("rename the file to match `{suggestion}.zone`")),
            None => diagnostic.with_hint(format!("create `{}.zone`", format_value(stem))),
        })
    };
    names.iter().filter_map(diagnose).collect()
}

const COPY_HINT: &str = "move the file out of the zone directory, or name it exactly after its zone";

/// Reports that no client would query the zone of the file `<stem>.zone` if the name is not ASCII.
pub(super) fn lint_unicode_file_name(directory: &SpannedValue<PathBuf>, stem: &str) -> Option<Diagnostic> {
    if stem.is_ascii() {
        return None;
    }
    let message = format!(
        "`{}` defines a zone that will receive no queries, because the name contains non-ASCII characters",
        format_path(directory, &format!("{stem}.zone"))
    );
    let hint = match idn::to_ascii_name(stem) {
        Some(ascii) => format!("rename the file to `{ascii}.zone`, the ASCII form of the name (RFC 5891)"),
        None => COPY_HINT.into(),
    };
    Some(Diagnostic::warning(directory.span.clone(), message).with_hint(hint))
}

/// Returns a note if no client would query the zone of the file `<stem>.zone`, because the file is a copy, is
/// named after a network or has an extra extension. `names` are all entries of the zone directory.
pub(super) fn lint_zone_file_name(
    directory: &SpannedValue<PathBuf>,
    stem: &str,
    names: &BTreeSet<String>,
) -> Option<Diagnostic> {
    if stem.is_ascii() && is_copy_name(stem, names) {
        let message = format!(
            "`{}` appears to be a copy, and defines a zone that will receive no queries",
            format_path(directory, &format!("{stem}.zone"))
        );
        return Some(Diagnostic::note(directory.span.clone(), message).with_hint(COPY_HINT));
    }
    let last = stem.rsplit('.').next()?;
    let has_invalid_tld = last.parse::<u8>().is_ok()
        || NON_TLD_EXTENSIONS.iter().any(|suffix| suffix.eq_ignore_ascii_case(last));
    let guess = ZoneGuess::from_file_name(stem)
        .filter(|guess| guess.stem != stem && (has_invalid_tld || guess.network.is_some()))?;
    let message = format!(
        "`{}` defines a zone that will receive no queries, because the zone is named after the file and \
         the file appears to be misnamed",
        format_path(directory, &format!("{stem}.zone"))
    );
    Some(Diagnostic::note(directory.span.clone(), message).with_hint(guess.rename_hint()))
}

/// Reports each of `names` that looks like configuration but is not loaded or included by one of
/// `zone_files`. Files that are inspected only for a note are read from `lint_fs`.
pub(super) fn find_ignored_files(
    directory: &SpannedValue<PathBuf>,
    names: &BTreeSet<String>,
    zone_files: &[Arc<SourceFile>],
    fs: FileSystem<'_>,
    lint_fs: FileSystem<'_>,
) -> Vec<Diagnostic> {
    let scanner = IgnoredFileScanner { directory, names, fs, lint_fs };
    let (others, files): (Vec<&String>, Vec<&String>) = names
        .iter()
        .filter(|name| !name.starts_with('.') && !has_config_extension(name))
        .partition(|name| name.ends_with('/'));
    let mut included = BTreeSet::new();
    let found: Vec<_> = files
        .into_iter()
        .filter_map(|name| Some((name, scanner.diagnose_file(name, &mut included)?)))
        .collect();
    if found.is_empty() && others.is_empty() {
        return Vec::new();
    }
    let mut seen = BTreeSet::new();
    let zone_files = zone_files.iter().filter(|source| seen.insert(&source.path));
    included.extend(zone_files.flat_map(|source| included_file_names(&source.text)));
    let found =
        found.into_iter().filter(|(name, _)| !included.contains(*name)).map(|(_, diagnostic)| diagnostic);
    found
        .chain(
            others
                .into_iter()
                .filter_map(|name| scanner.diagnose_non_file(name.trim_end_matches('/'), &included)),
        )
        .collect()
}

/// Inspects the entries of the zone directory that are not loaded.
struct IgnoredFileScanner<'a> {
    directory: &'a SpannedValue<PathBuf>,
    names: &'a BTreeSet<String>,
    /// Reads files that may get a warning. Backups include those files, and a restore accepts only files that
    /// a load reads through this.
    fs: FileSystem<'a>,
    /// Reads all other files, which backups do not include.
    lint_fs: FileSystem<'a>,
}

impl IgnoredFileScanner<'_> {
    /// Returns `None` if the file does not look like configuration. Adds the files that it refers to with
    /// `$INCLUDE` to `included`.
    fn diagnose_file(&self, name: &str, included: &mut BTreeSet<String>) -> Option<Diagnostic> {
        let note = |message: &str, hint: String| {
            Diagnostic::note(
                self.directory.span.clone(),
                format!("`{}` {message}", format_path(self.directory, name)),
            )
            .with_hint(hint)
        };
        let superseded_by = |loaded: &str| {
            note(
                &format!("is ignored; `{loaded}` is loaded instead"),
                "move the file out of the zone directory, or replace the loaded file with it".into(),
            )
        };

        let lower = name.to_ascii_lowercase();
        let should_warn = self.warrants_warning(name);
        let read_from =
            |fs: FileSystem<'_>| (fs.read_file)(&self.directory.value.join(name)).unwrap_or_default();
        let bytes = should_warn.then(|| read_from(self.fs));

        if is_backup_name(&lower) && (!should_warn || normalize_toml_name(name).is_some()) {
            return None;
        }
        if let Some(toml) = normalize_toml_name(name) {
            return Some(match self.names.contains(&toml) {
                true => superseded_by(&toml),
                false => note("is ignored because of its name", format!("rename the file to `{toml}`")),
            });
        }

        let bytes = bytes.unwrap_or_else(|| read_from(self.lint_fs));
        if is_document_name(name) && !has_soa_record(&bytes) {
            return None;
        }

        let mut tokens = bytes.split(u8::is_ascii_whitespace).take(SCAN_TOKENS_MAX);
        let should_warn = should_warn
            && tokens.any(|token| {
                ZONE_FILE_KEYWORDS.iter().any(|keyword| token.eq_ignore_ascii_case(keyword.as_bytes()))
            });
        let text = csv::decode_text(&bytes[..bytes.len().min(SCAN_BYTES_MAX)]);
        let is_zone_file = text
            .split_whitespace()
            .any(|token| ZONE_FILE_KEYWORDS.iter().any(|keyword| token.eq_ignore_ascii_case(keyword)));

        if !should_warn && text.lines().any(|line| TOML_HEADERS.iter().any(|header| line.starts_with(header)))
        {
            return Some(note(
                "is ignored because of its name",
                "move these settings to `clusters.toml` or `<zone>.toml`".into(),
            ));
        }
        if !should_warn && !is_zone_file && !lower.contains(".zone.") && !lower.ends_with(".zone") {
            return None;
        }

        included.extend(included_file_names(&String::from_utf8_lossy(&bytes)));
        let guess = ZoneGuess::from_file(name, &text);
        let loaded = guess
            .as_ref()
            .map(|guess| format!("{}.zone", guess.stem))
            .filter(|loaded| self.names.contains(loaded));
        let diagnostic = match (loaded, csv::detect_undecodable(&bytes)) {
            (Some(loaded), _) => superseded_by(&loaded),
            (None, Some(kind)) => {
                note(&kind.error_message(), "only files named `<zone>.zone` are loaded".into())
            }
            (None, None) => {
                let generic_hint = || {
                    "name the file after its zone, such as `example.com.zone` or \
                     `2.0.192.in-addr.arpa.zone`"
                        .into()
                };
                note(
                    "looks like a zone file, but is ignored because of its name",
                    guess.map_or_else(generic_hint, |guess| guess.rename_hint()),
                )
            }
        };

        Some(Diagnostic {
            severity: if should_warn { Severity::Warning } else { Severity::Note },
            ..diagnostic
        })
    }

    /// An ignored file gets a warning instead of a note if it is named after a domain, is not a backup copy,
    /// and has no `.zone` counterpart. These criteria match those of steerdns 0.1.
    fn warrants_warning(&self, name: &str) -> bool {
        let stem =
            [".db", ".dns", ".hosts"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
        let stem = stem.trim_prefix("db.");
        let may_be_copy = ["~", "#", ".zone.", ".bak", ".old", ".orig", ".save", ".sw"]
            .iter()
            .any(|marker| name.contains(marker));
        let is_name = stem.contains('.') && Name::parse(stem, Some(&Name::root())).is_ok();
        is_name && !may_be_copy && !self.names.contains(&format!("{stem}.zone"))
    }

    /// Returns a note if the entry looks like configuration. A subdirectory is judged by the file names in
    /// it, except those in `included`, because operators often store old zones there.
    fn diagnose_non_file(&self, name: &str, included: &BTreeSet<String>) -> Option<Diagnostic> {
        let note = |message: String| {
            Diagnostic::note(
                self.directory.span.clone(),
                format!("`{}` {message}", format_path(self.directory, name)),
            )
        };

        let mut queue = VecDeque::from([String::new()]);
        let mut files = BTreeSet::new();
        for _ in 0..DIRECTORIES_MAX {
            let Some(subdir) = queue.pop_front() else { break };
            let entries =
                (self.fs.list_dir)(&self.directory.value.join(name).join(&subdir)).unwrap_or_default();
            for entry in BTreeSet::from_iter(entries).into_iter().filter(|entry| !entry.starts_with('.')) {
                if entry.ends_with('/') {
                    queue.push_back(format!("{subdir}{entry}"));
                } else if looks_like_zone_file_name(&entry) && !included.contains(&entry) {
                    files.insert(format!("{subdir}{entry}"));
                }
            }
        }

        let Some(first) = files.first() else {
            let note = note(
                "is ignored because it is a directory or a broken symlink, or has a name that is not valid \
                 UTF-8"
                    .into(),
            );
            return has_config_extension(name)
                .then(|| note.with_hint("replace this directory entry with a regular file"));
        };

        let message = format!(
            "contains `{}`{}, but subdirectories are not loaded",
            format_value(first),
            format_and_more(files.len() - 1)
        );
        let hint = "to load the files, move or symlink them into the zone directory; to suppress this note, \
                    prefix the subdirectory's name with a dot";
        Some(note(message).with_hint(hint))
    }
}

fn format_path(directory: &SpannedValue<PathBuf>, name: &str) -> String {
    format_file_path(directory.value.join(name))
}

/// Returns whether a line near the start of the file contents `bytes` looks like an actual SOA record, as
/// opposed to prose that mentions one.
fn has_soa_record(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(SCAN_BYTES_MAX)]);
    text.lines()
        .any(|line| line.split_whitespace().take(4).any(|token| token == "SOA") && line.contains(['@', '(']))
}

/// Returns the names of the files that a zone file includes, without their directories.
fn included_file_names(text: &str) -> Vec<String> {
    let included = text.lines().filter_map(|line| {
        let (directive, rest) = line.split_at_checked(INCLUDE.len())?;
        if !directive.eq_ignore_ascii_case(INCLUDE) {
            return None;
        }
        let path = rest.split_whitespace().next()?;
        Some(path.split(';').next()?.trim_matches('"').rsplit('/').next()?.to_owned())
    });
    included.collect()
}
