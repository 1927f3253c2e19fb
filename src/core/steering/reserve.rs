//! Reserves: healthy nodes that get fewer clients than they could, as a precaution.
//!
//! A precaution guesses what the nodes can carry, whereas load reports measure it. So a reserve is opened while its
//! clients fit nowhere else, and the load balancer then limits its cluster like any other. A *rule* is never relaxed: a
//! failed check, an override, manual failback or `only`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::slots::SLOTS;

/// Which reserves of a cluster are open. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReserveLevel {
    #[default]
    Closed,
    /// Slow starts and the client limit allow more slots.
    SlowStart,
    /// The cluster accepts clients below `min_nodes`.
    BelowMinNodes,
    /// Nodes that pass most of their probes leave hold-down.
    HoldDown,
}

impl ReserveLevel {
    pub(crate) const ALL: [ReserveLevel; 4] =
        [ReserveLevel::Closed, ReserveLevel::SlowStart, ReserveLevel::BelowMinNodes, ReserveLevel::HoldDown];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenReserve {
    pub level: ReserveLevel,
    /// The least number of slots that a slow start or the client limit allows. A cold cache may fail although it reports a
    /// low load, so it gets no more than necessary.
    pub min_slots: u8,
}

impl OpenReserve {
    pub(crate) fn fully_open(level: ReserveLevel) -> OpenReserve {
        OpenReserve { level, min_slots: if level == ReserveLevel::Closed { 0 } else { SLOTS } }
    }
}

/// The clusters that have an open reserve, by key.
pub type OpenReserves = BTreeMap<Arc<str>, OpenReserve>;

/// How many clients a pool accepts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PoolCapacity {
    pub open_slots: u64,
    /// For each node, the number of slots that it may serve.
    pub node_slots: Box<[u8]>,
}

/// A pool's capacity at each [`ReserveLevel`].
#[derive(Debug)]
pub(crate) struct PoolReserves([PoolCapacity; ReserveLevel::ALL.len()]);

impl PoolReserves {
    /// Returns `None` if the pool has no reserve.
    pub(crate) fn new(capacity_at: impl Fn(ReserveLevel) -> PoolCapacity) -> Option<PoolReserves> {
        let reserves = PoolReserves(ReserveLevel::ALL.map(capacity_at));
        reserves.next_level(ReserveLevel::Closed).map(|_| reserves)
    }

    pub(crate) fn capacity_at(&self, level: ReserveLevel) -> &PoolCapacity {
        &self.0[level as usize]
    }

    /// Returns the first level after `current` at which the pool accepts more clients.
    pub(crate) fn next_level(&self, current: ReserveLevel) -> Option<ReserveLevel> {
        let mut higher = ReserveLevel::ALL.into_iter().filter(|level| *level > current);
        higher.find(|level| {
            let capacity = self.capacity_at(*level);
            capacity.open_slots != 0 && capacity != self.capacity_at(current)
        })
    }
}
