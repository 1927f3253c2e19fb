//! Knot DNS: knot.conf, its zones, and what mod-geoip answers in them.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::draft::{Draft, Fate, Node, Rule, Service, Site, Zone, add, together};
use super::settings::{self, Settings};
use super::sources::{Sources, beside};
use super::tree::{Entry, Form, Value};
use super::{master, yaml};
use crate::dns::wire::name::Name;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::files::zone::Dialect;
use crate::files::zone::ttl::seconds;
use crate::places::cluster::IpFamily;
use crate::places::geo::location::{Continent, Country, Prefix, Subdivision};
use crate::steering::rules::ClientMatch;

/// The default of `storage`, the directory of Knot's zone files.
const STORAGE: &str = "/var/lib/knot";
/// The default of `ttl`, the TTL of mod-geoip's answers.
const TTL_S: u32 = 60;

/// What to do about a zone whose file is not there.
const ZONE_REMEDY: &str = "a secondary keeps its zone in the journal: `knotc zone-flush` writes it";

/// What to do about a zone whose changes are in Knot's journal alone.
const KNOTS_JOURNAL: &str =
    "the zone's file may lack changes that are in the journal: run `knotc -f zone-flush`, and import again";
/// The settings of a zone that are not carried over, and what to do.
const SETTINGS: [(&str, &str); 3] =
    [("master", settings::SECONDARY), ("notify", settings::TRANSFERS), ("acl", settings::TRANSFERS)];

/// Reads knot.conf.
pub(super) fn read(config: &Path, sources: &Sources<'_>, remarks: &mut Vec<Issue>) -> Draft {
    let mut files = Vec::new();
    if let Err(issue) = open(config, sources, &mut files, 0, remarks) {
        remarks.push(issue);
        return Draft::default();
    }
    // A section may stand several times, in several files.
    let section = |name: &str| -> Vec<&Value> {
        let entries = files.iter().flat_map(|file: &Value| file.entries()).filter(|entry| entry.key == name);
        entries.flat_map(|entry| entry.value.elements()).collect()
    };
    let (templates, modules) = (section("template"), section("mod-geoip"));
    let ecs = section("server").iter().any(|server| server.flag_of("edns-client-subnet"));
    let (mut draft, mut settings) = (Draft::default(), Settings::default());
    for written in section("zone") {
        let Some(domain) = written.text_of("domain") else { continue };
        let Ok(origin) = Name::parse(domain, Some(&Name::root())) else {
            remarks.push(written.remark(format!("`{}` is not a name", shown(domain)), "left out"));
            continue;
        };
        let template = written.text_of("template").unwrap_or("default");
        let template = templates.iter().find(|of| of.text_of("id") == Some(template)).copied();
        let of = |key: &str| written.get(key).or_else(|| template?.get(key));
        let file = of("file").and_then(Value::text).unwrap_or("%s.zone");
        let storage = of("storage").and_then(Value::text).unwrap_or(STORAGE);
        let path = Path::new(storage).join(file.replace("%s", domain.trim_end_matches('.')));
        let source = match sources.text(&beside(config, &path.to_string_lossy())) {
            Ok(source) => source,
            Err(why) => {
                let remark = written.remark(format!("the zone `{origin}` is left out: {why}"), ZONE_REMEDY);
                remarks.push(remark);
                continue;
            }
        };
        let Some((mut zone, _)) = master::zone(&source, &origin, Dialect::default(), None, sources, remarks)
        else {
            continue;
        };
        for (key, setting) in SETTINGS {
            of(key).into_iter().for_each(|value| settings.note(key, setting, &origin, &value.at));
        }
        let is_behind = |key: &str| of(key).filter(|value| matches!(value.text(), Some("-1" | "none")));
        for key in ["zonefile-sync", "zonefile-load"] {
            is_behind(key)
                .into_iter()
                .for_each(|value| settings.note(key, KNOTS_JOURNAL, &origin, &value.at));
        }
        for value in of("module").map(Value::elements).unwrap_or_default() {
            let name = value.text().unwrap_or_default();
            let id = name.strip_prefix("mod-geoip/");
            let Some(module) = modules.iter().find(|module| id.is_some() && module.text_of("id") == id)
            else {
                settings.note(name, "what the module answers or does is not here", &origin, &value.at);
                continue;
            };
            geoip(module, config, &mut zone, ecs, sources, remarks);
            if let Some(database) = module.text_of("geodb-file") {
                let path = beside(config, database);
                let is_there = sources.has(&path);
                if !draft.databases.iter().any(|(known, _)| *known == path) {
                    draft.databases.push((path, is_there));
                }
            }
        }
        if let Some(signing) = of("dnssec-signing").filter(|signing| signing.text() == Some("on")) {
            let what = format!("`{origin}` is signed there, and its keys are not imported");
            remarks.push(signing.remark(
                what,
                "import them with `steerdns key import`, and write `[dnssec]` with `sign = true`, before the delegation changes: see \"Moving a signed \
                 zone to steerdns\" in docs/dnssec.md",
            ));
        }
        draft.zones.push(zone);
    }
    settings.tell(remarks);
    draft
}

