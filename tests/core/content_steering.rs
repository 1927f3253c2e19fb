//! Tests content steering: which cluster a player is sent to during playback.

use std::net::IpAddr;
use std::time::Duration;

use steerdns_core::authority::answer::worker::QueryTime;
use steerdns_core::authority::content_steering::{PathwayRanking, SteeredPlayer, rank_pathways};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::ClusterId;

use crate::support::signed_zone::config_files;
use crate::support::sim_server::SimServer;

const DRAIN_PERIOD: Duration = Duration::from_secs(300);
const TTL_SECS: u64 = 20;
const PLAYER_COUNT: usize = 2000;

/// Returns the pathways for a player that is using the cluster `current`, and whose last request was one TTL
/// ago.
fn request_pathways(
    sim: &SimServer,
    player: usize,
    current: Option<ClusterId>,
    unix_secs: u64,
) -> PathwayRanking {
    let service = Name::parse("play.live.example.com.", None).unwrap();
    let address = IpAddr::from([11, (player / 250) as u8, (player % 250) as u8, 9]);
    let player = SteeredPlayer {
        address,
        network: None,
        current_cluster: current.map(|current| (current, unix_secs - TTL_SECS)),
    };
    let now = QueryTime { instant: sim.now, unix_secs };
    rank_pathways(&sim.snapshot, &service, player, DRAIN_PERIOD, now).unwrap()
}

/// Returns the first cluster in the player's pathways.
fn preferred_cluster(
    sim: &SimServer,
    player: usize,
    current: Option<ClusterId>,
    unix_secs: u64,
) -> ClusterId {
    request_pathways(sim, player, current, unix_secs).clusters[0].0
}

/// Starts a server with a service whose players prefer `sin` and can fail over to `fra`. Also returns the IDs
/// of those clusters.
fn two_cluster_server() -> (SimServer, [ClusterId; 2]) {
    let mut files = config_files("");
    let services = "expose = \"clusters\"\n[service.play]\nclusters = [\"sin\", \"fra\"]\ncheck = \"edge\"\n";
    files.insert("zones/live.example.com.toml", services);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    let clusters = ["sin", "fra"].map(|key| sim.snapshot.plan.inventory.find_id(key).unwrap());
    (sim, clusters)
}

/// The recovered cluster has cold caches, so moving all players at once would cause another outage.
#[test]
fn players_return_gradually_to_a_recovered_cluster() {
    let (mut sim, [sin, fra]) = two_cluster_server();
    let start = 1_800_000_007;
    let mut current = vec![fra; PLAYER_COUNT];
    let mut moved = Vec::new();
    for unix_secs in (start..start + DRAIN_PERIOD.as_secs()).step_by(TTL_SECS as usize) {
        assert_eq!(
            preferred_cluster(&sim, 0, None, unix_secs),
            sin,
            "new players get the recovered cluster immediately"
        );
        let before = current.iter().filter(|current| **current == sin).count();
        for (player, current) in current.iter_mut().enumerate() {
            *current = preferred_cluster(&sim, player, Some(*current), unix_secs);
        }
        moved.push(current.iter().filter(|current| **current == sin).count() - before);
    }
    let even = PLAYER_COUNT / moved.len();
    assert_eq!(moved.iter().sum::<usize>(), PLAYER_COUNT, "{moved:?}");
    assert!(moved.iter().all(|moved| (even / 2..even * 2).contains(moved)), "{moved:?}");
    // Players leave a failed cluster with their next manifest.
    for target in sim.select_targets("fra", None) {
        sim.bring_down(&target);
    }
    assert!((0..PLAYER_COUNT).all(|player| preferred_cluster(&sim, player, Some(fra), start) == sin));
}

#[test]
fn manifest_expires_when_a_scheduled_override_starts_and_soon_when_all_clusters_are_down() {
    let (mut sim, [sin, _]) = two_cluster_server();
    let ttl_secs = |sim: &SimServer| request_pathways(sim, 0, Some(sin), 1_800_000_007).ttl_secs;
    sim.schedule_override("hold-down", "sin", Some(Duration::from_secs(12)), None).unwrap();
    assert_eq!(ttl_secs(&sim), 12);
    sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!(u64::from(ttl_secs(&sim)), TTL_SECS);
    for target in sim.select_targets("all", None) {
        sim.bring_down(&target);
    }
    assert_eq!(ttl_secs(&sim), 5);
    sim.apply_override("hold-down", "*", None).unwrap();
    assert_eq!(ttl_secs(&sim), 5, "DNS returns SERVFAIL");
}

/// Otherwise, players would stay on a failed cluster for the full TTL.
#[test]
fn player_gets_a_shorter_ttl_while_its_cluster_is_suspect() {
    let (mut sim, [_, fra]) = two_cluster_server();
    // Find a time at which the player is not yet due to move back.
    let (start, player) = (1_800_000_007, 0);
    let start = (start..start + DRAIN_PERIOD.as_secs())
        .find(|time| preferred_cluster(&sim, player, Some(fra), *time) == fra)
        .unwrap();
    let ttl_secs = request_pathways(&sim, player, Some(fra), start).ttl_secs;
    for target in sim.select_targets("fra", None) {
        sim.record_late_probe(&target, Duration::from_secs(3));
    }
    assert!(request_pathways(&sim, player, Some(fra), start).ttl_secs < ttl_secs);
    assert_eq!(
        request_pathways(&sim, player, None, start).ttl_secs,
        ttl_secs,
        "a player on a healthy cluster keeps the full TTL"
    );
}
