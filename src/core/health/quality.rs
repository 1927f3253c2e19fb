//! Path quality: how far the latency and loss to each cluster exceed their baseline.
//!
//! ```text
//! a target              median of recent probes - median over a day            -> its latency increase
//! a cluster and family  median over its targets, plus the cost of excess loss  -> its increase
//!                       minus the median increase of all clusters in that family, which is due to this server's network
//! ```
//!
//! The comparison with a baseline follows Fontugne et al. (IMC 2017). Once a second, each cluster and address
//! family gets this penalty:
//!
//! ```text
//! latency   median of a target's last 15 successful probes
//! baseline  median of its 5-minute medians over 24 hours
//! loss      1000 ms × p / (1 - p), where p is the excess packet loss over 3 minutes
//! common    median increase of all clusters, if at least 3 are measured
//! increase  median over targets of (latency - baseline) + loss - common
//! penalty   weight × max(0, increase - tolerate_ms), at most 10 s
//! ```
//!
//! The 1000 ms factor is TCP's initial retransmission timeout (RFC 6298). Packet loss is ignored unless at
//! least three probes have been lost. To exclude random noise, steerdns uses the lower bound of a three-sigma
//! confidence interval as its loss estimate (Wilson, 1927; Newcombe, 1998).

mod measure;

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::measure::{PathQuality, PathQualityByFamily, compute_path_quality};
use super::baseline::{BaselineStats, MAX_BUCKET_AGE_SECS, PathBaseline};
use super::path_stats::{PathStats, RecentPathStats};
use super::probe_details::ProbeDetail;
use super::scheduler::TargetResult;
use super::target::{ProbeSpec, TargetKey, carry_over_state};
use super::verdict::{ProbeResult, Verdict};

/// The maximum age of a reported load.
pub(crate) const MAX_LOAD_AGE: Duration = Duration::from_mins(10);
/// How far apart the copies of one load report may arrive, if a node sends it to several nameservers in turn.
const MAX_COPY_DELAY: Duration = Duration::from_secs(3);

/// Collects path measurements from probes and load reports from nodes.
#[derive(Debug)]
pub struct QualityMonitor {
    epoch: Instant,
    targets: HashMap<TargetKey, TargetMeasurements>,
    received_loads: HashMap<LoadSourceKey, ReceivedLoad>,
    /// By check key.
    intervals: HashMap<Arc<str>, Duration>,
}

/// The cluster, node and check of a [`ReportedLoad`].
type LoadSourceKey = (Arc<str>, Arc<str>, Option<Arc<str>>);

/// A load that a node pushed, or that a peer relayed.
#[derive(Debug)]
struct ReceivedLoad {
    load: ReportedLoad,
    peer: Option<Arc<str>>,
}

/// The path statistics and load of one target.
#[derive(Debug)]
struct TargetMeasurements {
    spec: Arc<ProbeSpec>,
    path: PathStats,
    /// The load that the target last reported, and when.
    load: Option<(f64, Instant)>,
    latest_probe: Option<LatestProbe>,
}

/// A target's latest probe that either passed or failed.
#[derive(Clone, Copy, Debug)]
struct LatestProbe {
    result: LatestResult,
    started: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatestResult {
    Passed,
    Failed,
}

/// The load that a node reported. Each check that reads it is one *source*, and all pushed reports are another.
#[derive(Clone, Debug, PartialEq)]
pub struct ReportedLoad {
    pub cluster: Arc<str>,
    pub node: Arc<str>,
    /// `None` if the load was pushed.
    pub check: Option<Arc<str>>,
    /// The fraction of the node's capacity in use.
    pub used: f64,
    pub reported_at: Instant,
}

impl ReportedLoad {
    /// Returns whether two reports of one source, which arrived on different routes, are the same measurement.
    pub(crate) fn is_copy_of(&self, other: &ReportedLoad) -> bool {
        let earlier = self.reported_at.min(other.reported_at);
        let later = self.reported_at.max(other.reported_at);
        self.used == other.used && later - earlier < MAX_COPY_DELAY
    }
}

/// A target's baseline, as stored in the state file.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredBaseline {
    pub key: TargetKey,
    /// The probed address and port.
    pub probe_addr: SocketAddr,
    /// The name of the check's kind.
    pub kind: String,
    /// The baseline latency and loss.
    pub stats: BaselineStats,
    /// The number of five-minute buckets that `stats` is based on.
    pub buckets: usize,
    /// How long ago the last bucket started.
    pub age: Duration,
}

impl QualityMonitor {
    pub fn new(now: Instant) -> QualityMonitor {
        QualityMonitor {
            epoch: now,
            targets: HashMap::new(),
            received_loads: HashMap::new(),
            intervals: HashMap::new(),
        }
    }

