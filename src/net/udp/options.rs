//! Socket options that socket2 lacks, and the kernel's count of dropped queries.
#![allow(unsafe_code)]

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use libc::{c_int, c_void, socklen_t};
use socket2::Socket;

/// Configures a UDP socket that will be bound to `address`: disables path MTU discovery, and requests the
/// destination address of each datagram on a wildcard socket.
pub(crate) fn apply_udp_options(socket: &Socket, address: SocketAddr) -> io::Result<()> {
    // Ignore path MTUs, which can be spoofed, and do not discover them. Responses are normally small enough
    // to pass, and larger ones may be fragmented (draft-ietf-dnsop-avoid-fragmentation; NSD and Knot do the
    // same).
    if address.is_ipv4() {
        set_int_option(socket, libc::IPPROTO_IP, libc::IP_MTU_DISCOVER, libc::IP_PMTUDISC_OMIT)?;
    } else {
        set_int_option(socket, libc::IPPROTO_IPV6, libc::IPV6_MTU_DISCOVER, libc::IPV6_PMTUDISC_OMIT)?;
    }
    // Ask the kernel which address was queried, since the response must be sent from it. This has a small
    // cost, so enable it only for wildcard sockets.
    if address.ip().is_unspecified() {
        if address.is_ipv4() {
            set_int_option(socket, libc::IPPROTO_IP, libc::IP_PKTINFO, 1)?;
        } else {
            set_int_option(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO, 1)?;
        }
    }
    Ok(())
}

/// Returns how many datagrams the kernel has dropped on `socket` because its receive queue was full; wraps at
/// 2³². Returns `None` before Linux 4.12. This makes a system call, so use it only for metrics.
pub fn kernel_drop_count(socket: &UdpSocket) -> Option<u32> {
    let mut meminfo = [0_u32; 16];
    let mut len = size_of_val(&meminfo) as socklen_t;
    // SAFETY: `meminfo` is `len` bytes long, and both live until the call returns.
    let result = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            (&raw mut meminfo).cast::<c_void>(),
            &raw mut len,
        )
    };
    let drops_index = libc::SK_MEMINFO_DROPS as usize;
    (result == 0 && len as usize > drops_index * size_of::<u32>()).then_some(meminfo[drops_index])
}

fn set_int_option(socket: &Socket, level: c_int, option: c_int, value: c_int) -> io::Result<()> {
    let len = size_of::<c_int>() as socklen_t;
    // SAFETY: `value` is `len` bytes long, and lives until the call returns.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const value).cast::<c_void>(), len)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listen;

    #[test]
    fn kernel_reports_dropped_queries() {
        let server = listen::bind_listeners("127.0.0.1:0".parse().unwrap(), 1, 0).unwrap();
        assert_eq!(kernel_drop_count(&server.udp[0]), Some(0));
        let client = listen::bind_listeners("127.0.0.1:0".parse().unwrap(), 1, 0).unwrap();
        let buffer_size = socket2::SockRef::from(&server.udp[0]).recv_buffer_size().unwrap();
        // Each datagram takes at least its own size in the queue, which is never read here.
        for _ in 0..buffer_size / 32_000 + 1 {
            client.udp[0].send_to(&[0; 32_000], server.address).unwrap();
        }
        assert!(kernel_drop_count(&server.udp[0]).unwrap() > 0);
    }
}
