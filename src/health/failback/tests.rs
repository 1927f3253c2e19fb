use proptest::prelude::*;

use super::*;

fn sin() -> PoolName {
    PoolName { cluster: "sin".into(), check: "edge".into(), family: IpFamily::V4 }
}

fn second(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A memory after these states of a pool, a second apart, and the time then.
fn after(states: &[Strength], start: Instant) -> (Failbacks, Instant) {
    let mut failbacks = Failbacks::default();
    let mut now = start;
    for strength in states {
        now += second(1);
        failbacks.judge(&sin(), *strength, now);
    }
    (failbacks, now)
}

#[test]
fn only_what_was_up_fails_and_only_by_verdicts() {
    use Strength::{Enough, TooFew, Unknown, Withdrawn};
    let start = Instant::now();
    let failed = |states: &[Strength]| {
        let (failbacks, _) = after(states, start);
        failbacks.failed(&sin()).map(|at| (at - start).as_secs())
    };
    assert_eq!(failed(&[Enough, TooFew, Enough, TooFew]), Some(2), "since the first failure");
    assert_eq!(failed(&[Unknown, TooFew]), None, "at a start");
    assert_eq!(failed(&[Enough, Unknown, TooFew]), Some(3));
    assert_eq!(failed(&[Enough, Withdrawn, TooFew]), None, "an operator had moved the clients already");
}

#[test]
fn what_is_let_back_fails_anew_and_a_restart_forgets_nothing() {
    let (mut failbacks, now) = after(&[Strength::Enough, Strength::TooFew, Strength::Enough], Instant::now());
    assert!(failbacks.let_back(|cluster| cluster == "fra", now).is_empty());
    let mut again = Failbacks::default();
    again.restore(failbacks.kept(now + second(5)), now + second(5));
    assert_eq!(again.failed(&sin()), failbacks.failed(&sin()));
    assert_eq!(failbacks.let_back(|cluster| cluster == "sin", now), BTreeSet::from(["sin".into()]));
    assert_eq!((failbacks.failed(&sin()), failbacks.back(&sin())), (None, Some(now)));
    again.restore(failbacks.kept(now + second(5)), now + second(5));
    assert_eq!((again.failed(&sin()), again.back(&sin())), (None, Some(now)));
    assert!(failbacks.judge(&sin(), Strength::TooFew, now));
}

/// Lets nameservers confer once a second, for so long.
fn confer(fleet: &mut [Failbacks], now: &mut Instant, seconds: u64) {
    for _ in 0..seconds {
        *now += second(1);
        let told: Vec<_> = fleet.iter_mut().map(Failbacks::memories).collect();
        for (at, own) in fleet.iter_mut().enumerate() {
            let others = told.iter().enumerate().filter(|(other, _)| *other != at);
            own.confer(&others.map(|(_, told)| &**told).collect::<Vec<_>>(), *now);
        }
    }
}

fn failed(fleet: &[Failbacks]) -> Vec<bool> {
    fleet.iter().map(|of| of.failed(&sin()).is_some()).collect()
}

#[test]
fn a_nameserver_that_was_away_or_joins_learns_of_a_failure_and_of_a_clear() {
    let mut now = Instant::now();
    let mut fleet = vec![after(&[Strength::Enough], now).0; 3];
    confer(&mut fleet, &mut now, 1);
    for own in &mut fleet[..2] {
        own.judge(&sin(), Strength::TooFew, now);
        own.judge(&sin(), Strength::Enough, now);
    }
    // The third one starts without a memory.
    fleet[2] = after(&[Strength::Enough], now).0;
    confer(&mut fleet, &mut now, 1);
    assert_eq!(failed(&fleet), [true; 3]);
    // It is away again while an operator clears the cluster, and brings the failure back.
    let away = fleet.pop().unwrap();
    fleet[0].let_back(|_| true, now);
    confer(&mut fleet, &mut now, 1);
    assert_eq!(failed(&fleet), [false; 2]);
    let mut back = Failbacks::default();
    back.restore(away.kept(now), now);
    back.judge(&sin(), Strength::Enough, now);
    fleet.push(back);
    confer(&mut fleet, &mut now, 1);
    assert_eq!(failed(&fleet), [false; 3]);
}

#[test]
fn what_only_a_nameserver_saw_that_was_cut_off_was_no_failure() {
    let mut now = Instant::now();
    for count in [2, 3] {
        let mut fleet = vec![after(&[Strength::Enough], now).0; count];
        confer(&mut fleet, &mut now, 1);
        fleet[0].judge(&sin(), Strength::TooFew, now);
        confer(&mut fleet, &mut now, 20);
        assert!(failed(&fleet)[0], "it is down there still");
        fleet[0].judge(&sin(), Strength::Enough, now);
        confer(&mut fleet, &mut now, 1);
        assert_eq!(failed(&fleet), vec![false; count]);
    }
}

#[test]
fn they_may_notice_a_failure_one_after_the_other() {
    let mut now = Instant::now();
    let mut fleet = vec![after(&[Strength::Enough], now).0; 3];
    confer(&mut fleet, &mut now, 1);
    for at in 0..3 {
        fleet[at].judge(&sin(), Strength::TooFew, now);
        confer(&mut fleet, &mut now, 2);
    }
    fleet.iter_mut().for_each(|own| _ = own.judge(&sin(), Strength::Enough, now));
    confer(&mut fleet, &mut now, 30);
    assert_eq!(failed(&fleet), [true; 3]);
}

proptest! {
    // Whatever each of them saw, missed and was told: once they hear each other and the cluster is up, all come to the same.
    #[test]
    fn all_nameservers_come_to_the_same(events in prop::collection::vec((0..4_usize, 0..5_u8), 0..30)) {
        let mut now = Instant::now() + second(10);
        let mut fleet = vec![after(&[Strength::Enough], now).0; 4];
        for (at, what) in events {
            let own = &mut fleet[at];
            match what {
                0 => _ = own.judge(&sin(), Strength::TooFew, now),
                1 => _ = own.judge(&sin(), Strength::Enough, now),
                2 => _ = own.let_back(|_| true, now),
                3 => {
                    let kept = own.kept(now);
                    *own = Failbacks::default();
                    own.restore(kept, now);
                }
                _ => confer(&mut fleet, &mut now, 3),
            }
        }
        fleet.iter_mut().for_each(|own| _ = own.judge(&sin(), Strength::Enough, now));
        confer(&mut fleet, &mut now, 30);
        let memories: Vec<_> = fleet.iter_mut().map(|own| own.memories()[&sin()]).collect();
        prop_assert!(memories.iter().all(|memory| *memory == memories[0]), "{:?}", memories);
    }
}
