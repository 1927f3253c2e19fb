//! Converts the files of Knot's mod-geoip, which list the responses for each name, into services.

use std::net::IpAddr;
use std::path::Path;

use super::syntax::parse_knot_file;
use crate::ledger::LedgerRules;
use crate::loader::{ImportFileLoader, resolve_relative_to};
use crate::model::{
    CommentReason, ImportedNode, ImportedRule, ImportedService, ImportedSite, ImportedZone, add_node,
    merge_nodes,
};
use crate::summary::attribute_to_name;
use crate::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ttl::parse_seconds;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::location::{Continent, Country, Prefix, Subdivision};

/// The default of `ttl`, the TTL of mod-geoip responses.
const DEFAULT_GEOIP_TTL_SECS: u32 = 60;
const SKIPPED_ENTRY_HINT: &str = "the entry is not imported";

/// Adds a service for each name in the file that the mod-geoip section `module` refers to.
pub(super) fn add_geoip_services(
    module: &SourceValue,
    config: &Path,
    zone: &mut ImportedZone,
    ecs: bool,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let path = resolve_relative_to(config, module.get_str("config-file").unwrap_or_default());
    let loaded = loader.read_text(&path).map_err(|reason| Diagnostic::error(module.span.clone(), reason));
    let names = match loaded.and_then(|source| parse_knot_file(&source)) {
        Ok(names) => names,
        Err(diagnostic) => return diagnostics.push(diagnostic),
    };

    loader.ledger.track(&names, &LedgerRules::STRICT);
    // Knot requires the keys of each entry to match the mode, so they imply it.
    module.get("mode").into_iter().for_each(SourceValue::consume);
    names.warn_non_integers(&["weight"], diagnostics);

    let keys =
        module.get("geodb-key").map(SourceValue::string_elements).unwrap_or_else(|| vec!["country/iso_code"]);
    let ttl_secs =
        module.get_str("ttl").map_or(Ok(DEFAULT_GEOIP_TTL_SECS), parse_seconds).unwrap_or_else(|_| {
            diagnostics.push(module.warning(
                "the module's `ttl` is not a valid duration",
                format!("using the default of {DEFAULT_GEOIP_TTL_SECS} seconds"),
            ));
            DEFAULT_GEOIP_TTL_SECS
        });

    for entry in names.entries() {
        // Names are absolute, even without a trailing dot.
        let Ok(owner) = Name::parse(&entry.key, Some(&Name::root())) else {
            let message = format!("invalid domain name `{}`", format_value(&entry.key));
            diagnostics.push(entry.value.reject(message, SKIPPED_ENTRY_HINT));
            continue;
        };

        let mut service =
            ImportedService { ecs, ..ImportedService::new(owner.clone(), ttl_secs, &entry.key_span) };
        attribute_to_name(&owner, diagnostics, |diagnostics| {
            let answers = entry.value.elements();
            if answers.iter().any(|answer| answer.get("weight").is_some()) {
                service.sites.push(build_weighted_site(answers, &owner, &zone.origin, diagnostics));
            } else {
                add_client_rules(&mut service, answers, &keys, &zone.origin, diagnostics);
            }
        });
        add_zone_fallback(&mut service, zone);
        if service.sites.iter().any(|site| !site.nodes.is_empty()) {
            zone.services.push(service);
        }
    }
}

