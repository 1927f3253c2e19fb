//! gdnsd: a configuration as it grows over the years.

use steerdns::files::import::ImportFormat;

use super::{
    AMERICAN, BRAZILIAN, GERMAN, JAPANESE, MALAYSIAN, TURKISH, answers, gets, imported, shares, text_of,
    world,
};

const CONFIG: &[&str] = &["gdnsd-world/config"];

#[test]
fn codes_that_are_no_country_do_not_keep_a_map_from_loading() {
    let (world, remarks) = world(ImportFormat::Gdnsd, CONFIG);
    gets(
        &world,
        &[
            ("www.example.com", "A", GERMAN, "192.0.2.1"),
            ("www.example.com", "A", AMERICAN, "192.0.2.2"),
            ("www.example.com", "A", MALAYSIAN, "192.0.2.3"),
            ("www.example.com", "A", BRAZILIAN, "192.0.2.1"),
        ],
    );
    assert!(!remarks.contains("country"), "nobody can miss `AP` and `EU`: {remarks}");
}

#[test]
fn a_country_on_the_wrong_continent_is_met_by_nobody() {
    let (world, _) = world(ImportFormat::Gdnsd, CONFIG);
    gets(&world, &[("www.example.com", "A", TURKISH, "192.0.2.2")]);
}

#[test]
fn auto_within_a_map_is_the_nearest_datacentre_of_those_with_coordinates() {
    let (world, _) = world(ImportFormat::Gdnsd, CONFIG);
    gets(
        &world,
        &[
            ("www.example.com", "A", JAPANESE, "192.0.2.3"),
            ("near.example.com", "A", MALAYSIAN, "198.51.100.1"),
            ("near.example.com", "A", BRAZILIAN, "198.51.100.2"),
        ],
    );
}

#[test]
fn skip_first_answers_from_the_second_datacentre() {
    let (world, remarks) = world(ImportFormat::Gdnsd, CONFIG);
    gets(
        &world,
        &[
            ("second.example.com", "A", GERMAN, "192.0.2.12"),
            ("second.example.com", "A", AMERICAN, "192.0.2.11"),
        ],
    );
    assert!(remarks.contains("`skip_first` answers from the datacentre that is second nearest"), "{remarks}");
}

#[test]
fn a_datacentre_that_is_out_gets_nobody() {
    let (world, _) = world(ImportFormat::Gdnsd, CONFIG);
    for (name, address) in [("play.example.com", "203.0.113.12"), ("out.example.com", "203.0.113.32")] {
        gets(&world, &[(name, "A", GERMAN, address), (name, "A", MALAYSIAN, address)]);
    }
}

#[test]
fn a_backup_behind_a_map_takes_no_clients_from_it() {
    let (mut world, _) = world(ImportFormat::Gdnsd, CONFIG);
    let spare = "spare.example.com";
    gets(&world, &[(spare, "A", GERMAN, "192.0.2.1"), (spare, "A", MALAYSIAN, "192.0.2.3")]);
    for target in world
        .targets("all", None)
        .iter()
        .filter(|target| target.spec.key.address.to_string().starts_with("192.0.2."))
    {
        world.down(target);
    }
    gets(&world, &[(spare, "A", GERMAN, "203.0.113.21"), (spare, "A", MALAYSIAN, "203.0.113.21")]);
}

#[test]
fn a_weight_of_one_in_a_hundred_gets_one_client_in_a_hundred() {
    let (world, remarks) = world(ImportFormat::Gdnsd, CONFIG);
    let canary = shares(&world, "canary.example.com", "A");
    assert!(canary["203.0.113.41"] > 90, "{canary:?}");
    assert!(
        remarks.contains("`multi` answers each address of `canary` as often as its weight says"),
        "{remarks}"
    );
    gets(&world, &[("even.example.com", "A", GERMAN, "203.0.113.51 203.0.113.52")]);
}

#[test]
fn a_name_of_another_zone_is_answered_with_its_addresses() {
    let (world, remarks) = world(ImportFormat::Gdnsd, CONFIG);
    gets(
        &world,
        &[
            ("cdn.example.com", "A", GERMAN, "203.0.113.1"),
            ("cdn.example.com", "A", AMERICAN, "203.0.113.2"),
            ("cdn.example.com", "A", MALAYSIAN, "203.0.113.3"),
        ],
    );
    assert!(!remarks.contains("left out"), "{remarks}");
}

#[test]
fn a_key_for_mail_of_400_octets_is_not_lost() {
    let (world, _) = world(ImportFormat::Gdnsd, CONFIG);
    let [record] = &answers(&world, "key._domainkey.example.com", "TXT")[..] else { panic!("one record") };
    assert_eq!(record.matches("QUJD").count(), 94, "{record}");
}

#[test]
fn a_serial_beyond_32_bits_is_the_one_that_gdnsd_answers() {
    let (world, remarks) = world(ImportFormat::Gdnsd, CONFIG);
    assert!(answers(&world, "example.com", "SOA")[0].contains(" 2230101249 "));
    assert!(remarks.contains("the serial `20240116000001` has more than 32 bits"), "{remarks}");
    gets(&world, &[("ams.example.net", "A", GERMAN, "203.0.113.1")]);
}

#[test]
fn included_files_begin_with_their_own_origin() {
    let (world, _) = world(ImportFormat::Gdnsd, CONFIG);
    gets(
        &world,
        &[
            ("post.example.com", "A", GERMAN, "192.0.2.25"),
            ("in.post.example.com", "A", GERMAN, "192.0.2.26"),
            ("beside.example.com", "A", GERMAN, "192.0.2.27"),
        ],
    );
}

#[test]
fn regions_of_gdnsd_2_are_not_taken_for_those_of_today() {
    let (world, remarks) = world(ImportFormat::Gdnsd, &["gdnsd-2/config"]);
    gets(&world, &[("www.example.com", "A", "14.160.0.0/16", "198.51.100.1")]);
    assert!(remarks.contains("`20` of VN is a region of FIPS 10-4"), "{remarks}");
    let clusters = text_of(&imported(ImportFormat::Gdnsd, &["gdnsd-2/config"], None), "clusters.toml");
    assert!(!clusters.contains("VN-") && clusters.contains("US-TX"), "{clusters}");
}
