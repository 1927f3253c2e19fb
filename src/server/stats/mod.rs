//! Counts and measurements of the server, for `/metrics` and `/status`.

pub mod encrypted;
mod exposition;
pub mod status;
pub mod udp;
pub mod unwritten;
pub mod updates;

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use self::encrypted::Encrypted;
use self::udp::UdpStats;
use self::unwritten::Unwritten;
use self::updates::UpdateStats;
use crate::base::lock::lock_ignore_poison;
use crate::base::metrics::Counter;
use crate::health::clock_skew::ClockSkewDetector;
use crate::health::probe_lag::ProbeLag;
use crate::health::quality::PathQualityByFamily;
use crate::health::scheduler::{TargetResult, VerdictChange};
use crate::health::stats::HealthStats;
use crate::health::target::ProbeSpec;
use crate::health::verdict::FailureTimeline;
use crate::insight::alert::active::ActiveAlerts;
use crate::insight::alert::evaluate::DatabaseBuildDate;
use crate::insight::alert::file_faults::FileFault;
use crate::insight::alert::git_sync::GitSyncState;
use crate::insight::alert::signing::SigningFault;
use crate::insight::alert::unlocated::AnswerCounts;
use crate::io::admin::events::EventLog;
use crate::io::dnstap;
use crate::io::load::geo_data::ActiveGeoSources;
use crate::io::net::stream::ConnectionCounters;
use crate::io::net::tls_cert::CertResolver;
use crate::places::cluster::{AnswerCounterId, IpFamily};
use crate::serving::answer::auth_failures::AuthFailureTracker;
use crate::serving::answer::counter_ids::CounterRegistry;
use crate::serving::answer::counters::QueryCounters;
use crate::serving::answer::metrics::QueryTotals;
use crate::serving::answer::worker::Transport;
use crate::serving::export::secondaries::{LaggingSecondary, SecondaryMonitor};
use crate::serving::plan::Plan;
use crate::serving::snapshot::Snapshot;
use crate::steering::rerank::RankAdjustments;
use crate::steering::service::ServiceId;

/// Counts and measurements of the server.
#[derive(Debug)]
pub struct Stats {
    started: Instant,
    /// The wall clock at `started`, since 1970. It is read only once, so that reported times do not waver.
    started_at: Duration,
    /// The tallies of answering threads, which count without this lock.
    tallies: Mutex<Vec<Arc<QueryCounters>>>,
    /// The UDP sockets whose kernel drops are reported.
    sockets: Mutex<Vec<Arc<UdpSocket>>>,
    /// The engine that answers UDP.
    udp: Arc<UdpStats>,
    /// The connection counts of threads that answer plain TCP.
    streams: Mutex<Vec<Arc<ConnectionCounters>>>,
    /// The encrypted listeners, where there are any.
    encrypted: OnceLock<Encrypted>,
    /// The names under which answers are counted.
    accounts: Mutex<CounterRegistry>,
    /// The databases and geofeeds in force.
    located_by: Mutex<Arc<ActiveGeoSources>>,
    /// The age of the databases.
    databases: Mutex<Vec<DatabaseBuildDate>>,
    /// Unusable third-party files, whose last good contents stay in force.
    sources: Mutex<Vec<FileFault>>,
    /// State files that were damaged at the start.
    lost: Mutex<Vec<FileFault>>,
    /// What nodes and the files of the state directory say of this machine's clock.
    clocks: Mutex<ClockSkewDetector>,
    /// What is wrong with signed zones.
    zone_faults: Mutex<Vec<SigningFault>>,
    /// What secondaries have of each zone.
    secondaries: Mutex<SecondaryMonitor>,
    /// The secondaries that are behind.
    behind: Mutex<Vec<LaggingSecondary>>,
    /// State files that cannot be written.
    unwritten: Unwritten,
    /// The current balance of load, and the paths to clusters.
    today: Mutex<Option<Arc<Today>>>,
    /// How late probes and verdicts are.
    lag: Mutex<ProbeLag>,
    /// Metrics of health. Only the publishing task writes this field and the next one.
    health: HealthStats,
    reloads: Reloads,
    /// The state of the followed repository, if there is one.
    followed: Mutex<Option<Arc<GitSyncState>>>,
    /// The successful and the failed fetches of the repository.
    fetches: [Counter; 2],
    /// Current alerts, and counts of notifications.
    alerts: Arc<ActiveAlerts>,
    /// The latest events.
    events: Arc<EventLog>,
    /// Counts of dnstap messages. Only one thread writes this field and the next one.
    dnstap: Arc<dnstap::DnstapCounters>,
    /// Queries for the log: logged, dropped.
    logged: [Counter; 2],
    updates: UpdateStats,
    auth_failures: Arc<AuthFailureTracker>,
}
/// The balance of load and the paths to clusters, under one Plan.
#[derive(Debug)]
struct Today {
    plan: Arc<Plan>,
    bends: Arc<RankAdjustments>,
    ways: Vec<PathQualityByFamily>,
}

