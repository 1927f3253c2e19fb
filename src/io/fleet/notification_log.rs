//! The log of sent notifications that fleet servers share, so that each receiver gets an alert only once.
//!
//! ```text
//! notice/17   one notification: its alerts, notifiers and incident                 written once, shortened later
//! delivered   per notifier, which delivers in order: the first undelivered record  written on every change
//! ```
//!
//! The log therefore has one entry per notification, rather than one per alert and receiver.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::observability::alert::notification::{AlertEvent, MAX_LISTED_ALERTS, Notification};

/// The prefix of the gossip keys of notification records.
pub const NOTIFICATION_KEY_PREFIX: &str = "notice/";
/// The gossip key of [`DeliveryProgress`].
pub const DELIVERY_PROGRESS_KEY: &str = "delivered";

/// A record of one notification that a server sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationRecord {
    /// The sequence number, greater than that of every earlier record of this server.
    pub number: u64,
    /// What happened to the alerts.
    pub event: AlertEvent,
    /// The incident key by which receivers identify the notification.
    pub incident: Arc<str>,
    /// The IDs of the notifiers that deliver the notification; see [`notifier_id`].
    pub to: Vec<u32>,
    /// The IDs of the listed alerts; see [`listed_alert_ids`].
    pub alerts: Vec<u64>,
}

/// How far a server has got in delivering its notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryProgress {
    /// The number of the first record of the server's current run. Earlier records are ignored.
    pub from: u64,
    /// The number of the next record. Records from this number on are newer than this value, and not yet
    /// delivered.
    pub next: u64,
    /// The number of the first undelivered record, by notifier ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<u32, u64>,
    /// The IDs of the notifiers in `waiting` whose first attempt at a notification is still running. Earlier
    /// releases neither write nor read this.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub sending: BTreeSet<u32>,
}

/// Hashes the name of an alert destination into the ID by which all fleet servers refer to it in their shared
/// log of sent notifications.
pub fn notifier_id(name: &str) -> u32 {
    stable_digest([name.as_bytes()]) as u32
}

/// Returns the IDs of the alerts listed in `notification`. Each is a hash of the alert's identity, so it is
/// the same on all fleet servers.
pub fn listed_alert_ids(notification: &Notification) -> Vec<u64> {
    notification.alerts.iter().map(|alert| stable_digest([alert.identity.digest_text().as_bytes()])).collect()
}

/// Whether another server has delivered a notification to a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerDeliveryStatus {
    /// The receiver already has the notification, as part of this incident.
    Delivered(Arc<str>),
    /// The named server is about to deliver the notification. The number is that of its next record for the
    /// receiver.
    Pending(Arc<str>, u64),
    /// Like [`PeerDeliveryStatus::Pending`], but the server's first attempt at its next record is still
    /// running, so the receiver may only be slow.
    Sending(Arc<str>, u64),
    /// No other server is sending the notification.
    Unsent,
}

/// The notification log of one other server.
#[derive(Clone, Debug)]
pub struct PeerNotificationLog {
    /// The server's name.
    pub server: Arc<str>,
    /// The server's delivery progress.
    pub progress: DeliveryProgress,
    /// The server's notification records.
    pub records: Vec<Arc<NotificationRecord>>,
}

/// The notification logs of all other servers, indexed by alert.
#[derive(Clone, Debug, Default)]
pub struct PeerNotificationIndex {
    logs: Vec<PeerNotificationLog>,
    /// By alert ID, the records that list the alert, as (log index, record index).
    by_alert: HashMap<u64, Vec<(usize, usize)>>,
}

impl PeerNotificationIndex {
    /// Indexes by alert the notifications that other fleet servers have logged, so that this server can avoid
    /// sending duplicates. Skips records from before a server's last restart.
    pub fn new(logs: Vec<PeerNotificationLog>) -> PeerNotificationIndex {
        let mut by_alert = HashMap::<_, Vec<_>>::new();
        for (server, PeerNotificationLog { progress, records, .. }) in logs.iter().enumerate() {
            for (record_index, record) in
                records.iter().enumerate().filter(|(_, record)| record.number >= progress.from)
            {
                record
                    .alerts
                    .iter()
                    .for_each(|alert| by_alert.entry(*alert).or_default().push((server, record_index)));
            }
        }
        PeerNotificationIndex { logs, by_alert }
    }

