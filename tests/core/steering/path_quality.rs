//! Tests network path quality: how real probing measures packet loss, and how changing paths affect answers
//! over days of virtual time.

use crate::probing;
use std::collections::HashMap;
use std::f64::consts::TAU;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use crate::health::probe_properties::lossy_path;
use crate::probing::{FailureMode, HTTP_SEGMENTS, SimPath, SimRng, TCP_SEGMENTS, tcp_check};
use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::health::quality::{PathQuality, QualityMonitor, compute_path_quality};
use steerdns_core::health::scheduler::TargetResult;
use steerdns_core::health::target::{ProbeTarget, TargetKey};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, TimedProbeResult, Verdict};
use steerdns_core::steering::rerank::{PENALTY_HOLD, PENALTY_RELEASE};

/// Returns one cluster of `servers` servers after 15 minutes of real probe scheduling, at one probe per
/// second.
fn probed_cluster(servers: u32, path: SimPath) -> probing::ProbeSimulation {
    let mut sim = probing::ProbeSimulation::new(servers, tcp_check(1000, 2500, 5, 5), path, 7);
    sim.quality = Some(QualityMonitor::new(sim.now));
    sim.run_for(Duration::from_secs(900));
    sim
}

/// Measures the path to the cluster, as the balancing task does.
fn measure_path(sim: &mut probing::ProbeSimulation) -> Option<PathQuality> {
    let verdicts = sim.verdicts();
    let recent = sim.quality.as_mut()?.collect_recent_stats(|key| verdicts[key], sim.now);
    compute_path_quality(&recent, &["sin".into()])[0][0]
}

#[test]
fn measured_loss_matches_actual_packet_loss() {
    // A TCP probe needs two packets to arrive, and an HTTP probe needs four. Consecutive losses count once.
    for (answers, one_way_loss, min_loss, max_loss) in
        [(TCP_SEGMENTS, 0.05, 0.07, 0.11), (HTTP_SEGMENTS, 0.05, 0.12, 0.2), (TCP_SEGMENTS, 0.2, 0.2, 0.33)]
    {
        let mut sim = probed_cluster(4, lossy_path(0.0, 20, answers));
        assert_eq!(measure_path(&mut sim).unwrap().loss, 0.0);
        sim.set_path(lossy_path(one_way_loss, 20, answers));
        sim.run_for(Duration::from_secs(180));
        let lossy = measure_path(&mut sim).unwrap();
        assert!((min_loss..max_loss).contains(&lossy.loss), "{one_way_loss} each way: {lossy:?}");
        assert!(lossy.rise_ms > 500.0 * min_loss, "{lossy:?}");
        assert!(lossy.time_ms - lossy.usual_ms < 5.0, "loss does not affect the median: {lossy:?}");
    }
}

#[test]
fn packet_loss_is_detected_on_a_long_path() {
    // A lost request is retransmitted after 500 ms: the probe succeeds after two and a half times the usual
    // duration.
    let mut sim = probed_cluster(4, lossy_path(0.0, 100, HTTP_SEGMENTS));
    sim.set_path(lossy_path(0.05, 100, HTTP_SEGMENTS));
    sim.run_for(Duration::from_secs(180));
    let lossy = measure_path(&mut sim).unwrap();
    assert!(lossy.loss > 0.08 && lossy.rise_ms > 40.0, "{lossy:?}");
}

#[test]
fn increased_latency_is_not_measured_as_loss() {
    for answers in [TCP_SEGMENTS, HTTP_SEGMENTS] {
        let mut sim = probed_cluster(4, lossy_path(0.0, 80, answers));
        sim.set_path(lossy_path(0.0, 250, answers));
        for _ in 0..60 {
            sim.run_for(Duration::from_secs(1));
            assert!(measure_path(&mut sim).is_none_or(|stats| stats.loss_ms == 0.0));
        }
        let slow = measure_path(&mut sim).unwrap();
        assert!(slow.rise_ms > 150.0 && slow.loss == 0.0, "{slow:?}");
    }
}

