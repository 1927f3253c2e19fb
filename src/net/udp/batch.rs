//! A batch of datagrams for `recvmmsg` and `sendmmsg`, in memory that is laid out once and reused.
#![allow(unsafe_code)]

use std::io;
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, UdpSocket};
use std::os::fd::AsRawFd;
use std::ptr;

use libc::{c_int, c_uint, mmsghdr, sockaddr_in, sockaddr_in6, socklen_t};

use super::DatagramBatch;
use steerdns_core::authority::answer::counters::{QueryCounters, QueryEvent};
use steerdns_core::authority::answer::query_tap::ExchangeEndpoints;
use steerdns_core::authority::answer::worker::Transport;

/// The number of datagrams per batch: enough to amortize a system call, and few enough to stay in the L1
/// cache between receiving and sending.
pub(crate) const BATCH_SIZE: usize = 32;
/// The buffer size for the default response limit of 1,232 bytes, which fits into the minimum IPv6 MTU
/// (RFC 8200 §5). It is padded so that a [`DatagramSlot`] is an odd number of cache lines, and the headers of
/// a batch do not all map to one cache set.
pub(crate) const DEFAULT_BUFFER_LEN: usize = 1280;
/// The buffer size for the largest configurable response of 4,096 bytes, padded like [`DEFAULT_BUFFER_LEN`].
pub(crate) const LARGE_BUFFER_LEN: usize = 4224;
/// The space for the control message that holds the queried address. `in6_pktinfo` takes 40 bytes.
const CONTROL_LEN: usize = 64;

/// One datagram. A typical query touches only two adjacent cache lines of it.
#[repr(C, align(64))]
struct DatagramSlot<const BUFFER: usize> {
    iov: libc::iovec,
    peer: sockaddr_in6, // or a sockaddr_in, which is smaller
    buffer: AlignedBuffer<BUFFER>,
}

#[repr(C, align(64))]
struct AlignedBuffer<const BUFFER: usize>([u8; BUFFER]);

#[repr(C, align(8))] // aligned like a cmsghdr
struct ControlBuffer([u8; CONTROL_LEN]);

/// The headers and buffers that the kernel gets pointers to. Headers may be swapped, but slots never move.
#[repr(C, align(64))]
struct BatchMemory<const BUFFER: usize> {
    headers: [mmsghdr; BATCH_SIZE],
    slots: [DatagramSlot<BUFFER>; BATCH_SIZE],
    controls: [ControlBuffer; BATCH_SIZE],
}

const _: () = assert!(
    size_of::<DatagramSlot<DEFAULT_BUFFER_LEN>>() % 128 == 64
        && size_of::<DatagramSlot<LARGE_BUFFER_LEN>>() % 128 == 64
);
const _: () = assert!(
    size_of::<BatchMemory<DEFAULT_BUFFER_LEN>>()
        == BATCH_SIZE * (size_of::<mmsghdr>() + size_of::<DatagramSlot<DEFAULT_BUFFER_LEN>>() + CONTROL_LEN)
);

/// A reusable batch of datagrams that are received, answered in place, and sent.
pub(super) struct MmsgBatch<const BUFFER: usize> {
    /// From `Box::into_raw`, and owned exclusively until `drop`. All access goes through this pointer, so
    /// that the pointers in the headers stay valid.
    memory: *mut BatchMemory<BUFFER>,
    is_ipv4: bool,
    /// The initial `msg_namelen` and `msg_controllen`. The kernel overwrites them, so `receive` resets them
    /// first.
    peer_len: socklen_t,
    control_len: usize,
    /// The number of leading headers that the kernel filled for the current batch.
    received: usize,
    /// The number of leading headers that hold responses.
    response_count: usize,
    /// The address of the socket.
    local: SocketAddr,
    /// The listening port, in network byte order. A datagram from this port comes from another nameserver or
    /// from ourselves, not from a resolver.
    port: u16,
}

