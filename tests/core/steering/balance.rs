//! Tests load balancing against the exact optimum, with property tests, and over simulated days.
//! `STEERDNS_LONG=1` runs more topologies and more days.
#![allow(unreachable_pub, dead_code, reason = "shared with a benchmark and other tests")]

mod fixtures;
mod neighbors;
mod optimum;
mod relief;
mod simulation;

use std::time::Duration;

use crate::support::seeded_rng::SeededRng;
use fixtures::{TestCluster, TestList, TestTopology, random_fraction};
use proptest::prelude::*;
use simulation::BalanceSimulation;
use steerdns_core::steering::balance::balancer::LoadBalancer;
use steerdns_core::steering::balance::input::UtilizationReport;
use steerdns_core::steering::balance::settings::{BalanceConfig, LoadWatermarks};
use steerdns_core::topology::cluster::ClusterId;

const SECOND: Duration = Duration::from_secs(1);

fn is_long_run() -> bool {
    std::env::var_os("STEERDNS_LONG").is_some()
}

/// Returns settings that isolate the assignment logic: clusters may fill up completely, clients follow
/// immediately, and reports are exact. `assumed` is the assumed utilization.
fn ideal_settings(assumed: f64) -> BalanceConfig {
    BalanceConfig {
        watermarks: LoadWatermarks::new(1.0, 1.0).unwrap(),
        assumed_utilization: assumed,
        hold_time: SECOND,
        follow_time: SECOND,
        damping: Duration::from_millis(1),
        ..BalanceConfig::default()
    }
}

/// Steps the balancer with accurate load reports until no slot moves. Returns `false` if it does not
/// converge.
fn run_until_stable(topology: &mut TestTopology, balancer: &mut LoadBalancer, slot_demand: &[f64]) -> bool {
    for _ in 0..200 {
        let loads = topology.cluster_loads(balancer.table(), |list| slot_demand[list]);
        topology.report_loads(&loads);
        if topology.step_balancer(balancer, SECOND).moved_slots == 0
            && topology.step_balancer(balancer, SECOND).moved_slots == 0
        {
            return true;
        }
    }
    false
}

/// Returns two average costs per client, in ms: with the balancer's assignment, and with each client at its
/// first open cluster.
fn average_costs_ms(topology: &TestTopology, balancer: &LoadBalancer, slot_demand: &[f64]) -> (f64, f64) {
    let (mut cost, mut nearest) = (0.0, 0.0);
    for (list, slot_demand) in slot_demand.iter().enumerate() {
        for slot in 0..64 {
            let rank = topology.chosen_rank(balancer.table(), list, slot).unwrap();
            let first = (0..).find(|&rank| topology.is_open(list, rank, slot)).unwrap();
            cost += slot_demand * f64::from(topology.lists[list].costs_ms[rank]);
            nearest += slot_demand * f64::from(topology.lists[list].costs_ms[first]);
        }
    }
    let demand: f64 = slot_demand.iter().sum::<f64>() * 64.0;
    (cost / demand, nearest / demand)
}

