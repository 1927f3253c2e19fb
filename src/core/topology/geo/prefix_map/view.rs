//! One map's view of a trie that several maps share.
//!
//! A shared trie maps each address to a *class*: a set of addresses on which every map has a single value. A
//! table translates the class to the map's value. The trie's own prefixes would be longer than the map's,
//! because they also end where only other maps change. A view therefore has one bit per entry of the trie,
//! which marks a *boundary*:
//!
//! - the first entry of a node,
//! - an entry whose value differs from that of the previous entry,
//! - an entry whose child node has several values, and the entry after it.
//!
//! The nearest boundaries on both sides of an address limit its prefix. If they are the ends of the node, the
//! search continues in the parent.

use std::sync::Arc;

use super::{BITMAP_WORDS, NODE_BITS, NODE_FANOUT, PrefixMap, ROOT_BITS, RunEntry, TrieNode, VALUES_MAX};

/// Stands for the value of a node that has several.
const MIXED: u32 = VALUES_MAX;
/// The most nodes on the path to a /56.
const DEPTH_MAX: usize = 5;
/// The prefix length of the 64 root entries whose boundaries share a word.
const ROOT_WORD_BITS: u8 = ROOT_BITS - 6;

/// What the views of one trie have in common.
pub(super) struct SharedTrie {
    /// For each entry, the number of its first network within its node, followed by a final 0.
    entry_starts: Box<[u8]>,
    /// Number of maps that the trie was built for.
    pub(super) map_count: usize,
}

impl SharedTrie {
    pub(super) fn new(trie: &PrefixMap, map_count: usize) -> SharedTrie {
        let mut entry_starts = vec![0; entry_count(trie) + 1].into_boxed_slice();
        for node in trie.nodes.iter() {
            let mut entry = node.first_run as usize;
            for word_index in 0..BITMAP_WORDS {
                let mut word = node.bitmap_word(word_index);
                while word != 0 {
                    entry_starts[entry] = (word_index * 64) as u8 + word.trailing_zeros() as u8;
                    entry += 1;
                    word &= word - 1;
                }
            }
        }
        SharedTrie { entry_starts, map_count }
    }
}

pub(super) struct TrieView {
    pub(super) shared: Arc<SharedTrie>,
    /// The map's value for each class.
    pub(super) values: Box<[u32]>,
    /// The boundaries among the entries of nodes, followed by a final one.
    boundaries: Box<[u64]>,
    /// The boundaries among the entries of the root table.
    root_boundaries: Box<[u64]>,
    /// For each word of `root_boundaries` whose entries have a single value, the length of their prefix.
    root_word_lens: Box<[u8]>,
}

impl TrieView {
    pub(super) fn new(trie: &PrefixMap, shared: Arc<SharedTrie>, values: Box<[u32]>) -> TrieView {
        let end = shared.entry_starts.len() - 1;
        let mut boundaries = vec![0_u64; end / 64 + 1].into_boxed_slice();
        boundaries[end / 64] = 1 << (end % 64);

        // Children precede their parents.
        let mut node_values: Vec<u32> = Vec::with_capacity(trie.nodes.len());
        for node in trie.nodes.iter() {
            let mut previous = MIXED;
            let mut boundary_count = 0;
            for entry in node.first_run as usize..entries_end(node) {
                let value = match trie.entries.get_entry(entry) {
                    RunEntry::Value(class) => values[class as usize],
                    RunEntry::Node(child) => node_values[(node.first_child + child) as usize],
                };
                let is_boundary = u64::from(value != previous || value == MIXED);
                boundaries[entry / 64] |= is_boundary << (entry % 64);
                previous = value;
                boundary_count += is_boundary;
            }
            node_values.push(if boundary_count == 1 { previous } else { MIXED });
        }

        let mut root_boundaries = vec![0_u64; 1 << ROOT_WORD_BITS].into_boxed_slice();
        let mut previous = MIXED;
        let mut index = 0;
        while let Some(entry) = trie.root.get(index) {
            let (value, prefix_len) = match entry.node_index() {
                Some(node) => (node_values[node], ROOT_BITS),
                None => (values[(entry.0 >> 8) as usize], entry.0 as u8),
            };
            root_boundaries[index / 64] |= u64::from(value != previous || value == MIXED) << (index % 64);
            previous = value;
            index += 1 << (ROOT_BITS - prefix_len);
        }

        let mut root_word_lens = vec![0; root_boundaries.len()].into_boxed_slice();
        fill_word_lens(&root_boundaries, &mut root_word_lens, 0);
        TrieView { shared, values, boundaries, root_boundaries, root_word_lens }
    }

