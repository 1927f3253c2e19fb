//! Derives a pool's state for a service from the health of its members.
//!
//! A configured service uses all members of a pool. A dynamic name uses only the members that its clusters
//! have registered for it. The same rules apply to both, except in [`PoolHealth::routed_state`].

use std::time::Instant;

use super::admission::SlotBounds;
use super::choose::{PoolAvailability, PoolStatus};
use super::reserve::{OpenReserve, ReserveLevel};
use super::slots::SLOTS;
use super::slow_start::{INITIAL_SLOTS, SlowStart};
use super::ttl_cap::{TtlCap, TtlDeadline, TtlReason, UpcomingOverrides};
use crate::topology::cluster::{Cluster, FAMILY_ADDRESSES_MAX, IpFamily, MinNodes, OverrideMasks};
use crate::topology::member_set::MemberSet;

/// The members of a pool, grouped by health check result.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MemberMasks {
    /// Up or suspect.
    pub up: MemberSet,
    /// Down only because of hold-down after repeated failures, or because of a partial failure.
    pub held_down: MemberSet,
    /// The members of `held_down` that fail most of their probes.
    pub mostly_failing: MemberSet,
    /// Last returned to rotation at the end of a hold-down.
    pub released: MemberSet,
    /// Never probed.
    pub unknown: MemberSet,
    /// Nodes that report themselves as draining.
    pub draining: MemberSet,
    /// Down because of a drill.
    pub drilled: MemberSet,
    /// Up, but not from this region. The region's clients get these members only if no other is up.
    pub regionally_down: MemberSet,
    /// Down, but not from this region. The region's clients get these members before those in
    /// `regionally_down`.
    pub regionally_up: MemberSet,
}

impl MemberMasks {
    /// Returns the masks of a pool that has only `member`.
    fn only_member(self, member: usize) -> MemberMasks {
        let only =
            |set: MemberSet| if set.contains(member) { MemberSet::single(0) } else { MemberSet::EMPTY };
        MemberMasks {
            up: only(self.up),
            held_down: only(self.held_down),
            mostly_failing: only(self.mostly_failing),
            released: only(self.released),
            unknown: only(self.unknown),
            draining: only(self.draining),
            drilled: only(self.drilled),
            regionally_down: only(self.regionally_down),
            regionally_up: only(self.regionally_up),
        }
    }
}

/// Everything about a pool that answers depend on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PoolHealth {
    /// The index in the cluster of each member's node. The members of a node are consecutive.
    pub nodes: Vec<u16>,
    /// The weight of each member's node.
    pub weights: Vec<u32>,
    /// The members that have not been up since they were added, or that are expected to stop. The pool does not lack their weight.
    pub(crate) transient: MemberSet,
    pub check_results: MemberMasks,
    pub overrides: OverrideMasks,
    /// The overrides after each change that cached answers could outlive, earliest first.
    pub(crate) upcoming: Vec<UpcomingOverrides>,
    /// The members in a slow start, each with the number of slots that it has regained.
    pub slow_starts: Vec<(usize, u8)>,
    /// The bounds that admission control puts on the pool's slots.
    pub(crate) bounds: SlotBounds,
    /// The suspect members, each with the time at which its verdict is due.
    pub suspects: Vec<(usize, Instant)>,
    pub min_nodes: MinNodes,
    /// Whether the members belong to dynamic names, each of which uses only some.
    pub(crate) is_dynamic: bool,
    /// When the pool failed, if it requires manual failback.
    pub failed_at: Option<Instant>,
    pub(crate) reserve_level: ReserveLevel,
}

/// Everything about one member that the state of a pool depends on, for the services that use the member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct PoolMemberHealth {
    check_results: MemberMasks,
    is_eligible: bool,
    is_drained: bool,
    is_forced_up: bool,
    /// If the member is in a slow start, the number of slots that it has regained, and the size of its pool. A name
    /// that uses the whole pool keeps the pool's clients meanwhile.
    slow_start: Option<(u8, usize)>,
    bounds: SlotBounds,
    min_nodes: MinNodes,
    failed_at: Option<Instant>,
}

/// What a pool's state is computed for.
#[derive(Clone, Copy)]
pub(crate) enum PoolUser<'a> {
    /// A configured service, which uses all members.
    Service { can_others_take_over: &'a dyn Fn() -> bool },
    /// A dynamic name with these members. If they are on fewer nodes than `min_nodes`, all of those must be up.
    DynamicName(MemberSet),
}

