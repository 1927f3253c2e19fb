//! The last phase of startup: publishes the first snapshot, and starts the threads and tasks.

use super::bind::BoundServer;
use super::restore::RestoredState;
use crate::admin::backend::ServerBackend;
use crate::admin::world_map::WorldMapBuilder;
use crate::admin::{start_admin_listener, start_control_socket};
use crate::alerts::{restore_alert_status, supervise_alerting};
use crate::audit_log::AuditLog;
use crate::config::file_watcher;
use crate::config::git_sync::GitSync;
use crate::config::load::ConfigLoadFn;
use crate::config::post_load::spawn_post_load_work;
use crate::config::reload::{ConfigReloader, ReloadStage};
use crate::context::ServerContext;
use crate::dnssec::key_manager;
use crate::dnssec::presign;
use crate::dynamic_update::{UpdateService, initial_sync};
use crate::error::StartError;
use crate::eviction::supervise_eviction;
use crate::fleet;
use crate::fleet::FleetHandle;
use crate::handle::ServerHandle;
use crate::handle::drain_progress::track_drains;
use crate::handover_tracker::HandoverTracker;
use crate::history::HistoryWriter;
use crate::history::recorder::RecorderHandle;
use crate::inventory::supervise_inventories;
use crate::journal::committer::UpdateCommitter;
use crate::lifecycle::Server;
use crate::listeners::query_service::QueryService;
use crate::listeners::slow_path;
use crate::overrides::market_compiler::MarketCompiler;
use crate::process::privileges::log_security_warnings;
use crate::process::threads::{build_runtime, spawn_background, spawn_dedicated_task};
use crate::process::{clock_check, kubernetes};
use crate::publishing::PublishingTask;
use crate::requests::PublisherSender;
use crate::requests::git_sync::GitSyncHandle;
use crate::series::resume_series;
use crate::start::early_serve::DnsThreads;
use crate::stats::ServerStats;
use crate::traffic::balancer;
use crate::traffic::drill::DrillRunner;
use crate::traffic::prober::ProberHandle;
use crate::transfers::secondary_monitor;
use crate::transfers::zone_export::{self, NotifySender};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::snapshot::SnapshotCell;
use steerdns_core::fleet::lifecycle::Lifecycle;
use steerdns_core::observability::event::{EventPayload, RejectionOccasion};
use steerdns_io::admin::backend::SharedBackend;
use steerdns_io::admin::responses::ReplaceState;
use steerdns_io::clock::unix_now;
use steerdns_net::socket_pool::SocketPool;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

