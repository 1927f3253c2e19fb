//! Records of zones: read from the source's master files or out of its lists, and written as a master file.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use super::draft::{Fate, Node, Own, Service, Zone};
use super::sources::{Sources, beside};
use super::texts::relative;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::{Record, rtype};
use crate::files::issue::show;
use crate::files::issue::{At, Issue, Severity, Source, is_grave};
use crate::files::read::naming::Meant;
use crate::files::text::lines::Lines;
use crate::files::text::words::shown;
use crate::files::zone::respell::{Respelled, Spelling, quoted, respelled};
use crate::files::zone::{Dialect, Foreign, ZoneFile, read, read_dialect};

/// The comments behind the numbers of a SOA.
const SOA: [&str; 5] = [
    "serial: raise it with every change",
    "refresh",
    "retry",
    "expire",
    "how long \"no such name\" may be kept",
];

/// The types at the apex that only hold for the zone as its old server signed it: DNSKEY, CDS, CDNSKEY, ZONEMD (RFC 8976), and the type in
/// which BIND keeps the state of its signing.
const OF_SIGNING: [u16; 5] = [rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY, ZONEMD, 65_534];
const ZONEMD: u16 = 63;

/// Reads a zone from the source's master file. `$INCLUDE` looks in the server's `directory`, then beside the file that has it. Entries of types that DNS lacks (DYNA, LUA) are returned beside it, to be steered or left
/// out. `None`, with a remark: the zone has no SOA.
pub(super) fn zone(
    source: &Arc<Source>,
    origin: &Name,
    dialect: Dialect,
    directory: Option<&Path>,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) -> Option<(Zone, Vec<Foreign>)> {
    let (mut issues, mut spelt) = (Vec::new(), Vec::new());
    let Respelled { source, mut includes } = respelled(source, origin, origin, dialect.spelling, &mut spelt);
    let mut include = |written: &str, parent: &str| {
        let path = directory.map(|directory| directory.join(written)).filter(|path| sources.has(path));
        let text = sources.text(&path.unwrap_or_else(|| beside(Path::new(parent), written)))?;
        let begins = includes.iter().position(|(path, _)| path == written).map(|at| includes.remove(at).1);
        let begins = begins.unwrap_or_else(|| origin.clone());
        let own = respelled(&text, origin, &begins, dialect.spelling, &mut spelt);
        // Files that this one includes are read before those that follow it.
        includes.splice(0..0, own.includes);
        Ok(own.source)
    };
    let (file, foreign) = read_dialect(&source, origin, dialect, &mut include, &mut issues);
    remarks.append(&mut spelt);
    // The text can be kept only if all records stand in it, and none in an included file.
    let is_whole = !is_grave(&issues) && file.at.iter().all(|at| Arc::ptr_eq(&at.source, &source));
    let (records, at) = sound(file, issues, remarks, Clone::clone)?;
    let own = Own { source: source.clone(), at, others: Vec::new(), default_ttl_s: dialect.default_ttl_s };
    let at = At { source, span: 0..0 };
    let own = is_whole.then_some(own);
    Some((Zone { origin: origin.clone(), at, records, own, services: Vec::new() }, foreign))
}

/// The lines of a file without their ends, each with its place.
pub(super) fn lines(source: &Arc<Source>) -> impl Iterator<Item = (&str, At)> {
    source.text.split_inclusive('\n').scan(0, |start, line| {
        let at = At { source: source.clone(), span: *start..*start + line.trim_end().len() };
        *start += line.len();
        Some((line.trim_end().trim_start_matches('\u{feff}'), at))
    })
}

