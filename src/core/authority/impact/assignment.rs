//! Determines which cluster serves each list and slot, and each node's share of clients.

use std::net::IpAddr;
use std::num::NonZero;

use super::client_weights::{ClientShare, ClientWeights};
use crate::authority::plan::{RouteRole, ServiceRoute};
use crate::authority::snapshot::Snapshot;
use crate::authority::snapshot::after_cname::{RouteClients, slot_mapping};
use crate::authority::snapshot::view::ServiceView;
use crate::steering::choose::{ChoiceReason, ClusterChoice, NoClusterReason, PoolStatus};
use crate::steering::client_classes::RankedList;
use crate::steering::service::AllDownAction;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId};

/// The outcome label of [`ClientAssignment::FailOpen`].
pub(super) const FAIL_OPEN_LABEL: &str = "dead nodes";

/// What a client is assigned: a cluster, or no address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum ClientAssignment<C = ClusterId> {
    /// Nodes of this cluster that are not known to be down.
    Healthy(C),
    /// Nodes of this cluster, although all are down. The client cannot connect.
    FailOpen(C),
    /// NODATA: the client can connect only over the other address family.
    OtherFamily,
    /// SERVFAIL.
    ServFail,
}

impl ClientAssignment {
    pub(super) fn from_choice(choice: Result<ClusterChoice, NoClusterReason>) -> ClientAssignment {
        match choice {
            Err(NoClusterReason::FamilyDown) => ClientAssignment::OtherFamily,
            Err(NoClusterReason::AllDown) => ClientAssignment::ServFail,
            Ok(ClusterChoice { cluster, reason: ChoiceReason::ServeAll }) => {
                ClientAssignment::FailOpen(cluster)
            }
            Ok(ClusterChoice { cluster, .. }) => ClientAssignment::Healthy(cluster),
        }
    }

    /// All slots agree on whether they get a healthy cluster, so this uses only the first.
    pub(super) fn for_clients(clients: &RouteClients<'_>) -> ClientAssignment {
        ClientAssignment::from_choice(clients.choose_cluster(clients.first_slot())).with_cname_outage(clients)
    }

    /// A CNAME may lead to a cluster that works only over IPv6, where `all_down` applies to IPv4 clients.
    pub(super) fn with_cname_outage(self, clients: &RouteClients<'_>) -> ClientAssignment {
        let is_down = |id| clients.service.cluster_state(clients.pools(), id).pool.status == PoolStatus::Down;
        match self {
            ClientAssignment::Healthy(id) if is_down(id) => match clients.service.route.all_down {
                AllDownAction::ServFail => ClientAssignment::ServFail,
                _ => ClientAssignment::FailOpen(id),
            },
            other => other,
        }
    }
}

impl<C> ClientAssignment<C> {
    pub(super) fn map_cluster<D>(self, convert: impl FnOnce(C) -> D) -> ClientAssignment<D> {
        match self {
            ClientAssignment::Healthy(cluster) => ClientAssignment::Healthy(convert(cluster)),
            ClientAssignment::FailOpen(cluster) => ClientAssignment::FailOpen(convert(cluster)),
            ClientAssignment::OtherFamily => ClientAssignment::OtherFamily,
            ClientAssignment::ServFail => ClientAssignment::ServFail,
        }
    }

    pub(super) fn cluster(self) -> Option<C> {
        match self {
            ClientAssignment::Healthy(cluster) | ClientAssignment::FailOpen(cluster) => Some(cluster),
            ClientAssignment::OtherFamily | ClientAssignment::ServFail => None,
        }
    }

    pub(super) fn healthy_cluster(self) -> Option<C> {
        if let ClientAssignment::Healthy(cluster) = self { Some(cluster) } else { None }
    }

    pub(super) fn outcome_label(&self) -> &'static str {
        match self {
            ClientAssignment::Healthy(_) => "answered",
            ClientAssignment::FailOpen(_) => FAIL_OPEN_LABEL,
            ClientAssignment::OtherFamily => NoClusterReason::FamilyDown.name(),
            ClientAssignment::ServFail => NoClusterReason::AllDown.name(),
        }
    }
}

