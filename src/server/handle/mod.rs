//! Executes operator requests that arrive through the control socket, the admin listener or a signal.

pub(crate) mod drain_progress;
pub(crate) mod drills;
mod markets;
mod node_survey;
mod preview;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::context::ServerContext;
use crate::dynamic_update::UpdateService;
use crate::error::{shutting_down, unsaved_change};
use crate::fleet::FleetHandle;
use crate::handover_tracker::HandoverTracker;
use crate::overrides::{is_scheduled, sanitize_line, validate_request};
use crate::removal_guard::OperatorConfirmation;
use crate::requests::PublisherRequest;
use crate::requests::ReloadReport;
use crate::requests::git_sync::{FetchReport, GitSyncCommand, GitSyncHandle};
use steerdns_core::base::text::join_truncated;
use steerdns_core::base::time::format_rfc3339;
use steerdns_core::fleet::commands::FleetCommand;
use steerdns_core::fleet::commit_history::FleetCommits;
use steerdns_core::health::overrides::OverrideChange;
use steerdns_io::admin::backend::AuditContext;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::{OverrideRequest, ReloadRequest, RemoveServerRequest, RollbackRequest};
use steerdns_io::admin::responses::{ChangeOutcome, ResolvedParameters};
use steerdns_io::clock::unix_now;

/// Sends requests to a running server from any thread. Every change is recorded in the audit log with its
/// result.
#[derive(Clone, Debug)]
pub struct ServerHandle {
    pub(crate) context: ServerContext,
    pub(crate) fleet: FleetHandle,
    pub(crate) updates: UpdateService,
    pub(crate) handover: Arc<HandoverTracker>,
}

/// How long a reload waits for the repository's newest commit, so that a network outage does not block the
/// operator. The reload then fails, so this must be enough to fetch and load a large commit.
const RELOAD_FETCH_TIMEOUT: Duration = Duration::from_secs(20);

/// The error returned for `--last-good` when zones come from a git repository.
const LAST_GOOD_UNAVAILABLE: &str = "`--last-good` is not available when zones come from a Git repository; run \
     `steerdns rollback --reason …` to return to the previous commit\n";

impl ServerHandle {
    /// Reloads the configuration, then fetches the git repository if there is one. Returns `Err` if the
    /// configuration or the newest commit is rejected, in which case the previous one stays active, or if the
    /// fetch fails or times out.
    pub async fn reload(&self, request: &ReloadRequest, audit: AuditContext) -> Result<String, AdminError> {
        let requested_at = Instant::now();
        let confirmation = match (request.accept_losses, request.last_good) {
            (true, _) => OperatorConfirmation::Accepted,
            (_, true) => OperatorConfirmation::LastGood,
            _ => OperatorConfirmation::Unconfirmed,
        };

        let local = match &self.context.git_sync {
            // The saved last good configuration does not include the repository's files.
            Some(_) if confirmation == OperatorConfirmation::LastGood => {
                Err(AdminError::conflict(LAST_GOOD_UNAVAILABLE))
            }
            _ => self
                .context
                .requests
                .call(|reply| PublisherRequest::reload_from_disk(confirmation, None, reply))
                .await
                .map_err(|failure| failure.error),
        };
        self.context.stats.state.has_operator_reloaded.fetch_or(local.is_ok(), Ordering::Relaxed);

        // If zones come from a repository, an operator who reloads expects its newest commit.
        let result = match (local, &self.context.git_sync) {
            (Ok(local), Some(git_sync)) => {
                fetch_after_reload(git_sync, &local, requested_at, confirmation).await
            }
            (local, _) => local.map(|report| report.message),
        };
        self.context.audit_log.record_change("reload", audit, result).await
    }

    /// Pins an earlier commit or resumes following the branch, and records this in the audit log.
    pub(crate) async fn roll_back(
        &self,
        request: RollbackRequest,
        audit: AuditContext,
    ) -> Result<ChangeOutcome, AdminError> {
        let result = self.apply_rollback(request).await;
        self.context.audit_log.record_outcome("rollback", audit, result).await
    }

