//! Terraform: states and plans with resources of AWS, Google Cloud, Azure and Cloudflare.

use serde_json::{Value, json};

use super::*;

/// What `terraform show -json` writes of a state with these types and values, in a module within a module.
fn state(resources: &[(&str, Value)]) -> String {
    let resource = |(at, (kind, values)): (usize, &(&str, Value))| json!({ "mode": "managed", "type": kind, "name": "r", "index": at, "values": values });
    let inner = json!({ "address": "module.a.module.b", "resources": resources.iter().enumerate().map(resource).collect::<Vec<_>>() });
    json!({ "format_version": "1.0", "values": { "root_module": { "child_modules": [{ "address": "module.a", "child_modules": [inner] }] } } })
        .to_string()
}

fn of(resources: &[(&str, Value)]) -> Result<ImportOutput, Vec<Diagnostic>> {
    written(ImportFormat::Terraform, &[("state.json", &state(resources))])
}

/// A table with the keys of two.
fn with(mut table: Value, more: Value) -> Value {
    table.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    table
}

fn kill(world: &mut World, cluster: &str) {
    world.targets(cluster, None).iter().for_each(|target| world.down(target));
}

#[test]
fn a_plan_of_new_resources_has_its_zones_checks_and_pools_by_their_references() {
    let imported = imported(ImportFormat::Terraform, &["terraform/plan.json"], None);
    tells(&text_of(&imported, "example.com.zone"), &["\"one\" \"two\"", "\"v=spf1 -all\""]);
    let (mut world, remarks) = started(imported);
    gets(
        &world,
        &[
            ("play.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "A", AMERICAN, "192.0.2.2"),
            ("play.example.net", "A", GERMAN, "203.0.113.2"),
            ("play.example.net", "A", INDIAN, "203.0.113.1"),
        ],
    );
    assert!(
        asked(&world, "db.example.com", "A", GERMAN).starts_with("NXDOMAIN"),
        "the private zone is not published"
    );
    assert_eq!(
        ["eu-central-1", "us-east-1"].map(|key| world.targets(key, None)[0].spec.check.port),
        [1935, 1936]
    );
    kill(&mut world, "eu");
    gets(&world, &[("play.example.net", "A", GERMAN, "203.0.113.1")]);
    tells(
        &remarks,
        &[
            "(aws_route53_record.new):1:1: warning: the plan knows `records` only after",
            "the private zone `example.com.`",
        ],
    );
}

#[test]
fn route53s_routing_policies_are_those_of_its_own_lists() {
    let record = |name: &str, address: &str, more: Value| {
        let values = json!({ "zone_id": "Z1", "name": name, "fqdn": format!("{name}.example.com"), "type": "A", "ttl": 60, "alias": [],
            "records": [address], "set_identifier": address, "health_check_id": "", "multivalue_answer_routing_policy": false });
        ("aws_route53_record", with(values, more))
    };
    let place = |continent: &str, country: &str| json!({ "geolocation_routing_policy": [{ "continent": continent, "country": country, "subdivision": "" }] });
    let network =
        |name: &str| json!({ "cidr_routing_policy": [{ "collection_id": "n", "location_name": name }] });
    let (mut world, remarks) = started(of(&[
        record("geo", "192.0.2.1", place("EU", "")),
        record("geo", "192.0.2.2", place("", "*")),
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
            json!({ "cidr_collection_id": "n", "name": "office", "cidr_blocks": [AMERICAN] }),
        ),
        (
            "aws_route53_health_check",
            json!({ "id": "c", "type": "HTTP", "port": 0, "resource_path": "/up", "fqdn": "" }),
        ),
        ("aws_route53_traffic_policy_instance", json!({ "name": "tp.example.com" })),
        ("aws_db_instance", json!({ "password": "hunter2" })),
    ]));
    gets(
        &world,
        &[
            ("geo.example.com", "A", GERMAN, "192.0.2.1"),
            ("geo.example.com", "A", INDIAN, "192.0.2.2"),
            ("in.example.com", "A", GERMAN, "192.0.2.3"),
            ("some.example.com", "A", GERMAN, "192.0.2.5"),
            ("net.example.com", "A", AMERICAN, "192.0.2.7"),
            ("net.example.com", "A", GERMAN, "192.0.2.8"),
            ("any.example.com", "A", GERMAN, "192.0.2.9"),
        ],
    );
    assert_eq!(world.targets("primary", None)[0].spec.check.port, 80);
    kill(&mut world, "primary");
    gets(&world, &[("in.example.com", "A", GERMAN, "192.0.2.4")]);
    tells(
        &remarks,
        &[
            "`tomorrow_routing_policy` cannot be",
            "`aws_route53_traffic_policy_instance` are not read",
            "managed elsewhere",
        ],
    );
}

