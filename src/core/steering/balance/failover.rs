//! Divides the clients of closed clusters among the nearest spare capacity.
//!
//! A cluster's demand is attributed to its lists by address space, but its audience may be in any one of them. So each
//! list is divided as if it had all of that demand, and any mix of lists then fits. Clusters that close in the same step
//! share the spare capacity that both need, and do not affect each other elsewhere.
//!
//! The [auction](super::auction) places the slots that do not fit, and those whose demand no report has confirmed.

use std::collections::BTreeMap;

use super::input::BalanceInput;
use super::relief::Headroom;
use super::settings::{BalanceConfig, PRICE_MAX_MS};
use super::working_state::{MoveConstraint, SlotGroup, StepState, count_fitting_slots};

/// The clients that must leave one cluster.
#[derive(Default)]
struct Failover {
    /// With their indexes in the [`StepState`].
    groups: Vec<(u32, SlotGroup)>,
    demand: f64,
}

pub(super) fn divide_failover(input: &BalanceInput<'_>, config: &BalanceConfig, state: &mut StepState) {
    let mut loads = state.load.clone();
    let mut failovers: BTreeMap<_, Failover> = BTreeMap::new();
    for (index, group) in (0..).zip(&state.groups) {
        if group.constraint == MoveConstraint::Forced && group.slot_demand > 0.0 {
            let list = &input.lists()[group.list as usize];
            loads[list.cluster_at(group.rank)] -= group.demand();

            let closed_cluster = list.clusters().get(usize::from(group.initial_rank));
            let failover = failovers.entry(closed_cluster).or_default();
            failover.demand += group.demand();
            failover.groups.push((index, *group));
        }
    }

    let kind = Headroom::Planned(config.watermarks.middle());
    let clusters = input.clusters().iter().zip(loads);
    let spare: Vec<f64> =
        clusters.map(|(cluster, load)| kind.measure(cluster, load, config).max(0.0)).collect();

    let arrivals: Vec<Vec<f64>> =
        failovers.values().map(|failover| estimate_arrivals(input, failover, &spare)).collect();
    let totals: Vec<f64> =
        (0..spare.len()).map(|cluster| arrivals.iter().map(|demands| demands[cluster]).sum()).collect();

    for (failover, own) in failovers.values().zip(arrivals) {
        let competing: Vec<f64> = totals.iter().zip(own).map(|(total, own)| total - own).collect();
        for (index, group) in &failover.groups {
            // The highest slots go farthest, as when they are shed.
            for (rank, count) in
                divide_group(input, group, failover.demand, &spare, &competing).into_iter().rev()
            {
                let moved_index = state.move_slots(input, *index, count, rank);
                state.groups[moved_index as usize].constraint = MoveConstraint::Divided;
            }
        }
    }
}

/// Returns the demand that each cluster would get if `failover` were the only one. This goes by address space, because
/// the worst case would let one small list reserve another continent.
fn estimate_arrivals(input: &BalanceInput<'_>, failover: &Failover, spare: &[f64]) -> Vec<f64> {
    let competing = vec![0.0; spare.len()];
    let mut arrivals = vec![0.0; spare.len()];
    for (_, group) in &failover.groups {
        for (rank, count) in divide_group(input, group, failover.demand, spare, &competing) {
            arrivals[input.lists()[group.list as usize].cluster_at(rank)] +=
                f64::from(count) * group.slot_demand;
        }
    }
    arrivals
}

/// Returns how many slots each rank gets if the group has `demand`, cheapest first. `spare`, and the `competing` demand
/// of other failovers, are indexed by cluster.
fn divide_group(
    input: &BalanceInput<'_>,
    group: &SlotGroup,
    demand: f64,
    spare: &[f64],
    competing: &[f64],
) -> Vec<(u8, u32)> {
    let list = &input.lists()[group.list as usize];
    let slot_count = group.slots.count_ones();

    let mut parts = Vec::new();
    let mut total_spare = 0.0;
    let mut total_competing = 0.0;
    let mut placed = 0;
    for rank in list.ranks_by_cost() {
        if placed == slot_count || list.cost_at(rank) - list.cost_at(group.rank) > PRICE_MAX_MS {
            break;
        }
        let cluster = list.cluster_at(rank);
        if spare[cluster] == 0.0 || input.clusters()[cluster].open_slots(list.pool_kind()) & group.slots == 0
        {
            continue;
        }

        total_spare += spare[cluster];
        total_competing += competing[cluster];
        let needed = demand.min(total_spare);
        let share = needed / (needed + total_competing);
        let fitting = count_fitting_slots(slot_count, share * total_spare, demand / f64::from(slot_count));
        if fitting > placed {
            parts.push((rank, fitting - placed));
            placed = fitting;
        }
    }
    parts
}
