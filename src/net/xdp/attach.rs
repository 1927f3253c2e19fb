//! Attaches the XDP filter and one socket per queue to an interface, and keeps the filter in sync with the
//! machine's addresses and routes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use rlimit::Resource;

use super::error::XdpError;
use super::filter::{self, KEY_LEN};
use super::interface::{MAX_ADDRESSES, XdpInterface, is_xdp_eligible, list_destinations};
use super::kernel::bpf::{self, BpfMap, XdpMode};
use super::kernel::capabilities;
use super::kernel::socket::{FrameTransfer, XdpSocket, ZERO_COPY_MAX_MTU};
use super::queue::{LinkState, XdpQueue};
use super::return_path::monitor::RouteMonitor;
use steerdns_config::server::udp::XdpOptions;

/// How long startup waits for busy queues. The kernel frees the queues of an exited process some tens of
/// milliseconds later.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(5);

/// An XDP filter attached to an interface. Dropping it detaches the filter and stops the queue threads.
#[derive(Debug)]
pub struct XdpAttachment {
    /// The interface as it was when the filter was attached.
    pub interface: XdpInterface,
    /// Why the filter runs in the kernel's generic layer; `None` if it runs in the driver.
    pub native_mode_error: Option<io::Error>,
    /// Whether the NIC reads and writes the frames directly.
    pub is_zero_copy: bool,
    /// The current number of receive queues.
    rx_queue_count: u32,
    destinations: DestinationMap,
    /// `None` if responses go back to the sender of each frame without a route check.
    routes: Option<RouteMonitor>,
    /// Why the routes could not be read at the last attempt.
    route_error: Option<XdpError>,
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
    /// AF_XDP sockets. Returns the attachment and the queues that it serves; queries wait in a queue until a
    /// thread serves it.
    pub fn attach(
        interface: &str,
        listen: &[SocketAddr],
        options: XdpOptions,
    ) -> Result<(XdpAttachment, Vec<XdpQueue>), XdpError> {
        let interface = lookup_usable_interface(interface, listen)?;
        let missing = capabilities::missing_for_xdp();
        if !missing.is_empty() {
            return Err(XdpError::MissingCapabilities(missing));
        }
        let load_error = |error| XdpError::Syscall("failed to load the XDP filter", error);
        let map = BpfMap::new_hash_map(MAX_ADDRESSES as u32).map_err(load_error)?;
        let mut addresses = DestinationMap { listen: listen.to_vec(), map, entries: BTreeSet::new() };
        let list_error = |error| XdpError::Syscall("failed to list local IP addresses", error);
        addresses.replace_entries(list_destinations(listen).map_err(list_error)?)?;
        let routes = options.route_check.then(|| RouteMonitor::start(interface.index, &addresses.entries));
        let routes = routes.transpose().map_err(XdpError::from_route_error)?;
        let socket_map = BpfMap::new_socket_map(interface.queue_count).map_err(load_error)?;
        let instructions = filter::assemble_filter(&interface, addresses.map.as_fd(), socket_map.as_fd());
        let program = bpf::load_program(&instructions).map_err(load_error)?;

        // Link last, so that an earlier failure leaves the interface untouched.
        let bind = |transfer| bind_sockets(&interface, &socket_map, transfer);
        let link = |mode| link_program(&interface, program.as_fd(), mode);
        // Zero-copy needs native mode, and the driver can reject either. Copy mode reports other errors again.
        let zero_copy = (options.zero_copy && interface.mtu <= ZERO_COPY_MAX_MTU)
            .then(|| Some((bind(FrameTransfer::ZeroCopy).ok()?, link(XdpMode::Native).ok()?)))
            .flatten();
        let is_zero_copy = zero_copy.is_some();
        let mut native_mode_error = None;
        let (sockets, bpf_link) = match zero_copy {
            Some(attached) => attached,
            None => (
                bind(FrameTransfer::Copy)?,
                link(XdpMode::Native).or_else(|error| {
                    let XdpError::Syscall(_, error) = error else { return Err(error) };
                    native_mode_error = Some(error);
                    link(XdpMode::Generic)
                })?,
            ),
        };
        let link_state = Arc::new(LinkState {
            index: interface.index,
            mtu: interface.mtu.into(),
            is_running: interface.is_running.into(),
            is_detached: false.into(),
            return_paths: routes.as_ref().map(|routes| Arc::clone(&routes.paths)),
        });
        let queues =
            sockets.into_iter().map(|socket| XdpQueue::new(socket, Arc::clone(&link_state))).collect();
        let attachment = XdpAttachment {
            rx_queue_count: interface.rx_queue_count,
            interface,
            native_mode_error,
            is_zero_copy,
            destinations: addresses,
            routes,
            route_error: None,
            link_state,
            bpf_link: Some(bpf_link),
        };
        Ok((attachment, queues))
    }

