//! The reference model for the replication simulation. It has no dots, clocks or deltas: a server must serve
//! exactly the additions that have reached it, minus those observed by a deletion that has reached it.

/// The maximum number of additions in one run.
pub(super) const ADDITIONS_MAX: usize = 128;

/// The additions and deletions that have reached a server, a disk or a message. Each mask has one bit per
/// addition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KnownChanges {
    pub(super) added: u128,
    pub(super) deleted: u128,
}

impl KnownChanges {
    pub(super) fn merge(&mut self, other: KnownChanges) {
        self.added |= other.added;
        self.deleted |= other.deleted;
    }

    pub(super) fn includes(self, other: KnownChanges) -> bool {
        other.added & !self.added == 0 && other.deleted & !self.deleted == 0
    }

    /// Returns the mask of additions that have not been deleted.
    pub(super) fn live_additions(self) -> u128 {
        self.added & !self.deleted
    }
}

/// The name and value of each addition so far.
#[derive(Default)]
pub(super) struct AdditionLog(Vec<(u8, u8)>);

impl AdditionLog {
    /// Registers an addition, and returns its bit.
    pub(super) fn add(&mut self, name: u8, value: u8) -> u128 {
        assert!(self.0.len() < ADDITIONS_MAX);
        self.0.push((name, value));
        1 << (self.0.len() - 1)
    }

    /// Returns the mask of additions at `name` that have `value`, or any value if it is `None`.
    pub(super) fn matching_mask(&self, name: u8, value: Option<u8>) -> u128 {
        let matches = |(_, (added_name, added_value)): &(usize, &(u8, u8))| {
            *added_name == name && value.is_none_or(|value| value == *added_value)
        };
        self.0.iter().enumerate().filter(matches).map(|(bit, _)| 1 << bit).sum()
    }

    /// Returns the values that a server with the `known` changes must serve at `name`, in ascending order.
    pub(super) fn expected_values(&self, known: KnownChanges, name: u8) -> Vec<u8> {
        let live = known.live_additions();
        let additions = self
            .0
            .iter()
            .enumerate()
            .filter(|(bit, (added_name, _))| *added_name == name && live >> bit & 1 == 1);
        let mut values: Vec<u8> = additions.map(|(_, (_, value))| *value).collect();
        values.sort_unstable();
        values.dedup();
        values
    }
}
