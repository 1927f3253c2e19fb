//! Tests names that point to other names in the imported zones, and are replaced by their addresses.

use serde_json::{Value, json};

use super::route53::record_sets_json;
use super::*;

/// The check `own` probes port 81, and `pool` probes port 82.
const CHECKS: &str = r#"{ "HealthChecks": [
    { "Id": "own", "HealthCheckConfig": { "Type": "TCP", "Port": 81, "RequestInterval": 10 } },
    { "Id": "pool", "HealthCheckConfig": { "Type": "TCP", "Port": 82, "RequestInterval": 10 } }
] }"#;

/// Imports `records` from Route 53, together with a CNAME record for `play` to each of `targets`, given as (name,
/// extra fields).
fn import_cnames(
    targets: &[(&str, Value)],
    records: &[(&str, &str, Value)],
) -> Result<ImportOutput, Vec<Diagnostic>> {
    let mut zone: Value = serde_json::from_str(&record_sets_json(records)).unwrap();
    for (target, extra) in targets {
        let mut record = json!({
            "Name": "play.example.com.", "Type": "CNAME", "SetIdentifier": target, "TTL": 60,
            "ResourceRecords": [{ "Value": format!("{target}.example.com.") }],
        });
        record.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        zone["ResourceRecordSets"].as_array_mut().unwrap().push(record);
    }
    import_in_memory(ImportFormat::Route53, &[("z.json", &zone.to_string()), ("checks.json", CHECKS)])
}

/// Fails only the health checks on `port` of the address 192.0.2.1.
fn fail_port(sim: &mut SimServer, port: u16) {
    for target in sim.select_targets("all", None) {
        if target.spec.check.port == port && target.spec.key.address.to_string() == "192.0.2.1" {
            sim.bring_down(&target);
        }
    }
}

fn collect_answers(sim: &SimServer, name: &str) -> Vec<String> {
    answer_shares(sim, name, "A").into_keys().collect()
}

#[test]
fn weighted_cname_keeps_its_own_health_check() {
    let weighted = json!({ "Weight": 1, "HealthCheckId": "own" });
    let hosts = [("a", "192.0.2.1", json!({})), ("b", "192.0.2.2", json!({}))];
    let (mut sim, diagnostics) =
        serve_imported(import_cnames(&[("a", weighted.clone()), ("b", weighted)], &hosts));
    assert!(!diagnostics.contains("`play.example.com.`"), "{diagnostics}");
    assert_eq!(collect_answers(&sim, "play.example.com"), ["192.0.2.1", "192.0.2.2"]);

    fail_port(&mut sim, 81);
    assert_eq!(collect_answers(&sim, "play.example.com"), ["192.0.2.2"]);
}

#[test]
fn cname_takes_the_health_check_of_its_pool_unless_it_has_its_own() {
    let member = json!({ "MultiValueAnswer": true, "HealthCheckId": "pool" });
    let records = [
        ("pool", "192.0.2.1", member.clone()),
        ("pool", "192.0.2.2", member),
        ("spare", "192.0.2.3", json!({})),
    ];
    for (primary, port) in [
        (json!({ "Failover": "PRIMARY" }), 82),
        (json!({ "Failover": "PRIMARY", "HealthCheckId": "own" }), 81),
    ] {
        let targets =
            [("pool", primary), ("spare", json!({ "Failover": "SECONDARY", "HealthCheckId": "own" }))];
        let (mut sim, diagnostics) = serve_imported(import_cnames(&targets, &records));
        assert_eq!(diagnostics.contains("have different health checks"), port == 81, "{diagnostics}");
        assert_eq!(collect_answers(&sim, "play.example.com"), ["192.0.2.1 192.0.2.2"]);

        fail_port(&mut sim, port);
        assert_eq!(collect_answers(&sim, "play.example.com"), ["192.0.2.2"], "port {port}");
    }
}

#[test]
fn cname_without_any_health_check_gets_the_default_one() {
    let imported = import_cnames(&[("a", json!({ "Weight": 1 }))], &[("a", "192.0.2.1", json!({}))]);
    let (sim, diagnostics) = serve_imported(imported);
    assert_contains_all(&diagnostics, &["`play.example.com.` has addresses without a health check"]);
    assert_eq!(sim.select_targets("all", None)[0].spec.check.port, 443);
}

#[test]
fn address_with_weight_0_gets_no_clients_of_a_weighted_cname() {
    let records = [
        ("pool", "192.0.2.1", json!({ "Weight": 1 })),
        ("pool", "192.0.2.2", json!({ "Weight": 0 })),
        ("host", "192.0.2.3", json!({})),
    ];
    let targets = [("pool", json!({ "Weight": 1 })), ("host", json!({ "Weight": 1 }))];
    let (sim, diagnostics) = serve_imported(import_cnames(&targets, &records));
    assert_eq!(collect_answers(&sim, "play.example.com"), ["192.0.2.1", "192.0.2.3"]);
    assert_contains_all(&diagnostics, &["`play.example.com.` has nested weights"]);
}

#[test]
fn apex_alias_keeps_the_weights_and_ttl_of_its_pool() {
    let zone = format!(
        "$ORIGIN example.com.\n{ZONE_HEADER}@ 3600 IN ALIAS pool.example.com.\n\
         pool LUA A \"pickwrandom({{{{9, '192.0.2.1'}}, {{1, '192.0.2.2'}}}})\"\n"
    );
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    let shares = answer_shares(&sim, "example.com", "A");
    assert!(shares["192.0.2.1"] > 75 && shares.contains_key("192.0.2.2"), "{shares:?}");
    let records = query_records(&sim, "example.com", "A");
    assert!(records[0].starts_with("example.com. 60 A "), "{records:?}");
}

#[test]
fn only_addresses_of_the_same_host_and_different_families_share_a_node() {
    let zone = format!(
        "$ORIGIN example.com.\n{ZONE_HEADER}v4 A 192.0.2.1\n\
         dual AAAA 2001:db8::2\ndual A 192.0.2.2\ndual A 192.0.2.3\n\
         one LUA CNAME \"'dual.example.com.'\"\n\
         both LUA CNAME \"all({{'v4.example.com.', 'dual.example.com.'}})\"\n"
    );
    let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = generated_file(&imported, "clusters.toml");
    let nodes = [r#"["192.0.2.1"]"#, r#"["192.0.2.2", "2001:db8::2"]"#, r#"["192.0.2.3"]"#];
    assert_eq!(nodes.map(|node| clusters.matches(node).count()), [1, 1, 1], "{clusters}");
}
