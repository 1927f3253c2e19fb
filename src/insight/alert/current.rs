//! The current alerts, and counts of notifications, for `/status` and `/metrics`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::account::Account;
use super::condition::{Condition, Kind};
use super::desk::Stage;
use super::notification::Alert;
use super::standing::of_snapshot;
use super::term::of_terms;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{self, Counter, Exposition, counters};
use crate::serving::snapshot::Snapshot;

/// The current alerts, and counts of notifications.
#[derive(Debug, Default)]
pub struct CurrentAlerts {
    stages: Mutex<Vec<(Alert, Stage)>>,
    /// The conditions that do not follow from a Snapshot.
    others: Mutex<Vec<Condition>>,
    /// By receiver. Entries are never removed, so that a reload loses no counts; operators name few receivers.
    receivers: Mutex<BTreeMap<Arc<str>, Arc<Sent>>>,
}

counters! {
    /// What becomes of notifications to a receiver.
    pub enum NotificationCount {
        // Failed attempts are repeated, refused notifications are not.
        Delivered {outcome = "delivered"}, Failed {outcome = "failed"}, Refused {outcome = "refused"}:
            "steerdns_alert_notifications_total",
            "Notifications to receivers (to an Alertmanager: requests), by outcome.";
        Dropped:
            "steerdns_alert_notifications_dropped_total",
            "Notifications that were dropped because too many waited for their receiver.";
    }
}

/// Counters of a receiver's notifications. Couriers of several mailboxes share them, so they use
/// [`Counter::increment_shared`].
pub type Sent = [Counter; NotificationCount::LEN];

impl CurrentAlerts {
    /// Sets the current alerts.
    pub fn stand(&self, stages: Vec<(Alert, Stage)>) {
        *lock_ignore_poison(&self.stages) = stages;
    }

    /// The counts of a receiver.
    pub fn receiver(&self, name: &Arc<str>) -> Arc<Sent> {
        Arc::clone(lock_ignore_poison(&self.receivers).entry(Arc::clone(name)).or_default())
    }

    /// The current alerts.
    pub fn stages(&self) -> Vec<(Alert, Stage)> {
        lock_ignore_poison(&self.stages).clone()
    }

    /// Sets the conditions that do not follow from a Snapshot.
    pub fn know(&self, others: Vec<Condition>) {
        *lock_ignore_poison(&self.others) = others;
    }

    /// All that is wrong now. `now` and `unix` are the same moment.
    pub fn account(&self, snapshot: &Snapshot, now: Instant, unix: Duration) -> Account {
        let mut standing = of_snapshot(snapshot, now, unix).unwrap_or_default();
        standing.extend(of_terms(snapshot, now, unix));
        standing.extend(lock_ignore_poison(&self.others).iter().cloned());
        let told = self.stages().into_iter().map(|(alert, stage)| (alert.identity, (stage, alert.since)));
        Account::new(snapshot, &standing, &told.collect())
    }

    /// Writes the metrics.
    pub fn write(&self, text: &mut Exposition) {
        let mut counts = BTreeMap::new();
        for (alert, stage) in lock_ignore_poison(&self.stages).iter() {
            *counts.entry(alert.identity.kind).or_insert(0u64) +=
                u64::from(matches!(stage, Stage::Firing | Stage::Ending));
        }
        let help = "Alerts that were reported and have not ended.";
        let mut firing = text.family("steerdns_alerts_firing", metrics::MetricKind::Gauge, help);
        for kind in Kind::ALL {
            let labels = [("alert", kind.name()), ("severity", kind.severity().word())];
            firing.add_sample(&labels, counts.get(&kind).copied().unwrap_or(0));
        }
        let receivers = lock_ignore_poison(&self.receivers);
        let counts = |sent: &Sent| sent.each_ref().map(Counter::count);
        let sets: Vec<_> =
            receivers.iter().map(|(name, sent)| ([("receiver", &**name)], counts(sent))).collect();
        NotificationCount::write(text, "", &sets);
    }
}
