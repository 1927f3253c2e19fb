//! Tests that alert conditions are reused while their cluster is unchanged, and never become stale.

use std::sync::Arc;
use std::time::Duration;

use crate::alerts::alert_conditions::{CLUSTERS, NOW, config_files};
use crate::support::sim_server::SimServer;
use steerdns_core::observability::alert::active::ActiveAlerts;
use steerdns_core::observability::alert::condition::batch::ConditionBatch;
use steerdns_core::observability::alert::condition::evaluate::probe_lag_condition;
use steerdns_core::observability::alert::condition::viewer_impact::ViewerImpactAnalyzer;

/// Starts a simulation in which one of the two nodes of cluster sin is down for IPv4.
fn start_with_failed_node() -> SimServer {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    fail_address(&mut sim, "sin/sin-1/192.0.2.11");
    sim
}

/// Brings down the node address that `selector` names, and advances 100 s.
fn fail_address(sim: &mut SimServer, selector: &str) {
    for target in sim.select_targets(selector, None) {
        sim.bring_down(&target);
    }
    sim.advance(Duration::from_secs(100));
}

/// Returns the non-empty batches of node conditions that `alerts` derives from the simulation's snapshot, after
/// checking that they equal those derived without a cache.
fn node_batches(alerts: &ActiveAlerts, sim: &SimServer) -> Vec<ConditionBatch> {
    let derive = |alerts: &ActiveAlerts| {
        alerts.health_conditions(&sim.snapshot, sim.now, NOW + sim.uptime()).unwrap().nodes
    };
    let batches = derive(alerts);
    assert_eq!(batches, derive(&ActiveAlerts::default()));
    batches.into_iter().filter(|batch| !batch.is_empty()).collect()
}

#[test]
fn failure_in_one_cluster_reuses_the_node_conditions_of_another() {
    let (alerts, mut sim) = (ActiveAlerts::default(), start_with_failed_node());
    let before = node_batches(&alerts, &sim);
    fail_address(&mut sim, "fra/fra-1/192.0.2.21");
    let after = node_batches(&alerts, &sim);
    assert_eq!((before.len(), after.len()), (1, 2));
    assert!(after.iter().any(|batch| Arc::ptr_eq(batch, &before[0])));
}

#[test]
fn node_conditions_follow_failures_overrides_and_reloads() {
    let (alerts, mut sim) = (ActiveAlerts::default(), start_with_failed_node());
    assert!(!node_batches(&alerts, &sim)[0][0].is_inhibited);
    fail_address(&mut sim, "sin/sin-2/192.0.2.12");
    assert!(node_batches(&alerts, &sim)[0][0].is_inhibited, "the whole cluster is down");
    sim.apply_override("drain", "sin/sin-1", None).unwrap();
    assert_eq!(node_batches(&alerts, &sim)[0].len(), 1);
    sim.reload(&config_files(&CLUSTERS.replace("asia", "apac"))).unwrap();
    let place = node_batches(&alerts, &sim)[0][0].place.clone().unwrap();
    assert_eq!(&*place.region.unwrap().key, "apac");
}

#[test]
fn problem_line_follows_conditions_from_outside_the_snapshot() {
    let (alerts, sim) = (ActiveAlerts::default(), start_with_failed_node());
    let snapshot = Arc::new(sim.snapshot.clone());
    let line = || {
        let line = alerts.problem_line(&snapshot, sim.now, NOW).unwrap();
        let analyzer = ViewerImpactAnalyzer::new(&snapshot);
        assert_eq!(line, alerts.summarize_problems(&analyzer, sim.now, NOW).one_line_summary());
        line
    };
    let first = line();
    assert_eq!(line(), first);
    alerts.set_external_conditions(vec![probe_lag_condition(Duration::from_secs(60), NOW).unwrap()]);
    assert_ne!(line(), first);
}
