//! Sets up an accepted stream connection: reads the PROXY protocol header and performs the TLS handshake if
//! the listener uses them, then serves DNS or HTTP.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ProtocolVersion, ServerConfig, ServerConnection};
use tokio::net::TcpStream;
use tokio::time::timeout_at;
use tokio_rustls::TlsAcceptor;

use super::AcceptorState;
use super::connection::{CloseReason, DnsConnection};
use super::connection_table::ConnectionSlot;
use crate::handler::HandlerContext;
use crate::http::{self, HttpConnectionContext, HttpListenerConfig};
use crate::proxy_protocol::{is_in_networks, read_proxy_header};
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::topology::geo::location::Prefix;

/// How long connection setup may take before the first query can arrive.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The ALPN identifier of DNS over TLS.
pub const DOT_ALPN: &[u8] = b"dot";

#[derive(Clone, Debug)]
pub enum StreamProtocol {
    /// DNS over TCP (RFC 7766).
    Tcp,
    /// DNS over TLS (RFC 7858), with the networks of trusted proxies.
    Tls(Arc<ServerConfig>, Arc<[Prefix]>),
    /// HTTP/1.1 and HTTP/2. There is no TLS configuration if a proxy terminates TLS.
    Http(Option<Arc<ServerConfig>>, Arc<HttpListenerConfig>),
}

impl StreamProtocol {
    /// For plain DNS over TCP, a reload can change the trusted proxies, so they come from the current
    /// snapshot in `handler`.
    pub(super) fn is_trusted_proxy(&self, peer: IpAddr, handler: &HandlerContext) -> bool {
        match self {
            StreamProtocol::Tcp => {
                is_in_networks(peer, &handler.snapshot_cell.load().plan.settings.proxy_networks)
            }
            StreamProtocol::Tls(_, proxies) => is_in_networks(peer, proxies),
            StreamProtocol::Http(_, http_config) => is_in_networks(peer, &http_config.proxies),
        }
    }
}

/// Serves the connection until it closes, and returns why. A PROXY protocol header is read only if `is_proxy`
/// says that the peer is trusted.
pub(super) async fn serve_connection(
    mut socket: TcpStream,
    mut endpoints: ExchangeEndpoints,
    protocol: StreamProtocol,
    is_proxy: bool,
    counters: Arc<QueryCounters>,
    state: &AcceptorState,
    slot: &ConnectionSlot,
) -> CloseReason {
    let limits = &state.limits;
    let draining = state.draining.clone();
    let deadline = slot.last_active.get() + HANDSHAKE_TIMEOUT.min(limits.idle_timeout);

    let mut client = None;
    if is_proxy {
        match timeout_at(deadline, read_proxy_header(&mut socket)).await {
            Ok(Ok(reported)) => client = reported,
            Ok(Err(_)) => return CloseReason::HandshakeFailed,
            Err(_) => return CloseReason::Idle,
        }
    }
    endpoints.peer = client.unwrap_or(endpoints.peer);
    let is_client_known = !is_proxy || client.is_some();

    let handshake = async |config: Arc<ServerConfig>, socket| {
        let accepted = timeout_at(deadline, TlsAcceptor::from(config).accept(socket)).await;
        accepted.map_err(|_| CloseReason::Idle)?.map_err(|_: io::Error| CloseReason::HandshakeFailed)
    };
    let responder = Rc::clone(&state.responder);
    match protocol {
        StreamProtocol::Tcp => {
            DnsConnection::new(socket, endpoints, is_client_known, counters, responder)
                .run(slot, limits, draining)
                .await
        }
        StreamProtocol::Tls(config, _) => match handshake(config, socket).await {
            Ok(stream) => {
                if !allows_zone_transfers(stream.get_ref().1) {
                    endpoints.transport = Transport::LegacyTls;
                }
                DnsConnection::new(stream, endpoints, is_client_known, counters, responder)
                    .run(slot, limits, draining)
                    .await
            }
            Err(reason) => reason,
        },
        StreamProtocol::Http(config, http_config) => {
            let context = HttpConnectionContext {
                responder,
                counters,
                endpoints,
                is_direct: config.is_some() && client.is_none(),
                config: http_config,
                last_active: Rc::clone(&slot.last_active),
            };
            match config {
                None => http::serve_http_connection(socket, context, limits, draining).await,
                Some(config) => match handshake(config, socket).await {
                    Ok(stream) => http::serve_http_connection(stream, context, limits, draining).await,
                    Err(reason) => reason,
                },
            }
        }
    }
}

/// Returns whether the negotiated TLS version and ALPN permit zone transfers (RFC 9103 §7.1, §7.2).
fn allows_zone_transfers(connection: &ServerConnection) -> bool {
    connection.protocol_version() == Some(ProtocolVersion::TLSv1_3)
        && connection.alpn_protocol() == Some(DOT_ALPN)
}
