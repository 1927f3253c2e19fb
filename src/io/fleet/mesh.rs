//! Connections between fleet servers: TCP with mutual TLS 1.3. Each frame is a 4-byte length followed by one
//! message.
//!
//! ```text
//! peers in steerdns.toml, addresses from gossip --one task each--> dialed  \
//! listen ------------------------------------------------------> accepted  --> one PeerLink per server: its own send queue, a shared inbox
//! ```
//!
//! A message is dropped if its server has no link or a full queue. Gossip retransmits what matters, and must
//! never block.

use std::collections::hash_map::{Entry, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::{FleetCredentials, FleetTlsConfig};
use super::handshakes::PendingHandshakes;
use super::rpc::RpcDispatcher;
use crate::connect::{ConnectError, connect_to_any};
use crate::detached::detach_blocking;
use steerdns_core::base::io_error;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::fleet::signing::Base64Bytes;

/// The maximum message length in bytes, which exceeds that of any chitchat message.
pub(super) const MAX_FRAME_LEN: u32 = 70_000;
/// The maximum number of messages queued for a slow connection. Further ones are dropped.
const SEND_QUEUE_CAPACITY: usize = 64;
/// The maximum number of received messages waiting for the gossip engine.
const INBOX_CAPACITY: usize = 256;
/// The timeout for connecting and for each handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent inbound handshakes. A further connection cancels one of them.
pub const MAX_CONCURRENT_HANDSHAKES: usize = 32;
/// An empty frame is sent if nothing else was sent for this long.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// A connection is closed if nothing is received for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for the reply to an [RPC](super::rpc).
const RPC_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a pending RPC checks whether its link has closed.
const LINK_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum and maximum delay between connection attempts. The delay doubles with each failure.
const RECONNECT_BACKOFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// How often a peer's hostname is resolved again while the server that was found there is connected.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between log lines about the same address, however often it fails.
const LOG_INTERVAL: Duration = Duration::from_secs(300);
/// How many addresses get their own log line per [`LOG_INTERVAL`]. All further addresses share one.
const MAX_LOGGED_ADDRESSES: usize = 1000;

/// The name of the sending server, and its message.
pub type PeerMessage = (Arc<str>, Vec<u8>);
/// Called with a server's name when a link to it is established.
type OnConnectFn = Box<dyn Fn(&Arc<str>) + Send + Sync>;

/// The first frame that each side sends.
#[derive(Serialize, Deserialize)]
struct HelloFrame {
    /// The port on which the sender accepts connections.
    #[serde(default)]
    port: Option<u16>,
    /// Whether the sender supports [direct push](super::direct_push) frames. Older releases close the
    /// connection if they receive one.
    #[serde(default)]
    takes_direct: bool,
    /// Whether the sender supports [RPC](super::rpc) frames. Older releases close the connection if they
    /// receive one.
    #[serde(default)]
    takes_calls: bool,
}

/// An established connection to another server.
struct PeerLink {
    id: u64,
    /// The public key in the peer's certificate.
    key: Base64Bytes,
    send_queue: mpsc::Sender<Arc<[u8]>>,
    supports_push: bool,
    supports_rpc: bool,
    /// Whether the server with the lower name dialed. If both dial at once, that connection wins.
    is_preferred: bool,
    /// The address at which the peer accepts connections, as seen from here.
    address: Option<SocketAddr>,
}

/// The server that answered at a dialed address.
#[derive(Clone)]
struct DialedPeer {
    name: Arc<str>,
    /// What the address resolved to.
    socket: SocketAddr,
}

/// This server's connections to the other servers of the fleet.
pub struct FleetMesh {
    name: Arc<str>,
    /// The port of our listener.
    port: Option<u16>,
    credentials: RwLock<(Arc<FleetCredentials>, FleetTlsConfig)>,
    links: Mutex<HashMap<Arc<str>, PeerLink>>,
    next_link_id: AtomicU64,
    inbox: mpsc::Sender<PeerMessage>,
    last_logged: Mutex<HashMap<IpAddr, Instant>>,
    /// The addresses that have a dialer task, each with the server last found there.
    dialed: Mutex<HashMap<String, Option<DialedPeer>>>,
    on_connect: OnConnectFn,
    /// Requests to and from individual servers.
    pub rpc: RpcDispatcher,
    /// Bytes sent (index 0) and received (index 1).
    pub traffic_bytes: [AtomicU64; 2],
}

impl std::fmt::Debug for FleetMesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FleetMesh").field("name", &self.name).finish_non_exhaustive()
    }
}

