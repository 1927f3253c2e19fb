//! Schedules the probes of all targets: a timer for each ([`ProbeTimer`]), a shared wakeup queue and re-probe
//! budget, and reports to the publisher.
//!
//! ```text
//! set_targets(ProbeList)               targets probed the same way as before keep their state, even if renamed
//! tick, complete_probe, replay_result  -> SchedulerAction::{Start, Cancel} for the prober, Report for the metrics
//! take_report                          -> HealthReport: changed targets, with frozen verdicts during isolation
//! ```
//!
//! Regular probes start on a 10 ms grid, so that one wakeup starts several. All probes run on one thread, or
//! on two if they would keep one thread more than half busy.

mod canaries;
mod family_isolation;
mod freeze;
mod report;
mod target;
mod wakeups;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use self::canaries::BlockedCanary;
pub use self::family_isolation::IsolationLevel;
pub use self::report::{HealthReport, IsolationEvent, VerdictChange};
use self::target::ScheduledTarget;
use self::wakeups::{Wakeup, WakeupQueue};
use super::check::ProbeCost;
use super::isolation_detector::{IsolationConfig, IsolationDetector};
use super::probe_timer::{ProbeTimer, START_GRID, TimerAction, next_scheduled_start};
use super::reprobe_budget::ReprobeBudget;
use super::state_machine::{VerdictTracker, VerdictTransition};
use super::stream::PriorStatus;
use super::target::{ProbeSpec, ProbeTarget, TargetKey, carry_over_state};
use super::target_status::TargetVerdict;
use super::verdict::{ProbeResult, TimedProbeResult, Verdict};

/// How long an address keeps its old verdict after a reload has changed its check, or longer if the check
/// needs more time to mark a target up. It expires because a target that cannot be probed must not stay up
/// forever.
const PROVISIONAL_LIFETIME: Duration = Duration::from_secs(30);
/// How often stale verdicts are expired.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// [`SWEEP_INTERVAL`] while this server is isolated or a canary is failing. Each sweep then also re-evaluates
/// the isolation.
const FAST_SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// A rough estimate of the CPU time of a probe.
const PROBE_CPU_TIME: Duration = Duration::from_micros(100);
/// The same for a probe that performs a TLS handshake, may transfer media or starts a command.
const EXPENSIVE_PROBE_CPU_TIME: Duration = Duration::from_millis(1);

/// The targets to probe, and the settings for isolation detection.
#[derive(Clone, Debug, Default)]
pub struct ProbeList {
    pub targets: Vec<ProbeListEntry>,
    /// The settings for isolation detection: the canaries (addresses that always respond), and the fraction
    /// of targets that must fail at once.
    pub isolation_config: IsolationConfig,
}

impl ProbeList {
    /// Returns whether the regular probes would keep one thread more than half busy. Below that, a second
    /// thread only adds the cost of waking it.
    pub fn needs_two_threads(&self) -> bool {
        let thread_share = |entry: &ProbeListEntry| {
            let check = &entry.spec.check;
            let is_expensive =
                check.kind.tls().is_some() || check.kind.properties().cpu_cost == ProbeCost::High;
            (if is_expensive { EXPENSIVE_PROBE_CPU_TIME } else { PROBE_CPU_TIME })
                .div_duration_f64(check.interval)
        };
        self.targets.iter().map(thread_share).sum::<f64>() > 0.5
    }
}

/// A target to probe.
#[derive(Clone, Debug)]
pub struct ProbeListEntry {
    /// The target, and how to probe it.
    pub spec: Arc<ProbeSpec>,
    /// The publisher's current status of the target. A new target starts from this.
    pub status: TargetVerdict,
    /// Whether an override keeps the target's node out of rotation.
    pub is_withdrawn: bool,
}

/// Identifies a probe uniquely within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ProbeId {
    /// The target's serial number, which is never reused.
    pub target: u64,
    /// The probe's sequence number for this target.
    probe: u64,
}

