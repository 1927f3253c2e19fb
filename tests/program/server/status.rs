//! Tests how the server reports its state: commands, the admin listener, the log and `_why` queries.

use std::process::{Command, Output, Stdio};

use serde_json::Value;
use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;

use super::map_cache::build_database;
use crate::support::countries;
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{
    SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, fetch_status, play_query, resolve_play,
    wait_for_verdict,
};
use crate::support::server_process::{
    ServerProcess, run_steerdns, stdout_text, wait_until, wait_until_equal,
};

#[test]
fn check_summarizes_the_configuration_and_fails_only_on_errors() {
    let fixture = ServerFixture::new();
    let good = run_steerdns(&["check"], &fixture.config_path());
    assert_eq!(good.status.code(), Some(0));
    assert!(stdout_text(&good).contains("1 zone,"), "{}", stdout_text(&good));
    assert!(
        stdout_text(&good).contains(&format!("configuration file: {}\n", fixture.config_path().display()))
    );

    fixture.write_file("zones/live.example.com.zone", &(ZONE_TEXT.to_owned() + "old CNAME gone\n"));
    let warned = run_steerdns(&["check"], &fixture.config_path());
    assert_eq!(warned.status.code(), Some(0));
    assert!(stdout_text(&warned).contains("1 warning"), "{}", stdout_text(&warned));
    for (strict, exit_code) in
        [(&["--strict"][..], 1), (&["--strict=new"], 1), (&["--strict", "new"], 2), (&["--strict=nw"], 2)]
    {
        let args = [&["check"], strict].concat();
        assert_eq!(run_steerdns(&args, &fixture.config_path()).status.code(), Some(exit_code), "{args:?}");
    }

    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("ttl", "tll"));
    for args in [&["check"][..], &["check", "--strict"], &["check", "--format", "short"]] {
        assert_eq!(run_steerdns(args, &fixture.config_path()).status.code(), Some(1));
    }
    assert_eq!(run_steerdns(&["check", "--format", "loud"], &fixture.config_path()).status.code(), Some(2));
}

#[test]
fn check_reports_the_same_errors_in_every_format() {
    let fixture = ServerFixture::new();
    fixture.write_file("zones/live.example.com.toml", &SERVICES_TOML.replace("ttl", "tll"));
    let check_output =
        |format: &str| stdout_text(&run_steerdns(&["check", "--format", format], &fixture.config_path()));
    let (full, short, json) = (check_output("full"), check_output("short"), check_output("json"));
    assert!(short.lines().all(|line| line.contains(": error: ") || line.contains(": warning: ")), "{short}");
    assert!(short.contains("live.example.com.toml:4:1: error: "), "{short}");
    let diagnostics: Vec<Value> = json.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(diagnostics.len(), short.lines().count());
    for (diagnostic, line) in diagnostics.iter().zip(short.lines()) {
        let message = diagnostic["what"].as_str().or(diagnostic["message"].as_str()).unwrap();
        assert!(line.contains(message) && full.contains(message), "{message}: {line}: {full}");
    }
    assert!(full.contains("tll = \"5s\""), "the source line is shown: {full}");
}

/// Parses the JSON output of `explain` and removes the verdict ages, which change every second.
fn parse_explanation(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let mut json: Value = serde_json::from_str(&stdout_text(output)).unwrap();
    for cluster in json["list"].as_array_mut().unwrap() {
        for node in cluster["nodes"].as_array_mut().unwrap() {
            node["age_s"] = Value::Null;
        }
    }
    json
}

const EXPLAIN: [&str; 5] = ["explain", "play.live.example.com", "--client", SINGAPORE, "--json"];

#[test]
fn offline_explain_matches_the_running_server_and_its_responses() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let offline = || parse_explanation(&server.run_cli(&[&EXPLAIN[..], &["--offline"]].concat()));
    let online = wait_until_equal(offline, || parse_explanation(&server.run_cli(&EXPLAIN)));
    let answer = server.query(&play_query(SINGAPORE));
    assert_eq!(online["scope"], answer.scope_len.unwrap());
    assert_eq!(online["ttl_s"], answer.message.answers[0].ttl);
    assert_eq!(sorted_addresses(&online["answer"]), resolve_play(&server, SINGAPORE));
    let text = stdout_text(&server.run_cli(&EXPLAIN[..4]));
    for expected in ["own.csv", "SG", "sin-1", "192.0.2.11", " fra "] {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
    assert!(!text.contains("fra-1"), "the nodes end with the chosen cluster: {text}");
    for flags in [&["--all"][..], &["--all", "--offline"]] {
        assert!(server.cli_stdout(&[&EXPLAIN[..4], flags].concat()).contains("fra-1"), "{flags:?}");
    }
}

