//! The scheduler's state for one target: its probe timer, and the verdict that responses use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::wakeups::Wakeup;
use crate::health::check::CheckKind;
use crate::health::probe_timer::ProbeTimer;
use crate::health::reprobe_budget::ReprobeBudget;
use crate::health::stream::PriorStatus;
use crate::health::target::ProbeSpec;
use crate::health::target_status::{MAX_VERDICT_AGE, TargetVerdict};
use crate::health::verdict::{DRILL_LAYER, ProbeResult, TimedProbeResult, Verdict};
use crate::health::verdict_source::VerdictSource;

/// A target in the probe scheduler.
#[derive(Debug)]
pub(super) struct ScheduledTarget {
    pub(super) spec: Arc<ProbeSpec>,
    pub(super) timer: ProbeTimer,
    pub(super) is_canary: bool,
    /// Whether the target is a [blocked canary](super::canaries).
    pub(super) is_blocked: bool,
    /// The verdict that a new target starts with, and when that expires if no probe completes first.
    pub(super) provisional: Option<(Verdict, VerdictSource, Instant)>,
    /// The verdict that applies while this server is isolated, until the target is up again.
    pub(super) frozen: Option<Verdict>,
    /// The status last reported to the publisher.
    pub(super) reported: TargetVerdict,
    /// The target's entry in `ProbeScheduler::wakeups`.
    pub(super) wakeup: Option<Wakeup>,
    /// The last local error, if it is evidence of isolation.
    pub(super) local_error: Option<IsolatingError>,
}

/// A local error that no result has followed: neither one of its target, nor a success in its address family.
#[derive(Debug)]
pub(super) struct IsolatingError {
    since: Instant,
    pub(super) message: Arc<str>,
    /// Whether the probe had no network path out of this server. Otherwise the server lacked a resource,
    /// possibly only briefly.
    pub(super) lacks_route: bool,
}

impl ScheduledTarget {
    /// Returns whether `timed` is a success after probes that could not be sent.
    pub(super) fn update_local_error(&mut self, timed: &TimedProbeResult) -> bool {
        let (message, lacks_route) = match &timed.result {
            ProbeResult::NoRoute(message) => (message, true),
            ProbeResult::Local(message) if self.is_probed_directly() => (message, false),
            ProbeResult::Failed(cause) if cause.layer == DRILL_LAYER => return false,
            ProbeResult::Local(_) | ProbeResult::Late | ProbeResult::Interrupted => return false,
            ProbeResult::Failed(_) | ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => {
                // An older probe may have been sent before connectivity was lost.
                let cleared = self.local_error.take_if(|error| error.since < timed.started);
                return cleared.is_some() && timed.result.is_success();
            }
        };
        let since = self.local_error.as_ref().map_or(timed.timestamp, |error| error.since);
        self.local_error = Some(IsolatingError { since, message: Arc::clone(message), lacks_route });
        false
    }

    /// Returns whether this server sends the address's health probes itself, rather than through an external
    /// command, which may fail for reasons of its own.
    pub(super) fn is_probed_directly(&self) -> bool {
        !matches!(self.spec.check.kind, CheckKind::Exec(_))
    }

    pub(super) fn effective_verdict(&self) -> Verdict {
        self.decide().0
    }

    pub(super) fn decide(&self) -> (Verdict, VerdictSource) {
        let tracker = self.timer.tracker();
        let is_family_at_fault = tracker.connectivity().lacks_only_this_family() && tracker.is_local_fault();

        match (tracker.verdict(), self.frozen, self.provisional) {
            (Verdict::Up, ..) => (Verdict::Up, VerdictSource::Probes),
            (tracked, Some(frozen), _) if frozen != tracked => (frozen, VerdictSource::Frozen),
            (Verdict::Down, None, _) if is_family_at_fault => (Verdict::Up, VerdictSource::FamilyLost),
            (Verdict::Unknown, None, Some((provisional, source, _))) => (provisional, source),
            (tracked, ..) => (tracked, VerdictSource::Probes),
        }
    }

    pub(super) fn prior_status(&self) -> PriorStatus {
        let tracker = self.timer.tracker();
        match (tracker.raw_verdict().verdict, self.effective_verdict()) {
            (Verdict::Up | Verdict::Suspect { .. }, _) => PriorStatus::Up,
            _ if tracker.is_starting() => PriorStatus::New,
            (_, Verdict::Down) => PriorStatus::Down,
            (Verdict::Unknown, _) => PriorStatus::New,
            // This server's own network is to blame for the failures.
            (Verdict::Down, _) => PriorStatus::Up,
        }
    }

    pub(super) fn last_success(&self) -> Option<Instant> {
        self.timer.tracker().failure_timeline().last_success
    }

    /// Expires a provisional verdict, a suspect one well past its deadline, or any without recent results.
    pub(super) fn expire_stale_state(&mut self, now: Instant, budget: &mut ReprobeBudget) {
        self.provisional = self.provisional.filter(|(.., until)| now < *until);
        if self.frozen.is_some() {
            return; // Verdicts do not expire during isolation.
        }
        let check = &self.spec.check;
        let is_older_than = |time: Instant, max_age: Duration| now.saturating_duration_since(time) > max_age;
        let tracker = self.timer.tracker();
        match tracker.raw_verdict().verdict {
            Verdict::Unknown => {}
            _ if tracker
                .last_result_at()
                .is_some_and(|time| is_older_than(time, MAX_VERDICT_AGE.max(3 * check.interval))) =>
            {
                self.timer.tracker_mut().expire(now);
            }
            Verdict::Suspect { until } if is_older_than(until, check.interval + check.timeout) => {
                self.timer.expire_suspicion(budget);
            }
            Verdict::Up | Verdict::Suspect { .. } | Verdict::Down => {}
        }
    }
}