/// An action that the caller of [`ProbeScheduler`] must perform.
#[derive(Clone, Debug, PartialEq)]
pub enum SchedulerAction {
    /// Start a probe now. It must produce a [`ProbeResult`] within `timeout`.
    Start {
        probe: ProbeId,
        /// The target, and how to probe it.
        spec: Arc<ProbeSpec>,
        /// The probe's timeout, which [`extended_timeout`](super::check::HealthCheck::extended_timeout)
        /// extends once it has connected.
        timeout: Duration,
        /// Selects one of a hostname's addresses, modulo their number.
        turn: usize,
    },
    /// Cancel this probe, since its result is no longer needed.
    Cancel(ProbeId),
    /// Pass this result to the metrics and to the [`QualityMonitor`](super::quality::QualityMonitor).
    Report(TargetResult),
}

/// A probe result and its target.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetResult {
    /// The target, and how it was probed.
    pub spec: Arc<ProbeSpec>,
    /// The result and its timestamps.
    pub timed: TimedProbeResult,
}

/// Schedules the probes of all targets and tracks their verdicts.
#[derive(Debug)]
pub struct ProbeScheduler {
    targets: HashMap<u64, ScheduledTarget>,
    by_key: HashMap<TargetKey, u64>,
    wakeups: WakeupQueue,
    budget: ReprobeBudget,
    next_serial: u64,
    /// Also the origin of the [`START_GRID`] of all targets.
    started_at: Instant,
    /// The serial numbers of the canaries.
    canaries: Vec<u64>,
    isolation_config: IsolationConfig,
    /// Whether this server is isolated, by address family.
    detectors: [IsolationDetector; 2],
    /// The isolation of each address family, as last reported.
    reported_isolation: [IsolationLevel; 2],
    reported_canaries: Vec<BlockedCanary>,
    /// Whether the [`Connectivity`](super::unprobeable::Connectivity) of some target may not be `Working`.
    has_lost_connectivity: bool,
    /// Whether the loss of each address family is suspected, as last reported.
    is_suspected: [bool; 2],
    /// Whether to re-evaluate isolation before the next report.
    needs_isolation_check: bool,
    /// Whether some probes cannot be sent, for lack of a route, a permission or a file descriptor.
    has_local_errors: bool,
    /// When stale verdicts are next expired.
    next_sweep: Instant,
    /// Targets that may have changed since the last report.
    dirty: BTreeSet<u64>,
    /// The events for the next report.
    pending_report: HealthReport,
}

impl ProbeScheduler {
    pub fn new(now: Instant) -> ProbeScheduler {
        ProbeScheduler {
            targets: HashMap::new(),
            by_key: HashMap::new(),
            wakeups: WakeupQueue::default(),
            budget: ReprobeBudget::new(now),
            next_serial: 0,
            started_at: now,
            canaries: Vec::new(),
            isolation_config: IsolationConfig::default(),
            detectors: Default::default(),
            reported_isolation: Default::default(),
            reported_canaries: Vec::new(),
            has_lost_connectivity: false,
            is_suspected: [false; 2],
            needs_isolation_check: false,
            has_local_errors: false,
            next_sweep: now + SWEEP_INTERVAL,
            dirty: BTreeSet::new(),
            pending_report: HealthReport::default(),
        }
    }

