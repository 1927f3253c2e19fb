//! Finds how a name is steered, directly or through CNAMEs.

use super::steered::{Gathered, ServiceAlias};
use super::{Bound, Plan, Route};
use crate::dns::wire::name::Name;
use crate::dns::wire::qname::QueryName;
use crate::dns::wire::query::rcode;
use crate::dns::zone::lookup::{AliasEnd, LookupResult};
use crate::dns::zone::precompiled::TemplateId;
use crate::dns::zone::record::rtype;
use crate::dns::zone::tree::{RouteId, SteeredKind};
use crate::places::cluster::IpFamily;
use crate::steering::service::{Ipv6Mode, ServiceId};

impl Plan {
    /// The route by which a service answers, directly or through CNAMEs; `None` for names that steerdns made, and where nothing is steered.
    pub fn route_of(&self, found: LookupResult) -> Option<RouteId> {
        let of = |way| match way {
            SteeredKind::Addresses(route) => Some(route),
            SteeredKind::Binding(binding) => match self.bound(binding) {
                Bound::Alias(alias) => Some(alias.route),
                Bound::Gathered(Gathered { route, home: None }) => Some(*route),
                Bound::Gathered(_)
                | Bound::Service(_)
                | Bound::Challenge(..)
                | Bound::Keys(_)
                | Bound::Dynamic(_) => None,
            },
        };
        match found {
            LookupResult::Steered(route) => Some(route),
            LookupResult::Binding(binding) => of(SteeredKind::Binding(binding)),
            LookupResult::Alias(alias) => match self.zones.alias(alias).end {
                AliasEnd::Steered(way) => of(way),
                AliasEnd::Dname(_) => None,
            },
            LookupResult::Template(_) | LookupResult::Dname(_) | LookupResult::OutOfZone => None,
        }
    }

    /// The dynamic zone whose written records answer; `None`: the files do.
    pub fn dynamic_zone(&self, found: LookupResult) -> Option<u32> {
        match found {
            LookupResult::Binding(binding) => {
                if let Bound::Dynamic(zone) = self.bound(binding) {
                    Some(*zone)
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// The CNAME of a service; `None`: its answers have addresses.
    pub fn alias_of(&self, service: ServiceId) -> Option<&ServiceAlias> {
        self.bound.iter().find_map(|bound| match bound {
            Bound::Alias(alias) if self.route(alias.route).service == service => Some(alias),
            _ => None,
        })
    }

    /// The route that answers a name in a family; that of its CNAME where it may lead outside; in a dynamic zone, that of the pattern
    /// which matches the name.
    ///
    /// # Errors
    /// A sentence that explains why the name is not steered.
    pub fn steered(&self, name: &Name, family: IpFamily) -> Result<&Route, String> {
        let qtype = if family == IpFamily::V4 { rtype::A } else { rtype::AAAA };
        let found =
            self.zones.lookup(&QueryName::from_wire(name.as_wire()), &mut QueryName::default(), qtype);
        if let Some(route) = self.route_of(found) {
            return Ok(self.route(route));
        }
        if let Some(zone) = self.dynamic_zone(found) {
            let service = self.dynamic(zone).map_or(0, |dynamic| dynamic.service_of(name));
            let ipv6 = self.dynamic(zone).and_then(|dynamic| dynamic.services.get(service)?.ipv6);
            return self.dynamic_route(zone, service, family).ok_or_else(|| match (family, ipv6) {
                (IpFamily::V6, Some(Ipv6Mode::Off)) => {
                    format!("`{name}` has no AAAA because of `ipv6 = \"off\"`")
                }
                _ => format!(
                    "`{name}` is in a dynamic zone into which no cluster may write an {}",
                    family.rtype()
                ),
            });
        }
        match found {
            LookupResult::Alias(_) => Err(format!("`{name}` is an alias whose target is not steered")),
            LookupResult::Template(template) => Err(self.unsteered(name, family, template)),
            LookupResult::OutOfZone => Err(match self.called(name) {
                Some(whole) => format!("`{name}` is in none of this server's zones (there is a `{whole}`)"),
                None => format!("`{name}` is in none of this server's zones"),
            }),
            LookupResult::Binding(binding) => Err(match self.bound(binding) {
                Bound::Gathered(Gathered { route, .. }) => {
                    let service = &self.services[self.route(*route).service.0 as usize].owner;
                    format!("steerdns made `{name}` for a cluster of `{service}`: ask for that name")
                }
                _ => format!("`{name}` is not steered in this family"),
            }),
            LookupResult::Steered(_) | LookupResult::Dname(_) => {
                Err(format!("`{name}` is not steered in this family"))
            }
        }
    }

    /// Explains what a name has instead of a steered answer.
    fn unsteered(&self, name: &Name, family: IpFamily, template: TemplateId) -> String {
        let (header, rtype) = (self.zones.template(template).header(), family.rtype());
        if header.rcode() == rcode::NXDOMAIN {
            return match self.misspelt(name) {
                Some(known) => format!("`{name}` does not exist (there is a `{known}`)"),
                None => format!("`{name}` does not exist"),
            };
        }
        match (header.is_authoritative(), header.answer_count()) {
            (false, _) => format!("`{name}` is delegated to other nameservers"),
            (true, 0) => format!("`{name}` has no {rtype}"),
            (true, _) => format!("`{name}` is not steered: its {rtype} is in the zone file"),
        }
    }

    /// The service whose name differs from `name` by at most two typing errors.
    fn misspelt(&self, name: &Name) -> Option<&Name> {
        let written = name.to_string();
        let slips = |owner: &Name| strsim::damerau_levenshtein(&owner.to_string(), &written);
        let owners = self.services.iter().map(|service| &service.owner);
        owners
            .map(|owner| (slips(owner), owner))
            .filter(|(slips, _)| *slips <= 2)
            .min()
            .map(|(_, owner)| owner)
    }

    /// The first service whose name begins with these labels, for operators who leave out the zone.
    fn called(&self, name: &Name) -> Option<&Name> {
        let begun = name.to_string();
        self.services.iter().map(|service| &service.owner).find(|owner| owner.to_string().starts_with(&begun))
    }
}
