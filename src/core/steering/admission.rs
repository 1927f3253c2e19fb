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
//!
//! A failover is active for a cluster while it receives clients whose first choice is out of rotation or in
//! slow start, and at least 5% of its recent answers under that check go to rerouted clients. Below 100
//! answers, the share of address space applies instead, and any failover of a private network counts. Traffic
//! splits, `spread_answers`, load balancing and other limits do not count.
//!
//! A slow probe delays a step by 15 seconds, up to `hold_down_max` in all. Without a failover, slowness is
//! ignored from 3 minutes after the cluster's return, because it may be normal. An `up` override lifts a
//! limit. A `drain` or `down` does so only if it lasts for `hold_down_max`.
//!
//! If a client fails over to a limited cluster and no other accepts its slot, such slots are divided in
//! proportion to the slots that each cluster accepts. Limited clusters that time out or return server errors
//! share failover clients equally while failing open, and for 15 seconds afterward. One node that takes its
//! cluster below `min_nodes` counts as a restart and sets no limit. Neither does a failure of all clusters,
//! apart from CDNs, within 4 seconds, or within 15 if their nodes still respond, but not with status 5xx or 429.

use std::time::{Duration, Instant};

use super::slots::SLOTS;
use crate::health::check::HoldDown;

/// The time in which a change of slots takes effect on a cluster's load: a short TTL, plus the time until
/// players reconnect and probes notice.
pub(crate) const STEP_INTERVAL: Duration = Duration::from_secs(15);
/// The smallest increase of a limit, in slots.
const MIN_STEP: u8 = 2;
/// Without a failover, how long after a pool's return its slowness counts as overload. It may be that slow under
/// its usual load. The remaining steps then end the lowest limit before it is [prolonged](PROLONGED_AFTER).
const SLOWNESS_PERIOD: Duration = Duration::from_mins(3);
/// Failures that are closer together than this are simultaneous. The clients of one cannot have caused the other.
const SIMULTANEOUS_FAILURE_WINDOW: Duration = Duration::from_secs(4);
/// A failure this soon after a pool's return may have been caused by its clients.
const EARLY_FAILURE_PERIOD: Duration = Duration::from_mins(1);
/// A limit that lasts this long is reported as a problem.
pub(crate) const PROLONGED_AFTER: Duration = Duration::from_mins(5);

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
    /// All nodes are drained or forced down.
    Withdrawn,
    /// An `up` override gives the nodes their clients, regardless of their health.
    ForcedUp,
}

/// What a change of [`PoolCondition`] means for the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PoolTransition {
    Unchanged,
    ForcedUp,
    Withdrawn,
    /// The nodes are no longer withdrawn.
    Restored,
    /// The pool failed in a way that shows overload, whatever happened before.
    Collapsed,
    /// A flapping pool lost another node, but still serves.
    LostNode,
    /// The pool went down, which may be only a restart.
    Failed,
    Recovered,
}

/// What admission control reacts to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PoolObservation {
    pub condition: PoolCondition,
    /// The number of slots that the pool would accept without admission control.
    pub slots: u8,
    /// Whether the pool's nodes respond much more slowly than they did without clients.
    pub is_slow: bool,
}

