//! Tests that commands and restarts use the fields of replies and audit log entries, whatever their wording. Only
//! stored entries of earlier releases fall back to the text.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::base::time::format_date;
use steerdns_io::admin::client::{AdminEndpoint, CallError};
use steerdns_io::admin::control::socket_path;
use steerdns_io::clock::unix_now;
use steerdns_io::state::{AUDIT_FILE, OVERRIDES_FILE};

use crate::support::fixture::{SERVER_TOML, SERVICES_TOML, ServerFixture, fetch_status};
use crate::support::server_process::{run_steerdns, wait_until};

type Rewrite = fn(&mut Value);

fn reword(json: &mut Value) {
    for key in ["outcome", "detail"] {
        if let Some(text) = json.get_mut(key) {
            *text = "reworded (completely): done".into();
        }
    }
}

/// Removes the fields that earlier releases do not have.
fn downgrade(json: &mut Value) {
    if let Some(object) = json.as_object_mut() {
        object.retain(|key, _| key != "resolved");
    }
}

/// Starts a control socket that forwards to the server of `fixture` and rewrites its replies. Returns the
/// socket and a configuration that points to it.
fn start_proxy(fixture: &ServerFixture) -> (PathBuf, PathBuf) {
    let name = "proxy";
    let config_name = format!("{name}.toml");
    fixture.write_file(&config_name, &format!("state = \"{name}\"\n{SERVER_TOML}"));
    fs::create_dir(fixture.path(name)).unwrap();
    let (socket, upstream) = (socket_path(&fixture.path(name)), socket_path(&fixture.path("state")));
    let listener = UnixListener::bind(&socket).unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = UnixStream::connect(&upstream).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            let mut response = String::new();
            server.read_to_string(&mut response).unwrap();
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            let mut json: Value = serde_json::from_str(body).unwrap();
            reword(&mut json);
            let (status, body) = (head.lines().next().unwrap(), json.to_string());
            let response = format!("{status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            client.write_all(response.as_bytes()).unwrap();
        }
    });
    (socket, fixture.path(&config_name))
}

#[test]
fn drain_waits_for_the_override_that_it_set() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("5s", "1h"));
    let _server = fixture.start_warm_server();
    let (_, config) = start_proxy(&fixture);
    let wait = |extra_args: &[&str]| {
        let args = ["drain", "sin-1", "--why", "disk", "--wait", "--timeout", "0s"];
        String::from_utf8(run_steerdns(&[&args[..], extra_args].concat(), &config).stderr).unwrap()
    };
    let message = wait(&[]);
    assert!(message.contains("\nsin/sin-1: caches expire within "), "{message}");
    let date = format_date(unix_now() + Duration::from_secs(2 * 86_400));
    let message = wait(&["--at", &format!("{date} 12:00")]);
    assert!(message.contains(&format!(", by {date} ")), "{message}");
}

#[test]
fn missing_confirmation_is_distinguished_from_other_rejections() {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[reload]\nlosses = \"hold\"\n"));
    let _server = fixture.start_warm_server();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (socket, _) = start_proxy(&fixture);
    let force_down = |target: &str| {
        let body = json!({ "target": target, "verdict": "down", "why": "a test" }).to_string();
        runtime.block_on(AdminEndpoint::Socket(socket.clone()).call("POST", "/overrides", body))
    };
    assert!(matches!(force_down("*"), Err(CallError::Unconfirmed(_))));
    assert!(matches!(force_down("nowhere"), Err(CallError::Rejected(_))));
}

#[test]
fn lost_overrides_are_reconstructed_with_their_resolved_targets() {
    for rewrite in [reword as Rewrite, downgrade] {
        let fixture = ServerFixture::new();
        let server = fixture.start_warm_server();
        server.cli_stdout(&["drain", "192.0.2.11", "sin-2", "--why", "disk"]);
        server.cli_stdout(&["clear", "192.0.2.12"]);
        assert!(server.stop().success());
        let audit_path = fixture.path("state").join(AUDIT_FILE);
        let mut rewritten = String::new();
        for line in fs::read_to_string(&audit_path).unwrap().lines() {
            let mut entry: Value = serde_json::from_str(line).unwrap();
            rewrite(&mut entry);
            rewritten += &format!("{entry}\n");
        }
        fs::write(audit_path, rewritten).unwrap();
        fs::write(fixture.path("state").join(OVERRIDES_FILE), "{").unwrap();
        let server = fixture.start_warm_server();
        wait_until("the alert lists only the override that was not cleared", || {
            let alerts = fetch_status(&server)["alerts"].to_string();
            alerts.contains("run `steerdns drain sin/sin-1 --reason 'disk'`")
                && !alerts.contains("sin-2 --reason")
        });
    }
}
