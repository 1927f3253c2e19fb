//! Files in the directory of the zones that are ignored because of their names, though their operator expects otherwise.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use super::naming::{Meant, is_copy, is_named_like_a_zones, toml_of};
use crate::dns::wire::name::Name;
use crate::files::document::Written;
use crate::files::issue::{Issue, Severity, Source};
use crate::files::keys::EXPECTATIONS_ENDING;
use crate::files::read::disk::{CLUSTERS_FILE, Disk, is_of_zones};
use crate::files::tables::csv;
use crate::files::text::packed::Packing;
use crate::files::text::words::{and_more, nearest, shown};

/// A master file has one of these among its first words, comments included.
const MASTER_WORDS: [&str; 3] = ["SOA", INCLUDE, "$ORIGIN"];
const INCLUDE: &str = "$INCLUDE";
/// A warning needs one of those words among so many; a note, within so many octets.
const WORDS_READ: usize = 1000;
const OCTETS_READ: usize = 64 << 10;
/// A line of clusters.toml or of a zone's TOML file begins with one of these.
const TOML_HEADERS: [&str; 6] = ["[service.", "[cluster.", "[check.", "[policy.", "[dnssec]", "[[expect"];
/// The endings of texts for people, which may quote the files.
const DOCUMENTS: [&str; 4] = [".md", ".rst", ".adoc", "readme"];
/// Endings of files that are no top-level domains.
const NO_TOP_LEVEL: [&str; 4] = ["txt", "db", "hosts", "rev"];
/// The most directories that are listed below one in the directory of the zones; links may lead in a circle.
const DIRECTORIES_MAX: usize = 64;

/// Reports TOML files that have the name of no zone.
pub(super) fn lonely(directory: &Written<PathBuf>, names: &BTreeSet<String>) -> Vec<Issue> {
    let stems: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix(".zone")).collect();
    let told = |name: &String| {
        let stem = name.strip_suffix(EXPECTATIONS_ENDING).or_else(|| name.strip_suffix(".toml"));
        let stem = stem.filter(|stem| *name != CLUSTERS_FILE && !stems.contains(stem))?;
        let path = directory.value.join(name);
        let issue =
            Issue::of_all(format!("`{}` has no master file beside it", shown(&path.to_string_lossy())));
        Some(match nearest(stem, stems.iter().copied().chain(["clusters"])) {
            Some("clusters") => issue.remedy("the file of clusters is `clusters.toml`"),
            Some(near) => issue.remedy(format!("there is `{near}.zone`")),
            None => issue.remedy(format!("add `{}.zone`", shown(stem))),
        })
    };
    names.iter().filter_map(told).collect()
}

/// Notes a zone that nobody will ask for, since its file is named after a network or has kept another ending.
pub(super) fn misnamed(directory: &Written<PathBuf>, stem: &str) -> Option<Issue> {
    let last = stem.rsplit('.').next()?;
    let is_no_top_level =
        last.parse::<u8>().is_ok() || NO_TOP_LEVEL.iter().any(|ending| ending.eq_ignore_ascii_case(last));
    let meant = Meant::of_name(stem)
        .filter(|meant| meant.stem != stem && (is_no_top_level || meant.network.is_some()))?;
    let what = format!("no client asks for the zone of `{}`", path(directory, &format!("{stem}.zone")));
    Some(Issue::note(directory.at.clone(), what).remedy(meant.remedy()))
}

/// Names all that looks like a file of a zone and is not read, unless a master file includes it. `masters` are those that were read.
pub(super) fn unread(
    directory: &Written<PathBuf>,
    names: &BTreeSet<String>,
    masters: &[Arc<Source>],
    disk: Disk<'_>,
    aside: Disk<'_>,
) -> Vec<Issue> {
    let strays = Strays { directory, names, disk, aside };
    let (others, files): (Vec<&String>, Vec<&String>) = names
        .iter()
        .filter(|name| !name.starts_with('.') && !is_of_zones(name))
        .partition(|name| name.ends_with('/'));
    let mut included = BTreeSet::new();
    let found: Vec<_> =
        files.into_iter().filter_map(|name| Some((name, strays.file(name, &mut included)?))).collect();
    if found.is_empty() && others.is_empty() {
        return Vec::new();
    }
    let mut seen = BTreeSet::new();
    let masters = masters.iter().filter(|source| seen.insert(&source.path));
    included.extend(masters.flat_map(|source| included_by(&source.text)));
    let found = found.into_iter().filter(|(name, _)| !included.contains(*name)).map(|(_, issue)| issue);
    found
        .chain(others.into_iter().filter_map(|name| strays.other(name.trim_end_matches('/'), &included)))
        .collect()
}

/// The directory of the zones.
struct Strays<'a> {
    directory: &'a Written<PathBuf>,
    names: &'a BTreeSet<String>,
    /// For files that may get a warning. Backups hold those, and a restore accepts only files that a load reads from here.
    disk: Disk<'a>,
    /// For all other files, which no backup holds.
    aside: Disk<'a>,
}

