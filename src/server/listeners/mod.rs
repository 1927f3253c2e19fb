//! Binds the DNS sockets and starts the threads that serve them.

pub(crate) mod bind_policy;
pub(crate) mod certificate;
pub(crate) mod cookie_secret;
pub(crate) mod query_log;
pub(crate) mod query_service;
pub(crate) mod slow_path;
pub(crate) mod start_gate;
mod surplus;
pub(crate) mod tls;
pub(crate) mod tsig_log;
pub mod xdp;

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;

use self::query_log::QueryTapSet;
use self::start_gate::StartGate;
use self::tls::EncryptedListeners;
use self::xdp::XdpEngine;
use crate::error::StartError;
use crate::process::file_budget::FileBudget;
use crate::process::random_u64;
use crate::process::threads::udp_thread_count;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::udp::UdpEngine;
use steerdns_core::authority::answer::rrl::SharedRateCounts;
use steerdns_core::authority::answer::worker::{Transport, Worker};
use steerdns_core::topology::cluster::IpFamily;
use steerdns_io::clock::unix_now;
use steerdns_net::handler::HandlerContext;
use steerdns_net::socket_pool::SocketPool;
use steerdns_net::stream::{ConnectionCounters, ConnectionLimits, StreamProtocol};
use steerdns_net::{hickory, listen, stream};

/// Largest UPDATE, in bytes, that a server with TSIG keys accepts over UDP. `knsupdate` does not switch to
/// TCP for large messages.
const MAX_UDP_UPDATE_LEN: usize = 4096;

pub(crate) struct BoundListeners {
    /// The plain DNS addresses, including any ports that the OS chose.
    pub(crate) addresses: Vec<SocketAddr>,
    plain: Vec<listen::BoundSockets>,
    /// One message for each plain DNS address that was skipped.
    bind_errors: Vec<Arc<str>>,
    sockets: Arc<SocketPool>,
    encrypted: Option<Box<EncryptedListeners>>,
    /// The attached XDP engine, or why it is unavailable. `None` if XDP is not configured.
    xdp: Option<Result<Box<XdpEngine>, String>>,
    /// Delays the threads that read the sockets.
    pub(crate) gate: StartGate,
}

/// What the XDP threads share with the socket threads of one listen address.
pub(crate) struct ServedUdpAddress {
    address: SocketAddr,
    /// One of the sockets that are bound to the address.
    socket: Arc<UdpSocket>,
    /// The counts for response rate limiting.
    rate_counts: Arc<SharedRateCounts>,
}

impl BoundListeners {
    /// Gets the sockets of the plain and encrypted DNS listeners from `sockets`, and attaches XDP if it is
    /// configured and available. [`bind_policy`] decides which errors are fatal.
    pub(crate) fn bind(
        config: &ServerConfig,
        sockets: &Arc<SocketPool>,
    ) -> Result<BoundListeners, StartError> {
        let (plain, bind_errors) =
            bind_policy::bind_dns_addresses(config, sockets, udp_thread_count(config))?;
        let addresses = plain.iter().map(|bound| bound.address).collect();
        let encrypted =
            config.https.as_ref().map(|https| Box::new(EncryptedListeners::bind(&https.value, sockets)));
        let sockets = Arc::clone(sockets);
        let gate = StartGate::default();
        let mut result =
            BoundListeners { addresses, plain, bind_errors, sockets, encrypted, xdp: None, gate };
        result.xdp = config
            .udp
            .xdp
            .as_ref()
            .map(|xdp_config| XdpEngine::attach(xdp_config, &result.addresses).map(Box::new));
        Ok(result)
    }

    /// Describes the DNS listeners, each as its protocol and address in the form `KIND on ADDRESS`, which
    /// scripts search for.
    pub(crate) fn describe(&self) -> String {
        let mut listeners: Vec<String> =
            self.addresses.iter().map(|address| format!("DNS on {address}")).collect();
        if let Some(encrypted) = &self.encrypted {
            listeners.extend(encrypted.describe());
        }
        listeners.join(", ")
    }

