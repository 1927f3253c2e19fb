//! The geoip backend: names that lead to other names, which the backend makes from the client's place.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use super::formats::{Mapping, Names, UNKNOWN};
use crate::dns::wire::name::Name;
use crate::files::import::draft::{Draft, Fate, Node, Rule, Service, Site, Zone, add};
use crate::files::import::sources::{Sources, beside};
use crate::files::import::tree::{Entry, Form, Value};
use crate::files::import::{master, yaml};
use crate::files::issue::{At, Issue, Severity, Source};
use crate::files::text::words::shown;
use crate::places::geo::location::{Continent, Prefix};
use crate::steering::rules::ClientMatch;

/// Reads the zones of a file, and those of its `zones_dir`.
pub(super) fn read(source: &Arc<Source>, sources: &Sources<'_>, draft: &mut Draft, remarks: &mut Vec<Issue>) {
    let root = match yaml::read(source) {
        Ok(root) => root,
        Err(issue) => return remarks.push(issue),
    };
    let others = root.get("zones_dir").map(|named| of_directory(named, sources, remarks)).unwrap_or_default();
    let listed = root.get("domains").map(Value::elements).unwrap_or_default();
    for domain in listed.iter().chain(root.get("zone")).chain(&others) {
        domain.doubt_numbers(&["ttl", "weight"], remarks);
        let written = domain.text_of("domain").unwrap_or_default();
        match Name::parse(written, Some(&Name::root())) {
            Ok(origin) => draft.zones.extend(zone(domain, &root, origin, remarks)),
            Err(why) => {
                remarks.push(domain.remark(format!("`{}` is not a name: {why}", shown(written)), "left out"))
            }
        }
    }
}

/// The `zone` of each file in the directory that `zones_dir` names.
fn of_directory(named: &Value, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Vec<Value> {
    let directory = beside(Path::new(&*named.at.source.path), named.text().unwrap_or_default());
    let names = sources.names(&directory);
    if names.is_empty() {
        let what = format!("no zone is in `{}`, the `zones_dir`", shown(&directory.to_string_lossy()));
        remarks.push(named.remark(what, "if it has zones, copy it beside this file"));
    }
    let read = |name: &str| {
        if !name.ends_with(".yaml") && !name.ends_with(".yml") {
            return Err(Issue::warning(named.at.clone(), "its name ends with neither `.yaml` nor `.yml`"));
        }
        let source =
            sources.text(&directory.join(name)).map_err(|why| Issue::warning(named.at.clone(), why))?;
        let root = yaml::read(&source)?;
        root.get("zone").cloned().ok_or_else(|| Issue::warning(root.at, "it has no `zone`"))
    };
    let mut zones = Vec::new();
    for name in names {
        match read(&name) {
            Ok(zone) => zones.push(zone),
            Err(issue) => {
                let what = format!("`{}` of `zones_dir` is left out: {}", shown(&name), issue.what);
                remarks.push(Issue { severity: Severity::Warning, what, ..issue });
            }
        }
    }
    zones
}

/// The placeholders for what the backend knows of a client.
const PLACEHOLDERS: [&str; 11] =
    ["%co", "%cc", "%cn", "%af", "%re", "%na", "%as", "%ci", "%ip", "%mp", "%lo"];
/// The weight of a record without one, if others of its name have one.
const WEIGHT: u32 = 100;

/// A record: its type, data and TTL; its weight, where it says one.
struct Written<'v> {
    kind: &'v str,
    data: &'v str,
    ttl_s: u32,
    weight: Option<u32>,
    at: &'v At,
}

impl Written<'_> {
    fn address(&self) -> Option<IpAddr> {
        self.data.parse().ok()
    }

    fn is_alias(&self) -> bool {
        self.kind.eq_ignore_ascii_case("cname")
    }
}

