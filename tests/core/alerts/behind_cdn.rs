//! Compares what operators see for a dual-stack service with and without a CDN, whose CNAME precedes the AAAA answers.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::impact::clients::find_routes_losing_answers;
use steerdns_core::authority::impact::last_resort::find_last_resort_clusters;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::overrides::NodeSelector;
use steerdns_core::health::quality::LatestResult;
use steerdns_core::health::quorum::{Quorum, QuorumPeer};
use steerdns_core::health::verdict::ProbeResult;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpact;
use steerdns_core::observability::alert::summary::ProblemSummary;
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::observability::history::traffic_shifts::TrafficShiftTracker;
use steerdns_core::observability::status::node_survey::NodeSurvey;
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::topology::cluster::{AnswerCounterId, IpFamily};
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};
use steerdns_server::stats::ServerStats;

use crate::observability::history::RecordedServer;
use crate::support::sim_fleet::cluster_votes;
use crate::support::sim_server::{MemoryFiles, SimServer, mark_down};

const NOW: Duration = Duration::from_secs(1_800_000_000);
const OWN_CLUSTERS: [&str; 3] = ["sin", "fra", "iad"];
/// `iad` has no IPv6. `sin` comes last, so that its nodes can be appended.
const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
[vantage.asia]
place = [1.35, 103.82]
[vantage.europe]
place = [50.11, 8.68]
[cluster.cdn]
target = "play.cdn.example.net"
[cluster.fra]
place = [50.11, 8.68]
node.fra-1 = ["192.0.2.21", "2001:db8:2::1"]
[cluster.iad]
place = [38.9, -77.4]
node.iad-1 = ["192.0.2.31"]
[cluster.sin]
place = [1.35, 103.82]
"#;
const SIN_NODES: [(&str, [&str; 2]); 2] =
    [("sin-1", ["198.51.100.1", "2001:db8:1::1"]), ("sin-2", ["198.51.100.2", "2001:db8:1::2"])];

#[derive(Clone, Copy, Debug)]
enum Cdn {
    Absent,
    Listed,
    Fallback,
}

#[derive(Clone, Copy, Debug)]
enum Nodes {
    Configured,
    Inventory,
    /// The inventory may list IPv6 addresses, but has none.
    Ipv4Inventory,
}

fn start_server(cdn: Cdn, nodes: Nodes, rules: &str) -> SimServer {
    let mut sim = start_unprobed_server(cdn, nodes, rules);
    sim.snapshot.plan.targets.clone().iter().for_each(|target| sim.bring_up(target));
    sim.advance(Duration::from_secs(600));
    sim
}

fn start_unprobed_server(cdn: Cdn, nodes: Nodes, rules: &str) -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files
        .insert("zones/x.test.zone", "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\n");
    let selection = match cdn {
        Cdn::Absent => "clusters = ['sin', 'fra', 'iad']",
        Cdn::Listed => "clusters = ['sin', 'fra', 'iad', 'cdn']",
        Cdn::Fallback => "clusters = ['sin', 'fra', 'iad']\nall_down = { fallback = 'cdn' }",
    };
    files.insert(
        "zones/x.test.toml",
        &format!("[service.play]\ncheck = 'edge'\nipv6 = 'far'\n{selection}\n{rules}"),
    );

    files.insert("zones/clusters.toml", CLUSTERS);
    let sin = match nodes {
        Nodes::Configured => {
            SIN_NODES.map(|(name, addresses)| format!("node.{name} = {addresses:?}\n")).concat()
        }
        Nodes::Inventory | Nodes::Ipv4Inventory => {
            "inventory = { file = 'sin.json', networks = ['198.51.100.0/24', '2001:db8:1::/48'], max = 10 }\n"
                .into()
        }
    };
    files.append("zones/clusters.toml", &sin);

    let mut sim = SimServer::start(&files).unwrap();
    if let Nodes::Inventory | Nodes::Ipv4Inventory = nodes {
        list_nodes(&mut sim, nodes);
    }
    sim
}

