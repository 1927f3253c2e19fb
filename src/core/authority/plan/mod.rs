//! The Plan: the configuration, compiled for answering queries.

pub mod access;
mod cache_time;
mod client_lookup;
mod detection_deadlines;
mod distinct_routes;
pub mod dynamic;
pub mod effective_settings;
mod expected_answers;
pub(crate) mod groups;
pub mod input;
mod json;
mod loads;
pub mod market_drains;
mod memberships;
mod recompile;
pub mod router;
pub(crate) mod runtime_nodes;
mod service_lookup;
pub(crate) mod services;
mod usual_paths;
mod wildcards;
pub mod zones;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub use self::client_lookup::ClientMapping;
use self::groups::build_service_groups;
use self::input::{AuthoritySettings, PlanInput};
use self::router::{MapSpec, RouteBuilder, build_maps, collect_map_specs};
use self::services::{BindingAnswer, MultiClusterAnswer, ServiceAlias, ServiceCompiler};
use self::zones::{ServedZone, ZoneCounterId};

use self::wildcards::GeneratedWildcards;
use crate::dns::delegation::collect_nameservers;
use crate::dns::dnssec::signer::{DNSKEY_TTL_SECS, SigningState};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::acme_challenge::{CHALLENGE_TTL_SECS, ChallengeName};
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::lookup::CompiledZones;
use crate::dns::zone::record::digest_records;
use crate::dns::zone::record::{negative_ttl_secs, rtype};
use crate::dns::zone::tree::{BindingId, RouteId, RrsetTooLargeError, SteeredKind, SteeredName, ZoneRecords};
use crate::dns::zone::version::{ZoneVersion, read_soa_serial};
use crate::health::check::HealthCheck;
use crate::health::isolation_detector::IsolationConfig;
use crate::health::overrides::NodeSelector;
use crate::health::target::{NamedHost, ProbeTarget, build_targets};
use crate::steering::address_sets::SlotAddressSets;
use crate::steering::address_weights::LocatedRangesCache;
use crate::steering::balance::settings as balance;
use crate::steering::client::LocatedNetworks;
use crate::steering::compile::PolicyMap;
use crate::steering::node_assignment::{AnswerSize, AssignmentCache, NodeAssignment};
use crate::steering::path_trouble::{TroubledPath, find_troubled_paths};
use crate::steering::rules::{Policy, PolicyId};
use crate::steering::service::{AllDownAction, Service, ServiceId};
use crate::topology::cluster::{
    AnswerCounterId, CheckId, Cluster, ClusterId, FAMILY_ADDRESSES_MAX, FailbackMode, Inventory, IpFamily,
    OverrideMasks,
};
use crate::topology::geo::location::Prefix;
use crate::topology::geo::location_table::LocationTable;

