//! Follows the repository that zones come from: fetches the branch, and puts new commits in force unless one is pinned.
//!
//! ```text
//! every interval: fetch -> check the signature -> make a working copy -> Request::Reload -> in force, also for the next start
//!                                                                                     \--rejected: an alert, and the old commit serves
//! ```
//!
//! One thread does all of it, each step with a time limit, so that a dead network piles up no work and delays no answer.
#![allow(clippy::disallowed_methods)] // A shell: it reads the clock.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc as std_mpsc;
use std::time::{Duration, Instant};

use serde_json::json;

use super::alerting::unix_now;
use super::clerk::Clerk;
use super::exporting::UNSEEN;
use super::keeping::Keeper;
use super::pinned::kept_commits;
use super::requests::{Broken, Reload, Reply, Request, Requests, Word};
use super::rollback::RollbackRequest;
use super::user;
use crate::files::server::ServerConfig;
use crate::insight::alert::git_sync::{FetchFailure, GitSyncState, RejectedCommit, short_commit_id};
use crate::insight::alert::large_removal::ROLLBACK_HINT;
use crate::io::admin::backend::AuditActor;
use crate::io::admin::events::EventKind;
use crate::io::git::command::{GitError, GitLimits};
use crate::io::git::mirror::GitMirror;
use crate::io::state::{self, COMMITS, StoredCommits};
use crate::server::stats::Stats;

/// How long one run of git may take, as for the first fetch of a large repository over a slow line.
pub(super) const GIT_WITHIN: Duration = Duration::from_secs(300);
/// How long a fetch may take at first. Each failure adds as much, up to [`GIT_WITHIN`]: a dead repository is reported soon, and a slow one
/// succeeds in the end.
const FETCH_WITHIN: Duration = Duration::from_secs(60);
/// How long a fetch may take while an operator waits at a terminal.
pub(super) const ASKED_WITHIN: Duration = Duration::from_secs(30);
/// How many good commits are remembered.
const GOOD_MAX: usize = 20;
/// How many of the good commits keep their working copies, so that a rollback needs no network.
const TREES_MAX: usize = 5;

/// A request to the thread that follows the repository.
#[derive(Debug)]
pub(super) enum Errand {
    /// Fetch the repository soon.
    Look,
    /// Fetch the repository, and reply which commit is in force and why. Without an operator's word about a commit that
    /// takes much away, a fetch that began since this time is enough.
    Fetch(Instant, Word, Reply),
    /// Pin a commit, or follow the branch again.
    Rollback(RollbackRequest, Reply),
    /// End with the server.
    End,
}

pub(super) fn mirror(server: &ServerConfig) -> Option<GitMirror> {
    let user = server.user.as_ref().and_then(|user| user::of_git(&user.value));
    server.git.as_ref().map(|git| GitMirror::new(git.value.clone(), user))
}

/// Follows a repository.
pub(super) struct Follower {
    pub(super) mirror: GitMirror,
    /// What the operator who waits says of a commit that takes much away.
    word: Word,
    /// What the commit in force took away, a line of its own; empty: nothing much.
    lost: String,
    state: PathBuf,
    pub(super) followed: GitSyncState,
    requests: Requests,
    stats: Arc<Stats>,
    keeper: Arc<Keeper>,
    /// Writes new commits to the audit log.
    clerk: Arc<Clerk>,
    /// Set to interrupt git for a rollback, or for the end of the server.
    hurry: Arc<AtomicBool>,
    is_to_look: Arc<AtomicBool>,
}

/// Sends requests to the thread that follows the repository.
#[derive(Clone, Debug)]
pub(super) struct Asking {
    errands: std_mpsc::Sender<Errand>,
    hurry: Arc<AtomicBool>,
    /// Whether [`Errand::Look`] waits already: a second one would be useless.
    is_to_look: Arc<AtomicBool>,
}

impl Asking {
    /// Sends a request. A rollback and the end of the server interrupt a git that runs.
    pub(super) fn ask(&self, errand: Errand) {
        match errand {
            Errand::Look if self.is_to_look.swap(true, Ordering::Relaxed) => return,
            Errand::Look | Errand::Fetch(..) => {}
            Errand::Rollback(..) | Errand::End => self.hurry.store(true, Ordering::Relaxed),
        }
        // A thread that has ended drops the request, and with it the reply.
        let _ = self.errands.send(errand);
    }
}