impl FleetMesh {
    /// Also returns the channel of incoming messages. `port` is this server's listening port, if any.
    pub fn new(
        credentials: Arc<FleetCredentials>,
        port: Option<u16>,
        on_connect: impl Fn(&Arc<str>) + Send + Sync + 'static,
    ) -> Result<(Arc<FleetMesh>, mpsc::Receiver<PeerMessage>), String> {
        let (inbox, messages) = mpsc::channel(INBOX_CAPACITY);
        let tls = credentials.build_tls_config()?;
        let mesh = FleetMesh {
            name: Arc::clone(&credentials.name),
            port,
            credentials: RwLock::new((credentials, tls)),
            links: Mutex::default(),
            next_link_id: Default::default(),
            inbox,
            last_logged: Mutex::default(),
            dialed: Mutex::default(),
            on_connect: Box::new(on_connect),
            rpc: RpcDispatcher::default(),
            traffic_bytes: Default::default(),
        };
        Ok((Arc::new(mesh), messages))
    }

    pub fn credentials(&self) -> Arc<FleetCredentials> {
        Arc::clone(&self.credentials.read().unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Applies [`FleetCredentials::adopt_renewed_certificate`] to all future connections.
    pub fn adopt_renewed_certificate(&self, renewed: &Base64Bytes) -> Result<bool, String> {
        let mut current = self.credentials.write().unwrap_or_else(PoisonError::into_inner);
        let mut updated = FleetCredentials::clone(&current.0);
        let is_adopted = updated.adopt_renewed_certificate(renewed);
        if is_adopted {
            let tls = updated.build_tls_config()?;
            *current = (Arc::new(updated), tls);
        }
        Ok(is_adopted)
    }

    /// Rejects the public `key` from now on, and closes the link to `peer` if it was authenticated with that key.
    pub fn revoke_key(&self, peer: &str, key: &Base64Bytes) {
        let mut current = self.credentials.write().unwrap_or_else(PoisonError::into_inner);
        Arc::make_mut(&mut current.0).removed.insert(key.clone());
        // `register_link` locks the links before the credentials.
        drop(current);
        self.disconnect_peer_if(peer, "the peer was removed from the fleet", |link| link.key == *key);
    }

    /// Queues a message for server `to`. Drops it if there is no link or the link's queue is full.
    pub fn send_to(&self, to: &str, message: Vec<u8>) {
        let send_queue = lock_ignore_poison(&self.links).get(to).map(|link| link.send_queue.clone());
        if let Some(send_queue) = send_queue {
            let _ = send_queue.try_send(message.into());
        }
    }

    /// Returns the servers that the frame could not be sent to, because their queue is full or they run an
    /// older release.
    pub fn broadcast_push(&self, message: Vec<u8>) -> Vec<Arc<str>> {
        let (message, links) = (Arc::<[u8]>::from(message), lock_ignore_poison(&self.links));
        let try_send =
            |link: &PeerLink| link.supports_push && link.send_queue.try_send(Arc::clone(&message)).is_ok();
        links.iter().filter(|(_, link)| !try_send(link)).map(|(name, _)| Arc::clone(name)).collect()
    }

    pub async fn call_peer(&self, to: &str, request: &[u8]) -> Result<Vec<u8>, String> {
        let link = lock_ignore_poison(&self.links)
            .get(to)
            .map(|link| (link.id, link.supports_rpc, link.send_queue.clone()));
        let (link_id, supports_rpc, send_queue) = link.ok_or("not connected to the peer")?;
        if !supports_rpc {
            return Err("the peer runs an older steerdns version that does not support this request".into());
        }
        let (frame, reply) = self.rpc.start_request(to, request);
        let result = timeout(RPC_TIMEOUT, async {
            send_queue.send(frame.into()).await.ok()?;
            // A link removed by `disconnect_peer` closes only once its queue has no senders.
            drop(send_queue);
            let link_closed = async {
                while lock_ignore_poison(&self.links).get(to).is_some_and(|link| link.id == link_id) {
                    sleep(LINK_POLL_INTERVAL).await;
                }
            };
            // A reply never arrives over another link, so there is no point in waiting for a server that has
            // restarted.
            tokio::select! {
                reply = reply => reply.ok(),
                () = link_closed => None,
            }
        });
        let timeout_error = |_| format!("request timed out after {}s", RPC_TIMEOUT.as_secs());
        result.await.map_err(timeout_error)?.ok_or_else(|| "the connection to the peer was closed".into())
    }

    pub fn disconnect_peer(&self, from: &str, reason: &str) {
        self.disconnect_peer_if(from, reason, |_| true);
    }

    fn disconnect_peer_if(&self, from: &str, reason: &str, is_affected: impl Fn(&PeerLink) -> bool) {
        let link = match lock_ignore_poison(&self.links).entry(from.into()) {
            Entry::Occupied(entry) if is_affected(entry.get()) => entry.remove(),
            _ => return,
        };
        let address = link.address.map_or(IpAddr::from([0, 0, 0, 0]), |address| address.ip());
        self.log_rejection(address, &format!("{reason} (nameserver {from})"));
    }

    /// Returns the connected servers, each with the address at which it accepts connections, if known.
    pub fn connected_peers(&self) -> Vec<(Arc<str>, Option<SocketAddr>)> {
        lock_ignore_poison(&self.links).iter().map(|(name, link)| (Arc::clone(name), link.address)).collect()
    }

    /// Accepts connections from other servers until the task is dropped.
    pub async fn accept_loop(self: Arc<FleetMesh>, listener: TcpListener) {
        let handshake_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
        let mut pending = PendingHandshakes::default();
        loop {
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::error!(
                        target: "steerdns::fleet::mesh",
                        "failed to accept a fleet connection: {error}"
                    );
                    sleep(RECONNECT_BACKOFF.0).await;
                    continue;
                }
            };
            let canceled = pending.admit(from.ip(), MAX_CONCURRENT_HANDSHAKES);
            // This waits until a canceled handshake has released its file descriptor.
            let Ok(permit) = Arc::clone(&handshake_permits).acquire_owned().await else { return };
            let mesh = Arc::clone(&self);
            tokio::spawn(async move {
                let acceptor = TlsAcceptor::from(Arc::clone(&mesh.tls_config().server));
                let handshake = timeout(HANDSHAKE_TIMEOUT, async {
                    let _ = stream.set_nodelay(true);
                    acceptor.accept(stream).await.map_err(|error| io_error::describe_error(&error))
                });
                let result = tokio::select! {
                    result = handshake => result,
                    _ = canceled => return,
                };
                let stream = match result {
                    Ok(Ok(stream)) => stream,
                    Ok(Err(reason)) => return mesh.log_rejection(from.ip(), &reason),
                    Err(_) => return mesh.log_rejection(from.ip(), "TLS handshake timed out after 10s"),
                };
                drop(permit);
                mesh.run_connection(TlsStream::from(stream), from, false).await;
            });
        }
    }

