//! Tests imports from Terraform states and plans with AWS, Google Cloud, Azure and Cloudflare resources.

mod failover;
mod leftovers;
mod plans;
mod private_zones;

use serde_json::{Value, json};

use super::*;
use crate::support::sim_server::mark_down;

/// Builds the output of `terraform show -json` for a state with these (type, values) resources in a nested
/// module.
fn state_json(resources: &[(&str, Value)]) -> String {
    let resource = |(index, (kind, values)): (usize, &(&str, Value))| json!({ "mode": "managed", "type": kind, "name": "r", "index": index, "values": values });
    let inner = json!({ "address": "module.a.module.b", "resources": resources.iter().enumerate().map(resource).collect::<Vec<_>>() });
    json!({ "format_version": "1.0", "values": { "root_module": { "child_modules": [{ "address": "module.a", "child_modules": [inner] }] } } })
        .to_string()
}

/// Imports a Terraform state with these (type, values) resources.
fn import_resources(resources: &[(&str, Value)]) -> Result<ImportOutput, Vec<Diagnostic>> {
    import_in_memory(ImportFormat::Terraform, &[("state.json", &state_json(resources))])
}

/// Returns the JSON object `base` with the keys of `extra` added.
fn merge_objects(mut base: Value, extra: Value) -> Value {
    base.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    base
}

/// Returns a resource as `terraform show -json` lists it in the root module. `address` is `type.name`.
fn root_resource(address: &str, values: Value) -> Value {
    let (kind, name) = address.split_once('.').unwrap();
    json!({ "address": address, "mode": "managed", "type": kind, "name": name, "values": values })
}

/// Returns the text of all zone files that an import generated.
fn zone_files(imported: &ImportOutput) -> String {
    let zones = imported.files.iter().filter(|(path, _)| path.extension() == Some("zone".as_ref()));
    zones.map(|(_, text)| text.as_str()).collect()
}

/// Returns the diagnostics of an import, one per line.
fn diagnostic_lines(imported: &ImportOutput) -> String {
    render_diagnostics(&imported.diagnostics, DiagnosticFormat::Short)
}

#[test]
fn plan_of_new_resources_links_zones_checks_and_pools_by_reference() {
    let imported = import_test_data(ImportFormat::Terraform, &["terraform/plan.json"], None);
    assert_contains_all(
        &generated_file(&imported, "example.com.zone"),
        &["\"one\" \"two\"", "\"v=spf1 -all\""],
    );
    let (mut sim, diagnostics) = serve_imported(imported);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_US, "192.0.2.2"),
            ("play.example.net", "A", CLIENT_DE, "203.0.113.2"),
            ("play.example.net", "A", CLIENT_IN, "203.0.113.1"),
        ],
    );
    assert!(
        resolve_name(&sim, "db.example.com", "A", CLIENT_DE).starts_with("NXDOMAIN"),
        "the private zone is not published"
    );
    assert_eq!(
        ["eu-central-1", "us-east-1"].map(|key| sim.select_targets(key, None)[0].spec.check.port),
        [1935, 1936]
    );
    mark_down(&mut sim, "eu");
    assert_answers(&sim, &[("play.example.net", "A", CLIENT_DE, "203.0.113.1")]);
    assert_contains_all(
        &diagnostics,
        &[
            "(aws_route53_record.new):1:1: warning: the plan has values that are unknown until `terraform apply` runs: `records`",
            "private zone `example.com.`",
        ],
    );
}

