//! Cuts the nameservers' uplink in three ways, with and without canaries. Each server must report the loss
//! and must not report that it is healthy.
//!
//! ```text
//! this namespace: the nodes and the canaries, on lo     ==veth==     namespaces 0 to 2: two nameservers each
//! ```

use std::fs;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use super::observer::StatusObserver;
use super::oracle::{ActualProblem, ReportEvaluation, evaluate_reports, split_keywords};
use super::{ALERT_DEADLINE, ALERT_TIMING};
use crate::fleet::StopGuard;
use crate::support::countries;
use crate::support::netns::{NetNamespace, command_in, run_checked};
use crate::support::programs::ChildProcess;
use crate::support::stall_detector::StallDetector;

/// How long the uplink is down, and how long the servers are observed afterward.
const OUTAGE_DURATION: Duration = Duration::from_secs(22);
const FINAL_OBSERVATION: Duration = Duration::from_secs(16);
/// The port of the nodes and canaries.
const PORT: u16 = 8080;
const NODES: [&str; 4] = ["10.97.1.1", "10.97.1.2", "10.97.2.1", "10.97.2.2"];
const CANARIES: [&str; 3] = ["10.97.9.1", "10.97.9.2", "10.97.9.3"];

/// A kind of uplink failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UplinkFailure {
    /// The network interface is down.
    Interface,
    /// The default route is missing.
    Route,
    /// Packets are dropped upstream.
    Packets,
}

impl UplinkFailure {
    const ALL: [UplinkFailure; 3] = [UplinkFailure::Interface, UplinkFailure::Route, UplinkFailure::Packets];

    fn inject(self, netns: &NetNamespace) {
        match self {
            UplinkFailure::Interface => netns.run_command(&["ip", "link", "set", "eth0", "down"]),
            UplinkFailure::Route => netns.run_command(&["ip", "route", "delete", "default"]),
            UplinkFailure::Packets => netns.drop_all_packets(),
        }
    }

    fn repair(self, netns: &NetNamespace, gateway: &str) {
        match self {
            UplinkFailure::Interface => netns.run_command(&["ip", "link", "set", "eth0", "up"]),
            UplinkFailure::Route => {}
            UplinkFailure::Packets => return netns.stop_dropping(),
        }
        netns.run_command(&["ip", "route", "add", "default", "via", gateway]);
    }

    /// Returns the problems that a server must or may report for this failure between `from` and `until`.
    fn expected_problems(self, has_canaries: bool, from: Duration, until: Duration) -> Vec<ActualProblem> {
        let kind = if has_canaries { "uplink down, with canaries" } else { "uplink down, without canaries" };
        let keywords = ["connectivity: probes cannot be sent", "isolated from the network", "network fault"];
        let mut problems = vec![ActualProblem::new(kind, from, until, &keywords)];
        if self == UplinkFailure::Packets && !has_canaries {
            // From this server's point of view, all nodes are down.
            let down_keywords = ["No healthy nodes", "No node is reachable", "is down", "are down"];
            problems.push(ActualProblem {
                keywords: split_keywords(&down_keywords),
                is_required: false,
                ..ActualProblem::new("", from, until, &[])
            });
        }
        problems
    }
}

