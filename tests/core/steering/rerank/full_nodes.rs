//! Tests the load of the nodes within one cluster, in a closed loop with modeled viewers.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::export;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::quality::ReportedLoad;

use super::{config_files_with_clusters, rerank_for, rerank_once, start_all_up};
use crate::support::dns_client::TestQuery;
use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use crate::support::sim_server::{MemoryFiles, SimServer, mark_down, mark_up};

/// The viewers that fill a node.
const NODE_SIZE: f64 = 1000.0;

fn config_files(node_count: usize, services: &str) -> MemoryFiles {
    let mut clusters = String::from("check.edge = { kind = 'tcp', port = 80, fall = 3, rise = 2 }\n");
    clusters += "[cluster.sin]\nplace = 'sin'\ncheck = 'edge'\n";
    clusters.extend((0..node_count).map(|node| format!("node.sin-{node} = ['192.0.2.{}']\n", node + 1)));
    let mut files = config_files_with_clusters(&clusters, "", "");
    files.append("zones/x.test.toml", services);
    files
}

/// Returns the indexes of the nodes in the answer for one of 256 networks.
fn resolve(sim: &SimServer, label: &str, network: usize) -> Vec<usize> {
    let query = TestQuery::new(&format!("{label}.x.test."), "A").with_subnet(&format!("11.{network}.0.0/24"));
    let addresses = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses();
    let index =
        |address: IpAddr| address.to_string().rsplit('.').next().unwrap().parse::<usize>().unwrap() - 1;
    let mut nodes: Vec<usize> = addresses.into_iter().map(index).collect();
    nodes.sort_unstable();
    nodes
}

fn measure(sim: &SimServer, loads: &[f64]) -> RerankMeasurements {
    let report = |(node, used): (usize, &f64)| ReportedLoad {
        cluster: "sin".into(),
        node: format!("sin-{node}").into(),
        check: None,
        used: *used,
        reported_at: sim.now,
    };
    RerankMeasurements {
        loads: loads.iter().enumerate().map(report).collect(),
        ..RerankMeasurements::default()
    }
}

fn report(sim: &mut SimServer, loads: &[f64]) {
    let measurements = measure(sim, loads);
    rerank_for(sim, &mut Reranker::default(), &measurements, 2);
}

#[test]
fn full_node_gets_no_new_clients_while_the_rest_has_room() {
    let mut sim = start_all_up(&config_files(4, "[service.pinned]\nsticky = true\n"));
    for (loads, expected) in [
        ([0.69, 0.1, 0.1, 0.1], &[0, 1, 2, 3][..]),
        ([0.72, 0.72, 0.72, 0.0], &[0, 1, 2, 3]),
        ([0.9, 0.9, 0.9, 0.0], &[0, 1, 2, 3]),
        ([0.9, 0.89, 0.9, 0.91], &[0, 1, 2, 3]),
        ([1.0, 0.5, 0.5, 0.5], &[1, 2, 3]),
        ([0.82, 0.8, 0.8, 0.8], &[1, 2, 3]),
        ([0.7, 0.65, 0.65, 0.65], &[0, 1, 2, 3]),
        ([3.0, 0.9, 0.9, 0.9], &[0, 1, 2, 3]),
        ([1.0, 0.99, 0.98, 0.1], &[0, 1, 2, 3]),
        ([1.0, 0.99, 0.1, 0.1], &[0, 1, 2, 3]),
        ([1.0, 0.8, 0.5, 0.5], &[1, 2, 3]),
    ] {
        report(&mut sim, &loads);
        assert_eq!(resolve(&sim, "s", 0), expected, "{loads:?}");
        assert_eq!(resolve(&sim, "pinned", 0), [0, 1, 2, 3], "{loads:?}");
    }

    // The omitted nodes return at once if the others fail.
    mark_down(&mut sim, "sin/sin-2");
    mark_down(&mut sim, "sin/sin-3");
    assert_eq!(resolve(&sim, "s", 0), [0, 1]);
}

/// Returns a cluster whose last node has just returned from an outage.
fn start_with_returned_node(node_count: usize) -> SimServer {
    let mut sim = start_all_up(&config_files(node_count, ""));
    let name = format!("sin/sin-{}", node_count - 1);
    mark_down(&mut sim, &name);
    sim.advance(Duration::from_secs(10));
    mark_up(&mut sim, &name);
    sim
}

#[test]
fn one_of_two_nodes_is_never_omitted() {
    let mut sim = start_with_returned_node(2);
    sim.advance(Duration::from_secs(60));
    for loads in [[0.8, 0.001], [0.97, 0.82], [1.2, 0.3]] {
        report(&mut sim, &loads);
        assert_eq!(resolve(&sim, "s", 0), [0, 1], "{loads:?}");
    }
}

