//! Manual failback: records which pools have failed, until an operator returns them to rotation.
//!
//! ```text
//!        too few nodes up              enough nodes up                 `steerdns clear`
//! open ------------------> failed ------------------> held back --------------------------> open, in the next round
//!                            ^------ too few nodes up -----/
//! ```
//!
//! Each `steerdns clear` starts a new *round* for a pool. The nameservers of a fleet exchange their records
//! and all apply the same rule. The latest round wins, so a clear on one nameserver applies to all of them.
//! Within a round the majority decides, since a nameserver that was cut off may have seen a false failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::topology::cluster::IpFamily;

/// How long the nameservers of a fleet may disagree, since they do not all detect a failure at the same time.
const MAX_DISAGREEMENT: Duration = Duration::from_secs(10);

/// Identifies a pool (a cluster's nodes in one address family under one check) by keys that are stable across
/// reloads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolName {
    pub cluster: Arc<str>,
    pub check: Arc<str>,
    pub family: IpFamily,
}

impl PoolName {
    pub fn from_stored(cluster: &str, check: &str, family: IpFamily) -> PoolName {
        PoolName { cluster: cluster.into(), check: super::check::migrate_check_key(check).into(), family }
    }
}

/// Whether a pool has enough nodes (`min_nodes`), based only on verdicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PoolSufficiency {
    /// Enough are up, or would be without a drill.
    Enough,
    /// Too few are up.
    TooFew,
    /// Too few are known to be up, but there may be enough if those with an unknown verdict are counted.
    Unknown,
    /// Overrides leave too few nodes, regardless of their verdicts.
    Withdrawn,
}

/// The failback state of a pool, as a nameserver sends it to the rest of its fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailbackRecord {
    /// How many times operators have returned the pool to rotation.
    pub round: u32,
    /// Whether the pool has failed since it was last returned to rotation.
    pub has_failed: bool,
    /// Whether the nameserver has not yet compared this record with a peer's since startup. If so, it may
    /// have missed a failure or a clear.
    pub is_unsynced: bool,
}

/// A nameserver's records of all pools with manual failback.
pub type FailbackRecords = BTreeMap<PoolName, FailbackRecord>;

/// The failback state of a pool, as stored in the state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFailback {
    pub pool: PoolName,
    /// See [`FailbackRecord::round`].
    pub round: u32,
    /// How long ago the pool failed. `None` if it has not failed, or was returned to rotation.
    pub failed_ago: Option<Duration>,
    /// How long ago the pool was last returned to rotation.
    pub cleared_ago: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PoolFailbackState {
    round: u32,
    failed_at: Option<Instant>,
    cleared_at: Option<Instant>,
    /// Whether the pool had enough nodes when it was last evaluated. Only then can it fail.
    had_enough_nodes: bool,
    /// Whether this state has been compared with a peer's since startup. See [`FailbackRecord::is_unsynced`].
    is_synced: bool,
    /// Since when most of the fleet has disagreed with this nameserver.
    disagrees_since: Option<Instant>,
}

impl PoolFailbackState {
    fn fleet_record(&self) -> FailbackRecord {
        FailbackRecord {
            round: self.round,
            has_failed: self.failed_at.is_some(),
            is_unsynced: !self.is_synced,
        }
    }

    fn adopt_fleet_state(&mut self, round: u32, has_failed: bool, now: Instant) {
        if self.failed_at.is_some() && !has_failed {
            self.cleared_at = Some(now);
        }
        self.failed_at = has_failed.then(|| self.failed_at.unwrap_or(now));
        (self.round, self.is_synced, self.disagrees_since) = (round, true, None);
    }
}

/// The failback state of all pools with manual failback.
#[derive(Clone, Debug, Default)]
pub struct FailbackTracker {
    pools: BTreeMap<PoolName, PoolFailbackState>,
    /// The cached records for the rest of the fleet. `None` after a change, until the next call of
    /// [`memories`](FailbackTracker::records).
    cached_records: Option<Arc<FailbackRecords>>,
}

