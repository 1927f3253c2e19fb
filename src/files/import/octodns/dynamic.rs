//! Records of octoDNS that depend on the client: `dynamic` with pools and rules, and the older `geo`.

use std::time::Duration;

use crate::dns::wire::name::Name;
use crate::files::import::checks::check;
use crate::files::import::draft::{Node, Probe, Rule, Service, Site, add};
use crate::files::import::tree::{Form, Value};
use crate::files::import::web;
use crate::files::issue::Issue;
use crate::files::text::words::shown;
use crate::health::check::CheckKind;
use crate::places::geo::countries;
use crate::places::geo::location::{Continent, Country, Prefix, Subdivision};
use crate::steering::rules::ClientMatch;

/// How often and how long providers probe: the defaults of Route 53, whatever the provider.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(4);
const FALL: u32 = 3;
/// The longest chain of pools that fall back on one another.
const FALLBACKS_MAX: usize = 64;

/// Adds the sites and rules of a record to its service.
pub(super) fn service(service: Service, record: &Value, remarks: &mut Vec<Issue>) -> Service {
    match record.get("dynamic") {
        Some(dynamic) => pools(service, record, dynamic, remarks),
        None => places(service, record, remarks),
    }
}

/// `dynamic`: pools, and rules that lead to them.
fn pools(mut service: Service, record: &Value, dynamic: &Value, remarks: &mut Vec<Issue>) -> Service {
    let pools = dynamic.get("pools").map(Value::entries).unwrap_or_default();
    let probe = probe(&service.owner, record, remarks);
    for pool in pools {
        let mut site = Site {
            name: pool.key.clone(),
            answers: 1,
            probes: probe.iter().cloned().collect(),
            ..Site::default()
        };
        for (at, value) in (1..).zip(pool.value.get("values").map(Value::elements).unwrap_or_default()) {
            let Some(node) = node(at, value.get("value").unwrap_or(value), remarks) else { continue };
            let held = match value.text_of("status") {
                Some("up") => Some(("up", "`status: up` in octoDNS".to_owned())),
                Some("down") => Some(("down", "`status: down` in octoDNS".to_owned())),
                _ => None,
            };
            let weight = value.number_of("weight").unwrap_or(1);
            add(&mut site.nodes, Node { weight, held, ..node });
        }
        service.sites.push(site);
    }
    let place = |name: &str| pools.iter().position(|pool| pool.key == name);
    let mut by_subnet = Vec::new();
    let mut by_place = Vec::new();
    for rule in dynamic.get("rules").map(Value::elements).unwrap_or_default() {
        let mut sites = Vec::new();
        let mut next = rule.text_of("pool").and_then(place);
        while let Some(at) = next.filter(|at| !sites.contains(at) && sites.len() < FALLBACKS_MAX) {
            sites.push(at);
            next = pools[at].value.text_of("fallback").and_then(place);
        }
        let (subnets, geos) = (rule.get("subnets"), rule.get("geos"));
        let prefixes = subnets.map(Value::texts).unwrap_or_default().into_iter().filter_map(Prefix::parse);
        let prefixes: Vec<Prefix> = prefixes.collect();
        if !prefixes.is_empty() {
            by_subnet.push(Rule::ordered(ClientMatch { prefixes, ..ClientMatch::default() }, sites.clone()));
        }
        for geo in geos.map(Value::elements).unwrap_or_default() {
            by_place.extend(from(geo, remarks).map(|from| Rule::ordered(from, sites.clone())));
        }
        if subnets.or(geos).is_none() {
            by_place.push(Rule::ordered(ClientMatch::default(), sites));
        }
    }
    // Rules by subnet come before those by place, whatever their order in the file.
    service.rules = by_subnet.into_iter().chain(by_place).collect();
    if service.rules.iter().all(|rule| rule.from != ClientMatch::default()) {
        values(&mut service, record, probe, remarks);
        let what = format!("no rule of `{}` is for everybody else", service.owner);
        let remedy =
            "here they get its `values`, as NS1 and Constellix answer them; Route 53 answers them nothing";
        remarks.push(dynamic.remark(what, remedy));
    }
    service
}

/// Adds a site of the record's own `values`, for everybody else.
fn values(service: &mut Service, record: &Value, probe: Option<Probe>, remarks: &mut Vec<Issue>) {
    let mut site = Site { name: "default".into(), probes: probe.into_iter().collect(), ..Site::default() };
    let values = record.get("values").or_else(|| record.get("value"));
    for (at, value) in (1..).zip(values.map(Value::elements).unwrap_or_default()) {
        node(at, value, remarks).into_iter().for_each(|node| add(&mut site.nodes, node));
    }
    service.rules.push(Rule::ordered(ClientMatch::default(), [service.sites.len()]));
    service.sites.push(site);
}

