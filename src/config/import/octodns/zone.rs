//! Converts octoDNS records into master file lines and services.

use super::dynamic;
use crate::diagnostic::{Diagnostic, SourceSpan};
use crate::import::model::{ImportedService, ImportedZone, add_service};
use crate::import::value::{SourceContent, SourceValue};
use crate::import::zonefile;
use crate::text::wording::format_value;
use steerdns_core::dns::wire::name::Name;

/// All files of a zone.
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
    pub(super) root: SourceValue,
}

/// A record with its name.
struct OctoDnsRecord<'v> {
    name: &'v str,
    span: &'v SourceSpan,
    value: &'v SourceValue,
    ttl_secs: u32,
}

impl OctoDnsRecord<'_> {
    /// Returns the record's `type` as written, or an empty string if it has none.
    fn record_type(&self) -> &str {
        self.value.get_str("type").unwrap_or_default()
    }
}

/// Builds the imported zone `name` from its octoDNS YAML files. `span` is where the octoDNS configuration
/// declares it. Returns `None`, with a warning, if it has no records or an invalid name.
pub(super) fn build_zone(
    name: &str,
    span: &SourceSpan,
    zone_files: &OctoDnsZoneFiles,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedZone> {
    let file_start = SourceSpan { range: 0..0, ..span.clone() };
    let is_empty = zone_files.files.iter().all(|file| !matches!(file.root.content, SourceContent::Table(_)));
    let origin = match Name::parse(name, Some(&Name::root())) {
        Ok(origin) if !is_empty => origin,
        Ok(origin) => {
            diagnostics.push(Diagnostic::warning(
                file_start,
                format!("zone `{origin}` is not imported: no records found"),
            ));
            return None;
        }
        Err(reason) => {
            let message = format!("invalid zone name `{}`: {reason}", format_value(name));
            diagnostics.push(Diagnostic::warning(file_start, message).with_hint("the zone is not imported"));
            return None;
        }
    };
    let mut lines: Vec<(String, SourceSpan)> = Vec::new();
    let mut services: Vec<ImportedService> = Vec::new();
    let records = published_records(zone_files, diagnostics);
    for record in &records {
        let (record_type, owner) =
            (record.record_type(), if record.name.is_empty() { "@" } else { record.name });
        if record.value.get("dynamic").or_else(|| record.value.get("geo")).is_some() {
            let Ok(owner) = Name::parse(owner, Some(&origin)) else {
                diagnostics.push(record.value.warning(
                    format!("invalid domain name `{}`", format_value(owner)),
                    "the record is not imported",
                ));
                continue;
            };
            if !matches!(record_type, "A" | "AAAA" | "CNAME") {
                let message = format!(
                    "cannot import the client-dependent {} record for `{owner}`",
                    format_value(record_type)
                );
                diagnostics.push(record.value.warning(
                    message,
                    "only A, AAAA and CNAME records can be steered; add a static record to the zone file",
                ));
                continue;
            }
            let service = ImportedService {
                owner,
                span: record.span.clone(),
                policy_name: if record.name.is_empty() { "apex".into() } else { record.name.into() },
                ttl_secs: record.ttl_secs,
                ecs: true,
                sites: Vec::new(),
                rules: Vec::new(),
            };
            add_service(
                &mut services,
                dynamic::populate_service(service, record.value, diagnostics),
                diagnostics,
            );
            continue;
        }
        let values = record.value.get("values").or_else(|| record.value.get("value"));
        if values.is_none_or(|values| values.elements().is_empty()) {
            let message = format!(
                "the {} record for `{}` has no `value`",
                format_value(record_type),
                format_value(owner)
            );
            diagnostics.push(record.value.warning(message, "the record is not imported"));
        }
        for value in values.map(SourceValue::elements).unwrap_or_default() {
            lines.push((
                format!("{owner} {} {record_type} {}", record.ttl_secs, format_rdata(record_type, value)),
                value.span.clone(),
            ));
        }
    }
    // octoDNS leaves the SOA to the provider, and often the nameservers too.
    lines.push(("@ 3600 SOA ns1 hostmaster 1 3600 900 1209600 300".into(), file_start.clone()));
    if !records.iter().any(|record| record.name.is_empty() && record.record_type() == "NS") {
        lines.push(("@ 3600 NS ns1".into(), file_start.clone()));
        if records.iter().all(|record| record.name != "ns1") {
            lines.push(("ns1 3600 A 192.0.2.53".into(), file_start.clone()));
        }
        let message = format!("zone `{origin}` has no NS records because the DNS provider manages them");
        let hint =
            "replace the placeholder `ns1` in the zone file with your nameservers' names and addresses";
        diagnostics.push(Diagnostic::warning(file_start.clone(), message).with_hint(hint));
    }
    let records = zonefile::parse_record_lines(&origin, &lines, diagnostics)?;
    Some(ImportedZone { origin, span: file_start, records, original: None, services })
}

/// Returns the records in a zone's octoDNS YAML files that octoDNS would publish to its DNS providers. Warns
/// about and skips records without a type, and earlier definitions of a repeated name.
fn published_records<'v>(
    zone_files: &'v OctoDnsZoneFiles,
    diagnostics: &mut Vec<Diagnostic>,
) -> Vec<OctoDnsRecord<'v>> {
    let mut records: Vec<OctoDnsRecord<'_>> = Vec::new();
    for file in &zone_files.files {
        let earlier_count = records.len();
        file.root.warn_non_integers(&["ttl", "weight", "port"], diagnostics);
        for (index, entry) in file.root.entries().iter().enumerate() {
            if file.root.entries()[index + 1..].iter().any(|later| later.key == entry.key) {
                let message = format!("duplicate name `{}`", format_value(&entry.key));
                diagnostics.push(
                    Diagnostic::warning(entry.key_span.clone(), message)
                        .with_hint("only the last definition is used, as in octoDNS"),
                );
                continue;
            }
            for value in entry.value.elements() {
                if value.get_str("type").is_none() {
                    let message = format!("a record for `{}` has no `type`", format_value(&entry.key));
                    diagnostics
                        .push(value.warning(message, "the record is not imported; octoDNS also rejects it"));
                    continue;
                }
                let ttl_secs = value.get_number("ttl").unwrap_or(file.default_ttl_secs);
                let record = OctoDnsRecord { name: &entry.key, span: &entry.key_span, value, ttl_secs };
                if is_published(&record, zone_files.targets.as_deref(), diagnostics) {
                    records.push(record);
                }
            }
        }
        if file.replaces {
            let new: Vec<(String, String)> = records[earlier_count..]
                .iter()
                .map(|record| (record.name.into(), record.record_type().into()))
                .collect();
            let mut index = 0;
            records.retain(|record| {
                index += 1;
                index > earlier_count
                    || !new
                        .iter()
                        .any(|(name, record_type)| name == record.name && record_type == record.record_type())
            });
        }
    }
    records
}

