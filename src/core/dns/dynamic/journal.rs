//! The journal: this server's replica of all dynamic records.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hasher;
use std::ops::Bound;
use std::sync::Arc;

use dson::DotFun;
use siphasher::sip::SipHasher13;

use super::delta::JournalDelta;
use super::dots::{CausalContext, Dot, dot_ranges};
use super::replica::fill_gaps;
use super::rrset::{ReplicatedRrset, RrsetEntry};
use super::rrset_write::{RrsetKey, RrsetWrite};

/// The default size of the deletion log, in bytes: at least 30,000 deletions.
const LOG_BYTES_MAX: usize = 1 << 20;
/// The number of segments in the deletion log. A peer receives each segment entirely or not at all.
const LOG_SEGMENTS: usize = 1024;

/// All dynamic RRsets, and the dots that this server has seen.
#[derive(Clone, Debug, Default)]
pub struct RecordJournal {
    context: CausalContext,
    /// The entries of each RRset, and its key in `resolved`.
    sets: HashMap<RrsetKey, (ReplicatedRrset, u64)>,
    /// The write of each live dot, to find its RRset.
    index: BTreeMap<Dot, Arc<RrsetWrite>>,
    /// The RRsets as served, keyed by the revision that last changed them.
    resolved: BTreeMap<u64, Arc<RrsetWrite>>,
    revision: u64,
    head_offset: u64,
    /// The XOR of the hashes of all entries.
    entries_digest: u64,
    log: DeletionLog,
}

/// The effect of a delta on a journal.
#[derive(Debug, Default)]
pub struct AppliedDelta {
    /// The part of the delta that was new.
    pub delta: JournalDelta,
    /// The resulting RRsets that differ from before, even if only in their author. Deleted RRsets are empty.
    pub writes: Vec<Arc<RrsetWrite>>,
    /// The subset of `writes` whose records, TTL or lease changed.
    pub changed: Vec<Arc<RrsetWrite>>,
}

impl RecordJournal {
    /// `bytes` limits the deletion log.
    pub fn with_log_size(bytes: usize) -> RecordJournal {
        RecordJournal {
            log: DeletionLog { bytes_max: bytes, ..DeletionLog::default() },
            ..RecordJournal::default()
        }
    }

    /// Returns the counter on which the SOA serials of dynamic zones are based. It increases with each record
    /// change, survives restarts, and is equal on nameservers that are in sync.
    pub fn head(&self) -> u64 {
        self.head_offset.saturating_add(self.context.dot_count())
    }

    /// Raises the head to at least `head`.
    pub fn raise_head(&mut self, head: u64) {
        self.head_offset += head.saturating_sub(self.head());
    }

    /// Returns the causal context: all dots that this server has seen, including deleted ones.
    pub fn context(&self) -> &CausalContext {
        &self.context
    }

    /// An entry is normally one record, but a legacy entry holds an entire RRset.
    pub fn entry_count(&self) -> usize {
        self.index.len()
    }

    /// Hashes the entries and the context. Nameservers with equal digests have nothing to exchange.
    pub fn digest(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(&self.head_offset.to_be_bytes());
        for range in dot_ranges(&self.context) {
            hash_dot(&mut hasher, *range.start());
            hash_dot(&mut hasher, *range.end());
        }
        hasher.finish() ^ self.entries_digest
    }

    /// Returns the RRset as served, after conflicts are resolved.
    pub fn current_rrset(&self, key: &RrsetKey) -> Option<&Arc<RrsetWrite>> {
        self.resolved.get(&self.sets.get(key)?.1)
    }

    /// Returns all dynamic RRsets as they are served, least recently changed first. Some may have no records.
    pub fn rrsets(&self) -> impl Iterator<Item = &Arc<RrsetWrite>> {
        self.resolved.values()
    }

    /// Returns the number of changes to RRsets since this journal was loaded.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the RRsets that changed after `revision`, each with the revision of its last change.
    pub fn changed_since(&self, revision: u64) -> impl Iterator<Item = (u64, &Arc<RrsetWrite>)> {
        let later = self.resolved.range((Bound::Excluded(revision), Bound::Unbounded));
        later.map(|(revision, write)| (*revision, write))
    }

    /// Returns the RRset's entries, before conflicts are resolved.
    pub(super) fn replicated_rrset(&self, key: &RrsetKey) -> Option<&ReplicatedRrset> {
        self.sets.get(key).map(|(set, _)| set)
    }

