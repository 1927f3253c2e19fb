//! `steerdns report`, and drills that write one and test the receivers of alerts.

use std::fs;
use std::process::Output;
use std::time::Duration;

use serde_json::{Value, json};
use steerdns::insight::alert::message::{format_rfc3339, parse_rfc3339};
use steerdns::io::clock::unix_now;

use crate::support::hook::{Hook, Reply};
use crate::support::served::{steerdns, until, until_or};
use crate::support::site::{SERVER, SINGAPORE, World, played, status, until_held};

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// The output of a successful `steerdns report`.
fn report(world: &World, words: &[&str]) -> String {
    let output = steerdns(&[&["report"], words].concat(), &world.config());
    assert!(output.status.success(), "{}", stderr(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn story(world: &World, words: &[&str]) -> Value {
    serde_json::from_str(&report(world, &[words, &["--format", "json"]].concat())).unwrap()
}

/// One key of all items of a list.
fn each(list: &Value, key: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[key].clone()).collect()
}

fn with_receivers(world: &World, receivers: &[(&str, &str, &Hook)]) {
    let mut text =
        format!("{SERVER}[alert]\nhold = \"300ms\"\nresolve_after = \"1s\"\ngroup_wait = \"500ms\"\n");
    for (name, kind, hook) in receivers {
        text += &format!(
            "[alert.to.{name}]\nkind = \"{kind}\"\nurl = \"http://{}/\"\nseverity = \"critical\"\n",
            hook.at
        );
    }
    world.write("steerdns.toml", &text);
}

#[test]
fn an_outage_is_told_after_its_server_was_killed() {
    let (mut world, chat, manager) = (World::new(), Hook::start(&[Reply::Status(503)]), Hook::start(&[]));
    with_receivers(&world, &[("chat", "webhook", &chat), ("manager", "alertmanager", &manager)]);
    let served = world.serve_warm();
    let since = ["--since", &format_rfc3339(unix_now())];
    world.backends[..2].iter_mut().for_each(|backend| backend.close());
    let has = |what: &str, so: fn(&Value) -> bool| {
        until_or(what, || so(&story(&world, &since)), || report(&world, &since));
    };
    has("both receivers are told", |story| {
        each(&story["notifications"], "outcome").iter().filter(|of| *of == "delivered").count() == 2
    });
    has("countries are known", |story| story["moves"][0]["countries"][0].is_array());
    assert_eq!(story(&world, &since)["gaps"], json!([]), "the server runs");
    served.told(&["drain", "fra", "--why", "<b>disk</b>", "--who", "ana", "--for", "1h"]);
    // Dropping it sends SIGKILL.
    drop(served);

    let told = story(&world, &since);
    let mut nodes = each(&told["failures"], "node");
    nodes.sort_by_key(Value::to_string);
    assert_eq!(nodes, ["sin-1", "sin-2"], "{told:#}");
    let failure = &told["failures"][0];
    assert!(failure["removal_s"].as_f64().unwrap() <= failure["unseen_s"].as_f64().unwrap(), "{failure:#}");
    assert_eq!(
        [&failure["promise_s"], &failure["ended"], &failure["stayed"]],
        [&json!(5.0), &json!(false), &json!(false)]
    );
    let moved = &told["moves"][0];
    assert_eq!([&moved["from"], &moved["to"], &moved["why"]], ["sin", "fra", "down"]);
    assert!(
        moved["countries"].to_string().contains("\"VN\"") && moved["added_ms"].as_f64().unwrap() > 0.0,
        "{moved:#}"
    );
    let to = |receiver: &str| {
        let own = told["notifications"].as_array().unwrap().iter().filter(|of| of["receiver"] == receiver);
        own.map(|of| format!("{} {}", of["alert"].as_str().unwrap(), of["outcome"].as_str().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(to("chat"), ["ClusterDown failed", "ClusterDown delivered"]);
    assert_eq!(to("manager"), ["ClusterDown delivered"]);
    assert_eq!(each(&told["changes"], "who"), ["ana"]);
    assert!(told["gaps"][0]["why"].as_str().unwrap().contains("killed"), "{told:#}");
    let (markdown, page) =
        (report(&world, &since), report(&world, &[since[0], since[1], "--format", "html"]));
    assert!(markdown.contains("| sin | fra | ") && markdown.contains(r"why=\<b>disk"), "{markdown}");
    assert!(page.contains(">sin was down</td>") && page.contains("why=&lt;b&gt;disk"), "{page}");

    // The log tells the same on another machine, also after Windows has saved it.
    let log = report(&world, &[since[0], since[1], "--format", "log"]);
    world.write("ns1.jsonl", &format!("\u{feff}{}", log.replace('\n', "\r\n")));
    for copy in ["ns1.jsonl", "state"] {
        let elsewhere =
            story(&world, &[since[0], since[1], "--only", "--with", world.path(copy).to_str().unwrap()]);
        assert_eq!(
            [&elsewhere["failures"], &elsewhere["notifications"]],
            [&told["failures"], &told["notifications"]]
        );
    }

    // The next life goes on with the same history.
    world.backends[0].open();
    let served = world.serve();
    until_held(&served, "sin-1", "up");
    assert!(served.stop().success());
    let causes = each(&story(&world, &since)["gaps"], "why");
    assert!(causes.len() == 2 && causes[1] == "the server was stopped", "{causes:?}");
}

#[test]
fn a_history_that_cannot_be_written_holds_up_nothing_and_is_written_later() {
    let mut world = World::new();
    fs::create_dir(world.path("state")).unwrap();
    world.write("state/history", "in the way");
    let served = world.serve_warm();
    world.backends[0].close();
    until("it leaves the answers", || played(&served, SINGAPORE) == ["192.0.2.12"]);
    served.told(&["drain", "fra", "--why", "disk"]);
    until("it is told", || status(&served)["unwritten"][0]["file"] == "history");
    fs::remove_file(world.path("state/history")).unwrap();
    until("the outage is written", || each(&story(&world, &[])["failures"], "node") == ["sin-1"]);
    assert_eq!(each(&story(&world, &[])["changes"], "what"), ["override"]);
}

#[test]
fn times_are_read_as_operators_write_them() {
    let world = World::new();
    let period = |words: &[&str]| {
        let story = story(&world, words);
        ["since", "until"].map(|key| story[key].as_str().unwrap().to_owned())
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
    let length = |[since, until]: &[String; 2]| parse_rfc3339(until).unwrap() - parse_rfc3339(since).unwrap();
    let night = period(&["--since", "03:00+07:00"]);
    assert!(
        night[0].ends_with("T20:00:00.000Z") && length(&night) < Duration::from_secs(86_400),
        "{night:?}"
    );
    assert_eq!(length(&period(&["--since", "2h", "--until", "30m"])), Duration::from_secs(5400));
    for (words, code, said) in [
        (&["--since", "yesterday"][..], 2, "`yesterday` is no time: write e.g. `03:00`"),
        (&["--since", "25:00"], 2, "is no time"),
        (&["--since", "03:00+99"], 2, "is no time"),
        (&["--since", "2999-01-01"], 2, "is yet to come"),
        (&["--since", "1h", "--until", "2h"], 2, "not after --since"),
        (&["--with", world.config().to_str().unwrap()], 1, "has no history: write one with"),
    ] {
        let output = steerdns(&[&["report"], words].concat(), &world.config());
        assert!(
            output.status.code() == Some(code) && stderr(&output).contains(said),
            "{words:?}: {}",
            stderr(&output)
        );
    }
    assert!(report(&world, &[]).contains("the server has no history of this time"));
}

#[test]
fn the_drill_of_the_documented_timer_writes_a_report_and_fails_for_a_number_that_changed() {
    let (world, chat, phone) = (World::new(), Hook::start(&[]), Hook::start(&[Reply::Status(404); 4]));
    with_receivers(&world, &[("chat", "webhook", &chat), ("phone", "webhook", &phone)]);
    let served = world.serve_warm();
    let page = include_str!("../../../docs/diff-and-drill.md").replace("\\\n", "");
    let command = page.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/bin/steerdns ")).unwrap();
    let reports = world.path("reports");
    fs::create_dir(&reports).unwrap();
    let command =
        command.replace("/var/log/steerdns", reports.to_str().unwrap()).replace("--for 60s", "--for 3s");
    let words: Vec<&str> = command.split_whitespace().filter(|word| !word.starts_with("--config=")).collect();
    let output = served.run(&words);
    assert!(
        output.status.code() == Some(1) && stderr(&output).contains("phone: the test alert was not taken"),
        "{}",
        stderr(&output)
    );
    assert_eq!(chat.heard(2)[0].body["alert"], "Test");
    let mut files: Vec<_> = fs::read_dir(&reports).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let [page, markdown] = [0, 1].map(|at| fs::read_to_string(&files[at]).unwrap());
    for words in [
        "THE DRILL FAILED: phone: ",
        "| chat | took the test alert |",
        "| sin | sin-1 | edge: drill: a drill by timer",
        "## The drill of sin/sin-1",
    ] {
        assert!(markdown.contains(words), "`{words}` is not in {markdown}");
    }
    assert!(!markdown.contains("or more") && page.contains("<h2>Test alerts</h2>"), "{markdown}");
}

#[test]
fn receivers_are_tested_only_by_the_flag_and_also_when_the_drill_cannot_begin() {
    let (world, chat) = (World::new(), Hook::start(&[]));
    let drill = |words: &[&str]| steerdns(&[&["drill", "--kill", "sin"], words].concat(), &world.config());
    let without = drill(&["--test-alerts"]);
    assert!(
        without.status.code() == Some(1) && stderr(&without).contains("names no receiver"),
        "{}",
        stderr(&without)
    );
    with_receivers(&world, &[("chat", "webhook", &chat)]);
    let (plain, path) = (drill(&[]), world.path("drill.json"));
    assert_eq!(drill(&["--report", "/no/such/directory/drill.md", "--test-alerts"]).status.code(), Some(2));
    assert!(chat.heard(0).is_empty());
    let flags = ["--test-alerts", "--report", path.to_str().unwrap()];
    let written = || serde_json::from_str::<Value>(&fs::read_to_string(&path).unwrap()).unwrap();
    let timed = drill(&flags);
    assert_eq!((timed.status.code(), &timed.stdout), (Some(0), &plain.stdout), "{}", stderr(&timed));
    assert_eq!((&written()["passed"], &written()["drill"]["killed"]), (&json!(true), &json!(["sin"])));
    // No server runs.
    assert_eq!(drill(&[&flags[..], &["--real", "--yes"]].concat()).status.code(), Some(1));
    assert_eq!(written()["alert_tests"], json!([{ "receiver": "chat", "taken": true, "why": null }]));
    assert!(written()["faults"][0].as_str().unwrap().contains("no server answers"), "{}", written());
    assert_eq!(chat.heard(4).len(), 4);
}