/// The compiled configuration. Immutable; each load builds a new one. The default has no zones and refuses
/// all queries.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// All names and their static answers.
    pub zones: Arc<CompiledZones>,
    /// How many of those names exist only because of the generated [`wildcards`].
    pub wildcard_name_count: usize,
    /// The zones, in file order.
    pub served_zones: Vec<ServedZone>,
    /// The index in `served_zones` of each apex.
    pub apexes: HashMap<Name, u32>,
    /// The version of each zone that secondaries get; `None` if the zone is not transferable or its keys are
    /// unusable. All are `None` in a new Plan until the server, which has the earlier Plans, fills them in.
    pub zone_versions: Vec<Option<Arc<ZoneVersion>>>,
    /// How each service is answered in each family, indexed by [`RouteId`].
    pub routes: Vec<ServiceRoute>,
    /// One of each set of equivalent routes; see [`Plan::distinct_routes`].
    pub distinct_route_ids: Vec<RouteId>,
    /// Answers computed at query time, other than one cluster's addresses at a service's name; indexed by
    /// [`BindingId`].
    pub computed_answers: Vec<ComputedAnswer>,
    /// The services, indexed by [`ServiceId`].
    pub services: Vec<Service>,
    /// The policies, indexed by `PolicyId`.
    pub policies: Vec<Policy>,
    /// The trouble in the RTT tables that services use, by [`TroubledPath::sort_key`].
    pub troubled_paths: Vec<TroubledPath>,
    /// The [drains for some clients](market_drains) that `policies` and `maps` include.
    pub market_drains: Vec<NodeSelector>,
    pub inventory: Inventory,
    /// The checks, indexed by [`CheckId`].
    pub checks: Vec<Arc<HealthCheck>>,
    /// Counter IDs for steered answers: a row with one per cluster, then such a row for each service with its
    /// own counters ([`ServiceRoute::counter_offset`]). A new Plan numbers them like the clusters until the
    /// server, which has the earlier Plans, assigns the stable IDs.
    pub counter_ids: Vec<AnswerCounterId>,
    /// The counter ID of each zone.
    pub zone_counter_ids: Vec<ZoneCounterId>,
    /// Groups of services that share a map and a kind of pool. The [steering groups](Plan::steering_groups) come first.
    pub groups: Vec<ServiceGroup>,
    /// The kinds of pools. A pool is one kind in one cluster.
    pub pool_kinds: Vec<PoolKind>,
    /// For each policy and set of candidates: address -> ranked list.
    pub maps: Vec<Arc<RoutingMap>>,
    /// For each cluster and family: how its addresses are assigned to slots.
    pub assignments: Vec<[AddressAssignment; 2]>,
    /// For each cluster and kind of pool: the addresses of each slot when all nodes are down.
    pub serve_all: Vec<Vec<SlotAddressSets>>,
    pub targets: Vec<ProbeTarget>,
    /// When the server considers itself isolated instead of marking nodes down.
    pub isolation: IsolationConfig,
    /// Load balancing settings; `None` if load is not balanced.
    pub balance: Option<balance::BalanceConfig>,
    /// Whether the configuration turns balancing off, also between the nodes of a cluster, which needs no capacities.
    pub is_balancing_turned_off: bool,
    /// See [`Plan::is_balanced`].
    pub unbalanced_clusters: BTreeSet<ClusterId>,
    /// The checks that services name in `load`, with each cluster that they read.
    pub load_checks: BTreeSet<(ClusterId, CheckId)>,
    /// Identity, limits and access settings of the server.
    pub settings: AuthoritySettings,
    /// The DNSSEC keys and signatures of the zones. A new Plan has none until the server, which has the keys,
    /// fills them in.
    pub signing: Arc<SigningState>,
}

/// The value of [`ServiceRoute::group`] for a route that is in no group because it chooses no cluster
/// ([`RouteRole::Passive`]).
pub(crate) const NO_GROUP: u16 = u16::MAX;

/// An answer that is computed at query time, other than one cluster's addresses at a service's name.
#[derive(Clone, Debug)]
pub enum ComputedAnswer {
    /// HTTPS, SVCB or SRV records of a service.
    ServiceBinding(BindingAnswer),
    /// The CNAME of a service that may have external targets.
    Alias(ServiceAlias),
    /// The addresses of several clusters, of a name generated for one cluster, or of a backup name.
    MultiCluster(MultiClusterAnswer),
    /// The TXT records of an ACME challenge name, and its zone as an index into [`Plan::served_zones`].
    Challenge(ChallengeName, u32),
    /// The DNSKEY, CDS, CDNSKEY and NSEC3PARAM records of a signed zone, given as an index into
    /// [`Plan::served_zones`].
    DnssecKeys(u32),
    /// The names of a dynamic zone, given as an index into [`Plan::served_zones`].
    Dynamic(u32),
}

/// Services with the same map and kind of pool in one family, so that they are always down together.
#[derive(Clone, Debug)]
pub struct ServiceGroup {
    /// The map, as an index into [`Plan::maps`].
    pub map: u16,
    /// The kind of pool, as an index into [`Plan::pool_kinds`].
    pub kind: u16,
    /// The clusters that may answer.
    pub candidates: Vec<ClusterId>,
    /// The [critical](Service::is_critical) ones come first.
    pub services: Vec<ServiceId>,
    /// The total demand of the services, in the unit of [`Service::demand`].
    pub demand: f64,
    /// Whether each service has at most 5% of the demand of one other service on its clusters, so that moving its clients
    /// would relieve nothing. Minor services have their own groups. Always `false` if load is not balanced.
    pub is_minor: bool,
    /// Each ranked list's share of the family's clients; the shares add up to 1. Empty if load is not
    /// balanced.
    pub list_shares: Arc<[f64]>,
    /// For [`RouteRole::AfterCname`], the index of the CNAME's group. That group has the demand.
    pub cname_group: Option<u16>,
}