    /// Determines whether another fleet server has delivered, or is delivering, an equivalent of
    /// `notification` to the alert destination with ID `notifier`. `alert_ids` are the IDs of the
    /// notification's listed alerts.
    pub fn delivery_status(
        &self,
        notifier: u32,
        notification: &Notification,
        alert_ids: &[u64],
    ) -> PeerDeliveryStatus {
        let (mut delivered, mut pending) = (Vec::new(), Vec::new());
        let is_sending = |status: &PeerDeliveryStatus| matches!(status, PeerDeliveryStatus::Sending(..));
        for alert in alert_ids {
            let listed = self.by_alert.get(alert).into_iter().flatten();
            let for_notifier = listed.filter(|(server, record_index)| {
                self.logs[*server].records[*record_index].to.contains(&notifier)
            });
            // Each server's latest record for this alert.
            let mut last = BTreeMap::<usize, &NotificationRecord>::new();
            for (server, record_index) in for_notifier {
                let record = &*self.logs[*server].records[*record_index];
                let last = last.entry(*server).or_insert(record);
                *last = if last.number < record.number { record } else { last };
            }
            let statuses = last.iter().filter(|(_, record)| covers_event(record.event, notification.event));
            let statuses = statuses.map(|(server, record)| {
                let PeerNotificationLog { server, progress, .. } = &self.logs[*server];
                let next = progress.waiting.get(&notifier).copied().unwrap_or(progress.next);
                match record.number < next {
                    true => PeerDeliveryStatus::Delivered(Arc::clone(&record.incident)),
                    false if progress.sending.contains(&notifier) => {
                        PeerDeliveryStatus::Sending(Arc::clone(server), next)
                    }
                    false => PeerDeliveryStatus::Pending(Arc::clone(server), next),
                }
            });
            match statuses.clone().find(|status| matches!(status, PeerDeliveryStatus::Delivered(_))) {
                Some(status) => delivered.push(status),
                // A server that has taken over counts, rather than the one that failed.
                None => pending.extend(statuses.min_by_key(|status| !is_sending(status))),
            }
        }
        // For a group too large to list, servers that evaluated it seconds apart may list different alerts.
        let required =
            if notification.count > MAX_LISTED_ALERTS { alert_ids.len() / 2 + 1 } else { alert_ids.len() };
        let status = match delivered.len() {
            count if count >= required => delivered.pop(),
            count if count + pending.len() >= required => pending.into_iter().min_by_key(is_sending),
            _ => None,
        };
        status.unwrap_or(PeerDeliveryStatus::Unsent)
    }
}

/// Returns whether an alert destination that was notified of `last` no longer needs a notification of `event`
/// for the same alert. This is the case if they are equal, or if `last` is a reminder and `event` is the
/// initial firing: a server that has just joined may see an alert fire after the others have repeated it.
fn covers_event(last: AlertEvent, event: AlertEvent) -> bool {
    last == event || (last, event) == (AlertEvent::Repeated, AlertEvent::Fired)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use steerdns_core::observability::alert::message::test_notifications;

    /// Builds the index for one server that logged `events` for the same alerts. Records from number `next`
    /// on are undelivered.
    fn index_with_events(events: &[AlertEvent], next: u64) -> PeerNotificationIndex {
        let record = |(number, event): (u64, &AlertEvent)| NotificationRecord {
            number,
            event: *event,
            incident: "fleet/a".into(),
            to: vec![1, 2],
            alerts: vec![7, 8],
        };
        let records: Vec<_> = (10..).zip(events).map(record).map(Arc::new).collect();
        let progress = DeliveryProgress {
            from: 10,
            next: 10 + events.len() as u64,
            waiting: BTreeMap::from([(1, next)]),
            sending: BTreeSet::new(),
        };
        PeerNotificationIndex::new(vec![PeerNotificationLog { server: "ns1".into(), progress, records }])
    }

    #[test]
    fn notification_is_delivered_once_the_receiver_has_all_its_alerts() {
        let [fired, resolved] = test_notifications(Duration::ZERO);
        let (delivered, pending) =
            (PeerDeliveryStatus::Delivered("fleet/a".into()), PeerDeliveryStatus::Pending("ns1".into(), 10));
        let index = index_with_events(&[AlertEvent::Fired], 10);
        assert_eq!(index.delivery_status(1, &fired, &[7, 8]), pending);
        assert_eq!(index.delivery_status(2, &fired, &[7, 8]), delivered);
        assert_eq!(index.delivery_status(2, &fired, &[7, 9]), PeerDeliveryStatus::Unsent, "one alert is new");
        assert_eq!(index.delivery_status(3, &fired, &[7]), PeerDeliveryStatus::Unsent, "another receiver");
        assert_eq!(index.delivery_status(2, &resolved, &[7]), PeerDeliveryStatus::Unsent);
        // The alert resolved and is firing again.
        let index = index_with_events(&[AlertEvent::Fired, AlertEvent::Resolved], 12);
        assert_eq!(
            [&fired, &resolved].map(|event| index.delivery_status(1, event, &[7])),
            [PeerDeliveryStatus::Unsent, delivered.clone()]
        );
        // If there are more alerts than are listed, a majority is enough.
        let large = Notification { count: MAX_LISTED_ALERTS + 1, ..fired };
        assert_eq!(
            index_with_events(&[AlertEvent::Fired], 11).delivery_status(1, &large, &[7, 8, 9]),
            delivered
        );
    }

    #[test]
    fn running_attempt_counts_even_if_an_earlier_server_has_failed() {
        let [fired, _] = test_notifications(Duration::ZERO);
        let mut logs = index_with_events(&[AlertEvent::Fired], 10).logs;
        logs.push(PeerNotificationLog { server: "ns2".into(), ..logs[0].clone() });
        logs[1].progress.sending.insert(1);
        assert_eq!(
            PeerNotificationIndex::new(logs).delivery_status(1, &fired, &[7, 8]),
            PeerDeliveryStatus::Sending("ns2".into(), 10)
        );
    }

    #[test]
    fn records_from_an_earlier_run_are_ignored() {
        let [fired, _] = test_notifications(Duration::ZERO);
        let mut logs = index_with_events(&[AlertEvent::Fired], 11).logs;
        logs[0].progress.from = 11;
        assert_eq!(
            PeerNotificationIndex::new(logs).delivery_status(1, &fired, &[7]),
            PeerDeliveryStatus::Unsent
        );
    }
}