/// The zone of a master file that stands alone: by its text, or else by its name. A remark names the guess of a reverse zone.
pub(super) fn origin(source: &Arc<Source>, remarks: &mut Vec<Issue>) -> Result<Name, Issue> {
    let name = Path::new(&*source.path).file_name().unwrap_or_default().to_string_lossy();
    let meant = Meant::of_file(&name, &source.text);
    if let Some(Meant { stem, network: Some(network) }) = &meant {
        let what = format!("this file is taken for `{stem}`, the reverse zone of {network}");
        let issue = Issue::warning(At { source: source.clone(), span: 0..0 }, what);
        remarks.push(issue.remedy("if it is another zone, write `$ORIGIN` with its name at the top"));
    }
    let plain = name.trim_end_matches(".zone").trim_start_matches("db.");
    Name::parse(meant.as_ref().map_or(plain, |meant| &meant.stem), Some(&Name::root()))
        .map_err(|why| Issue::of_all(format!("`{}` is not named after its zone: {why}", shown(&name))))
}

/// Adds the service of an entry, whose lines become a comment; without a service, the comment says that they are left out.
pub(super) fn steer(
    zone: &mut Zone,
    entry: &Foreign,
    service: Option<Service>,
    add: impl FnOnce(&mut Vec<Service>, Service),
) {
    let fate = if service.is_some() { Fate::Steered } else { Fate::LeftOut };
    zone.own.iter_mut().for_each(|own| own.others.push((entry.lines.clone(), fate)));
    if let Some(service) = service {
        add(&mut zone.services, service);
    }
}

/// Moves the addresses of a name, or its CNAME, out of the records of its zone, since a service answers for the name. `fate`: whether the
/// service has these addresses, or they are left out.
pub(super) fn take(zone: &mut Zone, owner: &Name, fate: Fate) -> Vec<Node> {
    let mut taken: Vec<Node> = Vec::new();
    for at in (0..zone.records.len()).rev() {
        let record = &zone.records[at];
        if record.owner != *owner {
            continue;
        }
        let node = match record.rtype {
            rtype::CNAME => target(record).map(|name| Node::of_name("", name, zone.at.clone())),
            _ => address(record).map(|address| Node::new("", address)),
        };
        let Some(node) = node else { continue };
        taken.push(node);
        remove(zone, at, fate);
    }
    taken.reverse();
    taken
}

/// Removes a record from its zone. Returns where it stands in the zone's own text.
pub(super) fn remove(zone: &mut Zone, at: usize, fate: Fate) -> Option<At> {
    zone.records.remove(at);
    let own = zone.own.as_mut()?;
    let text = &own.source.text;
    let place = own.at.remove(at);
    let span = &place.span;
    let begin = text[..span.start.min(text.len())].rfind('\n').map_or(0, |newline| newline + 1);
    let end =
        text[span.end.min(text.len())..].find('\n').map_or(text.len(), |newline| span.end + newline + 1);
    own.others.push((begin..end, fate));
    Some(place)
}

/// Leaves out what the old server's signing added to the apex, with a remark.
pub(super) fn unsign(zone: &mut Zone, remarks: &mut Vec<Issue>) {
    let mut kinds = BTreeMap::new();
    for at in (0..zone.records.len()).rev() {
        let record = &zone.records[at];
        if record.owner == zone.origin && OF_SIGNING.contains(&record.rtype) {
            let (kind, word) = (record.rtype, show::record(record).0);
            kinds.insert(kind, (word, remove(zone, at, Fate::LeftOut)));
        }
    }
    for (kind, (word, at)) in kinds {
        let remedy = match kind {
            ZONEMD => {
                "its digest covers the zone as it was (RFC 8976 §3): secondaries that verify it would refuse the zone"
            }
            _ => {
                "steerdns makes it itself: see \"Moving a signed zone to steerdns\" in docs/dnssec.md before the delegation changes"
            }
        };
        let what = format!("the {word} of `{}` is left out", zone.origin);
        remarks.push(Issue::warning(at.unwrap_or_else(|| zone.at.clone()), what).remedy(remedy));
    }
}

