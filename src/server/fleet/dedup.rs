//! Deduplicates alert notifications across a fleet, where every nameserver detects the same problems.
//!
//! For each receiver, the reachable servers take turns in name order. The first sends immediately and
//! [publishes](steerdns_io::fleet::notification_log) its progress. The next one sends a few seconds later if
//! the first has neither delivered the alert nor is still in its first attempt. An alert is therefore
//! delivered as long as any server can reach the receiver.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Fleet;
use super::legacy_notifications::LegacyDeliveries;
use super::notification_log::{NOTICE_RETENTION, NotificationLog};
use super::takeover::{TURN_INTERVAL, TakeoverTimer};
use crate::alerts::notifiers::NotifierSet;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::alert::notification::{AlertEvent, Notification};
use steerdns_io::fleet::gossip::GossipPriority;
use steerdns_io::fleet::members::FleetMember;
use steerdns_io::fleet::notification_log::{
    self, PeerDeliveryStatus, PeerNotificationIndex, PeerNotificationLog,
};
use steerdns_io::state::PeerIncidents;

/// Ensures that each fleet-wide notification is sent by only one nameserver.
pub(crate) struct AlertDeduplicator {
    pending: Vec<PendingNotification>,
    sent: NotificationLog,
    incidents: Arc<PeerIncidents>,
    takeover: TakeoverTimer,
}

/// A notification that is waiting for this server's turn.
struct PendingNotification {
    send_at: Instant,
    notification: Notification,
    alerts: Vec<u64>,
    /// The names and IDs of the notifiers whose receivers no peer has notified yet.
    notifiers: Vec<(Arc<str>, u32)>,
    /// By notifier ID, when a peer was last seen attempting the delivery.
    attempts_seen: HashMap<u32, Option<Instant>>,
}

impl AlertDeduplicator {
    /// Creates the state that keeps fleet servers from sending the same alert twice. `incidents` holds the
    /// keys of incidents that peers opened at alert destinations (such as a paging service), as saved by the
    /// previous run.
    pub(crate) fn new(incidents: Arc<PeerIncidents>) -> AlertDeduplicator {
        let (pending, takeover) = Default::default();
        AlertDeduplicator { pending, sent: NotificationLog::new(), incidents, takeover }
    }

    /// Returns the keys of the unresolved incidents that fleet peers opened at alert destinations (such as a
    /// paging service), to be persisted so that the next run can resolve them.
    pub(crate) fn incidents(&self) -> Arc<PeerIncidents> {
        Arc::clone(&self.incidents)
    }