/// Counts of reloads.
#[derive(Debug)]
struct Reloads {
    /// Taken, refused.
    counts: [Counter; 2],
    /// Whether the last reload was refused.
    refused: AtomicBool,
    loaded: Mutex<Instant>,
}

impl Stats {
    /// The stats of a server that starts `now`: nothing is counted yet.
    pub fn new(now: Instant) -> Stats {
        Stats {
            started: now,
            started_at: Duration::ZERO,
            tallies: Mutex::default(),
            sockets: Mutex::default(),
            udp: Arc::default(),
            streams: Mutex::default(),
            encrypted: OnceLock::new(),
            accounts: Mutex::default(),
            located_by: Mutex::default(),
            databases: Mutex::default(),
            sources: Mutex::default(),
            lost: Mutex::default(),
            clocks: Mutex::new(ClockSkewDetector::new(now)),
            zone_faults: Mutex::default(),
            secondaries: Mutex::default(),
            behind: Mutex::default(),
            unwritten: Unwritten::default(),
            today: Mutex::default(),
            lag: Mutex::new(ProbeLag::new(now)),
            health: HealthStats::default(),
            reloads: Reloads {
                counts: Default::default(),
                refused: AtomicBool::new(false),
                loaded: Mutex::new(now),
            },
            followed: Mutex::default(),
            fetches: Default::default(),
            alerts: Arc::default(),
            events: Arc::default(),
            dnstap: Arc::default(),
            logged: Default::default(),
            updates: UpdateStats::default(),
            auth_failures: Arc::default(),
        }
    }

    /// What is wrong with signed zones.
    pub fn zone_faults(&self) -> Vec<SigningFault> {
        lock_ignore_poison(&self.zone_faults).clone()
    }

    /// Sets what is wrong with signed zones; what was so before keeps its time.
    pub fn find_zone_faults(&self, mut faults: Vec<SigningFault>) {
        let mut known = lock_ignore_poison(&self.zone_faults);
        for fault in &mut faults {
            let last = known.iter().find(|last| (&last.zone, last.kind) == (&fault.zone, fault.kind));
            fault.since = last.map_or(fault.since, |last| last.since);
        }
        *known = faults;
    }

