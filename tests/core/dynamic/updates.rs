//! Tests dynamic updates (RFC 2136): which records each writer may change, and which it sees.

use steerdns_core::authority::publisher::PublisherEvent;

use super::{DYNAMIC_TOML, DynamicZoneFixture, ZONE_TOML_PATH, config_files};

const EMPTY: [&str; 0] = [];

#[test]
fn each_cluster_sees_only_its_own_records_and_ttls() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe(
        "sin",
        &["add app 300 A 203.0.113.1", "add a-app 300 TXT owner=sin", "add solo 0 A 203.0.113.1"],
    );
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101", "add a-app 60 TXT owner=ams"]);
    zone.update_and_probe("ci", &["add mail 3000000 MX 10 mx.example.org."]);
    assert_eq!(
        zone.transfer_records("sin"),
        ["a-app 300 TXT \"owner=sin\"", "app 300 A 203.0.113.1", "solo 0 A 203.0.113.1"]
    );
    assert_eq!(
        zone.transfer_records("ams2"),
        ["a-app 60 TXT \"owner=ams\"", "app 60 A 203.0.113.101"],
        "a cluster's second key sees the same records"
    );
    assert_eq!(
        zone.transfer_records("ci2"),
        ["mail 3000000 MX 10 mx.example.org."],
        "ordinary keys share their records"
    );
    zone.set_health("203.0.113.1", false);
    assert_eq!(
        zone.query_records(Some("sin"), "app", "A"),
        (0, vec!["app 300 A 203.0.113.1".into()]),
        "the writer sees its address even while it is down"
    );
    assert_eq!(zone.query_records(Some("ams"), "solo", "A"), (0, Vec::new()));
    assert_eq!(zone.query_records(Some("ams"), "none", "A"), (3, Vec::new()));
    assert_eq!(
        zone.query_records(None, "a-app", "TXT").1,
        ["a-app 60 TXT \"owner=ams\"", "a-app 60 TXT \"owner=sin\""]
    );
    assert_eq!(
        zone.query_records(Some("test"), "mail", "MX").1,
        ["mail 86400 MX 10 mx.example.org."],
        "a secondary's key"
    );
    assert_eq!(zone.send_update("ams", &["nx solo", "yx app A 203.0.113.101", "delete a-app"]), "NOERROR");
    assert_eq!(zone.query_records(None, "a-app", "TXT").1, ["a-app 300 TXT \"owner=sin\""]);
}

#[test]
fn rejected_update_reports_its_cause_and_changes_nothing() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1", "add lb 60 CNAME elb.example.net."]);
    zone.update_and_probe("ci", &["add fixed 60 A 192.0.2.1"]);
    let before = zone.writes.len();
    for (key, line, cause) in [
        ("test", "add x 60 TXT a", "REFUSED: key is not authorized"),
        ("ams", "add x 60 A 198.51.100.1", "REFUSED: address is outside the `networks`"),
        ("ams", "add x 60 AAAA ::ffff:203.0.113.1", "REFUSED: address is outside the `networks`"),
        ("ams", "add app 60 CNAME elb.example.net.", "REFUSED: CNAME conflicts with another key's records"),
        ("ams", "add lb 60 CNAME other.example.net.", "REFUSED: CNAME conflicts with another key's records"),
        ("ams", "add lb 60 A 203.0.113.101", "REFUSED: record conflicts with another key's CNAME"),
        ("ams", "add fixed 60 A 203.0.113.101", "REFUSED: cannot add steered addresses"),
        ("ci", "add app 60 A 192.0.2.1", "REFUSED: cannot add unsteered addresses"),
        ("ci", "add sub 60 NS ns.example.org.", "REFUSED: SOA, NS, DNAME and DNSSEC records"),
        ("ci", "delete @ NS ns1.example.com.", "REFUSED: SOA, NS, DNAME and DNSSEC records"),
        ("ci", "add x 60 A 0x0102", "FORMERR: malformed record"),
        ("ci", "add x 60 TXT 0x0561", "FORMERR: malformed record"),
        ("ci", "add x.live.example.com. 60 TXT a", "NOTZONE: name is outside the zone"),
    ] {
        let response = zone.send_update(key, &["add first 60 TXT a", line]);
        assert!(response.starts_with(cause), "{line}: {response}");
    }
    assert_eq!(zone.writes.len(), before);
    assert_eq!(zone.query_records(None, "lb", "A").1, ["lb 60 CNAME elb.example.net."]);
}

