//! Passes the keys of open incidents on to every member, so that an incident is resolved even if the members that
//! reported it lose their state.
//!
//! Each member stores and publishes all incidents that it has seen, until a [log](super::log) shows their
//! resolution. An incident is *active* on a member that has one of its alerts, or has yet to resolve it. If it is
//! active nowhere, it is an *orphan*, and the members take turns to resolve it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::log::{alert_id, notifier_id};
use crate::observability::alert::incident_keys::OpenIncidents;
use crate::observability::alert::manager::AlertManager;
use crate::observability::alert::notification::{
    Alert, AlertEvent, AlertGroup, MAX_LISTED_ALERTS, Notification,
};

/// The gossip key of a list of [`PublishedIncident`].
pub const OPEN_INCIDENTS_KEY: &str = "open-incidents";
/// Keeps that list within the size of a gossip value. The most severe incidents go first.
const MAX_PUBLISHED: usize = 128;
/// How long an incident must be an orphan. A member that has just started needs time to detect the problem.
const ORPHAN_DELAY: Duration = Duration::from_secs(15);

/// What a member needs to resolve an incident that it did not report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedIncident {
    /// The notifiers at whose receivers the incident is open.
    pub notifiers: BTreeSet<Arc<str>>,
    group: Arc<AlertGroup>,
    first_alert: Arc<Alert>,
    /// The IDs of the first [`MAX_LISTED_ALERTS`] alerts.
    alerts: Vec<u64>,
}

/// Incidents by their keys.
pub type SharedIncidents = BTreeMap<Arc<str>, SharedIncident>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedIncident {
    key: Arc<str>,
    incident: SharedIncident,
    is_active: bool,
}

/// Pairs of an incident key and a notifier ID.
pub(super) type IncidentDeliveries = HashSet<(Arc<str>, u32)>;

/// The notifications that decide whether a receiver has an incident open.
#[derive(Default)]
pub(super) struct IncidentProgress {
    /// This member has yet to deliver the first notification.
    pub(super) opening: IncidentDeliveries,
    /// A peer has yet to deliver the resolution.
    pub(super) closing: IncidentDeliveries,
    /// A peer has recently delivered the resolution, or this member has queued it.
    pub(super) closed: IncidentDeliveries,
}

#[derive(Default)]
pub(super) struct IncidentRegistry {
    pub(super) known: Arc<SharedIncidents>,
    /// The revision of the alert manager that the next two fields reflect.
    revision: Option<u64>,
    /// The IDs of this member's alerts, at any stage.
    alerts: HashSet<u64>,
    /// This member's reported groups by name, without notifiers.
    groups: BTreeMap<Arc<str>, SharedIncident>,
    active: HashSet<Arc<str>>,
    /// The keys that this member has used or adopted.
    used: HashSet<Arc<str>>,
    orphaned_since: BTreeMap<Arc<str>, Instant>,
    published: Option<Vec<PublishedIncident>>,
}

impl SharedIncident {
    pub(super) fn resolution(&self, key: &Arc<str>) -> Notification {
        Notification {
            event: AlertEvent::Resolved,
            kind: self.first_alert.identity.kind,
            group: (*self.group).clone(),
            summary: format!("resolved: {}", self.first_alert.summary),
            alerts: vec![(*self.first_alert).clone()],
            count: 1,
            firing: 0,
            since: self.first_alert.since,
            incident: Some(Arc::clone(key)),
        }
    }
}

impl IncidentRegistry {
    pub(super) fn follow_alerts(&mut self, manager: &AlertManager) {
        if self.revision.replace(manager.revision()) == Some(manager.revision()) {
            return;
        }
        self.alerts.clear();
        self.groups.clear();
        for (condition, group) in manager.tracked_conditions() {
            let id = alert_id(&condition.identity);
            self.alerts.insert(id);
            let Some(group) = group else { continue };
            let incident = self.groups.entry(Arc::clone(&group.name)).or_insert_with(|| SharedIncident {
                notifiers: BTreeSet::new(),
                group: Arc::clone(group),
                first_alert: Arc::new(Alert::from_condition(condition)),
                alerts: Vec::new(),
            });
            incident.alerts.extend((incident.alerts.len() < MAX_LISTED_ALERTS).then_some(id));
        }
    }

