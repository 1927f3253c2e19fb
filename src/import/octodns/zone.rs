//! Converts octoDNS records into master file lines and services.

use std::collections::{HashMap, HashSet};

use super::{dynamic, encode_name, rdata};
use crate::dual_stack::add_service;
use crate::ledger::LedgerRules;
use crate::loader::ImportFileLoader;
use crate::model::{ImportedService, ImportedZone};
use crate::record_list::alias_service;
use crate::summary::attribute_to_name;
use crate::{format_truncated_list, zonefile};
use steerdns_config::diagnostic::{Diagnostic, SourceSpan};
use steerdns_config::foreign::value::{SourceContent, SourceEntry, SourceValue};
use steerdns_config::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// The parts of an octoDNS zone file that do not affect DNS responses.
const ZONE_LEDGER_RULES: LedgerRules = LedgerRules {
    irrelevant: &[
        ("/*/octodns/lenient", "validation settings"),
        ("/*/octodns/cloudflare/comment /*/octodns/cloudflare/tags", "comments and tags"),
    ],
    unset_values: &[],
};
/// The maximum number of warnings about a zone's records that are skipped for the same reason.
const MAX_SKIPPED_WARNINGS: usize = 10;

pub(super) struct OctoDnsZoneFiles {
    pub(super) files: Vec<OctoDnsZoneFile>,
    /// The providers that octoDNS publishes the zone to, if a configuration names them.
    pub(super) targets: Option<Vec<String>>,
}

/// One YAML file of a zone.
pub(super) struct OctoDnsZoneFile {
    /// The TTL of records that have none.
    pub(super) default_ttl_secs: u32,
    /// Whether this file's records replace those with the same name and type from earlier files.
    pub(super) replaces: bool,
    /// Whether TXT values in this file have `\;` for each semicolon.
    pub(super) escapes_semicolons: bool,
    pub(super) root: SourceValue,
}

/// A record with its name.
struct OctoDnsRecord<'v> {
    name: &'v str,
    span: &'v SourceSpan,
    value: &'v SourceValue,
    ttl_secs: u32,
    /// Whether TXT values have `\;` for each semicolon.
    escapes_semicolons: bool,
}

impl<'v> OctoDnsRecord<'v> {
    fn record_type(&self) -> &'v str {
        self.value.get_str("type").unwrap_or_default()
    }

    /// Returns the record's `values`, or its single `value`.
    fn values(&self) -> &'v [SourceValue] {
        self.value
            .get("values")
            .or_else(|| self.value.get("value"))
            .map(SourceValue::elements)
            .unwrap_or_default()
    }
}

