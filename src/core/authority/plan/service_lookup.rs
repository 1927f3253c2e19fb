//! Finds how a name is steered, directly or through CNAMEs.

use super::services::{MultiClusterAnswer, OwnerKind, ServiceAlias};
use super::{ComputedAnswer, Plan, ServiceRoute};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::zone::lookup::{AliasEnd, DnameRecord, LookupResult};
use crate::dns::zone::precompiled::TemplateId;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{RouteId, SteeredKind};
use crate::steering::service::{Ipv6Mode, Service, ServiceId};
use crate::topology::cluster::IpFamily;

impl Plan {
    /// Follows CNAMEs. Returns `None` for names that are not steered, and for the CNAME targets generated for
    /// individual clusters.
    pub(crate) fn route_for_lookup(&self, lookup: LookupResult) -> Option<RouteId> {
        let route_for = |kind| match kind {
            SteeredKind::Addresses(route) => Some(route),
            SteeredKind::Binding(binding) => match self.computed_answer(binding) {
                ComputedAnswer::Alias(alias) => Some(alias.route),
                ComputedAnswer::MultiCluster(MultiClusterAnswer {
                    route,
                    owner_kind: OwnerKind::Service,
                }) => Some(*route),
                ComputedAnswer::MultiCluster(_)
                | ComputedAnswer::ServiceBinding(_)
                | ComputedAnswer::Challenge(..)
                | ComputedAnswer::DnssecKeys(_)
                | ComputedAnswer::Dynamic(_) => None,
            },
        };
        match lookup {
            LookupResult::Steered(route) => Some(route),
            LookupResult::Binding(binding) => route_for(SteeredKind::Binding(binding)),
            LookupResult::Alias(alias) => match self.zones.alias(alias).end {
                AliasEnd::Steered(kind) => route_for(kind),
                AliasEnd::Dname(_) => None,
            },
            LookupResult::Template(_) | LookupResult::Dname(_) | LookupResult::OutOfZone => None,
        }
    }

