//! Tests the gossip values and commands of a fleet with real certificates and signatures.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use steerdns_core::fleet::clock_report::ClockReport;
use steerdns_core::fleet::commands::{CommandEnvelope, FleetCommand, SignedCommand};
use steerdns_core::fleet::gossip_entry::{GossipEntry, MAX_ENTRY_LEN};
use steerdns_core::fleet::member_state::SYNC_KEY;
use steerdns_core::fleet::members::{
    CERTIFICATE_KEY, HEARTBEAT_KEY, LIVENESS_TIMEOUT, MemberTable, restamp_values, sign_and_split_value,
    sign_value,
};
use steerdns_io::fleet::credentials::FleetCredentials;

fn override_envelope(author: &str, clock: u64, verdict: &str) -> CommandEnvelope {
    let command = FleetCommand::Override {
        target: "sin".into(),
        addresses: Vec::new(),
        verdict: verdict.into(),
        until_ms: None,
    };
    let (subject, author, seen_clocks) = (command.subject(), author.into(), BTreeMap::new());
    CommandEnvelope {
        subject,
        clock,
        author,
        seen_clocks,
        at_ms: clock,
        who: "ana".into(),
        why: "disk".into(),
        covered_addresses: Default::default(),
        command,
    }
}

fn certificate_base64(credentials: &FleetCredentials) -> String {
    credentials.certificate.to_base64()
}

#[test]
fn forged_and_replayed_values_are_rejected() {
    let (own, start) = (FleetCredentials::create_fleet("ns1").unwrap(), Instant::now());
    let (other, third) = (own.issue_credentials("ns2").unwrap(), own.issue_credentials("ns3").unwrap());
    let mut members = MemberTable::default();
    let mut receive = |owner: &str, key: &str, signed_value: &str, second| {
        let now = start + Duration::from_secs(second);
        let (owner, key, value) = (owner.into(), key.to_owned(), signed_value.to_owned());
        let entry = GossipEntry { owner, generation: 1, key, value };
        members.receive_entry(&own, &entry, 1_000_000, now).map(|(_, value)| value.to_string())
    };
    let signer = other.signer().unwrap();
    let value = |key: &str, stamp, value: &str| sign_value(&signer, key, stamp, value);
    assert_eq!(
        receive("ns2", "a", &value("a", 1, "x"), 0),
        None,
        "the certificate has not been received yet"
    );
    assert_eq!(receive("ns2", CERTIFICATE_KEY, &certificate_base64(&third), 0), None);
    assert!(receive("ns2", CERTIFICATE_KEY, &certificate_base64(&other), 0).is_some());
    assert_eq!(
        receive("ns2", HEARTBEAT_KEY, &value(HEARTBEAT_KEY, 1, "999200"), 0).as_deref(),
        Some("999200")
    );
    assert_eq!(
        receive("ns2", HEARTBEAT_KEY, &value(HEARTBEAT_KEY, 2, "1000200"), 0).as_deref(),
        Some("1000200")
    );
    assert_eq!(receive("ns2", "a", &value("a", 7, "x y"), 0).as_deref(), Some("x y"));
    assert_eq!(receive("ns2", "a", &value("a", 6, "older"), 1), None);
    assert_eq!(receive("ns2", "a", &value("b", 8, "of another key"), 1), None);
    assert!(receive("ns3", CERTIFICATE_KEY, &certificate_base64(&third), 1).is_some());
    assert_eq!(receive("ns3", "a", &value("a", 9, "for another"), 1), None);
    for invalid in ["", "1", "1 x", "zz == x", &value("a", 9, "x").replace('x', "y")] {
        assert_eq!(receive("ns2", "a", invalid, 1), None, "{invalid}");
    }
    assert_eq!(receive("ns2", "a", &value("a", 5, "same run"), 3600), None);
    // After a long silence, a server that restarts with its clock set back is accepted again.
    let entry =
        GossipEntry { owner: "ns2".into(), generation: 2, key: "a".into(), value: value("a", 5, "new run") };
    assert!(members.receive_entry(&own, &entry, 0, start + Duration::from_secs(3600)).is_some());
    let member = members.get("ns2").unwrap();
    assert_eq!((member.clock_offset_ms, member.raw_value("a").map(|value| &**value)), (200, Some("new run")));
    assert!(member.is_alive(start + Duration::from_secs(4)) && !member.is_alive(start + LIVENESS_TIMEOUT));
    assert_eq!(member.raw_value(HEARTBEAT_KEY).map(|value| &**value), Some("1000200"));
}

