//! Turns a player's ranked clusters into one pathway per node, so that a player can leave a single node.
//!
//! A cluster's hostname cannot do that: a browser keeps its connection, and its cached address, for as long
//! as the node responds.

use std::sync::Arc;
use std::time::Instant;

use super::{PATHWAYS_MAX, Pathway, PathwayRanking, SwitchSchedule, exposed_subdomain};
use crate::authority::plan::ServiceRoute;
use crate::authority::snapshot::{ClusterPools, Snapshot};
use crate::dns::wire::name::Name;
use crate::health::verdict::Verdict;
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::client::AddressSource;
use crate::steering::slow_start::SlowStart;
use crate::topology::cluster::{ClusterId, FAMILY_ADDRESSES_MAX, IpFamily};

/// Maximum number of pathways per cluster. It leaves room for another cluster, and limits how many nodes a
/// player tries by itself when a whole cluster fails.
const CLUSTER_PATHWAYS_MAX: usize = PATHWAYS_MAX / 2;

/// How suitable a node is for a player, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NodePreference {
    /// The player uses the node and can stay.
    Current,
    /// DNS returns the node to this client.
    InDnsAnswer,
    InRotation,
    /// The node is in a slow start that has not reached this client.
    SlowStart,
    /// The node is full, and gets no new clients.
    Omitted,
    /// The node gets no clients.
    Unavailable,
}

/// Ranks the nodes of a service for one player.
pub(super) struct NodeRanker<'s> {
    /// The configuration and health to rank by.
    pub(super) snapshot: &'s Snapshot,
    /// The service, in one address family.
    pub(super) route: &'s ServiceRoute,
    /// The health of all clusters, as it applies to the player's region.
    pub(super) pools: &'s [Arc<ClusterPools>],
    /// The cluster that DNS returns to the player.
    pub(super) chosen: Option<ClusterChoice>,
    /// Whether the player is identified by a client subnet or by its own address.
    pub(super) address_source: AddressSource,
    /// The player's node slot.
    pub(super) node_slot: u16,
    /// The player's slot, and when it leaves a drained node.
    pub(super) schedule: SwitchSchedule,
    pub(super) now: Instant,
}