#[test]
fn added_cost_is_near_optimal_and_overloads_are_rare() {
    let topology_count = if is_long_run() { 20_000 } else { 1_000 };
    let (mut gaps, mut added, mut outliers, mut unsettled) = (Vec::new(), Vec::new(), 0, 0);
    for seed in 0..topology_count {
        let mut rng = SeededRng::new(seed);
        let (lists, clusters) = (4 + rng.next_below(12), 3 + rng.next_below(4));
        let mut topology = TestTopology::random(&mut rng, lists, clusters, 10);
        let used = 0.3 + 0.6 * random_fraction(&mut rng);
        let per_weight = used * topology.total_capacity() / topology.total_weight();
        let slot_demand: Vec<f64> =
            topology.lists.iter().map(|list| list.weight * per_weight / 64.0).collect();
        let mut balancer = LoadBalancer::new(ideal_settings(used));
        let mut settles = run_until_stable(&mut topology, &mut balancer, &slot_demand);
        for failed in 0..1 + rng.next_below(2) {
            topology.set_cluster_up(failed, false);
            settles &= run_until_stable(&mut topology, &mut balancer, &slot_demand);
        }
        if !settles {
            unsettled += 1;
            continue;
        }
        let usable_capacity =
            |cluster: &TestCluster| if cluster.open_slots[0] == 0 { 0.0 } else { cluster.capacity };
        let capacities: Vec<f64> = topology.clusters.iter().map(usable_capacity).collect();
        let demands: Vec<f64> = slot_demand.iter().map(|slot_demand| slot_demand * 64.0).collect();
        let Some(optimal) = optimum::min_total_cost(&topology, &demands, &capacities) else { continue };
        let optimal = optimal / demands.iter().sum::<f64>();
        let (cost, nearest) = average_costs_ms(&topology, &balancer, &slot_demand);
        let loads = topology.cluster_loads(balancer.table(), |list| slot_demand[list]);
        let largest = slot_demand.iter().copied().fold(0.0, f64::max);
        for (load, capacity) in loads.iter().zip(&capacities) {
            // Rounding to slots explains an excess of 2% plus two slots. A larger one counts as an outlier.
            let over = load - capacity;
            let tolerance = 2.0 * largest + 0.02 * capacity;
            let worst_case = tolerance + 0.25 * demands.iter().sum::<f64>();
            assert!(over <= worst_case, "seed {seed}: load {load}, capacity {capacity}");
            outliers += u64::from(over > tolerance);
        }
        if optimal - nearest > 0.01 {
            gaps.push(cost - optimal);
            added.push(optimal - nearest);
        }
    }
    assert!(
        gaps.len() as u64 > topology_count / 4,
        "only {} topologies require overflow from the nearest cluster",
        gaps.len()
    );
    let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
    let (mean_gap, mean_added) = (mean(&gaps), mean(&added));
    gaps.sort_by(f64::total_cmp);
    let quantile = |fraction: f64| gaps[((gaps.len() - 1) as f64 * fraction) as usize];
    let (median, p95, max) = (quantile(0.5), quantile(0.95), quantile(1.0));
    println!(
        "{} topologies require overflow, which adds {mean_added:.2} ms per client at best; excess over the \
         optimum: mean {mean_gap:.2}, median {median:.2}, p95 {p95:.2}, max {max:.2}",
        gaps.len()
    );
    // When the topology is full to the last slot, some slots may keep moving, once per hold period.
    assert!(unsettled * 1000 <= topology_count, "{unsettled} topologies do not converge");
    // `run_until_stable` stops after two steps without a move, but the demand estimate may still be converging. In seed
    // 5362, it attributes load to the wrong list, so a cluster at 106% seems to fit. Further steps correct that.
    assert!(outliers * 1000 < topology_count, "{outliers} clusters exceed their capacity");
    // These viewers are spread like addresses, so allowing for a concentrated audience only adds cost here.
    assert!(median < 1.5 && p95 < 12.0 && mean_gap < 0.45 * mean_added, "{median} {p95} {mean_gap}");
}

/// Load statistics for a period of simulated time.
#[derive(Debug, Default)]
struct LoadStats {
    /// The number of steps in which a cluster exceeded its capacity, summed over clusters.
    overloads: usize,
    /// Like `overloads`, but as if all clients had followed the table immediately.
    table_overloads: usize,
    /// The highest utilization of any cluster.
    peak_utilization: f64,
    /// The largest capacity shortage.
    peak_shortage: f64,
}

/// Advances the simulation by `seconds` and returns the statistics for that period.
fn run_for(sim: &mut BalanceSimulation, seconds: u64) -> LoadStats {
    let mut stats = LoadStats::default();
    let end_secs = sim.now_secs + seconds;
    while sim.now_secs < end_secs {
        sim.step();
        let (loads, table_loads) = (sim.actual_loads(), sim.table_loads());
        for (index, cluster) in sim.topology.clusters.iter().enumerate() {
            stats.peak_utilization = stats.peak_utilization.max(loads[index] / cluster.capacity);
            stats.overloads += usize::from(loads[index] > cluster.capacity);
            stats.table_overloads += usize::from(table_loads[index] > cluster.capacity);
        }
        stats.peak_shortage = stats.peak_shortage.max(sim.last_summary.shortage);
    }
    stats
}