/// How one service is answered in one family.
#[derive(Clone, Copy, Debug)]
pub struct ServiceRoute {
    pub service: ServiceId,
    /// The service's zone, as an index into [`Plan::served_zones`].
    pub zone: u32,
    /// The offset of the service's row in [`Plan::counter_ids`].
    pub counter_offset: u32,
    /// A or AAAA.
    pub family: IpFamily,
    pub role: RouteRole,
    pub answer: RouteAnswer,
    /// The route's map, as an index into [`Plan::maps`].
    pub map: u16,
    /// The route's kind of pool, as an index into [`Plan::pool_kinds`].
    pub kind: u16,
    /// The route's group, as an index into [`Plan::groups`], or [`NO_GROUP`].
    pub group: u16,
    pub ttl_secs: u32,
    /// Whether ECS is used.
    pub ecs: bool,
    /// Whether resolvers without ECS get the same addresses each time.
    pub sticky: bool,
    /// What the service answers when all nodes are down.
    pub all_down: AllDownAction,
    /// The service's route in the other address family, if it has one.
    pub other_family: Option<RouteId>,
}

/// The inputs to a route's choice of cluster. Routes with equal keys make the same choice for every client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChoiceKey {
    /// The map and the kind of pool.
    this_family: (u16, u16),
    /// The same for the other address family.
    other_family: Option<(u16, u16)>,
    all_down: AllDownAction,
    role: RouteRole,
    is_minor: bool,
}

/// What a route decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RouteRole {
    /// Where a service's traffic goes.
    Steering,
    /// The cluster for the service's [backup name](Service::backup). The route otherwise equals the service's own.
    Backup,
    /// Where IPv6 clients go if the cluster that a CNAME has chosen lacks working IPv6. This is the AAAA route of a service
    /// with external targets.
    AfterCname,
    /// No cluster: the route belongs to a cluster's own name, or to a family in which a dynamic zone has no nodes.
    Passive,
}

/// How a route's cluster appears in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RouteAnswer {
    Addresses,
    /// A CNAME, for a service that may have external targets.
    Alias,
}

impl ServiceRoute {
    /// Only these routes count for demand, load balancing and predictions.
    pub fn is_steering(&self) -> bool {
        self.role == RouteRole::Steering
    }

    /// Returns whether a service's clients get the route's nodes. Such routes count for alerts, drains and evictions.
    pub fn is_serving(&self) -> bool {
        matches!(self.role, RouteRole::Steering | RouteRole::AfterCname)
    }

    pub fn rtype_name(&self) -> &'static str {
        if self.answer == RouteAnswer::Alias { "CNAME" } else { self.family.rtype() }
    }
}

/// A kind of pool, which services with the same family, check and number of addresses share. Each cluster has
/// one pool of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PoolKind {
    /// The check that decides which nodes are up; `None` means the cluster's own.
    pub check: Option<CheckId>,
    /// The number of addresses in an answer.
    pub answers: AnswerSize,
    /// The address family.
    pub family: IpFamily,
    /// How clients return to a pool that failed. It is `Manual` if either this or the cluster's own setting
    /// says so.
    pub failback: FailbackMode,
}

impl PoolKind {
    /// Returns this kind's check, or else the cluster's.
    pub(crate) fn effective_check(&self, cluster: &Cluster) -> Option<CheckId> {
        self.check.or(cluster.check)
    }
}

/// A compiled policy for one set of candidate clusters, with the special-purpose networks that the operator
/// geolocated.
#[derive(Debug)]
pub struct RoutingMap {
    /// The key of the policy, or of the first one if several share the map.
    pub policy: Arc<str>,
    /// The clusters that the policy chooses among.
    pub candidates: Vec<ClusterId>,
    /// The fingerprint of the map's inputs, including geolocation data; `None` if there is nothing to choose.
    pub fingerprint: Option<u128>,
    /// Address -> ranked list.
    pub policy_map: PolicyMap,
    /// Special-purpose networks that the operator geolocated.
    pub located_networks: LocatedNetworks,
    /// The part of `located_networks` that geofeeds list.
    pub(super) geofeed_prefixes: Arc<[Prefix]>,
}

