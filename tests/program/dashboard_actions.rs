//! Tests the dashboard's form for draining and clearing without a browser: the prediction, authorization,
//! cross-site requests and the audit log.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use crate::support::fixture::{
    GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, wait_until};
use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;

pub(crate) const OPERATE_TOKEN: &str = "0123456789abcdef-operate";
const READ_TOKEN: &str = "0123456789abcdef-read";
/// The headers with which a browser submits a form from the dashboard.
const SAME_ORIGIN: &str =
    "Host: localhost:9353\r\nOrigin: http://localhost:9353\r\nSec-Fetch-Site: same-origin\r\n";
const DRAIN_SIN: &str = "action=drain&target=sin&why=new+kernel";

/// A response of the admin listener.
#[derive(Debug)]
pub(crate) struct PageResponse {
    status: u16,
    /// The status line and the headers, in lowercase.
    head: String,
    pub(crate) body: String,
}

impl PageResponse {
    /// Asserts that the response has this status, and that its body contains each of `texts`.
    #[track_caller]
    fn assert_page(&self, status: u16, texts: &[&str]) {
        assert_eq!(self.status, status, "{self:?}");
        for text in texts {
            assert!(self.body.contains(text), "`{text}` is not in {}", self.body);
        }
    }
}

/// Returns a fixture with an `operate` token named `ana` and a `read` token. `extra_config` follows the keys of
/// `[admin]`.
fn fixture_with_tokens(extra_config: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("ana.token", OPERATE_TOKEN);
    fixture.write_file("wall.token", READ_TOKEN);
    let tokens = "[admin.token.ana]\nfile = \"ana.token\"\nrole = \"operate\"\n\
                  [admin.token.wall]\nfile = \"wall.token\"\nrole = \"read\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{extra_config}{tokens}"));
    fixture
}

/// Sends `request`, such as `GET /`, to the admin listener. Asserts that the response contains no token and sets
/// no cookie.
fn send(server: &ServerProcess, request: &str, headers: &str, body: &str) -> PageResponse {
    let mut stream = TcpStream::connect(server.admin.unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let message = format!("{request} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(message.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(!text.contains(OPERATE_TOKEN) && !text.contains(READ_TOKEN), "{text}");
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    let (status, head) = (head.split(' ').nth(1).unwrap().parse().unwrap(), head.to_ascii_lowercase());
    assert!(!head.contains("set-cookie"), "{head}");
    PageResponse { status, head, body: body.to_owned() }
}

/// Fetches the form for `action` and `target`, with its prediction.
fn fetch_form(server: &ServerProcess, action: &str, target: &str) -> PageResponse {
    send(server, &format!("GET /action?action={action}&target={target}"), "", "")
}

/// Submits the form `fields` and the `operate` token from the dashboard's origin, and follows the redirect to the
/// result, if any.
pub(crate) fn submit_form(server: &ServerProcess, fields: &str) -> PageResponse {
    let response = send(server, "POST /action", SAME_ORIGIN, &format!("{fields}&token={OPERATE_TOKEN}"));
    let location = response.head.lines().find_map(|line| line.strip_prefix("location: ")).map(str::to_owned);
    location.map_or(response, |location| send(server, &format!("GET {location}"), "", ""))
}

/// Returns the header with which a browser sends `token` as the password of a login prompt.
fn basic_auth(token: &str) -> String {
    format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("any:{token}")))
}

/// Returns the audit log's entries about overrides, oldest first.
fn audited_overrides(server: &ServerProcess) -> Vec<Value> {
    let entries: Vec<Value> = serde_json::from_str(&server.admin_get("/audit")).unwrap();
    entries.into_iter().filter(|entry| entry["what"] == "override").collect()
}

/// Asserts that the server has no overrides, and that no token is in its log or its audit log.
#[track_caller]
fn assert_no_overrides_or_leaks(server: &ServerProcess) {
    assert_eq!(fetch_status(server)["overrides"], json!([]));
    let logs = format!("{:?} {}", server.log_entries(), server.admin_get("/audit"));
    assert!(!logs.contains(OPERATE_TOKEN) && !logs.contains(READ_TOKEN), "{logs}");
}

