//! Tests DNS over TCP: framing, limits and connection shutdown.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use hickory_proto::op::{Message, ResponseCode};

use super::{SLOW_PATH_CAPACITY, StubServer, TIMEOUT, build_query, wait_until};
use crate::support::current_test_name;
use crate::support::message::{message_id, with_length_prefix};
use crate::support::retry_interrupted;
use crate::support::stall_detector::Deadline;
use steerdns_core::authority::answer::counters::QueryEvent;
use steerdns_net::stream::ConnectionLimits;

fn connect(server: SocketAddr) -> TcpStream {
    let client = TcpStream::connect(server).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.set_nodelay(true).unwrap();
    client
}

/// Reads the next length-prefixed response. Fails if the connection is closed.
fn read_response(client: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut len = [0; 2];
    client.read_exact(&mut len)?;
    let mut message = vec![0; usize::from(u16::from_be_bytes(len))];
    client.read_exact(&mut message)?;
    Ok(message)
}

/// Sends a query with the given ID and returns the ID of the next response.
fn round_trip(client: &mut TcpStream, id: u16) -> io::Result<u16> {
    client.write_all(&with_length_prefix(&build_query(id, "a")))?;
    read_response(client).map(|response| message_id(&response))
}

/// Blocks on a read and returns whether the server closed or reset the connection.
fn is_closed_by_server(client: &mut TcpStream) -> bool {
    match retry_interrupted(|| client.read(&mut [0])) {
        Ok(len) => len == 0,
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}

#[test]
fn pipelined_queries_are_answered_in_order() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    let batch: Vec<u8> = (0..1000).flat_map(|n| with_length_prefix(&build_query(n, "a"))).collect();
    client.write_all(&batch).unwrap();
    for n in 0..1000 {
        assert_eq!(message_id(&read_response(&mut client).unwrap()), n);
    }
}

#[test]
fn queries_from_one_segment_are_answered_in_order_in_one_segment() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    // Few enough to fit in one segment in both directions, on any interface.
    let batch: Vec<u8> = (0..30).flat_map(|n| with_length_prefix(&build_query(n, "a"))).collect();
    // Repeat, because separately sent responses could arrive together by chance.
    for _ in 0..20 {
        client.write_all(&batch).unwrap();
        let mut bytes = [0; 4096];
        let len = retry_interrupted(|| client.read(&mut bytes)).unwrap();
        let mut responses = &bytes[..len];
        for n in 0..30 {
            assert_eq!(read_response(&mut responses).map(|response| message_id(&response)).ok(), Some(n));
        }
        assert!(responses.is_empty());
    }
}

#[test]
fn a_query_may_arrive_byte_by_byte() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    for n in 0..3 {
        for byte in with_length_prefix(&build_query(n, "a")) {
            client.write_all(&[byte]).unwrap();
        }
        assert_eq!(message_id(&read_response(&mut client).unwrap()), n);
    }
}

#[test]
fn the_largest_message_is_read_completely() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    let mut largest = build_query(5, "nothing");
    largest.resize(65_535, 0);
    client.write_all(&with_length_prefix(&largest)).unwrap();
    assert_eq!(round_trip(&mut client, 6).unwrap(), 6);
    assert_eq!(server.totals().by_transport[1].event_counts()[QueryEvent::Dropped], 1);
}

#[test]
fn a_slow_reader_receives_large_responses_intact() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    let (writer, n) = (client.try_clone().unwrap(), 200);
    thread::scope(|scope| {
        scope.spawn(move || {
            let batch: Vec<u8> = (0..n).flat_map(|n| with_length_prefix(&build_query(n, "large"))).collect();
            (&writer).write_all(&batch).unwrap();
        });
        for n in 0..n {
            let response = read_response(&mut client).unwrap();
            assert_eq!((message_id(&response), response.len()), (n, 60_000));
        }
    });
}

#[test]
fn a_message_shorter_than_a_header_closes_the_connection() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    client.write_all(&with_length_prefix(&[0; 11])).unwrap();
    assert!(is_closed_by_server(&mut client));
    assert_eq!(round_trip(&mut connect(server.address), 1).unwrap(), 1);
}

#[test]
fn a_half_closed_client_still_gets_its_responses() {
    let mut server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    client
        .write_all(
            &[with_length_prefix(&build_query(1, "later")), with_length_prefix(&build_query(2, "a"))]
                .concat(),
        )
        .unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(message_id(&read_response(&mut client).unwrap()), 2);
    server.deferred_queries.streams.blocking_recv().unwrap().respond(&build_query(1, "later"));
    assert_eq!(message_id(&read_response(&mut client).unwrap()), 1);
    assert!(is_closed_by_server(&mut client));
}

