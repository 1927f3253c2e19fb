//! Schedules the probes of one target. Takes times and probe results, owns the verdict ([`VerdictTracker`]),
//! and decides which probe to start or cancel next.
//!
//! Regular probes start on a fixed schedule, one `interval` apart.
//!
//! | verdict                | the next probe starts                                     | late after | failed after |
//! | ---------------------- | --------------------------------------------------------- | ---------- | ------------ |
//! | `unknown`              | on schedule                                               | –          | 4x typical   |
//! | `up`                   | on schedule                                               | 2x typical | 4x typical   |
//! | `suspect`, with budget | at once, then every [`REPROBE_INTERVAL`]; also on schedule   | –          | 4x typical   |
//! | `suspect`, no budget   | on schedule, until the [`ReprobeBudget`] grants re-probes        | –          | 4x typical   |
//! | `down`                 | on schedule, one at a time                                | –          | `timeout`    |
//!
//! Before its first success, a target has no typical duration ([`AdaptiveTimeout`]), so its probes fail after
//! `timeout`. So does a probe that has connected, and a command.
//!
//! A success supersedes the probes that started before it, since their results would be older. Such re-probes
//! are canceled. A regular probe keeps running, since the
//! [`PartialFailureTracker`](super::partial_failure::PartialFailureTracker) needs its result.
//!
//! # Playback checks
//!
//! A [playback probe](super::check::CheckProperties::plays_stream) outlives its deadline by the round trips that
//! precede its request. The [detection bound](super::detection_bound) has no time for that, so such an *overdue*
//! probe fails early if that marks the target down. This happens only when the bound is about to end, because after
//! packet loss, a healthy edge needs the time for its next keyframe. Each success renews the deadlines of the others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::adaptive_timeout::{AdaptiveTimeout, PeakDuration};
use super::address_rotation::AddressRotation;
use super::check::{CheckKind, HealthCheck, MAX_IN_FLIGHT};
use super::detection_bound::{
    DetectionBound, MAX_PUBLICATION_DELAY, ORDINARY_PROBE_DURATION, REPROBE_INTERVAL,
};
use super::partial_failure::RegularProbe;
use super::reprobe_budget::ReprobeBudget;
use super::stalls::LONG_STALL;
use super::state_machine::{VerdictTracker, VerdictTransition};
use super::target::TargetKey;
use super::verdict::{FailureCause, MEDIA_TIMEOUT_HINT, ProbeResult, TimedProbeResult, Verdict};
use crate::base::hash::splitmix64;

/// A target's first probe starts within this time, regardless of its interval.
pub(crate) const MAX_FIRST_PROBE_DELAY: Duration = Duration::from_millis(300);

/// Regular probes start at multiples of this time, so that one wakeup of the prober starts several. That shifts
/// the phase of a target's schedule, but not its interval. A 50 ms grid is cheaper, but causes more overloads in the
/// overload simulation.
pub(super) const START_GRID: Duration = Duration::from_millis(10);

/// A playback probe is overdue this long after its deadline, so that one that times out reports its own cause.
const OVERDUE_MARGIN: Duration = Duration::from_millis(20);

/// An action to take for one target's probes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TimerAction {
    /// Start this probe now. It must produce a [`ProbeResult`] within `timeout`.
    Start {
        /// The probe's sequence number for this target.
        probe: u64,
        /// The probe's timeout, which [`HealthCheck::extended_timeout`] extends once it has connected.
        timeout: Duration,
        /// See [`AddressRotation`].
        turn: usize,
    },
    /// Cancel this probe, since its result is no longer needed.
    Cancel {
        /// The probe's sequence number.
        probe: u64,
    },
    /// Report this result, and the verdict change that it caused, if any.
    Report(TimedProbeResult, Option<VerdictTransition>),
}

