//! What servers tell one another of the notifications that they send, so that each receiver gets an alert once.
//!
//! ```text
//! notice/17   a notification: its alerts, couriers and incident                         written once, later shortened
//! delivered   for each courier, which keeps their order, the first undelivered notice   written at each change
//! ```
//!
//! So this memory has an entry for each notification, and not for each alert and receiver.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::dns::wire::digest::stable_digest;
use crate::insight::alert::notification::{AlertEvent, MAX_LISTED_ALERTS, Notification};

/// The prefix of the keys of notices.
pub const NOTICE: &str = "notice/";
/// The key of [`Delivered`].
pub const DELIVERED: &str = "delivered";

/// A notification that a server sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The number of the notice, greater than that of each earlier one of this server.
    pub number: u64,
    /// What happened to the alerts.
    pub event: AlertEvent,
    /// The incident by which receivers know the notification.
    pub incident: Arc<str>,
    /// The numbers of the couriers that deliver the notification: see [`courier`].
    pub to: Vec<u32>,
    /// The numbers of the listed alerts: see [`alerts`].
    pub alerts: Vec<u64>,
}

/// How far a server is with its notices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// The first notice of this life of the server. Earlier ones do not count.
    pub from: u64,
    /// The number of the next notice. Notices from this number on are newer than this value, and not delivered yet.
    pub next: u64,
    /// The first notice that is not delivered, by courier.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<u32, u64>,
}

/// The number by which servers know a courier.
pub fn courier(name: &str) -> u32 {
    stable_digest([name.as_bytes()]) as u32
}

/// The numbers by which servers know the listed alerts of a notification.
pub fn alerts(notification: &Notification) -> Vec<u64> {
    notification.alerts.iter().map(|alert| stable_digest([alert.identity.digest_text().as_bytes()])).collect()
}

/// Whether a receiver has a notification from another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The receiver has the notification, as part of this incident.
    Told(Arc<str>),
    /// This server is about to deliver the notification. Its next notice for the receiver has this number.
    Underway(Arc<str>, u64),
    /// No other server sends the notification.
    Nothing,
}

/// The notices of another server.
#[derive(Clone, Debug)]
pub struct Report {
    /// The server.
    pub server: Arc<str>,
    /// How far the server is with its notices.
    pub delivered: Delivered,
    /// The notices.
    pub notices: Vec<Arc<Notice>>,
}

/// The notices of all other servers.
#[derive(Clone, Debug, Default)]
pub struct Reports {
    all: Vec<Report>,
    /// By alert, the notices that list it: indices of the server and of the notice.
    by_alert: HashMap<u64, Vec<(usize, usize)>>,
}

impl Reports {
    /// Indexes the notices by their alerts.
    pub fn new(all: Vec<Report>) -> Reports {
        let mut by_alert = HashMap::<_, Vec<_>>::new();
        for (server, Report { delivered, notices, .. }) in all.iter().enumerate() {
            for (at, notice) in
                notices.iter().enumerate().filter(|(_, notice)| notice.number >= delivered.from)
            {
                notice.alerts.iter().for_each(|alert| by_alert.entry(*alert).or_default().push((server, at)));
            }
        }
        Reports { all, by_alert }
    }

    /// Whether the receiver of a courier has a notification with these alerts.
    pub fn find(&self, to: u32, notification: &Notification, alerts: &[u64]) -> Found {
        let (mut told, mut underway) = (Vec::new(), Vec::new());
        for alert in alerts {
            let listed = self.by_alert.get(alert).into_iter().flatten();
            let of_courier = listed.filter(|(server, at)| self.all[*server].notices[*at].to.contains(&to));
            // What each server said last of this alert.
            let mut last = BTreeMap::<usize, &Notice>::new();
            for (server, at) in of_courier {
                let notice = &*self.all[*server].notices[*at];
                let last = last.entry(*server).or_insert(notice);
                *last = if last.number < notice.number { notice } else { last };
            }
            let said = last.iter().filter(|(_, notice)| says(notice.event, notification.event));
            let mut said = said.map(|(server, notice)| {
                let Report { server, delivered, .. } = &self.all[*server];
                let next = delivered.waiting.get(&to).copied().unwrap_or(delivered.next);
                match notice.number < next {
                    true => Found::Told(Arc::clone(&notice.incident)),
                    false => Found::Underway(Arc::clone(server), next),
                }
            });
            match said.clone().find(|found| matches!(found, Found::Told(_))) {
                Some(found) => told.push(found),
                None => underway.extend(said.next()),
            }
        }
        // Of a larger group, servers that saw it seconds apart may list different alerts.
        let enough = if notification.count > MAX_LISTED_ALERTS { alerts.len() / 2 + 1 } else { alerts.len() };
        let found = match told.len() {
            all if all >= enough => told.pop(),
            some if some + underway.len() >= enough => underway.pop(),
            _ => None,
        };
        found.unwrap_or(Found::Nothing)
    }
}

/// Whether a receiver that got `last` need not get `event`. A repetition stands for the beginning, too: a server that
/// has just joined learns that an alert fires when others have repeated it.
fn says(last: AlertEvent, event: AlertEvent) -> bool {
    last == event || (last, event) == (AlertEvent::Repeated, AlertEvent::Fired)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::insight::alert::message::test_notifications;

    /// A server with these notices about one alert, of which those from `next` on are not delivered.
    fn report(events: &[AlertEvent], next: u64) -> Reports {
        let notice = |(number, event): (u64, &AlertEvent)| Notice {
            number,
            event: *event,
            incident: "fleet/a".into(),
            to: vec![1, 2],
            alerts: vec![7, 8],
        };
        let notices: Vec<_> = (10..).zip(events).map(notice).map(Arc::new).collect();
        let delivered =
            Delivered { from: 10, next: 10 + events.len() as u64, waiting: BTreeMap::from([(1, next)]) };
        Reports::new(vec![Report { server: "ns1".into(), delivered, notices }])
    }

    #[test]
    fn a_notification_is_told_once_the_receiver_has_all_of_its_alerts() {
        let [fired, resolved] = test_notifications(Duration::ZERO);
        let (told, underway) = (Found::Told("fleet/a".into()), Found::Underway("ns1".into(), 10));
        let reports = report(&[AlertEvent::Fired], 10);
        assert_eq!(reports.find(1, &fired, &[7, 8]), underway);
        assert_eq!(reports.find(2, &fired, &[7, 8]), told);
        assert_eq!(reports.find(2, &fired, &[7, 9]), Found::Nothing, "one alert is new");
        assert_eq!(reports.find(3, &fired, &[7]), Found::Nothing, "another receiver");
        assert_eq!(reports.find(2, &resolved, &[7]), Found::Nothing);
        // It has ended, and fires again.
        let reports = report(&[AlertEvent::Fired, AlertEvent::Resolved], 12);
        assert_eq!(
            [&fired, &resolved].map(|event| reports.find(1, event, &[7])),
            [Found::Nothing, told.clone()]
        );
        // Of more alerts than are listed, most suffice.
        let large = Notification { count: MAX_LISTED_ALERTS + 1, ..fired };
        assert_eq!(report(&[AlertEvent::Fired], 11).find(1, &large, &[7, 8, 9]), told);
    }

    #[test]
    fn notices_of_an_earlier_life_count_no_more() {
        let [fired, _] = test_notifications(Duration::ZERO);
        let mut all = report(&[AlertEvent::Fired], 11).all;
        all[0].delivered.from = 11;
        assert_eq!(Reports::new(all).find(1, &fired, &[7]), Found::Nothing);
    }
}
