//! Tests that a fleet resolves every incident key that a receiver has seen.

use std::sync::Arc;
use std::time::Duration;

use steerdns_core::observability::alert::delivery::incident_keys::IncidentKeys;
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_core::observability::alert::text::message::test_notifications;

fn names() -> [Arc<str>; 2] {
    ["pager".into(), "fleet/peer".into()]
}

fn is_empty(keys: &IncidentKeys) -> bool {
    keys.to_stored().values().all(|groups| groups.is_empty())
}

#[test]
fn key_from_a_partition_is_resolved_although_a_peer_repeats_and_resolves_its_own() {
    let ([fired, resolved], [pager, peer_key]) = (test_notifications(Duration::ZERO), names());
    let mut keys = IncidentKeys::default();
    let own_key = keys.record_own_delivery(&pager, &fired);
    let mut restarted = IncidentKeys::from_stored(keys.to_stored());
    let repeated = Notification { event: AlertEvent::Repeated, ..fired };
    assert!(restarted.accept_peer_delivery(&pager, &repeated, &peer_key));
    // An earlier release has saved no key of its own.
    for mut keys in [restarted, IncidentKeys::default()] {
        assert!(!keys.accept_peer_delivery(&pager, &resolved, &peer_key));
        assert_eq!(keys.record_own_delivery(&pager, &resolved), own_key);
        assert!(is_empty(&keys));
    }
    let queued = Notification { incident: Some(own_key.clone()), ..resolved };
    assert!(!keys.accept_peer_takeover(&pager, &queued, &peer_key));
    assert!(keys.accept_peer_takeover(&pager, &queued, &own_key));
}

#[test]
fn adopted_key_is_resolved_once() {
    let ([fired, resolved], [pager, peer_key]) = (test_notifications(Duration::ZERO), names());
    let (mut follower, mut cut_off) = (IncidentKeys::default(), IncidentKeys::default());
    assert!(follower.accept_peer_delivery(&pager, &fired, &peer_key));
    cut_off.record_own_delivery(&pager, &fired);
    assert!(cut_off.accept_peer_takeover(&pager, &fired, &peer_key));
    for mut keys in [follower, cut_off] {
        assert!(keys.accept_peer_delivery(&pager, &resolved, &peer_key));
        assert!(is_empty(&keys));
    }
}

#[test]
fn key_of_a_removed_receiver_is_discarded_with_the_incident() {
    let ([fired, resolved], [pager, _]) = (test_notifications(Duration::ZERO), names());
    let mut keys = IncidentKeys::default();
    keys.record_own_delivery(&pager, &fired);
    keys.discard_unsubscribed(&fired, &[]);
    assert!(!is_empty(&keys));
    keys.discard_unsubscribed(&resolved, &[]);
    assert!(is_empty(&keys));
}