fn build_weighted_site(
    answers: &[SourceValue],
    owner: &Name,
    origin: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportedSite {
    let mut site = ImportedSite { max_answers: 1, ..ImportedSite::default() };
    for (number, answer) in (1..).zip(answers) {
        let Some(weight) = answer.get("weight") else {
            let message = format!("this entry for `{owner}` has no `weight`, but other entries have one");
            diagnostics.push(answer.reject(message, SKIPPED_ENTRY_HINT));
            continue;
        };
        let name = u32::to_string(&number);
        let weight = weight.parse_number::<u32>().unwrap_or(1);
        let nodes = parse_answer_nodes(answer, owner, origin, diagnostics);
        let node = match &nodes[..] {
            [node @ ImportedNode { target: Some(_), .. }] => ImportedNode { name, weight, ..node.clone() },
            _ => {
                if nodes.iter().any(|node| node.target.is_some()) {
                    let message = format!("this entry for `{owner}` has a CNAME together with other records");
                    diagnostics.push(answer.warning(message, "the CNAME is not imported").omitting(1));
                }
                merge_nodes(&name, nodes, weight)
            }
        };
        add_node(&mut site.nodes, node);
    }
    site
}

/// Adds a site and a rule for each `geo` or `net` entry in `answers`. `keys` is the `geodb-key` setting.
fn add_client_rules(
    service: &mut ImportedService,
    answers: &[SourceValue],
    keys: &[&str],
    origin: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut ranked_rules: Vec<(usize, ImportedRule)> = Vec::new();
    for answer in answers {
        match parse_client_match(answer, keys) {
            Ok((specificity, clients)) => {
                let nodes = parse_answer_nodes(answer, &service.owner, origin, diagnostics);
                let rule = ImportedRule::from_failover_order(clients, [service.sites.len()]);
                ranked_rules.push((specificity, rule));
                service.sites.push(ImportedSite { nodes, ..ImportedSite::default() });
            }
            Err(diagnostic) => {
                answer.consume();
                diagnostics.push(diagnostic);
            }
        }
    }
    // The most specific match wins: the longest prefix, or the most keys.
    ranked_rules.sort_by_key(|(specificity, _)| std::cmp::Reverse(*specificity));
    service.rules = ranked_rules.into_iter().map(|(_, rule)| rule).collect();
    if let Some(last) = service.rules.last_mut() {
        last.widen_default_route();
    }
}

/// Moves the static address and CNAME records at the service's name into it. They are the fallback for
/// clients that match no entry, or whose entry lacks an address family.
fn add_zone_fallback(service: &mut ImportedService, zone: &mut ImportedZone) {
    let mut static_nodes = zonefile::take_address_records(zone, &service.owner, CommentReason::Steered);
    // A CNAME applies to all record types.
    let overrides = |answer: &ImportedNode, static_node: &ImportedNode| {
        let is_alias = answer.target.is_some() || static_node.target.is_some();
        is_alias
            || IpFamily::ALL
                .iter()
                .any(|family| answer.address_count(*family) > 0 && static_node.address_count(*family) > 0)
    };

    if let ([site], []) = (&mut service.sites[..], &service.rules[..]) {
        static_nodes.retain(|static_node| !site.nodes.iter().any(|node| overrides(node, static_node)));
        for (number, node) in (1..).zip(static_nodes) {
            add_node(&mut site.nodes, ImportedNode { name: format!("own-{number}"), ..node });
        }
        return;
    }

    if static_nodes.is_empty() {
        return;
    }
    if service.rules.iter().all(|rule| rule.clients != ClientMatch::default()) {
        service.rules.push(ImportedRule::from_failover_order(ClientMatch::default(), []));
    }

    let sites = &service.sites;
    let rules = &mut service.rules;
    let lacks = |rule: &ImportedRule, static_node: &ImportedNode| {
        !rule.site_indexes().any(|index| sites[index].nodes.iter().any(|node| overrides(node, static_node)))
    };
    static_nodes.retain(|static_node| rules.iter().any(|rule| lacks(rule, static_node)));
    for rule in rules {
        if static_nodes.iter().any(|static_node| lacks(rule, static_node)) {
            rule.add_fallback(sites.len());
        }
    }

    let mut site =
        ImportedSite { name: "elsewhere".into(), is_routed_by_family: true, ..ImportedSite::default() };
    for (number, node) in (1..).zip(static_nodes) {
        add_node(&mut site.nodes, ImportedNode { name: u32::to_string(&number), ..node });
    }
    service.sites.push(site);
}

/// Skips record types other than addresses and CNAME, with a warning.
fn parse_answer_nodes(
    answer: &SourceValue,
    owner: &Name,
    origin: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<ImportedNode> {
    let mut nodes = Vec::new();
    for entry in
        answer.entries().iter().filter(|entry| !["geo", "net", "subnet", "weight"].contains(&&*entry.key))
    {
        let record_type = entry.key.to_ascii_uppercase();
        if !["A", "AAAA", "CNAME"].contains(&&*record_type) {
            let message = format!(
                "cannot import the client-dependent {} record for `{owner}`",
                format_value(&record_type)
            );
            let hint = "only A, AAAA and CNAME records can be steered; add a static record to the zone file";
            entry.value.consume();
            diagnostics
                .push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint).omitting(1));
            continue;
        }

        for (number, value) in (1..).zip(entry.value.elements()) {
            let name = u32::to_string(&number);
            let text = value.as_str().unwrap_or_default();
            let node = match record_type.as_str() {
                "CNAME" => Name::parse(text, Some(origin))
                    .ok()
                    .map(|target| ImportedNode::from_hostname(name, target, value.span.clone())),
                _ => text.parse().ok().map(|ip: IpAddr| ImportedNode::new(name, ip)),
            };
            match node {
                Some(node) => add_node(&mut nodes, node),
                None => diagnostics.push(value.reject(
                    format!("expected valid {record_type} record data, found {}", value.describe()),
                    "the record is not imported",
                )),
            }
        }
    }
    nodes
}

