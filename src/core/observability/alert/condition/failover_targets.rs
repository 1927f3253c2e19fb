//! Determines which clusters have taken over the clients of clusters that are down.

use std::collections::{BTreeMap, HashMap};

use crate::authority::impact::displaced::find_group_displacements;
use crate::authority::snapshot::Snapshot;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::ClusterId;

/// A cluster that takes over a smaller percentage of the clients is not worth naming.
const MIN_PERCENT: f64 = 2.0;

/// For each cluster that is down, the clusters that now serve the clients who prefer it.
#[derive(Debug)]
pub(super) struct FailoverTargets {
    /// The share of the clients that each target took over, by failed cluster and service group index.
    shares: HashMap<(ClusterId, usize), BTreeMap<ClusterId, f64>>,
}

impl FailoverTargets {
    pub(super) fn new(snapshot: &Snapshot) -> FailoverTargets {
        let is_down =
            |id: ClusterId, kind: u16| snapshot.pools[id].pool(kind).pool.status == PoolStatus::Down;
        let groups = snapshot.plan.groups.iter().enumerate();
        let affected = groups.filter(|(_, group)| group.candidates.iter().any(|id| is_down(*id, group.kind)));

        let mut shares: HashMap<_, BTreeMap<_, _>> = HashMap::new();
        for (index, clients) in find_group_displacements(snapshot, affected.map(|(index, _)| index)) {
            let kind = snapshot.plan.groups[index].kind;
            if let Some(to) = clients.to
                && is_down(clients.from, kind)
                && !is_down(to, kind)
            {
                *shares.entry((clients.from, index)).or_default().entry(to).or_default() += clients.share;
            }
        }
        FailoverTargets { shares }
    }

    /// Returns the clusters that took over clients of these service groups from `failed`, with their percentages.
    pub(super) fn percentages(&self, failed: ClusterId, group_indices: &[usize]) -> Vec<(ClusterId, u32)> {
        let mut totals: BTreeMap<ClusterId, f64> = BTreeMap::new();
        let by_group = group_indices.iter().filter_map(|index| self.shares.get(&(failed, *index)));
        for (target, share) in by_group.flatten() {
            *totals.entry(*target).or_default() += share;
        }

        let sum: f64 = totals.values().sum();
        // Private networks have no share.
        let percent = |share: f64| if sum > 0.0 { 100.0 * share / sum } else { 100.0 };
        let targets = totals.into_iter().filter(|(_, share)| percent(*share) >= MIN_PERCENT);
        targets.map(|(id, share)| (id, percent(share).round() as u32)).collect()
    }
}
