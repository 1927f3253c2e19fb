//! Tests each kind of alert receiver, configured as in docs/alerts.md, against mocks that reject what the
//! real services reject.

mod exec;
mod mock_services;
mod proxy;

use serde_json::{Value, json};

use self::mock_services::{SECRET, TOKEN, mock_response, parse_form, request_target};
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::mock_webhook::{MockWebhook, RecordedRequest};
use crate::support::server_process::{run_steerdns, wait_until};

const TIMING: &str = "[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n";
/// The receivers in docs/alerts.md that have a mock, in the order that `alert test` prints them.
const MOCKED_RECEIVERS: [&str; 10] = [
    "ana-call",
    "ana-sms",
    "dingtalk",
    "discord",
    "feishu",
    "flashduty",
    "pagerduty",
    "slack",
    "telegram",
    "wecom",
];

/// Returns a receiver's TOML table from docs/alerts.md.
fn documented_receiver(name: &str) -> String {
    let header = format!("[alert.to.{name}]\n");
    let (_, rest) = include_str!("../../../docs/alerts.md").split_once(&header).unwrap();
    let lines = rest.lines().take_while(|line| !["", "```"].contains(line));
    lines.fold(header, |table, line| table + line + "\n")
}

/// Returns a receiver's table from docs/alerts.md, with its URL redirected to the mock `services`.
fn mocked_receiver(name: &str, services: &MockWebhook) -> String {
    documented_receiver(name).replace("\"https://", &format!("\"http://{}/", services.address))
}

/// Returns a fixture with these receivers, and valid tokens and secrets for all of them.
fn fixture_with_receivers(receivers: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{TIMING}{receivers}"));
    write_secret_files(&fixture, ".token", TOKEN);
    write_secret_files(&fixture, ".secret", SECRET);
    fixture
}

/// Writes `secret` to each file named in steerdns.toml that ends with `suffix`.
fn write_secret_files(fixture: &ServerFixture, suffix: &str, secret: &str) {
    let config = std::fs::read_to_string(fixture.config_path()).unwrap();
    for name in config.split('"').filter(|token| token.ends_with(suffix)) {
        fixture.write_file(name, &format!("{secret}\n"));
    }
}

/// Runs `alert test` and returns its output lines and whether it succeeded.
fn run_alert_test(fixture: &ServerFixture) -> (Vec<String>, bool) {
    let output = run_steerdns(&["alert", "test"], &fixture.config_path());
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    (String::from_utf8(output.stdout).unwrap().lines().map(String::from).collect(), output.status.success())
}

/// Returns the requests received so far whose path contains `substring`.
fn requests_matching(services: &MockWebhook, substring: &str) -> Vec<RecordedRequest> {
    services
        .wait_for_requests(0)
        .into_iter()
        .filter(|request| request_target(request).contains(substring))
        .collect()
}

#[test]
fn alert_test_reports_the_real_outcome_for_each_kind() {
    let services = MockWebhook::with_handler(mock_response);
    let fixture =
        fixture_with_receivers(&MOCKED_RECEIVERS.map(|name| mocked_receiver(name, &services)).concat());
    let success_line = |name| {
        let suffix = if name == "ana-call" { "" } else { " and the resolved notification" };
        format!("{name}: delivered the test alert{suffix}")
    };
    assert_eq!(run_alert_test(&fixture), (MOCKED_RECEIVERS.map(success_line).into(), true));
    assert_eq!(requests_matching(&services, "Calls.json").len(), 1, "a resolved alert causes no call");
    let sms = parse_form(requests_matching(&services, "Messages.json")[0].body.as_str().unwrap());
    assert_eq!(
        [&sms["To"], &sms["Body"]],
        ["+6580000000", "steerdns info: test alert from `steerdns alert test`; no action is required"]
    );

    write_secret_files(&fixture, ".secret", "SECwrong");
    let (lines, succeeded) = run_alert_test(&fixture);
    let rejected: Vec<_> = lines.iter().filter(|line| !line.contains(": delivered ")).collect();
    let expected = [
        r#"dingtalk: failed to deliver the test alert: status 200, but the bot did not accept the message: {"errcode":310000,"errmsg":"sign not match"}"#,
        r#"feishu: failed to deliver the test alert: status 200, but the bot did not accept the message: {"code":19021,"msg":"sign match fail"}"#,
    ];
    assert!(rejected == expected && !succeeded, "{lines:#?}");

    write_secret_files(&fixture, ".token", "wrong-t0ken");
    let (lines, succeeded) = run_alert_test(&fixture);
    assert_eq!((lines.len(), succeeded), (MOCKED_RECEIVERS.len(), false));
    assert!(
        lines.iter().all(|line| line.contains("failed to deliver the test alert: status ") && !line.contains("t0ken")),
        "{lines:#?}"
    );
    assert!(lines[7].ends_with("status 404: Cannot POST /hooks.slack.com/services/…"), "{lines:#?}");
}

