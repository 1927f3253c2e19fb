//! Turns local changes into deltas. A draft sees its own earlier changes but leaves the journal alone, so that nothing takes effect before
//! it is on the disk.

use std::collections::HashMap;
use std::sync::Arc;

use dson::DotFun;

use super::delta::Delta;
use super::dots::{CausalContext, Dot};
use super::journal::Journal;
use super::replica::Replica;
use super::rrset::{RrSet, SetEntry, SetEntryKind};
use super::write::{Authorship, Subject, Write, Writer};
use crate::dns::wire::rdata::is_same;
use crate::dns::zone::record::rtype;

/// How long an ACME challenge is kept after it expired or was removed, in milliseconds: 30 days, as in legacy releases.
const EXPIRED_KEPT_MS: u64 = 30 * 86_400_000;
/// The most deleted RRsets that are remembered under legacy rules.
const LEGACY_DELETIONS_MAX: usize = 200_000;

/// The rules by which a change is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeRules {
    /// Each record is added and deleted on its own.
    ObservedRemove,
    /// A change replaces whole RRsets, because a server of the fleet runs a legacy release.
    Legacy,
}

/// A change of one RRset.
#[derive(Clone, Debug)]
pub struct RrSetEdit {
    /// The resulting RRset.
    pub result: Write,
    /// The RDATA that the client added or deleted explicitly. Adding a record that exists renews it, so that it survives a concurrent
    /// deletion. Records that are not named keep their dots, so that a concurrent deletion removes them.
    pub named: Vec<Box<[u8]>>,
    /// Whether the client deleted the whole RRset, before any additions.
    pub is_replacement: bool,
}

impl RrSetEdit {
    /// An edit that replaces the RRset.
    pub fn replace(result: Write) -> RrSetEdit {
        RrSetEdit { result, named: Vec::new(), is_replacement: true }
    }
}

/// Changes that are not in the journal yet.
#[derive(Debug, Default)]
pub struct JournalDraft {
    pending: HashMap<Subject, RrSet>,
}

impl JournalDraft {
    /// The RRset of a subject, with the changes so far.
    pub fn current(&self, journal: &Journal, subject: &Subject) -> Option<Arc<Write>> {
        self.pending.get(subject).map_or_else(|| journal.current(subject).cloned(), RrSet::resolve)
    }

    /// The delta for the edits of one change, which have the same author and different subjects.
    pub fn change(
        &mut self,
        journal: &Journal,
        replica: &mut Replica,
        edits: Vec<RrSetEdit>,
        rules: MergeRules,
    ) -> Delta {
        let Some(mut by) = edits.first().map(|edit| Arc::clone(&edit.result.by)) else {
            return Delta::default();
        };
        // Legacy releases accept only a write that outranks the one that it replaces.
        let clocks =
            edits.iter().filter_map(|edit| Some(self.current(journal, &edit.result.subject)?.by.clock));
        if let Some(replaced) = clocks.max().filter(|clock| *clock >= by.clock) {
            by = Arc::new(Authorship { clock: replaced.saturating_add(1), ..Authorship::clone(&by) });
        }
        let mut builder = Builder::new(replica, &by);
        for mut edit in edits {
            edit.result.by = Arc::clone(&by);
            let set = self.rrset(journal, &edit.result.subject);
            let step = match rules {
                MergeRules::ObservedRemove => edit_records(set, &edit),
                MergeRules::Legacy => replace_whole(set, edit.result),
            };
            builder.add(set, step);
        }
        builder.finish()
    }

    /// The delta for those writes of a legacy release that outrank the current RRsets.
    pub fn import(&mut self, journal: &Journal, replica: &mut Replica, writes: Vec<Write>) -> Delta {
        let mut builder =
            Builder::new(replica, &writes.last().map(|write| Arc::clone(&write.by)).unwrap_or_default());
        for write in writes {
            if self.current(journal, &write.subject).is_none_or(|current| current.rank() < write.rank()) {
                let set = self.rrset(journal, &write.subject);
                let step = replace_whole(set, write);
                builder.add(set, step);
            }
        }
        builder.finish()
    }

    fn rrset(&mut self, journal: &Journal, subject: &Subject) -> &mut RrSet {
        self.pending
            .entry(subject.clone())
            .or_insert_with(|| journal.rrset(subject).cloned().unwrap_or_default())
    }
}

/// The dots of entries that no longer serve a purpose: ACME challenges that ended long before `now_ms`, TTLs of RRsets without records, and
/// under legacy rules the oldest of too many deletions.
pub fn garbage(journal: &Journal, rules: MergeRules, now_ms: u64) -> Vec<Dot> {
    let (mut dots, mut deletions) = (Vec::new(), Vec::new());
    for write in journal.all() {
        let is_challenge = matches!(write.subject.writer, Writer::Proof(_));
        let ended_ms = write.lease.as_ref().map_or(write.by.at_ms, |lease| lease.until_ms);
        let is_expired = is_challenge && ended_ms.saturating_add(EXPIRED_KEPT_MS) < now_ms;
        if !is_expired && !write.rdatas.is_empty() {
            continue;
        }
        for (dot, entry) in journal.rrset(&write.subject).into_iter().flat_map(RrSet::entries) {
            if is_expired || entry.origin().is_none() {
                dots.push(dot);
            } else if rules == MergeRules::Legacy && entry.write.rdatas.is_empty() {
                deletions.push(dot);
            }
        }
    }
    deletions.truncate(deletions.len().saturating_sub(LEGACY_DELETIONS_MAX));
    dots.extend(deletions);
    dots
}

