//! Tests the RTT table that `steerdns learn` builds from samples, by checking which cluster serves clients
//! that sent no samples.

mod large_carriers;
mod path_trouble;

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use steerdns_core::observability::path_text::describe_troubled_path;
use steerdns_core::steering::distance::DistanceModel::{Backbone, GreatCircle};
use steerdns_core::steering::learn::samples::SampleCollector;
use steerdns_core::steering::learn::{LearnStats, LearnedRttTable, learn_rtt_table};
use steerdns_core::steering::path_trouble::find_troubled_paths;
use steerdns_core::steering::rank::rank_clusters;
use steerdns_core::steering::rules::{Policy, RttSource, SpreadPrefixLen};
use steerdns_core::topology::cluster::{Cluster, ClusterId, Inventory};
use steerdns_core::topology::geo::location::{Country, GeoLocation, GeoPoint};
use steerdns_core::topology::geo::location_table::{LocationRange, LocationTable};

use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;

/// Key, latitude and longitude of each cluster. The first is the nearest to all clients in these tests.
const CLUSTERS: [(&str, f64, f64); 3] = [("sin", 1.35, 103.8), ("bkk", 13.8, 100.5), ("fra", 50.1, 8.7)];
const SIN: usize = 0;
/// The countries of the clients, each with the coordinates of one city.
const CITIES: [(&str, f64, f64); 3] = [("MY", 3.1, 101.7), ("ID", 0.5, 101.4), ("BN", 4.9, 114.9)];
const MALAYSIA: usize = 0;
/// The AS numbers of the carriers. Each carrier operates in every country.
const CARRIERS: [u32; 4] = [64500, 64501, 64502, 64503];
/// The number of networks that a carrier has in each country. The first half of them send samples.
const NETWORKS_PER_CARRIER: u32 = 16;
/// The window in which samples count as recent.
const HOUR_SECS: u32 = 3600;
/// The time of the newest sample.
const NOW_UNIX_SECS: u32 = 1_767_571_200;

/// Returns how many milliseconds longer the path to a cluster takes than its distance suggests.
type DetourFn = fn(town: usize, carrier: u32, cluster: usize, is_late: bool) -> f64;

fn build_inventory() -> Inventory {
    let cluster = |(key, lat, lon)| Cluster::new(key, GeoPoint::new(lat, lon).unwrap(), Vec::new());
    Inventory { clusters: CLUSTERS.map(cluster).into() }
}

/// Returns the first address of a network.
fn network_address(city: usize, carrier: u32, network: u32) -> Ipv4Addr {
    let carrier = carrier - CARRIERS[0];
    Ipv4Addr::from((80 << 24) + (((city as u32 * 4 + carrier) * NETWORKS_PER_CARRIER + network) << 8))
}

fn build_location_table() -> LocationTable {
    let mut locations = LocationTable::new_empty();
    let mut ranges = vec![LocationRange { start: 0, location_id: 0 }];
    for (city, (country, lat, lon)) in CITIES.into_iter().enumerate() {
        for carrier in CARRIERS {
            let (country, point) = (Country::parse(country), GeoPoint::new(lat, lon));
            let start = network_address(city, carrier, 0).into();
            ranges.push(LocationRange { start, location_id: locations.locations.len() as u32 });
            locations.locations.push(GeoLocation {
                country,
                point,
                asn: Some(carrier),
                ..GeoLocation::default()
            });
        }
    }
    ranges.push(LocationRange {
        start: u32::from(network_address(CITIES.len() - 1, CARRIERS[3], NETWORKS_PER_CARRIER)),
        location_id: 0,
    });
    locations.v4 = Arc::new(ranges);
    locations
}

fn learn_with_detour(detour: DetourFn, bogus_one_in: usize) -> LearnedRttTable {
    learn_rtt_table(
        generate_samples(detour, bogus_one_in, |_| true),
        &build_location_table(),
        &build_inventory(),
        GreatCircle,
        1_000_000,
    )
}

/// Returns the round-trip time estimated from the distance.
fn estimated_rtt_ms(city: usize, cluster: usize) -> f64 {
    let point = |(_, lat, lon): (&str, f64, f64)| GeoPoint::new(lat, lon).unwrap();
    GreatCircle.estimate_rtt_ms(point(CITIES[city]).distance_km(point(CLUSTERS[cluster])))
}

