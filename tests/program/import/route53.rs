//! Tests imports from Route 53: single and nested routing policies, and health checks.

use serde_json::{Value, json};
use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_import::ImportFormat;

use super::{
    CLIENT_DE, CLIENT_GB, CLIENT_MY, CLIENT_US, IMPORT_CASES, answer_shares, assert_answers, find_omissions,
    generated_file, import_and_serve, import_in_memory, resolve_name, serve_imported,
};

#[test]
fn routing_policies_become_clusters_and_rules() {
    let (sim, _) = import_and_serve(ImportFormat::Route53, IMPORT_CASES[4].1);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_DE, "198.51.100.1"),
            ("play.example.com", "AAAA", CLIENT_MY, "2001:db8::3"),
            ("alias.example.com", "A", CLIENT_US, "198.51.100.2"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_GB, "192.0.2.2"),
            ("www.example.com", "A", CLIENT_MY, "192.0.2.4"),
            ("ingest.example.com", "A", CLIENT_MY, "203.0.113.1"),
            ("any.example.com", "A", CLIENT_DE, "192.0.2.71 192.0.2.72"),
            ("near.example.com", "A", "196.216.2.0/24", "192.0.2.82"),
            ("office.example.com", "A", CLIENT_MY, "192.0.2.91"),
            ("office.example.com", "A", CLIENT_DE, "192.0.2.92"),
            ("x.docs.example.com", "A", CLIENT_DE, "192.0.2.80"),
            ("cdn.example.com", "A", CLIENT_DE, "d111111abcdef8.cloudfront.net"),
        ],
    );
    let nodes = sim.snapshot.plan.inventory.clusters.iter().flat_map(|cluster| &cluster.nodes);
    assert_eq!(
        nodes.filter(|node| node.static_override.is_some()).count(),
        2,
        "weight 0, and the unchecked secondary"
    );
}

/// Builds the output of `aws route53 list-resource-record-sets` for example.com from (name, address or alias
/// target, extra fields).
pub(super) fn record_sets_json(records: &[(&str, &str, Value)]) -> String {
    let fqdn = |name: &str| format!("{name}.example.com.");
    let sets = records.iter().map(|(name, target, extra)| {
        let mut record = json!({ "Name": fqdn(name), "Type": "A", "SetIdentifier": target });
        let values = match target.starts_with("192.") {
            true => json!({ "TTL": 60, "ResourceRecords": [{ "Value": target }] }),
            false => json!({ "AliasTarget": { "DNSName": fqdn(target) } }),
        };
        for part in [&values, extra] {
            record.as_object_mut().unwrap().extend(part.as_object().unwrap().clone());
        }
        record
    });
    let soa = json!({
        "Name": "example.com.", "Type": "SOA", "TTL": 60,
        "ResourceRecords": [{ "Value": "ns.example.net. h.example.com. 1 7200 900 1209600 60" }],
    });
    let ns = json!({
        "Name": "example.com.", "Type": "NS", "TTL": 60, "ResourceRecords": [{ "Value": "ns.example.net." }],
    });
    let all: Vec<Value> = [soa, ns].into_iter().chain(sets).collect();
    json!({ "ResourceRecordSets": all }).to_string()
}

#[test]
fn alias_to_weighted_records_keeps_their_weights() {
    let records = record_sets_json(&[
        ("live", "eu", json!({ "Region": "eu-central-1" })),
        ("live", "us", json!({ "Region": "us-east-1" })),
        ("eu", "192.0.2.1", json!({ "Weight": 100 })),
        ("eu", "192.0.2.2", json!({ "Weight": 0 })),
        ("us", "192.0.2.11", json!({ "Weight": 30 })),
        ("us", "192.0.2.12", json!({ "Weight": 10 })),
    ]);
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records)]));
    assert_eq!(answer_shares(&sim, "live.example.com", "A").into_keys().collect::<Vec<_>>(), ["192.0.2.1"]);
    assert!(["192.0.2.11", "192.0.2.12"].contains(&&*resolve_name(&sim, "live.example.com", "A", CLIENT_US)));
}

