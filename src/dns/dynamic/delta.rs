//! Deltas: changes in a form that can be applied in any order, any number of times.

use std::sync::Arc;

use super::dots::{CausalContext, Dot};
use super::rrset::SetEntry;
use super::write::Authorship;

/// One UPDATE, or everything that a peer lacks. It is stored and applied as a whole.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    /// The new entries.
    pub added: Vec<(Dot, SetEntry)>,
    /// The dots that have no entry (any more). A change that deletes entries also has a dot of its own here, so a server that missed the
    /// deletion can be recognized by its context.
    pub deleted: CausalContext,
    /// A lower bound for the offset of the [journal's head](super::journal::Journal::head).
    pub head_offset: u64,
    /// Who the audit log names for RRsets that the delta deletes.
    pub by: Arc<Authorship>,
}

impl Delta {
    /// The number of entries, plus one for any deletions: a measure of its size on the disk.
    pub fn weight(&self) -> usize {
        self.added.len() + usize::from(!self.deleted.is_empty())
    }

    /// Whether applying the delta can have no effect.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.deleted.is_empty() && self.head_offset == 0
    }
}