    /// Spawns a task that keeps connecting to `address` while there is no link to the server there. Does
    /// nothing if the address already has such a task.
    ///
    /// `advertised_for` names the server that gossip reported at this address, and is `None` for a configured
    /// address. The task ends once that server has moved to another address, as a replaced pod does.
    pub fn start_dialer(self: &Arc<FleetMesh>, address: &str, advertised_for: Option<Arc<str>>) {
        match lock_ignore_poison(&self.dialed).entry(address.to_owned()) {
            Entry::Occupied(_) => return,
            Entry::Vacant(entry) => _ = entry.insert(None),
        }
        let mesh = Arc::downgrade(self);
        let address = address.to_owned();
        tokio::spawn(async move {
            let mut delay = RECONNECT_BACKOFF.0;
            let mut last_error = String::new();
            let mut resolved_at = Instant::now();
            while let Some(mesh) = mesh.upgrade() {
                if resolved_at.elapsed() >= RESOLVE_INTERVAL {
                    resolved_at = Instant::now();
                    mesh.discard_moved_peer(&address).await;
                }
                let peer_name = mesh.server_at(&address);
                let is_linked = peer_name.as_ref().is_some_and(|name| {
                    *name == mesh.name || lock_ignore_poison(&mesh.links).contains_key(name)
                });
                if !is_linked {
                    match mesh.connect_and_run(&address).await {
                        Ok(()) => (delay, last_error) = (RECONNECT_BACKOFF.0, String::new()),
                        Err(reason) => {
                            if reason != last_error {
                                tracing::info!(
                                    target: "steerdns::fleet::mesh",
                                    "cannot connect to fleet peer {address}: {reason}"
                                );
                            }
                            (delay, last_error) = ((2 * delay).min(RECONNECT_BACKOFF.1), reason);
                        }
                    }
                }
                if let Some(name) = &advertised_for
                    && (!last_error.is_empty() || mesh.server_at(&address).as_ref() != Some(name))
                    && mesh.is_linked_elsewhere(name, &address)
                {
                    lock_ignore_poison(&mesh.dialed).remove(&address);
                    return;
                }
                drop(mesh);
                sleep(delay).await;
            }
        });
    }

