//! Chooses which address of a hostname each probe uses.

use super::state_machine::VerdictTracker;

/// Counts *turns*. A probe uses the address whose index is its turn, modulo the number of addresses.
///
/// Clients get all addresses and try the next if one is silent, so one silent address must not keep a target down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddressRotation {
    regular_turn: usize,
    last_turn: usize,
}

impl AddressRotation {
    /// Re-probes do not affect this turn, or they could leave every regular probe the same silent address. A
    /// target that is down stays with a working address, because it needs consecutive successes.
    pub(super) fn next_regular(&mut self, tracker: &VerdictTracker) -> usize {
        if !tracker.is_rising() {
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
