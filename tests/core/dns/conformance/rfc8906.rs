//! Tests the responses that RFC 8906 §8 requires of an authoritative server, and the RFC's other applicable
//! rules.

use crate::support::packet_server::{
    PacketServer, default_opt, encode_edns_query, encode_header, encode_name, encode_opt, encode_query,
    encode_question,
};

const ZONE: &str = "live.example.com.";

/// §8.1.1, §3.2.1: the server answers for its zone with AA.
#[test]
fn s8_1_1_the_server_is_configured_for_the_zone() {
    let soa = PacketServer::new().query(ZONE, "SOA");
    assert_eq!(soa.answer_types(), [6]);
    assert!(soa.message.has_flag("aa") && !soa.message.has_flag("ra"));
    assert_eq!(soa.message.question, Some((encode_name(ZONE), 6, 1)));
    assert!(soa.message.opt.is_none(), "a query without OPT gets no OPT");
}

/// §8.1.2: an unknown type is NOERROR without data.
#[test]
fn s8_1_2_an_unknown_type_is_nodata() {
    let response = PacketServer::new().query(ZONE, "TYPE1000");
    assert_eq!(response.rcode_and_counts(), (0, 0, 1, 0));
    assert!(response.message.has_flag("aa") && response.message.opt.is_none());
}

/// §8.1.3.1 to §8.1.3.4: CD, AD, the reserved bit and RD do not change the answer. Only CD and RD are echoed.
#[test]
fn s8_1_3_header_bits_do_not_change_the_answer() {
    for (flags, echoed) in [(0x0010, Some("cd")), (0x0020, None), (0x0040, None), (0x0100, Some("rd"))] {
        let packet = [encode_header(flags, [1, 0, 0, 0]), encode_question(ZONE, "SOA", 1)].concat();
        let response = PacketServer::new().send_packet(&packet).unwrap();
        assert_eq!((response.message.rcode, response.answer_types()), (0, vec![6]), "{flags:#x}");
        let mut flags: Vec<_> = response.message.flags.iter().copied().collect();
        flags.retain(|flag| *flag != "aa");
        assert_eq!(flags, echoed.into_iter().collect::<Vec<_>>());
        assert_eq!(response.bytes[3] & 0x40, 0, "Z is 0");
    }
}

/// §8.1.4: an unknown opcode gets NOTIMP without AA, and the opcode is echoed.
#[test]
fn s8_1_4_unknown_opcodes_are_notimp() {
    for opcode in [1, 2, 3, 6, 15] {
        for packet in [
            encode_header(opcode << 11, [0; 4]),
            [encode_header(opcode << 11, [1, 0, 0, 0]), encode_question(ZONE, "SOA", 1)].concat(),
        ] {
            let response = PacketServer::new().send_packet(&packet).unwrap();
            assert_eq!(response.rcode_and_counts(), (4, 0, 0, 0), "{opcode}");
            assert_eq!(u16::from(response.bytes[2] >> 3 & 0xf), opcode);
            assert!(!response.message.has_flag("aa"));
        }
    }
}

/// §3.1.4: NOTIFY and UPDATE are NOTIMP, in any class and with any data (CVE-2016-9131).
#[test]
fn s3_1_4_notify_and_update_are_notimp() {
    for opcode in [4, 5] {
        for class in [1, 3, 254, 255] {
            let soa = [&encode_question(ZONE, "SOA", class)[..], &[0, 0, 0, 0, 0, 0]].concat();
            let packet = [
                encode_header(opcode << 11 | 0x0400, [1, 1, 0, 0]),
                encode_question(ZONE, "SOA", class),
                soa,
            ]
            .concat();
            assert_eq!(
                PacketServer::new().send_packet(&packet).unwrap().rcode_and_counts(),
                (4, 0, 0, 0),
                "{opcode} {class}"
            );
        }
    }
}

/// §8.1.5: TCP and UDP get the same response.
#[test]
fn s8_1_5_tcp_answers_the_same() {
    let packet = encode_query(ZONE, "SOA");
    assert_eq!(
        PacketServer::new().send_packet(&packet).unwrap().bytes,
        PacketServer::new().over_tcp().send_packet(&packet).unwrap().bytes
    );
}

