//! Compiles services into routes, and into the names and types that they answer.
//!
//! ```text
//! ordinary service                A, AAAA, HTTPS, … at its own name
//! service with external targets   CNAME for every type at its own name -> the external name of a CDN
//!                                                                      -> fra.play.steerdns.<zone>, which has A, AAAA and HTTPS
//! ```
//!
//! Both kinds also get a [generated wildcard](super::wildcards).

use super::input::ServiceInput;
use super::router::RouteBuilder;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{BindingId, RouteId, SteeredKind, SteeredName};
use crate::steering::service::{Service, ServiceId, generate_cluster_name};
use crate::steering::svcb_srv::{BindingRecords, ServiceBinding};
use crate::topology::cluster::{ClusterId, IpFamily};

use super::wildcards::GeneratedWildcards;
use super::{ComputedAnswer, RouteAnswer, RouteRole, ServiceRoute};

/// Which of a service's names an answer is for. Only [`OwnerKind::Service`] can select an external target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind {
    /// A configured name, such as the service's own or its backup name.
    Service,
    /// The CNAME target generated for this cluster.
    Cluster(ClusterId),
    /// The [generated wildcard](super::wildcards).
    Wildcard,
}

/// A service's HTTPS, SVCB or SRV answer at one name.
#[derive(Clone, Debug)]
pub struct BindingAnswer {
    /// The form of the records.
    pub binding: ServiceBinding,
    /// The routes of the service's A and AAAA answers.
    pub routes: [Option<RouteId>; 2],
    /// The service's zone, as an index into [`Plan::served_zones`](super::Plan::served_zones).
    pub zone: u32,
    /// That zone's apex in wire format.
    pub origin: Box<[u8]>,
    pub owner_kind: OwnerKind,
}

/// The CNAME of a service that may have external targets. One choice applies to all types, based on the
/// clusters' IPv4 addresses.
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
    /// Returns `None` if the service cannot choose `cluster`.
    pub(crate) fn cname_target(&self, cluster: ClusterId) -> Option<&Name> {
        let index = self.targets.binary_search_by_key(&cluster, |(id, _)| *id).ok()?;
        Some(&self.targets[index].1)
    }
}

/// An answer with addresses from several clusters, or with those of a generated name or a backup name.
#[derive(Clone, Copy, Debug)]
pub struct MultiClusterAnswer {
    pub route: RouteId,
    pub owner_kind: OwnerKind,
}

/// Accumulates the services, routes and query-time answers of all zones while a Plan is compiled.
pub(super) struct ServiceCompiler<'p> {
    pub(super) route_builder: RouteBuilder<'p>,
    pub(super) services: Vec<Service>,
    pub(super) routes: Vec<ServiceRoute>,
    pub(super) computed_answers: Vec<ComputedAnswer>,
}

