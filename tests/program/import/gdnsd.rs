//! Tests imports from gdnsd, with a configuration that has grown over years.

use steerdns_import::ImportFormat;

use super::{
    CLIENT_BR, CLIENT_DE, CLIENT_JP, CLIENT_MY, CLIENT_TR, CLIENT_US, ZONE_HEADER, answer_shares,
    assert_answers, fail_addresses, find_omissions, generated_file, import_and_serve, import_in_memory,
    import_test_data, query_records, resolve_name, serve_imported,
};
use crate::support::sim_server::SimServer;

const CONFIG: &[&str] = &["gdnsd-world/config"];
const PLAY: &str = "play.example.com";

/// Serves [`PLAY`] from the datacenter `first`, and then from `standby`.
fn serve_failover(first: &str, standby: &str) -> (SimServer, String) {
    let config = format!(
        "service_types => {{ web => {{ plugin => tcp_connect, port => 80 }} }}
         plugins => {{ metafo => {{ resources => {{ play => {{ service_types => web, datacenters => [sin, fra],
           dcmap => {{ sin => {first}, fra => {standby} }} }} }} }} }}"
    );
    let zone = format!("{ZONE_HEADER}play DYNA metafo!play\n");
    serve_imported(import_in_memory(
        ImportFormat::Gdnsd,
        &[("config", &config), ("zones/example.com", &zone)],
    ))
}

#[test]
fn weighted_site_keeps_its_split_next_to_a_site_that_returns_all_addresses() {
    let first = "{ plugin => weighted, a => [192.0.2.1, 80], b => [192.0.2.2, 10], c => [192.0.2.3, 10] }";
    // An address that is listed twice must not become a weight.
    let (mut sim, diagnostics) = serve_failover(first, "[192.0.2.11, 192.0.2.12, 192.0.2.11]");
    let shares = answer_shares(&sim, PLAY, "A");
    assert!(shares.len() == 3 && shares["192.0.2.1"] > 65, "{shares:?}");
    assert!(!diagnostics.contains("at some sites"), "{diagnostics}");

    fail_addresses(&mut sim, &[1, 2, 3]);
    assert_answers(&sim, &[(PLAY, "A", CLIENT_DE, "192.0.2.11 192.0.2.12")]);
}

#[test]
fn equal_nodes_return_one_address_or_get_a_warning() {
    let first = "{ plugin => weighted, a => [192.0.2.1, 5], b => [192.0.2.2, 5] }";
    for (standby, answer_count, has_warning) in
        [("192.0.2.11", 2, false), ("[192.0.2.11, 192.0.2.12]", 1, true)]
    {
        let (sim, diagnostics) = serve_failover(first, standby);
        assert_eq!(answer_shares(&sim, PLAY, "A").len(), answer_count);
        assert_eq!(diagnostics.contains("at some sites"), has_warning, "{diagnostics}");
    }
}

#[test]
fn site_fails_over_exactly_at_up_thresh() {
    let weights: [u32; 3] = [91, 7, 2];
    for percent in [1, 7, 9, 50, 93] {
        let first = format!(
            "{{ plugin => weighted, up_thresh => 0.{percent:02},
               a => [192.0.2.1, 91], b => [192.0.2.2, 7], c => [192.0.2.3, 2] }}"
        );
        for down in [&[1u8][..], &[2], &[1, 2], &[1, 3], &[2, 3]] {
            let (mut sim, _) = serve_failover(&first, "192.0.2.11");
            fail_addresses(&mut sim, down);

            let lost: u32 = down.iter().map(|node| weights[usize::from(*node) - 1]).sum();
            let has_failed_over = resolve_name(&sim, PLAY, "A", CLIENT_DE) == "192.0.2.11";
            assert_eq!(has_failed_over, 100 - lost < percent, "{percent}% without {down:?}");
        }
    }
}

#[test]
fn map_with_non_country_codes_still_loads() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_DE, "192.0.2.1"),
            ("www.example.com", "A", CLIENT_US, "192.0.2.2"),
            ("www.example.com", "A", CLIENT_MY, "192.0.2.3"),
            ("www.example.com", "A", CLIENT_BR, "192.0.2.1"),
        ],
    );
    assert!(!diagnostics.contains("country"), "`AP` and `EU` need no warning: {diagnostics}");
}

#[test]
fn country_under_the_wrong_continent_matches_no_clients() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_TR, "192.0.2.2")]);
}

