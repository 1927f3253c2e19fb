//! Tests that the admin API grants and deletes no more than requested.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;

use super::api::{OPERATOR_TOKEN, admin_request, fixture_with_tokens};
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT};

const READ_TOKEN: &str = "0123456789abcdef-bob";
const PROTECTION: &str = "read = 'token'\ntoken.ana = { file = 'ana.token', role = 'operate' }\n\
                          token.bob = { file = 'bob.token', role = 'read' }\n";

fn start_protected_server() -> (ServerFixture, ServerProcess) {
    let fixture = fixture_with_tokens();
    fixture.write_file("bob.token", READ_TOKEN);
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{PROTECTION}"));
    let server = fixture.start_server();
    (fixture, server)
}

#[test]
fn listener_that_is_disabled_or_moved_stays_protected() {
    let (fixture, server) = start_protected_server();
    let disabled = SERVER_TOML.split("[admin]").next().unwrap();
    let moved = format!("{disabled}[admin]\nlisten = '127.0.0.2:0'\n");
    // The status without a token, and with one.
    for (config, expected) in [
        (disabled, [401, 401]),
        (&moved, [401, 401]),
        (SERVER_TOML, [200, 200]),
        (&moved, [200, 200]),
        (&format!("{moved}{PROTECTION}"), [401, 200]),
    ] {
        fixture.write_file("steerdns.toml", config);
        server.cli_stdout(&["reload"]);
        let statuses =
            [None, Some(READ_TOKEN)].map(|token| admin_request(&server, "GET", "/plan", token, "").0);
        assert_eq!(statuses, expected, "{config}");
    }
}

#[test]
fn event_stream_ends_only_if_its_own_token_is_revoked() {
    let (fixture, server) = start_protected_server();
    let streams = [OPERATOR_TOKEN, READ_TOKEN].map(|token| {
        let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
        stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        write!(stream, "GET /events HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        assert!(lines.any(|line| line.starts_with("retry:")));
        lines
    });

    fixture.write_file("bob.token", "0123456789abcdef-new");
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["drain", "sin/sin-1", "--reason", "confidential"]);
    assert_eq!(streams.map(|mut lines| lines.any(|line| line.contains("confidential"))), [true, false]);
}

#[test]
fn delete_that_is_not_understood_is_rejected_and_audited() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin/sin-1", "--reason", "power work"]);

    for (path, body, culprit) in [
        ("/overrides?target=sin/sin-1&keep_scheduled=yes", "", "`keep_scheduled`"),
        ("/overrides?target=sin/sin-1&here=on", "", "`here`"),
        ("/overrides?target=sin/sin-1", r#"{"here": true}"#, "a body"),
        ("/records?name=a.live.example.com&value=192.0.2.1", "", "`value`"),
        ("/challenges?name=play.live.example.com&txt=a", "", "`txt`"),
        ("/drill?id=1&dry=true", "", "`dry`"),
        ("/overrides?target=sin/sin-1&hear=true", "", "`hear`"),
    ] {
        let (status, response) = admin_request(&server, "DELETE", path, Some(OPERATOR_TOKEN), body);
        assert!(status == 400 && response.contains(culprit), "{path}: {response}");
        assert!(server.admin_get("/audit").contains(culprit), "{path}");
    }
    assert!(server.admin_get("/overrides").contains("power work"));
}

#[test]
fn known_key_of_the_wrong_type_is_rejected() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let send = |method, path, body| admin_request(&server, method, path, Some(OPERATOR_TOKEN), body).0;
    for (method, path, body) in [
        ("POST", "/reload", r#"{"last_good": "true"}"#),
        ("POST", "/reload", r#"{"accept_losses": 1}"#),
        ("POST", "/reload", r#"{"who": 7}"#),
        ("POST", "/fleet/remove", r#"{"server": "ns2", "why": []}"#),
        ("POST", "/withdrawal", r#"{"why": "a test", "who": false}"#),
        ("GET", "/records?below=maybe", ""),
    ] {
        assert_eq!(send(method, path, body), 400, "{method} {path} {body}");
    }
    assert_eq!(send("POST", "/reload", r#"{"last_good": false, "why": null, "ticket": 7}"#), 200);
}

#[test]
fn delete_with_a_harmless_extra_ends_the_drain() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    for (extra, body) in [("ticket=T-1", ""), ("here=no&keep_scheduled=", ""), ("", r#"{"why": "done"}"#)] {
        server.cli_stdout(&["drain", "sin/sin-1", "--reason", "power work"]);
        let path = format!("/overrides?target=sin/sin-1&{extra}");
        assert_eq!(admin_request(&server, "DELETE", &path, Some(OPERATOR_TOKEN), body).0, 200, "{path}");
        assert!(!server.admin_get("/overrides").contains("power work"), "{path}");
    }
    assert_eq!(admin_request(&server, "GET", "/records?below=", None, "").0, 200);
}

#[test]
fn flags_are_read_in_any_letter_case() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let tomorrow = format_rfc3339(unix_now() + Duration::from_secs(86_400));
    for (value, is_kept) in [("True", true), ("FALSE", false), ("1", true), ("0", false)] {
        server.cli_stdout(&[
            "drain",
            "sin/sin-1",
            "--at",
            &tomorrow,
            "--duration",
            "1h",
            "--reason",
            "power work",
        ]);

        let path = format!("/overrides?target=sin/sin-1&here=&keep_scheduled={value}");
        let status = admin_request(&server, "DELETE", &path, Some(OPERATOR_TOKEN), "").0;
        assert_eq!(status, if is_kept { 422 } else { 200 }, "{value}");
        assert_eq!(server.admin_get("/overrides").contains("power work"), is_kept, "{value}");
    }
}
