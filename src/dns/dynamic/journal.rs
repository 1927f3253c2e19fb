//! The journal: this server's replica of all written records.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::Hasher;
use std::ops::Bound;
use std::sync::Arc;

use dson::DotFun;
use siphasher::sip::SipHasher13;

use super::delta::Delta;
use super::dots::{CausalContext, Dot, ranges};
use super::replica::fill_gaps;
use super::rrset::{RrSet, SetEntry};
use super::write::{Subject, Write};
use crate::dns::wire::digest::digest;

/// The default size of the deletion log, in bytes: at least 30,000 deletions.
const LOG_BYTES_MAX: usize = 1 << 20;
/// The number of segments that the deletion log is divided into. A peer gets each segment whole or not at all.
const LOG_SEGMENTS: usize = 1024;

/// All RRsets, and the dots that this server has seen.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    context: CausalContext,
    /// The entries of each RRset, and its key in `resolved`.
    sets: HashMap<Subject, (RrSet, u64)>,
    /// The write of each live dot, to find its RRset.
    index: BTreeMap<Dot, Arc<Write>>,
    /// The RRsets as they are served, by the revision that last changed them.
    resolved: BTreeMap<u64, Arc<Write>>,
    revision: u64,
    head_offset: u64,
    /// The XOR of the hashes of all entries.
    entries_digest: u64,
    /// Maintained from its first use on.
    legacy_digest: Option<u64>,
    log: DeletionLog,
}

/// The effect of a delta on a journal.
#[derive(Debug, Default)]
pub struct AppliedDelta {
    /// The part of the delta that was new.
    pub delta: Delta,
    /// The resulting RRsets that differ from before, if only in their author; empty for those that are gone.
    pub writes: Vec<Arc<Write>>,
    /// Those of `writes` whose records, TTL or lease changed.
    pub changed: Vec<Arc<Write>>,
}

impl Journal {
    /// An empty journal whose deletion log has another size than the default.
    pub fn with_log_size(bytes: usize) -> Journal {
        Journal { log: DeletionLog { bytes_max: bytes, ..DeletionLog::default() }, ..Journal::default() }
    }

    /// A number that rises with each change, survives restarts, and is the same at servers that agree. SOA serials are based on it.
    pub fn head(&self) -> u64 {
        self.head_offset.saturating_add(self.context.dot_count())
    }

    /// Raises the head to at least `head`.
    pub fn raise_head(&mut self, head: u64) {
        self.head_offset += head.saturating_sub(self.head());
    }

    /// The dots that this server has seen.
    pub fn context(&self) -> &CausalContext {
        &self.context
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.index.len()
    }

    /// A digest of the replicated state. Servers with equal digests have nothing to exchange.
    pub fn digest(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        hasher.write(&self.head_offset.to_be_bytes());
        for range in ranges(&self.context) {
            hash_dot(&mut hasher, *range.start());
            hash_dot(&mut hasher, *range.end());
        }
        hasher.finish() ^ self.entries_digest
    }

    /// The digest that a legacy release has if it serves the same RRsets.
    pub fn legacy_digest(&mut self) -> u64 {
        let all = || self.resolved.values().fold(0, |digest, write| digest ^ legacy_hash(write));
        *self.legacy_digest.get_or_insert_with(all)
    }

    /// The RRset of a subject.
    pub fn current(&self, subject: &Subject) -> Option<&Arc<Write>> {
        self.resolved.get(&self.sets.get(subject)?.1)
    }