/// Also returns the entry's specificity: its prefix length or its number of non-wildcard geo fields. `keys`
/// is the `geodb-key` setting.
fn parse_client_match(answer: &SourceValue, keys: &[&str]) -> Result<(usize, ClientMatch), Diagnostic> {
    let mut clients = ClientMatch::default();
    if let Some(net) = answer.get("net").or_else(|| answer.get("subnet")) {
        let prefix = net.as_str().and_then(Prefix::parse).ok_or_else(|| {
            net.reject(format!("expected a network prefix, found {}", net.describe()), SKIPPED_ENTRY_HINT)
        })?;
        clients.prefixes.get_or_insert_default().push(prefix);
        return Ok((prefix.prefix_len().into(), clients));
    }

    let Some((geo, text)) = answer.get("geo").and_then(|geo| Some((geo, geo.as_str()?))) else {
        return Err(answer.reject("expected an entry with one `geo`, `net` or `weight`", SKIPPED_ENTRY_HINT));
    };
    let mut specificity = 0;
    for (index, value) in text.split(';').map(str::trim).enumerate().filter(|(_, value)| *value != "*") {
        let Some(key) = keys.get(index) else {
            let message = format!("{} has more fields than `geodb-key`", geo.describe());
            return Err(geo.reject(message, SKIPPED_ENTRY_HINT));
        };

        specificity += 1;
        let key = key.trim_start_matches("(id)").trim();
        let parsed = match key {
            "continent/code" => Continent::parse(value).map(|continent| clients.continents.push(continent)),
            "country/iso_code" => Country::parse(value).map(|country| clients.countries.push(country)),
            "autonomous_system_number" => value.parse().ok().map(|asn| clients.asns.push(asn)),
            _ if key.starts_with("subdivisions/") && key.ends_with("/iso_code") => {
                let subdivision =
                    clients.countries.pop().and_then(|country| Subdivision::new(country, value));
                subdivision.map(|subdivision| clients.subdivisions.push(subdivision))
            }
            _ => None,
        };
        if parsed.is_none() {
            let message = format!(
                "cannot convert the value `{}` of the key `{}` to a routing rule",
                format_value(value),
                format_value(key)
            );
            return Err(geo.reject(
                message,
                "the entry is not imported; rules can match only continents, countries, subdivisions, \
                 autonomous systems and prefixes",
            ));
        }
    }
    Ok((specificity, clients))
}
