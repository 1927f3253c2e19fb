//! Manages the notifier tasks that deliver alerts. Each has its own queue, so an unreachable receiver does
//! not delay the others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::alert_inputs::AlertInputs;
use crate::history::{HistoryWriter, deliveries};
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::fleet::alerting::StoredAlerts;
use steerdns_core::fleet::notifications::{NotifierQueues, QueueRevisions, QueuedNotifications};
use steerdns_core::observability::alert::active::{ActiveAlerts, NotificationCount};
use steerdns_core::observability::alert::condition::receiver_failures::{
    ReceiverFailureMonitor, is_about_destination,
};
use steerdns_core::observability::alert::condition::{AlertCondition, AlertKind, AlertLabel};
use steerdns_core::observability::alert::delivery::receiver::DeliveryMethod;
use steerdns_core::observability::alert::notification::{Alert, Notification};
use steerdns_io::clock::unix_now;
use steerdns_io::notifier::{
    self, DeliveryCallback, DeliveryError, DeliveryPayload, DeliveryQueue, NotifyDestination,
};

/// The notifiers of all configured receivers.
pub(crate) struct NotifierSet {
    active_alerts: Arc<ActiveAlerts>,
    history_writer: Arc<HistoryWriter>,
    notifiers: BTreeMap<Arc<str>, RunningNotifier>,
    firing: watch::Sender<Arc<Vec<Alert>>>,
}

struct RunningNotifier {
    notifier: NotifyDestination,
    queue: Arc<DeliveryQueue>,
    failures: Arc<Mutex<ReceiverFailureMonitor>>,
    task: JoinHandle<()>,
}

impl NotifierSet {
    pub(crate) fn new(active_alerts: Arc<ActiveAlerts>, history_writer: Arc<HistoryWriter>) -> NotifierSet {
        NotifierSet {
            active_alerts,
            history_writer,
            notifiers: BTreeMap::new(),
            firing: watch::channel(Arc::default()).0,
        }
    }

    /// The task of an unchanged receiver keeps running, and a changed one is restarted but keeps its queue.
    pub(crate) fn reconfigure(&mut self, inputs: &AlertInputs) {
        let receivers = inputs.config.receivers.values();
        self.active_alerts
            .set_receiver_names(receivers.clone().map(|receiver| Arc::clone(&receiver.name)).collect());

        let wanted =
            receivers.flat_map(|receiver| NotifyDestination::for_receiver(receiver, &inputs.server_name));
        let wanted: BTreeMap<_, _> = wanted.map(|notifier| (notifier.name(), notifier)).collect();
        self.notifiers.retain(|name, running| {
            let is_wanted = wanted.contains_key(name);
            if !is_wanted {
                running.task.abort();
            }
            is_wanted
        });

        for (name, notifier) in wanted {
            let queue = match self.notifiers.get(&name) {
                Some(running) if running.notifier == notifier && !running.task.is_finished() => continue,
                Some(running) => {
                    running.task.abort();
                    Arc::clone(&running.queue)
                }
                None => Arc::default(),
            };

            let counters = self.active_alerts.receiver_counters(&notifier.receiver.name);
            let failures: Arc<Mutex<ReceiverFailureMonitor>> = Arc::default();
            let delivery_log = track_failures(
                Arc::clone(&failures),
                deliveries::delivery_callback(&self.history_writer, &notifier),
            );

            let task = match &notifier.receiver.delivery {
                DeliveryMethod::Alertmanager(hook) => {
                    let firing = self.firing.subscribe();
                    tokio::spawn(notifier::run_alertmanager_sync(
                        notifier.clone(),
                        hook.clone(),
                        firing,
                        counters,
                        delivery_log,
                    ))
                }
                DeliveryMethod::Webhook(..)
                | DeliveryMethod::ChatBot(..)
                | DeliveryMethod::Exec(_)
                | DeliveryMethod::Email(_) => tokio::spawn(notifier::run_delivery_loop(
                    notifier.clone(),
                    Arc::clone(&queue),
                    counters,
                    delivery_log,
                )),
            };
            self.notifiers.insert(name, RunningNotifier { notifier, queue, failures, task });
        }
    }

    /// Requeues the notifications that were undelivered before a restart. `undelivered` has them by
    /// destination name.
    pub(crate) fn requeue_undelivered(&self, undelivered: QueuedNotifications) {
        for (name, notifications) in undelivered {
            if let Some(running) = self.notifiers.get(&name) {
                let wanted = notifications
                    .into_iter()
                    .filter(|notification| running.notifier.receiver.accepts_notification(notification));
                wanted.for_each(|notification| self.enqueue(running, notification));
            }
        }
    }

