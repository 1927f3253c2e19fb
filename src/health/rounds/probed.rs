//! A probed target: its state machine, and the verdict that answers use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::health::budget::Budget;
use crate::health::check::Kind;
use crate::health::known::{KEPT_MAX, TargetVerdict};
use crate::health::pace::Pace;
use crate::health::target::Aim;
use crate::health::tracker::Tracker;
use crate::health::verdict::{DRILL, Outcome, TimedOutcome, Verdict};

/// A probed target.
#[derive(Debug)]
pub(super) struct Probed {
    pub(super) aim: Arc<Aim>,
    pub(super) pace: Pace,
    pub(super) is_canary: bool,
    /// For a target that a reload has changed: the last verdict on its address, and until when that counts if no probe ends before.
    pub(super) likely: Option<(Verdict, Instant)>,
    /// The verdict that counts while the vantage doubts itself, until the target is up again.
    pub(super) frozen: Option<Verdict>,
    /// What was last reported to the publisher.
    pub(super) reported: TargetVerdict,
    /// The target's time in `Rounds::wakes`.
    pub(super) wake: Option<Instant>,
    /// Why this server cannot probe the target; `None`: it can.
    pub(super) unsent: Option<Unsent>,
}

/// Why probes of a target cannot be made.
#[derive(Debug)]
pub(super) struct Unsent {
    since: Instant,
    pub(super) what: Arc<str>,
    /// Whether the probe had no way out of this server. Else the server lacked something, which may be only for the
    /// moment.
    pub(super) is_way: bool,
}

impl Probed {
    /// Notes whether the target can be probed. Returns whether this outcome is a success after probes that could not be
    /// made.
    pub(super) fn is_sent(&mut self, seen: &TimedOutcome) -> bool {
        let (what, is_way) = match &seen.outcome {
            Outcome::Unsent(what) => (what, true),
            Outcome::Local(what) if self.is_sender() => (what, false),
            Outcome::Failed(cause) if cause.layer == DRILL => return false,
            Outcome::Local(_) | Outcome::Late | Outcome::Interrupted => return false,
            Outcome::Failed(_) | Outcome::Succeeded(_) | Outcome::SucceededUntimed => {
                // An older probe may have left before the way was lost.
                let again = self.unsent.take_if(|unsent| unsent.since < seen.started);
                return again.is_some() && seen.outcome.is_success();
            }
        };
        let since = self.unsent.as_ref().map_or(seen.at, |unsent| unsent.since);
        self.unsent = Some(Unsent { since, what: Arc::clone(what), is_way });
        false
    }

    /// Whether this server itself sends the target's probes. A command that probes may fail for reasons of its own.
    pub(super) fn is_sender(&self) -> bool {
        !matches!(self.aim.check.kind, Kind::Exec(_))
    }

    /// The verdict that answers use: the frozen one, the likely one of a target without outcomes, or else the tracked one.
    pub(super) fn counts(&self) -> Verdict {
        match (self.pace.tracker().verdict(), self.frozen, self.likely) {
            (Verdict::Up, ..) => Verdict::Up,
            (_, Some(frozen), _) => frozen,
            (Verdict::Unknown, None, Some((likely, _))) => likely,
            (held, ..) => held,
        }
    }

    /// The longest time until probes find a working target up, whatever its verdict; at least `least`.
    pub(super) fn patience(&self, least: Duration) -> Duration {
        let check = &self.aim.check;
        least.max(check.interval * (check.rise + 1) + check.timeout)
    }

    /// Drops what is outdated at `now`: a likely verdict, an overdue doubt, a verdict without recent outcomes.
    pub(super) fn expire(&mut self, now: Instant, budget: &mut Budget) {
        self.likely = self.likely.filter(|(_, until)| now < *until);
        if self.frozen.is_some() {
            return; // During self-doubt verdicts do not expire.
        }
        let check = &self.aim.check;
        let over = |at: Instant, by: Duration| now.saturating_duration_since(at) > by;
        let tracker = self.pace.tracker();
        match tracker.seen().verdict {
            Verdict::Unknown => {}
            _ if tracker.observed().is_some_and(|at| over(at, KEPT_MAX.max(3 * check.interval))) => {
                *self.pace.tracker_mut() = Tracker::unknown(now);
            }
            Verdict::Suspect { until } if over(until, check.interval + check.timeout) => {
                self.pace.undecided(budget);
            }
            Verdict::Up | Verdict::Suspect { .. } | Verdict::Down => {}
        }
    }
}
