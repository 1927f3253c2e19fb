//! Distinguishes a target that is down but *responding*, for example with an error or a stalled playlist, from one
//! that refuses or ignores connections. Failing open may prefer the first.

/// How many failed probes in a row change the classification, so that lost packets do not.
const CHANGE_STREAK: u8 = 3;

/// Considers only failed probes. Otherwise the first node to recover from a total outage would get all clients.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Responsiveness {
    pub(super) is_responding: bool,
    /// How many more results to the contrary are ignored.
    tolerance: u8,
}

impl Responsiveness {
    /// The first failed probe replaces this assumption.
    pub(super) fn assume(is_responding: bool) -> Responsiveness {
        Responsiveness { is_responding, tolerance: 0 }
    }

    pub(super) fn record_failure(&mut self, has_response: bool) {
        match self.tolerance.checked_sub(1).filter(|_| has_response != self.is_responding) {
            Some(tolerance) => self.tolerance = tolerance,
            None => *self = Responsiveness { is_responding: has_response, tolerance: CHANGE_STREAK - 1 },
        }
    }
}

/// Combines the results of the members that have the target as down. As in their votes, a tie is in its favor.
pub(super) fn is_responding_to_most(results: impl Iterator<Item = bool>) -> Option<bool> {
    let margin = results.map(|is_responding| if is_responding { 1 } else { -1 }).reduce(|sum, one| sum + one);
    margin.map(|margin: i32| margin >= 0)
}
