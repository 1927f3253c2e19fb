//! Binds sockets without reading from them, so that errors surface before anything is served.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Protocol, Socket, Type};

use crate::handler::STOP_POLL_INTERVAL;

/// The send and receive buffer size of a UDP socket: enough for about 10,000 queries.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// The maximum number of connections that the kernel queues until they are accepted.
const BACKLOG: i32 = 1024;
/// For port 0: how many free UDP ports to try until one is also free for TCP.
const MAX_BIND_ATTEMPTS: usize = 16;

/// The UDP sockets and TCP listeners bound to one address.
#[derive(Debug)]
pub struct BoundSockets {
    /// The bound address. If port 0 was requested, this has the port that the kernel chose.
    pub address: SocketAddr,
    /// One socket per worker thread. They share the load through `SO_REUSEPORT`.
    pub udp: Vec<UdpSocket>,
    /// One listener per worker thread. They share the load through `SO_REUSEPORT`.
    pub tcp: Vec<TcpListener>,
    /// How many of `udp` are different sockets. The rest are further descriptors for those.
    pub distinct_udp: usize,
    /// Inherited sockets in excess of the number of threads. They receive their share of the queries until
    /// every process has closed them.
    pub surplus_udp: Vec<UdpSocket>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BindOptions {
    /// Permits an address that this machine does not have yet (`IP_FREEBIND`).
    pub(crate) is_nonlocal: bool,
    /// Leaves it to the system whether `[::]` includes IPv4.
    pub(crate) is_dual_stack: bool,
    /// Shares the port with this server's existing sockets, instead of failing because it is in use.
    pub(crate) joins_port: bool,
}

/// Binds `udp_count` UDP sockets and `tcp_count` TCP listeners to the same address and port.
pub fn bind_listeners(address: SocketAddr, udp_count: usize, tcp_count: usize) -> io::Result<BoundSockets> {
    bind_with_retries(address, udp_count, tcp_count, BindOptions::default())
}

/// For port 0, retries until the chosen port is free for both UDP and TCP.
pub(crate) fn bind_with_retries(
    address: SocketAddr,
    udp_count: usize,
    tcp_count: usize,
    options: BindOptions,
) -> io::Result<BoundSockets> {
    let mut attempts_left =
        if address.port() == 0 && udp_count > 0 && tcp_count > 0 { MAX_BIND_ATTEMPTS } else { 1 };
    loop {
        attempts_left -= 1;
        match try_bind_sockets(address, udp_count, tcp_count, options) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && attempts_left > 0 => {}
            result => return result,
        }
    }
}

/// Makes one attempt to bind all sockets on the same port. Fails if another process already uses the port.
fn try_bind_sockets(
    mut address: SocketAddr,
    udp_count: usize,
    tcp_count: usize,
    options: BindOptions,
) -> io::Result<BoundSockets> {
    let mut listeners = BoundSockets {
        address,
        udp: Vec::new(),
        tcp: Vec::new(),
        distinct_udp: udp_count,
        surplus_udp: Vec::new(),
    };

    for kind in [Type::DGRAM, Type::STREAM] {
        let count = if kind == Type::DGRAM { udp_count } else { tcp_count };
        if count > 0 && address.port() != 0 && !options.joins_port {
            // With SO_REUSEPORT, a second server run by the same user would silently take half of the
            // queries. This trial bind without it fails if another process has the port.
            create_socket(address, kind, options)?.bind(&address.into())?;
        }

        for _ in 0..count {
            let socket = create_socket(address, kind, options)?;
            if count > 1 || options.joins_port {
                socket.set_reuse_port(true)?;
            }
            socket.bind(&address.into())?;
            if kind == Type::DGRAM {
                let socket = UdpSocket::from(socket);
                address = socket.local_addr()?;
                listeners.udp.push(socket);
            } else {
                socket.listen(BACKLOG)?;
                let listener = TcpListener::from(socket);
                address = listener.local_addr()?;
                listeners.tcp.push(listener);
            }
        }
    }

    listeners.address = address;
    Ok(listeners)
}

/// Creates a socket with all options that must be set before binding.
fn create_socket(address: SocketAddr, kind: Type, options: BindOptions) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None::<Protocol>)?;
    match address {
        _ if !options.is_nonlocal => {}
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    if address.is_ipv6() && !options.is_dual_stack {
        socket.set_only_v6(true)?; // IPv4 has its own listeners
    }
    if kind == Type::DGRAM {
        request_receive_buffer(&socket);
    }
    configure_socket(&socket, address, kind)?;
    Ok(socket)
}

