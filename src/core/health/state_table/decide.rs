//! Decides whose result applies to each target.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::peer_reports::{ClusterVoters, PeerDetails};
use super::{
    AdoptedVerdict, DISCOVERY_PERIOD, HANDOFF_GRACE, Handoff, HealthTable, HealthTableEntry, MemberVerdict,
};
use crate::health::certificate::CertificateChange;
use crate::health::first_success::FirstSuccess;
use crate::health::isolation_detector::FAILURE_WINDOW;
use crate::health::quorum::{
    MAX_VOTE_PROPAGATION, QuorumResult, TargetVote, VoteStatus, is_drain_requested, is_drilled, tally_votes,
};
use crate::health::scheduler::VerdictChange;
use crate::health::target::TargetId;
use crate::health::verdict::Verdict;
use crate::health::verdict_source::VerdictSource;

/// How long after a failure the votes from before it may still count: they must arrive, or their member must time out.
const OUTDATED_VOTE_PERIOD: Duration = Duration::from_secs(7);

/// The inputs and results of deciding one cluster's targets.
pub(crate) struct ClusterDecision<'r> {
    reports: &'r ClusterVoters<'r>,
    now: Instant,
    pub verdict_changes: Vec<VerdictChange>,
    pub certificate_changes: Vec<(TargetId, CertificateChange)>,
    /// The times at which the same reports may lead to another decision.
    pub deadlines: Vec<Instant>,
}

type Tally = (VerdictSource, QuorumResult);

struct Evidence {
    peers: PeerDetails,
    /// `None` if all abstain, or this nameserver is the only voter.
    tally: Option<Tally>,
    /// Whether no nameserver can probe the target, and the last votes are no longer recent.
    needs_other_family: bool,
}

impl HealthTable {
    /// `targets` are all those of one cluster.
    pub(crate) fn decide_cluster<'r>(
        &mut self,
        targets: Range<u32>,
        reports: &'r ClusterVoters<'r>,
        now: Instant,
    ) -> ClusterDecision<'r> {
        let mut decision = ClusterDecision {
            reports,
            now,
            verdict_changes: Vec::new(),
            certificate_changes: Vec::new(),
            deadlines: Vec::new(),
        };
        let mut followers = Vec::new();
        for (position, id) in targets.clone().map(TargetId).enumerate() {
            let evidence = self.entries[id.0 as usize].gather_evidence(position, &mut decision);
            if evidence.needs_other_family {
                followers.push((id, evidence));
            } else {
                self.decide_target(id, &evidence, &mut decision);
            }
        }

        for (id, evidence) in followers {
            self.decide_target(id, &evidence, &mut decision);
        }

        targets.for_each(|id| self.update_lone_failure(TargetId(id), now));
        decision
    }

    fn decide_target(&mut self, id: TargetId, evidence: &Evidence, decision: &mut ClusterDecision<'_>) {
        let now = decision.now;
        let followed = if evidence.needs_other_family { self.find_followed(id) } else { None };
        let entry = &mut self.entries[id.0 as usize];
        let previous = entry.adopted.take();
        let relies_on_peers = entry.handoff.is_some() || !entry.status.tracker.can_probe();

        entry.adopted = match (&followed, evidence.tally, previous) {
            (Some(other), ..) => {
                Some(AdoptedVerdict::new(VerdictSource::OtherFamily, other.member_verdict()))
            }
            (_, Some(tally), _) => Some(entry.adopt(tally, previous, now)),
            _ if evidence.peers.is_starting && relies_on_peers => {
                Some(entry.adopt((VerdictSource::PeersStarting, QuorumResult::DOWN), previous, now))
            }
            (.., Some(last)) if entry.coverage.is_vote_withdrawn() => {
                Some(entry.adopt((VerdictSource::LastVotes, last.member.to_quorum_result()), previous, now))
            }
            _ => None,
        };

        entry.first_success = match &followed {
            Some(other) => other.first_success,
            None => entry.next_first_success(now),
        };
        entry.handoff = entry.handoff.map(|handoff| handoff.update(entry.adopted, previous.is_some(), now));
        decision.deadlines.extend(entry.deadlines().filter(|deadline| *deadline > now));

        let followed_record = followed.as_ref().map(|other| &other.record);
        let (verdict, certificate) = entry.update_record(&evidence.peers, followed_record, now);
        decision.verdict_changes.extend(verdict);
        decision.certificate_changes.extend(certificate.map(|change| (id, change)));
    }
}

