//! Tests alerting end to end: what receivers get when a node fails and recovers, and what happens when a
//! receiver fails.

use serde_json::{Value, json};
use steerdns_core::base::time::parse_rfc3339;

use crate::support::fixture::{SERVER_TOML, ServerFixture, fetch_status};
use crate::support::mock_smtp::MockSmtpServer;
use crate::support::mock_webhook::{MockReply, MockWebhook};
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until, wait_until_with_details};

/// Alert timing that is fast enough for a test, but still ignores brief failures.
const TIMING: &str = "[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n";

fn webhook_config(name: &str, hook: &MockWebhook, extra: &str) -> String {
    format!("[alert.to.{name}]\nkind = \"webhook\"\nurl = \"http://{}/alert\"\n{extra}\n", hook.address)
}

fn fixture_with_receivers(receivers: &str) -> ServerFixture {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{TIMING}{receivers}"));
    fixture
}

/// Returns the name and stage of each alert in `/status`.
fn list_alerts(server: &ServerProcess) -> Vec<(String, String)> {
    let field = |alert: &Value, key: &str| alert[key].as_str().unwrap().to_owned();
    let status = fetch_status(server);
    let all = status["alerts"].as_array().unwrap().iter();
    all.map(|alert| (field(alert, "alert"), field(alert, "stage"))).collect()
}

fn wait_for_alerts(server: &ServerProcess, expected: &[(&str, &str)]) {
    let is_match = || {
        let current = list_alerts(server);
        current.iter().map(|(alert, stage)| (&**alert, &**stage)).eq(expected.iter().copied())
    };
    wait_until_with_details("the expected alerts are listed", is_match, || {
        format!("expected {expected:?}, got {:?}", list_alerts(server))
    });
}

#[test]
fn a_webhook_is_notified_once_of_a_node_failure_and_once_of_its_recovery() {
    let hook = MockWebhook::start(&[]);
    let mut fixture = fixture_with_receivers(&webhook_config("chat", &hook, "severity = \"warning\""));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    let received = hook.wait_for_requests(1).remove(0);
    assert!(received.head.starts_with("POST /alert HTTP/1.1\r\n"), "{}", received.head);
    let field = |body: &Value, key: &str| body[key].as_str().unwrap().to_owned();
    let body = received.body;
    let (summary, address) = (field(&body, "summary"), fixture.backends[0].address);
    assert_eq!(
        summary,
        format!(
            "node sin-1 (192.0.2.11) in cluster sin is down (health check \"edge\", tcp {address}): \
             connect: refused"
        )
    );
    assert_eq!([&body["status"], &body["event"], &body["severity"]], ["firing", "fired", "warning"]);
    assert_eq!((&body["server"], &body["count"], &body["firing"]), (&json!("test"), &json!(1), &json!(1)));
    let labels = json!({ "cluster": "sin", "node": "sin-1", "address": "192.0.2.11", "check": "edge" });
    assert_eq!(body["alerts"][0]["labels"], labels);
    wait_for_alerts(&server, &[("NodeDown", "firing")]);
    assert_eq!(server.metric("steerdns_alerts_firing{alert=\"NodeDown\",severity=\"warning\"}"), 1.0);
    fixture.backends[0].open();
    let received = hook.wait_for_requests(2);
    assert_eq!(received.len(), 2, "{received:#?}");
    assert_eq!([&received[1].body["status"], &received[1].body["key"]], [&json!("resolved"), &body["key"]]);
    wait_for_alerts(&server, &[]);
    let delivered = "steerdns_alert_notifications_total{receiver=\"chat\",outcome=\"delivered\"}";
    wait_until("both notifications are counted", || server.metric(delivered) == 2.0);
}

