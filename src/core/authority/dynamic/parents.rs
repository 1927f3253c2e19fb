//! Tracks the names between the apex and each writer's records. Each uses memory even if it has no records,
//! so it counts against the writer's quota.

use std::collections::BTreeMap;

use rpds::HashTrieMapSync;

use crate::dns::dynamic::rrset_write::{RrsetKey, RrsetWriter};
use crate::dns::wire::name::Name;

/// For each writer, the names below the apex that have RRsets of that writer somewhere below them. The value
/// counts the RRsets and the parent names directly below.
#[derive(Clone, Debug, Default)]
pub struct ParentNames(BTreeMap<RrsetWriter, HashTrieMapSync<Name, u32>>);

impl ParentNames {
    /// Returns the number of names between the apex and the records of `writer` (a cluster or the zone's
    /// `keys`). They count against its quota.
    pub fn count(&self, writer: &RrsetWriter) -> usize {
        self.0.get(writer).map_or(0, HashTrieMapSync::size)
    }

    /// Registers the names between the apex and a new RRset's owner as parent names, which count against the
    /// quota of whoever wrote the RRset.
    pub(super) fn add_rrset(&mut self, subject: &RrsetKey) {
        let names = self.0.entry(subject.writer.clone()).or_insert_with(HashTrieMapSync::new_sync);
        for name in ancestors_below_apex(subject) {
            if let Some(children) = names.get_mut(&name) {
                *children += 1;
                return;
            }
            names.insert_mut(name, 1);
        }
    }

    /// Releases the names between the apex and a deleted RRset's owner from the quota of the UPDATE client
    /// that wrote it, except those that its other records still lie below.
    pub(super) fn remove_rrset(&mut self, subject: &RrsetKey) {
        let Some(names) = self.0.get_mut(&subject.writer) else { return };
        for name in ancestors_below_apex(subject) {
            if let Some(children) = names.get_mut(&name).filter(|children| **children > 1) {
                *children -= 1;
                return;
            }
            names.remove_mut(&name);
        }
    }

    /// Iterates over the names between the apex and the stored records. A name is repeated for each writer (a
    /// cluster or the zone's `keys`) that has records below it.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Name> {
        self.0.values().flat_map(|names| names.keys())
    }
}

/// Returns the names between an RRset's owner and the apex, longest first.
fn ancestors_below_apex(subject: &RrsetKey) -> impl Iterator<Item = Name> {
    let apex_len = subject.zone.as_wire().len();
    std::iter::successors(subject.owner.parent(), Name::parent)
        .take_while(move |name| name.as_wire().len() > apex_len)
}
