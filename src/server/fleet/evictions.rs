//! Exchanges eviction claims with the fleet, so that only one nameserver evicts the clients of a node. The
//! servers take the same turns as for [notifications](super::dedup).

use std::cmp::Reverse;
use std::sync::Arc;

use super::Fleet;
use super::takeover::TURN_INTERVAL;
use super::votes::DISCOVERY_PERIOD;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::eviction::claim::{EvictionClaims, FleetEvictions, PeerEvictions};
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::member_state::EVICTIONS_KEY;

/// The maximum number of claims that a server publishes, so that they fit into one gossip value. Older ones
/// are omitted; the peers that were running at the time have recorded them.
const MAX_PUBLISHED_CLAIMS: usize = 1024;

impl Fleet {
    /// Returns what this server needs to avoid duplicating a peer's eviction (a hook call that disconnects
    /// the clients of a drained or failed node): how long it must wait for its turn, and which evictions each
    /// peer has started.
    pub(crate) fn evictions(&self) -> FleetEvictions {
        let (turn_delay, is_reachable) = (TURN_INTERVAL * self.turn_index(), self.reachability_check());
        let view = lock_ignore_poison(&self.view);
        let peers = view.members.iter().map(|(name, member)| PeerEvictions {
            server: Arc::clone(name),
            is_reachable: is_reachable(name, member),
            claims: Arc::clone(&member.state.evictions),
        });
        let peers = peers.collect();
        FleetEvictions { turn_delay, is_discovering: self.started_at.elapsed() < DISCOVERY_PERIOD, peers }
    }

    /// Gossips this server's newest eviction claims if they have changed. A claim tells peers that a hook
    /// call to disconnect the clients of a drained or failed node has started, and how far it has progressed.
    pub(crate) fn publish_evictions(&self, claims: &EvictionClaims) {
        let mut newest: Vec<_> = claims.iter().collect();
        newest.sort_by_key(|(_, claim)| Reverse(claim.id));
        newest.truncate(MAX_PUBLISHED_CLAIMS);
        let value = serde_json::to_string(&newest).unwrap_or_default();
        self.publish_if_changed(EVICTIONS_KEY, &value, GossipPriority::Immediate);
    }
}
