//! TCP and UDP relays in front of servers that can forward, delay, stay silent, or send their own responses.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;

use crate::support::seeded_rng::SeededRng;

/// The maximum number of bytes forwarded at once.
const CHUNK_SIZE: usize = 16 * 1024;
/// The maximum number of chunks in transit in one direction.
const MAX_IN_FLIGHT: usize = 256;
/// A UDP flow ends after being idle for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The behavior of a relay.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RelayMode {
    /// Forwards immediately.
    Forward,
    /// Forwards each chunk in order, after `min` plus up to `jitter`.
    Delayed { min: Duration, jitter: Duration },
    /// Accepts and reads, but never responds.
    Silent,
    /// Responds to the first data with the result of this function, then closes.
    Respond(fn(&[u8]) -> Vec<u8>),
}

/// The transport protocol of a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayTransport {
    Tcp,
    Udp,
}

/// A relay that can inject faults in front of a server.
#[derive(Debug)]
pub(crate) struct FaultRelay {
    pub(crate) addr: SocketAddr,
    mode: Arc<Mutex<RelayMode>>,
}

impl FaultRelay {
    /// Starts a relay on loopback that forwards to `upstream`.
    pub(crate) async fn start(transport: RelayTransport, upstream: SocketAddr) -> FaultRelay {
        let mode = Arc::new(Mutex::new(RelayMode::Forward));
        let addr = match transport {
            RelayTransport::Tcp => {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let addr = listener.local_addr().unwrap();
                tokio::spawn(accept_connections(listener, upstream, mode.clone()));
                addr
            }
            RelayTransport::Udp => {
                let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
                let addr = socket.local_addr().unwrap();
                tokio::spawn(relay_datagrams(Arc::new(socket), upstream, mode.clone()));
                addr
            }
        };
        FaultRelay { addr, mode }
    }

    /// Changes the mode, starting with the next connection or datagram.
    pub(crate) fn set_mode(&self, mode: RelayMode) {
        *self.mode.lock().unwrap() = mode;
    }
}

async fn accept_connections(listener: TcpListener, upstream: SocketAddr, mode: Arc<Mutex<RelayMode>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mode = *mode.lock().unwrap();
        tokio::spawn(relay_connection(stream, upstream, mode));
    }
}

async fn relay_connection(mut client: TcpStream, upstream: SocketAddr, mode: RelayMode) -> io::Result<()> {
    client.set_nodelay(true)?;
    match mode {
        RelayMode::Silent => while client.read(&mut [0; CHUNK_SIZE]).await? > 0 {},
        RelayMode::Respond(respond) => {
            let mut buf = vec![0; CHUNK_SIZE];
            let len = client.read(&mut buf).await?;
            client.write_all(&respond(&buf[..len])).await?;
        }
        RelayMode::Forward => {
            let mut server = TcpStream::connect(upstream).await?;
            tokio::io::copy_bidirectional(&mut client, &mut server).await?;
        }
        RelayMode::Delayed { .. } => {
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = TcpStream::connect(upstream).await?.into_split();
            tokio::try_join!(
                copy_delayed(from_client, to_server, mode),
                copy_delayed(from_server, to_client, mode)
            )?;
        }
    }
    Ok(())
}