#[test]
fn a_panic_returns_servfail_and_the_connection_stays_open() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    client.write_all(&with_length_prefix(&build_query(0xABCD, "panic"))).unwrap();
    let response = Message::from_vec(&read_response(&mut client).unwrap()).unwrap();
    assert_eq!((response.metadata.id, response.metadata.response_code), (0xABCD, ResponseCode::ServFail));
    assert_eq!(response.queries.len(), 1);
    assert_eq!(round_trip(&mut client, 2).unwrap(), 2);
    wait_until("the panic is counted", || {
        server.totals().by_transport[1].event_counts()[QueryEvent::Panicked] == 1
    });
}

#[test]
fn the_slow_path_does_not_block_other_queries() {
    let mut server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    client.write_all(&with_length_prefix(&build_query(1, "later"))).unwrap();
    let deferred = server.deferred_queries.streams.blocking_recv().unwrap();
    assert_eq!(round_trip(&mut client, 2).unwrap(), 2);
    deferred.respond(&build_query(1, "later"));
    assert_eq!(read_response(&mut client).unwrap(), build_query(1, "later"));
    // Queries beyond the limits of the queue and of the connection wait.
    let send = |client: &mut std::net::TcpStream, count: u16| {
        (0..count).for_each(|id| client.write_all(&with_length_prefix(&build_query(id, "later"))).unwrap())
    };
    send(&mut client, 48);
    for first in [0, 16, 32] {
        let jobs: Vec<_> =
            (0..16).map(|_| server.deferred_queries.streams.blocking_recv().unwrap()).collect();
        assert!(server.deferred_queries.streams.is_empty());
        for (job, id) in jobs.into_iter().zip(first..) {
            assert_eq!(message_id(&job.query.query), id);
            job.respond(&build_query(id, "later"));
            assert_eq!(read_response(&mut client).unwrap(), build_query(id, "later"));
        }
    }
    send(&mut client, SLOW_PATH_CAPACITY as u16);
    // Queries that the slow path drops do not delay closing the connection.
    client.shutdown(Shutdown::Write).unwrap();
    for _ in 0..SLOW_PATH_CAPACITY {
        drop(server.deferred_queries.streams.blocking_recv());
    }
    assert!(is_closed_by_server(&mut client));
}

#[test]
fn an_idle_connection_is_closed() {
    let limits = ConnectionLimits { idle_timeout: Duration::from_secs(2), ..ConnectionLimits::default() };
    let server = StubServer::start_tcp(limits);
    let mut client = connect(server.address);
    let started = Instant::now();
    assert_eq!(round_trip(&mut client, 1).unwrap(), 1);
    assert!(is_closed_by_server(&mut client));
    assert!(
        started.elapsed() >= limits.idle_timeout,
        "closed before the idle timeout, after {:?}",
        started.elapsed()
    );
    wait_until("the idle timeout is counted", || {
        server.connection_metrics().contains("closed_total{cause=\"idle\"} 1\n")
    });
    wait_until("the connection is released", || {
        server.connection_metrics().contains("steerdns_tcp_connections 0\n")
    });
}

#[test]
fn a_trickling_message_does_not_keep_its_connection_open() {
    let server = StubServer::start_tcp(ConnectionLimits {
        idle_timeout: Duration::from_millis(300),
        ..ConnectionLimits::default()
    });
    let mut client = connect(server.address);
    client.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    client.write_all(&[0xFF, 0xFF]).unwrap();
    let started = Instant::now();
    // Bytes arrive steadily, but the message is never completed.
    while client.write_all(&[0]).is_ok() {
        match client.read(&mut [0]) {
            Ok(0) => break,
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => break,
            _ => assert!(started.elapsed() < TIMEOUT, "still open"),
        }
    }
    wait_until("the idle timeout is counted", || {
        server.connection_metrics().contains("closed_total{cause=\"idle\"} 1\n")
    });
}

