//! Tests nodes from an inventory between being listed and first passing their health check.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::health::quorum::{
    ClusterVotes, Quorum, QuorumPeer, TargetVote, VoteStatus, fingerprint_targets, hash_each_target,
};
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::display_state::{DisplayState, collect_node_states};
use steerdns_core::observability::history::outages::{FailOpenPools, OutageTracker};
use steerdns_core::observability::history::period::ClockReading;
use steerdns_core::observability::history::report_text::build_report_document;
use steerdns_core::topology::geo::location_table::LocationTable;
use steerdns_core::topology::node_list::{InventoryEntry, NodeList};
use steerdns_io::admin::explain_request::ExplainRequest;

use crate::observability::history::RecordedServer;
use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{MemoryFiles, SimServer};

/// Returns a configuration in which clients prefer sin, which has an inventory and `sin_settings`, to fra.
fn config_files(sin_settings: &str) -> MemoryFiles {
    let clusters = format!(
        r#"
[check.edge]
kind = "tcp"
port = 80
rise = 2
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
ramp = "0s"
inventory = {{ file = "sin.json", networks = ["192.0.2.0/24"], max = 10 }}
{sin_settings}
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node.fra-1 = ["198.51.100.21"]
[[policy.main.rule]]
prefer = ["sin", "fra"]
"#
    );
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", &clusters);
    files.insert(
        "zones/x.test.zone",
        "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 203.0.113.53\n",
    );
    files.insert("zones/x.test.toml", "[service.play]\npolicy = \"main\"\n");
    files
}

/// Lists 192.0.2.1 and 192.0.2.2 in the inventory of sin, and returns their probe targets.
fn list_two_nodes(sim: &mut SimServer) -> Vec<ProbeTarget> {
    let entries = [1, 2].map(|host| InventoryEntry::new(IpAddr::from([192, 0, 2, host]), None));
    let list = NodeList::from_entries(&sim.snapshot.plan.inventory.clusters[0], &entries).unwrap();
    sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
    sim.snapshot.pools[0].targets.iter().map(|state| state.target.clone()).collect()
}

/// Starts a server for which fra is up, and sin lists 192.0.2.1 and 192.0.2.2, which both fail their probes.
/// Also returns the probe targets of those two nodes.
fn start_with_booting_nodes(sin_settings: &str) -> (SimServer, Vec<ProbeTarget>) {
    let mut sim = SimServer::start(&config_files(sin_settings)).unwrap();
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_up(target));
    sim.advance(Duration::from_secs(2));
    let targets = list_two_nodes(&mut sim);
    targets.iter().for_each(|target| sim.bring_down(target));
    (sim, targets)
}

/// Returns the addresses that the service is answered with.
fn answered(sim: &SimServer) -> Vec<String> {
    let answer = TestQuery::new("play.x.test.", "A").resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    answer.addresses().iter().map(ToString::to_string).collect()
}

/// Returns the kinds of the active alert conditions about node health.
fn alert_kinds(sim: &SimServer) -> Vec<AlertKind> {
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::from_secs(1_800_000_000)).unwrap();
    conditions.iter().map(|condition| condition.identity.kind).collect()
}

/// Returns the states that operators see for the nodes of sin.
fn sin_states(sim: &SimServer) -> Vec<DisplayState> {
    collect_node_states(&sim.snapshot).remove(0).states
}

/// Delivers the votes of one peer on the `targets` of sin.
fn receive_votes<const N: usize>(sim: &mut SimServer, targets: &[ProbeTarget], statuses: [VoteStatus; N]) {
    let votes = statuses.map(|status| TargetVote { status, drain_flag: false }).to_vec();
    let votes = ClusterVotes {
        targets_fingerprint: fingerprint_targets(targets.iter()),
        votes,
        target_hashes: hash_each_target(targets.iter()),
    };
    let peer = QuorumPeer {
        cluster_details: Arc::default(),
        name: "ns2".into(),
        region: "".into(),
        cluster_votes: Arc::new([(Arc::from("sin"), Arc::new(votes))].into()),
        failbacks: Arc::default(),
    };
    let quorum = Quorum { name: "ns1".into(), peers: vec![peer], ..Quorum::default() };
    sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
}

