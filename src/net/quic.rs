//! DNS over QUIC (RFC 9250): each query has its own stream, and responses may be sent in any order.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    Connection, Endpoint, EndpointConfig, IdleTimeout, Incoming, RecvStream, SendStream, TokioRuntime, VarInt,
};
use rustls::ServerConfig;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use crate::handler::HandlerContext;
use crate::stream::{ConnectionLimits, HANDSHAKE_TIMEOUT, ThreadResponder, answer_single_query, client_key};
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::base::metrics::{Counter, Exposition, MetricKind};
use steerdns_core::dns::wire::qname::QueryName;
use steerdns_core::dns::wire::query::{BUFFER_LEN_MIN, Query, parse_query_into};

/// The ALPN identifier of DNS over QUIC.
pub const DOQ_ALPN: &[u8] = b"doq";
/// DoQ error codes (RFC 9250 §4.3).
const NO_ERROR: VarInt = VarInt::from_u32(0);
const PROTOCOL_ERROR: VarInt = VarInt::from_u32(2);
const EXCESSIVE_LOAD: VarInt = VarInt::from_u32(4);
/// The maximum length of a query, including its length prefix. Real queries have a few hundred bytes.
const MAX_FRAMED_QUERY_LEN: usize = 2 + 4096;
/// The maximum number of concurrent streams per connection.
const MAX_CONCURRENT_STREAMS: u32 = 100;
/// How often to check during shutdown whether all responses have been delivered.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The receive window of a connection, in bytes. Queries are short.
const RECEIVE_WINDOW: u32 = 128 * 1024;

#[derive(Debug, Default)]
pub struct QuicCounters {
    accepted: Counter,
    rejected: Counter,
    closed: Counter,
}

impl QuicCounters {
    pub fn write_metrics(threads: &[Arc<QuicCounters>], text: &mut Exposition) {
        let sum =
            |field: fn(&QuicCounters) -> &Counter| threads.iter().map(|c| field(c).count()).sum::<u64>();
        let closed = sum(|c| &c.closed);
        let open = sum(|c| &c.accepted).saturating_sub(closed);
        text.family("steerdns_quic_connections", MetricKind::Gauge, "Currently open QUIC connections.")
            .add_sample(&[], open);
        let help = "QUIC connections accepted.";
        text.family("steerdns_quic_accepted_total", MetricKind::Counter, help)
            .add_sample(&[], sum(|c| &c.accepted));
        let help = "QUIC connections rejected because the total or per-client connection limit was reached.";
        text.family("steerdns_quic_refused_total", MetricKind::Counter, help)
            .add_sample(&[], sum(|c| &c.rejected));
    }
}

/// State shared by all connections of one QUIC socket.
struct QuicEndpointState {
    responder: Rc<RefCell<ThreadResponder>>,
    query_counters: Arc<QueryCounters>,
    local: SocketAddr,
    connection_counters: Arc<QuicCounters>,
    limits: ConnectionLimits,
    /// The number of open connections per client.
    connections_per_client: RefCell<HashMap<u128, usize>>,
    /// The number of queries whose response the client has not yet acknowledged.
    in_flight: Cell<usize>,
    /// Whether the server is shutting down and accepts no more queries.
    is_draining: Cell<bool>,
}

