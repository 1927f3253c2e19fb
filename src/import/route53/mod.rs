//! Imports Amazon Route 53: the JSON that `aws route53` lists, and the zones that cli53 exports.
//!
//! The records of one name that have a routing policy (by location, weight or health) become one service.

mod cli53;
mod geolocation;
mod health;
mod service;
mod unchecked;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::ledger::LedgerRules;
use super::loader::ImportFileLoader;
use super::model::ImportModel;
use super::record_list::ImportedZoneBuilder;
use super::summary::attribute_to_name;
use steerdns_config::diagnostic::{Diagnostic, has_errors};
use steerdns_config::foreign::value::{SourceContent, SourceValue};
use steerdns_config::foreign::yaml;
use steerdns_config::text::wording::format_value;
use steerdns_core::base::text::format_count;
use steerdns_core::dns::wire::name::Name;

/// The keys of routing policies. A record that has one is one of several with its name and type.
const ROUTING_POLICY_KEYS: [&str; 7] = [
    "Weight",
    "Region",
    "GeoLocation",
    "GeoProximityLocation",
    "Failover",
    "MultiValueAnswer",
    "CidrRoutingConfig",
];
/// Limits on the aliases followed per zone and per chain. Aliases can point to aliases, even in cycles.
const MAX_ALIASES_FOLLOWED: usize = 100_000;
const MAX_ALIAS_DEPTH: usize = 8;

/// The parts of the AWS CLI's output that do not affect DNS responses.
pub(super) const LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        (
            "*/SetIdentifier */AliasTarget/HostedZoneId */CallerReference */HealthCheckVersion */LinkedService",
            "AWS identifiers",
        ),
        ("/MaxItems /Marker /ResponseMetadata", "API response metadata"),
        (
            "*/HealthCheckConfig/MeasureLatency */HealthCheckConfig/Regions */HealthCheckConfig/EnableSNI",
            "settings of Amazon's health checkers",
        ),
    ],
    unset_values: &[],
};
/// The keys that have integer values.
const INTEGER_KEYS: [&str; 5] = ["TTL", "Weight", "Port", "RequestInterval", "FailureThreshold"];
const DEFAULT_TTL_SECS: u32 = 300;

/// The health checks and CIDR blocks from all files, which records refer to.
#[derive(Default)]
pub(super) struct Route53References {
    pub(super) checks: Vec<SourceValue>,
    pub(super) cidr_blocks: Vec<SourceValue>,
}

impl Route53References {
    /// Adds one warning for the health checks that no imported record uses. Such checks are common, because
    /// AWS lists those of the whole account. Call this after all zones are converted.
    pub(super) fn report_unused_checks(&self, diagnostics: &mut Vec<Diagnostic>) {
        let is_unused = |check: &&SourceValue| !check.get("Id").is_some_and(SourceValue::is_read);
        let unused: Vec<&SourceValue> = self.checks.iter().filter(is_unused).collect();
        let Some(first) = unused.first() else { return };
        unused.iter().for_each(|check| check.consume());
        let message =
            format!("skipped {} that no imported record uses", format_count(unused.len(), "health check"));
        diagnostics.push(
            first.warning(message, "unused health checks do not affect DNS responses").omitting(unused.len()),
        );
    }
}

/// Converts the records of one zone into services, using the health checks and CIDR blocks from all files.
struct Route53Converter<'v> {
    /// The records that have addresses or point to some, by name.
    address_records: BTreeMap<Name, Vec<&'v SourceValue>>,
    /// The number of aliases followed so far.
    aliases_followed: Cell<usize>,
    /// The lowest TTL of the records read for the current service.
    min_ttl_secs: Cell<Option<u32>>,
    checks: &'v [SourceValue],
    cidr_blocks: &'v [SourceValue],
}

