//! Tests imports from Route 53 against its documented failover rules, and that nothing is dropped silently.

use serde_json::{Value, json};

use super::accounting::{SourceAddition, assert_additions_are_reported, json_additions, line_additions};
use super::route53::record_sets_json;
use super::*;

/// Returns the output of `aws route53 list-health-checks` with the HTTP check `c`, to whose configuration
/// `extra` is added.
fn health_checks_json(extra: &Value) -> String {
    let mut config = json!({ "Type": "HTTP", "Port": 80 });
    config.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
    json!({ "HealthChecks": [{ "Id": "c", "HealthCheckConfig": config }] }).to_string()
}

/// Imports and serves `records` with the health check `c`. Also returns the diagnostics.
fn serve_records(records: &[(&str, &str, Value)], check: &Value) -> (SimServer, String) {
    let (records, checks) = (record_sets_json(records), health_checks_json(check));
    serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records), ("checks.json", &checks)]))
}

#[test]
fn record_without_a_health_check_takes_over_even_if_its_probes_fail() {
    for (mut checked, unchecked) in [
        (json!({ "Failover": "PRIMARY" }), json!({ "Failover": "SECONDARY" })),
        (json!({ "Weight": 200 }), json!({ "Weight": 1 })),
        (json!({ "MultiValueAnswer": true }), json!({ "MultiValueAnswer": true })),
        (json!({ "Region": "eu-central-1" }), json!({ "Region": "us-east-1" })),
        (json!({ "GeoLocation": { "CountryCode": "DE" } }), json!({ "GeoLocation": { "CountryCode": "*" } })),
    ] {
        checked["HealthCheckId"] = json!("c");
        let records = [("play", "192.0.2.2", unchecked), ("play", "192.0.2.1", checked)];
        let (mut sim, diagnostics) = serve_records(&records, &json!({}));
        assert!(
            sim.select_targets("all", None).iter().all(|target| target.spec.check.port == 80),
            "{records:?}"
        );
        fail_addresses(&mut sim, &[1, 2]);
        assert_eq!(resolve_name(&sim, "play.example.com", "A", CLIENT_DE), "192.0.2.2", "{records:?}");
        assert_contains_all(&diagnostics, &["treats them as always healthy"]);
    }
}

#[test]
fn secondary_alias_to_a_static_record_takes_over() {
    let records = [
        ("play", "192.0.2.1", json!({ "Failover": "PRIMARY", "HealthCheckId": "c" })),
        ("play", "spare", json!({ "Failover": "SECONDARY" })),
        ("spare", "192.0.2.2", json!({})),
    ];
    let (mut sim, _) = serve_records(&records, &json!({}));
    assert_answers(&sim, &[("play.example.com", "A", CLIENT_DE, "192.0.2.1")]);
    fail_addresses(&mut sim, &[1, 2]);
    assert_answers(&sim, &[("play.example.com", "A", CLIENT_DE, "192.0.2.2")]);
}

#[test]
fn clients_leave_their_region_only_when_its_standby_is_down_too() {
    for [primary, standby] in [
        [json!({ "Failover": "PRIMARY" }), json!({ "Failover": "SECONDARY" })],
        [json!({ "Weight": 1 }), json!({ "Weight": 0 })],
    ] {
        let records = [
            ("play", "eu", json!({ "Region": "eu-central-1" })),
            ("play", "us", json!({ "Region": "us-east-1" })),
            ("eu", "192.0.2.12", standby.clone()),
            ("eu", "192.0.2.11", primary.clone()),
            ("us", "192.0.2.22", standby),
            ("us", "192.0.2.21", primary),
        ];
        let (mut sim, _) = serve_imported(import_in_memory(
            ImportFormat::Route53,
            &[("z.json", &record_sets_json(&records))],
        ));
        for last_byte in [11, 12, 21, 22] {
            let answer = resolve_name(&sim, "play.example.com", "A", CLIENT_DE);
            assert_eq!(answer, format!("192.0.2.{last_byte}"), "{records:?}");
            fail_addresses(&mut sim, &[last_byte]);
        }
    }
}

