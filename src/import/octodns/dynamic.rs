//! Converts client-dependent octoDNS records: `dynamic` with pools and rules, and the older `geo`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::encode_name;
use crate::checks::build_check;
use crate::http_checks;
use crate::model::{ImportedNode, ImportedProbe, ImportedRule, ImportedService, ImportedSite, add_node};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;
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

fn convert_dynamic(
    mut service: ImportedService,
    record: &SourceValue,
    dynamic: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    let pools = dynamic.get("pools").map_or_default(SourceValue::entries);
    let probe = convert_health_check(&service.owner, record, diagnostics);
    for pool in pools {
        let mut site = ImportedSite {
            name: pool.key.clone(),
            max_answers: 1,
            probes: probe.iter().cloned().collect(),
            ..ImportedSite::default()
        };
        for (number, value) in (1..).zip(pool.value.get("values").map_or_default(SourceValue::elements)) {
            let Some(node) = parse_node(number, value.get("value").unwrap_or(value), diagnostics) else {
                value.consume();
                continue;
            };
            let override_state = match value.get_str("status") {
                Some("up") => Some(("up", "`status: up` in octoDNS".to_owned())),
                Some("down") => Some(("down", "`status: down` in octoDNS".to_owned())),
                None | Some("obey") => None,
                Some(other) => {
                    let message = format!("unknown status `{}`", format_value(other));
                    diagnostics
                        .push(value.warning(message, "the health check decides whether the value is served"));
                    None
                }
            };
            let weight = value.get_number("weight").unwrap_or(1);
            add_node(&mut site.nodes, ImportedNode { weight, override_state, ..node });
        }
        service.sites.push(site);
    }

    service.rules = convert_rules(dynamic, pools, diagnostics);
    let mut used: BTreeSet<usize> = service.rules.iter().flat_map(ImportedRule::site_indexes).collect();
    let default = parse_default_site(record, probe, diagnostics);
    if service.rules.iter().any(|rule| rule.clients == ClientMatch::default()) {
        used.extend(add_last_resort(&mut service, default, diagnostics));
    } else {
        let default = force_up_unprobed_nodes(default, &service.sites);
        add_default_site(&mut service, default);
        let message = format!("`{}` has no catch-all rule", service.owner);
        let hint = "clients that match no rule get the record's `values`, as they do with NS1 and \
             Constellix; Route 53 returns no answer to such clients";
        diagnostics.push(dynamic.warning(message, hint));
    }

    for (_, pool) in pools.iter().enumerate().filter(|(index, _)| !used.contains(index)) {
        let message = format!("no rule for `{}` uses pool `{}`", service.owner, format_value(&pool.key));
        diagnostics.push(pool.value.reject(message, "the pool is not imported"));
    }
    service
}

