//! Tests the XDP engine on a veth pair between two network namespaces, and compares its responses with those
//! of the socket engine.

mod capabilities;
mod filter;
mod lifecycle;
mod queues;
mod routing;
mod veth;

use std::cell::Cell;
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use self::veth::{
    SERVER_V4, SERVER_V6, VethPair, bypass_xdp, engine_status, run_with_veth, xdp_fixture, xdp_packet_count,
};
use crate::support::dns_client::{TestQuery, TestResponse};
use crate::support::fixture::{GERMANY, SERVICES_TOML, SINGAPORE, ServerFixture, ZONE_TEXT, play_query};
use crate::support::frames::TestFrame;
use crate::support::programs::{ChildProcess, are_installed};
use crate::support::proxy_protocol::query_with_header;
use crate::support::server_process::{ServerProcess, udp_exchange, wait_until, wait_until_equal};

/// Addresses on `lo`, as with anycast.
const ANYCAST: [&str; 2] = ["192.0.2.53:53", "[2001:db8::53]:53"];
/// The configuration for tests that may send queries faster than the default rate limit allows.
const NO_RATE_LIMIT: &str = "[rrl]\nrate = 0\n";

/// Builds a query for `name`, which is relative to live.example.com and is either empty or ends with a dot.
fn zone_query(name: &str, qtype: &str) -> TestQuery {
    TestQuery::new(&format!("{name}live.example.com."), qtype)
}

/// Returns a query of each kind in wire format.
fn sample_queries() -> Vec<Vec<u8>> {
    let kinds = [
        ("", "SOA"),
        ("ns1.", "A"),
        ("ns1.", "MX"),
        ("no.", "A"),
        ("www.", "A"),
        ("x.docs.", "TXT"),
        ("x.sub.", "A"),
    ];
    let mut questions: Vec<_> = kinds.into_iter().map(|(name, qtype)| zone_query(name, qtype)).collect();
    questions.extend([
        play_query(SINGAPORE),
        play_query(GERMANY),
        zone_query("_why.play.", "TXT").with_subnet(GERMANY),
    ]);
    questions.extend(
        ["t1100.", "t1460.", "t3000."].map(|name| TestQuery { edns: Some(4096), ..zone_query(name, "TXT") }),
    );
    let signed =
        questions.clone().into_iter().map(|plain| TestQuery { dnssec_ok: true, edns: Some(4096), ..plain });
    let unusual = [
        zone_query("t1100.", "TXT"),
        TestQuery::new("elsewhere.example.", "A"),
        TestQuery { nsid: true, ..play_query(GERMANY) },
    ];
    let mut queries: Vec<_> =
        questions.into_iter().chain(signed).chain(unusual).map(|question| question.to_bytes()).collect();
    let with_record = |record: &[u8]| {
        let mut query = zone_query("", "SOA").to_bytes();
        query[11] = 1;
        [&query, record].concat()
    };
    queries.push(with_record(b"\0\0\x29\x04\xd0\0\0\0\0\0\x0c\0\x0a\0\x08a cookie"));
    queries.push(with_record(b"\0\0\x29\x04\xd0\0\x01\0\0\0\0")); // EDNS version 1
    queries.push(with_record(b"")); // a record is missing
    queries.push(vec![0xab, 0xcd, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0]); // opcode STATUS: the response is shorter than the minimum frame size
    queries
}

