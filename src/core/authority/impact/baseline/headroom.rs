//! Computes by how much an audience can grow until its clusters are full.
//!
//! Running the load balancer near that limit takes twenty times as long as a drill. It fills all clusters that a client may use
//! almost evenly, so it is enough to compare each set of clusters with the clients that can use no others.

use std::collections::{BTreeMap, BTreeSet};

use super::{BaselineGroup, ImpactBaseline};
use crate::authority::impact::assignment::{SlotAssigner, iter_slots};
use crate::authority::snapshot::Snapshot;
use crate::steering::client_classes::RankedList;
use crate::topology::cluster::ClusterId;

/// The mean utilization of several clusters up to which none is overloaded. Clients move in groups, so at 0.9 the simulated
/// load balancer leaves the fullest cluster at up to 102%.
const BALANCED_UTILIZATION_MAX: f64 = 0.875;
/// With more distinct sets than this, the unions of two are not examined.
const PAIRED_SETS_MAX: usize = 32;

type ClusterSet = BTreeSet<ClusterId>;

/// The demand of the clients that can use the same clusters.
#[derive(Clone, Copy, Default)]
struct SetDemand {
    audience: f64,
    others: f64,
}

impl ImpactBaseline<'_> {
    /// Returns the largest multiple of the audience that fits without unlimited CDNs, or 0 if some of it gets no healthy node.
    /// `reporting` says by cluster ID whether load balancing can move clients from and to the cluster.
    pub fn find_headroom(&self, after: &Snapshot, reporting: &[bool]) -> f64 {
        let Some(demands) = self.sum_demand_by_set(after, reporting) else { return 0.0 };
        let capacities = self.capacities_after(after, &self.changed_clusters(after));

        let mut sets: BTreeSet<ClusterSet> = demands.keys().cloned().collect();
        sets.insert(demands.keys().flatten().copied().collect());
        if demands.len() <= PAIRED_SETS_MAX {
            let balanced = || demands.keys().filter(|set| set.len() > 1);
            sets.extend(balanced().flat_map(|one| balanced().map(move |other| one | other)));
        }

        let factors = sets.iter().filter_map(|set| {
            let confined = || demands.iter().filter(|(other, _)| other.is_subset(set));
            let audience =
                Some(confined().map(|(_, demand)| demand.audience).sum::<f64>()).filter(|sum| *sum > 0.0)?;
            let others: f64 = confined().map(|(_, demand)| demand.others).sum();

            let capacity = set.iter().map(|id| capacities[usize::from(id.0)]).sum::<Option<f64>>()?;
            let usable =
                if confined().any(|(other, _)| other.len() > 1) { BALANCED_UTILIZATION_MAX } else { 1.0 };
            Some((usable * capacity / self.load_per_demand? - others).max(0.0) / audience)
        });
        factors.min_by(f64::total_cmp).unwrap_or(0.0)
    }

    /// Returns `None` if some of the audience gets no healthy node. Omits the clients that can use only unlimited CDNs.
    fn sum_demand_by_set(
        &self,
        after: &Snapshot,
        reporting: &[bool],
    ) -> Option<BTreeMap<ClusterSet, SetDemand>> {
        let mut demands: BTreeMap<ClusterSet, SetDemand> = BTreeMap::new();
        let mut is_unanswered = false;
        for (index, group) in self.groups.iter().enumerate() {
            let is_audience = self.has_audience && index + 1 == self.groups.len();
            let lists = &group.map(&after.plan).policy_map.lists;
            let assigner = SlotAssigner::new(after, group.route);

            for (list_index, slot_demand) in group.slot_demand.get_or_init(|| self.compute_slot_demand(group))
            {
                let list = &lists[*list_index as usize];
                assigner.for_each_slot_range((list, *list_index), u64::MAX, |slots, assignment, _| {
                    let demand: f64 = iter_slots(slots).map(|slot| slot_demand[usize::from(slot)]).sum();
                    let Some(assigned) = assignment.healthy_cluster() else {
                        return is_unanswered |= is_audience && demand > 0.0;
                    };

                    let set = group.find_usable_clusters(after, list, assigned, reporting);
                    if !set.is_empty() {
                        let entry = demands.entry(set).or_default();
                        *(if is_audience { &mut entry.audience } else { &mut entry.others }) += demand;
                    }
                });
            }
        }
        (!is_unanswered).then_some(demands)
    }
}

impl BaselineGroup<'_> {
    /// Returns the clusters among which load balancing can divide the clients of `list` that get `assigned`.
    fn find_usable_clusters(
        &self,
        after: &Snapshot,
        list: &RankedList,
        assigned: ClusterId,
        reporting: &[bool],
    ) -> ClusterSet {
        let is_limited = |id: &ClusterId| !after.plan.inventory.cluster(*id).is_elastic;
        let reachable = &list.clusters[..list.clusters.len() - usize::from(list.unreachable_count)];
        let mut usable = reachable
            .iter()
            .copied()
            .filter(is_limited)
            .filter(|id| after.pool(*id, self.route).pool.is_up_or_needed());

        let Some(first) = Some(assigned).filter(is_limited).or_else(|| usable.next()) else {
            return ClusterSet::new();
        };
        let can_take =
            |id: &ClusterId| reporting[usize::from(id.0)] || after.plan.inventory.cluster(*id).is_external();
        let others = usable.filter(|id| reporting[usize::from(first.0)] && can_take(id));
        others.chain([first]).collect()
    }
}
