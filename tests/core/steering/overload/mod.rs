//! Tests that a failover does not overload the clusters that survive. `-- --nocapture` prints the figures in
//! benches/README.md, and `STEERDNS_LONG=1` runs ten times as many seeds.

mod backup_name;
mod limits;
mod ordinary;
mod simulation;

use std::sync::Arc;

use self::simulation::{
    ClusterSize, NodeModel, Outcome, OverloadSimulation, SITES, files_with_private_viewers_and_lab,
    init_files,
};
use crate::support::seeded_rng::SeededRng;

const SINGAPORE: usize = 0;
const JAKARTA: usize = 1;
/// Jakarta is the nearest cluster to Singapore and too small for its viewers. Mumbai has room for everyone.
const REFERENCE: [ClusterSize; 3] = [
    ClusterSize { nodes: 2, capacity: 200, viewers: 180 },
    ClusterSize { nodes: 2, capacity: 50, viewers: 40 },
    ClusterSize { nodes: 2, capacity: 400, viewers: 100 },
];
const OUTAGE_SECS: f64 = 240.0;

fn seed_count(usual: u64) -> u64 {
    if std::env::var("STEERDNS_LONG").as_deref() == Ok("1") { 10 * usual } else { usual }
}

/// Runs `scenario` on the reference clusters with several seeds. Prints and returns the mean of the seconds
/// frozen, and the largest number of overloads.
fn run_reference(title: &str, nameservers: usize, scenario: impl Fn(&mut OverloadSimulation)) -> (f64, u32) {
    let plan = Arc::new(init_files(&REFERENCE).load().unwrap().plan);
    let outcomes = (0..seed_count(2)).map(|seed| {
        let mut sim = OverloadSimulation::new(&plan, &REFERENCE, nameservers, seed);
        scenario(&mut sim);
        sim.outcome()
    });
    summarize(title, &outcomes.collect::<Vec<_>>())
}

fn summarize(title: &str, outcomes: &[Outcome]) -> (f64, u32) {
    let mean = |value: fn(&Outcome) -> f64| outcomes.iter().map(value).sum::<f64>() / outcomes.len() as f64;
    let frozen_secs = mean(|outcome| outcome.frozen_secs);
    let max_overloads = outcomes.iter().map(|outcome| outcome.overloads).max().unwrap();
    println!(
        "{title}: {frozen_secs:.1} s frozen (at most {:.1}) for {:.0} viewers, {:.1} overloads (at most \
         {max_overloads}), {} runs",
        outcomes.iter().map(|outcome| outcome.frozen_secs).fold(0.0, f64::max),
        mean(|outcome| outcome.affected_viewers as f64),
        mean(|outcome| outcome.overloads.into()),
        outcomes.len(),
    );
    (frozen_secs, max_overloads)
}

fn lose_singapore(sim: &mut OverloadSimulation) {
    sim.stop(SINGAPORE, None);
    sim.run_for(OUTAGE_SECS);
}

#[test]
fn small_neighbor_is_not_overloaded_again_and_again() {
    let (frozen_secs, overloads) = run_reference("Singapore dies", 1, lose_singapore);
    assert!(frozen_secs <= 12.0 && overloads <= 3);
}

#[test]
fn fleet_of_three_protects_the_small_neighbor() {
    let (frozen_secs, overloads) = run_reference("Singapore dies, fleet of three", 3, lose_singapore);
    assert!(frozen_secs <= 12.0 && overloads <= 3);
}

#[test]
fn neighbor_that_fails_without_slowing_down_is_overloaded_less_and_less_often() {
    let (frozen_secs, overloads) = run_reference("Singapore dies, nodes fail abruptly", 1, |sim| {
        sim.model = NodeModel::Cliff;
        lose_singapore(sim);
    });
    assert!(frozen_secs <= 20.0 && overloads <= 10);
}

#[test]
fn private_viewers_overload_a_neighbor_no_more_often_than_public_ones() {
    let [private, public] =
        [files_with_private_viewers_and_lab(&REFERENCE), init_files(&REFERENCE)].map(|files| {
            let mut sim = OverloadSimulation::new(&Arc::new(files.load().unwrap().plan), &REFERENCE, 1, 0);
            sim.model = NodeModel::Cliff;
            lose_singapore(&mut sim);
            sim.reset_outcome();
            sim.run_for(900.0);
            sim.outcome().overloads
        });
    assert!(private <= public + 1, "{private} overloads instead of {public}");
}

