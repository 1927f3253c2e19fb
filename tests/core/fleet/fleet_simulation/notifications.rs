//! What a fleet guarantees to its alert receivers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use steerdns_core::fleet::alerting::StoredAlerts;
use steerdns_core::observability::alert::condition::{AlertKey, AlertKind};
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};

use super::config::NODES;
use super::receivers::RECEIVER_NAMES;
use super::simulation::Simulation;
use super::violation::{Invariant, InvariantResult};

/// The alerts that fire for longer after their cause than a simulation runs.
const LASTING_ALERTS: [AlertKind; 2] = [AlertKind::ClusterFlapping, AlertKind::OverrideExpired];
/// How long a member may take to learn that an incident is active on a connected peer.
const ACTIVITY_DELAY_SECS: u64 = 12;

pub(super) struct NotificationObservations {
    /// Since when each host has had each of its alerts.
    reported_since: Vec<BTreeMap<AlertKey, u64>>,
    /// Each receiver with each alert, and whether that was resolved. `None` while faults excuse duplicates.
    delivered: Option<BTreeSet<(&'static str, AlertKey, bool)>>,
}

impl NotificationObservations {
    pub(super) fn new(count: usize) -> NotificationObservations {
        NotificationObservations { reported_since: vec![BTreeMap::new(); count], delivered: None }
    }

    pub(super) fn start_counting(&mut self) {
        self.delivered = Some(BTreeSet::new());
    }

    pub(super) fn stop_counting(&mut self) {
        self.delivered = None;
    }

    /// Checks that a receiver learns once that an alert has fired, and once that it has resolved.
    pub(super) fn count_delivery(
        &mut self,
        receiver: &'static str,
        notification: &Notification,
    ) -> InvariantResult {
        let Notification { event, kind, alerts, .. } = notification;
        // A lasting alert may date from a partition, in which each side opened an incident.
        let is_counted = *event != AlertEvent::Repeated
            && !notification.is_server_local()
            && !LASTING_ALERTS.contains(kind);
        let Some(delivered) = self.delivered.as_mut().filter(|_| is_counted) else { return Ok(()) };
        let mut entries =
            alerts.iter().map(|alert| (receiver, alert.identity.clone(), *event == AlertEvent::Resolved));
        match entries.find(|entry| !delivered.insert(entry.clone())) {
            Some((_, alert, _)) => {
                Invariant::NotifiedOnce.violated(format!("{receiver} gets {event:?} twice for {alert:?}"))
            }
            None => Ok(()),
        }
    }
}

impl Simulation {
    /// Checks that the host `index` does not resolve another member's incident while a connected peer has its alert.
    /// `before` is the host's state before the step in which the notifications in `due` arose.
    pub(super) fn check_orphan_resolutions(
        &mut self,
        index: usize,
        before: &StoredAlerts,
        due: &[Notification],
    ) -> InvariantResult {
        let after = Arc::clone(&self.process(index).files.alerts);
        let reported_since = &mut self.notified.reported_since;
        let alerts = after.reported.iter().map(|alert| &alert.condition.identity);
        reported_since[index] = alerts
            .map(|alert| (alert.clone(), *reported_since[index].get(alert).unwrap_or(&self.second)))
            .collect();
        if !before.deferred.is_empty() || due.iter().any(|own| own.event == AlertEvent::Resolved) {
            return Ok(());
        }
        let is_new = |queued: &&Arc<Notification>| {
            !before.waiting.values().flatten().any(|old| Arc::ptr_eq(old, queued))
        };
        for resolution in after.waiting.values().flatten().filter(|queued| queued.firing == 0).filter(is_new)
        {
            let has_alert = |peer: &usize| {
                let since = reported_since[*peer].get(&resolution.alerts[0].identity);
                let disconnected_at = self.site_observed.disconnected_at(index, *peer);
                since.is_some_and(|since| self.second > disconnected_at.max(*since) + ACTIVITY_DELAY_SECS)
            };
            if let Some(peer) = (0..self.hosts.len()).find(has_alert) {
                let key = &resolution.incident;
                return Invariant::OrphanHasNoAlerts
                    .violated(format!("ns{index} resolves {key:?}, which ns{peer} has"));
            }
        }
        Ok(())
    }

    /// `node` is an index into [`NODES`].
    pub(super) fn check_outage_notified(&self, node: usize) -> InvariantResult {
        let (name, is_up) = (NODES[node].0, self.is_node_up[node]);
        match self.receivers.iter().position(|receiver| !is_up && !receiver.has_alert_for(&name[..3], name)) {
            Some(index) => Invariant::OutageNotified
                .violated(format!("{} has no open incident for {name}", RECEIVER_NAMES[index])),
            None => Ok(()),
        }
    }

    /// Call this only after [`Simulation::check_incidents_resolved`] has passed, and while nothing fails.
    pub(super) fn check_incidents_stay_closed(&self) -> InvariantResult {
        for (index, host) in self.hosts.iter().enumerate() {
            if let Some(key) = host.disk.alerts.shared.keys().find(|key| must_end(key)) {
                return Invariant::IncidentStaysClosed.violated(format!("ns{index} has {key} as open"));
            }
        }
        Ok(())
    }

    pub(super) fn check_incidents_resolved(&mut self) -> InvariantResult {
        for (receiver, name) in self.receivers.iter().zip(RECEIVER_NAMES) {
            let is_stuck = |key: &&String| must_end(key) && !self.observed.incidents.is_lost(name, key);
            if let Some(key) = receiver.open.keys().find(is_stuck) {
                return Invariant::IncidentsResolved.violated(format!("{key} stays open at {name}"));
            }
        }
        let has_alerts = |StoredAlerts { reported, waiting, deferred, shared, .. }: &StoredAlerts| {
            let groups = reported.iter().map(|alert| &alert.group.name);
            let queued =
                waiting.values().flatten().chain(deferred.iter().map(|deferred| &deferred.notification));
            groups
                .chain(queued.map(|queued| &queued.group.name))
                .chain(shared.keys())
                .any(|key| must_end(key))
        };
        match (0..self.hosts.len()).find(|index| has_alerts(&self.hosts[*index].disk.alerts)) {
            Some(index) => Invariant::AlertsCleared
                .violated(format!("ns{index} keeps its alerts: {:?}", self.hosts[index].disk.alerts)),
            None => Ok(()),
        }
    }
}

fn must_end(incident_key: &str) -> bool {
    !LASTING_ALERTS.iter().any(|kind| incident_key.split('/').any(|part| part == kind.name()))
}