/// Updates the inventory of `sin`.
fn list_nodes(sim: &mut SimServer, nodes: Nodes) {
    let mut entries = Vec::new();
    for (name, addresses) in SIN_NODES {
        let entry = |ip: &str| InventoryEntry {
            name: Some(name.into()),
            ..InventoryEntry::new(ip.parse().unwrap(), None)
        };
        let addresses_per_node = if let Nodes::Ipv4Inventory = nodes { 1 } else { 2 };
        entries.extend(addresses.map(entry).into_iter().take(addresses_per_node));
    }
    let inventory = &sim.snapshot.plan.inventory;
    let list =
        NodeList::from_entries(inventory.cluster(inventory.find_id("sin").unwrap()), &entries).unwrap();
    sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
}

fn fail_family(sim: &mut SimServer, selector: &str, family: IpFamily) {
    let mut targets = sim.snapshot.plan.targets.clone();
    targets.retain(|target| {
        let key = &target.spec.key;
        target.family() == family && format!("{}/{}", key.cluster, key.node).starts_with(selector)
    });
    for target in &targets {
        sim.bring_down(target);
    }
}

fn summarize(sim: &SimServer) -> ProblemSummary {
    let conditions = health_conditions(&sim.snapshot, sim.now, NOW).unwrap();
    ProblemSummary::new(&sim.snapshot, &conditions, &BTreeMap::new())
}

#[derive(Debug, Default, PartialEq)]
struct OperatorView {
    /// The conditions that are not inhibited.
    alerts: BTreeSet<String>,
    problems: Vec<(String, ViewerImpact)>,
    /// The nodes for which `clear --wait` fails.
    failing_nodes: Vec<String>,
    /// The clusters whose row says that clients are elsewhere.
    bypassed: Vec<Arc<str>>,
    /// The clusters whose clients a report lists as rerouted.
    reported: BTreeSet<String>,
}

fn observe(sim: &SimServer) -> OperatorView {
    let mut view = OperatorView::default();
    for condition in health_conditions(&sim.snapshot, sim.now, NOW).unwrap() {
        if !condition.is_inhibited {
            view.alerts.insert(format!("{:?}", condition.identity));
        }
    }
    view.problems =
        summarize(sim).problems.into_iter().map(|problem| (problem.alert.into(), problem.viewers)).collect();

    for cluster in OWN_CLUSTERS {
        let selector = NodeSelector::parse(cluster).unwrap();
        let pending =
            NodeSurvey::new(&sim.snapshot, &selector, |_| Some(LatestResult::Passed)).find_pending_nodes(&[]);
        view.failing_nodes.extend(pending.into_iter().filter(|node| node.is_failing).map(|node| node.node));
    }

    let status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
    let bypassed = status.clusters.into_iter().filter(|cluster| cluster.bypass.is_some());
    view.bypassed = bypassed.map(|cluster| cluster.cluster).collect();

    let now = ClockReading { instant: sim.now, unix_ms: 0 };
    let mut shifts = TrafficShiftTracker::default();
    shifts.observe_snapshot(&Arc::new(sim.snapshot.clone()), now);
    view.reported = shifts.poll_changes(now).into_iter().map(|change| change.state.key.from).collect();
    view
}

#[test]
fn failures_of_either_family_look_the_same_with_and_without_a_cdn() {
    let failures: [(&[&str], &[IpFamily], &str); 7] = [
        (&["sin/sin-1"], &[IpFamily::V4], "NodeDown"),
        (&["sin/sin-1"], &[IpFamily::V6], "NodeDown"),
        (&["sin/sin-1"], &IpFamily::ALL, "NodeDown"),
        (&["sin"], &[IpFamily::V4], "ClusterDown"),
        (&["sin"], &[IpFamily::V6], "ClusterDown"),
        (&["sin"], &IpFamily::ALL, "ClusterDown"),
        (&["sin", "fra"], &[IpFamily::V6], "AllDown"),
    ];
    for nodes in [Nodes::Configured, Nodes::Inventory] {
        for (selectors, families, alert) in failures {
            let [absent, listed, fallback] = [Cdn::Absent, Cdn::Listed, Cdn::Fallback].map(|cdn| {
                let mut sim = start_server(cdn, nodes, "");
                assert_eq!(observe(&sim), OperatorView::default(), "{cdn:?} with {nodes:?} on a healthy day");

                for (selector, family) in selectors
                    .iter()
                    .flat_map(|selector| families.iter().map(move |family| (selector, family)))
                {
                    fail_family(&mut sim, selector, *family);
                }
                observe(&sim)
            });

            let context = format!("{families:?} of {selectors:?} with {nodes:?}");
            assert!(absent.problems.len() == 1 && absent.problems[0].0 == alert, "{context}: {absent:?}");
            assert!(absent.failing_nodes.contains(&"sin/sin-1".into()), "{context}: {absent:?}");
            assert_eq!(listed, absent, "{context}");
            assert_eq!(fallback, absent, "{context}");
        }
    }
}

