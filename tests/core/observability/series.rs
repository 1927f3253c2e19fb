//! Tests the time series behind the dashboard's graphs, and the clusters' shares of traffic.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::health::quality::ReportedLoad;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::traffic_share::add_traffic_shares;
use steerdns_core::observability::alert::display_state::DisplayState;
use steerdns_core::observability::series::sampler::{CounterReading, SeriesSampler};
use steerdns_core::observability::series::store::{SeriesRange, SeriesStore};
use steerdns_core::observability::series::view::{ClusterSeries, SeriesRequest, SeriesView};
use steerdns_core::observability::shares::ClusterShareBasis::{AddressSpace, Queries};
use steerdns_core::observability::shares::{ClusterShare, ClusterShares, QueryShareWindow};
use steerdns_core::steering::choose::ChoiceReason;

/// A Unix time at which a step of every range starts.
const START: Duration = Duration::from_secs(1_800_000_000);
const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
interval = "100ms"
timeout = "1s"
fall = 3
rise = 3
[policy.everywhere]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
node.a = ["192.0.2.11"]
node.b = ["192.0.2.12"]
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node.a = ["192.0.2.21"]
[cluster.sea]
place = [47.61, -122.33]
check = "edge"
node.a = ["192.0.2.31"]
"#;
/// Clients that prefer `sin`, and then `fra`.
const SINGAPORE: &str = "11.0.1.0/24";
/// Clients that prefer `sin`, and then `sea`.
const JAPAN: &str = "11.144.1.0/24";
/// Clients that prefer `fra`.
const GERMANY: &str = "11.64.1.0/24";
/// Queries per second by client, of which `sin` gets 40%.
const TRAFFIC: &[(&str, u64)] = &[(SINGAPORE, 30), (JAPAN, 10), (GERMANY, 60)];

/// A simulated server whose counters are sampled once per second.
struct SampledServer {
    sim: SimServer,
    sampler: SeriesSampler,
    store: Mutex<SeriesStore>,
    counters: CounterReading,
    loads: Vec<ReportedLoad>,
    unix_time: Duration,
    shares: ClusterShares,
}

/// Returns a configuration with `clusters` and one IPv4 service.
fn config_files(clusters: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    files.insert(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"everywhere\"\nttl = \"5s\"\nipv6 = \"off\"\n",
    );
    let zone = "$TTL 1h\n@ SOA ns1 hostmaster.example.com. 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    files.insert("zones/live.example.com.zone", zone);
    files
}

impl SampledServer {
    /// Starts a server that has not probed any node yet.
    fn start_cold() -> SampledServer {
        SampledServer::start_cold_with(CLUSTERS)
    }

    fn start_cold_with(clusters: &str) -> SampledServer {
        let sim = SimServer::start(&config_files(clusters)).unwrap();
        SampledServer {
            sampler: SeriesSampler::new(sim.now),
            sim,
            store: Mutex::default(),
            counters: CounterReading::default(),
            loads: Vec::new(),
            unix_time: START,
            shares: ClusterShares::default(),
        }
    }

    /// Starts a server whose nodes are all up.
    fn start() -> SampledServer {
        let mut server = SampledServer::start_cold();
        server.sim.bring_all_up();
        server
    }

    /// Starts counting from zero after `downtime`, as a new process does. The time series and the nodes'
    /// health are kept.
    fn restart_after(&mut self, downtime: Duration) {
        self.unix_time += downtime;
        (self.sampler, self.counters) = (SeriesSampler::new(self.sim.now), CounterReading::default());
    }

    /// Marks the nodes that `selector` matches as down.
    fn fail(&mut self, selector: &str) {
        for target in self.sim.select_targets(selector, None) {
            self.sim.bring_down(&target);
        }
    }

