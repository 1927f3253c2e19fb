//! The values that the gossip engine carries between members.

use std::sync::Arc;

/// The maximum combined length of a key and its value, in bytes. A message holds 64 KiB, of which the digest
/// of 200 servers with long names takes 23 KiB.
pub const MAX_ENTRY_LEN: usize = 32 << 10;

/// A key-value pair published by a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEntry {
    /// The name of the publishing server, as reported by gossip.
    pub owner: Arc<str>,
    /// The owner's engine generation when it wrote the value. Each engine start uses a higher number;
    /// chitchat may still relay values from the previous one.
    pub generation: u64,
    pub key: String,
    /// The value with its stamp and signature; see [`members`](super::members).
    pub value: String,
}

/// How urgently a value must reach the other servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipPriority {
    /// Within a second or two.
    Normal,
    /// As fast as gossip allows, because DNS responses depend on it.
    High,
    /// Like `High`, and also pushed directly to the servers whose connection has no backlog.
    Expedited,
    /// Ahead of the gossip backlog: pushed directly to connected servers.
    Immediate,
}

pub(super) fn to_json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
