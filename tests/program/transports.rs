//! Tests the UDP and TCP transports with real sockets on ephemeral ports and a stub query handler.
#![allow(unsafe_code, reason = "a counting allocator must implement the unsafe `GlobalAlloc` trait")]

mod tcp;
mod udp;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::panic;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::answer::worker::{
    DeferredQuery, QueryTime, ReplyAction, ResponseInfo, Transport, Worker,
};
use steerdns_core::authority::snapshot::{Snapshot, SnapshotCell};
use steerdns_core::topology::cluster::IpFamily;
use steerdns_net::deferred;
use steerdns_net::handler::HandlerContext;
use steerdns_net::stream::{self, ConnectionCounters, ConnectionLimits, StreamProtocol};
use steerdns_net::{hickory, listen};

/// Upper limit for any wait; generous to allow for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Capacity of the slow-path queue.
const SLOW_PATH_CAPACITY: usize = 2;

thread_local! {
    /// Bytes that this thread has allocated and not freed. Each test's server has its own threads, so tests
    /// do not affect each other.
    static ALLOCATED_BYTES: Cell<isize> = const { Cell::new(0) };
    /// The highest value of that count so far.
    static PEAK_ALLOCATED_BYTES: Cell<isize> = const { Cell::new(0) };
}

/// Wraps the system allocator and counts allocated bytes per thread.
struct CountingAllocator;

impl CountingAllocator {
    fn record(allocated: usize, freed: usize) {
        ALLOCATED_BYTES.set(ALLOCATED_BYTES.get() + allocated as isize - freed as isize);
        PEAK_ALLOCATED_BYTES.set(PEAK_ALLOCATED_BYTES.get().max(ALLOCATED_BYTES.get()));
    }
}

// SAFETY: the system allocator does all the work; counting neither allocates nor unwinds.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        CountingAllocator::record(layout.size(), 0);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`, which is the same as that of
        // `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        CountingAllocator::record(size, layout.size());
        // SAFETY: as above; `pointer` came from `System`.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        CountingAllocator::record(0, layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The implementation that serves UDP.
#[derive(Clone, Copy, Debug, PartialEq)]
enum UdpEngine {
    Mmsg,
    Hickory,
}

impl UdpEngine {
    const ALL: &[UdpEngine] = &[UdpEngine::Mmsg, UdpEngine::Hickory];
}

/// Builds a query whose first label selects the behavior of the stub handler.
fn build_query(id: u16, label: &str) -> Vec<u8> {
    let mut query = [id.to_be_bytes(), [1, 0], [0, 1], [0; 2], [0; 2], [0; 2]].concat();
    query.push(label.len() as u8);
    query.extend(label.as_bytes());
    query.extend(b"\x07example\0\0\x01\0\x01");
    query
}

fn stub_response_info() -> ResponseInfo {
    ResponseInfo { qtype: 1, ..ResponseInfo::default() }
}

/// Responds according to the first label of the query name.
fn stub_respond(
    _: &Snapshot,
    worker: &mut Worker,
    _: QueryTime,
    buf: &mut [u8],
    len: usize,
    _: IpAddr,
    transport: Transport,
) -> ReplyAction {
    let label = buf.get(13..13 + usize::from(buf[12])).unwrap_or_default();
    let padded_len = match label {
        b"nothing" => return ReplyAction::Drop,
        b"later" => return ReplyAction::Defer(DeferredQuery { query: buf[..len].into(), key: None }),
        b"held" => {
            let peak = PEAK_ALLOCATED_BYTES.get().to_be_bytes();
            buf[len..len + peak.len()].copy_from_slice(&peak);
            return ReplyAction::Send(len + peak.len(), stub_response_info());
        }
        b"panic" => {
            buf[..12].fill(0xFF);
            panic!("a test's panic");
        }
        b"large" if transport == Transport::Tcp => 60_000,
        b"large" => 1232,
        _ => 0,
    };
    buf[2] |= 0x84; // QR, AA
    buf[7] = 1;
    // The last byte counts the responses that this thread has sent.
    worker.rotations[0] = worker.rotations[0].wrapping_add(1);
    buf[len..len + 16].copy_from_slice(b"\xC0\x0C\0\x01\0\x01\0\0\0\x14\0\x04\xC0\0\x02\0");
    buf[len + 15] = worker.rotations[0] as u8;
    let end = (len + 16).max(padded_len);
    buf[len + 16..end].fill(0);
    ReplyAction::Send(end, stub_response_info())
}

