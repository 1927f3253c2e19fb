//! Imports the Route 53 resources of the `aws` provider by converting them to the AWS CLI's format.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::azure::TrafficManagers;
use super::state::{
    TerraformState, is_set, nested_blocks, string_attr, string_list_attr, warn_unsupported_attributes,
};
use super::zones::TerraformZones;
use crate::diagnostic::Diagnostic;
use crate::import::route53::{self, Route53References};
use crate::import::value::SourceValue;
use steerdns_core::dns::wire::name::Name;

pub(super) const RECORD_TYPES: [&str; 1] = ["aws_route53_record"];
const HEALTH_CHECK_TYPE: &str = "aws_route53_health_check";
const CIDR_LOCATION_TYPE: &str = "aws_route53_cidr_location";
pub(super) const RELATED_TYPES: [&str; 4] =
    [HEALTH_CHECK_TYPE, CIDR_LOCATION_TYPE, "aws_route53_cidr_collection", "aws_route53_delegation_set"];

/// Record attributes that are imported, or that do not affect answers.
const RECORD_ATTRIBUTES: &str = "zone_id type ttl records alias set_identifier health_check_id allow_overwrite weighted_routing_policy \
    latency_routing_policy geolocation_routing_policy geoproximity_routing_policy failover_routing_policy cidr_routing_policy \
    multivalue_answer_routing_policy";
/// Health check attributes that are imported, or that only configure Amazon's own probes. Those of calculated
/// and alarm checks are covered by the warning about their `type`.
const CHECK_ATTRIBUTES: &str = "type ip_address port resource_path search_string request_interval failure_threshold disabled \
    invert_healthcheck enable_sni measure_latency regions reference_name triggers child_healthchecks child_health_threshold \
    cloudwatch_alarm_name cloudwatch_alarm_region insufficient_data_health_status routing_control_arn";

/// Adds all Route 53 records in the Terraform `state` to their `zones`.
pub(super) fn import_records(
    state: &TerraformState,
    zones: &mut TerraformZones<'_>,
    traffic_managers: &mut TrafficManagers<'_>,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mut references = Route53References::default();
    for value in state.managed_resources(&[HEALTH_CHECK_TYPE]).map(|check| &check.value) {
        warn_unsupported_attributes(value, CHECK_ATTRIBUTES, diagnostics);
        references.checks.push(SourceValue::from_json(&health_check_to_cli_json(value), &value.span));
    }
    for value in state.managed_resources(&[CIDR_LOCATION_TYPE]).map(|location| &location.value) {
        let (name, collection) = (string_attr(value, "name"), string_attr(value, "cidr_collection_id"));
        let block = |block| json!({ "CidrBlock": block, "LocationName": name, "CollectionId": collection });
        references.cidr_blocks.extend(
            string_list_attr(value, "cidr_blocks")
                .into_iter()
                .map(|cidr| SourceValue::from_json(&block(cidr), &value.span)),
        );
    }
    let mut records: BTreeMap<Name, Vec<SourceValue>> = BTreeMap::new();
    for resource in state.managed_resources(&RECORD_TYPES) {
        let Some((owner, zone)) = zones.resolve_record(resource, diagnostics) else { continue };
        let value = &resource.value;
        warn_unsupported_attributes(value, RECORD_ATTRIBUTES, diagnostics);
        let is_plain_cname =
            string_attr(value, "type") == Some("CNAME") && string_attr(value, "set_identifier").is_none();
        let target = string_list_attr(value, "records").pop().filter(|_| is_plain_cname);
        if target
            .is_some_and(|target| traffic_managers.try_add_service(zone, &owner, target, value, diagnostics))
        {
            continue;
        }
        let is_pending =
            |key: &String| key == "alias.name" || key == "records" && string_list_attr(value, key).is_empty();
        if !resource.pending.iter().any(is_pending) {
            records
                .entry(zone.origin.clone())
                .or_default()
                .push(SourceValue::from_json(&record_to_cli_json(value, &owner), &value.span));
        }
    }
    for (origin, records) in records {
        route53::add_record_sets(
            zones.get_or_create(&origin, &records[0].span),
            &records,
            &references,
            diagnostics,
        );
    }
}

/// Converts an `aws_route53_health_check` to `list-health-checks` format.
fn health_check_to_cli_json(value: &SourceValue) -> Json {
    let attr = |key: &str| value.get(key).filter(|attribute| is_set(attribute)).and_then(SourceValue::as_str);
    json!({ "Id": attr("id"), "HealthCheckConfig": {
        "Type": attr("type").map(str::to_ascii_uppercase), "IPAddress": attr("ip_address"), "FullyQualifiedDomainName": attr("fqdn"),
        "Port": attr("port"), "ResourcePath": attr("resource_path"), "SearchString": attr("search_string"),
        "RequestInterval": attr("request_interval"), "FailureThreshold": attr("failure_threshold"),
        "Disabled": attr("disabled"), "Inverted": attr("invert_healthcheck"),
    } })
}

/// Converts an `aws_route53_record` to `list-resource-record-sets` format.
fn record_to_cli_json(value: &SourceValue, owner: &Name) -> Json {
    let record_type = string_attr(value, "type").unwrap_or_default();
    // The provider quotes the text. A `""` inside it ends one string and starts the next.
    let data = |data: &str| match record_type {
        "TXT" | "SPF" => json!({ "Value": format!("\"{}\"", separate_txt_strings(data)) }),
        _ => json!({ "Value": data }),
    };
    let block = |key: &str| nested_blocks(value, key).first();
    let attr = |key: &str, attribute: &str| string_attr(block(key)?, attribute);
    let alias = attr("alias", "name").map(|name| json!({ "DNSName": name }));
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
