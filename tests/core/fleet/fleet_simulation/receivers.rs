//! The alert receivers, which track incidents as PagerDuty does, and a member's queues for them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use steerdns_core::fleet::notifications::{NotifierQueues, QueueRevisions, QueuedNotifications};
use steerdns_core::observability::alert::condition::{AlertKey, AlertKind, AlertLabel};
use steerdns_core::observability::alert::delivery::queue::NotificationQueue;
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};

pub(super) const RECEIVER_NAMES: [&str; 2] = ["chat", "pager"];

/// Returns the incident key that a receiver gets when `server` sends `notification`.
pub(super) fn incident_key(server: &str, notification: &Notification) -> String {
    notification
        .incident
        .as_deref()
        .map_or_else(|| format!("{server}/{}", notification.group.name), str::to_owned)
}

#[derive(Default)]
pub(super) struct Receiver {
    /// The firing alerts of each open incident.
    pub(super) open: BTreeMap<String, BTreeSet<AlertKey>>,
}

impl Receiver {
    pub(super) fn receive(&mut self, key: String, notification: &Notification) {
        if notification.firing == 0 {
            self.open.remove(&key);
            return;
        }
        let alerts = self.open.entry(key).or_default();
        for alert in &notification.alerts {
            match notification.event {
                AlertEvent::Resolved => alerts.remove(&alert.identity),
                AlertEvent::Fired | AlertEvent::Repeated => alerts.insert(alert.identity.clone()),
            };
        }
    }

    /// Returns whether an open incident reports `node` as down, or a wider outage that inhibits its alert.
    pub(super) fn has_alert_for(&self, cluster: &str, node: &str) -> bool {
        let is_for_node = |alert: &AlertKey| has_label(alert, AlertLabel::Node, node);
        self.open.values().flatten().any(is_for_node) || self.has_outage_alert(cluster)
    }

    pub(super) fn has_outage_alert(&self, cluster: &str) -> bool {
        self.open.values().flatten().any(|alert| {
            alert.kind == AlertKind::AllDown
                || alert.kind == AlertKind::ClusterDown && has_label(alert, AlertLabel::Cluster, cluster)
        })
    }
}

fn has_label(alert: &AlertKey, label: AlertLabel, value: &str) -> bool {
    alert.label(label).is_some_and(|own| **own == *value)
}

#[derive(Default)]
pub(super) struct SimulatedQueues {
    pub(super) queues: [RefCell<NotificationQueue>; 2],
    /// Whether the last attempt to reach each receiver failed.
    pub(super) is_retrying: [bool; 2],
}

impl SimulatedQueues {
    fn named(&self) -> impl Iterator<Item = (Arc<str>, &RefCell<NotificationQueue>)> {
        RECEIVER_NAMES.into_iter().map(Arc::from).zip(&self.queues)
    }

    fn queue(&self, name: &str) -> &RefCell<NotificationQueue> {
        &self.queues[RECEIVER_NAMES.iter().position(|known| *known == name).unwrap()]
    }
}

impl NotifierQueues for SimulatedQueues {
    fn broadcast(&self, notification: Arc<Notification>) {
        RECEIVER_NAMES.iter().for_each(|name| self.send_to_notifier(name, Arc::clone(&notification)));
    }

    fn subscribed_notifiers(&self, _: &Notification) -> Vec<Arc<str>> {
        self.named().map(|(name, _)| name).collect()
    }

    fn send_to_notifier(&self, name: &str, notification: Arc<Notification>) {
        assert_eq!(self.queue(name).borrow_mut().push(notification), []);
    }

    fn cancel_pending(&self, name: &str, notification: &Arc<Notification>) {
        self.queue(name).borrow_mut().remove(notification);
    }

    fn running_first_attempts(&self) -> Vec<Arc<str>> {
        let first = self.named().zip(self.is_retrying).filter(|(_, is_retrying)| !is_retrying);
        first.filter_map(|((name, queue), _)| queue.borrow().peek().map(|_| name)).collect()
    }

    fn queue_revisions(&self) -> QueueRevisions {
        self.named().map(|(name, queue)| (name, queue.borrow().revision())).collect()
    }

    fn undelivered(&self) -> QueuedNotifications {
        let queued =
            self.named().map(|(name, queue)| (name, queue.borrow().pending().cloned().collect::<Vec<_>>()));
        queued.filter(|(_, notifications)| !notifications.is_empty()).collect()
    }
}
