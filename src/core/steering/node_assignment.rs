//! Assigns the nodes of a pool to node slots, by weighted rendezvous hashing.
//!
//! An address's score in a slot depends only on that address and its weight. A node that joins, leaves or
//! fails therefore never moves clients between other nodes. See docs/design.md, "Slots and shares".
//!
//! Clients spread evenly over an answer, so longer answers would dilute unequal weights. Those are
//! [dealt](super::weighted_answers) instead.
//!
//! Longer answers use proportionally fewer node slots, such as 512 for `answers = 8`, because each distinct
//! answer costs memory and a DNSSEC signature.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock, OnceLock};

use siphasher::sip128::{Hasher128, SipHasher13};

use super::slots::{NODE_SLOTS, SLOTS, slot_of};
use super::weighted_answers::{WEIGHTED_SLOTS, WeightedMember, deal_answers};
use crate::base::hash::splitmix64;
use crate::topology::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily};
use crate::topology::member_set::MemberSet;

/// The fixed-point scale of a node's weight. It is divisible by 1..=16, so that a node's addresses can share
/// the weight evenly.
const WEIGHT_SCALE: u64 = 720_720;

/// One quantile of the exponential distribution for each node slot, ascending, in fixed point. Computed with
/// integers, so that every machine gets the same values.
static QUANTILES: LazyLock<Vec<u64>> = LazyLock::new(|| {
    let halves = 2 * u64::from(NODE_SLOTS);
    let quantile = |rest: u64| (log2_fixed_point(halves) - log2_fixed_point(rest)) << 27;
    (1..halves).rev().step_by(2).map(quantile).collect()
});

/// How many addresses an answer has. It has fewer if the weights of the nodes in rotation require it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AnswerSize {
    /// The upper limit; 1..=64.
    pub max_addresses: u8,
    /// Whether a resolver's clients should stay on their node. Unequal weights then allow only one address, and a full node
    /// stays in answers.
    pub is_sticky: bool,
}

impl AnswerSize {
    pub const fn at_most(max_addresses: u8) -> AnswerSize {
        AnswerSize { max_addresses, is_sticky: false }
    }
}

/// For each node slot, an order of preference over the members of a pool.
#[derive(Debug)]
pub struct NodeAssignment {
    members: Box<[PoolMember]>,
    all: MemberSet,
    /// For each node slot, the indices of all members, most preferred first. Most pools fit in one answer,
    /// and never need this table.
    orders: OnceLock<Box<[u8]>>,
    fingerprint: u128,
}

/// Assignments from the previous configuration, by fingerprint. A reload recomputes only those whose members
/// changed.
pub type AssignmentCache = HashMap<u128, Arc<NodeAssignment>>;

/// The members in each node slot's answer, stored as sets that slots share.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotTable {
    /// Indices into `sets`, by node slot modulo the length, which is a power of two and at least [`SLOTS`].
    /// Empty if there is only one set.
    pub set_indices: Box<[u16]>,
    /// Distinct sets of members.
    pub sets: Vec<MemberSet>,
}

/// One address of a pool.
#[derive(Debug, Hash)]
struct PoolMember {
    /// The address's part of its node's weight, scaled by [`WEIGHT_SCALE`].
    scaled_weight: u64,
    /// A hash of the address.
    seed: u64,
    /// The members that have the same `scaled_weight`.
    same_weight: MemberSet,
}

