//! Tests query logging to dnstap and to the server log.

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixListener;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use super::dnstap_reader::{DnstapReader, ProtoFields, ProtoValue};
use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, SINGAPORE, ServerFixture, play_query};
use crate::support::server_process::{ServerProcess, TEST_TIMEOUT, connect_udp, udp_exchange, wait_until};

const LOOPBACK: [u8; 4] = Ipv4Addr::LOCALHOST.octets();

/// Returns a fixture that sends dnstap to a Unix socket, and the listener on that socket.
fn dnstap_fixture() -> (ServerFixture, UnixListener) {
    let fixture = ServerFixture::new();
    fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}[dnstap]\nsocket = \"tap.sock\"\n"));
    let listener = UnixListener::bind(fixture.path("tap.sock")).unwrap();
    (fixture, listener)
}

fn bytes_field(bytes: &[u8]) -> ProtoValue {
    ProtoValue::Bytes(bytes.to_vec())
}

/// Sends one query on an open TCP connection and returns the response.
fn tcp_round_trip(stream: &mut TcpStream, query: &[u8]) -> Vec<u8> {
    stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat()).unwrap();
    let mut len = [0; 2];
    stream.read_exact(&mut len).unwrap();
    let mut response = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut response).unwrap();
    response
}

#[test]
fn dnstap_records_complete_queries_and_responses_with_endpoints_and_timestamps() {
    let (fixture, listener) = dnstap_fixture();
    let server = fixture.start_warm_server();
    let mut reader = DnstapReader::accept(&listener);
    let server_address = server.addresses[0];
    let mut assert_exchange = |protocol: u64, peer: SocketAddr, query: &[u8], response: &[u8]| {
        let (envelope, query_message) = reader.read_message().unwrap();
        let version = format!("steerdns {}", env!("CARGO_PKG_VERSION"));
        assert_eq!((&envelope[&1], &envelope[&2]), (&bytes_field(b"test"), &bytes_field(version.as_bytes())));
        assert_eq!(envelope[&15], ProtoValue::Number(1));
        let (_, response_message) = reader.read_message().unwrap();
        for (message, kind) in [(&query_message, 1), (&response_message, 2)] {
            let ports = [u64::from(peer.port()), u64::from(server_address.port())].map(ProtoValue::Number);
            let expected = [
                ProtoValue::Number(kind),
                ProtoValue::Number(1),
                ProtoValue::Number(protocol),
                bytes_field(&LOOPBACK),
                bytes_field(&LOOPBACK),
            ];
            assert_eq!(
                (1..=5).map(|field_number| message[&field_number].clone()).collect::<Vec<_>>(),
                expected
            );
            assert_eq!([&message[&6], &message[&7]], [&ports[0], &ports[1]]);
        }
        assert_eq!((query_message.get(&10), query_message.get(&14)), (Some(&bytes_field(query)), None));
        assert_eq!(
            (response_message.get(&10), response_message.get(&14)),
            (None, Some(&bytes_field(response)))
        );
        let time = |message: &ProtoFields, field_number: u64| match (
            &message[&field_number],
            &message[&(field_number + 1)],
        ) {
            (ProtoValue::Number(seconds), ProtoValue::Number(ns)) => (*seconds, *ns),
            other => panic!("{other:?}"),
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        assert!(time(&response_message, 8) <= time(&response_message, 12), "the query precedes the response");
        assert!(now.abs_diff(time(&query_message, 8).0) <= TEST_TIMEOUT.as_secs());
    };
    // A static name, a steered name, and an explanation from the slow path.
    let queries = [
        TestQuery::new("ns1.live.example.com.", "A"),
        play_query(SINGAPORE),
        TestQuery::new("_why.play.live.example.com.", "TXT"),
    ];
    for query in queries {
        let socket = connect_udp(server_address);
        let response = udp_exchange(&socket, &query.to_bytes()).unwrap();
        assert_exchange(1, socket.local_addr().unwrap(), &query.to_bytes(), &response);
    }
    let mut stream = TcpStream::connect(server_address).unwrap();
    for _ in 0..2 {
        let response = tcp_round_trip(&mut stream, &play_query(SINGAPORE).to_bytes());
        assert_exchange(2, stream.local_addr().unwrap(), &play_query(SINGAPORE).to_bytes(), &response);
    }
    wait_until("all messages are counted", || {
        server.metric("steerdns_dnstap_messages_total{outcome=\"sent\"}") == 10.0
    });
    assert_eq!(server.stop().code(), Some(0));
    assert!(reader.read_message().is_none(), "the stream ends cleanly");
}

#[test]
fn a_stalled_reader_loses_messages_but_no_responses() {
    let (fixture, listener) = dnstap_fixture();
    let server = fixture.start_server();
    let _stalled_reader = DnstapReader::accept(&listener);
    // Add 60,000 bytes of padding (RFC 7830), so that a few queries fill the buffer.
    let mut query = TestQuery::new("ns1.live.example.com.", "A").to_bytes();
    query[11] = 1;
    query.extend(b"\0\0\x29\x04\xd0\0\0\0\0\xea\x64\0\x0c\xea\x60");
    query.resize(query.len() + 60_000, 0);
    let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let dropped = "steerdns_dnstap_messages_total{outcome=\"dropped\"}";
    let mut sent = 0;
    while server.metric(dropped) == 0.0 {
        sent += 100;
        assert!(sent <= 2_000, "nothing was dropped after {sent} queries of 60,000 bytes");
        for _ in 0..100 {
            assert_eq!(tcp_round_trip(&mut stream, &query)[3] & 0x0f, 0);
        }
    }
    assert_eq!(server.query(&TestQuery::new("ns1.live.example.com.", "A")).status(), "NOERROR aa");
    assert_eq!(server.stop().code(), Some(0));
}

/// Sends a query, waits for its log line and returns it.
fn query_and_get_log_line(server: &ServerProcess, query: &TestQuery) -> Value {
    let log_start = server.log_line_count();
    server.query(query);
    let line = || server.log_entries()[log_start..].iter().find(|line| line["name"] == *query.name).cloned();
    wait_until("the query is logged", || line().is_some());
    line().unwrap()
}

#[test]
fn queries_are_logged_with_their_reason_once_enabled_by_a_reload() {
    let fixture = ServerFixture::new();
    let server = fixture.start_warm_server();
    server.query(&play_query(SINGAPORE));
    let reload = |log: &str| {
        fixture.write_file("steerdns.toml", &format!("{SERVER_TOML}{log}"));
        assert!(server.run_cli(&["reload"]).status.success());
    };
    reload("[log.queries]\nper_second = 1000\n");
    // The worker threads pick up the setting shortly after the reload.
    let log_start = server.log_line_count();
    wait_until("a query is logged", || {
        server.query(&play_query(SINGAPORE));
        server.log_messages()[log_start..].iter().any(|message| message == "answered")
    });
    let line = query_and_get_log_line(&server, &play_query(SINGAPORE));
    let field = |key: &str| line[key].as_str().unwrap_or_default().to_owned();
    let fields = ["name", "type", "client", "resolver", "transport", "rcode", "cluster", "reason", "target"]
        .map(field);
    let expected = [
        "play.live.example.com.",
        "A",
        SINGAPORE,
        "127.0.0.0/24",
        "udp",
        "NOERROR",
        "sin",
        "first",
        "queries",
    ];
    assert_eq!(fields, expected);
    let line = query_and_get_log_line(&server, &TestQuery::new("no\\010such.live.example.com.", "TXT"));
    assert_eq!(
        (&line["name"], &line["rcode"]),
        (&"no\\010such.live.example.com.".into(), &"NXDOMAIN".into())
    );
    assert_eq!((line.get("cluster"), line.get("reason")), (None, None));

    // A reload also changes the log level. Query logging has its own setting.
    let reloads = Cell::new(0);
    let is_reload_logged = |level: &str| {
        let log_start = server.log_line_count();
        reload(&format!("[log]\nlevel = \"{level}\"\nqueries = {{ per_second = 1000 }}\n"));
        // Once a later query is logged, the reload's line would have arrived too.
        reloads.set(reloads.get() + 1);
        query_and_get_log_line(
            &server,
            &TestQuery::new(&format!("after-{}.live.example.com.", reloads.get()), "A"),
        );
        server.log_messages()[log_start..].iter().any(|message| message == "reloaded")
    };
    wait_until("reloads are not logged", || !is_reload_logged("error"));
    wait_until("reloads are logged", || is_reload_logged("info"));
}
