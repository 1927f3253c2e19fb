//! Writes to the history what became of the notifications to one receiver.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::Historian;
use crate::base::lock::lock_ignore_poison;
use crate::insight::alert::condition::{AlertKey, sanitize_line};
use crate::insight::alert::notification::{Alert, AlertEvent, Notification};
use crate::insight::history::entry::{AlertRecord, DeliveryOutcome, DeliveryRecord, HistoryEvent};
use crate::io::clock::duration_to_millis;
use crate::io::notifier::{DeliveryCallback, DeliveryError, DeliveryPayload, NotifyDestination};

/// What a courier calls after each attempt. Of a row of failed attempts only the first one is written, and of the lists that an
/// Alertmanager gets again and again only what is new in them.
pub(in crate::server) fn receipts(
    historian: &Arc<Historian>,
    courier: &NotifyDestination,
) -> DeliveryCallback {
    let (historian, receiver, told) = (Arc::clone(historian), courier.name(), Mutex::<Told>::default());
    Arc::new(move |attempted: DeliveryPayload<'_>, outcome: &Result<(), DeliveryError>| {
        let mut told = lock_ignore_poison(&told);
        let (fate, why) = match outcome {
            Ok(()) => (DeliveryOutcome::Delivered, None),
            Err(failure @ DeliveryError::Permanent(_)) => {
                (DeliveryOutcome::Refused, Some(sanitize_line(&failure.to_string())))
            }
            Err(failure) => (DeliveryOutcome::Failed, Some(sanitize_line(&failure.to_string()))),
        };
        let news = match attempted {
            DeliveryPayload::Notification(notification) => vec![about(notification)],
            DeliveryPayload::AlertList(alerts) => told.news(alerts, outcome.is_ok()),
        };
        let is_retry = matches!(attempted, DeliveryPayload::AlertList(_)) && outcome.is_err()
            || fate == DeliveryOutcome::Failed;
        if news.is_empty() || std::mem::replace(&mut told.is_failing, is_retry) && is_retry {
            return;
        }
        historian.add_all(news.into_iter().map(|(about, since_ms)| {
            let delivery = DeliveryRecord {
                receiver: receiver.to_string(),
                about,
                since_ms,
                outcome: fate,
                why: why.clone(),
            };
            HistoryEvent::Notification(delivery.into())
        }));
    })
}

/// Writes that a notification was dropped from the full mailbox of a receiver.
pub(in crate::server) fn dropped(historian: &Historian, receiver: &str, notification: &Notification) {
    let (about, since_ms) = about(notification);
    let delivery = DeliveryRecord {
        receiver: receiver.into(),
        about,
        since_ms,
        outcome: DeliveryOutcome::Dropped,
        why: None,
    };
    historian.add(HistoryEvent::Notification(delivery.into()));
}

/// What a notification says, and when its condition began.
fn about(notification: &Notification) -> (AlertRecord, u64) {
    let (alert, summary) = (notification.kind.name().into(), sanitize_line(&notification.summary));
    (AlertRecord { alert, event: notification.event, summary }, duration_to_millis(notification.since))
}

/// What the history has of a receiver.
#[derive(Default)]
struct Told {
    /// Whether the last attempt failed, and is repeated.
    is_failing: bool,
    /// The last list that an Alertmanager accepted: each alert, and whether it had ended.
    list: BTreeSet<(AlertKey, bool)>,
}

impl Told {
    /// What a list has that the last accepted one lacked: an entry for the alerts that fired, and one for those that ended.
    fn news(
        &mut self,
        alerts: &[(Alert, Option<std::time::Duration>)],
        is_accepted: bool,
    ) -> Vec<(AlertRecord, u64)> {
        let news = [(AlertEvent::Fired, false), (AlertEvent::Resolved, true)].into_iter().filter_map(
            |(event, has_ended)| {
                let own =
                    alerts.iter().filter(|(_, ended)| ended.is_some() == has_ended).map(|(alert, _)| alert);
                let new: Vec<&Alert> =
                    own.filter(|alert| !self.list.contains(&(alert.identity.clone(), has_ended))).collect();
                let first = new.iter().max_by_key(|alert| alert.identity.kind.severity())?;
                let lead = if has_ended { "resolved: " } else { "" };
                let more =
                    if new.len() > 1 { format!(" (and {} more)", new.len() - 1) } else { String::new() };
                let summary = sanitize_line(&format!("{lead}{}{more}", first.summary));
                Some((
                    AlertRecord { alert: first.identity.kind.name().into(), event, summary },
                    duration_to_millis(first.since),
                ))
            },
        );
        let news = news.collect();
        if is_accepted {
            self.list =
                alerts.iter().map(|(alert, ended)| (alert.identity.clone(), ended.is_some())).collect();
        }
        news
    }
}
