use super::*;
use crate::health::check::{CheckKind, HoldDown};
use crate::health::reprobe_budget::MAX_REPROBE_BURST;

fn make_check(interval_ms: u64, timeout_ms: u64, fall: u32) -> Arc<HealthCheck> {
    let interval = Duration::from_millis(interval_ms);
    let timeout = Duration::from_millis(timeout_ms);
    Arc::new(HealthCheck { interval, timeout, fall, rise: 2, ..HealthCheck::new("edge", CheckKind::Tcp, 80) })
}

fn make_key(node: &str) -> TargetKey {
    let address = "192.0.2.1".parse().unwrap();
    TargetKey { cluster: "sin".into(), node: node.into(), address, check: "edge".into() }
}

const NO_PROBES: [u64; 0] = [];

/// Simulates one target in virtual time.
struct TimerFixture {
    timer: ProbeTimer,
    budget: ReprobeBudget,
    start: Instant,
    actions: Vec<TimerAction>,
}

impl TimerFixture {
    /// Creates a target that is up and typically responds in 10 ms. Its next probe starts at 0 ms.
    fn with_healthy_target(check: Arc<HealthCheck>) -> TimerFixture {
        let before = Instant::now();
        let timer = ProbeTimer::new(
            &make_key("n"),
            check,
            VerdictTracker::from_verdict(Verdict::Up, before, None),
            before,
        );
        let mut fixture =
            TimerFixture { timer, budget: ReprobeBudget::new(before), start: before, actions: Vec::new() };
        fixture.start = fixture.timer.next_wakeup().unwrap();
        let first = fixture.tick_at(0)[0];
        fixture.complete_at(first, success_in_ms(10), 10);
        fixture.start = fixture.timer.next_wakeup().unwrap();
        fixture
    }

    fn instant_at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// Ticks at `ms`, and returns the probes that start.
    fn tick_at(&mut self, ms: u64) -> Vec<u64> {
        self.timer.tick(self.instant_at(ms), &mut self.budget, &mut self.actions);
        self.take_started_probes()
    }

    /// Completes a probe at `ms`, and returns the probes that start.
    fn complete_at(&mut self, probe: u64, result: ProbeResult, ms: u64) -> Vec<u64> {
        self.timer.complete_probe(probe, result, self.instant_at(ms), &mut self.budget, &mut self.actions);
        self.take_started_probes()
    }

    fn take_started_probes(&mut self) -> Vec<u64> {
        let started = self.actions.iter().filter_map(|action| match action {
            TimerAction::Start { probe, .. } => Some(*probe),
            _ => None,
        });
        let started = started.collect();
        self.actions.retain(|action| !matches!(action, TimerAction::Start { .. }));
        started
    }

    fn next_wakeup_ms(&self) -> u128 {
        self.timer.next_wakeup().unwrap().saturating_duration_since(self.start).as_millis()
    }

    fn raw_verdict_name(&self) -> &'static str {
        self.timer.tracker.raw_verdict().verdict.as_str()
    }
}

fn connect_failure() -> ProbeResult {
    ProbeResult::Failed(FailureCause::refused("connect"))
}

fn success_in_ms(ms: u64) -> ProbeResult {
    ProbeResult::Succeeded(Duration::from_millis(ms))
}

#[test]
fn an_up_target_is_probed_once_each_interval() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    for second in 0..5 {
        let probe = fixture.tick_at(second * 1000)[0];
        assert_eq!(fixture.complete_at(probe, success_in_ms(10), second * 1000 + 10), NO_PROBES);
        assert_eq!(fixture.next_wakeup_ms(), u128::from(second + 1) * 1000);
    }
}

#[test]
fn a_late_probe_starts_re_probes_at_once_and_then_each_200_ms() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    assert_eq!(fixture.tick_at(0).len(), 1);
    for ms in [200, 400, 600] {
        assert_eq!(fixture.next_wakeup_ms(), u128::from(ms));
        assert_eq!(fixture.tick_at(ms).len(), 1);
        assert_eq!(fixture.raw_verdict_name(), "suspect");
    }
}

#[test]
fn a_stall_of_this_server_postpones_lateness() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(10_000, 2500, 5));
    let probe = fixture.tick_at(0)[0];
    fixture.timer.extend_deadline(probe, Duration::from_millis(400));
    assert_eq!(fixture.tick_at(599), NO_PROBES);
    assert_eq!(fixture.raw_verdict_name(), "up");
    assert_eq!(fixture.tick_at(600).len(), 1);
    assert_eq!(fixture.raw_verdict_name(), "suspect");
}

