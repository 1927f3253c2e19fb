//! Tests that the records of one machine share a cluster, unless that would change the answers.

use serde_json::{Value, json};

use super::route53::record_sets_json;
use super::*;

const CHECKS: &str = r#"{ "HealthChecks": [
    { "Id": "c", "HealthCheckConfig": { "Type": "TCP", "Port": 80, "RequestInterval": 10 } },
    { "Id": "other", "HealthCheckConfig": { "Type": "TCP", "Port": 81, "RequestInterval": 10 } }
] }"#;

pub(super) fn import_records(records: &[(&str, &str, Value)]) -> ImportOutput {
    import_in_memory(
        ImportFormat::Route53,
        &[("z.json", &record_sets_json(records)), ("checks.json", CHECKS)],
    )
    .unwrap()
}

fn country(code: &str) -> Value {
    json!({ "GeoLocation": { "CountryCode": code }, "SetIdentifier": code, "HealthCheckId": "c" })
}

pub(super) fn region(name: &str) -> Value {
    json!({ "Region": name, "SetIdentifier": name, "HealthCheckId": "c" })
}

fn failover(role: &str) -> Value {
    json!({ "Failover": role, "HealthCheckId": "c" })
}

#[test]
fn countries_on_one_machine_share_a_cluster_at_the_location_of_its_address() {
    let at_address = |code: &str, address: &str| {
        let mut record = country(code);
        record["ResourceRecords"] = json!([{ "Value": address }]);
        ("play", "192.0.2.1", record)
    };
    let mut records = Vec::from(["AT", "DE", "GB"].map(|code| at_address(code, "91.0.0.1")));
    let mut singapore = at_address("SG", "91.0.0.1");
    singapore.2["SetIdentifier"] = json!("Singapore");
    records.push(singapore);
    records.push(at_address("*", "128.32.0.9"));
    let imported = import_records(&records);
    assert_eq!(imported.summary.exact_services, 1);
    assert_passes_strict_check(&imported);

    let imported = Ok(imported);
    assert_contains_all(&generated_file(&imported, "clusters.toml"), &["assumed to be DE"]);
    let (mut sim, _) = serve_imported(imported);
    assert_eq!(sim.snapshot.plan.inventory.clusters.len(), 2);
    let play = "play.example.com";
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "91.0.0.1"), (play, "A", CLIENT_GB, "91.0.0.1")]);
    sim.apply_override("drain", "at", None).unwrap();
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "128.32.0.9"), (play, "A", CLIENT_GB, "128.32.0.9")]);
}

#[test]
fn nested_records_share_their_clusters_and_the_stated_location() {
    let imported = import_records(&[
        ("eu", "192.0.2.1", failover("PRIMARY")),
        ("eu", "192.0.2.2", failover("SECONDARY")),
        ("play", "eu", region("eu-central-1")),
        ("play", "192.0.2.3", region("us-east-1")),
    ]);
    assert_eq!(imported.summary.exact_services, 2);
    assert_passes_strict_check(&imported);

    let (sim, _) = serve_imported(Ok(imported));
    assert_eq!(sim.snapshot.plan.inventory.clusters.len(), 3);
    let play = "play.example.com";
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "192.0.2.1"), (play, "A", CLIENT_US, "192.0.2.3")]);
}

#[test]
fn standby_that_also_serves_a_country_stays_behind_its_primary() {
    let (sim, _) = serve_imported(Ok(import_records(&[
        ("play", "192.0.2.2", country("GB")),
        ("play", "near", country("*")),
        ("near", "eu", region("eu-central-1")),
        ("near", "192.0.2.3", region("us-east-1")),
        ("eu", "192.0.2.1", failover("PRIMARY")),
        ("eu", "192.0.2.2", failover("SECONDARY")),
    ])));
    let play = "play.example.com";
    assert_answers(&sim, &[(play, "A", CLIENT_DE, "192.0.2.1"), (play, "A", CLIENT_GB, "192.0.2.2")]);
}

#[test]
fn sites_with_another_location_or_health_check_stay_apart_as_one_machine() {
    let mut other_check = country("*");
    other_check["HealthCheckId"] = json!("other");
    for [first, second] in [[region("eu-central-1"), region("us-east-1")], [country("DE"), other_check]] {
        let imported = import_records(&[("play", "192.0.2.1", first), ("play", "192.0.2.1", second)]);
        let (sim, diagnostics) = serve_imported(Ok(imported));
        let [ours, theirs] = &sim.snapshot.plan.inventory.clusters[..] else {
            panic!("expected two clusters")
        };
        assert_eq!(ours.nodes[0].key, theirs.nodes[0].key);
        assert!(!diagnostics.contains("more than one of the clusters"), "{diagnostics}");
    }
}

fn with_address(mut record: Value, address: &str) -> Value {
    record["ResourceRecords"] = json!([{ "Value": address }]);
    record
}

#[test]
fn address_on_another_continent_does_not_override_the_country_of_its_record() {
    let imported = import_records(&[
        ("play", "192.0.2.1", with_address(country("DE"), "128.32.0.9")),
        ("play", "192.0.2.2", country("*")),
    ]);
    assert_contains_all(&generated_file(&Ok(imported), "clusters.toml"), &["assumed to be DE"]);
}

#[test]
fn machine_does_not_take_the_location_of_a_distant_region_whose_standby_it_is() {
    let imported = import_records(&[
        ("eu", "192.0.2.1", failover("PRIMARY")),
        ("eu", "192.0.2.2", with_address(failover("SECONDARY"), "128.32.0.9")),
        ("play", "eu", region("eu-central-1")),
        ("play", "192.0.2.3", region("ap-northeast-1")),
    ]);
    assert_contains_all(&generated_file(&Ok(imported), "clusters.toml"), &["assumed to be US-CA"]);
}
