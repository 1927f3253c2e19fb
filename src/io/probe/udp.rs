//! Queries over UDP to one address.
#![allow(clippy::disallowed_methods, reason = "sockets are this shell's work")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::UdpSocket;

use super::deadline::Deadline;
use super::fault::Fault;
use super::tcp;

/// The longest datagram that is read, in octets; longer ones are truncated. No expected answer needs more.
const DATAGRAM_MAX: usize = 4096;
/// An unanswered query is sent again after a third of the remaining time, since one lost packet is no failure. The deadline is four times
/// the usual duration, so the repetition comes a little after the answer was due.
const AGAIN_AFTER: u32 = 3;

/// A connected UDP socket: it receives from the probed address only, and ICMP "port unreachable" arrives as an error.
#[derive(Debug)]
pub(super) struct Datagrams {
    socket: UdpSocket,
    to: SocketAddr,
}

/// Opens a socket; nothing is sent yet.
pub(super) async fn connect(to: SocketAddr) -> Result<Datagrams, Fault> {
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await;
    let socket = socket.map_err(|error| Fault::Local(format!("no UDP socket: {error}").into()))?;
    socket.connect(to).await.map_err(|error| tcp::sort(&error, to))?;
    // The kernel may have chosen the very port that is probed on this machine: then we would hear ourselves.
    match socket.local_addr() {
        Ok(own) if own == to => Err(Fault::at("connect", "refused")),
        _ => Ok(Datagrams { socket, to }),
    }
}

impl Datagrams {
    /// Sends a query, and repeats it once if no answer comes. `read` returns `None` for datagrams that are no answer to it.
    pub(super) async fn ask<T>(
        &self,
        layer: &'static str,
        question: &[u8],
        deadline: &Deadline,
        read: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<T, Fault> {
        let asked = async {
            self.send(question).await?;
            let again = deadline.sleep(deadline.left() / AGAIN_AFTER);
            let received = self.receive(read);
            tokio::pin!(again, received);
            tokio::select! {
                answer = &mut received => return answer,
                () = &mut again => self.send(question).await?,
            }
            received.await
        };
        deadline.step(layer, asked).await
    }

    /// Waits for the first datagram that `read` accepts.
    pub(super) async fn receive<T>(&self, read: impl Fn(&[u8]) -> Option<T>) -> Result<T, Fault> {
        let mut octets = [0; DATAGRAM_MAX];
        loop {
            let len = self.socket.recv(&mut octets).await.map_err(|error| self.sort(&error))?;
            if let Some(answer) = read(&octets[..len]) {
                return Ok(answer);
            }
        }
    }

    /// Sends a datagram that needs no answer; drops it if the socket has no room.
    pub(super) fn send_and_forget(&self, octets: &[u8]) {
        let _ = self.socket.try_send(octets);
    }

    async fn send(&self, octets: &[u8]) -> Result<(), Fault> {
        self.socket.send(octets).await.map(drop).map_err(|error| self.sort(&error))
    }

    fn sort(&self, error: &io::Error) -> Fault {
        tcp::sort(error, self.to)
    }
}