#[test]
fn ipv6_has_no_outage_of_its_own_while_the_cdn_serves_everyone() {
    for cdn in [Cdn::Listed, Cdn::Fallback] {
        let mut sim = start_server(cdn, Nodes::Configured, "");
        OWN_CLUSTERS.into_iter().for_each(|cluster| mark_down(&mut sim, cluster));
        let problems = summarize(&sim).problems;
        assert!(!problems.is_empty(), "{cdn:?}");
        assert!(
            problems.iter().all(|problem| problem.viewers == ViewerImpact::Rerouted),
            "{cdn:?}: {problems:?}"
        );

        let mut sim = start_server(cdn, Nodes::Configured, "");
        let before = sim.snapshot.clone();
        OWN_CLUSTERS.into_iter().for_each(|cluster| sim.apply_override("hold-down", cluster, None).unwrap());
        assert!(find_routes_losing_answers(&before, &sim.snapshot).is_empty(), "{cdn:?}");
    }

    let mut sim = start_server(Cdn::Listed, Nodes::Configured, "");
    OWN_CLUSTERS.into_iter().for_each(|cluster| sim.apply_override("drain", cluster, None).unwrap());
    assert_eq!(find_last_resort_clusters(&sim.snapshot), BTreeSet::new());
    assert_eq!(summarize(&sim).problems, []);

    for routing in ["[[service.play.rule]]\nprefer = ['cdn']\n", "share = { cdn = 100 }\n"] {
        let mut sim = start_server(Cdn::Listed, Nodes::Configured, routing);
        ["sin", "fra"].into_iter().for_each(|cluster| fail_family(&mut sim, cluster, IpFamily::V6));
        assert_eq!(
            observe(&sim).problems,
            vec![("ClusterDown".into(), ViewerImpact::Rerouted); 2],
            "{routing}"
        );
    }
}

#[test]
fn total_outage_is_one_problem_for_both_families() {
    let mut sim = start_server(Cdn::Listed, Nodes::Configured, "");
    mark_down(&mut sim, "all");

    let mut problems = observe(&sim).problems;
    problems.retain(|(alert, _)| alert != "VantageInDoubt");
    assert_eq!(problems, [("AllDown".into(), ViewerImpact::DownNodes)]);
}

#[test]
fn drain_waits_for_the_last_cluster_with_ipv6_unless_its_clients_get_the_cdn() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        let mut sim = start_server(cdn, Nodes::Configured, "");
        sim.apply_override("drain", "sin", None).unwrap();
        assert_eq!(find_last_resort_clusters(&sim.snapshot).len(), 0, "{cdn:?}");

        sim.apply_override("drain", "fra", None).unwrap();
        assert_eq!(find_last_resort_clusters(&sim.snapshot).len(), 2, "{cdn:?}: iad has no IPv6");
    }

    let rule = "[[service.play.rule]]\nfrom = { country = ['SG'] }\nonly = ['sin', 'cdn']\n";
    let mut sim = start_server(Cdn::Listed, Nodes::Configured, rule);
    sim.apply_override("drain", "sin", None).unwrap();
    assert_eq!(find_last_resort_clusters(&sim.snapshot).len(), 0);
}

#[test]
fn nameserver_without_an_ipv6_route_blames_no_node_or_cluster() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        let mut sim = start_unprobed_server(cdn, Nodes::Configured, "");
        let (ipv6, ipv4): (Vec<_>, Vec<_>) =
            sim.snapshot.plan.targets.iter().cloned().partition(|target| target.family() == IpFamily::V6);
        for _ in 0..60 {
            ipv4.iter().for_each(|target| sim.record_success(target));
            sim.record_result_for_all(&ipv6, &ProbeResult::NoRoute("no route".into()));
            sim.advance(Duration::from_secs(2));
        }

        // The only alert is about the nameserver itself.
        let view = observe(&sim);
        assert_eq!(view.problems, [("CheckBlind".into(), ViewerImpact::SlowFailover)], "{cdn:?}");
        assert!(
            view.failing_nodes.is_empty() && view.bypassed.is_empty() && view.reported.is_empty(),
            "{view:?}"
        );
    }
}

