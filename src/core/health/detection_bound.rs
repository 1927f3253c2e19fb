//! The detection bound: how long a node failure can go undetected. The goal is at most one TTL.
//!
//! Derived in docs/design.md, "Probe timing". Without re-probes, as in a mass failure, the bound is
//! `interval` × `fall` + `timeout` + 100 ms, plus the gossip delay.
//!
//! Under ordinary conditions, a fleet is faster than this worst case. The first unanswered probe is late
//! after at most 1.2 seconds, so with the timing for a 5-second TTL, the fifth starts 1.9 seconds after the
//! failure. Its timeout and the publication end at 4.2 seconds. Within 50 ms, the member pushes its vote to
//! its peers, which takes 650 ms with one retransmission, and they publish the result within 100 ms. If only
//! this sum exceeds the TTL and `detect_within` is not set, `steerdns check` prints a note instead of an
//! error.

use std::time::Duration;

use super::adaptive_timeout::LATE_FACTOR;
use super::check::HealthCheck;

/// The interval between probes while an address is suspect.
pub(crate) const REPROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum time from the last probe result to the last response with the failed address: the publisher's
/// batch, plus one loop iteration of each worker thread.
pub const MAX_PUBLICATION_DELAY: Duration = Duration::from_millis(100);

/// The longest typical probe duration for which a fleet removes a node within the default TTL.
pub const ORDINARY_PROBE_DURATION: Duration = Duration::from_millis(600);
/// How often a fleet member looks for votes to send.
pub const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for a pushed vote on a path with an RTT of 300 ms, if TCP retransmits it once, after the RTT plus 200 ms.
pub const ORDINARY_VOTE_TRANSIT: Duration = Duration::from_millis(650);

/// The shortest TTL whose detection bound a check can meet without false positives on distant paths.
pub const SHORT_TTL: Duration = Duration::from_secs(5);
/// The `interval` of a connection or HTTP check that detects a failure within [`SHORT_TTL`].
pub const SHORT_TTL_INTERVAL: Duration = Duration::from_millis(500);
/// The `timeout` that goes with [`SHORT_TTL_INTERVAL`]. An HTTPS probe takes three round trips, so at an RTT
/// of 300 ms it needs over 2 s if a packet is retransmitted or the node takes 1 s to respond. A shorter
/// timeout makes such a node look partially failing.
pub const SHORT_TTL_TIMEOUT: Duration = Duration::from_millis(2200);

/// The maximum time from a node becoming unresponsive to the first response without its address, broken down
/// by phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetectionBound {
    /// The wait for the next probe, if the node fails just after responding to one.
    pub interval: Duration,
    /// The time until that probe is late.
    pub lateness: Duration,
    /// The time in which re-probes start one after another. It has one interval more than `fall` requires, as
    /// slack for the prober's timers.
    pub reprobes: Duration,
    /// The time in which `fall` regular probes start, plus the same slack. They continue while the address is
    /// suspect, so this replaces the three phases above if it is shorter.
    pub regular_probes: Duration,
    /// The time until the last probe times out.
    pub timeout: Duration,
    /// The time for the verdict to reach the worker threads.
    pub publication: Duration,
}

impl DetectionBound {
    /// Holds regardless of the node's typical probe duration.
    pub fn worst_case(check: &HealthCheck) -> DetectionBound {
        DetectionBound {
            interval: check.interval,
            // A probe is late after twice its typical duration. At worst, it times out first.
            lateness: if check.fall > 1 { check.timeout } else { Duration::ZERO },
            reprobes: REPROBE_INTERVAL * check.fall.saturating_sub(1),
            regular_probes: check.interval * check.fall + REPROBE_INTERVAL,
            timeout: check.timeout,
            publication: MAX_PUBLICATION_DELAY,
        }
    }

