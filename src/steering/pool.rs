//! The health of a pool's members, and what it means for a service.
//!
//! A service from the files uses all members of a pool, and a dynamic name only those that its clusters wrote for it. The same rules apply
//! to both. Sets of members are masks: bit n is member n.

use std::time::Instant;

use super::choose::{Pool, Standing};
use super::deal::members;
use super::ramp::{Ramp, SLOTS_FIRST};
use super::slots::SLOTS;
use crate::places::cluster::OverrideMasks;

/// The members of a pool by the results of their health checks.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MemberMasks {
    /// Up or suspect.
    pub up: u128,
    /// Down only because of hold-down after repeated failures, or because they fail partly.
    pub held: u128,
    /// The members of `held` that fail most of their probes.
    pub failing: u128,
    /// Never observed.
    pub unknown: u128,
    /// Nodes that report themselves as draining.
    pub draining: u128,
    /// Down because of a drill.
    pub drilled: u128,
    /// Up, but not for the region in question: its clients get these members only if no other is up.
    pub away: u128,
    /// Down, but not for the region in question: its clients get these members before those in `away`.
    pub near: u128,
}

/// Everything about a pool that answers depend on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PoolHealth {
    /// The index in the cluster of each member's node. The members of a node are consecutive.
    pub nodes: Vec<u16>,
    /// The results of the health checks.
    pub checked: MemberMasks,
    /// The overrides in effect.
    pub overrides: OverrideMasks,
    /// The members in a slow start, as single-bit masks, each with the number of slots that it has regained.
    pub slow_starts: Vec<(u128, u8)>,
    /// The suspect members, as single-bit masks, each with the time at which its health status is decided.
    pub suspects: Vec<(u128, Instant)>,
    /// The cluster's `min_nodes`.
    pub min_nodes: u16,
    /// When the pool failed, if its clients return only once an operator clears it.
    pub failed_at: Option<Instant>,
}

/// The state of a pool for one service.
#[derive(Clone, Copy, Debug)]
pub struct PoolState {
    /// The slots that the pool accepts, and how usable it is.
    pub pool: Pool,
    /// When the pool failed, if it is up again and its clients wait for an operator.
    pub held_back: Option<Instant>,
    /// Whether all members that could answer fail most of their probes.
    pub is_mostly_failing: bool,
    /// Whether the pool is up only because of an override `up`: none of its members in rotation passes its check.
    pub is_forced_up: bool,
    /// The members that count as up.
    pub working: u128,
    /// The members that get new clients.
    pub accepting: u128,
    /// The members that answer if the pool is chosen.
    answering: u128,
}

impl PoolState {
    /// Closes the pool for all slots, so that it answers only if no other cluster is up.
    pub fn close(&mut self) {
        (self.pool.open, self.accepting) = (0, 0);
    }
}

impl PoolHealth {
    /// A pool of single-address nodes that all pass their checks.
    pub fn all_up(count: usize, overrides: OverrideMasks) -> PoolHealth {
        let checked = MemberMasks { up: u128::MAX, ..MemberMasks::default() };
        PoolHealth { nodes: (0..).take(count).collect(), checked, overrides, ..PoolHealth::default() }
    }

    /// The state for a service that uses all members.
    pub fn state(&self) -> PoolState {
        self.evaluate(u128::MAX, self.min_nodes.into())
    }

    /// The state for a service that uses only some members. If these are fewer than `min_nodes`, it needs all of them.
    pub fn state_of(&self, selected: u128) -> PoolState {
        let mut state = self.evaluate(selected, self.count_nodes(selected).min(self.min_nodes.into()));
        if state.is_mostly_failing {
            state.close();
        }
        state
    }

