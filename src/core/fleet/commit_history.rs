//! Keeps the history of Git commits, and decides which one a rollback returns to.
//!
//! The *history* is [`GitSyncState::good_commits`]. The entries before the active commit were *rolled back*, and those after
//! it are the *earlier* commits, which a rollback without an ID returns to one by one. A rolled-back commit stays listed until
//! the server follows the branch again, so that a resume without the repository can recognize it. A commit that changes
//! none of the loaded files replaces its predecessor.
//!
//! A member that was down has no such entries, so each rollback and resume of a fleet also carries
//! [`GitSyncState::rolled_back`].
//!
//! `is_descendant(a, b)` returns whether commit `a` descends from commit `b`.

use std::sync::Arc;

use crate::observability::alert::condition::git_sync::{GitSyncState, short_commit_id};

/// Number of commits to remember.
const MAX_GOOD_COMMITS: usize = 20;

/// The commit that another member serves.
#[derive(Clone, Debug)]
pub struct PeerCommit {
    pub member: Arc<str>,
    pub id: Arc<str>,
}

/// What the fleet contributes to a rollback or resume. The default is for a server without a fleet.
#[derive(Clone, Debug, Default)]
pub struct FleetCommits {
    /// The members that the rollback also applies to.
    pub peers: Vec<PeerCommit>,
    /// The list in the fleet's latest rollback or resume.
    pub rolled_back: Vec<Arc<str>>,
}

impl GitSyncState {
    /// Returns the history for when the server has moved from the active commit to `id` by following the branch. Both may be the
    /// same commit.
    pub fn history_after_following(&self, id: &Arc<str>) -> Vec<Arc<str>> {
        let mut history = self.active_and_earlier_commits();
        history.retain(|entry| entry != id);
        history.insert(0, Arc::clone(id));
        history.truncate(MAX_GOOD_COMMITS);
        history
    }

    /// Returns the history for when the server has moved from the active commit to `id` by a rollback.
    pub fn history_after_pinning(
        &self,
        id: &Arc<str>,
        is_descendant: impl Fn(&str, &str) -> bool,
    ) -> Vec<Arc<str>> {
        let kept = self.active_and_earlier_commits();
        let mut history = self.good_commits.clone();
        if kept.contains(id) {
            return history;
        }

        // The commit was rolled back or never active. Pinning it undoes the commits that descend from it, and no others.
        history.retain(|entry| entry != id && !kept.contains(entry));
        let index = history.len() + kept.iter().take_while(|entry| is_descendant(entry, id)).count();
        history.extend(kept);
        history.insert(index, Arc::clone(id));
        history.truncate(MAX_GOOD_COMMITS);
        history
    }

    /// Adds what the rollback to the active commit undoes, here and on the `peers`, to the fleet's list.
    pub fn record_rollback(&mut self, peers: &[PeerCommit], is_descendant: impl Fn(&str, &str) -> bool) {
        let active = &self.active_commit;
        let on_peers = peers.iter().map(|peer| &peer.id).filter(|id| !is_descendant(active, id));
        let here = self.good_commits.iter().take_while(|id| *id != active);

        let mut rolled_back = Vec::new();
        for id in on_peers.chain(here).chain(&self.rolled_back) {
            if id != active && !rolled_back.contains(id) {
                rolled_back.push(Arc::clone(id));
            }
        }
        rolled_back.truncate(MAX_GOOD_COMMITS);
        self.rolled_back = rolled_back;
    }

    /// Removes the active commit from the fleet's list, because a resume has found it to be the branch's newest.
    pub fn record_resume(&mut self) {
        self.rolled_back.retain(|id| *id != self.active_commit);
    }

    /// Returns whether a resume may apply `id`, the newest commit that was fetched before the repository became unreachable.
    /// Unless it follows every commit that was rolled back, one of those may still be the branch's newest.
    pub fn may_resume_with_cached(&self, id: &Arc<str>, is_descendant: impl Fn(&str, &str) -> bool) -> bool {
        self.rolled_back.iter().all(|undone| undone != id && is_descendant(id, undone))
            && (*id == self.active_commit || !self.good_commits.contains(id))
    }

    /// Returns whether the server is pinned, or would be if it had not missed the rollback.
    pub fn is_pinned_or_rolled_back(&self) -> bool {
        self.pin.is_some() || self.rolled_back.contains(&self.active_commit)
    }

    /// Adds the active commit if it is the first one, or if the last process exited before recording it.
    pub fn history_after_restart(&self) -> Vec<Arc<str>> {
        let mut history = self.good_commits.clone();
        if self.pin.is_none() && !self.active_commit.is_empty() && !history.contains(&self.active_commit) {
            history.insert(0, Arc::clone(&self.active_commit));
            history.truncate(MAX_GOOD_COMMITS);
        }
        history
    }

    /// Returns the commit for a rollback without an ID, or an error for the operator if there is none or the operator probably
    /// wants to undo a commit that was never active here. `peers` are the members that the rollback would also apply to.
    pub fn find_rollback_target(
        &self,
        peers: &[PeerCommit],
        is_descendant: impl Fn(&str, &str) -> bool,
    ) -> Result<Arc<str>, String> {
        let kept = self.active_and_earlier_commits();
        let active_id = short_commit_id(&self.active_commit);

        // A peer that is behind may serve a commit that this server has skipped or forgotten.
        let ahead = peers
            .iter()
            .find(|peer| !kept.contains(&peer.id) && !is_descendant(&self.active_commit, &peer.id));
        if let Some(PeerCommit { member, id }) = ahead {
            return Err(format!(
                "nothing was rolled back: nameserver {member} serves commit {}, but this nameserver serves commit \
                 {active_id}; to return all nameservers to {active_id}, run `steerdns rollback {active_id} --reason …`",
                short_commit_id(id)
            ));
        }

        let Some(previous) = kept.iter().skip(1).find(|id| !self.rolled_back.contains(id)) else {
            return Err("no previous commit to roll back to: specify a commit ID".into());
        };
        if let Some(rejected) = &self.rejected {
            return Err(format!(
                "nothing was rolled back: the newest commit {} was rejected, so commit {active_id} is still active; to \
                 undo the active commit, specify a commit ID, such as {}",
                short_commit_id(&rejected.id),
                short_commit_id(previous)
            ));
        }
        Ok(Arc::clone(previous))
    }

    /// If the history lacks the active commit, all of its entries count as rolled back.
    fn active_and_earlier_commits(&self) -> Vec<Arc<str>> {
        match self.good_commits.iter().position(|id| *id == self.active_commit) {
            Some(index) => self.good_commits[index..].to_vec(),
            None if self.active_commit.is_empty() => Vec::new(),
            None => vec![Arc::clone(&self.active_commit)],
        }
    }
}
