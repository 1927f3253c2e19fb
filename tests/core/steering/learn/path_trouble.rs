//! Tests `learn --recent 10m` on paths that become slow or unreachable, and on incidents that only look like that.

use std::ops::Range;

use super::*;

/// When the trouble starts, in seconds since [`NOW_UNIX_SECS`]. Deliberately not a full minute.
const ONSET: u32 = 1205;

/// One network's connection to one cluster.
#[derive(Clone, Copy)]
struct Visit {
    city: usize,
    carrier: u32,
    network: u32,
    cluster: usize,
    second: u32,
}

enum Logged {
    /// The delay in ms.
    Success(f64),
    /// A success whose timestamp is this many seconds ahead.
    Ahead(f64, u32),
    Timeout,
    Nothing,
}

impl Visit {
    fn is_to_singapore_during(self, seconds: Range<u32>) -> bool {
        self.cluster == SIN && seconds.contains(&self.second)
    }

    fn is_of_one_carrier(self) -> bool {
        (self.city, self.carrier) == (MALAYSIA, CARRIERS[1])
    }
}

/// Collects yesterday's RTTs, and a visit of twelve networks per carrier to each cluster in each minute before `end`.
fn collect_visits(end: u32, log: impl Fn(Visit) -> Logged) -> SampleCollector {
    let mut samples = SampleCollector::new(600);
    let mut rng = SeededRng::new(3);
    for index in 0..CITIES.len() * CARRIERS.len() * CLUSTERS.len() * 12 {
        let city = index % 3;
        let carrier = CARRIERS[index / 3 % 4];
        let cluster = index / 12 % 3;
        let network = (index / 36) as u32;
        let address = network_address(city, carrier, network).into();
        let id = ClusterId(cluster as u16);
        let micros = |delay_ms: f64| ((estimated_rtt_ms(city, cluster) + 5.0 + delay_ms) * 1000.0) as u32;
        samples.add_sample(address, id, micros(0.0), Some(NOW_UNIX_SECS - 24 * HOUR_SECS));

        for minute in 0..end.div_ceil(60) {
            let second = 60 * minute + rng.next_below(60) as u32;
            let queue_ms = 0.1 + rng.next_below(8) as f64;
            let time = NOW_UNIX_SECS + second;
            match log(Visit { city, carrier, network, cluster, second }) {
                _ if second >= end => {}
                Logged::Success(ms) => samples.add_sample(address, id, micros(ms + queue_ms), Some(time)),
                Logged::Ahead(ms, secs) => {
                    samples.add_sample(address, id, micros(ms + queue_ms), Some(time + secs))
                }
                Logged::Timeout => samples.add_timeout(address, id, time + 5),
                Logged::Nothing => {}
            }
        }
    }
    samples.set_latest_valid_time(NOW_UNIX_SECS + end + 60);
    samples
}