impl NodeAssignment {
    /// Assigns a cluster's addresses in one family. Addresses beyond [`FAMILY_ADDRESSES_MAX`] get no slot.
    pub fn new(cluster: &Cluster, family: IpFamily) -> NodeAssignment {
        let addresses: Vec<_> = cluster.members(family).take(FAMILY_ADDRESSES_MAX).collect();
        let mut members = Vec::new();
        let mut by_weight: HashMap<u64, MemberSet> = HashMap::new();
        for siblings in addresses.chunk_by(|a, b| a.0.key == b.0.key) {
            for (node, address) in siblings {
                let scaled_weight = u64::from(node.weight) * WEIGHT_SCALE / siblings.len() as u64;
                by_weight.entry(scaled_weight).or_default().insert(members.len());
                members.push(PoolMember {
                    scaled_weight,
                    seed: hash_address(address.ip),
                    same_weight: MemberSet::EMPTY,
                });
            }
        }
        members.iter_mut().for_each(|member| member.same_weight = by_weight[&member.scaled_weight]);

        let members: Box<[PoolMember]> = members.into();
        let mut hasher = SipHasher13::new();
        members.hash(&mut hasher);
        NodeAssignment {
            members,
            all: MemberSet::first_n(addresses.len()),
            orders: OnceLock::new(),
            fingerprint: hasher.finish128().as_u128(),
        }
    }

    /// Like [`NodeAssignment::new`], but reuses the assignment in `cache` for the same addresses and weights.
    pub(crate) fn new_cached(
        cluster: &Cluster,
        family: IpFamily,
        cache: &AssignmentCache,
    ) -> Arc<NodeAssignment> {
        let new = NodeAssignment::new(cluster, family);
        let assignment = cache.get(&new.fingerprint).cloned().unwrap_or_else(|| Arc::new(new));
        // Dynamic names select their members on the query path, which must not build the table.
        if cluster.writer.is_some() && assignment.members.len() > 1 {
            assignment.orders();
        }
        assignment
    }

    /// Returns the key of this assignment in an [`AssignmentCache`].
    pub fn fingerprint(&self) -> u128 {
        self.fingerprint
    }

    /// Selects the answer for every node slot. `up_in_slot` returns the members that may be served in a slot,
    /// 0..64.
    pub fn build_slot_table(&self, size: AnswerSize, up_in_slot: impl Fn(u8) -> MemberSet) -> SlotTable {
        let up_by_slot: Vec<MemberSet> = (0..SLOTS).map(up_in_slot).collect();
        let mut dealt: HashMap<MemberSet, Option<Vec<MemberSet>>> = HashMap::new();
        let mut slot_count = u16::from(SLOTS);
        for up in up_by_slot.chunk_by(|a, b| a == b).map(|run| run[0]) {
            let needed = match dealt.entry(up).or_insert_with(|| self.deal_answers(size, up & self.all)) {
                Some(_) => WEIGHTED_SLOTS,
                None => self.binding_limit(size, up & self.all).map_or(0, node_slot_count),
            };
            slot_count = slot_count.max(needed);
        }

        let has_dealt = dealt.values().any(Option::is_some);
        let dealt_by_slot: Vec<_> =
            if has_dealt { up_by_slot.iter().map(|up| dealt[up].as_deref()).collect() } else { Vec::new() };
        let mut sets = Vec::new();
        let mut indices = hashbrown::HashMap::new();
        let set_indices = (0..slot_count).map(|node_slot| {
            let slot = usize::from(slot_of(node_slot));
            let set = match dealt_by_slot.get(slot) {
                Some(Some(answers)) => answers[usize::from(node_slot % WEIGHTED_SLOTS)],
                _ => self.select_members(node_slot, size, up_by_slot[slot]),
            };
            *indices.entry(set).or_insert_with(|| {
                sets.push(set);
                (sets.len() - 1) as u16 // At most one set per node slot.
            })
        });
        let set_indices: Box<[u16]> = set_indices.collect();
        SlotTable { set_indices: if sets.len() == 1 { Box::default() } else { set_indices }, sets }
    }

    /// Returns `None` unless the weights in `up` are unequal, and allow more than one address.
    fn deal_answers(&self, size: AnswerSize, up: MemberSet) -> Option<Vec<MemberSet>> {
        if size.is_sticky || up.is_subset(self.members[up.iter().next()?].same_weight) {
            return None;
        }

        let members = up.iter().map(|index| {
            let PoolMember { scaled_weight, seed, .. } = self.members[index];
            WeightedMember { weight: scaled_weight, seed, index }
        });
        deal_answers(members.collect(), size.max_addresses)
    }