    /// Queues the alert notifications in `due`, sends those that no peer has handled by this server's turn
    /// (fleet servers take turns in name order), and gossips the delivery progress. Without a fleet, sends
    /// all of them immediately.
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
        let mut resolved = HashSet::new();
        for notification in due {
            if notification.kind.is_server_local() {
                dispatcher.broadcast(Arc::new(notification));
                continue;
            }
            let alerts = notification_log::listed_alert_ids(&notification);
            if notification.event == AlertEvent::Resolved {
                resolved.extend(&alerts);
            }
            let with_id = |name: Arc<str>| {
                let id = notification_log::notifier_id(&name);
                (name, id)
            };
            let notifiers = dispatcher.subscribed_notifiers(&notification).into_iter().map(with_id).collect();
            let attempts_seen = HashMap::new();
            self.pending.push(PendingNotification {
                send_at,
                notification,
                alerts,
                notifiers,
                attempts_seen,
            });
        }
        self.sent.mark_resolved(&resolved);
        let (reports, legacy) = match self.pending.is_empty() && !self.sent.has_in_flight() {
            true => Default::default(),
            false => fleet.peer_delivery_reports(now),
        };
        for mut pending in std::mem::take(&mut self.pending) {
            self.process_pending(&mut pending, &reports, &legacy, dispatcher, turn_delay, now);
            if !pending.notifiers.is_empty() {
                self.pending.push(pending);
            }
        }
        // Cancel deliveries to receivers that a peer reached while this server could not.
        self.sent.cancel_duplicates(&reports, &legacy, dispatcher);
        for (key, value) in self.sent.take_gossip_updates(dispatcher, fleet.has_legacy_peer(), now) {
            fleet.publish(&key, &value, GossipPriority::Immediate);
        }
    }

    /// Sends a pending alert notification to the alert receivers that no fleet peer is handling, once this
    /// server's turn has come (servers take turns, to avoid duplicates). `reports` and `legacy` say what
    /// peers on the current and previous release have delivered. Alert receivers that need nothing more are
    /// removed from `pending`. `turn_delay` is how long the earlier servers' turns last.
    fn process_pending(
        &mut self,
        pending: &mut PendingNotification,
        reports: &PeerNotificationIndex,
        legacy: &LegacyDeliveries,
        dispatcher: &NotifierSet,
        turn_delay: Duration,
        now: Instant,
    ) {
        let PendingNotification { send_at, notification, alerts, notifiers, attempts_seen } = pending;
        let (mut due, mut is_delivered) = (BTreeMap::<Arc<str>, Vec<(Arc<str>, u32)>>::new(), false);
        notifiers.retain(|(name, id)| {
            let found = legacy.find_incident(name, notification).map(PeerDeliveryStatus::Delivered);
            let status = found.unwrap_or_else(|| reports.delivery_status(*id, notification, alerts));
            if let PeerDeliveryStatus::Delivered(incident) = status {
                is_delivered = true;
                self.track_incident(name, notification, incident);
                return false;
            }
            let attempt_seen = attempts_seen.entry(*id).or_default();
            if self.takeover.should_wait(&status, *id, attempt_seen, turn_delay, now) || *send_at > now {
                return true;
            }
            due.entry(self.choose_incident(name, notification)).or_default().push((Arc::clone(name), *id));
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

    /// Remembers the incident key (which ties related alert notifications together) under which a fleet peer
    /// sent `notification` to the alert destination `notifier`, so that this server can continue that
    /// incident. Forgets it when the last alert of the notification's group resolves.
    fn track_incident(&mut self, notifier: &Arc<str>, notification: &Notification, incident: Arc<str>) {
        let group = &notification.group.name;
        let is_resolved = notification.event == AlertEvent::Resolved && notification.firing == 0;
        let existing = self.incidents.get(notifier).and_then(|groups| groups.get(group));
        if !is_resolved && existing != Some(&incident) {
            let groups = Arc::make_mut(&mut self.incidents).entry(Arc::clone(notifier)).or_default();
            groups.insert(Arc::clone(group), incident);
        } else if is_resolved && existing.is_some() {
            let groups = Arc::make_mut(&mut self.incidents).get_mut(notifier);
            groups.and_then(|groups| groups.remove(group));
        }
    }

    /// Returns the incident key, which ties related notifications together at an alert receiver, for sending
    /// `notification` to the destination `notifier`. This is the key that a fleet peer already used for the
    /// same alert group, if any, or else a new one.
    fn choose_incident(&mut self, notifier: &Arc<str>, notification: &Notification) -> Arc<str> {
        let group = &notification.group.name;
        let existing = self.incidents.get(notifier).and_then(|groups| groups.get(group)).cloned();
        let incident = existing.unwrap_or_else(|| format!("fleet/{group}").into());
        if notification.event == AlertEvent::Resolved {
            self.track_incident(notifier, notification, Arc::clone(&incident));
        }
        incident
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

    /// Returns what peers have gossiped about the alert notifications they delivered, separately for peers on
    /// the current and the previous release. A silent peer's report remains valid for [`NOTICE_RETENTION`].
    fn peer_delivery_reports(&self, now: Instant) -> (PeerNotificationIndex, LegacyDeliveries) {
        let (mut reports, mut legacy) = (Vec::new(), LegacyDeliveries::default());
        let view = lock_ignore_poison(&self.view);
        let is_recently_seen = |member: &FleetMember| {
            member
                .last_seen
                .is_some_and(|last_seen| now.saturating_duration_since(last_seen) < NOTICE_RETENTION)
        };
        for (name, member) in view.members.iter().filter(|(_, member)| is_recently_seen(member)) {
            match member.state.delivery_progress.clone() {
                Some(mut delivered) => {
                    if !member.is_alive(now) {
                        // An unreachable peer cannot report that its attempts have failed.
                        delivered.sending.clear();
                    }
                    let notices = member.state.notifications.values().cloned().collect();
                    reports.push(PeerNotificationLog {
                        server: Arc::clone(name),
                        progress: delivered,
                        records: notices,
                    });
                }
                None => legacy.add_member(member),
            }
        }
        drop(view);
        (PeerNotificationIndex::new(reports), legacy)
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
