//! DNS over QUIC (RFC 9250): each question has a stream of its own, and the answers come in any order.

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

use super::answering::{Answering, Respond};
use super::stream::{Desk, HANDSHAKE, Limits, answer, client};
use crate::base::metrics::{Counter, Exposition, MetricKind};
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::{BUFFER_LEN_MIN, Query, parse_query_into};
use crate::serving::answer::counters::QueryCounters;
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::{Transport, Worker};

/// The protocol's name in the TLS handshake.
pub const ALPN: &[u8] = b"doq";
/// Errors of the protocol (RFC 9250 §4.3).
const NO_ERROR: VarInt = VarInt::from_u32(0);
const PROTOCOL_ERROR: VarInt = VarInt::from_u32(2);
const EXCESSIVE_LOAD: VarInt = VarInt::from_u32(4);
/// The longest query with its length prefix. Those of clients have some hundred octets.
const QUERY_MAX: usize = 2 + 4096;
/// The most streams of a connection at a time.
const STREAMS: u32 = 100;
/// How often a server that ends looks whether all answers have arrived.
const LOOK: Duration = Duration::from_millis(10);
/// What a connection may send before it is read. Queries are short.
const WINDOW: u32 = 128 * 1024;

/// The counters of one thread.
#[derive(Debug, Default)]
pub struct Counts {
    accepted: Counter,
    refused: Counter,
    closed: Counter,
}

impl Counts {
    /// Writes the sums over all threads as metrics.
    pub fn write(all: &[Arc<Counts>], text: &mut Exposition) {
        let sum = |field: fn(&Counts) -> &Counter| all.iter().map(|c| field(c).count()).sum::<u64>();
        let closed = sum(|c| &c.closed);
        let open = sum(|c| &c.accepted).saturating_sub(closed);
        text.family("steerdns_quic_connections", MetricKind::Gauge, "Connections open now.")
            .add_sample(&[], open);
        let help = "Connections accepted.";
        text.family("steerdns_quic_accepted_total", MetricKind::Counter, help)
            .add_sample(&[], sum(|c| &c.accepted));
        let help = "Connections refused, since there were too many, or too many of one client.";
        text.family("steerdns_quic_refused_total", MetricKind::Counter, help)
            .add_sample(&[], sum(|c| &c.refused));
    }
}

/// What the connections of one socket share.
struct House<R> {
    desk: Rc<RefCell<Desk<R>>>,
    tally: Arc<QueryCounters>,
    local: SocketAddr,
    counts: Arc<Counts>,
    limits: Limits,
    /// How many connections each client has.
    clients: RefCell<HashMap<u128, usize>>,
    /// How many questions have no answer yet that the client has acknowledged.
    asked: Cell<usize>,
    /// Whether the server ends, and takes no more questions.
    is_ending: Cell<bool>,
}

/// Answers on these sockets, each with the counters of its family, until it must stop. Blocks, so give it a thread.
pub fn serve<R: Respond>(
    sockets: Vec<(UdpSocket, Arc<QueryCounters>)>,
    config: ServerConfig,
    answering: &Answering<R>,
    worker: Worker,
    limits: Limits,
    counts: Arc<Counts>,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let config = settings(config, &limits).map_err(io::Error::other)?;
    LocalSet::new().block_on(&runtime, async {
        let desk = Rc::new(RefCell::new(Desk::new(answering.clone(), worker)));
        let mut endpoints = Vec::new();
        for (socket, tally) in sockets {
            let (local, runtime) = (socket.local_addr()?, Arc::new(TokioRuntime));
            let endpoint = Endpoint::new(EndpointConfig::default(), Some(config.clone()), socket, runtime)?;
            let house = Rc::new(House {
                desk: Rc::clone(&desk),
                tally,
                local,
                counts: Arc::clone(&counts),
                limits,
                clients: RefCell::default(),
                asked: Cell::default(),
                is_ending: Cell::default(),
            });
            spawn_local(accept(endpoint.clone(), Rc::clone(&house)));
            endpoints.push((endpoint, house));
        }
        answering.until_stopped().await;
        for (endpoint, house) in &endpoints {
            endpoint.set_server_config(None);
            house.is_ending.set(true);
        }
        let drained = async {
            for (_, house) in &endpoints {
                while house.asked.get() > 0 {
                    sleep(LOOK).await;
                }
            }
        };
        let _ = timeout(limits.drain, drained).await;
        for (endpoint, _) in endpoints {
            endpoint.close(NO_ERROR, b"");
            let _ = timeout(limits.drain, endpoint.wait_idle()).await;
        }
        Ok(())
    })
}

fn settings(config: ServerConfig, limits: &Limits) -> Result<quinn::ServerConfig, String> {
    let tls = QuicServerConfig::try_from(config).map_err(|error| error.to_string())?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let idle =
        IdleTimeout::try_from(limits.idle.max(Duration::from_secs(1))).map_err(|error| error.to_string())?;
    let mut transport = quinn::TransportConfig::default();
    transport
        .max_idle_timeout(Some(idle))
        .max_concurrent_bidi_streams(STREAMS.into())
        .max_concurrent_uni_streams(0_u32.into())
        .receive_window(WINDOW.into())
        .datagram_receive_buffer_size(None);
    config.transport_config(Arc::new(transport));
    // Handshakes under way hold memory, too.
    config.max_incoming(limits.connections);
    Ok(config)
}

