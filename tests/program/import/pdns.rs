//! Tests imports from PowerDNS: how LUA records and the geoip backend answer clients around the world.

use steerdns_import::ImportFormat;

use super::{
    CLIENT_AU, CLIENT_DE, CLIENT_GB, CLIENT_IR, CLIENT_JP, CLIENT_MY, CLIENT_US, CLIENT_ZA, assert_answers,
    find_omissions, generated_file, import_and_serve, import_in_memory, import_test_data, query_records,
    resolve_name, serve_imported,
};

const CONFIG: &[&str] = &["pdns-world/pdns.conf"];
/// The first lines of a zone file.
const ZONE_HEADER: &str =
    "$ORIGIN example.com.\n$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

#[test]
fn country_specific_address_is_not_served_to_other_countries() {
    let (sim, _) = import_and_serve(ImportFormat::Pdns, CONFIG);
    for client in [CLIENT_US, CLIENT_MY, CLIENT_ZA, CLIENT_AU] {
        assert_answers(&sim, &[("www.example.com", "A", client, "198.51.100.3")]);
    }
    assert_answers(
        &sim,
        &[
            ("www.example.com", "A", CLIENT_IR, "198.51.100.1"),
            ("www.example.com", "A", CLIENT_DE, "198.51.100.2"),
            ("near.example.com", "A", CLIENT_IR, "198.51.100.1"),
        ],
    );
    for client in [CLIENT_US, CLIENT_MY, CLIENT_ZA, CLIENT_AU] {
        assert!(resolve_name(&sim, "near.example.com", "A", client).starts_with("11."));
    }
}

#[test]
fn code_after_an_if_applies_to_unmatched_clients() {
    let (sim, _) = import_and_serve(ImportFormat::Pdns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("only.example.com", "A", CLIENT_DE, "198.51.100.11"),
            ("only.example.com", "A", CLIENT_MY, "198.51.100.12"),
            ("named.example.com", "A", CLIENT_DE, "198.51.100.21"),
            ("named.example.com", "A", CLIENT_MY, "198.51.100.22"),
        ],
    );
}

#[test]
fn origin_without_a_trailing_dot_is_absolute() {
    let (sim, _) = import_and_serve(ImportFormat::Pdns, CONFIG);
    assert_eq!(query_records(&sim, "dl.example.com", "MX"), ["dl.example.com. 60 MX 10 mail.example.net."]);
    assert_answers(
        &sim,
        &[("dl.example.com", "A", CLIENT_DE, "192.0.2.1"), ("old.example.com", "A", CLIENT_DE, "192.0.2.2")],
    );
}

#[test]
fn expanded_service_name_can_match_a_wildcard() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Pdns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("wild.example.org", "A", CLIENT_GB, "192.0.2.1"),
            ("wild.example.org", "A", CLIENT_DE, "192.0.2.3"),
            ("wild.example.org", "A", CLIENT_JP, "192.0.2.2"),
        ],
    );
    assert!(
        diagnostics.contains("`wild.example.org.` returns no addresses to clients outside"),
        "{diagnostics}"
    );
}

#[test]
fn custom_location_mappings_and_regions_keep_their_routing() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Pdns, CONFIG);
    assert_answers(
        &sim,
        &[
            ("mapped.example.org", "A", "2.136.0.0/16", "192.0.2.11"),
            ("mapped.example.org", "A", CLIENT_DE, "192.0.2.12"),
            ("mirror.example.org", "A", CLIENT_DE, "192.0.2.22"),
        ],
    );
    let clusters = generated_file(&import_test_data(ImportFormat::Pdns, CONFIG, None), "clusters.toml");
    assert!(clusters.contains("from = { subdivision = [\"US-CA\"] }\nonly = [\"ca\"]"), "{clusters}");
    assert!(
        diagnostics.contains("`%re` in service `mirror.example.org.` can match a region in any country"),
        "{diagnostics}"
    );
}

#[test]
fn network_specific_address_is_not_served_to_other_networks() {
    let (sim, diagnostics) = import_and_serve(ImportFormat::Pdns, CONFIG);
    for client in [CLIENT_DE, CLIENT_ZA, CLIENT_MY] {
        assert_answers(&sim, &[("office.example.org", "A", client, "192.0.2.31")]);
    }
    assert_answers(&sim, &[("office.example.org", "A", "10.1.0.0/16", "10.1.1.1")]);
    assert!(diagnostics.contains("the affected clients get `192.0.2.31`"), "{diagnostics}");
}

