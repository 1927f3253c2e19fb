//! Assigns the nodes of a pool to slots.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use siphasher::sip128::{Hasher128, SipHasher13};

use super::slots::{SLOTS, mix};
use crate::places::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily};

/// Each unit of a node's weight counts as this many parts, so that its addresses can share them evenly: the number is
/// divisible by 1..=16.
const PARTS: u64 = 720_720;

/// For each slot, an order of preference over the members of a pool, which are all addresses of one family of one
/// cluster.
///
/// First places are assigned by weight: a node's quota of the 64 slots, rounded by largest remainder. Later places
/// follow a weighted rendezvous hash. The order depends only on the members, not on which of them are up, and not on
/// their order in the file. A member's number is its index in [`Cluster::members`].
#[derive(Clone, Debug, PartialEq)]
pub struct Dealt {
    /// For each slot, the numbers of all members, the preferred one first.
    orders: Box<[u8]>,
    members: usize,
    /// A hash of the members.
    print: u128,
}

/// Orders of an earlier load, by the hash of their members: a reload computes only those whose members changed.
pub type EarlierOrders = HashMap<u128, Arc<Dealt>>;

/// The addresses that each slot answers, as a few sets that slots share.
#[derive(Clone, Debug, PartialEq)]
pub struct SlotTable {
    /// For each slot, an index into `sets`.
    pub set_of: [u8; SLOTS as usize],
    /// Distinct sets of members, as masks: bit n is member n.
    pub sets: Vec<u128>,
}

impl SlotTable {
    /// The set of a slot, as a mask: bit n is member n.
    #[inline]
    pub fn set(&self, slot: u8) -> u128 {
        self.sets[usize::from(self.set_of[usize::from(slot % SLOTS)])]
    }
}

/// The numbers of the members in a set, ascending.
pub fn members(set: u128) -> impl Iterator<Item = u8> {
    let rest = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
    rest.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as u8)
}

/// One address of a pool.
struct Member<'a> {
    node: &'a str,
    /// The weight of the node.
    weight: u64,
    /// The address's part of that weight, where [`PARTS`] stand for a weight of 1.
    part: u64,
    address: IpAddr,
    /// How many first places the address has yet to get.
    quota: u64,
}

impl Dealt {
    /// Assigns the addresses of one family of a cluster. Those beyond [`FAMILY_ADDRESSES_MAX`] get no slot.
    pub fn new(cluster: &Cluster, family: IpFamily) -> Dealt {
        let members = members_of(cluster, family);
        let print = print_of(&members);
        Dealt::of(members, print)
    }

    /// [`Dealt::new`], but takes the order from an earlier load if that had the same members.
    pub fn known(cluster: &Cluster, family: IpFamily, earlier: &EarlierOrders) -> Arc<Dealt> {
        let members = members_of(cluster, family);
        let print = print_of(&members);
        earlier.get(&print).cloned().unwrap_or_else(|| Arc::new(Dealt::of(members, print)))
    }

    /// The hash of the members.
    pub fn print(&self) -> u128 {
        self.print
    }

    fn of(mut members: Vec<Member<'_>>, print: u128) -> Dealt {
        deal_quotas(&mut members);
        let mut tickets: Vec<(u128, u8, u8)> = Vec::with_capacity(members.len() * usize::from(SLOTS));
        for slot in 0..SLOTS {
            for (number, member) in (0..).zip(&members) {
                tickets.push((ticket(slot, member), slot, number));
            }
        }
        tickets.sort_unstable();
        // First places go by the lowest tickets of all, while the slot is free and the member has quota left.
        let mut first = [None; SLOTS as usize];
        for &(_, slot, number) in &tickets {
            let member = &mut members[usize::from(number)];
            let place = &mut first[usize::from(slot)];
            if place.is_none() && member.quota > 0 {
                *place = Some(number);
                member.quota -= 1;
            }
        }
        // Later places go by the slot's own tickets, the lowest first.
        tickets.sort_by_key(|ticket| ticket.1); // Stable: keeps the order by ticket within a slot.
        let mut orders = Vec::with_capacity(tickets.len());
        for (slot, of_slot) in tickets.chunk_by(|a, b| a.1 == b.1).enumerate() {
            orders.extend(first[slot]);
            orders
                .extend(of_slot.iter().map(|ticket| ticket.2).filter(|&number| Some(number) != first[slot]));
        }
        Dealt { orders: orders.into(), members: members.len(), print }
    }

