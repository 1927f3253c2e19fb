//! Tests imports from Knot DNS: geographic CNAMEs, repeated items, and secondary zones.

use steerdns_import::ImportFormat;

use super::{
    CLIENT_BR, CLIENT_DE, CLIENT_JP, CLIENT_MY, CLIENT_US, answer_shares, assert_answers, import_and_serve,
};

const CONFIG: &[&str] = &["knot-world/knot.conf"];

#[test]
fn geo_cname_becomes_a_service_with_zone_addresses_and_external_targets() {
    let (sim, _) = import_and_serve(ImportFormat::Knot, CONFIG);
    assert_answers(
        &sim,
        &[
            ("search.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("search.example.com", "A", CLIENT_US, "192.0.2.2"),
            ("search.example.com", "A", CLIENT_MY, "192.0.2.3"),
            ("search.example.com", "A", CLIENT_JP, "cdn.example.net"),
        ],
    );
}

#[test]
fn repeated_item_has_several_values() {
    let (sim, _) = import_and_serve(ImportFormat::Knot, CONFIG);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.11 192.0.2.12"),
            ("www.example.com", "A", CLIENT_US, "192.0.2.13"),
            ("www.example.com", "A", CLIENT_BR, "192.0.2.14"),
        ],
    );
}

#[test]
fn addresses_that_share_a_weight_are_reported() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Knot, CONFIG);
    let shares = answer_shares(&sim, "some.example.com", "A");
    assert!(shares["192.0.2.21"] > 30 && shares["192.0.2.22"] > 30 && shares.len() > 2, "{shares:?}");
    assert!(diagnostics.contains("`some.example.com.` has a weighted group"), "{diagnostics}");
}

#[test]
fn journal_only_secondary_zone_does_not_block_other_zones() {
    let (_, diagnostics) = import_and_serve(ImportFormat::Knot, CONFIG);
    let expected = "knot.conf:27:5: warning: zone `example.org.` is not imported";
    assert!(diagnostics.contains(expected) && diagnostics.contains("`knotc zone-flush`"), "{diagnostics}");
}