#[test]
fn probes_just_before_a_node_is_marked_down_do_not_degrade_path_quality() {
    for failure_mode in [FailureMode::Silent, FailureMode::Refusing] {
        for servers in [1, 2, 3] {
            let mut sim = probed_cluster(servers, lossy_path(0.0, 20, TCP_SEGMENTS));
            for round in 0..3 {
                sim.kill_at_random_time(0, failure_mode);
                for _ in 0..100 {
                    sim.run_for(Duration::from_millis(100));
                    let rise_ms = measure_path(&mut sim).map_or(0.0, |stats| stats.rise_ms);
                    assert!(rise_ms < 10.0, "{failure_mode:?}, {servers} servers, round {round}: {rise_ms}");
                }
                assert!(sim.is_down(0));
                sim.revive(0);
                sim.run_for(Duration::from_secs(20));
            }
        }
    }
}

#[test]
fn one_percent_loss_moves_no_clients() {
    let mut sim = probed_cluster(1, lossy_path(0.0, 20, TCP_SEGMENTS));
    sim.set_path(lossy_path(0.005, 20, TCP_SEGMENTS));
    for _ in 0..3600 {
        sim.run_for(Duration::from_secs(1));
        let rise_ms = measure_path(&mut sim).map_or(0.0, |stats| stats.rise_ms);
        assert!(rise_ms < 15.0, "{rise_ms}");
    }
}

// ---- Long-running simulations.

const FILES: [(&str, &str); 4] = [
    (
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\ngeofeeds = [\"geoip/own.csv\"]\n",
    ),
    ("geoip/own.csv", "0.0.0.0/2,SG,,,\n64.0.0.0/2,ID,,,\n128.0.0.0/2,TH,,,\n192.0.0.0/2,DE,,,\n"),
    ("zones/x.test.zone", "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\n"),
    ("zones/x.test.toml", "[service.s]\npolicy = \"near\"\n"),
];
const CLUSTERS: [(&str, &str, f64); 4] = [
    ("sin", "place = [1.35, 103.82]", 12.0),
    ("jkt", "place = [-6.21, 106.85]", 30.0),
    ("bkk", "place = [13.75, 100.5]", 45.0),
    ("fra", "place = [50.11, 8.68]", 160.0),
];
/// The nodes of each cluster.
const NODES: [&str; 2] = ["a", "b"];
/// The interval of probes and balancing steps: five times the default, to shorten the test.
const STEP: Duration = Duration::from_secs(5);
const MINUTE_SECS: u64 = 60;
const HOUR_SECS: u64 = 60 * MINUTE_SECS;
/// The time until a latency increase shows in the median of the last 15 probes, outlasts the hold time, and
/// is picked up by the next step.
const DETECTION_SECS: u64 = 8 * STEP.as_secs() + PENALTY_HOLD.as_secs() + 2 * STEP.as_secs();

/// The result of a simulated probe.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SimulatedProbe {
    LatencyMs(f64),
    /// A lost packet, with the latency of the next probe in milliseconds.
    Lost(f64),
    /// The server is down.
    Timeout,
}

/// A change in a cluster's penalty.
#[derive(Clone, Copy, Debug, PartialEq)]
struct PenaltyChange {
    second: u64,
    cluster: &'static str,
    from: f32,
    to: f32,
}

/// A server that runs for days of virtual time.
struct PathSimulation {
    server: SimServer,
    quality: QualityMonitor,
    reranker: Reranker,
    rng: SimRng,
    second: u64,
    penalty_changes: Vec<PenaltyChange>,
}

impl PathSimulation {
    fn new(seed: u64) -> PathSimulation {
        let mut files = MemoryFiles::default();
        FILES.iter().for_each(|(path, text)| files.insert(path, text));
        let mut text =
            String::from("[check.edge]\nkind = \"tcp\"\nport = 80\ninterval = \"5s\"\nfall = 3\nrise = 2\n");
        text += "hold_down = \"0s\"\n[balance]\nenabled = false\n[policy.near]\nquality = {}\n";
        for (index, (cluster, location, _)) in CLUSTERS.iter().enumerate() {
            text += &format!("[cluster.{cluster}]\n{location}\ncheck = \"edge\"\n");
            for (number, node) in NODES.iter().enumerate() {
                text += &format!("node.{node} = [\"192.0.2.{}\"]\n", 10 * (index + 1) + number);
            }
        }
        files.insert("zones/clusters.toml", &text);
        let mut server = SimServer::start(&files).unwrap();
        server.bring_all_up();
        let quality = QualityMonitor::new(server.now);
        PathSimulation {
            server,
            quality,
            reranker: Reranker::default(),
            rng: SimRng(seed),
            second: 0,
            penalty_changes: Vec::new(),
        }
    }

