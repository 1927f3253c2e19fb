//! Tests failover within one TTL with real servers. nginx nodes in network namespaces fail in every way at
//! random times while steerdns answers queries. Every failed address must be removed from responses in time,
//! and no answer may be wrong or lost.
//!
//! Requires nginx with its RTMP module. Link failures and packet loss also require network namespaces (root,
//! or unprivileged user namespaces). `STEERDNS_LONG=1` runs longer; `STEERDNS_SEED=7` changes which nodes
//! fail and when.

mod client;
mod nodes;
mod report;

use crate::support::nginx;
use std::env;
use std::fmt::Write as _;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use crate::support::netns::{NetworkMode, run_in_namespaces};
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::{ServerProcess, wait_until};
use crate::support::stall_detector::StallDetector;
use client::{AnswerTracker, CLUSTERS, SERVICES, TTL_SECS, country_prefixes, spawn_query_threads};
use nodes::{CERTIFICATE_NAME, FailureMode, NginxNode, ServicePorts};
use report::{FailoverReport, RemovalMeasurement};

/// The number of nodes per cluster.
const NODES: usize = 2;
/// The minimum number of queries.
const MIN_QUERIES: u64 = 200_000;
/// An address counts as removed if no answer has contained it for this long. Each address is requested
/// several hundred times in this period.
const REMOVED_AFTER: Duration = Duration::from_secs(1);
/// The packet loss in each direction during the lossy phase.
const LOSS_PERCENT: u8 = 5;

/// The number of failure rounds and the duration of the lossy phase.
struct TestLength {
    rounds: usize,
    lossy_duration: Duration,
}

impl TestLength {
    fn from_env() -> TestLength {
        match env::var("STEERDNS_LONG").as_deref() {
            Ok("1") => TestLength { rounds: 64, lossy_duration: Duration::from_secs(600) },
            _ => TestLength { rounds: 10, lossy_duration: Duration::from_secs(40) },
        }
    }
}

#[test]
fn failed_nodes_are_removed_in_time_and_no_answer_is_wrong_or_lost() {
    run_in_namespaces(run_failover_test);
}

fn run_failover_test(mode: NetworkMode) {
    if !nginx::is_installed() {
        return;
    }
    let length = TestLength::from_env();
    let seed = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SeededRng::from_state(seed);
    let ports = ServicePorts::allocate();
    let count = (CLUSTERS.len() * NODES) as u8;
    let nodes: Vec<_> = (0..count).map(|number| NginxNode::start(number, mode, ports)).collect();
    let dir = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(&write_config(dir.path(), &nodes, ports));
    let addresses = nodes
        .iter()
        .zip(0..)
        .flat_map(|(node, index)| node.addresses.iter().map(move |ip| (*ip, index / NODES)));
    let tracker = Arc::new(AnswerTracker::new(addresses.collect()));
    let start = Instant::now();
    let overflowed = receive_buffer_errors();
    let query_threads = spawn_query_threads(&tracker, server.addresses[0], &mut rng);
    let mut fixture = FailoverFixture {
        nodes,
        tracker,
        server,
        stall_detector: StallDetector::start(),
        report: FailoverReport::default(),
    };
    let all: Vec<_> = (0..fixture.nodes.len()).collect();
    fixture.wait_until_restored(&all, start);

    if mode == NetworkMode::Namespaces {
        fixture.run_lossy_phase(length.lossy_duration);
    }
    let mut picker = FailureModePicker { remaining: Vec::new(), mode };
    for round in 0..length.rounds {
        // Every fourth round fails an entire cluster; the others fail one node per cluster.
        let failed_cluster = (round % 4 == 3).then(|| rng.next_below(CLUSTERS.len()));
        let victims: Vec<_> = match failed_cluster {
            Some(cluster) => (0..NODES).map(|node| cluster * NODES + node).collect(),
            None => (0..CLUSTERS.len()).map(|cluster| cluster * NODES + rng.next_below(NODES)).collect(),
        };
        let victims = victims.into_iter().map(|node| (node, picker.pick_next(&mut rng))).collect();
        fixture.run_round(victims, failed_cluster, &mut rng);
    }
    wait_until("enough queries have been sent", || fixture.tracker.queries_sent() >= MIN_QUERIES);

    let counters = fixture.tracker.stop_threads(query_threads);
    let overflowed = receive_buffer_errors() - overflowed;
    let dropped = fixture.server.metric("steerdns_udp_kernel_drops_total") as u64;
    let elapsed = start.elapsed();
    println!("{}", fixture.report);
    println!(
        "{} queries in {:.0}s: {} wrong, {} lost; RcvbufErrors rose by {overflowed}, SO_RXQ_OVFL reports {dropped}; seed {seed}",
        counters.sent,
        elapsed.as_secs_f64(),
        counters.wrong,
        counters.lost,
    );
    assert_eq!(counters.wrong, 0, "{:#?}", counters.messages);
    assert!(counters.lost <= overflowed.max(dropped), "more queries were lost than the kernel dropped");
    fixture.report.assert_in_time();
    fixture.assert_metrics_match_failures();
    assert_eq!(fixture.server.stop().code(), Some(0));
}

