//! A whole server in memory: without disk, probes or clock.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::countries;
use steerdns::dns::wire::name::Name;
use steerdns::files::diagnostic::Diagnostic;
use steerdns::files::diagnostic::render::{DiagnosticFormat, render_diagnostics as shown};
use steerdns::files::read::FileSystem;
use steerdns::health::overrides::{
    ClearScope, NodeSelector, OverrideChange, RuntimeOverride, ScheduledStart,
};
use steerdns::health::partial_failure::RegularProbe;
use steerdns::health::probe_details::ProbeDetail;
use steerdns::health::scheduler::{HealthReport, ProbeScheduler, TargetResult};
use steerdns::health::target::ProbeTarget;
use steerdns::health::target_status::{StoredVerdict, TargetVerdict};
use steerdns::health::verdict::{FailureCause, ProbeResult, TimedProbeResult};
use steerdns::io::load::geo_data::GeoData;
use steerdns::io::load::{ConfigLoader, LoadedConfig};
use steerdns::places::cluster::OverrideKind;
use steerdns::serving::export::attach_zone_versions;
use steerdns::serving::plan::Plan;
use steerdns::serving::publisher::changes::StateChanges;
use steerdns::serving::publisher::{Publisher, PublisherEvent};
use steerdns::serving::snapshot::Snapshot;

/// The wall clock for serials of secondaries, in seconds since 1970.
const UNIX_S: u64 = 1_800_000_000;

/// Files by path, relative to the configuration's directory. Others are read from the repository.
#[derive(Clone, Debug, Default)]
pub struct Files(pub BTreeMap<PathBuf, String>);

impl Files {
    /// Adds or replaces a file.
    pub fn put(&mut self, path: &str, text: &str) {
        self.0.insert(plain(Path::new(path)), text.into());
    }

    /// Appends to a file.
    pub fn append(&mut self, path: &str, text: &str) {
        self.0.entry(plain(Path::new(path))).or_default().push_str(text);
    }

    /// Loads and compiles `steerdns.toml` and all files that it names; `countries.mmdb` is the small database of tests.
    pub fn load(&self) -> Result<LoadedConfig, String> {
        let file = |path: &Path| match self.0.get(&plain(path)) {
            Some(text) => Ok(text.clone().into_bytes()),
            None if path.ends_with(countries::NAME) => Ok(countries::database()),
            None => std::fs::read(repository().join(plain(path))),
        };
        let disk = FileSystem { read_file: &file, list_dir: &|of| self.names(of) };
        let loaded = ConfigLoader::from_file_system(disk, Path::new("steerdns.toml")).load();
        loaded.map_err(|issues: Vec<Diagnostic>| shown(&issues, DiagnosticFormat::Short))
    }

    /// A directory is in memory if any of its files is.
    fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        let directory = plain(directory);
        let own = self.0.keys().filter(|path| path.parent() == Some(&directory));
        let own: Vec<String> =
            own.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect();
        if !own.is_empty() {
            return Ok(own);
        }
        let entries = std::fs::read_dir(repository().join(directory))?;
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Removes `.` and `..` from a path.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => {
                plain.pop();
            }
            Component::CurDir => {}
            other => plain.push(other),
        }
    }
    plain
}

/// A server without sockets, probes and clock.
#[derive(Debug)]
pub struct World {
    /// The Snapshot in force.
    pub snapshot: Snapshot,
    /// The current time.
    pub now: Instant,
    /// Events since the test last took them.
    pub news: Vec<StateChanges>,
    /// The geography of the last load.
    pub geography: GeoData,
    /// Reports to the publisher since the test last took them.
    pub told: Vec<HealthReport>,
    /// The last loaded Plan, which may not be in force yet.
    read: Arc<Plan>,
    publisher: Publisher,
    /// The targets' state machines. Their probes never end: tests supply the outcomes.
    rounds: ProbeScheduler,
    began: Instant,
}

impl World {
    /// Starts with these files; all targets are unknown.
    pub fn start(files: &Files) -> Result<World, String> {
        let LoadedConfig { plan, geo_data: geography, .. } = files.load()?;
        let plan = attach_zone_versions(plan, &|_| None, &|_| None, Instant::now(), UNIX_S);
        Ok(World { geography, ..World::of(Arc::new(plan)) })
    }

    /// Starts with a Plan.
    pub fn of(plan: Arc<Plan>) -> World {
        World::remembering(plan, &[])
    }

    /// The next life of this server, which was away for so long.
    pub fn restarted(&self, away: Duration) -> World {
        World::remembering(Arc::clone(&self.read), &self.publisher.health_table().to_stored(self.now + away))
    }

