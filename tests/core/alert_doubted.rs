//! What a server says when it cannot see: its network is away, or may be.

use std::time::Duration;

use crate::alert_standing::{CLUSTERS, files, standing};
use crate::support::world::World;
use steerdns::health::verdict::{ProbeResult, Verdict};
use steerdns::insight::alert::condition::{AlertCondition, AlertKind};

const NO_ROUTE: &str = "192.0.2.11:80: Network is unreachable (os error 101)";

/// What is said about the server's own network.
fn doubts(conditions: &[AlertCondition]) -> Vec<&str> {
    let own = conditions.iter().filter(|condition| condition.identity.kind == AlertKind::VantageInDoubt);
    own.map(|condition| &*condition.summary).collect()
}

fn counts(world: &World) -> Vec<&'static str> {
    let held = world.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    held.map(|held| held.effective_verdict.as_str()).collect()
}

/// No probe of these families leaves the server.
fn cut_off(world: &mut World, is_in: impl Fn(bool) -> bool) {
    for target in world.targets("all", None) {
        if is_in(target.spec.probe_addr.is_ipv4()) {
            world.observe(&target, ProbeResult::Unsent(NO_ROUTE.into()), world.now);
        }
    }
    world.after(Duration::from_secs(1));
}

#[test]
fn a_server_whose_interface_is_down_says_that_it_reaches_nothing_and_not_that_all_is_well() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    let dead = world.targets("sin/sin-1/192.0.2.11", None).remove(0);
    world.down(&dead);
    world.after(Duration::from_secs(1));
    let before = counts(&world);
    cut_off(&mut world, |_| true);
    let summary = format!(
        "this nameserver cannot reach anything: its probes cannot be sent ({NO_ROUTE}); answers keep using the verdicts from before"
    );
    assert_eq!(doubts(&standing(&world)), [&summary]);
    for _ in 0..20 {
        // Verdicts do not grow old meanwhile.
        cut_off(&mut world, |_| true);
        world.after(Duration::from_secs(60));
    }
    assert_eq!((doubts(&standing(&world)).len(), counts(&world)), (1, before));
    // The first answer shows that the way is open.
    let alive = world.targets("fra/fra-1/192.0.2.21", None).remove(0);
    world.succeed(&alive);
    world.after(Duration::from_secs(1));
    let six = world.targets("fra/fra-1/2001:db8:2::21", None).remove(0);
    world.succeed(&six);
    world.after(Duration::from_secs(1));
    assert_eq!(doubts(&standing(&world)), [""; 0]);
    // A node that died meanwhile leaves the answers as fast as ever.
    let dead = world.targets("sin/sin-2/192.0.2.12", None).remove(0);
    world.down(&dead);
    let held = world.snapshot.pools.iter().flat_map(|pools| &pools.targets);
    let mut dead = held.filter(|held| held.target.spec.key.address == dead.spec.key.address);
    assert_eq!(dead.next().unwrap().effective_verdict, Verdict::Down);
}

#[test]
fn a_server_that_loses_one_family_says_which() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    cut_off(&mut world, |is_v4| !is_v4);
    let conditions = standing(&world);
    assert!(
        doubts(&conditions)[0].starts_with("this nameserver cannot reach anything over IPv6: its probes"),
        "{conditions:?}"
    );
}

#[test]
fn a_server_that_never_had_a_route_for_a_family_is_not_blind() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    for target in world.targets("all", None) {
        if target.spec.probe_addr.is_ipv4() {
            world.up(&target);
        }
    }
    cut_off(&mut world, |is_v4| !is_v4);
    assert_eq!(doubts(&standing(&world)), [""; 0]);
}

#[test]
fn where_all_clusters_fail_at_once_and_no_canary_sings_both_explanations_are_named() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    world.after(Duration::from_secs(100));
    for cluster in ["sin", "fra"] {
        for target in world.targets(cluster, None) {
            world.down(&target);
        }
        world.after(Duration::from_secs(2));
    }
    let conditions = standing(&world);
    assert_eq!(
        doubts(&conditions),
        [
            "this nameserver cannot reach anything, or something such as a release broke all nodes: those of 2 clusters failed \
          within 3 s, and there are no canaries to tell which"
        ]
    );
    let down = conditions.iter().filter(|condition| condition.identity.kind == AlertKind::AllDown);
    assert_eq!(down.count(), 2, "the verdicts count, and it is said as before");
    let first = world.targets("sin/sin-1/192.0.2.11", None).remove(0);
    world.up(&first);
    world.after(Duration::from_secs(1));
    assert_eq!(doubts(&standing(&world)), [""; 0], "it reaches one");
}

#[test]
fn clusters_that_fail_one_after_the_other_are_no_reason_to_doubt_the_network() {
    let mut world = World::start(&files(CLUSTERS)).unwrap();
    world.all_up();
    for cluster in ["sin", "fra"] {
        world.after(Duration::from_secs(100));
        for target in world.targets(cluster, None) {
            world.down(&target);
        }
    }
    assert_eq!(doubts(&standing(&world)), [""; 0]);
}
