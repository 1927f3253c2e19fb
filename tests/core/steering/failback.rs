//! Manual failback (`failback = "manual"`): clients of a cluster that failed stay elsewhere until an operator
//! runs `steerdns clear`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use proptest::prelude::*;
use steerdns_core::authority::plan::{ClientMapping, Plan, ServiceRoute};
use steerdns_core::authority::publisher::PublisherEvent;
use steerdns_core::authority::publisher::changes::FailbackEvent;
use steerdns_core::health::quorum::{Quorum, QuorumPeer};
use steerdns_core::health::verdict::{DRILL_LAYER, FailureCause, ProbeResult};
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind, AlertSeverity};
use steerdns_core::observability::shares::{ClusterShare, ClusterShareBasis};
use steerdns_core::steering::choose::PoolStatus;
use steerdns_server::stats::ServerStats;

use crate::support::sim_server::{MemoryFiles, SimServer, mark_down, mark_up};

/// Three clusters; the first two use manual failback. There is one service with manual failback and one
/// without.
const CLUSTERS: &str = r#"
[check.edge]
kind = "tcp"
port = 80
fall = 2
rise = 2
[cluster.sin]
place = [1.35, 103.82]
check = "edge"
ramp = "0s"
failback = "manual"
node = { sin-1 = ["192.0.2.11"], sin-2 = ["192.0.2.12"] }
[cluster.fra]
place = [50.11, 8.68]
check = "edge"
ramp = "0s"
failback = "manual"
node = { fra-1 = ["198.51.100.21"] }
[cluster.gru]
place = [-23.55, -46.63]
check = "edge"
node = { gru-1 = ["203.0.113.41"] }
[policy.in-order]
"#;

