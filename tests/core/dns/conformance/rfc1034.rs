//! Tests the basic answering algorithm (RFC 1034 §4.3.2, RFC 1035).

use crate::support::dns_client::type_number;
use crate::support::packet_server::{
    PacketServer, RawResponse, encode_header, encode_query, encode_question,
};

const SOA: u16 = 6;

/// §4.3.2 step 3a: if name and type match, the response has the records and their additional records.
#[test]
fn s4_3_2_3a_match_includes_additional_records() {
    let response = PacketServer::new().query("live.example.com.", "MX");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["live.example.com. 3600 15"]);
    assert_eq!(
        RawResponse::summarize_section(&response.message.additional),
        ["mail.live.example.com. 3600 1"]
    );
    let response = PacketServer::new().query("live.example.com.", "NS");
    assert_eq!(response.rcode_and_counts(), (0, 2, 0, 2), "A and AAAA of the in-zone nameserver");
    let response = PacketServer::new().query("_s._tcp.live.example.com.", "SRV");
    assert_eq!(
        RawResponse::summarize_section(&response.message.additional),
        ["mail.live.example.com. 3600 1"],
        "RFC 2782"
    );
}

/// §4.3.2 step 3a: if only the name matches, the response is NODATA with the SOA.
#[test]
fn s4_3_2_3a_no_data() {
    let response = PacketServer::new().query("mail.live.example.com.", "TXT");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("aa")), ((0, 0, 1, 0), true));
}

/// §4.3.2 step 3a: a CNAME is followed, and its target may exist, be out of zone, or not exist. The RCODE is
/// that of the last name (RFC 6604 §3).
#[test]
fn s4_3_2_3a_cnames_are_followed() {
    let response = PacketServer::new().query("here.live.example.com.", "A");
    assert_eq!((response.rcode_and_counts(), response.answer_types()), ((0, 2, 0, 0), vec![1, 5]));
    let response = PacketServer::new().query("out.live.example.com.", "A");
    assert_eq!(
        (response.rcode_and_counts(), response.message.has_flag("aa")),
        ((0, 1, 0, 0), true),
        "an out-of-zone target yields only the CNAME"
    );
    let response = PacketServer::new().query("gone.live.example.com.", "A");
    assert_eq!(
        (response.rcode_and_counts(), response.message.has_flag("aa")),
        ((3, 1, 1, 0), true),
        "RFC 6604 §3"
    );
    let response = PacketServer::new().query("here.live.example.com.", "CNAME");
    assert_eq!(response.answer_types(), [5], "a CNAME query returns only the CNAME");
}

/// §3.6.2 ("CNAME loops should be signalled"), §5.2.2: the response to a loop has each record once, and is
/// NOERROR as with other servers.
#[test]
fn s5_2_2_cname_loop_terminates() {
    let response = PacketServer::new().query("one.live.example.com.", "A");
    assert_eq!((response.rcode_and_counts(), response.message.duplicates.len()), ((0, 2, 0, 0), 0));
    let response = PacketServer::with_records("self CNAME self\n").query("self.live.example.com.", "A");
    assert_eq!(response.rcode_and_counts(), (0, 1, 0, 0));
}

/// The length of CNAME chains is limited.
#[test]
fn cname_chain_length_is_limited() {
    let chain = |links: usize| {
        let lines: String = (0..links).map(|index| format!("c{index} CNAME c{}\n", index + 1)).collect();
        PacketServer::with_records(&format!("{lines}c{links} A 192.0.2.1\n"))
            .query("c0.live.example.com.", "A")
    };
    assert_eq!(chain(5).answer_types(), [1, 5, 5, 5, 5, 5]);
    let long = chain(100);
    assert!(!long.answer_types().contains(&1), "{}", long.message);
    assert!((8..40).contains(&long.answer_types().len()), "{}", long.message);
    assert_eq!(long.message.rcode, 0);
}

