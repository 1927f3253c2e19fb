use std::time::Duration;

use super::*;
use crate::health::check::{CheckKind, HoldDown};

fn make_check(fall: u32, rise: u32) -> HealthCheck {
    HealthCheck { fall, rise, ..HealthCheck::new("c", CheckKind::Tcp, 80) }
}

fn connect_failure(message: &str) -> ProbeResult {
    ProbeResult::Failed(FailureCause::new("connect", message))
}

const SUCCESS: ProbeResult = ProbeResult::Succeeded(Duration::from_millis(3));

/// Feeds probe results to a tracker, one second apart. Each has a decision deadline 5 s later.
struct TrackerFixture(VerdictTracker, Instant, HealthCheck);

impl TrackerFixture {
    fn new(fall: u32, rise: u32) -> TrackerFixture {
        let now = Instant::now();
        TrackerFixture(VerdictTracker::unknown(now), now, make_check(fall, rise))
    }

    fn apply_result(&mut self, result: ProbeResult) -> &'static str {
        self.1 += Duration::from_secs(1);
        let decision_deadline = self.1 + Duration::from_secs(5);
        let timed = TimedProbeResult {
            result,
            started: self.1 - Duration::from_millis(200),
            timestamp: self.1,
            decision_deadline,
        };
        self.0.apply_result(&timed, &self.2);
        self.0.dated_verdict().verdict.as_str()
    }
}

#[test]
fn first_result_decides_immediately() {
    assert_eq!(TrackerFixture::new(5, 5).apply_result(SUCCESS), "up");
    assert_eq!(TrackerFixture::new(5, 5).apply_result(connect_failure("refused")), "down");
}

#[test]
fn late_probe_leaves_a_target_unknown() {
    assert_eq!(TrackerFixture::new(5, 5).apply_result(ProbeResult::Late), "unknown");
}

#[test]
fn up_target_goes_down_after_fall_consecutive_failures() {
    let mut fixture = TrackerFixture::new(3, 2);
    fixture.apply_result(SUCCESS);
    let verdicts = [(); 3].map(|()| fixture.apply_result(connect_failure("refused")));
    assert_eq!(verdicts, ["suspect", "suspect", "down"]);
}

#[test]
fn success_resets_the_failure_count() {
    let mut fixture = TrackerFixture::new(2, 2);
    fixture.apply_result(SUCCESS);
    for _ in 0..10 {
        assert_eq!(fixture.apply_result(connect_failure("refused")), "suspect");
        assert_eq!(fixture.apply_result(SUCCESS), "up");
    }
}

#[test]
fn failure_skips_suspect_when_fall_is_one() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.apply_result(SUCCESS);
    assert_eq!(fixture.apply_result(ProbeResult::Late), "suspect");
    assert_eq!(fixture.apply_result(SUCCESS), "up");
    assert_eq!(fixture.apply_result(connect_failure("refused")), "down");
}

#[test]
fn down_target_comes_up_after_rise_consecutive_successes() {
    let mut fixture = TrackerFixture::new(1, 3);
    fixture.apply_result(connect_failure("refused"));
    let results = [SUCCESS, SUCCESS, connect_failure("refused"), SUCCESS, SUCCESS, SUCCESS];
    assert_eq!(
        results.map(|result| fixture.apply_result(result)),
        ["down", "down", "down", "down", "down", "up"]
    );
}

#[test]
fn a_local_failure_changes_only_the_cause_of_an_unknown_verdict() {
    let mut fixture = TrackerFixture::new(2, 2);
    fixture.apply_result(ProbeResult::Local("out of file descriptors".into()));
    let dated = fixture.0.dated_verdict();
    assert_eq!(
        (dated.verdict.as_str(), dated.current_cause().unwrap().to_string()),
        ("unknown", "here: out of file descriptors".into())
    );
    for result in
        [ProbeResult::Late, SUCCESS, connect_failure("refused"), connect_failure("refused"), SUCCESS]
    {
        fixture.apply_result(result);
        let before = VerdictTracker { local_errors: None, ..fixture.0.clone() };
        fixture.apply_result(ProbeResult::Local("out of file descriptors".into()));
        assert_eq!(VerdictTracker { local_errors: None, ..fixture.0.clone() }, before);
        assert_eq!(fixture.0.is_unprobeable(), !fixture.0.has_result());
    }
}