/// Serves DNS over QUIC on `sockets`, each with the query counters of its IP family, until shutdown. Blocks,
/// so run it on its own thread.
pub fn serve(
    sockets: Vec<(UdpSocket, Arc<QueryCounters>)>,
    config: ServerConfig,
    handler: &HandlerContext,
    worker: Worker,
    limits: ConnectionLimits,
    connection_counters: Arc<QuicCounters>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let config = build_quic_config(config, &limits).map_err(io::Error::other)?;

    LocalSet::new().block_on(&runtime, async {
        let responder = Rc::new(RefCell::new(ThreadResponder::new(handler.clone(), worker)));
        let mut endpoints = Vec::new();
        for (socket, query_counters) in sockets {
            let local = socket.local_addr()?;
            let runtime = Arc::new(TokioRuntime);
            let endpoint = Endpoint::new(EndpointConfig::default(), Some(config.clone()), socket, runtime)?;
            let state = Rc::new(QuicEndpointState {
                responder: Rc::clone(&responder),
                query_counters,
                local,
                connection_counters: Arc::clone(&connection_counters),
                limits,
                connections_per_client: RefCell::default(),
                in_flight: Cell::default(),
                is_draining: Cell::default(),
            });
            spawn_local(accept_connections(endpoint.clone(), Rc::clone(&state)));
            endpoints.push((endpoint, state));
        }

        handler.wait_for_stop().await;
        for (endpoint, state) in &endpoints {
            endpoint.set_server_config(None);
            state.is_draining.set(true);
        }
        let drained = async {
            for (_, state) in &endpoints {
                while state.in_flight.get() > 0 {
                    sleep(DRAIN_POLL_INTERVAL).await;
                }
            }
        };
        let _ = timeout(limits.drain_timeout, drained).await;

        for (endpoint, _) in endpoints {
            endpoint.close(NO_ERROR, b"");
            let _ = timeout(limits.drain_timeout, endpoint.wait_idle()).await;
        }
        Ok(())
    })
}

fn build_quic_config(config: ServerConfig, limits: &ConnectionLimits) -> Result<quinn::ServerConfig, String> {
    let tls = QuicServerConfig::try_from(config).map_err(|error| error.to_string())?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let idle = IdleTimeout::try_from(limits.idle_timeout.max(Duration::from_secs(1)))
        .map_err(|error| error.to_string())?;
    let mut transport = quinn::TransportConfig::default();
    transport
        .max_idle_timeout(Some(idle))
        .max_concurrent_bidi_streams(MAX_CONCURRENT_STREAMS.into())
        .max_concurrent_uni_streams(0_u32.into())
        .receive_window(RECEIVE_WINDOW.into())
        .datagram_receive_buffer_size(None);
    config.transport_config(Arc::new(transport));
    // Handshakes in progress use memory too.
    config.max_incoming(limits.max_connections);
    Ok(config)
}

/// Accepts connections on `endpoint` within the total and per-client limits, and spawns a task for each.
async fn accept_connections(endpoint: Endpoint, state: Rc<QuicEndpointState>) {
    let ConnectionLimits { max_connections: connections, max_per_client: per_client, .. } = state.limits;
    while let Some(incoming) = endpoint.accept().await {
        let client = client_key(incoming.remote_address().ip());
        let client_count = state.connections_per_client.borrow().get(&client).copied().unwrap_or(0);
        let open = endpoint.open_connections();
        // Under load, require address validation first, since the source address may be spoofed.
        let is_under_load = open >= connections / 2 || client_count >= per_client / 2;
        if is_under_load && !incoming.remote_address_validated() {
            let _ = incoming.retry();
        } else if open >= connections || client_count >= per_client {
            state.connection_counters.rejected.increment();
            incoming.refuse();
        } else {
            spawn_local(serve_connection(incoming, QuicConnectionSlot::new(&state, client)));
        }
    }
}

/// Counts a connection against its client's limit until dropped.
struct QuicConnectionSlot {
    state: Rc<QuicEndpointState>,
    client: u128,
}

impl QuicConnectionSlot {
    /// `client` is the key derived from the client's address. Does not check the limit.
    fn new(state: &Rc<QuicEndpointState>, client: u128) -> QuicConnectionSlot {
        *state.connections_per_client.borrow_mut().entry(client).or_default() += 1;
        state.connection_counters.accepted.increment();
        QuicConnectionSlot { state: Rc::clone(state), client }
    }
}

