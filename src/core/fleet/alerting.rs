//! One step of a server's alerting task.
//!
//! ```text
//! Snapshot, server conditions --> AlertManager --> AlertDeduplicator <--> the peers' reports
//!                                                         \--> one queue per notifier
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::gossip_entry::GossipPriority;
use super::member_access::MemberAccess;
use super::notifications::shared_incidents::SharedIncidents;
use super::notifications::{
    AlertDeduplicator, DeferredNotification, DispatchActions, NotifierQueues, QueueRevisions,
    QueuedNotifications,
};
use crate::authority::snapshot::Snapshot;
use crate::base::time::CurrentTime;
use crate::observability::alert::active::ActiveAlerts;
use crate::observability::alert::condition::batch::ConditionBatch;
use crate::observability::alert::condition::evaluate::HealthConditions;
use crate::observability::alert::condition::expiry::{
    certificate_expiry_conditions, override_expiry_conditions,
};
use crate::observability::alert::condition::flapping::FlapMonitor;
use crate::observability::alert::condition::recovery::has_recovered;
use crate::observability::alert::condition::traffic_share::add_traffic_shares;
use crate::observability::alert::condition::{AlertCondition, AlertKind};
use crate::observability::alert::delivery::incident_keys::OpenIncidents;
use crate::observability::alert::manager::{AlertManager, StoredAlert};
use crate::observability::alert::notification::{Alert, AlertEvent, Notification};
use crate::observability::alert::timing::AlertTiming;

/// How long the conditions of an unchanged snapshot are reused. Some conditions arise only because time passes.
const CONDITION_CACHE_TTL: Duration = Duration::from_secs(5);

/// The alert state that survives a restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredAlerts {
    /// Alerts that were reported and have not been resolved.
    #[serde(rename = "told")]
    pub reported: Vec<StoredAlert>,
    /// Undelivered notifications by receiver, or by mailbox for email.
    pub waiting: QueuedNotifications,
    /// The keys of the fleet's open incidents.
    #[serde(default)]
    pub incidents: Arc<OpenIncidents>,
    /// Notifications that wait for this server's turn in its fleet.
    #[serde(default)]
    pub deferred: Vec<DeferredNotification>,
    /// The open incidents of all fleet members.
    #[serde(default)]
    pub shared: Arc<SharedIncidents>,
    /// The groups whose incidents were opened outside a fleet, under this server's own key.
    #[serde(default)]
    pub standalone: BTreeSet<Arc<str>>,
}

/// What the caller of [`AlertCoordinator::dispatch`] must log and pass on.
pub struct AlertActions {
    /// The summaries of the notifications that a peer has already delivered.
    pub skipped: Vec<String>,
    /// All firing alerts, for receivers that take them as a set, or `None` if they are unchanged.
    pub firing: Option<Vec<Alert>>,
}

pub struct AlertCoordinator {
    manager: AlertManager,
    dedup: AlertDeduplicator,
    flapping: FlapMonitor,
    cache: HealthConditionCache,
    /// The undelivered notifications, by notifier, about an isolation that has ended but may still return.
    withheld: Vec<(Arc<str>, Arc<Notification>)>,
    /// The manager's revision that [`ActiveAlerts`] shows.
    shown_revision: Option<u64>,
    /// The manager's revision when its alerts were last passed on, and whether this server was in a fleet then.
    last_shared: Option<(u64, bool)>,
    stored: Arc<StoredAlerts>,
    /// The revisions of the manager and the queues that `stored` reflects.
    stored_revisions: Option<(u64, QueueRevisions)>,
}

impl AlertCoordinator {
    /// Continues with what the previous run stored. The caller must put `stored.waiting` back into the queues.
    pub fn new(stored: Arc<StoredAlerts>, timing: AlertTiming, time: CurrentTime) -> AlertCoordinator {
        let mut manager = AlertManager::new(timing);
        manager.restore(stored.reported.clone(), time.unix_time);
        let dedup = AlertDeduplicator::new(Arc::clone(&stored.incidents), stored.deferred.clone(), time)
            .with_shared_incidents(Arc::clone(&stored.shared), &stored.waiting, time);
        AlertCoordinator {
            manager,
            dedup,
            flapping: FlapMonitor::from_stored(&stored.reported, time.instant),
            cache: HealthConditionCache::default(),
            withheld: Vec::new(),
            shown_revision: None,
            last_shared: None,
            stored,
            stored_revisions: None,
        }
    }