/// Also registers the files with the ledger. Returns `None`, with a warning, if the zone cannot be imported.
pub(super) fn import_zone(
    name: &str,
    span: &SourceSpan,
    zone_files: &OctoDnsZoneFiles,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedZone> {
    let zone = build_zone(name, span, zone_files, diagnostics)?;
    zone_files.files.iter().for_each(|file| loader.ledger.track(&file.root, &ZONE_LEDGER_RULES));
    Some(zone)
}

/// Returns `None`, with a warning, if the zone has no records or an invalid name.
fn build_zone(
    name: &str,
    span: &SourceSpan,
    zone_files: &OctoDnsZoneFiles,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedZone> {
    let file_start = SourceSpan { range: 0..0, ..span.clone() };
    let is_empty = zone_files.files.iter().all(|file| !matches!(file.root.content, SourceContent::Table(_)));
    let origin = match Name::parse(&encode_name(name), Some(&Name::root())) {
        Ok(origin) if !is_empty => origin,
        Ok(origin) => {
            diagnostics.push(
                Diagnostic::warning(file_start, format!("zone `{origin}` is not imported: no records found"))
                    .omitting(1),
            );
            return None;
        }
        Err(reason) => {
            let message = format!("invalid zone name `{}`: {reason}", format_value(name));
            diagnostics.push(
                Diagnostic::warning(file_start, message).with_hint("the zone is not imported").omitting(1),
            );
            return None;
        }
    };

    let mut lines: Vec<(String, SourceSpan)> = Vec::new();
    let mut services: Vec<ImportedService> = Vec::new();
    let records = published_records(zone_files, diagnostics);
    for record in &records {
        let record_type = record.record_type();
        let name = if record.name.is_empty() { "@".to_owned() } else { encode_name(record.name) };
        let Ok(owner) = Name::parse(&name, Some(&origin)) else {
            let message = format!("invalid domain name `{}`", format_value(&name));
            diagnostics.push(record.value.reject(message, "the record is not imported"));
            continue;
        };
        if record.value.get("dynamic").or_else(|| record.value.get("geo")).is_some() {
            if !matches!(record_type, "A" | "AAAA" | "CNAME") {
                let message = format!(
                    "cannot import the client-dependent {} record for `{owner}`",
                    format_value(record_type)
                );
                diagnostics.push(record.value.reject(
                    message,
                    "only A, AAAA and CNAME records can be steered; add a static record to the zone file",
                ));
                continue;
            }
            let policy_name = if record.name.is_empty() { "apex".into() } else { name };
            let service = ImportedService {
                policy_name,
                ..ImportedService::new(owner.clone(), record.ttl_secs, record.span)
            };
            let service = attribute_to_name(&owner, diagnostics, |diagnostics| {
                dynamic::populate_service(service, record.value, diagnostics)
            });
            add_service(&mut services, service, diagnostics);
        } else if let ("ALIAS", [value]) = (record_type, record.values())
            && let Some(target) =
                value.as_str().and_then(|text| Name::parse(&rdata::qualify_name(text), Some(&origin)).ok())
        {
            services.push(alias_service(owner, target, record.ttl_secs, &value.span));
        } else {
            add_static_values(record, &owner, &mut lines, diagnostics);
        }
    }

    // octoDNS leaves the SOA to the provider, and often the nameservers too.
    lines.push(("@ 3600 SOA ns1 hostmaster 1 3600 900 1209600 300".into(), file_start.clone()));
    if !records.iter().any(|record| record.name.is_empty() && record.record_type() == "NS") {
        lines.push(("@ 3600 NS ns1".into(), file_start.clone()));
        let needs_address = records.iter().all(|record| record.name != "ns1");
        if needs_address {
            lines.push(("ns1 3600 A 192.0.2.53".into(), file_start.clone()));
        }
        let message = format!("zone `{origin}` has no NS records because the DNS provider manages them");
        let hint =
            "replace the placeholder `ns1` in the zone file with your nameservers' names and addresses";
        let warning = Diagnostic::warning(file_start.clone(), message).with_hint(hint);
        diagnostics.push(warning.adding_placeholders(1 + usize::from(needs_address)));
    }

    let records = zonefile::parse_record_lines(&origin, &lines, diagnostics)?;
    Some(ImportedZone { origin, span: file_start, records, original: None, services })
}

fn add_static_values(
    record: &OctoDnsRecord<'_>,
    owner: &Name,
    lines: &mut Vec<(String, SourceSpan)>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let record_type = record.record_type();
    // Such as `Route53Provider/ALIAS`.
    if record_type.contains('/') {
        let message = format!(
            "the {} record for `{owner}` has a provider-specific type that is not part of standard DNS",
            format_value(record_type)
        );
        let hint = "the record is not imported; replace it with a service or a standard record";
        return diagnostics.push(record.value.reject(message, hint));
    }

    if record.values().is_empty() {
        let message = format!("the {} record for `{owner}` has no `value`", format_value(record_type));
        diagnostics.push(record.value.reject(message, "the record is not imported"));
    }

    for value in record.values() {
        let data = match value.as_str().filter(|_| matches!(record_type, "TXT" | "SPF")) {
            Some(text) if record.escapes_semicolons => Ok(rdata::format_text(&text.replace("\\;", ";"))),
            Some(text) => Ok(rdata::format_text(text)),
            None => rdata::format_rdata(record_type, value),
        };
        match data {
            Ok(data) => {
                lines.push((format!("{owner} {} {record_type} {data}", record.ttl_secs), value.span.clone()))
            }
            Err(reason) => {
                let message =
                    format!("cannot import the {} record for `{owner}`: {reason}", format_value(record_type));
                diagnostics.push(value.reject(message, "add the record to the zone file manually"));
            }
        }
    }
}

/// Warns about the records that octoDNS would not publish, and skips earlier definitions of a repeated name.
fn published_records<'v>(
    zone_files: &'v OctoDnsZoneFiles,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<OctoDnsRecord<'v>> {
    let mut records: Vec<OctoDnsRecord<'v>> = Vec::new();
    for file in &zone_files.files {
        let new = parse_records(file, diagnostics);
        if file.replaces {
            let keys: HashSet<(&str, &str)> =
                new.iter().map(|record| (record.name, record.record_type())).collect();
            let replaced =
                records.extract_if(.., |record| keys.contains(&(record.name, record.record_type())));
            replaced.for_each(|record| record.value.consume());
        }
        records.extend(new);
    }
    let (ignored, records): (Vec<_>, Vec<_>) = records
        .into_iter()
        .partition(|record| record.value.get("octodns").is_some_and(|octodns| octodns.is_enabled("ignored")));
    report_skipped_records(&ignored, "`ignored` is set", diagnostics);
    let (published, excluded): (Vec<_>, Vec<_>) = records
        .into_iter()
        .partition(|record| is_published(record, zone_files.targets.as_deref(), diagnostics));
    report_skipped_records(
        &excluded,
        "`included` or `excluded` rules out all of the zone's `targets`",
        diagnostics,
    );
    published
}

/// Warns about and skips records without a type, and earlier definitions of a repeated name.
fn parse_records<'v>(file: &'v OctoDnsZoneFile, diagnostics: &mut Vec<Diagnostic>) -> Vec<OctoDnsRecord<'v>> {
    file.root.warn_non_integers(&["ttl", "weight", "port"], diagnostics);
    let entries = file.root.entries();
    let last_indexes: HashMap<&str, usize> =
        entries.iter().map(|entry| entry.key.as_str()).zip(0..).collect();

    let mut records = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        let name = format_owner(&entry.key);
        let warning = |message: String, hint: &str| {
            Diagnostic::warning(entry.key_span.clone(), message).with_hint(hint)
        };

        if last_indexes[entry.key.as_str()] != index {
            entry.value.consume();
            diagnostics.push(
                warning(
                    format!("duplicate name `{name}`"),
                    "only the last definition is used, as in octoDNS",
                )
                .omitting(1),
            );
            continue;
        }
        if is_reinterpreted_by_yaml(entry) {
            diagnostics.push(warning(
                format!("the name `{name}` is not quoted, so octoDNS does not read it as a string"),
                "the name is imported as written; check which name your DNS provider serves",
            ));
        }
        if entry.value.elements().is_empty() {
            diagnostics
                .push(warning(format!("`{name}` has no records"), "the name is not imported").omitting(1));
        }

        for value in entry.value.elements() {
            if value.get_str("type").is_none() {
                let message = format!("a record for `{name}` has no `type`");
                diagnostics
                    .push(value.reject(message, "the record is not imported; octoDNS also rejects it"));
                continue;
            }
            value.get("octodns").into_iter().for_each(recognize_provider_settings);
            records.push(OctoDnsRecord {
                name: &entry.key,
                span: &entry.key_span,
                value,
                ttl_secs: value.get_number("ttl").unwrap_or(file.default_ttl_secs),
                escapes_semicolons: file.escapes_semicolons,
            });
        }
    }
    records
}