/// §4.3.2 step 3b: names below a zone cut get a referral with NS and glue, without AA. Other records below
/// the cut are occluded.
#[test]
fn s4_3_2_3b_referrals() {
    for (name, qtype) in
        [("sub", "A"), ("sub", "NS"), ("sub", "SOA"), ("a.b.sub", "TXT"), ("ns.sub", "A"), ("ns.sub", "ANY")]
    {
        let response = PacketServer::with_records("txt.sub TXT occluded\n")
            .query(&format!("{name}.live.example.com."), qtype);
        assert_eq!(
            (response.rcode_and_counts(), response.message.has_flag("aa")),
            ((0, 0, 2, 1), false),
            "{name} {qtype}"
        );
    }
    let response =
        PacketServer::with_records("txt.sub TXT occluded\n").query("txt.sub.live.example.com.", "TXT");
    assert_eq!(response.message.answer.len(), 0, "{}", response.message);
}

/// RFC 4035 §3.1.4.1: the parent zone answers DS queries for a zone cut, whether or not there is a DS record.
#[test]
fn ds_is_answered_above_the_cut() {
    let response = PacketServer::new().query("sub.live.example.com.", "DS");
    assert_eq!((response.rcode_and_counts(), response.message.has_flag("aa")), ((0, 0, 1, 0), true));
    let line = "sub DS 1 13 2 E2D3C916F6DEEAC73294E8268FB5885044A833FC5459588F4A9184CFC41A5766\n";
    let response = PacketServer::with_records(line).query("sub.live.example.com.", "DS");
    assert_eq!((response.answer_types(), response.message.has_flag("aa")), (vec![type_number("DS")], true));
}

/// RFC 8499 §7, RFC 4592 §2.2.2: a name that has descendants but no records exists.
#[test]
fn an_empty_non_terminal_exists() {
    for name in ["b.c", "c", "_tcp"] {
        let response = PacketServer::new().query(&format!("{name}.live.example.com."), "A");
        assert_eq!(response.rcode_and_counts(), (0, 0, 1, 0), "{name}");
    }
    assert_eq!(PacketServer::new().query("x.b.c.live.example.com.", "A").message.rcode, 3);
}

/// §4.3.2 step 2: the closest enclosing zone answers, except that the parent answers for its child's DS.
#[test]
fn s4_3_2_2_closest_enclosing_zone_answers() {
    let mut files = crate::support::packet_server::default_config();
    files.insert(
        "zones/deep.live.example.com.zone",
        "$TTL 60\n@ SOA ns host 9 1 1 1 1\n@ NS ns\nns A 192.0.2.99\n",
    );
    let response = PacketServer::from_config(&files).query("deep.live.example.com.", "SOA");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["deep.live.example.com. 60 6"]);
    let response = PacketServer::from_config(&files).query("x.deep.live.example.com.", "A");
    assert_eq!(RawResponse::summarize_section(&response.message.authority), ["deep.live.example.com. 1 6"]);
    let response = PacketServer::from_config(&files).query("deep.live.example.com.", "DS");
    assert_eq!(RawResponse::summarize_section(&response.message.authority), ["live.example.com. 20 6"]);
}

/// §3.7: names outside our zones get REFUSED, without AA and without an upward referral.
#[test]
fn out_of_zone_name_is_refused() {
    for name in [".", "com.", "example.com.", "live.example.net.", "xlive.example.com."] {
        let response = PacketServer::new().query(name, "A");
        assert_eq!(
            (response.rcode_and_counts(), response.message.has_flag("aa")),
            ((5, 0, 0, 0), false),
            "{name}"
        );
    }
}

/// RFC 1035 §2.3.3, RFC 4343: names are compared case-insensitively and echoed in the query's case (0x20).
/// This includes the owner names of wildcard and service answers.
#[test]
fn s2_3_3_case_is_preserved() {
    for (name, qtype) in [
        ("mAiL.LiVe.eXaMpLe.CoM.", "A"),
        ("PLAY.live.EXAMPLE.com.", "A"),
        ("q.ANY.LIVE.EXAMPLE.COM.", "A"),
        ("NOTHING.live.example.COM.", "TXT"),
        ("HERE.live.example.com.", "A"),
        ("xX.oLd.LIVE.example.com.", "A"),
    ] {
        let packet = encode_query(name, qtype);
        let response = PacketServer::new().send_packet(&packet).unwrap();
        assert_eq!(response.bytes[12..packet.len()], packet[12..], "{name}");
        let first = &response.bytes[packet.len()..];
        let is_dname_first = name.contains("oLd");
        assert!(
            response.message.answer.is_empty() || is_dname_first || first.starts_with(&[0xc0, 12]),
            "{name}"
        );
    }
}