    pub fn set_timing(&mut self, timing: AlertTiming) {
        self.manager.set_timing(timing);
    }

    /// Updates `active`, and returns the notifications that became due, whichever member sends them.
    /// `server_conditions` are those that no snapshot shows, such as a rejected reload.
    #[must_use]
    pub fn evaluate(
        &mut self,
        snapshot: &Arc<Snapshot>,
        server_conditions: Vec<AlertCondition>,
        active: &ActiveAlerts,
        time: CurrentTime,
    ) -> Vec<Notification> {
        self.update_conditions(snapshot, server_conditions, active, time);
        let due = self.manager.tick(time.unix_time);

        let revision = self.manager.revision();
        if self.shown_revision.replace(revision) != Some(revision) {
            active.set_stages(self.manager.stages());
        }
        due
    }

    /// Queues the notifications that are this server's to send. Call it after every evaluation, once the events for
    /// `due` are published, because a receiver may query the API as soon as it is notified. A member must have tried to
    /// join before the first call.
    pub fn dispatch(
        &mut self,
        due: Vec<Notification>,
        queues: &dyn NotifierQueues,
        fleet: &mut impl MemberAccess,
        time: CurrentTime,
    ) -> AlertActions {
        if self.last_shared.is_none() {
            let has_been_member = fleet.with_member(|member, _| !member.is_new_member()).unwrap_or(false);
            // Earlier releases did not store which groups were reported outside a fleet, and each member reported a
            // missing load with its own key.
            let reported = self
                .stored
                .reported
                .iter()
                .filter(|alert| !has_been_member || alert.condition.identity.cluster_without_load().is_some())
                .map(|alert| &alert.group.name);
            self.dedup.restore_standalone_groups(self.stored.standalone.iter().chain(reported));
        }

        let reports = fleet.with_member(|member, time| member.notification_reports(time.instant));
        let is_in_fleet = reports.is_some();
        if is_in_fleet {
            self.dedup.follow_alerts(&self.manager);
        }
        let DispatchActions { gossip, skipped } = self.dedup.dispatch(due, reports, queues, time.instant);
        if !gossip.is_empty() {
            fleet.with_member(|member, time| {
                gossip
                    .iter()
                    .for_each(|(key, value)| member.publish(key, value, GossipPriority::Immediate, time));
            });
        }

        let current = (self.manager.revision(), is_in_fleet);
        let have_alerts_changed = self.last_shared.replace(current) != Some(current);
        if have_alerts_changed {
            self.withhold_ended_isolation(queues);
        }

        let firing = have_alerts_changed.then(|| {
            let mark_shared =
                |alert: Alert| Alert { is_shared: is_in_fleet && !alert.identity.is_server_local(), ..alert };
            self.manager.firing_alerts().into_iter().map(mark_shared).collect()
        });
        AlertActions { skipped, firing }
    }

    /// Returns the state to store, if it has changed.
    pub fn take_state_to_store(&mut self, queues: &dyn NotifierQueues) -> Option<Arc<StoredAlerts>> {
        let dedup = &self.dedup;
        let stored = &self.stored;
        let incidents = dedup.incidents();
        let deferred = dedup.deferred();
        let shared = dedup.shared_incidents();
        let revisions = Some((self.manager.revision(), queues.queue_revisions()));
        if revisions == self.stored_revisions
            && (&incidents, &deferred, &shared) == (&stored.incidents, &stored.deferred, &stored.shared)
        {
            return None;
        }
        self.stored_revisions = revisions;
        let reported = self.manager.alerts_to_store();
        let waiting = queues.undelivered();
        let standalone =
            if self.last_shared.is_some() { dedup.standalone_groups() } else { &stored.standalone };
        let current =
            StoredAlerts { reported, waiting, incidents, deferred, shared, standalone: standalone.clone() };
        (current != *self.stored).then(|| {
            self.stored = Arc::new(current);
            Arc::clone(&self.stored)
        })
    }

