//! End-to-end tests of reranking, from configuration to answers: penalties for degraded network paths, and
//! load balancing.

mod bypass;
mod divided_answers;
mod failover;
mod full_nodes;
mod live_event;
mod load_reports;
mod markets;
mod path_trouble;
mod platform;
mod recovery;
mod reserves;
mod surges;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use crate::support::sim_server::{MemoryFiles, SimServer};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::dns::wire::edns::ClientSubnet;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::quality::{PathQuality, PathQualityByFamily, ReportedLoad};
use steerdns_core::observability::explain::{ExplainContext, explain_route};
use steerdns_core::steering::balance::output::ClusterBalance;

const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
fall = 3
rise = 2
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
capacity = 100
node.sin-1 = ["192.0.2.11"]
[cluster.jkt]
place = [-6.21, 106.85]
check = "edge"
capacity = 100
node.jkt-1 = ["192.0.2.21"]
[cluster.bkk]
place = [13.75, 100.5]
check = "edge"
capacity = 100
node.bkk-1 = ["192.0.2.31"]
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
capacity = 100
node.fra-1 = ["198.51.100.21"]
"#;

/// Starts a simulation with four countries, each with a quarter of the address space and its own cluster.
fn start_sim(policy: &str, extra_toml: &str) -> SimServer {
    start_sim_with_clusters(CLUSTERS, policy, extra_toml)
}

fn start_sim_with_clusters(clusters: &str, policy: &str, extra_toml: &str) -> SimServer {
    start_all_up(&config_files_with_clusters(clusters, policy, extra_toml))
}

fn start_all_up(files: &MemoryFiles) -> SimServer {
    let mut sim = SimServer::start(files).unwrap();
    sim.bring_all_up();
    sim
}

fn config_files(policy: &str, extra_toml: &str) -> MemoryFiles {
    config_files_with_clusters(CLUSTERS, policy, extra_toml)
}

/// Returns a configuration with `clusters`, followed by `extra_toml`. `policy` is the body of
/// `[policy.near]`.
fn config_files_with_clusters(clusters: &str, policy: &str, extra_toml: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\ngeofeeds = [\"geoip/own.csv\"]\n",
    );
    let mut feed = String::new();
    for (country, first_byte) in [("SG", 0u8), ("ID", 64), ("TH", 128), ("DE", 192)] {
        feed += &format!("{first_byte}.0.0.0/2,{country},,,\n");
    }
    files.insert("geoip/own.csv", &feed);
    files.insert("zones/clusters.toml", &format!("{clusters}{extra_toml}[policy.near]\n{policy}"));
    files
        .insert("zones/x.test.zone", "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\n");
    files.insert("zones/x.test.toml", "[service.s]\npolicy = \"near\"\n");
    files
}

/// Advances 1 s, runs one reranking step (penalties and load balancing), and publishes the result.
fn rerank_once(sim: &mut SimServer, reranker: &mut Reranker, measurements: &RerankMeasurements) {
    sim.advance(Duration::from_secs(1));
    let adjustments = reranker.rerank_lists(&sim.snapshot, measurements, sim.now);
    let plan = Arc::clone(&sim.snapshot.plan);
    sim.handle_event(PublisherEvent::Reranked(plan, Arc::new(adjustments)));
}

/// Runs one reranking step per second for `seconds`, with constant measurements.
fn rerank_for(sim: &mut SimServer, reranker: &mut Reranker, measurements: &RerankMeasurements, seconds: u32) {
    for _ in 0..seconds {
        rerank_once(sim, reranker, measurements);
    }
}

/// Counts how many of 4096 client networks get each cluster. The networks start at `first_byte`.0.0.0 and are
/// in one country.
fn count_by_cluster(sim: &SimServer, first_byte: u8) -> BTreeMap<String, u32> {
    count_networks(sim, first_byte, 4096)
}

fn count_networks(sim: &SimServer, first_byte: u8, networks: u32) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::new();
    let route = sim.snapshot.plan.routes[0];
    for network in 0..networks {
        let address = IpAddr::V4(Ipv4Addr::from(u32::from(first_byte) << 24 | network << 16));
        let subnet = ClientSubnet::new(address, 24).unwrap();
        let client = sim.snapshot.plan.identify_client(&route, Some(&subnet), address);
        let located = sim.snapshot.plan.map_client(&route, &client);
        assert_eq!(located.scope_len, 16, "reranking never changes the ECS scope");
        let choice = sim.snapshot.choose_cluster(&route, &located).unwrap();
        let key = sim.snapshot.plan.inventory.cluster(choice.cluster).key.to_string();
        *counts.entry(key).or_default() += 1;
    }
    counts
}

/// Returns the counts to expect if all 4096 networks get the cluster `key`.
fn all_clients_at(key: &str) -> BTreeMap<String, u32> {
    BTreeMap::from([(key.to_owned(), 4096)])
}

