//! Tests who is blamed for a hostname that does not resolve, and how many test queries that takes.

use std::time::{Duration, Instant};

use steerdns_core::health::lookup_failure::LookupFault::{self, Resolver, Target};
use steerdns_core::health::lookup_failure::{LookupError, LookupFailure};

/// Each phase has one test query a second.
fn attribute(phases: &[(LookupFault, u64)]) -> Option<LookupFault> {
    let mut now = Instant::now();
    let mut failure = LookupFailure::new(LookupError { since: now, message: "".into() }, phases[0].0, now);
    for (evidence, seconds) in phases {
        for _ in 0..*seconds {
            now += Duration::from_secs(1);
            failure.record_test(*evidence, now);
        }
    }
    failure.fault()
}

#[test]
fn target_is_blamed_only_after_ten_seconds_with_a_working_resolver() {
    assert_eq!(attribute(&[(Target, 9)]), None);
    assert_eq!(attribute(&[(Target, 10)]), Some(Target));
    assert_eq!(attribute(&[(Target, 8), (Resolver, 1), (Target, 8)]), None);
    assert_eq!(attribute(&[(Target, 8), (Resolver, 1), (Target, 11)]), Some(Target));
}

#[test]
fn later_test_queries_move_no_clients() {
    assert_eq!(attribute(&[(Resolver, 60), (Target, 600)]), Some(Resolver));
    assert_eq!(attribute(&[(Target, 60), (Resolver, 600)]), Some(Target));
}

/// Returns the seconds in which a test query is sent, if a lookup fails every second for 20 minutes.
fn test_times(has_negative_answer: bool, evidence_at: fn(u64) -> LookupFault) -> Vec<u64> {
    let start = Instant::now();
    let error = LookupError { since: start, message: "".into() };
    let mut failure = LookupFailure::new(error, evidence_at(0), start);
    let mut times = Vec::new();
    for second in 1..1200 {
        let now = start + Duration::from_secs(second);
        if failure.start_test(has_negative_answer, now) {
            failure.record_test(evidence_at(second), now);
            times.push(second);
        }
    }
    times
}

#[test]
fn test_queries_stop_once_the_resolver_is_blamed() {
    assert_eq!(test_times(false, |_| Resolver), Vec::from_iter(1..=10));
}

#[test]
fn failing_test_queries_back_off_while_their_result_matters() {
    assert_eq!(test_times(true, |_| Resolver)[10..], [20, 40, 80, 160, 320, 620, 920]);

    let times = test_times(false, |second| if (60..200).contains(&second) { Resolver } else { Target });
    assert_eq!(times[59..71], [60, 61, 62, 64, 68, 76, 92, 124, 188, 316, 317, 318]);
}