impl HealthTableEntry {
    fn gather_evidence(&mut self, position: usize, decision: &mut ClusterDecision<'_>) -> Evidence {
        let now = decision.now;
        let peers = decision.reports.details(position);
        self.first_success.expire_grace(now);
        self.coverage.withdraw_outdated_vote(&self.status.tracker, &self.self_report, &peers, now);
        let tally = self.tally(position, decision);

        let min_failure_age = FAILURE_WINDOW + self.target.spec.check.interval;
        self.coverage.update_source(&self.status.tracker, &peers, &self.record.status, min_failure_age, now);
        if !self.coverage.has_no_prober() {
            return Evidence { peers, tally, needs_other_family: false };
        }

        let grace_end = self.coverage.peer_vote_deadline().filter(|until| tally.is_some() && now < *until);
        decision.deadlines.extend(grace_end.or(self.coverage.peer_failure_deadline()));
        Evidence { peers, tally, needs_other_family: grace_end.is_none() }
    }

    fn tally(&self, position: usize, decision: &mut ClusterDecision<'_>) -> Option<Tally> {
        let ClusterDecision { reports, now, .. } = *decision;
        if reports.votes(position).next().is_none() || is_drilled(&self.status.tracker) {
            return None;
        }

        let votes = reports.votes(position).chain([(reports.local_region, self.local_vote())]);
        let mut result = tally_votes(votes.clone().map(|(region, vote)| (region, vote.status)))?;
        let mut source = VerdictSource::Votes;

        let passing_peers = reports.votes(position).filter(|(_, vote)| vote.is_passing()).count();
        if result.is_split
            && let Some(veto_end) = self.recovery_veto_deadline(passing_peers, now)
        {
            decision.deadlines.push(veto_end);
            result = QuorumResult::DOWN;
            source = VerdictSource::RecoveryVeto;
        }

        let votes = votes.map(|(_, vote)| vote);
        result.is_mostly_failing = result.is_held && votes.clone().any(TargetVote::is_mostly_failing);
        result.is_draining = is_drain_requested(votes);
        Some((source, result))
    }

    /// Returns until when one vote is enough to keep the target down. A member that joins or leaves just after a
    /// failure could otherwise give outdated votes the majority.
    ///
    /// A restored failure may be long over, so it yields once two members reach the target: this one, or the
    /// `passing_peers`.
    fn recovery_veto_deadline(&self, passing_peers: usize, now: Instant) -> Option<Instant> {
        // A process that has never reached the target may have been outvoted since before its start.
        let tracker = &self.status.tracker;
        let has_reached = tracker.failure_timeline().last_success.is_some();
        let seen_at = if has_reached { tracker.went_down_at() } else { None };
        let restored_at =
            if passing_peers + usize::from(has_reached) < 2 { self.failure_restored_at } else { None };

        let failed_at = self.failed_at.max(seen_at).max(restored_at.map(|at| at + DISCOVERY_PERIOD))?;
        let until = failed_at + OUTDATED_VOTE_PERIOD;
        (now < until && self.member_verdict().without_hold_down == Verdict::Down).then_some(until)
    }

