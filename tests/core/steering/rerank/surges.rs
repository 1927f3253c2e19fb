//! Surges on a platform of eight clusters. The audience is in Malaysia, which is one of Singapore's several lists.

use steerdns_core::authority::rerank::collect_learned_demand;

use super::platform::{Nameserver, Platform};
use super::*;
use crate::steering::viewers::{Conditions, NO_LAG};

/// Each cluster's key, the country of its usual viewers, and its nodes. The first four are in one region.
const SITES: [(&str, &str, u8); 8] = [
    ("sin", "SG", 4),
    ("cgk", "ID", 2),
    ("bkk", "TH", 2),
    ("sgn", "VN", 2),
    ("nrt", "JP", 5),
    ("fra", "DE", 6),
    ("iad", "US", 6),
    ("gru", "BR", 3),
];
const EVENT: usize = SITES.len();
/// Country `n` has the /8 with this first byte plus `n`.
const FIRST_BYTE: u8 = 20;
const NETWORKS: u32 = 256;

const ORDINARY: Conditions = NO_LAG;

fn platform_files(nodes: [u8; 8]) -> MemoryFiles {
    let mut clusters = String::from("[check.edge]\nkind = 'tcp'\nport = 80\n");
    for (index, ((key, ..), count)) in SITES.iter().zip(nodes).enumerate() {
        clusters += &format!("[cluster.{key}]\nplace = '{key}'\ncheck = 'edge'\ncapacity_per_node = 100\n");
        clusters.extend((0..count).map(|node| format!("node.{key}-{node} = ['192.0.2.1{index}{node}']\n")));
    }

    let mut feed = String::new();
    for (country, byte) in SITES.iter().map(|site| site.1).chain(["MY", "BN", "LK"]).zip(FIRST_BYTE..) {
        feed += &format!("{byte}.0.0.0/8,{country},,,\n");
    }
    let mut files = config_files_with_clusters(&clusters, "", "");
    files.insert("geoip/own.csv", &feed);
    files
}

/// Each cluster has its usual audience, and the last audience is that of the event. All are counted in nodes.
fn start_platform(usual_load: f64, conditions: Conditions) -> Platform {
    let nodes = SITES.map(|site| site.2);
    let first_bytes = (FIRST_BYTE..).take(EVENT + 1).collect();
    let nameserver = Nameserver::start(&platform_files(nodes), first_bytes, NETWORKS);
    let lists = &nameserver.sim.snapshot.plan.maps[0].policy_map.lists;
    assert!(lists.iter().filter(|list| list.clusters[0].0 == 0).count() > 2);

    let audience = nodes.iter().map(|count| usual_load * f64::from(*count)).chain([0.0]).collect();
    let mut platform = Platform::new(nameserver, conditions, nodes.map(f64::from).into(), audience);
    platform.resolve();
    platform.run(90);
    platform.history.clear();
    assert!((0..=EVENT).all(|index| platform.answers[index][index % EVENT] == 1.0), "{:?}", platform.answers);
    platform
}

#[test]
fn sudden_surge_overloads_no_smaller_neighbor_and_settles_in_its_region() {
    let mut platform = start_platform(0.15, Conditions { connection_secs: 3.0, ceiling: 10.0, ..ORDINARY });
    platform.ramp_to(EVENT, 5.8, 10);
    platform.run(150);
    assert!(platform.peak_load(1..8) <= 1.1, "{}", platform.peak_load(1..8));
    let overloaded = platform.history.iter().filter(|loads| loads.iter().any(|load| *load > 1.05)).count();
    assert!(overloaded <= 25, "{overloaded} s");
    assert!(platform.answers[EVENT][..4].iter().sum::<f64>() > 0.95, "{:?}", platform.answers[EVENT]);
}

#[test]
fn saturated_cluster_is_relieved_although_all_others_are_above_the_low_watermark() {
    let mut platform = start_platform(0.82, ORDINARY);
    platform.ramp_to(EVENT, 2.2, 30);
    platform.run(30);
    platform.history.clear();
    platform.run(60);
    assert!(platform.peak_load(0..8) <= 1.1, "{}", platform.peak_load(0..8));
}

