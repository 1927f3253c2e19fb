//! What happened during one span of time, and how two spans are combined.

use std::collections::HashMap;
use std::sync::Arc;

use crate::observability::alert::display_state::DisplayState;
use crate::topology::cluster::CLUSTERS_MAX;

/// The response codes that have their own series. The last entry counts all others. The series file stores
/// the counts in this order.
pub const SERIES_RCODES: [&str; 7] =
    ["NOERROR", "NXDOMAIN", "SERVFAIL", "REFUSED", "FORMERR", "NOTIMP", "other"];

/// The traffic and health of the whole server during one span of time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SeriesSample {
    /// For how long the server was measuring, by the monotonic clock. Rates are counts divided by this time,
    /// so neither downtime nor a clock step distorts them.
    pub measured_ms: u32,
    /// The number of responses with each code in [`SERIES_RCODES`].
    pub responses: [u64; SERIES_RCODES.len()],
    /// The nodes of all clusters when the most were unhealthy. `None` before the first health check results.
    pub nodes: Option<HealthyNodeCount>,
    /// The names of the clusters. Samples share this list as long as it does not change.
    pub names: Arc<[Arc<str>]>,
    /// One entry for each of `names`.
    pub clusters: Vec<ClusterSample>,
}

/// The traffic and health of one cluster during one span of time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ClusterSample {
    /// The number of answers that pointed to the cluster. A float holds any count in four bytes.
    pub answers: f32,
    /// The number of successful probes with a known duration.
    pub probes: u32,
    /// The total duration of these probes.
    pub probe_sum_ms: f32,
    /// The cluster's health at its worst. `None` before the first health check results.
    pub health: Option<SampledClusterHealth>,
    /// The peak load. `None` without load reports.
    pub load: Option<SampledLoad>,
}

/// Reported loads, in percent of capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampledLoad {
    pub cluster_percent: u16,
    pub fullest_node_percent: u16,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthyNodeCount {
    /// The nodes that are fully in rotation.
    pub healthy: u32,
    /// All nodes that a service uses.
    pub total: u32,
}

/// The health of one cluster at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SampledClusterHealth {
    pub state: DisplayState,
    /// Whether the cluster has a [failover](crate::observability::shares::ClusterFailover). Below `min_nodes`, the
    /// state does not show that.
    pub is_out_of_rotation: bool,
    /// The nodes that are fully in rotation.
    pub healthy: u16,
    /// All nodes that a service uses.
    pub total: u16,
}

impl SeriesSample {
    /// Extends this sample by the span of time that `later` covers. Adds the counts, and keeps the worse
    /// health so that a short outage stays visible in a long span. Clusters are matched by name.
    pub(super) fn merge(&mut self, later: &SeriesSample) {
        self.measured_ms = self.measured_ms.saturating_add(later.measured_ms);
        for (count, added) in self.responses.iter_mut().zip(later.responses) {
            *count = count.saturating_add(added);
        }
        let counts = self.nodes.into_iter().chain(later.nodes);
        self.nodes = counts.max_by_key(|nodes| nodes.total.saturating_sub(nodes.healthy));
        if self.names == later.names {
            self.clusters.iter_mut().zip(&later.clusters).for_each(|(cluster, added)| cluster.merge(added));
        } else {
            self.merge_clusters_by_name(later);
        }
    }

    pub(super) fn total_answers(&self) -> f64 {
        self.clusters.iter().map(|cluster| f64::from(cluster.answers)).sum()
    }

    /// For when a reload has changed the list of clusters. New ones are appended, up to the maximum that a
    /// configuration can have.
    fn merge_clusters_by_name(&mut self, later: &SeriesSample) {
        let mut names = self.names.to_vec();
        let indexes: HashMap<Arc<str>, usize> = names.iter().cloned().zip(0..).collect();
        for (name, added) in later.names.iter().zip(&later.clusters) {
            match indexes.get(name).and_then(|index| self.clusters.get_mut(*index)) {
                Some(cluster) => cluster.merge(added),
                None if names.len() < CLUSTERS_MAX => {
                    names.push(Arc::clone(name));
                    self.clusters.push(*added);
                }
                None => {}
            }
        }
        if names.len() > self.names.len() {
            self.names = names.into();
            self.clusters.shrink_to_fit();
        }
    }
}

impl ClusterSample {
    /// Adds the counts of `later`, and keeps the worse health and the higher loads.
    fn merge(&mut self, later: &ClusterSample) {
        self.answers += later.answers;
        self.probes = self.probes.saturating_add(later.probes);
        self.probe_sum_ms += later.probe_sum_ms;
        let badness = |health: &SampledClusterHealth| {
            (health.is_out_of_rotation, rank_state(health.state), health.total.saturating_sub(health.healthy))
        };
        self.health = self.health.into_iter().chain(later.health).max_by_key(badness);
        self.load = self.load.into_iter().chain(later.load).reduce(|one, other| SampledLoad {
            cluster_percent: one.cluster_percent.max(other.cluster_percent),
            fullest_node_percent: one.fullest_node_percent.max(other.fullest_node_percent),
        });
    }

    /// Returns whether any answers pointed to the cluster, and it had nodes in rotation throughout.
    pub(super) fn was_serving(&self) -> bool {
        let is_in_rotation =
            |health: SampledClusterHealth| rank_state(health.state) < rank_state(DisplayState::Draining);
        self.answers > 0.0 && self.health.is_some_and(is_in_rotation)
    }
}

/// Higher is worse. This decides which of several states a health timeline shows.
fn rank_state(state: DisplayState) -> u8 {
    match state {
        DisplayState::Unused => 0,
        DisplayState::Up | DisplayState::Suspect => 1,
        DisplayState::Unknown | DisplayState::Starting => 2,
        DisplayState::PartlyOut => 3,
        DisplayState::HeldUp => 4,
        DisplayState::PartlyDown => 5,
        DisplayState::Draining => 6,
        DisplayState::Drained => 7,
        DisplayState::TakenOut => 8,
        DisplayState::Down => 9,
    }
}
