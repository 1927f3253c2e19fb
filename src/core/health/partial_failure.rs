//! Detects partial failure: regular probes that fail between successes. A node with one broken worker out of
//! four never fails `fall` times in a row, so its failure rate is tracked too.
//!
//! ```text
//! healthy           --5 of the last 20 regular probes failed with an error, or 12 in any way--> partially failing
//! partially failing --60 in a row without an error and with few lost, and `hold_down` after a flap--> healthy
//!                   --10 of the last 20 failed--> mostly failing, until it is healthy
//! ```
//!
//! Consecutive failures count as one, so a service that restarts once has one failure. Re-probes are not
//! counted, since their number grows with a node's failures.
//!
//! A timeout after connecting is either a hung worker, which is an error, or repeated packet loss. Loss delays
//! many more probes than it fails, whereas a hung worker delays none, so delayed probes excuse timeouts.

use std::time::{Duration, Instant};

use super::check::{HealthCheck, HoldDown};
use super::verdict::{DRILL_LAYER, FailureCause, PARTIAL_LAYER, ProbeResult};

/// The number of recent regular probes that are considered.
const WINDOW_LEN: u32 = 20;
/// A target is partially failing if this many of the last [`WINDOW_LEN`] regular probes failed with an error.
const ERROR_THRESHOLD: u32 = 5;
/// A target is also partially failing if this many of the last [`WINDOW_LEN`] regular probes failed in any
/// way. This is higher than [`ERROR_THRESHOLD`], since packet loss on the path also causes timeouts.
const FAILURE_THRESHOLD: u32 = 12;
/// A partially failing target is mostly failing once this many of the last [`WINDOW_LEN`] regular probes
/// failed.
const MOSTLY_FAILING_THRESHOLD: u32 = 10;
/// A target is healthy again after this many consecutive regular probes without an error. A lost probe resets
/// the count only if [`ERROR_THRESHOLD`] of the last [`WINDOW_LEN`] failed.
const RECOVERY_STREAK: u32 = 60;
/// How many timeouts each delayed probe among the last 64 excuses.
const TIMEOUTS_PER_DELAY: u32 = 2;
/// If two retransmissions exceed the timeout, this many of the last 64 probes must time out unexcused before
/// any counts as an error. A few timeouts can precede the first delayed probe.
const DISTANT_TIMEOUT_THRESHOLD: u32 = 10;
/// The shortest delay that a retransmission causes, which is Linux's minimum retransmission timeout.
const MIN_RETRANSMISSION_DELAY: Duration = Duration::from_millis(200);
/// A partial failure that began within this time before this server became isolated may not be the target's
/// fault.
const ISOLATION_LOOKBACK: Duration = Duration::from_secs(60);

/// Tracks the intermittent probe failures of one target.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PartialFailureTracker {
    /// One bit per recent regular probe, newest in bit 0: set if the probe failed.
    failure_bits: u32,
    /// One bit per recent regular probe, newest in bit 0: set if the probe failed with an error.
    error_bits: u32,
    /// One bit for each of the last 64 probes, set if it timed out after connecting.
    timeout_bits: u64,
    /// One bit for each of the last 64 probes, set if it could not connect or succeeded late.
    delay_bits: u64,
    /// Whether two retransmissions, each about as long as a typical probe, exceed the timeout.
    is_distant: bool,
    /// How many regular probes `failure_bits` and `error_bits` cover, at most [`WINDOW_LEN`].
    sample_count: u32,
    /// When the probe of the last counted failure started.
    last_failure_start: Option<Instant>,
    /// The cause of the last counted failure.
    last_cause: Option<FailureCause>,
    /// Since when the target has been partially failing, or `None` if it is not.
    since: Option<Instant>,
    /// Whether the target is mostly failing: [`MOSTLY_FAILING_THRESHOLD`] of its last [`WINDOW_LEN`] regular
    /// probes failed, and it has not been healthy since.
    is_mostly_failing: bool,
    /// The number of consecutive regular probes that count toward [`RECOVERY_STREAK`].
    clean_streak: u32,
    /// When the target last recovered from a partial failure.
    recovered_at: Option<Instant>,
    /// How many times in a row the partial failure returned soon after a recovery.
    flaps: u32,
}

