//! Keeps an Alertmanager up to date with all firing alerts.
//!
//! Alertmanager resolves an alert that has not been reported for a while, so the full list is resent
//! periodically and nothing is queued. Resolutions are resent too: if Alertmanager's clock is behind, it
//! ignores an end time that is still in its future.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{DeliveryCallback, DeliveryError, DeliveryPayload, NotifyDestination, RetryBackoff, http};
use crate::clock::unix_now;
use steerdns_core::observability::alert::active::{NotificationCount, ReceiverCounters};
use steerdns_core::observability::alert::condition::AlertKey;
use steerdns_core::observability::alert::condition::receiver_failures::is_about_destination;
use steerdns_core::observability::alert::delivery::receiver::WebhookEndpoint;
use steerdns_core::observability::alert::notification::Alert;
use steerdns_core::observability::alert::text::message::to_alertmanager_json;

/// How often an unchanged list is resent.
const RESEND_INTERVAL: Duration = Duration::from_secs(60);
/// How long an accepted resolution is resent. This tolerates an Alertmanager clock that is behind by almost
/// as much.
const RESOLVED_RESEND_PERIOD: Duration = Duration::from_mins(5);
const MAX_ALERTS_PER_REQUEST: usize = 250;

/// Sends the firing alerts to an Alertmanager on every change and periodically. Runs until the future is
/// dropped.
pub async fn run_alertmanager_sync(
    destination: NotifyDestination,
    endpoint: WebhookEndpoint,
    firing: watch::Receiver<Arc<Vec<Alert>>>,
    counters: Arc<ReceiverCounters>,
    on_attempt: DeliveryCallback,
) {
    let target = Arc::new((destination.clone(), endpoint));
    let send = |alerts: Vec<AlertWithEndTime>| {
        let target = Arc::clone(&target);
        let on_attempt = Arc::clone(&on_attempt);
        async move {
            let result = post_alerts(&target.0, &target.1, alerts.clone()).await;
            on_attempt(DeliveryPayload::AlertList(&alerts), &result);
            result
        }
    };
    run_report_loop(&destination, firing, &counters, send).await;
}

/// An alert that was reported as firing and has since been resolved.
struct ResolvedAlert {
    alert: Alert,
    /// Unix time of the resolution. It is the same in every resend.
    ended_at: Duration,
    /// When Alertmanager first accepted the resolution.
    accepted_at: Option<Instant>,
}

/// An alert to report, with its end time if it is resolved.
type AlertWithEndTime = (Alert, Option<Duration>);

/// On every change and periodically, passes to `send` the firing alerts that match the receiver's filter,
/// plus the resolutions of previously reported ones. Backs off after a failure, and never returns.
async fn run_report_loop<Posting: Future<Output = Result<(), DeliveryError>>>(
    destination: &NotifyDestination,
    mut firing: watch::Receiver<Arc<Vec<Alert>>>,
    counters: &ReceiverCounters,
    send: impl Fn(Vec<AlertWithEndTime>) -> Posting,
) {
    let mut backoff = RetryBackoff::new(&destination.receiver.name);
    // Alerts that Alertmanager has accepted as firing, but not yet as resolved.
    let mut reported: BTreeMap<AlertKey, Alert> = BTreeMap::new();
    let mut resolved: BTreeMap<AlertKey, ResolvedAlert> = BTreeMap::new();

    loop {
        let current: BTreeMap<AlertKey, Alert> = {
            let alerts = firing.borrow_and_update();
            let selected = alerts.iter().filter(|alert| {
                destination.receiver.filter.matches(alert)
                    && !is_about_destination(alert, &destination.receiver.name)
            });
            selected.map(|alert| (alert.identity.clone(), alert.clone())).collect()
        };
        reported.retain(|identity, alert| {
            let is_firing = current.contains_key(identity);
            if !is_firing {
                let entry = ResolvedAlert { alert: alert.clone(), ended_at: unix_now(), accepted_at: None };
                resolved.insert(identity.clone(), entry);
            }
            is_firing
        });
        let needs_resend = |entry: &ResolvedAlert| {
            entry.accepted_at.is_none_or(|accepted_at| accepted_at.elapsed() < RESOLVED_RESEND_PERIOD)
        };
        resolved.retain(|identity, entry| !current.contains_key(identity) && needs_resend(entry));

        let resolutions = resolved.values().map(|entry| (entry.alert.clone(), Some(entry.ended_at)));
        let alerts: Vec<_> = current.values().map(|alert| (alert.clone(), None)).chain(resolutions).collect();
        let is_empty = alerts.is_empty();
        let result = send(alerts).await;

        let is_accepted = result.is_ok();
        let wait = match result {
            Ok(()) => {
                if !is_empty {
                    counters[NotificationCount::Delivered].increment_shared();
                    backoff.record_success();
                }
                resolved
                    .values_mut()
                    .for_each(|entry| _ = entry.accepted_at.get_or_insert_with(Instant::now));
                reported = current;
                RESEND_INTERVAL
            }
            Err(error) => {
                counters[NotificationCount::Failed].increment_shared();
                backoff.record_failure(&error)
            }
        };

        let until = Instant::now() + wait;
        tokio::select! {
            () = sleep_until(until) => {}
            // Send changes immediately, unless the last request failed.
            Ok(()) = firing.changed(), if is_accepted => {}
        }
    }
}

