//! Paris fails or is drained. It is the nearest cluster for several countries, but its viewers are in only one.

use steerdns_core::authority::impact::baseline::{DemandModel, ImpactBaseline};
use steerdns_core::authority::publisher::simulate_balance::simulate_rebalance;

use super::platform::{Nameserver, Platform};
use super::*;
use crate::steering::viewers::{BOTH_LAGS, Conditions};

/// Each cluster's key, its capacity, and the country of its viewers.
const SITES: [(&str, f64, &str); 6] = [
    ("cdg", 4.0, "FR"),
    ("lhr", 2.0, "GB"),
    ("ber", 3.0, "PL"),
    ("fco", 3.0, "IT"),
    ("mad", 3.0, "ES"),
    ("iad", 9.0, "US"),
];
const NEAR_PARIS: [&str; 4] = ["FR", "BE", "CH", "LU"];

fn config_files(country: &str) -> MemoryFiles {
    let mut clusters = String::from("check.edge = { kind = 'http', load = { json = '/load', max = 1 } }\n");
    for (index, (key, capacity, _)) in SITES.iter().enumerate() {
        clusters += &format!("[cluster.{key}]\nplace = '{key}'\ncheck = 'edge'\ncapacity = {capacity}00\n");
        clusters += &format!("node.{key}-1 = ['192.0.2.1{index}']\n");
    }

    let countries = [country].into_iter().chain(SITES[1..].iter().map(|site| site.2)).chain(NEAR_PARIS);
    let feed: String =
        (20..).zip(countries).map(|(byte, country)| format!("{byte}.0.0.0/8,{country},,,\n")).collect();
    let mut files = config_files_with_clusters(&clusters, "distance = 'great-circle'\n", "");
    files.insert("geoip/own.csv", &feed);
    files
}

/// The other clusters are at 30%.
fn new_platform(country: &str, paris_load: f64) -> Platform {
    let nameserver = Nameserver::start(&config_files(country), (20..26).collect(), 256);
    let conditions = Conditions { connection_secs: 60.0, ..BOTH_LAGS };
    let mut platform = Platform::new(
        nameserver,
        conditions,
        SITES.map(|site| site.1).into(),
        SITES.map(|site| 0.3 * site.1).into(),
    );
    platform.audience[0] = paris_load * SITES[0].1;
    platform.resolve();
    assert_eq!(platform.answers[0][0], 1.0, "{country}");
    platform
}

/// The viewers of these clusters reconnect together, once their resolvers have the new answer.
fn crash(platform: &mut Platform, clusters: &[usize]) {
    for cluster in clusters {
        let sim = &mut platform.steering.sim;
        sim.bring_down(&sim.select_targets(SITES[*cluster].0, None)[0]);
    }
    platform.run(3);
    platform.resolve();
    for viewers in &mut platform.viewers {
        clusters.iter().for_each(|cluster| viewers[*cluster] = 0.0);
    }
}

#[test]
fn viewers_of_any_one_list_fit_their_continent_and_return() {
    for country in NEAR_PARIS {
        // Without a crash, Paris is drained.
        for crashed in [&[0][..], &[0, 1], &[0, 3], &[]] {
            let mut platform = new_platform(country, 0.6);
            platform.run(150);
            if crashed.is_empty() {
                platform.steering.sim.apply_override("drain", "cdg", Some(Duration::from_secs(140))).unwrap();
            }
            crash(&mut platform, crashed);
            platform.run(130);

            let context = format!("{country} {crashed:?}: {:?}", platform.answers);
            assert!(platform.answers[0][0] == 0.0 && platform.peak_load(5..6) < 0.301, "{context}");

            platform.steering.sim.bring_all_up();
            platform.run(150);
            assert!((0..6).all(|index| platform.answers[index][index] == 1.0), "{context}");

            // In a drain, slots move nearer after `hold`, while the reports still lack the viewers who have yet to reconnect.
            let limit = if crashed.is_empty() { 1.05 } else { 0.95 };
            assert!(platform.peak_load(0..6) < limit, "{context}: {}", platform.peak_load(0..6));
        }
    }
}

#[test]
fn nearest_cluster_gets_everyone_if_it_has_room() {
    let mut platform = new_platform("BE", 0.2);
    platform.run(150);
    crash(&mut platform, &[0]);
    assert_eq!(platform.answers[0][1], 1.0, "{:?}", platform.answers);
}

#[test]
fn clients_of_a_cluster_without_reports_avoid_only_a_full_neighbor() {
    for (london_load, share) in [(0.3, 1.0), (0.97, 0.0)] {
        let mut platform = new_platform("BE", 0.2);
        // An invalid report is ignored.
        platform.steering.false_loads.insert("cdg-1".into(), f64::NAN);
        platform.steering.false_loads.insert("lhr-1".into(), london_load);
        platform.run(30);
        crash(&mut platform, &[0]);
        assert_eq!(platform.answers[0][1], share, "{:?}", platform.answers);
    }
}

/// The clients are spread like addresses.
#[test]
fn drill_predicts_the_loads_after_a_failover() {
    let mut sim = start_all_up(&config_files("FR"));
    let (before, locations) = (sim.snapshot.clone(), sim.geography.build_location_table());
    let by_size = ImpactBaseline::new(&before, &locations, &DemandModel::ClusterSize, 0.7);
    let mut counts = std::collections::BTreeMap::new();
    for (index, (key, ..)) in SITES.into_iter().enumerate() {
        let failed =
            sim.publisher().simulate_failure(|target| usize::from(target.cluster.0) == index, sim.now);
        let address_share = by_size.compute_score(&failed).moved;
        counts.insert(key.into(), (address_share * 1e12) as u64);
    }

    let baseline = ImpactBaseline::new(&before, &locations, &DemandModel::AnswerCounts(counts), 0.7);
    let failed = sim.publisher().simulate_failure(|target| target.cluster.0 == 0, sim.now);
    let predicted =
        baseline.cluster_loads(&simulate_rebalance(&baseline, &before, &failed, sim.now).unwrap());
    assert!(baseline.cluster_loads(&failed)[1] > 200.0, "without load balancing, London is overloaded");

    let mut reranker = Reranker::default();
    for second in 0..450 {
        if second == 150 {
            sim.bring_down(&sim.select_targets("cdg", None)[0]);
            rerank_once(&mut sim, &mut reranker, &RerankMeasurements::default());
        }
        let loads = SITES.iter().zip(baseline.cluster_loads(&sim.snapshot));
        let loads = loads.map(|((key, size, _), load)| load_report(&sim, key, load / size / 100.0)).collect();
        rerank_once(&mut sim, &mut reranker, &RerankMeasurements { loads, ..Default::default() });
    }

    let actual = baseline.cluster_loads(&sim.snapshot);
    for (index, (_, size, _)) in SITES.iter().enumerate() {
        assert!((actual[index] - predicted[index]).abs() < 10.0 * size, "{actual:?} {predicted:?}");
    }
}
