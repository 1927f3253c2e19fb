//! Manual failback: remembers which pools have failed as a whole, until an operator lets their clients back.
//!
//! ```text
//!        too few nodes up              enough nodes up                 `steerdns clear`
//! open ------------------> failed ------------------> held back --------------------------> open, a round later
//!                            ^------ too few nodes up -----/
//! ```
//!
//! Each `steerdns clear` begins a new *round* of a pool. The nameservers of a fleet tell each other what they remember,
//! and all follow the same rule. The latest round counts, so a clear at one nameserver holds at all. Within a round,
//! the majority decides, since a nameserver that was cut off may have seen a failure that was none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::places::cluster::IpFamily;

/// The nameservers of a fleet may remember different things for this long: they notice a failure one after the other.
const APART_MAX: Duration = Duration::from_secs(10);

/// A cluster's nodes of one family under one check, by names that outlive reloads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolName {
    /// The cluster's key.
    pub cluster: Arc<str>,
    /// The check's key.
    pub check: Arc<str>,
    /// The family.
    pub family: IpFamily,
}

/// Whether the nodes of a pool suffice (`min_nodes`), judged by verdicts alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strength {
    /// Enough are up, or would be without a drill.
    Enough,
    /// Too few are up.
    TooFew,
    /// Too few are known to be up, but with those whose verdict is unknown there may be enough.
    Unknown,
    /// Overrides leave too few nodes, whatever their verdicts are.
    Withdrawn,
}

/// What a nameserver remembers of a pool, as it tells the other nameservers of its fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// How many times operators have let the pool's clients back.
    pub round: u32,
    /// Whether the pool has failed since operators last let its clients back.
    pub has_failed: bool,
    /// Whether the nameserver has not yet compared its memory of the pool with that of another since it started: then
    /// it may have missed a failure or a clear.
    pub is_new: bool,
}

/// What a nameserver remembers of all pools with manual failback.
pub type Memories = BTreeMap<PoolName, Memory>;

/// What the state file keeps of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptFailback {
    /// The pool.
    pub pool: PoolName,
    /// See [`Memory::round`].
    pub round: u32,
    /// How long ago the pool failed; `None`: it has not, or its clients were let back.
    pub failed: Option<Duration>,
    /// How long ago the pool's clients were last let back.
    pub back: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Past {
    round: u32,
    failed: Option<Instant>,
    back: Option<Instant>,
    /// Whether the pool had enough nodes when it was last judged: only then can it fail.
    works: bool,
    /// Whether other nameservers were heard since the start: see [`Memory::is_new`].
    has_conferred: bool,
    /// Since when most of the fleet remembers something else than this nameserver.
    apart: Option<Instant>,
}

impl Past {
    fn memory(&self) -> Memory {
        Memory { round: self.round, has_failed: self.failed.is_some(), is_new: !self.has_conferred }
    }

    /// Takes over what a fleet remembers.
    fn follow(&mut self, round: u32, has_failed: bool, now: Instant) {
        if self.failed.is_some() && !has_failed {
            self.back = Some(now);
        }
        self.failed = has_failed.then(|| self.failed.unwrap_or(now));
        (self.round, self.has_conferred, self.apart) = (round, true, None);
    }
}

/// The memory of all pools with manual failback.
#[derive(Clone, Debug, Default)]
pub struct Failbacks {
    pools: BTreeMap<PoolName, Past>,
    /// What the other nameservers of a fleet are told; `None` after a change, until [`memories`](Failbacks::memories) is asked again.
    memories: Option<Arc<Memories>>,
}

impl Failbacks {
    /// When a pool failed, if nobody has let its clients back since.
    pub fn failed(&self, pool: &PoolName) -> Option<Instant> {
        self.pools.get(pool)?.failed
    }

    /// When a pool's clients were last let back: the pool's slow start counts from then.
    pub fn back(&self, pool: &PoolName) -> Option<Instant> {
        self.pools.get(pool)?.back
    }

    /// The clusters of which a pool has failed, if nobody has let its clients back since.
    pub fn clusters(&self) -> BTreeSet<&Arc<str>> {
        self.pools.iter().filter(|(_, past)| past.failed.is_some()).map(|(pool, _)| &pool.cluster).collect()
    }

    /// What the other nameservers of a fleet are told.
    pub fn memories(&mut self) -> Arc<Memories> {
        let all = || Arc::new(self.pools.iter().map(|(pool, past)| (pool.clone(), past.memory())).collect());
        Arc::clone(self.memories.get_or_insert_with(all))
    }

