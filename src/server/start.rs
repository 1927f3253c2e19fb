//! Starts a server: sockets, threads and tasks, in order.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::VecDeque;
use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::alerting::{Facts, show_told, unix_now, watch_over};
use super::balancing;
use super::clerk::Clerk;
use super::cold_lane;
use super::cookies::OwnSecret;
use super::dating;
use super::desks::{Behind, admin, control_socket};
use super::drilling::Drilling;
use super::exporting::{self, Ledger, Noticing, edit};
use super::first::First;
use super::fleet::{self, Joined};
use super::following::{Asking, Follower};
use super::front::{Answerers, Door, Front};
use super::handle::Handle;
use super::history::Historian;
use super::history::recording::Recording;
use super::keeping::Keeper;
use super::listening::Listening;
use super::lost::lose_overrides;
use super::mapping::Mapper;
use super::offering::{Offering, Weighed};
use super::probing::Probing;
use super::process::raise_open_files;
use super::publishing::Publishing;
use super::reloading::{Reloading, Stage};
use super::requests::{Requests, Word};
use super::running::Server;
use super::secondaries;
use super::shared::Shared;
use super::signing::{self, KeyHolder};
use super::signing_ahead;
use super::threads::{alone, background, idle, named, runtime};
use super::upkeep::{Served, keep};
#[cfg(unix)]
use super::user::{drop_root, tell_of_open_doors};
use super::watching::{self, Watched};
use super::writing::Writing;
use super::writing::catching_up;
use super::writing::scribe::Scribe;
use super::writing::store::Store;
use super::xdp::drop_capabilities;
use crate::base::lock::lock_ignore_poison;
use crate::dns::dynamic::journal::RecordJournal;
use crate::files::diagnostic::render;
use crate::files::diagnostic::{Diagnostic, Severity};
use crate::files::server::ServerConfig;
use crate::health::clock_step::WallClock;
use crate::insight::alert::large_removal::LargeRemoval;
use crate::io::admin::events::EventKind;
use crate::io::clock::duration_to_millis;
use crate::io::load::geo_data::ActiveGeoSources;
use crate::io::load::{LoadedConfig, TrackedLoad};
use crate::io::net::panics;
use crate::io::state::{self, CorruptStateFile, OVERRIDES_FILE};
use crate::server::stats::Stats;
use crate::serving::plan::Plan;
use crate::serving::publisher::{Publisher, PublisherEvent};
use crate::serving::snapshot::SnapshotCell;
use crate::serving::update::acme_journal;

/// Reads all files; those of a repository from the given working copy,
/// else from the one in force. `demo` has a loader of its own.
pub type Loader = Arc<dyn Fn(Option<&Path>) -> TrackedLoad + Send + Sync>;

/// Why the server did not start: a sentence.
#[derive(Debug)]
pub struct NotStarted(pub String);

impl fmt::Display for NotStarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Binds the sockets, and serves `first`; `loader` reads the files of each reload.
pub fn start(first: First, loader: &Loader) -> Result<Server, NotStarted> {
    start_behind(None, first, loader)
}