/// Returns a simulation of six clusters and forty ranked lists that has already run for 15 minutes.
fn warmed_up_sim(seed: u64, used: f64, night_ratio: f64) -> BalanceSimulation {
    let topology = TestTopology::random(&mut SeededRng::new(seed), 40, 6, 0);
    let mut sim = BalanceSimulation::new(topology, BalanceConfig::default(), used, night_ratio, 20.0);
    run_for(&mut sim, 900);
    sim
}

#[test]
fn daily_cycle_overloads_no_cluster_and_respects_the_hold() {
    let (topology_count, days) = if is_long_run() { (4, 2) } else { (1, 1) };
    let mut voluntary_moves = 0;
    for seed in 0..topology_count {
        let mut sim = warmed_up_sim(seed, 0.85, 0.3);
        sim.step_secs = if is_long_run() { 1 } else { 10 };
        let stats = run_for(&mut sim, days * 86_400);
        println!("seed {seed}: {stats:?}, {} voluntary moves", sim.voluntary_moves);
        assert_eq!(
            (sim.hold_violations, stats.overloads, stats.table_overloads),
            (0, 0, 0),
            "seed {seed}: {stats:?}"
        );
        voluntary_moves += sim.voluntary_moves;
    }
    assert!(voluntary_moves > 0, "the daily cycle should move some clients");
}

#[test]
fn cable_cut_causes_no_overload_within_capacity_and_clients_return_after_repair() {
    let mut fitting = 0;
    for seed in 0..if is_long_run() { 40 } else { 5 } {
        let mut sim = warmed_up_sim(seed, 0.55, 0.9);
        sim.topology.set_cluster_up(0, false);
        sim.topology.set_cluster_up(1, false);
        let (cut, later) = (run_for(&mut sim, 300), run_for(&mut sim, 600));
        let capacity: f64 = sim.topology.clusters[2..].iter().map(|cluster| cluster.capacity).sum();
        let used = sim.actual_loads().iter().sum::<f64>() / capacity;
        println!("seed {seed}: {used:.2} of the remaining capacity used; {cut:?}, then {later:?}");
        assert_eq!(sim.hold_violations, 0, "seed {seed}");
        if used < 0.93 {
            fitting += 1;
            assert_eq!(later.overloads, 0, "seed {seed}: {later:?}");
        }
        (0..2).for_each(|cluster| sim.topology.set_cluster_up(cluster, true));
        run_for(&mut sim, 900);
        let shed_slots: u32 = sim.last_summary.clusters[..2].iter().map(|share| share.shed_slots).sum();
        let full = sim.last_summary.clusters[..2].iter().any(|share| share.assigned > 0.75 * share.capacity);
        assert!(shed_slots == 0 || full, "seed {seed}: {shed_slots} slots have not returned");
    }
    assert!(fitting > 2, "{fitting}");
}

#[test]
fn flapping_cluster_causes_at_most_one_voluntary_move_per_slot_and_hold() {
    let mut sim = warmed_up_sim(5, 0.6, 0.9);
    for round in 0..60 {
        sim.topology.set_cluster_up(round % 2, round % 4 < 2);
        run_for(&mut sim, 25);
    }
    assert_eq!(sim.hold_violations, 0);
    assert!(sim.voluntary_moves > 0, "clients should return between failures");
}

#[test]
fn false_load_reports_overload_no_other_cluster() {
    for (false_load, retained) in [(10.0, 0.0), (3.0, 0.0), (0.0, 0.99)] {
        let mut sim = warmed_up_sim(3, 0.5, 0.9);
        let baseline = sim.table_loads()[2];
        sim.false_loads[2] = Some(false_load);
        let first = run_for(&mut sim, 10);
        let initial_share = sim.table_loads()[2] / baseline;
        let stats = run_for(&mut sim, 1800);
        let final_share = sim.table_loads()[2] / baseline;
        println!(
            "false report {false_load}: retains {initial_share:.2} of its load at first, {final_share:.2} in the \
             end; {first:?} {stats:?}"
        );
        assert!(initial_share > 0.8 && final_share > retained, "{false_load}: {initial_share} {final_share}");
        assert_eq!(
            (first.overloads, stats.overloads, sim.hold_violations),
            (0, 0, 0),
            "{false_load}: {stats:?}"
        );
    }
}