fn sorted_addresses(addresses: &Value) -> Vec<String> {
    let mut addresses: Vec<_> =
        addresses.as_array().unwrap().iter().map(|address| address.as_str().unwrap().to_owned()).collect();
    addresses.sort_unstable();
    addresses
}

#[test]
fn explain_errors_are_reported_with_exit_status_1() {
    let fixture = ServerFixture::new();
    let zone = std::fs::read_to_string(fixture.path("zones/live.example.com.zone")).unwrap();
    let redirections = "old DNAME live.example.com.\nformer CNAME play.old\n";
    fixture.write_file("zones/live.example.com.zone", &format!("{zone}{redirections}"));

    for (args, expected) in [
        (&["explain", "play.example.org"][..], "`play.example.org.` is not in any configured zone"),
        (
            &["explain", "play"],
            "`play.` is not in any configured zone; did you mean `play.live.example.com.`?",
        ),
        (
            &["explain", "ns1.live.example.com"],
            "`ns1.live.example.com.` is not steered: it has static A records in the zone file",
        ),
        (
            &["explain", "plya.live.example.com"],
            "`plya.live.example.com.` does not exist; did you mean `play.live.example.com.`?",
        ),
        (
            &["explain", "play.old.live.example.com"],
            "`play.old.live.example.com.` is redirected to `play.live.example.com.` by a DNAME; use that name instead",
        ),
        (
            &["explain", "former.live.example.com"],
            "`former.live.example.com.` is an alias for a name below a DNAME; use the name at the end of that chain \
             instead",
        ),
        (&["explain", "play.live.example.com", "MX"], "unsupported record type `MX`: expected A or AAAA"),
        (
            &["explain", "play.live.example.com", "--down", "sni"],
            "no node matches `sni`; did you mean `sin`?",
        ),
    ] {
        let output = run_steerdns(&[args, &["--offline"]].concat(), &fixture.config_path());
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(String::from_utf8(output.stderr).unwrap(), format!("steerdns: {expected}\n"));
    }
}

#[test]
fn explain_uses_the_loaded_data_even_if_the_files_changed() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let location_line = |server: &ServerProcess| {
        let output = server.run_cli(&EXPLAIN[..4]);
        assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
        let text = stdout_text(&output);
        assert!(text.contains("answer   sin (first)"), "{text}");
        text.lines().find(|line| line.starts_with("place ")).unwrap().to_owned()
    };
    assert!(location_line(&server).contains("country SG"));
    // A geofeed stays in memory; a database is read again.
    fixture.write_file("own.csv", "11.0.0.0/12,DE,,,\n");
    assert!(location_line(&server).contains("country SG"));
    let countries = fixture.path(countries::DATABASE_FILE);
    let loaded = std::fs::read(&countries).unwrap();
    std::fs::write(&countries, build_database("SG", "DE")).unwrap();
    let newer = location_line(&server);
    assert!(newer.starts_with("place    unknown (`"), "{newer}");
    assert!(
        newer.ends_with("countries.mmdb` has changed since it was loaded; run `steerdns reload`)"),
        "{newer}"
    );
    assert_eq!(parse_explanation(&server.run_cli(&EXPLAIN))["rule"], "");
    std::fs::remove_file(&countries).unwrap();
    let gone = location_line(&server);
    assert!(gone.contains("cannot read `") && gone.contains("countries.mmdb`: "), "{gone}");
    std::fs::write(&countries, loaded).unwrap();
    assert!(location_line(&server).contains("country SG"));
}

#[test]
fn explain_without_a_server_reports_that_it_runs_offline() {
    let fixture = ServerFixture::new();
    let output = run_steerdns(&EXPLAIN, &fixture.config_path());
    assert_eq!(parse_explanation(&output)["cluster"], "sin");
    let message = String::from_utf8(output.stderr).unwrap();
    let [error, notice] = message.lines().collect::<Vec<_>>()[..] else { panic!("{message}") };
    assert!(error.starts_with("steerdns: cannot connect to `"), "{message}");
    assert!(notice.contains("from the configuration"), "{message}");
}