/// The type and the data of a record as a master file has them. Data whose usual text would be read as other octets is written in
/// hexadecimal digits (RFC 3597 §5).
pub(super) fn spelt(record: &Record) -> (String, String) {
    let (kind, data) = show::record(record);
    if matches!(record.rtype, rtype::A | rtype::AAAA | rtype::SOA) {
        return (kind, data);
    }
    let source = Arc::new(Source { path: "record".into(), text: format!("a. 60 {kind} {data}\n") });
    let again = read(&source, &Name::root(), &mut |_, _| Err(String::new()), &mut Vec::new()).records;
    if again.first().is_some_and(|again| again.rdata == record.rdata) {
        return (kind, data);
    }
    let digits: String = record.rdata.iter().map(|octet| format!("{octet:02x}")).collect();
    (kind, format!("\\# {} {digits}", record.rdata.len()))
}

/// A text as the strings of a TXT record, each of at most 255 octets.
pub(super) fn strings(text: &str) -> String {
    let parts: Vec<String> = text.as_bytes().chunks(255).map(quoted).collect();
    if parts.is_empty() { quoted(&[]) } else { parts.join(" ") }
}

/// The address that a record holds.
pub(super) fn address(record: &Record) -> Option<IpAddr> {
    match record.rtype {
        rtype::A => <[u8; 4]>::try_from(&*record.rdata).ok().map(IpAddr::from),
        rtype::AAAA => <[u8; 16]>::try_from(&*record.rdata).ok().map(IpAddr::from),
        _ => None,
    }
}

/// The name that a CNAME leads to.
pub(super) fn target(record: &Record) -> Option<Name> {
    let (_, written) = show::record(record);
    Name::parse(&written, None).ok().filter(|_| record.rtype == rtype::CNAME)
}

/// Parses lines of `owner ttl type data`, each given with its place in the source. `None`, with a remark: none is a SOA.
pub(super) fn records(
    origin: &Name,
    lines: &[(String, At)],
    remarks: &mut Vec<Issue>,
) -> Option<Vec<Record>> {
    let text: String = lines.iter().map(|(line, _)| line.replace(['\n', '\r'], " ") + "\n").collect();
    let source = Arc::new(Source { path: "records".into(), text });
    let mut issues = Vec::new();
    let Respelled { source, .. } = respelled(&source, origin, origin, Spelling::Standard, &mut issues);
    let file = read(&source, origin, &mut |_, _| Err("nothing is included here".into()), &mut issues);
    let places = Lines::new(&source.text);
    let place = |at: &At| lines.get(places.index(at.span.start)).or(lines.last()).map(|(_, own)| own.clone());
    sound(file, issues, remarks, |at| place(at).unwrap_or_else(|| at.clone())).map(|(records, _)| records)
}

/// The records without errors. Those with errors are left out, with remarks. `None`: without a SOA, there is no zone.
fn sound(
    file: ZoneFile,
    issues: Vec<Issue>,
    remarks: &mut Vec<Issue>,
    place: impl Fn(&At) -> At,
) -> Option<(Vec<Record>, Vec<At>)> {
    let (errors, doubts): (Vec<Issue>, Vec<Issue>) =
        issues.into_iter().partition(|issue| issue.severity == Severity::Error);
    // A zone that is written anew no longer shows what the reader doubted or left out, such as records outside the zone.
    remarks.extend(doubts.into_iter().map(|issue| Issue {
        at: issue.at.as_ref().map(&place),
        also: None,
        ..issue
    }));
    let is_sound = |at: &At| {
        let same = |other: &At| Arc::ptr_eq(&at.source, &other.source) && at.span == other.span;
        !errors.iter().filter_map(|issue| issue.at.as_ref()).any(same)
    };
    let records = file.records.into_iter().zip(file.at);
    let records = records.filter(|(record, at)| record.rtype == rtype::SOA || is_sound(at));
    let (records, at): (Vec<Record>, Vec<At>) = records.unzip();
    let has_soa = records.iter().any(|record| record.rtype == rtype::SOA && record.owner == file.origin);
    for issue in errors {
        let at = issue.at.as_ref().map(&place);
        let what = match has_soa {
            true => format!("left out: {}", issue.what),
            false => format!("the zone `{}` is left out: {}", file.origin, issue.what),
        };
        remarks.push(Issue { severity: Severity::Warning, at, what, also: None, ..issue });
    }
    has_soa.then_some((records, at))
}

