//! Rollbacks: pins an earlier git commit, or resumes following the branch.

use std::sync::Arc;

use super::git_sync::{CommitError, GitSync, INTERACTIVE_GIT_TIMEOUT, git_error_kind};
use crate::overrides::sanitize_line;
use crate::removal_guard::{OperatorConfirmation, read_baseline};
use crate::requests::ReloadKind;
use steerdns_core::base::text::format_and_more;
use steerdns_core::fleet::commit_history::PeerCommit;
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, GitSyncState, short_commit_id};
use steerdns_core::observability::event::CommitAction;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::RollbackRequest;
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::GitError;

impl GitSync {
    /// Activates and pins the requested commit, or the previous good one if none is given. Returns the reply
    /// for the operator.
    pub(crate) fn roll_back(
        &mut self,
        request: &RollbackRequest,
        peers: &[PeerCommit],
    ) -> Result<String, AdminError> {
        let why = sanitize_line(&request.why);
        let who = sanitize_line(&request.who);
        if why.is_empty() {
            return Err(AdminError::invalid(
                "a reason is required (for example, `--reason \"c0ffee routes Asia to Europe\"`)",
            ));
        }
        let who = if who.is_empty() { "unknown".into() } else { who };

        let id: Arc<str> = match &*request.commit {
            "" => self
                .status
                .find_rollback_target(peers, |active, other| {
                    self.is_descendant(active, other).unwrap_or(false)
                })
                .map_err(AdminError::conflict)?,
            prefix => self.resolve_commit(prefix)?.into(),
        };
        // If the mirror cannot tell, a commit counts as rolled back.
        let history = self
            .status
            .history_after_pinning(&id, |entry, pinned| self.is_descendant(entry, pinned).unwrap_or(true));
        let warnings = self.apply_commit(&id, ReloadKind::Rollback, confirmation_of(request)).map_err(
            |CommitError { kind, message: error, other_errors, .. }| {
                let more = format_and_more(other_errors);
                let rejected_id = short_commit_id(&id);
                let active_id = short_commit_id(&self.status.active_commit);
                let message = format!(
                    "commit {rejected_id} was rejected: {error}{more}; commit {active_id} is still \
                        active"
                );
                AdminError { kind, message }
            },
        )?;

        self.report_commit(&id, CommitAction::Pinned { who: who.clone(), why: why.clone() });
        self.status.good_commits = history;
        let mut status = self.status.clone();
        status.record_rollback(peers, |pinned, other| self.is_descendant(pinned, other).unwrap_or(false));
        self.status = status;
        self.status.pin =
            Some(CommitPin { id: id.clone(), operator: who.into(), reason: why.into(), since: unix_now() });

        let branch = &self.status.branch;
        let reply = format!(
            "commit {} is active and pinned; run `steerdns rollback --resume` to follow branch {branch} \
             again{warnings}",
            short_commit_id(&id)
        );
        self.persist_commits().map(|()| reply.clone()).map_err(|error| {
            AdminError::storage(format!(
                "{reply}; failed to save the pin: {error} (if the server restarts before a retry succeeds, \
                 the pin will be lost)"
            ))
        })
    }

    /// Returns `None` if the mirror cannot tell, for example because it lacks a commit.
    fn is_descendant(&self, id: &str, ancestor: &str) -> Option<bool> {
        // This also ensures that git gets nothing but an ID.
        let ancestor = self.mirror.resolve_commit(ancestor, self.git_limit()).ok()?;
        self.mirror.is_descendant(id, &ancestor, self.git_limit()).ok()
    }

    /// Removes the rolled-back commits from the history, now that the active commit is the branch's newest.
    fn forget_rolled_back_commits(&mut self) {
        self.status.record_resume();
        self.save_history(self.status.history_after_following(&self.status.active_commit));
    }

    /// Resolves a commit ID or prefix to a full ID. Fetches and retries if the mirror does not have it.
    fn resolve_commit(&mut self, prefix: &str) -> Result<String, AdminError> {
        let prefix = prefix.to_ascii_lowercase();
        match self.mirror.resolve_commit(&prefix, self.git_limit()) {
            Ok(id) => Ok(id),
            Err(unknown) => {
                self.fetch_branch(INTERACTIVE_GIT_TIMEOUT).ok_or_else(|| lookup_error(&unknown))?;
                self.mirror.resolve_commit(&prefix, self.git_limit()).map_err(|error| lookup_error(&error))
            }
        }
    }

    /// Applies the branch's newest commit, and then removes the pin. If that commit is rejected, the pin stays, as it
    /// does on the other members of a fleet. Returns the reply for the operator.
    pub(crate) fn resume_branch(&mut self, request: &RollbackRequest) -> Result<String, AdminError> {
        let confirmation = confirmation_of(request);
        // After a rollback, 0.1.0 kept the baseline of the bad commit, which makes its revert look destructive.
        if read_baseline(&self.state_dir).reduced_since.is_some() {
            let _ = self.apply_commit(&self.status.active_commit.clone(), ReloadKind::Rollback, confirmation);
        }

        let newest = self.find_newest_commit()?;
        let warnings = match self.activate_newest(newest, confirmation) {
            Ok(warnings) => warnings,
            Err(error) => return Err(self.keep_pin(error)),
        };
        let saved = self.unpin(&request.who);
        self.forget_rolled_back_commits();

        let mut reply = format!("resumed following branch {}", self.status.branch);
        if let Some(failure) = &self.status.fetch_failure {
            reply += &format!(
                "; the fetch failed ({}), so the previously fetched commit was used",
                failure.message
            );
        }
        reply += &format!("; commit {} is active", short_commit_id(&self.status.active_commit));
        match saved {
            Ok(()) => Ok(reply + &warnings),
            Err(error) => Err(AdminError::storage(format!(
                "{reply}; failed to save the change: {error} (if the server restarts before a retry \
                 succeeds, the old pin will be restored){warnings}"
            ))),
        }
    }

