//! Decides whether a server must wait to receive its fleet's dynamic records.
//!
//! Without them, a server would deny names that exist, give secondaries an incomplete zone under the newest
//! serial, and check UPDATE prerequisites against stale data.

use std::time::Duration;

/// How long a connected peer may be silent before the server stops waiting for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The progress of replication from one peer in the fleet.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerProgress {
    /// Whether there is a connection to the peer.
    pub is_connected: bool,
    /// Whether this server has everything that the peer had when the connection was made.
    pub is_synced: bool,
    /// Whether the peer is known to be sending records that this server is missing.
    pub has_backlog: bool,
    /// The time since the peer last sent anything, or since the connection was made.
    pub idle: Duration,
}

/// Tracks whether the server is still waiting for the fleet's records.
#[derive(Clone, Debug)]
pub struct CatchUpState {
    /// How long after startup the server waits for peers to connect; `None` once the initial wait is over.
    connect_timeout: Option<Duration>,
}

impl CatchUpState {
    /// Peers that have not connected after `connect_timeout` are considered down.
    pub fn new(connect_timeout: Duration) -> CatchUpState {
        CatchUpState { connect_timeout: Some(connect_timeout) }
    }

    /// Returns whether the server must still wait for dynamic records from its peers, `uptime` after startup.
    /// `peers` lists all other known servers.
    ///
    /// After startup, it waits for all peers as long as they keep sending. Later, it waits only while a
    /// reconnected peer is sending a backlog.
    pub fn is_waiting(&mut self, peers: &[PeerProgress], uptime: Duration) -> bool {
        let mut sending =
            peers.iter().filter(|peer| peer.is_connected && !peer.is_synced && peer.idle < STALL_TIMEOUT);
        let Some(timeout) = self.connect_timeout else { return sending.any(|peer| peer.has_backlog) };
        let all_synced = !peers.is_empty() && peers.iter().all(|peer| peer.is_synced);
        if all_synced || uptime >= timeout && sending.next().is_none() {
            self.connect_timeout = None;
        }
        self.connect_timeout.is_some()
    }
}