#[test]
fn ifurlup_options_become_check_settings() {
    let zone = format!(
        "{ZONE_HEADER}a LUA A \"ifurlup('https://www.example.com/health', {{'192.0.2.1'}}, {{httpcode=204, useragent='probe', closed=1}})\"\n"
    );
    let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = generated_file(&imported, "clusters.toml");
    for part in ["expect = { status = 204 }", "headers = { User-Agent = \"probe\" }", "verify = false"] {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
    assert!(
        serve_imported(imported)
            .1
            .contains("for `a.example.com.` passes the unsupported option `closed` to `ifurlup`")
    );
}

#[test]
fn nearest_address_of_the_first_healthy_group_is_served() {
    let zone = format!(
        "{ZONE_HEADER}b LUA A \"ifportup(443, {{{{'8.8.8.8', '91.0.0.1'}}, {{'192.0.2.9'}}}}, {{selector='pickclosest'}})\"\n"
    );
    let (mut sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    assert_answers(
        &sim,
        &[("b.example.com", "A", CLIENT_DE, "91.0.0.1"), ("b.example.com", "A", CLIENT_US, "8.8.8.8")],
    );
    for target in sim
        .select_targets("all", None)
        .iter()
        .filter(|target| target.spec.key.address.to_string() != "192.0.2.9")
    {
        sim.bring_down(target);
    }
    assert_answers(&sim, &[("b.example.com", "A", CLIENT_DE, "192.0.2.9")]);
}

#[test]
fn else_is_skipped_when_the_if_matches_without_returning() {
    let zone = format!(
        "{ZONE_HEADER}www LUA A \";if continent('EU') then if country('DE') then return '192.0.2.1' end else return '192.0.2.2' end return '192.0.2.3'\"\n"
    );
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, address) in [(CLIENT_DE, "192.0.2.1"), (CLIENT_GB, "192.0.2.3"), (CLIENT_US, "192.0.2.2")] {
        assert_answers(&sim, &[("www.example.com", "A", client, address)]);
    }
}

#[test]
fn addresses_of_each_family_keep_their_own_rules() {
    let zone = format!(
        "{ZONE_HEADER}www LUA A \";if continent('EU') then return {{'192.0.2.1'}} else return {{'192.0.2.2'}} end\"\n\
         www LUA AAAA \";if country('US') then return '2001:db8::1' end return '2001:db8::2'\"\n"
    );
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, v4, v6) in [
        (CLIENT_DE, "192.0.2.1", "2001:db8::2"),
        (CLIENT_US, "192.0.2.2", "2001:db8::1"),
        (CLIENT_JP, "192.0.2.2", "2001:db8::2"),
    ] {
        assert_answers(
            &sim,
            &[("www.example.com", "A", client, v4), ("www.example.com", "AAAA", client, v6)],
        );
    }
}

#[test]
fn nested_network_matches_both_netmasks() {
    let zone = format!(
        "{ZONE_HEADER}www LUA A \";if netmask({{'91.0.0.0/8'}}) and netmask({{'91.1.0.0/16', '8.0.0.0/8'}}) then return '192.0.2.1' end return '192.0.2.2'\"\n"
    );
    let (sim, _) = serve_imported(import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, address) in
        [("91.1.0.0/16", "192.0.2.1"), ("91.2.0.0/16", "192.0.2.2"), (CLIENT_US, "192.0.2.2")]
    {
        assert_answers(&sim, &[("www.example.com", "A", client, address)]);
    }
}

#[test]
fn zones_and_their_directory_may_be_in_different_files_of_a_named_conf() {
    let zone = format!("{ZONE_HEADER}www LUA A \"pickrandom({{'192.0.2.1'}})\"\n");
    let files = [
        (
            "named.conf",
            "include \"/etc/bind/named.conf.options\";\ninclude \"/etc/bind/named.conf.local\";\n",
        ),
        ("named.conf.options", "options {\n\tdirectory \"/srv/zones\";\n};\n"),
        (
            "named.conf.local",
            "// Do not include others here.\nzone \"example.com\" { type master; file \"db.example.com\"; };\n",
        ),
        ("zones/db.example.com", &zone),
    ];
    let (sim, diagnostics) = serve_imported(import_in_memory(ImportFormat::Pdns, &files));
    assert_answers(&sim, &[("www.example.com", "A", CLIENT_DE, "192.0.2.1")]);
    assert!(find_omissions(&diagnostics).is_empty(), "{diagnostics}");
}

