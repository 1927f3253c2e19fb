//! Tracks one target's verdict from outcome to outcome.
//!
//! | verdict   | succeeded                     | late    | failed                                    |
//! | --------- | ----------------------------- | ------- | ----------------------------------------- |
//! | `unknown` | up                            | –       | down                                      |
//! | `up`      | –                             | suspect | suspect; down where `fall` is 1           |
//! | `suspect` | up                            | –       | down at the `fall`-th in a row            |
//! | `down`    | up at the `rise`-th in a row  | –       | resets the count of successes             |
//!
//! A local failure changes no verdict. A target that keeps falling is held down for a while
//! ([`HoldDown`](super::check::HoldDown)), and so is one that fails partly, for as long as it does ([`Lapses`]): its
//! verdict is down though its probes succeed, which [`Tracker::passes`] shows.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::check::Check;
use super::lapses::{Lapses, Regular};
use super::verdict::{Cause, DRILL, DatedVerdict, Death, HERE, Outcome, TimedOutcome, Verdict};

/// One target's verdict, and the counts that lead to the next one.
#[derive(Clone, Debug, PartialEq)]
pub struct Tracker {
    /// The verdict by probes alone, without hold-down.
    seen: DatedVerdict,
    /// When the target last became up or down; doubts that ended in up do not count.
    stands: Instant,
    /// Consecutive outcomes against the verdict: failures while up or suspect, successes while down.
    contrary: u32,
    /// When the target came up from down; `None`: it did not, or the fall before was forgiven.
    returned: Option<Instant>,
    /// Whether the target is down, and was up before, not unknown.
    fell: bool,
    /// Whether an override keeps the node out of the answers: then a fall is no relapse.
    withdrawn: bool,
    /// Whether the target last went down in a drill, or while an override kept its node out of the answers.
    excused: bool,
    /// Whether the target's last fall was attributed to the vantage.
    forgiven: bool,
    /// The number of consecutive relapses.
    relapses: u32,
    hold: Option<Hold>,
    /// Failures between successes.
    lapses: Lapses,
    /// Whether the verdict is from before a restart, and no probe has confirmed or refuted it since.
    remembered: bool,
    /// When the last success or failure ended.
    observed: Option<Instant>,
    /// How long the last success took.
    took: Option<Duration>,
    /// When the last success ended.
    succeeded: Option<Instant>,
    /// When the first probe started that was late or failed after the last success.
    failing_from: Option<Instant>,
}

/// The hold-down of a relapsed target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Hold {
    /// When the target went down.
    since: Instant,
    /// When the hold ends, however well the target answers.
    until: Instant,
}

/// A verdict that changed, or a doubt whose deadline came nearer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The old verdict.
    pub from: Verdict,
    /// The new verdict.
    pub to: Verdict,
    /// How the death was detected, if the target was up and is down now.
    pub death: Option<Death>,
}

impl Tracker {
    /// A target that was never probed.
    pub fn unknown(now: Instant) -> Tracker {
        Tracker::holding(Verdict::Unknown, now, None)
    }

    /// A target with a known verdict. A doubt becomes up, since its probes are gone.
    pub fn holding(verdict: Verdict, since: Instant, cause: Option<Cause>) -> Tracker {
        let verdict = match verdict {
            Verdict::Suspect { .. } => Verdict::Up,
            settled => settled,
        };
        Tracker {
            seen: DatedVerdict { verdict, since, cause },
            stands: since,
            contrary: 0,
            returned: None,
            fell: false,
            withdrawn: false,
            excused: false,
            forgiven: false,
            relapses: 0,
            hold: None,
            lapses: Lapses::default(),
            remembered: false,
            observed: None,
            took: None,
            succeeded: None,
            failing_from: None,
        }
    }

    /// Turns a doubt back into up, since its probes are gone.
    pub fn without_doubt(mut self) -> Tracker {
        if let Verdict::Suspect { .. } = self.seen.verdict {
            self.seen.verdict = Verdict::Up;
            self.seen.since = self.stands;
            self.contrary = 0;
        }
        self
    }