    /// Keeps the destinations that were failing before a restart in that state until a delivery succeeds.
    pub(crate) fn restore_failures(&self, stored: &StoredAlerts) {
        let reported = stored.reported.iter();
        for alert in reported.filter(|alert| alert.condition.identity.kind == AlertKind::ReceiverFailing) {
            let name = alert.condition.identity.label(AlertLabel::Receiver);
            if let Some((name, running)) = name.and_then(|name| self.notifiers.get_key_value(name)) {
                lock_ignore_poison(&running.failures).restore(alert, !stored.waiting.contains_key(name));
            }
        }
    }

    /// Counts and logs any notifications that are dropped because the queue is full.
    fn enqueue(&self, running: &RunningNotifier, notification: Arc<Notification>) {
        let notifier = &running.notifier;
        for dropped in running.queue.push(notification) {
            let name = notifier.name();
            self.active_alerts.receiver_counters(&notifier.receiver.name)[NotificationCount::Dropped]
                .increment_shared();
            deliveries::record_dropped(&self.history_writer, &name, &dropped);
            tracing::error!(
                receiver = %name, summary = %dropped.summary,
                "dropped a notification because the queue for receiver {name} is full"
            );
        }
    }

    /// Passes the full set of firing alerts, if it has changed, to the notifiers that send it as a whole
    /// (Alertmanager).
    pub(crate) fn set_firing_alerts(&self, firing: Vec<Alert>) {
        self.firing.send_if_modified(|last| {
            let is_new = **last != firing;
            if is_new {
                *last = Arc::new(firing);
            }
            is_new
        });
    }

    /// Returns an alert condition for each alert destination whose notifications are not being delivered.
    /// `now` is Unix time.
    pub(crate) fn failure_conditions(&self, now: Duration) -> Vec<AlertCondition> {
        let mut conditions = Vec::new();
        for (name, running) in &self.notifiers {
            // An Alertmanager has no queue: its task retries until it succeeds.
            let has_queue = !matches!(running.notifier.receiver.delivery, DeliveryMethod::Alertmanager(_));
            let is_idle = has_queue && running.queue.is_empty();
            let mut failures = lock_ignore_poison(&running.failures);
            if is_idle {
                failures.record_empty_queue(now);
            }
            conditions.extend(failures.condition(name, now));
        }
        conditions
    }
}

impl NotifierQueues for NotifierSet {
    fn broadcast(&self, notification: Arc<Notification>) {
        for (name, running) in &self.notifiers {
            let is_subject = notification.alerts.iter().any(|alert| is_about_destination(alert, name));
            if !is_subject && running.notifier.receiver.accepts_notification(&notification) {
                self.enqueue(running, Arc::clone(&notification));
            }
        }
    }

    fn subscribed_notifiers(&self, notification: &Notification) -> Vec<Arc<str>> {
        let subscribed = self
            .notifiers
            .iter()
            .filter(|(_, running)| running.notifier.receiver.accepts_notification(notification));
        subscribed.map(|(name, _)| Arc::clone(name)).collect()
    }

    fn send_to_notifier(&self, name: &str, notification: Arc<Notification>) {
        if let Some(running) = self.notifiers.get(name) {
            self.enqueue(running, notification);
        }
    }

    fn cancel_pending(&self, name: &str, notification: &Arc<Notification>) {
        if let Some(running) = self.notifiers.get(name) {
            running.queue.remove(notification);
        }
    }

    fn running_first_attempts(&self) -> Vec<Arc<str>> {
        let sending = self.notifiers.iter().filter(|(_, running)| running.queue.is_first_attempt_running());
        sending.map(|(name, _)| Arc::clone(name)).collect()
    }

    fn queue_revisions(&self) -> QueueRevisions {
        self.notifiers.iter().map(|(name, running)| (Arc::clone(name), running.queue.revision())).collect()
    }

    fn undelivered(&self) -> QueuedNotifications {
        let queued = self
            .notifiers
            .iter()
            .map(|(name, running)| (Arc::clone(name), running.queue.pending_notifications()));
        queued.filter(|(_, queued)| !queued.is_empty()).collect()
    }
}

impl Drop for NotifierSet {
    fn drop(&mut self) {
        self.notifiers.values().for_each(|running| running.task.abort());
    }
}

/// Returns a callback that records the result of each attempt to deliver an alert in `failures`, and then
/// passes it on to `next`.
fn track_failures(failures: Arc<Mutex<ReceiverFailureMonitor>>, next: DeliveryCallback) -> DeliveryCallback {
    Arc::new(move |payload: DeliveryPayload<'_>, result: &Result<(), DeliveryError>| {
        let mut failures = lock_ignore_poison(&failures);
        match (result, payload) {
            (Ok(()), _) => failures.record_success(),
            (Err(DeliveryError::Permanent(reason)), DeliveryPayload::Notification(_)) => {
                failures.record_drop(reason, unix_now());
            }
            (Err(error), _) => failures.record_failure(&error.to_string(), unix_now()),
        }
        drop(failures);
        next(payload, result);
    })
}
