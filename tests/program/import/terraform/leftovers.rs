//! Tests that every Terraform resource and attribute is accounted for, and that those which every state has
//! cause no warnings.

use super::*;
use crate::import::accounting::{assert_additions_are_reported, json_additions};

/// Parts of the JSON pointers of values that hold arbitrary data: labels, the provider's own settings, and
/// HTTP headers, any of which is imported.
const FREE_FORM: [&str; 7] =
    ["/tags", "_labels", "/name_servers", "/meta", "regions", "/networks", "/header"];

/// Asserts that nothing in a state with these `resources` is left out, and that any addition to it is reported.
#[track_caller]
fn assert_fully_accounted(resources: &[(&str, Value)]) {
    let imported = import_resources(resources).unwrap();
    assert_eq!(imported.summary.omitted, 0, "{}", diagnostic_lines(&imported));
    let state = state_json(resources);
    let additions = json_additions(&state, &FREE_FORM);
    assert_additions_are_reported(
        ImportFormat::Terraform,
        &[("state.json", &state)],
        "state.json",
        &additions,
    );
}

#[test]
fn aws_state_has_no_leftovers_and_any_addition_is_reported() {
    let record = |extra: Value| {
        let values = json!({ "id": "Z1_play_A", "zone_id": "Z1", "name": "play", "fqdn": "play.example.com", "type": "A",
            "ttl": 300, "allow_overwrite": true, "health_check_id": "", "set_identifier": "", "alias": [],
            "multivalue_answer_routing_policy": false, "timeouts": null });
        ("aws_route53_record", merge_objects(values, extra))
    };
    let alias = json!({ "name": "play.example.com", "zone_id": "Z1", "evaluate_target_health": true });
    assert_fully_accounted(&[
        (
            "aws_route53_zone",
            json!({ "id": "Z1", "zone_id": "Z1", "arn": "arn:zone", "name": "example.com", "comment": "Managed by Terraform",
                "force_destroy": true, "name_servers": ["ns-1.example.net"], "primary_name_server": "ns-1.example.net",
                "delegation_set_id": "", "tags_all": { "team": "video" }, "vpc": [] }),
        ),
        record(json!({ "records": ["192.0.2.1"], "set_identifier": "eu", "health_check_id": "c",
            "latency_routing_policy": [{ "region": "eu-central-1" }] })),
        record(json!({ "name": "www", "fqdn": "www.example.com", "ttl": 0, "alias": [alias] })),
        (
            "aws_route53_health_check",
            json!({ "id": "c", "arn": "arn:check", "type": "HTTPS", "ip_address": "192.0.2.1", "port": 443, "resource_path": "/up",
                "enable_sni": true, "failure_threshold": 3, "request_interval": 30, "measure_latency": true,
                "regions": ["us-east-1"], "reference_name": "edge", "child_health_threshold": 0, "disabled": false }),
        ),
    ]);
}

#[test]
fn google_state_has_no_leftovers_and_any_addition_is_reported() {
    let item = json!({ "location": "europe-west3", "rrdatas": [], "health_checked_targets": [{ "external_endpoints": ["192.0.2.1"] }] });
    let set = |name: &str, extra: Value| {
        let values = json!({ "id": name, "managed_zone": "main", "project": "shop", "name": name, "type": "A", "ttl": 300 });
        ("google_dns_record_set", merge_objects(values, extra))
    };
    assert_fully_accounted(&[
        (
            "google_dns_managed_zone",
            json!({ "id": "projects/shop/managedZones/main", "name": "main", "project": "shop", "dns_name": "example.com.",
                "visibility": "public", "description": "Managed by Terraform", "managed_zone_id": 42,
                "creation_time": "2026-01-01T00:00:00Z", "name_servers": ["ns-1.example.net."],
                "effective_labels": { "team": "video" }, "dnssec_config": [{ "state": "off", "kind": "dns#managedZoneDnsSecConfig" }] }),
        ),
        set("www.example.com.", json!({ "rrdatas": ["192.0.2.80"], "routing_policy": [] })),
        set(
            "play.example.com.",
            json!({ "routing_policy": [{ "geo": [item], "health_check": "c", "enable_geo_fencing": false }] }),
        ),
        (
            "google_compute_health_check",
            json!({ "id": "c", "name": "edge", "type": "HTTP", "check_interval_sec": 30, "timeout_sec": 5, "healthy_threshold": 2,
                "unhealthy_threshold": 2, "source_regions": ["us-east4"], "http_health_check": [{ "port": 80, "request_path": "/",
                "proxy_header": "NONE", "port_specification": "USE_FIXED_PORT", "host": "" }] }),
        ),
    ]);
}

