//! Tests dnstap with real consumers: fstrm_capture records the stream, and dnstap-ldns prints it.

use std::process::Command;

use crate::support::fixture::{SERVER_TOML, SINGAPORE, ServerFixture, play_query};
use crate::support::ports::free_port;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::server_process::{connect_udp, udp_exchange, wait_until};

const FSTRM_CAPTURE: &str = "/usr/bin/fstrm_capture";
const DNSTAP_LDNS: &str = "/usr/bin/dnstap-ldns";

/// Records two queries with fstrm_capture and checks the output of dnstap-ldns. `setting` is the server's
/// `[dnstap]` destination, and `listen_args` makes fstrm_capture listen there.
fn capture_and_verify(fixture: &ServerFixture, setting: &str, listen_args: &[&str]) {
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[dnstap]\n{setting}\n"));
    // The server starts first and waits for its reader.
    let server = fixture.start_warm_server();
    let file = fixture.path("queries.tap").to_str().unwrap().to_owned();
    let args = [&["-t", "protobuf:dnstap.Dnstap", "-w", &file], listen_args].concat();
    let capture = ChildProcess::start(FSTRM_CAPTURE, &args);
    server.wait_for_log(0, "connected to dnstap reader");
    let socket = connect_udp(server.addresses[0]);
    for _ in 0..2 {
        udp_exchange(&socket, &play_query(SINGAPORE).to_bytes()).unwrap();
    }
    wait_until("all messages are sent", || {
        server.metric("steerdns_dnstap_messages_total{outcome=\"sent\"}") == 4.0
    });
    assert_eq!(server.stop().code(), Some(0));
    capture.send_signal("TERM");
    let decode = || {
        let output = Command::new(DNSTAP_LDNS).args(["-y", "-r", &file]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let count = |output: &str, expected: &str| output.lines().filter(|line| line.trim() == expected).count();
    wait_until("all messages are written to the file", || count(&decode(), "type: AUTH_RESPONSE") == 2);
    let (output, port) = (decode(), format!("query_port: {}", socket.local_addr().unwrap().port()));
    let common_lines = [
        "identity: \"test\"",
        "socket_family: INET",
        "socket_protocol: UDP",
        "query_address: \"127.0.0.1\"",
        &port,
    ];
    for expected in common_lines {
        assert_eq!(count(&output, expected), 4, "{expected}\n{output}");
    }
    assert_eq!(count(&output, "type: AUTH_QUERY"), 2, "{output}");
    assert!(output.contains("play.live.example.com.\t5\tIN\tA\t192.0.2.11"), "{output}");
}

#[test]
fn fstrm_capture_and_dnstap_ldns_decode_the_stream() {
    if !are_installed(&[FSTRM_CAPTURE, DNSTAP_LDNS]) {
        return;
    }
    let fixture = ServerFixture::new();
    let socket = fixture.path("tap.sock");
    capture_and_verify(&fixture, "socket = \"tap.sock\"", &["-u", socket.to_str().unwrap()]);
    let addr = free_port();
    let port = addr.port().to_string();
    capture_and_verify(
        &ServerFixture::new(),
        &format!("address = \"{addr}\""),
        &["-a", "127.0.0.1", "-p", &port],
    );
}
