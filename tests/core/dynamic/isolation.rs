//! Tests that one writer cannot harm other writers or the secondaries.

use std::sync::Arc;
use std::time::Duration;

use steerdns_config::diagnostic::Severity;
use steerdns_core::dns::dynamic::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use steerdns_core::dns::wire::name::Name;
use steerdns_core::observability::alert::condition::AlertLabel;
use steerdns_core::observability::alert::condition::masked::MaskedNameMonitor;

use super::{DYNAMIC_TOML, DynamicZoneFixture, ZONE_TOML_PATH, config_files};
use crate::support::dns_client::type_number;
use crate::support::updates::{K8S_ORIGIN, K8S_ZONE, encode_rdata, qualify_name};

const NO_NAMES: [&str; 0] = [];

/// Stores an RRset for the writer `sin` without validation, as an earlier release did.
fn store_unvalidated(zone: &mut DynamicZoneFixture, owner: &str, rtype: &str, records: &[&str]) {
    let name = |text: &str| Name::parse(text, None).unwrap();
    let writer = RrsetWriter::Cluster("sin".into());
    let subject = RrsetKey {
        zone: name(K8S_ORIGIN),
        owner: name(&qualify_name(owner)),
        rtype: type_number(rtype),
        writer,
    };
    let rdatas = records.iter().map(|data| encode_rdata(rtype, data)).collect();
    let authorship = Arc::new(ChangeAuthor::default());
    zone.apply_writes(vec![Arc::new(RrsetWrite {
        key: subject,
        ttl_secs: 60,
        rdatas,
        lease: None,
        author: authorship,
    })]);
}

fn assert_rejected(zone: &mut DynamicZoneFixture, key: &str, line: &str, cause: &str) {
    let result = zone.send_update(key, &[line]);
    assert!(result.contains(cause), "{line}: {result}");
}

#[test]
fn identical_cnames_are_served_while_any_writer_has_one() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe("sin", &["add www 30 CNAME lb.example.net."]);
    zone.update_and_probe("ams", &["add app 60 A 203.0.113.101", "add www 60 CNAME LB.example.net."]);
    zone.update_and_probe("ci", &["add www 300 CNAME lb.example.net."]);
    let served =
        |zone: &mut DynamicZoneFixture| zone.query_records(None, "www", "CNAME").1.join("; ").to_lowercase();
    assert_eq!(served(&mut zone), "www 30 cname lb.example.net.");
    assert_rejected(&mut zone, "ams", "add www 60 CNAME other.example.net.", "REFUSED");
    zone.update_and_probe("sin", &["delete www CNAME"]);
    assert_rejected(&mut zone, "sin", "add www 60 TXT a", "another key's CNAME");
    assert_eq!(served(&mut zone), "www 60 cname lb.example.net.");
    zone.update_and_probe("ams", &["delete www"]);
    zone.update_and_probe("ci", &["delete www"]);
    assert_eq!(zone.query_records(None, "www", "CNAME").0, 3);
}

#[test]
fn address_hints_of_clusters_must_be_in_networks() {
    let mut zone = DynamicZoneFixture::new();
    for rtype in ["HTTPS", "SVCB"] {
        for hint in [
            "ipv4hint=192.0.2.9",
            "ipv4hint=203.0.113.1,192.0.2.9",
            "ipv4hint=203.0.113.1 ipv6hint=2001:db8::1",
            "ipv6hint=::ffff:203.0.113.1",
        ] {
            assert_rejected(
                &mut zone,
                "sin",
                &format!("add app 60 {rtype} 1 . {hint}"),
                "outside the `networks`",
            );
            zone.update_and_probe("ci", &[&format!("add ordinary 60 {rtype} 1 . {hint}")]);
        }
        zone.update_and_probe(
            "sin",
            &[&format!("add app 60 {rtype} 1 . ipv4hint=203.0.113.1 ipv6hint=2001:db8:9::1")],
        );
        assert_eq!(zone.query_records(None, "app", rtype).1.len(), 1);
    }
}

