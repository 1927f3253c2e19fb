//! Floods the server from many networks at half of its capacity while a legitimate client queries it. The
//! client must lose nothing, and response rate limiting must hold each network to its limit. The test needs
//! an otherwise idle machine.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::support::dns_client::TestQuery;
use crate::support::fixture::{SERVER_TOML, ServerFixture};
use crate::support::server_process::{ServerProcess, udp_exchange, wait_until};
use crate::support::stall_detector::StallDetector;

/// The number of networks in the flood.
const NETWORKS: usize = 8;
/// The number of sockets per network.
const SOCKETS: usize = 4;
/// The most responses of one kind that a network gets per second with the default limit (docs/design.md).
const RATE_LIMIT: f64 = 562.0;
/// The duration of the saturation test and of the flood.
const SATURATION_DURATION: Duration = Duration::from_secs(2);
const FLOOD_DURATION: Duration = Duration::from_secs(8);
/// The legitimate client's query interval and timeout.
const CLIENT_INTERVAL: Duration = Duration::from_millis(5);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of queries between two clock reads.
const BURST: u64 = 16;
/// The maximum backlog that a flood catches up on, so that a machine stall does not cause a burst.
const MAX_BACKLOG_SECS: f64 = 0.005;

/// Returns a UDP socket that is bound to `address` and connected to `server`.
fn connect_from(address: [u8; 4], server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::from(address), 0)).unwrap();
    socket.connect(server).unwrap();
    socket
}

/// A thread that sends queries until stopped, and ignores the responses.
struct QueryFlood {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl QueryFlood {
    /// Starts sending from `addresses` in turn, at `rate` queries per second, or as fast as possible if
    /// `rate` is `None`.
    fn start(server: SocketAddr, addresses: impl Iterator<Item = [u8; 4]>, rate: Option<f64>) -> QueryFlood {
        let sockets: Vec<UdpSocket> = addresses.map(|address| connect_from(address, server)).collect();
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let query = TestQuery::new("play.live.example.com.", "A").to_bytes();
            let (start, mut sent, mut skipped) = (Instant::now(), 0, 0.0_f64);
            while !stopped.load(Ordering::Relaxed) {
                if let Some(rate) = rate {
                    let backlog = start.elapsed().as_secs_f64() * rate - sent as f64 - skipped;
                    if backlog < 0.0 {
                        thread::sleep(Duration::from_micros(200));
                        continue;
                    }
                    skipped += (backlog - rate * MAX_BACKLOG_SECS).max(0.0);
                }
                for index in sent..sent + BURST {
                    let _ = sockets[(index % sockets.len() as u64) as usize].send(&query);
                }
                sent += BURST;
            }
            sent
        });
        QueryFlood { stop, thread }
    }

    /// Stops the flood, and returns the number of queries sent.
    fn finish(self) -> f64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap() as f64
    }
}

/// Returns the number of queries that the server answered or rate limited.
fn processed_queries(served: &ServerProcess) -> f64 {
    ["steerdns_dns_responses_total", "steerdns_rate_limited_total"]
        .iter()
        .map(|name| served.metric_sum(name))
        .sum()
}

/// Returns the number of full responses, excluding slipped ones.
fn full_responses(served: &ServerProcess) -> f64 {
    served.metric_sum("steerdns_dns_responses_total") - served.metric_sum("steerdns_rate_slipped_total")
}

/// Waits until the server has processed all pending queries.
fn wait_until_idle(served: &ServerProcess) {
    let last = Cell::new(-1.0);
    wait_until("no queries are pending", || {
        thread::sleep(Duration::from_millis(100));
        processed_queries(served) == last.replace(processed_queries(served))
    });
}

#[test]
fn legitimate_client_loses_no_queries_while_a_flood_is_rate_limited() {
    let fixture = ServerFixture::new();
    // Only the networks that measure saturation are exempt from rate limits.
    let config = format!("{SERVER_TOML}[udp]\nthreads = 2\n[rrl]\nallow = [\"127.8.0.0/16\"]\n");
    fixture.write_file("steerdns.toml", &config);
    let served = fixture.start_warm_server();
    let server = served.addresses[0];

    let flood = QueryFlood::start(server, (1..=8).map(|host| [127, 8, 0, host]), None);
    let (start, before) = (Instant::now(), processed_queries(&served));
    thread::sleep(SATURATION_DURATION);
    let saturation = (processed_queries(&served) - before) / start.elapsed().as_secs_f64();
    flood.finish();

    let sources = (0..NETWORKS * SOCKETS)
        .map(|index| [127, 20 + (index % NETWORKS) as u8, 0, (index / NETWORKS) as u8 + 1]);
    let legitimate = connect_from([127, 9, 9, 9], server);
    legitimate.set_read_timeout(Some(CLIENT_TIMEOUT)).unwrap();
    wait_until_idle(&served);
    let before = full_responses(&served);
    let flood = QueryFlood::start(server, sources, Some(saturation / 2.0));
    let (stall_detector, start, mut queries, mut lost) = (StallDetector::start(), Instant::now(), 0, 0);
    let mut slowest = Duration::ZERO;
    while start.elapsed() < FLOOD_DURATION {
        let mut query = TestQuery::new("play.live.example.com.", "A").to_bytes();
        query[..2].copy_from_slice(&(queries as u16).to_be_bytes());
        let sent = Instant::now();
        lost += usize::from(udp_exchange(&legitimate, &query).is_err());
        slowest = slowest.max(sent.elapsed());
        queries += 1;
        thread::sleep(CLIENT_INTERVAL);
    }
    let seconds = start.elapsed().as_secs_f64();
    let active_seconds = seconds - stall_detector.stall_time(start, Instant::now()).as_secs_f64();
    let sent = flood.finish();
    wait_until_idle(&served);
    let full = full_responses(&served) - before - (queries - lost) as f64;
    eprintln!(
        "saturation: {saturation:.0}/s; flood: {:.0}/s, {full:.0} answers ({:.0}/s per network); \
         legitimate client: {queries} queries, {lost} lost, slowest {slowest:.1?}",
        sent / seconds,
        full / seconds / NETWORKS as f64
    );
    assert!(queries > 200 && lost == 0, "{lost} of {queries} lost");
    assert!(
        sent / active_seconds > saturation / 4.0,
        "the flood was too slow: {:.0} of {saturation:.0}/s",
        sent / active_seconds
    );
    // The server counts whole seconds, so the flood may cover one more than its duration.
    assert!(full <= RATE_LIMIT * NETWORKS as f64 * (seconds + 1.0), "{full} answers in {seconds} s");
}