    /// Converts the fleet's result for an entry that has no adopted verdict.
    fn adopt(&mut self, tally: Tally, previous: Option<AdoptedVerdict>, now: Instant) -> AdoptedVerdict {
        let (source, result) = tally;
        let local = self.member_verdict();
        let before = previous.map(|previous| previous.member);
        if result.is_down && before.unwrap_or(local).is_passing() {
            self.failed_at = Some(now);
        }

        let votes_up = TargetVote::from_tracker(&self.status.tracker, false).status == VoteStatus::Up;
        let split_since = result.is_split.then(|| previous.and_then(|last| last.split_since).unwrap_or(now));
        let without_hold_down = match (self.status.effective, split_since) {
            _ if result.is_down => Verdict::Down,
            (Verdict::Suspect { until }, _) if votes_up => Verdict::Suspect { until },
            (_, Some(since)) if now < since + MAX_VOTE_PROPAGATION => {
                Verdict::Suspect { until: since + MAX_VOTE_PROPAGATION }
            }
            _ => Verdict::Up,
        };

        let has_booted = self.is_starting()
            && self.first_success == FirstSuccess::Pending
            && self.status.tracker.verdict() == Verdict::Down;
        let recovered_at = match before {
            _ if result.is_down => None,
            // The slow start begins on all nameservers that saw the node boot.
            _ if has_booted => Some(now),
            Some(before) if before.without_hold_down == Verdict::Down => Some(now),
            Some(before) => before.recovered_at,
            // A node that only peers probe has passed an edited check. It gets a slow start, like the others.
            None if self.is_replacement && local.without_hold_down == Verdict::Down => Some(now),
            None => local.recovered_at,
        };

        let member = MemberVerdict {
            verdict: if result.is_held { Verdict::Down } else { without_hold_down },
            without_hold_down,
            recovered_at,
            is_draining: result.is_draining,
            is_mostly_failing: result.is_mostly_failing,
            dissenting_regions: result.dissenting_regions,
            ..MemberVerdict::default()
        };
        AdoptedVerdict { source, member, split_since }
    }

    fn next_first_success(&self, now: Instant) -> FirstSuccess {
        match (self.first_success, self.adopted) {
            // Whatever this server remembers is outdated.
            (_, Some(AdoptedVerdict { source: VerdictSource::PeersStarting, .. })) => FirstSuccess::Pending,
            _ if self.status.tracker.is_passing() => FirstSuccess::Seen,
            // Nameservers vote on a discovered node only once it has been up, so any vote is proof of that.
            (FirstSuccess::Pending, Some(_)) if self.target.is_discovered && self.handoff.is_none() => {
                FirstSuccess::SeenByPeers(now + self.target.spec.check.max_rise_time())
            }
            (FirstSuccess::Pending, Some(fleet))
                if self.target.is_discovered || fleet.member.is_passing() =>
            {
                FirstSuccess::Seen
            }
            (unchanged, _) => unchanged,
        }
    }

    /// Some of the times may have passed.
    fn deadlines(&self) -> impl Iterator<Item = Instant> {
        let source_expiry = match self.adopted {
            Some(adopted) => adopted.split_since.map(|since| since + MAX_VOTE_PROPAGATION),
            None => self.handoff.map(|handoff| handoff.expires_at),
        };
        [source_expiry, self.first_success.grace_end(), self.coverage.withdrawal_expiry()]
            .into_iter()
            .flatten()
    }
}

impl Handoff {
    fn update(self, adopted: Option<AdoptedVerdict>, had_adopted: bool, now: Instant) -> Handoff {
        match (adopted, had_adopted) {
            (Some(adopted), _) => Handoff { verdict: adopted.member.verdict, ..self },
            // The nameservers that probed the target are gone. Their verdict applies until this one has its own.
            (None, true) => Handoff { expires_at: now + HANDOFF_GRACE, ..self },
            (None, false) if now >= self.expires_at => Handoff { verdict: Verdict::Unknown, ..self },
            (None, false) => self,
        }
    }
}

impl AdoptedVerdict {
    pub(super) fn new(source: VerdictSource, member: MemberVerdict) -> AdoptedVerdict {
        AdoptedVerdict { source, member, split_since: None }
    }
}

impl MemberVerdict {
    fn to_quorum_result(self) -> QuorumResult {
        QuorumResult {
            is_down: self.without_hold_down == Verdict::Down,
            is_held: self.verdict == Verdict::Down,
            is_split: false,
            is_mostly_failing: self.is_mostly_failing,
            is_draining: self.is_draining,
            dissenting_regions: self.dissenting_regions,
        }
    }
}
