//! UDP over AF_XDP: takes queries from the queues of one Ethernet interface before the kernel's network stack
//! sees them.
//!
//! ```text
//! interface -> filter   UDP to an address and port in `listen` -> the AF_XDP socket of its receive queue
//!                       other frames, and those on a queue without a socket -> the kernel -> the regular sockets
//! queue     one thread per receive queue: UdpFrame::parse -> udp::answer_batch -> UdpFrame::rewrite_as_response -> the same interface
//!           slow path responses, and those larger than the MTU, are sent through the regular socket
//! return_path   the next hop of each response; the regular socket sends it if the route uses another interface
//! watchdog      stops XDP if a transmit queue stalls
//! attach    sets all this up, tracks the machine's addresses, and reports when XDP must stop
//! ```
//!
//! The filter and the sockets are file descriptors of this process, so the kernel removes them however the
//! process exits. All `unsafe` code is in `kernel`.
//!
//! The XDP filter selects UDP packets that are addressed to the interface's MAC address and to a `listen`
//! address. The kernel handles all other traffic, including TCP, fragments, packets with IP options or
//! extension headers, and packets for loopback or link-local addresses. steerdns verifies checksums itself
//! and drops packets with loopback or multicast source addresses.
//!
//! The XDP threads find the next hop of a response in a copy of the kernel's routing decisions. To build the
//! copy, steerdns divides the address space at the boundaries of all routes and rules, and asks the kernel
//! for the route to each part. It does so again when netlink reports a change, but spends at most a tenth of
//! a core on this. The kernel verifies a neighbor's MAC address only when it sends a packet itself, so a few
//! responses go through a regular socket while the entry is stale. With a multipath route, all responses
//! through a stale next hop do so. Unlike the `bpf_fib_lookup` helper, which Knot DNS uses, this method does
//! not need IP forwarding.

pub mod attach;
pub mod error;
mod filter;
pub mod frame;
pub mod interface;
pub mod kernel;
pub mod queue;
mod return_path;
mod watchdog;

use steerdns_core::base::metrics::Counter;

/// The counters of one receive queue. Only the queue's thread writes them.
#[derive(Debug, Default)]
#[repr(align(128))] // aligned like the query counters
pub struct XdpQueueCounters {
    /// Frames that the thread received.
    pub received: Counter,
    /// Frames that the kernel dropped because the thread had no free buffers for them.
    pub dropped: Counter,
    /// Responses that the thread sent through a regular socket, indexed by [`SocketSendReason`].
    pub socket_responses: [Counter; SocketSendReason::ALL.len()],
    /// Responses that went back to the sender of the query's frame, because the kernel could not send them.
    pub unrouted_responses: Counter,
}

/// Why the response to a query that XDP received was sent through a regular socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketSendReason {
    /// The route to the client does not use the interface and VLAN on which the query arrived.
    Route,
    /// The kernel has yet to resolve or verify the MAC address of the next hop.
    Unresolved,
    /// The response exceeds the MTU or the frame.
    Size,
}

impl SocketSendReason {
    /// All reasons, in the order used to index counters.
    pub const ALL: [SocketSendReason; 3] =
        [SocketSendReason::Route, SocketSendReason::Unresolved, SocketSendReason::Size];

    pub fn label(self) -> &'static str {
        match self {
            SocketSendReason::Route => "route",
            SocketSendReason::Unresolved => "unresolved",
            SocketSendReason::Size => "size",
        }
    }
}
