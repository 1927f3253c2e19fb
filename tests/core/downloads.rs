//! Databases, geofeeds and tables as they are downloaded, and networks within which their places differ.

use std::io::Read;
use std::net::IpAddr;
use std::sync::Arc;

use flate2::Compression;
use flate2::read::GzEncoder;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns::files::diagnostic::Severity::{Error, Note, Warning};
use steerdns::insight::explain::AnswerExplanation;
use steerdns::io::load::LoadedConfig;
use steerdns::io::load::geo_data::ActiveGeoSources;
use steerdns::server::admin::explain_request::ExplainRequest;

use crate::support::countries;
use crate::support::saved::Saved;
use crate::support::world::World;

const CLUSTERS: &str = r#"
[check.web]
kind = "tcp"
port = 443
[cluster.sin]
place = [1.35, 103.82]
node = { sin-1 = ["192.0.2.11"] }
[cluster.fra]
place = [50.11, 8.68]
node = { fra-1 = ["192.0.2.21"] }
[policy.near]
clusters = ["sin", "fra"]
"#;
/// Germany gets `fra` by the first rule, all others `sin` by the last.
const RULES: &str = "[[policy.near.rule]]\nfrom = { country = [\"DE\"] }\nonly = [\"fra\"]\n[[policy.near.rule]]\nonly = [\"sin\"]\n";
const FEED: &str = "databases = [\"countries.mmdb\"]\ngeofeeds = [\"feed.csv\"]";

/// A world with one service; `geoip` is that table of steerdns.toml, `policy` the rest of the policy.
fn world(geoip: &str, policy: &str) -> Saved {
    let saved = Saved::new(&format!("[geoip]\n{geoip}\n"));
    saved
        .put("zones/clusters.toml", format!("{CLUSTERS}{policy}"))
        .put("countries.mmdb", countries::database());
    saved.put("zones/example.com.toml", "[service.play]\npolicy = \"near\"\ncheck = \"web\"\n");
    saved
}

/// The explanation of a running server, which must equal that of `steerdns explain --offline`.
fn explained(saved: &Saved, whom: &str) -> AnswerExplanation {
    let LoadedConfig { plan, geo_data: geography, locations: places, .. } = saved.load().unwrap();
    let (world, asked) = (
        World::of(Arc::new(plan)),
        ExplainRequest::from_query_string(&format!("name=play.example.com&{whom}")).unwrap(),
    );
    let offline = asked.explain(
        &world.snapshot,
        |address| Ok(geography.lookup_vicinity(address, &places.unwrap())),
        &[],
        world.now,
    );
    let sources = ActiveGeoSources::new(geography);
    let running =
        asked.explain(&world.snapshot, |address| sources.lookup_vicinity(address), &[], world.now).unwrap();
    assert_eq!(running.to_short_lines(), offline.unwrap().to_short_lines());
    running
}

fn gzip(octets: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    GzEncoder::new(octets, Compression::fast()).read_to_end(&mut packed).unwrap();
    packed
}

fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, octets) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(octets.len() as u64);
        archive.append_data(&mut header, path, *octets).unwrap();
    }
    archive.into_inner().unwrap()
}

#[test]
fn a_database_is_read_from_the_archive_that_it_came_in() {
    let (saved, database) = (world("databases = [\"City.mmdb\"]", ""), countries::database());
    let archive = tar(&[
        ("City_2026/LICENSE.txt", b"terms"),
        ("City_2026/._City.mmdb", b"finder"),
        ("City_2026/City.mmdb", &database),
    ]);
    for download in [gzip(&archive), gzip(&database), archive.clone()] {
        saved.put("City.mmdb", download).says(Note, "`City.mmdb` is an archive");
        assert!(explained(&saved, "client=91.1.2.3").place.contains("country DE"));
    }
    let whole = gzip(&archive);
    for (download, words) in [
        (whole[..whole.len() - 9].to_vec(), "its archive cannot be unpacked"),
        (gzip(b"network,geoname_id"), "a gzip archive of something else"),
        (gzip(&tar(&[("Blocks.csv", b"network")])), "a tar archive without a file `*.mmdb`"),
        (tar(&[("a.mmdb", b"network")]), "`a.mmdb` in this tar archive is no database"),
        (tar(&[("a.mmdb", &database), ("b.mmdb", &database)]), "several, `a.mmdb` and `b.mmdb`"),
        (b"PK\x03\x04....".to_vec(), "is a zip archive: unpack it with `unzip`"),
    ] {
        saved.put("City.mmdb", download).says(Error, words);
        assert!(
            saved.load().unwrap_err()[0].external_file.is_some(),
            "a running server keeps the database of before"
        );
    }
}

