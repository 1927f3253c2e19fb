//! Assigns the nodes of a pool to slots.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use siphasher::sip128::{Hasher128, SipHasher13};

use super::slots::{SLOTS, splitmix64};
use crate::topology::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily};

/// The fixed-point scale of a node's weight. It is divisible by 1..=16, so that a node's addresses can share
/// the weight evenly.
const WEIGHT_SCALE: u64 = 720_720;

/// For each slot, an order of preference over the members of a pool. The members are all addresses of one
/// family in one cluster.
///
/// First positions are assigned by weight: each node gets a quota of the 64 slots, rounded by largest
/// remainder. Later positions follow weighted rendezvous hashing. The order depends only on the set of
/// members, not on their health or their order in the file. A member's index is its position in
/// [`Cluster::members`].
#[derive(Clone, Debug, PartialEq)]
pub struct NodeAssignment {
    /// For each slot, the indices of all members, most preferred first.
    orders: Box<[u8]>,
    member_count: usize,
    /// A hash of the members.
    fingerprint: u128,
}

/// Assignments from the previous configuration, by fingerprint. A reload recomputes only those whose members
/// changed.
pub type AssignmentCache = HashMap<u128, Arc<NodeAssignment>>;

/// The members in each slot's answer, stored as a few sets that slots share.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotTable {
    /// For each slot, an index into `sets`.
    pub set_indices: [u8; SLOTS as usize],
    /// Distinct sets of members, as masks: bit n is member n.
    pub sets: Vec<u128>,
}

impl SlotTable {
    /// Returns the addresses in the answer for `slot` (one of 64 equal shares of the clients), as a mask: bit
    /// n is the cluster's nth address in this family.
    #[inline]
    #[cfg(test)]
    pub(crate) fn member_mask(&self, slot: u8) -> u128 {
        self.sets[usize::from(self.set_indices[usize::from(slot % SLOTS)])]
    }
}

/// Returns the indices of the set bits in `mask`, in ascending order. Bit n stands for a cluster's nth
/// address in one family.
pub(crate) fn member_indices(mask: u128) -> impl Iterator<Item = u8> {
    let rest = std::iter::successors(Some(mask), |rest| Some(rest & rest.wrapping_sub(1)));
    rest.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as u8)
}

/// One address of a pool.
struct PoolMember<'a> {
    node: &'a str,
    /// The weight of the node.
    weight: u64,
    /// The address's part of that weight, scaled by [`WEIGHT_SCALE`].
    scaled_weight: u64,
    address: IpAddr,
    /// The number of first positions that the address has yet to get.
    quota: u64,
}

impl NodeAssignment {
    /// Computes, for each slot (one of 64 equal shares of the clients), an order of preference over a
    /// cluster's addresses in one family. Addresses beyond [`FAMILY_ADDRESSES_MAX`] get no slot.
    pub fn new(cluster: &Cluster, family: IpFamily) -> NodeAssignment {
        let members = collect_members(cluster, family);
        let fingerprint = fingerprint_members(&members);
        NodeAssignment::from_members(members, fingerprint)
    }

    /// Computes an order of preference over a cluster's addresses for each of the 64 hash slots that clients
    /// are divided into, like [`NodeAssignment::new`]. Reuses the result in `cache` for the same nodes,
    /// addresses and weights, if there is one.
    pub(crate) fn new_cached(
        cluster: &Cluster,
        family: IpFamily,
        cache: &AssignmentCache,
    ) -> Arc<NodeAssignment> {
        let members = collect_members(cluster, family);
        let fingerprint = fingerprint_members(&members);
        cache
            .get(&fingerprint)
            .cloned()
            .unwrap_or_else(|| Arc::new(NodeAssignment::from_members(members, fingerprint)))
    }