#[test]
fn failover_to_geolocation_records_keeps_geo_routing() {
    let records = record_sets_json(&[
        ("play", "geo", json!({ "Failover": "PRIMARY" })),
        ("play", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("geo", "192.0.2.1", json!({ "GeoLocation": { "ContinentCode": "EU" } })),
        ("geo", "192.0.2.2", json!({ "GeoLocation": { "CountryCode": "*" } })),
        ("odd", "geo", json!({ "Region": "eu-central-1" })),
        ("odd", "192.0.2.9", json!({ "Region": "us-east-1" })),
        ("near", "regions", json!({ "Failover": "PRIMARY" })),
        ("near", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("regions", "192.0.2.11", json!({ "Region": "eu-west-1" })),
        ("regions", "192.0.2.12", json!({ "Region": "us-east-1" })),
        ("plain", "one", json!({ "Failover": "PRIMARY" })),
        ("plain", "192.0.2.250", json!({ "Failover": "SECONDARY" })),
        ("one", "192.0.2.21", json!({ "Weight": 1 })),
    ]);
    let (mut sim, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records)]));
    let play = "play.example.com";
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "192.0.2.1"), (play, "A", CLIENT_US, "192.0.2.2")]);
    assert_answers(
        &sim,
        &[
            ("plain.example.com", "A", "1.128.0.0/16", "192.0.2.21"),
            ("near.example.com", "A", CLIENT_DE, "192.0.2.11"),
            ("near.example.com", "A", CLIENT_US, "192.0.2.12"),
        ],
    );
    let all = sim.select_targets("all", None);
    for target in all.iter().filter(|target| !target.spec.key.address.to_string().ends_with(".250")) {
        sim.bring_down(target);
    }
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "192.0.2.250"), (play, "A", CLIENT_US, "192.0.2.250")]);
    assert_answers(&sim, &[("near.example.com", "A", CLIENT_DE, "192.0.2.250")]);
    assert!(diagnostics.contains("`odd.example.com.` has nested routing policies"), "{diagnostics}");
}

#[test]
fn duplicate_zone_is_rejected_and_both_files_are_named() {
    let (public, private) = (
        record_sets_json(&[("www", "192.0.2.1", json!({}))]),
        record_sets_json(&[("www", "192.0.2.2", json!({}))]),
    );
    let errors =
        import_in_memory(ImportFormat::Route53, &[("public.json", &public), ("private.json", &private)])
            .unwrap_err();
    let text = render_diagnostics(&errors, DiagnosticFormat::Short);
    assert!(
        text.starts_with("private.json:1:")
            && text.contains("`example.com.` is also defined in `public.json`"),
        "{text}"
    );
}

#[test]
fn truncated_record_list_is_rejected() {
    let mut records: Value =
        serde_json::from_str(&record_sets_json(&[("www", "192.0.2.1", json!({}))])).unwrap();
    records["IsTruncated"] = json!(true);
    records["NextRecordName"] = json!("x.example.com.");
    let errors = import_in_memory(ImportFormat::Route53, &[("z.json", &records.to_string())]).unwrap_err();
    let text = render_diagnostics(&errors, DiagnosticFormat::Short);
    assert!(text.contains("truncated (the next record is `x.example.com.`)"), "{text}");
}

#[test]
fn missing_default_location_is_reported() {
    let records =
        record_sets_json(&[("www", "192.0.2.1", json!({ "GeoLocation": { "CountryCode": "KR" } }))]);
    let (_, diagnostics) = serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records)]));
    assert!(
        diagnostics.contains("`www.example.com.` returns no addresses to clients outside"),
        "{diagnostics}"
    );
}

#[test]
fn geolocation_cname_resolves_to_addresses_in_the_zone() {
    let cname = |target: &str, location: Value| {
        json!({ "Name": "www.example.com.", "Type": "CNAME", "SetIdentifier": target, "GeoLocation": location, "TTL": 30,
                "ResourceRecords": [{ "Value": format!("{target}.example.com") }] })
    };
    let mut records: Value = serde_json::from_str(&record_sets_json(&[
        ("eu", "192.0.2.1", json!({})),
        ("us", "192.0.2.2", json!({})),
    ]))
    .unwrap();
    let sets = records["ResourceRecordSets"].as_array_mut().unwrap();
    sets.extend([cname("eu", json!({ "CountryCode": "*" })), cname("us", json!({ "ContinentCode": "NA" }))]);
    let (sim, _) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records.to_string())]));
    let www = "www.example.com";
    assert_answers(&sim, &[(www, "A", CLIENT_DE, "192.0.2.1"), (www, "A", CLIENT_US, "192.0.2.2")]);
}

