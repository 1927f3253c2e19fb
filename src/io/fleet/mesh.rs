//! Connections between the servers of a fleet: TCP with mutual TLS 1.3. Each frame is a message: 4 octets of length, then the message.
//!
//! ```text
//! peers of steerdns.toml, addresses from gossip --one task each--> dialled \
//! listen ------------------------------------------------------> accepted  --> one Link a server: a queue out, one inbox for all
//! ```
//!
//! A message for a server without a link, or with a full queue, is dropped: gossip repeats what matters, and must never wait.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::HashMap;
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

use super::calls::Calls;
use super::credentials::{Credentials, Octets, Tls};
use crate::base::io_error;
use crate::base::lock::lock_ignore_poison;

/// The longest message, in octets: more than any of chitchat's.
pub(super) const FRAME_MAX: u32 = 70_000;
/// Messages that wait for a slow connection; the next one is dropped.
const QUEUE_MAX: usize = 64;
/// Messages that wait for the engine.
const INBOX_MAX: usize = 256;
/// How long connecting and the handshakes may take.
const GREETED_WITHIN: Duration = Duration::from_secs(10);
/// Handshakes at a time: more connections wait in the kernel's queue.
const GREETING_MAX: usize = 32;
/// An empty frame is sent after this long without another.
const PULSE: Duration = Duration::from_secs(2);
/// A connection on which nothing came for this long is closed.
const SILENT_MAX: Duration = Duration::from_secs(8);
/// How long the reply to a [call](super::calls) may take.
const REPLIED_WITHIN: Duration = Duration::from_secs(20);
/// How often a call looks whether its link has ended.
const LINKED_LOOK: Duration = Duration::from_millis(100);
/// The pause between attempts to connect: it doubles with each failure.
const AGAIN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
/// One line about an address goes to the log in this time, however often it fails.
const LOG_EVERY: Duration = Duration::from_secs(300);
/// How many addresses get a line of their own in [`LOG_EVERY`]; all further ones share one.
const LOGGED_MAX: usize = 1000;

/// A message, and the server that sent it.
pub type Message = (Arc<str>, Vec<u8>);
/// Called with the name of a server.
type Greeted = Box<dyn Fn(&Arc<str>) + Send + Sync>;

/// The first frame of each end.
#[derive(Serialize, Deserialize)]
struct Hello {
    /// The port where the sender accepts connections.
    #[serde(default)]
    port: Option<u16>,
    /// Whether the sender takes frames with [direct](super::direct) values. Earlier releases close the connection for one.
    #[serde(default)]
    takes_direct: bool,
    /// Whether the sender takes [calls](super::calls). Earlier releases close the connection for one.
    #[serde(default)]
    takes_calls: bool,
}

/// The link to a server.
struct Link {
    number: u64,
    outbox: mpsc::Sender<Arc<[u8]>>,
    takes_direct: bool,
    takes_calls: bool,
    /// Whether the server with the lesser name has dialled. If both dial at once, that connection stays.
    is_preferred: bool,
    /// Where the other end accepts connections, as seen from here.
    address: Option<SocketAddr>,
}

