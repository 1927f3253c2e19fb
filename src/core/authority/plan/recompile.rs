//! Changes the policies of a plan that is already compiled.

use std::sync::Arc;

use super::input::PlanInput;
use super::router::{MapSpec, build_maps};
use super::{Plan, RoutingMap, ServiceRoute, UnmappedPlan};
use crate::steering::address_weights::LocatedRangesCache;
use crate::steering::rules::Policy;
use crate::topology::geo::location_table::LocationTable;

/// Replacements for all policies and maps of a plan.
#[derive(Debug)]
pub(super) struct CompiledPolicies {
    policies: Vec<Policy>,
    maps: Vec<Arc<RoutingMap>>,
}

impl Plan {
    /// Compiles the maps of `routes`, which must all differ, with `policies`. `geo_fingerprint` identifies `locations`.
    pub(super) fn compile_policies(
        &self,
        policies: Vec<Policy>,
        routes: &[&ServiceRoute],
        locations: &LocationTable,
        geo_fingerprint: u64,
    ) -> CompiledPolicies {
        let mut specs = Vec::new();
        for route in routes {
            let policy = self.service(route.service).policy;
            specs.push(MapSpec { policy, candidates: self.map(route.map).candidates.clone() });
        }

        let geofeed_prefixes = self.maps.first().map(|map| map.geofeed_prefixes.to_vec()).unwrap_or_default();
        let input = PlanInput {
            policies,
            inventory: self.inventory.clone(),
            geofeed_prefixes,
            ..PlanInput::default()
        };
        let ranges = LocatedRangesCache::default();
        let compiled = build_maps(&specs, &input, geo_fingerprint, |_, map| {
            Some(map.compile_shareable(locations, &ranges))
        });

        let mut maps = self.maps.clone();
        for (route, map) in routes.iter().zip(compiled.into_iter().flatten()) {
            maps[usize::from(route.map)] = map;
        }
        CompiledPolicies { policies: input.policies, maps }
    }

    pub(super) fn with_policies(&self, CompiledPolicies { policies, maps }: CompiledPolicies) -> Plan {
        UnmappedPlan(Plan { policies, ..self.clone() }).with_maps(maps)
    }
}
