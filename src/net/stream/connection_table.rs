//! Tracks a thread's connections by client and idle time, and chooses which one to evict at the connection
//! limit.

use std::cell::{Cell, RefCell};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use super::{ConnectionCounters, ConnectionEvent, ConnectionLimits};
use steerdns_core::base::metrics::Counter;

/// The length of the IPv6 prefix that identifies a client: the usual size of a site (RFC 6177).
const CLIENT_PREFIX_LEN: u32 = 56;

/// The connections of one thread. Adding one stays fast however many there are.
#[derive(Debug, Default)]
pub(super) struct ConnectionTable {
    next_id: u64,
    entries: HashMap<u64, ConnectionEntry>,
    by_client: HashMap<u128, HashSet<u64>>,
    /// All connections, ordered by their last indexed activity; see [`ConnectionEntry::indexed_at`].
    by_activity: BTreeSet<(Instant, u64)>,
}

#[derive(Debug)]
struct ConnectionEntry {
    client: u128,
    last_active: Rc<Cell<Instant>>,
    /// The time under which [`ConnectionTable::by_activity`] lists the connection. It may have been active
    /// since.
    indexed_at: Instant,
    task: JoinHandle<()>,
}

/// A connection's slot in the table, freed when dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    /// When a query was last answered or deferred, or a transfer message was last written. Initially, when
    /// the connection was opened.
    pub(super) last_active: Rc<Cell<Instant>>,
    id: u64,
    table: Rc<RefCell<ConnectionTable>>,
    counters: Arc<ConnectionCounters>,
}

impl ConnectionTable {
    /// Removes the connection that must be evicted before a new one from `peer` is admitted, if any, and
    /// returns its task. That is the client's longest-idle connection if the client is at its limit, or the
    /// longest-idle overall if the table is full.
    pub(super) fn evict_to_admit(
        &mut self,
        peer: IpAddr,
        limits: &ConnectionLimits,
    ) -> Option<JoinHandle<()>> {
        let key = client_key(peer);
        let client_count = self.by_client.get(&key).map_or(0, HashSet::len);
        if client_count >= limits.max_per_client && client_count < self.entries.len() {
            let last_active = |id: &u64| self.entries.get(id).map(|entry| entry.last_active.get());
            let idlest = self.by_client.get(&key)?.iter().copied().min_by_key(last_active)?;
            self.remove(idlest)
        } else if client_count >= limits.max_per_client || self.entries.len() >= limits.max_connections {
            self.remove_longest_idle()
        } else {
            None
        }
    }

    /// Removes the connection that has been idle longest, and returns its task.
    pub(super) fn remove_longest_idle(&mut self) -> Option<JoinHandle<()>> {
        loop {
            let (indexed_at, id) = self.by_activity.pop_first()?;
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            entry.indexed_at = entry.last_active.get();
            self.by_activity.insert((entry.indexed_at, id));
            if entry.indexed_at == indexed_at {
                return self.remove(id);
            }
        }
    }

    pub(super) fn take_all_tasks(&mut self) -> Vec<JoinHandle<()>> {
        (self.by_client, self.by_activity) = Default::default();
        self.entries.drain().map(|(_, entry)| entry.task).collect()
    }

    fn insert(&mut self, id: u64, entry: ConnectionEntry) {
        self.by_client.entry(entry.client).or_default().insert(id);
        self.by_activity.insert((entry.indexed_at, id));
        self.entries.insert(id, entry);
    }

    fn remove(&mut self, id: u64) -> Option<JoinHandle<()>> {
        let entry = self.entries.remove(&id)?;
        self.by_activity.remove(&(entry.indexed_at, id));
        if let Entry::Occupied(mut client_ids) = self.by_client.entry(entry.client) {
            client_ids.get_mut().remove(&id);
            if client_ids.get().is_empty() {
                client_ids.remove();
            }
        }
        Some(entry.task)
    }
}

