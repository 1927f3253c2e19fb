//! Chooses which address of a hostname each probe uses.

use super::state_machine::VerdictTracker;

/// Counts *turns*. A probe uses the address whose index is its turn, modulo the number of addresses.
///
/// Clients get all addresses and try the next if one is silent, so one silent address must not keep a target down.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AddressRotation {
    regular_turn: usize,
    last_turn: usize,
    address_count: usize,
    /// Which turns have passed while the target was down. The lowest bit is the latest turn.
    passed_turns: u64,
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
        let passed_turns = self.passed_turns << 1 | u64::from(tracker.is_rising());
        let stays = tracker.is_rising() && is_usable(passed_turns, self.address_count, fall);
        if !stays {
            self.passed_turns = passed_turns;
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

/// Returns whether at least half of the addresses passed, and fewer than `fall` in a row failed, which would remove the
/// target again. The latest turn must have passed, so that no run of failures spans two rounds.
fn is_usable(passed_turns: u64, address_count: usize, fall: u32) -> bool {
    let round = (0..address_count.min(u64::BITS as usize)).map(|turn| passed_turns >> turn & 1 == 1);

    let mut passed = 0;
    let mut failures_in_a_row = 0;
    for has_passed in round.clone() {
        passed += usize::from(has_passed);
        failures_in_a_row = if has_passed { 0 } else { failures_in_a_row + 1 };
        if failures_in_a_row >= fall {
            return false;
        }
    }
    2 * passed >= round.len()
}
