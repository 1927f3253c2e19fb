//! Tests DNAME (RFC 6672).

use crate::support::message::ParsedMessage;
use crate::support::packet_server::{PacketServer, RawResponse};
use steerdns_core::dns::wire::name::Name;

fn server_with_records(lines: &str) -> PacketServer {
    PacketServer::from_zone(
        "a.",
        &format!("$TTL 60\n@ SOA ns host 1 2 3 4 5\n@ NS ns\nns A 192.0.2.1\n{lines}"),
    )
}

/// Returns the target of the synthesized CNAME, if there is one.
fn cname_target(message: &ParsedMessage) -> Option<String> {
    let qname = &message.question.as_ref()?.0;
    let cname = message.answer.iter().find(|rr| rr.rtype == 5 && rr.owner == *qname)?;
    Some(Name::from_wire(&cname.rdata).unwrap().to_string())
}

/// §2.2, table 1: how a name is substituted.
#[test]
fn s2_2_the_table_of_substitutions() {
    // Each DNAME is served from the zone of its top-level label.
    let server_for_zone = |lines: &str, origin: &str| {
        PacketServer::from_zone(
            origin,
            &format!("$TTL 60\n@ SOA ns.b. host.b. 1 2 3 4 5\n@ NS ns.b.\n{lines}"),
        )
    };
    let short = "x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.x.";
    let long = format!("{}.{}.{}.", "y".repeat(63), "y".repeat(63), "y".repeat(63));
    for (qname, owner, dname, result) in [
        ("com.", "example.com.", "example.net.", Err(3)),
        ("example.com.", "example.com.", "example.net.", Err(0)),
        ("a.example.com.", "example.com.", "example.net.", Ok("a.example.net.")),
        ("a.b.example.com.", "example.com.", "example.net.", Ok("a.b.example.net.")),
        ("ab.example.com.", "b.example.com.", "example.net.", Err(3)),
        ("foo.example.com.", "example.com.", "example.net.", Ok("foo.example.net.")),
        ("a.x.example.com.", "x.example.com.", "example.net.", Ok("a.example.net.")),
        ("a.example.com.", "example.com.", "y.example.net.", Ok("a.y.example.net.")),
        ("cyc.example.com.", "example.com.", "example.com.", Ok("cyc.example.com.")),
        ("cyc.example.com.", "example.com.", "c.example.com.", Ok("cyc.c.example.com.")),
        ("shortloop.x.x.", "x.", ".", Ok("shortloop.x.")),
        ("shortloop.x.", "x.", ".", Ok("shortloop.")),
        (&format!("{short}example.com."), "example.com.", &long, Err(6)),
    ] {
        let last = owner.split('.').rev().nth(1).unwrap();
        let response =
            server_for_zone(&format!("{owner} DNAME {dname}\n"), &format!("{last}.")).query(qname, "A");
        match result {
            Ok(to) => assert_eq!(cname_target(&response.message).as_deref(), Some(to), "{qname} at {owner}"),
            Err(6) => {
                assert_eq!((response.message.rcode, cname_target(&response.message)), (6, None), "{qname}")
            }
            // Some of these names are empty non-terminals, which exist.
            Err(_) => {
                assert_eq!(cname_target(&response.message), None, "{qname} at {owner}: {}", response.message)
            }
        }
    }
}

/// §3.1: the response has AA set and includes the DNAME. The CNAME has the DNAME's TTL.
#[test]
fn s3_1_the_synthesized_cname() {
    let response = server_with_records("old 77 DNAME new\nx.new A 192.0.2.9\n").query("x.old.a.", "A");
    let mut owners = RawResponse::summarize_section(&response.message.answer);
    owners.sort();
    assert_eq!(owners, ["old.a. 77 39", "x.new.a. 60 1", "x.old.a. 77 5"]);
    assert!(response.message.has_flag("aa"));
    assert_eq!(
        response.bytes[response.bytes.iter().position(|byte| *byte == 39).unwrap() - 1],
        0,
        "the DNAME first"
    );
}

/// §3.2: if the substituted name is too long, the response is YXDOMAIN with the DNAME.
#[test]
fn s3_2_yxdomain() {
    let long = format!("{}.{}.{}", "y".repeat(63), "y".repeat(63), "y".repeat(63));
    let response =
        server_with_records(&format!("old DNAME {long}\n")).query(&format!("{}.old.a.", "z".repeat(63)), "A");
    assert_eq!(
        (response.message.rcode, response.answer_types(), response.message.has_flag("aa")),
        (6, vec![39], true)
    );
}

/// §2.3: the owner name itself is not substituted, and its other records are served.
#[test]
fn s2_3_the_owner_itself() {
    let server = || server_with_records("old DNAME new\nold TXT here\n");
    assert_eq!(server().query("old.a.", "TXT").answer_types(), [16]);
    assert_eq!(server().query("old.a.", "DNAME").answer_types(), [39]);
    assert_eq!(server().query("old.a.", "A").rcode_and_counts(), (0, 0, 1, 0));
}

/// §2.4: zone files with names below a DNAME are rejected.
#[test]
fn s2_4_names_below_a_dname() {
    let mut files = crate::support::packet_server::default_config();
    files.append("zones/live.example.com.zone", "below.old A 192.0.2.1\n");
    let diagnostics = crate::support::sim_server::SimServer::start(&files).err().unwrap().to_string();
    assert!(diagnostics.contains("DNAME"), "{diagnostics}");
}

/// §2.4: a name may have only one DNAME.
#[test]
fn s2_4_two_dnames() {
    let mut files = crate::support::packet_server::default_config();
    files.append("zones/live.example.com.zone", "old DNAME other\n");
    let diagnostics = crate::support::sim_server::SimServer::start(&files).err().unwrap().to_string();
    assert!(diagnostics.contains("DNAME"), "{diagnostics}");
}

/// §2.3: a DNAME may be at the apex, together with SOA and NS.
#[test]
fn s2_3_at_the_apex() {
    let server =
        || PacketServer::from_zone("a.", "$TTL 60\n@ SOA ns.b. host.b. 1 2 3 4 5\n@ NS ns.b.\n@ DNAME b.\n");
    assert_eq!(cname_target(&server().query("x.y.a.", "A").message).as_deref(), Some("x.y.b."));
    assert_eq!(server().query("a.", "SOA").answer_types(), [6]);
}

/// Chains of DNAMEs and CNAMEs are followed to their end, and loops terminate.
#[test]
fn chains_and_loops() {
    let response = server_with_records("o DNAME p\np DNAME q\nx.q CNAME ns\n").query("x.o.a.", "A");
    assert_eq!(response.answer_types(), [1, 5, 5, 5, 39, 39]);
    let response = server_with_records("o DNAME p\np DNAME o\n").query("x.o.a.", "A");
    assert_eq!((response.message.rcode, response.message.duplicates.len()), (0, 0));
    let response = server_with_records("o DNAME o.o2\no2 DNAME o\n").query("x.o.a.", "A");
    assert!(response.message.rcode == 0 && response.bytes.len() <= 512, "{}", response.message);
}

/// §5.3.1 concerns signed zones. In unsigned zones, a CNAME query gets both records.
#[test]
fn cname_query_gets_both_cname_and_dname() {
    assert_eq!(server_with_records("old DNAME new\n").query("x.old.a.", "CNAME").answer_types(), [5, 39]);
}