    /// Adds this member's `own` incidents and those of its `peers`, and discards the resolved ones.
    pub(super) fn merge(
        &mut self,
        own: &OpenIncidents,
        peers: &[Arc<[PublishedIncident]>],
        progress: &IncidentProgress,
    ) {
        let mut known = (*self.known).clone();
        for PublishedIncident { key, incident, .. } in peers.iter().flat_map(|list| list.iter()) {
            known
                .entry(Arc::clone(key))
                .or_insert_with(|| incident.clone())
                .notifiers
                .extend(incident.notifiers.iter().cloned());
        }
        known.retain(|key, incident| {
            incident
                .notifiers
                .retain(|name| !progress.closed.contains(&(Arc::clone(key), notifier_id(name))));
            !incident.notifiers.is_empty()
        });
        self.active.clear();
        for (notifier, groups) in own {
            for (group, key) in groups {
                self.active.insert(Arc::clone(key));
                if let Some(incident) = self.groups.get(group)
                    && !progress.opening.contains(&(Arc::clone(key), notifier_id(notifier)))
                {
                    known
                        .entry(Arc::clone(key))
                        .or_insert_with(|| incident.clone())
                        .notifiers
                        .insert(Arc::clone(notifier));
                }
            }
        }
        self.used.retain(|key| known.contains_key(key));
        self.used.extend(self.active.iter().cloned());
        let with_alerts =
            known.iter().filter(|(_, incident)| incident.alerts.iter().any(|id| self.alerts.contains(id)));
        self.active.extend(with_alerts.map(|(key, _)| Arc::clone(key)));
        if known != *self.known {
            self.known = Arc::new(known);
        }
    }

    /// Returns the key of another member's open incident that has the same alerts.
    pub(super) fn find_key(&self, notifier: &str, alerts: &[u64]) -> Option<&Arc<str>> {
        let mut same = self
            .known
            .iter()
            .filter(|(_, incident)| incident.alerts == alerts && incident.notifiers.contains(notifier));
        same.find(|(key, _)| !self.used.contains(*key)).map(|(key, _)| key)
    }

    /// Removes and returns the orphans that this member must resolve now. `peers` is `None` while a member is
    /// unreachable, because any incident may be active there.
    pub(super) fn take_orphans(
        &mut self,
        peers: Option<&[Arc<[PublishedIncident]>]>,
        progress: &IncidentProgress,
        turn_delay: Duration,
        now: Instant,
    ) -> SharedIncidents {
        let previous = std::mem::take(&mut self.orphaned_since);
        let Some(peers) = peers else { return SharedIncidents::new() };
        let on_peers = peers
            .iter()
            .flat_map(|list| list.iter())
            .filter(|published| published.is_active)
            .map(|published| &published.key);
        let active: HashSet<&Arc<str>> =
            on_peers.chain(progress.closing.iter().map(|(key, _)| key)).chain(&self.active).collect();
        let orphans = self.known.keys().filter(|key| !active.contains(key));
        self.orphaned_since =
            orphans.map(|key| (Arc::clone(key), *previous.get(key).unwrap_or(&now))).collect();
        let due = self.orphaned_since.iter().filter(|(_, since)| now >= **since + ORPHAN_DELAY + turn_delay);
        due.filter_map(|(key, _)| Arc::make_mut(&mut self.known).remove_entry(key)).collect()
    }

    /// Returns the value of [`OPEN_INCIDENTS_KEY`] if it has changed.
    pub(super) fn take_gossip_update(&mut self) -> Option<String> {
        let mut known: Vec<_> = self.known.iter().collect();
        known.sort_by_key(|(_, incident)| Reverse(incident.first_alert.identity.kind.severity()));
        let list = known.into_iter().take(MAX_PUBLISHED).map(|(key, incident)| PublishedIncident {
            key: Arc::clone(key),
            incident: incident.clone(),
            is_active: self.active.contains(key),
        });
        let list: Vec<_> = list.collect();
        if self.published.as_ref() == Some(&list) {
            return None;
        }
        serde_json::to_string(self.published.insert(list)).ok()
    }
}
