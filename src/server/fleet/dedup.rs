//! Deduplicates alert notifications across a fleet, where every nameserver detects the same problems.
//!
//! For each receiver, the reachable servers take turns in name order. The first sends immediately and
//! [publishes](steerdns_io::fleet::notification_log) its progress. The next one sends a few seconds later if
//! the first has neither delivered the alert nor is still in its first attempt. An alert is therefore
//! delivered as long as any server can reach the receiver.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use super::notification_log::NotificationLog;
use super::peer_deliveries::PeerDeliveries;
use super::takeover::{TURN_INTERVAL, TakeoverTimer};
use crate::alerts::notifiers::NotifierSet;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::incident_keys::{IncidentKeys, OpenIncidents};
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::notification_log::{self, PeerDeliveryStatus};

/// Ensures that each fleet-wide notification is sent by only one nameserver.
pub(crate) struct AlertDeduplicator {
    pending: Vec<PendingNotification>,
    sent: NotificationLog,
    peers: PeerDeliveries,
    incidents: IncidentKeys,
    takeover: TakeoverTimer,
}

/// A notification that is waiting for this server's turn.
struct PendingNotification {
    send_at: Instant,
    notification: Notification,
    alerts: Vec<u64>,
    /// The receivers that no peer has notified yet.
    deliveries: Vec<PendingDelivery>,
}

/// The delivery of a waiting notification through one notifier.
struct PendingDelivery {
    name: Arc<str>,
    id: u32,
    /// What the peers last reported about this delivery.
    status: PeerDeliveryStatus,
    /// When a peer was last seen attempting the delivery.
    attempt_seen: Option<Instant>,
}

impl PendingNotification {
    /// Creates the state of an alert notification that waits until `send_at`, in case a fleet peer delivers it
    /// to the destinations named in `notifiers`.
    fn new(notification: Notification, notifiers: Vec<Arc<str>>, send_at: Instant) -> PendingNotification {
        let delivery = |name: Arc<str>| PendingDelivery {
            id: notification_log::notifier_id(&name),
            name,
            status: PeerDeliveryStatus::Unsent,
            attempt_seen: None,
        };
        let alerts = notification_log::listed_alert_ids(&notification);
        let deliveries = notifiers.into_iter().map(delivery).collect();
        PendingNotification { send_at, notification, alerts, deliveries }
    }

    /// Records how far fleet peers have got in delivering this alert notification to each of its remaining
    /// destinations, according to their reports in `peers`.
    fn update_statuses(&mut self, peers: &PeerDeliveries) {
        let status = peers.status_lookup(&self.notification, &self.alerts);
        for delivery in &mut self.deliveries {
            delivery.status = status(&delivery.name, delivery.id);
        }
    }
}

impl AlertDeduplicator {
    /// Continues with the open `incidents` that the previous run saved.
    pub(crate) fn new(incidents: Arc<OpenIncidents>) -> AlertDeduplicator {
        let (pending, peers, takeover) = Default::default();
        let incidents = IncidentKeys::from_stored(incidents);
        AlertDeduplicator { pending, sent: NotificationLog::new(), peers, incidents, takeover }
    }

    /// Returns the open incidents, to be persisted so that the next run can resolve them.
    pub(crate) fn incidents(&self) -> Arc<OpenIncidents> {
        self.incidents.to_stored()
    }

