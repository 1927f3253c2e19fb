//! Describes the [omitted](PoolSnapshot::omitted) nodes, which views call full. Such a node is healthy and in rotation.
//! It can change state several times a minute, so it causes no problem, event or history entry.

use std::collections::BTreeSet;

use super::status::TargetStatus;
use crate::authority::snapshot::{PoolSnapshot, Snapshot};
use crate::base::text::join_truncated;
use crate::health::target::ProbeTarget;

/// The phrase that follows a full node's health status.
pub const FULL_NODE_NOTICE: &str = "full, gets no new clients";

const MAX_NAMED_NODES: usize = 3;

/// Returns whether some service omits the address of `target`.
pub fn is_target_full(snapshot: &Snapshot, target: &ProbeTarget) -> bool {
    let mut pools = snapshot.plan.pool_kinds.iter().zip(&snapshot.pools[target.cluster].pools);
    pools.any(|(kind, pool)| kind.family == target.family() && is_omitted_from(pool, target))
}

/// `pool` must have the family of `target`. Dynamic names omit nothing, and neither does a pool that would lose most of
/// its weight.
pub(super) fn is_omitted_from(pool: &PoolSnapshot, target: &ProbeTarget) -> bool {
    pool.omitted.contains(usize::from(target.member))
        && pool.health.is_none()
        && !pool.sets.contains(target.spec.key.address)
}

/// Returns a sentence that names the first few nodes whose addresses are all full, or `None` if there are none.
pub fn describe_full_nodes(targets: &[TargetStatus], name: fn(&TargetStatus) -> String) -> Option<String> {
    let mut nodes: BTreeSet<String> = targets.iter().filter(|target| target.is_full).map(name).collect();
    if !nodes.is_empty() {
        targets.iter().filter(|target| !target.is_full).for_each(|target| _ = nodes.remove(&name(target)));
    }

    match &Vec::from_iter(nodes)[..] {
        [] => None,
        [node] => Some(format!("{node} is full and gets no new clients")),
        nodes => Some(format!("{} are full and get no new clients", join_truncated(nodes, MAX_NAMED_NODES))),
    }
}