    /// Starts one thread per UDP socket, one for all TCP listeners, and the threads for XDP and the encrypted
    /// listeners.
    pub(crate) fn spawn_threads(
        self,
        config: &ServerConfig,
        handler_context: &HandlerContext,
        stats: &ServerStats,
        taps: &mut QueryTapSet,
    ) -> Result<Vec<JoinHandle<()>>, StartError> {
        let mut threads = Vec::new();
        let threads_per_address = udp_thread_count(config);
        let xdp_threads = self.xdp.iter().flatten().map(|xdp| xdp.queue_count()).sum::<usize>();
        let mut streams = Vec::new();
        let mut addresses = Vec::new();
        let max_len = usize::from(config.edns_size);

        stats.metrics.udp.set_socket_engine(config.udp.engine.effective_name());
        for message in self.bind_errors {
            stats.state.listeners.record_closed(message, unix_now());
        }

        let surplus_context = HandlerContext { stop: Arc::default(), ..handler_context.clone() };
        if self.plain.iter().any(|listeners| !listeners.surplus_udp.is_empty()) {
            let stop = Arc::clone(&handler_context.stop);
            let surplus_stop = Arc::clone(&surplus_context.stop);
            threads.push(surplus::spawn_surplus_timer(self.sockets, stop, surplus_stop));
        }

        for listeners in self.plain {
            let family = IpFamily::from_address(listeners.address.ip());
            let rate_counts = SharedRateCounts::new(threads_per_address + xdp_threads, random_u64()?);
            for (index, socket) in listeners.udp.into_iter().chain(listeners.surplus_udp).enumerate() {
                let counters = stats.metrics.register_query_counters(Transport::Udp, family);
                let is_surplus = index >= threads_per_address;
                let handler_context =
                    if is_surplus { surplus_context.clone() } else { handler_context.clone() };
                let engine = config.udp.engine;
                // An inherited socket may be in either mode.
                socket
                    .set_nonblocking(engine == UdpEngine::Hickory)
                    .map_err(|error| StartError(format_bind_error(listeners.address, &error)))?;

                let max_len = if config.keys.is_empty() { max_len } else { max_len.max(MAX_UDP_UPDATE_LEN) };
                let worker = taps.attach_tap(Worker::with_shared_limit(&rate_counts))?;
                let socket = Arc::new(socket);
                if index < listeners.distinct_udp {
                    stats.metrics.register_udp_socket(&socket);
                }
                if index == 0 {
                    addresses.push(ServedUdpAddress {
                        address: listeners.address,
                        socket: Arc::clone(&socket),
                        rate_counts: Arc::clone(&rate_counts),
                    });
                }

                threads.push(self.gate.spawn("dns-udp", move || {
                    log_thread_error(match engine {
                        UdpEngine::Auto | UdpEngine::Mmsg => {
                            steerdns_net::udp::serve(&socket, &handler_context, worker, &counters, max_len)
                        }
                        UdpEngine::Hickory => hickory::serve(&socket, &handler_context, worker, &counters),
                    });
                }));
            }

            let tcp_listener = |listener| {
                (listener, stats.metrics.register_query_counters(Transport::Tcp, family), StreamProtocol::Tcp)
            };
            streams.extend(listeners.tcp.into_iter().map(tcp_listener));
        }

        match self.xdp {
            Some(Ok(xdp)) => {
                threads.push(xdp.spawn_threads(&addresses, max_len, handler_context, stats, taps)?)
            }
            Some(Err(reason)) => {
                tracing::warn!("serving UDP with sockets instead of XDP: {reason}");
                stats.metrics.udp.set_xdp_failed(reason);
            }
            None => {}
        }

        let file_budget = FileBudget::acquire(config);
        if !streams.is_empty() {
            let limits = ConnectionLimits {
                max_connections: file_budget.tcp_connections,
                max_per_client: config.tcp.max_per_client as usize,
                idle_timeout: config.tcp.idle_timeout,
                ..ConnectionLimits::default()
            };
            let counts = Arc::<ConnectionCounters>::default();
            stats.metrics.register_tcp_counters(&counts);
            let handler_context = handler_context.clone();
            let worker = taps.attach_tap(Worker::default())?;
            threads.push(self.gate.spawn("dns-tcp", move || {
                log_thread_error(stream::serve(streams, &handler_context, worker, limits, counts));
            }));
        }

        if let Some(encrypted) = self.encrypted {
            threads.extend(encrypted.spawn_threads(
                file_budget.tls_connections,
                handler_context,
                stats,
                taps,
                &self.gate,
            )?);
        }
        Ok(threads)
    }
}

pub(crate) fn format_bind_error(address: SocketAddr, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            format!("cannot bind `{address}`: address already in use by another process")
        }
        std::io::ErrorKind::PermissionDenied => {
            format!(
                "cannot bind `{address}`: permission denied (ports below 1024 require \
                CAP_NET_BIND_SERVICE or root)"
            )
        }
        std::io::ErrorKind::AddrNotAvailable => {
            format!("cannot bind `{address}`: the address is not assigned to this machine")
        }
        _ => format!("cannot bind `{address}`: {error}"),
    }
}

pub(crate) fn log_thread_error(result: std::io::Result<()>) {
    if let Err(error) = result {
        tracing::error!("a DNS listener thread exited with an error: {error}");
    }
}