#[test]
fn a_node_failure_shows_in_responses_log_status_and_metrics() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let before = parse_explanation(&server.run_cli(&EXPLAIN));
    assert_eq!(before["cluster"], "sin");
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.12"]);
    let transitions =
        |to: &str| server.metric_sum_with_label("steerdns_health_transitions_total", &format!("to=\"{to}\""));
    assert_eq!(transitions("down"), 1.0);
    assert!(transitions("suspect") >= 1.0);
    for histogram in ["steerdns_removal_seconds", "steerdns_death_to_removal_seconds"] {
        assert_eq!(server.metric(&format!("{histogram}_count")), 1.0);
        let secs = server.metric(&format!("{histogram}_sum"));
        assert!(0.0 < secs && secs < 5.0, "{histogram}: {secs} s");
    }
    let up = "steerdns_health_up{cluster=\"sin\",node=\"sin-1\",address=\"192.0.2.11\",check=\"edge\"}";
    assert_eq!([up, &up.replace("health_up", "health_local_up")].map(|name| server.metric(name)), [0.0; 2]);
    let log = server.log_entries();
    let line = log
        .iter()
        .find(|line| line["message"] == "sin/sin-1 192.0.2.11 (health check \"edge\"): suspect -> down")
        .unwrap();
    assert_eq!((&line["node"], &line["cause"]), (&"sin-1".into(), &"connect: refused".into()));
    let target = &fetch_status(&server)["clusters"][1]["targets"][0];
    assert_eq!((&target["verdict"], &target["cause"]), (&"down".into(), &"connect: refused".into()));
}

#[test]
fn a_cluster_failure_shows_consistently_in_explain_why_status_and_log() {
    let mut fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let why_query = TestQuery::new("_why.play.live.example.com.", "TXT").with_subnet(SINGAPORE);
    let query_why = |server: &crate::support::server_process::ServerProcess| {
        server.query(&why_query).answers().join("\n")
    };
    assert!(query_why(&server).contains("sin"), "{}", query_why(&server));
    fixture.backends[0].close();
    fixture.backends[1].close();
    wait_for_verdict(&server, "sin-1", "down");
    wait_for_verdict(&server, "sin-2", "down");

    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    let online = parse_explanation(&server.run_cli(&EXPLAIN));
    assert_eq!(
        (&online["cluster"], sorted_addresses(&online["answer"])),
        (&"fra".into(), vec!["203.0.113.11".into()])
    );
    let offline = parse_explanation(&server.run_cli(&[&EXPLAIN[..], &["--down", "sin"]].concat()));
    assert_eq!(offline["cluster"], "fra");
    for key in ["answer", "slot", "scope", "reason"] {
        assert_eq!(online[key], offline[key], "{key}");
    }
    assert!(query_why(&server).contains("203.0.113.11"), "{}", query_why(&server));
    let status: Value = serde_json::from_str(&stdout_text(&server.run_cli(&["status"]))).unwrap();
    let by_cluster = status["answers_by_cluster"].as_array().unwrap();
    let next = by_cluster.iter().find(|row| row["cluster"] == "fra" && row["reason"] == online["reason"]);
    assert!(next.is_some_and(|row| row["answers"].as_u64() >= Some(1)), "{by_cluster:?}");
    let down = server.log_entries().iter().filter(|line| line["verdict"] == "down").count();
    assert_eq!(down, 2);

    fixture.backends[0].open();
    wait_for_verdict(&server, "sin-1", "up");
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
    assert_eq!(parse_explanation(&server.run_cli(&EXPLAIN))["cluster"], "sin");
}

#[test]
fn why_queries_give_consistent_reasons_in_sequence_and_in_parallel() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let why_query = TestQuery::new("_why.play.live.example.com.", "TXT").with_subnet(SINGAPORE);
    // In sequence: each query starts while the previous one is still releasing its files.
    for _ in 0..20 {
        let lines = server.query(&why_query).answers();
        assert!(lines.iter().any(|line| line.contains("TXT place ") && line.contains("SG")), "{lines:#?}");
    }
    // In parallel: some lookups may time out on a busy machine, and the response then says so.
    let all: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..12).map(|_| scope.spawn(|| server.query(&why_query).answers())).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    for lines in all {
        assert!(lines.iter().any(|line| line.contains("TXT place ")), "{lines:#?}");
    }
}

#[test]
fn the_status_command_matches_the_admin_listener() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let without_times = |mut json: Value| {
        json["uptime_s"] = Value::Null;
        json["loaded_s_ago"] = Value::Null;
        for cluster in json["clusters"].as_array_mut().unwrap() {
            for target in cluster["targets"].as_array_mut().unwrap() {
                target["age_s"] = Value::Null;
            }
        }
        json
    };
    let by_http = || without_times(fetch_status(&server));
    wait_until_equal(by_http, || {
        without_times(serde_json::from_str(&stdout_text(&server.run_cli(&["status"]))).unwrap())
    });
    assert_eq!(server.admin_get("/healthz"), "ok\n");
    let output = run_steerdns(&["status"], &ServerFixture::new().config_path());
    assert_eq!(output.status.code(), Some(1), "no server is running");
}

#[test]
fn check_reports_the_build_date_of_a_database() {
    let fixture = ServerFixture::new();
    let today = format_rfc3339(unix_now())[..10].to_owned();
    let summary = stdout_text(&run_steerdns(&["check"], &fixture.config_path()));
    assert!(summary.contains(&format!("countries.mmdb: Test, built on {today}, ")), "{summary}");
}

