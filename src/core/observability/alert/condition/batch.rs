//! Shares unchanged alert conditions between evaluations. A large outage has thousands of them, and few change
//! from one evaluation to the next.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use super::AlertCondition;
use super::node_health::{EvaluationKey, PoolEvaluation};
use crate::authority::plan::Plan;
use crate::authority::snapshot::{ClusterPools, Snapshot};

/// Conditions that are derived together, and shared for as long as they stay the same.
pub type ConditionBatch = Arc<[AlertCondition]>;

/// Returns whether two lists of batches describe the same problems in the same order. Ignores start times,
/// which many conditions recompute at each evaluation. A shared batch compares in constant time.
pub(crate) fn are_batches_equivalent(old: &[ConditionBatch], new: &[ConditionBatch]) -> bool {
    let is_same_condition = |(old, new): (&AlertCondition, &AlertCondition)| {
        let AlertCondition {
            identity,
            summary,
            facts,
            since: _,
            place,
            is_inhibited,
            is_drill,
            is_check_load,
            is_noncritical,
        } = old;
        (identity, summary, facts, place, is_inhibited, is_drill)
            == (&new.identity, &new.summary, &new.facts, &new.place, &new.is_inhibited, &new.is_drill)
            && *is_check_load == new.is_check_load
            && *is_noncritical == new.is_noncritical
    };
    let is_same_batch = |(old, new): (&ConditionBatch, &ConditionBatch)| {
        Arc::ptr_eq(old, new) || old.len() == new.len() && old.iter().zip(new.iter()).all(is_same_condition)
    };
    old.len() == new.len() && old.iter().zip(new).all(is_same_batch)
}

/// The conditions about the nodes of each pool, with the state that they were derived from. That state is
/// identified by weak pointers, which do not keep its contents in memory.
#[derive(Debug, Default)]
pub struct NodeConditionCache {
    plan: Weak<Plan>,
    pools: HashMap<EvaluationKey, (Weak<ClusterPools>, ConditionBatch)>,
}

impl NodeConditionCache {
    /// Calls `derive` only if the configuration or the cluster's state has changed since the last call.
    pub(super) fn get_or_derive(
        &mut self,
        snapshot: &Snapshot,
        pool: &PoolEvaluation<'_>,
        derive: impl FnOnce() -> Vec<AlertCondition>,
    ) -> ConditionBatch {
        // The summaries of nodes from dynamic records mention names, which change independently of the nodes.
        if pool.cluster.writer.is_some() {
            return derive().into();
        }
        if self.plan.as_ptr() != Arc::as_ptr(&snapshot.plan) {
            *self = NodeConditionCache { plan: Arc::downgrade(&snapshot.plan), pools: HashMap::new() };
        }
        let state = &snapshot.pools[pool.id];
        if let Some((source, batch)) = self.pools.get(&pool.key())
            && source.as_ptr() == Arc::as_ptr(state)
        {
            return Arc::clone(batch);
        }
        let batch: ConditionBatch = derive().into();
        self.pools.insert(pool.key(), (Arc::downgrade(state), Arc::clone(&batch)));
        batch
    }
}