#[test]
fn limits_reject_growth_but_allow_cleanup() {
    let lines = |count: usize, line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>();
    let mut zone = DynamicZoneFixture::new();
    for (key, count, line, cause) in [
        ("ci", 256, &(|index| format!("add many 60 TXT {index}")) as &dyn Fn(usize) -> String, "256 records"),
        ("ci", 65, &|index| format!("add long 60 TXT {index:0250}"), "16 KiB"),
        (
            "ci",
            32,
            &|index| format!("add types 60 TYPE{} 0x00", 1000 + index),
            "record types at this name (limit: 32)",
        ),
        (
            "sin",
            128,
            &|index| format!("add n{index} 60 A 203.0.113.{index}"),
            "addresses for this cluster (limit: 128",
        ),
    ] {
        assert!(zone.send_update(key, &lines(count + 1, line)).contains(cause), "{cause}");
        assert_eq!(zone.send_update(key, &lines(count, line)), "NOERROR", "{cause}");
    }
    zone.set_health("all", true);
    let mut files = config_files();
    files.insert(ZONE_TOML_PATH, &DYNAMIC_TOML.replace("[dynamic]\n", "[dynamic]\nmax_records = 2\n"));
    zone.server.sim.reload(&files).unwrap();
    assert!(zone.send_update("ci", &["add more 60 TXT a"]).contains("`max_records`"));
    assert_eq!(zone.send_update("ci", &["delete many", "add less 60 TXT a"]), "NOERROR");
    assert_eq!(zone.send_update("ams", &["add own 60 TXT a"]), "NOERROR", "each writer has its own quota");
}

#[test]
fn serial_increases_only_when_an_update_changes_the_zone() {
    let mut zone = DynamicZoneFixture::new();
    let mut serial = |lines: &[&str]| {
        assert_eq!(zone.send_update("ci", lines), "NOERROR");
        let soa = zone.query_records(None, "@", "SOA").1.remove(0);
        soa.split(' ').nth(5).unwrap().parse::<u32>().unwrap()
    };
    let serials = [&EMPTY[..], &["add a 60 TXT a"], &["add a 60 TXT a"], &["delete b"], &["add a 61 TXT a"]]
        .map(&mut serial);
    assert!(serials[0] == 7 && serials[1] > 7 && serials[4] > serials[3], "{serials:?}");
    assert_eq!([serials[2], serials[3]], [serials[1]; 2]);
}

#[test]
fn deleting_all_apex_records_keeps_soa_and_ns() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe("ci", &["add @ 60 TXT a", "add @ 60 NS ns1.example.com."]);
    zone.update_and_probe("ci", &["delete @", "delete @ NS", "delete @ SOA", "add @ 60 CNAME example.org."]);
    assert_eq!(zone.transfer_records("ci"), EMPTY);
    assert_eq!(zone.query_records(None, "@", "NS").1.len(), 1);
}

#[test]
fn server_sends_no_negative_answers_and_rejects_updates_while_catching_up() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe("ci", &["add db 60 A 192.0.2.1"]);
    zone.server.sim.handle_event(PublisherEvent::CatchingUp(true));
    assert_eq!(zone.query_records(None, "db", "A"), (0, vec!["db 60 A 192.0.2.1".into()]));
    assert_eq!(zone.query_records(None, "@", "SOA").0, 0);
    for (key, owner, rtype) in [(None, "new", "A"), (None, "db", "AAAA"), (Some("ci"), "@", "AXFR")] {
        assert_eq!(zone.query_records(key, owner, rtype).0, 2, "{owner} {rtype}");
    }
    assert!(zone.send_update("ci", &["add db 60 A 192.0.2.2"]).starts_with("SERVFAIL: server is starting"));
    zone.server.sim.handle_event(PublisherEvent::CatchingUp(false));
    assert_eq!(zone.query_records(None, "new", "A").0, 3);
}

#[test]
fn conflicting_cname_merged_after_a_partition_does_not_block_updates() {
    let (mut zone, mut partitioned) = (DynamicZoneFixture::new(), DynamicZoneFixture::new());
    zone.update_and_probe("sin", &["add app 60 A 203.0.113.1"]);
    partitioned.update_and_probe("sin", &["add app 60 CNAME lb.example.net."]);
    zone.apply_writes(partitioned.writes);
    zone.update_and_probe("sin", &["delete app A", "add app 60 A 203.0.113.2"]);
    assert_eq!(zone.transfer_records("sin"), ["app 60 A 203.0.113.2"]);
}

#[test]
fn large_transfer_contains_each_rrset_once() {
    let mut zone = DynamicZoneFixture::new();
    let mut records: Vec<String> = (0..700).map(|number| format!("n{number} 60 A 192.0.2.1")).collect();
    let lines: Vec<String> = records.iter().map(|record| format!("add {record}")).collect();
    assert_eq!(zone.send_update("ci", &lines), "NOERROR");
    records.sort();
    assert_eq!(zone.transfer_records("ci"), records);
}

/// Each message holds 16 of these records, so one message ends exactly where the next batch of 256 RRsets
/// must be encoded.
#[test]
fn transfer_continues_after_a_message_that_ends_on_a_batch_boundary() {
    let (mut zone, text) = (DynamicZoneFixture::new(), format!(" {}", "x".repeat(255)).repeat(4));
    let lines: Vec<String> = (0..300).map(|number| format!("add n{number} 60 TXT{text}")).collect();
    lines.chunks(30).for_each(|lines| assert_eq!(zone.send_update("ci", lines), "NOERROR"));
    assert_eq!(zone.transfer_records("ci").len(), 300);
}