/// Yields all failure modes equally often, in random order.
struct FailureModePicker {
    remaining: Vec<FailureMode>,
    mode: NetworkMode,
}

impl FailureModePicker {
    fn pick_next(&mut self, rng: &mut SeededRng) -> FailureMode {
        if self.remaining.is_empty() {
            let possible = if self.mode == NetworkMode::Namespaces { 4 } else { 2 };
            self.remaining = FailureMode::ALL[..possible].to_vec();
            rng.shuffle(&mut self.remaining);
        }
        self.remaining.pop().expect("just filled")
    }
}

/// The nodes, the server under test, and the measurements.
struct FailoverFixture {
    nodes: Vec<NginxNode>,
    tracker: Arc<AnswerTracker>,
    server: ServerProcess,
    stall_detector: StallDetector,
    report: FailoverReport,
}

impl FailoverFixture {
    /// Fails each of `victims` at a random time within one second, waits until all are removed from
    /// responses, and restores them. `failed_cluster` is the cluster that loses all its nodes, if any.
    fn run_round(
        &mut self,
        victims: Vec<(usize, FailureMode)>,
        failed_cluster: Option<usize>,
        rng: &mut SeededRng,
    ) {
        let mut schedule: Vec<_> = victims
            .into_iter()
            .map(|victim| (Duration::from_micros(rng.next_u64_below(1_000_000)), victim))
            .collect();
        schedule.sort_unstable();
        let set_cluster_down = |tracker: &AnswerTracker, is_down| {
            if let Some(cluster) = failed_cluster {
                tracker.cluster_down[cluster].store(is_down, Ordering::SeqCst);
            }
        };
        set_cluster_down(&self.tracker, true);
        let start = Instant::now();
        let mut failed = Vec::new();
        for (delay, (node, failure)) in schedule {
            thread::sleep((start + delay).saturating_duration_since(Instant::now()));
            failed.push((node, failure, Instant::now()));
            self.nodes[node].inject_failure(failure);
        }
        for (node, failure, failed_at) in &failed {
            self.wait_until_removed(*node, *failure, *failed_at);
        }
        let restored_at = Instant::now();
        for (node, failure, _) in &failed {
            self.nodes[*node].repair(*failure);
        }
        let nodes: Vec<_> = failed.iter().map(|(node, ..)| *node).collect();
        self.wait_until_restored(&nodes, restored_at);
        set_cluster_down(&self.tracker, false);
    }

    /// Waits until no service's answers contain an address of `node`, and records the removal times.
    fn wait_until_removed(&mut self, node: usize, failure: FailureMode, failed_at: Instant) {
        for (service, address) in self.service_addresses(node) {
            let last = || self.tracker.last_seen(service, address).expect("the address was in rotation");
            let description =
                format!("{address} ({}) is removed from {}", failure.label(), SERVICES[service]);
            wait_until(&description, || last().max(failed_at).elapsed() >= REMOVED_AFTER);
            let (last, cached) = (
                last().max(failed_at),
                self.tracker.cache_expiry(service, address).unwrap_or(failed_at).max(failed_at),
            );
            self.report.measurements.push(RemovalMeasurement {
                failure,
                check: SERVICES[service],
                address,
                removal: last - failed_at,
                cache_expiry: cached - failed_at,
                stalled: self.stall_detector.stall_time(failed_at, last),
            });
        }
    }

    /// Waits until every service has answered with every address of `nodes` after `since`.
    fn wait_until_restored(&self, nodes: &[usize], since: Instant) {
        for (service, address) in nodes.iter().flat_map(|node| self.service_addresses(*node)) {
            let description = format!("{address} is in rotation for {}", SERVICES[service]);
            wait_until(&description, || {
                self.tracker.last_seen(service, address).is_some_and(|last| last > since)
            });
        }
    }

    /// Returns all pairs of a service index and an address of `node`.
    fn service_addresses(&self, node: usize) -> Vec<(usize, IpAddr)> {
        let addresses = &self.nodes[node].addresses;
        (0..SERVICES.len()).flat_map(|service| addresses.iter().map(move |ip| (service, *ip))).collect()
    }

    /// Drops packets in both directions at every node for `duration`. Nodes may become suspect, but none may
    /// be marked down.
    fn run_lossy_phase(&mut self, duration: Duration) {
        let suspects = || self.transitions_to("suspect");
        let before = (suspects(), self.transitions_to("down"));
        for node in &self.nodes {
            node.netns().set_packet_loss(LOSS_PERCENT);
        }
        thread::sleep(duration);
        for node in &self.nodes {
            node.netns().stop_dropping();
        }
        let (suspects, failures) = (suspects() - before.0, self.transitions_to("down") - before.1);
        let targets = self.nodes.len() * self.service_addresses(0).len();
        let hours = duration.as_secs_f64() / 3600.0 * targets as f64;
        self.report.notes.push(format!(
            "{LOSS_PERCENT}% packet loss each way for {}s, {hours:.2} address-hours: {suspects} transitions to suspect, {failures} false positives",
            duration.as_secs(),
        ));
        assert!(suspects > 0.0, "packet loss made no node suspect");
        let log = self.server.log_entries();
        let last = log.iter().rev().filter(|line| line["verdict"] == "down");
        let causes: Vec<_> = last.take(failures as usize).map(|line| line["cause"].to_string()).collect();
        assert_eq!(failures, 0.0, "false positives: {causes:?}");
    }

