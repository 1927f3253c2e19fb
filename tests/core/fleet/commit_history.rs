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

/// A fleet whose members apply the latest rollback or resume as the server does, whenever they are up.
struct RollbackFleet {
    members: Vec<Member>,
    is_up: Vec<bool>,
    /// The newest commit that each member has fetched.
    fetched: Vec<usize>,
    newest: usize,
    is_repository_reachable: bool,
    /// The latest command: its pin or confirmed commit, and its list.
    command: Option<(RollbackCommand, Vec<Arc<str>>)>,
    has_applied_command: Vec<bool>,
    /// The commits that a rollback has undone, unless an operator has asked for them since.
    banned: BTreeSet<usize>,
}

#[derive(Clone, Copy)]
enum RollbackCommand {
    Pin(usize),
    Resume(usize),
}

impl RollbackFleet {
    fn issue(&mut self, author: usize, command: RollbackCommand) {
        self.command = Some((command, self.members[author].state.rolled_back.clone()));
        self.has_applied_command.fill(false);
        self.has_applied_command[author] = true;
    }

    fn load_list(&mut self, index: usize) {
        self.members[index].state.rolled_back =
            self.command.iter().flat_map(|(_, list)| list.clone()).collect();
    }

    fn find_newest(&mut self, index: usize) -> Option<usize> {
        if self.is_repository_reachable {
            self.fetched[index] = self.newest;
            return Some(self.newest);
        }
        let cached = self.fetched[index];
        self.members[index].state.may_resume_with_cached(&commit_id(cached), is_descendant).then_some(cached)
    }

    fn roll_back(&mut self, index: usize, named: Option<usize>) {
        self.load_list(index);
        let connected = self.members.iter().zip(&self.is_up).filter(|(_, is_up)| **is_up);
        let commits: Vec<usize> = connected.map(|(member, _)| member.active()).collect();
        let Some(target) = named.or_else(|| self.members[index].find_target(&commits)) else { return };
        assert!(named.is_some() || !self.banned.contains(&target), "a rollback chose commit {target}");

        self.banned.remove(&target);
        self.banned.extend(commits.iter().filter(|commit| **commit > target));
        let peers =
            Vec::from_iter(commits.iter().map(|id| PeerCommit { member: "peer".into(), id: commit_id(*id) }));
        self.members[index].pin(target);
        self.members[index].state.record_rollback(&peers, is_descendant);
        self.issue(index, RollbackCommand::Pin(target));
    }

    fn resume(&mut self, index: usize) {
        self.load_list(index);
        let Some(newest) = self.find_newest(index) else { return };
        if self.is_repository_reachable {
            self.banned.remove(&newest);
        }
        assert!(!self.banned.contains(&newest), "a resume chose commit {newest}");

        self.members[index].follow(newest);
        self.members[index].state.record_resume();
        self.issue(index, RollbackCommand::Resume(newest));
    }

    fn apply_command(&mut self, index: usize) {
        self.has_applied_command[index] = true;
        self.load_list(index);
        match self.command.as_ref().map(|(command, _)| *command) {
            None => {}
            Some(RollbackCommand::Pin(commit)) => self.members[index].pin(commit),
            Some(RollbackCommand::Resume(confirmed)) => {
                let state = &self.members[index].state;
                let is_banned = self.banned.contains(&self.members[index].active());
                assert!(
                    !is_banned || state.is_pinned_or_rolled_back(),
                    "commit {confirmed} would need a confirmation"
                );

                self.members[index].state.pin = None;
                if let Some(newest) = self.find_newest(index) {
                    assert!(!self.banned.contains(&newest), "a peer's resume activated commit {newest}");
                    self.members[index].follow(newest);
                }
            }
        }
    }

    fn step(&mut self, rng: &mut SeededRng) {
        let index = rng.next_below(self.members.len());
        let is_pinned = self.members[index].state.pin.is_some();
        match rng.next_below(12) {
            0 | 1 => self.newest += 1,
            2 => self.is_repository_reachable = rng.next_bool(60),
            3 | 4 => self.is_up[index] = rng.next_bool(60),
            _ if !self.is_up[index] => {}
            5 | 6 => self.roll_back(index, None),
            7 => self.roll_back(index, Some(rng.next_below(self.fetched[index] + 1))),
            8 | 9 if is_pinned => self.resume(index),
            _ if self.is_repository_reachable => {
                self.fetched[index] = self.newest;
                if !is_pinned {
                    assert!(!self.banned.contains(&self.newest), "a fetch activated commit {}", self.newest);
                    self.members[index].follow(self.newest);
                }
            }
            _ => {}
        }

        for index in 0..self.members.len() {
            if self.is_up[index] && !self.has_applied_command[index] {
                self.apply_command(index);
            }
        }
    }
}

#[test]
fn member_that_missed_a_rollback_does_not_bring_its_commit_back() {
    for seed in 0..quick_or_full(500, 5000) {
        println!("seed {seed}");
        let mut rng = SeededRng::new(seed);
        let mut fleet = RollbackFleet {
            members: (0..3).map(|_| Member::start(&[0])).collect(),
            is_up: vec![true; 3],
            fetched: vec![0; 3],
            newest: 0,
            is_repository_reachable: true,
            command: None,
            has_applied_command: vec![true; 3],
            banned: BTreeSet::new(),
        };
        while fleet.newest < 19 {
            fleet.step(&mut rng);
        }
    }
}
