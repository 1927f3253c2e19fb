//! How load reports combine into one load, and what operators are shown about it.

mod signals;

use steerdns_core::authority::rerank::LoadSourceKind;
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::authority::rerank::shedding::{SheddingEvent, SheddingTracker};
use steerdns_core::health::quality::QualityMonitor;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::steering::balance::input::UtilizationReport;

use super::*;

const TCP_CHECK: &str = "kind = \"tcp\"\nport = 80\nfall = 3\nrise = 2\n";
/// Only `web` decides whether a node is in rotation. `cpu` may get a load in a header.
const LOAD_CHECKS: &str = r#"kind = "all"
of = ["optional", "web"]
[check.optional]
kind = "any"
of = ["cpu", "traffic", "web"]
[check.web]
kind = "http"
[check.cpu]
kind = "http"
path = "/cpu"
[check.traffic]
kind = "http"
path = "/traffic"
load = { json = "/traffic", max = 1 }
"#;
const SECOND_FRA_NODE: &str = "[cluster.fra.node.fra-2]\naddresses = ['198.51.100.22']\n";
const SECOND: Duration = Duration::from_secs(1);
const NO_PROBLEMS: [&str; 0] = [];

/// A server with three nodes in Singapore, whose parts are connected as the balancer task connects them.
struct ReportingServer {
    sim: SimServer,
    quality: QualityMonitor,
    reranker: Reranker,
    shedding: SheddingTracker,
    events: Vec<SheddingEvent>,
    /// What the checks read each second, by selector and check.
    probed: BTreeMap<(&'static str, &'static str), f64>,
}

fn config_with_check(check: &str, extra_toml: &str) -> MemoryFiles {
    let mut files = config_with_sin_nodes("capacity = 100", 3);
    for text in files.0.values_mut() {
        *text = text.replace(TCP_CHECK, check);
    }
    files.append("zones/clusters.toml", extra_toml);
    files
}

impl ReportingServer {
    fn start(files: &MemoryFiles) -> ReportingServer {
        let sim = start_all_up(files);
        ReportingServer {
            quality: QualityMonitor::new(sim.now),
            sim,
            reranker: Reranker::default(),
            shedding: SheddingTracker::default(),
            events: Vec::new(),
            probed: ["sin", "jkt", "bkk", "fra"].map(|key| ((key, "traffic"), 0.2)).into(),
        }
    }

    fn with_load_checks() -> ReportingServer {
        ReportingServer::start(&config_with_check(LOAD_CHECKS, ""))
    }

    fn probe(&mut self, selector: &str, check: &str, used: f64) {
        for target in self.sim.select_targets(selector, Some(check)) {
            self.quality.record_detail(&target.spec, &ProbeDetail::Load { used }, self.sim.now);
        }
    }

    fn push(&mut self, used: f64) {
        self.quality.record_pushed_load("sin".into(), "sin-1".into(), used, self.sim.now);
    }

    fn bring_down(&mut self, selector: &str, check: Option<&str>) {
        for target in self.sim.select_targets(selector, check) {
            self.sim.bring_down(&target);
        }
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            for ((selector, check), used) in self.probed.clone() {
                self.probe(selector, check, used);
            }
            let loads = self.quality.current_loads(self.sim.now);
            let measurements = RerankMeasurements { loads, ..RerankMeasurements::default() };
            rerank_once(&mut self.sim, &mut self.reranker, &measurements);

            let snapshot = &self.sim.snapshot;
            let shares = &snapshot.rank_adjustments.shed_shares;
            self.events.extend(self.shedding.update(snapshot, shares, &measurements.loads, self.sim.now));
        }
    }

    /// Keeps the health status from expiring.
    fn run_minutes(&mut self, minutes: u32) {
        for _ in 0..minutes {
            self.sim.bring_all_up();
            self.run(60);
        }
    }

    /// Returns the report of sin-1.
    fn node_report(&self) -> Option<UtilizationReport> {
        let loads = self.quality.current_loads(self.sim.now);
        NodeReports::new(&self.sim.snapshot, &loads, self.sim.now).get("sin", "sin-1")
    }

    fn node_load(&self) -> Option<f64> {
        self.node_report().map(|report| report.utilization)
    }

    fn conditions(&self) -> Vec<AlertCondition> {
        health_conditions(&self.sim.snapshot, self.sim.now, 86_400 * SECOND).unwrap()
    }

    /// Returns the name and the label values of each alert condition.
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for condition in self.conditions().into_iter().filter(|condition| !condition.is_inhibited) {
            let labels: Vec<&str> = condition.identity.labels.iter().map(|(_, value)| &**value).collect();
            problems.push(format!("{} {}", condition.identity.kind.name(), labels.join("/")));
        }
        problems
    }

    fn share_in_singapore(&self) -> f64 {
        f64::from(count_networks(&self.sim, 16, 512).get("sin").copied().unwrap_or(0)) / 512.0
    }
}