/// Returns the city, carrier, network and cluster of each measured route. Half of the networks are measured.
fn measured_routes() -> impl Iterator<Item = (usize, u32, u32, usize)> {
    let carriers = (0..CITIES.len()).flat_map(|city| CARRIERS.map(|carrier| (city, carrier)));
    let networks = carriers.flat_map(|(city, carrier)| {
        (0..NETWORKS_PER_CARRIER / 2).map(move |network| (city, carrier, network))
    });
    networks.flat_map(|(city, carrier, network)| {
        (0..CLUSTERS.len()).map(move |cluster| (city, carrier, network, cluster))
    })
}

/// Generates samples from yesterday and from the last hour, for the carriers that `is_sampled` accepts. One
/// network in `bogus_one_in` sends random times; 0 means none.
fn generate_samples(detour: DetourFn, bogus_one_in: usize, is_sampled: fn(u32) -> bool) -> SampleCollector {
    let (mut samples, mut rng, mut is_bogus) = (SampleCollector::new(HOUR_SECS), SeededRng::new(1), false);
    for (city, carrier, network, cluster) in measured_routes().filter(|route| is_sampled(route.1)) {
        if cluster == 0 {
            is_bogus = bogus_one_in > 0 && rng.next_below(bogus_one_in) == 0;
        }
        for sample in 0..20 {
            let is_recent = sample < 10;
            let true_ms = estimated_rtt_ms(city, cluster)
                + detour(city, carrier, cluster, is_recent)
                + 5.0
                + rng.next_below(10) as f64;
            let ms = if is_bogus { 1.0 + rng.next_below(400) as f64 } else { true_ms };
            let timestamp =
                if is_recent { NOW_UNIX_SECS - sample } else { NOW_UNIX_SECS - 24 * HOUR_SECS - sample };
            let host = IpAddr::from(network_address(city, carrier, network));
            samples.add_sample(host, ClusterId(cluster as u16), (ms * 1000.0) as u32, Some(timestamp));
        }
    }
    samples
}

/// Returns the first-ranked cluster, by city and carrier, for networks that sent no samples. The policy uses
/// the learned `table`.
fn preferred_clusters(table: &LearnedRttTable) -> Vec<[&'static str; 4]> {
    let (inventory, locations) = (build_inventory(), build_location_table());
    let policy = Policy {
        key: "all".into(),
        clusters: (0..3).map(ClusterId).collect(),
        rules: Vec::new(),
        shares: Vec::new(),
        default_share: None,
        spread: SpreadPrefixLen::default(),
        ecs: true,
        distance: GreatCircle,
        rtt_rows: table.rows.clone(),
        learned_table: None,
        rtt_margin: Duration::from_millis(5),
        overflow_cdns: Vec::new(),
        cdn_after: Duration::ZERO,
        quality: None,
        vantages: [].into(),
    };
    let first = |city: usize, carrier: u32| {
        let network = network_address(city, carrier, NETWORKS_PER_CARRIER - 1).into();
        let ranking =
            rank_clusters(&policy, &policy.clusters, &inventory, locations.lookup(network), network);
        CLUSTERS[usize::from(ranking.order[0].cluster.0)].0
    };
    (0..CITIES.len()).map(|city| CARRIERS.map(|carrier| first(city, carrier))).collect()
}

/// The result of `preferred_clusters` if there are no detours.
const NEAREST: [[&str; 4]; 3] = [["sin"; 4]; 3];
const ONE_CARRIER_MOVED: [[&str; 4]; 3] = [["sin", "bkk", "sin", "sin"], NEAREST[1], NEAREST[2]];
const MALAYSIA_MOVED: [[&str; 4]; 3] = [["bkk"; 4], NEAREST[1], NEAREST[2]];