/// Returns the measurement of a path that is `rise_ms` slower than usual, on top of a rise of 5 ms common to
/// all paths.
fn path_measurement(rise_ms: f32) -> PathQuality {
    let (usual_ms, common_ms) = (15.0, 5.0);
    PathQuality {
        time_ms: usual_ms + common_ms + rise_ms,
        usual_ms,
        common_ms,
        rise_ms,
        ..PathQuality::default()
    }
}

/// Returns measurements in which the IPv4 paths to sin, jkt, bkk and fra are slower than usual by `rises`, in
/// ms.
fn path_measurements(rises: [f32; 4]) -> RerankMeasurements {
    RerankMeasurements {
        regional_paths: Vec::new(),
        paths: rises.map(|rise_ms| [Some(path_measurement(rise_ms)), None]).into(),
        loads: Vec::new(),
    }
}

/// Returns a current report of the utilization `used` from the first node of `cluster`.
fn load_report(sim: &SimServer, cluster: &str, used: f64) -> ReportedLoad {
    ReportedLoad {
        cluster: cluster.into(),
        node: format!("{cluster}-1").into(),
        check: None,
        used,
        reported_at: sim.now,
    }
}

/// Returns the load balancer's result for the cluster `key`.
fn cluster_balance(sim: &SimServer, key: &str) -> ClusterBalance {
    sim.snapshot.rank_adjustments.cluster_balances
        [usize::from(sim.snapshot.plan.inventory.find_id(key).unwrap().0)]
}

/// Reranks for `seconds`, while sin, jkt, bkk and fra report the utilizations in `used` once per second.
fn rerank_with_loads(sim: &mut SimServer, reranker: &mut Reranker, used: [f64; 4], seconds: u32) {
    for _ in 0..seconds {
        let loads =
            ["sin", "jkt", "bkk", "fra"].iter().zip(used).map(|(key, used)| load_report(sim, key, used));
        let measurements =
            RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: loads.collect() };
        rerank_once(sim, reranker, &measurements);
    }
}

#[test]
fn cluster_with_a_degraded_path_ranks_below_a_nearby_one_until_it_recovers() {
    let mut sim = start_sim("quality = { tolerate_ms = 10 }\n", "[balance]\nenabled = false\n");
    let mut reranker = Reranker::default();
    let baseline = path_measurements([0.0; 4]);
    rerank_for(&mut sim, &mut reranker, &baseline, 2);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("jkt"));
    // The path to Jakarta is 60 ms slower, so Singapore, about 15 ms farther, is now better. No other clients
    // move.
    rerank_for(&mut sim, &mut reranker, &path_measurements([0.0, 60.0, 0.0, 0.0]), 30);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("jkt"));
    rerank_for(&mut sim, &mut reranker, &path_measurements([0.0, 60.0, 0.0, 0.0]), 1);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("sin"));
    assert_eq!(
        (count_by_cluster(&sim, 16), count_by_cluster(&sim, 128)),
        (all_clients_at("sin"), all_clients_at("bkk"))
    );
    // For German clients, all other clusters are much farther, so 60 ms does not send them to Asia. The path
    // to Jakarta has recovered, but only recently.
    rerank_for(&mut sim, &mut reranker, &path_measurements([0.0, 0.0, 0.0, 60.0]), 299);
    assert_eq!(
        (count_by_cluster(&sim, 64), count_by_cluster(&sim, 192)),
        (all_clients_at("sin"), all_clients_at("fra"))
    );
    rerank_for(&mut sim, &mut reranker, &path_measurements([0.0, 0.0, 0.0, 60.0]), 2);
    assert_eq!(
        (count_by_cluster(&sim, 64), count_by_cluster(&sim, 192)),
        (all_clients_at("jkt"), all_clients_at("fra"))
    );
}

#[test]
fn policy_without_quality_applies_no_path_penalties() {
    let mut sim = start_sim("", "[balance]\nenabled = false\n");
    rerank_for(&mut sim, &mut Reranker::default(), &path_measurements([0.0, 500.0, 0.0, 0.0]), 60);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("jkt"));
    assert_eq!(*sim.snapshot.rank_adjustments, Default::default());
}

