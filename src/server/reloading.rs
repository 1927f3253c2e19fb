//! Reloads: a thread reads the new files while the old ones serve; they come into force as a whole or not at all.
//!
//! ```text
//! Request::Reload -> a background thread reads and compiles -> Request::Loaded
//!     files with errors: the reply has them, and an alert fires
//!     good files: Event::Loaded -> the next Snapshot -> the reply
//! ```
//!
//! Good files that take many services or addresses away raise an alert, or wait for an operator: see `offering`.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::time::Instant;

use serde_json::json;
use tokio::sync::watch;

use super::alerting::{Facts, unix_now};
use super::cookies::OwnSecret;
use super::exporting::{Ledger, edit};
use super::following::Errand;
use super::keeping::Keeper;
use super::offering::{Offering, Weighed, require_room};
use super::requests::{Broken, Reload, Reply, Request, Word};
use super::shared::Shared;
use super::signing::KeyHolder;
use super::start::Loader;
use super::threads::background;
use super::upkeep::{Served, keep, trim};
use super::watching::Watched;
use crate::dns::dnssec::signer::ZoneSigner;
use crate::files::diagnostic::render;
use crate::files::diagnostic::{Diagnostic, Severity};
use crate::files::server::ServerConfig;
use crate::health::overrides::NodeSelector;
use crate::insight::alert::large_removal::LargeRemoval;
use crate::io::admin::events::EventKind;
use crate::io::load::emptied_files::FileEmptiness;
use crate::io::load::file_stamps::FileStamps;
use crate::io::load::geo_data::ActiveGeoSources;
use crate::io::load::{LoadedConfig, TrackedLoad};
use crate::server::backup::last_good;
use crate::server::stats::Stats;
use crate::serving::impact::removals::format_names_with_verb;
use crate::serving::plan::Plan;
use crate::serving::publisher::{Publisher, PublisherEvent};

/// The reply to a reload names at most this many new zones and this many removed ones, and counts the others.
const ZONES_NAMED: usize = 10;

/// Runs reloads, one at a time.
pub(super) struct Reloading {
    pub(super) shared: Shared,
    pub(super) loader: Loader,
    pub(super) cookie_secret: OwnSecret,
    /// The keys of signed zones.
    pub(super) keys: KeyHolder,
    /// The serials that secondaries have seen.
    pub(super) ledger: Arc<Ledger>,
    /// Writes a copy of the files in force, for a start that finds files with errors.
    pub(super) last_good: Arc<Keeper>,
    /// The files of each load, for the thread that looks whether they change.
    pub(super) watched: std_mpsc::Sender<Watched>,
    /// What alerts need besides the Snapshot.
    pub(super) facts: watch::Sender<Arc<Facts>>,
    /// Publishes steerdns.toml to the threads that apply its changes without a restart.
    pub(super) settings: watch::Sender<Arc<ServerConfig>>,
    /// steerdns.toml as the server started with it, to tell the operator which changes to it need a restart.
    pub(super) started: Arc<ServerConfig>,
    /// steerdns.toml in force.
    pub(super) in_force: Arc<ServerConfig>,
    /// The services and clusters that new files are compared with, to notice what they take away.
    pub(super) offering: Offering,
    /// Which of the files in force were not empty, so that a reload can reject a file that was emptied since.
    pub(super) contents: Arc<FileEmptiness>,
    pub(super) stage: Stage,
    /// Reloads that wait for the one under way.
    pub(super) queue: VecDeque<Reload>,
}

/// How far a reload is.
pub(super) enum Stage {
    /// No reload is under way.
    Idle,
    /// A thread reads the files.
    Reading,
    /// The files are good, and come into force with the next Snapshot, or once new clusters have been probed. Then the
    /// operator gets this text as the reply.
    Coming(Reply, String),
}

impl Reloading {
    /// Starts a reload, or queues it behind the one under way, which may have read files that have changed since.
    pub(super) fn request(&mut self, reload: Reload) {
        self.queue.push_back(reload);
        self.start_next();
    }

