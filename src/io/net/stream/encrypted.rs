//! Connections of all stream listeners: the PROXY protocol's header and the TLS handshake where the listener has them,
//! then DNS or HTTP.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ProtocolVersion, ServerConfig, ServerConnection};
use tokio::net::TcpStream;
use tokio::time::timeout_at;
use tokio_rustls::TlsAcceptor;

use super::House;
use super::connection::{Connection, End};
use super::seats::Seat;
use crate::io::net::answering::Respond;
use crate::io::net::http::{self, Context, Site};
use crate::io::net::proxied;
use crate::places::geo::location::Prefix;
use crate::serving::answer::counters::QueryCounters;
use crate::serving::answer::query_tap::ExchangeEndpoints;
use crate::serving::answer::worker::Transport;

/// How long a connection may take until its first question can come.
pub(in crate::io::net) const HANDSHAKE: Duration = Duration::from_secs(10);

/// The name of DNS over TLS in handshakes (ALPN).
pub const DOT: &[u8] = b"dot";

/// What the connections of a listener speak.
#[derive(Clone, Debug)]
pub enum Protocol {
    /// DNS over TCP (RFC 7766).
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls(Arc<ServerConfig>, Arc<[Prefix]>),
    /// HTTP/1.1 and HTTP/2; without settings of TLS where a proxy ends TLS.
    Http(Option<Arc<ServerConfig>>, Arc<Site>),
}

impl Protocol {
    /// The networks of proxies, which name their clients.
    pub(super) fn proxies(&self) -> &[Prefix] {
        match self {
            Protocol::Tcp => &[],
            Protocol::Tls(_, proxies) => proxies,
            Protocol::Http(_, site) => &site.proxies,
        }
    }
}

/// Serves a connection until it ends.
pub(super) async fn run<R: Respond>(
    mut socket: TcpStream,
    mut ends: ExchangeEndpoints,
    protocol: Protocol,
    tally: Arc<QueryCounters>,
    house: &House<R>,
    seat: &Seat,
) -> End {
    let (limits, draining) = (&house.limits, house.draining.clone());
    let until = seat.active.get() + HANDSHAKE.min(limits.idle);
    let mut client = None;
    let is_proxy = proxied::is_among(ends.peer.ip(), protocol.proxies());
    if is_proxy {
        match timeout_at(until, proxied::client(&mut socket)).await {
            Ok(Ok(named)) => client = named,
            Ok(Err(_)) => return End::Failed,
            Err(_) => return End::Idle,
        }
    }
    ends.peer = client.unwrap_or(ends.peer);
    let is_known = !is_proxy || client.is_some();
    let handshake = async |config: Arc<ServerConfig>, socket| {
        let accepted = timeout_at(until, TlsAcceptor::from(config).accept(socket)).await;
        accepted.map_err(|_| End::Idle)?.map_err(|_: io::Error| End::Failed)
    };
    let desk = Rc::clone(&house.desk);
    match protocol {
        Protocol::Tcp => {
            Connection::new(socket, ends, is_known, tally, desk).run(seat, limits, draining).await
        }
        Protocol::Tls(config, _) => match handshake(config, socket).await {
            Ok(stream) => {
                if !is_for_transfers(stream.get_ref().1) {
                    ends.transport = Transport::LegacyTls;
                }
                Connection::new(stream, ends, is_known, tally, desk).run(seat, limits, draining).await
            }
            Err(end) => end,
        },
        Protocol::Http(config, site) => {
            let context = Context {
                desk,
                tally,
                ends,
                is_direct: config.is_some() && client.is_none(),
                site,
                active: Rc::clone(&seat.active),
            };
            match config {
                None => http::serve(socket, context, limits, draining).await,
                Some(config) => match handshake(config, socket).await {
                    Ok(stream) => http::serve(stream, context, limits, draining).await,
                    Err(end) => end,
                },
            }
        }
    }
}

/// Whether a client may transfer zones after this handshake (RFC 9103 §7.1, §7.2).
fn is_for_transfers(connection: &ServerConnection) -> bool {
    connection.protocol_version() == Some(ProtocolVersion::TLSv1_3) && connection.alpn_protocol() == Some(DOT)
}