#[test]
fn azure_state_has_no_leftovers_and_any_addition_is_reported() {
    let soa = json!({ "email": "hostmaster.example.net", "expire_time": 2_419_200, "host_name": "ns-1.example.net.",
        "minimum_ttl": 300, "refresh_time": 3600, "retry_time": 300, "serial_number": 1, "ttl": 3600, "fqdn": "example.com." });
    let monitor = json!({ "protocol": "HTTP", "port": 80, "path": "/", "interval_in_seconds": 30, "timeout_in_seconds": 10,
        "tolerated_number_of_failures": 3, "expected_status_code_ranges": ["200-202"], "custom_header": [] });
    let record = |name: &str, data: Value| {
        json!({ "id": name, "zone_name": "example.com", "resource_group_name": "dns", "name": name,
            "fqdn": format!("{name}.example.com."), "ttl": 300, "record": data, "tags": { "team": "video" } })
    };
    assert_fully_accounted(&[
        (
            "azurerm_dns_zone",
            json!({ "id": "/z", "name": "example.com", "resource_group_name": "dns", "max_number_of_record_sets": 10_000,
                "number_of_record_sets": 4, "name_servers": ["ns-1.example.net."], "soa_record": [soa] }),
        ),
        ("azurerm_dns_cname_record", record("play", json!("play.trafficmanager.net"))),
        (
            "azurerm_dns_mx_record",
            record("shop", json!([{ "preference": "5", "exchange": "mx.example.net" }])),
        ),
        (
            "azurerm_traffic_manager_profile",
            json!({ "id": "/p", "name": "play", "fqdn": "play.trafficmanager.net", "profile_status": "Enabled", "max_return": 0,
                "traffic_routing_method": "Geographic", "traffic_view_enabled": true,
                "dns_config": [{ "relative_name": "play", "ttl": 300 }], "monitor_config": [monitor] }),
        ),
        (
            "azurerm_traffic_manager_external_endpoint",
            json!({ "id": "/p/e", "profile_id": "/p", "name": "eu", "target": "192.0.2.1", "enabled": true, "priority": 1,
                "weight": 1, "endpoint_location": "westeurope", "geo_mappings": ["WORLD"], "subnet": [] }),
        ),
    ]);
}

#[test]
fn cloudflare_state_has_no_leftovers_and_any_addition_is_reported() {
    let origin = json!({ "name": "eu-1", "address": "192.0.2.1", "enabled": true, "weight": 1, "port": 0 });
    assert_fully_accounted(&[
        (
            "cloudflare_zone",
            json!({ "id": "z", "account_id": "a", "zone": "example.com", "type": "full", "plan": "free", "status": "active",
                "meta": { "wildcard_proxiable": true }, "name_servers": ["ns-1.example.net"], "verification_key": "k" }),
        ),
        (
            "cloudflare_record",
            json!({ "id": "r", "zone_id": "z", "name": "www", "hostname": "www.example.com", "type": "A", "ttl": 1,
                "content": "192.0.2.80", "value": "192.0.2.80", "proxiable": true, "proxied": false, "created_on": "2026-01-01",
                "metadata": { "source": "primary" } }),
        ),
        (
            "cloudflare_load_balancer",
            json!({ "id": "b", "zone_id": "z", "name": "play.example.com", "enabled": true, "ttl": 300, "steering_policy": "off",
                "default_pools": ["eu"], "fallback_pool": "eu", "session_affinity": "none", "session_affinity_ttl": 82_800,
                "networks": ["cloudflare"], "random_steering": { "default_weight": 1 }, "rules": [],
                "location_strategy": { "mode": "pop", "prefer_ecs": "proximity" } }),
        ),
        (
            "cloudflare_load_balancer_pool",
            json!({ "id": "eu", "name": "eu", "enabled": true, "minimum_origins": 1, "monitor": "m", "origins": [origin],
                "check_regions": ["WEU"], "notification_email": "ops@example.com", "origin_steering": { "policy": "random" },
                "load_shedding": { "default_percent": 0, "default_policy": "random", "session_policy": "hash" } }),
        ),
        (
            "cloudflare_load_balancer_monitor",
            json!({ "id": "m", "type": "http", "method": "GET", "path": "/", "expected_codes": "200", "interval": 60,
                "retries": 2, "timeout": 5, "allow_insecure": true, "header": { "Host": ["edge.example.com"] } }),
        ),
    ]);
}