/// An in-process server that stops when dropped.
struct StubServer {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    counters: Vec<Arc<QueryCounters>>,
    connections: Arc<ConnectionCounters>,
    deferred_queries: deferred::SlowPathReceiver,
}

impl StubServer {
    /// Starts one UDP thread with `engine` and one TCP thread with `limits`, both on `address`.
    fn start(engine: UdpEngine, address: &str, limits: ConnectionLimits) -> StubServer {
        silence_expected_panics();
        let listeners = listen::bind_listeners(address.parse().unwrap(), 1, 1).unwrap();
        let address = listeners.address;
        let (slow_path, deferred_queries) = deferred::slow_path_channel(SLOW_PATH_CAPACITY);
        let stop = Arc::new(AtomicBool::new(false));
        let snapshot_cell = Arc::new(SnapshotCell::new(Snapshot::default()));
        let context = HandlerContext {
            snapshot_cell,
            respond: stub_respond,
            slow_path,
            panic_log: Arc::default(),
            stop: Arc::clone(&stop),
        };
        let family = IpFamily::from_address(address.ip());
        let new_counters = |transport| Arc::new(QueryCounters::new(transport, family));
        let (udp, tcp) = (new_counters(Transport::Udp), new_counters(Transport::Tcp));
        let counters = vec![Arc::clone(&udp), Arc::clone(&tcp)];
        let connections = Arc::<ConnectionCounters>::default();
        let mut threads = Vec::new();
        let socket = listeners.udp.into_iter().next().unwrap();
        let listener = listeners.tcp.into_iter().next().unwrap();
        let (udp_context, counts) = (context.clone(), Arc::clone(&connections));
        threads.push(thread::spawn(move || {
            let socket = Arc::new(socket);
            match engine {
                UdpEngine::Mmsg => {
                    steerdns_net::udp::serve(&socket, &udp_context, Worker::default(), &udp, 1232)
                }
                UdpEngine::Hickory => hickory::serve(&socket, &udp_context, Worker::default(), &udp),
            }
            .unwrap();
        }));
        threads.push(thread::spawn(move || {
            let listeners = vec![(listener, tcp, StreamProtocol::Tcp)];
            stream::serve(listeners, &context, Worker::default(), limits, counts).unwrap();
        }));
        StubServer { address, stop, threads, counters, connections, deferred_queries }
    }

    fn start_udp(engine: UdpEngine) -> StubServer {
        StubServer::start(engine, "127.0.0.1:0", ConnectionLimits::default())
    }

    fn start_tcp(limits: ConnectionLimits) -> StubServer {
        StubServer::start(UdpEngine::Mmsg, "127.0.0.1:0", limits)
    }

    fn totals(&self) -> QueryTotals {
        QueryTotals::new(&self.counters)
    }

    /// Returns the connection metrics as `/metrics` formats them.
    fn connection_metrics(&self) -> String {
        let mut text = steerdns_core::base::metrics::Exposition::default();
        ConnectionCounters::write_metrics(
            &[Arc::clone(&self.connections)],
            "steerdns_tcp_",
            "TCP",
            &mut text,
        );
        text.into_text()
    }

    /// Stops the server and waits for its threads to exit.
    fn shut_down(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
    }
}

impl Drop for StubServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Polls until `condition` is true. Panics with `description` on timeout.
fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until: {description}");
        thread::yield_now();
    }
}

/// Installs a panic hook that hides the stub handler's deliberate panics.
fn silence_expected_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if info.payload().downcast_ref() != Some(&"a test's panic") {
                default_hook(info);
            }
        }));
    });
}
