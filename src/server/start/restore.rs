//! The second phase of startup: combines the configuration with the state directory.

use crate::alert_inputs::AlertInputs;
use crate::backup::last_good;
use crate::config::file_watcher::WatchedFiles;
use crate::config::initial_config::InitialConfig;
use crate::config::post_load::LastGoodSource;
use crate::config::reload::KnownNotes;
use crate::dnssec::key_manager::KeyManager;
use crate::error::StartError;
use crate::fleet::FleetHandle;
use crate::identity;
use crate::journal::store::JournalStore;
use crate::listeners::cookie_secret::LocalCookieSecret;
use crate::overrides::lost::report_lost_overrides;
use crate::overrides::market_compiler::restore_market_drains;
use crate::process::threads::{spawn_background, spawn_named};
use crate::process::{clock_check, kubernetes};
use crate::removal_guard::{OperatorConfirmation, RemovalCheck, RemovalGuard};
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use crate::transfers::zone_export::{SerialStore, build_zone_versions};
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use steerdns_config::diagnostic::Diagnostic;
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::Plan;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::authority::update::acme_journal;
use steerdns_core::base::lock::lock_ignore_poison;
use steerdns_core::base::time::duration_to_millis;
use steerdns_core::dns::dynamic::journal::RecordJournal;
use steerdns_core::health::clock_step::WallClock;
use steerdns_core::observability::alert::condition::large_removal::LargeRemoval;
use steerdns_io::clock::unix_now;
use steerdns_io::load::LoadedConfig;
use steerdns_io::load::emptied_files::FileEmptiness;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::location_source::LocationSource;
use steerdns_io::load::map_cache::MapCacheUpdate;
use steerdns_io::state::{self, CorruptStateFile, OVERRIDES_FILE};

/// What the tasks start with.
pub(super) struct RestoredState {
    pub(super) config: Arc<ServerConfig>,
    pub(super) key_manager: KeyManager,
    pub(super) serial_store: Arc<SerialStore>,
    pub(super) cookie_secret: LocalCookieSecret,
    pub(super) removal_guard: RemovalGuard,
    pub(super) alert_inputs: AlertInputs,
    pub(super) non_empty_files: FileEmptiness,
    pub(super) known_notes: KnownNotes,
    pub(super) store: JournalStore,
    pub(super) fleet: FleetHandle,
    pub(super) publisher: Publisher,
    pub(super) wall_clock: WallClock,
    pub(super) watched_files: WatchedFiles,
    /// `None` if this configuration must not become the last good one.
    pub(super) last_good_source: Option<LastGoodSource>,
    pub(super) post_load_work: Option<MapCacheUpdate>,
    pub(super) state_writer: Arc<StateWriter>,
    pub(super) last_good_writer: Arc<StateWriter>,
    pub(super) state_lock: state::StateDirLock,
}

pub(super) fn restore_state(
    initial: InitialConfig,
    meets_expectations: bool,
    stats: &Arc<ServerStats>,
) -> Result<RestoredState, StartError> {
    let InitialConfig { mut loaded, file_versions, rejection_errors, pending_removals } = initial;
    stats.state.set_location_source(LocationSource::new(&loaded));
    let sources = ActiveGeoSources::new(std::mem::take(&mut loaded.geo_data));
    let state_lock = lock_state_dir(&loaded.server.state)?;
    let (state_writer, last_good_writer) = open_state_dir(&loaded.server.state, stats);
    let (key_manager, serial_store, cookie_secret) = apply_stored_state(&mut loaded, &state_writer, stats);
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
        diagnostics,
        rtt_tables,
        ..
    } = loaded;
    stats.metrics.register_plan(&mut plan);
    stats.state.set_geo_sources(sources, databases);
    stats.state.set_unusable_files(unusable.clone());

    let config = Arc::new(config);
    let fleet_name = config.fleet.as_ref().map(|fleet| identity::member_name(&fleet.value));
    let store = JournalStore::open(&config.state, fleet_name.as_deref(), stats);
    let fleet = FleetHandle::new(&config, stats);
    let (publisher, wall_clock) =
        restore_publisher(plan, &lock_ignore_poison(&store.journal), &config, stats);

    // If the last good configuration is in use, `file_versions` lists the rejected files, which must not
    // replace the good copy.
    let is_accepted = rejection_errors.is_empty();
    let last_good_source =
        (is_accepted && meets_expectations && is_non_destructive).then(|| LastGoodSource {
            config: Arc::clone(&config),
            file_versions: file_versions.clone(),
            commit: publisher.plan().settings.commit.clone(),
            unusable_sources: unusable,
        });
    let watched_files = WatchedFiles {
        file_versions,
        is_accepted,
        config: Arc::clone(&config),
        rtt_tables: Some(rtt_tables),
    };
    let post_load_work = if is_accepted { post_load_work } else { None };

    Ok(RestoredState {
        config,
        key_manager,
        serial_store,
        cookie_secret,
        removal_guard,
        alert_inputs,
        non_empty_files,
        known_notes: KnownNotes::new(&diagnostics),
        store,
        fleet,
        publisher,
        wall_clock,
        watched_files,
        last_good_source,
        post_load_work,
        state_writer,
        last_good_writer,
        state_lock,
    })
}

