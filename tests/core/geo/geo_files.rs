//! Tests GeoIP databases, geofeeds and tables in the formats they are downloaded in, and networks that span
//! several locations.

use std::io::Read;
use std::net::IpAddr;
use std::sync::Arc;

use flate2::Compression;
use flate2::read::GzEncoder;
use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns_config::diagnostic::Severity::{Error, Note, Warning};
use steerdns_core::observability::explain::AnswerExplanation;
use steerdns_io::admin::explain_request::ExplainRequest;
use steerdns_io::load::LoadedConfig;
use steerdns_io::load::geo_data::ActiveGeoSources;

use crate::support::config_dir::ConfigDir;
use crate::support::countries;
use crate::support::sim_server::SimServer;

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
/// The first rule sends Germany to `fra`, and the last sends everyone else to `sin`.
const RULES: &str = "[[policy.near.rule]]\nfrom = { country = [\"DE\"] }\nonly = [\"fra\"]\n[[policy.near.rule]]\nonly = [\"sin\"]\n";
const GEOIP_WITH_FEED: &str = "databases = [\"countries.mmdb\"]\ngeofeeds = [\"feed.csv\"]";

/// Writes a configuration with one service. `geoip` is the body of `[geoip]`, and `policy` is appended to the
/// policy.
fn write_config(geoip: &str, policy: &str) -> ConfigDir {
    let dir = ConfigDir::new(&format!("[geoip]\n{geoip}\n"));
    dir.write_file("zones/clusters.toml", format!("{CLUSTERS}{policy}"))
        .write_file("countries.mmdb", countries::build_database());
    dir.write_file("zones/example.com.toml", "[service.play]\npolicy = \"near\"\ncheck = \"web\"\n");
    dir
}

/// Returns a running server's explanation for `client_param`, and asserts that `steerdns explain --offline`
/// gives the same one.
fn explain_client(dir: &ConfigDir, client_param: &str) -> AnswerExplanation {
    let LoadedConfig { plan, geo_data: geography, locations, .. } = dir.load().unwrap();
    let (sim, request) = (
        SimServer::from_plan(Arc::new(plan)),
        ExplainRequest::from_query_string(&format!("name=play.example.com&{client_param}")).unwrap(),
    );
    let offline = request.explain(
        &sim.snapshot,
        |address| Ok(geography.lookup_vicinity(address, &locations.unwrap())),
        &[],
        sim.now,
    );
    let sources = ActiveGeoSources::new(geography);
    let running =
        request.explain(&sim.snapshot, |address| sources.lookup_vicinity(address), &[], sim.now).unwrap();
    assert_eq!(running.to_short_lines(), offline.unwrap().to_short_lines());
    running
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(bytes, Compression::fast()).read_to_end(&mut compressed).unwrap();
    compressed
}

fn build_tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, path, *bytes).unwrap();
    }
    archive.into_inner().unwrap()
}

#[test]
fn database_is_read_directly_from_its_archive() {
    let (dir, database) = (write_config("databases = [\"City.mmdb\"]", ""), countries::build_database());
    let archive = build_tar(&[
        ("City_2026/LICENSE.txt", b"terms"),
        ("City_2026/._City.mmdb", b"finder"),
        ("City_2026/City.mmdb", &database),
    ]);
    for download in [gzip(&archive), gzip(&database), archive.clone()] {
        dir.write_file("City.mmdb", download).assert_diagnostic(Note, "`City.mmdb` is an archive");
        assert!(explain_client(&dir, "client=91.1.2.3").place.contains("country DE"));
    }
    let complete = gzip(&archive);
    for (download, expected) in [
        (complete[..complete.len() - 9].to_vec(), "cannot unpack the archive"),
        (gzip(b"network,geoname_id"), "neither a database nor a tar archive"),
        (gzip(&build_tar(&[("Blocks.csv", b"network")])), "no `.mmdb` file"),
        (build_tar(&[("a.mmdb", b"network")]), "`a.mmdb` in the tar archive is truncated"),
        (build_tar(&[("a.mmdb", &database), ("b.mmdb", &database)]), "databases (`a.mmdb` and `b.mmdb`)"),
        (b"PK\x03\x04....".to_vec(), "is a binary `.zip` file"),
    ] {
        dir.write_file("City.mmdb", download).assert_diagnostic(Error, expected);
        assert!(
            dir.load().unwrap_err()[0].external_file.is_some(),
            "a running server keeps the previous database"
        );
    }
}

#[test]
fn compressed_text_file_is_reported_as_an_archive() {
    let compressed = gzip(b"192.0.2.0/24,SG,,,\n");
    write_config(GEOIP_WITH_FEED, "")
        .write_file("feed.csv", &compressed)
        .assert_diagnostic(Error, "`feed.csv` is a gzip archive");
    write_config("", "rtt = \"rtt.csv\"\n")
        .write_file("zones/rtt.csv", &compressed)
        .assert_diagnostic(Error, "is a gzip archive");
    ConfigDir::new("")
        .write_file("zones/example.com.zone", &compressed)
        .assert_diagnostic(Error, "is a gzip archive");
    let listed =
        write_config("", "[[policy.near.rule]]\nfrom = { prefix_file = \"own.txt\" }\nprefer = [\"fra\"]\n");
    listed.write_file("zones/own.txt", &compressed).assert_diagnostic(Error, "is a gzip archive");
    let utf_16: Vec<u8> = "\u{feff}91.1.0.0/16\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    listed.write_file("zones/own.txt", utf_16).assert_no_diagnostics();
}

