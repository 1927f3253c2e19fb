//! Tests how `steerdns learn` handles and reports mistakes in logs: wrong clusters and units, and damaged
//! files.

use std::fs;

use crate::learn::{fixture_with_rtt_table, gzip, rtt_log_lines, run_learn};
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::{combined_output, run_steerdns};

/// A fixture with correct logs in `sin.log` and `fra.log`.
struct LearnFixture {
    fixture: ServerFixture,
    fra_log: String,
    /// The table for the two logs.
    table: String,
}

impl LearnFixture {
    /// Writes the correct logs, and learns their table.
    fn new() -> LearnFixture {
        let (fixture, lines) = (fixture_with_rtt_table(), rtt_log_lines(0));
        let log = |key: &str| lines.iter().filter(|line| line.contains(key)).cloned().collect::<String>();
        let fra_log = log(",fra,");
        fixture.write_file("sin.log", &log(",sin,"));
        fixture.write_file("fra.log", &fra_log);
        let (code, table, stderr) = run_learn(&fixture, &["sin.log", "fra.log"], b"");
        assert!(code == 0 && !stderr.contains("warning"), "{stderr}");
        LearnFixture { fixture, fra_log, table }
    }

    /// Writes `contents` to `other.log`, and runs `steerdns learn`, which must succeed. Returns whether the
    /// table is the same as for the correct logs, and standard error.
    fn learn(&self, contents: impl AsRef<[u8]>, args: &str) -> (bool, String) {
        fs::write(self.fixture.path("other.log"), contents).unwrap();
        let (code, table, stderr) = run_learn(&self.fixture, &args.split(' ').collect::<Vec<_>>(), b"");
        assert_eq!(code, 0, "{args}: {stderr}");
        (table == self.table, stderr)
    }

    /// Returns Frankfurt's log with each RTT multiplied by `factor`.
    fn scaled_fra_log(&self, factor: f64) -> String {
        let lines = self.fra_log.lines().map(|line| line.rsplit_once(',').unwrap());
        lines
            .map(|(start, rtt)| format!("{start},{}\n", rtt.parse::<f64>().unwrap() * factor))
            .collect::<Vec<_>>()
            .concat()
    }
}

#[test]
fn cluster_argument_overrides_the_lines_and_a_conflict_is_reported() {
    let logs = LearnFixture::new();
    let copied = logs.fra_log.replace(",fra,", ",sin,");
    for (log, count) in [
        (copied.clone(), "10 lines"),
        (copied.to_uppercase(), "10 lines"),
        (format!("time,ip,cluster,rtt\n{copied}"), "10 lines"),
        (logs.fra_log.replacen(",fra,", ",sin,", 1), "1 line"),
    ] {
        let (is_same, stderr) = logs.learn(log, "sin=sin.log fra=other.log");
        let warning = format!("assigned {count} of `other.log` with the cluster `sin` to `fra`");
        assert!(is_same && stderr.contains(&warning), "{stderr}");
    }
    assert!(logs.learn(logs.fra_log.replace(",fra,", ",fra1,"), "sin.log FRA=other.log").0);
    for args in [["fra1=fra.log", "sin.log"], ["--unit=fra1=ms", "sin.log"]] {
        let (code, _, stderr) = run_learn(&logs.fixture, &args, b"");
        assert!(code == 1 && stderr.contains("unknown cluster `fra1`"), "{stderr}");
    }
}

#[test]
fn wrong_unit_is_named_and_does_not_reach_the_table() {
    let logs = LearnFixture::new();
    for (factor, unit) in [(1e-6, "s"), (1e-3, "ms"), (1e3, "ns")] {
        let flag = format!("`--unit fra={unit}`");
        let (_, stderr) = logs.learn(logs.scaled_fra_log(factor), "sin.log other.log");
        assert!(stderr.contains(&flag) && stderr.contains("no usable samples for `fra`"), "{stderr}");
        // Only one of the cluster's nodes is misconfigured, and its log is longer than the samples held back.
        let (is_same, stderr) =
            logs.learn(logs.scaled_fra_log(factor).repeat(1000), "sin.log fra.log other.log");
        assert!(is_same && stderr.contains(&flag) && stderr.contains("10000 in `other.log`"), "{stderr}");
    }
    assert!(logs.learn(logs.scaled_fra_log(1e3), "--unit fra=ns sin.log other.log").0);
}

