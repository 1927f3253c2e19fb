//! A compressed trie that partitions the address space into the fewest prefixes that each have one value.

pub(crate) mod merge;
mod partition;
pub(crate) mod runs;
mod view;

use std::sync::Arc;

use self::view::TrieView;
use super::codec::{BinaryReader, BinaryWriter};

/// Exclusive upper bound on a map's values.
pub(crate) const VALUES_MAX: u32 = 1 << 24;

/// Number of leading address bits that index the root table.
const ROOT_BITS: u8 = 16;
/// Number of further address bits that each trie node consumes.
const NODE_BITS: u8 = 8;
/// Number of networks in a trie node.
const NODE_FANOUT: u32 = 1 << NODE_BITS;

/// Maps the leading 64 bits of an address to a value and to the length of the prefix that shares that value.
///
/// The prefixes partition the address space: they never overlap, and each is the largest aligned network with
/// a single value. The length is therefore the shortest correct ECS scope (RFC 7871 §7.2.1).
///
/// A lookup reads one root entry, then one node and one entry for each further 8 significant bits. An IPv4
/// lookup takes at most three loads and no search.
///
/// ```text
/// address  11001011 00000000 | 01110001 | …
///          root[16 bits] ----> node[8 bits] -> node …    each an entry: a value, or the next node
/// ```
///
/// Clones share memory, and different maps can share one trie: see [`merge`].
#[derive(Clone, derive_more::Debug)]
#[debug("PrefixMap({} nodes)", nodes.len())]
pub struct PrefixMap {
    root: Arc<[RootEntry]>,
    nodes: Arc<[TrieNode]>,
    entries: RunTable,
    /// Translates the values of a trie that other maps share. `None` if the trie holds this map's own values.
    view: Option<Arc<TrieView>>,
}

/// A root table entry: a leaf or a reference to a node. A leaf holds its value above the prefix length, which
/// is in the low 8 bits. A node reference has bit 7 set, which no length does, and the node index in the
/// other 31 bits.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RootEntry(u32);

impl RootEntry {
    fn new_leaf(value: u32, prefix_len: u8) -> RootEntry {
        RootEntry(value << 8 | u32::from(prefix_len))
    }

    /// Panics if `index` exceeds 31 bits.
    fn from_node_index(index: usize) -> RootEntry {
        let index = u32::try_from(index).ok().filter(|index| index >> 31 == 0);
        let index = index.expect("the prefix map has fewer than 2^31 nodes");
        RootEntry(index >> 7 << 8 | 0x80 | index & 0x7f)
    }

    /// Returns `None` for a leaf.
    #[inline]
    fn node_index(self) -> Option<usize> {
        (self.0 & 0x80 != 0).then_some((self.0 >> 8 << 7 | self.0 & 0x7f) as usize)
    }
}

/// A table of 256 networks of equal size. Adjacent networks with the same value form one run.
#[derive(Clone)]
struct TrieNode {
    /// Index of the entry of the node's first run. The entries of its other runs follow.
    first_run: u32,
    /// Index of the node's first child. Its other children follow.
    first_child: u32,
    /// Number of runs that start before each word of `run_starts`.
    runs_before: [u8; BITMAP_WORDS],
    /// Bit n is set if a run starts at network n, so bit 0 is always set. Each 64-bit word is stored as two
    /// halves, low half first, which saves four bytes of padding.
    run_starts: [[u32; 2]; BITMAP_WORDS],
}

/// Number of 64-bit words in a node's bitmap.
const BITMAP_WORDS: usize = 4;

