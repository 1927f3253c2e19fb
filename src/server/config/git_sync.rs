//! Syncs zones from a git repository: fetches the branch and activates new commits unless one is pinned.
//!
//! ```text
//! every interval: fetch -> verify signature -> check out -> reload -> active, also after a restart
//!                                                              \--rejected: an alert fires, and the old commit stays active
//! ```
//!
//! A single thread runs every step with a timeout, so a network outage neither piles up work nor delays
//! responses.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::{Duration, Instant};

use serde_json::json;

use super::git_pin::restore_commits;
use crate::audit_log::AuditLog;
use crate::process::privileges;
use crate::removal_guard::OperatorConfirmation;
use crate::requests::git_sync::{FetchReport, GitSyncCommand, GitSyncHandle};
use crate::requests::{PublisherRequest, PublisherSender, ReloadError, ReloadJob, ReloadKind};
use crate::state_writer::StateWriter;
use crate::stats::ServerStats;
use steerdns_config::server::ServerConfig;
use steerdns_config::server::git::CURRENT_LINK;
use steerdns_core::fleet::commit_history::FleetCommits;
use steerdns_core::observability::alert::condition::git_sync::{
    FetchFailure, GitSyncState, RejectedCommit, short_commit_id,
};
use steerdns_core::observability::event::{CommitAction, EventPayload, RejectionOccasion};
use steerdns_io::admin::backend::AuditActor;
use steerdns_io::admin::error::{AdminError, AdminErrorKind};
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::{GitError, GitLimits};
use steerdns_io::git::mirror::GitMirror;
use steerdns_io::load::file_stamps::FileStamps;
use steerdns_io::state::{self, COMMITS_FILE, StoredCommits};

/// Timeout for one git command. It allows for the first fetch of a large repository over a slow link.
pub(crate) const GIT_TIMEOUT: Duration = Duration::from_mins(5);
/// Initial fetch timeout. Each failure extends it by the same amount, up to [`GIT_TIMEOUT`], so an
/// unreachable repository is reported quickly and a slow one eventually succeeds.
const BASE_FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Fetch timeout when an operator is waiting at a terminal.
pub(crate) const INTERACTIVE_GIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of good commits whose working copies are retained, so that a rollback needs no network access.
const MAX_WORKING_COPIES: usize = 5;

/// Returns the local mirror of the configured git repository, if there is one.
pub(crate) fn configured_mirror(config: &ServerConfig) -> Option<GitMirror> {
    let user = config.user.as_ref().and_then(|user| privileges::resolve_git_user(&user.value));
    config.git.as_ref().map(|git| GitMirror::new(git.value.clone(), user))
}

pub(crate) struct GitSync {
    pub(crate) mirror: GitMirror,
    /// The notices from the reload of the active commit, each after a line break, until a reply has shown them.
    reload_notices: String,
    /// When this process last activated a commit, and the warnings about it.
    last_activation: Option<(Instant, String)>,
    /// The files of the commit that this process last activated.
    loaded_files: FileStamps,
    /// Why the commit in `status.rejected` was rejected.
    rejection_kind: AdminErrorKind,
    pub(super) state_dir: PathBuf,
    pub(crate) status: GitSyncState,
    requests: PublisherSender,
    stats: Arc<ServerStats>,
    state_writer: Arc<StateWriter>,
    /// Records new commits.
    audit_log: Arc<AuditLog>,
    /// Set to interrupt git for a rollback or for shutdown.
    interrupt: Arc<AtomicBool>,
    poll_pending: Arc<AtomicBool>,
}

/// Why a commit was rejected.
pub(crate) struct CommitError {
    pub(crate) kind: AdminErrorKind,
    pub(crate) message: String,
    pub(crate) other_errors: usize,
    /// Whether the commit's configuration has errors. Such a commit is retried only after a reload, which may
    /// have changed the local files.
    is_config_error: bool,
}

impl From<GitError> for CommitError {
    /// A failed git command is not a configuration error.
    fn from(error: GitError) -> CommitError {
        CommitError {
            kind: git_error_kind(&error),
            message: error.to_string(),
            other_errors: 0,
            is_config_error: false,
        }
    }
}

