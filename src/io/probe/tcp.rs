//! Opens TCP connections for probes, and classifies socket errors as target failures or local errors.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use proxy_header::{ProxiedAddress, ProxyHeader};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

use super::deadline::ProbeDeadline;
use super::error::ProbeError;
use steerdns_core::base::ip::unspecified_address;
use steerdns_core::health::check::ProxyProtocol;

const LAYER: &str = "connect";

/// Also sends the PROXY protocol header if the check uses one. Once connected, `deadline` switches to its
/// longer timeout, because a slow server is busy, not down.
pub(super) async fn connect(
    address: SocketAddr,
    proxy_protocol: Option<ProxyProtocol>,
    deadline: &ProbeDeadline,
) -> Result<TcpStream, ProbeError> {
    let mut stream = deadline.run_step(LAYER, connect_socket(create_socket(address), address)).await?;
    deadline.mark_connected();
    if let Some(version) = proxy_protocol {
        let send = async {
            send_proxy_header(&mut stream, version, address)
                .await
                .map_err(|error| ProbeError::from_io(LAYER, &error))
        };
        deadline.run_step(LAYER, send).await?;
    }
    Ok(stream)
}

/// Sends a PROXY header with the connection's real addresses, so that the listener treats the probe like any
/// other client.
async fn send_proxy_header(
    stream: &mut TcpStream,
    version: ProxyProtocol,
    address: SocketAddr,
) -> io::Result<()> {
    let header = ProxyHeader::with_address(ProxiedAddress::stream(stream.local_addr()?, address));
    let mut bytes = Vec::new();
    let encoded = match version {
        ProxyProtocol::V1 => header.encode_v1(&mut bytes),
        ProxyProtocol::V2 => header.encode_v2(&mut bytes),
    };
    encoded.map_err(io::Error::other)?;
    stream.write_all(&bytes).await
}

/// Creates a socket with `TCP_NODELAY` for the family of `address`.
fn create_socket(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// A `socket` that could not be created is a local error.
async fn connect_socket(socket: io::Result<TcpSocket>, address: SocketAddr) -> Result<TcpStream, ProbeError> {
    let socket =
        socket.map_err(|error| ProbeError::Local(format!("cannot create a TCP socket: {error}").into()))?;
    let stream = socket.connect(address).await.map_err(|error| classify_socket_error(&error, address))?;
    // Detect a self-connection: the probed local port is closed, and the kernel chose it as our source port.
    match stream.local_addr() {
        Ok(local) if local == address => Err(ProbeError::refused(LAYER)),
        _ => Ok(stream),
    }
}

/// Blames either the target or this server (for example, for a missing route or running out of file
/// descriptors).
pub(super) fn classify_socket_error(error: &io::Error, address: SocketAddr) -> ProbeError {
    let message = || format!("{address}: {error}").into();
    let is_unroutable = match error.raw_os_error() {
        // Out of file descriptors or memory.
        Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => {
            return ProbeError::Local(message());
        }
        // No free port or source address, an unsupported family, a block by the local firewall, a local
        // interface that is down, or an address that this machine cannot connect to.
        Some(libc::EADDRNOTAVAIL | libc::EAFNOSUPPORT | libc::EPERM | libc::ENETDOWN | libc::EINVAL) => true,
        // These come from either the local routing table or a router on the path. A firewall on the path
        // causes EACCES for IPv6 (RFC 4443 §3.1), and so does a local prohibit route.
        Some(libc::EACCES) => !has_route(address.ip()),
        Some(libc::ENETUNREACH | libc::EHOSTUNREACH) => lacks_family(address.ip()),
        _ => false,
    };
    match is_unroutable {
        true => ProbeError::NoRoute(message()),
        false => ProbeError::from_target_io(LAYER, error),
    }
}

/// Returns whether this server has no route to `ip`, and no default route in its family.
pub(super) fn lacks_family(ip: IpAddr) -> bool {
    !has_route(ip) && !has_route(documentation_address(ip))
}

/// Returns a documentation address (RFC 5737, RFC 3849) in the family of `ip`. Only a default route covers
/// it.
fn documentation_address(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    }
}

/// Returns whether the local routing table has a route to `address`. This connects a UDP socket, which sends
/// nothing.
pub(super) fn has_route(address: IpAddr) -> bool {
    UdpSocket::bind((unspecified_address(address), 0)).and_then(|socket| socket.connect((address, 9))).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify_errno(errno: i32) -> ProbeError {
        classify_socket_error(&io::Error::from_raw_os_error(errno), "127.0.0.1:80".parse().unwrap())
    }

    #[test]
    fn local_resource_errors_are_not_target_failures() {
        for errno in [libc::EMFILE, libc::ENFILE, libc::ENOBUFS] {
            assert!(matches!(classify_errno(errno), ProbeError::Local(_)), "{errno}");
        }
        for errno in [libc::EADDRNOTAVAIL, libc::EAFNOSUPPORT, libc::EPERM, libc::ENETDOWN] {
            assert!(matches!(classify_errno(errno), ProbeError::NoRoute(_)), "{errno}");
        }
    }

    #[test]
    fn network_errors_are_target_failures() {
        let cases = [
            (libc::ECONNREFUSED, "refused"),
            (libc::ECONNRESET, "reset"),
            (libc::EHOSTUNREACH, "host unreachable"),
            (libc::ENETUNREACH, "network unreachable"),
            (libc::ETIMEDOUT, "timed out"),
            (libc::EACCES, "blocked by a firewall"),
        ];
        for (errno, message) in cases {
            let ProbeError::Target(cause) = classify_errno(errno) else {
                panic!("`{message}` must be a target failure")
            };
            assert_eq!(cause.to_string(), format!("connect: {message}"));
        }
    }
}
