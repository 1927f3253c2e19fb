//! Limits for how many slots a cluster is an additional address in answers with `spread_answers`.
//!
//! Those addresses get as many clients as the first, but the plan knows only the first. So the limit follows the reports:
//! it falls at least as fast as [relief](super::relief) moves slots, and grows slowly below the low watermark. It also
//! weighs the cluster among the [second choices](super::second_choice) that fit nowhere.

use std::time::Duration;

use super::cluster_view::ClusterView;
use super::settings::BalanceConfig;
use crate::steering::slots::SLOTS;

/// The relative growth of a limit, and its least fall. Reports show the effect of a step before the cluster is full again.
const CHANGE_PER_SEC: f64 = 0.02;
/// The least growth, in slots.
const MIN_GROWTH_PER_SEC: f64 = 0.05;

/// A number of slots, 0 to 64.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpreadLimit(f64);

impl SpreadLimit {
    pub(super) const UNLIMITED: SpreadLimit = SpreadLimit(SLOTS as f64);

    /// `severity` is that of the cluster's [overload](super::trend).
    pub(super) fn update(
        &mut self,
        cluster: &ClusterView,
        config: &BalanceConfig,
        severity: f64,
        elapsed: Duration,
    ) {
        let watermarks = config.watermarks;
        let gradual_change = CHANGE_PER_SEC * elapsed.as_secs_f64();
        if !cluster.has_node_load_of(watermarks.low()) {
            let growth = (gradual_change * self.0).max(MIN_GROWTH_PER_SEC * elapsed.as_secs_f64());
            self.0 = (self.0 + growth).min(SLOTS.into());
        } else if cluster.total_load.is_some_and(|total| total.utilization >= watermarks.full()) {
            // The severity is 0.0 if most of the excess is on one node.
            self.0 *= (1.0 - severity / 2.0).min(1.0 / (1.0 + gradual_change));
        }
    }

    pub(super) fn slots(self) -> u8 {
        self.0 as u8
    }
}
