//! Tests transaction signatures (TSIG, RFC 8945). The tests have their own signing code, which is checked
//! against dnspython's output.

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Sha256, Sha512};

use crate::support::message::ParsedRecord;
use crate::support::packet_server::{
    NOW_SECS, PacketServer, RawResponse, TSIG_SECRET, default_opt, encode_edns_query, encode_header,
    encode_name, encode_opt, encode_query, encode_question,
};

const ZONE: &str = "live.example.com.";
const BADSIG: u16 = 16;
const BADKEY: u16 = 17;
const BADTIME: u16 = 18;
const BADTRUNC: u16 = 22;
const FORMERR: u16 = 1;
const NOTAUTH: u16 = 9;
/// `dns.message.make_query("live.example.com.",
/// "SOA")`, signed by dnspython at `NOW_SECS` with the key `test` (hmac-sha256).
const DNSPYTHON_SHA256_QUERY: &str = "abcd00000001000000000001046c697665076578616d706c6503636f6d000006000104746573740000fa00ff00000000003d0b686d61632d7368613235360000006b49d200012c002057ed7a0076501a7b267cbe3955cf490991c13dec7fca5c82ff1702c0af1c8800abcd00000000";
/// The same query, signed with the key `wide` (hmac-sha512).
const DNSPYTHON_SHA512_QUERY: &str = "abcd00000001000000000001046c697665076578616d706c6503636f6d000006000104776964650000fa00ff00000000005d0b686d61632d7368613531320000006b49d200012c0040f3eb35046bba024bfcfe1ab9597bfd114c3edfd1d04a0087d30fbd227d1c0127047e6c611d3bdbb0783c67e74c1ce02ff1ec06f34c563af93bb14f3f2f5b2becabcd00000000";

fn decode_hex(hex: &str) -> Vec<u8> {
    (0..hex.len())
        .step_by(2)
        .map(|offset| u8::from_str_radix(&hex[offset..offset + 2], 16).unwrap())
        .collect()
}

/// The fields of a TSIG record, and the secret to sign it with.
#[derive(Clone)]
struct TsigParams {
    key: String,
    secret: Vec<u8>,
    time_secs: u64,
    fudge_secs: u16,
    /// The MAC is truncated to this many bytes.
    mac_len: usize,
    error: u16,
    other_data: Vec<u8>,
}

impl TsigParams {
    /// Returns parameters that produce a valid signature with the key `test`.
    fn new_valid() -> TsigParams {
        TsigParams {
            key: "test.".into(),
            secret: TSIG_SECRET.into(),
            time_secs: NOW_SECS,
            fudge_secs: 300,
            mac_len: usize::MAX,
            error: 0,
            other_data: Vec::new(),
        }
    }

    fn algorithm_name(&self) -> Vec<u8> {
        encode_name(if self.key == "wide." { "hmac-sha512." } else { "hmac-sha256." })
    }

    fn encode_timers(&self) -> Vec<u8> {
        [&self.time_secs.to_be_bytes()[2..], &self.fudge_secs.to_be_bytes()].concat()
    }

    /// Computes the MAC over `prior_mac`, a message without its TSIG record, and the TSIG variables or only
    /// the timers (§4.3).
    fn compute_mac(&self, prior_mac: Option<&[u8]>, message: &[u8], timers_only: bool) -> Vec<u8> {
        let prior_mac =
            prior_mac.map(|mac| [&(mac.len() as u16).to_be_bytes()[..], mac].concat()).unwrap_or_default();
        let len = (self.other_data.len() as u16).to_be_bytes();
        let variables: &[&[u8]] = &[
            &encode_name(&self.key),
            &[0, 255, 0, 0, 0, 0],
            &self.algorithm_name(),
            &self.encode_timers(),
            &self.error.to_be_bytes(),
            &len,
            &self.other_data,
        ];
        let variables = if timers_only { self.encode_timers() } else { variables.concat() };
        let input = [&prior_mac[..], message, &variables].concat();
        if self.key == "wide." {
            let mut mac = Hmac::<Sha512>::new_from_slice(&self.secret).unwrap();
            mac.update(&input);
            mac.finalize().into_bytes().to_vec()
        } else {
            let mut mac = Hmac::<Sha256>::new_from_slice(&self.secret).unwrap();
            mac.update(&input);
            mac.finalize().into_bytes().to_vec()
        }
    }

