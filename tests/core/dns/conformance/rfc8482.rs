//! Tests minimal responses to ANY queries (RFC 8482).

use crate::support::packet_server::{PacketServer, encode_edns_query, encode_opt};

/// §4.2: a name with data gets HINFO "RFC8482".
#[test]
fn s4_2_hinfo() {
    for name in ["mail", "play", "ns1", "q.any"] {
        let response = PacketServer::new().query(&format!("{name}.live.example.com."), "ANY");
        assert_eq!(response.single_answer("HINFO").rdata, b"\x07RFC8482\0", "{name}");
        assert_eq!(response.rcode_and_counts(), (0, 1, 0, 0), "{name}");
    }
    assert_eq!(PacketServer::new().query("live.example.com.", "ANY").answer_types(), [13], "the apex, too");
}

/// §4.1, §4.2: a name with a CNAME gets the CNAME.
#[test]
fn s4_1_cname_is_returned() {
    assert_eq!(PacketServer::new().query("www.live.example.com.", "ANY").answer_types(), [5]);
    assert_eq!(PacketServer::new().query("x.old.live.example.com.", "ANY").answer_types(), [5, 39]);
}

/// Names without data get the usual negative answers.
#[test]
fn names_without_data_get_negative_answers() {
    assert_eq!(PacketServer::new().query("nothing.live.example.com.", "ANY").message.rcode, 3);
    assert_eq!(PacketServer::new().query("b.c.live.example.com.", "ANY").rcode_and_counts(), (0, 0, 1, 0));
    assert_eq!(PacketServer::new().query("sub.live.example.com.", "ANY").rcode_and_counts(), (0, 0, 2, 1));
}

/// For a service, all clients get the same answer with scope 0 (RFC 7871 §7.2.1). This also applies over TCP.
#[test]
fn any_answer_for_a_service_has_scope_0() {
    let subnet = [0, 1, 24, 0, 11, 0, 0];
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(
            "play.live.example.com.",
            "ANY",
            &encode_opt(1232, 0, 0, &[(8, &subnet)]),
        ))
        .unwrap();
    assert_eq!((response.answer_types(), response.edns_option(8).unwrap()[3]), (vec![13], 0));
    assert_eq!(PacketServer::new().over_tcp().query("play.live.example.com.", "ANY").answer_types(), [13]);
}
