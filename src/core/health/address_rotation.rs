//! Chooses which address of a hostname each probe uses.

use super::state_machine::VerdictTracker;

/// Counts *turns*. A probe uses the address whose index is its turn, modulo the number of addresses.
///
/// Clients get all addresses and try the next if one is silent, so one silent address must not keep a target down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddressRotation {
    regular_turn: usize,
    last_turn: usize,
    /// The last turn from which the rotation moved on although its probe passed, while the target was down.
    passed_turn: Option<usize>,
}

impl AddressRotation {
    /// Re-probes do not affect this turn, or they could leave every regular probe the same silent address.
    ///
    /// A target that is down needs consecutive successes. It stays with a working address if only one failure
    /// separates that from the previous success, so a few working addresses among many do not bring it back.
    pub(super) fn next_regular(&mut self, tracker: &VerdictTracker) -> usize {
        let follows_single_failure = self.passed_turn == Some(self.regular_turn.wrapping_sub(2));
        if !tracker.is_rising() {
            self.regular_turn = self.regular_turn.wrapping_add(1);
        } else if !follows_single_failure {
            self.passed_turn = Some(self.regular_turn);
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