impl FailbackTracker {
    /// Returns when `pool` failed, unless an operator has returned it to rotation since.
    pub(crate) fn failed_at(&self, pool: &PoolName) -> Option<Instant> {
        self.pools.get(pool)?.failed_at
    }

    /// Returns when `pool` was last returned to rotation, which is when its slow start begins.
    pub(crate) fn cleared_at(&self, pool: &PoolName) -> Option<Instant> {
        self.pools.get(pool)?.cleared_at
    }

    /// Returns the clusters with a failed pool that no operator has returned to rotation.
    pub(crate) fn failed_clusters(&self) -> BTreeSet<&Arc<str>> {
        self.pools
            .iter()
            .filter(|(_, state)| state.failed_at.is_some())
            .map(|(pool, _)| &pool.cluster)
            .collect()
    }

    pub(crate) fn records(&mut self) -> Arc<FailbackRecords> {
        let collect_records = || {
            Arc::new(self.pools.iter().map(|(pool, state)| (pool.clone(), state.fleet_record())).collect())
        };
        Arc::clone(self.cached_records.get_or_insert_with(collect_records))
    }

    /// Returns whether the pool has just failed.
    pub(crate) fn update_pool(
        &mut self,
        pool: &PoolName,
        sufficiency: PoolSufficiency,
        now: Instant,
    ) -> bool {
        if !self.pools.contains_key(pool) {
            self.pools.insert(pool.clone(), PoolFailbackState::default());
            self.cached_records = None;
        }
        let Some(state) = self.pools.get_mut(pool) else { return false };
        let had_enough = state.had_enough_nodes;
        state.had_enough_nodes = match sufficiency {
            PoolSufficiency::Enough => true,
            PoolSufficiency::Unknown => had_enough,
            PoolSufficiency::TooFew | PoolSufficiency::Withdrawn => false,
        };
        let just_failed = had_enough && sufficiency == PoolSufficiency::TooFew && state.failed_at.is_none();
        if just_failed {
            state.failed_at = Some(now);
            self.cached_records = None;
        }
        just_failed
    }

    /// Returns the failed clusters that `is_selected` accepts to rotation, and returns their keys.
    pub(crate) fn clear_failed(
        &mut self,
        is_selected: impl Fn(&str) -> bool,
        now: Instant,
    ) -> BTreeSet<Arc<str>> {
        let failed = self.pools.iter_mut().filter(|(_, state)| state.failed_at.is_some());
        let mut changed = BTreeSet::new();
        for (pool, state) in failed.filter(|(pool, _)| is_selected(&pool.cluster)) {
            (state.round, state.failed_at, state.cleared_at) =
                (state.round.saturating_add(1), None, Some(now));
            changed.insert(Arc::clone(&pool.cluster));
            self.cached_records = None;
        }
        changed
    }

    /// Adopts the majority's state after startup, when a peer knows of a newer failback, or after
    /// [`MAX_DISAGREEMENT`]. Returns the clusters whose local state changed.
    pub(crate) fn sync_with_peers(&mut self, peers: &[&FailbackRecords], now: Instant) -> BTreeSet<Arc<str>> {
        let mut changed = BTreeSet::new();
        for (pool, state) in &mut self.pools {
            let peer_records: Vec<FailbackRecord> =
                peers.iter().filter_map(|records| records.get(pool)).copied().collect();
            let Some(latest) = peer_records.iter().map(|record| record.round).max() else { continue };
            let local = state.fleet_record();
            let round = latest.max(state.round);
            let has_failed = majority_has_failed(
                peer_records.into_iter().chain([local]).filter(|record| record.round == round),
            );

            let agrees = round == local.round && has_failed == local.has_failed;
            if agrees {
                state.disagrees_since = None;
            }
            let since = if agrees { now } else { *state.disagrees_since.get_or_insert(now) };
            let is_due = local.is_unsynced
                || round > local.round
                || now.saturating_duration_since(since) >= MAX_DISAGREEMENT;
            // A pool that is down locally has failed, regardless of the peers' records.
            let is_down = local.has_failed && !state.had_enough_nodes && round == local.round;
            if !is_due || is_down && !has_failed {
                continue;
            }

            state.adopt_fleet_state(round, has_failed, now);
            self.cached_records = None;
            if !agrees {
                changed.insert(Arc::clone(&pool.cluster));
            }
        }
        changed
    }

