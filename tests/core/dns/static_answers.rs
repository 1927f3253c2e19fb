//! Tests responses from static zones (RFC 1034 §4.3.2, RFC 4592, RFC 2308, RFC 6672, RFC 8482), using an
//! independent parser.

use crate::support;
use std::sync::Arc;
use std::time::Instant;

use crate::support::dns_client::{TestQuery, TestResponse};
use steerdns_core::authority::answer::worker::Worker;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::plan::input::{AuthoritySettings, PlanInput};
use steerdns_core::authority::publisher::Publisher;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::topology::geo::location_table::LocationTable;

const ZONE: &str = "
$TTL 300
@       SOA ns1 hostmaster 7 3600 600 86400 60
@       NS  ns1
@       NS  ns2.elsewhere.org.
@       MX  10 mail
ns1     A   192.0.2.1
ns1     AAAA 2001:db8::1
mail    A   192.0.2.25
www     CNAME web
web     A   192.0.2.80
web     A   192.0.2.81
out     CNAME www.example.org.
gone    CNAME nothing
loop1   CNAME loop2
loop2   CNAME loop1
a.b.c   TXT deep
*.w     A   192.0.2.42
*.w     TXT wild
x.w     TXT exact
*.alias CNAME web
sub     NS  ns.sub
sub     NS  ns.elsewhere.org.
ns.sub  A   192.0.2.53
below   CNAME host.sub
old     DNAME new
o       DNAME a.much.longer.name
srv     SRV 1 2 80 web
";

fn example_snapshot() -> Snapshot {
    let parts = PlanInput {
        zones: vec![
            support::parse_zone("example.com.", ZONE),
            support::parse_zone(
                "child.example.com.",
                "@ 60 SOA @ @ 1 2 3 4 5\n@ 60 NS ns1.example.com.\nx 60 A 192.0.2.99\n",
            ),
        ],
        settings: AuthoritySettings {
            nsid: b"sin-ns1"[..].into(),
            version: "steerdns".into(),
            payload_max: 1232,
            ..AuthoritySettings::default()
        },
        ..PlanInput::default()
    };
    let plan = Plan::new(parts, &LocationTable::new_empty()).unwrap();
    let now = Instant::now();
    Publisher::new(Arc::new(plan), &[], now).publish(now).0.unwrap()
}

fn query_example(name: &str, qtype: &str) -> TestResponse {
    TestQuery::new(name, qtype).resolve(&example_snapshot(), &mut Worker::default(), Instant::now())
}

const SOA: &str = "example.com. 60 SOA ns1.example.com. hostmaster.example.com. 7 3600 600 86400 60";

#[test]
fn answers_include_target_addresses_in_the_additional_section() {
    let mx = query_example("example.com.", "MX");
    assert_eq!(mx.status(), "NOERROR aa");
    assert_eq!(mx.answers(), ["example.com. 300 MX 10 mail.example.com."]);
    assert_eq!(mx.additionals(), ["mail.example.com. 300 A 192.0.2.25"]);
    assert_eq!(query_example("srv.example.com.", "SRV").additionals().len(), 2);
    let web = query_example("WEB.example.com.", "A");
    assert_eq!(web.answers(), ["WEB.example.com. 300 A 192.0.2.80", "WEB.example.com. 300 A 192.0.2.81"]);
}

#[test]
fn missing_name_is_nxdomain_and_missing_type_is_nodata() {
    for (name, qtype, status) in [
        ("nope.example.com.", "A", "NXDOMAIN aa"),
        ("deep.er.nope.example.com.", "A", "NXDOMAIN aa"),
        ("web.example.com.", "AAAA", "NOERROR aa"),
        ("b.c.example.com.", "A", "NOERROR aa"),
        ("c.example.com.", "TXT", "NOERROR aa"),
        ("x.w.example.com.", "A", "NOERROR aa"),
        ("y.x.w.example.com.", "A", "NXDOMAIN aa"),
        ("any.w.example.com.", "MX", "NOERROR aa"),
    ] {
        let answer = query_example(name, qtype);
        assert_eq!(answer.status(), status, "{name}");
        assert_eq!(answer.answers(), [""; 0], "{name}");
        assert_eq!(answer.authorities(), [SOA], "{name}");
    }
    let child = query_example("nope.child.example.com.", "A").authorities();
    assert_eq!(child, ["child.example.com. 5 SOA child.example.com. child.example.com. 1 2 3 4 5"]);
}

