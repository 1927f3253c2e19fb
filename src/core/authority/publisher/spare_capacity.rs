//! Decides whether other clusters can take over the clients of a cluster whose nodes all fail most, but not
//! all, requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::authority::plan::{Plan, ServiceGroup};
use crate::authority::snapshot::{ClusterPools, PoolSnapshot};
use crate::dns::wire::name::Name;
use crate::steering::failover_load::{AnswersByService, NOTICEABLE_SHARE};
use crate::steering::rerank::RankAdjustments;
use crate::topology::cluster::ClusterId;

/// All clients must fit within this fraction of the other clusters' capacity.
const UTILIZATION_MAX: f64 = 0.9;
/// The limit once the other clusters have taken over. It is higher, so that noisy load reports do not move
/// clients back and forth.
const UTILIZATION_MAX_AFTER_TAKEOVER: f64 = 1.0;
/// The weight that an answer keeps from one count to the next. It halves in about 350 counts.
const ANSWER_DECAY: f64 = 0.998;

/// The total and the recent answers of each service.
#[derive(Debug, Default)]
pub(super) struct RecentServiceAnswers(BTreeMap<Name, (u64, f64)>);

impl RecentServiceAnswers {
    pub(super) fn update(&mut self, totals: AnswersByService) {
        let previous = std::mem::take(&mut self.0);
        for (service, total) in totals {
            let (last_total, recent) = previous.get(&service).copied().unwrap_or_default();
            self.0.insert(service, (total, recent * ANSWER_DECAY + total.saturating_sub(last_total) as f64));
        }
    }

    /// Returns `None` unless all services of the group are counted.
    fn count_for_group(&self, plan: &Plan, group: &ServiceGroup) -> Option<f64> {
        let services = group.services.iter().map(|id| plan.service(*id));
        services.map(|service| self.0.get(&service.owner).map(|(_, recent)| recent)).sum()
    }
}

/// The state and load of all clusters, for checking spare capacity.
#[derive(Clone, Copy)]
pub(super) struct SpareCapacity<'p> {
    pub(super) plan: &'p Plan,
    pub(super) pools: &'p [Arc<ClusterPools>],
    pub(super) reranking: &'p RankAdjustments,
    pub(super) answers: &'p RecentServiceAnswers,
}

impl SpareCapacity<'_> {
    /// Considers the services that use the cluster's pool with the index `kind`, and have another healthy cluster.
    /// There must be one, and each must have capacity for its clients. Nodes do not report their load by service, so
    /// all of it is attributed to each service that is neither [minor](ServiceGroup::is_minor) nor idle next to the busiest one.
    pub(super) fn can_take_over(&self, id: ClusterId, kind: usize) -> bool {
        let is_alternative = |other: &ClusterId| {
            *other != id
                && self
                    .pool(*other, kind)
                    .is_some_and(|pool| pool.pool.open_slots != 0 && !pool.is_mostly_failing)
        };
        let has_taken_over =
            self.pool(id, kind).is_some_and(|pool| pool.is_mostly_failing && pool.pool.open_slots == 0);
        let limit = if has_taken_over { UTILIZATION_MAX_AFTER_TAKEOVER } else { UTILIZATION_MAX };
        let balance = |id: &ClusterId| self.reranking.cluster_balances.get(usize::from(id.0));
        let has_capacity = |group: &ServiceGroup| {
            let all = || group.candidates.iter().filter_map(balance);
            let alternatives = group.candidates.iter().filter(|id| is_alternative(id)).filter_map(balance);
            // Without load reports, the others take over the clients, as they do when nodes go down.
            !all().any(|cluster| cluster.is_load_known)
                || all().map(|cluster| cluster.assigned).sum::<f64>()
                    <= limit * alternatives.map(|cluster| cluster.capacity).sum::<f64>()
        };
        let groups = self.plan.steering_groups().iter().filter(|group| {
            usize::from(group.kind) == kind
                && group.candidates.contains(&id)
                && group.candidates.iter().any(is_alternative)
        });
        let answers = |group: &ServiceGroup| self.answers.count_for_group(self.plan, group);
        let major = groups.clone().filter(|group| !group.is_minor);
        let min_answers = NOTICEABLE_SHARE * major.clone().filter_map(answers).fold(0.0, f64::max);
        let mut busy = major.filter(|&group| answers(group).is_none_or(|count| count >= min_answers));
        groups.count() > 0 && busy.all(has_capacity)
    }

    fn pool(&self, id: ClusterId, kind: usize) -> Option<&PoolSnapshot> {
        self.pools.get(usize::from(id.0))?.pools.get(kind)
    }
}

/// Returns the clusters with a pool whose usable nodes all fail most of their probes.
pub(super) fn mostly_failing_clusters(pools: &[Arc<ClusterPools>]) -> Vec<ClusterId> {
    let is_mostly_failing = |pools: &Arc<ClusterPools>| pools.pools.iter().any(|pool| pool.is_mostly_failing);
    (0..)
        .zip(pools)
        .filter(|(_, pools)| is_mostly_failing(pools))
        .map(|(index, _)| ClusterId(index))
        .collect()
}