#[test]
fn geolocation_to_failover_records_keeps_both_policies() {
    // The records that octoDNS creates for a pool with a fallback.
    let records = record_sets_json(&[
        ("www", "pool-na", json!({ "GeoLocation": { "ContinentCode": "NA" } })),
        ("www", "pool-eu", json!({ "GeoLocation": { "CountryCode": "*" } })),
        ("pool-na", "na", json!({ "Failover": "PRIMARY" })),
        ("pool-na", "eu", json!({ "Failover": "SECONDARY" })),
        ("pool-eu", "eu", json!({ "Failover": "PRIMARY" })),
        ("pool-eu", "192.0.2.9", json!({ "Failover": "SECONDARY" })),
        ("na", "192.0.2.1", json!({ "Weight": 1 })),
        ("eu", "192.0.2.2", json!({ "Weight": 1 })),
    ]);
    let (mut sim, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records)]));
    let www = "www.example.com";
    assert_answers(&sim, &[(www, "A", CLIENT_DE, "192.0.2.2"), (www, "A", CLIENT_US, "192.0.2.1")]);
    for target in sim
        .select_targets("all", None)
        .iter()
        .filter(|target| target.spec.key.address.to_string() == "192.0.2.1")
    {
        sim.bring_down(target);
    }
    assert_answers(&sim, &[(www, "A", CLIENT_US, "192.0.2.2")]);
    assert!(find_omissions(&diagnostics).is_empty(), "{diagnostics}");
}

#[test]
fn disabled_health_check_pins_its_nodes() {
    let check = |id: &str, extra: Value| {
        let mut config =
            json!({ "Type": "HTTPS", "FullyQualifiedDomainName": "www.example.com", "Port": 443 });
        config.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        json!({ "Id": id, "HealthCheckConfig": config })
    };
    let checks = json!({ "HealthChecks": [
        check("off", json!({ "Disabled": true })),
        check("out", json!({ "Disabled": true, "Inverted": true })),
        check("not", json!({ "Inverted": true })),
        check("on", json!({})),
    ] });
    let records = record_sets_json(&[
        ("off", "192.0.2.1", json!({ "Failover": "PRIMARY", "HealthCheckId": "off" })),
        ("off", "192.0.2.2", json!({ "Failover": "SECONDARY" })),
        ("out", "192.0.2.11", json!({ "Failover": "PRIMARY", "HealthCheckId": "out" })),
        ("out", "192.0.2.12", json!({ "Failover": "SECONDARY" })),
        ("not", "192.0.2.21", json!({ "Failover": "PRIMARY", "HealthCheckId": "not" })),
        ("not", "192.0.2.22", json!({ "Failover": "SECONDARY" })),
        ("on", "192.0.2.31", json!({ "Failover": "PRIMARY", "HealthCheckId": "on" })),
        ("on", "192.0.2.32", json!({ "Failover": "SECONDARY" })),
    ]);
    let imported = import_in_memory(
        ImportFormat::Route53,
        &[("z.json", &records), ("checks.json", &checks.to_string())],
    );
    let clusters = generated_file(&imported, "clusters.toml");
    assert!(clusters.contains("verify = false"), "Route 53 does not verify certificates: {clusters}");
    let (mut sim, diagnostics) = serve_imported(imported);
    for (name, address) in
        [("off", "192.0.2.1"), ("out", "192.0.2.12"), ("not", "192.0.2.21"), ("on", "192.0.2.31")]
    {
        assert_answers(&sim, &[(&format!("{name}.example.com"), "A", CLIENT_DE, address)]);
    }
    let primaries = sim.select_targets("all", None);
    for target in primaries.iter().filter(|target| target.spec.key.address.to_string().ends_with('1')) {
        sim.bring_down(target);
    }
    for (name, address) in
        [("off", "192.0.2.1"), ("out", "192.0.2.12"), ("not", "192.0.2.21"), ("on", "192.0.2.32")]
    {
        assert_answers(&sim, &[(&format!("{name}.example.com"), "A", CLIENT_DE, address)]);
    }
    assert!(diagnostics.contains("health check `not` is inverted"), "{diagnostics}");
}

#[test]
fn weighted_record_with_several_addresses_is_reported() {
    let mut records: Value =
        serde_json::from_str(&record_sets_json(&[("www", "192.0.2.1", json!({ "Weight": 90 }))])).unwrap();
    records["ResourceRecordSets"][2]["ResourceRecords"] =
        json!([{ "Value": "192.0.2.1" }, { "Value": "192.0.2.2" }]);
    let (_, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Route53, &[("z.json", &records.to_string())]));
    assert!(diagnostics.contains("`www.example.com.` has a weighted group"), "{diagnostics}");
}
