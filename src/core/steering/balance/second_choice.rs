//! Chooses the cluster that each slot would get if its current one failed, for backup names and Content Steering.
//!
//! Players switch before a failure is detected, so the division must be in their caches beforehand. As in a
//! [failover](super::failover), each list is divided among the nearest spare capacity as if it had its cluster's whole
//! audience. A slot keeps its second choice while that stays below the high watermark, and moves to a nearer one only
//! below the low watermark, so noise in the reports changes nothing.

use std::sync::Arc;
use std::time::Duration;

use super::input::{BalanceInput, WeightedList};
use super::settings::{BalanceConfig, MAX_SHED_SLOTS};
use super::slot_state::{SlotPlacement, count_fitting_slots, lowest_set_bits, set_bit_positions};
use super::spread_limit::SpreadLimit;
use super::working_state::StepState;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::ClusterId;

/// The time in which all lists are divided again, a part of them in each step.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The time in which a cluster's remembered load falls to 1/e. Players stay on a backup name for up to ten minutes, and
/// their own cluster looks idle meanwhile.
const PEAK_DECAY_TIME: Duration = Duration::from_mins(15);

/// The second choice of each slot of a list. A slot without one has its current cluster.
pub type SecondChoices = [ClusterId; SLOTS as usize];

#[derive(Clone, Debug, Default)]
pub(super) struct SecondChoiceTable {
    /// By list; `None` while no cluster of the list's clients reports its load.
    pub rows: Vec<Option<Arc<SecondChoices>>>,
    /// The highest recent load of each cluster.
    pub peak_loads: Vec<f64>,
    /// The list that is divided next.
    cursor: usize,
}

/// The input for dividing any list in one step.
struct SecondChoiceContext<'a> {
    input: &'a BalanceInput<'a>,
    config: &'a BalanceConfig,
    state: &'a StepState,
    /// By cluster, the planned or the reported load, whichever is higher.
    loads: &'a [f64],
    peak_loads: &'a [f64],
    spread_limits: &'a [SpreadLimit],
}

impl SecondChoiceTable {
    pub(super) fn with_peak_loads(peak_loads: Vec<f64>) -> SecondChoiceTable {
        SecondChoiceTable { peak_loads, ..SecondChoiceTable::default() }
    }

    pub(super) fn refresh(
        &mut self,
        input: &BalanceInput<'_>,
        config: &BalanceConfig,
        state: &StepState,
        placements: &[Option<Box<SlotPlacement>>],
        spread_limits: &[SpreadLimit],
        elapsed: Duration,
    ) {
        if !state.is_load_known.contains(&true) {
            self.rows.clear();
            return;
        }

        let decay = PEAK_DECAY_TIME.div_duration_f64(PEAK_DECAY_TIME + elapsed);
        let mut loads = Vec::new();
        for ((cluster, planned), peak) in input.clusters().iter().zip(&state.load).zip(&mut self.peak_loads) {
            let report = cluster.node_load(config.report_expiry);
            let load = planned.max(report.map_or(0.0, |report| report.utilization * cluster.capacity()));
            *peak = if report.is_some() {
                (*peak * decay).max(load.min(cluster.capacity()))
            } else {
                *peak * decay
            };
            loads.push(load);
        }

        let list_count = input.lists().len();
        let part =
            if self.rows.is_empty() { 1.0 } else { elapsed.div_duration_f64(REFRESH_INTERVAL).min(1.0) };
        self.rows.resize(list_count, None);

        let context = SecondChoiceContext {
            input,
            config,
            state,
            loads: &loads,
            peak_loads: &self.peak_loads,
            spread_limits,
        };
        for _ in 0..(part * list_count as f64).ceil() as usize {
            let index = self.cursor % list_count;
            self.cursor = index + 1;

            let row = &mut self.rows[index];
            let choices =
                context.divide_list(&input.lists()[index], placements[index].as_deref(), row.as_deref());
            if choices.as_ref() != row.as_deref() {
                *row = choices.map(Arc::new);
            }
        }
    }
}

