//! How soon a dead node must have left the answers, as promised by TTLs.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::Plan;
use crate::health::check::leaf_checks;

impl Plan {
    /// For each check, by key: how soon a node that it finds dead must have left the answers. That is the TTL of the service,
    /// or its `detect_within`; the shortest one where the check serves several.
    pub fn promises(&self) -> HashMap<Arc<str>, Duration> {
        let mut judged = BTreeMap::new();
        // Excludes clusters' own names (`expose`): the promise is one of services.
        for service in self.services.iter().filter(|service| !service.is_exposed) {
            let ttl = Duration::from_secs(service.ttl_secs.into());
            let key = (service.policy, service.all_down.fallback_cluster(), service.check);
            let least = judged.entry(key).or_insert(Duration::MAX);
            *least = service.detect_within.unwrap_or(ttl).min(*least);
        }
        let mut promises = HashMap::new();
        for ((policy, fallback, check), within) in judged {
            let clusters = self.policies[usize::from(policy.0)].clusters.iter().copied().chain(fallback);
            let checks = clusters.filter_map(|id| check.or(self.inventory.cluster(id).check));
            for id in checks.flat_map(|check| leaf_checks(&self.checks, check)) {
                let least = promises.entry(Arc::clone(&self.checks[usize::from(id.0)].key));
                least.and_modify(|least: &mut Duration| *least = within.min(*least)).or_insert(within);
            }
        }
        promises
    }
}