/// Chooses the cluster for one `slot` of `list`. All simulations go through this function, which uses the
/// same code as the query path.
pub(super) fn assign_slot(
    service: ServiceView<'_>,
    list: (&RankedList, u32),
    slot: u8,
) -> (ClientAssignment, Option<ClusterChoice>) {
    let choice = service.choose_cluster(&slot_mapping(list, slot));
    (ClientAssignment::from_choice(choice), choice.ok())
}

/// Assigns the slots of ranked lists to clusters. Chooses only once for consecutive slots that must agree.
pub(super) struct SlotAssigner<'s> {
    service: ServiceView<'s>,
    /// See [`ServiceView::has_uniform_pools`].
    is_uniform: bool,
}

impl<'s> SlotAssigner<'s> {
    pub(super) fn new(snapshot: &'s Snapshot, route: &'s ServiceRoute) -> SlotAssigner<'s> {
        SlotAssigner::from_service(snapshot.service_view(route))
    }

    pub(super) fn from_service(service: ServiceView<'s>) -> SlotAssigner<'s> {
        SlotAssigner { service, is_uniform: service.has_uniform_pools() }
    }

    /// Visits only the slots that are set in `slots` (bit n is slot n).
    pub(super) fn for_each_slot(
        &self,
        list: (&RankedList, u32),
        slots: u64,
        mut visit: impl FnMut(u8, ClientAssignment, Option<ClusterChoice>),
    ) {
        self.for_each_slot_range(list, slots, |range, assignment, choice| {
            iter_slots(range).for_each(|slot| visit(slot, assignment, choice));
        });
    }

    /// Like [`SlotAssigner::for_each_slot`], but visits consecutive slots that must agree together, as a mask.
    pub(super) fn for_each_slot_range(
        &self,
        (list, list_index): (&RankedList, u32),
        mut slots: u64,
        mut visit: impl FnMut(u64, ClientAssignment, Option<ClusterChoice>),
    ) {
        let ServiceView { snapshot, route, .. } = self.service;
        let reranked = snapshot.rank_adjustments.reranked_list(route.group, list_index);
        let start_ranks = reranked.and_then(|reranked| reranked.start_ranks.as_deref());
        // Second choices differ among slots that start at the same rank.
        let follows_start_rank = self.is_uniform && (reranked.is_none() || route.role != RouteRole::Backup);

        while let Some(first) = iter_slots(slots).next() {
            let rest = match (follows_start_rank, start_ranks) {
                (false, _) => slots & !(1 << first),
                (true, None) => 0,
                (true, Some(ranks)) => iter_slots(slots)
                    .find(|slot| ranks[usize::from(*slot)] != ranks[usize::from(first)])
                    .map_or(0, |next| slots >> next << next),
            };

            let (assignment, choice) = assign_slot(self.service, (list, list_index), first);
            visit(slots & !rest, assignment, choice);
            slots = rest;
        }
    }
}

/// Yields the slots that are set in a mask, in ascending order.
pub(super) fn iter_slots(mut slots: u64) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let slot = NonZero::new(slots)?.trailing_zeros() as u8;
        slots &= slots - 1;
        Some(slot)
    })
}

/// The slots of one list that a cluster serves.
#[derive(Clone, Copy)]
pub(super) struct AssignedSlots {
    pub(super) list: u32,
    /// Bit n is set for slot n.
    pub(super) slots: u64,
    pub(super) assignment: ClientAssignment,
}

/// The distribution of a route's clients over clusters and slots.
pub(super) struct RouteAssignments {
    /// For each cluster, the choice that selected it and its client shares by slot. `None` if it has no
    /// clients.
    clusters: Vec<Option<(ClusterChoice, [ClientShare; SLOTS as usize])>>,
    /// For each cluster, the slots that it serves, including those served with down nodes.
    served: Vec<Vec<AssignedSlots>>,
}