#[test]
fn a_probe_is_never_late_after_a_long_stall() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(10_000, 2500, 5));
    let probe = fixture.tick_at(0)[0];
    fixture.timer.extend_deadline(probe, LONG_STALL);
    assert_eq!(fixture.tick_at(1200), NO_PROBES);
    assert_eq!(fixture.raw_verdict_name(), "up");
}

#[test]
fn probes_during_stalls_change_neither_verdict_nor_typical_duration() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 1));
    for second in 0..60 {
        let result = if second % 2 == 0 { ProbeResult::Interrupted } else { ProbeResult::SucceededUntimed };
        let probe = fixture.tick_at(second * 1000)[0];
        fixture.timer.extend_deadline(probe, Duration::from_millis(895));
        assert_eq!(fixture.complete_at(probe, result, second * 1000 + 900), NO_PROBES);
        assert_eq!(fixture.timer.tracker.verdict(), Verdict::Up);
    }
    assert_eq!(fixture.timer.adaptive_timeout.typical_duration(), Some(Duration::from_millis(10)));
}

#[test]
fn server_that_always_stalls_still_learns_that_a_target_became_slower() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    for second in 0..12 {
        let probe = fixture.tick_at(second * 1000)[0];
        fixture.timer.extend_deadline(probe, Duration::from_millis(50));
        fixture.complete_at(probe, ProbeResult::SucceededUntimed, second * 1000 + 200);
    }
    assert_eq!(fixture.timer.adaptive_timeout.typical_duration(), Some(Duration::from_millis(150)));
}

#[test]
fn unresponsive_target_is_down_1550_ms_after_the_first_failed_probe_starts() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    let probes = [0, 200, 400, 600, 800].map(|ms| fixture.tick_at(ms)[0]);
    let Verdict::Suspect { until } = fixture.timer.tracker.raw_verdict().verdict else {
        panic!("expected a suspect target")
    };
    assert_eq!(until, fixture.instant_at(1550));
    for (probe, ms) in probes.into_iter().zip([750, 950, 1150, 1350, 1550]) {
        assert_eq!(fixture.raw_verdict_name(), "suspect");
        fixture.tick_at(ms);
        fixture.complete_at(probe, connect_failure(), ms);
    }
    assert_eq!(fixture.raw_verdict_name(), "down");
}

#[test]
fn a_refused_port_is_down_after_600_ms() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    let mut probe = fixture.tick_at(0)[0];
    probe = fixture.complete_at(probe, connect_failure(), 1)[0];
    for ms in [1, 201, 401] {
        assert_eq!(fixture.complete_at(probe, connect_failure(), ms), NO_PROBES);
        probe = fixture.tick_at(ms + 200)[0];
    }
    fixture.complete_at(probe, connect_failure(), 601);
    assert_eq!(fixture.raw_verdict_name(), "down");
}

#[test]
fn success_cancels_older_reprobes_and_clears_suspicion() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    let regular = fixture.tick_at(0)[0];
    let old = fixture.tick_at(200)[0];
    let new = fixture.tick_at(400)[0];
    assert_eq!(fixture.complete_at(new, success_in_ms(10), 410), NO_PROBES);
    let is_canceled = |probe| fixture.actions.contains(&TimerAction::Cancel { probe });
    assert_eq!([regular, old].map(is_canceled), [false, true]);
    assert_eq!((fixture.raw_verdict_name(), fixture.next_wakeup_ms()), ("up", 1000));
    assert_eq!(fixture.complete_at(regular, connect_failure(), 750), NO_PROBES);
    assert_eq!(fixture.raw_verdict_name(), "up");
}

/// Returns a check with hold-down enabled, as it is by default.
fn check_with_hold_down() -> Arc<HealthCheck> {
    let hold_down = HoldDown { initial: Duration::from_secs(30), max: Duration::from_secs(600) };
    Arc::new(HealthCheck { hold_down, ..(*make_check(1000, 2500, 5)).clone() })
}

#[test]
fn partial_failure_is_ignored_without_hold_down() {
    assert_eq!(
        fail_intermittently(
            &mut TimerFixture::with_healthy_target(make_check(1000, 2500, 5)),
            0..20,
            &connect_failure()
        ),
        None
    );
}

/// In each of `seconds`, fails the regular probe and passes the re-probe after it. Returns the second in
/// which the verdict became down.
fn fail_intermittently(
    fixture: &mut TimerFixture,
    seconds: std::ops::Range<u64>,
    result: &ProbeResult,
) -> Option<u64> {
    seconds.into_iter().find(|second| {
        let probe = fixture.tick_at(second * 1000)[0];
        let reprobe = fixture.complete_at(probe, result.clone(), second * 1000 + 1);
        let reprobe = reprobe.first().copied().unwrap_or_else(|| panic!("no re-probe at {second} s"));
        fixture.complete_at(reprobe, success_in_ms(10), second * 1000 + 20);
        fixture.timer.tracker().verdict() == Verdict::Down
    })
}

