//! The encrypted listeners: HTTPS, DNS over TLS and DNS over QUIC.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use super::certificate::{load_certificate, watch_certificate};
use super::query_log::QueryTapSet;
use super::start_gate::StartGate;
use super::{format_bind_error, log_thread_error};
use crate::error::StartError;
use crate::process::threads::{lower_thread_priority, spawn_dedicated_task, tls_thread_count};
use crate::stats::ServerStats;
use crate::stats::encrypted::EncryptedStats;
use steerdns_config::server::https::HttpsConfig;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::authority::content_steering::{PathwayMode, PathwaySettings};
use steerdns_core::observability::status::SteeringDrainTiming;
use steerdns_core::topology::cluster::IpFamily;
use steerdns_io::clock::unix_now;
use steerdns_net::handler::HandlerContext;
use steerdns_net::http::HttpListenerConfig;
use steerdns_net::socket_pool::SocketPool;
use steerdns_net::stream::{ConnectionLimits, StreamProtocol};
use steerdns_net::tls_cert::CertResolver;
use steerdns_net::{quic, stream};

/// The bound sockets of the encrypted listeners, and their certificate.
pub(crate) struct EncryptedListeners {
    settings: HttpsConfig,
    identity: Option<Arc<CertResolver>>,
    https: Vec<BoundSockets<TcpListener>>,
    dot: Vec<BoundSockets<TcpListener>>,
    doq: Vec<BoundSockets<UdpSocket>>,
    bind_errors: Vec<Arc<str>>,
}

/// An address and its sockets, one per thread.
type BoundSockets<S> = (SocketAddr, Vec<S>);

impl EncryptedListeners {
    /// Binds the sockets and reads the certificate before privileges are dropped.
    ///
    /// Never fails, because port 53 must not depend on these listeners. Without a valid certificate,
    /// handshakes fail until the files contain one. An address that is already in use, for example by a web
    /// server, stays closed.
    pub(crate) fn bind(settings: &HttpsConfig, sockets: &SocketPool) -> EncryptedListeners {
        let identity = settings.identity.as_ref().map(|files| load_certificate("`[https]`", files));

        let mut bind_errors = Vec::new();
        let mut bind = |address: &SocketAddr, udp, tcp| {
            let bound = sockets.bind(*address, udp, tcp).map_err(|error| {
                let message = format_bind_error(*address, &error);
                tracing::error!("skipped an `[https]` listener: {message}");
                bind_errors.push(message.into());
            });
            bound.ok()
        };

        let thread_count = tls_thread_count();
        let mut bind_streams = |addresses: &[SocketAddr]| {
            let bound = addresses.iter().filter_map(|address| bind(address, 0, thread_count));
            bound.map(|bound| (bound.address, bound.tcp)).collect()
        };
        let https = bind_streams(&settings.listen);
        let dot = bind_streams(&settings.dot);
        let doq = settings.doq.iter().filter_map(|address| bind(address, 1, 0));
        let doq = doq.map(|bound| (bound.address, bound.udp)).collect();
        EncryptedListeners { settings: settings.clone(), identity, https, dot, doq, bind_errors }
    }

    /// Describes each listener, such as `DNS over TLS on 192.0.2.1:853`.
    pub(crate) fn describe(&self) -> Vec<String> {
        let https = self.https.iter().map(|(address, _)| format!("HTTPS on {address}"));
        let dot = self.dot.iter().map(|(address, _)| format!("DNS over TLS on {address}"));
        let doq = self.doq.iter().map(|(address, _)| format!("DNS over QUIC on {address}"));
        https.chain(dot).chain(doq).collect()
    }

