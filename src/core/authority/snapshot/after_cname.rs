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

    pub(crate) fn has_clients(self, list: &RankedList) -> bool {
        let plan = &*self.snapshot.plan;
        let (RouteRole::AfterCname, Some(cname)) = (self.route.role, self.route.other_family) else {
            return true;
        };

        let cname = plan.route(cname);
        let allowed = plan.allowed_clusters(cname, list, &list.clusters).iter().copied();
        let clusters = allowed.chain(cname.all_down.fallback_cluster());
        leads_to_own_nodes(plan, &self.snapshot.pools, clusters, cname.kind)
    }
}

/// Like [`ServiceView::has_clients`], for all clients of the group. Ignores rules and fallbacks.
pub(crate) fn group_has_clients(plan: &Plan, group: &ServiceGroup, pools: &[Arc<ClusterPools>]) -> bool {
    let Some(cname) = plan.cname_group(group) else { return true };
    leads_to_own_nodes(plan, pools, cname.candidates.iter().copied(), cname.kind)
}

/// Returns whether a CNAME sends the clients of cluster `id` there. `kind` is the CNAME's kind of pool.
pub(crate) fn is_cname_target(pools: &[Arc<ClusterPools>], id: ClusterId, kind: u16) -> bool {
    let pool = pools[id].pool(kind).pool;
    pool.status == PoolStatus::Up && pool.open_slots != 0
}

/// If no cluster is usable, our own nodes are the last resort.
fn leads_to_own_nodes(
    plan: &Plan,
    pools: &[Arc<ClusterPools>],
    clusters: impl Iterator<Item = ClusterId>,
    kind: u16,
) -> bool {
    let mut targets = clusters.filter(|id| is_cname_target(pools, *id, kind)).peekable();
    targets.peek().is_none() || targets.any(|id| !plan.inventory.cluster(id).is_external())
}
