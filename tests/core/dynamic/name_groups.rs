//! Tests that the groups of dynamic names are updated correctly, and with work proportional to what changed.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use steerdns_core::authority::impact::displaced::ClientGroup;
use steerdns_core::authority::impact::last_resort::find_last_resort_clusters;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::authority::snapshot::name_groups::collect_name_groups;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::observability::alert::summary::ProblemSummary;

use super::{DynamicZoneFixture, config_files};
use crate::support::proptest_config;

/// Starts a server where `sin` has 20 healthy addresses, and a name for each of their 190 pairs.
pub(super) fn server_with_all_pairs() -> DynamicZoneFixture {
    let mut zone = DynamicZoneFixture::new();
    let pairs = (1..=20).flat_map(|one| (1..one).map(move |other| (one, other)));
    let lines = pairs
        .flat_map(|(one, other)| [one, other].map(|ip| format!("add n{one}-{other} 60 A 203.0.113.{ip}")));
    assert_eq!(zone.send_update("sin", &lines.collect::<Vec<_>>()), "NOERROR");
    zone.set_health("all", true);
    zone
}

/// Evaluates alerts, status, history and drains on the server's current state, and returns the number of
/// address sets that this examined.
fn count_examined_sets(zone: &DynamicZoneFixture) -> u64 {
    let sim = &zone.server.sim;
    let before = sim.snapshot.name_group_cache.examined_set_count();
    let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
    ProblemSummary::new(&sim.snapshot, &conditions, &Default::default());
    ClientGroup::collect_dynamic(&[&sim.snapshot]);
    find_last_resort_clusters(&sim.snapshot);
    sim.snapshot.name_group_cache.examined_set_count() - before
}

#[test]
fn only_the_address_sets_that_changed_are_examined() {
    let mut zone = server_with_all_pairs();
    count_examined_sets(&zone);
    assert_eq!(count_examined_sets(&zone), 0, "all nodes are up");
    for address in 1..=3 {
        zone.set_health(&format!("203.0.113.{address}"), false);
        assert_eq!(count_examined_sets(&zone), 19, "the failed address is in 19 pairs");
    }
    zone.server.sim.advance(Duration::from_secs(2));
    assert_eq!(count_examined_sets(&zone), 0, "the nodes stay down");
    assert_eq!(zone.send_update("sin", &["add n2-1 60 TXT owner"]), "NOERROR");
    assert_eq!(count_examined_sets(&zone), 0, "no name has other addresses");
    assert_eq!(zone.send_update("sin", &["add n2-1 60 A 203.0.113.3"]), "NOERROR");
    assert_eq!(count_examined_sets(&zone), 2, "a name has left one set and joined another");
    zone.server.sim.reload(&config_files()).unwrap();
    assert_eq!(count_examined_sets(&zone), 0, "a reload has left the zone unchanged");
    assert_eq!(zone.send_update("sin", &["add new 60 A 203.0.113.21"]), "NOERROR");
    assert_eq!(count_examined_sets(&zone), 1, "the cluster has a new node");
}

#[test]
fn the_alert_for_a_node_counts_the_names_that_lose_its_cluster() {
    let mut zone = server_with_all_pairs();
    let first_node_summary = |zone: &DynamicZoneFixture| {
        let sim = &zone.server.sim;
        let conditions = health_conditions(&sim.snapshot, sim.now, Duration::ZERO).unwrap();
        let mut summaries = conditions.into_iter().map(|condition| condition.summary);
        summaries.find(|summary| summary.starts_with("node 203-0-113-1 ")).unwrap()
    };
    (1..=4).for_each(|address| zone.set_health(&format!("203.0.113.{address}"), false));
    let summary = first_node_summary(&zone);
    assert!(summary.contains("so n2-1.k8s.example.com and 2 other names can no longer"), "{summary}");
    assert_eq!(zone.send_update("sin", &["delete n2-1"]), "NOERROR");
    let summary = first_node_summary(&zone);
    assert!(summary.contains("so n3-1.k8s.example.com and 1 other name can no longer"), "{summary}");
}