impl<const BUFFER: usize> MmsgBatch<BUFFER> {
    /// If `local` is a wildcard address, responses are sent from the address that was queried.
    pub(super) fn new(local: SocketAddr) -> MmsgBatch<BUFFER> {
        let memory = Box::into_raw(Box::<BatchMemory<BUFFER>>::new_uninit()).cast::<BatchMemory<BUFFER>>();
        let is_ipv4 = local.is_ipv4();
        let peer_len =
            if is_ipv4 { size_of::<sockaddr_in>() } else { size_of::<sockaddr_in6>() } as socklen_t;
        let control_len = if local.ip().is_unspecified() { CONTROL_LEN } else { 0 };

        // SAFETY: `memory` is a single allocation of a `BatchMemory`, whose fields are plain data that may be
        // all zeros. The pointers derived from it stay within it.
        unsafe {
            memory.write_bytes(0, 1);
            for i in 0..BATCH_SIZE {
                let header = &raw mut (*memory).headers[i];
                let slot = &raw mut (*memory).slots[i];
                (*slot).iov.iov_base = (&raw mut (*slot).buffer).cast();
                (*slot).iov.iov_len = BUFFER;
                (*header).msg_hdr.msg_iov = &raw mut (*slot).iov;
                (*header).msg_hdr.msg_iovlen = 1;
                (*header).msg_hdr.msg_name = (&raw mut (*slot).peer).cast();
                (*header).msg_hdr.msg_namelen = peer_len;
                if control_len > 0 {
                    (*header).msg_hdr.msg_control = (&raw mut (*memory).controls[i]).cast();
                    (*header).msg_hdr.msg_controllen = control_len as _;
                }
            }
        }

        MmsgBatch {
            memory,
            is_ipv4,
            peer_len,
            control_len,
            received: 0,
            response_count: 0,
            local,
            port: local.port().to_be(),
        }
    }

    /// Waits for a datagram or the socket's read timeout, then receives all queued datagrams that fit.
    /// Returns their number.
    pub(super) fn receive(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        for i in 0..self.received {
            // SAFETY: `received` is at most BATCH_SIZE, and the header points to a slot in our memory.
            unsafe {
                let header = self.header_ptr(i);
                (*header).msg_hdr.msg_namelen = self.peer_len;
                (*header).msg_hdr.msg_controllen = self.control_len as _;
                (*(*header).msg_hdr.msg_iov).iov_len = BUFFER;
            }
        }
        self.received = 0;
        self.response_count = 0;
        // SAFETY: we own the headers and everything they point to, and the buffers are as large as the
        // headers declare.
        let received = unsafe {
            let headers = (&raw mut (*self.memory).headers).cast::<mmsghdr>();
            libc::recvmmsg(
                socket.as_raw_fd(),
                headers,
                BATCH_SIZE as c_uint,
                libc::MSG_WAITFORONE as _,
                ptr::null_mut(),
            )
        };
        self.received = usize::try_from(received).map_err(|_| io::Error::last_os_error())?;
        assert!(self.received <= BATCH_SIZE, "recvmmsg returned more datagrams than requested");
        Ok(self.received)
    }

    /// Sends the batch's finished DNS responses with `sendmmsg`, without blocking. Skips those that the
    /// kernel rejects, and counts them in `counters`.
    pub(super) fn send_responses(&mut self, socket: &UdpSocket, counters: &QueryCounters) {
        if self.control_len > 0 {
            self.clear_interfaces();
        }
        let mut sent = 0;
        while sent < self.response_count {
            // SAFETY: we own the first `response_count` headers, and they point to what they declare.
            // `response_count` is at most BATCH_SIZE.
            let result = unsafe {
                let first = self.header_ptr(sent);
                let remaining = (self.response_count - sent) as c_uint;
                libc::sendmmsg(socket.as_raw_fd(), first, remaining, libc::MSG_DONTWAIT as _)
            };
            match usize::try_from(result) {
                Ok(result) if result > 0 => sent += result,
                _ => match io::Error::last_os_error().kind() {
                    io::ErrorKind::Interrupted => {}
                    io::ErrorKind::WouldBlock => {
                        // The send queue is full, so the rest would fail too.
                        counters.counts[QueryEvent::SendFailed].add((self.response_count - sent) as u64);
                        return;
                    }
                    _ => {
                        // No route, no memory, or a firewall: only this response fails.
                        counters.counts[QueryEvent::SendFailed].increment();
                        sent += 1;
                    }
                },
            }
        }
    }

