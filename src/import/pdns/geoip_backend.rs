//! Imports the PowerDNS geoip backend, whose services point to names built from the client's location.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use super::geoip_formats::{CustomMapping, GeoipNames, UNKNOWN, has_placeholder};
use crate::ledger::LedgerRules;
use crate::loader::{ImportFileLoader, resolve_relative_to};
use crate::model::{
    CommentReason, ImportModel, ImportedNode, ImportedRule, ImportedService, ImportedSite, ImportedZone,
    add_node,
};
use crate::zonefile;
use steerdns_config::diagnostic::{Diagnostic, Severity, SourceFile, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::foreign::yaml;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::geo::location::{Continent, Prefix};

/// Also imports the zones in the file's `zones_dir`.
pub(super) fn import_zones(
    source: &Arc<SourceFile>,
    loader: &ImportFileLoader<'_>,
    model: &mut ImportModel,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let root = match yaml::parse_first_document(source) {
        Ok(root) => root,
        Err(diagnostic) => return diagnostics.push(diagnostic),
    };
    loader.ledger.track(&root, &LedgerRules::STRICT);
    let directory_zones =
        root.get("zones_dir").map(|setting| load_zones_dir(setting, loader, diagnostics)).unwrap_or_default();
    let listed = root.get("domains").map_or_default(SourceValue::elements);
    for domain in listed.iter().chain(root.get("zone")).chain(&directory_zones) {
        domain.warn_non_integers(&["ttl", "weight"], diagnostics);
        let Some(raw) = domain.get_str("domain") else {
            diagnostics.push(domain.reject("missing required key `domain`", "the zone is not imported"));
            continue;
        };
        match Name::parse(raw, Some(&Name::root())) {
            Ok(origin) => match build_zone(domain, &root, origin, diagnostics) {
                Some(zone) => model.zones.push(zone),
                None => domain.consume(),
            },
            Err(reason) => diagnostics.push(domain.reject(
                format!("invalid zone name `{}`: {reason}", format_value(raw)),
                "the zone is not imported",
            )),
        }
    }
}

/// Returns the value of the `zone` key of each YAML file in `zones_dir`.
fn load_zones_dir(
    setting: &SourceValue,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<SourceValue> {
    let directory =
        resolve_relative_to(Path::new(&*setting.span.source.path), setting.as_str().unwrap_or_default());
    let names = loader.file_names(&directory);
    if names.is_empty() {
        let message =
            format!("no zones found in `{}` (`zones_dir`)", format_value(&directory.to_string_lossy()));
        diagnostics.push(setting.reject(
            message,
            "if the original directory contains zones, copy it into the directory that contains \
             this file",
        ));
    }

    let load = |name: &str| {
        if !name.ends_with(".yaml") && !name.ends_with(".yml") {
            return Err(Diagnostic::warning(
                setting.span.clone(),
                "the file name must end in `.yaml` or `.yml`",
            ));
        }
        let source = loader
            .read_text(&directory.join(name))
            .map_err(|reason| Diagnostic::warning(setting.span.clone(), reason))?;
        let root = yaml::parse_first_document(&source)?;
        if root.get("zone").is_some() {
            loader.ledger.track(&root, &LedgerRules::STRICT);
        }
        root.get("zone").cloned().ok_or_else(|| Diagnostic::warning(root.span, "missing required key `zone`"))
    };

    let mut zones = Vec::new();
    for name in names {
        match load(&name) {
            Ok(zone) => zones.push(zone),
            Err(diagnostic) => {
                let message = format!(
                    "file `{}` in `zones_dir` is not imported: {}",
                    format_value(&name),
                    diagnostic.message
                );
                diagnostics
                    .push(Diagnostic { severity: Severity::Warning, message, ..diagnostic }.omitting(1));
            }
        }
    }
    zones
}

/// The weight of a record that has none, if other records with its name have one.
const DEFAULT_WEIGHT: u32 = 100;

/// A record as written in the YAML file.
struct RawGeoipRecord<'v> {
    record_type: &'v str,
    data: &'v str,
    ttl_secs: u32,
    weight: Option<u32>,
    span: &'v SourceSpan,
}

impl RawGeoipRecord<'_> {
    fn address(&self) -> Option<IpAddr> {
        let address: IpAddr = self.data.parse().ok()?;
        self.record_type.eq_ignore_ascii_case(if address.is_ipv4() { "a" } else { "aaaa" }).then_some(address)
    }

    /// Returns whether the record is an address or a CNAME.
    fn is_steerable(&self) -> bool {
        self.address().is_some() || self.is_cname()
    }

    fn is_cname(&self) -> bool {
        self.record_type.eq_ignore_ascii_case("cname")
    }
}

