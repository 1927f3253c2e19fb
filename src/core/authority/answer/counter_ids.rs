//! Assigns metric counters to services, clusters and zones. A name keeps its counter across reloads, until
//! the process exits.
//!
//! Worker threads count into fixed-size tables, using small indexes stored in the Plan. A name keeps its
//! index even after it is removed from the configuration, so that no counter ever decreases. Once all indexes
//! are in use, new names are counted together as `other`.

use std::collections::HashMap;
use std::sync::Arc;

use crate::authority::plan::Plan;
use crate::authority::plan::zones::ZoneCounterId;
use crate::steering::rules::Policy;
use crate::steering::service::Service;
use crate::topology::cluster::{AnswerCounterId, CLUSTERS_MAX, Cluster};

/// Maximum number of (service, cluster) pairs with their own counter: enough for 80 services on 12 clusters,
/// with some to spare.
const SERVICE_CLUSTER_PAIRS_MAX: usize = 1024;
/// Number of counters for steered answers: one per cluster, shared by all services without their own
/// counters, then one per (service, cluster) pair.
pub(super) const STEERED_COUNTERS: usize = CLUSTERS_MAX + SERVICE_CLUSTER_PAIRS_MAX;
/// Number of zone counters, including `none` and `other`. Each produces 10 to 40 lines of metrics.
pub(super) const ZONE_COUNTERS: usize = 128;

/// The label of names without their own counter.
const OTHER_LABEL: &str = "other";
/// The label of responses that belong to no zone: names outside our zones, other classes, ANY queries, and
/// transfers.
const NO_ZONE_LABEL: &str = "none";

/// Maps services, clusters and zones to their metric counters.
#[derive(Clone, Debug)]
pub struct CounterRegistry {
    /// The clusters of the first [`CLUSTERS_MAX`] counters.
    clusters: Vec<ClusterLabels>,
    /// The service and the cluster (an index into `clusters`) of each counter from [`CLUSTERS_MAX`] on.
    pairs: Vec<(Arc<str>, u16)>,
    /// For each service, its counters in `pairs` by cluster.
    services: HashMap<Arc<str>, HashMap<u16, AnswerCounterId>>,
    /// Zone names, indexed by counter.
    zones: Vec<Arc<str>>,
}

/// The metric labels of a cluster.
#[derive(Clone, Debug)]
struct ClusterLabels {
    key: Arc<str>,
    /// The cluster's region in the latest configuration that contained the cluster.
    region: Option<Arc<str>>,
}

/// The metric labels of a counter of steered answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterLabels<'a> {
    /// The service's name, or `other`.
    pub service: &'a str,
    /// The cluster's key.
    pub cluster: &'a str,
    /// The cluster's region; empty if it has none.
    pub region: &'a str,
}

impl Default for CounterRegistry {
    fn default() -> CounterRegistry {
        // In the order of `ZoneCounterId::NONE` and `ZoneCounterId::OTHER`.
        let zones = vec![NO_ZONE_LABEL.into(), OTHER_LABEL.into()];
        CounterRegistry { clusters: Vec::new(), pairs: Vec::new(), services: HashMap::new(), zones }
    }
}