#[test]
fn cleared_suspicion_does_not_reset_the_up_time() {
    let mut fixture = TrackerFixture::new(3, 2);
    fixture.apply_result(SUCCESS);
    let up = fixture.0.dated_verdict().since;
    assert_eq!(fixture.apply_result(ProbeResult::Late), "suspect");
    assert_eq!(fixture.0.dated_verdict().since, fixture.1);
    assert_eq!(
        fixture.0.dated_verdict().cause.as_ref().unwrap().to_string(),
        "late: no response after 200 ms"
    );
    fixture.apply_result(SUCCESS);
    assert_eq!(fixture.0.dated_verdict().since, up);
}

#[test]
fn suspect_deadline_only_moves_earlier() {
    let mut fixture = TrackerFixture::new(5, 2);
    fixture.apply_result(SUCCESS);
    fixture.apply_result(ProbeResult::Late);
    let first = fixture.0.dated_verdict().verdict;
    fixture.apply_result(connect_failure("refused"));
    assert_eq!(fixture.0.dated_verdict().verdict, first);
}

#[test]
fn the_cause_is_that_of_the_last_failure() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.apply_result(connect_failure("refused"));
    fixture.apply_result(connect_failure("reset"));
    assert_eq!(fixture.0.dated_verdict().cause.as_ref().unwrap().to_string(), "connect: reset");
}

/// Stays up for `uptime_secs`, fails until the target is down, then succeeds until it is up again. Returns
/// how many seconds it was down.
fn fail_and_recover(fixture: &mut TrackerFixture, uptime_secs: u64) -> u64 {
    fixture.1 += Duration::from_secs(uptime_secs);
    while fixture.apply_result(connect_failure("refused")) != "down" {}
    let went_down = fixture.1;
    while fixture.apply_result(SUCCESS) != "up" {}
    (fixture.1 - went_down).as_secs()
}

#[test]
fn hold_down_grows_with_each_flap_and_resets_after_a_stable_period() {
    let mut fixture = TrackerFixture::new(1, 2);
    let second = Duration::from_secs(1);
    fixture.2.hold_down = HoldDown { initial: 10 * second, max: 35 * second };
    fixture.apply_result(SUCCESS);
    let downtimes = [0, 5, 5, 5, 5, 100, 5].map(|uptime_secs| fail_and_recover(&mut fixture, uptime_secs));
    assert_eq!(downtimes, [2, 10, 20, 35, 35, 2, 10]);
    assert_eq!(fixture.0.flap_state().0, 1);
}

#[test]
fn local_fault_is_not_a_flap() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(100), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    for _ in 0..2 {
        assert_eq!(fixture.apply_result(connect_failure("refused")), "down");
        fixture.0.mark_local_fault();
        assert_eq!(fixture.apply_result(SUCCESS), "up");
    }
    assert_eq!(fixture.0.flap_state(), (0, None));
}

#[test]
fn recovery_from_a_local_fault_has_no_slow_start() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(100), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    fixture.apply_result(connect_failure("refused"));
    fixture.0.mark_local_fault();
    assert_eq!(fixture.apply_result(SUCCESS), "up");
    assert_eq!(fixture.0.recovered_at(), None);
    assert_eq!(fixture.apply_result(connect_failure("refused")), "down");
    assert_eq!(fixture.apply_result(SUCCESS), "up", "the first real failure is not a flap");
    assert!(fixture.0.recovered_at().is_some());
}

