//! Tracks which nameservers have a current result for a target, and whether this one votes on it.

use std::time::{Duration, Instant};

use super::peer_reports::PeerDetails;
use crate::health::probe_details::SelfReport;
use crate::health::state_machine::VerdictTracker;
use crate::health::target_status::MAX_VERDICT_AGE;
use crate::health::unprobeable::{Connectivity, VOTE_GRACE};
use crate::health::verdict::{DatedVerdict, Verdict};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResultCoverage {
    source: ResultSource,
    last_peer_result: Option<PeerResult>,
    withdrawal: Option<VoteWithdrawal>,
    /// Whether any nameserver has had a result since this process started, or a failure was restored.
    has_been_probed: bool,
    lone_failure: Option<LoneFailure>,
}

/// Who can probe the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ResultSource {
    /// Only this nameserver, whose first result may be pending.
    #[default]
    Local,
    /// A peer, and perhaps this nameserver too.
    Peer,
    Nobody,
}

#[derive(Clone, Copy, Debug)]
struct PeerResult {
    /// When a peer was last known to have a result.
    at: Instant,
    /// Since when the target had been down at that time.
    down_since: Option<Instant>,
}

/// The target is down although its node passes in the other address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LoneFailure {
    /// The other family may still fail, or the target may be about to recover too.
    Since(Instant),
    /// Lasts until the target passes again.
    Confirmed,
}

/// Why this nameserver abstains in favor of a peer. Its vote does not return with the peer's next fault, because it is
/// still the older one.
#[derive(Clone, Copy, Debug)]
enum VoteWithdrawal {
    /// The verdict is [outdated](crate::health::unprobeable), and a peer has had a result since.
    OutdatedVerdict,
    /// This nameserver's resolver has failed, and a peer has found that the hostname does not resolve. The last known
    /// addresses may then respond although clients cannot find them. The finding expires once no peer has a result.
    OutdatedAddresses { expires_at: Option<Instant> },
}

impl ResultCoverage {
    pub(super) fn withdraw_outdated_vote(
        &mut self,
        tracker: &VerdictTracker,
        report: &SelfReport,
        peers: &PeerDetails,
        now: Instant,
    ) {
        let uses_old_addresses = report.stale_lookup.is_some() && tracker.verdict() != Verdict::Down;
        self.withdrawal = if tracker.is_outdated() && (self.is_vote_withdrawn() || peers.has_result) {
            Some(VoteWithdrawal::OutdatedVerdict)
        } else if uses_old_addresses {
            self.defer_to_failed_lookup(peers, now)
        } else {
            None
        };
    }

    fn defer_to_failed_lookup(&self, peers: &PeerDetails, now: Instant) -> Option<VoteWithdrawal> {
        if peers.has_result {
            return peers.has_failed_lookup.then_some(VoteWithdrawal::OutdatedAddresses { expires_at: None });
        }

        let Some(VoteWithdrawal::OutdatedAddresses { expires_at }) = self.withdrawal else { return None };
        let expiry = expires_at.unwrap_or(now + MAX_VERDICT_AGE);
        (now < expiry).then_some(VoteWithdrawal::OutdatedAddresses { expires_at: Some(expiry) })
    }

    pub(super) fn withdrawal_expiry(&self) -> Option<Instant> {
        match self.withdrawal? {
            VoteWithdrawal::OutdatedVerdict => None,
            VoteWithdrawal::OutdatedAddresses { expires_at } => expires_at,
        }
    }

    /// Returns what still applies if a reload changes the check. A hostname's lookups do not depend on it.
    pub(super) fn for_changed_check(&self) -> ResultCoverage {
        let withdrawal = self
            .withdrawal
            .filter(|withdrawal| matches!(withdrawal, VoteWithdrawal::OutdatedAddresses { .. }));
        ResultCoverage { withdrawal, ..ResultCoverage::default() }
    }

    /// Records who can probe the target now. `status` is what the results have supported until now. A failure that is
    /// younger than `min_failure_age` may be that of a nameserver's network.
    pub(super) fn update_source(
        &mut self,
        tracker: &VerdictTracker,
        peers: &PeerDetails,
        status: &DatedVerdict,
        min_failure_age: Duration,
        now: Instant,
    ) {
        if self.has_peer_result() {
            let is_down = status.verdict == Verdict::Down && now >= status.since + min_failure_age;
            self.last_peer_result = Some(PeerResult { at: now, down_since: is_down.then_some(status.since) });
        } else {
            self.last_peer_result.take_if(|last| now >= last.at + MAX_VERDICT_AGE);
        }

        if let Some(LoneFailure::Since(since)) = self.lone_failure
            && now >= since + min_failure_age
        {
            self.lone_failure = Some(LoneFailure::Confirmed);
        }

        self.has_been_probed |= peers.has_result || tracker.can_probe() && tracker.has_result();
        self.source = match (peers.has_result, tracker.can_probe()) {
            (true, _) => ResultSource::Peer,
            (false, true) => ResultSource::Local,
            (false, false) => ResultSource::Nobody,
        };
    }

    pub(super) fn update_lone_failure(&mut self, is_down: bool, is_other_family_up: bool, now: Instant) {
        let has_result = !self.has_no_prober();
        self.lone_failure = match self.lone_failure {
            Some(LoneFailure::Confirmed) if is_down || !has_result => Some(LoneFailure::Confirmed),
            earlier if has_result && is_down && is_other_family_up => {
                earlier.or(Some(LoneFailure::Since(now)))
            }
            _ => None,
        };
    }

    /// Unlike [`ResultCoverage::has_failed_alone`], includes a recent failure.
    pub(super) fn has_lone_failure(&self) -> bool {
        self.lone_failure.is_some()
    }

    /// Returns whether the target's last failure is its own, so that a recovery of its node does not end it.
    pub(super) fn has_failed_alone(&self) -> bool {
        self.lone_failure == Some(LoneFailure::Confirmed)
    }

    pub(super) fn record_restored_failure(&mut self, alone_since: Option<Instant>) {
        self.lone_failure = alone_since.map(LoneFailure::Since);
        self.has_been_probed = true;
    }

    /// Returns whether this nameserver has no result that the fleet can use.
    pub(super) fn must_abstain(&self, connectivity: Connectivity) -> bool {
        // The votes settle a suspicion, unless this would be the only one.
        let is_unsettled = connectivity == Connectivity::FamilySuspected && self.has_no_prober();
        self.is_vote_withdrawn() || connectivity.is_lost() || is_unsettled
    }

    pub(super) fn is_vote_withdrawn(&self) -> bool {
        self.withdrawal.is_some()
    }

    pub(super) fn has_no_prober(&self) -> bool {
        self.source == ResultSource::Nobody
    }

    pub(super) fn has_peer_result(&self) -> bool {
        self.source == ResultSource::Peer
    }

    pub(super) fn has_been_probed(&self) -> bool {
        self.has_been_probed
    }

    /// Returns until when the votes of peers that have just lost their results decide, because the error may be brief.
    pub(super) fn peer_vote_deadline(&self) -> Option<Instant> {
        self.last_peer_result.map(|last| last.at + VOTE_GRACE)
    }

    /// Returns since when the target had been down when a peer last had a result.
    pub(super) fn peer_failure_at(&self) -> Option<Instant> {
        self.last_peer_result?.down_since
    }

    /// Returns when that failure no longer keeps the target from following the other family.
    pub(super) fn peer_failure_deadline(&self) -> Option<Instant> {
        let last = self.last_peer_result?;
        last.down_since.is_some().then(|| last.at + MAX_VERDICT_AGE)
    }
}