    /// Returns the source address and port of received datagram `index`, or `None` if it must not get a
    /// response because the source port is 0 or equals our own.
    fn peer_address(&self, index: usize) -> Option<SocketAddr> {
        assert!(index < self.received);
        // SAFETY: as in `query_mut`; the socket's family determines which sockaddr the kernel wrote.
        unsafe {
            let header = self.header_ptr(index);
            let ip = self.sender_ip(header)?;
            let name = (*header).msg_hdr.msg_name.cast::<sockaddr_in6>();
            let port = u16::from_be((*name).sin6_port); // same offset in both sockaddr types
            Some(match ip {
                IpAddr::V4(ip) => SocketAddrV4::new(ip, port).into(),
                IpAddr::V6(ip) => SocketAddrV6::new(ip, port, 0, (*name).sin6_scope_id).into(),
            })
        }
    }

    /// Clears the interface index in each response's control message, so that routing chooses the outgoing
    /// interface. It may differ from the one on which the query arrived.
    fn clear_interfaces(&mut self) {
        for i in 0..self.response_count {
            // SAFETY: the kernel filled this header, since `i` is less than `received`.
            unsafe { clear_interface(self.header_ptr(i)) };
        }
    }

    /// Returns a pointer to the `mmsghdr` of datagram `index`, which must be less than `BATCH_SIZE`.
    #[inline]
    unsafe fn header_ptr(&self, index: usize) -> *mut mmsghdr {
        // SAFETY: the caller guarantees that the index is within the array.
        unsafe { (&raw mut (*self.memory).headers).cast::<mmsghdr>().add(index) }
    }

    /// Returns the sender's IP address from a received datagram's `header`, or `None` if it must not get a
    /// response because the source port is 0 (unreachable) or equals our own.
    #[inline]
    unsafe fn sender_ip(&self, header: *const mmsghdr) -> Option<IpAddr> {
        // SAFETY: `msg_name` points to a slot's `peer`, which is aligned for both sockaddr types and as large
        // as the larger. The kernel wrote the socket's own family.
        unsafe {
            let name = (*header).msg_hdr.msg_name;
            if self.is_ipv4 {
                let name = &*name.cast::<sockaddr_in>();
                (name.sin_port != 0 && name.sin_port != self.port)
                    .then(|| Ipv4Addr::from_bits(u32::from_be(name.sin_addr.s_addr)).into())
            } else {
                let name = &*name.cast::<sockaddr_in6>();
                (name.sin6_port != 0 && name.sin6_port != self.port)
                    .then(|| Ipv6Addr::from(name.sin6_addr.s6_addr).into())
            }
        }
    }
}

impl<const BUFFER: usize> DatagramBatch for MmsgBatch<BUFFER> {
    #[inline]
    fn query_mut(&mut self, index: usize) -> Option<(IpAddr, usize, &mut [u8])> {
        assert!(index < self.received);
        // SAFETY: the kernel filled header `index`. It points to a slot in our memory, whose buffer is not
        // aliased while `self` is borrowed.
        unsafe {
            let header = self.header_ptr(index);
            if (*header).msg_hdr.msg_flags & libc::MSG_TRUNC != 0 {
                return None;
            }
            let peer = self.sender_ip(header)?;
            let buffer = &mut *(*(*header).msg_hdr.msg_iov).iov_base.cast::<AlignedBuffer<BUFFER>>();
            Some((peer, (*header).msg_len as usize, &mut buffer.0))
        }
    }

    /// Also moves the response next to the earlier ones, for `sendmmsg`.
    #[inline]
    fn commit_response(&mut self, index: usize, len: usize) {
        assert!(index < self.received && self.response_count <= index && len <= BUFFER);
        // SAFETY: both headers are in our memory, and header `index` points to a slot that holds `len` bytes.
        unsafe {
            (*(*self.header_ptr(index)).msg_hdr.msg_iov).iov_len = len;
            if self.response_count != index {
                ptr::swap(self.header_ptr(self.response_count), self.header_ptr(index));
            }
        }
        self.response_count += 1;
    }

    fn endpoints(&self, index: usize) -> Option<ExchangeEndpoints> {
        let peer = self.peer_address(index)?;
        // SAFETY: the kernel filled this header and wrote `msg_controllen` bytes of control data, or none if
        // none were requested.
        let destination =
            if self.control_len == 0 { None } else { unsafe { destination_ip(self.header_ptr(index)) } };
        let local = destination.map_or(self.local, |ip| SocketAddr::new(ip, self.local.port()));
        Some(ExchangeEndpoints { peer, local, transport: Transport::Udp })
    }

