use proptest::prelude::*;

use super::*;

fn sin_pool() -> PoolName {
    PoolName { cluster: "sin".into(), check: "edge".into(), family: IpFamily::V4 }
}

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns a tracker that has seen these pool states, one second apart, and the time of the last one.
fn tracker_after(states: &[PoolSufficiency], start: Instant) -> (FailbackTracker, Instant) {
    let mut tracker = FailbackTracker::default();
    let mut now = start;
    for sufficiency in states {
        now += secs(1);
        tracker.update_pool(&sin_pool(), *sufficiency, now);
    }
    (tracker, now)
}

#[test]
fn pool_fails_only_if_it_was_up_and_only_because_of_verdicts() {
    use PoolSufficiency::{Enough, TooFew, Unknown, Withdrawn};
    let start = Instant::now();
    let failed = |states: &[PoolSufficiency]| {
        let (tracker, _) = tracker_after(states, start);
        tracker.failed_at(&sin_pool()).map(|time| (time - start).as_secs())
    };
    assert_eq!(failed(&[Enough, TooFew, Enough, TooFew]), Some(2), "the time of the first failure is kept");
    assert_eq!(failed(&[Unknown, TooFew]), None, "a pool that is down at startup has not failed");
    assert_eq!(failed(&[Enough, Unknown, TooFew]), Some(3));
    assert_eq!(
        failed(&[Enough, Withdrawn, TooFew]),
        None,
        "an override had already removed the pool from rotation"
    );
}

#[test]
fn cleared_pool_can_fail_again_and_state_survives_a_restart() {
    let (mut tracker, now) = tracker_after(
        &[PoolSufficiency::Enough, PoolSufficiency::TooFew, PoolSufficiency::Enough],
        Instant::now(),
    );
    assert!(tracker.clear_failed(|cluster| cluster == "fra", now).is_empty());
    let mut restarted = FailbackTracker::default();
    restarted.restore(tracker.to_stored(now + secs(5)), now + secs(5));
    assert_eq!(restarted.failed_at(&sin_pool()), tracker.failed_at(&sin_pool()));
    assert_eq!(tracker.clear_failed(|cluster| cluster == "sin", now), BTreeSet::from(["sin".into()]));
    assert_eq!((tracker.failed_at(&sin_pool()), tracker.cleared_at(&sin_pool())), (None, Some(now)));
    restarted.restore(tracker.to_stored(now + secs(5)), now + secs(5));
    assert_eq!((restarted.failed_at(&sin_pool()), restarted.cleared_at(&sin_pool())), (None, Some(now)));
    assert!(tracker.update_pool(&sin_pool(), PoolSufficiency::TooFew, now));
}

/// Syncs all nameservers with each other once per second, for `seconds`.
fn sync_fleet(fleet: &mut [FailbackTracker], now: &mut Instant, seconds: u64) {
    for _ in 0..seconds {
        *now += secs(1);
        let records: Vec<_> = fleet.iter_mut().map(FailbackTracker::records).collect();
        for (index, tracker) in fleet.iter_mut().enumerate() {
            let others = records.iter().enumerate().filter(|(other, _)| *other != index);
            tracker.sync_with_peers(&others.map(|(_, records)| &**records).collect::<Vec<_>>(), *now);
        }
    }
}

fn failed_flags(fleet: &[FailbackTracker]) -> Vec<bool> {
    fleet.iter().map(|tracker| tracker.failed_at(&sin_pool()).is_some()).collect()
}

