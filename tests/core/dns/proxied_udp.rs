//! Tests queries that a load balancer forwards over UDP, whose client address can be forged.

use steerdns_core::authority::answer::worker::{ReplyAction, Transport, Worker};

use crate::support::dns_client::rcode_name;
use crate::support::packet_server::{
    PacketServer, default_config, encode_edns_query, encode_header, encode_opt, encode_query, encode_question,
};
use crate::support::sim_server::MemoryFiles;

const PLAY: &str = "play.live.example.com.";
const COOKIE_OPTION: u16 = 10;

/// Returns the default configuration with `tables` appended to steerdns.toml.
fn config_with(tables: &str) -> MemoryFiles {
    let mut files = default_config();
    files.append("steerdns.toml", tables);
    files
}

/// Starts a server with a rate limiter, whose queries come through a load balancer.
fn start_proxied(files: &MemoryFiles) -> PacketServer {
    let mut server = PacketServer::from_config(files);
    *server.worker_mut() = Worker::new(7);
    server.transport = Transport::ProxiedUdp;
    server
}

/// Sends `packet` `count` times for `client`, and returns how many responses have an answer.
fn count_answers(server: &mut PacketServer, client: &str, packet: &[u8], count: usize) -> usize {
    server.peer = client.parse().unwrap();
    let responses = (0..count).filter_map(|_| server.send_packet(packet));
    responses.filter(|response| !response.message.answer.is_empty()).count()
}

#[test]
fn clients_of_one_load_balancer_are_limited_separately_and_none_is_exempt() {
    let rrl = "[rrl]\nrate = 10\nproxy_rate = 30\nallow = [\"198.51.100.0/24\"]\n";
    let (mut server, query) = (start_proxied(&config_with(rrl)), encode_query(PLAY, "A"));
    // The excess of one network does not count toward `proxy_rate`.
    for client in ["198.51.100.7", "11.0.1.9", "2a01::9"] {
        assert_eq!(count_answers(&mut server, client, &query, 100), 10, "{client}");
    }
    server.transport = Transport::Udp;
    assert_eq!(count_answers(&mut server, "198.51.100.7", &query, 100), 100, "exempt when it is direct");
}

#[test]
fn a_different_client_in_each_header_does_not_evade_the_limit() {
    for (proxy_rate, expected) in [(30, 30), (0, 200)] {
        let mut server = start_proxied(&config_with(&format!("[rrl]\nproxy_rate = {proxy_rate}\n")));
        // A steered answer, a static answer, and one that is built outside the fast path.
        for name in [PLAY, "mail.live.example.com.", "x.old.live.example.com."] {
            let query = encode_query(name, "A");
            let answers = (0..200).map(|net| count_answers(&mut server, &format!("11.0.{net}.1"), &query, 1));
            assert_eq!(answers.sum::<usize>(), expected, "{name}");
            server.unix_secs += 1;
        }
    }
}

#[test]
fn a_valid_cookie_lifts_the_limit_of_its_client_but_not_that_of_the_load_balancers() {
    let mut server = start_proxied(&config_with("[rrl]\nrate = 10\nproxy_rate = 30\nslip = 1\n"));
    let with_cookie =
        |cookie: &[u8]| encode_edns_query(PLAY, "A", &encode_opt(1232, 0, 0, &[(COOKIE_OPTION, cookie)]));
    server.peer = "11.0.1.9".parse().unwrap();
    let response = server.send_packet(&with_cookie(b"a cookie")).unwrap();
    let query = with_cookie(response.edns_option(COOKIE_OPTION).unwrap());
    server.unix_secs += 1;
    assert_eq!(count_answers(&mut server, "11.0.1.9", &query, 100), 30);
    assert!(server.send_packet(&query).unwrap().message.has_flag("tc"), "the client is sent to TCP");
    server.unix_secs += 1;
    assert_eq!(count_answers(&mut server, "11.0.2.9", &query, 100), 10, "the cookie of another client");
}

#[test]
fn client_address_grants_no_permission() {
    let mut files = default_config();
    let config =
        files.0[std::path::Path::new("steerdns.toml")].replace("allow = []", "allow = [\"192.0.2.7\"]");
    files.insert("steerdns.toml", &config);
    let mut server = start_proxied(&files);
    server.peer = "192.0.2.7".parse().unwrap();
    // An IXFR query has the client's SOA record in its authority section.
    let soa = [&[0xc0, 12, 0, 6, 0, 1, 0, 0, 0, 0, 0, 22][..], &[0; 22]].concat();
    let ixfr =
        [encode_header(0, [1, 0, 1, 0]), encode_question("live.example.com.", "IXFR", 1), soa].concat();
    let why = encode_query("_why.play.live.example.com.", "TXT");
    assert_eq!(rcode_name(server.send_packet(&ixfr).unwrap().message.rcode), "REFUSED");
    assert!(server.send_packet(&why).unwrap().message.answer.is_empty());
    let notify =
        [encode_header(4 << 11, [1, 0, 0, 0]), encode_question("live.example.com.", "SOA", 1)].concat();
    assert_eq!(rcode_name(server.send_packet(&notify).unwrap().message.rcode), "NOTIMP");

    server.transport = Transport::Udp;
    assert_eq!(rcode_name(server.send_packet(&ixfr).unwrap().message.rcode), "NOERROR");
    assert!(matches!(server.handle_packet(&why).0, ReplyAction::Defer(_)), "the explanation is computed");
}

#[test]
fn responses_are_truncated_to_the_udp_size() {
    let mut files = default_config();
    let text = format!(" {}", "x".repeat(200)).repeat(3);
    files.append("zones/live.example.com.zone", &format!("long TXT{text}\n"));
    assert!(start_proxied(&files).query("long.live.example.com.", "TXT").message.has_flag("tc"));
}

#[test]
fn hickory_engine_is_rejected_and_trusting_everyone_is_reported() {
    let hickory = config_with("[udp]\nengine = \"hickory\"\n[proxy_protocol]\nallow = [\"10.0.0.1\"]\n");
    let error = hickory.load().err().unwrap();
    assert!(error.contains("the `hickory` UDP engine does not support the PROXY protocol"), "{error}");
    let loaded = config_with("[proxy_protocol]\nallow = [\"0.0.0.0/0\"]\n").load().unwrap();
    assert!(loaded.diagnostics.iter().any(|diagnostic| diagnostic.message.contains("claim any address")));
}
