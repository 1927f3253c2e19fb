//! Rollbacks: pins an earlier git commit, or resumes following the branch.

use std::sync::Arc;

use super::git_sync::{CommitError, GitSync, INTERACTIVE_GIT_TIMEOUT, git_error_kind};
use crate::overrides::sanitize_line;
use crate::requests::ExpectationMode;
use steerdns_core::base::text::format_and_more;
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, GitSyncState, short_commit_id};
use steerdns_core::observability::event::CommitAction;
use steerdns_io::admin::error::AdminError;
use steerdns_io::admin::requests::RollbackRequest;
use steerdns_io::clock::unix_now;
use steerdns_io::git::command::GitError;

impl GitSync {
    /// Activates and pins the requested commit, or the previous good one if none is given. Returns the reply
    /// for the operator.
    pub(crate) fn roll_back(&mut self, request: &RollbackRequest) -> Result<String, AdminError> {
        let why = sanitize_line(&request.why);
        let who = sanitize_line(&request.who);
        if why.is_empty() {
            return Err(AdminError::invalid(
                "a reason is required (for example, `--reason \"c0ffee routes Asia to Europe\"`)",
            ));
        }
        let who = if who.is_empty() { "unknown".into() } else { who };

        let id: Arc<str> = match &*request.commit {
            "" => self.previous_good_commit()?,
            prefix => self.resolve_commit(prefix)?.into(),
        };
        let warnings = self.apply_commit(&id, ExpectationMode::ReportOnly).map_err(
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

    /// Returns the good commit that preceded the active one. Fails if there is none, or if the newest
    /// commit was rejected: the operator probably wants to undo that commit, which was never active.
    fn previous_good_commit(&self) -> Result<Arc<str>, AdminError> {
        let GitSyncState { good_commits: good, active_commit: active, .. } = &self.status;
        let index = good.iter().position(|id| id == active);
        let previous = index.and_then(|index| good.get(index + 1));
        if let Some((rejected, previous)) = self.status.rejected.as_ref().zip(previous) {
            return Err(AdminError::conflict(format!(
                "nothing was rolled back: the newest commit {} was rejected, so commit {} is still active; to \
                 undo the active commit, specify a commit ID, such as {}",
                short_commit_id(&rejected.id),
                short_commit_id(active),
                short_commit_id(previous)
            )));
        }
        previous.cloned().ok_or_else(|| {
            let known: Vec<&str> =
                good.iter().filter(|id| *id != active).map(|id| short_commit_id(id)).collect();
            AdminError::conflict(match known.is_empty() {
                true => "no previous commit to roll back to: specify a commit ID".into(),
                false => format!(
                    "no earlier known good commit to roll back to: specify a commit ID, such as {}",
                    known.join(", ")
                ),
            })
        })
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

    /// Removes the pin, and applies the branch's newest commit. Returns the reply for the operator.
    pub(crate) fn resume_branch(&mut self, request: &RollbackRequest) -> Result<String, AdminError> {
        let Some(pin) = self.status.pin.take() else {
            return Err(AdminError::conflict(format!(
                "no commit is pinned; already following branch {}",
                self.status.branch
            )));
        };

        let write_error = self.persist_commits().err();
        self.report_commit(&pin.id, CommitAction::Unpinned { who: sanitize_line(&request.who) });

        let mut reply = format!("resumed following branch {}", self.status.branch);
        let newest = match self.fetch_branch(INTERACTIVE_GIT_TIMEOUT) {
            Some(newest) => newest,
            None => {
                let reason = self.status.fetch_failure.as_ref().map(|failure| failure.message.to_string());
                reply += &format!(
                    "; the fetch failed ({}), so the previously fetched commit was used",
                    reason.unwrap_or_default()
                );
                match self.mirror.branch_tip(self.git_limit()) {
                    Ok(newest) => newest.into(),
                    Err(_) => return Ok(reply),
                }
            }
        };

        let mut warnings = String::new();
        if newest != self.status.active_commit {
            warnings = self
                .advance_to(&newest)
                .map_err(|error| AdminError { message: format!("{reply}; {error}"), ..error })?;
        }
        self.record_good_commit();

        reply += &format!("; commit {} is active", short_commit_id(&newest));
        match write_error {
            None => Ok(reply + &warnings),
            Some(error) => Err(AdminError::storage(format!(
                "{reply}; failed to save the change: {error} (if the server restarts before a retry \
                 succeeds, the old pin will be restored){warnings}"
            ))),
        }
    }
}

/// If git exited with an error status, the commit counts as not found.
fn lookup_error(error: &GitError) -> AdminError {
    match error {
        GitError::Exited { .. } | GitError::InvalidCommitId(_) => AdminError::not_found(error.to_string()),
        _ => AdminError { kind: git_error_kind(error), message: error.to_string() },
    }
}
