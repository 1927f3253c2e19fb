//! Tests `steerdns learn`: how it combines logs, and how the server, `check` and `explain` use the
//! resulting RTT table.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::support::fixture::{GERMANY, SINGAPORE, ServerFixture, fetch_status, resolve_play};
use crate::support::server_process::{run_steerdns, wait_until};

const DAY_SECS: u64 = 86_400;

/// Creates a fixture whose policy uses an RTT table that is still empty.
pub(crate) fn fixture_with_rtt_table() -> ServerFixture {
    let fixture = ServerFixture::new();
    let policy = "[policy.everywhere]\nrtt = \"../rtt.csv\"\nrtt_margin = \"5ms\"\n";
    fixture.write_file(
        "zones/clusters.toml",
        &fixture.clusters_toml(&["sin-1"], "").replace("[policy.everywhere]\n", policy),
    );
    fixture.write_file("rtt.csv", "from,cluster,ms\n");
    fixture
}

/// Returns the lines of a log that ends `age_days` ago. Clients in Singapore measure 300 ms to Singapore and
/// 160 ms to Frankfurt. No line is from the `SINGAPORE` subnet.
pub(crate) fn rtt_log_lines(age_days: u64) -> Vec<String> {
    let end_secs = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() - age_days * DAY_SECS - 60;
    let routes = [("11.0", "sin", 300), ("11.0", "fra", 160), ("11.16", "fra", 12), ("11.16", "sin", 230)];
    let lines = (10..15).flat_map(|network| {
        routes.map(|(prefix, cluster, ms)| {
            format!("{},{prefix}.{network}.7,{cluster},{}\n", end_secs - network, ms * 1000 + network)
        })
    });
    lines.collect()
}