    fn start_next(&mut self) {
        while matches!(self.stage, Stage::Idle) {
            let Some(reload) = self.queue.pop_front() else { return };
            // Handed over only to a thread that has started, so that the operator gets a reply in any case.
            let (hand, handed) = std_mpsc::channel();
            match background("reload", self.body(&reload, handed)) {
                Ok(()) => {
                    let _ = hand.send(reload);
                    self.stage = Stage::Reading;
                }
                Err(error) => {
                    let what =
                        format!("the files are not reloaded: no thread can be started to read them: {error}");
                    tracing::error!("{what}");
                    let _ = reload.reply.send(Err(what));
                }
            }
        }
    }

    /// Reads and compiles the files, off the publishing task.
    fn body(&self, reload: &Reload, handed: std_mpsc::Receiver<Reload>) -> impl FnOnce() + Send + use<> {
        let (loader, requests) = (Arc::clone(&self.loader), self.shared.requests.clone());
        let (cookie_secret, keys, ledger) = (self.cookie_secret, self.keys.clone(), Arc::clone(&self.ledger));
        let last = arc_swap::Guard::into_inner(self.shared.live.load());
        let tree: Option<PathBuf> = reload.tree.clone().or_else(|| self.in_force.working_copy.clone());
        let (contents, offered) = (Arc::clone(&self.contents), Arc::clone(&self.offering.kept));
        let server = Arc::clone(&self.in_force);
        // A rollback, `--accept-losses` and `--last-good` do not wait: with them an operator has chosen the files.
        let is_to_wait = reload.word == Word::Unsaid && reload.broken == Broken::Rejected;
        move || {
            let Ok(reload) = handed.recv() else { return };
            let read = || {
                let mut weighed = Weighed::default();
                let mut reading = match reload.word {
                    Word::LastGood => last_good(&server),
                    Word::Unsaid | Word::Accepted => loader(tree.as_deref()),
                };
                if reload.broken == Broken::Rejected {
                    reading.result = reading.result.and_then(LoadedConfig::require_expectations_met);
                }
                if reload.word == Word::Unsaid {
                    reading.result = reading
                        .result
                        .and_then(|of| of.reject_emptied_files(|path| contents.has_content(path)));
                }
                reading.result = reading.result.and_then(|loaded| require_room(loaded, &last.dynamic));
                if let Ok(loaded) = &reading.result {
                    weighed = Weighed::of(&offered, &loaded.plan, || Arc::clone(&last.dynamic));
                    if is_to_wait && let Err(losses) = weighed.allowed(&offered, &server, unix_now()) {
                        reading.result = Err(losses);
                    }
                }
                if let Ok(loaded) = &mut reading.result
                    && let Err(wrong) = keys.add_to(&mut loaded.plan, Some(&last))
                {
                    reading.result = Err(wrong.into_iter().map(Diagnostic::global_error).collect());
                }
                if let Ok(loaded) = &mut reading.result {
                    cookie_secret.add_to(loaded);
                    let unseen = edit(loaded, Some(&last), &ledger);
                    let warning =
                        |what| Diagnostic { severity: Severity::Warning, ..Diagnostic::global_error(what) };
                    loaded.diagnostics.extend(unseen.into_iter().map(warning));
                }
                (reading, weighed)
            };
            // A panic of the loader is a bug; it must not keep later reloads waiting.
            let (reading, weighed) = catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| {
                let what = "reading the files failed: this is a bug";
                let loaded = Err(vec![Diagnostic::global_error(what)]);
                (TrackedLoad { result: loaded, stamps: FileStamps::default() }, Weighed::default())
            });
            let is_rejected = reading.result.is_err();
            requests.send_blocking(Request::Loaded(Box::new(reading), Box::new(weighed), reload));
            // Gives the memory of rejected files back to the system. For good files, `upkeep` does so after its work.
            if is_rejected {
                trim();
            }
        }
    }

    /// Hands good files to the publisher, or replies why it rejects the others. Returns whether they are good.
    pub(super) fn loaded(
        &mut self,
        reading: TrackedLoad,
        weighed: Weighed,
        reload: Reload,
        publisher: &mut Publisher,
    ) -> bool {
        let TrackedLoad { result: loaded, stamps: seen } = reading;
        let is_of_disk = reload.word != Word::LastGood;
        if let Ok(loaded) = &loaded {
            self.in_force = Arc::new(loaded.server.clone());
        }
        let (server, is_taken) = (Arc::clone(&self.in_force), loaded.is_ok());
        if is_of_disk {
            let _ = self.watched.send(Watched { seen: seen.clone(), is_taken, server });
        }
        if let Some(follower) = self.shared.follower.as_ref().filter(|_| reload.tree.is_none()) {
            // A commit may have been rejected because of files outside the repository, which this reload has read anew.
            follower.ask(Errand::Look);
        }
        match loaded {
            Ok(loaded) => self.accept(loaded, seen, weighed, reload, publisher),
            Err(issues) => {
                let mut facts = Facts::clone(&self.facts.borrow());
                if let Some(loss) = weighed.held {
                    facts = facts.waiting(loss);
                } else if reload.tree.is_none() && is_of_disk {
                    // `following` raises the alert for a rejected commit.
                    facts = facts.refused(&issues, unix_now());
                }
                self.facts.send_replace(Arc::new(facts));
                let _ = reload.reply.send(Err(report_rejected(&issues, &self.shared.stats)));
                self.stage = Stage::Idle;
                self.start_next();
            }
        }
        is_taken
    }

    fn accept(
        &mut self,
        mut loaded: LoadedConfig,
        seen: FileStamps,
        weighed: Weighed,
        reload: Reload,
        publisher: &mut Publisher,
    ) {
        let Reload { word, reply, .. } = reload;
        let gone = weighed.losses.services.clone();
        let removed = self.offering.settle(weighed, word, &self.in_force, unix_now());
        // Files that took much away do not replace the copy of the last good ones until an operator accepts the loss.
        let is_good = loaded.expectations.failures.is_empty() && removed.is_none() && word != Word::LastGood;
        let served = is_good.then(|| Served {
            server: Arc::clone(&self.in_force),
            seen,
            commit: loaded.plan.settings.commit.clone(),
            unusable: loaded.unusable_files.clone(),
        });
        self.contents = Arc::new(std::mem::take(&mut loaded.emptiness));
        let upkeep = loaded.cache_update.take().filter(|_| word != Word::LastGood);
        loaded.unusable_files = self.shared.stats.unusable(std::mem::take(&mut loaded.unusable_files));
        let (last, new) = (&publisher.plan().inventory, &loaded.plan.inventory);
        // The files have none of the addresses that clusters wrote.
        let is_written = |target: &NodeSelector| {
            last.clusters.iter().any(|cluster| cluster.writer.is_some() && target.matches_cluster(cluster))
        };
        let overrides = publisher.overrides().active_overrides().map(|live| &live.target);
        let overrides: Vec<Arc<str>> = overrides
            .filter(|target| {
                target.count_matching_nodes(last) > 0
                    && target.count_matching_nodes(new) == 0
                    && !is_written(target)
            })
            .map(|target| target.to_string().into())
            .collect();
        let records = publisher.dynamic_zones().describe_lost_records(publisher.plan(), &loaded.plan);
        let lost = Lost { services: &gone, records: &records, overrides: &overrides, much: removed.as_ref() };
        let words = report(&loaded, publisher.plan(), &lost, &self.started, &self.shared.stats);
        self.stage = Stage::Coming(reply, words);
        let held = (word == Word::LastGood).then(|| brought_back(&self.facts.borrow()));
        self.facts.send_replace(Arc::new(Facts { removed, held, ..Facts::of(&loaded) }));
        self.settings.send_replace(Arc::clone(&self.in_force));
        let LoadedConfig { mut plan, geo_data: geography, databases, .. } = loaded;
        let now = Instant::now();
        self.shared.stats.located_by(ActiveGeoSources::new(geography), databases);
        self.shared.stats.count(&mut plan);
        self.shared.stats.reloaded(true, now);
        publisher.handle_event(PublisherEvent::PlanLoaded(Arc::new(plan)), now);
        keep(upkeep, served, &self.last_good, self.shared.requests.clone(), Arc::clone(&self.shared.clerk));
    }

    /// Replies that the files are in force, and starts the next reload.
    pub(super) fn finish(&mut self) {
        if let Stage::Coming(reply, words) = std::mem::replace(&mut self.stage, Stage::Idle) {
            let _ = reply.send(Ok(words));
        }
        self.start_next();
    }
}

