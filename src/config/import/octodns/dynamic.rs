//! Converts client-dependent octoDNS records: `dynamic` with pools and rules, and the older `geo`.

use std::time::Duration;

use crate::diagnostic::Diagnostic;
use crate::import::checks::build_check;
use crate::import::http_checks;
use crate::import::model::{
    ImportedNode, ImportedProbe, ImportedRule, ImportedService, ImportedSite, add_node,
};
use crate::import::value::{SourceContent, SourceValue};
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::check::CheckKind;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::countries;
use steerdns_core::topology::geo::location::{Continent, Country, Prefix, Subdivision};

/// Probe timing. Route 53's defaults are assumed for every provider.
const INTERVAL: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(4);
const FALL: u32 = 3;
/// The longest chain of fallback pools.
const MAX_FALLBACKS: usize = 64;

/// Converts an octoDNS `dynamic` or `geo` record into address groups and the rules that assign clients to
/// them, and returns `service` with these added.
pub(super) fn populate_service(
    service: ImportedService,
    record: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    match record.get("dynamic") {
        Some(dynamic) => convert_dynamic(service, record, dynamic, diagnostics),
        None => convert_geo(service, record, diagnostics),
    }
}

/// Adds each pool of an octoDNS `dynamic` record to `service` as a site (address group), along with the rules
/// that assign clients to them.
fn convert_dynamic(
    mut service: ImportedService,
    record: &SourceValue,
    dynamic: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    let pools = dynamic.get("pools").map(SourceValue::entries).unwrap_or_default();
    let probe = convert_health_check(&service.owner, record, diagnostics);
    for pool in pools {
        let mut site = ImportedSite {
            name: pool.key.clone(),
            max_answers: 1,
            probes: probe.iter().cloned().collect(),
            ..ImportedSite::default()
        };
        for (number, value) in
            (1..).zip(pool.value.get("values").map(SourceValue::elements).unwrap_or_default())
        {
            let Some(node) = parse_node(number, value.get("value").unwrap_or(value), diagnostics) else {
                continue;
            };
            let override_state = match value.get_str("status") {
                Some("up") => Some(("up", "`status: up` in octoDNS".to_owned())),
                Some("down") => Some(("down", "`status: down` in octoDNS".to_owned())),
                _ => None,
            };
            let weight = value.get_number("weight").unwrap_or(1);
            add_node(&mut site.nodes, ImportedNode { weight, override_state, ..node });
        }
        service.sites.push(site);
    }
    let pool_index = |name: &str| pools.iter().position(|pool| pool.key == name);
    let mut by_subnet = Vec::new();
    let mut by_location = Vec::new();
    for rule in dynamic.get("rules").map(SourceValue::elements).unwrap_or_default() {
        let mut sites = Vec::new();
        let mut next = rule.get_str("pool").and_then(pool_index);
        while let Some(index) = next.filter(|index| !sites.contains(index) && sites.len() < MAX_FALLBACKS) {
            sites.push(index);
            next = pools[index].value.get_str("fallback").and_then(pool_index);
        }
        let (subnets, geos) = (rule.get("subnets"), rule.get("geos"));
        let prefixes = subnets
            .map(SourceValue::string_elements)
            .unwrap_or_default()
            .into_iter()
            .filter_map(Prefix::parse);
        let prefixes: Vec<Prefix> = prefixes.collect();
        if !prefixes.is_empty() {
            by_subnet.push(ImportedRule::from_failover_order(
                ClientMatch { prefixes, ..ClientMatch::default() },
                sites.clone(),
            ));
        }
        for geo in geos.map(SourceValue::elements).unwrap_or_default() {
            by_location.extend(
                parse_geo_code(geo, diagnostics)
                    .map(|clients| ImportedRule::from_failover_order(clients, sites.clone())),
            );
        }
        if subnets.or(geos).is_none() {
            by_location.push(ImportedRule::from_failover_order(ClientMatch::default(), sites));
        }
    }
    // Subnet rules precede geo rules, regardless of their order in the file.
    service.rules = by_subnet.into_iter().chain(by_location).collect();
    if service.rules.iter().all(|rule| rule.clients != ClientMatch::default()) {
        add_default_site(&mut service, record, probe, diagnostics);
        let message = format!("`{}` has no catch-all rule", service.owner);
        let hint = "clients that match no rule get the record's `values`, as they do with NS1 and \
             Constellix; Route 53 returns no answer to such clients";
        diagnostics.push(dynamic.warning(message, hint));
    }
    service
}

/// Adds an octoDNS record's own `values` to `service` as the site (address group) `default`, with a rule that
/// sends all remaining clients there. `probe` is its health check.
fn add_default_site(
    service: &mut ImportedService,
    record: &SourceValue,
    probe: Option<ImportedProbe>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut site = ImportedSite {
        name: "default".into(),
        probes: probe.into_iter().collect(),
        ..ImportedSite::default()
    };
    let values = record.get("values").or_else(|| record.get("value"));
    for (number, value) in (1..).zip(values.map(SourceValue::elements).unwrap_or_default()) {
        parse_node(number, value, diagnostics).into_iter().for_each(|node| add_node(&mut site.nodes, node));
    }
    service.rules.push(ImportedRule::from_failover_order(ClientMatch::default(), [service.sites.len()]));
    service.sites.push(site);
}