/// Starts a server like [`start`], but takes over the sockets and answering threads of a [`Front`], if one was opened.
pub fn start_behind(front: Option<Front>, first: First, loader: &Loader) -> Result<Server, NotStarted> {
    let First { mut loaded, seen, refused, held } = first;
    let is_as_expected = warn(&loaded);
    let sources = ActiveGeoSources::new(std::mem::take(&mut loaded.geo_data));
    raise_open_files(&loaded.server);
    panics::install_panic_hook();
    let (live, stats, door) = match front.and_then(|front| front.fit_for(&loaded.server)) {
        Some(Front { live, stats, answerers, .. }) => (live, stats, Door::Open(Box::new(answerers))),
        None => {
            let stats = Stats::new(Instant::now()).dated(unix_now());
            (Arc::default(), Arc::new(stats), Door::Bound(Listening::bind(&loaded.server)?))
        }
    };
    #[cfg(unix)]
    drop_root(&loaded.server, &seen)?;
    drop_capabilities(&loaded.server, &loaded.plan);
    let (keeper, last_good) = open_state(&loaded.server.state, &stats);
    let (keys, ledger, cookie_secret) = complete(&mut loaded, &keeper, &stats);
    let (offering, facts) = offered(&loaded, held, &refused, &keeper);
    // Files that take much away must not replace the copy of the last good files.
    let is_whole = facts.removed.is_none();
    let LoadedConfig {
        server,
        mut plan,
        cache_update: upkeep,
        databases,
        unusable_files: unusable,
        emptiness: contents,
        ..
    } = loaded;
    stats.count(&mut plan);
    stats.located_by(sources, databases);
    stats.unusable(unusable.clone());
    let server = Arc::new(server);
    let fleet_name = server.fleet.as_ref().map(|fleet| &*fleet.value.name);
    let store = Store::open(&server.state, fleet_name, &stats);
    let (mut publisher, wall_clock) = restored(plan, &lock_ignore_poison(&store.journal), &server, &stats);
    let now = Instant::now();
    let (snapshot, news) = publisher.publish(now);
    live.replace(Arc::new(snapshot.unwrap_or_default()));
    let historian = Historian::new(&stats);
    announce(&live, &stats, refused.is_empty());

    let (control, probes) = (runtime("control")?, runtime("probes")?);
    let (ending, ended) = watch::channel(false);
    let (requests, received) = Requests::channel();
    let clerk = Arc::new(Clerk::new(server.state.clone(), Arc::clone(&keeper), Arc::clone(&historian)));
    let follower = Follower::new(&server, requests.clone(), &stats, &keeper, &clerk);
    let (follower, followed) = follow(follower)?;
    let (state, senses) = (server.state.clone(), balancing::remembered(&server.state, publisher.plan(), now));
    let scribe = Scribe::start(&control, store, &live, &requests, &clerk);
    let shared =
        Shared { live, stats, senses, requests, clerk, scribe, historian, follower, state, keeper, ended };
    let Shared { live, stats, requests, clerk, state, ended, .. } = &shared;
    let fleet = Joined::default();
    let writing = Writing::new(&shared, fleet.clone());
    let handle = Handle { shared: shared.clone(), fleet, writing: writing.clone() };
    let mapper = Arc::new(Mapper::new(live, stats));
    control.spawn(Arc::clone(&mapper).forget());
    let addresses = door.addresses().to_vec();
    let desk = Behind { shared: shared.clone(), handle: handle.clone(), mapper, addresses }.desk(&server);
    show_told(state, stats);
    let (admin, admin_served) = admin(&control, &server, &desk, ended)?.unzip();
    let control_served = control_socket(&control, &server, &desk, stats, ended)?;
    #[cfg(unix)]
    tell_of_open_doors(&server);

    let Answerers { addresses, threads, stop, errands, showing, late: late_worker } =
        door.open(&server, live, stats)?;
    let settings = watch::Sender::new(Arc::clone(&server));
    let shower = showing.start(settings.subscribe(), Arc::clone(stats))?;
    control.spawn(cold_lane::serve(errands, Arc::clone(live), Arc::clone(stats), writing, late_worker));

    // If the last good files serve, `seen` lists the rejected ones, which must not replace the copy of the good ones.
    let is_taken = refused.is_empty();
    let served = (is_taken && is_as_expected && is_whole).then(|| Served {
        server: Arc::clone(&server),
        seen: seen.clone(),
        commit: live.load().plan.settings.commit.clone(),
        unusable,
    });
    let watched = watching::start(Watched { seen, is_taken, server: Arc::clone(&server) }, requests, clerk)?;
    keep(upkeep.filter(|_| is_taken), served, &last_good, requests.clone(), Arc::clone(clerk));
    let reloading = Reloading {
        shared: shared.clone(),
        loader: Arc::clone(loader),
        cookie_secret,
        keys,
        ledger,
        last_good: Arc::clone(&last_good),
        watched,
        facts: watch::Sender::new(Arc::new(facts)),
        settings,
        started: Arc::clone(&server),
        in_force: server,
        offering,
        contents: Arc::new(contents),
        stage: Stage::Idle,
        queue: VecDeque::new(),
    };
    let (settings, changed) = (reloading.settings.subscribe(), Arc::default());
    let [alerting, balancing] = spawn(&control, &handle, &reloading, &changed, &addresses);
    let (drilling, drill) = Drilling::new(Arc::clone(stats));
    let recording = Arc::new(Recording::start(&shared, &reloading.started));
    let (living, alive) = watch::channel(());
    let publishing = Publishing {
        living,
        probing: Probing::start(probes.handle().clone(), publisher.build_probe_list(), drill),
        publisher,
        requests: received,
        reloading,
        drilling,
        recording: Arc::clone(&recording),
        wall_clock,
        changed,
        signing: signing_ahead::start(live, stats)?,
        noticing: Noticing::new(&addresses, control.handle().clone(), Arc::clone(stats)),
        shared: shared.clone(),
    };
    let publishing = alone("publisher", publishing.run(news))?;
    Ok(Server {
        addresses,
        admin,
        handle,
        stop,
        ending,
        threads,
        runtime: control,
        probes,
        publishing,
        tasks: [alerting, balancing, control_served].into_iter().chain(admin_served).collect(),
        followed,
        alive,
        settings,
        shower,
        recording,
        keepers: [shared.keeper, last_good],
    })
}

