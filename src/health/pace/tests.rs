use super::*;
use crate::health::budget::REPROBES_SAVED_MAX;
use crate::health::check::{HoldDown, Kind};
use crate::health::verdict::Cause;

fn check(interval_ms: u64, timeout_ms: u64, fall: u32) -> Arc<Check> {
    let (interval, timeout) = (Duration::from_millis(interval_ms), Duration::from_millis(timeout_ms));
    Arc::new(Check { interval, timeout, fall, rise: 2, ..Check::new("edge", Kind::Tcp, 80) })
}

fn key(node: &str) -> TargetKey {
    let address = "192.0.2.1".parse().unwrap();
    TargetKey { cluster: "sin".into(), node: node.into(), address, check: "edge".into() }
}

const NONE: [u64; 0] = [];

/// One target in virtual time.
struct Bench {
    pace: Pace,
    budget: Budget,
    start: Instant,
    steps: Vec<Step>,
}

impl Bench {
    /// A target that is up and usually takes 10 ms. Its next probe starts at 0 ms.
    fn up(check: Arc<Check>) -> Bench {
        let before = Instant::now();
        let pace = Pace::new(&key("n"), check, Tracker::holding(Verdict::Up, before, None), before);
        let mut bench = Bench { pace, budget: Budget::new(before), start: before, steps: Vec::new() };
        bench.start = bench.pace.wake().unwrap();
        let first = bench.starts(0)[0];
        bench.ended(first, succeeded(10), 10);
        bench.start = bench.pace.wake().unwrap();
        bench
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// Ticks at `ms`, and returns the probes that start.
    fn starts(&mut self, ms: u64) -> Vec<u64> {
        self.pace.tick(self.at(ms), &mut self.budget, &mut self.steps);
        self.started()
    }

    /// Ends a probe at `ms`, and returns the probes that start.
    fn ended(&mut self, probe: u64, outcome: Outcome, ms: u64) -> Vec<u64> {
        self.pace.ended(probe, outcome, self.at(ms), &mut self.budget, &mut self.steps);
        self.started()
    }

    fn started(&mut self) -> Vec<u64> {
        let started = self.steps.iter().filter_map(|step| match step {
            Step::Start { probe, .. } => Some(*probe),
            _ => None,
        });
        let started = started.collect();
        self.steps.retain(|step| !matches!(step, Step::Start { .. }));
        started
    }

    fn wake_ms(&self) -> u128 {
        self.pace.wake().unwrap().saturating_duration_since(self.start).as_millis()
    }

    fn word(&self) -> &'static str {
        self.pace.tracker.seen().verdict.word()
    }
}

fn failed() -> Outcome {
    Outcome::Failed(Cause { layer: "connect", what: "refused".into() })
}

fn succeeded(ms: u64) -> Outcome {
    Outcome::Succeeded(Duration::from_millis(ms))
}

#[test]
fn an_up_target_is_probed_once_each_interval() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    for second in 0..5 {
        let probe = bench.starts(second * 1000)[0];
        assert_eq!(bench.ended(probe, succeeded(10), second * 1000 + 10), NONE);
        assert_eq!(bench.wake_ms(), u128::from(second + 1) * 1000);
    }
}

#[test]
fn a_late_probe_starts_re_probes_at_once_and_then_each_200_ms() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    assert_eq!(bench.starts(0).len(), 1);
    for ms in [200, 400, 600] {
        assert_eq!(bench.wake_ms(), u128::from(ms));
        assert_eq!(bench.starts(ms).len(), 1);
        assert_eq!(bench.word(), "suspect");
    }
}

#[test]
fn a_stall_of_this_server_postpones_lateness() {
    let mut bench = Bench::up(check(10_000, 2500, 5));
    let probe = bench.starts(0)[0];
    bench.pace.extend(probe, Duration::from_millis(400));
    assert_eq!(bench.starts(599), NONE);
    assert_eq!(bench.word(), "up");
    assert_eq!(bench.starts(600).len(), 1);
    assert_eq!(bench.word(), "suspect");
}