    /// Returns the hash of the nodes, addresses and weights from which this assignment of clients to a
    /// cluster's addresses was computed. It shows whether the assignment can be reused.
    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// Computes an order of preference over the addresses in `members` for each slot (one of 64 equal shares
    /// of the clients). Each node comes first in a number of slots proportional to its weight.
    fn from_members(mut members: Vec<PoolMember<'_>>, fingerprint: u128) -> NodeAssignment {
        assign_quotas(&mut members);
        let mut scores: Vec<(u128, u8, u8)> = Vec::with_capacity(members.len() * usize::from(SLOTS));
        for slot in 0..SLOTS {
            for (index, member) in (0..).zip(&members) {
                scores.push((rendezvous_score(slot, member), slot, index));
            }
        }
        scores.sort_unstable();
        // Assign first positions by ascending score across all slots, while the slot is free and the member
        // has quota left.
        let mut first = [None; SLOTS as usize];
        for &(_, slot, index) in &scores {
            let member = &mut members[usize::from(index)];
            let slot_first = &mut first[usize::from(slot)];
            if slot_first.is_none() && member.quota > 0 {
                *slot_first = Some(index);
                member.quota -= 1;
            }
        }
        // Order the remaining positions of each slot by ascending score.
        scores.sort_by_key(|entry| entry.1); // Stable, so each slot stays sorted by score.
        let mut orders = Vec::with_capacity(scores.len());
        for (slot, slot_scores) in scores.chunk_by(|a, b| a.1 == b.1).enumerate() {
            orders.extend(first[slot]);
            orders
                .extend(slot_scores.iter().map(|entry| entry.2).filter(|&index| Some(index) != first[slot]));
        }
        NodeAssignment { orders: orders.into(), member_count: members.len(), fingerprint }
    }

    /// Selects the answer for each slot (one of 64 equal shares of the clients): the first `max_addresses`
    /// addresses that are up, in the slot's order of preference. `up_mask` returns the addresses that are up
    /// for a slot: bit n is address n.
    pub fn build_slot_table(&self, max_addresses: u8, up_mask: impl Fn(u8) -> u128) -> SlotTable {
        let mut sets: Vec<u128> = Vec::new();
        let mut set_indices = [0; SLOTS as usize];
        for (slot, set_index) in set_indices.iter_mut().enumerate() {
            let set = self.select_members(slot as u8, max_addresses, up_mask(slot as u8));
            let index = sets.iter().position(|&existing| existing == set).unwrap_or_else(|| {
                sets.push(set);
                sets.len() - 1
            });
            *set_index = index as u8; // At most one set per slot.
        }
        SlotTable { set_indices, sets }
    }

    /// Returns the indices of all addresses, in the order of preference of `slot` (one of 64 equal shares of
    /// the clients).
    #[inline]
    pub(crate) fn member_order(&self, slot: u8) -> &[u8] {
        &self.orders[usize::from(slot % SLOTS) * self.member_count..][..self.member_count]
    }

    /// Selects the first `max_addresses` addresses of `up_mask`, in the order of preference of `slot` (one of
    /// 64 equal shares of the clients). In both masks, bit n is address n.
    pub(crate) fn select_members(&self, slot: u8, max_addresses: u8, up_mask: u128) -> u128 {
        let up_mask = self.member_order(slot).iter().filter(|&&member| up_mask >> member & 1 == 1);
        up_mask.take(usize::from(max_addresses)).fold(0, |set, member| set | 1 << member)
    }
}

/// Collects up to [`FAMILY_ADDRESSES_MAX`] of a cluster's addresses in one IP family, each with its node's
/// name and weight. Each address's quota (the number of client hash slots that prefer it) is left at 0.
fn collect_members(cluster: &Cluster, family: IpFamily) -> Vec<PoolMember<'_>> {
    let all = cluster.members(family).take(FAMILY_ADDRESSES_MAX);
    all.map(|(node, address)| PoolMember {
        node: &node.key,
        weight: u64::from(node.weight),
        scaled_weight: 0,
        address: address.ip,
        quota: 0,
    })
    .collect()
}