    pub(crate) fn failed_pools(&self) -> impl Iterator<Item = &PoolName> {
        self.pools.iter().filter(|(_, state)| state.failed_at.is_some()).map(|(pool, _)| pool)
    }

    /// Gives each pool of a reloaded configuration the state of one of its `predecessors`, preferably one that has failed.
    /// Returns whether anything changed.
    pub(crate) fn rename_pools(&mut self, predecessors: &BTreeMap<PoolName, BTreeSet<PoolName>>) -> bool {
        let mut pools = BTreeMap::new();
        let mut is_renamed = false;
        for (pool, old_pools) in predecessors {
            let candidates = old_pools.iter().filter_map(|old| self.pools.get_key_value(old));
            let Some((old, state)) =
                candidates.max_by_key(|(old, state)| (state.failed_at.is_some(), *old == pool))
            else {
                continue;
            };
            // Peers ignore a record from an earlier round.
            let round = self.pools.get(pool).map_or(0, |same_name| same_name.round).max(state.round);
            pools.insert(pool.clone(), PoolFailbackState { round, ..*state });
            is_renamed |= old != pool;
        }

        let has_changed = is_renamed || pools.len() != self.pools.len();
        self.pools = pools;
        if has_changed {
            self.cached_records = None;
        }
        has_changed
    }

    /// Drops all records except those of `pools`, which still have manual failback. Returns whether any were
    /// dropped.
    pub(crate) fn retain_pools(&mut self, pools: &BTreeSet<PoolName>) -> bool {
        let before = self.pools.len();
        self.pools.retain(|pool, _| pools.contains(pool));
        let dropped_any = self.pools.len() < before;
        if dropped_any {
            self.cached_records = None;
        }
        dropped_any
    }

    pub fn to_stored(&self, now: Instant) -> Vec<StoredFailback> {
        let age = |time: Instant| now.saturating_duration_since(time);
        let with_history =
            self.pools.iter().filter(|(_, state)| state.round > 0 || state.failed_at.is_some());
        let stored = with_history.map(|(pool, state)| StoredFailback {
            pool: pool.clone(),
            round: state.round,
            failed_ago: state.failed_at.map(age),
            cleared_ago: state.cleared_at.map(age),
        });
        stored.collect()
    }

    pub(crate) fn restore(&mut self, stored: Vec<StoredFailback>, now: Instant) {
        // An `Instant` cannot be earlier than the machine's boot.
        let to_instant = |age: Duration| now.checked_sub(age).unwrap_or(now);
        for StoredFailback { pool, round, failed_ago, cleared_ago } in stored {
            let state = PoolFailbackState {
                round,
                failed_at: failed_ago.map(to_instant),
                cleared_at: cleared_ago.map(to_instant),
                ..PoolFailbackState::default()
            };
            self.pools.insert(pool, state);
        }
        self.cached_records = None;
    }
}

/// Takes one record from each nameserver; a tie means no failure.
///
/// Unsynced records count only if there are no others. In that case one recorded failure is enough, since the
/// other nameservers may have missed it.
fn majority_has_failed(records: impl Iterator<Item = FailbackRecord>) -> bool {
    let mut failed = 0;
    let mut healthy = 0;
    let mut unsynced_failure = false;
    for record in records {
        match (record.is_unsynced, record.has_failed) {
            (true, has_failed) => unsynced_failure |= has_failed,
            (false, true) => failed += 1,
            (false, false) => healthy += 1,
        }
    }
    if failed + healthy == 0 { unsynced_failure } else { failed > healthy }
}

#[cfg(test)]
mod tests;