    /// Returns the same as a lookup in a trie of the map's own. Not inlined, so that such lookups stay small.
    #[inline(never)]
    pub(super) fn get(&self, trie: &PrefixMap, key: u64) -> (u32, u8) {
        let root_entry = trie.root[(key >> 48) as usize];
        let Some(mut node_index) = root_entry.node_index() else {
            return (self.values[(root_entry.0 >> 8) as usize], self.root_prefix_len(key));
        };
        let network_at = |depth: usize| u32::from((key >> (40 - 8 * depth)) as u8);
        let mut path = [0; DEPTH_MAX];
        let mut depth = 0;
        let value = loop {
            let node = &trie.nodes[node_index];
            path[depth] = node.first_run + node.find_run(network_at(depth)).0;
            match trie.entries.get_entry(path[depth] as usize) {
                RunEntry::Value(class) => break self.values[class as usize],
                RunEntry::Node(child) => node_index = (node.first_child + child) as usize,
            }
            depth += 1;
        };
        loop {
            let block_bits = self.block_bits(path[depth] as usize, network_at(depth));
            if block_bits < NODE_BITS {
                return (value, ROOT_BITS + NODE_BITS * (depth as u8 + 1) - block_bits);
            }
            if depth == 0 {
                return (value, self.root_prefix_len(key));
            }
            depth -= 1;
        }
    }

    /// Returns log2 of the size of the largest aligned block without a boundary around a node's `network`,
    /// which belongs to `entry`.
    #[inline(always)]
    fn block_bits(&self, entry: usize, network: u32) -> u8 {
        let mut before = entry;
        let mut after = entry + 1;
        let mut word = self.boundaries[before / 64] << (63 - before % 64);
        while word == 0 {
            before = (before & !63) - 1;
            word = self.boundaries[before / 64];
        }
        before -= word.leading_zeros() as usize;
        word = self.boundaries[after / 64] >> (after % 64);
        while word == 0 {
            after = (after | 63) + 1;
            word = self.boundaries[after / 64];
        }
        after += word.trailing_zeros() as usize;
        // The networks next to the block. The start of a node gives -1, and that of the next node gives 256.
        let starts = &self.shared.entry_starts;
        let below = u32::from(starts[before]).wrapping_sub(1);
        let above = (u32::from(starts[after]).wrapping_sub(1) % NODE_FANOUT) + 1;
        ((network ^ below).min(network ^ above) | 1).ilog2() as u8
    }

    /// Returns the prefix length for an address whose root entry has a single value.
    #[inline(always)]
    fn root_prefix_len(&self, key: u64) -> u8 {
        let word_index = (key >> (64 - ROOT_WORD_BITS)) as usize;
        let bit = (key >> 48) as u32 % 64;
        let word = self.root_boundaries[word_index] | 1;
        if word == 1 {
            return self.root_word_lens[word_index];
        }
        let below = (bit - (word << (63 - bit)).leading_zeros()).wrapping_sub(1);
        let above = (bit + 1 + (word >> bit >> 1).trailing_zeros()).min(64);
        ROOT_BITS - ((bit ^ below).min(bit ^ above) | 1).ilog2() as u8
    }

    /// Returns the view's heap memory plus its part of the trie, which has `trie_bytes`.
    pub(super) fn size_bytes(&self, trie_bytes: usize) -> usize {
        (trie_bytes + self.shared.entry_starts.len()) / self.shared.map_count
            + size_of_val(&*self.values)
            + size_of_val(&*self.boundaries)
            + size_of_val(&*self.root_boundaries)
            + self.root_word_lens.len()
    }
}

/// Fills in [`TrieView::root_word_lens`] for the `words` of one prefix of `prefix_len` bits.
fn fill_word_lens(words: &[u64], lens: &mut [u8], prefix_len: u8) {
    if words.len() == 1 || words[0] >> 1 == 0 && words[1..].iter().all(|word| *word == 0) {
        return lens.fill(prefix_len);
    }
    let half = words.len() / 2;
    fill_word_lens(&words[..half], &mut lens[..half], prefix_len + 1);
    fill_word_lens(&words[half..], &mut lens[half..], prefix_len + 1);
}

/// Returns the index after a node's last entry.
fn entries_end(node: &TrieNode) -> usize {
    (node.first_run + node.find_run(NODE_FANOUT - 1).0 + 1) as usize
}

fn entry_count(trie: &PrefixMap) -> usize {
    trie.nodes.iter().map(entries_end).max().unwrap_or(0)
}
