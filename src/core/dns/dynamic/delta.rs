//! Deltas: changes in a form that can be applied in any order, any number of times.

use std::sync::Arc;

use super::dots::{CausalContext, Dot};
use super::rrset::RrsetEntry;
use super::rrset_write::ChangeAuthor;

/// One UPDATE, or everything that a peer is missing. It is stored and applied atomically.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalDelta {
    pub added: Vec<(Dot, RrsetEntry)>,
    /// The dots that have no entry, or no longer have one. A change that deletes entries also adds a dot of
    /// its own here, so the context reveals whether a server missed the deletion.
    pub deleted: CausalContext,
    /// A lower bound for the offset of the [journal's head](super::journal::RecordJournal::head).
    pub head_offset: u64,
    /// The author that the audit log records for RRsets that the delta deletes.
    pub author: Arc<ChangeAuthor>,
}

impl JournalDelta {
    /// Estimates the relative size on disk, for deciding when to compact the journal: the number of added
    /// entries, plus one if there are deletions.
    pub fn storage_weight(&self) -> usize {
        self.added.len() + usize::from(!self.deleted.is_empty())
    }

    /// Returns whether the delta adds nothing, deletes nothing, and cannot advance the journal's head.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.deleted.is_empty() && self.head_offset == 0
    }
}
