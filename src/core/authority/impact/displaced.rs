//! Finds the clients that do not get the first cluster of their ranked list, where they go instead, and why.
//!
//! Like [`estimate`](super::estimate), this uses only ranked lists, because a running server does not keep
//! the location table in memory.

pub mod bypass;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::assignment::{ClientAssignment, SlotAssigner, iter_slots};
use super::client_weights::list_address_share;
use super::flow::added_cost_ms;
use crate::authority::dynamic::nodes::NodeSet;
use crate::authority::plan::{Plan, RouteRole, RoutingMap, ServiceRoute};
use crate::authority::snapshot::after_cname::{RouteClients, slot_mapping};
use crate::authority::snapshot::name_groups::{LISTED_NAMES_MAX, NameGroup, collect_name_groups};
use crate::authority::snapshot::view::ServiceView;
use crate::authority::snapshot::{ClusterPools, Snapshot, TargetState};
use crate::steering::choose::{ChoiceReason, ClusterChoice, PoolStatus};
use crate::steering::client::AddressSource;
use crate::steering::client_classes::RankedList;
use crate::steering::service::AllDownAction;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{Cluster, ClusterId, IpFamily};
use crate::topology::member_set::MemberSet;

/// Maximum number of client groups for dynamic names. The smallest are dropped beyond this, so an outage
/// cannot flood the history.
const DYNAMIC_GROUPS_MAX: usize = 256;

/// Why a cluster does not get the clients that prefer it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DisplacementReason {
    /// All of the cluster's nodes are down.
    Down,
    /// A drill simulates the failure of the cluster's nodes.
    Drill,
    /// Fewer nodes are up than the cluster's `min_nodes`.
    Short,
    /// The cluster's nodes have not been probed yet.
    Unprobed,
    /// All nodes of the cluster fail most of their probes.
    Failing,
    /// An override keeps the cluster's nodes out of rotation.
    Override,
    /// The cluster has recovered, but its clients wait for an operator (`failback = "manual"`).
    HeldBack,
    /// The cluster has recovered and is regaining its clients gradually (`ramp`).
    SlowStart,
    /// The cluster has recovered from an outage of all clusters, and is waiting for the others.
    Waiting,
    /// Load balancing has moved the clients.
    Load,
    /// The path to the cluster has become worse than the path to another one.
    Quality,
}

/// The clients of a set of services that always choose the same clusters.
#[derive(Clone, Debug)]
pub struct ClientGroup {
    /// The route of the first service, which is critical if any is.
    pub route: ServiceRoute,
    /// The names of the first few services.
    pub services: Vec<String>,
    /// Number of services not listed in `services`.
    pub unlisted_count: usize,
    /// The total demand of the services.
    pub demand: f64,
    /// The offsets of the services' rows in [`Plan::counter_ids`], each with the number of the group's names
    /// whose answers that row counts. After a CNAME, these are the CNAME's rows.
    pub(crate) counter_rows: BTreeMap<u32, usize>,
    /// Clusters whose inventory has stopped listing IPv6. Unlike a cluster that never had IPv6, they have displaced clients.
    pub(crate) lost_ipv6: BTreeSet<ClusterId>,
    /// For dynamic names, the nodes of one of them.
    nodes: Option<Arc<NodeSet>>,
}

impl ClientGroup {
    /// Creates a group that uses all nodes of the route's clusters, and lists no services.
    pub(super) fn from_route(route: &ServiceRoute) -> ClientGroup {
        ClientGroup {
            route: *route,
            services: Vec::new(),
            unlisted_count: 0,
            demand: 0.0,
            counter_rows: BTreeMap::new(),
            lost_ipv6: BTreeSet::new(),
            nodes: None,
        }
    }

    /// Returns the groups that count each query once, for configured services and dynamic names.
    pub(super) fn collect_steering(snapshots: &[&Snapshot]) -> Vec<ClientGroup> {
        let configured = ClientGroup::collect_static(&snapshots[0].plan, RouteRole::Steering);
        [configured, ClientGroup::collect_dynamic(snapshots)].concat()
    }