    /// Returns the message with a TSIG record appended, and the MAC.
    fn sign(&self, message: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut mac = self.compute_mac(None, message, false);
        mac.resize(self.mac_len.min(mac.len()), 0);
        let rdata: &[&[u8]] = &[
            &self.algorithm_name(),
            &self.encode_timers(),
            &(mac.len() as u16).to_be_bytes(),
            &mac,
            &message[..2],
            &self.error.to_be_bytes(),
            &(self.other_data.len() as u16).to_be_bytes(),
            &self.other_data,
        ];
        let rdata = rdata.concat();
        let record: &[&[u8]] = &[
            &encode_name(&self.key),
            &[0, 250, 0, 255, 0, 0, 0, 0],
            &(rdata.len() as u16).to_be_bytes(),
            &rdata,
        ];
        let mut signed = [message, &record.concat()].concat();
        let count = u16::from_be_bytes([signed[10], signed[11]]) + 1;
        signed[10..12].copy_from_slice(&count.to_be_bytes());
        (signed, mac)
    }
}

/// The parsed TSIG record of a response.
#[derive(Debug)]
struct ParsedTsig {
    /// The response without its TSIG record.
    message: Vec<u8>,
    time_secs: u64,
    mac: Vec<u8>,
    original_id: [u8; 2],
    error: u16,
    other_data: Vec<u8>,
}

fn parse_tsig(response: &RawResponse) -> Option<ParsedTsig> {
    let rr: &ParsedRecord = response.message.additional.iter().find(|rr| rr.rtype == 250)?;
    assert_eq!((rr.class, rr.ttl_secs), (255, 0), "§4.2");
    let algorithm = rr.rdata.iter().position(|byte| *byte == 0).unwrap() + 1;
    let rest = &rr.rdata[algorithm..];
    let read_u16 = |offset: usize| usize::from(u16::from_be_bytes([rest[offset], rest[offset + 1]]));
    let mac_len = read_u16(8);
    let mac_end = 10 + mac_len;
    let other = rest[mac_end + 6..].to_vec();
    assert_eq!(other.len(), read_u16(mac_end + 4));
    let len = rr.owner.len() + 10 + rr.rdata.len();
    // §5.3: TSIG is the last record.
    let mut message = response.bytes[..response.bytes.len() - len].to_vec();
    let count = u16::from_be_bytes([message[10], message[11]]) - 1;
    message[10..12].copy_from_slice(&count.to_be_bytes());
    Some(ParsedTsig {
        message,
        time_secs: rest[..6].iter().fold(0, |time, byte| time << 8 | u64::from(*byte)),
        mac: rest[10..mac_end].to_vec(),
        original_id: [rest[mac_end], rest[mac_end + 1]],
        error: read_u16(mac_end + 2) as u16,
        other_data: other,
    })
}

/// Sends a signed SOA query. Returns the response, its TSIG record, and the query's MAC.
fn send_signed_query(signature: &TsigParams) -> (RawResponse, Option<ParsedTsig>, Vec<u8>) {
    let (packet, mac) = signature.sign(&encode_query(ZONE, "SOA"));
    let response = PacketServer::new().send_packet(&packet).unwrap();
    let parsed = parse_tsig(&response);
    (response, parsed, mac)
}

/// Signatures made by dnspython are accepted, and the tests' own signatures match them.
#[test]
fn signatures_from_dnspython_are_accepted() {
    for (key, reference_hex) in [("test.", DNSPYTHON_SHA256_QUERY), ("wide.", DNSPYTHON_SHA512_QUERY)] {
        let signature = TsigParams { key: key.into(), ..TsigParams::new_valid() };
        assert_eq!(signature.sign(&encode_query(ZONE, "SOA")).0, decode_hex(reference_hex), "{key}");
        let response = PacketServer::new().send_packet(&decode_hex(reference_hex)).unwrap();
        assert_eq!((response.message.rcode, response.answer_types()), (0, vec![6]), "{key}");
    }
}

/// §5.3: the response to a validly signed query is signed with the query's key and ID. Its MAC covers the
/// query's MAC, the response and our time.
#[test]
fn s5_3_the_answer_is_signed() {
    for key in ["test.", "wide."] {
        let signature = TsigParams { key: key.into(), ..TsigParams::new_valid() };
        let (response, parsed, mac) = send_signed_query(&signature);
        let parsed = parsed.unwrap();
        assert_eq!(
            (response.message.rcode, parsed.error, parsed.original_id, parsed.time_secs),
            (0, 0, [0xab, 0xcd], NOW_SECS)
        );
        assert_eq!(parsed.mac, signature.compute_mac(Some(&mac), &parsed.message, false), "{key}");
    }
}