#[test]
fn a_probe_is_never_late_after_a_long_stall() {
    let mut bench = Bench::up(check(10_000, 2500, 5));
    let probe = bench.starts(0)[0];
    bench.pace.extend(probe, LONG_STALL);
    assert_eq!(bench.starts(1200), NONE);
    assert_eq!(bench.word(), "up");
}

#[test]
fn probes_during_stalls_change_neither_the_verdict_nor_the_usual_duration() {
    let mut bench = Bench::up(check(1000, 2500, 1));
    for second in 0..60 {
        let outcome = if second % 2 == 0 { Outcome::Interrupted } else { Outcome::SucceededUntimed };
        let probe = bench.starts(second * 1000)[0];
        bench.pace.extend(probe, Duration::from_millis(895));
        assert_eq!(bench.ended(probe, outcome, second * 1000 + 900), NONE);
        assert_eq!(bench.pace.tracker.verdict(), Verdict::Up);
    }
    assert_eq!(bench.pace.usual.time(), Some(Duration::from_millis(10)));
}

#[test]
fn a_server_that_is_always_late_still_learns_that_a_target_became_slower() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    for second in 0..12 {
        let probe = bench.starts(second * 1000)[0];
        bench.pace.extend(probe, Duration::from_millis(50));
        bench.ended(probe, Outcome::SucceededUntimed, second * 1000 + 200);
    }
    assert_eq!(bench.pace.usual.time(), Some(Duration::from_millis(150)));
}

#[test]
fn a_silent_death_is_decided_1550_ms_after_the_probe_that_found_it() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    let probes = [0, 200, 400, 600, 800].map(|ms| bench.starts(ms)[0]);
    let Verdict::Suspect { until } = bench.pace.tracker.seen().verdict else { panic!("no doubt") };
    assert_eq!(until, bench.at(1550));
    for (probe, ms) in probes.into_iter().zip([750, 950, 1150, 1350, 1550]) {
        assert_eq!(bench.word(), "suspect");
        bench.starts(ms);
        bench.ended(probe, failed(), ms);
    }
    assert_eq!(bench.word(), "down");
}

#[test]
fn a_refused_port_is_down_after_600_ms() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    let mut probe = bench.starts(0)[0];
    probe = bench.ended(probe, failed(), 1)[0];
    for ms in [1, 201, 401] {
        assert_eq!(bench.ended(probe, failed(), ms), NONE);
        probe = bench.starts(ms + 200)[0];
    }
    bench.ended(probe, failed(), 601);
    assert_eq!(bench.word(), "down");
}

#[test]
fn a_success_withdraws_the_older_re_probes_and_ends_the_doubt() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    let regular = bench.starts(0)[0];
    let old = bench.starts(200)[0];
    let new = bench.starts(400)[0];
    assert_eq!(bench.ended(new, succeeded(10), 410), NONE);
    let withdrawn = |probe| bench.steps.contains(&Step::Withdraw { probe });
    assert_eq!([regular, old].map(withdrawn), [false, true]);
    assert_eq!((bench.word(), bench.wake_ms()), ("up", 1000));
    assert_eq!(bench.ended(regular, failed(), 750), NONE);
    assert_eq!(bench.word(), "up");
}

/// A check that holds nodes down, as checks do by default.
fn holding() -> Arc<Check> {
    let hold_down = HoldDown { first: Duration::from_secs(30), most: Duration::from_secs(600) };
    Arc::new(Check { hold_down, ..(*check(1000, 2500, 5)).clone() })
}

#[test]
fn where_no_node_is_held_down_none_is_for_failing_partly() {
    assert_eq!(lapsing(&mut Bench::up(check(1000, 2500, 5)), 0..20, &failed()), None);
}