    /// Groups the routes of configured services that have `role`, so that a simulation evaluates each group once.
    /// Excludes dynamic zones.
    pub(crate) fn collect_static(plan: &Plan, role: RouteRole) -> Vec<ClientGroup> {
        let mut groups = Vec::new();
        let mut indexes = HashMap::new();
        let routes = plan
            .routes
            .iter()
            .filter(|route| route.role == role && plan.dynamic_config(route.zone).is_none());
        let mut routes: Vec<&ServiceRoute> = routes.collect();
        routes.sort_by_key(|route| !plan.is_critical_route(route));

        for route in routes {
            let index = *indexes.entry(plan.choice_key(route)).or_insert_with(|| {
                groups.push(ClientGroup::from_route(route));
                groups.len() - 1
            });
            let service = plan.service(route.service);
            if route.is_steering() {
                groups[index].demand += service.demand;
            }
            *groups[index].counter_rows.entry(route.counter_offset).or_default() += 1;
            match &mut groups[index] {
                full if full.services.len() == LISTED_NAMES_MAX => full.unlisted_count += 1,
                group => group.services.push(service.owner.to_string()),
            }
        }
        groups
    }

    /// Groups the dynamic names that choose the same clusters in all `snapshots` (see
    /// [`collect_name_groups`]). The number of groups is capped; those with unhealthy nodes come first, then
    /// the largest.
    pub fn collect_dynamic(snapshots: &[&Snapshot]) -> Vec<ClientGroup> {
        let mut groups = collect_name_groups(snapshots);
        let total: usize = groups.iter().map(|group| group.count).sum();
        groups.sort_by_key(|group| Reverse((group.is_impaired, group.count)));
        let to_group = |NameGroup { route, nodes, names, count, .. }| ClientGroup {
            route,
            services: names.iter().map(ToString::to_string).collect(),
            unlisted_count: count - names.len(),
            demand: snapshots[0].plan.service(route.service).demand * count as f64 / total as f64,
            counter_rows: BTreeMap::from([(route.counter_offset, count)]),
            lost_ipv6: BTreeSet::new(),
            nodes: Some(nodes),
        };
        groups.into_iter().take(DYNAMIC_GROUPS_MAX).map(to_group).collect()
    }

    pub(crate) fn view<'s>(&'s self, snapshot: &'s Snapshot) -> ServiceView<'s> {
        ServiceView { snapshot, route: &self.route, nodes: self.nodes.as_deref() }
    }

    /// Returns the first choice of clients that have `list`, or that a CNAME has sent to `cname_cluster`. Clusters without
    /// nodes for these services do not count.
    pub(crate) fn find_home(
        &self,
        snapshot: &Snapshot,
        list: &RankedList,
        cname_cluster: Option<ClusterId>,
    ) -> Option<ClusterId> {
        let service = self.view(snapshot);
        let mut clusters = cname_cluster.into_iter().chain(list.clusters.iter().copied());
        clusters.find(|id| service.has_nodes(*id) || self.lost_ipv6.contains(id))
    }

    /// Returns the map to which [`DisplacedClients::lists`] refers.
    pub(crate) fn client_map<'s>(&'s self, snapshot: &'s Snapshot) -> &'s Arc<RoutingMap> {
        snapshot.plan.map(self.view(snapshot).first_queried().route.map)
    }

    /// Divides the share of `displaced` by the clients' first choice for the CNAME that precedes this group's answers.
    /// Returns `None` if there is no such CNAME.
    pub(crate) fn split_by_cname_home(
        &self,
        snapshot: &Snapshot,
        displaced: &DisplacedClients,
    ) -> Option<BTreeMap<ClusterId, f64>> {
        if self.route.role != RouteRole::AfterCname {
            return None;
        }

        let cname = self.view(snapshot).first_queried();
        let policy_map = &self.client_map(snapshot).policy_map;
        let mut homes = BTreeMap::new();
        for (index, slot_share) in &displaced.lists {
            let clusters = &policy_map.lists[*index as usize].clusters;
            if let Some(home) = clusters.iter().find(|id| cname.has_nodes(**id)) {
                *homes.entry(*home).or_default() += list_address_share(policy_map, *index) * slot_share;
            }
        }
        Some(homes)
    }