#[test]
fn balancer_recovers_soon_after_half_an_hour_of_false_reports() {
    for false_load in [10.0, 3.0, 0.0] {
        let mut sim = warmed_up_sim(3, 0.5, 0.9);
        let baseline = sim.table_loads()[2];
        sim.false_loads[2] = Some(false_load);
        run_for(&mut sim, 1800);
        sim.false_loads[2] = None;
        let soon = run_for(&mut sim, 600);
        let later = run_for(&mut sim, 600);
        let final_share = sim.table_loads()[2] / baseline;
        println!(
            "after 30 minutes of reporting {false_load}: {soon:?}, {later:?}, {final_share:.2} of its load"
        );
        assert_eq!((soon.overloads, later.overloads, sim.hold_violations), (0, 0, 0), "{false_load}");
        assert_eq!(later.peak_shortage, 0.0, "{false_load}: expected no capacity shortage");
        assert!(final_share > 0.97, "{false_load}: {final_share}");
    }
}

#[test]
fn flapping_node_causes_at_most_one_voluntary_move_per_slot_and_hold() {
    let mut sim = warmed_up_sim(7, 0.6, 0.9);
    let mut over = 0;
    for round in 0..80 {
        // Alternate between half of the cluster and all of it being up.
        sim.topology.clusters[1].up_fraction = if round % 2 == 0 { 0.5 } else { 1.0 };
        let stats = run_for(&mut sim, if round % 8 == 0 { 200 } else { 25 });
        over += stats.table_overloads;
    }
    sim.topology.clusters[1].up_fraction = 1.0;
    run_for(&mut sim, 900);
    println!("{} voluntary moves, {over} seconds over capacity", sim.voluntary_moves);
    assert_eq!(sim.hold_violations, 0);
    let shed_slots: u32 = sim.last_summary.clusters.iter().map(|share| share.shed_slots).sum();
    assert!(
        shed_slots == 0
            || sim.last_summary.clusters.iter().any(|share| share.assigned > 0.75 * share.capacity),
        "{shed_slots}"
    );
}

#[test]
fn single_outlier_report_moves_few_clients_and_they_return() {
    let mut sim = warmed_up_sim(4, 0.6, 0.9);
    let baseline = sim.table_loads();
    sim.false_loads[1] = Some(9.9);
    run_for(&mut sim, 10);
    sim.false_loads[1] = None;
    let after_outlier = sim.table_loads()[1];
    run_for(&mut sim, 900);
    let after = sim.table_loads()[1];
    println!("{after_outlier} of {} after one report; {after} in the end", baseline[1]);
    assert!(after_outlier > 0.75 * baseline[1], "{after_outlier} of {}", baseline[1]);
    assert!(after > 0.97 * baseline[1], "{after} of {}", baseline[1]);
}

#[test]
fn slow_clients_cause_inaccuracy_but_no_oscillation() {
    // Clients stay connected ten times as long as the settings assume.
    let topology = TestTopology::random(&mut SeededRng::new(6), 40, 6, 0);
    let mut sim = BalanceSimulation::new(topology, BalanceConfig::default(), 0.8, 0.9, 300.0);
    run_for(&mut sim, 3600);
    let before = sim.voluntary_moves;
    sim.peaks.iter_mut().zip(&sim.topology.lists).for_each(|(peak, list)| {
        *peak *= if list.clusters[0].0 == 1 { 1.6 } else { 1.0 };
    });
    run_for(&mut sim, 3600);
    let settled = sim.voluntary_moves;
    let stats = run_for(&mut sim, 3600);
    println!(
        "{} moves after the surge, {} in the next hour; {stats:?}",
        settled - before,
        sim.voluntary_moves - settled
    );
    assert_eq!((stats.overloads, sim.hold_violations), (0, 0), "{stats:?}");
    assert!(sim.voluntary_moves - settled <= (settled - before) / 2, "the assignment oscillates");
}