#[test]
fn frequent_low_load_neither_hides_nor_renews_a_high_one() {
    let mut server = ReportingServer::with_load_checks();
    server.run(10);
    server.probe("sin", "cpu", 1.0);
    server.run(4);
    assert_eq!(server.node_report(), Some(UtilizationReport { utilization: 1.0, age: 4 * SECOND }));

    for _ in 0..12 {
        server.probe("sin", "cpu", 1.0);
        server.run(5);
    }
    assert!(server.share_in_singapore() < 0.5);
    assert_eq!(server.problems(), ["ClusterOverloaded sin"]);
}

#[test]
fn high_load_ends_when_it_is_replaced_or_expires_or_its_check_goes_down() {
    let endings: [fn(&mut ReportingServer); 3] = [
        |server| server.probe("sin", "cpu", 0.1),
        |server| server.run(30),
        |server| server.bring_down("sin/sin-1", Some("cpu")),
    ];
    for extra_toml in ["", "[balance]\nenabled = false\n"] {
        for (index, end) in endings.iter().enumerate() {
            let mut server = ReportingServer::start(&config_with_check(LOAD_CHECKS, extra_toml));
            server.probe("sin", "cpu", 1.0);
            server.run(1);
            assert_eq!(server.node_load(), Some(1.0));
            end(&mut server);
            assert_eq!(server.node_load(), Some(0.2), "ending {index} with {extra_toml}");
        }
    }
}

#[test]
fn each_check_shows_its_own_load_unless_a_pushed_one_is_higher() {
    let mut server = ReportingServer::with_load_checks();
    server.probe("sin", "cpu", 0.6);
    for (pushed, expected) in [(0.4, [Some(0.6), Some(0.2), None]), (0.9, [Some(0.9); 3])] {
        server.push(pushed);
        server.run(1);
        let loads = server.quality.current_loads(server.sim.now);
        let reports = NodeReports::new(&server.sim.snapshot, &loads, server.sim.now);
        let targets =
            ["cpu", "traffic", "web"].map(|check| server.sim.select_targets("sin/sin-1", Some(check)));
        assert_eq!(targets.map(|targets| reports.target_load(&targets[0].spec.key)), expected);
    }
}

#[test]
fn report_counts_once_however_many_members_relay_it() {
    let delay = Duration::from_millis(400);
    for check in [None, Some("cpu")] {
        let mut server = ReportingServer::with_load_checks();
        // A saturated node repeats its value.
        for _ in 0..3 {
            match check {
                Some(check) => server.probe("sin", check, 1.0),
                None => server.push(1.0),
            }
            server.sim.advance(delay);
            let copy = ReportedLoad { check: check.map(Arc::from), ..load_report(&server.sim, "sin", 1.0) };
            server.quality.record_relayed_load("ns2".into(), copy);
            assert_eq!(server.node_report().unwrap().age, delay, "{check:?}");
            server.sim.advance(5 * SECOND);
        }
    }
}

