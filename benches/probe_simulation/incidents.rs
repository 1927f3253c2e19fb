//! Simulates years of incidents in a three-node cluster: releases, rollbacks, crashes, flapping nodes and
//! cable cuts. Checks every second where its clients are sent.

use std::io;
use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use steerdns_config::read::FileSystem;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::check::{HealthCheck, HoldDown};
use steerdns_core::health::scheduler::HealthReport;
use steerdns_core::health::state_machine::VerdictTracker;
use steerdns_core::health::target::TargetId;
use steerdns_core::health::target_status::TargetVerdict;
use steerdns_core::health::verdict::Verdict;
use steerdns_core::steering::choose::PoolStatus;
use steerdns_core::topology::cluster::ClusterId;
use steerdns_io::load::ConfigLoader;

use crate::simulation::{FailureMode, LossModel, ProbeSimulation, SimPath, SimRng, TCP_SEGMENTS, tcp_check};

const NODES: u32 = 3;
/// The time within which `rise` successful probes must bring a recovered node back up.
const RECOVERY_TIME: Duration = Duration::from_millis(7500);
/// Each kind of incident: its label, occurrences per year, and observation time in seconds.
const INCIDENTS: [(&str, u32, u64); 5] = [
    ("releases", 52, 300),
    ("rolled-back releases", 12, 400),
    ("crashes", 36, 500),
    ("flapping nodes", 36, 1500),
    ("repeated cable cuts", 12, 1500),
];