/// All links of this server.
pub struct Mesh {
    name: Arc<str>,
    /// The port of our listener.
    port: Option<u16>,
    credentials: RwLock<(Arc<Credentials>, Tls)>,
    links: Mutex<HashMap<Arc<str>, Link>>,
    next: AtomicU64,
    inbox: mpsc::Sender<Message>,
    logged: Mutex<HashMap<IpAddr, Instant>>,
    /// Addresses that have a task which connects to them, with the server that it last found there.
    dialled: Mutex<HashMap<String, Option<Arc<str>>>>,
    /// Called with the name of each server to which a link begins.
    greeted: Greeted,
    /// Questions to and from single servers.
    pub calls: Calls,
    /// Octets sent and received.
    pub octets: [AtomicU64; 2],
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Mesh {
    /// A mesh without links, and the messages that will come. `greeted` is called with the name of each server to which a link begins.
    ///
    /// # Errors
    /// The credentials are damaged: a sentence.
    pub fn new(
        credentials: Arc<Credentials>,
        port: Option<u16>,
        greeted: impl Fn(&Arc<str>) + Send + Sync + 'static,
    ) -> Result<(Arc<Mesh>, mpsc::Receiver<Message>), String> {
        let (inbox, messages) = mpsc::channel(INBOX_MAX);
        let tls = credentials.tls()?;
        let mesh = Mesh {
            name: Arc::clone(&credentials.name),
            port,
            credentials: RwLock::new((credentials, tls)),
            links: Mutex::default(),
            next: Default::default(),
            inbox,
            logged: Mutex::default(),
            dialled: Mutex::default(),
            greeted: Box::new(greeted),
            calls: Calls::default(),
            octets: Default::default(),
        };
        Ok((Arc::new(mesh), messages))
    }

    /// Uses renewed credentials for connections from now on.
    ///
    /// # Errors
    /// The credentials are damaged: a sentence.
    pub fn renew(&self, credentials: Arc<Credentials>) -> Result<(), String> {
        let tls = credentials.tls()?;
        *self.credentials.write().unwrap_or_else(PoisonError::into_inner) = (credentials, tls);
        Ok(())
    }

    /// Sends a message to a server, if there is a link with room.
    pub fn send(&self, to: &str, message: Vec<u8>) {
        let outbox = lock_ignore_poison(&self.links).get(to).map(|link| link.outbox.clone());
        if let Some(outbox) = outbox {
            let _ = outbox.try_send(message.into());
        }
    }

    /// Sends a message with direct values to all servers that are linked. Returns those that do not get it: their queue is full, or they run
    /// an earlier release.
    pub fn tell(&self, message: Vec<u8>) -> Vec<Arc<str>> {
        let (message, links) = (Arc::<[u8]>::from(message), lock_ignore_poison(&self.links));
        let gets = |link: &Link| link.takes_direct && link.outbox.try_send(Arc::clone(&message)).is_ok();
        links.iter().filter(|(_, link)| !gets(link)).map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Asks a server, and waits for its reply.
    ///
    /// # Errors
    /// Why there is no reply, in a sentence.
    pub async fn call(&self, to: &str, question: &[u8]) -> Result<Vec<u8>, String> {
        let link = lock_ignore_poison(&self.links)
            .get(to)
            .map(|link| (link.number, link.takes_calls, link.outbox.clone()));
        let (number, takes_calls, outbox) = link.ok_or("this server has no connection to it")?;
        if !takes_calls {
            return Err("it runs an earlier release".into());
        }
        let (frame, reply) = self.calls.ask(to, question);
        let replied = timeout(REPLIED_WITHIN, async {
            outbox.send(frame.into()).await.ok()?;
            // A link that `cut` removes ends only once its queue has no sender.
            drop(outbox);
            let has_ended = async {
                while lock_ignore_poison(&self.links).get(to).is_some_and(|link| link.number == number) {
                    sleep(LINKED_LOOK).await;
                }
            };
            // No reply comes by another link: a server that has started anew would be waited for in vain.
            tokio::select! {
                reply = reply => reply.ok(),
                () = has_ended => None,
            }
        });
        let late = |_| format!("no reply within {} s", REPLIED_WITHIN.as_secs());
        replied.await.map_err(late)?.ok_or_else(|| "the connection to it has ended".into())
    }

    /// Closes the connection of a server that sent something wrong.
    pub fn cut(&self, from: &str, what: &str) {
        let Some(link) = lock_ignore_poison(&self.links).remove(from) else { return };
        let address = link.address.map_or(IpAddr::from([0, 0, 0, 0]), |address| address.ip());
        self.refuse(address, &format!("{from}: {what}"));
    }

    /// The servers to which there are links, and where they accept connections.
    pub fn links(&self) -> Vec<(Arc<str>, Option<SocketAddr>)> {
        lock_ignore_poison(&self.links).iter().map(|(name, link)| (Arc::clone(name), link.address)).collect()
    }

    /// Accepts connections, until the task is dropped.
    pub async fn accept(self: Arc<Mesh>, listener: TcpListener) {
        let greeting = Arc::new(Semaphore::new(GREETING_MAX));
        loop {
            let Ok(turn) = Arc::clone(&greeting).acquire_owned().await else { return };
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::error!(
                        target: "steerdns::fleet::mesh",
                        "no connection of another server can be accepted: {error}"
                    );
                    sleep(AGAIN.0).await;
                    continue;
                }
            };
            let mesh = Arc::clone(&self);
            tokio::spawn(async move {
                let acceptor = TlsAcceptor::from(Arc::clone(&mesh.tls().server));
                let greeted = timeout(GREETED_WITHIN, async {
                    let _ = stream.set_nodelay(true);
                    acceptor.accept(stream).await.map_err(|error| io_error::describe_error(&error))
                });
                let stream = match greeted.await {
                    Ok(Ok(stream)) => stream,
                    Ok(Err(what)) => return mesh.refuse(from.ip(), &what),
                    Err(_) => return mesh.refuse(from.ip(), "no handshake within 10 s"),
                };
                drop(turn);
                mesh.talk(TlsStream::from(stream), from, false).await;
            });
        }
    }

