//! Divides the clients of closed clusters among the nearest spare capacity.
//!
//! A cluster's demand is attributed to its lists by address space, but its audience may be in any one of them. So each
//! list is divided as if it had all of that demand, and any mix of lists then fits.
//!
//! The [auction](super::auction) places the slots that do not fit, and those whose demand no report has confirmed.

use super::input::BalanceInput;
use super::relief::Headroom;
use super::settings::{BalanceConfig, PRICE_MAX_MS};
use super::working_state::{MoveConstraint, SlotGroup, StepState, count_fitting_slots};

pub(super) fn divide_failover(input: &BalanceInput<'_>, config: &BalanceConfig, state: &mut StepState) {
    let mut loads = state.load.clone();
    let mut total_demand = 0.0;
    let mut forced = Vec::new();
    for (index, group) in (0..).zip(&state.groups) {
        if group.constraint == MoveConstraint::Forced && group.slot_demand > 0.0 {
            loads[input.lists()[group.list as usize].cluster_at(group.rank)] -= group.demand();
            total_demand += group.demand();
            forced.push((index, *group));
        }
    }

    let kind = Headroom::Planned(config.watermarks.middle());
    let clusters = input.clusters().iter().zip(loads);
    let spare: Vec<f64> =
        clusters.map(|(cluster, load)| kind.measure(cluster, load, config).max(0.0)).collect();

    for (index, group) in forced {
        // The highest slots go farthest, as when they are shed.
        for (rank, count) in divide_group(input, &group, total_demand, &spare).into_iter().rev() {
            let moved_index = state.move_slots(input, index, count, rank);
            state.groups[moved_index as usize].constraint = MoveConstraint::Divided;
        }
    }
}

/// Returns how many slots each rank gets if the group has `demand`, cheapest first. `spare` is indexed by cluster.
fn divide_group(input: &BalanceInput<'_>, group: &SlotGroup, demand: f64, spare: &[f64]) -> Vec<(u8, u32)> {
    let list = &input.lists()[group.list as usize];
    let slot_count = group.slots.count_ones();

    let mut parts = Vec::new();
    let mut total_spare = 0.0;
    let mut placed = 0;
    for rank in list.ranks_by_cost() {
        if placed == slot_count || list.cost_at(rank) - list.cost_at(group.rank) > PRICE_MAX_MS {
            break;
        }
        let cluster = list.cluster_at(rank);
        if input.clusters()[cluster].open_slots(list.pool_kind()) & group.slots == 0 {
            continue;
        }

        total_spare += spare[cluster];
        let fitting = count_fitting_slots(slot_count, total_spare, demand / f64::from(slot_count));
        if fitting > placed {
            parts.push((rank, fitting - placed));
            placed = fitting;
        }
    }
    parts
}
