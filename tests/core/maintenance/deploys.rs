//! Every node of Singapore restarts in turn. All clients prefer that cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::quality::{QualityMonitor, ReportedLoad};
use steerdns_core::health::scheduler::TargetResult;
use steerdns_core::health::verdict::{FailureCause, ProbeResult, TimedProbeResult};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::viewer_impact::{ViewerImpact, ViewerImpactAnalyzer};
use steerdns_core::observability::status::node_survey::{NodeSurvey, PendingNode};

use crate::support::dns_client::TestQuery;
use crate::support::sim_fleet::exchange_votes;
use crate::support::sim_server::{MemoryFiles, SimServer};

const SECOND: Duration = Duration::from_secs(1);
/// The utilization of a cluster whose nodes are all up.
const USUAL_LOAD: f64 = 0.35;

struct Deployment {
    servers: Vec<SimServer>,
    rerankers: Vec<Reranker>,
    monitors: Vec<QualityMonitor>,
    node_count: usize,
    /// The nodes that fail their probes.
    stopped: BTreeSet<String>,
}

impl Deployment {
    /// Node n of Singapore has the address 192.0.2.n. `settings` are keys of that cluster.
    fn start(node_count: usize, fleet_size: usize, settings: &str) -> Deployment {
        let mut clusters =
            String::from("check.web = { kind = 'http' }\ncheck.push = { kind = 'tcp', port = 1935 }\n");
        let capacity = if settings.contains("capacity") { "capacity = 1000\n" } else { "" };
        clusters += &format!("[cluster.fra]\nplace = 'fra'\n{capacity}node.fra-1 = ['198.51.100.1']\n");
        clusters += &format!("[cluster.sin]\nplace = 'sin'\n{settings}");
        clusters.extend((1..=node_count).map(|node| format!("node.sin-{node} = ['192.0.2.{node}']\n")));

        let mut files = MemoryFiles::default();
        files.insert(
            "steerdns.toml",
            "listen = ['127.0.0.1:5300']\n[geoip]\nbuiltin = 'countries'\ndatabases = ['nowhere.mmdb']\ngeofeeds = ['own.csv']\n",
        );
        files.insert("own.csv", "20.0.0.0/8,SG,,,\n21.0.0.0/8,DE,,,\n");
        files.insert("zones/clusters.toml", &clusters);
        files
            .insert("zones/x.test.zone", "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n");
        files.insert(
            "zones/x.test.toml",
            "[service.play]\ncheck = 'web'\n[service.ingest]\ncheck = 'push'\nsticky = true\nanswers = 1\n",
        );

        let first = SimServer::start(&files).unwrap();
        let mut servers: Vec<_> =
            (1..fleet_size).map(|_| SimServer::from_plan(Arc::clone(&first.snapshot.plan))).collect();
        servers.push(first);
        let mut deployment = Deployment {
            rerankers: servers.iter().map(|_| Reranker::default()).collect(),
            monitors: servers.iter().map(|server| QualityMonitor::new(server.now)).collect(),
            servers,
            node_count,
            stopped: BTreeSet::new(),
        };
        (0..40).for_each(|_| deployment.step());
        deployment
    }

    /// Advances one second, in which each server probes every node once.
    fn step(&mut self) {
        for (server, monitor) in self.servers.iter_mut().zip(&mut self.monitors) {
            server.advance(SECOND);
            for target in server.select_targets("all", None) {
                let result = match self.stopped.contains(&*target.spec.key.node) {
                    true => ProbeResult::Failed(FailureCause::refused("connect")),
                    false => ProbeResult::Succeeded(Duration::from_millis(10)),
                };
                let timed = TimedProbeResult {
                    result,
                    started: server.now,
                    timestamp: server.now,
                    decision_deadline: server.now + 3 * SECOND,
                };
                let observation = TargetResult { spec: target.spec, timed };
                server.record_observation(&observation);
                monitor.record_result(&observation);
            }
        }
        self.exchange_votes();

        for (server, reranker) in self.servers.iter_mut().zip(&mut self.rerankers) {
            let loads = report_loads(server);
            let adjustments = reranker.rerank_lists(
                &server.snapshot,
                &RerankMeasurements { loads, ..Default::default() },
                server.now,
            );
            server.handle_event(PublisherEvent::Reranked(
                Arc::clone(&server.snapshot.plan),
                Arc::new(adjustments),
            ));
        }
    }