/// A completed regular probe, as opposed to a re-probe.
#[derive(Clone, Copy, Debug)]
pub struct RegularProbe<'p> {
    pub started: Instant,
    pub ended: Instant,
    /// The time that the probe had to connect or, if it is connectionless, to get a response.
    pub timeout: Duration,
    /// The target's typical probe duration, if it is known.
    pub typical_duration: Option<Duration>,
    pub result: &'p ProbeResult,
}

/// What a regular probe shows about its target and the network path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeOutcome {
    OnTime,
    /// It succeeded, but took long enough to include a retransmission.
    Delayed,
    /// It got no response at all.
    Lost,
    /// It connected, and then got no response.
    TimedOut,
    /// It got a wrong response, or was refused.
    Error,
}

impl RegularProbe<'_> {
    fn classify(&self, check: &HealthCheck) -> ProbeOutcome {
        let elapsed = self.ended.saturating_duration_since(self.started);
        let is_delayed = |latency: Duration| {
            self.typical_duration
                .is_some_and(|typical| latency >= typical + MIN_RETRANSMISSION_DELAY.max(typical / 4))
        };
        match self.result {
            ProbeResult::Succeeded(latency) if is_delayed(*latency) => ProbeOutcome::Delayed,
            ProbeResult::SucceededUntimed if is_delayed(elapsed) => ProbeOutcome::Delayed,
            ProbeResult::Failed(cause) if cause.layer == "connect" || !check.kind.is_session_based() => {
                if elapsed >= self.timeout {
                    ProbeOutcome::Lost
                } else {
                    ProbeOutcome::Error
                }
            }
            ProbeResult::Failed(_) if elapsed >= check.extended_timeout(self.timeout) => {
                ProbeOutcome::TimedOut
            }
            ProbeResult::Failed(_) => ProbeOutcome::Error,
            _ => ProbeOutcome::OnTime,
        }
    }
}

impl PartialFailureTracker {
    pub(crate) fn from_stored(since: Option<Instant>) -> PartialFailureTracker {
        PartialFailureTracker { since, ..PartialFailureTracker::default() }
    }

    pub(crate) fn failing_since(&self) -> Option<Instant> {
        self.since
    }

    pub(crate) fn is_mostly_failing(&self) -> bool {
        self.is_mostly_failing
    }

    /// Describes how many recent probes failed between successes, and the last error.
    pub(crate) fn failure_cause(&self) -> FailureCause {
        let suffix =
            self.last_cause.as_ref().map(|cause| format!(" (last error: {cause})")).unwrap_or_default();
        let message = match self.failure_bits.count_ones() {
            0 => format!("probes are failing intermittently{suffix}"),
            failures => {
                format!("{failures} of the last {} regular probes failed{suffix}", self.sample_count)
            }
        };
        FailureCause::new(PARTIAL_LAYER, message)
    }

