//! Counters and time series that the tasks add to.

use super::evictions::EvictionStats;
use super::udp::UdpStats;
use super::updates::UpdateStats;
use std::collections::HashMap;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use steerdns_core::authority::answer::auth_failures::AuthFailureTracker;
use steerdns_core::authority::answer::counter_ids::CounterRegistry;
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::authority::plan::Plan;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::Counter;
use steerdns_core::health::scheduler::{TargetResult, VerdictChange};
use steerdns_core::health::stats::HealthStats;
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::FailureTimeline;
use steerdns_core::observability::alert::condition::unlocated::AnswerCounts;
use steerdns_core::observability::series::store::SeriesStore;
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::steering::failover_load::{AnswersByPool, AnswersByService};
use steerdns_core::topology::cluster::{AnswerCounterId, IpFamily};
use steerdns_io::dnstap;
use steerdns_net::stream::ConnectionCounters;

/// For how long a sampled query counts as recent.
const QUERY_WINDOW_MINUTES: u16 = 15;

#[derive(Debug, Default)]
pub struct ServerMetrics {
    /// The counters of the query threads, which update them without taking this lock.
    pub(super) query_counters: Mutex<Vec<Arc<QueryCounters>>>,
    /// The UDP sockets whose kernel drops are reported.
    pub(super) sockets: Mutex<Vec<Arc<UdpSocket>>>,
    /// The engine that serves UDP.
    pub(crate) udp: Arc<UdpStats>,
    /// The connection counters of the threads that serve plain TCP.
    pub(super) tcp_counters: Mutex<Vec<Arc<ConnectionCounters>>>,
    /// The labels under which answers are counted.
    pub(super) answer_labels: Mutex<CounterRegistry>,
    /// Health metrics. Only the publishing task writes this field and the next one.
    pub(super) health: HealthStats,
    pub(super) reloads: ReloadStats,
    /// Git fetches: successful, failed.
    pub(super) fetches: [Counter; 2],
    pub(crate) evictions: EvictionStats,
    /// The time series behind the dashboard's graphs.
    pub(super) series: Mutex<SeriesStore>,
    /// dnstap message counters. Only one thread writes this field and the next one.
    pub(crate) dnstap: Arc<dnstap::DnstapCounters>,
    /// Query log entries: logged, dropped.
    pub(super) query_log: [Counter; 2],
    pub(crate) updates: UpdateStats,
    pub(crate) auth_failures: Arc<AuthFailureTracker>,
}

/// Reload counters and the result of the last reload.
#[derive(Debug, Default)]
pub(super) struct ReloadStats {
    /// Accepted, rejected.
    pub(super) counts: [Counter; 2],
    pub(super) is_rejected: AtomicBool,
    /// `None` until a reload is accepted.
    pub(super) reloaded_at: Mutex<Option<Instant>>,
}

impl ServerMetrics {
    /// Returns the steered answers of each counter, summed over all threads.
    pub(crate) fn steered_counts(&self) -> HashMap<AnswerCounterId, u64> {
        let mut counts = HashMap::new();
        for (id, _, count) in QueryTotals::new(&lock_ignore_poison(&self.query_counters)).steered_counts() {
            *counts.entry(id).or_default() += count;
        }
        counts
    }

    pub(crate) fn answers_by_pool_and_service(&self, plan: &Plan) -> (AnswersByPool, AnswersByService) {
        let totals = QueryTotals::new(&lock_ignore_poison(&self.query_counters));
        (totals.answers_by_pool(plan), totals.answers_by_service(plan))
    }

    pub(crate) fn count_logged_query(&self) {
        self.query_log[0].increment();
    }

    /// Counts queries that were dropped because the dnstap or query log queue was full. A dnstap query counts
    /// twice, to include its response.
    pub(crate) fn count_dropped_queries(&self, [dnstap, log]: [u64; 2]) {
        self.dnstap.dropped.add(2 * dnstap);
        self.query_log[1].add(log);
    }

    /// Returns the cluster whose answers are counted under `id`, or `None` if the ID is unknown.
    pub(crate) fn cluster_key(&self, id: AnswerCounterId) -> Option<Arc<str>> {
        lock_ignore_poison(&self.answer_labels).labels(id).map(|account| account.cluster.into())
    }

