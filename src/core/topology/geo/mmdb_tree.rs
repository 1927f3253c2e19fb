//! Walks the search tree of a MaxMind DB file in address order.
//!
//! Each node has two records, one for each value of the next address bit. A record is another node, no data,
//! or an offset into the data section (MaxMind DB File Format Specification 2.0, "Binary Search Tree
//! Section"). Reading the 15 million networks of a real file through the maxminddb crate takes several times
//! as long.

use std::net::IpAddr;

use super::subnet_locations::enclosing_subnet;

/// Bytes between the tree and the data section. Offsets in records include them.
const SEPARATOR_BYTES: u32 = 16;
/// Maximum number of leaves that a walk may visit per node. A proper tree has at most one more leaf than it
/// has nodes. A tree with shared nodes has more, and a malicious one can have any number.
const LEAVES_PER_NODE: u64 = 4;
/// Depth of the IPv4 subtree in a dual-stack tree: it is below this many zero bits.
const IPV4_DEPTH: u32 = 96;
/// Number of address bits in a key.
const KEY_BITS: u32 = 64;

/// The binary search tree of an .mmdb file.
#[derive(Clone, Copy, Debug)]
pub(super) struct SearchTree<'a> {
    nodes: &'a [u8],
    node_count: u32,
    /// Record size in bits: 24, 28 or 32.
    record_bits: u16,
    /// Whether this is an IPv6 tree, which also contains IPv4.
    is_ipv6: bool,
    /// Number of bytes after the tree. The data section is shorter, so every valid offset is below this.
    data_len: u32,
}

/// Why a search tree is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SearchTreeError {
    /// The tree extends beyond the end of the file.
    Truncated,
    /// A record points beyond the data section.
    InvalidOffset,
    /// A path is longer than an address.
    TooDeep,
    /// The tree has more networks than its size allows.
    TooManyNetworks,
}

impl std::fmt::Display for SearchTreeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            SearchTreeError::Truncated => "the search tree extends past the end of the file",
            SearchTreeError::InvalidOffset => "the search tree points outside the data section",
            SearchTreeError::TooDeep => "the search tree has more levels than an IP address has bits",
            SearchTreeError::TooManyNetworks => "the search tree contains too many networks for its size",
        })
    }
}

/// What the tree holds for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TreeLeaf {
    /// No record.
    Empty,
    /// A record at this offset of the data section.
    Record(u32),
    /// Several leaves within one /64, as an index into [`TreeWalk::split_units`].
    Split(u32),
}

/// The result of walking all addresses of one family. Keys are the leading 64 bits of an address. IPv4 keys
/// end in 32 zero bits.
#[derive(Debug, Default)]
pub(super) struct TreeWalk {
    /// Leaves by first key. Each applies up to the key of the next.
    pub(super) runs: Vec<(u64, TreeLeaf)>,
    /// The parts of each split /64, in address order: leaf and address count.
    pub(super) split_units: Vec<Vec<(TreeLeaf, u128)>>,
    /// The offset of each distinct record, with the first address that resolves to it.
    pub(super) records: Vec<(u32, IpAddr)>,
    /// Number of networks that have a record.
    pub(super) network_count: u64,
}

impl TreeWalk {
    /// Creates the result of walking an .mmdb search tree in which no address has a data record.
    pub(super) fn new_empty() -> TreeWalk {
        TreeWalk { runs: vec![(0, TreeLeaf::Empty)], ..TreeWalk::default() }
    }
}

