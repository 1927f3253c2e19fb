//! Turns local changes into deltas. A draft sees its own earlier changes but does not modify the journal, so
//! nothing takes effect before it is on disk.

use std::collections::HashMap;
use std::sync::Arc;

use dson::DotFun;

use super::delta::JournalDelta;
use super::dots::{CausalContext, Dot};
use super::journal::RecordJournal;
use super::replica::DotIssuer;
use super::rrset::{ReplicatedRrset, RrsetEntry, RrsetEntryKind};
use super::rrset_write::{ChangeAuthor, RrsetKey, RrsetWrite, RrsetWriter};
use crate::dns::wire::rdata::is_same_rdata;
use crate::dns::zone::record::rtype;

/// How long an ACME challenge is retained after it expires or is removed, in milliseconds: 30 days.
const EXPIRED_RETENTION_MS: u64 = 30 * 86_400_000;

/// A change to one RRset.
#[derive(Clone, Debug)]
pub struct RrSetEdit {
    pub result: RrsetWrite,
    /// The RDATA that the client explicitly added or deleted. Adding an existing record renews it, so that it
    /// survives a concurrent deletion. Other records keep their dots, so that a concurrent deletion removes
    /// them.
    pub explicit_rdatas: Vec<Box<[u8]>>,
    /// Whether the client deleted the entire RRset before any additions.
    pub is_replacement: bool,
}

impl RrSetEdit {
    pub fn from_replacement(result: RrsetWrite) -> RrSetEdit {
        RrSetEdit { result, explicit_rdatas: Vec::new(), is_replacement: true }
    }
}

/// Changes that are not in the journal yet.
#[derive(Debug, Default)]
pub struct JournalDraft {
    pending: HashMap<RrsetKey, ReplicatedRrset>,
}

impl JournalDraft {
    /// Returns the RRset as it would be served once this draft is applied to `journal`.
    pub fn current_rrset(&self, journal: &RecordJournal, key: &RrsetKey) -> Option<Arc<RrsetWrite>> {
        self.pending.get(key).map_or_else(|| journal.current_rrset(key).cloned(), ReplicatedRrset::resolve)
    }

    /// Stages one atomic change, and returns its delta. The edits must have the same author and different
    /// keys.
    pub fn stage_edits(
        &mut self,
        journal: &RecordJournal,
        dot_issuer: &mut DotIssuer,
        edits: Vec<RrSetEdit>,
    ) -> JournalDelta {
        let Some(mut author) = edits.first().map(|edit| Arc::clone(&edit.result.author)) else {
            return JournalDelta::default();
        };
        // A legacy write must not outrank a change that has seen it.
        let clocks =
            edits.iter().filter_map(|edit| Some(self.current_rrset(journal, &edit.result.key)?.author.clock));
        if let Some(replaced) = clocks.max().filter(|clock| *clock >= author.clock) {
            author =
                Arc::new(ChangeAuthor { clock: replaced.saturating_add(1), ..ChangeAuthor::clone(&author) });
        }
        let mut builder = DeltaBuilder::new(dot_issuer, &author);
        for mut edit in edits {
            edit.result.author = Arc::clone(&author);
            let set = self.pending_rrset_mut(journal, &edit.result.key);
            let change = diff_records(set, &edit);
            builder.apply_changes(set, change);
        }
        builder.finish()
    }

    /// Stages whole RRsets, skipping those that are not newer than the current RRset. Returns
    /// the delta.
    pub fn stage_legacy_writes(
        &mut self,
        journal: &RecordJournal,
        dot_issuer: &mut DotIssuer,
        writes: Vec<RrsetWrite>,
    ) -> JournalDelta {
        let mut builder = DeltaBuilder::new(
            dot_issuer,
            &writes.last().map(|write| Arc::clone(&write.author)).unwrap_or_default(),
        );
        for write in writes {
            if self.current_rrset(journal, &write.key).is_none_or(|current| current.rank() < write.rank()) {
                let set = self.pending_rrset_mut(journal, &write.key);
                let change = replace_rrset(set, write);
                builder.apply_changes(set, change);
            }
        }
        builder.finish()
    }

    /// Clones the RRset from `journal` on first use, or starts with an empty one.
    fn pending_rrset_mut(&mut self, journal: &RecordJournal, key: &RrsetKey) -> &mut ReplicatedRrset {
        self.pending
            .entry(key.clone())
            .or_insert_with(|| journal.replicated_rrset(key).cloned().unwrap_or_default())
    }
}

/// Returns the dots to purge: ACME challenges that ended long before `now_ms`, and entries that only preserve
/// the TTL of an empty RRset.
pub fn find_obsolete_dots(journal: &RecordJournal, now_ms: u64) -> Vec<Dot> {
    let mut dots = Vec::new();
    for write in journal.rrsets() {
        let is_challenge = matches!(write.key.writer, RrsetWriter::AcmeChallenge(_));
        let ended_ms = write.lease.as_ref().map_or(write.author.at_ms, |lease| lease.until_ms);
        let is_expired = is_challenge && ended_ms.saturating_add(EXPIRED_RETENTION_MS) < now_ms;
        if !is_expired && !write.rdatas.is_empty() {
            continue;
        }
        for (dot, entry) in
            journal.replicated_rrset(&write.key).into_iter().flat_map(ReplicatedRrset::entries)
        {
            if is_expired || entry.legacy_origin().is_none() {
                dots.push(dot);
            }
        }
    }
    dots
}