/// Compares this machine's clock with the state directory, puts its damaged files aside, and starts the two threads
/// that write it. The second one copies the last good files: that may take a while, and overrides must not wait for it.
fn open_state(state: &Path, stats: &Arc<Stats>) -> (Arc<Keeper>, Arc<Keeper>) {
    dating::begin(state, stats);
    for CorruptStateFile { file, reason: why, impact: lost } in
        state::quarantine_corrupt_files(state, SystemTime::now())
    {
        tracing::error!("{why}");
        if let Some(what) = lost {
            stats.lose(file, &what, unix_now());
        }
    }
    let keeper = Keeper::start(stats, |body| Some(named("state", body)));
    let last_good = Keeper::start(stats, |body| {
        if let Err(error) = idle("last good", body) {
            tracing::error!("the last good files are not kept: no thread for it: {error}");
        }
        None
    });
    (Arc::new(keeper), Arc::new(last_good))
}

/// Adds to loaded files what the state directory has for them: the keys of signed zones, the serials that secondaries
/// have seen, the secret of DNS cookies.
fn complete(
    loaded: &mut LoadedConfig,
    keeper: &Arc<Keeper>,
    stats: &Stats,
) -> (KeyHolder, Arc<Ledger>, OwnSecret) {
    let keys = KeyHolder::new(&loaded.server);
    keys.look_at_clock(stats);
    if let Err(wrong) = keys.add_to(&mut loaded.plan, None) {
        wrong.iter().for_each(|what| tracing::error!("{what}"));
    }
    let ledger = Arc::new(Ledger::open(loaded.server.state.clone(), Arc::clone(keeper)));
    for words in edit(loaded, None, &ledger) {
        tracing::warn!("{words}");
    }
    let cookie_secret = OwnSecret::new(&loaded.server, keeper);
    cookie_secret.add_to(loaded);
    (keys, ledger, cookie_secret)
}

/// Starts the tasks that work in the background until the server ends. Returns alerting and balancing, which then write
/// their state.
fn spawn(
    control: &Runtime,
    Handle { shared, fleet, .. }: &Handle,
    reloading: &Reloading,
    changed: &Arc<Notify>,
    addresses: &[SocketAddr],
) -> [JoinHandle<()>; 2] {
    let (Shared { live, stats, requests, state, .. }, server) = (shared, &reloading.started);
    control.spawn(dating::run(state.clone(), Arc::clone(stats)));
    control.spawn(signing::run(reloading.keys.clone(), shared.clone(), fleet.clone()));
    let (changed, ledger) = (Arc::clone(changed), Arc::clone(&reloading.ledger));
    control.spawn(exporting::run(Arc::clone(live), changed, requests.clone(), ledger));
    if let Some(settings) = &server.fleet {
        let fetched_every = server.git.as_ref().map_or(Duration::ZERO, |git| git.value.interval);
        control.spawn(fleet::run(shared.clone(), fleet.clone(), settings.value.clone(), fetched_every));
        control.spawn(catching_up::run(shared.clone(), fleet.clone(), settings.value.peers.len()));
    }
    let sources = exporting::sources(addresses);
    control.spawn(secondaries::run(Arc::clone(live), Arc::clone(stats), sources, server.fleet.is_some()));
    let alerting = watch_over(shared.clone(), fleet.clone(), reloading.facts.subscribe());
    [control.spawn(alerting), control.spawn(balancing::run(shared.clone(), fleet.clone()))]
}