    fn exchange_votes(&mut self) {
        if self.servers.len() > 1 {
            exchange_votes(&mut self.servers);
        }
    }

    fn apply_override(&mut self, action: &str, node: &str) {
        self.servers.iter_mut().for_each(|server| server.apply_override(action, node, None).unwrap());
        self.exchange_votes();
    }

    /// Returns each server's next instant, from which on its probes count as new.
    fn start_command(&self) -> Vec<Instant> {
        self.servers.iter().map(|server| server.now + Duration::from_millis(1)).collect()
    }

    fn find_pending(&self, node: &str, started: &[Instant]) -> Option<PendingNode> {
        let selector = NodeSelector::parse(&format!("sin/{node}")).unwrap();
        let mut surveys = (0..self.servers.len()).map(|index| {
            NodeSurvey::new(&self.servers[index].snapshot, &selector, |key| {
                self.monitors[index].latest_result_since(key, started[index])
            })
        });
        let local = surveys.next().unwrap();
        let peers: Vec<_> = surveys
            .zip(1..)
            .map(|(survey, index)| (format!("ns{index}").into(), Some(survey.into_peer_survey())))
            .collect();
        local.find_pending_nodes(&peers).pop()
    }

    /// Returns the answer of each server to each of 64 networks.
    fn answers(&self, service: &str) -> Vec<BTreeSet<String>> {
        let mut answers = Vec::new();
        for (server, network) in
            self.servers.iter().flat_map(|server| (0..64).map(move |network| (server, network)))
        {
            let query = TestQuery::new(&format!("{service}.x.test."), "A")
                .with_subnet(&format!("20.{network}.0.0/24"));
            let addresses = query.resolve(&server.snapshot, &mut Worker::default(), server.now).addresses();
            answers.push(addresses.iter().map(|ip| ip.to_string().replace("192.0.2.", "sin-")).collect());
        }
        answers
    }

    fn step_and_verify(&mut self, has_drains: bool, context: &str) {
        self.step();

        for service in ["play", "ingest"] {
            for answer in self.answers(service) {
                assert!(
                    answer.iter().all(|node| node.starts_with("sin-")),
                    "{context}: {service} has {answer:?}"
                );
                assert!(
                    !has_drains || answer.is_disjoint(&self.stopped),
                    "{context}: {service} has {answer:?}"
                );
                let is_half = 2 * answer.len() >= self.node_count - 1;
                assert!(service == "ingest" || is_half, "{context}: {answer:?}");
            }
        }

        for server in &self.servers {
            assert!(server.snapshot.pools.iter().all(|pools| pools.client_limit().is_none()), "{context}");
            let conditions = health_conditions(&server.snapshot, server.now, server.uptime()).unwrap();
            assert!(!has_drains || conditions.is_empty(), "{context}: {conditions:?}");
        }
    }
}

/// The nodes in rotation share their cluster's viewers.
fn report_loads(server: &SimServer) -> Vec<ReportedLoad> {
    let mut loads = Vec::new();
    for (cluster, pools) in server.snapshot.plan.inventory.clusters.iter().zip(&server.snapshot.pools) {
        let slots = &pools.pools[0].slots;
        let used =
            USUAL_LOAD * slots.len() as f64 / slots.iter().filter(|slots| **slots > 0).count().max(1) as f64;
        for (node, slots) in cluster.nodes.iter().zip(slots) {
            let used = if *slots > 0 { used } else { 0.0 };
            let (cluster, node) = (Arc::clone(&cluster.key), Arc::clone(&node.key));
            loads.push(ReportedLoad { cluster, node, check: None, used, reported_at: server.now });
        }
    }
    loads
}