    /// All RRsets, the least recently changed first. Some may be empty.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Write>> {
        self.resolved.values()
    }

    /// The number of changes of RRsets since the journal was loaded.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The RRsets that changed after a revision, each with its own.
    pub fn since(&self, revision: u64) -> impl Iterator<Item = (u64, &Arc<Write>)> {
        let later = self.resolved.range((Bound::Excluded(revision), Bound::Unbounded));
        later.map(|(revision, write)| (*revision, write))
    }

    pub(super) fn rrset(&self, subject: &Subject) -> Option<&RrSet> {
        self.sets.get(subject).map(|(set, _)| set)
    }

    /// Applies a delta.
    pub fn apply(&mut self, delta: &Delta) -> AppliedDelta {
        let head = self.head();
        let mut applied = AppliedDelta::default();
        applied.delta.by = Arc::clone(&delta.by);
        let mut learned = &delta.deleted - &self.context;
        let mut deleted = learned.clone();

        let killed: Vec<(Dot, Arc<Write>)> = ranges(&delta.deleted)
            .flat_map(|range| self.index.range(range))
            .map(|(dot, write)| (*dot, Arc::clone(write)))
            .collect();
        let mut touched = Touched::default();
        for (dot, entry) in &delta.added {
            if !self.context.dot_in(*dot) && !learned.dot_in(*dot) {
                learned.insert_dot(*dot);
                touched.additions(&entry.write.subject).set(*dot, entry.clone());
                applied.delta.added.push((*dot, entry.clone()));
                self.entries_digest ^= entry_hash(*dot, &entry.write);
                self.index.insert(*dot, Arc::clone(&entry.write));
            }
        }
        killed.iter().for_each(|(_, write)| _ = touched.additions(&write.subject));

        let mut removed = Vec::new();
        for (subject, added) in touched.sets {
            let (subject, (mut set, revision)) =
                self.sets.remove_entry(subject).unwrap_or_else(|| (subject.clone(), Default::default()));
            removed.extend(set.join(&self.context, added, &delta.deleted));
            if let Some(revision) = self.publish(&set, revision, &mut applied) {
                self.sets.insert(subject, (set, revision));
            }
        }
        removed.sort_unstable();
        for dot in &removed {
            self.entries_digest ^= self.index.remove(dot).map_or(0, |write| entry_hash(*dot, &write));
        }
        deleted.union(&removed.into_iter().collect());
        self.context.union(&learned);
        self.log.push(&learned, &deleted);
        applied.delta.deleted = deleted;

        let offset = self.head_offset;
        self.head_offset = offset.max(delta.head_offset);
        if !applied.changed.is_empty() {
            // A repair deletes records without bringing new dots.
            self.raise_head(head.saturating_add(1));
        }
        applied.delta.head_offset = if self.head_offset > offset { self.head_offset } else { 0 };
        applied
    }

    /// Resolves an RRset that was last published under `revision`. Returns its new revision; `None` if it has no entries.
    fn publish(&mut self, set: &RrSet, revision: u64, applied: &mut AppliedDelta) -> Option<u64> {
        let after = set.resolve();
        if let (Some(before), Some(after)) = (self.resolved.get_mut(&revision), &after)
            && before == after
        {
            *before = Arc::clone(after);
            return Some(revision);
        }
        let before = self.resolved.remove(&revision);
        if let Some(digest) = &mut self.legacy_digest {
            before.iter().chain(&after).for_each(|write| *digest ^= legacy_hash(write));
        }
        let deletion =
            || Some(Arc::new(Write::deletion(before.as_ref()?.subject.clone(), &applied.delta.by)));
        let write = after.clone().or_else(deletion)?;
        applied.changed.extend(write.changes(before.as_deref()).then(|| Arc::clone(&write)));
        applied.writes.push(write);
        self.revision += 1;
        self.resolved.insert(self.revision, after?);
        Some(self.revision)
    }

    /// What a peer with this context and digest lacks.
    pub fn delta_for(&self, context: &CausalContext, digest: u64) -> Delta {
        if digest == self.digest() {
            return Delta::default();
        }
        let missing = &self.context - context;
        let mut delta = self.subset(&missing);
        // With equal contexts, the journals can differ only after one of them was damaged.
        match self.log.deletions(&missing).filter(|_| self.context != *context) {
            Some(deleted) => delta.deleted.union(&deleted),
            None => delta.deleted = &self.context - &self.index.keys().copied().collect(),
        }
        delta
    }

    /// The whole journal as a delta.
    pub fn snapshot(&self) -> Delta {
        self.subset(&self.context)
    }

    fn subset(&self, dots: &CausalContext) -> Delta {
        let entry =
            |(dot, write): (&Dot, &Arc<Write>)| Some((*dot, self.rrset(&write.subject)?.get(*dot)?.clone()));
        let added: Vec<(Dot, SetEntry)> =
            ranges(dots).flat_map(|range| self.index.range(range)).filter_map(entry).collect();
        let deleted = dots - &added.iter().map(|(dot, _)| *dot).collect();
        Delta { added, deleted, head_offset: self.head_offset, by: Arc::default() }
    }
}

