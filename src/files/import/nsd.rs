//! NSD: nsd.conf and its zones.

use std::path::Path;

use super::draft::Draft;
use super::master;
use super::settings::{self, Settings};
use super::sources::{Sources, beside};
use super::tree::{DEPTH_MAX, Entry, Form, Value};
use crate::dns::wire::name::Name;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::files::zone::Dialect;

/// The settings of a zone that are not carried over, and what to do.
const SETTINGS: [(&str, &str); 4] = [
    ("request-xfr", settings::SECONDARY),
    ("notify", settings::TRANSFERS),
    ("provide-xfr", settings::TRANSFERS),
    ("allow-query", settings::QUERIES),
];
/// Where Debian's NSD lists the zones that `nsd-control addzone` added.
const ZONE_LIST: &str = "/var/lib/nsd/zone.list";

/// Reads nsd.conf, and the list of zones that were added at run time.
pub(super) fn read(config: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Draft {
    let (mut clauses, mut draft, mut settings) = (Vec::new(), Draft::default(), Settings::default());
    if let Err(issue) = open(config, sources, &mut clauses, 0, remarks) {
        remarks.push(issue);
        return draft;
    }
    let all = |key: &'static str| clauses.iter().filter(move |own| own.key == key).map(|own| &own.value);
    let server = |key: &str| all("server").filter_map(|server| server.text_of(key)).next_back();
    let directory = beside(config, server("zonesdir").unwrap_or_default());
    let list = server("zonelistfile").map_or_else(|| ZONE_LIST.into(), |list| directory.join(list));
    let added = added(&list, sources, remarks);
    for written in all("zone").chain(&added) {
        let name = written.text_of("name").unwrap_or_default();
        // The zone's own settings, then those of the patterns that it includes.
        let (mut scopes, mut at) = (vec![written], 0);
        while at < scopes.len().min(DEPTH_MAX) {
            let included = scopes[at].entries().iter().filter(|entry| entry.key == "include-pattern");
            let pattern =
                |entry: &Entry| all("pattern").find(|own| own.text_of("name") == entry.value.text());
            scopes.extend(included.rev().filter_map(pattern));
            at += 1;
        }
        let of = |key: &str| scopes.iter().find_map(|scope| scope.get(key));
        let read = Name::parse(name, Some(&Name::root())).map_err(|why| why.to_string()).and_then(|origin| {
            let file = of("zonefile").and_then(Value::text).ok_or("it has no `zonefile`")?;
            Ok((origin, sources.text(&directory.join(filled(file, name)))?))
        });
        let (origin, source) = match read {
            Ok(read) => read,
            Err(why) => {
                let what = format!("the zone `{}` is left out: {why}", shown(name));
                remarks.push(written.remark(what, "`nsd-control write` writes the file of a secondary"));
                continue;
            }
        };
        for (key, remedy) in SETTINGS {
            of(key).into_iter().for_each(|value| settings.note(key, remedy, &origin, &value.at));
        }
        let zone = master::zone(&source, &origin, Dialect::default(), Some(&directory), sources, remarks);
        draft.zones.extend(zone.map(|(zone, _)| zone));
    }
    settings.tell(remarks);
    draft
}

/// A `zonefile` for the zone `name`: `%s` is the name, `%1` to `%3` its first letters, `%z`, `%y` and `%x` its last labels.
fn filled(file: &str, name: &str) -> String {
    let letters = ["%1", "%2", "%3"].into_iter().zip(name.chars().map(String::from));
    let labels = ["%z", "%y", "%x"].into_iter().zip(name.trim_end_matches('.').rsplit('.').map(String::from));
    letters.chain(labels).fold(file.replace("%s", name), |file, (word, meant)| file.replace(word, &meant))
}

/// The zones of a `zonelistfile`, whose lines are `add NAME PATTERN`.
fn added(list: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Vec<Value> {
    let source =
        sources.has(list).then(|| sources.text(list).map_err(|why| remarks.push(super::remark(why))).ok());
    let Some(source) = source.flatten() else { return Vec::new() };
    let zones = master::lines(&source).filter_map(|(line, at)| {
        let (name, pattern) = line.strip_prefix("add ")?.split_once(' ')?;
        Some(Value::of_json(&serde_json::json!({ "name": name, "include-pattern": pattern }), &at))
    });
    zones.collect()
}

/// Reads the clauses of a file (`zone:`) with their settings (`name: example.com`), and those of the files that it includes.
fn open(
    path: &Path,
    sources: &Sources<'_>,
    clauses: &mut Vec<Entry>,
    depth: usize,
    remarks: &mut Vec<Issue>,
) -> Result<(), Issue> {
    let source = sources.text(path).map_err(Issue::of_all)?;
    for (line, at) in master::lines(&source) {
        let mut words = words(line).into_iter();
        while let Some(word) = words.next() {
            let Some(key) = word.strip_suffix(':') else { continue };
            let entry =
                |form| Entry { key: key.into(), key_at: at.clone(), value: Value { at: at.clone(), form } };
            if ["server", "zone", "pattern", "key", "remote-control", "tls-auth", "dnstap", "verify"]
                .contains(&key)
            {
                clauses.push(entry(Form::Table(Vec::new())));
                continue;
            }
            let value = words.next().unwrap_or_default();
            if key != "include" {
                if let Some(Form::Table(entries)) = clauses.last_mut().map(|clause| &mut clause.value.form) {
                    entries.push(entry(Form::Text(value.into())));
                }
                continue;
            }
            if depth == DEPTH_MAX {
                return Err(Issue::error(at, "files include one another"));
            }
            let lost = |why| {
                Issue::warning(at.clone(), why).remedy("if it has zones, copy it beside the configuration")
            };
            for path in
                sources.glob(&source.path, value).map_err(|why| remarks.push(lost(why))).unwrap_or_default()
            {
                open(&path, sources, clauses, depth + 1, remarks)?;
            }
        }
    }
    Ok(())
}

/// The words of a line, without quotes and without its comment.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (at, part) in line.split('"').enumerate() {
        if at % 2 == 1 {
            words.push(part);
            continue;
        }
        let before = part.split('#').next().unwrap_or_default();
        words.extend(before.split_whitespace().map(|word| word.trim_matches('\'')));
        if before.len() < part.len() {
            break;
        }
    }
    words
}
