//! Remembers when nodes joined a cluster that was already serving, after an outage, a drain or a reload. That is the only
//! known reason for a node to have fewer clients than its neighbors.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::authority::plan::Plan;
use crate::authority::snapshot::ClusterPools;
use crate::topology::cluster::{Cluster, IpFamily};

/// Nodes that enter rotation within this time of their cluster's first one have started with it.
const JOINT_START_TIME: Duration = Duration::from_secs(5);

/// By cluster key.
#[derive(Debug, Default)]
pub(super) struct NodeReturns(HashMap<Arc<str>, ClusterRotation>);

#[derive(Debug)]
struct ClusterRotation {
    /// The number of pools with a node in rotation, and when it last grew.
    pool_count: usize,
    serving_since: Instant,
    /// By node key, since when the node has been in all of these pools.
    nodes: HashMap<Arc<str>, Instant>,
}

impl NodeReturns {
    /// Sets [`ClusterPools::returned_at`] in the cluster's new `pools`.
    pub(super) fn update(&mut self, plan: &Plan, cluster: &Cluster, pools: &mut ClusterPools, now: Instant) {
        let mut serving = Vec::new();
        for (kind, pool) in plan.pool_kinds.iter().zip(&pools.pools) {
            if pool.slots.iter().any(|slots| *slots > 0) {
                serving.push((kind.family, &pool.slots));
            }
        }

        let empty = ClusterRotation { pool_count: 0, serving_since: now, nodes: HashMap::new() };
        let rotation = self.0.entry(Arc::clone(&cluster.key)).or_insert(empty);
        if serving.len() > rotation.pool_count {
            rotation.serving_since = now;
        }
        rotation.pool_count = serving.len();

        let previous = std::mem::take(&mut rotation.nodes);
        for (index, node) in cluster.nodes.iter().enumerate() {
            let has_family =
                |family| node.addresses.iter().any(|address| IpFamily::from_address(address.ip) == family);
            if serving.iter().any(|(family, slots)| slots[index] == 0 && has_family(*family)) {
                pools.returned_at.push(None);
                continue;
            }

            let since = previous.get(&node.key).copied().unwrap_or(now);
            rotation.nodes.insert(Arc::clone(&node.key), since);
            pools.returned_at.push((since > rotation.serving_since + JOINT_START_TIME).then_some(since));
        }
    }

    /// Discards the clusters that a reload has removed.
    pub(super) fn prune(&mut self, plan: &Plan) {
        self.0.retain(|key, _| plan.inventory.find_id(key).is_some());
    }
}