#[test]
fn five_failed_regular_probes_mark_a_target_down_even_if_reprobes_succeed() {
    let mut fixture = TimerFixture::with_healthy_target(check_with_hold_down());
    assert_eq!(fail_intermittently(&mut fixture, 0..20, &connect_failure()), Some(4));
    assert_eq!(fixture.raw_verdict_name(), "up", "the raw verdict counts only consecutive failures");
    let held = fixture.timer.tracker().dated_verdict();
    let cause = held.cause.unwrap().to_string();
    assert!(cause.starts_with("partly: 5 of the last "), "{cause}");
    for second in 5..65 {
        assert_eq!(fixture.timer.tracker().verdict(), Verdict::Down, "{second} s");
        let probe = fixture.tick_at(second * 1000)[0];
        fixture.complete_at(probe, success_in_ms(10), second * 1000 + 10);
    }
    assert_eq!(fixture.timer.tracker().verdict(), Verdict::Up);
}

#[test]
fn packet_loss_marks_a_target_down_only_if_it_affects_most_probes() {
    let mut fixture = TimerFixture::with_healthy_target(check_with_hold_down());
    let down = (0..20).find(|second| {
        let regular = fixture.tick_at(second * 1000)[0];
        let reprobe = fixture.tick_at(second * 1000 + 200)[0];
        fixture.complete_at(reprobe, success_in_ms(10), second * 1000 + 210);
        fixture.complete_at(regular, connect_failure(), second * 1000 + 750);
        fixture.timer.tracker().verdict() == Verdict::Down
    });
    assert_eq!(down, Some(12), "down after 12 lost probes");
}

#[test]
fn one_long_outage_is_not_a_partial_failure() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 100));
    for second in 0..40 {
        for probe in fixture.tick_at(second * 1000) {
            fixture.complete_at(probe, connect_failure(), second * 1000 + 1);
        }
        let reprobe = fixture.tick_at(second * 1000 + 900);
        reprobe
            .into_iter()
            .for_each(|probe| _ = fixture.complete_at(probe, connect_failure(), second * 1000 + 901));
    }
    for second in 40..60 {
        for probe in fixture.tick_at(second * 1000) {
            fixture.complete_at(probe, success_in_ms(10), second * 1000 + 10);
        }
        assert_eq!(fixture.timer.tracker().verdict(), Verdict::Up);
    }
}

#[test]
fn unused_reprobes_are_refunded() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    fixture.tick_at(0);
    let probe = fixture.tick_at(200)[0];
    fixture.complete_at(probe, success_in_ms(10), 210);
    assert!(fixture.budget.try_reserve(MAX_REPROBE_BURST - 1, fixture.instant_at(210)));
}

#[test]
fn without_budget_the_regular_probes_decide() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    fixture.tick_at(0);
    assert!(fixture.budget.try_reserve(MAX_REPROBE_BURST, fixture.instant_at(199)));
    assert_eq!(fixture.tick_at(200), NO_PROBES);
    let Verdict::Suspect { until } = fixture.timer.tracker.raw_verdict().verdict else {
        panic!("expected a suspect target")
    };
    assert_eq!(until, fixture.instant_at(4750));
    assert_eq!(fixture.next_wakeup_ms(), 400);
    assert_eq!(fixture.tick_at(400).len(), 1, "the budget has refilled");
}

#[test]
fn down_target_is_probed_on_schedule_one_probe_at_a_time() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 1));
    let probe = fixture.tick_at(0)[0];
    fixture.complete_at(probe, connect_failure(), 750);
    assert_eq!((fixture.raw_verdict_name(), fixture.next_wakeup_ms()), ("down", 1000));
    let probe = fixture.tick_at(1000)[0];
    assert_eq!(fixture.timer.next_wakeup(), None);
    assert_eq!(fixture.complete_at(probe, connect_failure(), 3500), NO_PROBES);
    assert_eq!(fixture.next_wakeup_ms(), 4000);
}

