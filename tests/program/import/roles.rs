//! Tests that a site whose services use overlapping machines is written once, and that each service keeps its answers.

use serde_json::json;

use super::shared_clusters::{import_records, region};
use super::*;

const PLAY: &str = "play.example.com";
const INGEST: &str = "ingest.example.com";

fn multivalue() -> serde_json::Value {
    json!({ "MultiValueAnswer": true, "HealthCheckId": "c" })
}

fn weighted(weight: u32) -> serde_json::Value {
    json!({ "Weight": weight, "HealthCheckId": "c" })
}

fn count_cluster_tables(imported: &ImportOutput) -> usize {
    generated_file(&Ok(imported.clone()), "clusters.toml").matches("\nplace = ").count()
}

#[test]
fn each_service_keeps_its_machines_and_its_failover() {
    let imported = import_records(&[
        ("play-eu", "192.0.2.1", weighted(100)),
        ("play-eu", "192.0.2.2", weighted(100)),
        ("ingest-eu", "192.0.2.1", multivalue()),
        ("ingest-eu", "192.0.2.3", multivalue()),
        ("play", "play-eu", region("eu-central-1")),
        ("play", "192.0.2.11", region("us-east-1")),
        ("ingest", "ingest-eu", region("eu-central-1")),
        ("ingest", "192.0.2.11", region("us-east-1")),
        ("ingest", "192.0.2.21", region("ap-northeast-1")),
        ("www", "192.0.2.11", region("us-east-1")),
        ("www", "192.0.2.31", region("sa-east-1")),
        ("mail", "192.0.2.41", multivalue()),
    ]);
    assert_eq!(count_cluster_tables(&imported), 5);
    assert_passes_strict_check(&imported);

    let (mut sim, _) = serve_imported(Ok(imported));
    let edges: Vec<String> = answer_shares(&sim, "play-eu.example.com", "A").into_keys().collect();
    assert_eq!(edges, ["192.0.2.1", "192.0.2.2"]);
    assert!(edges.contains(&resolve_name(&sim, PLAY, "A", CLIENT_DE)));
    assert_answers(
        &sim,
        &[
            (INGEST, "A", CLIENT_DE, "192.0.2.1 192.0.2.3"),
            (INGEST, "A", CLIENT_US, "192.0.2.11"),
            (INGEST, "A", CLIENT_JP, "192.0.2.21"),
            (INGEST, "A", CLIENT_BR, "192.0.2.11"),
            (PLAY, "A", CLIENT_US, "192.0.2.11"),
            ("ingest-eu.example.com", "A", CLIENT_US, "192.0.2.1 192.0.2.3"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.11"),
            ("www.example.com", "A", CLIENT_BR, "192.0.2.31"),
            ("mail.example.com", "A", CLIENT_DE, "192.0.2.41"),
        ],
    );

    fail_addresses(&mut sim, &[1, 2]);
    assert_answers(&sim, &[(PLAY, "A", CLIENT_DE, "192.0.2.11"), (INGEST, "A", CLIENT_DE, "192.0.2.3")]);
}

#[test]
fn single_site_needs_no_location() {
    let imported = import_records(&[
        ("play", "192.0.2.1", multivalue()),
        ("play", "192.0.2.2", multivalue()),
        ("ingest", "192.0.2.1", multivalue()),
    ]);
    assert_eq!(count_cluster_tables(&imported), 1);
    assert_passes_strict_check(&imported);

    let (sim, _) = serve_imported(Ok(imported));
    assert_answers(
        &sim,
        &[(PLAY, "A", CLIENT_DE, "192.0.2.1 192.0.2.2"), (INGEST, "A", CLIENT_DE, "192.0.2.1")],
    );
}

#[test]
fn machine_with_different_weights_stays_in_two_clusters_under_one_name() {
    let mut encoder = multivalue();
    encoder["SetIdentifier"] = json!("encoder");
    let imported = import_records(&[
        ("play", "192.0.2.1", weighted(9)),
        ("play", "192.0.2.2", weighted(1)),
        ("ingest", "192.0.2.1", encoder),
    ]);
    assert_eq!(count_cluster_tables(&imported), 2);
    assert_passes_strict_check(&imported);

    let (sim, _) = serve_imported(Ok(imported));
    let shares = answer_shares(&sim, PLAY, "A");
    assert!(shares["192.0.2.1"] > 75 && shares.contains_key("192.0.2.2"), "{shares:?}");
}

#[test]
fn machine_with_ipv6_for_only_one_service_gets_a_warning() {
    let (_, diagnostics) = import_and_serve(ImportFormat::Pdns, &["pdns/pdns.conf"]);
    assert_contains_all(&diagnostics, &["more than one of the clusters `gb-play` and `gb-eu`"]);
}

/// The name `b` stands for two machines, `sin` has no common machine, and `fra-play` is also the name of a part.
#[test]
fn roles_keep_their_own_min_nodes_and_names_stay_unique() {
    let config = "
service_types => { web => { plugin => tcp_connect, port => 80 } }
plugins => { metafo => { resources => {
  play => { service_types => web, datacenters => [fra, sin], dcmap => {
    fra => { plugin => multifo, up_thresh => 0.5, a => 192.0.2.1, b => 192.0.2.2, c => 192.0.2.3 }
    sin => 192.0.2.11
  } }
  ingest => { service_types => web, datacenters => [fra, sin], dcmap => {
    fra => { plugin => multifo, up_thresh => 0.5, a => 192.0.2.1, b => 192.0.2.4 }
    sin => 192.0.2.12
  } }
  www => { service_types => web, datacenters => [fra-play], dcmap => { fra-play => 192.0.2.21 } }
} } }
";
    let zone =
        format!("{ZONE_HEADER}play DYNA metafo!play\ningest DYNA metafo!ingest\nwww DYNA metafo!www\n");
    let files = [("config", config), ("zones/example.com", &zone)];
    let imported = import_in_memory(ImportFormat::Gdnsd, &files).unwrap();
    assert_eq!(count_cluster_tables(&imported), 3);
    assert_passes_strict_check(&imported);

    let (mut sim, _) = serve_imported(Ok(imported));
    assert_answers(
        &sim,
        &[
            (PLAY, "A", CLIENT_DE, "192.0.2.1 192.0.2.2 192.0.2.3"),
            (INGEST, "A", CLIENT_DE, "192.0.2.1 192.0.2.4"),
            ("www.example.com", "A", CLIENT_DE, "192.0.2.21"),
        ],
    );

    fail_addresses(&mut sim, &[1, 2]);
    assert_answers(&sim, &[(PLAY, "A", CLIENT_DE, "192.0.2.11"), (INGEST, "A", CLIENT_DE, "192.0.2.4")]);
}