/// Issues one more dot, by which peers can tell whether they have seen the deletion.
pub fn build_deletion_delta(dot_issuer: &mut DotIssuer, dots: Vec<Dot>) -> JournalDelta {
    DeltaBuilder { deleted: dots, ..DeltaBuilder::new(dot_issuer, &Arc::default()) }.finish()
}

/// The entries that a change adds to one RRset, and the dots that it deletes from it.
#[derive(Default)]
struct EntryChanges {
    added: Vec<RrsetEntry>,
    deleted: Vec<Dot>,
}

/// Replaces all records of `set` with those in `write`.
fn replace_rrset(set: &ReplicatedRrset, write: RrsetWrite) -> EntryChanges {
    let deleted =
        set.entries().filter(|(_, entry)| entry.legacy_origin().is_none()).map(|(dot, _)| dot).collect();
    EntryChanges { added: vec![RrsetEntry::from_legacy_write(Arc::new(write))], deleted }
}

/// Deletes only the entries that this server has seen (observed-remove), so concurrent additions at other
/// nameservers survive.
fn diff_records(
    set: &ReplicatedRrset,
    RrSetEdit { result, explicit_rdatas, is_replacement }: &RrSetEdit,
) -> EntryChanges {
    let rtype = result.key.rtype;
    let contains =
        |list: &[Box<[u8]>], rdata: &[u8]| list.iter().any(|existing| is_same_rdata(rtype, existing, rdata));
    let before = set.resolve();
    let served = before.as_ref().map_or(&[][..], |before| &before.rdatas);
    let is_added =
        |rdata: &[u8]| *is_replacement || contains(explicit_rdatas, rdata) || !contains(served, rdata);
    let is_deleted = |rdata: &[u8]| match (contains(served, rdata), contains(&result.rdatas, rdata)) {
        (_, true) => is_added(rdata),
        (true, false) => true,
        // A CNAME that lost a conflict, or a record beyond the size limit of merged RRsets.
        (false, false) => *is_replacement || rtype == rtype::CNAME || contains(explicit_rdatas, rdata),
    };
    let new_write = |rdatas: Vec<Box<[u8]>>, ttl_secs| {
        let lease = if rdatas.is_empty() { None } else { result.lease.clone() };
        Arc::new(RrsetWrite {
            key: result.key.clone(),
            ttl_secs,
            rdatas,
            lease,
            author: Arc::clone(&result.author),
        })
    };
    let version = set.entries().map(|(_, entry)| entry.version()).max().unwrap_or_default();
    let records = || set.entries().filter(|(_, entry)| entry.legacy_origin().is_none());

    let mut change = EntryChanges::default();
    for rdata in result.rdatas.iter().filter(|rdata| is_added(rdata)) {
        let kind = RrsetEntryKind::Record { version: version.saturating_add(1) };
        change.added.push(RrsetEntry { write: new_write(vec![rdata.clone()], result.ttl_secs), kind });
    }
    let deleted = records().filter(|(_, entry)| entry.write.rdatas.iter().any(|rdata| is_deleted(rdata)));
    change.deleted.extend(deleted.map(|(dot, _)| dot));
    if !change.added.is_empty() || !change.deleted.is_empty() {
        change
            .deleted
            .extend(records().filter(|(_, entry)| entry.write.rdatas.is_empty()).map(|(dot, _)| dot));
        if change.added.is_empty() && !result.rdatas.is_empty() {
            change.added.push(RrsetEntry {
                write: new_write(Vec::new(), result.ttl_secs),
                kind: RrsetEntryKind::Record { version },
            });
        }
    }
    if let Some((_, legacy)) = set.legacy_entries().next()
        && set.live_records(legacy).any(is_deleted)
    {
        let remaining = set.live_records(legacy).filter(|rdata| !is_deleted(rdata)).map(Box::from).collect();
        change.added.push(RrsetEntry {
            write: new_write(remaining, legacy.write.ttl_secs),
            kind: legacy.kind.clone(),
        });
    }
    change
}

/// Collects the changes to individual RRsets into a delta.
struct DeltaBuilder<'r> {
    dot_issuer: &'r mut DotIssuer,
    delta: JournalDelta,
    deleted: Vec<Dot>,
}

impl<'r> DeltaBuilder<'r> {
    fn new(dot_issuer: &'r mut DotIssuer, author: &Arc<ChangeAuthor>) -> DeltaBuilder<'r> {
        DeltaBuilder {
            dot_issuer,
            delta: JournalDelta { author: Arc::clone(author), ..JournalDelta::default() },
            deleted: Vec::new(),
        }
    }

    /// Applies `change` to `set`, issuing a dot for each added record, and records it in the delta.
    fn apply_changes(&mut self, set: &mut ReplicatedRrset, change: EntryChanges) {
        let mut added = DotFun::default();
        for entry in change.added {
            let dot = self.dot_issuer.issue_dot();
            added.set(dot, entry.clone());
            self.delta.added.push((dot, entry));
        }
        set.join(&CausalContext::new(), added, &change.deleted.iter().copied().collect());
        self.deleted.extend(change.deleted);
    }

    /// If the delta deletes anything, a new dot is listed as deleted too, so that peers can tell from their
    /// context whether they missed the deletion.
    fn finish(mut self) -> JournalDelta {
        if !self.deleted.is_empty() {
            self.deleted.push(self.dot_issuer.issue_dot());
        }
        self.deleted.sort_unstable();
        JournalDelta { deleted: self.deleted.into_iter().collect(), ..self.delta }
    }
}
