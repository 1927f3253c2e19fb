//! Finds the lists whose clients get failed nodes, and the clusters among which load balancing continues to divide them.
//!
//! If all clusters fail together, the probes are the likely cause, and the load is still there. Each such list gets a
//! pool kind of its own, for which those clusters are open.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use super::group_lists;
use crate::authority::plan::{Plan, ServiceRoute};
use crate::authority::snapshot::after_cname::slot_mapping;
use crate::authority::snapshot::{ClusterPools, PoolSnapshot, Snapshot};
use crate::steering::choose::{ChoiceReason, PoolStatus, fail_open_clusters};
use crate::steering::client_classes::RankedList;
use crate::steering::slots::SLOTS;
use crate::topology::cluster::{ClusterId, IpFamily};
use crate::topology::member_set::MemberSet;

/// The keys of a cluster and a check, and a family. It identifies a pool across reloads.
type PoolKey = (Arc<str>, Arc<str>, IpFamily);

/// When each pool went down. A pool stays until no service is recovering from a total outage.
#[derive(Clone, Debug, Default)]
pub(super) struct FailOpenTracker(HashMap<PoolKey, Instant>);

/// The lists that fail open in one step.
#[derive(Clone, Debug, Default)]
pub(super) struct FailOpenLists {
    /// The open clusters of each additional pool kind.
    cluster_sets: Vec<BTreeSet<ClusterId>>,
    /// The index in `cluster_sets`, by group and list.
    lists: HashMap<(usize, usize), usize>,
    /// The lists whose clients stay divided as before the outage.
    frozen_lists: HashSet<(usize, usize)>,
    /// The real pools, by cluster and kind, whose failed nodes count as capacity.
    pools: BTreeSet<(ClusterId, u16)>,
}

impl FailOpenTracker {
    pub(super) fn update(&mut self, snapshot: &Snapshot, now: Instant) -> FailOpenLists {
        let mut failing = FailOpenLists::default();
        let plan = &*snapshot.plan;
        let Some(config) = plan.balance else { return failing };
        self.record_failures(snapshot, now);
        if self.0.is_empty() {
            return failing;
        }

        for route in plan.distinct_service_routes().filter(|route| route.is_steering()) {
            let group = usize::from(route.group);
            let is_recovering = snapshot.recovering.get(group) == Some(&true);
            for (index, list) in group_lists(plan, &plan.groups[group]).iter().enumerate() {
                let choice = snapshot.choose_cluster(route, &slot_mapping((list, index as u32), 0));
                if !choice.is_ok_and(|choice| choice.reason == ChoiceReason::ServeAll) {
                    continue;
                }

                let mut clusters = list_served_clusters(snapshot, route, list);
                let failed_at = |id: &ClusterId| self.0.get(&pool_key(plan, *id, route.kind)?).copied();
                if let Some(last) = clusters.iter().filter_map(failed_at).max()
                    && now < last + config.demand_retention
                {
                    // An earlier failure was probably real. But a check can also break site by site.
                    let mut rest = clusters.clone();
                    rest.retain(|id| failed_at(id).is_none_or(|time| time + config.follow_time >= last));
                    if rest == clusters || can_carry_all_clients(snapshot, list, &rest) {
                        failing.frozen_lists.insert((group, index));
                        clusters = rest;
                    }
                }

                for &id in &clusters {
                    // Another service's check is a better measure of the capacity.
                    if is_recovering || !snapshot.pools[id].has_node_in_rotation() {
                        failing.pools.insert((id, route.kind));
                    }
                }
                failing.add_list((group, index), clusters);
            }
        }
        failing
    }

    fn record_failures(&mut self, snapshot: &Snapshot, now: Instant) {
        let previous =
            if snapshot.recovering.is_empty() { std::mem::take(&mut self.0) } else { HashMap::new() };
        for id in snapshot.plan.inventory.ids() {
            for (pool, kind) in snapshot.pools[id].pools.iter().zip(0..) {
                if pool.pool.status == PoolStatus::Down
                    && let Some(key) = pool_key(&snapshot.plan, id, kind)
                {
                    let since = previous.get(&key).copied().unwrap_or(now);
                    self.0.entry(key).or_insert(since);
                }
            }
        }
    }
}