#[test]
fn booting_node_is_silent_until_it_rises_and_ordinary_afterward() {
    let (mut sim, targets) = start_with_booting_nodes("");
    assert_eq!(answered(&sim), ["198.51.100.21"]);
    assert_eq!(sin_states(&sim), [DisplayState::Starting; 2]);
    assert!(alert_kinds(&sim).is_empty());

    sim.bring_up(&targets[0]);
    assert_eq!(answered(&sim), ["192.0.2.1"]);
    assert_eq!(DisplayState::from_node_states(&sin_states(&sim)), DisplayState::Up);
    assert!(alert_kinds(&sim).is_empty());

    sim.bring_down(&targets[0]);
    assert_eq!(sin_states(&sim), [DisplayState::Down, DisplayState::Starting]);
    assert_eq!(alert_kinds(&sim).iter().filter(|kind| **kind == AlertKind::NodeDown).count(), 1);
    assert_eq!(sim.snapshot.pools[0].targets[0].health.flap_count, 0, "booting was not a failure");
}

#[test]
fn booting_node_is_not_served_when_failing_open_unless_it_is_forced_up() {
    let (mut sim, targets) = start_with_booting_nodes("");
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_down(target));
    assert_eq!(answered(&sim), ["198.51.100.21"]);
    sim.bring_up(&targets[0]);
    sim.bring_down(&targets[0]);
    assert_eq!(answered(&sim), ["192.0.2.1"]);
    sim.advance(Duration::from_secs(60));
    sim.apply_override("hold-up", "sin/192-0-2-2", None).unwrap();
    assert_eq!(answered(&sim), ["192.0.2.2"]);
}

#[test]
fn cluster_that_scales_up_from_zero_neither_alerts_nor_awaits_failback() {
    let (mut sim, targets) = start_with_booting_nodes("min_nodes = 2\nfailback = \"manual\"");
    sim.bring_up(&targets[0]);
    assert_eq!(answered(&sim), ["198.51.100.21"]);
    assert!(alert_kinds(&sim).is_empty());
    sim.bring_up(&targets[1]);
    assert!(answered(&sim)[0].starts_with("192.0.2."));
}

#[test]
fn first_vote_of_a_peer_starts_a_node_and_local_failures_count_only_after_the_rise_time() {
    let (mut sim, targets) = start_with_booting_nodes("");
    let local_votes = |sim: &SimServer| [0, 1].map(|index| sim.snapshot.pools[0].targets[index].vote.status);
    receive_votes(&mut sim, &targets, [VoteStatus::Abstain; 2]);
    assert_eq!(sin_states(&sim), [DisplayState::Starting; 2]);

    receive_votes(&mut sim, &targets, [VoteStatus::Up, VoteStatus::Abstain]);
    assert_eq!(answered(&sim), ["192.0.2.1"]);
    assert_eq!(local_votes(&sim), [VoteStatus::Abstain; 2]);
    sim.advance(Duration::from_secs(60));
    assert_eq!(local_votes(&sim), [VoteStatus::Down, VoteStatus::Abstain]);
}

#[test]
fn votes_on_shared_nodes_count_while_a_peer_has_another_list() {
    let (mut sim, targets) = start_with_booting_nodes("");
    receive_votes(&mut sim, &targets[1..], [VoteStatus::Up]);
    assert_eq!(answered(&sim), ["192.0.2.2"]);
    assert_eq!(sin_states(&sim)[0], DisplayState::Starting, "the peer does not have this node");
}

#[test]
fn restart_keeps_which_nodes_have_been_up_even_after_their_verdicts_expire() {
    let (mut sim, targets) = start_with_booting_nodes("");
    // Only a peer has seen the first node up.
    receive_votes(&mut sim, &targets, [VoteStatus::Up, VoteStatus::Abstain]);
    assert_eq!(answered(&sim), ["192.0.2.1"]);
    let plan = Arc::new(config_files("").load().unwrap().plan);
    // The fleet's status is restored, so the node stays in the answers although the local probes failed.
    for (downtime_secs, expected) in [(5, DisplayState::Suspect), (3600, DisplayState::Unknown)] {
        let now = sim.now + Duration::from_secs(downtime_secs);
        let mut stored = sim.publisher().health_table().to_stored(sim.now);
        stored.iter_mut().for_each(|verdict| verdict.last_result_age += now - sim.now);
        let memberships = sim.publisher().memberships().clone();
        let mut restarted =
            Publisher::with_stored_state(&plan, &RecordJournal::default(), memberships, &stored, now);
        let snapshot = restarted.publish(now).0.unwrap();
        assert_eq!(collect_node_states(&snapshot)[0].states, [expected, DisplayState::Starting]);
    }
}