/// What the files offer viewers; and the facts for alerts, with what the files take away since an earlier life, if
/// that is much. If the last good files serve, `held` is what those on the disk would take away, or `refused` has their
/// errors.
fn offered(
    loaded: &LoadedConfig,
    held: Option<LargeRemoval>,
    refused: &[Diagnostic],
    keeper: &Arc<Keeper>,
) -> (Offering, Facts) {
    let mut offering = Offering::new(&loaded.server.state, keeper);
    let weighed = Weighed::at_start(&offering.kept, loaded);
    let word = if held.is_some() { Word::LastGood } else { Word::Unsaid };
    let removed = offering.settle(weighed, word, &loaded.server, unix_now());
    if let Some(loss) = &removed {
        tracing::warn!("{}", loss.format_warning());
    }
    let facts = Facts { removed, ..Facts::of(loaded) };
    let facts = match held {
        Some(loss) => facts.waiting(loss),
        None if !refused.is_empty() => facts.refused(refused, unix_now()),
        None => facts,
    };
    (offering, facts)
}

/// Logs the warnings and notes of the files, and the expectations that do not hold. Returns whether all hold.
fn warn(loaded: &LoadedConfig) -> bool {
    let (notes, warnings): (Vec<Diagnostic>, Vec<Diagnostic>) =
        loaded.diagnostics.iter().cloned().partition(|issue| issue.severity == Severity::Note);
    if !warnings.is_empty() {
        tracing::warn!(
            "{}",
            render::render_diagnostics(&warnings, render::DiagnosticFormat::Short).trim_end()
        );
    }
    if !notes.is_empty() {
        tracing::info!("{}", render::render_diagnostics(&notes, render::DiagnosticFormat::Short).trim_end());
    }
    let broken = &loaded.expectations.failures;
    if !broken.is_empty() {
        let broken = render::render_diagnostics(broken, render::DiagnosticFormat::Short);
        tracing::error!("it serves, though not as it is expected to:\n{}", broken.trim_end());
    }
    loaded.expectations.failures.is_empty()
}

/// A publisher with the verdicts, overrides, failed clusters and written records of the state directory; and a
/// `WallClock`, which detects when this machine's clock is set, since restored overrides end by it.
fn restored(
    plan: Plan,
    journal: &RecordJournal,
    server: &ServerConfig,
    stats: &Stats,
) -> (Publisher, WallClock) {
    let kept = state::read_verdicts(&server.state, SystemTime::now()).unwrap_or_else(|error| {
        tracing::warn!("{error}");
        Vec::new()
    });
    let now = Instant::now();
    let mut publisher = Publisher::with_journal(&Arc::new(plan), journal, &kept, now);
    if server.fleet.is_some() && publisher.plan().has_dynamic_zone() {
        publisher.handle_event(PublisherEvent::CatchingUp(true), now);
    }
    let wall_clock = WallClock::new(Instant::now(), unix_now());
    let (overrides, lost) = state::read_overrides(&server.state, SystemTime::now(), now);
    lost.iter().for_each(|what| tracing::error!("{what}"));
    if !lost.is_empty() {
        lose_overrides(stats, &server.state, &overrides, server.fleet.is_some());
    }
    publisher.restore_overrides(overrides, now);
    stats.unwritten().written(OVERRIDES_FILE, now);
    match state::read_failbacks(&server.state, SystemTime::now()) {
        Ok(kept) => publisher.restore_failbacks(kept, now),
        Err(error) => tracing::error!("{error}"),
    }
    let steps = journal
        .rrsets()
        .filter_map(|write| acme_journal::write_to_change(write, now, duration_to_millis(unix_now())));
    publisher.handle_event(PublisherEvent::AcmeChanged(steps.collect()), now);
    (publisher, wall_clock)
}

/// Adds the start to the events; and the rejection of the files, if the last good ones serve in their place.
fn announce(live: &SnapshotCell, stats: &Stats, is_taken: bool) {
    let version = &live.load().plan.settings.version;
    stats.events().publish(unix_now(), EventKind::Start, &format!("{version} answers"), json!({}));
    if !is_taken {
        stats.reloaded(false, Instant::now());
        let what = "the files have mistakes, the last good ones serve";
        stats.events().publish(unix_now(), EventKind::Rejected, what, json!({}));
    }
}

/// Starts the thread that follows the repository, if there is one. The receiver is closed once that thread has ended.
fn follow(follower: Option<Follower>) -> Result<(Option<Asking>, std_mpsc::Receiver<()>), NotStarted> {
    let (following, followed) = std_mpsc::channel::<()>();
    let Some(follower) = follower else { return Ok((None, followed)) };
    let (asking, errands) = follower.asking();
    let body = move || {
        follower.run(&errands);
        drop(following);
    };
    background("git", body)
        .map_err(|error| NotStarted(format!("no thread that follows the repository: {error}")))?;
    Ok((Some(asking), followed))
}
