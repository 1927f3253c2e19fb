//! Tests which commit a rollback returns to. Commits are numbers on a linear branch.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::support::quick_or_full;
use crate::support::seeded_rng::SeededRng;
use steerdns_core::fleet::commit_history::PeerCommit;
use steerdns_core::observability::alert::condition::git_sync::{CommitPin, GitSyncState};

fn commit_id(number: usize) -> Arc<str> {
    number.to_string().into()
}

fn commit_number(id: &str) -> usize {
    id.parse().unwrap()
}

fn is_descendant(id: &str, ancestor: &str) -> bool {
    commit_number(id) >= commit_number(ancestor)
}

struct Member {
    state: GitSyncState,
    /// Every commit that has been active here.
    served: BTreeSet<usize>,
    /// The commits that a rollback has undone here, and that have not been active since.
    rolled_back: BTreeSet<usize>,
}

impl Member {
    /// Starts on the first of `commits`, and follows the branch through the others.
    fn start(commits: &[usize]) -> Member {
        let state = GitSyncState { active_commit: commit_id(commits[0]), ..GitSyncState::default() };
        let mut member = Member { state, served: BTreeSet::from([commits[0]]), rolled_back: BTreeSet::new() };
        member.restart();
        for commit in &commits[1..] {
            member.follow(*commit);
        }
        member
    }

    fn active(&self) -> usize {
        commit_number(&self.state.active_commit)
    }

    fn restart(&mut self) {
        self.state.good_commits = self.state.history_after_restart();
    }

    fn follow(&mut self, commit: usize) {
        self.state.good_commits = self.state.history_after_following(&commit_id(commit));
        self.state.pin = None;
        self.activate(commit);
    }

    fn pin(&mut self, commit: usize) {
        let id = commit_id(commit);
        self.state.good_commits = self.state.history_after_pinning(&id, is_descendant);
        self.state.pin =
            Some(CommitPin { id, operator: "ana".into(), reason: "test".into(), since: Duration::ZERO });
        self.rolled_back.extend(self.served.range(commit + 1..));
        self.activate(commit);
    }

    fn activate(&mut self, commit: usize) {
        self.state.active_commit = commit_id(commit);
        self.served.insert(commit);
        self.rolled_back.remove(&commit);
    }

    fn find_target(&self, peer_commits: &[usize]) -> Option<usize> {
        let peers: Vec<PeerCommit> = peer_commits
            .iter()
            .map(|commit| PeerCommit { member: "peer".into(), id: commit_id(*commit) })
            .collect();
        self.state.find_rollback_target(&peers, is_descendant).ok().map(|id| commit_number(&id))
    }
}

#[test]
fn rollback_returns_to_the_newest_earlier_commit_that_was_not_rolled_back() {
    let mut rollback_count = 0;
    for seed in 0..quick_or_full(200, 5000) {
        let mut rng = SeededRng::new(seed);
        let mut members = [Member::start(&[0]), Member::start(&[0]), Member::start(&[0])];
        let mut newest = 0;
        // The history is long enough for 20 commits.
        while newest < 19 {
            let index = rng.next_below(members.len());
            let is_pinned = members[index].state.pin.is_some();
            match rng.next_below(10) {
                0 | 1 => newest += 1,
                2..=4 if !is_pinned => members[index].follow(newest),
                5 => members[index].restart(),
                6 if is_pinned => members.iter_mut().for_each(|member| member.follow(newest)),
                7 => {
                    let commit = rng.next_below(newest + 1);
                    members.iter_mut().for_each(|member| member.pin(commit));
                }
                _ => {
                    let commits: Vec<usize> = members.iter().map(Member::active).collect();
                    let member = &members[index];
                    let target = member.find_target(&commits);

                    let is_behind = commits.iter().any(|commit| *commit > member.active());
                    let mut earlier = member.served.range(..member.active()).copied();
                    let previous = earlier.rfind(|commit| !member.rolled_back.contains(commit));
                    assert_eq!(
                        target,
                        if is_behind { None } else { previous },
                        "seed {seed}: {:?}",
                        member.state
                    );

                    if let Some(target) = target {
                        members.iter_mut().for_each(|member| member.pin(target));
                        rollback_count += 1;
                    }
                }
            }
        }
    }
    assert!(rollback_count > 200, "only {rollback_count} rollbacks");
}

#[test]
fn branch_that_is_reset_to_the_pinned_commit_does_not_bring_back_the_bad_one() {
    let mut member = Member::start(&[1, 2, 3]);
    member.pin(2);
    assert!(member.state.good_commits.contains(&commit_id(3)), "a resume without the repository needs it");

    member.follow(2);
    assert_eq!(member.find_target(&[]), Some(1));
}

#[test]
fn pin_that_an_earlier_release_did_not_add_to_the_history_is_the_next_target() {
    let mut member = Member::start(&[1, 3]);
    member.pin(2);
    member.state.good_commits = vec![commit_id(3), commit_id(1)];
    member.restart();
    assert_eq!(member.find_target(&[]), None);

    member.follow(4);
    assert_eq!(member.find_target(&[]), Some(2));
}

#[test]
fn history_is_limited_and_a_peer_that_is_even_further_behind_blocks_nothing() {
    let commits: Vec<usize> = (0..30).collect();
    let member = Member::start(&commits);
    assert_eq!(member.state.good_commits.len(), 20);
    assert_eq!(member.find_target(&[0]), Some(28));
}
