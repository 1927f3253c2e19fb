//! The current state of the tasks, which status, alerts and readiness are derived from.

use super::encrypted::EncryptedStats;
use super::inventories::InventoryStats;
use super::listeners::ListenerStats;
use super::readiness::ReadinessState;
use super::write_errors::WriteErrorTracker;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};
use steerdns_core::authority::export::secondaries::{LaggingSecondary, SecondaryMonitor};
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::rerank::{RerankMeasurements, Reranker};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::health::clock_skew::ClockSkewDetector;
use steerdns_core::health::probe_lag::ProbeLag;
use steerdns_core::health::quality::{PathQualityByFamily, ReportedLoad};
use steerdns_core::health::segments::{SegmentTracker, SegmentWindow};
use steerdns_core::health::target::ProbeSpec;
use steerdns_core::observability::alert::active::ActiveAlerts;
use steerdns_core::observability::alert::condition::evaluate::DatabaseBuildDate;
use steerdns_core::observability::alert::condition::file_faults::FileFault;
use steerdns_core::observability::alert::condition::git_sync::GitSyncState;
use steerdns_core::observability::alert::condition::segment_mismatch::SegmentMismatches;
use steerdns_core::observability::alert::condition::signing::SigningFault;
use steerdns_core::observability::status::{DrainTracker, SteeringDrainTiming};
use steerdns_core::steering::rerank::RankAdjustments;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::location_source::LocationSource;
use steerdns_net::tls_cert::CertResolver;

#[derive(Debug)]
pub(crate) struct SharedState {
    pub(super) encrypted: OnceLock<EncryptedStats>,
    /// Set before any request can arrive.
    location_source: Mutex<Option<LocationSource>>,
    pub(crate) admin_certificate: OnceLock<Arc<CertResolver>>,
    /// Closed listeners, missing addresses, and settings that wait for a restart.
    pub(crate) listeners: ListenerStats,
    /// Whether an operator has reloaded since the balancer last checked.
    pub(crate) has_operator_reloaded: AtomicBool,
    /// The active GeoIP databases and geofeeds.
    pub(super) geo_sources: Mutex<Arc<ActiveGeoSources>>,
    pub(super) database_ages: Mutex<Vec<DatabaseBuildDate>>,
    /// Unusable third-party files, whose last good contents remain in use.
    pub(super) unusable_files: Mutex<Vec<FileFault>>,
    /// State files that were corrupt at startup.
    pub(super) corrupt_state_files: Mutex<Vec<FileFault>>,
    /// Evidence about the system clock from nodes and state files.
    pub(super) clock_monitor: Mutex<ClockSkewDetector>,
    /// The HLS segments that each probed node lists.
    pub(super) segments: Mutex<SegmentTracker>,
    /// Current problems with signed zones.
    pub(super) zone_faults: Mutex<Vec<SigningFault>>,
    /// The version of each zone that the secondaries have.
    pub(super) secondaries: Mutex<SecondaryMonitor>,
    pub(super) lagging_secondaries: Mutex<Vec<LaggingSecondary>>,
    /// State files that cannot be written.
    pub(crate) write_errors: WriteErrorTracker,
    /// The current load balance and path measurements.
    pub(super) balance: Mutex<Option<Arc<BalanceStats>>>,
    /// Only the balancer task changes it.
    reranker: Mutex<Reranker>,
    /// How far probes and verdicts are behind schedule.
    pub(super) probe_lag: Mutex<ProbeLag>,
    /// The state of the tracked git repository, if any.
    pub(super) repository: Mutex<Option<Arc<GitSyncState>>>,
    /// Current alerts, and notification counters.
    pub(crate) alerts: Arc<ActiveAlerts>,
    /// The progress of `drain` and `down` overrides.
    pub(super) drain_tracker: Mutex<DrainTracker>,
    /// Why `/readyz` fails, if it does.
    pub(crate) readiness: ReadinessState,
    /// The fetches from the clusters' inventories.
    pub(crate) inventories: InventoryStats,
}

