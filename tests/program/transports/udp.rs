//! Tests DNS over UDP with each engine.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};

use super::{SLOW_PATH_CAPACITY, StubServer, TIMEOUT, UdpEngine, build_query, wait_until};
use crate::support::message::message_id;
use crate::support::retry_interrupted;
use crate::support::skip_without_ipv6;
use crate::support::stall_detector::Deadline;
use steerdns_core::authority::answer::counters::QueryEvent;
use steerdns_net::stream::ConnectionLimits;

/// Returns a socket that accepts datagrams only from `server`.
fn connect(server: SocketAddr) -> UdpSocket {
    let any: SocketAddr = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }.parse().unwrap();
    let client = UdpSocket::bind(any).unwrap();
    client.connect(server).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client
}

fn recv_response(client: &UdpSocket) -> Vec<u8> {
    let mut buf = [0; 4096];
    let len = retry_interrupted(|| client.recv(&mut buf)).expect("a response arrives");
    buf[..len].to_vec()
}

fn round_trip(client: &UdpSocket, query: &[u8]) -> Vec<u8> {
    client.send(query).unwrap();
    recv_response(client)
}

#[test]
fn every_engine_answers_both_families() {
    for &engine in UdpEngine::ALL {
        for address in if skip_without_ipv6() { &["127.0.0.1:0"][..] } else { &["127.0.0.1:0", "[::1]:0"] } {
            let server = StubServer::start(engine, address, ConnectionLimits::default());
            let response =
                Message::from_vec(&round_trip(&connect(server.address), &build_query(7, "a"))).unwrap();
            assert_eq!((response.metadata.id, response.answers.len()), (7, 1), "{engine:?} {address}");
        }
    }
}

#[test]
fn responses_from_all_engines_are_equal_after_decoding() {
    let responses: Vec<_> = UdpEngine::ALL
        .iter()
        .map(|&engine| {
            let server = StubServer::start_udp(engine);
            Message::from_vec(&round_trip(&connect(server.address), &build_query(7, "CaSe"))).unwrap()
        })
        .collect();
    assert!(responses.windows(2).all(|pair| pair[0] == pair[1]), "{responses:#?}");
}

#[test]
fn a_burst_larger_than_a_batch_is_fully_answered() {
    for &engine in UdpEngine::ALL {
        let server = StubServer::start_udp(engine);
        let client = connect(server.address);
        let ids: BTreeSet<u16> = (0..200).collect();
        for &id in &ids {
            client.send(&build_query(id, "a")).unwrap();
        }
        let answered: BTreeSet<u16> = ids.iter().map(|_| message_id(&recv_response(&client))).collect();
        assert_eq!(answered, ids, "{engine:?}");
        wait_until("all responses are counted", || server.totals().answered_count() == 200);
    }
}

#[test]
fn dropped_queries_do_not_affect_the_rest_of_a_batch() {
    let server = StubServer::start_udp(UdpEngine::Mmsg);
    let clients = [connect(server.address), connect(server.address)];
    // The queries may arrive in one batch or in several.
    for round in 0..20 {
        for (i, client) in clients.iter().enumerate() {
            let id = |n| round * 100 + (i as u16) * 50 + n;
            client.send(&build_query(id(0), "nothing")).unwrap();
            client.send(&build_query(id(1), "a")).unwrap();
            client.send(&build_query(id(2), "panic")).unwrap();
            client.send(&[0; 11]).unwrap();
            client.send(&[0; 5000]).unwrap();
            client.send(&build_query(id(3), "large")).unwrap();
            client.send(&build_query(id(4), "a")).unwrap();
        }
        for (i, client) in clients.iter().enumerate() {
            let received: Vec<_> = (0..4)
                .map(|_| recv_response(client))
                .map(|response| {
                    (message_id(&response) - round * 100 - (i as u16) * 50, response[3] & 15, response.len())
                })
                .collect();
            let plain_len = build_query(0, "a").len() + 16;
            assert_eq!(
                received,
                [(1, 0, plain_len), (2, 2, build_query(0, "panic").len()), (3, 0, 1232), (4, 0, plain_len)]
            );
        }
    }
    wait_until("all drops are counted", || {
        server.totals().by_transport[0].event_counts()[QueryEvent::Dropped] == 20 * 2 * 3
    });
    assert_eq!(server.totals().by_transport[0].event_counts()[QueryEvent::Panicked], 40);
}

