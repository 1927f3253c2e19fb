//! Moves the state that is keyed by the names of clusters and checks to the names of a reloaded configuration.
//!
//! | State | Follows |
//! | --- | --- |
//! | Health status, hold-down, slow start | the address and its probe, in the health table |
//! | Overrides | the node or cluster, in the override store |
//! | Manual failback, client limits | the pool, here. A limit ends if the probes change. |
//! | Inventory nodes | the cluster, in `topology::succession` |

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::Publisher;
use super::admission::{AdmissionKey, Admissions};
use crate::authority::plan::{Plan, PoolKind};
use crate::dns::wire::name::Name;
use crate::health::check::{HealthCheck, leaf_checks};
use crate::health::failback::PoolName;
use crate::topology::cluster::{CheckId, ClusterId, IpFamily};
use crate::topology::succession::ClusterSuccession;

/// For each pool of a new plan, the old pools whose clients it takes over.
type PoolPredecessors = BTreeMap<PoolName, BTreeSet<PoolName>>;

impl Publisher {
    /// Call this before `plan` replaces the active one.
    pub(super) fn transfer_pool_state(&mut self, plan: &Plan) {
        let clusters = ClusterSuccession::new(&self.plan.inventory, &plan.inventory);
        let predecessors = find_pool_predecessors(&self.plan, plan, &clusters);

        self.changes.failbacks_changed |= self.failbacks.rename_pools(&predecessors);
        self.admissions =
            rename_admissions(&self.admissions, &keep_same_probes(&self.plan, plan, predecessors));

        let was_held_back = |id: &ClusterId| {
            clusters
                .predecessor(*id)
                .is_some_and(|old| self.held_back.contains(&self.plan.inventory.cluster(old).key))
        };
        let held_back = plan.inventory.ids().filter(was_held_back);
        self.held_back = held_back.map(|id| Arc::clone(&plan.inventory.cluster(id).key)).collect();
    }

    /// Returns remarks for the reply to a reload, about the manual failbacks and client limits that end with `plan`.
    pub fn describe_lost_pool_state(&self, plan: &Plan) -> Vec<String> {
        let mut limited = Vec::new();
        for (cluster, pools) in &self.admissions {
            for (key, _) in pools.iter().filter(|(_, admission)| admission.bounds().is_limited) {
                limited.push(PoolName {
                    cluster: Arc::clone(cluster),
                    check: Arc::clone(&key.check),
                    family: key.family,
                });
            }
        }
        let waiting: Vec<PoolName> = self.failbacks.failed_pools().cloned().collect();
        if waiting.is_empty() && limited.is_empty() {
            return Vec::new();
        }

        let old = &self.plan.inventory;
        let predecessors =
            find_pool_predecessors(&self.plan, plan, &ClusterSuccession::new(old, &plan.inventory));
        let with_same_probes = keep_same_probes(&self.plan, plan, predecessors.clone());

        let mut remarks = BTreeSet::new();
        for (state, pools, predecessors) in
            [("wait for manual failback", waiting, predecessors), ("client limit", limited, with_same_probes)]
        {
            let continued: BTreeSet<PoolName> = predecessors.into_values().flatten().collect();
            for pool in pools.iter().filter(|pool| !continued.contains(pool)) {
                // `plan` does not have the clusters of dynamic zones yet.
                if old.find_id(&pool.cluster).is_some_and(|id| old.cluster(id).writer.is_none()) {
                    remarks.insert(format!(
                        "ended the {state} of cluster {} under check {}",
                        pool.cluster, pool.check
                    ));
                }
            }
        }
        remarks.into_iter().collect()
    }
}

/// A pool that keeps its check and one of its services keeps its own state, and inherits none. Otherwise it continues
/// the pools that its services used in the same cluster or, if all of them are new, the pool with its check.
fn find_pool_predecessors(old: &Plan, new: &Plan, clusters: &ClusterSuccession) -> PoolPredecessors {
    let old_kinds = find_old_kinds(old, new);
    let renamed_checks = find_renamed_checks(old, new);

    let mut predecessors = PoolPredecessors::new();
    for id in new.inventory.ids() {
        let Some(old_id) = clusters.predecessor(id) else { continue };
        let mut pools = PoolPredecessors::new();
        for (kind, old_kinds) in new.pool_kinds.iter().zip(&old_kinds) {
            let Some(pool) = pool_name(new, id, kind) else { continue };
            let used = old_kinds.iter().filter_map(|kind| pool_name(old, old_id, &old.pool_kinds[*kind]));
            pools.entry(pool).or_default().extend(used);
        }

        for (pool, used) in pools {
            let own = PoolName {
                cluster: Arc::clone(&old.inventory.cluster(old_id).key),
                check: Arc::clone(renamed_checks.get(&pool.check).unwrap_or(&pool.check)),
                family: pool.family,
            };
            let continues = used.is_empty() || used.contains(&own);
            predecessors.insert(pool, if continues { BTreeSet::from([own]) } else { used });
        }
    }
    predecessors
}

