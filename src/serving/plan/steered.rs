//! Lays out services: their routes, and the names and types that they answer.
//!
//! ```text
//! usual service                       A, AAAA, HTTPS, … at its own name
//! service that may lead outside       CNAME for every type at its own name -> the outside name of a CDN
//!                                                                          -> fra.play.steerdns.<zone>, which has A, AAAA and HTTPS
//! ```

use super::parts::Steered;
use super::router::Router;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{BindingId, RouteId, SteeredKind, SteeredName};
use crate::places::cluster::{ClusterId, IpFamily};
use crate::steering::service::{Service, ServiceId, generate_cluster_name};
use crate::steering::svcb_srv::{BindingRecords, ServiceBinding};

use super::{Bound, Role, Route};

/// The answer of a service in a type other than A and AAAA.
#[derive(Clone, Debug)]
pub struct BoundName {
    /// The form of the records.
    pub binding: ServiceBinding,
    /// The routes of the service's A and AAAA answers.
    pub routes: [Option<RouteId>; 2],
    /// The service's zone, as an index into [`Plan::served`](super::Plan::served).
    pub zone: u32,
    /// The wire octets of that zone's apex.
    pub origin: Box<[u8]>,
    /// The cluster for which steerdns made the owner; `None`: the owner is the service's, or below it.
    pub home: Option<ClusterId>,
}

/// The CNAME of a service that may lead outside. One choice holds for all types; it goes by the clusters' IPv4 addresses.
#[derive(Clone, Debug)]
pub struct ServiceAlias {
    /// The route that chooses the cluster.
    pub route: RouteId,
    /// The route of AAAA answers, for clusters with nodes.
    pub aaaa: Option<RouteId>,
    /// The target for each cluster, sorted by cluster.
    targets: Box<[(ClusterId, Name)]>,
}

impl ServiceAlias {
    /// The name to which the CNAME leads for a cluster.
    pub fn target(&self, cluster: ClusterId) -> Option<&Name> {
        let at = self.targets.binary_search_by_key(&cluster, |(id, _)| *id).ok()?;
        Some(&self.targets[at].1)
    }
}

/// Addresses that come from several clusters, or those of a name that steerdns made for one.
#[derive(Clone, Copy, Debug)]
pub struct Gathered {
    /// The route.
    pub route: RouteId,
    /// The cluster for which steerdns made the owner; `None`: the owner is the service's.
    pub home: Option<ClusterId>,
}

/// The services of all zones, as they are laid out.
pub(super) struct Layout<'p> {
    pub(super) router: Router<'p>,
    pub(super) services: Vec<Service>,
    pub(super) routes: Vec<Route>,
    pub(super) bound: Vec<Bound>,
}

impl Layout<'_> {
    /// Adds a service of the zone with this number and apex, and returns the names that it answers.
    pub(super) fn add(&mut self, steered: Steered, zone: u32, origin: &Name) -> Vec<SteeredName> {
        let Steered { service, bindings } = steered;
        let id = ServiceId(self.services.len() as u32);
        let routes = IpFamily::ALL.map(|family| {
            self.routes.push(self.router.route(id, zone, &service, family)?);
            Some(RouteId(self.routes.len() as u32 - 1))
        });
        if let [Some(a), Some(aaaa)] = routes {
            self.routes[a.0 as usize].other_family = Some(aaaa);
            self.routes[aaaa.0 as usize].other_family = Some(a);
        }
        let bind = |(owner, rtype, form, next): (Name, u16, BindingRecords, u8)| {
            let binding = ServiceBinding { service: id, records: form, extra_clusters: next };
            let origin = origin.as_wire().into();
            (owner, rtype, BoundName { binding, routes, zone, origin, home: None })
        };
        let bindings: Vec<_> = bindings.into_iter().map(bind).collect();
        let names = match routes {
            [Some(a), aaaa] if self.routes[a.0 as usize].role == Role::Alias => {
                self.alias(&service, origin, [Some(a), aaaa], a, bindings)
            }
            _ => self.plain(&service, routes, bindings),
        };
        self.services.push(service);
        names
    }

    fn bind(&mut self, bound: Bound) -> SteeredKind {
        self.bound.push(bound);
        SteeredKind::Binding(BindingId(self.bound.len() as u32 - 1))
    }

    /// The names of a service whose answers have addresses.
    fn plain(
        &mut self,
        service: &Service,
        routes: [Option<RouteId>; 2],
        bindings: Vec<(Name, u16, BoundName)>,
    ) -> Vec<SteeredName> {
        let addresses = [rtype::A, rtype::AAAA].into_iter().zip(routes);
        let types = addresses.filter_map(|(rtype, route)| {
            let route = route?;
            Some((
                rtype,
                match service.spread_answers {
                    ..=1 => SteeredKind::Addresses(route),
                    _ => self.bind(Bound::Gathered(Gathered { route, home: None })),
                },
            ))
        });
        let types = types.collect();
        let own =
            SteeredName { owner: service.owner.clone(), ttl_secs: service.ttl_secs, types, alias: None };
        let bound = bindings.into_iter().map(|(owner, rtype, bound)| {
            let types = vec![(rtype, self.bind(Bound::Service(bound)))];
            SteeredName { owner, ttl_secs: service.ttl_secs, types, alias: None }
        });
        let bound: Vec<_> = bound.collect();
        std::iter::once(own).chain(bound).collect()
    }

    /// The names of a service that may lead outside: its own, and one for each cluster with nodes.
    fn alias(
        &mut self,
        service: &Service,
        origin: &Name,
        routes: [Option<RouteId>; 2],
        route: RouteId,
        bindings: Vec<(Name, u16, BoundName)>,
    ) -> Vec<SteeredName> {
        let (owner, ttl_s, inventory) = (&service.owner, service.ttl_secs, self.router.inventory);
        let mut clusters = self.router.policies[usize::from(service.policy.0)].clusters.clone();
        clusters.extend(service.all_down.fallback_cluster());
        clusters.sort_unstable();
        clusters.dedup();
        let (mut targets, mut names) = (Vec::new(), Vec::new());
        for id in clusters {
            let cluster = inventory.cluster(id);
            if let Some(target) = &cluster.target {
                targets.push((id, target.clone()));
                continue;
            }
            // The files' checks refuse names that are too long.
            let Some(made) = generate_cluster_name(owner, origin, &cluster.key) else { continue };
            let mut types = Vec::new();
            for (rtype, route) in [rtype::A, rtype::AAAA].into_iter().zip(routes) {
                let gathered = route.map(|route| Bound::Gathered(Gathered { route, home: Some(id) }));
                types.extend(gathered.map(|gathered| (rtype, self.bind(gathered))));
            }
            for (_, rtype, bound) in bindings.iter().filter(|(name, ..)| name == owner) {
                let bound = BoundName { home: Some(id), ..bound.clone() };
                types.push((*rtype, self.bind(Bound::Service(bound))));
            }
            targets.push((id, made.clone()));
            names.push(SteeredName { owner: made, ttl_secs: ttl_s, types, alias: None });
        }
        let alias = ServiceAlias { route, aaaa: routes[1], targets: targets.into() };
        let alias = Some(self.bind(Bound::Alias(alias)));
        names.push(SteeredName { owner: owner.clone(), ttl_secs: ttl_s, types: Vec::new(), alias });
        names
    }
}