    /// A target that is probed the same way as before (`ProbeSpec::has_same_probe`) keeps its state and its
    /// probes in flight, even if it was renamed.
    pub fn set_targets(&mut self, list: &ProbeList, now: Instant, actions: &mut Vec<SchedulerAction>) {
        self.isolation_config = list.isolation_config.clone();
        let canary = |target: ProbeTarget| ProbeListEntry {
            spec: target.spec,
            status: TargetVerdict::unknown(now),
            is_withdrawn: false,
        };
        let canaries: Vec<ProbeListEntry> =
            list.isolation_config.canary_targets().into_iter().map(canary).collect();

        let mut requested: Vec<(&ProbeListEntry, bool, Option<u64>)> = Vec::new();
        for (entries, is_canary) in [(&list.targets, false), (&canaries, true)] {
            let existing = self.targets.iter().filter(|(_, scheduled)| scheduled.is_canary == is_canary);
            let existing = existing.map(|(serial, scheduled)| (scheduled.spec.clone(), *serial));
            let serials = carry_over_state(existing, entries.iter().map(|entry| &entry.spec));
            requested.extend(entries.iter().zip(serials).map(|(entry, serial)| (entry, is_canary, serial)));
        }

        let retained: BTreeSet<u64> = requested.iter().filter_map(|(_, _, serial)| *serial).collect();
        let removed: Vec<u64> =
            self.targets.keys().filter(|serial| !retained.contains(serial)).copied().collect();
        for serial in removed {
            self.remove_target(serial, actions);
        }

        self.needs_isolation_check = true;
        self.has_lost_connectivity = true;
        let on_grid = self.align_to_grid(now);
        self.canaries.clear();
        self.by_key.clear();
        for (entry, is_canary, serial) in requested {
            if self.by_key.contains_key(&entry.spec.key) {
                continue;
            }
            let serial = serial.unwrap_or_else(|| self.add_target(entry, is_canary, now));
            self.by_key.insert(entry.spec.key.clone(), serial);
            if is_canary {
                self.canaries.push(serial);
            }

            let scheduled =
                self.targets.get_mut(&serial).expect("every configured probe target is in the scheduler");
            scheduled.timer.update_check(&entry.spec.key, entry.spec.check.clone(), on_grid);
            scheduled.timer.tracker_mut().set_withdrawn(entry.is_withdrawn);
            scheduled.spec = entry.spec.clone();
            scheduled.reported = entry.status.clone();
            self.dirty.insert(serial);
            reschedule_wakeup(&mut self.wakeups, serial, scheduled);
        }
    }

    pub fn has_target(&self, target: u64) -> bool {
        self.targets.contains_key(&target)
    }

    /// Returns `None` if `spec` is not being probed.
    pub fn tracker(&self, spec: &ProbeSpec) -> Option<&VerdictTracker> {
        Some(self.targets.get(self.by_key.get(&spec.key)?)?.timer.tracker())
    }

    /// Returns the status that the [stream](super::stream) rules need for the target of `probe`.
    pub fn prior_status(&self, probe: ProbeId) -> PriorStatus {
        self.targets.get(&probe.target).map_or_default(ScheduledTarget::prior_status)
    }

    /// Returns when to call [`ProbeScheduler::tick`] next, unless a probe completes earlier. Returns `None`
    /// if there are no addresses to probe.
    pub fn next_wakeup(&self) -> Option<Instant> {
        let first = self.wakeups.earliest();
        let sweep = (!self.targets.is_empty()).then_some(self.next_sweep);
        [first, sweep].into_iter().flatten().min()
    }

    /// Runs the timers that are due, and expires stale verdicts.
    pub fn tick(&mut self, now: Instant, actions: &mut Vec<SchedulerAction>) {
        self.tick_at_most(usize::MAX, now, actions);
    }

    /// Like [`ProbeScheduler::tick`], but leaves the targets beyond `max_targets` due. Suspect targets and canaries go
    /// first, and then those that have waited longest.
    pub fn tick_at_most(&mut self, max_targets: usize, now: Instant, actions: &mut Vec<SchedulerAction>) {
        self.expire_stale_verdicts(now);
        for _ in 0..max_targets {
            let Some(serial) = self.wakeups.next_due(now) else { break };
            self.drive_timer(serial, actions, |timer, budget, timer_actions| {
                timer.tick(now, budget, timer_actions)
            });
        }
    }

    /// Extends the deadline of a probe in flight by `stall`, the time for which this server was stalled.
    pub fn extend_deadline(&mut self, probe: ProbeId, stall: Duration) {
        if let Some(scheduled) = self.targets.get_mut(&probe.target) {
            scheduled.timer.extend_deadline(probe.probe, stall);
            reschedule_wakeup(&mut self.wakeups, probe.target, scheduled);
        }
    }

    /// Records how many addresses `probe` found for its target's hostname. Call this before completing the probe.
    pub fn set_address_count(&mut self, probe: ProbeId, count: usize) {
        if let Some(scheduled) = self.targets.get_mut(&probe.target) {
            scheduled.timer.set_address_count(count);
        }
    }

    /// Handles the result of a completed probe. Ignores it if the probe was canceled.
    pub fn complete_probe(
        &mut self,
        probe: ProbeId,
        result: ProbeResult,
        now: Instant,
        actions: &mut Vec<SchedulerAction>,
    ) {
        self.drive_timer(probe.target, actions, |timer, budget, timer_actions| {
            timer.complete_probe(probe.probe, result, now, budget, timer_actions);
        });
    }

