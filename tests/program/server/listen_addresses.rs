//! Tests changes to the listen addresses: they wait for a restart, and an unusable one does not prevent it.

use std::net::{SocketAddr, TcpListener, UdpSocket};

use serde_json::{Value, json};

use crate::support::fixture::{GERMANY, SERVER_TOML, ServerFixture, resolve_play};
use crate::support::ports::free_port;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until};

/// Returns the fixture's steerdns.toml with a second DNS address.
fn with_second_address(address: SocketAddr) -> String {
    SERVER_TOML.replacen("\"]", &format!("\", \"{address}\"]"), 1)
}

/// Returns the output of `steerdns status` as JSON, which does not need the admin listener.
fn read_status(server: &ServerProcess) -> Value {
    serde_json::from_slice(&server.run_cli(&["status", "--format", "json"]).stdout).unwrap()
}

/// Returns the summary of the current problem with the alert name `alert`, if any.
fn find_summary(server: &ServerProcess, alert: &str) -> Option<String> {
    let status = read_status(server);
    let problem = status["wrong"].as_array()?.iter().find(|problem| problem["alert"] == alert)?;
    problem["summary"].as_str().map(str::to_owned)
}

/// Waits until the problem with the alert name `alert` mentions `text`.
fn wait_for_problem(server: &ServerProcess, alert: &str, text: &str) {
    wait_until(alert, || find_summary(server, alert).is_some_and(|summary| summary.contains(text)));
}

#[test]
fn settings_that_await_a_restart_are_reported_until_they_are_reverted() {
    let fixture = ServerFixture::new();
    let server = fixture.start_server();
    assert_eq!(server.metric("steerdns_restart_required"), 0.0);
    fixture.write_file("steerdns.toml", &format!("{}[udp]\nthreads = 3\n", with_second_address(free_port())));
    server.cli_stdout(&["reload"]);
    assert_eq!(read_status(&server)["restart_required"], json!(["listen", "[udp]"]));
    assert_eq!(server.metric("steerdns_restart_required"), 1.0);
    wait_for_problem(&server, "RestartRequired", "`listen`, `[udp]`");
    let text = String::from_utf8(server.run_cli(&["status", "--format", "text"]).stdout).unwrap();
    assert!(text.contains("restart required"), "{text}");
    assert!(server.admin_get("/").contains("restart required"));

    fixture.write_file("steerdns.toml", SERVER_TOML);
    server.cli_stdout(&["reload"]);
    assert_eq!(server.metric("steerdns_restart_required"), 0.0);
    wait_until("the problem clears", || find_summary(&server, "RestartRequired").is_none());
}

#[test]
fn an_address_that_the_machine_lacks_does_not_prevent_the_next_start() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    // TEST-NET-1: no machine has it.
    let missing = SocketAddr::from(([192, 0, 2, 35], free_port().port()));
    fixture.write_file("steerdns.toml", &with_second_address(missing));
    server.cli_stdout(&["reload"]);
    assert!(server.stop().success());
    let server = fixture.start_warm_server();
    assert_eq!(server.addresses[1], missing, "the address is bound in advance");
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    wait_for_problem(&server, "AddressMissing", &missing.to_string());
    assert_eq!(server.run_cli(&["status", "--check"]).status.code(), Some(2), "only loopback is left");
    let problems = read_status(&server)["wrong"].take();
    let pages = problems.as_array().unwrap().iter().any(|problem| problem["severity"] == "critical");
    assert!(!pages, "the machine may be a standby: {problems}");
}

#[test]
fn ports_in_use_prevent_only_the_first_start() {
    let fixture = ServerFixture::new();
    let (dns, admin) = (UdpSocket::bind("127.0.0.1:0").unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (dns_address, admin_address) = (dns.local_addr().unwrap(), admin.local_addr().unwrap());
    let move_admin =
        |text: &str| text.replace("listen = \"127.0.0.1:0\"", &format!("listen = \"{admin_address}\""));
    for text in [move_admin(SERVER_TOML), with_second_address(dns_address)] {
        fixture.write_file("steerdns.toml", &text);
        assert_eq!(run_steerdns(&["serve"], &fixture.config_path()).status.code(), Some(1));
    }
    fixture.write_file("steerdns.toml", SERVER_TOML);
    assert!(fixture.start_warm_server().stop().success());

    fixture.write_file("steerdns.toml", &move_admin(&with_second_address(dns_address)));
    let server = fixture.start_server();
    assert_eq!((server.addresses.len(), server.admin), (1, None));
    assert_eq!(resolve_play(&server, GERMANY), ["203.0.113.11"]);
    wait_for_problem(&server, "ListenerClosed", &dns_address.to_string());
    wait_for_problem(&server, "ListenerClosed", &admin_address.to_string());
    assert!(server.stop().success());

    fixture.write_file("steerdns.toml", &SERVER_TOML.replacen("127.0.0.1:0", &dns_address.to_string(), 1));
    let output = run_steerdns(&["serve"], &fixture.config_path());
    assert_eq!(output.status.code(), Some(1), "no DNS address is left");
}
