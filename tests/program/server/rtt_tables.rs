//! Tests a server, `check` and `diff` with an RTT table that a job replaces, outside Git and without a review.

use std::fmt::Write as _;
use std::fs;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::learn::{fixture_with_rtt_table, rtt_log_lines, run_learn};
use crate::support::fixture::{GERMANY, SERVER_TOML, SINGAPORE, ServerFixture, fetch_status, resolve_play};
use crate::support::server_process::{ServerProcess, combined_output, run_steerdns, wait_until};

const HEADER: &str = "from,cluster,ms,networks,only_in,recent_delay_ms\n";
const LEARNED: &str = "# measured until 2100-01-01T00:00:00Z\n";
const USUAL_ROWS: &str = "DE,fra,10,,,\nDE,sin,170,,,\n";
const FRANKFURT: [&str; 1] = ["203.0.113.11"];

fn write_table(fixture: &ServerFixture, comment: &str, rows: &str) {
    fixture.write_file("rtt.new", &format!("{comment}{HEADER}{rows}"));
    fs::rename(fixture.path("rtt.new"), fixture.path("rtt.csv")).unwrap();
}

fn alert_summaries(server: &ServerProcess, name: &str) -> Vec<String> {
    let status = fetch_status(server);
    let alerts = status["alerts"].as_array().unwrap().iter().filter(|alert| alert["alert"] == name);
    alerts.map(|alert| alert["summary"].to_string()).collect()
}

fn check_strictly(fixture: &ServerFixture) -> (bool, String) {
    let output = run_steerdns(&["check", "--strict"], &fixture.config_path());
    (output.status.success(), combined_output(&output))
}

#[test]
fn learned_table_that_fails_an_expectation_blocks_no_other_change() {
    let fixture = fixture_with_rtt_table();
    let expectation = "[[expect]]\nname = 'play'\nclient = { country = ['DE'] }\ngets = ['fra']\n";
    fixture.write_file("zones/live.example.com.expect.toml", expectation);
    write_table(&fixture, LEARNED, USUAL_ROWS);
    let server = fixture.start_warm_server();
    wait_until("the configuration is saved", || fixture.path("state/last-good.tar").exists());

    let moving_rows = "DE,fra,170,,,\nDE,sin,10,,,\n";
    write_table(&fixture, "", moving_rows);
    assert!(
        !server.run_cli(&["reload"]).status.success(),
        "a handwritten table is the operator's own change"
    );

    write_table(&fixture, LEARNED, moving_rows);
    let clusters = fs::read_to_string(fixture.path("zones/clusters.toml")).unwrap();
    let reload_with_rule = |country: &str, cluster: &str| {
        let rule = format!(
            "[[policy.everywhere.rule]]\nfrom = {{ country = ['{country}'] }}\nprefer = ['{cluster}']\n"
        );
        fixture.write_file("zones/clusters.toml", &format!("{clusters}\n{rule}"));
        server.run_cli(&["reload"])
    };
    assert!(!reload_with_rule("DE", "sin").status.success(), "the change itself moves the market");

    let output = reload_with_rule("SG", "fra");
    assert!(output.status.success(), "{}", combined_output(&output));
    assert_eq!([resolve_play(&server, SINGAPORE), resolve_play(&server, GERMANY)], [FRANKFURT; 2]);
    wait_until("the alert names the table", || {
        alert_summaries(&server, "SourceUnusable")
            .iter()
            .any(|summary| summary.contains("rtt.csv` fails an expectation"))
    });
    assert!(!run_steerdns(&["check"], &fixture.config_path()).status.success());

    drop(server);
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, GERMANY), FRANKFURT, "a restart moves nobody");

    // Blocked and slow paths are not held back, whether or not the last good table has their rows.
    for (trouble, is_moved) in [
        ("DE,fra,10170,,,timeout\nDE,sin,10,,,\n", true),
        (moving_rows, false),
        ("DE,fra,170,,,\nDE,sin,10,,,\n11.16.1.0/24,fra,10010,,,timeout\n", true),
        ("DE,fra,170,,,\nDE,sin,10,,,\n11.16.1.0/24,fra,410,,,400\n11.16.1.0/24,sin,170,,,\n", true),
        (moving_rows, false),
    ] {
        write_table(&fixture, LEARNED, trouble);
        server.cli_stdout(&["reload"]);
        assert_eq!(resolve_play(&server, GERMANY) != FRANKFURT, is_moved, "{trouble}");
        assert_ne!(fetch_status(&server)["unusable"], Value::Array(Vec::new()));
    }

    write_table(&fixture, LEARNED, USUAL_ROWS);
    assert!(server.run_cli(&["reload"]).status.success());
    assert_eq!(fetch_status(&server)["unusable"], Value::Array(Vec::new()));
}

/// Returns six hours of samples. Singapore's clients also measure Frankfurt if `has_script`, or else after they have left.
fn build_log(has_script: bool, sin_silent_secs: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let mut log = String::new();
    for (age, network) in (0..6 * 3600).step_by(60).zip((0..200).cycle()) {
        let time = now - age;
        _ = writeln!(log, "{time},11.16.{network}.7,fra,12000");
        if has_script || age < sin_silent_secs {
            _ = writeln!(log, "{time},11.0.{network}.7,fra,160000");
        }
        if age >= sin_silent_secs {
            _ = writeln!(log, "{time},11.0.{network}.7,sin,9000");
        }
    }
    log
}

