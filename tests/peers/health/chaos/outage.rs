//! Tests status reporting in a fleet of three nameservers on loopback. A rollout stops halfway, so one server
//! lacks a cluster in which a node fails. Then 400 nodes fail at once, and an operator drains a cluster.

use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use super::observer::StatusObserver;
use super::oracle::{
    ActualProblem, REPORT_DEADLINE, ReportEvaluation, ReportSource, ReportingError, evaluate_reports,
};
use super::{ALERT_DEADLINE, ALERT_TIMING, ZONE};
use crate::fleet::{FleetStatus, StopGuard};
use crate::support::countries;
use crate::support::fixture::MockBackend;
use crate::support::ports::free_port;
use crate::support::server_process::{POLL_INTERVAL, ServerProcess, run_steerdns, wait_until_with_details};
use crate::support::stall_detector::StallDetector;

const SERVERS: usize = 3;
/// The number of clusters. Each has one node that stays up and 29 that fail, 406 in total.
const CLUSTERS: usize = 14;
const FAILING_PER_CLUSTER: usize = 29;
/// The cluster that one server temporarily lacks. Its node `lone` fails during that time.
const MISSING_CLUSTER: usize = 5;
/// How long each problem lasts.
const PROBLEM_DURATION: Duration = Duration::from_secs(20);
/// How long the servers are observed after the last problem.
const FINAL_OBSERVATION: Duration = Duration::from_secs(20);

/// The listeners behind all nodes. Nodes that fail together share a listener.
struct NodeListeners {
    healthy: MockBackend,
    failing: MockBackend,
    lone: MockBackend,
}

/// Runs the partial rollout and the mass outage, and evaluates what each server reports.
pub(crate) fn run_scenario() -> ReportEvaluation {
    let (dir, stall_detector) = (tempfile::tempdir().unwrap(), StallDetector::start());
    let mut nodes = NodeListeners {
        healthy: MockBackend::start(),
        failing: MockBackend::start(),
        lone: MockBackend::start(),
    };
    let probe_addrs = [nodes.healthy.address, nodes.failing.address, nodes.lone.address];
    let configs = create_fleet(dir.path(), &probe_addrs);
    let servers: Vec<ServerProcess> = configs.iter().map(|config| ServerProcess::start(config)).collect();
    let start = Instant::now();
    let observers: Vec<StatusObserver> =
        configs.iter().map(|config| StatusObserver::new(config, start)).collect();
    for (server, observer) in servers.iter().zip(&observers) {
        let status = || server.cli_stdout(&["status", "--format", "json"]);
        let is_in_sync = || FleetStatus::parse(&status()).is_in_sync(SERVERS);
        wait_until_with_details("the fleet is in sync", is_in_sync, || {
            server.cli_stdout(&["status", "--fleet"])
        });
        observer.wait_until_healthy();
    }
    let stop = AtomicBool::new(false);
    let now = || start.elapsed();
    let roll_out = |omitted| {
        write_clusters(&configs[0].with_file_name("zones"), &probe_addrs, omitted);
        servers[0].cli_stdout(&["reload"]);
    };
    let (lone, outage, drain_delay) = thread::scope(|scope| {
        let _end = StopGuard(&stop);
        observers.iter().for_each(|observer| _ = scope.spawn(|| observer.poll_until_stopped(&stop)));
        roll_out(Some(MISSING_CLUSTER));
        nodes.lone.close();
        let since = now();
        thread::sleep(PROBLEM_DURATION);
        nodes.lone.open();
        let lone = [since, now()];
        roll_out(None);
        thread::sleep(PROBLEM_DURATION / 2);

        nodes.failing.close();
        let since = now();
        thread::sleep(PROBLEM_DURATION / 2);
        let drained_at = now();
        servers[0].cli_stdout(&["drain", "c01", "--why", "a test"]);
        let has_drain = |server: &ServerProcess| server.cli_stdout(&["overrides"]).contains("c01");
        while !servers.iter().all(has_drain) && now() < drained_at + PROBLEM_DURATION {
            thread::sleep(POLL_INTERVAL);
        }
        let drain_delay = now() - drained_at;
        thread::sleep(PROBLEM_DURATION / 2);
        nodes.failing.open();
        let outage = [since, now()];
        servers[0].cli_stdout(&["clear", "c01"]);
        thread::sleep(FINAL_OBSERVATION);
        (lone, outage, drain_delay)
    });
    let stalled = |from, to| stall_detector.stall_time(start + from, start + to);
    println!("with 400 nodes down, a drain reached all nameservers in {drain_delay:.1?}");
    let mut evaluation = ReportEvaluation::default();
    if drain_delay > REPORT_DEADLINE + stalled(outage[0], outage[1]) {
        let message = "a drain did not reach all nameservers in time".into();
        evaluation.findings.push(ReportingError { time: outage[0], source: ReportSource::Status, message });
    }
    for (server, observer) in observers.iter().enumerate() {
        let mut problems = vec![ActualProblem::new(
            "400 nodes down in a fleet",
            outage[0],
            outage[1],
            &["doomed-", "nodes are down or partially down"],
        )];
        // The server without the cluster does not know the node.
        let partial_rollout =
            ActualProblem::new("node down during a partial rollout", lone[0], lone[1], &["c05 lone"]);
        problems.push(ActualProblem { is_required: server != 0, ..partial_rollout });
        evaluation.merge(
            &format!("ns{}", server + 1),
            evaluate_reports(&problems, &observer.observations(), ALERT_DEADLINE, stalled),
        );
    }
    evaluation
}

