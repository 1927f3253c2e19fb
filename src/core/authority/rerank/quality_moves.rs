//! Detects when path quality starts and stops moving a cluster's clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::authority::plan::Plan;
use crate::steering::rerank::RankAdjustments;

/// A cluster lost its first rank for some clients because of its path, or regained it for all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityEvent {
    pub cluster: String,
    /// `None` if the cluster has regained its rank.
    pub penalty_ms: Option<u32>,
}

/// The highest penalty of each cluster that has lost its first rank, by key.
#[derive(Debug, Default)]
pub struct QualityMoveTracker(BTreeMap<Arc<str>, u32>);

impl QualityMoveTracker {
    pub fn update(&mut self, plan: &Plan, adjustments: &RankAdjustments) -> Vec<QualityEvent> {
        let previous = std::mem::replace(&mut self.0, find_demoted_clusters(plan, adjustments));
        let started =
            self.0.iter().filter(|(key, _)| !previous.contains_key(*key)).map(|(key, ms)| (key, Some(*ms)));
        let ended = previous.keys().filter(|key| !self.0.contains_key(*key)).map(|key| (key, None));
        started
            .chain(ended)
            .map(|(key, penalty_ms)| QualityEvent { cluster: key.to_string(), penalty_ms })
            .collect()
    }
}

fn find_demoted_clusters(plan: &Plan, adjustments: &RankAdjustments) -> BTreeMap<Arc<str>, u32> {
    let mut demoted = BTreeMap::new();
    for ((group, reranked), group_index) in plan.steering_groups().iter().zip(&adjustments.groups).zip(0..) {
        let policy_map = &plan.map(group.map).policy_map;
        for ((list, reranked), list_index) in policy_map.lists.iter().zip(&reranked.lists).zip(0..) {
            let Some(order) = reranked.as_ref().and_then(|reranked| reranked.clusters.as_ref()) else {
                continue;
            };
            let home = list.clusters[0];
            if order[0] == home || !policy_map.is_list_in_use(list_index) {
                continue;
            }

            let penalty_ms =
                adjustments.penalty_for(policy_map.vantage_for_list(list_index), group_index, home);
            let highest = demoted.entry(Arc::clone(&plan.inventory.cluster(home).key)).or_default();
            *highest = (penalty_ms as u32).max(*highest);
        }
    }
    demoted
}