/// Adds a site (address group) to `service` for each location of an octoDNS `geo` record, with a rule that
/// sends that location's clients there. All other clients get the record's own `values`.
fn convert_geo(
    mut service: ImportedService,
    record: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    let probe = convert_health_check(&service.owner, record, diagnostics);
    let mut locations: Vec<(ClientMatch, &SourceValue, &str)> = Vec::new();
    for entry in record.get("geo").map(SourceValue::entries).unwrap_or_default() {
        let key = SourceValue::new(entry.key_span.clone(), SourceContent::Scalar(entry.key.clone()));
        locations.extend(
            parse_geo_code(&key, diagnostics).map(|clients| (clients, &entry.value, entry.key.as_str())),
        );
    }
    // Most specific first: `NA-US-CA`, `NA-US`, `NA`.
    locations.sort_by_key(|(.., key)| std::cmp::Reverse(key.split('-').count()));
    for (clients, values, name) in locations {
        let mut site = ImportedSite {
            name: name.into(),
            probes: probe.iter().cloned().collect(),
            ..ImportedSite::default()
        };
        for (number, value) in (1..).zip(values.elements()) {
            parse_node(number, value, diagnostics)
                .into_iter()
                .for_each(|node| add_node(&mut site.nodes, node));
        }
        service.rules.push(ImportedRule::from_failover_order(clients, [service.sites.len()]));
        service.sites.push(site);
    }
    // If all addresses for a location are down, the default addresses are used.
    let default = service.sites.len();
    service.rules.iter_mut().for_each(|rule| rule.add_fallback(default));
    add_default_site(&mut service, record, probe, diagnostics);
    service
}

/// Parses an octoDNS record value, an address or a CNAME target, into a node whose name is `number`. Returns
/// `None`, with a warning, if it is neither.
fn parse_node(number: usize, value: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<ImportedNode> {
    let text = value.as_str().unwrap_or_default();
    let name = number.to_string();
    if let Ok(ip) = text.parse() {
        return Some(ImportedNode::new(name, ip));
    }
    let target = Name::parse(text, None).ok();
    if target.is_none() {
        diagnostics.push(value.warning(
            format!("expected an IP address or a fully qualified domain name, found {}", value.describe()),
            "the value is not imported",
        ));
    }
    target.map(|target| ImportedNode::from_hostname(name, target, value.span.clone()))
}

/// Parses an octoDNS geo code such as `NA-US-CA` (continent, country, subdivision) into a condition that
/// matches the clients there. Returns `None`, with a warning, if it is unknown.
fn parse_geo_code(geo: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<ClientMatch> {
    let code = geo.as_str().unwrap_or_default();
    let mut parts = code.splitn(3, '-');
    let mut clients = ClientMatch::default();
    let country = |code: &str| Country::parse(code).filter(countries::is_known_country);
    let parsed = match (parts.next(), parts.next(), parts.next()) {
        (Some(continent), None, _) => {
            Continent::parse(continent).map(|continent| clients.continents.push(continent))
        }
        (_, Some(code), None) => country(code).map(|country| clients.countries.push(country)),
        (_, Some(code), Some(part)) => {
            let subdivision = country(code).and_then(|country| Subdivision::new(country, part));
            subdivision.map(|subdivision| clients.subdivisions.push(subdivision))
        }
        _ => None,
    };
    if parsed.is_none() {
        diagnostics.push(geo.warning(
            format!("unknown geo code `{}`", format_value(code)),
            "the geo code is not imported because it matches no clients",
        ));
    }
    parsed.map(|()| clients)
}

/// Converts the `octodns.healthcheck` settings of an octoDNS `record` into a health check. By default, DNS
/// providers request `https://<address>/_dns` with `owner` as the host. Returns `None`, with a warning, for
/// an unsupported protocol.
fn convert_health_check(
    owner: &Name,
    record: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedProbe> {
    let options = record.get("octodns").and_then(|octodns| octodns.get("healthcheck"));
    let text = |key: &str| options.and_then(|options| options.get_str(key));
    let protocol = text("protocol").unwrap_or("HTTPS").to_ascii_uppercase();
    let port = options.and_then(|options| options.get_number("port"));
    let name = owner.to_string();
    let host = text("host").unwrap_or(name.trim_start_matches("*.").trim_end_matches('.'));
    let kind = match protocol.as_str() {
        "TCP" => CheckKind::Tcp,
        "HTTP" | "HTTPS" => http_checks::build_http_check(
            protocol == "HTTPS",
            Some(host),
            text("path").unwrap_or("/_dns"),
            (200, 200),
            None,
        ),
        _ => {
            let message = format!("cannot import a health check with protocol `{}`", format_value(&protocol));
            diagnostics.push(record.warning(message, "add a health check manually"));
            return None;
        }
    };
    let port = port.unwrap_or(if protocol == "HTTP" { 80 } else { 443 });
    let key = match kind {
        CheckKind::Tcp => format!("tcp-{port}"),
        _ => format!("{}-{host}", kind.as_str()),
    };
    let span = options.map_or(&record.span, |options| &options.span).clone();
    let check = build_check(&key, kind, port, (INTERVAL, TIMEOUT, FALL));
    Some(ImportedProbe { check, span, detection_time: INTERVAL * FALL + TIMEOUT })
}