/// The state of a pool for one service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolState {
    pub availability: PoolAvailability,
    /// When the pool failed, if it is up again but still waiting for manual failback.
    pub awaiting_failback: Option<Instant>,
    /// Whether all members that could answer fail most of their probes.
    pub is_mostly_failing: bool,
    /// Whether the pool is up only because of an `up` override: none of its members in rotation passes its
    /// check.
    pub is_forced_up: bool,
    /// The members that count as up.
    pub working: MemberSet,
    /// The members that get new clients.
    pub accepting: MemberSet,
    /// The members that go into answers if the pool is chosen.
    pub answering: MemberSet,
}

impl PoolState {
    /// Makes the pool accept no clients, so that it is served only if no other cluster is up.
    fn close(&mut self) {
        self.availability.open_slots = 0;
        self.accepting = MemberSet::EMPTY;
    }

    /// Returns whether clients that got the members in `answer` may have to move when the state changes to
    /// `next`: one of them is no longer served, or the cluster loses clients to other clusters.
    fn is_answer_invalidated_by(&self, next: &PoolState, answer: MemberSet) -> bool {
        !answer.is_subset(next.answering)
            || next.availability.status > self.availability.status
            || self.availability.open_slots & !next.availability.open_slots != 0
            || (next.is_mostly_failing && !self.is_mostly_failing)
    }
}

impl PoolHealth {
    /// Creates the health of a pool whose members all pass their checks.
    pub(crate) fn all_up(cluster: &Cluster, family: IpFamily, overrides: OverrideMasks) -> PoolHealth {
        let nodes = cluster.nodes.iter().zip(0u16..).flat_map(|(node, index)| {
            let addresses =
                node.addresses.iter().filter(move |address| IpFamily::from_address(address.ip) == family);
            addresses.map(move |_| index)
        });
        let nodes: Vec<u16> = nodes.take(FAMILY_ADDRESSES_MAX).collect();
        PoolHealth {
            weights: nodes.iter().map(|node| cluster.nodes[usize::from(*node)].weight).collect(),
            nodes,
            check_results: MemberMasks { up: MemberSet::ALL, ..MemberMasks::default() },
            overrides,
            min_nodes: cluster.min_nodes,
            is_dynamic: cluster.writer.is_some(),
            ..PoolHealth::default()
        }
    }

    /// Returns `false` if [`PoolHealth::with_open_reserves`] cannot change the pool's `state`.
    pub(crate) fn may_have_reserves(&self, state: &PoolState) -> bool {
        let is_restricted = !self.slow_starts.is_empty()
            || self.bounds.max < SLOTS
            || state.availability.status == PoolStatus::BelowMinNodes
            || !self.check_results.held_down.is_empty();
        is_restricted && !self.is_dynamic
    }

    /// The `slow` members stay in their slow start. A cold cache may report a low load while it struggles.
    pub(crate) fn with_open_reserves(&self, reserve: OpenReserve, slow: MemberSet) -> PoolHealth {
        let mut opened = PoolHealth { reserve_level: reserve.level, ..self.clone() };
        opened.bounds.max = opened.bounds.max.max(reserve.min_slots);
        for (_, slots) in opened.slow_starts.iter_mut().filter(|(member, _)| !slow.contains(*member)) {
            *slots = reserve.min_slots.max(*slots);
        }
        opened.slow_starts.retain(|(_, slots)| *slots < SLOTS);
        opened
    }

    pub(crate) fn state_for_all_members(&self) -> PoolState {
        self.compute_state(&self.overrides, MemberSet::ALL, self.min_nodes.count.into())
    }

    /// Returns the state for a dynamic name with the `selected` members.
    pub(crate) fn state_for_members(&self, selected: MemberSet) -> PoolState {
        self.routed_state(PoolUser::DynamicName(selected))
    }

    /// Returns the state that routes the clients of `user`. A pool whose members all fail most of their probes is
    /// closed. For a configured service, other clusters must have the capacity to take over. The demand for a single
    /// dynamic name is unknown, so it always moves.
    #[inline]
    pub(crate) fn routed_state(&self, user: PoolUser<'_>) -> PoolState {
        let mut state = match user {
            PoolUser::Service { .. } => self.state_for_all_members(),
            PoolUser::DynamicName(selected) => {
                self.compute_state(&self.overrides, selected, self.required_nodes(selected))
            }
        };

        let can_move_clients = || match user {
            PoolUser::Service { can_others_take_over } => can_others_take_over(),
            PoolUser::DynamicName(_) => true,
        };
        if state.is_mostly_failing && can_move_clients() {
            state.close();
        }
        state
    }