    /// Assigns the answer counters of `plan`, and stores its detection deadlines. Call this before `plan` is
    /// served.
    pub fn register_plan(&self, plan: &mut Plan) {
        lock_ignore_poison(&self.answer_labels).assign_counters(plan);
        self.health.set_detection_deadlines(plan.detection_deadlines());
    }

    pub(crate) fn register_query_counters(
        &self,
        transport: Transport,
        family: IpFamily,
    ) -> Arc<QueryCounters> {
        let counters = Arc::new(QueryCounters::new(transport, family));
        lock_ignore_poison(&self.query_counters).push(Arc::clone(&counters));
        counters
    }

    /// Returns one address for each client network that queried a geographically steered name in the last
    /// [`QUERY_WINDOW_MINUTES`], as far as the DNS threads still remember. `unix_secs` is the current time.
    pub(crate) fn recent_client_networks(&self, unix_secs: u64) -> Vec<IpAddr> {
        let all_counters = lock_ignore_poison(&self.query_counters).clone();
        all_counters
            .iter()
            .flat_map(|counters| {
                counters
                    .recent_clients
                    .networks_within(QUERY_WINDOW_MINUTES, unix_secs)
                    .map(|seen| seen.network)
            })
            .collect()
    }

    /// Registers a UDP socket whose kernel drops should be reported.
    pub(crate) fn register_udp_socket(&self, socket: &Arc<UdpSocket>) {
        lock_ignore_poison(&self.sockets).push(Arc::clone(socket));
    }

    pub(crate) fn register_tcp_counters(&self, counts: &Arc<ConnectionCounters>) {
        lock_ignore_poison(&self.tcp_counters).push(Arc::clone(counts));
    }

    /// Counts since startup.
    pub(crate) fn answer_counts(&self) -> AnswerCounts {
        let all_counters = lock_ignore_poison(&self.query_counters);
        let [located, unlocated] = [0, 1].map(|index| {
            all_counters.iter().map(|counters| counters.by_location[index].count()).sum::<u64>()
        });
        AnswerCounts { steered: located + unlocated, unlocated }
    }

    /// Counts since startup. Omits zero counts.
    pub(crate) fn steered_answers_with_reasons(&self) -> HashMap<(AnswerCounterId, ChoiceReason), u64> {
        let totals = QueryTotals::new(&lock_ignore_poison(&self.query_counters));
        totals.steered_counts().map(|(id, reason, count)| ((id, reason), count)).collect()
    }

    /// Returns how many queries were dropped because the queue of the slow path, which handles expensive work
    /// such as signing, was full.
    pub(crate) fn slow_path_rejections(&self) -> u64 {
        lock_ignore_poison(&self.query_counters).iter().map(|counters| counters.slow_path_rejections()).sum()
    }

    pub(crate) fn record_probe_result(&self, result: &TargetResult) {
        self.health.record_result(result);
    }

    /// `now` is when the DNS answers changed.
    pub fn record_verdict_change(&self, turned: &VerdictChange, now: Instant) {
        self.health.record_verdict_change(&turned.spec, turned.to, turned.failure.as_ref(), now);
    }

    /// Counts a failure that is removed from answers late, because verdicts were frozen during isolation.
    /// `now` is when the answers changed.
    pub(crate) fn record_delayed_failure(&self, spec: &ProbeSpec, failure: &FailureTimeline, now: Instant) {
        self.health.record_removal(spec, failure, now);
    }

    /// If the reload was accepted, stores `now` as the time at which the configuration was loaded.
    pub(crate) fn record_reload(&self, is_accepted: bool, now: Instant) {
        self.reloads.counts[usize::from(!is_accepted)].increment();
        self.reloads.is_rejected.store(!is_accepted, Ordering::Relaxed);
        if is_accepted {
            *lock_ignore_poison(&self.reloads.reloaded_at) = Some(now);
        }
    }

    pub(crate) fn record_fetch(&self, is_success: bool) {
        self.fetches[usize::from(!is_success)].increment();
    }
}