    /// Connects to an address again and again while there is no link to its server. Each address gets one task, however often it is
    /// named.
    pub fn dial(self: &Arc<Mesh>, address: &str) {
        if lock_ignore_poison(&self.dialled).insert(address.to_owned(), None).is_some() {
            return;
        }
        let (mesh, address) = (Arc::downgrade(self), address.to_owned());
        tokio::spawn(async move {
            let mut pause = AGAIN.0;
            let mut last = String::new();
            while let Some(mesh) = mesh.upgrade() {
                let whose = lock_ignore_poison(&mesh.dialled).get(&address).cloned().flatten();
                let is_linked = whose.as_ref().is_some_and(|name| {
                    *name == mesh.name || lock_ignore_poison(&mesh.links).contains_key(name)
                });
                if !is_linked {
                    match mesh.connect(&address).await {
                        Ok(()) => (pause, last) = (AGAIN.0, String::new()),
                        Err(what) => {
                            if what != last {
                                tracing::info!(
                                    target: "steerdns::fleet::mesh",
                                    "{address}: no connection to this server of the fleet: {what}"
                                );
                            }
                            (pause, last) = ((2 * pause).min(AGAIN.1), what);
                        }
                    }
                }
                drop(mesh);
                sleep(pause).await;
            }
        });
    }

    /// Connects to an address, and talks until the connection ends.
    async fn connect(self: &Arc<Mesh>, address: &str) -> Result<(), String> {
        let greeted = timeout(GREETED_WITHIN, async {
            let mut what = "the name has no address".to_owned();
            for to in lookup_host(address).await.map_err(|error| error.to_string())? {
                let stream = match TcpStream::connect(to).await {
                    Ok(stream) => stream,
                    Err(error) => {
                        what = io_error::describe_error(&error);
                        continue;
                    }
                };
                let _ = stream.set_nodelay(true);
                let Tls { client, name, .. } = self.tls();
                let stream = TlsConnector::from(client).connect(name, stream).await;
                return Ok((stream.map_err(|error| io_error::describe_error(&error))?, to));
            }
            Err(what)
        });
        let (stream, to) = greeted.await.map_err(|_| "no answer within 10 s".to_owned())??;
        let stream = TlsStream::from(stream);
        let whose = self.member(&stream).ok_or("its certificate is not of this fleet")?;
        lock_ignore_poison(&self.dialled).insert(address.to_owned(), Some(whose));
        self.talk(stream, to, true).await;
        Ok(())
    }

