//! The listening sockets of a server, which may outlive its process.
//!
//! ```text
//! systemd or the previous process --adopt--> SocketPool --bind--> listeners
//!                                                 \--list_in_use--> systemd or the next process
//! ```
//!
//! A listener gets the inherited sockets of its type and address, with the queries that are queued in them,
//! and the pool creates only what is missing. Other processes may hold the same sockets, so nothing may call
//! shutdown(2) on them. All descriptors are closed on exec.

use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use socket2::{Socket, Type};

use crate::listen::{self, BindOptions, BoundSockets};
use steerdns_core::base::lock::lock_ignore_poison;

/// Identifies an open socket, equally in every process that holds it: its inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketId(pub u64);

/// Holds a descriptor for each listening socket of one server, whether inherited or newly bound.
#[derive(Debug, Default)]
pub struct SocketPool {
    entries: Mutex<Vec<PoolEntry>>,
    /// The sockets that [`SocketPool::close_unused`] has closed.
    closed: Mutex<Vec<SocketId>>,
    is_retiring_surplus: AtomicBool,
}

#[derive(Debug)]
struct PoolEntry {
    id: SocketId,
    socket: Socket,
    kind: Type,
    address: SocketAddr,
    usage: SocketUsage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocketUsage {
    /// No listener has requested the socket.
    Unused,
    /// A listener that starts later will request the socket.
    Reserved,
    InUse,
    /// The socket's address is in use, but by fewer threads than it has sockets.
    Surplus,
}

impl SocketPool {
    /// Adds a descriptor that this process inherited or received, so that a listener on the same address uses
    /// it. A second descriptor for the same socket is closed.
    ///
    /// Fails, and closes the descriptor, unless it is a UDP or TCP socket.
    pub fn adopt(&self, descriptor: OwnedFd) -> io::Result<()> {
        let socket = Socket::from(descriptor);
        socket.set_cloexec(true)?;
        let entry = PoolEntry::new(socket, SocketUsage::Unused)?;
        let mut entries = lock_ignore_poison(&self.entries);
        if entries.iter().all(|known| known.id != entry.id) {
            entries.push(entry);
        }
        Ok(())
    }

    /// Returns `udp_count` UDP sockets and `tcp_count` TCP listeners on `address`, one for each thread.
    /// Inherited sockets are used first, except for port 0. `address` may be one that this machine
    /// does not have yet, such as a floating IP address.
    ///
    /// An inherited UDP socket keeps its blocking mode, because the previous process may still be reading it.
    pub fn bind(&self, address: SocketAddr, udp_count: usize, tcp_count: usize) -> io::Result<BoundSockets> {
        self.bind_with_options(address, udp_count, tcp_count, BindOptions::default())
    }

