//! Replaces host names in answers, such as a client-dependent CNAME, with their addresses from the imported
//! zones.
//!
//! Any other name is served as a CNAME (see [`external_targets`](super::external_targets)).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::model::{HostnameTarget, ImportedNode, ImportedService, ImportedSite, ImportedZone, add_node};
use super::zonefile;
use steerdns_config::diagnostic::Diagnostic;
use steerdns_core::dns::wire::name::Name;
use steerdns_core::dns::zone::record::rtype;

/// The longest CNAME chain that is followed. Resolvers limit theirs too.
const MAX_CNAME_CHAIN: usize = 8;

/// The addresses and the CNAME of a name, with their lowest TTL.
#[derive(Default)]
struct NameRecords {
    addresses: Vec<IpAddr>,
    alias: Option<Name>,
    ttl_secs: Option<u32>,
}

/// Why a name has no addresses in the imported zones.
enum FlattenError {
    /// Other servers are authoritative for the name, or its addresses depend on the client. A CNAME can point
    /// to it.
    External,
    /// The name has no addresses anywhere. Holds the reason, which follows the name in the warning.
    NoAddresses(&'static str),
}

/// Keeps external names where a CNAME can point to them. Skips names that have no addresses anywhere, with a
/// warning.
pub(super) fn flatten_targets(zones: &mut [ImportedZone], diagnostics: &mut Vec<Diagnostic>) {
    let uses_hostnames = |service: &ImportedService| service.sites.iter().any(has_hostname_node);
    if !zones.iter().flat_map(|zone| &zone.services).any(uses_hostnames) {
        return;
    }
    let index = FlatteningIndex::from_zones(zones);
    for zone in zones {
        let origin = zone.origin.clone();
        zone.retain_services(|service| {
            if uses_hostnames(service) {
                index.flatten_service(service, &origin, diagnostics);
            }
            service.sites.iter().any(|site| !site.nodes.is_empty())
        });
    }
}

fn has_hostname_node(site: &ImportedSite) -> bool {
    site.target().is_some()
}

/// A `target` needs at least two labels, made of letters, digits, `-` and `_`.
fn is_valid_target(name: &Name) -> bool {
    let is_host_char = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    name.label_count() > 1 && name.labels().flatten().all(is_host_char)
}

/// The addresses and CNAMEs of every name in the imported zones.
struct FlatteningIndex {
    names: BTreeMap<Name, NameRecords>,
    /// Names that are themselves steered, with the nodes of their only site. `None` if they have several
    /// sites or a host name target.
    steered: BTreeMap<Name, Option<Vec<ImportedNode>>>,
    origins: BTreeSet<Name>,
    /// Names that are delegated to other servers.
    delegated: BTreeSet<Name>,
}

impl FlatteningIndex {
    fn from_zones(zones: &[ImportedZone]) -> FlatteningIndex {
        let mut names: BTreeMap<Name, NameRecords> = BTreeMap::new();
        let origins: BTreeSet<Name> = zones.iter().map(|zone| zone.origin.clone()).collect();
        let ns_records =
            zones.iter().flat_map(|zone| &zone.records).filter(|record| record.rtype == rtype::NS);
        let delegated =
            ns_records.map(|record| record.owner.clone()).filter(|owner| !origins.contains(owner)).collect();
        for record in zones.iter().flat_map(|zone| &zone.records) {
            let records = names.entry(record.owner.clone()).or_default();
            if record.rtype == rtype::CNAME {
                records.alias = zonefile::cname_target(record);
            }
            let address = zonefile::record_address(record);
            if address.is_some() || records.alias.is_some() {
                records.ttl_secs = Some(records.ttl_secs.unwrap_or(u32::MAX).min(record.ttl_secs));
            }
            records.addresses.extend(address);
        }
        let steered = zones.iter().flat_map(|zone| &zone.services).map(|service| {
            let nodes = match &service.sites[..] {
                [site] if !has_hostname_node(site) => Some(site.nodes.clone()),
                _ => None,
            };
            (service.owner.clone(), nodes)
        });
        FlatteningIndex { names, steered: steered.collect(), origins, delegated }
    }

