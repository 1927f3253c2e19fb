//! Tests the edns-tcp-keepalive option (RFC 7828).

use crate::support::packet_server::{PacketServer, RawResponse, encode_edns_query, encode_opt, encode_query};

const KEEPALIVE_OPTION: u16 = 11;
const ZONE: &str = "live.example.com.";

fn query_with_keepalive(server: &mut PacketServer, option_data: &[u8]) -> RawResponse {
    server
        .send_packet(&encode_edns_query(
            ZONE,
            "SOA",
            &encode_opt(1232, 0, 0, &[(KEEPALIVE_OPTION, option_data)]),
        ))
        .unwrap()
}

/// §3.3.2: over TCP, the response has the idle timeout in units of 100 ms. The default is 10 s.
#[test]
fn s3_3_2_timeout_is_returned_over_tcp() {
    let response = query_with_keepalive(&mut PacketServer::new().over_tcp(), &[]);
    assert_eq!(
        (response.message.rcode, response.edns_option(KEEPALIVE_OPTION)),
        (0, Some(&100u16.to_be_bytes()[..]))
    );
}

/// §3.2.2: over UDP, the option is ignored.
#[test]
fn s3_2_2_option_is_ignored_over_udp() {
    let response = query_with_keepalive(&mut PacketServer::new(), &[]);
    assert_eq!(
        (response.message.rcode, response.answer_types(), response.edns_option(KEEPALIVE_OPTION)),
        (0, vec![6], None)
    );
}

/// §3.2.1: the answer has the option only if the query does.
#[test]
fn s3_2_1_option_is_sent_only_on_request() {
    let mut server = PacketServer::new().over_tcp();
    assert_eq!(
        server
            .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0, &[])))
            .unwrap()
            .edns_option(KEEPALIVE_OPTION),
        None
    );
    assert_eq!(server.send_packet(&encode_query(ZONE, "SOA")).unwrap().options.len(), 0);
}

/// §3.2.1: a timeout in the query is ignored. Over TCP, the response has our timeout.
#[test]
fn s3_2_1_client_timeout_is_ignored() {
    let response = query_with_keepalive(&mut PacketServer::new().over_tcp(), &[0xff, 0xff]);
    assert_eq!(
        (response.message.rcode, response.edns_option(KEEPALIVE_OPTION)),
        (0, Some(&100u16.to_be_bytes()[..]))
    );
    let response = query_with_keepalive(&mut PacketServer::new(), &[0xff, 0xff]);
    assert_eq!(
        (response.message.rcode, response.answer_types(), response.edns_option(KEEPALIVE_OPTION)),
        (0, vec![6], None)
    );
}
