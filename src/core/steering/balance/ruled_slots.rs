//! Decides when load may overrule a rule, and move slots to a later [tier](crate::steering::client_classes::RankedList::tiers).
//!
//! An estimate is no reason for that, and neither are clients that have been moved but are still connected.

use super::input::{BalanceInput, WeightedList};
use super::settings::BalanceConfig;
use super::trend::LoadTrend;
use super::working_state::{SlotGroup, StepState};

/// Whether the slots that a rule has placed at a cluster may leave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RuledSlots {
    Stay,
    /// Moving the other slots has not relieved the cluster.
    LeaveLast,
    /// The cluster is full and has no other slots to move, or its overload keeps growing.
    Leave,
}

/// The slots of a cluster that may leave it without overruling a rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum UnruledSlots {
    None,
    /// They have left, but their clients may still be connected.
    Moved,
    Present,
}

/// The result is indexed by cluster, like `trends`.
pub(super) fn classify_ruled_slots(
    input: &BalanceInput<'_>,
    config: &BalanceConfig,
    trends: &[LoadTrend],
    state: &StepState,
) -> Vec<RuledSlots> {
    let mut classes = Vec::new();
    for ((cluster, trend), unruled) in state.clusters.iter().zip(trends).zip(find_unruled_slots(input, state))
    {
        // A cluster whose reports have stopped keeps shedding by its estimate.
        let report = cluster.node_load;
        classes.push(match report {
            None => RuledSlots::Leave,
            Some(report)
                if unruled == UnruledSlots::None && report.utilization >= config.watermarks.high() =>
            {
                RuledSlots::Leave
            }
            // The other slots may have no clients, so waiting would let a surge of the rule's clients grow.
            Some(report) if report.utilization >= 1.0 && trend.is_growing() => RuledSlots::Leave,
            Some(_) if !trend.is_stuck(cluster, config) => RuledSlots::Stay,
            Some(_) if unruled == UnruledSlots::Present => RuledSlots::LeaveLast,
            Some(_) => RuledSlots::Leave,
        });
    }
    classes
}

/// The result is indexed by cluster. It does not matter unless some list has a rule.
fn find_unruled_slots(input: &BalanceInput<'_>, state: &StepState) -> Vec<UnruledSlots> {
    let mut unruled = vec![UnruledSlots::None; input.clusters().len()];
    if !input.lists().iter().any(WeightedList::has_tiers) {
        return unruled;
    }

    // Any cluster of a list may be an additional address of its answers.
    for id in input.lists().iter().filter(|list| list.is_spread()).flat_map(WeightedList::clusters) {
        unruled[usize::from(id.0)] = UnruledSlots::Present;
    }

    for group in state.groups.iter().filter(|group| group.slot_demand > 0.0) {
        // Relief leaves the last slot at home.
        let is_last = group.rank == 0 && group.slots.is_power_of_two();
        let current = if is_last { UnruledSlots::Moved } else { UnruledSlots::Present };

        for (rank, kind) in [(group.rank, current), (group.first_open_rank, UnruledSlots::Moved)] {
            let cluster = input.lists()[group.list as usize].cluster_at(rank);
            if unruled[cluster] < kind && has_alternative_in_tier(input, group, rank) {
                unruled[cluster] = kind;
            }
        }
    }
    unruled
}

/// Returns whether the group is accepted by a cluster that no rule ranks below the one at `current_rank`.
fn has_alternative_in_tier(input: &BalanceInput<'_>, group: &SlotGroup, current_rank: u8) -> bool {
    let list = &input.lists()[group.list as usize];
    let is_open =
        |rank: u8| input.clusters()[list.cluster_at(rank)].open_slots(list.pool_kind()) & group.slots != 0;
    let mut ranks = list.ranks_by_cost().take_while(|rank| list.tier_at(*rank) <= list.tier_at(current_rank));
    ranks.any(|rank| rank != current_rank && is_open(rank))
}
