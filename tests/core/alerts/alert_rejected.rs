//! Tests when the `UpdatesRejected` alert fires and resolves.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::rejected::{RejectionMonitor, UpdateSource};

/// Drives a rejection monitor in virtual time. Each step returns whether the alert condition is active
/// afterward.
struct RejectionTimeline {
    monitor: RejectionMonitor,
    now: Instant,
}

fn update_source(key: &str) -> UpdateSource {
    UpdateSource { zone: "k8s.".into(), key: Name::parse(key, Some(&Name::root())).unwrap(), cluster: None }
}

fn name_set(name: &str) -> BTreeSet<Name> {
    [Name::parse(name, Some(&Name::root())).unwrap()].into()
}

impl RejectionTimeline {
    fn new() -> RejectionTimeline {
        RejectionTimeline { monitor: RejectionMonitor::default(), now: Instant::now() }
    }

    /// Advances by `seconds`, and returns whether the alert condition is active.
    fn advance_secs(&mut self, seconds: u64) -> bool {
        self.now += Duration::from_secs(seconds);
        !self.monitor.conditions(self.now).is_empty()
    }

    /// Records a rejected update of `name` by the key `sin`, and returns whether the alert condition is
    /// active.
    fn reject_update(&mut self, name: &str) -> bool {
        self.monitor.record_rejected(
            update_source("sin"),
            name_set(name),
            name.into(),
            self.now,
            Duration::ZERO,
        );
        self.advance_secs(0)
    }

    /// Records an accepted update of `name` by `key`, and returns whether the alert condition is active.
    fn accept_update(&mut self, key: &str, name: &str) -> bool {
        self.monitor.record_accepted(&update_source(key), &name_set(name));
        self.advance_secs(0)
    }
}

#[test]
fn three_rejections_raise_the_alert_until_the_same_key_succeeds() {
    let mut timeline = RejectionTimeline::new();
    assert_eq!(
        [timeline.reject_update("bad"), timeline.reject_update("bad"), timeline.reject_update("bad")],
        [false, false, true]
    );
    assert_eq!([timeline.accept_update("fra", "bad"), timeline.accept_update("sin", "other")], [true, false]);
    assert!(!timeline.reject_update("typo"), "another error starts a new count");
}

#[test]
fn accepted_batches_do_not_hide_a_batch_that_is_retried() {
    let mut timeline = RejectionTimeline::new();
    let rounds = [(); 4].map(|()| {
        timeline.reject_update("bad");
        timeline.accept_update("sin", "other");
        timeline.advance_secs(60)
    });
    assert_eq!(rounds, [false, false, true, true]);
    assert!(!timeline.accept_update("sin", "bad"));
}

#[test]
fn the_alert_outlasts_the_retry_interval_and_ends_when_the_client_gives_up() {
    for (interval_secs, quiet_secs) in [(1, 180), (600, 1800)] {
        let mut timeline = RejectionTimeline::new();
        for _ in 0..3 {
            timeline.advance_secs(interval_secs);
            timeline.reject_update("bad");
        }
        assert_eq!([timeline.advance_secs(quiet_secs - 1), timeline.advance_secs(1)], [true, false]);
    }
}
