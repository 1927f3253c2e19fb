//! Attaches the XDP filter and one socket per queue to an interface, and keeps the filter in sync with the
//! machine's addresses.
#![allow(clippy::disallowed_methods, reason = "I/O layer: waits for the kernel")]

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use rlimit::Resource;

use super::filter::{self, KEY_LEN};
use super::interface::{MAX_ADDRESSES, XdpInterface, is_xdp_eligible, list_destinations};
use super::kernel::bpf::{self, BpfMap, XdpMode};
use super::kernel::capabilities;
use super::kernel::socket::XdpSocket;
use super::queue::{LinkState, XdpQueue};

/// How long startup waits for busy queues. The kernel frees the queues of an exited process some tens of
/// milliseconds later.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Why XDP cannot be used, or had to stop.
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
}

impl XdpError {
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
        }
    }
}

/// An XDP filter attached to an interface. Dropping it detaches the filter and stops the queue threads.
#[derive(Debug)]
pub struct XdpAttachment {
    /// The interface as it was when the filter was attached.
    pub interface: XdpInterface,
    /// Whether the filter runs in the driver rather than in the kernel's generic layer.
    pub is_native: bool,
    /// Whether the NIC reads and writes the frames directly.
    pub is_zero_copy: bool,
    destinations: DestinationMap,
    link_state: Arc<LinkState>,
    /// The bpf_link. `None` only while `self` is being dropped.
    bpf_link: Option<OwnedFd>,
}

/// The destination addresses for which the filter redirects queries.
#[derive(Debug)]
struct DestinationMap {
    listen: Vec<SocketAddr>,
    map: BpfMap<KEY_LEN>,
    /// The current contents of `map`.
    entries: BTreeSet<SocketAddr>,
}

/// Looks up `interface` and checks that XDP can serve the `listen` addresses on it, as far as that is
/// possible without capabilities.
pub fn lookup_usable_interface(interface: &str, listen: &[SocketAddr]) -> Result<XdpInterface, XdpError> {
    let interface = XdpInterface::lookup(interface)?;
    if listen.iter().any(|address| is_xdp_eligible(address.ip())) {
        Ok(interface)
    } else {
        Err(XdpError::NoEligibleAddress)
    }
}

impl XdpAttachment {
    /// Attaches an XDP program to `interface` that redirects queries for the bound addresses in `listen` to
    /// AF_XDP sockets. Returns the attachment and one queue per receive queue; queries wait there until a
    /// thread serves it. `zero_copy` allows zero-copy mode if the driver supports it.
    pub fn attach(
        interface: &str,
        listen: &[SocketAddr],
        zero_copy: bool,
    ) -> Result<(XdpAttachment, Vec<XdpQueue>), XdpError> {
        let interface = lookup_usable_interface(interface, listen)?;
        let missing = capabilities::missing_for_xdp();
        if !missing.is_empty() {
            return Err(XdpError::MissingCapabilities(missing));
        }
        let memlock_limit = raise_memlock_limit();
        let load_error = |error| XdpError::Syscall("failed to load the XDP filter", error);
        let map = BpfMap::new_hash_map(MAX_ADDRESSES as u32).map_err(load_error)?;
        let mut addresses = DestinationMap { listen: listen.to_vec(), map, entries: BTreeSet::new() };
        let list_error = |error| XdpError::Syscall("failed to list local IP addresses", error);
        addresses.replace_entries(list_destinations(listen).map_err(list_error)?)?;
        let socket_map = BpfMap::new_socket_map(interface.queue_count).map_err(load_error)?;
        let program = bpf::load_program(&filter::assemble_filter(
            &interface,
            addresses.map.as_fd(),
            socket_map.as_fd(),
        ));
        let (program, deadline) = (program.map_err(load_error)?, Instant::now() + BUSY_TIMEOUT);

        let bind = |queue: u32| {
            let socket = XdpSocket::bind(interface.index, queue, zero_copy)?;
            socket_map.insert(&queue.to_ne_bytes(), socket.as_fd().as_raw_fd() as u32).map(|()| socket)
        };
        // The limit is per user, so an exited process counts against it until the kernel has freed its
        // queues.
        let transient_errnos: &[i32] = if memlock_limit < interface.locked_bytes() {
            &[libc::EBUSY]
        } else {
            &[libc::EBUSY, libc::ENOBUFS]
        };
        let sockets = (0..interface.queue_count)
            .map(|queue| retry_transient(deadline, transient_errnos, || bind(queue)));
        let sockets =
            sockets.collect::<io::Result<Vec<_>>>().map_err(|error| match error.raw_os_error() {
                Some(libc::EBUSY) => XdpError::Busy,
                Some(libc::ENOBUFS) => XdpError::MemlockLimit(interface.locked_bytes()),
                _ => XdpError::Syscall("failed to create an AF_XDP socket", error),
            })?;
        let is_zero_copy = sockets.iter().any(XdpSocket::is_zero_copy);

        // Link last, so that an earlier failure leaves the interface untouched.
        let attach = |mode| {
            retry_transient(deadline, &[libc::EBUSY], || {
                bpf::attach_program(program.as_fd(), interface.index, mode)
            })
        };
        let (attachment, is_native) = match attach(XdpMode::Native) {
            // The driver does not support XDP, or not at this MTU.
            Err(error) if !is_already_attached(&error) && !is_zero_copy => (attach(XdpMode::Generic), false),
            attachment => (attachment, true),
        };
        let attachment = attachment.map_err(|error| match is_already_attached(&error) {
            true => XdpError::Busy,
            false => XdpError::Syscall("failed to attach the XDP filter", error),
        })?;
        let link = Arc::new(LinkState {
            index: interface.index,
            mtu: interface.mtu.into(),
            is_detached: false.into(),
        });
        let queues = sockets.into_iter().map(|socket| XdpQueue::new(socket, Arc::clone(&link))).collect();
        Ok((
            XdpAttachment {
                interface,
                is_native,
                is_zero_copy,
                destinations: addresses,
                link_state: link,
                bpf_link: Some(attachment),
            },
            queues,
        ))
    }

