//! Surges on a platform of eight clusters. The audience is in Malaysia, which is one of Singapore's several lists.

use steerdns_core::authority::rerank::collect_learned_demand;

use super::*;

/// Each cluster's key, the country of its usual viewers, and its nodes. The first four are in one region.
const SITES: [(&str, &str, u8); 8] = [
    ("sin", "SG", 4),
    ("cgk", "ID", 2),
    ("bkk", "TH", 2),
    ("sgn", "VN", 2),
    ("nrt", "JP", 5),
    ("fra", "DE", 6),
    ("iad", "US", 6),
    ("gru", "BR", 3),
];
const EVENT: usize = SITES.len();
/// Country `n` has the /8 with this first byte plus `n`.
const FIRST_BYTE: u8 = 20;
const NETWORKS: u32 = 256;

#[derive(Clone, Copy, Debug)]
struct Conditions {
    usual_load: f64,
    connection_secs: f64,
    report_secs: u32,
    /// The highest load that a node can report.
    ceiling: f64,
}

const ORDINARY: Conditions =
    Conditions { usual_load: 0.5, connection_secs: 30.0, report_secs: 1, ceiling: 1.05 };

/// Audiences and viewers are counted in nodes.
struct Platform {
    conditions: Conditions,
    nodes: [u8; 8],
    sim: SimServer,
    reranker: Reranker,
    measurements: RerankMeasurements,
    now_secs: u32,
    /// The usual audience of each cluster, followed by that of the event.
    audiences: Vec<f64>,
    /// By audience and cluster.
    answers: [[f64; 8]; 9],
    viewers: [[f64; 8]; 9],
    /// The loads in each second.
    history: Vec<[f64; 8]>,
}

fn platform_files(nodes: [u8; 8]) -> MemoryFiles {
    let mut clusters = String::from("[check.edge]\nkind = 'tcp'\nport = 80\n");
    for (index, ((key, ..), count)) in SITES.iter().zip(nodes).enumerate() {
        clusters += &format!("[cluster.{key}]\nplace = '{key}'\ncheck = 'edge'\ncapacity_per_node = 100\n");
        clusters.extend((0..count).map(|node| format!("node.{key}-{node} = ['192.0.2.1{index}{node}']\n")));
    }

    let mut feed = String::new();
    for (country, byte) in SITES.iter().map(|site| site.1).chain(["MY", "BN", "LK"]).zip(FIRST_BYTE..) {
        feed += &format!("{byte}.0.0.0/8,{country},,,\n");
    }
    let mut files = config_files_with_clusters(&clusters, "", "");
    files.insert("geoip/own.csv", &feed);
    files
}

impl Platform {
    fn start(conditions: Conditions) -> Platform {
        let nodes = SITES.map(|site| site.2);
        let mut platform = Platform {
            conditions,
            nodes,
            sim: start_all_up(&platform_files(nodes)),
            reranker: Reranker::default(),
            measurements: RerankMeasurements::default(),
            now_secs: 0,
            audiences: nodes
                .iter()
                .map(|count| conditions.usual_load * f64::from(*count))
                .chain([0.0])
                .collect(),
            answers: Default::default(),
            viewers: Default::default(),
            history: Vec::new(),
        };
        platform.resolve();
        platform.run(90);
        platform.history.clear();

        let lists = &platform.sim.snapshot.plan.maps[0].policy_map.lists;
        assert!(lists.iter().filter(|list| list.clusters[0].0 == 0).count() > 2);
        assert!(
            (0..=EVENT).all(|index| platform.answers[index][index % EVENT] == 1.0),
            "{:?}",
            platform.answers
        );
        platform
    }

    fn run(&mut self, seconds: u32) {
        self.ramp_to(self.audiences[EVENT], seconds);
    }

    fn ramp_to(&mut self, audience: f64, seconds: u32) {
        self.sim.bring_all_up();
        for remaining in (1..=seconds).rev() {
            self.now_secs += 1;
            self.audiences[EVENT] += (audience - self.audiences[EVENT]) / f64::from(remaining);
            self.reconnect();
            self.report();

            let before = Arc::clone(&self.sim.snapshot.rank_adjustments);
            rerank_once(&mut self.sim, &mut self.reranker, &self.measurements);
            if before.groups != self.sim.snapshot.rank_adjustments.groups {
                self.resolve();
            }
        }
    }

    fn reconnect(&mut self) {
        let mut loads = [0.0; 8];
        for ((viewers, answers), audience) in self.viewers.iter_mut().zip(self.answers).zip(&self.audiences) {
            let connected: f64 = viewers.iter().sum();
            let staying = (1.0 - 1.0 / self.conditions.connection_secs).min(audience / connected);
            for (cluster, share) in answers.into_iter().enumerate() {
                viewers[cluster] = viewers[cluster] * staying + share * (audience - connected * staying);
                loads[cluster] += viewers[cluster] / f64::from(self.nodes[cluster]);
            }
        }
        self.history.push(loads);
    }

