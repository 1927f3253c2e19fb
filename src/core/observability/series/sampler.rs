//! Turns successive readings of the server's counters into samples for the time series and the query shares.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use super::sample::{
    ClusterSample, HealthyNodeCount, SERIES_RCODES, SampledClusterHealth, SampledLoad, SeriesSample,
};
use super::store::SeriesStore;
use crate::authority::answer::counter_ids::CounterRegistry;
use crate::authority::answer::metrics::QueryTotals;
use crate::authority::rerank::reports::NodeReports;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::base::lock::lock_ignore_poison;
use crate::health::stats::HealthStats;
use crate::health::verdict::Verdict;
use crate::observability::alert::display_state::{DisplayState, collect_node_states};
use crate::observability::shares::ClusterShares;
use crate::observability::shares::tracker::{ClusterAnswers, ShareTracker};
use crate::steering::choose::ChoiceReason;
use crate::topology::cluster::Cluster;
use crate::topology::machines::MachineId;

/// The values of the server's counters at one moment. All count from the start of the server.
#[derive(Clone, Debug, Default)]
pub struct CounterReading {
    /// The steered answers, by cluster name.
    pub answers: HashMap<Arc<str>, ClusterAnswers>,
    /// The responses with each code in [`SERIES_RCODES`].
    pub responses: [u64; SERIES_RCODES.len()],
    /// The number and total duration of successful probes, by cluster name.
    pub probes: HashMap<Arc<str>, (u64, Duration)>,
}

impl CounterReading {
    pub fn new(queries: &QueryTotals, labels: &CounterRegistry, health: &HealthStats) -> CounterReading {
        let mut reading = CounterReading { probes: health.probe_durations(), ..CounterReading::default() };
        for ((cluster, reason), count) in queries.steered_counts_by_cluster(labels) {
            let answers = reading.answers.entry(cluster.into()).or_default();
            answers.total += count;
            if reason != ChoiceReason::First.name() {
                answers.rerouted += count;
            }
        }
        for (rcode, count) in queries.counts_by_rcode() {
            let index = SERIES_RCODES.iter().position(|name| *name == rcode);
            reading.responses[index.unwrap_or(SERIES_RCODES.len() - 1)] += count;
        }
        reading
    }

    /// Omits the clusters without new answers from `answers`.
    fn increase_since(&self, earlier: &CounterReading) -> CounterReading {
        let answers = self.answers.iter().filter_map(|(cluster, now)| {
            let before = earlier.answers.get(cluster).copied().unwrap_or_default();
            let total = now.total.saturating_sub(before.total);
            let rerouted = now.rerouted.saturating_sub(before.rerouted);
            (total > 0).then(|| (Arc::clone(cluster), ClusterAnswers { total, rerouted }))
        });
        let probes = self.probes.iter().map(|(cluster, (count, sum))| {
            let (count_before, sum_before) = earlier.probes.get(cluster).copied().unwrap_or_default();
            (Arc::clone(cluster), (count.saturating_sub(count_before), sum.saturating_sub(sum_before)))
        });
        CounterReading {
            answers: answers.collect(),
            responses: std::array::from_fn(|index| {
                self.responses[index].saturating_sub(earlier.responses[index])
            }),
            probes: probes.collect(),
        }
    }
}

/// Records the time series and tracks the clusters' shares of traffic.
#[derive(Debug)]
pub struct SeriesSampler {
    /// The previous reading, and when it was taken.
    last: (CounterReading, Instant),
    /// The snapshot that `names` and `health` describe. A weak reference does not keep an old plan in memory.
    snapshot: Weak<Snapshot>,
    names: Arc<[Arc<str>]>,
    /// The health of each of `names`, or `None` before the first health check results.
    health: Option<Vec<SampledClusterHealth>>,
    /// The machines of all clusters. `None` while `health` is.
    machines: Option<HealthyNodeCount>,
    shares: ShareTracker,
}

impl SeriesSampler {
    /// `started` is when the server started, with all counters at zero.
    pub fn new(started: Instant) -> SeriesSampler {
        SeriesSampler {
            last: (CounterReading::default(), started),
            snapshot: Weak::new(),
            names: Arc::default(),
            health: None,
            machines: None,
            shares: ShareTracker::default(),
        }
    }

    /// Adds a sample to `store`, which it locks only briefly, and returns each cluster's current share of
    /// traffic. `now` and `unix_time` must be the same moment.
    pub fn take_sample(
        &mut self,
        store: &Mutex<SeriesStore>,
        snapshot: &Arc<Snapshot>,
        reading: CounterReading,
        reports: &NodeReports<'_>,
        now: Instant,
        unix_time: Duration,
    ) -> ClusterShares {
        let increase = reading.increase_since(&self.last.0);
        let since = self.last.1;
        self.last = (reading, now);
        self.observe_snapshot(snapshot);
        let mut sample = self.build_sample(&increase, now.saturating_duration_since(since));

        let recorded = lock_ignore_poison(store).clone();
        let recorded_share = move |cluster: &str| recorded.last_serving_share(cluster, unix_time);
        let shares = self.shares.update_shares(snapshot, increase.answers, since..now, recorded_share);

        let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
        for (sampled, (cluster, pools)) in sample.clusters.iter_mut().zip(clusters) {
            sampled.load = sample_load(reports, cluster, pools);
            if let Some(health) = &mut sampled.health {
                health.is_out_of_rotation = shares.failovers.contains_key(&cluster.key);
            }
        }
        lock_ignore_poison(store).record_sample(&sample, unix_time);
        shares
    }

