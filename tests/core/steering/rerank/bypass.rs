//! Compares what the status says about a cluster's clients with the answers that they get.

use std::collections::BTreeSet;
use std::sync::Mutex;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::displaced::DisplacementReason;
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::health::quorum::{Quorum, QuorumPeer};
use steerdns_core::observability::alert::condition::viewer_impact::{ViewerImpact, ViewerImpactAnalyzer};
use steerdns_core::observability::alert::condition::{AlertKey, AlertKind, AlertLabel};
use steerdns_core::observability::alert::summary::ActiveProblem;
use steerdns_core::observability::series::sampler::{CounterReading, SeriesSampler};
use steerdns_core::observability::status::{ClusterLoadStatus, ClusterStatus, ServerStatus};
use steerdns_server::stats::ServerStats;

use super::*;
use crate::support::dns_client::TestQuery;
use crate::support::sim_fleet::cluster_votes;
use crate::support::sim_server::{mark_down, mark_up};

/// `sin` comes last, so that a test can append its keys.
const DUAL_STACK_CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
fall = 3
rise = 2
[cluster.jkt]
place = [-6.21, 106.85]
check = "edge"
capacity = 100
node.jkt-1 = ["192.0.2.21", "2001:db8:2::1"]
[cluster.bkk]
place = [13.75, 100.5]
check = "edge"
capacity = 100
node.bkk-1 = ["192.0.2.31", "2001:db8:3::1"]
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
capacity = 100
node.fra-1 = ["198.51.100.21", "2001:db8:4::1"]
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
capacity = 100
ramp = "30s"
node.sin-1 = ["203.0.113.1", "2001:db8:1::1"]
node.sin-2 = ["203.0.113.2", "2001:db8:1::2"]
node.sin-3 = ["203.0.113.3", "2001:db8:1::3"]
node.sin-4 = ["203.0.113.4", "2001:db8:1::4"]
"#;
/// The addresses of `sin` without the node's number, by family.
const SIN_PREFIXES: [&str; 2] = ["203.0.113.", "2001:db8:1::"];
const NETWORK_COUNT: u32 = 128;

/// A server on which sin-4 is down. Nodes fail in only one family.
struct DegradedServer {
    sim: SimServer,
    prefix: &'static str,
}

impl DegradedServer {
    fn start(extra_toml: &str, prefix: &'static str) -> DegradedServer {
        let policy = "quality = { tolerate_ms = 10 }\n";
        let files = config_files_with_clusters(DUAL_STACK_CLUSTERS, policy, extra_toml);

        let mut server = DegradedServer { sim: start_all_up(&files), prefix };
        server.wait(40);
        server.fail(&[4]);
        server.wait(10);
        server
    }

    fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.sim.advance(Duration::from_secs(1));
        }
    }

    fn fail(&mut self, nodes: &[u8]) {
        for node in nodes {
            mark_down(&mut self.sim, &format!("sin/sin-{node}/{}{node}", self.prefix));
        }
    }

    fn restart(&mut self, nodes: &[u8], seconds_since: u32) {
        self.fail(nodes);
        for node in nodes {
            mark_up(&mut self.sim, &format!("sin/sin-{node}/{}{node}", self.prefix));
        }
        self.wait(seconds_since);
    }

    fn drain(&mut self, nodes: &[u8]) {
        for node in nodes {
            self.sim.apply_override("drain", &format!("sin/sin-{node}"), None).unwrap();
        }
    }

    /// Returns the share of Singapore's networks that get `sin`, in the family with the lower one.
    fn share_at_home(&self) -> f64 {
        let mut worker = Worker::default();
        let mut lowest = NETWORK_COUNT;
        for (rtype, prefix) in ["A", "AAAA"].into_iter().zip(SIN_PREFIXES) {
            let mut count = 0;
            for network in 0..NETWORK_COUNT {
                let query = TestQuery::new("s.x.test.", rtype).with_subnet(&format!("16.{network}.0.0/24"));
                let addresses = query.resolve(&self.sim.snapshot, &mut worker, self.sim.now).addresses();
                count += u32::from(addresses[0].to_string().starts_with(prefix));
            }
            lowest = lowest.min(count);
        }
        f64::from(lowest) / f64::from(NETWORK_COUNT)
    }

    fn dead_node_impact(&self) -> ViewerImpact {
        let labels = vec![(AlertLabel::Cluster, Arc::from("sin")), (AlertLabel::Node, Arc::from("sin-4"))];
        let key = AlertKey { kind: AlertKind::NodeDown, labels };
        ViewerImpactAnalyzer::new(&self.sim.snapshot).condition_impact(&key)
    }

    fn status(&self) -> ServerStatus {
        let mut status = ServerStats::new(self.sim.now).build_status(&self.sim.snapshot, self.sim.now);
        // In a server, the balancer's task supplies this.
        for cluster in &mut status.clusters {
            let shed = self.sim.snapshot.rank_adjustments.shed_shares.get(&cluster.cluster);
            cluster.load = shed
                .map(|shed| ClusterLoadStatus { shed_share: shed.fraction, ..ClusterLoadStatus::default() });
        }
        status
    }
}