#[test]
fn run_that_starts_behind_an_earlier_clock_is_reported_and_accepted_after_restamping() {
    let (own, now) = (FleetCredentials::create_fleet("ns1").unwrap(), Instant::now());
    let other = own.issue_credentials("ns2").unwrap();
    let signer = other.signer().unwrap();
    // The earlier run's clock was ahead from its start, or jumped ahead later.
    for earlier_generation in [8999, 100] {
        let mut members = MemberTable::default();
        let mut receive = |generation, key: &str, value: &str| {
            let (owner, key, value) = ("ns2".into(), key.to_owned(), value.to_owned());
            let entry = GossipEntry { owner, generation, key, value };
            let is_accepted = members.receive_entry(&own, &entry, 0, now).is_some();
            (is_accepted, members.get("ns2").unwrap().clock_report)
        };
        let heartbeat = |stamp| sign_value(&signer, HEARTBEAT_KEY, stamp, "0");
        receive(earlier_generation, CERTIFICATE_KEY, &certificate_base64(&other));
        for stamp in [9000, 9001] {
            assert_eq!(receive(earlier_generation, HEARTBEAT_KEY, &heartbeat(stamp)), (true, None));
        }
        let report = Some(ClockReport { generation: 200, used_clock: 9001 });
        assert_eq!(receive(200, HEARTBEAT_KEY, &heartbeat(201)), (false, report));

        let mut values = BTreeMap::from([
            (CERTIFICATE_KEY.to_owned(), certificate_base64(&other)),
            (HEARTBEAT_KEY.to_owned(), heartbeat(201)),
            ("a".to_owned(), sign_value(&signer, "a", 250, "x y")),
        ]);
        restamp_values(&signer, &mut values, 9002);
        assert_eq!(values[CERTIFICATE_KEY], certificate_base64(&other));
        assert!(values["a"].starts_with(&format!("{:x} ", 9003)) && values["a"].ends_with(" x y"));
        for key in [HEARTBEAT_KEY, "a"] {
            assert_eq!(receive(9500, key, &values[key]), (true, report), "no report about the new run");
        }
    }
}

#[test]
fn downgraded_server_no_longer_counts_as_a_voter() {
    let (own, now) = (FleetCredentials::create_fleet("ns1").unwrap(), Instant::now());
    let other = own.issue_credentials("ns2").unwrap();
    let (signer, mut members, mut stamp) = (other.signer().unwrap(), MemberTable::default(), 0);
    let mut is_voter_after = |generation: u64, key: &str| {
        stamp = generation.max(stamp) + 1;
        let value = match key {
            CERTIFICATE_KEY => certificate_base64(&other),
            SYNC_KEY => sign_value(&signer, key, stamp, "{}"),
            _ => sign_value(&signer, key, stamp, "0"),
        };
        let entry = GossipEntry { owner: "ns2".into(), generation, key: key.to_owned(), value };
        assert!(members.receive_entry(&own, &entry, 0, now).is_some());
        members.track_backlog(&entry, now);
        members.get("ns2").unwrap().state().sync.is_some()
    };
    for key in [CERTIFICATE_KEY, HEARTBEAT_KEY, SYNC_KEY] {
        assert!(!is_voter_after(100, key), "the run may have ended");
    }
    assert!(is_voter_after(100, HEARTBEAT_KEY));
    for key in [HEARTBEAT_KEY, SYNC_KEY, HEARTBEAT_KEY, HEARTBEAT_KEY] {
        assert!(is_voter_after(200, key), "a restart with the same release");
    }
    assert!(is_voter_after(300, HEARTBEAT_KEY));
    assert!(!is_voter_after(300, HEARTBEAT_KEY), "a downgrade");
    let upgrade = [HEARTBEAT_KEY, SYNC_KEY, HEARTBEAT_KEY].map(|key| is_voter_after(400, key));
    assert_eq!(upgrade, [false, false, true]);
}