/// Cuts all uplinks at once, and evaluates what each server reports.
pub(crate) fn run_scenario() -> ReportEvaluation {
    for address in NODES.iter().chain(&CANARIES) {
        run_checked(&["ip", "address", "add", address, "dev", "lo"]);
    }
    let nodes = TcpListener::bind(("0.0.0.0", PORT)).unwrap();
    thread::spawn(move || nodes.incoming().for_each(drop));
    let (dir, stall_detector) = (tempfile::tempdir().unwrap(), StallDetector::start());
    let namespaces: Vec<NetNamespace> = (0..3).map(NetNamespace::new).collect();
    let gateway = |number: usize| format!("10.99.{number}.1");
    for (number, netns) in namespaces.iter().enumerate() {
        netns.run_command(&["ip", "route", "add", "default", "via", &gateway(number)]);
    }
    let cases: Vec<_> = UplinkFailure::ALL
        .iter()
        .enumerate()
        .flat_map(|(netns, failure)| [(netns, *failure, true), (netns, *failure, false)])
        .collect();
    let mut processes = Vec::new();
    let start = Instant::now();
    let observers: Vec<StatusObserver> = cases
        .iter()
        .map(|(netns, failure, has_canaries)| {
            let directory = dir.path().join(format!("{failure:?}-{has_canaries}"));
            let config = write_config(&directory, *has_canaries);
            let args = [env!("CARGO_BIN_EXE_steerdns"), "serve", "--config", config.to_str().unwrap()];
            let mut serve = command_in(Some(&namespaces[*netns]), &args);
            serve.env_remove("RUST_LOG").stderr(fs::File::create(directory.join("log")).unwrap());
            processes.push(ChildProcess::spawn(serve));
            StatusObserver::new(&config, start)
        })
        .collect();
    for observer in &observers {
        observer.wait_until_healthy();
    }
    let stop = AtomicBool::new(false);
    let [from, until] = thread::scope(|scope| {
        let _end = StopGuard(&stop);
        observers.iter().for_each(|observer| _ = scope.spawn(|| observer.poll_until_stopped(&stop)));
        let from = start.elapsed();
        UplinkFailure::ALL.iter().zip(&namespaces).for_each(|(failure, netns)| failure.inject(netns));
        thread::sleep(OUTAGE_DURATION);
        let until = start.elapsed();
        for (number, (failure, netns)) in UplinkFailure::ALL.iter().zip(&namespaces).enumerate() {
            failure.repair(netns, &gateway(number));
        }
        thread::sleep(FINAL_OBSERVATION);
        [from, until]
    });
    let stalled = |from, to| stall_detector.stall_time(start + from, start + to);
    let mut evaluation = ReportEvaluation::default();
    for ((_, failure, has_canaries), observer) in cases.iter().zip(&observers) {
        let problems = failure.expected_problems(*has_canaries, from, until);
        let canaries = if *has_canaries { "with canaries" } else { "without canaries" };
        evaluation.merge(
            &format!("{failure:?} failure, {canaries}"),
            evaluate_reports(&problems, &observer.observations(), ALERT_DEADLINE, stalled),
        );
    }
    evaluation
}

/// Writes one server's configuration to `directory`, and returns the path of its steerdns.toml.
fn write_config(directory: &Path, has_canaries: bool) -> std::path::PathBuf {
    fs::create_dir_all(directory.join("zones")).unwrap();
    let write_file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    fs::write(directory.join(countries::DATABASE_FILE), countries::build_database()).unwrap();
    // Two servers share a namespace.
    let port = if has_canaries { 5301 } else { 5302 };
    let mut server = format!(
        "listen = [\"127.0.0.1:{port}\"]\n{ALERT_TIMING}[geoip]\nbuiltin = 'countries'\ndatabases = [\"{}\"]\n",
        countries::DATABASE_FILE
    );
    if has_canaries {
        server += &format!("[health]\ncanaries = {:?}\n", CANARIES.map(|canary| format!("{canary}:{PORT}")));
    }
    write_file("steerdns.toml", &server);
    let mut clusters = format!("[check.port]\nkind = \"tcp\"\nport = {PORT}\n[policy.near]\n").into_bytes();
    for (number, nodes) in NODES.chunks(2).enumerate() {
        write!(
            clusters,
            "[cluster.c{number}]\nplace = [{number}, 0]\ncheck = \"port\"\nnode = {{ a = [{:?}], b = [{:?}] }}\n",
            nodes[0], nodes[1]
        )
        .unwrap();
    }
    write_file("zones/clusters.toml", &String::from_utf8(clusters).unwrap());
    write_file("zones/live.example.com.toml", "[service.play]\npolicy = \"near\"\n");
    write_file("zones/live.example.com.zone", super::ZONE);
    directory.join("steerdns.toml")
}