impl<'a> SearchTree<'a> {
    /// Wraps the search tree of `node_count` nodes at the start of the .mmdb `file`. Each node has two
    /// records of `record_bits` bits. Fails if the file is too short.
    pub(super) fn new(
        file: &'a [u8],
        node_count: u32,
        record_bits: u16,
        is_ipv6: bool,
    ) -> Result<SearchTree<'a>, SearchTreeError> {
        let tree_len = usize::try_from(u64::from(node_count) * u64::from(record_bits) / 4).ok();
        let (nodes, rest) = tree_len
            .and_then(|tree_len| file.split_at_checked(tree_len))
            .ok_or(SearchTreeError::Truncated)?;
        let data_len = u32::try_from(rest.len()).unwrap_or(u32::MAX);
        Ok(SearchTree { nodes, node_count, record_bits, is_ipv6, data_len })
    }

    /// Walks the IPv4 part of an .mmdb search tree, and returns its address ranges with the data record, if
    /// any, that each points to.
    pub(super) fn walk_v4(&self) -> Result<TreeWalk, SearchTreeError> {
        let mut walker = TreeWalker::new(self, None);
        match (self.is_ipv6, self.find_ipv4_root()) {
            (false, _) => walker.walk_subtree(PendingSubtree { record: 0, key: 0, depth: 0 }, 32)?,
            (true, Some(node)) => {
                walker.walk_subtree(PendingSubtree { record: node, key: 0, depth: 0 }, 32)?
            }
            // An IPv6 network that contains ::/96 does not apply to IPv4.
            (true, None) => walker.push_run(0, TreeLeaf::Empty),
        }
        Ok(walker.result)
    }

    /// Walks the IPv6 part of an .mmdb search tree, and returns its address ranges with the data record, if
    /// any, that each points to. Skips the IPv4 subtree wherever it is attached: at ::/96, and often also at
    /// ::ffff:0:0/96, 2001::/32 and 2002::/16.
    pub(super) fn walk_v6(&self) -> Result<TreeWalk, SearchTreeError> {
        let mut walker = TreeWalker::new(self, self.find_ipv4_root());
        match self.is_ipv6 {
            true => walker.walk_subtree(PendingSubtree { record: 0, key: 0, depth: 0 }, 128)?,
            false => walker.push_run(0, TreeLeaf::Empty),
        }
        Ok(walker.result)
    }

    /// Walks only the part of an .mmdb search tree for the network that contains `address`, or for its whole
    /// /24 or /56 if that network is smaller. Returns the address ranges with their data records; all other
    /// addresses have no data.
    pub(super) fn walk_subnet(&self, address: IpAddr) -> Result<TreeWalk, SearchTreeError> {
        let (root, skipped_node, address_bits, address_key) = match address {
            IpAddr::V4(v4) => {
                let root = if self.is_ipv6 { self.find_ipv4_root() } else { Some(0) };
                (root, None, 32, u64::from(u32::from(v4)) << 32)
            }
            IpAddr::V6(v6) => {
                (self.is_ipv6.then_some(0), self.find_ipv4_root(), 128, (u128::from(v6) >> KEY_BITS) as u64)
            }
        };
        let Some(root) = root else { return Ok(TreeWalk::new_empty()) };
        let mut subtree = PendingSubtree { record: root, key: 0, depth: 0 };
        while let Some(children) =
            self.children(subtree.record).filter(|_| Some(subtree.record) != skipped_node)
            && subtree.depth < u32::from(enclosing_subnet(address).prefix_len())
        {
            let bit = 1 << (KEY_BITS - 1 - subtree.depth);
            let (record, key) = if address_key & bit == 0 { (children[0], 0) } else { (children[1], bit) };
            subtree = PendingSubtree { record, key: subtree.key | key, depth: subtree.depth + 1 };
        }
        let mut walker = TreeWalker::new(self, skipped_node);
        if subtree.key > 0 {
            walker.push_run(0, TreeLeaf::Empty);
        }
        walker.walk_subtree(subtree, address_bits)?;
        let end = u64::MAX.checked_shr(subtree.depth).unwrap_or(0).checked_add(subtree.key);
        end.and_then(|last| last.checked_add(1))
            .into_iter()
            .for_each(|next| walker.push_run(next, TreeLeaf::Empty));
        Ok(walker.result)
    }

    /// Returns the node at ::/96, where an IPv6 .mmdb search tree keeps the IPv4 addresses. Returns `None` if
    /// there is no such node or the tree is IPv4-only.
    fn find_ipv4_root(&self) -> Option<u32> {
        let mut node = 0;
        for _ in 0..IPV4_DEPTH {
            node = self.children(node)?[0];
        }
        (self.is_ipv6 && node < self.node_count).then_some(node)
    }

    /// Returns the two records of an .mmdb search tree node, for the next address bit being 0 and 1. Each
    /// points to another node, to data, or to nothing. Returns `None` if `node` is not a node index.
    #[inline]
    fn children(&self, node: u32) -> Option<[u32; 2]> {
        if node >= self.node_count {
            return None;
        }
        let node = node as usize;
        Some(match self.record_bits {
            24 => {
                let &[a, b, c, d, e, f] = self.nodes[node * 6..].first_chunk()?;
                [u32::from_be_bytes([0, a, b, c]), u32::from_be_bytes([0, d, e, f])]
            }
            28 => {
                let &[a, b, c, shared, d, e, f] = self.nodes[node * 7..].first_chunk()?;
                [u32::from_be_bytes([shared >> 4, a, b, c]), u32::from_be_bytes([shared & 15, d, e, f])]
            }
            _ => {
                let &[a, b, c, d, e, f, g, h] = self.nodes[node * 8..].first_chunk()?;
                [u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes([e, f, g, h])]
            }
        })
    }

    /// Decodes an .mmdb search tree record that is not a node index: it means either no data or an offset
    /// into the data section. Fails if the offset is out of bounds.
    fn decode_leaf(&self, record: u32) -> Result<TreeLeaf, SearchTreeError> {
        if record == self.node_count {
            return Ok(TreeLeaf::Empty);
        }
        let offset =
            record.checked_sub(self.node_count).and_then(|record| record.checked_sub(SEPARATOR_BYTES));
        offset
            .filter(|offset| *offset < self.data_len)
            .map(TreeLeaf::Record)
            .ok_or(SearchTreeError::InvalidOffset)
    }
}

