//! Simulates a complete server in memory and in virtual time, without sockets or real probes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{countries, geo_databases};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::diagnostic::render::{DiagnosticFormat, render_diagnostics};
use steerdns_config::read::FileSystem;
use steerdns_core::authority::export::attach_zone_versions;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::changes::StateChanges;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::Snapshot;
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::health::overrides::{
    ClearScope, NodeSelector, OverrideChange, RuntimeOverride, ScheduledStart,
};
use steerdns_core::health::partial_failure::RegularProbe;
use steerdns_core::health::probe_details::ProbeDetail;
use steerdns_core::health::scheduler::{HealthReport, ProbeScheduler, TargetResult};
use steerdns_core::health::target::ProbeTarget;
use steerdns_core::health::target_status::{StoredVerdict, TargetVerdict};
use steerdns_core::health::verdict::{FailureCause, ProbeResult, TimedProbeResult};
use steerdns_core::topology::cluster::OverrideKind;
use steerdns_core::topology::membership::Memberships;
use steerdns_io::load::geo_data::GeoData;
use steerdns_io::load::{ConfigLoader, LoadedConfig};

/// The fixed wall-clock time, from which zone serials for secondaries are derived.
const UNIX_TIME_SECS: u64 = 1_800_000_000;

/// In-memory files by path, relative to the configuration directory. Other files are read from the
/// repository.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles(pub BTreeMap<PathBuf, String>);

impl MemoryFiles {
    /// Returns the example configuration without its roles, so that both services share all nodes and one ranking.
    pub fn example_without_roles() -> MemoryFiles {
        let mut files = MemoryFiles::default();
        for name in ["clusters.toml", "live.example.com.toml", "live.example.com.zone"] {
            let path = format!("zones/{name}");
            let text = std::fs::read_to_string(repository_root().join(&path)).unwrap();
            let text = text.replace(", roles = [\"edge\"]", "");
            let kept: String = text.split_inclusive('\n').filter(|line| !line.starts_with("role")).collect();
            files.insert(&path, &kept);
        }
        files
    }

    /// Adds or replaces a file.
    pub fn insert(&mut self, path: &str, text: &str) {
        self.0.insert(normalize_path(Path::new(path)), text.into());
    }

    /// Appends to a file.
    pub fn append(&mut self, path: &str, text: &str) {
        self.0.entry(normalize_path(Path::new(path))).or_default().push_str(text);
    }

    /// Loads and compiles `steerdns.toml` and every file that it references. `countries.mmdb` is the small
    /// test database, `nowhere.mmdb` locates no client, and [`geo_databases::build_file`] supplies others.
    /// With `[git]`, the files are also the working copy. The error lists the diagnostics.
    pub fn load(&self) -> Result<LoadedConfig, String> {
        let read_file = |path: &Path| match self.0.get(&normalize_path(path)) {
            Some(text) => Ok(text.clone().into_bytes()),
            None if path.ends_with(countries::DATABASE_FILE) => Ok(countries::build_database()),
            None if path.ends_with("nowhere.mmdb") => Ok(countries::build_nowhere_database()),
            None => {
                match geo_databases::build_file(&path.file_name().unwrap_or_default().to_string_lossy()) {
                    Some(database) => Ok(database),
                    None => std::fs::read(repository_root().join(normalize_path(path))),
                }
            }
        };
        let file_system =
            FileSystem { read_file: &read_file, list_dir: &|directory| self.list_dir(directory) };
        let loaded = ConfigLoader {
            find_active_copy: &|_| Some(PathBuf::new()),
            ..ConfigLoader::from_file_system(file_system, Path::new("steerdns.toml"))
        }
        .load();
        loaded
            .map_err(|diagnostics: Vec<Diagnostic>| render_diagnostics(&diagnostics, DiagnosticFormat::Short))
    }

    /// Lists the file names in a directory: the in-memory ones if there are any, otherwise those in the
    /// repository.
    fn list_dir(&self, directory: &Path) -> io::Result<Vec<String>> {
        let directory = normalize_path(directory);
        let in_memory = self.0.keys().filter(|path| path.parent() == Some(&directory));
        let in_memory: Vec<String> =
            in_memory.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect();
        if !in_memory.is_empty() {
            return Ok(in_memory);
        }
        let entries = std::fs::read_dir(repository_root().join(directory))?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Removes `.` and `..` from a path.
fn normalize_path(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => {
                normalized.pop();
            }
            Component::CurDir => {}
            other => normalized.push(other),
        }
    }
    normalized
}