/// Runs `steerdns learn` in the fixture's directory, with `input` on stdin. Returns the exit code, stdout
/// (the table), and stderr.
pub(crate) fn run_learn(fixture: &ServerFixture, args: &[&str], input: &[u8]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_steerdns"));
    command.arg("learn").args(args).arg("--config").arg(fixture.config_path()).current_dir(fixture.path(""));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

pub(crate) fn gzip(contents: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(contents.as_ref()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn table_is_independent_of_log_order_and_format() {
    let (fixture, mut lines) = (fixture_with_rtt_table(), rtt_log_lines(0));
    // The shell redirection `>rtt.csv` leaves the file empty.
    fixture.write_file("rtt.csv", "");
    fixture.write_file("all.log", &lines.concat());
    let (code, table, stderr) = run_learn(&fixture, &["all.log"], b"");
    assert!(code == 0 && stderr.starts_with("read 20 lines\nused 10 networks in 2 countries\n"), "{stderr}");
    assert!(table.starts_with("# measured until 2") && table.contains(",5,SG\n"), "{table}");
    assert!(!table.contains("11.0."), "the table must not contain client addresses: {table}");

    lines.reverse();
    let (one, other) = (lines[..7].concat(), lines[7..].concat());
    fs::write(fixture.path("old.gz"), [gzip(&one), gzip(&one)].concat()).unwrap();
    let windows_text = format!("\u{feff}{}", other.to_uppercase().replace('\n', "\r\n"));
    assert_eq!(run_learn(&fixture, &["old.gz", "-", "old.gz"], windows_text.as_bytes()).1, table);

    let lines_for_cluster = |key: &str| -> String {
        let key = format!(",{key},");
        lines.iter().filter(|line| line.contains(&key)).map(|line| line.replace(&key, ",")).collect()
    };
    fixture.write_file("sin.log", &lines_for_cluster("sin"));
    assert_eq!(run_learn(&fixture, &["sin=sin.log", "fra=-"], lines_for_cluster("fra").as_bytes()).1, table);
}

#[test]
fn unusable_lines_are_counted_and_unusable_logs_keep_the_previous_table() {
    let fixture = fixture_with_rtt_table();
    let unusable = "GET / 200\n11.0.9.1,sin,-\n11.0.9.1,tokyo,9000\n4000000000,11.0.9.1,sin,9000\n11.0.9.1,fra,900\n10.1.1.1,sin,9000\n";
    let (code, _, stderr) = run_learn(&fixture, &["-"], (rtt_log_lines(0).concat() + unusable).as_bytes());
    for expected in [
        "skipped 1 line in an unknown format",
        "(-:21): `GET / 200`",
        "skipped 1 line with the unknown cluster `tokyo`",
        "skipped 1 line without an RTT",
        "skipped 1 line with a timestamp in the future",
        "skipped 1 network with an unknown location",
        "skipped 1 network whose RTT is impossibly low",
    ] {
        assert!(code == 0 && stderr.contains(expected), "{expected}: {stderr}");
    }
    let compressed = gzip(rtt_log_lines(0).concat());
    for (input, cause) in [
        (unusable.as_bytes(), "no usable RTT samples"),
        (b"", "no usable RTT samples"),
        (&compressed[..compressed.len() / 2], "`-`: "),
        (b"\xff\xfe1\0", "UTF-16"),
        (b"\x28\xb5\x2f\xfd\0", "`.zst`"),
        (b"BZh91AY&SY\0", "`.bz2`"),
        (b"PK\x03\x04", "`.zip`"),
        (b"{\"status\":200}", "--columns address="),
    ] {
        let (code, _, stderr) = run_learn(&fixture, &["--output", "rtt.csv", "-"], input);
        assert!(code == 1 && stderr.contains(cause), "{cause}: {stderr}");
        assert_eq!(fs::read_to_string(fixture.path("rtt.csv")).unwrap(), "from,cluster,ms\n");
    }
}

#[test]
fn learned_table_reroutes_clients_appears_in_explain_and_is_reported_when_stale() {
    let fixture = fixture_with_rtt_table();
    let server = fixture.start_warm_server();
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
    let install_table = |age_days: u64| {
        let (code, _, stderr) =
            run_learn(&fixture, &["--output", "rtt.csv", "-"], rtt_log_lines(age_days).concat().as_bytes());
        assert!(code == 0 && !stderr.contains("rtt_margin"), "{stderr}");
        server.cli_stdout(&["reload"]);
        run_steerdns(&["check", "--strict"], &fixture.config_path())
    };
    let is_reported_stale = || {
        let problems = fetch_status(&server)["wrong"].as_array().cloned().unwrap_or_default();
        problems.iter().any(|problem| problem["alert"] == "MeasurementsTooOld")
    };

    let checked = install_table(9);
    let stdout = String::from_utf8(checked.stdout).unwrap();
    assert!(
        !checked.status.success()
            && stdout.contains("rtt.csv is out of date: the newest measurement is 9 days old"),
        "{stdout}"
    );
    wait_until("the status reports the stale table", is_reported_stale);

    assert!(install_table(2).status.success());
    wait_until("the status no longer reports the table", || !is_reported_stale());
    assert_eq!([resolve_play(&server, SINGAPORE), resolve_play(&server, GERMANY)], [["203.0.113.11"]; 2]);
    let explained = server.cli_stdout(&["explain", "play.live.example.com", "--client", SINGAPORE]);
    assert!(
        explained.contains("measured RTTs (point 1.") && explained.contains(", 5 networks, 2 days old"),
        "{explained}"
    );
}

#[test]
fn margin_is_suggested_for_a_policy_that_uses_the_default() {
    let (_, _, stderr) = run_learn(&ServerFixture::new(), &["-"], rtt_log_lines(0).concat().as_bytes());
    assert!(stderr.contains("`rtt_margin = \"5ms\"`"), "{stderr}");
}

fn unix_now_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Returns the times, addresses, clusters and RTT fields of five minutes in which Singapore cannot reach `sin`.
fn blocked_path_lines() -> Vec<[String; 4]> {
    let start_secs = unix_now_secs() - 300;
    let mut lines = Vec::new();
    for step in 0..30 {
        let network = 10 + step % 12;
        for (prefix, cluster, rtt) in
            [("11.0", "sin", "timeout"), ("11.0", "fra", "160000"), ("11.16", "sin", "230000")]
        {
            lines.push([
                (start_secs + 10 * step).to_string(),
                format!("{prefix}.{network}.7"),
                cluster.into(),
                rtt.into(),
            ]);
        }
    }
    lines
}

#[test]
fn timeout_is_read_in_every_format_and_keeps_its_cluster() {
    let fixture = fixture_with_rtt_table();
    let lines = blocked_path_lines();
    let format_log = |header: &str, template: &str| -> String {
        let fill = |[time, address, cluster, rtt]: &[String; 4]| {
            template
                .replace("TIME", time)
                .replace("ADDRESS", address)
                .replace("CLUSTER", cluster)
                .replace("RTT", rtt)
                + "\n"
        };
        header.to_owned() + &lines.iter().map(fill).collect::<String>()
    };

    let standard = format_log("", "TIME,ADDRESS,CLUSTER,RTT");
    let (code, table, stderr) = run_learn(&fixture, &["--recent", "10m", "-"], standard.as_bytes());
    assert!(code == 0 && stderr.contains("\n  SG cannot reach sin (12 networks)\n"), "{stderr}");
    assert!(!stderr.contains("skipped") && !stderr.contains("warning"), "{stderr}");

    for log in [
        standard.to_uppercase(),
        format_log("", "TIME ADDRESS CLUSTER RTT"),
        format_log("", "Jan  5 00:00:00 lb haproxy[9]: TIME,ADDRESS,CLUSTER,RTT"),
        format_log("client_ip;rtt_us;cluster;time\n", "ADDRESS;RTT;CLUSTER;TIME"),
        format_log("", r#"{"time":TIME,"remote_addr":"ADDRESS","cluster":"CLUSTER","tcpinfo_rtt":"RTT"}"#),
        format_log("", r#"{"log":"TIME,ADDRESS,CLUSTER,RTT\n"}"#),
        format_log("", "time=TIME remote_addr=ADDRESS cluster=CLUSTER rtt=RTT"),
    ] {
        assert_eq!(run_learn(&fixture, &["--recent", "10m", "-"], log.as_bytes()).1, table, "{log}");
    }

    // Frankfurt receives the reports.
    let (own, received): (Vec<&str>, Vec<&str>) =
        standard.split_inclusive('\n').partition(|line| line.contains(",sin,2"));
    fixture.write_file("sin.log", &own.concat());
    let (_, assigned, stderr) =
        run_learn(&fixture, &["--recent", "10m", "sin=sin.log", "fra=-"], received.concat().as_bytes());
    assert!(assigned == table && !stderr.contains("warning"), "{stderr}");

    let (_, table, stderr) = run_learn(&fixture, &["-"], standard.as_bytes());
    assert!(stderr.contains("skipped 30 lines with a timeout\n") && !table.contains("timeout"), "{stderr}");
    let untimed = format_log("", "ADDRESS,CLUSTER,RTT") + "11.0.10.7,timeout\n";
    let (_, _, stderr) = run_learn(&fixture, &["--recent", "10m", "fra=-"], untimed.as_bytes());
    assert!(stderr.contains("skipped 30 lines with a timeout but no usable timestamp"), "{stderr}");
    assert!(stderr.contains("skipped 1 line with a timeout but no cluster name"), "{stderr}");
}

#[test]
fn unreachable_cluster_appears_in_status_and_explain_until_the_table_changes() {
    let fixture = fixture_with_rtt_table();
    let server = fixture.start_warm_server();
    let install_table = |log: &str| {
        let (code, _, stderr) =
            run_learn(&fixture, &["--recent", "10m", "--output", "rtt.csv", "-"], log.as_bytes());
        assert_eq!(code, 0, "{stderr}");
        server.cli_stdout(&["reload"]);
    };
    let explain = |client| server.cli_stdout(&["explain", "play.live.example.com", "--client", client]);
    let blocked: String = blocked_path_lines().iter().map(|fields| fields.join(",") + "\n").collect();

    install_table(&blocked);
    assert_eq!(resolve_play(&server, SINGAPORE), ["203.0.113.11"]);
    assert!(explain(SINGAPORE).contains("unreachable for this client"), "{}", explain(SINGAPORE));
    assert!(!explain(GERMANY).contains("for this client"), "{}", explain(GERMANY));
    let status = server.cli_stdout(&["status", "--format", "text"]);
    assert!(status.contains("SG cannot reach sin"), "{status}");

    install_table(&blocked.replace("timeout", "9000"));
    assert_eq!(resolve_play(&server, SINGAPORE), ["192.0.2.11"]);
    assert!(
        fetch_status(&server)["clusters"]
            .as_array()
            .unwrap()
            .iter()
            .all(|cluster| cluster["path_trouble"].is_null())
    );
}

#[test]
fn old_logs_and_a_clock_that_is_ahead_are_reported() {
    let fixture = fixture_with_rtt_table();
    let old = rtt_log_lines(1).concat();
    let warnings = |args: &[&str], log: &str| run_learn(&fixture, args, log.as_bytes()).2;

    assert!(warnings(&["--recent", "10m", "-"], &old).contains("warning: the newest log line is 1 day old"));
    assert!(!warnings(&["--recent", "24h", "-"], &old).contains("warning"));
    assert!(!warnings(&["-"], &old).contains("warning"));

    let ahead = format!("{old}{},11.0.10.7,sin,300000\n", unix_now_secs() + 1830);
    assert!(warnings(&["--recent", "10m", "-"], &ahead).contains("warning: `-` has timestamps at least "));
}