    /// Returns each cluster's share of the address space that has it as the first choice.
    pub(crate) fn home_shares(&self, snapshot: &Snapshot) -> BTreeMap<ClusterId, f64> {
        let policy_map = &snapshot.plan.map(self.route.map).policy_map;
        let mut shares = BTreeMap::new();
        for (list, list_index) in policy_map.lists.iter().zip(0..) {
            if let Some(home) = self.find_home(snapshot, list, None) {
                *shares.entry(home).or_insert(0.0) += list_address_share(policy_map, list_index);
            }
        }
        shares
    }

    /// Returns the clusters whose down nodes are served to some of these clients.
    pub(crate) fn fail_open_clusters(&self, snapshot: &Snapshot) -> BTreeSet<ClusterId> {
        let clients = self.view(snapshot).clients();
        let clusters = clients.filter_map(|clients| match ClientAssignment::for_clients(&clients) {
            ClientAssignment::FailOpen(cluster) => Some(cluster),
            ClientAssignment::Healthy(_) | ClientAssignment::OtherFamily | ClientAssignment::ServFail => None,
        });
        clusters.collect()
    }
}

/// Clients of one [`ClientGroup`] that prefer the same cluster and get the same substitute.
#[derive(Clone, Debug, PartialEq)]
pub struct DisplacedClients {
    /// Index into the client groups passed to [`find_displacements`].
    pub client_group: usize,
    /// The first cluster of the clients' ranked lists.
    pub from: ClusterId,
    /// Why `from` does not get the clients.
    pub reason: DisplacementReason,
    /// Whether `from` is down or drained because its inventory lists no node that has started.
    pub is_scaled_to_zero: bool,
    /// The cluster that the clients get, or `None` if they get no address.
    pub to: Option<ClusterId>,
    /// What the clients get: `answered`, `dead nodes`, `nodata` (only the other address family works) or
    /// `servfail`.
    pub outcome: &'static str,
    /// The best cluster that the clients prefer to `to` and that could serve them, with the reason why it
    /// does not.
    pub idle_cluster: Option<(ClusterId, DisplacementReason)>,
    /// The clients' share of the group, 0..=1.
    pub share: f64,
    /// The mean added cost in ms, or `None` if the lists have no costs.
    pub added_ms: Option<f64>,
    /// The indexes of the clients' ranked lists, each with the share of its slots that are displaced.
    pub lists: Vec<(u32, f64)>,
}

/// Which ranked lists to examine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressSpace {
    Public,
    /// The lists without any public address. Their clients have no share.
    Private,
}

/// Finds all clients that do not get healthy nodes of their most preferred cluster, and reports where they go
/// instead and why. Omits those outside the public address space.
pub fn find_displacements(snapshot: &Snapshot, client_groups: &[ClientGroup]) -> Vec<DisplacedClients> {
    find_displacements_in(AddressSpace::Public, snapshot, client_groups)
}

/// Like [`find_displacements`], for the service groups with these indexes, and including private networks. Each result
/// comes with the index of its group.
pub(crate) fn find_group_displacements(
    snapshot: &Snapshot,
    indexes: impl Iterator<Item = usize>,
) -> Vec<(usize, DisplacedClients)> {
    let mut wanted: BTreeSet<usize> = indexes.collect();
    let routes = snapshot.plan.distinct_routes().filter(|route| route.is_serving());
    let routes = routes.filter(|route| wanted.remove(&usize::from(route.group)));
    let groups: Vec<ClientGroup> = routes.map(ClientGroup::from_route).collect();

    let spaces = [AddressSpace::Public, AddressSpace::Private].into_iter();
    let displaced = spaces.flat_map(|space| find_displacements_in(space, snapshot, &groups));
    displaced.map(|clients| (usize::from(groups[clients.client_group].route.group), clients)).collect()
}

