//! Determines which cluster answers each list and slot, and how many clients each node gets.

use std::net::IpAddr;

use super::ground::{Ground, Share};
use crate::places::cluster::{Cluster, ClusterId};
use crate::serving::plan::{Placed, Route};
use crate::serving::snapshot::Snapshot;
use crate::serving::snapshot::view::ServiceView;
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason};
use crate::steering::client::AddressSource;
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;

/// The word for [`Seat::Dead`].
pub(super) const DEAD_NODES: &str = "dead nodes";

/// What a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Seat<C = ClusterId> {
    /// Nodes of this cluster that are not known to be down.
    At(C),
    /// Nodes of this cluster, although all are down: the client cannot connect.
    Dead(C),
    /// NODATA: the client can connect only over the other address family.
    OtherFamily,
    /// SERVFAIL.
    Nothing,
}

impl<C> Seat<C> {
    /// Converts the cluster's identifier.
    pub(super) fn map<D>(self, name: impl FnOnce(C) -> D) -> Seat<D> {
        match self {
            Seat::At(cluster) => Seat::At(name(cluster)),
            Seat::Dead(cluster) => Seat::Dead(name(cluster)),
            Seat::OtherFamily => Seat::OtherFamily,
            Seat::Nothing => Seat::Nothing,
        }
    }

    /// The cluster, if there is one.
    pub(super) fn cluster(self) -> Option<C> {
        match self {
            Seat::At(cluster) | Seat::Dead(cluster) => Some(cluster),
            Seat::OtherFamily | Seat::Nothing => None,
        }
    }

    /// What the client gets, in a word.
    pub(super) fn gets(&self) -> &'static str {
        match self {
            Seat::At(_) => "answered",
            Seat::Dead(_) => DEAD_NODES,
            Seat::OtherFamily => NoClusterReason::FamilyDown.name(),
            Seat::Nothing => NoClusterReason::AllDown.name(),
        }
    }
}

/// The cluster that answers a slot of the list with this number. All simulations choose here, by the same code as for queries.
pub(super) fn chosen(
    service: ServiceView<'_>,
    (list, number): (&RankedList, u32),
    slot: u8,
) -> (Seat, Option<ClusterChoice>) {
    let placed = Placed { list, number, slot, scope: 0, tile_bits: 0 };
    let choice = service.choose(&placed);
    let seat = match choice {
        Err(NoClusterReason::FamilyDown) => Seat::OtherFamily,
        Err(NoClusterReason::AllDown) => Seat::Nothing,
        Ok(ClusterChoice { cluster, reason: ChoiceReason::ServeAll }) => Seat::Dead(cluster),
        Ok(ClusterChoice { cluster, .. }) => Seat::At(cluster),
    };
    (seat, choice.ok())
}

/// Determines who answers the slots of lists. Chooses only once for a list where all slots agree.
pub(super) struct Chooser<'s> {
    service: ServiceView<'s>,
    /// Whether each pool is open to all slots or to none.
    is_even: bool,
}

impl<'s> Chooser<'s> {
    pub(super) fn new(snapshot: &'s Snapshot, route: &'s Route) -> Chooser<'s> {
        Chooser::of(snapshot.service(route))
    }

    pub(super) fn of(service: ServiceView<'s>) -> Chooser<'s> {
        let ServiceView { snapshot, route, .. } = service;
        let candidates = snapshot.plan.maps[usize::from(route.map)].candidates.iter();
        let mut open = candidates.map(|id| service.state(&snapshot.pools, *id).pool.open_slots);
        Chooser { service, is_even: open.all(|open| matches!(open, 0 | u64::MAX)) }
    }

    /// Calls `tell` with the choice for each of these slots (bit n: slot n) of a list.
    pub(super) fn each(
        &self,
        (list, number): (&RankedList, u32),
        slots: u64,
        mut tell: impl FnMut(u8, Seat, Option<ClusterChoice>),
    ) {
        let ServiceView { snapshot, route, .. } = self.service;
        let is_even = self.is_even && snapshot.bends.reranked_list(route.group, number).is_none();
        let mut same = None;
        for slot in (0..SLOTS).filter(|slot| slots >> slot & 1 == 1) {
            let choose = || chosen(self.service, (list, number), slot);
            let (seat, choice) = if is_even { *same.get_or_insert_with(choose) } else { choose() };
            tell(slot, seat, choice);
        }
    }
}

/// Slots of a list that one cluster answers.
#[derive(Clone, Copy)]
pub(super) struct Served {
    pub(super) list: u32,
    /// Bit n is set for slot n.
    pub(super) slots: u64,
    pub(super) seat: Seat,
}