impl Strays<'_> {
    /// Why a file is not read; `None`: nobody expects it to be. Adds the files that it includes to `included`.
    fn file(&self, name: &str, included: &mut BTreeSet<String>) -> Option<Issue> {
        let note = |what: &str, remedy: String| {
            Issue::note(self.directory.at.clone(), format!("`{}` {what}", path(self.directory, name)))
                .remedy(remedy)
        };
        let beside = |read: &str| {
            note(
                &format!("is not read, but `{read}` is"),
                "move it out of the directory, or over that file".into(),
            )
        };
        let (lower, is_warned) = (name.to_ascii_lowercase(), self.is_warned(name));
        let read = |disk: Disk<'_>| (disk.file)(&self.directory.value.join(name)).unwrap_or_default();
        let octets = is_warned.then(|| read(self.disk));
        if is_copy(&lower) && (!is_warned || toml_of(name).is_some()) {
            return None;
        }
        if let Some(toml) = toml_of(name) {
            return Some(match self.names.contains(&toml) {
                true => beside(&toml),
                false => note("is not read", format!("call it `{toml}`")),
            });
        }
        let octets = octets.unwrap_or_else(|| read(self.aside));
        if DOCUMENTS.iter().any(|ending| lower.ends_with(ending))
            && !lower.starts_with("db.")
            && !has_soa(&octets)
        {
            return None;
        }
        let mut words = octets.split(u8::is_ascii_whitespace).take(WORDS_READ);
        let is_warned = is_warned
            && words.any(|word| MASTER_WORDS.iter().any(|own| word.eq_ignore_ascii_case(own.as_bytes())));
        let text = csv::text(octets[..octets.len().min(OCTETS_READ)].to_vec());
        let is_master =
            text.split_whitespace().any(|word| MASTER_WORDS.iter().any(|own| word.eq_ignore_ascii_case(own)));
        if !is_warned
            && text.lines().any(|line| {
                TOML_HEADERS.iter().any(|header| line.trim_start_matches('\u{feff}').starts_with(header))
            })
        {
            return Some(note("is not read", "TOML is read from `clusters.toml` and `<zone>.toml`".into()));
        }
        if !is_warned && !is_master && !lower.contains(".zone.") && !lower.ends_with(".zone") {
            return None;
        }
        included.extend(included_by(&String::from_utf8_lossy(&octets)));
        let meant = Meant::of_file(name, &text);
        let read = meant
            .as_ref()
            .map(|meant| format!("{}.zone", meant.stem))
            .filter(|read| self.names.contains(read));
        let issue = match (read, Packing::of(&octets)) {
            (Some(read), _) => beside(&read),
            (None, Some(packing)) => note(packing.said(), "only files `<zone>.zone` are read".into()),
            (None, None) => {
                let any = || "call it after its zone: `example.com.zone`, `2.0.192.in-addr.arpa.zone`".into();
                note("is a master file, and is not read", meant.map_or_else(any, |meant| meant.remedy()))
            }
        };
        Some(Issue { severity: if is_warned { Severity::Warning } else { Severity::Note }, ..issue })
    }

    /// Whether a master file of this name gets a warning, as in release 0.1. Others get a note, which `check --strict` lets pass.
    fn is_warned(&self, name: &str) -> bool {
        let stem =
            [".db", ".dns", ".hosts"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name);
        let stem = stem.strip_prefix("db.").unwrap_or(stem);
        let may_be_copy =
            ["~", "#", ".zone.", ".bak", ".old", ".orig", ".save", ".sw"].iter().any(|of| name.contains(of));
        let is_name = stem.contains('.') && Name::parse(stem, Some(&Name::root())).is_ok();
        is_name && !may_be_copy && !self.names.contains(&format!("{stem}.zone"))
    }

    /// Why an entry that is no file is not read. A directory is judged by the names in it: people keep old zones there.
    fn other(&self, name: &str, included: &BTreeSet<String>) -> Option<Issue> {
        let note = |what: String| {
            Issue::note(self.directory.at.clone(), format!("`{}` {what}", path(self.directory, name)))
        };
        let (mut ahead, mut files) = (VecDeque::from([String::new()]), BTreeSet::new());
        for _ in 0..DIRECTORIES_MAX {
            let Some(within) = ahead.pop_front() else { break };
            let entries =
                (self.disk.names)(&self.directory.value.join(name).join(&within)).unwrap_or_default();
            for entry in BTreeSet::from_iter(entries).into_iter().filter(|entry| !entry.starts_with('.')) {
                if entry.ends_with('/') {
                    ahead.push_back(format!("{within}{entry}"));
                } else if is_named_like_a_zones(&entry) && !included.contains(&entry) {
                    files.insert(format!("{within}{entry}"));
                }
            }
        }
        let Some(first) = files.first() else {
            let note = note(
                "is not read: it is a directory, a link that leads nowhere, or not named in UTF-8".into(),
            );
            return is_of_zones(name).then(|| note.remedy("put the file itself there"));
        };
        let what = format!(
            "holds `{}`{}, but directories below are not read",
            shown(first),
            and_more(files.len() - 1)
        );
        let remedy = "move or link what shall be served one level up; begin the directory's name with a dot to keep it quietly";
        Some(note(what).remedy(remedy))
    }
}

/// The path of a file in the directory, for a sentence: a long directory does not cut off the name.
fn path(directory: &Written<PathBuf>, name: &str) -> String {
    format!("{}/{}", shown(directory.value.to_string_lossy().trim_end_matches('/')), shown(name))
}

/// Whether a line has an SOA with its data, as prose has not.
fn has_soa(octets: &[u8]) -> bool {
    let text = String::from_utf8_lossy(&octets[..octets.len().min(OCTETS_READ)]);
    text.lines()
        .any(|line| line.split_whitespace().take(4).any(|word| word == "SOA") && line.contains(['@', '(']))
}

/// The names of the files that a master file includes, without their directories.
fn included_by(text: &str) -> Vec<String> {
    let included = text.lines().filter_map(|line| {
        let (directive, rest) = line.split_at_checked(INCLUDE.len())?;
        let path = rest.split_whitespace().next().filter(|_| directive.eq_ignore_ascii_case(INCLUDE))?;
        Some(path.split(';').next()?.trim_matches('"').rsplit('/').next()?.to_owned())
    });
    included.collect()
}