#[test]
fn googles_policies_are_regions_weights_and_a_backup() {
    let set = |name: &str, policy: Value| {
        let values = json!({ "managed_zone": "z", "name": format!("{name}.example.com."), "type": "A", "ttl": 30, "routing_policy": [policy] });
        ("google_dns_record_set", values)
    };
    let geo = json!([{ "location": "europe-west1", "rrdatas": ["192.0.2.1"] }, { "location": "asia-northeast1", "rrdatas": ["192.0.2.2"] }]);
    let backup = json!([{ "primary": [{ "external_endpoints": ["192.0.2.3"] }], "backup_geo": geo, "trickle_ratio": 0.1 }]);
    let (mut world, remarks) = started(of(&[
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
    gets(
        &world,
        &[
            ("geo.example.com", "A", GERMAN, "192.0.2.1"),
            ("geo.example.com", "A", JAPANESE, "192.0.2.2"),
            ("in.example.com", "A", JAPANESE, "192.0.2.3"),
        ],
    );
    let shares = shares(&world, "some.example.com", "A");
    assert!(shares["192.0.2.5"] > 80 && shares["192.0.2.6"] > 2, "{shares:?}");
    assert_eq!(world.targets("primary", None)[0].spec.check.port, 8080);
    kill(&mut world, "primary");
    gets(&world, &[("in.example.com", "A", JAPANESE, "192.0.2.2")]);
    tells(&remarks, &["`trickle_ratio`", "`enable_geo_fencing`", "is signed there"]);
}

#[test]
fn traffic_managers_profiles_steer_the_names_that_lead_to_them() {
    let profile = |name: &str, method: &str| {
        let monitor = json!({ "protocol": "HTTPS", "port": 8443, "path": "/up", "expected_status_code_ranges": ["200-202"],
            "custom_header": [{ "name": "Host", "value": "edge.example.com" }] });
        let values = json!({ "id": format!("/p/{name}"), "name": name, "traffic_routing_method": method, "max_return": 2,
            "dns_config": [{ "relative_name": name, "ttl": 30 }], "monitor_config": [monitor] });
        ("azurerm_traffic_manager_profile", values)
    };
    let endpoint = |profile: &str, name: &str, target: &str, more: Value| {
        let values =
            json!({ "profile_id": format!("/P/{profile}"), "name": name, "target": target, "enabled": true });
        ("azurerm_traffic_manager_external_endpoint", with(values, more))
    };
    let imported = of(&[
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
    tells(
        &text_of(&imported, "clusters.toml"),
        &["port = 8443", "host = \"edge.example.com\"", "\"200-202\"", "[\"8.8.7.0/24\", \"8.8.8.0/23\"]"],
    );
    let (mut world, remarks) = started(imported);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "A", BRITISH, "192.0.2.9"),
            ("www.example.com", "A", IRANIAN, "192.0.2.9"),
            ("www.example.com", "A", AUSTRALIAN, "192.0.2.9"),
            ("www.example.com", "A", BRAZILIAN, "cdn.example.net"),
            ("example.com", "A", BRAZILIAN, "192.0.2.4"),
            ("example.com", "A", JAPANESE, "192.0.2.5"),
            ("net.trafficmanager.net", "A", AMERICAN, "192.0.2.6"),
            ("net.trafficmanager.net", "A", GERMAN, "192.0.2.7"),
        ],
    );
    assert_eq!(answers(&world, "example.com", "MX"), ["example.com. 300 MX 5 mx.example.net."]);
    assert!(shares(&world, "some.trafficmanager.net", "A")["a.example.net"] > 80);
    kill(&mut world, "first");
    gets(&world, &[("www.example.com", "A", GERMAN, "192.0.2.2")]);
    tells(
        &remarks,
        &["the endpoint `off` is disabled", "no record of these files leads to `net.trafficmanager.net`"],
    );
}

#[test]
fn cloudflares_load_balancers_mean_the_same_before_and_from_version_5_on() {
    let before = json!({ "default_pool_ids": ["us", "eu"], "fallback_pool_id": "us", "country_pools": [{ "country": "GB", "pool_ids": ["us"] }],
        "region_pools": [{ "region": "WEU", "pool_ids": ["eu"] }], "pop_pools": [{ "pop": "LAX", "pool_ids": ["us"] }] });
    let since = json!({ "default_pools": ["us", "eu"], "fallback_pool": "us", "country_pools": { "GB": ["us"] },
        "region_pools": { "WEU": ["eu"] }, "pop_pools": { "LAX": ["us"] } });
    let hosts = [
        json!([{ "header": "Host", "values": ["edge.example.com"] }]),
        json!({ "Host": ["edge.example.com"] }),
    ];
    let records = [("cloudflare_record", "value"), ("cloudflare_dns_record", "content")];
    for ((pools, host), (record, content)) in [before, since].into_iter().zip(hosts).zip(records) {
        let origin = |address: &str, enabled: bool| json!({ "name": address, "address": address, "enabled": enabled, "weight": 1 });
        let pool = |id: &str, origins: Value| {
            (
                "cloudflare_load_balancer_pool",
                json!({ "id": id, "name": id, "monitor": "m", "origins": origins }),
            )
        };
        let weights = json!({ "default_weight": 0.1, "pool_weights": { "eu": 0.9 } });
        let balancer = |name: &str, more: Value| {
            (
                "cloudflare_load_balancer",
                with(
                    with(json!({ "zone_id": "z", "name": name, "steering_policy": "" }), pools.clone()),
                    more,
                ),
            )
        };
        let imported = of(&[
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
        tells(
            &text_of(&imported, "clusters.toml"),
            &["method = \"HEAD\"", "host = \"edge.example.com\"", "\"200-299\""],
        );
        let (mut world, remarks) = started(imported);
        let us = "192.0.2.1 192.0.2.2";
        gets(
            &world,
            &[
                ("play.example.com", "A", GERMAN, "192.0.2.4"),
                ("play.example.com", "A", BRITISH, us),
                ("play.example.com", "A", INDIAN, us),
            ],
        );
        assert!(shares(&world, "some.example.com", "A")["192.0.2.4"] > 80);
        tells(&answers(&world, "say.example.com", "TXT").concat(), &["300 TXT", "a; b"]);
        kill(&mut world, "eu");
        gets(&world, &[("play.example.com", "A", GERMAN, us)]);
        tells(&remarks, &["`pop_pools` and `session_affinity`", "is `proxied`", "`example.com.` is a guess"]);
    }
}

#[test]
fn a_stored_state_is_read_and_no_remark_shows_its_secrets() {
    let resource = |kind: &str, attributes: Value| json!({ "mode": "managed", "type": kind, "name": "r", "instances": [{ "attributes": attributes }] });
    let record = json!({ "zone_id": "Z", "name": "www", "type": "A", "ttl": 60, "records": ["192.0.2.1"], "odd": "hunter2" });
    let state = json!({ "version": 4, "resources": [resource("aws_route53_record", record)] }).to_string();
    let directory = laid(&[
        ("terraform.tfstate", state.as_bytes()),
        ("main.tf", b"resource \"a\" \"b\" {}"),
        ("plan", b"PK\x03\x04"),
    ]);
    let said = |words: &[&str]| {
        let run = steerdns(directory.path(), &[&["import", "terraform"], words].concat());
        (run.status.success(), String::from_utf8(run.stdout).unwrap())
    };
    let (is_done, without_zone) = said(&["terraform.tfstate"]);
    assert!(!is_done && without_zone.contains("`--zone`"), "{without_zone}");
    let (is_done, with_zone) = said(&["terraform.tfstate", "--zone", "example.com"]);
    assert!(is_done && with_zone.contains("`odd`") && !with_zone.contains("hunter2"), "{with_zone}");
    assert!(
        fs::read_to_string(directory.path().join("imported/zones/example.com.zone"))
            .unwrap()
            .contains("192.0.2.1")
    );
    for file in ["main.tf", "plan"] {
        tells(&said(&[file]).1, &["terraform show -json"]);
    }
}