    /// Runs for `seconds`. `probe` computes each probe's result from the RNG, the current answers, the
    /// cluster, the node and the time in seconds.
    fn run_for(
        &mut self,
        seconds: u64,
        probe: impl Fn(&mut SimRng, &CountryClusters, &str, &str, u64) -> SimulatedProbe,
    ) {
        let end = self.second + seconds;
        while self.second < end {
            self.second += STEP.as_secs();
            self.server.advance(STEP);
            let answers = self.clusters_by_country();
            for target in self.server.select_targets("all", None) {
                let key = &target.spec.key;
                match probe(&mut self.rng, &answers, &key.cluster, &key.node, self.second) {
                    SimulatedProbe::LatencyMs(ms) => {
                        self.report_probe(&target, ms, ProbeResult::Succeeded(millis(ms)))
                    }
                    SimulatedProbe::Lost(ms) => {
                        self.report_probe(&target, 200.0, ProbeResult::Late);
                        self.report_probe(&target, ms, ProbeResult::Succeeded(millis(ms)));
                    }
                    SimulatedProbe::Timeout => {
                        let timeout_ms = target.spec.check.timeout.as_secs_f64() * 1000.0;
                        let cause = FailureCause::new("connect", "no answer");
                        self.report_probe(&target, timeout_ms, ProbeResult::Failed(cause));
                    }
                }
            }
            self.run_balancing_step();
            self.server.changes.clear();
        }
    }

    fn report_probe(&mut self, target: &ProbeTarget, elapsed_ms: f64, result: ProbeResult) {
        let (spec, now) = (Arc::clone(&target.spec), self.server.now);
        let deadline = now + Duration::from_secs(3);
        let timed = TimedProbeResult {
            result,
            started: now - millis(elapsed_ms),
            timestamp: now,
            decision_deadline: deadline,
        };
        let observation = TargetResult { spec, timed };
        self.quality.record_result(&observation);
        self.server.record_observation(&observation);
    }

    /// Runs one step of the balancing task.
    fn run_balancing_step(&mut self) {
        let (snapshot, now) = (&self.server.snapshot, self.server.now);
        let clusters: Vec<Arc<str>> =
            snapshot.plan.inventory.clusters.iter().map(|cluster| cluster.key.clone()).collect();
        let states = snapshot.pools.iter().flat_map(|pools| &pools.targets);
        let verdicts: HashMap<&TargetKey, Verdict> =
            states.map(|state| (&state.target.spec.key, state.local.verdict_for_path_stats())).collect();
        let paths =
            compute_path_quality(&self.quality.collect_recent_stats(|key| verdicts[key], now), &clusters);
        let rerankings = self.reranker.rerank_lists(
            snapshot,
            &RerankMeasurements { regional_paths: Vec::new(), paths, loads: Vec::new() },
            now,
        );
        let before = self.penalties();
        if rerankings != *snapshot.rank_adjustments {
            self.server.handle_event(PublisherEvent::Reranked(
                Arc::clone(&self.server.snapshot.plan),
                Arc::new(rerankings),
            ));
        }
        for ((cluster, _, _), (from, to)) in CLUSTERS.iter().zip(before.into_iter().zip(self.penalties())) {
            if from != to {
                self.record_change(PenaltyChange { second: self.second, cluster, from, to });
            }
        }
    }

    /// Records a penalty change. Asserts that the hold time (for an increase) or the release time (for a
    /// decrease) has passed since the previous change.
    fn record_change(&mut self, change: PenaltyChange) {
        let last = self.penalty_changes.iter().rfind(|last| last.cluster == change.cluster);
        let elapsed = change.second - last.map_or(0, |last| last.second);
        let min_interval = if change.to > change.from { PENALTY_HOLD } else { PENALTY_RELEASE };
        assert!(elapsed >= min_interval.as_secs(), "{change:?}, {elapsed} s after {last:?}");
        self.penalty_changes.push(change);
    }

