//! Determines which clusters share an answer of a service with `spread_answers`, for analysis and alerts.

use super::Snapshot;
use crate::authority::plan::{ClientMapping, ServiceRoute};
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::client_classes::RankedList;
use crate::topology::cluster::ClusterId;

impl Snapshot {
    /// Returns the clusters in the answer for the first slot of a ranked list, the chosen cluster first.
    /// There are several only with `spread_answers`, and none if the clients get no address.
    pub(crate) fn clusters_in_answer(
        &self,
        route: &ServiceRoute,
        (list, list_index): (&RankedList, u32),
    ) -> Vec<ClusterId> {
        let mapping = ClientMapping { list, list_index, slot: 0, scope_len: 0, prefix_len: 0 };
        let pools = self.pools_for_client(route, &mapping);
        let Ok(ClusterChoice { cluster: first, reason }) =
            self.choose_cluster_in_pools(pools, route, &mapping)
        else {
            return Vec::new();
        };
        // An external target answers for itself, and failing open uses a single cluster.
        if reason == ChoiceReason::ServeAll || self.plan.inventory.cluster(first).target.is_some() {
            return vec![first];
        }
        let ranking = self.current_ranking(route, &mapping).0.iter().copied();
        let others = ranking.filter(|id| *id != first && self.accepts_client(pools, route, &mapping, *id));
        let max_clusters = self.plan.services[route.service.0 as usize].spread_answers;
        std::iter::once(first).chain(others).take(max_clusters.into()).collect()
    }
}