/// Each file holds the output of `list-resource-record-sets`, `list-health-checks`, `list-cidr-blocks` or
/// `cli53 export`, detected by content.
pub(super) fn import_files(
    files: &[PathBuf],
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> ImportModel {
    let mut roots = Vec::new();
    let mut exports = Vec::new();
    for file in files {
        match loader.read_text(file) {
            Ok(source) if cli53::is_export(&source) => exports.push(source),
            Ok(source) => roots.extend(
                yaml::parse_single_document(&source).map_err(|diagnostic| diagnostics.push(diagnostic)),
            ),
            Err(reason) => diagnostics.push(Diagnostic::global_error(reason)),
        }
    }

    for root in &mut roots {
        root.remove_null_entries();
        root.warn_non_integers(&INTEGER_KEYS, diagnostics);
    }

    // `jq --slurp` wraps the output of several commands in a list.
    let is_table = |value: &SourceValue| ALL_LISTS.iter().any(|(key, _)| value.get(key).is_some());
    let roots = roots.iter().flat_map(|root| match root.elements() {
        tables if tables.iter().any(is_table) => tables,
        _ => std::slice::from_ref(root),
    });
    let roots: Vec<&SourceValue> = roots.collect();
    roots.iter().for_each(|root| loader.ledger.track(root, &LEDGER_RULES));
    let collect_all =
        |list_keys| roots.iter().filter_map(|root| find_list(root, list_keys)).flatten().cloned().collect();
    let references =
        Route53References { checks: collect_all(CHECK_LIST), cidr_blocks: collect_all(CIDR_LIST) };

    let mut model = ImportModel::default();
    for root in &roots {
        // SDKs list 300 records at a time, and the CLI stops at `--max-items`.
        if root.is_enabled("IsTruncated") || root.get_str("NextToken").is_some() {
            let next = root
                .get_str("NextRecordName")
                .map(|name| format!(" (the next record is `{}`)", format_value(name)));
            let message = format!("the record list is truncated{}", next.unwrap_or_default());
            let hint = "export the full list with `aws route53 list-resource-record-sets --hosted-zone-id ID`, \
                 without `--max-items`";
            diagnostics.push(Diagnostic::error(root.span.clone(), message).with_hint(hint));
            continue;
        }

        let records = find_list(root, RECORD_LIST).unwrap_or_default();
        let Some(soa) = records.iter().find(|record| record.get_str("Type") == Some("SOA")) else {
            let is_empty = matches!(&root.content, SourceContent::List(list) if list.is_empty());
            if !records.is_empty()
                || !is_empty && find_list(root, CHECK_LIST).or_else(|| find_list(root, CIDR_LIST)).is_none()
            {
                let diagnostic = Diagnostic::error(
                    root.span.clone(),
                    "no zone found: expected a `ResourceRecordSets` list with an SOA record",
                );
                diagnostics.push(diagnostic.with_hint(
                    "export the zone with `aws route53 list-resource-record-sets --hosted-zone-id \
                             ID`",
                ));
            }
            continue;
        };
        let Some(origin) = record_owner(soa) else {
            diagnostics.push(
                root.reject("the SOA record has a missing or invalid `Name`", "the zone is not imported"),
            );
            continue;
        };
        let mut builder = ImportedZoneBuilder::new(origin, soa.span.clone());
        add_record_sets(&mut builder, records, &references, diagnostics);
        model.zones.extend(builder.build(diagnostics));
    }

    model.zones.extend(
        exports.iter().filter_map(|source| cli53::import_zone(source, &references, loader, diagnostics)),
    );
    references.report_unused_checks(diagnostics);
    if model.zones.is_empty() && !has_errors(diagnostics) {
        diagnostics.push(
            Diagnostic::global_error("no record sets found in the input files")
                .with_hint("export the record sets with `aws route53 list-resource-record-sets`"),
        );
    }
    model
}

/// The lists that the CLI writes: the key of each list, and a key that identifies its elements.
const RECORD_LIST: (&str, &str) = ("ResourceRecordSets", "Type");
const CHECK_LIST: (&str, &str) = ("HealthChecks", "HealthCheckConfig");
const CIDR_LIST: (&str, &str) = ("CidrBlocks", "CidrBlock");
const ALL_LISTS: [(&str, &str); 3] = [RECORD_LIST, CHECK_LIST, CIDR_LIST];

/// Returns the list under `key`, or `root` itself if it is the bare list that `--query` and `jq` write,
/// recognized by `element_key`.
fn find_list<'v>(root: &'v SourceValue, (key, element_key): (&str, &str)) -> Option<&'v [SourceValue]> {
    let bare_list =
        || root.elements().iter().any(|element| element.get(element_key).is_some()).then_some(root);
    root.get(key).or_else(bare_list).map(SourceValue::elements)
}