#[test]
fn restart_serves_the_nodes_that_were_serving_before_its_first_probe() {
    let (mut sim, targets) = start_with_booting_nodes("");
    sim.bring_up(&targets[0]);
    let plan = Arc::new(config_files("").load().unwrap().plan);
    let stored = sim.publisher().health_table().to_stored(sim.now);
    let memberships = sim.publisher().memberships().clone();
    let mut restarted =
        Publisher::with_stored_state(&plan, &RecordJournal::default(), memberships, &stored, sim.now);
    sim.snapshot = restarted.publish(sim.now).0.unwrap();
    assert_eq!(answered(&sim), ["192.0.2.1"]);
}

#[test]
fn answers_that_zone_transfers_use_during_an_outage_omit_booting_nodes() {
    let (mut sim, targets) = start_with_booting_nodes("");
    let exported = |sim: &SimServer| {
        let snapshot = sim.snapshot.with_started_nodes_up();
        TestQuery::new("play.x.test.", "A").resolve(&snapshot, &mut Worker::default(), sim.now).addresses()
    };
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_down(target));
    assert_eq!(exported(&sim), [IpAddr::from([198, 51, 100, 21])]);
    sim.bring_up(&targets[0]);
    sim.bring_down(&targets[0]);
    assert_eq!(exported(&sim), [IpAddr::from([192, 0, 2, 1])]);
}

#[test]
fn listing_booting_nodes_at_startup_reports_no_outage() {
    let mut files = config_files("");
    files.append("zones/x.test.toml", "[service.local]\nclusters = [\"sin\"]\n");
    let mut sim = SimServer::start(&files).unwrap();
    let outage_events = |sim: &SimServer| -> Vec<bool> {
        sim.changes.iter().flat_map(|changes| &changes.all_down).map(|event| event.is_down).collect()
    };
    let targets = list_two_nodes(&mut sim);
    assert!(sim.snapshot.is_warming_up);
    assert!(outage_events(&sim).is_empty());
    sim.bring_up(&targets[0]);
    assert!(outage_events(&sim).is_empty());
}

#[test]
fn booting_nodes_neither_suggest_nor_hide_a_local_network_fault() {
    let suspects_network = |sim: &SimServer| alert_kinds(sim).contains(&AlertKind::VantageInDoubt);
    let (mut sim, targets) = start_with_booting_nodes("");
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_down(target));
    assert!(!suspects_network(&sim), "only one cluster has failed");
    sim.bring_up(&targets[0]);
    sim.bring_down(&targets[0]);
    assert!(suspects_network(&sim), "all nodes that had been up failed together");
}

#[test]
fn incident_reports_record_a_failure_only_after_the_first_success() {
    let (mut sim, targets) = start_with_booting_nodes("");
    let mut tracker = OutageTracker::default();
    let mut count_outages = |sim: &SimServer| {
        let time = ClockReading { instant: sim.now, unix_ms: 1_800_000_000_000 };
        tracker.observe_snapshot(&Arc::new(sim.snapshot.clone()), &FailOpenPools::new(), time);
        tracker.ongoing_outages().count()
    };
    assert_eq!(count_outages(&sim), 0);
    sim.bring_up(&targets[0]);
    assert_eq!(count_outages(&sim), 0);
    sim.bring_down(&targets[0]);
    assert_eq!(count_outages(&sim), 1);
}

#[test]
fn incident_reports_tell_a_cluster_without_started_nodes_from_one_that_is_down() {
    let mut recorded = RecordedServer::from_sim(SimServer::start(&config_files("")).unwrap());
    let record = |recorded: &mut RecordedServer| {
        for _ in 0..3 {
            recorded.sim.advance(Duration::from_secs(1));
            recorded.record_snapshot();
        }
    };
    record(&mut recorded);
    let targets = list_two_nodes(&mut recorded.sim);
    targets.iter().for_each(|target| recorded.sim.bring_up(target));
    record(&mut recorded);
    targets.iter().for_each(|target| recorded.sim.bring_down(target));
    record(&mut recorded);
    let report = recorded.build_report();
    let flags: Vec<bool> = report.moves.iter().map(|shift| shift.key.scaled_to_zero).collect();
    assert!(flags.starts_with(&[true]) && flags.ends_with(&[false]), "{:#?}", report.moves);
    let markdown = build_report_document(&report, 0).to_markdown();
    assert!(markdown.contains("Rerouting started because sin was scaled to zero"), "{markdown}");
}