/// Why a commit was rejected.
pub(super) struct NotTaken {
    pub(super) what: String,
    pub(super) others: usize,
    /// Whether the commit's files have errors. It is then tried again only after a reload, since the files of this
    /// machine may have changed.
    is_of_files: bool,
}

impl From<GitError> for NotTaken {
    fn from(failed: GitError) -> NotTaken {
        NotTaken { what: failed.to_string(), others: 0, is_of_files: false }
    }
}

impl Follower {
    /// The follower, if the files name a repository.
    pub(super) fn new(
        server: &ServerConfig,
        requests: Requests,
        stats: &Arc<Stats>,
        keeper: &Arc<Keeper>,
        clerk: &Arc<Clerk>,
    ) -> Option<Follower> {
        let mirror = mirror(server)?;
        let kept = kept_commits(&server.state, &mirror);
        let followed = GitSyncState {
            branch: mirror.settings().branch.clone(),
            active_commit: mirror.active_commit().unwrap_or_default().into(),
            good_commits: kept.known_good,
            pin: kept.pin,
            ..GitSyncState::default()
        };
        let (state, hurry, is_to_look) = (server.state.clone(), Arc::default(), Arc::default());
        let (stats, keeper, clerk) = (Arc::clone(stats), Arc::clone(keeper), Arc::clone(clerk));
        let follower = Follower {
            mirror,
            word: Word::Unsaid,
            lost: String::new(),
            state,
            followed,
            requests,
            stats,
            keeper,
            clerk,
            hurry,
            is_to_look,
        };
        follower.tell();
        Some(follower)
    }

    /// The sender and the receiver of requests to the follower.
    pub(super) fn asking(&self) -> (Asking, std_mpsc::Receiver<Errand>) {
        let (errands, asked) = std_mpsc::channel();
        let (hurry, is_to_look) = (Arc::clone(&self.hurry), Arc::clone(&self.is_to_look));
        (Asking { errands, hurry, is_to_look }, asked)
    }

    /// Follows the repository until the server ends.
    pub(super) fn run(mut self, errands: &std_mpsc::Receiver<Errand>) {
        let GitSyncState { good_commits: good, active_commit: in_force, pin, .. } = &self.followed;
        if pin.is_none() && !good.contains(in_force) {
            // The first commit, or the program ended before it was remembered.
            self.remember();
        } else if !self.state.join(COMMITS).exists() {
            let _ = self.keep();
        }
        let interval = self.mirror.settings().interval;
        let mut next = Instant::now();
        // When the last fetch began that a reload asked for.
        let mut begun: Option<Instant> = None;
        loop {
            let errand = errands.recv_timeout(next.saturating_duration_since(Instant::now()));
            match errand {
                Ok(Errand::Rollback(request, reply)) => {
                    self.hurry.store(false, Ordering::Relaxed);
                    self.word = if request.accept_losses { Word::Accepted } else { Word::Unsaid };
                    let words = if request.resume { self.resume(&request) } else { self.roll_back(&request) };
                    self.word = Word::Unsaid;
                    self.tell();
                    let _ = reply.send(words);
                    continue;
                }
                Ok(Errand::Look) => {
                    self.is_to_look.store(false, Ordering::Relaxed);
                    begun = Some(Instant::now());
                    self.look(true);
                }
                Ok(Errand::Fetch(since, word, reply)) => {
                    if word != Word::Unsaid || begun.is_none_or(|begun| begun < since) {
                        begun = Some(Instant::now());
                        self.word = word;
                        self.look(true);
                        self.word = Word::Unsaid;
                    }
                    let _ = reply.send(self.outcome());
                }
                Err(std_mpsc::RecvTimeoutError::Timeout) => self.look(false),
                Ok(Errand::End) | Err(std_mpsc::RecvTimeoutError::Disconnected) => return,
            }
            self.tell();
            next = Instant::now() + interval;
        }
    }

