//! What a member concludes from the first values of a peer.

use std::time::{Duration, Instant};

use steerdns_core::base::time::CurrentTime;
use steerdns_core::fleet::gossip_entry::GossipEntry;
use steerdns_core::fleet::local::outbound::CommandIssuer;
use steerdns_core::fleet::local::{FleetAction, LocalMember, MemberSettings, StoredFleetState};
use steerdns_core::fleet::members::{CERTIFICATE_KEY, HEARTBEAT_KEY, LIVENESS_TIMEOUT, sign_value};
use steerdns_core::fleet::signing::{Base64Bytes, MachineIdentity, MemberVerifier};

use super::gossip::FakeCredentials;

/// The member `ns1`, which has the certificate of `ns2`.
struct Observer {
    member: LocalMember,
    peer: FakeCredentials,
    time: CurrentTime,
}

impl Observer {
    fn new(settings: MemberSettings) -> Observer {
        let time = CurrentTime { instant: Instant::now(), unix_time: Duration::from_secs(1000) };
        let settings = MemberSettings { name: "ns1".into(), ..settings };
        let member = LocalMember::new(settings, Default::default(), Default::default(), time);
        let mut observer = Observer { member, peer: FakeCredentials::new(&"ns2".into()), time };
        observer.receive_raw(CERTIFICATE_KEY, FakeCredentials::new(&"ns2".into()).certificate().to_base64());
        observer
    }

    fn receive(&mut self, key: &str, stamp: u64, value: &str) {
        self.receive_raw(key, sign_value(&self.peer, key, stamp, value));
    }

    fn remove_peer(&mut self) {
        let credentials = FakeCredentials::new(&"ns1".into());
        let issuer = CommandIssuer { who: "ana", reason: "", signer: &credentials, verifier: &credentials };
        self.member.remove_member("ns2", issuer, self.time).unwrap();
    }

    fn advance_days(&mut self, days: u64) {
        self.time.instant += Duration::from_secs(days * 86_400);
        self.member.send_heartbeat(1, self.time);
    }

    fn is_peer_listed(&self) -> bool {
        self.member.peers().iter().next().is_some()
    }

    fn receive_raw(&mut self, key: &str, value: String) {
        let entry = GossipEntry { owner: "ns2".into(), generation: 1, key: key.into(), value };
        self.member.receive_gossiped(&entry, &FakeCredentials::new(&"ns1".into()), self.time);
    }
}

#[test]
fn late_gossip_does_not_end_an_announced_handover() {
    let mut ns1 = Observer::new(MemberSettings::default());
    ns1.receive("handover", 3, "1000000");
    ns1.receive("handover", 2, "");
    assert_eq!(ns1.member.peers_in_handover(ns1.time).join(" "), "ns2");
    ns1.receive("handover", 4, "");
    assert!(ns1.member.peers_in_handover(ns1.time).is_empty());
}

#[test]
fn updates_wait_for_a_new_peer_until_it_times_out() {
    let Observer { member, time, .. } = Observer::new(MemberSettings::default());
    assert!(member.may_be_answering("ns2", time.instant));
    assert!(!member.may_be_answering("ns2", time.instant + LIVENESS_TIMEOUT));
}