    /// Starts with a Plan and the verdicts of an earlier life.
    fn remembering(plan: Arc<Plan>, kept: &[StoredVerdict]) -> World {
        let now = Instant::now();
        let publisher = Publisher::new(Arc::clone(&plan), kept, now);
        let (news, geography) = (Vec::new(), GeoData::default());
        let (snapshot, rounds) = (Snapshot::default(), ProbeScheduler::new(now));
        let told = Vec::new();
        let mut world =
            World { snapshot, now, news, geography, told, read: plan, publisher, rounds, began: now };
        world.publish();
        world
    }

    /// Loads other files, as SIGHUP does.
    pub fn reload(&mut self, files: &Files) -> Result<(), String> {
        let LoadedConfig { plan, geo_data: geography, .. } = files.load()?;
        let last = |origin: &Name| {
            let zone = *self.snapshot.plan.apexes.get(origin)?;
            self.snapshot.zone_version(zone).cloned()
        };
        let plan = attach_zone_versions(plan, &last, &|_| None, self.now, UNIX_S);
        self.geography = geography;
        self.handle(PublisherEvent::PlanLoaded(Arc::new(plan)));
        // Targets of a Plan that is not in force yet are probed, too.
        self.rounds.set_targets(&self.publisher.build_probe_list(), self.now, &mut Vec::new());
        Ok(())
    }

    /// The publisher, for what it foresees.
    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// The time since the start.
    pub fn age(&self) -> Duration {
        self.now - self.began
    }

    /// Lets time pass.
    pub fn after(&mut self, time: Duration) {
        self.now += time;
        self.report();
        self.handle(PublisherEvent::Tick);
    }

    /// Gives or clears an override.
    pub fn order(&mut self, word: &str, target: &str, length: Option<Duration>) -> Result<(), String> {
        self.order_in(word, target, None, length)
    }

    /// Gives an override that begins after `wait`.
    pub fn order_in(
        &mut self,
        word: &str,
        target: &str,
        wait: Option<Duration>,
        length: Option<Duration>,
    ) -> Result<(), String> {
        let target = NodeSelector::parse(target)?;
        let word = match word {
            "drain" => OverrideKind::Drain,
            "hold-down" => OverrideKind::Down,
            "hold-up" => OverrideKind::Up,
            "clear" => {
                self.handle(PublisherEvent::Override(OverrideChange::Clear(target, ClearScope::All)));
                return Ok(());
            }
            other => return Err(format!("`{other}` is no override")),
        };
        let (why, who, since) = ("a scenario".into(), "nobody".into(), self.now);
        let begins = wait.map(|wait| {
            let shown = Duration::from_secs(UNIX_S) + self.age();
            ScheduledStart::new((shown + wait).as_millis().try_into().unwrap(), shown, since)
        });
        let until = length.map(|length| since + wait.unwrap_or_default() + length);
        self.handle(PublisherEvent::Override(OverrideChange::Set(RuntimeOverride {
            target,
            kind: word,
            reason: why,
            operator: who,
            since,
            scheduled_start: begins,
            until,
            stamp: None,
        })));
        Ok(())
    }

    /// Lets all canaries answer or fail.
    pub fn canaries(&mut self, answer: bool) {
        for target in self.snapshot.plan.isolation.canary_targets() {
            for _ in 0..target.spec.check.fall {
                if answer { self.succeed(&target) } else { self.fail(&target) }
            }
        }
        self.report();
    }

    /// Passes an event to the publisher, and publishes.
    pub fn handle(&mut self, event: PublisherEvent) {
        if let PublisherEvent::PlanLoaded(plan) = &event {
            self.read = Arc::clone(plan);
        }
        self.publisher.handle_event(event, self.now);
        self.publish();
    }

    fn publish(&mut self) {
        let (snapshot, news) = self.publisher.publish(self.now);
        self.snapshot = snapshot.unwrap_or_else(|| self.snapshot.clone());
        if news.plan_activated || news.probe_list_changed || !news.overrides.is_empty() {
            self.rounds.set_targets(&self.publisher.build_probe_list(), self.now, &mut Vec::new());
        }
        self.news.push(news);
    }

    /// Reports the state of targets to the publisher.
    fn report(&mut self) {
        if let Some(report) = self.rounds.take_report(self.now) {
            self.told.push(report.clone());
            self.handle(PublisherEvent::HealthReport(report));
        }
    }