/// A server in virtual time, whose probe results are supplied by the test.
#[derive(Debug)]
pub struct SimServer {
    /// The current snapshot.
    pub snapshot: Snapshot,
    /// The current virtual time.
    pub now: Instant,
    /// The state changes published since the test last took them.
    pub changes: Vec<StateChanges>,
    /// The GeoIP data of the last load.
    pub geography: GeoData,
    /// The health reports sent to the publisher since the test last took them.
    pub reports: Vec<HealthReport>,
    /// The most recently loaded plan, which may not be active yet.
    latest_plan: Arc<Plan>,
    publisher: Publisher,
    /// The targets' state machines. Their probes never complete; tests supply the results.
    scheduler: ProbeScheduler,
    start_time: Instant,
}

impl SimServer {
    /// Starts a server with this configuration. The health of all targets is unknown.
    pub fn start(files: &MemoryFiles) -> Result<SimServer, String> {
        let LoadedConfig { plan, geo_data: geography, .. } = files.load()?;
        let plan = attach_zone_versions(plan, &|_| None, &|_| None, Instant::now(), UNIX_TIME_SECS);
        Ok(SimServer { geography, ..SimServer::from_plan(Arc::new(plan)) })
    }

    /// Starts a server with a compiled plan.
    pub fn from_plan(plan: Arc<Plan>) -> SimServer {
        SimServer::with_stored_state(plan, Memberships::new(), &[])
    }

    /// Returns a new server that starts from this one's saved health state, after being stopped for
    /// `downtime`.
    pub fn restart_after(&self, downtime: Duration) -> SimServer {
        self.restart_with_verdicts(&self.publisher.health_table().to_stored(self.now + downtime))
    }

    pub fn restart_with_verdicts(&self, stored: &[StoredVerdict]) -> SimServer {
        SimServer::with_stored_state(
            Arc::clone(&self.latest_plan),
            self.publisher.memberships().clone(),
            stored,
        )
    }

    /// Restores the overrides that `earlier` has saved, as a start does.
    pub fn restore_overrides_from(&mut self, earlier: &SimServer) {
        self.publisher.restore_overrides(
            earlier.publisher.overrides().to_stored(earlier.now),
            None,
            self.now,
        );
        self.publish();
    }

    /// Like [`SimServer::restore_overrides_from`], for a start that also finds the configuration of `earlier`.
    pub fn continue_from(&mut self, earlier: &SimServer) {
        let saved = earlier.publisher.overrides().to_stored(earlier.now);
        self.publisher.restore_overrides(saved, Some(Plan::clone(&earlier.latest_plan)), self.now);
        self.publish();
    }

    /// Starts a server with a plan, and the inventory nodes and verdicts that a previous run stored.
    fn with_stored_state(plan: Arc<Plan>, memberships: Memberships, stored: &[StoredVerdict]) -> SimServer {
        let now = Instant::now();
        let publisher =
            Publisher::with_stored_state(&plan, &RecordJournal::default(), memberships, stored, now);
        let (changes, geography) = (Vec::new(), GeoData::default());
        let (snapshot, scheduler) = (Snapshot::default(), ProbeScheduler::new(now));
        let reports = Vec::new();
        let mut sim = SimServer {
            snapshot,
            now,
            changes,
            geography,
            reports,
            latest_plan: plan,
            publisher,
            scheduler,
            start_time: now,
        };
        sim.publish();
        sim
    }

    /// Reloads with this configuration, as on SIGHUP.
    pub fn reload(&mut self, files: &MemoryFiles) -> Result<(), String> {
        let LoadedConfig { plan, geo_data: geography, .. } = files.load()?;
        let previous_version = |origin: &Name| {
            let zone = *self.snapshot.plan.apexes.get(origin)?;
            self.snapshot.zone_version(zone).cloned()
        };
        let plan = attach_zone_versions(plan, &previous_version, &|_| None, self.now, UNIX_TIME_SECS);
        self.geography = geography;
        self.load_plan(Arc::new(plan));
        Ok(())
    }

    /// Reloads with a compiled plan.
    pub fn load_plan(&mut self, plan: Arc<Plan>) {
        self.handle_event(PublisherEvent::PlanLoaded(plan));
        // The targets of a plan that is not active yet are also probed.
        self.scheduler.set_targets(&self.publisher.build_probe_list(), self.now, &mut Vec::new());
    }

    /// Returns the publisher, for tests of its predictions.
    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// Returns the virtual time since the server started.
    pub fn uptime(&self) -> Duration {
        self.now - self.start_time
    }