#[test]
fn inventory_without_ipv6_addresses_is_no_incident() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        let mut sim = start_server(cdn, Nodes::Ipv4Inventory, "");
        assert_eq!(observe(&sim), OperatorView::default(), "{cdn:?}");

        fail_family(&mut sim, "sin", IpFamily::V4);
        assert_eq!(observe(&sim).reported, BTreeSet::from(["sin".into()]), "{cdn:?}");
    }
}

#[test]
fn inventory_that_loses_ipv6_is_reported_until_it_returns() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        let mut server = RecordedServer::from_sim(start_server(cdn, Nodes::Inventory, ""));
        for (nodes, expected) in [(Nodes::Ipv4Inventory, &["sin AAAA"][..]), (Nodes::Inventory, &[])] {
            list_nodes(&mut server.sim, nodes);
            for _ in 0..12 {
                server
                    .sim
                    .snapshot
                    .plan
                    .targets
                    .clone()
                    .iter()
                    .for_each(|target| server.sim.bring_up(target));
                server.sim.advance(Duration::from_secs(600));
                list_nodes(&mut server.sim, nodes);
                server.record_snapshot();
            }

            let inventory = &server.sim.snapshot.plan.inventory;
            let sin = inventory.cluster(inventory.find_id("sin").unwrap());
            assert_eq!(sin.has_family(IpFamily::V6), expected.is_empty(), "{cdn:?}, {nodes:?}");

            let shifts =
                server.moves.ongoing_shifts().map(|shift| format!("{} {}", shift.key.from, shift.key.rtype));
            assert_eq!(shifts.collect::<Vec<_>>(), expected, "{cdn:?}, {nodes:?}");
        }
    }
}

/// Fails the `families` of `cluster`, one after the other.
fn record_outage(cdn: Cdn, rules: &str, cluster: &str, families: &[IpFamily]) -> RecordedServer {
    let mut server = RecordedServer::from_sim(start_server(cdn, Nodes::Configured, rules));
    for family in families {
        fail_family(&mut server.sim, cluster, *family);
        for _ in 0..2 {
            server.record_snapshot();
            server.sim.advance(Duration::from_secs(10));
        }
    }
    server.record_snapshot();
    server
}

#[test]
fn report_calls_an_outage_ipv6_only_if_ipv4_works() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        for (families, subject) in
            [(&[IpFamily::V6][..], "sin (IPv6)"), (&[IpFamily::V6, IpFamily::V4], "sin")]
        {
            let report = record_outage(cdn, "", "sin", families).build_report();
            let failure = &build_report_document(&report, 0).summary[0].1;
            assert!(
                failure.starts_with(&format!("The whole cluster {subject} was down")),
                "{cdn:?}: {failure}"
            );
        }
    }
}

#[test]
fn report_of_an_ipv6_outage_omits_the_clients_of_the_cdn() {
    let affected_share = |cdn, rules: &str, cluster| {
        record_outage(cdn, rules, cluster, &[IpFamily::V6]).build_report().summary.traffic.peak_share
    };

    // `fra` also has the IPv6 clients of `iad`.
    for cluster in ["sin", "fra"] {
        let without_cdn = affected_share(Cdn::Absent, "", cluster);
        assert!(without_cdn > 0.01, "{cluster}");

        for own in [100, 10, 0] {
            let rules = format!("share = {{ own = {own}, cdn = {} }}\n", 100 - own);
            let share = affected_share(Cdn::Listed, &rules, cluster);
            assert!(
                (share - without_cdn * f64::from(own) / 100.0).abs() < 1e-4,
                "{cluster}, {own}%: {share}"
            );
        }
        assert_eq!(affected_share(Cdn::Listed, "[[service.play.rule]]\nprefer = ['cdn']\n", cluster), 0.0);
    }
}

