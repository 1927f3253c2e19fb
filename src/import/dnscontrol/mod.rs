//! Imports DNSControl output: the JSON of `print-ir`, and the zones of `get-zones --format=zone`.

mod get_zones;
mod ir;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::{Value as Json, json};

use super::loader::ImportFileLoader;
use super::model::ImportModel;
use super::record_list::{self, ImportedZoneBuilder};
use super::route53::{self, Route53References};
use super::unsupported_settings::UnsupportedSettings;
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::foreign::yaml;
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// DNSControl's default TTL.
const DEFAULT_TTL_SECS: u32 = 300;
/// The `meta` key under which both parsers store whether an `R53_ALIAS` is unhealthy when its target is.
const EVALUATE_HEALTH_KEY: &str = "evaluate_target_health";
/// Keys of a record's `meta` that are imported, or that do not affect answers.
const KNOWN_META_KEYS: [&str; 10] = [
    EVALUATE_HEALTH_KEY,
    "r53_weight",
    "r53_set_identifier",
    "r53_health_check_id",
    "cloudflare_comment",
    "cloudflare_tags",
    "skip_fqdn_check",
    "orig_custom_type",
    "split",
    "flatten",
];
const FORMATS_HINT: &str =
    "export the zones with `dnscontrol print-ir --out ir.json` or `dnscontrol get-zones --format=zone`";

/// A record from either input format.
struct DnsControlRecord {
    owner: Name,
    ttl_secs: u32,
    record_type: String,
    /// The record data in master file syntax, or the target of an alias.
    data: String,
    /// The record type that an `R53_ALIAS` points to.
    alias_type: Option<String>,
    /// Provider-specific settings.
    meta: BTreeMap<String, String>,
    span: SourceSpan,
}

/// `tag` selects among zones with the same name, as in `D("example.com!inside")`.
pub(super) fn import_files(
    files: &[PathBuf],
    tag: Option<&str>,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let mut zones = Vec::new();
    let mut settings = UnsupportedSettings::default();
    let mut route53_refs = Route53References::default();
    for file in files {
        let parsed = loader.read_text(file).map_err(Diagnostic::global_error).and_then(|source| {
            if !source.text.trim_start().starts_with('{') {
                return get_zones::parse_zones(&source, diagnostics);
            }
            let root = yaml::parse_single_document(&source)?;
            let Some(checks) = root.get("HealthChecks") else {
                loader.ledger.track(&root, &ir::LEDGER_RULES);
                return ir::parse_zones(&root, tag, &mut settings, diagnostics);
            };
            loader.ledger.track(&root, &route53::LEDGER_RULES);
            route53_refs.checks.extend_from_slice(checks.elements());
            Ok(Vec::new())
        });
        zones.extend(parsed.map_err(|diagnostic| diagnostics.push(diagnostic)).unwrap_or_default());
    }
    let zones = zones.into_iter().filter_map(|(mut zone, records)| {
        add_records(&mut zone, records, &route53_refs, &mut settings, diagnostics);
        zone.build(diagnostics)
    });
    let model = ImportModel { zones: zones.collect(), databases: Vec::new() };
    settings.report(diagnostics);
    route53_refs.report_unused_checks(diagnostics);
    model
}

/// Address records and records with Route 53 routing go through the Route 53 importer. Notes unsupported
/// provider features in `settings`.
fn add_records(
    zone: &mut ImportedZoneBuilder,
    records: Vec<DnsControlRecord>,
    route53_refs: &Route53References,
    settings: &mut UnsupportedSettings,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut sets: BTreeMap<(Name, String, Option<String>), (Json, SourceSpan)> = BTreeMap::new();
    for DnsControlRecord { owner, ttl_secs, record_type, data, alias_type, meta, span } in records {
        let ttl_secs = if ttl_secs == 1 && !record_type.contains('_') {
            settings.record_setting(
                "TTL(1)",
                "Cloudflare treats a TTL of 1 as \"automatic\"; the record is imported with a TTL of \
             5 minutes",
                &owner,
                &span,
            );
            DEFAULT_TTL_SECS
        } else {
            ttl_secs
        };

        let is_on = |value: &str| !["", "off", "false"].contains(&value);
        for key in meta
            .iter()
            .filter(|(key, value)| !KNOWN_META_KEYS.contains(&key.as_str()) && is_on(value))
            .map(|(key, _)| key)
        {
            settings.record_setting(
                key,
                "steerdns does not support this provider feature, so the record is served unchanged \
             to all clients",
                &owner,
                &span,
            );
        }

        let is_routed = meta.contains_key("r53_weight") || meta.contains_key("r53_health_check_id");
        if ["A", "AAAA", "R53_ALIAS"].contains(&&*record_type) || is_routed {
            let id = meta.get("r53_set_identifier");
            let is_alias = record_type == "R53_ALIAS";
            let record_type = alias_type.unwrap_or(record_type);
            let set = json!({
                "Name": route53::decimal_escapes_to_octal(&owner.to_string()), "Type": record_type, "TTL": ttl_secs, "SetIdentifier": id,
                "Weight": meta.get("r53_weight"), "HealthCheckId": meta.get("r53_health_check_id"), "ResourceRecords": [],
            });
            let (set, _) = sets.entry((owner, record_type, id.cloned())).or_insert((set, span));
            let data = route53::decimal_escapes_to_octal(&data);
            // DNSControl turns the setting off by default.
            let evaluates_health = meta.get(EVALUATE_HEALTH_KEY).is_some_and(|value| value == "true");
            match set["ResourceRecords"].as_array_mut() {
                Some(values) if !is_alias => values.push(json!({ "Value": data })),
                _ => {
                    set["AliasTarget"] = json!({ "DNSName": data, "EvaluateTargetHealth": evaluates_health })
                }
            }
        } else if let ("ALIAS", Ok(target)) = (&*record_type, Name::parse(&data, Some(&Name::root()))) {
            zone.add_service(record_list::alias_service(owner, target, ttl_secs, &span), diagnostics);
        } else if is_provider_specific(&record_type) {
            let message = format!(
                "the {} record for `{owner}` has a provider-specific type that is not part of \
             standard DNS",
                format_value(&record_type)
            );
            diagnostics.push(
                Diagnostic::warning(span, message)
                    .with_hint("the record is not imported; replace it with a service or a standard record")
                    .omitting(1),
            );
        } else {
            zone.add_record(&owner, ttl_secs, &record_type, &data, &span);
        }
    }

    let sets: Vec<SourceValue> = sets.values().map(|(set, span)| SourceValue::from_json(set, span)).collect();
    route53::add_record_sets(zone, &sets, route53_refs, diagnostics);
}

/// Returns whether a DNSControl record type is a feature of one DNS provider, such as a redirect, rather than
/// part of standard DNS.
fn is_provider_specific(record_type: &str) -> bool {
    record_type.contains('_')
        || ["URL", "URL301", "FRAME", "LUA", "AKAMAICDN", "AKAMAITLC"].contains(&record_type)
}

/// Parses a DNSControl name, which is relative to `origin` unless it ends with a dot.
fn parse_name(raw: &str, origin: &Name) -> Option<Name> {
    if raw == "@" { Some(origin.clone()) } else { Name::parse(raw, Some(origin)).ok() }
}
