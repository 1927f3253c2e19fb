//! Server startup: creates the sockets, threads and tasks in order.
#![allow(clippy::disallowed_methods)] // I/O layer: reads the clock.

use std::collections::VecDeque;
use std::fmt;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc as std_mpsc;
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::admin::audit_log::AuditLog;
use crate::admin::backend::ServerBackend;
use crate::admin::world_map::WorldMapBuilder;
use crate::admin::{bind_admin_listener, start_admin_listener, start_control_socket};
use crate::alerts::{AlertInputs, restore_alert_status, supervise_alerting, unix_now};
use crate::config::file_watcher::{self, WatchedFiles};
use crate::config::git_sync::{GitSync, GitSyncHandle};
use crate::config::initial_config::InitialConfig;
use crate::config::post_load::{LastGoodSource, spawn_post_load_work};
use crate::config::reload::{ConfigReloader, ReloadStage};
use crate::config::removal_guard::{RemovalCheck, RemovalGuard};
use crate::context::ServerContext;
use crate::dnssec::key_manager::{self, KeyManager};
use crate::dnssec::presign;
use crate::dynamic_update::UpdateService;
use crate::dynamic_update::committer::UpdateCommitter;
use crate::dynamic_update::initial_sync;
use crate::dynamic_update::store::JournalStore;
use crate::eviction::supervise_eviction;
use crate::fleet::{self, FleetHandle};
use crate::handover::tracker::HandoverTracker;
use crate::history::HistoryWriter;
use crate::history::recorder::RecorderHandle;
use crate::inventory::supervise_inventories;
use crate::lifecycle::Server;
use crate::listeners::BoundListeners;
use crate::listeners::bind_policy::log_missing_addresses;
use crate::listeners::cookie_secret::LocalCookieSecret;
use crate::listeners::early_serve::{DnsThreads, EarlyServer, ListenerState};
use crate::listeners::query_service::QueryService;
use crate::listeners::slow_path;
use crate::listeners::start_gate::StartGate;
use crate::listeners::xdp::drop_capabilities;
use crate::process::clock_check;
use crate::process::file_budget::raise_open_file_limit;
use crate::process::kubernetes;
#[cfg(unix)]
use crate::process::privileges::{drop_privileges, log_security_warnings};
use crate::process::threads::{
    build_runtime, spawn_background, spawn_dedicated_task, spawn_idle, spawn_named,
};
use crate::publishing::PublishingTask;
use crate::publishing::handle::ServerHandle;
use crate::publishing::requests::{OperatorConfirmation, PublisherSender};
use crate::series::record_series;
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use crate::traffic::balancer;
use crate::traffic::drain_progress::track_drains;
use crate::traffic::drill::DrillRunner;
use crate::traffic::lost_overrides::report_lost_overrides;
use crate::traffic::prober::ProberHandle;
use crate::transfers::secondary_monitor;
use crate::transfers::zone_export::{self, NotifySender, SerialStore, build_zone_versions};
use steerdns_config::diagnostic::render;
use steerdns_config::diagnostic::{Diagnostic, Severity};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_core::authority::update::acme_journal;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::fleet::lifecycle::Lifecycle;
use steerdns_core::health::clock_step::WallClock;
use steerdns_core::observability::alert::large_removal::LargeRemoval;
use steerdns_core::topology::membership::Memberships;
use steerdns_io::admin::backend::SharedBackend;
use steerdns_io::admin::events::EventKind;
use steerdns_io::admin::responses::ReplaceState;
use steerdns_io::clock::duration_to_millis;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::{LoadedConfig, TrackedLoad};
use steerdns_io::state::{self, CorruptStateFile, OVERRIDES_FILE};
use steerdns_net::panics;
use steerdns_net::socket_pool::SocketPool;

/// Loads the entire configuration. Repository files come from the given working copy, or else from the active
/// one. `demo` supplies its own loader.
pub type ConfigLoadFn = Arc<dyn Fn(Option<&Path>) -> TrackedLoad + Send + Sync>;