impl RouteAssignments {
    /// Evaluates only the slots that have clients according to `weights`.
    pub(super) fn new(
        snapshot: &Snapshot,
        route: &ServiceRoute,
        weights: &ClientWeights,
    ) -> RouteAssignments {
        let plan = &*snapshot.plan;
        let lists = &plan.map(route.map).policy_map.lists;
        let mut clusters = vec![None; plan.inventory.clusters.len()];
        let mut served: Vec<Vec<AssignedSlots>> = vec![Vec::new(); clusters.len()];
        let chooser = SlotAssigner::new(snapshot, route);
        for ((list, list_index), shares) in lists.iter().zip(0..).zip(&weights.lists) {
            let populated = (0..SLOTS).filter(|slot| shares[usize::from(*slot)] != ClientShare::default());
            let populated = populated.fold(0, |slots, slot| slots | 1 << slot);
            chooser.for_each_slot((list, list_index), populated, |slot, assignment, choice| {
                let Some(cluster) = assignment.cluster() else { return };
                let served = &mut served[usize::from(cluster.0)];
                match served
                    .last_mut()
                    .filter(|last| last.list == list_index && last.assignment == assignment)
                {
                    Some(last) => last.slots |= 1 << slot,
                    None => served.push(AssignedSlots { list: list_index, slots: 1 << slot, assignment }),
                }
                if let (ClientAssignment::Healthy(_), Some(choice)) = (assignment, choice) {
                    let entry = &mut clusters[usize::from(cluster.0)];
                    let (_, slot_shares) =
                        entry.get_or_insert((choice, [ClientShare::default(); SLOTS as usize]));
                    slot_shares[usize::from(slot)].add(shares[usize::from(slot)]);
                }
            });
        }
        RouteAssignments { clusters, served }
    }

    /// Includes the slots that get the cluster's down nodes.
    pub(super) fn assigned_slots(&self, cluster: ClusterId) -> &[AssignedSlots] {
        &self.served[usize::from(cluster.0)]
    }

    /// Returns the share of clients that get healthy nodes of `cluster`.
    pub(super) fn cluster_share(&self, cluster: ClusterId) -> ClientShare {
        let mut total = ClientShare::default();
        if let Some((_, slots)) = &self.clusters[usize::from(cluster.0)] {
            slots.iter().for_each(|share| total.add(*share));
        }
        total
    }

    /// Calls `visit` for each distinct answer of `cluster`, with its addresses as concatenated bytes and its
    /// share of all clients. A family without `has_clients` is ignored.
    pub(super) fn for_each_answer(
        &self,
        snapshot: &Snapshot,
        route: &ServiceRoute,
        cluster: ClusterId,
        has_clients: [bool; 2],
        mut visit: impl FnMut(&[u8], f64),
    ) {
        let Some((choice, slots)) = &self.clusters[usize::from(cluster.0)] else { return };
        // Without ECS, the addresses rotate with each answer, so all slots count equally.
        let rotates = !route.ecs && !route.sticky;
        let even_share = self.cluster_share(cluster).combined_share(has_clients) / f64::from(SLOTS);
        let shares = slots.map(|share| if rotates { even_share } else { share.combined_share(has_clients) });
        for (addresses, share) in snapshot.address_sets(route, choice).iter_shares(shares) {
            visit(addresses, share);
        }
    }
}

/// Returns each node's share of the service's clients, by node index. The nodes in an answer get equal parts
/// because their order rotates.
pub(super) fn compute_node_shares(
    assignments: &RouteAssignments,
    snapshot: &Snapshot,
    route: &ServiceRoute,
    id: ClusterId,
    has_clients: [bool; 2],
) -> Vec<f64> {
    let cluster = snapshot.plan.inventory.cluster(id);
    let mut nodes = vec![0.0; cluster.nodes.len()];
    assignments.for_each_answer(snapshot, route, id, has_clients, |bytes, share| {
        let address_len = if route.family == crate::topology::cluster::IpFamily::V4 { 4 } else { 16 };
        let count = bytes.len() / address_len;
        for address in bytes.chunks_exact(address_len) {
            if let Some(node) = find_node_by_address(cluster, address) {
                nodes[node] += share / count as f64;
            }
        }
    });
    nodes
}

/// Returns the index of the node that has the address in `bytes`.
fn find_node_by_address(cluster: &Cluster, bytes: &[u8]) -> Option<usize> {
    let is_match = |ip: IpAddr| match ip {
        IpAddr::V4(v4) => bytes == v4.octets(),
        IpAddr::V6(v6) => bytes == v6.octets(),
    };
    cluster.nodes.iter().position(|node| node.addresses.iter().any(|address| is_match(address.ip)))
}
