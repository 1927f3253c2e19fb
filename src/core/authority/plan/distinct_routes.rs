//! Selects one of each set of equivalent routes. Thousands of services usually share a few combinations of
//! settings, so work that recurs while the server runs examines only these.

use std::collections::HashSet;

use super::{Plan, ServiceRoute};
use crate::dns::zone::tree::RouteId;

impl Plan {
    /// Omits each route that has the same kind of answer, TTL, `critical` and [choice of cluster](Plan::choice_key) as an
    /// earlier one. Includes all routes of dynamic zones.
    pub(crate) fn distinct_routes(&self) -> impl Iterator<Item = &ServiceRoute> {
        self.distinct_route_ids.iter().map(|id| self.route(*id))
    }

    /// Returns the [distinct routes](Plan::distinct_routes) that serve clients, without those of dynamic zones.
    pub(crate) fn distinct_service_routes(&self) -> impl Iterator<Item = &ServiceRoute> {
        self.distinct_routes().filter(|route| route.is_serving() && self.dynamic_config(route.zone).is_none())
    }

    pub(super) fn find_distinct_routes(&self) -> Vec<RouteId> {
        let mut seen = HashSet::new();
        // The role of a dynamic zone's route changes with the addresses that clusters register.
        let routes = self.routes.iter().zip(0..).filter(|(route, _)| {
            self.dynamic_config(route.zone).is_some()
                || seen.insert((
                    self.choice_key(route),
                    route.answer,
                    route.ttl_secs,
                    self.is_critical_route(route),
                ))
        });
        routes.map(|(_, index)| RouteId(index)).collect()
    }
}
