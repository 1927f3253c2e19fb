//! Players: to which cluster they go while they play.

use std::net::IpAddr;
use std::time::Duration;

use steerdns::dns::wire::name::Name;
use steerdns::places::cluster::ClusterId;
use steerdns::serving::answer::worker::QueryTime;
use steerdns::serving::content_steering::{PathwayRanking, SteeredPlayer, rank_pathways};

use crate::support::signed::files;
use crate::support::world::World;

const DRAIN: Duration = Duration::from_secs(300);
const TTL_S: u64 = 20;
const PLAYERS: usize = 2000;

/// What a player gets that uses `at`, and asked a TTL ago.
fn told(world: &World, player: usize, at: Option<ClusterId>, unix_s: u64) -> PathwayRanking {
    let service = Name::parse("play.live.example.com.", None).unwrap();
    let address = IpAddr::from([11, (player / 250) as u8, (player % 250) as u8, 9]);
    let player = SteeredPlayer { address, network: None, current_cluster: at.map(|at| (at, unix_s - TTL_S)) };
    let now = QueryTime { instant: world.now, unix_secs: unix_s };
    rank_pathways(&world.snapshot, &service, player, DRAIN, now).unwrap()
}

/// The first of its clusters.
fn sent(world: &World, player: usize, at: Option<ClusterId>, unix_s: u64) -> ClusterId {
    told(world, player, at, unix_s).clusters[0].0
}

/// A service whose players are at home in `sin`, and may go to `fra`.
fn world() -> (World, [ClusterId; 2]) {
    let mut files = files("");
    let services = "expose = \"clusters\"\n[service.play]\nclusters = [\"sin\", \"fra\"]\ncheck = \"edge\"\n";
    files.put("zones/live.example.com.toml", services);
    let mut world = World::start(&files).unwrap();
    world.all_up();
    let clusters = ["sin", "fra"].map(|key| world.snapshot.plan.inventory.find_id(key).unwrap());
    (world, clusters)
}

/// Its caches are empty: all at once would be the next outage.
#[test]
fn players_go_back_to_a_cluster_that_was_out_bit_by_bit() {
    let (mut world, [sin, fra]) = world();
    let begun = 1_800_000_007;
    let mut at = vec![fra; PLAYERS];
    let mut moved = Vec::new();
    for unix_s in (begun..begun + DRAIN.as_secs()).step_by(TTL_S as usize) {
        assert_eq!(sent(&world, 0, None, unix_s), sin, "new ones go there at once");
        let before = at.iter().filter(|at| **at == sin).count();
        for (player, at) in at.iter_mut().enumerate() {
            *at = sent(&world, player, Some(*at), unix_s);
        }
        moved.push(at.iter().filter(|at| **at == sin).count() - before);
    }
    let even = PLAYERS / moved.len();
    assert_eq!(moved.iter().sum::<usize>(), PLAYERS, "{moved:?}");
    assert!(moved.iter().all(|moved| (even / 2..even * 2).contains(moved)), "{moved:?}");
    // Players leave a dead cluster with their next manifest.
    for target in world.targets("fra", None) {
        world.down(&target);
    }
    assert!((0..PLAYERS).all(|player| sent(&world, player, Some(fra), begun) == sin));
}

/// Else players would play from a dead one for as long as it was told when all was well.
#[test]
fn while_the_cluster_of_a_player_is_in_doubt_it_asks_again_sooner() {
    let (mut world, [_, fra]) = world();
    // One whose turn to go back has not come.
    let (begun, player) = (1_800_000_007, 0);
    let begun =
        (begun..begun + DRAIN.as_secs()).find(|at| sent(&world, player, Some(fra), *at) == fra).unwrap();
    let ttl_s = told(&world, player, Some(fra), begun).ttl_secs;
    for target in world.targets("fra", None) {
        world.suspect(&target, Duration::from_secs(3));
    }
    assert!(told(&world, player, Some(fra), begun).ttl_secs < ttl_s);
    assert_eq!(told(&world, player, None, begun).ttl_secs, ttl_s, "its own is well");
}
