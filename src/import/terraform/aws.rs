//! Imports the Route 53 resources of the `aws` provider by converting them to the AWS CLI's format.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value as Json, json};

use super::accounting::UNSET_VALUES;
use super::azure::TrafficManagers;
use super::state::{TerraformState, consume_attrs, is_set, nested_blocks, string_attr, string_list_attr};
use super::zones::TerraformZones;
use crate::ledger::{ImportLedger, LedgerRules};
use crate::route53::{self, Route53References};
use crate::summary::attribute_to_name;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::foreign::value::SourceValue;
use steerdns_core::dns::wire::name::Name;

pub(super) const RECORD_TYPES: [&str; 1] = ["aws_route53_record"];
const HEALTH_CHECK_TYPE: &str = "aws_route53_health_check";
const CIDR_LOCATION_TYPE: &str = "aws_route53_cidr_location";
/// The resource types that have an effect only if a record uses them.
pub(super) const HELPER_TYPES: [&str; 2] = [HEALTH_CHECK_TYPE, CIDR_LOCATION_TYPE];

/// The attributes of calculated and alarm health checks, which the warning about their `type` covers.
const UNSUPPORTED_CHECK_ATTRIBUTES: &str = "child_healthchecks child_health_threshold cloudwatch_alarm_name \
    cloudwatch_alarm_region insufficient_data_health_status routing_control_arn";

/// What may stay unread in a record that was converted to the AWS CLI's format.
const CONVERTED_RECORD_RULES: LedgerRules =
    LedgerRules { irrelevant: route53::LEDGER_RULES.irrelevant, unset_values: UNSET_VALUES };

/// Converting a record to the AWS CLI's format consumes its attributes, so the result is registered with
/// `ledger`.
pub(super) fn import_records(
    state: &TerraformState,
    zones: &mut TerraformZones,
    traffic_managers: &mut TrafficManagers<'_>,
    ledger: &ImportLedger,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut records: BTreeMap<Name, Vec<SourceValue>> = BTreeMap::new();
    for resource in state.managed_resources(&RECORD_TYPES) {
        let Some((owner, zone)) = zones.resolve_record(resource, diagnostics) else { continue };
        let value = &resource.value;
        let is_plain_cname =
            string_attr(value, "type") == Some("CNAME") && string_attr(value, "set_identifier").is_none();
        let target = string_list_attr(value, "records").pop();
        let is_profile = attribute_to_name(&owner, diagnostics, |diagnostics| {
            is_plain_cname
                && target.is_some_and(|target| {
                    traffic_managers.try_add_service(zone, &owner, target, value, diagnostics)
                })
        });
        if is_profile {
            // The service has the profile's TTL.
            consume_attrs(value, "ttl");
        } else if target.is_none() && resource.pending.iter().any(|key| key == "records") {
            value.consume();
        } else {
            let record = SourceValue::from_json(&record_to_cli_json(value, &owner), &value.span);
            ledger.track(&record, &CONVERTED_RECORD_RULES);
            records.entry(zone.origin.clone()).or_default().push(record);
        }
    }

    let references = collect_references(state, &records);
    for (origin, records) in records {
        route53::add_record_sets(
            zones.get_or_create(&origin, &records[0].span),
            &records,
            &references,
            diagnostics,
        );
    }
}

/// Converts the health checks and CIDR locations that any of `records`, in the AWS CLI's format, uses.
fn collect_references(
    state: &TerraformState,
    records: &BTreeMap<Name, Vec<SourceValue>>,
) -> Route53References {
    let mut check_ids = HashSet::<&str>::new();
    let mut location_names = HashSet::<&str>::new();
    for record in records.values().flatten() {
        check_ids.extend(record.peek_str("HealthCheckId"));
        location_names
            .extend(record.get("CidrRoutingConfig").and_then(|config| config.peek_str("LocationName")));
    }
    let mut references = Route53References::default();
    for value in state.managed_resources(&[HEALTH_CHECK_TYPE]).map(|check| &check.value) {
        if value.peek_str("id").is_some_and(|id| check_ids.contains(id)) {
            consume_attrs(value, UNSUPPORTED_CHECK_ATTRIBUTES);
            references.checks.push(SourceValue::from_json(&health_check_to_cli_json(value), &value.span));
        }
    }
    for value in state.managed_resources(&[CIDR_LOCATION_TYPE]).map(|location| &location.value) {
        let Some(name) = value.peek_str("name").filter(|name| location_names.contains(*name)) else {
            continue;
        };
        let collection = string_attr(value, "cidr_collection_id");
        let block = |block| json!({ "CidrBlock": block, "LocationName": name, "CollectionId": collection });
        references.cidr_blocks.extend(
            string_list_attr(value, "cidr_blocks")
                .into_iter()
                .map(|cidr| SourceValue::from_json(&block(cidr), &value.span)),
        );
    }
    references
}

