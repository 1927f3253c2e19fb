//! Tests the API on the control socket and the admin listener: reads, changes, permissions and the audit log.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;

use nix::sys::termios::tcgetattr;
use serde_json::Value;

use crate::support::child_output::StdoutLines;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    SERVER_TOML, SERVICES_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::schema::schema_violations;
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, run_steerdns, wait_until};

pub(super) const OPERATOR_TOKEN: &str = "0123456789abcdef-ana";
const NODE_TOKEN: &str = "0123456789abcdef-node";

/// Returns a fixture whose admin listener has an `operate` token and a `push` token.
pub(super) fn fixture_with_tokens() -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", OPERATOR_TOKEN);
    fixture.write_file("node.token", NODE_TOKEN);
    let tokens = "[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n\
                  [admin.token.nodes]\nfile = \"node.token\"\nrole = \"push\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{tokens}"));
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}[challenge.play]\n"));
    fixture
}

/// Sends a request to the admin listener and returns the status code and body of the response.
pub(super) fn admin_request(
    server: &ServerProcess,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> (u16, String) {
    let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let token = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    let head = format!("{method} {path} HTTP/1.0\r\nAccept: application/json\r\n{token}");
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn every_route_matches_the_openapi_document_and_changes_require_a_token() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let document = parse_json(&admin_request(&server, "GET", "/openapi.json", None, "").1);
    assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));
    let drain = r#"{"target": "sin/sin-1", "verdict": "drain", "why": "a test", "who": "bob", "for": "1h"}"#;
    let kill = |dry: bool| format!(r#"{{"kill": ["sin/sin-2"], "for": "1m", "dry": {dry}}}"#);
    let mut untested: BTreeSet<String> = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        untested.extend(methods.as_object().unwrap().keys().map(|method| format!("{method} {path}")));
    }
    let mut drill_id = String::new();
    for (route, query, body, expected) in [
        ("get /status", "", "", 200),
        ("get /nodes", "?target=sin/*", "", 200),
        ("get /explain", "?name=play.live.example.com&client=11.0.1.0%2F24", "", 200),
        ("post /overrides", "", drain, 200),
        ("get /overrides", "", "", 200),
        ("get /nodes/pending", "?target=sin&within_ms=1000", "", 200),
        ("get /status", "", "", 200),
        ("get /plan", "", "", 200),
        ("get /map", "", "", 200),
        ("get /series", "?range=day", "", 200),
        ("get /live-state", "", "", 200),
        ("delete /overrides", "?target=sin%2Fsin-1&who=bob", "", 200),
        ("post /challenges", "", r#"{"name": "play.live.example.com", "text": "proof"}"#, 200),
        ("get /records", "", "", 200),
        ("delete /records", "?name=none.live.example.com", "", 422),
        ("delete /challenges", "?name=*.play.live.example.com&text=proof", "", 200),
        ("post /reload", "", "", 200),
        ("get /replace", "", "", 200),
        ("post /replace", "", "", 403),
        ("post /rollback", "", "{}", 422),
        ("post /fleet/remove", "", r#"{"server": "ns2", "why": "stolen"}"#, 422),
        ("post /withdrawal", "", "{}", 422),
        ("post /withdrawal", "", r#"{"why": "kernel upgrade"}"#, 200),
        ("get /status", "", "", 200),
        ("get /readyz", "", "", 503),
        ("delete /withdrawal", "?who=bob", "", 200),
        ("get /drill", "", "", 404),
        ("post /drill", "", &kill(true), 200),
        ("post /drill", "", &kill(false), 200),
        ("get /drill", "?id=", "", 200),
        ("delete /drill", "?id=", "", 200),
        ("put /load/{cluster}/{node}", "", r#"{"load": 0.5}"#, 200),
        ("post /load/srs", "", "{}", 422),
        ("post /load/srs/token/{token}", "", "{}", 422),
        ("get /metrics", "", "", 200),
        ("get /healthz", "", "", 200),
        ("get /readyz", "", "", 200),
        ("get /openapi.json", "", "", 200),
        ("get /events", "", "", 200),
        ("get /audit", "", "", 200),
        ("get /history", "", "", 200),
    ] {
        untested.remove(route);
        let (method, template) = route.split_once(' ').unwrap();
        let operation = &document["paths"][template][method];
        let mut path = template.replace("{cluster}", "sin").replace("{node}", "sin-1") + query;
        if query == "?id=" {
            path += &drill_id;
        }
        let role =
            operation["security"][0].as_object().unwrap_or_else(|| panic!("{route} is not documented"));
        let token = match role.keys().next().map(String::as_str) {
            None => None,
            Some("operate") => Some(OPERATOR_TOKEN),
            Some("push") => Some(NODE_TOKEN),
            Some(other) => panic!("{other}"),
        };
        if token.is_some() {
            for (wrong_token, status) in [(None, 401), (Some("guessed"), 401)] {
                assert_eq!(
                    admin_request(&server, &method.to_uppercase(), &path, wrong_token, body).0,
                    status,
                    "{route}"
                );
            }
        }
        let srs_query = if template == "/load/srs" { format!("?token={NODE_TOKEN}") } else { String::new() };
        let path = path.replace("{token}", NODE_TOKEN) + &srs_query;
        let (status, response) = admin_request(&server, &method.to_uppercase(), &path, token, body);
        assert_eq!(status, expected, "{route}: {response}");
        let content = match expected {
            200 => &operation["responses"]["200"]["content"],
            _ => &document["components"]["responses"]["Problem"]["content"],
        };
        let json = ["application/json", "application/problem+json"]
            .iter()
            .find_map(|media_type| content.get(media_type));
        if let Some(json) = json {
            let response = parse_json(&response);
            let violations = schema_violations(&document, &json["schema"], &response);
            assert!(violations.is_empty(), "{route}: {violations:#?}");
            if let Some(id) = response["id"].as_u64() {
                drill_id = id.to_string();
            }
        }
    }
    assert_eq!(untested, BTreeSet::new(), "these routes are not tested");
    let unknown = admin_request(&server, "PATCH", "/overrides", Some(OPERATOR_TOKEN), "").0;
    assert_eq!((unknown, admin_request(&server, "GET", "/nothing", None, "").0), (405, 404));
}

#[test]
fn status_nodes_and_metrics_show_a_pushed_load() {
    let fixture = fixture_with_tokens();
    let clusters =
        fixture.clusters_toml(&["sin-1", "sin-2"], "").replace("place =", "capacity = 10\nplace =");
    fixture.write_file("zones/clusters.toml", &clusters);
    let server = fixture.start_warm_server();
    crate::support::server_process::wait_until("the missing loads are shown", || {
        server.cli_stdout(&["status", "--format", "text"]).contains("no load reports")
    });
    crate::support::server_process::wait_until("the loads are shown", || {
        for (path, body) in [("/load/sin/sin-1", r#"{"load": 0.4}"#), ("/load/sin/sin-2", r#"{"load": 0.6}"#)]
        {
            admin_request(&server, "PUT", path, Some(NODE_TOKEN), body);
        }
        server.cli_stdout(&["status", "--format", "text"]).contains("load 50%")
            && server.cli_stdout(&["nodes", "sin-2"]).contains("load 60%")
            && server.admin_get("/metrics").contains("steerdns_load_reported_ratio{cluster=\"sin\"} 0.5")
    });
    assert!(!server.cli_stdout(&["nodes", "fra"]).contains("load"));
}

#[test]
fn srs_heartbeat_recipe_authenticates_and_rejections_are_logged_without_the_token() {
    let fixture = fixture_with_tokens();
    let clusters = std::fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    fixture.write_file("zones/clusters.toml", &format!("{clusters}\n[balance]\nenabled = false\n"));
    let server = fixture.start_warm_server();
    let recipe = include_str!("../../../docs/load-balancing-reference.md")
        .split_once("url http://ADMIN_ADDRESS")
        .unwrap()
        .1;
    // SRS sends neither the query nor an `Authorization` header.
    let path = recipe.split(['?', ';']).next().unwrap();
    let body = r#"{"device_id": "sin/sin-1", "summaries": {"data": {"system": {"cpu_percent": 0.5}}}}"#;
    let post = |path: &str| admin_request(&server, "POST", path, None, body).0;
    assert_eq!([post("/load/srs"), post("/load/srs")], [401, 401]);
    assert_eq!(post(&path.replace("TOKEN", "0123456789abcdef/wrong")), 401);
    // The token is accepted, but load balancing is turned off.
    assert_eq!(post(&path.replace("TOKEN", NODE_TOKEN)), 409);
    let prefix = "rejected an SRS heartbeat: ";
    server.wait_for_log(0, &format!("{prefix}load balancing is not enabled"));
    let messages = server.log_messages();
    assert_eq!(messages.iter().filter(|message| message.starts_with(prefix)).count(), 3, "{messages:#?}");
    let log = Value::from(server.log_entries()).to_string();
    assert!(!log.contains("0123456789abcdef"), "{log}");
}

#[test]
fn reads_require_a_token_when_configured_and_a_reload_replaces_tokens() {
    let fixture = fixture_with_tokens();
    let original = std::fs::read_to_string(fixture.config_path()).unwrap();
    fixture.write_file("steerdns.toml", &original.replace("[admin]\n", "[admin]\nread = \"token\"\n"));
    let server = fixture.start_server();
    for path in [
        "/status",
        "/metrics",
        "/events",
        "/explain?name=play.live.example.com",
        "/audit",
        "/history",
        "/plan",
        "/live-state",
    ] {
        assert_eq!(admin_request(&server, "GET", path, None, "").0, 401, "{path}");
        assert_eq!(admin_request(&server, "GET", path, Some(NODE_TOKEN), "").0, 403, "{path}");
        assert_eq!(admin_request(&server, "GET", path, Some(OPERATOR_TOKEN), "").0, 200, "{path}");
    }
    assert_eq!(admin_request(&server, "GET", "/healthz", None, "").0, 200);
    // The control socket needs no token; the replaced token is no longer valid.
    fixture.write_file("ana.token", "another one, longer".replace(' ', "-").as_str());
    server.cli_stdout(&["reload"]);
    assert_eq!(admin_request(&server, "GET", "/status", Some(OPERATOR_TOKEN), "").0, 401);
    assert_eq!(admin_request(&server, "GET", "/status", Some("another-one,-longer"), "").0, 200);
}

#[test]
fn the_cli_api_dig_events_and_log_report_the_same_cause() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    let cause = "connect: refused";
    let name = "play.live.example.com";
    let explanation = server.cli_stdout(&["explain", name, "--client", SINGAPORE]);
    let query = format!("name={name}&client={SINGAPORE}");
    let text = admin_request(&server, "GET", &format!("/explain?format=text&{query}"), None, "").1;
    let without_ages = |text: &str| -> Vec<String> {
        // Ages such as `3s` or `3s,` may differ between the two requests.
        let is_word = |token: &&str| token.trim_end_matches(['s', ',']).parse::<u64>().is_err();
        text.lines().map(|line| line.split(' ').filter(is_word).collect::<Vec<_>>().join(" ")).collect()
    };
    assert_eq!(without_ages(&explanation), without_ages(&text));
    let json = parse_json(&admin_request(&server, "GET", &format!("/explain?{query}"), None, "").1);
    let node =
        json["list"][0]["nodes"].as_array().unwrap().iter().find(|node| node["node"] == "sin-1").unwrap();
    assert_eq!((&node["verdict"], &node["cause"]), (&"down".into(), &cause.into()));
    let why_answer = server
        .query(&TestQuery::new(&format!("_why.{name}."), "TXT").with_subnet(SINGAPORE))
        .answers()
        .join("\n");
    let nodes = server.cli_stdout(&["nodes", "sin/sin-1"]);
    let summary = server.cli_stdout(&["status", "--format", "text"]);
    let events = server.cli_stdout(&["events"]);
    for (source, text) in [
        ("explain", &explanation),
        ("dig", &why_answer),
        ("nodes", &nodes),
        ("status", &summary),
        ("events", &events),
    ] {
        let is_reason = |line: &str| ["sin-1", "down", cause].iter().all(|needle| line.contains(needle));
        assert!(text.lines().any(is_reason), "{source}: {text}");
    }
    let log = server.log_entries();
    let is_failure = |message: &str| message.ends_with(": suspect -> down");
    assert!(
        log.iter().any(|line| line["message"].as_str().is_some_and(is_failure) && line["cause"] == cause)
    );
    for line in log.iter().filter(|line| line["verdict"].is_string() && line["check"].is_string()) {
        assert_eq!(line["level"] == "WARN", line["verdict"] == "down", "{line}");
    }
    let answer = json["answer"].as_array().unwrap().iter().map(|address| address.as_str().unwrap());
    assert_eq!(answer.collect::<Vec<_>>(), resolve_play(&server, SINGAPORE));
    assert!(why_answer.contains(&format!(
        "answer {} ({})",
        json["cluster"].as_str().unwrap(),
        json["reason"].as_str().unwrap()
    )));
}

#[test]
fn events_follow_resumes_after_a_server_restart() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let mut child = Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .args(["events", "--follow", "--last", "1", "--format", "json", "--config"])
        .arg(&server.config)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut events = StdoutLines::new(&mut child).map(|line| parse_json(&line));
    let mut next_event = |kind: &str| events.find(|event| event["kind"] == kind).unwrap();
    server.cli_stdout(&["drain", "sin/sin-1", "--why", "a test", "--who", "ana"]);
    let first = next_event("override");
    assert_eq!(first["what"], "override applied: sin/sin-1 drain");
    assert_eq!((&first["who"], &first["why"]), (&"ana".into(), &"a test".into()));
    assert!(server.stop().success(), "an event stream does not block shutdown");
    let server = fixture.start_warm_server();
    assert!(next_event("lost")["id"].as_u64() > first["id"].as_u64());
    next_event("start");
    server.cli_stdout(&["clear", "sin/sin-1"]);
    assert_eq!(next_event("override")["became"], "cleared");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn every_change_is_audited_with_actor_source_and_outcome() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin/sin-1", "--why", "disk", "--who", "ana"]);
    assert!(!server.run_cli(&["drain", "sni", "--why", "disk", "--who", "ana"]).status.success());
    let body = r#"{"target": "fra", "verdict": "up", "why": "the check is wrong", "who": "bob"}"#;
    assert_eq!(admin_request(&server, "POST", "/overrides", Some(OPERATOR_TOKEN), body).0, 200);
    assert_eq!(
        fetch_status(&server)["overrides"][1]["who"],
        "bob (token ana)",
        "the token's name is recorded, so a user cannot be impersonated"
    );
    assert_eq!(admin_request(&server, "POST", "/reload", Some("wrong"), "").0, 401);
    let read_audit_log =
        |server: &ServerProcess| parse_json(&admin_request(server, "GET", "/audit", None, "").1);
    let format_entry = |entry: &Value| {
        let text = |key: &str| entry[key].as_str().unwrap_or("-").to_owned();
        let line = [text("what"), text("who"), text("from"), text("token"), text("outcome")].join(" | ");
        // The time at which caches expire varies.
        line.split(", until ").next().unwrap().to_owned()
    };
    let wait_for_entries = |expected| {
        wait_until("the change is audited", || read_audit_log(&server).as_array().unwrap().len() == expected)
    };
    wait_for_entries(4);
    server.send_signal("HUP");
    wait_for_entries(5);
    let uid = nix::unistd::getuid();
    let expected = [
        format!(
            "override | ana | uid {uid} | - | sin/sin-1 (1 node): drain until cleared\n\
             clients move to the remaining nodes of sin\ncaches may return the node for 5s"
        ),
        format!("override | ana | uid {uid} | - | no node matches `sni`; did you mean `sin`?"),
        "override | bob (token ana) | 127.0.0.1 | ana | fra (1 node): up until cleared".into(),
        "token | unknown | 127.0.0.1 | - | rejected an invalid admin token (the request required role \
         `operate`)"
            .into(),
        "reload | steerdns | signal | - | reloaded".into(),
    ];
    let audit_log = read_audit_log(&server);
    assert_eq!(audit_log.as_array().unwrap().iter().map(format_entry).collect::<Vec<_>>(), expected);
    assert_eq!([&audit_log[0]["done"], &audit_log[1]["done"]], [true, false]);
    assert_eq!(audit_log[0]["asked"]["why"], "disk");
    let listing = server.cli_stdout(&["audit"]);
    assert!(listing.contains("ana from uid") && listing.contains("rejected: no node matches"), "{listing}");
    server.stop();
    // The audit log can be read without a running server.
    let offline = run_steerdns(&["audit", "--format", "json"], &fixture.config_path());
    assert_eq!(String::from_utf8(offline.stdout).unwrap().lines().count(), 5);
    assert_eq!(read_audit_log(&fixture.start_server()), audit_log);
}

#[test]
fn an_applied_change_is_audited_even_if_the_client_disconnects() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let audit_log = || parse_json(&admin_request(&server, "GET", "/audit", None, "").1);
    for number in 1..=20 {
        let body = format!(r#"{{"target": "fra", "verdict": "up", "why": "{number}"}}"#);
        let head = format!("POST /overrides HTTP/1.0\r\nAuthorization: Bearer {OPERATOR_TOKEN}\r\n");
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        TcpStream::connect(server.admin.unwrap()).unwrap().write_all(request.as_bytes()).unwrap();
        wait_until("the active override is audited", || {
            let reason = &fetch_status(&server)["overrides"][0]["why"];
            reason.is_null()
                || audit_log().as_array().unwrap().iter().any(|entry| entry["asked"]["why"] == *reason)
        });
    }
    assert!(!audit_log().as_array().unwrap().is_empty(), "at least one request was applied");
}

#[test]
fn a_request_in_progress_at_shutdown_gets_its_response() {
    let fixture = fixture_with_tokens();
    let mut server = fixture.start_warm_server();
    let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    write!(stream, "GET /status HTTP/1.0\r\n").unwrap();
    // A later request is answered, so this connection has been accepted.
    fetch_status(&server);
    server.send_signal("TERM");
    wait_until("new connections are refused", || TcpStream::connect(server.admin.unwrap()).is_err());
    write!(stream, "\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.0 200"), "{text}");
    assert_eq!(server.wait_for_exit().code(), Some(0));
}

#[test]
fn rejected_requests_are_audited_on_every_route() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    let rejected = [
        (
            "POST",
            "/overrides",
            r#"{"target": "sin", "verdict": "off", "why": "disk"}"#,
            "invalid override `off`",
        ),
        ("POST", "/overrides", r#"{"target": "sin", "verdict": "drain"}"#, "reason is required"),
        (
            "POST",
            "/overrides",
            r#"{"target": "sin", "verdict": "drain", "why": "disk", "until": "2h"}"#,
            "`until`",
        ),
        ("DELETE", "/overrides", "", "invalid node selector"),
        ("POST", "/rollback", r#"{"why": "it broke"}"#, "`[git]` is not configured"),
        ("POST", "/drill", "{}", "invalid drill request"),
        ("DELETE", "/drill?id=7", "", "no such drill"),
        ("DELETE", "/drill", "", "missing required field `id`"),
        ("POST", "/challenges", "{}", "invalid ACME challenge request"),
        ("POST", "/challenges", r#"{"name": "other.example.com", "text": "x"}"#, "not listed"),
        ("DELETE", "/records?name=none.live.example.com", "", "no matching dynamic records"),
    ];
    for (method, path, body, _) in rejected {
        assert_eq!(
            admin_request(&server, method, path, Some(OPERATOR_TOKEN), body).0,
            422,
            "{method} {path} {body}"
        );
    }
    let audit_log = parse_json(&admin_request(&server, "GET", "/audit", None, "").1);
    let audit_log = audit_log.as_array().unwrap();
    assert_eq!(audit_log.len(), rejected.len(), "{audit_log:#?}");
    for (entry, (method, path, _, reason)) in audit_log.iter().zip(rejected) {
        assert_eq!((&entry["who"], &entry["done"]), (&"ana".into(), &false.into()));
        assert!(entry["outcome"].as_str().unwrap().contains(reason), "{method} {path}: {entry}");
    }
}

#[test]
fn a_disk_failure_is_a_server_error() {
    let fixture = fixture_with_tokens();
    let server = fixture.start_warm_server();
    // A directory at the temporary path makes the write fail, as a full disk would.
    std::fs::create_dir(fixture.path("state/overrides.json.new")).unwrap();
    let drain = |target: &str| {
        let body = format!(r#"{{"target": "{target}", "verdict": "drain", "why": "maintenance"}}"#);
        admin_request(&server, "POST", "/overrides", Some(OPERATOR_TOKEN), &body)
    };
    let (status, body) = drain("sin/sin-1");
    assert_eq!((status, &parse_json(&body)["status"]), (500, &500.into()), "{body}");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"], "the override is active");
    assert_eq!(drain("nowhere").0, 422, "an unknown target is still the client's error");

    std::fs::remove_dir(fixture.path("state/overrides.json.new")).unwrap();
    assert_eq!(drain("sin/sin-1").0, 200);
}

/// Runs a command in a pseudoterminal, types `keys` once `trigger` appears, and returns all output.
fn run_in_terminal(server: &ServerProcess, command: &str, trigger: &str, keys: &str) -> String {
    let terminal = nix::pty::openpty(None, None).unwrap();
    let before = tcgetattr(&terminal.slave).unwrap();
    let mut child = Command::new(env!("CARGO_BIN_EXE_steerdns"))
        .args([command, "--config"])
        .arg(&server.config)
        .env("NO_COLOR", "1")
        .stdin(terminal.slave.try_clone().unwrap())
        .stdout(terminal.slave.try_clone().unwrap())
        .spawn()
        .unwrap();
    let mut keyboard = File::from(terminal.master);
    let mut screen = keyboard.try_clone().unwrap();
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = [0; 4096];
        while let Ok(length @ 1..) = screen.read(&mut bytes) {
            let _ = sender.send(bytes[..length].to_vec());
        }
    });
    let mut screen_text = Vec::new();
    while !String::from_utf8_lossy(&screen_text).contains(trigger) {
        screen_text.extend(chunks.recv_timeout(TEST_TIMEOUT).unwrap());
    }
    keyboard.write_all(keys.as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(tcgetattr(&terminal.slave).unwrap(), before, "the terminal settings are restored");
    drop(terminal.slave);
    screen_text.extend(chunks.iter().flatten());
    String::from_utf8(screen_text).unwrap()
}

#[test]
fn in_a_terminal_status_prints_a_summary_and_top_restores_the_terminal() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    let summary = run_in_terminal(&server, "status", "clusters", "");
    let first = summary.lines().next().unwrap();
    assert!(first.starts_with("All services have healthy nodes. ") && first.contains(" down"), "{summary}");
    assert!(summary.contains("1/2 in rotation") && summary.contains("1 down"), "{summary}");
    assert!(summary.contains("steered 0 queries"), "{summary}");
    let top = run_in_terminal(&server, "top", "queries/s", "q");
    assert!(top.contains("connect: refused"), "{top}");
    assert!(top.starts_with("\x1b[?1049h") && top.ends_with("\x1b[?1049l"), "{top:?}");
    let output = server.run_cli(&["top"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8(output.stderr).unwrap().contains("`top` requires a terminal"));
}

#[test]
fn dynamic_zone_and_empty_inventory_match_the_openapi_document() {
    let fixture = ServerFixture::new();
    let key = "[key.'ci.example.org']\nsecret = 'MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY='\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{key}"));
    fixture.write_file(
        "zones/example.org.zone",
        "$TTL 1h\n@ SOA ns h 1 1h 15m 2w 5m\n@ NS ns1.live.example.com.\n",
    );
    fixture.write_file("zones/example.org.toml", "[dynamic]\nkeys = ['ci.example.org']\n");
    let clusters = std::fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    let empty = "[cluster.nrt]\nplace = 'Tokyo'\ninventory = { file = 'nrt.json', networks = ['192.0.2.64/28'], max = 5 }\n";
    fixture.write_file("zones/clusters.toml", &(clusters + empty));
    fixture.write_file("zones/nrt.json", "[]");

    let server = fixture.start_warm_server();
    let document = parse_json(&server.admin_get("/openapi.json"));
    for (path, query, text) in
        [("/plan", "", "\"dynamic\""), ("/explain", "?name=play.live.example.com", "\"absent\"")]
    {
        let (_, response) = admin_request(&server, "GET", &format!("{path}{query}"), None, "");
        let schema =
            &document["paths"][path]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
        let violations = schema_violations(&document, schema, &parse_json(&response));
        assert!(response.contains(text) && violations.is_empty(), "{violations:#?}\n{response}");
    }
}