    /// Fetches, and applies the newest commit unless one is pinned. A commit whose files were rejected is tried again only if `asked`:
    /// after a reload, the files of this machine may have what it lacked.
    fn look(&mut self, asked: bool) {
        if let Some(pin) = self.followed.pin.clone().filter(|pin| pin.id != self.followed.active_commit) {
            // After a restart another commit may serve than the pinned one, e.g. since the disk failed when that was put in force.
            if let Err(not) = self.apply(&pin.id, Broken::Reported) {
                tracing::error!("commit {} is pinned, and not taken: {}", pin.id, not.what);
            }
        }
        let failures = self.followed.fetch_failure.as_ref().map_or(0, |unreached| unreached.count);
        let within = FETCH_WITHIN.saturating_mul(failures.saturating_add(1)).min(GIT_WITHIN);
        let Some(newest) = self.fetch(within) else { return };
        let GitSyncState { active_commit: in_force, rejected: refused, pin, .. } = &self.followed;
        if pin.is_some() {
            return;
        }
        if newest == *in_force {
            self.followed.rejected = None;
            return;
        }
        if !asked && refused.as_ref().is_some_and(|refused| refused.id == newest && refused.has_config_errors)
        {
            return;
        }
        let _ = self.follow(&newest);
    }

    /// The outcome of a fetch for an operator.
    fn outcome(&self) -> Result<String, String> {
        let GitSyncState {
            active_commit: in_force, fetch_failure: unreached, rejected: refused, pin, ..
        } = &self.followed;
        let serves = short_commit_id(in_force);
        match (unreached, refused, pin) {
            (_, _, Some(_)) => Ok(format!("commit {serves} is pinned")),
            // The reload of this machine's files succeeded all the same.
            (Some(unreached), ..) => Ok(format!("the repository cannot be fetched: {}", unreached.message)),
            (_, Some(refused), _) => Err(format!(
                "commit {} is refused: {}; {serves} serves on",
                short_commit_id(&refused.id),
                refused.first_error
            )),
            _ => Ok(format!("commit {serves} is in force{}", self.lost)),
        }
    }

    /// Fetches the branch, and gives its newest commit; `None`: that failed, or was interrupted.
    pub(super) fn fetch(&mut self, within: Duration) -> Option<Arc<str>> {
        let fetched = self.mirror.fetch(GitLimits { timeout: within, ..self.limit() });
        if !matches!(fetched, Err(GitError::Canceled)) {
            self.stats.fetched(fetched.is_ok());
        }
        match fetched {
            Ok(newest) => {
                if self.followed.fetch_failure.take().is_some() {
                    tracing::info!("the repository is fetched again");
                }
                let newest: Arc<str> = newest.into();
                (self.followed.newest_commit, self.followed.fetched_at) =
                    (Some(newest.clone()), Some(unix_now()));
                Some(newest)
            }
            Err(GitError::Canceled) => None,
            Err(failed) => {
                let what: Arc<str> = failed.to_string().into();
                let earlier = self.followed.fetch_failure.take();
                if earlier.as_ref().is_none_or(|earlier| earlier.message != what) {
                    tracing::warn!("the repository cannot be fetched: {what}");
                }
                self.followed.fetch_failure = Some(FetchFailure {
                    since: earlier.as_ref().map_or_else(unix_now, |earlier| earlier.since),
                    count: earlier.map_or(0, |earlier| earlier.count).saturating_add(1),
                    message: what,
                });
                None
            }
        }
    }

    /// Applies the newest commit of the branch, or reports why it is rejected.
    pub(super) fn follow(&mut self, newest: &Arc<str>) -> Result<(), String> {
        let next = follows(&self.mirror, newest, &self.followed.active_commit, self.limit());
        match next.and_then(|()| self.apply(newest, Broken::Rejected)) {
            Ok(_) => {
                self.remember();
                self.write(newest, Ok("in force".into()));
                Ok(())
            }
            Err(NotTaken { what, .. }) if self.hurry.load(Ordering::Relaxed) => Err(what),
            Err(NotTaken { what, others, is_of_files }) => {
                let earlier = self.followed.rejected.take();
                if earlier
                    .as_ref()
                    .is_none_or(|earlier| earlier.id != *newest || *earlier.first_error != *what)
                {
                    let (refused, serves) =
                        (short_commit_id(newest), short_commit_id(&self.followed.active_commit));
                    let told = format!("commit {refused} is refused, {serves} serves: {what}");
                    tracing::error!(commit = %newest, "{told}");
                    self.happened(EventKind::Rejected, newest, &told);
                    self.write(newest, Err(what.clone()));
                }
                let words = format!("commit {} is refused: {what}", short_commit_id(newest));
                self.followed.rejected = Some(RejectedCommit {
                    id: newest.clone(),
                    since: earlier.map_or_else(unix_now, |earlier| earlier.since),
                    first_error: what.into(),
                    other_error_count: others,
                    has_config_errors: is_of_files,
                });
                Err(words)
            }
        }
    }