    /// Also replicates the rollback to the fleet, unless it is for this server only. Returns the reply for
    /// the operator.
    async fn apply_rollback(&self, request: RollbackRequest) -> Result<ChangeOutcome, AdminError> {
        let no_git_message = "nothing to roll back: `[git]` is not configured in steerdns.toml";
        let git_sync = self.context.git_sync.as_ref().ok_or_else(|| AdminError::conflict(no_git_message))?;
        let (reply, result) = oneshot::channel();
        let local_only = request.here;
        let fleet = self.fleet.wait_for_join().await.filter(|_| !local_only);
        let operator = sanitize_line(&request.who);
        let reason = sanitize_line(&request.why);
        self.context.state_writer.ensure_responding("roll back on this nameserver")?;

        let before = self.context.stats.state.repository_state().unwrap_or_default();
        let is_resume = request.resume;
        // `--local`, or a failed resume in 0.1.0, may have left only the other members pinned.
        let resumes_only_peers = is_resume && before.pin.is_none();
        if resumes_only_peers && !fleet.is_some_and(|fleet| fleet.is_pinned()) {
            let message = format!("no commit is pinned; already following branch {}", before.branch);
            return Err(AdminError::conflict(message));
        }

        let peers = fleet.map(|fleet| fleet.member().peer_commits(Instant::now())).unwrap_or_default();
        let rolled_back =
            self.fleet.get().map(|fleet| fleet.member().rolled_back_commits()).unwrap_or_default();
        git_sync.send(GitSyncCommand::Rollback(request, FleetCommits { peers, rolled_back }, reply));
        let result = result.await.map_err(|_| shutting_down())?;
        let after = self.context.stats.state.repository_state().unwrap_or_default();
        let has_changed = after.pin != before.pin;
        let (message, error_kind) = match result {
            Ok(message) => (message, None),
            Err(error) if has_changed || resumes_only_peers => (error.message, Some(error.kind)),
            Err(error) => return Err(error),
        };

        let pin = after.pin.as_ref().map(|pin| pin.id.to_string());
        let outcome = match fleet {
            Some(fleet) => {
                let confirmed = (!after.is_pinned_or_rolled_back()).then(|| after.active_commit.to_string());
                let command = FleetCommand::Commit {
                    pin: pin.clone(),
                    confirmed,
                    rolled_back: after.rolled_back.clone(),
                };
                // Take the fleet lock only now, because git can be slow and a drain must not wait for it.
                let commands = fleet.lock_commands().await;
                format!("{message}\n{}", commands.propagate_rollback(command, &operator, &reason).await)
            }
            None => self.append_fleet_warning(message, local_only),
        };

        if let Some(kind) = error_kind {
            return Err(AdminError { kind, message: outcome });
        }
        let resolved = pin.map(|commit| ResolvedParameters { commit: Some(commit), ..Default::default() });
        Ok(ChangeOutcome { outcome, resolved })
    }

    pub(crate) async fn remove_server(
        &self,
        request: &RemoveServerRequest,
        audit: AuditContext,
    ) -> Result<String, AdminError> {
        let result = async {
            let server = sanitize_line(&request.server);
            let operator = sanitize_line(&request.who);
            let reason = sanitize_line(&request.why);

            let fleet = self.fleet.wait_for_join().await;
            if let Some(cause) = self.fleet.join_error() {
                return Err(AdminError::conflict(format!(
                    "this nameserver is not connected to its fleet: {cause}"
                )));
            }
            let fleet =
                fleet.ok_or_else(|| AdminError::conflict("this nameserver is not part of a fleet"))?;

            match (&*server, &*reason) {
                ("", _) => Err(AdminError::invalid("missing nameserver name")),
                (_, "") => Err(AdminError::invalid(
                    "a reason is required (for example, `--reason \"decommissioned\"`)",
                )),
                _ => fleet.remove_member(&server, &operator, &reason).await,
            }
        };
        let result = result.await;
        self.context.audit_log.record_change("fleet", audit, result).await
    }

    /// Sets or clears an override, waits until it is active and persisted, and audits it. The returned text
    /// describes the effect on clients.
    pub(crate) async fn override_nodes(
        &self,
        request: &OverrideRequest,
        audit: AuditContext,
    ) -> Result<ChangeOutcome, AdminError> {
        let result = self.apply_override(request).await;
        self.context.audit_log.record_outcome("override", audit, result).await
    }

