//! Tracks for how long each peer has been reachable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::observability::eviction::claim::{FleetEvictions, PeerEvictions};

/// How long the earlier claims of a peer that has become reachable may take to arrive.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// Since when each reachable peer has been reachable, by its name and generation.
#[derive(Debug, Default)]
pub(super) struct PeerContacts(BTreeMap<(Arc<str>, u64), Instant>);

impl PeerContacts {
    pub(super) fn update(&mut self, fleet: &FleetEvictions, now: Instant) {
        let runs = fleet.peers.iter().filter(|peer| peer.is_reachable).map(run_of);
        self.0 = runs.map(|run| (run.clone(), self.0.get(&run).copied().unwrap_or(now))).collect();
    }

    /// Returns whether a claim that arrives from `peer` now was also made just now.
    pub(super) fn is_in_contact(&self, peer: &PeerEvictions, now: Instant) -> bool {
        self.0.get(&run_of(peer)).is_some_and(|since| now >= *since + RECONNECT_TIME)
    }
}

fn run_of(peer: &PeerEvictions) -> (Arc<str>, u64) {
    (Arc::clone(&peer.server), peer.generation)
}