    /// Runs for `seconds` with `traffic`, the queries per second of each client, and counts the real answers.
    fn run(&mut self, seconds: u64, traffic: &[(&str, u64)]) {
        let mut worker = Worker::new(1);
        for _ in 0..seconds {
            for (client, count) in traffic {
                let query = TestQuery::new("play.live.example.com.", "A").with_subnet(client);
                let response = query.resolve(&self.sim.snapshot, &mut worker, self.sim.now);
                let decision = response.info.unwrap().decision.unwrap();
                let cluster = self.sim.snapshot.plan.inventory.cluster(decision.cluster).key.clone();
                let answers = self.counters.answers.entry(cluster).or_default();
                answers.total += count;
                answers.rerouted += if decision.reason == ChoiceReason::First { 0 } else { *count };
                self.counters.responses[0] += count;
            }
            self.sim.advance(Duration::from_secs(1));
            self.unix_time += Duration::from_secs(1);
            let (snapshot, reading) = (&Arc::new(self.sim.snapshot.clone()), self.counters.clone());
            let reports = NodeReports::new(snapshot, &self.loads, self.sim.now);
            self.shares = self.sampler.take_sample(
                &self.store,
                snapshot,
                reading,
                &reports,
                self.sim.now,
                self.unix_time,
            );
        }
    }

    /// Returns the current time series of `range`.
    fn view(&self, range: SeriesRange) -> SeriesView {
        SeriesView::new(&self.store.lock().unwrap(), &SeriesRequest { range, cluster: None }, self.unix_time)
    }

    /// Returns the summary of the most severe alert, with traffic shares.
    fn alert_summary(&self) -> String {
        let mut conditions = health_conditions(&self.sim.snapshot, self.sim.now, self.unix_time).unwrap();
        add_traffic_shares(&mut conditions, &self.sim.snapshot, &self.shares);
        conditions.into_iter().find(|condition| !condition.is_inhibited).unwrap().summary
    }
}

/// Returns the time series of the cluster `name`.
fn find_cluster<'v>(view: &'v SeriesView, name: &str) -> &'v ClusterSeries {
    view.clusters.iter().find(|series| *series.cluster == *name).unwrap()
}

/// Returns the newest `count` points of a time series.
fn last<T>(points: &[T], count: usize) -> &[T] {
    &points[points.len() - count..]
}

#[test]
fn share_of_address_space_does_not_fall_as_services_are_added() {
    let mut server = SampledServer::start();
    server.fail("sin");
    server.run(1, &[]);
    let alone = server.shares.failovers["sin"].before.fraction;
    let expected = format!("had {:.1}% of address space for play.live.example.com A", 100.0 * alone);
    assert!(server.alert_summary().contains(&expected), "{expected}: {}", server.alert_summary());

    let ingest = "[cluster.in]\nplace = [1, 1]\ncheck = \"edge\"\nnode.in-1 = [\"192.0.2.99\"]\n";
    let mut files = config_files(&format!("{CLUSTERS}{ingest}"));
    let services =
        "[service.play]\nclusters = [\"sin\", \"fra\", \"sea\"]\n[service.ingest]\nclusters = [\"in\"]\n";
    files.insert("zones/live.example.com.toml", services);
    let mut server = SampledServer { sim: SimServer::start(&files).unwrap(), ..SampledServer::start_cold() };
    server.sim.bring_all_up();
    server.fail("sin");
    server.run(1, &[]);

    assert!(server.alert_summary().contains(&expected), "{expected}: {}", server.alert_summary());
}

#[test]
fn failover_shows_in_answers_and_health() {
    let mut server = SampledServer::start();
    server.counters.probes.insert("sin".into(), (3, Duration::from_millis(30)));
    server.counters.probes.insert("fra".into(), (1, Duration::from_millis(50)));
    server.run(9, TRAFFIC);
    server.fail("sin");
    server.run(10, TRAFFIC);
    let hour = server.view(SeriesRange::Hour);
    assert_eq!((hour.start_unix_s, hour.answers_per_s.len()), (1_800_000_010 - 3590, 360));
    assert_eq!(last(&hour.answers_per_s, 3), [None, Some(100.0), Some(100.0)]);
    assert_eq!(last(&hour.responses[0].per_s, 1), [Some(100.0)]);
    assert_eq!(last(&hour.healthy_nodes, 2), [Some(4), Some(2)]);
    assert_eq!(last(&hour.probe_ms, 2), [Some(20.0), None]);
    let (sin, fra) = (find_cluster(&hour, "sin"), find_cluster(&hour, "fra"));
    assert_eq!(last(&sin.answers_per_s, 2), [Some(40.0), Some(0.0)]);
    assert_eq!(last(&fra.answers_per_s, 2), [Some(60.0), Some(90.0)]);
    assert_eq!(last(&sin.state, 2), [Some(DisplayState::Up), Some(DisplayState::Down)]);
    assert_eq!(last(&sin.probe_ms, 2), [Some(10.0), None]);
}