const CLUSTERS: &str = "
    [check.edge]
    kind = \"tcp\"
    port = 80
    [cluster.sin]
    place = [1.35, 103.82]
    check = \"edge\"
    node = { node-0 = [\"10.0.0.0\"], node-1 = [\"10.0.0.1\"], node-2 = [\"10.0.0.2\"] }
    [cluster.far]
    place = [39.04, -77.49]
    check = \"edge\"
    node = { far-1 = [\"10.9.9.9\"] }
    [policy.near]
";

/// Simulates a number of years, and prints the results.
pub(crate) fn simulate_years(years: u32) {
    println!("\n{years} years of a {NODES}-node cluster, tcp, rtt 20 ms, 1% packet loss in each direction");
    println!(
        "{:>38} {:>9} {:>15} {:>16} {:>32}",
        "", "incidents", "false positives", "rerouted seconds", "if hold-down were unconditional"
    );
    let plan = load_plan();
    for (seed, (label, per_year, length_secs)) in INCIDENTS.into_iter().enumerate() {
        let (mut failures, mut rerouted, mut rerouted_if_held) = (0, 0, 0);
        for number in 0..per_year * years {
            let mut incident = IncidentSimulation::new(&plan, u64::from(number) << 8 | seed as u64);
            incident.run_incident(seed, length_secs);
            (failures, rerouted) = (failures + incident.false_positives, rerouted + incident.rerouted_secs);
            rerouted_if_held += incident.rerouted_secs_if_held;
        }
        println!("{label:>38} {:>9} {failures:>15} {rerouted:>16} {rerouted_if_held:>32}", per_year * years);
    }
}

/// Compiles a configuration with the simulated cluster and one distant fallback cluster.
fn load_plan() -> Arc<Plan> {
    let files = [
        ("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n"),
        ("zones/clusters.toml", CLUSTERS),
        ("zones/x.test.toml", "[service.play]\npolicy = \"near\"\n"),
        ("zones/x.test.zone", "@ 300 SOA ns1 hostmaster 1 2 3 4 5\n@ 300 NS ns1\nns1 300 A 192.0.2.1\n"),
    ];
    let read_file = |path: &FilePath| {
        let found = files.iter().find(|(name, _)| path == FilePath::new(name));
        found.map(|(_, text)| text.as_bytes().to_vec()).ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    let list_dir =
        |_: &FilePath| Ok(["clusters.toml", "x.test.toml", "x.test.zone"].map(str::to_owned).to_vec());
    let file_system = FileSystem { read_file: &read_file, list_dir: &list_dir };
    let loaded = ConfigLoader::from_file_system(file_system, FilePath::new("steerdns.toml")).load();
    Arc::new(loaded.unwrap_or_else(|diagnostics| panic!("{diagnostics:?}")).plan)
}

/// The simulation of one incident, from its start to the end of its observation time.
struct IncidentSimulation {
    sim: ProbeSimulation,
    publisher: Publisher,
    snapshot: Snapshot,
    rng: SimRng,
    /// For each node, when it last started or stopped, and whether it is running.
    nodes: [(Duration, bool); NODES as usize],
    elapsed: Duration,
    false_positives: usize,
    /// Seconds during which clients were sent to the distant cluster although a node was healthy.
    rerouted_secs: usize,
    /// The same, if nodes in hold-down were never used.
    rerouted_secs_if_held: usize,
}

impl IncidentSimulation {
    fn new(plan: &Arc<Plan>, seed: u64) -> IncidentSimulation {
        let hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
        let health_check = HealthCheck { hold_down, ..tcp_check(1000, 2500, 5, 5) };
        let path = SimPath {
            loss: LossModel::Uniform(0.01),
            rtt: Duration::from_millis(20),
            jitter: 0.3,
            response_segments: TCP_SEGMENTS,
        };
        let mut sim = ProbeSimulation::new(NODES, health_check, path, seed);
        sim.collects_reports = true;
        let mut publisher = Publisher::new(Arc::clone(plan), &[], sim.now);
        let far_target =
            plan.targets.iter().find(|target| &*target.spec.key.cluster == "far").expect("`far` has a node");
        let up = TargetVerdict::from_tracker(VerdictTracker::from_verdict(Verdict::Up, sim.now, None));
        let known = vec![(far_target.spec.clone(), up)];
        publisher.handle_event(
            PublisherEvent::HealthReport(HealthReport { statuses: known, ..HealthReport::default() }),
            sim.now,
        );
        let mut incident = IncidentSimulation {
            sim,
            publisher,
            snapshot: Snapshot::default(),
            rng: SimRng(seed),
            nodes: [(Duration::ZERO, true); NODES as usize],
            elapsed: Duration::ZERO,
            false_positives: 0,
            rerouted_secs: 0,
            rerouted_secs_if_held: 0,
        };
        incident.advance_secs(60);
        (incident.false_positives, incident.rerouted_secs, incident.rerouted_secs_if_held) = (0, 0, 0);
        incident
    }

    fn random_below(&mut self, end: u64) -> u64 {
        self.rng.next_u64() % end
    }

    /// Advances virtual time, and updates the statistics after each second.
    fn advance_secs(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let failures_before = self.sim.failures.len();
            self.sim.run_for(Duration::from_secs(1));
            self.elapsed += Duration::from_secs(1);
            for report in std::mem::take(&mut self.sim.reports) {
                self.publisher.handle_event(PublisherEvent::HealthReport(report), self.sim.now);
            }
            if let (Some(snapshot), _) = self.publisher.publish(self.sim.now) {
                self.snapshot = snapshot;
            }
            let marked_down =
                self.sim.failures[failures_before..].iter().map(|(server, _)| self.nodes[*server as usize]);
            self.false_positives += marked_down.filter(|(_, is_running)| *is_running).count();
            let is_recovered =
                |(since, is_running): &(Duration, bool)| *is_running && self.elapsed - *since > RECOVERY_TIME;
            let is_near = self.snapshot.pools[0].pools[0].pool.status == PoolStatus::Up;
            let is_any_recovered = self.nodes.iter().any(is_recovered);
            self.rerouted_secs += usize::from(!is_near && is_any_recovered);
            let health = self.publisher.health_table();
            let is_usable = |id: TargetId| {
                health.target(id).cluster == ClusterId(0)
                    && health.status(id).up_or_down() == Some(Verdict::Up)
            };
            self.rerouted_secs_if_held +=
                usize::from(!health.target_ids().any(is_usable) && is_any_recovered);
        }
    }

    fn stop_node(&mut self, node: u32) {
        self.nodes[node as usize] = (self.elapsed, false);
        self.sim.kill(node, FailureMode::Refusing);
    }

    fn start_node(&mut self, node: u32) {
        self.nodes[node as usize] = (self.elapsed, true);
        self.sim.revive(node);
    }

    /// Stops a node for 2 to 7 s, starts it, and waits 8 to 19 s.
    fn restart_node(&mut self, node: u32) {
        self.stop_node(node);
        let downtime_secs = 2 + self.random_below(6);
        self.advance_secs(downtime_secs);
        self.start_node(node);
        let until_next = 8 + self.random_below(12);
        self.advance_secs(until_next);
    }

    /// Simulates the incident with index `kind` in `INCIDENTS`, then runs on until `length_secs` have
    /// elapsed.
    fn run_incident(&mut self, kind: usize, length_secs: u64) {
        match kind {
            0 => (0..NODES).for_each(|node| self.restart_node(node)),
            1 => (0..2 * NODES).for_each(|i| self.restart_node(i % NODES)),
            2 => {
                let (node, downtime_secs) =
                    (self.random_below(u64::from(NODES)) as u32, 10 + self.random_below(300));
                self.stop_node(node);
                self.advance_secs(downtime_secs);
                self.start_node(node);
            }
            // Sometimes two nodes at once, as if both had the same fault.
            3 => {
                let (first, nodes) =
                    (self.random_below(u64::from(NODES)) as u32, 1 + self.random_below(2) as u32);
                for i in 0..8 + self.random_below(8) as u32 {
                    let node = (first + i % nodes) % NODES;
                    self.restart_node(node);
                }
            }
            _ => {
                for _ in 0..2 + self.random_below(4) {
                    (0..NODES).for_each(|node| self.stop_node(node));
                    let downtime_secs = 5 + self.random_below(60);
                    self.advance_secs(downtime_secs);
                    (0..NODES).for_each(|node| self.start_node(node));
                    let until_next = 10 + self.random_below(60);
                    self.advance_secs(until_next);
                }
            }
        }
        let remaining_secs = length_secs.saturating_sub(self.elapsed.as_secs());
        self.advance_secs(remaining_secs);
    }
}
