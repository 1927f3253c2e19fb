//! The Plan: the operator's files, compiled for answering.

pub mod access;
pub mod dynamic;
mod found;
mod json;
pub mod parts;
mod placed;
mod promises;
pub mod router;
pub mod runtime_nodes;
pub mod served;
pub mod steered;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use self::parts::{Parts, Settings};
pub use self::placed::Placed;
use self::router::{Router, Wanted, maps, wanted};
use self::served::{ServedZone, ZoneCount};
use self::steered::{BoundName, Gathered, Layout, ServiceAlias};

use crate::dns::dnssec::signer::{DNSKEY_TTL_SECS, SigningState};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::zone::acme_challenge::{CHALLENGE_TTL_SECS, ChallengeName};
use crate::dns::zone::compile::RrsetTooLargeError;
use crate::dns::zone::denial::DenialMethod;
use crate::dns::zone::lookup::CompiledZones;
use crate::dns::zone::record::{negative_ttl_secs, rtype};
use crate::dns::zone::tree::{BindingId, RouteId, SteeredKind, SteeredName, ZoneRecords};
use crate::dns::zone::version::{ZoneVersion, read_soa_serial};
use crate::health::check::HealthCheck;
use crate::health::isolation_detector::IsolationConfig;
use crate::health::target::{NamedHost, ProbeTarget, build_targets};
use crate::places::cluster::{
    AnswerCounterId, CheckId, Cluster, ClusterId, FAMILY_ADDRESSES_MAX, FailbackMode, Inventory, IpFamily,
    OverrideMasks,
};
use crate::places::geo::location_table::LocationTable;
use crate::steering::address_sets::SlotAddressSets;
use crate::steering::balance::settings as balance;
use crate::steering::client::LocatedNetworks;
use crate::steering::compile::PolicyMap;
use crate::steering::node_assignment::{AssignmentCache, NodeAssignment};
use crate::steering::rules::Policy;
use crate::steering::service::{AllDownAction, Service, ServiceId};

/// The operator's files, compiled. Immutable; each load makes a new one. The default has no zones and refuses all
/// queries.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// All names and their static answers.
    pub zones: Arc<CompiledZones>,
    /// The zones, in file order.
    pub served: Vec<ServedZone>,
    /// The index in `served` of each apex.
    pub apexes: HashMap<Name, u32>,
    /// The content that each zone's secondaries get; `None` where nobody may transfer the zone, or its keys cannot be
    /// used. A fresh Plan has `None` everywhere until the server, which knows earlier Plans, fills it in.
    pub editions: Vec<Option<Arc<ZoneVersion>>>,
    /// How each service is answered in each family, indexed by [`RouteId`].
    pub routes: Vec<Route>,
    /// Answers that are made at query time, other than one cluster's addresses at a service's name; indexed by
    /// [`BindingId`].
    pub bound: Vec<Bound>,
    /// The services, indexed by [`ServiceId`].
    pub services: Vec<Service>,
    /// The policies, indexed by `PolicyId`.
    pub policies: Vec<Policy>,
    /// The clusters.
    pub inventory: Inventory,
    /// The checks, indexed by [`CheckId`].
    pub checks: Vec<Arc<HealthCheck>>,
    /// Counters of answers: one for each cluster, then one row of these for each service with its own counters
    /// ([`Route::counted_at`]). A fresh Plan numbers them like the clusters, until the server, which knows earlier
    /// Plans, assigns the lasting ones.
    pub counted: Vec<AnswerCounterId>,
    /// The counter of each zone's answers.
    pub counted_zones: Vec<ZoneCount>,
    /// Groups of services that share a map and a kind of pool.
    pub groups: Vec<Group>,
    /// The kinds of pools. A pool is one kind in one cluster.
    pub kinds: Vec<PoolKind>,
    /// For each policy and set of candidates: address -> ranked list.
    pub maps: Vec<Arc<Map>>,
    /// For each cluster and family: how its addresses are assigned to slots.
    pub deals: Vec<[Deal; 2]>,
    /// For each cluster and kind of pool: what slots answer when all nodes are down.
    pub serve_all: Vec<Vec<SlotAddressSets>>,
    /// All targets of probes.
    pub targets: Vec<ProbeTarget>,
    /// When the server distrusts its own network instead of the nodes.
    pub distrust: IsolationConfig,
    /// How load is balanced; `None` where it is not.
    pub balance: Option<balance::BalanceConfig>,
    /// Identity, limits and access settings of the server.
    pub settings: Settings,
    /// The DNSSEC keys and signatures of the zones. A fresh Plan has none until the server, which has the keys, fills
    /// them in.
    pub signing: Arc<SigningState>,
}