#[test]
fn a_table_that_is_still_packed_is_named_as_that() {
    let packed = gzip(b"192.0.2.0/24,SG,,,\n");
    world(FEED, "").put("feed.csv", &packed).says(Error, "`feed.csv` is a gzip archive");
    world("", "rtt = \"rtt.csv\"\n").put("zones/rtt.csv", &packed).says(Error, "is a gzip archive");
    Saved::new("").put("zones/example.com.zone", &packed).says(Error, "is a gzip archive");
    let listed =
        world("", "[[policy.near.rule]]\nfrom = { prefix_file = \"own.txt\" }\nprefer = [\"fra\"]\n");
    listed.put("zones/own.txt", &packed).says(Error, "is a gzip archive");
    let utf_16: Vec<u8> = "\u{feff}91.1.0.0/16\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    listed.put("zones/own.txt", utf_16).says_nothing();
}

#[test]
fn lines_finer_than_a_client_subnet_count_or_are_named() {
    let saved = world(FEED, "");
    saved.put("feed.csv", "91.1.0.0/24,SG\n91.1.2.7,BR\n91.1.3.0/25,SG\n2a00:1:0:1::/64,BR\n");
    saved.says(Note, "feed.csv:2:1: note: `91.1.2.7/32` (and 2 more) is finer than a /24");
    saved.put("feed.csv", "91.1.2.0/25,SG\n91.1.2.128/26,SG\n").says_nothing();
    assert_eq!(explained(&saved, "client=91.1.2.200").cluster.as_deref(), Some("sin"));
    let measured = world("", "rtt = \"rtt.csv\"\n");
    measured.put("zones/rtt.csv", "from,cluster,ms\n91.1.2.7,sin,3\n2a00:1::/64,sin,3\n");
    measured.says(Note, "`91.1.2.7/32` (and 1 more) is longer than /24");
}

#[test]
fn zz_takes_the_place_away_as_an_empty_country_does() {
    let saved = world(FEED, "");
    saved.put("feed.csv", "91.1.2.0/24,ZZ,,,\n91.1.3.0/24,zz,ZZ-ZZ,,\n").says_nothing();
    for client in ["client=91.1.2.1", "client=91.1.3.1"] {
        assert_eq!(explained(&saved, client).place, "unknown");
    }
}

#[test]
fn a_line_with_an_invisible_character_shows_it() {
    world(FEED, "")
        .put("feed.csv", "91.1.2.0/24,SG\n\u{feff}91.1.3.0/24,SG\n")
        .says(Warning, "`<invisible U+FEFF>91.1.3.0/24`");
}

/// Asserts the country, the number of the rule and the cluster of an explanation.
#[track_caller]
fn assert_follows(explained: &AnswerExplanation, country: &str, rule: u8, cluster: &str) {
    let agrees = explained.place.contains(&format!("country {country}"))
        && explained.rule.starts_with(&format!("rule {rule} "));
    assert!(agrees && explained.cluster.as_deref() == Some(cluster), "{explained}");
}

#[test]
fn an_explanation_names_the_place_of_most_of_a_network_and_not_of_its_first_address() {
    let mut database = maxminddb_writer::Database::default();
    database.metadata.binary_format_major_version = 2;
    let upper = (0..8).map(|bit| (1 << bit, 32 - bit, "US"));
    for (last, bits, code) in upper.chain([(0, 32, "DE")]) {
        let record = database.insert_value(json!({"country_code": code})).unwrap();
        database.insert_node(IpAddrWithMask::new(IpAddr::from([2, 17, 0, last]), bits), record);
    }
    let saved = world("databases = [\"mixed.mmdb\"]", RULES);
    saved.put("mixed.mmdb", database.write_to(Vec::new()).unwrap());
    for whom in ["client=2.17.0.9", "client=2.17.0.0/32", "resolver=2.17.0.0"] {
        let explained = explained(&saved, whom);
        assert_follows(&explained, "US", 2, "sin");
        assert!(
            explained.to_short_lines()[1].starts_with("follows 99 % of 2.17.0.0/24, from 2.17.0.1 on"),
            "{explained}"
        );
    }
}

#[test]
fn an_explanation_follows_the_answer_where_geofeeds_and_rules_divide_a_network() {
    let saved = world(FEED, RULES);
    // In the second network Germany is the largest place, but the two others together get `sin`.
    let feed =
        "91.1.2.0/26,SG\n91.1.3.0/26,SG\n91.1.3.64/26,MY\n91.1.3.128/28,MY\n2a00:1::/56,DE\n2a00:1::/64,SG\n";
    saved.put("feed.csv", feed);
    assert_follows(&explained(&saved, "client=91.1.2.1"), "DE", 1, "fra");
    assert_follows(&explained(&saved, "client=91.1.3.255"), "MY", 2, "sin");
    assert_follows(&explained(&saved, "client=2a00:1::1"), "DE", 1, "fra");
    assert_eq!(explained(&saved, "client=91.1.4.1").follows, "");

    let ruled = world(
        FEED,
        &format!("[[policy.near.rule]]\nfrom = {{ prefix = [\"91.1.4.0/26\"] }}\nonly = [\"sin\"]\n{RULES}"),
    );
    ruled.put("feed.csv", feed);
    assert_follows(&explained(&ruled, "client=91.1.4.1"), "DE", 2, "fra");
    assert_follows(&explained(&ruled, "resolver=91.1.4.1"), "DE", 1, "sin");
}