#[test]
fn drain_and_clear_are_predicted_applied_and_audited() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    assert!(server.admin_get("/").contains("href=\"/action?action=drain&amp;target=sin\""));
    let moves = ["of address space will move to another cluster.", "<td>sin</td><td>fra</td>"];
    fetch_form(&server, "drain", "sin").assert_page(200, &moves);
    fetch_form(&server, "drain", "sin-1").assert_page(200, &["<td>other nodes of sin</td>"]);
    assert_no_overrides_or_leaks(&server);

    // The user comes from the token, whatever the form claims.
    submit_form(&server, &format!("{DRAIN_SIN}&for=2h&who=bob")).assert_page(200, &["drain for 2h"]);
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    assert!(server.admin_get("/").contains("href=\"/action?action=clear&amp;target=sin&amp;at=now\""));
    fetch_form(&server, "drain", "fra").assert_page(200, &["<p class=\"warning\">"]);
    fetch_form(&server, "clear", "sin").assert_page(200, &["<td>fra</td><td>sin</td>", "new kernel"]);
    submit_form(&server, "action=clear&target=sin&why=+").assert_page(422, &["a reason is required"]);
    submit_form(&server, "action=clear&target=sin&why=done").assert_page(200, &["override cleared"]);
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11", "192.0.2.12"]);

    let summarize = |entry: &Value| {
        json!([entry["who"], entry["token"], entry["asked"]["verdict"], entry["asked"]["why"], entry["done"]])
    };
    assert_eq!(
        audited_overrides(&server).iter().map(summarize).collect::<Vec<_>>(),
        [
            json!(["ana", "ana", "drain", "new kernel", true]),
            json!(["ana", "ana", "clear", "", false]),
            json!(["ana", "ana", "clear", "done", true]),
        ]
    );
    assert_no_overrides_or_leaks(&server);
}

#[test]
fn clear_that_is_confirmed_twice_keeps_a_scheduled_window() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    let start = format_rfc3339(unix_now() + Duration::from_hours(24));
    server.cli_stdout(&["drain", "sin", "--at", &start, "--duration", "1h", "--reason", "window"]);

    // The second form is that of "Fail back".
    for fields in ["action=clear&target=sin&at=now&why=done", "action=clear&target=sin&why=done"] {
        server.cli_stdout(&["drain", "sin", "--reason", "new disk"]);
        submit_form(&server, fields).assert_page(200, &["override cleared"]);
        assert_ne!(submit_form(&server, fields).status, 200);
        assert_eq!(fetch_status(&server)["overrides"][0]["why"], "window");
    }
}

#[test]
fn clear_is_refused_if_someone_has_replaced_the_override() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    let fields_of = |page: &str| {
        let shown = page.split("name=\"shown\" value=\"").nth(1).unwrap().split('"').next().unwrap();
        format!("action=clear&target=sin&why=done&shown={shown}")
    };

    server.cli_stdout(&["drain", "sin", "--reason", "new disk"]);
    let stale = fields_of(&fetch_form(&server, "clear", "sin").body);
    server.cli_stdout(&["down", "sin", "--reason", "corrupt streams"]);
    let refusal = submit_form(&server, &stale);
    refusal.assert_page(409, &["nothing was cleared", "corrupt streams"]);
    assert_eq!(fetch_status(&server)["overrides"][0]["verdict"], "down");

    submit_form(&server, &fields_of(&refusal.body)).assert_page(200, &["override cleared"]);
}

#[test]
fn prediction_uses_the_share_of_queries_once_there_are_enough() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    wait_until("the prediction is based on queries", || {
        (0..50).for_each(|_| drop(resolve_play(&server, GERMANY)));
        fetch_form(&server, "drain", "fra").body.contains("100% of queries will move to another cluster.")
    });
    fetch_form(&server, "drain", "sin").assert_page(200, &[">0% of queries will move"]);
}

#[test]
fn invalid_input_is_explained_and_changes_nothing() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    submit_form(&server, "action=drain&target=sin&why=%09").assert_page(422, &["a reason is required"]);
    submit_form(&server, &format!("{DRAIN_SIN}&for=soon"))
        .assert_page(422, &["invalid duration", "value=\"new kernel\""]);
    submit_form(&server, &format!("action=drain&target=sin&why={OPERATE_TOKEN}"))
        .assert_page(422, &["the reason must not contain the token"]);
    submit_form(&server, "action=down&target=sin&why=x").assert_page(400, &[]);
    fetch_form(&server, "clear", "sin").assert_page(422, &["no overrides are in effect"]);
    fetch_form(&server, "drain", "nowhere").assert_page(422, &["nowhere"]);
    fetch_form(&server, "drain", "%3Cimg%3E").assert_page(422, &["&lt;img&gt;"]);
    send(&server, "GET /action?result=1", "", "").assert_page(404, &[]);
    assert_no_overrides_or_leaks(&server);
}

#[test]
fn draining_the_last_healthy_cluster_requires_confirmation() {
    let mut fixture = fixture_with_tokens("[reload]\nlosses = \"hold\"\n");
    let server = fixture.start_warm_server();
    assert!(!fetch_form(&server, "drain", "sin").body.contains("name=\"yes\""));
    // The other cluster fails while the form is open.
    fixture.backends[2].close();
    wait_for_verdict(&server, "fra-1", "down");
    let warning = ["no healthy node is left", "name=\"yes\"", "confirm again"];
    submit_form(&server, DRAIN_SIN).assert_page(422, &warning);
    assert_no_overrides_or_leaks(&server);
    submit_form(&server, &format!("{DRAIN_SIN}&yes=true")).assert_page(200, &["drain until cleared"]);
}