#[test]
fn unidentified_address_is_own_only_if_peers_must_list_the_whole_fleet() {
    for (has_shared_ca, unreached) in [(true, ""), (false, "host3")] {
        let mut ns1 = Observer::new(MemberSettings { has_shared_ca, ..MemberSettings::default() });
        let addresses = vec![("host2".into(), Some("ns2".into())), ("host3".into(), None)];
        ns1.member.set_peer_addresses(addresses, ns1.time);
        ns1.receive("listed", 2, r#"["host1", "host2"]"#);
        (3..5).for_each(|stamp| ns1.receive(HEARTBEAT_KEY, stamp, "1000000"));
        assert_eq!(ns1.member.unreached_peers(ns1.time.instant).join(" "), unreached);
    }
}

#[test]
fn silent_peer_is_unlisted_and_can_return_until_it_is_deleted() {
    let mut ns1 = Observer::new(MemberSettings::default());
    ns1.advance_days(8);
    assert!(ns1.is_peer_listed(), "the observer's uptime does not count");
    ns1.advance_days(30);
    assert!(!ns1.is_peer_listed());
    (2..4).for_each(|stamp| ns1.receive(HEARTBEAT_KEY, stamp, "1000000"));
    assert!(ns1.is_peer_listed());
    (0..2).for_each(|_| ns1.advance_days(7));
    assert!(ns1.member.peers().get("ns2").is_none());

    assert!(ns1.member.may_connect(&ns1.peer.own_identity()));
    ns1.remove_peer();
    assert!(!ns1.member.may_connect(&ns1.peer.own_identity()));
}

#[test]
fn removed_name_returns_only_with_a_live_run() {
    let mut ns1 = Observer::new(MemberSettings::default());
    ns1.remove_peer();
    ns1.receive_raw(CERTIFICATE_KEY, ns1.peer.certificate().to_base64());
    (2..4).for_each(|stamp| ns1.receive(HEARTBEAT_KEY, stamp, "1000000"));
    assert!(!ns1.is_peer_listed());

    ns1.peer = FakeCredentials::admitted_at(&"ns2".into(), ns1.time.unix_ms());
    ns1.receive_raw(CERTIFICATE_KEY, ns1.peer.certificate().to_base64());
    ns1.receive(HEARTBEAT_KEY, 4, "1000000");
    assert!(!ns1.is_peer_listed());
    ns1.receive(HEARTBEAT_KEY, 5, "1000000");
    assert!(ns1.is_peer_listed());
}

#[test]
fn hostname_may_be_own_until_a_peer_reports_what_it_has_dialed() {
    let mut ns1 = Observer::new(MemberSettings::default());
    ns1.member
        .set_peer_addresses(vec![("host1".into(), None), ("host2".into(), Some("ns2".into()))], ns1.time);
    ns1.receive("links", 2, r#"{"ns1": "192.0.2.1:7946"}"#);
    let is_missed = |ns1: &Observer| ns1.member.describe_propagation(&[], ns1.time.instant).contains("host1");
    assert!(!is_missed(&ns1));
    ns1.receive("dialed", 3, "{}");
    assert!(is_missed(&ns1));
    ns1.receive("dialed", 4, r#"{"host1": "ns1"}"#);
    assert!(!is_missed(&ns1));
}

#[test]
fn removal_revokes_all_certificates_of_a_name_that_have_no_admission_time() {
    let machine =
        |key: &str| MachineIdentity { name: "ns2".into(), admitted_ms: 0, key: Base64Bytes(key.into()) };
    let mut ns1 = Observer::new(MemberSettings::default());
    let own = FakeCredentials::new(&"ns1".into());
    ns1.member.receive_greeting(&machine("second"), Default::default(), &own, ns1.time);

    ns1.remove_peer();
    let may_connect = ["ns2", "second", "unknown"].map(|key| ns1.member.may_connect(&machine(key)));
    assert_eq!(may_connect, [false; 3]);
}

#[test]
fn retired_key_is_adopted_from_a_peer_and_stored() {
    let mut ns1 = Observer::new(MemberSettings::default());
    ns1.receive("retired-keys", 2, "[7]");
    ns1.advance_days(0);
    assert!(!ns1.member.is_key_retired(7), "the peer's other values, such as the next key, may be missing");

    (3..5).for_each(|stamp| ns1.receive(HEARTBEAT_KEY, stamp, "1000000"));
    ns1.advance_days(0);
    let is_stored = |action: &FleetAction| matches!(action, FleetAction::Persist(state) if state.retired_keys == [7].into());
    assert!(ns1.member.is_key_retired(7) && ns1.member.take_actions().iter().any(is_stored));
}

#[test]
fn certificate_of_a_replaced_member_is_stored_at_once() {
    let mut ns1 = Observer::new(MemberSettings::default());
    let stored = StoredFleetState { members: [("ns2".into(), "b2xk".into())].into(), ..Default::default() };
    ns1.member = LocalMember::new(MemberSettings::default(), stored, Default::default(), ns1.time);
    ns1.advance_days(0);
    let certificate = FakeCredentials::new(&"ns2".into()).certificate().to_base64();
    ns1.receive_raw(CERTIFICATE_KEY, certificate.clone());
    (2..4).for_each(|stamp| ns1.receive(HEARTBEAT_KEY, stamp, "1000000"));
    ns1.advance_days(0);
    let is_stored = |action: &FleetAction| matches!(action, FleetAction::Persist(state) if state.members["ns2"] == certificate);
    assert!(ns1.member.take_actions().iter().any(is_stored));
}

#[test]
fn new_member_waits_for_a_registered_member_as_long_as_a_peer_does() {
    let mut ns1 = Observer::new(MemberSettings::default());
    let own = FakeCredentials::new(&"ns1".into());
    let is_missed = |ns1: &Observer| ns1.member.describe_propagation(&[], ns1.time.instant).contains("ns3");
    ns1.member.receive_greeting(
        &FakeCredentials::new(&"ns3".into()).own_identity(),
        Default::default(),
        &own,
        ns1.time,
    );
    assert!(is_missed(&ns1), "an earlier release does not say which members it lists");

    ns1.receive("members", 2, r#"["ns1"]"#);
    assert!(!is_missed(&ns1));
    ns1.receive("members", 3, r#"["ns1", "ns3"]"#);
    assert!(is_missed(&ns1));

    let issuer = CommandIssuer { who: "ana", reason: "", signer: &own, verifier: &own };
    ns1.member.remove_member("ns3", issuer, ns1.time).unwrap();
    assert!(!is_missed(&ns1));
}