/// Stands in [`Route::group`] for no group: the route decides nothing ([`Role::Nothing`]).
pub const NO_GROUP: u16 = u16::MAX;

/// An answer that is made at query time, other than one cluster's addresses at a service's name.
#[derive(Clone, Debug)]
pub enum Bound {
    /// HTTPS, SVCB or SRV records of a service.
    Service(BoundName),
    /// The CNAME of a service that may lead outside.
    Alias(ServiceAlias),
    /// Addresses of several clusters, or of a name that steerdns made for one.
    Gathered(Gathered),
    /// The TXT records of a challenge name, and its zone as an index into [`Plan::served`].
    Challenge(ChallengeName, u32),
    /// The DNSKEY, CDS, CDNSKEY and NSEC3PARAM records of a signed zone, given as an index into [`Plan::served`].
    Keys(u32),
    /// The written names of a dynamic zone, given as an index into [`Plan::served`].
    Dynamic(u32),
}

/// Services with the same map and kind of pool in one family, so that they are always down together.
#[derive(Clone, Debug)]
pub struct Group {
    /// The map, as an index into [`Plan::maps`].
    pub map: u16,
    /// The kind of pool, as an index into [`Plan::kinds`].
    pub kind: u16,
    /// The clusters that may answer.
    pub candidates: Vec<ClusterId>,
    /// The services.
    pub services: Vec<ServiceId>,
    /// The total demand of the services, in the unit of [`Service::demand`].
    pub demand: f64,
    /// Each list's share of the family's clients; all add up to 1. Empty where load is not balanced.
    pub parts: Arc<[f64]>,
}

/// How one service is answered in one family.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The service.
    pub service: ServiceId,
    /// The service's zone, as an index into [`Plan::served`].
    pub zone: u32,
    /// Where the service's row of counters begins in [`Plan::counted`].
    pub counted_at: u32,
    /// A or AAAA.
    pub family: IpFamily,
    /// What the route decides.
    pub role: Role,
    /// The route's map, as an index into [`Plan::maps`].
    pub map: u16,
    /// The route's kind of pool, as an index into [`Plan::kinds`].
    pub kind: u16,
    /// The route's group, as an index into [`Plan::groups`]; [`NO_GROUP`]: none.
    pub group: u16,
    /// The service's TTL.
    pub ttl_s: u32,
    /// Whether ECS is used.
    pub ecs: bool,
    /// Whether resolvers without ECS get the same addresses each time.
    pub sticky: bool,
    /// What the service answers when all nodes are down.
    pub all_down: AllDownAction,
    /// The service's route in the other address family, if it has one.
    pub other_family: Option<RouteId>,
}

/// Everything about a route that its choice of a cluster depends on: routes with equal keys choose alike for each client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChoiceKey {
    /// The map and the kind of pool.
    own: (u16, u16),
    /// The same for the other address family.
    other_family: Option<(u16, u16)>,
    all_down: AllDownAction,
}

/// The longest negative TTL for an address family that is down, in seconds. It bounds how long clients miss a recovery.
const FAMILY_DOWN_TTL_S: u32 = 5;

/// What a route decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The cluster whose addresses clients get.
    Addresses,
    /// The cluster to which the CNAME of a service leads that may lead outside.
    Alias,
    /// No cluster: the route belongs to a cluster's own name, or a CNAME has chosen the cluster already.
    Nothing,
}

impl Route {
    /// Whether the route's choice decides to which cluster clients go.
    pub fn steers(&self) -> bool {
        self.role != Role::Nothing
    }

    /// The type of the records that the route chooses.
    pub fn rtype(&self) -> &'static str {
        if self.role == Role::Alias { "CNAME" } else { self.family.rtype() }
    }
}

/// A kind of pool, which services with the same family, check and number of addresses share. Each cluster has one pool
/// of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct PoolKind {
    /// The check that decides which nodes are up; `None`: the cluster's own.
    pub check: Option<CheckId>,
    /// The most addresses in an answer.
    pub answers: u8,
    /// The family.
    pub family: IpFamily,
    /// How clients return to a pool that failed. It is `Manual` if either this or the cluster's own setting says so.
    pub failback: FailbackMode,
}