#[test]
fn a_plain_webhook_fails_if_the_response_body_is_a_rejection() {
    let services = MockWebhook::with_handler(mock_response);
    let webhook = |name: &str, path: &str, extra: &str| {
        format!(
            "[alert.to.{name}]\nkind = \"webhook\"\nurl = \"http://{}/{path}\"\n{extra}\n",
            services.address
        )
    };
    let wecom = format!("qyapi.weixin.qq.com/send?key={TOKEN}");
    let text = "body = '{\"msgtype\": \"text\", \"text\": {\"content\": \"{{chat}}\"}}'\n";
    let receivers = [
        webhook("a", &wecom, ""),
        webhook("b", &wecom, "expect = {}"),
        webhook("c", &wecom, &format!("{text}expect.json.\"/errcode\" = 0")),
        webhook("d", &wecom, &format!("{text}expect.json.\"/errcode\" = 1")),
        webhook("e", "oapi.dingtalk.com/send?access_token=flooded", ""),
        // JSON with the form content type, as `curl -d` sends it.
        webhook("f", &wecom, &format!("{text}headers.Content-Type = \"application/x-www-form-urlencoded\"")),
    ];
    let expected = [
        r#"a: failed to deliver the test alert: status 200, but the response body reports an error: {"errcode":40008,"errmsg":"invalid message type"}"#,
        "b: delivered the test alert and the resolved notification",
        "c: delivered the test alert and the resolved notification",
        r#"d: failed to deliver the test alert: status 200, but `/errcode` in the response is not 1: {"errcode":0,"errmsg":"ok"}"#,
        r#"e: failed to deliver the test alert: status 200, but the response body reports an error: {"errcode":130101,"errmsg":"send too fast, exceed 20 times per minute"} (retry requested after 600s)"#,
        "f: delivered the test alert and the resolved notification",
    ];
    assert_eq!(
        run_alert_test(&fixture_with_receivers(&receivers.concat())),
        (expected.map(String::from).into(), false)
    );
}

