//! Tests content steering: which cluster or node a player is sent to during playback.

use std::net::IpAddr;
use std::time::Duration;

use steerdns_config::diagnostic::Severity;
use steerdns_core::authority::answer::worker::QueryTime;
use steerdns_core::authority::content_steering::{
    Pathway, PathwayIds, PathwayMode, PathwayRanking, PathwaySettings, SteeredPlayer, rank_pathways,
};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::topology::cluster::ClusterId;

use crate::support::config_dir::{ConfigDir, ZONE_HEADER};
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
    let current = current.map(|cluster| Pathway { cluster, node: None });
    rank_in_mode(sim, PathwayMode::Clusters, player, current, unix_secs)
}

/// Like [`request_pathways`], for either kind of pathway.
fn rank_in_mode(
    sim: &SimServer,
    mode: PathwayMode,
    player: usize,
    current: Option<Pathway>,
    unix_secs: u64,
) -> PathwayRanking {
    let service = Name::parse("play.live.example.com.", None).unwrap();
    let address = IpAddr::from([11, (player / 250) as u8, (player % 250) as u8, 9]);
    let player = SteeredPlayer {
        address,
        network: None,
        current_pathway: current.map(|current| (current, unix_secs - TTL_SECS)),
    };
    let now = QueryTime { instant: sim.now, unix_secs };
    rank_pathways(&sim.snapshot, &service, player, PathwaySettings { mode, drain_time: DRAIN_PERIOD }, now)
        .unwrap()
}

/// Returns the first cluster in the player's pathways.
fn preferred_cluster(
    sim: &SimServer,
    player: usize,
    current: Option<ClusterId>,
    unix_secs: u64,
) -> ClusterId {
    request_pathways(sim, player, current, unix_secs).available[0].0.cluster
}

/// Starts a server with a service whose players prefer `sin` and can fail over to `fra`. Also returns the IDs
/// of those clusters.
fn two_cluster_server() -> (SimServer, [ClusterId; 2]) {
    let mut files = config_files("");
    let services = "expose = \"clusters\"\n[service.play]\nclusters = [\"sin\", \"fra\"]\ncheck = \"edge\"\nttl = \"20s\"\n";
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

/// Starts a server whose players prefer `sin`, which has `node_count` nodes, then `fra`, and then a CDN. DNS
/// returns one node to each client.
fn node_server(node_count: usize) -> SimServer {
    let mut files = config_files("");
    for number in 2..=node_count {
        files.append("zones/clusters.toml", &format!("node.sin-{number} = [\"192.0.2.{}\"]\n", 100 + number));
    }
    files.append("zones/clusters.toml", "[cluster.cdn]\ntarget = \"customer.cdn.example.net.\"\n");
    let services = "expose = \"nodes\"\n\
                    [service.play]\nclusters = [\"sin\", \"fra\", \"cdn\"]\ncheck = \"edge\"\nanswers = 1\n";
    files.insert("zones/live.example.com.toml", services);
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim
}

fn pathway_ids(sim: &SimServer) -> PathwayIds<'_> {
    PathwayIds::for_service(&sim.snapshot.plan, None)
}

/// Returns the node pathways for a player that reports the pathway `current`, or that is starting if
/// `current` is empty.
fn rank_nodes(sim: &SimServer, player: usize, current: &str) -> PathwayRanking {
    let current = pathway_ids(sim).parse(current);
    rank_in_mode(sim, PathwayMode::Nodes, player, current, 1_800_000_007 + sim.uptime().as_secs())
}

/// Returns the IDs of the available pathways from [`rank_nodes`], best first.
fn node_priority(sim: &SimServer, player: usize, current: &str) -> Vec<String> {
    let available = rank_nodes(sim, player, current).available;
    available.iter().map(|(pathway, _)| pathway_ids(sim).format(*pathway)).collect()
}

/// Counts the players that report the pathway `current` and are sent to `first`.
fn count_players(sim: &SimServer, current: &str, first: &str) -> usize {
    (0..PLAYER_COUNT).filter(|player| node_priority(sim, *player, current)[0] == first).count()
}

/// Brings the nodes that `selector` matches down.
fn fail_nodes(sim: &mut SimServer, selector: &str) {
    for target in sim.select_targets(selector, None) {
        sim.bring_down(&target);
    }
}

#[test]
fn node_pathways_share_the_players_and_leave_room_for_other_clusters() {
    let sim = node_server(10);
    let inventory = &sim.snapshot.plan.inventory;
    let ranking = rank_nodes(&sim, 0, "");
    let clusters: Vec<&str> =
        ranking.available.iter().map(|(pathway, _)| &*inventory.cluster(pathway.cluster).key).collect();
    assert_eq!(clusters, ["sin", "sin", "sin", "sin", "cdn", "fra", "fra"]);
    assert_eq!(node_priority(&sim, 0, "")[4], "cdn", "a CDN is one pathway");
    for (pathway, host) in &ranking.available {
        let id = pathway_ids(&sim).format(*pathway);
        assert_eq!(*host, Name::parse(&format!("{id}.live.example.com."), None).unwrap());
        assert_eq!(pathway_ids(&sim).parse(&id), Some(*pathway));
    }
    // `sin-1` has an address in each family, but is listed once.
    let priority = node_priority(&sim, 0, "sin-1.sin");
    assert_eq!(priority.iter().filter(|id| *id == "sin-1.sin").count(), 1);
    let even = PLAYER_COUNT / 10;
    for node in ["sin-1.sin", "sin-10.sin"] {
        assert!((even / 2..even * 2).contains(&count_players(&sim, "", node)), "{node}");
    }
}