fn zone(domain: &Value, root: &Value, origin: Name, remarks: &mut Vec<Issue>) -> Option<Zone> {
    let ttl_s: u32 = domain.number_of("ttl").unwrap_or(3600);
    let names = domain.get("records").map(Value::entries).unwrap_or_default();
    let mut records: BTreeMap<String, Vec<Written<'_>>> =
        names.iter().map(|name| (plain(&name.key), written(&name.value, ttl_s))).collect();
    let mut lines = Vec::new();
    for (name, own) in &records {
        let is_other = |record: &&Written<'_>| record.address().is_none() && !record.is_alias();
        for record in own.iter().filter(is_other).filter(|record| record.weight.is_some()) {
            let what = format!(
                "the `weight` of this {} is not carried over",
                shown(&record.kind.to_ascii_uppercase())
            );
            remarks
                .push(Issue::warning(record.at.clone(), what).remedy("all clients get all of these records"));
        }
        // The backend fills placeholders into the data of records, too.
        let has_placeholder = |data: &str| PLACEHOLDERS.iter().any(|word| data.contains(word));
        for record in own.iter().filter(|record| has_placeholder(record.data)) {
            let what = format!("the placeholders in `{}` are not filled in", shown(record.data));
            remarks.push(Issue::warning(record.at.clone(), what).remedy("write what all clients are to get"));
        }
        // A name has one CNAME at most: several with weights become a service.
        let is_drawn = has_weights(own) && own.iter().filter(|record| record.is_alias()).count() > 1;
        for Written { kind, data, ttl_s, at, .. } in own.iter().filter(|own| !is_drawn || !own.is_alias()) {
            // Names in these records are absolute, even without a dot at the end.
            let data = match kind.to_ascii_lowercase().as_str() {
                "txt" if !data.starts_with('"') => format!("\"{}\"", data.replace('"', "\\\"")),
                "ns" | "cname" | "ptr" | "mx" | "srv" | "soa" => dotted(data),
                _ => (*data).to_owned(),
            };
            lines.push((
                format!("{}. {ttl_s} {} {data}", name.trim_end_matches('.'), kind.to_ascii_uppercase()),
                (*at).clone(),
            ));
        }
    }
    let read = master::records(&origin, &lines, remarks)?;
    let services = domain.get("services").map(Value::entries).unwrap_or_default();
    let others = of_continents(services, &origin);
    for (name, at) in &others {
        let alias = Written { kind: "cname", data: name, ttl_s, weight: None, at };
        records.entry(plain(name)).or_insert_with(|| vec![alias]);
    }
    let mut zone = Zone { origin, at: domain.at.clone(), records: read, own: None, services: Vec::new() };
    let leads = |record: &Written<'_>| record.address().is_some() || record.is_alias();
    let made = records.iter().map(|(name, own)| (name.clone(), own.iter().any(leads)));
    let made = Names::new(made, Mapping::read(domain, root));
    for entry in services {
        let Ok(owner) = Name::parse(&entry.key, Some(&Name::root())) else {
            let what = format!("`{}` is not a name", shown(&entry.key));
            remarks.push(Issue::warning(entry.key_at.clone(), what).remedy("left out"));
            continue;
        };
        let mut service = service(owner, &entry.key_at);
        for (from, formats) in ways(&entry.value) {
            let formats = formats.texts();
            for placeholder in made.unknown(&formats) {
                let what = format!("`%{placeholder}` of `{}` is not carried over", service.owner);
                let remedy = "its clients get what those get there of whom it is not known";
                remarks.push(Issue::warning(entry.key_at.clone(), what).remedy(remedy));
            }
            if made.is_vague(&formats) {
                let what = format!("`%re` of `{}` may be a region of any country", service.owner);
                let remedy = "here those of AU, BR, CA, CN, IN, RU and US are meant: add others to `subdivision` of its rules";
                remarks.push(Issue::warning(entry.key_at.clone(), what).remedy(remedy));
            }
            let outside =
                formats.last().filter(|last| !last.contains('%') && !records.contains_key(&plain(last)));
            for (whom, name) in made.rules(&formats) {
                let whom = ClientMatch { prefixes: from.prefixes.clone(), ..whom };
                let site = match (records.get(name), outside) {
                    (Some(own), _) => Some(lead(&mut service, name, own)),
                    (None, Some(outside)) => {
                        service.ttl_s = service.ttl_s.min(ttl_s);
                        alias(&mut service, outside)
                    }
                    (None, None) => None,
                };
                service.rules.push(Rule::ordered(whom, site));
            }
        }
        if service.sites.is_empty() {
            let what = format!("`{}` leads to no addresses of this file", shown(&entry.key));
            remarks.push(
                Issue::warning(entry.key_at.clone(), what)
                    .remedy("left out: write a cluster for each of the names that it makes, and rules"),
            );
            continue;
        }
        service.ttl_s = service.ttl_s.max(1);
        zone.services.push(service);
    }
    // A name whose addresses have weights answers with one of them at a time, even if no service leads to it.
    for entry in names {
        let own = &records[&plain(&entry.key)];
        let Ok(owner) = Name::parse(&entry.key, Some(&Name::root())) else { continue };
        if !has_weights(own) {
            continue;
        }
        let mut service = service(owner, &entry.key_at);
        let site = site("", own, &mut service);
        if site.nodes.len() > 1 && zone.services.iter().all(|other| other.owner != service.owner) {
            master::take(&mut zone, &service.owner, Fate::Steered);
            service.sites.push(site);
            zone.services.push(service);
        }
    }
    Some(zone)
}

/// The names outside the domain that services make from a client's continent alone: the backend leads clients there by a CNAME.
fn of_continents<'v>(services: &'v [Entry], origin: &Name) -> Vec<(String, &'v At)> {
    let codes = Continent::ALL.map(|continent| continent.code().to_ascii_lowercase());
    let last = |service: &'v Entry| {
        ways(&service.value)
            .into_iter()
            .filter_map(|(_, formats)| Some((*formats.texts().last()?, &service.key_at)))
    };
    let is_outside = |format: &str| {
        let name = Name::parse(&format.replace("%cn", UNKNOWN), Some(&Name::root()));
        format.matches('%').count() == 1
            && format.contains("%cn")
            && name.is_ok_and(|name| !name.is_within(origin))
    };
    let formats = services.iter().flat_map(last).filter(|(format, _)| is_outside(format));
    let words = || codes.iter().map(String::as_str).chain([UNKNOWN]);
    formats.flat_map(|(format, at)| words().map(move |word| (format.replace("%cn", word), at))).collect()
}

