//! Tests `steerdns report`, and drills that write a report and test the alert receivers.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns_core::base::time::{format_rfc3339, parse_rfc3339};
use steerdns_io::clock::unix_now;

use crate::support::fixture::{
    SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play, wait_for_verdict,
};
use crate::support::mock_webhook::{MockReply, MockWebhook};
use crate::support::server_process::{run_steerdns, stderr_text, wait_until, wait_until_with_details};

/// Runs `steerdns report`, asserts success and returns its stdout.
fn run_report(fixture: &ServerFixture, args: &[&str]) -> String {
    let output = run_steerdns(&[&["report"], args].concat(), &fixture.config_path());
    assert!(output.status.success(), "{}", stderr_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn run_json_report(fixture: &ServerFixture, args: &[&str]) -> Value {
    serde_json::from_str(&run_report(fixture, &[args, &["--format", "json"]].concat())).unwrap()
}

/// Returns the value of `key` in each item of a JSON array.
fn collect_field(list: &Value, key: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[key].clone()).collect()
}

/// Writes steerdns.toml with one receiver of critical alerts per (name, kind, mock).
fn configure_receivers(fixture: &ServerFixture, receivers: &[(&str, &str, &MockWebhook)]) {
    let mut text =
        format!("{SERVER_TOML}[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n");
    for (name, kind, hook) in receivers {
        text += &format!(
            "[alert.to.{name}]\nkind = \"{kind}\"\nurl = \"http://{}/\"\nseverity = \"critical\"\n",
            hook.address
        );
    }
    fixture.write_file("steerdns.toml", &text);
}

#[test]
fn an_outage_is_reported_after_the_server_is_killed() {
    let (mut fixture, chat, manager) =
        (ServerFixture::new(), MockWebhook::start(&[MockReply::Status(503)]), MockWebhook::start(&[]));
    configure_receivers(&fixture, &[("chat", "webhook", &chat), ("manager", "alertmanager", &manager)]);
    let server = fixture.start_warm_server();
    let since = ["--since", &format_rfc3339(unix_now())];
    fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
    let wait_for_report = |description: &str, condition: fn(&Value) -> bool| {
        wait_until_with_details(
            description,
            || condition(&run_json_report(&fixture, &since)),
            || run_report(&fixture, &since),
        );
    };
    wait_for_report("both receivers are notified", |report| {
        collect_field(&report["notifications"], "outcome").iter().filter(|item| *item == "delivered").count()
            == 2
    });
    wait_for_report("the countries are recorded", |report| report["moves"][0]["countries"][0].is_array());
    assert_eq!(run_json_report(&fixture, &since)["gaps"], json!([]), "the server is still running");
    server.cli_stdout(&["drain", "fra", "--why", "<b>disk</b>", "--who", "ana", "--for", "1h", "--yes"]);
    // Dropping the server sends SIGKILL.
    drop(server);

    let report = run_json_report(&fixture, &since);
    let mut nodes = collect_field(&report["failures"], "node");
    nodes.sort_by_key(Value::to_string);
    assert_eq!(nodes, ["sin-1", "sin-2"], "{report:#}");
    let failure = &report["failures"][0];
    assert!(failure["removal_s"].as_f64().unwrap() <= failure["unseen_s"].as_f64().unwrap(), "{failure:#}");
    assert_eq!(
        [&failure["promise_s"], &failure["ended"], &failure["stayed"]],
        [&json!(5.0), &json!(false), &json!(false)]
    );
    let moved = &report["moves"][0];
    assert_eq!([&moved["from"], &moved["to"], &moved["why"]], ["sin", "fra", "down"]);
    assert!(
        moved["countries"].to_string().contains("\"VN\"") && moved["added_ms"].as_f64().unwrap() > 0.0,
        "{moved:#}"
    );
    let outcomes_for = |receiver: &str| {
        let matching =
            report["notifications"].as_array().unwrap().iter().filter(|item| item["receiver"] == receiver);
        matching
            .map(|item| format!("{} {}", item["alert"].as_str().unwrap(), item["outcome"].as_str().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(outcomes_for("chat"), ["ClusterDown failed", "ClusterDown delivered"]);
    assert_eq!(outcomes_for("manager"), ["ClusterDown delivered"]);
    assert_eq!(collect_field(&report["changes"], "who"), ["ana"]);
    assert!(report["gaps"][0]["why"].as_str().unwrap().contains("killed"), "{report:#}");
    let (markdown, html) =
        (run_report(&fixture, &since), run_report(&fixture, &[since[0], since[1], "--format", "html"]));
    assert!(markdown.contains("| sin | fra | ") && markdown.contains(r"why=\<b>disk"), "{markdown}");
    assert!(html.contains(">sin was down</td>") && html.contains("why=&lt;b&gt;disk"), "{html}");

    // The exported log yields the same report on another machine, even with a Windows BOM and line endings.
    let log = run_report(&fixture, &[since[0], since[1], "--format", "log"]);
    fixture.write_file("ns1.jsonl", &format!("\u{feff}{}", log.replace('\n', "\r\n")));
    for copy in ["ns1.jsonl", "state"] {
        let from_copy = run_json_report(
            &fixture,
            &[since[0], since[1], "--only", "--with", fixture.path(copy).to_str().unwrap()],
        );
        assert_eq!(
            [&from_copy["failures"], &from_copy["notifications"]],
            [&report["failures"], &report["notifications"]]
        );
    }

    // The next run continues the same history.
    fixture.backends[0].open();
    let server = fixture.start_server();
    wait_for_verdict(&server, "sin-1", "up");
    assert!(server.stop().success());
    let causes = collect_field(&run_json_report(&fixture, &since)["gaps"], "why");
    assert!(causes.len() == 2 && causes[1] == "the server was stopped", "{causes:?}");
}

#[test]
fn a_move_gets_its_share_of_the_queries_that_the_server_counted() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    // The server reads its counters whenever routing changes, so drain a cluster that these clients do not
    // use.
    wait_until("the queries are counted", || {
        (0..100).for_each(|_| _ = resolve_play(&server, SINGAPORE));
        server.cli_stdout(&["drain", "fra", "--why", "test"]);
        server.cli_stdout(&["clear", "fra"]);
        run_report(&fixture, &["--format", "log"]).contains("queries_per_s")
    });
    fixture.backends[..2].iter_mut().for_each(|backend| backend.close());
    let find_move = || {
        let report = run_json_report(&fixture, &[]);
        report["moves"].as_array().unwrap().iter().find(|shift| shift["from"] == "sin").cloned()
    };
    wait_until("the move is recorded", || find_move().is_some());
    let shift = find_move().unwrap();
    assert!(shift["query_share"].as_f64().unwrap() > shift["share"].as_f64().unwrap(), "{shift:#}");
}

#[test]
fn an_unwritable_history_blocks_nothing_and_is_written_later() {
    let mut fixture = ServerFixture::new();
    fs::create_dir(fixture.path("state")).unwrap();
    fixture.write_file("state/history", "in the way");
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_until("sin-1 is out of rotation", || resolve_play(&server, SINGAPORE) == ["192.0.2.12"]);
    server.cli_stdout(&["drain", "fra", "--why", "disk"]);
    wait_until("the error is reported", || fetch_status(&server)["unwritten"][0]["file"] == "history");
    fs::remove_file(fixture.path("state/history")).unwrap();
    wait_until("the outage is recorded", || {
        collect_field(&run_json_report(&fixture, &[])["failures"], "node") == ["sin-1"]
    });
    assert_eq!(collect_field(&run_json_report(&fixture, &[])["changes"], "what"), ["override"]);
}

#[test]
fn common_time_formats_are_accepted() {
    let fixture = ServerFixture::new();
    assert!(fixture.start_server().stop().success());
    let period = |args: &[&str]| {
        let report = run_json_report(&fixture, args);
        ["since", "until"].map(|key| report[key].as_str().unwrap().to_owned())
    };
    let expected = ["2020-01-09T20:00:00.000Z", "2020-01-09T21:30:00.000Z"];
    for (since, until) in [
        ("2020-01-09 20:00", "21:30"),
        ("2020-01-10 03:00+07:00", "4:30"),
        ("2020-01-10T03:00:00+07", "21:30 UTC"),
        ("2020-01-09 15:00 UTC-05:00", "2020-01-09t21:30z"),
    ] {
        assert_eq!(period(&["--since", since, "--until", until]), expected, "{since}");
    }
    assert_eq!(period(&["--since", "2020-01-09 23:00", "--until", "01:00"])[1], "2020-01-10T01:00:00.000Z");
    let duration =
        |[since, until]: &[String; 2]| parse_rfc3339(until).unwrap() - parse_rfc3339(since).unwrap();
    let night = period(&["--since", "03:00+07:00"]);
    assert!(
        night[0].ends_with("T20:00:00.000Z") && duration(&night) < Duration::from_secs(86_400),
        "{night:?}"
    );
    assert_eq!(duration(&period(&["--since", "2h", "--until", "30m"])), Duration::from_secs(5400));
    for (args, code, expected) in [
        (&["--since", "yesterday"][..], 2, "invalid time `yesterday`: use a format such as `03:00`"),
        (&["--since", "25:00"], 2, "invalid time"),
        (&["--since", "03:00+99"], 2, "invalid time"),
        (&["--since", "2999-01-01"], 2, "is in the future"),
        (&["--since", "1h", "--until", "2h"], 2, "must be later than --since"),
        (&["--with", fixture.config_path().to_str().unwrap()], 1, "no history found"),
    ] {
        let output = run_steerdns(&[&["report"], args].concat(), &fixture.config_path());
        assert!(
            output.status.code() == Some(code) && stderr_text(&output).contains(expected),
            "{args:?}: {}",
            stderr_text(&output)
        );
    }
    assert!(run_report(&fixture, &["--since", "3h", "--until", "2h"]).contains("no earlier history"));
}

#[test]
fn the_documented_timer_drill_writes_a_report_and_fails_on_a_broken_receiver() {
    let (fixture, chat, phone) =
        (ServerFixture::new(), MockWebhook::start(&[]), MockWebhook::start(&[MockReply::Status(404); 4]));
    configure_receivers(&fixture, &[("chat", "webhook", &chat), ("phone", "webhook", &phone)]);
    let server = fixture.start_warm_server();
    let unit = include_str!("../../../packaging/drill/steerdns-drill.service").replace("\\\n", "");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/steerdns ")).unwrap();
    let reports = fixture.path("reports");
    fs::create_dir(&reports).unwrap();
    let command = command
        .replace("/var/log/steerdns", reports.to_str().unwrap())
        .replace("--duration 60s", "--duration 3s");
    let args: Vec<&str> = command.split_whitespace().filter(|arg| !arg.starts_with("--config=")).collect();
    let output = server.run_cli(&args);
    assert!(
        output.status.code() == Some(1)
            && stderr_text(&output).contains("phone: failed to deliver the test alert"),
        "{}",
        stderr_text(&output)
    );
    assert_eq!(chat.wait_for_requests(2)[0].body["alert"], "Test");
    let mut files: Vec<_> = fs::read_dir(&reports).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let [html, markdown] = [0, 1].map(|index| fs::read_to_string(&files[index]).unwrap());
    for expected in [
        "DRILL FAILED: phone: ",
        "| chat | delivered |",
        "| sin | sin-1 | edge: drill: simulated by timer",
        "## Live drill: sin/sin-1",
    ] {
        assert!(markdown.contains(expected), "`{expected}` is not in {markdown}");
    }
    assert!(!markdown.contains("or longer") && html.contains("<h2>Test alerts</h2>"), "{markdown}");
}

#[test]
fn receivers_are_tested_only_on_request_and_even_if_the_drill_cannot_start() {
    let (fixture, chat) = (ServerFixture::new(), MockWebhook::start(&[]));
    let drill =
        |args: &[&str]| run_steerdns(&[&["drill", "--kill", "sin"], args].concat(), &fixture.config_path());
    let without_receivers = drill(&["--test-alerts"]);
    assert!(
        without_receivers.status.code() == Some(1)
            && stderr_text(&without_receivers).contains("no alert receivers"),
        "{}",
        stderr_text(&without_receivers)
    );
    configure_receivers(&fixture, &[("chat", "webhook", &chat)]);
    let (plain, path) = (drill(&[]), fixture.path("drill.json"));
    assert_eq!(drill(&["--report", "/no/such/directory/drill.md", "--test-alerts"]).status.code(), Some(2));
    assert!(chat.wait_for_requests(0).is_empty());
    let flags = ["--test-alerts", "--report", path.to_str().unwrap()];
    let read_report = || serde_json::from_str::<Value>(&fs::read_to_string(&path).unwrap()).unwrap();
    let with_flags = drill(&flags);
    assert_eq!(
        (with_flags.status.code(), &with_flags.stdout),
        (Some(0), &plain.stdout),
        "{}",
        stderr_text(&with_flags)
    );
    assert_eq!(
        (&read_report()["passed"], &read_report()["drill"]["killed"]),
        (&json!(true), &json!(["sin"]))
    );
    // No server is running.
    assert_eq!(drill(&[&flags[..], &["--real", "--yes"]].concat()).status.code(), Some(1));
    assert_eq!(read_report()["alert_tests"], json!([{ "receiver": "chat", "taken": true, "why": null }]));
    assert!(read_report()["faults"][0].as_str().unwrap().contains("cannot connect to"), "{}", read_report());
    assert_eq!(chat.wait_for_requests(4).len(), 4);
}
