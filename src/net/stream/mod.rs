//! The TCP transport (RFC 7766) on tokio, plain or carrying TLS and HTTP. Each thread has its own listeners,
//! connections and buffers.
//!
//! All queries from one read are answered with one write. An idle connection holds no buffer. If a client
//! does not read, its connection holds at most 16 KiB of responses plus one more, and up to 16 slow path
//! responses, and reads no queries in the meantime. At the connection limit, a new connection evicts the one
//! that has been idle longest, so idle connections cannot lock other clients out.

mod accept;
mod connection;
mod connection_table;
mod responder;

use std::cell::RefCell;
use std::io;
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::accept::HANDSHAKE_TIMEOUT;
pub use self::accept::{DOT_ALPN, StreamProtocol};
pub(crate) use self::connection::CloseReason;
use self::connection_table::ConnectionTable;
pub(crate) use self::connection_table::client_key;
pub(crate) use self::responder::{ThreadResponder, answer_single_query};
use crate::handler::HandlerContext;
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::base::metrics::{Counter, Exposition, MetricKind, sum_counters};

/// How long to pause after `accept` failed (out of file descriptors or memory), unless evicting a connection
/// has freed the missing descriptor.
const ACCEPT_ERROR_DELAY: Duration = Duration::from_millis(50);

/// How long open connections are still served normally at shutdown, so that a client that has only just
/// connected gets a response to its query.
const FIRST_QUERY_GRACE: Duration = Duration::from_millis(250);

/// Limits for the connections of one thread, or of one `net::quic` socket. `[tcp]` and `[https]` in
/// steerdns.toml set the first three, and have their own defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of connections; default 1,000. Keep the sum over all threads below the open file
    /// limit.
    pub max_connections: usize,
    /// The maximum number of connections per client (an IPv4 address or IPv6 /56); default 100. Lower it if
    /// one client's connections evict those of others; raise it if many resolvers share an address.
    pub max_per_client: usize,
    /// The maximum time from the start of a connection, or its last answered query, to the next answered
    /// query; default 10 s (RFC 7766 §6.2.3 leaves it to the server). This also closes connections that only
    /// trickle bytes.
    pub idle_timeout: Duration,
    /// How long a client may take to read a response that does not fit into its TCP window; default 10 s.
    pub write_timeout: Duration,
    /// How long connections may take to finish at shutdown; default 2 s.
    pub drain_timeout: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> ConnectionLimits {
        ConnectionLimits {
            max_connections: 1000,
            max_per_client: 100,
            idle_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(10),
            drain_timeout: Duration::from_secs(2),
        }
    }
}

/// The connection events that are counted. Not declared with `counters!`, because the help text of the
/// metrics depends on the protocol.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConnectionEvent {
    Accepted,
    Evicted,
    Idle,
    Stalled,
    Failed,
    AcceptFailed,
}

impl ConnectionEvent {
    pub(crate) const LEN: usize = ConnectionEvent::AcceptFailed as usize + 1;
}

impl<T> std::ops::Index<ConnectionEvent> for [T; ConnectionEvent::LEN] {
    type Output = T;

    #[inline]
    fn index(&self, event: ConnectionEvent) -> &T {
        &self[event as usize]
    }
}

/// The connection counters of one thread.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ConnectionCounters {
    events: [Counter; ConnectionEvent::LEN],
    /// Connections that have closed for any reason.
    closed: Counter,
}

impl ConnectionCounters {
    pub(crate) fn count_open(threads: &[Arc<ConnectionCounters>]) -> u64 {
        // Read `closed` first, so that a connection opened in the meantime cannot make the difference
        // negative.
        let closed: u64 = threads.iter().map(|thread| thread.closed.count()).sum();
        sum_counters(threads, |thread| &thread.events)[ConnectionEvent::Accepted].saturating_sub(closed)
    }

    /// Writes the totals over all threads as Prometheus metrics whose names start with `prefix`. `protocol`
    /// names the connections in the help text, such as `TLS`.
    pub fn write_metrics(
        threads: &[Arc<ConnectionCounters>],
        prefix: &str,
        protocol: &str,
        text: &mut Exposition,
    ) {
        let help = format!("Currently open {protocol} connections.");
        text.family(&format!("{prefix}connections"), MetricKind::Gauge, &help)
            .add_sample(&[], ConnectionCounters::count_open(threads));
        let sums = sum_counters(threads, |thread| &thread.events);
        let help = format!("{protocol} connections accepted.");
        text.family(&format!("{prefix}accepted_total"), MetricKind::Counter, &help)
            .add_sample(&[], sums[ConnectionEvent::Accepted]);
        let help = format!(
            "{protocol} connections closed by the server, by `cause`: `evicted` (to admit a new connection), \
             `idle` (no complete message arrived in time), `stalled` (the client stopped reading) or \
             `failed` (invalid handshake)."
        );
        text.family(&format!("{prefix}closed_total"), MetricKind::Counter, &help)
            .add_sample(&[("cause", "evicted")], sums[ConnectionEvent::Evicted])
            .add_sample(&[("cause", "idle")], sums[ConnectionEvent::Idle])
            .add_sample(&[("cause", "stalled")], sums[ConnectionEvent::Stalled])
            .add_sample(&[("cause", "failed")], sums[ConnectionEvent::Failed]);
        let help = format!("Failed attempts to accept a {protocol} connection.");
        text.family(&format!("{prefix}accept_errors_total"), MetricKind::Counter, &help)
            .add_sample(&[], sums[ConnectionEvent::AcceptFailed]);
    }
}