/// Prepares the `octodns` table of a record for the report of unread settings: each is reported by its own key,
/// except for Cloudflare features that are turned off.
fn recognize_provider_settings(octodns: &SourceValue) {
    octodns.recognize_table();
    let Some(cloudflare) = octodns.get("cloudflare") else { return };
    cloudflare.recognize_table();
    let flags = ["proxied", "auto-ttl"].into_iter().filter_map(|key| cloudflare.get(key));
    flags
        .filter(|flag| flag.peek_text().is_some_and(|text| text.eq_ignore_ascii_case("false")))
        .for_each(SourceValue::consume);
}

/// Returns whether the key of `entry` is unquoted text that YAML 1.1 turns into a value with another spelling:
/// null, a boolean, an octal number such as `010`, or a decimal such as `1.10`.
fn is_reinterpreted_by_yaml(entry: &SourceEntry) -> bool {
    let key = entry.key.as_str();
    let span = &entry.key_span;
    let is_quoted =
        span.source.text.get(span.range.start..).is_some_and(|text| text.starts_with(['\'', '"']));
    let is_keyword =
        ["~", "null", "yes", "no", "on", "off"].iter().any(|word| key.eq_ignore_ascii_case(word));
    let is_number = key.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let is_respelled = match key.split_once('.') {
        Some((_, fraction)) => fraction.len() > 1 && fraction.ends_with('0') && !fraction.contains('.'),
        None => key.len() > 1 && key.starts_with('0'),
    };
    !is_quoted && (is_keyword || is_number && is_respelled)
}