    /// An isolated server often cannot deliver its alert about that until the problem is over. A receiver then gets
    /// only the resolution, unless the isolation returns first.
    fn withhold_ended_isolation(&mut self, queues: &dyn NotifierQueues) {
        let kind = AlertKind::VantageInDoubt;
        let reported =
            self.manager.tracked_conditions().find(|(condition, _)| condition.identity.kind == kind);
        let group = reported.and_then(|(_, group)| group).map(|group| Arc::clone(&group.name));
        let is_active = self.manager.uncleared_alerts().any(|key| key.kind == kind);

        for (notifier, queue) in queues.undelivered() {
            for queued in queue {
                let is_current = is_active && group.as_ref() == Some(&queued.group.name);
                if queued.kind == kind && queued.event != AlertEvent::Resolved && !is_current {
                    queues.cancel_pending(&notifier, &queued);
                    self.withheld.push((Arc::clone(&notifier), queued));
                }
            }
        }

        self.withheld.retain(|(_, notification)| group.as_ref() == Some(&notification.group.name));
        if is_active {
            for (notifier, notification) in self.withheld.drain(..) {
                queues.send_to_notifier(&notifier, notification);
            }
        }
    }

    fn update_conditions(
        &mut self,
        snapshot: &Arc<Snapshot>,
        mut server_conditions: Vec<AlertCondition>,
        active: &ActiveAlerts,
        time: CurrentTime,
    ) {
        let CurrentTime { instant: now, unix_time } = time;
        let derived = self.cache.get_or_compute(snapshot, active, time);
        if let Some(SnapshotConditions { health, .. }) = derived {
            server_conditions.extend(self.flapping.update(snapshot, &health.broad, now, unix_time));
        }
        // `/status` lists these conditions immediately, even though alerts wait for the first probes.
        active.set_external_conditions(server_conditions.clone());
        let Some(SnapshotConditions { health, certificates }) = derived else { return };
        let overrides = override_expiry_conditions(snapshot, now, unix_time);
        let mut others = [health.broad.as_slice(), &overrides, &server_conditions].concat();
        add_traffic_shares(&mut others, snapshot, &active.cluster_shares());
        let mut batches = health.nodes.clone();
        batches.extend([Arc::clone(certificates), others.into()]);
        self.manager.update_batches(batches, unix_time);
        self.manager.check_recoveries(|key| has_recovered(snapshot, key));
    }
}

/// Caches the alert conditions of the last snapshot, which is usually still current.
#[derive(Default)]
struct HealthConditionCache {
    /// The snapshot, and the Unix time at which its conditions were computed.
    computed_for: Option<(Arc<Snapshot>, Duration)>,
    conditions: SnapshotConditions,
}

/// The conditions of a snapshot that take a pass over all nodes to derive.
#[derive(Default)]
struct SnapshotConditions {
    health: HealthConditions,
    certificates: ConditionBatch,
}

impl HealthConditionCache {
    /// Reuses a recent result for the same snapshot, and what `alerts` has for unchanged clusters. Returns
    /// `None` while the first probes after startup are still running.
    fn get_or_compute(
        &mut self,
        snapshot: &Arc<Snapshot>,
        alerts: &ActiveAlerts,
        time: CurrentTime,
    ) -> Option<&SnapshotConditions> {
        let CurrentTime { instant, unix_time: now } = time;
        let is_fresh = |(last, computed_at): &(Arc<Snapshot>, Duration)| {
            Arc::ptr_eq(last, snapshot)
                && now.checked_sub(*computed_at).is_some_and(|age| age < CONDITION_CACHE_TTL)
        };
        if !self.computed_for.as_ref().is_some_and(is_fresh) {
            self.conditions = SnapshotConditions {
                health: alerts.health_conditions(snapshot, instant, now)?,
                certificates: certificate_expiry_conditions(snapshot, instant, now).into(),
            };
            self.computed_for = Some((Arc::clone(snapshot), now));
        }
        Some(&self.conditions)
    }
}
