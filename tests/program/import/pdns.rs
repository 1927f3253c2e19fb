//! PowerDNS: answers of LUA records and the geoip backend to clients all over the world.

use steerdns::files::import::ImportFormat;

use super::{
    AMERICAN, AUSTRALIAN, BRITISH, GERMAN, IRANIAN, JAPANESE, MALAYSIAN, SOUTH_AFRICAN, answers, asked, gets,
    imported, started, text_of, world, written,
};

const CONFIG: &[&str] = &["pdns-world/pdns.conf"];
/// The beginning of a zone.
const HEAD: &str = "$ORIGIN example.com.\n$TTL 60\n@ SOA ns1 h 1 1h 1h 1w 1h\n@ NS ns1\nns1 A 192.0.2.53\n";

#[test]
fn an_address_for_one_country_is_nobodys_nearest() {
    let (world, _) = world(ImportFormat::Pdns, CONFIG);
    for client in [AMERICAN, MALAYSIAN, SOUTH_AFRICAN, AUSTRALIAN] {
        gets(&world, &[("www.example.com", "A", client, "198.51.100.3")]);
    }
    gets(
        &world,
        &[
            ("www.example.com", "A", IRANIAN, "198.51.100.1"),
            ("www.example.com", "A", GERMAN, "198.51.100.2"),
            ("near.example.com", "A", IRANIAN, "198.51.100.1"),
        ],
    );
    for client in [AMERICAN, MALAYSIAN, SOUTH_AFRICAN, AUSTRALIAN] {
        assert!(asked(&world, "near.example.com", "A", client).starts_with("11."));
    }
}

#[test]
fn what_follows_an_if_is_for_those_whom_it_did_not_mean() {
    let (world, _) = world(ImportFormat::Pdns, CONFIG);
    gets(
        &world,
        &[
            ("only.example.com", "A", GERMAN, "198.51.100.11"),
            ("only.example.com", "A", MALAYSIAN, "198.51.100.12"),
            ("named.example.com", "A", GERMAN, "198.51.100.21"),
            ("named.example.com", "A", MALAYSIAN, "198.51.100.22"),
        ],
    );
}

#[test]
fn an_origin_without_its_dot_is_absolute() {
    let (world, _) = world(ImportFormat::Pdns, CONFIG);
    assert_eq!(answers(&world, "dl.example.com", "MX"), ["dl.example.com. 60 MX 10 mail.example.net."]);
    gets(
        &world,
        &[("dl.example.com", "A", GERMAN, "192.0.2.1"), ("old.example.com", "A", GERMAN, "192.0.2.2")],
    );
}

#[test]
fn a_name_that_a_service_makes_may_be_a_wildcards() {
    let (world, remarks) = world(ImportFormat::Pdns, CONFIG);
    gets(
        &world,
        &[
            ("wild.example.org", "A", BRITISH, "192.0.2.1"),
            ("wild.example.org", "A", GERMAN, "192.0.2.3"),
            ("wild.example.org", "A", JAPANESE, "192.0.2.2"),
        ],
    );
    assert!(
        remarks.contains("`wild.example.org.` has no addresses there for clients elsewhere"),
        "{remarks}"
    );
}

#[test]
fn words_for_places_and_regions_send_clients_where_they_did() {
    let (world, remarks) = world(ImportFormat::Pdns, CONFIG);
    gets(
        &world,
        &[
            ("mapped.example.org", "A", "2.136.0.0/16", "192.0.2.11"),
            ("mapped.example.org", "A", GERMAN, "192.0.2.12"),
            ("mirror.example.org", "A", GERMAN, "192.0.2.22"),
        ],
    );
    let clusters = text_of(&imported(ImportFormat::Pdns, CONFIG, None), "clusters.toml");
    assert!(clusters.contains("from = { subdivision = [\"US-CA\"] }\nonly = [\"ca\"]"), "{clusters}");
    assert!(remarks.contains("`%re` of `mirror.example.org.` may be a region of any country"), "{remarks}");
}

