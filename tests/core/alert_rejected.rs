//! When `UpdatesRejected` starts and ends.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use steerdns::dns::wire::name::Name;
use steerdns::insight::alert::rejected::{RejectionMonitor, UpdateSource};

/// A monitor in virtual time.
struct Timeline {
    monitor: RejectionMonitor,
    now: Instant,
}

fn source(key: &str) -> UpdateSource {
    UpdateSource { zone: "k8s.".into(), key: Name::parse(key, Some(&Name::root())).unwrap(), cluster: None }
}

fn names(name: &str) -> BTreeSet<Name> {
    [Name::parse(name, Some(&Name::root())).unwrap()].into()
}

impl Timeline {
    #[allow(clippy::disallowed_methods, reason = "virtual time needs a start")]
    fn new() -> Timeline {
        Timeline { monitor: RejectionMonitor::default(), now: Instant::now() }
    }

    /// Each step returns whether the alert's condition holds after it.
    fn wait(&mut self, seconds: u64) -> bool {
        self.now += Duration::from_secs(seconds);
        !self.monitor.conditions(self.now).is_empty()
    }

    fn reject(&mut self, name: &str) -> bool {
        self.monitor.record_rejected(source("sin"), names(name), name.into(), self.now, Duration::ZERO);
        self.wait(0)
    }

    fn accept(&mut self, key: &str, name: &str) -> bool {
        self.monitor.record_accepted(&source(key), &names(name));
        self.wait(0)
    }
}

#[test]
fn three_rejections_raise_the_alert_until_the_same_key_succeeds() {
    let mut timeline = Timeline::new();
    assert_eq!(
        [timeline.reject("bad"), timeline.reject("bad"), timeline.reject("bad")],
        [false, false, true]
    );
    assert_eq!([timeline.accept("fra", "bad"), timeline.accept("sin", "other")], [true, false]);
    assert!(!timeline.reject("typo"), "another error starts a new count");
}

#[test]
fn accepted_batches_do_not_hide_a_batch_that_is_retried() {
    let mut timeline = Timeline::new();
    let rounds = [(); 4].map(|()| {
        timeline.reject("bad");
        timeline.accept("sin", "other");
        timeline.wait(60)
    });
    assert_eq!(rounds, [false, false, true, true]);
    assert!(!timeline.accept("sin", "bad"));
}

#[test]
fn the_alert_outlasts_the_retry_interval_and_ends_when_the_client_gives_up() {
    for (interval_s, quiet_s) in [(1, 180), (600, 1800)] {
        let mut timeline = Timeline::new();
        for _ in 0..3 {
            timeline.wait(interval_s);
            timeline.reject("bad");
        }
        assert_eq!([timeline.wait(quiet_s - 1), timeline.wait(1)], [true, false]);
    }
}