#[test]
fn network_fails_over_to_the_default_but_the_default_not_to_the_network() {
    let policy =
        |location: &str| json!({ "CidrRoutingConfig": { "LocationName": location }, "HealthCheckId": "c" });
    let records =
        record_sets_json(&[("play", "192.0.2.1", policy("carrier")), ("play", "192.0.2.2", policy("*"))]);
    let checks = health_checks_json(&json!({}));
    let blocks = json!({ "CidrBlocks": [{ "CidrBlock": CLIENT_DE, "LocationName": "carrier" }] }).to_string();
    let files = [("z.json", &*records), ("checks.json", &*checks), ("blocks.json", &*blocks)];

    let play = "play.example.com";
    for (down, carrier_answer) in [(1, "192.0.2.2"), (2, "192.0.2.1")] {
        let (mut sim, _) = serve_imported(import_in_memory(ImportFormat::Route53, &files));
        fail_addresses(&mut sim, &[down]);
        assert_answers(&sim, &[(play, "A", CLIENT_DE, carrier_answer), (play, "A", CLIENT_US, "192.0.2.2")]);
    }
}

#[test]
fn sites_stay_dual_stack_if_only_ipv4_has_a_standby() {
    let europe = json!({ "GeoLocation": { "ContinentCode": "EU" } });
    let elsewhere = json!({ "GeoLocation": { "CountryCode": "*" } });
    let primary = json!({ "Failover": "PRIMARY" });
    let with_ipv6 = |policy: &Value, address: Option<&str>| {
        let mut record = policy.clone();
        record["Type"] = json!("AAAA");
        if let Some(address) = address {
            record["ResourceRecords"] = json!([{ "Value": address }]);
        }
        record
    };
    let records = record_sets_json(&[
        ("play", "eu", with_ipv6(&europe, None)),
        ("play", "192.0.2.9", with_ipv6(&elsewhere, Some("2001:db8::9"))),
        ("eu", "192.0.2.1", with_ipv6(&primary, Some("2001:db8::1"))),
        ("play", "eu", europe),
        ("play", "192.0.2.9", elsewhere),
        ("eu", "192.0.2.1", primary),
        ("eu", "192.0.2.2", json!({ "Failover": "SECONDARY" })),
    ]);
    let imported = import_in_memory(ImportFormat::Route53, &[("z.json", &records)]);
    let nodes = [r#"["192.0.2.1", "2001:db8::1"]"#, r#"["192.0.2.9", "2001:db8::9"]"#];
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &nodes);
}

#[test]
fn latency_records_below_latency_records_are_reported() {
    let records = [
        ("play", "eu", json!({ "Region": "eu-central-1" })),
        ("eu", "192.0.2.1", json!({ "Region": "eu-central-1", "HealthCheckId": "c" })),
        ("eu", "192.0.2.2", json!({ "Region": "eu-west-2", "HealthCheckId": "c" })),
    ];
    assert_contains_all(&serve_records(&records, &json!({})).1, &["`play.example.com.` has nested latency"]);
}

#[test]
fn alias_that_does_not_evaluate_target_health_is_reported() {
    let alias = json!({ "DNSName": "eu.example.com.", "EvaluateTargetHealth": false });
    let records = [
        ("play", "eu", json!({ "Failover": "PRIMARY", "AliasTarget": alias })),
        ("play", "192.0.2.2", json!({ "Failover": "SECONDARY" })),
        ("eu", "192.0.2.1", json!({ "Weight": 1, "HealthCheckId": "c" })),
    ];
    assert_contains_all(&serve_records(&records, &json!({})).1, &["`EvaluateTargetHealth` turned off"]);
}