/// The entries of all runs of all nodes. Each is a value or, if the top bit is set, the index of a child
/// within its node. Entries take two bytes each if all values are small enough.
#[derive(Clone)]
enum RunTable {
    Narrow(Arc<[u16]>),
    Wide(Arc<[u32]>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RunEntry {
    Value(u32),
    /// Index of a child within its node.
    Node(u32),
}

const NARROW_NODE_FLAG: u16 = 1 << 15;
const WIDE_NODE_FLAG: u32 = 1 << 31;

impl RunTable {
    #[inline]
    fn get_entry(&self, index: usize) -> RunEntry {
        match self {
            RunTable::Narrow(runs) if runs[index] & NARROW_NODE_FLAG == 0 => {
                RunEntry::Value(runs[index].into())
            }
            RunTable::Narrow(runs) => RunEntry::Node((runs[index] & !NARROW_NODE_FLAG).into()),
            RunTable::Wide(runs) if runs[index] & WIDE_NODE_FLAG == 0 => RunEntry::Value(runs[index]),
            RunTable::Wide(runs) => RunEntry::Node(runs[index] & !WIDE_NODE_FLAG),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            RunTable::Narrow(runs) => size_of_val(&**runs),
            RunTable::Wide(runs) => size_of_val(&**runs),
        }
    }
}

impl TrieNode {
    #[inline]
    fn bitmap_word(&self, index: usize) -> u64 {
        let [low, high] = self.run_starts[index];
        u64::from(high) << 32 | u64::from(low)
    }

    /// Returns the index within the node of the run that contains network `index`, and log2 of the size of
    /// the largest aligned block around `index` that fits in the run.
    #[inline]
    fn find_run(&self, index: u32) -> (u32, u32) {
        let word_index = (index / 64) as usize;
        let bit = index % 64;
        let word = self.bitmap_word(word_index);
        let up_to = word << (63 - bit);
        let run_index = u32::from(self.runs_before[word_index]) + up_to.count_ones() - 1;
        // A block of 2^k networks contains no network that differs from `index` in bit k or higher.
        let max_block = |outside: u32| (bit ^ outside).ilog2();
        if word & !1 == 0 {
            let even = self.bitmap_word(word_index & !1);
            let odd = self.bitmap_word(word_index | 1);
            return (run_index, if even & !1 == 0 && odd == 0 { 7 } else { 6 });
        }
        let run_start = bit.saturating_sub(up_to.leading_zeros());
        let following = word >> bit >> 1;
        let lower_limit = if run_start == 0 { 6 } else { max_block(run_start - 1) };
        let upper_limit = if following == 0 { 6 } else { max_block(bit + 1 + following.trailing_zeros()) };
        (run_index, lower_limit.min(upper_limit))
    }
}

/// One prefix of a [`PrefixMap`], with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MappedPrefix {
    /// The leading 64 bits of the first address.
    pub key: u64,
    pub prefix_len: u8,
    pub value: u32,
}

impl PrefixMap {
    /// Each `(start, value)` in `runs` applies up to the next start. Addresses are given as their leading 64
    /// bits, which for IPv4 is `u64::from(address) << 32`.
    ///
    /// The starts must be sorted, the first must be 0, and each must be aligned to `max_prefix_len`
    /// (16..=56), which limits the length of the prefixes. That limit is the client subnet length: 24 for
    /// IPv4, 56 for IPv6.
    pub(crate) fn new(runs: impl IntoIterator<Item = (u64, u32)>, max_prefix_len: u8) -> PrefixMap {
        let mut builder = PrefixMapBuilder::new(max_prefix_len);
        runs.into_iter().for_each(|(start, value)| builder.push(start, value));
        builder.finish()
    }

    pub fn new_zeroed() -> PrefixMap {
        PrefixMap::new([], 16)
    }

    /// Looks up an IPv4 address, and returns the value and length of the prefix that contains it.
    #[inline]
    pub(crate) fn get_v4(&self, address: u32) -> (u32, u8) {
        self.get(u64::from(address) << 32)
    }

    /// Looks up an IPv6 address, given as its upper 64 bits, and returns the value and length of the prefix
    /// that contains it.
    #[inline]
    pub(crate) fn get_v6(&self, upper: u64) -> (u32, u8) {
        self.get(upper)
    }

    /// Looks up an address, given as its leading 64 bits, and returns the value and length of the prefix that
    /// contains it.
    #[inline(always)]
    pub(crate) fn get(&self, key: u64) -> (u32, u8) {
        match &self.view {
            None => self.get_in_trie(key),
            Some(view) => view.get(self, key),
        }
    }