    /// Applies a recorded result without running a probe.
    pub fn replay_result(&mut self, recorded: &TargetResult, actions: &mut Vec<SchedulerAction>) {
        let Some(&serial) = self.by_key.get(&recorded.spec.key) else { return };
        self.drive_timer(serial, actions, |timer, budget, timer_actions| {
            timer.apply_result(recorded.timed.clone(), budget, timer_actions);
        });
    }

    /// Returns what has changed since the last call, or `None` if nothing has.
    pub fn take_report(&mut self, now: Instant) -> Option<HealthReport> {
        self.expire_stale_verdicts(now);
        let check_isolation = std::mem::take(&mut self.needs_isolation_check);
        if check_isolation {
            self.evaluate_isolation(now);
        }
        self.collect_statuses();

        let mut isolation = self.reported_isolation;
        if check_isolation || !self.pending_report.is_empty() {
            isolation = self.update_isolation_levels();
            self.collect_statuses();
        }

        let blocked_canaries = self.blocked_canaries();
        let is_unchanged = isolation == self.reported_isolation && blocked_canaries == self.reported_canaries;
        if is_unchanged && self.pending_report.is_empty() {
            return None;
        }

        self.reported_isolation = isolation;
        self.reported_canaries.clone_from(&blocked_canaries);
        Some(HealthReport {
            isolated_since: self.detectors.iter().filter_map(|detector| detector.since).min(),
            connectivity_loss: self.connectivity_loss(),
            isolation,
            blocked_canaries,
            ..std::mem::take(&mut self.pending_report)
        })
    }

    /// Adds the targets that have changed to the next report.
    fn collect_statuses(&mut self) {
        for serial in std::mem::take(&mut self.dirty) {
            let Some(scheduled) = self.targets.get_mut(&serial).filter(|scheduled| !scheduled.is_canary)
            else {
                continue;
            };
            let tracker = scheduled.timer.tracker();
            let (effective, source) = scheduled.decide();
            if !scheduled.reported.is_up_to_date(tracker, effective) {
                scheduled.reported = TargetVerdict { tracker: tracker.clone(), effective, source };
                self.pending_report.statuses.push((scheduled.spec.clone(), scheduled.reported.clone()));
            }
        }
    }

    /// Expires stale verdicts, if a sweep is due: the provisional verdict on an address whose new check has
    /// no result, a suspect verdict long past its deadline, and a verdict without a result for
    /// [`MAX_VERDICT_AGE`](super::target_status::MAX_VERDICT_AGE) or three intervals, whichever is longer.
    /// Targets that cannot be probed must not stay up or down forever.
    fn expire_stale_verdicts(&mut self, now: Instant) {
        if now < self.next_sweep {
            return;
        }
        self.has_local_errors = self.targets.values().any(|scheduled| scheduled.local_error.is_some());
        self.needs_isolation_check |=
            self.has_local_errors || self.has_lost_connectivity || self.may_be_isolated();
        for (serial, scheduled) in &mut self.targets {
            let from = scheduled.effective_verdict();
            scheduled.expire_stale_state(now, &mut self.budget);
            let to = scheduled.effective_verdict();
            if to != from {
                self.dirty.insert(*serial);
                self.pending_report.add_change(
                    &scheduled.spec,
                    scheduled.timer.tracker(),
                    VerdictTransition { from, to, failure: None },
                );
            }
        }
        self.next_sweep = now + if self.may_be_isolated() { FAST_SWEEP_INTERVAL } else { SWEEP_INTERVAL };
    }

