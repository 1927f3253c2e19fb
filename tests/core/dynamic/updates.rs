//! What writers may change, and what they see.

use steerdns::serving::publisher::PublisherEvent;

use super::{DYNAMIC, TOML, Zone, files};

const NONE: [&str; 0] = [];

#[test]
fn each_cluster_finds_its_own_records_with_their_ttls() {
    let mut zone = Zone::new();
    zone.write(
        "sin",
        &["add app 300 A 203.0.113.1", "add a-app 300 TXT owner=sin", "add solo 0 A 203.0.113.1"],
    );
    zone.write("ams", &["add app 60 A 203.0.113.101", "add a-app 60 TXT owner=ams"]);
    zone.write("ci", &["add mail 3000000 MX 10 mx.example.org."]);
    assert_eq!(
        zone.transfer("sin"),
        ["a-app 300 TXT \"owner=sin\"", "app 300 A 203.0.113.1", "solo 0 A 203.0.113.1"]
    );
    assert_eq!(
        zone.transfer("ams2"),
        ["a-app 60 TXT \"owner=ams\"", "app 60 A 203.0.113.101"],
        "by its second key"
    );
    assert_eq!(
        zone.transfer("ci2"),
        ["mail 3000000 MX 10 mx.example.org."],
        "ordinary keys share their records"
    );
    zone.probe("203.0.113.1", false);
    assert_eq!(
        zone.ask(Some("sin"), "app", "A"),
        (0, vec!["app 300 A 203.0.113.1".into()]),
        "though it is down"
    );
    assert_eq!(zone.ask(Some("ams"), "solo", "A"), (0, Vec::new()));
    assert_eq!(zone.ask(Some("ams"), "none", "A"), (3, Vec::new()));
    assert_eq!(
        zone.ask(None, "a-app", "TXT").1,
        ["a-app 60 TXT \"owner=ams\"", "a-app 60 TXT \"owner=sin\""]
    );
    assert_eq!(
        zone.ask(Some("test"), "mail", "MX").1,
        ["mail 86400 MX 10 mx.example.org."],
        "a secondary's key"
    );
    assert_eq!(zone.update("ams", &["nx solo", "yx app A 203.0.113.101", "delete a-app"]), "NOERROR");
    assert_eq!(zone.ask(None, "a-app", "TXT").1, ["a-app 300 TXT \"owner=sin\""]);
}

#[test]
fn a_refusal_names_its_cause_and_changes_nothing() {
    let mut zone = Zone::new();
    zone.write("sin", &["add app 60 A 203.0.113.1", "add lb 60 CNAME elb.example.net."]);
    zone.write("ci", &["add fixed 60 A 192.0.2.1"]);
    let before = zone.writes.len();
    for (key, line, cause) in [
        ("test", "add x 60 TXT a", "REFUSED: this key does not write this zone"),
        ("ams", "add x 60 A 198.51.100.1", "REFUSED: an address is outside `networks`"),
        ("ams", "add x 60 AAAA ::ffff:203.0.113.1", "REFUSED: an address is outside `networks`"),
        (
            "ams",
            "add app 60 CNAME elb.example.net.",
            "REFUSED: another key wrote this name, and a CNAME cannot be steered",
        ),
        (
            "ams",
            "add lb 60 CNAME other.example.net.",
            "REFUSED: another key wrote this name, and a CNAME cannot be steered",
        ),
        ("ams", "add lb 60 A 203.0.113.101", "REFUSED: another key wrote a CNAME at this name"),
        ("ams", "add fixed 60 A 203.0.113.101", "REFUSED: an ordinary key wrote addresses at this name"),
        ("ci", "add app 60 A 192.0.2.1", "REFUSED: clusters wrote addresses at this name"),
        ("ci", "add sub 60 NS ns.example.org.", "REFUSED: UPDATE changes no SOA, NS, DNAME or DNSSEC record"),
        ("ci", "delete @ NS ns1.example.com.", "REFUSED: UPDATE changes no SOA, NS, DNAME or DNSSEC record"),
        ("ci", "add x 60 A 0x0102", "FORMERR: a record is malformed"),
        ("ci", "add x 60 TXT 0x0561", "FORMERR: a record is malformed"),
        ("ci", "add x.live.example.com. 60 TXT a", "NOTZONE: a name is outside the zone"),
    ] {
        let told = zone.update(key, &["add first 60 TXT a", line]);
        assert!(told.starts_with(cause), "{line}: {told}");
    }
    assert_eq!(zone.writes.len(), before);
    assert_eq!(zone.ask(None, "lb", "A").1, ["lb 60 CNAME elb.example.net."]);
}

