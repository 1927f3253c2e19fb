//! Sends requests to the kernel's routing subsystem and receives its notifications (rtnetlink(7)). None of
//! this needs capabilities.

use std::io::{self, Read};
use std::time::Duration;

use netlink_packet_core::{
    DefaultNla, Emitable, NLM_F_DUMP, NLM_F_MULTIPART, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader,
    NlasIterator,
};
use rustix::net::netlink::SocketAddrNetlink;
use socket2::{Domain, Socket, Type};

/// The size of the receive buffer in bytes. The kernel puts up to 32 KiB into one datagram.
const BUFFER_LEN: usize = 64 * 1024;
/// How long to wait for a response. The kernel normally responds before the request returns.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A socket for routing requests. If a dump fails, its unread messages make the socket unusable.
pub(super) struct NetlinkClient {
    socket: Socket,
    buffer: Vec<u8>,
}

impl NetlinkClient {
    pub(super) fn open() -> io::Result<NetlinkClient> {
        let socket = open_socket()?;
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        Ok(NetlinkClient { socket, buffer: vec![0; BUFFER_LEN] })
    }

    /// Lists all objects of the kind that the message type `request` names, such as `RTM_GETROUTE`, and passes
    /// the payload of each to `visit`. `header` is the request's fixed header. Stops at the first error.
    pub(super) fn dump(
        &mut self,
        request: u16,
        header: &[u8],
        visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.exchange(request, NLM_F_DUMP, header, visit)
    }

    /// Requests one object with the message type `request`, the fixed `header` and `attributes`. Returns the
    /// payload of the response.
    pub(super) fn get(
        &mut self,
        request: u16,
        header: &[u8],
        attributes: &[DefaultNla],
    ) -> io::Result<Vec<u8>> {
        let mut payload = header.to_vec();
        let mut response = Vec::new();
        attributes.emit(&mut payload).map_err(io::Error::other)?;
        self.exchange(request, 0, &payload, |message| {
            response = message.to_vec();
            Ok(())
        })?;
        Ok(response)
    }

    /// Sends a request with the message type `request`, further header `flags` and `payload`, and passes the
    /// payload of each message of the response to `visit`. Returns the kernel's error, if it reports one.
    fn exchange(
        &mut self,
        request: u16,
        flags: u16,
        payload: &[u8],
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let len = (NetlinkHeader::LEN + payload.len()) as u32;
        let mut message = Vec::new();
        let header = NetlinkHeader::from_wire(len, request, NLM_F_REQUEST | flags, 0, 0);
        header.emit(&mut message).map_err(io::Error::other)?;
        message.extend_from_slice(payload);
        self.socket.send(&message)?;
        loop {
            let len = (&self.socket).read(&mut self.buffer)?;
            for message in split_messages(&self.buffer[..len]) {
                if [libc::NLMSG_ERROR, libc::NLMSG_DONE].contains(&message.message_type().into()) {
                    return match message.payload().first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)) {
                        0.. => Ok(()),
                        code => Err(io::Error::from_raw_os_error(-code)),
                    };
                }
                visit(message.payload())?;
                if message.flags() & NLM_F_MULTIPART == 0 {
                    return Ok(());
                }
            }
        }
    }
}

/// Which of the kernel's tables have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TableChange {
    #[default]
    None,
    /// Only the neighbor table.
    Neighbors,
    /// Routes, rules, links or addresses, and perhaps the neighbor table.
    Routes,
}

/// A subscription to changes that can affect where the kernel sends packets.
#[derive(Debug)]
pub(super) struct RouteNotifications(Socket);

impl RouteNotifications {
    /// Subscribes to changes of routes, rules, next hops and neighbors. Also subscribes to links and addresses,
    /// whose IPv4 routes the kernel removes without a notification.
    pub(super) fn subscribe() -> io::Result<RouteNotifications> {
        let groups = [
            libc::RTNLGRP_LINK,
            libc::RTNLGRP_NEIGH,
            libc::RTNLGRP_IPV4_IFADDR,
            libc::RTNLGRP_IPV4_ROUTE,
            libc::RTNLGRP_IPV4_RULE,
            libc::RTNLGRP_IPV6_IFADDR,
            libc::RTNLGRP_IPV6_ROUTE,
            libc::RTNLGRP_IPV6_RULE,
            libc::RTNLGRP_NEXTHOP,
        ];
        let socket = open_socket()?;
        let mask = groups.iter().fold(0, |mask, group| mask | 1 << (group - 1));
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, mask))?;
        socket.set_nonblocking(true)?;
        Ok(RouteNotifications(socket))
    }

    /// Reads the pending notifications without blocking, and returns what has changed since the last call.
    pub(super) fn take_changes(&self) -> TableChange {
        /// Bounds the time spent here while a routing daemon keeps changing routes.
        const MAX_NOTIFICATIONS: usize = 10_000;
        let mut change = TableChange::None;
        for _ in 0..MAX_NOTIFICATIONS {
            // Neighbor notifications are short. Others are truncated, and count as a change of routes.
            let mut buffer = [0; 256];
            match (&self.0).read(&mut buffer) {
                Ok(len) => {
                    let kind = NetlinkBuffer::new(&buffer[..len]).map(|message| message.message_type());
                    let is_neighbor =
                        matches!(kind, Ok(libc::RTM_NEWNEIGH | libc::RTM_DELNEIGH | libc::RTM_GETNEIGH));
                    change =
                        change.max(if is_neighbor { TableChange::Neighbors } else { TableChange::Routes });
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // Notifications were lost (ENOBUFS).
                Err(_) => change = TableChange::Routes,
            }
        }
        change
    }
}

fn open_socket() -> io::Result<Socket> {
    Socket::new(Domain::from(libc::AF_NETLINK), Type::RAW, None)
}

fn split_messages(mut datagram: &[u8]) -> impl Iterator<Item = NetlinkBuffer<&[u8]>> {
    std::iter::from_fn(move || {
        let message = NetlinkBuffer::new(datagram).ok()?;
        datagram = datagram.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// Returns the value of the first netlink attribute of type `kind` in the list `attributes`.
pub(super) fn find_attribute(attributes: &[u8], kind: u16) -> Option<&[u8]> {
    let mut attributes = NlasIterator::new(attributes).ok()?;
    attributes.find(|attribute| attribute.kind_bare() == kind).map(|attribute| attribute.value())
}
