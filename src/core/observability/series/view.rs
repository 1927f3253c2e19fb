//! The time series of one range in the form that `/series` returns and the dashboard draws.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use super::sample::{ClusterSample, SERIES_RCODES};
use super::store::{SeriesRange, SeriesStore};
use crate::observability::alert::display_state::DisplayState;
use crate::topology::cluster::CLUSTERS_MAX;

/// Selects the time series to return.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesRequest {
    pub range: SeriesRange,
    /// The only cluster to list, or `None` for all. The totals always include all clusters.
    pub cluster: Option<String>,
}

/// The time series of one range. Each list of values has one entry per step, oldest first, and the last step
/// is still in progress. `None` is a gap.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SeriesView {
    pub range: SeriesRange,
    /// The start of the first step, as Unix time. Negative if the system clock is set to early 1970.
    pub start_unix_s: i64,
    pub step_s: u64,
    /// The steered answers per second, for all clusters together. `None` only if the server was not running.
    pub answers_per_s: Vec<Option<f32>>,
    /// All responses per second, by response code.
    pub responses: Vec<RcodeSeries>,
    /// The healthy nodes at the moment in each step when the most were unhealthy.
    pub healthy_nodes: Vec<Option<u32>>,
    /// All nodes that a service used at that moment.
    pub nodes: Vec<Option<u32>>,
    /// The mean duration of successful probes.
    pub probe_ms: Vec<Option<f32>>,
    /// The current clusters, followed by those that were removed or renamed during the period.
    pub clusters: Vec<ClusterSeries>,
}

/// The rate of responses with one response code.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RcodeSeries {
    /// One of [`SERIES_RCODES`].
    pub rcode: &'static str,
    pub per_s: Vec<Option<f32>>,
}

/// The time series of one cluster. Values are also `None` while the cluster was not configured.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ClusterSeries {
    pub cluster: Arc<str>,
    pub answers_per_s: Vec<Option<f32>>,
    /// The cluster's worst state in each step.
    pub state: Vec<Option<DisplayState>>,
    /// Whether the cluster left rotation as a whole, which it can while some of its nodes are up.
    pub out_of_rotation: Vec<Option<bool>>,
    /// The healthy nodes at that worst moment.
    pub healthy_nodes: Vec<Option<u32>>,
    /// All nodes that a service used at that worst moment.
    pub nodes: Vec<Option<u32>>,
    /// The mean duration of successful probes; `None` if no probe succeeded.
    pub probe_ms: Vec<Option<f32>>,
    /// The peak of the reported load, as a fraction of capacity; `None` without reports.
    pub load: Vec<Option<f32>>,
    /// The same for whichever node was the fullest.
    pub fullest_node_load: Vec<Option<f32>>,
}

impl SeriesView {
    /// The period ends at `unix_time`. Lists at most as many clusters as a configuration can have, and omits
    /// those removed longest ago.
    pub fn new(store: &SeriesStore, request: &SeriesRequest, unix_time: Duration) -> SeriesView {
        let range = request.range;
        let step_s = request.range.step_secs();
        let length = request.range.point_count();
        let last_start = i64::try_from(unix_time.as_secs() / step_s * step_s).unwrap_or(i64::MAX);
        let mut view = SeriesView {
            range,
            start_unix_s: last_start - (length as i64 - 1) * step_s as i64,
            step_s,
            answers_per_s: vec![None; length],
            responses: SERIES_RCODES.map(|rcode| RcodeSeries { rcode, per_s: vec![None; length] }).into(),
            healthy_nodes: vec![None; length],
            nodes: vec![None; length],
            probe_ms: vec![None; length],
            clusters: Vec::new(),
        };

        let is_selected = |name: &str| request.cluster.as_deref().is_none_or(|selected| selected == name);
        let mut rows: HashMap<&str, usize> = HashMap::new();
        for (point, sample) in store.samples_in_range(range, unix_time) {
            let seconds = f64::from(sample.measured_ms) / 1000.0;
            view.answers_per_s[point] = divide_rounded(sample.total_answers(), seconds);
            for (series, count) in view.responses.iter_mut().zip(sample.responses) {
                series.per_s[point] = divide_rounded(count as f64, seconds);
            }
            view.healthy_nodes[point] = sample.nodes.map(|nodes| nodes.healthy);
            view.nodes[point] = sample.nodes.map(|nodes| nodes.total);
            view.probe_ms[point] = divide_rounded(
                sample.clusters.iter().map(|cluster| f64::from(cluster.probe_sum_ms)).sum(),
                sample.clusters.iter().map(|cluster| f64::from(cluster.probes)).sum(),
            );
            for (name, cluster) in sample.names.iter().zip(&sample.clusters) {
                let row = match rows.get(&**name).copied() {
                    Some(row) => row,
                    None if is_selected(name) && rows.len() < CLUSTERS_MAX => {
                        rows.insert(name, view.clusters.len());
                        view.clusters.push(ClusterSeries::new_empty(name, length));
                        view.clusters.len() - 1
                    }
                    None => continue,
                };
                view.clusters[row].set_point(point, cluster, seconds);
            }
        }
        view
    }

