//! Property tests of probe scheduling, in a simulation with virtual time and a seeded RNG.

use std::time::Duration;

use crate::probing::{
    FailureMode, HTTP_SEGMENTS, LossModel, ProbeSimulation, RTMP_SEGMENTS, SimPath, TCP_SEGMENTS, tcp_check,
};
use proptest::prelude::{any, prop_assert_eq, proptest};
use steerdns_core::health::check::HealthCheck;
use steerdns_core::health::detection_bound::{DetectionBound, MAX_PUBLICATION_DELAY};

pub(crate) fn lossy_path(loss: f64, rtt_ms: u64, answers: &'static [u32]) -> SimPath {
    SimPath {
        loss: LossModel::Uniform(loss),
        rtt: Duration::from_millis(rtt_ms),
        jitter: 0.3,
        response_segments: answers,
    }
}

proptest! {
    #![proptest_config(crate::support::proptest_config(50))]

    // A suspect target is resolved by its deadline, and every failure is detected within the detection bound.
    // If a failed server's last response was still in flight, its latency replaces the interval in that bound
    // if it is longer.
    #[test]
    fn suspect_deadlines_and_detection_bounds_are_met(
        interval_ms in 100u64..4000,
        timeout_ms in 50u64..4000,
        fall in 1u32..8,
        rise in 1u32..4,
        loss in 0.0f64..0.2,
        rtt_ms in 1u64..1000,
        answers in 0usize..3,
        refusing in any::<bool>(),
        seed in any::<u64>(),
    ) {
        let health_check = tcp_check(interval_ms, timeout_ms, fall, rise);
        let path = lossy_path(loss, rtt_ms, [TCP_SEGMENTS, HTTP_SEGMENTS, RTMP_SEGMENTS][answers]);
        let failure_mode = if refusing { FailureMode::Refusing } else { FailureMode::Silent };
        prop_assert_eq!(verify_detection_bound(health_check, path, failure_mode, seed), Ok(()));
    }
}

/// Verifies the detection bound with six servers that fail three times each.
fn verify_detection_bound(
    health_check: HealthCheck,
    path: SimPath,
    failure_mode: FailureMode,
    seed: u64,
) -> Result<(), String> {
    let bound = DetectionBound::worst_case(&health_check).total() - MAX_PUBLICATION_DELAY;
    let last_response_delay = (path.rtt / 2).saturating_sub(health_check.interval);
    let mut sim = ProbeSimulation::new(6, health_check, path, seed);
    for _ in 0..3 {
        sim.run_for(Duration::from_secs(15));
        (0..6).for_each(|server| sim.kill_at_random_time(server, failure_mode));
        sim.run_for(Duration::from_secs(40));
        for server in 0..6 {
            if !sim.is_down(server) {
                return Err(format!("the failure of server {server} was never detected"));
            }
            let allowance =
                if sim.has_recovered_after_failure(server) { last_response_delay } else { Duration::ZERO };
            if let Some(undetected) =
                sim.detection_time(server).filter(|undetected| *undetected > bound + allowance)
            {
                return Err(format!(
                    "server {server}: detection took {undetected:?}, but the bound is {bound:?} + {allowance:?}"
                ));
            }
            sim.revive(server);
        }
    }
    match sim.max_overdue {
        Duration::ZERO => Ok(()),
        overdue => Err(format!("a target stayed suspect for {overdue:?} past its deadline")),
    }
}

#[test]
fn probe_in_flight_at_a_failure_does_not_succeed_long_after_it() {
    let path = lossy_path(0.160_680_309_096_405_07, 663, HTTP_SEGMENTS);
    assert_eq!(
        verify_detection_bound(
            tcp_check(957, 1635, 1, 1),
            path,
            FailureMode::Silent,
            13_207_483_553_911_932_696
        ),
        Ok(())
    );
}

#[test]
fn last_response_of_a_failed_server_marks_it_up_for_at_most_latency_plus_timeout() {
    let path = lossy_path(0.0, 944, HTTP_SEGMENTS);
    assert_eq!(
        verify_detection_bound(
            tcp_check(177, 2204, 1, 3),
            path,
            FailureMode::Refusing,
            10_738_997_118_200_854_787
        ),
        Ok(())
    );
}

#[test]
fn probe_missed_while_down_does_not_delay_detection_right_after_a_rise() {
    let path = lossy_path(0.169_163_395_163_473_26, 953, HTTP_SEGMENTS);
    assert_eq!(
        verify_detection_bound(
            tcp_check(687, 2913, 1, 1),
            path,
            FailureMode::Silent,
            5_096_148_992_627_678_231
        ),
        Ok(())
    );
}

