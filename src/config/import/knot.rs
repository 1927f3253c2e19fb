//! Imports Knot DNS: knot.conf, its zones, and their mod-geoip responses.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::loader::{ImportFileLoader, resolve_relative_to};
use super::model::{
    CommentReason, ImportModel, ImportedNode, ImportedRule, ImportedService, ImportedSite, ImportedZone,
    add_node, merge_nodes,
};
use super::unsupported_settings::{self, UnsupportedSettings};
use super::value::{SourceContent, SourceEntry, SourceValue};
use super::{yaml, zonefile};
use crate::diagnostic::Diagnostic;
use crate::text::wording::format_value;
use crate::zonefile::ZoneDialect;
use crate::zonefile::ttl::parse_seconds;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::steering::rules::ClientMatch;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_core::topology::geo::location::{Continent, Country, Prefix, Subdivision};

/// The default of `storage`, the directory of Knot's zone files.
const DEFAULT_STORAGE_DIR: &str = "/var/lib/knot";
/// The default of `ttl`, the TTL of mod-geoip responses.
const DEFAULT_GEOIP_TTL_SECS: u32 = 60;

/// The hint for a zone whose file is missing.
const MISSING_ZONE_FILE_HINT: &str =
    "a secondary may store the zone only in its journal; run `knotc zone-flush` to write the zone file";

/// The hint for a zone whose changes may exist only in Knot's journal.
const JOURNAL_HINT: &str =
    "the zone file may be missing changes from the journal; run `knotc -f zone-flush`, then import again";
/// Zone settings that are not imported, each with a hint.
const UNSUPPORTED_SETTINGS: [(&str, &str); 3] = [
    ("master", unsupported_settings::SECONDARY_HINT),
    ("notify", unsupported_settings::TRANSFERS_HINT),
    ("acl", unsupported_settings::TRANSFERS_HINT),
];

/// Imports a knot.conf and its zones.
pub(super) fn import_file(
    config: &Path,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let mut files = Vec::new();
    if let Err(diagnostic) = load_with_includes(config, loader, &mut files, 0, diagnostics) {
        diagnostics.push(diagnostic);
        return ImportModel::default();
    }
    // A section can appear several times, in several files.
    let section = |name: &str| -> Vec<&SourceValue> {
        let entries =
            files.iter().flat_map(|file: &SourceValue| file.entries()).filter(|entry| entry.key == name);
        entries.flat_map(|entry| entry.value.elements()).collect()
    };
    let (templates, modules) = (section("template"), section("mod-geoip"));
    let ecs = section("server").iter().any(|server| server.is_enabled("edns-client-subnet"));
    let (mut model, mut settings) = (ImportModel::default(), UnsupportedSettings::default());
    for zone_config in section("zone") {
        let Some(domain) = zone_config.get_str("domain") else { continue };
        let Ok(origin) = Name::parse(domain, Some(&Name::root())) else {
            diagnostics.push(zone_config.warning(
                format!("invalid zone name `{}`", format_value(domain)),
                "the zone is not imported",
            ));
            continue;
        };
        let template = zone_config.get_str("template").unwrap_or("default");
        let template = templates.iter().find(|candidate| candidate.get_str("id") == Some(template)).copied();
        let lookup = |key: &str| zone_config.get(key).or_else(|| template?.get(key));
        let file = lookup("file").and_then(SourceValue::as_str).unwrap_or("%s.zone");
        let storage = lookup("storage").and_then(SourceValue::as_str).unwrap_or(DEFAULT_STORAGE_DIR);
        let path = Path::new(storage).join(file.replace("%s", domain.trim_end_matches('.')));
        let source = match loader.read_text(&resolve_relative_to(config, &path.to_string_lossy())) {
            Ok(source) => source,
            Err(reason) => {
                let warning = zone_config
                    .warning(format!("zone `{origin}` is not imported: {reason}"), MISSING_ZONE_FILE_HINT);
                diagnostics.push(warning);
                continue;
            }
        };
        let Some((mut zone, _)) =
            zonefile::parse_zone(&source, &origin, ZoneDialect::default(), None, loader, diagnostics)
        else {
            continue;
        };
        for (key, hint) in UNSUPPORTED_SETTINGS {
            lookup(key)
                .into_iter()
                .for_each(|value| settings.record_setting(key, hint, &origin, &value.span));
        }
        let find_if_disabled =
            |key: &str| lookup(key).filter(|value| matches!(value.as_str(), Some("-1" | "none")));
        for key in ["zonefile-sync", "zonefile-load"] {
            find_if_disabled(key)
                .into_iter()
                .for_each(|value| settings.record_setting(key, JOURNAL_HINT, &origin, &value.span));
        }
        for value in lookup("module").map(SourceValue::elements).unwrap_or_default() {
            let name = value.as_str().unwrap_or_default();
            let id = name.strip_prefix("mod-geoip/");
            let Some(module) = modules.iter().find(|module| id.is_some() && module.get_str("id") == id)
            else {
                settings.record_setting(
                    name,
                    "this module has no effect in steerdns; if it generates records, add them to the zone \
             files manually",
                    &origin,
                    &value.span,
                );
                continue;
            };
            add_geoip_services(module, config, &mut zone, ecs, loader, diagnostics);
            if let Some(database) = module.get_str("geodb-file") {
                let path = resolve_relative_to(config, database);
                let exists = loader.exists(&path);
                if !model.databases.iter().any(|(parsed, _)| *parsed == path) {
                    model.databases.push((path, exists));
                }
            }
        }
        if let Some(signing) = lookup("dnssec-signing").filter(|signing| signing.as_str() == Some("on")) {
            let message =
                format!("zone `{origin}` is signed by Knot DNS, but its DNSSEC keys are not imported");
            diagnostics.push(signing.warning(
                message,
                "before you change the delegation, import the keys with `steerdns key import` and set \
                 `sign = true` in `[dnssec]`; see docs/dnssec.md",
            ));
        }
        model.zones.push(zone);
    }
    settings.report(diagnostics);
    model
}