/// A cluster's input for one step: capacity, slot mask, a mode that selects the open pools and the report's
/// age, and the reported load.
type ClusterInput = (f64, u64, u8, Option<f64>);

fn arb_cluster_input() -> impl Strategy<Value = ClusterInput> {
    (
        1.0..50.0f64,
        any::<u64>(),
        0..6u8,
        prop::option::of(prop_oneof![0.0..3.0f64, Just(f64::NAN), Just(-1.0), Just(1e9)]),
    )
}

/// Applies one step's inputs to the clusters of a topology with two pool kinds.
fn apply_inputs(topology: &mut TestTopology, inputs: &[ClusterInput]) {
    for (cluster, &(capacity, mask, mode, used)) in topology.clusters.iter_mut().zip(inputs) {
        cluster.capacity = capacity;
        cluster.open_slots = match mode {
            0 => vec![0, 0],
            1 => vec![mask, u64::MAX],
            2 => vec![u64::MAX, 0],
            _ => vec![u64::MAX, u64::MAX],
        };
        cluster.report = used
            .map(|used| UtilizationReport { utilization: used, age: Duration::from_secs(u64::from(mode)) });
    }
}

/// Returns a random topology in which every second list uses pool kind 1.
fn topology_with_two_pool_kinds(seed: u64, lists: usize, clusters: usize) -> TestTopology {
    let mut topology = TestTopology::random(&mut SeededRng::new(seed), lists, clusters, 30);
    topology.lists.iter_mut().skip(1).step_by(2).for_each(|list| list.kind = 1);
    topology
}

proptest! {
    #![proptest_config(crate::support::proptest_config(64))]

    // For any input, the table either names an open cluster or leaves the slot in its default order. Two
    // balancers with the same input agree.
    #[test]
    fn table_names_only_open_clusters_and_is_deterministic(
        seed in any::<u64>(),
        lists in 1..12usize,
        steps in prop::collection::vec((prop::collection::vec(arb_cluster_input(), 5), 0..100_000u64), 1..12),
    ) {
        let mut topology = topology_with_two_pool_kinds(seed, lists, 5);
        let (mut one, mut other) = (LoadBalancer::new(BalanceConfig::default()), LoadBalancer::new(BalanceConfig::default()));
        for (inputs, elapsed_ms) in steps {
            apply_inputs(&mut topology, &inputs);
            let elapsed = Duration::from_millis(elapsed_ms);
            let summary = topology.step_balancer(&mut one, elapsed);
            prop_assert_eq!(&summary, &topology.step_balancer(&mut other, elapsed));
            prop_assert_eq!(one.table(), other.table());
            prop_assert!(summary.shortage.is_finite());
            for list in 0..lists {
                for slot in 0..64 {
                    let first = usize::from(one.table().start_rank(list, slot));
                    if let Some(chosen) = topology.chosen_rank(one.table(), list, slot).filter(|_| first != 0) {
                        prop_assert_eq!(chosen, first, "list {} slot {}", list, slot);
                    }
                }
            }
        }
    }

    // Without load reports, clients whose first cluster is open never move, no matter which other clusters
    // fail or how full it gets.
    #[test]
    fn without_reports_only_clients_of_failed_clusters_move(
        seed in any::<u64>(),
        up_states in prop::collection::vec(prop::collection::vec(any::<bool>(), 6), 1..6),
    ) {
        let mut topology = TestTopology::random(&mut SeededRng::new(seed), 12, 6, 20);
        let mut balancer = LoadBalancer::new(BalanceConfig::default());
        let interval = Duration::from_secs(120);
        for up in up_states {
            let before = balancer.table().clone();
            up.iter().enumerate().for_each(|(cluster, &is_up)| topology.set_cluster_up(cluster, is_up));
            topology.step_balancer(&mut balancer, interval);
            for list in 0..12 {
                for slot in 0..64 {
                    if topology.is_open(list, 0, slot) && before.start_rank(list, slot) == 0 {
                        prop_assert_eq!(balancer.table().start_rank(list, slot), 0);
                    }
                }
            }
        }
        // Once all clusters have recovered, all clients return.
        (0..6).for_each(|cluster| topology.set_cluster_up(cluster, true));
        topology.step_balancer(&mut balancer, interval);
        prop_assert_eq!(balancer.table().count_modified_lists(), 0);
    }
}

