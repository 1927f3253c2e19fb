//! Limits how many slots of one list may move to a neighbor of their home.
//!
//! A cluster's demand is attributed to its lists by address space, but its audience may be in any one of them. A number of
//! slots is *safe* if the neighbor could carry them even then. If no list exceeds that number, any mix of lists fits too.
//! [Failover](super::failover) makes the same assumption.

use std::collections::{BTreeMap, BTreeSet};

use super::input::BalanceInput;
use super::slot_state::count_fitting_slots;
use crate::steering::failover_load::NOTICEABLE_SHARE;
use crate::steering::slots::SLOTS;

#[derive(Clone, Debug, Default)]
pub(super) struct NeighborLimits {
    /// For each list, the demand of one slot if the list has its home's whole audience.
    worst_slot_demands: Vec<f64>,
    /// For each cluster, the capacity that its own clients leave. Infinite if its load is unknown.
    spare: Vec<f64>,
    /// The number of slots, by list and then by cluster.
    placed_slots: Vec<u8>,
}

impl NeighborLimits {
    /// Starts with no slots placed. `slot_demands` has the confirmed demand of one slot of each list.
    pub(super) fn reset(&mut self, input: &BalanceInput<'_>, slot_demands: impl Iterator<Item = f64>) {
        let major_kinds = find_major_kinds(input);

        // By home, the demand of all lists, and of those that cannot have its audience.
        let mut all = vec![0.0; input.clusters().len()];
        let mut minor = all.clone();
        for (list, demand) in input.lists().iter().zip(slot_demands) {
            let Some(home) = list.clusters().first() else { continue };
            all[usize::from(home.0)] += demand;
            if !major_kinds.contains(&list.pool_kind()) {
                minor[usize::from(home.0)] += demand;
            }
        }

        self.worst_slot_demands.clear();
        for list in input.lists() {
            let demands = if major_kinds.contains(&list.pool_kind()) { &all } else { &minor };
            self.worst_slot_demands
                .push(list.clusters().first().map_or(0.0, |home| demands[usize::from(home.0)]));
        }

        self.spare = vec![f64::INFINITY; input.clusters().len()];
        self.placed_slots.clear();
        self.placed_slots.resize(input.lists().len() * input.clusters().len(), 0);
    }

    pub(super) fn set_spare_capacity(&mut self, cluster: usize, spare: f64) {
        self.spare[cluster] = spare;
    }

    pub(super) fn add_slots(&mut self, list: u32, cluster: usize, slots: u64) {
        self.placed_slots[list as usize * self.spare.len() + cluster] += slots.count_ones() as u8;
    }

    pub(super) fn remove_slots(&mut self, list: u32, cluster: usize, slots: u64) {
        self.placed_slots[list as usize * self.spare.len() + cluster] -= slots.count_ones() as u8;
    }

    /// Returns how many more slots of `list` are safe at `rank`.
    pub(super) fn count_safe_slots(&self, input: &BalanceInput<'_>, list: u32, rank: u8) -> u32 {
        self.compute_margin(input, list, rank).try_into().unwrap_or(0)
    }

    pub(super) fn has_unsafe_slots(&self, input: &BalanceInput<'_>, list: u32, rank: u8) -> bool {
        self.compute_margin(input, list, rank) < 0
    }

    /// Returns the safe number of slots minus the current one. There is no limit for the home, or for a cluster that has a
    /// better path than the home.
    fn compute_margin(&self, input: &BalanceInput<'_>, list: u32, rank: u8) -> i32 {
        let ranked = &input.lists()[list as usize];
        if rank == 0 || ranked.cost_at(rank) < ranked.cost_at(0) {
            return SLOTS.into();
        }

        let cluster = ranked.cluster_at(rank);
        let safe =
            count_fitting_slots(SLOTS.into(), self.spare[cluster], self.worst_slot_demands[list as usize]);
        safe as i32 - i32::from(self.placed_slots[list as usize * self.spare.len() + cluster])
    }
}

/// Returns the pool kinds that may have a cluster's audience, unlike that of a service with a low `demand`.
pub(super) fn find_major_kinds(input: &BalanceInput<'_>) -> BTreeSet<usize> {
    let mut weights: BTreeMap<usize, f64> = BTreeMap::new();
    for list in input.lists() {
        *weights.entry(list.pool_kind()).or_default() += list.weight();
    }

    let largest = weights.values().copied().fold(0.0, f64::max);
    weights.retain(|_, weight| *weight > NOTICEABLE_SHARE * largest);
    weights.into_keys().collect()
}