pub(super) fn find_displacements_in(
    space: AddressSpace,
    snapshot: &Snapshot,
    client_groups: &[ClientGroup],
) -> Vec<DisplacedClients> {
    let clusters = snapshot.plan.inventory.clusters.iter().zip(&snapshot.pools);
    let clusters: Vec<ClusterNodeFlags> =
        clusters.map(|(cluster, pools)| ClusterNodeFlags::from_pools(cluster, pools)).collect();

    let mut displacements = BTreeMap::new();
    for (client_group, group) in client_groups.iter().enumerate() {
        let service = group.view(snapshot);
        let policy_map = &group.client_map(snapshot).policy_map;
        let chooser = SlotAssigner::from_service(service);
        for clients in service.clients() {
            let (list, list_index) = clients.list;
            let share = list_address_share(policy_map, list_index);
            let list_space = if share > 0.0 { AddressSpace::Public } else { AddressSpace::Private };
            if list_space != space {
                continue;
            }

            let Some(from) = group.find_home(snapshot, list, clients.cname_cluster) else { continue };
            let clients = ListClients::new(clients, &clusters);
            for (assignment, slots) in clients.displaced_slots(&chooser, from) {
                let slot = slots.trailing_zeros() as u8;
                let reason = clients.displacement_reason(from, slot, assignment);
                let idle_cluster = clients.find_idle_cluster(slot, assignment);
                let (displacement, cost) = displacements
                    .entry((client_group, from, reason, assignment, idle_cluster))
                    .or_insert_with(|| {
                        (
                            DisplacedClients {
                                client_group,
                                from,
                                reason,
                                is_scaled_to_zero: clusters[usize::from(from.0)].is_scaled_to_zero
                                    && matches!(
                                        reason,
                                        DisplacementReason::Down | DisplacementReason::Override
                                    ),
                                to: assignment.cluster(),
                                outcome: assignment.outcome_label(),
                                idle_cluster,
                                share: 0.0,
                                added_ms: None,
                                lists: Vec::new(),
                            },
                            0.0,
                        )
                    });
                let slot_share = f64::from(slots.count_ones()) / f64::from(SLOTS);
                displacement.share += share * slot_share;
                displacement.lists.push((list_index, slot_share));
                if let Some(ms) = added_cost_ms(list, ClientAssignment::Healthy(from), assignment)
                    && space == AddressSpace::Public
                {
                    *cost += ms * share * slot_share;
                    displacement.added_ms = Some(*cost / displacement.share);
                }
            }
        }
    }

    displacements.into_values().map(|(displacement, _)| displacement).collect()
}

/// Node state that a cluster's pools do not expose.
struct ClusterNodeFlags {
    is_overridden: bool,
    /// Whether the nodes come from an inventory, and all of them have left its list or are still booting.
    is_scaled_to_zero: bool,
    /// For each family, the members that a drill is failing.
    drilled: [MemberSet; 2],
    /// For each family, the members that pass any check.
    up: [MemberSet; 2],
}

impl ClusterNodeFlags {
    fn from_pools(cluster: &Cluster, pools: &ClusterPools) -> ClusterNodeFlags {
        let is_absent = |state: &TargetState| {
            state.is_starting || cluster.nodes[usize::from(state.target.node)].origin.is_delisted()
        };
        let is_drilled = |state: &TargetState| state.health.is_drilled();
        ClusterNodeFlags {
            is_overridden: pools.overrides.iter().any(Option::is_some),
            is_scaled_to_zero: cluster.discovery.is_some() && pools.targets.iter().all(is_absent),
            drilled: IpFamily::ALL.map(|family| pools.members_where(family, is_drilled)),
            up: IpFamily::ALL.map(|family| pools.members_where(family, TargetState::is_up)),
        }
    }
}

