//! Shares the active alerts and the notification counters with `/status` and `/metrics`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use super::condition::batch::{ConditionBatch, NodeConditionCache, are_batches_equivalent};
use super::condition::evaluate::{HealthConditions, evaluate_health};
use super::condition::expiry::expiry_conditions;
use super::condition::traffic_share::add_traffic_shares;
use super::condition::viewer_impact::ViewerImpactAnalyzer;
use super::condition::{AlertCondition, AlertKind};
use super::manager::{AlertStage, AlertStages};
use super::notification::Alert;
use super::summary::ProblemSummary;
use crate::authority::snapshot::Snapshot;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{self, Counter, Exposition, counters};
use crate::observability::shares::ClusterShares;

/// The active alerts, and notification counters for each receiver.
#[derive(Debug, Default)]
pub struct ActiveAlerts {
    stages: Mutex<Arc<AlertStages>>,
    node_conditions: Mutex<NodeConditionCache>,
    last_problem_line: Mutex<Option<CachedProblemLine>>,
    /// The clusters' shares of traffic, which the alerts about failed clusters quote.
    cluster_shares: Mutex<Arc<ClusterShares>>,
    /// The conditions that are not derived from a snapshot.
    external_conditions: Mutex<Vec<AlertCondition>>,
    /// Counters by receiver name. Entries are never removed, so that a reload loses no counts; operators
    /// configure few receivers.
    receivers: Mutex<BTreeMap<Arc<str>, Arc<ReceiverCounters>>>,
    /// The receivers of the active configuration.
    receiver_names: Mutex<Vec<Arc<str>>>,
}

/// A result of [`ActiveAlerts::problem_line`], and what it was computed from.
#[derive(Debug)]
struct CachedProblemLine {
    snapshot: Weak<Snapshot>,
    stages: Weak<AlertStages>,
    conditions: Vec<ConditionBatch>,
    line: Option<String>,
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
    pub fn set_stages(&self, stages: Vec<(Alert, AlertStage)>) {
        let by_key = stages.into_iter().map(|(alert, stage)| (alert.identity.clone(), (alert, stage)));
        let stages = Arc::new(by_key.collect());
        *lock_ignore_poison(&self.stages) = stages;
    }

    pub fn set_receiver_names(&self, names: Vec<Arc<str>>) {
        *lock_ignore_poison(&self.receiver_names) = names;
    }

    pub fn receiver_names(&self) -> Vec<Arc<str>> {
        lock_ignore_poison(&self.receiver_names).clone()
    }

    pub fn receiver_counters(&self, name: &Arc<str>) -> Arc<ReceiverCounters> {
        Arc::clone(lock_ignore_poison(&self.receivers).entry(Arc::clone(name)).or_default())
    }

    pub fn stages(&self) -> Arc<AlertStages> {
        Arc::clone(&lock_ignore_poison(&self.stages))
    }

    pub fn set_external_conditions(&self, conditions: Vec<AlertCondition>) {
        *lock_ignore_poison(&self.external_conditions) = conditions;
    }

    pub fn set_cluster_shares(&self, shares: ClusterShares) {
        *lock_ignore_poison(&self.cluster_shares) = Arc::new(shares);
    }

    pub fn cluster_shares(&self) -> Arc<ClusterShares> {
        Arc::clone(&lock_ignore_poison(&self.cluster_shares))
    }

    /// Returns `None` while the first probes after startup are still running. `now` and `unix_time` must be
    /// the same moment.
    pub fn health_conditions(
        &self,
        snapshot: &Snapshot,
        now: Instant,
        unix_time: Duration,
    ) -> Option<HealthConditions> {
        evaluate_health(snapshot, &mut lock_ignore_poison(&self.node_conditions), now, unix_time)
    }

    /// `now` and `unix_time` must be the same moment.
    pub fn summarize_problems(
        &self,
        analyzer: &ViewerImpactAnalyzer<'_>,
        now: Instant,
        unix_time: Duration,
    ) -> ProblemSummary {
        let (health, others) = self.collect_conditions(analyzer.snapshot, now, unix_time);
        let conditions = health.in_reporting_order().into_iter().chain(&others);
        ProblemSummary::from_analyzer(analyzer, conditions, &self.stages())
    }

    /// Returns `None` if all problems are informational. The result is cached. `now` and `unix_time` must be
    /// the same moment.
    pub fn problem_line(
        &self,
        snapshot: &Arc<Snapshot>,
        now: Instant,
        unix_time: Duration,
    ) -> Option<String> {
        let (health, others) = self.collect_conditions(snapshot, now, unix_time);
        let mut conditions = health.nodes.clone();
        conditions.extend([health.broad.as_slice(), others.as_slice()].map(ConditionBatch::from));
        let stages = self.stages();
        let mut cached = lock_ignore_poison(&self.last_problem_line);
        if let Some(last) = &*cached
            && last.snapshot.as_ptr() == Arc::as_ptr(snapshot)
            && last.stages.as_ptr() == Arc::as_ptr(&stages)
            && are_batches_equivalent(&last.conditions, &conditions)
        {
            return last.line.clone();
        }
        let summary =
            ProblemSummary::new(snapshot, health.in_reporting_order().into_iter().chain(&others), &stages);
        let line = (summary.problem_count() > 0).then(|| summary.one_line_summary());
        let snapshot = Arc::downgrade(snapshot);
        let stages = Arc::downgrade(&stages);
        *cached = Some(CachedProblemLine { snapshot, stages, conditions, line: line.clone() });
        line
    }

    /// Returns the health conditions and the external ones. `now` and `unix_time` must be the same moment.
    fn collect_conditions(
        &self,
        snapshot: &Snapshot,
        now: Instant,
        unix_time: Duration,
    ) -> (HealthConditions, Vec<AlertCondition>) {
        let mut health = self.health_conditions(snapshot, now, unix_time).unwrap_or_default();
        add_traffic_shares(&mut health.broad, snapshot, &self.cluster_shares());
        let mut others = expiry_conditions(snapshot, now, unix_time);
        others.extend(lock_ignore_poison(&self.external_conditions).iter().cloned());
        (health, others)
    }

    pub fn write_metrics(&self, exposition: &mut Exposition) {
        let mut counts = BTreeMap::from(AlertKind::ALL.map(|kind| ((kind, kind.severity()), 0_u64)));
        for (alert, stage) in self.stages().values() {
            *counts.entry((alert.identity.kind, alert.severity())).or_default() +=
                u64::from(matches!(stage, AlertStage::Firing | AlertStage::Ending));
        }

        let help = "Alerts that have fired and are not yet resolved.";
        let mut firing = exposition.family("steerdns_alerts_firing", metrics::MetricKind::Gauge, help);
        for ((kind, severity), count) in counts {
            firing.add_sample(&[("alert", kind.name()), ("severity", severity.name())], count);
        }

        let receivers = lock_ignore_poison(&self.receivers);
        let counts = |counters: &ReceiverCounters| counters.each_ref().map(Counter::count);
        let sets: Vec<_> =
            receivers.iter().map(|(name, counters)| ([("receiver", &**name)], counts(counters))).collect();
        NotificationCount::write(exposition, "", &sets);
    }
}
