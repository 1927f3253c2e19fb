//! Dynamic records (dynamic zones and ACME challenges), which clients update while the server runs, and their
//! replication.
//!
//! The records form an add-wins observed-remove set without tombstones (Bieniusa et al., "An optimized
//! conflict-free replicated set", 2012), which is replicated by deltas (Almeida, Shoker and Baquero, "Delta
//! state replicated data types", 2018). Each addition has a unique *dot*, and each server tracks the dots
//! that it has seen, its *causal context*. A dot that is in the context but has no record was deleted. The
//! `dson` crate implements the contexts and the join.
//!
//! ```text
//! rrset_write     one writer's RRset, as the query path receives it
//! dots            sets of dots and their encoding
//! replica         the identity under which this server issues dots
//! rrset           the entries of one RRset, and their conflict resolution rules
//! delta           added entries and deleted dots: the unit of storage and replication
//! journal         all RRsets and the causal context; applies deltas and computes what a peer is missing
//! draft           turns local changes into deltas
//! journal_entry   deltas as JSON lines, and the legacy line format
//! sync            the protocol between two servers
//! confirmation    when a change may be confirmed to its client
//! catch_up        whether a server may return negative answers and accept updates yet
//! ```
//!
//! A *legacy* entry holds an entire RRset, for which the last writer wins. It comes from journal format 1 or a gossiped challenge.
//!
//! A member pushes each change to the other members. Once a second, it also pulls any changes that it has
//! missed. Replicated changes are applied atomically, so a response never reflects part of an UPDATE.
//!
//! Once the addition of a record has been acknowledged, only a nameserver that has received the record can
//! delete it. An acknowledged deletion is never undone, even if a nameserver is restored from a backup.
//!
//! A member generates a new replica identity at each startup, so you can safely restore or copy a state
//! directory. The replicated state grows by one ID range for each identity that is used to make a change.
//! From 256 ranges on, a member reuses its previous identity if it still has that identity's journal, and all
//! other members confirm that they have seen no newer IDs from it.
//!
//! The implementation uses only the low-level types of the `dson` crate, with one store per RRset. The
//! ready-made types of `dson`, `crdts` and `loro` are slower, lack delta updates or retain their entire
//! history. Raft is unsuitable because it requires a majority, so a two-member fleet could not accept updates
//! while one member was down.

pub mod catch_up;
pub mod confirmation;
pub mod delta;
pub mod dots;
pub mod draft;
pub mod journal;
pub mod journal_entry;
pub mod replica;
pub(crate) mod rrset;
pub mod rrset_write;
pub mod sync;
