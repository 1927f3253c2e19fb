//! Tests imports from octoDNS: records and file layouts.

use steerdns_import::ImportFormat;

use super::{
    CLIENT_DE, CLIENT_MY, CLIENT_US, assert_answers, generated_file, import_and_serve, import_in_memory,
    import_test_data, serve_imported,
};

const CONFIG: &[&str] = &["octodns-world/octodns.yaml"];

#[test]
fn wildcard_zone_imports_all_zones_in_the_directory() {
    let imported = import_test_data(ImportFormat::Octodns, CONFIG, None).unwrap();
    let mut zones: Vec<String> = imported
        .files
        .iter()
        .map(|(path, _)| path.display().to_string())
        .filter(|path| path.ends_with(".zone"))
        .collect();
    zones.sort();
    assert_eq!(zones, ["example.com", "example.net", "example.org"].map(|zone| format!("zones/{zone}.zone")));
    let (sim, _) = serve_imported(Ok(imported));
    assert_answers(
        &sim,
        &[
            ("split.example.net", "A", CLIENT_DE, "192.0.2.31"),
            ("www.example.org", "A", CLIENT_DE, "192.0.2.1"),
        ],
    );
}

#[test]
fn records_that_octodns_does_not_publish_are_omitted() {
    let (sim, _) = import_and_serve(ImportFormat::Octodns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("old.example.com", "A", CLIENT_DE, "NXDOMAIN aa"),
            ("elsewhere.example.com", "A", CLIENT_DE, "NXDOMAIN aa"),
            ("here.example.com", "A", CLIENT_DE, "192.0.2.12"),
        ],
    );
}

#[test]
fn records_without_a_ttl_use_the_provider_default() {
    let zone = generated_file(&import_test_data(ImportFormat::Octodns, CONFIG, None), "example.com.zone");
    assert!(zone.contains("\n$TTL 60\n"), "{zone}");
}

#[test]
fn included_files_are_part_of_a_zone() {
    let (sim, _) = import_and_serve(ImportFormat::Octodns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("merged.example.com", "A", CLIENT_DE, "192.0.2.2"),
        ],
    );
}

#[test]
fn record_without_a_type_is_reported() {
    let zone = "odd: 192.0.2.1\nwww: {type: A, value: 192.0.2.2}\n";
    let (_, diagnostics) =
        serve_imported(import_in_memory(ImportFormat::Octodns, &[("example.com.yaml", zone)]));
    assert!(
        diagnostics.contains("example.com.yaml:1:6: warning: a record for `odd` has no `type`"),
        "{diagnostics}"
    );
}

#[test]
fn clients_that_match_no_rule_get_the_record_values() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Octodns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("play.example.com", "A", CLIENT_US, "192.0.2.21"),
            ("play.example.com", "A", CLIENT_MY, "192.0.2.23"),
            ("play.example.com", "A", CLIENT_DE, "192.0.2.24"),
        ],
    );
    assert!(diagnostics.contains("`play.example.com.` has no catch-all rule"), "{diagnostics}");
}

#[test]
fn check_uses_the_record_name_as_host_and_accepts_any_certificate() {
    let clusters = generated_file(&import_test_data(ImportFormat::Octodns, CONFIG, None), "clusters.toml");
    for part in ["host = \"play.example.com\"", "path = \"/_dns\"", "verify = false"] {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
}
