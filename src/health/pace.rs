//! The state machine of one probed target. It takes times and outcomes, holds the verdict ([`Tracker`]), and decides
//! which probe starts or ends next.
//!
//! | verdict             | the next probe starts                               | late after | failed after |
//! | ------------------- | --------------------------------------------------- | ---------- | ------------ |
//! | `unknown`           | at the next point of its grid, one `interval` apart | –          | 4x usual     |
//! | `up`                | on the grid                                         | 2x usual   | 4x usual     |
//! | `suspect`, paid     | at once, then every [`REPROBE_EVERY`]; on the grid  | –          | 4x usual     |
//! | `suspect`, not paid | on the grid, until the [`Budget`] pays              | –          | 4x usual     |
//! | `down`              | on the grid, one at a time                          | –          | `timeout`    |
//!
//! Before its first success, a target has no [`Usual`] duration: its probes fail after `timeout`.
//!
//! A success overtakes the probes that started before it: their outcomes would be older. Re-probes are withdrawn then,
//! while a regular probe goes on, since its outcome counts among the [`Lapses`](super::lapses::Lapses).

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::budget::Budget;
use super::check::{Check, OUT_MAX};
use super::lapses::Regular;
use super::promise::REPROBE_EVERY;
use super::stalls::LONG_STALL;
use super::target::TargetKey;
use super::tracker::{Change, Tracker};
use super::usual::Usual;
use super::verdict::{Outcome, TimedOutcome, Verdict};

/// A target's first probe starts within this time, whatever its interval.
pub const FIRST_WITHIN: Duration = Duration::from_millis(300);

/// What to do about one target's probes.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Start this probe now. It must reach an [`Outcome`] within `allowed`.
    Start {
        /// The probe's number among the target's.
        probe: u64,
        /// The probe's deadline, which [`Check::longest`] extends once it has connected.
        allowed: Duration,
    },
    /// End this probe: its outcome is no longer of use.
    Withdraw {
        /// The probe's number.
        probe: u64,
    },
    /// Report this outcome, and the change of the verdict if there was one.
    Report(TimedOutcome, Option<Change>),
}

/// One target: its verdict and its probes.
#[derive(Clone, Debug)]
pub struct Pace {
    check: Arc<Check>,
    /// Regular probes start at this time plus multiples of the interval.
    grid: Instant,
    tracker: Tracker,
    usual: Usual,
    /// Probes in flight, in the order of their start.
    out: Vec<Out>,
    /// Regular probes that a younger success has overtaken.
    overtaken: Vec<Out>,
    /// The number of the next probe.
    next: u64,
    /// When the next regular probe starts.
    regular: Instant,
    /// When the next re-probe starts, while suspect and paid.
    reprobe: Instant,
    /// Unused re-probes that the budget has paid for; 0 unless suspect.
    paid: u32,
    /// When to ask the budget again; `Some` only while suspect and not paid.
    ask: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Out {
    probe: u64,
    started: Instant,
    /// Whether the probe started on the grid; else it is a re-probe.
    is_regular: bool,
    /// The time that the probe has to connect.
    allowed: Duration,
    /// When the probe becomes late; `None` if lateness would change nothing.
    late: Option<Instant>,
    deadline: Instant,
    /// For how long this server was stalled since the probe started.
    stalled: Duration,
}

impl Pace {
    /// Begins to probe a target with this verdict. A doubt is not taken over, since its probes are gone.
    pub fn new(key: &TargetKey, check: Arc<Check>, tracker: Tracker, now: Instant) -> Pace {
        let hash = hash(key);
        let grid = now + share(hash, check.interval);
        let mut usual = Usual::default();
        if let Some(took) = tracker.took().filter(|_| tracker.is_remembered() && tracker.passes()) {
            usual.learn(took);
        }
        Pace {
            grid,
            tracker: tracker.without_doubt(),
            usual,
            out: Vec::new(),
            overtaken: Vec::new(),
            next: 0,
            regular: now + share(hash, check.interval.min(FIRST_WITHIN)),
            reprobe: now,
            paid: 0,
            ask: None,
            check,
        }
    }