/// Lets a target fail its regular probe and pass the re-probe after it, for so many seconds; returns when its verdict became down.
fn lapsing(bench: &mut Bench, seconds: std::ops::Range<u64>, outcome: &Outcome) -> Option<u64> {
    seconds.into_iter().find(|second| {
        let probe = bench.starts(second * 1000)[0];
        let again = bench.ended(probe, outcome.clone(), second * 1000 + 1);
        let again = again.first().copied().unwrap_or_else(|| panic!("no re-probe at {second} s"));
        bench.ended(again, succeeded(10), second * 1000 + 20);
        bench.pace.tracker().verdict() == Verdict::Down
    })
}

#[test]
fn five_regular_probes_that_fail_though_re_probes_succeed_take_a_target_down() {
    let mut bench = Bench::up(holding());
    assert_eq!(lapsing(&mut bench, 0..20, &failed()), Some(4));
    assert_eq!(bench.word(), "up", "by failures in a row alone");
    let held = bench.pace.tracker().dated();
    let cause = held.cause.unwrap().to_string();
    assert!(cause.starts_with("partly: 5 of the last "), "{cause}");
    for second in 5..65 {
        assert_eq!(bench.pace.tracker().verdict(), Verdict::Down, "{second} s");
        let probe = bench.starts(second * 1000)[0];
        bench.ended(probe, succeeded(10), second * 1000 + 10);
    }
    assert_eq!(bench.pace.tracker().verdict(), Verdict::Up);
}

#[test]
fn lost_packets_take_a_target_down_only_where_most_probes_meet_them() {
    let mut bench = Bench::up(holding());
    let down = (0..20).find(|second| {
        let regular = bench.starts(second * 1000)[0];
        let again = bench.starts(second * 1000 + 200)[0];
        bench.ended(again, succeeded(10), second * 1000 + 210);
        bench.ended(regular, failed(), second * 1000 + 750);
        bench.pace.tracker().verdict() == Verdict::Down
    });
    assert_eq!(down, Some(12), "after twelve of them");
}

#[test]
fn one_long_outage_is_one_lapse() {
    let mut bench = Bench::up(check(1000, 2500, 100));
    for second in 0..40 {
        for probe in bench.starts(second * 1000) {
            bench.ended(probe, failed(), second * 1000 + 1);
        }
        let again = bench.starts(second * 1000 + 900);
        again.into_iter().for_each(|probe| _ = bench.ended(probe, failed(), second * 1000 + 901));
    }
    for second in 40..60 {
        for probe in bench.starts(second * 1000) {
            bench.ended(probe, succeeded(10), second * 1000 + 10);
        }
        assert_eq!(bench.pace.tracker().verdict(), Verdict::Up);
    }
}

#[test]
fn a_doubt_returns_unused_re_probes() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    bench.starts(0);
    let probe = bench.starts(200)[0];
    bench.ended(probe, succeeded(10), 210);
    assert!(bench.budget.take(REPROBES_SAVED_MAX - 1, bench.at(210)));
}

#[test]
fn without_budget_the_regular_probes_decide() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    bench.starts(0);
    assert!(bench.budget.take(REPROBES_SAVED_MAX, bench.at(199)));
    assert_eq!(bench.starts(200), NONE);
    let Verdict::Suspect { until } = bench.pace.tracker.seen().verdict else { panic!("no doubt") };
    assert_eq!(until, bench.at(4750));
    assert_eq!(bench.wake_ms(), 400);
    assert_eq!(bench.starts(400).len(), 1, "the budget has filled again");
}

#[test]
fn a_down_target_is_probed_on_its_grid_one_probe_at_a_time() {
    let mut bench = Bench::up(check(1000, 2500, 1));
    let probe = bench.starts(0)[0];
    bench.ended(probe, failed(), 750);
    assert_eq!((bench.word(), bench.wake_ms()), ("down", 1000));
    let probe = bench.starts(1000)[0];
    assert_eq!(bench.pace.wake(), None);
    assert_eq!(bench.ended(probe, failed(), 3500), NONE);
    assert_eq!(bench.wake_ms(), 4000);
}

