//! Computes how long clients can still be sent to a cluster's nodes after those have left rotation.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Plan, RouteAnswer, ServiceRoute};
use crate::dns::wire::qname::QueryName;
use crate::health::check::may_serve_browsers;
use crate::topology::cluster::{Cluster, ClusterId};

/// How long Chromium and Firefox cache an answer, however little of its TTL remains.
const BROWSER_CACHE_TIME: Duration = Duration::from_secs(60);

impl ServiceRoute {
    /// Returns how long caches can return a node after it has left rotation: the TTL, or twice that if the
    /// service steers by CNAME, since the CNAME and its target's addresses can be cached one after the other.
    pub(crate) fn cache_time(&self) -> Duration {
        let ttl = Duration::from_secs(self.ttl_secs.into());
        if self.answer == RouteAnswer::Alias { 2 * ttl } else { ttl }
    }
}

impl Plan {
    /// Returns the longest cache time of the services that may choose the cluster, including dynamic and
    /// exposed names, or zero if there are none. The TTL of a service that may select a CDN counts twice.
    pub fn max_ttl_for_cluster(&self, id: ClusterId) -> Duration {
        let routes = self.distinct_routes().filter(self.route_filter_for_cluster(id));
        routes.map(ServiceRoute::cache_time).max().unwrap_or_default()
    }

    /// Returns how long browsers can use a node of the cluster after it has left rotation, or zero if they
    /// cannot use any of its services. A browser may get an answer just before it expires from its resolver.
    pub(crate) fn browser_cache_time_for_cluster(&self, id: ClusterId) -> Duration {
        let cluster = self.inventory.cluster(id);
        let routes = self.distinct_routes().filter(self.route_filter_for_cluster(id));
        routes
            .map(|route| self.browser_cache_time(cluster, route, route.cache_time()))
            .max()
            .unwrap_or_default()
    }

    /// The same for one route, whose answers resolvers keep for `resolver_time`.
    pub(crate) fn browser_cache_time(
        &self,
        cluster: &Cluster,
        route: &ServiceRoute,
        resolver_time: Duration,
    ) -> Duration {
        let check = self.pool_kind(route).effective_check(cluster);
        let has_browsers = check.is_none_or(|check| may_serve_browsers(&self.checks, check));
        if has_browsers { resolver_time + BROWSER_CACHE_TIME } else { Duration::ZERO }
    }

    /// Returns whether Content Steering can send video players to the cluster, which needs a hostname for it:
    /// the zone of one of its services has the name `<cluster>.<zone>`.
    pub(crate) fn has_pathway_to_cluster(&self, id: ClusterId) -> bool {
        let routes = self.routes.iter().filter(self.route_filter_for_cluster(id));
        let steering_routes = routes.filter(|route| route.is_steering());
        let zones: BTreeSet<u32> = steering_routes.map(|route| route.zone).collect();
        let label = self.inventory.cluster(id).key.as_bytes();
        zones
            .into_iter()
            .filter_map(|zone| self.served_zones[zone as usize].origin.prepend_label(label))
            .any(|name| self.zones.has_exact_name(&QueryName::from_wire(name.as_wire())))
    }

    /// Matches the routes that may choose the cluster, by policy or as their fallback.
    pub(crate) fn route_filter_for_cluster(&self, id: ClusterId) -> impl Fn(&&ServiceRoute) -> bool + use<> {
        let may_choose: Vec<bool> = self.maps.iter().map(|map| map.candidates.contains(&id)).collect();
        move |route| may_choose[usize::from(route.map)] || route.all_down.fallback_cluster() == Some(id)
    }
}
