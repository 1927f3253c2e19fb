//! Tests response rate limiting (RRL) with exact query counts. No RFC defines it, so these tests are its
//! specification.

use crate::support::packet_server::{
    PacketServer, default_config, encode_edns_query, encode_opt, encode_query,
};
use steerdns_core::authority::answer::worker::{ReplyAction, Worker};

/// Starts a server with `rrl` as the body of its `[rrl]` table.
fn server_with_rrl(rrl: &str) -> PacketServer {
    let mut files = default_config();
    files.append("steerdns.toml", &format!("[rrl]\n{rrl}"));
    let mut server = PacketServer::from_config(&files);
    *server.worker_mut() = Worker::new(7);
    server.peer = "198.51.100.7".parse().unwrap();
    server
}

/// Sends `packet` `count` times within one second. Returns the bytes that the server sent and received.
fn measure_traffic(server: &mut PacketServer, packet: &[u8], count: usize) -> (usize, usize) {
    let sent = (0..count).map(|_| match server.handle_packet(packet) {
        (ReplyAction::Send(len, _), _) => len,
        (ReplyAction::RateLimited, _) => 0,
        (reply, _) => panic!("{reply:?}"),
    });
    (sent.sum(), count * packet.len())
}

/// BCP 140: at 10,000 spoofed queries per second, the responses total less than twice the bytes of the
/// queries.
#[test]
fn amplification_is_below_2() {
    for (owner, qtype) in [
        ("live.example.com.", "NS"),
        ("live.example.com.", "ANY"),
        ("nothing.live.example.com.", "A"),
        ("play.live.example.com.", "AAAA"),
        ("x.sub.live.example.com.", "A"),
    ] {
        let packet = encode_edns_query(owner, qtype, &encode_opt(4096, 0, 0x8000, &[]));
        let (sent, received) = measure_traffic(&mut server_with_rrl(""), &packet, 10_000);
        assert!(sent < 2 * received, "{owner} {qtype}: {sent} for {received}");
    }
}

/// A client that cycles through all response kinds gets the configured rate for each kind, and no more.
#[test]
fn each_response_kind_is_limited_to_the_rate() {
    let mut server = server_with_rrl("rate = 50\nslip = 2\nallow = []\n");
    let kinds = [
        ("live.example.com.", "NS"),
        ("nothing.live.example.com.", "A"),
        ("live.example.com.", "TXT"),
        ("example.org.", "A"),
    ];
    let answers = (0..4000).filter_map(|index| {
        let (owner, qtype) = kinds[index % 4];
        server.send_packet(&encode_query(owner, qtype))
    });
    let (complete, empty): (Vec<_>, Vec<_>) = answers.partition(|response| !response.message.has_flag("tc"));
    assert_eq!((complete.len(), empty.len()), (200, 1900));
}

/// Response kinds are limited separately: a client whose address is spoofed in an NXDOMAIN flood still gets
/// data.
#[test]
fn response_kinds_are_counted_separately() {
    let mut server = server_with_rrl("rate = 10\nslip = 0\n");
    for _ in 0..50 {
        let _ = server.send_packet(&encode_query("nothing.live.example.com.", "A"));
    }
    assert!(server.send_packet(&encode_query("nothing.live.example.com.", "A")).is_none());
    assert_eq!(server.query("live.example.com.", "SOA").answer_types(), [6]);
}

/// Each network (IPv4 /24, IPv6 /56) and each second is limited separately.
#[test]
fn networks_and_seconds_are_counted_separately() {
    for (same, other) in [("198.51.100.200", "198.51.101.7"), ("2001:db8:0:ff::2", "2001:db8:0:100::1")] {
        let mut server = server_with_rrl("rate = 10\nslip = 0\n");
        server.peer = if same.contains(':') { "2001:db8:0:1::1" } else { "198.51.100.7" }.parse().unwrap();
        for _ in 0..10 {
            assert!(server.send_packet(&encode_query("live.example.com.", "SOA")).is_some());
        }
        server.peer = same.parse().unwrap();
        assert!(server.send_packet(&encode_query("live.example.com.", "SOA")).is_none(), "{same}");
        server.peer = other.parse().unwrap();
        assert!(server.send_packet(&encode_query("live.example.com.", "SOA")).is_some(), "{other}");
        server.peer = same.parse().unwrap();
        server.unix_secs += 1;
        assert!(server.send_packet(&encode_query("live.example.com.", "SOA")).is_some(), "a second later");
    }
}

/// With `slip = n`, every nth excess response is sent empty with TC set. 0 means none, and 1, the default, means all.
#[test]
fn slip_sets_the_share_of_truncated_responses() {
    for (slip, expected) in [("slip = 0", 0), ("", 100), ("slip = 2", 50), ("slip = 5", 20)] {
        let mut server = server_with_rrl(&format!("rate = 10\n{slip}\n"));
        let answers: Vec<_> =
            (0..110).filter_map(|_| server.send_packet(&encode_query("live.example.com.", "SOA"))).collect();
        let empty = answers
            .iter()
            .filter(|response| response.message.has_flag("tc") && response.message.answer.is_empty())
            .count();
        assert_eq!((answers.len() - empty, empty), (10, expected), "{slip}");
    }
}

/// Allowed networks, signed queries and TCP are not limited.
#[test]
fn allowed_networks_and_tcp_are_exempt() {
    let mut listed = server_with_rrl("rate = 1\nallow = [\"198.51.100.0/24\"]\n");
    let mut tcp = server_with_rrl("rate = 1\n").over_tcp();
    for server in [&mut listed, &mut tcp] {
        assert!((0..100).all(|_| {
            server
                .send_packet(&encode_query("live.example.com.", "SOA"))
                .is_some_and(|response| response.answer_types() == [6])
        }));
    }
}
