//! Tests the answers of imported Terraform resources with each pool down, against the failover rules that the
//! providers document.

use super::*;

const FIRST: &str = "192.0.2.1";
const SECOND: &str = "192.0.2.2";
const THIRD: &str = "192.0.2.3";

/// Imports `resources`, and asserts the answers for play.example.com in each of `cases`, given as (addresses
/// that are down, client subnet, expected answer). Returns the import's diagnostics.
#[track_caller]
fn assert_failover(resources: &[(&str, Value)], cases: &[(&[&str], &str, &str)]) -> String {
    let imported = import_resources(resources).unwrap();
    for (down, client, expected) in cases {
        let (mut sim, _) = serve_imported(Ok(imported.clone()));
        for target in sim.select_targets("all", None) {
            if down.iter().any(|address| *address == target.spec.key.address.to_string()) {
                sim.bring_down(&target);
            }
        }
        let answer = resolve_name(&sim, "play.example.com", "A", client);
        assert_eq!(answer, *expected, "for {client} with {down:?} down");
    }
    diagnostic_lines(&imported)
}

/// Returns a health-checked Route 53 record for play.example.com with `address` and a routing `policy`, and
/// its health check.
fn route53_pool(address: &str, policy: Value) -> [(&'static str, Value); 2] {
    let record = json!({ "zone_id": "Z1", "name": "play", "fqdn": "play.example.com", "type": "A", "ttl": 60,
        "records": [address], "set_identifier": address, "health_check_id": address });
    let check = json!({ "id": address, "type": "TCP", "ip_address": address, "port": 1935 });
    [("aws_route53_record", merge_objects(record, policy)), ("aws_route53_health_check", check)]
}

/// Returns a Cloud DNS record set for play.example.com with a routing `policy`, its zone and its health check.
fn google_policy(policy: Value) -> [(&'static str, Value); 3] {
    let policy = merge_objects(policy, json!({ "health_check": "check" }));
    let set = json!({ "managed_zone": "z", "name": "play.example.com.", "type": "A", "ttl": 30, "routing_policy": [policy] });
    [
        ("google_dns_managed_zone", json!({ "name": "z", "dns_name": "example.com." })),
        ("google_dns_record_set", set),
        ("google_compute_health_check", json!({ "id": "check", "http_health_check": [{ "port": 80 }] })),
    ]
}

/// Returns an item of a Cloud DNS routing policy with the `extra` attributes and the health-checked `address`.
fn google_item(address: &str, extra: Value) -> Value {
    merge_objects(json!({ "health_checked_targets": [{ "external_endpoints": [address] }] }), extra)
}

/// Returns a Traffic Manager profile `name` with the routing `method`, and its `endpoints`. The profile `play`
/// also gets the record play.example.com.
fn azure_profile(name: &str, method: &str, endpoints: &[Value]) -> Vec<(&'static str, Value)> {
    let profile = json!({ "id": name, "name": name, "traffic_routing_method": method,
        "dns_config": [{ "relative_name": name, "ttl": 30 }], "monitor_config": [{ "protocol": "TCP", "port": 1935 }] });
    let mut resources = vec![("azurerm_traffic_manager_profile", profile)];
    for (number, endpoint) in (1..).zip(endpoints) {
        let values = json!({ "profile_id": name, "name": format!("{name}-{number}"), "priority": number });
        resources.push(("azurerm_traffic_manager_endpoint", merge_objects(values, endpoint.clone())));
    }
    if name == "play" {
        let record =
            json!({ "zone_name": "example.com", "name": name, "ttl": 30, "target_resource_id": name });
        resources.push(("azurerm_dns_a_record", record));
    }
    resources
}

/// Returns a Cloudflare load balancer for play.example.com with `settings`, and the pools `first`, `second`
/// and `third` with one address each. All pools except `unmonitored` have a monitor.
fn cloudflare_balancer(settings: Value, unmonitored: &str) -> Vec<(&'static str, Value)> {
    let balancer = merge_objects(json!({ "zone_id": "z", "name": "play.example.com" }), settings);
    let mut resources = vec![
        ("cloudflare_load_balancer", balancer),
        ("cloudflare_load_balancer_monitor", json!({ "id": "monitor", "type": "http" })),
    ];
    for (name, address) in [("first", FIRST), ("second", SECOND), ("third", THIRD)] {
        let monitor = if name == unmonitored { "" } else { "monitor" };
        let pool = json!({ "id": name, "name": name, "monitor": monitor, "origins": [{ "name": name, "address": address }] });
        resources.push(("cloudflare_load_balancer_pool", pool));
    }
    resources
}

#[test]
fn route53_returns_the_secondary_only_while_the_primary_alone_is_down() {
    let role = |role: &str| json!({ "failover_routing_policy": [{ "type": role }] });
    assert_failover(
        &[route53_pool(FIRST, role("PRIMARY")), route53_pool(SECOND, role("SECONDARY"))].concat(),
        &[(&[FIRST], CLIENT_DE, SECOND), (&[SECOND], CLIENT_DE, FIRST), (&[FIRST, SECOND], CLIENT_DE, FIRST)],
    );
}

#[test]
fn route53_geolocation_fails_over_to_the_next_larger_area() {
    let area = |key: &str, code: &str| json!({ "geolocation_routing_policy": [{ key: code }] });
    let pools = [
        route53_pool(FIRST, area("country", "DE")),
        route53_pool(SECOND, area("continent", "EU")),
        route53_pool(THIRD, area("country", "*")),
    ];
    assert_failover(
        &pools.concat(),
        &[(&[FIRST], CLIENT_DE, SECOND), (&[SECOND], CLIENT_GB, THIRD), (&[THIRD], CLIENT_DE, FIRST)],
    );
}

#[test]
fn google_geolocation_fails_over_to_the_next_closest_region() {
    let items = [(FIRST, "europe-west3"), (SECOND, "us-east4"), (THIRD, "asia-northeast1")]
        .map(|(address, region)| google_item(address, json!({ "location": region })));
    assert_failover(
        &google_policy(json!({ "geo": items })),
        &[
            (&[FIRST], CLIENT_DE, SECOND),
            (&[SECOND], CLIENT_BR, FIRST),
            (&[THIRD], CLIENT_DE, FIRST),
            (&[FIRST, SECOND, THIRD], CLIENT_JP, THIRD),
        ],
    );
}

#[test]
fn google_backup_without_a_health_check_always_takes_over() {
    let policy = |trickle_ratio: f64| {
        let backup = json!({ "primary": [{ "external_endpoints": [FIRST] }], "trickle_ratio": trickle_ratio,
            "backup_geo": [{ "location": "us-east4", "rrdatas": [SECOND] }] });
        google_policy(json!({ "primary_backup": [backup] }))
    };
    assert_failover(
        &policy(0.0),
        &[
            (&[FIRST], CLIENT_DE, SECOND),
            (&[SECOND], CLIENT_DE, FIRST),
            (&[FIRST, SECOND], CLIENT_DE, SECOND),
        ],
    );
    // A ratio of 1 is a manual failover.
    assert_failover(&policy(1.0), &[(&[], CLIENT_DE, SECOND)]);
}

#[test]
fn google_item_with_weight_0_is_returned_only_if_the_others_are_down() {
    let items = [google_item(FIRST, json!({ "weight": 1 })), json!({ "weight": 0, "rrdatas": [SECOND] })];
    assert_failover(
        &google_policy(json!({ "wrr": items })),
        &[(&[], CLIENT_DE, FIRST), (&[], CLIENT_US, FIRST), (&[FIRST], CLIENT_DE, SECOND)],
    );
}

#[test]
fn azure_priority_routing_returns_the_first_healthy_endpoint() {
    let endpoints = [FIRST, SECOND, THIRD].map(|address| json!({ "target": address }));
    assert_failover(
        &azure_profile("play", "Priority", &endpoints),
        &[
            (&[FIRST], CLIENT_DE, SECOND),
            (&[SECOND], CLIENT_DE, FIRST),
            (&[FIRST, SECOND], CLIENT_DE, THIRD),
            (&[FIRST, SECOND, THIRD], CLIENT_DE, FIRST),
        ],
    );
}

#[test]
fn azure_geographic_routing_never_leaves_the_mapped_endpoint() {
    let endpoints = [
        json!({ "target_resource_id": "eu", "geo_mappings": ["GEO-EU"] }),
        json!({ "target": THIRD, "geo_mappings": ["WORLD"] }),
    ];
    let children = [FIRST, SECOND].map(|address| json!({ "target": address }));
    assert_failover(
        &[azure_profile("play", "Geographic", &endpoints), azure_profile("eu", "Priority", &children)]
            .concat(),
        &[(&[FIRST], CLIENT_DE, SECOND), (&[FIRST, SECOND], CLIENT_DE, FIRST), (&[THIRD], CLIENT_US, THIRD)],
    );
}

#[test]
fn azure_performance_routing_reports_the_failover_order_of_a_nested_profile() {
    let endpoints = [
        json!({ "target_resource_id": "eu", "endpoint_location": "West Europe" }),
        json!({ "target": THIRD, "endpoint_location": "East US" }),
    ];
    let children = [FIRST, SECOND].map(|address| json!({ "target": address }));
    let diagnostics = assert_failover(
        &[azure_profile("play", "Performance", &endpoints), azure_profile("eu", "Priority", &children)]
            .concat(),
        &[(&[SECOND], CLIENT_DE, FIRST), (&[THIRD], CLIENT_US, FIRST), (&[FIRST, THIRD], CLIENT_DE, SECOND)],
    );
    assert_contains_all(&diagnostics, &["fails over within the endpoint's nested profile first"]);
}

#[test]
fn azure_profiles_with_the_same_address_in_two_files_keep_their_own_endpoints() {
    let play = state_json(&azure_profile("play", "Priority", &[json!({ "target": FIRST, "priority": 2 })]));
    let other = state_json(&azure_profile("other", "Priority", &[json!({ "target": SECOND })]));
    let (sim, _) =
        serve_imported(import_in_memory(ImportFormat::Terraform, &[("a.json", &play), ("b.json", &other)]));
    assert_answers(&sim, &[("play.example.com", "A", CLIENT_DE, FIRST)]);
}

#[test]
fn cloudflare_returns_the_fallback_pool_whatever_its_health() {
    let settings = json!({ "default_pools": ["first", "second"], "fallback_pool": "third", "country_pools": { "GB": ["second"] } });
    assert_failover(
        &cloudflare_balancer(settings, ""),
        &[
            (&[FIRST], CLIENT_DE, SECOND),
            (&[SECOND], CLIENT_GB, THIRD),
            (&[THIRD], CLIENT_DE, FIRST),
            (&[FIRST, SECOND, THIRD], CLIENT_DE, THIRD),
        ],
    );
}

#[test]
fn cloudflare_pool_without_a_monitor_is_always_healthy() {
    let settings = json!({ "default_pools": ["first", "second", "third"], "fallback_pool": "third" });
    let diagnostics = assert_failover(
        &cloudflare_balancer(settings, "second"),
        &[(&[SECOND], CLIENT_DE, FIRST), (&[FIRST, SECOND], CLIENT_DE, SECOND)],
    );
    assert!(!diagnostics.contains("without a health check"), "{diagnostics}");
}

#[test]
fn cloudflare_fallback_pool_that_is_also_a_default_pool_is_reported() {
    let settings = json!({ "default_pools": ["first", "second"], "fallback_pool": "second" });
    let diagnostics = assert_failover(&cloudflare_balancer(settings, ""), &[(&[FIRST], CLIENT_DE, SECOND)]);
    assert_contains_all(&diagnostics, &["Cloudflare returns the fallback pool `second`"]);
}
