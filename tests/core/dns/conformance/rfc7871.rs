//! Tests EDNS Client Subnet (RFC 7871).

use crate::support::packet_server::{PacketServer, RawResponse, encode_edns_query, encode_opt};

const PLAY: &str = "play.live.example.com.";

/// Sends a query whose ECS option has the raw data `subnet`.
fn query_with_subnet(name: &str, qtype: &str, subnet: &[u8]) -> RawResponse {
    PacketServer::new()
        .send_packet(&encode_edns_query(name, qtype, &encode_opt(1232, 0, 0, &[(8, subnet)])))
        .unwrap()
}

fn answer_addresses(response: &RawResponse) -> Vec<Vec<u8>> {
    response.message.answer.iter().map(|rr| rr.rdata.clone()).collect()
}

/// §7.2.1: FAMILY, SOURCE and ADDRESS are echoed unchanged, with a SCOPE.
#[test]
fn s7_2_1_option_is_echoed_with_a_scope() {
    let singapore = query_with_subnet(PLAY, "A", b"\0\x01\x18\0\x0b\0\x01");
    let option = singapore.edns_option(8).unwrap();
    assert_eq!((&option[..3], &option[4..]), (&b"\0\x01\x18"[..], &b"\x0b\0\x01"[..]));
    assert!((1..=24).contains(&option[3]), "{option:?}");
    assert_eq!(answer_addresses(&singapore), [[192, 0, 2, 11], [192, 0, 2, 12]]);
    assert_eq!(
        answer_addresses(&query_with_subnet(PLAY, "A", b"\0\x01\x18\0\x0b\x10\x01")),
        [[198, 51, 100, 21]]
    );
    assert_eq!(
        answer_addresses(&query_with_subnet(PLAY, "A", b"\0\x02\x20\0\x2a\x01\0\0")),
        [[198, 51, 100, 21]]
    );
}

/// §7.2.1: answers that do not depend on the network have SCOPE 0.
#[test]
fn s7_2_1_static_data_have_scope_0() {
    for (name, qtype) in [
        ("text.live.example.com.", "TXT"),
        ("nothing.live.example.com.", "A"),
        (PLAY, "TXT"),
        ("sub.live.example.com.", "A"),
        ("x.old.live.example.com.", "A"),
        ("last.live.example.com.", "MX"),
        (PLAY, "ANY"),
    ] {
        assert_eq!(
            query_with_subnet(name, qtype, b"\0\x01\x18\0\x0b\0\x01").edns_option(8).unwrap()[3],
            0,
            "{name} {qtype}"
        );
    }
}

/// §7.2.1: the answer has the option only if the query does.
#[test]
fn s7_2_1_option_is_sent_only_on_request() {
    let response =
        PacketServer::new().send_packet(&encode_edns_query(PLAY, "A", &encode_opt(1232, 0, 0, &[]))).unwrap();
    assert_eq!(response.edns_option(8), None);
    assert_eq!(response.message.answer.len(), 2);
}

/// §7.2.1: a CNAME's target may have a different scope, so queries with the option get only the CNAME.
#[test]
fn s7_2_1_only_the_first_cname_is_returned() {
    let with_subnet = query_with_subnet("www.live.example.com.", "A", b"\0\x01\x18\0\x0b\0\x01");
    assert_eq!((with_subnet.answer_types(), with_subnet.edns_option(8).unwrap()[3]), (vec![5], 0));
    assert_eq!(PacketServer::new().query("www.live.example.com.", "A").answer_types(), [1, 1, 5]);
}

/// §6, §7.1.2: malformed options get FORMERR and are not echoed (§7.2.2).
#[test]
fn s6_malformed_subnets_are_formerr() {
    let bad: &[&[u8]] = &[
        b"",
        b"\0",
        b"\0\x01",
        b"\0\x01\x18",
        b"\0\x01\x18\0",
        b"\0\x01\x18\0\x0b\0",
        b"\0\x01\x18\0\x0b\0\x01\0",
        b"\0\x01\x21\0\x0b\0\x01\0\0",
        b"\0\x02\x81\0\x2a\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        b"\0\x03\0\0",
        b"\0\x01\x18\x18\x0b\0\x01",
        b"\0\x01\x17\0\x0b\0\x01",
        b"\xff\xff\0\0",
    ];
    for option in bad {
        let response = query_with_subnet(PLAY, "A", option);
        assert_eq!(
            (response.rcode_and_counts(), response.edns_option(8)),
            ((1, 0, 0, 0), None),
            "{option:x?}"
        );
    }
    let twice = encode_opt(1232, 0, 0, &[(8, b"\0\x01\0\0"), (8, b"\0\x01\0\0")]);
    assert_eq!(
        PacketServer::new().send_packet(&encode_edns_query(PLAY, "A", &twice)).unwrap().message.rcode,
        1
    );
}

/// Arbitrary options of 0 to 40 bytes get either FORMERR or an answer (abuse: option lengths).
#[test]
fn options_of_every_length_are_answered() {
    let mut server = PacketServer::new();
    for len in 0..=40usize {
        for seed in 0..50usize {
            let option: Vec<u8> = (0..len).map(|index| (index * 37 + seed * 101 + len) as u8).collect();
            let mut option = option;
            if seed % 2 == 0 && len >= 4 {
                option[..2].copy_from_slice(&[0, 1 + (seed % 4 / 2) as u8]);
                option[3] = 0;
            }
            let query = encode_edns_query(PLAY, "A", &encode_opt(1232, 0, 0, &[(8, &option[..])]));
            assert!([0, 1].contains(&server.send_packet(&query).unwrap().message.rcode));
        }
    }
}

/// §7.1.2: SOURCE 0 requests an answer that does not depend on the client. It gets the answer for an unknown
/// client, with SCOPE 0.
#[test]
fn s7_1_2_source_0_is_an_unknown_client() {
    let response = query_with_subnet(PLAY, "A", b"\0\x01\0\0");
    assert_eq!(response.edns_option(8), Some(&b"\0\x01\0\0"[..]));
    assert_eq!(response.message.answer.len(), 2);
}

/// §11.3: every boundary address of a network that is not publicly routed gets an answer.
#[test]
fn boundary_addresses_are_answered() {
    let v4: [[u8; 4]; 5] = [[0; 4], [255; 4], [127, 0, 0, 1], [10, 0, 0, 1], [169, 254, 0, 1]];
    for address in v4 {
        let response = query_with_subnet(PLAY, "A", &[&b"\0\x01\x20\0"[..], &address].concat());
        assert!(!response.message.answer.is_empty(), "{address:?}");
    }
    for address in [
        "::",
        "::1",
        "::ffff:11.0.1.1",
        "2002:b00:101::",
        "64:ff9b::b00:101",
        "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff",
    ] {
        let bytes = address.parse::<std::net::Ipv6Addr>().unwrap().octets();
        let response = query_with_subnet(PLAY, "A", &[&b"\0\x02\x80\0"[..], &bytes].concat());
        assert!(!response.message.answer.is_empty(), "{address}");
    }
}
