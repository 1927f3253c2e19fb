//! Tests that a restart with an invalid configuration falls back to the last good one, and reports it.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::map_cache::{build_database, fixture_with_database};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    GERMANY, SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, alerts_json, fetch_verdicts, resolve_play,
};
use crate::support::server_process::{run_steerdns, wait_until};

const SINGAPORE_ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

/// Returns the contents of last-good.tar, or nothing if it does not exist.
fn read_last_good(fixture: &ServerFixture) -> Vec<u8> {
    fs::read(fixture.path("state/last-good.tar")).unwrap_or_default()
}

/// Runs the server until its configuration and maps are on disk, then kills it.
fn run_until_persisted(fixture: &ServerFixture) {
    let before = read_last_good(fixture);
    let mut server = fixture.start_warm_server();
    let has_maps = || fixture.path("state/maps/databases.json").exists();
    wait_until("the configuration and maps are saved", || read_last_good(fixture) != before && has_maps());
    server.send_signal("KILL");
    server.wait_for_exit();
}

#[test]
fn a_restart_after_a_bad_edit_serves_the_last_good_configuration() {
    let fixture = ServerFixture::new();
    run_until_persisted(&fixture);
    let mode = fs::metadata(fixture.path("state/last-good.tar")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "the archive contains keys and tokens");
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("everywhere", "nowhere"));
    let before = read_last_good(&fixture);

    let server = fixture.start_server();
    server.wait_for_log(0, "the configuration has errors; falling back");
    assert!(server.log_messages().iter().any(|message| message.contains("`nowhere`")), "the error is logged");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    wait_until("the alert is active", || alerts_json(&server).contains("ReloadRefused"));
    assert!(server.metric("steerdns_reload_refused") == 1.0);
    assert_eq!(server.run_cli(&["reload"]).status.code(), Some(1), "the configuration is still invalid");
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(server.stop().code(), Some(0));
    assert_eq!(read_last_good(&fixture), before, "an invalid configuration is not saved");

    // The fallback lasts until the configuration is fixed.
    let server = fixture.start_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "6s"));
    assert!(server.run_cli(&["reload"]).status.success());
    wait_until("the alert resolves", || {
        !alerts_json(&server).contains("\"firing\"") && server.metric("steerdns_reload_refused") == 0.0
    });
    wait_until("the fixed configuration is saved", || read_last_good(&fixture) != before);
}

/// RFC 2317 zone names contain a slash, and a file name may exceed the length limit of tar.
#[test]
fn unusual_zone_names_work_in_the_fallback_and_in_backups() {
    let fixture = ServerFixture::new();
    let reverse = "$TTL 1h\n@ SOA ns1.example.com. host.example.com. 1 2 3 4 5\n@ NS ns1.example.com.\n7 PTR a.example.com.\n";
    let long = format!("zones/{}.{}.example.com.zone", "a".repeat(63), "b".repeat(63));
    let names = ["zones/0\\04725.2.0.192.in-addr.arpa.zone", &long];
    names.iter().for_each(|name| fixture.write_file(name, reverse));
    run_until_persisted(&fixture);
    fixture.write_file("zones/live.example.com.toml", "oops");
    let server = fixture.start_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    let query = TestQuery::new("7.0/25.2.0.192.in-addr.arpa.", "PTR");
    assert!(server.query(&query).answers()[0].ends_with("a.example.com."));
    server.stop();

    fixture.write_file("zones/live.example.com.toml", SERVICES_TOML);
    let (archive, config) = (fixture.path("backup.tar"), fixture.config_path());
    let saved = run_steerdns(&["backup", archive.to_str().unwrap()], &config);
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));
    let restore_dir = tempfile::tempdir().unwrap();
    let config = restore_dir.path().join("steerdns.toml");
    let restored = run_steerdns(&["restore", archive.to_str().unwrap()], &config);
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    for name in names {
        assert_eq!(fs::read_to_string(restore_dir.path().join(name)).unwrap(), reverse);
    }
}

#[test]
fn fallback_works_without_steerdns_toml_and_zones() {
    let fixture = ServerFixture::new();
    run_until_persisted(&fixture);
    for config in ["listen = [", "zones = 7\n"] {
        fixture.write_file("steerdns.toml", config);
        let server = fixture.start_server();
        assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"], "with {config:?}");
        server.stop();
    }
    fs::remove_file(fixture.config_path()).unwrap();
    fs::remove_dir_all(fixture.path("zones")).unwrap();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(fetch_verdicts(&server).len(), 3);
}