    /// Returns `min_nodes`, capped at the number of nodes that have the `selected` members.
    fn required_nodes(&self, selected: MemberSet) -> usize {
        self.count_nodes(selected).min(self.min_nodes.count.into())
    }

    /// Returns whether `members` are enough for a service that uses the whole pool.
    pub(crate) fn meets_minimum(&self, members: MemberSet) -> bool {
        self.meets_minimum_of(members, MemberSet::ALL, self.min_nodes.count.into())
    }

    /// Returns whether `members` are on at least `min_nodes` nodes, and have enough of the weight of the `selected` members.
    fn meets_minimum_of(&self, members: MemberSet, selected: MemberSet, min_nodes: usize) -> bool {
        self.count_nodes(members) >= min_nodes.max(1) && self.has_min_weight(members, selected)
    }

    /// A node that has not been probed yet is not known to be missing.
    fn has_min_weight(&self, members: MemberSet, selected: MemberSet) -> bool {
        let expected = selected & MemberSet::first_n(self.nodes.len());
        let missing = expected - members - self.transient - self.check_results.unknown;
        missing.is_empty()
            || self.min_nodes.is_enough_weight(self.sum_weights(members), self.sum_weights(members | missing))
    }

    /// Counts each node once.
    fn sum_weights(&self, members: MemberSet) -> f64 {
        let mut last = None;
        let weights = members.iter().map_while(|member| self.nodes.get(member).zip(self.weights.get(member)));
        weights
            .filter(|(node, _)| last.replace(*node) != Some(*node))
            .map(|(_, weight)| f64::from(*weight))
            .sum()
    }

    /// Only the `selected` members count, and at least `min_nodes` of their nodes must be up for the pool to
    /// be up.
    fn compute_state(&self, overrides: &OverrideMasks, selected: MemberSet, min_nodes: usize) -> PoolState {
        let results = &self.check_results;
        let forced = overrides.forced_up;
        let admitted = overrides.eligible_members() & selected;
        let healthy = (results.up | forced) & admitted;
        // Nodes that report themselves as draining get new clients only if the cluster has no others.
        let without_draining = |up: MemberSet| up - (results.draining - forced);

        // Capacity takes precedence over hold-down: if fewer than half of the nodes, or fewer than
        // `min_nodes`, would be left, nodes in hold-down stay in rotation.
        let needed = self.count_nodes(admitted).div_ceil(2).max(min_nodes);
        let is_below_needed = !self.meets_minimum_of(without_draining(healthy), selected, needed);
        let held_down = match is_below_needed {
            true => results.held_down,
            // A client limit assumes all nodes, whose hold-downs end at different times.
            false if self.bounds.is_limited || self.reserve_level >= ReserveLevel::HoldDown => {
                results.held_down - results.mostly_failing
            }
            false => MemberSet::EMPTY,
        };

        let working = healthy | held_down & admitted;
        let accepting = without_draining(working);
        let up = if accepting.is_empty() { working } else { accepting };

        let drained = (results.up | results.held_down) & overrides.drained & selected
            | results.regionally_down & admitted;
        let regionally_up = results.regionally_up & admitted;
        let unknown = results.unknown & admitted;
        let (status, answering) = if !up.is_empty() {
            let has_enough_nodes = self.meets_minimum_of(accepting, selected, min_nodes);
            (if has_enough_nodes { PoolStatus::Up } else { PoolStatus::BelowMinNodes }, up)
        } else if !regionally_up.is_empty() {
            (PoolStatus::BelowMinNodes, regionally_up)
        } else if !unknown.is_empty() {
            (PoolStatus::Unknown, unknown)
        } else if !drained.is_empty() {
            (PoolStatus::Drained, drained)
        } else if admitted.is_empty() {
            (PoolStatus::Withdrawn, MemberSet::EMPTY)
        } else {
            (PoolStatus::Down, MemberSet::EMPTY)
        };

        let is_up = status == PoolStatus::Up;
        let is_needed = self.reserve_level >= ReserveLevel::BelowMinNodes
            && !accepting.is_empty()
            && self.failed_at.is_none();
        // Nodes that an operator forces up get their clients back immediately.
        let awaiting_failback = if is_up && !up.intersects(forced) { self.failed_at } else { None };
        let mut state = PoolState {
            availability: PoolAvailability {
                open_slots: if is_up || is_needed { self.open_slots(up, selected, min_nodes) } else { 0 },
                status,
                is_limited: self.bounds.is_limited,
            },
            awaiting_failback,
            is_mostly_failing: !accepting.is_empty() && accepting.is_subset(results.mostly_failing - forced),
            is_forced_up: !up.is_empty() && !up.intersects(results.up | results.held_down),
            working,
            accepting,
            answering,
        };
        if state.awaiting_failback.is_some() {
            state.close();
        }
        state
    }

