//! Keeps a fleet member that starts with an empty state directory out of service until it has the fleet's
//! overrides, dynamic records and DNSSEC keys.
//!
//! ```text
//! AwaitingPeers --copied from a synced peer, or all peers are new--> AwaitingKeys --signs every zone--> Done
//! ```
//!
//! This applies only with a shared CA key, where a server can lose its state and rejoin without an operator.
//! `Done` is saved, so a later outage of the fleet never makes a server unready.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use super::{Fleet, FleetView};
use crate::stats::ServerStats;
use steerdns_config::text::wording::format_list;
use steerdns_core::base::lock::lock_ignore_poison;

/// How far a server is in its first sync with its fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum FirstSyncStage {
    /// The server lacks the fleet's state, for the given reason.
    AwaitingPeers(String),
    /// The server has the fleet's state, but does not sign all signed zones with the fleet's keys yet.
    AwaitingKeys,
    /// The first sync is complete, or is not required.
    #[default]
    Done,
}

/// The progress of the first sync, shared by the fleet and key maintenance.
#[derive(Debug, Default)]
pub(crate) struct FirstSync {
    stage: Mutex<FirstSyncStage>,
    /// Holds the state of `/readyz`; `None` if no first sync is required.
    stats: Option<Arc<ServerStats>>,
}

impl FirstSync {
    /// Starts the wait of a new fleet member for the state of the other nameservers. `/readyz`, whose state is
    /// in `stats`, fails until the wait is over.
    pub(super) fn start(stats: &Arc<ServerStats>) -> FirstSync {
        let first_sync = FirstSync { stage: Mutex::default(), stats: Some(Arc::clone(stats)) };
        first_sync.set_stage(FirstSyncStage::AwaitingPeers("waiting to join the fleet".into()));
        first_sync
    }

    /// Returns how far this server is in copying the state of its fleet for the first time.
    pub(super) fn stage(&self) -> FirstSyncStage {
        lock_ignore_poison(&self.stage).clone()
    }

    /// Records how far this server is in copying the state of its fleet for the first time. If that has
    /// changed, logs it and updates `/readyz`.
    fn set_stage(&self, stage: FirstSyncStage) {
        let mut current = lock_ignore_poison(&self.stage);
        if *current == stage {
            return;
        }
        let cause = match &stage {
            FirstSyncStage::AwaitingPeers(reason) => Some(reason.clone()),
            FirstSyncStage::AwaitingKeys => Some("waiting for the DNSSEC keys of any signed zones".into()),
            FirstSyncStage::Done => None,
        };
        match &cause {
            Some(cause) => tracing::info!(target: "steerdns::server::fleet", "not ready: {cause}"),
            None => {
                tracing::info!(target: "steerdns::server::fleet", "finished the first sync with the fleet")
            }
        }
        if let Some(stats) = &self.stats {
            stats.readiness().set_first_sync_cause(cause);
        }
        *current = stage;
    }

    /// Returns whether this new fleet member has received the fleet's state, and only needs to sign its zones
    /// to be ready.
    pub(crate) fn is_awaiting_keys(&self) -> bool {
        self.stage() == FirstSyncStage::AwaitingKeys
    }

    /// Marks this server's first sync with its fleet of nameservers as finished, so that it no longer makes
    /// `/readyz` fail. Call this once the server signs its zones with all DNSSEC keys that it has received.
    pub(crate) fn complete(&self) {
        self.set_stage(FirstSyncStage::Done);
    }
}

impl Fleet {
    /// Returns the addresses in the `peers` setting that do not lead to this server or to a reachable peer
    /// whose published state has arrived. An address that leads to the same server as an earlier one is
    /// included, because its DNS record may be outdated.
    pub(super) fn unreached_peers(&self) -> Vec<Arc<str>> {
        let names: Vec<_> = self.settings.peers.iter().map(|address| self.mesh.server_at(address)).collect();
        let (view, now) = (lock_ignore_poison(&self.view), Instant::now());
        let is_current = |name: &Arc<str>| {
            *name == self.signer.name || view.members.get(name).is_some_and(|member| member.is_current(now))
        };
        let (mut reached, mut unreached) = (BTreeSet::new(), Vec::new());
        for (address, name) in self.settings.peers.iter().zip(names) {
            if !name.is_some_and(|name| is_current(&name) && reached.insert(name)) {
                unreached.push(Arc::clone(address));
            }
        }
        unreached
    }

    /// Checks whether this server, if it is new to its fleet of nameservers, has received and applied their
    /// shared state, and records what it is still waiting for. `unreached` lists the configured peer
    /// addresses that it has no state from (see [`Fleet::unreached_peers`]).
    pub(super) fn advance_first_sync(&self, unreached: &[Arc<str>]) {
        if !matches!(self.first_sync.stage(), FirstSyncStage::AwaitingPeers(_)) {
            return;
        }
        let is_importing = self.pending_imports.load(Ordering::Acquire) > 0
            || self.shared.snapshot_cell.load().dynamic.is_catching_up;
        let reason = lock_ignore_poison(&self.view).first_sync_obstacle(unreached, Instant::now());
        let reason = reason.or_else(|| is_importing.then(|| "applying the fleet's state".to_owned()));
        self.first_sync.set_stage(reason.map_or(FirstSyncStage::AwaitingKeys, FirstSyncStage::AwaitingPeers));
    }
}

impl FleetView {
    /// Returns why a new server cannot rely on the state that it has received from its fleet, or `None` if it
    /// can. `unreached` lists the configured peer addresses that it has received nothing from.
    fn first_sync_obstacle(&self, unreached: &[Arc<str>], now: Instant) -> Option<String> {
        let mut has_synced_peer = false;
        for (name, member) in self.members.iter().filter(|(_, member)| member.is_current(now)) {
            // The new server has no earlier configuration, so it has loaded the change that its peer holds
            // back.
            if member.state.sync.as_ref().is_some_and(|sync| sync.is_holding_reload) {
                return Some(format!(
                    "a destructive configuration change is awaiting confirmation on {name}; confirm or \
                     revert the change"
                ));
            }
            has_synced_peer |= member.state.sync.as_ref().is_none_or(|sync| sync.is_synced);
        }
        (!has_synced_peer && !unreached.is_empty())
            .then(|| format!("waiting for the fleet's state from {}", format_list(unreached, "and")))
    }
}