    fn evaluate(&self, selected: u128, min_nodes: usize) -> PoolState {
        let (checked, forced) = (&self.checked, self.overrides.forced_up);
        let admitted = self.overrides.eligible_members() & selected;
        let steady = (checked.up | forced) & admitted;
        // Nodes that report themselves as draining get new clients only where the cluster has no others.
        let willing = |up: u128| up & !(checked.draining & !forced);
        // Hold-down yields to capacity: where fewer than half of the nodes, or than `min_nodes`, would be left, those in hold-down
        // answer too.
        let needed = self.count_nodes(admitted).div_ceil(2).max(min_nodes);
        let is_thin = self.count_nodes(willing(steady)) < needed;
        let working = if is_thin { steady | checked.held & admitted } else { steady };
        let accepting = willing(working);
        let up = if accepting == 0 { working } else { accepting };
        let drained =
            (checked.up | checked.held) & self.overrides.drained & selected | checked.away & admitted;
        let (near, unknown) = (checked.near & admitted, checked.unknown & admitted);
        let (standing, answering) = match (admitted, up, unknown) {
            (_, 0, _) if near != 0 => (Standing::Short, near),
            (_, 0, 0) if drained != 0 => (Standing::Drained, drained),
            (0, _, _) => (Standing::Withdrawn, 0),
            (_, 0, 0) => (Standing::Dead, 0),
            (_, 0, _) => (Standing::Unknown, unknown),
            _ if self.count_nodes(accepting) < min_nodes.max(1) => (Standing::Short, up),
            _ => (Standing::Up, up),
        };
        let mut state = PoolState {
            pool: Pool {
                open: if standing == Standing::Up { self.open_slots(up, min_nodes) } else { 0 },
                standing,
            },
            // Nodes that an operator forces up get their clients at once.
            held_back: self.failed_at.filter(|_| standing == Standing::Up && up & forced == 0),
            is_mostly_failing: accepting != 0 && accepting & !(checked.failing & !forced) == 0,
            is_forced_up: up != 0 && up & (checked.up | checked.held) == 0,
            working,
            accepting,
            answering,
        };
        if state.held_back.is_some() {
            state.close();
        }
        state
    }

    /// The members that may answer the clients of a slot.
    pub fn answering(&self, state: &PoolState, slot: u8) -> u128 {
        self.in_slot(state.answering, slot)
    }

    /// In how many of the 64 slots a member gets new clients.
    pub fn slot_count(&self, state: &PoolState, member: usize) -> u8 {
        let bit = state.accepting & (1 << member);
        let slow_start = self.slow_starts.iter().find(|(started, _)| *started == bit);
        if bit == 0 { 0 } else { slow_start.map_or(SLOTS, |(_, slots)| *slots) }
    }

    /// When the first suspect member of a set is decided.
    pub fn decided_at(&self, set: u128) -> Option<Instant> {
        self.suspects.iter().filter(|(bit, _)| set & bit != 0).map(|(_, until)| *until).min()
    }

    /// The members that do not simply serve. A service that uses none of them is up for all slots.
    pub fn impaired(&self) -> u128 {
        let slow = self.slow_starts.iter().fold(0, |all, (bit, _)| all | bit);
        let serving = self.checked.up & self.overrides.eligible_members() & !self.checked.draining & !slow;
        if self.failed_at.is_some() { u128::MAX } else { !serving }
    }

    /// How many nodes have a member in a set.
    pub fn count_nodes(&self, set: u128) -> usize {
        let mut last = None;
        let nodes = members(set).map_while(|member| self.nodes.get(usize::from(member)));
        nodes.filter(|node| last.replace(*node) != Some(*node)).count()
    }

    /// The members of `up` that have regained a slot; all of them if none has.
    fn in_slot(&self, up: u128, slot: u8) -> u128 {
        let closed = self.slow_starts.iter().filter(|(_, slots)| !Ramp::holds(slot, *slots));
        match closed.fold(up, |open, (bit, _)| open & !bit) {
            0 => up,
            some => some,
        }
    }

    /// The slots that `min_nodes` of the members in `up` have regained, or never lost.
    fn open_slots(&self, up: u128, min_nodes: usize) -> u64 {
        let slow = || self.slow_starts.iter().filter(|(bit, _)| up & bit != 0);
        if slow().next().is_none() {
            return u64::MAX;
        }
        let is_any_steady = slow().fold(up, |steady, (bit, _)| steady & !bit) != 0;
        let most = slow().map(|(_, slots)| *slots).max().unwrap_or(SLOTS_FIRST);
        let is_open = |slot: &u8| {
            (is_any_steady || Ramp::holds(*slot, most))
                && (min_nodes <= 1 || self.count_nodes(self.in_slot(up, *slot)) >= min_nodes)
        };
        (0..SLOTS).filter(is_open).fold(0, |open, slot| open | 1 << slot)
    }
}