/// Merges repeated keys into one key with a list of values, as Knot does. This applies within one file;
/// `import_file` merges sections across files.
fn merge_repeated_keys(mut value: SourceValue) -> SourceValue {
    value.content = match value.content {
        SourceContent::List(elements) => {
            SourceContent::List(elements.into_iter().map(merge_repeated_keys).collect())
        }
        SourceContent::Table(entries) => {
            let mut merged: Vec<SourceEntry> = Vec::with_capacity(entries.len());
            for entry in entries {
                let entry = SourceEntry { value: merge_repeated_keys(entry.value), ..entry };
                let Some(same) = merged.iter_mut().find(|existing| existing.key == entry.key) else {
                    merged.push(entry);
                    continue;
                };
                let values = same.value.elements().iter().chain(entry.value.elements()).cloned().collect();
                same.value.content = SourceContent::List(values);
            }
            SourceContent::Table(merged)
        }
        form => form,
    };
    value
}

/// Parses the knot.conf at `path`, then the files it includes, and appends them to `files`. `depth` counts
/// the enclosing includes.
fn load_with_includes(
    path: &Path,
    loader: &ImportFileLoader<'_>,
    files: &mut Vec<SourceValue>,
    depth: usize,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<(), Diagnostic> {
    let root = merge_repeated_keys(yaml::parse_first_document(
        &loader.read_text(path).map_err(Diagnostic::global_error)?,
    )?);
    let includes = root.get("include").map(SourceValue::elements).unwrap_or_default().to_vec();
    files.push(root);
    for include in includes {
        let pattern = include.as_str().unwrap_or_default();
        let paths = loader.expand_glob(&path.to_string_lossy(), pattern);
        // Knot also starts if the files of a pattern are missing.
        let paths: Vec<PathBuf> = paths.unwrap_or_else(|reason| {
            diagnostics.push(include.warning(
                reason,
                "if the included files define zones, copy those files to the configuration file's directory",
            ));
            Vec::new()
        });
        if depth == super::value::MAX_NESTING_DEPTH {
            return Err(Diagnostic::error(include.span, "includes are recursive or nested too deeply"));
        }
        paths.iter().try_for_each(|path| load_with_includes(path, loader, files, depth + 1, diagnostics))?;
    }
    Ok(())
}

/// Adds a service (a name whose answer depends on the client) to `zone` for each name in the file that
/// `module`, a Knot mod-geoip section, refers to. `config` is the path of knot.conf, and `ecs` says whether
/// client subnets are used.
fn add_geoip_services(
    module: &SourceValue,
    config: &Path,
    zone: &mut ImportedZone,
    ecs: bool,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let path = resolve_relative_to(config, module.get_str("config-file").unwrap_or_default());
    let loaded = loader.read_text(&path).map_err(|reason| Diagnostic::error(module.span.clone(), reason));
    let names = match loaded.and_then(|source| yaml::parse_first_document(&source)) {
        Ok(names) => merge_repeated_keys(names),
        Err(diagnostic) => return diagnostics.push(diagnostic),
    };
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
        let absolute =
            Name::parse(&entry.key, Some(&Name::root())).ok().filter(|name| name.is_within(&zone.origin));
        let Some(owner) = absolute.or_else(|| Name::parse(&entry.key, Some(&zone.origin)).ok()) else {
            let message = format!("invalid domain name `{}`", format_value(&entry.key));
            diagnostics.push(
                Diagnostic::warning(entry.key_span.clone(), message).with_hint("the entry is not imported"),
            );
            continue;
        };
        let mut service = ImportedService {
            owner: owner.clone(),
            span: entry.key_span.clone(),
            policy_name: entry.key.split('.').next().unwrap_or_default().into(),
            ttl_secs,
            ecs,
            sites: Vec::new(),
            rules: Vec::new(),
        };
        let mut weighted = ImportedSite { max_answers: 1, ..ImportedSite::default() };
        let mut ranked_rules: Vec<(usize, ImportedRule)> = Vec::new();
        for (number, answer) in (1..).zip(entry.value.elements()) {
            let nodes = parse_answer_nodes(answer, &owner, &zone.origin, diagnostics);
            if let Some(weight) = answer.get_number::<u32>("weight") {
                let name = u32::to_string(&number);
                let node = match &nodes[..] {
                    [node @ ImportedNode { target: Some(_), .. }] => {
                        ImportedNode { name, weight, ..node.clone() }
                    }
                    _ => merge_nodes(&name, nodes, weight),
                };
                add_node(&mut weighted.nodes, node);
                continue;
            }
            let Some((specificity, clients)) = parse_client_match(answer, &keys, diagnostics) else {
                continue;
            };
            ranked_rules
                .push((specificity, ImportedRule::from_failover_order(clients, [service.sites.len()])));
            service.sites.push(ImportedSite { nodes, ..ImportedSite::default() });
        }
        // The most specific match wins: the longest prefix, or the most keys.
        ranked_rules.sort_by_key(|(specificity, _)| std::cmp::Reverse(*specificity));
        service.rules = ranked_rules.into_iter().map(|(_, rule)| rule).collect();
        if !weighted.nodes.is_empty() {
            service.sites = vec![weighted];
        }
        add_zone_fallback(&mut service, zone);
        if service.sites.iter().any(|site| !site.nodes.is_empty()) {
            zone.services.push(service);
        }
    }
}

