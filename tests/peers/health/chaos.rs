//! Chaos test of a running server. It injects several incidents at a time while other threads poll the
//! status: releases and rollbacks, crashes, hangs, errors, partial failures, stale playlists, flapping nodes,
//! a flapping cluster, link failures, an accidental drain, reloads and an emptied file. Every second it
//! checks each viewer's answer, and compares `status`, the dashboard and the alerts with the actual problems.
//! Afterward it compares `steerdns report` with the actual events.
//!
//! Part of the `peers` tier. With `STEERDNS_LONG=1` it takes ten minutes; `STEERDNS_SEED=7` selects another
//! schedule.

mod backends;
mod ground_truth;
mod observer;
mod oracle;
mod outage;
mod report;
mod schedule;
mod uplink;
mod viewers;

use std::env;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use steerdns_core::base::time::format_rfc3339;
use steerdns_io::clock::unix_now;

use self::backends::{CLUSTERS, MockBackends, NODES, node_address};
use self::ground_truth::derive_problems;
use self::observer::StatusObserver;
use self::oracle::evaluate_reports;
use self::report::ChaosLog;
use self::schedule::{ChaosEvent, FLAPPING_CLUSTER, generate_schedule};
use self::viewers::{AnswerError, DrainTracker, SimulatedViewers};
use crate::support::fixture::fetch_status;
use crate::support::mock_webhook::MockWebhook;
use crate::support::netns::{NetworkMode, run_in_namespaces};
use crate::support::ports::free_port;
use crate::support::report_skipped;
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{ServerProcess, run_steerdns, wait_until};

/// The location of each cluster, and a country whose viewers are nearest to it.
const LOCATIONS: [(&str, &str); CLUSTERS] = [
    ("[1.35, 103.82]", "SG"),
    ("[50.11, 8.68]", "DE"),
    ("[39.04, -95.0]", "US"),
    ("[-23.55, -46.63]", "BR"),
    ("[-26.2, 28.05]", "ZA"),
    ("[-33.87, 151.21]", "AU"),
    ("[35.68, 139.69]", "JP"),
    ("[19.08, 72.88]", "IN"),
];
/// The file that the test empties. Its zone has the same services as the other zone.
const SECOND_ZONE_FILE: &str = "zones/more.example.com.toml";
const SERVICES: &str = "[service.play]\npolicy = \"near\"\nttl = \"20s\"\n\
                        [service.stream]\npolicy = \"near\"\nttl = \"20s\"\ncheck = \"stream\"\n";
/// The alert timing settings.
const ALERT_TIMING: &str = "[alert]\nhold = \"1s\"\ngroup_wait = \"1s\"\nresolve_after = \"1s\"\n";
/// The time within which an alert must fire: `hold` plus `group_wait` plus 10 s.
const ALERT_DEADLINE: Duration = Duration::from_secs(12);
const ZONE: &str = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
/// The number of threads that read `/status` in a loop.
const STATUS_READERS: usize = 2;

