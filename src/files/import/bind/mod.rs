//! BIND 9, and PowerDNS's bind backend: the zones of a named.conf, in one of its views.

mod conf;
mod journal;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::conf::Statement;
pub(super) use self::journal::catch_up;
use super::settings::{self, Settings};
use super::some;
use super::sources::Sources;
use super::tree::DEPTH_MAX;
use crate::dns::wire::name::Name;
use crate::files::issue::{Issue, Source};
use crate::files::text::words::shown;

/// What to do about dynamic updates.
const UPDATES: &str =
    "steerdns takes an UPDATE for ACME challenges alone: change other records in the zone's file";
/// What to do about a signed zone.
const SIGNED: &str = "the zone is unsigned here: see \"Moving a signed zone to steerdns\" in docs/dnssec.md before the delegation changes";
/// The settings of a zone, of its view or of `options` that are not carried over, and what to do.
const SETTINGS: [(&str, &str); 9] = [
    ("primaries", settings::SECONDARY),
    ("masters", settings::SECONDARY),
    ("allow-transfer", settings::TRANSFERS),
    ("also-notify", settings::TRANSFERS),
    ("allow-update", UPDATES),
    ("update-policy", UPDATES),
    ("dnssec-policy", SIGNED),
    ("auto-dnssec", SIGNED),
    ("allow-query", settings::QUERIES),
];
/// The types of zones for which a server is not authoritative.
const OF_RESOLVERS: [&str; 7] =
    ["hint", "forward", "stub", "static-stub", "mirror", "redirect", "delegation-only"];

/// A zone that a named.conf names.
pub(super) struct Named {
    pub(super) origin: Name,
    /// The zone's master file.
    pub(super) text: Arc<Source>,
    /// Where BIND keeps the changes that are not yet in that file.
    pub(super) journal: PathBuf,
}

/// Whether a line begins a statement that only a named.conf has.
pub(super) fn begins_statement(line: &str) -> bool {
    let (word, rest) = line.split_at(line.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(line.len()));
    let rest = rest.trim_start();
    match word {
        "zone" | "view" => rest.starts_with(['"', '\'']) || rest.contains('{') && !rest.contains('"'),
        "include" => rest.starts_with('"'),
        "options" => rest.is_empty() || rest.starts_with('{'),
        _ => false,
    }
}

/// The directory at which the relative paths of a named.conf begin, and its zones. If it has views, those are the zones of `view`, or else
/// of the view that answers everybody.
pub(super) fn zones(
    source: &Arc<Source>,
    view: Option<&str>,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> (PathBuf, Vec<Named>) {
    let (all, directory) = conf::read(source, sources, remarks);
    let view = chosen(&all, view, remarks);
    let options = all.iter().find(|statement| statement.is("options"));
    let (mut zones, mut settings) = (Vec::new(), Settings::default());
    for written in all.iter().chain(view.iter().flat_map(|view| &view.block)).filter(|own| own.is("zone")) {
        let zone = shared(written, &all).unwrap_or(written);
        match named(zone, &directory, sources) {
            Ok(named) => {
                for (key, remedy) in SETTINGS {
                    let setting = [Some(zone), view, options].into_iter().find_map(|scope| scope?.get(key));
                    if let Some(setting) = setting.filter(|setting| !is_idle(setting)) {
                        settings.note(key, remedy, &named.origin, &setting.at);
                    }
                }
                zones.push(named);
            }
            Err(why) => {
                let what = format!("the zone `{}` is left out: {why}", shown(written.word(1)));
                remarks.push(Issue::warning(written.at.clone(), what));
            }
        }
    }
    settings.tell(remarks);
    (directory, zones)
}

/// Whether a setting says what steerdns does anyway.
fn is_idle(setting: &Statement) -> bool {
    let usual = if setting.is("allow-query") { "any" } else { "none" };
    matches!(setting.word(1), "none" | "off") || setting.block.first().is_some_and(|first| first.is(usual))
}

/// The zone of another view that `in-view` names.
fn shared<'s>(zone: &Statement, all: &'s [Statement]) -> Option<&'s Statement> {
    let name = zone.get("in-view")?.word(1);
    let view = all.iter().find(|view| view.is("view") && view.word(1) == name)?;
    let plain = |zone: &Statement| zone.word(1).trim_end_matches('.').to_ascii_lowercase();
    view.block.iter().find(|own| own.is("zone") && plain(own) == plain(zone))
}