#[test]
fn wildcard_matches_missing_names_below_its_parent() {
    assert_eq!(query_example("q.w.example.com.", "A").answers(), ["q.w.example.com. 300 A 192.0.2.42"]);
    assert_eq!(query_example("p.q.w.example.com.", "TXT").answers(), ["p.q.w.example.com. 300 TXT wild"]);
    let alias = query_example("some.long.name.alias.example.com.", "A").answers();
    assert_eq!(alias[0], "some.long.name.alias.example.com. 300 CNAME web.example.com.");
    assert_eq!(alias[1..], ["web.example.com. 300 A 192.0.2.80", "web.example.com. 300 A 192.0.2.81"]);
}

#[test]
fn cname_chains_are_followed_within_authoritative_data() {
    let www = query_example("www.example.com.", "A");
    assert_eq!(www.answers().len(), 3);
    assert_eq!(
        query_example("www.example.com.", "CNAME").answers(),
        ["www.example.com. 300 CNAME web.example.com."]
    );
    let nodata = query_example("www.example.com.", "MX");
    assert_eq!((nodata.answers().len(), nodata.authorities()), (1, vec![SOA.to_owned()]));
    let gone = query_example("gone.example.com.", "A");
    assert_eq!((gone.status().as_str(), gone.answers().len()), ("NXDOMAIN aa", 1));
    let out = query_example("out.example.com.", "A");
    assert_eq!((out.status().as_str(), out.answers().len(), out.authorities().len()), ("NOERROR aa", 1, 0));
    assert_eq!(query_example("loop1.example.com.", "A").answers().len(), 2);
    let below = query_example("below.example.com.", "A");
    assert_eq!((below.answers().len(), below.authorities().len(), below.additionals().len()), (1, 2, 1));
}

#[test]
fn names_below_a_delegation_get_a_referral_with_glue() {
    for name in
        ["sub.example.com.", "host.sub.example.com.", "ns.sub.example.com.", "a.b.host.sub.example.com."]
    {
        let answer = query_example(name, "A");
        assert_eq!(answer.status(), "NOERROR", "{name}");
        let ns = ["sub.example.com. 300 NS ns.sub.example.com.", "sub.example.com. 300 NS ns.elsewhere.org."];
        assert_eq!(answer.authorities(), ns, "{name}");
        assert_eq!(answer.additionals(), ["ns.sub.example.com. 300 A 192.0.2.53"], "{name}");
    }
    let ds = query_example("sub.example.com.", "DS");
    assert_eq!((ds.status().as_str(), ds.authorities()), ("NOERROR aa", vec![SOA.to_owned()]));
}

#[test]
fn closest_nested_zone_answers_except_for_ds() {
    assert_eq!(
        query_example("x.child.example.com.", "A").answers(),
        ["x.child.example.com. 60 A 192.0.2.99"]
    );
    assert_eq!(query_example("child.example.com.", "DS").authorities(), [SOA]);
    assert_eq!(query_example("child.example.com.", "SOA").answers().len(), 1);
}

/// Queries a server that has these zones, each given as origin and zone file text.
fn query_zones(zones: &[(&str, &str)], name: &str, qtype: &str) -> TestResponse {
    let zones = zones.iter().map(|(origin, text)| support::parse_zone(origin, text)).collect();
    let settings = AuthoritySettings { payload_max: 1232, ..AuthoritySettings::default() };
    let plan = Plan::new(PlanInput { zones, settings, ..PlanInput::default() }, &LocationTable::new_empty())
        .unwrap();
    let now = Instant::now();
    let snapshot = Publisher::new(Arc::new(plan), &[], now).publish(now).0.unwrap();
    TestQuery::new(name, qtype).resolve(&snapshot, &mut Worker::default(), now)
}

const ZONE_HEADER: &str = "$TTL 60\n@ SOA ns. host. 1 2 3 4 60\n@ NS ns.\n";