    pub fn apply(&mut self, delta: &JournalDelta) -> AppliedDelta {
        let head = self.head();
        let mut applied = AppliedDelta::default();
        applied.delta.author = Arc::clone(&delta.author);
        let mut new_dots = &delta.deleted - &self.context;
        let mut deleted = new_dots.clone();

        let deleted_entries: Vec<(Dot, Arc<RrsetWrite>)> = dot_ranges(&delta.deleted)
            .flat_map(|range| self.index.range(range))
            .map(|(dot, write)| (*dot, Arc::clone(write)))
            .collect();
        let mut touched = TouchedRrsets::default();
        for (dot, entry) in &delta.added {
            if !self.context.dot_in(*dot) && !new_dots.dot_in(*dot) {
                new_dots.insert_dot(*dot);
                touched.additions_mut(&entry.write.key).set(*dot, entry.clone());
                applied.delta.added.push((*dot, entry.clone()));
                self.entries_digest ^= entry_hash(*dot, &entry.write);
                self.index.insert(*dot, Arc::clone(&entry.write));
            }
        }
        deleted_entries.iter().for_each(|(_, write)| _ = touched.additions_mut(&write.key));

        let mut removed = Vec::new();
        for (key, added) in touched.sets {
            let (key, (mut set, revision)) =
                self.sets.remove_entry(key).unwrap_or_else(|| (key.clone(), Default::default()));
            removed.extend(set.join(&self.context, added, &delta.deleted));
            if let Some(revision) = self.publish_rrset(&set, revision, &mut applied) {
                self.sets.insert(key, (set, revision));
            }
        }
        removed.sort_unstable();
        for dot in &removed {
            self.entries_digest ^= self.index.remove(dot).map_or(0, |write| entry_hash(*dot, &write));
        }
        deleted.union(&removed.into_iter().collect());
        self.context.union(&new_dots);
        self.log.push(&new_dots, &deleted);
        applied.delta.deleted = deleted;

        let offset = self.head_offset;
        self.head_offset = offset.max(delta.head_offset);
        if !applied.changed.is_empty() {
            // A repair deletes records without adding new dots.
            self.raise_head(head.saturating_add(1));
        }
        applied.delta.head_offset = if self.head_offset > offset { self.head_offset } else { 0 };
        applied
    }

    /// Resolves one RRset, last changed at `revision`, and records any difference in `applied`. Returns its
    /// new revision, or `None` if it no longer exists.
    fn publish_rrset(
        &mut self,
        set: &ReplicatedRrset,
        revision: u64,
        applied: &mut AppliedDelta,
    ) -> Option<u64> {
        let after = set.resolve();
        if let (Some(before), Some(after)) = (self.resolved.get_mut(&revision), &after)
            && before == after
        {
            *before = Arc::clone(after);
            return Some(revision);
        }
        let before = self.resolved.remove(&revision);
        let deletion =
            || Some(Arc::new(RrsetWrite::new_deletion(before.as_ref()?.key.clone(), &applied.delta.author)));
        let write = after.clone().or_else(deletion)?;
        if write.differs_from(before.as_deref()) {
            applied.changed.push(Arc::clone(&write));
        }
        applied.writes.push(write);
        self.revision += 1;
        self.resolved.insert(self.revision, after?);
        Some(self.revision)
    }

    /// Returns what a peer with this `context` and `digest` is missing.
    pub fn delta_for_peer(&self, context: &CausalContext, digest: u64) -> JournalDelta {
        if digest == self.digest() {
            return JournalDelta::default();
        }
        let missing = &self.context - context;
        let mut delta = self.delta_for_dots(&missing);
        // With equal contexts, the journals can differ only if one of them was corrupted.
        match self.log.missed_deletions(&missing) {
            Some(deleted) if self.context != *context => delta.deleted.union(&deleted),
            _ => delta.deleted = &self.context - &self.index.keys().copied().collect(),
        }
        delta
    }

    /// Returns one delta that adds all current entries and deletes all other dots that this server has seen.
    pub fn snapshot(&self) -> JournalDelta {
        self.delta_for_dots(&self.context)
    }