/// An excess is shed in small slots until a large one fits, so the result depends on the steps in which the demand grew.
/// The tolerance is therefore measured in the largest slots, and about one topology in 300 needs more than two.
#[test]
fn slots_shed_at_lower_load_are_also_shed_at_higher_load() {
    let mut rng = SeededRng::new(1);
    let mut outliers = Vec::new();
    for seed in 0..200 {
        let less = 0.9 + 0.7 * random_fraction(&mut rng);
        let few = shed_slot_masks(seed, less);
        let many = shed_slot_masks(seed, less + 0.5 * random_fraction(&mut rng));

        let lists = TestTopology::random(&mut SeededRng::new(seed), 10, 3, 0).lists;
        let largest_slot = lists.iter().map(|list| list.weight).fold(0.0, f64::max);
        let mut returned = 0.0;
        for ((few, many), list) in few.iter().zip(&many).zip(&lists) {
            returned += f64::from((few & !many).count_ones()) * list.weight / largest_slot;
        }
        assert!(returned <= 5.0, "seed {seed}: {returned} slots came back: {few:x?}, {many:x?}");
        if returned > 2.0 {
            outliers.push(seed);
        }
    }
    assert!(outliers.len() <= 2, "{outliers:?}");
}

/// Returns a mask of the shed slots for each list, when demand on cluster 0 has grown to `used` times its
/// capacity and the others have spare capacity. It grows slowly, because a cluster that stays full moves slots of all lists.
fn shed_slot_masks(seed: u64, used: f64) -> Vec<u64> {
    let mut topology = TestTopology::random(&mut SeededRng::new(seed), 10, 3, 0);
    let hot: f64 = topology.lists.iter().filter(|list| list.clusters[0].0 == 0).map(|list| list.weight).sum();
    let capacity = [hot.max(1.0) / used, 1000.0, 1000.0];
    topology.clusters.iter_mut().zip(capacity).for_each(|(cluster, capacity)| cluster.capacity = capacity);
    // Demand is proportional to weight.
    let mut balancer = LoadBalancer::new(ideal_settings(topology.total_weight() / topology.total_capacity()));
    for step in 0..200 {
        let growth = (0.4 + f64::from(step) / 250.0).min(1.0);
        let loads =
            topology.cluster_loads(balancer.table(), |list| growth * topology.lists[list].weight / 64.0);
        topology.report_loads(&loads);
        topology.step_balancer(&mut balancer, SECOND);
    }
    let is_shed = |list: usize, slot: u8| balancer.table().start_rank(list, slot) != 0;
    let shed_slots = |list| (0..64).filter(|&slot| is_shed(list, slot)).fold(0, |all, slot| all | 1 << slot);
    (0..10).map(shed_slots).collect()
}

/// Returns a random topology whose true load may be far from the assumed load, whether each cluster reports
/// its load, and each list's demand per slot.
///
/// A cluster reports with a probability of `reporting_percent`. The first cluster never does, because the
/// test takes it down.
fn partly_reporting_topology(seed: u64, reporting_percent: usize) -> (TestTopology, Vec<bool>, Vec<f64>) {
    let mut rng = SeededRng::new(seed);
    let (lists, clusters) = (4 + rng.next_below(12), 3 + rng.next_below(4));
    let topology = TestTopology::random(&mut rng, lists, clusters, 10);
    let reports = (0..clusters).map(|index| rng.next_bool(reporting_percent) && index > 0).collect();
    let utilization = 0.1 + 0.8 * random_fraction(&mut rng);
    let slot_demand = topology
        .lists
        .iter()
        .map(|list| utilization * (0.2 + random_fraction(&mut rng)) * list.weight / 64.0)
        .collect();
    (topology, reports, slot_demand)
}