#[test]
fn health_check_that_probes_another_endpoint_is_reported() {
    let records = [
        ("play", "192.0.2.1", json!({ "Failover": "PRIMARY", "HealthCheckId": "c" })),
        ("monitor", "192.0.2.80", json!({})),
        ("origin", "192.0.2.1", json!({})),
    ];
    let host = |name: &str| json!({ "FullyQualifiedDomainName": name });
    for (check, reported) in [
        (host("monitor.example.com"), Some("the host `monitor.example.com`")),
        (host("status.example.net"), Some("the host `status.example.net`")),
        (host("play.example.com"), Some("the host `play.example.com`")),
        (json!({ "IPAddress": "192.0.2.80" }), Some("`192.0.2.80`")),
        (host("Origin.example.com."), None),
        (json!({ "IPAddress": "192.0.2.1", "FullyQualifiedDomainName": "monitor.example.com" }), None),
    ] {
        let (_, diagnostics) = serve_records(&records, &check);
        let expected = format!("health check `c` probes {}", reported.unwrap_or_default());
        assert_eq!(diagnostics.contains(&expected), reported.is_some(), "{check}: {diagnostics}");
    }
}

#[test]
fn rules_beyond_the_limit_are_reported_and_the_default_is_kept() {
    let policy = |location: &str| json!({ "SetIdentifier": "same", "CidrRoutingConfig": { "LocationName": location } });
    let mut records: Vec<_> =
        (0..1005).map(|number| ("play", "192.0.2.1", policy(&format!("l{number}")))).collect();
    records.push(("play", "192.0.2.2", policy("*")));
    let block = |number: usize| json!({ "CidrBlock": format!("10.{}.{}.0/24", number / 256, number % 256), "LocationName": format!("l{number}") });
    let blocks = json!({ "CidrBlocks": (0..1005).map(block).collect::<Vec<_>>() }).to_string();
    let imported = import_in_memory(
        ImportFormat::Route53,
        &[("z.json", &record_sets_json(&records)), ("blocks.json", &blocks)],
    );
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["192.0.2.2"]);
    let diagnostics = render_diagnostics(&imported.unwrap().diagnostics, DiagnosticFormat::Short);
    assert_contains_all(&diagnostics, &["`play.example.com.` has more than 1000 routing rules"]);
}

#[test]
fn unknown_key_or_record_anywhere_is_reported() {
    let records = record_sets_json(&[
        ("a", "192.0.2.1", json!({ "GeoLocation": { "CountryCode": "*" }, "HealthCheckId": "c" })),
        (
            "b",
            "a",
            json!({ "GeoProximityLocation": { "Coordinates": { "Latitude": "1", "Longitude": "2" } } }),
        ),
        ("c", "192.0.2.2", json!({ "CidrRoutingConfig": { "CollectionId": "n", "LocationName": "office" } })),
    ]);
    let checks = health_checks_json(&json!({}));
    let blocks =
        json!({ "CidrBlocks": [{ "CidrBlock": "10.0.0.0/8", "LocationName": "office" }] }).to_string();
    let files = [("z.json", &*records), ("checks.json", &*checks), ("blocks.json", &*blocks)];
    for (name, text) in files {
        assert_additions_are_reported(ImportFormat::Route53, &files, name, &json_additions(text, &[]));
    }
}

#[test]
fn unknown_attribute_or_record_in_a_cli53_export_is_reported() {
    let export = "$ORIGIN example.com.\n\
        @ 900 IN SOA ns.example.net. h.example.net. 1 7200 900 1209600 60\n@ 900 IN NS ns.example.net.\n\
        play 60 IN A 192.0.2.1 ; AWS routing=\"WEIGHTED\" weight=1 identifier=\"a b\"\n\
        play 60 IN A 192.0.2.2 ; AWS routing=\"WEIGHTED\" weight=1 identifier=\"a b\"\n\
        www 86400 AWS ALIAS A play $self false\n";
    let mut additions = line_additions(export, "KEY.example.com. 60 IN KEYKEY data");
    for line in export.lines().skip(2) {
        let marker = if line.contains("; AWS") { "" } else { " ; AWS" };
        let text = export.replace(line, &format!("{line}{marker} tomorrow=\"1\""));
        additions.push(SourceAddition { location: line.into(), text });
    }
    assert_additions_are_reported(ImportFormat::Route53, &[("export.txt", export)], "export.txt", &additions);
}
