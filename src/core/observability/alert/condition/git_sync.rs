//! The sync state of the configuration's git repository, and the alerts derived from it.

use std::sync::Arc;
use std::time::Duration;

use super::{AlertCondition, AlertKind, sanitize_line};
use crate::base::text::format_and_more;

/// The number of consecutive failed fetches that raises an alert.
const FETCH_FAILURE_THRESHOLD: u32 = 3;

/// The sync state of the tracked git repository. Times are Unix time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GitSyncState {
    pub branch: Arc<str>,
    pub active_commit: Arc<str>,
    /// The newest fetched commit of the branch.
    pub newest_commit: Option<Arc<str>>,
    /// When the last fetch succeeded.
    pub fetched_at: Option<Duration>,
    pub fetch_failure: Option<FetchFailure>,
    /// The last rejected commit, unless a good one followed it.
    pub rejected: Option<RejectedCommit>,
    pub pin: Option<CommitPin>,
    /// The commits that have been active, newest first. `fleet/commit_history` maintains them.
    pub good_commits: Vec<Arc<str>>,
    /// The commits that the fleet has rolled back, newest first, as of the last rollback or resume here.
    pub rolled_back: Vec<Arc<str>>,
}

/// A series of failed attempts to fetch the repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchFailure {
    /// When the first of these fetches failed.
    pub since: Duration,
    /// How many fetches have failed in a row.
    pub count: u32,
    /// The last error message from git.
    pub message: Arc<str>,
}

/// A commit that the server did not load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedCommit {
    pub id: Arc<str>,
    /// When the server started rejecting commits.
    pub since: Duration,
    pub first_error: Arc<str>,
    pub other_error_count: usize,
    /// Whether the commit's configuration has errors, in which case the server does not retry it.
    pub has_config_errors: bool,
}

/// A pinned commit, which stays active regardless of the branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitPin {
    pub id: Arc<str>,
    pub operator: Arc<str>,
    pub reason: Arc<str>,
    pub since: Duration,
}

/// Returns the first 12 characters of a commit ID.
pub fn short_commit_id(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

pub fn repository_conditions(state: &GitSyncState) -> Vec<AlertCondition> {
    let GitSyncState { branch, active_commit, .. } = state;
    let condition =
        |kind, since, summary: String| AlertCondition::server_wide(kind, sanitize_line(&summary), since);
    let active_id = short_commit_id(active_commit);
    let rejected = state.rejected.as_ref().map(|rejected| {
        let RejectedCommit { id, since, first_error, other_error_count, .. } = rejected;
        let more = format_and_more(*other_error_count);
        let summary = format!(
            "commit {} was rejected (still running {active_id}): {first_error}{more}",
            short_commit_id(id)
        );
        condition(AlertKind::CommitRefused, *since, summary)
    });
    let fetch_failure =
        state.fetch_failure.as_ref().filter(|fetch_failure| fetch_failure.count >= FETCH_FAILURE_THRESHOLD);
    let fetch_failure = fetch_failure.map(|FetchFailure { since, message, .. }| {
        let summary =
            format!("cannot fetch the Git repository (still running commit {active_id}): {message}");
        condition(AlertKind::RepositoryUnreached, *since, summary)
    });
    let pinned = state.pin.as_ref().map(|CommitPin { operator, reason, since, .. }| {
        let summary = format!(
            "commit {active_id} was pinned by {operator} (reason: {reason}); new commits on branch {branch} \
             are not applied"
        );
        condition(AlertKind::CommitPinned, *since, summary)
    });
    [rejected, fetch_failure, pinned].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolated_fetch_failures_raise_no_alert() {
        let fetch_failure =
            |count| FetchFailure { since: Duration::from_secs(1), count, message: "timeout".into() };
        let state =
            |count| GitSyncState { fetch_failure: Some(fetch_failure(count)), ..GitSyncState::default() };
        assert_eq!(repository_conditions(&state(2)), []);
        assert_eq!(repository_conditions(&state(3))[0].identity.kind, AlertKind::RepositoryUnreached);
    }

    #[test]
    fn summaries_name_rejected_commit_and_pinning_operator() {
        let id: Arc<str> = "0123456789abcdef0123456789abcdef01234567".into();
        let pin = CommitPin {
            id: id.clone(),
            operator: "ana".into(),
            reason: "b is slow".into(),
            since: Duration::ZERO,
        };
        let first_error = "zones/x.test.zone:3:1: error".into();
        let rejected = RejectedCommit {
            id: "fedc".into(),
            since: Duration::ZERO,
            first_error,
            other_error_count: 2,
            has_config_errors: true,
        };
        let state = GitSyncState {
            branch: "main".into(),
            active_commit: id,
            rejected: Some(rejected),
            pin: Some(pin),
            ..GitSyncState::default()
        };
        let summaries: Vec<String> =
            repository_conditions(&state).into_iter().map(|condition| condition.summary).collect();
        assert_eq!(
            summaries,
            [
                "commit fedc was rejected (still running 0123456789ab): zones/x.test.zone:3:1: error \
                 (and 2 more)",
                "commit 0123456789ab was pinned by ana (reason: b is slow); new commits on branch main are \
                 not applied"
            ]
        );
    }
}
