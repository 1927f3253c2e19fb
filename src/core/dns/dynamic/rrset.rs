//! The replicated entries of one writer's RRset, and the rules that resolve them into the RRset that is
//! served.
//!
//! | concurrent changes | result |
//! | --- | --- |
//! | an RRset is replaced on two nameservers | the records from both updates |
//! | a record is deleted on one nameserver and added again on another | the record remains |
//! | a CNAME is replaced on two nameservers | exactly one CNAME remains |
//! | the updates set different TTLs | that of the nameserver that changed the RRset more often, or else the lower one |
//! | a CNAME conflicts with other records | the other records are served |
//! | steered addresses conflict with ordinary addresses | the steered addresses are served |

use std::cmp::Reverse;
use std::sync::Arc;

use dson::sentinel::DummySentinel;
use dson::{DotChange, DotFun, DotStoreJoin};

use super::dots::{CausalContext, Dot};
use super::rrset_write::{ChangeAuthor, RRSET_BYTES_MAX, RrsetWrite};
use crate::dns::wire::rdata::is_same_rdata;
use crate::dns::zone::record::rtype;

/// The maximum size of a merged RRset in a message, in bytes. Concurrent additions may exceed the limits of
/// an UPDATE, but the response must still fit. Excess records stay stored and are served once there is space.
const MERGED_BYTES_MAX: usize = 2 * RRSET_BYTES_MAX;
/// The size of a record in a message, excluding its RDATA and assuming a compressed owner.
const RECORD_OVERHEAD: usize = 12;

/// The replicated value that a dot identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RrsetEntry {
    /// The records, their TTL and their author.
    pub write: Arc<RrsetWrite>,
    /// How the entry merges with others.
    pub kind: RrsetEntryKind,
}

/// How an entry merges with the others of its RRset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RrsetEntryKind {
    /// One record, which stays until a deletion that has observed it. Without RDATA, it preserves the TTL
    /// after a partial deletion.
    Record {
        /// A logical clock, greater than that of every entry of the RRset that the addition had observed.
        version: u64,
    },
    /// The remaining records, possibly none, of an entire RRset that was written under legacy rules.
    ///
    /// Servers import the same legacy write independently under different dots, so it cannot be deleted by
    /// its dot. Instead, the latest origin supersedes the others, and entries with the same origin are
    /// intersected.
    Legacy {
        /// The author of the legacy write; only its clock and server matter.
        origin: Arc<ChangeAuthor>,
    },
}

impl RrsetEntry {
    pub(crate) fn from_legacy_write(write: Arc<RrsetWrite>) -> RrsetEntry {
        RrsetEntry { kind: RrsetEntryKind::Legacy { origin: Arc::clone(&write.author) }, write }
    }

    /// Returns the entry's logical clock, or 0 for a legacy entry.
    pub(crate) fn version(&self) -> u64 {
        match self.kind {
            RrsetEntryKind::Record { version } => version,
            RrsetEntryKind::Legacy { .. } => 0,
        }
    }

    pub(crate) fn legacy_origin(&self) -> Option<&Arc<ChangeAuthor>> {
        match &self.kind {
            RrsetEntryKind::Record { .. } => None,
            RrsetEntryKind::Legacy { origin } => Some(origin),
        }
    }
}

/// The replicated entries of one RRset.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicatedRrset {
    entries: DotFun<RrsetEntry>,
}

impl ReplicatedRrset {
    /// Includes legacy entries.
    pub(super) fn entries(&self) -> impl Iterator<Item = (Dot, &RrsetEntry)> {
        self.entries.iter()
    }

    pub(super) fn get(&self, dot: Dot) -> Option<&RrsetEntry> {
        self.entries.get(&dot)
    }