/// Reads the file of a zone; the error says why the zone is left out.
fn named(zone: &Statement, directory: &Path, sources: &Sources<'_>) -> Result<Named, String> {
    let origin = Name::parse(zone.word(1), Some(&Name::root())).map_err(|why| why.to_string())?;
    if let Some(kind) = zone.get("type").map(|kind| kind.word(1)).filter(|kind| OF_RESOLVERS.contains(kind)) {
        return Err(format!("its type `{kind}` is for resolvers"));
    }
    if !["", "in"].contains(&&*zone.word(2).to_ascii_lowercase()) {
        return Err(format!("its class is `{}`", shown(zone.word(2))));
    }
    let path = |key: &str| Some(directory.join(zone.get(key)?.word(1)));
    let text = sources.text(&path("file").ok_or("it has no `file`")?)?;
    let journal = path("journal").unwrap_or_else(|| format!("{}.jnl", text.path).into());
    Ok(Named { origin, text, journal })
}

/// The view that is imported: the wanted one, else the first that matches all clients, else the last. A remark names each other one: its
/// zones are for some clients, and steerdns would give them to all.
fn chosen<'s>(all: &'s [Statement], wanted: Option<&str>, remarks: &mut Vec<Issue>) -> Option<&'s Statement> {
    let views: Vec<&Statement> = all.iter().filter(|statement| statement.is("view")).collect();
    let is_public = |view: &&&Statement| {
        let lists = ["match-clients", "match-destinations"].into_iter().filter_map(|key| view.get(key));
        let is_recursive = view.get("match-recursive-only").is_some_and(|only| only.word(1) == "yes");
        let is_internet = ["", "in"].contains(&&*view.word(2).to_ascii_lowercase());
        is_internet && !is_recursive && lists.into_iter().all(|list| has_any(&list.block, all, &mut 0))
    };
    let last = views.last()?;
    let view = match (wanted, views.iter().find(is_public)) {
        (Some(wanted), _) => {
            let view = views.iter().find(|view| view.word(1) == wanted);
            if view.is_none() {
                let known = some(views.iter().map(|view| view.word(1)));
                remarks.push(
                    Issue::of_all(format!("no view is called `{}`", shown(wanted)))
                        .remedy(format!("there are {known}")),
                );
            }
            view?
        }
        (None, Some(public)) => public,
        (None, None) => {
            let what =
                format!("no view matches all clients: the last one, `{}`, is imported", shown(last.word(1)));
            remarks.push(
                Issue::warning(last.at.clone(), what)
                    .remedy("here it answers everybody; `--view` chooses another"),
            );
            last
        }
    };
    for other in views.iter().filter(|other| !std::ptr::eq(**other, *view)) {
        let zones: Vec<&str> =
            other.block.iter().filter(|own| own.is("zone")).map(|zone| zone.word(1)).collect();
        if !zones.is_empty() {
            let (name, imported) = (shown(other.word(1)), shown(view.word(1)));
            let what = format!(
                "the view `{name}` is left out, with its {}: all clients get the view `{imported}`",
                some(zones)
            );
            let remedy = format!(
                "import it by `--view {name}` into another directory, or write rules for its clients"
            );
            remarks.push(Issue::warning(other.at.clone(), what).remedy(remedy));
        }
    }
    Some(view)
}

/// Whether an address match list ends up matching everybody whom it does not exclude. `followed` counts the named lists that were looked
/// into: they may name one another.
fn has_any(list: &[Statement], all: &[Statement], followed: &mut usize) -> bool {
    list.iter().any(|element| {
        let word = element.word(0);
        let acl =
            all.iter().find(|acl| acl.is("acl") && acl.word(1) == word).filter(|_| *followed < DEPTH_MAX);
        *followed += usize::from(acl.is_some());
        matches!(word, "any" | "0.0.0.0/0" | "0/0")
            || word.is_empty() && has_any(&element.block, all, followed)
            || acl.is_some_and(|acl| has_any(&acl.block, all, followed))
    })
}
