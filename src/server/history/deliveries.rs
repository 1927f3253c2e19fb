//! Records the outcome of each notification delivery in the history.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::HistoryWriter;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::text::format_and_more;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::observability::alert::condition::{AlertKey, sanitize_line};
use steerdns_core::observability::alert::notification::{Alert, AlertEvent, Notification};
use steerdns_core::observability::alert::subject::AlertSubject;
use steerdns_core::observability::history::entry::{
    AlertRecord, DeliveryOutcome, DeliveryRecord, HistoryEvent,
};
use steerdns_io::notifier::{DeliveryCallback, DeliveryError, DeliveryPayload, NotifyDestination};

/// Records only the first of consecutive failures and, for the alert lists that Alertmanager receives
/// repeatedly, only changes.
pub(crate) fn delivery_callback(
    history: &Arc<HistoryWriter>,
    notifier: &NotifyDestination,
) -> DeliveryCallback {
    let history = Arc::clone(history);
    let receiver = notifier.name();
    let tracker = Mutex::<DeliveryTracker>::default();

    Arc::new(move |attempt: DeliveryPayload<'_>, outcome: &Result<(), DeliveryError>| {
        let mut tracker = lock_ignore_poison(&tracker);
        let (delivery_outcome, reason) = match outcome {
            Ok(()) => (DeliveryOutcome::Delivered, None),
            Err(failure @ DeliveryError::Permanent(_)) => {
                (DeliveryOutcome::Refused, Some(sanitize_line(&failure.to_string())))
            }
            Err(failure) => (DeliveryOutcome::Failed, Some(sanitize_line(&failure.to_string()))),
        };
        let entries = match attempt {
            DeliveryPayload::Notification(notification) => vec![summarize_notification(notification)],
            DeliveryPayload::AlertList(alerts) => tracker.diff_alert_list(alerts, outcome.is_ok()),
        };

        let is_retry = matches!(attempt, DeliveryPayload::AlertList(_)) && outcome.is_err()
            || delivery_outcome == DeliveryOutcome::Failed;
        if entries.is_empty() || std::mem::replace(&mut tracker.is_failing, is_retry) && is_retry {
            return;
        }

        history.record_all(entries.into_iter().map(|(alerted, since_ms)| {
            let delivery = DeliveryRecord {
                receiver: receiver.to_string(),
                about: alerted,
                since_ms,
                outcome: delivery_outcome,
                why: reason.clone(),
            };
            HistoryEvent::Notification(delivery.into())
        }));
    })
}

pub(crate) fn record_dropped(history: &HistoryWriter, receiver: &str, notification: &Notification) {
    let (alerted, since_ms) = summarize_notification(notification);
    let delivery = DeliveryRecord {
        receiver: receiver.into(),
        about: alerted,
        since_ms,
        outcome: DeliveryOutcome::Dropped,
        why: None,
    };
    history.record(HistoryEvent::Notification(delivery.into()));
}

/// Also returns when the alert's condition started, in Unix milliseconds.
fn summarize_notification(notification: &Notification) -> (AlertRecord, u64) {
    let alert = notification.kind.name().into();
    let summary = sanitize_line(&notification.summary);
    let subject = Some(AlertSubject::from_notification(notification));
    (
        AlertRecord { alert, event: notification.event, summary, subject },
        duration_to_millis(notification.since),
    )
}

/// What has already been recorded for one receiver.
#[derive(Default)]
struct DeliveryTracker {
    /// Whether the last attempt failed and will be retried.
    is_failing: bool,
    /// The last list that Alertmanager accepted: each alert, and whether it was resolved.
    accepted_list: BTreeSet<(AlertKey, bool)>,
}

impl DeliveryTracker {
    /// Compares the full alert list sent to Alertmanager with the last one that it accepted, and stores the
    /// list if `is_accepted`. An alert paired with a time has resolved.
    ///
    /// Returns up to two history records, one for newly fired alerts and one for newly resolved ones, each
    /// with the start of its most severe alert in Unix milliseconds.
    fn diff_alert_list(
        &mut self,
        alerts: &[(Alert, Option<std::time::Duration>)],
        is_accepted: bool,
    ) -> Vec<(AlertRecord, u64)> {
        let entries = [(AlertEvent::Fired, false), (AlertEvent::Resolved, true)].into_iter().filter_map(
            |(event, is_resolved)| {
                let matching =
                    alerts.iter().filter(|(_, ended)| ended.is_some() == is_resolved).map(|(alert, _)| alert);
                let new: Vec<&Alert> = matching
                    .filter(|alert| !self.accepted_list.contains(&(alert.identity.clone(), is_resolved)))
                    .collect();
                let most_severe = new.iter().max_by_key(|alert| alert.severity())?;
                let prefix = if is_resolved { "resolved: " } else { "" };
                let more = format_and_more(new.len() - 1);
                let summary = sanitize_line(&format!("{prefix}{}{more}", most_severe.summary));
                let subject = Some(AlertSubject::from_alert(most_severe));
                Some((
                    AlertRecord { alert: most_severe.identity.kind.name().into(), event, summary, subject },
                    duration_to_millis(most_severe.since),
                ))
            },
        );
        let entries = entries.collect();
        if is_accepted {
            self.accepted_list =
                alerts.iter().map(|(alert, ended)| (alert.identity.clone(), ended.is_some())).collect();
        }
        entries
    }
}