#[test]
fn outage_of_one_second_is_visible_in_the_week() {
    let mut server = SampledServer::start();
    server.run(4, TRAFFIC);
    server.sim.apply_override("hold-down", "sin", None).unwrap();
    server.run(1, TRAFFIC);
    server.sim.apply_override("clear", "sin", None).unwrap();
    server.run(5, TRAFFIC);
    let week = server.view(SeriesRange::Week);
    let sin = find_cluster(&week, "sin");
    assert_eq!(last(&sin.state, 1), [Some(DisplayState::TakenOut)]);
    assert_eq!((last(&sin.healthy_nodes, 1)[0], last(&sin.nodes, 1)[0]), (Some(0), Some(2)));
    assert_eq!(last(&sin.answers_per_s, 1), [Some(36.0)]);
}

#[test]
fn downtime_is_a_gap_and_does_not_lower_the_rates() {
    let mut server = SampledServer::start();
    server.run(5, TRAFFIC);
    server.restart_after(Duration::from_secs(30));
    server.run(2, TRAFFIC);
    assert_eq!(
        last(&server.view(SeriesRange::Hour).answers_per_s, 4),
        [Some(100.0), None, None, Some(100.0)]
    );
    assert_eq!(last(&server.view(SeriesRange::Day).answers_per_s, 2), [None, Some(100.0)]);
}

#[test]
fn startup_is_not_recorded_as_an_outage() {
    let mut server = SampledServer::start_cold();
    assert!(server.sim.snapshot.is_warming_up);
    let (snapshot, reading) = (&Arc::new(server.sim.snapshot.clone()), CounterReading::default());
    let shares = server.sampler.take_sample(
        &server.store,
        snapshot,
        reading,
        &NodeReports::default(),
        server.sim.now,
        START,
    );
    assert!(shares.failovers.is_empty());
    server.sim.bring_all_up();
    server.run(2, &[]);
    assert_eq!(last(&server.view(SeriesRange::Day).healthy_nodes, 1), [Some(4)]);
}

#[test]
fn data_reappears_after_a_wrong_clock_is_corrected() {
    for wrong_time in [Duration::ZERO, 2 * START] {
        let mut server = SampledServer::start();
        server.run(5, TRAFFIC);
        server.unix_time = wrong_time;
        server.run(25, &[(GERMANY, 7)]);
        let during = server.view(SeriesRange::Hour).answers_per_s;
        assert_eq!(during.into_iter().flatten().collect::<Vec<f32>>(), [7.0; 3]);
        server.unix_time = START + Duration::from_secs(30);
        server.run(1, TRAFFIC);
        let after = server.view(SeriesRange::Hour).answers_per_s;
        assert_eq!(last(&after, 4), [Some(100.0), None, None, Some(100.0)]);
        assert_eq!(last(&server.view(SeriesRange::Week).answers_per_s, 1), [Some(100.0)]);
    }
}

#[test]
fn repeated_time_is_replaced_after_the_clock_is_set_back() {
    let mut server = SampledServer::start();
    server.run(45, TRAFFIC);
    server.unix_time = START + Duration::from_secs(10);
    server.run(35, &[(GERMANY, 7)]);
    let answers = server.view(SeriesRange::Hour).answers_per_s;
    assert_eq!(last(&answers, 5), [100.0, 7.0, 7.0, 7.0, 7.0].map(Some));
}