/// Serves a signed zone with long records, and asserts that both engines give the same responses. `listen`
/// must cover the veth addresses and [`ANYCAST`]; `size` is the EDNS payload size.
fn assert_engines_agree(veth: &VethPair, listen: &[&str], size: u16) -> (ServerFixture, ServerProcess) {
    for address in ["192.0.2.53/32", "2001:db8::53/128"] {
        veth.add_to_loopback(address);
    }
    let fixture = xdp_fixture(
        listen,
        &format!("{NO_RATE_LIMIT}[edns]\nsize = {size}\n[explain]\nallow = [\"0.0.0.0/0\", \"::/0\"]\n"),
    );
    let text = |len: usize| format!("t{len} TXT{}\n", format!(" {}", "x".repeat(19)).repeat(len / 20));
    fixture.write_file(
        "zones/live.example.com.zone",
        &[ZONE_TEXT.to_owned(), text(1100), text(1460), text(3000)].concat(),
    );
    let dnssec = "[dnssec]\nsign = true\nalgorithm = \"ed25519\"\nparent = [\"127.0.0.1:9\"]\n";
    fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{dnssec}"));
    let served = fixture.start_warm_server();
    assert_eq!(engine_status(&served)["xdp"], "on `near`: 1 queue, native mode, no zero-copy");
    let (xdp_queries, mut longest) = (Cell::new(0.0), 0);
    for server in [SERVER_V4, SERVER_V6, ANYCAST[0], ANYCAST[1]] {
        let (by_xdp, by_socket) = (veth.connect_client(server), bypass_xdp(veth.connect_client(server)));
        for query in sample_queries() {
            // A pair can differ if the clock ticks over to a new second (cookies) or a verdict ages (`_why`)
            // between the two queries.
            let send_query = |client: &UdpSocket| udp_exchange(client, &query).unwrap();
            let counted = || (xdp_queries.set(xdp_queries.get() + 1.0), send_query(&by_xdp)).1;
            longest = longest.max(wait_until_equal(counted, || send_query(&by_socket)).len());
        }
    }
    assert_eq!(
        xdp_packet_count(&served),
        xdp_queries.get(),
        "XDP handles exactly the queries without IP options"
    );
    assert!(longest > if size > 3000 { 3000 } else { 1100 }, "{longest}");
    assert!(served.metric_sum("steerdns_dns_late_total") >= 8.0, "`_why` queries use the slow path");
    assert_eq!(
        served.metric_sum("steerdns_dns_send_errors_total") + served.metric_sum("steerdns_dns_dropped_total"),
        0.0
    );
    (fixture, served)
}

#[test]
fn proxy_protocol_header_sets_the_location_but_grants_no_permission() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4], "[proxy_protocol]\nallow = [\"10.97.0.2\"]\n");
        let served = fixture.start_warm_server();
        let balancer = veth.connect_client(SERVER_V4);
        for (client, cluster_network) in [("11.16.1.9", "203.0.113."), ("11.0.1.9", "192.0.2.")] {
            let response = query_with_header(&balancer, client, &zone_query("play.", "A"));
            assert!(response.addresses()[0].to_string().starts_with(cluster_network), "{client}");
        }
        assert!(
            query_with_header(&balancer, "127.0.0.1", &zone_query("_why.play.", "TXT")).answers().is_empty()
        );
        assert_eq!(xdp_packet_count(&served), 3.0);
    });
}

#[test]
fn both_engines_send_identical_responses_and_other_traffic_reaches_the_kernel() {
    run_with_veth(1, |veth| {
        let _served = assert_engines_agree(veth, &[SERVER_V4, SERVER_V6, ANYCAST[0], ANYCAST[1]], 1232);
        veth.run_in_client_netns(|| TcpStream::connect(SERVER_V4).and(TcpStream::connect(SERVER_V6)))
            .unwrap();
        let other = veth.connect_client("10.97.0.1:54");
        assert_eq!(udp_exchange(&other, &[0; 12]).unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);

        // Until XDP has seen the new MTU, it sends frames that are too long for the link.
        veth.set_mtu(1000);
        let (client, long) = (
            veth.connect_short_timeout_client(SERVER_V4),
            TestQuery { edns: Some(1232), ..zone_query("t1100.", "TXT") }.to_bytes(),
        );
        wait_until("the kernel fragments the answer", || {
            udp_exchange(&client, &long).is_ok_and(|answer| answer.len() > 1100)
        });
    });
}

