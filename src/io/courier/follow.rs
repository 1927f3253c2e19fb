//! Reports all firing alerts to an Alertmanager.
//!
//! An Alertmanager considers an alert ended if it is not reported for long, so the whole list is sent again and again, and nothing is
//! queued. Ends are repeated, too: if the Alertmanager's clock is behind, an end lies in its future and is ignored.
#![allow(clippy::disallowed_methods, reason = "this shell has a clock and sockets of its own")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{Attempted, Attempts, Courier, Failure, Receipts, http};
use crate::insight::alert::active::{NotificationCount, ReceiverCounters};
use crate::insight::alert::condition::AlertKey;
use crate::insight::alert::message::to_alertmanager_json;
use crate::insight::alert::notification::Alert;
use crate::insight::alert::receiver::WebhookEndpoint;
use crate::io::clock::since_1970;

/// How often an unchanged list is sent.
const AGAIN: Duration = Duration::from_secs(60);
/// How long an accepted end is repeated: the Alertmanager's clock may be behind ours by almost as much.
const ENDS: Duration = Duration::from_secs(300);
/// The most alerts in one request.
const AT_ONCE: usize = 250;

/// Reports firing alerts to an Alertmanager, for as long as it is polled.
pub async fn follow(
    courier: Courier,
    hook: WebhookEndpoint,
    firing: watch::Receiver<Arc<Vec<Alert>>>,
    sent: Arc<ReceiverCounters>,
    receipts: Receipts,
) {
    let to = Arc::new((courier.clone(), hook));
    let send = |all: Vec<Reported>| {
        let (to, receipts) = (Arc::clone(&to), Arc::clone(&receipts));
        async move {
            let posted = post(&to.0, &to.1, all.clone()).await;
            receipts(Attempted::List(&all), &posted);
            posted
        }
    };
    keep_reporting(&courier, firing, &sent, send).await;
}

/// An alert that was reported and has ended.
struct Ended {
    alert: Alert,
    /// When the alert ended, since 1970; the same in each repetition.
    at: Duration,
    /// When the end was first accepted.
    taken: Option<Instant>,
}

/// An alert to report, and when it ended, if it has.
type Reported = (Alert, Option<Duration>);

/// Reports all firing alerts again and again, and the ends of those that were reported before.
async fn keep_reporting<Posting: Future<Output = Result<(), Failure>>>(
    courier: &Courier,
    mut firing: watch::Receiver<Arc<Vec<Alert>>>,
    sent: &ReceiverCounters,
    send: impl Fn(Vec<Reported>) -> Posting,
) {
    let mut attempts = Attempts::new(&courier.receiver.name);
    // Alerts of which the Alertmanager has accepted the start, but not yet the end.
    let mut known: BTreeMap<AlertKey, Alert> = BTreeMap::new();
    let mut ended: BTreeMap<AlertKey, Ended> = BTreeMap::new();
    loop {
        let now: BTreeMap<AlertKey, Alert> = {
            let all = firing.borrow_and_update();
            let wanted = all.iter().filter(|alert| courier.receiver.filter.matches(alert));
            wanted.map(|alert| (alert.identity.clone(), alert.clone())).collect()
        };
        known.retain(|identity, alert| {
            let fires = now.contains_key(identity);
            if !fires {
                let ended_now = Ended { alert: alert.clone(), at: since_1970(), taken: None };
                ended.insert(identity.clone(), ended_now);
            }
            fires
        });
        let is_due = |ended: &Ended| ended.taken.is_none_or(|taken| taken.elapsed() < ENDS);
        ended.retain(|identity, ended| !now.contains_key(identity) && is_due(ended));
        let over = ended.values().map(|ended| (ended.alert.clone(), Some(ended.at)));
        let all: Vec<_> = now.values().map(|alert| (alert.clone(), None)).chain(over).collect();
        let is_empty = all.is_empty();
        let posted = send(all).await;
        let is_taken = posted.is_ok();
        let wait = match posted {
            Ok(()) => {
                if !is_empty {
                    sent[NotificationCount::Delivered].increment_shared();
                    attempts.succeeded();
                }
                ended.values_mut().for_each(|ended| _ = ended.taken.get_or_insert_with(Instant::now));
                known = now;
                AGAIN
            }
            Err(failure) => {
                sent[NotificationCount::Failed].increment_shared();
                attempts.failed(&failure)
            }
        };
        let until = Instant::now() + wait;
        tokio::select! {
            () = sleep_until(until) => {}
            // Changes are sent at once, unless the last request failed.
            Ok(()) = firing.changed(), if is_taken => {}
        }
    }
}

/// Posts firing and ended alerts.
async fn post(courier: &Courier, hook: &WebhookEndpoint, all: Vec<Reported>) -> Result<(), Failure> {
    let time = since_1970();
    let alerts: Vec<Value> = all
        .iter()
        .map(|(alert, ended)| to_alertmanager_json(alert, courier.letterhead(), *ended, time))
        .collect();
    for chunk in alerts.chunks(AT_ONCE) {
        http::post(hook, &hook.path, Value::from(chunk).to_string(), None).await?;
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
    use crate::insight::alert::condition::{AlertKind, AlertLabel};
    use crate::insight::alert::receiver::{AlertReceiver, DeliveryMethod};

    fn alert(node: &str) -> Alert {
        let labels = vec![(AlertLabel::Node, node.into())];
        let identity = AlertKey { kind: AlertKind::NodeDown, labels };
        Alert { identity, summary: node.into(), since: Duration::ZERO, region: None, is_shared: false }
    }

    #[tokio::test(start_paused = true)]
    async fn an_end_is_repeated_for_some_minutes_after_it_was_accepted() {
        let receiver = AlertReceiver::unfiltered(DeliveryMethod::Alertmanager(WebhookEndpoint::localhost()));
        let courier = Courier { receiver: Arc::new(receiver), mailbox: None, server: "test".into() };
        let (fire, firing) = watch::channel(Arc::new(vec![alert("sin-1")]));
        let heard = RefCell::new(Vec::new());
        // The Alertmanager accepts the first report, is away for an hour, and comes back.
        let begun = Instant::now();
        let send = |all: Vec<Reported>| {
            let mut heard = heard.borrow_mut();
            let is_away = !heard.is_empty() && begun.elapsed() < Duration::from_secs(3600);
            if heard.is_empty() {
                fire.send_replace(Arc::default());
            }
            if !is_away {
                heard.push(all.iter().map(|(_, ended)| *ended).collect::<Vec<_>>());
            }
            ready(if is_away { Err(Failure::Passing("away".into())) } else { Ok(()) })
        };
        let sent = ReceiverCounters::default();
        let reporting = keep_reporting(&courier, firing, &sent, send);
        assert!(timeout(Duration::from_secs(4200), reporting).await.is_err(), "it never ends");
        let heard = heard.into_inner();
        assert_eq!(heard[0], [None], "it fires");
        assert!(heard[1][0].is_some());
        assert_eq!(heard[1..6], vec![heard[1].clone(); 5], "the same end, once a minute");
        assert!(heard.len() > 7 && heard[6..].iter().all(Vec::is_empty), "{heard:?}");
    }
}