#[test]
fn dashboard_is_read_only_without_an_operate_token() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    assert!(!server.admin_get("/").contains("/action?"));
    fetch_form(&server, "drain", "sin").assert_page(403, &["Read-only"]);
    submit_form(&server, DRAIN_SIN).assert_page(403, &["invalid token"]);
    assert_no_overrides_or_leaks(&server);
}

#[test]
fn only_an_operate_token_in_the_form_authorizes_a_change() {
    let fixture = fixture_with_tokens("read = \"token\"\n");
    let server = fixture.start_server();
    let form = fetch_form(&server, "drain", "sin");
    assert!(form.status == 401 && form.head.contains("www-authenticate: basic"), "{form:?}");
    // A browser that logged in with the `operate` token sends it with every request.
    let logged_in = format!("{SAME_ORIGIN}{}", basic_auth(OPERATE_TOKEN));
    for token in ["", "guessed", READ_TOKEN] {
        let fields = format!("{DRAIN_SIN}&token={token}");
        send(&server, "POST /action", &logged_in, &fields).assert_page(403, &["value=\"new kernel\""]);
        let misplaced = format!("action=drain&target=sin&why={OPERATE_TOKEN}&token={token}");
        send(&server, "POST /action", &logged_in, &misplaced).assert_page(403, &["<form"]);
        let anonymous = send(&server, "POST /action", SAME_ORIGIN, &fields);
        assert!(anonymous.status == 403 && !anonymous.body.contains("<form"), "{anonymous:?}");
    }
    let url = format!("/action?{DRAIN_SIN}&token={OPERATE_TOKEN}");
    send(&server, &format!("POST {url}"), &logged_in, DRAIN_SIN).assert_page(403, &[]);
    let linked = send(&server, &format!("GET {url}"), &logged_in, "");
    assert!(linked.status == 200 && !linked.body.contains("new kernel"), "{linked:?}");
    send(&server, "GET /overrides", &logged_in, "").assert_page(200, &["[]"]);

    let fields = format!("{DRAIN_SIN}&token={OPERATE_TOKEN}");
    send(&server, "POST /action", &logged_in, &fields).assert_page(303, &[]);
    send(&server, "GET /overrides", &logged_in, "").assert_page(200, &["new kernel"]);
}

#[test]
fn form_from_another_site_is_rejected_even_with_a_valid_token() {
    let fixture = fixture_with_tokens("");
    let server = fixture.start_warm_server();
    let fields = format!("{DRAIN_SIN}&token={OPERATE_TOKEN}");
    let navigation = "Sec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document\r\n";
    for (host, source, status) in [
        ("localhost:9353", "Origin: http://other.example\r\nSec-Fetch-Site: cross-site\r\n", 403),
        ("localhost:9353", "Origin: http://localhost:8080\r\nSec-Fetch-Site: same-site\r\n", 403),
        // Browsers omit Sec-Fetch-Site over plain HTTP, except to loopback.
        ("192.0.2.5:9353", "Origin: http://other.example\r\n", 403),
        ("192.0.2.5:9353", "Origin: http://192.0.2.5:8080\r\n", 403),
        ("192.0.2.5:9353", "Origin: null\r\n", 403),
        ("192.0.2.5:9353", "", 403),
        // After DNS rebinding, the browser regards the other site as the same origin.
        ("other.example:9353", "Origin: http://other.example:9353\r\nSec-Fetch-Site: same-origin\r\n", 421),
    ] {
        let response =
            send(&server, "POST /action", &format!("Host: {host}\r\n{source}{navigation}"), &fields);
        assert_eq!(response.status, status, "{host} {source}");
    }
    let preflight = send(&server, "OPTIONS /action", "Origin: http://other.example\r\n", "");
    assert!(preflight.status == 405 && !preflight.head.contains("access-control"), "{preflight:?}");
    let head = fetch_form(&server, "drain", "sin").head;
    for header in ["frame-ancestors 'none'", "form-action 'self'", "x-frame-options: deny", "no-store"] {
        assert!(head.contains(header), "`{header}` is not in {head}");
    }
    assert!(audited_overrides(&server).is_empty());
    assert_no_overrides_or_leaks(&server);
    let own_origin = "Host: 192.0.2.5:9353\r\nOrigin: http://192.0.2.5:9353\r\n";
    send(&server, "POST /action", own_origin, &fields).assert_page(303, &[]);
}