#[test]
fn a_start_missed_while_down_is_made_up_for_when_a_probe_in_flight_brings_it_up() {
    let mut bench = Bench::up(Arc::new(Check { rise: 1, ..(*check(50, 2500, 1)).clone() }));
    let mut out = bench.starts(0);
    out.extend(bench.starts(50));
    out.extend(bench.starts(100));
    assert_eq!(bench.ended(out[0], failed(), 120), NONE);
    assert_eq!((bench.word(), bench.starts(150)), ("down", vec![]));
    assert_eq!(bench.ended(out[1], failed(), 160), NONE);
    assert_eq!(bench.ended(out[2], succeeded(70), 170).len(), 1);
    assert_eq!((bench.word(), bench.wake_ms()), ("up", 200));
}

#[test]
fn a_target_that_was_down_may_come_back_slower() {
    let mut bench = Bench::up(check(1000, 2500, 1));
    let probe = bench.starts(0)[0];
    bench.ended(probe, failed(), 750);
    bench.pace.tick(bench.at(1000), &mut bench.budget, &mut bench.steps);
    let start = Step::Start { probe: 2, allowed: Duration::from_millis(2500) };
    assert!(bench.steps.contains(&start));
}

#[test]
fn one_fast_answer_while_down_shortens_no_deadline() {
    let mut bench = Bench::up(check(1000, 2500, 1));
    let probe = bench.starts(0)[0];
    bench.ended(probe, failed(), 1);
    assert_eq!(bench.word(), "down");
    let probe = bench.starts(1000)[0];
    bench.ended(probe, succeeded(10), 1010);
    assert_eq!(bench.word(), "down");
    bench.pace.tick(bench.at(2000), &mut bench.budget, &mut bench.steps);
    let allowed = bench.steps.iter().find_map(|step| match step {
        Step::Start { allowed, .. } => Some(*allowed),
        _ => None,
    });
    assert_eq!(allowed, Some(Duration::from_millis(2500)));
}

#[test]
fn a_local_failure_in_calm_waits_for_the_next_interval() {
    let mut bench = Bench::up(check(1000, 2500, 5));
    let probe = bench.starts(0)[0];
    assert_eq!(bench.ended(probe, Outcome::Local("too many".into()), 0), NONE);
    assert_eq!((bench.word(), bench.wake_ms()), ("up", 1000));
}

#[test]
fn a_first_probe_does_not_wait_for_a_long_interval() {
    let now = Instant::now();
    for node in ["a", "b", "c", "d"] {
        let pace = Pace::new(&key(node), check(3_600_000, 2500, 5), Tracker::unknown(now), now);
        assert!(pace.wake().unwrap() <= now + FIRST_WITHIN);
    }
}

#[test]
fn phases_are_spread_evenly_over_the_interval() {
    let second = Duration::from_secs(1);
    let mut tenths = [0u32; 10];
    for n in 0..1000 {
        let at = share(hash(&key(&format!("node-{n}"))), second);
        tenths[usize::try_from(at.as_millis() / 100).unwrap()] += 1;
    }
    assert!(tenths.iter().all(|count| (70..130).contains(count)), "{tenths:?}");
}

#[test]
fn the_next_point_of_the_grid_is_after_now_and_on_it() {
    let (grid, interval) = (Instant::now(), Duration::from_millis(1000));
    for (now_ms, next_ms) in [(0, 1000), (1, 1000), (999, 1000), (1000, 2000), (12_345, 13_000)] {
        let next = next_on_grid(grid, interval, grid + Duration::from_millis(now_ms));
        assert_eq!(next, grid + Duration::from_millis(next_ms));
    }
    assert_eq!(next_on_grid(grid + interval, interval, grid), grid + interval);
}