/// A cluster's addresses in one family, assigned to slots.
#[derive(Clone, Debug)]
pub struct AddressAssignment {
    /// Each slot's order of preference.
    pub node_assignment: Arc<NodeAssignment>,
    /// The addresses of the members.
    pub addresses: Vec<IpAddr>,
    /// Which members the configuration overrides.
    pub overrides: OverrideMasks,
}

impl AddressAssignment {
    /// Reuses the order from `previous_orders` if it has one.
    pub(crate) fn new(
        cluster: &Cluster,
        family: IpFamily,
        previous_orders: &AssignmentCache,
    ) -> AddressAssignment {
        let node_assignment = NodeAssignment::new_cached(cluster, family, previous_orders);
        let overrides = OverrideMasks::default();
        let mut assignment = AddressAssignment { node_assignment, addresses: Vec::new(), overrides };
        for (node, address) in cluster.members(family).take(FAMILY_ADDRESSES_MAX) {
            // An external target has one member, which is up or down, but no address.
            if !cluster.is_external() {
                assignment.addresses.push(address.ip);
            }
            assignment.overrides.push(
                node.static_override.as_ref().or(cluster.static_override.as_ref()).map(|pinned| pinned.kind),
            );
        }
        assignment
    }
}

impl Plan {
    #[inline]
    pub(crate) fn route(&self, id: RouteId) -> &ServiceRoute {
        &self.routes[id.0 as usize]
    }

    #[inline]
    pub fn service(&self, id: ServiceId) -> &Service {
        &self.services[id.0 as usize]
    }

    #[inline]
    pub fn policy(&self, id: PolicyId) -> &Policy {
        &self.policies[usize::from(id.0)]
    }

    #[inline]
    pub fn check(&self, id: CheckId) -> &Arc<HealthCheck> {
        &self.checks[usize::from(id.0)]
    }

    /// `index` is the `map` of a route or group.
    #[inline]
    pub fn map(&self, index: u16) -> &Arc<RoutingMap> {
        &self.maps[usize::from(index)]
    }

    /// Returns the groups of the [steering](ServiceRoute::is_steering) routes, which have the same indexes in [`Plan::groups`].
    pub fn steering_groups(&self) -> &[ServiceGroup] {
        &self.groups[..self.groups.partition_point(|group| group.cname_group.is_none())]
    }

    pub fn choice_key(&self, route: &ServiceRoute) -> ChoiceKey {
        let inputs = |route: &ServiceRoute| (route.map, route.kind);
        let other_family = route.other_family.map(|id| inputs(self.route(id)));
        let is_minor = self.groups.get(usize::from(route.group)).is_some_and(|group| group.is_minor);
        ChoiceKey {
            this_family: inputs(route),
            other_family,
            all_down: route.all_down,
            role: route.role,
            is_minor,
        }
    }

    /// Returns the name that `route` answers: the service's own, or its backup name.
    pub fn route_name(&self, route: &ServiceRoute) -> &Name {
        let service = self.service(route.service);
        match &service.backup {
            Some(backup) if route.role == RouteRole::Backup => backup,
            _ => &service.owner,
        }
    }

    /// Includes empty non-terminals, but not the generated [`wildcards`].
    pub fn name_count(&self) -> usize {
        self.zones.name_count() - self.wildcard_name_count
    }

    pub(crate) fn computed_answer(&self, id: BindingId) -> &ComputedAnswer {
        &self.computed_answers[id.0 as usize]
    }

    pub fn challenges(&self) -> impl Iterator<Item = &ChallengeName> {
        self.computed_answers.iter().filter_map(|computed| match computed {
            ComputedAnswer::Challenge(challenge, _) => Some(challenge),
            ComputedAnswer::ServiceBinding(_)
            | ComputedAnswer::Alias(_)
            | ComputedAnswer::MultiCluster(_)
            | ComputedAnswer::DnssecKeys(_)
            | ComputedAnswer::Dynamic(_) => None,
        })
    }