#[test]
fn stored_hints_are_served_only_while_they_are_in_networks() {
    let mut zone = DynamicZoneFixture::new();
    store_unvalidated(&mut zone, "app", "HTTPS", &["1 . ipv4hint=203.0.113.1", "2 . ipv4hint=192.0.2.9"]);
    let served = zone.query_records(None, "app", "HTTPS").1;
    assert!(served.len() == 1 && served[0].contains("HTTPS 1"), "{served:?}");
    assert_eq!(zone.transfer_records("sin").len(), 2, "the writer can still see and delete the record");
    let mut files = config_files();
    files.insert(ZONE_TOML_PATH, &DYNAMIC_TOML.replace("networks = [", "networks = [\"192.0.2.0/24\", "));
    zone.server.sim.reload(&files).unwrap();
    assert_eq!(zone.query_records(None, "app", "HTTPS").1.len(), 2);
}

#[test]
fn a_cluster_cannot_redirect_the_name_of_another_by_a_target_name() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe(
        "sin",
        &["add app 60 A 203.0.113.1", "add cdn 60 A 203.0.113.1", "add cdn 60 HTTPS 1 example.net."],
    );
    for data in ["HTTPS 0 example.org.", "HTTPS 1 example.org.", "SVCB 1 other"] {
        assert_rejected(&mut zone, "ams", &format!("add app 60 {data}"), "must be `.`");
    }
    zone.update_and_probe(
        "ams",
        &["add app 60 HTTPS 1 . alpn=h2", "add app 60 HTTPS 2 app", "add cdn 60 HTTPS 1 example.net."],
    );
}

#[test]
fn deeply_nested_names_are_charged_to_their_writer() {
    let mut files = config_files();
    files.insert(ZONE_TOML_PATH, &DYNAMIC_TOML.replace("[dynamic]\n", "[dynamic]\nmax_records = 1200\n"));
    let mut zone = DynamicZoneFixture::from_files(&files);
    // Each has 100 parent names, and a writer may have 20,600.
    let deep = |number: usize| format!("{}{number}", "a.".repeat(100));
    let add = |number: usize| format!("add {} 60 TXT x", deep(number));
    (0..206).for_each(|number| store_unvalidated(&mut zone, &deep(number), "TXT", &["0x0178"]));
    assert_rejected(&mut zone, "sin", &add(206), "nested too deeply");
    assert_eq!(zone.send_update("sin", &["add flat 60 TXT x"]), "NOERROR");
    assert_eq!(zone.send_update("ams", &[add(206)]), "NOERROR", "another writer has its own budget");
    assert_eq!(zone.send_update("sin", &[format!("delete {}", deep(0)), add(207)]), "NOERROR");
    store_unvalidated(&mut zone, &deep(208), "TXT", &["0x0178"]);
    assert_eq!(zone.query_records(None, &deep(208), "TXT").1.len(), 1, "stored records may exceed the limit");
    assert_eq!(zone.send_update("sin", &[format!("delete {}", deep(1))]), "NOERROR");
}

#[test]
fn parent_names_are_counted_once_and_released_with_the_last_record() {
    let mut zone = DynamicZoneFixture::new();
    let mut parents = |lines: &[&str]| {
        zone.update_and_probe("ci", lines);
        zone.server
            .sim
            .snapshot
            .dynamic_zone(zone.zone_index())
            .unwrap()
            .parents()
            .count(&RrsetWriter::ZoneKeys)
    };
    assert_eq!(
        parents(&["add @ 60 TXT x", "add a.b.c 60 TXT x", "add a.b.c 60 MX 1 .", "add d.c 60 TXT x"]),
        2
    );
    assert_eq!(parents(&["add a.b.c 60 TXT y", "delete a.b.c MX", "delete none.e"]), 2);
    assert_eq!(parents(&["delete a.b.c"]), 1);
    assert_eq!(parents(&["delete d.c"]), 0);
}

#[test]
fn malformed_records_of_rare_types_are_rejected_and_unknown_types_are_opaque() {
    let mut zone = DynamicZoneFixture::new();
    for rtype in [19, 23, 34, 38, 40, 55, 58, 66, 259, 260, 32768] {
        assert_rejected(&mut zone, "ci", &format!("add odd 60 TYPE{rtype} 0x01"), "FORMERR");
    }
    for data in ["CAA 0x0000", "SSHFP 0x010101", "HTTPS 0x00010000020000", "NAPTR 1 1 u a \"!(!a!\" ."] {
        assert_rejected(&mut zone, "ci", &format!("add odd 60 {data}"), "FORMERR");
    }
    zone.update_and_probe(
        "ci",
        &["add a 60 TYPE55 0x01020001aabb", "add a 60 TYPE1000 0x01", "add a 60 TYPE65280 0x01"],
    );
}