/// A subtree that the walk has yet to visit.
#[derive(Clone, Copy)]
struct PendingSubtree {
    record: u32,
    key: u64,
    depth: u32,
}

/// The state of a walk in progress.
struct TreeWalker<'t> {
    tree: &'t SearchTree<'t>,
    /// The node to skip: the root of the IPv4 subtree.
    skipped_node: Option<u32>,
    result: TreeWalk,
    /// One bit per offset of the data section, set once the record there has been visited.
    visited: Vec<u64>,
    /// Number of leaves that the walk may still visit.
    leaf_budget: u64,
}

impl<'t> TreeWalker<'t> {
    /// Prepares to walk an .mmdb search tree, except for the subtree at `skipped_node`. Limits the number of
    /// leaves to visit in proportion to the node count, so that a corrupt tree cannot keep the walk going.
    fn new(tree: &'t SearchTree<'t>, skipped_node: Option<u32>) -> TreeWalker<'t> {
        let visited = vec![0; tree.data_len as usize / 64 + 1];
        let leaf_budget = u64::from(tree.node_count) * LEAVES_PER_NODE + 1;
        TreeWalker { tree, skipped_node, result: TreeWalk::default(), visited, leaf_budget }
    }

    /// Visits the part of an .mmdb search tree under `root` in address order, and records which data record
    /// each address range points to. `address_bits` is 32 for IPv4 or 128 for IPv6.
    fn walk_subtree(&mut self, root: PendingSubtree, address_bits: u32) -> Result<(), SearchTreeError> {
        let is_v4 = address_bits == 32;
        let mut stack = vec![root];
        while let Some(PendingSubtree { record, key, depth }) = stack.pop() {
            let Some([zero, one]) = self.tree.children(record).filter(|_| Some(record) != self.skipped_node)
            else {
                let leaf = self.visit_leaf(record, || {
                    if is_v4 { ipv4_from_key(key) } else { ipv6_from_bits(u128::from(key) << KEY_BITS) }
                })?;
                self.push_run(key, leaf);
                continue;
            };
            if depth == address_bits.min(KEY_BITS) {
                if is_v4 {
                    return Err(SearchTreeError::TooDeep);
                }
                self.walk_split_unit(record, key)?;
                continue;
            }
            stack.push(PendingSubtree {
                record: one,
                key: key | 1 << (KEY_BITS - 1 - depth),
                depth: depth + 1,
            });
            stack.push(PendingSubtree { record: zero, key, depth: depth + 1 });
        }
        Ok(())
    }

    /// Walks the .mmdb search tree below `node`, which covers an IPv6 /64 that the database divides into
    /// smaller networks, and stores each network's data record and size. `key` is the upper 64 bits of the
    /// /64's addresses.
    fn walk_split_unit(&mut self, node: u32, key: u64) -> Result<(), SearchTreeError> {
        let mut parts: Vec<(TreeLeaf, u128)> = Vec::new();
        // Record, lower 64 bits of the address, and number of remaining bits.
        let mut stack = vec![(node, 0_u64, KEY_BITS)];
        while let Some((record, lower, bits)) = stack.pop() {
            match self.tree.children(record).filter(|_| Some(record) != self.skipped_node) {
                Some(_) if bits == 0 => return Err(SearchTreeError::TooDeep),
                Some([zero, one]) => {
                    stack.push((one, lower | 1 << (bits - 1), bits - 1));
                    stack.push((zero, lower, bits - 1));
                }
                None => {
                    let leaf = self.visit_leaf(record, || {
                        ipv6_from_bits(u128::from(key) << KEY_BITS | u128::from(lower))
                    })?;
                    parts.push((leaf, 1 << bits));
                }
            }
        }
        let index =
            u32::try_from(self.result.split_units.len()).map_err(|_| SearchTreeError::TooManyNetworks)?;
        self.result.split_units.push(parts);
        self.result.runs.push((key, TreeLeaf::Split(index)));
        Ok(())
    }

    /// Decodes an .mmdb search tree record that the walk does not descend into, and counts it against the
    /// limit on visited networks. On the first visit to a data record, stores `address()` so that the data
    /// can be looked up later.
    #[inline]
    fn visit_leaf(
        &mut self,
        record: u32,
        address: impl FnOnce() -> IpAddr,
    ) -> Result<TreeLeaf, SearchTreeError> {
        self.leaf_budget = self.leaf_budget.checked_sub(1).ok_or(SearchTreeError::TooManyNetworks)?;
        if Some(record) == self.skipped_node {
            return Ok(TreeLeaf::Empty);
        }
        let leaf = self.tree.decode_leaf(record)?;
        if let TreeLeaf::Record(offset) = leaf {
            self.result.network_count += 1;
            let word = &mut self.visited[offset as usize / 64];
            if *word >> (offset % 64) & 1 == 0 {
                *word |= 1 << (offset % 64);
                self.result.records.push((offset, address()));
            }
        }
        Ok(leaf)
    }

    /// Records that the addresses from `key` (their leading 64 bits) on resolve to `leaf` in the .mmdb search
    /// tree, unless the preceding addresses already do.
    #[inline]
    fn push_run(&mut self, key: u64, leaf: TreeLeaf) {
        if self.result.runs.last().is_none_or(|last| last.1 != leaf) {
            self.result.runs.push((key, leaf));
        }
    }
}