/// Hashes the node name, weight and address of each of `members`, which is everything that the assignment of
/// clients to these addresses depends on.
fn fingerprint_members(members: &[PoolMember<'_>]) -> u128 {
    let mut hash = SipHasher13::new();
    members.iter().for_each(|member| (member.node, member.weight, member.address).hash(&mut hash));
    hash.finish128().as_u128()
}

/// Sets the number of slots (64 equal shares of the clients) in which each address comes first. Divides the
/// slots among nodes by weight, then divides each node's slots evenly among its addresses.
///
/// Using two steps keeps a node with many addresses as close to its share as a node with one address.
fn assign_quotas(members: &mut [PoolMember<'_>]) {
    // Sort by key and address, so that ties do not depend on the order in the file.
    let mut sorted: Vec<&mut PoolMember<'_>> = members.iter_mut().collect();
    sorted.sort_by_key(|member| (member.node, member.address));
    let mut nodes: Vec<&mut [&mut PoolMember<'_>]> = sorted.chunk_by_mut(|a, b| a.node == b.node).collect();
    let total: u64 = nodes.iter().map(|node| node[0].weight).sum();
    let quotient = |weight: u64| u64::from(SLOTS) * weight / total;
    let remainder = |weight: u64| u64::from(SLOTS) * weight % total;
    let leftover = u64::from(SLOTS) - nodes.iter().map(|node| quotient(node[0].weight)).sum::<u64>();
    nodes.sort_by_key(|node| std::cmp::Reverse(remainder(node[0].weight))); // Stable, so ties stay sorted by key.
    for (rank, node) in (0..).zip(nodes) {
        let weight = node[0].weight;
        let slots = quotient(weight) + u64::from(rank < leftover);
        let addresses = node.len() as u64;
        for (nth, member) in (0..).zip(node) {
            member.scaled_weight = weight * WEIGHT_SCALE / addresses;
            member.quota = slots / addresses + u64::from(nth < slots % addresses);
        }
    }
}

/// Returns the score of the node address `member` for `slot` (one of 64 equal shares of the clients): a
/// deterministic draw from an exponential distribution whose rate is the address's weight. The lowest score
/// wins, so each address wins in proportion to its weight (weighted rendezvous hashing). Uses only integers,
/// so every machine gets the same result.
fn rendezvous_score(slot: u8, member: &PoolMember<'_>) -> u128 {
    let identity = match member.address {
        IpAddr::V4(v4) => splitmix64((u64::from(u32::from(v4)) << 32) ^ 4),
        IpAddr::V6(v6) => {
            let v6 = u128::from(v6);
            splitmix64(splitmix64((v6 >> 64) as u64 ^ 6) ^ v6 as u64)
        }
    };
    let draw = splitmix64(identity ^ splitmix64(u64::from(slot))) | 1;
    (u128::from((64 << 32) - log2_fixed_point(draw)) << 64) / u128::from(member.scaled_weight)
}

/// Returns the binary logarithm of nonzero `x` with 32 fractional bits, rounded down.
fn log2_fixed_point(x: u64) -> u64 {
    let mut log = u64::from(x.ilog2());
    // The mantissa is a fixed-point number in 1..2 with 63 fractional bits. Each squaring yields one more bit
    // of the logarithm.
    let mut mantissa = x << x.leading_zeros();
    for _ in 0..32 {
        let square = (u128::from(mantissa) * u128::from(mantissa)) >> 63;
        let carry = (square >> 64) as u64;
        log = log << 1 | carry;
        mantissa = (square >> carry) as u64;
    }
    log
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::topology::cluster::{Node, NodeAddress, NodeOrigin};
    use crate::topology::geo::location::GeoPoint;

    /// Builds a cluster from each node's weight and number of IPv4 addresses.
    fn test_cluster(nodes: &[(u32, u8)]) -> Cluster {
        let nodes = nodes.iter().zip(1..).map(|(&(weight, addresses), n)| Node {
            key: format!("sin-{n}").into(),
            addresses: (1..=addresses)
                .map(|host| IpAddr::from([203, 0, 113, n * 5 + host]))
                .map(NodeAddress::new)
                .collect(),
            weight,
            static_override: None,
            origin: NodeOrigin::Configured,
        });
        let nodes = nodes.collect();
        Cluster::new("sin", GeoPoint::new(0.0, 0.0).unwrap(), nodes)
    }

    fn assignment_for(nodes: &[(u32, u8)]) -> NodeAssignment {
        NodeAssignment::new(&test_cluster(nodes), IpFamily::V4)
    }

    fn arb_nodes() -> impl Strategy<Value = Vec<(u32, u8)>> {
        prop::collection::vec((1..=1000u32, 1..=5u8), 1..20)
    }

    /// Counts the slots whose first member is in `set`.
    fn count_first_positions(assignment: &NodeAssignment, set: u128) -> u32 {
        let table = assignment.build_slot_table(1, |_| u128::MAX);
        (0..SLOTS).filter(|&slot| table.member_mask(slot) & set != 0).count() as u32
    }

    proptest! {
        // With all nodes up, no node is more than one slot from its share, however many addresses it has.
        #[test]
        fn node_is_within_one_slot_of_its_share_when_all_are_up(nodes in arb_nodes()) {
            let assignment = assignment_for(&nodes);
            let total: u32 = nodes.iter().map(|node| node.0).sum();
            let mut index = 0;
            for (weight, addresses) in nodes {
                let set = ((1 << addresses) - 1) << index;
                index += u32::from(addresses);
                let share = 64.0 * f64::from(weight) / f64::from(total);
                let slots = count_first_positions(&assignment, set);
                prop_assert!((f64::from(slots) - share).abs() < 1.0, "{} slots, share {}", slots, share);
            }
        }

        // Losing a node moves only its own clients: sets without it are unchanged, and sets with it keep
        // their other members.
        #[test]
        fn losing_a_node_moves_only_its_own_clients(
            nodes in arb_nodes(), up in any::<u128>(), max_addresses in 1..9u8, gone in any::<prop::sample::Index>(),
        ) {
            let assignment = assignment_for(&nodes);
            let all = (1 << assignment.member_count) - 1;
            let gone = 1 << gone.index(assignment.member_count);
            let (before, after) = (assignment.build_slot_table(max_addresses, |_| up & all), assignment.build_slot_table(max_addresses, |_| up & all & !gone));
            for slot in 0..SLOTS {
                let (before, after) = (before.member_mask(slot), after.member_mask(slot));
                prop_assert_eq!(before & !gone & !after, 0);
                prop_assert!(before & gone != 0 || before == after);
            }
        }

        // Every set has `max_addresses` members, or all that are up if those are fewer, and only members that
        // are up.
        #[test]
        fn set_has_requested_size_and_only_up_members(
            nodes in arb_nodes(), up in any::<u128>(), max_addresses in 1..9u8,
        ) {
            let assignment = assignment_for(&nodes);
            let up = up & ((1 << assignment.member_count) - 1);
            let table = assignment.build_slot_table(max_addresses, |_| up);
            for slot in 0..SLOTS {
                prop_assert_eq!(table.member_mask(slot) & !up, 0);
                prop_assert_eq!(table.member_mask(slot).count_ones(), u32::from(max_addresses).min(up.count_ones()));
            }
        }

        #[test]
        fn the_order_of_nodes_in_the_file_does_not_matter(nodes in arb_nodes(), up in any::<u128>()) {
            let cluster = test_cluster(&nodes);
            let mut reversed = cluster.clone();
            reversed.nodes.reverse();
            let addresses = |source: &Cluster, up: &dyn Fn(IpAddr) -> bool| {
                let all: Vec<IpAddr> = source.members(IpFamily::V4).map(|(_, address)| address.ip).collect();
                let up = all.iter().rev().fold(0, |set, ip| set << 1 | u128::from(up(*ip)));
                let table = NodeAssignment::new(source, IpFamily::V4).build_slot_table(3, |_| up);
                let sets = (0..SLOTS).map(|slot| {
                    let mut set: Vec<IpAddr> =
                        member_indices(table.member_mask(slot)).map(|index| all[usize::from(index)]).collect();
                    set.sort();
                    set
                });
                sets.collect::<Vec<_>>()
            };
            let is_up = |ip: IpAddr| {
                let IpAddr::V4(v4) = ip else { return false };
                up >> v4.octets()[3] & 1 == 1
            };
            prop_assert_eq!(addresses(&cluster, &is_up), addresses(&reversed, &is_up));
        }
    }

    /// Golden values. If this fails, nameservers of different versions would disagree.
    #[test]
    fn assignment_is_stable_across_versions() {
        let assignment = assignment_for(&[(1, 1), (2, 1), (1, 2)]);
        let order = |slot: usize| &assignment.orders[slot * 4..][..4];
        assert_eq!(
            [order(0), order(1), order(31), order(63)],
            [[2, 0, 1, 3], [0, 1, 2, 3], [1, 0, 2, 3], [0, 3, 2, 1]]
        );
        let digits = |numbers: &[u8]| numbers.iter().map(u8::to_string).collect::<String>();
        let firsts: Vec<u8> = (0..64).map(|slot| order(slot)[0]).collect();
        let golden = "2030013110102110331113011010111111112112110312100223100301121110";
        assert_eq!(digits(&firsts), golden);
        let table = assignment.build_slot_table(2, |_| 0b1011);
        assert_eq!(table.sets, [0b0011, 0b1001, 0b1010]);
        let golden = "0010101000200020220001102000022002000220020120000002000100000201";
        assert_eq!(digits(&table.set_indices), golden);
    }

    #[test]
    fn adding_an_address_moves_few_slots() {
        // Rendezvous hashing and quotas: a fourth equal node takes 16 slots, and at most as many again move
        // to keep the quotas.
        let (three, four) = (assignment_for(&[(1, 1); 3]), assignment_for(&[(1, 1); 4]));
        let (three, four) = (three.build_slot_table(1, |_| 0b111), four.build_slot_table(1, |_| 0b1111));
        let moved = (0..SLOTS).filter(|&slot| three.member_mask(slot) != four.member_mask(slot)).count();
        assert!((16..=32).contains(&moved), "{moved} slots moved");
    }

    #[test]
    fn later_positions_follow_the_weights() {
        // Without the first node, its clients go to the others in proportion to their weights.
        let assignment = assignment_for(&[(300, 1), (900, 1), (100, 1)]);
        let table = assignment.build_slot_table(1, |_| 0b101);
        let heavy = (0..SLOTS).filter(|&slot| table.member_mask(slot) == 1).count();
        assert!((43..=53).contains(&heavy), "expected about 48 of 64 slots, got {heavy}");
    }

    #[test]
    fn a_cluster_without_the_family_has_one_empty_set() {
        let table =
            NodeAssignment::new(&test_cluster(&[(1, 1)]), IpFamily::V6).build_slot_table(8, |_| u128::MAX);
        assert_eq!((table.sets.as_slice(), table.member_mask(63)), ([0].as_slice(), 0));
    }

    #[test]
    fn log2_is_exact_at_powers_of_two_and_close_elsewhere() {
        assert_eq!((log2_fixed_point(1), log2_fixed_point(1 << 63)), (0, 63 << 32));
        for x in [3, 10, 0x1234_5678_9abc, u64::MAX] {
            let approx = log2_fixed_point(x) as f64 / f64::from(1u32 << 16) / f64::from(1u32 << 16);
            assert!(((x as f64).log2() - approx).abs() < 1e-6, "{x}");
        }
    }

    #[test]
    fn cached_assignment_is_reused_for_the_same_members() {
        let two = test_cluster(&[(1, 1), (2, 1)]);
        let original = NodeAssignment::new_cached(&two, IpFamily::V4, &AssignmentCache::new());
        let cache = AssignmentCache::from([(original.fingerprint(), Arc::clone(&original))]);
        assert!(Arc::ptr_eq(&NodeAssignment::new_cached(&two, IpFamily::V4, &cache), &original));
        for other in
            [test_cluster(&[(1, 1), (3, 1)]), test_cluster(&[(1, 1)]), test_cluster(&[(1, 2), (2, 1)])]
        {
            assert_eq!(
                *NodeAssignment::new_cached(&other, IpFamily::V4, &cache),
                NodeAssignment::new(&other, IpFamily::V4)
            );
            assert_ne!(
                NodeAssignment::new_cached(&other, IpFamily::V4, &cache).fingerprint(),
                original.fingerprint()
            );
        }
    }
}