#[test]
fn a_cluster_alert_inhibits_the_alerts_for_its_nodes() {
    let hook = MockWebhook::start(&[]);
    let mut fixture = fixture_with_receivers(&webhook_config("chat", &hook, ""));
    // Long enough for both nodes to be detected as down on a busy machine.
    let timing = TIMING.replace("300ms", "3s");
    fixture
        .write_file("steerdns.toml", &format!("{SERVER_TOML}{timing}{}", webhook_config("chat", &hook, "")));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    fixture.backends[1].close();
    let body = hook.wait_for_requests(1).remove(0).body;
    assert_eq!((&body["alert"], &body["count"]), (&json!("ClusterDown"), &json!(1)), "{body:#}");
    assert_eq!(body["alerts"][0]["labels"], json!({ "cluster": "sin", "family": "ipv4", "check": "edge" }));
    // The inhibited alerts have the cause, so the cluster's notification must have it too.
    let summary = body["summary"].as_str().unwrap();
    assert!(summary.contains("connect: refused") && summary.contains("failed over to fra"), "{summary}");
    let expected = [("ClusterDown", "firing"), ("NodeDown", "inhibited"), ("NodeDown", "inhibited")];
    wait_for_alerts(&server, &expected);
    // When the last cluster fails, the whole service is down, and that is the only notification.
    fixture.backends[2].close();
    let body = hook.wait_for_requests(2).remove(1).body;
    assert_eq!([&body["alert"], &body["severity"]], ["AllDown", "critical"], "{body:#}");
    assert_eq!(body["alerts"][0]["labels"], json!({ "service": "play.live.example.com.", "family": "ipv4" }));
}

#[test]
fn a_restart_repeats_no_notification_and_the_resolution_is_still_sent() {
    let hook = MockWebhook::start(&[]);
    let mut fixture = fixture_with_receivers(&webhook_config("chat", &hook, ""));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    let fired = hook.wait_for_requests(1).remove(0);
    wait_for_alerts(&server, &[("NodeDown", "firing")]);
    server.stop();
    let server = fixture.start_warm_server();
    wait_for_alerts(&server, &[("NodeDown", "firing")]);
    fixture.backends[0].open();
    let received = hook.wait_for_requests(2);
    assert_eq!(received[1].body["status"], "resolved", "{received:#?}");
    assert_eq!(received[1].body["key"], fired.body["key"]);
}