impl Drop for QuicConnectionSlot {
    fn drop(&mut self) {
        self.state.connection_counters.closed.increment();
        if let Entry::Occupied(mut entry) = self.state.connections_per_client.borrow_mut().entry(self.client)
        {
            *entry.get_mut() -= 1;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

/// Serves a connection until it closes or has had no query for the idle timeout. Pings do not keep it open.
async fn serve_connection(incoming: Incoming, slot: QuicConnectionSlot) {
    let idle = slot.state.limits.idle_timeout;
    let Ok(Ok(connection)) = timeout(HANDSHAKE_TIMEOUT.min(idle), incoming).await else { return };
    while let Ok(Ok((mut send, receive))) = timeout(idle, connection.accept_bi()).await {
        let connection = connection.clone();
        let state = Rc::clone(&slot.state);
        if state.is_draining.get() {
            let _ = send.reset(EXCESSIVE_LOAD);
            continue;
        }
        state.in_flight.update(|count| count + 1);
        spawn_local(async move {
            if let Err(code) = serve_stream(&connection, send, receive, &state).await {
                connection.close(code, b"");
            }
            state.in_flight.update(|count| count - 1);
        });
    }
    connection.close(NO_ERROR, b"");
}

/// An error is the code with which to close the connection.
async fn serve_stream(
    connection: &Connection,
    mut send: SendStream,
    mut receive: RecvStream,
    state: &QuicEndpointState,
) -> Result<(), VarInt> {
    let Ok(Some(bytes)) = timeout(state.limits.idle_timeout, read_stream_to_end(&mut receive)).await else {
        // Canceled by the client, too long, or never finished.
        let _ = send.reset(PROTOCOL_ERROR);
        return Ok(());
    };
    let query = extract_query(&bytes).ok_or(PROTOCOL_ERROR)?;
    let endpoints = ExchangeEndpoints {
        peer: connection.remote_address(),
        local: state.local,
        transport: Transport::Quic,
    };
    match answer_single_query(&state.responder, &state.query_counters, query, endpoints).await {
        Some(answer) => {
            let len = u16::try_from(answer.len()).expect("a response is at most 65,535 bytes");
            let framed = [&len.to_be_bytes()[..], &answer].concat();
            if send.write_all(&framed).await.is_ok() && send.finish().is_ok() {
                let _ = timeout(state.limits.write_timeout, send.stopped()).await;
            }
        }
        None => _ = send.reset(EXCESSIVE_LOAD),
    }
    Ok(())
}

/// Reads a QUIC stream to its end. Returns `None` if it is canceled or longer than a query may be. Copies
/// each chunk, since holding it would retain the whole datagram that it arrived in.
async fn read_stream_to_end(receive: &mut RecvStream) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut chunk = [0; 512];
    while let Some(len) = receive.read(&mut chunk).await.ok()? {
        bytes.extend_from_slice(&chunk[..len]);
        if bytes.len() > MAX_FRAMED_QUERY_LEN {
            return None;
        }
    }
    Some(bytes)
}

/// Strips the length prefix from the `bytes` of a DNS over QUIC stream. Returns `None` unless they are
/// exactly one query with ID 0 and no edns-tcp-keepalive option (RFC 9250 §4.2.1, §5.5.2).
fn extract_query(bytes: &[u8]) -> Option<&[u8]> {
    let (prefix, query) = bytes.split_first_chunk::<2>()?;
    let is_complete = usize::from(u16::from_be_bytes(*prefix)) == query.len();
    (is_complete && query.starts_with(&[0, 0]) && !has_keepalive_option(query)).then_some(query)
}

fn has_keepalive_option(bytes: &[u8]) -> bool {
    let mut name = QueryName::default();
    let mut query = Query::default();
    let mut buf = bytes.to_vec();
    buf.resize(bytes.len().max(BUFFER_LEN_MIN), 0);
    let read = parse_query_into(&buf, bytes.len(), &mut name, &mut query);
    read.is_ok() && query.edns.is_some_and(|edns| edns.requested.has_keepalive())
}