/// Registers a connection from `peer`, and spawns on this thread the future that `run` returns for its slot.
pub(super) fn spawn_connection<F>(
    shared_table: &Rc<RefCell<ConnectionTable>>,
    peer: IpAddr,
    now: Instant,
    counters: &Arc<ConnectionCounters>,
    run: impl FnOnce(ConnectionSlot) -> F,
) where
    F: Future<Output = ()> + 'static,
{
    let last_active = Rc::new(Cell::new(now));
    let mut table = shared_table.borrow_mut();
    let id = table.next_id;
    table.next_id += 1;
    counters.events[ConnectionEvent::Accepted].increment();
    let slot = ConnectionSlot {
        last_active: Rc::clone(&last_active),
        id,
        table: Rc::clone(shared_table),
        counters: Arc::clone(counters),
    };
    let task = spawn_local(run(slot));
    table.insert(id, ConnectionEntry { client: client_key(peer), indexed_at: now, last_active, task });
}

impl ConnectionSlot {
    pub(super) fn event_counters(&self) -> &[Counter; ConnectionEvent::LEN] {
        &self.counters.events
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.table.borrow_mut().remove(self.id);
        self.counters.closed.increment();
    }
}

/// Returns the key for per-client limits: the IPv4 address, or the IPv6 /56.
pub(crate) fn client_key(peer: IpAddr) -> u128 {
    match peer {
        IpAddr::V4(peer) => peer.to_ipv6_mapped().to_bits(),
        IpAddr::V6(peer) => peer.to_bits() >> (128 - CLIENT_PREFIX_LEN) << (128 - CLIENT_PREFIX_LEN),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The evicted connection must always match the result of a linear search.
    #[tokio::test]
    async fn longest_idle_connection_is_evicted_despite_intervening_activity() {
        let mut table = ConnectionTable::default();
        let start = crate::stream::monotonic_now();
        let after_secs = |s: u64| start + Duration::from_secs(s);
        let peer_ip = |number: u64| IpAddr::from([192, 0, 2, (number % 7) as u8]);
        let last_active: Vec<_> = (0..100).map(|number| Rc::new(Cell::new(after_secs(number)))).collect();
        for (id, last_active) in (0..).zip(&last_active) {
            let task = tokio::spawn(std::future::pending());
            let entry = ConnectionEntry {
                client: client_key(peer_ip(id)),
                indexed_at: last_active.get(),
                last_active: Rc::clone(last_active),
                task,
            };
            table.insert(id, entry);
        }
        (0..100).filter(|id| id % 3 == 0).for_each(|id| last_active[id].set(after_secs(1000 - id as u64)));
        let limits =
            ConnectionLimits { max_per_client: 14, max_connections: 100, ..ConnectionLimits::default() };
        let mut remaining: Vec<usize> = (0..100).collect();
        for round in 0..60 {
            let peer = peer_ip(round);
            let client_count = remaining.iter().filter(|id| peer_ip(**id as u64) == peer).count();
            let is_candidate =
                |id: &&usize| client_count < limits.max_per_client || peer_ip(**id as u64) == peer;
            let idlest =
                remaining.iter().filter(is_candidate).min_by_key(|id| last_active[**id].get()).copied();
            let is_full = client_count >= limits.max_per_client || remaining.len() >= limits.max_connections;
            let task =
                if is_full { table.evict_to_admit(peer, &limits) } else { table.remove_longest_idle() };
            assert!(task.is_some());
            let evicted = if is_full {
                idlest
            } else {
                remaining.iter().min_by_key(|id| last_active[**id].get()).copied()
            };
            remaining.retain(|id| Some(*id) != evicted);
            let mut actual: Vec<usize> = table.entries.keys().map(|id| *id as usize).collect();
            actual.sort_unstable();
            assert_eq!(actual, remaining, "round {round}");
        }
        table.take_all_tasks();
        assert!(table.remove_longest_idle().is_none() && table.by_client.is_empty());
    }

    fn is_same_client(a: &str, b: &str) -> bool {
        client_key(a.parse().unwrap()) == client_key(b.parse().unwrap())
    }

    #[test]
    fn a_client_is_an_ipv4_address_or_an_ipv6_56() {
        assert!(!is_same_client("192.0.2.1", "192.0.2.2"));
        assert!(is_same_client("2001:db8:0:1::1", "2001:db8:0:ff::2"));
        assert!(!is_same_client("2001:db8:0:1::1", "2001:db8:0:100::1"));
        assert!(!is_same_client("0.0.0.0", "::"));
    }
}
