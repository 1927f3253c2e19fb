//! The encrypted listeners: HTTPS, DNS over TLS, DNS over QUIC.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::time::interval;

use super::alerting::unix_now;
use super::listening::{cannot_listen, report};
use super::showing::Showing;
use super::start::NotStarted;
use super::threads::{alone, courteous, named};
use crate::files::server::https::HttpsConfig;
use crate::io::net::handler::{HandlerContext, QueryHandler};
use crate::io::net::http::HttpListenerConfig;
use crate::io::net::stream::{ConnectionLimits, StreamProtocol};
use crate::io::net::tls_cert::CertResolver;
use crate::io::net::{listen, quic, stream};
use crate::places::cluster::IpFamily;
use crate::server::stats::Stats;
use crate::server::stats::encrypted::Encrypted as Counted;
use crate::serving::answer::worker::{Transport, Worker};

/// How often the files of the certificate are read.
const REFRESH: Duration = Duration::from_secs(1);

/// The bound sockets of the encrypted listeners, and their certificate.
pub(super) struct Encrypted {
    settings: HttpsConfig,
    identity: Option<Arc<CertResolver>>,
    https: Vec<Bound<TcpListener>>,
    dot: Vec<Bound<TcpListener>>,
    doq: Vec<Bound<UdpSocket>>,
    closed: Vec<Arc<str>>,
}

/// An address with its sockets: one for each thread.
type Bound<S> = (SocketAddr, Vec<S>);

impl Encrypted {
    /// Binds the sockets, and reads the certificate while root may still do so. Without a valid one the handshakes fail until the files hold it; an
    /// address that is taken, as by a web server, stays closed. Port 53 must not wait for either.
    pub(super) fn bind(settings: &HttpsConfig) -> Encrypted {
        let identity = settings.identity.clone();
        let identity = identity.map(|files| Arc::new(CertResolver::new(files.certificate, files.key)));
        if let Some(Err(what)) = identity.as_ref().map(|identity| identity.reload_if_changed()) {
            tracing::error!("no certificate for `[https]`, so it answers nobody yet: {what}");
        }
        let mut closed = Vec::new();
        let mut bind = |address: &SocketAddr, udp, tcp| {
            let bound = listen::bind_listeners(*address, udp, tcp).or_else(|error| {
                if error.kind() != ErrorKind::AddrNotAvailable {
                    return Err(error);
                }
                let bound = listen::bind_nonlocal(*address, udp, tcp).map_err(|_| error)?;
                tracing::warn!(
                    "`{address}` is no address of this machine yet; once it is, `[https]` answers there"
                );
                Ok(bound)
            });
            let bound = bound.map_err(|error| {
                let what = cannot_listen(*address, &error);
                tracing::error!("an address of `[https]` stays closed: {what}");
                closed.push(what.into());
            });
            bound.ok()
        };
        let threads = threads();
        let mut streams = |addresses: &[SocketAddr]| {
            let bound = addresses.iter().filter_map(|address| bind(address, 0, threads));
            bound.map(|bound| (bound.address, bound.tcp)).collect()
        };
        let (https, dot) = (streams(&settings.listen), streams(&settings.dot));
        let doq = settings.doq.iter().filter_map(|address| bind(address, 1, 0));
        let doq = doq.map(|bound| (bound.address, bound.udp)).collect();
        Encrypted { settings: settings.clone(), identity, https, dot, doq, closed }
    }

