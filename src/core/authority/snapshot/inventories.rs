//! The state of the inventories that the nodes of a plan do not show.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::health::overrides::RuntimeOverride;
use crate::topology::cluster::IpFamily;

/// How long the nodes of a cluster that starts from zero may take to boot.
pub(crate) const BOOT_TIME_MAX: Duration = Duration::from_mins(5);

/// What readiness, alerts, evictions and the fleet need to know about the inventories.
#[derive(Clone, Debug, Default)]
pub struct InventoryState {
    /// Whether the server has started without a stored list, and is still fetching it or probing its nodes.
    pub is_loading: bool,
    /// Since when each cluster has had retained nodes, by cluster key.
    pub retained_since: BTreeMap<Arc<str>, Instant>,
    pub(crate) unstarted_pools: BTreeMap<PoolKey, UnstartedPool>,
    /// The addresses of the delisted nodes that were recently removed because they failed, and when.
    pub failed_addresses: BTreeMap<IpAddr, Instant>,
    /// The fleet-wide overrides that have ended here with their machine, until the fleet has cleared them.
    pub ended_overrides: Vec<Arc<RuntimeOverride>>,
}

/// The keys of a cluster and a health check, and an address family.
pub(crate) type PoolKey = (Arc<str>, Arc<str>, IpFamily);

/// A pool that is out of rotation, and has nodes that are still starting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnstartedPool {
    pub since: Instant,
    /// Whether the pool was in rotation until `since`. Otherwise the cluster may be starting from zero.
    pub was_up: bool,
}
