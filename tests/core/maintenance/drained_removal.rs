//! Tests when removing most of a cluster's nodes is routine because they are drained, and when it is
//! destructive.

use std::ops::RangeInclusive;

use steerdns_core::authority::impact::drained_nodes::RotationState;
use steerdns_core::authority::impact::removals::RemovalBaseline;

use crate::support::sim_server::{MemoryFiles, SimServer};

/// Returns a configuration whose only cluster has the nodes with these `numbers`.
fn config_with_nodes(numbers: RangeInclusive<u8>) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"countries.mmdb\"]\n",
    );
    files.insert(
        "zones/x.test.zone",
        "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files.insert("zones/x.test.toml", "[service.play]\ncheck = \"edge\"\n");
    files.insert(
        "zones/clusters.toml",
        "[check.edge]\nkind = \"tcp\"\nport = 80\n[cluster.sin]\nplace = [1.35, 103.82]\n",
    );
    for number in numbers {
        files.append("zones/clusters.toml", &format!("node.sin-{number} = [\"192.0.2.{number}\"]\n"));
    }
    files
}

/// Starts a server with ten healthy nodes, and drains those with these `numbers`.
fn start_with_drained(numbers: RangeInclusive<u8>) -> SimServer {
    let mut sim = SimServer::start(&config_with_nodes(1..=10)).unwrap();
    sim.bring_all_up();
    for number in numbers {
        sim.apply_override("drain", &format!("sin/sin-{number}"), None).unwrap();
    }
    sim
}

/// Returns whether a reload that keeps only the nodes numbered `remaining` needs confirmation.
fn is_destructive(sim: &SimServer, remaining: RangeInclusive<u8>) -> bool {
    let plan = config_with_nodes(remaining).load().unwrap().plan;
    let baseline = RemovalBaseline::from_plan(&sim.snapshot.plan)
        .without_drained_nodes(&plan, &RotationState::from_snapshot(&sim.snapshot));
    baseline.find_removals(&RemovalBaseline::from_plan(&plan), &plan).destructive_summary().is_some()
}

#[test]
fn removing_drained_nodes_is_routine() {
    assert!(!is_destructive(&start_with_drained(3..=10), 1..=2));
}

#[test]
fn removing_most_nodes_in_service_is_destructive_despite_drains() {
    let sim = start_with_drained(5..=10);
    assert!(!is_destructive(&sim, 1..=2), "half of the nodes in service remain");
    assert!(is_destructive(&sim, 4..=7), "one of four nodes in service remains");
    assert!(is_destructive(&sim, 9..=10), "only drained nodes remain");
}

#[test]
fn removing_drained_nodes_is_destructive_if_no_other_node_is_in_rotation() {
    assert!(is_destructive(&start_with_drained(1..=10), 1..=2));
    let mut sim = start_with_drained(3..=10);
    sim.select_targets("sin", None)[..2].iter().for_each(|target| sim.bring_down(target));
    assert!(is_destructive(&sim, 1..=2));
}