/// The last good files, of which the state directory has a copy.
fn last_good(server: &ServerConfig) -> TrackedLoad {
    let found = last_good::find(Path::new(&*server.zones.span.source.path));
    let found =
        found.and_then(|found| found.ok_or_else(|| "the state directory has no copy of good files".into()));
    let loaded =
        found.map_err(|what: String| vec![Diagnostic::global_error(what)]).and_then(|found| found.load());
    TrackedLoad { result: loaded, stamps: FileStamps::default() }
}

/// What the alert `ReloadHeld` says of the files on the disk after `steerdns reload --last-good`: the loss that they
/// caused, if one is known.
fn brought_back(facts: &Facts) -> LargeRemoval {
    let earlier = facts.removed.as_ref().or(facts.held.as_ref()).cloned();
    let what = "an operator brought back the last good files".into();
    earlier.unwrap_or_else(|| LargeRemoval {
        since: unix_now(),
        description: what,
        is_from_repository: false,
    })
}

/// What new files take away.
struct Lost<'l> {
    services: &'l [Arc<str>],
    /// Written records that clients get no more, in sentences.
    records: &'l [String],
    /// The targets of overrides that match no node any more: a drained node that has a new name is back in the answers.
    overrides: &'l [Arc<str>],
    much: Option<&'l LargeRemoval>,
}

