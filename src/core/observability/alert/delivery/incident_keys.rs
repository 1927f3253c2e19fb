//! Chooses the keys by which receivers identify a fleet's incidents.
//!
//! A member adopts the key of a peer that notified a receiver first. During a partition, each side opens an
//! incident under its own key, so each member ensures that the key it used or adopted is resolved.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::observability::alert::notification::{AlertEvent, Notification};

/// The keys of open incidents by notifier, and then by the name of this server's alert group.
pub type OpenIncidents = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Arc<str>>>;

/// The incidents that this server is responsible for resolving.
#[derive(Debug, Default)]
pub struct IncidentKeys(Arc<OpenIncidents>);

impl IncidentKeys {
    pub fn from_stored(open: Arc<OpenIncidents>) -> IncidentKeys {
        IncidentKeys(open)
    }

    pub fn to_stored(&self) -> Arc<OpenIncidents> {
        Arc::clone(&self.0)
    }

    /// Returns the key with which this server sends `notification`, and records that it did.
    pub fn record_own_delivery(&mut self, notifier: &Arc<str>, notification: &Notification) -> Arc<str> {
        let key = self.key(notifier, notification);
        self.replace(notifier, notification, &key);
        key
    }

    /// Records that a peer delivered an equivalent of `notification` with `peer_key`. Returns `false` if this
    /// server must still send its own, to resolve another key.
    pub fn accept_peer_delivery(
        &mut self,
        notifier: &Arc<str>,
        notification: &Notification,
        peer_key: &Arc<str>,
    ) -> bool {
        if closes_incident(notification) && self.key(notifier, notification) != *peer_key {
            return false;
        }
        let key = self.open_key(notifier, notification).unwrap_or(peer_key).clone();
        self.replace(notifier, notification, &key);
        true
    }

    /// Like [`IncidentKeys::accept_peer_delivery`], for a notification that this server has queued but could
    /// not deliver. If it would have opened the incident, later notifications use the peer's key.
    pub fn accept_peer_takeover(
        &mut self,
        notifier: &Arc<str>,
        queued: &Notification,
        peer_key: &Arc<str>,
    ) -> bool {
        if queued.event == AlertEvent::Fired && self.open_key(notifier, queued).is_some() {
            self.replace(notifier, queued, peer_key);
        }
        !closes_incident(queued) || queued.incident.as_ref() == Some(peer_key)
    }

    /// Discards the keys of the incident that `notification` closes, if any, at all notifiers but `recipients`.
    pub fn discard_unsubscribed(&mut self, notification: &Notification, recipients: &[Arc<str>]) {
        if closes_incident(notification) {
            let others = Arc::make_mut(&mut self.0).iter_mut().filter(|(name, _)| !recipients.contains(name));
            others.for_each(|(_, groups)| _ = groups.remove(&notification.group.name));
        }
    }

    /// Returns whether the group of `notification` has an open incident at any notifier.
    pub(crate) fn has_group(&self, notification: &Notification) -> bool {
        self.0.values().any(|groups| groups.contains_key(&notification.group.name))
    }

    fn open_key(&self, notifier: &str, notification: &Notification) -> Option<&Arc<str>> {
        self.0.get(notifier)?.get(&notification.group.name)
    }

    fn key(&self, notifier: &str, notification: &Notification) -> Arc<str> {
        let open = self.open_key(notifier, notification).cloned();
        open.unwrap_or_else(|| new_key(&notification.group.name))
    }

    fn replace(&mut self, notifier: &Arc<str>, notification: &Notification, key: &Arc<str>) {
        let key = (!closes_incident(notification)).then_some(key);
        if self.open_key(notifier, notification) == key {
            return;
        }
        let groups = Arc::make_mut(&mut self.0).entry(Arc::clone(notifier)).or_default();
        match key {
            Some(key) => groups.insert(Arc::clone(&notification.group.name), Arc::clone(key)),
            None => groups.remove(&notification.group.name),
        };
    }
}

/// Earlier releases did not save the keys that they chose themselves, so this format must not change.
pub(crate) fn new_key(group: &str) -> Arc<str> {
    format!("fleet/{group}").into()
}

/// An incident resolves with the last of its alerts.
fn closes_incident(notification: &Notification) -> bool {
    notification.event == AlertEvent::Resolved && notification.firing == 0
}
