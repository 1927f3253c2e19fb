//! Assigns to each service and family its map and its kind of pool.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use super::parts::Parts;
use super::{Map, PoolKind, Role, Route};
use crate::places::cluster::{ClusterId, Inventory, IpFamily};
use crate::places::geo::location::Prefix;
use crate::places::geo::prefix_map::PrefixMap;
use crate::steering::client::{LocatedNetworks, overlaps_unroutable};
use crate::steering::compile::PolicyMap;
use crate::steering::map_sharing::PolicyMapInput;
use crate::steering::rules::{Policy, PolicyId, RttSource};
use crate::steering::service::{Ipv6Mode, Service, ServiceId, has_external_target};

/// A map that a Plan needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The policy.
    pub policy: PolicyId,
    /// The policy's clusters that have addresses of the family, in its order.
    pub candidates: Vec<ClusterId>,
}

impl Wanted {
    /// The inputs from which the map is compiled.
    pub fn of<'a>(&'a self, parts: &'a Parts) -> PolicyMapInput<'a> {
        let policy = &parts.policies[usize::from(self.policy.0)];
        PolicyMapInput { policy, candidates: &self.candidates, inventory: &parts.inventory }
    }
}

/// The map that a service needs in a family; `None` where it has no answer there.
fn wanted_by(
    service: &Service,
    family: IpFamily,
    policies: &[Policy],
    inventory: &Inventory,
) -> Option<Wanted> {
    if family == IpFamily::V6 && service.ipv6 == Ipv6Mode::Off {
        return None;
    }
    let policy = &policies[usize::from(service.policy.0)];
    let having = |id: &ClusterId| inventory.cluster(*id).has_family(family);
    let candidates: Vec<_> = policy.clusters.iter().copied().filter(having).collect();
    (!candidates.is_empty()).then_some(Wanted { policy: service.policy, candidates })
}

/// All distinct maps that a Plan of these parts needs.
pub fn wanted(parts: &Parts) -> Vec<Wanted> {
    let services = parts.zones.iter().flat_map(|zone| &zone.services);
    let all = services.flat_map(|steered| {
        IpFamily::ALL.map(|family| wanted_by(&steered.service, family, &parts.policies, &parts.inventory))
    });
    let mut distinct: Vec<Wanted> = Vec::new();
    for wanted in all.flatten() {
        // Comparing the policies' ids is enough: equal policies were merged when the files were linked.
        if !distinct.contains(&wanted) {
            distinct.push(wanted);
        }
    }
    distinct
}

/// Makes the wanted maps. Calls `find` once for each distinct fingerprint of the inputs and the `geography`;
/// policies with equal fingerprints share the result. `find` returns a map with numbered candidates
/// ([`PolicyMapInput::compile_shareable`]), or `None` to give up.
pub fn maps(
    wanted: &[Wanted],
    parts: &Parts,
    geography: u64,
    mut find: impl FnMut(u128, PolicyMapInput<'_>) -> Option<PolicyMap>,
) -> Option<Vec<Arc<Map>>> {
    let everywhere = PrefixMap::new_zeroed();
    let fed: Vec<Prefix> = parts.fed.iter().copied().filter(overlaps_unroutable).collect();
    let mut known: HashMap<u128, PolicyMap> = HashMap::new();
    let mut placed_by: HashMap<PolicyId, LocatedNetworks> = HashMap::new();
    let mut map = |wanted: &Wanted| {
        let of = wanted.of(parts);
        let print = (!of.is_single_cluster()).then(|| of.fingerprint(geography));
        let mapped = match print {
            Some(print) => of.instantiate(match known.entry(print) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(free) => free.insert(find(print, of)?),
            }),
            None => PolicyMap::single_cluster(wanted.candidates[0], of.policy.spread, &everywhere),
        };
        let placed = placed_by.entry(wanted.policy).or_insert_with(|| placed(of.policy, &fed)).clone();
        let policy = of.policy.key.clone();
        Some(Arc::new(Map { policy, candidates: wanted.candidates.clone(), print, mapped, placed }))
    };
    wanted.iter().map(&mut map).collect()
}

/// Finds the map and the kind of pool of each service and family. Equal ones are shared.
pub(super) struct Router<'p> {
    pub(super) inventory: &'p Inventory,
    pub(super) policies: &'p [Policy],
    /// All maps.
    pub(super) wanted: Vec<Wanted>,
    pub(super) kinds: Vec<PoolKind>,
}

impl Router<'_> {
    pub(super) fn route(
        &mut self,
        id: ServiceId,
        zone: u32,
        service: &Service,
        family: IpFamily,
    ) -> Option<Route> {
        let wanted = wanted_by(service, family, self.policies, self.inventory)?;
        let Service { check, max_addresses: answers, spread_answers, failback, .. } = *service;
        // An answer with several clusters has the best node of each.
        let answers = if spread_answers > 1 { 1 } else { answers };
        let kind = PoolKind { check, answers, family, failback };
        let clusters = &self.policies[usize::from(service.policy.0)].clusters;
        let role = match (has_external_target(clusters, service.all_down, self.inventory), family) {
            _ if service.is_exposed => Role::Nothing,
            (false, _) => Role::Addresses,
            (true, IpFamily::V4) => Role::Alias,
            (true, IpFamily::V6) => Role::Nothing,
        };
        Some(Route {
            service: id,
            zone,
            counted_at: 0,
            family,
            role,
            kind: place_of(&mut self.kinds, kind),
            group: super::NO_GROUP,
            ttl_s: service.ttl_secs,
            ecs: self.policies[usize::from(wanted.policy.0)].ecs,
            map: place_of(&mut self.wanted, wanted),
            sticky: service.sticky,
            all_down: service.all_down,
            other_family: None,
        })
    }
}

/// The special-purpose networks that an operator placed, by rules, measured times or geofeeds.
fn placed(policy: &Policy, fed: &[Prefix]) -> LocatedNetworks {
    let ruled = policy.rules.iter().flat_map(|rule| &rule.clients.prefixes);
    let measured = policy.rtt_rows.iter().filter_map(|rtt| match &rtt.source {
        RttSource::Prefix(prefix) => Some(prefix),
        _ => None,
    });
    LocatedNetworks::new(ruled.chain(measured).chain(fed).copied())
}

/// The index of `value` in `values`; appends it where it is missing.
fn place_of<T: PartialEq>(values: &mut Vec<T>, value: T) -> u16 {
    let at = values.iter().position(|known| *known == value).unwrap_or_else(|| {
        values.push(value);
        values.len() - 1
    });
    at as u16
}
