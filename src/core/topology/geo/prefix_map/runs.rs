//! The runs of prefix maps. Iterating over them is much faster than looking up one prefix after another.
//!
//! A *run* consists of consecutive addresses with the same value. It is given by the leading 64 bits of its
//! first address, and ends where the next run starts.

use super::{BITMAP_WORDS, NODE_BITS, PrefixMap, ROOT_BITS, RunEntry, TrieNode, last_key_in_prefix};

impl PrefixMap {
    /// Iterates over the start and value of all runs. Adjacent runs have different values.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (u64, u32)> {
        RunIter { map: self, next_root_key: Some(0), path: Vec::new(), previous: None }
    }

    /// Reads the whole trie.
    pub fn count_prefixes(&self) -> usize {
        let mut count = 0;
        let mut first = 0;
        for (next, _) in self.runs().skip(1) {
            count += count_run_prefixes(first, next - 1);
            first = next;
        }
        count + count_run_prefixes(first, u64::MAX)
    }
}

/// Splits the run in the middle of the smallest network that contains it. Each part needs one prefix per bit of its
/// size, unless both halves are full.
fn count_run_prefixes(first: u64, last: u64) -> usize {
    let half_mask = u64::MAX >> 1 >> (first ^ last).leading_zeros();
    let left = (!first & half_mask) + 1;
    let right = (last & half_mask) + 1;
    (left.count_ones() + right.count_ones()) as usize - usize::from(left & right > half_mask)
}

/// The runs of a map whose trie has not been built.
#[derive(Debug, Default)]
pub(crate) struct RunList {
    starts: Vec<u64>,
    values: Vec<u32>,
}

impl RunList {
    /// Adds the next of the runs that [`PrefixMap::new`] describes.
    #[inline]
    pub(crate) fn push(&mut self, start: u64, value: u32) {
        if self.values.last() != Some(&value) {
            self.starts.push(start);
            self.values.push(value);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.starts.iter().copied().zip(self.values.iter().copied())
    }

    pub(crate) fn value_at(&self, key: u64) -> u32 {
        self.values[self.starts.partition_point(|start| *start <= key) - 1]
    }
}

/// Returns the prefix length that [`PrefixMap::get`] has for `key`, given the inclusive bounds of its run.
#[inline]
pub(crate) fn prefix_len_in_run(key: u64, (first, last): (u64, u64)) -> u8 {
    let len_without = |outside: u64| (key ^ outside).leading_zeros() as u8 + 1;
    first.checked_sub(1).map_or(0, len_without).max(last.checked_add(1).map_or(0, len_without))
}

/// Splits the address space wherever the value of either map changes. Yields the first and last address of each
/// part, and both values.
pub(crate) fn overlay_runs<'m>(
    a: &'m PrefixMap,
    b: &'m PrefixMap,
) -> impl Iterator<Item = (u64, u64, [u32; 2])> {
    let mut runs = [a, b].map(PrefixMap::runs);
    let mut following = runs.each_mut().map(Iterator::next);
    let mut next_start = Some(0);
    let mut values = [0; 2];
    std::iter::from_fn(move || {
        let start = next_start?;
        let mut last = u64::MAX;
        for side in 0..2 {
            if let Some((_, value)) = following[side].filter(|run| run.0 == start) {
                values[side] = value;
                following[side] = runs[side].next();
            }
            last = following[side].map_or(last, |run| last.min(run.0 - 1));
        }
        next_start = last.checked_add(1);
        Some((start, last, values))
    })
}

struct RunIter<'m> {
    map: &'m PrefixMap,
    next_root_key: Option<u64>,
    /// The nodes that contain the next entry, outermost first.
    path: Vec<NodeCursor<'m>>,
    previous: Option<u32>,
}

/// The position of the next entry in a node.
struct NodeCursor<'m> {
    node: &'m TrieNode,
    /// The node's first address.
    key: u64,
    entry: usize,
    word_index: usize,
    /// The bits of that word of the bitmap whose entries have not been visited.
    word: u64,
}

impl RunIter<'_> {
    #[inline]
    fn enter_node(&mut self, index: usize, key: u64) {
        let node = &self.map.nodes[index];
        let entry = node.first_run as usize;
        self.path.push(NodeCursor { node, key, entry, word_index: 0, word: node.bitmap_word(0) });
    }

    /// Returns the first address and the value of the trie's next entry that is not a node.
    #[inline(always)]
    fn next_leaf(&mut self) -> Option<(u64, u32)> {
        loop {
            let host_bits = 64 - usize::from(ROOT_BITS) - usize::from(NODE_BITS) * self.path.len();
            let Some(cursor) = self.path.last_mut() else {
                let key = self.next_root_key?;
                let entry = self.map.root[(key >> host_bits) as usize];
                let prefix_len = entry.node_index().map_or(entry.0 as u8, |_| ROOT_BITS);
                self.next_root_key = last_key_in_prefix(key, prefix_len).checked_add(1);
                let Some(index) = entry.node_index() else { return Some((key, entry.0 >> 8)) };
                self.enter_node(index, key);
                continue;
            };

            if cursor.word == 0 {
                cursor.word_index += 1;
                match cursor.word_index {
                    BITMAP_WORDS => drop(self.path.pop()),
                    index => cursor.word = cursor.node.bitmap_word(index),
                }
                continue;
            }

            let network = cursor.word_index as u64 * 64 + u64::from(cursor.word.trailing_zeros());
            let key = cursor.key | network << host_bits;
            let entry = self.map.entries.get_entry(cursor.entry);
            cursor.word &= cursor.word - 1;
            cursor.entry += 1;

            match entry {
                RunEntry::Value(value) => return Some((key, value)),
                RunEntry::Node(child) => {
                    let index = cursor.node.first_child + child;
                    self.enter_node(index as usize, key);
                }
            }
        }
    }
}

impl Iterator for RunIter<'_> {
    type Item = (u64, u32);

    #[inline(always)]
    fn next(&mut self) -> Option<(u64, u32)> {
        loop {
            let (key, value) = self.next_leaf()?;
            let value = self.map.translate(value);
            if self.previous.replace(value) != Some(value) {
                return Some((key, value));
            }
        }
    }
}
