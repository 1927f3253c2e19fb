//! Tests `learn --recent 5m` with carriers of thousands of networks, most of which send only one view.

use std::net::Ipv6Addr;
use std::ops::Range;

use super::*;

const NETWORKS: usize = 16_000;
const MINUTE_SECS: u32 = 60;
const DAY_SECS: u32 = 24 * HOUR_SECS;
/// When the trouble starts, in seconds since [`NOW_UNIX_SECS`].
const ONSET: u32 = 3 * DAY_SECS + 12 * HOUR_SECS;

/// One viewer's connection to one cluster.
#[derive(Clone, Copy)]
struct Connection {
    city: usize,
    carrier: u32,
    network: usize,
    is_ipv6: bool,
    cluster: usize,
    second: u32,
}

impl Connection {
    fn is_of_one_carrier(self) -> bool {
        (self.city, self.carrier) == (MALAYSIA, CARRIERS[1])
    }

    fn is_to_singapore_during(self, seconds: Range<u32>) -> bool {
        self.cluster == SIN && seconds.contains(&self.second)
    }
}

enum Outcome {
    /// The delay in ms.
    Success(f64),
    /// The viewer's IPv6 attempt fails, and it connects over IPv4.
    Fallback,
    Timeout,
    /// The connection is not made, or not logged.
    Nothing,
}

fn delay_if(is_slow: bool) -> Outcome {
    Outcome::Success(if is_slow { 80.0 } else { 0.0 })
}

fn timeout_if(fails: bool) -> Outcome {
    if fails { Outcome::Timeout } else { Outcome::Success(0.0) }
}

/// Viewers who each request `/rtt` from Singapore and from a random cluster.
struct Audience {
    /// Periods, and the views per hour in each.
    periods: Vec<(Range<u32>, u32)>,
    /// The number of networks of each of [`CARRIERS`], in each address family.
    networks: [usize; 4],
    malaysia_percent: usize,
    ipv6_percent: usize,
    /// The mean queuing delay.
    jitter_ms: f64,
    seed: u64,
}

impl Audience {
    fn new() -> Audience {
        Audience {
            periods: vec![(ONSET - 6 * HOUR_SECS..ONSET, 1200), (ONSET..ONSET + HOUR_SECS, 6000)],
            networks: [NETWORKS; 4],
            malaysia_percent: 35,
            ipv6_percent: 40,
            jitter_ms: 3.0,
            seed: 11,
        }
    }