/// `geo`: addresses by place; all others get `values`.
fn places(mut service: Service, record: &Value, remarks: &mut Vec<Issue>) -> Service {
    let probe = probe(&service.owner, record, remarks);
    let mut found: Vec<(ClientMatch, &Value, &str)> = Vec::new();
    for entry in record.get("geo").map(Value::entries).unwrap_or_default() {
        let key = Value { at: entry.key_at.clone(), form: Form::Text(entry.key.clone()) };
        found.extend(from(&key, remarks).map(|from| (from, &entry.value, entry.key.as_str())));
    }
    // The narrower goes first: `NA-US-CA`, `NA-US`, `NA`.
    found.sort_by_key(|(.., key)| std::cmp::Reverse(key.split('-').count()));
    for (from, values, name) in found {
        let mut site = Site { name: name.into(), probes: probe.iter().cloned().collect(), ..Site::default() };
        for (at, value) in (1..).zip(values.elements()) {
            node(at, value, remarks).into_iter().for_each(|node| add(&mut site.nodes, node));
        }
        service.rules.push(Rule::ordered(from, [service.sites.len()]));
        service.sites.push(site);
    }
    // If all addresses for a place are down, the default ones answer.
    let default = service.sites.len();
    service.rules.iter_mut().for_each(|rule| rule.then(default));
    values(&mut service, record, probe, remarks);
    service
}

/// An address, or the name that a CNAME leads to.
fn node(at: usize, value: &Value, remarks: &mut Vec<Issue>) -> Option<Node> {
    let text = value.text().unwrap_or_default();
    let name = at.to_string();
    if let Ok(ip) = text.parse() {
        return Some(Node::new(name, ip));
    }
    let target = Name::parse(text, None).ok();
    if target.is_none() {
        remarks.push(
            value.remark(format!("{} is neither an address nor a whole name", value.called()), "left out"),
        );
    }
    target.map(|target| Node::of_name(name, target, value.at.clone()))
}

/// `NA-US-CA`: a continent, a country, a subdivision.
fn from(geo: &Value, remarks: &mut Vec<Issue>) -> Option<ClientMatch> {
    let code = geo.text().unwrap_or_default();
    let mut parts = code.splitn(3, '-');
    let mut from = ClientMatch::default();
    let country = |code: &str| Country::parse(code).filter(countries::is_known_country);
    let known = match (parts.next(), parts.next(), parts.next()) {
        (Some(continent), None, _) => {
            Continent::parse(continent).map(|continent| from.continents.push(continent))
        }
        (_, Some(code), None) => country(code).map(|country| from.countries.push(country)),
        (_, Some(code), Some(part)) => {
            let subdivision = country(code).and_then(|country| Subdivision::new(country, part));
            subdivision.map(|subdivision| from.subdivisions.push(subdivision))
        }
        _ => None,
    };
    if known.is_none() {
        remarks.push(geo.remark(format!("`{}` is no place", shown(code)), "left out: no client is there"));
    }
    known.map(|()| from)
}

/// `octodns.healthcheck`; without it providers ask for https://<address>/_dns, by the record's name.
fn probe(owner: &Name, record: &Value, remarks: &mut Vec<Issue>) -> Option<Probe> {
    let options = record.get("octodns").and_then(|octodns| octodns.get("healthcheck"));
    let text = |key: &str| options.and_then(|options| options.text_of(key));
    let protocol = text("protocol").unwrap_or("HTTPS").to_ascii_uppercase();
    let port = options.and_then(|options| options.number_of("port"));
    let name = owner.to_string();
    let host = text("host").unwrap_or(name.trim_start_matches("*.").trim_end_matches('.'));
    let kind = match protocol.as_str() {
        "TCP" => CheckKind::Tcp,
        "HTTP" | "HTTPS" => {
            web::kind(protocol == "HTTPS", Some(host), text("path").unwrap_or("/_dns"), (200, 200), None)
        }
        _ => {
            let what = format!("a health check over `{}`", shown(&protocol));
            remarks.push(record.remark(what, "write a check"));
            return None;
        }
    };
    let port = port.unwrap_or(if protocol == "HTTP" { 80 } else { 443 });
    let key = match kind {
        CheckKind::Tcp => format!("tcp-{port}"),
        _ => format!("{}-{host}", kind.as_str()),
    };
    let at = options.map_or(&record.at, |options| &options.at).clone();
    let check = check(&key, kind, port, (INTERVAL, TIMEOUT, FALL));
    Some(Probe { check, at, unseen: INTERVAL * FALL + TIMEOUT })
}