#[test]
fn a_long_alert_is_not_lost() {
    let services = MockWebhook::with_handler(mock_response);
    let receivers = ["discord", "wecom"]
        .map(|name| mocked_receiver(name, &services) + "alerts = [\"NodeDown\"]\n")
        .concat();
    // This receiver's body cannot be shortened.
    let phone = MockWebhook::with_handler(|_| (400, String::new()));
    let body = "body = '{\"alert\": \"{{alert}}\"}'\nalerts = [\"NodeDown\"]";
    let receivers = format!(
        "{receivers}[alert.to.phone]\nkind = \"webhook\"\nurl = \"http://{}\"\n{body}\n",
        phone.address
    );
    let mut fixture = fixture_with_receivers(&receivers);
    // The odd-numbered nodes are down from the start, so they fail within one `group_wait`.
    let nodes: Vec<String> = (1..=60).map(|number| format!("sin-{number}")).collect();
    fixture.write_file(
        "zones/clusters.toml",
        &fixture.clusters_toml(&nodes.iter().map(|node| &**node).collect::<Vec<_>>(), ""),
    );
    let runbook = format!("https://wiki.example.com/{}", "long/".repeat(40));
    let timing = TIMING.replace("500ms", "3s");
    fixture
        .write_file("steerdns.toml", &format!("{SERVER_TOML}{timing}runbook = \"{runbook}\"\n{receivers}"));
    fixture.backends[0].close();
    let server = fixture.start_warm_server();
    let count_outcome = |name: &str, outcome: &str| {
        server.metric(&format!(
            "steerdns_alert_notifications_total{{receiver=\"{name}\",outcome=\"{outcome}\"}}"
        ))
    };
    let reason = server.wait_for_log(0, "sent only the summary to receiver discord");
    assert!(reason.contains("status 400"), "{reason}");
    wait_until("both are delivered", || {
        ["discord", "wecom"].map(|name| count_outcome(name, "delivered")) == [1.0; 2]
    });
    assert_eq!(count_outcome("discord", "refused"), 0.0);
    wait_until("the call is dropped", || count_outcome("phone", "refused") == 1.0);
    assert_eq!(phone.wait_for_requests(1).len(), 1, "the same request is not sent twice");
    let discord = requests_matching(&services, "discord");
    assert_eq!(
        discord.iter().map(|request| request.response.as_ref().unwrap().0).collect::<Vec<_>>(),
        [400, 204]
    );
    assert_eq!(
        discord[1].body["content"],
        format!("steerdns warning: sin: 30 of 60 nodes down\n{runbook}#nodedown")
    );
    let [wecom] = &requests_matching(&services, "weixin")[..] else {
        panic!("expected one request, shortened to WeCom's size limit")
    };
    let text = wecom.body["text"]["content"].as_str().unwrap();
    assert!(
        text.lines().count() > 10 && text.ends_with(&format!(" more\nRunbook: {runbook}#nodedown")),
        "{text}"
    );
}

#[test]
fn each_receiver_gets_the_alerts_for_its_region_with_a_runbook_link() {
    let hook = MockWebhook::start(&[]);
    let webhook = |name: &str, extra: &str| {
        format!("[alert.to.{name}]\nkind = \"webhook\"\nurl = \"http://{}/{name}\"\n{extra}\n", hook.address)
    };
    let receivers = [
        "runbook = \"https://wiki.example.com/runbook.html\"\n".into(),
        webhook("asia", "regions = [\"asia\"]\nalerts = [\"NodeDown\", \"ClusterDown\"]"),
        webhook("europe", "regions = [\"europe\"]\nalerts = [\"NodeDown\", \"ClusterDown\"]"),
        webhook("phone", "alerts = [\"NodeDown\", \"ClusterDown\"]\nsend_resolved = false"),
        webhook("boss", "alerts = [\"ClusterDown\"]"),
    ];
    let mut fixture = fixture_with_receivers(&receivers.concat());
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    let clusters = clusters.replace("[cluster.sin]\n", "[cluster.sin]\nregion = \"asia\"\n");
    fixture.write_file(
        "zones/clusters.toml",
        &clusters.replace("[cluster.fra]\n", "[cluster.fra]\nregion = \"europe\"\n"),
    );
    let _server = fixture.start_warm_server();
    let notifications = |name: &str| -> Vec<Value> {
        requests_matching(&hook, name)
            .iter()
            .map(|request| json!([request.body["status"], request.body["scope"]]))
            .collect()
    };
    fixture.backends[0].close();
    hook.wait_for_requests(2);
    fixture.backends[0].open();
    hook.wait_for_requests(3);
    fixture.backends[2].close();
    wait_until("the last alert reaches its receivers", || {
        ["europe", "phone", "boss"].iter().all(|name| notifications(name).contains(&json!(["firing", "fra"])))
    });
    assert_eq!(notifications("asia"), [json!(["firing", "sin"]), json!(["resolved", "sin"])]);
    assert_eq!(notifications("phone"), [json!(["firing", "sin"]), json!(["firing", "fra"])]);
    assert_eq!(
        [notifications("europe"), notifications("boss")],
        [[json!(["firing", "fra"])], [json!(["firing", "fra"])]]
    );
    assert_eq!(
        requests_matching(&hook, "boss")[0].body["runbook"],
        "https://wiki.example.com/runbook.html#clusterdown"
    );
}
