//! Tests the locations of public resolvers and of a City database's networks, and the manual's script that downloads a geofeed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use maxminddb_writer::paths::IpAddrWithMask;
use serde_json::json;
use steerdns_config::diagnostic::SourceFile;
use steerdns_config::tables::geofeed::parse_geofeed;
use steerdns_core::topology::geo::embedded::BuiltinTable;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::geo::places::find_place;

use crate::support::fixture::{ServerFixture, resolve_play};

#[test]
fn resolvers_are_located_at_their_sites() {
    let text = "113.164.8.0/24,VN,VN-SG,Ho Chi Minh City,\n8.8.8.0/24,US,,Ashburn,\n8.8.4.0/24,US,US-ME,Portland,\n\
                128.59.0.0/24,US,,New York,\n";
    let (feed, _) = parse_geofeed(&Arc::new(SourceFile { path: "feed.csv".into(), text: text.into() }));
    let locations = LocationTable::from_sources([&BuiltinTable::Regions.load_database()], &[feed]);
    for (address, nearby, subdivision) in [
        ("113.164.8.9", "Ho Chi Minh City", "VN-SG"),
        ("8.8.8.8", "Ashburn", "US-VA"),
        ("128.59.0.9", "New York", "US-NY"),
        ("8.8.4.4", "Boston", "US-ME"),
        ("2400:cb00:354::9", "Ashburn", "US-VA"),
        ("2620:171:f1::9", "Ashburn", "US-VA"),
        ("2800:3f0:4001::9", "Sao Paulo", "BR-SP"),
    ] {
        let location = locations.lookup(address.parse().unwrap());
        let distance_km = location.point.unwrap().distance_km(find_place(nearby).city().unwrap().point());
        assert!(
            distance_km < 200.0 && location.subdivision.unwrap().to_string() == subdivision,
            "{address}: {location:?}"
        );
    }
}

#[test]
fn server_with_a_city_database_answers_with_the_nearest_cluster() {
    let record = |country: &str, lat: f64, lon: f64, radius: u16| {
        json!({
            "country": {"iso_code": country}, "registered_country": {"iso_code": country},
            "location": {"latitude": lat, "longitude": lon, "accuracy_radius": radius},
        })
    };
    let mut singapore = record("SG", 1.29, 103.85, 20);
    singapore["city"] = json!({"names": {"en": "Singapore"}});
    // The built-in table places both networks in Germany.
    let (precise, vague) = ("91.32.0.0/24", "91.32.1.0/24");
    let mut database = maxminddb_writer::Database::default();
    database.metadata.binary_format_major_version = 2;
    for (network, record) in [(precise, singapore), (vague, record("SG", 1.37, 103.8, 1000))] {
        let record = database.insert_value(record).unwrap();
        database.insert_node(network.parse::<IpAddrWithMask>().unwrap(), record);
    }

    let fixture = ServerFixture::new();
    fs::write(fixture.path("city.mmdb"), database.write_to(Vec::new()).unwrap()).unwrap();
    let config = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file(
        "steerdns.toml",
        &config.replace(
            "builtin = 'countries'\ndatabases = [\"countries.mmdb\"]",
            "databases = [\"city.mmdb\"]",
        ),
    );
    let server = fixture.start_warm_server();

    assert_eq!(resolve_play(&server, precise), resolve_play(&server, "116.14.0.0/24"));
    assert_eq!(resolve_play(&server, vague), resolve_play(&server, "91.33.0.0/24"));
    assert_ne!(resolve_play(&server, vague), resolve_play(&server, precise));
    let explanation =
        server.cli_stdout(&["explain", "play.live.example.com", "--client", "91.32.1.9", "--format", "text"]);
    assert!(explanation.contains("only the country of registration"), "{explanation}");
}

#[test]
fn download_script_keeps_the_last_good_geofeed() {
    if Command::new("curl").arg("--version").output().is_err() {
        assert!(std::env::var_os("STEERDNS_REQUIRE_PEERS").is_none(), "curl is not installed");
        return eprintln!("SKIPPED: curl is not installed");
    }
    let (directory, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/geoip.md")).unwrap();
    let block = page.split("```").find(|block| block.contains("local-ip-ranges.csv")).unwrap();
    let script = (block.strip_prefix("sh").unwrap())
        .replace("https://api.cloudflare.com", &format!("http://{}", listener.local_addr().unwrap()))
        .replace("/etc/steerdns/", "")
        .replace("steerdns reload", "touch reloaded");
    let download = |status: &str, body: &str, missing_len: usize| {
        let mut shell = Command::new("sh");
        let mut child =
            shell.args(["-c", &script]).current_dir(&directory).env("no_proxy", "*").spawn().unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
        // curl may hang up after an error status.
        let _ =
            write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len() + missing_len);
        drop(stream);
        let is_success = child.wait().unwrap().success();
        assert_eq!(fs::remove_file(directory.path().join("reloaded")).is_ok(), is_success);
        (is_success, fs::read_to_string(directory.path().join("cloudflare.csv")).unwrap())
    };
    let feed: String = (0..150_000)
        .map(|index| format!("2001:db8:{:x}:{:x}00::/56,ID,,Jakarta,\n", index >> 8, index & 255))
        .collect();
    assert!(feed.len() > 5_000_000 && download("200 OK", &feed, 0) == (true, feed.clone()));
    let line = "192.0.2.0/24,SG,,Singapore,\n";
    for (status, body, missing_len) in [
        ("503 Unavailable", line, 0),
        ("200 OK", "", 0),
        ("200 OK", "<html>Log in</html>", 0),
        ("200 OK", line, 1),
    ] {
        assert!(download(status, body, missing_len) == (false, feed.clone()), "{status}: {body}");
    }
    assert!(download("200 OK", line, 0) == (true, line.into()));
    let (parsed, diagnostics) = parse_geofeed(&Arc::new(SourceFile { path: "feed.csv".into(), text: feed }));
    assert_eq!(
        (parsed.entries.iter().filter(|entry| entry.city.is_some()).count(), diagnostics.len()),
        (150_000, 0)
    );
}