impl NodeRanker<'_> {
    /// Returns whether the node is in rotation, or is drained but healthy and the player is not yet due to
    /// leave.
    pub(super) fn keeps_player(&self, cluster: ClusterId, node: usize) -> bool {
        let pools = &self.pools[cluster];
        let pool = &pools.pools[usize::from(self.route.kind)];
        let is_drained_but_up = || {
            let mut members = self.member_nodes(cluster).into_iter().enumerate();
            members.any(|(member, owner)| owner == node && pool.drained_but_up.contains(member))
        };
        let own_override = pools.overrides.get(node..=node).unwrap_or_default();
        pool.slots[node] > 0 || (is_drained_but_up() && !self.schedule.is_drain_due(own_override, self.now))
    }

    /// Replaces each cluster in `ranking` with its nodes. A cluster whose nodes have no hostnames, such as a
    /// CDN, remains one entry.
    pub(super) fn expand_clusters(&self, ranking: &mut PathwayRanking, current: Option<Pathway>) {
        let mut available = Vec::new();
        let mut unavailable = Vec::new();
        for (index, (pathway, host)) in ranking.available.iter().enumerate() {
            // A player that is sent to another cluster has no claim to its node.
            let current_node = current
                .filter(|current| index == 0 && current.cluster == pathway.cluster)
                .and_then(|current| current.node);
            let nodes = self.rank_nodes(pathway.cluster, host, current_node);
            if nodes.iter().all(|(preference, _)| *preference == NodePreference::Unavailable) {
                available.push((*pathway, host.clone()));
            }
            for (preference, node) in nodes {
                match preference {
                    NodePreference::Unavailable => unavailable.push(node),
                    _ => available.push(node),
                }
            }
        }

        for (pathway, host) in &ranking.unavailable {
            let nodes = self.rank_nodes(pathway.cluster, host, None);
            if nodes.is_empty() {
                unavailable.push((*pathway, host.clone()));
            }
            unavailable.extend(nodes.into_iter().map(|(_, node)| node));
        }

        available.truncate(PATHWAYS_MAX);
        unavailable.truncate(PATHWAYS_MAX);
        if let Some((first, _)) = available.first() {
            ranking.ttl_secs = ranking.ttl_secs.min(self.secs_until_verdict(*first).unwrap_or(u32::MAX));
        }
        ranking.available = available;
        ranking.unavailable = unavailable;
    }

    /// Returns the cluster's best nodes with their hostnames. Ties are ordered by the player's node slot,
    /// which divides players among nodes by weight.
    fn rank_nodes(
        &self,
        cluster: ClusterId,
        cluster_host: &Name,
        current_node: Option<usize>,
    ) -> Vec<(NodePreference, (Pathway, Name))> {
        let plan = &*self.snapshot.plan;
        let slot = self.schedule.slot;
        if plan.inventory.cluster(cluster).is_external() {
            return Vec::new();
        }

        let pool = self.pools[cluster].pool(self.route.kind);
        let assignment = &plan.assignments[usize::from(cluster.0)][self.family() as usize];
        let chosen = self.chosen.filter(|choice| choice.cluster == cluster);
        // A player that is still on a drained cluster must not fail over to its other nodes.
        let has_answer = chosen.is_some() || pool.pool.is_up_or_needed() || current_node.is_none();
        let choice = chosen.unwrap_or(ClusterChoice { cluster, reason: ChoiceReason::Next });
        let answer = self.snapshot.addresses_in_pools(
            self.pools,
            self.route,
            &choice,
            (self.node_slot, self.address_source, 0),
        );

        let member_nodes = self.member_nodes(cluster);
        let rate_member = |member: &u8| {
            let node = member_nodes[usize::from(*member)];
            let address = assignment.addresses.get(usize::from(*member));
            let is_in_answer = has_answer && address.is_some_and(|address| answer.contains(*address));
            let preference = match pool.slots[node] {
                _ if current_node == Some(node) && (is_in_answer || self.keeps_player(cluster, node)) => {
                    NodePreference::Current
                }
                _ if is_in_answer => NodePreference::InDnsAnswer,
                0 => NodePreference::Unavailable,
                _ if pool.omitted.contains(usize::from(*member)) => NodePreference::Omitted,
                slots if SlowStart::is_slot_regained(slot, slots) => NodePreference::InRotation,
                _ => NodePreference::SlowStart,
            };
            (preference, node)
        };

        let mut members: Vec<_> =
            assignment.node_assignment.member_order(self.node_slot).iter().map(rate_member).collect();
        // The sort is stable.
        members.sort_by_key(|(preference, _)| *preference);

        let mut nodes: Vec<(NodePreference, (Pathway, Name))> = Vec::new();
        for (preference, node) in members {
            let pathway = Pathway { cluster, node: Some(node) };
            if nodes.len() < CLUSTER_PATHWAYS_MAX
                && nodes.iter().all(|(_, (listed, _))| *listed != pathway)
                && let Some(host) =
                    exposed_subdomain(plan, cluster_host, &plan.inventory.cluster(cluster).nodes[node].key)
            {
                nodes.push((preference, (pathway, host)));
            }
        }
        nodes
    }

    fn family(&self) -> IpFamily {
        self.snapshot.plan.pool_kind(self.route).family
    }

    /// Returns the node index of each of the cluster's addresses in this family.
    fn member_nodes(&self, cluster: ClusterId) -> Vec<usize> {
        let nodes = &self.snapshot.plan.inventory.cluster(cluster).nodes;
        let family = self.family();
        let addresses = nodes
            .iter()
            .enumerate()
            .flat_map(|(index, node)| node.addresses.iter().map(move |address| (index, address.ip)));
        let members = addresses.filter(|(_, ip)| IpFamily::from_address(*ip) == family);
        members.map(|(index, _)| index).take(FAMILY_ADDRESSES_MAX).collect()
    }

    /// Returns the seconds, at least 1, until a suspect node is declared up or down, or `None` if `pathway`
    /// is not a suspect node.
    fn secs_until_verdict(&self, pathway: Pathway) -> Option<u32> {
        // Regional pools have no targets.
        let targets = self.snapshot.pools[pathway.cluster].targets.iter();
        let own = targets.filter(|state| Some(usize::from(state.target.node)) == pathway.node);
        let deadlines = own.filter_map(|state| match state.effective_verdict {
            Verdict::Suspect { until } => Some(until),
            _ => None,
        });
        Some((deadlines.min()?.saturating_duration_since(self.now).as_secs() as u32).max(1))
    }
}
