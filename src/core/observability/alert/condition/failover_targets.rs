//! Determines which clusters have taken over the clients of clusters that are down.

use std::collections::{BTreeMap, HashMap};

use crate::authority::snapshot::Snapshot;
use crate::steering::choose::{PoolStatus, choose_cluster};
use crate::topology::cluster::ClusterId;

/// A cluster that takes over a smaller percentage of the clients is not worth naming.
const MIN_PERCENT: f64 = 2.0;

/// For each cluster that is down, the clusters that now serve the clients who prefer it. Follows the cluster
/// rankings only, so it does not show overflow to further clusters under load.
#[derive(Debug)]
pub(super) struct FailoverTargets {
    /// The weight of the clients that each target took over, by failed cluster and service group index.
    weights: HashMap<(ClusterId, usize), BTreeMap<ClusterId, f64>>,
}

impl FailoverTargets {
    pub(super) fn new(snapshot: &Snapshot) -> FailoverTargets {
        let mut weights: HashMap<_, BTreeMap<_, _>> = HashMap::new();
        for (group_index, group) in snapshot.plan.groups.iter().enumerate() {
            let pool = |id: ClusterId| snapshot.pools[id].pool(group.kind).pool;
            let is_down = |id: &&ClusterId| pool(**id).status == PoolStatus::Down;
            if !group.candidates.iter().any(|id| is_down(&id)) {
                continue;
            }
            let map = &snapshot.plan.map(group.map).policy_map;
            for (list_index, list) in map.lists.iter().enumerate() {
                if let Some(&failed) = list.clusters.first().filter(is_down)
                    && let Some(choice) = choose_cluster(&list.clusters, 0, 0, pool)
                {
                    let weight: f64 = map.list_weights.iter().filter_map(|all| all.get(list_index)).sum();
                    *weights.entry((failed, group_index)).or_default().entry(choice.cluster).or_default() +=
                        weight;
                }
            }
        }
        FailoverTargets { weights }
    }

    /// Returns the clusters that took over clients of these service groups from `failed`, with their percentages.
    pub(super) fn percentages(&self, failed: ClusterId, group_indices: &[usize]) -> Vec<(ClusterId, u32)> {
        let mut totals: BTreeMap<ClusterId, f64> = BTreeMap::new();
        let by_group = group_indices.iter().filter_map(|index| self.weights.get(&(failed, *index)));
        for (target, weight) in by_group.flatten() {
            *totals.entry(*target).or_default() += weight;
        }
        let sum: f64 = totals.values().sum();
        // Private networks have no weight.
        let percent = |weight: f64| if sum > 0.0 { 100.0 * weight / sum } else { 100.0 };
        let targets = totals.into_iter().filter(|(_, weight)| percent(*weight) >= MIN_PERCENT);
        targets.map(|(id, weight)| (id, percent(weight).round() as u32)).collect()
    }
}