/// Schedules the probes of one target and holds its verdict.
#[derive(Clone, Debug)]
pub(crate) struct ProbeTimer {
    check: Arc<HealthCheck>,
    /// Regular probes start at this time plus multiples of the interval.
    schedule_origin: Instant,
    tracker: VerdictTracker,
    adaptive_timeout: AdaptiveTimeout,
    /// Zero unless probes regularly wait for a new HLS segment or for a keyframe, which must not count as late.
    longest_wait: PeakDuration,
    /// No playback probe is overdue before this time.
    earliest_overdue: Instant,
    /// Probes in flight, in start order.
    in_flight: Vec<InFlightProbe>,
    /// Regular probes that are still running although a newer probe has succeeded.
    superseded: Vec<InFlightProbe>,
    /// The sequence number of the next probe.
    next_seq: u64,
    rotation: AddressRotation,
    /// When the next regular probe starts.
    next_regular: Instant,
    /// When the next re-probe starts, while the target is suspect and has re-probes reserved.
    next_reprobe: Instant,
    /// Unused re-probes reserved from the budget; 0 unless the target is suspect.
    reserved_reprobes: u32,
    /// When to retry the budget. `Some` only while the target is suspect and has no re-probes reserved.
    budget_retry_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct InFlightProbe {
    probe: u64,
    started: Instant,
    /// Whether the probe started on the regular schedule, as opposed to being a re-probe.
    is_regular: bool,
    /// The time that the probe has to connect.
    timeout: Duration,
    /// When the probe becomes late. `None` if being late would have no effect.
    late_at: Option<Instant>,
    deadline: Instant,
    /// How long this server has been stalled since the probe started.
    stalled: Duration,
}

impl ProbeTimer {
    /// Continues from the verdict in `tracker`. A suspect verdict is reset to up, since its probes no longer
    /// exist.
    pub(crate) fn new(
        key: &TargetKey,
        check: Arc<HealthCheck>,
        tracker: VerdictTracker,
        now: Instant,
    ) -> ProbeTimer {
        let hash = hash_target_key(key);
        let schedule_origin = now + hash_to_offset(hash, check.interval);
        let mut adaptive_timeout = AdaptiveTimeout::default();
        if tracker.is_unconfirmed()
            && tracker.is_passing()
            && let Some(latency) = tracker.last_latency()
        {
            adaptive_timeout.record_latency(latency);
        }

        // The first probes do not show how long the wait for a keyframe can be.
        let mut longest_wait = PeakDuration::default();
        if check.kind.plays_stream() {
            longest_wait.record(check.timeout);
        }

        ProbeTimer {
            schedule_origin,
            tracker: tracker.without_suspicion(),
            adaptive_timeout,
            longest_wait,
            earliest_overdue: now,
            in_flight: Vec::new(),
            superseded: Vec::new(),
            next_seq: 0,
            rotation: AddressRotation::default(),
            next_regular: now + hash_to_offset(hash, check.interval.min(MAX_FIRST_PROBE_DELAY)),
            next_reprobe: now,
            reserved_reprobes: 0,
            budget_retry_at: None,
            check,
        }
    }

    /// Switches to a check with different intervals or thresholds. Keeps the verdict and the probes in
    /// flight.
    pub(crate) fn update_check(&mut self, key: &TargetKey, check: Arc<HealthCheck>, now: Instant) {
        if check.interval != self.check.interval {
            self.schedule_origin = now + hash_to_offset(hash_target_key(key), check.interval);
            self.next_regular = self.next_regular.min(self.schedule_origin);
        }
        self.check = check;
    }

    pub(crate) fn tracker(&self) -> &VerdictTracker {
        &self.tracker
    }

    /// For changes that do not come from probes: overrides and isolation.
    pub(crate) fn tracker_mut(&mut self) -> &mut VerdictTracker {
        &mut self.tracker
    }

    pub(crate) fn set_address_count(&mut self, count: usize) {
        self.rotation.set_address_count(count);
    }

    /// Resets a suspect target to up because no result decided it in time. Returns its unused re-probes to
    /// `budget`.
    pub(crate) fn expire_suspicion(&mut self, budget: &mut ReprobeBudget) {
        self.tracker.expire_suspicion();
        self.stop_reprobing(budget);
    }

    /// Cancels the probes in flight, and returns the unused re-probes to `budget`.
    pub(crate) fn stop(mut self, budget: &mut ReprobeBudget, actions: &mut Vec<TimerAction>) {
        budget.refund(self.reserved_reprobes);
        let running = self.in_flight.drain(..).chain(self.superseded.drain(..));
        actions.extend(running.map(|running| TimerAction::Cancel { probe: running.probe }));
    }