    /// Advances virtual time, and publishes any resulting changes.
    pub fn advance(&mut self, duration: Duration) {
        self.now += duration;
        self.report_health();
        self.handle_event(PublisherEvent::Tick);
    }

    /// Sets or clears an override on the nodes that `target` selects. `action` is `drain`, `hold-down`,
    /// `hold-up` or `clear`. Without a `lifetime`, the override never expires.
    pub fn apply_override(
        &mut self,
        action: &str,
        target: &str,
        lifetime: Option<Duration>,
    ) -> Result<(), String> {
        self.schedule_override(action, target, None, lifetime)
    }

    /// Sets or clears an override like [`SimServer::apply_override`], but a new override starts after
    /// `delay`.
    pub fn schedule_override(
        &mut self,
        action: &str,
        target: &str,
        delay: Option<Duration>,
        lifetime: Option<Duration>,
    ) -> Result<(), String> {
        let target = NodeSelector::parse(target)?;
        let kind = match action {
            "drain" => OverrideKind::Drain,
            "hold-down" => OverrideKind::Down,
            "hold-up" => OverrideKind::Up,
            "clear" => {
                self.handle_event(PublisherEvent::Override(OverrideChange::Clear(target, ClearScope::All)));
                return Ok(());
            }
            other => return Err(format!("unknown override `{other}`")),
        };
        let (reason, author, since) = ("a scenario".into(), "nobody".into(), self.now);
        let start = delay.map(|delay| {
            let unix_time = Duration::from_secs(UNIX_TIME_SECS) + self.uptime();
            ScheduledStart::new((unix_time + delay).as_millis().try_into().unwrap(), unix_time, since)
        });
        let until = lifetime.map(|lifetime| since + delay.unwrap_or_default() + lifetime);
        self.handle_event(PublisherEvent::Override(OverrideChange::Set(RuntimeOverride {
            target,
            addresses: Vec::new(),
            coverage: Default::default(),
            kind,
            reason,
            operator: author,
            since,
            scheduled_start: start,
            until,
            stamp: None,
        })));
        Ok(())
    }

    /// Makes all canaries succeed or fail `fall` probes in a row.
    pub fn set_canaries_up(&mut self, is_up: bool) {
        for target in self.snapshot.plan.isolation.canary_targets() {
            for _ in 0..target.spec.check.fall {
                if is_up { self.record_success(&target) } else { self.record_failure(&target) }
            }
        }
        self.report_health();
    }

    /// Passes an event to the publisher, and publishes the result.
    pub fn handle_event(&mut self, event: PublisherEvent) {
        if let PublisherEvent::PlanLoaded(plan) = &event {
            self.latest_plan = Arc::clone(plan);
        }
        self.publisher.handle_event(event, self.now);
        self.publish();
    }

    /// Publishes a new snapshot if anything changed, and updates the list of probed targets.
    fn publish(&mut self) {
        let (snapshot, changes) = self.publisher.publish(self.now);
        self.snapshot = snapshot.unwrap_or_else(|| self.snapshot.clone());
        if changes.plan_activated || changes.probe_list_changed || !changes.overrides.is_empty() {
            self.scheduler.set_targets(&self.publisher.build_probe_list(), self.now, &mut Vec::new());
        }
        self.changes.push(changes);
    }

    /// Reports pending health changes to the publisher.
    fn report_health(&mut self) {
        if let Some(report) = self.scheduler.take_report(self.now) {
            self.reports.push(report.clone());
            self.handle_event(PublisherEvent::HealthReport(report));
        }
    }

    /// Returns the targets that match `selector` (`sin`, `sin/sin-1`, `sin/sin-1/192.0.2.11` or `all`),
    /// limited to one check if given.
    pub fn select_targets(&self, selector: &str, check: Option<&str>) -> Vec<ProbeTarget> {
        let mut parts = selector.split('/');
        let (cluster, node, address) = (parts.next().unwrap(), parts.next(), parts.next());
        let matching = self.latest_plan.targets.iter().filter(|target| {
            let key = &target.spec.key;
            (cluster == "all" || *key.cluster == *cluster)
                && node.is_none_or(|node| *key.node == *node)
                && address.is_none_or(|address| key.address.to_string() == address)
                && check.is_none_or(|check| *key.check == *check)
        });
        matching.cloned().collect()
    }

    /// Records a probe result for `target`. If the target becomes suspect, its status is due by `decided_by`.
    pub fn record_result(&mut self, target: &ProbeTarget, result: ProbeResult, decided_by: Instant) {
        let started = self.now.checked_sub(Duration::from_millis(10)).unwrap_or(self.now);
        let timed = TimedProbeResult { result, started, timestamp: self.now, decision_deadline: decided_by };
        self.record_observation(&TargetResult { spec: target.spec.clone(), timed });
    }