impl SecondChoiceContext<'_> {
    fn divide_list(
        &self,
        list: &WeightedList<'_>,
        placement: Option<&SlotPlacement>,
        previous: Option<&SecondChoices>,
    ) -> Option<SecondChoices> {
        let mut choices = [*list.clusters().first()?; SLOTS as usize];
        let at_home = placement.is_none().then_some((0, u64::MAX));
        let placed = placement.iter().flat_map(|placement| placement.group_by_rank(u64::MAX));

        let mut is_load_known = false;
        for (rank, slots) in placed.chain(at_home) {
            assign(&mut choices, slots, list.clusters()[usize::from(rank)]);
            if self.state.is_load_known[list.cluster_at(rank)] {
                is_load_known = true;
                self.divide_slots(list, rank, slots, previous, &mut choices);
            }
        }
        is_load_known.then_some(choices)
    }

    /// Divides the `slots` that are at `current_rank`.
    fn divide_slots(
        &self,
        list: &WeightedList<'_>,
        current_rank: u8,
        slots: u64,
        previous: Option<&SecondChoices>,
        choices: &mut SecondChoices,
    ) {
        let watermarks = &self.config.watermarks;
        let current = list.cluster_at(current_rank);
        let peak_load = self.peak_loads[current];
        let home_slot_demand = self.state.home_demand[list.cluster_at(0)] / f64::from(SLOTS);
        let slot_demand = (peak_load / f64::from(slots.count_ones()))
            .min(home_slot_demand)
            .max(peak_load / f64::from(SLOTS));

        let mut remaining = slots;
        // The slots that have no second choice to keep.
        let mut unplaced = previous.map_or(slots, |previous| slots_at(previous, slots, current));
        for rank in list.ranks_by_cost().filter(|rank| *rank != current_rank) {
            let target = list.cluster_at(rank);
            let cluster = &self.input.clusters()[target];
            let had = previous.map_or(0, |previous| slots_at(previous, remaining, target));
            unplaced |= had;

            let open = remaining & cluster.open_slots(list.pool_kind());
            let mut taken: u64 = 0;
            for (candidates, watermark) in [
                (had, watermarks.high()),
                (unplaced, watermarks.middle()),
                (lowest_set_bits(open & !unplaced, MAX_SHED_SLOTS), watermarks.low()),
            ] {
                let spare = cluster.load_limit(watermark) - self.loads[target];
                let fitting =
                    if spare > 0.0 { count_fitting_slots(SLOTS.into(), spare, slot_demand) } else { 0 };
                taken |=
                    lowest_set_bits(candidates & open & !taken, fitting.saturating_sub(taken.count_ones()));
            }

            assign(choices, taken, list.clusters()[usize::from(rank)]);
            remaining &= !taken;
            if remaining == 0 {
                return;
            }
        }

        self.divide_by_capacity(list, current_rank, remaining, choices);
    }

    /// Divides the `slots` that fit nowhere, so that all clusters would be overloaded alike. A cluster that has been full gets
    /// fewer, because players who are on the backup name may be the cause.
    fn divide_by_capacity(
        &self,
        list: &WeightedList<'_>,
        current_rank: u8,
        slots: u64,
        choices: &mut SecondChoices,
    ) {
        let capacity = |rank: u8| {
            let index = list.cluster_at(rank);
            let cluster = &self.input.clusters()[index];
            let is_open = rank != current_rank && cluster.open_slots(list.pool_kind()) != 0;
            if is_open {
                cluster.capacity() * f64::from(self.spread_limits[index].slots().max(1))
            } else {
                0.0
            }
        };
        let total: f64 = list.ranks_by_cost().map(capacity).sum();

        let mut remaining = slots;
        let mut sum = 0.0;
        for rank in list.ranks_by_cost().filter(|rank| capacity(*rank) > 0.0) {
            sum += capacity(rank);
            let due = (f64::from(slots.count_ones()) * sum / total).round() as u32;
            let taken = lowest_set_bits(slots, due) & remaining;
            assign(choices, taken, list.clusters()[usize::from(rank)]);
            remaining &= !taken;
        }
    }
}

fn assign(choices: &mut SecondChoices, slots: u64, cluster: ClusterId) {
    set_bit_positions(slots).for_each(|slot| choices[slot] = cluster);
}

/// Returns those of `slots` whose choice is `cluster`.
fn slots_at(choices: &SecondChoices, slots: u64, cluster: usize) -> u64 {
    let matching = choices.iter().zip(0..).map(|(id, slot)| u64::from(usize::from(id.0) == cluster) << slot);
    slots & matching.fold(0, |mask, bit| mask | bit)
}