/// Counts the `answers` for each cluster on a healthy day, and returns the share of queries that the failure then affects.
fn affected_query_share(
    rules: &str,
    answers: &[(&str, u64)],
    clusters: &[&str],
    families: &[IpFamily],
) -> Option<f64> {
    let mut server = RecordedServer::from_sim(start_server(Cdn::Listed, Nodes::Configured, rules));
    server.moves.record_answer_counts(HashMap::new(), server.sim.now);
    server.sim.advance(Duration::from_secs(10));

    let inventory = &server.sim.snapshot.plan.inventory;
    let counts = answers.iter().map(|(cluster, count)| {
        ((AnswerCounterId(inventory.find_id(cluster).unwrap().0), ChoiceReason::First), *count)
    });
    server.moves.record_answer_counts(counts.collect(), server.sim.now);

    for cluster in clusters {
        families.iter().for_each(|family| fail_family(&mut server.sim, cluster, *family));
    }
    server.record_snapshot();
    server.moves.ongoing_shifts().map(|shift| shift.query_share).sum()
}

#[test]
fn ipv6_shifts_after_a_cname_have_a_share_of_the_queries() {
    let own: &[_] = &[("sin", 600), ("fra", 100), ("iad", 300)];
    let mostly_cdn: &[_] = &[("sin", 60), ("fra", 10), ("iad", 30), ("cdn", 900)];
    let cases: [(&str, _, &[&str], &[IpFamily], f64); 5] = [
        ("", own, &["sin"], &[IpFamily::V6], 0.3),
        ("", own, &["sin"], &IpFamily::ALL, 0.6),
        // `fra` also has the IPv6 clients of `iad`.
        ("", own, &["fra"], &[IpFamily::V6], 0.2),
        ("", own, &["sin", "fra"], &[IpFamily::V6], 0.5),
        ("share = { own = 10, cdn = 90 }\n", mostly_cdn, &["sin"], &[IpFamily::V6], 0.03),
    ];
    for (rules, answers, clusters, families, expected) in cases {
        // By the backbone, some IPv6 clients of `iad` would be nearer to `sin`.
        let rules = format!("distance = 'great-circle'\n{rules}");
        let share = affected_query_share(&rules, answers, clusters, families);
        assert!(
            share.is_some_and(|share| (share - expected).abs() < 1e-3),
            "{families:?} of {clusters:?}: {share:?}"
        );
    }

    assert_eq!(affected_query_share("", &[("sin", 6)], &["sin"], &[IpFamily::V6]), None, "too few queries");
}

/// Starts a fleet member whose peer in Asia cannot reach `sin` over IPv6.
fn start_member_with_regional_failure(cdn: Cdn, rules: &str) -> SimServer {
    let mut peers = Vec::new();
    for region in ["asia", "europe"] {
        let mut peer = start_server(cdn, Nodes::Configured, rules);
        if region == "asia" {
            fail_family(&mut peer, "sin", IpFamily::V6);
        }
        peers.push(QuorumPeer {
            name: region.into(),
            region: region.into(),
            cluster_votes: Arc::new(cluster_votes(&peer.snapshot)),
            cluster_details: Arc::default(),
            failbacks: Arc::default(),
        });
    }
    let mut sim = start_server(cdn, Nodes::Configured, rules);
    let quorum = Quorum { name: "america".into(), region: "america".into(), peers, ..Quorum::default() };
    sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
    sim
}

#[test]
fn unreachable_cluster_is_not_called_drained() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        let mut sim = start_member_with_regional_failure(cdn, "");
        sim.apply_override("drain", "fra", None).unwrap();

        let sin = sim.snapshot.plan.inventory.find_id("sin").unwrap();
        assert!(!find_last_resort_clusters(&sim.snapshot).contains(&sin), "{cdn:?}");
    }
}

#[test]
fn cluster_that_one_region_avoids_is_no_last_resort_of_the_others() {
    for cdn in [Cdn::Absent, Cdn::Listed] {
        // These clients get `sin` from any region that reaches it.
        let mut sim = start_member_with_regional_failure(cdn, "[[service.play.rule]]\nprefer = ['sin']\n");
        assert_eq!(observe(&sim).bypassed, ["sin".into()], "{cdn:?}");

        sim.apply_override("drain", "sin/sin-1", None).unwrap();
        assert_eq!(find_last_resort_clusters(&sim.snapshot), BTreeSet::new(), "{cdn:?}");

        ["sin", "fra"].into_iter().for_each(|cluster| sim.apply_override("drain", cluster, None).unwrap());
        assert!(!find_last_resort_clusters(&sim.snapshot).is_empty(), "{cdn:?}: iad has no IPv6");
    }
}