/// Joins items of one name into one item with a list of values, as Knot does. This holds within a file: `read` joins the sections of
/// several files.
fn lists(value: Value) -> Value {
    let form = match value.form {
        Form::List(elements) => Form::List(elements.into_iter().map(lists).collect()),
        Form::Table(entries) => {
            let mut joined: Vec<Entry> = Vec::with_capacity(entries.len());
            for entry in entries {
                let entry = Entry { value: lists(entry.value), ..entry };
                let Some(same) = joined.iter_mut().find(|own| own.key == entry.key) else {
                    joined.push(entry);
                    continue;
                };
                let values = same.value.elements().iter().chain(entry.value.elements()).cloned().collect();
                same.value.form = Form::List(values);
            }
            Form::Table(joined)
        }
        form => form,
    };
    Value { form, ..value }
}

/// Reads a configuration file, and then those that it includes, into `files`.
fn open(
    path: &Path,
    sources: &Sources<'_>,
    files: &mut Vec<Value>,
    depth: usize,
    remarks: &mut Vec<Issue>,
) -> Result<(), Issue> {
    let root = lists(yaml::read(&sources.text(path).map_err(Issue::of_all)?)?);
    let includes = root.get("include").map(Value::elements).unwrap_or_default().to_vec();
    files.push(root);
    for include in includes {
        let written = include.text().unwrap_or_default();
        let found = sources.glob(&path.to_string_lossy(), written);
        // Knot starts without the files of a pattern, too.
        let found: Vec<PathBuf> = found.unwrap_or_else(|why| {
            remarks.push(include.remark(why, "if it has zones, copy it beside the configuration"));
            Vec::new()
        });
        if depth == super::tree::DEPTH_MAX {
            return Err(Issue::error(include.at, "files include one another"));
        }
        found.iter().try_for_each(|path| open(path, sources, files, depth + 1, remarks))?;
    }
    Ok(())
}

/// Adds to a zone the services that one section of mod-geoip answers.
fn geoip(
    module: &Value,
    config: &Path,
    zone: &mut Zone,
    ecs: bool,
    sources: &Sources<'_>,
    remarks: &mut Vec<Issue>,
) {
    let path = beside(config, module.text_of("config-file").unwrap_or_default());
    let read = sources.text(&path).map_err(|why| Issue::error(module.at.clone(), why));
    let names = match read.and_then(|source| yaml::read(&source)) {
        Ok(names) => lists(names),
        Err(issue) => return remarks.push(issue),
    };
    names.doubt_numbers(&["weight"], remarks);
    let keys = module.get("geodb-key").map(Value::texts).unwrap_or_else(|| vec!["country/iso_code"]);
    let ttl_s = module.text_of("ttl").map_or(Ok(TTL_S), seconds).unwrap_or_else(|_| {
        remarks.push(module.remark("its `ttl` is no time", format!("{TTL_S} seconds are taken")));
        TTL_S
    });
    for entry in names.entries() {
        let absolute =
            Name::parse(&entry.key, Some(&Name::root())).ok().filter(|name| name.is_within(&zone.origin));
        let Some(owner) = absolute.or_else(|| Name::parse(&entry.key, Some(&zone.origin)).ok()) else {
            let what = format!("`{}` is not a name", shown(&entry.key));
            remarks.push(Issue::warning(entry.key_at.clone(), what).remedy("left out"));
            continue;
        };
        let mut service = Service {
            owner: owner.clone(),
            at: entry.key_at.clone(),
            policy: entry.key.split('.').next().unwrap_or_default().into(),
            ttl_s,
            ecs,
            sites: Vec::new(),
            rules: Vec::new(),
        };
        let mut weighted = Site { answers: 1, ..Site::default() };
        let mut found: Vec<(usize, Rule)> = Vec::new();
        for (number, answer) in (1..).zip(entry.value.elements()) {
            let nodes = nodes(answer, &owner, &zone.origin, remarks);
            if let Some(weight) = answer.number_of::<u32>("weight") {
                let name = u32::to_string(&number);
                let node = match &nodes[..] {
                    [node @ Node { target: Some(_), .. }] => Node { name, weight, ..node.clone() },
                    _ => together(&name, nodes, weight),
                };
                add(&mut weighted.nodes, node);
                continue;
            }
            let Some((order, from)) = from(answer, &keys, remarks) else { continue };
            found.push((order, Rule::ordered(from, [service.sites.len()])));
            service.sites.push(Site { nodes, ..Site::default() });
        }
        // The most specific answers: the longest prefix, or the most keys.
        found.sort_by_key(|(order, _)| std::cmp::Reverse(*order));
        service.rules = found.into_iter().map(|(_, rule)| rule).collect();
        if !weighted.nodes.is_empty() {
            service.sites = vec![weighted];
        }
        otherwise(&mut service, zone);
        if service.sites.iter().any(|site| !site.nodes.is_empty()) {
            zone.services.push(service);
        }
    }
}

