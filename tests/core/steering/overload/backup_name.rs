//! Tests that a failover has the same course whether the displaced viewers use the service's name or its backup name.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::observability::alert::condition::AlertKind;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;

use super::deployment::{files_with_capacities, init_files};
use super::node::{Node, NodeModel};
use super::simulation::OverloadSimulation;
use super::{REFERENCE, SINGAPORE};
use crate::support::sim_server::MemoryFiles;

#[derive(Debug, PartialEq)]
struct Sample {
    loads: Vec<f64>,
    limits: Vec<Option<f64>>,
    alerts: Vec<AlertKind>,
    frozen_secs: f64,
}

/// Returns a sample for each second of an outage of Singapore.
fn compare_names(files: &MemoryFiles, model: NodeModel) -> Vec<Sample> {
    let plan = Arc::new(files.load().unwrap().plan);
    let [primary, backup] = [false, true].map(|uses_backup_name| {
        let mut sim = OverloadSimulation::new(&plan, &REFERENCE, 1, 0);
        sim.model = model;
        sim.stop(SINGAPORE, None);
        // Until the failure is detected, the backup name is meant to differ.
        sim.run_for(2.0);
        sim.uses_backup_name = uses_backup_name;
        sim.reports_load = true;
        let sample = |_| {
            sim.run_for(1.0);
            let snapshot = sim.snapshots().next().unwrap();
            let alerts = health_conditions(snapshot, sim.now, Duration::from_secs(9999)).unwrap();
            Sample {
                loads: sim.nodes.iter().map(Node::load).collect(),
                limits: snapshot.pools.iter().map(|pools| pools.client_limit()).collect(),
                alerts: alerts.iter().map(|alert| alert.identity.kind).collect(),
                frozen_secs: sim.outcome.frozen_secs,
            }
        };
        (0..240).map(sample).collect::<Vec<_>>()
    });
    for (second, (primary, backup)) in primary.iter().zip(&backup).enumerate() {
        assert_eq!(primary, backup, "{model:?}, after {second} s");
    }
    backup
}

#[test]
fn client_limits_protect_the_neighbor_under_both_names() {
    for model in [NodeModel::Gradual, NodeModel::Cliff] {
        let samples = compare_names(&init_files(&REFERENCE), model);
        assert!(samples.last().unwrap().limits.iter().any(Option::is_some), "{model:?}");
    }
}

#[test]
fn load_balancing_protects_the_neighbor_under_both_names() {
    let samples = compare_names(&files_with_capacities(&REFERENCE), NodeModel::AlwaysFast);
    let is_overloaded = |sample: &Sample| sample.alerts.contains(&AlertKind::ClusterOverloaded);
    assert!(
        samples[..60].iter().any(is_overloaded) && !is_overloaded(samples.last().unwrap()),
        "{:?}",
        samples.last()
    );
}
