//! Limits how many slots of one list may move to a neighbor of their home.
//!
//! A cluster's demand is attributed to its lists by address space, but its audience may be in any one of them. A number of
//! slots is *safe* if the neighbor could carry them even then. If no list exceeds that number, any mix of lists fits too.
//! [Failover](super::failover) makes the same assumption.

use super::input::BalanceInput;
use super::slot_state::count_fitting_slots;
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
    pub(super) fn reset(
        &mut self,
        input: &BalanceInput<'_>,
        slot_demands: impl Iterator<Item = f64>,
        is_negligible: &[bool],
    ) {
        let mut by_home = vec![0.0; input.clusters().len()];
        for (list, demand) in input.lists().iter().zip(slot_demands) {
            let Some(home) = list.clusters().first() else { continue };
            by_home[usize::from(home.0)] += demand;
        }

        self.worst_slot_demands.clear();
        for (list, is_negligible) in input.lists().iter().zip(is_negligible) {
            self.worst_slot_demands.push(match list.clusters().first() {
                Some(home) if !is_negligible => by_home[usize::from(home.0)],
                _ => 0.0,
            });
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