    /// Also replicates the override to the fleet, unless it is for this server only. Returns the reply for
    /// the operator.
    async fn apply_override(&self, request: &OverrideRequest) -> Result<ChangeOutcome, AdminError> {
        let plan = Arc::clone(&self.context.snapshot_cell.load().plan);
        let mut change = validate_request(request, &plan.inventory, Instant::now(), unix_now())
            .map_err(AdminError::invalid)?;
        let market = self.check_market(&change, request).await?;

        let fleet_guard = match self.fleet.wait_for_join().await.filter(|_| !request.here) {
            Some(fleet) => Some(fleet.lock_commands().await),
            None => None,
        };
        if let Some(fleet_guard) = &fleet_guard {
            fleet_guard.stamp_override(&mut change);
        }
        let confirmation =
            if request.yes { OperatorConfirmation::Accepted } else { OperatorConfirmation::Unconfirmed };
        let mut effect = self
            .context
            .requests
            .call(|reply| PublisherRequest::Override(change, confirmation, reply))
            .await?;

        let change = effect.change.clone();
        let write = effect.write.take();
        let stats = Arc::clone(&self.context.stats);
        let message = tokio::task::spawn_blocking(move || effect.into_message(&stats));
        let replication = match fleet_guard {
            Some(fleet_guard) => {
                fleet_guard
                    .propagate_override(&change, &sanitize_line(&request.who), &sanitize_line(&request.why))
                    .await
            }
            None => None,
        };

        let mut message = message.await.map_err(|error| {
            AdminError::internal(format!(
                "the change was applied, but its impact could not be determined: {error}"
            ))
        })?;
        let state = if is_scheduled(&change) { "scheduled" } else { "in effect" };
        let resolved = Some(resolved_parameters(&change));
        if change.target().is_market() && !is_scheduled(&change) {
            message += &self.await_market_maps(change.target(), market).await?;
        }

        let notes = match change {
            OverrideChange::Set(runtime) => {
                let handle = self.clone();
                let line = tokio::task::spawn_blocking(move || handle.describe_cache_time(&runtime)).await;
                Vec::from_iter(line.unwrap_or_default())
            }
            OverrideChange::Clear(target, _) if target.is_market() => Vec::new(),
            OverrideChange::Clear(target, _) => self.describe_obstacles(target).await,
        };
        for note in notes {
            message = format!("{message}\n{note}");
        }

        let outcome = match replication {
            Some(replication) => format!("{message}\n{replication}"),
            None => self.append_fleet_warning(message, request.here),
        };

        if let Some(write) = write {
            write.wait().await.map_err(|error| unsaved_change(&outcome, state, &error))?;
        }
        Ok(ChangeOutcome { outcome, resolved })
    }

    /// Warns if a change reached only this server because it has no fleet or has failed to join it, unless the
    /// change was meant to be `local_only`.
    fn append_fleet_warning(&self, message: String, local_only: bool) -> String {
        if local_only {
            return message;
        }
        match self.fleet.join_error() {
            Some(reason) => {
                format!(
                    "{message}\napplied only on this nameserver, which is not connected to its fleet: {reason}"
                )
            }
            None if self.fleet.get().is_some() => message,
            None => {
                let snapshot = self.context.snapshot_cell.load();
                let mut zones = snapshot.plan.served_zones.iter();
                let Some(zone) = zones.find(|zone| zone.nameservers.len() > 1) else { return message };
                format!(
                    "{message}\napplied only on this nameserver; repeat it on the others (the zone lists {})",
                    join_truncated(zone.nameservers.keys(), MAX_LISTED_NAMESERVERS)
                )
            }
        }
    }
}

const MAX_LISTED_NAMESERVERS: usize = 4;

fn resolved_parameters(change: &OverrideChange) -> ResolvedParameters {
    let (target, start) = match change {
        OverrideChange::Set(runtime) => (&runtime.target, runtime.scheduled_start),
        OverrideChange::Clear(target, _) => (target, None),
    };
    let begins = start.map(|start| format_rfc3339(Duration::from_millis(start.unix_ms)));
    ResolvedParameters { target: Some(target.to_string()), begins, commit: None }
}

/// Returns the reply to the whole reload. `local` is the report on the local files, with the commit that was then active.
async fn fetch_after_reload(
    git_sync: &GitSyncHandle,
    local: &ReloadReport,
    requested_at: Instant,
    confirmation: OperatorConfirmation,
) -> Result<String, AdminError> {
    let (reply, fetched) = oneshot::channel();
    git_sync.send(GitSyncCommand::Fetch(requested_at, confirmation, reply));
    let fetched = match tokio::time::timeout(RELOAD_FETCH_TIMEOUT, fetched).await {
        Ok(fetched) => fetched.unwrap_or_else(|_| Err(shutting_down())),
        Err(_) => Err(AdminError::unavailable(
            "the Git fetch has not finished yet; run `steerdns status` to see the active commit",
        )),
    };

    match fetched {
        Ok(FetchReport { status, new_commit_warnings: Some(warnings) }) => {
            Ok(format!("{}\n{status}{warnings}", local.summary))
        }
        Ok(FetchReport { status, new_commit_warnings: None }) => Ok(format!("{}\n{status}", local.message)),
        Err(error) => Err(AdminError {
            kind: error.kind,
            message: format!("{}\nlocal files {}", error.message.trim_end(), local.message),
        }),
    }
}
