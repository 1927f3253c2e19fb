//! Tests the clarifications to the DNS specification in RFC 2181.

use crate::support::packet_server::{PacketServer, RawResponse, encode_edns_query, encode_opt};
use crate::support::sim_server::SimServer;

const LARGE_RRSET_LEN: usize = 60;

fn server_with_large_rrset() -> PacketServer {
    PacketServer::with_records(
        &(0..LARGE_RRSET_LEN).map(|index| format!("many A 192.0.2.{index}\n")).collect::<String>(),
    )
}

/// §5: an answer has all records of an RRset or none.
#[test]
fn s5_rrset_is_never_partial() {
    let mut server = server_with_large_rrset();
    for payload in (512..1232).step_by(7) {
        let response = server
            .send_packet(&encode_edns_query("many.live.example.com.", "A", &encode_opt(payload, 0, 0, &[])))
            .unwrap();
        let count = response.message.answer.len();
        assert!([0, LARGE_RRSET_LEN].contains(&count), "{payload}: {count}");
        assert_eq!(response.message.has_flag("tc"), count == 0, "{payload}");
    }
    assert_eq!(
        server_with_large_rrset().over_tcp().query("many.live.example.com.", "A").message.answer.len(),
        LARGE_RRSET_LEN
    );
}

/// §5: duplicate records appear only once in the answer.
#[test]
fn s5_duplicate_records_are_suppressed() {
    let response = PacketServer::with_records("mail A 192.0.2.25\nmail A 192.0.2.25\n")
        .query("mail.live.example.com.", "A");
    assert_eq!((response.message.answer.len(), response.message.duplicates.len()), (1, 0));
}

/// §5.2: an RRset has one TTL. If the file has several, the lowest is used, with a warning.
#[test]
fn s5_2_one_ttl_per_rrset() {
    let response = PacketServer::with_records("both 60 A 192.0.2.1\nboth 30 A 192.0.2.2\n")
        .query("both.live.example.com.", "A");
    assert_eq!(RawResponse::summarize_section(&response.message.answer), ["both.live.example.com. 30 1"; 2]);
}

/// §8: a TTL is a number below 2^31.
#[test]
fn s8_ttls_beyond_31_bits_are_rejected() {
    let mut files = crate::support::packet_server::default_config();
    files.append("zones/live.example.com.zone", "x 2147483648 A 192.0.2.1\n");
    let diagnostics = SimServer::start(&files).err().unwrap().to_string();
    assert!(diagnostics.contains("2147483648"), "{diagnostics}");
    let response = PacketServer::with_records("x 2147483647 A 192.0.2.1\n").query("x.live.example.com.", "A");
    assert_eq!(
        RawResponse::summarize_section(&response.message.answer),
        ["x.live.example.com. 2147483647 1"]
    );
}

/// §9: TC is set only if required data is missing. Additional addresses that do not fit are omitted without
/// TC.
#[test]
fn s9_omitted_additional_records_do_not_set_tc() {
    let lines: String =
        (0..40).map(|index| format!("@ MX {index} m{index}\nm{index} A 192.0.2.{index}\n")).collect();
    let mut server = PacketServer::with_records(&lines);
    let sizes: Vec<(usize, usize, bool)> = (512..1232)
        .step_by(8)
        .map(|payload| {
            let response = server
                .send_packet(&encode_edns_query("live.example.com.", "MX", &encode_opt(payload, 0, 0, &[])))
                .unwrap();
            (
                response.message.answer.len(),
                response.message.additional.len(),
                response.message.has_flag("tc"),
            )
        })
        .collect();
    assert!(sizes.iter().all(|(answers, _, tc)| *tc == (*answers == 0)), "{sizes:?}");
    assert!(sizes.iter().any(|(answers, additional, _)| *answers > 40 && *additional < 13), "{sizes:?}");
}

/// §10.1: a CNAME excludes other data. Such a zone file is rejected with an error that shows the line.
#[test]
fn s10_1_cname_and_other_data() {
    let mut files = crate::support::packet_server::default_config();
    files.append("zones/live.example.com.zone", "www A 192.0.2.1\n");
    let diagnostics = SimServer::start(&files).err().unwrap().to_string();
    assert!(diagnostics.contains("www") && diagnostics.contains("CNAME"), "{diagnostics}");
}

/// §11: labels may contain any bytes. Only ASCII letters are compared case-insensitively.
#[test]
fn s11_labels_may_contain_any_bytes() {
    let lines = "we\\032ird\\.\\000\\255 TXT odd\n";
    let response =
        PacketServer::with_records(lines).query("WE\\032IRD\\.\\000\\255.live.example.com.", "TXT");
    assert_eq!(response.answer_types(), [16]);
    let other = PacketServer::with_records(lines).query("we\\032ird\\.\\000\\223.live.example.com.", "TXT");
    assert_eq!(other.message.rcode, 3, "byte 223 is not the uppercase form of byte 255");
}
