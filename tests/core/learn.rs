//! Tests what `steerdns learn` makes of samples: which cluster viewers get who never sent one.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use steerdns::places::cluster::{Cluster, ClusterId, Inventory};
use steerdns::places::geo::location::{Country, GeoLocation, GeoPoint};
use steerdns::places::geo::location_table::{LocationRange, LocationTable};
use steerdns::steering::learn::samples::SampleCollector;
use steerdns::steering::learn::{LearnStats, LearnedRttTable, learn_rtt_table};
use steerdns::steering::rank::rank_clusters;
use steerdns::steering::ranker::estimate_rtt_ms;
use steerdns::steering::rules::{Policy, RttSource, SpreadPrefixLen};

use crate::support::dice::Dice;

/// Clusters, each with its place; the first one is the nearest to all viewers of these tests.
const CLUSTERS: [(&str, f64, f64); 3] = [("sin", 1.35, 103.8), ("bkk", 13.8, 100.5), ("fra", 50.1, 8.7)];
const SIN: usize = 0;
/// Countries in which viewers are, with a town of each.
const TOWNS: [(&str, f64, f64); 3] = [("MY", 3.1, 101.7), ("ID", 0.5, 101.4), ("BN", 4.9, 114.9)];
/// Carriers in each country; an autonomous system is in all of them.
const CARRIERS: [u32; 4] = [64500, 64501, 64502, 64503];
/// Networks of each carrier in a country. The first half of them send samples.
const NETWORKS: u32 = 16;
/// How long the present is, in seconds.
const HOUR: u32 = 3600;
/// When the newest sample was measured.
const NOW: u32 = 1_767_571_200;

/// A way to a cluster that takes longer than its distance suggests.
type Detour = fn(town: usize, carrier: u32, cluster: usize, is_late: bool) -> f64;

fn inventory() -> Inventory {
    let cluster = |(key, lat, lon)| Cluster::new(key, GeoPoint::new(lat, lon).unwrap(), Vec::new());
    Inventory { clusters: CLUSTERS.map(cluster).into() }
}

/// The first address of a network.
fn address(town: usize, carrier: u32, network: u32) -> Ipv4Addr {
    let carrier = carrier - CARRIERS[0];
    Ipv4Addr::from((80 << 24) + (((town as u32 * 4 + carrier) * NETWORKS + network) << 8))
}

fn places() -> LocationTable {
    let mut places = LocationTable::new_empty();
    let mut stretches = vec![LocationRange { start: 0, location_id: 0 }];
    for (town, (country, lat, lon)) in TOWNS.into_iter().enumerate() {
        for carrier in CARRIERS {
            let (country, point) = (Country::parse(country), GeoPoint::new(lat, lon));
            let start = address(town, carrier, 0).into();
            stretches.push(LocationRange { start, location_id: places.locations.len() as u32 });
            places.locations.push(GeoLocation {
                country,
                point,
                asn: Some(carrier),
                ..GeoLocation::default()
            });
        }
    }
    stretches.push(LocationRange {
        start: u32::from(address(TOWNS.len() - 1, CARRIERS[3], NETWORKS)),
        location_id: 0,
    });
    places.v4 = Arc::new(stretches);
    places
}

fn learnt(detour: Detour, liars: usize) -> LearnedRttTable {
    learn_rtt_table(sampled(detour, liars, |_| true), &places(), &inventory(), 1_000_000)
}

/// The round-trip time that the distance suggests.
fn estimated(town: usize, cluster: usize) -> f64 {
    let point = |(_, lat, lon): (&str, f64, f64)| GeoPoint::new(lat, lon).unwrap();
    estimate_rtt_ms(point(TOWNS[town]).distance_km(point(CLUSTERS[cluster])))
}

/// Town, carrier, network and cluster of all routes that are measured: those of half of the networks.
fn routes() -> impl Iterator<Item = (usize, u32, u32, usize)> {
    let carriers = (0..TOWNS.len()).flat_map(|town| CARRIERS.map(|carrier| (town, carrier)));
    let networks =
        carriers.flat_map(|(town, carrier)| (0..NETWORKS / 2).map(move |network| (town, carrier, network)));
    networks.flat_map(|(town, carrier, network)| {
        (0..CLUSTERS.len()).map(move |cluster| (town, carrier, network, cluster))
    })
}

