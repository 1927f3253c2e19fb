//! Tests automatic reloads when files change: `[reload] watch`.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use super::commits::query_commit;
use super::map_cache::{build_database, fixture_with_database};
use super::query_loop::{with_query_load, write_config_variant};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, resolve_play, wait_for_verdict,
};
use crate::support::git::TestRepository;
use crate::support::server_process::{ServerProcess, wait_until};

const WATCH_CONFIG: &str = "[reload]\nwatch = true\nsettle = \"100ms\"\n";
const ZONE_FILE: &str = "zones/live.example.com.zone";
const ACCEPTED_RELOADS: &str = "steerdns_reloads_total{outcome=\"taken\"}";
const REJECTED_RELOADS: &str = "steerdns_reloads_total{outcome=\"refused\"}";

fn watching_fixture() -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{WATCH_CONFIG}"));
    fixture
}

/// Returns the zone text with a `which` TXT record that holds `marker`.
fn zone_with_marker(marker: &str) -> String {
    format!("{ZONE_TEXT}which TXT \"{marker}\"\n")
}

fn query_marker(server: &ServerProcess) -> String {
    let answers = server.query(&TestQuery::new("which.live.example.com.", "TXT")).answers();
    answers.first().map_or(String::new(), |line| line.rsplit(' ').next().unwrap().to_owned())
}

fn wait_for_marker(server: &ServerProcess, marker: &str) {
    wait_until(&format!("`{marker}` is served"), || query_marker(server) == marker);
}

#[test]
fn a_checked_out_commit_is_applied_automatically() {
    let fixture = watching_fixture();
    let repository = TestRepository::new(&fixture.path(""));
    fixture.write_file(".gitignore", "state\n");
    fixture.write_file(ZONE_FILE, &zone_with_marker("one"));
    repository.commit_all("one");
    fixture.write_file(ZONE_FILE, &zone_with_marker("two"));
    fixture.write_file("zones/clusters.toml", &fixture.clusters_toml(&["sin-1", "sin-2", "sin-3"], ""));
    repository.commit_all("two");
    let server = fixture.start_warm_server();
    assert_eq!(query_marker(&server), "two");
    repository.run_git(&["checkout", "--quiet", "HEAD~"]);
    wait_for_marker(&server, "one");
    wait_until("sin-3 is gone", || resolve_play(&server, SINGAPORE) == ["192.0.2.11", "192.0.2.12"]);
    repository.run_git(&["checkout", "--quiet", "main"]);
    wait_for_marker(&server, "two");
    wait_for_verdict(&server, "sin-3", "up");
    assert_eq!(server.metric(REJECTED_RELOADS), 0.0, "no partial checkout was loaded");
}

#[test]
fn committing_the_active_configuration_updates_the_commit_without_a_reload() {
    let fixture = watching_fixture();
    let repository = TestRepository::new(&fixture.path(""));
    fixture.write_file(".gitignore", "state\nown.csv\n");
    fixture.write_file(ZONE_FILE, &zone_with_marker("one"));
    let one = repository.commit_all("one");
    let server = fixture.start_warm_server();
    fixture.write_file(ZONE_FILE, &zone_with_marker("two"));
    wait_for_marker(&server, "two");
    assert_eq!(query_commit(&server), format!("{one} modified"));
    let two = repository.commit_all("two");
    wait_until("the new commit is reported", || query_commit(&server) == two);
    assert_eq!(server.metric(ACCEPTED_RELOADS), 1.0);
}

#[test]
fn a_committed_bad_edit_is_not_reported_as_active() {
    let fixture = watching_fixture();
    let repository = TestRepository::new(&fixture.path(""));
    fixture.write_file(".gitignore", "state\nown.csv\n");
    fixture.write_file(ZONE_FILE, &zone_with_marker("one"));
    let one = repository.commit_all("one");
    let server = fixture.start_warm_server();
    fixture.write_file(ZONE_FILE, "bad");
    wait_until("the edit is rejected", || server.metric(REJECTED_RELOADS) == 1.0);
    repository.commit_all("bad");
    // Ten times the polling interval.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(1) {
        assert_eq!(query_commit(&server), one);
    }
    assert_eq!(query_marker(&server), "one");
}