    /// Defined here because release builds optimize this crate for speed, and its callers for size.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Drops all but the last `steps` steps.
    pub fn keep_last(&mut self, steps: usize) {
        let excess = self.answers_per_s.len().saturating_sub(steps);
        self.start_unix_s += excess as i64 * self.step_s as i64;
        let mut rates = vec![&mut self.answers_per_s, &mut self.probe_ms];
        let mut counts = vec![&mut self.healthy_nodes, &mut self.nodes];
        rates.extend(self.responses.iter_mut().map(|series| &mut series.per_s));
        for cluster in &mut self.clusters {
            cluster.state.drain(..excess);
            cluster.out_of_rotation.drain(..excess);
            rates.extend([&mut cluster.answers_per_s, &mut cluster.probe_ms]);
            rates.extend([&mut cluster.load, &mut cluster.fullest_node_load]);
            counts.extend([&mut cluster.healthy_nodes, &mut cluster.nodes]);
        }
        rates.into_iter().for_each(|values| drop(values.drain(..excess)));
        counts.into_iter().for_each(|values| drop(values.drain(..excess)));
    }
}

impl ClusterSeries {
    /// All `length` points are gaps.
    fn new_empty(name: &Arc<str>, length: usize) -> ClusterSeries {
        ClusterSeries {
            cluster: Arc::clone(name),
            answers_per_s: vec![None; length],
            state: vec![None; length],
            out_of_rotation: vec![None; length],
            healthy_nodes: vec![None; length],
            nodes: vec![None; length],
            probe_ms: vec![None; length],
            load: vec![None; length],
            fullest_node_load: vec![None; length],
        }
    }

    fn set_point(&mut self, point: usize, sample: &ClusterSample, seconds: f64) {
        self.answers_per_s[point] = divide_rounded(sample.answers.into(), seconds);
        self.state[point] = sample.health.map(|health| health.state);
        self.out_of_rotation[point] = sample.health.map(|health| health.is_out_of_rotation);
        self.healthy_nodes[point] = sample.health.map(|health| health.healthy.into());
        self.nodes[point] = sample.health.map(|health| health.total.into());
        self.probe_ms[point] = divide_rounded(sample.probe_sum_ms.into(), sample.probes.into());
        self.load[point] = sample.load.map(|load| f32::from(load.cluster_percent) / 100.0);
        self.fullest_node_load[point] = sample.load.map(|load| f32::from(load.fullest_node_percent) / 100.0);
    }
}

/// Divides `sum` by `count`, and rounds to three decimals to keep the JSON short. Returns `None` if `count`
/// is zero.
fn divide_rounded(sum: f64, count: f64) -> Option<f32> {
    (count > 0.0).then(|| ((sum / count * 1000.0).round() / 1000.0) as f32)
}