    fn report(&mut self) {
        if !self.now_secs.is_multiple_of(self.conditions.report_secs) {
            return;
        }

        self.measurements.loads.clear();
        for (cluster, load) in
            self.sim.snapshot.plan.inventory.clusters.iter().zip(self.history.last().unwrap())
        {
            self.measurements.loads.extend(cluster.nodes.iter().map(|node| ReportedLoad {
                node: Arc::clone(&node.key),
                reported_at: self.sim.now + Duration::from_millis(500),
                ..load_report(&self.sim, &cluster.key, load.min(self.conditions.ceiling))
            }));
        }
    }

    fn resolve(&mut self) {
        for (answers, byte) in self.answers.iter_mut().zip(FIRST_BYTE..) {
            let counts = count_networks(&self.sim, byte, NETWORKS);
            *answers =
                SITES.map(|(key, ..)| f64::from(counts.get(key).copied().unwrap_or(0)) / f64::from(NETWORKS));
        }
    }

    fn reload(&mut self) {
        self.sim.reload(&platform_files(self.nodes)).unwrap();
        self.sim.bring_all_up();
        self.resolve();
    }

    fn peak_load(&self, clusters: std::ops::Range<usize>) -> f64 {
        self.history.iter().flat_map(|loads| &loads[clusters.clone()]).copied().fold(0.0, f64::max)
    }

    fn overloaded_secs(&self) -> usize {
        self.history.iter().filter(|loads| loads.iter().any(|load| *load > 1.05)).count()
    }
}

#[test]
fn sudden_surge_overloads_no_smaller_neighbor_and_settles_in_its_region() {
    let mut platform =
        Platform::start(Conditions { usual_load: 0.15, connection_secs: 3.0, ceiling: 10.0, ..ORDINARY });
    platform.ramp_to(5.8, 10);
    platform.run(150);
    assert!(platform.peak_load(1..8) <= 1.1, "{}", platform.peak_load(1..8));
    assert!(platform.overloaded_secs() <= 25, "{} s", platform.overloaded_secs());
    assert!(platform.answers[EVENT][..4].iter().sum::<f64>() > 0.95, "{:?}", platform.answers[EVENT]);
}

#[test]
fn saturated_cluster_is_relieved_although_all_others_are_above_the_low_watermark() {
    let mut platform = Platform::start(Conditions { usual_load: 0.82, ..ORDINARY });
    platform.ramp_to(2.2, 30);
    platform.run(30);
    platform.history.clear();
    platform.run(60);
    assert!(platform.peak_load(0..8) <= 1.1, "{}", platform.peak_load(0..8));
}

#[test]
fn rare_reports_of_a_saturated_cpu_do_not_hide_a_surge() {
    for phase_secs in [0, 3, 7] {
        let mut platform = Platform::start(Conditions { report_secs: 10, ceiling: 0.97, ..ORDINARY });
        platform.run(phase_secs);
        platform.ramp_to(6.7, 60);
        platform.run(60);
        assert!(platform.peak_load(0..8) < 1.78, "{phase_secs}: {}", platform.peak_load(0..8));
    }
}

#[test]
fn restart_overloads_no_cluster_of_a_balanced_platform() {
    for audience in [1.2, 8.0] {
        let mut platform = Platform::start(Conditions { connection_secs: 5.0, ..ORDINARY });
        platform.ramp_to(audience, 40);
        platform.run(120);

        let snapshot = &platform.sim.snapshot;
        let learned = collect_learned_demand(&snapshot.plan, &snapshot.rank_adjustments);
        platform.reranker = Reranker::from_learned_demand(learned.into_iter().collect());
        platform.history.clear();
        platform.run(1);
        assert_eq!(platform.answers[EVENT][0] == 1.0, audience < 2.0, "only a full cluster sheds");
        platform.run(60);
        assert!(platform.peak_load(0..8) <= 1.2, "{}", platform.peak_load(0..8));
    }
}

#[test]
fn clients_return_soon_after_a_brief_surge() {
    let mut platform = Platform::start(Conditions { connection_secs: 15.0, ..ORDINARY });
    platform.ramp_to(9.0, 30);
    platform.run(15);
    assert!(platform.answers[EVENT][0] < 0.5);

    platform.ramp_to(0.0, 10);
    platform.run(75);
    assert!(platform.answers[EVENT][0] >= 0.9, "{:?}", platform.answers[EVENT]);
}

#[test]
fn reload_or_new_node_during_a_surge_adds_no_overload() {
    for connection_secs in [5.0, 300.0] {
        let mut results = Vec::new();
        for added_nodes in [None, Some(0), Some(2)] {
            let mut platform = Platform::start(Conditions { connection_secs, ..ORDINARY });
            platform.ramp_to(4.0, 40);
            if let Some(count) = added_nodes {
                let before = platform.answers;
                platform.nodes[0] += count;
                platform.reload();
                assert_eq!(platform.answers, before);
            }
            platform.history.clear();
            platform.ramp_to(6.0, 20);
            platform.run(180);
            results.push((platform.peak_load(0..8), platform.viewers[EVENT][0]));
        }

        let (usual_peak, usual_at_home) = results[0];
        assert!(results.iter().all(|(peak, _)| *peak <= usual_peak.max(1.0) + 0.03), "{results:?}");
        assert!(results[2].1 > usual_at_home, "the new nodes take viewers: {results:?}");
    }
}