/// Where the clients of a route are, by cluster and slot.
pub(super) struct Seats {
    /// For each cluster, the shares of clients by slot, and the choice that led there; `None`: it has no clients.
    clusters: Vec<Option<(ClusterChoice, [Share; SLOTS as usize])>>,
    /// For each cluster, the slots that it answers, even with dead nodes.
    served: Vec<Vec<Served>>,
}

impl Seats {
    pub(super) fn new(snapshot: &Snapshot, route: &Route, ground: &Ground) -> Seats {
        let plan = &*snapshot.plan;
        let lists = &plan.maps[usize::from(route.map)].mapped.lists;
        let mut clusters = vec![None; plan.inventory.clusters.len()];
        let mut served: Vec<Vec<Served>> = vec![Vec::new(); clusters.len()];
        let chooser = Chooser::new(snapshot, route);
        for ((list, number), shares) in lists.iter().zip(0..).zip(&ground.lists) {
            let peopled = (0..SLOTS).filter(|slot| shares[usize::from(*slot)] != Share::default());
            let peopled = peopled.fold(0, |slots, slot| slots | 1 << slot);
            chooser.each((list, number), peopled, |slot, seat, choice| {
                let Some(cluster) = seat.cluster() else { return };
                let served = &mut served[usize::from(cluster.0)];
                match served.last_mut().filter(|last| last.list == number && last.seat == seat) {
                    Some(last) => last.slots |= 1 << slot,
                    None => served.push(Served { list: number, slots: 1 << slot, seat }),
                }
                if let (Seat::At(_), Some(choice)) = (seat, choice) {
                    let there = &mut clusters[usize::from(cluster.0)];
                    let (_, all) = there.get_or_insert((choice, [Share::default(); SLOTS as usize]));
                    all[usize::from(slot)].add(shares[usize::from(slot)]);
                }
            });
        }
        Seats { clusters, served }
    }

    /// The slots that a cluster answers, even with dead nodes.
    pub(super) fn served(&self, cluster: ClusterId) -> &[Served] {
        &self.served[usize::from(cluster.0)]
    }

    /// The share of all clients who are at a cluster.
    pub(super) fn at(&self, cluster: ClusterId) -> Share {
        let mut all = Share::default();
        if let Some((_, slots)) = &self.clusters[usize::from(cluster.0)] {
            slots.iter().for_each(|share| all.add(*share));
        }
        all
    }

    /// Calls `tell` for each slot of a cluster that has clients, with the addresses that it answers and the share of all
    /// clients who get them.
    pub(super) fn answers(
        &self,
        snapshot: &Snapshot,
        route: &Route,
        cluster: ClusterId,
        known: [bool; 2],
        mut tell: impl FnMut(u8, &[u8], f64),
    ) {
        let Some((choice, slots)) = &self.clusters[usize::from(cluster.0)] else { return };
        // Without client subnets the addresses rotate with each answer, so that all slots count equally.
        let turns = !route.ecs && !route.sticky;
        let even = self.at(cluster).of_all(known) / f64::from(SLOTS);
        for (slot, share) in (0..SLOTS).zip(slots) {
            let share = if turns { even } else { share.of_all(known) };
            if share > 0.0 {
                let whose = AddressSource::Subnet { scope_offset: 0, min_scope_len: 0 };
                tell(slot, snapshot.addresses(route, choice, slot, whose, 0).as_bytes(), share);
            }
        }
    }
}

/// The share of all clients that each node of a cluster gets. The nodes of an answer share it evenly, since their order rotates.
pub(super) fn node_shares(
    seats: &Seats,
    snapshot: &Snapshot,
    route: &Route,
    id: ClusterId,
    known: [bool; 2],
) -> Vec<f64> {
    let cluster = snapshot.plan.inventory.cluster(id);
    let mut nodes = vec![0.0; cluster.nodes.len()];
    seats.answers(snapshot, route, id, known, |_, octets, share| {
        let length = if route.family == crate::places::cluster::IpFamily::V4 { 4 } else { 16 };
        let count = octets.len() / length;
        for address in octets.chunks_exact(length) {
            if let Some(node) = node_of(cluster, address) {
                nodes[node] += share / count as f64;
            }
        }
    });
    nodes
}

/// The node of a cluster that has an address.
fn node_of(cluster: &Cluster, octets: &[u8]) -> Option<usize> {
    let has = |ip: IpAddr| match ip {
        IpAddr::V4(v4) => octets == v4.octets(),
        IpAddr::V6(v6) => octets == v6.octets(),
    };
    cluster.nodes.iter().position(|node| node.addresses.iter().any(|address| has(address.ip)))
}
