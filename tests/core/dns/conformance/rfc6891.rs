//! Tests EDNS(0) (RFC 6891).

use crate::support::packet_server::{
    PacketServer, default_opt, encode_edns_query, encode_header, encode_opt, encode_question,
};

const ZONE: &str = "live.example.com.";

/// Builds an SOA query with ARCOUNT `count` and the encoded additional `records`.
fn query_with_additional(count: u16, records: &[u8]) -> Vec<u8> {
    [&encode_header(0, [1, 0, 0, count]), &encode_question(ZONE, "SOA", 1), records].concat()
}

/// §6.1.1: a query has at most one OPT record.
#[test]
fn s6_1_1_two_opts_are_formerr() {
    let response = PacketServer::new()
        .send_packet(&query_with_additional(2, &[default_opt(), default_opt()].concat()))
        .unwrap();
    assert_eq!(response.rcode_and_counts(), (1, 0, 0, 0));
}

/// §6.1.1: the OPT record may be anywhere in the additional section.
#[test]
fn s6_1_1_opt_need_not_be_last() {
    let other = b"\x01a\0\0\x10\0\x01\0\0\0\0\0\x02\x01x";
    for records in [[other, &default_opt()[..]].concat(), [&default_opt()[..], other].concat()] {
        let response = PacketServer::new().send_packet(&query_with_additional(2, &records)).unwrap();
        assert_eq!((response.answer_types(), response.message.opt.is_some()), (vec![6], true));
    }
}

/// §6.1.1: the OPT record must be in the additional section, and its owner must be the root.
#[test]
fn s6_1_1_opt_elsewhere_is_formerr() {
    for counts in [[1, 1, 0, 0], [1, 0, 1, 0]] {
        let packet = [encode_header(0, counts), encode_question(ZONE, "SOA", 1), default_opt()].concat();
        assert_eq!(PacketServer::new().send_packet(&packet).unwrap().message.rcode, 1, "{counts:?}");
    }
    let non_root_opt = [&b"\x01a"[..], &default_opt()].concat();
    assert_eq!(
        PacketServer::new().send_packet(&query_with_additional(1, &non_root_opt)).unwrap().message.rcode,
        1
    );
}

/// §6.1.1: a response, even an error, has an OPT record if and only if the query has one.
#[test]
fn s6_1_1_response_has_opt_only_if_the_query_does() {
    for (name, qtype, rcode) in [
        (ZONE, "SOA", 0),
        ("nothing.live.example.com.", "A", 3),
        ("example.org.", "A", 5),
        ("live.example.com.", "TYPE128", 4),
        ("play.live.example.com.", "A", 0),
        ("sub.live.example.com.", "A", 0),
    ] {
        let (without_opt, with_opt) = (
            PacketServer::new().query(name, qtype),
            PacketServer::new().send_packet(&encode_edns_query(name, qtype, &default_opt())).unwrap(),
        );
        assert_eq!(
            (without_opt.message.rcode, without_opt.message.opt.is_some()),
            (rcode, false),
            "{name} {qtype}"
        );
        assert_eq!((with_opt.message.rcode, with_opt.message.opt.is_some()), (rcode, true), "{name} {qtype}");
    }
}

/// §6.1.2: options that extend past the end of RDATA are malformed.
#[test]
fn s6_1_2_options_beyond_the_end_are_formerr() {
    for options in [&b"\0"[..], b"\0\x03", b"\0\x03\0", b"\0\x03\0\x01", b"\0\x03\xff\xff"] {
        let mut opt = default_opt();
        opt[10] = options.len() as u8;
        let response = PacketServer::new()
            .send_packet(&encode_edns_query(ZONE, "SOA", &[&opt[..], options].concat()))
            .unwrap();
        assert_eq!(response.message.rcode, 1, "{options:x?}");
        assert!(response.message.opt.is_some());
    }
}

/// §6.1.2: an attacker may repeat an option many times (CVE-2018-5744). NSID is answered only once.
#[test]
fn s6_1_2_a_repeated_option_is_answered_once() {
    let options = vec![(3, &b""[..]); 20];
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0, &options)))
        .unwrap();
    assert_eq!(response.options, [(3, b"ns1".to_vec())]);
}

/// §6.1.3: the OPT record holds the upper bits of the RCODE. They are ignored in a query.
#[test]
fn s6_1_3_extended_rcodes() {
    let badvers = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 7, 0, &[])))
        .unwrap();
    assert_eq!((badvers.bytes[3] & 0xf, badvers.message.rcode), (0, 16));
    let mut opt_with_rcode = default_opt();
    opt_with_rcode[5] = 0xff;
    assert_eq!(
        PacketServer::new()
            .send_packet(&encode_edns_query(ZONE, "SOA", &opt_with_rcode))
            .unwrap()
            .message
            .rcode,
        0
    );
}

/// §6.2.3: a payload size below 512 is treated as 512.
#[test]
fn s6_2_3_less_than_512_means_512() {
    let lines = format!("long TXT \"{}\" \"{}\"\n", "x".repeat(200), "y".repeat(200));
    for payload in [0, 1, 511, 512] {
        let response = PacketServer::with_records(&lines)
            .send_packet(&encode_edns_query("long.live.example.com.", "TXT", &encode_opt(payload, 0, 0, &[])))
            .unwrap();
        assert!(!response.message.has_flag("tc") && response.message.answer.len() == 1, "{payload}");
    }
}

/// §6.2.5, §4.3: a datagram exceeds neither the client's payload size nor ours. Without EDNS, the limit is
/// 512 bytes.
#[test]
fn s6_2_5_no_answer_is_longer_than_allowed() {
    let lines: String = (0..40).map(|index| format!("long A 10.0.0.{index}\n")).collect();
    let lines: String = lines
        + &(0..60).map(|index| format!("longer TXT \"{index} {}\"\n", "x".repeat(99))).collect::<String>();
    let mut server = PacketServer::with_records(&lines);
    for name in ["long.live.example.com.", "longer.live.example.com."] {
        for qtype in ["A", "TXT"] {
            let response = server.query(name, qtype);
            assert!(response.bytes.len() <= 512);
            for payload in [512, 700, 1232, 4096, 65_535] {
                let response = server
                    .send_packet(&encode_edns_query(name, qtype, &encode_opt(payload, 0, 0, &[])))
                    .unwrap();
                assert!(response.bytes.len() <= usize::from(payload.min(1232)));
            }
        }
    }
}

/// §6.2.3: answers contain our payload size.
#[test]
fn s6_2_3_our_payload_size_is_advertised() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(4096, 0, 0, &[])))
        .unwrap();
    let opt = response.bytes.len() - 11;
    assert_eq!(response.bytes[opt + 3..opt + 5], 1232u16.to_be_bytes());
}

/// RFC 5001 §2.1: NSID is answered regardless of what the query's option contains (Knot #774).
#[test]
fn nsid_is_returned_regardless_of_option_content() {
    for payload in [&b""[..], b"x", &[0; 300]] {
        let response = PacketServer::new()
            .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0, &[(3, payload)])))
            .unwrap();
        assert_eq!(response.edns_option(3), Some(&b"ns1"[..]));
    }
}