/// Returns `None`, with a warning, if the domain has no SOA.
fn build_zone(
    domain: &SourceValue,
    root: &SourceValue,
    origin: Name,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedZone> {
    let ttl_secs: u32 = domain.get_number("ttl").unwrap_or(3600);
    let names = domain.get("records").map_or_default(SourceValue::entries);
    // The last definition of a name replaces the others, which stay unread and are therefore reported.
    let definitions: BTreeMap<String, &SourceValue> =
        names.iter().map(|name| (normalize_name(&name.key), &name.value)).collect();
    let mut records: BTreeMap<String, Vec<RawGeoipRecord<'_>>> =
        definitions.into_iter().map(|(name, value)| (name, parse_records(value, ttl_secs))).collect();

    let mut lines = Vec::new();
    for (name, name_records) in &records {
        for record in name_records.iter().filter(|record| !record.is_steerable() && record.weight.is_some()) {
            let message = format!(
                "the `weight` of this {} record is not imported",
                format_value(&record.record_type.to_ascii_uppercase())
            );
            diagnostics.push(Diagnostic::warning(record.span.clone(), message).with_hint(
                "steerdns returns all records of this type to every client, regardless of \
                                weight",
            ));
        }
        // The backend also expands placeholders in record data.
        for record in name_records.iter().filter(|record| has_placeholder(record.data)) {
            let message = format!("the placeholders in `{}` are not expanded", format_value(record.data));
            diagnostics.push(
                Diagnostic::warning(record.span.clone(), message)
                    .with_hint("replace the placeholders with fixed values that apply to all clients"),
            );
        }
        // A name can have only one CNAME. Several weighted CNAMEs become a service.
        let is_weighted_alias =
            has_weights(name_records) && name_records.iter().filter(|record| record.is_cname()).count() > 1;
        for RawGeoipRecord { record_type, data, ttl_secs, span, .. } in
            name_records.iter().filter(|record| !is_weighted_alias || !record.is_cname())
        {
            if record_type.eq_ignore_ascii_case("lua") {
                let message = format!("the LUA record for `{}.` is not imported", format_value(name));
                let hint = "Lua records are converted only in zone files; copy the record to a zone file, and \
                            import that file";
                diagnostics.push(Diagnostic::warning((*span).clone(), message).with_hint(hint).omitting(1));
                continue;
            }
            // Names in these records are absolute, even without a trailing dot.
            let data = match record_type.to_ascii_lowercase().as_str() {
                "txt" if !data.starts_with('"') => format!("\"{}\"", data.replace('"', "\\\"")),
                "ns" | "cname" | "ptr" | "mx" | "srv" | "soa" => qualify_names(data),
                _ => (*data).to_owned(),
            };
            lines.push((
                format!(
                    "{}. {ttl_secs} {} {data}",
                    name.trim_end_matches('.'),
                    record_type.to_ascii_uppercase()
                ),
                (*span).clone(),
            ));
        }
    }

    let parsed = zonefile::parse_record_lines(&origin, &lines, diagnostics)?;
    let services = domain.get("services").map_or_default(SourceValue::entries);
    let external_names = external_continent_names(services, &origin);
    for (name, span) in &external_names {
        let alias = RawGeoipRecord { record_type: "cname", data: name, ttl_secs, weight: None, span };
        records.entry(normalize_name(name)).or_insert_with(|| vec![alias]);
    }

    let mut zone = ImportedZone {
        origin,
        span: domain.span.clone(),
        records: parsed,
        original: None,
        services: Vec::new(),
    };
    let geoip_names = records
        .iter()
        .map(|(name, name_records)| (name.clone(), name_records.iter().any(RawGeoipRecord::is_steerable)));
    let geoip_names = GeoipNames::new(geoip_names, CustomMapping::from_config(domain, root));
    warn_dangling_mappings(&geoip_names, services, &zone.origin, diagnostics);

    for entry in services {
        let Ok(owner) = Name::parse(&entry.key, Some(&Name::root())) else {
            let message = format!("invalid domain name `{}`", format_value(&entry.key));
            diagnostics.push(entry.value.reject(message, "the service is not imported"));
            continue;
        };
        let mut service = new_service(owner, &entry.key_span);
        let mut lost_types: BTreeSet<String> = BTreeSet::new();
        for (clients, formats) in formats_by_network(&entry.value) {
            let formats = formats.string_elements();
            for placeholder in geoip_names.unsupported_placeholders(&formats) {
                let message =
                    format!("placeholder `%{placeholder}` in service `{}` is not supported", service.owner);
                let hint = "the service is imported as if the placeholder expanded to `unknown` for all \
                            clients";
                diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint));
            }
            for placeholder in geoip_names.unknown_placeholders(&formats) {
                let message = format!(
                    "unknown placeholder `%{}` in service `{}`",
                    format_value(&placeholder),
                    service.owner
                );
                let hint = "as in PowerDNS, the text is not replaced; check its spelling";
                diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint));
            }
            if let Some(last) = formats.last().filter(|last| is_unsupported_external_name(last, &zone.origin))
            {
                service.has_omitted_fallback = true;
                let message = format!(
                    "the CNAME from service `{}` to `{}` is not imported",
                    service.owner,
                    format_value(last)
                );
                let hint = "PowerDNS returns this CNAME to clients for which no other name exists; add a node \
                            and a rule for each hostname that it expands to";
                diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint));
            }
            if geoip_names.is_region_ambiguous(&formats) {
                let message = format!(
                    "placeholder `%re` in service `{}` can match a region in any country",
                    service.owner
                );
                let hint = "only regions in AU, BR, CA, CN, IN, RU and US are imported; add any other regions to \
             the `subdivision` key of the generated rules";
                diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint));
            }
            let external_name = formats
                .last()
                .filter(|last| !last.contains('%') && !records.contains_key(&normalize_name(last)));
            for (match_clients, name) in geoip_names.build_rules(&formats) {
                let match_clients = ClientMatch { prefixes: clients.prefixes.clone(), ..match_clients };
                let lost = records.get(name).into_iter().flatten().filter(|record| !record.is_steerable());
                lost_types.extend(lost.map(|record| record.record_type.to_ascii_uppercase()));
                let site = match (records.get(name), external_name) {
                    (Some(name_records), _) => Some(find_or_add_site(&mut service, name, name_records)),
                    (None, Some(external_name)) => {
                        service.ttl_secs = service.ttl_secs.min(ttl_secs);
                        find_or_add_external_site(&mut service, external_name)
                    }
                    (None, None) => None,
                };
                service.rules.push(ImportedRule::from_failover_order(match_clients, site));
            }
        }

        if service.sites.is_empty() {
            let message = format!(
                "service `{}` does not resolve to any address in this file",
                format_value(&entry.key)
            );
            diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).omitting(1).with_hint(
                "the service is not imported; add a cluster for each of the service's target names, \
             then add rules that select those clusters",
            ));
            continue;
        }
        for record_type in lost_types.iter().filter(|name| !matches!(name.as_str(), "SOA" | "NS")) {
            let message = format!(
                "cannot import the client-dependent {} records for `{}`",
                format_value(record_type),
                service.owner
            );
            let hint = "only A, AAAA and CNAME records can be steered; add a static record to the zone file";
            diagnostics
                .push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint).omitting(1));
        }
        service.ttl_secs = service.ttl_secs.max(1);
        zone.services.push(service);
    }

    // A name with weighted addresses returns one at a time, even if no service points to it.
    for entry in names {
        let name_records = &records[&normalize_name(&entry.key)];
        let Ok(owner) = Name::parse(&entry.key, Some(&Name::root())) else { continue };
        if !has_weights(name_records) {
            continue;
        }
        let mut service = new_service(owner, &entry.key_span);
        let site = build_site("", name_records, &mut service);
        if site.nodes.len() > 1 && zone.services.iter().all(|other| other.owner != service.owner) {
            zonefile::take_address_records(&mut zone, &service.owner, CommentReason::Steered);
            service.sites.push(site);
            zone.services.push(service);
        }
    }
    Some(zone)
}