impl PoolKind {
    /// The check that decides which nodes of a cluster are up in this kind of pool.
    pub fn check_in(&self, cluster: &Cluster) -> Option<CheckId> {
        self.check.or(cluster.check)
    }
}

/// A compiled policy, with the special-purpose networks that an operator placed.
#[derive(Debug)]
pub struct Map {
    /// The key of the policy; of several that share the map, the first one's.
    pub policy: Arc<str>,
    /// The clusters that the policy chooses among.
    pub candidates: Vec<ClusterId>,
    /// The fingerprint of the map's inputs, geography included; `None` where there is nothing to choose.
    pub print: Option<u128>,
    /// Address -> ranked list.
    pub mapped: PolicyMap,
    /// Special-purpose networks that an operator placed.
    pub placed: LocatedNetworks,
}

/// The addresses of one family of one cluster, assigned to slots.
#[derive(Clone, Debug)]
pub struct Deal {
    /// Each slot's order of preference.
    pub dealt: Arc<NodeAssignment>,
    /// The addresses of the members.
    pub addresses: Vec<IpAddr>,
    /// Which of the members the files override.
    pub overrides: OverrideMasks,
}

impl Deal {
    /// Assigns a cluster's addresses of a family.
    pub fn new(cluster: &Cluster, family: IpFamily, earlier: &AssignmentCache) -> Deal {
        let (dealt, overrides) =
            (NodeAssignment::new_cached(cluster, family, earlier), OverrideMasks::default());
        let mut deal = Deal { dealt, addresses: Vec::new(), overrides };
        for (node, address) in cluster.members(family).take(FAMILY_ADDRESSES_MAX) {
            // A cluster that is reached by name has a member, which is up or down, but no address.
            deal.addresses.extend(cluster.target.is_none().then_some(address.ip));
            deal.overrides.push(
                node.static_override.as_ref().or(cluster.static_override.as_ref()).map(|pinned| pinned.kind),
            );
        }
        deal
    }
}

impl Plan {
    /// A route.
    #[inline]
    pub fn route(&self, id: RouteId) -> &Route {
        &self.routes[id.0 as usize]
    }

    /// The key under which the choices of a route can be cached.
    pub fn choice_key(&self, route: &Route) -> ChoiceKey {
        let inputs = |route: &Route| (route.map, route.kind);
        let other_family = route.other_family.map(|id| inputs(self.route(id)));
        ChoiceKey { own: inputs(route), other_family, all_down: route.all_down }
    }

    /// The TTL of the NODATA answer for a route whose address family is down.
    pub fn family_down_ttl_s(&self, route: &Route) -> u32 {
        let soa = self.served[route.zone as usize].soa.as_ref();
        let of_zone = soa.map_or(0, |soa| negative_ttl_secs(soa.ttl_secs, &soa.rdata));
        FAMILY_DOWN_TTL_S.min(route.ttl_s).min(of_zone)
    }

    /// The binding of an id.
    pub fn bound(&self, id: BindingId) -> &Bound {
        &self.bound[id.0 as usize]
    }

    /// All challenge names.
    pub fn challenges(&self) -> impl Iterator<Item = &ChallengeName> {
        self.bound.iter().filter_map(|bound| match bound {
            Bound::Challenge(challenge, _) => Some(challenge),
            Bound::Service(_) | Bound::Alias(_) | Bound::Gathered(_) | Bound::Keys(_) | Bound::Dynamic(_) => {
                None
            }
        })
    }

    /// Whether an UPDATE can change anything.
    pub fn takes_updates(&self) -> bool {
        self.bound.iter().any(|bound| matches!(bound, Bound::Challenge(..) | Bound::Dynamic(_)))
    }

    /// The challenge name that `owner` equals, if any.
    pub fn challenge(&self, owner: &Name) -> Option<&ChallengeName> {
        self.challenges().find(|challenge| challenge.owner == *owner)
    }

    /// The zone with the apex `name`, if any, as an index into `served`.
    pub fn apex(&self, name: &QueryName) -> Option<u32> {
        self.apexes.get(&Name::from_wire(&name.to_vec())?).copied()
    }