    /// Returns when to call [`ProbeTimer::tick`] next, unless a probe completes earlier. `None` means only
    /// after a probe completes.
    pub(crate) fn next_wakeup(&self) -> Option<Instant> {
        let late = self.in_flight.iter().filter_map(|running| running.late_at).min();
        [late, self.overdue_decision_time(), self.next_start_time(), self.budget_retry_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns whether the target is suspect, or has a probe in flight that may make it so.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self.tracker.raw_verdict().verdict, Verdict::Suspect { .. })
            || self.in_flight.iter().any(|running| running.late_at.is_some())
    }

    /// Treats a late probe as a suspected failure, and appends the probes to start to `actions`.
    pub(crate) fn tick(&mut self, now: Instant, budget: &mut ReprobeBudget, actions: &mut Vec<TimerAction>) {
        if let Some(late) =
            self.in_flight.iter().find(|running| running.late_at.is_some_and(|late| late <= now))
        {
            let started = late.started;
            self.handle_result(ProbeResult::Late, started, now, budget, actions);
        }
        while self.overdue_decision_time().is_some_and(|time| time <= now) {
            self.fail_oldest_probe(now, budget, actions);
        }
        if self.budget_retry_at.is_some_and(|time| time <= now) {
            self.reserve_reprobes(now, budget);
        }
        while self.next_start_time().is_some_and(|time| time <= now) {
            self.start_probe(now, actions);
        }
    }

    /// Extends the deadline by `stall`, so that this server's own pause does not count against the target.
    pub(crate) fn extend_deadline(&mut self, probe: u64, stall: Duration) {
        if let Some(running) = self.in_flight.iter_mut().find(|running| running.probe == probe) {
            // After a long stall the target may have dropped the session, so a missing response does not make
            // it suspect.
            running.late_at = running.late_at.filter(|_| stall < LONG_STALL).map(|late| late + stall);
            running.deadline += stall;
            running.stalled += stall;
        }
    }

    /// Updates the verdict and the adaptive timeout, then starts any probes that are due. Ignores the result
    /// of a canceled probe.
    pub(crate) fn complete_probe(
        &mut self,
        probe: u64,
        result: ProbeResult,
        now: Instant,
        budget: &mut ReprobeBudget,
        actions: &mut Vec<TimerAction>,
    ) {
        if let Some(index) = self.superseded.iter().position(|running| running.probe == probe) {
            let completed = self.superseded.remove(index);
            return self.record_if_regular(&completed, &result, now);
        }
        let Some(index) = self.in_flight.iter().position(|running| running.probe == probe) else { return };
        let completed = self.in_flight.remove(index);
        self.record_if_regular(&completed, &result, now);
        if result.is_success() {
            self.supersede_oldest(index, actions);
            self.renew_playback_deadlines(completed.started, now);
        }
        self.handle_result(result, completed.started, now, budget, actions);
        self.tick(now, budget, actions);
    }

    /// Passes the result of a regular probe to the
    /// [`PartialFailureTracker`](super::partial_failure::PartialFailureTracker) and the adaptive timeout. A re-probe is
    /// not typical, because it may get what the late probe has just brought into a cache.
    fn record_if_regular(&mut self, completed: &InFlightProbe, result: &ProbeResult, now: Instant) {
        if !completed.is_regular {
            return;
        }
        let InFlightProbe { started, timeout, .. } = *completed;
        let typical_duration = self.adaptive_timeout.typical_duration();
        let probe = RegularProbe { started, ended: now, timeout, typical_duration, result };
        self.tracker.record_regular_probe(probe, &self.check);
        let waits_regularly = matches!(self.check.kind, CheckKind::Hls(_)) || self.check.kind.plays_stream();
        if result.is_success() && waits_regularly {
            self.longest_wait
                .record(now.saturating_duration_since(started).saturating_sub(completed.stalled));
        }
        match *result {
            ProbeResult::Succeeded(latency) => self.adaptive_timeout.record_latency(latency),
            ProbeResult::SucceededUntimed => {
                // The true duration lies between these bounds. Using the value closest to the estimate keeps
                // stalls out of it, and still gives a machine that always stalls timeouts that fit the
                // target.
                let upper_bound = now.saturating_duration_since(completed.started);
                let lower_bound = upper_bound.saturating_sub(completed.stalled);
                self.adaptive_timeout.record_latency(
                    self.adaptive_timeout
                        .typical_duration()
                        .map_or(upper_bound, |typical| typical.clamp(lower_bound, upper_bound)),
                );
            }
            _ => {}
        }
    }