#[test]
fn rolling_restart_moves_no_client_and_raises_no_alert_with_drains() {
    for node_count in 2..=5 {
        for variant in 0..8 {
            let (has_drains, fleet_size) = (variant & 1 != 0, if variant & 2 != 0 { 2 } else { 1 });
            let settings = if variant & 4 != 0 { "capacity = 1000\n" } else { "" };
            let mut deployment = Deployment::start(node_count, fleet_size, settings);

            // With drains, a second deployment follows at once. Without them, its restarts would be flaps.
            let nodes = (1..=node_count).cycle().take(if has_drains { 2 * node_count } else { node_count });
            for node in nodes.map(|number| format!("sin-{number}")) {
                let context =
                    format!("{node} of {node_count}, drains {has_drains}, {fleet_size} servers, {settings}");
                if has_drains {
                    deployment.apply_override("drain", &format!("sin/{node}"));
                    (0..5).for_each(|_| deployment.step_and_verify(has_drains, &context));
                }

                deployment.stopped.insert(node.clone());
                (0..4).for_each(|_| deployment.step_and_verify(has_drains, &context));
                deployment.stopped.clear();

                let started = deployment.start_command();
                let mut waited_secs = 0;
                while let Some(pending) = deployment.find_pending(&node, &started) {
                    assert!(waited_secs < if has_drains { 2 } else { 10 }, "{context}: {pending:?}");
                    if pending.is_withdrawn && pending.is_confirmed && !pending.is_failing {
                        deployment.apply_override("clear", &format!("sin/{node}"));
                    } else {
                        deployment.step_and_verify(has_drains, &context);
                        waited_secs += 1;
                    }
                }
            }
        }
    }
}

#[test]
fn only_a_drained_node_recovers_with_one_success() {
    for is_drained in [false, true] {
        let mut deployment = Deployment::start(2, 1, "");
        if is_drained {
            deployment.apply_override("drain", "sin/sin-1");
        }
        deployment.stopped.insert("sin-1".into());
        (0..5).for_each(|_| deployment.step());
        deployment.stopped.clear();
        deployment.step();
        deployment.apply_override("clear", "sin/sin-1");

        let count = deployment.answers("play").iter().filter(|answer| answer.contains("sin-1")).count();
        // It still gets a slow start, also in a cluster of two.
        assert!(if is_drained { (1..16).contains(&count) } else { count == 0 }, "{is_drained}: {count}");
    }
}

#[test]
fn node_that_has_just_stopped_is_pending_although_it_is_listed_as_up() {
    let mut deployment = Deployment::start(2, 2, "");
    let started = deployment.start_command();
    deployment.stopped.insert("sin-1".into());
    assert!(!deployment.find_pending("sin-1", &started).unwrap().is_confirmed);

    for _ in 0..10 {
        deployment.step();
        assert!(deployment.find_pending("sin-1", &started).is_some());
        assert_eq!(deployment.find_pending("sin-2", &started), None);
    }

    for action in ["clear", "hold-up"] {
        deployment.apply_override(action, "sin/sin-1");
        let pending = deployment.find_pending("sin-1", &started).unwrap();
        assert!(
            pending.is_confirmed && pending.is_failing && pending.cause.contains("refused"),
            "{action}: {pending:?}"
        );
    }
}

#[test]
fn node_is_pending_while_only_a_peer_has_it_out_of_rotation() {
    let mut deployment = Deployment::start(2, 2, "");
    let started = deployment.start_command();
    deployment.servers[1].apply_override("drain", "sin/sin-1", None).unwrap();
    deployment.step();

    let pending = deployment.find_pending("sin-1", &started).unwrap();
    assert!(!pending.is_withdrawn && pending.cause.contains("on ns1"), "{pending:?}");
}

#[test]
fn node_is_pending_while_its_cluster_awaits_manual_failback() {
    let mut deployment = Deployment::start(1, 1, "failback = 'manual'\n");
    deployment.stopped.insert("sin-1".into());
    (0..10).for_each(|_| deployment.step());
    deployment.stopped.clear();

    let started = deployment.start_command();
    (0..20).for_each(|_| deployment.step());
    assert!(deployment.find_pending("sin-1", &started).unwrap().cause.contains("manual failback"));
}

#[test]
fn failed_node_affects_clients_if_a_drain_has_taken_the_other_one() {
    for (node_count, expected) in [(2, ViewerImpact::Rerouted), (3, ViewerImpact::Unaffected)] {
        let mut deployment = Deployment::start(node_count, 1, "");
        deployment.apply_override("drain", "sin/sin-2");
        deployment.stopped.insert("sin-1".into());
        (0..10).for_each(|_| deployment.step());

        let server = &deployment.servers[0];
        let conditions = health_conditions(&server.snapshot, server.now, server.uptime()).unwrap();
        let condition =
            conditions.iter().find(|condition| condition.identity.kind == AlertKind::NodeDown).unwrap();
        assert_eq!(
            ViewerImpactAnalyzer::new(&server.snapshot).condition_impact(&condition.identity),
            expected
        );
    }
}
