//! Tests a fleet of five nameservers in three regions, with twelve clusters, under network faults. Packets
//! between regions take 150 ms, and one in twenty is lost. Links are cut, some in one direction only; regions
//! are partitioned; nameservers are killed, frozen and isolated. Meanwhile clients in all regions query all
//! nameservers, and every answer is compared with the expected one.
//!
//! Requires network namespaces (root, or unprivileged user namespaces), which are all removed when the test
//! ends. `STEERDNS_SEED=7` selects other faults.
//!
//! If `STEERDNS_OLDER=/path/of/steerdns` names the binary of an earlier release, the scenario runs again with
//! one nameserver on that release, as in a rolling upgrade.

mod clients;
mod model;
mod network;
mod servers;
mod wan;

use std::env;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clients::{AnswerError, SimulatedClients, query_as_clients};
use model::{
    CLUSTERS, FleetFault, NODES, PROPAGATION_DEADLINE, REGIONS, SERVERS, StateHistory, TTL, cluster_region,
};
use network::FleetNetwork;
use serde_json::Value;
use servers::{FleetServer, client_network, start_fleet};

use crate::support::netns::{NetworkMode, run_in_namespaces};
use crate::support::report_skipped;
use crate::support::seeded_rng::SeededRng;
use crate::support::server_process::wait_until_with_details;
use crate::support::stall_detector::StallDetector;

/// The environment variable with the path of an earlier release's binary.
const OLDER_BINARY_VAR: &str = "STEERDNS_OLDER";
/// The minimum duration of each phase, with or without faults. It is longer than nameservers need to detect a
/// change and converge.
const PHASE_DURATION: Duration = Duration::from_secs(9);
/// A phase has converged once all answers have been correct for this long.
const STABLE_PERIOD: Duration = Duration::from_secs(2);
/// The pause between two queries of the scenario.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[test]
fn clients_get_working_nodes_and_overrides_propagate_under_network_faults() {
    run_in_namespaces(|mode| {
        if mode == NetworkMode::Namespaces {
            run_fleet_test(None);
        }
    });
}

#[test]
fn mixed_version_fleet_passes_the_same_fault_scenario() {
    let Some(older) = env::var_os(OLDER_BINARY_VAR) else {
        return report_skipped(&format!("{OLDER_BINARY_VAR} is not set to an earlier release's binary"));
    };
    run_in_namespaces(|mode| {
        if mode == NetworkMode::Namespaces {
            run_fleet_test(Some(older.into()));
        }
    });
}