impl CounterRegistry {
    /// Stores the counter IDs in `plan`. Names that were registered before keep their counters.
    pub fn assign_counters(&mut self, plan: &mut Plan) {
        let cluster_indexes: Vec<u16> =
            plan.inventory.clusters.iter().map(|cluster| self.register_cluster(cluster)).collect();
        // The first row is shared by all services without their own counters.
        let mut counter_ids: Vec<AnswerCounterId> =
            cluster_indexes.iter().copied().map(AnswerCounterId).collect();
        let mut rows = vec![0; plan.services.len()];
        for (row, service) in rows.iter_mut().zip(&plan.services).filter(|(_, service)| !service.is_exposed) {
            let policy = plan.policy(service.policy);
            if let Some(service_counters) = self.register_service(service, policy, &cluster_indexes) {
                *row = counter_ids.len() as u32;
                counter_ids.extend(cluster_indexes.iter().map(|cluster_index| {
                    service_counters.get(cluster_index).copied().unwrap_or(AnswerCounterId(*cluster_index))
                }));
            }
        }
        for route in &mut plan.routes {
            route.counter_offset = rows[route.service.0 as usize];
        }
        plan.counter_ids = counter_ids;
        plan.zone_counter_ids = vec![ZoneCounterId::OTHER; plan.served_zones.len()];
        // If there are too many zones, those with steered names take priority.
        for has_steered_names in [true, false] {
            let zones = plan.zone_counter_ids.iter_mut().zip(&plan.served_zones);
            for (counter_id, zone) in zones.filter(|(_, zone)| zone.steered.is_empty() != has_steered_names) {
                *counter_id = self.register_zone(&zone.origin.to_string());
            }
        }
    }

    /// Returns `None` if the counter is unassigned.
    pub fn labels(&self, id: AnswerCounterId) -> Option<CounterLabels<'_>> {
        let (service, cluster) = match usize::from(id.0).checked_sub(CLUSTERS_MAX) {
            None => (OTHER_LABEL, id.0),
            Some(pair) => self.pairs.get(pair).map(|(service, cluster)| (&**service, *cluster))?,
        };
        let ClusterLabels { key, region } = self.clusters.get(usize::from(cluster))?;
        Some(CounterLabels { service, cluster: key, region: region.as_deref().unwrap_or_default() })
    }

    pub(crate) fn zone_names(&self) -> &[Arc<str>] {
        &self.zones
    }

    /// Returns the cluster's index. Beyond [`CLUSTERS_MAX`] distinct clusters, the rest share the last one.
    fn register_cluster(&mut self, cluster: &Cluster) -> u16 {
        let index = self.clusters.iter().position(|labels| labels.key == cluster.key).unwrap_or_else(|| {
            if self.clusters.len() < CLUSTERS_MAX {
                self.clusters.push(ClusterLabels { key: Arc::clone(&cluster.key), region: None });
            }
            self.clusters.len() - 1
        });
        self.clusters[index].region.clone_from(&cluster.region);
        index as u16
    }

    /// Returns the service's counters by cluster index, or `None` if too few are left. `cluster_indexes` maps
    /// each `ClusterId` to its index in this registry.
    fn register_service(
        &mut self,
        service: &Service,
        policy: &Policy,
        cluster_indexes: &[u16],
    ) -> Option<&HashMap<u16, AnswerCounterId>> {
        let clusters = policy.clusters.iter().copied().chain(service.all_down.fallback_cluster());
        let name: Arc<str> = service.owner.to_string().into();
        let known = self.services.get(&name);
        let mut missing: Vec<u16> = clusters.map(|id| cluster_indexes[usize::from(id.0)]).collect();
        missing.retain(|cluster_index| known.is_none_or(|known| !known.contains_key(cluster_index)));
        missing.sort_unstable();
        missing.dedup();
        if self.pairs.len() + missing.len() > SERVICE_CLUSTER_PAIRS_MAX {
            return None;
        }
        let service_counters = self.services.entry(Arc::clone(&name)).or_default();
        for cluster_index in missing {
            service_counters.insert(cluster_index, AnswerCounterId((CLUSTERS_MAX + self.pairs.len()) as u16));
            self.pairs.push((Arc::clone(&name), cluster_index));
        }
        Some(service_counters)
    }

    /// Returns the shared `other` ID if all are in use.
    fn register_zone(&mut self, name: &str) -> ZoneCounterId {
        match self.zones.iter().position(|zone| **zone == *name) {
            Some(index) => ZoneCounterId(index as u8),
            None if self.zones.len() < ZONE_COUNTERS => {
                self.zones.push(name.into());
                ZoneCounterId(self.zones.len() as u8 - 1)
            }
            None => ZoneCounterId::OTHER,
        }
    }
}
