//! Gives the hostname of each cluster the health checks and the TTL of the services whose players use it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::checks::add_composite_check;
use super::parsed_config::ParsedConfig;
use super::policies::PolicyTable;
use super::services::ResolvedService;
use crate::schema::DEFAULT_TTL_SECS;
use steerdns_core::health::check::{CompositeCheck, HealthCheck, may_serve_browsers};
use steerdns_core::topology::cluster::{CheckId, ClusterId, Inventory};

/// The checks that the services of one zone run on one cluster, each with the shortest TTL of those services.
type ServiceChecks = BTreeMap<CheckId, u32>;

/// Updates the services that `expose` has generated. Adds a check to `checks` for a hostname that follows several.
pub(super) fn follow_services(
    config: &ParsedConfig,
    inventory: &Inventory,
    checks: &mut Vec<Arc<HealthCheck>>,
    policies: &PolicyTable<'_>,
    services: &mut [ResolvedService<'_>],
) {
    if services.iter().all(|service| !service.raw.is_exposed) {
        return;
    }
    let by_cluster = collect_service_checks(inventory, policies, services);

    for hostname in services.iter_mut().filter(|service| service.raw.is_exposed) {
        let [id] = hostname.clusters(policies)[..] else { continue };
        let Some(service_checks) = by_cluster.get(&(hostname.zone_index, id)) else { continue };
        let cluster_check = inventory.cluster(id).check;

        let expose = config.zones[hostname.zone_index].steering.expose.as_ref();
        let chosen = expose.and_then(|expose| expose.check.as_ref()).map(|key| &key.value);
        let is_chosen = hostname.check.is_some_and(|check| Some(&checks[usize::from(check.0)].key) == chosen);

        let mut followed: BTreeSet<CheckId> = service_checks.keys().copied().chain(cluster_check).collect();
        followed.retain(|check| !is_chosen && may_serve_browsers(checks, *check));
        if followed.is_empty() {
            followed.extend(hostname.check.or(cluster_check));
        } else if followed.len() > 1 {
            hostname.check = Some(combine_checks(&followed, checks));
        } else if followed.first() != cluster_check.as_ref() {
            hostname.check = followed.first().copied();
        }

        let followed_ttl = followed.iter().filter_map(|check| service_checks.get(check)).min();
        if let Some(ttl_secs) = followed_ttl.or_else(|| service_checks.values().min()) {
            hostname.ttl_secs = hostname.ttl_secs.min(DEFAULT_TTL_SECS.max(*ttl_secs));
        }
    }
}

/// The keys are the index of a zone, and a cluster.
fn collect_service_checks(
    inventory: &Inventory,
    policies: &PolicyTable<'_>,
    services: &[ResolvedService<'_>],
) -> HashMap<(usize, ClusterId), ServiceChecks> {
    let mut by_cluster: HashMap<_, ServiceChecks> = HashMap::new();
    for service in services.iter().filter(|service| !service.raw.is_exposed) {
        for id in service.clusters(policies) {
            let Some(check) = service.check.or(inventory.cluster(id).check) else { continue };
            let ttl_secs =
                by_cluster.entry((service.zone_index, id)).or_default().entry(check).or_insert(u32::MAX);
            *ttl_secs = service.ttl_secs.min(*ttl_secs);
        }
    }
    by_cluster
}

/// Returns the check that [follows](CompositeCheck::is_for_hostname) all of `components`.
fn combine_checks(components: &BTreeSet<CheckId>, checks: &mut Vec<Arc<HealthCheck>>) -> CheckId {
    let components: Vec<CheckId> = components.iter().copied().take(u8::MAX.into()).collect();
    let keys: Vec<&str> = components.iter().map(|id| &*checks[usize::from(id.0)].key).collect();
    let key = keys.join("+");

    add_composite_check(
        checks,
        &key,
        CompositeCheck { min_up: components.len() as u8, components, is_for_hostname: true },
    )
}