/// Parses `Name`, which may contain octal escapes.
fn record_owner(record: &SourceValue) -> Option<Name> {
    parse_fqdn(record.get_str("Name")?)
}

pub(super) fn parse_fqdn(raw: &str) -> Option<Name> {
    Name::parse(&octal_escapes_to_decimal(raw), Some(&Name::root())).ok()
}

/// Converts Route 53's octal escapes (`\052` is `*`) to the decimal escapes of master files.
pub(super) fn octal_escapes_to_decimal(text: &str) -> String {
    convert_escapes(text, 8, |byte| format!("{byte:03}"))
}

/// Converts the decimal escapes of master files to Route 53's octal escapes.
pub(super) fn decimal_escapes_to_octal(text: &str) -> String {
    convert_escapes(text, 10, |byte| format!("{byte:03o}"))
}

/// Rewrites each `\DDD` escape by parsing it in base `radix` and formatting it with `format_byte`.
fn convert_escapes(text: &str, radix: u32, format_byte: fn(u8) -> String) -> String {
    // An escaped backslash does not start an escape.
    let segments = text.split("\\\\").map(|text| {
        let mut parts = text.split('\\');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let digits = part.get(..3).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()));
            match digits.and_then(|digits| u8::from_str_radix(digits, radix).ok()) {
                Some(byte) => out += &format!("\\{}{}", format_byte(byte), &part[3..]),
                None => out += &format!("\\{part}"),
            }
        }
        out
    });
    segments.collect::<Vec<_>>().join("\\\\")
}

fn alias_target(record: &SourceValue) -> Option<Name> {
    parse_fqdn(record.get("AliasTarget")?.get_str("DNSName")?)
}

/// Returns `EvaluateTargetHealth`, if set: whether the alias is unhealthy when its target is.
fn evaluates_target_health(record: &SourceValue) -> Option<bool> {
    let alias = record.get("AliasTarget")?;
    alias.get("EvaluateTargetHealth").map(|_| alias.is_enabled("EvaluateTargetHealth"))
}

fn has_routing_policy(record: &SourceValue) -> bool {
    routing_policy_key(record).is_some()
}

fn routing_policy_key(record: &SourceValue) -> Option<&'static str> {
    ROUTING_POLICY_KEYS
        .into_iter()
        .find(|key| record.get(key).is_some_and(|value| value.peek_text() != Some("false")))
}

/// Returns whether a Route 53 record is an A or AAAA, or a CNAME with a routing policy.
fn is_address_record(record: &SourceValue) -> bool {
    let record_type = record.get_str("Type");
    matches!(record_type, Some("A" | "AAAA")) || record_type == Some("CNAME") && has_routing_policy(record)
}

