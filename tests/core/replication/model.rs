//! The specification that simulated servers are checked against. It knows no dots, clocks or deltas: a server must serve exactly those
//! additions that have reached it, minus those that were seen by a deletion that has reached it.

/// The most additions of a run.
pub(super) const ADDITIONS_MAX: usize = 128;

/// The additions and deletions that have reached a server, a disk or a message: a bit for each addition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Knowledge {
    pub(super) added: u128,
    pub(super) deleted: u128,
}

impl Knowledge {
    pub(super) fn merge(&mut self, other: Knowledge) {
        self.added |= other.added;
        self.deleted |= other.deleted;
    }

    pub(super) fn includes(self, other: Knowledge) -> bool {
        other.added & !self.added == 0 && other.deleted & !self.deleted == 0
    }

    pub(super) fn live(self) -> u128 {
        self.added & !self.deleted
    }
}

/// The name and value of each addition so far.
#[derive(Default)]
pub(super) struct Additions(Vec<(u8, u8)>);

impl Additions {
    /// Registers an addition, and returns its bit.
    pub(super) fn add(&mut self, name: u8, value: u8) -> u128 {
        assert!(self.0.len() < ADDITIONS_MAX);
        self.0.push((name, value));
        1 << (self.0.len() - 1)
    }

    /// The additions at a name: of one value, or of all.
    pub(super) fn matching(&self, name: u8, value: Option<u8>) -> u128 {
        let matches =
            |(_, (at, of)): &(usize, &(u8, u8))| *at == name && value.is_none_or(|value| value == *of);
        self.0.iter().enumerate().filter(matches).map(|(bit, _)| 1 << bit).sum()
    }

    /// The values that a server with this knowledge has at a name, in ascending order.
    pub(super) fn values(&self, knowledge: Knowledge, name: u8) -> Vec<u8> {
        let live = knowledge.live();
        let additions =
            self.0.iter().enumerate().filter(|(bit, (at, _))| *at == name && live >> bit & 1 == 1);
        let mut values: Vec<u8> = additions.map(|(_, (_, value))| *value).collect();
        values.sort_unstable();
        values.dedup();
        values
    }
}
