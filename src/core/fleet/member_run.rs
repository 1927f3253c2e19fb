//! Decides whose state counts among the runs of one peer.
//!
//! A *run* is one start of the peer's gossip engine, and has its own generation. Gossip relays ended runs for minutes,
//! in any order and in pieces. A run is therefore *accepted* only once gossip has delivered two of its heartbeats.
//! The second shows that the run is live. Values arrive in write order, so it also shows that they are complete.

use std::sync::Arc;
use std::time::Instant;

use super::clock_report::ClockReport;
use super::member_state::MemberState;
use super::members::LIVENESS_TIMEOUT;
use crate::health::quorum::VotesByCluster;

#[derive(Clone, Debug, Default)]
pub(super) struct MemberRun {
    pub(super) generation: u64,
    pub(super) state: MemberState,
    /// Set if the run started behind the logical clock of an earlier one.
    pub(super) clock_report: Option<ClockReport>,
    has_heartbeat: bool,
    has_gossiped_heartbeat: bool,
    /// `None` until the second heartbeat.
    live_until: Option<Instant>,
}

impl MemberRun {
    pub(super) fn is_live(&self, now: Instant) -> bool {
        self.live_until.is_some_and(|until| now < until)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemberRuns {
    /// Empty and not live until a run has been accepted.
    pub(super) accepted: MemberRun,
    /// A newer run that has not been accepted yet.
    arriving: Option<MemberRun>,
    /// When the first value of the newest run arrived.
    pub(super) newest_since: Option<Instant>,
    /// The votes of the run before the accepted one, and when they expire.
    previous_votes: Option<(Arc<VotesByCluster>, Instant)>,
}

impl MemberRuns {
    pub(super) fn newest(&self) -> &MemberRun {
        self.arriving.as_ref().unwrap_or(&self.accepted)
    }

    pub(super) fn newest_mut(&mut self) -> &mut MemberRun {
        self.arriving.as_mut().unwrap_or(&mut self.accepted)
    }

    pub(super) fn is_current(&self, now: Instant) -> bool {
        self.arriving.is_none() && self.accepted.is_live(now)
    }

    pub(super) fn start_run(&mut self, generation: u64, now: Instant) {
        self.newest_since = Some(now);
        self.arriving = Some(MemberRun { generation, ..MemberRun::default() });
    }

    /// Records a new, verified heartbeat of the newest run. Returns whether it shows that the run is live.
    pub(super) fn record_heartbeat(&mut self, now: Instant) -> bool {
        let run = self.newest_mut();
        run.live_until = std::mem::replace(&mut run.has_heartbeat, true).then(|| now + LIVENESS_TIMEOUT);
        run.is_live(now)
    }

    /// Records that gossip has delivered a heartbeat of the newest run, which may have been pushed before.
    pub(super) fn record_gossiped_heartbeat(&mut self, now: Instant) {
        let is_complete = |run: &mut MemberRun| {
            std::mem::replace(&mut run.has_gossiped_heartbeat, true) && run.is_live(now)
        };
        if let Some(run) = self.arriving.take_if(is_complete) {
            let previous = std::mem::replace(&mut self.accepted, run);
            self.previous_votes = previous.live_until.map(|until| (previous.state.ballots, until));
        }
    }

    /// A new run abstains on a target until it has probed it. The previous run's vote applies meanwhile, until it
    /// expires, so that a handover changes no status.
    pub(super) fn votes(&self, now: Instant) -> Arc<VotesByCluster> {
        let mut votes = Arc::clone(&self.accepted.state.ballots);
        if let Some((previous, _)) = self.previous_votes.as_ref().filter(|(_, until)| now < *until) {
            for (cluster, own) in Arc::make_mut(&mut votes) {
                if let Some(previous) = previous.get(cluster) {
                    Arc::make_mut(own).fill_abstentions(previous);
                }
            }
        }
        votes
    }
}