/// Returns whether octoDNS publishes a record to any of `targets`, the zone's DNS providers, given its
/// `octodns: { ignored, included, excluded }` settings. Warns if only some of them get it.
fn is_published(
    record: &OctoDnsRecord<'_>,
    targets: Option<&[String]>,
    diagnostics: &mut Vec<Diagnostic>,
) -> bool {
    let Some(octodns) = record.value.get("octodns") else { return true };
    if octodns.is_enabled("ignored") {
        return false;
    }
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
            let message = format!("record `{}` is not published to all providers", format_value(record.name));
            diagnostics.push(providers.warning(
                message,
                "the record is imported; delete it from the zone if steerdns should not serve it",
            ));
        }
    }
    true
}

/// Formats an octoDNS record `value` as RDATA in master file syntax. If it is a YAML table, as for MX or SRV,
/// its entries are written in the field order of `record_type`.
fn format_rdata(record_type: &str, value: &SourceValue) -> String {
    let keys: &[&str] = match record_type {
        "MX" => &["preference|priority", "exchange|value"],
        "SRV" => &["priority", "weight", "port", "target"],
        "CAA" => &["flags", "tag", "value"],
        "SSHFP" => &["algorithm", "fingerprint_type", "fingerprint"],
        "TLSA" => &["certificate_usage", "selector", "matching_type", "certificate_association_data"],
        "DS" => &["key_tag", "algorithm", "digest_type", "digest"],
        "NAPTR" => &["order", "preference", "flags", "service", "regexp", "replacement"],
        _ => &[],
    };
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\\\""));
    match &value.content {
        SourceContent::Table(_) => {
            let field = |key: &&str| {
                let text = key.split('|').find_map(|key| value.get_str(key)).unwrap_or(if *key == "flags" {
                    "0"
                } else {
                    ""
                });
                let needs_quotes = matches!(
                    (record_type, *key),
                    ("CAA", "value") | ("NAPTR", "flags" | "service" | "regexp")
                );
                if needs_quotes { quoted(text) } else { text.to_owned() }
            };
            keys.iter().map(field).collect::<Vec<_>>().join(" ")
        }
        // octoDNS escapes `;` as `\;`. Strings are at most 255 bytes long.
        SourceContent::Scalar(text) if matches!(record_type, "TXT" | "SPF") => {
            let text: Vec<char> = text.replace("\\;", ";").chars().collect();
            let parts = text.chunks(200).map(|chunk| quoted(&chunk.iter().collect::<String>()));
            parts.collect::<Vec<_>>().join(" ")
        }
        SourceContent::Scalar(text) => text.clone(),
        _ => String::new(),
    }
}