/// Logs good files and what they change. Gives the reply to the operator.
fn report(
    loaded: &LoadedConfig,
    last: &Plan,
    lost: &Lost<'_>,
    started: &ServerConfig,
    stats: &Stats,
) -> String {
    let mut words = String::from("reloaded");
    let gone = only(last, &loaded.plan);
    for (zones, what) in [(&gone, "served no more"), (&only(&loaded.plan, last), "new")] {
        let mut named = zones[..zones.len().min(ZONES_NAMED)].join(", ");
        if zones.len() > ZONES_NAMED {
            named += &format!(" and {} more", zones.len() - ZONES_NAMED);
        }
        match zones.len() {
            0 => {}
            1 => words += &format!("; {named} is {what}"),
            _ => words += &format!("; {named} are {what}"),
        }
    }
    if !lost.services.is_empty() {
        words += &format!("; {} answered no more", format_names_with_verb(lost.services));
    }
    lost.records.iter().for_each(|what| words += &format!("; {what}"));
    let is_known =
        |signer: &ZoneSigner| last.signing.zones.iter().flatten().any(|of| of.origin == signer.origin);
    for signer in loaded.plan.signing.zones.iter().flatten().filter(|signer| !is_known(signer)) {
        let zone = &signer.origin;
        words += &format!("; {zone} is signed: `steerdns key ds {zone}` prints what its parent zone needs");
    }
    if !lost.overrides.is_empty() {
        words += &format!(
            "; {} overridden no more, since no node matches",
            format_names_with_verb(lost.overrides)
        );
    }
    let changed = started.changes_requiring_restart(&loaded.server);
    if !changed.is_empty() {
        words += &format!("; what changed of {} takes a restart", changed.join(", "));
    }
    if let Some(much) = lost.much {
        words += &format!("\n{}", much.format_warning());
    }
    let issues = [&loaded.diagnostics[..], &loaded.expectations.failures].concat();
    if !issues.is_empty() {
        words = format!(
            "{words}\n{}",
            render::render_diagnostics(&issues, render::DiagnosticFormat::Short).trim_end()
        );
    }
    if gone.is_empty()
        && lost.services.is_empty()
        && lost.records.is_empty()
        && lost.overrides.is_empty()
        && lost.much.is_none()
    {
        tracing::info!("{words}");
    } else {
        tracing::warn!("{words}");
    }
    let commit = loaded.plan.settings.commit.as_ref().map(|commit| commit.id.to_string());
    stats.events().publish(unix_now(), EventKind::Reload, &words, json!({ "commit": commit, "gone": gone }));
    words
}

/// The zones of one Plan that another lacks, in the order of the files.
fn only(plan: &Plan, other: &Plan) -> Vec<String> {
    let zones = plan.served_zones.iter().filter(|zone| !other.apexes.contains_key(&zone.origin));
    zones.map(|zone| zone.origin.to_string()).collect()
}

/// Logs why files are rejected. Gives the reply to the operator.
fn report_rejected(issues: &[Diagnostic], stats: &Stats) -> String {
    stats.reloaded(false, Instant::now());
    let issues = render::render_diagnostics(issues, render::DiagnosticFormat::Short);
    let what = format!("the reload is refused, the last good files stay in force:\n{}", issues.trim_end());
    tracing::error!("{what}");
    stats.events().publish(unix_now(), EventKind::Rejected, &what, json!({}));
    issues
}
