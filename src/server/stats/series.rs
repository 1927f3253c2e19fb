//! Access to the time series behind the dashboard's graphs, and to the clusters' shares of traffic.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::ServerStats;
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::rerank::reports::NodeReports;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::observability::series::sampler::{CounterReading, SeriesSampler};
use steerdns_core::observability::series::store::SeriesStore;
use steerdns_core::observability::shares::ClusterShares;

impl ServerStats {
    /// Continues the series that an earlier process recorded. Returns the sampler to pass to
    /// [`ServerStats::sample_series`].
    pub(crate) fn resume_series(&self, store: SeriesStore) -> SeriesSampler {
        *lock_ignore_poison(&self.metrics.series) = store;
        SeriesSampler::new(self.started)
    }

    /// Adds a sample, and updates the clusters' shares of traffic. `now` and `unix_time` must be the same
    /// moment.
    pub(crate) fn sample_series(
        &self,
        sampler: &mut SeriesSampler,
        snapshot: &Arc<Snapshot>,
        now: Instant,
        unix_time: Duration,
    ) {
        let queries = QueryTotals::new(&lock_ignore_poison(&self.metrics.query_counters));
        let reading = CounterReading::new(
            &queries,
            &lock_ignore_poison(&self.metrics.answer_labels),
            &self.metrics.health,
        );
        let loads = self.state.load_reports();
        self.state.alerts.set_cluster_shares(sampler.take_sample(
            &self.metrics.series,
            snapshot,
            reading,
            &NodeReports::new(snapshot, &loads, now),
            now,
            unix_time,
        ));
    }

    /// Returns a cheap copy.
    pub(crate) fn series(&self) -> SeriesStore {
        lock_ignore_poison(&self.metrics.series).clone()
    }

    /// Returns the shares as of the last sample, at most about a second ago.
    pub(crate) fn cluster_shares(&self) -> Arc<ClusterShares> {
        self.state.alerts.cluster_shares()
    }
}