/// if a restore is in progress.
fn lock_state_dir(state_dir: &Path) -> Result<state::StateDirLock, StartError> {
    state::StateDirLock::acquire_shared(state_dir).map_err(|state::StateDirInUse| {
        StartError(format!(
            "a backup is being restored into `{}`; start the server when the restore has finished",
            state_dir.display()
        ))
    })
}

/// Checks the system clock against the state directory, and moves damaged files aside. Returns the writer for
/// state files, then the one for the last good configuration. They are separate because that copy can be
/// slow, and saving an override must not wait for it.
fn open_state_dir(state_dir: &Path, stats: &Arc<ServerStats>) -> (Arc<StateWriter>, Arc<StateWriter>) {
    clock_check::check_clock_at_startup(state_dir, stats);
    for CorruptStateFile { file, reason, impact: lost } in
        state::quarantine_corrupt_files(state_dir, SystemTime::now())
    {
        tracing::error!("{reason}");
        if let Some(message) = lost {
            stats.state.record_corrupt_file(file, &message, unix_now());
        }
    }
    let state_writer = StateWriter::start(state_dir, stats, |body| Some(spawn_named("state", body)));
    // At reduced priority, a long write does not indicate a failing disk.
    let last_good_writer =
        StateWriter::start_with_timeout(state_dir, stats, std::time::Duration::MAX, |body| {
            if let Err(error) = spawn_background("last good", body) {
                tracing::error!(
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
        errors.iter().for_each(|message| tracing::error!("{message}"));
    }
    let serial_store = Arc::new(SerialStore::load(&loaded.server.state, Arc::clone(state_writer)));
    for warning in build_zone_versions(loaded, None, &serial_store) {
        tracing::warn!("{warning}");
    }
    let cookie_secret = LocalCookieSecret::load_or_generate(&loaded.server, state_writer);
    cookie_secret.apply_to(loaded);
    (key_manager, serial_store, cookie_secret)
}

/// Also creates the initial alert inputs, which include any destructive change since the previous run. If the
/// last good configuration is in use, `pending_removals` is what the files on disk would remove, or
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
        tracing::warn!("{}", removals.format_warning());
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

/// Creates the publisher with the state from the state directory. Also returns a `WallClock` that detects
/// system clock steps, because restored overrides expire by that clock.
fn restore_publisher(
    plan: Plan,
    journal: &RecordJournal,
    config: &ServerConfig,
    stats: &ServerStats,
) -> (Publisher, WallClock) {
    let warn = |error: &String| tracing::warn!("{error}");
    let stored = state::read_verdicts(&config.state, SystemTime::now()).inspect_err(warn).unwrap_or_default();
    let memberships = state::read_memberships(&config.state).inspect_err(warn).unwrap_or_default();
    let previous_plan = last_good::load_replaced_plan(config);

    let now = Instant::now();
    let mut publisher = Publisher::with_stored_state(&Arc::new(plan), journal, memberships, &stored, now);
    if stats.state.readiness.update(|lifecycle| lifecycle.may_lack_records(publisher.plan(), &[], now)) {
        publisher.handle_event(PublisherEvent::CatchingUp(true), now);
    }

    let wall_clock = WallClock::new(Instant::now(), unix_now());
    let (overrides, lost) = state::read_overrides(&config.state, SystemTime::now(), now);
    lost.iter().for_each(|message| tracing::error!("{message}"));
    if !lost.is_empty() {
        report_lost_overrides(stats, &config.state, &overrides, config.fleet.is_some());
    }
    publisher.restore_overrides(overrides, previous_plan, now);
    stats.state.write_errors.record_success(OVERRIDES_FILE, now);
    restore_market_drains(&mut publisher, stats, now);

    match state::read_failbacks(&config.state, SystemTime::now()) {
        Ok(stored) => publisher.restore_failbacks(stored, now),
        Err(error) => tracing::error!("{error}"),
    }

    let steps = journal
        .rrsets()
        .filter_map(|write| acme_journal::write_to_change(write, now, duration_to_millis(unix_now())));
    publisher.handle_event(PublisherEvent::AcmeChanged(steps.collect()), now);
    (publisher, wall_clock)
}