#[test]
fn limits_refuse_growth_and_let_clients_clean_up() {
    let lines = |count: usize, line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<Vec<_>>();
    let mut zone = Zone::new();
    for (key, count, line, cause) in [
        (
            "ci",
            256,
            &(|at| format!("add many 60 TXT {at}")) as &dyn Fn(usize) -> String,
            "at most 256 records",
        ),
        ("ci", 65, &|at| format!("add long 60 TXT {at:0250}"), "16 KiB"),
        ("ci", 32, &|at| format!("add types 60 TYPE{} 0x00", 1000 + at), "at most 32 types"),
        ("sin", 128, &|at| format!("add n{at} 60 A 203.0.113.{at}"), "at most 128 addresses"),
    ] {
        assert!(zone.update(key, &lines(count + 1, line)).contains(cause), "{cause}");
        assert_eq!(zone.update(key, &lines(count, line)), "NOERROR", "{cause}");
    }
    zone.probe("all", true);
    let mut files = files();
    files.put(TOML, &DYNAMIC.replace("[dynamic]\n", "[dynamic]\nmax_records = 2\n"));
    zone.desk.world.reload(&files).unwrap();
    assert!(zone.update("ci", &["add more 60 TXT a"]).contains("`max_records`"));
    assert_eq!(zone.update("ci", &["delete many", "add less 60 TXT a"]), "NOERROR");
    assert_eq!(zone.update("ams", &["add own 60 TXT a"]), "NOERROR", "another writer is not kept out");
}

#[test]
fn the_serial_rises_with_each_change_and_with_no_repetition() {
    let mut zone = Zone::new();
    let mut serial = |lines: &[&str]| {
        assert_eq!(zone.update("ci", lines), "NOERROR");
        let soa = zone.ask(None, "@", "SOA").1.remove(0);
        soa.split(' ').nth(5).unwrap().parse::<u32>().unwrap()
    };
    let serials = [&NONE[..], &["add a 60 TXT a"], &["add a 60 TXT a"], &["delete b"], &["add a 61 TXT a"]]
        .map(&mut serial);
    assert!(serials[0] == 7 && serials[1] > 7 && serials[4] > serials[3], "{serials:?}");
    assert_eq!([serials[2], serials[3]], [serials[1]; 2]);
}

#[test]
fn deleting_all_at_the_apex_leaves_soa_and_ns() {
    let mut zone = Zone::new();
    zone.write("ci", &["add @ 60 TXT a", "add @ 60 NS ns1.example.com."]);
    zone.write("ci", &["delete @", "delete @ NS", "delete @ SOA", "add @ 60 CNAME example.org."]);
    assert_eq!(zone.transfer("ci"), NONE);
    assert_eq!(zone.ask(None, "@", "NS").1.len(), 1);
}

#[test]
fn a_server_that_catches_up_denies_nothing_and_takes_no_update() {
    let mut zone = Zone::new();
    zone.write("ci", &["add db 60 A 192.0.2.1"]);
    zone.desk.world.handle(PublisherEvent::CatchingUp(true));
    assert_eq!(zone.ask(None, "db", "A"), (0, vec!["db 60 A 192.0.2.1".into()]));
    assert_eq!(zone.ask(None, "@", "SOA").0, 0);
    for (key, owner, rtype) in [(None, "new", "A"), (None, "db", "AAAA"), (Some("ci"), "@", "AXFR")] {
        assert_eq!(zone.ask(key, owner, rtype).0, 2, "{owner} {rtype}");
    }
    assert!(
        zone.update("ci", &["add db 60 A 192.0.2.2"]).starts_with("SERVFAIL: the server has just started")
    );
    zone.desk.world.handle(PublisherEvent::CatchingUp(false));
    assert_eq!(zone.ask(None, "new", "A").0, 3);
}

#[test]
fn a_cname_that_came_beside_other_records_across_a_partition_blocks_no_change() {
    let (mut zone, mut apart) = (Zone::new(), Zone::new());
    zone.write("sin", &["add app 60 A 203.0.113.1"]);
    apart.write("sin", &["add app 60 CNAME lb.example.net."]);
    zone.take(apart.writes);
    zone.write("sin", &["delete app A", "add app 60 A 203.0.113.2"]);
    assert_eq!(zone.transfer("sin"), ["app 60 A 203.0.113.2"]);
}

#[test]
fn a_transfer_of_many_rrsets_has_each_once() {
    let mut zone = Zone::new();
    let mut records: Vec<String> = (0..700).map(|number| format!("n{number} 60 A 192.0.2.1")).collect();
    let lines: Vec<String> = records.iter().map(|record| format!("add {record}")).collect();
    assert_eq!(zone.update("ci", &lines), "NOERROR");
    records.sort();
    assert_eq!(zone.transfer("ci"), records);
}

/// Each message takes 16 of these records, so that one ends just where the next 256 RRsets are to be made into records.
#[test]
fn a_transfer_goes_on_after_a_message_that_ends_with_a_part_of_the_zone() {
    let (mut zone, text) = (Zone::new(), format!(" {}", "x".repeat(255)).repeat(4));
    let lines: Vec<String> = (0..300).map(|number| format!("add n{number} 60 TXT{text}")).collect();
    lines.chunks(30).for_each(|lines| assert_eq!(zone.update("ci", lines), "NOERROR"));
    assert_eq!(zone.transfer("ci").len(), 300);
}