#[test]
fn cluster_whose_log_stops_is_named_and_raises_an_alert_unless_it_is_idle_or_out_of_rotation() {
    let fixture = fixture_with_rtt_table();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[alert]\nmeasurements_age = '1h'\n"));
    for (has_script, silent_secs, is_stale) in
        [(true, 0, false), (true, 600, false), (false, 7200, false), (true, 7200, true)]
    {
        fixture.write_file("rtt.log", &build_log(has_script, silent_secs));
        let (code, _, stderr) =
            run_learn(&fixture, &["--recent", "5m", "--output", "rtt.csv", "rtt.log"], b"");
        assert_eq!((code, stderr.contains("warning: the log of sin ends")), (0, is_stale), "{stderr}");
    }
    let (_, output) = check_strictly(&fixture);
    assert!(!output.contains("out of date"), "the commit that retires a dead cluster must pass: {output}");

    let server = fixture.start_warm_server();
    wait_until("the alert names the cluster", || {
        alert_summaries(&server, "MeasurementsTooOld")
            .iter()
            .any(|summary| summary.contains("of cluster sin"))
    });
    server.cli_stdout(&["drain", "sin", "--reason", "test"]);
    wait_until("the problem ends", || {
        !fetch_status(&server)["wrong"].to_string().contains("MeasurementsTooOld")
    });
}

#[test]
fn check_notes_carriers_without_as_numbers_and_retired_clusters_but_rejects_a_typo() {
    let fixture = fixture_with_rtt_table();
    write_table(&fixture, LEARNED, USUAL_ROWS);
    let (is_ok, output) = check_strictly(&fixture);
    assert!(is_ok && !output.contains("AS numbers"), "{output}");

    let retired: String = (0..200).map(|network| format!("11.0.{network}.0/24,bkk,30,,,\n")).collect();
    write_table(
        &fixture,
        LEARNED,
        &format!("{retired}{USUAL_ROWS}AS64500;3;101,sin,20,9,MY,\nAS64501,sin,20,,,\n"),
    );
    let (is_ok, output) = check_strictly(&fixture);
    assert!(is_ok, "{output}");
    assert_eq!([output.matches("AS numbers").count(), output.matches("`bkk`").count()], [1, 1], "{output}");

    write_table(&fixture, "# intentionally empty\n", "");
    assert!(check_strictly(&fixture).0);

    for (comment, rows) in [("", ""), ("", &*format!("{USUAL_ROWS}SG,sinn,9,,,\n")), (LEARNED, &retired)] {
        write_table(&fixture, comment, rows);
        assert!(!check_strictly(&fixture).0, "{comment}{rows}");
    }
}

#[test]
fn diff_ignores_temporary_trouble_but_not_the_usual_rtts() {
    let old = fixture_with_rtt_table();
    write_table(&old, LEARNED, USUAL_ROWS);
    let new = fixture_with_rtt_table();

    for (rows, is_ok) in
        [("DE,fra,310,,,300\nDE,sin,170,,,\n", true), ("DE,fra,310,,,\nDE,sin,170,,,\n", false)]
    {
        write_table(&new, LEARNED, rows);
        let old_config = old.config_path();
        let output = run_steerdns(
            &["diff", old_config.to_str().unwrap(), "--fail-if-moved", "0.0001"],
            &new.config_path(),
        );
        assert_eq!(output.status.success(), is_ok, "{}", combined_output(&output));
    }
}

#[test]
fn blocked_path_reaches_the_log_the_gauge_and_the_report_and_table_reloads_share_a_row() {
    let fixture = fixture_with_rtt_table();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[reload]\nwatch = true\nsettle = '100ms'\n"));
    let server = fixture.start_warm_server();
    let count_reloads =
        || fs::read_to_string(fixture.path("state/audit.jsonl")).unwrap_or_default().lines().count();

    for (number, trouble) in ["", "", "", "timeout", ""].into_iter().enumerate() {
        write_table(&fixture, "", &format!("{USUAL_ROWS}AS64500;3;101,sin,1002{number},9,MY,{trouble}\n"));
        wait_until("the table is loaded", || count_reloads() > number);
        let blocked = server.metric("steerdns_cluster_troubled_paths{cluster=\"sin\",kind=\"blocked\"}");
        assert_eq!(blocked, if trouble.is_empty() { 0.0 } else { 1.0 });
    }
    server.wait_for_log(0, "AS64500 in MY cannot reach sin");
    server.wait_for_log(0, "the path from AS64500 in MY to sin is no longer blocked");

    wait_until("the report has the path and all reloads", || {
        let report = server.cli_stdout(&["report"]);
        report.contains("| AS64500 in MY")
            && !report.contains("not recorded")
            && report.contains("reloaded (5 times")
    });
    assert!(server.admin_get("/").contains("(and 3 earlier tables)"));
}

#[test]
fn learned_table_is_written_without_a_standard_error_and_is_unusable_if_cut_short() {
    let fixture = fixture_with_rtt_table();
    fixture.write_file("rtt.log", &rtt_log_lines(0).concat());
    for (log, expected_code) in [("missing.log", 1), ("rtt.log", 0)] {
        let (_, closed_pipe) = std::io::pipe().unwrap();
        let mut learn = Command::new(env!("CARGO_BIN_EXE_steerdns"));
        learn.args(["learn", "--output", "rtt.csv", log]).current_dir(fixture.path("")).stderr(closed_pipe);
        assert_eq!(learn.status().unwrap().code(), Some(expected_code));
    }

    let table = fs::read_to_string(fixture.path("rtt.csv")).unwrap();
    let rows_end = table.find("# end of table").unwrap();
    let is_cut_short = |text: &str| {
        fixture.write_file("rtt.csv", text);
        check_strictly(&fixture).1.contains("was cut short")
    };
    assert!(is_cut_short(&table[..rows_end]) && is_cut_short(&table[..rows_end - 4]));
    assert!(!is_cut_short(table.trim_end()) && !is_cut_short(&table.replace('\n', ",\r\n")));
}
