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
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, Weak};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::{FleetCredentials, FleetTlsConfig};
use super::direct_push::PushKind;
use super::handshakes::PendingHandshakes;
use super::rpc::RpcDispatcher;
use crate::connect::{ConnectError, connect_to_any};
use crate::detached::detach_blocking;
use steerdns_core::base::io_error;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::fleet::registry::MembershipFacts;
use steerdns_core::fleet::signing::{Base64Bytes, MachineIdentity};

/// The maximum message length in bytes, which exceeds that of any chitchat message.
pub(super) const MAX_FRAME_LEN: u32 = 70_000;
/// How much of a hello frame its membership facts may take. Gossip delivers any others.
const MAX_GREETING_LEN: usize = 64 << 10;
/// The maximum number of messages queued for a slow connection. Further ones are dropped.
const SEND_QUEUE_CAPACITY: usize = 64;
/// How much of a send queue [optional](PushKind::Optional) pushes leave free for commands, heartbeats and replies.
const RESERVED_SEND_CAPACITY: usize = SEND_QUEUE_CAPACITY * 3 / 4;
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
const LOG_INTERVAL: Duration = Duration::from_mins(5);
/// How many addresses get their own log line per [`LOG_INTERVAL`]. All further addresses share one.
const MAX_LOGGED_ADDRESSES: usize = 1000;

/// The name of the sending server, and its message.
pub type PeerMessage = (Arc<str>, Vec<u8>);

/// Decides which machines get a link, as [`LocalMember`](steerdns_core::fleet::local::LocalMember) does.
pub trait MeshMember: Send + Sync {
    fn is_member(&self, peer: &MachineIdentity) -> bool;

    fn greeting_for(&self, peer: &MachineIdentity) -> MembershipFacts;

    fn receive_greeting(&self, peer: &MachineIdentity, facts: MembershipFacts);

    fn may_connect(&self, peer: &MachineIdentity) -> bool;

    /// Called when a link has been established.
    fn on_connect(&self, peer: &Arc<str>);
}

/// The first frame that each side sends.
#[derive(Serialize, Deserialize)]
struct HelloFrame {
    /// The port on which the sender accepts connections.
    #[serde(default)]
    port: Option<u16>,
    #[serde(default)]
    registry: MembershipFacts,
}

/// An established connection to another server.
struct PeerLink {
    id: u64,
    machine: MachineIdentity,
    /// Dropping this closes the connection at once, without sending what is queued.
    _close: oneshot::Sender<()>,
    send_queue: mpsc::Sender<Arc<[u8]>>,
    /// Whether the server with the lower name dialed. If both dial at once, that connection wins.
    is_preferred: bool,
    /// The address at which the peer accepts connections, as seen from here.
    address: Option<SocketAddr>,
}

impl PeerLink {
    fn accepts_push(&self, kind: PushKind) -> bool {
        kind == PushKind::Required || self.send_queue.capacity() > RESERVED_SEND_CAPACITY
    }
}

/// The server that answered at a dialed address.
#[derive(Clone)]
struct DialedPeer {
    name: Arc<str>,
    /// What the address resolved to.
    socket: SocketAddr,
}

/// This server's connections to the other servers of the fleet.
#[derive(derive_more::Debug)]
#[debug("FleetMesh({name})")]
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
    member: OnceLock<Weak<dyn MeshMember>>,
    /// Requests to and from individual servers.
    pub rpc: RpcDispatcher,
    /// Bytes sent (index 0) and received (index 1).
    pub traffic_bytes: [AtomicU64; 2],
}