#[test]
fn viewers_stay_in_their_nearest_cluster_while_it_has_a_working_node() {
    if env::var("STEERDNS_REQUIRE_PEERS").is_err() {
        report_skipped("runs only in `./check release`");
        return;
    }
    let seconds = if env::var("STEERDNS_LONG").as_deref() == Ok("1") { 600 } else { 130 };
    let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let events = generate_schedule(Duration::from_secs(seconds), &mut SeededRng::from_state(seed));
    let backends = MockBackends::start(free_port().port());
    let dir = tempfile::tempdir().unwrap();
    let hook = MockWebhook::start(&[]);
    let config = write_config(dir.path(), backends.port, hook.address);
    let server = ServerProcess::start(&config);
    wait_until("all nodes are up", || {
        let status = fetch_status(&server);
        let clusters = status["clusters"].as_array().unwrap().iter();
        let targets = clusters.flat_map(|cluster| cluster["targets"].as_array().unwrap());
        targets.filter(|target| target["verdict"] == "up").count() == 2 * CLUSTERS * NODES
    });
    let mut viewers = SimulatedViewers::new(server.addresses[0]);

    let (drains, stop, start) = (DrainTracker::default(), AtomicBool::new(false), Instant::now());
    let start_unix_time = unix_now();
    let (observer, applied) = (StatusObserver::new(&server.config, start), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        scope.spawn(|| observer.poll_until_stopped(&stop));
        for _ in 0..STATUS_READERS {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    server.admin_get("/status");
                }
            });
        }
        scope.spawn(|| {
            let mut generation = 0;
            for (time, event) in events {
                thread::sleep((start + time).saturating_duration_since(Instant::now()));
                let run = |args: &[&str]| {
                    let output = server.run_cli(args);
                    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
                };
                // Matches the cluster under any of its names.
                let selector = |cluster: usize| format!("c{cluster}-*");
                // A file change takes effect only when the server has read the file.
                let (time, is_reload) =
                    (start.elapsed(), matches!(event, ChaosEvent::EmptyFile | ChaosEvent::RestoreFile));
                match event {
                    ChaosEvent::SetState(cluster, node, state) => backends.set_state(cluster, node, state),
                    ChaosEvent::Drain(cluster) => {
                        drains.set_drained(cluster, true);
                        run(&["drain", &selector(cluster), "--why", "a mistake"]);
                    }
                    ChaosEvent::Clear(cluster) => {
                        run(&["clear", &selector(cluster)]);
                        drains.set_drained(cluster, false);
                    }
                    ChaosEvent::Rename => {
                        generation += 1;
                        write_clusters(dir.path(), backends.port, generation);
                        run(&["reload"]);
                    }
                    // The reload may be rejected.
                    ChaosEvent::EmptyFile => {
                        fs::write(dir.path().join(SECOND_ZONE_FILE), "").unwrap();
                        server.run_cli(&["reload"]);
                    }
                    ChaosEvent::RestoreFile => {
                        fs::write(dir.path().join(SECOND_ZONE_FILE), SERVICES).unwrap();
                        run(&["reload"]);
                    }
                }
                applied.lock().unwrap().push((if is_reload { start.elapsed() } else { time }, event));
            }
        });
        for second in 0..seconds {
            thread::sleep((start + Duration::from_secs(second)).saturating_duration_since(Instant::now()));
            viewers.query_and_check(&backends, &drains, start);
        }
        stop.store(true, Ordering::Relaxed);
    });
    let (applied, end) = (applied.into_inner().unwrap(), start.elapsed());
    assert_eq!(server.stop().code(), Some(0));
    let problems = derive_problems(&applied, end);
    let stalled = |from, to| viewers.stall_detector().stall_time(start + from, start + to);
    let evaluation = evaluate_reports(&problems, &observer.observations(), ALERT_DEADLINE, stalled);
    println!("seed {seed}: {viewers}\n{evaluation}");
    for error in [AnswerError::Empty, AnswerError::DownNode, AnswerError::WrongCluster] {
        assert_eq!(viewers.seconds_with_error(error), 0, "{error:?}: {viewers}");
    }
    assert!(evaluation.findings.is_empty(), "see the findings printed above");

    let report = |format: &str| {
        run_steerdns(&["report", "--since", &format_rfc3339(start_unix_time), "--format", format], &config)
            .stdout
    };
    let markdown = String::from_utf8(report("markdown")).unwrap();
    println!("{}", markdown.split("\n## ").next().unwrap());
    let summaries = hook
        .wait_for_requests(0)
        .iter()
        .map(|request| request.body["summary"].as_str().unwrap().to_owned())
        .collect();
    let chaos_log = ChaosLog {
        start_unix_time,
        end,
        events: &applied,
        answers: &viewers.answers,
        notifications: summaries,
        stalled: &stalled,
    };
    let json_report: Value = serde_json::from_slice(&report("json")).unwrap();
    let disagreements = chaos_log.find_discrepancies(&json_report);
    assert!(disagreements.is_empty(), "{markdown}\n{}", disagreements.join("\n"));
    for section in ["failures", "moves", "changes", "notifications"] {
        let mut truncated = json_report.clone();
        truncated[section]
            .as_array_mut()
            .unwrap()
            .truncate(json_report[section].as_array().unwrap().len() / 2);
        assert!(
            !chaos_log.find_discrepancies(&truncated).is_empty(),
            "removing half of the {section} went undetected"
        );
    }
}