#[test]
fn returning_or_new_nameserver_learns_of_failures_and_clears() {
    let mut now = Instant::now();
    let mut fleet = vec![tracker_after(&[PoolSufficiency::Enough], now).0; 3];
    sync_fleet(&mut fleet, &mut now, 1);
    for tracker in &mut fleet[..2] {
        tracker.update_pool(&sin_pool(), PoolSufficiency::TooFew, now);
        tracker.update_pool(&sin_pool(), PoolSufficiency::Enough, now);
    }
    // The third nameserver starts without any state.
    fleet[2] = tracker_after(&[PoolSufficiency::Enough], now).0;
    sync_fleet(&mut fleet, &mut now, 1);
    assert_eq!(failed_flags(&fleet), [true; 3]);
    // It is offline while an operator clears the cluster, and comes back with the stale failure.
    let offline = fleet.pop().unwrap();
    fleet[0].clear_failed(|_| true, now);
    sync_fleet(&mut fleet, &mut now, 1);
    assert_eq!(failed_flags(&fleet), [false; 2]);
    let mut rejoined = FailbackTracker::default();
    rejoined.restore(offline.to_stored(now), now);
    rejoined.update_pool(&sin_pool(), PoolSufficiency::Enough, now);
    fleet.push(rejoined);
    sync_fleet(&mut fleet, &mut now, 1);
    assert_eq!(failed_flags(&fleet), [false; 3]);
}

#[test]
fn failure_seen_only_by_an_isolated_nameserver_is_discarded() {
    let mut now = Instant::now();
    for count in [2, 3] {
        let mut fleet = vec![tracker_after(&[PoolSufficiency::Enough], now).0; count];
        sync_fleet(&mut fleet, &mut now, 1);
        fleet[0].update_pool(&sin_pool(), PoolSufficiency::TooFew, now);
        sync_fleet(&mut fleet, &mut now, 20);
        assert!(failed_flags(&fleet)[0], "the pool is still down on the isolated nameserver");
        fleet[0].update_pool(&sin_pool(), PoolSufficiency::Enough, now);
        sync_fleet(&mut fleet, &mut now, 1);
        assert_eq!(failed_flags(&fleet), vec![false; count]);
    }
}

#[test]
fn nameservers_may_detect_a_failure_at_different_times() {
    let mut now = Instant::now();
    let mut fleet = vec![tracker_after(&[PoolSufficiency::Enough], now).0; 3];
    sync_fleet(&mut fleet, &mut now, 1);
    for index in 0..3 {
        fleet[index].update_pool(&sin_pool(), PoolSufficiency::TooFew, now);
        sync_fleet(&mut fleet, &mut now, 2);
    }
    fleet.iter_mut().for_each(|tracker| _ = tracker.update_pool(&sin_pool(), PoolSufficiency::Enough, now));
    sync_fleet(&mut fleet, &mut now, 30);
    assert_eq!(failed_flags(&fleet), [true; 3]);
}

proptest! {
    // Regardless of what each nameserver saw, missed or received, all converge once they can reach each other
    // and the cluster is up.
    #[test]
    fn all_nameservers_converge(events in prop::collection::vec((0..4_usize, 0..5_u8), 0..30)) {
        let mut now = Instant::now() + secs(10);
        let mut fleet = vec![tracker_after(&[PoolSufficiency::Enough], now).0; 4];
        for (index, event) in events {
            let tracker = &mut fleet[index];
            match event {
                0 => _ = tracker.update_pool(&sin_pool(), PoolSufficiency::TooFew, now),
                1 => _ = tracker.update_pool(&sin_pool(), PoolSufficiency::Enough, now),
                2 => _ = tracker.clear_failed(|_| true, now),
                3 => {
                    let stored = tracker.to_stored(now);
                    *tracker = FailbackTracker::default();
                    tracker.restore(stored, now);
                }
                _ => sync_fleet(&mut fleet, &mut now, 3),
            }
        }
        fleet.iter_mut().for_each(|tracker| _ = tracker.update_pool(&sin_pool(), PoolSufficiency::Enough, now));
        sync_fleet(&mut fleet, &mut now, 30);
        let records: Vec<_> = fleet.iter_mut().map(|tracker| tracker.records()[&sin_pool()]).collect();
        prop_assert!(records.iter().all(|record| *record == records[0]), "{:?}", records);
    }
}
