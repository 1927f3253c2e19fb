//! Builds the route of each service and address family by assigning its map and its kind of pool.

use std::collections::HashMap;
use std::sync::Arc;

use super::input::PlanInput;
use super::{PoolKind, RouteAnswer, RouteRole, RoutingMap, ServiceRoute};
use crate::steering::client::{LocatedNetworks, overlaps_unroutable};
use crate::steering::compile::{PendingMap, PolicyMap};
use crate::steering::map_sharing::{PolicyMapInput, share_tries};
use crate::steering::node_assignment::AnswerSize;
use crate::steering::rules::{Policy, PolicyId, RttSource};
use crate::steering::service::{Ipv6Mode, Service, ServiceId, has_external_target};
use crate::topology::cluster::{ClusterId, Inventory, IpFamily};
use crate::topology::geo::location::Prefix;
use crate::topology::geo::prefix_map::PrefixMap;

/// Identifies a map that a Plan needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapSpec {
    pub policy: PolicyId,
    /// The policy's clusters that have addresses in the family, in policy order.
    pub candidates: Vec<ClusterId>,
}

impl MapSpec {
    pub(crate) fn map_input<'a>(&'a self, input: &'a PlanInput) -> PolicyMapInput<'a> {
        let policy = &input.policies[usize::from(self.policy.0)];
        PolicyMapInput { policy, candidates: &self.candidates, inventory: &input.inventory }
    }
}

/// Returns `None` if the service has no answer in `family`.
fn map_spec_for_service(
    service: &Service,
    family: IpFamily,
    policies: &[Policy],
    inventory: &Inventory,
) -> Option<MapSpec> {
    if family == IpFamily::V6 && service.ipv6 == Some(Ipv6Mode::Off) {
        return None;
    }
    let policy = &policies[usize::from(service.policy.0)];
    let has_family = |id: &ClusterId| inventory.cluster(*id).has_family(family);
    let candidates: Vec<_> = policy.clusters.iter().copied().filter(has_family).collect();
    (!candidates.is_empty()).then_some(MapSpec { policy: service.policy, candidates })
}

pub fn collect_map_specs(input: &PlanInput) -> Vec<MapSpec> {
    let services = input.zones.iter().flat_map(|zone| &zone.services);
    let all_specs = services.flat_map(|service_input| {
        IpFamily::ALL.map(|family| {
            map_spec_for_service(&service_input.service, family, &input.policies, &input.inventory)
        })
    });
    let mut distinct: Vec<MapSpec> = Vec::new();
    for spec in all_specs.flatten() {
        // Comparing policy IDs is enough: equal policies were merged when the configuration was linked.
        if !distinct.contains(&spec) {
            distinct.push(spec);
        }
    }
    distinct
}