    /// Returns whether an UPDATE can change anything: there is an ACME challenge name or a dynamic zone.
    pub fn accepts_updates(&self) -> bool {
        self.computed_answers
            .iter()
            .any(|computed| matches!(computed, ComputedAnswer::Challenge(..) | ComputedAnswer::Dynamic(_)))
    }

    pub(crate) fn find_challenge(&self, owner: &Name) -> Option<&ChallengeName> {
        self.challenges().find(|challenge| challenge.owner == *owner)
    }

    /// Returns the index in `served_zones` of the zone whose apex is `name`, if any.
    pub(crate) fn find_zone_by_apex(&self, name: &QueryName) -> Option<u32> {
        self.apexes.get(&Name::from_wire(&name.to_vec())?).copied()
    }

    /// Returns the index of the closest zone that contains `name`. For DS at an apex, prefers the parent zone
    /// (RFC 4035 §3.1.4.1).
    pub(crate) fn find_enclosing_zone(&self, name: &QueryName, qtype: u16) -> Option<u32> {
        let name = Name::from_wire(&name.to_vec())?;
        let closest = |name: Name| {
            std::iter::successors(Some(name), Name::parent).find_map(|name| self.apexes.get(&name).copied())
        };
        let parent_zone = || closest(name.parent()?);
        let belongs_to_parent = qtype == rtype::DS && self.apexes.contains_key(&name);
        if belongs_to_parent { parent_zone().or_else(|| closest(name.clone())) } else { closest(name) }
    }

    pub(crate) fn pool_kind(&self, route: &ServiceRoute) -> &PoolKind {
        &self.pool_kinds[usize::from(route.kind)]
    }
}

impl Plan {
    pub fn new(input: PlanInput, locations: &LocationTable) -> Result<Plan, RrsetTooLargeError> {
        let map_specs = collect_map_specs(&input);
        let ranges = LocatedRangesCache::default();
        let maps = build_maps(&map_specs, &input, 0, |_, map_input| {
            Some(map_input.compile_shareable(locations, &ranges))
        });
        Ok(UnmappedPlan::new(map_specs, input)?.with_maps(maps.unwrap_or_default()))
    }
}

/// A [`Plan`] without its maps, which is everything that does not depend on geolocation data.
#[derive(Clone, Debug)]
pub struct UnmappedPlan(Plan);

impl UnmappedPlan {
    /// Completes the plan with one map for each of the specs that it was compiled with.
    pub fn with_maps(self, maps: Vec<Arc<RoutingMap>>) -> Plan {
        let UnmappedPlan(mut plan) = self;
        let is_balanced = plan.balance.is_some();
        plan.groups =
            build_service_groups(&plan.services, &mut plan.routes, &maps, &plan.inventory, is_balanced);
        plan.maps = maps;
        Plan { distinct_route_ids: plan.find_distinct_routes(), ..plan }
    }