/// The delta that deletes the entries with these dots.
pub fn deletion(replica: &mut Replica, dots: Vec<Dot>) -> Delta {
    Builder { deleted: dots, ..Builder::new(replica, &Arc::default()) }.finish()
}

/// The entries that a change adds to one RRset, and the dots that it deletes there.
#[derive(Default)]
struct Step {
    added: Vec<SetEntry>,
    deleted: Vec<Dot>,
}

fn replace_whole(set: &RrSet, write: Write) -> Step {
    let deleted = set.entries().filter(|(_, entry)| entry.origin().is_none()).map(|(dot, _)| dot).collect();
    Step { added: vec![SetEntry::legacy(Arc::new(write))], deleted }
}

fn edit_records(set: &RrSet, RrSetEdit { result, named, is_replacement }: &RrSetEdit) -> Step {
    let rtype = result.subject.rtype;
    let has = |all: &[Box<[u8]>], rdata: &[u8]| all.iter().any(|known| is_same(rtype, known, rdata));
    let before = set.resolve();
    let served = before.as_ref().map_or(&[][..], |before| &before.rdatas);
    let is_added = |rdata: &[u8]| *is_replacement || has(named, rdata) || !has(served, rdata);
    let is_deleted = |rdata: &[u8]| match (has(served, rdata), has(&result.rdatas, rdata)) {
        (_, true) => is_added(rdata),
        (true, false) => true,
        // A CNAME that lost a conflict, or a record beyond the limit of merged RRsets.
        (false, false) => *is_replacement || rtype == rtype::CNAME || has(named, rdata),
    };
    let with = |rdatas: Vec<Box<[u8]>>, ttl_s| {
        let lease = result.lease.clone().filter(|_| !rdatas.is_empty());
        Arc::new(Write { subject: result.subject.clone(), ttl_s, rdatas, lease, by: Arc::clone(&result.by) })
    };
    let version = set.entries().map(|(_, entry)| entry.version()).max().unwrap_or_default();
    let records = || set.entries().filter(|(_, entry)| entry.origin().is_none());

    let mut step = Step::default();
    for rdata in result.rdatas.iter().filter(|rdata| is_added(rdata)) {
        let kind = SetEntryKind::Record { version: version.saturating_add(1) };
        step.added.push(SetEntry { write: with(vec![rdata.clone()], result.ttl_s), kind });
    }
    let deleted = records().filter(|(_, entry)| entry.write.rdatas.iter().any(|rdata| is_deleted(rdata)));
    step.deleted.extend(deleted.map(|(dot, _)| dot));
    if !step.added.is_empty() || !step.deleted.is_empty() {
        step.deleted.extend(records().filter(|(_, entry)| entry.write.rdatas.is_empty()).map(|(dot, _)| dot));
        if step.added.is_empty() && !result.rdatas.is_empty() {
            step.added.push(SetEntry {
                write: with(Vec::new(), result.ttl_s),
                kind: SetEntryKind::Record { version },
            });
        }
    }
    if let Some((_, legacy)) = set.legacy().next()
        && set.records(legacy).any(is_deleted)
    {
        let kept = set.records(legacy).filter(|rdata| !is_deleted(rdata)).map(Box::from).collect();
        step.added.push(SetEntry { write: with(kept, legacy.write.ttl_s), kind: legacy.kind.clone() });
    }
    step
}

/// Collects the steps of a change into a delta.
struct Builder<'r> {
    replica: &'r mut Replica,
    delta: Delta,
    deleted: Vec<Dot>,
}

impl<'r> Builder<'r> {
    fn new(replica: &'r mut Replica, by: &Arc<Authorship>) -> Builder<'r> {
        Builder { replica, delta: Delta { by: Arc::clone(by), ..Delta::default() }, deleted: Vec::new() }
    }

    fn add(&mut self, set: &mut RrSet, step: Step) {
        let mut added = DotFun::default();
        for entry in step.added {
            let dot = self.replica.issue();
            added.set(dot, entry.clone());
            self.delta.added.push((dot, entry));
        }
        set.join(&CausalContext::new(), added, &step.deleted.iter().copied().collect());
        self.deleted.extend(step.deleted);
    }

    fn finish(mut self) -> Delta {
        if !self.deleted.is_empty() {
            self.deleted.push(self.replica.issue());
        }
        self.deleted.sort_unstable();
        Delta { deleted: self.deleted.into_iter().collect(), ..self.delta }
    }
}