/// Returns the IPv4 address in the upper 32 bits of `key`.
fn ipv4_from_key(key: u64) -> IpAddr {
    IpAddr::V4(((key >> 32) as u32).into())
}

/// Converts a 128-bit number to an IPv6 address.
fn ipv6_from_bits(address: u128) -> IpAddr {
    IpAddr::V6(address.into())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use maxminddb::{Reader, WithinOptions};
    use maxminddb_writer::metadata::IpVersion;
    use proptest::prelude::*;

    use super::*;
    use crate::topology::geo::test_databases::build_mmdb;

    fn walk_both_families(file: &[u8]) -> [TreeWalk; 2] {
        let reader = Reader::from_source(file).unwrap();
        let metadata = reader.metadata();
        let is_ipv6 = metadata.ip_version == 6;
        let tree = SearchTree::new(file, metadata.node_count, metadata.record_size, is_ipv6).unwrap();
        [tree.walk_v4().unwrap(), tree.walk_v6().unwrap()]
    }

    /// Returns the leaf that the walk found for `address`.
    fn find_leaf(walk: &TreeWalk, address: u128) -> TreeLeaf {
        let key = (address >> KEY_BITS) as u64;
        match walk.runs[walk.runs.partition_point(|run| run.0 <= key) - 1].1 {
            TreeLeaf::Split(index) => {
                let mut offset = address & u128::from(u64::MAX);
                let parts = walk.split_units[index as usize].iter();
                let mut remaining = parts.skip_while(|part| {
                    let is_past = offset >= part.1;
                    offset -= if is_past { part.1 } else { 0 };
                    is_past
                });
                remaining.next().unwrap().0
            }
            leaf => leaf,
        }
    }

    fn arb_networks() -> impl Strategy<Value = Vec<(IpAddr, u8)>> {
        // The networks are close together, so that they nest and share /64s.
        let v4 = (0..16u32, 20..=32u8)
            .prop_map(|(offset, bits)| (IpAddr::V4((0xC000_0200 + offset).into()), bits));
        // Avoid addresses whose shortest network contains ::/96 or an alias of it. There, the walk and the
        // library differ by design.
        let upper = prop_oneof![Just(0x2001_0db8_0000_0000_u64), Just(0x2400_0000_0000_0000)];
        let v6 = (upper, 0..4u64, any::<bool>(), 30..=128u8).prop_map(|(upper, offset, low, bits)| {
            let lower = if low { offset << 62 } else { offset };
            (IpAddr::V6((u128::from(upper + offset) << 64 | u128::from(lower)).into()), bits)
        });
        prop::collection::vec(prop_oneof![v4, v6], 1..12)
    }

    proptest! {
        // The walk and the library agree on every address.
        #[test]
        fn walk_matches_the_maxminddb_crate(networks in arb_networks()) {
            let named: Vec<(String, u32)> = (1..).zip(&networks).map(|(n, (address, bits))| {
                let host = if address.is_ipv4() { 32 - bits } else { 128 - bits };
                let masked = match address {
                    IpAddr::V4(v4) => IpAddr::V4((u32::from(*v4).checked_shr(host.into()).unwrap_or(0) << (host % 32)).into()),
                    IpAddr::V6(v6) => IpAddr::V6((u128::from(*v6) >> host << host).into()),
                };
                (format!("{masked}/{bits}"), n)
            }).collect();
            let named: Vec<(&str, u32)> = named.iter().map(|(network, n)| (network.as_str(), *n)).collect();
            let file = build_mmdb(IpVersion::V6, &named);
            let [v4, v6] = walk_both_families(&file);
            let reader = Reader::from_source(file.as_slice()).unwrap();
            for (address, _) in &networks {
                let (leaf, near) = match *address {
                    IpAddr::V4(address) => (find_leaf(&v4, u128::from(u32::from(address)) << 96), IpAddr::V4(address)),
                    IpAddr::V6(address) => (find_leaf(&v6, address.into()), IpAddr::V6(address)),
                };
                let subnet = SearchTree::new(&file, reader.metadata().node_count, reader.metadata().record_size, true);
                let subnet = subnet.unwrap().walk_subnet(near).unwrap();
                prop_assert!(subnet.runs.windows(2).all(|pair| pair[0].0 < pair[1].0), "{}: {:?}", near, subnet.runs);
                let key = match near {
                    IpAddr::V4(near) => u128::from(u32::from(near)) << 96,
                    IpAddr::V6(near) => near.into(),
                };
                prop_assert_eq!(find_leaf(&subnet, key), leaf, "subnet walk for {}", near);
                let library = reader.lookup(near).unwrap().offset();
                prop_assert_eq!(leaf, library.map_or(TreeLeaf::Empty, |offset| TreeLeaf::Record(offset as u32)), "{}", near);
            }
            // They also agree on the network count and on the records.
            let all: Vec<usize> = reader.networks(WithinOptions::default()).unwrap().map(|found| found.unwrap().offset().unwrap()).collect();
            let visited: std::collections::BTreeSet<usize> = [&v4, &v6].iter().flat_map(|walk| &walk.records).map(|record| record.0 as usize).collect();
            prop_assert_eq!(visited, all.iter().copied().collect());
            prop_assert_eq!((v4.network_count + v6.network_count) as usize, all.len());
        }
    }

    #[test]
    fn reports_corrupt_trees() {
        let node = |zero: u32, one: u32| [zero.to_be_bytes(), one.to_be_bytes()].concat();
        let walk = |bytes: &[u8], count| {
            SearchTree::new(bytes, count, 32, false).and_then(|tree| tree.walk_v4().map(drop))
        };
        assert_eq!(walk(&node(1, 1), 2), Err(SearchTreeError::Truncated));
        assert_eq!(walk(&node(1, 2), 1), Err(SearchTreeError::InvalidOffset), "offset inside the separator");
        assert_eq!(
            walk(&node(1, 99), 1),
            Err(SearchTreeError::InvalidOffset),
            "offset past the end of the file"
        );
        assert_eq!(walk(&node(0, 1), 1), Err(SearchTreeError::TooDeep), "the node points to itself");
        assert_eq!(walk(&node(1, 1), 1), Ok(()));
        let empty_tree: Vec<u8> = (1..=32).flat_map(|next| node(next, next)).collect();
        assert_eq!(
            walk(&empty_tree, 32),
            Err(SearchTreeError::TooManyNetworks),
            "2^32 networks without a record"
        );
    }

    #[test]
    fn ipv6_walk_skips_the_ipv4_subtree() {
        let file = build_mmdb(IpVersion::V6, &[("192.0.2.0/24", 1), ("2001:db8::/32", 2)]);
        let [v4, v6] = walk_both_families(&file);
        assert_eq!(
            find_leaf(&v6, u128::from(Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0xc000, 0x201))),
            TreeLeaf::Empty
        );
        assert_eq!((v4.network_count, v6.network_count), (1, 1));
    }
}
