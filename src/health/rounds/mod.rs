//! All probed targets: a state machine for each ([`Pace`]), their common timer and budget of re-probes, and the reports
//! to the publisher.
//!
//! ```text
//! load(List)            the targets; those that are probed as before keep their state machines, even under new names
//! tick, ended, observe  -> Action::{Start, Withdraw} to the prober, Action::Report to the metrics
//! report                -> Report: changed targets, with frozen verdicts while this server distrusts its own network
//! ```

mod doubting;
mod isolation;
mod probed;
mod report;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::isolation::Isolation;
use self::probed::Probed;
pub use self::report::{DoubtNews, Report, VerdictChange};
use super::budget::Budget;
use super::doubt::{Distrust, Doubt};
use super::known::TargetVerdict;
use super::pace::{Pace, Step};
use super::target::{Aim, Target, TargetKey, inherit};
use super::tracker::{Change, Tracker};
use super::verdict::{Outcome, TimedOutcome, Verdict};

/// How long the old verdict on an address counts after a reload has changed its check; longer where a check needs more
/// time to find a target up. It expires, since a target that cannot be probed must not stay up for ever.
const LIKELY_MAX: Duration = Duration::from_secs(30);
/// How often outdated verdicts are dropped.
const LOOK: Duration = Duration::from_secs(1);
/// [`LOOK`] while this server distrusts its own network, or a canary fails: each look also reconsiders that distrust.
const LOOK_UNEASY: Duration = Duration::from_millis(100);

/// What to probe.
#[derive(Clone, Debug, Default)]
pub struct List {
    /// The targets.
    pub targets: Vec<Listed>,
    /// When this server distrusts its own network: the canaries (addresses that always answer), and the share of
    /// targets that must fail at once.
    pub distrust: Distrust,
}

/// A target to probe.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The target, and how to probe it.
    pub aim: Arc<Aim>,
    /// What the publisher knows of the target, with which a new one begins.
    pub known: TargetVerdict,
    /// Whether an override keeps the target's node out of the answers.
    pub withdrawn: bool,
}

/// The identity of a probe, unique in the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ProbeId {
    /// The target's number, which is never reused.
    pub target: u64,
    /// The probe's number among the target's.
    probe: u64,
}

/// What the caller of [`Rounds`] has to do next.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Start a probe now. It must reach an [`Outcome`] within `allowed`.
    Start {
        /// The probe's identity.
        probe: ProbeId,
        /// The target, and how to probe it.
        aim: Arc<Aim>,
        /// The probe's deadline, which [`longest`](super::check::Check::longest) extends once it has connected.
        allowed: Duration,
    },
    /// End this probe: its outcome is no longer of use.
    Withdraw(ProbeId),
    /// Pass this outcome to the metrics and to [`Quality`](super::quality::Quality).
    Report(TargetOutcome),
}

/// An outcome, and the target that it is about.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetOutcome {
    /// The target, and how it was probed.
    pub aim: Arc<Aim>,
    /// The outcome.
    pub seen: TimedOutcome,
}

/// All targets and their probes.
#[derive(Debug)]
pub struct Rounds {
    targets: HashMap<u64, Probed>,
    by_key: HashMap<TargetKey, u64>,
    /// When each target is due.
    wakes: BTreeSet<(Instant, u64)>,
    budget: Budget,
    next: u64,
    /// The numbers of the canaries.
    canaries: Vec<u64>,
    distrust: Distrust,
    /// Whether this server distrusts its own network, by address family.
    doubts: [Doubt; 2],
    /// The isolation of each address family, as last reported.
    reported_isolation: [Isolation; 2],
    /// Whether to reconsider the distrust of this server's own network before the next report.
    ponder: bool,
    /// Whether this server cannot make some probes, for want of a route, a right or a descriptor.
    unsent: bool,
    /// When outdated verdicts are dropped next.
    look: Instant,
    /// Targets that may have changed since the last report.
    touched: BTreeSet<u64>,
    /// The events for the next report.
    news: Report,
}

impl Rounds {
    /// Begins without targets.
    pub fn new(now: Instant) -> Rounds {
        Rounds {
            targets: HashMap::new(),
            by_key: HashMap::new(),
            wakes: BTreeSet::new(),
            budget: Budget::new(now),
            next: 0,
            canaries: Vec::new(),
            distrust: Distrust::default(),
            doubts: Default::default(),
            reported_isolation: Default::default(),
            ponder: false,
            unsent: false,
            look: now + LOOK,
            touched: BTreeSet::new(),
            news: Report::default(),
        }
    }