#[test]
fn low_load_counts_only_while_a_returned_node_gains_clients() {
    let mut sim = start_with_returned_node(3);
    for (minutes, loads, expected) in [
        (1, [0.81, 0.8, 0.001], &[0, 1, 2][..]),
        (1, [0.81, 0.8, 0.1], &[1, 2]),
        (30, [0.81, 0.8, 0.1], &[0, 1, 2]),
    ] {
        sim.advance(Duration::from_mins(minutes));
        report(&mut sim, &loads);
        assert_eq!(resolve(&sim, "s", 0), expected, "{loads:?} at {:?}", sim.uptime());
    }
}

#[test]
fn slow_start_yields_only_to_a_full_node_and_does_not_resume() {
    let mut sim = start_with_returned_node(2);
    for (load, networks) in [(0.9, 1..80), (1.0, 256..257), (0.7, 256..257)] {
        report(&mut sim, &[load, 0.05]);
        let count = (0..256).filter(|network| resolve(&sim, "s", *network) == [0, 1]).count();
        assert!(networks.contains(&count), "{load}: {count}");
    }
}

#[test]
fn no_node_is_omitted_if_balancing_is_turned_off() {
    let mut files = config_files(4, "");
    files.append("zones/clusters.toml", "[balance]\nenabled = false\n");
    let mut sim = start_all_up(&files);

    report(&mut sim, &[1.0, 0.5, 0.5, 0.5]);
    assert_eq!(resolve(&sim, "s", 0), [0, 1, 2, 3]);
}

#[test]
fn omitted_node_outlasts_a_reload_and_reaches_predictions_but_not_secondaries() {
    let mut files = config_files(4, "");
    files.insert(
        "zones/x.test.toml",
        "export = 'health'\ntransfer.allow = ['192.0.2.200']\nservice.s.policy = 'near'\n",
    );
    let mut sim = start_all_up(&files);
    let all_up = Snapshot::all_up(sim.snapshot.plan.clone());
    let version = export::build_first_version(&sim.snapshot, &all_up, 0, None, sim.now, 1).unwrap();

    report(&mut sim, &[1.0, 0.5, 0.5, 0.5]);
    assert!(export::build_next_version(&sim.snapshot, &all_up, 0, &version, false, sim.now, 2).is_none());

    sim.reload(&files).unwrap();
    assert_eq!(resolve(&sim, "s", 0), [1, 2, 3]);

    let state = sim.publisher().export_live_state(sim.now);
    let (mut predicted, _) = Publisher::from_live_state(sim.snapshot.plan.clone(), &state, sim.now);
    sim.snapshot = predicted.publish(sim.now).0.unwrap();
    assert_eq!(resolve(&sim, "s", 0), [1, 2, 3]);
}

/// What makes one node, or all, differ from an even split.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disturbance {
    /// It can carry only half of its viewers.
    Weak,
    /// Other work takes up to half of it.
    Busy,
    /// The audience grows, and nodes are added to those that are nearly full.
    Added,
    /// The nodes are drained and restarted one after another.
    Restarted,
    /// It reports 300%, whatever it carries.
    FalseReport,
    /// It reports no load, in a cluster that is nearly full.
    FalselyIdle,
}

struct Audience {
    sim: SimServer,
    reranker: Reranker,
    disturbance: Disturbance,
    viewers: Vec<f64>,
    /// The loads of the last seconds, which arrive late.
    recent_loads: VecDeque<Vec<f64>>,
    report_interval: usize,
    session_secs: f64,
    usual_load: f64,
}

impl Audience {
    const RESTART_INTERVAL: usize = 60;
    const SECONDS: usize = 420;

    fn random(rng: &mut SeededRng, disturbance: Disturbance) -> Audience {
        let node_count = 4 + rng.next_below(3);
        let usual_load = 0.5 + 0.01 * rng.next_below(6) as f64;
        let mut viewers = vec![usual_load * NODE_SIZE; node_count];
        if disturbance == Disturbance::Weak {
            viewers[0] /= 2.0;
        }

        Audience {
            sim: start_all_up(&config_files(node_count, "")),
            reranker: Reranker::default(),
            disturbance,
            viewers,
            recent_loads: VecDeque::new(),
            report_interval: 1 + rng.next_below(10),
            session_secs: [120.0, 600.0, 3600.0][rng.next_below(3)],
            usual_load,
        }
    }

