//! Tests the labels of answer counters, and the counter of missed detection deadlines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::counter_ids::CounterRegistry;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::zones::ZoneCounterId;
use steerdns_core::topology::cluster::AnswerCounterId;
use steerdns_server::stats::ServerStats;

use crate::support::sim_server::{MemoryFiles, SimServer};

/// Returns the counter IDs, keyed by (service name, service label in metrics, cluster).
fn collect_counter_ids(
    registry: &CounterRegistry,
    plan: &Plan,
) -> BTreeMap<(String, String, String), AnswerCounterId> {
    let mut counter_ids = BTreeMap::new();
    for route in &plan.routes {
        let service = &plan.services[route.service.0 as usize];
        for id in &plan.maps[usize::from(route.map)].candidates {
            let counter_id = plan.counter_ids[route.counter_offset as usize + usize::from(id.0)];
            let labels = registry.labels(counter_id).unwrap();
            assert_eq!(labels.cluster, &*plan.inventory.cluster(*id).key);
            let (name, label) = (service.owner.to_string(), labels.service.to_owned());
            assert!(label == "other" || label == name, "{name} is counted as {label}");
            counter_ids.insert((name, label, labels.cluster.to_owned()), counter_id);
        }
    }
    counter_ids
}

fn read_file(path: &str) -> String {
    std::fs::read_to_string(path).unwrap()
}

#[test]
fn counter_ids_are_stable_when_entries_are_inserted_before_them() {
    let mut files = MemoryFiles::default();
    for file in ["clusters.toml", "live.example.com.zone", "live.example.com.toml"] {
        files.insert(&format!("zones/{file}"), &read_file(&format!("zones/{file}")));
    }
    let mut registry = CounterRegistry::default();
    let mut plan = files.load().unwrap().plan;
    registry.assign_counters(&mut plan);
    let before = collect_counter_ids(&registry, &plan);
    assert!(before.keys().all(|(name, label, _)| name == label), "{before:?}");
    let zone = plan.zone_counter_ids[0];

    let first = "[cluster.first]\nplace = [0, 0]\n[cluster.first.node]\nfirst-1 = [\"192.0.2.250\", \"2001:db8::250\"]\n";
    let clusters =
        read_file("zones/clusters.toml").replacen("\n[cluster.", &format!("\n{first}\n[cluster."), 1);
    files.insert("zones/clusters.toml", &clusters);
    let services = read_file("zones/live.example.com.toml");
    let service = "[service.first]\npolicy = \"everywhere\"\ncheck = \"edge\"\n";
    files.insert("zones/live.example.com.toml", &format!("{service}{services}"));
    files.insert(
        "zones/a.example.com.zone",
        "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n",
    );
    let mut plan = files.load().unwrap().plan;
    registry.assign_counters(&mut plan);
    let after = collect_counter_ids(&registry, &plan);
    assert!(after.len() > before.len());
    for (names, counter_id) in &before {
        assert_eq!(after.get(names), Some(counter_id), "{names:?}");
    }
    let distinct: BTreeSet<_> = after.values().collect();
    assert_eq!(distinct.len(), after.len(), "counter IDs are unique");
    let zones: Vec<_> = plan.served_zones.iter().map(|zone| zone.origin.to_string()).collect();
    assert_eq!(zones, ["a.example.com.", "live.example.com."]);
    assert_eq!(plan.zone_counter_ids[1], zone);
    assert_ne!(plan.zone_counter_ids[0], zone);
}

#[test]
fn names_over_the_label_limit_are_counted_as_other() {
    const ZONE: &str = "$TTL 1h\n@ SOA ns1 h 1 1h 15m 2w 5m\n@ NS ns1\nns1 A 192.0.2.53\n";
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\n");
    let mut clusters = String::from("[check.edge]\nkind = \"tcp\"\nport = 80\n[policy.everywhere]\n");
    for i in 0..12 {
        write!(
            clusters,
            "[cluster.c{i}]\nplace = [{i}, {i}]\n[cluster.c{i}.node]\nn{i} = [\"192.0.2.{i}\"]\n"
        )
        .unwrap();
    }
    files.insert("zones/clusters.toml", &clusters);
    for i in 0..130 {
        files.insert(&format!("zones/a{i}.test.zone"), ZONE);
    }
    let service = |name| format!("[service.{name}]\npolicy = \"everywhere\"\ncheck = \"edge\"\n");
    for i in 0..30 {
        files.insert(&format!("zones/steered{i}.test.zone"), ZONE);
        files.insert(&format!("zones/steered{i}.test.toml"), &["a", "b", "c"].map(service).concat());
    }
    let mut registry = CounterRegistry::default();
    let mut plan = files.load().unwrap().plan;
    registry.assign_counters(&mut plan);
    let counter_ids = collect_counter_ids(&registry, &plan);
    assert_eq!(counter_ids.len(), 30 * 3 * 12);
    let labeled = counter_ids.keys().filter(|(_, label, _)| label != "other").count();
    assert_eq!(
        labeled,
        1024 / 12 * 12,
        "a service is counted by name with all of its clusters, or with none"
    );
    let zones = plan.served_zones.iter().zip(&plan.zone_counter_ids);
    let (named, others): (Vec<_>, Vec<_>) =
        zones.partition(|(_, counter_id)| **counter_id != ZoneCounterId::OTHER);
    assert_eq!((named.len(), others.len()), (126, 34));
    assert!(others.iter().all(|(zone, _)| zone.steered.is_empty()), "zones with services are labeled first");
}

#[test]
fn only_a_failure_detected_after_the_ttl_counts_as_a_missed_deadline() {
    let mut plan = MemoryFiles::default().load().unwrap().plan;
    let stats = ServerStats::new(Instant::now());
    stats.metrics.register_plan(&mut plan);
    let mut sim = SimServer::from_plan(Arc::new(plan));
    sim.bring_all_up();
    let mut missed_after = |silence_secs: u64, cluster: &str| {
        let target = sim.select_targets(cluster, None)[0].clone();
        sim.record_success(&target);
        sim.changes.clear();
        sim.advance(Duration::from_secs(silence_secs));
        sim.bring_down(&target);
        let transitions = sim.changes.iter().flat_map(|changes| &changes.verdicts);
        transitions.for_each(|transition| stats.metrics.record_verdict_change(transition, sim.now));
        let text = stats.render_metrics(&sim.snapshot, sim.now).into_text();
        let line = text.lines().find_map(|line| line.strip_prefix("steerdns_promises_broken_total "));
        line.unwrap().parse::<u64>().unwrap()
    };
    assert_eq!(missed_after(4, "sin"), 0);
    assert_eq!(missed_after(6, "fra"), 1);
}