/// §8.2.1: minimal EDNS is answered with EDNS 0.
#[test]
fn s8_2_1_minimal_edns() {
    let response = PacketServer::new().send_packet(&encode_edns_query(ZONE, "SOA", &default_opt())).unwrap();
    let opt = response.message.opt.unwrap();
    assert_eq!((response.answer_types(), opt.version, opt.dnssec_ok), (vec![6], 0, false));
    assert!(response.options.is_empty());
}

/// §8.2.2: an unknown EDNS version gets BADVERS with our version and no answer.
#[test]
fn s8_2_2_version_negotiation() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 1, 0, &[])))
        .unwrap();
    assert_eq!(response.rcode_and_counts(), (16, 0, 0, 0));
    assert_eq!(response.message.opt.unwrap().version, 0);
    assert!(!response.message.has_flag("aa"));
}

/// §8.2.3: an unknown option is ignored and not echoed.
#[test]
fn s8_2_3_unknown_options() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0, &[(100, b""), (65001, b"x")])))
        .unwrap();
    assert_eq!((response.answer_types(), response.message.opt.unwrap().version), (vec![6], 0));
    assert!(response.options.is_empty());
}

/// §8.2.4: unknown flags are ignored and not echoed.
#[test]
fn s8_2_4_unknown_flags() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0x0040, &[])))
        .unwrap();
    assert_eq!((response.answer_types(), response.message.opt.unwrap().version), (vec![6], 0));
    let opt = response.bytes.len() - 11;
    assert_eq!(response.bytes[opt + 7..opt + 9], [0, 0], "Z is 0");
}

/// §8.2.5: an unknown version with unknown flags gets BADVERS without the flags.
#[test]
fn s8_2_5_version_negotiation_with_unknown_flags() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 1, 0x0040, &[])))
        .unwrap();
    assert_eq!((response.rcode_and_counts(), response.message.opt.unwrap().version), ((16, 0, 0, 0), 0));
    assert_eq!(response.bytes[response.bytes.len() - 4..][..2], [0, 0]);
}

/// §8.2.6: an unknown version with unknown options gets BADVERS without the options.
#[test]
fn s8_2_6_version_negotiation_with_unknown_options() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 1, 0, &[(100, b"")])))
        .unwrap();
    assert_eq!((response.rcode_and_counts(), response.message.opt.unwrap().version), ((16, 0, 0, 0), 0));
    assert!(response.options.is_empty());
}

/// §8.2.7: a truncated response has TC set and an OPT record.
#[test]
fn s8_2_7_truncated_answers_have_opt() {
    let lines: String = (0..60).map(|at| format!("long TXT \"{at} {}\"\n", "x".repeat(60))).collect();
    let response = PacketServer::with_records(&lines)
        .send_packet(&encode_edns_query("long.live.example.com.", "TXT", &encode_opt(512, 0, 0, &[])))
        .unwrap();
    assert!(response.message.has_flag("tc") && response.bytes.len() <= 512);
    assert_eq!(response.message.opt.unwrap().version, 0);
}

/// §8.2.8: DO is echoed (RFC 3225 §3).
#[test]
fn s8_2_8_do_bit_is_echoed() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0x8000, &[])))
        .unwrap();
    assert!(response.message.opt.unwrap().dnssec_ok);
    assert_eq!(response.answer_types(), [6]);
}

/// §8.2.9: an unknown version with DO gets BADVERS with DO.
#[test]
fn s8_2_9_version_negotiation_with_do() {
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 1, 0x8000, &[])))
        .unwrap();
    let opt = response.message.opt.unwrap();
    assert_eq!((response.rcode_and_counts(), opt.version, opt.dnssec_ok), ((16, 0, 0, 0), 0, true));
}

/// §8.2.10: NSID, Client Subnet and COOKIE in one query are all answered.
#[test]
fn s8_2_10_several_defined_options() {
    let options: [(u16, &[u8]); 4] =
        [(3, b""), (8, b"\0\x01\0\0"), (9, b""), (10, b"\x01\x02\x03\x04\x05\x06\x07\x08")];
    let response = PacketServer::new()
        .send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(4096, 0, 0, &options)))
        .unwrap();
    assert_eq!(response.answer_types(), [6]);
    assert_eq!(response.edns_option(3), Some(&b"ns1"[..]));
    assert_eq!(response.edns_option(8), Some(&b"\0\x01\0\0"[..]));
    assert_eq!(response.edns_option(10).map(<[u8]>::len), Some(24));
    assert_eq!(response.options.len(), 3, "only secondaries answer the EXPIRE option");
}