/// Many records share a single warning.
fn report_skipped_records(records: &[OctoDnsRecord<'_>], reason: &str, diagnostics: &mut Vec<Diagnostic>) {
    let chunk_len = if records.len() > MAX_SKIPPED_WARNINGS { records.len() } else { 1 };
    for chunk in records.chunks(chunk_len) {
        chunk.iter().for_each(|record| record.value.consume());
        let subject = match chunk {
            [record] => format!(
                "the {} record for `{}` is",
                format_value(record.record_type()),
                format_owner(record.name)
            ),
            _ => {
                let labels = chunk
                    .iter()
                    .map(|record| format!("{} {}", format_owner(record.name), record.record_type()));
                format!("the records {} are", format_truncated_list(labels))
            }
        };
        let hint = "your DNS provider may still serve records that octoDNS does not manage; copy any that exist \
             to the zone file before you change the delegation";
        let message = format!("{subject} not imported because {reason}");
        diagnostics.push(chunk[0].value.warning(message, hint).omitting(chunk.len()));
    }
}

/// Applies `octodns: { included, excluded }` to `targets`, the zone's providers. Warns if only some of them
/// get the record.
fn is_published(
    record: &OctoDnsRecord<'_>,
    targets: Option<&[String]>,
    diagnostics: &mut Vec<Diagnostic>,
) -> bool {
    let Some(octodns) = record.value.get("octodns") else { return true };
    for (key, is_included) in [("included", true), ("excluded", false)] {
        let Some(providers) = octodns.get(key).filter(|providers| !providers.elements().is_empty()) else {
            continue;
        };
        let names = providers.string_elements();
        let targets = targets.unwrap_or_default();
        let recipient_count =
            targets.iter().filter(|target| names.contains(&target.as_str()) == is_included).count();
        if recipient_count == 0 && !targets.is_empty() {
            return false;
        }
        if recipient_count < targets.len() || targets.is_empty() {
            let message = format!("record `{}` is not published to all providers", format_owner(record.name));
            diagnostics.push(
                providers
                    .warning(
                        message,
                        "the record is imported; delete it from the zone if steerdns should not serve it",
                    )
                    .advisory(),
            );
        }
    }
    true
}

/// The empty name, which is the zone apex, becomes `@`.
fn format_owner(name: &str) -> String {
    if name.is_empty() { "@".into() } else { format_value(name) }
}