/// Runs the scenario and checks all answers. If `older` is given, one nameserver runs that binary.
fn run_fleet_test(older: Option<PathBuf>) {
    let start = Instant::now();
    let seed: u64 = env::var("STEERDNS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = SeededRng::from_state(seed);
    let dir = tempfile::tempdir().unwrap();
    let network = FleetNetwork::new(rng.fork());
    let older = older.map(|binary| ((seed % SERVERS.len() as u64) as usize, binary));
    if let Some((server, binary)) = &older {
        println!("ns{} runs {}", server + 1, binary.display());
    }
    let servers = start_fleet(dir.path(), &network, older);
    wait_until_with_details(
        "all nameservers answer",
        || servers.iter().all(|server| query_as_clients(server.address, 0..1)[0].is_some()),
        String::new,
    );
    let ranked =
        (0..CLUSTERS.len()).map(|client| servers[0].ranked_clusters(&client_network(client))).collect();
    let history = Mutex::new(StateHistory::new());
    let clients =
        SimulatedClients::new(&history, servers.iter().map(|server| server.address).collect(), ranked);
    let stop = AtomicBool::new(false);
    let (clients, stop) = (&clients, &stop);
    let (stall_detector, propagation_times, violations) = (StallDetector::start(), Vec::new(), Vec::new());
    let mut scenario = FleetScenario {
        network,
        servers,
        history: &history,
        clients,
        rng,
        stall_detector,
        propagation_times,
        violations,
    };
    thread::scope(|scope| {
        // Stops the clients even if the scenario panics.
        let _stop_guard = StopGuard(stop);
        scenario.wait_for_convergence("startup");
        for server in 0..SERVERS.len() {
            scope.spawn(move || clients.monitor_server(server, stop));
        }
        scenario.run_all_phases();
    });
    let FleetScenario { mut propagation_times, violations, .. } = scenario;
    propagation_times.sort_unstable();
    println!("{clients}");
    println!(
        "{} overrides propagated in {:?} (median), {:?} (maximum); total time {}s; seed {seed}",
        propagation_times.len(),
        propagation_times[propagation_times.len() / 2],
        propagation_times.last().expect("overrides were set"),
        start.elapsed().as_secs()
    );
    let has_errors = [AnswerError::Empty, AnswerError::DownNode, AnswerError::WrongCluster]
        .iter()
        .any(|error| clients.seconds_with_error(*error) > 0);
    assert!(violations.is_empty() && !has_errors, "{}\n{}", clients.format_log(), violations.join("\n"));
}

/// Sets a stop flag on drop, including during a panic, so that threads waiting for the flag exit.
pub(crate) struct StopGuard<'o>(pub(crate) &'o AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// One nameserver's view of its fleet. It is read from JSON, which unlike the text is stable across releases.
pub(crate) struct FleetStatus {
    /// The number of fleet members, including this nameserver.
    servers: usize,
    unreachable: usize,
    /// The number of reachable members that are missing replicated changes.
    behind: usize,
    /// Whether this nameserver reaches no other member.
    is_alone: bool,
    /// Whether members differ in configuration, GeoIP databases, health status or dynamic records.
    has_differences: bool,
}

impl FleetStatus {
    /// Parses the output of `steerdns status --format json`.
    pub(crate) fn parse(json: &str) -> FleetStatus {
        let status: Value = serde_json::from_str(json).unwrap();
        let fleet = &status["fleet"];
        let servers = fleet["servers"].as_array().map_or(&[][..], Vec::as_slice);
        FleetStatus {
            servers: servers.len(),
            unreachable: servers.iter().filter(|server| server["heard"] != true).count(),
            behind: servers.iter().filter(|server| server["heard"] == true && server["lacks"] != 0).count(),
            is_alone: fleet["alone"] == true,
            has_differences: fleet["differ"].as_array().is_some_and(|aspects| !aspects.is_empty()),
        }
    }

    /// Returns whether the fleet has `size` members, and all are reachable, up to date and consistent.
    pub(crate) fn is_in_sync(&self, size: usize) -> bool {
        self.servers == size
            && self.unreachable == 0
            && self.behind == 0
            && !self.is_alone
            && !self.has_differences
    }
}

/// The fault scenario and everything that it controls.
struct FleetScenario<'d> {
    network: FleetNetwork,
    servers: Vec<FleetServer>,
    history: &'d Mutex<StateHistory>,
    clients: &'d SimulatedClients<'d>,
    rng: SeededRng,
    stall_detector: StallDetector,
    /// How long each override took to become active everywhere.
    propagation_times: Vec<Duration>,
    /// Descriptions of the guarantees that were violated.
    violations: Vec<String>,
}