    /// Returns the name of the server that last answered at the dialed `address`, which may be this server,
    /// or `None` if none has.
    pub fn server_at(&self, address: &str) -> Option<Arc<str>> {
        lock_ignore_poison(&self.dialed).get(address)?.as_ref().map(|peer| Arc::clone(&peer.name))
    }

    /// Returns whether the server `name` is connected, and accepts connections somewhere other than
    /// `address`.
    fn is_linked_elsewhere(&self, name: &str, address: &str) -> bool {
        let linked_at = lock_ignore_poison(&self.links).get(name).and_then(|link| link.address);
        linked_at.is_some_and(|linked_at| linked_at.to_string() != address)
    }

    /// Resolves the dialed `address` again, and discards which server answered there if it now resolves to
    /// other IP addresses. An outdated DNS record can lead to a different server that has taken over the IP
    /// address, and the intended server would otherwise never be dialed.
    async fn discard_moved_peer(&self, address: &str) {
        let peer = lock_ignore_poison(&self.dialed).get(address).cloned().flatten();
        let Some(peer) = peer else { return };
        if let Ok(Ok(mut sockets)) = timeout(HANDSHAKE_TIMEOUT, detach_blocking(lookup_host(address))).await
            && !sockets.any(|socket| socket == peer.socket)
        {
            lock_ignore_poison(&self.dialed).insert(address.to_owned(), None);
        }
    }

    /// Connects to `address` and exchanges messages until the connection closes.
    async fn connect_and_run(self: &Arc<FleetMesh>, address: &str) -> Result<(), String> {
        let handshake = timeout(HANDSHAKE_TIMEOUT, async {
            let sockets = detach_blocking(lookup_host(address)).await.map_err(|error| error.to_string())?;
            let (stream, to) = match connect_to_any(sockets.collect(), HANDSHAKE_TIMEOUT).await {
                Ok(connection) => connection,
                Err(ConnectError::NoAddress) => {
                    return Err("the hostname does not resolve to any address".to_owned());
                }
                Err(ConnectError::Failed(_, error)) => return Err(io_error::describe_error(&error)),
            };
            let _ = stream.set_nodelay(true);
            let FleetTlsConfig { client, server_name: name, .. } = self.tls_config();
            let stream = TlsConnector::from(client).connect(name, stream).await;
            Ok((stream.map_err(|error| io_error::describe_error(&error))?, to))
        });
        let (stream, to) = handshake.await.map_err(|_| "timed out after 10s".to_owned())??;
        let stream = TlsStream::from(stream);
        let (peer_name, _) =
            self.authenticate_peer(&stream).ok_or("the peer's certificate is not valid for this fleet")?;
        let peer = DialedPeer { name: peer_name, socket: to };
        lock_ignore_poison(&self.dialed).insert(address.to_owned(), Some(peer));
        self.run_connection(stream, to, true).await;
        Ok(())
    }