/// Posts in batches of at most [`MAX_ALERTS_PER_REQUEST`].
async fn post_alerts(
    destination: &NotifyDestination,
    endpoint: &WebhookEndpoint,
    alerts: Vec<AlertWithEndTime>,
) -> Result<(), DeliveryError> {
    let now = unix_now();
    let json_alerts: Vec<Value> = alerts
        .iter()
        .map(|(alert, ended_at)| to_alertmanager_json(alert, destination.message_context(), *ended_at, now))
        .collect();
    for chunk in json_alerts.chunks(MAX_ALERTS_PER_REQUEST) {
        http::post(endpoint, &endpoint.path, Value::from(chunk).to_string(), None).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;
    use steerdns_core::observability::alert::condition::{AlertKind, AlertLabel};
    use steerdns_core::observability::alert::delivery::receiver::{AlertReceiver, DeliveryMethod};

    fn node_down_alert(node: &str) -> Alert {
        let identity = AlertKey::with_label(AlertKind::NodeDown, AlertLabel::Node, node.into());
        Alert {
            facts: None,
            identity,
            summary: node.into(),
            since: Duration::ZERO,
            region: None,
            is_shared: false,
            is_drill: false,
            is_noncritical: false,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn resolution_is_resent_for_five_minutes_after_it_is_accepted() {
        let receiver = AlertReceiver::unfiltered(DeliveryMethod::Alertmanager(WebhookEndpoint::localhost()));
        let destination = NotifyDestination {
            receiver: Arc::new(receiver),
            recipient: None,
            server_name: crate::notifier::SenderName { display: "test".into(), key_prefix: "test".into() },
        };
        let (firing_tx, firing) = watch::channel(Arc::new(vec![node_down_alert("sin-1")]));
        let received = RefCell::new(Vec::new());
        // Alertmanager accepts the first report, is down for an hour, then recovers.
        let start = Instant::now();
        let send = |alerts: Vec<AlertWithEndTime>| {
            let mut received = received.borrow_mut();
            let is_down = !received.is_empty() && start.elapsed() < Duration::from_secs(3600);
            if received.is_empty() {
                firing_tx.send_replace(Arc::default());
            }
            if !is_down {
                received.push(alerts.iter().map(|(_, ended_at)| *ended_at).collect::<Vec<_>>());
            }
            ready(if is_down { Err(DeliveryError::Transient("unreachable".into())) } else { Ok(()) })
        };
        let counters = ReceiverCounters::default();
        let reporting = run_report_loop(&destination, firing, &counters, send);
        assert!(
            timeout(Duration::from_secs(4200), reporting).await.is_err(),
            "the report loop must never return"
        );
        let received = received.into_inner();
        assert_eq!(received[0], [None], "the first report is a firing alert");
        assert!(received[1][0].is_some());
        assert_eq!(received[1..6], vec![received[1].clone(); 5], "the same end time is resent every minute");
        assert!(received.len() > 7 && received[6..].iter().all(Vec::is_empty), "{received:?}");
    }
}