    /// Takes for each slot the first `answers` members that are up, in the slot's order. `up` gives them as a mask: bit
    /// n is member n.
    pub fn table(&self, answers: u8, up: impl Fn(u8) -> u128) -> SlotTable {
        let mut sets: Vec<u128> = Vec::new();
        let mut set_of = [0; SLOTS as usize];
        for (slot, set_of) in set_of.iter_mut().enumerate() {
            let set = self.first(slot as u8, answers, up(slot as u8));
            let at = sets.iter().position(|&known| known == set).unwrap_or_else(|| {
                sets.push(set);
                sets.len() - 1
            });
            *set_of = at as u8; // At most one set per slot.
        }
        SlotTable { set_of, sets }
    }

    /// The first `answers` members of the mask `up` in a slot's order, as a mask.
    pub fn first(&self, slot: u8, answers: u8, up: u128) -> u128 {
        let order = &self.orders[usize::from(slot % SLOTS) * self.members..][..self.members];
        let up = order.iter().filter(|&&member| up >> member & 1 == 1);
        up.take(usize::from(answers)).fold(0, |set, member| set | 1 << member)
    }
}

fn members_of(cluster: &Cluster, family: IpFamily) -> Vec<Member<'_>> {
    let all = cluster.members(family).take(FAMILY_ADDRESSES_MAX);
    all.map(|(node, address)| Member {
        node: &node.key,
        weight: u64::from(node.weight),
        part: 0,
        address: address.ip,
        quota: 0,
    })
    .collect()
}

