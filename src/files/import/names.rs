//! Answers that are names, such as a CNAME that depends on the client: steerdns answers with the addresses that these names have in the
//! source's own zones. To other names, it leads clients by a CNAME ([`outside`](super::outside)).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::draft::{Node, Service, Site, Target, Zone, add};
use super::master;
use crate::dns::wire::name::Name;
use crate::dns::zone::record::rtype;
use crate::files::issue::Issue;

/// The longest chain of CNAMEs that is followed; resolvers limit theirs, too.
const CHAIN_MAX: usize = 8;

/// The addresses and the CNAME of a name, with their lowest TTL.
#[derive(Default)]
struct Said {
    addresses: Vec<IpAddr>,
    alias: Option<Name>,
    ttl_s: Option<u32>,
}

/// Why a name has no addresses in the imported zones.
enum Fault {
    /// Other servers answer for the name, or its addresses depend on the client: a CNAME can lead there.
    Elsewhere,
    /// The name has no addresses anywhere. The text says why, behind the name in a remark.
    Nowhere(&'static str),
}

/// Replaces names in answers by their addresses in these zones. Names that have none anywhere are left out, with a remark.
pub(super) fn resolve(zones: &mut [Zone], remarks: &mut Vec<Issue>) {
    let has_names = |service: &Service| service.sites.iter().any(leads);
    if !zones.iter().flat_map(|zone| &zone.services).any(has_names) {
        return;
    }
    let known = Known::of(zones);
    for zone in zones {
        let origin = zone.origin.clone();
        zone.retain_services(|service| {
            if has_names(service) {
                known.put(service, &origin, remarks);
            }
            service.sites.iter().any(|site| !site.nodes.is_empty())
        });
    }
}

fn leads(site: &Site) -> bool {
    site.target().is_some()
}

/// Whether `target` of a cluster may be this name.
fn is_host(name: &Name) -> bool {
    let is_plain = |octet: &u8| octet.is_ascii_alphanumeric() || b"-_".contains(octet);
    name.label_count() > 1 && name.labels().flatten().all(is_plain)
}

/// All names of all zones, with their addresses and CNAMEs.
struct Known {
    names: BTreeMap<Name, Said>,
    /// Names that are steered themselves, with the nodes of their only site; `None`: they have several, or lead to names, too.
    steered: BTreeMap<Name, Option<Vec<Node>>>,
    origins: BTreeSet<Name>,
    /// Names below which servers of others answer.
    delegated: BTreeSet<Name>,
}

impl Known {
    fn of(zones: &[Zone]) -> Known {
        let mut names: BTreeMap<Name, Said> = BTreeMap::new();
        let origins: BTreeSet<Name> = zones.iter().map(|zone| zone.origin.clone()).collect();
        let servers = zones.iter().flat_map(|zone| &zone.records).filter(|record| record.rtype == rtype::NS);
        let delegated =
            servers.map(|record| record.owner.clone()).filter(|owner| !origins.contains(owner)).collect();
        for record in zones.iter().flat_map(|zone| &zone.records) {
            let said = names.entry(record.owner.clone()).or_default();
            if record.rtype == rtype::CNAME {
                said.alias = master::target(record);
            }
            let address = master::address(record);
            if address.is_some() || said.alias.is_some() {
                said.ttl_s = Some(said.ttl_s.unwrap_or(u32::MAX).min(record.ttl_secs));
            }
            said.addresses.extend(address);
        }
        let steered = zones.iter().flat_map(|zone| &zone.services).map(|service| {
            let nodes = match &service.sites[..] {
                [site] if !leads(site) => Some(site.nodes.clone()),
                _ => None,
            };
            (service.owner.clone(), nodes)
        });
        Known { names, steered: steered.collect(), origins, delegated }
    }

