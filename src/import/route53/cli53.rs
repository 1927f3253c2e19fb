//! Parses `cli53 export` output: a master file with routing policies in comments and aliases in a separate
//! class.
//!
//! ```text
//! play  60     IN   A      192.0.2.1 ; AWS routing="LATENCY" region="us-east-1" identifier="use1"
//! www   86400  AWS  ALIAS  A play $self false
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::{LEDGER_RULES, Route53References, add_record_sets};
use crate::loader::ImportFileLoader;
use crate::model::{CommentReason, ImportedZone};
use crate::record_list::ImportedZoneBuilder;
use crate::zonefile;
use steerdns_config::diagnostic::{Diagnostic, SourceFile};
use steerdns_config::foreign::value::SourceValue;
use steerdns_config::text::wording::format_value;
use steerdns_config::zonefile::ZoneDialect;
use steerdns_config::zonefile::ttl::parse_seconds;
use steerdns_core::dns::dynamic::rrset_write::parse_address;
use steerdns_core::dns::wire::name::Name;

/// The start of the comment that holds a record's routing policy.
const ROUTING_COMMENT_PREFIX: &str = "; AWS ";

/// Returns whether `source` is a master file rather than JSON or YAML.
pub(super) fn is_export(source: &SourceFile) -> bool {
    let is_soa =
        |line: &str| !line.contains(['"', ':']) && line.split_whitespace().any(|field| field == "SOA");
    !source.text.trim_start().starts_with(['{', '['])
        && source.text.lines().any(|line| is_soa(line.split(';').next().unwrap_or_default()))
}

pub(super) fn import_zone(
    source: &Arc<SourceFile>,
    references: &Route53References,
    loader: &ImportFileLoader<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) -> Option<ImportedZone> {
    let origin = zonefile::infer_origin(source, diagnostics)
        .map_err(|diagnostic| diagnostics.push(diagnostic))
        .ok()?;

    // Blank the Route 53-specific lines, so that all other lines keep their line numbers.
    let mut standard = String::new();
    let mut records = Vec::<(Json, _)>::new();
    for (line, span) in zonefile::lines_with_spans(source) {
        let (data, routing) = line.split_once(ROUTING_COMMENT_PREFIX).unwrap_or((line, ""));
        let fields: Vec<&str> = data.split_whitespace().collect();
        let is_alias = fields.windows(2).take(3).any(|pair| pair == ["AWS", "ALIAS"]);
        if fields.first().is_none_or(|first| first.starts_with(';'))
            || !is_alias && !routing.starts_with("routing=")
        {
            standard += line;
            let is_record = fields.first().is_some_and(|first| !first.starts_with(';'));
            if is_record && routing.contains('=') && data.matches('"').count() % 2 == 0 {
                let message = format!(
                    "cannot import `{}` for a record without a routing policy",
                    format_value(routing)
                );
                let hint = "the record is imported as a static record";
                diagnostics.push(Diagnostic::warning(span, message).with_hint(hint).omitting(1));
            }
        } else if let Some(record) = parse_record_line(&fields, routing, &origin) {
            // Each value of a record set is on its own line.
            let keys = ["Name", "Type", "SetIdentifier"];
            let is_same_set = |last: &Json| {
                keys.iter().all(|key| last[key] == record[key])
                    && last["ResourceRecords"].is_array()
                    && record["ResourceRecords"].is_array()
            };
            match records.last_mut().filter(|(last, _)| is_same_set(last)) {
                Some((set, _)) => merge_into_record_set(set, &record),
                None => records.push((record, span)),
            }
        } else {
            let message = format!("cannot parse `{}` as a cli53 record", format_value(line));
            diagnostics.push(Diagnostic::warning(span, message).with_hint("not imported").omitting(1));
        }
        standard.push('\n');
    }

    let standard = Arc::new(SourceFile { path: source.path.clone(), text: standard });
    let (mut zone, _) =
        zonefile::parse_zone(&standard, &origin, ZoneDialect::default(), None, loader, diagnostics)?;
    let mut records: Vec<SourceValue> =
        records.iter().map(|(record, span)| SourceValue::from_json(record, span)).collect();
    records.iter().for_each(|record| loader.ledger.track(record, &LEDGER_RULES));

    // Aliases can also point to static addresses.
    let mut static_sets = BTreeMap::<_, Vec<Json>>::new();
    for (record, address) in
        zone.records.iter().filter_map(|record| Some((record, parse_address(record.rtype, &record.rdata)?)))
    {
        let key = (record.owner.to_string(), if address.is_ipv4() { "A" } else { "AAAA" }, record.ttl_secs);
        static_sets.entry(key).or_default().push(json!({ "Value": address }));
    }
    records.extend(static_sets.into_iter().map(|((name, record_type, ttl_secs), values)| {
        SourceValue::from_json(
            &json!({ "Name": name, "Type": record_type, "TTL": ttl_secs, "ResourceRecords": values }),
            &zone.span,
        )
    }));

    let mut builder = ImportedZoneBuilder::new(origin, zone.span.clone());
    add_record_sets(&mut builder, &records, references, diagnostics);
    zone.services = builder.into_services();
    for owner in zone.services.iter().map(|service| service.owner.clone()).collect::<Vec<_>>() {
        zonefile::take_address_records(&mut zone, &owner, CommentReason::Steered);
    }
    zone.original = None;
    Some(zone)
}