impl FleetScenario<'_> {
    fn run_all_phases(&mut self) {
        self.wait_until_in_sync();
        for server in 0..SERVERS.len() {
            self.drain_and_clear(server);
        }
        self.cut_links();
        self.fail_cluster_and_kill_nameserver();
        self.freeze_nameserver();
        self.isolate_region();
        let contested = self.partition_with_conflicting_overrides();
        self.isolate_and_restart_nameserver(contested);
        self.wait_until_in_sync();
    }

    /// Cuts a region off from one of its clusters, fails a node, and drops direct traffic from one region's
    /// nameservers to another's.
    fn cut_links(&mut self) {
        let cut = self.random_below(CLUSTERS.len());
        let down = (cut + 1 + self.random_below(CLUSTERS.len() - 1)) % CLUSTERS.len();
        let [from, to] = self.random_distinct_pair(REGIONS.len());
        let node = self.random_below(NODES);
        self.set_faults(vec![
            FleetFault::LinkCut(cluster_region(cut), cut),
            FleetFault::NodeDown(down, node),
            FleetFault::AsymmetricLoss(from, to),
        ]);
        self.wait_for_convergence("cut links");
        let origin = SERVERS.iter().position(|region| *region == from).expect("each region has a nameserver");
        self.drain_and_clear(origin);
        self.clear_faults("cut links");
    }

    fn fail_cluster_and_kill_nameserver(&mut self) {
        let (cluster, killed) = (self.random_below(CLUSTERS.len()), self.random_below(SERVERS.len()));
        let down = (0..NODES).map(|node| FleetFault::NodeDown(cluster, node));
        self.set_faults(down.chain([FleetFault::ServerDown(killed)]).collect());
        self.servers[killed].kill();
        self.wait_for_convergence("cluster down and nameserver killed");
        self.servers[killed].start(&self.network, killed);
        self.clear_faults("cluster down and nameserver killed");
        self.wait_until_in_sync();
    }

    /// Freezes a nameserver until the others report it unreachable, then resumes it.
    fn freeze_nameserver(&mut self) {
        let [frozen, other] = self.random_distinct_pair(SERVERS.len());
        self.set_faults(vec![FleetFault::ServerDown(frozen)]);
        self.servers[frozen].send_signal("STOP");
        self.wait_for_fleet_status(other, "one nameserver is unreachable", |fleet| {
            fleet.servers == SERVERS.len() && fleet.unreachable == 1 && fleet.behind == 0 && !fleet.is_alone
        });
        let cluster = self.random_below(CLUSTERS.len());
        self.run_override_command(other, "drain", cluster);
        self.history.lock().unwrap().set_drained(&[frozen], cluster, true, TTL);
        self.servers[frozen].send_signal("CONT");
        self.clear_faults("frozen nameserver");
        self.run_override_command(frozen, "clear", cluster);
    }

    /// Cuts all paths between one region and the others that lead to a cluster. The region's clients must
    /// stay in its clusters, although most regions see those as down.
    fn isolate_region(&mut self) {
        let island = self.random_below(REGIONS.len());
        let all =
            (0..REGIONS.len()).flat_map(|region| (0..CLUSTERS.len()).map(move |cluster| (region, cluster)));
        let cut = all.filter(|(region, cluster)| (*region == island) != (cluster_region(*cluster) == island));
        self.set_faults(cut.map(|(region, cluster)| FleetFault::LinkCut(region, cluster)).collect());
        self.wait_for_convergence("isolated region");
        self.clear_faults("isolated region");
    }

    /// Partitions the fleet into two and three nameservers that reach neither each other nor the other side's
    /// clusters. Each side sets a different override on the same cluster. Returns that cluster.
    fn partition_with_conflicting_overrides(&mut self) -> usize {
        self.set_faults(vec![FleetFault::Partition]);
        self.wait_for_convergence("network partition");
        let cluster = self.random_below(CLUSTERS.len());
        let mut origins = [self.random_below(2), 2 + self.random_below(3)];
        self.rng.shuffle(&mut origins);
        self.run_override_command(origins[0], "drain", cluster);
        self.run_override_command(origins[1], "down", cluster);
        self.clear_faults("network partition");
        self.wait_until_in_sync();
        for server in &self.servers {
            let overrides = server.run_command(&["overrides"]);
            if !overrides.contains("down") || overrides.contains("drain") {
                let audit = server.run_command(&["audit"]);
                self.violations
                    .push(format!("the later override lost at {}: {overrides}{audit}", server.name));
            }
        }
        self.check_conflict_logged(origins, cluster);
        self.run_override_command(origins[0], "clear", cluster);
        cluster
    }

    /// Isolates the only nameserver of a region, sets an override on it, and kills it. Meanwhile the others
    /// get overrides for the same cluster. Avoids the cluster `contested`.
    fn isolate_and_restart_nameserver(&mut self, contested: usize) {
        let (isolated, other) = (SERVERS.len() - 1, self.random_below(SERVERS.len() - 1));
        let first = (contested + 1 + self.random_below(CLUSTERS.len() - 2)) % CLUSTERS.len();
        let second = (first + 1) % CLUSTERS.len();
        self.set_faults(vec![FleetFault::ServerIsolated(isolated)]);
        self.wait_for_fleet_status(isolated, "the nameserver reaches no other fleet member", |fleet| {
            fleet.is_alone && fleet.servers > 1
        });
        self.run_override_command(isolated, "drain", first);
        self.set_faults(vec![FleetFault::ServerIsolated(isolated), FleetFault::ServerDown(isolated)]);
        self.servers[isolated].kill();
        self.wait_for_convergence("isolated nameserver");
        self.run_override_command(other, "down", first);
        self.run_override_command(other, "clear", first);
        self.run_override_command(other, "drain", second);
        {
            let mut history = self.history.lock().unwrap();
            history.set_drained(&[isolated], first, false, TTL);
            history.set_drained(&[isolated], second, true, TTL);
        }
        self.servers[isolated].start(&self.network, isolated);
        self.clear_faults("restarted nameserver");
        self.wait_until_in_sync();
        self.check_conflict_logged([isolated, other], first);
        self.run_override_command(isolated, "clear", second);
    }

    /// Activates `faults` and ends all other faults.
    fn set_faults(&self, faults: Vec<FleetFault>) {
        self.clients.log_line(&format!("{faults:?}"));
        let mut history = self.history.lock().unwrap();
        history.set_faults(faults);
        self.network.apply_faults(history.current());
    }

    /// Ends all faults and waits until the answers converge. `phase` names the faults in messages.
    fn clear_faults(&mut self, phase: &str) {
        self.set_faults(Vec::new());
        self.wait_for_convergence(&format!("recovery from {phase}"));
    }

    /// Keeps the current faults for one phase, and records a violation unless all answers are correct within
    /// one TTL.
    fn wait_for_convergence(&mut self, phase: &str) {
        let (start, mut last) = (Instant::now(), (Duration::ZERO, Vec::new()));
        while start.elapsed() < PHASE_DURATION.max(last.0 + STABLE_PERIOD) {
            let mismatches = self.clients.find_unconverged_answers();
            if !mismatches.is_empty() {
                last = (start.elapsed(), mismatches);
            }
            if last.0 > TTL + self.stall_detector.stall_time(start, Instant::now()) {
                self.violations.push(format!("{phase}: after {:.1?} {:#?}", last.0, last.1));
                break;
            }
            thread::sleep(10 * POLL_INTERVAL);
        }
        println!("{phase}: all answers are correct after {:.1}s", last.0.as_secs_f64());
    }

    fn drain_and_clear(&mut self, server: usize) {
        let cluster = self.random_below(CLUSTERS.len());
        self.run_override_command(server, "drain", cluster);
        self.run_override_command(server, "clear", cluster);
    }

    /// Runs the override command `verb` for `cluster` on `server`, and waits until all reachable nameservers
    /// apply it.
    fn run_override_command(&mut self, server: usize, verb: &str, cluster: usize) {
        let (key, is_drained) = (CLUSTERS[cluster].0, verb != "clear");
        self.clients.log_line(&format!("{verb} {key} at ns{}", server + 1));
        let mut history = self.history.lock().unwrap();
        let reached = history.current().reachable_servers(server);
        history.set_drained(&reached, cluster, is_drained, PROPAGATION_DEADLINE);
        drop(history);
        let start = Instant::now();
        let has_applied = |server: &usize| {
            // Poll often, but leave CPU time for the fleet.
            thread::sleep(POLL_INTERVAL);
            let answers = query_as_clients(self.servers[*server].address, cluster..cluster + 1);
            answers[0].iter().flatten().any(|(own, _)| *own == cluster) != is_drained
        };
        let took = thread::scope(|scope| {
            scope.spawn(|| self.servers[server].run_command(&[verb, key, "--why", "a test"]));
            wait_until_with_details(
                &format!("`{verb} {key}` is in effect"),
                || reached.iter().all(has_applied),
                || self.clients.format_log(),
            );
            start.elapsed()
        });
        let stalled = self.stall_detector.stall_time(start, start + took);
        if took > PROPAGATION_DEADLINE + stalled {
            self.violations.push(format!("{verb} {key} at ns{} took {took:.1?}", server + 1));
        }
        self.propagation_times.push(took);
    }

    /// Waits until the fleet status on `server` satisfies `condition`.
    fn wait_for_fleet_status(
        &self,
        server: usize,
        description: &str,
        condition: impl Fn(&FleetStatus) -> bool,
    ) {
        let server = &self.servers[server];
        let is_met = || condition(&FleetStatus::parse(&server.run_command(&["status", "--format", "json"])));
        wait_until_with_details(description, is_met, || server.run_command(&["status", "--fleet"]));
    }

    /// Waits until every nameserver reports that the fleet is in sync.
    fn wait_until_in_sync(&self) {
        for server in 0..SERVERS.len() {
            self.wait_for_fleet_status(server, "the fleet is in sync", |fleet| {
                fleet.is_in_sync(SERVERS.len())
            });
        }
    }

    /// `origins` are the nameservers on which the overrides were set, the loser first. Records a violation unless
    /// the loser has exactly one audit log line about the conflict. The winner has none if the loser receives the
    /// winning override from a third member first.
    fn check_conflict_logged(&mut self, origins: [usize; 2], cluster: usize) {
        for (server, expected) in origins.into_iter().zip([1..=1, 0..=1]) {
            let audit = self.servers[server].run_command(&["audit", "--last", "1000"]);
            let is_conflict_line = |line: &str| {
                line.contains("contradiction")
                    && line.contains(CLUSTERS[cluster].0)
                    && origins.iter().all(|origin| line.contains(&self.servers[*origin].name))
            };
            let count = audit.lines().filter(|line| is_conflict_line(line)).count();
            if !expected.contains(&count) {
                let name = &self.servers[server].name;
                self.violations.push(format!(
                    "expected {expected:?} conflicts in the audit log of {name}, found {count}:\n{audit}"
                ));
            }
        }
    }

    fn random_below(&mut self, count: usize) -> usize {
        self.rng.next_below(count)
    }

    /// Returns two distinct random numbers below `count`.
    fn random_distinct_pair(&mut self, count: usize) -> [usize; 2] {
        let first = self.random_below(count);
        [first, (first + 1 + self.random_below(count - 1)) % count]
    }
}