pub(super) fn git_error_kind(error: &GitError) -> AdminErrorKind {
    match error {
        GitError::Exited { .. } | GitError::InvalidCommitId(_) | GitError::UnverifiedSignature(_) => {
            AdminErrorKind::Conflict
        }
        GitError::TimedOut(_) | GitError::Canceled => AdminErrorKind::Unavailable,
        GitError::NotInstalled | GitError::Io(_) => AdminErrorKind::Internal,
    }
}

impl GitSync {
    /// Returns `None` if no repository is configured.
    pub(crate) fn new(
        config: &ServerConfig,
        requests: PublisherSender,
        stats: &Arc<ServerStats>,
        state_writer: &Arc<StateWriter>,
        audit_log: &Arc<AuditLog>,
    ) -> Option<GitSync> {
        let mirror = configured_mirror(config)?;
        let stored = restore_commits(&config.state, &mirror);
        let status = GitSyncState {
            branch: mirror.settings().branch.clone(),
            active_commit: mirror.active_commit().unwrap_or_default().into(),
            good_commits: stored.known_good,
            pin: stored.pin,
            ..GitSyncState::default()
        };

        let git_sync = GitSync {
            mirror,
            reload_notices: String::new(),
            last_activation: None,
            loaded_files: FileStamps::default(),
            rejection_kind: AdminErrorKind::Conflict,
            state_dir: config.state.clone(),
            status,
            requests,
            stats: Arc::clone(stats),
            state_writer: Arc::clone(state_writer),
            audit_log: Arc::clone(audit_log),
            interrupt: Arc::default(),
            poll_pending: Arc::default(),
        };
        git_sync.publish_status();
        Some(git_sync)
    }

    pub(crate) fn command_channel(&self) -> (GitSyncHandle, std_mpsc::Receiver<GitSyncCommand>) {
        let (commands, receiver) = std_mpsc::channel();
        let interrupt = Arc::clone(&self.interrupt);
        let poll_pending = Arc::clone(&self.poll_pending);
        (GitSyncHandle { commands, interrupt, poll_pending }, receiver)
    }

    /// Runs the git sync thread until shutdown.
    pub(crate) fn run(mut self, commands: &std_mpsc::Receiver<GitSyncCommand>) {
        self.save_history(self.status.history_after_restart());
        if !self.state_dir.join(COMMITS_FILE).exists() {
            let _ = self.persist_commits();
        }

        let interval = self.mirror.settings().interval;
        let mut next_poll = Instant::now();
        // Start time of the last fetch that a reload requested.
        let mut fetch_started: Option<Instant> = None;
        loop {
            let command = commands.recv_timeout(next_poll.saturating_duration_since(Instant::now()));
            match command {
                Ok(GitSyncCommand::Rollback(request, FleetCommits { peers, rolled_back }, reply)) => {
                    self.status.rolled_back = rolled_back;
                    self.interrupt.store(false, Ordering::Relaxed);
                    let result = if request.resume {
                        self.resume_branch(&request)
                    } else {
                        self.roll_back(&request, &peers)
                    };
                    self.publish_status();
                    if result.is_ok() {
                        self.reload_notices.clear();
                    }
                    let _ = reply.send(result);
                    continue;
                }
                Ok(GitSyncCommand::FollowFleet { who, confirmed, rolled_back, reply }) => {
                    self.status.rolled_back = rolled_back;
                    self.interrupt.store(false, Ordering::Relaxed);
                    let result = self.follow_fleet(&who, confirmed.as_deref());
                    self.reload_notices.clear();
                    let _ = reply.send(result);
                }
                Ok(GitSyncCommand::Poll) => {
                    self.poll_pending.store(false, Ordering::Relaxed);
                    fetch_started = Some(Instant::now());
                    self.poll_repository(true, OperatorConfirmation::Unconfirmed);
                }
                Ok(GitSyncCommand::Fetch(requested_at, confirmation, reply)) => {
                    if confirmation != OperatorConfirmation::Unconfirmed
                        || fetch_started.is_none_or(|fetch_started| fetch_started < requested_at)
                    {
                        fetch_started = Some(Instant::now());
                        self.poll_repository(true, confirmation);
                    }

                    let activation = self.last_activation.clone().filter(|(time, _)| *time >= requested_at);
                    let new_commit_warnings = activation.map(|(_, warnings)| warnings);
                    let status =
                        self.describe_status().map(|status| FetchReport { status, new_commit_warnings });
                    let has_notices = status.is_ok();
                    if reply.send(status).is_ok() && has_notices {
                        self.reload_notices.clear();
                    }
                }
                Err(std_mpsc::RecvTimeoutError::Timeout) => {
                    self.poll_repository(false, OperatorConfirmation::Unconfirmed)
                }
                Ok(GitSyncCommand::Shutdown) | Err(std_mpsc::RecvTimeoutError::Disconnected) => return,
            }

            self.publish_status();
            next_poll = Instant::now() + interval;
        }
    }