/// §5.3: error responses to correctly signed queries are signed, too: NXDOMAIN, REFUSED, BADVERS, a referral,
/// FORMERR.
#[test]
fn s5_3_every_kind_of_response_is_signed() {
    let badvers = encode_edns_query(ZONE, "A", &[0, 0, 41, 4, 208, 0, 7, 0, 0, 0, 0]);
    for packet in [
        encode_query("nothing.live.example.com.", "A"),
        encode_query("example.org.", "A"),
        encode_query("sub.live.example.com.", "A"),
        encode_query("play.live.example.com.", "A"),
        encode_edns_query(ZONE, "SOA", &default_opt()),
        badvers,
        [encode_header(0x2800, [1, 0, 0, 0]), encode_question(ZONE, "SOA", 1)].concat(),
    ] {
        let (signed, mac) = TsigParams::new_valid().sign(&packet);
        let response = PacketServer::new().send_packet(&signed).unwrap();
        let parsed = parse_tsig(&response).unwrap_or_else(|| panic!("{}", response.message));
        assert_eq!(
            parsed.mac,
            TsigParams::new_valid().compute_mac(Some(&mac), &parsed.message, false),
            "{}",
            response.message
        );
    }
}

/// §5.2.1: an unknown key name or algorithm gets an unsigned NOTAUTH with BADKEY.
#[test]
fn s5_2_1_badkey() {
    let wrong_algorithm = decode_hex(&DNSPYTHON_SHA512_QUERY.replace("0477696465", "0474657374"));
    let (unknown, _) =
        TsigParams { key: "nobody.".into(), ..TsigParams::new_valid() }.sign(&encode_query(ZONE, "SOA"));
    for packet in [wrong_algorithm, unknown] {
        let response = PacketServer::new().send_packet(&packet).unwrap();
        let parsed = parse_tsig(&response).unwrap();
        assert_eq!(
            (response.message.rcode, parsed.error, parsed.mac.len(), response.answer_types().len()),
            (NOTAUTH, BADKEY, 0, 0)
        );
    }
}

/// §5.2.2: a wrong MAC gets an unsigned NOTAUTH with BADSIG.
#[test]
fn s5_2_2_badsig() {
    let (response, parsed, _) =
        send_signed_query(&TsigParams { secret: b"another".into(), ..TsigParams::new_valid() });
    let parsed = parsed.unwrap();
    assert_eq!(
        (response.message.rcode, parsed.error, parsed.mac.len(), response.answer_types().len()),
        (NOTAUTH, BADSIG, 0, 0)
    );
    let (packet, _) = TsigParams::new_valid().sign(&encode_query(ZONE, "SOA"));
    for offset in [2, 13, packet.len() - 8, packet.len() - 20, packet.len() - 44] {
        let mut packet = packet.clone();
        packet[offset] ^= 1;
        let response = PacketServer::new().send_packet(&packet).unwrap();
        assert_eq!(
            parse_tsig(&response).map(|parsed| parsed.error),
            Some(BADSIG),
            "{offset}: {}",
            response.message
        );
    }
    // §5.3.1, RFC 2845 §4.3: the header's ID is not signed, since a forwarder may change it.
    let mut forwarded = packet;
    forwarded[0] ^= 0xff;
    assert_eq!(PacketServer::new().send_packet(&forwarded).unwrap().answer_types(), [6]);
}

/// §5.2.3: a time too far from ours gets a signed NOTAUTH with BADTIME and our time.
#[test]
fn s5_2_3_badtime() {
    for (time_secs, error) in [
        (NOW_SECS - 300, 0),
        (NOW_SECS + 300, 0),
        (NOW_SECS - 301, BADTIME),
        (NOW_SECS + 301, BADTIME),
        (0, BADTIME),
    ] {
        let (response, parsed, mac) = send_signed_query(&TsigParams { time_secs, ..TsigParams::new_valid() });
        let parsed = parsed.unwrap();
        assert_eq!(parsed.error, error, "{time_secs}");
        if error == BADTIME {
            assert_eq!(
                (response.message.rcode, parsed.time_secs, &parsed.other_data[..]),
                (NOTAUTH, time_secs, &NOW_SECS.to_be_bytes()[2..])
            );
            let signature = TsigParams {
                time_secs,
                error,
                other_data: parsed.other_data.clone(),
                ..TsigParams::new_valid()
            };
            assert_eq!(parsed.mac, signature.compute_mac(Some(&mac), &parsed.message, false));
        }
    }
}