    /// Sets the number of relapses and the end of the hold.
    pub fn relapsed(self, relapses: u32, held_until: Option<Instant>) -> Tracker {
        let hold = held_until.map(|until| Hold { since: self.stands, until });
        Tracker { relapses, hold, ..self }
    }

    /// Sets since when the target has failed partly.
    pub fn as_partly_failing(self, since: Option<Instant>) -> Tracker {
        Tracker { lapses: Lapses::restored(since), ..self }
    }

    /// Sets when the target came up from down.
    pub fn as_returned(self, returned: Option<Instant>) -> Tracker {
        Tracker { returned, ..self }
    }

    /// Marks the verdict as one from before a restart. `observed` is when the last outcome ended, `took` how long the
    /// last success took.
    pub fn as_remembered(self, observed: Instant, took: Option<Duration>) -> Tracker {
        Tracker { remembered: true, observed: Some(observed), took, ..self }
    }

    /// The verdict by probes alone, without hold-down, and whatever share of them fails.
    pub fn seen(&self) -> &DatedVerdict {
        &self.seen
    }

    /// The verdict with cause and age; down during a hold, and while the target fails partly.
    pub fn dated(&self) -> DatedVerdict {
        let (since, cause) = match (self.partly_failing(), self.hold.filter(|_| self.passes())) {
            (Some(since), _) => (since, Some(self.lapses.cause())),
            (None, Some(Hold { since, .. })) => (since, self.seen.cause.clone()),
            (None, None) => return self.seen.clone(),
        };
        DatedVerdict { verdict: Verdict::Down, since, cause }
    }

    /// The verdict; down during a hold, and while the target fails partly.
    pub fn verdict(&self) -> Verdict {
        let is_held = self.hold.is_some() || self.lapses.since().is_some();
        if is_held && self.passes() { Verdict::Down } else { self.seen.verdict }
    }

    /// Since when the target has failed too many probes, though it passes others; `None`: it does not, or it would be
    /// down without that, too.
    pub fn partly_failing(&self) -> Option<Instant> {
        self.lapses.since().filter(|_| self.passes())
    }

    /// Whether the target passes some probes, but fails mostly: see [`Lapses::are_most`].
    pub fn mostly_fails(&self) -> bool {
        self.lapses.are_most() && self.passes()
    }

    /// Whether the target's probes succeed: it is up or suspect, or would be without hold-down.
    pub fn passes(&self) -> bool {
        matches!(self.seen.verdict, Verdict::Up | Verdict::Suspect { .. })
    }

    /// When the target became up or down by its probes; doubts that ended in up do not count.
    pub fn stands(&self) -> Instant {
        self.stands
    }

    /// When probes brought the target up from down; `None` if it was not down before, or if that fall was forgiven.
    pub fn returned(&self) -> Option<Instant> {
        self.returned
    }

    /// When the target went down, if it was up before.
    pub fn fell(&self) -> Option<Instant> {
        self.fell.then_some(self.stands)
    }

    /// The number of consecutive relapses, and the end of the hold for them.
    pub fn relapses(&self) -> (u32, Option<Instant>) {
        (self.relapses, self.hold.map(|hold| hold.until))
    }

    /// Whether the verdict is from before a restart: no probe has succeeded since, nor have enough failed to bring the
    /// target down.
    pub fn is_remembered(&self) -> bool {
        self.remembered
    }

    /// How long the last success took, even if it was before a restart.
    pub fn took(&self) -> Option<Duration> {
        self.took
    }

    /// When the last success or failure ended; `None`: never.
    pub fn observed(&self) -> Option<Instant> {
        self.observed
    }

    /// How the target's death was detected, if it is down.
    pub fn death(&self) -> Death {
        let decided = self.seen.since;
        Death { last_success: self.succeeded, first_failure: self.failing_from.unwrap_or(decided), decided }
    }