    /// Fetches the branch and applies its newest commit unless one is pinned. A commit with configuration
    /// errors is retried only if `retry_rejected` is set, because after a reload the local files may provide
    /// what it was missing.
    fn poll_repository(&mut self, retry_rejected: bool, confirmation: OperatorConfirmation) {
        if let Some(pin) = self.status.pin.clone().filter(|pin| pin.id != self.status.active_commit) {
            // After a restart the active commit may differ from the pinned one, for example if the disk
            // failed while it was being activated.
            if let Err(error) = self.apply_commit(&pin.id, ReloadKind::Rollback, confirmation) {
                tracing::error!("failed to activate pinned commit {}: {}", pin.id, error.message);
            }
        }
        let failures = self.status.fetch_failure.as_ref().map_or(0, |fetch_failure| fetch_failure.count);
        let timeout = BASE_FETCH_TIMEOUT.saturating_mul(failures.saturating_add(1)).min(GIT_TIMEOUT);
        let Some(newest) = self.fetch_branch(timeout) else { return };
        let GitSyncState { active_commit: active, rejected, pin, .. } = &self.status;
        if pin.is_some() {
            return;
        }
        if newest == *active {
            self.status.rejected = None;
            return;
        }
        if !retry_rejected
            && rejected.as_ref().is_some_and(|rejected| rejected.id == newest && rejected.has_config_errors)
        {
            return;
        }
        let _ = self.advance_to(&newest, confirmation);
    }

    /// Describes the result of the last git fetch for an operator: which commit is active or pinned. Returns
    /// `Err` if the fetch failed or the newest commit was rejected.
    fn describe_status(&self) -> Result<String, AdminError> {
        let GitSyncState { active_commit: active, fetch_failure, rejected, pin, .. } = &self.status;
        let active_id = short_commit_id(active);
        match (fetch_failure, rejected, pin) {
            (Some(fetch_failure), ..) => Err(AdminError::unavailable(format!(
                "cannot fetch the Git repository, so commit {active_id} is still active: {}",
                fetch_failure.message
            ))),
            (_, _, Some(_)) => Ok(format!("commit {active_id} is pinned")),
            (_, Some(rejected), _) => Err(AdminError {
                kind: self.rejection_kind,
                message: format!(
                    "commit {} was rejected: {}; commit {active_id} is still active",
                    short_commit_id(&rejected.id),
                    rejected.first_error
                ),
            }),
            _ => Ok(format!("commit {active_id} is active{}", self.reload_notices)),
        }
    }