/// Makes the clusters marked in `reports` report the load that the table assigns to them. The others report
/// nothing.
fn report_selected_loads(
    topology: &mut TestTopology,
    balancer: &LoadBalancer,
    reports: &[bool],
    slot_demand: &[f64],
) {
    let loads = topology.cluster_loads(balancer.table(), |list| slot_demand[list]);
    topology.report_loads(&loads);
    topology
        .clusters
        .iter_mut()
        .zip(reports)
        .filter(|(_, is_reporting)| !**is_reporting)
        .for_each(|(cluster, _)| cluster.report = None);
}

#[test]
fn assumed_load_alone_does_not_reroute_clients_when_a_cluster_fails() {
    let (mut fitting, mut full) = (0, 0);
    for (reporting_percent, seeds) in [(0, 0..200), (50, 200..400)] {
        for seed in seeds {
            let (mut topology, reports, slot_demand) = partly_reporting_topology(seed, reporting_percent);
            let mut balancer = LoadBalancer::new(BalanceConfig::default());
            let unbalanced = LoadBalancer::new(BalanceConfig::default());
            let used = |topology: &TestTopology, table: &LoadBalancer| -> Vec<f64> {
                let loads = topology.cluster_loads(table.table(), |list| slot_demand[list]);
                loads.iter().zip(&topology.clusters).map(|(load, cluster)| load / cluster.capacity).collect()
            };
            let mut fits = true;
            for step in 0..120 {
                if step == 30 {
                    topology.set_cluster_up(0, false);
                }
                report_selected_loads(&mut topology, &balancer, &reports, &slot_demand);
                topology.step_balancer(&mut balancer, 10 * SECOND);
                // A balancer that has never stepped has an empty table, which gives the default order.
                let (unbalanced, now) = (used(&topology, &unbalanced), used(&topology, &balancer));
                fits &=
                    unbalanced.iter().zip(&reports).all(|(used, is_reporting)| !is_reporting || *used <= 0.8);
                if reporting_percent == 0 || fits {
                    assert_eq!(now, unbalanced, "seed {seed} after {step}0s");
                }
                fitting += usize::from(step == 119 && fits);
                full += usize::from(step == 119 && unbalanced.iter().any(|used| *used > 0.95));
            }
        }
    }
    assert!(fitting > 300 && full > 10, "{fitting} topologies fit, {full} do not");
}

#[test]
fn failed_region_does_not_overload_its_neighbor() {
    // gdnsd#126: the middle of three clusters fails. The left one is nearest to its clients, but cannot take
    // them all.
    let list = |order: [u16; 3], costs: [f32; 3], weight: f64| TestList {
        clusters: order.map(ClusterId).into(),
        costs_ms: costs.into(),
        weight,
        kind: 0,
    };
    let lists = vec![
        list([0, 1, 2], [5.0, 20.0, 80.0], 60.0),
        list([1, 0, 2], [5.0, 20.0, 25.0], 60.0),
        list([1, 0, 2], [5.0, 20.0, 90.0], 20.0),
        list([2, 1, 0], [5.0, 25.0, 80.0], 60.0),
    ];
    let cluster = TestCluster { capacity: 120.0, up_fraction: 1.0, open_slots: vec![u64::MAX], report: None };
    let mut topology = TestTopology { points: Vec::new(), lists, clusters: vec![cluster; 3] };
    let mut balancer = LoadBalancer::new(BalanceConfig::default());
    for _ in 0..300 {
        topology.report_loads(&[60.0, 80.0, 60.0]);
        assert_eq!(topology.step_balancer(&mut balancer, SECOND).moved_slots, 0);
    }
    topology.set_cluster_up(1, false);
    let summary = topology.step_balancer(&mut balancer, SECOND);
    let assigned: Vec<f64> = summary.clusters.iter().map(|share| share.assigned).collect();
    // Without balancing, the left cluster would have a load of 140 and a capacity of 120.
    assert!(assigned[0] <= 0.95 * 120.0 && assigned[1] == 0.0 && assigned[2] <= 0.95 * 120.0, "{assigned:?}");
    assert_eq!(summary.shortage, 0.0);
    let shed_slots = |list: usize, rank: u8| {
        (0..64).filter(|&slot| balancer.table().start_rank(list, slot) == rank).count()
    };
    assert_eq!(shed_slots(2, 1), shed_slots(1, 1), "either list may have the whole audience");
    assert!(shed_slots(1, 2) > 20, "{}", shed_slots(1, 2));
    assert_eq!(
        (balancer.table().start_ranks(0), balancer.table().start_ranks(3)),
        (None, None),
        "no other clients should move"
    );
}