fn learn_at(end: u32, log: impl Fn(Visit) -> Logged) -> (Vec<[&'static str; 4]>, Vec<String>) {
    route_and_describe(collect_visits(end, log), &build_location_table())
}

fn timeout_if(fails: bool) -> Logged {
    if fails { Logged::Timeout } else { Logged::Success(0.0) }
}

fn delay_if(is_slow: bool) -> f64 {
    if is_slow { 90.0 } else { 0.0 }
}

#[test]
fn blocked_carrier_leaves_within_minutes_and_returns_after_the_repair() {
    let log = |visit: Visit| {
        // A quarter of its networks still connect.
        timeout_if(
            visit.is_of_one_carrier()
                && visit.network >= 3
                && visit.is_to_singapore_during(ONSET..ONSET + 900),
        )
    };

    assert_eq!(learn_at(ONSET + 45, log), (NEAREST.into(), vec![]), "a brief interruption");
    assert_eq!(
        learn_at(ONSET + 240, log),
        (ONE_CARRIER_MOVED.into(), vec!["AS64501 in MY cannot reach sin".into()])
    );
    assert_eq!(learn_at(ONSET + 900 + 240, log), (NEAREST.into(), vec![]));
}

#[test]
fn blocked_country_is_one_path_with_or_without_an_asn_database() {
    let mut without_asns = build_location_table();
    without_asns.locations.iter_mut().for_each(|location| location.asn = None);
    let log =
        |visit: Visit| timeout_if(visit.city == MALAYSIA && visit.is_to_singapore_during(ONSET..u32::MAX));

    let result = route_and_describe(collect_visits(ONSET + 240, log), &without_asns);
    assert_eq!(result, (MALAYSIA_MOVED.into(), vec!["MY cannot reach sin".into()]));

    // Each carrier is too small to be judged alone.
    let (clusters, paths) = learn_at(ONSET + 240, |visit| match visit {
        Visit { city: MALAYSIA, network: 5.., .. } => Logged::Nothing,
        _ => log(visit),
    });
    assert_eq!((clusters, paths), (MALAYSIA_MOVED.into(), vec!["MY cannot reach sin".into()]));
}

#[test]
fn outage_of_a_cluster_of_any_length_marks_no_path() {
    for length in [20, 50, 100, 170, 600] {
        for end in [length / 2, length, length + 10, length + 30, length + 90] {
            let result = learn_at(ONSET + end, |visit| {
                timeout_if(visit.is_to_singapore_during(ONSET..ONSET + length))
            });
            assert_eq!(
                result,
                (NEAREST.into(), vec![]),
                "{end} s after the start of an outage of {length} s"
            );
        }
    }
}

#[test]
fn late_log_does_not_leave_only_the_timeouts() {
    let result = learn_at(ONSET + 900, |visit| match visit {
        _ if visit.cluster == SIN && visit.second % 10 == 0 => Logged::Timeout,
        _ if visit.is_to_singapore_during(ONSET..u32::MAX) => Logged::Nothing,
        _ => Logged::Success(0.0),
    });
    assert_eq!(result, (NEAREST.into(), vec![]));
}

#[test]
fn three_networks_that_report_timeouts_every_second_move_nobody() {
    // The carrier's other networks are silent, or not.
    for silent_from in [3, 12] {
        let mut samples = collect_visits(ONSET + 600, |visit| {
            let is_silent = visit.is_of_one_carrier() && !(3..silent_from).contains(&visit.network);
            if is_silent { Logged::Nothing } else { Logged::Success(0.0) }
        });
        for (network, second) in
            (0..3).flat_map(|network| (0..ONSET + 600).map(move |second| (network, second)))
        {
            let address = network_address(MALAYSIA, CARRIERS[1], network).into();
            samples.add_timeout(address, ClusterId(SIN as u16), NOW_UNIX_SECS + second);
        }
        assert_eq!(route_and_describe(samples, &build_location_table()), (NEAREST.into(), vec![]));
    }
}

#[test]
fn cable_cut_of_the_largest_market_is_not_load_but_a_slow_cluster_is() {
    // The other countries have one carrier each, so most of the cluster's carriers are slow.
    let log = |visit: Visit, is_slow: bool| match visit.city == MALAYSIA || visit.carrier == CARRIERS[0] {
        true => Logged::Success(delay_if(is_slow && visit.is_to_singapore_during(ONSET..u32::MAX))),
        false => Logged::Nothing,
    };

    let (clusters, paths) = learn_at(ONSET + 600, |visit| log(visit, visit.city == MALAYSIA));
    assert_eq!(clusters, MALAYSIA_MOVED);
    assert!(paths.len() == 1 && paths[0].starts_with("MY needs 9"), "{paths:?}");
    assert_eq!(learn_at(ONSET + 600, |visit| log(visit, true)), (NEAREST.into(), vec![]));
}

#[test]
fn congestion_of_the_largest_market_moves_nobody_even_with_access_logs_alone() {
    for has_script in [false, true] {
        let result = learn_at(ONSET + 600, |visit| {
            let is_logged = has_script || visit.cluster == SIN;
            match is_logged && (visit.city == MALAYSIA || visit.carrier == CARRIERS[0]) {
                true => Logged::Success(delay_if(visit.city == MALAYSIA && visit.second >= ONSET)),
                false => Logged::Nothing,
            }
        });
        assert_eq!(result.0, NEAREST, "{has_script}: {:?}", result.1);
    }
}

#[test]
fn carrier_that_times_out_everywhere_stays_but_one_with_a_working_cluster_moves_there() {
    for percent in [50, 60, 80] {
        for end in [240, 300, 360, 420] {
            let result = learn_at(ONSET + end, |visit| {
                let mut rng =
                    SeededRng::new(u64::from(visit.second << 8 | visit.network << 2) + visit.cluster as u64);
                timeout_if(
                    visit.is_of_one_carrier() && visit.second >= ONSET && rng.next_below(100) < percent,
                )
            });
            assert_eq!(result, (NEAREST.into(), vec![]), "{percent}% for {end} s");
        }
    }

    let log =
        |visit: Visit| timeout_if(visit.is_of_one_carrier() && visit.second >= ONSET && visit.cluster != 2);
    assert_eq!(learn_at(ONSET + 240, log).0[MALAYSIA], ["sin", "fra", "sin", "sin"]);
}

#[test]
fn carrier_stays_off_a_detour_for_four_hours_without_new_samples() {
    let log = |visit: Visit| match visit {
        _ if visit.is_of_one_carrier() && visit.is_to_singapore_during(ONSET..ONSET + 600) => {
            Logged::Success(90.0)
        }
        _ if visit.is_of_one_carrier() && visit.is_to_singapore_during(ONSET..u32::MAX) => Logged::Nothing,
        _ if visit.second > ONSET + 600 && visit.network > 0 => Logged::Nothing,
        _ => Logged::Success(0.0),
    };

    assert_eq!(learn_at(ONSET + 4 * HOUR_SECS, log).0, ONE_CARRIER_MOVED);
    assert_eq!(learn_at(ONSET + 4 * HOUR_SECS + 660, log).0, NEAREST);
}

#[test]
fn clock_that_is_ahead_hides_neither_a_detour_nor_a_block() {
    let is_troubled =
        |visit: Visit| visit.is_of_one_carrier() && visit.is_to_singapore_during(ONSET..u32::MAX);

    for (cluster, node_count, secs) in [(2, 1, 3000), (SIN, 1, 3000), (SIN, 3, 3000), (SIN, 3, 900)] {
        let success = |visit: Visit, ms: f64| {
            let is_ahead = visit.cluster == cluster && visit.network.is_multiple_of(node_count);
            Logged::Ahead(ms, if is_ahead { secs } else { 0 })
        };
        let case = format!("one of {node_count} nodes in cluster {cluster} is {secs} s ahead");

        let detour = learn_at(ONSET + 600, |visit| success(visit, delay_if(is_troubled(visit))));
        assert_eq!(detour.0, ONE_CARRIER_MOVED, "{case}");
        assert_eq!(learn_at(ONSET + 600, |visit| success(visit, 0.0)).0, NEAREST, "{case}");

        // If all of a cluster's timestamps are wrong, its successes cannot be compared with the timeouts.
        if (cluster, node_count) != (SIN, 1) {
            let block =
                learn_at(
                    ONSET + 600,
                    |visit| if is_troubled(visit) { Logged::Timeout } else { success(visit, 0.0) },
                );
            assert_eq!(block.0, ONE_CARRIER_MOVED, "{case}");
        }
    }
}

#[test]
fn slow_last_mile_does_not_move_a_country_to_an_unmeasured_cluster_but_a_long_detour_does() {
    for (extra_ms, expected) in [(45.0, NEAREST), (120.0, MALAYSIA_MOVED)] {
        let mut samples = SampleCollector::new(0);
        for (city, carrier, network, cluster) in measured_routes().filter(|route| route.3 == SIN) {
            let ms = estimated_rtt_ms(city, cluster) + if city == MALAYSIA { extra_ms } else { 2.0 };
            let address = network_address(city, carrier, network).into();
            samples.add_sample(address, ClusterId(SIN as u16), (ms * 1000.0) as u32, None);
        }
        assert_eq!(route_and_describe(samples, &build_location_table()).0, expected, "{extra_ms} ms");
    }
}