#[test]
fn route53_routing_policies_match_the_direct_import() {
    let record = |name: &str, address: &str, extra: Value| {
        let values = json!({ "zone_id": "Z1", "name": name, "fqdn": format!("{name}.example.com"), "type": "A", "ttl": 60, "alias": [],
            "records": [address], "set_identifier": address, "health_check_id": "", "multivalue_answer_routing_policy": false });
        ("aws_route53_record", merge_objects(values, extra))
    };
    let geolocation = |continent: &str, country: &str| json!({ "geolocation_routing_policy": [{ "continent": continent, "country": country, "subdivision": "" }] });
    let network =
        |name: &str| json!({ "cidr_routing_policy": [{ "collection_id": "n", "location_name": name }] });
    let (mut sim, diagnostics) = serve_imported(import_resources(&[
        record("geo", "192.0.2.1", geolocation("EU", "")),
        record("geo", "192.0.2.2", geolocation("", "*")),
        record("in", "192.0.2.4", json!({ "failover_routing_policy": [{ "type": "SECONDARY" }] })),
        record(
            "in",
            "192.0.2.3",
            json!({ "failover_routing_policy": [{ "type": "PRIMARY" }], "health_check_id": "c" }),
        ),
        record("some", "192.0.2.5", json!({ "weighted_routing_policy": [{ "weight": 5 }] })),
        record("some", "192.0.2.6", json!({ "weighted_routing_policy": [{ "weight": 0 }] })),
        record("net", "192.0.2.7", network("office")),
        record("net", "192.0.2.8", network("*")),
        record("\\052", "192.0.2.9", json!({ "tomorrow_routing_policy": [{ "x": 1 }] })),
        (
            "aws_route53_cidr_location",
            json!({ "cidr_collection_id": "n", "name": "office", "cidr_blocks": [CLIENT_US] }),
        ),
        (
            "aws_route53_health_check",
            json!({ "id": "c", "type": "HTTP", "port": 0, "resource_path": "/up", "fqdn": "" }),
        ),
        ("aws_route53_traffic_policy_instance", json!({ "name": "tp.example.com" })),
        ("aws_db_instance", json!({ "password": "hunter2" })),
    ]));
    assert_answers(
        &sim,
        &[
            ("geo.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("geo.example.com", "A", CLIENT_IN, "192.0.2.2"),
            ("in.example.com", "A", CLIENT_DE, "192.0.2.3"),
            ("some.example.com", "A", CLIENT_DE, "192.0.2.5"),
            ("net.example.com", "A", CLIENT_US, "192.0.2.7"),
            ("net.example.com", "A", CLIENT_DE, "192.0.2.8"),
            ("any.example.com", "A", CLIENT_DE, "192.0.2.9"),
        ],
    );
    assert_eq!(sim.select_targets("primary", None)[0].spec.check.port, 80);
    mark_down(&mut sim, "primary");
    assert_answers(&sim, &[("in.example.com", "A", CLIENT_DE, "192.0.2.4")]);
    assert_contains_all(
        &diagnostics,
        &[
            "`tomorrow_routing_policy` in `aws_route53_record` is not imported",
            "unsupported resource type `aws_route53_traffic_policy_instance`",
            "not managed by this Terraform configuration",
        ],
    );
}

#[test]
fn google_geo_weighted_and_backup_policies_are_imported() {
    let set = |name: &str, policy: Value| {
        let values = json!({ "managed_zone": "z", "name": format!("{name}.example.com."), "type": "A", "ttl": 30, "routing_policy": [policy] });
        ("google_dns_record_set", values)
    };
    let geo = json!([{ "location": "europe-west1", "rrdatas": ["192.0.2.1"] }, { "location": "asia-northeast1", "rrdatas": ["192.0.2.2"] }]);
    let backup = json!([{ "primary": [{ "external_endpoints": ["192.0.2.3"] }], "backup_geo": geo, "trickle_ratio": 0.1 }]);
    let (mut sim, diagnostics) = serve_imported(import_resources(&[
        (
            "google_dns_managed_zone",
            json!({ "name": "z", "dns_name": "example.com.", "dnssec_config": [{ "state": "on" }] }),
        ),
        set("geo", json!({ "geo": geo, "enable_geo_fencing": true })),
        set(
            "some",
            json!({ "wrr": [{ "weight": 0.9, "rrdatas": ["192.0.2.5"] }, { "weight": 0.1, "rrdatas": ["192.0.2.6"] }] }),
        ),
        set("in", json!({ "primary_backup": backup, "health_check": "https://example.net/c" })),
        (
            "google_compute_health_check",
            json!({ "self_link": "https://example.net/c", "http_health_check": [{ "port": 8080 }] }),
        ),
    ]));
    assert_answers(
        &sim,
        &[
            ("geo.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("geo.example.com", "A", CLIENT_JP, "192.0.2.2"),
            ("in.example.com", "A", CLIENT_JP, "192.0.2.3"),
        ],
    );
    let shares = answer_shares(&sim, "some.example.com", "A");
    assert!(shares["192.0.2.5"] > 80 && shares["192.0.2.6"] > 2, "{shares:?}");
    assert_eq!(sim.select_targets("primary", None)[0].spec.check.port, 8080);
    mark_down(&mut sim, "primary");
    assert_answers(&sim, &[("in.example.com", "A", CLIENT_JP, "192.0.2.2")]);
    assert_contains_all(
        &diagnostics,
        &["`trickle_ratio`", "`enable_geo_fencing`", "`example.com.` is signed"],
    );
}

#[test]
fn traffic_manager_profiles_steer_the_names_that_point_to_them() {
    let profile = |name: &str, method: &str| {
        let monitor = json!({ "protocol": "HTTPS", "port": 8443, "path": "/up", "expected_status_code_ranges": ["200-202"],
            "custom_header": [{ "name": "Host", "value": "edge.example.com" }] });
        let values = json!({ "id": format!("/p/{name}"), "name": name, "traffic_routing_method": method, "max_return": 2,
            "dns_config": [{ "relative_name": name, "ttl": 30 }], "monitor_config": [monitor] });
        ("azurerm_traffic_manager_profile", values)
    };
    let endpoint = |profile: &str, name: &str, target: &str, extra: Value| {
        let values =
            json!({ "profile_id": format!("/P/{profile}"), "name": name, "target": target, "enabled": true });
        ("azurerm_traffic_manager_external_endpoint", merge_objects(values, extra))
    };
    let imported = import_resources(&[
        (
            "azurerm_dns_cname_record",
            json!({ "zone_name": "example.com", "name": "www", "ttl": 300, "record": "geo.trafficmanager.net" }),
        ),
        (
            "azurerm_dns_a_record",
            json!({ "zone_name": "example.com", "name": "@", "ttl": 300, "target_resource_id": "/p/near" }),
        ),
        (
            "azurerm_dns_mx_record",
            json!({ "zone_name": "example.com", "name": "@", "ttl": 300, "record": [{ "preference": "5", "exchange": "mx.example.net" }] }),
        ),
        profile("geo", "Geographic"),
        endpoint("geo", "world", "cdn.example.net", json!({ "geo_mappings": ["WORLD"] })),
        endpoint("geo", "east", "192.0.2.9", json!({ "geo_mappings": ["GEO-ME", "GEO-AP", "GB"] })),
        (
            "azurerm_traffic_manager_nested_endpoint",
            json!({ "profile_id": "/p/geo", "name": "eu", "target_resource_id": "/p/eu", "geo_mappings": ["GEO-EU"] }),
        ),
        profile("eu", "Priority"),
        endpoint("eu", "second", "192.0.2.2", json!({ "priority": 10 })),
        endpoint("eu", "off", "192.0.2.3", json!({ "priority": 1, "enabled": false })),
        (
            "azurerm_traffic_manager_endpoint",
            json!({ "profile_name": "eu", "name": "first", "target": "192.0.2.1", "priority": 2 }),
        ),
        profile("near", "Performance"),
        endpoint("near", "us", "192.0.2.4", json!({ "endpoint_location": "East US" })),
        (
            "azurerm_traffic_manager_azure_endpoint",
            json!({ "profile_id": "/p/near", "name": "jp", "target_resource_id": "/ip" }),
        ),
        ("azurerm_public_ip", json!({ "id": "/ip", "ip_address": "192.0.2.5", "location": "japaneast" })),
        profile("net", "Subnet"),
        endpoint(
            "net",
            "office",
            "192.0.2.6",
            json!({ "subnet": [{ "first": "8.8.7.0", "last": "8.8.9.255", "scope": 0 }] }),
        ),
        endpoint("net", "rest", "192.0.2.7", json!({})),
        profile("some", "Weighted"),
        endpoint("some", "big", "a.example.net", json!({ "weight": 90 })),
        endpoint("some", "small", "b.example.net", json!({ "weight": 10 })),
    ]);
    assert_contains_all(
        &generated_file(&imported, "clusters.toml"),
        &["port = 8443", "host = \"edge.example.com\"", "\"200-202\"", "[\"8.8.7.0/24\", \"8.8.8.0/23\"]"],
    );
    let (mut sim, diagnostics) = serve_imported(imported);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_GB, "192.0.2.9"),
            ("www.example.com", "A", CLIENT_IR, "192.0.2.9"),
            ("www.example.com", "A", CLIENT_AU, "192.0.2.9"),
            ("www.example.com", "A", CLIENT_BR, "cdn.example.net"),
            ("example.com", "A", CLIENT_BR, "192.0.2.4"),
            ("example.com", "A", CLIENT_JP, "192.0.2.5"),
            ("net.trafficmanager.net", "A", CLIENT_US, "192.0.2.6"),
            ("net.trafficmanager.net", "A", CLIENT_DE, "192.0.2.7"),
        ],
    );
    assert_eq!(query_records(&sim, "example.com", "MX"), ["example.com. 300 MX 5 mx.example.net."]);
    assert!(answer_shares(&sim, "some.trafficmanager.net", "A")["a.example.net"] > 80);
    mark_down(&mut sim, "first");
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.2")]);
    assert_contains_all(
        &diagnostics,
        &["endpoint `off` is disabled", "no record in the input files points to `net.trafficmanager.net`"],
    );
}