/// The source's own text, which keeps its comments; lines that are no records here become comments. `None`: this text would not give the
/// records of the zone.
fn kept(zone: &Zone) -> Option<String> {
    let Own { source, others, default_ttl_s, .. } = zone.own.as_ref()?;
    let mut text = String::with_capacity(source.text.len());
    let mut others = others.clone();
    others.sort_by_key(|(lines, _)| lines.start);
    let mut at = 0;
    for (lines, fate) in others {
        text += source.text.get(at..lines.start)?;
        for line in source.text.get(lines.clone())?.split_inclusive('\n') {
            text += match fate {
                Fate::Steered => "; steered: ",
                Fate::LeftOut => "; LEFT OUT: ",
            };
            text += line;
        }
        at = lines.end;
    }
    text += source.text.get(at..)?;
    let with_ttl = default_ttl_s.map(|ttl_s| format!("$TTL {ttl_s}\n{text}"));
    std::iter::once(text).chain(with_ttl).find(|text| {
        let source = Arc::new(Source { path: source.path.clone(), text: text.clone() });
        let mut issues = Vec::new();
        let again =
            read(&source, &zone.origin, &mut |_, _| Err("it would be another file".into()), &mut issues);
        !is_grave(&issues) && again.records == zone.records
    })
}

/// The zone as a master file; else why no server would load it.
pub(super) fn text(zone: &Zone, made: &str) -> Result<String, Issue> {
    if let Some(text) = kept(zone) {
        return Ok(format!("; {made}\n{text}"));
    }
    let text = written(zone, made);
    let source = Arc::new(Source { path: "records".into(), text });
    let mut issues = Vec::new();
    read(&source, &zone.origin, &mut |_, _| Err("nothing is included here".into()), &mut issues);
    match issues.into_iter().find(|issue| issue.severity == Severity::Error) {
        Some(issue) => Err(Issue { at: Some(zone.at.clone()), also: None, ..issue }),
        None => Ok(source.text.clone()),
    }
}

/// The records one by one, those of the zone itself first.
fn written(zone: &Zone, made: &str) -> String {
    let Zone { origin, records, .. } = zone;
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    records.iter().for_each(|record| *counts.entry(record.ttl_secs).or_default() += 1);
    let usual = counts.iter().rev().max_by_key(|(_, count)| **count).map_or(3600, |(ttl_s, _)| *ttl_s);
    let mut sorted: Vec<&Record> = records.iter().collect();
    sorted.sort_by_key(|record| (record.rtype != rtype::SOA, record.owner != *origin));
    let owners: Vec<String> = sorted.iter().map(|record| relative(&record.owner, origin)).collect();
    let width = owners.iter().map(String::len).filter(|len| *len <= 40).max().unwrap_or(1).max(8);
    let mut out = format!("; {made}\n\n$ORIGIN {origin}\n$TTL {usual}\n\n");
    for (record, owner) in sorted.into_iter().zip(&owners) {
        let ttl = if record.ttl_secs == usual { String::new() } else { record.ttl_secs.to_string() };
        let (kind, data) = spelt(record);
        let fields: Vec<&str> = data.split(' ').collect();
        let data = match fields[..] {
            [primary, mailbox, ref numbers @ ..]
                if record.rtype == rtype::SOA && numbers.len() == SOA.len() =>
            {
                let numbers =
                    numbers.iter().zip(SOA).map(|(number, what)| format!("\n    {number:<11} ; {what}"));
                format!("{primary} {mailbox} ({}\n    )\n", numbers.collect::<String>())
            }
            _ => data,
        };
        writeln!(out, "{owner:width$} {ttl:>6} {kind:<6} {data}").expect("a String takes all");
    }
    out
}
