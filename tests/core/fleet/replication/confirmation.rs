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

#[test]
fn peer_that_stops_during_a_handover_no_longer_blocks_updates() {
    let mut pending = PendingConfirmation::new([]);
    pending.set_peers_in_handover(vec!["ns2"]);
    assert_eq!(pending.poll(Duration::from_secs(1), |_| true), ConfirmationStatus::Waiting);
    assert_eq!(pending.poll(Duration::from_secs(2), |_| false), ConfirmationStatus::Confirmed);
}