#[test]
fn renamed_cluster_keeps_its_past_under_the_old_name_until_that_expires() {
    let mut server = SampledServer::start();
    server.run(14, TRAFFIC);
    server.sim.reload(&config_files(&CLUSTERS.replace("cluster.sin", "cluster.sgp"))).unwrap();
    server.sim.bring_all_up();
    server.sim.advance(Duration::ZERO);
    server.run(15, TRAFFIC);
    let hour = server.view(SeriesRange::Hour);
    assert_eq!(last(&find_cluster(&hour, "sin").answers_per_s, 3), [Some(40.0), Some(20.0), None]);
    assert_eq!(last(&find_cluster(&hour, "sgp").answers_per_s, 3), [None, Some(20.0), Some(40.0)]);
    assert_eq!(last(&find_cluster(&hour, "fra").answers_per_s, 3), [Some(60.0); 3]);
    server.restart_after(Duration::from_secs(3600));
    server.run(1, TRAFFIC);
    let cluster_counts = SeriesRange::ALL.map(|range| server.view(range).clusters.len());
    assert_eq!(cluster_counts, [3, 4, 4]);
}

#[test]
fn share_is_of_recent_queries_or_else_of_address_space() {
    let mut server = SampledServer::start();
    server.run(1, &[(SINGAPORE, 99)]);
    let by_address = server.shares.current["sin"];
    assert_eq!((by_address.of, server.shares.window), (AddressSpace, None));
    assert!(by_address.fraction > 0.0 && by_address.fraction < 0.9, "{by_address}");
    let total: f64 = server.shares.current.values().map(|share| share.fraction).sum();
    assert!((total - 1.0).abs() < 1e-9, "{total}");
    server.run(60, TRAFFIC);
    assert_eq!(server.shares.current["sin"].to_string(), "40.0% of queries");
    assert_eq!(server.shares.window, Some(QueryShareWindow { seconds: 60, queries: 6000 }));
    server.run(120, &[(GERMANY, 1)]);
    assert_eq!(server.shares.current["sin"], ClusterShare { fraction: 0.0, of: Queries });
    assert_eq!(server.shares.window, Some(QueryShareWindow { seconds: 100, queries: 100 }));
    server.run(201, &[]);
    assert_eq!(server.shares.current["sin"], by_address);
}

#[test]
fn failed_cluster_reports_its_earlier_share_and_where_its_queries_went() {
    let mut server = SampledServer::start();
    server.run(15, TRAFFIC);
    server.fail("sin");
    let summary = server.alert_summary();
    assert!(
        summary.ends_with("; sin had 40.0% of this nameserver's queries"),
        "before the next sample: {summary}"
    );
    server.run(1, TRAFFIC);
    assert_eq!(server.shares.failovers["sin"].to_of, AddressSpace, "only 40 queries have moved");
    server.run(70, TRAFFIC);
    let summary = server.alert_summary();
    let expected = "); sin had 40.0% of this nameserver's queries, which now go to fra (75%), sea (25%)";
    assert!(summary.ends_with(expected) && !summary.contains("failed over"), "{summary}");
    assert_eq!(server.shares.current["fra"], ClusterShare { fraction: 0.9, of: Queries });
    server.restart_after(Duration::from_secs(5));
    server.run(3, TRAFFIC);
    assert_eq!(server.alert_summary(), summary, "the earlier share comes from the time series");
}

#[test]
fn destinations_are_by_address_space_if_two_failed_clusters_share_them() {
    let mut server = SampledServer::start();
    server.run(5, TRAFFIC);
    server.fail("sin");
    server.run(5, TRAFFIC);
    server.sim.apply_override("drain", "sea", None).unwrap();
    server.run(5, TRAFFIC);
    let sin = &server.shares.failovers["sin"];
    assert_eq!(sin.before, ClusterShare { fraction: 0.4, of: Queries });
    assert_eq!(sin.describe_destinations(), "its clients now go to fra (100%), estimated from address space");
    server.sim.apply_override("clear", "sea", None).unwrap();
    server.run(5, TRAFFIC);
    assert_eq!(server.shares.failovers.len(), 1);
    assert_eq!(
        server.shares.failovers["sin"].describe_destinations(),
        "its queries now go to fra (75%), sea (25%)"
    );
}