    fn tls_config(&self) -> FleetTlsConfig {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// Returns the peer's name and public key, or `None` if it is not a valid fleet member.
    fn authenticate_peer(&self, stream: &TlsStream<TcpStream>) -> Option<(Arc<str>, Base64Bytes)> {
        let leaf = stream.get_ref().1.peer_certificates()?.first()?;
        self.credentials()
            .verify_member(&Base64Bytes(leaf.to_vec()))
            .map(|member| (member.name, member.key.0))
    }

    /// `is_outbound` is whether this server dialed.
    async fn run_connection(
        self: &Arc<FleetMesh>,
        stream: TlsStream<TcpStream>,
        remote: SocketAddr,
        is_outbound: bool,
    ) {
        let Some((peer, key)) = self.authenticate_peer(&stream) else {
            return self.log_rejection(remote.ip(), "the peer's certificate is not valid for this fleet");
        };
        if peer == self.name {
            // Either our own address is among the peers, or a second server has our name.
            let is_from_this_host = std::net::UdpSocket::bind((remote.ip(), 0)).is_ok();
            if !is_outbound && !is_from_this_host {
                self.log_rejection(
                    remote.ip(),
                    &format!("the peer and this nameserver are both named `{peer}`"),
                );
            }
            return;
        }
        let (mut reader, mut writer) = tokio::io::split(stream);
        let hello =
            serde_json::to_vec(&HelloFrame { port: self.port, takes_direct: true, takes_calls: true })
                .unwrap_or_default();
        let hello_exchange = timeout(HANDSHAKE_TIMEOUT, async {
            write_frame(&mut writer, &hello).await.ok()?;
            serde_json::from_slice::<HelloFrame>(&read_frame(&mut reader).await.ok()?).ok()
        });
        let Ok(Some(HelloFrame { port, takes_direct: supports_push, takes_calls: supports_rpc })) =
            hello_exchange.await
        else {
            return self.log_rejection(remote.ip(), "missing or malformed hello frame");
        };
        let address =
            if is_outbound { Some(remote) } else { port.map(|port| SocketAddr::new(remote.ip(), port)) };
        let is_preferred = is_outbound == (self.name < peer);
        let (send_queue, mut send_rx) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let link_id = self.next_link_id.fetch_add(1, Ordering::Relaxed);
        if !self.register_link(
            &peer,
            PeerLink { id: link_id, key, send_queue, supports_push, supports_rpc, is_preferred, address },
        ) {
            return;
        }
        (self.on_connect)(&peer);
        let sending = async {
            loop {
                let sent = match timeout(KEEPALIVE_INTERVAL, send_rx.recv()).await {
                    Ok(Some(message)) => {
                        self.traffic_bytes[0].fetch_add(message.len() as u64, Ordering::Relaxed);
                        timeout(IDLE_TIMEOUT, write_frame(&mut writer, &message)).await
                    }
                    // Another link has replaced this one, or `disconnect_peer` has removed it.
                    Ok(None) => return,
                    Err(_) => timeout(IDLE_TIMEOUT, write_frame(&mut writer, &[])).await,
                };
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
        };
        let receiving = async {
            loop {
                match timeout(IDLE_TIMEOUT, read_frame(&mut reader)).await {
                    Ok(Ok(message)) if message.is_empty() => {}
                    Ok(Ok(message)) => {
                        self.traffic_bytes[1].fetch_add(message.len() as u64, Ordering::Relaxed);
                        if self.rpc.try_handle_frame(&peer, &message) {
                            continue;
                        }
                        // A full inbox applies backpressure through TCP, and the sender's queue then drops
                        // messages.
                        if self.inbox.send((Arc::clone(&peer), message)).await.is_err() {
                            return;
                        }
                    }
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                        return self.log_rejection(remote.ip(), &error.to_string());
                    }
                    Ok(Err(_)) | Err(_) => return,
                }
            }
        };
        tokio::select! {
            () = sending => {}
            () = receiving => {}
        }
        let mut links = lock_ignore_poison(&self.links);
        if links.get(&peer).is_some_and(|link| link.id == link_id) {
            links.remove(&peer);
        }
    }

    /// Replaces any existing link to `peer`. If both servers dial at once, the connection dialed by the
    /// server with the lower name wins; returns `false` if `link` loses for that reason, or if its key was
    /// revoked during the handshake.
    fn register_link(&self, peer: &Arc<str>, link: PeerLink) -> bool {
        let mut links = lock_ignore_poison(&self.links);
        let is_accepted = !self.credentials().removed.contains(&link.key)
            && links.get(peer).is_none_or(|last| link.is_preferred || !last.is_preferred);
        if is_accepted {
            links.insert(Arc::clone(peer), link);
        }
        is_accepted
    }

    /// Logs why a fleet connection from the address `from` was closed, at most once per address per
    /// [`LOG_INTERVAL`].
    fn log_rejection(&self, from: IpAddr, reason: &str) {
        let mut last_logged = lock_ignore_poison(&self.last_logged);
        let now = Instant::now();
        if last_logged.len() >= MAX_LOGGED_ADDRESSES {
            last_logged.retain(|_, time| now.saturating_duration_since(*time) < LOG_INTERVAL);
        }
        let log_key =
            if last_logged.len() < MAX_LOGGED_ADDRESSES { from } else { IpAddr::from([0, 0, 0, 0]) };
        let is_new =
            last_logged.get(&log_key).is_none_or(|time| now.saturating_duration_since(*time) >= LOG_INTERVAL);
        if is_new {
            last_logged.insert(log_key, now);
            tracing::warn!(
                target: "steerdns::fleet::mesh",
                %from, "closed a fleet connection: {reason}"
            );
        }
    }
}

async fn write_frame(writer: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    writer.write_all(&length.to_be_bytes()).await?;
    writer.write_all(message).await?;
    writer.flush().await
}

/// Reads one length-prefixed frame. Fails with `InvalidData` if it is too large.
async fn read_frame(reader: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let length = reader.read_u32().await?;
    if length > MAX_FRAME_LEN {
        let reason = format!("frame too large ({length} bytes)");
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, reason));
    }
    let mut message = vec![0; length as usize];
    reader.read_exact(&mut message).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::credentials::tests::with_validity;

    #[tokio::test]
    async fn peer_is_discarded_only_if_its_address_resolves_elsewhere() {
        let credentials = Arc::new(FleetCredentials::create_fleet("ns1").unwrap());
        let (mesh, _inbox) = FleetMesh::new(credentials, None, |_: &Arc<str>| {}).unwrap();
        // Resolving an IP address sends nothing, and nothing connects to it.
        let address = "127.0.0.1:7946";
        for (found_at, expected) in [(address, Some("ns2")), ("127.0.0.2:7946", None)] {
            let peer = DialedPeer { name: "ns2".into(), socket: found_at.parse().unwrap() };
            lock_ignore_poison(&mesh.dialed).insert(address.to_owned(), Some(peer));
            mesh.discard_moved_peer(address).await;
            assert_eq!(mesh.server_at(address).as_deref(), expected);
            assert!(lock_ignore_poison(&mesh.dialed).contains_key(address), "its dialer still runs");
        }
    }

    /// Starts ns1, and connects to it as ns2 without sending the hello frame. Also returns the key of ns2.
    async fn start_handshake() -> (Arc<FleetMesh>, TlsStream<TcpStream>, Base64Bytes) {
        let ns1 = FleetCredentials::create_fleet("ns1").unwrap();
        let ns2 = ns1.issue_credentials("ns2").unwrap();
        let (mesh, _inbox) = FleetMesh::new(Arc::new(ns1), None, |_: &Arc<str>| {}).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(Arc::clone(&mesh).accept_loop(listener));
        let tls = ns2.build_tls_config().unwrap();
        let mut stream = TlsConnector::from(tls.client).connect(tls.server_name, socket).await.unwrap();
        read_frame(&mut stream).await.expect("the hello frame of ns1");
        (mesh, stream.into(), ns2.extract_public_key(&ns2.certificate).unwrap())
    }

    #[tokio::test]
    async fn revocation_closes_only_the_link_that_uses_the_key() {
        let (mesh, mut stream, key) = start_handshake().await;
        write_frame(&mut stream, b"{}").await.unwrap();
        read_frame(&mut stream).await.expect("a keepalive");
        mesh.revoke_key("ns2", &Base64Bytes(b"predecessor".to_vec()));
        assert_eq!(mesh.connected_peers().len(), 1);
        mesh.revoke_key("ns2", &key);
        assert_eq!(mesh.connected_peers(), []);
    }

    #[tokio::test]
    async fn peer_that_is_revoked_during_its_handshake_gets_no_link() {
        let (mesh, mut stream, key) = start_handshake().await;
        mesh.revoke_key("ns2", &key);
        write_frame(&mut stream, b"{}").await.unwrap();
        assert!(read_frame(&mut stream).await.is_err(), "the connection is closed");
        assert_eq!(mesh.connected_peers(), []);
    }

    #[test]
    fn revocation_outlasts_a_renewal() {
        let ca = FleetCredentials::create_fleet("ns1").unwrap();
        let removed = ca.issue_credentials("ns2").unwrap().certificate;
        let expired = Arc::new(with_validity(&ca, &ca, 2021));
        let (mesh, _inbox) = FleetMesh::new(expired, None, |_: &Arc<str>| {}).unwrap();
        mesh.revoke_key("ns2", &ca.extract_public_key(&removed).unwrap());
        assert_eq!(mesh.adopt_renewed_certificate(&ca.certificate), Ok(true));
        assert_eq!(mesh.credentials().certificate, ca.certificate);
        assert_eq!(mesh.credentials().verify_member(&removed), None);
    }
}