#[test]
fn player_keeps_its_node_until_the_node_fails() {
    let mut sim = node_server(3);
    assert_eq!(count_players(&sim, "sin-2.sin", "sin-2.sin"), PLAYER_COUNT);
    // DNS gives this player another node, so its DNS answer does not show that `sin-2` is suspect.
    let player = (0..PLAYER_COUNT).find(|player| node_priority(&sim, *player, "")[0] == "sin-3.sin").unwrap();
    for target in sim.select_targets("sin/sin-2", None) {
        sim.record_late_probe(&target, Duration::from_secs(3));
    }
    assert!(rank_nodes(&sim, player, "sin-2.sin").ttl_secs <= 3);
    assert!(rank_nodes(&sim, player, "sin-3.sin").ttl_secs > 3);

    fail_nodes(&mut sim, "sin/sin-2");
    let priority = node_priority(&sim, player, "sin-2.sin");
    assert_eq!(priority[..2], ["sin-3.sin", "sin-1.sin"]);
    assert!(priority.iter().all(|id| id != "sin-2.sin"), "{priority:?}");
    let unavailable = rank_nodes(&sim, player, "sin-2.sin").unavailable;
    assert_eq!(pathway_ids(&sim).format(unavailable[0].0), "sin-2.sin", "players still learn of it");

    fail_nodes(&mut sim, "sin");
    let priority = node_priority(&sim, player, "sin-3.sin");
    assert!(priority[0] == "cdn" && priority.iter().all(|id| !id.ends_with("sin")), "{priority:?}");
}

#[test]
fn players_leave_a_drained_node_gradually() {
    for target in ["sin/sin-2", "sin"] {
        let mut sim = node_server(3);
        sim.apply_override("drain", target, None).unwrap();
        assert_eq!(count_players(&sim, "", "sin-2.sin"), 0, "new players avoid {target}");
        sim.advance(DRAIN_PERIOD / 2);
        sim.bring_all_up();
        let remaining = count_players(&sim, "sin-2.sin", "sin-2.sin");
        assert!((PLAYER_COUNT / 3..PLAYER_COUNT * 2 / 3).contains(&remaining), "{target}: {remaining}");
        sim.advance(DRAIN_PERIOD / 2);
        sim.bring_all_up();
        assert_eq!(count_players(&sim, "sin-2.sin", "sin-2.sin"), 0, "{target}");
    }
}

#[test]
fn players_leave_a_drained_node_immediately_if_it_fails() {
    for target in ["sin/sin-2", "sin"] {
        let mut sim = node_server(3);
        sim.apply_override("drain", target, None).unwrap();
        assert_eq!(count_players(&sim, "sin-2.sin", "sin-2.sin"), PLAYER_COUNT, "{target}");
        let backup = node_priority(&sim, 0, "sin-2.sin").swap_remove(1);
        assert_eq!(backup == "cdn", target == "sin", "a drained node is not a backup: {backup}");
        fail_nodes(&mut sim, "sin/sin-2");
        assert_eq!(count_players(&sim, "sin-2.sin", "sin-2.sin"), 0, "{target}");
    }
}

#[test]
fn zone_without_node_hostnames_keeps_cluster_pathways() {
    let (sim, _) = two_cluster_server();
    assert_eq!(node_priority(&sim, 0, ""), ["sin", "fra"]);
}

#[test]
fn node_pathways_require_node_hostnames() {
    let dir = ConfigDir::new(
        "[https]\nlisten = [\"127.0.0.1:0\"]\nproxies = [\"127.0.0.1\"]\npathways = \"nodes\"\n",
    );
    let (severity, output) = dir.load_diagnostics();
    assert!(severity == Some(Severity::Error) && output.contains("requires node hostnames"), "{output}");
    dir.write_file(
        "zones/clusters.toml",
        "[cluster.sin]\nplace = [1.35, 103.82]\nnode.sin-1 = [\"192.0.2.11\"]\n",
    );
    dir.write_file("zones/example.com.toml", "expose = \"nodes\"\n");
    dir.write_file("zones/example.org.zone", ZONE_HEADER);
    dir.write_file("zones/example.org.toml", "expose = \"clusters\"\n");
    let (severity, output) = dir.load_diagnostics();
    assert_ne!(severity, Some(Severity::Error), "{output}");
    let notes: Vec<&str> = output.lines().filter(|line| line.contains("has no node hostnames")).collect();
    assert!(matches!(notes[..], [note] if note.contains("example.org.toml")), "{output}");
}