    /// Takes a check with other intervals or thresholds. The verdict and the probes in flight stay.
    pub fn rechecked(&mut self, key: &TargetKey, check: Arc<Check>, now: Instant) {
        if check.interval != self.check.interval {
            self.grid = now + share(hash(key), check.interval);
            self.regular = self.regular.min(self.grid);
        }
        self.check = check;
    }

    /// The target's verdict.
    pub fn tracker(&self) -> &Tracker {
        &self.tracker
    }

    /// The target's verdict, to be changed by knowledge beyond its probes: self-doubt, or an override.
    pub fn tracker_mut(&mut self) -> &mut Tracker {
        &mut self.tracker
    }

    /// Ends a doubt that nothing decided in time: the target is up as before.
    pub fn undecided(&mut self, budget: &mut Budget) {
        self.tracker.undecided();
        self.doubt_ends(budget);
    }

    /// The check in force.
    pub fn check(&self) -> &Arc<Check> {
        &self.check
    }

    /// Stops probing: withdraws the probes in flight and returns unused re-probes.
    pub fn end(mut self, budget: &mut Budget, steps: &mut Vec<Step>) {
        budget.give_back(self.paid);
        let out = self.out.drain(..).chain(self.overtaken.drain(..));
        steps.extend(out.map(|out| Step::Withdraw { probe: out.probe }));
    }

    /// When to call [`Pace::tick`] next, unless a probe ends earlier; `None`: only once one ends.
    pub fn wake(&self) -> Option<Instant> {
        let late = self.out.iter().filter_map(|out| out.late).min();
        [late, self.next_start(), self.ask].into_iter().flatten().min()
    }

    /// Does what is due at `now`.
    pub fn tick(&mut self, now: Instant, budget: &mut Budget, steps: &mut Vec<Step>) {
        if let Some(late) = self.out.iter().find(|out| out.late.is_some_and(|late| late <= now)) {
            let started = late.started;
            self.report(Outcome::Late, started, now, budget, steps);
        }
        if self.ask.is_some_and(|at| at <= now) {
            self.pay_for_doubt(now, budget);
        }
        while self.next_start().is_some_and(|at| at <= now) {
            self.start(now, steps);
        }
    }

    /// Gives a probe in flight more time, because this server was stalled for that long.
    pub fn extend(&mut self, probe: u64, stall: Duration) {
        if let Some(out) = self.out.iter_mut().find(|out| out.probe == probe) {
            // After a long stall the target may have dropped the session, so its silence raises no suspicion.
            out.late = out.late.filter(|_| stall < LONG_STALL).map(|late| late + stall);
            out.deadline += stall;
            out.stalled += stall;
        }
    }

    /// Takes the outcome of a probe. It is ignored if the probe was withdrawn.
    pub fn ended(
        &mut self,
        probe: u64,
        outcome: Outcome,
        now: Instant,
        budget: &mut Budget,
        steps: &mut Vec<Step>,
    ) {
        if let Some(at) = self.overtaken.iter().position(|out| out.probe == probe) {
            let ended = self.overtaken.remove(at);
            return self.sample(&ended, &outcome, now);
        }
        let Some(at) = self.out.iter().position(|out| out.probe == probe) else { return };
        let ended = self.out.remove(at);
        self.sample(&ended, &outcome, now);
        match outcome {
            Outcome::Succeeded(took) => self.usual.learn(took),
            Outcome::SucceededUntimed => {
                // The true duration lies between these bounds. Taking the value nearest to the estimate keeps stalls out of it, and still
                // gives a machine that is always late deadlines that fit the target.
                let most = now.saturating_duration_since(ended.started);
                let least = most.saturating_sub(ended.stalled);
                self.usual.learn(self.usual.time().map_or(most, |usual| usual.clamp(least, most)));
            }
            _ => {}
        }
        if outcome.is_success() {
            self.overtake(at, steps);
        }
        self.report(outcome, ended.started, now, budget, steps);
        self.tick(now, budget, steps);
    }

