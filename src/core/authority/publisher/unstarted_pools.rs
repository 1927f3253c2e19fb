//! Tracks the pools that are out of rotation because the nodes of their inventory are still starting.

use std::collections::BTreeMap;
use std::time::Instant;

use super::Publisher;
use crate::authority::snapshot::inventories::{PoolKey, UnstartedPool};
use crate::authority::snapshot::{ClusterPools, TargetState};
use crate::health::verdict::Verdict;
use crate::steering::choose::PoolStatus;
use crate::topology::cluster::IpFamily;

/// The pools of the clusters that have an inventory. A pool that is neither up nor has starting nodes is absent.
#[derive(Debug, Default)]
pub(super) struct PoolStartStates(BTreeMap<PoolKey, PoolStartState>);

#[derive(Clone, Copy, Debug)]
enum PoolStartState {
    Up,
    Unstarted(UnstartedPool),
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
        for (cluster, pools) in plan.inventory.clusters.iter().zip(&self.pools) {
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
            }
        }
        self.memberships.start_states = PoolStartStates(states);
    }
}

/// Returns when the oldest starting address first failed a probe, which may have been before a restart.
fn find_first_failure(pools: &ClusterPools, family: IpFamily) -> Option<Instant> {
    let is_failing = |state: &&TargetState| {
        state.is_starting && state.target.family() == family && state.health.status.verdict == Verdict::Down
    };
    pools.targets.iter().filter(is_failing).map(|state| state.health.status.since).min()
}