pub(super) fn spawn_tasks(
    bound: BoundServer,
    restored: RestoredState,
    loader: &ConfigLoadFn,
    sockets: &Arc<SocketPool>,
) -> Result<Server, StartError> {
    let BoundServer {
        snapshot_cell,
        stats,
        listener_state,
        admin_listener,
        control_listener,
        replace_state,
        file_budget,
    } = bound;
    let RestoredState {
        config,
        key_manager,
        serial_store,
        cookie_secret,
        removal_guard,
        alert_inputs,
        non_empty_files,
        known_notes,
        store,
        fleet,
        mut publisher,
        wall_clock,
        watched_files,
        last_good_source,
        post_load_work,
        state_writer,
        last_good_writer,
        state_lock,
    } = restored;
    let now = Instant::now();
    let (snapshot, changes) = publisher.publish(now);
    snapshot_cell.replace(Arc::new(snapshot.unwrap_or_default()));
    let history_writer = HistoryWriter::new(&stats);
    emit_start_events(&snapshot_cell, &stats, &listener_state.describe(), watched_files.is_accepted);

    let control = build_runtime("control")?;
    let probe_runtime = build_runtime("probes")?;
    let (shutdown_tx, shutdown) = watch::channel(false);
    let (requests, request_rx) = PublisherSender::channel();
    let audit_log =
        Arc::new(AuditLog::new(config.state.clone(), Arc::clone(&state_writer), Arc::clone(&history_writer)));
    let git_sync = GitSync::new(&config, requests.clone(), &stats, &state_writer, &audit_log);
    let (git_sync, git_sync_done) = start_git_sync(git_sync)?;
    let state_dir = config.state.clone();
    let quality = balancer::restore_quality(&config.state, publisher.plan(), now);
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
    let ServerContext { snapshot_cell, stats, requests, audit_log, shutdown, .. } = &context;
    let handle = build_handle(&context, &config, fleet, replace_state);
    control.spawn(track_drains(handle.clone()));
    // Before the API listens, or its first responses would have empty graphs.
    let series_recording = resume_series(context.clone());
    let backend = start_admin_backend(&control, &config, &handle, listener_state.addresses());
    restore_status(&context, replace_state);
    let (admin_address, admin_task) =
        start_admin_listener(&control, admin_listener, &backend, stats, shutdown)?.unzip();
    let control_task = start_control_socket(&control, &config, &backend, &handle, control_listener)?;
    log_security_warnings(&config);

    let config_tx = watch::Sender::new(Arc::clone(&config));
    let dns_threads = listener_state.ensure_serving(&config, snapshot_cell, stats)?;
    let addresses = dns_threads.addresses.clone();
    let queries = start_query_service(dns_threads, &handle, config_tx.subscribe())?;

    let watcher_tx = file_watcher::start_file_watcher(watched_files, requests, audit_log)?;
    spawn_post_load_work(
        post_load_work,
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
        known_notes,
        stage: ReloadStage::Idle,
        queue: VecDeque::new(),
    };
    let config_rx = reloader.config_tx.subscribe();
    let export_trigger = Arc::default();
    let balancer_trigger = Arc::default();
    let [eviction_task, alerting_task, balancer_task] =
        spawn_background_tasks(&control, &handle, &reloader, &export_trigger, &balancer_trigger, &addresses);
    let (drill_runner, drill) = DrillRunner::new(Arc::clone(stats));
    let recorder = Arc::new(RecorderHandle::start(
        snapshot_cell,
        stats,
        &context.history_writer,
        &reloader.startup_config,
    ));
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
        market_compiler: MarketCompiler::default(),
        recorder: Arc::clone(&recorder),
        wall_clock,
        export_trigger,
        balancer_trigger,
        presign_trigger: presign::start_presigner(snapshot_cell, stats)?,
        notify_sender: NotifySender::new(&addresses, control.handle().clone(), Arc::clone(stats)),
        context: context.clone(),
    };
    let publisher_thread = spawn_dedicated_task("publisher", publishing_task.run(changes))?;
    let series_task = control.spawn(series_recording);
    Ok(Server {
        addresses,
        admin_address,
        handle,
        queries,
        shutdown_tx,
        runtime: control,
        probe_runtime,
        publisher_thread,
        tasks: [eviction_task, alerting_task, balancer_task, series_task, control_task]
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

fn build_handle(
    context: &ServerContext,
    config: &Arc<ServerConfig>,
    fleet: FleetHandle,
    replace_state: ReplaceState,
) -> ServerHandle {
    let updates = UpdateService::new(context, fleet.clone());
    let handover = Arc::new(HandoverTracker::new(config, &context.audit_log, replace_state));
    ServerHandle { context: context.clone(), fleet, updates, handover }
}

fn start_admin_backend(
    control: &Runtime,
    config: &Arc<ServerConfig>,
    handle: &ServerHandle,
    addresses: &[SocketAddr],
) -> SharedBackend {
    let world_map = Arc::new(WorldMapBuilder::new(&handle.context.snapshot_cell, &handle.context.stats));
    control.spawn(Arc::clone(&world_map).evict_idle_cache());
    Arc::new(ServerBackend::new(config, handle.clone(), world_map, addresses.to_vec()))
}

/// Restores readiness and alerts, which must precede the first admin request.
fn restore_status(ServerContext { stats, state_dir, .. }: &ServerContext, replace_state: ReplaceState) {
    stats.state.readiness.restore(state_dir);
    if replace_state == ReplaceState::Running {
        stats.state.readiness.update(Lifecycle::start_takeover);
    }
    restore_alert_status(state_dir, stats);
}

/// Adds the query log and the slow path to the running DNS threads.
fn start_query_service(
    dns_threads: DnsThreads,
    handle: &ServerHandle,
    config_rx: watch::Receiver<Arc<ServerConfig>>,
) -> Result<QueryService, StartError> {
    let DnsThreads { threads, stop, slow_path_queue, taps, slow_path_worker, .. } = dns_threads;
    let ServerContext { snapshot_cell, stats, .. } = &handle.context;
    let query_logger = taps.start_logger(config_rx, Arc::clone(stats))?;
    let slow_path_runtime = build_runtime("slow path")?;
    let slow_path_task = slow_path_runtime.spawn(slow_path::run_slow_path(
        slow_path_queue,
        Arc::clone(snapshot_cell),
        Arc::clone(stats),
        handle.updates.clone(),
        slow_path_worker,
    ));
    Ok(QueryService { stop, threads, slow_path_runtime, slow_path_task, query_logger })
}

/// Spawns the background tasks that run until shutdown. Returns the eviction, alerting and balancing tasks, which must
/// be awaited because they persist their state on exit.
fn spawn_background_tasks(
    control: &Runtime,
    ServerHandle { context, fleet, .. }: &ServerHandle,
    reloader: &ConfigReloader,
    export_trigger: &Arc<Notify>,
    balancer_trigger: &Arc<Notify>,
    addresses: &[SocketAddr],
) -> [JoinHandle<()>; 3] {
    let ServerContext { snapshot_cell, stats, requests, state_dir, .. } = context;
    let config = &reloader.startup_config;
    control.spawn(clock_check::record_time_periodically(state_dir.clone(), Arc::clone(stats)));
    control.spawn(key_manager::run_key_maintenance(
        reloader.key_manager.clone(),
        context.clone(),
        fleet.clone(),
    ));
    let export_trigger = Arc::clone(export_trigger);
    let serial_store = Arc::clone(&reloader.serial_store);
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
    control.spawn(secondary_monitor::monitor_secondaries(context.clone(), sources, config.fleet.is_some()));
    control.spawn(supervise_inventories(context.clone()));
    let eviction =
        control.spawn(supervise_eviction(context.clone(), fleet.clone(), reloader.alert_inputs.subscribe()));
    let alerting = supervise_alerting(context.clone(), fleet.clone(), reloader.alert_inputs.subscribe());
    let balancing = balancer::run_balancer(context.clone(), fleet.clone(), Arc::clone(balancer_trigger));
    [eviction, control.spawn(alerting), control.spawn(balancing)]
}

/// If `is_accepted` is false, also reports that the configuration on disk was rejected and the last good one
/// is used instead.
fn emit_start_events(snapshot_cell: &SnapshotCell, stats: &ServerStats, listeners: &str, is_accepted: bool) {
    let version = snapshot_cell.load().plan.settings.version.clone();
    stats.events().publish(unix_now(), &EventPayload::Start { version, listeners: listeners.into() });
    if !is_accepted {
        stats.metrics.record_reload(false, Instant::now());
        let payload = EventPayload::Rejected { commit: None, occasion: RejectionOccasion::Startup };
        stats.events().publish(unix_now(), &payload);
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