    /// Adds the outcome of a regular probe to the target's [`Lapses`](super::lapses::Lapses); ignores re-probes.
    fn sample(&mut self, ended: &Out, outcome: &Outcome, now: Instant) {
        if ended.is_regular {
            let Out { started, allowed, .. } = *ended;
            self.tracker.sample(Regular { started, ended: now, allowed, outcome }, &self.check);
        }
    }

    /// Ends the first `count` probes in flight, which started before one that has succeeded.
    fn overtake(&mut self, count: usize, steps: &mut Vec<Step>) {
        let (regular, others) = self.out.drain(..count).partition::<Vec<_>, _>(|older| older.is_regular);
        self.overtaken.extend(regular);
        let surplus = self.overtaken.len().saturating_sub(self.check.out_max());
        let ended = others.into_iter().chain(self.overtaken.drain(..surplus));
        steps.extend(ended.map(|older| Step::Withdraw { probe: older.probe }));
    }

    fn start(&mut self, now: Instant, steps: &mut Vec<Step>) {
        let is_regular = self.regular <= now;
        if is_regular {
            self.regular = next_on_grid(self.grid, self.check.interval, now);
        } else {
            self.paid -= 1;
            self.ask = (self.paid == 0).then_some(now + self.step());
        }
        let calm = self.tracker.seen().verdict == Verdict::Up;
        let lateness = self.usual.lateness(self.check.timeout).filter(|_| calm);
        let allowed = self.deadline();
        let out = Out {
            probe: self.next,
            started: now,
            is_regular,
            allowed,
            late: lateness.map(|lateness| now + lateness),
            deadline: now + self.check.longest(allowed),
            stalled: Duration::ZERO,
        };
        self.next += 1;
        self.reprobe = now + self.step();
        self.out.push(out);
        steps.push(Step::Start { probe: out.probe, allowed });
    }

    fn report(
        &mut self,
        outcome: Outcome,
        started: Instant,
        now: Instant,
        budget: &mut Budget,
        steps: &mut Vec<Step>,
    ) {
        if let Outcome::Late | Outcome::Failed(_) = outcome
            && self.tracker.seen().verdict == Verdict::Up
        {
            self.reprobe = now;
            self.pay_for_doubt(now, budget);
        }
        let failures_left = match outcome {
            Outcome::Failed(_) => self.tracker.failures_left(&self.check).saturating_sub(1).max(1),
            _ => self.tracker.failures_left(&self.check),
        };
        let decided_by = self.decided_by(failures_left, now);
        self.observe(TimedOutcome { outcome, started, at: now, decided_by }, budget, steps);
        // While a target is down, no probe starts before those in flight have ended. A regular start that passed
        // meanwhile is skipped, unless one of those probes has brought the target up: then it is made up for.
        if self.tracker.seen().verdict == Verdict::Down && self.out.is_empty() && self.regular <= now {
            self.regular = next_on_grid(self.grid, self.check.interval, now);
        }
    }

    /// Takes an outcome: the only place where outcomes reach the verdict.
    pub fn observe(&mut self, seen: TimedOutcome, budget: &mut Budget, steps: &mut Vec<Step>) {
        let before = self.tracker.seen().verdict;
        let change = self.tracker.observe(&seen, &self.check);
        steps.push(Step::Report(seen, change));
        match (before, self.tracker.seen().verdict) {
            (before, after) if before == after => {}
            (Verdict::Up | Verdict::Suspect { .. }, Verdict::Suspect { .. }) => self.ask_no_lateness(),
            (_, Verdict::Up) => self.doubt_ends(budget),
            (_, Verdict::Down) => {
                self.doubt_ends(budget);
                self.usual.forget();
            }
            _ => {}
        }
    }

    /// Stops reporting probes in flight as late: during a doubt, and just after it, only their final outcomes matter.
    fn ask_no_lateness(&mut self) {
        for out in &mut self.out {
            out.late = None;
        }
    }