#[test]
fn a_panic_returns_servfail_and_the_engine_keeps_running() {
    for &engine in UdpEngine::ALL {
        let server = StubServer::start_udp(engine);
        let client = connect(server.address);
        for _ in 0..3 {
            let response = Message::from_vec(&round_trip(&client, &build_query(0xABCD, "panic"))).unwrap();
            assert_eq!(
                (response.metadata.id, response.metadata.response_code),
                (0xABCD, ResponseCode::ServFail)
            );
            assert_eq!(message_id(&round_trip(&client, &build_query(9, "a"))), 9, "{engine:?}");
        }
        wait_until("all panics are counted", || {
            server.totals().by_transport[0].event_counts()[QueryEvent::Panicked] == 3
        });
    }
}

#[test]
fn the_slow_path_responds_from_the_same_socket() {
    for &engine in UdpEngine::ALL {
        let mut server = StubServer::start_udp(engine);
        let client = connect(server.address);
        client.send(&build_query(1, "later")).unwrap();
        let deferred = server.deferred_queries.datagrams.blocking_recv().unwrap();
        assert_eq!(*deferred.query.query, build_query(1, "later"));
        assert_eq!(deferred.endpoints.peer, client.local_addr().unwrap());
        // Other queries are answered in the meantime.
        assert_eq!(message_id(&round_trip(&client, &build_query(2, "a"))), 2);
        let mut response = build_query(1, "later");
        response[2] |= 0x80;
        deferred.respond(&response);
        let response = recv_response(&client);
        assert_eq!(message_id(&response), 1, "{engine:?}");
    }
}

#[test]
fn a_full_slow_path_queue_drops_and_counts_queries() {
    let mut server = StubServer::start_udp(UdpEngine::Mmsg);
    let client = connect(server.address);
    for id in 0..5 {
        client.send(&build_query(id, "later")).unwrap();
    }
    wait_until("all drops are counted", || {
        server.totals().by_transport[0].event_counts()[QueryEvent::DeferredDropped]
            == 5 - SLOW_PATH_CAPACITY as u64
    });
    assert_eq!(
        server.totals().by_transport[0].event_counts()[QueryEvent::Deferred],
        SLOW_PATH_CAPACITY as u64
    );
    assert_eq!(
        message_id(&server.deferred_queries.datagrams.blocking_recv().unwrap().query.query),
        0,
        "the oldest query stays queued"
    );
}

#[test]
fn a_wildcard_listener_responds_from_the_queried_address() {
    let wildcards = [("0.0.0.0:0", &["127.0.0.1", "127.0.0.2", "127.9.8.7"][..]), ("[::]:0", &["::1"])];
    for (listen, destinations) in &wildcards[..if skip_without_ipv6() { 1 } else { 2 }] {
        let mut server = StubServer::start(UdpEngine::Mmsg, listen, ConnectionLimits::default());
        for ip in *destinations {
            // A connected socket accepts responses only from that address.
            let client = connect(SocketAddr::new(ip.parse().unwrap(), server.address.port()));
            for n in 0..3 {
                assert_eq!(message_id(&round_trip(&client, &build_query(n, "a"))), n, "{ip}");
            }
            client.send(&build_query(77, "later")).unwrap();
            server.deferred_queries.datagrams.blocking_recv().unwrap().respond(&build_query(77, "later"));
            assert_eq!(message_id(&recv_response(&client)), 77, "{ip}: via the slow path");
        }
    }
}

#[test]
fn sockets_on_one_port_share_its_queries() {
    use steerdns_net::listen;
    let listeners = listen::bind_listeners("127.0.0.1:0".parse().unwrap(), 4, 0).unwrap();
    // The kernel chooses the socket by the client's port, among other things.
    let clients: Vec<_> = (0..200).map(|_| connect(listeners.address)).collect();
    clients.iter().for_each(|client| assert_eq!(client.send(b"?").unwrap(), 1));
    let shares: Vec<usize> = listeners
        .udp
        .iter()
        .map(|socket| {
            socket.set_nonblocking(true).unwrap();
            std::iter::from_fn(|| socket.recv(&mut [0; 16]).ok()).count()
        })
        .collect();
    assert_eq!(shares.iter().sum::<usize>(), clients.len());
    assert!(shares.iter().all(|&share| share > 0), "{shares:?}");
}

#[test]
fn an_idle_server_stops_promptly() {
    for &engine in UdpEngine::ALL {
        let mut server = StubServer::start_udp(engine);
        assert_eq!(message_id(&round_trip(&connect(server.address), &build_query(1, "a"))), 1);
        let deadline = Deadline::start(Duration::from_secs(5));
        server.shut_down();
        // Stopping takes 250 ms, plus up to 2 s for connections to drain, and more on a busy machine.
        deadline.assert_met(&format!("stopping {engine:?}"));
    }
}
