//! Tests that with a full, read-only or broken disk the server keeps answering, reports what it cannot write,
//! and writes it as soon as possible.

use std::fs::{self, File};

use crate::support::fixture::{SINGAPORE, ServerFixture, fetch_status, resolve_play};
use crate::support::server_process::{ServerProcess, wait_until};

const SIN_2_ONLY: [&str; 1] = ["192.0.2.12"];

/// Makes a state file unwritable, as on a full disk, by creating a directory at its temporary path.
fn block_writes(fixture: &ServerFixture, file: &str) {
    fs::create_dir(fixture.path(&format!("state/{file}.new"))).unwrap();
}

fn unblock_writes(fixture: &ServerFixture, file: &str) {
    fs::remove_dir(fixture.path(&format!("state/{file}.new"))).unwrap();
}

fn list_overrides(server: &ServerProcess) -> String {
    String::from_utf8(server.run_cli(&["overrides"]).stdout).unwrap()
}

#[test]
fn an_unsaved_override_is_marked_and_saved_once_the_disk_recovers() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    assert!(server.run_cli(&["drain", "fra", "--why", "before"]).status.success());
    block_writes(&fixture, "overrides.json");
    let output = server.run_cli(&["drain", "sin/sin-1", "--why", "smoke"]);
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && message.contains("will be lost if the server restarts"), "{message}");
    assert_eq!(resolve_play(&server, SINGAPORE), SIN_2_ONLY, "the unsaved override is in effect");
    let status_json = fetch_status(&server);
    assert_eq!(
        (&status_json["overrides"][0]["kept"], &status_json["overrides"][1]["kept"]),
        (&true.into(), &false.into())
    );
    assert_eq!(status_json["unwritten"][0]["file"], "overrides.json");
    let listing = list_overrides(&server);
    let marked: Vec<bool> = listing.lines().map(|line| line.contains("not yet saved")).collect();
    assert_eq!(marked, [false, true], "{listing}");
    wait_until("an alert is raised", || {
        fetch_status(&server)["alerts"].to_string().contains("StateUnwritten")
    });

    unblock_writes(&fixture, "overrides.json");
    wait_until("the file is saved", || fetch_status(&server)["unwritten"].as_array().unwrap().is_empty());
    assert!(!list_overrides(&server).contains("not yet saved"));
    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), SIN_2_ONLY, "the override survives a crash");
}

#[test]
fn the_last_good_configuration_is_saved_once_the_disk_recovers() {
    let fixture = ServerFixture::new();
    fs::create_dir(fixture.path("state")).unwrap();
    block_writes(&fixture, "last-good.tar");
    let server = fixture.start_warm_server();
    wait_until("the error is reported", || fetch_status(&server)["unwritten"][0]["file"] == "last-good.tar");
    unblock_writes(&fixture, "last-good.tar");
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
}

/// The control socket cannot be created either, as in a read-only directory.
#[test]
fn an_unwritable_state_directory_does_not_stop_the_server() {
    let fixture = ServerFixture::new();
    fs::create_dir_all(fixture.path("state/control.sock/full")).unwrap();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE).len(), 2);
    let warning =
        server.log_messages().into_iter().find(|message| message.contains("state will not be saved"));
    assert!(warning.is_some_and(|warning| warning.contains("only on the admin listener")));
    assert_eq!(fetch_status(&server)["unwritten"][0]["file"], "control.sock");
    assert!(!server.run_cli(&["status"]).status.success());
    fs::remove_dir_all(fixture.path("state/control.sock")).unwrap();
    wait_until("the control socket is available", || server.run_cli(&["status"]).status.success());
}

#[test]
fn huge_state_files_do_not_block_startup() {
    let fixture = ServerFixture::new();
    fs::create_dir(fixture.path("state")).unwrap();
    for name in [
        "verdicts.json",
        "overrides.json",
        "serials.json",
        "alerts.json",
        "trusted.json",
        "cookie.secret",
        "last-good.tar",
    ] {
        File::create(fixture.path(&format!("state/{name}"))).unwrap().set_len(3 << 30).unwrap();
    }
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE).len(), 2);
    let is_logged = |name: &str| {
        server
            .log_messages()
            .iter()
            .any(|message| message.contains(name) && message.contains("larger than 64 MiB"))
    };
    assert!(
        ["verdicts.json", "overrides.json", "serials.json", "alerts.json", "trusted.json"]
            .into_iter()
            .all(is_logged)
    );
}
