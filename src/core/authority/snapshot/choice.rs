//! Chooses the cluster that serves a client.
//!
//! Eight stages decide an answer, in this order. The publisher runs the first three ahead of time. This module
//! combines their result with the client's ranking. docs/routing.md, "Order of decisions", lists the same stages.
//!
//! | stage | mechanisms | code |
//! | --- | --- | --- |
//! | health | probes, hold-down, intermittent failures, isolation, votes, drills | [`crate::health`] |
//! | nodes | overrides, starting nodes, regional votes, self-drain, hold-down waiver, `min_nodes` | [`crate::steering::pool`], from the inputs of `publisher/pools.rs` |
//! | admission | slow start | [`crate::steering::slow_start`], [`crate::steering::pool`] |
//! | | client limits | [`crate::steering::admission`], applied by `publisher/admission.rs` |
//! | | manual failback | [`crate::health::failback`], applied by `publisher/failback.rs` |
//! | | mostly failing pools | [`crate::steering::pool::PoolHealth::routed_state`], `publisher/spare_capacity.rs` |
//! | | reserves | [`crate::steering::reserve`], opened by `rerank/reserves.rs` |
//! | ranking | `only`, shares, `prefer`, RTT or distance, path quality, load | [`Snapshot::current_ranking`] |
//! | cluster | the first cluster in the best tier | [`choose::choose_cluster`] |
//! | outage | the other family, the fallback, failing open | [`super::outage`] |
//! | | the order of failed nodes | [`crate::steering::fail_open`] |
//! | | the wait after a recovery | `publisher/all_down.rs` |
//! | variants | backup names, CDN names, `spread_answers`, divided answers | this module, [`super::spread`], [`super::division`] |
//! | addresses | weights, `answers`, `sticky`, a node's slow start | [`crate::steering::node_assignment`] |

use std::sync::Arc;

use super::outage::OutageContext;
use super::view::ServiceView;
use super::{ClusterPools, Snapshot};
use crate::authority::dynamic::nodes::NodeSet;
use crate::authority::plan::services::OwnerKind;
use crate::authority::plan::{ClientMapping, RouteAnswer, RouteRole, ServiceRoute};
use crate::steering::choose::{self, ChoiceReason, ClusterChoice, NoClusterReason, PoolAvailability};
use crate::steering::client_classes::RankedList;
use crate::topology::cluster::ClusterId;

impl Snapshot {
    /// Chooses the cluster that serves a client. The error says whether to answer NODATA or SERVFAIL.
    #[inline]
    pub fn choose_cluster(
        &self,
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_cluster_in_pools(self.pools_for_client(route, mapping), route, mapping)
    }

    /// Like [`Snapshot::choose_cluster`], with `pools` from [`Snapshot::pools_for_client`].
    pub(crate) fn choose_cluster_in_pools(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let primary = self.choose_primary_cluster(pools, route, mapping)?;
        // After a total outage, the first cluster to recover must not get all clients through the backup name.
        if route.role != RouteRole::Backup || self.recovering.get(usize::from(route.group)) == Some(&true) {
            return Ok(primary);
        }

        let (list, first) = self.current_ranking(route, mapping);
        let reachable = &list[..mapping.list.reachable_len()];
        let fallback = route.all_down.fallback_cluster();
        let second = self.second_choice(route, mapping);
        let backup = choose::choose_backup(reachable, first, second, fallback, mapping.slot, |id| {
            lookup_pool(pools, route, id)
        });
        Ok(backup.unwrap_or(primary))
    }

    /// Makes the choice for the service's own name.
    #[inline(always)]
    fn choose_primary_cluster(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_cluster_with_lookup(route, None, mapping, move |route, id| lookup_pool(pools, route, id))
    }

    /// `pool` returns a cluster's availability for the service in either family. `nodes` is set for a dynamic
    /// name.
    #[inline(always)]
    fn choose_cluster_with_lookup(
        &self,
        route: &ServiceRoute,
        nodes: Option<&NodeSet>,
        mapping: &ClientMapping<'_>,
        pool: impl Fn(&ServiceRoute, ClusterId) -> PoolAvailability + Copy,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let (list, first) = self.current_ranking(route, mapping);
        let reachable_len = mapping.list.reachable_len();
        match choose::choose_reachable_cluster(list, reachable_len, first, mapping.slot, |id| pool(route, id))
        {
            Some(choice) if self.recovering.is_empty() => Ok(choice),
            choice => self.choose_during_outage(
                pool,
                route,
                nodes,
                (mapping.list, mapping.slot),
                (list, first),
                choice,
            ),
        }
    }

    /// Handles the rare cases of [`Snapshot::choose_cluster_in_pools`]: no cluster is usable (`normal_choice`
    /// is `None`), or some service has just recovered from a total outage. `ranked` is the client's static
    /// order, and `list` its current one.
    #[cold]
    fn choose_during_outage(
        &self,
        pool: impl Fn(&ServiceRoute, ClusterId) -> PoolAvailability,
        route: &ServiceRoute,
        nodes: Option<&NodeSet>,
        (ranked, slot): (&RankedList, u8),
        (list, start_rank): (&[ClusterId], u8),
        normal_choice: Option<ClusterChoice>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let outage = OutageContext { snapshot: self, route, nodes, ranked, list, start_rank, slot, pool };
        match normal_choice {
            Some(choice) => Ok(outage.choice_during_recovery().unwrap_or(choice)),
            None if route.answer == RouteAnswer::Alias => outage.choose_for_alias(),
            None => outage.choose_for_addresses(),
        }
    }