    /// Selects the most preferred members of `up` that fit in an answer, which is one if their weights are unequal. The
    /// nodes of dynamic names have equal weights.
    pub(crate) fn select_members(&self, node_slot: u16, size: AnswerSize, up: MemberSet) -> MemberSet {
        let up = up & self.all;
        let Some(limit) = self.binding_limit(size, up) else { return up };
        let order = self.member_order(node_slot & (node_slot_count(limit) - 1));
        let preferred = order.iter().map(|&member| usize::from(member)).filter(|&member| up.contains(member));
        preferred.take(limit.into()).collect()
    }

    /// Returns the indices of all members, in the order of preference of `node_slot`.
    #[inline]
    pub(crate) fn member_order(&self, node_slot: u16) -> &[u8] {
        &self.orders()[usize::from(node_slot % NODE_SLOTS) * self.members.len()..][..self.members.len()]
    }

    /// Returns the number of addresses in an answer, or `None` if it has all members of `up`.
    fn binding_limit(&self, size: AnswerSize, up: MemberSet) -> Option<u8> {
        let first = self.members.get(up.iter().next()?)?;
        let limit = if up.is_subset(first.same_weight) { size.max_addresses } else { 1 };
        (up.len() > limit.into()).then_some(limit)
    }

    #[inline]
    fn orders(&self) -> &[u8] {
        self.orders.get_or_init(|| rank_members(&self.members))
    }
}

/// Returns how many node slots answers of `limit` addresses distinguish. Longer answers reach every node with
/// fewer slots, and each distinct answer costs memory and a DNSSEC signature.
fn node_slot_count(limit: u8) -> u16 {
    (NODE_SLOTS >> u16::from(limit).next_power_of_two().trailing_zeros()).max(SLOTS.into())
}

/// Sorts the members in each node slot by ascending score.
///
/// A score is an exponential draw divided by the weight, so each member wins in proportion to its weight.
/// Every member draws each of the [`QUANTILES`] exactly once, which halves the variance of its share.
fn rank_members(members: &[PoolMember]) -> Box<[u8]> {
    let mut sorted: Vec<(&PoolMember, u8, Vec<u16>)> =
        members.iter().zip(0..).map(|(member, index)| (member, index, shuffle_slots(member.seed))).collect();
    // Ties must not depend on the order in the file.
    sorted.sort_by_key(|(member, ..)| (member.scaled_weight, member.seed));
    // Members of equal weight have the same scores, in different slots.
    let groups: Vec<_> = sorted.chunk_by(|a, b| a.0.scaled_weight == b.0.scaled_weight).collect();
    let mut draws: Vec<(u64, u8, u16)> = Vec::with_capacity(groups.len() * QUANTILES.len());
    for (group, group_index) in groups.iter().zip(0..) {
        let weight = group[0].0.scaled_weight;
        draws.extend(QUANTILES.iter().zip(0..).map(|(quantile, nth)| (quantile / weight, group_index, nth)));
    }
    draws.sort_by_key(|(score, ..)| *score);
    let mut orders = vec![0; members.len() * QUANTILES.len()];
    let mut next: Vec<usize> = (0..QUANTILES.len()).map(|slot| slot * members.len()).collect();
    for (_, group_index, nth) in draws {
        for (_, index, slots) in groups[usize::from(group_index)] {
            let position = &mut next[usize::from(slots[usize::from(nth)])];
            orders[*position] = *index;
            *position += 1;
        }
    }
    orders.into()
}

/// Returns all node slots in a pseudorandom order (Fisher-Yates shuffle).
fn shuffle_slots(seed: u64) -> Vec<u16> {
    let mut slots: Vec<u16> = (0..NODE_SLOTS).collect();
    for last in 1..u64::from(NODE_SLOTS) {
        let other = ((splitmix64(seed.wrapping_add(last)) >> 32) * (last + 1)) >> 32;
        slots.swap(last as usize, other as usize);
    }
    slots
}

