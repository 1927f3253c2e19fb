//! Allocates free ports for programs that must know their port before they start.

use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU16, Ordering};

use socket2::SockRef;

/// The range is below Linux's ephemeral ports, so that the kernel does not assign a port to another program
/// before ours starts.
const FIRST_PORT: u16 = 10_000;
const PORT_COUNT: u16 = 22_000;

/// The number of ports that this process has tried.
static PORTS_TRIED: AtomicU16 = AtomicU16::new(0);

/// Returns a loopback address whose port is free for UDP and TCP. The port stays reserved for this process
/// until it exits.
pub(crate) fn free_port() -> SocketAddr {
    // Each process starts at a different port, so that reservations rarely collide.
    let start = (std::process::id().wrapping_mul(7919) % u32::from(PORT_COUNT)) as u16;
    for _ in 0..PORT_COUNT {
        let offset = (start + PORTS_TRIED.fetch_add(1, Ordering::Relaxed) % PORT_COUNT) % PORT_COUNT;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, FIRST_PORT + offset));
        if try_reserve_port(address.port())
            && UdpSocket::bind(address).is_ok()
            && TcpListener::bind(address).map(|listener| shut_down_listener(&listener)).is_ok()
        {
            return address;
        }
    }
    panic!("no port is free");
}

/// Shuts down a listener for all processes that share it. Programs that other tests spawn hold a copy of the
/// descriptor until they exec.
pub(crate) fn shut_down_listener(listener: &impl AsFd) {
    SockRef::from(listener).shutdown(Shutdown::Both).unwrap();
}

/// Tries to reserve a port by binding an abstract socket, which is released when this process exits. Returns
/// whether that succeeded.
fn try_reserve_port(port: u16) -> bool {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixListener};

    let name = SocketAddr::from_abstract_name(format!("steerdns-test-port-{port}")).unwrap();
    UnixListener::bind_addr(&name).map(std::mem::forget).is_ok()
}