    /// Describes, for `status` and the log, each way in which the interface keeps XDP from working fully.
    pub fn list_restrictions(&self) -> Vec<String> {
        let name = &self.interface.name;
        let generic_mode = self.native_mode_error.iter().map(|error| {
            let hint = match error.raw_os_error() {
                Some(libc::EOPNOTSUPP) => String::new(),
                _ => format!(" (some drivers need a smaller MTU, or fewer queues in `ethtool -L {name}`)"),
            };
            format!("XDP uses the slower generic mode, because the driver of `{name}` rejected native mode: {error}{hint}")
        });

        let unknown_routes = self.route_error.iter().map(|error| {
            format!(
                "all XDP responses are temporarily sent through regular sockets: {}",
                error.describe(name)
            )
        });
        generic_mode
            .chain(unknown_routes)
            .chain(self.interface.describe_unserved_queues(self.rx_queue_count))
            .collect()
    }

    /// Passes changes to the kernel's routes and neighbors on to the queue threads. Cheap if there are none.
    /// After an error, `self` must be dropped.
    pub fn refresh_routes(&mut self) -> Result<(), XdpError> {
        let Some(routes) = &mut self.routes else { return Ok(()) };
        match routes.refresh(&self.destinations.entries).map_err(XdpError::from_route_error) {
            // Sockets send the responses until the routes can be read again.
            Err(error @ XdpError::Syscall(..)) => self.route_error = Some(error),
            Err(error) => return Err(error),
            Ok(()) if routes.is_current() => self.route_error = None,
            Ok(()) => {}
        }
        Ok(())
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
        if self.is_zero_copy && current.mtu > ZERO_COPY_MAX_MTU {
            return Err(XdpError::MtuTooLarge);
        }
        self.rx_queue_count = current.rx_queue_count;
        self.link_state.mtu.store(current.mtu, Ordering::Relaxed);
        self.link_state.is_running.store(current.is_running, Ordering::Relaxed);
        // Listing the addresses worked at startup, so treat a failure as transient.
        list_destinations(&self.destinations.listen)
            .map_or(Ok(()), |current| self.destinations.replace_entries(current))
    }
}

impl Drop for XdpAttachment {
    /// Detaches the program, then signals that to the queue threads.
    fn drop(&mut self) {
        // In this order, so that the threads answer everything that the filter has redirected.
        self.bpf_link = None;
        self.link_state.is_detached.store(true, Ordering::Release);
    }
}

impl DestinationMap {
    /// Updates the BPF map so that it contains exactly `destinations`.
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

/// Binds an AF_XDP socket to each queue of `interface` that XDP can serve, and adds it to `socket_map`, from
/// which the filter picks the socket for a frame.
fn bind_sockets(
    interface: &XdpInterface,
    socket_map: &BpfMap<4>,
    transfer: FrameTransfer,
) -> Result<Vec<XdpSocket>, XdpError> {
    let bind = |queue: u32| {
        let socket = XdpSocket::bind(interface.index, queue, transfer)?;
        socket_map.insert(&queue.to_ne_bytes(), socket.as_fd().as_raw_fd() as u32).map(|()| socket)
    };
    // The limit is per user, so closed sockets count against it until the kernel has freed their queues.
    let transient_errnos: &[i32] = if raise_memlock_limit() < interface.locked_bytes() {
        &[libc::EBUSY]
    } else {
        &[libc::EBUSY, libc::ENOBUFS]
    };
    let deadline = Instant::now() + BUSY_TIMEOUT;
    let sockets =
        (0..interface.queue_count).map(|queue| retry_transient(deadline, transient_errnos, || bind(queue)));
    sockets.collect::<io::Result<_>>().map_err(|error| match error.raw_os_error() {
        Some(libc::EBUSY) => XdpError::Busy,
        Some(libc::ENOBUFS) => XdpError::MemlockLimit(interface.locked_bytes()),
        _ => XdpError::Syscall("failed to create an AF_XDP socket", error),
    })
}

/// Attaches the XDP `program` to `interface`, until the returned descriptor is closed.
fn link_program(
    interface: &XdpInterface,
    program: BorrowedFd<'_>,
    mode: XdpMode,
) -> Result<OwnedFd, XdpError> {
    let link = || bpf::attach_program(program, interface.index, mode);
    retry_transient(Instant::now() + BUSY_TIMEOUT, &[libc::EBUSY], link).map_err(|error| {
        match error.raw_os_error() {
            Some(libc::EBUSY | libc::EEXIST) => XdpError::Busy,
            _ => XdpError::Syscall("failed to attach the XDP filter", error),
        }
    })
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
