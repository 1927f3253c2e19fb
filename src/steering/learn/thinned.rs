//! A set in bounded memory whose content does not depend on the order in which its items came.

/// An item of a [`Thinned`] set.
pub(super) trait Item: Copy + Ord {
    /// Whether this item makes `greater` redundant.
    fn covers(&self, greater: &Self) -> bool;

    /// The number whose hash decides whether the item stays. Items with one lot stay or go together.
    fn lot(&self) -> u64;
}

/// Items, each once. Where they are too many, half of them go by a hash of their lot, as often as needed.
#[derive(Debug)]
pub(super) struct Thinned<T> {
    items: Vec<T>,
    /// How many items at the front are sorted.
    sorted: usize,
    halvings: u32,
    items_max: usize,
    lots_max: usize,
}

impl<T: Item> Thinned<T> {
    pub(super) fn new(items_max: usize, lots_max: usize) -> Thinned<T> {
        Thinned { items: Vec::new(), sorted: 0, halvings: 0, items_max, lots_max }
    }

    pub(super) fn add(&mut self, item: T) {
        if is_kept(item.lot(), self.halvings) {
            self.items.push(item);
            if self.items.len() - self.sorted > self.items_max / 4 {
                self.settle();
            }
        }
    }

    /// The items in ascending order, and of how many lots one was kept.
    pub(super) fn settled(mut self) -> (Vec<T>, u64) {
        self.settle();
        self.items.shrink_to_fit();
        (self.items, 1 << self.halvings)
    }

    fn settle(&mut self) {
        self.items.sort_unstable();
        self.items.dedup_by(|greater, less| less.covers(greater));
        let lots = |items: &[T]| items.chunk_by(|a, b| a.lot() == b.lot()).count();
        while self.items.len() > self.items_max || lots(&self.items) > self.lots_max {
            self.halvings += 1;
            let halvings = self.halvings;
            self.items.retain(|item| is_kept(item.lot(), halvings));
        }
        self.sorted = self.items.len();
    }
}

fn is_kept(lot: u64, halvings: u32) -> bool {
    mixed(lot).trailing_zeros() >= halvings
}

/// The output function of SplitMix64: fixed, so that the same logs give the same table.
pub(super) fn mixed(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