#[test]
fn auto_in_a_map_selects_the_nearest_datacenter_with_coordinates() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_JP, "192.0.2.3"),
            ("near.example.com", "A", CLIENT_MY, "198.51.100.1"),
            ("near.example.com", "A", CLIENT_BR, "198.51.100.2"),
        ],
    );
}

#[test]
fn skip_first_answers_from_the_second_datacenter() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(
        &sim,
        &[
            ("second.example.com", "A", CLIENT_DE, "192.0.2.12"),
            ("second.example.com", "A", CLIENT_US, "192.0.2.11"),
        ],
    );
    assert!(diagnostics.contains("`skip_first` is not imported"), "{diagnostics}");
}

#[test]
fn disabled_datacenter_gets_no_clients() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    for (name, address) in [("play.example.com", "203.0.113.12"), ("out.example.com", "203.0.113.32")] {
        assert_answers(&sim, &[(name, "A", CLIENT_DE, address), (name, "A", CLIENT_MY, address)]);
    }
}

#[test]
fn backup_of_a_map_gets_clients_only_on_failover() {
    let (mut sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    let spare = "spare.example.com";
    assert_answers(&sim, &[(spare, "A", CLIENT_DE, "192.0.2.1"), (spare, "A", CLIENT_MY, "192.0.2.3")]);
    for target in sim
        .select_targets("all", None)
        .iter()
        .filter(|target| target.spec.key.address.to_string().starts_with("192.0.2."))
    {
        sim.bring_down(target);
    }
    assert_answers(&sim, &[(spare, "A", CLIENT_DE, "203.0.113.21"), (spare, "A", CLIENT_MY, "203.0.113.21")]);
}

#[test]
fn a_weight_of_one_in_a_hundred_gets_one_client_in_a_hundred() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    let canary = answer_shares(&sim, "canary.example.com", "A");
    assert!(canary["203.0.113.41"] > 90, "{canary:?}");
    assert!(diagnostics.contains("`canary` sets `multi`, so the number of addresses"), "{diagnostics}");
    assert_answers(&sim, &[("even.example.com", "A", CLIENT_DE, "203.0.113.51 203.0.113.52")]);
}

#[test]
fn target_in_another_zone_resolves_to_its_addresses() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(
        &sim,
        &[
            ("cdn.example.com", "A", CLIENT_DE, "203.0.113.1"),
            ("cdn.example.com", "A", CLIENT_US, "203.0.113.2"),
            ("cdn.example.com", "A", CLIENT_MY, "203.0.113.3"),
        ],
    );
    assert!(find_omissions(&diagnostics).iter().all(|line| line.contains("`skip_first`")), "{diagnostics}");
}

#[test]
fn dkim_key_of_400_bytes_is_preserved() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    let [record] = &query_records(&sim, "key._domainkey.example.com", "TXT")[..] else {
        panic!("expected one record")
    };
    assert_eq!(record.matches("QUJD").count(), 94, "{record}");
}

#[test]
fn serial_over_32_bits_wraps_as_in_gdnsd() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert!(query_records(&sim, "example.com", "SOA")[0].contains(" 2230101249 "));
    assert!(diagnostics.contains("serial `20240116000001` does not fit in 32 bits"), "{diagnostics}");
    assert_answers(&sim, &[("ams.example.net", "A", CLIENT_DE, "203.0.113.1")]);
}

#[test]
fn included_files_start_with_their_own_origin() {
    let (sim, _) = import_and_serve(ImportFormat::Gdnsd, CONFIG);
    assert_answers(
        &sim,
        &[
            ("post.example.com", "A", CLIENT_DE, "192.0.2.25"),
            ("in.post.example.com", "A", CLIENT_DE, "192.0.2.26"),
            ("beside.example.com", "A", CLIENT_DE, "192.0.2.27"),
        ],
    );
}

#[test]
fn gdnsd_2_fips_regions_are_not_treated_as_iso_subdivisions() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Gdnsd, &["gdnsd-2/config"]);
    assert_answers(&sim, &[("www.example.com", "A", "14.160.0.0/16", "198.51.100.1")]);
    assert!(diagnostics.contains("region `20` in VN is a FIPS 10-4 code"), "{diagnostics}");
    let clusters =
        generated_file(&import_test_data(ImportFormat::Gdnsd, &["gdnsd-2/config"], None), "clusters.toml");
    assert!(!clusters.contains("VN-") && clusters.contains("US-TX"), "{clusters}");
}