/// Samples of the carriers that `sends`, of yesterday and of the last hour. One network in `liars` sends any time; 0: none.
fn sampled(detour: Detour, liars: usize, sends: fn(u32) -> bool) -> SampleCollector {
    let (mut samples, mut dice, mut lies) = (SampleCollector::new(HOUR), Dice::new(1), false);
    for (town, carrier, network, cluster) in routes().filter(|route| sends(route.1)) {
        if cluster == 0 {
            lies = liars > 0 && dice.below(liars) == 0;
        }
        for sample in 0..20 {
            let is_late = sample < 10;
            let true_ms = estimated(town, cluster)
                + detour(town, carrier, cluster, is_late)
                + 5.0
                + dice.below(10) as f64;
            let ms = if lies { 1.0 + dice.below(400) as f64 } else { true_ms };
            let at = if is_late { NOW - sample } else { NOW - 24 * HOUR - sample };
            let host = IpAddr::from(address(town, carrier, network));
            samples.add_sample(host, ClusterId(cluster as u16), (ms * 1000.0) as u32, Some(at));
        }
    }
    samples
}

/// The first cluster of viewers whose networks sent no samples, by town and carrier, with the table in their policy.
fn served(learnt: &LearnedRttTable) -> Vec<[&'static str; 4]> {
    let (inventory, places) = (inventory(), places());
    let policy = Policy {
        key: "all".into(),
        clusters: (0..3).map(ClusterId).collect(),
        rules: Vec::new(),
        shares: Vec::new(),
        default_share: None,
        spread: SpreadPrefixLen::default(),
        ecs: true,
        rtt_rows: learnt.rows.clone(),
        rtt_date: None,
        rtt_margin: Duration::from_millis(5),
        quality: None,
        vantages: [].into(),
    };
    let first = |town: usize, carrier: u32| {
        let network = address(town, carrier, NETWORKS - 1).into();
        let ranking = rank_clusters(&policy, &policy.clusters, &inventory, places.lookup(network), network);
        CLUSTERS[usize::from(ranking.order[0].cluster.0)].0
    };
    (0..TOWNS.len()).map(|town| CARRIERS.map(|carrier| first(town, carrier))).collect()
}

/// What `served` returns where nobody takes a detour.
const NEAREST: [[&str; 4]; 3] = [["sin"; 4]; 3];

#[test]
fn without_detours_everybody_stays_at_the_nearest_cluster_whatever_a_tenth_of_liars_send() {
    for liars in [0, 10] {
        let learnt = learnt(|_, _, _, _| 0.0, liars);
        assert_eq!(served(&learnt), NEAREST);
        assert!(learnt.stats.countries == 3 && learnt.stats.proxied.is_empty(), "{:?}", learnt.stats);
    }
}

#[test]
fn a_carrier_that_takes_a_detour_goes_elsewhere_in_that_country_and_its_neighbours_stay() {
    let detour: Detour = |town, carrier, cluster, _| {
        if (town, carrier, cluster) == (0, 64501, SIN) { 80.0 } else { 0.0 }
    };
    for liars in [0, 10] {
        assert_eq!(served(&learnt(detour, liars)), [["sin", "bkk", "sin", "sin"], NEAREST[1], NEAREST[2]]);
    }
    let learnt = learnt(detour, 0);
    let of_carriers = learnt.rows.iter().filter(|row| matches!(row.source, RttSource::Carrier(..)));
    let of_carriers: Vec<_> =
        of_carriers.map(|row| (row.source.to_string(), row.cluster, row.country_filter)).collect();
    // Indonesia's town is 290 km away, and has viewers of the same AS number.
    assert_eq!(of_carriers, [("AS64501;3.1;101.7".into(), ClusterId(SIN as u16), Country::parse("MY"))]);
}

#[test]
fn a_carrier_whose_last_mile_is_slow_stays_although_it_measured_one_cluster_alone() {
    let mut samples = sampled(|_, _, _, _| 0.0, 0, |carrier| carrier != 64503);
    for (network, sample) in
        (0..NETWORKS / 2).flat_map(|network| (0..20).map(move |sample| (network, sample)))
    {
        // A mobile network: 40 ms more at best, and mostly 30 ms of queues on top, at any hour.
        let ms = if sample == 19 { 50 } else { 80 };
        samples.add_sample(
            address(0, 64503, network).into(),
            ClusterId(0),
            ms * 1000,
            Some(NOW - sample * 600),
        );
    }
    assert_eq!(served(&learn_rtt_table(samples, &places(), &inventory(), 1000)), NEAREST);
}