    /// Returns the penalty of each cluster.
    fn penalties(&self) -> [f32; 4] {
        let snapshot = &self.server.snapshot;
        let group = snapshot.plan.routes[0].group;
        CLUSTERS.map(|(key, _, _)| {
            snapshot.rank_adjustments.penalty_for(None, group, snapshot.plan.inventory.find_id(key).unwrap())
        })
    }

    /// Returns the cluster that each country's clients get. Panics if a client gets none.
    fn clusters_by_country(&self) -> CountryClusters {
        let snapshot = &self.server.snapshot;
        let route = snapshot.plan.routes[0];
        let cluster_for = |address| {
            let subnet = ClientSubnet::new(address, 24).unwrap();
            let located = snapshot
                .plan
                .map_client(&route, &snapshot.plan.identify_client(&route, Some(&subnet), address));
            let choice = snapshot.choose_cluster(&route, &located).expect("every client gets a cluster");
            snapshot.plan.inventory.cluster(choice.cluster).key.to_string()
        };
        CountryClusters(
            [16u8, 80, 144, 208].map(|first| cluster_for(IpAddr::V4(Ipv4Addr::new(first, 1, 2, 0)))),
        )
    }

    fn penalty_increases(&self) -> Vec<PenaltyChange> {
        self.penalty_changes.iter().filter(|change| change.to > change.from).copied().collect()
    }
}

/// The clusters for Singapore, Indonesia, Thailand and Germany.
#[derive(Clone, Debug, PartialEq)]
struct CountryClusters([String; 4]);

fn millis(ms: f64) -> Duration {
    Duration::from_secs_f64(ms / 1000.0)
}

fn base_rtt_ms(cluster: &str) -> f64 {
    CLUSTERS.iter().find(|(key, ..)| *key == cluster).unwrap().2
}

/// Simulates a probe on an ordinary day: some jitter, packet loss at the rate `loss`, and an evening peak
/// that starts at a different hour for each cluster.
fn ordinary_probe(rng: &mut SimRng, cluster: &str, second: u64, extra_ms: f64, loss: f64) -> SimulatedProbe {
    let index = CLUSTERS.iter().position(|(key, ..)| *key == cluster).unwrap();
    let hour = (second as f64 / HOUR_SECS as f64 + 2.0 * index as f64) / 24.0;
    let evening = 7.0 * (TAU * hour).sin().max(0.0).powi(2);
    let ms = base_rtt_ms(cluster) + evening + extra_ms + 3.0 * rng.next_f64();
    if rng.next_f64() < loss { SimulatedProbe::Lost(ms) } else { SimulatedProbe::LatencyMs(ms) }
}

const BASE_LOSS: f64 = 0.001;

#[test]
fn evening_peaks_move_no_clients() {
    let mut sim = PathSimulation::new(1);
    let initial = sim.clusters_by_country();
    sim.run_for(24 * HOUR_SECS, |rng, _, cluster, _, second| {
        ordinary_probe(rng, cluster, second, 0.0, BASE_LOSS)
    });
    assert_eq!((sim.penalty_changes.as_slice(), sim.clusters_by_country()), (&[][..], initial));
}

