//! The reasons why XDP cannot be used, and their messages.

use std::io;

use super::kernel::socket::ZERO_COPY_MAX_MTU;
use super::return_path::monitor::MAX_ROUTES;

#[derive(Debug)]
pub enum XdpError {
    /// The machine has no interface of that name.
    NoInterface,
    /// The interface is not an Ethernet interface.
    NotEthernet,
    /// The interface is a bond, whose frames arrive on the queues of its members.
    Bond,
    /// The interface carries VLANs, and its NIC strips their tags before XDP sees a frame.
    StripsVlanTags,
    /// `listen` has only loopback and link-local addresses.
    NoEligibleAddress,
    /// The process lacks these capabilities.
    MissingCapabilities(Vec<&'static str>),
    /// The locked memory limit does not allow this many bytes.
    MemlockLimit(u64),
    /// Another program has XDP or an AF_XDP socket on the interface.
    Busy,
    /// A system call failed during the described step.
    Syscall(&'static str, io::Error),
    /// The interface was deleted, renamed or moved to another namespace.
    InterfaceGone,
    /// The interface's MAC address changed.
    MacChanged,
    /// The machine has too many routes to check the return path of responses.
    TooManyRoutes,
    /// A transmit queue has stopped sending.
    TransmitStalled,
    /// The MTU was raised beyond what zero-copy mode can receive.
    MtuTooLarge,
    /// The thread of a queue panicked.
    ThreadPanicked,
}

impl XdpError {
    pub(super) fn from_route_error(error: io::Error) -> XdpError {
        match error.kind() {
            io::ErrorKind::QuotaExceeded => XdpError::TooManyRoutes,
            _ => XdpError::Syscall("failed to read the routing table through netlink", error),
        }
    }

    /// Formats the error as a message about `interface`, with a hint if a fix is known.
    pub fn describe(&self, interface: &str) -> String {
        match self {
            XdpError::NoInterface => format!("interface `{interface}` not found"),
            XdpError::NotEthernet => format!("`{interface}` is not an Ethernet interface"),
            XdpError::Bond => {
                format!(
                    "`{interface}` is a bond, which AF_XDP does not support (use one of its member interfaces)"
                )
            }
            XdpError::StripsVlanTags => format!(
                "interface `{interface}` strips VLAN tags, so responses would be sent untagged \
                 (run `ethtool -K {interface} rxvlan off`)"
            ),
            XdpError::NoEligibleAddress => "`listen` contains only loopback or link-local addresses".into(),
            XdpError::MissingCapabilities(names) => format!("missing capabilities: {}", names.join(", ")),
            XdpError::MemlockLimit(bytes) => format!(
                "the locked memory limit is below the required {} MiB (increase `LimitMEMLOCK=` in the \
                 systemd unit, or raise `ulimit -l`)",
                bytes >> 20
            ),
            XdpError::Busy => format!("another program is already using XDP on `{interface}`"),
            XdpError::Syscall(step, error) => format!("{step}: {error}"),
            XdpError::InterfaceGone => format!("interface `{interface}` was removed or renamed"),
            XdpError::MacChanged => format!("the MAC address of interface `{interface}` changed"),
            XdpError::TooManyRoutes => format!(
                "the routing table is too large to check the route of each response; the limit is {MAX_ROUTES} \
                 routes and rules, or fewer with source-based rules (set `route_check = false` in `[udp]` if \
                 responses can always return through the router that delivered the query)"
            ),
            XdpError::TransmitStalled => format!(
                "a transmit queue of `{interface}` stopped sending responses (if the driver uses zero-copy \
                 mode, set `zero_copy = false` in `[udp]`)"
            ),
            XdpError::ThreadPanicked => "an XDP thread exited because of an internal error".into(),
            XdpError::MtuTooLarge => format!(
                "the MTU of `{interface}` was raised above {ZERO_COPY_MAX_MTU} bytes, the limit of zero-copy mode \
                 (after a restart, XDP uses copy mode)"
            ),
        }
    }
}