    /// Returns only the value for an address, given as its leading 64 bits.
    #[inline(always)]
    pub(crate) fn get_value(&self, key: u64) -> u32 {
        self.translate(self.get_in_trie(key).0)
    }

    /// Returns the map from addresses to the classes of its trie, which other maps may share.
    pub(crate) fn trie(&self) -> PrefixMap {
        PrefixMap { view: None, ..self.clone() }
    }

    pub(crate) fn has_same_trie(&self, other: &PrefixMap) -> bool {
        Arc::ptr_eq(&self.root, &other.root)
    }

    /// Converts a value of the trie to the value of this map.
    #[inline(always)]
    pub(crate) fn translate(&self, value: u32) -> u32 {
        self.view.as_ref().map_or(value, |view| view.values[value as usize])
    }

    #[inline(always)]
    fn get_in_trie(&self, key: u64) -> (u32, u8) {
        let entry = self.root[(key >> 48) as usize];
        let Some(mut node_index) = entry.node_index() else { return (entry.0 >> 8, entry.0 as u8) };
        let mut rest = key << ROOT_BITS;
        let mut consumed_bits = ROOT_BITS;
        loop {
            let node = &self.nodes[node_index];
            let index = (rest >> (64 - NODE_BITS)) as u32;
            let (run_index, block) = node.find_run(index);
            match self.entries.get_entry((node.first_run + run_index) as usize) {
                RunEntry::Value(value) => return (value, consumed_bits + NODE_BITS - block as u8),
                RunEntry::Node(child) => node_index = (node.first_child + child) as usize,
            }
            rest <<= NODE_BITS;
            consumed_bits += NODE_BITS;
        }
    }

    /// Reads the root table entry for an address, given as its leading 64 bits, into the CPU cache. Returns
    /// the argument for [`prefetch_node`](PrefixMap::prefetch_node).
    #[inline]
    pub(crate) fn prefetch_root(&self, key: u64) -> u32 {
        self.root[(key >> 48) as usize].0
    }

    /// Reads the trie node that `root_entry` points to into the CPU cache. The result only keeps the compiler
    /// from optimizing the reads away.
    #[inline]
    pub(crate) fn prefetch_node(&self, root_entry: u32) -> u32 {
        // Reading node 0 for a leaf avoids an unpredictable branch.
        let node = self.nodes.get(RootEntry(root_entry).node_index().unwrap_or(0));
        node.map_or(0, |node| node.first_run ^ node.run_starts[0][0] ^ node.run_starts[BITMAP_WORDS - 1][1])
    }

    /// Iterates over all prefixes in address order.
    pub(crate) fn prefixes(&self) -> impl Iterator<Item = MappedPrefix> {
        let mut next = Some(0);
        std::iter::from_fn(move || {
            let key: u64 = next?;
            let (value, prefix_len) = self.get(key);
            next = last_key_in_prefix(key, prefix_len).checked_add(1);
            Some(MappedPrefix { key, prefix_len, value })
        })
    }

    /// Serializes this prefix trie to `writer` in the binary format that [`decode`](PrefixMap::decode) reads.
    /// Omits the view of a shared trie, which [`merge::encode_maps`] includes.
    pub(crate) fn encode(&self, writer: &mut BinaryWriter) {
        self.root.iter().for_each(|entry| writer.write_u32(entry.0));
        writer.write_u32(self.nodes.len() as u32);
        for TrieNode { first_run, first_child, runs_before, run_starts } in self.nodes.iter() {
            writer.write_u32(*first_run);
            writer.write_u32(*first_child);
            writer.write_bytes(runs_before);
            run_starts.iter().flatten().for_each(|half| writer.write_u32(*half));
        }
        match &self.entries {
            RunTable::Narrow(runs) => {
                writer.write_u8(size_of::<u16>() as u8);
                writer.write_u32(runs.len() as u32);
                runs.iter().for_each(|run| writer.write_u16(*run));
            }
            RunTable::Wide(runs) => {
                writer.write_u8(size_of::<u32>() as u8);
                writer.write_u32(runs.len() as u32);
                runs.iter().for_each(|run| writer.write_u32(*run));
            }
        }
    }