fn warn_dangling_mappings(
    names: &GeoipNames<'_>,
    services: &[SourceEntry],
    origin: &Name,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let by_network = services.iter().flat_map(|service| formats_by_network(&service.value));
    let formats: Vec<&str> = by_network.flat_map(|(_, formats)| formats.string_elements()).collect();
    for entry in names.dangling_mappings(&formats) {
        let message = format!(
            "`custom_mapping` maps `{}` to {}, which selects no name in `{origin}`",
            format_value(&entry.key),
            entry.value.describe()
        );
        let hint = "the clients with this value get a service's fallback; check the spelling";
        diagnostics.push(entry.value.warning(message, hint));
    }
}

/// Returns the names outside `origin` that are built from the client's continent alone (`%cn`). The backend
/// returns a CNAME to them.
fn external_continent_names<'v>(services: &'v [SourceEntry], origin: &Name) -> Vec<(String, &'v SourceSpan)> {
    let codes = Continent::ALL.map(|continent| continent.code().to_ascii_lowercase());
    let last = |service: &'v SourceEntry| {
        formats_by_network(&service.value)
            .into_iter()
            .filter_map(|(_, formats)| Some((*formats.string_elements().last()?, &service.key_span)))
    };
    let is_external = |format: &str| {
        let name = Name::parse(&format.replace("%cn", UNKNOWN), Some(&Name::root()));
        format.matches('%').count() == 1
            && format.contains("%cn")
            && name.is_ok_and(|name| !name.is_within(origin))
    };
    let formats = services.iter().flat_map(last).filter(|(format, _)| is_external(format));
    let continents = || codes.iter().map(String::as_str).chain([UNKNOWN]);
    formats
        .flat_map(|(format, span)| continents().map(move |code| (format.replace("%cn", code), span)))
        .collect()
}