/// The most specific rules come first, because DNS providers match that way regardless of the order in the
/// file.
fn convert_rules(
    dynamic: &SourceValue,
    pools: &[SourceEntry],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ImportedRule> {
    let mut rules: Vec<ImportedRule> = Vec::new();
    for rule in dynamic.get("rules").map_or_default(SourceValue::elements) {
        let Some(pool) = rule.get("pool") else {
            diagnostics.push(rule.reject("missing required key `pool`", "the rule is not imported"));
            continue;
        };
        let sites = follow_fallbacks(pool, pools, diagnostics);

        let [subnets, geos] =
            ["subnets", "geos"].map(|key| rule.get(key).map_or_default(SourceValue::elements));
        let mut prefixes = Vec::new();
        for subnet in subnets {
            match subnet.as_str().and_then(Prefix::parse) {
                Some(prefix) => prefixes.push(prefix),
                None => diagnostics.push(subnet.reject(
                    format!("expected a subnet, found {}", subnet.describe()),
                    "the subnet is not imported",
                )),
            }
        }

        let mut matches: Vec<ClientMatch> =
            geos.iter().filter_map(|geo| parse_geo_code(geo, diagnostics)).collect();
        if !prefixes.is_empty() {
            matches.push(ClientMatch::from_prefixes(prefixes));
        } else if subnets.is_empty() && geos.is_empty() {
            matches.push(ClientMatch::default());
        }
        rules.extend(
            matches.into_iter().map(|clients| ImportedRule::from_failover_order(clients, sites.clone())),
        );
    }

    rules.sort_by_key(|ImportedRule { clients, .. }| {
        [
            clients.prefixes.is_none(),
            clients.subdivisions.is_empty(),
            clients.countries.is_empty(),
            clients.continents.is_empty(),
        ]
    });
    rules
}

/// Returns the indexes of the pool `first` and of its fallbacks. Warns if the chain ends at an undefined pool
/// or is too long.
fn follow_fallbacks(
    first: &SourceValue,
    pools: &[SourceEntry],
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<usize> {
    let mut chain = Vec::new();
    let mut next = Some(first);
    while let Some(reference) = next {
        let name = reference.as_str();
        let Some(index) = pools.iter().position(|pool| Some(pool.key.as_str()) == name) else {
            // `default` stands for the record's own `values`, which end every chain.
            if name != Some("default") {
                let message = format!("expected the name of a pool, found {}", reference.describe());
                diagnostics.push(
                    reference.reject(message, "clients get the record's `values` instead of this pool"),
                );
            }
            break;
        };
        if chain.contains(&index) {
            break;
        }
        if chain.len() == MAX_FALLBACKS {
            let message = format!("more than {MAX_FALLBACKS} pools fall back to each other");
            diagnostics.push(reference.reject(message, "the rest of the fallback chain is not imported"));
            break;
        }
        chain.push(index);
        next = pools[index].value.get("fallback").filter(|fallback| !fallback.elements().is_empty());
    }
    chain
}

/// Ends every rule with `default`, the site of the record's own `values`. Returns the indexes of the sites it
/// used.
///
/// `values` often repeats the addresses of pools. Such pools are used instead, because `steerdns check` warns
/// about an address that is in two clusters. A pool that is only partly repeated comes last, with a warning.
fn add_last_resort(
    service: &mut ImportedService,
    default: ImportedSite,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<usize> {
    let is_repeated = |index: &usize| {
        let nodes = &service.sites[*index].nodes;
        let mut served =
            nodes.iter().filter(|node| !matches!(node.override_state, Some(("down", _)))).peekable();
        served.peek().is_some() && served.all(|node| has_endpoint(&default, node))
    };

    let mut fallbacks: Vec<usize> = (0..service.sites.len()).filter(is_repeated).collect();
    let mut default = force_up_unprobed_nodes(default, &service.sites);
    default.nodes.retain(|node| !fallbacks.iter().any(|index| has_endpoint(&service.sites[*index], node)));

    let used: BTreeSet<usize> = service.rules.iter().flat_map(ImportedRule::site_indexes).collect();
    let mut partly_repeated = Vec::new();
    for index in used {
        let pool = &service.sites[index];
        // Several clusters may point to the same host name, and a node that is forced down serves nobody.
        let is_shared = |node: &ImportedNode| {
            node.target.is_none()
                && !matches!(node.override_state, Some(("down", _)))
                && has_endpoint(&default, node)
        };
        if !pool.nodes.iter().any(is_shared) {
            continue;
        }

        default.nodes.retain(|node| !has_endpoint(pool, node));
        partly_repeated.push(index);
        let message = format!(
            "the `values` of `{}` include only part of pool `{}`",
            service.owner,
            format_value(&pool.name)
        );
        let hint = "the whole pool is imported as the last fallback; to fall back to only some of its nodes, \
             move them to a separate cluster";
        diagnostics.push(Diagnostic::warning(service.span.clone(), message).with_hint(hint));
    }

    if !default.nodes.is_empty() {
        // All clusters of a service have the same `answers`, and a pool returns one address.
        default.max_answers = usize::from(service.sites.iter().any(|site| site.nodes.len() > 1));
        fallbacks.push(service.sites.len());
        service.sites.push(default);
    }

    fallbacks.extend(partly_repeated);
    for rule in &mut service.rules {
        fallbacks.iter().for_each(|site| rule.add_fallback(*site));
    }
    fallbacks
}

/// Forces up the nodes of `default` that are in none of the `pools`. DNS providers do not probe such
/// addresses, so they may not pass the check.
fn force_up_unprobed_nodes(mut default: ImportedSite, pools: &[ImportedSite]) -> ImportedSite {
    for node in default.nodes.iter_mut().filter(|node| !pools.iter().any(|pool| has_endpoint(pool, node))) {
        node.override_state = Some(("up", "default `values` had no health check in octoDNS".into()));
    }
    default
}

fn has_endpoint(site: &ImportedSite, node: &ImportedNode) -> bool {
    site.nodes.iter().any(|other| other.addresses == node.addresses && other.target() == node.target())
}

/// Converts the record's own `values` into the site `default`.
fn parse_default_site(
    record: &SourceValue,
    probe: Option<ImportedProbe>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let values = record.get("values").or_else(|| record.get("value"));
    parse_site("default", values.map_or_default(SourceValue::elements), probe, diagnostics)
}

fn parse_site(
    name: &str,
    values: &[SourceValue],
    probe: Option<ImportedProbe>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let mut nodes = Vec::new();
    for (number, value) in (1..).zip(values) {
        parse_node(number, value, diagnostics).into_iter().for_each(|node| add_node(&mut nodes, node));
    }
    ImportedSite { name: name.into(), nodes, probes: probe.into_iter().collect(), ..ImportedSite::default() }
}

/// `default` serves the clients that match no rule, and those whose other sites are all down.
fn add_default_site(service: &mut ImportedService, default: ImportedSite) {
    let index = service.sites.len();
    service.rules.iter_mut().for_each(|rule| rule.add_fallback(index));
    service.rules.push(ImportedRule::from_failover_order(ClientMatch::default(), [index]));
    service.sites.push(default);
}

/// Adds a site and a rule for each location. All other clients get the record's own `values`.
fn convert_geo(
    mut service: ImportedService,
    record: &SourceValue,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedService {
    let probe = convert_health_check(&service.owner, record, diagnostics);
    let mut locations: Vec<(ClientMatch, &SourceValue, &str)> = Vec::new();
    for entry in record.get("geo").map_or_default(SourceValue::entries) {
        let key = SourceValue::new(entry.key_span.clone(), SourceContent::Scalar(entry.key.clone()));
        match parse_geo_code(&key, diagnostics) {
            Some(clients) => locations.push((clients, &entry.value, entry.key.as_str())),
            None => entry.value.consume(),
        }
    }
    // Most specific first: `NA-US-CA`, `NA-US`, `NA`.
    locations.sort_by_key(|(.., key)| std::cmp::Reverse(key.split('-').count()));
    for (clients, values, name) in locations {
        let site = parse_site(name, values.elements(), probe.clone(), diagnostics);
        service.rules.push(ImportedRule::from_failover_order(clients, [service.sites.len()]));
        service.sites.push(site);
    }
    add_default_site(&mut service, parse_default_site(record, probe, diagnostics));
    service
}

/// Returns `None`, with a warning, if `value` is neither an address nor a CNAME target.
fn parse_node(number: usize, value: &SourceValue, diagnostics: &mut Vec<Diagnostic>) -> Option<ImportedNode> {
    let text = value.as_str().unwrap_or_default();
    let name = number.to_string();
    if let Ok(ip) = text.parse() {
        return Some(ImportedNode::new(name, ip));
    }
    let target = Name::parse(&encode_name(text), None).ok();
    if target.is_none() {
        diagnostics.push(value.reject(
            format!("expected an IP address or a fully qualified domain name, found {}", value.describe()),
            "the value is not imported",
        ));
    }
    target.map(|target| ImportedNode::from_hostname(name, target, value.span.clone()))
}

/// Parses a code such as `NA-US-CA`. Returns `None`, with a warning, if it is unknown.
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
        diagnostics.push(geo.reject(
            format!("unknown geo code `{}`", format_value(code)),
            "the geo code is not imported because it matches no clients",
        ));
    }
    parsed.map(|()| clients)
}

/// By default, DNS providers request `https://<address>/_dns` with `owner` as the host. Returns `None`, with
/// a warning, for an unsupported protocol.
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
    // An empty or null `host` means that the request has the node's address as its host.
    let host = match options.and_then(|options| options.get("host")) {
        Some(host) => host.as_str().unwrap_or_default(),
        None => name.trim_start_matches("*.").trim_end_matches('.'),
    };

    let kind = match protocol.as_str() {
        "TCP" => {
            // octoDNS ignores the path of a TCP check.
            text("path");
            CheckKind::Tcp
        }
        "HTTP" | "HTTPS" => http_checks::build_http_check(
            protocol == "HTTPS",
            Some(host),
            text("path").unwrap_or("/_dns"),
            (200, 200),
            None,
        ),
        _ => {
            let message = format!("cannot import a health check with protocol `{}`", format_value(&protocol));
            diagnostics.push(options.unwrap_or(record).reject(message, "add a health check manually"));
            return None;
        }
    };

    // octoDNS uses this port for every protocol, even plain HTTP.
    let port = port.unwrap_or(443);
    let key = match kind {
        CheckKind::Tcp => format!("tcp-{port}"),
        _ => format!("{}-{host}", kind.as_str()),
    };
    let span = options.map_or(&record.span, |options| &options.span).clone();
    let check = build_check(&key, kind, port, (INTERVAL, TIMEOUT, FALL));
    Some(ImportedProbe { check, span, detection_time: INTERVAL * FALL + TIMEOUT })
}