    fn doubt_ends(&mut self, budget: &mut Budget) {
        self.ask_no_lateness();
        budget.give_back(std::mem::take(&mut self.paid));
        self.ask = None;
    }

    /// Takes as many re-probes from the budget as can start until the doubt is decided. If the budget grants none, the
    /// target asks again one step later.
    fn pay_for_doubt(&mut self, now: Instant, budget: &mut Budget) {
        let left = self.tracker.failures_left(&self.check);
        let longest = self.step() * left.saturating_sub(1) + self.deadline();
        let starts = longest.as_nanos().div_ceil(self.step().as_nanos().max(1));
        let wanted = u32::try_from(starts).unwrap_or(u32::MAX).min(OUT_MAX.max(self.check.fall));
        match budget.take(wanted, now) {
            true => (self.paid, self.ask) = (wanted, None),
            false => self.ask = Some(now + self.step()),
        }
    }

    /// The latest time at which a doubt is decided, if every probe from now on fails: the deadline of the last of the
    /// `left` failures that are still needed, first of the probes in flight, then of those to be started.
    fn decided_by(&self, left: u32, now: Instant) -> Instant {
        let mut deadlines: Vec<_> = self.out.iter().map(|out| out.deadline).collect();
        deadlines.sort_unstable();
        let out = u32::try_from(deadlines.len()).unwrap_or(u32::MAX);
        if left <= out {
            return deadlines[left as usize - 1];
        }
        let (first, step) = match self.paid {
            0 => (self.regular.max(now), self.check.interval),
            _ => (self.regular.min(self.reprobe).max(now), self.step()),
        };
        let last_to_start = first + step * (left - out - 1) + self.check.longest(self.deadline());
        deadlines.last().map_or(last_to_start, |last| last_to_start.max(*last))
    }

    /// When the next probe starts; `None` while probes in flight must end first.
    fn next_start(&self) -> Option<Instant> {
        match self.tracker.seen().verdict {
            Verdict::Down if !self.out.is_empty() => None,
            _ if self.out.len() >= self.check.out_max() => None,
            Verdict::Suspect { .. } if self.paid > 0 => Some(self.regular.min(self.reprobe)),
            _ => Some(self.regular),
        }
    }

    /// The time between re-probes.
    fn step(&self) -> Duration {
        REPROBE_EVERY.min(self.check.interval)
    }

    /// The deadline of a probe that starts now. While the target is down, that is the whole timeout: one fast answer,
    /// perhaps from a cache, must not shorten the deadline of the slower answers after it.
    fn deadline(&self) -> Duration {
        match self.tracker.seen().verdict {
            Verdict::Down => self.check.timeout,
            _ => self.usual.deadline(self.check.timeout),
        }
    }
}

/// The first regular start after `now`.
fn next_on_grid(grid: Instant, interval: Duration, now: Instant) -> Instant {
    let passed = now.saturating_duration_since(grid).as_nanos();
    let Some(turns) = passed.checked_div(interval.as_nanos()).filter(|_| now >= grid) else { return grid };
    let into = u64::try_from(passed - turns * interval.as_nanos()).expect("less than the interval");
    now - Duration::from_nanos(into) + interval
}

/// Maps a hash evenly onto `span`.
fn share(hash: u64, span: Duration) -> Duration {
    let nanos = (u128::from(hash) * span.as_nanos()) >> 64;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// A stable hash of a target's name (FNV-1a, mixed as in splitmix64).
fn hash(key: &TargetKey) -> u64 {
    let address = key.address.to_string();
    let words = [&*key.cluster, &*key.node, &address, &*key.check];
    let octets = words.iter().flat_map(|word| word.bytes().chain([0]));
    let mut hash = octets.fold(0xcbf2_9ce4_8422_2325, |hash: u64, octet| {
        (hash ^ u64::from(octet)).wrapping_mul(0x0100_0000_01b3)
    });
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests;