/// A change to the records or the nodes of the zone. Clusters and addresses are given by number.
#[derive(Clone, Debug)]
enum ZoneChange {
    /// Replaces a cluster's addresses for a name with those whose bits are set.
    Write {
        cluster: usize,
        name: u8,
        address_mask: u8,
    },
    Probe {
        cluster: usize,
        address: usize,
        is_up: bool,
    },
    Override {
        cluster: usize,
        action: &'static str,
    },
    Wait {
        secs: u64,
    },
}

impl ZoneChange {
    /// Returns a strategy that generates random changes.
    fn strategy() -> impl Strategy<Value = ZoneChange> {
        let actions = prop::sample::select(vec!["drain", "hold-down", "hold-up", "clear"]);
        prop_oneof![
            4 => (0..2usize, 0..6u8, 0..16u8)
                .prop_map(|(cluster, name, address_mask)| ZoneChange::Write { cluster, name, address_mask }),
            4 => (0..2usize, 0..4usize, any::<bool>())
                .prop_map(|(cluster, address, is_up)| ZoneChange::Probe { cluster, address, is_up }),
            1 => (0..2usize, actions).prop_map(|(cluster, action)| ZoneChange::Override { cluster, action }),
            1 => (1..40u64).prop_map(|secs| ZoneChange::Wait { secs }),
        ]
    }

    /// Applies this change to the server of `zone`. Each cluster has three IPv4 addresses and one for IPv6.
    fn apply(&self, zone: &mut DynamicZoneFixture) {
        let clusters = ["sin", "ams"];
        let record = |cluster: usize, address: usize| match address {
            3 => ("AAAA", format!("2001:db8:9::{}", cluster + 1)),
            _ => ("A", format!("203.0.113.{}", 10 * cluster + address + 1)),
        };
        match *self {
            ZoneChange::Write { cluster, name, address_mask } => {
                let records =
                    (0..4).filter(|bit| address_mask >> bit & 1 == 1).map(|bit| record(cluster, bit));
                let additions = records.map(|(rtype, address)| format!("add n{name} 60 {rtype} {address}"));
                let lines: Vec<String> = [format!("delete n{name}")].into_iter().chain(additions).collect();
                assert_eq!(zone.send_update(clusters[cluster], &lines), "NOERROR");
            }
            ZoneChange::Probe { cluster, address, is_up } => {
                zone.set_health(&record(cluster, address).1, is_up)
            }
            ZoneChange::Override { cluster, action } => {
                zone.server.sim.apply_override(action, clusters[cluster], None).unwrap();
            }
            ZoneChange::Wait { secs } => zone.server.sim.advance(Duration::from_secs(secs)),
        }
    }
}

proptest! {
    #![proptest_config(proptest_config(24))]

    #[test]
    fn updated_groups_equal_those_computed_from_scratch(
        changes in prop::collection::vec((ZoneChange::strategy(), any::<prop::sample::Index>()), 1..50),
    ) {
        let mut files = config_files();
        // These keys belong to `[cluster.ams]`, the last table of the file.
        files.append("zones/clusters.toml", "min_nodes = 2\nramp = \"60s\"\n");
        let (mut zone, mut snapshots) = (DynamicZoneFixture::from_files(&files), Vec::new());
        for (change, reader_position) in changes {
            change.apply(&mut zone);
            let now = zone.server.sim.now;
            snapshots.push(zone.server.sim.snapshot.clone());
            let evaluate = |snapshot: &Snapshot| {
                let conditions = health_conditions(snapshot, now, Duration::ZERO).unwrap_or_default();
                let summary = ProblemSummary::new(snapshot, &conditions, &Default::default());
                (format!("{:?}", collect_name_groups(&[snapshot])), conditions, summary)
            };
            // A reader that lags behind, such as the history, uses the same cache for an older snapshot.
            for snapshot in [reader_position.get(&snapshots), &zone.server.sim.snapshot] {
                let uncached = Snapshot { name_group_cache: Arc::default(), ..snapshot.clone() };
                prop_assert_eq!(evaluate(snapshot), evaluate(&uncached));
            }
        }
    }
}
