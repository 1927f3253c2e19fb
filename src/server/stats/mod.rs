//! The metrics, shared state and events of a server, from which `/metrics` and `/status` are rendered.

mod counters;
pub(crate) mod encrypted;
pub(crate) mod evictions;
pub(crate) mod inventories;
pub(crate) mod listeners;
mod metrics;
pub(crate) mod readiness;
mod series;
mod shared_state;
pub mod status;
pub(crate) mod udp;
pub(crate) mod updates;
pub(crate) mod write_errors;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::counters::ServerMetrics;
use self::shared_state::SharedState;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::steering::service::ServiceId;
use steerdns_io::admin::events::EventLog;

/// What the tasks report about the server.
#[derive(Debug)]
pub struct ServerStats {
    started: Instant,
    /// The Unix time at `started`. The wall clock is read only once, so that reported times are stable.
    started_unix: Duration,
    events: Arc<EventLog>,
    pub metrics: ServerMetrics,
    pub(crate) state: SharedState,
}

impl ServerStats {
    pub fn new(now: Instant) -> ServerStats {
        ServerStats {
            started: now,
            started_unix: Duration::ZERO,
            events: Arc::default(),
            metrics: ServerMetrics::default(),
            state: SharedState::new(now),
        }
    }

    pub(crate) fn events(&self) -> &Arc<EventLog> {
        &self.events
    }

    pub(crate) fn with_start_time(self, unix_time: Duration) -> ServerStats {
        ServerStats { started_unix: unix_time, ..self }
    }

    pub(crate) fn to_unix_time(&self, instant: Instant) -> Duration {
        self.started_unix + instant.saturating_duration_since(self.started)
    }

    /// Returns when the active configuration was loaded.
    fn loaded_at(&self) -> Instant {
        lock_ignore_poison(&self.metrics.reloads.reloaded_at).unwrap_or(self.started)
    }
}

/// Returns the services that have no healthy node in at least one of their address families.
fn all_down_services(snapshot: &Snapshot) -> BTreeSet<ServiceId> {
    let groups = snapshot.plan.groups.iter().zip(&snapshot.all_down).filter(|(_, down)| **down);
    groups.flat_map(|(group, _)| group.services.iter().copied()).collect()
}
