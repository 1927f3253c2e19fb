//! TCP (RFC 7766), alone and under TLS and HTTP, on tokio. Each thread has its own listeners, connections and buffers.
//!
//! All queries that one read brings are answered with one write. An idle connection holds no buffer. For a client that
//! does not read, the connection holds at most 16 KiB of answers plus one more, and up to 16 answers of the cold lane,
//! and reads no queries meanwhile. When all seats are taken, a new connection replaces the one that has been idle the
//! longest, so that connections that are merely held open lock nobody out.

mod connection;
mod desk;
mod encrypted;
mod seats;

use std::cell::RefCell;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

pub(super) use self::connection::End;
pub(super) use self::desk::{Desk, answer};
pub(super) use self::encrypted::HANDSHAKE;
pub use self::encrypted::{DOT, Protocol};
use self::seats::Seats;
pub(super) use self::seats::client;
use super::answering::{Answering, Respond};
use super::proxied::is_among;
use crate::base::metrics::{Counter, Exposition, MetricKind, counters, sum_counters};
use crate::serving::answer::counters::QueryCounters;
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{Transport, Worker};

/// How long to pause accepting after the system refused a connection (no file descriptors, no memory), and one was closed to
/// make room.
const REST: Duration = Duration::from_millis(50);

/// Limits for the connections of one thread, or of one socket of `net::quic`. `[tcp]` and `[https]` in steerdns.toml
/// set the first three, and have defaults of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most connections; default 1,000. Keep the sum over all threads below the limit of open files.
    pub connections: usize,
    /// The most connections of one client (an IPv4 address, an IPv6 /56); default 100. Lower it where one client's connections
    /// push out those of others; raise it where many resolvers share one address.
    pub per_client: usize,
    /// The longest time from the start of a connection, or its last query that got an answer, to the next such query; default
    /// 10 s (RFC 7766 §6.2.3 leaves it to the server). Also ends connections that send an octet now and then.
    pub idle: Duration,
    /// How long a client may take to read an answer that does not fit into its window; default 10 s.
    pub write: Duration,
    /// How long connections may take to end when the server stops; default 2 s.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: 1000,
            per_client: 100,
            idle: Duration::from_secs(10),
            write: Duration::from_secs(10),
            drain: Duration::from_secs(2),
        }
    }
}

counters! {
    /// What befalls TCP connections.
    pub(super) enum ConnectionCount {
        Accepted: "accepted_total", "Connections accepted.";
        Evicted {cause = "evicted"}, Idle {cause = "idle"}, Stalled {cause = "stalled"}, Failed {cause = "failed"}:
            "closed_total",
            "Connections that we closed, by cause: their seat was given away, they sent no whole message for too long, \
             did not read their answer, or began with no valid handshake.";
        AcceptFailed: "accept_errors_total", "Times that the system refused to accept.";
    }
}

/// The connection counters of one thread.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Counts {
    events: [Counter; ConnectionCount::LEN],
    /// Connections that have ended, whatever the cause.
    ended: Counter,
}

impl Counts {
    /// The number of open connections, over all threads.
    pub fn open(all: &[Arc<Counts>]) -> u64 {
        // Reads `ended` first, so that a connection that opens meanwhile cannot make the difference negative.
        let ended: u64 = all.iter().map(|thread| thread.ended.count()).sum();
        sum_counters(all, |thread| &thread.events)[ConnectionCount::Accepted].saturating_sub(ended)
    }

    /// Writes the sums over all threads as metrics, whose names begin with `prefix`.
    pub fn write(all: &[Arc<Counts>], prefix: &str, text: &mut Exposition) {
        text.family(&format!("{prefix}connections"), MetricKind::Gauge, "Connections open now.")
            .add_sample(&[], Counts::open(all));
        ConnectionCount::write(text, prefix, &[([], sum_counters(all, |thread| &thread.events))]);
    }
}