/// An error in steerdns.toml must not hide the `state` setting, whether it comes before or after it.
#[test]
fn the_state_directory_is_found_in_a_broken_steerdns_toml() {
    let fixture = ServerFixture::new();
    let good = format!("state = \"elsewhere/state\"\n{SERVER_TOML}");
    fixture.write_file("steerdns.toml", &good);
    let server = fixture.start_warm_server();
    wait_until("the configuration is saved", || fixture.path("elsewhere/state/last-good.tar").exists());
    server.stop();
    for broken in
        [format!("oops\n{good}"), format!("listen = [\n{good}"), format!("\"\"\"\n[geoip\n{good}oops\n")]
    {
        fixture.write_file("steerdns.toml", &broken);
        let server = fixture.start_server();
        assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"], "{broken}");
        assert!(
            server.run_cli(&["overrides"]).status.success(),
            "commands also find the state directory: {broken}"
        );
        server.stop();
    }
    fixture.write_file("steerdns.toml", "");
    let output = run_steerdns(&["serve"], &fixture.config_path());
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(
        message.contains("no last known good configuration found") && message.contains("/var/lib/steerdns"),
        "{message}"
    );
}

#[test]
fn a_database_corrupted_between_runs_is_served_from_the_cache() {
    let fixture = fixture_with_database();
    run_until_persisted(&fixture);
    fs::write(fixture.path("own.mmdb"), &build_database("SG", "DE")[..5000]).unwrap();
    let server = fixture.start_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SINGAPORE_ADDRESSES);
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    assert!(server.run_cli(&["reload"]).status.success(), "the corrupt database does not block a reload");
    fs::write(fixture.path("own.mmdb"), build_database("DE", "SG")).unwrap();
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(resolve_play(&server, GERMANY), SINGAPORE_ADDRESSES);
}

/// Other users who can write to the state directory must not control a server that starts as root.
#[test]
fn starting_as_root_ignores_a_fallback_written_by_another_user() {
    let Some(fixture) = ServerFixture::with_user_nobody() else { return };
    run_until_persisted(&fixture);
    assert_ne!(fs::metadata(fixture.path("state/last-good.tar")).unwrap().uid(), 0);
    fixture.write_file("zones/live.example.com.zone", "bad");
    let output = run_steerdns(&["serve"], &fixture.config_path());
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && message.contains("must be owned by root"), "{message}");
}

#[test]
fn moving_the_state_directory_removes_the_old_fallback() {
    let fixture = ServerFixture::new();
    run_until_persisted(&fixture);
    fixture.write_file("steerdns.toml", &format!("state = \"kept\"\n{SERVER_TOML}"));
    let _server = fixture.start_warm_server();
    wait_until("the archive has moved", || {
        read_last_good(&fixture).is_empty() && fixture.path("kept/last-good.tar").exists()
    });
}

#[test]
fn a_fallback_that_is_corrupt_or_for_another_config_file_is_not_used() {
    let fixture = ServerFixture::new();
    run_until_persisted(&fixture);
    let good = read_last_good(&fixture);
    fixture.write_file("steerdns.toml", "listen = [");
    let assert_start_fails = |config: &Path, expected: &str| {
        let output = run_steerdns(&["serve"], config);
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && message.contains(expected), "{message}");
    };
    let mut damaged = good.clone();
    let offset = damaged.windows(10).position(|bytes| bytes == b"192.0.2.11").unwrap();
    damaged[offset] = b'2';
    fs::write(fixture.path("state/last-good.tar"), damaged).unwrap();
    assert_start_fails(&fixture.config_path(), "last-good.tar`: corrupt archive");
    fs::write(fixture.path("state/last-good.tar"), good).unwrap();
    fs::write(fixture.path("other.toml"), "listen = [").unwrap();
    assert_start_fails(&fixture.path("other.toml"), "unclosed list");
    assert_eq!(resolve_play(&fixture.start_server(), SINGAPORE), SINGAPORE_ADDRESSES);
}