#[test]
fn incident_reports_do_not_call_a_scale_to_zero_avoidable() {
    let mut sim = SimServer::start(&config_files("")).unwrap();
    let targets = list_two_nodes(&mut sim);
    let mut recorded = RecordedServer::from_sim(sim);
    // The second node is drained. The first is retained until it fails.
    let first = [InventoryEntry::new(IpAddr::from([192, 0, 2, 1]), None)];
    for entries in [&first[..], &[]] {
        recorded.sim.advance(Duration::from_secs(11));
        let list =
            NodeList::from_entries(&recorded.sim.snapshot.plan.inventory.clusters[0], entries).unwrap();
        recorded.sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
    }
    recorded.sim.bring_down(&targets[0]);
    for _ in 0..3 {
        recorded.sim.advance(Duration::from_secs(1));
        recorded.record_snapshot();
    }
    let moves = recorded.build_report().moves;
    let key = &moves.last().unwrap().key;
    assert!(key.scaled_to_zero && key.idle.is_none(), "{moves:#?}");
}

#[test]
fn events_call_a_node_starting_until_it_has_been_up() {
    let (mut sim, targets) = start_with_booting_nodes("");
    sim.bring_up(&targets[0]);
    sim.bring_down(&targets[0]);
    let changes = sim.changes.iter().flat_map(|changes| &changes.verdicts);
    let changes = changes.filter(|change| change.spec.key == targets[0].spec.key);
    let names: Vec<_> = changes.map(|change| change.display_names()).collect();
    assert_eq!(names[..2], [["unknown", "starting"], ["starting", "up"]]);
    assert_eq!(names.last().unwrap()[1], "down");
}

#[test]
fn explain_calls_a_cluster_starting_unless_an_override_withdraws_it() {
    let (mut sim, _) = start_with_booting_nodes("");
    let explain = |sim: &SimServer| {
        let request = ExplainRequest::from_query_string("name=play.x.test&format=text").unwrap();
        let locate = |address| Ok(sim.geography.lookup_vicinity(address, &LocationTable::new_empty()));
        request.explain(&sim.snapshot, locate, &[], sim.now).unwrap()
    };
    let explanation = explain(&sim);
    assert!(
        explanation.list[0].is_starting && !explanation.to_string().contains("withdrawn"),
        "{explanation}"
    );
    sim.apply_override("hold-down", "sin", None).unwrap();
    assert!(explain(&sim).to_string().contains("withdrawn"));
}

#[test]
fn first_ipv6_address_of_a_service_may_boot_without_an_outage() {
    let mut files = config_files("");
    let clusters = "check.edge = { kind = 'tcp', port = 80 }\n[cluster.sin]\nplace = 'sin'\ncheck = 'edge'\n\
                    inventory = { file = 'sin.json', networks = ['192.0.2.0/24', '2001:db8::/64'], max = 10 }\n\
                    [cluster.fra]\nplace = 'fra'\ncheck = 'edge'\nnode.fra-1 = ['198.51.100.21']\n[policy.main]\n";
    files.insert("zones/clusters.toml", clusters);
    files.append("zones/x.test.toml", "ipv6 = 'far'\n");
    let list = |sim: &mut SimServer, ip: &str| {
        let entries = [InventoryEntry::new(ip.parse().unwrap(), None)];
        let list = NodeList::from_entries(&sim.snapshot.plan.inventory.clusters[0], &entries).unwrap();
        sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
        let mut targets = sim.snapshot.pools[0].targets.iter().map(|state| state.target.clone());
        targets.find(|target| target.spec.format_address() == ip).unwrap()
    };
    let is_all_down = |sim: &SimServer| alert_kinds(sim).contains(&AlertKind::AllDown);

    for does_boot in [false, true] {
        let mut sim = SimServer::start(&files).unwrap();
        sim.bring_all_up();
        sim.advance(Duration::from_secs(2));
        let first = list(&mut sim, "2001:db8::1");
        sim.bring_down(&first);
        sim.advance(Duration::from_secs(290));
        assert!(!is_all_down(&sim));

        if does_boot {
            sim.bring_up(&first);
            let replacement = list(&mut sim, "2001:db8::2");
            sim.bring_down(&first);
            sim.bring_down(&replacement);
        } else {
            sim.advance(Duration::from_secs(11));
        }
        assert!(is_all_down(&sim), "{does_boot}");
    }
}