    /// Consecutive failures count as one, which is detected from `last_success`: when the last successful
    /// probe of any kind ended.
    pub(crate) fn record_probe(
        &mut self,
        probe: RegularProbe<'_>,
        last_success: Option<Instant>,
        check: &HealthCheck,
    ) {
        let cause = match probe.result {
            ProbeResult::Succeeded(_) | ProbeResult::SucceededUntimed => None,
            ProbeResult::Failed(cause) if cause.layer == DRILL_LAYER => return,
            // Without a success in between, this failure is part of the previous one.
            ProbeResult::Failed(_) if last_success.is_none() || last_success <= self.last_failure_start => {
                return;
            }
            ProbeResult::Failed(cause) => Some(cause),
            ProbeResult::Late
            | ProbeResult::Local(_)
            | ProbeResult::NoRoute(_)
            | ProbeResult::Interrupted => {
                return;
            }
        };

        let push_bit = |bits: u32, bit: bool| (bits << 1 | u32::from(bit)) & ((1 << WINDOW_LEN) - 1);
        let outcome = probe.classify(check);
        self.failure_bits = push_bit(self.failure_bits, cause.is_some());
        self.error_bits = push_bit(self.error_bits, outcome == ProbeOutcome::Error);
        self.timeout_bits = self.timeout_bits << 1 | u64::from(outcome == ProbeOutcome::TimedOut);
        self.is_distant = probe.typical_duration.is_some_and(|typical| typical * 3 > check.timeout);
        let is_delayed = matches!(outcome, ProbeOutcome::Lost | ProbeOutcome::Delayed);
        self.delay_bits = self.delay_bits << 1 | u64::from(is_delayed);
        self.sample_count = (self.sample_count + 1).min(WINDOW_LEN);
        self.clean_streak = self.clean_streak.saturating_add(1);

        if let Some(cause) = cause {
            self.last_failure_start = Some(probe.started);
            self.last_cause = Some(cause.clone());
            // Occasional packet loss on the path does not keep a target out of rotation.
            let is_error =
                outcome == ProbeOutcome::Error || outcome == ProbeOutcome::TimedOut && self.hung_count() > 0;
            if is_error || self.failure_bits.count_ones() >= ERROR_THRESHOLD {
                self.clean_streak = 0;
            }
        }
    }

    /// Returns the number of recent timeouts that packet loss does not explain.
    fn hung_count(&self) -> u32 {
        let unexcused =
            |bits: u64| bits.count_ones().saturating_sub(TIMEOUTS_PER_DELAY * self.delay_bits.count_ones());
        match self.is_distant && unexcused(self.timeout_bits) < DISTANT_TIMEOUT_THRESHOLD {
            true => 0,
            false => unexcused(self.timeout_bits & ((1 << WINDOW_LEN) - 1)),
        }
    }

    /// `hold_down` delays the recovery if the failure returned soon after the previous one.
    pub(crate) fn evaluate(&mut self, hold_down: &HoldDown, now: Instant) {
        let elapsed = |time: Instant| now.saturating_duration_since(time);
        match self.since {
            // `hold_down = "0s"` means that the operator wants each node back as soon as it responds.
            None if hold_down.initial.is_zero() => {}
            None if self.error_bits.count_ones() + self.hung_count() >= ERROR_THRESHOLD
                || self.failure_bits.count_ones() >= FAILURE_THRESHOLD =>
            {
                let is_flap = self.recovered_at.is_some_and(|time| elapsed(time) < hold_down.max);
                self.flaps = if is_flap { self.flaps.saturating_add(1) } else { 0 };
                self.since = Some(now);
            }
            Some(since) if self.clean_streak >= RECOVERY_STREAK => {
                let hold =
                    if self.flaps == 0 { Duration::ZERO } else { hold_down.duration_after_flaps(self.flaps) };
                if elapsed(since) >= hold {
                    (self.since, self.recovered_at) = (None, Some(now));
                }
            }
            None | Some(_) => {}
        }
        self.is_mostly_failing = self.since.is_some()
            && (self.is_mostly_failing || self.failure_bits.count_ones() >= MOSTLY_FAILING_THRESHOLD);
    }

    /// Discards failures that this server's own network may have caused. Returns whether that ends the
    /// partial failure.
    pub(crate) fn discard_recent_failures(&mut self, now: Instant) -> bool {
        let since = self.since.filter(|since| now.saturating_duration_since(*since) > ISOLATION_LOOKBACK);
        let has_changed = since != self.since;
        let is_mostly_failing = self.is_mostly_failing && since.is_some();
        *self = PartialFailureTracker {
            since,
            is_mostly_failing,
            recovered_at: self.recovered_at,
            flaps: self.flaps,
            ..PartialFailureTracker::default()
        };
        has_changed
    }
}