    /// Measures no path with checks whose duration does not reflect it, such as those that run a command.
    pub fn record_result(&mut self, target_result: &TargetResult) {
        let TargetResult { spec, timed } = target_result;
        let now_secs = self.secs_since_epoch(timed.timestamp);
        let measurements = self.measurements_mut(spec);

        let result = match timed.result {
            ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => Some(LatestResult::Passed),
            ProbeResult::Failed(_) => Some(LatestResult::Failed),
            ProbeResult::Late
            | ProbeResult::Local(_)
            | ProbeResult::NoRoute(_)
            | ProbeResult::Interrupted => None,
        };
        if let Some(result) = result {
            measurements.latest_probe = Some(LatestProbe { result, started: timed.started });
        }

        if spec.check.kind.properties().measures_path {
            measurements.path.record_result(timed, spec.check.timeout, now_secs);
        }
    }

    /// Returns `None` unless the target's latest probe started at or after `since`.
    pub fn latest_result_since(&self, key: &TargetKey, since: Instant) -> Option<LatestResult> {
        let probe = self.targets.get(key)?.latest_probe?;
        (probe.started >= since).then_some(probe.result)
    }

    /// Records a reported load, and ignores any other kind of `detail`.
    pub fn record_detail(&mut self, spec: &Arc<ProbeSpec>, detail: &ProbeDetail, now: Instant) {
        if let ProbeDetail::Load { used } = detail {
            self.measurements_mut(spec).load = Some((*used, now));
        }
    }

    /// `used` is the fraction of the node's capacity in use. The caller must check that the node exists:
    /// loads of unknown nodes would accumulate until the next [`QualityMonitor::retain_targets`].
    pub fn record_pushed_load(&mut self, cluster: Arc<str>, node: Arc<str>, used: f64, now: Instant) {
        let load = ReportedLoad { cluster, node, check: None, used, reported_at: now };
        self.record_received_load(ReceivedLoad { load, peer: None });
    }

    pub fn record_relayed_load(&mut self, peer: Arc<str>, load: ReportedLoad) {
        self.record_received_load(ReceivedLoad { load, peer: Some(peer) });
    }

    fn record_received_load(&mut self, received: ReceivedLoad) {
        let load = &received.load;
        let key = (Arc::clone(&load.cluster), Arc::clone(&load.node), load.check.clone());
        if let Some(latest) = self.received_loads.get(&key) {
            // Reports that peers relay can arrive out of order.
            let is_outdated = load.reported_at < latest.load.reported_at;
            // Several peers probe a node in turn, but a single server would have one reading per interval.
            let interval = load.check.as_ref().and_then(|check| self.intervals.get(check));
            let is_early =
                interval.is_some_and(|interval| load.reported_at < latest.load.reported_at + *interval);
            let is_copy = received.peer != latest.peer && (is_early || load.is_copy_of(&latest.load));
            if is_outdated || is_copy {
                return;
            }
        }
        self.received_loads.insert(key, received);
    }

