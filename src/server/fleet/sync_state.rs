//! Saves this server's sync state and its votes on who generates DNSSEC keys, and then publishes them.

use std::sync::Arc;
use std::time::Instant;

use super::Fleet;
use steerdns_core::fleet::local::peer_addresses::PeerAddress;
use steerdns_core::fleet::local::sync_state::SyncInputs;
use steerdns_io::state::{self, FLEET_SYNC_FILE};

impl Fleet {
    pub(super) fn peer_addresses(&self) -> Vec<PeerAddress> {
        self.settings
            .peers
            .iter()
            .map(|address| (Arc::clone(address), self.mesh.server_at(address)))
            .collect()
    }

    /// Publishes what the previous run saved, which needs no write.
    pub(super) fn publish_stored_sync_state(&self, key_names: &[String]) {
        let unreached = self.member().unreached_peers(Instant::now());
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let stage = self.shared.stats.state.readiness.lifecycle().first_sync.clone();
        let is_holding_reload = self.alert_inputs.borrow().pending_removals.is_some();
        let inputs = SyncInputs {
            snapshot: &snapshot,
            key_names,
            unreached: &unreached,
            stage: &stage,
            is_holding_reload,
        };
        self.update(|member, time| member.publish_sync_state(None, &inputs, time));
    }

    /// `key_names` are the DNSSEC keys on disk, which must have been published already.
    pub(super) async fn publish_sync_state(&self, key_names: &[String]) {
        let readiness = &self.shared.stats.state.readiness;
        let unreached = self.member().unreached_peers(Instant::now());
        let snapshot = arc_swap::Guard::into_inner(self.shared.snapshot_cell.load());
        let last_stage = readiness.lifecycle().first_sync.clone();
        let is_holding_reload = self.alert_inputs.borrow().pending_removals.is_some();
        let inputs = SyncInputs {
            snapshot: &snapshot,
            key_names,
            unreached: &unreached,
            stage: &last_stage,
            is_holding_reload,
        };
        let stage = self.member().next_sync_stage(&inputs, Instant::now());
        // Key maintenance may have completed the sync meanwhile.
        if stage != last_stage {
            readiness.set_first_sync(stage.clone());
        }
        let inputs = SyncInputs { stage: &stage, ..inputs };
        let mut saved = self.update(|member, time| member.propose_sync_state(&inputs, time));
        if let Some(sync) = saved.clone()
            && self
                .shared
                .state_writer
                .enqueue_with_handle(FLEET_SYNC_FILE, move |state| state::write_fleet_sync(state, &sync))
                .wait()
                .await
                .is_err()
        {
            saved = None;
        }
        self.update(|member, time| member.publish_sync_state(saved, &inputs, time));
    }
}
