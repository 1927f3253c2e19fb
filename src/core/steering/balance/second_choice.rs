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
    /// By list; `None` for a negligible one, and while no cluster of the list's clients reports its load.
    pub rows: Vec<Option<Arc<SecondChoices>>>,
    /// The highest recent load of each cluster.
    pub peak_loads: Vec<f64>,
    /// The list that is divided next.
    cursor: usize,
}

/// The input for dividing any list in one step.
struct SecondChoiceContext<'a> {
    input: &'a BalanceInput<'a>,
    state: &'a StepState,
    peak_loads: &'a [f64],
    /// By cluster.
    offers: &'a [ClusterOffer],
}

/// How many clients a cluster could take over.
struct ClusterOffer {
    /// Its spare capacity below the high, middle and low watermark.
    spare: [f64; 3],
    /// Its part of the slots that fit nowhere. A cluster that has been full gets fewer, because players who are on the backup
    /// name may be the cause.
    weight: f64,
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
        if !state.clusters.iter().any(|view| view.is_load_known) {
            self.rows.clear();
            return;
        }

        let decay = PEAK_DECAY_TIME.div_duration_f64(PEAK_DECAY_TIME + elapsed);
        let watermarks = [config.watermarks.high(), config.watermarks.middle(), config.watermarks.low()];
        let mut offers = Vec::new();
        for (index, (cluster, peak)) in input.clusters().iter().zip(&mut self.peak_loads).enumerate() {
            let report = state.clusters[index].node_load;
            let load = state.clusters[index]
                .planned_load
                .max(report.map_or(0.0, |report| report.utilization * cluster.capacity()));
            *peak = if report.is_some() {
                (*peak * decay).max(load.min(cluster.capacity()))
            } else {
                *peak * decay
            };
            offers.push(ClusterOffer {
                spare: watermarks.map(|watermark| cluster.load_limit(watermark) - load),
                weight: cluster.capacity() * f64::from(spread_limits[index].slots().max(1)),
            });
        }

        let list_count = input.lists().len();
        let part =
            if self.rows.is_empty() { 1.0 } else { elapsed.div_duration_f64(REFRESH_INTERVAL).min(1.0) };
        self.rows.resize(list_count, None);

        let context = SecondChoiceContext { input, state, peak_loads: &self.peak_loads, offers: &offers };
        for _ in 0..(part * list_count as f64).ceil() as usize {
            let index = self.cursor % list_count;
            self.cursor = index + 1;

            let row = &mut self.rows[index];
            let choices = if state.is_negligible[index] {
                None
            } else {
                context.divide_list(&input.lists()[index], placements[index].as_deref(), row.as_deref())
            };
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

        let previous_slots = previous.map(|previous| group_by_cluster(previous, self.offers.len()));

        let mut is_load_known = false;
        for (rank, slots) in placed.chain(at_home) {
            assign(&mut choices, slots, list.clusters()[usize::from(rank)]);
            if self.state.clusters[list.cluster_at(rank)].is_load_known {
                is_load_known = true;
                let remaining =
                    self.divide_by_spare(list, rank, slots, previous_slots.as_deref(), &mut choices);
                self.divide_by_weight(list, rank, remaining, &mut choices);
            }
        }
        is_load_known.then_some(choices)
    }

    /// Divides the `slots` that are at `current_rank`, and returns those that fit nowhere.
    fn divide_by_spare(
        &self,
        list: &WeightedList<'_>,
        current_rank: u8,
        slots: u64,
        previous_slots: Option<&[u64]>,
        choices: &mut SecondChoices,
    ) -> u64 {
        let current = list.cluster_at(current_rank);
        let peak_load = self.peak_loads[current];
        let home_slot_demand = self.state.clusters[list.cluster_at(0)].home_demand / f64::from(SLOTS);
        let slot_demand = (peak_load / f64::from(slots.count_ones()))
            .min(home_slot_demand)
            .max(peak_load / f64::from(SLOTS));

        let mut remaining = slots;
        // The slots that have no second choice to keep.
        let mut unplaced = previous_slots.map_or(slots, |previous| previous[current] & slots);
        for rank in list.ranks_by_cost().filter(|rank| *rank != current_rank) {
            let target = list.cluster_at(rank);
            let had = previous_slots.map_or(0, |previous| previous[target] & remaining);
            unplaced |= had;

            let spare = self.offers[target].spare;
            if spare[0] <= 0.0 {
                continue;
            }

            let open = remaining & self.input.clusters()[target].open_slots(list.pool_kind());
            let mut taken: u64 = 0;
            for (candidates, spare) in
                [had, unplaced, lowest_set_bits(open & !unplaced, MAX_SHED_SLOTS)].into_iter().zip(spare)
            {
                let candidates = candidates & open & !taken;
                if candidates != 0 && spare > 0.0 {
                    let fitting = count_fitting_slots(SLOTS.into(), spare, slot_demand);
                    taken |= lowest_set_bits(candidates, fitting.saturating_sub(taken.count_ones()));
                }
            }

            assign(choices, taken, list.clusters()[usize::from(rank)]);
            remaining &= !taken;
            if remaining == 0 {
                break;
            }
        }
        remaining
    }

    /// Divides the `slots` that fit nowhere, so that all clusters would be overloaded alike.
    fn divide_by_weight(
        &self,
        list: &WeightedList<'_>,
        current_rank: u8,
        mut slots: u64,
        choices: &mut SecondChoices,
    ) {
        if slots == 0 {
            return;
        }

        let is_open =
            |rank: u8| self.input.clusters()[list.cluster_at(rank)].open_slots(list.pool_kind()) != 0;
        let weight = |rank: u8| {
            if rank != current_rank && is_open(rank) {
                self.offers[list.cluster_at(rank)].weight
            } else {
                0.0
            }
        };
        let slot_weight = list.ranks_by_cost().map(weight).sum::<f64>() / f64::from(slots.count_ones());

        // The weight that has no slot yet. Starting at half rounds each cluster's count to the nearest.
        let mut uncovered = slot_weight / 2.0;
        for rank in list.ranks_by_cost() {
            uncovered += weight(rank);
            while uncovered > slot_weight && slots != 0 {
                uncovered -= slot_weight;
                choices[slots.trailing_zeros() as usize] = list.clusters()[usize::from(rank)];
                slots &= slots - 1;
            }
        }
    }
}

fn assign(choices: &mut SecondChoices, slots: u64, cluster: ClusterId) {
    set_bit_positions(slots).for_each(|slot| choices[slot] = cluster);
}

/// Returns, by cluster, the slots whose choice it is.
fn group_by_cluster(choices: &SecondChoices, cluster_count: usize) -> Vec<u64> {
    let mut slots = vec![0; cluster_count];
    let mut start = 0;
    for run in choices.chunk_by(ClusterId::eq) {
        slots[usize::from(run[0].0)] |= u64::MAX >> (choices.len() - run.len()) << start;
        start += run.len();
    }
    slots
}
