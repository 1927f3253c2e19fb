//! Tests that an operator's changes are still accepted when third-party files (geofeeds, RTT tables,
//! databases) become unusable.

use std::fs;

use super::map_cache::{build_database, fixture_with_database};
use crate::support::fixture::{GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play};
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until};

/// Marks the whole Singapore cluster down in the configuration, as an operator would in an emergency.
fn force_singapore_down(fixture: &ServerFixture) {
    let flooded = "place = [1.35, 103.82]\noverride = { verdict = \"down\", why = \"flooded\" }";
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("place = [1.35, 103.82]", flooded);
    fixture.write_file("zones/clusters.toml", &clusters);
}

/// Waits until the last good configuration and the map cache are on disk.
fn wait_until_persisted(fixture: &ServerFixture) {
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    wait_until("the maps are cached", || fixture.path("state/maps/databases.json").exists());
}

fn unusable_files(server: &ServerProcess) -> Vec<String> {
    let status = fetch_status(server);
    status["unusable"].as_array().unwrap().iter().map(|fault| fault["file"].to_string()).collect()
}

#[test]
fn a_broken_geofeed_falls_back_to_its_last_good_version_and_the_reload_succeeds() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    wait_until_persisted(&fixture);
    let good = fs::read_to_string(fixture.path("own.csv")).unwrap();
    for broken in [Some("<html>502 Bad Gateway</html>\n"), Some(""), None] {
        force_singapore_down(&fixture);
        match broken {
            Some(text) => fixture.write_file("own.csv", text),
            None => fs::remove_file(fixture.path("own.csv")).unwrap(),
        }
        let output = server.run_cli(&["reload"]);
        let message = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.success() && message.contains("using the last known good version"),
            "{broken:?}: {message}"
        );
        assert_eq!(
            resolve_play(&server, SINGAPORE),
            ["203.0.113.11"],
            "{broken:?}: Singapore is out of rotation"
        );
        assert_eq!(unusable_files(&server).len(), 1);
        wait_until("the alert is active", || {
            fetch_status(&server)["alerts"].to_string().contains("SourceUnusable")
        });
        // Only the geofeed has the location of Singapore's clients.
        fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], ""));
        assert!(server.run_cli(&["reload"]).status.success());
        assert_eq!(resolve_play(&server, SINGAPORE).len(), 2, "{broken:?}");
        assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"], "{broken:?}");
    }
    assert_eq!(
        run_steerdns(&["check"], &fixture.config_path()).status.code(),
        Some(1),
        "`check` rejects the missing geofeed"
    );
    // The last good file survives this restart and the next one.
    drop(server);
    for _ in 0..2 {
        let before = fs::read(fixture.path("state/last-good.tar")).unwrap();
        let server = fixture.start_warm_server();
        assert_eq!((resolve_play(&server, SINGAPORE).len(), unusable_files(&server).len()), (2, 1));
        assert!(!fetch_status(&server)["alerts"].to_string().contains("ReloadRefused"));
        wait_until("the configuration is saved", || {
            fs::read(fixture.path("state/last-good.tar")).unwrap() != before
        });
    }
    let server = fixture.start_warm_server();
    fixture.write_file("own.csv", &good);
    assert!(server.run_cli(&["reload"]).status.success());
    assert!(unusable_files(&server).is_empty());
}

#[test]
fn a_broken_database_falls_back_to_its_last_good_version_and_the_reload_succeeds() {
    let fixture = fixture_with_database();
    let server = fixture.start_warm_server();
    wait_until_persisted(&fixture);
    fs::write(fixture.path("own.mmdb"), &build_database("SG", "DE")[..5000]).unwrap();
    force_singapore_down(&fixture);
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    assert_eq!(unusable_files(&server).len(), 1);
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2"], ""));
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!((resolve_play(&server, SINGAPORE).len(), resolve_play(&server, GERMANY).len()), (2, 1));
}

#[test]
fn a_broken_rtt_table_falls_back_to_its_last_good_version() {
    let fixture = ServerFixture::new();
    let clusters = |fixture: &ServerFixture| {
        fixture
            .clusters_toml(&["sin-1", "sin-2"], "")
            .replace("[policy.everywhere]", "[policy.everywhere]\nrtt = \"rtt.csv\"")
    };
    // By measured RTT, clients in Germany are closer to Singapore.
    fixture.write_file("zones/rtt.csv", "from,cluster,ms\nDE,sin,1\nDE,fra,100\n");
    fixture.write_file("zones/clusters.toml", &clusters(&fixture));
    let server = fixture.start_warm_server();
    wait_until_persisted(&fixture);
    assert_eq!(resolve_play(&server, GERMANY).len(), 2);
    fixture.write_file("zones/rtt.csv", "Times of May\n");
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!((resolve_play(&server, GERMANY).len(), unusable_files(&server).len()), (2, 1));
}

#[test]
fn a_configuration_error_or_a_file_that_never_loaded_still_rejects_the_reload() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    wait_until_persisted(&fixture);
    fixture.write_file("steerdns.toml", &SERVER_TOML.replace("\"own.csv\"", "\"own.csv\", \"new.csv\""));
    let output = server.run_cli(&["reload"]);
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && message.contains("new.csv"), "{message}");
    fixture.write_file("steerdns.toml", &format!("nsidd = 1\n{SERVER_TOML}"));
    fixture.write_file("own.csv", "x");
    assert!(!server.run_cli(&["reload"]).status.success());
    assert_eq!((resolve_play(&server, SINGAPORE).len(), unusable_files(&server).len()), (2, 0));
}