    /// Supersedes the oldest `count` probes, which started before one that has succeeded. Re-probes are
    /// canceled; regular probes keep running, up to the in-flight limit.
    fn supersede_oldest(&mut self, count: usize, actions: &mut Vec<TimerAction>) {
        let (regular, reprobes) =
            self.in_flight.drain(..count).partition::<Vec<_>, _>(|older| older.is_regular);
        self.superseded.extend(regular);
        let surplus = self.superseded.len().saturating_sub(self.check.max_in_flight());
        let canceled = reprobes.into_iter().chain(self.superseded.drain(..surplus));
        actions.extend(canceled.map(|older| TimerAction::Cancel { probe: older.probe }));
    }

    /// The probe that `started` has just received media, so those in flight are waiting for the next keyframe.
    fn renew_playback_deadlines(&mut self, started: Instant, now: Instant) {
        if !self.check.kind.plays_stream() {
            return;
        }
        for running in &mut self.in_flight {
            running.deadline = now + self.check.timeout;
            running.late_at = running.late_at.and(Some(running.deadline));
        }

        // For faster probes, a fleet needs the rest of the bound for its votes.
        if self.adaptive_timeout.typical_duration() > Some(ORDINARY_PROBE_DURATION) {
            // The edge may have failed for new viewers right after this probe's request.
            let earliest_request = now - (now - started).min(self.check.timeout);
            let bound = DetectionBound::worst_case(&self.check).total();
            self.earliest_overdue = earliest_request + bound - MAX_PUBLICATION_DELAY - OVERDUE_MARGIN;
        }
    }

    /// Returns when enough playback probes are overdue to mark the target down.
    fn overdue_decision_time(&self) -> Option<Instant> {
        if !self.check.kind.plays_stream() || !self.tracker.is_passing() {
            return None;
        }

        let failures_left = self.tracker.failures_until_down(&self.check) as usize;
        let decisive = self.in_flight.get(failures_left - 1)?;
        let overdue_at = (decisive.deadline + OVERDUE_MARGIN).max(self.earliest_overdue);
        // After a long stall the target may have dropped the sessions. Only the probes can tell.
        (self.in_flight[0].stalled < LONG_STALL).then_some(overdue_at)
    }

    fn fail_oldest_probe(
        &mut self,
        now: Instant,
        budget: &mut ReprobeBudget,
        actions: &mut Vec<TimerAction>,
    ) {
        let overdue = self.in_flight.remove(0);
        actions.push(TimerAction::Cancel { probe: overdue.probe });

        // A probe that has already failed has a more specific cause.
        let has_failed = self.tracker.failures_until_down(&self.check) < self.check.fall;
        let cause = match &self.tracker.raw_verdict().cause {
            Some(cause) if has_failed => cause.clone(),
            _ => FailureCause::new(
                "media",
                format!("no response within {} ms; {MEDIA_TIMEOUT_HINT}", self.check.timeout.as_millis()),
            ),
        };
        self.handle_result(ProbeResult::Failed(cause), overdue.started, now, budget, actions);
    }

    /// Returns how long a probe that starts now may run before it is late, or `None` if it never is.
    fn late_threshold(&self) -> Option<Duration> {
        if self.tracker.raw_verdict().verdict != Verdict::Up {
            return None;
        }

        let timeout = self.check.timeout;
        let adaptive = self.adaptive_timeout.late_threshold(timeout);
        let threshold = adaptive.map(|threshold| threshold.max(self.longest_wait.late_threshold()));
        if self.check.kind.plays_stream() {
            // Re-probes must start at the deadline, although the probe may not have failed by then.
            return Some(threshold.unwrap_or(timeout).min(timeout));
        }
        threshold
    }

