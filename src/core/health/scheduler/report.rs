//! Reports from the prober thread to the publisher.

use std::sync::Arc;
use std::time::Instant;

use super::{BlockedCanary, IsolationLevel};
use crate::health::isolation_detector::{ConnectivityLoss, TargetFraction};
use crate::health::state_machine::{VerdictTracker, VerdictTransition};
use crate::health::target::ProbeSpec;
use crate::health::target_status::TargetVerdict;
use crate::health::verdict::{FailureCause, FailureTimeline, Verdict};
use crate::topology::cluster::IpFamily;

/// The maximum number of verdict changes queued for a busy publisher. Beyond this, the older half is dropped.
/// The resulting state is always reported.
const MAX_QUEUED_CHANGES: usize = 100_000;

/// The health changes since the last report.
#[derive(Clone, Debug, Default)]
pub struct HealthReport {
    /// Targets whose state has changed.
    pub statuses: Vec<(Arc<ProbeSpec>, TargetVerdict)>,
    /// Verdict changes, in order.
    pub verdict_changes: Vec<VerdictChange>,
    /// When this server became isolated, or `None` if it is not.
    pub isolated_since: Option<Instant>,
    /// Why probes cannot be sent, if that is the reason for the isolation.
    pub connectivity_loss: Option<Arc<ConnectivityLoss>>,
    /// For each address family, whether this server may have lost its own connectivity.
    pub isolation: [IsolationLevel; 2],
    pub blocked_canaries: Vec<BlockedCanary>,
    /// Periods of isolation that began or ended.
    pub isolation_events: Vec<IsolationEvent>,
    /// Targets that failed while this server was isolated, and are only now removed from DNS responses.
    pub deferred_failures: Vec<(Arc<ProbeSpec>, FailureTimeline)>,
}

/// A change of a target's verdict.
#[derive(Clone, Debug)]
pub struct VerdictChange {
    pub spec: Arc<ProbeSpec>,
    pub from: Verdict,
    pub to: Verdict,
    /// The last failure.
    pub cause: Option<FailureCause>,
    /// When the failure was detected, if the target went from up to down.
    pub failure: Option<FailureTimeline>,
    /// Whether the target belongs to a node from an inventory that had not been up before this change. The
    /// publisher sets this.
    pub was_starting: bool,
}

impl VerdictChange {
    /// Returns the names of the old and new verdict. A booting node is `starting` rather than `down`.
    pub fn display_names(&self) -> [&'static str; 2] {
        [self.from, self.to].map(|verdict| match verdict {
            Verdict::Down if self.was_starting => "starting",
            verdict => verdict.as_str(),
        })
    }
}

/// The beginning or end of this server's isolation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsolationEvent {
    pub family: IpFamily,
    /// Whether the isolation began rather than ended.
    pub began: bool,
    /// Whether the family's addresses follow the other family's results, instead of keeping their last status.
    pub follows_other_family: bool,
    pub recently_failed: TargetFraction,
    pub failing_canaries: TargetFraction,
    /// Why probes cannot be sent, if that caused the isolation.
    pub connectivity_loss: Option<Arc<ConnectivityLoss>>,
}

impl HealthReport {
    pub(super) fn is_empty(&self) -> bool {
        self.statuses.is_empty()
            && self.verdict_changes.is_empty()
            && self.isolation_events.is_empty()
            && self.deferred_failures.is_empty()
    }

    /// Skips a change in which only the deadline of a suspect verdict moved.
    pub(super) fn add_change(
        &mut self,
        spec: &Arc<ProbeSpec>,
        tracker: &VerdictTracker,
        change: VerdictTransition,
    ) {
        let VerdictTransition { from, to, failure } = change;
        if let (Verdict::Suspect { .. }, Verdict::Suspect { .. }) = (from, to) {
            return;
        }
        if self.verdict_changes.len() >= MAX_QUEUED_CHANGES {
            self.verdict_changes.drain(..MAX_QUEUED_CHANGES / 2);
        }
        self.verdict_changes.push(VerdictChange {
            spec: spec.clone(),
            from,
            to,
            cause: tracker.dated_verdict().cause,
            failure,
            was_starting: false,
        });
    }
}