#[test]
fn ipv6_addresses_join_the_site_of_their_own_rule() {
    let zone = format!(
        "{ZONE_HEADER}www LUA A \";if country('DE') then return {{'192.0.2.11', '192.0.2.12'}} end return '192.0.2.21'\"\n\
         www LUA AAAA \";if country('DE') then return '2001:db8::11' end return '2001:db8::21'\"\n"
    );
    let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = generated_file(&imported, "clusters.toml");
    for node in [r#"["192.0.2.11", "2001:db8::11"]"#, r#"["192.0.2.21", "2001:db8::21"]"#] {
        assert!(clusters.contains(node), "{node}: {clusters}");
    }

    let (sim, _) = serve_imported(imported);
    let www = "www.example.com";
    assert_answers(
        &sim,
        &[(www, "AAAA", CLIENT_DE, "2001:db8::11"), (www, "AAAA", CLIENT_US, "2001:db8::21")],
    );
}

#[test]
fn closest_ipv6_address_does_not_depend_on_the_order_of_the_ipv4_addresses() {
    let zone = format!(
        "{ZONE_HEADER}www LUA A \"pickclosest({{'91.0.0.1', '8.8.8.8'}})\"\n\
         www LUA AAAA \"pickclosest({{'2600:1700::1', '2003::1'}})\"\n"
    );
    let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = generated_file(&imported, "clusters.toml");
    assert!(clusters.contains(r#"["91.0.0.1", "2003::1"]"#), "{clusters}");

    let (sim, _) = serve_imported(imported);
    let www = "www.example.com";
    assert_answers(&sim, &[(www, "AAAA", CLIENT_DE, "2003::1"), (www, "AAAA", CLIENT_US, "2600:1700::1")]);
}

#[test]
fn two_coasts_get_their_own_locations_and_the_warning_concerns_their_service() {
    // The machine in the west is listed first for IPv4, and last for IPv6.
    let zone = format!(
        "{ZONE_HEADER}api LUA A \"ifportup(8080, {{'192.0.2.11'}})\"\n\
         www LUA A \"ifportup(8080, {{'128.32.0.9', '128.59.0.9'}}, {{selector='pickclosest'}})\"\n\
         www LUA AAAA \"ifportup(8080, {{'2001:19f0::10', '2607:f140::1'}}, {{selector='pickclosest'}})\"\n"
    );
    let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = generated_file(&imported, "clusters.toml");
    assert!(clusters.contains(r#"["128.32.0.9", "2607:f140::1"]"#), "{clusters}");
    let approximated = &imported.as_ref().unwrap().summary.approximated_names;
    assert_eq!(approximated.iter().map(ToString::to_string).collect::<Vec<_>>(), ["www.example.com."]);

    let (sim, _) = serve_imported(imported);
    let www = "www.example.com";
    for (client, v4, v6) in
        [(CLIENT_JP, "128.32.0.9", "2607:f140::1"), (CLIENT_GB, "128.59.0.9", "2001:19f0::10")]
    {
        assert_answers(&sim, &[(www, "A", client, v4), (www, "AAAA", client, v6)]);
    }
}

#[test]
fn unreachable_rules_are_removed_unless_they_depend_on_the_database() {
    for (condition, is_kept) in [
        ("country('DE')", false),
        ("continent('NA') and country('JP')", false),
        ("country('JP')", true),
        ("country({'DE', 'JP'})", true),
        ("country('RU')", true),
    ] {
        let zone = format!(
            "{ZONE_HEADER}www LUA A \";if continent('EU') then return '192.0.2.1' end \
             if {condition} then return '192.0.2.2' end return '192.0.2.3'\"\n"
        );
        let imported = import_in_memory(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
        let clusters = generated_file(&imported, "clusters.toml");
        assert_eq!(clusters.contains("192.0.2.2"), is_kept, "{condition}: {clusters}");
    }
}
