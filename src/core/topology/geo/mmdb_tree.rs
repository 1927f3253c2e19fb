//! Walks the search tree of a MaxMind DB file in address order.
//!
//! Each node has two records, one for each value of the next address bit. A record is another node, no data,
//! or an offset into the data section (MaxMind DB File Format Specification 2.0, "Binary Search Tree
//! Section"). Reading the 15 million networks of a real file through the maxminddb crate takes several times
//! as long.

use std::io;
use std::net::IpAddr;

use maxminddb::Metadata;

use super::location::Prefix;
use super::mmdb_file::{FileSection, RandomAccessFile, format_error};

/// Bytes between the tree and the data section. Offsets in records include them.
pub(super) const SEPARATOR_BYTES: u32 = 16;
/// Maximum number of leaves that a walk may visit per node. A proper tree has at most one more leaf than it
/// has nodes. A tree with shared nodes has more, and a malicious one can have any number.
const LEAVES_PER_NODE: u64 = 4;
/// Depth of the IPv4 subtree in a dual-stack tree: it is below this many zero bits.
const IPV4_DEPTH: u32 = 96;

/// The shape of a search tree, from the file's metadata.
#[derive(Clone, Copy, Debug)]
pub(super) struct TreeLayout {
    node_count: u32,
    /// Record size in bits: 24, 28 or 32.
    record_bits: u8,
    /// Whether this is an IPv6 tree, which also contains IPv4.
    is_ipv6: bool,
}

impl TreeLayout {
    pub(super) fn from_metadata(metadata: &Metadata) -> io::Result<TreeLayout> {
        let &Metadata { binary_format_major_version, ip_version, node_count, record_size, .. } = metadata;
        match (binary_format_major_version, ip_version, node_count, record_size) {
            (2, 4 | 6, 1.., 24 | 28 | 32) => {
                Ok(TreeLayout { node_count, record_bits: record_size as u8, is_ipv6: ip_version == 6 })
            }
            (2, ..) => Err(format_error("the metadata has an invalid IP version, node count or record size")),
            _ => Err(format_error("the format version is not 2")),
        }
    }

    fn node_offset(self, node: u32) -> u64 {
        u64::from(node) * u64::from(self.record_bits / 4)
    }

    /// Returns the file offset of the data section.
    pub(super) fn data_start(self) -> u64 {
        self.node_offset(self.node_count) + u64::from(SEPARATOR_BYTES)
    }
}

pub(super) struct SearchTree<'f> {
    nodes: FileSection<'f>,
    layout: TreeLayout,
    /// The size of the data section.
    data_len: u64,
}

/// The addresses below one record of the tree.
#[derive(Clone, Copy)]
struct Subtree {
    record: u32,
    first: u128,
    host_bits: u32,
}