#[test]
fn a_new_connection_evicts_the_longest_idle_one_of_the_same_client() {
    let server = StubServer::start_tcp(ConnectionLimits { max_per_client: 3, ..ConnectionLimits::default() });
    let mut clients: Vec<_> = (0..3).map(|_| connect(server.address)).collect();
    // The first connection is the oldest, but has not been idle the longest.
    for n in [1, 2, 0] {
        assert_eq!(round_trip(&mut clients[n], 7).unwrap(), 7);
    }
    assert_eq!(round_trip(&mut connect(server.address), 8).unwrap(), 8);
    assert!(is_closed_by_server(&mut clients[1]));
    assert_eq!(round_trip(&mut clients[2], 9).unwrap(), 9);
    assert_eq!(round_trip(&mut clients[0], 9).unwrap(), 9);
    assert!(server.connection_metrics().contains("closed_total{cause=\"evicted\"} 1\n"));
}

#[test]
fn idle_connections_do_not_lock_out_new_clients() {
    let server = StubServer::start_tcp(ConnectionLimits {
        max_connections: 20,
        idle_timeout: Duration::from_secs(3600),
        ..ConnectionLimits::default()
    });
    let mut open_connections: Vec<_> = (0..300).map(|_| connect(server.address)).collect();
    let deadline = Deadline::start(Duration::from_secs(5));
    assert_eq!(round_trip(&mut connect(server.address), 1).unwrap(), 1);
    deadline.assert_met("serving a new client");
    assert!(is_closed_by_server(&mut open_connections[0]));
    wait_until("the connection count is within the limit", || {
        let text = server.connection_metrics();
        let open = text.lines().find_map(|line| line.strip_prefix("steerdns_tcp_connections "));
        open.is_some_and(|open| open.parse::<u32>().unwrap() <= 20)
    });
}

#[test]
fn a_client_that_does_not_read_gets_backpressure_and_is_then_closed() {
    let server = StubServer::start_tcp(ConnectionLimits {
        write_timeout: Duration::from_millis(300),
        ..ConnectionLimits::default()
    });
    let stalled_client = connect(server.address);
    stalled_client.set_write_timeout(Some(TIMEOUT)).unwrap();
    // 2,000 responses of 60,000 bytes each: more than any socket buffer holds.
    let batch: Vec<u8> = (0..2000).flat_map(|n| with_length_prefix(&build_query(n, "large"))).collect();
    // How much is accepted depends on the kernel's buffers.
    let _ = (&stalled_client).write_all(&batch);
    assert_eq!(round_trip(&mut connect(server.address), 1).unwrap(), 1, "others are served meanwhile");
    wait_until("the stalled connection is closed", || {
        server.connection_metrics().contains("closed_total{cause=\"stalled\"} 1\n")
    });
    assert!(
        server.totals().by_transport[1].answered_count() < 2000,
        "the server stops reading from a client that does not read"
    );
}

#[test]
fn memory_use_is_bounded_for_clients_that_do_not_read() {
    const STALLED_CLIENTS: usize = 8;
    /// Memory per connection: 16 KiB of unread queries, one response beyond 16 KiB, and the connection's own
    /// state.
    const BYTES_PER_CONNECTION: usize = 16 * 1024 + (2 + 60_000) + 8 * 1024;
    let server = StubServer::start_tcp(ConnectionLimits {
        write_timeout: Duration::from_secs(1),
        ..ConnectionLimits::default()
    });
    let peak_allocated = || {
        let mut client = connect(server.address);
        client.write_all(&with_length_prefix(&build_query(1, "held"))).unwrap();
        let response = read_response(&mut client).unwrap();
        usize::from_be_bytes(*response.last_chunk().unwrap())
    };
    let before = peak_allocated();
    // 2,000 queries of 600 bytes with responses of 60,000 bytes: more than any socket buffer holds, in both
    // directions.
    let mut query = build_query(1, "large");
    query.resize(600, 0);
    let batch = with_length_prefix(&query).repeat(2000);
    thread::scope(|scope| {
        for _ in 0..STALLED_CLIENTS {
            scope.spawn(|| {
                let mut stalled_client = connect(server.address);
                stalled_client.set_write_timeout(Some(TIMEOUT)).unwrap();
                // The write returns when the server closes the connection.
                let _ = stalled_client.write_all(&batch);
                let closed = format!("closed_total{{cause=\"stalled\"}} {STALLED_CLIENTS}\n");
                wait_until("the stalled connections are closed", || {
                    server.connection_metrics().contains(&closed)
                });
            });
        }
    });
    let growth = peak_allocated() - before;
    assert!(
        (1..=STALLED_CLIENTS * BYTES_PER_CONNECTION).contains(&growth),
        "{growth} bytes for {STALLED_CLIENTS} connections"
    );
}

