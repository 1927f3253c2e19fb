//! Determines which clients an [`AfterCname`](RouteRole::AfterCname) route has.
//!
//! The CNAME is chosen by the health of IPv4. Only the clients that it sends to our own nodes query the AAAA route, so
//! that route has no outage while a CDN serves them.

use std::sync::Arc;

use super::ClusterPools;
use super::view::ServiceView;
use crate::authority::plan::{Plan, RouteRole, ServiceGroup};
use crate::steering::choose::PoolStatus;
use crate::steering::client_classes::RankedList;
use crate::topology::cluster::ClusterId;

impl<'s> ServiceView<'s> {
    /// Returns the route's ranked lists with their indexes, except for those whose clients all get a CDN.
    pub(crate) fn lists_with_clients(self) -> impl Iterator<Item = (&'s RankedList, u32)> + Clone {
        let lists = &self.snapshot.plan.map(self.route.map).policy_map.lists;
        lists.iter().zip(0..).filter(move |(list, _)| self.has_clients(list))
    }

    fn has_clients(self, list: &RankedList) -> bool {
        let plan = &*self.snapshot.plan;
        let (RouteRole::AfterCname, Some(cname)) = (self.route.role, self.route.other_family) else {
            return true;
        };

        let cname = plan.route(cname);
        let allowed = plan.allowed_clusters(cname, list, &list.clusters).iter().copied();
        let clusters = allowed.chain(cname.all_down.fallback_cluster());
        let mut targets =
            clusters.filter(|id| is_cname_target(&self.snapshot.pools, *id, cname.kind)).peekable();
        // If no cluster is usable, our own nodes are the last resort.
        targets.peek().is_none() || targets.any(|id| !plan.inventory.cluster(id).is_external())
    }
}

/// Returns whether the CNAME sends any clients to our own nodes, which are also the last resort. Ignores fallbacks and load.
pub(crate) fn group_has_clients(plan: &Plan, group: &ServiceGroup, pools: &[Arc<ClusterPools>]) -> bool {
    let Some(cname) = plan.cname_group(group) else { return true };
    plan.map(cname.map).policy_map.lists_in_use().any(|list| {
        let target = list.clusters.iter().find(|id| is_cname_target(pools, **id, cname.kind));
        target.is_none_or(|id| !plan.inventory.cluster(*id).is_external())
    })
}

/// Returns whether a CNAME sends the clients of cluster `id` there. `kind` is the CNAME's kind of pool.
pub(crate) fn is_cname_target(pools: &[Arc<ClusterPools>], id: ClusterId, kind: u16) -> bool {
    let pool = pools[id].pool(kind).pool;
    pool.status == PoolStatus::Up && pool.open_slots != 0
}