fn hash_address(address: IpAddr) -> u64 {
    match address {
        IpAddr::V4(v4) => splitmix64((u64::from(u32::from(v4)) << 32) ^ 4),
        IpAddr::V6(v6) => {
            let v6 = u128::from(v6);
            splitmix64(splitmix64((v6 >> 64) as u64 ^ 6) ^ v6 as u64)
        }
    }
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

    const ONE: AnswerSize = AnswerSize::at_most(1);
    const WEIGHTED: AnswerSize = AnswerSize::at_most(8);

    /// Builds a cluster from each node's weight and number of IPv4 addresses.
    fn test_cluster(nodes: &[(u32, u8)]) -> Cluster {
        let nodes = nodes.iter().zip(1..).map(|(&(weight, addresses), n)| Node {
            key: format!("sin-{n}").into(),
            addresses: (1..=addresses)
                .map(|host| IpAddr::from([10, 0, n, host]))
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

    /// Nodes and a limit for which answers are not dealt: any nodes with one address in an answer, or equal ones.
    fn arb_undealt_nodes() -> impl Strategy<Value = (Vec<(u32, u8)>, u8)> {
        (arb_nodes(), prop_oneof![Just(1), 2..9u8]).prop_map(|(nodes, limit)| {
            if limit == 1 { (nodes, 1) } else { (vec![nodes[0]; nodes.len()], limit) }
        })
    }

    fn arb_nodes() -> impl Strategy<Value = Vec<(u32, u8)>> {
        prop::collection::vec((prop_oneof![1..=2u32, 1..=1000u32], 1..=3u8), 2..12)
    }

    fn arb_members() -> impl Strategy<Value = MemberSet> {
        any::<u128>().prop_map(from_bits)
    }

    fn from_bits(bits: u128) -> MemberSet {
        (0..128).filter(|member| bits >> member & 1 == 1).collect()
    }

    fn answers(assignment: &NodeAssignment, size: AnswerSize, up: MemberSet) -> Vec<MemberSet> {
        let SlotTable { set_indices, sets } = assignment.build_slot_table(size, |_| up);
        let indices = set_indices.iter().cycle().chain(std::iter::repeat(&0));
        indices.take(NODE_SLOTS.into()).map(|index| sets[usize::from(*index)]).collect()
    }

    /// Returns the fraction of clients that connect to one of `members`.
    fn client_share(answers: &[MemberSet], members: MemberSet) -> f64 {
        let part = |set: &MemberSet| (*set & members).len() as f64 / set.len() as f64;
        answers.iter().map(part).sum::<f64>() / answers.len() as f64
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn nodes_get_clients_by_weight_however_many_addresses_they_have(nodes in arb_nodes()) {
            let answers = answers(&assignment_for(&nodes), ONE, MemberSet::ALL);
            let total: u32 = nodes.iter().map(|node| node.0).sum();
            let mut index = 0;
            for (weight, addresses) in nodes {
                let share = client_share(&answers, from_bits(((1 << addresses) - 1) << index));
                index += u32::from(addresses);
                prop_assert!((share - f64::from(weight) / f64::from(total)).abs() < 0.04, "{}", share);
            }
        }

        #[test]
        fn listing_a_node_that_is_not_up_changes_no_answer(
            nodes in arb_nodes(), max_addresses in 1..9u8, is_sticky in any::<bool>(),
        ) {
            let size = AnswerSize { max_addresses, is_sticky };
            let running = assignment_for(&nodes[..nodes.len() - 1]);
            let listed = assignment_for(&nodes);
            prop_assert!(answers(&running, size, MemberSet::ALL) == answers(&listed, size, running.all));
        }

        #[test]
        fn losing_a_node_moves_only_its_own_clients(
            (nodes, limit) in arb_undealt_nodes(), up in arb_members(), gone in any::<prop::sample::Index>(),
        ) {
            let assignment = assignment_for(&nodes);
            let gone = MemberSet::single(gone.index(assignment.members.len()));
            let [before, after] = [up, up - gone].map(|up| answers(&assignment, AnswerSize::at_most(limit), up));
            for (before, after) in before.into_iter().zip(after) {
                prop_assert!((before - gone).is_subset(after));
                prop_assert!(before.intersects(gone) || before == after);
            }
        }

        #[test]
        fn set_has_requested_size_and_only_up_members(
            (nodes, limit) in arb_undealt_nodes(), up in arb_members(),
        ) {
            let assignment = assignment_for(&nodes);
            let size = AnswerSize::at_most(limit);
            let up = up & assignment.all;
            for (set, node_slot) in answers(&assignment, size, up).into_iter().zip(0..) {
                prop_assert!(set.is_subset(up));
                prop_assert_eq!(set.len(), usize::from(limit).min(up.len()));
                prop_assert_eq!(set, assignment.select_members(node_slot, size, up));
            }
        }

        #[test]
        fn the_order_of_nodes_in_the_file_does_not_matter(nodes in arb_nodes()) {
            let cluster = test_cluster(&nodes);
            let mut reversed = cluster.clone();
            reversed.nodes.reverse();
            let orders = |source: &Cluster| -> Vec<IpAddr> {
                let all: Vec<IpAddr> = source.members(IpFamily::V4).map(|(_, address)| address.ip).collect();
                let assignment = NodeAssignment::new(source, IpFamily::V4);
                assignment.orders().iter().map(|index| all[usize::from(*index)]).collect()
            };
            prop_assert!(orders(&cluster) == orders(&reversed));
        }
    }

    /// Golden values. If this fails, nameservers of different versions would disagree.
    #[test]
    fn assignment_is_stable_across_versions() {
        let assignment = assignment_for(&[(1, 1), (2, 1), (1, 2)]);
        let digits = |node_slot| assignment.member_order(node_slot).iter().map(u8::to_string).collect();
        let orders: [String; 8] = [0, 1, 31, 63, 64, 511, 2048, 4095].map(digits);
        assert_eq!(orders.join(" "), "2103 1023 0231 1032 3210 1302 1320 0132");
    }

    #[test]
    fn every_node_of_a_large_cluster_gets_its_share() {
        for count in [10, 100, FAMILY_ADDRESSES_MAX] {
            let assignment = assignment_for(&vec![(1, 1); count]);
            for limit in [1, 2, 3, 8, 64] {
                let answers = answers(&assignment, AnswerSize::at_most(limit), MemberSet::ALL);
                let tolerance = if count == 10 { 0.15 } else { 0.65 };
                for member in 0..count {
                    let ratio = client_share(&answers, MemberSet::single(member)) * count as f64;
                    assert!(
                        (ratio - 1.0).abs() < tolerance,
                        "{member} of {count}, answers = {limit}: {ratio}"
                    );
                }
            }
        }
    }

    #[test]
    fn node_with_two_addresses_gets_its_own_share() {
        let answers = answers(&assignment_for(&[(1, 2), (1, 1), (1, 1)]), WEIGHTED, MemberSet::ALL);
        for (members, share) in [(0b0001, 1.0 / 6.0), (0b0010, 1.0 / 6.0), (0b0100, 1.0 / 3.0)] {
            assert!((client_share(&answers, from_bits(members)) - share).abs() < 0.01, "{members:b}");
        }
    }

    #[test]
    fn clients_of_a_failed_node_follow_the_remaining_weights() {
        let answers = answers(&assignment_for(&[(300, 1), (900, 1), (100, 1)]), ONE, from_bits(0b101));
        assert!((client_share(&answers, MemberSet::single(0)) - 0.75).abs() < 0.02);
    }

    #[test]
    fn answers_are_shortened_only_while_the_weights_in_rotation_differ() {
        let assignment = assignment_for(&[(8, 1), (1, 1), (1, 1)]);
        let size = WEIGHTED;
        assert_eq!(answers(&assignment, size, from_bits(0b111)), answers(&assignment, ONE, from_bits(0b111)));
        assert_eq!(assignment.build_slot_table(size, |_| from_bits(0b110)).sets, [from_bits(0b110)]);
    }

    #[test]
    fn unequal_weights_get_their_shares_from_the_longest_answers_that_allow_it() {
        let choices: [&[u32]; 5] =
            [&[10, 11], &[1, 2], &[1, 2, 4, 10], &[5, 17, 33, 60, 79, 100], &[10, 500, 1000]];
        for seed in 0..200 {
            let choices = choices[seed as usize % choices.len()];
            let pick = |node: u64| (choices[splitmix64(seed << 8 | node) as usize % choices.len()], 1);
            let nodes: Vec<(u32, u8)> = (0..[2, 3, 4, 5, 8, 20, 64][seed as usize % 7]).map(pick).collect();
            let total: u32 = nodes.iter().map(|node| node.0).sum();
            let largest = nodes.iter().map(|node| node.0).max().unwrap();

            let assignment = assignment_for(&nodes);
            let weighted = answers(&assignment, WEIGHTED, MemberSet::ALL);
            if nodes.iter().all(|node| node.0 == largest) {
                assert_eq!(weighted, answers(&assignment, AnswerSize::at_most(8), MemberSet::ALL));
                continue;
            }

            let single = answers(&assignment, ONE, MemberSet::ALL);
            assert_eq!(
                answers(&assignment, AnswerSize { is_sticky: true, ..WEIGHTED }, MemberSet::ALL),
                single
            );
            assert!(
                weighted.iter().all(|answer| answer.len() as u32 == (total / largest).min(8)),
                "{nodes:?}"
            );
            for (member, (weight, _)) in nodes.iter().enumerate() {
                let wanted = f64::from(*weight) / f64::from(total);
                let error = |answers| (client_share(answers, MemberSet::single(member)) / wanted - 1.0).abs();
                assert!(error(&weighted) <= error(&single).max(0.1), "{member} of {nodes:?}");
            }
        }
    }

    #[test]
    fn losing_one_of_unequal_nodes_moves_few_other_clients() {
        let nodes: Vec<(u32, u8)> = (0..24).map(|node| (1 + node % 2, 1)).collect();
        let assignment = assignment_for(&nodes);
        let before = answers(&assignment, WEIGHTED, MemberSet::ALL);
        for gone in [0, 1].map(MemberSet::single) {
            let after = answers(&assignment, WEIGHTED, assignment.all - gone);
            let moved: usize =
                before.iter().zip(after).map(|(before, after)| (*before - gone - after).len()).sum();
            assert!(moved < 8 * before.len() / 20, "{moved}");
        }
    }

    #[test]
    fn a_pool_that_fits_in_an_answer_needs_no_tables() {
        let assignment = assignment_for(&[(1, 1); 8]);
        let table = assignment.build_slot_table(AnswerSize::at_most(8), |_| MemberSet::ALL);
        assert_eq!(table, SlotTable { set_indices: Box::default(), sets: vec![from_bits(0xff)] });
        assert!(assignment.orders.get().is_none());
    }

    #[test]
    fn a_cluster_without_the_family_has_one_empty_set() {
        let assignment = NodeAssignment::new(&test_cluster(&[(1, 1)]), IpFamily::V6);
        assert_eq!(assignment.build_slot_table(ONE, |_| MemberSet::ALL).sets, [MemberSet::EMPTY]);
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
            assert_ne!(
                NodeAssignment::new_cached(&other, IpFamily::V4, &cache).fingerprint(),
                original.fingerprint()
            );
        }
    }
}
