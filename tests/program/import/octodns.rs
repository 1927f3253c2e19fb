//! octoDNS: its records and its file layouts.

use steerdns::files::import::ImportFormat;

use super::{AMERICAN, GERMAN, MALAYSIAN, gets, imported, started, text_of, world, written};

const CONFIG: &[&str] = &["octodns-world/octodns.yaml"];

#[test]
fn zones_that_are_named_by_a_star_are_all_of_the_directory() {
    let imported = imported(ImportFormat::Octodns, CONFIG, None).unwrap();
    let mut zones: Vec<String> = imported
        .files
        .iter()
        .map(|(path, _)| path.display().to_string())
        .filter(|path| path.ends_with(".zone"))
        .collect();
    zones.sort();
    assert_eq!(zones, ["example.com", "example.net", "example.org"].map(|zone| format!("zones/{zone}.zone")));
    let (world, _) = started(Ok(imported));
    gets(
        &world,
        &[("split.example.net", "A", GERMAN, "192.0.2.31"), ("www.example.org", "A", GERMAN, "192.0.2.1")],
    );
}

#[test]
fn what_octodns_never_publishes_is_not_published_here() {
    let (world, _) = world(ImportFormat::Octodns, CONFIG);
    gets(
        &world,
        &[
            ("old.example.com", "A", GERMAN, "NXDOMAIN aa"),
            ("elsewhere.example.com", "A", GERMAN, "NXDOMAIN aa"),
            ("here.example.com", "A", GERMAN, "192.0.2.12"),
        ],
    );
}

#[test]
fn records_without_a_ttl_have_that_of_their_provider() {
    let zone = text_of(&imported(ImportFormat::Octodns, CONFIG, None), "example.com.zone");
    assert!(zone.contains("\n$TTL 60\n"), "{zone}");
}

#[test]
fn included_files_are_part_of_a_zone() {
    let (world, _) = world(ImportFormat::Octodns, CONFIG);
    gets(
        &world,
        &[("www.example.com", "A", GERMAN, "192.0.2.1"), ("merged.example.com", "A", GERMAN, "192.0.2.2")],
    );
}

#[test]
fn what_has_no_type_is_told_of() {
    let zone = "odd: 192.0.2.1\nwww: {type: A, value: 192.0.2.2}\n";
    let (_, remarks) = started(written(ImportFormat::Octodns, &[("example.com.yaml", zone)]));
    assert!(
        remarks.contains("example.com.yaml:1:6: warning: `192.0.2.1` of `odd` has no `type`"),
        "{remarks}"
    );
}

#[test]
fn whom_no_rule_means_gets_the_values_of_the_record() {
    let (world, remarks) = world(ImportFormat::Octodns, CONFIG);
    gets(
        &world,
        &[
            ("play.example.com", "A", AMERICAN, "192.0.2.21"),
            ("play.example.com", "A", MALAYSIAN, "192.0.2.23"),
            ("play.example.com", "A", GERMAN, "192.0.2.24"),
        ],
    );
    assert!(remarks.contains("no rule of `play.example.com.` is for everybody else"), "{remarks}");
}

#[test]
fn a_check_asks_for_the_name_of_the_record_and_takes_any_certificate() {
    let clusters = text_of(&imported(ImportFormat::Octodns, CONFIG, None), "clusters.toml");
    for part in ["host = \"play.example.com\"", "path = \"/_dns\"", "verify = false"] {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
}