/// Queries the zone `a.` with these records. Returns the status, the answer records and the number of
/// authority records.
fn query_single_zone(zone: &str, name: &str, qtype: &str) -> (String, Vec<String>, usize) {
    let answer = query_zones(&[("a.", &format!("{ZONE_HEADER}{zone}"))], name, qtype);
    (answer.status(), answer.answers(), answer.authorities().len())
}

/// RFC 4592 §4.2. Regression test: such names got a referral with compression pointers into the middle of a
/// label.
#[test]
fn delegated_wildcard_is_a_zone_cut_only_at_its_own_name() {
    let zone = "*.w NS ns.x.w\n*.w DS 1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118\nal CNAME q.w\n";
    let answer = |name, qtype| query_single_zone(zone, name, qtype);
    assert_eq!(answer("abcdef.w.a.", "A"), ("NOERROR aa".into(), vec![], 1));
    assert_eq!(answer("b.c.w.a.", "NS").1, ["b.c.w.a. 60 NS ns.x.w.a."]);
    assert_eq!(answer("*.w.a.", "A"), ("NOERROR".into(), vec![], 1));
    assert_eq!(answer("x.*.w.a.", "A"), ("NOERROR".into(), vec![], 1));
    assert_eq!(answer("al.a.", "NS").1, ["al.a. 60 CNAME q.w.a.", "q.w.a. 60 NS ns.x.w.a."]);
}

#[test]
fn wildcard_cname_loop_produces_no_duplicate_records() {
    assert_eq!(query_single_zone("*.w CNAME foo.w\n", "foo.w.a.", "A").1, ["foo.w.a. 60 CNAME foo.w.a."]);
    assert_eq!(query_single_zone("*.w CNAME b\nb CNAME q.w\n", "q.w.a.", "A").1.len(), 2);
}

/// RFC 4592 §2.2.2. Regression test: such a name was NXDOMAIN, because only the child zone has the names that
/// make it exist.
#[test]
fn names_between_a_zone_and_a_zone_below_it_exist() {
    for record in
        ["c.b NS ns.\n", "c.b DS 1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118\n", "x.c.b A 192.0.2.1\n"]
    {
        let zones = [("a.", &*format!("{ZONE_HEADER}{record}")), ("c.b.a.", ZONE_HEADER)];
        let between = query_zones(&zones, "b.a.", "A");
        assert_eq!((between.status().as_str(), between.authorities().len()), ("NOERROR aa", 1), "{record}");
    }
}

/// RFC 4035 §3.1.4.1: DS is not answered by a more distant ancestor, by the zone itself, or across an
/// intervening delegation.
#[test]
fn ds_is_answered_by_the_closest_parent_zone() {
    let ds = "1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118";
    let top = format!("{ZONE_HEADER}c.b DS {ds}\nc.b NS ns.\nd NS ns.\n");
    let itself = format!("{ZONE_HEADER}@ DS {ds}\n");
    let zones = [("a.", &*top), ("b.a.", ZONE_HEADER), ("c.b.a.", &itself), ("x.d.a.", ZONE_HEADER)];
    let skipped = query_zones(&zones, "c.b.a.", "DS");
    assert_eq!((skipped.answers().len(), skipped.authorities()[0].split(' ').next()), (0, Some("b.a.")));
    let past = query_zones(&zones, "x.d.a.", "DS");
    assert_eq!((past.status().as_str(), past.authorities()), ("NOERROR", vec!["d.a. 60 NS ns.".to_owned()]));
}

/// RFC 4035 §3.1.4.1, reached through a CNAME. Regression test: the response was a referral, or came from the
/// child zone.
#[test]
fn cname_to_a_delegated_name_resolves_to_its_ds() {
    let ds = "DS 1 5 1 2BB183AF5F22588179A53B0A98631FAD1A292118";
    let zone = format!("al CNAME c\nc NS ns.\nc {ds}\nbare CNAME d\nd NS ns.\n");
    let answer = |name, qtype| query_single_zone(&zone, name, qtype);
    assert_eq!(answer("al.a.", "DS").1.len(), 2);
    assert_eq!(answer("al.a.", "A"), ("NOERROR aa".into(), vec!["al.a. 60 CNAME c.a.".into()], 1));
    let bare = query_zones(&[("a.", &format!("{ZONE_HEADER}{zone}"))], "bare.a.", "DS");
    assert!(bare.authorities()[0].starts_with("a. 60 SOA"), "{:?}", bare.authorities());
    let nested =
        query_zones(&[("a.", &format!("{ZONE_HEADER}{zone}")), ("c.a.", ZONE_HEADER)], "al.a.", "DS");
    assert_eq!(nested.answers().len(), 2);
}