#[test]
fn cloudflare_load_balancers_import_the_same_before_and_since_version_5() {
    let before_v5 = json!({ "default_pool_ids": ["us", "eu"], "fallback_pool_id": "us", "country_pools": [{ "country": "GB", "pool_ids": ["us"] }],
        "region_pools": [{ "region": "WEU", "pool_ids": ["eu"] }], "pop_pools": [{ "pop": "LAX", "pool_ids": ["us"] }] });
    let since_v5 = json!({ "default_pools": ["us", "eu"], "fallback_pool": "us", "country_pools": { "GB": ["us"] },
        "region_pools": { "WEU": ["eu"] }, "pop_pools": { "LAX": ["us"] } });
    let hosts = [
        json!([{ "header": "Host", "values": ["edge.example.com"] }]),
        json!({ "Host": ["edge.example.com"] }),
    ];
    let records = [("cloudflare_record", "value"), ("cloudflare_dns_record", "content")];
    for ((pools, host), (record, content)) in [before_v5, since_v5].into_iter().zip(hosts).zip(records) {
        let origin = |address: &str, enabled: bool| json!({ "name": address, "address": address, "enabled": enabled, "weight": 1 });
        let pool = |id: &str, origins: Value| {
            (
                "cloudflare_load_balancer_pool",
                json!({ "id": id, "name": id, "monitor": "m", "origins": origins }),
            )
        };
        let weights = json!({ "default_weight": 0.1, "pool_weights": { "eu": 0.9 } });
        let balancer = |name: &str, extra: Value| {
            (
                "cloudflare_load_balancer",
                merge_objects(
                    merge_objects(
                        json!({ "zone_id": "z", "name": name, "steering_policy": "" }),
                        pools.clone(),
                    ),
                    extra,
                ),
            )
        };
        let imported = import_resources(&[
            balancer("play.example.com", json!({ "session_affinity": "cookie", "proxied": true })),
            balancer("some.example.com", json!({ "steering_policy": "random", "random_steering": weights })),
            pool(
                "us",
                json!([origin("192.0.2.1", true), origin("192.0.2.2", true), origin("192.0.2.3", false)]),
            ),
            pool("eu", json!([origin("192.0.2.4", true)])),
            (
                "cloudflare_load_balancer_monitor",
                json!({ "id": "m", "type": "http", "method": "HEAD", "expected_codes": "2xx", "header": host }),
            ),
            (
                record,
                json!({ "zone_id": "z", "name": "say.example.com", "type": "TXT", "ttl": 1, content: "a; b" }),
            ),
        ]);
        assert_contains_all(
            &generated_file(&imported, "clusters.toml"),
            &["method = \"HEAD\"", "host = \"edge.example.com\"", "\"200-299\""],
        );
        let (mut sim, diagnostics) = serve_imported(imported);
        let us = "192.0.2.1 192.0.2.2";
        assert_answers(
            &sim,
            &[
                ("play.example.com", "A", CLIENT_DE, "192.0.2.4"),
                ("play.example.com", "A", CLIENT_GB, us),
                ("play.example.com", "A", CLIENT_IN, us),
            ],
        );
        assert!(answer_shares(&sim, "some.example.com", "A")["192.0.2.4"] > 80);
        assert_contains_all(&query_records(&sim, "say.example.com", "TXT").concat(), &["300 TXT", "a; b"]);
        mark_down(&mut sim, "eu");
        assert_answers(&sim, &[("play.example.com", "A", CLIENT_DE, us)]);
        assert_contains_all(
            &diagnostics,
            &["`pop_pools`", "`session_affinity`", "is proxied by Cloudflare", "assuming `example.com.`"],
        );
    }
}

