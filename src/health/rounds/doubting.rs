//! Freezes and thaws verdicts as self-doubt ([`doubt`](crate::health::doubt)) decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{DoubtNews, Probed, Rounds};
use crate::health::doubt::{GRACE, NoWay, Share, Sight, Step, WINDOW};
use crate::health::known::KEPT_MAX;
use crate::health::verdict::Verdict;
use crate::places::cluster::IpFamily;

impl Rounds {
    /// Whether the vantage doubts itself or a canary is not up.
    pub(super) fn is_uneasy(&self) -> bool {
        let is_well = |number: &u64| self.targets[number].pace.tracker().verdict() == Verdict::Up;
        self.doubts.iter().any(|doubt| doubt.since.is_some()) || !self.canaries.iter().all(is_well)
    }

    /// Considers whether failures are the targets' fault or that of this server's own network.
    pub(super) fn ponder(&mut self, now: Instant) {
        if !self.unsent && !self.is_uneasy() {
            return;
        }
        let [v4, v6] = IpFamily::ALL.map(|family| self.failing(family));
        // A family without canaries is judged by those of the other.
        let or = |own: Share, other: Share| if own.all > 0 { own } else { other };
        self.ponder_over(IpFamily::V4, or(v4, v6), now);
        self.ponder_over(IpFamily::V6, or(v6, v4), now);
    }

    fn ponder_over(&mut self, family: IpFamily, failing: Share, now: Instant) {
        let unsent = if self.unsent { self.unsent(family, now) } else { Share::default() };
        if !self.doubts[family as usize].is_uneasy(failing, unsent) {
            return; // The usual case, without a look at each target.
        }
        let (fallen, astray) = (self.fallen(family, now), self.astray(family, now));
        let doubt = &mut self.doubts[family as usize];
        let was = doubt.since;
        match doubt.step(&self.distrust, Sight { fallen, astray, failing, unsent }, now) {
            Step::Stay => return,
            Step::Freeze => self.freeze(family, now),
            Step::Thaw(calm) => {
                if !self.thaw(family, calm) {
                    self.doubts[family as usize].end();
                }
            }
        }
        let is = self.doubts[family as usize].since;
        if was.is_some() != is.is_some() {
            let no_way = self.no_way();
            self.news.doubts.push(DoubtNews { family, began: was.is_none(), fallen, failing, no_way });
        }
    }

    /// The targets of a family whose probes cannot leave this server. Probes that fail because the server lacks
    /// something, such as descriptors, count only if no probe can be made: else some get through.
    fn unsent(&self, family: IpFamily, now: Instant) -> Share {
        // Targets that this server never reached, or not for `KEPT_MAX`, count only if it reaches no other target,
        // either.
        let sees =
            self.targets.values().any(|of| of.unsent.is_none() && of.pace.tracker().observed().is_some());
        let was_seen = |of: &Probed| {
            of.pace.tracker().observed().is_some_and(|at| now.saturating_duration_since(at) < KEPT_MAX)
        };
        let (mut without_way, mut unsent, mut all) = (0, 0, 0);
        for probed in self.of(family).filter(|of| of.is_sender() && (!sees || was_seen(of))) {
            all += 1;
            unsent += usize::from(probed.unsent.is_some());
            without_way += usize::from(probed.unsent.as_ref().is_some_and(|unsent| unsent.is_way));
        }
        Share { some: if unsent == all { all } else { without_way }, all }
    }

    /// Why probes cannot leave this server; `None`: no doubt is for that reason.
    pub(super) fn no_way(&self) -> Option<Arc<NoWay>> {
        let is_cut = |family: IpFamily| {
            let doubt = &self.doubts[family as usize];
            doubt.since.is_some() && doubt.is_certain
        };
        let family = IpFamily::ALL.into_iter().find(|family| is_cut(*family))?;
        let sees_other =
            IpFamily::ALL.into_iter().any(|other| !is_cut(other) && self.of(other).next().is_some());
        let what = self.of(family).find_map(|probed| Some(Arc::clone(&probed.unsent.as_ref()?.what)))?;
        Some(Arc::new(NoWay { only: sees_other.then_some(family), what }))
    }

    /// Takes the first success after probes that could not be made: the way is open for all targets of the family. The
    /// next probe of a target that still cannot be probed marks it again.
    pub(super) fn sees_again(&mut self, number: u64) {
        let Some(family) =
            self.targets.get(&number).map(|probed| IpFamily::from_address(probed.aim.probe.ip()))
        else {
            return;
        };
        let others = self.targets.values_mut().filter(|probed| probed.is_probed_over(family));
        others.for_each(|probed| probed.unsent = None);
    }

    /// The canaries of a family that are down or suspect, of those that were ever probed.
    fn failing(&self, family: IpFamily) -> Share {
        let canaries = self.canaries.iter().map(|number| &self.targets[number]);
        let canaries = canaries.filter(|probed| probed.is_probed_over(family));
        let words = canaries.map(|probed| probed.pace.tracker().verdict());
        let known: Vec<_> = words.filter(|word| *word != Verdict::Unknown).collect();
        Share { some: known.iter().filter(|word| **word != Verdict::Up).count(), all: known.len() }
    }

