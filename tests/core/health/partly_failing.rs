//! Tests nodes that fail some probes and pass others: which nodes serve instead, and which alerts fire.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::health::quorum::ClusterVotes;
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind};
use steerdns_core::steering::balance::output::{BalanceRole, ClusterBalance};
use steerdns_core::steering::rerank::RankAdjustments;

use crate::alerts::alert_conditions::{active_conditions, config_files};
use crate::support::sim_server::SimServer;

const CLUSTERS: &str = "\
[check.edge]
kind = \"http\"
interval = \"100ms\"
timeout = \"1s\"
fall = 3
rise = 3
[policy.everywhere]
[cluster.sin]
place = [1.35, 103.82]
check = \"edge\"
node = { sin-1 = [\"192.0.2.11\"], sin-2 = [\"192.0.2.12\"] }
[cluster.fra]
place = [50.11, 8.68]
check = \"edge\"
node = { fra-1 = [\"192.0.2.21\"] }
";

/// Starts a server on which each selected node fails the given number of every four probes.
fn server_with_partial_failures(failure_rates: &[(&str, u32)]) -> SimServer {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    for (selector, failures_in_four) in failure_rates {
        let target = sim.select_targets(selector, None).remove(0);
        sim.simulate_partial_failure(&target, *failures_in_four);
    }
    sim
}

/// Returns, for each cluster, the number of slots that each node serves, and whether the cluster accepts its
/// clients.
fn slot_counts(sim: &SimServer) -> Vec<(Vec<u8>, bool)> {
    let pools = sim.snapshot.pools.iter().map(|pools| &pools.pools[0]);
    pools.map(|pool| (pool.slots.to_vec(), pool.pool.accepts_slot(0))).collect()
}

fn kinds_and_summaries(conditions: &[AlertCondition]) -> Vec<(AlertKind, &str)> {
    conditions.iter().map(|condition| (condition.identity.kind, &*condition.summary)).collect()
}

#[test]
fn partially_failing_node_is_replaced_by_the_rest_of_its_cluster() {
    let sim = server_with_partial_failures(&[("sin/sin-2", 1)]);
    assert_eq!(slot_counts(&sim), [(vec![64, 0], true), (vec![64], true)]);
    let conditions = active_conditions(&sim);
    let summary = "node sin-2 (192.0.2.12) in cluster sin is failing intermittently and was removed from \
                   rotation (health check \"edge\", http port 80): 5 of the last 20 regular probes failed \
                   (last error: status: 503)";
    assert_eq!(kinds_and_summaries(&conditions), [(AlertKind::NodeDown, summary)]);
}

#[test]
fn partially_failing_nodes_stay_and_alert_if_too_few_would_remain() {
    let sim = server_with_partial_failures(&[("sin/sin-1", 1), ("sin/sin-2", 1)]);
    assert_eq!(slot_counts(&sim)[0], (vec![64, 64], true));
    let conditions = active_conditions(&sim);
    let kinds: Vec<AlertKind> = conditions.iter().map(|condition| condition.identity.kind).collect();
    assert_eq!(kinds, [AlertKind::NodePartlyFailing; 2]);
    assert!(conditions[0].summary.contains("remains in rotation because too few"), "{conditions:?}");
}

#[test]
fn mostly_failing_cluster_fails_over_only_to_a_healthy_cluster() {
    let mut sim = server_with_partial_failures(&[("sin/sin-1", 3), ("sin/sin-2", 3)]);
    assert_eq!(slot_counts(&sim), [(vec![0, 0], false), (vec![64], true)]);
    let fra = sim.select_targets("fra", None).remove(0);
    sim.simulate_partial_failure(&fra, 3);
    assert_eq!(slot_counts(&sim), [(vec![64, 64], true), (vec![64], true)], "no cluster is better");
    sim.bring_down(&fra);
    assert_eq!(slot_counts(&sim)[0], (vec![64, 64], true), "the last working nodes stay in rotation");
}

#[test]
fn cluster_fails_over_as_soon_as_its_partial_failures_become_the_majority() {
    let mut sim = server_with_partial_failures(&[("sin/sin-1", 1), ("sin/sin-2", 1)]);
    sim.select_targets("sin", None).iter().for_each(|target| sim.simulate_partial_failure(target, 3));
    assert_eq!(slot_counts(&sim), [(vec![0, 0], false), (vec![64], true)]);
}

/// Gives each cluster a load in percent, and returns whether Singapore accepts its clients.
fn is_in_rotation_at(sim: &mut SimServer, loads: &[f64]) -> bool {
    let balance = |load: &f64| ClusterBalance {
        home_demand: *load,
        confirmed_demand: *load,
        assigned: *load,
        reported: 0.0,
        capacity: 100.0,
        price_ms: 0.0,
        shed_slots: 0,
        taken_slots: 0,
        is_load_known: true,
        has_shed_recently: false,
        role: BalanceRole::HomeOnly,
    };
    let adjustments = RankAdjustments {
        cluster_balances: loads.iter().map(balance).collect(),
        ..RankAdjustments::default()
    };
    sim.handle_event(PublisherEvent::Reranked(Arc::clone(&sim.snapshot.plan), Arc::new(adjustments)));
    slot_counts(sim)[0].1
}

#[test]
fn mostly_failing_cluster_does_not_flap_when_the_others_are_nearly_full() {
    let mut sim = server_with_partial_failures(&[("sin/sin-1", 3), ("sin/sin-2", 3)]);
    let loads = [88.0, 92.0, 105.0, 98.0, 92.0, 88.0, 92.0];
    assert_eq!(
        loads.map(|total| is_in_rotation_at(&mut sim, &[total / 2.0; 2])),
        [false, false, true, true, true, false, false]
    );
}

#[test]
fn clusters_of_other_services_add_neither_load_nor_capacity() {
    let edge = "[cluster.iad]\nplace = \"iad\"\ncheck = \"edge\"\nnode.iad-1 = [\"192.0.2.31\"]\n";
    let mut files = config_files(&format!("{CLUSTERS}{edge}"));
    let services = "service.ingest.clusters = [\"sin\", \"fra\"]\nservice.play.clusters = [\"iad\"]\n";
    files.insert("zones/live.example.com.toml", services);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim.select_targets("sin", None).iter().for_each(|target| sim.simulate_partial_failure(target, 3));
    assert!(!is_in_rotation_at(&mut sim, &[10.0, 10.0, 500.0]));
    assert!(is_in_rotation_at(&mut sim, &[60.0, 60.0, 0.0]));
}

#[test]
fn prediction_treats_partially_failing_nodes_as_the_server_does() {
    let sim = server_with_partial_failures(&[("sin/sin-2", 3)]);
    let is_first = |target: &ProbeTarget| &*target.spec.key.node == "sin-1";
    let predicted = sim.publisher().simulate_failure(is_first, sim.now);
    let mut actual = self::server_with_partial_failures(&[("sin/sin-2", 3)]);
    let first = actual.select_targets("sin/sin-1", None).remove(0);
    actual.bring_down(&first);
    let pool = |snapshot: &steerdns_core::authority::snapshot::Snapshot| {
        let pool = &snapshot.pools[0].pools[0];
        (pool.slots.to_vec(), pool.pool)
    };
    assert_eq!(pool(&predicted), pool(&actual.snapshot));
}

#[test]
fn partial_failure_survives_a_restart_and_clears_after_a_clean_minute() {
    let sim = server_with_partial_failures(&[("sin/sin-2", 1)]);
    let mut restarted = sim.restart_after(Duration::from_secs(5));
    let all = restarted.select_targets("all", None);
    all.iter().for_each(|target| restarted.record_success(target));
    assert_eq!(slot_counts(&restarted)[0].0, [64, 0]);
    let second = restarted.select_targets("sin/sin-2", None).remove(0);
    restarted.simulate_partial_failure(&second, 0);
    restarted.advance(Duration::from_secs(30));
    assert_eq!(slot_counts(&restarted)[0].0, [64, 64]);
}

#[test]
fn vote_on_a_partially_failing_node_is_compatible_with_earlier_releases() {
    for (failures_in_four, letter) in [(0, 'u'), (1, 'h'), (3, 'H')] {
        let sim = server_with_partial_failures(&[("fra", failures_in_four)]);
        let votes = sim.snapshot.pools[1].targets.iter().map(|state| state.vote).collect();
        let cluster_votes = ClusterVotes { targets_fingerprint: 1, votes, target_hashes: Vec::new() };
        assert_eq!(cluster_votes.encode(), format!("1 {letter}"));
    }
}
