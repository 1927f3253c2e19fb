//! Metrics of probes, verdicts and deaths.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::rounds::TargetOutcome;
use super::target::Aim;
use super::verdict::{Death, Outcome, Verdict};
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::{Counter, Exposition, Histogram, MetricKind};

/// Buckets for the time from a death to its removal from the answers: fine enough to tell 2 s from 3 s.
static REMOVAL: [Duration; 25] = {
    let mut bounds = [Duration::ZERO; 25];
    let mut at = 0;
    while at < 20 {
        bounds[at] = Duration::from_millis(250 * (at as u64 + 1));
        at += 1;
    }
    let wide = [7, 10, 20, 30, 60];
    while at < 25 {
        bounds[at] = Duration::from_secs(wide[at - 20]);
        at += 1;
    }
    bounds
};

/// Buckets for the duration of probes: from a node near by to one on another continent, or overloaded.
static TOOK: [Duration; 12] = {
    let ms = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000];
    let mut bounds = [Duration::ZERO; 12];
    let mut at = 0;
    while at < 12 {
        bounds[at] = Duration::from_millis(ms[at]);
        at += 1;
    }
    bounds
};

/// The values of the label `outcome` of probes.
const OUTCOMES: [&str; 4] = ["success", "failure", "late", "local"];
/// The values of the label `to` of verdicts that changed.
const VERDICTS: [&str; 4] = ["up", "suspect", "down", "unknown"];

/// Metrics of probes, verdicts and deaths. One task writes, any thread reads.
#[derive(Debug)]
pub struct HealthStats {
    /// By cluster key. Entries are never removed, so that a reload loses no counts.
    clusters: Mutex<BTreeMap<Arc<str>, Arc<OfCluster>>>,
    /// By check key: the longest time that a dead address may stay in the answers.
    promises: Mutex<HashMap<Arc<str>, Duration>>,
    removal: Histogram,
    unseen: Histogram,
    broken: Counter,
}

/// Metrics of one cluster.
#[derive(Debug)]
struct OfCluster {
    probes: [Counter; OUTCOMES.len()],
    took: Histogram,
    transitions: [Counter; VERDICTS.len()],
}

impl Default for OfCluster {
    fn default() -> OfCluster {
        let (probes, transitions) = Default::default();
        OfCluster { probes, took: Histogram::new(&TOOK), transitions }
    }
}

impl Default for HealthStats {
    fn default() -> HealthStats {
        HealthStats {
            clusters: Mutex::default(),
            promises: Mutex::default(),
            removal: Histogram::new(&REMOVAL),
            unseen: Histogram::new(&REMOVAL),
            broken: Counter::default(),
        }
    }
}

impl HealthStats {
    /// Sets the promises that later deaths are compared with.
    pub fn promise(&self, promises: HashMap<Arc<str>, Duration>) {
        *lock_ignore_poison(&self.promises) = promises;
    }

    /// Counts an outcome.
    pub fn observed(&self, observation: &TargetOutcome) {
        let of = self.cluster(&observation.aim.key.cluster);
        let outcome = match observation.seen.outcome {
            Outcome::Succeeded(took) => {
                of.took.observe(took);
                0
            }
            Outcome::SucceededUntimed => 0,
            Outcome::Failed(_) => 1,
            Outcome::Late => 2,
            Outcome::Local(_) | Outcome::Unsent(_) | Outcome::Interrupted => 3,
        };
        of.probes[outcome].increment();
    }

    /// Counts a verdict that changed, and the death if it was one. `now` is when the answers changed.
    pub fn turned(&self, aim: &Aim, to: Verdict, death: Option<&Death>, now: Instant) {
        let at = match to {
            Verdict::Up => 0,
            Verdict::Suspect { .. } => 1,
            Verdict::Down => 2,
            Verdict::Unknown => 3,
        };
        self.cluster(&aim.key.cluster).transitions[at].increment();
        if let Some(death) = death {
            self.died(aim, death, now);
        }
    }

    /// Measures how long a dead address stayed in the answers, which changed at `now`.
    pub fn died(&self, aim: &Aim, death: &Death, now: Instant) {
        let since = |then| now.saturating_duration_since(then);
        self.removal.observe(since(death.first_failure));
        if let Some(alive) = death.last_success {
            self.unseen.observe(since(alive));
        }
        let unseen = since(death.last_success.unwrap_or(death.first_failure));
        if lock_ignore_poison(&self.promises).get(&aim.key.check).is_some_and(|promise| unseen > *promise) {
            self.broken.increment();
        }
    }

    /// Writes the metrics.
    pub fn write(&self, text: &mut Exposition) {
        let clusters = lock_ignore_poison(&self.clusters).clone();
        let help = "Outcomes of probes: `late` is a probe that is still running, `local` one that this server could not make.";
        let mut probes = text.family("steerdns_probes_total", MetricKind::Counter, help);
        for (cluster, of) in &clusters {
            for (word, count) in OUTCOMES.into_iter().zip(&of.probes) {
                probes.add_sample(&[("cluster", cluster), ("outcome", word)], count.count());
            }
        }
        let help = "The duration of successful probes.";
        for (cluster, of) in &clusters {
            text.write_histogram("steerdns_probe_duration_seconds", help, &[("cluster", cluster)], &of.took);
        }
        let help = "Changed verdicts on addresses, by the new verdict.";
        let mut transitions = text.family("steerdns_health_transitions_total", MetricKind::Counter, help);
        for (cluster, of) in &clusters {
            for (word, count) in VERDICTS.into_iter().zip(&of.transitions) {
                transitions.add_sample(&[("cluster", cluster), ("to", word)], count.count());
            }
        }
        let help = "Time from the start of the first failed probe of a dead address until the answers were without it.";
        text.write_histogram("steerdns_removal_seconds", help, &[], &self.removal);
        let help = "Time from the last successful probe of a dead address until the answers were without it: it died in between.";
        text.write_histogram("steerdns_death_to_removal_seconds", help, &[], &self.unseen);
        let help = "Dead addresses that stayed in answers for longer than the TTL of a service, or its `detect_within`.";
        text.family("steerdns_promises_broken_total", MetricKind::Counter, help)
            .add_sample(&[], self.broken.count());
    }

    fn cluster(&self, key: &Arc<str>) -> Arc<OfCluster> {
        let mut clusters = lock_ignore_poison(&self.clusters);
        match clusters.get(key) {
            Some(of) => Arc::clone(of),
            None => Arc::clone(clusters.entry(Arc::clone(key)).or_default()),
        }
    }
}