    /// The bound for a fleet, if probes typically take at most [`ORDINARY_PROBE_DURATION`], votes at most
    /// [`ORDINARY_VOTE_TRANSIT`], and the re-probe budget suffices.
    pub fn ordinary_in_fleet(check: &HealthCheck) -> Duration {
        let late_at = check.interval + (LATE_FACTOR * ORDINARY_PROBE_DURATION).min(check.timeout);
        let regular_starts = (1..=check.fall).map(|count| check.interval * count);
        let reprobe_starts = (0..check.fall).map(|count| late_at + REPROBE_INTERVAL * count);
        let mut starts: Vec<Duration> = regular_starts.chain(reprobe_starts).collect();
        starts.sort_unstable();

        let local = starts[check.fall.saturating_sub(1) as usize] + check.timeout + MAX_PUBLICATION_DELAY;
        local + VOTE_POLL_INTERVAL + ORDINARY_VOTE_TRANSIT + MAX_PUBLICATION_DELAY
    }

    /// The bound if so many addresses fail at once that the
    /// [`ReprobeBudget`](super::reprobe_budget::ReprobeBudget) grants no re-probes. Up to 250 nearby
    /// addresses can become suspect at once without waiting.
    pub fn worst_case_without_reprobes(check: &HealthCheck) -> Duration {
        let regular = check.interval * check.fall + check.timeout + MAX_PUBLICATION_DELAY;
        regular.max(DetectionBound::worst_case(check).total())
    }

    pub fn total(&self) -> Duration {
        self.last_reprobe_start().min(self.regular_probes) + self.timeout + self.publication
    }

    /// Returns whether, in the worst case, regular probes confirm a failure sooner than re-probes do.
    pub fn is_set_by_regular_probes(&self) -> bool {
        self.regular_probes < self.last_reprobe_start()
    }

    /// Returns the maximum time from a node becoming unresponsive to the start of the last re-probe.
    fn last_reprobe_start(&self) -> Duration {
        self.interval + self.lateness + self.reprobes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::check::CheckKind;

    fn make_check(interval_secs: u64, timeout_ms: u64, fall: u32) -> HealthCheck {
        let interval = Duration::from_secs(interval_secs);
        let timeout = Duration::from_millis(timeout_ms);
        HealthCheck { interval, timeout, fall, ..HealthCheck::new("c", CheckKind::Tcp, 80) }
    }

    #[test]
    fn defaults_detect_a_failure_within_a_20_s_ttl_even_without_reprobes() {
        let defaults = make_check(1, 2500, 5);
        assert_eq!(DetectionBound::worst_case(&defaults).total(), Duration::from_millis(6900));
        assert_eq!(DetectionBound::worst_case_without_reprobes(&defaults), Duration::from_millis(7600));
    }

    #[test]
    fn regular_probes_meet_the_short_ttl_even_without_reprobes() {
        let defaults = HealthCheck::new("c", CheckKind::Tcp, 80);
        assert!(!DetectionBound::worst_case(&defaults).is_set_by_regular_probes());
        let check = HealthCheck { interval: SHORT_TTL_INTERVAL, timeout: SHORT_TTL_TIMEOUT, ..defaults };
        assert!(DetectionBound::worst_case(&check).is_set_by_regular_probes());
        assert_eq!(DetectionBound::worst_case(&check).total(), SHORT_TTL);
        assert_eq!(DetectionBound::worst_case_without_reprobes(&check), SHORT_TTL);
        assert_eq!(DetectionBound::ordinary_in_fleet(&check), SHORT_TTL);
    }

    #[test]
    fn fall_of_one_adds_no_time_for_lateness_or_reprobes() {
        assert_eq!(
            DetectionBound::worst_case(&make_check(10, 2000, 1)).total(),
            Duration::from_millis(12_100)
        );
    }

    #[test]
    fn interval_counts_once_with_reprobes_and_fall_times_without() {
        assert_eq!(
            DetectionBound::worst_case(&make_check(10, 2500, 3)).total(),
            Duration::from_millis(15_500)
        );
        assert_eq!(
            DetectionBound::worst_case_without_reprobes(&make_check(10, 2500, 3)),
            Duration::from_millis(32_600)
        );
    }
}