    /// Performs [`GitSyncCommand::FollowFleet`](crate::requests::git_sync::GitSyncCommand::FollowFleet). A rejected commit
    /// is not an error, because it raises an alert as after any other fetch.
    pub(super) fn follow_fleet(&mut self, who: &str, confirmed: Option<&str>) -> Result<String, AdminError> {
        let was_pinned = self.status.is_pinned_or_rolled_back();
        let saved = self.unpin(who);
        self.publish_status();

        let newest = self.find_newest_commit().unwrap_or_default();
        let is_confirmed = newest.as_deref() == confirmed;
        if !is_confirmed {
            let _ = self.activate_newest(newest.clone(), OperatorConfirmation::Unconfirmed);
        }

        // A later commit may be destructive only compared with the pinned one, and not with the confirmed one.
        if newest.as_ref() == Some(&self.status.active_commit) {
            self.forget_rolled_back_commits();
        } else if let Some(confirmed) = confirmed
            && (was_pinned || is_confirmed)
            && self.activate_confirmed(confirmed)
        {
            let _ = self.activate_newest(newest, OperatorConfirmation::Unconfirmed);
        }
        saved.map(|()| String::new()).map_err(AdminError::storage)
    }

    /// Returns whether the server has moved to commit `id`, which an operator confirmed on another member.
    fn activate_confirmed(&mut self, id: &str) -> bool {
        if *self.status.active_commit == *id || self.mirror.resolve_commit(id, self.git_limit()).is_err() {
            return false;
        }

        self.advance_to(&Arc::from(id), OperatorConfirmation::Accepted).is_ok()
    }

    /// If the fetch fails, returns the newest commit that was fetched before, or an error if that is not safe.
    fn find_newest_commit(&mut self) -> Result<Option<Arc<str>>, AdminError> {
        if let Some(newest) = self.fetch_branch(INTERACTIVE_GIT_TIMEOUT) {
            return Ok(Some(newest));
        }
        let Ok(cached) = self.mirror.branch_tip(self.git_limit()) else { return Ok(None) };
        let cached: Arc<str> = cached.into();

        let GitSyncState { active_commit, fetch_failure, .. } = &self.status;
        if self
            .status
            .may_resume_with_cached(&cached, |id, other| self.is_descendant(id, other).unwrap_or(false))
        {
            return Ok(Some(cached));
        }
        Err(AdminError::unavailable(format!(
            "cannot fetch the Git repository ({}), and the last fetched commit, {}, does not follow the rollback; commit {} is \
             still pinned; run `steerdns rollback --resume` again when the repository is reachable",
            fetch_failure.as_ref().map_or("interrupted", |failure| &*failure.message),
            short_commit_id(&cached),
            short_commit_id(active_commit)
        )))
    }

    /// Returns the warnings, each after a line break.
    fn activate_newest(
        &mut self,
        newest: Option<Arc<str>>,
        confirmation: OperatorConfirmation,
    ) -> Result<String, AdminError> {
        match newest {
            Some(newest) if newest != self.status.active_commit => self.advance_to(&newest, confirmation),
            _ => Ok(String::new()),
        }
    }

    /// Adds the consequence of a failed resume to its `error`.
    fn keep_pin(&mut self, error: AdminError) -> AdminError {
        let Some(pin) = &self.status.pin else { return error };
        // A pinned server does not alert on the commits that it ignores.
        self.status.rejected = None;

        let message = format!(
            "{error}; commit {} is still pinned; push a fix and run `steerdns rollback --resume` again (to confirm a \
             destructive change, add `--accept-losses`)",
            short_commit_id(&pin.id)
        );
        AdminError { message, ..error }
    }

    fn unpin(&mut self, who: &str) -> Result<(), String> {
        let Some(pin) = self.status.pin.take() else { return Ok(()) };
        let saved = self.persist_commits();
        self.report_commit(&pin.id, CommitAction::Unpinned { who: sanitize_line(who) });
        saved
    }
}

fn confirmation_of(request: &RollbackRequest) -> OperatorConfirmation {
    if request.accept_losses { OperatorConfirmation::Accepted } else { OperatorConfirmation::Unconfirmed }
}

/// If git exited with an error status, the commit counts as not found.
fn lookup_error(error: &GitError) -> AdminError {
    match error {
        GitError::Exited { .. } | GitError::InvalidCommitId(_) => AdminError::not_found(error.to_string()),
        _ => AdminError { kind: git_error_kind(error), message: error.to_string() },
    }
}