#[test]
fn reloading_waits_until_git_releases_its_lock() {
    let fixture = watching_fixture();
    TestRepository::new(&fixture.path("")).commit_all("one");
    let server = fixture.start_warm_server();
    fs::write(fixture.path(".git/index.lock"), "").unwrap();
    let log_start = server.log_line_count();
    fixture.write_file(ZONE_FILE, "half");
    // A manual reload still reads the file, and is the first to do so.
    assert!(!server.run_cli(&["reload"]).status.success());
    assert_eq!(server.metric(REJECTED_RELOADS), 1.0);
    fixture.write_file(ZONE_FILE, &zone_with_marker("whole"));
    fs::remove_file(fixture.path(".git/index.lock")).unwrap();
    server.wait_for_log(log_start, "reloaded");
    wait_for_marker(&server, "whole");
    assert_eq!((server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)), (1.0, 1.0));
}

#[test]
fn a_file_replaced_by_rename_is_reloaded() {
    let fixture = watching_fixture();
    let server = fixture.start_warm_server();
    // Like rsync: write a new file, give it the original's modification time, and rename it over the old one.
    let temp_path = fixture.path("zones/.live.example.com.zone.x7Yq2a");
    fs::write(&temp_path, zone_with_marker("renamed")).unwrap();
    let old_mtime = fs::metadata(fixture.path(ZONE_FILE)).unwrap().modified().unwrap();
    fs::File::options().write(true).open(&temp_path).unwrap().set_modified(old_mtime).unwrap();
    fs::rename(&temp_path, fixture.path(ZONE_FILE)).unwrap();
    wait_for_marker(&server, "renamed");
    let other = ZONE_TEXT.replace("hostmaster.example.com.", "hostmaster");
    fixture.write_file("zones/other.example.com.zone", &other);
    let soa = TestQuery::new("other.example.com.", "SOA");
    wait_until("the new zone is served", || server.query(&soa).status() == "NOERROR aa");
    assert_eq!(server.metric(ACCEPTED_RELOADS), 2.0);
}

#[test]
fn a_swapped_kubernetes_config_map_is_reloaded() {
    let fixture = watching_fixture();
    let mount = fixture.path("zones");
    let publish_version = |version: &str, marker: &str| {
        let directory = mount.join(format!("..{version}"));
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("live.example.com.zone"), zone_with_marker(marker)).unwrap();
        for unchanged in ["clusters.toml", "live.example.com.toml"] {
            fs::copy(fixture.path(&format!("kept/{unchanged}")), directory.join(unchanged)).unwrap();
        }
        symlink(format!("..{version}"), mount.join("..data_tmp")).unwrap();
        fs::rename(mount.join("..data_tmp"), mount.join("..data")).unwrap();
    };
    fs::rename(&mount, fixture.path("kept")).unwrap();
    fs::create_dir(&mount).unwrap();
    publish_version("2026_01", "one");
    for name in ["clusters.toml", "live.example.com.toml", "live.example.com.zone"] {
        symlink(format!("..data/{name}"), mount.join(name)).unwrap();
    }
    let server = fixture.start_warm_server();
    assert_eq!(query_marker(&server), "one");
    publish_version("2026_02", "two");
    fs::remove_dir_all(mount.join("..2026_01")).unwrap();
    wait_for_marker(&server, "two");
    assert_eq!((server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)), (0.0, 1.0));
}

#[test]
fn a_truncated_file_is_rejected_once_and_reloaded_when_complete() {
    let fixture = watching_fixture();
    let server = fixture.start_warm_server();
    let complete = zone_with_marker("whole");
    let log_start = server.log_line_count();
    fs::write(fixture.path(ZONE_FILE), &complete[..complete.len() - 4]).unwrap();
    server.wait_for_log(log_start, "reload failed");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    wait_until("an alert is raised", || server.admin_get("/status").contains("ReloadRefused"));
    fs::write(fixture.path(ZONE_FILE), &complete).unwrap();
    wait_for_marker(&server, "whole");
    assert_eq!(
        (server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)),
        (1.0, 1.0),
        "the rejected file is not retried in a loop"
    );
}