#[test]
fn servers_never_report_healthy_during_uplink_loss_or_a_mass_outage() {
    if env::var("STEERDNS_REQUIRE_PEERS").is_err() {
        report_skipped("runs only in `./check release`");
        return;
    }
    run_in_namespaces(|mode| {
        // The two scenarios can run concurrently, because neither takes measurements.
        let evaluation = thread::scope(|scope| {
            let uplink = (mode == NetworkMode::Namespaces).then(|| scope.spawn(uplink::run_scenario));
            let mut evaluation = outage::run_scenario();
            if let Some(uplink) = uplink {
                evaluation.merge("uplink", uplink.join().unwrap());
            }
            evaluation
        });
        println!("{evaluation}");
        assert!(evaluation.findings.is_empty(), "see the findings printed above");
    });
}

/// Writes the configuration to `directory` and returns the path of steerdns.toml. Nodes listen on `port`;
/// alerts go to the webhook at `hook`.
fn write_config(directory: &Path, port: u16, hook: SocketAddr) -> PathBuf {
    let write_file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    write_file(
        "steerdns.toml",
        &format!(
            "listen = [\"127.0.0.1:0\"]\n{ALERT_TIMING}[geoip]\ngeofeeds = [\"own.csv\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n\
             [alert.to.chat]\nkind = \"webhook\"\nurl = \"http://{hook}/\"\nseverity = \"warning\"\n"
        ),
    );
    let feed = LOCATIONS
        .iter()
        .enumerate()
        .map(|(index, (_, country))| format!("11.{}.0.0/12,{country},,,\n", index * 16));
    write_file("own.csv", &feed.collect::<String>());
    write_clusters(directory, port, 0);
    for (services, records) in [
        ("zones/live.example.com.toml", "zones/live.example.com.zone"),
        (SECOND_ZONE_FILE, "zones/more.example.com.zone"),
    ] {
        write_file(services, SERVICES);
        write_file(records, ZONE);
    }
    directory.join("steerdns.toml")
}

/// Writes clusters.toml, with `generation` as the suffix of all names. [`FLAPPING_CLUSTER`] keeps its names
/// and its check, because flap detection depends on them.
fn write_clusters(directory: &Path, port: u16, generation: u32) {
    let check = |key: &str| format!("[check.edge-{key}]\nkind = \"http\"\nport = {port}\n");
    let mut text = check("old") + &check(&generation.to_string());
    writeln!(text, "[check.stream]\nkind = \"hls\"\npath = \"/live.m3u8\"\nport = {port}").unwrap();
    for (cluster, (location, _)) in LOCATIONS.iter().enumerate() {
        let suffix = if cluster == FLAPPING_CLUSTER { "old".into() } else { generation.to_string() };
        write!(
            text,
            "[cluster.c{cluster}-{suffix}]\nplace = {location}\ncheck = \"edge-{suffix}\"\nramp = \"0s\"\n"
        )
        .unwrap();
        writeln!(text, "[cluster.c{cluster}-{suffix}.node]").unwrap();
        for node in 0..NODES {
            writeln!(text, "n{node}-{suffix} = [\"{}\"]", node_address(cluster, node)).unwrap();
        }
    }
    text += "[policy.near]\n";
    fs::write(directory.join("zones/clusters.toml"), text).unwrap();
}