/// Gives a socket that another process has bound to `address` the options of a new one. Its receive buffer
/// never shrinks, because a more privileged process may have made it larger than this one can.
pub(crate) fn configure_inherited(socket: &Socket, address: SocketAddr, kind: Type) -> io::Result<()> {
    if kind == Type::STREAM {
        socket.listen(BACKLOG)?;
    } else {
        let new = create_socket(address, kind, BindOptions::default())?;
        if socket.recv_buffer_size()? < new.recv_buffer_size()? {
            request_receive_buffer(socket);
        }
    }
    configure_socket(socket, address, kind)
}

/// Sets the options that also work after binding: send buffer size, read timeout and Linux-specific options
/// for UDP, or `SO_REUSEADDR` and nonblocking mode for TCP.
fn configure_socket(socket: &Socket, address: SocketAddr, kind: Type) -> io::Result<()> {
    if kind == Type::DGRAM {
        // The system may silently limit the size (net.core.wmem_max).
        let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
        socket.set_read_timeout(Some(STOP_POLL_INTERVAL))?;
        crate::udp::options::apply_udp_options(socket, address)?;
    } else {
        socket.set_reuse_address(true)?; // connections from the previous run may still be in TIME_WAIT
        socket.set_nonblocking(true)?;
    }
    Ok(())
}

/// Requests a large receive buffer for a UDP socket, which holds the queries that arrive during a restart.
/// The system may silently limit the size (net.core.rmem_max).
fn request_receive_buffer(socket: &Socket) {
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
}

/// Returns whether this machine has the IP address of `address`, or permits binding any address
/// (net.ipv4.ip_nonlocal_bind).
pub fn is_address_assigned(mut address: SocketAddr) -> bool {
    address.set_port(0);
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None::<Protocol>);
    let bound = socket.and_then(|socket| socket.bind(&address.into()));
    !bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Returns this machine's address on the route to `destination`. Sends nothing.
pub fn find_source_address(destination: SocketAddr) -> Option<IpAddr> {
    let socket = Socket::new(Domain::for_address(destination), Type::DGRAM, None::<Protocol>).ok()?;
    socket.connect(&destination.into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_0_resolves_to_the_same_port_for_all_sockets() {
        let listeners = bind_listeners("127.0.0.1:0".parse().unwrap(), 3, 2).unwrap();
        assert_ne!(listeners.address.port(), 0);
        for socket in &listeners.udp {
            assert_eq!(socket.local_addr().unwrap(), listeners.address);
        }
        for listener in &listeners.tcp {
            assert_eq!(listener.local_addr().unwrap(), listeners.address);
        }
        assert_eq!((listeners.udp.len(), listeners.tcp.len()), (3, 2));
    }

    #[test]
    fn a_second_server_cannot_share_the_port_by_accident() {
        let first = bind_listeners("127.0.0.1:0".parse().unwrap(), 2, 0).unwrap();
        assert_eq!(bind_listeners(first.address, 2, 0).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let first = bind_listeners("127.0.0.1:0".parse().unwrap(), 0, 2).unwrap();
        assert_eq!(bind_listeners(first.address, 0, 2).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn nonlocal_address_can_be_bound() {
        // TEST-NET-1: no machine has it.
        let absent = "192.0.2.53:0".parse().unwrap();
        assert_eq!(bind_listeners(absent, 1, 1).unwrap_err().kind(), io::ErrorKind::AddrNotAvailable);
        let options = BindOptions { is_nonlocal: true, ..BindOptions::default() };
        let bound = bind_with_retries(absent, 1, 1, options).unwrap();
        assert_ne!(bound.address.port(), 0);
        assert!(!is_address_assigned(bound.address));
        assert!(is_address_assigned("127.0.0.1:53".parse().unwrap()));
    }

    #[test]
    fn ipv6_wildcard_does_not_bind_ipv4() {
        // A port that is free for one family may be taken for the other, but hardly on every attempt.
        let bound_both = (0..MAX_BIND_ATTEMPTS).any(|_| {
            let v6 = bind_listeners("[::]:0".parse().unwrap(), 1, 1).unwrap();
            bind_listeners(SocketAddr::new("0.0.0.0".parse().unwrap(), v6.address.port()), 1, 1).is_ok()
        });
        assert!(bound_both);
    }
}