    /// Probes these targets from now on. A target that is probed as before (`Aim::is_probed_as`) keeps its state
    /// machine and its probes in flight, even if it has another name now.
    pub fn load(&mut self, list: &List, now: Instant, actions: &mut Vec<Action>) {
        self.distrust = list.distrust.clone();
        let canary =
            |target: Target| Listed { aim: target.aim, known: TargetVerdict::unknown(now), withdrawn: false };
        let canaries: Vec<Listed> = list.distrust.targets().into_iter().map(canary).collect();
        let mut wanted: Vec<(&Listed, bool, Option<u64>)> = Vec::new();
        for (listed, is_canary) in [(&list.targets, false), (&canaries, true)] {
            let old = self.targets.iter().filter(|(_, probed)| probed.is_canary == is_canary);
            let old = old.map(|(number, probed)| (probed.aim.clone(), *number));
            let numbers = inherit(old, listed.iter().map(|listed| &listed.aim));
            wanted.extend(listed.iter().zip(numbers).map(|(listed, number)| (listed, is_canary, number)));
        }
        let staying: BTreeSet<u64> = wanted.iter().filter_map(|(_, _, number)| *number).collect();
        let gone: Vec<u64> =
            self.targets.keys().filter(|number| !staying.contains(number)).copied().collect();
        for number in gone {
            self.end(number, actions);
        }
        self.ponder = true;
        self.canaries.clear();
        self.by_key.clear();
        for (listed, is_canary, number) in wanted {
            if self.by_key.contains_key(&listed.aim.key) {
                continue;
            }
            let number = number.unwrap_or_else(|| self.begin(listed, is_canary, now));
            self.by_key.insert(listed.aim.key.clone(), number);
            if is_canary {
                self.canaries.push(number);
            }
            let probed = self.targets.get_mut(&number).expect("it stays, or has just begun");
            probed.pace.rechecked(&listed.aim.key, listed.aim.check.clone(), now);
            probed.pace.tracker_mut().withdraw(listed.withdrawn);
            (probed.aim, probed.reported) = (listed.aim.clone(), listed.known.clone());
            self.touched.insert(number);
            rewake(&mut self.wakes, number, probed);
        }
    }

    /// Whether a target is still probed, by its number.
    pub fn probes(&self, target: u64) -> bool {
        self.targets.contains_key(&target)
    }

    /// A target's verdict; `None` if it is not probed.
    pub fn tracker(&self, aim: &Aim) -> Option<&Tracker> {
        Some(self.targets.get(self.by_key.get(&aim.key)?)?.pace.tracker())
    }

    /// When to call [`Rounds::tick`] next, unless a probe ends earlier; `None` without targets.
    pub fn wake(&self) -> Option<Instant> {
        let first = self.wakes.first().map(|(at, _)| *at);
        let look = (!self.targets.is_empty()).then_some(self.look);
        [first, look].into_iter().flatten().min()
    }

    /// Does what is due at `now`.
    pub fn tick(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.look(now);
        while let Some(&(at, number)) = self.wakes.first()
            && at <= now
        {
            self.step(number, actions, |pace, budget, steps| pace.tick(now, budget, steps));
        }
    }

    /// Gives a probe in flight more time before it is late, because this server was stalled for that long.
    pub fn extend(&mut self, probe: ProbeId, stall: Duration) {
        if let Some(probed) = self.targets.get_mut(&probe.target) {
            probed.pace.extend(probe.probe, stall);
            rewake(&mut self.wakes, probe.target, probed);
        }
    }

    /// Takes the outcome of a probe. It is ignored if the probe was withdrawn.
    pub fn ended(&mut self, probe: ProbeId, outcome: Outcome, now: Instant, actions: &mut Vec<Action>) {
        self.step(probe.target, actions, |pace, budget, steps| {
            pace.ended(probe.probe, outcome, now, budget, steps);
        });
    }

    /// Takes an outcome from a recording, to replay it without a probe.
    pub fn observe(&mut self, observation: &TargetOutcome, actions: &mut Vec<Action>) {
        let Some(&number) = self.by_key.get(&observation.aim.key) else { return };
        self.step(number, actions, |pace, budget, steps| {
            pace.observe(observation.seen.clone(), budget, steps);
        });
    }

    /// What has changed since the last report; `None`: nothing.
    pub fn report(&mut self, now: Instant) -> Option<Report> {
        self.look(now);
        let has_pondered = std::mem::take(&mut self.ponder);
        if has_pondered {
            self.ponder(now);
        }
        for number in std::mem::take(&mut self.touched) {
            let Some(probed) = self.targets.get_mut(&number).filter(|probed| !probed.is_canary) else {
                continue;
            };
            let (tracker, counts) = (probed.pace.tracker(), probed.counts());
            if !probed.reported.is_as_good_as(tracker, counts) {
                probed.reported = TargetVerdict { tracker: tracker.clone(), counts };
                self.news.known.push((probed.aim.clone(), probed.reported.clone()));
            }
        }
        self.news.doubting = self.doubts.iter().filter_map(|doubt| doubt.since).min();
        self.news.no_way = self.no_way();
        let mut news = std::mem::take(&mut self.news);
        let before = self.reported_isolation;
        if has_pondered || !news.is_empty() {
            self.reported_isolation = self.isolation();
        }
        news.isolation = self.reported_isolation;
        (!news.is_empty() || news.isolation != before).then_some(news)
    }