    /// Why a name has no addresses here: `nowhere`, unless other servers answer for it.
    fn fault(&self, name: &Name, nowhere: &'static str) -> Fault {
        let above = std::iter::successors(Some(name.clone()), Name::parent);
        let mut cuts = above.filter(|name| self.origins.contains(name) || self.delegated.contains(name));
        let is_ours = cuts.next().is_some_and(|cut| self.origins.contains(&cut));
        if is_ours { Fault::Nowhere(nowhere) } else { Fault::Elsewhere }
    }

    /// The nodes with the addresses of a name, and their TTL.
    fn nodes(&self, name: &Name, depth: usize) -> Result<(Vec<Node>, u32), Fault> {
        if let Some(nodes) = self.steered.get(name) {
            return nodes.clone().map(|nodes| (nodes, u32::MAX)).ok_or(Fault::Elsewhere);
        }
        let Some(said) = self.names.get(name).or_else(|| self.wildcard(name)) else {
            return Err(self.fault(name, "which does not exist"));
        };
        if let Some(alias) = said.alias.as_ref().filter(|_| depth < CHAIN_MAX) {
            let (nodes, ttl_s) = self.nodes(alias, depth + 1)?;
            return Ok((nodes, ttl_s.min(said.ttl_s.unwrap_or(u32::MAX))));
        }
        let nodes: Vec<Node> =
            (1..).zip(&said.addresses).map(|(at, ip)| Node::new(u32::to_string(&at), *ip)).collect();
        if nodes.is_empty() {
            Err(self.fault(name, "which has no addresses"))
        } else {
            Ok((nodes, said.ttl_s.unwrap_or(u32::MAX)))
        }
    }

    /// The records of the wildcard that answers for a name which does not exist (RFC 4592 §3.3.1).
    fn wildcard(&self, name: &Name) -> Option<&Said> {
        let mut encloser = name.parent()?;
        while !self.names.keys().any(|own| own.is_within(&encloser)) {
            encloser = encloser.parent()?;
        }
        self.names.get(&encloser.prepend_label(b"*")?)
    }

    /// Replaces the names in a service's nodes by addresses, and leaves out names to which no CNAME can lead, with a remark.
    fn put(&self, service: &mut Service, origin: &Name, remarks: &mut Vec<Issue>) {
        for at in 0..service.sites.len() {
            let nodes = std::mem::take(&mut service.sites[at].nodes);
            for node in nodes {
                let Some(Target { name, at: place, .. }) = &node.target else {
                    add(&mut service.sites[at].nodes, node);
                    continue;
                };
                match self.nodes(name, 0) {
                    Ok((found, ttl_s)) => {
                        service.ttl_s = service.ttl_s.min(ttl_s);
                        let site = &mut service.sites[at];
                        if site.answers == 1 {
                            let addresses = found.into_iter().flat_map(|node| node.addresses).collect();
                            add(&mut site.nodes, Node { addresses, target: None, ..node });
                        } else {
                            found.into_iter().for_each(|found| add(&mut site.nodes, found));
                        }
                    }
                    Err(Fault::Elsewhere)
                        if service.owner != *origin && is_host(name) && *name != service.owner =>
                    {
                        service.sites[at].nodes.push(node);
                    }
                    Err(fault) => {
                        let (why, remedy) = match fault {
                            Fault::Nowhere(why) => {
                                (why.to_owned(), "left out: write addresses instead".to_owned())
                            }
                            Fault::Elsewhere if service.owner == *origin => (
                                "but is the apex of its zone, where no CNAME can stand (RFC 1034 §3.6.2)"
                                    .into(),
                                format!(
                                    "left out: give clients a name below it, such as `www.{origin}`, and the apex the address of a server \
                                     that redirects them there"
                                ),
                            ),
                            Fault::Elsewhere => (
                                "to which no client can go".into(),
                                "left out: write addresses instead".into(),
                            ),
                        };
                        let what = format!("`{}` leads to `{name}`, {why}", service.owner);
                        remarks.push(Issue::warning(place.clone(), what).remedy(remedy));
                    }
                }
            }
        }
    }
}