fn find_cluster<'s>(status: &'s ServerStatus, key: &str) -> &'s ClusterStatus {
    status.clusters.iter().find(|cluster| &*cluster.cluster == key).unwrap()
}

#[test]
fn clients_are_not_affected_while_none_leaves() {
    let harmless: [fn(&mut DegradedServer); 5] = [
        |_| {},
        |server| server.drain(&[1, 2]),
        |server| server.restart(&[1], 5),
        // The second restart starts a hold-down.
        |server| (0..2).for_each(|_| server.restart(&[1], 5)),
        |server| server.restart(&[1, 2, 3], 35),
    ];
    for prefix in SIN_PREFIXES {
        for (index, apply) in harmless.iter().enumerate() {
            let mut server = DegradedServer::start("", prefix);
            apply(&mut server);

            let status = server.status();
            let context = format!("case {index} for {prefix}");
            assert_eq!(server.share_at_home(), 1.0, "{context}");
            assert_eq!(server.dead_node_impact(), ViewerImpact::Unaffected, "{context}");
            assert_eq!(find_cluster(&status, "sin").bypass, None, "{context}");
            assert_eq!(
                status.describe_impact(&ActiveProblem::default()),
                Some("are not affected"),
                "{context}"
            );
        }
    }
}

#[test]
fn status_says_why_clients_are_elsewhere() {
    type Cause = (&'static str, fn(&mut DegradedServer), DisplacementReason, &'static str);
    let causes: [Cause; 8] = [
        ("", |server| server.fail(&[1, 2, 3]), DisplacementReason::Down, "clients rerouted (down for"),
        ("", |server| server.drain(&[1, 2, 3]), DisplacementReason::Override, "clients rerouted (overrides"),
        ("min_nodes = 4\n", |_| {}, DisplacementReason::Short, "min_nodes"),
        ("", |server| server.restart(&[1, 2, 3], 10), DisplacementReason::SlowStart, "slow start"),
        (
            "",
            |server| (0..2).for_each(|_| server.restart(&[1, 2, 3], 29)),
            DisplacementReason::SlowStart,
            "client limit",
        ),
        (
            "failback = \"manual\"\n",
            |server| server.restart(&[1, 2, 3], 35),
            DisplacementReason::HeldBack,
            "manual failback",
        ),
        (
            "",
            |server| rerank_with_loads(&mut server.sim, &mut Reranker::default(), [1.1, 0.2, 0.2, 0.2], 30),
            DisplacementReason::Load,
            "sheds",
        ),
        (
            "[balance]\nenabled = false\n",
            |server| {
                let measurements = path_measurements([0.0, 0.0, 0.0, 60.0]);
                rerank_for(&mut server.sim, &mut Reranker::default(), &measurements, 35);
            },
            DisplacementReason::Quality,
            "network path",
        ),
    ];
    for prefix in SIN_PREFIXES {
        for (extra_toml, apply, reason, notice) in causes {
            let mut server = DegradedServer::start(extra_toml, prefix);
            apply(&mut server);

            let status = server.status();
            let sin = find_cluster(&status, "sin");
            let share = server.share_at_home();
            let context = format!("{reason:?} for {prefix}: {share} at home, {:?}", sin.routing_notices());
            assert!(share < 1.0, "{context}");
            assert_eq!(server.dead_node_impact(), ViewerImpact::Rerouted, "{context}");
            assert_eq!(status.describe_impact(&ActiveProblem::default()), None, "{context}");

            let bypass = sin.bypass.as_ref().unwrap();
            assert_eq!(Vec::from_iter(&bypass.reasons), [&reason], "{context}");
            let notices = [sin.routing_notices(), Vec::from_iter(sin.shedding_notice())].concat();
            assert!(notices.len() == 1 && notices[0].contains(notice), "{context}");
            assert_eq!(bypass.accepted_share.is_some(), reason == DisplacementReason::SlowStart, "{context}");
            assert!((bypass.accepted_share.unwrap_or(share) - share).abs() < 0.15, "{context}");
            assert_eq!(find_cluster(&status, "fra").bypass, None, "{context}");
        }
    }
}