#[test]
fn repeated_value_is_a_new_report_on_the_same_route_and_a_new_value_on_any() {
    let mut server = ReportingServer::with_load_checks();
    for (peer, used) in [("ns2", 1.0), ("ns2", 1.0), ("ns3", 0.5), ("ns3", 0.5)] {
        server.sim.advance(SECOND);
        server.quality.record_relayed_load(peer.into(), load_report(&server.sim, "sin", used));
        assert_eq!(server.node_report(), Some(UtilizationReport { utilization: used, age: Duration::ZERO }));
    }
}

#[test]
fn unreadable_load_expires_and_is_a_problem_that_moves_no_client() {
    let mut server = ReportingServer::with_load_checks();
    server.run(10);
    server.probed.remove(&("sin", "traffic"));
    server.run(40);
    assert_eq!(server.node_load(), None);
    assert_eq!(server.problems(), NO_PROBLEMS);

    server.run(50);
    assert_eq!(server.problems(), ["CheckBlind sin"]);
    server.sim.reload(&config_with_check(LOAD_CHECKS, "# edited\n")).unwrap();
    server.run(1);
    assert_eq!(server.problems(), ["CheckBlind sin"]);
    server.run_minutes(12);
    assert_eq!(server.problems(), ["CheckBlind sin"]);
    assert_eq!(server.share_in_singapore(), 1.0);

    // One node is enough.
    server.probed.insert(("sin/sin-2", "traffic"), 0.2);
    server.run(1);
    assert_eq!(server.problems(), NO_PROBLEMS);
}

#[test]
fn load_is_not_missed_from_a_drained_cluster_a_down_one_or_a_cdn() {
    let cdn = "[cluster.cdn]\ntarget = \"cdn.example.net\"\ncheck = \"traffic\"\n";
    let mut server = ReportingServer::start(&config_with_check(LOAD_CHECKS, cdn));
    server.probed.retain(|(cluster, _), _| *cluster == "fra" || *cluster == "sin");
    server.sim.apply_override("drain", "jkt", None).unwrap();
    server.bring_down("bkk", None);
    server.run(200);
    assert!(server.sim.snapshot.rank_adjustments.missing_loads.is_empty());
}

#[test]
fn pushed_load_is_missed_only_after_steady_reports_and_until_an_operator_reloads() {
    let mut server = ReportingServer::start(&config_with_check(TCP_CHECK, ""));
    server.push(0.5);
    server.run_minutes(3);
    assert_eq!(server.problems(), NO_PROBLEMS);

    for _ in 0..12 {
        server.push(0.5);
        server.run(10);
    }
    server.run_minutes(2);
    assert_eq!(server.problems(), ["CheckBlind sin"]);

    // This adds a node to Frankfurt, as an inventory or a commit would.
    server.sim.reload(&config_with_check(TCP_CHECK, SECOND_FRA_NODE)).unwrap();
    server.run_minutes(2);
    assert_eq!(server.problems(), ["CheckBlind sin"]);

    server.reranker = Reranker::default();
    server.reranker.restore_missing_load("sin".into(), LoadSourceKind::Push);
    server.run(1);
    assert_eq!(server.problems(), ["CheckBlind sin"]);

    server.reranker.forget_past_reports();
    server.run_minutes(2);
    assert_eq!(server.problems(), NO_PROBLEMS);
}

#[test]
fn alert_for_an_unreadable_load_survives_a_restart_only_with_its_load_key() {
    for (check, expected) in [(LOAD_CHECKS, &[true][..]), (TCP_CHECK, &[])] {
        let mut server = ReportingServer::start(&config_with_check(check, ""));
        server.probed.clear();
        server.reranker.restore_missing_load("sin".into(), LoadSourceKind::Check);
        server.run(1);
        assert_eq!(Vec::from_iter(server.conditions().iter().map(|alert| alert.is_check_load)), expected);
    }
}

