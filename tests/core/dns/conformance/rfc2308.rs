//! Tests negative answers (RFC 2308).

use crate::support::packet_server::{PacketServer, RawResponse};

/// Starts a server for the zone `a.`, whose SOA has the given TTL and MINIMUM.
fn server_with_soa(ttl_secs: u32, minimum_secs: u32) -> PacketServer {
    PacketServer::from_zone(
        "a.",
        &format!(
            "@ {ttl_secs} SOA ns host 1 2 3 4 {minimum_secs}\n@ 60 NS ns\nns 60 A 192.0.2.1\nal 60 CNAME no\nw.x 60 CNAME ns\n"
        ),
    )
}

/// §2.1, §3: NXDOMAIN has AA set, the SOA in the authority section, and nothing else.
#[test]
fn s2_1_name_error() {
    let response = server_with_soa(600, 60).query("no.a.", "A");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("aa")), ((3, 0, 1, 0), true));
}

/// §2.2: NODATA is NOERROR with the SOA.
#[test]
fn s2_2_no_data() {
    let response = server_with_soa(600, 60).query("ns.a.", "TXT");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("aa")), ((0, 0, 1, 0), true));
    assert_eq!(
        server_with_soa(600, 60).query("x.a.", "A").rcode_and_counts(),
        (0, 0, 1, 0),
        "an empty non-terminal, too"
    );
}

/// §2.1: a CNAME to a nonexistent name gives NXDOMAIN with the CNAME. A CNAME to a name without the queried
/// type gives NOERROR (§2.2).
#[test]
fn s2_1_negative_answer_after_a_cname() {
    assert_eq!(server_with_soa(600, 60).query("al.a.", "A").rcode_and_counts(), (3, 1, 1, 0));
    assert_eq!(server_with_soa(600, 60).query("w.x.a.", "TXT").rcode_and_counts(), (0, 1, 1, 0));
}

/// §5: in negative answers, the SOA's TTL is the lower of its TTL and its MINIMUM. In the answer section it
/// keeps its own TTL.
#[test]
fn s5_negative_ttl_is_the_lower_of_ttl_and_minimum() {
    for (ttl_secs, minimum_secs) in [(600, 60), (60, 600), (300, 300), (0, 60), (60, 0)] {
        let response = server_with_soa(ttl_secs, minimum_secs).query("no.a.", "A");
        assert_eq!(
            RawResponse::summarize_section(&response.message.authority),
            [format!("a. {} 6", ttl_secs.min(minimum_secs))]
        );
        let response = server_with_soa(ttl_secs, minimum_secs).query("a.", "SOA");
        assert_eq!(RawResponse::summarize_section(&response.message.answer), [format!("a. {ttl_secs} 6")]);
    }
}

/// A service without records of the queried type gives the same negative answer. It has the service's TTL, because
/// the service is dual-stack.
#[test]
fn service_without_the_queried_type_gives_nodata() {
    let response = PacketServer::new().query("play.live.example.com.", "TXT");
    assert_eq!(RawResponse::summarize_section(&response.message.authority), ["live.example.com. 20 6"]);
}