#[test]
fn explain_shows_the_penalty_of_a_cluster() {
    let mut sim = start_sim("quality = {}\n", "[balance]\nenabled = false\n");
    rerank_for(&mut sim, &mut Reranker::default(), &path_measurements([0.0, 60.0, 0.0, 0.0]), 31);
    let route = sim.snapshot.plan.routes[0];
    let subnet = ClientSubnet::new("65.1.0.0".parse().unwrap(), 16).unwrap();
    let peer = "192.0.2.53".parse().unwrap();
    let measurements = path_measurements([-0.08, 60.0, -0.08, -0.08]);
    let context = ExplainContext { paths: &measurements.paths, ..ExplainContext::default() };
    let explanation = explain_route(&sim.snapshot, &route, Some(&subnet), peer, sim.now, &context);
    assert_eq!(explanation.list[0].cluster, "sin");
    let jkt = explanation.list.iter().find(|entry| entry.cluster == "jkt").unwrap();
    assert_eq!(jkt.penalty_ms, 50.0);
    let text = explanation.to_string();
    assert!(text.contains("50 ms penalty because the network path is degraded"), "{text}");
    let terms = "path latency 80 ms - baseline 15 + loss 0 (0.0%, baseline 0.0%, common 0.0%) - common 5 = \
                 increase 60; 1 * (increase - 10) = 50 ms";
    assert!(text.contains(terms), "{text}");
    assert!(
        explanation.to_short_lines().contains(&format!("jkt {terms}")),
        "{:?}",
        explanation.to_short_lines()
    );
    // The terms are also shown for a cluster without a penalty.
    assert!(text.contains("common 5 = increase 0; 1 * (increase - 10) = 0 ms"), "{text}");
    // The path has recovered, but not for long enough.
    let recovered = [0.0; 4].map(|rise_ms| [Some(path_measurement(rise_ms)), None]);
    let context = ExplainContext { paths: &recovered, ..ExplainContext::default() };
    let text = explain_route(&sim.snapshot, &route, Some(&subnet), peer, sim.now, &context).to_string();
    assert!(text.contains("50 ms penalty because the network path was recently degraded"), "{text}");
}

#[test]
fn degraded_ipv6_path_does_not_move_ipv4_clients() {
    let mut sim = start_sim("quality = {}\n", "[balance]\nenabled = false\n");
    let no_data: PathQualityByFamily = [None, None];
    let v6_only = RerankMeasurements {
        regional_paths: Vec::new(),
        paths: vec![no_data, [None, Some(path_measurement(60.0))], no_data, no_data],
        loads: Vec::new(),
    };
    rerank_for(&mut sim, &mut Reranker::default(), &v6_only, 60);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("jkt"));
}

#[test]
fn path_penalties_are_frozen_while_the_server_is_isolated() {
    let mut files = config_files("quality = {}\n", "[balance]\nenabled = false\n");
    files.append("steerdns.toml", "[health]\ncanaries = [\"203.0.113.1:53\", \"203.0.113.2:53\"]\n");
    let mut sim = start_all_up(&files);
    let mut reranker = Reranker::default();
    sim.set_canaries_up(true);
    rerank_for(&mut sim, &mut reranker, &path_measurements([0.0, 60.0, 0.0, 0.0]), 31);
    for target in sim.select_targets("all", None) {
        sim.bring_down(&target);
    }
    sim.set_canaries_up(false);
    assert!(sim.snapshot.isolated_since.is_some());
    // An hour of isolation without measurements, followed by measurements that would penalize Singapore.
    for _ in 0..60 {
        sim.set_canaries_up(false);
        rerank_for(&mut sim, &mut reranker, &RerankMeasurements::default(), 60);
    }
    rerank_for(&mut sim, &mut reranker, &path_measurements([500.0, 0.0, 0.0, 0.0]), 60);
    assert_eq!(sim.snapshot.rank_adjustments.penalties, [[0.0, 50.0, 0.0, 0.0]]);
}

#[test]
fn clients_of_a_failed_region_are_split_so_that_no_neighbor_is_overloaded() {
    // Each cluster is 60% full, so neither Singapore nor Bangkok can take all of Jakarta's clients.
    let mut sim = start_sim("", "");
    let mut reranker = Reranker::default();
    rerank_with_loads(&mut sim, &mut reranker, [0.6; 4], 90);
    for target in sim.select_targets("jkt", None) {
        sim.bring_down(&target);
    }
    let immediate = count_by_cluster(&sim, 64);
    assert_eq!(immediate, all_clients_at("sin"), "failover does not wait for load balancing");
    assert!(reranker.has_unbalanced_failover(&sim.snapshot));
    rerank_with_loads(&mut sim, &mut reranker, [0.6; 4], 1);
    assert!(!reranker.has_unbalanced_failover(&sim.snapshot));
    let divided = count_by_cluster(&sim, 64);
    assert!(divided.len() > 1 && !divided.contains_key("jkt"), "{divided:?}");
    let shares = &sim.snapshot.rank_adjustments.cluster_balances;
    let utilization = |key: &str| {
        let index = usize::from(sim.snapshot.plan.inventory.find_id(key).unwrap().0);
        shares[index].assigned / shares[index].capacity
    };
    let used = ["sin", "bkk", "fra"].map(utilization);
    assert!(
        used.iter().all(|used| *used <= 0.96),
        "a cluster is overloaded while another has spare capacity: {used:?}"
    );
    assert!(used[0] > 0.7 && used[1] > 0.7, "the two nearest clusters get most of the load: {used:?}");
}