    /// The closest zone that contains a name; for DS at an apex, the zone above it (RFC 4035 §3.1.4.1).
    pub fn zone_of(&self, name: &QueryName, qtype: u16) -> Option<u32> {
        let name = Name::from_wire(&name.to_vec())?;
        let closest = |name: Name| {
            std::iter::successors(Some(name), Name::parent).find_map(|name| self.apexes.get(&name).copied())
        };
        let above = || closest(name.parent()?);
        let of_parent = qtype == rtype::DS && self.apexes.contains_key(&name);
        if of_parent { above().or_else(|| closest(name.clone())) } else { closest(name) }
    }

    /// A route's kind of pool.
    pub fn kind(&self, route: &Route) -> &PoolKind {
        &self.kinds[usize::from(route.kind)]
    }
}

impl Plan {
    /// Compiles `parts`, given the places of all addresses.
    pub fn new(parts: Parts, places: &LocationTable) -> Result<Plan, RrsetTooLargeError> {
        let wanted = wanted(&parts);
        let maps = maps(&wanted, &parts, 0, |_, of| Some(of.compile_shareable(places)));
        Plan::over(maps.unwrap_or_default(), wanted, parts)
    }

    /// Compiles `parts` with ready-made maps: those of [`wanted`], in that order.
    pub fn over(maps: Vec<Arc<Map>>, wanted: Vec<Wanted>, parts: Parts) -> Result<Plan, RrsetTooLargeError> {
        let Parts { zones, inventory, checks, policies, settings, distrust, balance, orders, .. } = parts;
        let router = Router { inventory: &inventory, policies: &policies, wanted, kinds: Vec::new() };
        let mut layout = Layout { router, services: Vec::new(), routes: Vec::new(), bound: Vec::new() };
        let (mut records, mut served, mut apexes) = (Vec::new(), Vec::new(), HashMap::new());
        for zone in zones {
            let soa = zone.records.iter().find(|record| record.rtype == rtype::SOA);
            let serial = soa.and_then(|soa| read_soa_serial(&soa.rdata)).unwrap_or(0);
            let number = served.len() as u32;
            let (first_route, first_service) = (layout.routes.len(), layout.services.len());
            let names =
                zone.services.into_iter().flat_map(|steered| layout.add(steered, number, &zone.origin));
            let mut steered: Vec<SteeredName> = names.collect();
            let mut dynamic = zone.dynamic;
            let written = dynamic.as_mut().map(|dynamic| {
                // The zone's services steer the names that clusters write, and have no names of their own.
                steered.clear();
                for (route, at) in layout.routes.iter().zip(0..).skip(first_route) {
                    let service = &mut dynamic.services[route.service.0 as usize - first_service];
                    service.routes[route.family as usize] = Some(RouteId(at));
                }
                layout.bound.push(Bound::Dynamic(number));
                BindingId(layout.bound.len() as u32 - 1)
            });
            for challenge in zone.challenges {
                let types = vec![(rtype::TXT, SteeredKind::Binding(BindingId(layout.bound.len() as u32)))];
                steered.push(SteeredName {
                    owner: challenge.owner.clone(),
                    ttl_secs: CHALLENGE_TTL_SECS,
                    types,
                    alias: None,
                });
                layout.bound.push(Bound::Challenge(challenge, number));
            }
            let proof = zone.dnssec.as_ref().map(|policy| policy.denial_method);
            if let Some(proof) = proof {
                let keys = SteeredKind::Binding(BindingId(layout.bound.len() as u32));
                let more = (proof == DenialMethod::Nsec3).then_some(rtype::NSEC3PARAM);
                let types = [rtype::DNSKEY, rtype::CDS, rtype::CDNSKEY].into_iter().chain(more);
                let types = types.map(|rtype| (rtype, keys)).collect();
                steered.push(SteeredName {
                    owner: zone.origin.clone(),
                    ttl_secs: DNSKEY_TTL_SECS,
                    types,
                    alias: None,
                });
                layout.bound.push(Bound::Keys(number));
            }
            apexes.insert(zone.origin.clone(), number);
            let wanted = !zone.secondaries.grants.is_empty();
            served.push(ServedZone {
                initial_serial: None,
                origin: zone.origin,
                serial,
                soa: soa.cloned(),
                records: if wanted { zone.records.clone().into() } else { [].into() },
                steered: steered.iter().map(SteeredName::owner_ttl_and_types).collect(),
                secondaries: zone.secondaries,
                dnssec: zone.dnssec,
                dynamic: dynamic.map(Arc::new),
            });
            let own_serial = written.is_some() || served.last().is_some_and(ServedZone::has_own_serials);
            records.push(ZoneRecords {
                records: zone.records,
                steered,
                uses_managed_serial: own_serial,
                denial_method: proof,
                dynamic: written,
            });
        }
        let Layout { router, services, mut routes, bound } = layout;
        let kinds = router.kinds;
        let groups = groups(&services, &mut routes, &maps, &inventory, balance.is_some());
        let deals: Vec<_> = inventory
            .clusters
            .iter()
            .map(|cluster| IpFamily::ALL.map(|family| Deal::new(cluster, family, &orders)))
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
            clusters.filter_map(|id| Some((id, kind.check_in(inventory.cluster(id))?))).collect()
        });
        let mut targets = build_targets(&inventory, &checks, pairs);
        reach_by_name(&mut targets, &inventory, &services, &policies, &settings.resolvers);
        Ok(Plan {
            zones: Arc::new(CompiledZones::new(records, settings.extras)?),
            editions: vec![None; served.len()],
            apexes,
            bound,
            serve_all: serve_all(&deals, &kinds),
            deals,
            targets,
            counted: inventory.ids().map(|id| AnswerCounterId(id.0)).collect(),
            counted_zones: vec![ZoneCount::OTHER; served.len()],
            served,
            routes,
            services,
            policies,
            inventory,
            checks,
            groups,
            kinds,
            maps,
            distrust,
            balance,
            settings,
            signing: Arc::default(),
        })
    }
}

