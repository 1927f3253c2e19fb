//! Reloads the configuration. A background thread loads the new one while the old one keeps serving, and it
//! is applied atomically or not at all.
//!
//! ```text
//! PublisherRequest::Reload -> a background thread loads and compiles -> PublisherRequest::LoadFinished
//!     invalid: the reply lists the errors, and an alert fires
//!     valid:   handed to the publisher -> the next snapshot -> the reply
//! ```
//!
//! A valid configuration that removes many services or addresses raises an alert or waits for operator
//! confirmation. See `removal_guard`.

use std::collections::{HashSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Instant;

use tokio::sync::watch;

use super::file_watcher::WatchedFiles;
use super::load_inputs::LoadInputs;
use super::post_load::{LastGoodSource, spawn_post_load_work};
use super::reload_changes::ReloadChanges;
use crate::alert_inputs::AlertInputs;
use crate::config::load::ConfigLoadFn;
use crate::context::ServerContext;
use crate::dnssec::key_manager::KeyManager;
use crate::listeners::cookie_secret::LocalCookieSecret;
use crate::process::memory::release_free_memory;
use crate::process::threads::spawn_background;
use crate::removal_guard::{OperatorConfirmation, RemovalCheck, RemovalGuard};
use crate::requests::git_sync::GitSyncCommand;
use crate::requests::{
    PublisherRequest, ReloadError, ReloadJob, ReloadKind, ReloadReplySender, ReloadReport,
};
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use crate::transfers::zone_export::SerialStore;
use steerdns_config::diagnostic::{Diagnostic, Severity, render};
use steerdns_config::server::ServerConfig;
use steerdns_core::authority::plan::access::ReadPolicy;
use steerdns_core::authority::publisher::{Publisher, PublisherEvent};
use steerdns_core::dns::wire::digest::stable_digest;
use steerdns_core::health::state_table::changed_checks::ChangedCheckResults;
use steerdns_core::observability::alert::condition::large_removal::LargeRemoval;
use steerdns_core::observability::event::{EventPayload, RejectionOccasion};
use steerdns_core::topology::cluster::Inventory;
use steerdns_core::topology::discovery::DiscoverySource;
use steerdns_io::admin::error::AdminError;
use steerdns_io::clock::unix_now;
use steerdns_io::load::emptied_files::FileEmptiness;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::load::geo_data::ActiveGeoSources;
use steerdns_io::load::location_source::LocationSource;
use steerdns_io::load::{LoadedConfig, TrackedLoad};

/// Runs reloads, one at a time.
pub(crate) struct ConfigReloader {
    pub(crate) context: ServerContext,
    pub(crate) loader: ConfigLoadFn,
    pub(crate) cookie_secret: LocalCookieSecret,
    /// The keys of signed zones.
    pub(crate) key_manager: KeyManager,
    /// The serials that secondaries have seen.
    pub(crate) serial_store: Arc<SerialStore>,
    /// Saves a copy of the active configuration, as a fallback for a start that finds errors.
    pub(crate) last_good_writer: Arc<StateWriter>,
    /// Sends the files of each load to the file watcher thread.
    pub(crate) watcher_tx: std_mpsc::Sender<WatchedFiles>,
    /// Publishes the data that alerting needs in addition to the snapshot.
    pub(crate) alert_inputs: watch::Sender<Arc<AlertInputs>>,
    /// Publishes steerdns.toml to the threads that apply its changes without a restart.
    pub(crate) config_tx: watch::Sender<Arc<ServerConfig>>,
    /// steerdns.toml as of startup, used to tell the operator which changes require a restart.
    pub(crate) startup_config: Arc<ServerConfig>,
    /// The active steerdns.toml.
    pub(crate) active_config: Arc<ServerConfig>,
    /// Holds the services and clusters that a new configuration is compared with to detect removals.
    pub(crate) removal_guard: RemovalGuard,
    /// The active files that were not empty, so that a reload can reject a file that has since been emptied.
    pub(crate) non_empty_files: Arc<FileEmptiness>,
    pub(crate) known_notes: KnownNotes,
    pub(crate) stage: ReloadStage,
    /// Reloads waiting for the one in progress.
    pub(crate) queue: VecDeque<ReloadJob>,
}

/// The notes on the active configuration, by file name, source line and message. A reload reports only new notes.
pub(crate) struct KnownNotes(HashSet<u64>);

impl KnownNotes {
    pub(crate) fn new(diagnostics: &[Diagnostic]) -> KnownNotes {
        KnownNotes(diagnostics.iter().filter_map(KnownNotes::key).collect())
    }

    fn key(diagnostic: &Diagnostic) -> Option<u64> {
        let [file, before, rest] = diagnostic.span.as_ref().map_or([None; 3], |span| {
            let (before, rest) = span.source.text.split_at_checked(span.range.start).unwrap_or_default();
            // Each commit is checked out in a directory of its own.
            [span.source.path.rsplit('/').next(), before.rsplit('\n').next(), rest.lines().next()]
        });
        let parts = [file, before, rest, Some(&diagnostic.message)].into_iter().flatten();
        (diagnostic.severity == Severity::Note).then(|| stable_digest(parts.map(str::as_bytes)))
    }

    fn remove_from(&self, diagnostics: &mut Vec<Diagnostic>) {
        diagnostics.retain(|diagnostic| KnownNotes::key(diagnostic).is_none_or(|key| !self.0.contains(&key)));
    }
}

pub(crate) enum ReloadStage {
    Idle,
    /// A background thread is loading the configuration.
    Loading,
    /// The configuration is valid. It becomes active with the next snapshot, or once new clusters have been
    /// probed. The operator then receives this report as the reply.
    Activating(ReloadReplySender, ReloadReport),
}

impl ConfigReloader {
    /// Starts a reload, or queues it behind the one in progress, which may have read files that have since
    /// changed.
    pub(crate) fn enqueue(&mut self, reload: ReloadJob) {
        self.queue.push_back(reload);
        self.start_next();
    }

    /// Starts the next queued reload on a background thread, unless one is in progress.
    fn start_next(&mut self) {
        while matches!(self.stage, ReloadStage::Idle) {
            let Some(reload) = self.queue.pop_front() else { return };
            // Hand over the request only after the thread has started, so that the operator always gets a
            // reply.
            let (request_tx, request_rx) = std_mpsc::channel();
            match spawn_background("reload", self.build_load_job(&reload, request_rx)) {
                Ok(()) => {
                    let _ = request_tx.send(reload);
                    self.stage = ReloadStage::Loading;
                }
                Err(error) => {
                    let message = format!("reload failed: cannot start the loader thread: {error}");
                    tracing::error!("{message}");
                    let _ = reload.reply.send(Err(AdminError::internal(message).into()));
                }
            }
        }
    }

    /// Returns the closure that loads and validates the configuration on a background thread, so that the
    /// publisher is not blocked. It receives ownership of the request through `request_rx`.
    fn build_load_job(
        &self,
        reload: &ReloadJob,
        request_rx: std_mpsc::Receiver<ReloadJob>,
    ) -> impl FnOnce() + Send + use<> {
        let requests = self.context.requests.clone();
        let inputs = LoadInputs {
            loader: Arc::clone(&self.loader),
            cookie_secret: self.cookie_secret,
            key_manager: self.key_manager.clone(),
            serial_store: Arc::clone(&self.serial_store),
            current: arc_swap::Guard::into_inner(self.context.snapshot_cell.load()),
            tree: reload.working_copy.clone().or_else(|| self.active_config.working_copy.clone()),
            non_empty_files: Arc::clone(&self.non_empty_files),
            baseline: Arc::clone(&self.removal_guard.baseline),
            config: Arc::clone(&self.active_config),
            write_permit: Arc::clone(&self.last_good_writer.permit),
        };

        move || {
            let Ok(reload) = request_rx.recv() else { return };
            let mut stale_serials = Vec::new();
            // A panic in the loader is a bug, but it must not block later reloads.
            let outcome = catch_unwind(AssertUnwindSafe(|| inputs.load(&reload, &mut stale_serials)));
            let (load_result, removal_check) = outcome.unwrap_or_else(|_| {
                let message = "internal error while loading the configuration; this is a bug";
                let loaded = Err(vec![Diagnostic::global_error(message)]);
                (TrackedLoad { result: loaded, stamps: FileStamps::default() }, RemovalCheck::default())
            });

            let is_rejected = load_result.result.is_err();
            requests.send_blocking(PublisherRequest::LoadFinished(
                Box::new(load_result),
                Box::new(removal_check),
                stale_serials,
                reload,
            ));
            // Return the memory of a rejected configuration to the OS. For a valid one, `post_load` does this
            // after its work.
            if is_rejected {
                release_free_memory();
            }
        }
    }

    /// Activates a valid configuration, or sends the errors to the requester. Returns whether it was
    /// accepted. `stale_serials` warns about zones that changed without a serial increase.
    pub(crate) fn handle_load_result(
        &mut self,
        load_result: TrackedLoad,
        removal_check: RemovalCheck,
        stale_serials: &[Diagnostic],
        reload: ReloadJob,
        publisher: &mut Publisher,
    ) -> bool {
        let TrackedLoad { result: loaded, stamps: file_versions } = load_result;
        let is_from_disk = reload.confirmation != OperatorConfirmation::LastGood;
        if let Ok(loaded) = &loaded {
            self.active_config = Arc::new(loaded.server.clone());
        }

        let config = Arc::clone(&self.active_config);
        let is_accepted = loaded.is_ok();
        if is_from_disk {
            let _ = self.watcher_tx.send(WatchedFiles {
                file_versions: file_versions.clone(),
                is_accepted,
                config,
                rtt_tables: loaded.as_ref().ok().map(|loaded| loaded.rtt_tables.clone()),
            });
        }
        if reload.working_copy.is_none()
            && let Some(git_sync) = &self.context.git_sync
        {
            // A commit may have been rejected because of files outside the repository, which this reload has
            // just reread.
            git_sync.send(GitSyncCommand::Poll);
        }

        match loaded {
            Ok(loaded) => {
                self.activate_config(loaded, file_versions, removal_check, stale_serials, reload, publisher)
            }
            Err(mut diagnostics) => {
                self.known_notes.remove_from(&mut diagnostics);
                let mut inputs = AlertInputs::clone(&self.alert_inputs.borrow());
                // `reload --accept-losses`, which the alert advises, does not end a pin.
                let repository = self.context.stats.state.repository_state();
                let is_resume =
                    reload.working_copy.is_some() && repository.is_some_and(|state| state.pin.is_some());
                if let Some(removals) = removal_check.pending_removals
                    && !is_resume
                {
                    inputs = inputs.with_pending_removals(removals);
                } else if reload.working_copy.is_none() && is_from_disk {
                    // For a rejected commit, `git_sync` raises the alert instead.
                    inputs = inputs.with_rejected_reload(&diagnostics, unix_now());
                }
                self.alert_inputs.send_replace(Arc::new(inputs));

                let message = report_rejected(&diagnostics, &self.context.stats);
                let _ = reload.reply.send(Err(rejection_error(message, &diagnostics)));
                self.stage = ReloadStage::Idle;
                self.start_next();
            }
        }
        is_accepted
    }

    /// Hands a valid configuration to `publisher`, updates the state that depends on it, such as the removal
    /// baseline, and prepares the operator's reply.
    fn activate_config(
        &mut self,
        mut loaded: LoadedConfig,
        file_versions: FileStamps,
        removal_check: RemovalCheck,
        stale_serials: &[Diagnostic],
        reload: ReloadJob,
        publisher: &mut Publisher,
    ) {
        let ReloadJob { confirmation, kind, table, reply, .. } = reload;
        // The commit that an operator rolls back to is what later commits are compared with.
        let confirmation = match kind {
            ReloadKind::Rollback => OperatorConfirmation::Accepted,
            ReloadKind::Normal => confirmation,
        };
        let removed_services = removal_check.removals.services.clone();
        let removed =
            self.removal_guard.update_baseline(removal_check, confirmation, &self.active_config, unix_now());
        // A destructive configuration does not replace the last good copy until an operator accepts the
        // removals.
        let is_good = loaded.expectations.failures.is_empty()
            && removed.is_none()
            && confirmation != OperatorConfirmation::LastGood;
        let last_good_source = is_good.then(|| LastGoodSource {
            config: Arc::clone(&self.active_config),
            file_versions: file_versions.clone(),
            commit: loaded.plan.settings.commit.clone(),
            unusable_sources: loaded.unusable_files.clone(),
        });

        let known_notes = std::mem::replace(&mut self.known_notes, KnownNotes::new(&loaded.diagnostics));
        known_notes.remove_from(&mut loaded.diagnostics);
        self.non_empty_files = Arc::new(std::mem::take(&mut loaded.emptiness));
        let post_load_work =
            loaded.cache_update.take().filter(|_| confirmation != OperatorConfirmation::LastGood);
        loaded.unusable_files =
            self.context.stats.state.set_unusable_files(std::mem::take(&mut loaded.unusable_files));

        let mut changes = ReloadChanges::new(publisher, &loaded.plan, &removed_services);
        if let Some(policy) = self.read_policy_to_keep(&loaded) {
            Arc::make_mut(&mut loaded.plan.settings.access).read_policy = policy;
            changes.remarks.push("the admin listener still requires a token at its old address".into());
        }
        if let Some(fault) = loaded.unusable_files.iter().find(|fault| Some(&*fault.file) == table.as_deref())
        {
            changes.remarks.push(format!("kept the last known good version of {}", fault.file));
        }
        let report =
            report_reload(self, &loaded, file_versions, changes, table, removed.as_ref(), stale_serials);
        self.stage = ReloadStage::Activating(reply, report);

        let pending_removals = (confirmation == OperatorConfirmation::LastGood)
            .then(|| removals_after_restore(&self.alert_inputs.borrow()));
        self.alert_inputs.send_replace(Arc::new(AlertInputs {
            applied_removals: removed,
            pending_removals,
            ..AlertInputs::from_config(&loaded)
        }));
        self.config_tx.send_replace(Arc::clone(&self.active_config));

        self.context.stats.state.set_location_source(LocationSource::new(&loaded));
        let LoadedConfig { mut plan, geo_data: geography, databases, .. } = loaded;
        let now = Instant::now();
        self.context.stats.state.set_geo_sources(ActiveGeoSources::new(geography), databases);
        self.context.stats.metrics.register_plan(&mut plan);
        self.context.stats.metrics.record_reload(true, now);
        publisher.handle_event(PublisherEvent::PlanLoaded(Arc::new(plan)), now);
        spawn_post_load_work(
            post_load_work,
            last_good_source,
            &self.last_good_writer,
            self.context.requests.clone(),
            Arc::clone(&self.context.audit_log),
        );
    }

    /// A listener that `loaded` disables or moves stays open until the restart, and the new `read` was not meant for it.
    fn read_policy_to_keep(&self, loaded: &LoadedConfig) -> Option<ReadPolicy> {
        let bound = self.startup_config.admin.as_ref()?;
        let is_same_address =
            loaded.server.admin.as_ref().is_some_and(|admin| admin.value.listen == bound.value.listen);
        let current = self.context.snapshot_cell.load().plan.settings.access.read_policy;
        (!is_same_address && loaded.plan.settings.access.read_policy < current).then_some(current)
    }

    /// Tells the requester of the current reload that the new configuration is active, and starts the next
    /// queued reload.
    pub(crate) fn finish_reload(&mut self, changed_checks: Option<&ChangedCheckResults>) {
        if let ReloadStage::Activating(reply, mut report) =
            std::mem::replace(&mut self.stage, ReloadStage::Idle)
        {
            if let Some(results) = changed_checks {
                let notice = report_changed_checks(results);
                report.message += &format!("\n{notice}");
                report.summary += &format!("\n{notice}");
                report.notices.push(notice);
            }
            let _ = reply.send(Ok(report));
        }
        self.start_next();
    }
}

/// Returns the details for the `ReloadHeld` alert after `steerdns reload --last-good`: what the configuration
/// on disk removes, if `inputs` has that, and otherwise just that the last good configuration was restored.
fn removals_after_restore(inputs: &AlertInputs) -> LargeRemoval {
    let previous = inputs.applied_removals.as_ref().or(inputs.pending_removals.as_ref()).cloned();
    let message = "an operator restored the last known good configuration".into();
    previous.unwrap_or_else(|| LargeRemoval {
        since: unix_now(),
        description: message,
        is_from_repository: false,
        is_noncritical: false,
    })
}

/// Logs what a successful reload changes, and returns the reply. Settings that differ from those at
/// startup and require a restart are listed, and recorded in the server's stats.
fn report_reload(
    reloader: &ConfigReloader,
    loaded: &LoadedConfig,
    file_versions: FileStamps,
    changes: ReloadChanges,
    table: Option<String>,
    destructive: Option<&LargeRemoval>,
    stale_serials: &[Diagnostic],
) -> ReloadReport {
    let stats = &reloader.context.stats;
    let mut message = String::from("reloaded");
    changes.remarks.iter().for_each(|text| message += &format!("; {text}"));

    let changed = reloader.startup_config.changes_requiring_restart(&loaded.server);
    if !changed.is_empty() {
        message += &format!("; restart required to apply changes to {}", changed.join(", "));
    }
    stats.state.listeners.set_pending_restart(changed, unix_now());

    let removal_warning = Vec::from_iter(destructive.map(LargeRemoval::format_warning));
    let diagnostics = [&loaded.diagnostics[..], &loaded.expectations.failures].concat();
    let all_lines = render_lines(&[&diagnostics, stale_serials].concat());
    let reply = [vec![message.clone()], removal_warning.clone(), all_lines].concat().join("\n");

    let has_removals = changes.has_removals || destructive.is_some();
    let removed_zones = changes.removed_zones;
    let commit = loaded.plan.settings.commit.as_ref().map(|commit| commit.id.to_string());
    let report = reply.clone();
    stats
        .events()
        .publish(unix_now(), &EventPayload::Reload { commit, table, removed_zones, report, has_removals });

    let (notes, warnings): (Vec<Diagnostic>, Vec<Diagnostic>) =
        diagnostics.into_iter().partition(|diagnostic| diagnostic.severity == Severity::Note);
    let new_findings = render_lines(&[stale_serials, &notes].concat());
    ReloadReport {
        message: reply,
        summary: [vec![message], new_findings.clone()].concat().join("\n"),
        warnings: render_lines(&warnings),
        notices: [new_findings, changes.remarks, removal_warning].concat(),
        loaded_files: add_inventory_files(file_versions, &loaded.plan.inventory),
    }
}

/// A load does not read these files, but a commit can change them.
fn add_inventory_files(mut files: FileStamps, inventory: &Inventory) -> FileStamps {
    for cluster in &inventory.clusters {
        if let Some(discovery) = &cluster.discovery
            && let DiscoverySource::File(path) = &discovery.source
        {
            files.record_file(path);
        }
    }
    files
}

fn render_lines(diagnostics: &[Diagnostic]) -> Vec<String> {
    render::render_diagnostics(diagnostics, render::DiagnosticFormat::Short)
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Logs `results`, and returns them as a line of the reply.
fn report_changed_checks(results: &ChangedCheckResults) -> String {
    if results.failed == 0 {
        tracing::info!("after the reload, {results}");
        return format!("note: {results}");
    }
    tracing::warn!("after the reload, {results}");
    format!("warning: {results}")
}

fn rejection_error(message: String, diagnostics: &[Diagnostic]) -> ReloadError {
    let error = AdminError::conflict(message);
    let errors = render::rendered_errors(diagnostics);
    let Some((first, others)) = errors.split_first() else { return error.into() };
    let first = render::render_diagnostics(std::slice::from_ref(*first), render::DiagnosticFormat::Short);
    let first_error = first.lines().next().unwrap_or_default().to_owned();
    ReloadError { error, first_error, other_errors: others.len() }
}

/// Logs and counts the rejection, and adds it to the event stream. Returns the errors as the reply. It omits
/// warnings, because the history takes the first line for the reason.
fn report_rejected(diagnostics: &[Diagnostic], stats: &ServerStats) -> String {
    stats.metrics.record_reload(false, Instant::now());
    let errors: Vec<Diagnostic> =
        diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error).cloned().collect();
    let reply = render::render_diagnostics(&errors, render::DiagnosticFormat::Short);
    let occasion = RejectionOccasion::Reload { diagnostics: reply.trim_end().into() };
    stats.events().publish(unix_now(), &EventPayload::Rejected { commit: None, occasion });
    reply
}
