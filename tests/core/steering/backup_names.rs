//! Tests the backup name of a service.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use steerdns_config::diagnostic::render;
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::impact::change::{ChangeReport, DiffSide};
use steerdns_core::authority::impact::map_overlay::MapOverlays;
use steerdns_core::authority::impact::removals::RemovalBaseline;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::observability::alert::condition::evaluate::health_conditions;
use steerdns_core::steering::choose::ChoiceReason;

use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::sim_server::{MemoryFiles, SimServer};

const CLUSTERS: [&str; 5] = ["sin", "fra", "gru", "iad", "syd"];
const BACKUP: &str = "backup = \"play-backup\"\n";

/// Cluster n has the addresses 192.0.2.n and 2001:db8::n. `service` follows the header of the service `play`.
fn config_files(service: &str) -> MemoryFiles {
    let mut files = MemoryFiles::default();
    files.insert("steerdns.toml", "listen = [\"127.0.0.1:5300\"]\ngeoip.builtin = 'countries'\ngeoip.databases = [\"countries.mmdb\"]\n");
    files.insert("zones/clusters.toml", "[check.edge]\nkind = \"tcp\"\nport = 80\n");
    for (index, key) in CLUSTERS.iter().enumerate() {
        let node = format!("node.{key}-1 = [\"192.0.2.{index}\", \"2001:db8::{index}\"]");
        files.append("zones/clusters.toml", &format!("[cluster.{key}]\nplace = \"{key}\"\n{node}\n"));
    }
    files.insert(
        "zones/x.test.zone",
        "$TTL 300\n@ SOA ns1 hostmaster 1 2 3 4 5\n@ NS ns1\nns1 A 203.0.113.53\n",
    );
    files.insert("zones/x.test.toml", &format!("[service.play]\ncheck = \"edge\"\n{service}"));
    files
}

fn only(clusters: &[usize]) -> String {
    format!(
        "[[service.play.rule]]\nonly = {:?}\n",
        clusters.iter().map(|index| CLUSTERS[*index]).collect::<Vec<_>>()
    )
}

fn resolve(sim: &SimServer, label: &str, qtype: &str, subnet: &str) -> TestResponse {
    let query = TestQuery::new(&format!("{label}.x.test."), qtype).with_subnet(subnet);
    query.resolve(&sim.snapshot, &mut Worker::default(), sim.now)
}