/// Forwards one direction of a connection, with the delay that `mode` specifies.
async fn copy_delayed(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    mode: RelayMode,
) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_IN_FLIGHT);
    let read_loop = async move {
        let mut delay = DelaySchedule::new(mode);
        loop {
            let mut chunk = vec![0; CHUNK_SIZE];
            let len = reader.read(&mut chunk).await?;
            chunk.truncate(len);
            if len == 0 || sender.send((delay.next_delivery(), chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write_loop = async move {
        while let Some((due_at, chunk)) = receiver.recv().await {
            tokio::time::sleep_until(due_at.into()).await;
            writer.write_all(&chunk).await?;
        }
        writer.shutdown().await
    };
    tokio::try_join!(read_loop, write_loop).map(|_: ((), ())| ())
}

/// Computes the delivery times for one direction.
struct DelaySchedule {
    mode: RelayMode,
    rng: SeededRng,
    last: Instant,
}

impl DelaySchedule {
    fn new(mode: RelayMode) -> DelaySchedule {
        DelaySchedule { mode, rng: SeededRng::from_state(next_seed()), last: Instant::now() }
    }

    /// Returns the delivery time of the next chunk, which is never before that of the previous chunk.
    fn next_delivery(&mut self) -> Instant {
        let wait = match self.mode {
            RelayMode::Delayed { min, jitter } => {
                min + Duration::from_micros(self.rng.next_u64_below(jitter.as_micros() as u64 + 1))
            }
            _ => Duration::ZERO,
        };
        self.last = self.last.max(Instant::now() + wait);
        self.last
    }
}

/// Returns a new seed on each call, so that each direction has its own.
fn next_seed() -> u64 {
    static NEXT: Mutex<SeededRng> = Mutex::new(SeededRng::from_state(1));
    NEXT.lock().unwrap().next_u64_below(u64::MAX)
}

/// Receives datagrams from clients, and drops, answers or forwards each according to `mode`.
async fn relay_datagrams(client: Arc<UdpSocket>, upstream: SocketAddr, mode: Arc<Mutex<RelayMode>>) {
    let mut flows: HashMap<SocketAddr, mpsc::Sender<Vec<u8>>> = HashMap::new();
    let mut buf = vec![0; CHUNK_SIZE];
    loop {
        let Ok((len, peer)) = client.recv_from(&mut buf).await else { continue };
        let mode = *mode.lock().unwrap();
        match mode {
            RelayMode::Silent => continue,
            RelayMode::Respond(respond) => {
                let _ = client.send_to(&respond(&buf[..len]), peer).await;
                continue;
            }
            RelayMode::Forward | RelayMode::Delayed { .. } => {}
        }
        flows.retain(|_, flow| !flow.is_closed());
        let flow = flows.entry(peer).or_insert_with(|| {
            let (sender, receiver) = mpsc::channel(MAX_IN_FLIGHT);
            tokio::spawn(relay_udp_flow(client.clone(), peer, upstream, receiver, mode));
            sender
        });
        let _ = flow.try_send(buf[..len].to_vec());
    }
}

/// Forwards a peer's datagrams in both directions until the flow is idle.
async fn relay_udp_flow(
    client: Arc<UdpSocket>,
    peer: SocketAddr,
    upstream: SocketAddr,
    mut receiver: mpsc::Receiver<Vec<u8>>,
    mode: RelayMode,
) -> io::Result<()> {
    let server = Arc::new(UdpSocket::bind(("0.0.0.0", 0)).await?);
    server.connect(upstream).await?;
    let (mut outbound, mut inbound) = (DelaySchedule::new(mode), DelaySchedule::new(mode));
    let mut response = vec![0; CHUNK_SIZE];
    loop {
        tokio::select! {
            datagram = receiver.recv() => {
                let Some(datagram) = datagram else { return Ok(()) };
                let (due_at, server) = (outbound.next_delivery(), server.clone());
                tokio::spawn(async move {
                    tokio::time::sleep_until(due_at.into()).await;
                    let _ = server.send(&datagram).await;
                });
            }
            len = server.recv(&mut response) => {
                // The relay reports a failed server as silence.
                let Ok(len) = len else { continue };
                let (due_at, client, response) = (inbound.next_delivery(), client.clone(), response[..len].to_vec());
                tokio::spawn(async move {
                    tokio::time::sleep_until(due_at.into()).await;
                    let _ = client.send_to(&response, peer).await;
                });
            }
            () = tokio::time::sleep(IDLE_TIMEOUT) => return Ok(()),
        }
    }
}