#[test]
fn a_failing_receiver_is_retried_and_a_hanging_one_does_not_delay_others() {
    let (failing, hanging, good) = (
        MockWebhook::start(&[MockReply::Status(503), MockReply::Status(401)]),
        MockWebhook::start(&[MockReply::Hang]),
        MockWebhook::start(&[]),
    );
    let receivers = [("failing", &failing), ("hanging", &hanging), ("good", &good)];
    let receivers: String = receivers.map(|(name, hook)| webhook_config(name, hook, "")).concat();
    let mut fixture = fixture_with_receivers(&receivers);
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    good.wait_for_requests(1);
    hanging.wait_for_requests(1);
    fixture.backends[0].open();
    // The working receiver gets the resolution while the hanging one has not yet responded to the first
    // notification.
    assert_eq!(good.wait_for_requests(2)[1].body["status"], "resolved");
    assert_eq!(hanging.wait_for_requests(1).len(), 1);
    hanging.close_hung_connections();
    let statuses = |hook: &MockWebhook, count: usize| -> Vec<String> {
        hook.wait_for_requests(count)
            .iter()
            .map(|received| received.body["status"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(statuses(&hanging, 3), ["firing", "firing", "resolved"]);
    assert_eq!(statuses(&failing, 4), ["firing", "firing", "firing", "resolved"]);
    let log = server.log_messages();
    let retry_message =
        "failed to deliver a notification to receiver failing (will retry): status 503: its own words";
    assert_eq!(
        log.iter()
            .filter(|message| message.starts_with("failed to deliver a notification to receiver failing"))
            .count(),
        1,
        "{log:#?}"
    );
    assert!(log.iter().any(|message| message == retry_message), "{log:#?}");
}

#[test]
fn a_failing_receiver_is_reported_in_status_and_to_the_other_receivers() {
    // Status 404 is retried, whereas status 400 drops the notification.
    let deleted = MockWebhook::with_handler(|_| (404, "no_service".into()));
    let (revoked, other) = (MockWebhook::start(&[MockReply::Status(400); 2]), MockWebhook::start(&[]));
    let receivers = [
        webhook_config("nightchat", &deleted, ""),
        webhook_config("pager", &revoked, "alerts = [\"NodeDown\"]"),
        webhook_config("other", &other, "alerts = [\"ReceiverFailing\"]"),
    ];
    let mut fixture = fixture_with_receivers(&receivers.concat());
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    let is_notified = |status: &str, text: &str| {
        let requests = other.wait_for_requests(0);
        requests
            .iter()
            .any(|request| request.body["status"] == status && request.body.to_string().contains(text))
    };
    for problem in ["receiver nightchat: status 404: no_service", "receiver pager: status 400"] {
        wait_until("the other receiver is notified", || is_notified("firing", problem));
        let status = server.cli_stdout(&["status", "--format", "json"]);
        assert!(status.contains(problem), "{status}");
    }
    // The pager accepts the resolution of the node's alert.
    fixture.backends[0].open();
    wait_until("the pager's alert resolves", || is_notified("resolved", "receiver pager"));
    assert!(!is_notified("resolved", "receiver nightchat"));
}

#[test]
fn undelivered_notifications_are_sent_after_a_restart() {
    let hook = MockWebhook::start(&[MockReply::Status(500)]);
    let mut fixture = fixture_with_receivers(&webhook_config("chat", &hook, ""));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    hook.wait_for_requests(1);
    server.wait_for_log(0, "failed to deliver a notification to receiver chat");
    server.stop();
    let _server = fixture.start_warm_server();
    let received = hook.wait_for_requests(2);
    assert_eq!(
        [&received[1].body["event"], &received[1].body["key"]],
        [&json!("fired"), &received[0].body["key"]]
    );
}

#[test]
fn a_rejected_reload_alerts_until_the_next_good_one_and_reloads_update_receivers() {
    let (first, second) = (MockWebhook::start(&[]), MockWebhook::start(&[]));
    let fixture = fixture_with_receivers(&webhook_config("chat", &first, ""));
    let server = fixture.start_warm_server();
    // An earlier edit would prevent this copy, which raises another alert.
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());
    let services = std::fs::read_to_string(fixture.path("zones/live.example.com.toml")).unwrap();
    fixture.write_file("zones/live.example.com.toml", &services.replace("everywhere", "evrywhere"));
    assert!(!server.run_cli(&["reload"]).status.success());
    let fired = first.wait_for_requests(1).remove(0).body;
    let summary = fired["summary"].as_str().unwrap();
    assert_eq!(fired["alert"], "ReloadRefused", "{summary}");
    assert!(summary.contains("live.example.com.toml:2:10: error: "), "{summary}");
    fixture.write_file("zones/live.example.com.toml", &services);
    fixture.write_file(
        "steerdns.toml",
        &format!("{SERVER_TOML}{TIMING}{}", webhook_config("chat", &second, "")),
    );
    assert!(server.run_cli(&["reload"]).status.success());
    let resolved = second.wait_for_requests(1).remove(0).body;
    assert_eq!([&resolved["status"], &resolved["key"]], [&json!("resolved"), &fired["key"]]);
    assert_eq!(first.wait_for_requests(1).len(), 1);
}

#[test]
fn a_test_alert_carries_the_token_and_the_response_is_reported() {
    let (good, bad) = (MockWebhook::start(&[]), MockWebhook::start(&[MockReply::Status(403)]));
    let body = "token_file = \"chat.token\"\nseverity = \"critical\"\nbody = '{\"text\": \"{{status}}: {{summary}}\"}'";
    let fixture =
        fixture_with_receivers(&(webhook_config("chat", &good, body) + &webhook_config("other", &bad, "")));
    fixture.write_file("chat.token", "s3cret\n");
    let output = run_steerdns(&["alert", "test", "chat"], &fixture.config_path());
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "chat: delivered the test alert and the resolved notification\n"
    );
    assert!(output.status.success());
    let received = good.wait_for_requests(2);
    assert!(received[0].head.contains("authorization: Bearer s3cret\r\n"), "{}", received[0].head);
    assert_eq!(
        received[0].body,
        json!({ "text": "firing: test alert from `steerdns alert test`; no action is required" })
    );
    assert!(received[1].body["text"].as_str().unwrap().starts_with("resolved: "));
    let output = run_steerdns(&["alert", "test"], &fixture.config_path());
    assert!(!output.status.success());
    let message = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        message.ends_with("other: failed to deliver the test alert: status 403: its own words\n"),
        "{message}"
    );
    let output = run_steerdns(&["alert", "test", "chta"], &fixture.config_path());
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(message, "steerdns: unknown receiver `chta` (did you mean `chat`?)\n");
}

