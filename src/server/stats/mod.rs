//! Server-wide counters and measurements, for `/metrics` and `/status`.

pub(crate) mod encrypted;
pub(crate) mod evictions;
pub(crate) mod inventories;
pub(crate) mod listeners;
mod metrics;
pub(crate) mod readiness;
mod series;
pub(crate) mod status;
pub(crate) mod udp;
pub(crate) mod updates;
pub(crate) mod write_errors;

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use self::encrypted::EncryptedStats;
use self::evictions::EvictionStats;
use self::inventories::InventoryStats;
use self::listeners::ListenerStats;
use self::readiness::ReadinessState;
use self::udp::UdpStats;
use self::updates::UpdateStats;
use self::write_errors::WriteErrorTracker;
use steerdns_core::authority::answer::auth_failures::AuthFailureTracker;
use steerdns_core::authority::answer::counter_ids::CounterRegistry;
use steerdns_core::authority::answer::counters::QueryCounters;
use steerdns_core::authority::answer::metrics::QueryTotals;
use steerdns_core::authority::answer::worker::Transport;
use steerdns_core::authority::export::secondaries::{LaggingSecondary, SecondaryMonitor};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::metrics::Counter;
use steerdns_core::health::clock_skew::ClockSkewDetector;
use steerdns_core::health::probe_lag::ProbeLag;
use steerdns_core::health::quality::PathQualityByFamily;
use steerdns_core::health::scheduler::{TargetResult, VerdictChange};
use steerdns_core::health::segments::{SegmentTracker, SegmentWindow};
use steerdns_core::health::stats::HealthStats;
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::health::verdict::FailureTimeline;
use steerdns_core::observability::alert::active::ActiveAlerts;
use steerdns_core::observability::alert::evaluate::DatabaseBuildDate;
use steerdns_core::observability::alert::file_faults::FileFault;
use steerdns_core::observability::alert::git_sync::GitSyncState;
use steerdns_core::observability::alert::segment_mismatch::SegmentMismatches;
use steerdns_core::observability::alert::signing::SigningFault;
use steerdns_core::observability::alert::unlocated::AnswerCounts;
use steerdns_core::observability::series::store::SeriesStore;
use steerdns_core::observability::status::{DrainTracker, SteeringDrainTiming};
use steerdns_core::steering::choose::ChoiceReason;
use steerdns_core::steering::rerank::RankAdjustments;
use steerdns_core::steering::service::ServiceId;
use steerdns_core::topology::cluster::{AnswerCounterId, IpFamily};
use steerdns_io::admin::events::EventLog;
use steerdns_io::dnstap;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_net::stream::ConnectionCounters;
use steerdns_net::tls_cert::CertResolver;

