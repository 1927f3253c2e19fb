//! Lapses: failures of regular probes between successes. A node of which one worker in four is broken never fails
//! `fall` times in a row, so the share of its lapses counts, too.
//!
//! ```text
//! well           --5 of the last 20 regular probes failed with an error, or 12 in any way--> partly failing
//! partly failing --60 in a row without an error, and with few lost; and `hold_down` after a relapse--> well
//!                --10 of the last 20 failed--> mostly failing, until it is well
//! ```
//!
//! Of several failures in a row only the first one is a lapse: a service that restarts once has one. Re-probes are
//! none, since there are more of them the more a node fails.

use std::time::{Duration, Instant};

use super::check::{Check, HoldDown};
use super::verdict::{Cause, DRILL, Outcome, PARTLY};

/// How many of the last regular probes count.
const LAST: u32 = 20;
/// A target fails partly if so many of the last [`LAST`] regular probes failed with an error.
const ERRORS: u32 = 5;
/// A target also fails partly if so many of the last [`LAST`] regular probes failed in any way. More than [`ERRORS`],
/// since packets that are lost on the way cause silence, too.
const LAPSES: u32 = 12;
/// A target that fails partly fails mostly once so many of the last [`LAST`] regular probes failed.
const MOST: u32 = 10;
/// A target is well again after so many regular probes in a row without an error. A lost probe restarts the count only
/// if [`ERRORS`] of the last [`LAST`] failed.
const CALM: u32 = 60;
/// A target that began to fail partly within this time before its vantage doubted itself may be well.
const DOUBTFUL: Duration = Duration::from_secs(60);

/// The lapses of a target.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Lapses {
    /// The last regular probes, the newest in bit 0: set if it was a lapse.
    lapsed: u32,
    /// The last regular probes, the newest in bit 0: set if it was a lapse with an error.
    erred: u32,
    /// How many regular probes `lapsed` and `erred` cover, at most [`LAST`].
    known: u32,
    /// When the probe of the last lapse started.
    last: Option<Instant>,
    /// Why the probe of the last lapse failed.
    cause: Option<Cause>,
    /// Since when the target fails partly; `None`: it does not.
    since: Option<Instant>,
    /// Whether the target fails mostly: [`MOST`] of its last [`LAST`] regular probes failed, and it has not been well
    /// since.
    is_most: bool,
    /// The number of regular probes in a row that count towards [`CALM`].
    calm: u32,
    /// When the target was last well again after failing partly.
    recovered: Option<Instant>,
    /// How many times in a row the target failed partly again soon after it was well.
    relapses: u32,
}

/// A regular probe that ended.
#[derive(Clone, Copy, Debug)]
pub struct Regular<'p> {
    /// When the probe started.
    pub started: Instant,
    /// When the probe ended.
    pub ended: Instant,
    /// The time that the probe had to connect, or to get an answer without a connection.
    pub allowed: Duration,
    /// The probe's outcome.
    pub outcome: &'p Outcome,
}

impl Regular<'_> {
    /// Whether nothing came back, for which the path may be to blame. Once connected, a server that stays silent hangs.
    fn is_lost(&self, cause: &Cause, check: &Check) -> bool {
        let is_over = self.ended.saturating_duration_since(self.started) >= self.allowed;
        is_over && (cause.layer == "connect" || !check.kind.is_conversation())
    }
}

impl Lapses {
    /// The lapses of a target after a restart of the server: it has failed partly since `since`, if at all.
    pub fn restored(since: Option<Instant>) -> Lapses {
        Lapses { since, ..Lapses::default() }
    }

    /// Since when the target fails partly; `None`: it does not.
    pub fn since(&self) -> Option<Instant> {
        self.since
    }

    /// Whether the target fails mostly: half of its last regular probes failed, and it has not been well since.
    pub fn are_most(&self) -> bool {
        self.is_most
    }

    /// What is wrong with a target that fails partly.
    pub fn cause(&self) -> Cause {
        let last = self.cause.as_ref().map(|cause| format!("; last {cause}")).unwrap_or_default();
        let what = match self.lapsed.count_ones() {
            0 => format!("some probes failed, and others succeeded{last}"),
            lapses => {
                format!(
                    "{lapses} of the last {} regular probes failed, and others succeeded{last}",
                    self.known
                )
            }
        };
        Cause { layer: PARTLY, what: what.into() }
    }

    /// Takes a regular probe. `succeeded` is when the last success of any probe ended.
    pub fn take(&mut self, probe: Regular<'_>, succeeded: Option<Instant>, check: &Check) {
        let (cause, is_error) = match probe.outcome {
            Outcome::Succeeded(_) | Outcome::SucceededUntimed => (None, false),
            Outcome::Failed(cause) if cause.layer == DRILL => return,
            // Without a success since the last lapse, this failure belongs to that lapse.
            Outcome::Failed(_) if succeeded.is_none() || succeeded <= self.last => return,
            Outcome::Failed(cause) => (Some(cause), !probe.is_lost(cause, check)),
            Outcome::Late | Outcome::Local(_) | Outcome::Unsent(_) | Outcome::Interrupted => return,
        };
        let add = |last: u32, is: bool| (last << 1 | u32::from(is)) & ((1 << LAST) - 1);
        (self.lapsed, self.erred) = (add(self.lapsed, cause.is_some()), add(self.erred, is_error));
        self.known = (self.known + 1).min(LAST);
        self.calm = self.calm.saturating_add(1);
        if let Some(cause) = cause {
            (self.last, self.cause) = (Some(probe.started), Some(cause.clone()));
            // A path that loses a packet now and then does not keep a target out.
            if is_error || self.lapsed.count_ones() >= ERRORS {
                self.calm = 0;
            }
        }
    }

    /// Decides whether the target fails partly.
    pub fn judge(&mut self, hold_down: &HoldDown, now: Instant) {
        let passed = |then: Instant| now.saturating_duration_since(then);
        match self.since {
            // Who has set `hold_down = "0s"` wants each node back as soon as it answers.
            None if hold_down.first.is_zero() => {}
            None if self.erred.count_ones() >= ERRORS || self.lapsed.count_ones() >= LAPSES => {
                let is_relapse = self.recovered.is_some_and(|then| passed(then) < hold_down.most);
                self.relapses = if is_relapse { self.relapses.saturating_add(1) } else { 0 };
                self.since = Some(now);
            }
            Some(since) if self.calm >= CALM => {
                let hold = if self.relapses == 0 { Duration::ZERO } else { hold_down.of(self.relapses) };
                if passed(since) >= hold {
                    (self.since, self.recovered) = (None, Some(now));
                }
            }
            None | Some(_) => {}
        }
        self.is_most = self.since.is_some() && (self.is_most || self.lapsed.count_ones() >= MOST);
    }

    /// Forgets the lapses of late, for which the vantage may be to blame. Returns whether that changes the verdict.
    pub fn excuse(&mut self, now: Instant) -> bool {
        let since = self.since.filter(|since| now.saturating_duration_since(*since) > DOUBTFUL);
        let has_changed = since != self.since;
        let is_most = self.is_most && since.is_some();
        *self = Lapses {
            since,
            is_most,
            recovered: self.recovered,
            relapses: self.relapses,
            ..Lapses::default()
        };
        has_changed
    }
}