#[test]
fn an_address_for_one_network_is_nobody_elses() {
    let (world, remarks) = world(ImportFormat::Pdns, CONFIG);
    for client in [GERMAN, SOUTH_AFRICAN, MALAYSIAN] {
        gets(&world, &[("office.example.org", "A", client, "192.0.2.31")]);
    }
    gets(&world, &[("office.example.org", "A", "10.1.0.0/16", "10.1.1.1")]);
    assert!(remarks.contains("they get `192.0.2.31`"), "{remarks}");
}

#[test]
fn options_of_a_probe_are_those_of_the_check() {
    let zone = format!(
        "{HEAD}a LUA A \"ifurlup('https://www.example.com/health', {{'192.0.2.1'}}, {{httpcode=204, useragent='probe', closed=1}})\"\n"
    );
    let imported = written(ImportFormat::Pdns, &[("example.com.zone", &zone)]);
    let clusters = text_of(&imported, "clusters.toml");
    for part in ["expect = { status = 204 }", "headers = { User-Agent = \"probe\" }", "verify = false"] {
        assert!(clusters.contains(part), "{part}: {clusters}");
    }
    assert!(started(imported).1.contains("`ifurlup` of `a.example.com.` has the option `closed`"));
}

#[test]
fn of_the_first_group_that_is_up_the_nearest_answers() {
    let zone = format!(
        "{HEAD}b LUA A \"ifportup(443, {{{{'8.8.8.8', '91.0.0.1'}}, {{'192.0.2.9'}}}}, {{selector='pickclosest'}})\"\n"
    );
    let (mut world, _) = started(written(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    gets(&world, &[("b.example.com", "A", GERMAN, "91.0.0.1"), ("b.example.com", "A", AMERICAN, "8.8.8.8")]);
    for target in
        world.targets("all", None).iter().filter(|target| target.spec.key.address.to_string() != "192.0.2.9")
    {
        world.down(target);
    }
    gets(&world, &[("b.example.com", "A", GERMAN, "192.0.2.9")]);
}

#[test]
fn an_else_is_not_for_those_whom_the_if_matched_without_an_answer() {
    let zone = format!(
        "{HEAD}www LUA A \";if continent('EU') then if country('DE') then return '192.0.2.1' end else return '192.0.2.2' end return '192.0.2.3'\"\n"
    );
    let (world, _) = started(written(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, address) in [(GERMAN, "192.0.2.1"), (BRITISH, "192.0.2.3"), (AMERICAN, "192.0.2.2")] {
        gets(&world, &[("www.example.com", "A", client, address)]);
    }
}

#[test]
fn addresses_of_each_family_keep_their_own_rules() {
    let zone = format!(
        "{HEAD}www LUA A \";if continent('EU') then return {{'192.0.2.1'}} else return {{'192.0.2.2'}} end\"\n\
         www LUA AAAA \";if country('US') then return '2001:db8::1' end return '2001:db8::2'\"\n"
    );
    let (world, _) = started(written(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, v4, v6) in [
        (GERMAN, "192.0.2.1", "2001:db8::2"),
        (AMERICAN, "192.0.2.2", "2001:db8::1"),
        (JAPANESE, "192.0.2.2", "2001:db8::2"),
    ] {
        gets(&world, &[("www.example.com", "A", client, v4), ("www.example.com", "AAAA", client, v6)]);
    }
}

#[test]
fn a_network_within_another_one_is_in_both() {
    let zone = format!(
        "{HEAD}www LUA A \";if netmask({{'91.0.0.0/8'}}) and netmask({{'91.1.0.0/16', '8.0.0.0/8'}}) then return '192.0.2.1' end return '192.0.2.2'\"\n"
    );
    let (world, _) = started(written(ImportFormat::Pdns, &[("example.com.zone", &zone)]));
    for (client, address) in
        [("91.1.0.0/16", "192.0.2.1"), ("91.2.0.0/16", "192.0.2.2"), (AMERICAN, "192.0.2.2")]
    {
        gets(&world, &[("www.example.com", "A", client, address)]);
    }
}

#[test]
fn zones_and_their_directory_may_be_in_different_files_of_a_named_conf() {
    let zone = format!("{HEAD}www LUA A \"pickrandom({{'192.0.2.1'}})\"\n");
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
    let (world, remarks) = started(written(ImportFormat::Pdns, &files));
    gets(&world, &[("www.example.com", "A", GERMAN, "192.0.2.1")]);
    assert!(!remarks.contains("left out"), "{remarks}");
}