fn config_files(clusters: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert(
        "steerdns.toml",
        "listen = [\"127.0.0.1:5300\"]\n[geoip]\nbuiltin = 'countries'\ndatabases = [\"nowhere.mmdb\"]\n",
    );
    files.insert("zones/clusters.toml", clusters);
    files.insert(
        "zones/live.example.com.toml",
        "[service.play]\npolicy = \"in-order\"\n[service.careful]\npolicy = \"in-order\"\nfailback = \"manual\"\n",
    );
    files.insert(
        "zones/live.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    files
}

fn healthy_server() -> SimServer {
    let mut sim = SimServer::start(&config_files(CLUSTERS)).unwrap();
    sim.bring_all_up();
    sim
}

/// Returns the cluster that clients of `route` get.
fn chosen_cluster(sim: &SimServer, route: &ServiceRoute) -> String {
    let plan = &sim.snapshot.plan;
    let list = &plan.maps[usize::from(route.map)].policy_map.lists[0];
    let located = ClientMapping { list, list_index: 0, slot: 5, node_slot: 5, scope_len: 0, prefix_len: 0 };
    let choice = sim.snapshot.choose_cluster(route, &located).unwrap();
    plan.inventory.cluster(choice.cluster).key.to_string()
}

/// Returns the clusters that serve `play` and `careful`, in that order.
fn serving_clusters(sim: &SimServer) -> [String; 2] {
    ["play.live.example.com.", "careful.live.example.com."].map(|name| {
        let plan = &sim.snapshot.plan;
        let is_match =
            |route: &&ServiceRoute| plan.services[route.service.0 as usize].owner.to_string() == name;
        chosen_cluster(sim, plan.routes.iter().find(is_match).unwrap())
    })
}

fn held_back_alerts(sim: &SimServer) -> Vec<AlertCondition> {
    let unix_time = Duration::from_secs(1_800_000_000);
    let conditions = health_conditions(&sim.snapshot, sim.now, unix_time).unwrap();
    conditions.into_iter().filter(|condition| condition.identity.kind == AlertKind::ClusterHeldBack).collect()
}

#[test]
fn alert_shows_the_clear_command_until_the_cluster_is_cleared() {
    let mut sim = healthy_server();
    mark_down(&mut sim, "sin");
    assert!(held_back_alerts(&sim).is_empty(), "a cluster that is down has its own alert");
    sim.advance(Duration::from_secs(60));
    mark_up(&mut sim, "sin");
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
    let alerts = held_back_alerts(&sim);
    let summary = "cluster sin has recovered and is awaiting manual failback; its traffic stays on other \
                   clusters until you run `steerdns clear sin`";
    assert_eq!((alerts.len(), &*alerts[0].summary), (1, summary));
    assert_eq!(alerts[0].identity.kind.severity(), AlertSeverity::Warning);
    assert_eq!(alerts[0].since, Duration::from_secs(1_800_000_000 - 60));
    sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!((serving_clusters(&sim), held_back_alerts(&sim)), (["sin"; 2].map(String::from), Vec::new()));
    let changes: Vec<FailbackEvent> =
        sim.changes.iter().flat_map(|changes| changes.failbacks.clone()).collect();
    let change = |is_held_back| FailbackEvent { cluster: "sin".into(), is_held_back };
    assert_eq!(changes, [change(true), change(false)]);
}

#[test]
fn service_can_use_manual_failback_when_its_clusters_do_not() {
    let mut sim = SimServer::start(&config_files(&CLUSTERS.replace("failback = \"manual\"\n", ""))).unwrap();
    sim.bring_all_up();
    mark_down(&mut sim, "sin");
    mark_up(&mut sim, "sin");
    assert_eq!(serving_clusters(&sim), ["sin", "fra"]);
    assert!(held_back_alerts(&sim)[0].summary.contains("some of its traffic"));
    sim.apply_override("clear", "region:*", None).unwrap();
    assert_eq!(serving_clusters(&sim), ["sin", "fra"], "`sin` has no region");
    sim.apply_override("clear", "s*", None).unwrap();
    assert_eq!(serving_clusters(&sim), ["sin"; 2]);
}

#[test]
fn idle_cluster_is_in_rotation_while_one_service_has_failed_back() {
    for (clusters, expected) in [(CLUSTERS, 0), (&*CLUSTERS.replace("failback = \"manual\"\n", ""), 2)] {
        let mut sim = SimServer::start(&config_files(clusters)).unwrap();
        sim.bring_all_up();
        mark_down(&mut sim, "sin");
        mark_up(&mut sim, "sin");

        let mut status = ServerStats::new(sim.now).build_status(&sim.snapshot, sim.now);
        let sin = status.clusters.iter_mut().find(|cluster| &*cluster.cluster == "sin").unwrap();
        sin.share = Some(ClusterShare { fraction: 0.0, of: ClusterShareBasis::Queries });
        assert_eq!(sin.count_nodes().in_rotation, expected);
    }
}

#[test]
fn hold_back_ends_when_a_reload_removes_manual_failback() {
    let mut sim = healthy_server();
    mark_down(&mut sim, "sin");
    mark_up(&mut sim, "sin");
    sim.reload(&config_files(&CLUSTERS.replace("place = [1.35, 103.82]", "place = [1.36, 103.82]"))).unwrap();
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
    // The `careful` service has its own manual failback, so only `play` fails back.
    sim.reload(&config_files(&CLUSTERS.replace("failback = \"manual\"\n", ""))).unwrap();
    assert_eq!(serving_clusters(&sim), ["sin", "fra"]);
}

#[test]
fn drill_does_not_hold_a_cluster_back() {
    let mut sim = healthy_server();
    for target in sim.select_targets("sin", None) {
        let cause = FailureCause::new(DRILL_LAYER, "a drill by ana");
        for _ in 0..target.spec.check.fall {
            sim.record_result(&target, ProbeResult::Failed(cause.clone()), sim.now + Duration::from_secs(3));
        }
    }
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
    mark_up(&mut sim, "sin");
    assert_eq!(serving_clusters(&sim), ["sin"; 2]);
    // A real failure during the drill still counts as a failure.
    mark_down(&mut sim, "sin/sin-1");
    let sin_2 = sim.select_targets("sin/sin-2", None);
    let cause = FailureCause::new(DRILL_LAYER, "a drill by ana");
    for _ in 0..2 {
        sim.record_result(&sin_2[0], ProbeResult::Failed(cause.clone()), sim.now + Duration::from_secs(3));
    }
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
    mark_down(&mut sim, "sin/sin-2");
    sim.advance(Duration::from_secs(1));
    mark_up(&mut sim, "sin");
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
}

#[test]
fn outage_of_a_drained_cluster_does_not_hold_it_back() {
    let mut sim = healthy_server();
    sim.apply_override("drain", "sin", None).unwrap();
    mark_down(&mut sim, "sin");
    sim.apply_override("clear", "sin", None).unwrap();
    assert_eq!(serving_clusters(&sim), ["fra"; 2]);
    mark_up(&mut sim, "sin");
    assert_eq!(serving_clusters(&sim), ["sin"; 2]);
    // After a failure, an `up` override takes precedence over the hold-back.
    mark_down(&mut sim, "sin");
    mark_up(&mut sim, "sin");
    sim.apply_override("hold-up", "sin", None).unwrap();
    assert_eq!(serving_clusters(&sim), ["sin"; 2]);
}

/// Sends each nameserver the failback state of all the others, once per second for `seconds`.
fn exchange_failback_state(fleet: &mut [SimServer], seconds: u64) {
    for _ in 0..seconds {
        let failbacks_by_server: Vec<_> =
            fleet.iter().map(|sim| Arc::clone(&sim.snapshot.failbacks)).collect();
        for (index, sim) in fleet.iter_mut().enumerate() {
            let others = failbacks_by_server.iter().enumerate().filter(|(other, _)| *other != index);
            let peers = others.map(|(other, failbacks)| QuorumPeer {
                cluster_details: Arc::default(),
                name: format!("ns{other}").into(),
                region: "".into(),
                cluster_votes: Arc::default(),
                failbacks: Arc::clone(failbacks),
            });
            let quorum =
                Quorum { name: format!("ns{index}").into(), peers: peers.collect(), ..Quorum::default() };
            sim.handle_event(PublisherEvent::QuorumChanged(Arc::new(quorum)));
            sim.advance(Duration::from_secs(1));
        }
    }
}

#[test]
fn hold_back_reaches_new_fleet_members_and_clear_applies_fleet_wide() {
    let mut fleet = vec![healthy_server(), healthy_server()];
    exchange_failback_state(&mut fleet, 2);
    for sim in &mut fleet {
        mark_down(sim, "sin");
        mark_up(sim, "sin");
    }
    fleet.push(healthy_server());
    assert_eq!(serving_clusters(&fleet[2]), ["sin"; 2], "the new member has not synced yet");
    exchange_failback_state(&mut fleet, 2);
    assert!(fleet.iter().all(|sim| serving_clusters(sim) == ["fra"; 2]));
    fleet[2].apply_override("clear", "sin", None).unwrap();
    exchange_failback_state(&mut fleet, 1);
    assert!(fleet.iter().all(|sim| serving_clusters(sim) == ["sin"; 2]));
}

#[derive(Clone, Debug)]
enum FailbackAction {
    Down(&'static str),
    Up(&'static str),
    Clear(&'static str),
    Reload,
    Wait(u64),
}

fn arb_action() -> impl Strategy<Value = FailbackAction> {
    let node = || prop::sample::select(vec!["sin", "sin/sin-1", "fra", "gru"]);
    prop_oneof![
        3 => node().prop_map(FailbackAction::Down),
        3 => node().prop_map(FailbackAction::Up),
        1 => prop::sample::select(vec!["sin", "fra", "*"]).prop_map(FailbackAction::Clear),
        1 => Just(FailbackAction::Reload),
        1 => (1..100_u64).prop_map(FailbackAction::Wait),
    ]
}

proptest! {
    // A held-back cluster gets no clients while another cluster is up and not held back. Otherwise it serves
    // them; a down cluster never does so in its place.
    #[test]
    fn held_back_cluster_serves_only_as_a_last_resort(events in prop::collection::vec(arb_action(), 1..25)) {
        static PLAN: LazyLock<Arc<Plan>> = LazyLock::new(|| Arc::new(config_files(CLUSTERS).load().unwrap().plan));
        let mut sim = SimServer::from_plan(Arc::clone(&PLAN));
        sim.bring_all_up();
        for event in events {
            match event {
                FailbackAction::Down(selector) => mark_down(&mut sim, selector),
                FailbackAction::Up(selector) => mark_up(&mut sim, selector),
                FailbackAction::Clear(selector) => sim.apply_override("clear", selector, None).unwrap(),
                FailbackAction::Reload => sim.handle_event(PublisherEvent::PlanLoaded(Arc::clone(&PLAN))),
                FailbackAction::Wait(seconds) => sim.advance(Duration::from_secs(seconds)),
            }
            let snapshot = &sim.snapshot;
            if snapshot.recovering.iter().any(|is_returning| *is_returning) {
                continue;
            }
            for route in &snapshot.plan.routes {
                let pools = snapshot.pools.iter().map(|pools| &pools.pools[usize::from(route.kind)]);
                let clusters = snapshot.plan.inventory.clusters.iter().zip(pools);
                let up: Vec<_> = clusters.filter(|(_, pool)| pool.pool.status == PoolStatus::Up).collect();
                let eligible = up.iter().find(|(_, pool)| pool.failback_pending.is_none());
                if let Some((cluster, _)) = eligible.or(up.first()) {
                    prop_assert_eq!(chosen_cluster(&sim, route), cluster.key.to_string());
                }
            }
        }
    }
}