#[test]
fn responses_larger_than_a_frame_are_identical_and_come_from_the_queried_address() {
    run_with_veth(1, |veth| drop(assert_engines_agree(veth, &["0.0.0.0:53", "[::]:53"], 4096)));
}

#[test]
fn responses_mirror_vlan_tags_and_mac_address_and_bad_frames_are_dropped() {
    run_with_veth(1, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4, SERVER_V6], "");
        let (served, packet_socket, query) =
            (fixture.start_warm_server(), veth.open_packet_socket(), zone_query("ns1.", "A").to_bytes());
        let answer = udp_exchange(&veth.connect_client(SERVER_V4), &query).unwrap();
        assert_eq!(TestResponse::parse(&answer, None).status(), "NOERROR aa");
        // The server has no route to these networks and no neighbor with this MAC address.
        for (from, to, loopback) in
            [("198.51.100.7", SERVER_V4, "127.0.0.1"), ("[2001:db8:7::7]", SERVER_V6, "[::1]")]
        {
            let framed = |from: &str, port: u16| TestFrame {
                src_mac: veth::UNKNOWN_MAC,
                ..TestFrame::new(&format!("{from}:{port}"), to, &query)
            };
            let mut corrupt = framed(from, 4001).to_bytes();
            *corrupt.last_mut().unwrap() ^= 1;
            for bad in [
                corrupt,
                framed(loopback, 4002).to_bytes(),
                framed(from, 0).to_bytes(),
                framed(from, 53).to_bytes(),
            ] {
                packet_socket.send(&bad);
            }
            // A single queue responds in order, so a response to a bad frame would arrive first.
            for tags in [vec![], vec![(0x8100, 7)], vec![(0x88a8, 5), (0x8100, 0x2007)]] {
                let request = TestFrame { vlan_tags: tags, ..framed(from, 4000) };
                packet_socket.send(&request.to_bytes());
                let frame = packet_socket.receive();
                let id = u16::from_be_bytes([frame[request.ip_offset() + 4], frame[request.ip_offset() + 5]]);
                assert_eq!(frame, request.reply(&answer, id).to_bytes(), "{request:?}");
            }
        }
        let dropped = |family: &str| served.metric_sum_with_label("steerdns_dns_dropped_total", family);
        assert_eq!(dropped("proto=\"udp\""), 8.0);
    });
}

#[test]
fn all_queues_recycle_their_frames_and_count_overflows() {
    run_with_veth(3, |veth| {
        let fixture = xdp_fixture(&[SERVER_V4, SERVER_V6], NO_RATE_LIMIT);
        let (served, query) = (fixture.start_warm_server(), zone_query("ns1.", "A").to_bytes());
        assert_eq!(engine_status(&served)["xdp"], "on `near`: 3 queues, native mode, no zero-copy");
        // A hash of the ports selects the queue. All clients send at once, so that batches contain both
        // address families.
        let clients: Vec<_> = [SERVER_V4, SERVER_V6]
            .iter()
            .cycle()
            .take(64)
            .map(|server| veth.connect_client(server))
            .collect();
        for _ in 0..250 {
            clients.iter().for_each(|client| _ = client.send(&query).unwrap());
            clients.iter().for_each(|client| assert!(client.recv(&mut [0; 512]).unwrap() > query.len()));
        }
        assert_eq!(xdp_packet_count(&served), 16_000.0);
        assert_eq!(served.metric_sum_with_label("steerdns_dns_requests_total", "family=\"ipv6\""), 8_000.0);

        served.send_signal("STOP");
        (0..5_000).for_each(|_| _ = clients[0].send(&query).unwrap());
        served.send_signal("CONT");
        let dropped = || served.metric("steerdns_udp_kernel_drops_total");
        wait_until("each query is counted", || {
            dropped() > 0.0 && xdp_packet_count(&served) + dropped() == 21_000.0
        });
    });
}