    pub(crate) fn decode(reader: &mut BinaryReader<'_>) -> Option<PrefixMap> {
        /// Reads `count` items of `N` bytes each and converts them. Returns `None` if the input is truncated.
        fn read_table<const N: usize, T>(
            reader: &mut BinaryReader<'_>,
            count: usize,
            convert: impl Fn([u8; N]) -> T,
        ) -> Option<Arc<[T]>> {
            let (numbers, _) = reader.read_bytes(count.checked_mul(N)?)?.as_chunks();
            Some(numbers.iter().map(|bytes| convert(*bytes)).collect())
        }

        let root = read_table(reader, 1 << ROOT_BITS, |bytes| RootEntry(u32::from_le_bytes(bytes)))?;

        let count = reader.read_u32()?;
        let mut node = || {
            let first_run = reader.read_u32()?;
            let first_child = reader.read_u32()?;
            let runs_before = reader.read_array()?;
            let mut word = || Some([reader.read_u32()?, reader.read_u32()?]);
            Some(TrieNode {
                first_run,
                first_child,
                runs_before,
                run_starts: [word()?, word()?, word()?, word()?],
            })
        };
        let nodes = (0..count).map(|_| node()).collect::<Option<_>>()?;

        let width = usize::from(reader.read_u8()?);
        let count = reader.read_u32()? as usize;
        let entries = match width {
            2 => RunTable::Narrow(read_table(reader, count, u16::from_le_bytes)?),
            _ => RunTable::Wide(read_table(reader, count, u32::from_le_bytes)?),
        };
        Some(PrefixMap { root, nodes, entries, view: None })
    }

    /// Returns the heap memory, in bytes, that this map occupies. A shared trie counts in equal parts toward
    /// each of its maps.
    pub(crate) fn size_bytes(&self) -> usize {
        let trie_bytes = size_of_val(&*self.root) + size_of_val(&*self.nodes) + self.entries.size_bytes();
        self.view.as_ref().map_or(trie_bytes, |view| view.size_bytes(trie_bytes))
    }
}

/// Returns the last address of the prefix that starts at `key`. Both addresses are given as their leading 64
/// bits.
fn last_key_in_prefix(key: u64, prefix_len: u8) -> u64 {
    key | u64::MAX.checked_shr(u32::from(prefix_len)).unwrap_or(0)
}

/// Builds a map one prefix at a time, in address order.
pub(crate) struct PrefixMapBuilder {
    max_prefix_len: u8,
    /// The start and value of the run whose end is not yet known.
    open_run: Option<(u64, u32)>,
    root: Vec<RootEntry>,
    nodes: Vec<TrieNode>,
    runs: RunTableBuilder,
    /// The unfinished nodes that contain the next prefix, outermost first.
    open: Vec<PartialNode>,
    /// Empty nodes whose allocations can be reused.
    spare: Vec<PartialNode>,
}

/// The entries of a [`RunTable`]. They are in `narrow` until one does not fit, and then all are in `wide`.
#[derive(Default)]
struct RunTableBuilder {
    narrow: Vec<u16>,
    wide: Vec<u32>,
}

impl RunTableBuilder {
    fn len(&self) -> usize {
        self.narrow.len() + self.wide.len()
    }

    #[inline]
    fn push(&mut self, run: RunEntry) {
        let (number, narrow_flag, wide_flag) = match run {
            RunEntry::Value(value) => (value, 0, 0),
            RunEntry::Node(child) => (child, NARROW_NODE_FLAG, WIDE_NODE_FLAG),
        };
        if self.wide.is_empty() {
            if number < NARROW_NODE_FLAG.into() {
                return self.narrow.push(number as u16 | narrow_flag);
            }
            let widen =
                |run: u16| u32::from(run & !NARROW_NODE_FLAG) | u32::from(run & NARROW_NODE_FLAG) << 16;
            self.wide = std::mem::take(&mut self.narrow).into_iter().map(widen).collect();
        }
        self.wide.push(number | wide_flag);
    }

