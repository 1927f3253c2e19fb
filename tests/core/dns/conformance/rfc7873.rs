//! Tests DNS cookies (RFC 7873, RFC 9018).

use crate::support::packet_server::{
    COOKIE_SECRET, PacketServer, RawResponse, default_config, encode_edns_query, encode_header, encode_opt,
    encode_query,
};
use steerdns_core::authority::answer::worker::Worker;

const ZONE: &str = "live.example.com.";
const CLIENT_COOKIE: &[u8] = b"\x24\x64\xc4\xab\xcf\x10\xc9\x57";

fn query_with_cookie(server: &mut PacketServer, option: &[u8]) -> RawResponse {
    server.send_packet(&encode_edns_query(ZONE, "SOA", &encode_opt(1232, 0, 0, &[(10, option)]))).unwrap()
}

/// RFC 9018 Appendix A.1: the cookie for this client, time and secret.
#[test]
fn rfc9018_a_1_learning_a_new_server_cookie() {
    let mut server = PacketServer::new();
    (server.peer, server.unix_secs) = ("198.51.100.100".parse().unwrap(), 1_559_731_985);
    let response = query_with_cookie(&mut server, CLIENT_COOKIE);
    let expected =
        b"\x24\x64\xc4\xab\xcf\x10\xc9\x57\x01\0\0\0\x5c\xf7\x9f\x11\x1f\x81\x30\xc3\xee\xe2\x94\x80";
    assert_eq!((response.message.rcode, response.edns_option(10)), (0, Some(&expected[..])));
}

/// RFC 9018 Appendix A.2: the same client gets a renewed cookie 40 minutes later.
#[test]
fn rfc9018_a_2_the_same_client_learns_a_renewed_cookie() {
    let mut server = PacketServer::new();
    (server.peer, server.unix_secs) = ("198.51.100.100".parse().unwrap(), 1_559_734_385);
    let old_cookie =
        b"\x24\x64\xc4\xab\xcf\x10\xc9\x57\x01\0\0\0\x5c\xf7\x9f\x11\x1f\x81\x30\xc3\xee\xe2\x94\x80";
    let response = query_with_cookie(&mut server, old_cookie);
    let expected =
        b"\x24\x64\xc4\xab\xcf\x10\xc9\x57\x01\0\0\0\x5c\xf7\xa8\x71\xd4\xa5\x64\xa1\x44\x2a\xca\x77";
    assert_eq!(response.edns_option(10), Some(&expected[..]));
}

/// RFC 9018 Appendix A.3: another client, whose cookie is renewed.
#[test]
fn rfc9018_a_3_another_client() {
    let mut server = PacketServer::new();
    (server.peer, server.unix_secs) = ("203.0.113.203".parse().unwrap(), 1_559_734_700);
    let old_cookie =
        b"\xfc\x93\xfc\x62\x80\x7d\xdb\x86\x01\xab\xcd\xef\x5c\xf7\x8f\x71\xa3\x14\x22\x7b\x66\x79\xeb\xf5";
    let response = query_with_cookie(&mut server, old_cookie);
    let expected =
        b"\xfc\x93\xfc\x62\x80\x7d\xdb\x86\x01\0\0\0\x5c\xf7\xa9\xac\xf7\x3a\x78\x10\xac\xa2\x38\x1e";
    assert_eq!(response.edns_option(10), Some(&expected[..]));
}

/// RFC 9018 Appendix A.4: an IPv6 client during a secret rollover, while the old secret is still valid.
#[test]
fn rfc9018_a_4_a_secret_rolls_over() {
    let mut files = default_config();
    files.insert("cookies", "445536bcd2513298075a5d379663c962\ndd3bdf9344b678b185a6f5cb60fca715\n");
    let mut server = PacketServer::from_config(&files);
    (server.peer, server.unix_secs) = ("2001:db8:220:1:59de:d0f4:8769:82b8".parse().unwrap(), 1_559_741_961);
    let old_cookie =
        b"\x22\x68\x1a\xb9\x7d\x52\xc2\x98\x01\0\0\0\x5c\xf7\xc5\x79\x26\x55\x6b\xd0\x93\x4c\x72\xf8";
    let response = query_with_cookie(&mut server, old_cookie);
    let expected =
        b"\x22\x68\x1a\xb9\x7d\x52\xc2\x98\x01\0\0\0\x5c\xf7\xc6\x09\xa6\xbb\x79\xd1\x66\x25\x50\x7a";
    assert_eq!(response.edns_option(10), Some(&expected[..]));
}