/// Clients of one ranked list, with what explains their answers.
struct ListClients<'s> {
    service: ServiceView<'s>,
    clients: RouteClients<'s>,
    /// The pools as these clients see them.
    pools: &'s [Arc<ClusterPools>],
    clusters: &'s [ClusterNodeFlags],
}

impl<'s> ListClients<'s> {
    fn new(clients: RouteClients<'s>, clusters: &'s [ClusterNodeFlags]) -> ListClients<'s> {
        ListClients { service: clients.service, clients, pools: clients.pools(), clusters }
    }

    /// Returns the assignments of the clients that `home` does not serve, each with a mask in which bit n is
    /// slot n.
    fn displaced_slots(&self, chooser: &SlotAssigner<'_>, home: ClusterId) -> Vec<(ClientAssignment, u64)> {
        let mut assignments: Vec<(ClientAssignment, u64)> = Vec::new();
        if !self.may_be_displaced(home) {
            return assignments;
        }

        let mut add = |slots: u64, assignment: ClientAssignment| {
            let assignment = assignment.with_cname_outage(&self.clients);
            let ClientAssignment::FailOpen(id) = assignment else {
                return add_slots(&mut assignments, assignment, slots);
            };

            for slot in iter_slots(slots) {
                // After a total outage, recovered nodes are still served as the last resort for a while.
                let has_down_node = self.has_down_node_in_answer(id, slot);
                let assignment = if has_down_node { assignment } else { ClientAssignment::Healthy(id) };
                add_slots(&mut assignments, assignment, 1 << slot);
            }
        };
        let RouteClients { list, slots, cname_cluster, .. } = self.clients;
        if cname_cluster.is_some() {
            for slot in iter_slots(slots) {
                add(1 << slot, ClientAssignment::from_choice(self.clients.choose_cluster(slot)));
            }
        } else {
            chooser.for_each_slot_range(list, slots, |slots, assignment, _| add(slots, assignment));
        }

        assignments.retain(|(assignment, _)| *assignment != ClientAssignment::Healthy(home));
        assignments
    }

    fn may_be_displaced(&self, home: ClusterId) -> bool {
        let ServiceView { snapshot, route, .. } = self.service;
        let pool = self.service.cluster_state(self.pools, home).pool;

        if let Some(named) = self.clients.cname_cluster {
            // A generated name keeps its cluster while that is up. If IPv4 is down too, the CNAME's shift has the clients.
            let ipv4 = self.service.first_queried().cluster_state(self.pools, named).pool;
            return !pool.is_up_or_needed() && ipv4.status != PoolStatus::Down;
        }

        let is_reranked = snapshot.rank_adjustments.reranked_list(route.group, self.clients.list.1).is_some();
        let is_open = pool.status == PoolStatus::Up && pool.open_slots == u64::MAX;
        !is_open || is_reranked || !snapshot.recovering.is_empty()
    }

    /// Returns whether `slot` gets a down node when cluster `id` fails open.
    fn has_down_node_in_answer(&self, id: ClusterId, slot: u8) -> bool {
        let ServiceView { snapshot, route, .. } = self.service;
        if self.service.cluster_state(self.pools, id).pool.status == PoolStatus::Down {
            return true;
        }
        let index = usize::from(id.0);
        let down = self.pools[id].pool(route.kind).down & self.service.member_set(id);
        let choice = ClusterChoice { cluster: id, reason: ChoiceReason::ServeAll };
        let client = (slot.into(), AddressSource::Subnet { scope_offset: 0, min_scope_len: 0 }, 0);
        let mut buffer = None;
        let answer = self.service.select_addresses(self.pools, &choice, client, &mut buffer);
        // A CNAME has no addresses, and may lead to any of the nodes.
        let is_alias = answer.as_bytes().is_empty();
        let member_count = snapshot.plan.inventory.cluster(id).members(route.family).count();
        let addresses = &snapshot.plan.assignments[index][route.family as usize].addresses;
        (down & MemberSet::first_n(member_count))
            .iter()
            .any(|member| is_alias || addresses.get(member).is_some_and(|address| answer.contains(*address)))
    }

    /// Returns whether the service has just recovered from an outage of all its clusters, and keeps the
    /// answers of that outage while the first clusters to recover wait for the others.
    fn is_service_recovering(&self) -> bool {
        let ServiceView { snapshot, route, .. } = self.service;
        route.all_down != AllDownAction::ServFail
            && snapshot.recovering.get(usize::from(route.group)) == Some(&true)
    }

    /// `members` has one mask per family, in which bit n is the cluster's nth address.
    fn uses_any_member(&self, id: ClusterId, members: [MemberSet; 2]) -> bool {
        members[self.service.route.family as usize].intersects(self.service.member_set(id))
    }

    /// Determines why `slot` gets `assignment` instead of healthy nodes of cluster `id`.
    fn displacement_reason(
        &self,
        id: ClusterId,
        slot: u8,
        assignment: ClientAssignment,
    ) -> DisplacementReason {
        let state = self.service.cluster_state(self.pools, id);
        let nodes = &self.clusters[usize::from(id.0)];

        match state.pool.status {
            PoolStatus::Down | PoolStatus::BelowMinNodes if self.uses_any_member(id, nodes.drilled) => {
                DisplacementReason::Drill
            }
            PoolStatus::Drained | PoolStatus::Withdrawn if nodes.is_overridden => {
                DisplacementReason::Override
            }
            // Without an override, a pool is drained for a region whose nameservers see its nodes as down.
            PoolStatus::Down | PoolStatus::Drained | PoolStatus::Withdrawn => DisplacementReason::Down,
            PoolStatus::BelowMinNodes => DisplacementReason::Short,
            PoolStatus::Unknown => DisplacementReason::Unprobed,
            PoolStatus::Up
                if self.is_service_recovering() || !matches!(assignment, ClientAssignment::Healthy(_)) =>
            {
                DisplacementReason::Waiting
            }
            PoolStatus::Up if state.failback_pending.is_some() => DisplacementReason::HeldBack,
            PoolStatus::Up if state.is_mostly_failing && state.pool.open_slots == 0 => {
                DisplacementReason::Failing
            }
            PoolStatus::Up if !state.pool.accepts_slot(slot) => DisplacementReason::SlowStart,
            PoolStatus::Up => {
                let route = self.service.first_queried().route;
                match self.service.snapshot.current_ranking(route, &slot_mapping(self.clients.list, slot)) {
                    (_, 0) => DisplacementReason::Quality,
                    _ => DisplacementReason::Load,
                }
            }
        }
    }

    /// Finds the best cluster with working nodes that `slot` prefers to `assignment`, and why it is idle.
    /// Ignores clusters avoided because of load or path quality.
    fn find_idle_cluster(
        &self,
        slot: u8,
        assignment: ClientAssignment,
    ) -> Option<(ClusterId, DisplacementReason)> {
        let (list, _) = self.clients.list;
        let preferred = list.clusters.iter().take_while(|id| assignment != ClientAssignment::Healthy(**id));
        preferred
            .filter(|id| self.service.has_nodes(**id) && assignment.cluster() != Some(**id))
            .map(|id| (*id, self.displacement_reason(*id, slot, assignment)))
            .find(|(id, reason)| match reason {
                DisplacementReason::Override => {
                    let nodes = &self.clusters[usize::from(id.0)];
                    !nodes.is_scaled_to_zero && self.uses_any_member(*id, nodes.up)
                }
                DisplacementReason::HeldBack
                | DisplacementReason::SlowStart
                | DisplacementReason::Waiting => true,
                _ => false,
            })
    }
}

fn add_slots(assignments: &mut Vec<(ClientAssignment, u64)>, assignment: ClientAssignment, slots: u64) {
    match assignments.iter_mut().find(|(existing, _)| *existing == assignment) {
        Some((_, existing)) => *existing |= slots,
        None => assignments.push((assignment, slots)),
    }
}