/// §5.2.2.1: a MAC that is too long, or truncated to less than half or to less than 10 bytes, gets FORMERR.
/// §5.2.4: by our policy, any other truncated MAC gets BADTRUNC.
#[test]
fn s5_2_4_truncated_macs() {
    for mac_len in 0..32 {
        let (response, parsed, mac) = send_signed_query(&TsigParams { mac_len, ..TsigParams::new_valid() });
        if mac_len < 16 {
            assert_eq!((response.message.rcode, parsed.is_none()), (FORMERR, true), "{mac_len}");
        } else {
            let parsed = parsed.unwrap();
            assert_eq!((response.message.rcode, parsed.error), (NOTAUTH, BADTRUNC), "{mac_len}");
            let signature = TsigParams { error: BADTRUNC, ..TsigParams::new_valid() };
            assert_eq!(parsed.mac, signature.compute_mac(Some(&mac), &parsed.message, false), "{mac_len}");
        }
    }
}

/// §5.1: TSIG must be the last record of the additional section and the only TSIG, with class ANY and TTL 0.
/// Otherwise the query gets FORMERR.
#[test]
fn s5_1_misplaced_or_malformed_tsig_is_formerr() {
    let good = TsigParams::new_valid();
    let (packet, _) = good.sign(&encode_query(ZONE, "SOA"));
    let record = packet[encode_query(ZONE, "SOA").len()..].to_vec();
    let assert_formerr = |packet: Vec<u8>, description: &str| {
        let response = PacketServer::new().send_packet(&packet).unwrap();
        assert_eq!(
            (response.message.rcode, parse_tsig(&response).is_none()),
            (FORMERR, true),
            "{description}"
        );
    };
    let build_packet = |counts: [u16; 4], parts: &[&[u8]]| {
        [&encode_header(0, counts), &encode_question(ZONE, "SOA", 1), &parts.concat()[..]].concat()
    };
    assert_formerr(build_packet([1, 0, 0, 2], &[&record, &default_opt()]), "followed by an OPT record");
    assert_formerr(build_packet([1, 0, 0, 2], &[&record, &record]), "two TSIG records");
    assert_formerr(build_packet([1, 1, 0, 0], &[&record]), "in the answer section");
    assert_formerr(build_packet([1, 0, 1, 0], &[&record]), "in the authority section");
    let class = encode_name("test.").len() + 2;
    for (offset, description) in [(class + 1, "class"), (class + 2, "TTL")] {
        let mut other = record.clone();
        other[offset] ^= 1;
        assert_formerr(build_packet([1, 0, 0, 1], &[&other]), description);
    }
    for cut in 1..record.len() {
        let response =
            PacketServer::new().send_packet(&build_packet([1, 0, 0, 1], &[&record[..cut]])).unwrap();
        assert_eq!(response.message.rcode, FORMERR, "cut to {cut}");
    }
}

/// §4.2, CVE-2020-8617: an error field in a query has no effect.
#[test]
fn error_field_in_a_query_is_ignored() {
    for error in [BADSIG, BADKEY, BADTIME, BADTRUNC, 0xffff] {
        for secret in [TSIG_SECRET, b"another"] {
            let (response, parsed, _) = send_signed_query(&TsigParams {
                error,
                secret: secret.into(),
                other_data: vec![1; 6],
                ..TsigParams::new_valid()
            });
            assert_eq!(parsed.unwrap().error, if secret == TSIG_SECRET { 0 } else { BADSIG });
            assert!([0, NOTAUTH].contains(&response.message.rcode));
        }
    }
}

/// A signed response never exceeds the size limit. It is truncated, with TC set.
#[test]
fn a_signed_answer_is_no_longer_than_allowed() {
    let lines: String = (0..40).map(|index| format!("many A 192.0.2.{index}\n")).collect();
    for count in 20..40 {
        let lines: String = lines.split_inclusive('\n').take(count).collect();
        let (packet, _) = TsigParams::new_valid().sign(&encode_query("many.live.example.com.", "A"));
        let response = PacketServer::with_records(&lines).send_packet(&packet).unwrap();
        assert!(response.bytes.len() <= 512, "{count}");
        assert!(
            parse_tsig(&response).is_some()
                && (response.message.has_flag("tc") == response.message.answer.is_empty()),
            "{count}"
        );
    }
}

