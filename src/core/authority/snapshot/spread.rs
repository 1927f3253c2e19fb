//! Determines which clusters share an answer of a service with `spread_answers`.

use std::sync::Arc;

use super::{ClusterPools, Snapshot};
use crate::authority::plan::{ClientMapping, ServiceRoute};
use crate::steering::choose::{ChoiceReason, ClusterChoice};
use crate::steering::client_classes::RankedList;
use crate::steering::rerank::RankAdjustments;
use crate::steering::slow_start::SlowStart;
use crate::topology::cluster::ClusterId;

/// Maximum number of clusters in a response, which is the upper limit of `spread_answers`.
const SPREAD_CLUSTERS_MAX: usize = 8;

impl Snapshot {
    /// Chooses `choice`, then the client's next clusters that accept it and are not too loaded, up to `spread_answers`.
    /// Returns an array and the number of valid entries.
    #[inline(always)]
    pub(crate) fn choose_spread_clusters(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
        choice: ClusterChoice,
    ) -> ([ClusterChoice; SPREAD_CLUSTERS_MAX], usize) {
        let mut chosen = [choice; SPREAD_CLUSTERS_MAX];
        let mut count = 1;
        let spread_answers = self.plan.service(route.service).spread_answers;
        let max_clusters = usize::from(spread_answers).min(SPREAD_CLUSTERS_MAX);
        // When all nodes are down, one cluster is as good as several.
        if max_clusters > 1 && choice.reason != ChoiceReason::ServeAll {
            let (list, start_rank) = self.current_ranking(route, mapping);
            for (rank, &cluster) in list[..mapping.list.reachable_len()].iter().enumerate() {
                let is_new = chosen[..count].iter().all(|choice| choice.cluster != cluster);
                let is_skipped = rank < usize::from(start_rank);
                if is_new
                    && self.accepts_client(pools, route, mapping, cluster)
                    && !self.is_too_loaded(cluster, mapping.slot, is_skipped)
                {
                    chosen[count] = ClusterChoice { cluster, reason: ChoiceReason::Next };
                    count += 1;
                    if count == max_clusters {
                        break;
                    }
                }
            }
        }
        (chosen, count)
    }

    /// `is_skipped` is whether the slot starts after the cluster.
    #[inline]
    fn is_too_loaded(&self, cluster: ClusterId, slot: u8, is_skipped: bool) -> bool {
        let RankAdjustments { spread_limits, cluster_balances, .. } = &*self.rank_adjustments;
        let index = usize::from(cluster.0);
        is_skipped && cluster_balances.get(index).is_some_and(|balance| balance.is_load_known)
            || spread_limits.get(index).is_some_and(|limit| !SlowStart::is_slot_regained(slot, *limit))
    }

    /// Returns the clusters in the answer for the first slot of `list`, the chosen one first. Empty if the
    /// clients get no address.
    pub(crate) fn clusters_in_answer(
        &self,
        route: &ServiceRoute,
        (list, list_index): (&RankedList, u32),
    ) -> Vec<ClusterId> {
        let mapping = ClientMapping { list, list_index, slot: 0, node_slot: 0, scope_len: 0, prefix_len: 0 };
        let pools = self.pools_for_client(route, &mapping);
        let Ok(choice) = self.choose_cluster_in_pools(pools, route, &mapping) else {
            return Vec::new();
        };
        self.choices_in_answer(pools, route, &mapping, choice).iter().map(|choice| choice.cluster).collect()
    }

    /// Returns the clusters whose addresses a client gets after following any CNAME, starting with `choice`.
    pub(crate) fn choices_in_answer(
        &self,
        pools: &[Arc<ClusterPools>],
        route: &ServiceRoute,
        mapping: &ClientMapping<'_>,
        choice: ClusterChoice,
    ) -> Vec<ClusterChoice> {
        // A CNAME to an external target points to one cluster.
        if self.plan.inventory.cluster(choice.cluster).is_external() {
            return vec![choice];
        }
        let (chosen, count) = self.choose_spread_clusters(pools, route, mapping, choice);
        chosen[..count].to_vec()
    }
}