/// Adds the values of `record`, and any settings that only it has, to `set`.
fn merge_into_record_set(set: &mut Json, record: &Json) {
    if let Some(values) = set["ResourceRecords"].as_array_mut() {
        values.push(record["ResourceRecords"][0].clone());
    }
    for (key, value) in record.as_object().into_iter().flatten() {
        if set[key].is_null() {
            set[key] = value.clone();
        }
    }
}

/// Parses `key=value` and `key="quoted value"`. Returns `None` if the comment contains anything else.
fn parse_attributes(mut comment: &str) -> Option<BTreeMap<&str, &str>> {
    let mut attributes = BTreeMap::new();
    while !comment.trim().is_empty() {
        let (key, rest) = comment.trim_start().split_once('=')?;
        let (value, rest) = match rest.strip_prefix('"') {
            Some(quoted) => {
                let (end, _) = quoted.match_indices('"').find(|(end, _)| !quoted[..*end].ends_with('\\'))?;
                (&quoted[..end], &quoted[end + 1..])
            }
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        attributes.insert(key, value);
        comment = rest;
    }
    Some(attributes)
}

/// Converts a line to the JSON of `list-resource-record-sets`. Returns `None` if it is not `owner ttl class
/// type data`, or if its routing policy is unknown.
fn parse_record_line(fields: &[&str], routing: &str, origin: &Name) -> Option<Json> {
    let name = |raw: &str| match raw {
        "@" => Some(origin.to_string()),
        _ => Some(Name::parse(raw, Some(origin)).ok()?.to_string()),
    };
    let mut record = match *fields {
        // Only services are taken from these records, so a CNAME alias becomes an address alias.
        [owner, _, "AWS", "ALIAS", record_type, target, ref rest @ ..] if rest.len() <= 2 => {
            let record_type = if record_type == "CNAME" && routing.is_empty() { "A" } else { record_type };
            let alias = json!({ "DNSName": name(target)?, "EvaluateTargetHealth": rest.get(1) });
            json!({ "Name": name(owner)?, "Type": record_type, "AliasTarget": alias })
        }
        [owner, ttl, "IN", record_type, ref data @ ..] => {
            let data = if record_type == "CNAME" { name(data.first()?)? } else { data.join(" ") };
            let ttl_secs = parse_seconds(ttl).ok()?;
            json!({ "Name": name(owner)?, "Type": record_type, "TTL": ttl_secs, "ResourceRecords": [{ "Value": data }] })
        }
        _ => return None,
    };

    let mut attributes = parse_attributes(routing)?;
    let mut attribute = |key: &str| attributes.remove(key);
    match attribute("routing") {
        None => {}
        Some("LATENCY") => record["Region"] = attribute("region")?.into(),
        Some("WEIGHTED") => record["Weight"] = attribute("weight")?.parse::<u32>().ok()?.into(),
        Some("FAILOVER") => record["Failover"] = attribute("failover")?.into(),
        Some("MULTIVALUE") => record["MultiValueAnswer"] = true.into(),
        Some("GEOLOCATION") => {
            record["GeoLocation"] = json!({
                "ContinentCode": attribute("continentCode"), "CountryCode": attribute("countryCode"), "SubdivisionCode": attribute("subdivisionCode"),
            });
        }
        Some(_) => return None,
    }
    record["SetIdentifier"] = attribute("identifier").into();
    record["HealthCheckId"] = attribute("healthCheckId").into();

    // Nothing reads the other attributes, so they are reported as not imported.
    for (key, value) in attributes {
        record[format!("{key}=")] = value.into();
    }
    Some(record)
}