#[test]
fn health_checks_and_slow_clients_are_not_mistaken_for_a_wrong_unit() {
    let logs = LearnFixture::new();
    let log = "10.0.0.1,fra,80\n".repeat(5000) + "11.0.10.7,fra,2500000\n" + &logs.fra_log;
    let (is_same, stderr) = logs.learn(log, "sin.log other.log");
    assert!(is_same && !stderr.contains("--unit"), "{stderr}");
}

#[test]
fn failed_mediamtx_request_is_skipped_and_counted() {
    let logs = LearnFixture::new();
    let items = (10..15).map(|network| format!(r#"{{"remoteAddr":"11.0.{network}.7:5000","msRTT":125}}"#));
    let list = format!(r#"{{"items":[{}]}}"#, items.collect::<Vec<_>>().join(","));
    let learn_rows = |contents: &str| {
        logs.fixture.write_file("srt.json", contents);
        let (_, table, stderr) = run_learn(&logs.fixture, &["sin.log", "fra=srt.json"], b"");
        (table, stderr)
    };
    let (expected, stderr) = learn_rows(&list);
    assert!(expected.contains(",fra,") && !stderr.contains("warning"), "{stderr}");
    let error = r#"{"error":"authentication error"}"#;
    for (before, after, skipped) in [
        (list.clone() + error, "", "skipped 1 response"),
        (error.to_owned(), "", "skipped 1 response"),
        (error.repeat(3000), "", "from MediaMTX"),
        (list[..90].to_owned(), "", "skipped 1 response"),
        ("<html><h1>502 Bad Gateway</h1></html>\n".to_owned(), "", "skipped 1 response"),
        (String::new(), &list[..90], "skipped 1 response"),
    ] {
        let (table, stderr) = learn_rows(&format!("{before}{list}{after}"));
        assert!(table == expected && stderr.contains(skipped), "{before:.100}: {stderr}");
    }
}

#[test]
fn damaged_or_foreign_file_is_reported_and_the_other_logs_are_used() {
    let logs = LearnFixture::new();
    let compressed = gzip(&logs.fra_log);
    let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12345\n";
    for (contents, message) in [
        (compressed[..compressed.len() / 2].to_vec(), "`other.log` is truncated or corrupt"),
        (compressed[..5].to_vec(), "`other.log` is truncated or corrupt"),
        ([&compressed[..], &b"trailing garbage"[..]].concat(), "after 10 lines"),
        (br#"{"log":"1700000000,11.0.10.7,fra,1"#.to_vec(), "1 line with truncated or invalid JSON"),
        (vec![b'x'; 200_000], "skipped 1 line longer than 64 KiB"),
        (pointer.as_bytes().to_vec(), "Git LFS"),
        (gzip(&compressed), "warning: skipped `other.log`: the file is a gzip archive"),
        (b"\xfd7zXZ\0".to_vec(), "warning: skipped `other.log`: the file is a binary `.xz` file"),
        (b"SQLite format 3\0".to_vec(), "warning: skipped `other.log`: the file is a binary `.sqlite` file"),
    ] {
        let (is_same, stderr) = logs.learn(contents, "other.log sin.log fra.log");
        assert!(is_same && stderr.contains(message), "{message}: {stderr}");
    }
}

#[test]
fn learn_fails_if_it_skips_every_log_or_a_path_is_wrong() {
    let logs = LearnFixture::new();
    fs::write(logs.fixture.path("old.xz"), b"\xfd7zXZ\0").unwrap();
    logs.fixture.write_file("empty.log", "");

    for (args, culprit) in [
        (["old.xz", "old.xz"], "`old.xz`"),
        (["old.xz", "empty.log"], "`old.xz`"),
        (["sin.log", "missing.log"], "`missing.log`"),
        (["sin.log", "zones"], "`zones`"),
    ] {
        let (code, table, stderr) = run_learn(&logs.fixture, &args, b"");
        assert!(code == 1 && table.is_empty() && stderr.contains(culprit), "{args:?}: {stderr}");
    }
}

#[test]
fn skipped_lines_are_reported_by_reason_and_file_with_the_most_common_first() {
    let logs = LearnFixture::new();
    let renamed = logs.fra_log.replace(",fra,", ",fra1,");
    let many_names: String =
        (0..20).map(|number| format!("11.0.10.7,x{number},9000\n")).collect::<Vec<_>>().concat();
    for first in [
        "time,address,cluster,microseconds\n",
        "-- Logs begin at Mon 2026-01-05 00:00:00 UTC. --\n",
        ".7,fra,160010\n",
        "{\"level\":\"info\",\"msg\":\"started\"}\n",
        "<html>\n",
        many_names.as_str(),
    ] {
        let (_, stderr) = logs.learn(format!("{first}{renamed}{renamed}"), "sin.log other.log");
        let lines: Vec<&str> = stderr.lines().collect();
        assert_eq!(
            lines[1..3],
            ["skipped 20 lines with the unknown cluster `fra1` (did you mean `fra`?)", "  20 in `other.log`"]
        );
        assert!(stderr.contains("warning: no usable samples for `fra`"), "{stderr}");
    }
}

#[test]
fn table_passes_check_if_a_dynamic_zone_copies_the_clusters() {
    let logs = LearnFixture::new();
    let fixture = &logs.fixture;
    let secret = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
    let keys = format!("[key]\n\"sin.key\" = {{ secret = \"{secret}\" }}\n");
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{keys}"));
    fixture.write_file(
        "zones/k8s.example.com.zone",
        "$TTL 1h\n@ SOA ns1.example.net. hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1.example.net.\n",
    );
    fixture.write_file(
        "zones/k8s.example.com.toml",
        "[dynamic]\nfrom = { sin = \"sin.key\" }\nnetworks = [\"203.0.113.0/24\"]\nservice = { check = \"edge\" }\n",
    );
    let (is_same, stderr) = logs.learn("", "sin.log fra.log");
    assert!(is_same && !stderr.contains("warning"), "{stderr}");
    fixture.write_file("rtt.csv", &logs.table);
    let checked = run_steerdns(&["check"], &fixture.config_path());
    let stdout = String::from_utf8(checked.stdout).unwrap();
    assert!(checked.status.success() && !stdout.contains("unknown cluster"), "{stdout}");
}

#[test]
fn last_column_with_an_unknown_name_is_read_with_a_warning() {
    let logs = LearnFixture::new();
    let rows = logs.fra_log.replace(",fra,", ",");
    for (column, flags, is_reported) in [
        ("score", "", true),
        ("watched_us", "", true),
        ("score", " --columns rtt=score", false),
        ("avg_latency", "", false),
        ("ping", "", false),
        ("microseconds", "", false),
    ] {
        let (is_same, stderr) =
            logs.learn(format!("time,ip,{column}\n{rows}"), &format!("sin.log fra=other.log{flags}"));
        assert!(is_same, "{column}: {stderr}");
        let warning = format!("the last column of `other.log`, `{column}`, is the RTT");
        assert_eq!(stderr.contains(&warning) && stderr.contains("--columns"), is_reported, "{stderr}");
    }
}

#[test]
fn secrets_are_not_read() {
    let LearnFixture { fixture, table, .. } = LearnFixture::new();
    let secrets = "[alert.to.chat]\nkind = 'slack'\nurl = 'https://127.0.0.1:9/{{token}}'\ntoken_file = 'missing.token'\n\
                   [cookies]\nsecret_file = 'missing.secret'\n";
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{secrets}"));

    let output = run_steerdns(&["check"], &fixture.config_path());
    assert!(
        combined_output(&output).contains("missing.token` does not exist"),
        "{}",
        combined_output(&output)
    );
    let (code, learned, stderr) = run_learn(&fixture, &["sin.log", "fra.log"], b"");
    assert_eq!((code, learned), (0, table), "{stderr}");
}

#[test]
fn log_with_a_wrong_format_or_cluster_is_a_warning_but_an_empty_log_is_not() {
    let LearnFixture { fixture, fra_log, .. } = LearnFixture::new();
    for (log, is_warning) in [
        (&*(fra_log.replace(",fra,", ",ams,") + "11.0.9.1,sin,300000\n"), true),
        ("GET / 200\n", true),
        ("", false),
    ] {
        fixture.write_file("other.log", log);
        let (code, _, stderr) = run_learn(&fixture, &["sin.log", "fra.log", "other.log"], b"");
        assert_eq!(
            (code, stderr.contains("warning: skipped most or all lines of `other.log`")),
            (0, is_warning),
            "{stderr}"
        );
    }
}
