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
    pub fn count(&self, writer: &RrsetWriter) -> usize {
        self.0.get(writer).map_or(0, HashTrieMapSync::size)
    }

    /// Registers the names between the apex and the owner of the new RRset `subject`.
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

    /// Unregisters the names above the deleted RRset `subject`, except those that still have other records of
    /// its writer below them.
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

    /// A name is repeated for each writer that has records below it.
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