/// State shared by the accept tasks of one thread.
struct AcceptorState {
    responder: Rc<RefCell<ThreadResponder>>,
    connections: Rc<RefCell<ConnectionTable>>,
    limits: ConnectionLimits,
    counters: Arc<ConnectionCounters>,
    draining: watch::Receiver<bool>,
}

/// A TCP listener, the query counters of its IP family, and its protocol.
pub type StreamListener = (TcpListener, Arc<QueryCounters>, StreamProtocol);

/// Serves connections from `listeners` until shutdown, then waits up to [`ConnectionLimits::drain_timeout`]
/// for pending responses to be sent. Blocks, so run it on its own thread.
pub fn serve(
    listeners: Vec<StreamListener>,
    handler: &HandlerContext,
    worker: Worker,
    limits: ConnectionLimits,
    connection_counters: Arc<ConnectionCounters>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let (drain, draining) = watch::channel(false);
        let state = Rc::new(AcceptorState {
            responder: Rc::new(RefCell::new(ThreadResponder::new(handler.clone(), worker))),
            connections: Rc::default(),
            limits,
            counters: connection_counters,
            draining,
        });

        let mut accept_tasks = Vec::new();
        for (listener, query_counters, protocol) in listeners {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            accept_tasks.push(spawn_local(accept_connections(
                listener,
                query_counters,
                protocol,
                Rc::clone(&state),
            )));
        }

        handler.wait_for_stop().await;
        for task in accept_tasks {
            task.abort();
            let _ = task.await;
        }
        if ConnectionCounters::count_open(std::slice::from_ref(&state.counters)) > 0 {
            sleep(FIRST_QUERY_GRACE).await;
        }

        drain.send_replace(true);
        let connections = state.connections.borrow_mut().take_all_tasks();
        let closed = async {
            for connection in connections {
                let _ = connection.await;
            }
        };
        // Any connections still open by then close with this thread.
        let _ = timeout(limits.drain_timeout, closed).await;
        Ok(())
    })
}

/// Accepts connections and spawns a task for each, evicting idle connections to stay within the limits.
async fn accept_connections(
    listener: tokio::net::TcpListener,
    query_counters: Arc<QueryCounters>,
    protocol: StreamProtocol,
    state: Rc<AcceptorState>,
) {
    let table = &state.connections;
    let connection_counters = &state.counters;
    let transport = match protocol {
        StreamProtocol::Tcp => Transport::Tcp,
        StreamProtocol::Tls(..) => Transport::Tls,
        StreamProtocol::Http(..) => Transport::Https,
    };

    loop {
        let (socket, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                connection_counters.events[ConnectionEvent::AcceptFailed].increment();
                let idlest = table.borrow_mut().remove_longest_idle();
                // A pause for each connection would let idle clients fill the kernel's queue.
                let can_retry =
                    idlest.is_some() && matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE));
                evict_connection(idlest, connection_counters).await;
                if !can_retry {
                    sleep(ACCEPT_ERROR_DELAY).await;
                }
                continue;
            }
        };
        // Responses are written in one piece, so Nagle's algorithm would only add delay.
        let _ = socket.set_nodelay(true);

        let mut limits = state.limits;
        let is_proxy = protocol.is_trusted_proxy(peer.ip(), state.responder.borrow().handler_context());
        if is_proxy {
            // All clients behind a proxy share its address.
            limits.max_per_client = limits.max_connections;
        }
        let victim = table.borrow_mut().evict_to_admit(peer.ip(), &limits);
        evict_connection(victim, connection_counters).await;

        // Read once per connection. This fails only if the connection is already gone.
        let endpoints = ExchangeEndpoints { peer, local: socket.local_addr().unwrap_or(peer), transport };
        let query_counters = Arc::clone(&query_counters);
        let protocol = protocol.clone();
        let task_state = Rc::clone(&state);
        connection_table::spawn_connection(
            table,
            peer.ip(),
            monotonic_now(),
            connection_counters,
            |slot| async move {
                match accept::serve_connection(
                    socket,
                    endpoints,
                    protocol,
                    is_proxy,
                    query_counters,
                    &task_state,
                    &slot,
                )
                .await
                {
                    CloseReason::Idle => slot.event_counters()[ConnectionEvent::Idle].increment(),
                    CloseReason::Stalled => slot.event_counters()[ConnectionEvent::Stalled].increment(),
                    CloseReason::HandshakeFailed => {
                        slot.event_counters()[ConnectionEvent::Failed].increment()
                    }
                    CloseReason::ClientClosed | CloseReason::Drained => {}
                }
            },
        );
    }
}

/// Reads the monotonic clock. Transports call this and pass the time to the core, which may not read clocks.
pub(crate) fn monotonic_now() -> Instant {
    Instant::now()
}

/// Aborts the task of `connection`, if any, waits for it to end, and counts the eviction.
async fn evict_connection(connection: Option<JoinHandle<()>>, connection_counters: &ConnectionCounters) {
    if let Some(connection) = connection {
        connection.abort();
        let _ = connection.await;
        connection_counters.events[ConnectionEvent::Evicted].increment();
    }
}