    /// Runs `operation` on the timer of target `serial`, records any verdict change, and appends the timer's
    /// actions to `actions`.
    fn drive_timer(
        &mut self,
        serial: u64,
        actions: &mut Vec<SchedulerAction>,
        operation: impl FnOnce(&mut ProbeTimer, &mut ReprobeBudget, &mut Vec<TimerAction>),
    ) {
        let Some(scheduled) = self.targets.get_mut(&serial) else { return };
        let mut timer_actions = Vec::new();
        operation(&mut scheduled.timer, &mut self.budget, &mut timer_actions);

        let is_isolated = self.detectors.iter().any(|detector| detector.since.is_some());
        let mut sending_resumed = false;
        for timer_action in timer_actions {
            if let TimerAction::Report(timed, _) = &timer_action {
                sending_resumed |= scheduled.update_local_error(timed);
            }
            if let TimerAction::Report(_, Some(change)) = &timer_action {
                self.needs_isolation_check |=
                    scheduled.is_canary || is_isolated || change.to == Verdict::Down;
                if !scheduled.is_canary {
                    // While this server is isolated, a failed target stays in rotation. Its failure is
                    // reported when it is removed.
                    let is_removed = scheduled.effective_verdict() == Verdict::Down;
                    let failure = if is_removed { change.failure } else { None };
                    self.pending_report.add_change(
                        &scheduled.spec,
                        scheduled.timer.tracker(),
                        VerdictTransition { failure, ..*change },
                    );
                }
            }
            actions.push(to_scheduler_action(serial, &scheduled.spec, timer_action));
        }

        self.dirty.insert(serial);
        reschedule_wakeup(&mut self.wakeups, serial, scheduled);
        if sending_resumed {
            self.clear_local_errors(serial);
        }
    }

    /// Rounds `time` up to the [`START_GRID`].
    fn align_to_grid(&self, time: Instant) -> Instant {
        let previous = time.checked_sub(Duration::from_nanos(1)).unwrap_or(time);
        next_scheduled_start(self.started_at, START_GRID, previous)
    }

    /// Returns the target's serial number.
    fn add_target(&mut self, entry: &ProbeListEntry, is_canary: bool, now: Instant) -> u64 {
        let serial = self.next_serial;
        self.next_serial += 1;
        let TargetVerdict { tracker, effective, source } = entry.status.clone();
        let is_provisional = tracker.verdict() == Verdict::Unknown && effective != Verdict::Unknown;
        let expiry = now + entry.spec.check.max_rise_time().max(PROVISIONAL_LIFETIME);

        let timer =
            ProbeTimer::new(&entry.spec.key, entry.spec.check.clone(), tracker, self.align_to_grid(now));
        let scheduled = ScheduledTarget {
            spec: entry.spec.clone(),
            timer,
            is_canary,
            is_blocked: false,
            provisional: is_provisional.then_some((effective, source, expiry)),
            frozen: None,
            reported: entry.status.clone(),
            wakeup: None,
            local_error: None,
        };
        self.targets.insert(serial, scheduled);
        serial
    }

    fn remove_target(&mut self, serial: u64, actions: &mut Vec<SchedulerAction>) {
        let Some(scheduled) = self.targets.remove(&serial) else { return };
        self.wakeups.replace(serial, scheduled.wakeup, None);
        let mut timer_actions = Vec::new();
        scheduled.timer.stop(&mut self.budget, &mut timer_actions);
        actions.extend(
            timer_actions
                .into_iter()
                .map(|timer_action| to_scheduler_action(serial, &scheduled.spec, timer_action)),
        );
    }
}

/// Moves the target's entry in `wakeups` to the time at which its timer is next due.
fn reschedule_wakeup(wakeups: &mut WakeupQueue, serial: u64, scheduled: &mut ScheduledTarget) {
    let is_urgent = scheduled.is_canary || scheduled.timer.is_urgent();
    let next = scheduled.timer.next_wakeup().map(|time| Wakeup { time, is_urgent });
    wakeups.replace(serial, std::mem::replace(&mut scheduled.wakeup, next), next);
}

fn to_scheduler_action(target: u64, spec: &Arc<ProbeSpec>, timer_action: TimerAction) -> SchedulerAction {
    match timer_action {
        TimerAction::Start { probe, timeout, turn } => {
            SchedulerAction::Start { probe: ProbeId { target, probe }, spec: spec.clone(), timeout, turn }
        }
        TimerAction::Cancel { probe } => SchedulerAction::Cancel(ProbeId { target, probe }),
        TimerAction::Report(timed, _) => SchedulerAction::Report(TargetResult { spec: spec.clone(), timed }),
    }
}

#[cfg(test)]
mod tests;
