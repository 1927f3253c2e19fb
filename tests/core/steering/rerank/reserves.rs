//! Reserves, rules and second choices under load, one at a time. [`combinations`](crate::steering::overload) mixes them.

use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::estimate::estimate_failover;
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::rerank::quality_moves::{QualityEvent, QualityMoveTracker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::steering::reserve::ReserveLevel;

use super::*;
use crate::support::dns_client::TestQuery;
use crate::support::sim_server::{mark_down, mark_up};

/// Reports constant `loads` for sin, jkt, bkk and fra, from each node that is in `sim`.
fn measure(sim: &SimServer, loads: [f64; 4]) -> RerankMeasurements {
    let mut reports = Vec::new();
    for (cluster, used) in sim.snapshot.plan.inventory.clusters.iter().zip(loads) {
        let report = load_report(sim, &cluster.key, used);
        reports.extend(
            cluster.nodes.iter().map(|node| ReportedLoad { node: Arc::clone(&node.key), ..report.clone() }),
        );
    }
    RerankMeasurements { loads: reports, ..RerankMeasurements::default() }
}

fn run(sim: &mut SimServer, reranker: &mut Reranker, loads: [f64; 4], seconds: u32) {
    for _ in 0..seconds {
        rerank_once(sim, reranker, &measure(sim, loads));
    }
}

fn sin_reserve(sim: &SimServer) -> Option<ReserveLevel> {
    sim.snapshot.rank_adjustments.open_reserves.get("sin").map(|reserve| reserve.level)
}

/// Takes sin below `min_nodes`, after all clusters have reported `load`.
fn lose_a_node(service_keys: &str, load: f64) -> (SimServer, Reranker) {
    let mut files = config_with_sin_nodes("capacity = 100\nmin_nodes = 3", 3);
    files.append("zones/x.test.toml", service_keys);
    let mut sim = start_all_up(&files);
    let mut reranker = Reranker::default();
    run(&mut sim, &mut reranker, [load; 4], 120);

    mark_down(&mut sim, "sin/sin-1");
    run(&mut sim, &mut reranker, [0.5, load, load, load], 5);
    (sim, reranker)
}

#[test]
fn cluster_below_min_nodes_gets_clients_only_while_they_fit_nowhere_else() {
    let (sim, _) = lose_a_node("", 0.4);
    assert_eq!((sin_reserve(&sim), count_by_cluster(&sim, 11).get("sin")), (None, None));

    let (mut sim, mut reranker) = lose_a_node("", 0.8);
    assert_eq!(sin_reserve(&sim), Some(ReserveLevel::BelowMinNodes));
    assert!(count_by_cluster(&sim, 11)["sin"] > 2000);
    assert_eq!(sim.snapshot.rank_adjustments.shortage, 0.0);

    run(&mut sim, &mut reranker, [0.1; 4], 50);
    assert!(sin_reserve(&sim).is_some(), "held");
    run(&mut sim, &mut reranker, [0.1; 4], 30);
    assert_eq!((sin_reserve(&sim), count_by_cluster(&sim, 11).get("sin")), (None, None));
}

#[test]
fn predictions_start_from_an_open_reserve_and_include_one_that_will_open() {
    let (sim, _) = lose_a_node("", 0.8);
    let state = sim.publisher().export_live_state(sim.now);
    let state = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
    let (mut publisher, _) = Publisher::from_live_state(Arc::clone(&sim.snapshot.plan), &state, sim.now);
    let open_slots = |snapshot: &Snapshot| snapshot.pools[0].pools[0].pool.open_slots;
    assert_eq!(open_slots(&publisher.publish(sim.now).0.unwrap()), u64::MAX);

    let mut at_once = lose_a_node("", 0.4).0.snapshot;
    assert_eq!(open_slots(&at_once), 0);
    at_once.assume_reserves_of(&sim.snapshot);
    assert_eq!(open_slots(&at_once), u64::MAX);
}

#[test]
fn one_overloaded_node_moves_clients_only_if_the_other_cannot_take_them() {
    for (other_load, is_relieved) in [(0.85, false), (0.89, true)] {
        let mut sim = start_all_up(&config_with_sin_nodes("capacity = 100", 2));
        let mut reranker = Reranker::default();
        for _ in 0..90 {
            let mut measurements = measure(&sim, [other_load, 0.1, 0.1, 0.1]);
            measurements.loads[0].used = 4.2;
            rerank_once(&mut sim, &mut reranker, &measurements);
        }

        let counts = count_by_cluster(&sim, 11);
        let staying = f64::from(counts["sin"]) / f64::from(counts.values().sum::<u32>());
        assert_eq!(staying < 0.5, is_relieved, "{staying} at {other_load}");
    }
}

#[test]
fn manual_failback_holds_during_an_overload() {
    let (mut sim, mut reranker) = lose_a_node("failback = 'manual'\n", 0.9);
    assert!(!count_by_cluster(&sim, 11).contains_key("sin"));

    mark_up(&mut sim, "sin/sin-1");
    run(&mut sim, &mut reranker, [0.0, 1.2, 1.2, 1.2], 30);
    assert!(!count_by_cluster(&sim, 11).contains_key("sin"));
    assert!(sim.snapshot.rank_adjustments.shortage > 0.0);
}

#[test]
fn node_in_hold_down_returns_only_if_it_is_needed() {
    for (load, is_needed) in [(0.5, false), (0.97, true)] {
        let mut sim = start_all_up(&config_with_sin_nodes("capacity = 100\nramp = '0s'", 3));
        let mut reranker = Reranker::default();
        for _ in 0..2 {
            run(&mut sim, &mut reranker, [load; 4], 5);
            mark_down(&mut sim, "sin/sin-1");
            run(&mut sim, &mut reranker, [load; 4], 2);
            mark_up(&mut sim, "sin/sin-1");
        }

        run(&mut sim, &mut reranker, [load; 4], 3);
        let pool = &sim.snapshot.pools[0].pools[0];
        assert_eq!(pool.sets.contains([203, 0, 113, 1].into()), is_needed, "at {load}");
    }
}

#[test]
fn failover_between_clusters_without_reports_opens_no_reserve_and_is_no_shortage() {
    let sin = "ramp = '0s'\nnode.sin-1 = ['203.0.113.1']\nnode.sin-2 = ['203.0.113.2']";
    let clusters = CLUSTERS
        .replace("node.sin-1 = [\"192.0.2.11\"]", sin)
        .replace("capacity = 100\nnode.fra-1", "capacity = 5000\nnode.fra-1");
    let ams = "[cluster.ams]\nplace = 'ams'\ncheck = 'edge'\ncapacity = 100\nnode.ams-1 = ['192.0.2.99']\n";

    for (load, is_needed) in [(0.2, false), (1.2, true)] {
        let mut sim = start_sim_with_clusters(&clusters, "", ams);
        for _ in 0..2 {
            mark_down(&mut sim, "sin/sin-1");
            mark_up(&mut sim, "sin/sin-1");
        }
        mark_down(&mut sim, "fra/fra-1");

        let mut reranker = Reranker::default();
        let mut has_opened = false;
        let mut is_short = false;
        for _ in 0..20 {
            let mut measurements = measure(&sim, [load, 1.2, load, 0.0]);
            measurements.loads.retain(|report| &*report.cluster != "fra");
            rerank_once(&mut sim, &mut reranker, &measurements);
            has_opened |= sin_reserve(&sim) == Some(ReserveLevel::HoldDown);
            is_short |= sim.snapshot.rank_adjustments.shortage > 0.0;
        }
        assert_eq!((has_opened, is_short), (is_needed, is_needed), "at {load}");
    }
}

#[test]
fn node_that_is_down_for_one_service_counts_as_far_as_it_has_load() {
    for (first_load, capacity) in [(0.6, 100.0), (0.0, 50.0)] {
        let mut files = config_with_sin_nodes("capacity = 100", 2);
        files.append("zones/clusters.toml", "[check.ingest]\nkind = 'tcp'\nport = 1935\n");
        files.append("zones/x.test.toml", "[service.ingest]\ncheck = 'ingest'\n");
        let mut sim = start_all_up(&files);
        let target = sim.select_targets("sin/sin-1", Some("ingest")).remove(0);
        sim.bring_down(&target);

        let mut measurements = measure(&sim, [0.6; 4]);
        measurements.loads[0].used = first_load;
        rerank_once(&mut sim, &mut Reranker::default(), &measurements);
        assert_eq!(cluster_balance(&sim, "sin").capacity, capacity);
    }
}

#[test]
fn predicted_drain_names_the_clusters_that_get_the_clients() {
    let mut sim = start_sim("", "");
    let mut reranker = Reranker::default();
    let loads = [0.5, 0.9, 0.2, 0.2];
    run(&mut sim, &mut reranker, loads, 60);

    let before = sim.snapshot.clone();
    sim.apply_override("drain", "sin", None).unwrap();
    let predicted = reranker.clone().predict_next_step(sim.snapshot.clone(), &measure(&sim, loads));
    let takeovers = estimate_failover(&before, &predicted).takeovers;
    let named: Vec<&str> =
        takeovers.iter().map(|to| &*before.plan.inventory.cluster(to.cluster).key).collect();

    run(&mut sim, &mut reranker, loads, 1);
    assert_eq!((named, count_by_cluster(&sim, 11)), (vec!["bkk"], all_clients_at("bkk")));
}

#[test]
fn predicted_drain_below_min_nodes_names_the_remaining_nodes_only_if_they_keep_clients() {
    for (load, keeps_clients) in [(0.3, false), (0.8, true)] {
        let mut sim = start_all_up(&config_with_sin_nodes("capacity = 100\nmin_nodes = 3", 3));
        let mut reranker = Reranker::default();
        run(&mut sim, &mut reranker, [load; 4], 120);

        let before = sim.snapshot.clone();
        sim.apply_override("drain", "sin/sin-1", None).unwrap();
        let predicted = reranker.predict_next_step(sim.snapshot.clone(), &measure(&sim, [load; 4]));
        assert_eq!(!estimate_failover(&before, &predicted).degraded.is_empty(), keeps_clients, "at {load}");
    }
}

#[test]
fn backup_name_divides_a_cluster_among_spare_capacity_and_ignores_noise() {
    let mut files = config_files("", "");
    files.append("zones/x.test.toml", "backup = 'b'\n");
    let mut sim = start_all_up(&files);
    let mut reranker = Reranker::default();
    let backups = |sim: &SimServer| -> Vec<u8> {
        let query = |network| TestQuery::new("b.x.test.", "A").with_subnet(&format!("11.{network}.0.0/24"));
        let answers =
            (0..=255).map(|network| query(network).resolve(&sim.snapshot, &mut Worker::default(), sim.now));
        answers
            .map(|answer| answer.addresses()[0].to_string().rsplit('.').next().unwrap().parse().unwrap())
            .collect()
    };
    let count_at_jkt = |hosts: &[u8]| hosts.iter().filter(|host| **host == 21).count();

    run(&mut sim, &mut reranker, [0.2; 4], 120);
    assert_eq!(count_at_jkt(&backups(&sim)), 256, "the nearest cluster has spare capacity");

    run(&mut sim, &mut reranker, [0.6, 0.7, 0.1, 0.2], 180);
    let divided = backups(&sim);
    assert!((60..130).contains(&count_at_jkt(&divided)), "{divided:?}");
    for noise in [-0.04, 0.0, -0.02, -0.05] {
        run(&mut sim, &mut reranker, [0.6 + noise, 0.7 + noise, 0.1, 0.2], 15);
        assert_eq!(backups(&sim), divided);
    }

    files.append(
        "zones/clusters.toml",
        "[cluster.ams]\nplace = 'ams'\ncheck = 'edge'\ncapacity = 100\nnode.ams-1 = ['192.0.2.99']\n",
    );
    sim.reload(&files).unwrap();
    assert_eq!(backups(&sim), divided, "before the balancer's next step");
}

#[test]
fn path_quality_reports_its_moves_and_respects_rules() {
    let rule = "[[policy.near.rule]]\nfrom = { country = ['SG'] }\nprefer = ['sin']\n";
    for (rule, cluster) in [("", "jkt"), (rule, "sin")] {
        let mut sim = start_sim(&format!("quality = {{}}\n{rule}"), "");
        let mut reranker = Reranker::default();
        let mut tracker = QualityMoveTracker::default();
        rerank_for(&mut sim, &mut reranker, &path_measurements([200.0, 0.0, 0.0, 0.0]), 40);
        assert_eq!(count_by_cluster(&sim, 11), all_clients_at(cluster));

        if rule.is_empty() {
            let started = tracker.update(&sim.snapshot.plan, &sim.snapshot.rank_adjustments);
            assert!(
                matches!(&started[..], [QualityEvent { cluster, penalty_ms: Some(100..) }] if cluster == "sin")
            );
            let ended = tracker.update(&sim.snapshot.plan, &Default::default());
            assert_eq!(ended, [QualityEvent { cluster: "sin".into(), penalty_ms: None }]);
        }
    }
}