#[test]
fn standby_in_slow_start_loses_clients_only_during_a_failover() {
    let policy = "rule = [{ only = [\"jkt\", \"sin\", \"fra\"] }]\n";
    let sim = start_sim_with_clusters(DUAL_STACK_CLUSTERS, policy, "");
    let mut server = DegradedServer { sim, prefix: SIN_PREFIXES[0] };
    server.fail(&[4]);
    server.restart(&[1, 2, 3], 10);
    assert_eq!(server.dead_node_impact(), ViewerImpact::Unaffected);

    mark_down(&mut server.sim, "jkt");
    assert!((0.1..0.9).contains(&server.share_at_home()));
    assert_eq!(server.dead_node_impact(), ViewerImpact::Rerouted);
}

#[test]
fn cluster_that_is_down_or_drained_as_a_whole_gets_no_second_note() {
    let causes: [fn(&mut DegradedServer); 2] =
        [|server| mark_down(&mut server.sim, "sin"), |server| server.drain(&[1, 2, 3, 4])];
    for apply in causes {
        let mut server = DegradedServer::start("", SIN_PREFIXES[0]);
        apply(&mut server);

        let status = server.status();
        assert!(find_cluster(&status, "sin").bypass.is_some());
        assert_eq!(find_cluster(&status, "sin").routing_notices(), Vec::<String>::new());
    }
}

#[test]
fn slow_start_at_a_low_load_is_not_blamed_on_load_balancing() {
    let mut server = DegradedServer::start("", SIN_PREFIXES[0]);
    let mut reranker = Reranker::default();
    rerank_with_loads(&mut server.sim, &mut reranker, [0.3; 4], 10);
    server.fail(&[1, 2, 3]);
    rerank_with_loads(&mut server.sim, &mut reranker, [0.3; 4], 10);
    (1..=4).for_each(|node| mark_up(&mut server.sim, &format!("sin/sin-{node}")));

    let mut reasons = BTreeSet::new();
    for _ in 0..40 {
        // Slots open between the balancer's steps.
        server.sim.advance(Duration::from_millis(600));
        let status = server.status();
        reasons.extend(find_cluster(&status, "sin").bypass.iter().flat_map(|bypass| &bypass.reasons));
        rerank_with_loads(&mut server.sim, &mut reranker, [0.3; 4], 1);
    }
    assert_eq!(reasons, BTreeSet::from([DisplacementReason::SlowStart]));
}

