//! Tests that a running server delivers evictions, reports them, and remembers them across a restart.

use serde_json::{Value, json};

use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::mock_webhook::{MockReply, MockWebhook};
use crate::support::server_process::wait_until;

#[test]
fn eviction_is_retried_reported_and_not_repeated_after_a_restart() {
    let (fixture, webhook) = (ServerFixture::new(), MockWebhook::start(&[MockReply::Status(503)]));
    let server = fixture.start_warm_server();
    let hook = format!(
        "[evict.edges]\nkind = \"webhook\"\nurl = \"http://{}/evict\"\n\
         causes = [\"drain\"]\ndelay = \"0s\"\n",
        webhook.address
    );
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{hook}"));
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["drain", "sin-1", "--reason", "new \"disk\""]);
    let body = webhook.wait_for_requests(2).remove(1).body;
    assert_eq!(
        [&body["node"], &body["addresses"], &body["cause"], &body["reason"]],
        [&json!("sin-1"), &json!(["192.0.2.11"]), &json!("drain"), &json!("new \"disk\"")]
    );
    let find_audit_entry = || {
        let entries = server.cli_stdout(&["audit", "--format", "json"]);
        entries
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .find(|entry| entry["what"] == "evict")
    };
    wait_until("the eviction is audited", || find_audit_entry().is_some());
    let entry = find_audit_entry().unwrap();
    assert_eq!([&entry["done"], &entry["asked"]["node"]], [&json!(true), &json!("sin-1")]);
    assert_eq!(server.metric("steerdns_evictions_total{hook=\"edges\",outcome=\"succeeded\"}"), 1.0);
    let events = server.cli_stdout(&["events", "--last", "1000", "--format", "json"]);
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let steps: Vec<Value> =
        events.filter(|event| event["kind"] == "eviction").map(|event| event["step"].clone()).collect();
    assert_eq!(steps, ["started", "retrying", "started", "succeeded"]);

    // A repeated eviction of sin-1 would be due before that of sin-2.
    assert!(server.stop().success());
    let server = fixture.start_warm_server();
    server.cli_stdout(&["drain", "sin-2", "--reason", "kernel"]);
    server.wait_for_log(0, "evicted the clients of sin/sin-2");
    let nodes: Vec<Value> =
        webhook.wait_for_requests(3).iter().map(|request| request.body["node"].clone()).collect();
    assert_eq!(nodes, ["sin-1", "sin-1", "sin-2"]);
}

#[test]
fn node_that_returned_while_writes_failed_is_evicted_again_after_a_restart() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let set_delay = |delay: &str| {
        let hook = "[evict.edges]\nkind = \"exec\"\ncommand = [\"/bin/true\"]\ncauses = [\"drain\"]";
        fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{hook}\ndelay = \"{delay}\"\n"));
    };
    set_delay("0s");
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["drain", "sin-1", "--reason", "kernel"]);
    wait_until("the eviction is stored", || {
        std::fs::read_to_string(fixture.path("state/evictions.json"))
            .is_ok_and(|text| text.contains("\"done\""))
    });
    std::fs::create_dir(fixture.path("state/evictions.json.new")).unwrap();
    set_delay("5m");
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["clear", "sin-1", "--reason", "rebooted"]);
    server.wait_for_log(0, "failed to write `evictions.json`");
    server.cli_stdout(&["drain", "sin-1", "--reason", "firmware"]);
    assert!(server.stop().success());

    set_delay("0s");
    fixture.start_warm_server().wait_for_log(0, "evicted the clients of sin/sin-1");
}

#[test]
fn shutdown_waits_for_a_running_eviction() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let hook = "[evict.edges]\nkind = \"exec\"\ncommand = [\"/bin/sleep\", \"0.3\"]\ncauses = [\"drain\"]\ndelay = \"0s\"\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{hook}"));
    server.cli_stdout(&["reload"]);
    server.cli_stdout(&["drain", "sin-1", "--reason", "kernel"]);
    server.wait_for_log(0, "evicting the clients of sin/sin-1");
    assert!(server.stop().success());
    let stored = std::fs::read_to_string(fixture.path("state/evictions.json")).unwrap();
    assert!(stored.contains("\"done\""), "{stored}");
}