    /// Compiles the configuration `input`, whose `map_specs` come from [`collect_map_specs`].
    pub fn new(map_specs: Vec<MapSpec>, input: PlanInput) -> Result<UnmappedPlan, RrsetTooLargeError> {
        let PlanInput {
            zones,
            inventory,
            checks,
            policies,
            settings,
            isolation: distrust,
            balance,
            is_balancing_turned_off,
            unbalanced_clusters,
            previous_orders: orders,
            ..
        } = input;
        let router =
            RouteBuilder { inventory: &inventory, policies: &policies, map_specs, pool_kinds: Vec::new() };
        let mut layout = ServiceCompiler {
            route_builder: router,
            services: Vec::new(),
            routes: Vec::new(),
            computed_answers: Vec::new(),
        };

        let mut records = Vec::new();
        let mut served = Vec::new();
        let mut apexes = HashMap::new();
        let mut wildcard_name_count = 0;
        let apex_paths: HashSet<Name> = zones
            .iter()
            .flat_map(|zone| std::iter::successors(Some(zone.origin.clone()), Name::parent))
            .collect();
        for zone in zones {
            let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
            let serial = soa.and_then(|soa| read_soa_serial(&soa.rdata)).unwrap_or(0);
            let zone_index = served.len() as u32;
            let first_route = layout.routes.len();
            let first_service = layout.services.len();

            let mut wildcards = GeneratedWildcards::for_zone(&zone, &apex_paths);
            let mut steered: Vec<SteeredName> = Vec::new();
            for service in zone.services {
                steered.extend(layout.add_service(service, zone_index, &zone.origin, wildcards.as_mut()));
            }
            if let Some(wildcards) = wildcards {
                wildcard_name_count += wildcards.append_to(&mut steered);
            }

            let mut dynamic_config = zone.dynamic;
            let dynamic_binding = dynamic_config.as_mut().map(|dynamic_config| {
                // The zone's services steer the names that clusters write, and have no names of their own.
                steered.clear();
                for (route, index) in layout.routes.iter().zip(0..).skip(first_route) {
                    let service = &mut dynamic_config.services[route.service.0 as usize - first_service];
                    service.routes[route.family as usize] = Some(RouteId(index));
                }
                layout.computed_answers.push(ComputedAnswer::Dynamic(zone_index));
                BindingId(layout.computed_answers.len() as u32 - 1)
            });

            for challenge in zone.challenges {
                let types =
                    vec![(rtype::TXT, SteeredKind::Binding(BindingId(layout.computed_answers.len() as u32)))];
                steered.push(SteeredName {
                    owner: challenge.owner.clone(),
                    ttl_secs: CHALLENGE_TTL_SECS,
                    types,
                    alias: None,
                });
                layout.computed_answers.push(ComputedAnswer::Challenge(challenge, zone_index));
            }

            let denial_method = zone.dnssec.as_ref().map(|policy| policy.denial_method);
            if let Some(denial_method) = denial_method {
                let keys = SteeredKind::Binding(BindingId(layout.computed_answers.len() as u32));
                let nsec3param = (denial_method == DenialMethod::Nsec3).then_some(rtype::NSEC3PARAM);
                let types = [rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY].into_iter().chain(nsec3param);
                let types = types.map(|rtype| (rtype, keys)).collect();
                steered.push(SteeredName {
                    owner: zone.origin.clone(),
                    ttl_secs: DNSKEY_TTL_SECS,
                    types,
                    alias: None,
                });
                layout.computed_answers.push(ComputedAnswer::DnssecKeys(zone_index));
            }

            apexes.insert(zone.origin.clone(), zone_index);
            let is_transferable = !zone.secondaries.grants.is_empty();
            // Clients must notice the recovery of an address family within one TTL. The cap applies to all negative
            // answers, because resolvers such as Unbound share one cached SOA record among them, and reuse cached
            // NSEC records (RFC 9077).
            let negative_ttl_secs = layout.routes[first_route..]
                .iter()
                .filter(|route| route.other_family.is_some())
                .map(|route| route.ttl_secs)
                .fold(soa.map_or(0, |soa| negative_ttl_secs(soa.ttl_secs, &soa.rdata)), u32::min);
            served.push(ServedZone {
                negative_ttl_secs,
                initial_serial: None,
                nameservers: Arc::new(collect_nameservers(&zone.origin, &zone.records)),
                origin: zone.origin,
                serial,
                soa: soa.cloned(),
                records_digest: digest_records(&zone.records),
                records: if is_transferable { zone.records.clone().into() } else { [].into() },
                steered: steered.iter().map(SteeredName::owner_ttl_and_types).collect(),
                secondaries: zone.secondaries,
                dnssec: zone.dnssec,
                exposed_role: zone.exposed_role,
                dynamic: dynamic_config.map(Arc::new),
            });

            let has_generated_serial =
                dynamic_binding.is_some() || served.last().is_some_and(ServedZone::has_generated_serials);
            records.push(ZoneRecords {
                records: zone.records,
                max_negative_ttl_secs: Some(negative_ttl_secs),
                steered,
                uses_managed_serial: has_generated_serial,
                denial_method,
                dynamic: dynamic_binding,
            });
        }

        let ServiceCompiler { route_builder: router, services, routes, computed_answers: computed } = layout;
        let kinds = router.pool_kinds;
        let assignments: Vec<_> = inventory
            .clusters
            .iter()
            .map(|cluster| IpFamily::ALL.map(|family| AddressAssignment::new(cluster, family, &orders)))
            .collect();

        let mut seen = HashSet::new();
        let pairs = routes.iter().flat_map(|route| {
            let policy = services[route.service.0 as usize].policy;
            if !seen.insert((policy, route.kind, route.all_down)) {
                return Vec::new();
            }
            let policy = &policies[usize::from(policy.0)];
            let kind: &PoolKind = &kinds[usize::from(route.kind)];
            let clusters = policy.clusters.iter().copied().chain(route.all_down.fallback_cluster());
            clusters.filter_map(|id| Some((id, kind.effective_check(inventory.cluster(id))?))).collect()
        });
        let load_checks = loads::collect_load_checks(&services, &policies, &inventory, &checks);
        let mut targets = build_targets(&inventory, &checks, pairs.chain(load_checks.iter().copied()));
        configure_external_targets(&mut targets, &inventory, &services, &policies, &settings.resolvers);

        let plan = Plan {
            market_drains: Vec::new(),
            zones: Arc::new(CompiledZones::new(records, settings.extras)?),
            wildcard_name_count,
            zone_versions: vec![None; served.len()],
            apexes,
            computed_answers: computed,
            serve_all: build_serve_all_sets(&assignments, &kinds),
            assignments,
            targets,
            counter_ids: inventory.ids().map(|id| AnswerCounterId(id.0)).collect(),
            zone_counter_ids: vec![ZoneCounterId::OTHER; served.len()],
            served_zones: served,
            routes,
            distinct_route_ids: Vec::new(),
            troubled_paths: collect_troubled_paths(&services, &policies),
            services,
            policies,
            inventory,
            checks,
            groups: Vec::new(),
            pool_kinds: kinds,
            maps: Vec::new(),
            isolation: distrust,
            balance,
            is_balancing_turned_off,
            unbalanced_clusters,
            load_checks,
            settings,
            signing: Arc::default(),
        };
        Ok(UnmappedPlan(plan))
    }
}