    /// Returns additions for the `dots` that still exist, and deletions for the rest.
    fn delta_for_dots(&self, dots: &CausalContext) -> JournalDelta {
        let entry = |(dot, write): (&Dot, &Arc<RrsetWrite>)| {
            Some((*dot, self.replicated_rrset(&write.key)?.get(*dot)?.clone()))
        };
        let added: Vec<(Dot, RrsetEntry)> =
            dot_ranges(dots).flat_map(|range| self.index.range(range)).filter_map(entry).collect();
        let deleted = dots - &added.iter().map(|(dot, _)| *dot).collect();
        JournalDelta { added, deleted, head_offset: self.head_offset, author: Arc::default() }
    }
}

/// The RRsets that a delta affects, in order of appearance, each with its new entries.
#[derive(Default)]
struct TouchedRrsets<'d> {
    positions: HashMap<&'d RrsetKey, usize>,
    sets: Vec<(&'d RrsetKey, DotFun<RrsetEntry>)>,
}

impl<'d> TouchedRrsets<'d> {
    /// Marks `key` as touched, and returns its new entries so far.
    fn additions_mut(&mut self, key: &'d RrsetKey) -> &mut DotFun<RrsetEntry> {
        let position = *self.positions.entry(key).or_insert_with(|| {
            self.sets.push((key, DotFun::default()));
            self.sets.len() - 1
        });
        &mut self.sets[position].1
    }
}

/// Recent deletions, so that a peer receives only the ones it missed. This is only an optimization: a peer
/// that missed more receives all deleted dots, as the ranges between the live ones.
#[derive(Clone, Debug)]
struct DeletionLog {
    segments: VecDeque<LogSegment>,
    /// The dots that arrived together with deletions that have been evicted from the log.
    evicted: CausalContext,
    bytes: usize,
    bytes_max: usize,
}

/// Consecutive deltas with deletions. A peer that has all of `new_dots` has applied all of `deleted`.
#[derive(Clone, Debug, Default)]
struct LogSegment {
    new_dots: CausalContext,
    deleted: CausalContext,
}

impl LogSegment {
    fn size_bytes(&self) -> usize {
        self.new_dots.size() + self.deleted.size()
    }
}

impl Default for DeletionLog {
    fn default() -> DeletionLog {
        DeletionLog {
            segments: VecDeque::new(),
            evicted: CausalContext::new(),
            bytes: 0,
            bytes_max: LOG_BYTES_MAX,
        }
    }
}

impl DeletionLog {
    /// Evicts the oldest segments beyond the size limit.
    fn push(&mut self, new_dots: &CausalContext, deleted: &CausalContext) {
        if deleted.is_empty() {
            return;
        }
        let has_space =
            self.segments.back().is_some_and(|last| last.size_bytes() < self.bytes_max / LOG_SEGMENTS);
        let open = has_space.then(|| self.segments.pop_back()).flatten();
        self.bytes -= open.as_ref().map_or(0, LogSegment::size_bytes);
        let mut segment = open.unwrap_or_default();
        segment.new_dots.union(new_dots);
        segment.deleted.union(deleted);
        self.bytes += segment.size_bytes();
        self.segments.push_back(segment);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.segments.pop_front()
        {
            self.bytes -= oldest.size_bytes();
            self.evicted.union(&oldest.new_dots);
            // The gaps between evicted deltas would otherwise grow with the history.
            self.evicted = fill_gaps(&self.evicted);
        }
    }

    /// Returns the deleted dots that a peer may still have, given those it is `missing`, or `None` if the log
    /// does not reach back that far.
    fn missed_deletions(&self, missing: &CausalContext) -> Option<CausalContext> {
        let missed = self.segments.iter().filter(|segment| segment.new_dots.any_dot_in(missing));
        (!self.evicted.any_dot_in(missing)).then(|| {
            missed.fold(CausalContext::new(), |mut all, segment| {
                all.union(&segment.deleted);
                all
            })
        })
    }
}

fn hash_dot(hasher: &mut SipHasher13, dot: Dot) {
    hasher.write(&dot.actor().bits().to_be_bytes());
    hasher.write(&dot.sequence().get().to_be_bytes());
}

/// Omits an ACME challenge's expiry time, which each server tracks by its own clock.
fn entry_hash(dot: Dot, write: &RrsetWrite) -> u64 {
    let mut hasher = SipHasher13::new();
    hash_dot(&mut hasher, dot);
    hasher.write(write.key.owner.as_wire());
    hasher.write(&write.key.rtype.to_be_bytes());
    hasher.write(&write.ttl_secs.to_be_bytes());
    write.rdatas.iter().for_each(|rdata| hasher.write(rdata));
    hasher.finish()
}