    /// Records the same probe result for many targets, and reports them together.
    pub fn record_result_for_all(&mut self, targets: &[ProbeTarget], result: &ProbeResult) {
        for target in targets {
            let (started, ended, decided_by) = (self.now, self.now, self.now + Duration::from_secs(3));
            let timed = TimedProbeResult {
                result: result.clone(),
                started,
                timestamp: ended,
                decision_deadline: decided_by,
            };
            self.scheduler.replay_result(&TargetResult { spec: target.spec.clone(), timed }, &mut Vec::new());
        }
        self.report_health();
    }

    /// Records a probe result with explicit timing, and reports it to the publisher.
    pub fn record_observation(&mut self, observation: &TargetResult) {
        self.scheduler.replay_result(observation, &mut Vec::new());
        self.report_health();
    }

    /// Records a detail that a probe of `target` found.
    pub fn record_detail(&mut self, target: &ProbeTarget, detail: ProbeDetail) {
        self.handle_event(PublisherEvent::ProbeDetail(target.spec.clone(), detail));
    }

    /// Brings a target up with `rise` successful probes.
    pub fn bring_up(&mut self, target: &ProbeTarget) {
        for _ in 0..target.spec.check.rise {
            self.record_success(target);
        }
    }

    /// Brings a target down with `fall` failed probes.
    pub fn bring_down(&mut self, target: &ProbeTarget) {
        for _ in 0..target.spec.check.fall {
            self.record_failure(target);
        }
    }

    /// Records one successful probe.
    pub fn record_success(&mut self, target: &ProbeTarget) {
        self.record_result(target, ProbeResult::Succeeded(Duration::from_millis(10)), self.now);
    }

    /// Records one failed probe. If the target becomes suspect, its status is due in 3 s.
    pub fn record_failure(&mut self, target: &ProbeTarget) {
        let cause = FailureCause::refused("connect");
        self.record_result(target, ProbeResult::Failed(cause), self.now + Duration::from_secs(3));
    }

    /// Records a late probe, which makes the target suspect for `decided_within`.
    pub fn record_late_probe(&mut self, target: &ProbeTarget, decided_within: Duration) {
        self.record_result(target, ProbeResult::Late, self.now + decided_within);
    }

    /// Simulates a minute of one probe per second, in which `failures_in_four` of every four scheduled probes
    /// fail and all retries succeed.
    pub fn simulate_partial_failure(&mut self, target: &ProbeTarget, failures_in_four: u32) {
        let spec = target.spec.clone();
        let mut tracker = self.scheduler.tracker(&spec).expect("the target is probed").clone();
        let cause = FailureCause::http_status(503, "503");
        let (failed, succeeded) =
            (ProbeResult::Failed(cause), ProbeResult::Succeeded(Duration::from_millis(10)));
        for second in 0..60 {
            let is_failure = second % 4 < failures_in_four;
            let started = self.now + Duration::from_secs(second.into());
            let results = if is_failure { vec![&failed, &succeeded] } else { vec![&succeeded] };
            for (result, ended) in results.into_iter().zip([10, 20].map(Duration::from_millis)) {
                let ended = started + ended;
                if !is_failure || result == &failed {
                    let allowed = Duration::from_secs(1);
                    tracker.record_regular_probe(
                        RegularProbe { started, ended, timeout: allowed, typical_duration: None, result },
                        &spec.check,
                    );
                }
                let timed = TimedProbeResult {
                    result: result.clone(),
                    started,
                    timestamp: ended,
                    decision_deadline: ended,
                };
                tracker.apply_result(&timed, &spec.check);
            }
        }
        self.now += Duration::from_secs(60);
        let known = vec![(spec, TargetVerdict::from_tracker(tracker))];
        self.handle_event(PublisherEvent::HealthReport(HealthReport {
            statuses: known,
            ..HealthReport::default()
        }));
    }

    /// Brings all targets up.
    pub fn bring_all_up(&mut self) {
        for target in self.select_targets("all", None) {
            self.bring_up(&target);
        }
    }
}

/// Brings up all probe targets that `selector` matches.
pub fn mark_up(sim: &mut SimServer, selector: &str) {
    sim.select_targets(selector, None).iter().for_each(|target| sim.bring_up(target));
}

/// Brings down all probe targets that `selector` matches.
pub fn mark_down(sim: &mut SimServer, selector: &str) {
    sim.select_targets(selector, None).iter().for_each(|target| sim.bring_down(target));
}