/// A hash of all that an order depends on.
fn print_of(members: &[Member<'_>]) -> u128 {
    let mut hash = SipHasher13::new();
    members.iter().for_each(|member| (member.node, member.weight, member.address).hash(&mut hash));
    hash.finish128().as_u128()
}

/// Divides the slots among nodes by weight, then each node's slots among its addresses evenly.
///
/// Two steps keep a node with many addresses as close to its share as one with a single address.
fn deal_quotas(members: &mut [Member<'_>]) {
    // Sorts by key and address, so that ties do not depend on the order of the file.
    let mut sorted: Vec<&mut Member<'_>> = members.iter_mut().collect();
    sorted.sort_by_key(|member| (member.node, member.address));
    let mut nodes: Vec<&mut [&mut Member<'_>]> = sorted.chunk_by_mut(|a, b| a.node == b.node).collect();
    let total: u64 = nodes.iter().map(|node| node[0].weight).sum();
    let whole = |weight: u64| u64::from(SLOTS) * weight / total;
    let rest = |weight: u64| u64::from(SLOTS) * weight % total;
    let left = u64::from(SLOTS) - nodes.iter().map(|node| whole(node[0].weight)).sum::<u64>();
    nodes.sort_by_key(|node| std::cmp::Reverse(rest(node[0].weight))); // Stable: ties by key.
    for (rank, node) in (0..).zip(nodes) {
        let weight = node[0].weight;
        let slots = whole(weight) + u64::from(rank < left);
        let addresses = node.len() as u64;
        for (nth, member) in (0..).zip(node) {
            member.part = weight * PARTS / addresses;
            member.quota = slots / addresses + u64::from(nth < slots % addresses);
        }
    }
}

/// Draws from an exponential distribution whose rate is the member's weight. The lowest ticket wins, so that each
/// member wins in proportion to its weight (weighted rendezvous hashing). Uses integers, so that every machine draws
/// the same.
fn ticket(slot: u8, member: &Member<'_>) -> u128 {
    let identity = match member.address {
        IpAddr::V4(v4) => mix((u64::from(u32::from(v4)) << 32) ^ 4),
        IpAddr::V6(v6) => {
            let v6 = u128::from(v6);
            mix(mix((v6 >> 64) as u64 ^ 6) ^ v6 as u64)
        }
    };
    let draw = mix(identity ^ mix(u64::from(slot))) | 1;
    (u128::from((64 << 32) - log2(draw)) << 64) / u128::from(member.part)
}

/// The binary logarithm of `x` (not 0) with 32 fractional bits, rounded down.
fn log2(x: u64) -> u64 {
    let mut log = u64::from(x.ilog2());
    // The mantissa is a fixed-point number in 1..2 with 63 fractional bits. Each squaring yields one more bit of the
    // logarithm.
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
    use crate::places::cluster::{Node, NodeAddress};
    use crate::places::geo::location::GeoPoint;

    /// A cluster of nodes, each with a weight and a number of IPv4 addresses.
    fn cluster(nodes: &[(u32, u8)]) -> Cluster {
        let nodes = nodes.iter().zip(1..).map(|(&(weight, addresses), n)| Node {
            key: format!("sin-{n}").into(),
            addresses: (1..=addresses)
                .map(|host| IpAddr::from([203, 0, 113, n * 5 + host]))
                .map(NodeAddress::new)
                .collect(),
            weight,
            static_override: None,
        });
        let nodes = nodes.collect();
        Cluster::new("sin", GeoPoint::new(0.0, 0.0).unwrap(), nodes)
    }

    fn dealt(nodes: &[(u32, u8)]) -> Dealt {
        Dealt::new(&cluster(nodes), IpFamily::V4)
    }

    fn nodes() -> impl Strategy<Value = Vec<(u32, u8)>> {
        prop::collection::vec((1..=1000u32, 1..=5u8), 1..20)
    }

    /// How many slots have a member of `set` first.
    fn first_places(dealt: &Dealt, set: u128) -> u32 {
        let table = dealt.table(1, |_| u128::MAX);
        (0..SLOTS).filter(|&slot| table.set(slot) & set != 0).count() as u32
    }

    proptest! {
        // With all nodes up, no node is more than one slot from its share, however many addresses it has.
        #[test]
        fn with_all_up_no_node_is_more_than_one_slot_from_its_share(nodes in nodes()) {
            let dealt = dealt(&nodes);
            let total: u32 = nodes.iter().map(|node| node.0).sum();
            let mut number = 0;
            for (weight, addresses) in nodes {
                let set = ((1 << addresses) - 1) << number;
                number += u32::from(addresses);
                let share = 64.0 * f64::from(weight) / f64::from(total);
                let slots = first_places(&dealt, set);
                prop_assert!((f64::from(slots) - share).abs() < 1.0, "{} slots, share {}", slots, share);
            }
        }

        // The loss of one node moves only its own clients: sets without it stay, and sets with it keep their other
        // members.
        #[test]
        fn one_node_less_moves_only_its_own_clients(
            nodes in nodes(), up in any::<u128>(), answers in 1..9u8, gone in any::<prop::sample::Index>(),
        ) {
            let dealt = dealt(&nodes);
            let all = (1 << dealt.members) - 1;
            let gone = 1 << gone.index(dealt.members);
            let (before, after) = (dealt.table(answers, |_| up & all), dealt.table(answers, |_| up & all & !gone));
            for slot in 0..SLOTS {
                let (before, after) = (before.set(slot), after.set(slot));
                prop_assert_eq!(before & !gone & !after, 0);
                prop_assert!(before & gone != 0 || before == after);
            }
        }

        // Every set has as many members as `answers` asks for, or all that are up, and no others.
        #[test]
        fn a_set_holds_as_many_as_asked_for_and_only_those_up(
            nodes in nodes(), up in any::<u128>(), answers in 1..9u8,
        ) {
            let dealt = dealt(&nodes);
            let up = up & ((1 << dealt.members) - 1);
            let table = dealt.table(answers, |_| up);
            for slot in 0..SLOTS {
                prop_assert_eq!(table.set(slot) & !up, 0);
                prop_assert_eq!(table.set(slot).count_ones(), u32::from(answers).min(up.count_ones()));
            }
        }

        // The order of nodes in the file does not matter.
        #[test]
        fn the_order_of_nodes_in_the_file_does_not_matter(nodes in nodes(), up in any::<u128>()) {
            let cluster = cluster(&nodes);
            let mut turned = cluster.clone();
            turned.nodes.reverse();
            let addresses = |of: &Cluster, up: &dyn Fn(IpAddr) -> bool| {
                let all: Vec<IpAddr> = of.members(IpFamily::V4).map(|(_, address)| address.ip).collect();
                let up = all.iter().rev().fold(0, |set, ip| set << 1 | u128::from(up(*ip)));
                let table = Dealt::new(of, IpFamily::V4).table(3, |_| up);
                let sets = (0..SLOTS).map(|slot| {
                    let mut set: Vec<IpAddr> =
                        members(table.set(slot)).map(|number| all[usize::from(number)]).collect();
                    set.sort();
                    set
                });
                sets.collect::<Vec<_>>()
            };
            let is_up = |ip: IpAddr| {
                let IpAddr::V4(v4) = ip else { return false };
                up >> v4.octets()[3] & 1 == 1
            };
            prop_assert_eq!(addresses(&cluster, &is_up), addresses(&turned, &is_up));
        }
    }

    /// The example of docs/steering.md. If this fails, nameservers of different versions would disagree.
    #[test]
    fn sets_are_the_same_for_ever() {
        let dealt = dealt(&[(1, 1), (2, 1), (1, 2)]);
        let order = |slot: usize| &dealt.orders[slot * 4..][..4];
        assert_eq!(
            [order(0), order(1), order(31), order(63)],
            [[2, 0, 1, 3], [0, 1, 2, 3], [1, 0, 2, 3], [0, 3, 2, 1]]
        );
        let digits = |numbers: &[u8]| numbers.iter().map(u8::to_string).collect::<String>();
        let firsts: Vec<u8> = (0..64).map(|slot| order(slot)[0]).collect();
        let golden = "2030013110102110331113011010111111112112110312100223100301121110";
        assert_eq!(digits(&firsts), golden);
        let table = dealt.table(2, |_| 0b1011);
        assert_eq!(table.sets, [0b0011, 0b1001, 0b1010]);
        let golden = "0010101000200020220001102000022002000220020120000002000100000201";
        assert_eq!(digits(&table.set_of), golden);
    }

    #[test]
    fn one_address_more_takes_few_slots_from_where_they_were() {
        // Rendezvous hashing and quotas: a fourth equal node takes 16 slots, and at most as many again move to keep the
        // quotas.
        let (three, four) = (dealt(&[(1, 1); 3]), dealt(&[(1, 1); 4]));
        let (three, four) = (three.table(1, |_| 0b111), four.table(1, |_| 0b1111));
        let moved = (0..SLOTS).filter(|&slot| three.set(slot) != four.set(slot)).count();
        assert!((16..=32).contains(&moved), "{moved} slots moved");
    }

    #[test]
    fn later_places_follow_the_weights() {
        // Without the first node, its clients go to the others in proportion to their weights.
        let dealt = dealt(&[(300, 1), (900, 1), (100, 1)]);
        let table = dealt.table(1, |_| 0b101);
        let heavy = (0..SLOTS).filter(|&slot| table.set(slot) == 1).count();
        assert!((43..=53).contains(&heavy), "three quarters of 64, about: {heavy}");
    }

    #[test]
    fn a_cluster_without_the_family_has_one_empty_set() {
        let table = Dealt::new(&cluster(&[(1, 1)]), IpFamily::V6).table(8, |_| u128::MAX);
        assert_eq!((table.sets.as_slice(), table.set(63)), ([0].as_slice(), 0));
    }

    #[test]
    fn the_logarithm_is_exact_at_powers_of_two_and_near_elsewhere() {
        assert_eq!((log2(1), log2(1 << 63)), (0, 63 << 32));
        for x in [3, 10, 0x1234_5678_9abc, u64::MAX] {
            let near = log2(x) as f64 / f64::from(1u32 << 16) / f64::from(1u32 << 16);
            assert!(((x as f64).log2() - near).abs() < 1e-6, "{x}");
        }
    }

    #[test]
    fn an_order_of_before_is_taken_where_the_members_are_the_same() {
        let two = cluster(&[(1, 1), (2, 1)]);
        let made = Dealt::known(&two, IpFamily::V4, &EarlierOrders::new());
        let earlier = EarlierOrders::from([(made.print(), Arc::clone(&made))]);
        assert!(Arc::ptr_eq(&Dealt::known(&two, IpFamily::V4, &earlier), &made));
        for other in [cluster(&[(1, 1), (3, 1)]), cluster(&[(1, 1)]), cluster(&[(1, 2), (2, 1)])] {
            assert_eq!(*Dealt::known(&other, IpFamily::V4, &earlier), Dealt::new(&other, IpFamily::V4));
            assert_ne!(Dealt::known(&other, IpFamily::V4, &earlier).print(), made.print());
        }
    }
}
