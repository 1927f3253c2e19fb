//! Tests `/readyz`: the shutdown delay, `steerdns withdraw`, and the faults that must not affect it.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::support::fixture::{
    SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, wait_until};
use steerdns_core::observability::alert::condition::withdrawal::Withdrawal;
use steerdns_io::state::write_withdrawal;

/// Returns the HTTP response to `GET /readyz`, with its head.
fn fetch_readiness(server: &ServerProcess) -> String {
    let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Returns whether `GET /readyz` succeeds.
fn is_ready(server: &ServerProcess) -> bool {
    fetch_readiness(server).split(' ').nth(1) == Some("200")
}

/// Starts the fixture's server, and waits until `/readyz` succeeds.
fn start_ready_server(fixture: &ServerFixture) -> ServerProcess {
    let server = fixture.start_server();
    wait_until("the server is ready", || is_ready(&server));
    server
}

#[test]
fn server_answers_but_is_not_ready_during_the_shutdown_delay_until_a_second_signal() {
    let fixture = ServerFixture::new();
    let mut server = start_ready_server(&fixture);
    // The delay is longer than the test's timeout, so only the second signal can end it.
    fixture.write_file("steerdns.toml", &format!("shutdown_delay = \"10m\"\n{SERVER_TOML}"));
    server.cli_stdout(&["reload"]);
    server.send_signal("TERM");
    wait_until("the server is not ready", || !is_ready(&server));
    assert!(!resolve_play(&server, SINGAPORE).is_empty());
    assert_eq!(server.admin_get("/healthz"), "ok\n");
    assert_eq!(fetch_status(&server)["shutting_down"], true);
    server.cli_stdout(&["announce"]);
    assert_eq!(server.metric("steerdns_ready"), 0.0, "`announce` does not cancel a shutdown");
    server.send_signal("INT");
    assert!(server.wait_for_exit().success());
    start_ready_server(&fixture);
}

#[test]
fn server_exits_when_the_shutdown_delay_has_passed() {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("shutdown_delay = \"100ms\"\n{SERVER_TOML}"));
    let mut server = fixture.start_server();
    server.send_signal("TERM");
    server.wait_for_log(0, "shutting down in 100ms");
    assert!(server.wait_for_exit().success());
}

#[test]
fn withdrawal_is_reported_and_audited_and_survives_a_crash() {
    let fixture = ServerFixture::new();
    let server = start_ready_server(&fixture);
    assert_eq!(server.run_cli(&["withdraw", "--why", " "]).status.code(), Some(1));
    assert!(is_ready(&server));
    server.cli_stdout(&["withdraw", "--why", "kernel upgrade", "--who", "ana"]);
    assert!(!is_ready(&server));
    drop(server);

    let server = fixture.start_warm_server();
    let response = fetch_readiness(&server);
    assert!(response.contains("withdrawn") && !response.contains("kernel"), "{response}");
    assert!(!resolve_play(&server, SINGAPORE).is_empty());
    let status = fetch_status(&server);
    assert_eq!(status["withdrawn"]["who"], "ana");
    assert_eq!(status["withdrawn"]["why"], "kernel upgrade");
    assert!(server.cli_stdout(&["status", "--format", "text"]).contains("withdrawn by ana"));
    assert_eq!([server.metric("steerdns_ready"), server.metric("steerdns_withdrawn")], [0.0, 1.0]);

    server.cli_stdout(&["announce", "--who", "bob"]);
    wait_until("the server is ready", || is_ready(&server));
    let audit: Vec<Value> = serde_json::from_str(&server.admin_get("/audit")).unwrap();
    let done: Vec<&Value> = audit.iter().filter(|entry| entry["done"] == true).collect();
    let changes: Vec<_> =
        done.iter().map(|entry| [&entry["what"], &entry["who"]].map(Value::as_str)).collect();
    assert_eq!(changes, [[Some("withdraw"), Some("ana")], [Some("announce"), Some("bob")]]);
    assert_eq!(done[0]["asked"]["why"], "kernel upgrade");
    drop(server);
    assert!(fetch_status(&start_ready_server(&fixture))["withdrawn"].is_null());
}

#[test]
fn forgotten_withdrawal_raises_an_alert_until_it_ends() {
    let fixture = ServerFixture::new();
    assert!(fixture.start_server().stop().success());
    let withdrawal =
        Withdrawal { since: "2020-01-01T00:00:00.000Z".into(), who: "ana".into(), why: "disk".into() };
    write_withdrawal(&fixture.path("state"), Some(&withdrawal)).unwrap();
    let server = fixture.start_server();
    let is_reported = || {
        let status = fetch_status(&server);
        status["wrong"].as_array().unwrap().iter().any(|problem| problem["alert"] == "NameserverWithdrawn")
    };
    wait_until("the withdrawal is reported", is_reported);
    server.cli_stdout(&["announce"]);
    wait_until("the problem clears", || !is_reported());
}

#[test]
fn faults_that_all_nameservers_share_do_not_affect_readiness() {
    let mut fixture = ServerFixture::new();
    for backend in &mut fixture.backends {
        backend.close();
    }
    let server = start_ready_server(&fixture);
    for node in ["sin-1", "sin-2", "fra-1"] {
        wait_for_verdict(&server, node, "down");
    }
    assert!(is_ready(&server), "all nodes are down");
    server.cli_stdout(&["reload"]);
    assert!(is_ready(&server), "a reload does not wait for health checks again");
    fixture.write_file("zones/clusters.toml", "[cluster");
    assert!(!server.run_cli(&["reload"]).status.success());
    assert!(is_ready(&server), "the configuration was rejected");
}