    pub(crate) fn dynamic_zone_for_lookup(&self, lookup: LookupResult) -> Option<u32> {
        match lookup {
            LookupResult::Binding(binding) => {
                if let ComputedAnswer::Dynamic(zone) = self.computed_answer(binding) {
                    Some(*zone)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// Returns `None` if the service answers with addresses.
    pub(crate) fn find_service_alias(&self, service: ServiceId) -> Option<&ServiceAlias> {
        self.computed_answers.iter().find_map(|computed| match computed {
            ComputedAnswer::Alias(alias) if self.route(alias.route).service == service => Some(alias),
            _ => None,
        })
    }

    fn lookup_addresses(&self, name: &Name, family: IpFamily) -> LookupResult {
        let qtype = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        self.zones.lookup(&QueryName::from_wire(name.as_wire()), &mut QueryName::default(), qtype)
    }

    /// For a service that may select a CDN, returns the route of its CNAME; in a dynamic zone, that of the
    /// matching pattern.
    pub(crate) fn lookup_route(&self, name: &Name, family: IpFamily) -> Option<&ServiceRoute> {
        let lookup = self.lookup_addresses(name, family);
        if let Some(route) = self.route_for_lookup(lookup) {
            return Some(self.route(route));
        }

        let zone = self.dynamic_zone_for_lookup(lookup)?;
        let service = self.dynamic_config(zone).map_or(0, |config| config.find_service_index(name));
        self.dynamic_route(zone, service, family)
    }

    /// Like `lookup_route`, but the error explains why `name` is not steered. An error is slow, because it searches all
    /// service names for a similar one.
    pub fn find_route(&self, name: &Name, family: IpFamily) -> Result<&ServiceRoute, String> {
        if let Some(route) = self.lookup_route(name, family) {
            return Ok(route);
        }

        let lookup = self.lookup_addresses(name, family);
        if let Some(zone) = self.dynamic_zone_for_lookup(lookup) {
            let config = self.dynamic_config(zone);
            let ipv6 = config.and_then(|config| config.services.get(config.find_service_index(name))?.ipv6);
            return Err(match (family, ipv6) {
                (IpFamily::V6, Some(Ipv6Mode::Off)) => {
                    format!("`{name}` has no AAAA records because `ipv6 = \"off\"` is set")
                }
                _ => format!(
                    "`{name}` is in a dynamic zone where no cluster is allowed to add {} records",
                    family.rtype()
                ),
            });
        }

        match lookup {
            LookupResult::Alias(alias) => Err(match self.zones.alias(alias).end {
                AliasEnd::Steered(_) => format!("`{name}` is an alias whose target is not steered"),
                AliasEnd::Dname(_) => {
                    format!(
                        "`{name}` is an alias for a name below a DNAME; use the name at the end of that chain instead"
                    )
                }
            }),
            LookupResult::Dname(dname) => Err(describe_redirection(name, self.zones.dname(dname))),
            LookupResult::Template(template) => Err(self.describe_unsteered(name, family, template)),
            LookupResult::OutOfZone => Err(match self.complete_service_name(name) {
                Some(full_name) => {
                    format!("`{name}` is not in any configured zone; did you mean `{full_name}`?")
                }
                None => format!("`{name}` is not in any configured zone"),
            }),
            LookupResult::Binding(binding) => Err(match self.computed_answer(binding) {
                ComputedAnswer::MultiCluster(MultiClusterAnswer { route, .. }) => {
                    let service = &self.service(self.route(*route).service).owner;
                    format!(
                        "`{name}` is a generated name for one cluster of a service; use the service name `{service}` instead"
                    )
                }
                _ => format!("`{name}` is not steered for this address family"),
            }),
            LookupResult::Steered(_) => Err(format!("`{name}` is not steered for this address family")),
        }
    }

    /// Explains why `name` is not steered in `family`, given its precompiled response `template`.
    fn describe_unsteered(&self, name: &Name, family: IpFamily, template: TemplateId) -> String {
        let header = self.zones.template(template).header();
        let rtype = family.rtype();
        if header.rcode() == rcode::NXDOMAIN {
            return match self.suggest_service_name(name) {
                Some(suggestion) => format!("`{name}` does not exist; did you mean `{suggestion}`?"),
                None => format!("`{name}` does not exist"),
            };
        }
        match (header.is_authoritative(), header.answer_count()) {
            (false, _) => format!("`{name}` is delegated to other nameservers"),
            (true, 0) => format!("`{name}` has no {rtype} records"),
            (true, _) => format!("`{name}` is not steered: it has static {rtype} records in the zone file"),
        }
    }

    /// Returns the service name closest to `name`, if it differs by at most two typos.
    fn suggest_service_name(&self, name: &Name) -> Option<&Name> {
        let name_text = name.to_string();
        let edit_distance = |owner: &Name| strsim::damerau_levenshtein(&owner.to_string(), &name_text);
        let owners = self.services.iter().flat_map(Service::names);
        owners
            .map(|owner| (edit_distance(owner), owner))
            .filter(|(distance, _)| *distance <= 2)
            .min()
            .map(|(_, owner)| owner)
    }

    /// Returns the first service name that starts with the labels of `name`, for operators who omit the zone.
    fn complete_service_name(&self, name: &Name) -> Option<&Name> {
        let prefix = name.to_string();
        self.services.iter().flat_map(Service::names).find(|owner| owner.to_string().starts_with(&prefix))
    }
}

/// `name` must be below the owner of `dname`.
fn describe_redirection(name: &Name, dname: &DnameRecord) -> String {
    let wire = name.as_wire();
    let mut target = wire[..wire.len() - dname.owner.len()].to_vec();
    target.extend_from_slice(&dname.target);

    match Name::from_wire(&target) {
        Some(target) => format!("`{name}` is redirected to `{target}` by a DNAME; use that name instead"),
        None => format!("`{name}` is redirected by a DNAME to a name that is too long"),
    }
}