impl FleetMesh {
    /// Also returns the channel of incoming messages. `port` is this server's listening port, if any.
    pub fn new(
        credentials: Arc<FleetCredentials>,
        port: Option<u16>,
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
            member: OnceLock::new(),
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

    /// Applies to all future connections. The key must be the same.
    pub fn replace_credentials(&self, credentials: FleetCredentials) -> Result<(), String> {
        let tls = credentials.build_tls_config()?;
        *self.credentials.write().unwrap_or_else(PoisonError::into_inner) = (Arc::new(credentials), tls);
        Ok(())
    }

    /// No connection gets a link before this call.
    pub fn set_member(&self, member: Weak<dyn MeshMember>) {
        let _ = self.member.set(member);
    }

    /// Closes the links that [`MeshMember::may_connect`] no longer allows.
    pub fn close_revoked_links(&self) {
        let Some(member) = self.member.get().and_then(Weak::upgrade) else { return };
        let machines: Vec<_> =
            lock_ignore_poison(&self.links).values().map(|link| link.machine.clone()).collect();
        for machine in machines.iter().filter(|machine| !member.may_connect(machine)) {
            self.disconnect_peer_if(&machine.name, rejection_reason(&*member, machine), |link| {
                link.machine == *machine
            });
        }
    }

    /// Queues a message for server `to`. Drops it if there is no link or the link's queue is full.
    pub fn send_to(&self, to: &str, message: Vec<u8>) {
        let send_queue = lock_ignore_poison(&self.links).get(to).map(|link| link.send_queue.clone());
        if let Some(send_queue) = send_queue {
            let _ = send_queue.try_send(message.into());
        }
    }

    /// Returns the servers that the frame was not sent to, because their queue is too long.
    pub fn broadcast_push(&self, message: Vec<u8>, kind: PushKind) -> Vec<Arc<str>> {
        let message = Arc::<[u8]>::from(message);
        let links = lock_ignore_poison(&self.links);
        let try_send = |link: &PeerLink| {
            link.accepts_push(kind) && link.send_queue.try_send(Arc::clone(&message)).is_ok()
        };
        links.iter().filter(|(_, link)| !try_send(link)).map(|(name, _)| Arc::clone(name)).collect()
    }

    pub async fn call_peer(&self, to: &str, request: &[u8]) -> Result<Vec<u8>, String> {
        let link = lock_ignore_poison(&self.links).get(to).map(|link| (link.id, link.send_queue.clone()));
        let (link_id, send_queue) = link.ok_or("not connected to the peer")?;
        let (frame, reply) = self.rpc.start_request(to, request);
        let result = timeout(RPC_TIMEOUT, async {
            send_queue.send(frame.into()).await.ok()?;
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
                    tracing::error!("failed to accept a fleet connection: {error}");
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
                    Err(_) => {
                        let reason = format!("TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}");
                        return mesh.log_rejection(from.ip(), &reason);
                    }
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
                                tracing::info!("cannot connect to fleet peer {address}: {reason}");
                            }
                            delay = (2 * delay).min(RECONNECT_BACKOFF.1);
                            last_error = reason;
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
        let (stream, to) =
            handshake.await.map_err(|_| format!("timed out after {HANDSHAKE_TIMEOUT:?}"))??;
        let stream = TlsStream::from(stream);
        let machine =
            self.authenticate_peer(&stream).ok_or("the peer's certificate is not valid for this fleet")?;
        let member = self.member.get().and_then(Weak::upgrade).ok_or("this nameserver is shutting down")?;

        if member.is_member(&machine) {
            let peer = DialedPeer { name: Arc::clone(&machine.name), socket: to };
            lock_ignore_poison(&self.dialed).insert(address.to_owned(), Some(peer));
        }
        self.run_connection(stream, to, true).await;
        if member.may_connect(&machine) { Ok(()) } else { Err(rejection_reason(&*member, &machine).into()) }
    }

    fn tls_config(&self) -> FleetTlsConfig {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// Returns `None` unless the peer has a current certificate from the fleet's CA.
    fn authenticate_peer(&self, stream: &TlsStream<TcpStream>) -> Option<MachineIdentity> {
        let leaf = stream.get_ref().1.peer_certificates()?.first()?;
        self.credentials().verify_member(&Base64Bytes(leaf.to_vec()))
    }

    /// Returns the peer's hello frame.
    async fn exchange_hello(
        &self,
        stream: &mut TlsStream<TcpStream>,
        machine: &MachineIdentity,
        member: &dyn MeshMember,
    ) -> Option<HelloFrame> {
        let mut facts = member.greeting_for(machine);
        facts.truncate(MAX_GREETING_LEN);
        let own = HelloFrame { port: self.port, registry: facts };
        let own = serde_json::to_vec(&own).ok()?;

        let is_member = member.is_member(machine);
        if is_member {
            write_frame(stream, &own).await.ok()?;
        }
        let hello: HelloFrame = serde_json::from_slice(&read_frame(stream).await.ok()?).ok()?;
        // Report the reason to a revoked machine.
        if !is_member {
            write_frame(stream, &own).await.ok()?;
        }
        Some(hello)
    }

    /// `is_outbound` is whether this server dialed.
    async fn run_connection(
        self: &Arc<FleetMesh>,
        mut stream: TlsStream<TcpStream>,
        remote: SocketAddr,
        is_outbound: bool,
    ) {
        let Some(member) = self.member.get().and_then(Weak::upgrade) else { return };
        let Some(machine) = self.authenticate_peer(&stream) else {
            return self.log_rejection(remote.ip(), "the peer's certificate is not valid for this fleet");
        };
        let peer = Arc::clone(&machine.name);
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

        let hello = timeout(HANDSHAKE_TIMEOUT, self.exchange_hello(&mut stream, &machine, &*member)).await;
        let Ok(Some(HelloFrame { port, registry, .. })) = hello else {
            return self.log_rejection(remote.ip(), "missing or malformed hello frame");
        };
        member.receive_greeting(&machine, registry);
        if !member.may_connect(&machine) {
            let reason = rejection_reason(&*member, &machine);
            return self.log_rejection(remote.ip(), &format!("{reason} (nameserver {peer})"));
        }

        let address =
            if is_outbound { Some(remote) } else { port.map(|port| SocketAddr::new(remote.ip(), port)) };
        let is_preferred = is_outbound == (self.name < peer);
        let (send_queue, mut send_rx) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let link_id = self.next_link_id.fetch_add(1, Ordering::Relaxed);
        let (_close, closed) = oneshot::channel();
        let link = PeerLink { id: link_id, machine, _close, send_queue, is_preferred, address };
        if !self.register_link(&peer, link) {
            return;
        }
        // The machine may have been revoked since the check.
        self.close_revoked_links();
        member.on_connect(&peer);
        drop(member);

        let (mut reader, mut writer) = tokio::io::split(stream);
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
            biased;
            _ = closed => {}
            () = sending => {}
            () = receiving => {}
        }
        let mut links = lock_ignore_poison(&self.links);
        if links.get(&peer).is_some_and(|link| link.id == link_id) {
            links.remove(&peer);
        }
    }

    /// Replaces any existing link to `peer`. If both servers dial at once, the connection dialed by the
    /// server with the lower name wins; returns `false` if `link` loses for that reason.
    fn register_link(&self, peer: &Arc<str>, link: PeerLink) -> bool {
        let mut links = lock_ignore_poison(&self.links);
        let is_accepted = links.get(peer).is_none_or(|last| link.is_preferred || !last.is_preferred);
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
                %from, "closed a fleet connection: {reason}"
            );
        }
    }
}