/// A message that explains why the server failed to start.
#[derive(Debug)]
pub struct StartError(pub String);

impl fmt::Display for StartError {
    /// Writes the message that says why the server could not start.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Binds the sockets and starts serving `initial`. `loader` loads the configuration for each reload.
pub fn start_server(initial: InitialConfig, loader: &ConfigLoadFn) -> Result<Server, StartError> {
    start_with_early_server(None, initial, loader, &Arc::default())
}

/// Starts serving the configuration `initial`, like [`start_server`]. Takes over the sockets and DNS threads
/// of the [`EarlyServer`], which answers for static names during a slow initial load, if one was started.
/// Listeners use the inherited sockets in `sockets` where possible, and the others are closed.
pub fn start_with_early_server(
    early_server: Option<EarlyServer>,
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
) -> Result<Server, StartError> {
    start_in_mode(StartMode::Ordinary(early_server.map(Box::new)), initial, loader, sockets)
}

/// What is already running when a server starts.
pub(crate) enum StartMode {
    /// At most the temporary server that answers for static names during a slow initial load.
    Ordinary(Option<Box<EarlyServer>>),
    /// A server that is suspended for a handover. Its control socket is inherited, and its DNS threads answer
    /// all queries until `gate` opens.
    Takeover { control_listener: OwnedFd, gate: StartGate },
}

/// Starts all parts of a server for the configuration `initial`. `mode` says whether this is an ordinary
/// start or a takeover from an old process that is still answering queries. `loader` loads the configuration
/// for each reload, and `sockets` provides the listening sockets.
pub(crate) fn start_in_mode(
    mode: StartMode,
    initial: InitialConfig,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
) -> Result<Server, StartError> {
    let (early_server, control_listener, gate, replace_state) = match mode {
        StartMode::Ordinary(early) => {
            (early.map(|early| *early), None, StartGate::default(), ReplaceState::Idle)
        }
        StartMode::Takeover { control_listener, gate } => {
            (None, Some(control_listener), gate, ReplaceState::Running)
        }
    };
    let InitialConfig { mut loaded, file_versions, rejection_errors, pending_removals } = initial;
    let meets_expectations = log_load_diagnostics(&loaded);
    let sources = ActiveGeoSources::new(std::mem::take(&mut loaded.geo_data));
    let file_budget = raise_open_file_limit(&loaded.server);
    panics::install_panic_hook();
    let (snapshot_cell, stats, listener_state) =
        match early_server.and_then(|early_server| early_server.reuse_or_stop(&loaded.server)) {
            Some(EarlyServer { snapshot_cell, stats, dns_threads, .. }) => {
                (snapshot_cell, stats, ListenerState::Serving(Box::new(dns_threads)))
            }
            None => {
                // An early server that failed or was stopped may have used some of the sockets.
                sockets.release_all();
                let stats = ServerStats::new(Instant::now()).with_start_time(unix_now());
                let mut listeners = BoundListeners::bind(&loaded.server, sockets)?;
                listeners.gate = gate;
                (Arc::default(), Arc::new(stats), ListenerState::Bound(listeners))
            }
        };
    let admin_listener = bind_remaining_sockets(&loaded.server, listener_state.addresses(), sockets, &stats)?;
    #[cfg(unix)]
    drop_privileges(&loaded.server, &file_versions)?;
    drop_capabilities(&loaded.server, &loaded.plan);
    let state_lock = lock_state_dir(&loaded.server.state)?;
    let (state_writer, last_good_writer) = open_state_dir(&loaded.server.state, &stats);
    let (key_manager, serial_store, cookie_secret) = apply_stored_state(&mut loaded, &state_writer, &stats);
    let (removal_guard, alert_inputs) =
        init_removal_guard(&loaded, pending_removals, &rejection_errors, &state_writer);
    // A destructive configuration must not replace the last good copy.
    let is_non_destructive = alert_inputs.applied_removals.is_none();
    let LoadedConfig {
        server: config,
        mut plan,
        cache_update: post_load_work,
        databases,
        unusable_files: unusable,
        emptiness: non_empty_files,
        ..
    } = loaded;
    stats.register_plan(&mut plan);
    stats.set_geo_sources(sources, databases);
    stats.set_unusable_files(unusable.clone());
    let config = Arc::new(config);
    let fleet_name = config.fleet.as_ref().map(|fleet| fleet::identity::member_name(&fleet.value));
    let store = JournalStore::open(&config.state, fleet_name.as_deref(), &stats);
    let fleet = FleetHandle::new(&config, &stats);
    let (mut publisher, wall_clock) =
        restore_publisher(plan, &lock_ignore_poison(&store.journal), &config, &stats);
    let now = Instant::now();
    let (snapshot, changes) = publisher.publish(now);
    snapshot_cell.replace(Arc::new(snapshot.unwrap_or_default()));
    let history_writer = HistoryWriter::new(&stats);
    emit_start_events(&snapshot_cell, &stats, &listener_state.describe(), rejection_errors.is_empty());

    let (control, probe_runtime) = (build_runtime("control")?, build_runtime("probes")?);
    let (shutdown_tx, shutdown) = watch::channel(false);
    let (requests, request_rx) = PublisherSender::channel();
    let audit_log =
        Arc::new(AuditLog::new(config.state.clone(), Arc::clone(&state_writer), Arc::clone(&history_writer)));
    let git_sync = GitSync::new(&config, requests.clone(), &stats, &state_writer, &audit_log);
    let (git_sync, git_sync_done) = start_git_sync(git_sync)?;
    let (state_dir, quality) =
        (config.state.clone(), balancer::restore_quality(&config.state, publisher.plan(), now));
    let committer = UpdateCommitter::start(&control, store, &snapshot_cell, &requests, &audit_log);
    let context = ServerContext {
        snapshot_cell,
        stats,
        quality,
        requests,
        audit_log,
        committer,
        history_writer,
        git_sync,
        sockets: Arc::clone(sockets),
        state_dir,
        state_writer,
        shutdown,
    };
    let ServerContext { snapshot_cell, stats, requests, audit_log, state_dir, shutdown, .. } = &context;
    let updates = UpdateService::new(&context, fleet.clone());
    let handover = Arc::new(HandoverTracker::new(&config, audit_log, replace_state));
    let handle = ServerHandle { context: context.clone(), fleet, updates: updates.clone(), handover };
    let world_map = Arc::new(WorldMapBuilder::new(snapshot_cell, stats));
    control.spawn(Arc::clone(&world_map).evict_idle_cache());
    control.spawn(track_drains(handle.clone()));
    let addresses = listener_state.addresses().to_vec();
    let backend: SharedBackend = Arc::new(ServerBackend::new(&config, handle.clone(), world_map, addresses));
    stats.readiness().restore(state_dir);
    if replace_state == ReplaceState::Running {
        stats.readiness().update(Lifecycle::start_takeover);
    }
    restore_alert_status(state_dir, stats);
    let (admin_address, admin_task) =
        start_admin_listener(&control, admin_listener, &backend, shutdown)?.unzip();
    let control_task = start_control_socket(&control, &config, &backend, &handle, control_listener)?;
    #[cfg(unix)]
    log_security_warnings(&config);

    let DnsThreads { addresses, threads, stop, slow_path_queue, taps, slow_path_worker, .. } =
        listener_state.ensure_serving(&config, snapshot_cell, stats)?;
    let config_tx = watch::Sender::new(Arc::clone(&config));
    let query_logger = taps.start_logger(config_tx.subscribe(), Arc::clone(stats))?;
    let slow_path_runtime = build_runtime("slow path")?;
    let slow_path_task = slow_path_runtime.spawn(slow_path::run_slow_path(
        slow_path_queue,
        Arc::clone(snapshot_cell),
        Arc::clone(stats),
        updates,
        slow_path_worker,
    ));

    // If the last good configuration is in use, `file_versions` lists the rejected files, which must not
    // replace the good copy.
    let is_accepted = rejection_errors.is_empty();
    let last_good_source =
        (is_accepted && meets_expectations && is_non_destructive).then(|| LastGoodSource {
            config: Arc::clone(&config),
            file_versions: file_versions.clone(),
            commit: snapshot_cell.load().plan.settings.commit.clone(),
            unusable_sources: unusable,
        });
    let watcher_tx = file_watcher::start_file_watcher(
        WatchedFiles { file_versions, is_accepted, config: Arc::clone(&config) },
        requests,
        audit_log,
    )?;
    spawn_post_load_work(
        post_load_work.filter(|_| is_accepted),
        last_good_source,
        &last_good_writer,
        requests.clone(),
        Arc::clone(audit_log),
    );
    let reloader = ConfigReloader {
        context: context.clone(),
        loader: Arc::clone(loader),
        cookie_secret,
        key_manager,
        serial_store,
        last_good_writer: Arc::clone(&last_good_writer),
        watcher_tx,
        alert_inputs: watch::Sender::new(Arc::new(alert_inputs)),
        config_tx,
        startup_config: Arc::clone(&config),
        active_config: config,
        removal_guard,
        non_empty_files: Arc::new(non_empty_files),
        stage: ReloadStage::Idle,
        queue: VecDeque::new(),
    };
    let (config_rx, export_trigger) = (reloader.config_tx.subscribe(), Arc::default());
    let [alerting_task, balancer_task] =
        spawn_background_tasks(&control, &handle, &reloader, &export_trigger, &addresses);
    let (drill_runner, drill) = DrillRunner::new(Arc::clone(stats));
    let recorder = Arc::new(RecorderHandle::start(&context, &reloader.startup_config));
    let (heartbeat_tx, heartbeat_rx) = watch::channel(());
    let publishing_task = PublishingTask {
        heartbeat: heartbeat_tx,
        prober: ProberHandle::start(
            probe_runtime.handle().clone(),
            publisher.build_probe_list(),
            drill,
            file_budget.probes,
        ),
        publisher,
        requests: request_rx,
        reloader,
        drill_runner,
        recorder: Arc::clone(&recorder),
        wall_clock,
        export_trigger,
        presign_trigger: presign::start_presigner(snapshot_cell, stats)?,
        notify_sender: NotifySender::new(&addresses, control.handle().clone(), Arc::clone(stats)),
        context: context.clone(),
    };
    let publisher_thread = spawn_dedicated_task("publisher", publishing_task.run(changes))?;
    let series_task = control.spawn(record_series(context.clone()));
    Ok(Server {
        addresses,
        admin_address,
        handle,
        queries: QueryService { stop, threads, slow_path_runtime, slow_path_task, query_logger },
        shutdown_tx,
        runtime: control,
        probe_runtime,
        publisher_thread,
        tasks: [alerting_task, balancer_task, series_task, control_task]
            .into_iter()
            .chain(admin_task)
            .collect(),
        git_sync_done,
        heartbeat: heartbeat_rx,
        config_rx,
        recorder,
        state_writers: [context.state_writer, last_good_writer],
        state_lock,
    })
}

/// Locks the state directory so that `steerdns restore` cannot replace its files while the server runs. Fails
/// if a restore is in progress.
fn lock_state_dir(state_dir: &Path) -> Result<state::StateDirLock, StartError> {
    state::StateDirLock::acquire_shared(state_dir).map_err(|state::StateDirInUse| {
        StartError(format!(
            "a backup is being restored into `{}`; start the server when the restore has finished",
            state_dir.display()
        ))
    })
}

/// Completes `sockets` once the DNS listeners are bound to `dns_addresses`: binds the admin and fleet
/// listeners, closes the inherited sockets that are no longer configured, and reports addresses that the
/// machine does not have. Returns the admin listener, if there is one.
fn bind_remaining_sockets(
    config: &ServerConfig,
    dns_addresses: &[SocketAddr],
    sockets: &SocketPool,
    stats: &ServerStats,
) -> Result<Option<TcpListener>, StartError> {
    let admin_listener = bind_admin_listener(config, sockets, stats)?;
    let fleet_address = config.fleet.as_ref().and_then(|fleet| fleet.value.listen);
    if let Some(address) = fleet_address.filter(|address| address.port() != 0) {
        sockets.reserve_tcp(address);
    }
    for address in sockets.close_unused() {
        tracing::info!(
            target: "steerdns::server::start",
            "closed the inherited sockets on `{address}` because no configured listener uses them"
        );
    }
    log_missing_addresses(&sockets.addresses_in_use());
    // A missing `[https]` address is only logged: standby machines normally lack it.
    let admin_address = admin_listener.as_ref().and_then(|listener| listener.local_addr().ok());
    stats
        .listeners()
        .watch_addresses(dns_addresses.iter().copied().chain(admin_address).chain(fleet_address));
    Ok(admin_listener)
}

/// Checks the system clock against the state directory, moves damaged files aside, and starts two background
/// file writers. Returns the one for state files, then the one for the copy of the last good configuration.
/// They are separate because copying the configuration can be slow, and saving an operator's override (such
/// as a drain) must not wait for it.
fn open_state_dir(state_dir: &Path, stats: &Arc<ServerStats>) -> (Arc<StateWriter>, Arc<StateWriter>) {
    clock_check::check_clock_at_startup(state_dir, stats);
    for CorruptStateFile { file, reason, impact: lost } in
        state::quarantine_corrupt_files(state_dir, SystemTime::now())
    {
        tracing::error!(target: "steerdns::server::start", "{reason}");
        if let Some(message) = lost {
            stats.record_corrupt_file(file, &message, unix_now());
        }
    }
    let state_writer = StateWriter::start(stats, |body| Some(spawn_named("state", body)));
    let last_good_writer = StateWriter::start(stats, |body| {
        if let Err(error) = spawn_idle("last good", body) {
            tracing::error!(
                target: "steerdns::server::start",
                "failed to start the thread that saves the last known good configuration: {error}"
            );
        }
        None
    });
    (Arc::new(state_writer), Arc::new(last_good_writer))
}

/// Adds state from the state directory to a loaded configuration: DNSSEC keys, the serials that secondaries
/// have seen, and the DNS cookie secret. Returns the objects that manage these three.
fn apply_stored_state(
    loaded: &mut LoadedConfig,
    state_writer: &Arc<StateWriter>,
    stats: &ServerStats,
) -> (KeyManager, Arc<SerialStore>, LocalCookieSecret) {
    kubernetes::restore_key_permissions(&loaded.server.state);
    let key_manager = KeyManager::new(&loaded.server);
    key_manager.update_clock_skew(stats);
    if let Err(errors) = key_manager.attach_signers(&mut loaded.plan, None) {
        errors.iter().for_each(|message| tracing::error!(target: "steerdns::server::start", "{message}"));
    }
    let serial_store = Arc::new(SerialStore::load(loaded.server.state.clone(), Arc::clone(state_writer)));
    for warning in build_zone_versions(loaded, None, &serial_store) {
        tracing::warn!(target: "steerdns::server::start", "{warning}");
    }
    let cookie_secret = LocalCookieSecret::load_or_generate(&loaded.server, state_writer);
    cookie_secret.apply_to(loaded);
    (key_manager, serial_store, cookie_secret)
}

/// Spawns the background tasks that run until shutdown. Returns the alerting and balancing tasks, which must
/// be awaited because they persist their state on exit.
fn spawn_background_tasks(
    control: &Runtime,
    ServerHandle { context, fleet, .. }: &ServerHandle,
    reloader: &ConfigReloader,
    export_trigger: &Arc<Notify>,
    addresses: &[SocketAddr],
) -> [JoinHandle<()>; 2] {
    let (ServerContext { snapshot_cell, stats, requests, state_dir, .. }, config) =
        (context, &reloader.startup_config);
    control.spawn(clock_check::record_time_periodically(state_dir.clone(), Arc::clone(stats)));
    control.spawn(key_manager::run_key_maintenance(
        reloader.key_manager.clone(),
        context.clone(),
        fleet.clone(),
    ));
    let (export_trigger, serial_store) = (Arc::clone(export_trigger), Arc::clone(&reloader.serial_store));
    control.spawn(zone_export::run_zone_export(
        Arc::clone(snapshot_cell),
        export_trigger,
        requests.clone(),
        serial_store,
    ));
    if let Some(settings) = &config.fleet {
        let git_interval = config.git.as_ref().map_or(Duration::ZERO, |git| git.value.interval);
        control.spawn(fleet::run_fleet(
            context.clone(),
            fleet.clone(),
            settings.value.clone(),
            git_interval,
            reloader.alert_inputs.subscribe(),
        ));
        control.spawn(initial_sync::monitor_sync(context.clone(), fleet.clone()));
    } else if kubernetes::is_in_pod() {
        control.spawn(kubernetes::warn_about_unshared_state(Arc::clone(snapshot_cell)));
    }
    let sources = zone_export::source_addresses(addresses);
    control.spawn(secondary_monitor::monitor_secondaries(
        Arc::clone(snapshot_cell),
        Arc::clone(stats),
        sources,
        config.fleet.is_some(),
    ));
    control.spawn(supervise_inventories(context.clone()));
    control.spawn(supervise_eviction(context.clone(), fleet.clone(), reloader.alert_inputs.subscribe()));
    let alerting = supervise_alerting(context.clone(), fleet.clone(), reloader.alert_inputs.subscribe());
    [control.spawn(alerting), control.spawn(balancer::run_balancer(context.clone(), fleet.clone()))]
}

/// Creates the guard against reloads that remove many services or addresses, and the initial inputs for
/// alerting, which include any such removal since the previous run.
///
/// If the last good configuration is in use, `pending_removals` is what the files on disk would remove, or
/// `rejection_errors` holds their errors.
fn init_removal_guard(
    loaded: &LoadedConfig,
    pending_removals: Option<LargeRemoval>,
    rejection_errors: &[Diagnostic],
    state_writer: &Arc<StateWriter>,
) -> (RemovalGuard, AlertInputs) {
    let mut removal_guard = RemovalGuard::new(&loaded.server.state, state_writer);
    let check = RemovalCheck::evaluate_at_startup(&removal_guard.baseline, loaded);
    let confirmation = if pending_removals.is_some() {
        OperatorConfirmation::LastGood
    } else {
        OperatorConfirmation::Unconfirmed
    };
    let removed = removal_guard.update_baseline(check, confirmation, &loaded.server, unix_now());
    if let Some(removals) = &removed {
        tracing::warn!(target: "steerdns::server::start", "{}", removals.format_warning());
    }
    let alert_inputs = AlertInputs { applied_removals: removed, ..AlertInputs::from_config(loaded) };
    let alert_inputs = match pending_removals {
        Some(removals) => alert_inputs.with_pending_removals(removals),
        None if !rejection_errors.is_empty() => {
            alert_inputs.with_rejected_reload(rejection_errors, unix_now())
        }
        None => alert_inputs,
    };
    (removal_guard, alert_inputs)
}

/// Logs the configuration's warnings, notes and failed expectations (the operator's assertions about how
/// clients are routed). Returns whether all expectations are met.
fn log_load_diagnostics(loaded: &LoadedConfig) -> bool {
    let (notes, warnings): (Vec<Diagnostic>, Vec<Diagnostic>) =
        loaded.diagnostics.iter().cloned().partition(|diagnostic| diagnostic.severity == Severity::Note);
    if !warnings.is_empty() {
        tracing::warn!(
            target: "steerdns::server::start",
            "{}",
            render::render_diagnostics(&warnings, render::DiagnosticFormat::Short).trim_end()
        );
    }
    if !notes.is_empty() {
        tracing::info!(target: "steerdns::server::start", "{}", render::render_diagnostics(&notes, render::DiagnosticFormat::Short).trim_end());
    }
    let failed = &loaded.expectations.failures;
    if !failed.is_empty() {
        let failed = render::render_diagnostics(failed, render::DiagnosticFormat::Short);
        tracing::error!(
            target: "steerdns::server::start",
            "serving a configuration that fails its expectations:\n{}",
            failed.trim_end()
        );
    }
    loaded.expectations.failures.is_empty()
}

/// Creates the publisher, which builds the snapshots that queries are answered from, with the health
/// verdicts, overrides, failed clusters, dynamic records and inventory nodes from the state directory. Also
/// returns a `WallClock` that detects system clock steps, because restored overrides expire by that clock.
fn restore_publisher(
    plan: Plan,
    journal: &RecordJournal,
    config: &ServerConfig,
    stats: &ServerStats,
) -> (Publisher, WallClock) {
    let stored = state::read_verdicts(&config.state, SystemTime::now()).unwrap_or_else(|error| {
        tracing::warn!(target: "steerdns::server::start", "{error}");
        Vec::new()
    });
    let memberships = state::read_memberships(&config.state).unwrap_or_else(|error| {
        tracing::warn!(target: "steerdns::server::start", "{error}");
        Memberships::new()
    });
    let now = Instant::now();
    let mut publisher = Publisher::with_stored_state(&Arc::new(plan), journal, memberships, &stored, now);
    if stats.readiness().update(|lifecycle| lifecycle.may_lack_records(publisher.plan(), &[], now)) {
        publisher.handle_event(PublisherEvent::CatchingUp(true), now);
    }
    let wall_clock = WallClock::new(Instant::now(), unix_now());
    let (overrides, lost) = state::read_overrides(&config.state, SystemTime::now(), now);
    lost.iter().for_each(|message| tracing::error!(target: "steerdns::server::start", "{message}"));
    if !lost.is_empty() {
        report_lost_overrides(stats, &config.state, &overrides, config.fleet.is_some());
    }
    publisher.restore_overrides(overrides, now);
    stats.write_errors().record_success(OVERRIDES_FILE, now);
    match state::read_failbacks(&config.state, SystemTime::now()) {
        Ok(stored) => publisher.restore_failbacks(stored, now),
        Err(error) => tracing::error!(target: "steerdns::server::start", "{error}"),
    }
    let steps = journal
        .rrsets()
        .filter_map(|write| acme_journal::write_to_change(write, now, duration_to_millis(unix_now())));
    publisher.handle_event(PublisherEvent::AcmeChanged(steps.collect()), now);
    (publisher, wall_clock)
}

/// Adds a start event that lists `listeners` to the server's event stream. If `is_accepted` is false, also
/// reports that the configuration on disk was rejected and the last good one is used instead.
fn emit_start_events(snapshot_cell: &SnapshotCell, stats: &ServerStats, listeners: &str, is_accepted: bool) {
    let version = &snapshot_cell.load().plan.settings.version;
    let started = format!("{version} started: {listeners}");
    stats.events().publish(unix_now(), EventKind::Start, &started, json!({}));
    if !is_accepted {
        stats.record_reload(false, Instant::now());
        let message = "the configuration was rejected at startup; running the last known good configuration";
        stats.events().publish(unix_now(), EventKind::Rejected, message, json!({}));
    }
}

/// Starts the git sync thread, if a repository is configured. Returns its handle, and a receiver that closes
/// when the thread exits.
fn start_git_sync(
    git_sync: Option<GitSync>,
) -> Result<(Option<GitSyncHandle>, std_mpsc::Receiver<()>), StartError> {
    let (done_tx, done_rx) = std_mpsc::channel::<()>();
    let Some(git_sync) = git_sync else { return Ok((None, done_rx)) };
    let (handle, commands) = git_sync.command_channel();
    let body = move || {
        git_sync.run(&commands);
        drop(done_tx);
    };
    spawn_background("git", body)
        .map_err(|error| StartError(format!("cannot start the git sync thread: {error}")))?;
    Ok((Some(handle), done_rx))
}
