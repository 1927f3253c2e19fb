//! Tests wildcards (RFC 4592).

use crate::support::dns_client::type_number;
use crate::support::packet_server::{PacketServer, RawResponse};

/// The example zone of §2.2.1.
const EXAMPLE: &str = "
$ORIGIN example.
example.                 3600 IN  SOA   ns host 1 2 3 4 5
example.                 3600     NS    ns.example.com.
example.                 3600     NS    ns.example.net.
*.example.               3600     TXT   \"this is a wildcard\"
*.example.               3600     MX    10 host1.example.
sub.*.example.           3600     TXT   \"this is not a wildcard\"
host1.example.           3600     A     192.0.2.1
_ssh._tcp.host1.example. 3600     SRV   0 0 22 host1
_ssh._tcp.host2.example. 3600     SRV   0 0 22 host2
host2                    3600     A     192.0.2.2
subdel.example.          3600     NS    ns.example.com.
subdel.example.          3600     NS    ns.example.net.
";

fn query_example_zone(name: &str, qtype: &str) -> RawResponse {
    PacketServer::from_zone("example.", EXAMPLE).query(name, qtype)
}

/// §2.2.1: answers from the wildcard.
#[test]
fn s2_2_1_responses_from_the_wildcard() {
    let response = query_example_zone("host3.example.", "MX");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["host3.example. 3600 15"]);
    assert_eq!(response.rcode_and_counts(), (0, 1, 0, 1), "includes the address of the MX target");
    assert_eq!(
        query_example_zone("host3.example.", "A").rcode_and_counts(),
        (0, 0, 1, 0),
        "no error, but no data"
    );
    let response = query_example_zone("foo.bar.example.", "TXT");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["foo.bar.example. 3600 16"]);
}

/// §2.2.1: answers that do not come from the wildcard.
#[test]
fn s2_2_1_responses_not_from_the_wildcard() {
    assert_eq!(query_example_zone("host1.example.", "MX").rcode_and_counts(), (0, 0, 1, 0), "host1 exists");
    assert_eq!(
        query_example_zone("sub.*.example.", "MX").rcode_and_counts(),
        (0, 0, 1, 0),
        "sub.*.example. exists"
    );
    assert_eq!(
        query_example_zone("_telnet._tcp.host1.example.", "SRV").rcode_and_counts(),
        (3, 0, 1, 0),
        "_tcp.host1.example. exists"
    );
    let response = query_example_zone("host.subdel.example.", "A");
    assert_eq!(
        (response.rcode_and_counts(), response.message.has_flag("aa")),
        ((0, 0, 2, 0), false),
        "subdel.example. exists"
    );
    assert_eq!(
        query_example_zone("ghost.*.example.", "MX").rcode_and_counts(),
        (3, 0, 1, 0),
        "*.example. exists"
    );
}

/// §2.2.1: the wildcard itself is a name like any other.
#[test]
fn s2_2_1_the_wildcard_itself() {
    let response = query_example_zone("*.example.", "MX");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["*.example. 3600 15"]);
    assert_eq!(query_example_zone("sub.*.example.", "TXT").answer_types(), [16]);
}

/// §2.2.2: empty non-terminals exist, so they block a wildcard.
#[test]
fn s2_2_2_empty_non_terminals() {
    assert_eq!(query_example_zone("_tcp.host1.example.", "TXT").rcode_and_counts(), (0, 0, 1, 0));
    assert_eq!(query_example_zone("x._tcp.host1.example.", "TXT").message.rcode, 3);
}

/// §2.1.1, §3.3.1: only a wildcard at the closest encloser applies, not one above it.
#[test]
fn s3_3_1_the_closest_encloser() {
    let server = || PacketServer::with_records("* TXT top\n*.w TXT low\nx.w A 192.0.2.1\n");
    let text = |name: &str| server().query(name, "TXT").message.answer.first().map(|rr| rr.rdata.clone());
    assert_eq!(text("q.w.live.example.com."), Some(b"\x03low".to_vec()));
    assert_eq!(text("a.b.q.w.live.example.com."), Some(b"\x03low".to_vec()));
    assert_eq!(text("q.live.example.com."), Some(b"\x03top".to_vec()));
    assert_eq!(text("x.w.live.example.com."), None);
    assert_eq!(server().query("q.x.w.live.example.com.", "TXT").message.rcode, 3);
}