    /// Keeps the measurements of the addresses that `specs` probe, even if a reload renamed them.
    pub fn retain_targets<'t>(&mut self, specs: impl Iterator<Item = &'t Arc<ProbeSpec>> + Clone) {
        let old = std::mem::take(&mut self.targets)
            .into_values()
            .map(|measurements| (measurements.spec.clone(), measurements));
        let inherited = specs.clone().zip(carry_over_state(old, specs.clone()));
        let retained = inherited.filter_map(|(spec, measurements)| {
            Some((spec.key.clone(), TargetMeasurements { spec: spec.clone(), ..measurements? }))
        });
        self.targets = retained.collect();
        self.intervals =
            specs.clone().map(|spec| (Arc::clone(&spec.key.check), spec.check.interval)).collect();

        let mut sources = HashSet::new();
        for spec in specs {
            let key = &spec.key;
            sources.insert((Arc::clone(&key.cluster), Arc::clone(&key.node), None));
            sources.insert((Arc::clone(&key.cluster), Arc::clone(&key.node), Some(Arc::clone(&key.check))));
        }
        self.received_loads.retain(|key, _| sources.contains(key));
        self.received_loads.shrink_to_fit();
    }

    /// Returns the statistics of the targets that are up, for the slower [`compute_path_quality`]. Omits
    /// suspect targets. Discards the recent data of down ones, so they are measured from scratch once they
    /// are up.
    pub fn collect_recent_stats(
        &mut self,
        verdict: impl Fn(&TargetKey) -> Verdict,
        now: Instant,
    ) -> Vec<(Arc<ProbeSpec>, RecentPathStats)> {
        let now_secs = self.secs_since_epoch(now);
        let recent = self.targets.iter_mut().filter_map(|(key, measurements)| match verdict(key) {
            Verdict::Up => Some((measurements.spec.clone(), measurements.path.recent_stats(now_secs)?)),
            Verdict::Suspect { .. } | Verdict::Unknown => None,
            Verdict::Down => {
                measurements.path.clear_recent();
                None
            }
        });
        recent.collect()
    }

    /// Discards recent latencies and losses, because this server's own network caused them. Keeps the
    /// baselines.
    pub fn clear_recent(&mut self) {
        self.targets.values_mut().for_each(|measurements| measurements.path.clear_recent());
    }

    /// Returns the latest load of each target that this server probes. Omits loads older than `MAX_LOAD_AGE`.
    pub fn probed_loads(&self, now: Instant) -> Vec<ReportedLoad> {
        let loads = self.targets.iter().filter_map(|(key, measurements)| {
            let (used, reported_at) = measurements.load?;
            Some(ReportedLoad {
                cluster: Arc::clone(&key.cluster),
                node: Arc::clone(&key.node),
                check: Some(Arc::clone(&key.check)),
                used,
                reported_at,
            })
        });
        loads.filter(|load| now.saturating_duration_since(load.reported_at) <= MAX_LOAD_AGE).collect()
    }

    /// Like [`Self::probed_loads`], but includes the pushed and relayed loads. A peer's reading counts only once this
    /// server has missed its own, or each member would add a report of the same peak.
    pub fn current_loads(&self, now: Instant) -> Vec<ReportedLoad> {
        let mut due_times = HashMap::new();
        for (key, measurements) in &self.targets {
            let Some((_, read_at)) = measurements.load else { continue };
            let due_at = read_at + measurements.spec.check.interval + MAX_COPY_DELAY;
            let latest = due_times.entry((&key.cluster, &key.node, Some(&key.check))).or_insert(due_at);
            *latest = due_at.max(*latest);
        }

        let mut loads = self.probed_loads(now);
        for ReceivedLoad { load, .. } in self.received_loads.values() {
            let due_at = due_times.get(&(&load.cluster, &load.node, load.check.as_ref()));
            let is_needed = due_at.is_none_or(|due_at| load.reported_at > *due_at);
            if is_needed && now.saturating_duration_since(load.reported_at) <= MAX_LOAD_AGE {
                loads.push(load.clone());
            }
        }
        loads
    }

    pub fn stored_baselines(&self, now: Instant) -> Vec<StoredBaseline> {
        let now_secs = self.secs_since_epoch(now);
        let stored = self.targets.iter().filter_map(|(key, measurements)| {
            let (buckets, last_start_secs) = measurements.path.baseline.bucket_count_and_last_start()?;
            Some(StoredBaseline {
                key: key.clone(),
                probe_addr: measurements.spec.probe_addr,
                kind: measurements.spec.check.kind.as_str().to_owned(),
                stats: measurements.path.baseline.stats(),
                buckets,
                age: Duration::from_secs(u64::try_from(now_secs - last_start_secs).unwrap_or_default()),
            })
        });
        stored.collect()
    }

    /// Skips baselines that are older than a day or whose address is now probed differently.
    pub fn restore_baselines<'t>(
        &mut self,
        stored: &[StoredBaseline],
        specs: impl Iterator<Item = &'t Arc<ProbeSpec>>,
        now: Instant,
    ) {
        let stored: HashMap<&TargetKey, &StoredBaseline> =
            stored.iter().map(|stored| (&stored.key, stored)).collect();
        let now_secs = self.secs_since_epoch(now);
        for spec in specs {
            let Some(old) = stored.get(&spec.key) else { continue };
            let age_secs = i32::try_from(old.age.as_secs()).unwrap_or(i32::MAX);
            if age_secs <= MAX_BUCKET_AGE_SECS
                && spec.probe_addr == old.probe_addr
                && spec.check.kind.as_str() == old.kind
            {
                self.measurements_mut(spec).path.baseline =
                    PathBaseline::from_stored(old.stats, old.buckets, now_secs - age_secs);
            }
        }
    }

    /// Starts with empty measurements if the address is new or is now probed differently.
    fn measurements_mut(&mut self, spec: &Arc<ProbeSpec>) -> &mut TargetMeasurements {
        let measurements = self.targets.entry(spec.key.clone()).or_insert_with(|| {
            self.intervals.insert(Arc::clone(&spec.key.check), spec.check.interval);
            TargetMeasurements::new(spec)
        });
        if !Arc::ptr_eq(&measurements.spec, spec) && !measurements.spec.is_same_target(spec) {
            *measurements = TargetMeasurements::new(spec);
        }
        measurements
    }

    /// Converts `time` to seconds since this monitor was created.
    fn secs_since_epoch(&self, time: Instant) -> i32 {
        i32::try_from(time.saturating_duration_since(self.epoch).as_secs()).unwrap_or(i32::MAX)
    }
}

impl TargetMeasurements {
    fn new(spec: &Arc<ProbeSpec>) -> TargetMeasurements {
        TargetMeasurements { spec: spec.clone(), path: PathStats::default(), load: None, latest_probe: None }
    }
}

#[cfg(test)]
mod tests;
