//! The provider `aws`: resources of Route 53, put into the form in which its command line lists them.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::azure::Managers;
use super::state::{Stack, blocks, is_set, tell_rest, text, texts};
use super::zones::Zones;
use crate::dns::wire::name::Name;
use crate::files::import::route53::{self, Shared};
use crate::files::import::tree::Value;
use crate::files::issue::Issue;

pub(super) const RECORDS: [&str; 1] = ["aws_route53_record"];
const CHECK: &str = "aws_route53_health_check";
const NETWORKS: &str = "aws_route53_cidr_location";
pub(super) const OTHERS: [&str; 4] =
    [CHECK, NETWORKS, "aws_route53_cidr_collection", "aws_route53_delegation_set"];

/// The attributes of a record that are read, or change no answer.
const OF_RECORD: &str = "zone_id type ttl records alias set_identifier health_check_id allow_overwrite weighted_routing_policy \
    latency_routing_policy geolocation_routing_policy geoproximity_routing_policy failover_routing_policy cidr_routing_policy \
    multivalue_answer_routing_policy";
/// The attributes of a health check that are read, or that say how Amazon's own probes work. Those of calculated checks and of alarms
/// are named by the remark on their `type`.
const OF_CHECK: &str = "type ip_address port resource_path search_string request_interval failure_threshold disabled \
    invert_healthcheck enable_sni measure_latency regions reference_name triggers child_healthchecks child_health_threshold \
    cloudwatch_alarm_name cloudwatch_alarm_region insufficient_data_health_status routing_control_arn";

/// Adds the records of Route 53 to their zones.
pub(super) fn read(
    stack: &Stack,
    zones: &mut Zones<'_>,
    managers: &mut Managers<'_>,
    remarks: &mut Vec<Issue>,
) {
    let mut shared = Shared::default();
    for value in stack.all(&[CHECK]).map(|check| &check.value) {
        tell_rest(value, OF_CHECK, remarks);
        shared.checks.push(Value::of_json(&check(value), &value.at));
    }
    for value in stack.all(&[NETWORKS]).map(|location| &location.value) {
        let (name, collection) = (text(value, "name"), text(value, "cidr_collection_id"));
        let block = |block| json!({ "CidrBlock": block, "LocationName": name, "CollectionId": collection });
        shared.networks.extend(
            texts(value, "cidr_blocks").into_iter().map(|own| Value::of_json(&block(own), &value.at)),
        );
    }
    let mut records: BTreeMap<Name, Vec<Value>> = BTreeMap::new();
    for resource in stack.all(&RECORDS) {
        let Some((owner, zone)) = zones.of(resource, remarks) else { continue };
        let value = &resource.value;
        tell_rest(value, OF_RECORD, remarks);
        let is_plain = text(value, "type") == Some("CNAME") && text(value, "set_identifier").is_none();
        let target = texts(value, "records").pop().filter(|_| is_plain);
        if target.is_some_and(|target| managers.steer(zone, &owner, target, value, remarks)) {
            continue;
        }
        let is_pending =
            |key: &String| key == "alias.name" || key == "records" && texts(value, key).is_empty();
        if !resource.pending.iter().any(is_pending) {
            records
                .entry(zone.origin.clone())
                .or_default()
                .push(Value::of_json(&record(value, &owner), &value.at));
        }
    }
    for (origin, records) in records {
        route53::add(zones.listed(&origin, &records[0].at), &records, &shared, remarks);
    }
}

fn check(value: &Value) -> Json {
    let of = |key: &str| value.get(key).filter(|own| is_set(own)).and_then(Value::text);
    json!({ "Id": of("id"), "HealthCheckConfig": {
        "Type": of("type").map(str::to_ascii_uppercase), "IPAddress": of("ip_address"), "FullyQualifiedDomainName": of("fqdn"),
        "Port": of("port"), "ResourcePath": of("resource_path"), "SearchString": of("search_string"),
        "RequestInterval": of("request_interval"), "FailureThreshold": of("failure_threshold"),
        "Disabled": of("disabled"), "Inverted": of("invert_healthcheck"),
    } })
}

fn record(value: &Value, owner: &Name) -> Json {
    let kind = text(value, "type").unwrap_or_default();
    // The provider puts a text in quotes; `""` within it ends one string, and begins the next.
    let data = |data: &str| match kind {
        "TXT" | "SPF" => json!({ "Value": format!("\"{}\"", split(data)) }),
        _ => json!({ "Value": data }),
    };
    let block = |key: &str| blocks(value, key).first();
    let of = |key: &str, attribute: &str| text(block(key)?, attribute);
    let alias = of("alias", "name").map(|name| json!({ "DNSName": name }));
    let place = block("geolocation_routing_policy").map(|place| {
        json!({
            "ContinentCode": text(place, "continent"), "CountryCode": text(place, "country"),
            "SubdivisionCode": text(place, "subdivision"),
        })
    });
    let near = block("geoproximity_routing_policy").map(|near| {
        let degrees = |key: &str| text(blocks(near, "coordinates").first()?, key);
        json!({
            "AWSRegion": text(near, "aws_region"), "LocalZoneGroup": text(near, "local_zone_group"), "Bias": text(near, "bias"),
            "Coordinates": { "Latitude": degrees("latitude"), "Longitude": degrees("longitude") },
        })
    });
    let networks = block("cidr_routing_policy")
        .map(|own| json!({ "LocationName": text(own, "location_name"), "CollectionId": text(own, "collection_id") }));
    json!({
        "Name": route53::octal(&owner.to_string()), "Type": kind, "TTL": text(value, "ttl"), "AliasTarget": alias,
        "ResourceRecords": texts(value, "records").into_iter().map(data).collect::<Vec<_>>(),
        "SetIdentifier": text(value, "set_identifier"), "HealthCheckId": text(value, "health_check_id"),
        "Weight": block("weighted_routing_policy").map(|own| text(own, "weight").unwrap_or("0")),
        "Region": of("latency_routing_policy", "region"), "Failover": of("failover_routing_policy", "type"),
        "GeoLocation": place, "GeoProximityLocation": near, "CidrRoutingConfig": networks,
        "MultiValueAnswer": text(value, "multivalue_answer_routing_policy"),
    })
}

/// Puts a blank between two quotes that end one string and begin the next.
fn split(text: &str) -> String {
    let parts: Vec<String> = text.split("\\\"").map(|part| part.replace("\"\"", "\" \"")).collect();
    parts.join("\\\"")
}
