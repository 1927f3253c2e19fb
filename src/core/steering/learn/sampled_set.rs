//! A bounded set that downsamples by hash, so that its contents do not depend on insertion order.

use crate::base::hash::splitmix64;

/// An item of a [`SampledSet`] set.
pub(super) trait SampledItem: Copy + Ord {
    /// Returns whether `greater`, which sorts after this item, is redundant, such as a slower RTT for the
    /// same network and cluster.
    fn supersedes(&self, greater: &Self) -> bool;

    /// Returns the key whose hash decides whether the item is retained. Items with the same key are retained
    /// or dropped together.
    fn sampling_key(&self) -> u64;
}

/// A set of distinct items. Whenever it exceeds a limit, half of the sampling keys are dropped by hash.
#[derive(Debug)]
pub(super) struct SampledSet<T> {
    items: Vec<T>,
    /// The number of sorted items at the front.
    sorted_len: usize,
    halvings: u32,
    max_items: usize,
    max_keys: usize,
}

impl<T: SampledItem> SampledSet<T> {
    /// Retains at most `max_items` items with at most `max_keys` distinct sampling keys.
    pub(super) fn new(max_items: usize, max_keys: usize) -> SampledSet<T> {
        SampledSet { items: Vec::new(), sorted_len: 0, halvings: 0, max_items, max_keys }
    }

    /// Adds `item`, unless downsampling has already discarded its sampling key. May downsample further.
    pub(super) fn insert(&mut self, item: T) {
        if is_sampled(item.sampling_key(), self.halvings) {
            self.items.push(item);
            if self.items.len() - self.sorted_len > self.max_items / 4 {
                self.compact();
            }
        }
    }

    /// Returns the retained items in ascending order, and `n`, where one in `n` sampling keys was retained.
    pub(super) fn finish(mut self) -> (Vec<T>, u64) {
        self.compact();
        self.items.shrink_to_fit();
        (self.items, 1 << self.halvings)
    }

    /// Sorts the items, drops redundant ones, and then halves the sampling keys until the set fits its
    /// limits.
    fn compact(&mut self) {
        self.items.sort_unstable();
        self.items.dedup_by(|greater, less| less.supersedes(greater));
        let count_keys = |items: &[T]| items.chunk_by(|a, b| a.sampling_key() == b.sampling_key()).count();
        while self.items.len() > self.max_items || count_keys(&self.items) > self.max_keys {
            self.halvings += 1;
            let halvings = self.halvings;
            self.items.retain(|item| is_sampled(item.sampling_key(), halvings));
        }
        self.sorted_len = self.items.len();
    }
}

/// The hash is fixed, so that the same logs always give the same learned RTT table.
fn is_sampled(key: u64, halvings: u32) -> bool {
    splitmix64(key).trailing_zeros() >= halvings
}
