//! Nodes that fail some of their probes and pass others: who answers in their place, and what is said of them.

use std::time::Duration;

use steerdns::health::quorum::ClusterVotes;
use steerdns::health::target::ProbeTarget;
use steerdns::insight::alert::condition::{AlertCondition, AlertKind};

use crate::alert_standing::{files, standing};
use crate::support::world::World;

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

/// A world in which these nodes fail so many of four probes.
fn world(partly: &[(&str, u32)]) -> World {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    for (whose, of_four) in partly {
        let target = world.targets(whose, None).remove(0);
        world.fail_partly(&target, *of_four);
    }
    world
}

/// For each cluster, in how many slots each of its nodes answers, and whether the cluster takes its clients.
fn answering(world: &World) -> Vec<(Vec<u8>, bool)> {
    let pools = world.snapshot.pools.iter().map(|pools| &pools.pools[0]);
    pools.map(|pool| (pool.slots.to_vec(), pool.pool.accepts_slot(0))).collect()
}

fn said(conditions: &[AlertCondition]) -> Vec<(AlertKind, &str)> {
    conditions.iter().map(|own| (own.identity.kind, &*own.summary)).collect()
}

#[test]
fn a_node_that_fails_partly_leaves_its_viewers_to_the_others_of_its_cluster() {
    let world = world(&[("sin/sin-2", 1)]);
    assert_eq!(answering(&world), [(vec![64, 0], true), (vec![64], true)]);
    let conditions = standing(&world);
    let summary = "sin-2 (192.0.2.12) in sin fails partly, and is out of the answers (check edge, http port 80): \
                   5 of the last 20 regular probes failed, and others succeeded; last status: 503";
    assert_eq!(said(&conditions), [(AlertKind::NodeDown, summary)]);
}

#[test]
fn where_too_few_would_be_left_all_answer_and_are_reported() {
    let world = world(&[("sin/sin-1", 1), ("sin/sin-2", 1)]);
    assert_eq!(answering(&world)[0], (vec![64, 64], true));
    let conditions = standing(&world);
    let kinds: Vec<AlertKind> = conditions.iter().map(|own| own.identity.kind).collect();
    assert_eq!(kinds, [AlertKind::NodePartlyFailing; 2]);
    assert!(
        conditions[0].summary.contains("is still answered, since too few others are up"),
        "{conditions:?}"
    );
}

#[test]
fn a_cluster_whose_nodes_all_fail_most_requests_leaves_its_viewers_to_another_one_that_is_well() {
    let mut world = world(&[("sin/sin-1", 3), ("sin/sin-2", 3)]);
    assert_eq!(answering(&world), [(vec![0, 0], false), (vec![64], true)]);
    let far = world.targets("fra", None).remove(0);
    world.fail_partly(&far, 3);
    assert_eq!(answering(&world), [(vec![64, 64], true), (vec![64], true)], "no cluster is better");
    world.down(&far);
    assert_eq!(answering(&world)[0], (vec![64, 64], true), "the last ones stay");
}

#[test]
fn a_prediction_counts_on_nodes_that_fail_partly_as_the_server_does() {
    let world = world(&[("sin/sin-2", 3)]);
    let is_first = |target: &ProbeTarget| &*target.spec.key.node == "sin-1";
    let after = world.publisher().simulate_failure(is_first, world.now);
    let mut real = self::world(&[("sin/sin-2", 3)]);
    let first = real.targets("sin/sin-1", None).remove(0);
    real.down(&first);
    let pool = |snapshot: &steerdns::serving::snapshot::Snapshot| {
        let pool = &snapshot.pools[0].pools[0];
        (pool.slots.to_vec(), pool.pool)
    };
    assert_eq!(pool(&after), pool(&real.snapshot));
}

#[test]
fn it_is_well_again_after_a_minute_without_a_failure_also_in_the_next_life() {
    let world = world(&[("sin/sin-2", 1)]);
    let mut next = world.restarted(Duration::from_secs(5));
    let all = next.targets("all", None);
    all.iter().for_each(|target| next.succeed(target));
    assert_eq!(answering(&next)[0].0, [64, 0]);
    let second = next.targets("sin/sin-2", None).remove(0);
    next.fail_partly(&second, 0);
    assert_eq!(answering(&next)[0].0, [64, 64]);
}

#[test]
fn earlier_releases_understand_the_vote_on_a_node_that_fails_partly() {
    for (of_four, letter) in [(0, 'u'), (1, 'h'), (3, 'H')] {
        let world = world(&[("fra", of_four)]);
        let votes = world.snapshot.pools[1].targets.iter().map(|held| held.vote).collect();
        assert_eq!(ClusterVotes { targets_fingerprint: 1, votes }.encode(), format!("1 {letter}"));
    }
}