    /// The targets of a family, without canaries.
    fn of(&self, family: IpFamily) -> impl Iterator<Item = &Probed> {
        self.targets.values().filter(move |probed| !probed.is_canary && probed.is_probed_over(family))
    }

    /// The targets of a family that are suspect or went down recently, of those that were up then.
    pub(super) fn fallen(&self, family: IpFamily, now: Instant) -> Share {
        let mut fallen = Share::default();
        for probed in self.of(family) {
            let falls = match probed.pace.tracker().verdict() {
                Verdict::Up => false,
                Verdict::Suspect { .. } => true,
                Verdict::Down if probed.fell_of_late(now) => true,
                Verdict::Down | Verdict::Unknown => continue,
            };
            fallen.some += usize::from(falls);
            fallen.all += 1;
        }
        fallen
    }

    /// Among the targets of a family that count as up, or did until recently: those whose probes fail. Targets that answer again are part
    /// of the whole: once most do, a few dead ones are no reason for doubt.
    pub(super) fn astray(&self, family: IpFamily, now: Instant) -> Share {
        let up = self.of(family).filter(|probed| match probed.counts() {
            Verdict::Up | Verdict::Suspect { .. } => true,
            Verdict::Down => probed.frozen.is_none() && probed.fell_of_late(now),
            Verdict::Unknown => false,
        });
        up.fold(Share::default(), |share, probed| Share {
            some: share.some + usize::from(probed.pace.tracker().verdict() != Verdict::Up),
            all: share.all + 1,
        })
    }

    /// Freezes the verdicts of a family: recently fallen targets as up, all others as they are. Frozen ones do not change.
    ///
    /// If probes cannot leave this server, falls after the last success of any target are taken back: those probes were
    /// on their way when the network went. Probes that cannot be sent change no verdict.
    pub(super) fn freeze(&mut self, family: IpFamily, now: Instant) {
        let is_certain = self.doubts[family as usize].is_certain;
        let seen = self.of(family).filter_map(|probed| probed.pace.tracker().death().last_success).max();
        for (number, probed) in &mut self.targets {
            if probed.is_canary || !probed.is_probed_over(family) {
                continue;
            }
            if is_certain && probed.pace.tracker().fell().is_some_and(|fell| Some(fell) > seen) {
                probed.pace.tracker_mut().revive(now);
                self.touched.insert(*number);
            }
            if probed.pace.tracker_mut().excuse_lapses(now) {
                self.touched.insert(*number);
            }
            let held = probed.pace.tracker().verdict();
            if probed.frozen.is_none() {
                probed.frozen = Some(match held {
                    Verdict::Suspect { .. } => Verdict::Up,
                    Verdict::Down if !is_certain && probed.fell_of_late(now) => Verdict::Up,
                    _ => probed.counts(),
                });
                self.touched.insert(*number);
            }
            if probed.frozen == Some(Verdict::Up) && held == Verdict::Down {
                probed.pace.tracker_mut().forgive();
                self.touched.insert(*number);
            }
        }
    }

    /// Thaws the verdicts of a family's targets that answer, and of those that had enough time to: `calm` is the time since the canaries,
    /// or nearly all targets, began to answer again. Returns whether any stay frozen.
    pub(super) fn thaw(&mut self, family: IpFamily, calm: Duration) -> bool {
        // Probes that could not be sent have failed nowhere, so no target needs time to answer.
        let is_certain = self.doubts[family as usize].is_certain;
        let mut is_frozen = false;
        for (number, probed) in &mut self.targets {
            if probed.is_canary || !probed.is_probed_over(family) {
                continue;
            }
            let held = probed.pace.tracker().verdict();
            match probed.frozen {
                Some(frozen)
                    if is_certain
                        || held == Verdict::Up
                        || frozen == held
                        || calm >= probed.patience(GRACE) =>
                {
                    probed.frozen = None;
                    self.touched.insert(*number);
                    let is_dead = held == Verdict::Down && !probed.pace.tracker().passes();
                    if is_dead && frozen != held && probed.counts() == held {
                        self.news.buried.push((probed.aim.clone(), probed.pace.tracker().death()));
                    }
                }
                Some(_) => is_frozen = true,
                None => {}
            }
        }
        is_frozen
    }
}

impl Probed {
    pub(super) fn is_probed_over(&self, family: IpFamily) -> bool {
        IpFamily::from_address(self.aim.probe.ip()) == family
    }

    /// Whether the target fell recently enough to share the cause of present failures: each target is probed only once
    /// an interval.
    fn fell_of_late(&self, now: Instant) -> bool {
        let late = WINDOW + self.aim.check.interval;
        self.pace.tracker().fell().is_some_and(|fell| now.saturating_duration_since(fell) <= late)
    }
}