#[test]
fn one_network_of_a_large_carrier_does_not_move_the_others() {
    let mut samples =
        sampled(|_, _, cluster, _| if cluster == SIN { 15.0 } else { 0.0 }, 0, |carrier| carrier != 64503);
    for network in 0..NETWORKS / 2 {
        samples.add_sample(address(0, 64503, network).into(), ClusterId(0), 27_000, None);
    }
    // As fast as light allows.
    samples.add_sample(address(0, 64503, 0).into(), ClusterId(1), 12_000, None);
    let learnt = learn_rtt_table(samples, &places(), &inventory(), 1000);
    assert!(learnt.rows.iter().all(|row| matches!(row.source, RttSource::Point(_))), "{:?}", learnt.rows);
}

#[test]
fn a_city_keeps_its_own_route_however_many_networks_its_carriers_have_elsewhere() {
    let mut places = places();
    // All towns are of one country.
    places.locations.iter_mut().skip(1).for_each(|place| place.country = Country::parse("MY"));
    let detour: Detour = |town, _, cluster, _| if (town, cluster) == (2, SIN) { 120.0 } else { 0.0 };
    let LearnedRttTable { rows, .. } =
        learn_rtt_table(sampled(detour, 0, |_| true), &places, &inventory(), 1000);
    let to_sin = rows
        .iter()
        .filter(|row| row.cluster == ClusterId(0))
        .map(|row| (row.source.to_string(), row.ms > 100.0));
    assert_eq!(to_sin.collect::<Vec<_>>(), [("1.8;101.55".into(), false), ("4.9;114.9".into(), true)]);
}

#[test]
fn a_country_whose_cable_leads_elsewhere_follows_it() {
    let detour: Detour = |town, _, cluster, _| if (town, cluster) == (2, SIN) { 120.0 } else { 0.0 };
    assert_eq!(served(&learnt(detour, 10)), [NEAREST[0], NEAREST[1], ["bkk"; 4]]);
}

#[test]
fn a_cluster_that_is_slow_because_it_is_full_is_not_far_away() {
    // For half of the time, and just now.
    let detour: Detour = |_, _, cluster, is_late| if cluster == SIN && is_late { 80.0 } else { 0.0 };
    let learnt = learnt(detour, 10);
    assert_eq!((served(&learnt), learnt.stats.slowed_routes), (NEAREST.into(), 0));
}

#[test]
fn a_detour_that_one_carrier_takes_this_evening_counts_this_evening() {
    let detour: Detour = |town, carrier, cluster, is_late| match (town, carrier, cluster) {
        (1, 64502, SIN) if is_late => 90.0,
        // Meanwhile the cluster is fuller than usual.
        (_, _, SIN) if is_late => 30.0,
        _ => 0.0,
    };
    let learnt = learnt(detour, 0);
    assert_eq!(served(&learnt), [NEAREST[0], ["sin", "sin", "bkk", "sin"], NEAREST[2]]);
    assert_eq!(learnt.stats.slowed_routes, 1);
}

#[test]
fn times_that_light_cannot_reach_tell_of_a_proxy_or_of_a_wrong_place() {
    let (inventory, places) = (inventory(), places());
    let mut samples = SampleCollector::new(0);
    for network in 0..NETWORKS {
        for cluster in 0..3 {
            // Frankfurt's log has the times to a proxy beside it. One network is in Europe, whatever the database says.
            let ms = match (cluster, network) {
                (2, _) => 1,
                (_, 0) => 2,
                _ => 60,
            };
            samples.add_sample(address(2, 64500, network).into(), ClusterId(cluster), ms * 1000, None);
        }
    }
    samples.add_sample([8, 8, 8, 8].into(), ClusterId(0), 1000, None);
    let LearnedRttTable { stats: account, .. } = learn_rtt_table(samples, &places, &inventory, 1_000_000);
    let expected = LearnStats {
        networks: 15,
        sampling_interval: 1,
        unlocated: 1,
        implausible: 1,
        proxied: vec![ClusterId(2)],
        countries: 1,
        ..LearnStats::default()
    };
    assert_eq!(account, expected);
}