#[test]
fn busy_node_keeps_the_viewers_of_its_crashed_neighbor() {
    let (frozen_secs, overloads) = run_reference("one Singapore node dies", 1, |sim| {
        sim.stop(SINGAPORE, Some(0));
        sim.run_for(OUTAGE_SECS);
    });
    assert!(frozen_secs <= 1.5 && overloads == 0);
}

#[test]
fn viewers_return_to_cold_caches_without_overloading_them() {
    let plan = Arc::new(init_files(&REFERENCE).load().unwrap().plan);
    let mut return_secs = Vec::new();
    let outcomes = (0..seed_count(2)).map(|seed| {
        let mut sim = OverloadSimulation::new(&plan, &REFERENCE, 1, seed);
        lose_singapore(&mut sim);
        sim.reset_outcome();
        sim.start_with_cold_caches(SINGAPORE);
        return_secs.push((1..600).find(|_| {
            sim.run_for(1.0);
            sim.share_at_home(SINGAPORE) == 1.0 && sim.share_at_home(JAKARTA) == 1.0
        }));
        sim.run_for(30.0);
        sim.outcome()
    });
    let (_, overloads) = summarize("failback onto cold caches", &outcomes.collect::<Vec<_>>());
    println!("all viewers are back after at most {:?} s", return_secs.iter().max());
    assert_eq!(overloads, 0);
    assert!(return_secs.iter().all(|secs| secs.is_some_and(|secs| secs <= 240)), "{return_secs:?}");
}

#[test]
fn rolling_restart_moves_no_viewer_to_another_cluster() {
    for nameservers in [1, 3] {
        let (_, overloads) = run_reference("two rolling restarts", nameservers, |sim| {
            for node in [0, 1, 0, 1] {
                sim.stop(SINGAPORE, Some(node));
                sim.run_for(4.0);
                sim.start(SINGAPORE, Some(node));
                sim.run_for(12.0);
                assert_eq!(sim.share_at_home(SINGAPORE), 1.0);
            }
        });
        assert_eq!(overloads, 0);
    }
}

/// Returns three to six clusters at 20 to 55% load. Without the first one, the others are at most 70% full.
fn random_clusters(rng: &mut SeededRng) -> Vec<ClusterSize> {
    loop {
        let clusters = (0..3 + rng.next_below(SITES.len() - 2)).map(|_| {
            let (nodes, capacity) = (1 + rng.next_below(4), 40 + rng.next_below(120));
            ClusterSize { nodes, capacity, viewers: nodes * capacity * (20 + rng.next_below(36)) / 100 }
        });
        let clusters: Vec<ClusterSize> = clusters.collect();
        let viewers: usize = clusters.iter().map(|cluster| cluster.viewers).sum();
        let capacity: usize = clusters[1..].iter().map(|cluster| cluster.nodes * cluster.capacity).sum();
        let neighbor = clusters[JAKARTA];
        // Only topologies in which the nearest cluster is too small are of interest.
        let is_tight = clusters[SINGAPORE].viewers + neighbor.viewers > neighbor.nodes * neighbor.capacity;
        if is_tight && 10 * viewers <= 7 * capacity {
            return clusters;
        }
    }
}

#[test]
fn viewers_are_divided_if_no_cluster_has_room_for_all() {
    let sizes = [(4, 140, 184), (2, 98, 54), (2, 130, 104), (1, 115, 34), (1, 65, 26)];
    let clusters = sizes.map(|(nodes, capacity, viewers)| ClusterSize { nodes, capacity, viewers });
    let plan = Arc::new(init_files(&clusters).load().unwrap().plan);
    let outcomes = (0..seed_count(1)).map(|seed| {
        let mut sim = OverloadSimulation::new(&plan, &clusters, 1, seed);
        lose_singapore(&mut sim);
        sim.outcome()
    });
    let (frozen_secs, _) = summarize("no cluster has room for all", &outcomes.collect::<Vec<_>>());
    assert!(frozen_secs <= 40.0);
}

#[test]
fn random_topologies_settle() {
    let outcomes = (0..seed_count(5)).map(|seed| {
        let clusters = random_clusters(&mut SeededRng::new(seed));
        let plan = Arc::new(init_files(&clusters).load().unwrap().plan);
        let mut sim = OverloadSimulation::new(&plan, &clusters, 1, seed);
        lose_singapore(&mut sim);
        sim.outcome()
    });
    let (frozen_secs, _) = summarize("random topologies", &outcomes.collect::<Vec<_>>());
    assert!(frozen_secs <= 20.0);
}
