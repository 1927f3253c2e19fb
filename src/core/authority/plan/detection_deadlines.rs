//! Computes how quickly a failed node must be removed from DNS responses, as implied by TTLs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::Plan;
use crate::health::check::leaf_checks;

impl Plan {
    /// Returns, by check name, the shortest `detect_within`, or else TTL, of the services that use the check.
    pub fn detection_deadlines(&self) -> HashMap<Arc<str>, Duration> {
        let mut by_service_kind = BTreeMap::new();
        // Skip clusters' own names (`expose`): the deadline applies only to services.
        for service in self.services.iter().filter(|service| !service.is_exposed) {
            let ttl = Duration::from_secs(service.ttl_secs.into());
            let key = (service.policy, service.all_down.fallback_cluster(), service.check);
            let shortest = by_service_kind.entry(key).or_insert(Duration::MAX);
            *shortest = service.detect_within.unwrap_or(ttl).min(*shortest);
        }
        let mut deadlines = HashMap::new();
        for ((policy, fallback, check), deadline) in by_service_kind {
            let clusters = self.policy(policy).clusters.iter().copied().chain(fallback);
            let checks = clusters.filter_map(|id| check.or(self.inventory.cluster(id).check));
            for id in checks.flat_map(|check| leaf_checks(&self.checks, check)) {
                let shortest = deadlines.entry(Arc::clone(&self.check(id).key));
                shortest
                    .and_modify(|shortest: &mut Duration| *shortest = deadline.min(*shortest))
                    .or_insert(deadline);
            }
        }
        deadlines
    }
}