/// RFC 1035 §4.1.4: no resolver compresses the name in a question, so invalid pointers get FORMERR.
#[test]
fn s4_1_4_pointers_in_a_question() {
    for pointer in [[0xc0, 12], [0xc0, 0], [0xc0, 0xff], [0xff, 0xff], [0x40, 1], [0x80, 1]] {
        let packet = [&encode_header(0, [1, 0, 0, 0])[..], &pointer, &[0, 1, 0, 1]].concat();
        assert_eq!(
            PacketServer::new().send_packet(&packet).unwrap().rcode_and_counts(),
            (1, 0, 0, 0),
            "{pointer:02x?}"
        );
    }
}

/// RFC 1035 §3.1: names have at most 255 bytes, and labels at most 63.
#[test]
fn s3_1_the_longest_name() {
    let label = "x".repeat(63);
    let rest = 255 - 64 * 3 - "live.example.com.".len() - 1 - 1;
    let long = format!("{label}.{label}.{label}.{}.live.example.com.", "y".repeat(rest));
    assert_eq!(crate::support::packet_server::encode_name(&long).len(), 255);
    assert_eq!(PacketServer::new().query(&long, "A").message.rcode, 3);
    let too_long = [&[1, b'z'][..], &encode_question(&long, "A", 1)].concat();
    let packet = [encode_header(0, [1, 0, 0, 0]), too_long].concat();
    assert_eq!(PacketServer::new().send_packet(&packet).unwrap().rcode_and_counts(), (1, 0, 0, 0));
}

/// Class CH serves the server's identity. All other CH names get REFUSED.
#[test]
fn chaos_names() {
    let chaos = |name: &str, qtype: &str| {
        let packet = [encode_header(0, [1, 0, 0, 0]), encode_question(name, qtype, 3)].concat();
        PacketServer::new().send_packet(&packet).unwrap()
    };
    for name in ["version.bind.", "version.server.", "id.server.", "hostname.bind."] {
        let response = chaos(name, "TXT");
        assert_eq!((response.message.rcode, response.answer_types()), (0, vec![16]), "{name}");
        assert_eq!(response.message.answer.first().unwrap().class, 3, "{name}");
    }
    assert_eq!(chaos("live.example.com.", "TXT").message.rcode, 5);
    assert_eq!(chaos("authors.bind.", "TXT").message.rcode, 5);
    assert_eq!(chaos("commit.server.", "TXT").message.rcode, 5, "the configuration is not from Git");
    assert_eq!(chaos("version.bind.", "A").answer_types(), [0u16; 0]);
}

/// §4.2.1, RFC 2181 §6.1: only the apex of a zone has an SOA.
#[test]
fn soa_exists_only_at_the_apex() {
    assert_eq!(PacketServer::new().query("live.example.com.", "SOA").answer_types(), [SOA]);
    assert_eq!(PacketServer::new().query("mail.live.example.com.", "SOA").rcode_and_counts(), (0, 0, 1, 0));
}

/// CVE-2024-11187: an answer includes the addresses of at most 13 names.
#[test]
fn additional_section_names_are_limited() {
    let lines: String =
        (0..200).map(|index| format!("all MX {index} m{index}\nm{index} A 192.0.2.{index}\n")).collect();
    let response = PacketServer::with_records(&lines).over_tcp().query("all.live.example.com.", "MX");
    assert_eq!(response.rcode_and_counts(), (0, 200, 0, 13));
}

/// `minimal_responses` omits additional addresses, except for the glue that a referral needs.
#[test]
fn minimal_responses_contain_only_required_records() {
    let mut files = crate::support::packet_server::default_config();
    let server_toml = &files.0[std::path::Path::new("steerdns.toml")];
    files.insert("steerdns.toml", &format!("minimal_responses = true\n{server_toml}"));
    let mut server = PacketServer::from_config(&files);
    assert_eq!(server.query("live.example.com.", "MX").rcode_and_counts(), (0, 1, 0, 0));
    assert_eq!(server.query("live.example.com.", "NS").rcode_and_counts(), (0, 2, 0, 0));
    assert_eq!(server.query("x.sub.live.example.com.", "A").rcode_and_counts(), (0, 0, 2, 1));
    assert_eq!(
        server.query("mail.live.example.com.", "TXT").rcode_and_counts(),
        (0, 0, 1, 0),
        "the SOA is needed (RFC 2308 §3)"
    );
}