#[test]
fn a_stored_malformed_record_is_not_served_and_can_be_deleted() {
    let mut zone = DynamicZoneFixture::new();
    store_unvalidated(&mut zone, "odd", "TYPE55", &["0x00", "0x01020001aabb"]);
    assert_eq!(zone.query_records(None, "odd", "TYPE55").1, ["odd 60 HIP \\# 6 01 02 00 01 aa bb"]);
    zone.update_and_probe("sin", &["delete odd TYPE55 0x00"]);
    assert_eq!(zone.transfer_records("sin").len(), 1);
}

#[test]
fn a_name_has_one_resinfo_record() {
    let mut zone = DynamicZoneFixture::new();
    zone.update_and_probe("ci", &["add info 60 TYPE261 0x0161"]);
    zone.update_and_probe("ams", &["add info 60 TYPE261 0x0161"]);
    for key in ["ci", "sin"] {
        assert_rejected(&mut zone, key, "add info 60 TYPE261 0x0162", "only one record");
    }
    store_unvalidated(&mut zone, "old", "TYPE261", &["0x0161", "0x0162"]);
    assert_eq!(zone.query_records(None, "old", "TYPE261").1.len(), 1);
}

#[test]
fn names_that_a_wildcard_stops_covering_are_reported() {
    let (mut zone, mut monitor) = (DynamicZoneFixture::new(), MaskedNameMonitor::default());
    let mut masked = |key: &str, lines: &[&str]| -> Vec<String> {
        zone.update_and_probe(key, lines);
        zone.server.sim.advance(Duration::from_secs(1));
        let conditions = monitor.update(&zone.server.sim.snapshot, zone.server.sim.now, Duration::ZERO);
        conditions
            .iter()
            .map(|condition| {
                condition.identity.label(AlertLabel::Name).unwrap().replace(&format!(".{K8S_ORIGIN}"), "")
            })
            .collect()
    };
    assert_eq!(
        masked("ci", &["add _acme-challenge.shop.apps 60 TXT a", "add a.uncovered 60 TXT a"]),
        NO_NAMES
    );
    assert_eq!(masked("sin", &["add *.apps 60 A 203.0.113.1"]), ["shop.apps"]);
    assert_eq!(masked("ams", &["add shop.apps 60 A 203.0.113.101", "add a.b.shop.apps 60 TXT a"]), NO_NAMES);
    assert_eq!(masked("ams", &["add _sip._tcp.a.b.apps 60 SRV 1 1 1 ."]), ["a.b.apps", "b.apps"]);
    assert_eq!(
        masked("ams", &["delete _sip._tcp.a.b.apps", "delete shop.apps"]),
        ["b.shop.apps", "shop.apps"]
    );
    let many: Vec<String> = (0..50).map(|number| format!("add x.{number}.apps 60 TXT a")).collect();
    let reported = masked("ci", &many.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(reported.len() == 20 && reported.contains(&"shop.apps".into()), "{reported:?}");
    assert_eq!(masked("sin", &["delete *.apps"]), NO_NAMES);
}

#[test]
fn check_notes_nameservers_that_do_not_receive_the_records() {
    let notes = |nameservers: &str, zone_settings: &str, server_settings: &str| {
        let mut files = config_files();
        files.insert("zones/k8s.example.com.zone", &format!("{K8S_ZONE}{nameservers}"));
        files.append(ZONE_TOML_PATH, zone_settings);
        files.append("steerdns.toml", server_settings);
        let diagnostics = files.load().unwrap().diagnostics.into_iter();
        let found = diagnostics.filter(|diagnostic| {
            diagnostic.message.contains(K8S_ORIGIN) && diagnostic.message.contains("`[fleet]`")
        });
        found.map(|diagnostic| diagnostic.severity).collect::<Vec<_>>()
    };
    let (second, no_secondaries) = ("@ NS ns2.example.com.\n", "[transfer]\nallow = []\n");
    assert_eq!(notes(second, no_secondaries, ""), [Severity::Note]);
    assert_eq!(notes("", no_secondaries, ""), []);
    assert_eq!(notes(second, "[transfer]\nallow = [\"192.0.2.54/32\"]\n", ""), []);
    let fleet = "[fleet]\nname = \"ns1\"\nlisten = \"127.0.0.1:7946\"\npeers = [\"127.0.0.2:7946\"]\n";
    assert_eq!(notes(second, no_secondaries, fleet), []);
}
