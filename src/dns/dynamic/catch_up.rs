//! Decides whether a server must wait for the records of its fleet.
//!
//! A server that lacks them would deny names that exist, give secondaries an incomplete zone under the newest serial, and check the
//! prerequisites of an UPDATE against stale data.

use std::time::Duration;

/// How long a linked peer may send nothing before the server stops waiting for it.
const STALL_MAX: Duration = Duration::from_secs(20);

/// The state of replication from one other server of the fleet.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeerProgress {
    /// Whether there is a connection to the peer.
    pub is_linked: bool,
    /// Whether this server has everything that the peer had when the connection was made.
    pub is_synced: bool,
    /// Whether the peer is known to be sending records that this server lacks.
    pub is_behind: bool,
    /// The time since the peer last sent anything, or since the connection was made.
    pub idle: Duration,
}

/// The wait for the fleet's records.
#[derive(Clone, Debug)]
pub struct CatchUp {
    /// How long after the start the server waits for peers to connect; `None` once the initial wait is over.
    connect_timeout: Option<Duration>,
}

impl CatchUp {
    /// Starts waiting. Peers that have not connected after `connect_timeout` are considered down.
    pub fn new(connect_timeout: Duration) -> CatchUp {
        CatchUp { connect_timeout: Some(connect_timeout) }
    }

    /// Whether the server must wait, `uptime` after its start. `peers` has all other servers that it knows of.
    ///
    /// After a start, it waits for all peers, as long as they keep sending. Later it waits only while a peer that has reconnected is
    /// sending a backlog.
    pub fn is_waiting(&mut self, peers: &[PeerProgress], uptime: Duration) -> bool {
        let mut sending =
            peers.iter().filter(|peer| peer.is_linked && !peer.is_synced && peer.idle < STALL_MAX);
        let Some(timeout) = self.connect_timeout else { return sending.any(|peer| peer.is_behind) };
        let has_all = !peers.is_empty() && peers.iter().all(|peer| peer.is_synced);
        if has_all || uptime >= timeout && sending.next().is_none() {
            self.connect_timeout = None;
        }
        self.connect_timeout.is_some()
    }
}