/// Moves the static address and CNAME records at the name of `service`, which is imported from Knot's
/// mod-geoip, from `zone` into `service`. They are the fallback for clients that match no mod-geoip entry, or
/// whose entry lacks an address family.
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
    let (sites, rules) = (&service.sites, &mut service.rules);
    let lacks = |rule: &ImportedRule, static_node: &ImportedNode| {
        !rule.site_indexes().any(|index| sites[index].nodes.iter().any(|node| overrides(node, static_node)))
    };
    static_nodes.retain(|static_node| rules.iter().any(|rule| lacks(rule, static_node)));
    for rule in rules {
        if static_nodes.iter().any(|static_node| lacks(rule, static_node)) {
            rule.add_fallback(sites.len());
        }
    }
    let mut site = ImportedSite { name: "elsewhere".into(), ..ImportedSite::default() };
    for (number, node) in (1..).zip(static_nodes) {
        add_node(&mut site.nodes, ImportedNode { name: u32::to_string(&number), ..node });
    }
    service.sites.push(site);
}

/// Returns the addresses or the CNAME target in `answer`, one entry for the name `owner` in a Knot mod-geoip
/// file, as nodes (servers to send clients to). Skips other record types with a warning.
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
            diagnostics.push(Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint));
            continue;
        }
        for (number, value) in (1..).zip(entry.value.elements()) {
            let (name, text) = (u32::to_string(&number), value.as_str().unwrap_or_default());
            let node = match record_type.as_str() {
                "CNAME" => Name::parse(text, Some(origin))
                    .ok()
                    .map(|target| ImportedNode::from_hostname(name, target, value.span.clone())),
                _ => text.parse().ok().map(|ip: IpAddr| ImportedNode::new(name, ip)),
            };
            match node {
                Some(node) => add_node(&mut nodes, node),
                None => diagnostics.push(value.warning(
                    format!("expected valid {record_type} record data, found {}", value.describe()),
                    "the record is not imported",
                )),
            }
        }
    }
    nodes
}

/// Returns the specificity of `answer`, an entry in a Knot mod-geoip file, and the clients it matches. The
/// specificity is its prefix length or its number of non-wildcard geo fields. `keys` is the `geodb-key`
/// setting, which names those fields.
fn parse_client_match(
    answer: &SourceValue,
    keys: &[&str],
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<(usize, ClientMatch)> {
    let mut clients = ClientMatch::default();
    if let Some(net) = answer.get("net").or_else(|| answer.get("subnet")) {
        let prefix = net.as_str().and_then(Prefix::parse);
        if prefix.is_none() {
            diagnostics.push(net.warning(
                format!("expected a network prefix, found {}", net.describe()),
                "the entry is not imported",
            ));
        }
        let prefix = prefix?;
        clients.prefixes.extend((prefix.prefix_len() > 0).then_some(prefix));
        return Some((prefix.prefix_len().into(), clients));
    }
    let geo = answer.get("geo")?;
    let mut specificity = 0;
    for (value, key) in geo.as_str()?.split(';').map(str::trim).zip(keys).filter(|(value, _)| *value != "*") {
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
            diagnostics.push(geo.warning(
                message,
                "the entry is not imported; rules can match only continents, countries, subdivisions, \
                 autonomous systems and prefixes",
            ));
            return None;
        }
    }
    Some((specificity, clients))
}