#[test]
fn cluster_that_reports_overload_sheds_clients_and_takes_them_back() {
    let mut sim = start_sim("", "");
    let mut reranker = Reranker::default();
    let measure = |sim: &SimServer, used: f64| RerankMeasurements {
        regional_paths: Vec::new(),
        paths: Vec::new(),
        loads: ["sin", "jkt", "bkk", "fra"]
            .map(|key| load_report(sim, key, if key == "sin" { used } else { 0.3 }))
            .into(),
    };
    for _ in 0..60 {
        let measurements = measure(&sim, 0.5);
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    assert_eq!(count_by_cluster(&sim, 16), all_clients_at("sin"));
    for _ in 0..180 {
        let measurements = measure(&sim, 1.1);
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    let shed = count_by_cluster(&sim, 16);
    assert!(shed["sin"] < 4096 / 20, "a cluster that stays full gets almost no new clients: {shed:?}");
    for _ in 0..900 {
        let measurements = measure(&sim, 0.2);
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    assert_eq!(count_by_cluster(&sim, 16), all_clients_at("sin"));
}

#[test]
fn reload_moves_no_clients() {
    let mut sim = start_sim("", "");
    let mut reranker = Reranker::default();
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    rerank_for(&mut sim, &mut reranker, &no_data, 3);
    for target in sim.select_targets("jkt", None) {
        sim.bring_down(&target);
    }
    rerank_for(&mut sim, &mut reranker, &no_data, 120);
    let before = count_by_cluster(&sim, 64);
    let reloaded = self::start_sim("", "");
    sim.handle_event(PublisherEvent::PlanLoaded(Arc::clone(&reloaded.snapshot.plan)));
    assert_eq!(count_by_cluster(&sim, 64), before, "immediately after the reload");
    rerank_for(&mut sim, &mut reranker, &no_data, 3);
    assert_eq!(count_by_cluster(&sim, 64), before, "after further reranking");
}

/// Starts a simulation of the README's zones, with IPv4 and IPv6 addresses and the built-in country table.
fn start_example_sim() -> SimServer {
    let mut sim = SimServer::start(&MemoryFiles::example_without_roles()).unwrap();
    sim.bring_all_up();
    sim
}

#[test]
fn unallocated_ipv6_space_adds_no_demand() {
    let mut sim = start_example_sim();
    let mut reranker = Reranker::default();
    let plan = Arc::clone(&sim.snapshot.plan);
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    rerank_for(&mut sim, &mut reranker, &no_data, 2);
    let shares = &sim.snapshot.rank_adjustments.cluster_balances;
    let capacity: f64 = shares.iter().map(|share| share.capacity).sum();
    let demand: f64 = shares.iter().map(|share| share.home_demand).sum();
    assert!((demand - 0.6 * capacity).abs() < 0.001 * capacity, "{demand} of {capacity}");
    let demand_at = |key: &str| shares[usize::from(plan.inventory.find_id(key).unwrap().0)].home_demand;
    // Most IPv6 space is unallocated. It has no location, so it would count toward the first cluster in the
    // file.
    assert!(demand_at("sin") < 0.15 * demand, "{} of {demand}", demand_at("sin"));
    assert!(demand_at("fra") > 0.1 * demand && demand_at("iad") > 0.1 * demand, "{shares:?}");
    // Jakarta's clients go to the nearest clusters with spare capacity.
    sim.apply_override("drain", "jkt", None).unwrap();
    rerank_for(&mut sim, &mut reranker, &no_data, 2);
    let sin = usize::from(plan.inventory.find_id("sin").unwrap().0);
    assert!(
        sim.snapshot.rank_adjustments.cluster_balances[sin].taken_slots > 0,
        "{:?}",
        sim.snapshot.rank_adjustments.cluster_balances[sin]
    );
}

#[test]
fn reports_from_down_nodes_and_invalid_reports_are_ignored() {
    let second_node = "node.jkt-2 = [\"192.0.2.22\"]\n";
    let clusters = CLUSTERS
        .replace("node.jkt-1 = [\"192.0.2.21\"]\n", &format!("node.jkt-1 = [\"192.0.2.21\"]\n{second_node}"));
    let mut sim = start_sim_with_clusters(&clusters, "", "");
    let mut reranker = Reranker::default();
    let load_reports = |sim: &SimServer, second: f64| {
        let mut loads: Vec<ReportedLoad> =
            ["sin", "jkt", "bkk", "fra"].map(|key| load_report(sim, key, 0.5)).into();
        loads.push(ReportedLoad { node: "jkt-2".into(), used: second, ..load_report(sim, "jkt", 0.0) });
        loads
    };
    for _ in 0..90 {
        let measurements = RerankMeasurements {
            regional_paths: Vec::new(),
            paths: Vec::new(),
            loads: load_reports(&sim, 0.5),
        };
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    let before = cluster_balance(&sim, "jkt");
    assert!(before.is_load_known && (before.home_demand - 50.0).abs() < 2.0, "{before:?}");
    // The second node fails. Its last report is still fresh, but the first node now carries all the load.
    let last = load_reports(&sim, 0.5).pop().unwrap();
    for target in sim.select_targets("jkt/jkt-2", None) {
        sim.bring_down(&target);
    }
    for second in 0..90 {
        let mut loads: Vec<ReportedLoad> =
            ["sin", "bkk", "fra"].map(|key| load_report(&sim, key, 0.5)).into();
        loads.push(load_report(&sim, "jkt", 0.94));
        loads.push(ReportedLoad {
            reported_at: if second < 20 { sim.now } else { last.reported_at },
            ..last.clone()
        });
        rerank_once(
            &mut sim,
            &mut reranker,
            &RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads },
        );
    }
    let after = cluster_balance(&sim, "jkt");
    assert_eq!(after.capacity, 50.0);
    assert!(after.is_load_known && after.home_demand > 45.0, "{after:?}");
    // An invalid report from one node does not hide the other node's report.
    for target in sim.select_targets("jkt/jkt-2", None) {
        sim.bring_up(&target);
    }
    for _ in 0..90 {
        let measurements = RerankMeasurements {
            regional_paths: Vec::new(),
            paths: Vec::new(),
            loads: load_reports(&sim, 1e9),
        };
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    let after_invalid = cluster_balance(&sim, "jkt");
    assert!(
        after_invalid.is_load_known && (after_invalid.home_demand - 50.0).abs() < 3.0,
        "{after_invalid:?}"
    );
}

#[test]
fn down_cluster_does_not_lower_estimated_demand_in_any_capacity_unit() {
    for unit in ["100", "1"] {
        let clusters = CLUSTERS.replace("capacity = 100", &format!("capacity = {unit}"));
        let mut sim = start_sim_with_clusters(&clusters, "", "");
        let mut reranker = Reranker::default();
        rerank_with_loads(&mut sim, &mut reranker, [0.6; 4], 90);
        let before = cluster_balance(&sim, "jkt");
        for target in sim.select_targets("jkt", None) {
            sim.bring_down(&target);
        }
        // Its last report counts as fresh for a while.
        rerank_with_loads(&mut sim, &mut reranker, [0.6, 0.0, 0.6, 0.6], 25);
        let assigned: f64 =
            sim.snapshot.rank_adjustments.cluster_balances.iter().map(|share| share.assigned).sum();
        let expected = before.capacity * 4.0 * 0.6;
        assert!(assigned > 0.93 * expected, "capacity {unit}: {assigned} of {expected}");
        assert!(cluster_balance(&sim, "jkt").capacity < before.capacity / 100.0, "capacity {unit}");
    }
}

#[test]
fn node_keeps_its_capacity_for_its_other_family_but_not_while_it_drains() {
    let clusters = CLUSTERS.replace("[\"192.0.2.21\"]", "[\"192.0.2.21\", \"2001:db8::21\"]");
    let mut files = config_files_with_clusters(&clusters, "", "");
    files.append("zones/x.test.toml", "ipv6 = \"far\"\n");
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    let mut reranker = Reranker::default();
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    rerank_for(&mut sim, &mut reranker, &no_data, 1);
    assert_eq!(cluster_balance(&sim, "jkt").capacity, 100.0);
    for target in sim.select_targets("jkt/jkt-1/192.0.2.21", None) {
        sim.bring_down(&target);
    }
    rerank_for(&mut sim, &mut reranker, &no_data, 1);
    assert_eq!(cluster_balance(&sim, "jkt").capacity, 100.0);
    let sin = sim.select_targets("sin", None).remove(0);
    sim.record_detail(&sin, ProbeDetail::Drain(true));
    rerank_for(&mut sim, &mut reranker, &no_data, 1);
    assert!(cluster_balance(&sim, "sin").capacity < 1.0);
}

/// Returns a configuration in which `capacity_line` sets the capacity of sin, which has `count` nodes.
fn config_with_sin_nodes(capacity_line: &str, count: u8) -> MemoryFiles {
    let nodes: Vec<String> = (1..=count).map(|n| format!("node.sin-{n} = [\"203.0.113.{n}\"]")).collect();
    let sin = format!("{capacity_line}\n{}", nodes.join("\n"));
    config_files_with_clusters(
        &CLUSTERS.replace("capacity = 100\nnode.sin-1 = [\"192.0.2.11\"]", &sin),
        "",
        "",
    )
}

#[test]
fn booting_nodes_change_no_capacity_and_move_no_clients() {
    // The capacity of two nodes and of ten, and the expected capacity with three of the ten up.
    let cases = [
        ("capacity = 100", "capacity = 100", 100.0),
        ("capacity = 100", "capacity = 500", 150.0),
        ("capacity_per_node = 50", "capacity_per_node = 50", 150.0),
    ];
    for (before, after, with_three) in cases {
        let (mut sim, mut reranker) = (start_all_up(&config_with_sin_nodes(before, 2)), Reranker::default());
        let assert_capacity = |sim: &mut SimServer, reranker: &mut Reranker, expected: f64| {
            rerank_with_loads(sim, reranker, [0.7, 0.2, 0.2, 0.2], 1);
            let balance = cluster_balance(sim, "sin");
            assert!((balance.capacity - expected).abs() < 0.01, "{after}: {balance:?}");
        };
        assert_capacity(&mut sim, &mut reranker, 100.0);
        sim.reload(&config_with_sin_nodes(after, 10)).unwrap();
        let added = sim.select_targets("sin", None).split_off(2);
        added.iter().for_each(|target| sim.bring_down(target));
        rerank_with_loads(&mut sim, &mut reranker, [0.7, 0.2, 0.2, 0.2], 20);
        assert_capacity(&mut sim, &mut reranker, 100.0);
        assert_eq!(count_by_cluster(&sim, 0), all_clients_at("sin"), "{after}");

        sim.bring_up(&added[0]);
        sim.advance(Duration::from_secs(30));
        assert_capacity(&mut sim, &mut reranker, with_three);
        sim.bring_down(&added[0]);
        assert_capacity(&mut sim, &mut reranker, with_three * 2.0 / 3.0);
    }
}

#[test]
fn restart_distinguishes_booting_nodes_from_failed_ones() {
    let mut sim = start_all_up(&config_with_sin_nodes("capacity = 100", 2));
    sim.reload(&config_with_sin_nodes("capacity = 100", 10)).unwrap();
    sim.select_targets("sin", None)[1..].iter().for_each(|target| sim.bring_down(target));
    let mut restarted = sim.restart_after(Duration::from_secs(5));
    rerank_with_loads(&mut restarted, &mut Reranker::default(), [0.2; 4], 1);
    assert_eq!(cluster_balance(&restarted, "sin").capacity, 50.0, "one of the two nodes that had been up");
}

#[test]
fn capacity_per_node_conflicts_with_capacity_and_counts_toward_a_cdn() {
    let error = config_with_sin_nodes("capacity = 100\ncapacity_per_node = 50", 2).load().err().unwrap();
    assert!(error.contains("both `capacity` and `capacity_per_node`"), "{error}");
    let mut files = config_with_sin_nodes("capacity_per_node = 50", 4);
    files.append(
        "zones/clusters.toml",
        "[cluster.cdn]\ntarget = \"live.cdn.example.net.\"\ncheck = \"edge\"\n",
    );
    let plan = files.load().unwrap().plan;
    assert_eq!(plan.inventory.cluster(plan.inventory.find_id("cdn").unwrap()).capacity, Some(500));
}

#[test]
fn cdn_takes_all_that_a_full_cluster_cannot_unless_it_has_a_capacity() {
    for (capacity, is_relieved) in [("", true), ("capacity = 100\n", false)] {
        let cdn = format!("[cluster.cdn]\ntarget = \"live.cdn.example.net.\"\ncheck = \"edge\"\n{capacity}");
        let sin = CLUSTERS.split("[cluster.jkt]").next().unwrap();
        let mut sim = start_sim_with_clusters(sin, "clusters = [\"sin\", \"cdn\"]\n", &cdn);
        let mut reranker = Reranker::default();
        let mut load = 0.6;
        for second in 0..280 {
            let share = f64::from(count_networks(&sim, 16, 256).get("sin").copied().unwrap_or(0)) / 256.0;
            let demand = if second < 30 { 0.6 } else { 3.0 };
            load += (demand * share - load) / 10.0;
            let loads = vec![load_report(&sim, "sin", load.min(1.0))];
            rerank_once(&mut sim, &mut reranker, &RerankMeasurements { loads, ..Default::default() });
        }
        assert!(load > 0.6 && (load < 0.95) == is_relieved, "{load} with {capacity:?}");
    }
}

#[test]
fn capacity_during_slow_start_is_proportional_to_open_slots() {
    let clusters = CLUSTERS.replace("node.jkt-1 =", "ramp = \"640s\"\nnode.jkt-1 =");
    let mut sim = start_sim_with_clusters(&clusters, "", "");
    let mut reranker = Reranker::default();
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    for target in sim.select_targets("jkt", None) {
        sim.bring_down(&target);
        sim.advance(Duration::from_secs(1));
        sim.bring_up(&target);
    }
    rerank_for(&mut sim, &mut reranker, &no_data, 2);
    let share = cluster_balance(&sim, "jkt");
    assert!((share.capacity - 100.0 * 7.0 / 64.0).abs() < 2.0, "{share:?}");
}

#[test]
fn rerankers_started_at_different_times_assume_the_same_demand() {
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    let (mut sim, mut late) = (start_sim("", ""), Reranker::default());
    for target in sim.select_targets("jkt", None) {
        sim.bring_down(&target);
    }
    let mut early = Reranker::default();
    rerank_for(&mut sim, &mut early, &no_data, 2);
    for target in sim.select_targets("jkt", None) {
        sim.bring_up(&target);
    }
    rerank_for(&mut sim, &mut early, &no_data, 300);
    let by_early = sim.snapshot.rank_adjustments.cluster_balances.clone();
    rerank_for(&mut sim, &mut late, &no_data, 2);
    let demands =
        |shares: &[ClusterBalance]| shares.iter().map(|share| share.home_demand).collect::<Vec<_>>();
    assert_eq!(demands(&by_early), demands(&sim.snapshot.rank_adjustments.cluster_balances));
}

#[test]
fn unused_clusters_add_no_demand() {
    let extra_toml = "[cluster.lab]\nplace = [48.0, 11.0]\ncheck = \"edge\"\ncapacity = 1000\nnode.lab-1 = [\"192.0.2.91\"]\n";
    let mut sim = start_sim("clusters = [\"sin\", \"jkt\", \"bkk\", \"fra\"]\n", extra_toml);
    let no_data = RerankMeasurements { regional_paths: Vec::new(), paths: Vec::new(), loads: Vec::new() };
    rerank_for(&mut sim, &mut Reranker::default(), &no_data, 2);
    let demand: f64 =
        sim.snapshot.rank_adjustments.cluster_balances.iter().map(|share| share.home_demand).sum();
    assert!((demand - 240.0).abs() < 0.1, "{demand}");
}

/// Returns measurements of all paths, in which only Jakarta's is `rise_ms` slower than usual.
fn degraded_jakarta_path(rise_ms: f32) -> RerankMeasurements {
    path_measurements([0.0, rise_ms, 0.0, 0.0])
}

#[test]
fn clients_leaving_a_degraded_path_overload_no_cluster() {
    // Jakarta's load of 60 would all go to Singapore, which is at 60 of 100. Only 20 fit there, and another
    // 20 in Bangkok.
    let mut sim = start_sim("quality = {}\n", "");
    let mut reranker = Reranker::default();
    rerank_with_loads(&mut sim, &mut reranker, [0.6; 4], 3);
    let before = sim.snapshot.rank_adjustments.cluster_balances.clone();
    rerank_for(&mut sim, &mut reranker, &degraded_jakarta_path(90.0), 120);
    let by_cluster = count_by_cluster(&sim, 64);
    assert!(by_cluster["sin"] > 500 && by_cluster["bkk"] > 500 && by_cluster["jkt"] > 500, "{by_cluster:?}");
    for (key, before) in [("sin", before[0]), ("bkk", before[2]), ("fra", before[3])] {
        let share = cluster_balance(&sim, key);
        assert!(share.assigned <= 0.8 * share.capacity + 1.0, "{key}: {share:?}");
        assert!(
            (share.home_demand - before.home_demand).abs() < 0.1,
            "rerouted clients do not count as home demand: {key} {share:?}"
        );
    }
    assert_eq!(sim.snapshot.rank_adjustments.shortage, 0.0);
    assert_eq!(
        (count_by_cluster(&sim, 16), count_by_cluster(&sim, 128)),
        (all_clients_at("sin"), all_clients_at("bkk")),
        "other clients are not moved"
    );
    // After the path has been healthy for five minutes, all clients return.
    rerank_for(&mut sim, &mut reranker, &degraded_jakarta_path(0.0), 420);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("jkt"));
}

#[test]
fn without_load_reports_clients_get_the_nearest_cluster_that_is_up() {
    // Run the same path degradation and cluster failure with and without load balancing.
    let mut runs = ["", "[balance]\nenabled = false\n"].map(|balance| {
        let (mut sim, mut reranker) = (start_sim("quality = {}\n", balance), Reranker::default());
        let mut observed = Vec::new();
        for (rise_ms, sin_is_up) in [(0.0, true), (90.0, true), (90.0, false), (90.0, true)] {
            for target in sim.select_targets("sin", None) {
                if sin_is_up { sim.bring_up(&target) } else { sim.bring_down(&target) }
            }
            rerank_for(&mut sim, &mut reranker, &degraded_jakarta_path(rise_ms), 120);
            observed.push([16, 64, 128, 192].map(|first_byte| count_by_cluster(&sim, first_byte)));
            assert_eq!(
                sim.snapshot.rank_adjustments.shortage, 0.0,
                "there is no shortage without load reports"
            );
        }
        observed
    });
    assert_eq!(runs[0][2], ["bkk", "bkk", "bkk", "fra"].map(all_clients_at));
    let unbalanced = std::mem::take(&mut runs[1]);
    assert_eq!(runs[0], unbalanced);
}

#[test]
fn penalty_does_not_return_clients_to_a_full_cluster() {
    let mut sim = start_sim("quality = {}\n", "");
    let mut reranker = Reranker::default();
    let measure = |sim: &SimServer, rises: [f32; 4], used: f64| RerankMeasurements {
        regional_paths: Vec::new(),
        loads: ["sin", "jkt", "bkk", "fra"]
            .map(|key| load_report(sim, key, if key == "sin" { used } else { 0.3 }))
            .into(),
        ..path_measurements(rises)
    };
    for _ in 0..300 {
        let measurements = measure(&sim, [0.0; 4], 1.1);
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    let before = count_by_cluster(&sim, 16);
    assert!(before["sin"] < 4096, "{before:?}");
    // Bangkok and Jakarta swap ranks for Singapore's clients. Clients that were shed do not return.
    for _ in 0..32 {
        let measurements = measure(&sim, [0.0, 40.0, 0.0, 0.0], 1.1);
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    assert!(sim.snapshot.rank_adjustments.penalties.iter().flatten().any(|ms| *ms > 0.0));
    let after = count_by_cluster(&sim, 16);
    assert!(after["sin"] <= before["sin"], "{before:?} {after:?}");
}

#[test]
fn config_edit_moves_no_clients_and_preserves_balancer_state() {
    let mut sim = start_sim("quality = {}\n", "");
    let mut reranker = Reranker::default();
    let measure = |sim: &SimServer, key: &str| RerankMeasurements {
        regional_paths: Vec::new(),
        loads: sim
            .snapshot
            .plan
            .inventory
            .clusters
            .iter()
            .map(|cluster| load_report(sim, &cluster.key, if *cluster.key == *key { 0.94 } else { 0.3 }))
            .collect(),
        paths: Vec::new(),
    };
    for _ in 0..240 {
        let measurements = measure(&sim, "sin");
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    for target in sim.select_targets("jkt", None) {
        sim.bring_down(&target);
    }
    for _ in 0..90 {
        let measurements = measure(&sim, "sin");
        rerank_once(&mut sim, &mut reranker, &measurements);
    }
    let before = [16, 64, 128, 192].map(|first_byte| count_by_cluster(&sim, first_byte));
    let (demand, price) = (cluster_balance(&sim, "sin").home_demand, cluster_balance(&sim, "sin").price_ms);
    // Add a service, and a cluster at the top of the file, which shifts all IDs.
    let aaa = "[cluster.aaa]\nplace = [-33.9, 151.2]\ncheck = \"edge\"\ncapacity = 50\nnode.aaa-1 = [\"192.0.2.91\"]\n";
    let text = CLUSTERS.replacen("[cluster.sin]", &format!("{aaa}[cluster.sin]"), 1);
    let mut files = config_files_with_clusters(&text, "quality = {}\n", "");
    files.append("zones/x.test.toml", "[service.t]\npolicy = \"near\"\nanswers = 1\ndemand = 0.01\n");
    sim.reload(&files).unwrap();
    for target in sim.select_targets("aaa", None) {
        sim.bring_up(&target);
    }
    let immediate = [16, 64, 128, 192].map(|first_byte| count_by_cluster(&sim, first_byte));
    assert_eq!(immediate, before, "immediately after the reload");
    let measurements = measure(&sim, "sin");
    rerank_once(&mut sim, &mut reranker, &measurements);
    assert_eq!(
        [16, 64, 128, 192].map(|first_byte| count_by_cluster(&sim, first_byte)),
        before,
        "after further reranking"
    );
    let now = cluster_balance(&sim, "sin");
    assert!(
        now.is_load_known && (now.home_demand / demand - 1.0).abs() < 0.05 && now.price_ms > 0.0,
        "{demand} {price}: {now:?}"
    );
}

#[test]
fn cluster_penalty_survives_a_reload() {
    let mut sim = start_sim("quality = {}\n", "[balance]\nenabled = false\n");
    let mut reranker = Reranker::default();
    rerank_for(&mut sim, &mut reranker, &degraded_jakarta_path(60.0), 31);
    assert_eq!(count_by_cluster(&sim, 64), all_clients_at("sin"));
    let mut files = config_files_with_clusters(CLUSTERS, "quality = {}\n", "[balance]\nenabled = false\n");
    files.append("zones/x.test.toml", "[service.a]\npolicy = \"near\"\nanswers = 1\n");
    sim.reload(&files).unwrap();
    let penalty = |sim: &SimServer| sim.snapshot.rank_adjustments.penalties[0][1];
    assert_eq!((count_by_cluster(&sim, 64), penalty(&sim)), (all_clients_at("sin"), 50.0));
    rerank_for(&mut sim, &mut reranker, &degraded_jakarta_path(0.0), 1);
    assert_eq!(penalty(&sim), 50.0, "the reload does not shorten the penalty");
}

#[test]
fn load_is_not_balanced_if_a_cluster_has_no_capacity_setting() {
    let mut sim = start_sim("", "");
    assert!(sim.snapshot.plan.balance.is_some());
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\nzones = \"zones\"\n");
    files.insert(
        "zones/clusters.toml",
        &format!("{}[policy.near]\n", CLUSTERS.replacen("capacity = 100\n", "", 1)),
    );
    files
        .insert("zones/x.test.zone", "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.1\n");
    files.insert("zones/x.test.toml", "[service.s]\npolicy = \"near\"\n");
    sim = SimServer::start(&files).unwrap();
    assert!(sim.snapshot.plan.balance.is_none());
}