#[test]
fn rate_limit_applies_and_dnstap_records_both_endpoints() {
    let (capture, dnstap_ldns) = ("/usr/bin/fstrm_capture", "/usr/bin/dnstap-ldns");
    if !are_installed(&[capture, dnstap_ldns]) {
        return;
    }
    run_with_veth(1, |veth| {
        let fixture =
            xdp_fixture(&["0.0.0.0:53"], "[rrl]\nrate = 5\nslip = 1\n[dnstap]\nsocket = \"tap.sock\"\n");
        let [socket, file] = ["tap.sock", "queries.tap"].map(|name| fixture.path(name).display().to_string());
        let reader =
            ChildProcess::start(capture, &["-t", "protobuf:dnstap.Dnstap", "-w", &file, "-u", &socket]);
        let served = fixture.start_warm_server();
        wait_until("the dnstap reader is connected", || {
            served.log_messages().iter().any(|message| message.starts_with("connected to dnstap reader "))
        });
        let (client, query) = (veth.connect_client(SERVER_V4), zone_query("ns1.", "A").to_bytes());
        (0..40).for_each(|_| _ = client.send(&query).unwrap());
        let is_truncated = |_: &u8| {
            let mut answer = [0; 512];
            client.recv(&mut answer).unwrap();
            answer[2] & 2 != 0
        };
        let truncated = (0..40).filter(is_truncated).count() as f64;
        assert!((20.0..=35.0).contains(&truncated), "{truncated}");
        assert_eq!(
            (xdp_packet_count(&served), served.metric_sum("steerdns_rate_slipped_total")),
            (40.0, truncated)
        );

        wait_until("all dnstap messages are sent", || {
            served.metric("steerdns_dnstap_messages_total{outcome=\"sent\"}") == 80.0
        });
        assert_eq!(served.stop().code(), Some(0));
        reader.send_signal("TERM");
        let port = format!("query_port: {}", client.local_addr().unwrap().port());
        wait_until("each message has both endpoints", || {
            let output = Command::new(dnstap_ldns).args(["-y", "-r", &file]).output().unwrap();
            let output = String::from_utf8(output.stdout).unwrap();
            let endpoint_lines = [
                "query_address: \"10.97.0.2\"",
                &port,
                "response_address: \"10.97.0.1\"",
                "response_port: 53",
            ];
            endpoint_lines
                .iter()
                .all(|expected| output.lines().filter(|line| line.trim() == *expected).count() == 80)
        });
    });
}

#[test]
fn an_update_and_a_query_with_tsig_get_signed_answers() {
    if !are_installed(&["/usr/bin/nsupdate", "/usr/bin/dig"]) {
        return;
    }
    run_with_veth(1, |veth| {
        let secret = "MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI=";
        let fixture = xdp_fixture(&[SERVER_V4], &format!("[key.acme]\nsecret = \"{secret}\"\n"));
        let challenge = "[challenge.play]\nkeys = [\"acme\"]\n";
        fixture.write_file("zones/live.example.com.toml", &format!("{SERVICES_TOML}{challenge}"));
        let name = "_acme-challenge.play.live.example.com.";
        let update = format!("server 10.97.0.1\nzone live.example.com\nupdate add {name} 60 TXT one\nsend\n");
        fixture.write_file("update", &update);
        let served = fixture.start_warm_server();
        let signed = |program: &str, args: &[&str]| {
            let key = format!("hmac-sha256:acme:{secret}");
            let output = veth
                .run_in_client_netns(|| Command::new(program).args(["-y", &key]).args(args).output())
                .unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        // Both programs print an error if a response lacks a valid signature.
        assert_eq!(signed("/usr/bin/nsupdate", &[fixture.path("update").to_str().unwrap()]), "");
        assert_eq!(signed("/usr/bin/dig", &["@10.97.0.1", "+short", name, "TXT"]), "\"one\"\n");
        assert_eq!(xdp_packet_count(&served), 2.0);
    });
}
