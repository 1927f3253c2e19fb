//! Freezes and thaws verdicts as directed by isolation detection
//! ([`isolation_detector`](crate::health::isolation_detector)).

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{IsolationEvent, ProbeScheduler, ScheduledTarget};
use crate::health::isolation_detector::{
    ConnectivityLoss, FAILURE_WINDOW, FreezeAction, IsolationSignals, RECOVERY_GRACE, TargetFraction,
};
use crate::health::target_status::MAX_VERDICT_AGE;
use crate::health::verdict::Verdict;
use crate::topology::cluster::IpFamily;

impl ProbeScheduler {
    /// Returns whether isolation has been detected, or any canary is not up.
    pub(super) fn may_be_isolated(&self) -> bool {
        let is_up = |serial: &u64| self.targets[serial].timer.tracker().verdict() == Verdict::Up;
        self.detectors.iter().any(|detector| detector.since.is_some()) || !self.canaries.iter().all(is_up)
    }

    pub(super) fn evaluate_isolation(&mut self, now: Instant) {
        if self.has_local_errors || self.may_be_isolated() {
            for family in IpFamily::ALL {
                self.evaluate_family_isolation(family, self.count_failing_canaries(family), now);
            }
        }
        self.update_blocked_canaries();
    }

    /// Freezes or thaws the verdicts of `family`, and reports when the isolation begins or ends.
    fn evaluate_family_isolation(
        &mut self,
        family: IpFamily,
        failing_canaries: TargetFraction,
        now: Instant,
    ) {
        let unprobeable = if self.has_local_errors {
            self.count_unprobeable(family, now)
        } else {
            TargetFraction::default()
        };
        if !self.detectors[family as usize].needs_evaluation(failing_canaries, unprobeable) {
            return; // The common case, which avoids visiting each target.
        }

        let recently_failed = self.count_recently_failed(family, now);
        let masked_failures = self.count_masked_failures(family, now);
        let detector = &mut self.detectors[family as usize];
        let isolated_before = detector.since;
        let signals = IsolationSignals { recently_failed, masked_failures, failing_canaries, unprobeable };
        match detector.evaluate(&self.isolation_config, signals, now) {
            FreezeAction::NoChange => return,
            FreezeAction::Freeze => self.freeze_verdicts(family, now),
            FreezeAction::Thaw(recovering_for) => {
                if !self.thaw_verdicts(family, recovering_for) {
                    self.detectors[family as usize].reset();
                }
            }
        }

        let isolated_now = self.detectors[family as usize].since;
        if isolated_before.is_some() != isolated_now.is_some() {
            let connectivity_loss = self.connectivity_loss();
            self.pending_report.isolation_events.push(IsolationEvent {
                family,
                began: isolated_before.is_none(),
                follows_other_family: false,
                recently_failed,
                failing_canaries,
                connectivity_loss,
            });
        }
    }

    /// Counts the targets whose probes cannot be sent. Probes that lack a local resource, such as file
    /// descriptors, count only if no probe can be sent at all, since otherwise some get through.
    fn count_unprobeable(&self, family: IpFamily, now: Instant) -> TargetFraction {
        // Targets that this server has never reached, or not within `MAX_VERDICT_AGE`, count only if it
        // reaches no other target either.
        let reaches_any = self.targets.values().any(|scheduled| {
            scheduled.local_error.is_none() && scheduled.timer.tracker().reached_at().is_some()
        });
        let was_reached = |scheduled: &ScheduledTarget| {
            let tracker = scheduled.timer.tracker();
            !tracker.is_starting()
                && tracker
                    .reached_at()
                    .is_some_and(|time| now.saturating_duration_since(time) < MAX_VERDICT_AGE)
        };

        let mut unprobeable = TargetFraction::default();
        let mut without_route = 0;
        for scheduled in self.family_targets(family) {
            // A command counts only while it lacks a route.
            let needs_network = scheduled.is_probed_directly() || scheduled.local_error.is_some();
            if !needs_network || reaches_any && !was_reached(scheduled) {
                continue;
            }

            unprobeable.total += 1;
            unprobeable.count += usize::from(scheduled.local_error.is_some());
            without_route +=
                usize::from(scheduled.local_error.as_ref().is_some_and(|error| error.lacks_route));
        }

        if unprobeable.count < unprobeable.total {
            unprobeable.count = without_route;
        }
        unprobeable
    }

    /// Returns `None` unless this server is isolated because probes cannot be sent.
    pub(super) fn connectivity_loss(&self) -> Option<Arc<ConnectivityLoss>> {
        let is_cut_off = |family: IpFamily| {
            let detector = &self.detectors[family as usize];
            detector.since.is_some() && detector.is_certain
        };
        let family = IpFamily::ALL.into_iter().find(|family| is_cut_off(*family))?;
        let other_family_works = IpFamily::ALL
            .into_iter()
            .any(|other| !is_cut_off(other) && self.family_targets(other).next().is_some());
        let last_error = self
            .family_targets(family)
            .find_map(|scheduled| Some(Arc::clone(&scheduled.local_error.as_ref()?.message)))?;
        Some(Arc::new(ConnectivityLoss { only_family: other_family_works.then_some(family), last_error }))
    }

    /// Clears the local errors in the family of target `serial`, after its first success. A target that still
    /// cannot be probed is marked again by its next probe.
    pub(super) fn clear_local_errors(&mut self, serial: u64) {
        let Some(family) =
            self.targets.get(&serial).map(|scheduled| IpFamily::from_address(scheduled.spec.probe_addr.ip()))
        else {
            return;
        };
        let others = self.targets.values_mut().filter(|scheduled| scheduled.is_probed_over(family));
        others.for_each(|scheduled| scheduled.local_error = None);
    }