    fn learn_at(
        &self,
        end: u32,
        connect: impl Fn(Connection) -> Outcome,
    ) -> (Vec<[&'static str; 4]>, Vec<String>) {
        route_and_describe(self.collect_samples(end, connect), &build_large_location_table())
    }

    fn collect_samples(&self, end: u32, connect: impl Fn(Connection) -> Outcome) -> SampleCollector {
        let mut samples = SampleCollector::new(5 * MINUTE_SECS);
        let mut rng = SeededRng::new(self.seed);
        for (period, views_per_hour) in &self.periods {
            for view in 0..period.len() as u32 * views_per_hour / HOUR_SECS {
                let second = period.start + view * HOUR_SECS / views_per_hour;
                if second < end {
                    self.add_view(second, &connect, &mut samples, &mut rng);
                }
            }
        }
        samples
    }

    /// One connection in 50 times out on any path.
    fn add_view(
        &self,
        second: u32,
        connect: impl Fn(Connection) -> Outcome,
        samples: &mut SampleCollector,
        rng: &mut SeededRng,
    ) {
        let city = if rng.next_bool(self.malaysia_percent) { MALAYSIA } else { 1 + rng.next_below(2) };
        let carrier_index = rng.next_below(CARRIERS.len());
        let network = rng.next_below(self.networks[carrier_index]);
        let is_ipv6 = rng.next_bool(self.ipv6_percent);
        let ipv4 = IpAddr::from(ipv4_address(city * 4 + carrier_index, network));
        let address = if is_ipv6 { ipv6_address(city * 4 + carrier_index, network).into() } else { ipv4 };
        let time = NOW_UNIX_SECS + second;

        for cluster in [SIN, rng.next_below(CLUSTERS.len())] {
            let id = ClusterId(cluster as u16);
            let queue_ms = -self.jitter_ms * ((1 + rng.next_below(1000)) as f64 / 1000.0).ln();
            let usual_ms = estimated_rtt_ms(city, cluster) + (5 + network % 9) as f64 + queue_ms;
            let micros = |delay_ms: f64| ((usual_ms + delay_ms) * 1000.0) as u32;

            let connection =
                Connection { city, carrier: CARRIERS[carrier_index], network, is_ipv6, cluster, second };
            match if rng.next_bool(2) { Outcome::Timeout } else { connect(connection) } {
                Outcome::Success(ms) => samples.add_sample(address, id, micros(ms), Some(time)),
                Outcome::Fallback => samples.add_sample(ipv4, id, micros(0.0), Some(time)),
                Outcome::Timeout => samples.add_timeout(address, id, time + 5),
                Outcome::Nothing => {}
            }
        }
    }
}

/// `location` counts the carriers of all cities.
fn ipv4_address(location: usize, network: usize) -> Ipv4Addr {
    Ipv4Addr::from(((90 << 24) + (location << 22) + (network << 8)) as u32)
}

fn ipv6_address(location: usize, network: usize) -> Ipv6Addr {
    Ipv6Addr::new(0x2a00, location as u16, network as u16, 0, 0, 0, 0, 1)
}

fn build_large_location_table() -> LocationTable {
    let mut table = build_location_table();
    let mut ipv6 = vec![LocationRange { start: 0, location_id: 0 }];
    for location in 0..CITIES.len() * CARRIERS.len() {
        let location_id = location as u32 + 1;
        Arc::make_mut(&mut table.v4)
            .push(LocationRange { start: ipv4_address(location, 0).into(), location_id });
        ipv6.push(LocationRange { start: (u128::from(ipv6_address(location, 0)) >> 64) as u64, location_id });
    }
    table.v6 = Arc::new(ipv6);
    table
}

#[test]
fn large_carrier_leaves_a_detour_and_returns_after_the_repair() {
    let repair = ONSET + 30 * MINUTE_SECS;
    let connect =
        |to: Connection| delay_if(to.is_of_one_carrier() && to.is_to_singapore_during(ONSET..repair));
    let audience = Audience::new();

    assert_eq!(audience.learn_at(ONSET, connect), (NEAREST.into(), vec![]));
    for end in [ONSET + 5 * MINUTE_SECS, repair] {
        let (clusters, paths) = audience.learn_at(end, connect);
        assert_eq!(clusters, ONE_CARRIER_MOVED);
        assert!(paths.len() == 1 && paths[0].starts_with("AS64501 in MY needs"), "{paths:?}");
    }
    assert_eq!(audience.learn_at(repair + 10 * MINUTE_SECS, connect), (NEAREST.into(), vec![]));
}

#[test]
fn detour_during_an_event_or_every_evening_stays_temporary() {
    for days in [1, 3] {
        // The hours with the detour have most of the views.
        let mut periods =
            vec![(0..ONSET + 2 * HOUR_SECS, 40), (ONSET + HOUR_SECS..ONSET + HOUR_SECS + 600, 3000)];
        let evenings: Vec<_> =
            (0..days).map(|day| ONSET - day * DAY_SECS..ONSET - day * DAY_SECS + HOUR_SECS).collect();
        periods.extend(evenings.iter().map(|evening| (evening.clone(), 12_000 / days)));
        let audience = Audience { periods, ..Audience::new() };
        let connect = |to: Connection| {
            delay_if(
                to.city == MALAYSIA
                    && evenings.iter().any(|evening| to.is_to_singapore_during(evening.clone())),
            )
        };

        let (clusters, paths) = audience.learn_at(ONSET + HOUR_SECS, connect);
        assert_eq!(clusters, MALAYSIA_MOVED, "{days} days");
        assert!(paths.len() == 1 && paths[0].starts_with("MY needs"), "{days} days: {paths:?}");
        assert_eq!(
            audience.learn_at(ONSET + HOUR_SECS + 600, connect),
            (NEAREST.into(), vec![]),
            "{days} days"
        );
    }
}

#[test]
fn path_that_is_always_slow_is_left_but_is_not_trouble() {
    let connect = |to: Connection| delay_if(to.is_of_one_carrier() && to.cluster == SIN);
    assert_eq!(Audience::new().learn_at(ONSET + 600, connect), (ONE_CARRIER_MOVED.into(), vec![]));
}

#[test]
fn block_of_one_address_family_is_not_outvoted_by_the_other() {
    for (is_ipv6, ipv6_percent) in [(false, 70), (true, 30)] {
        let audience = Audience { ipv6_percent, ..Audience::new() };
        let connect = |to: Connection| {
            timeout_if(
                to.is_of_one_carrier() && to.is_ipv6 == is_ipv6 && to.is_to_singapore_during(ONSET..u32::MAX),
            )
        };

        for minutes in [10, 15, 20, 40] {
            assert_eq!(
                audience.learn_at(ONSET + minutes * MINUTE_SECS, connect),
                (ONE_CARRIER_MOVED.into(), vec!["AS64501 in MY cannot reach sin".into()]),
                "after {minutes} minutes with {ipv6_percent}% IPv6"
            );
        }
    }
}

#[test]
fn address_family_that_fails_for_a_whole_cluster_or_carrier_marks_no_path() {
    let audience = Audience { ipv6_percent: 85, ..Audience::new() };
    let end = ONSET + 15 * MINUTE_SECS;

    let cluster = |to: Connection| timeout_if(!to.is_ipv6 && to.is_to_singapore_during(ONSET..u32::MAX));
    assert_eq!(audience.learn_at(end, cluster), (NEAREST.into(), vec![]), "health checks decide that");

    let carrier = |to: Connection| timeout_if(!to.is_ipv6 && to.is_of_one_carrier() && to.second >= ONSET);
    assert_eq!(audience.learn_at(end, carrier), (NEAREST.into(), vec![]), "no cluster is better");
}

#[test]
fn viewers_who_fall_back_to_ipv4_stay() {
    // Few networks, so that those with a timeout also have samples.
    let audience = Audience { networks: [50; 4], ..Audience::new() };

    for is_whole_cluster in [false, true] {
        let result = audience.learn_at(ONSET + HOUR_SECS, |to| {
            let lacks_ipv6 = to.cluster == SIN && (is_whole_cluster || to.is_of_one_carrier());
            if lacks_ipv6 { Outcome::Fallback } else { Outcome::Success(0.0) }
        });
        assert_eq!(result, (NEAREST.into(), vec![]), "{is_whole_cluster}");
    }
}

#[test]
fn jitter_on_a_calm_day_names_hardly_any_path() {
    let mut named = Vec::new();
    for seed in 0..40 {
        let periods = vec![(ONSET - 12 * HOUR_SECS..ONSET, 150)];
        let audience =
            Audience { periods, networks: [NETWORKS, 6, 4, 3], jitter_ms: 20.0, seed, ..Audience::new() };
        named.extend(audience.learn_at(ONSET, |_| Outcome::Success(0.0)).1);
    }
    assert!(named.len() <= 4, "in 40 tables: {named:?}");
}

#[test]
fn slow_cluster_of_a_dominant_market_moves_nobody() {
    let audience = Audience { malaysia_percent: 70, ..Audience::new() };

    for minutes in [5, 10, 30] {
        let end = ONSET + minutes * MINUTE_SECS;
        let result = audience.learn_at(end, |to| delay_if(to.is_to_singapore_during(ONSET..u32::MAX)));
        assert_eq!(result, (NEAREST.into(), vec![]), "after {minutes} minutes");
    }
}

#[test]
fn mobile_networks_that_send_most_views_for_a_while_are_no_detour() {
    let periods = vec![(ONSET - DAY_SECS..ONSET, 600), (ONSET..ONSET + HOUR_SECS, 12_000)];
    let audience = Audience { periods, networks: [100; 4], ..Audience::new() };

    // With access logs alone, nothing shows that they are as slow to other clusters.
    let result = audience.learn_at(ONSET + 900, |to| match to.network {
        _ if to.cluster != SIN => Outcome::Nothing,
        _ if !to.is_of_one_carrier() => Outcome::Success(0.0),
        ..40 => Outcome::Success(35.0),
        50.. if to.second >= ONSET => Outcome::Nothing,
        _ => Outcome::Success(0.0),
    });
    assert_eq!(result, (NEAREST.into(), vec![]));
}

#[test]
fn congested_carrier_does_not_mark_its_area_as_slow() {
    for seed in 0..6 {
        let audience = Audience { jitter_ms: 8.0, seed, ..Audience::new() };
        let result = audience.learn_at(ONSET + 900, |to| match to.is_of_one_carrier() {
            true => delay_if(to.second >= ONSET),
            false if to.city == MALAYSIA && to.network % 20 != 0 => Outcome::Nothing,
            false => Outcome::Success(0.0),
        });
        assert_eq!(result, (NEAREST.into(), vec![]), "seed {seed}");
    }
}

#[test]
fn without_asns_the_only_carrier_with_ipv6_does_not_move_its_country() {
    let samples = Audience::new().collect_samples(ONSET + 900, |to| match to.is_of_one_carrier() {
        true => timeout_if(to.is_to_singapore_during(ONSET..u32::MAX)),
        false if to.city == MALAYSIA && to.is_ipv6 => Outcome::Nothing,
        false => Outcome::Success(0.0),
    });

    let mut without_asns = build_large_location_table();
    without_asns.locations.iter_mut().for_each(|location| location.asn = None);
    assert_eq!(route_and_describe(samples, &without_asns), (NEAREST.into(), vec![]));
}
