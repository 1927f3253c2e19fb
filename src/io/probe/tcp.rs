//! TCP connections, and whether an error is the target's fault or this server's.
#![allow(clippy::disallowed_methods, reason = "sockets are this shell's work")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use proxy_header::{ProxiedAddress, ProxyHeader};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

use super::deadline::Deadline;
use super::fault::Fault;
use crate::base::io_error;
use crate::health::check::ProxyProtocol;

const LAYER: &str = "connect";

/// Connects, which extends the deadline, and sends the PROXY protocol header if the check has one.
pub(super) async fn connect(
    to: SocketAddr,
    proxy_protocol: Option<ProxyProtocol>,
    deadline: &Deadline,
) -> Result<TcpStream, Fault> {
    let mut stream = deadline.step(LAYER, over(socket(to), to)).await?;
    deadline.connected();
    if let Some(version) = proxy_protocol {
        let send = async {
            send_proxy_header(&mut stream, version, to).await.map_err(|error| Fault::io(LAYER, &error))
        };
        deadline.step(LAYER, send).await?;
    }
    Ok(stream)
}

/// Sends the connection's own addresses, so that the listener treats the probe like any client.
async fn send_proxy_header(stream: &mut TcpStream, version: ProxyProtocol, to: SocketAddr) -> io::Result<()> {
    let header = ProxyHeader::with_address(ProxiedAddress::stream(stream.local_addr()?, to));
    let mut bytes = Vec::new();
    let encoded = match version {
        ProxyProtocol::V1 => header.encode_v1(&mut bytes),
        ProxyProtocol::V2 => header.encode_v2(&mut bytes),
    };
    encoded.map_err(io::Error::other)?;
    stream.write_all(&bytes).await
}

fn socket(to: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match to {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn over(socket: io::Result<TcpSocket>, to: SocketAddr) -> Result<TcpStream, Fault> {
    let socket = socket.map_err(|error| Fault::Local(format!("no TCP socket: {error}").into()))?;
    let stream = socket.connect(to).await.map_err(|error| sort(&error, to))?;
    // A self-connection: the probed port of this machine is closed, and the kernel chose it as our source port.
    match stream.local_addr() {
        Ok(own) if own == to => Err(Fault::at(LAYER, "refused")),
        _ => Ok(stream),
    }
}

/// Decides whether an error is the fault of the target or of this server.
pub(super) fn sort(error: &io::Error, to: SocketAddr) -> Fault {
    let what = || format!("{to}: {error}").into();
    let is_unsent = match error.raw_os_error() {
        // No descriptors or memory.
        Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => return Fault::Local(what()),
        // No free port or source address; no such family; forbidden by our own firewall; our own interface is down; an address that this
        // machine cannot connect to.
        Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT | libc::EPERM | libc::ENETDOWN | libc::EINVAL) => true,
        // These come from our own routing table or from a router on the way. A firewall on the way reports EACCES for IPv6 (RFC 4443
        // §3.1), as does a prohibited route of our own.
        Some(libc::EACCES) => !routed(to.ip()),
        Some(libc::ENETUNREACH | libc::EHOSTUNREACH) => !routed(to.ip()) && !routed(elsewhere(to.ip())),
        _ => false,
    };
    match is_unsent {
        true => Fault::Unsent(what()),
        false => Fault::at(LAYER, io_error::describe_error(error)),
    }
}

/// An address of the same family that only a default route covers (RFC 5737, RFC 3849).
fn elsewhere(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    }
}

/// Whether our own routing table has a route to the address. Connecting a UDP socket sends nothing.
pub(super) fn routed(to: IpAddr) -> bool {
    let any: IpAddr = match to {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((to, 9))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(errno: i32) -> Fault {
        sort(&io::Error::from_raw_os_error(errno), "127.0.0.1:80".parse().unwrap())
    }

    #[test]
    fn a_lack_of_resources_here_is_no_failure_of_the_target() {
        for errno in [libc::EMFILE, libc::ENFILE, libc::ENOBUFS] {
            assert!(matches!(sorted(errno), Fault::Local(_)), "{errno}");
        }
        for errno in [libc::EADDRNOTAVAIL, libc::EAFNOSUPPORT, libc::EPERM, libc::ENETDOWN] {
            assert!(matches!(sorted(errno), Fault::Unsent(_)), "{errno}");
        }
    }

    #[test]
    fn errors_from_the_network_are_failures_of_the_target() {
        let words = [
            (libc::ECONNREFUSED, "refused"),
            (libc::ECONNRESET, "reset"),
            (libc::EHOSTUNREACH, "host unreachable"),
            (libc::ENETUNREACH, "network unreachable"),
            (libc::ETIMEDOUT, "timed out"),
            (libc::EACCES, "forbidden by a firewall on the way"),
        ];
        for (errno, what) in words {
            let Fault::Target(cause) = sorted(errno) else { panic!("{what} is no local failure") };
            assert_eq!(cause.to_string(), format!("connect: {what}"));
        }
    }
}