/// `records` are in `list-resource-record-sets` format. Address records with a routing policy or alias become
/// services.
pub(super) fn add_record_sets(
    zone: &mut ImportedZoneBuilder,
    records: &[SourceValue],
    references: &Route53References,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut addresses: BTreeMap<Name, Vec<&SourceValue>> = BTreeMap::new();
    for record in records.iter().filter(|record| is_address_record(record)) {
        record_owner(record).into_iter().for_each(|name| addresses.entry(name).or_default().push(record));
    }
    let Route53References { checks, cidr_blocks } = references;
    let converter = Route53Converter {
        address_records: addresses,
        aliases_followed: Cell::new(0),
        min_ttl_secs: Cell::new(None),
        checks,
        cidr_blocks,
    };

    let is_steered =
        |record: &&SourceValue| has_routing_policy(record) || record.get("AliasTarget").is_some();
    let steered = converter.address_records.iter().filter(|(_, records)| records.iter().any(is_steered));
    let owners: BTreeSet<&Name> = steered.map(|(owner, _)| owner).collect();

    for record in records {
        let (Some(owner), Some(record_type)) = (record_owner(record), record.get_str("Type")) else {
            diagnostics
                .push(record.reject("the record has a missing or invalid `Name` or `Type`", "not imported"));
            continue;
        };
        attribute_to_name(&owner, diagnostics, |diagnostics| {
            report_record_problems(record, &owner, record_type, diagnostics)
        });
        // A record that has no multivalue policy may say so explicitly.
        record
            .get("MultiValueAnswer")
            .into_iter()
            .filter(|flag| flag.peek_text() == Some("false"))
            .for_each(SourceValue::consume);

        if is_address_record(record) && owners.contains(&owner) {
            continue;
        }
        if let Some(target) = alias_target(record)
            && record_type == "CNAME"
        {
            // An alias has the data of its target record, so both names point to the same host. Without a routing
            // policy, the health of the target makes no difference.
            evaluates_target_health(record);
            zone.add_record(&owner, service::ALIAS_TTL_SECS, record_type, &target.to_string(), &record.span);
            continue;
        }
        if is_steered(&record) {
            let message = format!(
                "the {record_type} record for `{owner}` uses a routing policy or an alias, but \
             neither is supported for this record type"
            );
            diagnostics.push(
                record.reject(message, "the record is not imported; add a static record to the zone file"),
            );
            continue;
        }

        let ttl_secs = record.get_number("TTL").unwrap_or(DEFAULT_TTL_SECS);
        for value in record.get("ResourceRecords").map_or_default(SourceValue::elements) {
            zone.add_record(
                &owner,
                ttl_secs,
                record_type,
                &octal_escapes_to_decimal(value.get_str("Value").unwrap_or_default()),
                &value.span,
            );
        }
        if record_type == "NS" && owner == zone.origin {
            diagnostics.push(
                record
                    .warning(
                        format!("the NS records for `{owner}` point to the Route 53 nameservers"),
                        "replace the Route 53 nameservers with your own before you change the delegation",
                    )
                    .advisory(),
            );
        }
    }

    for owner in owners {
        let service =
            attribute_to_name(owner, diagnostics, |diagnostics| converter.build_service(owner, diagnostics));
        if let Some(service) = service {
            zone.add_service(service, diagnostics);
        }
    }
}

fn report_record_problems(
    record: &SourceValue,
    owner: &Name,
    record_type: &str,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let has_values = record.get("ResourceRecords").is_some_and(|values| !values.elements().is_empty());
    let has_data = has_values || record.get("AliasTarget").is_some();
    if let Some(id) = record.get_str("TrafficPolicyInstanceId") {
        let message = format!(
            "the {record_type} record for `{owner}` is managed by a traffic policy, whose rules are not in \
             the export"
        );
        let outcome =
            if has_data { "all clients receive the exported values" } else { "the record is not imported" };
        let hint = format!(
            "{outcome}; find the policy with `aws route53 get-traffic-policy-instance --id {}`, view it \
             with `aws route53 get-traffic-policy`, and add an equivalent service manually",
            format_value(id)
        );
        diagnostics.push(record.warning(message, hint).omitting(1));
    } else if !has_data {
        diagnostics.push(
            record.reject(format!("the {record_type} record for `{owner}` has no values"), "not imported"),
        );
    }

    if has_values && record.get("TTL").is_none() {
        diagnostics.push(record.warning(
            format!("the {record_type} record for `{owner}` has no `TTL`"),
            "the record is imported with a default TTL; review the TTL in the generated files",
        ));
    }

    if !has_routing_policy(record)
        && record.get("AliasTarget").is_none()
        && record.get_str("HealthCheckId").is_some()
    {
        let message =
            format!("the {record_type} record for `{owner}` has a health check, but no routing policy");
        diagnostics.push(
            record
                .warning(message, "as in Route 53, the record is served regardless of its health")
                .advisory(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_escapes_convert_to_master_file_escapes() {
        assert_eq!(octal_escapes_to_decimal("\\052.example.com."), "\\042.example.com.");
        assert_eq!(octal_escapes_to_decimal("\"a\\\"b\\\\\""), "\"a\\\"b\\\\\"");
        assert_eq!(octal_escapes_to_decimal("\\é\\"), "\\é\\");
    }
}
