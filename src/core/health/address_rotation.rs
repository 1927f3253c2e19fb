//! Chooses which address of a hostname each probe uses.

use super::state_machine::VerdictTracker;
use super::verdict::{FailureCause, Verdict};

/// Counts *turns*. A probe uses the address whose index is its turn, modulo the number of addresses.
///
/// Clients get all addresses and try the next if one is silent, so one silent address must not keep a target down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddressRotation {
    regular_turn: usize,
    last_turn: usize,
    address_count: usize,
    history: TurnHistory,
}

/// The results of the regular turns while the target was down. The lowest bit is the latest turn.
#[derive(Clone, Copy, Debug, Default)]
struct TurnHistory {
    passed: u64,
    /// Failed with an error, as opposed to getting no response.
    errors: u64,
}

impl AddressRotation {
    pub(super) fn set_address_count(&mut self, count: usize) {
        self.address_count = count;
    }

    /// Re-probes do not affect this turn, or they could leave every regular probe the same silent address.
    ///
    /// A target that is down needs consecutive successes, so it stays with a working address once the last round of
    /// all addresses has shown it to be usable.
    pub(super) fn next_regular(&mut self, tracker: &VerdictTracker, fall: u32) -> usize {
        // Repeating an address that a re-probe has just tried would count its failure twice toward `fall`.
        if let Verdict::Suspect { .. } = tracker.raw_verdict().verdict {
            return self.next_reprobe();
        }

        let history = self.history.with_last_result(tracker);
        let stays = tracker.is_rising() && history.is_usable(self.address_count, fall);
        if !stays {
            self.history = history;
            self.regular_turn = self.regular_turn.wrapping_add(1);
        }

        self.last_turn = self.regular_turn;
        self.last_turn
    }

    pub(super) fn next_reprobe(&mut self) -> usize {
        self.last_turn = self.last_turn.wrapping_add(1);
        self.last_turn
    }
}

impl TurnHistory {
    fn with_last_result(self, tracker: &VerdictTracker) -> TurnHistory {
        let is_error = |cause: &FailureCause| cause.is_refused || cause.has_connection();
        let has_error = !tracker.is_rising() && tracker.raw_verdict().cause.as_ref().is_some_and(is_error);

        TurnHistory {
            passed: self.passed << 1 | u64::from(tracker.is_rising()),
            errors: self.errors << 1 | u64::from(has_error),
        }
    }

    /// Returns whether the failures neither outnumber the successes nor reach `fall` in a row, which would remove the
    /// target again. The latest turn must have passed, so that no run of failures spans two rounds.
    ///
    /// An error counts as two failures in the total, because [partial failure detection](super::partial_failure)
    /// tolerates fewer errors than timeouts.
    fn is_usable(self, address_count: usize, fall: u32) -> bool {
        let mut successes = 0;
        let mut failures = 0;
        let mut failures_in_a_row = 0;

        for turn in 0..address_count.min(u64::BITS as usize) {
            if self.passed >> turn & 1 == 1 {
                successes += 1;
                failures_in_a_row = 0;
                continue;
            }

            failures += if self.errors >> turn & 1 == 1 { 2 } else { 1 };
            failures_in_a_row += 1;
            if failures_in_a_row >= fall {
                return false;
            }
        }
        failures <= successes
    }
}