fn answered_cluster(response: &TestResponse) -> Option<usize> {
    response.addresses().first().map(|address| match address {
        IpAddr::V4(v4) => v4.octets()[3].into(),
        IpAddr::V6(v6) => v6.octets()[15].into(),
    })
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum ClusterCondition {
    Up,
    Down,
    Drained,
    ForcedDown,
}

fn start_server(service: &str, conditions: &[ClusterCondition]) -> SimServer {
    let mut sim = SimServer::start(&config_files(service)).unwrap();
    sim.bring_all_up();
    for (key, condition) in CLUSTERS.iter().zip(conditions) {
        match condition {
            ClusterCondition::Up => {}
            ClusterCondition::Down => {
                sim.select_targets(key, None).iter().for_each(|target| sim.bring_down(target))
            }
            ClusterCondition::Drained => sim.apply_override("drain", key, None).unwrap(),
            ClusterCondition::ForcedDown => sim.apply_override("hold-down", key, None).unwrap(),
        }
    }
    sim
}

proptest! {
    #![proptest_config(crate::support::proptest_config(96))]

    #[test]
    fn backup_name_gives_the_next_healthy_cluster_or_else_the_service_answer(
        order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
        length in 1..=4_usize,
        is_by_distance in any::<bool>(),
        all_down in prop::sample::select(vec!["\"serve-all\"", "\"servfail\"", "{ fallback = \"syd\" }"]),
        conditions in prop::collection::vec(
            prop::sample::select(vec![
                ClusterCondition::Up,
                ClusterCondition::Up,
                ClusterCondition::Down,
                ClusterCondition::Drained,
                ClusterCondition::ForcedDown,
            ]),
            CLUSTERS.len(),
        ),
        networks in prop::collection::vec((1..224_u8, any::<u8>()), 4),
    ) {
        let keys: Vec<_> = order[..length].iter().map(|index| CLUSTERS[*index]).collect();
        let policy = if is_by_distance { format!("clusters = {keys:?}\n") } else { only(&order[..length]) };
        let settings = format!("ttl = '20s'\nall_down = {all_down}\n{policy}");
        let (sim, plain) = (start_server(&format!("{BACKUP}{settings}"), &conditions), start_server(&settings, &conditions));
        let plan = &sim.snapshot.plan;
        for ((first, second), qtype) in networks.into_iter().zip(["A", "AAAA"].into_iter().cycle()) {
            let subnet = format!("{first}.{second}.0.0/24");
            let [primary, backup] = ["play", "play-backup"].map(|label| resolve(&sim, label, qtype, &subnet));
            prop_assert_eq!(primary.answers(), resolve(&plain, "play", qtype, &subnet).answers());
            // The ranking is the order in which the service uses the clusters as they are drained.
            let (mut probe, mut ranking) = (SimServer::from_plan(Arc::clone(plan)), Vec::new());
            probe.bring_all_up();
            for _ in 0..length {
                ranking.extend(answered_cluster(&resolve(&probe, "play", qtype, &subnet)));
                probe.apply_override("drain", CLUSTERS[*ranking.last().unwrap()], None).unwrap();
            }
            ranking.extend(all_down.contains("syd").then_some(4));
            let next = ranking[1..].iter().copied().find(|index| conditions[*index] == ClusterCondition::Up);
            let has_failed_over = conditions[ranking[0]] != ClusterCondition::Up;
            let next = next.filter(|_| !has_failed_over);
            prop_assert_eq!(answered_cluster(&backup), next.or(answered_cluster(&primary)));
            prop_assert_eq!((backup.status(), backup.subnet_option()), (primary.status(), primary.subnet_option()));
            if let Some(decision) = backup.info.and_then(|info| info.decision) {
                let own_reason = primary.info.unwrap().decision.unwrap().reason;
                prop_assert_eq!(decision.reason, if has_failed_over { own_reason } else { ChoiceReason::Backup });
                prop_assert_eq!(backup.message.answers[0].ttl == 20, next.is_some() || primary.message.answers[0].ttl == 20);
            }
        }
        let overhead = |sim: &SimServer| {
            let (plan, alerts) = (&sim.snapshot.plan, health_conditions(&sim.snapshot, sim.now, Duration::from_secs(9999)));
            let alerts: BTreeSet<_> = alerts.unwrap().into_iter().map(|alert| alert.summary).collect();
            let demand: Vec<_> = plan.groups.iter().map(|group| group.demand).collect();
            (alerts, demand, plan.targets.len(), plan.maps.len(), plan.services.len())
        };
        prop_assert_eq!(overhead(&sim), overhead(&plain));
    }
}

#[test]
fn backup_name_of_a_service_with_a_cdn_is_a_cname() {
    for (order, expected) in
        [("\"sin\", \"cdn\"", "edge.cdn.example."), ("\"cdn\", \"sin\"", "sin.play.steerdns.x.test.")]
    {
        let mut files =
            config_files(&format!("{BACKUP}clusters = [{order}]\n[[service.play.rule]]\nonly = [{order}]\n"));
        files.append("zones/clusters.toml", "[cluster.cdn]\ntarget = \"edge.cdn.example\"\n");
        let mut sim = SimServer::start(&files).unwrap();
        sim.bring_all_up();
        for qtype in ["A", "AAAA", "TXT"] {
            let answers = resolve(&sim, "play-backup", qtype, "18.0.0.0/24").answers();
            assert!(answers.len() == 1 && answers[0].ends_with(expected), "{answers:?}");
        }
    }
}

#[test]
fn first_choice_is_the_cluster_of_the_clients_share() {
    let service = format!("{BACKUP}share = {{ sin = 50, fra = 50 }}\n");
    let (healthy, failed) = (start_server(&service, &[]), start_server(&service, &[ClusterCondition::Down]));
    let mut first_choices = BTreeSet::new();
    for subnet in (0..64).map(|network| format!("18.{network}.0.0/24")) {
        let cluster = |sim, label| answered_cluster(&resolve(sim, label, "A", &subnet)).unwrap();
        first_choices.insert(cluster(&healthy, "play"));
        assert_eq!(
            cluster(&failed, "play") == cluster(&failed, "play-backup"),
            cluster(&healthy, "play") == 0
        );
    }
    assert_eq!(first_choices, [0, 1].into());
}

#[test]
fn backup_names_do_not_change_which_typos_are_destructive() {
    for (others, is_destructive) in [(3, true), (4, false)] {
        let [old, new] = ["s", "typo"].map(|first| {
            let service = |number| {
                let name = if number == 0 { first } else { "s" };
                format!("[service.{name}{number}]\ncheck = \"edge\"\nbackup = \"b{number}\"\n")
            };
            config_files(&(0..others).map(service).collect::<String>()).load().unwrap().plan
        });
        let removals =
            RemovalBaseline::from_plan(&old).find_removals(&RemovalBaseline::from_plan(&new), &new);
        assert_eq!(removals.destructive_summary().is_some(), is_destructive);
    }
}

#[test]
fn invalid_backup_names_are_rejected_with_the_reason() {
    for (service, records, expected) in [
        ("backup = \"PLAY\"", "", "own name"),
        ("backup = \"play.other.test.\"", "", "zone"),
        ("backup = \"*.b\"", "", "wildcards"),
        ("backup = \"b\"\nspread_answers = 2", "", "spread_answers"),
        ("backup = \"b\"", "b A 192.0.2.9\n", "also has A records"),
        ("backup = \"a.b\"", "b NS ns1\n", "delegation"),
        ("backup = \"b\"\n[service.b]\ncheck = \"edge\"", "", "already in use"),
        ("backup = \"b\"\n[service.c]\ncheck = \"edge\"\nbackup = \"B\"", "", "already in use"),
    ] {
        let mut files = config_files(service);
        files.append("zones/x.test.zone", records);
        let error = files.load().err().unwrap_or_default();
        assert!(error.contains(expected), "{service}: {error}");
    }
}

#[test]
fn diff_reports_a_new_backup_cluster_but_no_moved_traffic() {
    let versions = [[0, 1], [0, 2]].map(|order| {
        let loaded = config_files(&format!("{BACKUP}{}", only(&order))).load().unwrap();
        (Snapshot::all_up(Arc::new(loaded.plan)), loaded.geo_data.build_location_table())
    });
    let [before, after] = versions.each_ref().map(|(snapshot, locations)| DiffSide {
        snapshot,
        locations,
        zones: &[],
        format_record: &render::format_record,
    });
    let report = ChangeReport::new(&before, &after, None, &mut MapOverlays::new(after.locations));
    let names: Vec<_> = report.moves.iter().flat_map(|group| &group.services).collect();
    assert_eq!((names, report.moved), (vec![&"play-backup.x.test.".to_owned()], 0.0));
}

#[test]
fn diff_counts_the_clients_of_a_service_that_becomes_a_backup_name() {
    let services = [
        format!("{}[service.play-backup]\ncheck = \"edge\"\nclusters = [\"sin\"]\n", only(&[0, 1])),
        format!("{BACKUP}{}", only(&[0, 1])),
    ];
    let versions = services.map(|service| {
        let loaded = config_files(&service).load().unwrap();
        (Snapshot::all_up(Arc::new(loaded.plan)), loaded.geo_data.build_location_table())
    });
    let [before, after] = versions.each_ref().map(|(snapshot, locations)| DiffSide {
        snapshot,
        locations,
        zones: &[],
        format_record: &render::format_record,
    });
    assert!(ChangeReport::new(&before, &after, None, &mut MapOverlays::new(after.locations)).moved > 0.99);
}