    fn tls(&self) -> Tls {
        self.credentials.read().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// The server at the other end, by its certificate.
    fn member(&self, stream: &TlsStream<TcpStream>) -> Option<Arc<str>> {
        let leaf = stream.get_ref().1.peer_certificates()?.first()?;
        let credentials = Arc::clone(&self.credentials.read().unwrap_or_else(PoisonError::into_inner).0);
        credentials.member(&Octets(leaf.to_vec())).map(|member| member.name)
    }

    /// Exchanges messages with a server until the connection ends.
    async fn talk(self: &Arc<Mesh>, stream: TlsStream<TcpStream>, there: SocketAddr, has_dialled: bool) {
        let Some(peer) = self.member(&stream) else {
            return self.refuse(there.ip(), "its certificate is not of this fleet");
        };
        if peer == self.name {
            // Our own address among the peers, or a second server with our name.
            if !has_dialled {
                self.refuse(there.ip(), &format!("it has the name of this server, `{peer}`"));
            }
            return;
        }
        let (mut reader, mut writer) = tokio::io::split(stream);
        let hello = serde_json::to_vec(&Hello { port: self.port, takes_direct: true, takes_calls: true })
            .unwrap_or_default();
        let met = timeout(GREETED_WITHIN, async {
            write(&mut writer, &hello).await.ok()?;
            serde_json::from_slice::<Hello>(&read(&mut reader).await.ok()?).ok()
        });
        let Ok(Some(Hello { port, takes_direct, takes_calls })) = met.await else {
            return self.refuse(there.ip(), "its first frame is malformed");
        };
        let address =
            if has_dialled { Some(there) } else { port.map(|port| SocketAddr::new(there.ip(), port)) };
        let is_preferred = has_dialled == (self.name < peer);
        let (outbox, mut waiting) = mpsc::channel(QUEUE_MAX);
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        if !self.link(&peer, Link { number, outbox, takes_direct, takes_calls, is_preferred, address }) {
            return;
        }
        (self.greeted)(&peer);
        let sending = async {
            loop {
                let sent = match timeout(PULSE, waiting.recv()).await {
                    Ok(Some(message)) => {
                        self.octets[0].fetch_add(message.len() as u64, Ordering::Relaxed);
                        timeout(SILENT_MAX, write(&mut writer, &message)).await
                    }
                    // Another link has replaced this one, or `cut` has removed it.
                    Ok(None) => return,
                    Err(_) => timeout(SILENT_MAX, write(&mut writer, &[])).await,
                };
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
        };
        let receiving = async {
            loop {
                match timeout(SILENT_MAX, read(&mut reader)).await {
                    Ok(Ok(message)) if message.is_empty() => {}
                    Ok(Ok(message)) => {
                        self.octets[1].fetch_add(message.len() as u64, Ordering::Relaxed);
                        if self.calls.take(&peer, &message) {
                            continue;
                        }
                        // A full inbox slows this connection down: TCP tells the sender, whose queue drops.
                        if self.inbox.send((Arc::clone(&peer), message)).await.is_err() {
                            return;
                        }
                    }
                    Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                        return self.refuse(there.ip(), &error.to_string());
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
        if links.get(&peer).is_some_and(|link| link.number == number) {
            links.remove(&peer);
        }
    }

    /// Makes the link to a server. Returns whether it did: a better one may live.
    fn link(&self, peer: &Arc<str>, link: Link) -> bool {
        let mut links = lock_ignore_poison(&self.links);
        let is_better = links.get(peer).is_none_or(|last| link.is_preferred || !last.is_preferred);
        if is_better {
            links.insert(Arc::clone(peer), link);
        }
        is_better
    }

    /// Logs why a connection is closed: at most one line for an address in [`LOG_EVERY`].
    fn refuse(&self, from: IpAddr, what: &str) {
        let mut logged = lock_ignore_poison(&self.logged);
        let now = Instant::now();
        if logged.len() >= LOGGED_MAX {
            logged.retain(|_, at| now.saturating_duration_since(*at) < LOG_EVERY);
        }
        let whose = if logged.len() < LOGGED_MAX { from } else { IpAddr::from([0, 0, 0, 0]) };
        let is_new = logged.get(&whose).is_none_or(|at| now.saturating_duration_since(*at) >= LOG_EVERY);
        if is_new {
            logged.insert(whose, now);
            tracing::warn!(
                target: "steerdns::fleet::mesh",
                %from, "a connection to the fleet is closed: {what}"
            );
        }
    }
}

/// Writes a frame.
async fn write(to: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    to.write_all(&length.to_be_bytes()).await?;
    to.write_all(message).await?;
    to.flush().await
}

/// Reads a frame.
async fn read(from: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let length = from.read_u32().await?;
    if length > FRAME_MAX {
        let what = format!("a frame of {length} octets is too large");
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, what));
    }
    let mut message = vec![0; length as usize];
    from.read_exact(&mut message).await?;
    Ok(message)
}
