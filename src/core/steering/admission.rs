//! Admission control: how many clients a recovered pool gets, so that it is not overloaded again.
//!
//! A cluster that is too small for a failed neighbor's clients fails too, empties, and then passes its health
//! checks. Its capacity is unknown, so its *client limit* is found as TCP finds its congestion window:
//!
//! ```text
//!              fails again soon after it returned,
//!              or slows down during slow start                  every step, unless it is slow
//! no limit ------------------------------------> half of its slots ------------------------> more slots -> no limit
//!                                                        ^---------------- fails again -----------/
//! ```
//!
//! The other slots go to the next cluster. See docs/design.md, "Client limits".

use std::time::{Duration, Instant};

use super::slots::SLOTS;
use crate::health::check::HoldDown;

/// The time in which a change of slots takes effect on a cluster's load: a short TTL, plus the time until
/// players reconnect and probes notice.
const STEP_INTERVAL: Duration = Duration::from_secs(15);
/// The smallest increase of a limit, in slots.
const MIN_STEP: u8 = 2;

/// The range of the number of slots that a pool accepts while it is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotBounds {
    /// The slots that the pool already serves. It keeps them if all its remaining nodes are in slow start,
    /// as in a rolling restart.
    pub min: u8,
    /// The client limit, or all slots.
    pub max: u8,
    /// Whether the pool has a client limit, even if `max` does not apply it yet.
    pub is_limited: bool,
}

impl Default for SlotBounds {
    fn default() -> SlotBounds {
        SlotBounds { min: 0, max: SLOTS, is_limited: false }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PoolCondition {
    #[default]
    Working,
    /// The only nodes that work are in hold-down, and this many others are down. Nodes that overload each
    /// other in turn never leave the pool empty, so only this shows that it fails.
    Flapping(usize),
    /// The nodes fail most of their probes.
    MostlyFailing,
    Failed,
    /// An override decides who gets the nodes, regardless of their health.
    Overridden,
}

/// What admission control reacts to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolObservation {
    pub condition: PoolCondition,
    /// The number of slots that the pool would accept without admission control.
    pub slots: u8,
    /// Whether the pool's nodes respond much more slowly than they did without clients.
    pub is_slow: bool,
    /// Whether another cluster is out of rotation, so that the pool may get more than its usual clients.
    pub is_failover_active: bool,
}

/// The admission state of one pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PoolAdmission {
    condition: PoolCondition,
    /// The number of slots that the pool accepts.
    slots: u8,
    /// The last value of `slots` other than 0.
    last_slots: u8,
    /// When the pool last failed or recovered.
    changed_at: Option<Instant>,
    /// How many times in a row the pool failed soon after it returned.
    flaps: u8,
    /// When the last of these failures occurred.
    flapped_at: Option<Instant>,
    limit: Option<ClientLimit>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClientLimit {
    slots: u8,
    lowered_at: Instant,
    next_step_at: Instant,
    /// When the pool was last slow, which shows that it is near its capacity.
    slow_at: Option<Instant>,
}

impl PoolAdmission {
    /// Creates the state of a running server's pool, for a simulation.
    pub(crate) fn from_slots(slots: u8, max_slots: u8, now: Instant) -> PoolAdmission {
        let limit = (max_slots < SLOTS).then_some(ClientLimit {
            slots: max_slots,
            lowered_at: now,
            next_step_at: now + STEP_INTERVAL,
            slow_at: None,
        });
        let slots = slots.min(max_slots).min(SLOTS);
        PoolAdmission { slots, last_slots: slots, limit, ..PoolAdmission::default() }
    }

    pub(crate) fn bounds(&self) -> SlotBounds {
        SlotBounds {
            min: self.slots,
            max: self.limit.map_or(SLOTS, |limit| limit.slots),
            is_limited: self.limit.is_some(),
        }
    }

    /// Returns when to call [`PoolAdmission::advance`] again if nothing else changes.
    pub(crate) fn next_step_at(&self) -> Option<Instant> {
        self.limit.filter(|_| self.slots > 0).map(|limit| limit.next_step_at)
    }