    /// What secondaries have of each zone.
    pub fn secondaries(&self) -> MutexGuard<'_, SecondaryMonitor> {
        lock_ignore_poison(&self.secondaries)
    }

    /// The secondaries that are behind.
    pub fn behind_secondaries(&self) -> Vec<LaggingSecondary> {
        lock_ignore_poison(&self.behind).clone()
    }

    /// Sets the secondaries that are behind.
    pub fn find_behind(&self, behind: Vec<LaggingSecondary>) {
        *lock_ignore_poison(&self.behind) = behind;
    }

    /// How many steered answers each counter has.
    pub fn steered(&self) -> HashMap<AnswerCounterId, u64> {
        let mut counts = HashMap::new();
        for (id, _, count) in QueryTotals::new(&lock_ignore_poison(&self.tallies)).steered_counts() {
            *counts.entry(id).or_default() += count;
        }
        counts
    }

    /// The latest events.
    pub fn events(&self) -> &Arc<EventLog> {
        &self.events
    }

    /// Sets the wall clock at the start.
    pub fn dated(self, since_1970: Duration) -> Stats {
        Stats { started_at: since_1970, ..self }
    }

    /// An instant as the time since 1970.
    pub fn unix(&self, at: Instant) -> Duration {
        self.started_at + at.saturating_duration_since(self.started)
    }

    /// Current alerts, and counts of notifications.
    pub fn alerts(&self) -> &Arc<ActiveAlerts> {
        &self.alerts
    }

    /// Counts of dnstap messages.
    pub fn dnstap(&self) -> &Arc<dnstap::DnstapCounters> {
        &self.dnstap
    }

    /// The results of authenticated UPDATEs.
    pub fn updates(&self) -> &UpdateStats {
        &self.updates
    }

    /// The requests that failed authentication.
    pub fn auth_failures(&self) -> &Arc<AuthFailureTracker> {
        &self.auth_failures
    }

    /// Counts a logged query.
    pub fn logged(&self) {
        self.logged[0].increment();
    }

    /// Counts queries that were dropped for lack of room, for dnstap (each with its answer) and for the log.
    pub fn unseen(&self, [dnstap, log]: [u64; 2]) {
        self.dnstap.dropped.add(2 * dnstap);
        self.logged[1].add(log);
    }

    /// The cluster whose answers are counted under this id.
    pub fn key(&self, id: AnswerCounterId) -> Option<Arc<str>> {
        lock_ignore_poison(&self.accounts).labels(id).map(|account| account.cluster.into())
    }

    /// Prepares a Plan: its answers are counted by zone, service and cluster, and deaths are compared with its promises.
    pub fn count(&self, plan: &mut Plan) {
        lock_ignore_poison(&self.accounts).assign_counters(plan);
        self.health.set_detection_deadlines(plan.detection_deadlines());
    }

    /// Stores the databases and geofeeds in force, and the age of the databases.
    pub fn located_by(&self, sources: ActiveGeoSources, databases: Vec<DatabaseBuildDate>) {
        *lock_ignore_poison(&self.located_by) = sources.into();
        *lock_ignore_poison(&self.databases) = databases;
    }

    /// Stores the unusable third-party files of a load, and returns them with the time at which each became unusable.
    pub fn unusable(&self, mut sources: Vec<FileFault>) -> Vec<FileFault> {
        let mut last = lock_ignore_poison(&self.sources);
        for source in &mut sources {
            let earlier = last.iter().find(|earlier| earlier.file == source.file);
            source.since = earlier.map_or(source.since, |earlier| earlier.since);
        }
        last.clone_from(&sources);
        sources
    }

    /// The databases in use, with their age.
    pub fn databases(&self) -> Vec<DatabaseBuildDate> {
        lock_ignore_poison(&self.databases).clone()
    }

    /// State files that cannot be written.
    pub fn unwritten(&self) -> &Unwritten {
        &self.unwritten
    }

    /// State files that were damaged at the start, with what was lost.
    pub fn lost(&self) -> Vec<FileFault> {
        lock_ignore_poison(&self.lost).clone()
    }

    /// Adds a state file that was damaged at the start; `what` says which file, and what is lost with it.
    pub fn lose(&self, file: &str, what: &str, now: Duration) {
        lock_ignore_poison(&self.lost).push(FileFault { file: file.into(), since: now, reason: what.into() });
    }

    /// Stores the current balance of load, and the paths to clusters.
    pub fn bent(&self, plan: &Arc<Plan>, bends: &Arc<RankAdjustments>, ways: Vec<PathQualityByFamily>) {
        let today = Today { plan: Arc::clone(plan), bends: Arc::clone(bends), ways };
        *lock_ignore_poison(&self.today) = Some(Arc::new(today));
    }

    /// The paths to the clusters of a Plan, in order; empty if nothing was measured under it yet.
    pub fn ways(&self, plan: &Arc<Plan>) -> Vec<PathQualityByFamily> {
        let today = lock_ignore_poison(&self.today);
        let today = today.as_ref().filter(|today| Arc::ptr_eq(&today.plan, plan));
        today.map(|today| today.ways.clone()).unwrap_or_default()
    }

    /// The databases and geofeeds in force.
    pub fn sources(&self) -> Arc<ActiveGeoSources> {
        Arc::clone(&lock_ignore_poison(&self.located_by))
    }

    /// A tally for another answering thread.
    pub fn tally(&self, transport: Transport, family: IpFamily) -> Arc<QueryCounters> {
        let tally = Arc::new(QueryCounters::new(transport, family));
        lock_ignore_poison(&self.tallies).push(Arc::clone(&tally));
        tally
    }

    /// Where steered queries of the last minutes came from: one address of each client's network, as far as threads remember them.
    pub fn asked_of_late(&self, minutes: u16, unix_s: u64) -> Vec<IpAddr> {
        let tallies = lock_ignore_poison(&self.tallies).clone();
        tallies
            .iter()
            .flat_map(|tally| tally.recent_clients.networks_within(minutes, unix_s).map(|seen| seen.network))
            .collect()
    }

    /// Adds a UDP socket whose kernel drops are reported.
    pub fn socket(&self, socket: &Arc<UdpSocket>) {
        lock_ignore_poison(&self.sockets).push(Arc::clone(socket));
    }

    /// The engine that answers UDP.
    pub fn udp(&self) -> &Arc<UdpStats> {
        &self.udp
    }

    /// Adds the connection counts of another thread.
    pub fn streams(&self, counts: &Arc<ConnectionCounters>) {
        lock_ignore_poison(&self.streams).push(Arc::clone(counts));
    }

    /// The numbers of steered answers, and of those without a known location.
    pub fn answer_counts(&self) -> AnswerCounts {
        let tallies = lock_ignore_poison(&self.tallies);
        let [located, unlocated] =
            [0, 1].map(|at| tallies.iter().map(|tally| tally.by_location[at].count()).sum::<u64>());
        AnswerCounts { steered: located + unlocated, unlocated }
    }

    /// How many questions the cold lane refused.
    pub fn refused_by_lane(&self) -> u64 {
        lock_ignore_poison(&self.tallies).iter().map(|tally| tally.slow_path_rejections()).sum()
    }

    /// Adds the encrypted listeners.
    pub fn opened(&self, encrypted: Encrypted) {
        // A server opens them once.
        let _ = self.encrypted.set(encrypted);
    }

    /// The certificate of the encrypted listeners; `None`: they need none.
    pub fn certificate(&self) -> Option<&CertResolver> {
        self.encrypted.get()?.identity.as_deref()
    }

    /// What nodes and the files of the state directory say of this machine's clock.
    pub fn clocks(&self) -> MutexGuard<'_, ClockSkewDetector> {
        lock_ignore_poison(&self.clocks)
    }

    /// Why addresses of the encrypted listeners are closed, and since when.
    pub fn closed(&self) -> Option<&(Vec<Arc<str>>, Duration)> {
        Some(&self.encrypted.get()?.closed)
    }

    /// The addresses of the HTTPS listener.
    pub fn https(&self) -> &[SocketAddr] {
        self.encrypted.get().map_or(&[], |encrypted| &encrypted.https)
    }

    /// Takes a report of the prober, sent `at`, about the delay of its probes.
    pub fn pulse(&self, at: Instant, behind: Duration, now: Instant) {
        lock_ignore_poison(&self.lag).record_report(at, behind, now);
    }

    /// How late probes and verdicts are: the worst of the last seconds.
    pub fn behind(&self, now: Instant) -> Duration {
        lock_ignore_poison(&self.lag).max_recent_delay(now)
    }

    /// Counts an outcome.
    pub fn observed(&self, observation: &TargetResult) {
        self.health.record_result(observation);
    }

    /// Counts a verdict that changed; `now` is when the answers changed.
    pub fn turned(&self, turned: &VerdictChange, now: Instant) {
        self.health.record_verdict_change(&turned.spec, turned.to, turned.failure.as_ref(), now);
    }

    /// Counts the death of a target that leaves the answers late, since the server doubted its own network; `now` is
    /// when the answers changed.
    pub fn buried(&self, aim: &ProbeSpec, death: &FailureTimeline, now: Instant) {
        self.health.record_removal(aim, death, now);
    }

    /// Counts a reload, taken or refused.
    pub fn reloaded(&self, taken: bool, now: Instant) {
        self.reloads.counts[usize::from(!taken)].increment();
        self.reloads.refused.store(!taken, Ordering::Relaxed);
        if taken {
            *lock_ignore_poison(&self.reloads.loaded) = now;
        }
    }

    /// Stores the state of the followed repository.
    pub fn follows(&self, followed: GitSyncState) {
        *lock_ignore_poison(&self.followed) = Some(Arc::new(followed));
    }

    /// The followed repository, if any.
    pub fn followed(&self) -> Option<Arc<GitSyncState>> {
        lock_ignore_poison(&self.followed).clone()
    }

    /// Counts a fetch of the repository.
    pub fn fetched(&self, is_good: bool) {
        self.fetches[usize::from(!is_good)].increment();
    }
}

/// Services without a node up in one of their families.
fn all_down(snapshot: &Snapshot) -> BTreeSet<ServiceId> {
    let groups = snapshot.plan.groups.iter().zip(&snapshot.all_down).filter(|(_, down)| **down);
    groups.flat_map(|(group, _)| group.services.iter().copied()).collect()
}