    /// Starts one TLS and HTTP thread per core, one QUIC thread, and one thread that reloads a changed
    /// certificate. The TLS and HTTP threads together keep at most `max_tls_connections` connections open.
    /// The sockets are not read until `gate` is open.
    pub(crate) fn spawn_threads(
        self,
        max_tls_connections: usize,
        handler_context: &HandlerContext,
        stats: &ServerStats,
        taps: &mut QueryTapSet,
        gate: &StartGate,
    ) -> Result<Vec<JoinHandle<()>>, StartError> {
        let EncryptedListeners { settings, identity, https, dot, doq, bind_errors } = self;
        for message in bind_errors {
            stats.state.listeners.record_closed(message, unix_now());
        }

        let build_tls_config = |protocols: &[&[u8]]| {
            identity
                .as_ref()
                .map(|identity| identity.build_server_config(protocols))
                .transpose()
                .map_err(StartError)
        };

        let proxies = settings.proxies.clone();
        let ttl_secs = settings.ttl_secs;
        let drain = settings.drain;
        let client_header = settings.client_header;
        let site = HttpListenerConfig {
            proxies,
            client_header,
            max_ttl_secs: ttl_secs,
            pathways: PathwaySettings { mode: settings.pathways, drain_time: drain },
            ..HttpListenerConfig::default()
        };
        let mut listener_stats = EncryptedStats {
            https_addresses: https.iter().map(|(address, _)| *address).collect(),
            identity: identity.clone(),
            players: Arc::clone(&site.player_stats),
            steering: (!settings.listen.is_empty()).then_some(SteeringDrainTiming {
                drain_time: settings.drain,
                manifest_ttl: Duration::from_secs(settings.ttl_secs.into()),
                has_node_pathways: settings.pathways == PathwayMode::Nodes,
            }),
            ..EncryptedStats::default()
        };

        let mut protocols = Vec::new();
        log_listen_addresses("HTTPS", &https);
        let protocol =
            StreamProtocol::Http(build_tls_config(&[b"h2", b"http/1.1"])?.map(Arc::new), Arc::new(site));
        protocols.push((https, Transport::Https, protocol));
        if let Some(tls_config) = build_tls_config(&[stream::DOT_ALPN])? {
            log_listen_addresses("DNS over TLS", &dot);
            protocols.push((
                dot,
                Transport::Tls,
                StreamProtocol::Tls(Arc::new(tls_config), settings.proxies.into()),
            ));
        }

        let mut per_thread: Vec<Vec<stream::StreamListener>> = Vec::new();
        for (bound, transport, protocol) in protocols {
            for (address, listeners) in bound {
                per_thread.resize_with(per_thread.len().max(listeners.len()), Vec::new);
                for (thread_listeners, listener) in per_thread.iter_mut().zip(listeners) {
                    let counters = stats
                        .metrics
                        .register_query_counters(transport, IpFamily::from_address(address.ip()));
                    thread_listeners.push((listener, counters, protocol.clone()));
                }
            }
        }

        let limits = ConnectionLimits {
            max_connections: settings.max_connections as usize,
            max_per_client: settings.max_per_client as usize,
            idle_timeout: settings.idle_timeout,
            ..ConnectionLimits::default()
        };
        let tls_limits = ConnectionLimits { max_connections: max_tls_connections, ..limits };
        let thread_limits = per_thread_limits(tls_limits, per_thread.len().max(1));

        let mut threads = Vec::new();
        for listeners in per_thread {
            let counts = Arc::<stream::ConnectionCounters>::default();
            listener_stats.tls_counters.push(Arc::clone(&counts));
            let handler_context = handler_context.clone();
            let worker = taps.attach_tap(Worker::default())?;
            threads.push(gate.spawn("dns-tls", move || {
                lower_thread_priority();
                log_thread_error(stream::serve(listeners, &handler_context, worker, thread_limits, counts));
            }));
        }

        if let Some(tls_config) = build_tls_config(&[quic::DOQ_ALPN])?
            && !doq.is_empty()
        {
            log_listen_addresses("DNS over QUIC", &doq);
            let counts = Arc::<quic::QuicCounters>::default();
            listener_stats.quic_counters.push(Arc::clone(&counts));
            let sockets = doq.into_iter().flat_map(|(address, sockets)| {
                let counters = stats
                    .metrics
                    .register_query_counters(Transport::Quic, IpFamily::from_address(address.ip()));
                sockets.into_iter().map(move |socket| (socket, Arc::clone(&counters)))
            });
            let sockets: Vec<_> = sockets.collect();
            let handler_context = handler_context.clone();
            let worker = taps.attach_tap(Worker::default())?;
            threads.push(gate.spawn("dns-quic", move || {
                lower_thread_priority();
                log_thread_error(quic::serve(sockets, tls_config, &handler_context, worker, limits, counts));
            }));
        }

        if let Some(identity) = identity {
            let stop = Arc::clone(&handler_context.stop);
            threads.push(spawn_dedicated_task(
                "certificate",
                watch_certificate(identity, move || stop.load(Ordering::Relaxed)),
            )?);
        }
        stats.state.set_encrypted_listeners(listener_stats);
        Ok(threads)
    }
}

/// Divides connection limits among `threads` threads. The kernel distributes a client's connections by hash,
/// so each thread allows three standard deviations more than its share of the per-client limit, but never
/// more than the total.
fn per_thread_limits(limits: ConnectionLimits, threads: usize) -> ConnectionLimits {
    let mean = limits.max_per_client as f64 / threads as f64;
    let per_client = (mean + 3.0 * mean.sqrt()).ceil() as usize;
    ConnectionLimits {
        max_connections: limits.max_connections.div_ceil(threads),
        max_per_client: per_client.min(limits.max_per_client),
        ..limits
    }
}

/// Logs the addresses on which `protocol` is served, if there are any.
fn log_listen_addresses<S>(protocol: &str, bound: &[BoundSockets<S>]) {
    if !bound.is_empty() {
        let addresses: Vec<String> = bound.iter().map(|(address, _)| address.to_string()).collect();
        tracing::info!("{protocol} on {}", addresses.join(", "));
    }
}