#[test]
fn nearby_timeouts_are_detected_within_three_seconds_and_refused_ports_within_two() {
    for (failure_mode, limit) in [(FailureMode::Silent, 3.0), (FailureMode::Refusing, 2.0)] {
        for rtt_ms in [1, 20, 60, 100] {
            let mut sim = ProbeSimulation::new(
                60,
                tcp_check(1000, 2500, 5, 5),
                lossy_path(0.0, rtt_ms, TCP_SEGMENTS),
                rtt_ms,
            );
            sim.run_for(Duration::from_secs(20));
            (0..60).for_each(|server| sim.kill_at_random_time(server, failure_mode));
            sim.run_for(Duration::from_secs(10));
            for server in 0..60 {
                let undetected =
                    sim.detection_time(server).expect("the failure is detected") + MAX_PUBLICATION_DELAY;
                assert!(undetected.as_secs_f64() <= limit, "{failure_mode:?} at {rtt_ms} ms: {undetected:?}");
            }
        }
    }
}

#[test]
fn occasional_packet_loss_causes_no_false_positives() {
    for answers in [TCP_SEGMENTS, HTTP_SEGMENTS, RTMP_SEGMENTS] {
        let mut sim = ProbeSimulation::new(20, tcp_check(1000, 2500, 5, 5), lossy_path(0.05, 20, answers), 3);
        sim.run_for(Duration::from_secs(60));
        let initial_failures = sim.failures.len();
        sim.run_for(Duration::from_secs(600));
        assert_eq!(sim.failures.len(), initial_failures);
        assert!(sim.suspect_count > 0 && sim.probes_started > 12_000);
        assert_eq!(sim.max_overdue, Duration::ZERO);
    }
}

/// Packet loss recorded at a firewall (tests/peers/health/faults/record.rs): independent losses, and bursts of up to
/// 400 ms on an overloaded narrow link.
const LOSS_TRACES: [(&str, &[u8]); 4] = [
    ("uniform 1%", include_bytes!("../../data/loss/even-1.bits")),
    ("uniform 5%", include_bytes!("../../data/loss/even-5.bits")),
    ("uniform 10%", include_bytes!("../../data/loss/even-10.bits")),
    ("bursts", include_bytes!("../../data/loss/bursts.bits")),
];

#[test]
fn recorded_packet_loss_causes_less_than_one_false_positive_per_address_hour() {
    for (trace_name, trace) in LOSS_TRACES {
        for (check_kind, answers) in [("tcp", TCP_SEGMENTS), ("http", HTTP_SEGMENTS), ("rtmp", RTMP_SEGMENTS)]
        {
            let path = SimPath { loss: LossModel::Recorded(trace), ..lossy_path(0.0, 20, answers) };
            let mut sim = ProbeSimulation::new(20, tcp_check(1000, 2500, 5, 5), path, 3);
            sim.run_for(Duration::from_secs(60));
            let initial_failures = sim.failures.len();
            sim.run_for(Duration::from_secs(360));
            let false_positives = sim.failures.len() - initial_failures;
            println!(
                "{trace_name}, {check_kind}: suspect {} times, {false_positives} false positives in 2 \
                 address-hours",
                sim.suspect_count
            );
            assert!(false_positives < 2, "{trace_name}, {check_kind}: {false_positives}");
            assert!(sim.suspect_count > 0 && sim.probes_started > 7200);
            assert_eq!(sim.max_overdue, Duration::ZERO);
        }
    }
}

#[test]
fn regional_outage_stays_within_the_probe_budget_and_meets_all_deadlines() {
    let health_check = tcp_check(1000, 2500, 5, 5);
    let mass_failure_bound = DetectionBound::worst_case_without_reprobes(&health_check);
    let mut sim = ProbeSimulation::new(1500, health_check, lossy_path(0.0, 20, TCP_SEGMENTS), 5);
    sim.run_for(Duration::from_secs(5));
    (0..1500).for_each(|server| sim.kill(server, FailureMode::Silent));
    let before = sim.probes_started;
    for tenth in 1..=80 {
        sim.run_for(Duration::from_millis(100));
        let (burst, per_second) = (2000, 2000 + 1500);
        assert!(sim.probes_started - before <= burst + per_second * tenth / 10 + 150);
    }
    assert!(
        (0..1500).all(|server| sim
            .detection_time(server)
            .is_some_and(|undetected| undetected <= mass_failure_bound))
    );
    assert_eq!(sim.max_overdue, Duration::ZERO);
}