    fn control_message(&self, index: usize) -> Box<[u8]> {
        assert!(index < self.received);
        if self.control_len == 0 {
            return Box::default();
        }
        // SAFETY: as in `query_mut`; the kernel wrote `msg_controllen` bytes, at most CONTROL_LEN, and all of
        // them were zeroed initially.
        unsafe {
            let header = self.header_ptr(index);
            clear_interface(header);
            let len = CONTROL_LEN.min((*header).msg_hdr.msg_controllen as _);
            let control = &(*(*header).msg_hdr.msg_control.cast::<ControlBuffer>()).0;
            control[..len].into()
        }
    }
}

impl<const BUFFER: usize> Drop for MmsgBatch<BUFFER> {
    fn drop(&mut self) {
        // SAFETY: the pointer is from `Box::into_raw` in `new`, has the same layout, and is not used after
        // this.
        drop(unsafe { Box::from_raw(self.memory.cast::<MaybeUninit<BatchMemory<BUFFER>>>()) });
    }
}

/// Returns the address that a datagram was sent to, from its control message.
///
/// # Safety
/// As for [`clear_interface`].
unsafe fn destination_ip(header: *const mmsghdr) -> Option<IpAddr> {
    // SAFETY: the macros stay within `msg_controllen`, and each message's data is as large as the struct of
    // its type.
    unsafe {
        let message = &raw const (*header).msg_hdr;
        let mut control = libc::CMSG_FIRSTHDR(message);
        while !control.is_null() {
            let data = libc::CMSG_DATA(control);
            match ((*control).cmsg_level, (*control).cmsg_type) {
                (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                    let info = data.cast::<libc::in_pktinfo>().read_unaligned();
                    return Some(Ipv4Addr::from_bits(u32::from_be(info.ipi_addr.s_addr)).into());
                }
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                    let info = data.cast::<libc::in6_pktinfo>().read_unaligned();
                    return Some(Ipv6Addr::from(info.ipi6_addr.s6_addr).into());
                }
                _ => control = libc::CMSG_NXTHDR(message, control),
            }
        }
    }
    None
}