fn rejection_reason(member: &dyn MeshMember, machine: &MachineIdentity) -> &'static str {
    match member.is_member(machine) {
        true => "this nameserver is no longer a member of the fleet",
        false => "the peer was removed from the fleet or replaced",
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
    use std::sync::atomic::AtomicBool;

    #[tokio::test]
    async fn peer_is_discarded_only_if_its_address_resolves_elsewhere() {
        let credentials = Arc::new(FleetCredentials::create_fleet("ns1").unwrap());
        let (mesh, _inbox) = FleetMesh::new(credentials, None).unwrap();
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

    /// Whether the peer is a member.
    impl MeshMember for AtomicBool {
        fn is_member(&self, _: &MachineIdentity) -> bool {
            self.load(Ordering::Relaxed)
        }

        fn greeting_for(&self, _: &MachineIdentity) -> MembershipFacts {
            MembershipFacts::default()
        }

        fn receive_greeting(&self, _: &MachineIdentity, _: MembershipFacts) {}

        fn may_connect(&self, peer: &MachineIdentity) -> bool {
            self.is_member(peer)
        }

        fn on_connect(&self, _: &Arc<str>) {}
    }

    /// Starts ns1, and connects to it as ns2 without sending the hello frame.
    async fn start_handshake(is_member: bool) -> (Arc<FleetMesh>, TlsStream<TcpStream>, Arc<AtomicBool>) {
        let ns1 = FleetCredentials::create_fleet("ns1").unwrap();
        let ns2 = ns1.issue_credentials("ns2").unwrap();
        let (mesh, _inbox) = FleetMesh::new(Arc::new(ns1), None).unwrap();
        let is_member = Arc::new(AtomicBool::new(is_member));
        mesh.set_member(Arc::<AtomicBool>::downgrade(&is_member));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(Arc::clone(&mesh).accept_loop(listener));
        let tls = ns2.build_tls_config().unwrap();
        let stream = TlsConnector::from(tls.client).connect(tls.server_name, socket).await.unwrap();
        (mesh, stream.into(), is_member)
    }

    #[tokio::test]
    async fn revocation_closes_the_link_without_sending_its_queue() {
        let (mesh, mut stream, is_member) = start_handshake(true).await;
        read_frame(&mut stream).await.expect("the hello frame of ns1");
        write_frame(&mut stream, b"{}").await.unwrap();
        read_frame(&mut stream).await.expect("a keepalive");
        mesh.close_revoked_links();
        assert_eq!(mesh.connected_peers().len(), 1);

        mesh.send_to("ns2", b"queued".to_vec());
        is_member.store(false, Ordering::Relaxed);
        mesh.close_revoked_links();
        assert_eq!(mesh.connected_peers(), []);
        assert!(read_frame(&mut stream).await.is_err(), "the connection is closed");
    }

    #[tokio::test]
    async fn optional_pushes_leave_capacity_for_required_ones() {
        let (mesh, mut stream, _is_member) = start_handshake(true).await;
        read_frame(&mut stream).await.expect("the hello frame of ns1");
        write_frame(&mut stream, b"{}").await.unwrap();
        while mesh.connected_peers().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }

        // The runtime has one thread, so nothing leaves the queue meanwhile.
        let count_sent = |kind| (0..100).filter(|_| mesh.broadcast_push(vec![0], kind).is_empty()).count();
        assert_eq!(count_sent(PushKind::Optional), 16);
        assert_eq!(count_sent(PushKind::Required), 48);
    }

    #[tokio::test]
    async fn peer_that_is_revoked_during_its_handshake_gets_no_link() {
        let (mesh, mut stream, is_member) = start_handshake(true).await;
        read_frame(&mut stream).await.expect("the hello frame of ns1");
        is_member.store(false, Ordering::Relaxed);
        write_frame(&mut stream, b"{}").await.unwrap();
        assert!(read_frame(&mut stream).await.is_err(), "the connection is closed");
        assert_eq!(mesh.connected_peers(), []);
    }

    #[tokio::test]
    async fn revoked_peer_is_told_the_reason() {
        let (mesh, mut stream, _is_member) = start_handshake(false).await;
        write_frame(&mut stream, b"{}").await.unwrap();
        assert!(read_frame(&mut stream).await.is_ok());
        assert!(read_frame(&mut stream).await.is_err() && mesh.connected_peers().is_empty());
    }
}