/// The load balance and the paths to clusters under one plan.
#[derive(Debug)]
pub(super) struct BalanceStats {
    pub(super) plan: Arc<Plan>,
    pub(super) reranking: Arc<RankAdjustments>,
    pub(super) paths: Vec<PathQualityByFamily>,
    regional_paths: Vec<Vec<PathQualityByFamily>>,
    loads: Arc<[ReportedLoad]>,
}

impl SharedState {
    pub(super) fn new(now: Instant) -> SharedState {
        SharedState {
            encrypted: OnceLock::new(),
            admin_certificate: OnceLock::new(),
            location_source: Mutex::default(),
            listeners: ListenerStats::default(),
            has_operator_reloaded: AtomicBool::new(false),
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
            reranker: Mutex::default(),
            probe_lag: Mutex::new(ProbeLag::new(now)),
            repository: Mutex::default(),
            alerts: Arc::default(),
            drain_tracker: Mutex::new(DrainTracker::new(now)),
            readiness: ReadinessState::default(),
            inventories: InventoryStats::default(),
        }
    }

    pub(crate) fn drain_tracker(&self) -> MutexGuard<'_, DrainTracker> {
        lock_ignore_poison(&self.drain_tracker)
    }

    /// Returns `None` without an HTTP listener.
    pub(crate) fn steering_drain_timing(&self) -> Option<SteeringDrainTiming> {
        self.encrypted.get()?.steering
    }

    pub(crate) fn zone_faults(&self) -> Vec<SigningFault> {
        lock_ignore_poison(&self.zone_faults).clone()
    }

    /// An ongoing problem keeps its start time.
    pub(crate) fn set_zone_faults(&self, mut faults: Vec<SigningFault>) {
        let mut current = lock_ignore_poison(&self.zone_faults);
        for fault in &mut faults {
            let last = current.iter().find(|last| (&last.zone, last.kind) == (&fault.zone, fault.kind));
            fault.since = last.map_or(fault.since, |last| last.since);
        }
        *current = faults;
    }

    pub(crate) fn secondaries(&self) -> MutexGuard<'_, SecondaryMonitor> {
        lock_ignore_poison(&self.secondaries)
    }

    pub(crate) fn lagging_secondaries(&self) -> Vec<LaggingSecondary> {
        lock_ignore_poison(&self.lagging_secondaries).clone()
    }

    pub(crate) fn set_lagging_secondaries(&self, lagging: Vec<LaggingSecondary>) {
        *lock_ignore_poison(&self.lagging_secondaries) = lagging;
    }

    pub(crate) fn set_geo_sources(&self, sources: ActiveGeoSources, databases: Vec<DatabaseBuildDate>) {
        *lock_ignore_poison(&self.geo_sources) = sources.into();
        *lock_ignore_poison(&self.database_ages) = databases;
    }

    pub(crate) fn set_location_source(&self, source: LocationSource) {
        *lock_ignore_poison(&self.location_source) = Some(source);
    }

    pub(crate) fn location_source(&self) -> Result<LocationSource, String> {
        lock_ignore_poison(&self.location_source).clone().ok_or_else(|| "the server is still starting".into())
    }

    /// Returns `faults` with the time at which each file first became unusable.
    pub(crate) fn set_unusable_files(&self, mut faults: Vec<FileFault>) -> Vec<FileFault> {
        let mut last = lock_ignore_poison(&self.unusable_files);
        for fault in &mut faults {
            let previous = last.iter().find(|previous| previous.file == fault.file);
            fault.since = previous.map_or(fault.since, |previous| previous.since);
        }
        last.clone_from(&faults);
        faults
    }

    pub(crate) fn database_ages(&self) -> Vec<DatabaseBuildDate> {
        lock_ignore_poison(&self.database_ages).clone()
    }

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

    /// `plan` is the one that the results were computed for.
    pub(crate) fn set_balance(
        &self,
        plan: &Arc<Plan>,
        reranking: &Arc<RankAdjustments>,
        RerankMeasurements { paths, regional_paths, loads }: RerankMeasurements,
    ) {
        let balance = BalanceStats {
            plan: Arc::clone(plan),
            reranking: Arc::clone(reranking),
            paths,
            regional_paths,
            loads: loads.into(),
        };
        *lock_ignore_poison(&self.balance) = Some(Arc::new(balance));
    }

    pub(crate) fn lock_reranker(&self) -> MutexGuard<'_, Reranker> {
        lock_ignore_poison(&self.reranker)
    }

    /// Returns `snapshot`, which has a simulated change, as the load balancer would adjust it. This takes as long as a
    /// balancing step.
    pub(crate) fn predict_balancing(&self, snapshot: Snapshot) -> Snapshot {
        let balance = lock_ignore_poison(&self.balance).clone();
        let Some(balance) = balance else { return snapshot };
        if balance.loads.is_empty() || !Arc::ptr_eq(&balance.plan, &snapshot.plan) {
            return snapshot;
        }

        let measurements = RerankMeasurements {
            paths: balance.paths.clone(),
            regional_paths: balance.regional_paths.clone(),
            loads: balance.loads.to_vec(),
        };
        let reranker = self.lock_reranker().clone();
        reranker.predict_next_step(snapshot, &measurements)
    }

    /// Returns the reports of the balancer's last step.
    pub(crate) fn load_reports(&self) -> Arc<[ReportedLoad]> {
        let balance = lock_ignore_poison(&self.balance);
        balance.as_ref().map(|balance| Arc::clone(&balance.loads)).unwrap_or_default()
    }

    /// The result is in cluster order, and empty if nothing has been measured under `plan` yet.
    pub(crate) fn cluster_paths(&self, plan: &Arc<Plan>) -> Vec<PathQualityByFamily> {
        let balance = lock_ignore_poison(&self.balance);
        let balance = balance.as_ref().filter(|balance| Arc::ptr_eq(&balance.plan, plan));
        balance.map(|balance| balance.paths.clone()).unwrap_or_default()
    }

    pub(crate) fn geo_sources(&self) -> Arc<ActiveGeoSources> {
        Arc::clone(&lock_ignore_poison(&self.geo_sources))
    }

    /// Only the first call has an effect.
    pub(crate) fn set_encrypted_listeners(&self, encrypted: EncryptedStats) {
        // A server opens them only once.
        let _ = self.encrypted.set(encrypted);
    }

    /// Returns the certificates of the listeners, each with the name of its table.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = (&'static str, &CertResolver)> {
        let https = self.encrypted.get().and_then(|encrypted| encrypted.identity.as_deref());
        let admin = self.admin_certificate.get().map(|certificate| ("`[admin]`", &**certificate));
        https.map(|certificate| ("`[https]`", certificate)).into_iter().chain(admin)
    }

    pub(crate) fn clock_monitor(&self) -> MutexGuard<'_, ClockSkewDetector> {
        lock_ignore_poison(&self.clock_monitor)
    }

    pub(crate) fn record_segments(&self, spec: &ProbeSpec, window: SegmentWindow, now: Instant) {
        lock_ignore_poison(&self.segments).record_window(spec, window, now);
    }

    pub(crate) fn segment_mismatches(&self, snapshot: &Snapshot, now: Instant) -> SegmentMismatches {
        // The lock is released before the comparison, because the publishing task must not wait for it.
        let windows = lock_ignore_poison(&self.segments).steady_windows(now);
        SegmentMismatches::new(snapshot, &windows)
    }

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

    pub(crate) fn set_repository_state(&self, repository: GitSyncState) {
        *lock_ignore_poison(&self.repository) = Some(Arc::new(repository));
    }

    /// Returns `None` if there is no repository.
    pub(crate) fn repository_state(&self) -> Option<Arc<GitSyncState>> {
        lock_ignore_poison(&self.repository).clone()
    }
}
