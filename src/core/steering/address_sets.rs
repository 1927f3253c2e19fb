//! Stores each pool's address sets in wire format, ready to be copied into answers.

use std::net::IpAddr;
use std::time::Instant;

use crate::steering::node_assignment::{SlotTable, member_indices};

/// A pool's addresses for each slot, in wire format.
#[derive(Clone, Debug)]
pub struct SlotAddressSets {
    set_indices: [u8; 64],
    sets: Box<[AddressSetSpan]>,
    bytes: Box<[u8]>,
}

/// The position of one address set within the shared bytes.
#[derive(Clone, Copy, Debug)]
struct AddressSetSpan {
    offset: u32,
    len: u16,
    verdict_due: Option<Instant>,
}

/// The addresses of an answer.
#[derive(Clone, Copy, Debug)]
pub struct AddressSet<'s> {
    bytes: &'s [u8],
    verdict_due: Option<Instant>,
}

impl<'s> AddressSet<'s> {
    /// Creates a set from concatenated wire-format addresses. If any of them is suspect (failing probes, but
    /// not yet declared down), `verdict_due` is the earliest time at which such an address's health will be
    /// decided.
    pub(crate) fn new(bytes: &'s [u8], verdict_due: Option<Instant>) -> AddressSet<'s> {
        AddressSet { bytes, verdict_due }
    }

    /// Returns the concatenated addresses.
    #[inline]
    pub fn as_bytes(&self) -> &'s [u8] {
        self.bytes
    }

    /// Returns the total length of the addresses in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether `address`, which must be of the same family, is in the set.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(v4) => self.bytes.chunks_exact(4).any(|entry| entry == v4.octets()),
            IpAddr::V6(v6) => self.bytes.chunks_exact(16).any(|entry| entry == v6.octets()),
        }
    }

    /// Returns the TTL for these addresses. That is `ttl_secs`, but while an address is suspect (failing
    /// probes, but not yet declared down), at most the time until its health will be decided, in whole
    /// seconds and at least 1.
    #[inline]
    pub(crate) fn effective_ttl_secs(&self, ttl_secs: u32, now: Instant) -> u32 {
        cap_ttl(self.verdict_due, ttl_secs, now)
    }
}

/// Caps `ttl_secs` at the time until `verdict_due`, when a failing address in the answer will be declared up
/// or down. The cap is in whole seconds and at least 1; `None` means no cap.
#[inline]
fn cap_ttl(verdict_due: Option<Instant>, ttl_secs: u32, now: Instant) -> u32 {
    match verdict_due {
        None => ttl_secs,
        Some(verdict_due) => {
            (verdict_due.saturating_duration_since(now).as_secs() as u32).clamp(1, ttl_secs.max(1))
        }
    }
}

impl SlotAddressSets {
    /// Converts to wire format the addresses that `table` selects for each slot (one of 64 equal shares of
    /// the clients). `addresses` are the cluster's addresses by index; empty if clients reach the cluster by
    /// name. `verdict_due` returns when a suspect address will be declared up or down.
    pub(crate) fn new(
        table: &SlotTable,
        addresses: &[IpAddr],
        verdict_due: impl Fn(usize) -> Option<Instant>,
    ) -> SlotAddressSets {
        let mut bytes = Vec::new();
        let mut sets = Vec::with_capacity(table.sets.len());
        for &set in &table.sets {
            let offset = bytes.len() as u32;
            let mut earliest_due = None;
            for member in member_indices(set).map(usize::from) {
                match addresses.get(member) {
                    Some(IpAddr::V4(v4)) => bytes.extend(v4.octets()),
                    Some(IpAddr::V6(v6)) => bytes.extend(v6.octets()),
                    None => {}
                }
                earliest_due = [earliest_due, verdict_due(member)].into_iter().flatten().min();
            }
            sets.push(AddressSetSpan {
                offset,
                len: (bytes.len() as u32 - offset) as u16,
                verdict_due: earliest_due,
            });
        }
        SlotAddressSets { set_indices: table.set_indices, sets: sets.into(), bytes: bytes.into() }
    }

    /// Returns whether `address` is in the answer for any clients.
    pub fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(v4) => self.contains_bytes(&v4.octets()),
            IpAddr::V6(v6) => self.contains_bytes(&v6.octets()),
        }
    }

    /// Returns whether this address, given in wire format, is in the answer for any clients.
    pub(crate) fn contains_bytes(&self, address: &[u8]) -> bool {
        let set_bytes = |set: &AddressSetSpan| &self.bytes[set.offset as usize..][..usize::from(set.len)];
        self.sets.iter().any(|set| set_bytes(set).chunks_exact(address.len()).any(|entry| entry == address))
    }

    /// Returns each address set that some clients get as their answer, as concatenated wire-format addresses.
    pub fn iter_sets(&self) -> impl Iterator<Item = &[u8]> {
        self.sets.iter().map(|set| &self.bytes[set.offset as usize..][..usize::from(set.len)])
    }

    /// Returns the addresses in the answer for `slot` (one of 64 equal shares of the clients).
    #[inline]
    pub(crate) fn get(&self, slot: u8) -> AddressSet<'_> {
        let set = self.sets[usize::from(self.set_indices[usize::from(slot & 63)])];
        let bytes = &self.bytes[set.offset as usize..][..usize::from(set.len)];
        AddressSet { bytes, verdict_due: set.verdict_due }
    }
}