    /// Starts a thread for each core, which serves TLS and HTTP; one for QUIC; and one that reads a changed certificate.
    pub(super) fn serve<R: QueryHandler>(
        self,
        answering: &HandlerContext<R>,
        stats: &Stats,
        showing: &mut Showing,
    ) -> Result<Vec<JoinHandle<()>>, NotStarted> {
        let Encrypted { settings, identity, https, dot, doq, closed } = self;
        let config = |protocols: &[&[u8]]| {
            identity
                .as_ref()
                .map(|identity| identity.build_server_config(protocols))
                .transpose()
                .map_err(NotStarted)
        };
        let (proxies, ttl_s, drain) = (settings.proxies.clone(), settings.ttl_secs, settings.drain);
        let client_header = settings.client_header;
        let site = HttpListenerConfig {
            proxies,
            client_header,
            max_ttl_secs: ttl_s,
            drain_period: drain,
            ..HttpListenerConfig::default()
        };
        let mut counted = Counted {
            https: https.iter().map(|(address, _)| *address).collect(),
            closed: (closed, unix_now()),
            identity: identity.clone(),
            players: Arc::clone(&site.player_stats),
            ..Counted::default()
        };
        let mut protocols = Vec::new();
        tell("HTTPS", &https);
        let protocol = StreamProtocol::Http(config(&[b"h2", b"http/1.1"])?.map(Arc::new), Arc::new(site));
        protocols.push((https, Transport::Https, protocol));
        if let Some(config) = config(&[stream::DOT_ALPN])? {
            tell("DNS over TLS", &dot);
            protocols.push((
                dot,
                Transport::Tls,
                StreamProtocol::Tls(Arc::new(config), settings.proxies.into()),
            ));
        }
        let mut of_threads: Vec<Vec<stream::StreamListener>> = Vec::new();
        for (bound, transport, protocol) in protocols {
            for (address, listeners) in bound {
                of_threads.resize_with(of_threads.len().max(listeners.len()), Vec::new);
                for (own, listener) in of_threads.iter_mut().zip(listeners) {
                    let tally = stats.tally(transport, IpFamily::from_address(address.ip()));
                    own.push((listener, tally, protocol.clone()));
                }
            }
        }
        let limits = ConnectionLimits {
            max_connections: settings.max_connections as usize,
            max_per_client: settings.max_per_client as usize,
            idle_timeout: settings.idle_timeout,
            ..ConnectionLimits::default()
        };
        let each = share(limits, of_threads.len().max(1));
        let mut threads = Vec::new();
        for listeners in of_threads {
            let counts = Arc::<stream::ConnectionCounters>::default();
            counted.streams.push(Arc::clone(&counts));
            let (answering, worker) = (answering.clone(), showing.watched(Worker::default())?);
            threads.push(named("dns-tls", move || {
                courteous();
                report(stream::serve(listeners, &answering, worker, each, counts));
            }));
        }
        if let Some(config) = config(&[quic::DOQ_ALPN])?.filter(|_| !doq.is_empty()) {
            tell("DNS over QUIC", &doq);
            let counts = Arc::<quic::QuicCounters>::default();
            counted.quic.push(Arc::clone(&counts));
            let sockets = doq.into_iter().flat_map(|(address, sockets)| {
                let tally = stats.tally(Transport::Quic, IpFamily::from_address(address.ip()));
                sockets.into_iter().map(move |socket| (socket, Arc::clone(&tally)))
            });
            let sockets: Vec<_> = sockets.collect();
            let (answering, worker) = (answering.clone(), showing.watched(Worker::default())?);
            threads.push(named("dns-quic", move || {
                courteous();
                report(quic::serve(sockets, config, &answering, worker, limits, counts));
            }));
        }
        if let Some(identity) = identity {
            let stop = Arc::clone(&answering.stop);
            threads.push(alone("certificate", refresh(identity, stop))?);
        }
        stats.opened(counted);
        Ok(threads)
    }
}

/// The limits of one of several threads. The system spreads a client's connections by a hash, so each thread allows three standard deviations
/// more than its part, but never more than all.
fn share(limits: ConnectionLimits, threads: usize) -> ConnectionLimits {
    let part = limits.max_per_client as f64 / threads as f64;
    let per_client = (part + 3.0 * part.sqrt()).ceil() as usize;
    ConnectionLimits {
        max_connections: limits.max_connections.div_ceil(threads),
        max_per_client: per_client.min(limits.max_per_client),
        ..limits
    }
}

/// The threads that serve TLS and HTTP: shaking hands takes most of their time.
fn threads() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

fn tell<S>(what: &str, bound: &[Bound<S>]) {
    if !bound.is_empty() {
        let addresses: Vec<String> = bound.iter().map(|(address, _)| address.to_string()).collect();
        tracing::info!("{what} on {}", addresses.join(", "));
    }
}

/// Reads the files of the certificate again and again, until the server stops.
async fn refresh(identity: Arc<CertResolver>, stop: Arc<AtomicBool>) {
    let (mut look, mut told) = (interval(REFRESH), String::new());
    while !stop.load(Ordering::Relaxed) {
        look.tick().await;
        match identity.reload_if_changed() {
            Ok(false) => told.clear(),
            Ok(true) => {
                told.clear();
                let days = identity.remaining_validity().as_secs() / 86_400;
                tracing::info!("there is a new certificate, valid for {days} days");
            }
            Err(what) if what == told => {}
            Err(what) => {
                tracing::error!("the certificate stays as it was: {what}");
                told = what;
            }
        }
    }
}