/// §3.1.2, §3.1.5: the only messages that get no response are responses (QR=1) and anything shorter than a
/// header.
#[test]
fn s3_only_non_queries_are_dropped() {
    let mut packet = encode_query(ZONE, "SOA");
    packet[2] |= 0x80;
    assert!(
        PacketServer::new().send_packet(&packet).is_none(),
        "answering a response could cause a loop between two servers"
    );
    for len in 0..12 {
        assert!(PacketServer::new().send_packet(&encode_query(ZONE, "SOA")[..len]).is_none());
    }
    assert_eq!(PacketServer::new().send_packet(&encode_query(ZONE, "SOA")[..12]).unwrap().message.rcode, 1);
}

/// §4, RFC 9619: a QDCOUNT above 1 gets FORMERR. So does 0, unless the query requests a cookie
/// (RFC 7873 §5.4).
#[test]
fn s4_qdcount_must_be_one() {
    for count in [0, 2, 3, 0xffff] {
        let packet = [
            encode_header(0, [count, 0, 0, 0]),
            encode_question(ZONE, "SOA", 1),
            encode_question(ZONE, "NS", 1),
        ]
        .concat();
        let response = PacketServer::new().send_packet(&packet).unwrap();
        assert_eq!(response.rcode_and_counts(), (1, 0, 0, 0), "{count}");
        assert!(response.message.question.is_none());
    }
    assert_eq!(
        PacketServer::new().send_packet(&encode_header(0, [0; 4])).unwrap().rcode_and_counts(),
        (1, 0, 0, 0)
    );
}

/// §3.2.2: classes that are not served are REFUSED; meta types get a specific error.
#[test]
fn s3_2_2_other_classes_are_refused() {
    for class in [0, 2, 4, 254, 255, 1000] {
        let packet = [encode_header(0, [1, 0, 0, 0]), encode_question(ZONE, "SOA", class)].concat();
        assert_eq!(
            PacketServer::new().send_packet(&packet).unwrap().rcode_and_counts(),
            (5, 0, 0, 0),
            "{class}"
        );
    }
    for (qtype, rcode) in [("TYPE41", 1), ("TYPE128", 4), ("TYPE249", 4), ("TYPE250", 4), ("TYPE253", 4)] {
        assert_eq!(PacketServer::new().query(ZONE, qtype).rcode_and_counts(), (rcode, 0, 0, 0), "{qtype}");
    }
}

/// Malformed queries get FORMERR, with as much of the question as could be parsed.
#[test]
fn malformed_queries_get_formerr() {
    let valid = encode_query(ZONE, "SOA");
    let packets: &[(&str, Vec<u8>)] = &[
        ("a truncated question", valid[..valid.len() - 1].to_vec()),
        ("a byte after the question", [&valid[..], &[0]].concat()),
        ("a pointer in the question", [encode_header(0, [1, 0, 0, 0]), vec![0xc0, 12, 0, 1, 0, 1]].concat()),
        ("a forward pointer", [encode_header(0, [1, 0, 0, 0]), vec![0xc0, 200, 0, 1, 0, 1]].concat()),
        ("a label of kind 0x40", [encode_header(0, [1, 0, 0, 0]), vec![0x41, b'a', 0, 0, 1, 0, 1]].concat()),
        ("a label of kind 0x80", [encode_header(0, [1, 0, 0, 0]), vec![0x81, b'a', 0, 0, 1, 0, 1]].concat()),
        ("a name of 256 bytes", {
            let name =
                [[&[63][..], &[b'a'; 63]].concat().repeat(3), vec![62], vec![b'a'; 62], vec![0]].concat();
            [encode_header(0, [1, 0, 0, 0]), name, vec![0, 1, 0, 1]].concat()
        }),
        ("a missing OPT record", [encode_header(0, [1, 0, 0, 1]), encode_question(ZONE, "SOA", 1)].concat()),
        (
            "300 records",
            [
                encode_header(0, [1, 0, 0, 300]),
                encode_question(ZONE, "SOA", 1),
                [&[0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0][..]; 300].concat(),
            ]
            .concat(),
        ),
    ];
    for (description, packet) in packets {
        let response = PacketServer::new().send_packet(packet).unwrap();
        assert_eq!(response.message.rcode, 1, "{description}");
        assert!(response.bytes.len() <= packet.len().max(12), "{description}: no amplification");
    }
}