    /// Updates the attached XDP program for changes to the interface's MTU and the machine's IP addresses.
    /// After an error, such as a removed interface, XDP can no longer respond correctly, and `self` must be
    /// dropped.
    pub fn refresh(&mut self) -> Result<(), XdpError> {
        let current = match XdpInterface::lookup(&self.interface.name) {
            Ok(current) if current.index == self.interface.index => current,
            Ok(_) | Err(XdpError::NoInterface) => return Err(XdpError::InterfaceGone),
            // Running out of descriptors or memory is transient.
            Err(XdpError::Syscall(..)) => return Ok(()),
            Err(error) => return Err(error),
        };
        if current.mac != self.interface.mac {
            return Err(XdpError::MacChanged);
        }
        self.link_state.mtu.store(current.mtu, Ordering::Relaxed);
        // Listing the addresses worked at startup, so treat a failure as transient.
        list_destinations(&self.destinations.listen)
            .map_or(Ok(()), |current| self.destinations.replace_entries(current))
    }
}

impl Drop for XdpAttachment {
    /// Detaches the XDP program from the interface, then signals that to the threads that serve its queues.
    fn drop(&mut self) {
        // In this order, so that the threads answer everything that the filter has redirected.
        self.bpf_link = None;
        self.link_state.is_detached.store(true, Ordering::Release);
    }
}

impl DestinationMap {
    /// Updates the BPF map of addresses whose packets the XDP filter redirects to us, so that it contains
    /// exactly `destinations`.
    fn replace_entries(&mut self, destinations: BTreeSet<SocketAddr>) -> Result<(), XdpError> {
        let update_error = |error| XdpError::Syscall("failed to update the XDP filter's address list", error);
        for removed in self.entries.difference(&destinations) {
            self.map.remove(&filter::destination_key(*removed)).map_err(update_error)?;
        }
        for added in destinations.difference(&self.entries) {
            self.map.insert(&filter::destination_key(*added), 0).map_err(update_error)?;
        }
        self.entries = destinations;
        Ok(())
    }
}

/// Returns whether `error` means that the interface already has another XDP program.
fn is_already_attached(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EBUSY | libc::EEXIST))
}

/// Retries `step` until `deadline` while it fails with one of `transient_errnos`.
fn retry_transient<T>(
    deadline: Instant,
    transient_errnos: &[i32],
    step: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    loop {
        match step() {
            Err(error)
                if error.raw_os_error().is_some_and(|code| transient_errnos.contains(&code))
                    && Instant::now() < deadline =>
            {
                thread::sleep(BUSY_RETRY_DELAY);
            }
            result => return result,
        }
    }
}

/// Raises the soft limit on locked memory to the hard limit if possible, and returns the resulting limit in
/// bytes.
fn raise_memlock_limit() -> u64 {
    let (soft, hard) = Resource::MEMLOCK.get().unwrap_or_default();
    if Resource::MEMLOCK.set(hard, hard).is_ok() { hard } else { soft }
}