    /// Caches the cluster names and health of `snapshot`, unless it is the same as last time.
    fn observe_snapshot(&mut self, snapshot: &Arc<Snapshot>) {
        if self.snapshot.as_ptr() == Arc::as_ptr(snapshot) {
            return;
        }
        self.snapshot = Arc::downgrade(snapshot);
        let names = snapshot.plan.inventory.clusters.iter().map(|cluster| &cluster.key);
        if !names.clone().eq(self.names.iter()) {
            self.names = names.cloned().collect();
        }

        // Otherwise every restart would look like an outage of all nodes.
        if snapshot.is_warming_up {
            self.health = None;
            self.machines = None;
            return;
        }

        let clusters = collect_node_states(snapshot).into_iter().zip(&snapshot.pools);
        let states: Vec<_> = clusters.map(|(nodes, pools)| smooth_states(nodes.states, pools)).collect();
        self.health = Some(states.iter().map(|nodes| summarize_health(nodes)).collect());
        let machines = snapshot.plan.inventory.nodes().map(|(cluster, node)| MachineId::new(cluster, node));
        self.machines = Some(count_healthy_machines(machines.zip(states.into_iter().flatten())));
    }

    fn build_sample(&self, increase: &CounterReading, elapsed: Duration) -> SeriesSample {
        let clusters = self.names.iter().enumerate().map(|(index, name)| {
            let (probes, probe_sum) = increase.probes.get(name).copied().unwrap_or_default();
            ClusterSample {
                answers: increase.answers.get(name).map_or(0.0, |answers| answers.total as f32),
                probes: u32::try_from(probes).unwrap_or(u32::MAX),
                probe_sum_ms: (probe_sum.as_secs_f64() * 1000.0) as f32,
                health: self.health.as_ref().and_then(|health| health.get(index).copied()),
                load: None,
            }
        });
        SeriesSample {
            measured_ms: u32::try_from(elapsed.as_millis()).unwrap_or(u32::MAX),
            responses: increase.responses,
            nodes: self.machines,
            names: Arc::clone(&self.names),
            clusters: clusters.collect(),
        }
    }
}

/// A suspect node counts as up, or one lost probe would mark half an hour of the week's graph. So does one whose outage
/// is over.
fn smooth_states(mut nodes: Vec<DisplayState>, pools: &ClusterPools) -> Vec<DisplayState> {
    let mut has_recovered = HashMap::new();
    for state in pools.targets.iter().filter(|state| state.effective_verdict == Verdict::Down) {
        *has_recovered.entry(usize::from(state.target.node)).or_insert(true) &= state.has_recovered;
    }
    for (index, state) in nodes.iter_mut().enumerate() {
        let is_down = matches!(state, DisplayState::Down | DisplayState::PartlyDown);
        if *state == DisplayState::Suspect || is_down && has_recovered.get(&index) == Some(&true) {
            *state = DisplayState::Up;
        }
    }
    nodes
}

fn is_healthy(state: DisplayState) -> bool {
    matches!(state, DisplayState::Up | DisplayState::HeldUp | DisplayState::Suspect)
}

/// A machine is healthy if it is so in all of its roles that a service uses.
pub fn count_healthy_machines(nodes: impl Iterator<Item = (MachineId, DisplayState)>) -> HealthyNodeCount {
    let mut machines: HashMap<MachineId, bool> = HashMap::new();
    for (machine, state) in nodes.filter(|(_, state)| *state != DisplayState::Unused) {
        *machines.entry(machine).or_insert(true) &= is_healthy(state);
    }

    HealthyNodeCount {
        healthy: machines.values().map(|is_up| u32::from(*is_up)).sum(),
        total: u32::try_from(machines.len()).unwrap_or(u32::MAX),
    }
}

fn summarize_health(nodes: &[DisplayState]) -> SampledClusterHealth {
    let healthy = nodes.iter().filter(|state| is_healthy(**state)).count();
    let total = nodes.iter().filter(|state| **state != DisplayState::Unused).count();
    let [healthy, total] = [healthy, total].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
    SampledClusterHealth {
        state: DisplayState::from_node_states(nodes),
        is_out_of_rotation: false,
        healthy,
        total,
    }
}

fn sample_load(reports: &NodeReports<'_>, cluster: &Cluster, pools: &ClusterPools) -> Option<SampledLoad> {
    let load = reports.cluster_load(cluster, pools)?;
    let nodes = cluster.nodes.iter().filter_map(|node| reports.get(&cluster.key, &node.key));
    let fullest = nodes.map(|report| report.utilization).reduce(f64::max)?;
    Some(SampledLoad {
        cluster_percent: (100.0 * load).round() as u16,
        fullest_node_percent: (100.0 * fullest).round() as u16,
    })
}