#[test]
fn one_client_cannot_starve_another() {
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let (done, started) = (AtomicBool::new(false), Instant::now());
    let writer = connect(server.address);
    let reader = writer.try_clone().unwrap();
    thread::scope(|scope| {
        let batch: Vec<u8> = (0..1000).flat_map(|n| with_length_prefix(&build_query(n, "a"))).collect();
        scope.spawn(|| {
            let batch = batch;
            // The flood outlasts the other client's read timeout, so that client fails if it has to wait for the end.
            while !done.load(Ordering::Relaxed) && started.elapsed() < 2 * TIMEOUT {
                (&writer).write_all(&batch).unwrap();
            }
            let _ = writer.shutdown(Shutdown::Write);
        });
        scope.spawn(
            || while retry_interrupted(|| (&reader).read(&mut [0; 65_536])).is_ok_and(|len| len > 0) {},
        );
        let mut other = connect(server.address);
        for n in 0..100 {
            let deadline = Deadline::start(Duration::from_secs(5));
            assert_eq!(round_trip(&mut other, n).unwrap(), n);
            deadline.assert_met("serving the other client");
        }
        done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn shutdown_drains_pending_queries() {
    let mut server = StubServer::start_tcp(ConnectionLimits::default());
    let (mut active, mut idle) = (connect(server.address), connect(server.address));
    assert_eq!(round_trip(&mut idle, 1).unwrap(), 1);
    active
        .write_all(
            &[with_length_prefix(&build_query(1, "later")), with_length_prefix(&build_query(2, "a"))]
                .concat(),
        )
        .unwrap();
    let deferred = server.deferred_queries.streams.blocking_recv().unwrap();
    server.stop.store(true, Ordering::Relaxed);
    assert!(is_closed_by_server(&mut idle));
    deferred.respond(&build_query(1, "later"));
    assert_eq!(message_id(&read_response(&mut active).unwrap()), 2);
    assert_eq!(
        message_id(&read_response(&mut active).unwrap()),
        1,
        "a query received before shutdown is answered"
    );
    assert!(is_closed_by_server(&mut active));
    let deadline = Deadline::start(Duration::from_secs(5));
    server.shut_down();
    deadline.assert_met("stopping");
    assert!(TcpStream::connect(server.address).is_err(), "the listener is closed");
}

/// Reruns itself in a separate process with a low limit on open files.
#[test]
fn running_out_of_file_descriptors_evicts_the_longest_idle_connection() {
    const CHILD_ENV_VAR: &str = "STEERDNS_TEST_FEW_FILES";
    if env::var_os(CHILD_ENV_VAR).is_none() {
        let script = "ulimit -n 64 && exec \"$0\" --exact \"$1\"";
        let mut child = std::process::Command::new("sh");
        let output = child
            .args(["-c", script])
            .arg(env::current_exe().unwrap())
            .arg(current_test_name())
            .env(CHILD_ENV_VAR, "1")
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
        return;
    }
    let server = StubServer::start_tcp(ConnectionLimits::default());
    let mut first = connect(server.address);
    assert_eq!(round_trip(&mut first, 1).unwrap(), 1);
    // This process has both ends of each connection, so the server's accept must soon fail.
    let mut open_connections = Vec::new();
    while let Ok(client) = TcpStream::connect(server.address) {
        open_connections.push(client);
    }
    wait_until("an accept error is counted", || {
        !server.connection_metrics().contains("accept_errors_total 0\n")
    });
    assert!(is_closed_by_server(&mut first), "the longest idle connection is evicted");
    // The loop above may have used up the descriptors that the server freed, so release some.
    open_connections.truncate(open_connections.len() / 2);
    let mut last = connect(server.address);
    assert_eq!(round_trip(&mut last, 3).unwrap(), 3);
}

#[test]
fn backlog_of_streams_leaves_room_for_datagrams() {
    let mut server = StubServer::start_tcp(ConnectionLimits::default());
    let mut client = connect(server.address);
    (0..16).for_each(|id| client.write_all(&with_length_prefix(&build_query(id, "later"))).unwrap());
    wait_until("the queue is full", || server.deferred_queries.streams.len() == SLOW_PATH_CAPACITY);
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.send_to(&build_query(99, "later"), server.address).unwrap();
    wait_until("the datagram is queued", || !server.deferred_queries.datagrams.is_empty());
    assert_eq!(message_id(&server.deferred_queries.datagrams.blocking_recv().unwrap().query.query), 99);
}