/// RFC 7873 §5.2.2: an invalid cookie length gets FORMERR.
#[test]
fn s5_2_2_a_wrong_length_is_formerr() {
    for len in (0..=60).filter(|len| *len != 8 && !(16..=40).contains(len)) {
        let response = query_with_cookie(&mut PacketServer::new(), &vec![1; len]);
        assert_eq!((response.message.rcode, response.edns_option(10)), (1, None), "{len}");
    }
}

/// §5.2.3: a query with only a client cookie gets both a client and a server cookie.
#[test]
fn s5_2_3_a_client_cookie_gets_a_server_cookie() {
    let response = query_with_cookie(&mut PacketServer::new(), CLIENT_COOKIE);
    assert_eq!((response.answer_types(), &response.edns_option(10).unwrap()[..8]), (vec![6], CLIENT_COOKIE));
}

/// §5.2.4: an invalid server cookie is treated as absent, and the client gets a new one.
#[test]
fn s5_2_4_a_bad_cookie_is_answered_with_a_good_one() {
    let valid = query_with_cookie(&mut PacketServer::new(), CLIENT_COOKIE);
    let valid = valid.edns_option(10).unwrap();
    for len in 8..=32 {
        let response = query_with_cookie(&mut PacketServer::new(), &[CLIENT_COOKIE, &vec![7; len]].concat());
        assert_eq!((response.answer_types(), response.edns_option(10)), (vec![6], Some(valid)), "{len}");
    }
}

/// §5.2.5: a valid cookie is echoed unchanged.
#[test]
fn s5_2_5_valid_cookie_is_echoed() {
    let mut server = PacketServer::new();
    let valid = query_with_cookie(&mut server, CLIENT_COOKIE).edns_option(10).unwrap().to_vec();
    server.unix_secs += 1000;
    assert_eq!(query_with_cookie(&mut server, &valid).edns_option(10), Some(&valid[..]));
    server.peer = "192.0.2.201".parse().unwrap();
    assert_ne!(
        query_with_cookie(&mut server, &valid).edns_option(10),
        Some(&valid[..]),
        "a cookie is not valid for another client"
    );
}

/// §5.4: a query with a cookie and no question gets NOERROR with a cookie, and nothing else.
#[test]
fn s5_4_querying_for_a_server_cookie() {
    let packet = [encode_header(0, [0, 0, 0, 1]), encode_opt(1232, 0, 0, &[(10, CLIENT_COOKIE)])].concat();
    let response = PacketServer::new().send_packet(&packet).unwrap();
    assert_eq!((response.rcode_and_counts(), response.message.question.is_none()), ((0, 0, 0, 0), true));
    assert_eq!(response.edns_option(10).map(<[u8]>::len), Some(24));
}

/// §5.2.3 ("the server may … BADCOOKIE"): under rate limiting, a query with only a client cookie gets
/// BADCOOKIE and a valid cookie instead of an empty response with TC. Queries with that cookie are not rate
/// limited.
#[test]
fn s5_2_3_badcookie_under_rate_limiting() {
    let mut files = default_config();
    files.append("steerdns.toml", "[rrl]\nrate = 5\nslip = 1\nallow = []\n");
    let mut server = PacketServer::from_config(&files);
    let mut worker = Worker::new(7);
    std::mem::swap(&mut worker, server.worker_mut());
    for _ in 0..5 {
        assert_eq!(query_with_cookie(&mut server, CLIENT_COOKIE).answer_types(), [6]);
    }
    let limited = query_with_cookie(&mut server, CLIENT_COOKIE);
    assert_eq!(limited.rcode_and_counts(), (23, 0, 0, 0));
    let valid = limited.edns_option(10).unwrap().to_vec();
    for _ in 0..100 {
        assert_eq!(query_with_cookie(&mut server, &valid).answer_types(), [6]);
    }
    let plain = server.send_packet(&encode_query(ZONE, "SOA")).unwrap();
    assert_eq!(
        (plain.rcode_and_counts(), plain.message.has_flag("tc")),
        ((0, 0, 0, 0), true),
        "a client without a cookie must retry over TCP"
    );
}

/// A server with cookies turned off ignores the option.
#[test]
fn cookie_option_is_ignored_when_disabled() {
    let mut files = default_config();
    let server_toml = files
        .0
        .values()
        .find(|text| text.contains("[cookies]"))
        .unwrap()
        .replace("secret_file = \"cookies\"", "enabled = false");
    files.insert("steerdns.toml", &server_toml);
    assert_eq!(
        query_with_cookie(&mut PacketServer::from_config(&files), CLIENT_COOKIE).edns_option(10),
        None
    );
    assert_eq!(COOKIE_SECRET.len(), 32);
}