/// §5.3.1: every message of a transfer is signed. After the first, the MAC includes the previous MAC and only
/// the timers.
#[test]
fn s5_3_1_every_message_of_a_transfer_is_signed() {
    let mut server = PacketServer::with_records(
        &(0..4000).map(|index| format!("n{index} TXT \"{index}\"\n")).collect::<String>(),
    )
    .over_tcp();
    let (packet, mut prior_mac) = TsigParams::new_valid().sign(&encode_query(ZONE, "AXFR"));
    let mut transfer = server.start_transfer(&packet);
    let mut buf = vec![0; 65_535];
    let mut count = 0;
    while let Some(len) = transfer.write_next_message(&mut buf, NOW_SECS) {
        let parsed = parse_tsig(&RawResponse::parse(&buf[..len])).unwrap();
        assert_eq!(
            parsed.mac,
            TsigParams::new_valid().compute_mac(Some(&prior_mac), &parsed.message, count > 0),
            "message {count}"
        );
        prior_mac = parsed.mac;
        count += 1;
    }
    assert!(count > 3, "{count}");
}

/// The longest key name gets BADKEY. A correct MAC under the wrong name gets BADKEY, or BADSIG if that name
/// is also a key (CVE-2017-11104).
#[test]
fn s5_2_1_key_names() {
    let long = format!("{}.{}.{}.{}.", "a".repeat(63), "b".repeat(63), "c".repeat(63), "d".repeat(61));
    assert_eq!(encode_name(&long).len(), 255);
    let (response, parsed, _) = send_signed_query(&TsigParams { key: long, ..TsigParams::new_valid() });
    assert_eq!((response.message.rcode, parsed.unwrap().error), (NOTAUTH, BADKEY));
    let (packet, _) = TsigParams::new_valid().sign(&encode_query(ZONE, "SOA"));
    let error_with_key_name = |to: &[u8; 4]| {
        let mut packet = packet.clone();
        let offset = packet.windows(4).rposition(|bytes| bytes == b"test").unwrap();
        packet[offset..offset + 4].copy_from_slice(to);
        parse_tsig(&PacketServer::new().send_packet(&packet).unwrap()).unwrap().error
    };
    assert_eq!(
        (error_with_key_name(b"none"), error_with_key_name(b"wide"), error_with_key_name(b"TEST")),
        (BADKEY, BADKEY, 0),
        "§4.2: key names are case-insensitive"
    );
}

/// Unknown key names may be long. A TSIG record that does not fit is omitted. This used to panic or exceed
/// 512 bytes.
#[test]
fn tsig_with_a_long_unknown_key_name_fits_or_is_omitted() {
    let label = |letter: char, len: usize| letter.to_string().repeat(len);
    let long = |letter: char| {
        format!("{}.{}.{}.{}.", label(letter, 63), label('b', 63), label('c', 63), label('d', 61))
    };
    let options: [&[(u16, &[u8])]; 4] = [
        &[],
        &[(10, &[7; 8])],
        &[(3, &[])],
        &[(3, &[]), (10, &[7; 8]), (19, &[]), (8, &[0, 1, 24, 0, 11, 0, 7])],
    ];
    for key in ["a.", &long('a'), "test."] {
        for owner in ["a.", &long('q'), "live.example.com."] {
            for payload in [512, 700, 1232] {
                for options in options {
                    let plain = encode_edns_query(owner, "SOA", &encode_opt(payload, 0, 0, options));
                    for packet in [plain, encode_query(owner, "SOA")] {
                        let max_len = if packet[11] == 0 { 512 } else { usize::from(payload) };
                        let (signed, _) =
                            TsigParams { key: key.into(), secret: b"x".into(), ..TsigParams::new_valid() }
                                .sign(&packet);
                        let response = PacketServer::new().send_packet(&signed).unwrap();
                        assert!(response.bytes.len() <= max_len, "{} bytes", response.bytes.len());
                        assert_eq!(response.message.rcode, NOTAUTH);
                    }
                }
            }
        }
    }
}

/// §4.3.2: a forwarder may change the header's ID, so signatures of queries and responses use the original
/// ID.
#[test]
fn s4_3_2_the_answer_is_signed_under_the_original_id() {
    let (mut packet, mac) = TsigParams::new_valid().sign(&encode_query(ZONE, "SOA"));
    packet[..2].copy_from_slice(&[0x11, 0x11]);
    let response = PacketServer::new().send_packet(&packet).unwrap();
    let mut parsed = parse_tsig(&response).unwrap();
    assert_eq!((&parsed.message[..2], parsed.original_id), (&[0x11, 0x11][..], [0xab, 0xcd]));
    parsed.message[..2].copy_from_slice(&parsed.original_id);
    assert_eq!(parsed.mac, TsigParams::new_valid().compute_mac(Some(&mac), &parsed.message, false));
}