    /// Puts a commit in force, now and for the next start. Gives warnings about zones whose secondaries do not see the change.
    pub(super) fn apply(&mut self, id: &Arc<str>, broken: Broken) -> Result<String, NotTaken> {
        self.mirror.verify_signature(id, self.limit())?;
        let tree = self.mirror.check_out(id, self.limit())?;
        let ending = || NotTaken::from(GitError::Canceled);
        let word = self.word;
        let reload = |reply| Request::Reload(Reload { tree: Some(tree.clone()), broken, word, reply });
        let outcome = self.requests.reply_blocking(reload).ok_or_else(ending)?;
        let words = outcome.map_err(|issues| not_taken(&issues, &tree))?;
        self.followed.active_commit = id.clone();
        self.followed.rejected = None;
        if let Err(error) = self.mirror.set_active_commit(id) {
            tracing::error!("a restart will serve the commit of before: {error}");
        }
        let told = format!("commit {} is in force", short_commit_id(id));
        tracing::info!(commit = %id, "{told}");
        self.happened(EventKind::Commit, id, &told);
        let lines = |with: &str| -> String {
            words.lines().filter(|line| line.contains(with)).map(|line| format!("\n{line}")).collect()
        };
        self.lost = lines(ROLLBACK_HINT);
        Ok(lines(UNSEEN) + &self.lost)
    }

    /// Remembers the commit in force as a good one, and deletes working copies that no rollback needs.
    pub(super) fn remember(&mut self) {
        let GitSyncState { good_commits: good, active_commit: in_force, .. } = &mut self.followed;
        if in_force.is_empty() || good.first() == Some(in_force) {
            return;
        }
        good.retain(|id| id != in_force);
        good.insert(0, in_force.clone());
        good.truncate(GOOD_MAX);
        // If the disk fails, the keeper repeats the write, and reports it.
        let _ = self.keep();
        let kept = self.followed.good_commits.iter().take(TREES_MAX).map(ToString::to_string);
        self.mirror.collect_garbage(&kept.collect::<BTreeSet<_>>(), self.limit());
    }

    /// Writes the good commits and the pin.
    pub(super) fn keep(&self) -> Result<(), String> {
        let GitSyncState { good_commits: good, pin, .. } = &self.followed;
        let (state, kept) =
            (self.state.clone(), StoredCommits { known_good: good.clone(), pin: pin.clone() });
        self.keeper
            .wait(COMMITS, move || state::write_commits(&state, &kept).map_err(|error| error.to_string()))
    }

    fn tell(&self) {
        self.stats.follows(self.followed.clone());
    }

    pub(super) fn happened(&self, kind: EventKind, commit: &str, what: &str) {
        self.stats.events().publish(unix_now(), kind, what, json!({ "commit": commit }));
    }

    /// Writes a commit that the server took by itself to the audit log.
    fn write(&self, commit: &str, outcome: Result<String, String>) {
        self.clerk.write("commit", &AuditActor::system("repository"), &json!({ "commit": commit }), &outcome);
    }

    pub(super) fn limit(&self) -> GitLimits<'_> {
        GitLimits { timeout: GIT_WITHIN, cancel: &self.hurry }
    }
}

/// Whether a commit may follow the one in force. With signatures it must descend from that one, so that nobody can replay an old signed
/// commit.
pub(super) fn follows(
    mirror: &GitMirror,
    newest: &str,
    in_force: &str,
    limit: GitLimits<'_>,
) -> Result<(), NotTaken> {
    if !mirror.settings().require_signature || mirror.is_descendant(newest, in_force, limit)? {
        return Ok(());
    }
    let (old, new) = (short_commit_id(in_force), short_commit_id(newest));
    let what = format!(
        "it does not come after {old}, the one in force: if you want it, use `steerdns rollback {new}`"
    );
    Err(NotTaken { what, others: 0, is_of_files: false })
}

/// The first error of a rejected commit, with its path in the repository, and how many more there are.
fn not_taken(issues: &str, tree: &Path) -> NotTaken {
    let within = format!("{}/", tree.display());
    let mut errors = issues.lines().filter(|line| line.contains("error: "));
    let first = errors.next().or(issues.lines().next()).unwrap_or_default();
    NotTaken { what: first.replace(&within, ""), others: errors.count(), is_of_files: true }
}