/// Returns each carrier's cluster, and the troubled paths.
fn route_and_describe(
    samples: SampleCollector,
    locations: &LocationTable,
) -> (Vec<[&'static str; 4]>, Vec<String>) {
    let inventory = build_inventory();
    let table = learn_rtt_table(samples, locations, &inventory, GreatCircle, 1000);
    let paths = find_troubled_paths(&table.rows);
    (preferred_clusters(&table), paths.iter().map(|path| describe_troubled_path(path, &inventory)).collect())
}

#[test]
fn without_detours_clients_stay_at_the_nearest_cluster_despite_bogus_samples() {
    for bogus_one_in in [0, 10] {
        let table = learn_with_detour(|_, _, _, _| 0.0, bogus_one_in);
        assert_eq!(preferred_clusters(&table), NEAREST);
        assert!(table.stats.countries == 3 && table.stats.proxied.is_empty(), "{:?}", table.stats);
    }
}

#[test]
fn detour_moves_only_the_affected_carrier_in_the_affected_country() {
    let detour: DetourFn = |city, carrier, cluster, _| {
        if (city, carrier, cluster) == (0, 64501, SIN) { 80.0 } else { 0.0 }
    };
    for bogus_one_in in [0, 10] {
        assert_eq!(
            preferred_clusters(&learn_with_detour(detour, bogus_one_in)),
            [["sin", "bkk", "sin", "sin"], NEAREST[1], NEAREST[2]]
        );
    }
    let table = learn_with_detour(detour, 0);
    let carrier_rows = table.rows.iter().filter(|row| matches!(row.source, RttSource::Carrier(..)));
    let carrier_rows: Vec<_> =
        carrier_rows.map(|row| (row.source.to_string(), row.cluster, row.country_filter)).collect();
    // The Indonesian city is 290 km away, and has clients with the same AS number.
    assert_eq!(carrier_rows, [("AS64501;3.1;101.7".into(), ClusterId(SIN as u16), Country::parse("MY"))]);
}

#[test]
fn carrier_with_a_slow_last_mile_stays_even_if_it_measured_only_one_cluster() {
    let mut samples = generate_samples(|_, _, _, _| 0.0, 0, |carrier| carrier != 64503);
    for (network, sample) in
        (0..NETWORKS_PER_CARRIER / 2).flat_map(|network| (0..20).map(move |sample| (network, sample)))
    {
        // A mobile network: at least 40 ms slower, usually with another 30 ms of queuing, at all hours.
        let ms = if sample == 19 { 50 } else { 80 };
        samples.add_sample(
            network_address(0, 64503, network).into(),
            ClusterId(0),
            ms * 1000,
            Some(NOW_UNIX_SECS - sample * 600),
        );
    }
    assert_eq!(
        preferred_clusters(&learn_rtt_table(
            samples,
            &build_location_table(),
            &build_inventory(),
            GreatCircle,
            1000
        )),
        NEAREST
    );
}

#[test]
fn one_network_of_a_large_carrier_does_not_move_the_others() {
    let mut samples = generate_samples(
        |_, _, cluster, _| if cluster == SIN { 15.0 } else { 0.0 },
        0,
        |carrier| carrier != 64503,
    );
    for network in 0..NETWORKS_PER_CARRIER / 2 {
        samples.add_sample(network_address(0, 64503, network).into(), ClusterId(0), 27_000, None);
    }
    // An RTT at the speed-of-light limit.
    samples.add_sample(network_address(0, 64503, 0).into(), ClusterId(1), 12_000, None);
    let table = learn_rtt_table(samples, &build_location_table(), &build_inventory(), GreatCircle, 1000);
    assert!(table.rows.iter().all(|row| matches!(row.source, RttSource::Point(_))), "{:?}", table.rows);
}

#[test]
fn a_city_keeps_its_own_route_however_many_networks_its_carriers_have_elsewhere() {
    let mut locations = build_location_table();
    // Put all cities in one country.
    locations.locations.iter_mut().skip(1).for_each(|location| location.country = Country::parse("MY"));
    let detour: DetourFn = |city, _, cluster, _| if (city, cluster) == (2, SIN) { 120.0 } else { 0.0 };
    let LearnedRttTable { rows, .. } = learn_rtt_table(
        generate_samples(detour, 0, |_| true),
        &locations,
        &build_inventory(),
        GreatCircle,
        1000,
    );
    let to_sin = rows
        .iter()
        .filter(|row| row.cluster == ClusterId(0))
        .map(|row| (row.source.to_string(), row.ms > 100.0));
    assert_eq!(to_sin.collect::<Vec<_>>(), [("1.8;101.55".into(), false), ("4.9;114.9".into(), true)]);
}

#[test]
fn detour_of_a_whole_country_moves_all_its_carriers() {
    let detour: DetourFn = |city, _, cluster, _| if (city, cluster) == (2, SIN) { 120.0 } else { 0.0 };
    assert_eq!(preferred_clusters(&learn_with_detour(detour, 10)), [NEAREST[0], NEAREST[1], ["bkk"; 4]]);
}

#[test]
fn latency_from_an_overloaded_cluster_is_not_learned_as_distance() {
    // The cluster is slow in half of the samples, including the most recent ones.
    let detour: DetourFn = |_, _, cluster, is_recent| if cluster == SIN && is_recent { 80.0 } else { 0.0 };
    let table = learn_with_detour(detour, 10);
    assert_eq!((preferred_clusters(&table), find_troubled_paths(&table.rows).len()), (NEAREST.into(), 0));
}

#[test]
fn recent_detour_of_one_carrier_takes_effect_immediately() {
    let detour: DetourFn = |city, carrier, cluster, is_recent| match (city, carrier, cluster) {
        (1, 64502, SIN) if is_recent => 90.0,
        // At the same time, the cluster is busier than usual.
        (_, _, SIN) if is_recent => 30.0,
        _ => 0.0,
    };
    let table = learn_with_detour(detour, 0);
    assert_eq!(preferred_clusters(&table), [NEAREST[0], ["sin", "sin", "bkk", "sin"], NEAREST[2]]);
    assert_eq!(find_troubled_paths(&table.rows).len(), 1);
}

#[test]
fn faster_than_light_samples_indicate_a_proxy_or_a_wrong_location() {
    let (inventory, locations) = (build_inventory(), build_location_table());
    let mut samples = SampleCollector::new(0);
    for network in 0..NETWORKS_PER_CARRIER {
        for cluster in 0..3 {
            // Frankfurt logs the RTT to a local proxy. One network is really in Europe, contrary to the
            // database.
            let ms = match (cluster, network) {
                (2, _) => 1,
                (_, 0) => 2,
                _ => 60,
            };
            samples.add_sample(
                network_address(2, 64500, network).into(),
                ClusterId(cluster),
                ms * 1000,
                None,
            );
        }
    }
    samples.add_sample([8, 8, 8, 8].into(), ClusterId(0), 1000, None);
    let LearnedRttTable { stats, .. } =
        learn_rtt_table(samples, &locations, &inventory, GreatCircle, 1_000_000);
    let expected = LearnStats {
        networks: 15,
        sampling_interval: 1,
        unlocated: 1,
        implausible: 1,
        proxied: vec![ClusterId(2)],
        countries: 1,
        ..LearnStats::default()
    };
    assert_eq!(stats, expected);
}

#[test]
fn unmeasured_cluster_is_estimated_with_the_distance_model() {
    let mut inventory = build_inventory();
    inventory.clusters.push(Cluster::new("jnb", GeoPoint::new(-26.2, 28.0).unwrap(), Vec::new()));
    let [straight, backbone] = [GreatCircle, Backbone].map(|model| {
        let samples = generate_samples(|_, _, _, _| 0.0, 0, |_| true);
        let table = learn_rtt_table(samples, &build_location_table(), &inventory, model, 1000);
        table.rows.iter().find(|row| row.cluster == ClusterId(3)).unwrap().ms
    });
    // Southeast Asia reaches Johannesburg through Europe.
    assert!(straight < 230.0 && backbone > 300.0, "{straight} ms, {backbone} ms");
}

#[test]
fn oversized_table_drops_carrier_rows_first() {
    let detour: DetourFn =
        |_, carrier, cluster, _| if (carrier, cluster) == (64501, SIN) { 80.0 } else { 0.0 };
    let learn_with_limit = |rows_max| {
        learn_rtt_table(
            generate_samples(detour, 0, |_| true),
            &build_location_table(),
            &build_inventory(),
            GreatCircle,
            rows_max,
        )
    };
    let (full, truncated) = (learn_with_limit(100), learn_with_limit(10));
    assert_eq!(
        (full.rows.len(), full.stats.dropped_rows),
        (9 + 3, 0),
        "one row per cluster and city, plus one carrier row per city"
    );
    assert_eq!(
        (&truncated.rows[..9], truncated.rows.len(), truncated.stats.dropped_rows),
        (&full.rows[..9], 10, 2)
    );
}

#[test]
fn recent_cable_cut_moves_all_carriers_of_its_country() {
    let detour: DetourFn =
        |city, _, cluster, is_recent| if (city, cluster, is_recent) == (0, SIN, true) { 90.0 } else { 0.0 };
    assert_eq!(preferred_clusters(&learn_with_detour(detour, 0)), [["bkk"; 4], NEAREST[1], NEAREST[2]]);
}

/// Learns a table every 15 minutes from the visits that the previous table steered. A visit measures the
/// client's own cluster, and each other cluster with a probability of 1 in 11, as the web player snippet does
/// with twelve clusters.
#[test]
fn daily_evening_detour_moves_only_its_carrier_once_each_direction_per_day() {
    const QUARTER_HOUR_SECS: u32 = HOUR_SECS / 4;
    const VISITS: usize = 12;
    let (locations, inventory, mut rng) = (build_location_table(), build_inventory(), SeededRng::new(2));
    let (mut recent, mut chosen, mut moves) = (VecDeque::new(), NEAREST.to_vec(), Vec::new());
    let days: u32 = quick_or_full(2, 7);
    for quarter in 1..=days * 96 {
        let now = NOW_UNIX_SECS + quarter * QUARTER_HOUR_SECS;
        for (city, carrier) in (0..CITIES.len()).flat_map(|city| (0..4).map(move |carrier| (city, carrier))) {
            for (cluster, (key, ..)) in (0..VISITS).flat_map(|_| CLUSTERS.into_iter().enumerate()) {
                if key != chosen[city][carrier] && rng.next_below(11) > 0 {
                    continue;
                }
                let timestamp = now - rng.next_below(QUARTER_HOUR_SECS as usize) as u32;
                let is_evening = (19..23).contains(&(timestamp / HOUR_SECS % 24));
                let detour = if (city, carrier, cluster) == (0, 1, SIN) && is_evening { 60.0 } else { 0.0 };
                // The cluster is overloaded 40% of the time, and one sample in twenty hits a full buffer.
                let load = if cluster == SIN && timestamp % 5000 < 2000 { 80.0 } else { 0.0 };
                let buffer = if rng.next_bool(5) { 100.0 } else { 0.0 };
                let ms = estimated_rtt_ms(city, cluster)
                    + 5.0
                    + rng.next_below(10) as f64
                    + detour
                    + load
                    + buffer;
                let network = network_address(
                    city,
                    CARRIERS[carrier],
                    rng.next_below(NETWORKS_PER_CARRIER as usize / 2) as u32,
                );
                recent.push_back((network, ClusterId(cluster as u16), (ms * 1000.0) as u32, timestamp));
            }
        }
        while recent.front().is_some_and(|sample| sample.3 + 4 * HOUR_SECS < now) {
            recent.pop_front();
        }
        // The minimum RTTs of the previous days.
        let mut samples = SampleCollector::new(HOUR_SECS);
        for (city, carrier, network, cluster) in measured_routes() {
            let micros = ((estimated_rtt_ms(city, cluster) + 5.0) * 1000.0) as u32;
            samples.add_sample(
                network_address(city, carrier, network).into(),
                ClusterId(cluster as u16),
                micros,
                None,
            );
        }
        recent.iter().for_each(|&(network, cluster, micros, timestamp)| {
            samples.add_sample(network.into(), cluster, micros, Some(timestamp))
        });
        let next = preferred_clusters(&learn_rtt_table(samples, &locations, &inventory, GreatCircle, 1000));
        for (city, carrier) in (0..CITIES.len()).flat_map(|city| (0..4).map(move |carrier| (city, carrier))) {
            if next[city][carrier] != chosen[city][carrier] {
                moves.push((city, carrier, next[city][carrier], f64::from(quarter % 96) / 4.0));
            }
        }
        chosen = next;
    }
    println!("moves (city, carrier, new cluster, hour): {moves:?}");
    // The last return may fall after the last day.
    assert!((2 * days - 1..=2 * days).contains(&(moves.len() as u32)), "{moves:?}");
    for (number, (city, carrier, to, hour)) in moves.into_iter().enumerate() {
        let (cluster, since) =
            if number % 2 == 0 { ("bkk", hour - 19.0) } else { ("sin", (hour + 1.0) % 24.0) };
        assert!((city, carrier, to) == (0, 1, cluster) && (0.0..=2.0).contains(&since), "move {number}");
    }
}