#[test]
fn dead_node_affects_no_clients_while_only_another_cluster_loses_some() {
    let mut server = DegradedServer::start("", SIN_PREFIXES[0]);
    mark_down(&mut server.sim, "fra");
    let status = server.status();

    for (cluster, impact) in [("sin", Some("are not affected")), ("fra", None)] {
        let problem =
            ActiveProblem { labels: [("cluster".into(), cluster.into())].into(), ..ActiveProblem::default() };
        assert_eq!(status.describe_impact(&problem), impact, "{cluster}");
    }
}

#[test]
fn status_names_a_cluster_that_only_its_own_probe_region_cannot_reach() {
    let regions = "[vantage.asia]\nplace = [1.35, 103.82]\n[vantage.europe]\nplace = [50.11, 8.68]\n";
    for (blind_region, notices) in
        [("asia", &["clients rerouted (unreachable from their probe region)"][..]), ("europe", &[])]
    {
        let files = config_files_with_clusters(DUAL_STACK_CLUSTERS, "", regions);
        let mut server = DegradedServer { sim: start_all_up(&files), prefix: SIN_PREFIXES[0] };
        server.wait(40);

        let mut peers = Vec::new();
        for region in ["asia", "europe"] {
            let mut peer = start_all_up(&files);
            if region == blind_region {
                mark_down(&mut peer, "sin");
            }
            peers.push(QuorumPeer {
                name: region.into(),
                region: region.into(),
                cluster_votes: Arc::new(cluster_votes(&peer.snapshot)),
                cluster_details: Arc::default(),
                failbacks: Arc::default(),
            });
        }
        let quorum = Quorum { name: "america".into(), region: "america".into(), peers, ..Quorum::default() };
        server.sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));

        let status = server.status();
        let sin = find_cluster(&status, "sin");
        assert_eq!(server.share_at_home(), if notices.is_empty() { 1.0 } else { 0.0 }, "{blind_region}");
        assert_eq!(sin.count_nodes().in_rotation, 4, "{blind_region}");
        assert_eq!(sin.routing_notices(), notices, "{blind_region}");
    }
}

#[test]
fn destinations_of_shed_clients_are_the_clusters_in_their_answers() {
    let mut sim = start_sim("", "");
    rerank_with_loads(&mut sim, &mut Reranker::default(), [1.3, 0.2, 0.2, 0.2], 30);
    let shares = SeriesSampler::new(sim.now).take_sample(
        &Mutex::default(),
        &Arc::new(sim.snapshot.clone()),
        CounterReading::default(),
        &NodeReports::default(),
        sim.now,
        Duration::ZERO,
    );

    let destinations = &shares.shed_to["sin"];
    let total: f64 = destinations.iter().map(|destination| destination.fraction).sum();
    assert!((total - 1.0).abs() < 1e-9, "{destinations:?}");
    assert!(count_by_cluster(&sim, 0).contains_key(&*destinations[0].cluster), "{destinations:?}");
    assert!(!shares.shed_to.contains_key("fra"));
}

#[test]
fn explanation_shows_a_slow_start_and_does_not_blame_load_for_it() {
    for restarted in [&[1][..], &[1, 2, 3]] {
        let mut server = DegradedServer::start("", SIN_PREFIXES[0]);
        server.restart(restarted, 0);
        rerank_with_loads(&mut server.sim, &mut Reranker::default(), [0.05; 4], 5);

        let snapshot = &server.sim.snapshot;
        let mut skipped = 0;
        for network in 0..64 {
            let address = IpAddr::from([16, network, 0, 0]);
            let subnet = ClientSubnet::new(address, 24).unwrap();
            let context = ExplainContext::default();
            let explanation = explain_route(
                snapshot,
                &snapshot.plan.routes[0],
                Some(&subnet),
                address,
                server.sim.now,
                &context,
            );

            let sin = &explanation.list[0];
            assert!(sin.nodes[0].slow_start_share.is_some(), "{explanation}");
            if sin.skipped == Some("in slow start") {
                assert!(!explanation.is_moved_by_load(), "{explanation}");
                skipped += 1;
            }
        }
        assert_eq!(skipped > 0, restarted.len() == 3);
    }
}
