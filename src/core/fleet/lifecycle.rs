//! The phases of a server process, and what it may do in each: answer queries, deny names, and report ready.
//!
//! ```text
//! handover --> TakingOver --has health and records, or deadline--> Serving --signal--> ShuttingDown
//! ordinary start ----------------------------------------------------^  \--handover--> Suspended
//! ```

use std::time::{Duration, Instant};

use super::join_state::{JoinStage, JoinState};
use crate::authority::plan::Plan;
use crate::authority::snapshot::Snapshot;
use crate::dns::dynamic::catch_up::{CatchUpState, PeerProgress};
use crate::observability::alert::condition::withdrawal::Withdrawal;

/// The maximum wait of a takeover for the first health checks (at most 1 s) and the fleet's dynamic records
/// (at most 7 s if a peer is down).
const MAX_TAKEOVER_WAIT: Duration = Duration::from_secs(10);
/// How long a server waits for the records of the peers that it dials, which may be down.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server without `peers` waits to be dialed. The others retry at least every 5 s.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ServerPhase {
    /// The old process of a handover answers all queries. The deadline is set by the first check.
    TakingOver { deadline: Option<Instant> },
    #[default]
    Serving,
    /// The server answers until `shutdown_delay` has passed.
    ShuttingDown,
    /// The server answers from its last snapshot, and changes nothing.
    Suspended,
}

/// Keeps a member that starts with an empty state directory out of service until it has the fleet's overrides,
/// dynamic records and DNSSEC keys.
///
/// This applies only with a shared CA key, where a server can lose its state and rejoin without an operator.
/// `Done` is saved, so a later outage of the fleet never makes a server unready.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FirstSyncStage {
    /// The server lacks the fleet's state, for the given reason.
    AwaitingPeers(String),
    /// The server has the fleet's state, but does not sign all signed zones with the fleet's keys yet.
    AwaitingKeys,
    /// The first sync is complete, or is not required.
    #[default]
    Done,
}

impl FirstSyncStage {
    /// Returns what the server is waiting for.
    pub fn cause(&self) -> Option<&str> {
        match self {
            FirstSyncStage::AwaitingPeers(reason) => Some(reason),
            FirstSyncStage::AwaitingKeys => Some("waiting for the DNSSEC keys of any signed zones"),
            FirstSyncStage::Done => None,
        }
    }
}

/// The state of one server process. The default is a standalone server after an ordinary start.
#[derive(Clone, Debug, Default)]
pub struct Lifecycle {
    phase: ServerPhase,
    /// `None` without a fleet.
    catch_up: Option<CatchUpState>,
    /// When the wait for the fleet's records started.
    catch_up_start: Option<Instant>,
    /// Whether the old process of a handover may still answer. It would lack new records, so updates must wait.
    pub has_predecessor: bool,
    pub join: JoinState,
    /// Whether this machine was removed from its fleet or replaced, so that no drain reaches it.
    pub is_revoked: bool,
    /// The progress of a new member.
    pub first_sync: FirstSyncStage,
    /// The operator's request to fail `/readyz`.
    pub withdrawal: Option<Withdrawal>,
}

impl Lifecycle {
    /// Makes the server a member named `server` that has yet to join. `peer_count` is the length of `peers`.
    pub fn start_joining(&mut self, server: &str, peer_count: usize) {
        self.join = JoinState::joining(server.into());
        self.catch_up = Some(CatchUpState::new(if peer_count == 0 { ACCEPT_TIMEOUT } else { DIAL_TIMEOUT }));
    }

    /// Leaves queries to the old process of a handover until [`Lifecycle::may_answer`] returns `true`.
    pub fn start_takeover(&mut self) {
        self.phase = ServerPhase::TakingOver { deadline: None };
        self.has_predecessor = true;
    }

    /// Makes `/readyz` fail until the process exits.
    pub fn start_shutdown(&mut self) {
        self.phase = ServerPhase::ShuttingDown;
    }

    /// Records that the next snapshot is this process's last.
    pub fn suspend(&mut self) {
        if self.phase != ServerPhase::ShuttingDown {
            self.phase = ServerPhase::Suspended;
        }
    }

    /// Returns whether the old process of a handover still answers, possibly with nodes that this one has removed.
    /// Evictions must wait.
    pub fn is_taking_over(&self) -> bool {
        matches!(self.phase, ServerPhase::TakingOver { .. })
    }

    /// Returns whether the server has received a signal to stop.
    pub fn is_shutting_down(&self) -> bool {
        self.phase == ServerPhase::ShuttingDown
    }

    /// Returns whether commands, updates, notifications and evictions must wait, because they would not reach the
    /// fleet yet.
    pub fn is_awaiting_join(&self) -> bool {
        self.join.stage() == JoinStage::Joining && self.phase != ServerPhase::Suspended
    }

    /// Returns whether this process takes queries. A takeover ends once it can answer all of them immediately.
    pub fn may_answer(&mut self, snapshot: &Snapshot, now: Instant) -> bool {
        if let ServerPhase::TakingOver { deadline } = &mut self.phase {
            let is_incomplete = snapshot.is_warming_up || snapshot.dynamic.is_catching_up;
            if is_incomplete && now < *deadline.get_or_insert(now + MAX_TAKEOVER_WAIT) {
                return false;
            }
            self.phase = ServerPhase::Serving;
        }
        true
    }

    /// Returns whether the fleet may have dynamic records that this server lacks, so that it must deny no name
    /// in a dynamic zone. `peers` lists all other known members.
    pub fn may_lack_records(&mut self, plan: &Plan, peers: &[PeerProgress], now: Instant) -> bool {
        let Some(catch_up) = &mut self.catch_up else { return false };
        // A suspended server receives no more records, while its peers keep confirming them.
        let is_disconnected = self.phase == ServerPhase::Suspended || self.join.stage() == JoinStage::Joining;
        let is_waiting = is_disconnected
            || catch_up
                .is_waiting(peers, now.saturating_duration_since(*self.catch_up_start.get_or_insert(now)));
        is_waiting && plan.has_dynamic_zone()
    }

    /// Returns why `/readyz` fails, which makes routers and load balancers send no queries here. Anyone may read
    /// the text.
    ///
    /// Every cause must be specific to this server. One that all nameservers share, such as failed nodes, a
    /// rejected configuration or an unreachable repository, would withdraw all of them at once.
    pub fn unready_cause(&self, snapshot: &Snapshot) -> Option<&str> {
        if self.is_shutting_down() {
            Some("shutting down")
        } else if self.withdrawal.is_some() {
            Some("withdrawn by an operator")
        } else if self.is_revoked {
            Some("no longer a member of its fleet")
        } else if let Some(cause) = self.first_sync.cause() {
            Some(cause)
        } else if self.phase != ServerPhase::Serving {
            None
        } else if snapshot.is_warming_up {
            // This ends at most a second after startup, whatever the health checks report.
            Some("waiting for the initial health checks")
        } else {
            snapshot.inventories.is_loading.then_some("waiting for the first list of an inventory")
        }
    }
}