#[test]
fn shedding_is_measured_and_has_one_event_for_its_start_and_one_for_its_end() {
    let mut server = ReportingServer::with_load_checks();
    server.run(30);
    server.probed.insert(("sin", "traffic"), 1.1);
    server.run(20);
    let shares = &server.sim.snapshot.rank_adjustments.shed_shares;
    assert!(shares["sin"].fraction > 0.5 && shares.len() == 1, "{shares:?}");
    assert!((shares["sin"].fraction + server.share_in_singapore() - 1.0).abs() < 0.1, "{shares:?}");
    assert_eq!(server.problems(), NO_PROBLEMS);

    server.probed.insert(("sin", "traffic"), 0.01);
    server.run_minutes(15);
    let expected = [(true, 110), (false, 1)].map(|(is_shedding, percent)| SheddingEvent {
        cluster: "sin".into(),
        is_shedding,
        load_percent: Some(percent),
    });
    assert_eq!(server.events, expected);
}

#[test]
fn failover_is_not_shedding() {
    let mut server = ReportingServer::with_load_checks();
    server.run(30);
    server.bring_down("sin", None);
    server.run(30);
    server.run_minutes(3);
    assert!(server.events.is_empty(), "{:?}", server.events);
}

#[test]
fn node_that_stays_full_is_named_until_it_is_drained() {
    let mut server = ReportingServer::with_load_checks();
    server.probed.insert(("sin", "traffic"), 0.6);
    server.run(10);
    server.probe("sin/sin-1", "cpu", 1.04);
    server.run(70);
    assert_eq!(server.problems(), NO_PROBLEMS, "a short peak");

    server.probed.insert(("sin/sin-1", "cpu"), 1.04);
    server.run(45);
    assert_eq!(server.problems(), ["ClusterOverloaded sin/sin-1"]);
    assert_eq!(server.share_in_singapore(), 1.0);

    server.sim.apply_override("drain", "sin/sin-1", None).unwrap();
    server.run(1);
    assert_eq!(server.problems(), NO_PROBLEMS);
}

#[test]
fn full_node_is_not_named_while_its_cluster_is_full_or_its_viewers_are_leaving() {
    let mut server = ReportingServer::with_load_checks();
    server.probed.insert(("sin", "traffic"), 1.0);
    server.probed.insert(("sin/sin-1", "cpu"), 1.04);
    server.run_minutes(1);
    assert_eq!(server.problems(), ["ClusterOverloaded sin"]);

    server.probed.insert(("sin", "traffic"), 0.6);
    server.run_minutes(4);
    assert_eq!(server.problems(), NO_PROBLEMS);
    server.run_minutes(2);
    assert_eq!(server.problems(), ["ClusterOverloaded sin/sin-1"]);
}

#[test]
fn advice_for_a_node_that_stays_full_depends_on_why_it_does() {
    for (settings, others, advice) in [
        ("", 0.2, "already gets no new clients"),
        ("", 0.99, "still gets new clients"),
        ("answers = 1\nsticky = true\n", 0.2, "`sticky`"),
    ] {
        let mut files = config_with_check(LOAD_CHECKS, "");
        files.append("zones/x.test.toml", settings);
        let mut server = ReportingServer::start(&files);
        server.probed.insert(("sin/sin-1", "cpu"), 1.04);
        server.run(45);
        server.probed.insert(("sin", "traffic"), others);
        server.run(3);
        let conditions = server.conditions();
        let full_node = conditions.iter().find(|condition| condition.summary.starts_with("node sin-1 "));
        assert!(full_node.unwrap().summary.contains(advice), "{advice}");
    }
}

#[test]
fn idle_agents_count_only_next_to_a_busy_one() {
    let mut server = ReportingServer::start(&config_with_check("kind = 'agent'\nport = 9777\n", ""));
    server.probed = [(("sin", "edge"), 0.0), (("jkt", "edge"), 0.0), (("sin/sin-2", "edge"), 0.97)].into();
    server.run_minutes(2);
    assert_eq!((server.node_load(), server.share_in_singapore()), (Some(0.0), 1.0));
    assert!(!cluster_balance(&server.sim, "jkt").is_load_known);

    server.sim.apply_override("drain", "sin/sin-2", None).unwrap();
    server.run(1);
    assert_eq!(server.node_load(), None);
    server.run_minutes(2);
    assert_eq!(server.problems(), NO_PROBLEMS);
}