#[test]
fn the_configured_log_level_is_applied() {
    let fixture = ServerFixture::new();
    fixture
        .write_file("steerdns.toml", &format!("log = \"debug\"\n{}", crate::support::fixture::SERVER_TOML));
    assert_eq!(fixture.start_warm_server().stop().code(), Some(0));
    // Only a first start fails for lack of an address.
    let fixture = ServerFixture::new();
    fixture.write_file(
        "steerdns.toml",
        &format!("log = \"error\"\n{}", crate::support::fixture::SERVER_TOML)
            .replace("127.0.0.1:0\"]", "192.0.2.1:53\"]"),
    );
    let output = run_steerdns(&["serve"], &fixture.config_path());
    let message = String::from_utf8(output.stderr).unwrap();
    let prefix = "steerdns: cannot bind `192.0.2.1:53`: the address is not assigned to this machine; ";
    assert!(message.starts_with(prefix) && message.lines().count() == 1, "{message}");
    assert!(message.contains("floating address") && message.contains("private address"), "{message}");
}

#[test]
fn a_closed_stdout_pipe_does_not_make_commands_panic() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    for args in
        [&["status"][..], &["overrides"], &EXPLAIN, &["check"], &["drill"], &["--version", "--verbose"]]
    {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(args).stdin(Stdio::null()).stdout(writer);
        if !args.contains(&"--version") {
            command.arg("--config").arg(&server.config);
        }
        let output = command.output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), &*message), (Some(0), ""), "{args:?}");
    }
}

#[test]
fn a_command_fails_if_its_output_cannot_be_written() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    let directory = server.config.parent().unwrap().to_str().unwrap();
    wait_until("`status --check` reports OK", || server.run_cli(&["status", "--check"]).status.success());
    for (args, code) in [
        (&["status"][..], 1),
        (&["check"], 1),
        (&["drill"], 1),
        (&["diff", directory, directory], 1),
        (&["status", "--check"], 3),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        command.args(args).arg("--config").arg(&server.config);
        let output = command.stdout(std::fs::File::create("/dev/full").unwrap()).output().unwrap();

        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {message}");
        assert_eq!(message.matches("cannot write to standard output").count(), 1, "{args:?}: {message}");
    }
}

#[test]
fn status_check_exits_like_a_monitoring_plugin() {
    let mut fixture = ServerFixture::new();
    let config = fixture.config_path();
    let wait_for_state = |code: i32, name: &str| {
        wait_until(&format!("`status --check` reports {name}"), || {
            let output = run_steerdns(&["status", "--check"], &config);
            let line = stdout_text(&output);
            output.status.code() == Some(code)
                && line.starts_with(&format!("STEERDNS {name} - "))
                && line.lines().count() == 1
        });
    };
    wait_for_state(3, "UNKNOWN");
    let server = fixture.start_warm_server();
    wait_for_state(0, "OK");
    fixture.backends[0].close();
    wait_for_state(1, "WARNING");
    fixture.backends[1].close();
    wait_for_state(2, "CRITICAL");
    let output = server.run_cli(&["status", "--check", "--format", "json"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(serde_json::from_str::<Value>(&stdout_text(&output)).unwrap()["wrong"].is_array());
    assert_eq!(server.run_cli(&["status"]).status.code(), Some(0), "the flag is opt-in");
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    command.args(["status", "--check", "--config"]).arg(&config).env("STEERDNS_FORMAT", "text");
    assert!(stdout_text(&command.output().unwrap()).starts_with("STEERDNS CRITICAL - "));
}

#[test]
fn a_hold_down_that_has_ended_is_not_shown_for_a_node_that_stays_down() {
    let mut fixture = ServerFixture::new();
    let clusters = fixture.clusters_toml(&["sin-1", "sin-2"], "");
    fixture.write_file("zones/clusters.toml", &clusters.replace("rise = 3", "rise = 3\nhold_down = \"2s\""));
    let server = fixture.start_warm_server();
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    fixture.backends[0].open();
    wait_for_verdict(&server, "sin-1", "up");
    fixture.backends[0].close();
    wait_for_verdict(&server, "sin-1", "down");
    let target = || fetch_status(&server)["clusters"][1]["targets"][0].clone();
    assert_eq!(target()["relapses"], 1, "{}", target());
    wait_until("the hold-down is no longer shown", || target()["held_down_for_s"].is_null());
    let explanation = server.cli_stdout(&EXPLAIN[..4]);
    assert!(explanation.contains("sin-1") && !explanation.contains("hold-down"), "{explanation}");
}