/// Server-wide counters and measurements.
#[derive(Debug)]
pub struct ServerStats {
    started: Instant,
    /// The Unix time at `started`. The wall clock is read only once, so that reported times are stable.
    started_unix: Duration,
    /// The counters of the query threads, which update them without taking this lock.
    query_counters: Mutex<Vec<Arc<QueryCounters>>>,
    /// The UDP sockets whose kernel drops are reported.
    sockets: Mutex<Vec<Arc<UdpSocket>>>,
    /// The engine that serves UDP.
    udp: Arc<UdpStats>,
    /// The connection counters of the threads that serve plain TCP.
    tcp_counters: Mutex<Vec<Arc<ConnectionCounters>>>,
    /// The encrypted listeners, if any.
    encrypted: OnceLock<EncryptedStats>,
    /// Closed listeners, missing addresses, and settings that wait for a restart.
    listeners: ListenerStats,
    /// The labels under which answers are counted.
    answer_labels: Mutex<CounterRegistry>,
    /// The active GeoIP databases and geofeeds.
    geo_sources: Mutex<Arc<ActiveGeoSources>>,
    /// The GeoIP databases' build times.
    database_ages: Mutex<Vec<DatabaseBuildDate>>,
    /// Unusable third-party files, whose last good contents remain in use.
    unusable_files: Mutex<Vec<FileFault>>,
    /// State files that were corrupt at startup.
    corrupt_state_files: Mutex<Vec<FileFault>>,
    /// Evidence about the system clock from nodes and state files.
    clock_monitor: Mutex<ClockSkewDetector>,
    /// The HLS segments that each probed node lists.
    segments: Mutex<SegmentTracker>,
    /// Current problems with signed zones.
    zone_faults: Mutex<Vec<SigningFault>>,
    /// The version of each zone that the secondaries have.
    secondaries: Mutex<SecondaryMonitor>,
    /// The secondaries that are out of date.
    lagging_secondaries: Mutex<Vec<LaggingSecondary>>,
    /// State files that cannot be written.
    write_errors: WriteErrorTracker,
    /// The current load balance and path measurements.
    balance: Mutex<Option<Arc<BalanceStats>>>,
    /// How far probes and verdicts are behind schedule.
    probe_lag: Mutex<ProbeLag>,
    /// Health metrics. Only the publishing task writes this field and the next one.
    health: HealthStats,
    reloads: ReloadStats,
    /// The state of the tracked git repository, if any.
    repository: Mutex<Option<Arc<GitSyncState>>>,
    /// Git fetches: successful, failed.
    fetches: [Counter; 2],
    /// Current alerts, and notification counters.
    alerts: Arc<ActiveAlerts>,
    /// The progress of `drain` and `down` overrides.
    drain_tracker: Mutex<DrainTracker>,
    /// Why `/readyz` fails, if it does.
    readiness: ReadinessState,
    /// Eviction counters.
    evictions: EvictionStats,
    /// The fetches from the clusters' inventories.
    inventories: InventoryStats,
    /// The time series behind the dashboard's graphs.
    series: Mutex<SeriesStore>,
    /// The latest events.
    events: Arc<EventLog>,
    /// dnstap message counters. Only one thread writes this field and the next one.
    dnstap: Arc<dnstap::DnstapCounters>,
    /// Query log entries: logged, dropped.
    query_log: [Counter; 2],
    updates: UpdateStats,
    auth_failures: Arc<AuthFailureTracker>,
}
/// The load balance and the paths to clusters under one plan.
#[derive(Debug)]
struct BalanceStats {
    plan: Arc<Plan>,
    reranking: Arc<RankAdjustments>,
    paths: Vec<PathQualityByFamily>,
}

/// Reload counters and the result of the last reload.
#[derive(Debug)]
struct ReloadStats {
    /// Accepted, rejected.
    counts: [Counter; 2],
    /// Whether the last reload was rejected.
    is_rejected: AtomicBool,
    loaded_at: Mutex<Instant>,
}

impl ServerStats {
    /// Creates the shared counters and status records behind the metrics, `/status` and alerts, all empty,
    /// for a server that starts at `now`.
    pub fn new(now: Instant) -> ServerStats {
        ServerStats {
            started: now,
            started_unix: Duration::ZERO,
            query_counters: Mutex::default(),
            sockets: Mutex::default(),
            udp: Arc::default(),
            tcp_counters: Mutex::default(),
            encrypted: OnceLock::new(),
            listeners: ListenerStats::default(),
            answer_labels: Mutex::default(),
            geo_sources: Mutex::default(),
            database_ages: Mutex::default(),
            unusable_files: Mutex::default(),
            corrupt_state_files: Mutex::default(),
            clock_monitor: Mutex::new(ClockSkewDetector::new(now)),
            segments: Mutex::default(),
            zone_faults: Mutex::default(),
            secondaries: Mutex::default(),
            lagging_secondaries: Mutex::default(),
            write_errors: WriteErrorTracker::default(),
            balance: Mutex::default(),
            probe_lag: Mutex::new(ProbeLag::new(now)),
            health: HealthStats::default(),
            reloads: ReloadStats {
                counts: Default::default(),
                is_rejected: AtomicBool::new(false),
                loaded_at: Mutex::new(now),
            },
            repository: Mutex::default(),
            fetches: Default::default(),
            alerts: Arc::default(),
            drain_tracker: Mutex::new(DrainTracker::new(now)),
            readiness: ReadinessState::default(),
            evictions: EvictionStats::default(),
            inventories: InventoryStats::default(),
            series: Mutex::default(),
            events: Arc::default(),
            dnstap: Arc::default(),
            query_log: Default::default(),
            updates: UpdateStats::default(),
            auth_failures: Arc::default(),
        }
    }

