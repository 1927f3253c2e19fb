//! One step of a server's eviction task: runs the [`EvictionManager`], and exchanges claims with the fleet.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::lifecycle::Lifecycle;
use super::member_access::MemberAccess;
use crate::authority::snapshot::Snapshot;
use crate::base::time::CurrentTime;
use crate::observability::alert::condition::AlertCondition;
use crate::observability::eviction::claim::{EvictionClaims, FleetEvictions};
use crate::observability::eviction::hook::EvictionHook;
use crate::observability::eviction::manager::machines::StoredMachines;
use crate::observability::eviction::manager::{EvictionError, EvictionEvent, EvictionManager};

/// The result of an [attempt](crate::observability::eviction::manager::EvictionStep::Attempt).
pub struct FinishedAttempt {
    pub claim_id: u64,
    pub result: Result<(), EvictionError>,
}

/// What the caller of a step must report, run and store.
pub struct EvictionActions {
    pub events: Vec<EvictionEvent>,
    /// `None` if unchanged.
    pub claims_to_store: Option<EvictionClaims>,
    /// `None` if unchanged.
    pub machines_to_store: Option<StoredMachines>,
}

pub struct EvictionCoordinator {
    manager: EvictionManager,
    stored: EvictionClaims,
    /// The claims that the fleet has, or `None` if this run has published none.
    published: Option<EvictionClaims>,
}

impl EvictionCoordinator {
    /// Continues with what the previous run stored.
    pub fn new(stored: EvictionClaims, machines: StoredMachines, time: CurrentTime) -> EvictionCoordinator {
        let manager = EvictionManager::new(stored.clone(), time.unix_micros()).with_machines(machines, time);
        EvictionCoordinator { manager, stored, published: None }
    }

    /// Records the `finished` attempts, and then starts, retries or cancels the evictions that are due.
    pub fn step(
        &mut self,
        finished: impl IntoIterator<Item = FinishedAttempt>,
        snapshot: &Arc<Snapshot>,
        hooks: &[Arc<EvictionHook>],
        lifecycle: &Lifecycle,
        fleet: &mut impl MemberAccess,
        time: CurrentTime,
    ) -> EvictionActions {
        let mut events = self.record_results(finished, time);
        if !lifecycle.is_taking_over() {
            // A server that is about to join must not evict, but must record which nodes it returns.
            let peers =
                fleet.with_member(|member, time| member.evictions(time.instant)).unwrap_or_else(|| {
                    FleetEvictions {
                        is_discovering: lifecycle.is_awaiting_join(),
                        ..FleetEvictions::default()
                    }
                });
            events.extend(self.manager.update(snapshot, hooks, &peers, time.instant));
        }
        self.share_state(events, fleet, time)
    }

    /// The step of a server that is shutting down, which starts no further attempt.
    pub fn finish_attempt(
        &mut self,
        finished: FinishedAttempt,
        fleet: &mut impl MemberAccess,
        time: CurrentTime,
    ) -> EvictionActions {
        let events = self.record_results([finished], time);
        self.share_state(events, fleet, time)
    }

    pub fn alert_conditions(&self, time: CurrentTime) -> Vec<AlertCondition> {
        self.manager.alert_conditions(time.instant, time.unix_time)
    }

    /// See [`EvictionManager::pending_addresses`].
    pub fn pending_addresses(&self) -> BTreeSet<IpAddr> {
        self.manager.pending_addresses()
    }

    fn record_results(
        &mut self,
        finished: impl IntoIterator<Item = FinishedAttempt>,
        time: CurrentTime,
    ) -> Vec<EvictionEvent> {
        let record = |FinishedAttempt { claim_id, result }| {
            self.manager.finish_attempt(claim_id, result, time.instant)
        };
        finished.into_iter().filter_map(record).collect()
    }

    fn share_state(
        &mut self,
        events: Vec<EvictionEvent>,
        fleet: &mut impl MemberAccess,
        time: CurrentTime,
    ) -> EvictionActions {
        let claims = self.manager.claims();
        fleet.with_member(|member, time| {
            if self.published.as_ref() != Some(&claims) {
                member.publish_evictions(self.published.insert(claims.clone()), time);
            }
            member.publish_rotation_report(self.manager.rotation_report(), time);
        });
        let claims_to_store = (claims != self.stored).then(|| {
            self.stored.clone_from(&claims);
            claims
        });
        EvictionActions {
            events,
            claims_to_store,
            machines_to_store: self.manager.take_machines_to_store(time),
        }
    }
}