/// What the accepting tasks of a thread share.
struct House<R> {
    desk: Rc<RefCell<Desk<R>>>,
    seats: Rc<RefCell<Seats>>,
    limits: Limits,
    counts: Arc<Counts>,
    draining: watch::Receiver<bool>,
}

/// A listener, the counters of its family, and what its connections speak.
pub type Listener = (TcpListener, Arc<QueryCounters>, Protocol);

/// Answers on `listeners` until it must stop, then until all connections have their answers or [`Limits::drain`] is over.
/// Blocks, so give it a thread.
pub fn serve<R: Respond>(
    listeners: Vec<Listener>,
    answering: &Answering<R>,
    worker: Worker,
    limits: Limits,
    counts: Arc<Counts>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let (drain, draining) = watch::channel(false);
        let house = Rc::new(House {
            desk: Rc::new(RefCell::new(Desk::new(answering.clone(), worker))),
            seats: Rc::default(),
            limits,
            counts,
            draining,
        });
        let mut accepting = Vec::new();
        for (listener, tally, protocol) in listeners {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            accepting.push(spawn_local(accept(listener, tally, protocol, Rc::clone(&house))));
        }
        answering.until_stopped().await;
        for task in accepting {
            task.abort();
            let _ = task.await;
        }
        drain.send_replace(true);
        let connections = house.seats.borrow_mut().all();
        let ended = async {
            for connection in connections {
                let _ = connection.await;
            }
        };
        // Connections that have not ended by then end with this thread.
        let _ = timeout(limits.drain, ended).await;
        Ok(())
    })
}

/// Accepts connections and seats them.
async fn accept<R: Respond>(
    listener: tokio::net::TcpListener,
    tally: Arc<QueryCounters>,
    protocol: Protocol,
    house: Rc<House<R>>,
) {
    let (seats, counts) = (&house.seats, &house.counts);
    let transport = match protocol {
        Protocol::Tcp => Transport::Tcp,
        Protocol::Tls(..) => Transport::Tls,
        Protocol::Http(..) => Transport::Https,
    };
    loop {
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(_) => {
                counts.events[ConnectionCount::AcceptFailed].increment();
                let idlest = seats.borrow_mut().idlest();
                evict(idlest, counts).await;
                sleep(REST).await;
                continue;
            }
        };
        // Answers are written whole, so there is nothing to wait for.
        let _ = socket.set_nodelay(true);
        let mut limits = house.limits;
        if is_among(peer.ip(), protocol.proxies()) {
            // All clients behind a proxy have its address.
            limits.per_client = limits.connections;
        }
        let in_the_way = seats.borrow_mut().in_the_way(peer.ip(), &limits);
        evict(in_the_way, counts).await;
        // Read once for each connection. It fails only where the connection is gone already.
        let ends = ExchangeEndpoints { peer, local: socket.local_addr().unwrap_or(peer), transport };
        let (tally, protocol, own) = (Arc::clone(&tally), protocol.clone(), Rc::clone(&house));
        seats::seat(seats, peer.ip(), now(), counts, |seat| async move {
            match encrypted::run(socket, ends, protocol, tally, &own, &seat).await {
                End::Idle => seat.counts()[ConnectionCount::Idle].increment(),
                End::Stalled => seat.counts()[ConnectionCount::Stalled].increment(),
                End::Failed => seat.counts()[ConnectionCount::Failed].increment(),
                End::Theirs | End::Drained => {}
            }
        });
    }
}

pub(super) fn now() -> Instant {
    #[expect(clippy::disallowed_methods, reason = "a transport is where time comes from")]
    Instant::now()
}

/// Ends a connection to free its seat.
async fn evict(connection: Option<JoinHandle<()>>, counts: &Counts) {
    if let Some(connection) = connection {
        connection.abort();
        let _ = connection.await;
        counts.events[ConnectionCount::Evicted].increment();
    }
}
