//! Limits for how many slots a cluster is an additional address in answers with `spread_answers`.
//!
//! Those addresses get as many clients as the first, but the plan knows only the first. So the limit follows the reports:
//! it falls as fast as [relief](super::relief) moves slots, and grows slowly below the low watermark.

use std::time::Duration;

use super::input::ClusterCapacity;
use super::settings::BalanceConfig;
use crate::steering::slots::SLOTS;

/// The relative growth of a limit. Reports show the effect of a step before the cluster is full again.
const GROWTH_PER_SEC: f64 = 0.02;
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
        cluster: &ClusterCapacity<'_>,
        config: &BalanceConfig,
        severity: f64,
        elapsed: Duration,
    ) {
        if cluster.reports_at_least(config.watermarks.low(), config.report_expiry) {
            self.0 *= 1.0 - severity / 2.0;
        } else {
            let growth = (GROWTH_PER_SEC * self.0).max(MIN_GROWTH_PER_SEC) * elapsed.as_secs_f64();
            self.0 = (self.0 + growth).min(SLOTS.into());
        }
    }

    pub(super) fn slots(self) -> u8 {
        self.0 as u8
    }
}