    /// Takes the current state of a pool. Returns whether it has just failed.
    pub fn judge(&mut self, pool: &PoolName, strength: Strength, now: Instant) -> bool {
        if !self.pools.contains_key(pool) {
            self.pools.insert(pool.clone(), Past::default());
            self.memories = None;
        }
        let Some(past) = self.pools.get_mut(pool) else { return false };
        let worked = past.works;
        past.works = match strength {
            Strength::Enough => true,
            Strength::Unknown => worked,
            Strength::TooFew | Strength::Withdrawn => false,
        };
        let fails = worked && strength == Strength::TooFew && past.failed.is_none();
        if fails {
            past.failed = Some(now);
            self.memories = None;
        }
        fails
    }

    /// Lets clients back to all clusters that `is_meant` accepts. Returns the clusters that had failed.
    pub fn let_back(&mut self, is_meant: impl Fn(&str) -> bool, now: Instant) -> BTreeSet<Arc<str>> {
        let failed = self.pools.iter_mut().filter(|(_, past)| past.failed.is_some());
        let mut changed = BTreeSet::new();
        for (pool, past) in failed.filter(|(pool, _)| is_meant(&pool.cluster)) {
            (past.round, past.failed, past.back) = (past.round.saturating_add(1), None, Some(now));
            changed.insert(Arc::clone(&pool.cluster));
            self.memories = None;
        }
        changed
    }

    /// Compares with what the `others` of the fleet remember, and takes over what most of them do once that is due.
    /// Returns the clusters for which the memory of this nameserver changed.
    pub fn confer(&mut self, others: &[&Memories], now: Instant) -> BTreeSet<Arc<str>> {
        let mut changed = BTreeSet::new();
        for (pool, past) in &mut self.pools {
            let told: Vec<Memory> = others.iter().filter_map(|of| of.get(pool)).copied().collect();
            let Some(latest) = told.iter().map(|memory| memory.round).max() else { continue };
            let (own, round) = (past.memory(), latest.max(past.round));
            let has_failed = most(told.into_iter().chain([own]).filter(|memory| memory.round == round));
            let agrees = round == own.round && has_failed == own.has_failed;
            if agrees {
                past.apart = None;
            }
            let since = if agrees { now } else { *past.apart.get_or_insert(now) };
            let is_due = own.is_new || round > own.round || now.saturating_duration_since(since) >= APART_MAX;
            // A pool that is down here has failed, whatever the other nameservers remember.
            let is_down = own.has_failed && !past.works && round == own.round;
            if !is_due || is_down && !has_failed {
                continue;
            }
            past.follow(round, has_failed, now);
            self.memories = None;
            if !agrees {
                changed.insert(Arc::clone(&pool.cluster));
            }
        }
        changed
    }

    /// Forgets all pools but these, since the files no longer set `failback = "manual"` for them. Returns whether it
    /// forgot any.
    pub fn retain(&mut self, pools: &BTreeSet<PoolName>) -> bool {
        let before = self.pools.len();
        self.pools.retain(|pool, _| pools.contains(pool));
        let is_less = self.pools.len() < before;
        if is_less {
            self.memories = None;
        }
        is_less
    }

    /// What the state file keeps.
    pub fn kept(&self, now: Instant) -> Vec<KeptFailback> {
        let age = |at: Instant| now.saturating_duration_since(at);
        let known = self.pools.iter().filter(|(_, past)| past.round > 0 || past.failed.is_some());
        let kept = known.map(|(pool, past)| KeptFailback {
            pool: pool.clone(),
            round: past.round,
            failed: past.failed.map(age),
            back: past.back.map(age),
        });
        kept.collect()
    }

    /// Restores what the state file kept.
    pub fn restore(&mut self, kept: Vec<KeptFailback>, now: Instant) {
        // An Instant cannot lie before the machine's start.
        let at = |age: Duration| now.checked_sub(age).unwrap_or(now);
        for KeptFailback { pool, round, failed, back } in kept {
            let past = Past { round, failed: failed.map(at), back: back.map(at), ..Past::default() };
            self.pools.insert(pool, past);
        }
        self.memories = None;
    }
}

/// Whether most nameservers remember a failure; a tie means that there was none. Nameservers that are new count only if
/// all are, and then one that remembers a failure suffices, since the rest may have missed it.
fn most(memories: impl Iterator<Item = Memory>) -> bool {
    let (mut failed, mut fine, mut heard) = (0, 0, false);
    for memory in memories {
        match (memory.is_new, memory.has_failed) {
            (true, has_failed) => heard |= has_failed,
            (false, true) => failed += 1,
            (false, false) => fine += 1,
        }
    }
    if failed + fine == 0 { heard } else { failed > fine }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "virtual time begins somewhere")]
mod tests;