fn collect_troubled_paths(services: &[Service], policies: &[Policy]) -> Vec<TroubledPath> {
    let used: BTreeSet<PolicyId> = services.iter().map(|service| service.policy).collect();
    let mut paths = Vec::new();
    for id in used {
        paths.extend(find_troubled_paths(&policies[usize::from(id.0)].rtt_rows));
    }

    // Several policies may use one table.
    let mut seen = BTreeSet::new();
    paths.sort_by_key(TroubledPath::sort_key);
    paths.retain(|path| seen.insert((path.clients, path.cluster)));
    paths
}

/// Sets the name that probes of an external target resolve, and the host that they request as clients would:
/// the name of the first service that may choose the cluster.
fn configure_external_targets(
    targets: &mut [ProbeTarget],
    inventory: &Inventory,
    services: &[Service],
    policies: &[Policy],
    resolvers: &Arc<[SocketAddr]>,
) {
    for target in targets {
        let Some(name) = inventory.cluster(target.cluster).target.clone() else { continue };
        let may_choose = |service: &&Service| {
            policies[usize::from(service.policy.0)].clusters.contains(&target.cluster)
                || service.all_down.fallback_cluster() == Some(target.cluster)
        };
        let spec = Arc::make_mut(&mut target.spec);
        if let Some(service) = services.iter().find(may_choose) {
            let host = service.owner.to_string().replace('*', "any");
            Arc::make_mut(&mut spec.check).kind.set_default_host(host.trim_end_matches('.'));
        }
        spec.named_host =
            Some(Arc::new(NamedHost { name, resolvers: Arc::clone(resolvers), private_networks: None }));
    }
}

/// Precomputes `Plan::serve_all`.
fn build_serve_all_sets(
    assignments: &[[AddressAssignment; 2]],
    kinds: &[PoolKind],
) -> Vec<Vec<SlotAddressSets>> {
    let sets_for_cluster = |pair: &[AddressAssignment; 2]| {
        let kinds = kinds.iter().map(|kind| {
            let assignment = &pair[kind.family as usize];
            SlotAddressSets::new(
                &assignment
                    .node_assignment
                    .build_slot_table(kind.answers, |_| assignment.overrides.eligible_members()),
                &assignment.addresses,
                |_| None,
            )
        });
        kinds.collect()
    };
    assignments.iter().map(sets_for_cluster).collect()
}