    /// Returns the members that `state` has in rotation, without those whose slow start has not reached
    /// `slot`, unless too few others remain.
    pub(crate) fn eligible_members(&self, state: &PoolState, slot: u8) -> MemberSet {
        let remaining = self.filter_by_slow_start(state.answering, slot);
        // A pool that is itself ramping up has few clients, and must keep them on the nodes that were up first.
        if remaining == state.answering || state.availability.open_slots != u64::MAX {
            return remaining;
        }

        // All nodes regain their slots in the same order. In a rolling restart, most slots would have only the node that
        // stops next.
        let is_minority = 2 * self.count_nodes(remaining) < self.count_nodes(state.answering);
        if is_minority || !self.has_min_weight(remaining, state.answering) {
            state.answering
        } else {
            remaining
        }
    }

    /// The `omitted` members were chosen for the whole cluster, but this pool may have lost others, and must keep most
    /// of the weight of its `members`.
    pub(crate) fn without_omitted(&self, members: MemberSet, omitted: MemberSet) -> MemberSet {
        let rest = members - omitted;
        if rest == members || 2.0 * self.sum_weights(rest) > self.sum_weights(members) {
            rest
        } else {
            members
        }
    }

    /// Returns in how many slots `member` gets new clients: none if it accepts none, some during slow start,
    /// and otherwise all.
    pub(crate) fn slot_count(&self, state: &PoolState, member: usize) -> u8 {
        if state.accepting.contains(member) { self.slow_start_slots(member).unwrap_or(SLOTS) } else { 0 }
    }

    fn slow_start_slots(&self, member: usize) -> Option<u8> {
        self.slow_starts.iter().find(|(slow, _)| *slow == member).map(|(_, slots)| *slots)
    }

    fn slow_starting_members(&self) -> MemberSet {
        self.slow_starts.iter().map(|(member, _)| *member).collect()
    }

    /// Like [`PoolHealth::ttl_cap_for_members`], for a service that uses all members.
    pub(crate) fn ttl_cap_for_all_members(&self, answer: MemberSet) -> Option<TtlCap> {
        self.compute_ttl_cap(answer, |overrides| {
            self.compute_state(overrides, MemberSet::ALL, self.min_nodes.count.into())
        })
    }

    /// Returns the cap for an `answer` whose members may soon leave rotation, for a service that uses the
    /// `selected` members.
    pub(crate) fn ttl_cap_for_members(&self, selected: MemberSet, answer: MemberSet) -> Option<TtlCap> {
        self.compute_ttl_cap(answer, |overrides| {
            self.compute_state(overrides, selected, self.required_nodes(selected))
        })
    }

    /// Makes `answer` expire when a suspect member's verdict is due, or when a change of overrides
    /// invalidates it. Returns `None` if neither is pending. `state_under` computes the pool's state for the
    /// service under the given overrides.
    fn compute_ttl_cap(
        &self,
        answer: MemberSet,
        state_under: impl Fn(&OverrideMasks) -> PoolState,
    ) -> Option<TtlCap> {
        if self.suspects.is_empty() && self.upcoming.is_empty() {
            return None;
        }
        let suspects = self.suspects.iter().filter(|(member, _)| answer.contains(*member));
        let verdicts = suspects.map(|&(_, instant)| TtlDeadline { instant, reason: TtlReason::Suspect });
        let mut current: Option<PoolState> = None;
        let invalidation = self.upcoming.iter().find(|next| {
            let current = current.get_or_insert_with(|| state_under(&self.overrides));
            current.is_answer_invalidated_by(&state_under(&next.masks), answer)
        });
        let deadlines = verdicts.chain(invalidation.map(|next| next.deadline));
        deadlines.min_by_key(|deadline| deadline.instant).map(TtlCap::from_deadline)
    }