    /// Starts the regular probe if it is due, and otherwise a re-probe.
    fn start_probe(&mut self, now: Instant, actions: &mut Vec<TimerAction>) {
        let is_regular = self.next_regular <= now;
        if is_regular {
            self.next_regular = next_scheduled_start(self.schedule_origin, self.check.interval, now);
        } else {
            self.reserved_reprobes -= 1;
            self.budget_retry_at = (self.reserved_reprobes == 0).then_some(now + self.reprobe_interval());
        }
        let timeout = self.probe_timeout();
        let running = InFlightProbe {
            probe: self.next_seq,
            started: now,
            is_regular,
            timeout,
            late_at: self.late_threshold().map(|threshold| now + threshold),
            deadline: now + self.check.extended_timeout(timeout),
            stalled: Duration::ZERO,
        };
        self.next_seq += 1;
        self.next_reprobe = now + self.reprobe_interval();
        self.in_flight.push(running);

        let turn = if is_regular {
            self.rotation.next_regular(&self.tracker, self.check.fall)
        } else {
            self.rotation.next_reprobe()
        };
        actions.push(TimerAction::Start { probe: running.probe, timeout, turn });
    }

    /// If the target was up and the probe failed or is late, also reserves re-probes from `budget`.
    fn handle_result(
        &mut self,
        result: ProbeResult,
        started: Instant,
        now: Instant,
        budget: &mut ReprobeBudget,
        actions: &mut Vec<TimerAction>,
    ) {
        if let ProbeResult::Late | ProbeResult::Failed(_) = result
            && self.tracker.raw_verdict().verdict == Verdict::Up
        {
            self.next_reprobe = now;
            self.reserve_reprobes(now, budget);
        }

        let failures_left = match result {
            ProbeResult::Failed(_) => self.tracker.failures_until_down(&self.check).saturating_sub(1).max(1),
            _ => self.tracker.failures_until_down(&self.check),
        };
        let decision_deadline = self.decision_deadline(failures_left, now);
        self.apply_result(
            TimedProbeResult { result, started, timestamp: now, decision_deadline },
            budget,
            actions,
        );

        // While a target is down, no probe starts until those in flight have completed. A regular start
        // missed in the meantime is skipped, unless one of those probes brought the target up, in which case
        // it happens now.
        if self.tracker.raw_verdict().verdict == Verdict::Down
            && self.in_flight.is_empty()
            && self.next_regular <= now
        {
            self.next_regular = next_scheduled_start(self.schedule_origin, self.check.interval, now);
        }
    }

    /// Reports the result, and stops re-probing once the target is declared up or down. This is the only
    /// place where results reach the verdict tracker.
    pub(crate) fn apply_result(
        &mut self,
        timed: TimedProbeResult,
        budget: &mut ReprobeBudget,
        actions: &mut Vec<TimerAction>,
    ) {
        let before = self.tracker.raw_verdict().verdict;
        let change = self.tracker.apply_result(&timed, &self.check);
        actions.push(TimerAction::Report(timed, change));
        match (before, self.tracker.raw_verdict().verdict) {
            (before, after) if before == after => {}
            (Verdict::Up | Verdict::Suspect { .. }, Verdict::Suspect { .. }) => self.disable_late_reports(),
            (_, Verdict::Up) => self.stop_reprobing(budget),
            (_, Verdict::Down) => {
                self.stop_reprobing(budget);
                self.adaptive_timeout.reset();
            }
            _ => {}
        }
    }

    /// While a failure is being confirmed, and just afterward, only the final results of the probes in flight
    /// matter.
    fn disable_late_reports(&mut self) {
        for running in &mut self.in_flight {
            running.late_at = None;
        }
    }

    /// Returns the unused re-probes to `budget`.
    fn stop_reprobing(&mut self, budget: &mut ReprobeBudget) {
        self.disable_late_reports();
        budget.refund(std::mem::take(&mut self.reserved_reprobes));
        self.budget_retry_at = None;
    }