#[test]
fn a_table_that_would_be_too_long_lacks_rows_of_carriers_first() {
    let detour: Detour = |_, carrier, cluster, _| if (carrier, cluster) == (64501, SIN) { 80.0 } else { 0.0 };
    let learnt = |rows_max| learn_rtt_table(sampled(detour, 0, |_| true), &places(), &inventory(), rows_max);
    let (all, cut) = (learnt(100), learnt(10));
    assert_eq!(
        (all.rows.len(), all.stats.dropped_rows),
        (9 + 3, 0),
        "a row for each cluster and town, and one carrier in each"
    );
    assert_eq!((&cut.rows[..9], cut.rows.len(), cut.stats.dropped_rows), (&all.rows[..9], 10, 2));
}

#[test]
fn a_cable_that_breaks_this_evening_moves_all_carriers_of_its_country() {
    let detour: Detour =
        |town, _, cluster, is_late| if (town, cluster, is_late) == (0, SIN, true) { 90.0 } else { 0.0 };
    assert_eq!(served(&learnt(detour, 0)), [["bkk"; 4], NEAREST[1], NEAREST[2]]);
}

/// Learns each quarter of an hour from the visits that its last table caused. A visit measures the viewer's cluster, and in one of eleven
/// cases each other one, as the line for web players does among twelve clusters.
#[test]
fn in_a_week_of_evenings_a_carrier_leaves_once_and_returns_once_each_day_and_nobody_else_moves() {
    const QUARTER: u32 = HOUR / 4;
    const VISITS: usize = 12;
    let (places, inventory, mut dice) = (places(), inventory(), Dice::new(2));
    let (mut late, mut chosen, mut moves) = (VecDeque::new(), NEAREST.to_vec(), Vec::new());
    for quarter in 1..=7 * 96 {
        let now = NOW + quarter * QUARTER;
        for (town, carrier) in (0..TOWNS.len()).flat_map(|town| (0..4).map(move |carrier| (town, carrier))) {
            for (cluster, (key, ..)) in (0..VISITS).flat_map(|_| CLUSTERS.into_iter().enumerate()) {
                if key != chosen[town][carrier] && dice.below(11) > 0 {
                    continue;
                }
                let at = now - dice.below(QUARTER as usize) as u32;
                let is_evening = (19..23).contains(&(at / HOUR % 24));
                let detour = if (town, carrier, cluster) == (0, 1, SIN) && is_evening { 60.0 } else { 0.0 };
                // The cluster is full for 40 % of the time, and one sample in twenty meets a full buffer.
                let load = if cluster == SIN && at % 5000 < 2000 { 80.0 } else { 0.0 };
                let buffer = if dice.chance(5) { 100.0 } else { 0.0 };
                let ms = estimated(town, cluster) + 5.0 + dice.below(10) as f64 + detour + load + buffer;
                let network = address(town, CARRIERS[carrier], dice.below(NETWORKS as usize / 2) as u32);
                late.push_back((network, ClusterId(cluster as u16), (ms * 1000.0) as u32, at));
            }
        }
        while late.front().is_some_and(|sample| sample.3 + 4 * HOUR < now) {
            late.pop_front();
        }
        // The fastest times of the days before.
        let mut samples = SampleCollector::new(HOUR);
        for (town, carrier, network, cluster) in routes() {
            let micros = ((estimated(town, cluster) + 5.0) * 1000.0) as u32;
            samples.add_sample(
                address(town, carrier, network).into(),
                ClusterId(cluster as u16),
                micros,
                None,
            );
        }
        late.iter().for_each(|&(network, cluster, micros, at)| {
            samples.add_sample(network.into(), cluster, micros, Some(at))
        });
        let next = served(&learn_rtt_table(samples, &places, &inventory, 1000));
        for (town, carrier) in (0..TOWNS.len()).flat_map(|town| (0..4).map(move |carrier| (town, carrier))) {
            if next[town][carrier] != chosen[town][carrier] {
                moves.push((town, carrier, next[town][carrier], f64::from(quarter % 96) / 4.0));
            }
        }
        chosen = next;
    }
    println!("town, carrier, to which cluster, at which hour: {moves:?}");
    // The last return may be after the week's end.
    assert!((13..=14).contains(&moves.len()), "{moves:?}");
    for (number, (town, carrier, to, hour)) in moves.into_iter().enumerate() {
        let (cluster, since) =
            if number % 2 == 0 { ("bkk", hour - 19.0) } else { ("sin", (hour + 1.0) % 24.0) };
        assert!((town, carrier, to) == (0, 1, cluster) && (0.0..=2.0).contains(&since), "move {number}");
    }
}
