//! Benchmarks one load-balancing step, in ms. The default is 10,000 ranked lists of 100 clusters: `cargo
//! bench --bench balance [lists] [clusters]`.
#![allow(clippy::unwrap_used, reason = "allowed in benchmarks")]
#![allow(unreachable_pub, dead_code, reason = "the tests use the remaining fixtures")]

#[path = "../tests/core/steering/balance/fixtures.rs"]
mod fixtures;
#[path = "../tests/support/mod.rs"]
mod support;

use std::time::{Duration, Instant};

use fixtures::TestTopology;
use steerdns_core::steering::balance::balancer::LoadBalancer;
use steerdns_core::steering::balance::output::BalanceSummary;
use steerdns_core::steering::balance::settings::BalanceConfig;
use support::seeded_rng::SeededRng;

fn main() {
    let mut sizes = std::env::args().skip(1).filter_map(|arg| arg.parse().ok());
    let (lists, clusters) = (sizes.next().unwrap_or(10_000), sizes.next().unwrap_or(100));
    println!(
        "{lists} lists of {clusters} clusters; ms a step: first, median and most of 60; slots moved; clusters short; ms added for each client"
    );
    for utilization in [0.4, 0.6, 0.8, 1.0] {
        for down_count in [0, 1, clusters / 10, clusters / 3] {
            run_case(lists, clusters, utilization, down_count);
        }
    }
}

/// Measures 60 steps at the given utilization and prints one row. If `down_count` is not 0, the balancer
/// first converges, and then that many clusters fail.
fn run_case(lists: usize, clusters: usize, utilization: f64, down_count: usize) {
    let mut model = TestTopology::random(&mut SeededRng::new(7), lists, clusters, 0);
    let load_per_weight = utilization * model.total_capacity() / model.total_weight();
    let slot_load: Vec<f64> = model.lists.iter().map(|list| list.weight * load_per_weight / 64.0).collect();
    let mut balance =
        LoadBalancer::new(BalanceConfig { assumed_utilization: utilization, ..BalanceConfig::default() });
    let mut step_ms = Vec::new();
    let (mut moved, mut overloaded) = (0, 0);
    if down_count > 0 {
        for _ in 0..240 {
            timed_step(&mut model, &mut balance, &slot_load);
        }
        // Fail the westernmost clusters.
        let mut by_longitude: Vec<usize> = (0..clusters).collect();
        by_longitude.sort_by(|a, b| model.points[*a][0].total_cmp(&model.points[*b][0]));
        by_longitude[..down_count].iter().for_each(|&cluster| model.set_cluster_up(cluster, false));
    }
    for _ in 0..60 {
        let (time, summary) = timed_step(&mut model, &mut balance, &slot_load);
        step_ms.push(time.as_secs_f64() * 1e3);
        moved += summary.moved_slots;
        overloaded = summary.clusters.iter().filter(|share| share.assigned > share.capacity * 1.001).count();
    }
    let (mut added_ms, mut total_load) = (0.0, 0.0);
    for (list, slot_load) in slot_load.iter().enumerate() {
        for slot in 0..64 {
            let first = (0..clusters).find(|&rank| model.is_open(list, rank, slot)).unwrap();
            let rank = model.chosen_rank(balance.table(), list, slot).unwrap();
            let costs = &model.lists[list].costs_ms;
            added_ms += slot_load * f64::from(costs[rank] - costs[first]);
            total_load += slot_load;
        }
    }
    let first = step_ms[0];
    step_ms.sort_by(f64::total_cmp);
    println!(
        "{:3.0} % used, {down_count:3} dead: {first:7.2} {:7.2} {:7.2}; {moved:7} {overloaded:3} {:6.2}",
        utilization * 100.0,
        step_ms[30],
        step_ms[59],
        added_ms / total_load
    );
}

/// Reports the current loads and runs one balancing step. Returns its duration and summary.
fn timed_step(
    model: &mut TestTopology,
    balance: &mut LoadBalancer,
    slot_load: &[f64],
) -> (Duration, BalanceSummary) {
    let loads = model.cluster_loads(balance.table(), |list| slot_load[list]);
    model.report_loads(&loads);
    model.with_input(|input| {
        let start = Instant::now();
        let summary = balance.step(input, Duration::from_secs(1));
        balance.choose_seconds(input, Duration::from_secs(1));
        (start.elapsed(), summary)
    })
}