/// RFC 4035 §2.5: these two types may accompany a CNAME.
#[test]
fn rrsig_and_nsec_queries_do_not_follow_a_cname() {
    for qtype in ["RRSIG", "NSEC"] {
        assert_eq!(
            query_single_zone("al CNAME nothing\n", "al.a.", qtype),
            ("NOERROR aa".into(), vec![], 1),
            "{qtype}"
        );
    }
}

/// RFC 9471 §3. Regression test: glue was missing if it came from a wildcard or from another local zone.
#[test]
fn glue_is_included_from_wildcards_and_other_zones() {
    let top = format!("{ZONE_HEADER}c NS ns.c\n*.c A 192.0.2.1\nd NS ns.x.d\nns.x.d A 192.0.2.2\n");
    let zones = [("a.", &*top), ("x.d.a.", ZONE_HEADER)];
    assert_eq!(query_zones(&zones, "q.c.a.", "A").additionals(), ["ns.c.a. 60 A 192.0.2.1"]);
    assert_eq!(query_zones(&zones, "q.d.a.", "A").additionals(), ["ns.x.d.a. 60 A 192.0.2.2"]);
}

#[test]
fn names_below_a_dname_get_a_synthesized_cname() {
    let answer = query_example("a.b.old.example.com.", "A");
    let expected = [
        "old.example.com. 300 DNAME new.example.com.",
        "a.b.old.example.com. 300 CNAME a.b.new.example.com.",
    ];
    assert_eq!(answer.answers()[1..], expected[1..]);
    assert_eq!(answer.message.answers[0].name.to_string(), "old.example.com.");
    assert_eq!(query_example("old.example.com.", "A").authorities(), [SOA]);
    let label = "x".repeat(63);
    let mut long = TestQuery::new(&format!("{label}.{label}.{label}.{}.o.example.com.", "y".repeat(45)), "A");
    assert_eq!(long.to_bytes().len(), 12 + 253 + 4);
    assert_eq!(
        long.resolve(&example_snapshot(), &mut Worker::default(), Instant::now()).status(),
        "YXDOMAIN aa"
    );
    long.name = long.name.replace(".o.", ".old.");
    assert_eq!(
        long.resolve(&example_snapshot(), &mut Worker::default(), Instant::now()).status(),
        "NOERROR aa tc"
    );
}

#[test]
fn queries_outside_all_zones_are_refused() {
    for name in ["example.org.", "com.", "."] {
        let answer = query_example(name, "A");
        assert_eq!((answer.status().as_str(), answer.authorities().len()), ("REFUSED", 0), "{name}");
    }
}

#[test]
fn any_query_gets_hinfo_for_data_and_the_cname_for_an_alias() {
    assert_eq!(query_example("web.example.com.", "ANY").answers(), ["web.example.com. 3600 HINFO RFC8482 "]);
    assert_eq!(
        query_example("www.example.com.", "ANY").answers(),
        ["www.example.com. 300 CNAME web.example.com."]
    );
    assert_eq!(query_example("c.example.com.", "ANY").authorities(), [SOA]);
    assert_eq!(query_example("sub.example.com.", "ANY").status(), "NOERROR");
}

#[test]
fn chaos_queries_identify_the_server() {
    let chaos = |name: &str| {
        let request = TestQuery { qclass: 3, ..TestQuery::new(name, "TXT") };
        request.resolve(&example_snapshot(), &mut Worker::default(), Instant::now())
    };
    assert!(chaos("version.bind.").answers()[0].contains("steerdns"));
    assert!(chaos("ID.server.").answers()[0].contains("sin-ns1"));
    assert_eq!(chaos("authors.bind.").status(), "REFUSED");
}

