//! Derives the plan that applies once the temporary trouble in its RTT tables has ended.

use std::sync::Arc;

use super::input::PlanInput;
use super::router::{MapSpec, build_maps};
use super::{Plan, RoutingMap, ServiceRoute, UnmappedPlan};
use crate::steering::address_weights::LocatedRangesCache;
use crate::steering::path_trouble::remove_trouble;
use crate::topology::geo::location_table::LocationTable;

impl Plan {
    /// Returns a copy in which `routes` rank the clusters by their usual RTTs. Compiles their maps again.
    pub(crate) fn with_usual_paths(&self, routes: &[&ServiceRoute], locations: &LocationTable) -> Plan {
        let mut policies = self.policies.clone();
        policies.iter_mut().for_each(|policy| remove_trouble(&mut policy.rtt_rows));

        let mut specs = Vec::new();
        for route in routes {
            let policy = self.service(route.service).policy;
            specs.push(MapSpec { policy, candidates: self.map(route.map).candidates.clone() });
        }
        let input = PlanInput { policies, inventory: self.inventory.clone(), ..PlanInput::default() };
        let ranges = LocatedRangesCache::default();
        let compiled =
            build_maps(&specs, &input, 0, |_, map| Some(map.compile_shareable(locations, &ranges)));

        let mut maps = self.maps.clone();
        for (route, usual) in routes.iter().zip(compiled.into_iter().flatten().filter_map(Arc::into_inner)) {
            let located_networks = self.map(route.map).located_networks.clone();
            maps[usize::from(route.map)] = Arc::new(RoutingMap { located_networks, ..usual });
        }
        UnmappedPlan(Plan { policies: input.policies, ..self.clone() }).with_maps(maps)
    }
}
