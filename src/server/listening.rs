//! The sockets for DNS, and the threads that answer on them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use super::encrypted::Encrypted;
use super::showing::Showing;
use super::start::NotStarted;
use super::threads::named;
use super::xdp::Xdp;
use crate::files::server::ServerConfig;
use crate::files::server::udp::UdpEngine;
use crate::io::net::handler::{HandlerContext, QueryHandler};
use crate::io::net::stream::{ConnectionCounters, ConnectionLimits, StreamProtocol};
use crate::io::net::{hickory, listen, stream, udp_portable};
use crate::places::cluster::IpFamily;
use crate::server::stats::Stats;
use crate::serving::answer::worker::{Transport, Worker};

/// The longest UPDATE that a server with TSIG keys takes over UDP: `knsupdate` does not turn to TCP for a long one.
const UPDATE_OCTETS_MAX: usize = 4096;

/// The bound sockets of all listeners for queries.
pub(super) struct Listening {
    /// The addresses for plain DNS, with the ports that the system chose.
    pub(super) addresses: Vec<SocketAddr>,
    listeners: Vec<listen::BoundSockets>,
    encrypted: Option<Box<Encrypted>>,
    /// XDP, or why it cannot be had; `None`: the files do not ask for it.
    xdp: Option<Result<Box<Xdp>, String>>,
}

impl Listening {
    /// Binds all sockets for plain DNS, or none, and those of the encrypted listeners that no other program has. Attaches XDP, if
    /// the files ask for it and it can be had.
    pub(super) fn bind(server: &ServerConfig) -> Result<Listening, NotStarted> {
        let threads = udp_threads(server);
        let encrypted = server.https.as_ref().map(|https| Box::new(Encrypted::bind(&https.value)));
        let mut listening = Listening { addresses: Vec::new(), listeners: Vec::new(), encrypted, xdp: None };
        for address in &server.listen {
            let bound = listen::bind_listeners(*address, threads, 1);
            let bound = bound.map_err(|error| NotStarted(cannot_listen(*address, &error)))?;
            listening.addresses.push(bound.address);
            listening.listeners.push(bound);
        }
        listening.xdp =
            server.udp.xdp.as_ref().map(|wish| Xdp::attach(wish, &listening.addresses).map(Box::new));
        Ok(listening)
    }

    /// Starts a thread for each UDP socket, one for all TCP listeners, and those of XDP and of the encrypted listeners.
    pub(super) fn serve<R: QueryHandler>(
        self,
        server: &ServerConfig,
        answering: &HandlerContext<R>,
        stats: &Stats,
        showing: &mut Showing,
    ) -> Result<Vec<JoinHandle<()>>, NotStarted> {
        let mut threads = Vec::new();
        // The threads of an address share the rate limit of a client subnet.
        let share = udp_threads(server);
        let mut worker = || showing.watched(Worker::new(share, chance()?));
        let (mut streams, mut one_of_each) = (Vec::new(), Vec::new());
        let octets = usize::from(server.edns_size);
        stats.udp().sockets_answer(server.udp.engine.effective_name());
        for listeners in self.listeners {
            let family = IpFamily::from_address(listeners.address.ip());
            for (number, socket) in listeners.udp.into_iter().enumerate() {
                let tally = stats.tally(Transport::Udp, family);
                let answering = answering.clone();
                let engine = server.udp.engine;
                let octets = if server.keys.is_empty() { octets } else { octets.max(UPDATE_OCTETS_MAX) };
                let worker = worker()?;
                let socket = Arc::new(socket);
                stats.socket(&socket);
                if number == 0 {
                    one_of_each.push((listeners.address, Arc::clone(&socket)));
                }
                threads.push(named("dns-udp", move || {
                    report(match engine {
                        #[cfg(target_os = "linux")]
                        UdpEngine::Auto | UdpEngine::Mmsg => {
                            crate::io::net::udp::serve(&socket, &answering, worker, &tally, octets)
                        }
                        UdpEngine::Hickory => hickory::serve(&socket, &answering, worker, &tally),
                        _ => udp_portable::serve(&socket, &answering, worker, &tally),
                    });
                }));
            }
            let door = |listener| (listener, stats.tally(Transport::Tcp, family), StreamProtocol::Tcp);
            streams.extend(listeners.tcp.into_iter().map(door));
        }
        match self.xdp {
            Some(Ok(xdp)) => threads.push(xdp.serve(&one_of_each, octets, answering, stats, showing)?),
            Some(Err(why)) => {
                tracing::warn!("sockets answer UDP, not XDP: {why}");
                stats.udp().xdp_fails(why);
            }
            None => {}
        }
        if !streams.is_empty() {
            let limits = ConnectionLimits {
                max_connections: server.tcp.max_connections as usize,
                max_per_client: server.tcp.max_per_client as usize,
                idle_timeout: server.tcp.idle_timeout,
                ..ConnectionLimits::default()
            };
            let counts = Arc::<ConnectionCounters>::default();
            stats.streams(&counts);
            let (answering, worker) = (answering.clone(), showing.watched(Worker::default())?);
            threads.push(named("dns-tcp", move || {
                report(stream::serve(streams, &answering, worker, limits, counts));
            }));
        }
        if let Some(encrypted) = self.encrypted {
            threads.extend(encrypted.serve(answering, stats, showing)?);
        }
        Ok(threads)
    }
}

/// The number of UDP threads for each address.
fn udp_threads(server: &ServerConfig) -> usize {
    match (server.udp.engine, server.udp.threads) {
        (UdpEngine::Hickory, _) => 1,
        (_, 0) => thread::available_parallelism().map_or(1, usize::from),
        (_, threads) => threads.into(),
    }
}

/// Why an address cannot be bound, as a sentence.
pub(super) fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => format!("`{address}` is in use: another program listens there"),
        std::io::ErrorKind::PermissionDenied => {
            format!("`{address}` may not be bound: a port below 1024 needs CAP_NET_BIND_SERVICE or root")
        }
        std::io::ErrorKind::AddrNotAvailable => format!("`{address}` is no address of this machine"),
        _ => format!("`{address}` cannot be bound: {error}"),
    }
}

pub(super) fn report(ended: std::io::Result<()>) {
    if let Err(error) = ended {
        tracing::error!("an answering thread ended: {error}");
    }
}

/// A random number.
pub(super) fn chance() -> Result<u64, NotStarted> {
    let mut chance = [0; 8];
    getrandom::fill(&mut chance).map_err(|error| NotStarted(format!("no random numbers: {error}")))?;
    Ok(u64::from_ne_bytes(chance))
}
