//! Tests how long an update waits for peers that do not reply.

use std::time::Duration;

use steerdns_core::dns::dynamic::confirmation::{
    ConfirmationStatus, PendingConfirmation, REPLICATION_TIMEOUT,
};

#[test]
fn only_a_silent_peer_that_stays_reachable_fails_an_update() {
    let mut pending = PendingConfirmation::new(["applied", "failed", "silent"]);
    assert_eq!(pending.poll(Duration::ZERO, |_| false), ConfirmationStatus::Waiting, "before any heartbeat");
    pending.record_applied(&"applied");
    assert_eq!(pending.poll(Duration::from_secs(3), |peer| *peer != "failed"), ConfirmationStatus::Waiting);
    assert_eq!(pending.poll(REPLICATION_TIMEOUT, |_| true), ConfirmationStatus::TimedOut(vec!["silent"]));
}