    fn finish(self) -> RunTable {
        if self.wide.is_empty() {
            RunTable::Narrow(self.narrow.into())
        } else {
            RunTable::Wide(self.wide.into())
        }
    }
}

/// A trie node that is not yet full.
#[derive(Default)]
struct PartialNode {
    run_starts: [u64; BITMAP_WORDS],
    runs: Vec<RunEntry>,
    /// The child nodes so far, all finished.
    nodes: Vec<TrieNode>,
    /// Number of its 256 networks that are filled.
    filled: usize,
}

impl PrefixMapBuilder {
    /// Creates an empty builder. See [`PrefixMap::new`] for `max_prefix_len`.
    pub(crate) fn new(max_prefix_len: u8) -> PrefixMapBuilder {
        assert!((16..=56).contains(&max_prefix_len), "unsupported maximum prefix length {max_prefix_len}");
        let root = Vec::with_capacity(1 << ROOT_BITS);
        PrefixMapBuilder {
            max_prefix_len,
            open_run: None,
            root,
            nodes: Vec::new(),
            runs: RunTableBuilder::default(),
            open: Vec::new(),
            spare: Vec::new(),
        }
    }

    /// Adds the next of the runs that [`PrefixMap::new`] describes.
    #[inline]
    pub(crate) fn push(&mut self, start: u64, value: u32) {
        assert!(value < VALUES_MAX, "prefix map value {value} is out of range");
        assert!(
            start << self.max_prefix_len == 0,
            "an address range in the prefix map is not aligned to the maximum prefix length"
        );
        match self.open_run {
            Some((_, previous)) if previous == value => return,
            Some((from, previous)) => self.add_run(from, start - 1, previous),
            None => assert_eq!(start, 0, "the first address range in the prefix map must start at 0"),
        }
        self.open_run = Some((start, value));
    }

    /// Maps the addresses `from..=last`, given as their leading 64 bits, to `value` by adding the largest
    /// possible aligned prefixes. These are maximal because adjacent ranges have different values.
    fn add_run(&mut self, mut from: u64, last: u64, value: u32) {
        loop {
            // The largest network that is aligned at `from` and does not extend past `last`.
            let size_max =
                if last - from == u64::MAX { 0 } else { 1 << 63 >> (last - from + 1).leading_zeros() };
            let prefix_len = 64 - (from | size_max).trailing_zeros() as u8;
            self.add_prefix(from, prefix_len, value);
            match last_key_in_prefix(from, prefix_len) {
                end if end == last => return,
                end => from = end + 1,
            }
        }
    }

    /// Prefixes come in address order. Finishes every trie node that this one fills up.
    fn add_prefix(&mut self, key: u64, prefix_len: u8, value: u32) {
        // Number of nodes above the prefix: the smallest depth whose networks are no wider than the prefix.
        let depth = prefix_len.saturating_sub(ROOT_BITS).div_ceil(NODE_BITS);
        while self.open.len() < usize::from(depth) {
            self.open.push(self.spare.pop().unwrap_or_default());
        }
        debug_assert_eq!(
            self.open.len(),
            usize::from(depth),
            "prefix {key:#x} was added to the prefix map out of order"
        );
        let count = 1 << (ROOT_BITS + NODE_BITS * depth - prefix_len);
        match self.open.last_mut() {
            Some(partial) => partial.fill_networks(RunEntry::Value(value), count),
            None => self.root.extend(std::iter::repeat_n(RootEntry::new_leaf(value, prefix_len), count)),
        }
        while let Some(full) = self.open.pop_if(|partial| partial.filled == NODE_FANOUT as usize) {
            self.close_node(full);
        }
    }