fn health_check_to_cli_json(value: &SourceValue) -> Json {
    let attr = |key: &str| value.get(key).filter(|attribute| is_set(attribute)).and_then(SourceValue::as_str);
    json!({ "Id": attr("id"), "HealthCheckConfig": {
        "Type": attr("type").map(str::to_ascii_uppercase), "IPAddress": attr("ip_address"), "FullyQualifiedDomainName": attr("fqdn"),
        "Port": attr("port"), "ResourcePath": attr("resource_path"), "SearchString": attr("search_string"),
        "RequestInterval": attr("request_interval"), "FailureThreshold": attr("failure_threshold"),
        "Disabled": attr("disabled"), "Inverted": attr("invert_healthcheck"), "EnableSNI": value.get_str("enable_sni"),
    } })
}

fn record_to_cli_json(value: &SourceValue, owner: &Name) -> Json {
    let record_type = string_attr(value, "type").unwrap_or_default();
    // The provider quotes the text. A `""` inside it ends one string and starts the next.
    let data = |data: &str| match record_type {
        "TXT" | "SPF" => json!({ "Value": format!("\"{}\"", separate_txt_strings(data)) }),
        _ => json!({ "Value": data }),
    };

    let block = |key: &str| nested_blocks(value, key).first();
    let attr = |key: &str, attribute: &str| string_attr(block(key)?, attribute);
    let alias = attr("alias", "name").map(|name| {
        json!({
            "DNSName": name, "HostedZoneId": attr("alias", "zone_id"),
            "EvaluateTargetHealth": attr("alias", "evaluate_target_health"),
        })
    });
    let location = block("geolocation_routing_policy").map(|location| {
        json!({
            "ContinentCode": string_attr(location, "continent"), "CountryCode": string_attr(location, "country"),
            "SubdivisionCode": string_attr(location, "subdivision"),
        })
    });
    let proximity = block("geoproximity_routing_policy").map(|proximity| {
        let degrees = |key: &str| string_attr(nested_blocks(proximity, "coordinates").first()?, key);
        json!({
            "AWSRegion": string_attr(proximity, "aws_region"), "LocalZoneGroup": string_attr(proximity, "local_zone_group"), "Bias": string_attr(proximity, "bias"),
            "Coordinates": { "Latitude": degrees("latitude"), "Longitude": degrees("longitude") },
        })
    });
    let networks = block("cidr_routing_policy")
        .map(|policy| json!({ "LocationName": string_attr(policy, "location_name"), "CollectionId": string_attr(policy, "collection_id") }));

    json!({
        "Name": route53::decimal_escapes_to_octal(&owner.to_string()), "Type": record_type, "TTL": string_attr(value, "ttl"), "AliasTarget": alias,
        "ResourceRecords": string_list_attr(value, "records").into_iter().map(data).collect::<Vec<_>>(),
        "SetIdentifier": string_attr(value, "set_identifier"), "HealthCheckId": string_attr(value, "health_check_id"),
        "Weight": block("weighted_routing_policy").map(|policy| string_attr(policy, "weight").unwrap_or("0")),
        "Region": attr("latency_routing_policy", "region"), "Failover": attr("failover_routing_policy", "type"),
        "GeoLocation": location, "GeoProximityLocation": proximity, "CidrRoutingConfig": networks,
        "MultiValueAnswer": string_attr(value, "multivalue_answer_routing_policy"),
    })
}

/// Inserts a space between adjacent quoted strings in TXT data, so that `"a""b"` becomes `"a" "b"`.
fn separate_txt_strings(text: &str) -> String {
    let parts: Vec<String> = text.split("\\\"").map(|part| part.replace("\"\"", "\" \"")).collect();
    parts.join("\\\"")
}