#[test]
fn peers_that_probe_in_turn_give_one_report_per_interval() {
    let mut server = ReportingServer::start(&config_with_check("kind = 'http'\ninterval = '8s'\n", ""));
    server.probe("jkt", "edge", 0.2);
    for (peer, used, expected) in
        [("ns2", 1.1, 1.1), ("ns3", 1.2, 1.1), ("ns2", 0.5, 0.5), ("ns3", 0.6, 0.5), ("ns3", 0.7, 0.7)]
    {
        server.sim.advance(4 * SECOND);
        let load = ReportedLoad { check: Some("edge".into()), ..load_report(&server.sim, "sin", used) };
        server.quality.record_relayed_load(peer.into(), load);
        assert_eq!(server.node_load(), Some(expected));
    }
}

fn start_with_counters() -> ReportingServer {
    ReportingServer::start(&config_with_check(
        &LOAD_CHECKS.replace("max = 1 }", "max = 1, rate = true }"),
        "",
    ))
}

fn implausible_nodes(server: &ReportingServer) -> Vec<&str> {
    server.sim.snapshot.rank_adjustments.implausible_loads.iter().map(|(_, node, _)| &**node).collect()
}

#[test]
fn frozen_or_misplaced_counter_does_not_hide_a_full_cluster() {
    // The load of sin-1 at first and later, and the seconds until it is ignored.
    for (first, later, seconds) in [(0.6, 0.0, 2), (0.00001, 0.00001, 52)] {
        let mut server = start_with_counters();
        server.probed.extend([(("sin", "traffic"), 0.6), (("sin/sin-1", "traffic"), first)]);
        server.run(10);
        assert!(implausible_nodes(&server).is_empty());

        server.probed.insert(("sin/sin-1", "traffic"), later);
        server.run(seconds);
        assert_eq!(implausible_nodes(&server), ["sin-1"]);
        server.run(20);
        assert_eq!(server.share_in_singapore(), 1.0, "the counter alone moves no client");

        server.probed.insert(("sin", "traffic"), 1.2);
        server.run(50);
        assert!(server.share_in_singapore() < 0.9);
        assert_eq!(server.problems(), ["ClusterOverloaded sin"]);

        server.probed.insert(("sin/sin-1", "traffic"), 0.1);
        server.run(2);
        assert!(implausible_nodes(&server).is_empty());
    }
}

#[test]
fn counter_that_never_moves_is_ignored_a_minute_after_the_start() {
    let mut server = start_with_counters();
    server.probed.remove(&("sin", "traffic"));
    server.probed.extend([(("sin/sin-2", "traffic"), 0.6), (("sin/sin-3", "traffic"), 0.6)]);
    server.run(25);

    server.probed.insert(("sin/sin-1", "traffic"), 0.0);
    server.run(30);
    assert!(implausible_nodes(&server).is_empty());
    server.run(10);
    assert_eq!(implausible_nodes(&server), ["sin-1"]);
}

#[test]
fn idle_node_is_believed_if_its_cluster_is_quiet_or_it_is_new_or_has_no_counter() {
    for (has_counters, others, own, seconds) in [
        (true, 0.0, 0.0, 120),
        (true, 0.1, 0.0, 120),
        (true, 1.0, 0.0, 55),
        (true, 1.0, 0.02, 120),
        (false, 1.0, 0.0, 120),
    ] {
        let mut server =
            if has_counters { start_with_counters() } else { ReportingServer::with_load_checks() };
        server.probed.extend([(("sin", "traffic"), others), (("sin/sin-1", "traffic"), own)]);
        server.run(seconds);
        assert!(implausible_nodes(&server).is_empty(), "{others} {own}");
        assert_eq!(server.share_in_singapore(), 1.0, "{others} {own}");
    }
}