    /// Sets whether an override keeps the node out of the answers. Once the override ends, lapses count anew.
    pub fn withdraw(&mut self, withdrawn: bool) {
        if std::mem::replace(&mut self.withdrawn, withdrawn) && !withdrawn {
            self.lapses = Lapses::default();
        }
    }

    /// Adds a regular probe to the [`Lapses`], which the next [`Tracker::observe`] judges.
    pub fn sample(&mut self, probe: Regular<'_>, check: &Check) {
        self.lapses.take(probe, self.succeeded, check);
    }

    /// Forgets lapses for which the vantage may be to blame. Returns whether that changes the verdict.
    pub fn excuse_lapses(&mut self, now: Instant) -> bool {
        self.lapses.excuse(now)
    }

    /// Forgives the last fall, which was the vantage's fault: it is no relapse, and the recovery from it begins no slow
    /// start.
    pub fn forgive(&mut self) {
        if self.seen.verdict != Verdict::Down || self.forgiven {
            return;
        }
        self.forgiven = true;
        let held = self.hold.take().is_some();
        self.relapses -= u32::from(held && self.relapses > 0);
    }

    /// Takes the last fall back, since the probes that failed had not left this server.
    pub fn revive(&mut self, now: Instant) {
        if self.seen.verdict == Verdict::Down {
            self.forgive();
            self.settle(Verdict::Up, now);
        }
    }

    /// Ends a doubt that nothing decided: the target is up as before, and keeps its count of failures.
    pub fn undecided(&mut self) {
        if let Verdict::Suspect { .. } = self.seen.verdict {
            self.seen.verdict = Verdict::Up;
            self.seen.since = self.stands;
        }
    }

    /// How many more consecutive failures would turn the verdict into down; at least 1.
    pub fn failures_left(&self, check: &Check) -> u32 {
        match self.seen.verdict {
            Verdict::Unknown | Verdict::Down => 1,
            Verdict::Up | Verdict::Suspect { .. } => check.fall.saturating_sub(self.contrary).max(1),
        }
    }

    /// Takes an outcome. `Some` if the verdict has changed, or the deadline of a doubt came nearer.
    pub fn observe(&mut self, seen: &TimedOutcome, check: &Check) -> Option<Change> {
        let from = self.verdict();
        self.note(seen);
        match &seen.outcome {
            Outcome::Succeeded(_) | Outcome::SucceededUntimed => self.succeeded(seen.at, check),
            Outcome::Late => self.late(seen),
            Outcome::Failed(cause) => self.failed(cause, seen, check),
            Outcome::Local(what) | Outcome::Unsent(what) => self.blind(what),
            Outcome::Interrupted => {}
        }
        self.lapses.judge(&check.hold_down, seen.at);
        let to = self.verdict();
        let died =
            self.seen.verdict == Verdict::Down && matches!(from, Verdict::Up | Verdict::Suspect { .. });
        (to != from).then(|| Change { from, to, death: died.then(|| self.death()) })
    }

    /// Records the times of an outcome.
    fn note(&mut self, seen: &TimedOutcome) {
        match seen.outcome {
            Outcome::Succeeded(_) | Outcome::SucceededUntimed => {
                if let Outcome::Succeeded(took) = seen.outcome {
                    self.took = Some(took);
                }
                self.remembered = false;
                self.observed = Some(seen.at);
                self.succeeded = Some(seen.at);
                self.failing_from = None;
            }
            Outcome::Failed(_) => {
                self.observed = Some(seen.at);
                self.failing_from.get_or_insert(seen.started);
            }
            Outcome::Late => _ = self.failing_from.get_or_insert(seen.started),
            Outcome::Local(_) | Outcome::Unsent(_) | Outcome::Interrupted => {}
        }
    }