    /// Returns `External` if other servers are authoritative for `name`, otherwise `NoAddresses` with
    /// `reason`.
    fn classify_missing(&self, name: &Name, reason: &'static str) -> FlattenError {
        let ancestors = std::iter::successors(Some(name.clone()), Name::parent);
        let mut cuts = ancestors.filter(|name| self.origins.contains(name) || self.delegated.contains(name));
        let is_ours = cuts.next().is_some_and(|cut| self.origins.contains(&cut));
        if is_ours { FlattenError::NoAddresses(reason) } else { FlattenError::External }
    }

    /// Returns the addresses of `name` as nodes, with their TTL in seconds. `depth` counts the CNAMEs
    /// followed so far.
    fn resolve_nodes(&self, name: &Name, depth: usize) -> Result<(Vec<ImportedNode>, u32), FlattenError> {
        if let Some(nodes) = self.steered.get(name) {
            return nodes.clone().map(|nodes| (nodes, u32::MAX)).ok_or(FlattenError::External);
        }
        let Some(records) = self.names.get(name).or_else(|| self.find_wildcard(name)) else {
            return Err(self.classify_missing(name, "which does not exist"));
        };
        if let Some(alias) = records.alias.as_ref()
            && depth < MAX_CNAME_CHAIN
        {
            let (nodes, ttl_secs) = self.resolve_nodes(alias, depth + 1)?;
            return Ok((nodes, ttl_secs.min(records.ttl_secs.unwrap_or(u32::MAX))));
        }
        let nodes: Vec<ImportedNode> = (1..)
            .zip(&records.addresses)
            .map(|(number, ip)| ImportedNode::new(u32::to_string(&number), *ip))
            .collect();
        if nodes.is_empty() {
            Err(self.classify_missing(name, "which has no addresses"))
        } else {
            Ok((nodes, records.ttl_secs.unwrap_or(u32::MAX)))
        }
    }

    /// Returns the records of the wildcard that matches a nonexistent name (RFC 4592 §3.3.1).
    fn find_wildcard(&self, name: &Name) -> Option<&NameRecords> {
        let mut encloser = name.parent()?;
        while !self.names.keys().any(|existing| existing.is_within(&encloser)) {
            encloser = encloser.parent()?;
        }
        self.names.get(&encloser.prepend_label(b"*")?)
    }

    /// Keeps an external name if the service can answer with a CNAME to it, and drops other unresolved names
    /// with a warning.
    fn flatten_service(
        &self,
        service: &mut ImportedService,
        origin: &Name,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        for site_index in 0..service.sites.len() {
            let nodes = std::mem::take(&mut service.sites[site_index].nodes);
            for node in nodes {
                let Some(HostnameTarget { name, span, .. }) = &node.target else {
                    add_node(&mut service.sites[site_index].nodes, node);
                    continue;
                };
                match self.resolve_nodes(name, 0) {
                    Ok((resolved, ttl_secs)) => {
                        service.ttl_secs = service.ttl_secs.min(ttl_secs);
                        let site = &mut service.sites[site_index];
                        if site.max_answers == 1 {
                            let addresses = resolved.into_iter().flat_map(|node| node.addresses).collect();
                            add_node(&mut site.nodes, ImportedNode { addresses, target: None, ..node });
                        } else {
                            for mut resolved in resolved {
                                resolved.override_state =
                                    resolved.override_state.take().or_else(|| node.override_state.clone());
                                add_node(&mut site.nodes, resolved);
                            }
                        }
                    }
                    Err(FlattenError::External)
                        if service.owner != *origin && is_valid_target(name) && *name != service.owner =>
                    {
                        service.sites[site_index].nodes.push(node);
                    }
                    Err(error) => {
                        let (reason, hint) = match error {
                            FlattenError::NoAddresses(reason) => (
                                reason.to_owned(),
                                "not imported; replace the target with IP addresses".to_owned(),
                            ),
                            FlattenError::External if service.owner == *origin => (
                                "but a CNAME is not allowed at the zone apex (RFC 1034 §3.6.2)".into(),
                                format!(
                                    "not imported; use a subdomain such as `www.{origin}`, and point the \
                                     apex to a server that redirects to that subdomain"
                                ),
                            ),
                            FlattenError::External => (
                                "which is not a valid CNAME target".into(),
                                "not imported; replace the target with IP addresses".into(),
                            ),
                        };
                        let message = format!("`{}` points to `{name}`, {reason}", service.owner);
                        diagnostics.push(
                            Diagnostic::warning(span.clone(), message)
                                .with_hint(hint)
                                .omitting(1)
                                .affecting(&service.owner),
                        );
                    }
                }
            }
        }
    }
}