    /// The targets that a text selects: `sin`, `sin/sin-1`, `sin/sin-1/192.0.2.11`, `all`; under one check or all.
    pub fn targets(&self, whose: &str, check: Option<&str>) -> Vec<ProbeTarget> {
        let mut words = whose.split('/');
        let (cluster, node, address) = (words.next().unwrap(), words.next(), words.next());
        let of = self.read.targets.iter().filter(|target| {
            let key = &target.spec.key;
            (cluster == "all" || *key.cluster == *cluster)
                && node.is_none_or(|node| *key.node == *node)
                && address.is_none_or(|address| key.address.to_string() == address)
                && check.is_none_or(|check| *key.check == *check)
        });
        of.cloned().collect()
    }

    /// Supplies an outcome for `target`; a doubt would be decided at `decided_by`.
    pub fn observe(&mut self, target: &ProbeTarget, outcome: ProbeResult, decided_by: Instant) {
        let started = self.now.checked_sub(Duration::from_millis(10)).unwrap_or(self.now);
        let seen =
            TimedProbeResult { result: outcome, started, timestamp: self.now, decision_deadline: decided_by };
        self.observed(&TargetResult { spec: target.spec.clone(), timed: seen });
    }

    /// Supplies the same outcome for many targets, and reports once.
    pub fn observe_all(&mut self, targets: &[ProbeTarget], outcome: &ProbeResult) {
        for target in targets {
            let (started, at, decided_by) = (self.now, self.now, self.now + Duration::from_secs(3));
            let seen = TimedProbeResult {
                result: outcome.clone(),
                started,
                timestamp: at,
                decision_deadline: decided_by,
            };
            self.rounds
                .replay_result(&TargetResult { spec: target.spec.clone(), timed: seen }, &mut Vec::new());
        }
        self.report();
    }

    /// Supplies an outcome.
    pub fn observed(&mut self, observation: &TargetResult) {
        self.rounds.replay_result(observation, &mut Vec::new());
        self.report();
    }

    /// Supplies a detail that a probe of `target` learned.
    pub fn noted(&mut self, target: &ProbeTarget, note: ProbeDetail) {
        self.handle(PublisherEvent::ProbeDetail(target.spec.clone(), note));
    }

    /// Brings a target up by successes.
    pub fn up(&mut self, target: &ProbeTarget) {
        for _ in 0..target.spec.check.rise {
            self.succeed(target);
        }
    }

    /// Brings a target down by failures.
    pub fn down(&mut self, target: &ProbeTarget) {
        for _ in 0..target.spec.check.fall {
            self.fail(target);
        }
    }

    /// One success.
    pub fn succeed(&mut self, target: &ProbeTarget) {
        self.observe(target, ProbeResult::Succeeded(Duration::from_millis(10)), self.now);
    }

    /// One failure; a doubt would be decided 3 s later.
    pub fn fail(&mut self, target: &ProbeTarget) {
        let cause = FailureCause { layer: "connect", message: "refused".into() };
        self.observe(target, ProbeResult::Failed(cause), self.now + Duration::from_secs(3));
    }

    /// A late probe: the target is suspect for so long.
    pub fn suspect(&mut self, target: &ProbeTarget, decided_within: Duration) {
        self.observe(target, ProbeResult::Late, self.now + decided_within);
    }

    /// Lets a target fail so many of every four regular probes for a minute, one a second, while re-probes succeed.
    pub fn fail_partly(&mut self, target: &ProbeTarget, of_four: u32) {
        let aim = target.spec.clone();
        let mut tracker = self.rounds.tracker(&aim).expect("it is probed").clone();
        let cause = FailureCause { layer: "status", message: "503".into() };
        let (failed, succeeded) =
            (ProbeResult::Failed(cause), ProbeResult::Succeeded(Duration::from_millis(10)));
        for second in 0..60 {
            let is_lapse = second % 4 < of_four;
            let started = self.now + Duration::from_secs(second.into());
            let outcomes = if is_lapse { vec![&failed, &succeeded] } else { vec![&succeeded] };
            for (outcome, ended) in outcomes.into_iter().zip([10, 20].map(Duration::from_millis)) {
                let ended = started + ended;
                if !is_lapse || outcome == &failed {
                    let allowed = Duration::from_secs(1);
                    tracker.record_regular_probe(
                        RegularProbe { started, ended, timeout: allowed, result: outcome },
                        &aim.check,
                    );
                }
                let seen = TimedProbeResult {
                    result: outcome.clone(),
                    started,
                    timestamp: ended,
                    decision_deadline: ended,
                };
                tracker.apply_result(&seen, &aim.check);
            }
        }
        self.now += Duration::from_secs(60);
        let known = vec![(aim, TargetVerdict::from_tracker(tracker))];
        self.handle(PublisherEvent::HealthReport(HealthReport {
            statuses: known,
            ..HealthReport::default()
        }));
    }

    /// Brings all targets up.
    pub fn all_up(&mut self) {
        for target in self.targets("all", None) {
            self.up(&target);
        }
    }
}
