//! The replicated entries of one writer's RRset, and the rules that turn them into the RRset that is served.

use std::cmp::Reverse;
use std::sync::Arc;

use dson::sentinel::DummySentinel;
use dson::{DotChange, DotFun, DotStoreJoin};

use super::dots::{CausalContext, Dot};
use super::write::{Authorship, SET_OCTETS_MAX, Write};
use crate::dns::wire::rdata::is_same;
use crate::dns::zone::record::rtype;

/// The most bytes that a merged RRset takes in a message. Concurrent additions may exceed the limits of an UPDATE, but a response must
/// still fit. The excess stays stored, and is served once there is room.
const MERGED_BYTES_MAX: usize = 2 * SET_OCTETS_MAX;
/// The bytes of a record in a message besides its RDATA, with a compressed owner.
const RECORD_OVERHEAD: usize = 12;

/// What a dot stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetEntry {
    /// The records, their TTL and their author.
    pub write: Arc<Write>,
    /// How the entry merges with others.
    pub kind: SetEntryKind,
}

/// How an entry merges with the others of its RRset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetEntryKind {
    /// One record, which stays until a deletion that has seen it. Without RDATA, it preserves the TTL after a partial deletion.
    Record {
        /// A logical clock: greater than that of all entries of the RRset that the addition had seen.
        version: u64,
    },
    /// What remains of a whole RRset that was written under legacy rules, which may be nothing.
    ///
    /// Servers import the same legacy write independently, under different dots, so it cannot be deleted by its dot. Instead, the latest
    /// origin supersedes the others, and entries of the same origin are intersected.
    Legacy {
        /// The author of the legacy write; only its clock and server matter.
        origin: Arc<Authorship>,
    },
}

impl SetEntry {
    /// The entry for a whole RRset that was written under legacy rules.
    pub fn legacy(write: Arc<Write>) -> SetEntry {
        SetEntry { kind: SetEntryKind::Legacy { origin: Arc::clone(&write.by) }, write }
    }

    /// The logical clock; 0 for a legacy entry.
    pub fn version(&self) -> u64 {
        match self.kind {
            SetEntryKind::Record { version } => version,
            SetEntryKind::Legacy { .. } => 0,
        }
    }

    /// The origin of a legacy entry.
    pub fn origin(&self) -> Option<&Arc<Authorship>> {
        match &self.kind {
            SetEntryKind::Record { .. } => None,
            SetEntryKind::Legacy { origin } => Some(origin),
        }
    }
}

/// The entries of one RRset.
#[derive(Clone, Debug, Default)]
pub(super) struct RrSet {
    entries: DotFun<SetEntry>,
}

impl RrSet {
    pub(super) fn entries(&self) -> impl Iterator<Item = (Dot, &SetEntry)> {
        self.entries.iter()
    }

    pub(super) fn get(&self, dot: Dot) -> Option<&SetEntry> {
        self.entries.get(&dot)
    }

    /// Adds entries that are not in `seen`, removes those in `deleted`, and drops superseded legacy entries. Returns the removed dots.
    pub(super) fn join(
        &mut self,
        seen: &CausalContext,
        added: DotFun<SetEntry>,
        deleted: &CausalContext,
    ) -> Vec<Dot> {
        let mut removed = Vec::new();
        let mut track = |change| {
            if let DotChange::Remove(dot) = change {
                removed.push(dot);
            }
        };
        let own = std::mem::take(&mut self.entries);
        let Ok(joined) = DotFun::join((own, seen), (added, deleted), &mut track, &mut DummySentinel);
        self.entries = joined;
        let is_superseded = |old: &(Dot, &SetEntry)| self.legacy().any(|new| supersedes(new, *old));
        let superseded: Vec<Dot> = self.legacy().filter(is_superseded).map(|(dot, _)| dot).collect();
        self.entries.retain(|dot, _| !superseded.contains(dot));
        removed.extend(superseded);
        removed
    }

    pub(super) fn legacy(&self) -> impl Iterator<Item = (Dot, &SetEntry)> {
        self.entries().filter(|(_, entry)| entry.origin().is_some())
    }

    /// The records of an entry that no other entry has deleted.
    pub(super) fn records<'s>(&'s self, entry: &'s SetEntry) -> impl Iterator<Item = &'s [u8]> {
        let is_kept = |rdata: &&_| {
            entry.origin().is_none() || self.legacy().all(|(_, other)| other.write.rdatas.contains(rdata))
        };
        entry.write.rdatas.iter().filter(is_kept).map(|rdata| &**rdata)
    }

    /// The RRset that is served; `None` if there are no entries.
    ///
    /// It has the records of all entries, but only one CNAME: that of the highest version, then of the highest dot. Its TTL is that of the
    /// highest version, and the lowest one if concurrent changes disagree.
    pub(super) fn resolve(&self) -> Option<Arc<Write>> {
        let (_, latest) = self.entries().max_by_key(|(_, entry)| entry.write.rank())?;
        if self.entries.len() == 1 {
            return Some(Arc::clone(&latest.write));
        }
        let rtype = latest.write.subject.rtype;
        let mut entries: Vec<(Dot, &SetEntry)> = self.entries().collect();
        entries.sort_by_key(|(dot, entry)| (entry.version(), *dot));
        if rtype == rtype::CNAME {
            entries.reverse();
        }
        let (mut rdatas, mut bytes) = (Vec::<Box<[u8]>>::new(), 0);
        for rdata in entries.iter().flat_map(|(_, entry)| self.records(entry)) {
            let is_full = bytes + rdata.len() + RECORD_OVERHEAD > MERGED_BYTES_MAX
                || rtype == rtype::CNAME && !rdatas.is_empty();
            if !is_full && !rdatas.iter().any(|known| is_same(rtype, known, rdata)) {
                bytes += rdata.len() + RECORD_OVERHEAD;
                rdatas.push(rdata.into());
            }
        }
        rdatas.sort_unstable();
        let live = || {
            let all = entries.iter().map(|(_, entry)| *entry);
            all.filter(|entry| entry.origin().is_none() || self.records(entry).next().is_some())
        };
        let newest = live().max_by_key(|entry| (entry.version(), Reverse(entry.write.ttl_s)));
        let lease = live().filter_map(|entry| entry.write.lease.as_ref()).max_by_key(|lease| lease.until_ms);
        Some(Arc::new(Write {
            subject: latest.write.subject.clone(),
            ttl_s: newest.map_or(0, |entry| entry.write.ttl_s),
            rdatas,
            lease: lease.cloned(),
            by: Arc::clone(&latest.write.by),
        }))
    }
}

/// Whether one legacy entry makes another redundant. This is a strict partial order, so all servers keep the same entries.
fn supersedes((new_dot, new): (Dot, &SetEntry), (old_dot, old): (Dot, &SetEntry)) -> bool {
    let [new_rank, old_rank] = [new, old].map(|entry| entry.origin().map(|by| (by.clock, &*by.server)));
    if new_rank != old_rank {
        return new_rank > old_rank;
    }
    let (new, old) = (&new.write, &old.write);
    (Reverse(new.rdatas.len()), new.rank(), new_dot) > (Reverse(old.rdatas.len()), old.rank(), old_dot)
        && new.rdatas.iter().all(|rdata| old.rdatas.contains(rdata))
}