    /// Queues the alert notifications in `due`, sends those that no peer has handled by this server's turn
    /// (fleet servers take turns in name order), and gossips the delivery progress. Without a fleet, sends
    /// all of them immediately.
    ///
    /// A notification is compared with the peers' reports when it is new, and again only when they change.
    pub(crate) fn dispatch(
        &mut self,
        due: Vec<Notification>,
        fleet: Option<&Arc<Fleet>>,
        dispatcher: &NotifierSet,
        now: Instant,
    ) {
        let Some(fleet) = fleet else {
            return due.into_iter().for_each(|due| dispatcher.broadcast(Arc::new(due)));
        };
        let turn_delay = TURN_INTERVAL * fleet.turn_index();
        let send_at = now + turn_delay;
        let (mut resolved, first_new) = (HashSet::new(), self.pending.len());
        for notification in due {
            if notification.kind.is_server_local() {
                dispatcher.broadcast(Arc::new(notification));
                continue;
            }
            let notifiers = dispatcher.subscribed_notifiers(&notification);
            self.incidents.discard_unsubscribed(&notification, &notifiers);
            let pending = PendingNotification::new(notification, notifiers, send_at);
            if pending.notification.event == AlertEvent::Resolved {
                resolved.extend(&pending.alerts);
            }
            self.pending.push(pending);
        }
        self.sent.mark_resolved(&resolved);
        let is_idle = self.pending.is_empty() && !self.sent.has_in_flight();
        let have_reports_changed = !is_idle && self.peers.refresh(fleet, now);
        if have_reports_changed {
            // Cancel deliveries to receivers that a peer reached while this server could not.
            self.sent.cancel_duplicates(&self.peers, &mut self.incidents, dispatcher);
        }
        for (index, mut pending) in std::mem::take(&mut self.pending).into_iter().enumerate() {
            if have_reports_changed || index >= first_new {
                pending.update_statuses(&self.peers);
            }
            self.process_pending(&mut pending, dispatcher, turn_delay, now);
            if !pending.deliveries.is_empty() {
                self.pending.push(pending);
            }
        }
        for (key, value) in self.sent.take_gossip_updates(dispatcher, fleet.has_legacy_peer(), now) {
            fleet.publish(&key, &value, GossipPriority::Immediate);
        }
    }

    /// Sends a pending alert notification to the alert receivers that no fleet peer is handling, once this
    /// server's turn has come (servers take turns, to avoid duplicates). Alert receivers that need nothing
    /// more are removed from `pending`. `turn_delay` is how long the earlier servers' turns last.
    fn process_pending(
        &mut self,
        pending: &mut PendingNotification,
        dispatcher: &NotifierSet,
        turn_delay: Duration,
        now: Instant,
    ) {
        let PendingNotification { send_at, notification, alerts, deliveries } = pending;
        let (mut due, mut is_delivered) = (BTreeMap::<Arc<str>, Vec<(Arc<str>, u32)>>::new(), false);
        deliveries.retain_mut(|PendingDelivery { name, id, status, attempt_seen }| {
            if let PeerDeliveryStatus::Delivered(incident) = status
                && self.incidents.accept_peer_delivery(name, notification, incident)
            {
                is_delivered = true;
                return false;
            }
            if self.takeover.should_wait(status, *id, attempt_seen, turn_delay, now) || *send_at > now {
                return true;
            }
            let incident = self.incidents.record_own_delivery(name, notification);
            due.entry(incident).or_default().push((Arc::clone(name), *id));
            false
        });
        if is_delivered {
            tracing::info!(target: "steerdns::server::fleet::once", "skipped a notification that another nameserver already sent: {}", notification.summary);
        }
        for (incident, to) in due {
            let notification = Arc::new(Notification { incident: Some(incident), ..notification.clone() });
            to.iter().for_each(|(name, _)| dispatcher.send_to_notifier(name, Arc::clone(&notification)));
            self.sent.record_sent(notification, alerts, to, now);
        }
    }
}

impl Fleet {
    /// Returns how many reachable peers get a chance to send an alert notification before this server does.
    /// Servers take turns in name order.
    pub(super) fn turn_index(&self) -> u32 {
        let view = lock_ignore_poison(&self.view);
        let earlier_voters = view.quorum.peers.iter().filter(|voter| voter.name < self.signer.name);
        u32::try_from(earlier_voters.count()).unwrap_or(u32::MAX)
    }

    /// Returns whether any reachable fleet peer runs the previous release, and so needs this server's reports
    /// of delivered alerts in the old format.
    fn has_legacy_peer(&self) -> bool {
        let (view, now) = (lock_ignore_poison(&self.view), Instant::now());
        view.members
            .iter()
            .any(|(_, member)| member.is_alive(now) && member.state.delivery_progress.is_none())
    }
}