    /// Locks and returns the tracker of how long clients can still reach nodes that an operator took out of
    /// rotation with `drain` or `down`.
    pub(crate) fn drain_tracker(&self) -> MutexGuard<'_, DrainTracker> {
        lock_ignore_poison(&self.drain_tracker)
    }

    /// Returns the settings that determine how long video players that use Content Steering stay on drained
    /// nodes, or `None` without an HTTP listener.
    pub(crate) fn steering_drain_timing(&self) -> Option<SteeringDrainTiming> {
        self.encrypted.get()?.steering
    }

    /// Returns the counters of evictions (hook calls that disconnect the clients of a drained or failed
    /// node), by hook and outcome.
    pub(crate) fn evictions(&self) -> &EvictionStats {
        &self.evictions
    }

    /// Returns the outcomes of the fetches from the external inventories that list the clusters' nodes.
    pub(crate) fn inventories(&self) -> &InventoryStats {
        &self.inventories
    }

    /// Returns the current DNSSEC problems of signed zones, such as a parent DS record that matches none of
    /// the zone's keys.
    pub(crate) fn zone_faults(&self) -> Vec<SigningFault> {
        lock_ignore_poison(&self.zone_faults).clone()
    }

    /// Replaces the list of current DNSSEC problems of signed zones. An ongoing problem keeps its start time.
    pub(crate) fn set_zone_faults(&self, mut faults: Vec<SigningFault>) {
        let mut current = lock_ignore_poison(&self.zone_faults);
        for fault in &mut faults {
            let last = current.iter().find(|last| (&last.zone, last.kind) == (&fault.zone, fault.kind));
            fault.since = last.map_or(fault.since, |last| last.since);
        }
        *current = faults;
    }

    /// Locks and returns the record of which version of each zone the secondaries have.
    pub(crate) fn secondaries(&self) -> MutexGuard<'_, SecondaryMonitor> {
        lock_ignore_poison(&self.secondaries)
    }

    /// Returns the secondary nameservers that serve an outdated version of a zone.
    pub(crate) fn lagging_secondaries(&self) -> Vec<LaggingSecondary> {
        lock_ignore_poison(&self.lagging_secondaries).clone()
    }

    /// Replaces the list of secondary nameservers that serve an outdated version of a zone.
    pub(crate) fn set_lagging_secondaries(&self, lagging: Vec<LaggingSecondary>) {
        *lock_ignore_poison(&self.lagging_secondaries) = lagging;
    }

    /// Returns how many answers were steered to a cluster, summed over all threads, for each counter ID (a
    /// combination of zone, service and cluster).
    pub(crate) fn steered_counts(&self) -> HashMap<AnswerCounterId, u64> {
        let mut counts = HashMap::new();
        for (id, _, count) in QueryTotals::new(&lock_ignore_poison(&self.query_counters)).steered_counts() {
            *counts.entry(id).or_default() += count;
        }
        counts
    }

    /// Returns the log of recent events.
    pub(crate) fn events(&self) -> &Arc<EventLog> {
        &self.events
    }

    /// Sets the Unix time at which the server started.
    pub(crate) fn with_start_time(self, unix_time: Duration) -> ServerStats {
        ServerStats { started_unix: unix_time, ..self }
    }

    /// Converts an instant to Unix time.
    pub(crate) fn to_unix_time(&self, instant: Instant) -> Duration {
        self.started_unix + instant.saturating_duration_since(self.started)
    }

    /// Returns the current alerts and notification counters.
    pub(crate) fn alerts(&self) -> &Arc<ActiveAlerts> {
        &self.alerts
    }

    /// Returns the state that decides whether `/readyz` succeeds.
    pub(crate) fn readiness(&self) -> &ReadinessState {
        &self.readiness
    }

    /// Returns the dnstap message counters.
    pub(crate) fn dnstap(&self) -> &Arc<dnstap::DnstapCounters> {
        &self.dnstap
    }

    /// Returns the statistics of authenticated DNS UPDATE requests, such as how many were accepted or
    /// rejected.
    pub(crate) fn updates(&self) -> &UpdateStats {
        &self.updates
    }

    /// Returns the counters of requests that failed authentication.
    pub(crate) fn auth_failures(&self) -> &Arc<AuthFailureTracker> {
        &self.auth_failures
    }

    /// Increments the metric that counts the queries written to the query log.
    pub(crate) fn count_logged_query(&self) {
        self.query_log[0].increment();
    }

    /// Counts queries that were dropped because the dnstap or query log queue was full. A dnstap query counts
    /// twice, to include its response.
    pub(crate) fn count_dropped_queries(&self, [dnstap, log]: [u64; 2]) {
        self.dnstap.dropped.add(2 * dnstap);
        self.query_log[1].add(log);
    }

    /// Returns the name of the cluster whose answers are counted under `id`, a counter for one combination of
    /// zone, service and cluster. Returns `None` if the ID is unknown.
    pub(crate) fn cluster_key(&self, id: AnswerCounterId) -> Option<Arc<str>> {
        lock_ignore_poison(&self.answer_labels).labels(id).map(|account| account.cluster.into())
    }

    /// Prepares the metrics for the compiled configuration `plan`: assigns its answer counters by zone,
    /// service and cluster, and stores how quickly each health check must remove a failed node, to measure
    /// failures against. Call this before `plan` is served.
    pub fn register_plan(&self, plan: &mut Plan) {
        lock_ignore_poison(&self.answer_labels).assign_counters(plan);
        self.health.set_detection_deadlines(plan.detection_deadlines());
    }

    /// Stores the active GeoIP databases and geofeeds, and the databases' build times.
    pub(crate) fn set_geo_sources(&self, sources: ActiveGeoSources, databases: Vec<DatabaseBuildDate>) {
        *lock_ignore_poison(&self.geo_sources) = sources.into();
        *lock_ignore_poison(&self.database_ages) = databases;
    }

    /// Stores the third-party files (such as GeoIP databases) that a configuration load could not use, and
    /// returns them with the time at which each first became unusable.
    pub(crate) fn set_unusable_files(&self, mut faults: Vec<FileFault>) -> Vec<FileFault> {
        let mut last = lock_ignore_poison(&self.unusable_files);
        for fault in &mut faults {
            let previous = last.iter().find(|previous| previous.file == fault.file);
            fault.since = previous.map_or(fault.since, |previous| previous.since);
        }
        last.clone_from(&faults);
        faults
    }

    /// Returns the GeoIP databases in use, with their build times.
    pub(crate) fn database_ages(&self) -> Vec<DatabaseBuildDate> {
        lock_ignore_poison(&self.database_ages).clone()
    }

    /// Returns the tracker of state files that cannot be written.
    pub(crate) fn write_errors(&self) -> &WriteErrorTracker {
        &self.write_errors
    }

    /// Returns the state files that were corrupt at startup, each with a description of what was lost.
    pub(crate) fn corrupt_state_files(&self) -> Vec<FileFault> {
        lock_ignore_poison(&self.corrupt_state_files).clone()
    }

    /// Records a state file that was corrupt at startup. `message` names the file and says what was lost.
    /// `now` is Unix time.
    pub(crate) fn record_corrupt_file(&self, file: &str, message: &str, now: Duration) {
        lock_ignore_poison(&self.corrupt_state_files).push(FileFault {
            file: file.into(),
            since: now,
            reason: message.into(),
        });
    }

    /// Stores the load balancer's latest results for status and metrics: its adjustments to the cluster
    /// preference orders, and the measured latency and loss to each cluster. `plan` is the compiled
    /// configuration that they were computed for.
    pub(crate) fn set_balance(
        &self,
        plan: &Arc<Plan>,
        reranking: &Arc<RankAdjustments>,
        paths: Vec<PathQualityByFamily>,
    ) {
        let balance = BalanceStats { plan: Arc::clone(plan), reranking: Arc::clone(reranking), paths };
        *lock_ignore_poison(&self.balance) = Some(Arc::new(balance));
    }

    /// Returns the measured latency and loss from this server to each cluster of `plan`, in cluster order.
    /// The result is empty if nothing has been measured under that plan yet.
    pub(crate) fn cluster_paths(&self, plan: &Arc<Plan>) -> Vec<PathQualityByFamily> {
        let balance = lock_ignore_poison(&self.balance);
        let balance = balance.as_ref().filter(|balance| Arc::ptr_eq(&balance.plan, plan));
        balance.map(|balance| balance.paths.clone()).unwrap_or_default()
    }

    /// Returns the active GeoIP databases and geofeeds.
    pub(crate) fn geo_sources(&self) -> Arc<ActiveGeoSources> {
        Arc::clone(&lock_ignore_poison(&self.geo_sources))
    }

    /// Creates the counters for the queries that one thread receives over `transport` and the IP `family`,
    /// and registers them so that the metrics include them.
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
    /// `minutes`, as far as the DNS threads still remember. `unix_secs` is the current time.
    pub(crate) fn recent_client_networks(&self, minutes: u16, unix_secs: u64) -> Vec<IpAddr> {
        let all_counters = lock_ignore_poison(&self.query_counters).clone();
        all_counters
            .iter()
            .flat_map(|counters| {
                counters.recent_clients.networks_within(minutes, unix_secs).map(|seen| seen.network)
            })
            .collect()
    }

    /// Registers a UDP socket whose kernel drops should be reported.
    pub(crate) fn register_udp_socket(&self, socket: &Arc<UdpSocket>) {
        lock_ignore_poison(&self.sockets).push(Arc::clone(socket));
    }

    /// Returns the UDP statistics: which I/O implementation serves UDP queries, and the XDP counters.
    pub(crate) fn udp(&self) -> &Arc<UdpStats> {
        &self.udp
    }

    /// Registers the TCP connection counters of a thread.
    pub(crate) fn register_tcp_counters(&self, counts: &Arc<ConnectionCounters>) {
        lock_ignore_poison(&self.tcp_counters).push(Arc::clone(counts));
    }

    /// Returns how many answers have been steered to a cluster since startup, and how many of those were for
    /// clients without a known location.
    pub(crate) fn answer_counts(&self) -> AnswerCounts {
        let all_counters = lock_ignore_poison(&self.query_counters);
        let [located, unlocated] = [0, 1].map(|index| {
            all_counters.iter().map(|counters| counters.by_location[index].count()).sum::<u64>()
        });
        AnswerCounts { steered: located + unlocated, unlocated }
    }

    /// Returns how many answers have been steered to a cluster since startup, for each counter ID (a service
    /// and a cluster) and each reason for choosing that cluster. Omits zero counts.
    pub(crate) fn steered_answers_with_reasons(&self) -> HashMap<(AnswerCounterId, ChoiceReason), u64> {
        let totals = QueryTotals::new(&lock_ignore_poison(&self.query_counters));
        totals.steered_counts().map(|(id, reason, count)| ((id, reason), count)).collect()
    }

    /// Returns how many queries were dropped because the queue of the slow path, which handles expensive work
    /// such as signing, was full.
    pub(crate) fn slow_path_rejections(&self) -> u64 {
        lock_ignore_poison(&self.query_counters).iter().map(|counters| counters.slow_path_rejections()).sum()
    }

    /// Stores the addresses, certificate and counters of the TLS, HTTPS and QUIC listeners, for status and
    /// metrics. Only the first call has an effect.
    pub(crate) fn set_encrypted_listeners(&self, encrypted: EncryptedStats) {
        // A server opens them only once.
        let _ = self.encrypted.set(encrypted);
    }

    /// Returns the certificate of the encrypted listeners, or `None` if they need none.
    pub(crate) fn certificate(&self) -> Option<&CertResolver> {
        self.encrypted.get()?.identity.as_deref()
    }

    /// Locks and returns the detector of a wrong system clock, which collects evidence from probed nodes and
    /// state files.
    pub(crate) fn clock_monitor(&self) -> MutexGuard<'_, ClockSkewDetector> {
        lock_ignore_poison(&self.clock_monitor)
    }

    /// Records the HLS segments that the health check `spec` found in a node's playlist, for comparison with
    /// other nodes.
    pub(crate) fn record_segments(&self, spec: &ProbeSpec, window: SegmentWindow, now: Instant) {
        lock_ignore_poison(&self.segments).record_window(spec, window, now);
    }

    /// Finds live video nodes whose HLS playlists, as fetched by health checks, list different segments even
    /// though the same client can be sent to either node.
    pub(crate) fn segment_mismatches(&self, snapshot: &Snapshot, now: Instant) -> SegmentMismatches {
        // The lock is released before the comparison, because the publishing task must not wait for it.
        let windows = lock_ignore_poison(&self.segments).steady_windows(now);
        SegmentMismatches::new(snapshot, &windows)
    }

    /// Returns the record of problems with the listening sockets: listeners that could not be opened, listen
    /// addresses that the machine does not have, and changed settings that need a restart.
    pub(crate) fn listeners(&self) -> &ListenerStats {
        &self.listeners
    }

    /// Returns the addresses of the HTTPS listener.
    pub(crate) fn https_addresses(&self) -> &[SocketAddr] {
        self.encrypted.get().map_or(&[], |encrypted| &encrypted.https_addresses)
    }

    /// Records a report, sent by the prober at `sent_at`, that its probes are `lag` behind schedule.
    pub(crate) fn record_probe_lag(&self, sent_at: Instant, lag: Duration, now: Instant) {
        lock_ignore_poison(&self.probe_lag).record_report(sent_at, lag, now);
    }

    /// Returns the longest time by which health checks or their reports ran behind schedule in the last few
    /// seconds.
    pub(crate) fn probe_lag(&self, now: Instant) -> Duration {
        lock_ignore_poison(&self.probe_lag).max_recent_delay(now)
    }

    /// Counts the result of one health check probe in the metrics.
    pub(crate) fn record_probe_result(&self, result: &TargetResult) {
        self.health.record_result(result);
    }

    /// Counts a change in a probed node's health verdict, such as from up to down. `now` is when the DNS
    /// answers changed.
    pub fn record_verdict_change(&self, turned: &VerdictChange, now: Instant) {
        self.health.record_verdict_change(&turned.spec, turned.to, turned.failure.as_ref(), now);
    }

    /// Counts the failure of a probed node that is removed from answers late, because this server had frozen
    /// its health verdicts while it was cut off from the network. `now` is when the answers changed.
    pub(crate) fn record_delayed_failure(&self, spec: &ProbeSpec, failure: &FailureTimeline, now: Instant) {
        self.health.record_removal(spec, failure, now);
    }

    /// Counts an accepted or rejected configuration reload in the metrics. If it was accepted, stores `now`
    /// as the time at which the configuration was loaded.
    pub(crate) fn record_reload(&self, is_accepted: bool, now: Instant) {
        self.reloads.counts[usize::from(!is_accepted)].increment();
        self.reloads.is_rejected.store(!is_accepted, Ordering::Relaxed);
        if is_accepted {
            *lock_ignore_poison(&self.reloads.loaded_at) = now;
        }
    }

    /// Stores the sync state (such as the active commit and any fetch error) of the git repository that holds
    /// the configuration, for `/status` and the metrics.
    pub(crate) fn set_repository_state(&self, repository: GitSyncState) {
        *lock_ignore_poison(&self.repository) = Some(Arc::new(repository));
    }

    /// Returns the sync state (such as the active commit and any fetch error) of the git repository that
    /// holds the configuration, or `None` if there is no repository.
    pub(crate) fn repository_state(&self) -> Option<Arc<GitSyncState>> {
        lock_ignore_poison(&self.repository).clone()
    }

    /// Counts a successful or failed fetch of the configuration's git repository in the metrics.
    pub(crate) fn record_fetch(&self, is_success: bool) {
        self.fetches[usize::from(!is_success)].increment();
    }
}

/// Returns the services that have no healthy node in at least one of their address families.
fn all_down_services(snapshot: &Snapshot) -> BTreeSet<ServiceId> {
    let groups = snapshot.plan.groups.iter().zip(&snapshot.all_down).filter(|(_, down)| **down);
    groups.flat_map(|(group, _)| group.services.iter().copied()).collect()
}
