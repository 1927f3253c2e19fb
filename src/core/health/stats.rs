//! Metrics for probes, verdicts and failure detection.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::scheduler::TargetResult;
use super::target::ProbeSpec;
use super::verdict::{FailureTimeline, ProbeResult, Verdict};
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Counter, Exposition, Histogram, MetricKind};

/// Histogram buckets for the time from a failure to its removal from DNS responses, fine enough to
/// distinguish 2 s from 3 s.
static REMOVAL_BUCKETS: [Duration; 25] = {
    let mut bounds = [Duration::ZERO; 25];
    let mut index = 0;
    while index < 20 {
        bounds[index] = Duration::from_millis(250 * (index as u64 + 1));
        index += 1;
    }
    let wide = [7, 10, 20, 30, 60];
    while index < 25 {
        bounds[index] = Duration::from_secs(wide[index - 20]);
        index += 1;
    }
    bounds
};

/// Histogram buckets for probe durations, from a nearby node to one that is overloaded or on another
/// continent.
static DURATION_BUCKETS: [Duration; 12] = {
    let ms = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000];
    let mut bounds = [Duration::ZERO; 12];
    let mut index = 0;
    while index < 12 {
        bounds[index] = Duration::from_millis(ms[index]);
        index += 1;
    }
    bounds
};

/// The values of the `outcome` label of probes.
const RESULT_LABELS: [&str; 4] = ["success", "failure", "late", "local"];
/// The values of the `to` label of verdict changes.
const VERDICT_LABELS: [&str; 4] = ["up", "suspect", "down", "unknown"];

/// Metrics for probes, verdicts and failure detection. One task writes them, and any thread may read them.
#[derive(Debug)]
pub struct HealthStats {
    /// By cluster key. Entries are never removed, so that counts survive a reload.
    clusters: Mutex<BTreeMap<Arc<str>, Arc<ClusterProbeMetrics>>>,
    /// By check key: the maximum time that a failed address may stay in DNS responses.
    detection_deadlines: Mutex<HashMap<Arc<str>, Duration>>,
    first_failure_to_removal: Histogram,
    last_success_to_removal: Histogram,
    deadlines_missed: Counter,
}

#[derive(Debug)]
struct ClusterProbeMetrics {
    probes: [Counter; RESULT_LABELS.len()],
    durations: Histogram,
    transitions: [Counter; VERDICT_LABELS.len()],
}

impl Default for ClusterProbeMetrics {
    fn default() -> ClusterProbeMetrics {
        let (probes, transitions) = Default::default();
        ClusterProbeMetrics { probes, durations: Histogram::new(&DURATION_BUCKETS), transitions }
    }
}

impl Default for HealthStats {
    fn default() -> HealthStats {
        HealthStats {
            clusters: Mutex::default(),
            detection_deadlines: Mutex::default(),
            first_failure_to_removal: Histogram::new(&REMOVAL_BUCKETS),
            last_success_to_removal: Histogram::new(&REMOVAL_BUCKETS),
            deadlines_missed: Counter::default(),
        }
    }
}

impl HealthStats {
    pub fn set_detection_deadlines(&self, deadlines: HashMap<Arc<str>, Duration>) {
        *lock_ignore_poison(&self.detection_deadlines) = deadlines;
    }

    /// Counts the outcome, and records the duration of a successful probe.
    pub fn record_result(&self, target_result: &TargetResult) {
        let metrics = self.cluster_metrics(&target_result.spec.key.cluster);
        let index = match target_result.timed.result {
            ProbeResult::Succeeded(latency) => {
                metrics.durations.observe(latency);
                0
            }
            ProbeResult::SucceededUntimed => 0,
            ProbeResult::Failed(_) => 1,
            ProbeResult::Late => 2,
            ProbeResult::Local(_) | ProbeResult::NoRoute(_) | ProbeResult::Interrupted => 3,
        };
        metrics.probes[index].increment();
    }

