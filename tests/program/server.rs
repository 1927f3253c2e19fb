//! Tests the transports with real sockets on port 0. The answers are dummies.
#![allow(unsafe_code, reason = "an allocator that counts is an allocator")]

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

use steerdns::io::net::deferred::{self, SlowPathJob};
use steerdns::io::net::handler::HandlerContext;
use steerdns::io::net::stream::{self, ConnectionCounters, ConnectionLimits, StreamProtocol};
use steerdns::io::net::{hickory, listen, udp_portable};
use steerdns::places::cluster::IpFamily;
use steerdns::serving::answer::counters::QueryCounters;
use steerdns::serving::answer::metrics::QueryTotals;
use steerdns::serving::answer::worker::{
    DeferredQuery, QueryTime, ReplyAction, ResponseInfo, Transport, Worker,
};
use steerdns::serving::snapshot::{Snapshot, SnapshotCell};

/// The patience of these tests, for busy machines.
const PATIENCE: Duration = Duration::from_secs(20);

/// The capacity of the cold lane.
const LANE: usize = 2;

thread_local! {
    /// The octets that this thread has allocated and not freed. Each test's server has its own threads, so tests do not disturb each
    /// other.
    static HELD: Cell<isize> = const { Cell::new(0) };
    /// The maximum of that number.
    static MOST_HELD: Cell<isize> = const { Cell::new(0) };
}

/// The system's allocator, with a count for each thread.
struct Counting;

impl Counting {
    fn count(more: usize, less: usize) {
        HELD.set(HELD.get() + more as isize - less as isize);
        MOST_HELD.set(MOST_HELD.get().max(HELD.get()));
    }
}

// SAFETY: everything is the system allocator's doing; the count neither allocates nor unwinds.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        Counting::count(layout.size(), 0);
        // SAFETY: the caller keeps the contract of `GlobalAlloc::alloc`, which is that of `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        Counting::count(size, layout.size());
        // SAFETY: as above; `pointer` came from `System`.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        Counting::count(0, layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// How UDP is served.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Engine {
    #[cfg(target_os = "linux")]
    Mmsg,
    Portable,
    Hickory,
}

impl Engine {
    const ALL: &[Engine] = &[
        #[cfg(target_os = "linux")]
        Engine::Mmsg,
        Engine::Portable,
        Engine::Hickory,
    ];
    const OURS: &[Engine] = &[
        #[cfg(target_os = "linux")]
        Engine::Mmsg,
        Engine::Portable,
    ];
}

/// A query whose first label selects the behaviour.
fn query(id: u16, what: &str) -> Vec<u8> {
    let mut query = [id.to_be_bytes(), [1, 0], [0, 1], [0; 2], [0; 2], [0; 2]].concat();
    query.push(what.len() as u8);
    query.extend(what.as_bytes());
    query.extend(b"\x07example\0\0\x01\0\x01");
    query
}

fn fact() -> ResponseInfo {
    ResponseInfo { qtype: 1, ..ResponseInfo::default() }
}

/// Answers according to the first label of the question.
fn respond(
    _: &Snapshot,
    worker: &mut Worker,
    _: QueryTime,
    buf: &mut [u8],
    len: usize,
    _: IpAddr,
    transport: Transport,
) -> ReplyAction {
    let what = buf.get(13..13 + usize::from(buf[12])).unwrap_or_default();
    let octets = match what {
        b"nothing" => return ReplyAction::Drop,
        b"later" => return ReplyAction::Defer(DeferredQuery { query: buf[..len].into(), key: None }),
        b"held" => {
            let most = MOST_HELD.get().to_be_bytes();
            buf[len..len + most.len()].copy_from_slice(&most);
            return ReplyAction::Send(len + most.len(), fact());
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
    // The last octet is the number of earlier answers in this thread.
    worker.rotations[0] = worker.rotations[0].wrapping_add(1);
    buf[len..len + 16].copy_from_slice(b"\xC0\x0C\0\x01\0\x01\0\0\0\x14\0\x04\xC0\0\x02\0");
    buf[len + 15] = worker.rotations[0] as u8;
    let end = (len + 16).max(octets);
    buf[len + 16..end].fill(0);
    ReplyAction::Send(end, fact())
}

/// A server in this process; it ends when dropped.
struct Server {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    tallies: Vec<Arc<QueryCounters>>,
    connections: Arc<ConnectionCounters>,
    errands: tokio::sync::mpsc::Receiver<SlowPathJob>,
}

impl Server {
    fn on(engine: Engine, address: &str, limits: ConnectionLimits) -> Server {
        silence_expected_panics();
        let listeners = listen::bind_listeners(address.parse().unwrap(), 1, 1).unwrap();
        let address = listeners.address;
        let (lane, errands) = deferred::slow_path_channel(LANE);
        let stop = Arc::new(AtomicBool::new(false));
        let live = Arc::new(SnapshotCell::new(Snapshot::default()));
        let answering = HandlerContext {
            snapshot_cell: live,
            respond,
            slow_path: lane,
            panic_log: Arc::default(),
            stop: Arc::clone(&stop),
        };
        let family = IpFamily::from_address(address.ip());
        let tally = |transport| Arc::new(QueryCounters::new(transport, family));
        let (udp, tcp) = (tally(Transport::Udp), tally(Transport::Tcp));
        let tallies = vec![Arc::clone(&udp), Arc::clone(&tcp)];
        let connections = Arc::<ConnectionCounters>::default();
        let mut threads = Vec::new();
        let socket = listeners.udp.into_iter().next().unwrap();
        let listener = listeners.tcp.into_iter().next().unwrap();
        let (of_udp, counts) = (answering.clone(), Arc::clone(&connections));
        threads.push(thread::spawn(move || {
            let socket = Arc::new(socket);
            match engine {
                #[cfg(target_os = "linux")]
                Engine::Mmsg => {
                    steerdns::io::net::udp::serve(&socket, &of_udp, Worker::default(), &udp, 1232)
                }
                Engine::Portable => udp_portable::serve(&socket, &of_udp, Worker::default(), &udp),
                Engine::Hickory => hickory::serve(&socket, &of_udp, Worker::default(), &udp),
            }
            .unwrap();
        }));
        threads.push(thread::spawn(move || {
            let listeners = vec![(listener, tcp, StreamProtocol::Tcp)];
            stream::serve(listeners, &answering, Worker::default(), limits, counts).unwrap();
        }));
        Server { address, stop, threads, tallies, connections, errands }
    }

    fn udp(engine: Engine) -> Server {
        Server::on(engine, "127.0.0.1:0", ConnectionLimits::default())
    }

    fn tcp(limits: ConnectionLimits) -> Server {
        Server::on(Engine::Portable, "127.0.0.1:0", limits)
    }

    fn totals(&self) -> QueryTotals {
        QueryTotals::new(&self.tallies)
    }

    /// The metrics of connections, as `/metrics` shows them.
    fn connection_metrics(&self) -> String {
        let mut text = steerdns::base::metrics::Exposition::default();
        ConnectionCounters::write_metrics(&[Arc::clone(&self.connections)], "steerdns_tcp_", &mut text);
        text.into_text()
    }

    /// Stops it, and waits until it has ended.
    fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Polls until a condition holds.
fn until(what: &str, so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !so() {
        assert!(begun.elapsed() < PATIENCE, "not yet: {what}");
        thread::yield_now();
    }
}

fn silence_expected_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |it| {
            if it.payload().downcast_ref() != Some(&"a test's panic") {
                usual(it);
            }
        }));
    });
}
