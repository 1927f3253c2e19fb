//! Tests that the recurring work for configured services depends on their distinct settings and on what
//! changed, not on their number.

use std::fmt::Write as _;
use std::time::Duration;

use steerdns_core::authority::snapshot::Snapshot;

use crate::support::packet_server::default_config;
use crate::support::sim_server::SimServer;

/// Starts a server with the default test configuration plus `count` equal services and one with a longer TTL.
/// All nodes are up.
fn start_with_services(count: usize) -> SimServer {
    let (mut files, mut services) = (default_config(), String::new());
    for (number, ttl_secs) in (0..count).map(|number| (number, 100)).chain([(count, 200)]) {
        writeln!(services, "[service.s{number}]\ncheck = \"edge\"\npolicy = \"near\"\nttl = \"{ttl_secs}s\"")
            .unwrap();
    }
    files.append("zones/live.example.com.toml", &services);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim
}

#[test]
fn equal_services_are_examined_once() {
    let [few, many] = [1, 300].map(|count| start_with_services(count).snapshot.plan);
    assert_eq!(many.distinct_route_ids.len(), few.distinct_route_ids.len());
    let sin = many.inventory.find_id("sin").unwrap();
    assert_eq!(many.max_ttl_for_cluster(sin), Duration::from_secs(200));
}

#[test]
fn only_clusters_whose_answers_changed_are_presigned_again() {
    let mut sim = start_with_services(1);
    let changed_clusters = |previous: Option<&Snapshot>, snapshot: &Snapshot| -> Vec<String> {
        let clusters = snapshot.plan.inventory.clusters.iter().zip(snapshot.find_changed_pools(previous));
        let changed = clusters.filter(|(_, pools)| pools.contains(&true));
        changed.map(|(cluster, _)| cluster.key.to_string()).collect()
    };
    let before = sim.snapshot.clone();
    assert_eq!(changed_clusters(None, &before).len(), before.plan.inventory.clusters.len());
    sim.apply_override("hold-up", "sin", None).unwrap();
    assert!(changed_clusters(Some(&before), &sim.snapshot).is_empty(), "the nodes were already up");
    sim.apply_override("clear", "sin", None).unwrap();
    sim.apply_override("drain", "sin/sin-1", None).unwrap();
    assert_eq!(changed_clusters(Some(&before), &sim.snapshot), ["sin"]);
}
