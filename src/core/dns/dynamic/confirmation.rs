//! Decides when a server may confirm a change that it has on disk and has pushed to its peers.
//!
//! A resolver or a CA may query any server, so every reachable peer must serve the change first. A peer need
//! not have it on disk: if it restarts, it [catches up](super::catch_up) like a server that was down.

use std::time::Duration;

/// How long a client waits for a change to reach the peers.
pub const REPLICATION_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait even for an unreachable peer, which may just have connected and not sent a heartbeat yet.
const MIN_WAIT: Duration = Duration::from_millis(100);

/// The peers that a change is waiting for.
#[derive(Clone, Debug)]
pub struct PendingConfirmation<Peer> {
    awaited: Vec<Peer>,
    in_handover: Vec<Peer>,
}

/// What to tell the client that made a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfirmationStatus<Peer> {
    /// Nothing yet.
    Waiting,
    /// Every reachable peer serves the change.
    Confirmed,
    /// These peers are reachable but have not replied. The change stays in effect.
    TimedOut(Vec<Peer>),
}

impl<Peer: Clone + PartialEq> PendingConfirmation<Peer> {
    /// Starts waiting for the peers that the change was pushed to.
    pub fn new(peers: impl IntoIterator<Item = Peer>) -> PendingConfirmation<Peer> {
        PendingConfirmation { awaited: peers.into_iter().collect(), in_handover: Vec::new() }
    }

    /// Records that `peer` [has applied](super::sync::SyncReply::applied_digest) the change.
    pub fn record_applied(&mut self, peer: &Peer) {
        self.awaited.retain(|awaited| awaited != peer);
    }

    /// Sets the peers whose old process still answers, and so lacks the change even if the new one has applied it.
    pub fn set_peers_in_handover(&mut self, peers: Vec<Peer>) {
        self.in_handover = peers;
    }

    /// Returns the status at `elapsed` after the push. A peer that has become unreachable is no longer
    /// awaited, because the connection to a failed server stays open for longer.
    pub fn poll(
        &mut self,
        elapsed: Duration,
        is_reachable: impl Fn(&Peer) -> bool,
    ) -> ConfirmationStatus<Peer> {
        self.awaited.retain(|peer| elapsed < MIN_WAIT || is_reachable(peer));
        self.in_handover.retain(&is_reachable);
        if self.awaited.is_empty() && self.in_handover.is_empty() {
            ConfirmationStatus::Confirmed
        } else if elapsed < REPLICATION_TIMEOUT {
            ConfirmationStatus::Waiting
        } else {
            let others = self.in_handover.iter().filter(|peer| !self.awaited.contains(peer));
            ConfirmationStatus::TimedOut(self.awaited.iter().chain(others).cloned().collect())
        }
    }
}