/// The RRsets that a delta concerns, in order of appearance, each with its new entries.
#[derive(Default)]
struct Touched<'d> {
    positions: HashMap<&'d Subject, usize>,
    sets: Vec<(&'d Subject, DotFun<SetEntry>)>,
}

impl<'d> Touched<'d> {
    fn additions(&mut self, subject: &'d Subject) -> &mut DotFun<SetEntry> {
        let position = *self.positions.entry(subject).or_insert_with(|| {
            self.sets.push((subject, DotFun::default()));
            self.sets.len() - 1
        });
        &mut self.sets[position].1
    }
}

/// Recent deletions, so that a peer gets only those that it missed. This is only an optimization: a peer that missed more gets all deleted
/// dots, as the ranges between the live ones.
#[derive(Clone, Debug)]
struct DeletionLog {
    segments: VecDeque<Segment>,
    /// The dots that were learned together with deletions that have left the log.
    evicted: CausalContext,
    bytes: usize,
    bytes_max: usize,
}

/// Consecutive deltas with deletions. A peer that has all of `learned` has applied all of `deleted`.
#[derive(Clone, Debug, Default)]
struct Segment {
    learned: CausalContext,
    deleted: CausalContext,
}

impl Segment {
    fn bytes(&self) -> usize {
        self.learned.size() + self.deleted.size()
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
    fn push(&mut self, learned: &CausalContext, deleted: &CausalContext) {
        if deleted.is_empty() {
            return;
        }
        let has_room = self.segments.back().is_some_and(|last| last.bytes() < self.bytes_max / LOG_SEGMENTS);
        let open = has_room.then(|| self.segments.pop_back()).flatten();
        self.bytes -= open.as_ref().map_or(0, Segment::bytes);
        let mut segment = open.unwrap_or_default();
        segment.learned.union(learned);
        segment.deleted.union(deleted);
        self.bytes += segment.bytes();
        self.segments.push_back(segment);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.segments.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.evicted.union(&oldest.learned);
            // The gaps between evicted deltas would otherwise grow with the history.
            self.evicted = fill_gaps(&self.evicted);
        }
    }

    /// The deletions that a peer may have missed if it lacks these dots; `None` if the log does not reach back that far.
    fn deletions(&self, missing: &CausalContext) -> Option<CausalContext> {
        let missed = self.segments.iter().filter(|segment| segment.learned.any_dot_in(missing));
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

/// An entry's part of the digest. It omits the lease, which each server keeps by its own clock.
fn entry_hash(dot: Dot, write: &Write) -> u64 {
    let mut hasher = SipHasher13::new();
    hash_dot(&mut hasher, dot);
    hasher.write(write.subject.owner.octets());
    hasher.write(&write.subject.rtype.to_be_bytes());
    hasher.write(&write.ttl_s.to_be_bytes());
    write.rdatas.iter().for_each(|rdata| hasher.write(rdata));
    hasher.finish()
}

/// An RRset's part of the legacy digest; 0 for a deletion.
fn legacy_hash(write: &Write) -> u64 {
    let Write { subject: Subject { owner, rtype, .. }, rdatas, by, .. } = write;
    let Some(first) = rdatas.first() else { return 0 };
    digest([owner.octets(), &rtype.to_be_bytes(), first, &by.clock.to_be_bytes(), by.server.as_bytes()])
}