/// Drops each predecessor whose check sent a probe that the new check does not. That probe may have been the cause of the
/// pool's client limit, instead of an overload.
fn keep_same_probes(old: &Plan, new: &Plan, mut predecessors: PoolPredecessors) -> PoolPredecessors {
    let old_probes = list_probes(old);
    let new_probes = list_probes(new);
    for (pool, old_pools) in &mut predecessors {
        let is_kept = |probe: &&HealthCheck| {
            new_probes[&pool.check].iter().any(|new| {
                new.kind == probe.kind && new.port == probe.port && new.proxy_protocol == probe.proxy_protocol
            })
        };
        old_pools.retain(|old_pool| {
            old_probes.get(&old_pool.check).is_some_and(|probes| probes.iter().all(is_kept))
        });
    }
    predecessors
}

/// Maps the key of each check to the check itself or, if it is a composite check, to its components.
fn list_probes(plan: &Plan) -> HashMap<Arc<str>, Vec<&HealthCheck>> {
    let mut probes = HashMap::new();
    for (check, id) in plan.checks.iter().zip((0..).map(CheckId)) {
        let leaves = leaf_checks(&plan.checks, id).into_iter().map(|leaf| &*plan.checks[usize::from(leaf.0)]);
        probes.insert(Arc::clone(&check.key), leaves.collect());
    }
    probes
}

/// Maps each added check to the removed one that probed in the same way, if there is exactly one.
fn find_renamed_checks(old: &Plan, new: &Plan) -> HashMap<Arc<str>, Arc<str>> {
    let [removed, added] = [(old, new), (new, old)].map(|(plan, other)| {
        let keys: BTreeSet<&str> = other.checks.iter().map(|check| &*check.key).collect();
        Vec::from_iter(plan.checks.iter().filter(|check| !keys.contains(&*check.key)))
    });

    let mut renamed = HashMap::new();
    for check in added {
        let mut equal = removed.iter().filter(|old| old.port == check.port && old.kind == check.kind);
        if let (Some(old), None) = (equal.next(), equal.next()) {
            renamed.insert(Arc::clone(&check.key), Arc::clone(&old.key));
        }
    }
    renamed
}

/// Returns, for each pool kind of `new`, the indexes of the kinds that its services had in `old`.
fn find_old_kinds(old: &Plan, new: &Plan) -> Vec<BTreeSet<usize>> {
    let old_kinds: HashMap<_, usize> = service_kinds(old).collect();
    let mut kinds = vec![BTreeSet::new(); new.pool_kinds.len()];
    for (service, kind) in service_kinds(new) {
        kinds[kind].extend(old_kinds.get(&service));
    }
    kinds
}

fn service_kinds(plan: &Plan) -> impl Iterator<Item = ((&Name, IpFamily), usize)> {
    plan.groups.iter().flat_map(move |group| {
        let kind = usize::from(group.kind);
        let family = plan.pool_kinds[kind].family;
        group.services.iter().map(move |id| ((&plan.service(*id).owner, family), kind))
    })
}

fn pool_name(plan: &Plan, cluster: ClusterId, kind: &PoolKind) -> Option<PoolName> {
    let cluster = plan.inventory.cluster(cluster);
    let check = plan.check(kind.effective_check(cluster)?);
    Some(PoolName { cluster: Arc::clone(&cluster.key), check: Arc::clone(&check.key), family: kind.family })
}

/// A pool with several predecessors gets the lowest of their limits.
fn rename_admissions(old: &Admissions, predecessors: &PoolPredecessors) -> Admissions {
    let mut admissions = Admissions::new();
    for (pool, old_pools) in predecessors {
        for is_manual in [false, true] {
            let key = |pool: &PoolName| AdmissionKey {
                check: Arc::clone(&pool.check),
                family: pool.family,
                is_manual,
            };
            let states =
                old_pools.iter().filter_map(|old_pool| old.get(&old_pool.cluster)?.get(&key(old_pool)));
            if let Some(state) = states.min_by_key(|state| state.bounds().max) {
                admissions.entry(Arc::clone(&pool.cluster)).or_default().insert(key(pool), *state);
            }
        }
    }
    admissions
}