#[test]
fn held_target_can_pass_probes_and_another_failure_does_not_extend_the_hold_down() {
    let mut fixture = TrackerFixture::new(2, 2);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    fail_and_recover(&mut fixture, 5);
    while fixture.apply_result(connect_failure("refused")) != "down" {}
    let held_until = fixture.0.flap_state().1.unwrap();
    assert_eq!(
        [(); 2].map(|()| (fixture.apply_result(SUCCESS), fixture.0.is_passing())),
        [("down", false), ("down", true)]
    );
    assert_eq!(
        (fixture.apply_result(connect_failure("refused")), fixture.0.is_passing()),
        ("down", true),
        "one failure only makes the target suspect"
    );
    assert_eq!((fixture.apply_result(connect_failure("refused")), fixture.0.is_passing()), ("down", false));
    assert_eq!(fixture.0.flap_state(), (1, Some(held_until)));
    while fixture.apply_result(SUCCESS) != "up" {}
    assert_eq!(fixture.1, held_until);
    assert_eq!(fixture.0.stable_since(), held_until);
}

#[test]
fn failure_of_a_withdrawn_node_is_not_a_flap() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(100), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    for _ in 0..3 {
        fixture.0.set_withdrawn(true);
        assert_eq!(fixture.apply_result(connect_failure("refused")), "down");
        fixture.0.set_withdrawn(false);
        assert_eq!(fixture.apply_result(SUCCESS), "up", "the target recovers immediately each time");
    }
}

#[test]
fn expired_suspicion_keeps_the_failure_count() {
    let mut fixture = TrackerFixture::new(2, 1);
    fixture.apply_result(SUCCESS);
    assert_eq!(fixture.apply_result(connect_failure("refused")), "suspect");
    fixture.0.expire_suspicion();
    assert_eq!(fixture.0.dated_verdict().verdict, Verdict::Up);
    assert_eq!(fixture.apply_result(connect_failure("refused")), "down");
    fixture.apply_result(SUCCESS);
    fixture.apply_result(connect_failure("refused"));
    fixture.0.expire_suspicion();
    fixture.apply_result(SUCCESS);
    assert_eq!(
        fixture.apply_result(connect_failure("refused")),
        "suspect",
        "a success resets the failure count"
    );
}

#[test]
fn failure_during_a_drill_is_not_a_flap() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(100), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    let drill = || ProbeResult::Failed(FailureCause::new(DRILL_LAYER, "a drill"));
    for _ in 0..3 {
        assert_eq!(fixture.apply_result(drill()), "down");
        assert_eq!(fixture.apply_result(SUCCESS), "up", "the target recovers immediately each time");
    }
    assert_eq!(fail_and_recover(&mut fixture, 5), 1, "the first real failure is not a flap");
    assert_eq!(fail_and_recover(&mut fixture, 5), 100, "the second real failure is a flap");
}

#[test]
fn drill_during_hold_down_does_not_exempt_a_later_flap() {
    let mut fixture = TrackerFixture::new(1, 1);
    fixture.2.hold_down = HoldDown { initial: Duration::from_secs(100), max: Duration::from_secs(1000) };
    fixture.apply_result(SUCCESS);
    fail_and_recover(&mut fixture, 5);
    fixture.apply_result(connect_failure("refused"));
    let drill = ProbeResult::Failed(FailureCause::new(DRILL_LAYER, "a drill"));
    for result in [SUCCESS, drill, SUCCESS, connect_failure("refused")] {
        assert_eq!(fixture.apply_result(result), "down", "the first flap's hold-down is still in effect");
    }
    while fixture.apply_result(SUCCESS) != "up" {}
    assert_eq!(fail_and_recover(&mut fixture, 5), 200, "the second flap doubles the hold-down");
}

#[test]
fn restored_verdict_needs_as_many_results_to_change_as_any_other() {
    let now = Instant::now();
    let mut fixture =
        TrackerFixture(VerdictTracker::from_verdict(Verdict::Down, now, None), now, make_check(2, 2));
    assert_eq!(fixture.apply_result(SUCCESS), "down");
    assert_eq!(fixture.apply_result(SUCCESS), "up");
}