/// Clears the interface index in the control message of a received datagram, keeping the address.
///
/// # Safety
/// `msg_control` must point to at least `msg_controllen` bytes written by the kernel, aligned like a
/// `cmsghdr`.
unsafe fn clear_interface(header: *mut mmsghdr) {
    // SAFETY: the macros stay within `msg_controllen`, and each message's data is as large as the struct of
    // its type.
    unsafe {
        let message = &raw const (*header).msg_hdr;
        let mut control = libc::CMSG_FIRSTHDR(message);
        while !control.is_null() {
            match ((*control).cmsg_level, (*control).cmsg_type) {
                (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                    let info = libc::CMSG_DATA(control).cast::<libc::in_pktinfo>();
                    (&raw mut (*info).ipi_ifindex).write_unaligned(c_int::default());
                }
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                    let info = libc::CMSG_DATA(control).cast::<libc::in6_pktinfo>();
                    (&raw mut (*info).ipi6_ifindex).write_unaligned(0);
                }
                _ => {}
            }
            control = libc::CMSG_NXTHDR(message, control);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::listen;
    use steerdns_core::authority::answer::metrics::QueryTotals;
    use steerdns_core::authority::answer::worker::Transport;
    use steerdns_core::topology::cluster::IpFamily;

    const READ_TIMEOUT: Duration = Duration::from_secs(20);

    fn bind_loopback() -> UdpSocket {
        let socket = listen::bind_listeners("127.0.0.1:0".parse().unwrap(), 1, 0).unwrap().udp.remove(0);
        socket.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        socket
    }

    /// Sends `n` datagrams to `server` and returns the received batch and the sender. Datagram k has k bytes,
    /// each with the value k.
    fn receive_test_batch(n: u8, server: &UdpSocket) -> (MmsgBatch<DEFAULT_BUFFER_LEN>, UdpSocket) {
        let client = bind_loopback();
        for i in 1..=n {
            client.send_to(&vec![i; usize::from(i)], server.local_addr().unwrap()).unwrap();
        }
        let mut batch = MmsgBatch::<DEFAULT_BUFFER_LEN>::new(server.local_addr().unwrap());
        assert_eq!(
            batch.receive(server).unwrap(),
            usize::from(n),
            "loopback delivers before `send_to` returns"
        );
        (batch, client)
    }

    fn receive_datagram(client: &UdpSocket) -> Vec<u8> {
        let mut buf = [0; 2048];
        let (len, _) = client.recv_from(&mut buf).unwrap();
        buf[..len].to_vec()
    }

    #[test]
    fn only_committed_responses_are_sent() {
        let server = bind_loopback();
        let (mut batch, client) = receive_test_batch(5, &server);
        let counters = QueryCounters::new(Transport::Udp, IpFamily::V4);
        for index in [1, 3, 4] {
            let (peer, len, buf) = batch.query_mut(index).unwrap();
            assert_eq!((peer, len), (client.local_addr().unwrap().ip(), index + 1));
            buf[len] = 99;
            batch.commit_response(index, len + 1);
        }
        batch.send_responses(&server, &counters);
        assert_eq!(
            [receive_datagram(&client), receive_datagram(&client), receive_datagram(&client)],
            [vec![2, 2, 99], vec![4, 4, 4, 4, 99], vec![5, 5, 5, 5, 5, 99]]
        );
        // Nothing must carry over into the next batch.
        client.send_to(&[7; 1280], server.local_addr().unwrap()).unwrap();
        assert_eq!(batch.receive(&server).unwrap(), 1);
        assert_eq!(batch.query_mut(0).unwrap().1, 1280);
        batch.commit_response(0, 1);
        batch.send_responses(&server, &counters);
        assert_eq!(receive_datagram(&client), [7]);
    }

    #[test]
    fn truncated_datagram_is_ignored() {
        let server = bind_loopback();
        let mut batch = MmsgBatch::<DEFAULT_BUFFER_LEN>::new(server.local_addr().unwrap());
        let client = bind_loopback();
        client.send_to(&[1; DEFAULT_BUFFER_LEN + 1], server.local_addr().unwrap()).unwrap();
        client.send_to(&[1; DEFAULT_BUFFER_LEN], server.local_addr().unwrap()).unwrap();
        assert_eq!(batch.receive(&server).unwrap(), 2);
        assert!(batch.query_mut(0).is_none());
        assert!(batch.query_mut(1).is_some());
    }

    #[test]
    fn failed_send_does_not_block_other_responses() {
        let server = bind_loopback();
        let (mut batch, client) = receive_test_batch(3, &server);
        // SAFETY: the header points to a slot's `peer`, which is a sockaddr_in here.
        unsafe { (*(*batch.header_ptr(1)).msg_hdr.msg_name.cast::<sockaddr_in>()).sin_port = 0 };
        assert!(batch.query_mut(1).is_none(), "port 0 is never answered");
        (0..3).for_each(|index| batch.commit_response(index, index + 1)); // commit it anyway
        let counters = Arc::new(QueryCounters::new(Transport::Udp, IpFamily::V4));
        batch.send_responses(&server, &counters);
        assert_eq!([receive_datagram(&client), receive_datagram(&client)], [vec![1], vec![3, 3, 3]]);
        assert_eq!(QueryTotals::new(&[counters]).by_transport[0].event_counts()[QueryEvent::SendFailed], 1);
    }

    #[test]
    fn wildcard_socket_reports_the_queried_address() {
        for (wildcard, loopback) in [("0.0.0.0:0", "127.0.0.1"), ("[::]:0", "::1")] {
            let server = listen::bind_listeners(wildcard.parse().unwrap(), 1, 0).unwrap().udp.remove(0);
            server.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
            let destination = SocketAddr::new(loopback.parse().unwrap(), server.local_addr().unwrap().port());
            let client =
                listen::bind_listeners(SocketAddr::new(destination.ip(), 0), 1, 0).unwrap().udp.remove(0);
            client.send_to(b"q", destination).unwrap();
            let mut batch = MmsgBatch::<DEFAULT_BUFFER_LEN>::new(server.local_addr().unwrap());
            assert_eq!(batch.receive(&server).unwrap(), 1);
            let peer = client.local_addr().unwrap();
            assert_eq!(
                batch.endpoints(0),
                Some(ExchangeEndpoints { peer, local: destination, transport: Transport::Udp })
            );
        }
    }

    #[test]
    fn receive_honors_the_read_timeout() {
        let server = bind_loopback();
        server.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let error =
            MmsgBatch::<DEFAULT_BUFFER_LEN>::new(server.local_addr().unwrap()).receive(&server).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    }
}