    /// If `failure` is set, also records how long the failed address stayed in DNS responses.
    pub fn record_verdict_change(
        &self,
        spec: &ProbeSpec,
        to: Verdict,
        failure: Option<&FailureTimeline>,
        now: Instant,
    ) {
        let index = match to {
            Verdict::Up => 0,
            Verdict::Suspect { .. } => 1,
            Verdict::Down => 2,
            Verdict::Unknown => 3,
        };
        self.cluster_metrics(&spec.key.cluster).transitions[index].increment();
        if let Some(failure) = failure {
            self.record_removal(spec, failure, now);
        }
    }

    /// Records how long the failed address stayed in DNS responses, and whether that exceeded its check's
    /// deadline.
    pub fn record_removal(&self, spec: &ProbeSpec, failure: &FailureTimeline, now: Instant) {
        let elapsed = |time| now.saturating_duration_since(time);
        self.first_failure_to_removal.observe(elapsed(failure.first_failure));
        if let Some(last_success) = failure.last_success {
            self.last_success_to_removal.observe(elapsed(last_success));
        }
        let undetected = elapsed(failure.last_success.unwrap_or(failure.first_failure));
        if lock_ignore_poison(&self.detection_deadlines)
            .get(&spec.key.check)
            .is_some_and(|deadline| undetected > *deadline)
        {
            self.deadlines_missed.increment();
        }
    }

    /// Returns the number and the total duration of the successful probes since startup, by cluster name.
    pub(crate) fn probe_durations(&self) -> HashMap<Arc<str>, (u64, Duration)> {
        let clusters = lock_ignore_poison(&self.clusters).clone();
        let totals =
            |metrics: &ClusterProbeMetrics| (metrics.durations.observation_count(), metrics.durations.sum());
        clusters.into_iter().map(|(cluster, metrics)| (cluster, totals(&metrics))).collect()
    }

    pub fn write_metrics(&self, exposition: &mut Exposition) {
        let clusters = lock_ignore_poison(&self.clusters).clone();

        let help = "Total number of probe results, by outcome. `late` means that the probe is slow but still \
                    running; `local` means that this nameserver could not run the probe, or got no result from it.";
        let mut probes = exposition.family("steerdns_probes_total", MetricKind::Counter, help);
        for (cluster, metrics) in &clusters {
            for (label, count) in RESULT_LABELS.into_iter().zip(&metrics.probes) {
                probes.add_sample(&[("cluster", cluster), ("outcome", label)], count.count());
            }
        }

        let help = "Duration of successful probes.";
        for (cluster, metrics) in &clusters {
            exposition.write_histogram(
                "steerdns_probe_duration_seconds",
                help,
                &[("cluster", cluster)],
                &metrics.durations,
            );
        }

        let help = "Total number of health status changes for node addresses, by new status.";
        let mut transitions =
            exposition.family("steerdns_health_transitions_total", MetricKind::Counter, help);
        for (cluster, metrics) in &clusters {
            for (label, count) in VERDICT_LABELS.into_iter().zip(&metrics.transitions) {
                transitions.add_sample(&[("cluster", cluster), ("to", label)], count.count());
            }
        }

        let help = "Time taken to mark a health check of an address as down, measured from the start of the first \
     failed probe.";
        exposition.write_histogram("steerdns_removal_seconds", help, &[], &self.first_failure_to_removal);

        let help = "Time taken to mark a health check of an address as down, measured from the last successful \
     probe. The actual time since the failure is never longer than this value.";
        exposition.write_histogram(
            "steerdns_death_to_removal_seconds",
            help,
            &[],
            &self.last_success_to_removal,
        );

        let help = "Total number of failed addresses that were not removed from rotation within the \
     detection target (the service's TTL or `detect_within`).";
        exposition
            .family("steerdns_promises_broken_total", MetricKind::Counter, help)
            .add_sample(&[], self.deadlines_missed.count());
    }

    fn cluster_metrics(&self, key: &Arc<str>) -> Arc<ClusterProbeMetrics> {
        let mut clusters = lock_ignore_poison(&self.clusters);
        match clusters.get(key) {
            Some(metrics) => Arc::clone(metrics),
            None => Arc::clone(clusters.entry(Arc::clone(key)).or_default()),
        }
    }
}