    /// Returns the members that are not up, draining, excluded by an override, or in slow start. That is every
    /// member if the pool has a client limit, or failed and requires manual failback. A service that uses none of
    /// these members is up for all clients.
    pub(crate) fn impaired_members(&self) -> MemberSet {
        let up = self.check_results.up & self.overrides.eligible_members();
        let serving = up - self.check_results.draining - self.slow_starting_members();
        if self.failed_at.is_some() || self.bounds.max < SLOTS { MemberSet::ALL } else { !serving }
    }

    /// The result of [`PoolHealth::state_for_members`] for nodes with one address each changes only if this
    /// changes for one of them.
    pub(crate) fn member_health(&self, member: usize) -> PoolMemberHealth {
        // A new field does not compile until it is considered here. The ignored ones are read by methods, never change,
        // or affect only the TTL.
        let PoolHealth {
            nodes,
            check_results,
            overrides,
            bounds,
            min_nodes,
            failed_at,
            is_dynamic: _,
            weights: _,
            transient: _,
            slow_starts: _,
            upcoming: _,
            suspects: _,
            reserve_level: _,
        } = self;

        PoolMemberHealth {
            check_results: check_results.only_member(member),
            is_eligible: overrides.eligible_members().contains(member),
            is_drained: overrides.drained.contains(member),
            is_forced_up: overrides.forced_up.contains(member),
            slow_start: self.slow_start_slots(member).map(|slots| (slots, nodes.len())),
            bounds: *bounds,
            min_nodes: *min_nodes,
            failed_at: *failed_at,
        }
    }

    pub(crate) fn count_nodes(&self, members: MemberSet) -> usize {
        let mut last = None;
        let nodes = members.iter().map_while(|member| self.nodes.get(member));
        nodes.filter(|node| last.replace(*node) != Some(*node)).count()
    }

    /// Removes from `up` the members whose slow start has not reached `slot`. Returns all of `up` if none
    /// remains.
    fn filter_by_slow_start(&self, up: MemberSet, slot: u8) -> MemberSet {
        let closed = self.slow_starts.iter().filter(|(_, slots)| !SlowStart::is_slot_regained(slot, *slots));
        let remaining = up - closed.map(|(member, _)| *member).collect();
        if remaining.is_empty() { up } else { remaining }
    }

    /// Returns the mask of the slots that the pool accepts for a service that uses the `selected` members, of
    /// which `up` are in rotation.
    fn open_slots(&self, up: MemberSet, selected: MemberSet, min_nodes: usize) -> u64 {
        // The pool may have kept serving with other members while all of a dynamic name's members were down.
        let uses_all_members = MemberSet::first_n(self.nodes.len()).is_subset(selected);
        let min = if uses_all_members { self.bounds.min } else { 0 };
        match self.regained_slot_count(up, min_nodes).max(min).min(self.bounds.max) {
            SLOTS => u64::MAX,
            count => (0..SLOTS)
                .filter(|slot| SlowStart::is_slot_regained(*slot, count))
                .fold(0, |open, slot| open | 1 << slot),
        }
    }

    /// Counts the slots that enough of the nodes with an address in `up` have regained in their slow
    /// start, or never lost.
    fn regained_slot_count(&self, up: MemberSet, min_nodes: usize) -> u8 {
        let slow = || self.slow_starts.iter().filter(|(member, _)| up.contains(*member));
        // A dynamic name without other nodes has kept the released ones in rotation throughout their hold-down.
        let has_kept_clients = self.is_dynamic && up.is_subset(self.check_results.released);
        if slow().next().is_none() || has_kept_clients {
            return SLOTS;
        }
        let is_any_steady = !up.is_subset(self.slow_starting_members());
        let max_slots = slow().map(|(_, slots)| *slots).max().unwrap_or(INITIAL_SLOTS);
        let is_open = |slot: &u8| {
            (is_any_steady || SlowStart::is_slot_regained(*slot, max_slots))
                && self.meets_minimum_of(self.filter_by_slow_start(up, *slot), up, min_nodes)
        };
        (0..SLOTS).filter(is_open).count() as u8
    }
}