    fn loads(&self, second: usize) -> Vec<f64> {
        let mut loads: Vec<f64> = self.viewers.iter().map(|viewers| viewers / NODE_SIZE).collect();
        match self.disturbance {
            Disturbance::Weak => loads[0] *= 2.0,
            Disturbance::Busy => loads[0] += (second as f64 / 600.0).min(0.35),
            _ => {}
        }
        loads
    }

    /// Returns the size of the audience, in nodes.
    fn demand(&self, second: usize) -> f64 {
        let progress = (second as f64 / 300.0).min(1.0);
        match self.disturbance {
            // The cluster grows by three nodes, and ends at 80%.
            Disturbance::Added if second < 60 => 0.8 * self.viewers.len() as f64,
            Disturbance::Added => 0.8 * (self.viewers.len() as f64 - 3.0 * (1.0 - progress)),
            Disturbance::Restarted | Disturbance::FalseReport => self.usual_load * self.viewers.len() as f64,
            Disturbance::FalselyIdle => 0.92 * self.viewers.len() as f64,
            Disturbance::Weak | Disturbance::Busy => {
                (self.usual_load + 0.18 * progress) * self.viewers.len() as f64
            }
        }
    }

    fn change_nodes(&mut self, second: usize) {
        if self.disturbance == Disturbance::Added && second == 60 {
            let old_count = self.viewers.len();
            self.viewers.resize(old_count + 3, 0.0);
            self.sim.reload(&config_files(self.viewers.len(), "")).unwrap();
            (old_count..self.viewers.len())
                .for_each(|node| mark_up(&mut self.sim, &format!("sin/sin-{node}")));
        }

        let node = second / Audience::RESTART_INTERVAL;
        if self.disturbance == Disturbance::Restarted && node < self.viewers.len() {
            let name = format!("sin/sin-{node}");
            match second % Audience::RESTART_INTERVAL {
                2 => self.sim.apply_override("drain", &name, None).unwrap(),
                10 => {
                    mark_down(&mut self.sim, &name);
                    self.viewers[node] = 0.0;
                }
                20 => {
                    mark_up(&mut self.sim, &name);
                    self.sim.apply_override("clear", &name, None).unwrap();
                }
                _ => {}
            }
        }
    }

    /// Returns the highest load of any node.
    fn run(&mut self, has_reports: bool) -> f64 {
        let mut measurements = RerankMeasurements::default();
        let mut peak: f64 = 0.0;
        for second in 0..Audience::SECONDS {
            self.change_nodes(second);
            self.viewers.iter_mut().for_each(|viewers| *viewers *= 1.0 - 1.0 / self.session_secs);

            let arrivals = (self.demand(second) * NODE_SIZE - self.viewers.iter().sum::<f64>()).max(0.0);
            for network in (0..256).step_by(16) {
                let nodes = resolve(&self.sim, "s", (network + second) % 256);
                nodes.iter().for_each(|node| self.viewers[*node] += arrivals / 16.0 / nodes.len() as f64);
            }

            let mut loads = self.loads(second);
            peak = loads.iter().copied().fold(peak, f64::max);
            match self.disturbance {
                Disturbance::FalseReport => loads[0] = 3.0,
                Disturbance::FalselyIdle => loads[0] = 0.0,
                _ => {}
            }
            self.recent_loads.push_back(loads);
            if self.recent_loads.len() > 3 {
                self.recent_loads.pop_front();
            }

            if has_reports && second % self.report_interval == 0 {
                measurements = measure(&self.sim, &self.recent_loads[0]);
            }
            rerank_once(&mut self.sim, &mut self.reranker, &measurements);
        }
        peak
    }
}

#[test]
fn no_node_is_overloaded_while_its_cluster_has_room() {
    use Disturbance::{Added, Busy, FalseReport, FalselyIdle, Restarted, Weak};

    for disturbance in [Weak, Busy, Added, Restarted, FalseReport, FalselyIdle] {
        let is_harmless = matches!(disturbance, FalseReport | FalselyIdle);
        // Most nodes must stay in the answers, so a busy one can get a part of a stopped neighbor's viewers.
        let limit = if disturbance == Restarted { 1.1 } else { 1.05 };
        let mut peak_without_reports: f64 = 0.0;
        for seed in 0..quick_or_full(3, 20) {
            let run = |has_reports| Audience::random(&mut SeededRng::new(seed), disturbance).run(has_reports);
            let peak = run(true);
            assert!(peak <= limit, "{disturbance:?}, seed {seed}: a node reached {peak:.2}");
            if peak_without_reports <= limit && !is_harmless {
                peak_without_reports = run(false);
            }
        }
        assert!(is_harmless || peak_without_reports > limit, "{disturbance:?} overloads no node");
    }
}