#[test]
fn earlier_share_excludes_a_previous_outage() {
    let mut server = SampledServer::start();
    for action in ["drain", "clear", "drain"] {
        server.run(5, TRAFFIC);
        server.sim.apply_override(action, "sin", None).unwrap();
    }
    server.run(1, TRAFFIC);
    assert_eq!(server.shares.failovers["sin"].before, ClusterShare { fraction: 0.4, of: Queries });
}

#[test]
fn without_queries_a_failed_cluster_reports_address_space() {
    let mut server = SampledServer::start();
    server.run(1, &[]);
    let before = server.shares.current["sin"];
    server.fail("sin/a");
    server.run(1, &[]);
    assert!(server.shares.failovers.is_empty(), "the other node takes over");
    server.fail("sin/b");
    server.run(1, &[]);
    assert_eq!(server.shares.failovers["sin"].before, before);
    assert_eq!(server.shares.current["sin"], ClusterShare { fraction: 0.0, of: AddressSpace });
    assert!(server.alert_summary().ends_with("% of address space for play.live.example.com A"));
}

#[test]
fn earlier_share_includes_the_clients_of_a_cluster_that_failed_before() {
    let mut server = SampledServer::start();
    server.run(1, &[]);
    let own = server.shares.current["fra"].fraction;
    server.fail("sin");
    server.run(1, &[]);
    server.fail("fra");
    server.run(1, &[]);

    let failover = &server.shares.failovers["fra"];
    let fraction = failover.most_affected.as_ref().unwrap().fraction;
    assert!(fraction > own && (fraction - failover.before.fraction).abs() < 1e-9, "{failover:?}");
}

#[test]
fn site_that_has_never_booted_has_no_earlier_share() {
    let mut server = SampledServer::start_cold_with(
        &CLUSTERS.replace("192.0.2.1", "203.0.113.1").replace("cluster.sin", "cluster.sgp"),
    );
    server.sim.bring_all_up();
    server.sim.reload(&config_files(CLUSTERS)).unwrap();
    server.fail("sin");
    server.run(1, &[]);
    assert!(!server.shares.failovers.contains_key("sin"));

    server.sim.bring_all_up();
    server.run(1, &[]);
    server.fail("sin");
    server.run(1, &[]);
    assert!(server.shares.failovers.contains_key("sin"));
}

#[test]
fn step_keeps_the_peak_load_of_a_cluster_and_of_its_fullest_node() {
    let mut server = SampledServer::start();
    for loads in [[0.25, 0.25], [1.5, 0.5], [0.5, 0.5]] {
        server.loads.clear();
        for (node, used) in ["a", "b"].into_iter().zip(loads) {
            let reported_at = server.sim.now;
            server.loads.push(ReportedLoad {
                cluster: "sin".into(),
                node: node.into(),
                check: None,
                used,
                reported_at,
            });
        }
        server.run(1, &[]);
    }

    let view = server.view(SeriesRange::Hour);
    assert_eq!(last(&find_cluster(&view, "sin").load, 2), [None, Some(1.0)]);
    assert_eq!(last(&find_cluster(&view, "sin").fullest_node_load, 2), [None, Some(1.5)]);
    assert_eq!(last(&find_cluster(&view, "fra").load, 1), [None]);
}

#[test]
fn series_shows_when_a_cluster_below_min_nodes_left_rotation() {
    let clusters =
        CLUSTERS.replace("[cluster.sin]\n", "[cluster.sin]\nmin_nodes = 2\nnode.c = [\"192.0.2.13\"]\n");
    let mut server = SampledServer::start_cold_with(&clusters);
    server.sim.bring_all_up();
    server.fail("sin/a");
    server.run(9, TRAFFIC);
    server.fail("sin/b");
    server.run(5, TRAFFIC);

    let view = server.view(SeriesRange::Hour);
    let sin = find_cluster(&view, "sin");
    assert_eq!(last(&sin.state, 2), [Some(DisplayState::PartlyDown); 2]);
    assert_eq!(last(&sin.out_of_rotation, 2), [Some(false), Some(true)]);
}