#[test]
fn state_file_is_imported_without_leaking_secrets_in_diagnostics() {
    let resource = |kind: &str, attributes: Value| json!({ "mode": "managed", "type": kind, "name": "r", "instances": [{ "attributes": attributes }] });
    let record = json!({ "zone_id": "Z", "name": "www", "type": "A", "ttl": 60, "records": ["192.0.2.1"], "odd": "hunter2" });
    let state = json!({ "version": 4, "resources": [resource("aws_route53_record", record)] }).to_string();
    let directory = write_temp_dir(&[
        ("terraform.tfstate", state.as_bytes()),
        ("main.tf", b"resource \"a\" \"b\" {}"),
        ("plan", b"PK\x03\x04"),
    ]);
    let run_import = |args: &[&str]| {
        let run = run_steerdns(directory.path(), &[&["import", "terraform"], args].concat());
        (run.status.success(), String::from_utf8(run.stdout).unwrap())
    };
    let (succeeded, without_zone) = run_import(&["terraform.tfstate"]);
    assert!(!succeeded && without_zone.contains("`--zone`"), "{without_zone}");
    let (succeeded, with_zone) = run_import(&["terraform.tfstate", "--zone", "example.com"]);
    assert!(succeeded && with_zone.contains("`odd`") && !with_zone.contains("hunter2"), "{with_zone}");
    assert!(
        fs::read_to_string(directory.path().join("imported/zones/example.com.zone"))
            .unwrap()
            .contains("192.0.2.1")
    );
    for file in ["main.tf", "plan"] {
        assert_contains_all(&run_import(&[file]).1, &["terraform show -json"]);
    }
}
