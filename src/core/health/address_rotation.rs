//! Chooses which address of a hostname each probe uses.

use super::state_machine::VerdictTracker;

/// Counts *turns*. A probe uses the address whose index is its turn, modulo the number of addresses.
///
/// Clients get all addresses and try the next if one is silent, so one silent address must not keep a target down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddressRotation {
    regular_turn: usize,
    last_turn: usize,
    /// While the target is down, the number of turns in the last run of successes.
    successes: u32,
    /// The number of failed turns since then.
    failures: u32,
}

impl AddressRotation {
    /// Re-probes do not affect this turn, or they could leave every regular probe the same silent address.
    ///
    /// A target that is down needs consecutive successes, so it stays with a working address. It does not if the
    /// failures before that address outnumber the successes before them, or reach `fall` and would remove it again.
    pub(super) fn next_regular(&mut self, tracker: &VerdictTracker, fall: u32) -> usize {
        if !tracker.is_rising() {
            self.failures = self.failures.saturating_add(1);
            self.regular_turn = self.regular_turn.wrapping_add(1);
        } else if !self.has_skipped_few_addresses(fall) {
            self.successes = if self.failures == 0 { self.successes + 1 } else { 1 };
            self.failures = 0;
            self.regular_turn = self.regular_turn.wrapping_add(1);
        }

        self.last_turn = self.regular_turn;
        self.last_turn
    }

    pub(super) fn next_reprobe(&mut self) -> usize {
        self.last_turn = self.last_turn.wrapping_add(1);
        self.last_turn
    }

    fn has_skipped_few_addresses(&self, fall: u32) -> bool {
        (1..fall).contains(&self.failures) && self.failures <= self.successes
    }
}