/// Writes the configuration of each nameserver and joins them into a fleet. Returns the paths of their
/// steerdns.toml files.
fn create_fleet(directory: &Path, probe_addrs: &[SocketAddr; 3]) -> Vec<PathBuf> {
    fs::write(directory.join(countries::DATABASE_FILE), countries::build_database()).unwrap();
    let ports: Vec<SocketAddr> = (0..SERVERS).map(|_| free_port()).collect();
    let configs: Vec<PathBuf> = (0..SERVERS)
        .map(|server| {
            let server_dir = directory.join(format!("ns{}", server + 1));
            fs::create_dir_all(server_dir.join("zones")).unwrap();
            write_clusters(&server_dir.join("zones"), probe_addrs, None);
            fs::write(server_dir.join("zones/live.example.com.toml"), "[service.play]\npolicy = \"near\"\n")
                .unwrap();
            fs::write(server_dir.join("zones/live.example.com.zone"), ZONE).unwrap();
            let peers = if server == 0 { String::new() } else { format!("peers = [\"{}\"]\n", ports[0]) };
            let text = format!(
                "listen = [\"127.0.0.1:0\"]\n{ALERT_TIMING}[geoip]\nbuiltin = 'countries'\ndatabases = [\"../{}\"]\n\
                 [fleet]\nname = \"ns{}\"\nregion = \"r{server}\"\nlisten = \"{}\"\n{peers}",
                countries::DATABASE_FILE,
                server + 1,
                ports[server]
            );
            let config = server_dir.join("steerdns.toml");
            fs::write(&config, text).unwrap();
            config
        })
        .collect();
    let run = |args: &[&str], server: usize| {
        let output = run_steerdns(args, &configs[server]);
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run(&["fleet", "init"], 0);
    for server in 1..SERVERS {
        let invitation = run(&["fleet", "add", &format!("ns{}", server + 1)], 0);
        run(&["fleet", "join", invitation.trim()], server);
    }
    configs
}

/// Writes clusters.toml without the cluster `omitted`.
fn write_clusters(zones: &Path, [healthy, failing, lone]: &[SocketAddr; 3], omitted: Option<usize>) {
    let mut text = String::from(
        "[check.port]\nkind = \"tcp\"\nport = 1\ninterval = \"5s\"\nfall = 3\nrise = 1\n[policy.near]\n",
    );
    for cluster in (0..CLUSTERS).filter(|cluster| Some(*cluster) != omitted) {
        let key = format!("c{cluster:02}");
        writeln!(text, "[cluster.{key}]\nplace = [{cluster}, 0]\ncheck = \"port\"\n[cluster.{key}.node]")
            .unwrap();
        let failing_nodes =
            (0..FAILING_PER_CLUSTER).map(|number| (format!("doomed-{number}"), number + 10, failing));
        let lone = (cluster == MISSING_CLUSTER).then(|| ("lone".into(), 2, lone));
        for (node, host, probe) in failing_nodes.chain(lone).chain([("living".into(), 1, healthy)]) {
            let address = format!("198.18.{cluster}.{host}");
            writeln!(text, "{node} = {{ addresses = [\"{address}\"], probe = [\"{probe}\"] }}").unwrap();
        }
    }
    fs::write(zones.join("clusters.toml"), text).unwrap();
}
