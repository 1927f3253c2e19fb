//! Tracks the pools that are out of rotation because the nodes of their inventory are still starting.

use std::collections::BTreeMap;
use std::time::Instant;

use super::Publisher;
use crate::authority::snapshot::inventories::{BOOT_TIME_MAX, PoolKey, UnstartedPool};
use crate::authority::snapshot::{ClusterPools, TargetState};
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::{ClusterId, IpFamily};

/// The pools of the clusters that have an inventory. A pool that is neither up nor has starting nodes is absent.
#[derive(Debug, Default)]
pub(super) struct PoolStartStates(BTreeMap<PoolKey, PoolStartState>);

#[derive(Clone, Copy, Debug)]
enum PoolStartState {
    Up,
    Unstarted(UnstartedPool),
}

impl PoolStartState {
    fn first_boot_end(self) -> Option<Instant> {
        match self {
            PoolStartState::Unstarted(UnstartedPool { since, was_up: false }) => Some(since + BOOT_TIME_MAX),
            PoolStartState::Up | PoolStartState::Unstarted(_) => None,
        }
    }
}

impl PoolStartStates {
    pub(super) fn unstarted(&self) -> BTreeMap<PoolKey, UnstartedPool> {
        let pools = self.0.iter().filter_map(|(key, state)| match state {
            PoolStartState::Up => None,
            PoolStartState::Unstarted(pool) => Some((key.clone(), *pool)),
        });
        pools.collect()
    }
}

impl Publisher {
    /// The wait belongs to the pool, because an autoscaler may keep replacing the nodes that do not start.
    pub(super) fn update_unstarted_pools(&mut self, now: Instant) {
        let plan = &*self.plan;
        let mut states = BTreeMap::new();
        for (id, pools) in plan.inventory.ids().zip(&self.pools) {
            let cluster = plan.inventory.cluster(id);
            if cluster.discovery.is_none() {
                continue;
            }

            for (kind, pool) in plan.pool_kinds.iter().zip(&pools.pools) {
                let Some(check) = kind.effective_check(cluster) else { continue };
                let key = (cluster.key.clone(), plan.check(check).key.clone(), kind.family);
                let state = match self.memberships.start_states.0.get(&key) {
                    _ if pool.pool.status == PoolStatus::Up => PoolStartState::Up,
                    _ if pool.starting.is_empty() => continue,
                    Some(unstarted @ PoolStartState::Unstarted(_)) => *unstarted,
                    Some(PoolStartState::Up) => {
                        PoolStartState::Unstarted(UnstartedPool { since: now, was_up: true })
                    }
                    None => {
                        let since = find_first_failure(pools, kind.family).unwrap_or(now);
                        PoolStartState::Unstarted(UnstartedPool { since, was_up: false })
                    }
                };
                states.insert(key, state);

                if let Some(boot_end) = state.first_boot_end().filter(|end| now < *end) {
                    self.next_steps
                        .entry(id)
                        .and_modify(|step| *step = boot_end.min(*step))
                        .or_insert(boot_end);
                }
            }
        }
        self.memberships.start_states = PoolStartStates(states);
    }

    /// Returns whether all members of a pool that has never been up are starting, and still have time for it.
    pub(super) fn is_first_boot(&self, id: ClusterId, kind: u16, now: Instant) -> bool {
        let cluster = self.plan.inventory.cluster(id);
        let pool_kind = &self.plan.pool_kinds[usize::from(kind)];
        let Some(check) = pool_kind.effective_check(cluster) else { return false };

        let key = (cluster.key.clone(), self.plan.check(check).key.clone(), pool_kind.family);
        let boot_end = self.memberships.start_states.0.get(&key).and_then(|state| state.first_boot_end());
        boot_end.is_some_and(|end| now < end)
            && self.pools[id].pool(kind).starting.iter().count() == cluster.members(pool_kind.family).count()
    }
}

/// Returns when the oldest starting address first failed a probe, which may have been before a restart.
fn find_first_failure(pools: &ClusterPools, family: IpFamily) -> Option<Instant> {
    let is_failing = |state: &&TargetState| {
        state.is_starting && state.target.family() == family && state.health.status.verdict == Verdict::Down
    };
    pools.targets.iter().filter(is_failing).map(|state| state.health.status.since).min()
}
