//! Tests the ZONEVERSION option (RFC 9660).

use crate::support::packet_server::{PacketServer, encode_edns_query, encode_opt, encode_query};

const ZONEVERSION_OPTION: u16 = 19;

/// §2.1, §3.2: in every answer from a zone, the option has the zone's label count, the type SOA-SERIAL, and
/// the serial.
#[test]
fn s3_2_the_serial_of_the_zone() {
    let expected = [&[3, 0][..], &7u32.to_be_bytes()].concat();
    for name in
        ["live.example.com.", "play.live.example.com.", "nothing.live.example.com.", "www.live.example.com."]
    {
        let response = PacketServer::new()
            .send_packet(&encode_edns_query(name, "A", &encode_opt(1232, 0, 0, &[(ZONEVERSION_OPTION, &[])])))
            .unwrap();
        assert_eq!(response.edns_option(ZONEVERSION_OPTION), Some(&expected[..]), "{name}");
    }
}

/// §3.2: non-authoritative responses omit the option.
#[test]
fn s3_2_option_is_omitted_if_not_authoritative() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(
            "example.org.",
            "A",
            &encode_opt(1232, 0, 0, &[(ZONEVERSION_OPTION, &[])]),
        ))
        .unwrap();
    assert_eq!((response.message.rcode, response.edns_option(ZONEVERSION_OPTION)), (5, None));
}

/// §3.2: the answer has the option only if the query does.
#[test]
fn s3_2_option_is_sent_only_on_request() {
    assert_eq!(
        PacketServer::new()
            .send_packet(&encode_query("live.example.com.", "SOA"))
            .unwrap()
            .edns_option(ZONEVERSION_OPTION),
        None
    );
    let response = PacketServer::new()
        .send_packet(&encode_edns_query("live.example.com.", "SOA", &encode_opt(1232, 0, 0, &[])))
        .unwrap();
    assert_eq!(response.edns_option(ZONEVERSION_OPTION), None);
}

/// §3.1: the query's option should be empty, but a non-empty one is accepted.
#[test]
fn s3_1_non_empty_option_is_accepted() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(
            "live.example.com.",
            "SOA",
            &encode_opt(1232, 0, 0, &[(ZONEVERSION_OPTION, &[1, 2, 3])]),
        ))
        .unwrap();
    assert_eq!(
        (response.message.rcode, response.edns_option(ZONEVERSION_OPTION).map(<[u8]>::len)),
        (0, Some(6))
    );
}