impl<'f> SearchTree<'f> {
    /// Opens the tree of a file whose data section ends at `data_end`.
    pub(super) fn new(
        file: &'f dyn RandomAccessFile,
        layout: TreeLayout,
        data_end: u64,
    ) -> io::Result<SearchTree<'f>> {
        let data_len = data_end.checked_sub(layout.data_start());
        let data_len =
            data_len.ok_or_else(|| format_error("the search tree extends past the end of the file"))?;
        let nodes = FileSection::new(file, layout.node_offset(layout.node_count));
        Ok(SearchTree { nodes, layout, data_len })
    }

    /// Calls `visit` for each network that overlaps `prefix`, in address order, with its first address and the
    /// offset of its data, if any. A final call without data marks the end of these networks, unless they
    /// reach the end of the address space.
    ///
    /// An IPv6 network that contains ::/96 does not apply to IPv4. IPv6 has no data wherever the IPv4 subtree
    /// is attached: at ::/96, and often also at ::ffff:0:0/96, 2001::/32 and 2002::/16.
    pub(super) fn walk(
        &mut self,
        prefix: Prefix,
        mut visit: impl FnMut(u128, Option<u32>) -> io::Result<()>,
    ) -> io::Result<()> {
        let ipv4_root = self.find_ipv4_root()?;
        let (root, skipped_node, address_bits, address) = match prefix.address() {
            IpAddr::V4(v4) => (ipv4_root, None, 32, u32::from(v4).into()),
            IpAddr::V6(v6) => (self.layout.is_ipv6.then_some(0), ipv4_root, 128, u128::from(v6)),
        };
        let Some(root) = root else { return Ok(()) };
        let node_count = self.layout.node_count;
        let is_node = |record: u32| record < node_count && Some(record) != skipped_node;

        let mut top = Subtree { record: root, first: 0, host_bits: address_bits };
        while is_node(top.record) && address_bits - top.host_bits < prefix.prefix_len().into() {
            let [zero, one] = self.split_subtree(top)?;
            top = if address < one.first { zero } else { one };
        }
        let mut stack = vec![top];
        let mut leaf_budget = u64::from(node_count) * LEAVES_PER_NODE + 1;
        while let Some(mut subtree) = stack.pop() {
            while is_node(subtree.record) {
                let [zero, one] = self.split_subtree(subtree)?;
                stack.push(one);
                subtree = zero;
            }
            leaf_budget = leaf_budget
                .checked_sub(1)
                .ok_or_else(|| format_error("the search tree contains too many networks for its size"))?;
            visit(subtree.first, self.data_offset(subtree.record)?)?;
        }
        let end = 1_u128.checked_shl(top.host_bits).and_then(|size| top.first.checked_add(size));
        let end = end.filter(|end| address_bits == 128 || end >> address_bits == 0);
        end.map_or(Ok(()), |end| visit(end, None))
    }

    /// Returns the node of 0.0.0.0/0, if there is one.
    fn find_ipv4_root(&mut self) -> io::Result<Option<u32>> {
        let mut node = 0;
        for _ in 0..if self.layout.is_ipv6 { IPV4_DEPTH } else { 0 } {
            node = self.read_node(node)?[0];
            if node >= self.layout.node_count {
                return Ok(None);
            }
        }
        Ok(Some(node))
    }

    /// Returns both halves of a subtree whose record is a node.
    #[inline(always)]
    fn split_subtree(&mut self, Subtree { record, first, host_bits }: Subtree) -> io::Result<[Subtree; 2]> {
        let host_bits = host_bits
            .checked_sub(1)
            .ok_or_else(|| format_error("the search tree has more levels than an IP address has bits"))?;
        let [zero, one] = self.read_node(record)?;
        Ok([
            Subtree { record: zero, first, host_bits },
            Subtree { record: one, first: first | 1 << host_bits, host_bits },
        ])
    }

    /// Returns the records for the next address bit being 0 and 1.
    #[inline(always)]
    fn read_node(&mut self, node: u32) -> io::Result<[u32; 2]> {
        let number = u32::from_be_bytes;
        match (self.layout.record_bits, self.nodes.read_at(self.layout.node_offset(node))?) {
            (24, &[a, b, c, d, e, f, ..]) => Ok([number([0, a, b, c]), number([0, d, e, f])]),
            (28, &[a, b, c, shared, d, e, f, ..]) => {
                Ok([number([shared >> 4, a, b, c]), number([shared & 15, d, e, f])])
            }
            (32, &[a, b, c, d, e, f, g, h, ..]) => Ok([number([a, b, c, d]), number([e, f, g, h])]),
            _ => Err(format_error("the search tree is truncated")),
        }
    }

    /// Decodes a record that the walk does not descend into.
    #[inline(always)]
    fn data_offset(&self, record: u32) -> io::Result<Option<u32>> {
        if record <= self.layout.node_count {
            return Ok(None);
        }
        match (record - self.layout.node_count).checked_sub(SEPARATOR_BYTES) {
            Some(offset) if u64::from(offset) < self.data_len => Ok(Some(offset)),
            _ => Err(format_error("the search tree points outside the data section")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use maxminddb::{Reader, WithinOptions};
    use maxminddb_writer::metadata::IpVersion;
    use proptest::prelude::*;

    use super::*;
    use crate::topology::geo::subnet_locations::enclosing_subnet;
    use crate::topology::geo::test_databases::build_mmdb;

    type Networks = Vec<(u128, Option<u32>)>;

    fn walk_file(file: &Vec<u8>, layout: TreeLayout, prefix: Prefix) -> io::Result<Networks> {
        let mut networks = Vec::new();
        SearchTree::new(file, layout, file.size_bytes())?.walk(prefix, |first, offset| {
            networks.push((first, offset));
            Ok(())
        })?;
        Ok(networks)
    }

    fn walk_dual_stack(file: &Vec<u8>, prefix: Prefix) -> Networks {
        let reader = Reader::from_source(file).unwrap();
        walk_file(file, TreeLayout::from_metadata(reader.metadata()).unwrap(), prefix).unwrap()
    }

    fn walk_both_families(file: &Vec<u8>) -> [Networks; 2] {
        ["0.0.0.0/0", "::/0"].map(|all| walk_dual_stack(file, Prefix::parse(all).unwrap()))
    }

    fn find_offset(networks: &Networks, address: u128) -> Option<u32> {
        networks.iter().rfind(|network| network.0 <= address)?.1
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
                (Prefix::new_masked(*address, *bits).to_string(), n)
            }).collect();
            let named: Vec<(&str, u32)> = named.iter().map(|(network, n)| (network.as_str(), *n)).collect();
            let file = build_mmdb(IpVersion::V6, &named);
            let [v4, v6] = walk_both_families(&file);
            let reader = Reader::from_source(file.as_slice()).unwrap();
            for &(address, _) in &networks {
                let (family, number) = match address {
                    IpAddr::V4(address) => (&v4, u32::from(address).into()),
                    IpAddr::V6(address) => (&v6, address.into()),
                };
                let subnet = walk_dual_stack(&file, enclosing_subnet(address));
                prop_assert!(subnet.windows(2).all(|pair| pair[0].0 < pair[1].0), "{}: {:?}", address, subnet);
                prop_assert_eq!(subnet.last().unwrap().1, None, "the walk ends after the subnet");
                let library = reader.lookup(address).unwrap().offset().map(|offset| offset as u32);
                prop_assert_eq!([find_offset(family, number), find_offset(&subnet, number)], [library; 2], "{}", address);
            }
            // They also agree on the network count and on the records.
            let all: Vec<usize> = reader.networks(WithinOptions::default()).unwrap().map(|found| found.unwrap().offset().unwrap()).collect();
            let visited: Vec<usize> = v4.iter().chain(&v6).filter_map(|network| Some(network.1? as usize)).collect();
            prop_assert_eq!(visited.len(), all.len());
            prop_assert_eq!(BTreeSet::from_iter(visited), BTreeSet::from_iter(all));
        }
    }

    #[test]
    fn reports_corrupt_trees() {
        let node = |zero: u32, one: u32| [zero.to_be_bytes(), one.to_be_bytes()].concat();
        let walk = |nodes: Vec<u8>, node_count| {
            let file = [nodes, vec![0; 20]].concat();
            let layout = TreeLayout { node_count, record_bits: 32, is_ipv6: false };
            walk_file(&file, layout, Prefix::parse("0.0.0.0/0").unwrap())
        };
        let empty_tree: Vec<u8> = (1..=32).flat_map(|next| node(next, next)).collect();
        for (nodes, node_count, cause) in [
            (node(1, 1), 2, "past the end of the file"),
            (node(1, 2), 1, "outside the data section"), // Inside the separator.
            (node(1, 99), 1, "outside the data section"),
            (node(0, 1), 1, "more levels"),
            (empty_tree, 32, "too many networks"),
        ] {
            let error = walk(nodes, node_count).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
        assert_eq!(walk(node(1, 17), 1).unwrap(), [(0, None), (1 << 31, Some(0))]);
    }

    #[test]
    fn ipv6_walk_skips_the_ipv4_subtree() {
        let file = build_mmdb(IpVersion::V6, &[("192.0.2.0/24", 1), ("2001:db8::/32", 2)]);
        let families = walk_both_families(&file);
        assert_eq!(find_offset(&families[1], 0xc000_0201), None);
        assert_eq!(families.map(|networks| networks.iter().filter_map(|network| network.1).count()), [1, 1]);
    }
}