    fn succeeded(&mut self, at: Instant, check: &Check) {
        match self.seen.verdict {
            Verdict::Up => self.contrary = 0,
            Verdict::Unknown => self.settle(Verdict::Up, at),
            Verdict::Suspect { .. } => {
                self.seen.verdict = Verdict::Up;
                self.seen.since = self.stands;
                self.contrary = 0;
            }
            Verdict::Down => {
                self.contrary = self.contrary.saturating_add(1);
                if self.contrary >= check.rise {
                    self.settle(Verdict::Up, at);
                }
            }
        }
        if self.seen.verdict == Verdict::Up && self.hold.take_if(|hold| hold.until <= at).is_some() {
            // The target counts as up from now on, and another fall soon is a relapse. Its slow start still dates from
            // `returned`, when its probes brought it up.
            (self.seen.since, self.stands) = (at, at);
        }
    }

    /// The probe could not be made. The reason is kept if nothing else is known of the target.
    fn blind(&mut self, what: &Arc<str>) {
        if self.seen.verdict == Verdict::Unknown {
            self.seen.cause = Some(Cause { layer: HERE, what: Arc::clone(what) });
        }
    }

    fn late(&mut self, seen: &TimedOutcome) {
        if self.seen.verdict != Verdict::Up {
            return;
        }
        let waited = seen.at.saturating_duration_since(seen.started).as_millis();
        let what: Arc<str> = format!("no answer after {waited} ms").into();
        self.seen = DatedVerdict {
            verdict: Verdict::Suspect { until: seen.decided_by },
            since: seen.at,
            cause: Some(Cause { layer: "late", what }),
        };
    }

    fn failed(&mut self, cause: &Cause, seen: &TimedOutcome, check: &Check) {
        self.seen.cause = Some(cause.clone());
        match self.seen.verdict {
            Verdict::Unknown => return self.settle(Verdict::Down, seen.at),
            Verdict::Down => {
                (self.contrary, self.remembered) = (0, false);
                return;
            }
            Verdict::Up | Verdict::Suspect { .. } => self.contrary += 1,
        }
        if self.contrary >= check.fall {
            // No viewer meets a fall in a drill, or of a node that an override keeps out: neither it nor the recovery
            // from it counts towards a relapse.
            match cause.layer == DRILL || self.withdrawn {
                true => self.excused = true,
                false => self.count_relapse(seen.at, check),
            }
            return self.settle(Verdict::Down, seen.at);
        }
        match &mut self.seen.verdict {
            Verdict::Suspect { until } => *until = seen.decided_by.min(*until),
            _ => {
                self.seen.verdict = Verdict::Suspect { until: seen.decided_by };
                self.seen.since = seen.at;
            }
        }
    }

    /// Counts a relapse and begins its hold. A fall during a hold does not extend it.
    fn count_relapse(&mut self, at: Instant, check: &Check) {
        let was_excused = std::mem::take(&mut self.excused);
        if self.hold.is_some_and(|hold| hold.until > at) {
            return;
        }
        let stood = at.saturating_duration_since(self.stands);
        let returned = self.returned.is_some() && !was_excused;
        self.relapses = match returned && stood < check.hold_down.most {
            true => self.relapses.saturating_add(1),
            false => 0,
        };
        let hold = if self.relapses == 0 { Duration::ZERO } else { check.hold_down.of(self.relapses) };
        self.hold = (!hold.is_zero()).then(|| Hold { since: at, until: at + hold });
    }

    fn settle(&mut self, verdict: Verdict, at: Instant) {
        let forgiven = std::mem::take(&mut self.forgiven);
        let returned = verdict == Verdict::Up && self.seen.verdict == Verdict::Down && !forgiven;
        self.returned = returned.then_some(at);
        self.fell = verdict == Verdict::Down && self.seen.verdict != Verdict::Unknown;
        self.seen.verdict = verdict;
        self.seen.since = at;
        self.stands = at;
        self.contrary = 0;
        self.remembered = false;
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests;
