//! Measures how many clients each cluster sheds, and whether they are returning.
//!
//! A cluster's clients are those for whom it is the first open one, so they include the clients of a failed neighbor.

use super::input::BalanceInput;
use super::output::{BalanceRole, ClusterBalance, ShedShare};
use super::settings::BalanceConfig;
use super::slot_state::SlotPlacement;
use super::working_state::StepState;
use crate::base::time::duration_to_millis;

/// Clients count as returning for this long after one of their slots has, because a large slot needs several steps.
const RETURN_PAUSE_MS: u64 = 10_000;
/// They also do while the plan leaves this fraction of the capacity free below the low watermark. A smaller gap may
/// not fit a slot. Both values affect only what is reported.
const RETURN_MARGIN: f64 = 0.1;

/// Where a cluster's clients are after one step.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientShares {
    total_weight: f64,
    away_weight: f64,
    /// Whether some are away because of load, as opposed to a past outage or a slow network path.
    pub has_shed_slots: bool,
    has_returned_slots: bool,
}

/// The last steps in which a cluster had shed slots, and in which some returned.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ShedHistory {
    shed_ms: Option<u64>,
    returned_ms: Option<u64>,
}

/// The result is indexed by cluster.
pub(super) fn measure_client_shares(
    input: &BalanceInput<'_>,
    state: &StepState,
    placements: &[Option<Box<SlotPlacement>>],
) -> Vec<ClientShares> {
    let mut clusters = vec![ClientShares::default(); input.clusters().len()];
    for group in &state.groups {
        let list = &input.lists()[group.list as usize];
        let shares = &mut clusters[list.cluster_at(group.first_open_rank)];
        let weight = list.weight() * f64::from(group.slots.count_ones());
        shares.total_weight += weight;

        if group.rank == group.first_open_rank {
            shares.has_returned_slots |= group.initial_rank > group.rank;
        } else {
            let placement = placements[group.list as usize].as_deref();
            shares.away_weight += weight;
            shares.has_shed_slots |=
                placement.is_some_and(|placement| placement.has_shed(group.slots, group.first_open_rank));
        }
    }
    clusters
}

impl ShedHistory {
    /// Returns `None` if the cluster sheds no clients.
    pub(super) fn update(
        &mut self,
        shares: ClientShares,
        cluster: &ClusterBalance,
        config: &BalanceConfig,
        now_ms: u64,
    ) -> Option<ShedShare> {
        if shares.has_shed_slots {
            self.shed_ms = Some(now_ms);
        }
        if shares.has_returned_slots {
            self.returned_ms = Some(now_ms);
        }
        if !matches!(cluster.role, BalanceRole::Shedding | BalanceRole::Overloaded)
            || shares.away_weight <= 0.0
        {
            return None;
        }

        let spare = config.watermarks.low() - cluster.peak_load() / cluster.capacity;
        let has_returned = self.returned_ms.is_some_and(|returned_ms| now_ms - returned_ms < RETURN_PAUSE_MS);
        let is_below_low = cluster.reported < config.watermarks.low() * cluster.capacity;
        Some(ShedShare {
            fraction: shares.away_weight / shares.total_weight,
            is_returning: spare > RETURN_MARGIN || has_returned && is_below_low,
        })
    }

    pub(super) fn has_shed_recently(&self, config: &BalanceConfig, now_ms: u64) -> bool {
        self.shed_ms.is_some_and(|shed_ms| now_ms - shed_ms < duration_to_millis(config.hold_time))
    }
}
