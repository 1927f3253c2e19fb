//! Decides which lists of [minor](crate::authority::plan::ServiceGroup::is_minor) services are *negligible*, and so are not
//! moved because of load.
//!
//! A minor list is negligible unless it seems to cause its cluster's load: the cluster has few other clients, or stays
//! full after those have left. The estimates cannot show the latter, because reports correct all lists of a cluster alike.

use std::time::Duration;

use super::input::{BalanceInput, WeightedList};
use super::settings::BalanceConfig;
use super::slot_state::SlotPlacement;
use super::trend::LoadTrend;
use super::working_state::StepState;
use crate::base::time::duration_to_millis;

/// A load that has fallen by this much shows that viewers with long connections are still leaving.
const MIN_FALL: f64 = 0.01;
/// A saturated link or CPU reads less than this, and hides such a fall.
const MAX_SATURATED_LOAD: f64 = 1.2;
/// How long such a reading may stay the same. A higher one may for a `hold`.
const SATURATED_WAIT: Duration = Duration::from_mins(5);
/// The other clients have left if at most this part of their demand is still sent to the cluster.
const MAX_REMAINING_FRACTION: f64 = 0.1;

/// Follows a cluster that is full although load balancing has moved all clients that it may.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResidualLoad {
    /// When the load last fell, and its peak since then.
    plateau: Option<(u64, f64)>,
    is_lasting: bool,
}

/// Call after the moves of a step. `residuals` and `trends` are indexed by cluster.
pub(super) fn update_residual_loads(
    input: &BalanceInput<'_>,
    config: &BalanceConfig,
    state: &StepState,
    trends: &[LoadTrend],
    now_ms: u64,
    residuals: &mut [ResidualLoad],
) {
    if !input.lists().iter().any(WeightedList::is_minor) {
        return;
    }

    // By cluster, the demand of the other services: of its own clients, and of the clients that it gets.
    let mut own = vec![0.0; residuals.len()];
    let mut remaining = own.clone();
    for group in &state.groups {
        let list = &input.lists()[group.list as usize];
        if !list.is_minor() {
            own[list.cluster_at(group.first_open_rank)] += group.demand();
            remaining[list.cluster_at(group.rank)] += group.demand();
        }
    }

    for (cluster, residual) in residuals.iter_mut().enumerate() {
        let has_emptied = remaining[cluster] <= MAX_REMAINING_FRACTION * own[cluster];
        match trends[cluster].average() {
            Some(load) if has_emptied && load >= config.watermarks.full() => {
                residual.update(load, config, now_ms)
            }
            _ => *residual = ResidualLoad::default(),
        }
    }
}

impl ResidualLoad {
    fn update(&mut self, load: f64, config: &BalanceConfig, now_ms: u64) {
        let (since_ms, peak) = match self.plateau {
            Some((since_ms, peak)) if load > peak - MIN_FALL => (since_ms, peak.max(load)),
            _ => (now_ms, load),
        };
        self.plateau = Some((since_ms, peak));

        let wait = if load >= MAX_SATURATED_LOAD { config.hold_time } else { SATURATED_WAIT };
        self.is_lasting = now_ms - since_ms >= duration_to_millis(wait);
    }
}

/// The result and `slot_demands` are indexed by list, and `residuals` by cluster.
pub(super) fn find_negligible_lists(
    input: &BalanceInput<'_>,
    placements: &[Option<Box<SlotPlacement>>],
    slot_demands: impl Iterator<Item = f64>,
    residuals: &[ResidualLoad],
) -> Vec<bool> {
    let mut is_negligible = vec![false; input.lists().len()];
    if !input.lists().iter().any(WeightedList::is_minor) {
        return is_negligible;
    }

    // By the first open cluster, how much the demand of the other services exceeds that of the minor ones.
    let mut margins = vec![0.0; input.clusters().len()];
    let mut minor_lists = Vec::new();
    for (index, (list, demand)) in input.lists().iter().zip(slot_demands).enumerate() {
        let mut clusters = list.ranks_by_cost().map(|rank| list.cluster_at(rank));
        let is_open = |cluster: &usize| input.clusters()[*cluster].open_slots(list.pool_kind()) != 0;
        let Some(first) = clusters.find(is_open) else { continue };

        if list.is_minor() {
            margins[first] -= demand;
            minor_lists.push((index, first));
        } else {
            margins[first] += demand;
        }
    }

    // Shed slots return only as far as they fit.
    for (index, first) in minor_lists {
        let is_shed = placements[index].as_ref().is_some_and(|placement| placement.shed_slots != 0);
        is_negligible[index] = margins[first] > 0.0 && !residuals[first].is_lasting && !is_shed;
    }
    is_negligible
}