#[test]
fn meta_types_are_not_looked_up() {
    for (qtype, status) in
        [("AXFR", "REFUSED"), ("TYPE251", "REFUSED"), ("TYPE250", "NOTIMP"), ("TYPE41", "FORMERR")]
    {
        let mut request = TestQuery::new("example.com.", "A");
        request.qtype = support::dns_client::type_number(qtype);
        assert_eq!(
            request.resolve(&example_snapshot(), &mut Worker::default(), Instant::now()).status(),
            status,
            "{qtype}"
        );
    }
}

/// RFC 7871 §7.2.2 and §7.4: static answers are valid for all clients.
#[test]
fn client_subnet_is_echoed_with_scope_0() {
    for (name, qtype) in [
        ("web.example.com.", "A"),
        ("nope.example.com.", "A"),
        ("sub.example.com.", "A"),
        ("example.org.", "A"),
    ] {
        let answer = TestQuery::new(name, qtype).with_subnet("203.0.112.0/20").resolve(
            &example_snapshot(),
            &mut Worker::default(),
            Instant::now(),
        );
        assert_eq!(answer.subnet_option(), Some(vec![0, 1, 20, 0, 203, 0, 112]), "{name}");
    }
    assert_eq!(query_example("web.example.com.", "A").subnet_option(), None);
}

#[test]
fn malformed_client_subnet_gets_formerr() {
    let mut request = TestQuery::new("web.example.com.", "A");
    request.edns = Some(1232);
    request.subnet = Some(vec![0, 1, 24, 0, 1]);
    assert_eq!(
        request.resolve(&example_snapshot(), &mut Worker::default(), Instant::now()).status(),
        "FORMERR"
    );
}

mod properties {
    use super::*;
    use proptest::prelude::*;
    use steerdns_core::authority::answer::respond::respond;
    use steerdns_core::authority::answer::worker::{ReplyAction, Transport};

    const NAMES: [&str; 16] = [
        "example.com.",
        "www.example.com.",
        "web.example.com.",
        "gone.example.com.",
        "out.example.com.",
        "q.w.example.com.",
        "p.q.alias.example.com.",
        "sub.example.com.",
        "x.y.sub.example.com.",
        "a.old.example.com.",
        "nope.example.com.",
        "c.example.com.",
        "child.example.com.",
        "x.child.example.com.",
        "srv.example.com.",
        "org.",
    ];

    proptest! {
        /// No response exceeds the client's size limit, and a truncated response (TC) still parses.
        #[test]
        fn responses_fit_the_size_limit(name in 0..NAMES.len(), qtype in prop::sample::select(vec!["A", "AAAA", "NS", "MX", "SOA", "TXT", "ANY", "DS"]), payload in 0u16..2000, edns: bool) {
            let snapshot = example_snapshot();
            let mut request = TestQuery::new(NAMES[name], qtype);
            request.edns = edns.then_some(payload);
            let answer = request.resolve(&snapshot, &mut Worker::default(), Instant::now());
            let max_len = if edns { usize::from(payload.clamp(512, 1232)) } else { 512 };
            prop_assert!(answer.bytes.len() <= max_len);
            prop_assert_eq!(answer.message.metadata.id, 0xabcd);
            prop_assert_eq!(answer.message.queries.len(), 1);
        }

        /// Random bytes get a readable response or none, and never cause a panic.
        #[test]
        fn garbage_input_never_causes_a_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), name in 0..NAMES.len(), offset in 12usize..60, replacement in any::<u8>()) {
            let snapshot = example_snapshot();
            let mut worker = Worker::default();
            let mut mutated = TestQuery::new(NAMES[name], "A").with_subnet("203.0.113.0/24").to_bytes();
            let end = mutated.len();
            mutated[offset % end] = replacement;
            bytes.truncate(300);
            for query in [bytes, mutated] {
                let mut buf = query.clone();
                buf.resize(4096, 0x55);
                let peer = "192.0.2.1".parse().unwrap();
                if let ReplyAction::Send(len, _) = respond(&snapshot, &mut worker, support::dns_client::test_now(Instant::now()), &mut buf, query.len(), peer, Transport::Udp) {
                    prop_assert!(len <= 1232);
                    prop_assert!(buf[2] & 0x80 != 0);
                    prop_assert_eq!(&buf[..2], &query[..2]);
                }
            }
        }
    }
}
