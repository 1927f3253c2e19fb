//! Tests clusters whose nodes come from an inventory: their configuration, the validation of lists, and how
//! the nodes join and leave a running server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::overrides::{NodeSelector, RuntimeOverride};
use steerdns_core::health::quality::QualityMonitor;
use steerdns_core::health::verdict::{FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::inventory::add_node_list_conditions;
use steerdns_core::observability::status::{DrainInputs, DrainTracker};
use steerdns_core::topology::cluster::{Cluster, NodeOrigin};
use steerdns_core::topology::discovery::DiscoverySource;
use steerdns_core::topology::membership::Memberships;
use steerdns_core::topology::node_list::{InventoryEntry, NodeList, NodeListError};

use crate::dns::allocations::live_heap_bytes;
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::sim_server::{MemoryFiles, SimServer};

const INVENTORY: &str = "file = \"sin.json\", networks = [\"198.51.100.0/24\"], max = 100";
const SINGAPORE_CLIENT: &str = "11.0.0.0/24";
const SECOND: Duration = Duration::from_secs(1);
const DRAIN_TIME: Duration = Duration::from_secs(300);

/// Returns a configuration with static clusters in Frankfurt and Tokyo, and the cluster `sin`, whose
/// `inventory` table has the keys `inventory`. Text that is appended to clusters.toml belongs to `sin`.
fn config_files(inventory: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:0\"]\nzones = \"small\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    let clusters = format!(
        "[check.edge]\nkind = \"tcp\"\nport = 1\n\
         [cluster.fra]\nplace = [50.11, 8.68]\nnode.a = [\"192.0.2.1\"]\nnode.b = [\"192.0.2.2\"]\n\
         [cluster.tyo]\nplace = [35.68, 139.69]\nnode.a = [\"203.0.113.1\"]\nnode.b = [\"203.0.113.2\"]\n\
         [cluster.sin]\nplace = [1.35, 103.82]\ninventory = {{ {inventory} }}\n"
    );
    files.insert("small/clusters.toml", &clusters);
    files.insert("small/live.example.com.toml", "[service.play]\ncheck = \"edge\"\nanswers = 1\n");
    files.insert(
        "small/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 host 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

/// Starts a server whose configured nodes are up, and whose inventory has listed nothing yet.
fn start_server(files: &MemoryFiles) -> SimServer {
    let mut sim = SimServer::start(files).unwrap();
    sim.bring_all_up();
    sim.advance(SECOND);
    sim
}

/// Starts a server whose inventory lists the hosts 1 to 10, which are up.
fn start_with_ten_nodes() -> SimServer {
    let mut sim = start_server(&config_files(INVENTORY));
    list_hosts(&mut sim, 1..=10);
    pass_checks(&mut sim, 1..=10);
    sim
}

/// Returns the address with the last byte `host` in the inventory's network.
fn host_address(host: u8) -> IpAddr {
    IpAddr::from([198, 51, 100, host])
}

/// Returns an inventory's entry for `ip` with these name and weight labels.
fn labeled_entry(ip: &str, name: &str, weight: &str) -> InventoryEntry {
    let entry = InventoryEntry::new(ip.parse().unwrap(), None);
    InventoryEntry { name: Some(name.into()), weight: Some(weight.into()), ..entry }
}

/// Returns the cluster `sin` of a compiled configuration.
fn sin_cluster(plan: &Plan) -> &Cluster {
    plan.inventory.cluster(plan.inventory.find_id("sin").unwrap())
}

/// Passes a list to the server, as if the inventory of `sin` had returned it.
fn list_entries(sim: &mut SimServer, entries: &[InventoryEntry]) {
    let list = NodeList::from_entries(sin_cluster(&sim.snapshot.plan), entries).unwrap();
    sim.handle_event(PublisherEvent::NodesListed("sin".into(), list));
}

/// Lists the addresses of `hosts`, each with the port of a Prometheus exporter.
fn list_hosts(sim: &mut SimServer, hosts: impl IntoIterator<Item = u8>) {
    let entries = hosts.into_iter().map(|host| InventoryEntry::new(host_address(host), Some(9100)));
    list_entries(sim, &entries.collect::<Vec<_>>());
}

/// Gives `hosts` the same probe `result` until their health status has changed.
fn repeat_result(sim: &mut SimServer, hosts: RangeInclusive<u8>, result: &ProbeResult) {
    let addresses: Vec<IpAddr> = hosts.map(host_address).collect();
    let mut targets = sim.snapshot.plan.targets.clone();
    targets.retain(|target| addresses.contains(&target.spec.key.address));
    let check = Arc::clone(&targets[0].spec.check);
    for _ in 0..check.rise.max(check.fall) {
        // A node may be removed after any probe.
        let current = &sim.snapshot.plan.targets;
        targets.retain(|target| current.iter().any(|other| other.spec.key == target.spec.key));
        sim.record_result_for_all(&targets, result);
        sim.advance(SECOND);
    }
}

/// Brings `hosts` up.
fn pass_checks(sim: &mut SimServer, hosts: RangeInclusive<u8>) {
    repeat_result(sim, hosts, &ProbeResult::Succeeded(Duration::from_millis(10)));
}

/// Brings `hosts` down.
fn fail_checks(sim: &mut SimServer, hosts: RangeInclusive<u8>) {
    repeat_result(sim, hosts, &ProbeResult::Failed(FailureCause::refused("connect")));
}

/// Returns how many nodes of `sin` are listed, retained and draining.
fn count_nodes(sim: &SimServer) -> [usize; 3] {
    let nodes = &sin_cluster(&sim.snapshot.plan).nodes;
    [NodeOrigin::Listed, NodeOrigin::Retained, NodeOrigin::Draining]
        .map(|origin| nodes.iter().filter(|node| node.origin == origin).count())
}

/// Returns the response to an A query for the service from a client in `subnet`.
fn resolve(sim: &SimServer, subnet: &str) -> TestResponse {
    let query = TestQuery::new("play.live.example.com.", "A").with_subnet(subnet);
    query.resolve(&sim.snapshot, &mut Worker::default(), sim.now)
}

/// Returns all addresses that a sample of clients in Singapore gets.
fn singapore_addresses(sim: &SimServer) -> BTreeSet<IpAddr> {
    let subnets = (0..16).flat_map(|high| (0..16).map(move |low| format!("11.{high}.{}.0/24", low * 16)));
    subnets.flat_map(|subnet| resolve(sim, &subnet).addresses()).collect()
}

/// Returns whether all sampled clients in Singapore get addresses, and only those of `hosts`.
fn is_served_by(sim: &SimServer, hosts: RangeInclusive<u8>) -> bool {
    let addresses = singapore_addresses(sim);
    !addresses.is_empty() && addresses.is_subset(&hosts.map(host_address).collect())
}

/// Returns the kinds of the current health alerts.
fn alert_kinds(sim: &SimServer) -> Vec<AlertKind> {
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    conditions.iter().map(|condition| condition.identity.kind).collect()
}

/// Returns the errors of a configuration that must not load.
fn load_errors(files: &MemoryFiles) -> String {
    let Err(errors) = files.load() else { panic!("the configuration is valid") };
    errors
}

#[test]
fn scaling_a_cluster_moves_no_client_of_another_cluster_and_needs_no_reload() {
    let mut sim = start_with_ten_nodes();
    // Germany, France, Japan and the United Kingdom.
    let subnets =
        [64, 80, 144, 96].map(|base| (0..16).map(move |offset| format!("11.{}.7.0/24", base + offset)));
    let subnets: Vec<String> = subnets.into_iter().flatten().collect();
    let other_answers = |sim: &SimServer| -> Vec<_> {
        let responses = subnets.iter().map(|subnet| resolve(sim, subnet));
        responses.map(|response| (response.answers(), response.subnet_option())).collect()
    };
    let (before, first_plan) = (other_answers(&sim), Arc::clone(&sim.snapshot.plan));
    assert!(before.iter().all(|(answers, _)| answers.len() == 1 && !answers[0].contains("198.51.100.")));
    let assert_step = |sim: &SimServer, counts: [usize; 3]| {
        assert_eq!(count_nodes(sim), counts);
        assert_eq!(other_answers(sim), before, "{counts:?}");
        assert_eq!(alert_kinds(sim), [], "{counts:?}");
    };
    sim.changes.clear();

    list_hosts(&mut sim, 1..=100);
    assert_step(&sim, [100, 0, 0]);
    assert!(is_served_by(&sim, 1..=10), "booting nodes get no clients");
    pass_checks(&mut sim, 11..=100);
    assert_step(&sim, [100, 0, 0]);
    assert!(is_served_by(&sim, 1..=100) && !is_served_by(&sim, 1..=10));

    list_hosts(&mut sim, 1..=10);
    assert_step(&sim, [10, 0, 90]);
    fail_checks(&mut sim, 11..=100);
    assert_step(&sim, [10, 0, 0]);
    assert!(is_served_by(&sim, 1..=10));

    list_entries(&mut sim, &[]);
    assert_step(&sim, [0, 10, 0]);
    fail_checks(&mut sim, 1..=10);
    assert_step(&sim, [0, 0, 0]);
    assert!(singapore_addresses(&sim).iter().all(|ip| ip.to_string().starts_with("203.0.113.")));
    assert_eq!(resolve(&sim, SINGAPORE_CLIENT).addresses().len(), 1);

    assert!(sim.snapshot.plan.is_from_same_load(&first_plan));
    assert!(sim.changes.iter().all(|changes| !changes.plan_activated && changes.all_down.is_empty()));
}

#[test]
fn cluster_has_no_nodes_and_no_alerts_before_its_first_list() {
    let sim = start_server(&config_files(INVENTORY));
    assert!(sin_cluster(&sim.snapshot.plan).nodes.is_empty());
    assert!(resolve(&sim, SINGAPORE_CLIENT).addresses()[0].to_string().starts_with("203.0.113."));
    assert_eq!(alert_kinds(&sim), []);
}

#[test]
fn first_start_waits_for_the_list_and_reports_no_outage() {
    let mut files = config_files(INVENTORY);
    let clusters = format!(
        "[check.edge]\nkind = \"tcp\"\nport = 1\n\
         [cluster.sin]\nplace = [1.35, 103.82]\ninventory = {{ {INVENTORY} }}\n"
    );
    files.insert("small/clusters.toml", &clusters);
    let mut sim = SimServer::start(&files).unwrap();
    assert!(sim.snapshot.is_warming_up);
    list_hosts(&mut sim, 1..=1);
    assert!(sim.snapshot.is_warming_up, "the node has not been probed yet");
    pass_checks(&mut sim, 1..=1);
    assert!(is_served_by(&sim, 1..=1));
    assert!(sim.changes.iter().all(|changes| changes.all_down.is_empty()));
}

#[test]
fn node_that_leaves_the_list_drains_and_is_then_removed() {
    let mut sim = start_with_ten_nodes();
    list_hosts(&mut sim, 1..=5);
    assert_eq!(count_nodes(&sim), [5, 0, 5]);
    assert!(is_served_by(&sim, 1..=5));
    fail_checks(&mut sim, 10..=10);
    assert_eq!((count_nodes(&sim), alert_kinds(&sim)), ([5, 0, 4], vec![]));
    list_hosts(&mut sim, 1..=6);
    assert_eq!(count_nodes(&sim), [6, 0, 3]);
    assert!(singapore_addresses(&sim).contains(&host_address(6)), "a node that returns keeps its health");
    sim.advance(DRAIN_TIME / 2);
    assert_eq!(count_nodes(&sim), [6, 0, 3]);
    sim.advance(DRAIN_TIME / 2);
    assert_eq!(count_nodes(&sim), [6, 0, 0]);
}

#[test]
fn listed_node_that_fails_raises_an_alert() {
    let mut sim = start_with_ten_nodes();
    fail_checks(&mut sim, 10..=10);
    assert_eq!((count_nodes(&sim), alert_kinds(&sim)), ([10, 0, 0], vec![AlertKind::NodeDown]));
}

#[test]
fn cluster_that_fails_and_is_then_delisted_alerts_until_it_serves_again_or_is_drained() {
    for is_replaced in [true, false] {
        let mut sim = start_with_ten_nodes();
        fail_checks(&mut sim, 1..=10);
        list_hosts(&mut sim, 1..=4);
        list_entries(&mut sim, &[]);
        assert!(alert_kinds(&sim).contains(&AlertKind::ClusterDown));
        let mut sim = sim.restart_after(SECOND);
        sim.advance(SECOND);
        assert!(alert_kinds(&sim).contains(&AlertKind::ClusterDown));
        if is_replaced {
            list_hosts(&mut sim, 11..=12);
            assert!(
                alert_kinds(&sim).contains(&AlertKind::ClusterDown),
                "the replacements are still booting"
            );
            pass_checks(&mut sim, 11..=11);
            assert!(alert_kinds(&sim).contains(&AlertKind::ClusterShort), "one node is less than a tenth");
            pass_checks(&mut sim, 12..=12);
        } else {
            sim.apply_override("drain", "sin", None).unwrap();
        }
        assert_eq!(alert_kinds(&sim), []);
        assert_eq!(sin_cluster(&sim.snapshot.plan).nodes.len(), 2 * usize::from(is_replaced));
    }
}

#[test]
fn node_that_stops_just_before_it_is_delisted_leaves_no_alert() {
    let mut sim = start_with_ten_nodes();
    fail_checks(&mut sim, 3..=10);
    list_hosts(&mut sim, 1..=2);
    assert_eq!((sin_cluster(&sim.snapshot.plan).nodes.len(), alert_kinds(&sim)), (2, vec![]));
}

#[test]
fn service_fails_open_with_its_last_nodes_when_every_list_is_empty() {
    let mut files = config_files(INVENTORY);
    let clusters = format!(
        "[check.edge]\nkind = \"tcp\"\nport = 1\n\
         [cluster.sin]\nplace = [1.35, 103.82]\ninventory = {{ {INVENTORY} }}\n"
    );
    files.insert("small/clusters.toml", &clusters);
    for is_delisted_first in [true, false] {
        let mut sim = SimServer::start(&files).unwrap();
        list_hosts(&mut sim, 1..=3);
        pass_checks(&mut sim, 1..=3);
        if is_delisted_first {
            list_entries(&mut sim, &[]);
        }
        fail_checks(&mut sim, 1..=3);
        list_entries(&mut sim, &[]);
        assert!(is_served_by(&sim, 1..=3) && alert_kinds(&sim).contains(&AlertKind::AllDown));
    }
}

#[test]
fn replaced_nodes_serve_only_until_a_replacement_works() {
    let mut sim = start_with_ten_nodes();
    list_hosts(&mut sim, 11..=20);
    assert!(is_served_by(&sim, 1..=10));
    pass_checks(&mut sim, 11..=20);
    assert_eq!(count_nodes(&sim), [10, 0, 10]);
    assert!(is_served_by(&sim, 11..=20));
}

#[test]
fn nameserver_that_missed_lists_converges() {
    let (mut current, mut returning) = (start_with_ten_nodes(), start_with_ten_nodes());
    (2..=9).rev().for_each(|last| list_hosts(&mut current, 1..=last));
    list_hosts(&mut returning, 1..=2);
    assert_eq!([&current, &returning].map(count_nodes), [[2, 0, 8]; 2]);
}

#[test]
fn broken_inventory_cannot_empty_a_cluster_even_across_reloads_and_restarts() {
    let mut sim = start_with_ten_nodes();
    let before = singapore_addresses(&sim);
    for _ in 0..2 {
        list_entries(&mut sim, &[]);
        sim.advance(DRAIN_TIME / 2);
    }
    sim.reload(&config_files(INVENTORY)).unwrap();
    assert_eq!((count_nodes(&sim), singapore_addresses(&sim)), ([0, 10, 0], before.clone()));
    let mut sim = sim.restart_after(SECOND);
    sim.advance(SECOND);
    assert_eq!((count_nodes(&sim), singapore_addresses(&sim)), ([0, 10, 0], before));
    // The inventory recovers, and two nodes have really left in the meantime.
    list_hosts(&mut sim, 1..=8);
    assert_eq!(count_nodes(&sim), [8, 0, 2]);
}

#[test]
fn list_that_is_empty_after_a_restart_removes_only_the_nodes_that_then_fail() {
    for (probe, expected) in [(pass_checks as fn(&mut _, _), 12), (fail_checks, 2)] {
        let mut files = config_files(INVENTORY);
        files.append("small/clusters.toml", "node.a = [\"192.0.2.8\"]\nnode.b = [\"192.0.2.9\"]\n");
        let mut sim = start_server(&files);
        list_hosts(&mut sim, 1..=10);
        pass_checks(&mut sim, 1..=10);
        let mut sim = sim.restart_after(SECOND);
        list_entries(&mut sim, &[]);
        probe(&mut sim, 1..=10);
        assert_eq!(sin_cluster(&sim.snapshot.plan).nodes.len(), expected);
    }
}

#[test]
fn nodes_in_rotation_keep_their_place_in_a_full_cluster() {
    let mut sim = start_server(&config_files(INVENTORY));
    list_hosts(&mut sim, 1..=100);
    pass_checks(&mut sim, 1..=100);
    list_hosts(&mut sim, 101..=200);
    assert_eq!(count_nodes(&sim), [28, 100, 0]);
    fail_checks(&mut sim, 1..=80);
    assert_eq!(count_nodes(&sim), [100, 20, 0]);
}

#[test]
fn repeated_or_reordered_list_changes_nothing() {
    let mut sim = start_with_ten_nodes();
    let plan = Arc::clone(&sim.snapshot.plan);
    sim.changes.clear();
    list_hosts(&mut sim, (1..=10).rev().chain(1..=3));
    assert!(Arc::ptr_eq(&plan, &sim.snapshot.plan));
    assert!(sim.changes.iter().all(|changes| changes.memberships.is_empty()));
}

#[test]
fn machine_that_takes_over_a_name_does_not_displace_its_predecessor() {
    let mut sim = start_server(&config_files(INVENTORY));
    list_entries(&mut sim, &[labeled_entry("198.51.100.1", "edge", "1")]);
    pass_checks(&mut sim, 1..=1);
    list_entries(&mut sim, &[labeled_entry("198.51.100.2", "edge", "1")]);
    let keys: Vec<&str> = sin_cluster(&sim.snapshot.plan).nodes.iter().map(|node| &*node.key).collect();
    assert_eq!(keys, ["198-51-100-1", "edge"]);
    assert!(is_served_by(&sim, 1..=1));
}

#[test]
fn overrides_apply_to_inventory_nodes_including_later_ones() {
    let mut sim = start_with_ten_nodes();
    sim.apply_override("drain", "sin/198-51-100-10", None).unwrap();
    assert!(is_served_by(&sim, 1..=9));
    sim.apply_override("drain", "sin", None).unwrap();
    list_hosts(&mut sim, 1..=12);
    pass_checks(&mut sim, 11..=12);
    assert!(singapore_addresses(&sim).iter().all(|ip| ip.to_string().starts_with("203.0.113.")));
}

/// Starts a server whose inventory lists the hosts 1 and 9 as `edge` and `other`, and forces `edge` down.
fn start_with_edge_forced_down() -> SimServer {
    let mut sim = start_server(&config_files(INVENTORY));
    list_edge(&mut sim, Some(1));
    pass_checks(&mut sim, 1..=9);
    sim.apply_override("hold-down", "sin/edge", None).unwrap();
    sim
}

/// Lists host 9, and `host` under the name `edge`.
fn list_edge(sim: &mut SimServer, host: Option<u8>) {
    let edge = host.map(|host| labeled_entry(&host_address(host).to_string(), "edge", "1"));
    list_entries(sim, &Vec::from_iter(edge.into_iter().chain([labeled_entry("198.51.100.9", "other", "1")])));
}

#[test]
fn override_stays_with_its_machine_when_a_replacement_takes_the_name() {
    let mut sim = start_with_edge_forced_down();
    list_entries(&mut sim, &[labeled_entry("198.51.100.2", "edge", "1")]);
    assert!(is_served_by(&sim, 9..=9), "the renamed machine is retained, but still forced down");
    pass_checks(&mut sim, 2..=2);
    assert!(is_served_by(&sim, 2..=2));

    let (overrides, inventory) = (sim.publisher().overrides(), &sim.snapshot.plan.inventory);
    for selector in ["198.51.100.1", "sin/198-51-100-1"] {
        let target = overrides.find_bound_target(&NodeSelector::parse(selector).unwrap(), inventory);
        assert_eq!(target.unwrap().to_string(), "sin/edge");
    }
    let second =
        RuntimeOverride { addresses: Vec::new(), ..RuntimeOverride::clone(&sim.snapshot.overrides[0]) };
    let second = overrides.bind_new_override(second, inventory);
    assert_eq!(
        (second.target.to_string(), second.addresses),
        ("sin/198-51-100-2".into(), vec![host_address(2)])
    );
}

#[test]
fn override_survives_a_delisting_for_the_drain_time_and_then_ends() {
    for (absence, has_survived) in [(DRAIN_TIME - SECOND, true), (DRAIN_TIME, false)] {
        let mut sim = start_with_edge_forced_down();
        fail_checks(&mut sim, 1..=1);
        list_edge(&mut sim, None);
        assert_eq!(sin_cluster(&sim.snapshot.plan).nodes.len(), 1);
        sim.advance(absence);
        list_edge(&mut sim, Some(1));
        pass_checks(&mut sim, 1..=1);
        sim.advance(DRAIN_TIME);
        assert_eq!(sim.snapshot.overrides.len(), usize::from(has_survived));
        assert_eq!(is_served_by(&sim, 9..=9), has_survived);
    }
}

#[test]
fn override_outlasts_the_drain_time_while_its_machine_is_retained() {
    let mut sim = start_with_edge_forced_down();
    list_entries(&mut sim, &[]);
    sim.advance(2 * DRAIN_TIME);
    assert!(is_served_by(&sim, 9..=9));
}

#[test]
fn dead_node_keeps_its_alert_while_the_list_is_empty_but_not_after_scaling_to_zero() {
    let mut sim = start_with_ten_nodes();
    fail_checks(&mut sim, 10..=10);
    list_entries(&mut sim, &[]);
    sim.advance(SECOND);
    assert_eq!(alert_kinds(&sim), [AlertKind::NodeDown]);
    list_hosts(&mut sim, 1..=10);
    assert_eq!(alert_kinds(&sim), [AlertKind::NodeDown]);
    list_entries(&mut sim, &[]);
    fail_checks(&mut sim, 1..=9);
    assert_eq!((sin_cluster(&sim.snapshot.plan).nodes.len(), alert_kinds(&sim)), (0, vec![]));
}

#[test]
fn failed_node_that_was_missing_only_from_an_empty_list_is_still_failed() {
    // Node 1 fails while it is listed, and node 2 while the list is empty, which also looks like scaling in.
    for (empty_secs, expected) in [(5, 2), (3600, 1)] {
        let mut sim = start_with_ten_nodes();
        fail_checks(&mut sim, 1..=1);
        list_hosts(&mut sim, []);
        fail_checks(&mut sim, 2..=2);
        sim.advance(Duration::from_secs(empty_secs));
        pass_checks(&mut sim, 3..=3);
        list_hosts(&mut sim, 1..=10);
        fail_checks(&mut sim, 1..=2);
        let node_alerts = alert_kinds(&sim).into_iter().filter(|kind| *kind == AlertKind::NodeDown).count();
        assert_eq!(node_alerts, expected, "after {empty_secs} s");
    }
}

#[test]
fn empty_list_keeps_dead_nodes_next_to_a_drained_or_booting_one() {
    let mut sim = start_with_ten_nodes();
    list_hosts(&mut sim, 1..=11);
    fail_checks(&mut sim, 9..=11);
    let drained = format!("sin/{}", sin_cluster(&sim.snapshot.plan).nodes[8].key);
    sim.apply_override("drain", &drained, None).unwrap();
    list_entries(&mut sim, &[]);
    sim.advance(SECOND);
    // Only the node that was never up is gone.
    assert_eq!(
        (sin_cluster(&sim.snapshot.plan).nodes.len(), alert_kinds(&sim)),
        (10, vec![AlertKind::NodeDown])
    );
    list_hosts(&mut sim, 1..=11);
    assert_eq!(alert_kinds(&sim), [AlertKind::NodeDown]);
}

#[test]
fn outage_alerts_if_the_inventory_detects_it_before_the_health_checks_do() {
    let mut sim = start_with_ten_nodes();
    // Host 10 is delisted before any probe has failed.
    for target in &sim.snapshot.pools[2].targets.clone()[..9] {
        sim.record_failure(&target.target);
    }
    list_entries(&mut sim, &[]);
    fail_checks(&mut sim, 1..=10);
    assert!(alert_kinds(&sim).contains(&AlertKind::ClusterDown));
}

#[test]
fn retention_for_longer_than_the_drain_time_raises_a_warning() {
    let warnings = |sim: &SimServer| {
        let mut conditions = Vec::new();
        add_node_list_conditions(&mut conditions, &sim.snapshot, sim.now, Duration::ZERO);
        conditions.iter().map(|condition| condition.identity.kind).collect::<Vec<_>>()
    };
    let mut sim = start_with_ten_nodes();
    list_hosts(&mut sim, 11..=11);
    sim.advance(DRAIN_TIME - SECOND);
    assert_eq!(warnings(&sim), []);
    sim.advance(SECOND);
    assert_eq!(warnings(&sim), [AlertKind::InventoryUnusable]);
    pass_checks(&mut sim, 11..=11);
    assert_eq!(warnings(&sim), []);
}

#[test]
fn server_without_a_stored_list_is_loading_until_the_nodes_are_probed_or_the_fetch_fails() {
    let is_loading = |sim: &SimServer| sim.snapshot.inventories.is_loading;
    let [mut slow, mut failing, mut silent] = [(); 3].map(|()| start_server(&config_files(INVENTORY)));
    slow.advance(5 * SECOND);
    list_hosts(&mut slow, 1..=1);
    assert!(is_loading(&slow) && is_loading(&failing) && !slow.snapshot.is_warming_up);
    pass_checks(&mut slow, 1..=1);
    failing.handle_event(PublisherEvent::InventoryFailed("sin".into()));
    silent.advance(15 * SECOND);
    assert_eq!([&slow, &failing, &silent, &slow.restart_after(SECOND)].map(is_loading), [false; 4]);
}

/// Starts a server whose DNS inventory lists two dual-stack machines as four nodes, which are up.
fn start_with_unpaired_addresses() -> SimServer {
    let mut files =
        config_files("dns = \"edge.test\", networks = [\"198.51.100.0/24\", \"2001:db8::/64\"], max = 10");
    files.append("small/clusters.toml", "capacity_per_node = 500\n");
    files.append("small/live.example.com.toml", "ipv6 = \"far\"\n");
    let mut sim = start_server(&files);
    let addresses = ["198.51.100.1", "198.51.100.2", "2001:db8::1", "2001:db8::2"];
    list_entries(&mut sim, &addresses.map(|ip| InventoryEntry::new(ip.parse().unwrap(), None)));
    sim.snapshot.plan.targets.clone().iter().for_each(|target| sim.bring_up(target));
    sim
}

#[test]
fn dual_stack_machine_counts_once_for_capacity() {
    let sim = start_with_unpaired_addresses();
    assert_eq!(sin_cluster(&sim.snapshot.plan).total_capacity(), Some(1000));
}

#[test]
fn dual_stack_machine_is_safe_to_stop_only_after_both_addresses_are_drained() {
    let mut sim = start_with_unpaired_addresses();
    let mut tracker = DrainTracker::new(sim.now);
    let mut drain_and_wait = |target: &str| {
        sim.apply_override("drain", target, None).unwrap();
        let [_, progress] = [Duration::ZERO, DRAIN_TIME].map(|time| {
            sim.advance(time);
            let (snapshot, now, unix_now) = (&sim.snapshot, sim.now, sim.uptime());
            let inputs = DrainInputs {
                snapshot,
                steering: None,
                pending_servers: &|_| Vec::new(),
                lost_servers: &[],
                loads: &[],
                pending_evictions: &Default::default(),
                now,
                unix_now,
            };
            tracker.update(inputs).remove(0).unwrap()
        });
        assert_eq!(progress.unpaired, ["sin/198-51-100-1"]);
        assert!(progress.describe(|seconds| seconds.to_string()).contains("does not pair"));
        progress.safe_to_stop
    };
    assert!(!drain_and_wait("sin/198-51-100-1"));
    assert!(drain_and_wait("sin/2001-db8-0-0-0-0-0-1"));
}

#[test]
fn second_instance_on_an_address_is_not_probed_while_the_first_is_listed() {
    let mut sim = start_server(&config_files(&format!("{INVENTORY}, probe_port = \"list\"")));
    for (ports, probed) in [(&[8002][..], 8002), (&[8001, 8002], 8002), (&[8001, 8003], 8001)] {
        let entries = ports.iter().map(|port| InventoryEntry::new(host_address(1), Some(*port)));
        list_entries(&mut sim, &entries.collect::<Vec<_>>());
        assert_eq!(sim.snapshot.plan.targets.last().unwrap().spec.probe_addr.port(), probed);
    }
}

#[test]
fn reload_applies_new_networks_and_forgets_a_removed_inventory() {
    let mut sim = start_with_ten_nodes();
    sim.reload(&config_files(&INVENTORY.replace("/24", "/29"))).unwrap();
    assert_eq!(count_nodes(&sim), [7, 0, 0]);
    let mut files = config_files(INVENTORY);
    let clusters = files.0.values_mut().find(|text| text.contains("inventory")).unwrap();
    *clusters = clusters.replace(&format!("inventory = {{ {INVENTORY} }}"), "node.a = [\"198.51.100.1\"]");
    sim.reload(&files).unwrap();
    sim.advance(SECOND);
    assert!(sim.publisher().memberships().is_empty());
    assert!(is_served_by(&sim, 1..=1));
}

#[test]
fn configured_node_moves_to_the_inventory_without_losing_its_clients() {
    let mut files = config_files(INVENTORY);
    files.append("small/clusters.toml", "node.old = [\"198.51.100.1\"]\n");
    let mut sim = start_server(&files);
    list_hosts(&mut sim, 1..=1);
    assert_eq!(count_nodes(&sim), [0, 0, 0], "the configured node takes precedence");
    sim.reload(&config_files(INVENTORY)).unwrap();
    assert_eq!(count_nodes(&sim), [1, 0, 0]);
    assert!(is_served_by(&sim, 1..=1));
}

#[test]
fn inventory_without_ipv6_addresses_is_not_an_ipv6_outage() {
    let mut files = config_files(&INVENTORY.replace("\"]", "\", \"2001:db8::/64\"]"));
    files.append("small/live.example.com.toml", "ipv6 = \"far\"\n");
    let mut sim = start_server(&files);
    list_hosts(&mut sim, 1..=2);
    pass_checks(&mut sim, 1..=2);
    assert_eq!(alert_kinds(&sim), []);
    let query = TestQuery::new("play.live.example.com.", "AAAA");
    let response = query.resolve(&sim.snapshot, &mut Worker::default(), sim.now);
    assert!(response.status().starts_with("NOERROR") && response.answers().is_empty());
}

#[test]
fn stored_nodes_replace_the_placeholders_of_a_loaded_plan() {
    let stored = serde_json::to_string(start_with_ten_nodes().publisher().memberships()).unwrap();
    let stored: Memberships = serde_json::from_str(&stored).unwrap();
    let plan = Arc::new(config_files(INVENTORY).load().unwrap().plan);
    let origins =
        |plan: &Plan| -> Vec<_> { sin_cluster(plan).nodes.iter().map(|node| node.origin).collect() };
    assert_eq!(origins(&plan.with_memberships(&Memberships::new())), [NodeOrigin::Placeholder]);
    assert_eq!(origins(&plan.with_memberships(&stored)), [NodeOrigin::Listed; 10]);
}

#[test]
fn health_checks_use_the_listed_port_only_on_request() {
    for (setting, port) in [("", 1), (", probe_port = \"list\"", 9100)] {
        let mut sim = start_server(&config_files(&format!("{INVENTORY}{setting}")));
        list_hosts(&mut sim, 1..=1);
        assert_eq!(sim.snapshot.plan.targets.last().unwrap().spec.probe_addr.port(), port);
    }
}

#[test]
fn list_is_validated_against_the_bounds_and_labels() {
    let mut files =
        config_files("dns = \"edge.test\", networks = [\"198.51.100.0/24\", \"2001:db8::/64\"], max = 2");
    files.append("small/clusters.toml", "node.fixed = [\"198.51.100.200\"]\n");
    files.append("small/live.example.com.toml", "ipv6 = \"far\"\n");
    let plan = files.load().unwrap().plan;
    let validate = |entries: &[(&str, &str, &str)]| {
        let entries: Vec<_> =
            entries.iter().map(|(ip, name, weight)| labeled_entry(ip, name, weight)).collect();
        NodeList::from_entries(sin_cluster(&plan), &entries)
    };
    let (one, two, outside) = ("198.51.100.1", "198.51.100.2", "192.0.2.99");

    let list = validate(&[
        (one, "Edge", "3"),
        ("2001:db8::1", "edge", "3"),
        ("2001:db8::", "", ""),
        (outside, "", ""),
    ]);
    let list = list.unwrap();
    let nodes: Vec<_> =
        list.nodes().iter().map(|node| (&*node.key, node.addresses.len(), node.weight)).collect();
    assert_eq!(nodes, [("2001-db8-0-0-0-0-0-0", 1, 1), ("edge", 2, 3)]);
    assert_eq!(list.rejected_addresses(), [outside.parse::<IpAddr>().unwrap()]);

    let error = |entries: &[(&str, &str, &str)]| validate(entries).unwrap_err();
    assert_eq!(
        error(&[(one, "", ""), (two, "", ""), ("198.51.100.3", "", "")]),
        NodeListError::TooManyNodes { count: 3, max: 2 }
    );
    assert_eq!(error(&[(outside, "", "")]), NodeListError::OutsideNetworks(outside.parse().unwrap()));
    assert_eq!(error(&[(one, "a.b", "")]), NodeListError::InvalidName(host_address(1)));
    assert_eq!(error(&[(one, "", "0")]), NodeListError::InvalidWeight(host_address(1)));
    assert_eq!(error(&[(one, "fixed", "")]), NodeListError::NameInUse("fixed".into()));

    let good = (one, "a", "1");
    for (bad, expected) in [
        ((two, "a.b", ""), NodeListError::InvalidName(host_address(2))),
        ((two, "", "heavy"), NodeListError::InvalidWeight(host_address(2))),
        ((two, "a", "2"), NodeListError::ConflictingWeights("a".into())),
        ((one, "b", ""), NodeListError::ConflictingNames(host_address(1))),
        ((two, "fixed", ""), NodeListError::NameInUse("fixed".into())),
    ] {
        let list = validate(&[bad, good]).unwrap();
        assert_eq!(list.nodes(), validate(&[good]).unwrap().nodes());
        assert_eq!(list.skipped_entries(), [expected]);
    }
}

#[test]
fn invalid_inventory_settings_are_rejected() {
    let bounds = "networks = [\"198.51.100.0/24\"], max = 10";
    for (source, expected) in [
        ("interval = \"5s\"", "exactly one of `url`, `file` and `dns`"),
        ("file = \"a.json\", dns = \"edge.test\"", "exactly one of `url`, `file` and `dns`"),
        ("url = \"inventory.test/sin\"", "must start with `http://` or `https://`"),
        ("url = \"https://me:hunter2@inventory.test/\"", "credentials are not allowed"),
        ("url = \"http://inventory.test/\", token_file = \"token\"", "cannot send a token without TLS"),
        ("dns = \"edge.test:80\"", "must be a DNS name"),
        ("file = \"a.json\", type = \"srv\"", "`type` applies only to an inventory that sets `dns`"),
        ("file = \"a.json\", resolvers = [\"127.0.0.1:8600\"]", "`resolvers` applies only to an inventory"),
        ("dns = \"edge.test\", resolvers = [\"127.0.0.1\"]", "must be an IP address and port"),
    ] {
        let errors = load_errors(&config_files(&format!("{source}, {bounds}")));
        assert!(errors.contains(expected) && !errors.contains("hunter2"), "{source}: {errors}");
    }
    let errors = load_errors(&config_files("file = \"a.json\""));
    assert!(errors.contains("key `networks`") && errors.contains("key `max`"), "{errors}");
    for (max, setting, expected) in [
        ("128", "node.a = [\"198.51.100.1\"]\n", "`max` is too high"),
        ("2", "min_nodes = 3\n", "at most 2 nodes"),
    ] {
        let mut files = config_files(&INVENTORY.replace("= 100", &format!("= {max}")));
        files.append("small/clusters.toml", setting);
        assert!(load_errors(&files).contains(expected), "{setting}");
    }
}

#[test]
fn token_is_sent_as_a_header_and_never_shown() {
    let source = "url = \"https://inventory.test/sin?key=hunter2\", token_file = \"../inventory.token\"";
    let mut files = config_files(&INVENTORY.replace("file = \"sin.json\"", source));
    files.insert("inventory.token", "hunter2\n");
    let plan = files.load().unwrap().plan;
    let discovery = sin_cluster(&plan).discovery.as_ref().unwrap();
    let DiscoverySource::Url(endpoint) = &discovery.source else { panic!("expected a URL") };
    assert_eq!(endpoint.headers, [("Authorization".to_owned(), "Bearer hunter2".to_owned())]);
    assert!(!format!("{discovery:?} {} {}", discovery.source, plan.to_json(None)).contains("hunter2"));
}

#[test]
fn expectations_do_not_depend_on_the_list() {
    let mut files = config_files(INVENTORY);
    files.append("small/clusters.toml", "min_nodes = 3\n");
    let expect = format!("[[expect]]\nname = \"play\"\nclient = \"{SINGAPORE_CLIENT}\"\n");
    let expectations = format!("{expect}gets = [\"sin\"]\n{expect}down = [\"sin\"]\ngets = [\"tyo\"]\n");
    files.insert("small/live.example.com.expect.toml", &expectations);
    let results = files.load().unwrap().expectations;
    assert_eq!((results.passed, results.failures.len()), (2, 0));
}

#[test]
fn exposed_cluster_name_follows_the_list() {
    let mut files = config_files(INVENTORY);
    files.insert("small/live.example.com.toml", "expose = \"clusters\"\n[service.play]\ncheck = \"edge\"\n");
    let mut unused = files.clone();
    unused.append("small/live.example.com.toml", "clusters = [\"fra\"]\n");
    assert!(load_errors(&unused).contains("cannot expose cluster `sin`"));

    let mut sim = start_server(&files);
    list_hosts(&mut sim, 7..=7);
    pass_checks(&mut sim, 7..=7);
    let query = TestQuery::new("sin.live.example.com.", "A");
    assert_eq!(query.resolve(&sim.snapshot, &mut Worker::default(), sim.now).addresses(), [host_address(7)]);
}

#[test]
fn secondaries_must_follow_the_list_and_never_get_placeholders() {
    let mut files = config_files(INVENTORY);
    files.append("steerdns.toml", "[transfer]\nallow = [\"192.0.2.0/24\"]\n");
    assert!(load_errors(&files).contains("would not receive the nodes"));
    files.insert("small/live.example.com.toml", "export = \"health\"\n[service.play]\ncheck = \"edge\"\n");
    // The first version is built from a snapshot, which has the real nodes.
    assert!(SimServer::start(&files).unwrap().snapshot.zone_version(0).is_none());
}

#[test]
fn only_narrowing_the_networks_is_a_destructive_change() {
    let old = RemovalBaseline::from_plan(&start_with_ten_nodes().snapshot.plan);
    let is_destructive = |from: &str, to: &str| {
        let plan = config_files(&INVENTORY.replace(from, to)).load().unwrap().plan;
        old.find_removals(&RemovalBaseline::from_plan(&plan), &plan).destructive_summary().is_some()
    };
    assert!(!is_destructive("max = 100", "max = 20"));
    assert!(!is_destructive("/24", "/23"));
    assert!(is_destructive("/24", "/29"));
}

#[test]
fn ipv4_outage_lasts_although_the_inventory_drops_the_failed_addresses() {
    let (ipv4, ipv6) = ("198.51.100.1", "2001:db8::1");
    for (ipv6_name, remaining) in [("edge", 1), ("edge", 0), ("other", 1), ("other", 0)] {
        let mut sim = start_with_unpaired_addresses();
        let entries = [labeled_entry(ipv6, ipv6_name, "1"), labeled_entry(ipv4, "edge", "1")];
        list_entries(&mut sim, &entries);
        sim.advance(301 * SECOND);
        fail_checks(&mut sim, 1..=1);
        list_entries(&mut sim, &entries[..remaining]);
        sim.advance(30 * SECOND);
        assert!(alert_kinds(&sim).contains(&AlertKind::ClusterDown), "{ipv6_name}, {remaining}");
        list_entries(&mut sim, &entries);
        pass_checks(&mut sim, 1..=1);
        assert_eq!(alert_kinds(&sim), []);
    }
}

#[test]
fn drain_silences_the_outage_of_delisted_nodes_only_until_its_end() {
    for lifetime in [Some(60 * SECOND), None] {
        let mut sim = start_server(&config_files(INVENTORY));
        list_hosts(&mut sim, 1..=2);
        pass_checks(&mut sim, 1..=2);
        sim.apply_override("drain", "sin", lifetime).unwrap();
        fail_checks(&mut sim, 1..=2);
        list_hosts(&mut sim, []);
        assert_eq!(alert_kinds(&sim), []);
        sim.advance(60 * SECOND);
        assert_eq!(alert_kinds(&sim).contains(&AlertKind::ClusterDown), lifetime.is_some());
        assert_eq!(sin_cluster(&sim.snapshot.plan).nodes.is_empty(), lifetime.is_none());
    }
}

#[test]
fn memory_does_not_grow_with_ever_new_nodes() {
    let mut sim = start_server(&config_files(INVENTORY));
    let mut quality = QualityMonitor::new(sim.now);
    let heap_bytes: [isize; 50] = std::array::from_fn(|generation| {
        let first = 1 + 5 * generation as u8;
        list_hosts(&mut sim, first..=first + 4);
        pass_checks(&mut sim, first..=first + 4);
        fail_checks(&mut sim, first..=first);
        sim.advance(DRAIN_TIME);
        let specs = sim.snapshot.plan.targets.iter().map(|target| &target.spec);
        for spec in specs.clone() {
            quality.record_pushed_load(
                Arc::clone(&spec.key.cluster),
                Arc::clone(&spec.key.node),
                0.5,
                sim.now,
            );
        }
        quality.retain_targets(specs);
        sim.changes = Vec::new();
        sim.reports = Vec::new();
        live_heap_bytes()
    });
    // A hash table may grow once, but a leak shows in every period.
    let growth = heap_bytes[20..].chunks(10).map(|period| period[9] - period[0]);
    assert!(growth.min() < Some(200), "{heap_bytes:?}");
    assert_eq!(count_nodes(&sim.restart_after(SECOND)), [5, 0, 0]);
}

#[test]
fn empty_list_keeps_the_nodes_of_clusters_that_share_an_inventory() {
    let mut files = config_files(INVENTORY);
    files.append(
        "small/clusters.toml",
        &format!("[cluster.twin]\nplace = 'jkt'\ninventory = {{ {INVENTORY} }}\n"),
    );
    let mut sim = start_server(&files);
    let entries = [InventoryEntry::new(host_address(1), None)];
    let list = NodeList::from_entries(sin_cluster(&sim.snapshot.plan), &entries).unwrap();
    for cluster in ["sin", "twin"] {
        sim.handle_event(PublisherEvent::NodesListed(cluster.into(), list.clone()));
    }
    pass_checks(&mut sim, 1..=1);

    // The other cluster has not fetched the empty list yet.
    list_hosts(&mut sim, []);
    pass_checks(&mut sim, 1..=1);
    let origins: Vec<_> = sin_cluster(&sim.snapshot.plan).nodes.iter().map(|node| node.origin).collect();
    assert_eq!(origins, [NodeOrigin::Retained]);
}

#[test]
fn scaling_between_one_node_and_twenty_fails_no_client_over() {
    let mut sim = start_server(&config_files(INVENTORY));
    list_hosts(&mut sim, 1..=1);
    pass_checks(&mut sim, 1..=1);
    sim.advance(DRAIN_TIME);
    let assert_open = |sim: &SimServer, stage: &str| {
        let sin = sim.snapshot.plan.inventory.find_id("sin").unwrap();
        assert_eq!(sim.snapshot.pool(sin, &sim.snapshot.plan.routes[0]).pool.open_slots, u64::MAX, "{stage}");
    };

    list_hosts(&mut sim, 1..=20);
    assert_open(&sim, "listed");
    fail_checks(&mut sim, 2..=20);
    assert_open(&sim, "booting");
    pass_checks(&mut sim, 2..=20);
    assert_open(&sim, "in slow start");
    list_hosts(&mut sim, 1..=1);
    assert_open(&sim, "draining");
}

#[test]
fn old_nodes_stay_until_the_share_in_min_nodes_of_their_replacements_works() {
    let mut files = config_files(INVENTORY);
    files.append("small/clusters.toml", "min_nodes = '50%'\n");
    let mut sim = start_server(&files);
    list_hosts(&mut sim, 1..=8);
    pass_checks(&mut sim, 1..=8);

    list_hosts(&mut sim, 11..=18);
    for (booted, expected) in [(11..=13, NodeOrigin::Retained), (14..=14, NodeOrigin::Draining)] {
        pass_checks(&mut sim, booted);
        assert_eq!(sin_cluster(&sim.snapshot.plan).nodes[0].origin, expected);
    }
}