impl ServiceCompiler<'_> {
    /// Returns the names to add to the zone for the service, except for its wildcard.
    pub(super) fn add_service(
        &mut self,
        input: ServiceInput,
        zone: u32,
        origin: &Name,
        wildcards: Option<&mut GeneratedWildcards>,
    ) -> Vec<SteeredName> {
        let ServiceInput { service, bindings } = input;
        let id = ServiceId(self.services.len() as u32);
        let routes = IpFamily::ALL.map(|family| {
            self.routes.push(self.route_builder.build_route(id, zone, &service, family)?);
            Some(RouteId(self.routes.len() as u32 - 1))
        });
        if let [Some(a), Some(aaaa)] = routes {
            self.routes[a.0 as usize].other_family = Some(aaaa);
            self.routes[aaaa.0 as usize].other_family = Some(a);
        }
        let make_binding = |(owner, rtype, form, next): (Name, u16, BindingRecords, u8)| {
            let binding = ServiceBinding { service: id, records: form, extra_clusters: next };
            let origin = origin.as_wire().into();
            (owner, rtype, BindingAnswer { binding, routes, zone, origin, owner_kind: OwnerKind::Service })
        };
        let bindings: Vec<_> = bindings.into_iter().map(make_binding).collect();

        if let Some(wildcards) = wildcards
            && let Some(wildcard) = self.build_wildcard(&service, origin, routes, &bindings)
        {
            let answer = routes[0].map(|route| self.routes[route.0 as usize].answer);
            wildcards.add(wildcard, &service, answer);
        }

        let names = match routes {
            [Some(a), aaaa] if self.routes[a.0 as usize].answer == RouteAnswer::Alias => {
                self.build_alias_names(&service, origin, [Some(a), aaaa], a, bindings)
            }
            _ => self.build_address_names(&service, routes, bindings),
        };
        self.services.push(service);
        names
    }

    /// Returns `None` if no CNAME to a generated name of the service can be answered, or can ever exist.
    fn build_wildcard(
        &mut self,
        service: &Service,
        origin: &Name,
        routes: [Option<RouteId>; 2],
        bindings: &[(Name, u16, BindingAnswer)],
    ) -> Option<SteeredName> {
        let inventory = self.route_builder.inventory;
        let has_own_cluster =
            self.selectable_clusters(service).any(|id| !inventory.cluster(id).is_external());
        if !has_own_cluster || service.is_exposed || service.owner == *origin {
            return None;
        }

        let owner = generate_cluster_name(&service.owner, origin, "*")?;
        Some(self.build_generated_name(owner, OwnerKind::Wildcard, service, routes, bindings))
    }

    fn selectable_clusters(&self, service: &Service) -> impl Iterator<Item = ClusterId> {
        let policy = &self.route_builder.policies[usize::from(service.policy.0)];
        policy.clusters.iter().copied().chain(service.all_down.fallback_cluster())
    }

    fn build_generated_name(
        &mut self,
        owner: Name,
        owner_kind: OwnerKind,
        service: &Service,
        routes: [Option<RouteId>; 2],
        bindings: &[(Name, u16, BindingAnswer)],
    ) -> SteeredName {
        let mut types = Vec::new();
        for (rtype, route) in [rtype::A, rtype::AAAA].into_iter().zip(routes) {
            let Some(route) = route else { continue };
            let answer = MultiClusterAnswer { route, owner_kind };
            types.push((rtype, self.add_computed_answer(ComputedAnswer::MultiCluster(answer))));
        }
        for (_, rtype, answer) in bindings.iter().filter(|(name, ..)| *name == service.owner) {
            let answer = BindingAnswer { owner_kind, ..answer.clone() };
            types.push((*rtype, self.add_computed_answer(ComputedAnswer::ServiceBinding(answer))));
        }
        SteeredName { owner, ttl_secs: service.ttl_secs, types, alias: None }
    }

    fn add_backup_route(&mut self, primary: RouteId) -> RouteId {
        self.routes.push(ServiceRoute { role: RouteRole::Backup, ..self.routes[primary.0 as usize] });
        RouteId(self.routes.len() as u32 - 1)
    }

    /// `routes` are those of the service's own name.
    fn build_backup_name(&mut self, service: &Service, routes: [Option<RouteId>; 2]) -> Option<SteeredName> {
        let owner = service.backup.clone()?;
        let types = [rtype::A, rtype::AAAA].into_iter().zip(routes).filter_map(|(rtype, primary)| {
            let answer =
                MultiClusterAnswer { route: self.add_backup_route(primary?), owner_kind: OwnerKind::Service };
            Some((rtype, self.add_computed_answer(ComputedAnswer::MultiCluster(answer))))
        });
        Some(SteeredName { owner, ttl_secs: service.ttl_secs, types: types.collect(), alias: None })
    }

    fn add_computed_answer(&mut self, answer: ComputedAnswer) -> SteeredKind {
        self.computed_answers.push(answer);
        SteeredKind::Binding(BindingId(self.computed_answers.len() as u32 - 1))
    }

    fn build_address_names(
        &mut self,
        service: &Service,
        routes: [Option<RouteId>; 2],
        bindings: Vec<(Name, u16, BindingAnswer)>,
    ) -> Vec<SteeredName> {
        let addresses = [rtype::A, rtype::AAAA].into_iter().zip(routes);
        let types = addresses.filter_map(|(rtype, route)| {
            let route = route?;
            Some((
                rtype,
                match service.spread_answers {
                    ..=1 => SteeredKind::Addresses(route),
                    _ => self.add_computed_answer(ComputedAnswer::MultiCluster(MultiClusterAnswer {
                        route,
                        owner_kind: OwnerKind::Service,
                    })),
                },
            ))
        });
        let types = types.collect();
        let service_name =
            SteeredName { owner: service.owner.clone(), ttl_secs: service.ttl_secs, types, alias: None };
        let answer = bindings.into_iter().map(|(owner, rtype, answer)| {
            let types = vec![(rtype, self.add_computed_answer(ComputedAnswer::ServiceBinding(answer)))];
            SteeredName { owner, ttl_secs: service.ttl_secs, types, alias: None }
        });
        let binding_names: Vec<_> = answer.collect();
        std::iter::once(service_name)
            .chain(binding_names)
            .chain(self.build_backup_name(service, routes))
            .collect()
    }

    /// Builds the CNAMEs at the service's names, and a generated name for each cluster that has its own
    /// nodes. `routes` are for IPv4 and IPv6, and `route` for the CNAME.
    fn build_alias_names(
        &mut self,
        service: &Service,
        origin: &Name,
        routes: [Option<RouteId>; 2],
        route: RouteId,
        bindings: Vec<(Name, u16, BindingAnswer)>,
    ) -> Vec<SteeredName> {
        let owner = &service.owner;
        let ttl_secs = service.ttl_secs;
        let inventory = self.route_builder.inventory;
        let mut clusters: Vec<ClusterId> = self.selectable_clusters(service).collect();
        clusters.sort_unstable();
        clusters.dedup();
        let mut targets = Vec::new();
        let mut names = Vec::new();
        for id in clusters {
            let cluster = inventory.cluster(id);
            if let Some(target) = &cluster.target {
                targets.push((id, target.clone()));
                continue;
            }
            // Configuration validation rejects names that are too long.
            let Some(generated_name) = generate_cluster_name(owner, origin, &cluster.key) else { continue };
            targets.push((id, generated_name.clone()));
            names.push(self.build_generated_name(
                generated_name,
                OwnerKind::Cluster(id),
                service,
                routes,
                &bindings,
            ));
        }

        let backup = service.backup.as_ref().map(|backup| (backup, self.add_backup_route(route)));
        for (owner, route) in [(owner, route)].into_iter().chain(backup) {
            let alias = ServiceAlias { route, aaaa: routes[1], targets: targets.as_slice().into() };
            let alias = Some(self.add_computed_answer(ComputedAnswer::Alias(alias)));
            names.push(SteeredName { owner: owner.clone(), ttl_secs, types: Vec::new(), alias });
        }
        names
    }
}