#[test]
fn a_test_alert_for_alertmanager_is_left_to_expire() {
    let hook = MockWebhook::start(&[]);
    let receiver = format!("[alert.to.am]\nkind = \"alertmanager\"\nurl = \"http://{}\"\n", hook.address);
    let fixture = fixture_with_receivers(&receiver);
    let output = run_steerdns(&["alert", "test"], &fixture.config_path());
    assert_eq!(String::from_utf8_lossy(&output.stdout), "am: delivered the test alert\n");

    let requests = hook.wait_for_requests(1);
    assert_eq!(requests.len(), 1, "{requests:#?}");
    let time = |key: &str| parse_rfc3339(requests[0].body[0][key].as_str().unwrap()).unwrap();
    let lifetime_secs = (time("endsAt") - time("startsAt")).as_secs();
    assert!((180..360).contains(&lifetime_secs), "{requests:#?}");
}

#[test]
fn a_test_alert_warns_until_the_running_server_has_loaded_the_receiver() {
    let (fixture, hook) = (fixture_with_receivers(""), MockWebhook::start(&[]));
    let server = fixture.start_warm_server();
    let configure = |extra: &str| {
        let receiver = webhook_config("oncall", &hook, extra);
        fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{TIMING}{receiver}"));
    };
    let warnings = || {
        let output = server.run_cli(&["alert", "test"]);
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    configure("");
    assert!(warnings().contains("has not loaded receiver `oncall`"));
    server.cli_stdout(&["reload"]);
    wait_until("the warning is gone", || warnings().is_empty());
    wait_until("a changed receiver causes a warning", || {
        configure("severity = \"critical\"");
        warnings().contains("changed after the running server loaded it")
    });
}

#[test]
fn a_rejected_or_full_mailbox_does_not_affect_others_or_cause_duplicates() {
    let smtp_server = MockSmtpServer::start(&[
        ("gone@example.com", &["550 no such mailbox"]),
        ("full@example.com", &["452 it is full", "452 it is full", "250 ok"]),
    ]);
    let to = "to = [\"gone@example.com\", \"full@example.com\", \"ana@example.com\"]\n";
    let mail = format!(
        "[alert.to.mail]\nkind = \"email\"\nserver = \"{}\"\ntls = \"none\"\nfrom = \"steerdns@example.com\"\n{to}",
        smtp_server.address
    );
    // Without the filter, the other mailboxes would also be notified of the rejections.
    let mut fixture = fixture_with_receivers(&format!("{mail}alerts = [\"NodeDown\"]\n"));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    let mailboxes = |mails: Vec<(String, String)>| mails.into_iter().map(|(to, _)| to).collect::<Vec<_>>();
    assert_eq!(mailboxes(smtp_server.wait_for_mail(2)), ["ana@example.com", "full@example.com"]);
    fixture.backends[0].open();
    let mails = smtp_server.wait_for_mail(4);
    let is_resolution: Vec<_> =
        mails.iter().map(|(to, subject)| (&**to, subject.contains(" resolved: "))).collect();
    let expected = ["ana@example.com", "full@example.com"].map(|to| [(to, false), (to, true)]);
    assert_eq!(is_resolution, expected.concat(), "{mails:#?}");
    let count_outcome = |outcome: &str| {
        let labels = format!("receiver=\"mail\",outcome=\"{outcome}\"");
        server.metric(&format!("steerdns_alert_notifications_total{{{labels}}}"))
    };
    wait_until("all outcomes are counted", || {
        [count_outcome("refused"), count_outcome("failed"), count_outcome("delivered")] == [2.0, 2.0, 4.0]
    });
    let rejection = "dropped a notification because receiver mail (gone@example.com) rejected it: \
                     permanent error (550): no such mailbox";
    let logged_count = || server.log_messages().iter().filter(|message| *message == rejection).count();
    wait_until("both rejections are logged", || logged_count() == 2);
    // `alert test` reports each mailbox separately.
    let output = server.run_cli(&["alert", "test"]);
    let stdout = String::from_utf8(output.stdout).unwrap();
    let expected_lines = [
        "mail (gone@example.com): failed to deliver the test alert: permanent error (550): no such mailbox\n",
        "mail (full@example.com): delivered the test alert and the resolved notification\n",
        "mail (ana@example.com): delivered the test alert and the resolved notification\n",
    ];
    assert_eq!((stdout, output.status.code()), (expected_lines.concat(), Some(1)));
}