#[test]
fn start_missed_while_down_happens_when_a_probe_in_flight_brings_the_target_up() {
    let mut fixture = TimerFixture::with_healthy_target(Arc::new(HealthCheck {
        rise: 1,
        ..(*make_check(50, 2500, 1)).clone()
    }));
    let mut in_flight = fixture.tick_at(0);
    in_flight.extend(fixture.tick_at(50));
    in_flight.extend(fixture.tick_at(100));
    assert_eq!(fixture.complete_at(in_flight[0], connect_failure(), 120), NO_PROBES);
    assert_eq!((fixture.raw_verdict_name(), fixture.tick_at(150)), ("down", vec![]));
    assert_eq!(fixture.complete_at(in_flight[1], connect_failure(), 160), NO_PROBES);
    assert_eq!(fixture.complete_at(in_flight[2], success_in_ms(70), 170).len(), 1);
    assert_eq!((fixture.raw_verdict_name(), fixture.next_wakeup_ms()), ("up", 200));
}

#[test]
fn a_target_that_was_down_may_come_back_slower() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 1));
    let probe = fixture.tick_at(0)[0];
    fixture.complete_at(probe, connect_failure(), 750);
    fixture.timer.tick(fixture.instant_at(1000), &mut fixture.budget, &mut fixture.actions);
    let start = TimerAction::Start { probe: 2, timeout: Duration::from_millis(2500), turn: 3 };
    assert!(fixture.actions.contains(&start));
}

#[test]
fn one_fast_response_while_down_does_not_shorten_the_timeout() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 1));
    let probe = fixture.tick_at(0)[0];
    fixture.complete_at(probe, connect_failure(), 1);
    assert_eq!(fixture.raw_verdict_name(), "down");
    let probe = fixture.tick_at(1000)[0];
    fixture.complete_at(probe, success_in_ms(10), 1010);
    assert_eq!(fixture.raw_verdict_name(), "down");
    fixture.timer.tick(fixture.instant_at(2000), &mut fixture.budget, &mut fixture.actions);
    let timeout = fixture.actions.iter().find_map(|action| match action {
        TimerAction::Start { timeout, .. } => Some(*timeout),
        _ => None,
    });
    assert_eq!(timeout, Some(Duration::from_millis(2500)));
}

#[test]
fn local_error_on_an_up_target_waits_for_the_next_interval() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    let probe = fixture.tick_at(0)[0];
    assert_eq!(fixture.complete_at(probe, ProbeResult::Local("too many".into()), 0), NO_PROBES);
    assert_eq!((fixture.raw_verdict_name(), fixture.next_wakeup_ms()), ("up", 1000));
}

#[test]
fn a_first_probe_does_not_wait_for_a_long_interval() {
    let now = Instant::now();
    for node in ["a", "b", "c", "d"] {
        let timer = ProbeTimer::new(
            &make_key(node),
            make_check(3_600_000, 2500, 5),
            VerdictTracker::unknown(now),
            now,
        );
        assert!(timer.next_wakeup().unwrap() <= now + MAX_FIRST_PROBE_DELAY);
    }
}

#[test]
fn phases_are_spread_evenly_over_the_interval() {
    let second = Duration::from_secs(1);
    let mut tenths = [0u32; 10];
    for n in 0..1000 {
        let offset = hash_to_offset(hash_target_key(&make_key(&format!("node-{n}"))), second);
        tenths[usize::try_from(offset.as_millis() / 100).unwrap()] += 1;
    }
    assert!(tenths.iter().all(|count| (70..130).contains(count)), "{tenths:?}");
}

#[test]
fn next_scheduled_start_is_after_now_and_on_the_schedule() {
    let origin = Instant::now();
    let interval = Duration::from_millis(1000);
    for (now_ms, next_ms) in [(0, 1000), (1, 1000), (999, 1000), (1000, 2000), (12_345, 13_000)] {
        let next = next_scheduled_start(origin, interval, origin + Duration::from_millis(now_ms));
        assert_eq!(next, origin + Duration::from_millis(next_ms));
    }
    assert_eq!(next_scheduled_start(origin + interval, interval, origin), origin + interval);
}

#[test]
fn fast_reprobes_do_not_keep_slower_regular_probes_late() {
    let mut fixture = TimerFixture::with_healthy_target(make_check(1000, 2500, 5));
    let was_late = (0..30).map(|second| {
        let start = second * 1000;
        let regular = fixture.tick_at(start)[0];
        let reprobe = fixture.tick_at(start + 200).first().copied();
        if let Some(reprobe) = reprobe {
            fixture.complete_at(reprobe, success_in_ms(2), start + 202);
        }
        fixture.complete_at(regular, success_in_ms(350), start + 350);
        reprobe.is_some()
    });
    let was_late: Vec<bool> = was_late.collect();
    assert!(was_late[0] && !was_late[9..].contains(&true), "{was_late:?}");
}