/// Builds the client-to-cluster map for each policy and set of candidate clusters in `specs`. Calls
/// `get_or_compile` once per distinct hash of a map's inputs and `geo_fingerprint` (a hash of the geolocation
/// data); policies with equal hashes share the result, and all share their tries. The callback returns a map that refers to clusters by
/// number ([`PolicyMapInput::compile_shareable`]), or `None` to abort.
pub fn build_maps(
    specs: &[MapSpec],
    input: &PlanInput,
    geo_fingerprint: u64,
    mut get_or_compile: impl FnMut(u128, PolicyMapInput<'_>) -> Option<PendingMap>,
) -> Option<Vec<Arc<RoutingMap>>> {
    let everywhere = PrefixMap::new_zeroed();
    let geofeed_prefixes: Arc<[Prefix]> =
        input.geofeed_prefixes.iter().copied().filter(overlaps_unroutable).collect();

    let fingerprint = |spec: &MapSpec| {
        let map_input = spec.map_input(input);
        (!map_input.is_single_cluster()).then(|| map_input.fingerprint(geo_fingerprint))
    };
    let fingerprints: Vec<Option<u128>> = specs.iter().map(fingerprint).collect();
    let mut positions: HashMap<u128, usize> = HashMap::new();
    let distinct = specs.iter().zip(&fingerprints).filter_map(|(spec, fingerprint)| {
        let fingerprint = (*fingerprint)?;
        let count = positions.len();
        let is_new = *positions.entry(fingerprint).or_insert(count) == count;
        is_new.then(|| get_or_compile(fingerprint, spec.map_input(input)))
    });
    let compiled = share_tries(distinct)?;

    let mut networks_by_policy: HashMap<PolicyId, LocatedNetworks> = HashMap::new();
    let build_map = |(spec, fingerprint): (&MapSpec, Option<u128>)| {
        let map_input = spec.map_input(input);
        let policy_map = match fingerprint {
            Some(fingerprint) => map_input.instantiate(&compiled[positions[&fingerprint]]),
            None => PolicyMap::single_cluster(spec.candidates[0], map_input.policy.spread, &everywhere),
        };
        let located_networks = networks_by_policy
            .entry(spec.policy)
            .or_insert_with(|| collect_located_networks(map_input.policy, &geofeed_prefixes))
            .clone();
        let policy = map_input.policy.key.clone();
        Arc::new(RoutingMap {
            policy,
            candidates: spec.candidates.clone(),
            fingerprint,
            policy_map,
            located_networks,
            geofeed_prefixes: Arc::clone(&geofeed_prefixes),
        })
    };
    Some(specs.iter().zip(fingerprints).map(build_map).collect())
}

/// Builds routes, sharing equal maps and kinds of pools among services and families.
pub(super) struct RouteBuilder<'p> {
    pub(super) inventory: &'p Inventory,
    pub(super) policies: &'p [Policy],
    pub(super) map_specs: Vec<MapSpec>,
    pub(super) pool_kinds: Vec<PoolKind>,
}

impl RouteBuilder<'_> {
    /// Returns `None` if the service has no answer in `family`.
    pub(super) fn build_route(
        &mut self,
        id: ServiceId,
        zone: u32,
        service: &Service,
        family: IpFamily,
    ) -> Option<ServiceRoute> {
        let spec = map_spec_for_service(service, family, self.policies, self.inventory)?;
        let Service { check, answers, spread_answers, failback, .. } = *service;
        // A response with several clusters has the best node of each.
        let answers = if spread_answers > 1 { AnswerSize { max_addresses: 1, ..answers } } else { answers };
        let kind = PoolKind { check, answers, family, failback };
        let clusters = &self.policies[usize::from(service.policy.0)].clusters;
        let (role, answer) = match (has_external_target(clusters, service.all_down, self.inventory), family) {
            _ if service.is_exposed => (RouteRole::Passive, RouteAnswer::Addresses),
            (false, _) => (RouteRole::Steering, RouteAnswer::Addresses),
            (true, IpFamily::V4) => (RouteRole::Steering, RouteAnswer::Alias),
            (true, IpFamily::V6) => (RouteRole::AfterCname, RouteAnswer::Addresses),
        };
        Some(ServiceRoute {
            service: id,
            zone,
            counter_offset: 0,
            family,
            role,
            answer,
            kind: find_or_push(&mut self.pool_kinds, kind),
            group: super::NO_GROUP,
            ttl_secs: service.ttl_secs,
            ecs: self.policies[usize::from(spec.policy.0)].ecs,
            map: find_or_push(&mut self.map_specs, spec),
            sticky: service.sticky,
            all_down: service.all_down,
            other_family: None,
        })
    }
}

/// Collects the special-purpose networks, such as private ranges, that have a location only because the
/// operator lists them in policy rules, measured RTTs or geofeeds.
fn collect_located_networks(policy: &Policy, geofeed_prefixes: &[Prefix]) -> LocatedNetworks {
    let from_rules = policy.rules.iter().flat_map(|rule| rule.clients.listed_prefixes());
    let measured = policy.rtt_rows.iter().filter_map(|rtt| match &rtt.source {
        RttSource::Prefix(prefix) => Some(prefix),
        _ => None,
    });
    LocatedNetworks::new(from_rules.chain(measured).chain(geofeed_prefixes).copied())
}

/// Returns the index of `value` in `values`, appending it if it is missing.
fn find_or_push<T: PartialEq>(values: &mut Vec<T>, value: T) -> u16 {
    let index = values.iter().position(|existing| *existing == value).unwrap_or_else(|| {
        values.push(value);
        values.len() - 1
    });
    index as u16
}