#[test]
fn simultaneous_failovers_compete_only_for_a_common_neighbor() {
    // Clusters 0 and 1 fail. The clients of 0 are near 2, and most of those of 1 are near `neighbor`.
    for (neighbor, distant, expected_slots) in [(3, 2, 64..=64), (2, 3, 16..=56)] {
        let orders = [[0, 2, 3, 1], [1, neighbor, distant, 0], [1, 2, 3, 0], [2, 0, 1, 3], [3, 1, 0, 2]];
        let lists = orders.into_iter().zip([10.0, 238.0, 2.0, 20.0, 160.0]).map(|(order, weight)| TestList {
            clusters: order.map(ClusterId).into(),
            costs_ms: vec![5.0, 15.0, 150.0, 160.0],
            weight,
            kind: 0,
        });
        let clusters = [20.0, 400.0, 60.0, 800.0].map(|capacity| TestCluster {
            capacity,
            up_fraction: 1.0,
            open_slots: vec![u64::MAX],
            report: None,
        });
        let mut topology =
            TestTopology { points: Vec::new(), lists: lists.collect(), clusters: clusters.into() };
        let mut balancer = LoadBalancer::new(BalanceConfig::default());
        for _ in 0..300 {
            topology.report_loads(&[10.0, 240.0, 20.0, 160.0]);
            topology.step_balancer(&mut balancer, SECOND);
        }

        topology.set_cluster_up(0, false);
        topology.set_cluster_up(1, false);
        let summary = topology.step_balancer(&mut balancer, SECOND);
        let near_slots = (0..64).filter(|&slot| balancer.table().start_rank(0, slot) <= 1).count();
        assert!(expected_slots.contains(&near_slots), "{neighbor}: {near_slots}");
        assert!(summary.clusters[2].assigned <= 0.9 * 60.0, "{neighbor}");
    }
}

#[test]
fn capacity_shortage_is_spread_evenly_across_clusters() {
    let mut topology = TestTopology::random(&mut SeededRng::new(11), 60, 6, 0);
    let per_weight = 0.9 * topology.total_capacity() / topology.total_weight();
    let slot_demand: Vec<f64> = topology.lists.iter().map(|list| list.weight * per_weight / 64.0).collect();
    let mut balancer =
        LoadBalancer::new(BalanceConfig { assumed_utilization: 0.9, ..BalanceConfig::default() });
    (0..2).for_each(|cluster| topology.set_cluster_up(cluster, false));
    let mut short = 0.0;
    for _ in 0..900 {
        let loads = topology.cluster_loads(balancer.table(), |list| slot_demand[list]);
        topology.report_loads(&loads);
        short = topology.step_balancer(&mut balancer, SECOND).shortage;
    }
    let loads = topology.cluster_loads(balancer.table(), |list| slot_demand[list]);
    let used: Vec<f64> =
        loads.iter().zip(&topology.clusters).map(|(load, cluster)| load / cluster.capacity).collect();
    let demand: f64 = slot_demand.iter().sum::<f64>() * 64.0;
    let capacity: f64 = topology.clusters[2..].iter().map(|cluster| cluster.capacity).sum();
    assert!(demand > capacity, "demand should exceed capacity");
    let (min, max) =
        (used[2..].iter().copied().fold(9.0, f64::min), used.iter().copied().fold(0.0, f64::max));
    assert!(max - min < 0.08 * max, "{used:?}");
    assert!((short - (demand - capacity)).abs() < 0.03 * capacity, "{short} {demand} {capacity}");
}
