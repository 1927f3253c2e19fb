//! How other tasks reach the fleet.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Fleet;
use crate::identity;
use crate::stats::ServerStats;
use crate::stats::readiness::ReadinessState;
use steerdns_config::server::ServerConfig;
use steerdns_core::base::time::CurrentTime;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::fleet::join_state::JoinStage;
use steerdns_core::fleet::lifecycle::FirstSyncStage;
use steerdns_core::fleet::local::LocalMember;
use steerdns_core::fleet::local::sync_state::StoredFleetSync;
use steerdns_core::fleet::member_access::MemberAccess;
use steerdns_core::observability::alert::condition::AlertCondition;
use steerdns_io::state;

/// A handle to the fleet. It is empty until this server has joined, and without `[fleet]`.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetHandle {
    fleet: Arc<OnceLock<Arc<Fleet>>>,
    readiness: ReadinessState,
}

impl FleetHandle {
    /// Marks the server as joining if `config` has a fleet. Call this before the first snapshot is published.
    pub(crate) fn new(config: &ServerConfig, stats: &ServerStats) -> FleetHandle {
        let readiness = stats.state.readiness.clone();
        if let Some(settings) = config.fleet.as_ref().map(|fleet| &fleet.value) {
            readiness.update(|lifecycle| {
                lifecycle.start_joining(&identity::member_name(settings), settings.peers.len())
            });
            let is_synced = || {
                state::read_fleet_sync(&config.state).is_ok_and(|stored: StoredFleetSync| stored.is_synced)
            };
            if settings.ca_key_file.is_some() && !is_synced() {
                readiness.set_first_sync(FirstSyncStage::AwaitingPeers("waiting to join the fleet".into()));
            }
        }
        FleetHandle { fleet: Arc::default(), readiness }
    }

    pub(crate) fn get(&self) -> Option<&Arc<Fleet>> {
        self.fleet.get()
    }

    /// Like [`FleetHandle::get`], but first waits until this server has tried to join. Anything that must reach
    /// the fleet uses this, because a server that is still starting is not standalone.
    pub(crate) async fn wait_for_join(&self) -> Option<&Arc<Fleet>> {
        self.readiness.wait_until(|lifecycle| !lifecycle.is_awaiting_join()).await;
        self.get()
    }

    pub(super) fn set_joined(&self, fleet: Arc<Fleet>) {
        let _ = self.fleet.set(fleet);
        if let Some(message) = self.readiness.update(|lifecycle| lifecycle.join.mark_joined()) {
            tracing::info!("{message}");
        }
    }

    /// Returns why this server has failed to join, or was removed.
    pub(crate) fn join_error(&self) -> Option<String> {
        self.readiness.lifecycle().join.join_error().map(str::to_owned)
    }

    /// Returns whether `[fleet]` is configured, but this server has not joined yet or has failed to.
    pub(crate) fn is_outside_fleet(&self) -> bool {
        matches!(self.readiness.lifecycle().join.stage(), JoinStage::Joining | JoinStage::Outside)
    }

    /// Returns the fleet's section of `/status`, which is null without `[fleet]`.
    pub(crate) fn status_json(&self) -> Value {
        let status = self.get().map_or(Value::Null, |fleet| fleet.status_json());
        self.readiness.lifecycle().join.annotate_status(status)
    }

    pub(crate) fn alert_conditions(&self, unix_time: Duration) -> Vec<AlertCondition> {
        let others = self.get().map(|fleet| fleet.alert_conditions(unix_time)).unwrap_or_default();
        self.readiness.lifecycle().join.alert_conditions(others)
    }

    /// Returns whether this new member has the fleet's state, and only needs to sign its zones to be ready.
    pub(crate) fn is_awaiting_keys(&self) -> bool {
        self.readiness.lifecycle().first_sync == FirstSyncStage::AwaitingKeys
    }

    /// Call this once the server signs its zones with all DNSSEC keys that it has received.
    pub(crate) fn complete_first_sync(&self) {
        self.readiness.set_first_sync(FirstSyncStage::Done);
    }

    pub(crate) fn may_generate_keys(&self, origin: &Name) -> bool {
        self.get().is_some_and(|fleet| fleet.member().may_generate_keys(origin))
    }

    /// Explains, for an alert, why `origin` has no DNSSEC keys yet, and what the operator can do.
    pub(crate) fn explain_missing_keys(&self, origin: &Name) -> String {
        let Some(fleet) = self.get() else {
            return "this nameserver has not joined its fleet; see `steerdns status --fleet`".into();
        };
        let unreached = fleet.member().unreached_peers(Instant::now());
        fleet.member().explain_missing_keys(origin, &unreached)
    }
}

impl MemberAccess for FleetHandle {
    fn with_member<T>(&mut self, operation: impl FnOnce(&mut LocalMember, CurrentTime) -> T) -> Option<T> {
        self.get().map(|fleet| fleet.update(operation))
    }
}
