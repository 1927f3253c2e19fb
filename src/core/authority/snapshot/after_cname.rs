//! Determines which clients query a route, and what they get.
//!
//! The CNAME of a service with a CDN is chosen by the health of IPv4. Only the clients that it sends to our own nodes
//! query the [`AfterCname`](RouteRole::AfterCname) route, so that route has no outage while a CDN serves them. The
//! route's own map does not show who they are, so they are identified by the ranked lists of the CNAME.

use std::sync::Arc;

use super::view::ServiceView;
use super::{ClusterPools, Snapshot};
use crate::authority::plan::services::OwnerKind;
use crate::authority::plan::{ClientMapping, NO_GROUP, RouteRole, ServiceRoute};
use crate::steering::choose::{ClusterChoice, NoClusterReason};
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::ClusterId;

/// The clients of one ranked list that query a route under the same name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteClients<'s> {
    pub service: ServiceView<'s>,
    /// A list of the [first route](ServiceView::first_queried) that the clients query, and its index.
    pub list: (&'s RankedList, u32),
    /// Bit n is slot n.
    pub slots: u64,
    /// The cluster whose generated name a CNAME has given the clients.
    pub cname_cluster: Option<ClusterId>,
}

impl Snapshot {
    /// Returns `false` if a CDN has all clients of the service group with this index.
    pub(crate) fn group_has_clients(&self, group: usize) -> bool {
        self.plan.groups[group].cname_group.is_none() || self.group_clients(group).next().is_some()
    }

    pub(crate) fn group_clients(&self, group: usize) -> impl Iterator<Item = RouteClients<'_>> {
        let routes =
            self.plan.distinct_service_routes().filter(move |route| usize::from(route.group) == group);
        routes.flat_map(|route| self.service_view(route).clients())
    }
}

impl<'s> ServiceView<'s> {
    /// Returns the CNAME that precedes this route, or else the route itself.
    pub(crate) fn first_queried(self) -> ServiceView<'s> {
        self.preceding_cname().unwrap_or(self)
    }

    fn preceding_cname(self) -> Option<ServiceView<'s>> {
        match (self.route.role, self.route.other_family) {
            (RouteRole::AfterCname, Some(cname)) => {
                Some(self.snapshot.service_view(self.snapshot.plan.route(cname)))
            }
            _ => None,
        }
    }

    /// Omits the clients that get a CDN.
    pub(crate) fn clients(self) -> impl Iterator<Item = RouteClients<'s>> {
        let cname = self.preceding_cname().map(|cname| (cname, cname.has_uniform_pools()));
        let policy_map = &self.snapshot.plan.map(self.first_queried().route.map).policy_map;

        policy_map.lists.iter().zip(0..).flat_map(move |list| {
            let everyone = RouteClients { service: self, list, slots: u64::MAX, cname_cluster: None };
            let own_clusters = match cname {
                Some((cname, is_uniform)) if policy_map.is_list_in_use(list.1) => {
                    cname.find_own_clusters(list, is_uniform)
                }
                _ => Vec::new(),
            };

            let after_cname = own_clusters.into_iter().map(move |(cluster, slots)| RouteClients {
                slots,
                cname_cluster: Some(cluster),
                ..everyone
            });
            cname.is_none().then_some(everyone).into_iter().chain(after_cname)
        })
    }

    /// Returns the clusters with our own nodes to which this CNAME sends the clients of `list`, each with its slots.
    fn find_own_clusters(self, list: (&RankedList, u32), has_uniform_pools: bool) -> Vec<(ClusterId, u64)> {
        let is_reranked = self.snapshot.rank_adjustments.reranked_list(self.route.group, list.1).is_some();
        let is_uniform = has_uniform_pools && !is_reranked;

        let mut clusters: Vec<(ClusterId, u64)> = Vec::new();
        for slot in 0..if is_uniform { 1 } else { SLOTS } {
            let Ok(ClusterChoice { cluster, .. }) = self.choose_cluster(&slot_mapping(list, slot)) else {
                continue;
            };
            let slots = if is_uniform { u64::MAX } else { 1 << slot };
            match clusters.iter_mut().find(|(id, _)| *id == cluster) {
                Some((_, known)) => *known |= slots,
                None => clusters.push((cluster, slots)),
            }
        }

        clusters.retain(|(id, _)| !self.snapshot.plan.inventory.cluster(*id).is_external());
        clusters
    }

    /// Returns whether every pool is open to either all slots or none, and has no client limit.
    pub(crate) fn has_uniform_pools(self) -> bool {
        let candidates = &self.snapshot.plan.map(self.route.map).candidates;
        let mut pools = self
            .snapshot
            .all_regional_pools()
            .flat_map(|pools| candidates.iter().map(move |id| self.cluster_state(pools, *id).pool));
        pools.all(|pool| matches!(pool.open_slots, 0 | u64::MAX) && !pool.is_limited)
    }
}

impl<'s> RouteClients<'s> {
    /// Returns the pools as the clients' probe region sees them.
    pub(crate) fn pools(&self) -> &'s [Arc<ClusterPools>] {
        self.service.snapshot.pools_for_list(self.service.first_queried().route, self.list.1)
    }

    pub(crate) fn first_slot(&self) -> u8 {
        self.slots.trailing_zeros() as u8
    }

    pub(crate) fn choose_cluster(&self, slot: u8) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_cluster_in_pools(self.pools(), slot)
    }

    pub(crate) fn choose_cluster_in_pools(
        &self,
        pools: &[Arc<ClusterPools>],
        slot: u8,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let mapping = slot_mapping(self.list, slot);
        let Some(cluster) = self.cname_cluster else {
            return self.service.choose_cluster_in_pools(pools, &mapping);
        };

        // The rank adjustments of the route's group refer to the lists of its own map.
        let route = ServiceRoute { group: NO_GROUP, ..*self.service.route };
        self.service.snapshot.choose_cluster_for_owner(OwnerKind::Cluster(cluster), pools, &route, &mapping)
    }
}

pub(crate) fn slot_mapping((list, list_index): (&RankedList, u32), slot: u8) -> ClientMapping<'_> {
    ClientMapping { list, list_index, slot, node_slot: slot.into(), scope_len: 0, prefix_len: 0 }
}