#[test]
fn cable_cut_penalizes_only_the_affected_cluster_until_it_is_repaired() {
    let mut sim = PathSimulation::new(2);
    let initial = sim.clusters_by_country();
    assert_eq!(initial.0, ["sin", "jkt", "bkk", "fra"]);
    let cut = |start: u64| {
        move |rng: &mut SimRng, _: &CountryClusters, cluster: &str, _: &str, second: u64| {
            let extra_ms =
                if cluster == "bkk" && (start..start + 6 * HOUR_SECS).contains(&second) { 90.0 } else { 0.0 };
            ordinary_probe(rng, cluster, second, extra_ms, BASE_LOSS)
        }
    };
    sim.run_for(12 * HOUR_SECS, cut(12 * HOUR_SECS));
    assert_eq!(sim.penalty_changes, []);
    sim.run_for(DETECTION_SECS, cut(12 * HOUR_SECS));
    assert_eq!(sim.clusters_by_country().0[2], "sin", "{:?}", sim.penalty_changes);
    sim.run_for(6 * HOUR_SECS - DETECTION_SECS, cut(12 * HOUR_SECS));
    assert_eq!(sim.clusters_by_country().0, ["sin", "jkt", "sin", "fra"]);
    sim.run_for(PENALTY_RELEASE.as_secs(), cut(12 * HOUR_SECS));
    assert_eq!(sim.clusters_by_country().0[2], "sin");
    sim.run_for(DETECTION_SECS, cut(12 * HOUR_SECS));
    assert_eq!(sim.clusters_by_country(), initial);
    sim.run_for(4 * HOUR_SECS, cut(12 * HOUR_SECS));
    assert!(sim.penalty_changes.iter().all(|change| change.cluster == "bkk"), "{:?}", sim.penalty_changes);
    assert!(sim.penalty_changes.len() <= 6, "{:?}", sim.penalty_changes);
}

#[test]
fn degraded_local_uplink_penalizes_no_cluster() {
    let mut sim = PathSimulation::new(3);
    // In every three hours, one is slow and the next is lossy.
    sim.run_for(15 * HOUR_SECS, |rng, _, cluster, _, second| match second / HOUR_SECS % 3 {
        0 => ordinary_probe(rng, cluster, second, 0.0, BASE_LOSS),
        1 => ordinary_probe(rng, cluster, second, 80.0, BASE_LOSS),
        _ => ordinary_probe(rng, cluster, second, 0.0, 0.06),
    });
    assert_eq!(sim.penalty_changes, []);
}

#[test]
fn flapping_node_does_not_penalize_its_cluster() {
    let mut sim = PathSimulation::new(4);
    sim.run_for(12 * HOUR_SECS, |rng, _, cluster, node, second| match (cluster, node, second % 100) {
        ("sin", "a", 0..30) => SimulatedProbe::Timeout,
        // The node is slow just after it restarts.
        ("sin", "a", 30..45) => SimulatedProbe::LatencyMs(400.0),
        _ => ordinary_probe(rng, cluster, second, 0.0, BASE_LOSS),
    });
    assert_eq!(sim.penalty_changes, []);
}

#[test]
fn route_that_flaps_every_two_minutes_is_penalized_once() {
    let mut sim = PathSimulation::new(5);
    let flapping = |from: u64, until: u64| {
        move |rng: &mut SimRng, _: &CountryClusters, cluster: &str, _: &str, second: u64| {
            let is_slow = cluster == "jkt"
                && (from..until).contains(&second)
                && (second / (2 * MINUTE_SECS)).is_multiple_of(2);
            ordinary_probe(rng, cluster, second, if is_slow { 70.0 } else { 0.0 }, BASE_LOSS)
        }
    };
    sim.run_for(14 * HOUR_SECS, flapping(4 * HOUR_SECS, 10 * HOUR_SECS));
    assert!(sim.penalty_changes.iter().all(|change| change.cluster == "jkt"), "{:?}", sim.penalty_changes);
    assert!((1..=2).contains(&sim.penalty_increases().len()), "{:?}", sim.penalty_changes);
    assert_eq!(sim.penalties(), [0.0; 4]);
}

#[test]
fn load_induced_oscillation_backs_off_over_time() {
    let mut sim = PathSimulation::new(6);
    let crowded = |rng: &mut SimRng, answers: &CountryClusters, cluster: &str, _: &str, second: u64| {
        let is_crowded = cluster == "sin" && answers.0[0] == "sin" && second > 6 * HOUR_SECS;
        ordinary_probe(rng, cluster, second, if is_crowded { 60.0 } else { 0.0 }, BASE_LOSS)
    };
    sim.run_for(10 * HOUR_SECS, crowded);
    let increases = sim.penalty_increases();
    assert!((4..=10).contains(&increases.len()), "{increases:?}");
    let gaps: Vec<u64> = increases.windows(2).map(|pair| pair[1].second - pair[0].second).collect();
    assert!(gaps.is_sorted() && gaps[gaps.len() - 1] > 3600, "{gaps:?}");
    assert!(increases.iter().all(|change| change.cluster == "sin"), "{increases:?}");
}
