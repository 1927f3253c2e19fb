//! Knot DNS: geographic aliases, items that occur several times, and secondaries.

use steerdns::files::import::ImportFormat;

use super::{AMERICAN, BRAZILIAN, GERMAN, JAPANESE, MALAYSIAN, gets, shares, world};

const CONFIG: &[&str] = &["knot-world/knot.conf"];

#[test]
fn a_cname_by_place_is_a_service_with_the_addresses_of_the_zone_and_names_of_others() {
    let (world, _) = world(ImportFormat::Knot, CONFIG);
    gets(
        &world,
        &[
            ("search.example.com", "A", GERMAN, "192.0.2.1"),
            ("search.example.com", "A", AMERICAN, "192.0.2.2"),
            ("search.example.com", "A", MALAYSIAN, "192.0.2.3"),
            ("search.example.com", "A", JAPANESE, "cdn.example.net"),
        ],
    );
}

#[test]
fn an_item_that_stands_several_times_has_several_values() {
    let (world, _) = world(ImportFormat::Knot, CONFIG);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "192.0.2.11 192.0.2.12"),
            ("www.example.com", "A", AMERICAN, "192.0.2.13"),
            ("www.example.com", "A", BRAZILIAN, "192.0.2.14"),
        ],
    );
}

#[test]
fn addresses_that_share_a_weight_are_told_of() {
    let (world, remarks) = world(ImportFormat::Knot, CONFIG);
    let some = shares(&world, "some.example.com", "A");
    assert!(some["192.0.2.21"] > 30 && some["192.0.2.22"] > 30 && some.len() > 2, "{some:?}");
    assert!(
        remarks.contains("`some.example.com.` answers several addresses that share one weight together"),
        "{remarks}"
    );
}

#[test]
fn a_secondary_whose_zone_is_in_the_journal_keeps_no_other_zone_back() {
    let (_, remarks) = world(ImportFormat::Knot, CONFIG);
    let wanted = "knot.conf:27:5: warning: the zone `example.org.` is left out";
    assert!(remarks.contains(wanted) && remarks.contains("`knotc zone-flush` writes it"), "{remarks}");
}