    /// Returns one nonblocking TCP listener on `address`, inherited if possible. Unlike with
    /// [`SocketPool::bind`], a listener on `[::]` also accepts IPv4 if that is the system's default.
    pub fn bind_tcp(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let options = BindOptions { is_dual_stack: true, ..BindOptions::default() };
        let mut bound = self.bind_with_options(address, 0, 1, options)?;
        bound.tcp.pop().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Binds or keeps a TCP listener on `address` for a task that calls [`SocketPool::bind_tcp`] after the
    /// server has started. That call also reports any error.
    pub fn reserve_tcp(&self, address: SocketAddr) {
        let Ok(id) = self.bind_tcp(address).and_then(|listener| read_socket_id(&listener.into())) else {
            return;
        };
        for entry in lock_ignore_poison(&self.entries).iter_mut().filter(|entry| entry.id == id) {
            entry.usage = SocketUsage::Reserved;
        }
    }

    /// Returns a new descriptor for each socket that the server listens on, to pass to systemd or to the
    /// process that replaces this one.
    pub fn list_in_use(&self) -> io::Result<Vec<(SocketId, OwnedFd)>> {
        let entries = lock_ignore_poison(&self.entries);
        let in_use = entries.iter().filter(|entry| entry.is_needed());
        in_use.map(|entry| Ok((entry.id, entry.socket.try_clone()?.into()))).collect()
    }

    /// Returns the addresses that the server listens on, sorted and without duplicates.
    pub fn addresses_in_use(&self) -> Vec<SocketAddr> {
        let entries = lock_ignore_poison(&self.entries);
        collect_addresses(entries.iter().filter(|entry| entry.is_needed()))
    }

    /// Returns the total size of the receive buffers of the UDP sockets, in bytes.
    pub fn udp_buffer_bytes(&self) -> usize {
        let entries = lock_ignore_poison(&self.entries);
        let udp = entries.iter().filter(|entry| entry.kind == Type::DGRAM);
        udp.filter_map(|entry| entry.socket.recv_buffer_size().ok()).sum()
    }

    /// Marks all sockets as unused, without closing them, so that the next calls of [`SocketPool::bind`] can
    /// reuse them. Call this after their listeners have stopped.
    pub fn release_all(&self) {
        lock_ignore_poison(&self.entries).iter_mut().for_each(|entry| entry.usage = SocketUsage::Unused);
    }

    /// Closes the pool's descriptors for the sockets that no listener needs, including those that exceed the
    /// number of threads on an address. Returns the addresses of the closed sockets that no listener has
    /// requested at all.
    pub fn close_unused(&self) -> Vec<SocketAddr> {
        let unneeded: Vec<PoolEntry> = {
            let mut entries = lock_ignore_poison(&self.entries);
            let (needed, unneeded) = entries.drain(..).partition(PoolEntry::is_needed);
            *entries = needed;
            unneeded
        };
        lock_ignore_poison(&self.closed).extend(unneeded.iter().map(|entry| entry.id));
        collect_addresses(unneeded.iter().filter(|entry| entry.usage == SocketUsage::Unused))
    }

    /// Returns the sockets that [`SocketPool::close_unused`] has closed. They stay bound until every other
    /// process that holds them, such as systemd, closes them too.
    pub fn closed_sockets(&self) -> Vec<SocketId> {
        lock_ignore_poison(&self.closed).clone()
    }

    /// Permits closing the inherited UDP sockets that exceed the configured number of threads
    /// ([`BoundSockets::surplus_udp`]). Call this once the other processes that hold them are closing them,
    /// because the kernel delivers queries to a socket for as long as any process holds it.
    pub fn retire_surplus(&self) {
        self.is_retiring_surplus.store(true, Ordering::Relaxed);
    }

    pub fn is_retiring_surplus(&self) -> bool {
        self.is_retiring_surplus.load(Ordering::Relaxed)
    }

    /// Closes all of the pool's descriptors, so that a socket closes with its listener unless another process
    /// holds it.
    pub fn close_all(&self) {
        lock_ignore_poison(&self.entries).clear();
    }

    /// Returns `udp_count` UDP sockets and `tcp_count` TCP listeners on `address`, and records them as in
    /// use. Missing sockets are created with `options`. After a failure, no socket is recorded as in use.
    fn bind_with_options(
        &self,
        address: SocketAddr,
        udp_count: usize,
        tcp_count: usize,
        options: BindOptions,
    ) -> io::Result<BoundSockets> {
        let mut entries = lock_ignore_poison(&self.entries);
        let (udp, tcp): (Vec<Socket>, Vec<Socket>) = if address.port() == 0 {
            let bound = bind_even_if_unassigned(address, udp_count, tcp_count, options)?;
            let udp = bound.udp.into_iter().map(Socket::from).collect();
            (udp, bound.tcp.into_iter().map(Socket::from).collect())
        } else {
            let udp = gather_sockets(&entries, address, Type::DGRAM, udp_count, options)?;
            (udp, gather_sockets(&entries, address, Type::STREAM, tcp_count, options)?)
        };
        let mut claimed = Vec::new();
        for (sockets, count) in [(&udp, udp_count), (&tcp, tcp_count)] {
            for (index, socket) in sockets.iter().enumerate() {
                let usage = if index < count { SocketUsage::InUse } else { SocketUsage::Surplus };
                claimed.push(PoolEntry::new(socket.try_clone()?, usage)?);
            }
        }
        let distinct_udp = udp.len().min(udp_count);
        let (udp, surplus_udp) = assign_to_threads::<UdpSocket>(udp, udp_count)?;
        let (tcp, _) = assign_to_threads::<TcpListener>(tcp, tcp_count)?;
        let address = claimed.first().map_or(address, |entry| entry.address);
        entries.retain(|entry| claimed.iter().all(|new| new.id != entry.id));
        entries.append(&mut claimed);
        Ok(BoundSockets { address, udp, tcp, distinct_udp, surplus_udp })
    }
}

impl PoolEntry {
    /// Fails unless `socket` is a UDP or TCP socket.
    fn new(socket: Socket, usage: SocketUsage) -> io::Result<PoolEntry> {
        let kind = socket.r#type()?;
        let address = match socket.local_addr()?.as_socket() {
            Some(address) if kind == Type::DGRAM || kind == Type::STREAM => address,
            _ => return Err(io::Error::other("not a UDP or TCP socket")),
        };
        Ok(PoolEntry { id: read_socket_id(&socket)?, socket, kind, address, usage })
    }