async fn accept<R: Respond>(endpoint: Endpoint, house: Rc<House<R>>) {
    let Limits { connections, per_client, .. } = house.limits;
    while let Some(incoming) = endpoint.accept().await {
        let client = client(incoming.remote_address().ip());
        let own = house.clients.borrow().get(&client).copied().unwrap_or(0);
        let open = endpoint.open_connections();
        // Where many connect, clients must first show that they receive what is sent to their address: others could use it.
        let is_crowded = open >= connections / 2 || own >= per_client / 2;
        if is_crowded && !incoming.remote_address_validated() {
            let _ = incoming.retry();
        } else if open >= connections || own >= per_client {
            house.counts.refused.increment();
            incoming.refuse();
        } else {
            spawn_local(converse(incoming, Seat::new(&house, client)));
        }
    }
}

/// The place of a connection among those of its client, freed when dropped.
struct Seat<R> {
    house: Rc<House<R>>,
    client: u128,
}

impl<R> Seat<R> {
    fn new(house: &Rc<House<R>>, client: u128) -> Seat<R> {
        *house.clients.borrow_mut().entry(client).or_default() += 1;
        house.counts.accepted.increment();
        Seat { house: Rc::clone(house), client }
    }
}

impl<R> Drop for Seat<R> {
    fn drop(&mut self) {
        self.house.counts.closed.increment();
        if let Entry::Occupied(mut own) = self.house.clients.borrow_mut().entry(self.client) {
            *own.get_mut() -= 1;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}

/// Serves a connection until it ends, or has had no question for too long. Pings alone do not keep it open.
async fn converse<R: Respond>(incoming: Incoming, seat: Seat<R>) {
    let idle = seat.house.limits.idle;
    let Ok(Ok(connection)) = timeout(HANDSHAKE.min(idle), incoming).await else { return };
    while let Ok(Ok((send, receive))) = timeout(idle, connection.accept_bi()).await {
        let (connection, house, mut send) = (connection.clone(), Rc::clone(&seat.house), send);
        if house.is_ending.get() {
            let _ = send.reset(EXCESSIVE_LOAD);
            continue;
        }
        house.asked.update(|asked| asked + 1);
        spawn_local(async move {
            if let Err(code) = exchange(&connection, send, receive, &house).await {
                connection.close(code, b"");
            }
            house.asked.update(|asked| asked - 1);
        });
    }
    connection.close(NO_ERROR, b"");
}

/// Answers the question of one stream; the error ends the connection.
async fn exchange<R: Respond>(
    connection: &Connection,
    mut send: SendStream,
    mut receive: RecvStream,
    house: &House<R>,
) -> Result<(), VarInt> {
    let Ok(Some(octets)) = timeout(house.limits.idle, read(&mut receive)).await else {
        // Cancelled by the client, too long, or without an end.
        let _ = send.reset(PROTOCOL_ERROR);
        return Ok(());
    };
    let query = whole(&octets).ok_or(PROTOCOL_ERROR)?;
    let ends = ExchangeEndpoints {
        peer: connection.remote_address(),
        local: house.local,
        transport: Transport::Quic,
    };
    match answer(&house.desk, &house.tally, query, ends).await {
        Some(answer) => {
            let len =
                u16::try_from(answer.len()).expect("`respond` writes no further than its buffer of 65,535");
            let framed = [&len.to_be_bytes()[..], &answer].concat();
            if send.write_all(&framed).await.is_ok() && send.finish().is_ok() {
                let _ = timeout(house.limits.write, send.stopped()).await;
            }
        }
        None => _ = send.reset(EXCESSIVE_LOAD),
    }
    Ok(())
}

/// Reads a stream to its end; `None`: it is cancelled, or too long. Copies each piece, which would keep the whole datagram in which it came.
async fn read(receive: &mut RecvStream) -> Option<Vec<u8>> {
    let (mut octets, mut piece) = (Vec::new(), [0; 512]);
    while let Some(len) = receive.read(&mut piece).await.ok()? {
        octets.extend_from_slice(&piece[..len]);
        if octets.len() > QUERY_MAX {
            return None;
        }
    }
    Some(octets)
}

/// The one query of a stream; `None`: there is another number of queries, or the query's ID is not 0, or it has an
/// edns-tcp-keepalive option (RFC 9250 §4.2.1, §5.5.2).
fn whole(octets: &[u8]) -> Option<&[u8]> {
    let (prefix, query) = octets.split_first_chunk::<2>()?;
    let is_whole = usize::from(u16::from_be_bytes(*prefix)) == query.len();
    (is_whole && query.starts_with(&[0, 0]) && !wants_keepalive(query)).then_some(query)
}

fn wants_keepalive(octets: &[u8]) -> bool {
    let (mut name, mut query) = (QueryName::default(), Query::default());
    let mut buf = octets.to_vec();
    buf.resize(octets.len().max(BUFFER_LEN_MIN), 0);
    let read = parse_query_into(&buf, octets.len(), &mut name, &mut query);
    read.is_ok() && query.edns.is_some_and(|edns| edns.requested.has_keepalive())
}