/// Returns whether `format` expands to names outside `origin` that depend on more than the continent (`%cn`).
fn is_unsupported_external_name(format: &str, origin: &Name) -> bool {
    let name = Name::parse(&format.replace('%', ""), Some(&Name::root()));
    // A value of the custom mapping `%mp` can be a whole name inside the zone.
    has_placeholder(&format.replacen("%cn", UNKNOWN, 1))
        && !format.contains("%mp")
        && name.is_ok_and(|name| !name.is_within(origin))
}

/// Lowercases `name` and removes its trailing dot.
fn normalize_name(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Returns the longest prefix first and the default last. Other keys stay unread, and are therefore reported.
fn formats_by_network(value: &SourceValue) -> Vec<(ClientMatch, &SourceValue)> {
    let SourceContent::Table(entries) = &value.content else { return vec![(ClientMatch::default(), value)] };
    let network = |key: &str| if key == "default" { Some(None) } else { Prefix::parse(key).map(Some) };
    let mut entries: Vec<_> =
        entries.iter().filter_map(|entry| Some((network(&entry.key)?, &entry.value))).collect();
    entries.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.map(|prefix| prefix.prefix_len())));
    // Without a `default`, a final `0.0.0.0/0` or `::/0` stands for all remaining clients.
    if let Some((last, _)) = entries.last_mut() {
        *last = last.filter(|prefix| prefix.prefix_len() > 0);
    }
    let to_clients = |prefix: Option<Prefix>| ClientMatch {
        prefixes: prefix.map(|prefix| vec![prefix]),
        ..ClientMatch::default()
    };
    entries.into_iter().map(|(prefix, value)| (to_clients(prefix), value)).collect()
}