    /// Fetches the branch and returns its newest commit, or `None` if the fetch failed or was interrupted.
    pub(crate) fn fetch_branch(&mut self, timeout: Duration) -> Option<Arc<str>> {
        let fetched = self.mirror.fetch(GitLimits { timeout, ..self.git_limit() });
        if !matches!(fetched, Err(GitError::Canceled)) {
            self.stats.metrics.record_fetch(fetched.is_ok());
        }

        match fetched {
            Ok(newest) => {
                if self.status.fetch_failure.take().is_some() {
                    tracing::info!("git fetch succeeded after earlier failures");
                }
                let newest: Arc<str> = newest.into();
                self.status.newest_commit = Some(newest.clone());
                self.status.fetched_at = Some(unix_now());
                Some(newest)
            }
            Err(GitError::Canceled) => None,
            Err(error) => {
                let message: Arc<str> = error.to_string().into();
                let previous = self.status.fetch_failure.take();
                if previous.as_ref().is_none_or(|previous| previous.message != message) {
                    tracing::warn!("failed to fetch the Git repository: {message}");
                }
                self.status.fetch_failure = Some(FetchFailure {
                    since: previous.as_ref().map_or_else(unix_now, |previous| previous.since),
                    count: previous.map_or(0, |previous| previous.count).saturating_add(1),
                    message,
                });
                None
            }
        }
    }

    /// Activates `newest`, or records and reports why it was rejected. Returns the warnings, each after a line break.
    pub(crate) fn advance_to(
        &mut self,
        newest: &Arc<str>,
        confirmation: OperatorConfirmation,
    ) -> Result<String, AdminError> {
        let ancestry_check =
            check_ancestry(&self.mirror, newest, &self.status.active_commit, self.git_limit());
        let previous = Arc::clone(&self.status.active_commit);
        let mut history = self.status.history_after_following(newest);
        match ancestry_check.and_then(|()| self.apply_commit(newest, ReloadKind::Normal, confirmation)) {
            Ok(warnings) => {
                // A rollback to a commit with the same configuration would change nothing.
                let previous_tree = self.mirror.working_copy_path(&previous);
                if previous != *newest
                    && self
                        .loaded_files
                        .has_same_contents(&self.mirror.working_copy_path(newest), &previous_tree)
                {
                    history.retain(|id| *id != previous);
                }
                self.save_history(history);
                self.audit_commit(newest, Ok("applied".into()));
                Ok(warnings)
            }
            Err(CommitError { message, .. }) if self.interrupt.load(Ordering::Relaxed) => {
                Err(AdminError::unavailable(message))
            }
            Err(CommitError { kind, message, other_errors, is_config_error }) => {
                let previous = self.status.rejected.take();
                if previous
                    .as_ref()
                    .is_none_or(|previous| previous.id != *newest || *previous.first_error != *message)
                {
                    let occasion = RejectionOccasion::NewCommit {
                        active_commit: self.status.active_commit.to_string(),
                        error: message.clone(),
                    };
                    let payload = EventPayload::Rejected { commit: Some(newest.to_string()), occasion };
                    self.stats.events().publish(unix_now(), &payload);
                    self.audit_commit(newest, Err(message.clone()));
                }

                let reply = format!("commit {} was rejected: {message}", short_commit_id(newest));
                self.status.rejected = Some(RejectedCommit {
                    id: newest.clone(),
                    since: previous.map_or_else(unix_now, |previous| previous.since),
                    first_error: message.into(),
                    other_error_count: other_errors,
                    has_config_errors: is_config_error,
                });
                self.rejection_kind = kind;
                Err(AdminError { kind, message: reply })
            }
        }
    }

    /// Verifies, checks out and activates commit `id`, now and for the next start. Returns the notices of the reload.
    pub(crate) fn apply_commit(
        &mut self,
        id: &Arc<str>,
        kind: ReloadKind,
        confirmation: OperatorConfirmation,
    ) -> Result<String, CommitError> {
        self.mirror.verify_signature(id, self.git_limit())?;
        let tree = self.mirror.check_out(id, self.git_limit()).map_err(|error| match error {
            // The working copy could not be written.
            GitError::Io(_) => CommitError { kind: AdminErrorKind::Storage, ..error.into() },
            error => error.into(),
        })?;
        let shutdown_error = || CommitError::from(GitError::Canceled);
        let reload = |reply| {
            PublisherRequest::Reload(ReloadJob {
                working_copy: Some(tree.clone()),
                kind,
                confirmation,
                table: None,
                reply,
            })
        };
        let result = self.requests.try_call_blocking(reload).ok_or_else(shutdown_error)?;
        let reload_report = result.map_err(|rejection| summarize_rejection(&rejection, &tree))?;
        self.status.active_commit = id.clone();
        self.status.rejected = None;

        let mirror = self.mirror.clone();
        let commit = Arc::clone(id);
        if let Err(error) =
            self.state_writer.write_blocking(CURRENT_LINK, move |_| mirror.set_active_commit(&commit))
        {
            tracing::error!(
                "failed to record the active commit, so a restart would revert to the previous commit: \
                 {error}"
            );
        }
        self.report_commit(id, CommitAction::Activated);
        self.last_activation = Some((Instant::now(), format_lines(&reload_report.warnings, &tree)));
        self.reload_notices = format_lines(&reload_report.notices, &tree);
        self.loaded_files = reload_report.loaded_files;
        Ok(self.reload_notices.clone())
    }

