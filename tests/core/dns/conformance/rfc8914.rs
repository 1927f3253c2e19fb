//! Tests extended DNS errors (RFC 8914), whose text names the cause.

use std::path::Path;

use crate::support::packet_server::{
    PacketServer, RawResponse, default_config, default_opt, encode_edns_query, encode_header, encode_opt,
    encode_query, encode_question,
};
use steerdns_core::authority::answer::worker::ReplyAction;

/// Returns the INFO-CODE and EXTRA-TEXT of the response's extended error, if it has one.
fn extended_error(response: &RawResponse) -> Option<(u16, String)> {
    let bytes = response.edns_option(15)?;
    let text = String::from_utf8(bytes[2..].to_vec()).unwrap();
    Some((u16::from_be_bytes([bytes[0], bytes[1]]), text))
}

fn query_extended_error(server: &mut PacketServer, name: &str, qtype: &str) -> Option<(u16, String)> {
    extended_error(&server.send_packet(&encode_edns_query(name, qtype, &default_opt())).unwrap())
}

/// §4.21: a name outside our zones.
#[test]
fn s4_21_not_authoritative() {
    let (code, text) = query_extended_error(&mut PacketServer::new(), "www.example.org.", "A").unwrap();
    assert_eq!((code, text.contains("not authoritative")), (20, true), "{text}");
}

/// §4.22: unsupported types and classes.
#[test]
fn s4_22_not_supported() {
    assert_eq!(query_extended_error(&mut PacketServer::new(), "live.example.com.", "TYPE250").unwrap().0, 21);
    let packet =
        [encode_header(0, [1, 0, 0, 1]), encode_question("live.example.com.", "A", 4), default_opt()]
            .concat();
    assert_eq!(extended_error(&PacketServer::new().send_packet(&packet).unwrap()).unwrap().0, 21);
    let mut authorized = PacketServer::new();
    authorized.peer = "192.0.2.7".parse().unwrap();
    let (code, text) = query_extended_error(&mut authorized, "live.example.com.", "AXFR").unwrap();
    assert_eq!((code, text.contains("TCP")), (21, true), "{text}");
}

/// §4.19: a transfer without permission.
#[test]
fn s4_19_prohibited() {
    let (code, text) =
        query_extended_error(&mut PacketServer::new().over_tcp(), "live.example.com.", "AXFR").unwrap();
    assert_eq!((code, text.contains("transfer")), (18, true), "{text}");
}

/// §4.1: when all nodes are down, each `all_down` mode (serve all, fallback, SERVFAIL) adds an extended
/// error.
#[test]
fn s4_1_all_is_down() {
    for (all_down, expected_text, rcode) in [
        ("", "failing open", 0),
        ("all_down = { fallback = \"spare\" }\n", "fallback", 0),
        ("all_down = \"servfail\"\n", "all nodes are down", 2),
    ] {
        let mut files = default_config();
        let services = files.0[Path::new("zones/live.example.com.toml")].replacen(
            "policy = \"near\"\n",
            &format!("policy = \"near\"\n{all_down}"),
            1,
        );
        files.insert("zones/live.example.com.toml", &services);
        files.append(
            "zones/clusters.toml",
            "[cluster.spare]\nplace = [0.0, 0.0]\n[cluster.spare.node]\nspare-1 = [\"198.51.100.99\", \"2001:db8:9::1\"]\n",
        );
        let mut server = PacketServer::from_config(&files);
        assert_eq!(query_extended_error(&mut server, "play.live.example.com.", "A"), None);
        for target in ["sin", "fra"]
            .iter()
            .flat_map(|cluster| server.sim.select_targets(cluster, None))
            .collect::<Vec<_>>()
        {
            server.sim.bring_down(&target);
        }
        let response =
            server.send_packet(&encode_edns_query("play.live.example.com.", "A", &default_opt())).unwrap();
        let (code, text) = extended_error(&response).unwrap();
        assert_eq!((code, response.message.rcode, text.contains(expected_text)), (0, rcode, true), "{text}");
    }
}

/// A malformed client subnet is named in the error.
#[test]
fn a_malformed_option_is_named() {
    let packet =
        encode_edns_query("play.live.example.com.", "A", &encode_opt(1232, 0, 0, &[(8, &[0, 1, 24])]));
    let response = PacketServer::new().send_packet(&packet).unwrap();
    let (code, text) = extended_error(&response).unwrap();
    assert_eq!((response.message.rcode, code), (1, 0), "{text}");
    assert!(text.to_lowercase().contains("subnet"), "{text}");
}

/// §3: only error responses have an extended error, and only if the query has an OPT record.
#[test]
fn s3_none_without_opt_and_none_without_error() {
    assert!(PacketServer::new().query("www.example.org.", "A").options.is_empty());
    for (name, qtype) in [
        ("live.example.com.", "SOA"),
        ("nothing.live.example.com.", "A"),
        ("sub.live.example.com.", "A"),
        ("play.live.example.com.", "A"),
    ] {
        assert_eq!(query_extended_error(&mut PacketServer::new(), name, qtype), None, "{name}");
    }
}

/// §3: an extended error that does not fit is omitted.
#[test]
fn s3_extended_error_is_omitted_if_it_does_not_fit() {
    let name = format!("{}.{}.{}.example.org.", "x".repeat(63), "y".repeat(63), "z".repeat(63));
    let response =
        PacketServer::new().send_packet(&encode_edns_query(&name, "A", &encode_opt(512, 0, 0, &[]))).unwrap();
    assert!(response.bytes.len() <= 512 && response.message.rcode == 5);
}

/// By default, only loopback clients may query `_why`. Addresses that merely embed a loopback address may
/// not, because anyone can spoof them.
#[test]
fn why_is_answered_only_for_loopback_clients() {
    let mut files = default_config();
    let server_toml = files.0[Path::new("steerdns.toml")].replace("[explain]\nallow = []\n", "");
    files.insert("steerdns.toml", &server_toml);
    let mut server = PacketServer::from_config(&files);
    let packet = encode_query("_why.play.live.example.com.", "TXT");
    for (peer, is_allowed) in [
        ("127.0.0.1", true),
        ("::1", true),
        ("::ffff:127.0.0.1", true),
        ("2002:7f00:1::1", false),
        ("64:ff9b::7f00:1", false),
        ("2001:0:7f00:1::", false),
        ("192.0.2.1", false),
    ] {
        server.peer = peer.parse().unwrap();
        let (reply, _) = server.handle_packet(&packet);
        assert_eq!(matches!(reply, ReplyAction::Defer(_)), is_allowed, "{peer}");
    }
}