/// A name as records and formats are compared: in lower case, without a dot at its end.
fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The formats of a service, for each network that has its own: the longest prefix first, everyone else last.
fn ways(value: &Value) -> Vec<(ClientMatch, &Value)> {
    let Form::Table(ways) = &value.form else { return vec![(ClientMatch::default(), value)] };
    let prefix = |key: &str| Prefix::parse(key).filter(|prefix| prefix.prefix_len() > 0);
    let mut ways: Vec<_> = ways.iter().map(|way| (prefix(&way.key), &way.value)).collect();
    ways.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.map(|prefix| prefix.prefix_len())));
    let from = |prefix: Option<Prefix>| ClientMatch {
        prefixes: prefix.into_iter().collect(),
        ..ClientMatch::default()
    };
    ways.into_iter().map(|(prefix, value)| (from(prefix), value)).collect()
}

/// A service without sites yet. Its TTL is the lowest of the records that it will answer with, which may be above that of the domain.
fn service(owner: Name, at: &At) -> Service {
    Service::new(owner, u32::MAX, at)
}

/// The records of a name: `a: 192.0.2.1`, or `a: { content: 192.0.2.1, ttl: 30, weight: 50 }`.
fn written(value: &Value, ttl_s: u32) -> Vec<Written<'_>> {
    let entries = value.elements().iter().flat_map(Value::entries);
    let record = entries.filter_map(|entry| {
        let data = entry.value.text().or_else(|| entry.value.text_of("content"))?;
        Some(Written {
            kind: &entry.key,
            data,
            ttl_s: entry.value.number_of("ttl").unwrap_or(ttl_s),
            weight: entry.value.number_of("weight"),
            at: &entry.value.at,
        })
    });
    record.collect()
}

/// Makes the names in a record's data absolute.
fn dotted(data: &str) -> String {
    let is_name = |word: &str| word.bytes().any(|octet| octet.is_ascii_alphabetic()) && !word.ends_with('.');
    let words =
        data.split_whitespace().map(|word| if is_name(word) { format!("{word}.") } else { word.to_owned() });
    words.collect::<Vec<_>>().join(" ")
}

fn has_weights(own: &[Written<'_>]) -> bool {
    own.iter().any(|record| record.weight.is_some())
}

/// The addresses of a name, or the names to which it leads, one at a time where they have weights. Lowers the service's
/// TTL to that of these records.
fn site(called: &str, own: &[Written<'_>], service: &mut Service) -> Site {
    let mut site = Site { name: called.into(), answers: usize::from(has_weights(own)), ..Site::default() };
    for record in own {
        let weight = if site.answers == 1 { record.weight.unwrap_or(WEIGHT) } else { 1 };
        let Some(ip) = record.address() else {
            let target = Name::parse(record.data, Some(&Name::root())).ok().filter(|_| record.is_alias());
            let node = target.map(|target| Node::of_name("1", target, record.at.clone()));
            if let Some(node) = node {
                site.nodes.push(Node { weight, ..node });
                service.ttl_s = service.ttl_s.min(record.ttl_s);
            }
            continue;
        };
        let before = site.nodes.iter().flat_map(|node| &node.addresses);
        let before = before.filter(|address| address.is_ipv4() == ip.is_ipv4()).count();
        add(&mut site.nodes, Node { weight, ..Node::new((before + 1).to_string(), ip) });
        service.ttl_s = service.ttl_s.min(record.ttl_s);
    }
    site
}

/// The service's site that leads to a name outside the domain, new or known.
fn alias(service: &mut Service, name: &str) -> Option<usize> {
    if let Some(known) = service.sites.iter().position(|site| site.name == name) {
        return Some(known);
    }
    let target = Name::parse(name, Some(&Name::root())).ok()?;
    let nodes = vec![Node::of_name("1", target, service.at.clone())];
    service.sites.push(Site { name: name.into(), nodes, ..Site::default() });
    Some(service.sites.len() - 1)
}

/// The service's site with the addresses of a name, new or known.
fn lead(service: &mut Service, name: &str, own: &[Written<'_>]) -> usize {
    // The site with the addresses of gb.eu.www.example.com is called `gb.eu`, if www.example.com is the service.
    let owner = plain(&service.owner.to_string());
    let front = name.strip_suffix(&owner).unwrap_or(name).trim_end_matches('.').to_owned();
    if let Some(known) = service.sites.iter().position(|site| site.name == front) {
        return known;
    }
    let site = site(&front, own, service);
    service.sites.push(site);
    service.sites.len() - 1
}
