//! The notices by which this server tells the others which notifications it sends.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::earlier::{self, Earlier};
use crate::insight::alert::notification::{AlertEvent, Notification};
use crate::io::clock::{duration_to_millis, unix_now};
use crate::io::fleet::notification_log::{
    DELIVERY_PROGRESS_KEY, DeliveryProgress, NOTIFICATION_KEY_PREFIX, NotificationRecord, PeerDeliveryStatus,
    PeerNotificationIndex,
};
use crate::server::post::Post;

/// How long a notification is remembered; if it tells that alerts fire, at least until they have ended.
pub(super) const KEPT: Duration = Duration::from_secs(120);
/// The most notices: more than there are notifications when all clusters fail and recover. Beyond it the oldest are forgotten.
const NOTICES_MAX: u64 = 4096;

/// Notifications that couriers wait to deliver, by courier.
type Undelivered = BTreeMap<Arc<str>, Vec<Arc<Notification>>>;

/// The notices of this server.
pub(super) struct Sent {
    notices: VecDeque<Sending>,
    delivered: DeliveryProgress,
    /// Values that the others do not have yet.
    news: BTreeMap<String, String>,
}

/// A notification that this server sends or has sent.
pub(super) struct Sending {
    at: Instant,
    notice: NotificationRecord,
    pub(super) notification: Arc<Notification>,
    /// The couriers that deliver the notification, and their numbers.
    pub(super) to: Vec<(Arc<str>, u32)>,
    /// The alerts of the notification that have ended.
    over: BTreeSet<u64>,
    /// Whether a courier has still to deliver the notification.
    pub(super) is_underway: bool,
}

fn key(number: u64) -> String {
    format!("{NOTIFICATION_KEY_PREFIX}{}", number % NOTICES_MAX)
}

fn text(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

impl Sent {
    pub(super) fn new() -> Sent {
        let from = duration_to_millis(unix_now());
        let delivered = DeliveryProgress { from, next: from, waiting: BTreeMap::new() };
        let news = BTreeMap::from([(DELIVERY_PROGRESS_KEY.to_owned(), text(&delivered))]);
        Sent { notices: VecDeque::new(), delivered, news }
    }

    /// Adds a notification that couriers have just got.
    pub(super) fn add(
        &mut self,
        notification: Arc<Notification>,
        alerts: &[u64],
        to: Vec<(Arc<str>, u32)>,
        now: Instant,
    ) {
        let number = self.delivered.next;
        self.delivered.next += 1;
        self.notices.retain(|sending| sending.notice.number + NOTICES_MAX > number);
        let notice = NotificationRecord {
            number,
            event: notification.event,
            incident: notification.incident.clone().unwrap_or_default(),
            to: to.iter().map(|(_, number)| *number).collect(),
            alerts: alerts.to_vec(),
        };
        self.news.insert(key(number), text(&notice));
        let over = BTreeSet::new();
        self.notices.push_back(Sending { at: now, notice, notification, to, over, is_underway: true });
    }

    /// Hears that these alerts have ended.
    pub(super) fn end(&mut self, ended: &HashSet<u64>) {
        for Sending { notice, over, .. } in self.notices.iter_mut().filter(|_| !ended.is_empty()) {
            if notice.event == AlertEvent::Fired {
                over.extend(notice.alerts.iter().filter(|alert| ended.contains(alert)));
            }
        }
    }

    pub(super) fn is_underway(&self) -> bool {
        self.notices.iter().any(|sending| sending.is_underway)
    }

    /// Withdraws notifications from couriers that could not deliver them, once another server has.
    pub(super) fn withdraw(&self, reports: &PeerNotificationIndex, earlier: &Earlier, post: &Post) {
        for Sending { notice, notification, to, .. } in self.notices.iter().filter(|one| one.is_underway) {
            for (name, number) in to {
                let is_told = || {
                    matches!(
                        reports.delivery_status(*number, notification, &notice.alerts),
                        PeerDeliveryStatus::Delivered(_)
                    )
                };
                if earlier.incident(name, notification).is_some() || is_told() {
                    post.withdraw(name, notification);
                }
            }
        }
    }

    /// The values that have changed since the last call.
    pub(super) fn news(
        &mut self,
        undelivered: &Undelivered,
        is_with_earlier: bool,
        now: Instant,
    ) -> BTreeMap<String, String> {
        let last = self.delivered.clone();
        if self.is_underway() {
            self.follow(undelivered);
        }
        self.tidy(now);
        if self.delivered != last || !self.news.is_empty() {
            self.news.insert(DELIVERY_PROGRESS_KEY.to_owned(), text(&self.delivered));
            if is_with_earlier {
                self.news.extend(earlier::told(&self.notices, now));
            }
        }
        std::mem::take(&mut self.news)
    }

    /// Notes which notifications couriers have still to deliver.
    fn follow(&mut self, undelivered: &Undelivered) {
        let underway = self.notices.iter_mut().filter(|sending| sending.is_underway);
        let mut numbers: HashMap<_, _> =
            underway.map(|sending| (Arc::as_ptr(&sending.notification), sending)).collect();
        numbers.values_mut().for_each(|sending| sending.is_underway = false);
        self.delivered.waiting.clear();
        for (name, waiting) in undelivered {
            for notification in waiting {
                let Some(sending) = numbers.get_mut(&Arc::as_ptr(notification)) else { continue };
                sending.is_underway = true;
                let number = sending.notice.number;
                if let Some((_, courier)) = sending.to.iter().find(|(to, _)| to == name) {
                    self.delivered.waiting.entry(*courier).or_insert(number);
                }
            }
        }
    }

    /// Forgets what no other server needs to know any more.
    fn tidy(&mut self, now: Instant) {
        let news = &mut self.news;
        self.notices.retain_mut(|Sending { at, notice, over, is_underway, .. }| {
            if *is_underway || now.saturating_duration_since(*at) < KEPT {
                return true;
            }
            let count = notice.alerts.len();
            notice.alerts.retain(|alert| notice.event == AlertEvent::Fired && !over.contains(alert));
            let stays = !notice.alerts.is_empty();
            if notice.alerts.len() < count {
                news.insert(key(notice.number), if stays { text(notice) } else { String::new() });
            }
            stays
        });
    }
}

impl Sending {
    /// Whether couriers got the notification less than [`KEPT`] ago.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < KEPT
    }

    /// Whether an alert of the notification may still fire.
    pub(super) fn stands(&self) -> bool {
        self.notice.event == AlertEvent::Fired && self.over.len() < self.notice.alerts.len()
    }
}