    /// A generated name gets its own cluster if that is up. Otherwise it gets the client's best cluster that has its
    /// own nodes, because a cached CNAME may still lead to the name.
    pub(crate) fn choose_cluster_for_owner(
        &self,
        owner_kind: OwnerKind,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        if owner_kind == OwnerKind::Service {
            return self.choose_cluster_in_pools(pools, route, mapping);
        }

        let pool = |route: &ServiceRoute, id: ClusterId| match self.plan.inventory.cluster(id).target {
            Some(_) => PoolAvailability::WITHDRAWN,
            None => lookup_pool(pools, route, id),
        };
        if let OwnerKind::Cluster(cluster) = owner_kind
            && pool(route, cluster).is_up_or_needed()
        {
            return Ok(ClusterChoice { cluster, reason: ChoiceReason::First });
        }

        let (mut list, mut first) = self.current_ranking(route, mapping);
        let mut reachable_len = mapping.list.reachable_len();
        // An `only` rule may leave this client nothing but CDNs, although the CNAME's source allowed it a cluster.
        if owner_kind == OwnerKind::Wildcard
            && list.iter().all(|id| self.plan.inventory.cluster(*id).is_external())
        {
            list = &self.plan.map(route.map).candidates;
            first = 0;
            reachable_len = list.len();
        }
        match choose::choose_reachable_cluster(list, reachable_len, first, mapping.slot, |id| pool(route, id))
        {
            Some(choice) => Ok(choice),
            None => OutageContext {
                snapshot: self,
                route,
                nodes: None,
                ranked: mapping.list,
                list,
                start_rank: first,
                slot: mapping.slot,
                pool,
            }
            .choose_for_addresses(),
        }
    }

    /// Returns whether the cluster has its own nodes, is up, and accepts the client's slot.
    pub(crate) fn accepts_client(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
        cluster: ClusterId,
    ) -> bool {
        let pool = pools[cluster].pool(route.kind).pool;
        !self.plan.inventory.cluster(cluster).is_external() && pool.accepts_slot(mapping.slot)
    }

    /// See [`RankAdjustments::second_choice`](crate::steering::rerank::RankAdjustments::second_choice).
    pub(crate) fn second_choice(
        &self,
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
    ) -> Option<ClusterId> {
        self.rank_adjustments.second_choice(route.group, mapping.list_index, mapping.slot)
    }

    /// Returns the client's current ranked list and the index to try first, which is 0 unless load balancing
    /// has moved the client.
    #[inline]
    pub(crate) fn current_ranking<'s>(
        &'s self,
        route: &ServiceRoute,
        mapping: &ClientMapping<'s>,
    ) -> (&'s [ClusterId], u8) {
        match self.rank_adjustments.reranked_list(route.group, mapping.list_index) {
            None => (&mapping.list.clusters, 0),
            Some(reranked) => {
                let first =
                    reranked.start_ranks.as_ref().map_or(0, |first| first[usize::from(mapping.slot & 63)]);
                (reranked.clusters.as_deref().unwrap_or(&mapping.list.clusters), first)
            }
        }
    }
}

impl ServiceView<'_> {
    /// Chooses the cluster that serves a client. The error says whether to answer NODATA or SERVFAIL.
    pub(crate) fn choose_cluster(
        &self,
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        self.choose_cluster_in_pools(self.snapshot.pools_for_client(self.route, mapping), mapping)
    }

    /// Like [`ServiceView::choose_cluster`], with the `pools` of the client's region from the caller.
    pub(crate) fn choose_cluster_in_pools(
        self,
        pools: &[Arc<ClusterPools>],
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        match self.route.role {
            RouteRole::Backup => self.snapshot.choose_cluster_in_pools(pools, self.route, mapping),
            RouteRole::Steering | RouteRole::AfterCname | RouteRole::Passive => {
                self.choose_primary_cluster(pools, mapping)
            }
        }
    }

    /// The same for the fast path, which never gets the route of a backup name.
    #[inline(always)]
    pub(crate) fn choose_primary_cluster(
        self,
        pools: &[Arc<ClusterPools>],
        mapping: &ClientMapping<'_>,
    ) -> Result<ClusterChoice, NoClusterReason> {
        let ServiceView { snapshot, route, nodes } = self;
        if nodes.is_none() {
            return snapshot.choose_primary_cluster(pools, route, mapping);
        }
        snapshot.choose_cluster_with_lookup(route, nodes, mapping, |route, id| {
            ServiceView { snapshot, route, nodes }.cluster_state(pools, id).pool
        })
    }
}

#[inline]
fn lookup_pool(pools: &[Arc<ClusterPools>], route: &ServiceRoute, cluster: ClusterId) -> PoolAvailability {
    pools[cluster].pool(route.kind).pool
}