    /// Returns the state after an observation. A `hold_down` of zero disables client limits.
    pub(crate) fn advance(
        mut self,
        pool: PoolObservation,
        hold_down: HoldDown,
        now: Instant,
    ) -> PoolAdmission {
        let previous = std::mem::replace(&mut self.condition, pool.condition);
        let is_recent = |time: Option<Instant>| {
            time.is_some_and(|time| now.saturating_duration_since(time) < hold_down.max)
        };
        match (previous, pool.condition) {
            (_, PoolCondition::Overridden) => {
                self = PoolAdmission { condition: pool.condition, ..PoolAdmission::default() };
            }
            (PoolCondition::Flapping(before), PoolCondition::Flapping(down)) if down > before => {
                self.record_flap(hold_down, now);
            }
            (before, after) if before.is_failure() == after.is_failure() => {}
            (_, PoolCondition::MostlyFailing) | (PoolCondition::Flapping(_), PoolCondition::Failed) => {
                self.record_flap(hold_down, now);
                self.changed_at = Some(now);
            }
            (_, PoolCondition::Failed) => {
                match self.limit.is_some() || is_recent(self.changed_at) {
                    true => self.record_flap(hold_down, now),
                    false => self.flaps = 0,
                }
                self.changed_at = Some(now);
            }
            _ => {
                if !is_recent(self.changed_at) {
                    (self.limit, self.flaps) = (None, 0);
                }
                // A return without slow start follows a fault of this server's network, so it is not a flap.
                self.changed_at = (pool.slots < SLOTS).then_some(now);
            }
        }
        if pool.slots == 0 {
            self.slots = 0;
            return self;
        }
        let is_in_slow_start = (1..self.bounds().max).contains(&self.slots);
        if is_in_slow_start && pool.is_slow && !hold_down.initial.is_zero() {
            self.halve_limit(STEP_INTERVAL, now);
        }
        self.raise_limit(pool, hold_down, now);
        self.slots = pool.slots.max(self.slots).min(self.bounds().max);
        self.last_slots = self.slots;
        self
    }

    fn record_flap(&mut self, hold_down: HoldDown, now: Instant) {
        // The nodes of a pool fail one after another, and cached answers keep the load up for a while.
        let is_same_failure =
            self.flapped_at.is_some_and(|time| now.saturating_duration_since(time) < STEP_INTERVAL);
        if self.last_slots > 0 && !is_same_failure && !hold_down.initial.is_zero() {
            (self.flaps, self.flapped_at) = (self.flaps.saturating_add(1), Some(now));
            self.halve_limit(hold_down.duration_after_flaps(self.flaps.into()), now);
        }
    }

    fn halve_limit(&mut self, hold: Duration, now: Instant) {
        let slow_at = self.limit.and_then(|limit| limit.slow_at);
        let slots = self.last_slots.div_ceil(2);
        self.limit = Some(ClientLimit { slots, lowered_at: now, next_step_at: now + hold, slow_at });
    }

    /// Raises the limit if a step is due. During a failover the pool may never be able to take all slots, so
    /// the steps are small and rare. Otherwise it gets the clients that it served before.
    fn raise_limit(&mut self, pool: PoolObservation, hold_down: HoldDown, now: Instant) {
        let Some(limit) = &mut self.limit else { return };
        if pool.is_slow {
            limit.slow_at = Some(now);
        }
        if now < limit.next_step_at {
            return;
        }
        // A pool that is always slow under its usual load must not stay limited forever.
        let has_expired = now.saturating_duration_since(limit.lowered_at) >= hold_down.max;
        let is_slow = limit.slow_at.is_some_and(|time| now.saturating_duration_since(time) < STEP_INTERVAL);
        let is_full = is_slow && (pool.is_failover_active || !has_expired);
        limit.next_step_at = now + STEP_INTERVAL;
        // A limit that slow start has not reached is untested.
        if is_full || self.slots < limit.slots {
            return;
        }
        let is_cautious = pool.is_failover_active || limit.slow_at.is_some();
        limit.slots += if is_cautious { limit.slots / 4 } else { limit.slots }.max(MIN_STEP);
        if pool.is_failover_active && self.flaps > 0 && !has_expired {
            limit.next_step_at = now + hold_down.duration_after_flaps(self.flaps.into()).max(STEP_INTERVAL);
        }
        if limit.slots >= SLOTS {
            (self.limit, self.changed_at) = (None, Some(now));
        }
    }
}

impl PoolCondition {
    fn is_failure(self) -> bool {
        matches!(self, PoolCondition::MostlyFailing | PoolCondition::Failed)
    }
}