#[test]
fn long_value_is_split_within_the_gossip_limit_and_delivered_only_when_complete() {
    let (own, now) = (FleetCredentials::create_fleet("ns1").unwrap(), Instant::now());
    let other = own.issue_credentials("ns2").unwrap();
    let signer = other.signer().unwrap();
    let mut members = MemberTable::default();
    let mut receive = |key: &str, value: &str| {
        let (owner, key, value) = ("ns2".into(), key.to_owned(), value.to_owned());
        members.receive_entry(&own, &GossipEntry { owner, generation: 1, key, value }, 0, now)
    };
    receive(CERTIFICATE_KEY, &certificate_base64(&other));
    (1..3).for_each(|stamp| _ = receive(HEARTBEAT_KEY, &sign_value(&signer, HEARTBEAT_KEY, stamp, "0")));
    let long = |letter: &str, len: usize| letter.repeat(len / letter.len());
    for (stamp, len) in
        (1..).zip([10, MAX_ENTRY_LEN - 300, MAX_ENTRY_LEN, 3 * MAX_ENTRY_LEN, 15 * MAX_ENTRY_LEN])
    {
        let value = long("é", len);
        let parts = sign_and_split_value(&signer, "votes/sin", stamp, &value);
        assert!(parts.iter().all(|(key, value)| key.len() + value.len() <= MAX_ENTRY_LEN));
        let mut received: Vec<_> = parts.iter().rev().map(|(key, value)| receive(key, value)).collect();
        assert_eq!(received.pop().flatten(), Some(("votes/sin".to_owned(), value.into())), "{len}");
        assert!(received.iter().all(Option::is_none));
    }
    // Parts of two different values do not combine, and an old value cannot be replayed.
    let [one, other] =
        [6, 7].map(|stamp| sign_and_split_value(&signer, "a", stamp, &long("x", MAX_ENTRY_LEN)));
    assert_eq!([receive(&one[0].0, &one[0].1), receive(&other[1].0, &other[1].1)], [None, None]);
    assert!(receive("a", &sign_value(&signer, "a", 8, "short")).is_some());
    assert_eq!(receive(&other[0].0, &other[0].1), None);
    // A value above the limit stays in one entry, which gossip rejects under its own key.
    let oversized = sign_and_split_value(&signer, "a", 9, &long("x", 16 * MAX_ENTRY_LEN));
    assert_eq!((oversized.len(), &*oversized[0].0), (1, "a"));
}

#[test]
fn command_is_accepted_only_if_its_author_signed_it() {
    let first = FleetCredentials::create_fleet("ns1").unwrap();
    let second = first.issue_credentials("ns2").unwrap();
    let command =
        SignedCommand::sign(override_envelope("ns2", 5, "drain"), &second, &second.signer().unwrap());
    let now = Duration::from_secs(1);
    assert_eq!(SignedCommand::parse_and_verify(&command.wire_json, &first, now), Some(command.clone()));
    // Another server can neither modify the command nor impersonate its author.
    let changed = command.wire_json.replace("drain", "clear");
    assert_eq!(SignedCommand::parse_and_verify(&changed, &first, now), None);
    let forged =
        SignedCommand::sign(override_envelope("ns1", 5, "drain"), &second, &second.signer().unwrap());
    assert_eq!(SignedCommand::parse_and_verify(&forged.wire_json, &first, now), None);
    let ahead =
        SignedCommand::sign(override_envelope("ns2", u64::MAX, "drain"), &second, &second.signer().unwrap());
    assert_eq!(SignedCommand::parse_and_verify(&ahead.wire_json, &first, now), None);
    assert_eq!(SignedCommand::parse_and_verify("{}", &first, now), None);
}

#[test]
fn command_with_a_long_reason_is_truncated_and_accepted() {
    let own = FleetCredentials::create_fleet("ns1").unwrap();
    let reason = "the disk ü\n".repeat(1000);
    let command = SignedCommand::sign(
        CommandEnvelope { why: reason.clone(), ..override_envelope("ns1", 5, "drain") },
        &own,
        &own.signer().unwrap(),
    );
    assert_eq!(
        SignedCommand::parse_and_verify(&command.wire_json, &own, Duration::ZERO),
        Some(command.clone())
    );
    assert!(reason.starts_with(&command.envelope.why) && command.envelope.why.len() > 3000);
}

#[test]
fn command_from_a_newer_release_parses_as_unknown() {
    let first = FleetCredentials::create_fleet("ns1").unwrap();
    let command = FleetCommand::Scheduled {
        addresses: Vec::new(),
        target: "sin".into(),
        verdict: "drain".into(),
        from_ms: 1_799_546_400_000,
        until_ms: None,
    };
    let envelope = CommandEnvelope { subject: command.subject(), command, ..override_envelope("ns1", 5, "") };
    let signed = SignedCommand::sign(envelope.clone(), &first, &first.signer().unwrap());
    assert_eq!(
        SignedCommand::parse_and_verify(&signed.wire_json, &first, Duration::ZERO),
        Some(signed.clone())
    );
    // What a release that does not know this command would parse.
    let text =
        serde_json::to_string(&envelope).unwrap().replace("\"what\":\"scheduled\"", "\"what\":\"newer\"");
    let parsed: CommandEnvelope = serde_json::from_str(&text).unwrap();
    assert_eq!((parsed.subject, parsed.command), (envelope.subject, FleetCommand::Unknown));
}