    /// Stores a full node, and links it as the next entry of its parent or of the root table.
    fn close_node(&mut self, mut full: PartialNode) {
        let to_index =
            |len: usize| u32::try_from(len).expect("the prefix map has fewer than 2^32 entries and nodes");
        let first_run = to_index(self.runs.len());
        let first_child = to_index(self.nodes.len());
        let mut sum = 0;
        let runs_before = full.run_starts.map(|word| {
            let runs_before = sum as u8; // At most 192 before the last word.
            sum += word.count_ones();
            runs_before
        });
        let run_starts = full.run_starts.map(|word| [word as u32, (word >> 32) as u32]);
        let node = TrieNode { first_run, first_child, runs_before, run_starts };
        full.runs.drain(..).for_each(|run| self.runs.push(run));
        self.nodes.append(&mut full.nodes);
        full.run_starts = [0; BITMAP_WORDS];
        full.filled = 0;
        self.spare.push(full);
        match self.open.last_mut() {
            Some(partial) => {
                partial.fill_networks(RunEntry::Node(to_index(partial.nodes.len())), 1);
                partial.nodes.push(node);
            }
            None => {
                self.root.push(RootEntry::from_node_index(self.nodes.len()));
                self.nodes.push(node);
            }
        }
    }

    /// Extends the last run to the end of the address space, and builds the map.
    pub(crate) fn finish(mut self) -> PrefixMap {
        let (from, value) = self.open_run.unwrap_or((0, 0));
        self.add_run(from, u64::MAX, value);
        assert!(
            self.open.is_empty() && self.root.len() == 1 << ROOT_BITS,
            "the ranges in the prefix map must cover the entire address space"
        );
        let entries = self.runs.finish();
        PrefixMap { root: self.root.into(), nodes: self.nodes.into(), entries, view: None }
    }
}

impl PartialNode {
    /// Assigns `run` to the next `count` networks. Adjacent equal values merge. Child nodes are always
    /// distinct.
    fn fill_networks(&mut self, run: RunEntry, count: usize) {
        if self.runs.last() != Some(&run) {
            self.run_starts[self.filled / 64] |= 1 << (self.filled % 64);
            self.runs.push(run);
        }
        self.filled += count;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topology::geo::codec::collect_bytes;

    /// Returns the value at `key` by linear search.
    fn scan_value(runs: &[(u64, u32)], key: u64) -> u32 {
        runs.iter().rev().find(|(start, _)| *start <= key).unwrap().1
    }

    /// Returns whether the prefix around `key` has a single value, by linear search.
    fn is_uniform(runs: &[(u64, u32)], key: u64, prefix_len: u8) -> bool {
        let first = key & u64::MAX.checked_shl(64 - u32::from(prefix_len)).unwrap_or(0);
        let last = last_key_in_prefix(first, prefix_len);
        let inside = runs.iter().filter(|(start, _)| (first..=last).contains(start));
        inside.map(|run| run.1).chain([scan_value(runs, first)]).all(|value| value == scan_value(runs, key))
    }

    /// Generates sorted runs that start at 0, both dense and sparse. There are few distinct values, so
    /// adjacent runs are often equal. The values may be small or large.
    pub(super) fn arb_runs(granularity: u8) -> impl Strategy<Value = Vec<(u64, u32)>> {
        let start = (any::<u64>(), 0..granularity).prop_map(move |(key, shift)| {
            // Clear some leading bits so that starts also cluster at the low end of the space.
            (key >> (64 - granularity) >> shift) << (64 - granularity)
        });
        let unit = prop_oneof![Just(1), Just(20_000), Just(VALUES_MAX / 3)];
        (prop::collection::btree_map(start, 0..3u32, 0..60), unit).prop_map(|(mut starts, unit)| {
            starts.entry(0).or_insert(0);
            starts.into_iter().map(|(start, value)| (start, value * unit)).collect()
        })
    }

    proptest! {
        // A lookup agrees with a linear search. Its prefix has a single value, and the next wider prefix does
        // not.
        #[test]
        fn lookup_matches_linear_search_and_returns_shortest_uniform_prefix(
            (granularity, runs) in (16..=56u8).prop_flat_map(|granularity| (Just(granularity), arb_runs(granularity))),
            keys in prop::collection::vec(any::<u64>(), 20),
        ) {
            let map = PrefixMap::new(runs.iter().copied(), granularity);
            let near = runs.iter().flat_map(|run| [run.0, run.0.wrapping_sub(1)]);
            for key in near.chain(keys) {
                let (value, prefix_len) = map.get(key);
                prop_assert_eq!(value, scan_value(&runs, key));
                prop_assert!(prefix_len <= granularity && is_uniform(&runs, key, prefix_len), "prefix too long or not uniform: {:#x}/{}", key, prefix_len);
                prop_assert!(prefix_len == 0 || !is_uniform(&runs, key, prefix_len - 1), "not the shortest uniform prefix: {:#x}/{}", key, prefix_len);
            }
            let mut merged_runs = runs.clone();
            merged_runs.dedup_by_key(|run| run.1);
            prop_assert_eq!(map.runs().collect::<Vec<_>>(), merged_runs);
            let bytes = collect_bytes(|sink| BinaryWriter::stream(sink, |writer| map.encode(writer)));
            let decoded = PrefixMap::decode(&mut BinaryReader(&bytes)).unwrap();
            prop_assert!(decoded.prefixes().eq(map.prefixes()));
        }

        // The prefixes cover the whole address space without gaps or overlaps.
        #[test]
        fn prefixes_partition_the_address_space(runs in arb_runs(24)) {
            let map = PrefixMap::new(runs.iter().copied(), 24);
            let mut next = Some(0);
            let mut count = 0;
            for prefix in map.prefixes() {
                prop_assert_eq!(Some(prefix.key), next);
                prop_assert_eq!((prefix.value, prefix.prefix_len), map.get(last_key_in_prefix(prefix.key, prefix.prefix_len)));
                next = last_key_in_prefix(prefix.key, prefix.prefix_len).checked_add(1);
                count += 1;
            }
            prop_assert_eq!(next, None);
            prop_assert_eq!(count, map.count_prefixes());
        }
    }

    #[test]
    fn root_entry_distinguishes_leaves_from_nodes() {
        for number in [0, 127, 128, 0x1234_5678, (1 << 31) - 1] {
            assert_eq!(RootEntry::from_node_index(number).node_index(), Some(number));
        }
        assert_eq!(RootEntry::new_leaf(VALUES_MAX - 1, 56).node_index(), None);
    }

    #[test]
    fn uniform_map_has_one_prefix() {
        let map = PrefixMap::new([(0, 7), (1 << 40, 7)], 24);
        assert_eq!((map.get_v4(0), map.get_v4(u32::MAX)), ((7, 0), (7, 0)));
        assert_eq!(map.count_prefixes(), 1);
    }

    #[test]
    fn distinct_slash_24_creates_a_sibling_prefix_of_every_length() {
        // Only 203.0.113.0/24 differs. Apart from it, there is one prefix of each length from 1 to 24.
        let start = u64::from(u32::from_be_bytes([203, 0, 113, 0])) << 32;
        let map = PrefixMap::new([(0, 1), (start, 2), (start + (1 << 40), 1)], 24);
        assert_eq!(map.get_v4(u32::from_be_bytes([203, 0, 113, 9])), (2, 24));
        assert_eq!(map.get_v4(u32::from_be_bytes([203, 0, 112, 9])), (1, 24));
        assert_eq!(map.get_v4(u32::from_be_bytes([8, 8, 8, 8])), (1, 1));
        assert_eq!(map.count_prefixes(), 25);
    }

    #[test]
    fn ipv6_prefixes_resolve_down_to_slash_56() {
        let upper = 0x2001_0db8_0000_1200;
        let map = PrefixMap::new([(0, 1), (upper, 2), (upper + 0x100, 1)], 56);
        assert_eq!(map.get_v6(upper + 0xff), (2, 56));
        assert_eq!(map.get_v6(upper - 1), (1, 55));
        assert_eq!(map.get_v6(u64::MAX), (1, 1));
    }
}
