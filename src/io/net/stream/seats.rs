//! The connections of a thread: who has them, how long they have been idle, and which one ends when all seats are taken.

use std::cell::{Cell, RefCell};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use super::{ConnectionCount, Counts, Limits};
use crate::base::metrics::Counter;

/// The bits of an IPv6 address that identify a client: the usual prefix of a site (RFC 6177).
const CLIENT_BITS: u32 = 56;

/// The connections of one thread. Seating one takes no longer where there are many.
#[derive(Debug, Default)]
pub(super) struct Seats {
    next: u64,
    taken: HashMap<u64, Taken>,
    of_clients: HashMap<u128, HashSet<u64>>,
    /// All connections, by their last activity as far as it was noted: see [`Taken::noted`].
    idle: BTreeSet<(Instant, u64)>,
}

#[derive(Debug)]
struct Taken {
    client: u128,
    active: Rc<Cell<Instant>>,
    /// The time by which [`Seats::idle`] has the connection; it may have been active since.
    noted: Instant,
    task: JoinHandle<()>,
}

/// The seat of a connection, freed when dropped.
#[derive(Debug)]
pub(super) struct Seat {
    /// When the last query was answered or went to the cold lane, or the last message of a transfer was written; before that,
    /// when the connection began.
    pub(super) active: Rc<Cell<Instant>>,
    id: u64,
    seats: Rc<RefCell<Seats>>,
    counts: Arc<Counts>,
}

impl Seats {
    /// Removes the connection that must end before another one of `peer` is seated: the client's idlest one if it has reached
    /// its limit, else the idlest of all if there are too many.
    pub(super) fn in_the_way(&mut self, peer: IpAddr, limits: &Limits) -> Option<JoinHandle<()>> {
        let same = client(peer);
        let of_same = self.of_clients.get(&same).map_or(0, HashSet::len);
        if of_same >= limits.per_client && of_same < self.taken.len() {
            let active = |id: &u64| self.taken.get(id).map(|taken| taken.active.get());
            let idlest = self.of_clients.get(&same)?.iter().copied().min_by_key(active)?;
            self.remove(idlest)
        } else if of_same >= limits.per_client || self.taken.len() >= limits.connections {
            self.idlest()
        } else {
            None
        }
    }

    /// Removes the idlest connection.
    pub(super) fn idlest(&mut self) -> Option<JoinHandle<()>> {
        loop {
            let (noted, id) = self.idle.pop_first()?;
            let Some(taken) = self.taken.get_mut(&id) else { continue };
            taken.noted = taken.active.get();
            self.idle.insert((taken.noted, id));
            if taken.noted == noted {
                return self.remove(id);
            }
        }
    }

    /// Removes all connections.
    pub(super) fn all(&mut self) -> Vec<JoinHandle<()>> {
        (self.of_clients, self.idle) = Default::default();
        self.taken.drain().map(|(_, taken)| taken.task).collect()
    }

    fn add(&mut self, id: u64, taken: Taken) {
        self.of_clients.entry(taken.client).or_default().insert(id);
        self.idle.insert((taken.noted, id));
        self.taken.insert(id, taken);
    }

    fn remove(&mut self, id: u64) -> Option<JoinHandle<()>> {
        let taken = self.taken.remove(&id)?;
        self.idle.remove(&(taken.noted, id));
        if let Entry::Occupied(mut of_client) = self.of_clients.entry(taken.client) {
            of_client.get_mut().remove(&id);
            if of_client.get().is_empty() {
                of_client.remove();
            }
        }
        Some(taken.task)
    }
}

/// Runs a connection of `peer` in a new seat.
pub(super) fn seat<F>(
    seats: &Rc<RefCell<Seats>>,
    peer: IpAddr,
    now: Instant,
    counts: &Arc<Counts>,
    run: impl FnOnce(Seat) -> F,
) where
    F: Future<Output = ()> + 'static,
{
    let active = Rc::new(Cell::new(now));
    let mut table = seats.borrow_mut();
    let id = table.next;
    table.next += 1;
    counts.events[ConnectionCount::Accepted].increment();
    let seat = Seat { active: Rc::clone(&active), id, seats: Rc::clone(seats), counts: Arc::clone(counts) };
    let task = spawn_local(run(seat));
    table.add(id, Taken { client: client(peer), noted: now, active, task });
}

impl Seat {
    /// The counters of the connection's thread.
    pub(super) fn counts(&self) -> &[Counter; ConnectionCount::LEN] {
        &self.counts.events
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.borrow_mut().remove(self.id);
        self.counts.ended.increment();
    }
}

/// A number that identifies the client of an address.
pub(in crate::io::net) fn client(peer: IpAddr) -> u128 {
    match peer {
        IpAddr::V4(peer) => peer.to_ipv6_mapped().to_bits(),
        IpAddr::V6(peer) => peer.to_bits() >> (128 - CLIENT_BITS) << (128 - CLIENT_BITS),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Each time, the connection must end that a plain search through all of them finds.
    #[tokio::test]
    async fn the_idlest_connection_ends_whoever_was_active_meanwhile() {
        let (mut seats, begun) = (Seats::default(), crate::io::net::stream::now());
        let at = |s: u64| begun + Duration::from_secs(s);
        let own = |number: u64| IpAddr::from([192, 0, 2, (number % 7) as u8]);
        let active: Vec<_> = (0..100).map(|number| Rc::new(Cell::new(at(number)))).collect();
        for (id, active) in (0..).zip(&active) {
            let task = tokio::spawn(std::future::pending());
            let taken =
                Taken { client: client(own(id)), noted: active.get(), active: Rc::clone(active), task };
            seats.add(id, taken);
        }
        (0..100).filter(|id| id % 3 == 0).for_each(|id| active[id].set(at(1000 - id as u64)));
        let limits = Limits { per_client: 14, connections: 100, ..Limits::default() };
        let mut left: Vec<usize> = (0..100).collect();
        for turn in 0..60 {
            let peer = own(turn);
            let of_same = left.iter().filter(|id| own(**id as u64) == peer).count();
            let among = |id: &&usize| of_same < limits.per_client || own(**id as u64) == peer;
            let idlest = left.iter().filter(among).min_by_key(|id| active[**id].get()).copied();
            let is_full = of_same >= limits.per_client || left.len() >= limits.connections;
            let task = if is_full { seats.in_the_way(peer, &limits) } else { seats.idlest() };
            assert!(task.is_some());
            let gone =
                if is_full { idlest } else { left.iter().min_by_key(|id| active[**id].get()).copied() };
            left.retain(|id| Some(*id) != gone);
            let mut known: Vec<usize> = seats.taken.keys().map(|id| *id as usize).collect();
            known.sort_unstable();
            assert_eq!(known, left, "turn {turn}");
        }
        seats.all();
        assert!(seats.idlest().is_none() && seats.of_clients.is_empty());
    }

    fn is_one_client(a: &str, b: &str) -> bool {
        client(a.parse().unwrap()) == client(b.parse().unwrap())
    }

    #[test]
    fn a_client_is_an_ipv4_address_or_an_ipv6_56() {
        assert!(!is_one_client("192.0.2.1", "192.0.2.2"));
        assert!(is_one_client("2001:db8:0:1::1", "2001:db8:0:ff::2"));
        assert!(!is_one_client("2001:db8:0:1::1", "2001:db8:0:100::1"));
        assert!(!is_one_client("0.0.0.0", "::"));
    }
}