    /// Drops outdated verdicts: the old one on an address whose new check has no outcome, a doubt long past its
    /// deadline, and one without an outcome for [`KEPT_MAX`](super::known::KEPT_MAX) or three intervals, whichever is
    /// longer. Targets that cannot be probed must stay neither up nor down for ever.
    fn look(&mut self, now: Instant) {
        if now < self.look {
            return;
        }
        self.unsent = self.targets.values().any(|probed| probed.unsent.is_some());
        self.ponder |= self.unsent || self.is_uneasy();
        for (number, probed) in &mut self.targets {
            let from = probed.counts();
            probed.expire(now, &mut self.budget);
            let to = probed.counts();
            if to != from {
                self.touched.insert(*number);
                self.news.add_change(&probed.aim, probed.pace.tracker(), Change { from, to, death: None });
            }
        }
        self.look = now + if self.is_uneasy() { LOOK_UNEASY } else { LOOK };
    }

    fn step(
        &mut self,
        number: u64,
        actions: &mut Vec<Action>,
        does: impl FnOnce(&mut Pace, &mut Budget, &mut Vec<Step>),
    ) {
        let Some(probed) = self.targets.get_mut(&number) else { return };
        let mut steps = Vec::new();
        does(&mut probed.pace, &mut self.budget, &mut steps);
        let is_doubting = self.doubts.iter().any(|doubt| doubt.since.is_some());
        let mut is_sent = false;
        for step in steps {
            if let Step::Report(seen, _) = &step {
                is_sent |= probed.is_sent(seen);
            }
            if let Step::Report(_, Some(change)) = &step {
                self.ponder |= probed.is_canary || is_doubting || change.to == Verdict::Down;
                if !probed.is_canary {
                    // While this server distrusts its own network, a target that fell stays in the answers. Its death
                    // is reported when it leaves them.
                    let death = change.death.filter(|_| probed.counts() == Verdict::Down);
                    self.news.add_change(&probed.aim, probed.pace.tracker(), Change { death, ..*change });
                }
            }
            actions.push(action(number, &probed.aim, step));
        }
        self.touched.insert(number);
        rewake(&mut self.wakes, number, probed);
        if is_sent {
            self.sees_again(number);
        }
    }

    fn begin(&mut self, listed: &Listed, is_canary: bool, now: Instant) -> u64 {
        let number = self.next;
        self.next += 1;
        let TargetVerdict { tracker, counts } = listed.known.clone();
        let likely = (tracker.verdict() == Verdict::Unknown && counts != Verdict::Unknown).then_some(counts);
        let pace = Pace::new(&listed.aim.key, listed.aim.check.clone(), tracker, now);
        let mut probed = Probed {
            aim: listed.aim.clone(),
            pace,
            is_canary,
            likely: None,
            frozen: None,
            reported: listed.known.clone(),
            wake: None,
            unsent: None,
        };
        probed.likely = likely.map(|word| (word, now + probed.patience(LIKELY_MAX)));
        self.targets.insert(number, probed);
        number
    }

    fn end(&mut self, number: u64, actions: &mut Vec<Action>) {
        let Some(probed) = self.targets.remove(&number) else { return };
        if let Some(at) = probed.wake {
            self.wakes.remove(&(at, number));
        }
        let mut steps = Vec::new();
        probed.pace.end(&mut self.budget, &mut steps);
        actions.extend(steps.into_iter().map(|step| action(number, &probed.aim, step)));
    }
}

fn rewake(wakes: &mut BTreeSet<(Instant, u64)>, number: u64, probed: &mut Probed) {
    let next = probed.pace.wake();
    if next != probed.wake {
        if let Some(at) = probed.wake {
            wakes.remove(&(at, number));
        }
        wakes.extend(next.map(|at| (at, number)));
        probed.wake = next;
    }
}

fn action(target: u64, aim: &Arc<Aim>, step: Step) -> Action {
    match step {
        Step::Start { probe, allowed } => {
            Action::Start { probe: ProbeId { target, probe }, aim: aim.clone(), allowed }
        }
        Step::Withdraw { probe } => Action::Withdraw(ProbeId { target, probe }),
        Step::Report(seen, _) => Action::Report(TargetOutcome { aim: aim.clone(), seen }),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests;
