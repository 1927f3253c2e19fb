//! Stores each pool's address sets in wire format, ready to be copied into answers.

use std::net::IpAddr;
use std::time::Instant;

use crate::steering::node_assignment::SlotTable;
use crate::steering::slots::SLOTS;
use crate::steering::ttl_cap::{TtlCap, TtlReason};
use crate::topology::member_set::MemberSet;

/// A pool's addresses for each node slot, in wire format.
#[derive(Clone, Debug)]
pub struct SlotAddressSets {
    /// See [`SlotTable::set_indices`].
    set_indices: Box<[u16]>,
    sets: Box<[AddressSetSpan]>,
    bytes: Box<[u8]>,
}

/// The position of one address set within the shared bytes.
#[derive(Clone, Debug)]
struct AddressSetSpan {
    offset: u32,
    len: u16,
    /// Boxed, so that a query for a set without a cap reads only a null pointer.
    ttl_cap: Option<Box<TtlCap>>,
}

/// The addresses of an answer.
#[derive(Clone, Copy, Debug)]
pub struct AddressSet<'s> {
    bytes: &'s [u8],
    ttl_cap: Option<&'s TtlCap>,
}

impl<'s> AddressSet<'s> {
    pub(crate) fn new(bytes: &'s [u8], ttl_cap: Option<&'s TtlCap>) -> AddressSet<'s> {
        AddressSet { bytes, ttl_cap }
    }

    #[inline]
    pub fn as_bytes(&self) -> &'s [u8] {
        self.bytes
    }

    /// Returns other addresses with the TTL of this set.
    pub(crate) fn with_bytes(self, bytes: &'s [u8]) -> AddressSet<'s> {
        AddressSet { bytes, ..self }
    }

    /// Returns the total length of the addresses in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether `address`, which must be of the same family, is in the set.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(v4) => self.bytes.as_chunks().0.contains(&v4.octets()),
            IpAddr::V6(v6) => self.bytes.as_chunks().0.contains(&v6.octets()),
        }
    }

    /// Returns the service's `ttl_secs`, or less if the [`TtlCap`] requires it.
    #[inline]
    pub(crate) fn effective_ttl_secs(&self, ttl_secs: u32, now: Instant) -> u32 {
        self.ttl_with_reason(ttl_secs, now).0
    }

    /// Returns the TTL for these addresses and, if it is lower than the service's `ttl_secs`, the reason.
    #[inline]
    pub(crate) fn ttl_with_reason(&self, ttl_secs: u32, now: Instant) -> (u32, Option<TtlReason>) {
        match self.ttl_cap {
            None => (ttl_secs, None),
            Some(cap) => cap.limit_ttl(ttl_secs, now),
        }
    }
}

impl SlotAddressSets {
    /// `addresses` are the cluster's addresses by index; empty if clients reach it by name. `ttl_cap` returns
    /// the cap of a set.
    pub(crate) fn new(
        table: &SlotTable,
        addresses: &[IpAddr],
        ttl_cap: impl Fn(MemberSet) -> Option<TtlCap>,
    ) -> SlotAddressSets {
        let mut bytes = Vec::new();
        let mut sets = Vec::with_capacity(table.sets.len());
        for &set in &table.sets {
            let offset = bytes.len() as u32;
            for member in set.iter() {
                match addresses.get(member) {
                    Some(IpAddr::V4(v4)) => bytes.extend(v4.octets()),
                    Some(IpAddr::V6(v6)) => bytes.extend(v6.octets()),
                    None => {}
                }
            }
            sets.push(AddressSetSpan {
                offset,
                len: (bytes.len() as u32 - offset) as u16,
                ttl_cap: ttl_cap(set).map(Box::new),
            });
        }
        SlotAddressSets { set_indices: table.set_indices.clone(), sets: sets.into(), bytes: bytes.into() }
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(v4) => self.contains_bytes(&v4.octets()),
            IpAddr::V6(v6) => self.contains_bytes(&v6.octets()),
        }
    }

    pub(crate) fn contains_bytes(&self, address: &[u8]) -> bool {
        let set_bytes = |set: &AddressSetSpan| &self.bytes[set.offset as usize..][..usize::from(set.len)];
        self.sets.iter().any(|set| set_bytes(set).chunks_exact(address.len()).any(|entry| entry == address))
    }

    /// Returns each address set that some clients get, as concatenated wire-format addresses.
    pub fn iter_sets(&self) -> impl Iterator<Item = &[u8]> {
        self.sets.iter().map(|set| &self.bytes[set.offset as usize..][..usize::from(set.len)])
    }

    /// Returns each address set with its share of the clients, given the share of each slot. The node slots
    /// of a slot count equally.
    pub(crate) fn iter_shares(
        &self,
        slot_shares: [f64; SLOTS as usize],
    ) -> impl Iterator<Item = (&[u8], f64)> {
        let mut shares = vec![0.0; self.sets.len()];
        let parts = (self.set_indices.len() / slot_shares.len()) as f64;
        for (index, share) in self.set_indices.iter().zip(slot_shares.iter().cycle()) {
            shares[usize::from(*index)] += share / parts;
        }
        if let [only] = &mut shares[..] {
            *only = slot_shares.iter().sum();
        }
        self.iter_sets().zip(shares)
    }

    /// Reads the start of each table into the CPU cache, which covers all of a small cluster's addresses. The
    /// result only keeps the compiler from optimizing the reads away.
    #[inline]
    pub(crate) fn prefetch(&self) -> u8 {
        let first_len = self.sets.first().map_or(0, |set| set.len as u8);
        self.set_indices.first().map_or(0, |index| *index as u8)
            ^ first_len
            ^ self.bytes.first().unwrap_or(&0)
    }

    #[inline]
    pub(crate) fn get(&self, node_slot: u16) -> AddressSet<'_> {
        let index = self.set_indices.get(usize::from(node_slot) & self.set_indices.len().wrapping_sub(1));
        let set = &self.sets[index.map_or(0, |index| usize::from(*index))];
        let bytes = &self.bytes[set.offset as usize..][..usize::from(set.len)];
        AddressSet { bytes, ttl_cap: set.ttl_cap.as_deref() }
    }
}