/// Adds the name's own records in the zone, for clients that match no answer of mod-geoip, or one that lacks a family.
fn otherwise(service: &mut Service, zone: &mut Zone) {
    let mut own = master::take(zone, &service.owner, Fate::Steered);
    // A CNAME answers for all types.
    let stands_for = |answer: &Node, own: &Node| {
        let is_alias = answer.target.is_some() || own.target.is_some();
        is_alias || IpFamily::ALL.iter().any(|family| answer.count(*family) > 0 && own.count(*family) > 0)
    };
    if let ([site], []) = (&mut service.sites[..], &service.rules[..]) {
        own.retain(|own| !site.nodes.iter().any(|node| stands_for(node, own)));
        for (at, node) in (1..).zip(own) {
            add(&mut site.nodes, Node { name: format!("own-{at}"), ..node });
        }
        return;
    }
    if own.is_empty() {
        return;
    }
    if service.rules.iter().all(|rule| rule.from != ClientMatch::default()) {
        service.rules.push(Rule::ordered(ClientMatch::default(), []));
    }
    let (sites, rules) = (&service.sites, &mut service.rules);
    let lacks = |rule: &Rule, own: &Node| {
        !rule.all().any(|at| sites[at].nodes.iter().any(|node| stands_for(node, own)))
    };
    own.retain(|own| rules.iter().any(|rule| lacks(rule, own)));
    for rule in rules {
        if own.iter().any(|own| lacks(rule, own)) {
            rule.then(sites.len());
        }
    }
    let mut site = Site { name: "elsewhere".into(), ..Site::default() };
    for (at, node) in (1..).zip(own) {
        add(&mut site.nodes, Node { name: u32::to_string(&at), ..node });
    }
    service.sites.push(site);
}

/// The addresses of one answer, or the name that its CNAME leads to. Other types are left out, with a remark.
fn nodes(answer: &Value, owner: &Name, origin: &Name, remarks: &mut Vec<Issue>) -> Vec<Node> {
    let mut nodes = Vec::new();
    for entry in
        answer.entries().iter().filter(|entry| !["geo", "net", "subnet", "weight"].contains(&&*entry.key))
    {
        let kind = entry.key.to_ascii_uppercase();
        if !["A", "AAAA", "CNAME"].contains(&&*kind) {
            let what = format!("the {} of `{owner}` depends on the client", shown(&kind));
            let remedy = "left out: write the record into the zone, the same for all";
            remarks.push(Issue::warning(entry.key_at.clone(), what).remedy(remedy));
            continue;
        }
        for (at, value) in (1..).zip(entry.value.elements()) {
            let (name, text) = (u32::to_string(&at), value.text().unwrap_or_default());
            let node = match kind.as_str() {
                "CNAME" => {
                    Name::parse(text, Some(origin)).ok().map(|to| Node::of_name(name, to, value.at.clone()))
                }
                _ => text.parse().ok().map(|ip: IpAddr| Node::new(name, ip)),
            };
            match node {
                Some(node) => add(&mut nodes, node),
                None => {
                    remarks.push(value.remark(format!("{} is no {kind} record", value.called()), "left out"))
                }
            }
        }
    }
    nodes
}

/// The clients of an answer, and how specific it is: the length of its prefix, or the number of its keys.
fn from(answer: &Value, keys: &[&str], remarks: &mut Vec<Issue>) -> Option<(usize, ClientMatch)> {
    let mut from = ClientMatch::default();
    if let Some(net) = answer.get("net").or_else(|| answer.get("subnet")) {
        let prefix = net.text().and_then(Prefix::parse);
        if prefix.is_none() {
            remarks.push(net.remark(format!("{} is no network", net.called()), "left out"));
        }
        let prefix = prefix?;
        from.prefixes.extend((prefix.prefix_len() > 0).then_some(prefix));
        return Some((prefix.prefix_len().into(), from));
    }
    let geo = answer.get("geo")?;
    let mut order = 0;
    for (value, key) in geo.text()?.split(';').map(str::trim).zip(keys).filter(|(value, _)| *value != "*") {
        order += 1;
        let key = key.trim_start_matches("(id)").trim();
        let known = match key {
            "continent/code" => Continent::parse(value).map(|continent| from.continents.push(continent)),
            "country/iso_code" => Country::parse(value).map(|country| from.countries.push(country)),
            "autonomous_system_number" => value.parse().ok().map(|asn| from.asns.push(asn)),
            _ if key.starts_with("subdivisions/") && key.ends_with("/iso_code") => {
                let subdivision = from.countries.pop().and_then(|country| Subdivision::new(country, value));
                subdivision.map(|subdivision| from.subdivisions.push(subdivision))
            }
            _ => None,
        };
        if known.is_none() {
            let what = format!("`{}` of `{}` cannot be asked for by a rule", shown(value), shown(key));
            remarks.push(geo.remark(
                what,
                "rules know continents, countries, subdivisions, autonomous systems and prefixes",
            ));
            return None;
        }
    }
    Some((order, from))
}