/// §4.1: a wildcard may own an SOA only at the apex of a zone whose name starts with `*`. §4.2: NS records
/// create a zone cut only at the literal name.
#[test]
fn s4_2_ns_at_a_wildcard() {
    let zone = "@ 60 SOA ns host 1 2 3 4 5\n@ 60 NS ns\nns 60 A 192.0.2.1\n*.w 60 NS ns\n";
    let response = PacketServer::from_zone("a.", zone).query("q.w.a.", "A");
    assert_eq!(
        (response.rcode_and_counts(), response.message.has_flag("aa")),
        ((0, 0, 1, 0), true),
        "no referral is synthesized"
    );
    let response = PacketServer::from_zone("a.", zone).query("x.*.w.a.", "A");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("aa")), ((0, 0, 1, 1), false));
}

/// §4.3: a CNAME at a wildcard is followed from the queried name.
#[test]
fn s4_3_cname_at_a_wildcard() {
    let response = PacketServer::with_records("*.al CNAME mail\n*.non CNAME q.no\n")
        .query("q.al.live.example.com.", "A");
    let mut owners = RawResponse::summarize_section(&response.message.answer);
    owners.sort();
    assert_eq!(owners, ["mail.live.example.com. 3600 1", "q.al.live.example.com. 3600 5"]);
    assert_eq!(
        PacketServer::with_records("*.non CNAME q.no\n")
            .query("x.non.live.example.com.", "A")
            .rcode_and_counts(),
        (3, 1, 1, 0)
    );
}

/// §4.4: a DNAME at a wildcard is plain data and causes no substitution.
#[test]
fn s4_4_dname_at_a_wildcard() {
    let mut files = crate::support::packet_server::default_config();
    files.append("zones/live.example.com.zone", "*.d DNAME new\n");
    let response = PacketServer::from_config(&files).query("q.d.live.example.com.", "DNAME");
    assert_eq!(response.answer_types(), [type_number("DNAME")]);
    assert_eq!(
        PacketServer::from_config(&files).query("q.d.live.example.com.", "A").rcode_and_counts(),
        (0, 0, 1, 0),
        "no name is substituted"
    );
}

/// §4.5: SRV at a wildcard.
#[test]
fn s4_5_srv_at_a_wildcard() {
    let response =
        PacketServer::with_records("*.s SRV 1 2 3 mail\n").query("_x._tcp.s.live.example.com.", "SRV");
    assert_eq!(response.rcode_and_counts(), (0, 1, 0, 1));
}

/// A wildcard at the apex answers for all names that do not exist.
#[test]
fn a_wildcard_at_the_apex() {
    let response =
        PacketServer::with_records("* A 192.0.2.7\n").query("a.name.of.many.labels.live.example.com.", "A");
    assert_eq!(response.answer_types(), [1]);
    assert_eq!(
        PacketServer::with_records("* A 192.0.2.7\n").query("x.c.live.example.com.", "A").message.rcode,
        3
    );
}

/// A service may have a wildcard name, like a record.
#[test]
fn a_wildcard_service() {
    let server = || PacketServer::with_records("x.any TXT here\n");
    for name in ["q", "a.b.c", "*"] {
        let response = server().query(&format!("{name}.any.live.example.com."), "A");
        assert_eq!((response.message.rcode, !response.answer_types().is_empty()), (0, true), "{name}");
    }
    assert_eq!(server().query("x.any.live.example.com.", "A").rcode_and_counts(), (0, 0, 1, 0));
    assert_eq!(server().query("any.live.example.com.", "A").rcode_and_counts(), (0, 0, 1, 0));
    assert_eq!(server().query("q.any.live.example.com.", "TXT").rcode_and_counts(), (0, 0, 1, 0));
}