    /// Reserves as many re-probes as can start before the verdict is decided. If the budget grants none,
    /// retries after one re-probe interval.
    fn reserve_reprobes(&mut self, now: Instant, budget: &mut ReprobeBudget) {
        let failures_left = self.tracker.failures_until_down(&self.check);
        let max_duration = self.reprobe_interval() * failures_left.saturating_sub(1) + self.probe_timeout();
        let starts = max_duration.as_nanos().div_ceil(self.reprobe_interval().as_nanos().max(1));
        let count = u32::try_from(starts).unwrap_or(u32::MAX).min(MAX_IN_FLIGHT.max(self.check.fall));
        match budget.try_reserve(count, now) {
            true => (self.reserved_reprobes, self.budget_retry_at) = (count, None),
            false => self.budget_retry_at = Some(now + self.reprobe_interval()),
        }
    }

    /// Returns the latest time at which the address is declared down if every probe fails from now on. This
    /// is the deadline of the last of the `failures_left` failures still needed, counting probes in flight
    /// first and then those yet to start.
    fn decision_deadline(&self, failures_left: u32, now: Instant) -> Instant {
        let mut deadlines: Vec<_> = self.in_flight.iter().map(|running| running.deadline).collect();
        deadlines.sort_unstable();
        let in_flight_count = u32::try_from(deadlines.len()).unwrap_or(u32::MAX);
        if failures_left <= in_flight_count {
            return deadlines[failures_left as usize - 1];
        }
        let (first, spacing) = match self.reserved_reprobes {
            0 => (self.next_regular.max(now), self.check.interval),
            _ => (self.next_regular.min(self.next_reprobe).max(now), self.reprobe_interval()),
        };
        let last_to_start = first
            + spacing * (failures_left - in_flight_count - 1)
            + self.check.extended_timeout(self.probe_timeout());
        deadlines.last().map_or(last_to_start, |last| last_to_start.max(*last))
    }

    /// Returns when the next probe starts, or `None` if probes in flight must complete first.
    fn next_start_time(&self) -> Option<Instant> {
        match self.tracker.raw_verdict().verdict {
            Verdict::Down if !self.in_flight.is_empty() => None,
            _ if self.in_flight.len() >= self.check.max_in_flight() => None,
            Verdict::Suspect { .. } if self.reserved_reprobes > 0 => {
                Some(self.next_regular.min(self.next_reprobe))
            }
            _ => Some(self.next_regular),
        }
    }

    /// Returns 200 ms, or the check's interval if that is shorter.
    fn reprobe_interval(&self) -> Duration {
        REPROBE_INTERVAL.min(self.check.interval)
    }

    /// Adaptive, except that a target that is down gets the check's full timeout: one fast response, perhaps
    /// from a cache, must not shorten the timeout for slower responses after it.
    fn probe_timeout(&self) -> Duration {
        match self.tracker.raw_verdict().verdict {
            Verdict::Down => self.check.timeout,
            // A command does not reveal whether it is waiting for an unreachable node or a busy one.
            _ if matches!(self.check.kind, CheckKind::Exec(_)) => self.check.timeout,
            _ => self.adaptive_timeout.probe_timeout(self.check.timeout),
        }
    }
}

/// Returns the first time after `now` on the schedule that starts at `origin` and repeats every `interval`.
pub(super) fn next_scheduled_start(origin: Instant, interval: Duration, now: Instant) -> Instant {
    if now < origin || interval.is_zero() {
        return origin;
    }

    let remainder = u64::try_from((now - origin).as_nanos() % interval.as_nanos())
        .expect("the time since the last scheduled probe fits in u64 nanoseconds");
    now - Duration::from_nanos(remainder) + interval
}

/// Maps `hash` uniformly to a multiple of [`START_GRID`] within `span`.
fn hash_to_offset(hash: u64, span: Duration) -> Duration {
    let nanos = (u128::from(hash) * span.as_nanos()) >> 64;
    Duration::from_nanos(u64::try_from(nanos - nanos % START_GRID.as_nanos()).unwrap_or(u64::MAX))
}

/// Returns a stable hash (FNV-1a, mixed), used to spread probes over the check's interval.
fn hash_target_key(key: &TargetKey) -> u64 {
    let address = key.address.to_string();
    let parts = [&*key.cluster, &*key.node, &address, &*key.check];
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    splitmix64(bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}

#[cfg(test)]
mod tests;
