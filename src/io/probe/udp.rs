//! Sends UDP requests to a single target and receives its responses.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use tokio::net::UdpSocket;

use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use super::tcp;
use steerdns_core::base::ip::unspecified_address;
use steerdns_core::base::lock::lock_ignore_poison;

/// Receive buffer size. Longer datagrams are truncated, but no expected response needs more.
const MAX_DATAGRAM_BYTES: usize = 4096;
/// An unanswered request is retransmitted after a third of the remaining time, because one lost packet is not
/// a failure. The deadline is four times the usual duration, so this happens shortly after the response was
/// due.
const RETRANSMIT_DIVISOR: u32 = 3;
/// How many source ports a target remembers: twice the usual limit on its probes in flight.
const MAX_SOURCE_PORTS: usize = 32;

/// A connected UDP socket. It only receives from the probed address, and ICMP "port unreachable" surfaces as
/// an error.
#[derive(Debug)]
pub(super) struct UdpProbeSocket {
    socket: UdpSocket,
    peer: SocketAddr,
}

/// The source ports of a target's earlier probes, least recently used first. Reusing them bounds the state of
/// a server that keeps a session for each port. No socket stays open between probes.
#[derive(Debug, Default)]
pub(super) struct SourcePorts(Mutex<VecDeque<u16>>);

impl SourcePorts {
    /// Like [`connect`], but takes a new port only if all earlier ones are in use.
    pub(super) async fn connect(&self, peer: SocketAddr) -> Result<UdpProbeSocket, ProbeError> {
        let ports: VecDeque<u16> = lock_ignore_poison(&self.0).clone();
        for port in ports {
            if let Ok(socket) = connect_from(port, peer).await {
                self.mark_used(port);
                return Ok(socket);
            }
        }
        let socket = connect(peer).await?;
        if let Ok(local) = socket.socket.local_addr() {
            self.mark_used(local.port());
        }
        Ok(socket)
    }

    fn mark_used(&self, port: u16) {
        let mut ports = lock_ignore_poison(&self.0);
        ports.retain(|other| *other != port);
        if ports.len() >= MAX_SOURCE_PORTS {
            ports.pop_front();
        }
        ports.push_back(port);
    }
}

/// Opens a UDP socket connected to `peer`. Nothing is sent yet.
pub(super) async fn connect(peer: SocketAddr) -> Result<UdpProbeSocket, ProbeError> {
    connect_from(0, peer).await
}

/// With `source_port` 0, the kernel chooses the port.
async fn connect_from(source_port: u16, peer: SocketAddr) -> Result<UdpProbeSocket, ProbeError> {
    let socket = UdpSocket::bind((unspecified_address(peer.ip()), source_port)).await;
    let socket =
        socket.map_err(|error| ProbeError::Local(format!("cannot create a UDP socket: {error}").into()))?;
    socket.connect(peer).await.map_err(|error| tcp::classify_socket_error(&error, peer))?;
    // The kernel may have chosen the probed local port as our source port, in which case we would receive our
    // own packets.
    match socket.local_addr() {
        Ok(local) if local == peer => Err(ProbeError::refused("connect")),
        _ => Ok(UdpProbeSocket { socket, peer }),
    }
}

impl UdpProbeSocket {
    /// Retransmits `request` once if necessary. `parse` returns `None` for unrelated datagrams, which are
    /// ignored.
    pub(super) async fn send_request<T>(
        &self,
        layer: &'static str,
        request: &[u8],
        deadline: &ProbeDeadline,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<T, ProbeError> {
        let exchange = async {
            self.send(request).await?;
            let retransmit_timer = deadline.sleep(deadline.remaining() / RETRANSMIT_DIVISOR);
            let received = self.receive(parse);
            tokio::pin!(retransmit_timer, received);
            tokio::select! {
                response = &mut received => return response,
                () = &mut retransmit_timer => self.send(request).await?,
            }
            received.await
        };
        deadline.run_step(layer, exchange).await
    }

    /// Waits for the first datagram that `parse` accepts.
    pub(super) async fn receive<T>(&self, parse: impl Fn(&[u8]) -> Option<T>) -> Result<T, ProbeError> {
        let mut buf = [0; MAX_DATAGRAM_BYTES];
        loop {
            let len = self.socket.recv(&mut buf).await.map_err(|error| self.classify_error(&error))?;
            if let Some(response) = parse(&buf[..len]) {
                return Ok(response);
            }
        }
    }

    /// Sends a datagram that needs no response. Drops it if the socket buffer is full.
    pub(super) fn send_and_forget(&self, bytes: &[u8]) {
        let _ = self.socket.try_send(bytes);
    }

    async fn send(&self, bytes: &[u8]) -> Result<(), ProbeError> {
        self.socket.send(bytes).await.map(drop).map_err(|error| self.classify_error(&error))
    }

    fn classify_error(&self, error: &io::Error) -> ProbeError {
        tcp::classify_socket_error(error, self.peer)
    }
}