    /// Iterates over the targets that are probed over `family`, excluding canaries.
    pub(super) fn family_targets(&self, family: IpFamily) -> impl Iterator<Item = &ScheduledTarget> {
        self.targets
            .values()
            .filter(move |scheduled| !scheduled.is_canary && scheduled.is_probed_over(family))
    }

    /// Counts the targets that are suspect or went down recently, out of those that were up before.
    pub(super) fn count_recently_failed(&self, family: IpFamily, now: Instant) -> TargetFraction {
        let mut recently_failed = TargetFraction::default();
        for scheduled in self.family_targets(family) {
            let has_failed = match scheduled.timer.tracker().verdict() {
                Verdict::Up if scheduled.timer.tracker().is_unprobeable() => continue,
                Verdict::Up => false,
                Verdict::Suspect { .. } => true,
                Verdict::Down if scheduled.has_failed_recently(now) => true,
                Verdict::Down | Verdict::Unknown => continue,
            };
            recently_failed.count += usize::from(has_failed);
            recently_failed.total += 1;
        }
        recently_failed
    }

    /// Counts the targets that fail their probes although they count as up, or did until recently, because
    /// verdicts are frozen. Targets that respond again are part of the total: once most do, a few failed ones
    /// do not indicate isolation.
    pub(super) fn count_masked_failures(&self, family: IpFamily, now: Instant) -> TargetFraction {
        let up = self.family_targets(family).filter(|scheduled| match scheduled.effective_verdict() {
            Verdict::Up | Verdict::Suspect { .. } => !scheduled.timer.tracker().is_unprobeable(),
            Verdict::Down => scheduled.frozen.is_none() && scheduled.has_failed_recently(now),
            Verdict::Unknown => false,
        });
        up.fold(TargetFraction::default(), |fraction, scheduled| TargetFraction {
            count: fraction.count + usize::from(scheduled.timer.tracker().verdict() != Verdict::Up),
            total: fraction.total + 1,
        })
    }

    /// Freezes the health verdicts of the addresses probed over `family`, because this server may have lost
    /// its own connectivity. Recently failed addresses are frozen as up, all others as they are. Verdicts
    /// that are already frozen do not change.
    ///
    /// If probes cannot be sent, failures after the last success of any address are reverted, since those
    /// probes were in flight when the network failed. Probes that cannot be sent do not change any verdict.
    pub(super) fn freeze_verdicts(&mut self, family: IpFamily, now: Instant) {
        let is_certain = self.detectors[family as usize].is_certain;
        let last_success = self.family_targets(family).filter_map(ScheduledTarget::last_success).max();

        for (serial, scheduled) in &mut self.targets {
            if scheduled.is_canary || !scheduled.is_probed_over(family) {
                continue;
            }

            let went_down_at = scheduled.timer.tracker().went_down_at();
            if is_certain && went_down_at > last_success {
                scheduled.timer.tracker_mut().revert_failure(now);
                self.dirty.insert(*serial);
            }
            if scheduled.timer.tracker_mut().discard_recent_failures(now) {
                self.dirty.insert(*serial);
            }

            let tracked = scheduled.timer.tracker().verdict();
            if scheduled.frozen.is_none() {
                scheduled.frozen = Some(match tracked {
                    Verdict::Suspect { .. } => Verdict::Up,
                    Verdict::Down if !is_certain && scheduled.has_failed_recently(now) => Verdict::Up,
                    _ => scheduled.effective_verdict(),
                });
                self.dirty.insert(*serial);
            }

            if scheduled.frozen == Some(Verdict::Up) && tracked == Verdict::Down {
                scheduled.timer.tracker_mut().mark_local_fault();
                self.dirty.insert(*serial);
            }
        }
    }

    /// Thaws the targets that respond or have had enough time to. Returns whether any verdicts remain frozen.
    pub(super) fn thaw_verdicts(&mut self, family: IpFamily, recovering_for: Duration) -> bool {
        // Probes that could not be sent did not fail, so no target needs time to recover.
        let is_certain = self.detectors[family as usize].is_certain;
        let mut any_frozen = false;
        for (serial, scheduled) in &mut self.targets {
            if scheduled.is_canary || !scheduled.is_probed_over(family) {
                continue;
            }

            let tracked = scheduled.timer.tracker().verdict();
            match scheduled.frozen {
                Some(frozen)
                    if is_certain
                        || tracked == Verdict::Up
                        || frozen == tracked
                        || recovering_for >= scheduled.spec.check.max_rise_time().max(RECOVERY_GRACE) =>
                {
                    scheduled.frozen = None;
                    self.dirty.insert(*serial);
                    let has_failed = tracked == Verdict::Down && !scheduled.timer.tracker().is_passing();
                    if has_failed && frozen != tracked && scheduled.effective_verdict() == tracked {
                        self.pending_report
                            .deferred_failures
                            .push((scheduled.spec.clone(), scheduled.timer.tracker().failure_timeline()));
                    }
                }
                Some(_) => any_frozen = true,
                None => {}
            }
        }
        any_frozen
    }
}

impl ScheduledTarget {
    pub(super) fn is_probed_over(&self, family: IpFamily) -> bool {
        IpFamily::from_address(self.spec.probe_addr.ip()) == family
    }

    /// Returns whether the target went down recently enough to share a cause with current failures, allowing
    /// for one probe interval.
    fn has_failed_recently(&self, now: Instant) -> bool {
        let window = FAILURE_WINDOW + self.spec.check.interval;
        self.timer
            .tracker()
            .went_down_at()
            .is_some_and(|failed_at| now.saturating_duration_since(failed_at) <= window)
    }
}