/// Starts with the highest possible TTL. It is later lowered to the minimum of the records, which can exceed
/// the domain's TTL.
fn new_service(owner: Name, span: &SourceSpan) -> ImportedService {
    ImportedService::new(owner, u32::MAX, span)
}

/// Parses `a: 192.0.2.1` or `a: { content: 192.0.2.1, ttl: 30, weight: 50 }`. `ttl_secs` is the default TTL.
fn parse_records(value: &SourceValue, ttl_secs: u32) -> Vec<RawGeoipRecord<'_>> {
    let entries = value.elements().iter().flat_map(SourceValue::entries);
    let records = entries.filter_map(|entry| {
        let data = entry.value.as_str().or_else(|| entry.value.get_str("content"))?;
        Some(RawGeoipRecord {
            record_type: &entry.key,
            data,
            ttl_secs: entry.value.get_number("ttl").unwrap_or(ttl_secs),
            weight: entry.value.get_number("weight"),
            span: &entry.value.span,
        })
    });
    records.collect()
}

/// Appends a trailing dot to each name in `data` that lacks one. Any word that contains a letter counts as a
/// name.
fn qualify_names(data: &str) -> String {
    let is_name = |token: &str| token.bytes().any(|byte| byte.is_ascii_alphabetic()) && !token.ends_with('.');
    let tokens = data
        .split_whitespace()
        .map(|token| if is_name(token) { format!("{token}.") } else { token.to_owned() });
    tokens.collect::<Vec<_>>().join(" ")
}

fn has_weights(records: &[RawGeoipRecord<'_>]) -> bool {
    records.iter().any(|record| record.weight.is_some())
}

/// If the records have weights, each answer has only one of them. Lowers the TTL of `service` to that of the
/// records.
fn build_site(
    site_name: &str,
    records: &[RawGeoipRecord<'_>],
    service: &mut ImportedService,
) -> ImportedSite {
    let mut site = ImportedSite {
        name: site_name.into(),
        max_answers: usize::from(has_weights(records)),
        ..ImportedSite::default()
    };
    for record in records {
        let weight = if site.max_answers == 1 { record.weight.unwrap_or(DEFAULT_WEIGHT) } else { 1 };
        let Some(ip) = record.address() else {
            let target =
                if record.is_cname() { Name::parse(record.data, Some(&Name::root())).ok() } else { None };
            let node = target.map(|target| ImportedNode::from_hostname("1", target, record.span.clone()));
            if let Some(node) = node {
                site.nodes.push(ImportedNode { weight, ..node });
                service.ttl_secs = service.ttl_secs.min(record.ttl_secs);
            }
            continue;
        };
        let earlier = site.nodes.iter().flat_map(|node| &node.addresses);
        let earlier = earlier.filter(|address| address.is_ipv4() == ip.is_ipv4()).count();
        add_node(
            &mut site.nodes,
            ImportedNode { weight, ..ImportedNode::new((earlier + 1).to_string(), ip) },
        );
        service.ttl_secs = service.ttl_secs.min(record.ttl_secs);
    }
    site
}

/// Returns `None` if `name` is invalid.
fn find_or_add_external_site(service: &mut ImportedService, name: &str) -> Option<usize> {
    if let Some(existing) = service.sites.iter().position(|site| site.name == name) {
        return Some(existing);
    }
    let target = Name::parse(name, Some(&Name::root())).ok()?;
    let nodes = vec![ImportedNode::from_hostname("1", target, service.span.clone())];
    service.sites.push(ImportedSite { name: name.into(), nodes, ..ImportedSite::default() });
    Some(service.sites.len() - 1)
}

fn find_or_add_site(service: &mut ImportedService, name: &str, records: &[RawGeoipRecord<'_>]) -> usize {
    // For the service www.example.com, the site for gb.eu.www.example.com is named `gb.eu`.
    let owner = normalize_name(&service.owner.to_string());
    let site_name = name.strip_suffix(&owner).unwrap_or(name).trim_end_matches('.').to_owned();
    if let Some(existing) = service.sites.iter().position(|site| site.name == site_name) {
        return existing;
    }
    let site = build_site(&site_name, records, service);
    service.sites.push(site);
    service.sites.len() - 1
}