/// The admission state of one pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PoolAdmission {
    condition: PoolCondition,
    /// The number of slots that the pool accepts.
    slots: u8,
    /// The last value of `slots` other than 0.
    last_slots: u8,
    /// When the pool last failed or recovered, or was withdrawn or restored with a limit.
    changed_at: Option<Instant>,
    /// How many times in a row the pool failed soon after it returned.
    flaps: u8,
    /// How many of the last of them came within the [`EARLY_FAILURE_PERIOD`].
    early_failures: u8,
    /// When the last of these failures occurred.
    flapped_at: Option<Instant>,
    /// When the pool last returned to rotation, or failed without leaving it.
    returned_at: Option<Instant>,
    /// Whether a [noticeable part](super::failover_load) of the pool's clients prefer a cluster that cannot serve them.
    is_failover_active: bool,
    limit: Option<ClientLimit>,
    /// See [`PoolAdmission::applied_limit`].
    applied_limit: Option<u8>,
    /// The values of `flaps` and `limit` before `flapped_at`.
    before_flap: (u8, Option<ClientLimit>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClientLimit {
    slots: u8,
    /// When the pool was first in rotation with a limit.
    since: Option<Instant>,
    /// When `slots` last rose or fell.
    changed_at: Instant,
    next_step_at: Instant,
    /// When the pool was last slow, which shows that it is near its capacity.
    slow_at: Option<Instant>,
}

impl PoolAdmission {
    /// Creates the state of a running server's pool, for a simulation.
    pub(crate) fn from_slots(slots: u8, max_slots: u8, now: Instant) -> PoolAdmission {
        let limit = (max_slots < SLOTS).then(|| ClientLimit::new(max_slots, STEP_INTERVAL, now));
        let slots = slots.min(max_slots).min(SLOTS);
        PoolAdmission {
            slots,
            last_slots: slots,
            limit,
            applied_limit: limit.map(|limit| limit.slots),
            returned_at: Some(now),
            ..PoolAdmission::default()
        }
    }

    /// Returns the limit to report, or all slots. A new limit may still be [reverted](PoolAdmission::revert_limit), so it
    /// counts only once the pool is in rotation after the [`SIMULTANEOUS_FAILURE_WINDOW`].
    pub(crate) fn applied_limit(&self) -> u8 {
        self.applied_limit.unwrap_or(SLOTS)
    }

    pub(crate) fn bounds(&self) -> SlotBounds {
        SlotBounds {
            min: self.slots,
            max: self.limit.map_or(SLOTS, |limit| limit.slots),
            is_limited: self.limit.is_some(),
        }
    }

    /// Returns when to call [`PoolAdmission::advance`] again if nothing else changes.
    pub(crate) fn next_step_at(&self, now: Instant) -> Option<Instant> {
        if self.slots == 0 {
            return None;
        }

        let limit = self.limit?;
        let prolonged_at = limit.since.map(|since| since + PROLONGED_AFTER);
        let applied_at = self.flapped_at.map(|time| time + SIMULTANEOUS_FAILURE_WINDOW);
        let upcoming = [prolonged_at, applied_at].into_iter().flatten().filter(|time| *time > now);
        upcoming.chain([limit.next_step_at]).min()
    }

    /// Returns whether the pool is in rotation, but has a limit or is in slow start.
    pub(crate) fn is_partly_open(&self) -> bool {
        (1..SLOTS).contains(&self.slots)
    }

    /// Returns whether the limit rests on more than a precaution, so that it is not a [reserve](super::reserve): the pool
    /// has slowed down, or has failed early twice. One such failure may be a second restart.
    pub(crate) fn is_limit_confirmed(&self) -> bool {
        self.limit.is_some_and(|limit| limit.slow_at.is_some() || self.flaps.min(self.early_failures) >= 2)
    }

    /// Returns `None` unless the pool is in rotation with a limit.
    pub(crate) fn limited_since(&self) -> Option<Instant> {
        if self.slots > 0 { self.limit?.since } else { None }
    }

    /// Returns the state after an observation. A `hold_down` of zero disables client limits.
    pub(crate) fn advance(
        mut self,
        pool: PoolObservation,
        hold_down: HoldDown,
        now: Instant,
    ) -> PoolAdmission {
        let previous = std::mem::replace(&mut self.condition, pool.condition);
        self.apply_transition(previous.transition_to(pool.condition), pool, hold_down, now);
        if pool.slots == 0 {
            self.slots = 0;
            self.is_failover_active = false;
            return self;
        }
        if self.slots == 0 {
            self.returned_at = Some(now);
        }

        let is_in_slow_start = (1..self.bounds().max).contains(&self.slots);
        if is_in_slow_start
            && pool.is_slow
            && !self.is_settled(hold_down, now)
            && !hold_down.initial.is_zero()
        {
            self.halve_limit(STEP_INTERVAL, now);
        }
        if let Some(limit) = &mut self.limit {
            limit.since.get_or_insert(now);
            limit.slow_at = pool.is_slow.then_some(now).or(limit.slow_at);
        }
        self.raise_limit(hold_down, now);
        self.slots = pool.slots.max(self.slots).min(self.bounds().max);
        self.last_slots = self.slots;
        if !is_within(self.flapped_at, SIMULTANEOUS_FAILURE_WINDOW, now) {
            self.applied_limit = self.limit.map(|limit| limit.slots);
        }
        self
    }

    fn apply_transition(
        &mut self,
        transition: PoolTransition,
        pool: PoolObservation,
        hold_down: HoldDown,
        now: Instant,
    ) {
        let has_changed_recently = is_within(self.changed_at, hold_down.max, now);

        match transition {
            PoolTransition::Unchanged => {}
            PoolTransition::Withdrawn if self.limit.is_some() => self.changed_at = Some(now),
            PoolTransition::Restored if has_changed_recently => {
                // The failover is assumed to last until `follow_failover` says otherwise.
                self.changed_at = Some(now);
                self.is_failover_active = true;
                self.limit.iter_mut().for_each(|limit| limit.changed_at = now);
            }
            PoolTransition::ForcedUp | PoolTransition::Withdrawn | PoolTransition::Restored => {
                *self = PoolAdmission { condition: pool.condition, ..PoolAdmission::default() };
            }
            PoolTransition::LostNode => self.record_flap(hold_down, now),
            PoolTransition::Failed if self.limit.is_none() && !has_changed_recently => {
                self.flaps = 0;
                self.changed_at = Some(now);
            }
            PoolTransition::Failed | PoolTransition::Collapsed => {
                self.record_flap(hold_down, now);
                self.changed_at = Some(now);
            }
            PoolTransition::Recovered => {
                if !has_changed_recently {
                    self.limit = None;
                    self.flaps = 0;
                }
                self.changed_at = Some(now);
            }
        }
    }

    /// Records whether the pool receives another cluster's clients. The long wait between steps ends with the
    /// failover that required it.
    pub(crate) fn follow_failover(&mut self, is_active: bool, now: Instant) {
        let has_ended = std::mem::replace(&mut self.is_failover_active, is_active) && !is_active;
        if has_ended && let Some(limit) = &mut self.limit {
            limit.next_step_at = limit.next_step_at.min(now + STEP_INTERVAL);
        }
    }

    pub(crate) fn has_just_failed(&self, now: Instant) -> bool {
        self.has_recently_failed(now) && is_within(self.changed_at, SIMULTANEOUS_FAILURE_WINDOW, now)
    }

    pub(crate) fn has_recently_failed(&self, now: Instant) -> bool {
        self.condition == PoolCondition::Failed && is_within(self.changed_at, STEP_INTERVAL, now)
    }

    /// Undoes the limit that the current failure has caused, because that failure is not an overload.
    pub(crate) fn revert_limit(&mut self, now: Instant) {
        if is_within(self.flapped_at, STEP_INTERVAL, now) {
            (self.flaps, self.limit) = self.before_flap;
            self.flapped_at = None;
        }
    }

    /// Returns whether the pool has only its own clients, and its [`SLOWNESS_PERIOD`] is over.
    fn is_settled(&self, hold_down: HoldDown, now: Instant) -> bool {
        !self.is_failover_active && !is_within(self.returned_at, SLOWNESS_PERIOD.min(hold_down.max), now)
    }

    fn record_flap(&mut self, hold_down: HoldDown, now: Instant) {
        // The nodes of a pool fail one after another, and cached answers keep the load up for a while.
        let is_same_failure = is_within(self.flapped_at, STEP_INTERVAL, now);
        if self.last_slots > 0 && !is_same_failure && !hold_down.initial.is_zero() {
            self.before_flap = (self.flaps, self.limit);
            self.flaps = self.flaps.saturating_add(1);
            let is_early = is_within(self.returned_at, EARLY_FAILURE_PERIOD, now);
            self.early_failures = if is_early { self.early_failures.saturating_add(1) } else { 0 };
            self.flapped_at = Some(now);
            self.returned_at = Some(now);
            self.halve_limit(hold_down.duration_after_flaps(self.flaps.into()), now);
        }
    }

    fn halve_limit(&mut self, hold: Duration, now: Instant) {
        let (since, slow_at) = self.limit.map_or((None, None), |limit| (limit.since, limit.slow_at));
        self.limit =
            Some(ClientLimit { since, slow_at, ..ClientLimit::new(self.last_slots.div_ceil(2), hold, now) });
    }

    /// Raises the limit if a step is due. During a failover the pool may never be able to take all slots, so
    /// the steps are small and rare. Otherwise it gets the clients that it served before.
    fn raise_limit(&mut self, hold_down: HoldDown, now: Instant) {
        let is_settled = self.is_settled(hold_down, now);
        let Some(limit) = self.limit.as_mut().filter(|limit| now >= limit.next_step_at) else { return };
        let deadline = limit.changed_at + hold_down.max;
        let is_full = is_within(limit.slow_at, STEP_INTERVAL, now);
        // Slow start has not reached the limit.
        let is_untested = self.slots < limit.slots;
        if (is_full || is_untested) && !is_settled && now < deadline {
            limit.next_step_at = deadline.min(now + STEP_INTERVAL);
            return;
        }
        let is_cautious = self.is_failover_active || limit.slow_at.is_some() && !is_settled;
        limit.slots += if is_cautious { limit.slots / 4 } else { limit.slots }.max(MIN_STEP);
        let wait = match self.is_failover_active && self.flaps > 0 {
            true => hold_down.duration_after_flaps(self.flaps.into()).max(STEP_INTERVAL),
            false => STEP_INTERVAL,
        };
        limit.changed_at = now;
        limit.next_step_at = now + wait.min(hold_down.max);
        if limit.slots >= SLOTS {
            self.limit = None;
            self.changed_at = Some(now);
        }
    }
}

impl ClientLimit {
    fn new(slots: u8, hold: Duration, now: Instant) -> ClientLimit {
        ClientLimit { slots, since: None, changed_at: now, next_step_at: now + hold, slow_at: None }
    }
}

impl PoolCondition {
    fn transition_to(self, next: PoolCondition) -> PoolTransition {
        match (self, next) {
            (_, PoolCondition::ForcedUp) => PoolTransition::ForcedUp,
            (PoolCondition::Withdrawn, PoolCondition::Withdrawn) => PoolTransition::Unchanged,
            (_, PoolCondition::Withdrawn) => PoolTransition::Withdrawn,
            (PoolCondition::Withdrawn, _) => PoolTransition::Restored,
            (PoolCondition::Flapping(before), PoolCondition::Flapping(down)) if down > before => {
                PoolTransition::LostNode
            }
            _ if self.is_failure() == next.is_failure() => PoolTransition::Unchanged,
            (_, PoolCondition::MostlyFailing) | (PoolCondition::Flapping(_), PoolCondition::Failed) => {
                PoolTransition::Collapsed
            }
            (_, PoolCondition::Failed) => PoolTransition::Failed,
            (_, PoolCondition::Working | PoolCondition::Flapping(_)) => PoolTransition::Recovered,
        }
    }

    fn is_failure(self) -> bool {
        matches!(self, PoolCondition::MostlyFailing | PoolCondition::Failed)
    }
}

fn is_within(time: Option<Instant>, period: Duration, now: Instant) -> bool {
    time.is_some_and(|time| now.saturating_duration_since(time) < period)
}
