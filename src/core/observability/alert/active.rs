//! Shares the active alerts and the notification counters with `/status` and `/metrics`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::condition::{AlertCondition, AlertKind};
use super::evaluate::health_conditions;
use super::expiry::expiry_conditions;
use super::manager::AlertStage;
use super::notification::Alert;
use super::summary::ProblemSummary;
use super::traffic_share::add_traffic_shares;
use crate::authority::snapshot::Snapshot;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{self, Counter, Exposition, counters};
use crate::observability::shares::ClusterShares;

/// The active alerts, and notification counters for each receiver.
#[derive(Debug, Default)]
pub struct ActiveAlerts {
    stages: Mutex<Vec<(Alert, AlertStage)>>,
    /// The clusters' shares of traffic, which the alerts about failed clusters quote.
    cluster_shares: Mutex<Arc<ClusterShares>>,
    /// The conditions that are not derived from a snapshot.
    external_conditions: Mutex<Vec<AlertCondition>>,
    /// Counters by receiver name. Entries are never removed, so that a reload loses no counts; operators
    /// configure few receivers.
    receivers: Mutex<BTreeMap<Arc<str>, Arc<ReceiverCounters>>>,
}

counters! {
    /// Outcomes of notifications to a receiver.
    pub enum NotificationCount {
        // Failed attempts are retried; refused notifications are not.
        Delivered {outcome = "delivered"}, Failed {outcome = "failed"}, Refused {outcome = "refused"}:
            "steerdns_alert_notifications_total",
            "Notifications sent to receivers, by outcome. Each request to Alertmanager counts as one \
    notification.";
        Dropped:
            "steerdns_alert_notifications_dropped_total",
            "Notifications dropped because the receiver's queue was full.";
    }
}

/// The notification counters of one receiver. The notifiers of several mailboxes share them, and so use
/// [`Counter::increment_shared`].
pub type ReceiverCounters = [Counter; NotificationCount::LEN];

impl ActiveAlerts {
    /// Replaces the active alerts, each with its stage: pending, inhibited, firing or ending.
    pub fn set_stages(&self, stages: Vec<(Alert, AlertStage)>) {
        *lock_ignore_poison(&self.stages) = stages;
    }

    /// Returns the notification counters of the named alert receiver (a destination such as a webhook),
    /// creating them if necessary.
    pub fn receiver_counters(&self, name: &Arc<str>) -> Arc<ReceiverCounters> {
        Arc::clone(lock_ignore_poison(&self.receivers).entry(Arc::clone(name)).or_default())
    }

    /// Returns the active alerts, each with its stage: pending, inhibited, firing or ending.
    pub fn stages(&self) -> Vec<(Alert, AlertStage)> {
        lock_ignore_poison(&self.stages).clone()
    }

    /// Replaces the server-wide alert conditions, which cannot be derived from a snapshot of the
    /// configuration and node health.
    pub fn set_external_conditions(&self, conditions: Vec<AlertCondition>) {
        *lock_ignore_poison(&self.external_conditions) = conditions;
    }

    /// Replaces each cluster's share of traffic, and the destinations of failed clusters' traffic.
    pub fn set_cluster_shares(&self, shares: ClusterShares) {
        *lock_ignore_poison(&self.cluster_shares) = Arc::new(shares);
    }

    /// Returns each cluster's share of traffic, and the destinations of failed clusters' traffic.
    pub fn cluster_shares(&self) -> Arc<ClusterShares> {
        Arc::clone(&lock_ignore_poison(&self.cluster_shares))
    }

    /// Summarizes all current problems. `now` and `unix_time` must be the same moment.
    pub fn summarize_problems(
        &self,
        snapshot: &Snapshot,
        now: Instant,
        unix_time: Duration,
    ) -> ProblemSummary {
        let mut conditions = health_conditions(snapshot, now, unix_time).unwrap_or_default();
        add_traffic_shares(&mut conditions, snapshot, &self.cluster_shares());
        conditions.extend(expiry_conditions(snapshot, now, unix_time));
        conditions.extend(lock_ignore_poison(&self.external_conditions).iter().cloned());
        let stages = self.stages().into_iter().map(|(alert, stage)| (alert.identity, (stage, alert.since)));
        ProblemSummary::new(snapshot, &conditions, &stages.collect())
    }

    /// Writes the firing-alert gauges and the notification counters.
    pub fn write_metrics(&self, exposition: &mut Exposition) {
        let mut counts = BTreeMap::new();
        for (alert, stage) in lock_ignore_poison(&self.stages).iter() {
            *counts.entry(alert.identity.kind).or_insert(0u64) +=
                u64::from(matches!(stage, AlertStage::Firing | AlertStage::Ending));
        }
        let help = "Alerts that have fired and are not yet resolved.";
        let mut firing = exposition.family("steerdns_alerts_firing", metrics::MetricKind::Gauge, help);
        for kind in AlertKind::ALL {
            let labels = [("alert", kind.name()), ("severity", kind.severity().name())];
            firing.add_sample(&labels, counts.get(&kind).copied().unwrap_or(0));
        }
        let receivers = lock_ignore_poison(&self.receivers);
        let counts = |counters: &ReceiverCounters| counters.each_ref().map(Counter::count);
        let sets: Vec<_> =
            receivers.iter().map(|(name, counters)| ([("receiver", &**name)], counts(counters))).collect();
        NotificationCount::write(exposition, "", &sets);
    }
}