    fn is_needed(&self) -> bool {
        matches!(self.usage, SocketUsage::InUse | SocketUsage::Reserved)
    }

    /// Returns whether this socket prevents binding another address, `address`, with `options`, because the
    /// two have the same port and one is a wildcard that includes the other.
    fn is_overlapping(&self, address: SocketAddr, options: BindOptions) -> bool {
        let includes = |outer: SocketAddr, is_dual_stack: bool, inner: SocketAddr| {
            outer.ip().is_unspecified()
                && (outer.is_ipv4() == inner.is_ipv4() || (outer.is_ipv6() && is_dual_stack))
        };
        let is_dual_stack = self.socket.only_v6().is_ok_and(|is_only_v6| !is_only_v6);
        self.address.port() == address.port()
            && (includes(self.address, is_dual_stack, address)
                || includes(address, options.is_dual_stack, self.address))
    }
}

/// Returns the distinct sockets of type `kind` for `count` threads on `address`: all available ones among
/// `entries`, even if they are more than `count`, and then new ones with `options`. Returns fewer than
/// `count` if the system does not permit adding to the inherited ones.
fn gather_sockets(
    entries: &[PoolEntry],
    address: SocketAddr,
    kind: Type,
    count: usize,
    mut options: BindOptions,
) -> io::Result<Vec<Socket>> {
    let mut sockets = Vec::new();
    if count == 0 {
        return Ok(sockets);
    }

    let is_available =
        |entry: &&PoolEntry| matches!(entry.usage, SocketUsage::Unused | SocketUsage::Reserved);
    let available = || entries.iter().filter(is_available).filter(|entry| entry.kind == kind);
    for entry in available().filter(|entry| entry.address == address) {
        listen::configure_inherited(&entry.socket, address, kind)?;
        sockets.push(entry.socket.try_clone()?);
    }

    let missing = count.saturating_sub(sockets.len());
    if missing == 0 {
        return Ok(sockets);
    }

    // Another process may still hold the inherited sockets on this port, even those that are about to be
    // closed. New sockets can be bound next to them if all have SO_REUSEPORT and the same owner.
    let neighbors: Vec<&PoolEntry> = available()
        .filter(|entry| entry.address == address || entry.is_overlapping(address, options))
        .collect();
    options.joins_port =
        !neighbors.is_empty() && neighbors.iter().all(|entry| entry.socket.set_reuse_port(true).is_ok());

    let (udp_count, tcp_count) = if kind == Type::DGRAM { (missing, 0) } else { (0, missing) };
    match bind_even_if_unassigned(address, udp_count, tcp_count, options) {
        Ok(bound) => {
            sockets.extend(bound.udp.into_iter().map(Socket::from));
            sockets.extend(bound.tcp.into_iter().map(Socket::from));
        }
        Err(error) if sockets.is_empty() => return Err(error),
        // The sockets belong to another user, as those of a socket unit do, or the port is privileged.
        Err(_) => {}
    }
    Ok(sockets)
}

/// Creates `udp_count` UDP sockets and `tcp_count` TCP listeners on `address`. If this machine does not have
/// the address yet, retries with nonlocal binding, so that they work once it is assigned.
fn bind_even_if_unassigned(
    address: SocketAddr,
    udp_count: usize,
    tcp_count: usize,
    options: BindOptions,
) -> io::Result<BoundSockets> {
    match listen::bind_with_retries(address, udp_count, tcp_count, options) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => listen::bind_with_retries(
            address,
            udp_count,
            tcp_count,
            BindOptions { is_nonlocal: true, ..options },
        ),
        result => result,
    }
}

/// Distributes `sockets` among `count` threads. Returns one descriptor for each thread, and the sockets that
/// are left over. If there are fewer sockets than threads, several threads share one.
fn assign_to_threads<S: From<Socket>>(
    mut sockets: Vec<Socket>,
    count: usize,
) -> io::Result<(Vec<S>, Vec<S>)> {
    let surplus = sockets.split_off(count.min(sockets.len()));
    let shared = sockets.iter().cycle().take(count - sockets.len()).map(Socket::try_clone);
    let shared = shared.collect::<io::Result<Vec<Socket>>>()?;
    Ok((sockets.into_iter().chain(shared).map(S::from).collect(), surplus.into_iter().map(S::from).collect()))
}

fn read_socket_id(socket: &Socket) -> io::Result<SocketId> {
    Ok(SocketId(File::from(OwnedFd::from(socket.try_clone()?)).metadata()?.ino()))
}

/// Returns the addresses of the sockets in `entries`, sorted and without duplicates.
fn collect_addresses<'e>(entries: impl Iterator<Item = &'e PoolEntry>) -> Vec<SocketAddr> {
    let mut addresses: Vec<SocketAddr> = entries.map(|entry| entry.address).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a pool that has inherited one UDP socket on a free port of `ip`, and that socket.
    fn inherit_udp_socket(ip: [u8; 4]) -> (SocketPool, UdpSocket) {
        let socket = listen::bind_listeners((ip, 0).into(), 1, 0).unwrap().udp.remove(0);
        let pool = SocketPool::default();
        // systemd passes a socket twice if a socket unit and the store both hold it.
        for _ in 0..2 {
            pool.adopt(socket.try_clone().unwrap().into()).unwrap();
        }
        (pool, socket)
    }

    #[test]
    fn an_inherited_socket_is_used_once_and_more_threads_get_new_ones() {
        let (pool, inherited) = inherit_udp_socket([127, 0, 0, 1]);
        let address = inherited.local_addr().unwrap();
        let bound = pool.bind(address, 3, 0).unwrap();
        assert_eq!((bound.udp.len(), bound.distinct_udp, bound.surplus_udp.len()), (3, 3, 0));
        assert_eq!(pool.list_in_use().unwrap()[0].0, read_socket_id(&inherited.into()).unwrap());
        assert_eq!(pool.bind(address, 1, 0).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn fewer_threads_leave_surplus_sockets_that_are_not_passed_on() {
        let pool = SocketPool::default();
        let address = pool.bind(([127, 0, 0, 1], 0).into(), 3, 0).unwrap().address;
        pool.release_all();
        let bound = pool.bind(address, 1, 0).unwrap();
        assert_eq!((bound.udp.len(), bound.surplus_udp.len()), (1, 2));
        assert!(pool.close_unused().is_empty(), "the address is still in use");
        assert_eq!((pool.list_in_use().unwrap().len(), pool.closed_sockets().len()), (1, 2));
    }

    #[test]
    fn an_inherited_wildcard_does_not_block_a_specific_address() {
        let (pool, inherited) = inherit_udp_socket([0, 0, 0, 0]);
        let wildcard = inherited.local_addr().unwrap();
        let specific = SocketAddr::from(([127, 0, 0, 1], wildcard.port()));
        pool.bind(specific, 2, 0).unwrap();
        assert_eq!(pool.close_unused(), [wildcard]);
        assert_eq!(pool.addresses_in_use(), [specific]);
    }

    #[test]
    fn threads_share_sockets_that_cannot_be_added_to() {
        let (_, socket) = inherit_udp_socket([127, 0, 0, 1]);
        let address = socket.local_addr().unwrap();
        let (shared, surplus) = assign_to_threads::<UdpSocket>(vec![socket.into()], 3).unwrap();
        assert_eq!(
            shared.iter().map(|socket| socket.local_addr().unwrap()).collect::<Vec<_>>(),
            [address; 3]
        );
        assert!(surplus.is_empty());
    }
}