impl FailOpenLists {
    fn add_list(&mut self, list: (usize, usize), clusters: BTreeSet<ClusterId>) {
        let known = self.cluster_sets.iter().position(|set| *set == clusters);
        self.lists.insert(list, known.unwrap_or(self.cluster_sets.len()));
        if known.is_none() {
            self.cluster_sets.push(clusters);
        }
    }

    /// Returns `None` unless the list fails open.
    pub(super) fn pool_kind(&self, plan: &Plan, group: usize, list: usize) -> Option<usize> {
        self.lists.get(&(group, list)).map(|index| plan.pool_kinds.len() + index)
    }

    pub(super) fn is_frozen(&self, group: usize, list: usize) -> bool {
        self.frozen_lists.contains(&(group, list))
    }

    /// Returns the open slots by cluster and pool kind, including the additional kinds.
    pub(super) fn list_open_slots(&self, snapshot: &Snapshot) -> Vec<Vec<u64>> {
        let mut clusters = Vec::new();
        for id in snapshot.plan.inventory.ids() {
            let real = snapshot.pools[id].pools.iter().map(|pool| pool.pool.open_slots);
            let additional = self.cluster_sets.iter().map(|set| if set.contains(&id) { u64::MAX } else { 0 });
            clusters.push(real.chain(additional).collect());
        }
        clusters
    }

    /// Returns the pools of all clusters, as if the failed nodes that get clients were in rotation.
    pub(super) fn assume_served_nodes_up(&self, snapshot: &Snapshot) -> Vec<Arc<ClusterPools>> {
        let mut clusters = snapshot.pools.clone();
        for &(id, kind) in &self.pools {
            let cluster = snapshot.plan.inventory.cluster(id);
            let family = snapshot.plan.pool_kinds[usize::from(kind)].family;
            let pool = &mut Arc::make_mut(&mut clusters[usize::from(id.0)]).pools[usize::from(kind)];

            let served = pool.failures.served_members(pool.failures.eligible) - pool.never_up;
            pool.pool.open_slots = u64::MAX;
            pool.slots = PoolSnapshot::slots_per_node(cluster, family, |member| {
                SLOTS * u8::from(served.contains(member))
            });
        }
        clusters
    }
}

fn list_served_clusters(snapshot: &Snapshot, route: &ServiceRoute, list: &RankedList) -> BTreeSet<ClusterId> {
    let availability = |id| snapshot.pool(id, route).pool;
    let rank = |id| snapshot.pool(id, route).failures.best_rank(MemberSet::ALL).0;
    fail_open_clusters(&list.clusters, availability, rank).collect()
}

/// Returns whether `clusters` have the capacity for the home clients of all clusters in `list`.
fn can_carry_all_clients(snapshot: &Snapshot, list: &RankedList, clusters: &BTreeSet<ClusterId>) -> bool {
    let balances = &snapshot.rank_adjustments.cluster_balances;
    let homes = list.clusters.iter().filter_map(|id| balances.get(usize::from(id.0)));
    let demand: f64 = homes.map(|home| home.confirmed_demand).sum();

    let capacities = clusters.iter().filter_map(|id| snapshot.plan.inventory.cluster(*id).total_capacity());
    demand <= capacities.map(|capacity| capacity as f64).sum()
}

fn pool_key(plan: &Plan, id: ClusterId, kind: u16) -> Option<PoolKey> {
    let cluster = plan.inventory.cluster(id);
    let kind = &plan.pool_kinds[usize::from(kind)];
    let check = plan.check(kind.effective_check(cluster)?);
    Some((Arc::clone(&cluster.key), Arc::clone(&check.key), kind.family))
}