#[test]
fn a_deleted_file_is_detected_and_reloaded_when_it_returns() {
    let fixture = watching_fixture();
    let server = fixture.start_warm_server();
    // The geofeed is a third-party file: its last good contents stay active, and other changes are accepted.
    // Those contents come from the last good configuration, which a busy machine may write late.
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    for (name, expected_log) in [
        ("zones/clusters.toml", "reload failed"),
        ("steerdns.toml", "reload failed"),
        ("own.csv", "reloaded"),
    ] {
        let (log_start, text) = (server.log_line_count(), fs::read_to_string(fixture.path(name)).unwrap());
        fs::remove_file(fixture.path(name)).unwrap();
        server.wait_for_log(log_start, expected_log);
        let log_start = server.log_line_count();
        fixture.write_file(name, &text);
        server.wait_for_log(log_start, "reloaded");
        assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);
    }
    assert_eq!((server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)), (2.0, 4.0));
}

#[test]
fn a_new_database_triggers_a_reload_and_new_maps() {
    let fixture = fixture_with_database();
    let text = fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &(text + WATCH_CONFIG));
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    fs::write(fixture.path("fresh.mmdb"), build_database("DE", "SG")).unwrap();
    fs::rename(fixture.path("fresh.mmdb"), fixture.path("own.mmdb")).unwrap();
    wait_until("the new database is used", || resolve_play(&server, SINGAPORE) == ["203.0.113.11"]);
    assert_eq!((server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)), (0.0, 1.0));
}

#[test]
fn a_reload_turns_watching_on_and_off() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{WATCH_CONFIG}"));
    assert!(server.run_cli(&["reload"]).status.success());
    server.wait_for_log(0, "reloaded");
    for (name, text) in [(ZONE_FILE, &*zone_with_marker("one")), ("steerdns.toml", SERVER_TOML)] {
        let log_start = server.log_line_count();
        fixture.write_file(name, text);
        server.wait_for_log(log_start, "reloaded");
    }
    assert_eq!(query_marker(&server), "one");
    let count_before =
        server.log_messages().iter().filter(|line| line.contains("changed; reloading")).count();
    fixture.write_file(ZONE_FILE, &zone_with_marker("two"));
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(query_marker(&server), "two");
    let count_after = server.log_messages().iter().filter(|line| line.contains("changed; reloading")).count();
    assert_eq!((count_before, count_after), (2, 2));
}

#[test]
fn swapping_directories_loses_no_query_and_never_mixes_configurations() {
    const SWAPS: usize = 8;
    let fixture = watching_fixture();
    fixture.write_file(
        "steerdns.toml",
        &format!("zones = \"current/zones\"\n{SERVER_TOML}{WATCH_CONFIG}losses = 'tell'\n"),
    );
    for release in ['a', 'b'] {
        write_config_variant(&fixture, release);
        let directory = fixture.path(&format!("release-{release}/zones"));
        fs::create_dir_all(&directory).unwrap();
        for entry in fs::read_dir(fixture.path("zones")).unwrap() {
            let path = entry.unwrap().path();
            fs::copy(&path, directory.join(path.file_name().unwrap())).unwrap();
        }
    }
    let swap = |release: char| {
        symlink(format!("release-{release}"), fixture.path("next")).unwrap();
        fs::rename(fixture.path("next"), fixture.path("current")).unwrap();
    };
    swap('a');
    let server = fixture.start_warm_server();
    let changes = with_query_load(&server, |wait| {
        for number in 0..SWAPS {
            let next = if number % 2 == 0 { 'b' } else { 'a' };
            swap(next);
            wait(next);
        }
    });
    assert_eq!(changes, SWAPS);
    assert_eq!((server.metric(REJECTED_RELOADS), server.metric(ACCEPTED_RELOADS)), (0.0, SWAPS as f64));
}
