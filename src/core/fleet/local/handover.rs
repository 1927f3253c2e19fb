//! Announces handovers. The old process keeps answering without receiving dynamic records, so the other members
//! must confirm no update until it has stopped.

use std::sync::Arc;

use super::LocalMember;
use crate::base::time::CurrentTime;
use crate::fleet::gossip_entry::GossipPriority;

/// The gossip key of the Unix time, in milliseconds, at which a member's handover started. Empty afterward.
const HANDOVER_KEY: &str = "handover";
/// How long the announcement of a reachable member applies.
pub const MAX_HANDOVER_MS: u64 = 15_000;

impl LocalMember {
    pub fn announce_handover(&mut self, time: CurrentTime) {
        self.publish(HANDOVER_KEY, &time.unix_ms().to_string(), GossipPriority::Immediate, time);
    }

    pub fn end_handover(&mut self, time: CurrentTime) {
        self.publish(HANDOVER_KEY, "", GossipPriority::Immediate, time);
    }

    pub fn peers_in_handover(&self, time: CurrentTime) -> Vec<Arc<str>> {
        let peers = self.peers.iter().filter(|(_, peer)| {
            let peer_ms = time.unix_ms().saturating_add_signed(peer.clock_offset_ms);
            let started_ms = peer.raw_value(HANDOVER_KEY).and_then(|value| value.parse().ok());
            started_ms.is_some_and(|started_ms| peer_ms.abs_diff(started_ms) < MAX_HANDOVER_MS)
        });
        peers.map(|(name, _)| Arc::clone(name)).collect()
    }
}