/// Completes the targets of clusters that clients reach by name: the name that probes resolve, and the host that they
/// ask for, as viewers do: the first service that may choose the cluster.
fn reach_by_name(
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
        let aim = Arc::make_mut(&mut target.spec);
        if let Some(service) = services.iter().find(may_choose) {
            let host = service.owner.to_string().replace('*', "any");
            Arc::make_mut(&mut aim.check).kind.set_default_host(host.trim_end_matches('.'));
        }
        aim.named_host =
            Some(Arc::new(NamedHost { name, resolvers: Arc::clone(resolvers), private_networks: None }));
    }
}

fn groups(
    services: &[Service],
    routes: &mut [Route],
    maps: &[Arc<Map>],
    inventory: &Inventory,
    is_balanced: bool,
) -> Vec<Group> {
    let mut groups: BTreeMap<(u16, u16), Group> = BTreeMap::new();
    // Excludes routes that decide nothing. Outages at clusters' own names show in the verdicts of their nodes.
    for route in routes.iter().filter(|route| route.steers()) {
        let group = groups.entry((route.map, route.kind)).or_insert_with(|| {
            let map = &maps[usize::from(route.map)];
            // A cluster that writes a dynamic zone is on its lists before it has written an address.
            let candidates = map
                .candidates
                .iter()
                .copied()
                .filter(|id| inventory.cluster(*id).has_family(route.family))
                .collect();
            let parts = if is_balanced {
                Arc::clone(&map.mapped.list_weights[route.family as usize])
            } else {
                Arc::default()
            };
            let services = Vec::new();
            Group { map: route.map, kind: route.kind, candidates, services, demand: 0.0, parts }
        });
        group.services.push(route.service);
        group.demand += services[route.service.0 as usize].demand;
    }
    for route in routes.iter_mut().filter(|route| route.steers()) {
        let at = groups.keys().position(|key| *key == (route.map, route.kind));
        route.group = at.and_then(|at| u16::try_from(at).ok()).unwrap_or(NO_GROUP);
    }
    groups.into_values().collect()
}

/// What each slot answers when all nodes are down, by cluster and kind of pool.
fn serve_all(deals: &[[Deal; 2]], kinds: &[PoolKind]) -> Vec<Vec<SlotAddressSets>> {
    let of = |pair: &[Deal; 2]| {
        let kinds = kinds.iter().map(|kind| {
            let deal = &pair[kind.family as usize];
            SlotAddressSets::new(
                &deal.dealt.build_slot_table(kind.answers, |_| deal.overrides.eligible_members()),
                &deal.addresses,
                |_| None,
            )
        });
        kinds.collect()
    };
    deals.iter().map(of).collect()
}