    /// Also deletes working copies that are no longer needed for rollbacks.
    pub(super) fn save_history(&mut self, history: Vec<Arc<str>>) {
        if history == self.status.good_commits {
            return;
        }

        self.status.good_commits = history;
        // If the disk fails, the state writer retries the write and reports the failure.
        let _ = self.persist_commits();
        let retained = self.status.good_commits.iter().take(MAX_WORKING_COPIES).map(ToString::to_string);
        self.mirror.collect_garbage(&retained.collect::<BTreeSet<_>>(), self.git_limit());
    }

    /// Waits for the first write attempt.
    pub(crate) fn persist_commits(&self) -> Result<(), String> {
        let GitSyncState { good_commits: good, pin, .. } = &self.status;
        let stored = StoredCommits { known_good: good.clone(), pin: pin.clone() };
        self.state_writer
            .write_blocking(COMMITS_FILE, move |state_dir| state::write_commits(state_dir, &stored))
    }

    /// Copies the status into the server stats, where `/status` and the metrics read it.
    pub(super) fn publish_status(&self) {
        self.stats.state.set_repository_state(self.status.clone());
    }

    pub(crate) fn report_commit(&self, commit: &str, action: CommitAction) {
        self.stats.events().publish(unix_now(), &EventPayload::Commit { commit: commit.into(), action });
    }

    /// Records in the audit log a commit that the server applied or rejected automatically.
    fn audit_commit(&self, commit: &str, result: Result<String, String>) {
        self.audit_log.record_blocking(
            "commit",
            &AuditActor::system("repository"),
            &json!({ "commit": commit }),
            &result,
        );
    }

    pub(crate) fn git_limit(&self) -> GitLimits<'_> {
        GitLimits { timeout: GIT_TIMEOUT, cancel: &self.interrupt }
    }
}

/// If signatures are required, `newest` must descend from `active`, which prevents replay of an old signed
/// commit.
pub(crate) fn check_ancestry(
    mirror: &GitMirror,
    newest: &str,
    active: &str,
    limit: GitLimits<'_>,
) -> Result<(), CommitError> {
    if !mirror.settings().require_signature || mirror.is_descendant(newest, active, limit)? {
        return Ok(());
    }
    let old = short_commit_id(active);
    let new = short_commit_id(newest);
    let gap = if mirror.is_shallow() { ", or the repository is too shallow to show it" } else { "" };
    let message = format!(
        "not a descendant of the active commit {old}{gap} (run `steerdns rollback {new}` to apply the new \
         commit anyway)"
    );
    Err(CommitError { kind: AdminErrorKind::Conflict, message, other_errors: 0, is_config_error: false })
}

/// Reduces a failed reload to its first error, with paths relative to the working copy `tree`.
fn summarize_rejection(rejection: &ReloadError, tree: &Path) -> CommitError {
    CommitError {
        kind: rejection.error.kind,
        message: shorten_paths(&rejection.first_error, tree),
        other_errors: rejection.other_errors,
        is_config_error: true,
    }
}

/// Puts each line after a line break.
fn format_lines(lines: &[String], tree: &Path) -> String {
    lines.iter().map(|line| format!("\n{}", shorten_paths(line, tree))).collect()
}

fn shorten_paths(text: &str, tree: &Path) -> String {
    text.replace(&format!("{}/", tree.display()), "")
}