    /// Adds the entries of `added` whose dots are not in `seen`, removes those in `deleted`, and drops
    /// superseded legacy entries. Returns the removed dots.
    pub(super) fn join(
        &mut self,
        seen: &CausalContext,
        added: DotFun<RrsetEntry>,
        deleted: &CausalContext,
    ) -> Vec<Dot> {
        let mut removed = Vec::new();
        let mut track = |change| {
            if let DotChange::Remove(dot) = change {
                removed.push(dot);
            }
        };
        let current = std::mem::take(&mut self.entries);
        let Ok(joined) = DotFun::join((current, seen), (added, deleted), &mut track, &mut DummySentinel);
        self.entries = joined;
        let is_superseded = |old: &(Dot, &RrsetEntry)| self.legacy_entries().any(|new| supersedes(new, *old));
        let superseded: Vec<Dot> = self.legacy_entries().filter(is_superseded).map(|(dot, _)| dot).collect();
        self.entries.retain(|dot, _| !superseded.contains(dot));
        removed.extend(superseded);
        removed
    }

    pub(super) fn legacy_entries(&self) -> impl Iterator<Item = (Dot, &RrsetEntry)> {
        self.entries().filter(|(_, entry)| entry.legacy_origin().is_some())
    }

    /// A record of a legacy entry counts as deleted if another legacy entry lacks it.
    pub(super) fn live_records<'s>(&'s self, entry: &'s RrsetEntry) -> impl Iterator<Item = &'s [u8]> {
        let is_live = |rdata: &&_| {
            entry.legacy_origin().is_none()
                || self.legacy_entries().all(|(_, other)| other.write.rdatas.contains(rdata))
        };
        entry.write.rdatas.iter().filter(is_live).map(|rdata| &**rdata)
    }

    /// Merges the entries into the RRset to serve, or returns `None` if there are none.
    ///
    /// The result contains the records of all entries but at most one CNAME, chosen by highest version and
    /// then highest dot. Its TTL comes from the highest version; if concurrent changes disagree, the lowest
    /// TTL wins.
    pub(super) fn resolve(&self) -> Option<Arc<RrsetWrite>> {
        let (_, latest) = self.entries().max_by_key(|(_, entry)| entry.write.rank())?;
        if self.entries.len() == 1 {
            return Some(Arc::clone(&latest.write));
        }

        let rtype = latest.write.key.rtype;
        let mut entries: Vec<(Dot, &RrsetEntry)> = self.entries().collect();
        entries.sort_by_key(|(dot, entry)| (entry.version(), *dot));
        if rtype == rtype::CNAME {
            entries.reverse();
        }

        let mut rdatas = Vec::<Box<[u8]>>::new();
        let mut bytes = 0;
        for rdata in entries.iter().flat_map(|(_, entry)| self.live_records(entry)) {
            let is_full = bytes + rdata.len() + RECORD_OVERHEAD > MERGED_BYTES_MAX
                || rtype == rtype::CNAME && !rdatas.is_empty();
            if !is_full && !rdatas.iter().any(|existing| is_same_rdata(rtype, existing, rdata)) {
                bytes += rdata.len() + RECORD_OVERHEAD;
                rdatas.push(rdata.into());
            }
        }
        rdatas.sort_unstable();

        let live = || {
            let all = entries.iter().map(|(_, entry)| *entry);
            all.filter(|entry| entry.legacy_origin().is_none() || self.live_records(entry).next().is_some())
        };
        let newest = live().max_by_key(|entry| (entry.version(), Reverse(entry.write.ttl_secs)));
        let lease = live().filter_map(|entry| entry.write.lease.as_ref()).max_by_key(|lease| lease.until_ms);
        Some(Arc::new(RrsetWrite {
            key: latest.write.key.clone(),
            ttl_secs: newest.map_or(0, |entry| entry.write.ttl_secs),
            rdatas,
            lease: lease.cloned(),
            author: Arc::clone(&latest.write.author),
        }))
    }
}

/// Returns whether the first legacy entry stems from a later write, or from the same write with a subset of
/// its records. This is a strict partial order, so all servers keep the same entries.
fn supersedes((new_dot, new): (Dot, &RrsetEntry), (old_dot, old): (Dot, &RrsetEntry)) -> bool {
    let [new_rank, old_rank] =
        [new, old].map(|entry| entry.legacy_origin().map(|author| (author.clock, &*author.server)));
    if new_rank != old_rank {
        return new_rank > old_rank;
    }
    let new = &new.write;
    let old = &old.write;
    (Reverse(new.rdatas.len()), new.rank(), new_dot) > (Reverse(old.rdatas.len()), old.rank(), old_dot)
        && new.rdatas.iter().all(|rdata| old.rdatas.contains(rdata))
}