#[test]
fn warnings_do_not_grow_with_the_number_of_resources() {
    let mut resources = vec![("aws_route53_zone", json!({ "id": "Z1", "name": "example.com" }))];
    for number in 0..50 {
        let record = json!({ "zone_id": "Z1", "name": format!("host-{number}"), "type": "A", "ttl": 60,
            "records": ["192.0.2.1"], "odd": true });
        resources.extend([
            ("aws_route53_record", record),
            (
                "aws_route53_health_check",
                json!({ "id": format!("check-{number}"), "type": "TCP", "port": 1 }),
            ),
            ("aws_route53_traffic_policy", json!({ "document": "{}" })),
            ("aws_instance", json!({ "ami": "ami-1" })),
        ]);
    }
    let imported = import_resources(&resources).unwrap();
    let diagnostics = diagnostic_lines(&imported);
    assert_contains_all(&diagnostics, &["`odd`", "no imported record uses", "`aws_route53_traffic_policy`"]);
    // The fourth warning is about the NS records.
    assert_eq!((imported.diagnostics.len(), imported.summary.omitted), (4, 150), "{diagnostics}");
}

#[test]
fn record_that_the_route53_converter_skips_is_reported() {
    let record = |address: &str, policy: Value| {
        let values = json!({ "zone_id": "Z1", "name": "play", "type": "A", "ttl": 300, "records": [address],
            "set_identifier": address });
        ("aws_route53_record", merge_objects(values, policy))
    };
    let imported = import_resources(&[
        ("aws_route53_zone", json!({ "id": "Z1", "name": "example.com" })),
        record("192.0.2.1", json!({ "geolocation_routing_policy": [{ "country": "*" }] })),
        record("192.0.2.2", json!({ "weighted_routing_policy": [{ "weight": 5 }] })),
    ])
    .unwrap();
    assert_contains_all(&diagnostic_lines(&imported), &["`ResourceRecords` is not imported"]);
}

#[test]
fn unknown_attribute_of_any_part_of_a_service_makes_it_approximate() {
    let aws_record = |address: &str| {
        let values = json!({ "zone_id": "Z1", "name": "play", "type": "A", "ttl": 300, "records": [address],
            "set_identifier": address, "health_check_id": address, "weighted_routing_policy": [{ "weight": 1 }] });
        ("aws_route53_record", values)
    };
    let aws_check = |address: &str| {
        (
            "aws_route53_health_check",
            json!({ "id": address, "type": "TCP", "port": 80, "ip_address": address }),
        )
    };
    let aws = vec![
        ("aws_route53_zone", json!({ "id": "Z1", "name": "example.com" })),
        aws_check("192.0.2.1"),
        aws_check("192.0.2.2"),
        aws_record("192.0.2.1"),
        aws_record("192.0.2.2"),
    ];
    let azure = vec![
        (
            "azurerm_dns_cname_record",
            json!({ "zone_name": "example.com", "name": "play", "ttl": 300, "record": "play.trafficmanager.net" }),
        ),
        (
            "azurerm_traffic_manager_profile",
            json!({ "id": "/p", "traffic_routing_method": "Priority", "dns_config": [{ "relative_name": "play", "ttl": 300 }],
                "monitor_config": [{ "protocol": "TCP", "port": 80 }] }),
        ),
        (
            "azurerm_traffic_manager_external_endpoint",
            json!({ "profile_id": "/p", "name": "eu", "target": "192.0.2.1" }),
        ),
    ];
    let cloudflare = vec![
        ("cloudflare_zone", json!({ "id": "z", "zone": "example.com" })),
        (
            "cloudflare_load_balancer",
            json!({ "zone_id": "z", "name": "play.example.com", "ttl": 300, "default_pools": ["eu"] }),
        ),
        ("cloudflare_load_balancer_monitor", json!({ "id": "m", "type": "tcp", "port": 80 })),
        (
            "cloudflare_load_balancer_pool",
            json!({ "id": "eu", "name": "eu", "monitor": "m", "origins": [{ "name": "a", "address": "192.0.2.1" }] }),
        ),
    ];
    for mut resources in [aws, azure, cloudflare] {
        let imported = import_resources(&resources).unwrap();
        assert_eq!(imported.summary.exact_services, 1, "{}", diagnostic_lines(&imported));
        resources.last_mut().unwrap().1["odd"] = json!(true);
        let summary = import_resources(&resources).unwrap().summary;
        assert_eq!((summary.exact_services, summary.approximated_names.len()), (0, 1), "{resources:?}");
    }
}