#[test]
fn rare_reports_of_a_saturated_cpu_do_not_hide_a_surge() {
    for phase_secs in [0, 3, 7] {
        let mut platform = start_platform(0.5, Conditions { report_secs: 10, ceiling: 0.97, ..ORDINARY });
        platform.run(phase_secs);
        platform.ramp_to(EVENT, 6.7, 60);
        platform.run(60);
        assert!(platform.peak_load(0..8) < 1.78, "{phase_secs}: {}", platform.peak_load(0..8));
    }
}

#[test]
fn restart_overloads_no_cluster_of_a_balanced_platform() {
    for audience in [1.2, 8.0] {
        let mut platform = start_platform(0.5, Conditions { connection_secs: 5.0, ..ORDINARY });
        platform.ramp_to(EVENT, audience, 40);
        platform.run(120);

        let snapshot = &platform.steering.sim.snapshot;
        let learned = collect_learned_demand(&snapshot.plan, &snapshot.rank_adjustments);
        platform.steering.reranker = Reranker::from_learned_demand(learned.into_iter().collect());
        platform.history.clear();
        platform.run(1);
        assert_eq!(platform.answers[EVENT][0] == 1.0, audience < 2.0, "only a full cluster sheds");
        platform.run(60);
        assert!(platform.peak_load(0..8) <= 1.2, "{}", platform.peak_load(0..8));
    }
}

#[test]
fn clients_return_soon_after_a_brief_surge() {
    let mut platform = start_platform(0.5, Conditions { connection_secs: 15.0, ..ORDINARY });
    platform.ramp_to(EVENT, 9.0, 30);
    platform.run(15);
    assert!(platform.answers[EVENT][0] < 0.5);

    platform.ramp_to(EVENT, 0.0, 10);
    platform.run(75);
    assert!(platform.answers[EVENT][0] >= 0.9, "{:?}", platform.answers[EVENT]);
}

#[test]
fn reload_or_new_node_during_a_surge_adds_no_overload() {
    for connection_secs in [5.0, 300.0] {
        let mut results = Vec::new();
        for added_nodes in [None, Some(0), Some(2)] {
            let mut platform = start_platform(0.5, Conditions { connection_secs, ..ORDINARY });
            platform.ramp_to(EVENT, 4.0, 40);
            if let Some(count) = added_nodes {
                let before = platform.answers.clone();
                let mut nodes = SITES.map(|site| site.2);
                nodes[0] += count;
                platform.capacities[0] = nodes[0].into();
                platform.steering.sim.reload(&platform_files(nodes)).unwrap();
                platform.steering.sim.bring_all_up();
                platform.resolve();
                assert_eq!(platform.answers, before);
            }
            platform.history.clear();
            platform.ramp_to(EVENT, 6.0, 20);
            platform.run(180);
            results.push((platform.peak_load(0..8), platform.viewers[EVENT][0]));
        }

        let (usual_peak, usual_at_home) = results[0];
        assert!(results.iter().all(|(peak, _)| *peak <= usual_peak.max(1.0) + 0.03), "{results:?}");
        assert!(results[2].1 > usual_at_home, "the new nodes take viewers: {results:?}");
    }
}

/// A tenth of every country's viewers prefer Tokyo, which gets no others while the region has spare capacity.
#[test]
fn peak_under_a_share_overloads_no_neighbor_and_keeps_the_share() {
    let nodes = SITES.map(|site| site.2);
    let mut files = platform_files(nodes);
    files.insert("zones/x.test.toml", "[service.s]\nshare = { own = 90, nrt = 10 }\n");
    let nameserver = Nameserver::start(&files, (FIRST_BYTE..).take(EVENT + 1).collect(), NETWORKS);
    let audience = nodes.iter().map(|count| 0.2 * f64::from(*count)).chain([0.0]).collect();
    let conditions = Conditions { connection_secs: 10.0, ..ORDINARY };
    let mut platform = Platform::new(nameserver, conditions, nodes.map(f64::from).into(), audience);
    platform.resolve();
    platform.run(90);

    let share = platform.answers[EVENT][4];
    platform.ramp_to(EVENT, 4.2, 180);
    platform.run(120);

    let answers = &platform.answers[EVENT];
    assert!(
        platform.peak_load(1..8) < 1.0 && platform.load(0) < 0.96,
        "{} {answers:?}",
        platform.peak_load(1..8)
    );
    assert!(share > 0.05 && answers[4] == share, "{share} {answers:?}");
}
