//! The prediction for a drain or a clear starts from the current health and overrides, and matches what the
//! server then does.

use std::time::Duration;

use steerdns_core::authority::impact::estimate::estimate_failover;
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::health::overrides::{ClearScope, NodeSelector, OverrideChange, RuntimeOverride};
use steerdns_core::steering::choose::PoolStatus;
use steerdns_core::topology::cluster::{ClusterId, OverrideKind};

use crate::support::sim_server::{MemoryFiles, SimServer};

/// Three clusters that every client prefers in this order, because no client has a location.
const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
node = { fra-1 = ["198.51.100.21"] }
[cluster.gru]
place = [-23.55, -46.63]
check = "edge"
node = { gru-1 = ["203.0.113.41"] }
[policy.in-order]
"#;

/// Starts a simulated server with `clusters` as its clusters.toml, and with all nodes up.
fn start_healthy_server(clusters: &str) -> SimServer {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"nowhere.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    files.insert("zones/live.example.com.toml", "[service.play]\npolicy = \"in-order\"\nipv6 = \"off\"\n");
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    let mut sim = SimServer::start(&files).unwrap();
    sim.bring_all_up();
    sim
}

/// Returns the request to drain the nodes that `target` selects, at the server's current time.
fn drain(sim: &SimServer, target: &str) -> OverrideChange {
    OverrideChange::Set(RuntimeOverride {
        target: NodeSelector::parse(target).unwrap(),
        addresses: Vec::new(),
        coverage: Default::default(),
        kind: OverrideKind::Drain,
        reason: "a test".into(),
        operator: "ana".into(),
        since: sim.now,
        scheduled_start: None,
        until: None,
        stamp: None,
    })
}

/// Returns the request to clear all overrides of `target`.
fn clear(target: &str) -> OverrideChange {
    OverrideChange::Clear(NodeSelector::parse(target).unwrap(), ClearScope::All)
}

/// Returns each pool's status, the client slots that it accepts, and how many slots each of its nodes serves.
fn summarize_rotation(snapshot: &Snapshot) -> Vec<(PoolStatus, u64, String)> {
    let pools = snapshot.pools.iter().flat_map(|cluster| &cluster.pools);
    pools.map(|pool| (pool.pool.status, pool.pool.open_slots, format!("{:?}", pool.slots))).collect()
}

/// Predicts the effect of `change`, applies it, waits for `settle_time`, and checks that the same nodes are in
/// rotation as predicted. Returns the predicted moves, such as `sin -> fra 100%`.
fn predict_and_apply(sim: &mut SimServer, change: OverrideChange, settle_time: Duration) -> Vec<String> {
    let before = sim.publisher().simulate_failure(|_| false, sim.now);
    let after = sim.publisher().simulate_override_change(&change, sim.now);
    assert_eq!(summarize_rotation(&before), summarize_rotation(&sim.snapshot));
    sim.handle_event(PublisherEvent::Override(change));
    sim.advance(settle_time);
    assert_eq!(summarize_rotation(&after), summarize_rotation(&sim.snapshot));
    let name = |id: Option<ClusterId>| {
        id.map_or("none".to_owned(), |id| before.plan.inventory.cluster(id).key.to_string())
    };
    let moves = estimate_failover(&before, &after).moves.into_iter();
    moves
        .map(|moved| format!("{} -> {} {:.0}%", name(moved.from), name(moved.to), moved.share * 100.0))
        .collect()
}

/// Predicts and applies a drain of `target`. Returns the predicted moves.
fn predict_drain(sim: &mut SimServer, target: &str) -> Vec<String> {
    let change = drain(sim, target);
    predict_and_apply(sim, change, Duration::ZERO)
}

/// Predicts and applies the clearing of `target`. Returns the predicted moves.
fn predict_clear(sim: &mut SimServer, target: &str) -> Vec<String> {
    predict_and_apply(sim, clear(target), Duration::ZERO)
}

#[test]
fn drain_skips_a_cluster_that_is_down_and_clear_moves_clients_back() {
    let mut sim = start_healthy_server(CLUSTERS);
    sim.select_targets("fra", None).iter().for_each(|target| sim.bring_down(target));
    assert_eq!(predict_drain(&mut sim, "sin"), ["sin -> gru 100%"]);
    assert_eq!(predict_clear(&mut sim, "sin"), ["gru -> sin 100%"]);
}

#[test]
fn drained_node_moves_its_part_of_the_clients_within_the_cluster() {
    let mut sim = start_healthy_server(CLUSTERS);
    assert_eq!(predict_drain(&mut sim, "sin/sin-1"), ["sin -> sin 50%"]);
    assert_eq!(predict_drain(&mut sim, "sin/sin-2"), ["sin -> fra 100%"]);
}

#[test]
fn prediction_accounts_for_other_overrides() {
    let mut sim = start_healthy_server(CLUSTERS);
    sim.apply_override("hold-up", "sin", None).unwrap();
    assert_eq!(predict_drain(&mut sim, "sin"), ["sin -> fra 100%"], "the drain replaces the `up` override");
    sim.apply_override("hold-down", "*", None).unwrap();
    assert!(predict_clear(&mut sim, "sin").is_empty(), "the other override still applies");
    assert_eq!(predict_clear(&mut sim, "*"), ["none -> sin 100%"]);
}

#[test]
fn manual_failback_is_predicted_for_the_end_of_the_ramp() {
    let manual = CLUSTERS.replace("[cluster.sin]\n", "[cluster.sin]\nfailback = \"manual\"\nramp = \"1m\"\n");
    let mut sim = start_healthy_server(&manual);
    sim.advance(Duration::from_secs(120));
    let targets = sim.select_targets("sin", None);
    targets.iter().for_each(|target| sim.bring_down(target));
    sim.advance(Duration::from_secs(120));
    targets.iter().for_each(|target| sim.bring_up(target));
    sim.advance(Duration::from_secs(120));
    assert_eq!(predict_and_apply(&mut sim, clear("sin"), Duration::from_secs(61)), ["fra -> sin 100%"]);
}
