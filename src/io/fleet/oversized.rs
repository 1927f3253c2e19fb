//! Skips gossip values that are too long to be transmitted.
//!
//! A server running an older release writes such values during a large outage. chitchat requests a server's
//! values in order, so everything written later would be blocked too: votes, operator commands and
//! heartbeats. When such a server's replies deliver nothing although it has newer versions, this side claims
//! to have the next version, and repeats that until values flow again. All versions before the long value
//! have been overwritten by later ones, or they would have arrived.

use std::collections::HashMap;
use std::sync::Arc;

use chitchat::{Chitchat, ChitchatId, ChitchatMessage, Deserializable, Serializable, Version};

/// The number of consecutive replies without progress after which a version is skipped.
const MAX_STALLED_REPLIES: u32 = 2;
/// A reply larger than this may have been cut off by a full message, so it is no evidence of an oversized
/// value.
const FULL_REPLY_BYTES: usize = 8192;

/// Detects and skips oversized values by tracking the last gossip reply from each server.
#[derive(Debug, Default)]
pub(super) struct OversizedSkipper(HashMap<Arc<str>, LastReply>);

#[derive(Debug)]
struct LastReply {
    id: ChitchatId,
    /// The latest version known locally when the reply arrived. The next field is the server's own latest
    /// version.
    local_version: Version,
    remote_version: Version,
    is_full: bool,
    /// The number of consecutive replies without progress before this one.
    stalled_replies: u32,
}

impl OversizedSkipper {
    /// If repeated replies such as `message` bring no progress, marks the blocking version as received.
    /// Returns whether it did, in which case an immediate new gossip round is worthwhile.
    ///
    /// Call it before `engine` processes this message, and after it has processed all earlier ones.
    pub(super) fn skip_if_blocked(
        &mut self,
        from: &Arc<str>,
        message: &ChitchatMessage,
        engine: &mut Chitchat,
    ) -> bool {
        let ChitchatMessage::SynAck { digest, delta } = message else { return false };
        let Some((id, remote_version)) = parse_sender_version(from, &digest.serialize_to_vec()) else {
            return false;
        };
        let local_version = engine.node_state(&id).map_or(0, |state| state.max_version());
        let previous = self.0.remove(from).filter(|previous| {
            previous.id == id
                && previous.local_version == local_version
                && previous.remote_version > local_version
                && !previous.is_full
        });
        let stalled_replies = previous.map_or(0, |previous| previous.stalled_replies + 1);
        let skipped = stalled_replies >= MAX_STALLED_REPLIES && skip_version(engine, &id);
        let (local_version, stalled_replies) =
            if skipped { (local_version + 1, 0) } else { (local_version, stalled_replies) };
        let is_full = delta.serialized_len() > FULL_REPLY_BYTES;
        self.0.insert(
            Arc::clone(from),
            LastReply { id, local_version, remote_version, is_full, stalled_replies },
        );
        skipped
    }
}

/// Finds the entry of `server` in the serialized chitchat digest that it sent, and returns the ID of its
/// newest generation and the highest version of its gossip values. The format is `count (u16) { id heartbeat
/// last_gc_version max_version }`.
fn parse_sender_version(server: &str, digest: &[u8]) -> Option<(ChitchatId, Version)> {
    let mut rest = digest;
    let mut newest = None::<(ChitchatId, Version)>;
    for _ in 0..u16::deserialize(&mut rest).ok()? {
        let id = ChitchatId::deserialize(&mut rest).ok()?;
        let [_, _, remote_version] = [(); 3].map(|()| u64::deserialize(&mut rest).unwrap_or_default());
        let is_later = newest.as_ref().is_none_or(|(newest, _)| newest.generation_id < id.generation_id);
        if *id.node_id == *server && is_later {
            newest = Some((id, remote_version));
        }
    }
    newest
}

/// Marks the next version of server `id` as already received. Returns `false` if the engine does not know the
/// server.
fn skip_version(engine: &mut Chitchat, id: &ChitchatId) -> bool {
    let Some(state) = engine.node_state(id) else { return false };
    let max_version = state.max_version();
    let gc_version = state.last_gc_version();
    let values = state.key_values_including_deleted().map(|(key, value)| (key.to_owned(), value.clone()));
    let values: Vec<_> = values.collect();
    engine.reset_node_state_if_update(id, values.into_iter(), max_version + 1, gc_version);
    true
}