    /// Returns the server's count of health transitions to `verdict`.
    fn transitions_to(&self, verdict: &str) -> f64 {
        self.server.metric_sum_with_label("steerdns_health_transitions_total", &format!("to=\"{verdict}\""))
    }

    /// Asserts that the server's metrics and log match the injected failures.
    fn assert_metrics_match_failures(&self) {
        let failures = self.report.measurements.len() as f64;
        assert_eq!(self.transitions_to("down"), failures, "failures in the server's metrics");
        assert_eq!(self.server.metric("steerdns_death_to_removal_seconds_count"), failures);
        // The server only knows that a node failed between the last successful probe and the first failed
        // one.
        let sum = |histogram: &str| self.server.metric(&format!("{histogram}_sum")) / failures;
        let removal: Duration = self.report.measurements.iter().map(|measurement| measurement.removal).sum();
        let (removal, tolerance) = (removal.as_secs_f64() / failures, 0.1);
        let (from, to) = (sum("steerdns_removal_seconds"), sum("steerdns_death_to_removal_seconds"));
        println!(
            "mean time from failure to removal: {removal:.2}s; the server's metrics: {from:.2}s to {to:.2}s"
        );
        assert!(
            from - tolerance <= removal && removal <= to + tolerance,
            "the server's metrics disagree with the measured removal time"
        );
        let logged = self.server.log_entries().iter().filter(|line| line["verdict"] == "down").count();
        assert_eq!(logged as f64, failures, "failures in the server's log");
    }
}

/// Returns the number of UDP datagrams that the kernel dropped because receive buffers were full.
fn receive_buffer_errors() -> u64 {
    let text = fs::read_to_string("/proc/net/snmp").unwrap();
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("Udp: "));
    let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
    let index = names.split(' ').position(|name| name == "RcvbufErrors").unwrap();
    values.split(' ').nth(index).unwrap().parse().unwrap()
}

/// Writes a typical configuration and returns the path of steerdns.toml. Checks use their defaults, but have
/// no hold-down.
fn write_config(directory: &Path, nodes: &[NginxNode], ports: ServicePorts) -> PathBuf {
    let write_file = |name: &str, text: &str| fs::write(directory.join(name), text).unwrap();
    fs::create_dir(directory.join("zones")).unwrap();
    write_file(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\ngeofeeds = [\"own.csv\"]\n[admin]\nlisten = \"127.0.0.1:0\"\n",
    );
    let feed = CLUSTERS.iter().zip(0..).flat_map(|((_, country, _), cluster)| {
        country_prefixes(cluster).map(|network| format!("{network},{country},,,\n"))
    });
    write_file("own.csv", &feed.collect::<String>());
    write_file("roots.pem", &nodes.iter().map(|node| &*node.roots).collect::<String>());
    let mut clusters = format!(
        "[check.http]\nkind = \"http\"\nport = {}\nexpect = {{ body = \"alive\" }}\nhold_down = \"0s\"\n\
         [check.https]\nkind = \"https\"\nport = {}\nsni = \"{CERTIFICATE_NAME}\"\nroots = \"../roots.pem\"\nhold_down = \"0s\"\n\
         [check.rtmp]\nkind = \"rtmp\"\nport = {}\nhold_down = \"0s\"\n",
        ports.http, ports.https, ports.rtmp,
    );
    let locations = ["[1.35, 103.82]", "[50.11, 8.68]", "[39.04, -77.49]"];
    for (((key, ..), location), index) in CLUSTERS.iter().zip(locations).zip(0..) {
        write!(clusters, "[cluster.{key}]\nplace = {location}\nramp = \"0s\"\n[cluster.{key}.node]\n")
            .unwrap();
        for (node, number) in nodes[index * NODES..][..NODES].iter().zip(1..) {
            writeln!(
                clusters,
                "{key}-{number} = {:?}",
                node.addresses.iter().map(ToString::to_string).collect::<Vec<_>>()
            )
            .unwrap();
        }
    }
    clusters += "[policy.everywhere]\n";
    write_file("zones/clusters.toml", &clusters);
    let ipv6 = nodes[0].addresses.iter().any(IpAddr::is_ipv6);
    let service = |name: &&str| {
        let family = if ipv6 { "" } else { "ipv6 = \"off\"\n" };
        format!(
            "[service.{name}]\npolicy = \"everywhere\"\ncheck = \"{name}\"\nttl = \"{TTL_SECS}s\"\n{family}"
        )
    };
    write_file("zones/live.example.com.toml", &SERVICES.iter().map(service).collect::<String>());
    write_file(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    directory.join("steerdns.toml")
}