#[test]
fn prefixes_longer_than_a_client_subnet_are_used_or_reported() {
    let dir = write_config(GEOIP_WITH_FEED, "");
    dir.write_file("feed.csv", "91.1.0.0/24,SG\n91.1.2.7,BR\n91.1.3.0/25,SG\n2a00:1:0:1::/64,BR\n");
    dir.assert_diagnostic(Note, "feed.csv:2:1: note: prefix `91.1.2.7/32` (and 2 more) is longer than /24");
    dir.write_file("feed.csv", "91.1.2.0/25,SG\n91.1.2.128/26,SG\n").assert_no_diagnostics();
    assert_eq!(explain_client(&dir, "client=91.1.2.200").cluster.as_deref(), Some("sin"));
    let measured = write_config("", "rtt = \"rtt.csv\"\n");
    measured.write_file("zones/rtt.csv", "from,cluster,ms\n91.1.2.7,sin,3\n2a00:1::/64,sin,3\n");
    measured.assert_diagnostic(Note, "`91.1.2.7/32` (and 1 more) is longer than /24");
}

#[test]
fn country_zz_clears_the_location_like_an_empty_country() {
    let dir = write_config(GEOIP_WITH_FEED, "");
    dir.write_file("feed.csv", "91.1.2.0/24,ZZ,,,\n91.1.3.0/24,zz,ZZ-ZZ,,\n").assert_no_diagnostics();
    for client in ["client=91.1.2.1", "client=91.1.3.1"] {
        assert_eq!(explain_client(&dir, client).place, "unknown");
    }
}

#[test]
fn invisible_character_is_made_visible_in_the_warning() {
    write_config(GEOIP_WITH_FEED, "")
        .write_file("feed.csv", "91.1.2.0/24,SG\n\u{feff}91.1.3.0/24,SG\n")
        .assert_diagnostic(Warning, "`<invisible U+FEFF>91.1.3.0/24`");
}

/// Asserts that an explanation has the given country, rule number and cluster.
#[track_caller]
fn assert_explanation(explanation: &AnswerExplanation, country: &str, rule: u8, cluster: &str) {
    let agrees = explanation.place.contains(&format!("country {country}"))
        && explanation.rule.starts_with(&format!("rule {rule} "));
    assert!(agrees && explanation.cluster.as_deref() == Some(cluster), "{explanation}");
}

#[test]
fn explanation_uses_the_majority_location_of_a_network_not_its_first_address() {
    let mut database = maxminddb_writer::Database::default();
    database.metadata.binary_format_major_version = 2;
    let upper = (0..8).map(|bit| (1 << bit, 32 - bit, "US"));
    for (last, prefix_len, code) in upper.chain([(0, 32, "DE")]) {
        let record = database.insert_value(json!({"country_code": code})).unwrap();
        database.insert_node(IpAddrWithMask::new(IpAddr::from([2, 17, 0, last]), prefix_len), record);
    }
    let dir = write_config("databases = [\"mixed.mmdb\"]", RULES);
    dir.write_file("mixed.mmdb", database.write_to(Vec::new()).unwrap());
    for client_param in ["client=2.17.0.9", "client=2.17.0.0/32", "resolver=2.17.0.0"] {
        let explanation = explain_client(&dir, client_param);
        assert_explanation(&explanation, "US", 2, "sin");
        assert!(
            explanation.to_short_lines()[1].starts_with("follows 99% of 2.17.0.0/24, starting at 2.17.0.1 "),
            "{explanation}"
        );
    }
}

#[test]
fn explanation_matches_the_answer_when_geofeeds_and_rules_split_a_network() {
    let dir = write_config(GEOIP_WITH_FEED, RULES);
    // In the second network, Germany has the largest share, but the other two countries together are larger
    // and get `sin`.
    let feed =
        "91.1.2.0/26,SG\n91.1.3.0/26,SG\n91.1.3.64/26,MY\n91.1.3.128/28,MY\n2a00:1::/56,DE\n2a00:1::/64,SG\n";
    dir.write_file("feed.csv", feed);
    assert_explanation(&explain_client(&dir, "client=91.1.2.1"), "DE", 1, "fra");
    assert_explanation(&explain_client(&dir, "client=91.1.3.255"), "MY", 2, "sin");
    assert_explanation(&explain_client(&dir, "client=2a00:1::1"), "DE", 1, "fra");
    assert_eq!(explain_client(&dir, "client=91.1.4.1").follows, "");

    let ruled = write_config(
        GEOIP_WITH_FEED,
        &format!("[[policy.near.rule]]\nfrom = {{ prefix = [\"91.1.4.0/26\"] }}\nonly = [\"sin\"]\n{RULES}"),
    );
    ruled.write_file("feed.csv", feed);
    assert_explanation(&explain_client(&ruled, "client=91.1.4.1"), "DE", 2, "fra");
    assert_explanation(&explain_client(&ruled, "resolver=91.1.4.1"), "DE", 1, "sin");
}
